//! The share sessions of one connection, with their epochs and partitions.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kafka_core::error::Refusal;
use kafka_core::share::locks::{Locks, PartitionId};
use kafka_protocol::ResponseError;
use parking_lot::Mutex;
use protocol::pop_queues::TopicQueues;
use tokio::task::JoinHandle;

/// The epochs of the requests that open and close a session.
pub(crate) const OPEN: i32 = 0;
pub(crate) const CLOSE: i32 = -1;

/// Limit (Kafka): Share sessions on one connection.
const SESSIONS_MAX: usize = 16;
/// Limit (Kafka): Partitions in one share session.
const PARTITIONS_MAX: usize = 100_000;

#[derive(Debug, Default)]
pub(crate) struct Sessions(BTreeMap<Member, Arc<Mutex<Session>>>);

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Member {
    /// The stored name.
    pub(crate) group: String,
    pub(crate) id: String,
}

#[derive(Debug, Default)]
pub(crate) struct Session {
    /// The epoch that the next request must have.
    epoch: i32,
    /// By the ids of the topics.
    pub(crate) topics: BTreeMap<u128, SessionTopic>,
    pub(crate) locks: Locks,
    /// Selects the broker group that is asked first, so that every group gets its share.
    pub(crate) turn: usize,
    /// The watches that were still waiting when the last fetch ended, by broker group.
    pub(crate) watches: BTreeMap<String, Watch>,
}

#[derive(Debug, Default, Clone)]
pub(crate) struct SessionTopic {
    /// The Kafka name, once it was found.
    pub(crate) name: Option<String>,
    pub(crate) partitions: BTreeSet<i32>,
}

/// A request that waits at a broker until these queues have a message, and takes none.
#[derive(Debug)]
pub(crate) struct Watch {
    pub(crate) topics: Vec<TopicQueues>,
    pub(crate) task: JoinHandle<Result<bool, Refusal>>,
}

impl Sessions {
    /// Checks the epoch of a request, and returns its session.
    pub(crate) fn advance(
        &mut self,
        member: &Member,
        epoch: i32,
    ) -> Result<Arc<Mutex<Session>>, Refusal> {
        if epoch == OPEN {
            return self.open(member);
        }

        let Some(shared) = self.0.get(member) else {
            let message = "this connection has no share session of the member";
            return Err(Refusal::new(ResponseError::ShareSessionNotFound, message));
        };
        let mut session = shared.lock();
        if epoch != CLOSE && epoch != session.epoch {
            let message = format!("the share session expects the epoch {}", session.epoch);
            return Err(Refusal::new(ResponseError::InvalidShareSessionEpoch, message));
        }
        session.epoch = session.epoch.checked_add(1).unwrap_or(1);
        Ok(shared.clone())
    }

    /// As in Kafka, a member that opens its session again keeps its records.
    fn open(&mut self, member: &Member) -> Result<Arc<Mutex<Session>>, Refusal> {
        if self.0.len() >= SESSIONS_MAX && !self.0.contains_key(member) {
            let message =
                format!("the connection has {SESSIONS_MAX} share sessions; open another one");
            return Err(Refusal::new(ResponseError::ShareSessionLimitReached, message));
        }

        let shared = self.0.entry(member.clone()).or_default();
        let mut session = shared.lock();
        session.epoch = 1;
        session.topics.clear();
        Ok(shared.clone())
    }

    pub(crate) fn remove(&mut self, member: &Member) {
        self.0.remove(member);
    }

    pub(crate) fn remove_all(&mut self) -> BTreeMap<Member, Arc<Mutex<Session>>> {
        std::mem::take(&mut self.0)
    }
}

impl Session {
    /// Changes the partitions. One that is in both lists is named only for its acknowledgements.
    pub(crate) fn update(
        &mut self,
        added: &[PartitionId],
        forgotten: &[PartitionId],
    ) -> Result<(), Refusal> {
        let mut count: usize = self.topics.values().map(|topic| topic.partitions.len()).sum();
        for PartitionId { topic, index } in added {
            count += usize::from(self.topics.entry(*topic).or_default().partitions.insert(*index));
        }
        for PartitionId { topic, index } in forgotten {
            let topic = self.topics.get_mut(topic);
            count -= usize::from(topic.is_some_and(|topic| topic.partitions.remove(index)));
        }
        self.topics.retain(|_, topic| !topic.partitions.is_empty());

        if count > PARTITIONS_MAX {
            self.topics.clear();
            self.epoch = OPEN;
            let message = format!(
                "the share session would have {count} partitions, and the limit is \
                 {PARTITIONS_MAX}; subscribe to fewer topics"
            );
            return Err(Refusal::new(ResponseError::InvalidRequest, message));
        }
        Ok(())
    }
}
