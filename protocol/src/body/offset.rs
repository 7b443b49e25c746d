//! Bodies with the offsets of many queues: reset, query and correction.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{MessageQueue, MessageQueueForC};

/// Where each queue is set to (220, 222).
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ResetOffsetBody {
    pub offset_table: BTreeMap<MessageQueue, i64>,
}

/// The same for clients that cannot read object keys.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ResetOffsetBodyForC {
    pub offset_table: Vec<MessageQueueForC>,
}

/// Where a client stands (221), or each client of a group (223).
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct GetConsumerStatusBody {
    pub consumer_table: BTreeMap<String, BTreeMap<MessageQueue, i64>>,
    pub message_queue_table: BTreeMap<MessageQueue, i64>,
}

/// The least offset of several groups by queue id (308).
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct QueryCorrectionOffsetBody {
    pub correction_offsets: BTreeMap<i32, i64>,
}

/// A group's progress in time on one queue.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct QueueTimeSpan {
    pub consume_time_stamp: i64,
    /// The three texts repeat the times beside them in the server's time zone.
    pub consume_time_stamp_str: Option<String>,
    pub delay_time: i64,
    pub max_time_stamp: i64,
    pub max_time_stamp_str: Option<String>,
    pub message_queue: Option<MessageQueue>,
    pub min_time_stamp: i64,
    pub min_time_stamp_str: Option<String>,
}

/// Reads, commits or removes the offsets of one group in many queues (300161). The response has an [`OffsetResult`] for
/// each queue.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct GroupOffsets {
    pub group: String,
    pub action: OffsetAction,
    pub queues: Vec<OffsetEntry>,
    /// The commit belongs to a transaction, so it fails unless the replicas confirm it.
    pub is_transactional: bool,
    /// The proxy knows that a retirement has closed these queues.
    pub is_earlier: bool,
}

impl GroupOffsets {
    /// The maximum number of queues in a request.
    pub const QUEUES_MAX: usize = 1000;
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum OffsetAction {
    #[default]
    Read,
    Commit,
    Remove,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct OffsetEntry {
    pub topic: String,
    pub queue_id: i32,
    /// Only a commit uses it.
    pub offset: i64,
    /// The result of a recent read. The commit fails if the offset has changed since.
    pub expected: Option<OffsetResult>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct OffsetResult {
    /// A response code.
    pub code: i32,
    /// The committed offset before the request.
    pub offset: Option<i64>,
    /// The running time of the broker.
    pub at_ms: u64,
    /// The low 64 bits of the topic's attribute `kafka.id`. RocketMQ's JSON has only signed numbers.
    pub topic_id: Option<i64>,
}

/// The answer to 303.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct QueryConsumeTimeSpanBody {
    pub consume_time_span_set: Vec<QueueTimeSpan>,
}
