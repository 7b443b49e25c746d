//! The requests that proxies send to the coordinator, and its responses. They travel as JSON.

use std::collections::{BTreeMap, BTreeSet};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::consumer;
use crate::heartbeats::{Beat, Heartbeat, Lookup, MemberState, Partitions, Subscribed, Topics};

/// The longest time for which the coordinator holds a request. It is well below the shortest
/// session timeout.
pub const POLL_MS: u64 = 2000;

/// Limit (Kafka): Members of a group. The error is `GROUP_MAX_SIZE_REACHED`.
pub const MEMBERS_MAX: usize = 10_000;

/// The protocol of a group's members. An empty group keeps the kind of its last members.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Kind {
    #[default]
    Classic,
    Consumer,
    Share,
}

impl Kind {
    /// The type that Kafka's tools show.
    pub fn name(self) -> &'static str {
        match self {
            Self::Classic => "classic",
            Self::Consumer => "consumer",
            Self::Share => "share",
        }
    }

    pub fn is_classic(&self) -> bool {
        *self == Self::Classic
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Request {
    Join(Join),
    /// Only the leader sends assignments, by member id.
    Sync {
        sender: Sender,
        assignments: Vec<(String, Blob)>,
    },
    Heartbeat(Sender),
    Leave(Vec<Sender>),
    /// Checks that the sender may commit, and stores the notes. An empty text removes a note.
    Commit {
        sender: Sender,
        notes: Vec<Note>,
    },
    Notes,
    Describe,
    /// Records that a member has received only a part of its assignment. Its heartbeats are then
    /// refused with [`Error::RebalanceInProgress`] until it joins again.
    Withhold {
        sender: Sender,
        /// Identifies the partitions that it lacks.
        digest: u64,
    },
    /// Asks whether a heartbeat was refused only because of [`Self::Withhold`].
    Withheld(Sender),
    /// The heartbeat of a member of the consumer protocol or of a share group. The reply is
    /// [`Reply::Beat`] or [`Reply::Lookup`].
    Beat(Kind, Heartbeat),
    /// Gives an empty group this kind, as the joining of a member would.
    Become(Kind),
    /// Like [`Self::Become`], also to or from a share group. A proxy sends it after the refusal of
    /// an empty group, if that group has no offsets.
    Convert(Kind),
    /// Like [`Self::Notes`], but checks the epoch of a member of the consumer protocol.
    NotesFor(Sender),
    /// Takes partitions from a member of the consumer protocol, which cannot commit their offsets.
    Revoke {
        sender: Sender,
        partitions: Partitions,
    },
    /// Repeats a [`Self::Heartbeat`] with the answer to its [`Reply::Lookup`].
    HeartbeatWith(Sender, Topics),
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sender {
    pub member: String,
    /// The `group.instance.id` of a static member.
    pub instance: Option<String>,
    /// The member's epoch in the consumer protocol.
    pub generation: i32,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Join {
    /// It is empty for a new member, which gets `new_id`.
    pub member: String,
    pub new_id: String,
    /// The client understands [`Error::MemberIdRequired`].
    pub confirms_id: bool,
    pub protocol_type: String,
    pub profile: Profile,
    /// The request repeats a join that had to wait in this generation.
    pub waited_in: Option<i32>,
    /// The answer to a [`Reply::Lookup`], which only a group in the consumer protocol gives.
    pub found: Option<Topics>,
}

/// The data with which a member joins.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Profile {
    pub instance: Option<String>,
    pub client: String,
    pub host: String,
    pub session_ms: i32,
    pub rebalance_ms: i32,
    /// The name and the metadata of each protocol, in the order of preference.
    pub protocols: Vec<(String, Blob)>,
}

/// The metadata text of a committed offset.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Note {
    /// The stored name.
    pub topic: String,
    pub partition: i32,
    pub offset: i64,
    pub text: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reply {
    Done,
    /// A group keeps no waiting requests, so the sender repeats this one; see
    /// [`Request::repeats_after`]. Each repetition counts as a heartbeat.
    Waiting {
        member: String,
        generation: i32,
    },
    /// Only the leader gets the members of the group.
    Joined {
        member: String,
        group: Description,
    },
    Synced {
        assignment: Blob,
        group: Description,
    },
    Left(Vec<Result<(), Error>>),
    Notes(Vec<Note>),
    Described(Description),
    /// The page is empty after the last group.
    Listed(Vec<Description>),
    Withheld {
        /// The whole assignment.
        assignment: Blob,
        digest: u64,
    },
    Beat(Beat),
    /// A group knows no topics. The proxy must look these up, and repeat the heartbeat or the join
    /// with them.
    Lookup(Lookup),
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Description {
    pub name: String,
    pub kind: Kind,
    pub state: State,
    /// The generation of a classic group, or else the latest epoch of a member.
    pub generation: i32,
    pub protocol_type: String,
    /// The name of the assignor.
    pub protocol: String,
    pub leader: String,
    pub members: Vec<MemberDescription>,
    /// The subscriptions that [`MemberState::subscription`] names, and their topics.
    pub subscriptions: BTreeMap<u32, Subscribed>,
    pub topics: Topics,
}

impl Description {
    /// The state that Kafka's tools show.
    pub fn state_name(&self) -> String {
        match self.state {
            State::CompletingRebalance if !self.kind.is_classic() => "Reconciling".to_owned(),
            state => format!("{state:?}"),
        }
    }

    /// The Kafka names of the topics that members subscribe to. Returns `None` if the subscription
    /// of a classic member is not that of a consumer.
    pub fn subscribed(&self) -> Option<BTreeSet<&str>> {
        let mut all = BTreeSet::new();
        for Subscribed { subscription, topics } in self.subscriptions.values() {
            all.extend(subscription.names.iter().chain(topics).map(String::as_str));
        }

        let is_consumer = self.protocol_type == consumer::PROTOCOL_TYPE;
        for member in self.members.iter().filter(|_| self.kind.is_classic()) {
            all.extend(consumer::topics(&member.metadata.0).filter(|_| is_consumer)?);
        }
        Some(all)
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberDescription {
    pub id: String,
    pub instance: Option<String>,
    pub client: String,
    pub host: String,
    pub metadata: Blob,
    pub assignment: Blob,
    /// It replaces `metadata` and `assignment` unless the group is classic.
    pub modern: Option<MemberState>,
}

/// The variants have the names that Kafka's tools show for a classic group.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum State {
    #[default]
    Empty,
    /// The group waits for its members to join again.
    PreparingRebalance,
    /// The group waits for the leader's assignment, or for partitions to change their owners.
    CompletingRebalance,
    Stable,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Error {
    UnknownGroup,
    UnknownMember,
    /// The client must join again with this id.
    MemberIdRequired(String),
    /// Another member has taken over the instance id.
    FencedInstance,
    IllegalGeneration,
    RebalanceInProgress,
    InconsistentProtocol,
    InvalidSessionTimeout,
    GroupTooLarge,
    NotesTooLarge,
    /// An operator has paused the group.
    Paused,
    /// The group has this other kind, and cannot change it now.
    OtherKind(Kind),
    /// The member must give up its partitions, and join again.
    FencedEpoch,
    /// The epoch of a commit precedes the member's ownership of a partition.
    StaleEpoch,
    /// The member that has the instance id has not left.
    UnreleasedInstance,
    /// The group would subscribe to too many topics or partitions.
    SubscriptionsTooLarge,
}

impl Request {
    /// Whether the request asks for a place in the group.
    pub fn joins(&self) -> bool {
        match self {
            Self::Beat(_, heartbeat) => heartbeat.epoch == Heartbeat::JOIN,
            request => matches!(request, Self::Join(_)),
        }
    }

    /// The kind that the request gives to an empty group.
    pub fn wanted_kind(&self) -> Option<Kind> {
        match self {
            Self::Join(_) => Some(Kind::Classic),
            Self::Beat(kind, _) if self.joins() => Some(*kind),
            Self::Become(kind) => Some(*kind),
            _ => None,
        }
    }

    /// Returns whether the request must be sent again after this reply, and prepares it for that.
    pub fn repeats_after(&mut self, reply: &Result<Reply, Error>) -> bool {
        let Ok(Reply::Waiting { member, generation }) = reply else { return false };
        if let Self::Join(join) = self {
            join.member = member.clone();
            join.waited_in = Some(*generation);
        }
        true
    }
}

/// Bytes that only clients interpret. Their JSON form is Base64.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Blob(pub Vec<u8>);

impl Serialize for Blob {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&STANDARD.encode(&self.0))
    }
}

impl<'de> Deserialize<'de> for Blob {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        STANDARD
            .decode(String::deserialize(deserializer)?)
            .map(Self)
            .map_err(serde::de::Error::custom)
    }
}

/// The JSON form of one of this crate's types.
pub fn encode(value: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(value).expect("the keys of all maps are text")
}
