//! Since when each consumer group consumes each topic. `consume::start` derives the start in a new queue from it.

use std::collections::HashMap;

use parking_lot::RwLock;

use super::events::Event;
use super::filters::StoredFilters;

/// In place of a topic, it marks the moment at which an operator created the group.
pub const CREATION: &str = "*";

/// The moment at which a group began to consume a topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Since {
    /// By the clock of this broker group.
    pub time_ms: i64,
    /// A time that another broker has told is exact only to the duration of the request, and may be this early.
    pub earliest_ms: i64,
    /// The end of the log at that moment or later. Unlike the time, it does not depend on a clock.
    pub position: u64,
}

impl Since {
    /// For a group whose offsets were stored without such a moment, as by RocketMQ.
    pub const ALWAYS: Self = Self { time_ms: 0, earliest_ms: 0, position: 0 };
}

#[derive(Debug)]
struct Entry {
    since: Since,
    /// Whether the other broker groups were asked for an earlier moment. It is not in the log.
    is_compared: bool,
    /// See [`StoredFilters::filters`].
    filters: Vec<(String, String)>,
    filters_ms: i64,
}

/// By topic and group.
#[derive(Debug, Default)]
pub struct Subscriptions(RwLock<HashMap<String, HashMap<String, Entry>>>);

impl Subscriptions {
    pub fn since(&self, group: &str, topic: &str) -> Option<Since> {
        Some(self.0.read().get(topic)?.get(group)?.since)
    }

    pub fn groups_of(&self, topic: &str) -> Vec<String> {
        self.0.read().get(topic).into_iter().flat_map(HashMap::keys).cloned().collect()
    }

    pub fn count_of(&self, topic: &str) -> usize {
        self.0.read().get(topic).map_or(0, HashMap::len)
    }

    pub fn is_compared(&self, group: &str, topic: &str) -> bool {
        self.0.read().get(topic).and_then(|it| it.get(group)).is_some_and(|it| it.is_compared)
    }

    pub fn set_compared(&self, group: &str, topic: &str) {
        if let Some(entry) = self.0.write().get_mut(topic).and_then(|it| it.get_mut(group)) {
            entry.is_compared = true;
        }
    }

    /// The filters of a group's members, unless they were recorded after `until_ms`.
    pub fn filters(&self, group: &str, topic: &str, until_ms: i64) -> Vec<(String, String)> {
        let table = self.0.read();
        let entry = table.get(topic).and_then(|it| it.get(group));
        entry
            .filter(|it| it.filters_ms <= until_ms)
            .map(|it| it.filters.clone())
            .unwrap_or_default()
    }

    /// Does nothing for a group that has not begun to consume the topic.
    pub(super) fn set_filters(&self, stored: &StoredFilters, now_ms: i64) {
        let mut table = self.0.write();
        if let Some(entry) = table.get_mut(&stored.topic).and_then(|it| it.get_mut(&stored.group)) {
            entry.filters.clone_from(&stored.filters);
            entry.filters_ms = now_ms;
        }
    }

    /// Keeps the earlier of two moments.
    pub(super) fn insert(&self, group: &str, topic: &str, since: Since) {
        let mut table = self.0.write();
        let entry = table.entry(topic.to_owned()).or_default().entry(group.to_owned());
        let known = &mut entry
            .or_insert(Entry { since, is_compared: false, filters: Vec::new(), filters_ms: 0 })
            .since;
        known.time_ms = known.time_ms.min(since.time_ms);
        known.earliest_ms = known.earliest_ms.min(since.earliest_ms);
        known.position = known.position.min(since.position);
    }

    /// Removes a group from one topic, or from all.
    pub(super) fn forget_group(&self, group: &str, topic: Option<&str>) {
        self.0.write().retain(|name, groups| {
            if topic.is_none_or(|topic| topic == name) {
                groups.remove(group);
            }
            !groups.is_empty()
        });
    }

    pub(super) fn forget_topic(&self, topic: &str) {
        self.0.write().remove(topic);
    }

    pub(super) fn clear(&self) {
        self.0.write().clear();
    }

    pub(super) fn events(&self) -> Vec<Event> {
        let mut events = Vec::new();
        for (topic, groups) in self.0.read().iter() {
            events.extend(groups.iter().map(|(group, entry)| Event::Subscribed {
                group: group.clone(),
                topic: topic.clone(),
                time_ms: entry.since.time_ms,
                earliest_ms: entry.since.earliest_ms,
                position: entry.since.position,
            }));
            for (group, entry) in groups.iter().filter(|(_, it)| !it.filters.is_empty()) {
                let filters = entry.filters.clone();
                let stored = StoredFilters { group: group.clone(), topic: topic.clone(), filters };
                events.push(Event::Filters(Box::new(stored)));
            }
        }
        events
    }
}
