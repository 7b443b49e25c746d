//! The state of a transactional id, and the requests and responses about it.

use std::collections::{BTreeMap, BTreeSet};

use protocol::kafka::producer_state;
use serde::{Deserialize, Serialize};

use crate::messages::{self, Note, Sender};

/// A producer id with its epoch.
pub type Producer = (i64, i16);

/// A transactional id with its last transaction. Its JSON is a stored form, so the names must not
/// change.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Transaction {
    pub id: String,
    /// The user who has last started a producer or a transaction with this id.
    pub owner: Option<String>,
    pub producer: Producer,
    /// The producer that may still obtain the current epoch, because it has timed out or lost a
    /// response.
    pub previous: Option<Producer>,
    pub timeout_ms: i32,
    pub state: State,
    /// Grows with each transaction and each new epoch.
    pub number: u64,
    pub started_ms: i64,
    pub updated_ms: i64,
    /// By Kafka name.
    pub topics: BTreeMap<String, Partitions>,
    /// By the group's Kafka name, and then by `TOPIC/PARTITION`.
    pub offsets: BTreeMap<String, BTreeMap<String, Offset>>,
    /// The reason why a decided transaction is not complete, or why a complete one lacks records.
    pub problem: Option<String>,
    /// The number of requests that have added offsets.
    pub offset_requests: u64,
    /// The last loss. Later transactions keep it, so that an operator can find it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub loss: Option<Loss>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Loss {
    /// The number of the transaction.
    pub number: u64,
    pub at_ms: i64,
    pub reason: String,
    /// Stored names.
    pub topics: BTreeSet<String>,
}

/// The number of staged pieces, by partition and then by the id of its topic.
pub type Counts = BTreeMap<i32, BTreeMap<u64, u32>>;

/// The writes of a transaction that one proxy has acknowledged. EndTxn does not say what the client
/// has sent.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Receipt {
    pub id: String,
    pub producer: Producer,
    pub number: u64,
    pub offset_requests: u64,
    /// By Kafka name.
    pub topics: BTreeMap<String, Counts>,
}

/// The staged batches of a partition whose transaction is not open.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Orphan {
    pub producer: Producer,
    pub number: u64,
    /// The stored name.
    pub topic: String,
    pub partition: i32,
}

impl Orphan {
    /// The batches of a state that were neither copied nor discarded, for a caller that knows that
    /// their transaction has ended.
    pub fn of(
        state: &producer_state::State,
        producer: i64,
        topic: &str,
        partition: i32,
    ) -> Option<Self> {
        let number =
            state.transaction.as_ref().filter(|staging| staging.copied < staging.count)?.number;
        Some(Self { producer: (producer, state.epoch), number, topic: topic.to_owned(), partition })
    }
}

impl Transaction {
    /// The stored names of the topics with its records or offsets.
    pub fn stored_topics(&self) -> BTreeSet<String> {
        let read = self.offsets.values().flatten().map(|(_, offset)| &offset.note.topic);
        self.topics.values().map(|added| &added.stored).chain(read).cloned().collect()
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Partitions {
    /// The topic's stored name.
    pub stored: String,
    /// A partition that is known to have batches has the id of its topic at that time.
    pub partitions: BTreeMap<i32, Option<u64>>,
    /// Batches were also staged for a deleted topic with this name.
    pub was_recreated: bool,
    /// The highest counts in any receipt.
    #[serde(default)]
    pub acknowledged: Counts,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Offset {
    /// The topic's Kafka name.
    pub name: String,
    pub topic_id: u64,
    pub note: Note,
}

impl Offset {
    /// Its key among the offsets of its group.
    pub(super) fn key(&self) -> String {
        format!("{}/{}", self.name, self.note.partition)
    }
}

/// The variants have the names that Kafka's tools show.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum State {
    #[default]
    Empty,
    Ongoing,
    PrepareCommit,
    PrepareAbort,
    CompleteCommit,
    CompleteAbort,
}

impl State {
    pub fn is_decided(self) -> bool {
        matches!(self, Self::PrepareCommit | Self::PrepareAbort)
    }

    pub fn is_open(self) -> bool {
        self == Self::Ongoing || self.is_decided()
    }
}

/// The body of its response is a `Result<Reply, Error>`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Call {
    /// The current number of an id, which is 0 if the id is unknown.
    Number(String),
    /// With `number`, the request applies only while the id has that number.
    Change {
        id: String,
        user: Option<User>,
        number: Option<u64>,
        request: Box<Request>,
        receipt: Option<Box<Receipt>>,
    },
    /// Gets [`Reply::Open`].
    Receipts(Vec<Receipt>),
    /// Records a loss, and gets [`Reply::Commits`].
    Orphan(Orphan),
    /// Leases some decided transactions on which no proxy works.
    Due,
    Describe(String),
    /// A page of the ids after this one. A topic selects among the open transactions.
    List {
        after: String,
        only_open: bool,
        topic: Option<String>,
    },
    /// The offsets of a group that belong to open transactions.
    Unstable(String),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct User {
    pub name: String,
    pub is_super: bool,
    /// The user may send to some topic, and can therefore take over an id between its transactions.
    pub may_write: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Request {
    /// `new_id` is for a new transactional id, and for one whose epochs are used up.
    Init {
        current: Option<Producer>,
        new_id: i64,
        timeout_ms: i32,
    },
    /// Begins a transaction unless one is open.
    Add {
        producer: Producer,
        topics: Vec<(String, Partitions)>,
        group: Option<String>,
    },
    /// Announces the first batch of a partition, and gets the transaction's number.
    Write {
        producer: Producer,
        topic: String,
        partition: i32,
        topic_id: u64,
    },
    /// The driver first checks the sender with its group. The reply is the new value of
    /// `offset_requests`.
    Offsets {
        producer: Producer,
        group: String,
        sender: Sender,
        offsets: Vec<Offset>,
    },
    End {
        producer: Producer,
        commits: bool,
    },
    /// An operator ends an undecided transaction. Its producer sees the same as after a timeout.
    Abort,
    /// Extends the lease of a decided transaction.
    Renew,
    /// Ends the lease after a failure.
    Release {
        problem: String,
        /// The commit lacks batches and has copied none, so it becomes an abort.
        aborts: bool,
    },
    Complete {
        loss: Option<String>,
    },
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reply {
    Done,
    Number(u64),
    Producer(Producer),
    /// The proxy must complete these transactions. It then repeats the request of its client.
    Leased(Vec<Transaction>),
    /// A page is empty after the last id.
    Listed(Vec<Transaction>),
    /// Kafka names with partitions.
    Unstable(Vec<(String, i32)>),
    /// Whether the transaction of each receipt is still open.
    Open(Vec<bool>),
    /// Whether the batches of an orphan belong into their partition.
    Commits(bool),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Error {
    NotOwner,
    UnknownProducer,
    Fenced,
    InvalidState,
    InvalidTimeout,
    /// Another proxy is completing the transaction.
    Busy,
    /// The request belongs to an earlier transaction.
    Stale,
    TooLarge,
    TooManyIds,
    /// The commit lacks records, for this reason.
    Incomplete(String),
    Group(messages::Error),
}
