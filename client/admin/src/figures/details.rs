//! The details of one topic or one group.

use std::collections::BTreeMap;

use protocol::body::PendingMessage;
use schemars::JsonSchema;
use serde::Serialize;

use super::rows::{GroupRow, TopicRow};
use crate::groups::GroupSettings;
use crate::masters::MissingBroker;
use crate::retention::TopicRetention;
use crate::topics::{Access, TopicQueue};

/// A topic with its settings, queues and groups.
#[derive(Debug, Clone, PartialEq, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct TopicDetail {
    #[serde(flatten)]
    pub row: TopicRow,
    /// A broker moves messages to an object store. `retention` includes their time there.
    pub tiered: bool,
    /// The settings on each broker group that has the topic.
    pub brokers: Vec<TopicSettings>,
    /// Kafka's settings that were given for the topic, with its cleanup policy and retention. Only a topic that a Kafka
    /// client has used, or that was created under a Kafka name, has them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub kafka_settings: Option<BTreeMap<String, String>>,
    pub queue_list: Vec<TopicQueue>,
    /// The groups that consume the topic, longest wait first. Their figures cover only this topic.
    pub group_list: Vec<GroupRow>,
    /// The broker groups that did not answer. Their queues are not counted.
    pub missing: Vec<MissingBroker>,
    /// The broker groups that run RocketMQ, and so report fewer figures.
    pub limited: Vec<String>,
}

/// The settings of a topic on one broker group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct TopicSettings {
    pub broker: String,
    pub read_queues: i32,
    pub write_queues: i32,
    pub access: Access,
    pub attributes: BTreeMap<String, String>,
    /// It is absent for a compacted topic, and if the broker runs RocketMQ.
    pub retention: Option<TopicRetention>,
}

/// A group with its settings, queues and members, and the cause of its lag.
#[derive(Debug, Clone, PartialEq, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct GroupDetail {
    #[serde(flatten)]
    pub row: GroupRow,
    pub settings: GroupSettings,
    /// The reason for the lag. It is absent if the group keeps up.
    pub cause: Option<LagCause>,
    /// At most 5,000 queues of each broker, those with the most lag if there are more.
    pub queue_list: Vec<GroupQueue>,
    pub member_list: Vec<GroupMember>,
    /// The broker groups that did not answer. Their queues are not counted.
    pub missing: Vec<MissingBroker>,
    /// The broker groups that run RocketMQ, and so report fewer figures.
    pub limited: Vec<String>,
}

/// The position of a group in one queue.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct GroupQueue {
    pub topic: String,
    pub lite_topic: Option<String>,
    pub broker: String,
    pub queue: i32,
    /// The queue's partition for Kafka clients.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub partition: Option<i32>,
    /// The offset of the oldest stored message.
    pub start: i64,
    /// The committed offset.
    pub consumed: i64,
    /// The offset that the next message will get.
    pub end: i64,
    /// The number of messages that match the group's tag filter and are not acknowledged.
    pub lag: i64,
    pub in_flight: i64,
    /// The age of the oldest message in the lag.
    pub wait_ms: Option<i64>,
    /// When the committed offset last advanced, if it did since the broker started.
    pub last_consumed_ms: Option<i64>,
    /// For how long the queue has been stuck. It is absent if the queue is not stuck.
    pub stuck_ms: Option<i64>,
    /// For a group that pops, the time since `head` was last delivered or its invisible time was changed.
    pub held_ms: Option<i64>,
    /// The id of the member that the queue is assigned to. Members that pop share all queues.
    pub client: Option<String>,
    /// The oldest message in the lag.
    pub head: Option<UnackedMessage>,
}

/// A message that a group has not acknowledged.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct UnackedMessage {
    pub topic: String,
    pub broker: String,
    pub queue: i32,
    pub offset: i64,
    /// The id, tag, keys and store time are absent if the broker has not read the message.
    pub id: Option<String>,
    pub tag: Option<String>,
    pub keys: Option<String>,
    /// The message group of a FIFO message.
    pub order_key: Option<String>,
    pub stored_ms: Option<i64>,
    /// The number of deliveries. Brokers know it only for groups that pop.
    pub attempts: Option<i32>,
    /// When the message was last delivered, or its invisible time was last changed.
    pub delivered_ms: Option<i64>,
    /// When the message can be delivered again.
    pub visible_ms: Option<i64>,
}

