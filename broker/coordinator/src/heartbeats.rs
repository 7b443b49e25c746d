//! The messages of the consumer protocol and of share groups. All topics have their Kafka names.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// Limit (Kafka): Topics of a share group, or of a group in the consumer protocol. The error is
/// `GROUP_MAX_SIZE_REACHED`.
pub const TOPICS_MAX: usize = 5000;
/// Limit (Kafka): Partitions of these topics. The error is `GROUP_MAX_SIZE_REACHED`.
pub const PARTITIONS_MAX: usize = 50_000;
/// Limit (Kafka): Different subscriptions of such a group, as JSON. The error is
/// `GROUP_MAX_SIZE_REACHED`.
pub const SUBSCRIPTIONS_BYTES_MAX: usize = 4_000_000;

/// The numbers of partitions, by the name of their topic.
pub type Partitions = BTreeMap<String, BTreeSet<i32>>;
/// The numbers of partitions as clients name them.
pub type Assignment = BTreeMap<TopicId, BTreeSet<i32>>;
pub type Topics = BTreeMap<String, Topic>;

/// A field that is `None` has not changed since the member's last heartbeat.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Heartbeat {
    pub member: String,
    pub epoch: i32,
    pub instance: Option<String>,
    pub rack: Option<String>,
    pub rebalance_ms: Option<i32>,
    pub assignor: Option<Assignor>,
    pub names: Option<BTreeSet<String>>,
    /// An empty text removes the regular expression.
    pub pattern: Option<String>,
    /// The partitions that the client reads or commits.
    pub owned: Option<Assignment>,
    pub client: String,
    pub host: String,
    pub user: String,
    /// The answer to a [`Lookup`]: all existing topics of the subscription.
    pub found: Option<Topics>,
    /// The answer to [`Beat::offered`]: the partitions whose offsets can be read.
    pub reachable: Partitions,
}

impl Heartbeat {
    /// The epoch of a client that joins.
    pub const JOIN: i32 = 0;
    /// The epoch of a member that leaves.
    pub const LEAVE: i32 = -1;
    /// The epoch of a static member that leaves, and will return.
    pub const AWAY: i32 = -2;
}

/// The reply to a heartbeat.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Beat {
    pub epoch: i32,
    /// The time until the next heartbeat.
    pub interval_ms: i32,
    /// `None` if the member knows it.
    pub assignment: Option<Assignment>,
    /// The member gets these partitions when a heartbeat names them as reachable.
    pub offered: Partitions,
}

/// The coordinator knows no topics, so it asks the proxy of a member for them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lookup {
    pub subscription: Subscription,
    /// The member's topics so far. They stand in for those that cannot be looked up.
    pub known: Topics,
}

/// This is a stored form, so the names of the fields must not change.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Subscription {
    pub names: BTreeSet<String>,
    /// A regular expression, or an empty text.
    pub pattern: String,
    /// The user whose permissions select the topics of `pattern`.
    pub user: String,
}

/// A subscription with the names of its existing topics. This is a stored form.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Subscribed {
    pub subscription: Subscription,
    pub topics: BTreeSet<String>,
}

/// This is a stored form.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Topic {
    pub id: TopicId,
    /// The stored name.
    pub stored: String,
    pub partitions: i32,
}

/// A member in the description of its group.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberState {
    pub epoch: i32,
    pub rack: Option<String>,
    pub subscription: u32,
    /// Both are empty for a share member, which has all partitions of its topics.
    pub assigned: Partitions,
    pub target: Partitions,
    /// The member uses the classic protocol.
    #[serde(default)]
    pub is_classic: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Assignor {
    Uniform,
    Range,
}

impl Assignor {
    pub const ALL: [Self; 2] = [Self::Uniform, Self::Range];

    /// The value of `group.remote.assignor`.
    pub fn name(self) -> &'static str {
        match self {
            Self::Uniform => "uniform",
            Self::Range => "range",
        }
    }
}

/// Its JSON form has 32 hexadecimal digits.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct TopicId(pub u128);

impl Serialize for TopicId {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&format!("{:032x}", self.0))
    }
}

impl<'de> Deserialize<'de> for TopicId {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let digits = String::deserialize(deserializer)?;
        u128::from_str_radix(&digits, 16).map(Self).map_err(serde::de::Error::custom)
    }
}
