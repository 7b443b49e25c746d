//! Holds: positions from which retention must not delete the log.

use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;

/// While this value exists, retention does not delete the log at or after its position.
/// Clones share the position.
#[derive(Clone, Debug)]
pub struct Hold(Arc<AtomicU64>);

impl Hold {
    /// Moves the hold forward, so that retention may delete the log before `position`.
    pub fn move_to(&self, position: u64) {
        self.0.store(position, Ordering::Release);
    }

    pub fn position(&self) -> u64 {
        self.0.load(Ordering::Acquire)
    }
}

/// Follows the lowest hold of a log, but advances only when the log that preceded the move is replicated.
///
/// A holder copies its records to the end of the log before it moves. A failover can discard those copies until they are
/// replicated, so the originals are needed until then.
#[derive(Debug)]
pub struct TrailingHold {
    position: u64,
    /// The next position, which applies once the log is replicated up to `copies_end`.
    next: u64,
    copies_end: u64,
}

impl TrailingHold {
    pub fn new(position: u64) -> TrailingHold {
        TrailingHold { position, next: position, copies_end: 0 }
    }

    /// Returns the position before which the log may be deleted. `end` is the end of the log, read after `held`.
    pub fn follow(&mut self, held: u64, end: u64, replicated: u64) -> u64 {
        (self.position, self.next) = (self.position.min(held), self.next.min(held));
        if self.next == self.position || self.copies_end <= replicated {
            self.position = if end <= replicated { held } else { self.next };
            (self.next, self.copies_end) = (held, end);
        }
        self.position
    }
}

/// All holds of a store: the log positions that are protected from retention.
#[derive(Debug, Default)]
pub(crate) struct Holds {
    all: Mutex<Vec<Weak<AtomicU64>>>,
    /// The end of the files that holders are asked to leave.
    pub(crate) wanted: AtomicU64,
    /// The same for the files that a replica has to delete.
    pub(crate) wanted_by_replica: AtomicU64,
    /// If a hold has stopped the last cleanup, the end of the files that it had selected; otherwise 0.
    pub(crate) postponed: AtomicU64,
    /// When the store last discarded data that a backup of an earlier time needs.
    pub(crate) trimmed_ms: AtomicI64,
}

impl Holds {
    pub(crate) fn add(&self, position: u64) -> Hold {
        let hold = Hold(Arc::new(AtomicU64::new(position)));
        self.all.lock().push(Arc::downgrade(&hold.0));
        hold
    }

    pub(crate) fn first(&self) -> u64 {
        self.first_but(None)
    }

    /// The lowest log position that is protected from retention by a hold other than `one`.
    pub(crate) fn first_but(&self, one: Option<&Hold>) -> u64 {
        let mut all = self.all.lock();
        all.retain(|hold| hold.strong_count() > 0);
        let positions = all.iter().filter_map(Weak::upgrade);
        let positions = positions.filter(|hold| one.is_none_or(|one| !Arc::ptr_eq(hold, &one.0)));
        positions.map(|hold| hold.load(Ordering::Acquire)).min().unwrap_or(u64::MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_trailing_hold_advances_after_replication_and_retreats_at_once() {
        let mut hold = TrailingHold::new(1);
        for (held, end, replicated, expected) in [
            (1, 95, 80, 1),
            (2, 100, 90, 1),
            (3, 110, 99, 1),
            // Replication need not reach the current end, which never happens under load.
            (3, 120, 100, 2),
            (4, 130, 120, 3),
            (0, 140, 125, 0),
            (5, 150, 130, 0),
            (6, 160, 160, 6),
        ] {
            assert_eq!(hold.follow(held, end, replicated), expected, "{held} {end} {replicated}");
        }
    }
}
