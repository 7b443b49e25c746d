//! The dead letters of each group and bus that are settled, which means redriven or purged.

use std::collections::{HashMap, HashSet};
use std::ops::Range;

use parking_lot::{Mutex, RwLock};
use protocol::internal::EVENT_DEAD_PREFIX;
use protocol::name;
use protocol::offsets::Offsets;

use super::events::Event;

/// Limit (Consuming): Separate ranges of redriven or purged dead letters in one group or bus.
pub const RANGES_MAX: usize = 10_000;

/// The name that stands in place of a group for the dead-letter topic of a bus. No group has a colon in its name.
pub fn key_of_topic(topic: &str) -> String {
    format!("topic:{topic}")
}

#[derive(Debug, Default)]
pub struct Settled {
    /// The settled offsets in each group's dead-letter queue.
    offsets: Mutex<HashMap<String, Offsets>>,
    /// The groups whose retry topic has received redriven dead letters.
    redriven: RwLock<HashSet<String>>,
}

impl Settled {
    pub fn of(&self, group: &str) -> Offsets {
        self.offsets.lock().get(group).cloned().unwrap_or_default()
    }

    pub(super) fn insert(&self, group: &str, offsets: Range<i64>) {
        self.offsets.lock().entry(group.to_owned()).or_default().insert(offsets);
    }

    /// Whether the group's retry topic has received redriven dead letters.
    pub fn was_redriven(&self, group: &str) -> bool {
        self.redriven.read().contains(group)
    }

    pub(super) fn mark_redriven(&self, group: &str) {
        self.redriven.write().insert(group.to_owned());
    }

    /// A new dead-letter or retry topic with the same name is empty, and starts again at offset 0.
    pub(super) fn forget_topic(&self, topic: &str) {
        if let Some(group) = topic.strip_prefix(name::DEAD_LETTER_PREFIX) {
            self.offsets.lock().remove(group);
        } else if let Some(group) = topic.strip_prefix(name::RETRY_PREFIX) {
            self.redriven.write().remove(group);
        } else if topic.starts_with(EVENT_DEAD_PREFIX) {
            self.offsets.lock().remove(&key_of_topic(topic));
        }
    }

    pub(super) fn events(&self) -> Vec<Event> {
        let mut events =
            Vec::from_iter(self.redriven.read().iter().cloned().map(Event::DeadLettersRedriven));
        for (group, settled) in &*self.offsets.lock() {
            let event = |offsets| Event::DeadLettersSettled { group: group.clone(), offsets };
            events.extend(settled.ranges().map(event));
        }
        events
    }
}
