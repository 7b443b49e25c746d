//! The request mode (pull or pop) of a group for a topic, where an operator has set one.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use parking_lot::Mutex;
use protocol::body::{MessageRequestModeFile, SetMessageRequestModeRequestBody};

/// How groups consume topics, where it was said.
#[derive(Debug, Default)]
pub struct RequestModes {
    table: Mutex<Table>,
}

#[derive(Debug, Default)]
struct Table {
    /// By topic, then by group.
    modes: BTreeMap<String, BTreeMap<String, SetMessageRequestModeRequestBody>>,
    /// The topics of each group, so that deleting a group does not visit every topic.
    topics: HashMap<String, BTreeSet<String>>,
}

impl RequestModes {
    pub fn get(&self, topic: &str, group: &str) -> Option<SetMessageRequestModeRequestBody> {
        self.table.lock().modes.get(topic)?.get(group).cloned()
    }

    pub fn set(&self, mode: SetMessageRequestModeRequestBody) {
        let mut table = self.table.lock();
        table.topics.entry(mode.consumer_group.clone()).or_default().insert(mode.topic.clone());
        table
            .modes
            .entry(mode.topic.clone())
            .or_default()
            .insert(mode.consumer_group.clone(), mode);
    }

    pub fn forget_topic(&self, topic: &str) {
        let mut table = self.table.lock();
        for group in table.modes.remove(topic).unwrap_or_default().into_keys() {
            if table.topics.get_mut(&group).is_some_and(|it| it.remove(topic) && it.is_empty()) {
                table.topics.remove(&group);
            }
        }
    }

    pub fn forget_group(&self, group: &str) {
        let mut table = self.table.lock();
        for topic in table.topics.remove(group).unwrap_or_default() {
            let groups = table.modes.get_mut(&topic);
            if groups.is_some_and(|it| it.remove(group).is_some() && it.is_empty()) {
                table.modes.remove(&topic);
            }
        }
    }

    pub fn clear(&self) {
        *self.table.lock() = Table::default();
    }

    pub fn len(&self) -> usize {
        self.table.lock().modes.values().map(BTreeMap::len).sum()
    }

    pub fn is_empty(&self) -> bool {
        self.table.lock().modes.is_empty()
    }

    /// As RocketMQ's file has it.
    pub fn file(&self) -> MessageRequestModeFile {
        MessageRequestModeFile { message_request_mode_map: self.table.lock().modes.clone() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_deletion_removes_the_modes_of_its_topic_or_group_only() {
        let modes = RequestModes::default();
        for (topic, group) in [("a", "g"), ("a", "h"), ("b", "g"), ("c", "h")] {
            let topic = topic.to_owned();
            let consumer_group = group.to_owned();
            modes.set(SetMessageRequestModeRequestBody {
                topic,
                consumer_group,
                ..Default::default()
            });
        }
        modes.forget_group("g");
        assert_eq!(
            modes.file().message_request_mode_map.into_keys().collect::<Vec<_>>(),
            ["a", "c"]
        );
        modes.forget_topic("a");
        assert!(modes.len() == 1 && modes.get("c", "h").is_some());
        modes.forget_topic("c");
        assert!(modes.is_empty() && modes.table.lock().topics.is_empty());
    }
}
