//! The request mode (pull or pop) of a group for a topic, where an operator has set one.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use protocol::body::{MessageRequestModeFile, SetMessageRequestModeRequestBody};

/// How groups consume topics, where it was said.
#[derive(Debug, Default)]
pub struct RequestModes {
    table: Mutex<BTreeMap<String, BTreeMap<String, SetMessageRequestModeRequestBody>>>,
}

impl RequestModes {
    pub fn get(&self, topic: &str, group: &str) -> Option<SetMessageRequestModeRequestBody> {
        self.table.lock().get(topic)?.get(group).cloned()
    }

    pub fn set(&self, mode: SetMessageRequestModeRequestBody) {
        let mut table = self.table.lock();
        table.entry(mode.topic.clone()).or_default().insert(mode.consumer_group.clone(), mode);
    }

    pub fn forget_topic(&self, topic: &str) {
        self.table.lock().remove(topic);
    }

    pub fn forget_group(&self, group: &str) {
        let mut table = self.table.lock();
        for groups in table.values_mut() {
            groups.remove(group);
        }
        table.retain(|_, groups| !groups.is_empty());
    }

    pub fn clear(&self) {
        self.table.lock().clear();
    }

    pub fn len(&self) -> usize {
        self.table.lock().values().map(BTreeMap::len).sum()
    }

    pub fn is_empty(&self) -> bool {
        self.table.lock().is_empty()
    }

    /// As RocketMQ's file has it.
    pub fn file(&self) -> MessageRequestModeFile {
        MessageRequestModeFile { message_request_mode_map: self.table.lock().clone() }
    }
}
