//! Bodies of the FerroMQ requests for the figures of topics and groups (300040 to 300043).

use serde::{Deserialize, Serialize};

use crate::retention::Retention;

/// The most times that one [`SearchOffsetsRequest`] may contain.
pub const SEARCH_TIMES_MAX: usize = 1001;
/// The most entries that one [`InFlightList`] or one page of lite topics contains.
pub const LISTED_MAX: usize = 10_000;
/// A queue is stuck if its consumers have not moved past its oldest message for this long.
pub const STUCK_MS: i64 = 20_000;
/// An ordered queue is also stuck if its oldest message has been delivered this many times.
pub const STUCK_ATTEMPTS: i32 = 3;
/// The time that consumers which pull get to follow a reset. Those of RocketMQ 4.x wait for ten seconds, and then for
/// their next rebalance.
pub const RESET_MS: i64 = 60_000;
/// The topic name under which a group's subscriptions are added up when it has too many to list.
pub const OTHER_TOPICS: &str = "*";

/// Selects the rows of 300040 and 300041.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct FiguresRequest {
    /// The page begins at this name.
    pub from: String,
    /// Omits the rows that have not changed since this version.
    pub since: Option<FiguresVersion>,
    /// For 300040, selects one topic. For 300041, selects the groups that consume the topic, and only this subscription.
    pub topic: Option<String>,
    /// Selects one group, and adds its queues.
    pub group: Option<String>,
    /// For 300040, selects the lite topics of `topic` instead of the topic itself.
    pub lite_topics: Option<LiteTopicSelection>,
}

/// Selects lite topics by name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct LiteTopicSelection {
    /// Text that the name must contain, in any case.
    pub contains: String,
    pub limit: u32,
}

/// A state of a broker's figures. Versions are comparable only while `started_ms` is the same.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct FiguresVersion {
    pub started_ms: i64,
    pub counter: i64,
}

/// One page of rows, sorted by name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default, bound(deserialize = "T: Deserialize<'de> + Default"))]
pub struct FiguresPage<T> {
    pub rows: Vec<T>,
    /// The name at which the next page begins.
    pub next: Option<String>,
    pub version: FiguresVersion,
    /// The [`names_digest`] of the page, including the omitted rows. It shows the client that a row was deleted.
    pub names: i64,
    /// For lite topics, the number of selected names on all pages.
    pub total: Option<i64>,
    /// The broker's time.
    pub now_ms: i64,
    /// How long the broker keeps its log files. It is absent if an object store keeps them longer.
    pub retention_ms: Option<i64>,
    /// If one topic is selected and the broker has an object store, how long its messages can be read.
    pub tiered_retention_ms: Option<i64>,
    /// How long the messages of a topic without its own retention can be read. A broker that omits it has no limits for topics.
    pub default_retention_ms: Option<i64>,
}

/// A digest of a set of names that does not depend on their order.
pub fn names_digest<'n>(names: impl Iterator<Item = &'n str>) -> i64 {
    let digest = |name: &str| {
        let hash = crate::fnv::hash64(name.bytes());
        // Without this step, similar names would cancel each other out in the sum.
        (hash ^ (hash >> 29)).wrapping_mul(0xbf58_476d_1ce4_e5b9).rotate_left(31)
    };
    names.map(digest).fold(0, u64::wrapping_add).cast_signed()
}

/// The figures of a topic or a lite topic on one broker.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct TopicFigures {
    pub name: String,
    /// The attribute `message.type`, unless it is `NORMAL`.
    pub kind: Option<Box<str>>,
    pub compacted: bool,
    pub perm: i32,
    pub queues: i32,
    /// The messages that can be read.
    pub messages: i64,
    /// The messages and bytes that were stored in the last minute.
    pub per_minute: i64,
    pub bytes_per_minute: i64,
    /// The store time of the newest message; 0 if there is none or it has not been read yet.
    pub last_stored_ms: i64,
    /// The size of the messages that can be read. It is absent if it has not been read yet.
    pub bytes: Option<i64>,
    /// `bytes` is extrapolated from a sample.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub bytes_estimated: bool,
    /// Absent if the topic has been sent no delayed message since the broker started.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub delayed: Option<Box<DelayedFigures>>,
    /// Absent unless the topic names its retention.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub retention: Option<Box<Retention>>,
}

/// The delayed messages that were sent to a topic. The topic stores them only when they are due.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct DelayedFigures {
    pub per_minute: i64,
    pub last_sent_ms: i64,
}

/// The figures of a consumer group on one broker.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct GroupFigures {
    pub name: String,
    pub paused: bool,
    pub ordered: bool,
    pub broadcasting: bool,
    /// The connected remoting and gRPC consumers.
    pub members: i32,
    /// The group has members, or it has recently requested messages or advanced.
    pub active: bool,
    /// Members have different subscriptions.
    pub subscriptions_differ: bool,
    /// Kafka and RocketMQ consumers use the group at the same time.
    pub mixes_protocols: bool,
    /// `classic`, `consumer` or `share`. Only the coordinator of Kafka groups reports it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub kafka_type: Option<String>,
    /// The messages in the group's dead-letter topic, and the store time of the newest.
    pub dead_letters: i64,
    pub last_dead_letter_ms: Option<i64>,
    /// Sorted by topic. The retry topic is included if it has ever had a message.
    pub subscriptions: Vec<SubscriptionFigures>,
}

