//! The groups that expire: this broker has created them for Kafka clients, and no operator and no
//! other client has used them since. `broker::kafka_groups::expiry` has the rules.

use std::collections::HashMap;
use std::time::Duration;

use parking_lot::RwLock;

use crate::events::Event;

#[derive(Debug, Default)]
pub struct ExpiringGroups(RwLock<HashMap<String, Usage>>);

#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub struct Usage {
    /// The idle time that the log has. Only the coordinator counts it.
    pub idle_ms: i64,
    /// The running time of this broker at the last use. It is not in the log.
    pub used: Option<Duration>,
}

impl ExpiringGroups {
    #[inline]
    pub fn get(&self, group: &str) -> Option<Usage> {
        self.0.read().get(group).copied()
    }

    pub fn all(&self) -> Vec<(String, Usage)> {
        self.0.read().iter().map(|(group, usage)| (group.clone(), *usage)).collect()
    }

    pub fn set_used(&self, group: &str, running: Duration) {
        if let Some(usage) = self.0.write().get_mut(group) {
            usage.used = Some(running);
        }
    }

    pub(super) fn insert(&self, group: &str) {
        self.0.write().entry(group.to_owned()).or_default();
    }

    /// A count that was decided before the group was kept must not make it expire again.
    pub(super) fn set_idle(&self, group: &str, idle_ms: i64) {
        if let Some(usage) = self.0.write().get_mut(group) {
            usage.idle_ms = idle_ms;
        }
    }

    pub(super) fn remove(&self, group: &str) {
        self.0.write().remove(group);
    }

    pub(super) fn clear(&self) {
        self.0.write().clear();
    }

    /// In a snapshot, they must follow the events of the groups, which remove an entry.
    pub(super) fn events(&self) -> Vec<Event> {
        let mut events = Vec::new();
        for (group, Usage { idle_ms, .. }) in self.all() {
            events.push(Event::GroupExpires(group.clone()));
            events.extend((idle_ms > 0).then_some(Event::GroupIdle { group, idle_ms }));
        }
        events
    }
}
