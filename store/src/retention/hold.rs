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

/// All holds of a store: the log positions that are protected from retention.
#[derive(Debug, Default)]
pub(crate) struct Holds {
    all: Mutex<Vec<Weak<AtomicU64>>>,
    /// The end of the last file that retention wanted to delete but a hold protected.
    pub(crate) wanted: AtomicU64,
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
