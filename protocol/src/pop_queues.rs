//! The bodies of a pop of many queues (code 300163), which serves Kafka's share groups. One request
//! settles earlier deliveries, and then takes messages.
//!
//! ```text
//! request:   PopQueues as JSON
//! response:  length u32 | PopQueuesReply as JSON | the records of each part
//! ```

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::append::take;
use crate::frame::Command;
use crate::header::Empty;
use crate::json::{self, Dialect};
use crate::request::RequestCode;

/// Limit (Kafka): Records in one ShareFetch response. A request for more gets this many.
pub const RECORDS_MAX: u32 = 10_000;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct PopQueues {
    pub group: String,
    /// The client id and the user of the consumer, for topics that record their deliveries.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub client: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub user: String,
    /// The invisible time of the messages that are taken or renewed.
    pub invisible_ms: i64,
    /// How long the broker waits while no queue has a message for the group.
    pub wait_ms: u32,
    /// With 0, the broker takes nothing, and only reports whether a message is available.
    pub records_max: u32,
    /// The records that the consumer's response already has from other broker groups.
    pub earlier_records: u32,
    /// The limit for all records. The last record may exceed it.
    pub bytes_max: u32,
    /// In a queue without an offset, the group also gets the earlier messages up to this age.
    pub start_age_ms: i64,
    pub topics: Vec<TopicQueues>,
    pub settlements: Vec<Settlement>,
}

/// The queues of a topic to pop. The group's retries of that topic are always included.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct TopicQueues {
    pub topic: String,
    pub queue_ids: Vec<i32>,
}

/// Identifies the messages that one pop took from one queue, as a receipt handle does.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Delivery {
    pub topic: String,
    /// The queue belongs to the group's retry topic.
    pub is_retry: bool,
    pub queue_id: i32,
    pub popped_ms: i64,
    /// A number that changes when the topic or the group is recreated.
    pub nonce: i32,
    /// The delivery has one message, which becomes a dead letter if it fails again.
    pub is_last: bool,
}

/// The consumer's decisions about messages of one delivery.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Settlement {
    pub delivery: Delivery,
    pub ranges: Vec<SettledRange>,
}

/// The offsets from `first` to `last`, both included.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct SettledRange {
    pub first: i64,
    pub last: i64,
    pub decision: Decision,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Decision {
    /// The messages are acknowledged.
    Accept,
    /// The messages are due at once.
    Release,
    /// The messages become dead letters.
    Reject,
    /// The invisible time begins again.
    Renew,
    /// Like `Release`, but the delivery does not count, because no consumer has received it.
    Undo,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct PopQueuesReply {
    /// One outcome for each settlement. The code `NoMessage` means that a message is no longer in
    /// that delivery.
    pub settled: Vec<Outcome>,
    pub parts: Vec<Part>,
    pub failed_queues: Vec<FailedQueue>,
    /// For a request that takes nothing: whether a message is available.
    pub is_available: bool,
}

/// The messages that were taken from one queue. Each record has its offset and its reconsume count.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Part {
    pub delivery: Delivery,
    pub count: u32,
    /// The size of `records`.
    pub bytes: u32,
    /// Buffers with whole stored records.
    #[serde(skip)]
    pub records: Vec<Bytes>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct FailedQueue {
    pub topic: String,
    pub queue_id: i32,
    pub outcome: Outcome,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Outcome {
    /// A response code, which is 0 for a success.
    pub code: i32,
    pub remark: String,
}

impl PopQueues {
    pub fn command(&self) -> Command<'static> {
        let body = json::write(self, Dialect::Standard);
        Command::request(RequestCode::PopQueues.to_wire(), &Empty {}).with_body(body)
    }
}

impl PopQueuesReply {
    /// The parts of the body of a response. The records are not copied.
    pub fn encode(self) -> Vec<Bytes> {
        let text = json::write(&self, Dialect::Standard);
        let mut head = (text.len() as u32).to_be_bytes().to_vec();
        head.extend_from_slice(&text);

        let mut body = vec![Bytes::from(head)];
        body.extend(self.parts.into_iter().flat_map(|part| part.records));
        body
    }

    /// Returns `None` if the body is malformed.
    pub fn decode(body: &Bytes) -> Option<Self> {
        let rest = &mut &body[..];
        let length = u32::from_be_bytes(take(rest)?) as usize;
        let mut reply: Self = json::read(rest.split_off(..length)?).ok()?;

        for part in &mut reply.parts {
            let records = rest.split_off(..part.bytes as usize)?;
            part.records = vec![body.slice_ref(records)];
        }
        rest.is_empty().then_some(reply)
    }
}