/// The progress of a group in one topic on one broker.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct SubscriptionFigures {
    pub topic: String,
    /// The tag or SQL92 expression, if it is known and is not `*`.
    pub filter: Option<String>,
    /// The group pops instead of pulling.
    pub pops: bool,
    /// A member subscribes to the topic, or the group has recently requested its messages or advanced in it.
    pub active: bool,
    /// The permissions of the broker, the topic or the group forbid reading.
    pub unreadable: bool,
    /// Retention keeps the last message of each key.
    pub compacted: bool,
    /// Retention keeps all messages.
    pub unlimited: bool,
    /// How long the topic keeps messages, if that is not the `retention_ms` of the page.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub retention_ms: Option<i64>,
    /// The unread messages of a queue have nearly the size to which the topic limits it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub near_bytes_limit: bool,
    pub progress: Progress,
    /// The messages for this group that were stored in the last minute.
    pub in_per_minute: i64,
    /// The messages that were delivered in the last minute, including redeliveries.
    pub out_per_minute: i64,
    pub queue_count: i32,
    /// Only present if the request names the group.
    pub queues: Vec<QueueFigures>,
}

/// The progress of a group in one queue, or in several together.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Progress {
    /// The messages that match the group's tags and are not acknowledged.
    pub lag: i64,
    /// `lag` is an extrapolation or an upper bound.
    pub estimated: bool,
    /// The end of the queue minus the committed offset.
    pub offset_lag: i64,
    pub in_flight: i64,
    /// The messages in flight that were delivered more than once.
    pub retrying: i64,
    /// The messages after the committed offset that retention has deleted.
    pub deleted_unread: i64,
    pub stuck_queues: i32,
    /// The store time of the oldest message in `lag`, if it is known.
    pub oldest_ms: Option<i64>,
    /// When the committed offset last advanced, if it did since the broker became the master.
    pub advanced_ms: Option<i64>,
    /// The time of a reset within [`RESET_MS`], if the group pulls, has a lag, and has received nothing since.
    pub reset_ms: Option<i64>,
}

impl Progress {
    pub fn add(&mut self, other: &Self) {
        self.lag += other.lag;
        self.estimated |= other.estimated;
        self.offset_lag += other.offset_lag;
        self.in_flight += other.in_flight;
        self.retrying += other.retrying;
        self.deleted_unread += other.deleted_unread;
        self.stuck_queues += other.stuck_queues;
        self.oldest_ms = self.oldest_ms.into_iter().chain(other.oldest_ms).min();
        self.advanced_ms = self.advanced_ms.max(other.advanced_ms);
        self.reset_ms = self.reset_ms.max(other.reset_ms);
    }
}

/// The position of a group in one queue.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct QueueFigures {
    pub queue_id: i32,
    pub lite_topic: Option<String>,
    pub start: i64,
    pub end: i64,
    pub committed: i64,
    pub progress: Progress,
    /// The client that holds the queue's lock.
    pub client: Option<String>,
    /// The oldest message in `progress.lag`.
    pub head: Option<PendingMessage>,
    /// Since when the group has not moved past `head`, if the queue is stuck.
    pub stuck_since_ms: Option<i64>,
}

/// A message that a group has not acknowledged.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct PendingMessage {
    pub topic: String,
    pub queue_id: i32,
    pub offset: i64,
    /// These are absent if the message was not read.
    pub id: Option<String>,
    pub tag: Option<String>,
    pub keys: Option<String>,
    pub order_key: Option<String>,
    pub stored_ms: Option<i64>,
    /// These are present if the message was popped.
    pub attempts: Option<i32>,
    pub delivered_ms: Option<i64>,
    pub visible_ms: Option<i64>,
}

/// Requests the offsets of a topic's queues at several times (300042).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct SearchOffsetsRequest {
    pub topic: String,
    pub times_ms: Vec<i64>,
    /// Also requests [`QueueOffsets::newest_from`] for this size.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub newest_bytes: Option<u64>,
    /// The page begins at this queue.
    pub from_queue: i32,
}

/// The answer to 300042.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct SearchOffsetsPage {
    pub queues: Vec<QueueOffsets>,
    pub next_queue: Option<i32>,
}

/// The offsets of one queue.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct QueueOffsets {
    pub queue_id: i32,
    pub start: i64,
    pub end: i64,
    /// For each requested time, the offset of the first message that was stored at or after it.
    pub offsets: Vec<i64>,
    /// The first offset that a retention of the requested size keeps. It is an estimate in a long queue.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub newest_from: Option<i64>,
}

/// Requests the messages that a group has popped and not acknowledged (300043).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct InFlightRequest {
    pub group: String,
    pub topic: Option<String>,
    /// With `topic`, these two select one message.
    pub queue_id: Option<i32>,
    pub offset: Option<i64>,
    pub limit: u32,
}

/// The answer to 300043.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct InFlightList {
    /// The messages with the most attempts come first.
    pub messages: Vec<PendingMessage>,
    pub total: i64,
    /// For one selected message in a queue that the group pops: whether it was acknowledged or skipped.
    pub acknowledged: Option<bool>,
    /// For one selected message: how the group last moved over it, if the broker has a record of that.
    pub passage: Option<Passage>,
    /// The selected message lies before the end of the last answer to a pull, and no reset has followed.
    pub pulled: bool,
    /// A consumer has changed the invisible time of the selected message. A renewal by the proxy does not count.
    pub postponed: bool,
    /// The invisible time of the selected message has ended.
    pub expired: bool,
}

/// How a group moved over a range of a queue.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Passage {
    /// The broker delivered all messages.
    All,
    /// The broker delivered the messages that have one of these tags.
    Tags(Box<str>),
    /// The broker delivered the messages that match this SQL92 expression.
    Sql(Box<str>),
    /// The filter was too long to be recorded.
    LongFilter,
    /// The members had different subscriptions, so no single filter tells which messages they received.
    OtherSubscription,
    /// A reset moved the group's offset over the range.
    Reset,
}
