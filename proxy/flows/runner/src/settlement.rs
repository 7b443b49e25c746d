//! The dead letters that a redrive or a purge selects.

use std::collections::BTreeMap;

use protocol::offsets::Offsets;

/// A redrive or a purge of the pending dead letters of a flow. The default redrives all of them.
#[derive(Debug, Clone, Default)]
pub struct Settlement {
    /// The offsets of the selected dead letters on each broker. `None` selects all.
    pub only: Option<BTreeMap<String, Offsets>>,
    /// The target that gets the events which have failed at any target.
    pub to_target: Option<String>,
    pub purges: bool,
    pub dry_run: bool,
}

impl Settlement {
    /// The selected offsets on one broker.
    pub(crate) fn on(&self, broker: &str) -> Offsets {
        match &self.only {
            Some(only) => only.get(broker).cloned().unwrap_or_default(),
            None => std::iter::once(0..i64::MAX).collect(),
        }
    }
}
