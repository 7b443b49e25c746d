//! The rows of the lists of topics and groups, with the figures of all brokers added up.
//!
//! An absent figure is unknown. Rates are averages over the last minute.

use std::sync::Arc;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::error::MissingBroker;
use crate::names::table::KafkaNames;
use crate::retention::TopicRetention;
use crate::topics::access::Access;

/// The figures of all topics and groups of a cluster at one time.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Figures {
    /// Sorted by name.
    pub topics: Vec<TopicRow>,
    /// Sorted by name.
    pub groups: Vec<GroupRow>,
    /// The names of all broker groups.
    pub brokers: Vec<String>,
    /// The broker groups that did not answer. The rows contain their last known figures.
    pub missing: Vec<MissingBroker>,
    /// The broker groups that run RocketMQ. Their topics and groups are listed without figures.
    pub limited: Vec<String>,
    pub kafka_names: Arc<KafkaNames>,
    pub updated_ms: i64,
}

impl Figures {
    pub fn topic(&self, name: &str) -> Option<&TopicRow> {
        self.topics
            .binary_search_by(|it| it.name.as_str().cmp(name))
            .ok()
            .map(|at| &self.topics[at])
    }

    pub fn group(&self, name: &str) -> Option<&GroupRow> {
        self.groups
            .binary_search_by(|it| it.name.as_str().cmp(name))
            .ok()
            .map(|at| &self.groups[at])
    }
}

/// The type of messages that a topic accepts.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum TopicKind {
    #[default]
    Normal,
    Fifo,
    Delay,
    Transaction,
    Priority,
    Lite,
    Mixed,
    Unspecified,
}

impl TopicKind {
    const NAMES: [(Self, &str); 8] = [
        (Self::Normal, "NORMAL"),
        (Self::Fifo, "FIFO"),
        (Self::Delay, "DELAY"),
        (Self::Transaction, "TRANSACTION"),
        (Self::Priority, "PRIORITY"),
        (Self::Lite, "LITE"),
        (Self::Mixed, "MIXED"),
        (Self::Unspecified, "UNSPECIFIED"),
    ];

    /// Reads the attribute `message.type`.
    pub fn of(attribute: Option<&str>) -> Self {
        let known = Self::NAMES.iter().find(|it| it.1 == attribute.unwrap_or("NORMAL"));
        known.map_or(Self::Unspecified, |it| it.0)
    }

    /// The value of the attribute `message.type`.
    pub fn attribute(self) -> &'static str {
        Self::NAMES[self as usize].1
    }
}

/// A topic with its figures.
#[derive(Debug, Clone, PartialEq, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct TopicRow {
    pub name: String,
    /// The name for Kafka's clients, if it differs from the stored name.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub kafka_name: Option<String>,
    pub kind: TopicKind,
    /// The topic keeps only the last message of each key.
    pub compacted: bool,
    /// The topic belongs to the brokers, the event bridge or a flow, or holds a group's retries or dead letters.
    pub system: bool,
    pub access: Access,
    /// The number of write queues on all brokers together.
    pub queues: i32,
    /// The number of stored messages. For a compacted topic, this includes replaced messages.
    pub messages: Option<i64>,
    /// The size of the stored messages with their headers and properties, on one replica.
    pub bytes: Option<i64>,
    /// `bytes` is extrapolated from a sample of the messages.
    pub bytes_estimated: bool,
    /// Messages stored per second.
    pub rate: Option<f64>,
    /// Bytes stored per second.
    pub bytes_rate: Option<f64>,
    pub last_stored_ms: Option<i64>,
    /// Delayed messages sent per second. They count in `rate` when they become due.
    pub delayed_rate: Option<f64>,
    /// When the last delayed message was sent, if one was since the brokers started.
    pub last_delayed_ms: Option<i64>,
    /// The shortest retention on the topic's brokers. It is absent for a compacted topic, and if a broker runs RocketMQ.
    pub retention: Option<TopicRetention>,
    /// The number of groups that consume the topic, including those of rules and flows.
    pub groups: Option<u32>,
    /// The number of those groups that are stuck in this topic.
    pub stuck_groups: u32,
    /// The age of the oldest message that a group has yet to consume.
    pub wait_ms: Option<i64>,
    /// The topic has no active group, and has received no message for a day or stores none.
    pub unused: bool,
}

/// A summary of how a group is doing.
#[derive(
    Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "camelCase")]
pub enum GroupState {
    /// The brokers have not reported the group's figures, or its members have no offsets.
    #[default]
    Unknown,
    /// The group has no consumers and no lag.
    Idle,
    /// Each member receives all messages and keeps its own offsets, so the lag is unknown.
    Broadcasting,
    /// No message has waited for more than 20 seconds.
    KeepsUp,
    /// No message has waited for long, but the members have different subscriptions, so some may get no messages.
    SubscriptionsDiffer,
    /// The lag is shrinking.
    CatchingUp,
    /// Messages have waited for more than 20 seconds, and the lag is not known to grow or shrink.
    Behind,
    /// The only old messages are those that the consumers have failed to process.
    Retrying,
    /// An operator has paused the group.
    Paused,
    /// The lag is growing.
    FallingBehind,
    /// The group has a lag but no consumers.
    NoMembers,
    /// The group has consumers, but has not advanced in at least one queue for 20 seconds.
    Stuck,
}

