//! The offsets and the expiry of a store that was restored from a backup or from tiered storage.
//!
//! The original store may have given further offsets to messages that the backup lacks, and consumers may hold them. The
//! first new message of each queue therefore skips to an offset above all of these. Until then, the queue ends where it
//! did, so no lag appears, and a read at a lost offset waits as at the end.
//!
//! The store keeps these settings only in memory. The broker records them in its state, and sets them at each start.

mod apply;

use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};

use parking_lot::RwLock;

use crate::queue::State;

/// The effects of the restores in the history of a log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Restore {
    /// The log position at which the last restored log ended.
    pub position: u64,
    /// The offset at which queues continue after each restore, in ascending order.
    pub first_offsets: Vec<i64>,
    /// Until this time, a queue that has never had a message skips too, because it may have had some after the backup.
    pub until_ms: i64,
    /// Nothing expires, because the operator has not agreed yet.
    pub suspends_expiry: bool,
}

#[derive(Debug, Default)]
pub(crate) struct Restored {
    restore: RwLock<Restore>,
    /// Copies for the path of a message. The offset is that of the last restore, or 0.
    first_offset: AtomicI64,
    suspends_expiry: AtomicBool,
}

impl Restored {
    pub(crate) fn suspends_expiry(&self) -> bool {
        self.suspends_expiry.load(Ordering::Acquire)
    }

    /// Whether a restore has made queues continue at this offset.
    pub(crate) fn is_first_offset(&self, offset: i64) -> bool {
        (1..=self.first_offset.load(Ordering::Acquire)).contains(&offset)
            && self.restore.read().first_offsets.contains(&offset)
    }

    /// The lowest valid offset of a queue. If its first message follows a restore's gap, a reader in that gap has missed
    /// nothing.
    pub(crate) fn min_offset(&self, state: &State) -> i64 {
        let oldest = state.oldest();
        if self.is_first_offset(oldest) { state.purged_end() } else { oldest }
    }
}
