//! The settings that were changed for the whole broker group, as its log has them.

use std::collections::BTreeMap;

use parking_lot::Mutex;

use crate::events::Event;

/// Values by key.
pub type Changes = BTreeMap<String, String>;

/// The last change of each key. A broker copies the changes into its own configuration.
#[derive(Debug, Default)]
pub struct GroupSettings(Mutex<Table>);

#[derive(Debug, Default)]
struct Table {
    all: Changes,
    /// The changes that the configuration may still lack.
    pending: Changes,
}

impl GroupSettings {
    pub(crate) fn apply(&self, changes: &Changes) {
        let mut table = self.0.lock();
        for (key, value) in changes {
            if table.all.insert(key.clone(), value.clone()).as_ref() != Some(value) {
                table.pending.insert(key.clone(), value.clone());
            }
        }
    }

    pub fn contains(&self, changes: &Changes) -> bool {
        let table = self.0.lock();
        changes.iter().all(|(key, value)| table.all.get(key) == Some(value))
    }

    pub fn pending(&self) -> Changes {
        self.0.lock().pending.clone()
    }

    pub fn has_pending(&self) -> bool {
        !self.0.lock().pending.is_empty()
    }

    /// Notes that the configuration has these changes.
    pub fn mark_adopted(&self, changes: &Changes) {
        self.0.lock().pending.retain(|key, value| changes.get(key) != Some(&*value));
    }

    /// The table, for a snapshot.
    pub(crate) fn event(&self) -> Option<Event> {
        let all = self.0.lock().all.clone();
        (!all.is_empty()).then_some(Event::Settings(all))
    }
}
