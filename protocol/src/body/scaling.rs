//! The bodies of the requests that drain, add and retire a broker group. These requests are FerroMQ extensions.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::TopicConfig;

/// The topic in which a retiring group keeps its delayed messages until another group has stored them.
pub const RELEASED_TIMERS_TOPIC: &str = "rmq_sys_ferromq_released_timers";
/// Limit (Scaling): Rows of unread messages, of dead letters and of unconsumed messages in one
/// report of a retirement. Each kind has this limit. Later rounds handle the rest.
///
/// It applies to each list of [`Dependents`].
pub const DEPENDENTS_MAX: usize = 10_000;

/// How far a broker group has been taken out of service.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Phase {
    #[default]
    Open,
    /// The routes show no writable queues. The group still accepts the messages of producers with an old route.
    Drained,
    /// The group also refuses the messages of producers.
    Closed,
    /// The last check found nothing that depends on the group.
    Retired,
}

/// The state of a broker group in its log.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct GroupStatus {
    pub phase: Phase,
    /// When the group was drained, by its master's clock.
    pub drained_ms: i64,
    pub retirement: Option<Retirement>,
    /// Some delayed messages were moved to another group, so a recall may not find its message here.
    pub has_released_timers: bool,
    /// The topics whose queues continue on another group. They accept no messages here until they are deleted.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub closed_topics: BTreeMap<String, Successor>,
}

/// The place where the queues of a closed topic continue: its queue `n` in the queue `first + n` of `broker`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Successor {
    pub broker: String,
    /// `None` until the new queues are in service.
    pub first: Option<i32>,
}

/// A retirement that has begun.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Retirement {
    /// Distinguishes this retirement from earlier ones of a group with the same name.
    pub id: i64,
    /// The broker group that receives the data.
    pub target: String,
    /// The compacted topics that are being moved, each with the permission that it had before.
    pub moving: BTreeMap<String, i32>,
    /// The topics whose queues receive the copies of mirrors, and are being replaced by queues of the target.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub mirrored: BTreeMap<String, QueueMove>,
    /// When the retirement found that only the mirrors that read the group may still need it, or 0.
    #[serde(skip_serializing_if = "is_zero")]
    pub settled_ms: i64,
    /// The target may have messages that the group has not purged yet.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_copying: bool,
}

/// The replacement of a topic's queues on a retiring group: its queue `n` becomes the target's queue `first + n`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct QueueMove {
    pub first: i32,
    /// The number of queues that the target gets. It is 0 if the topic has moved as a whole, or does not exist.
    pub count: i32,
    /// The stored messages move too. Otherwise their consumers read them where they are.
    pub with_messages: bool,
    /// The end of each old queue, once the target has its messages and the offsets of its groups.
    pub ends: Option<Vec<i64>>,
}

fn is_zero(number: &i64) -> bool {
    *number == 0
}

/// The changes of one request, which a broker records together.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ScalingChange {
    /// The broker maintains `drained_ms`, `has_released_timers` and `closed_topics` itself.
    pub status: Option<GroupStatus>,
    /// Compacted topics to create or replace, although another group has them.
    pub topics: Vec<TopicConfig>,
    /// Offsets to set in the queues in which the group has none. The topics need not exist yet.
    pub first_offsets: Vec<FirstOffsets>,
    /// Messages that another group has stored. The broker purges each queue up to the end of the range.
    pub moved: Vec<StoredRange>,
    /// Entries for [`GroupStatus::closed_topics`].
    pub closed: BTreeMap<String, Successor>,
    /// Unused queues whose first message gets the offset `start`. The topics need not have these queues yet.
    pub starts: Vec<StoredRange>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct FirstOffsets {
    pub group: String,
    pub topic: String,
    /// The offset of each queue, by queue id.
    pub offsets: Vec<i64>,
}

impl FirstOffsets {
    /// Leaves a queue without an offset.
    pub const NONE: i64 = i64::MIN;
}

/// The messages of a queue from `start` to before `end`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct StoredRange {
    pub topic: String,
    pub queue_id: i32,
    pub start: i64,
    pub end: i64,
}

/// The data that would be lost if a broker group were switched off.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Dependents {
    pub status: GroupStatus,
    pub now_ms: i64,
    pub unread: Vec<Unread>,
    /// The pending dead letters of consumer groups, and all dead letters of rules and flows.
    pub dead_letters: Vec<StoredRange>,
    /// The messages of topics that no consumer group reads on this broker.
    pub unconsumed: Vec<StoredRange>,
    pub timers: i64,
    /// The messages in [`RELEASED_TIMERS_TOPIC`].
    pub released_timers: StoredRange,
    pub transactions: i64,
    /// The topics that have connected consumers or recent pops.
    pub topics_in_use: Vec<String>,
    /// For each topic, the number of offsets in `dead_letters` and `unconsumed` that lie in gaps.
    pub gap_offsets: BTreeMap<String, i64>,
    /// The topics and the light queues that have messages, the largest first. Compacted topics are left out.
    pub stored: Vec<StoredTopic>,
    pub light_queues: Vec<StoredTopic>,
    /// All messages of the topics that connected broadcasting consumers read.
    pub broadcasting: Vec<Unread>,
}

/// The messages that a broker has in a topic.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct StoredTopic {
    pub topic: String,
    pub messages: i64,
    /// The attribute `reserve.time`.
    pub reserved_hours: Option<i64>,
}

/// The messages of a topic that a consumer group has not acknowledged.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Unread {
    pub group: String,
    pub topic: String,
    pub messages: i64,
    /// The group has consumers for the topic.
    pub active: bool,
}

/// How far a broker has stored the messages of another group's queue.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ImportCursor {
    /// The broker group that had the messages.
    pub source: String,
    /// The id of its [`Retirement`].
    pub retirement: i64,
    pub topic: String,
    pub queue_id: i32,
    /// The position in the source's log, and the offset in its queue, after the last stored message.
    pub position: i64,
    pub offset: i64,
    /// The number of stored messages.
    pub count: i64,
    /// When the source stored the last of them.
    pub stored_ms: i64,
}
