//! Counts stored messages in the statistics of their topic.

use std::sync::Arc;

use broker_state::metrics::traffic::{MessageType, Uncounted};
use broker_state::topics::Topic;

use crate::discovery;

/// The topic of a connection's last message, and the traffic that is not yet in the topic's
/// counters. Adding each message at once would make the connections contend for these counters.
#[derive(Debug)]
pub(super) struct CurrentTopic {
    pub(super) topic: Arc<Topic>,
    /// The generation of the topic table in which the topic was found.
    pub(super) generation: u64,
    pub(super) is_of_users: bool,
    requests: u64,
    messages: u64,
    bytes: u64,
    traffic: Uncounted,
}

impl CurrentTopic {
    pub(super) fn new(topic: Arc<Topic>, generation: u64) -> Self {
        let is_of_users = discovery::is_of_users(&topic.name);
        let traffic = Uncounted::default();
        Self { topic, generation, is_of_users, requests: 0, messages: 0, bytes: 0, traffic }
    }

    /// Counts one message, which was stored in this topic or in `other`.
    pub(super) fn add_one(&mut self, other: Option<&Topic>, kind: MessageType, bytes: usize) {
        match other {
            Some(other) => {
                count(other, 1, 1, bytes as u64);
                other.traffic.add(kind, bytes as u64);
            }
            None => self.add(1, kind, bytes),
        }
    }

    pub(super) fn add(&mut self, messages: usize, kind: MessageType, bytes: usize) {
        self.traffic.add(&self.topic.traffic, kind, messages as u64, bytes as u64);
        self.requests += 1;
        self.messages += messages as u64;
        self.bytes += bytes as u64;
    }

    /// Brings the topic's counters up to date.
    pub(super) fn count(&mut self) {
        if self.requests > 0 {
            count(&self.topic, self.requests, self.messages, self.bytes);
            self.requests = 0;
            self.messages = 0;
            self.bytes = 0;
            self.traffic.count(&self.topic.traffic);
        }
    }
}

impl Drop for CurrentTopic {
    fn drop(&mut self) {
        self.count();
    }
}

/// Adds stored messages to the counters of their topic.
pub(super) fn count(topic: &Topic, requests: u64, messages: u64, bytes: u64) {
    topic.put.add_steps(messages, requests);
    topic.put_bytes.add_steps(bytes, requests);
}