impl UnackedMessage {
    pub(super) fn of(broker: &str, message: PendingMessage) -> Self {
        Self {
            topic: message.topic,
            broker: broker.to_owned(),
            queue: message.queue_id,
            offset: message.offset,
            id: message.id,
            tag: message.tag,
            keys: message.keys,
            order_key: message.order_key,
            stored_ms: message.stored_ms,
            attempts: message.attempts,
            delivered_ms: message.delivered_ms,
            visible_ms: message.visible_ms,
        }
    }
}

/// A connected consumer.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct GroupMember {
    pub client: String,
    pub address: String,
    pub language: String,
    pub version: String,
    /// The user, if the member has named one.
    pub user: Option<String>,
    /// The member's lane, if the group has lanes.
    pub lane: Option<String>,
    /// The number of queues that are assigned to the member. It is absent if the member pops or did not answer.
    pub queues: Option<usize>,
    /// The filter for each topic: the member's own if it answered, or else the group's if all members have the same.
    /// It is empty if it is unknown.
    pub subscriptions: BTreeMap<String, String>,
}

/// Why a group lags.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct LagCause {
    pub code: CauseCode,
    /// The cause and the remedy in English.
    pub text: String,
    /// The topic that the cause applies to.
    pub topic: Option<String>,
    /// The queue that the cause applies to. With `failingMessage` and `unacknowledgedMessage`, its `head` is the message
    /// that is not acknowledged.
    pub queue: Option<GroupQueue>,
    /// A consumer is known to fail or hang on the head of `queue`, and ordered delivery holds up the messages behind it.
    /// Only then does it help to skip the message, by rejecting it, or in a group that pulls by a reset of the queue to `head.offset + 1`.
    pub blocks: bool,
    /// With `offsetsReset`, the time since the reset.
    pub since_reset_ms: Option<i64>,
}

/// The kinds of [`LagCause`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum CauseCode {
    /// An operator has paused the group.
    Paused,
    /// Permissions forbid reading `topic`.
    Unreadable,
    /// No consumer reads `topic`.
    NoMembers,
    /// The head of an ordered `queue` has failed repeatedly, and blocks the messages behind it.
    FailingMessage,
    /// A consumer has received the head of `queue` and has not acknowledged it.
    UnacknowledgedMessage,
    /// Members have different subscriptions, so `queue` may be assigned to a member that does not read it.
    SubscriptionsDiffer,
    /// Consumers are connected, but none receives the waiting messages of `queue`.
    NotReceiving,
    /// Messages were delivered more than once. The head of `queue` is the oldest. They block no other message.
    Retries,
    /// Most of the lag is in `queue`, so more consumers would not help.
    UnevenQueues,
    /// In the last minute, deliveries did not outpace new messages.
    SlowConsumers,
    /// The consumers are working through a backlog.
    Backlog,
    /// The whole lag counts as delivered, and no message is known to be overdue.
    InFlight,
    /// The offsets in `topic` were reset, and the consumers have not continued from the new ones yet.
    OffsetsReset,
    /// One of the group's `transactions` has held offsets in `topic` for more than 20 seconds.
    OpenTransaction,
}

/// A lite topic below a parent topic.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct LiteTopic {
    pub name: String,
    pub broker: String,
    pub messages: i64,
    pub last_stored_ms: Option<i64>,
}

/// A client that sent some of a topic's newest messages.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct TopicProducer {
    /// The host name that a gRPC client reported, or the IP address that the messages came from.
    pub host: String,
    /// The id, language and version are known only for a remoting client that is still connected.
    pub client: Option<String>,
    pub group: Option<String>,
    pub language: Option<String>,
    pub version: Option<String>,
    /// The number of the sampled messages that this client sent.
    pub messages: usize,
    pub last_stored_ms: i64,
}

/// The number of messages that a topic stored in each interval of a period.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Volume {
    /// The start of the first interval.
    pub from_ms: i64,
    /// The length of each interval. The last interval ends at `toMs`.
    pub step_ms: i64,
    pub to_ms: i64,
    /// Messages that retention has deleted are not counted.
    pub counts: Vec<i64>,
    pub total: i64,
    /// The broker groups that did not answer.
    pub missing: Vec<MissingBroker>,
}

/// A message that was found by its id or key.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct MessageMatch {
    pub topic: String,
    pub broker: String,
    pub queue: i32,
    pub offset: i64,
    pub id: String,
    pub tag: Option<String>,
    pub keys: Option<String>,
    pub stored_ms: i64,
    /// The address of the producer.
    pub sender: String,
    /// The topic from which a dead letter was consumed.
    #[serde(skip)]
    pub original_topic: Option<String>,
}