/// The progress of a group in all its topics, or in one.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Lag {
    pub state: GroupState,
    /// The number of messages that match the group's tag filter and are not acknowledged.
    pub lag: Option<i64>,
    /// `lag` is extrapolated from a sample, or is an upper bound because the filter was not applied or the first
    /// commit is in an open transaction.
    pub lag_estimated: bool,
    /// The ends of the queues minus the committed offsets, as `mqadmin consumerProgress` prints it.
    pub offset_lag: Option<i64>,
    /// The number of messages that were delivered and are not acknowledged.
    pub in_flight: Option<i64>,
    /// The number of messages in flight that were delivered more than once.
    pub retrying: i64,
    /// The age of the oldest message in the lag. It is absent if there is no lag.
    pub wait_ms: Option<i64>,
    /// The time until the lag is gone at the current rates. It is absent if the lag is not shrinking.
    pub catch_up_ms: Option<i64>,
    /// The time until retention may delete the oldest message in the lag. It is negative if that time has passed, and at most 0 if the lag nearly fills the topic's limit in bytes.
    pub expires_in_ms: Option<i64>,
    /// Messages stored for the group per second.
    pub rate_in: Option<f64>,
    /// Messages delivered to the group per second.
    pub rate_out: Option<f64>,
    /// When the group last advanced, if it did since the brokers started. RocketMQ does not report this.
    pub last_consumed_ms: Option<i64>,
    pub queues: i32,
    pub stuck_queues: i32,
    /// The number of messages after the committed offsets that retention has deleted.
    pub deleted_unread: i64,
    /// The time since a recent reset that the consumers have not followed yet.
    #[serde(skip)]
    pub since_reset_ms: Option<i64>,
}

/// The protocol with which Kafka's clients use a group.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum KafkaGroupType {
    Classic,
    Consumer,
    Share,
}

impl KafkaGroupType {
    pub(super) fn of(name: &str) -> Option<Self> {
        match name {
            "classic" => Some(Self::Classic),
            "consumer" => Some(Self::Consumer),
            "share" => Some(Self::Share),
            _ => None,
        }
    }
}

/// A consumer group with its figures.
#[derive(Debug, Clone, Default, PartialEq, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct GroupRow {
    pub name: String,
    /// The name for Kafka's clients, if it differs from the stored name.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub kafka_name: Option<String>,
    /// Only a group of Kafka's clients has it. It is absent while their coordinator is down.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub kafka_type: Option<KafkaGroupType>,
    /// The group belongs to the brokers, the event bridge or a flow.
    pub system: bool,
    pub paused: bool,
    pub ordered: bool,
    /// The number of connected remoting and gRPC consumers. Consumers that use HTTP are not members.
    pub members: Option<i32>,
    /// The group has members, or has requested messages or advanced in the last 20 seconds.
    pub active: bool,
    /// Members have different subscriptions, so a message can wait for the few that select it.
    pub subscriptions_differ: bool,
    /// Kafka and RocketMQ consumers use the group at the same time.
    #[serde(skip)]
    pub mixes_protocols: bool,
    /// The number of messages in the dead-letter topic that have not been redriven or purged.
    pub dead_letters: Option<i64>,
    pub last_dead_letter_ms: Option<i64>,
    #[serde(flatten)]
    pub lag: Lag,
    /// Sorted by topic.
    pub subscriptions: Vec<SubscriptionRow>,
    /// The oldest of the open Kafka transactions that hold offsets of the group, at most 20.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub transactions: Vec<GroupTransaction>,
}

/// An open Kafka transaction that holds offsets of a group. A consumer that starts waits until it has ended.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct GroupTransaction {
    /// The transactional id.
    pub id: String,
    /// `Ongoing`, or `PrepareCommit` if the transaction can no longer be aborted.
    pub state: String,
    pub begin_ms: i64,
    /// The transaction has been open for more than 20 seconds.
    pub overdue: bool,
    /// The topics with its records or offsets.
    pub topics: Vec<String>,
    /// The reason why its commit cannot complete.
    pub problem: Option<String>,
}

/// The progress of a group in one topic.
#[derive(Debug, Clone, Default, PartialEq, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct SubscriptionRow {
    /// The topic. If a group has more than 1,000 topics on a broker, `*` stands for those with the least lag.
    pub topic: String,
    /// The name of the topic for Kafka's clients, if it differs from the stored name.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub kafka_name: Option<String>,
    /// The topic is the group's retry topic.
    pub retry: bool,
    /// The tag or SQL92 expression. It is absent if the group takes all messages or its filter is unknown.
    pub filter: Option<String>,
    /// The group pops messages, as gRPC and HTTP consumers do, instead of pulling from assigned queues.
    pub pops: bool,
    /// A member subscribes to the topic, or the group has requested its messages or advanced in the last 20 seconds.
    pub active: bool,
    /// The permissions of a broker, the topic or the group forbid reading.
    pub unreadable: bool,
    #[serde(flatten)]
    pub lag: Lag,
}
