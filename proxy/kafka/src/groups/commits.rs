//! The recent commits of the member on a connection, which decide the answer for an unreachable
//! partition.
//!
//! Java's consumer commits all its partitions together, and repeats the commit while one of them
//! fails temporarily. Meanwhile it reads nothing, or holds up the rebalance of its group.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use coordinator::Sender;

/// A failover ends within this time, and should cause no rebalance.
const FAILOVER_GRACE: Duration = Duration::from_secs(15);
const PARTITIONS_MAX: usize = 20_000;

#[derive(Debug, Default)]
pub(crate) struct Commits {
    group: String,
    member: Sender,
    /// By the hash of the topic's name and the partition.
    last: HashMap<u64, Last>,
}

#[derive(Debug, Clone, Copy)]
enum Last {
    /// The hash of the offset and its metadata.
    Stored(u64),
    FailingSince(Instant),
}

/// The answer to a commit whose broker cannot be reached.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Answer {
    /// The member has stored the same offset in this generation, and no other client may have
    /// changed it since.
    Stored,
    Repeat,
    /// The member should lose the partition.
    GiveUp,
}

impl Commits {
    /// Forgets the commits of another member or generation.
    pub(super) fn begin(&mut self, group: &str, member: &Sender) {
        if self.group != group || self.member != *member || self.last.len() > PARTITIONS_MAX {
            *self = Self { group: group.to_owned(), member: member.clone(), last: HashMap::new() };
        }
    }

    pub(super) fn stored(&mut self, partition: u64, offset: u64) {
        self.last.insert(partition, Last::Stored(offset));
    }

    /// Records a failure after which the stored offset is unknown.
    pub(super) fn forget(&mut self, partition: u64) {
        self.last.remove(&partition);
    }

    pub(super) fn unreachable(&mut self, partition: u64, offset: u64, now: Instant) -> Answer {
        match self.last.get(&partition) {
            Some(Last::Stored(stored)) if *stored == offset => Answer::Stored,
            Some(Last::FailingSince(since)) if now - *since >= FAILOVER_GRACE => Answer::GiveUp,
            Some(Last::FailingSince(_)) => Answer::Repeat,
            _ => {
                self.last.insert(partition, Last::FailingSince(now));
                Answer::Repeat
            }
        }
    }
}
