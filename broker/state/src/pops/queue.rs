//! The pop state of one group for one queue: its ledger, and the state that is derived from it.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parking_lot::Mutex;
use smallvec::SmallVec;
use store::QueueRef;

use super::ledger::{Ledger, Run};
use super::message_groups::MessageGroups;
use crate::deliveries::Deliveries;
use crate::lanes::Passed;

/// The pop state of one group for one queue.
#[derive(Debug)]
pub struct PopQueue {
    pub(super) id: u32,
    pub kind: Kind,
    pub queue_id: i32,
    pub queue: QueueRef,
    pub ledger: Mutex<Ledger>,
    /// The number of the ledger's events since the start. Changes under its lock.
    pub(super) revision: AtomicU64,
    /// Only the queues of ordered groups have it. Lock it after the ledger.
    pub message_groups: Mutex<Option<Box<MessageGroups>>>,
    /// Only the queues of unordered groups with lanes have it. Lock it after the ledger.
    pub passed: Mutex<Option<Box<Passed>>>,
    pub deliveries: Mutex<Deliveries>,
    /// The holds that belong to members that pull instead.
    pub(super) pulled: Mutex<Pulled>,
    /// The ledger is deleted, and its events are no longer recorded. Changes under its lock.
    pub(super) gone: AtomicBool,
}

/// Whether a queue belongs to the popped topic or to the group's retry topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    Topic,
    Retry,
}

/// Messages that a member pulled and has not committed, with the time that tells this delivery from
/// others.
pub(super) type Pulled = SmallVec<(Run, i64), 2>;

impl PopQueue {
    pub(super) fn new(
        id: u32,
        (kind, queue_id): (Kind, i32),
        queue: QueueRef,
        ledger: Ledger,
    ) -> Self {
        let ledger = Mutex::new(ledger);
        let gone = AtomicBool::new(false);
        let (revision, message_groups, passed, deliveries, pulled) = Default::default();
        Self {
            id,
            kind,
            queue_id,
            queue,
            ledger,
            revision,
            message_groups,
            passed,
            deliveries,
            pulled,
            gone,
        }
    }

    #[inline]
    pub fn revision(&self) -> u64 {
        self.revision.load(Ordering::Relaxed)
    }

    /// Whether its ledger is deleted. The answer holds while the ledger is locked.
    pub fn is_gone(&self) -> bool {
        self.gone.load(Ordering::Relaxed)
    }
}
