//! The transactions of a broker that have not ended.

use std::sync::atomic::AtomicU64;

use parking_lot::Mutex;
use store::{Hold, Store};

use super::ledger::Ledger;

/// Transactions of a broker.
#[derive(Debug)]
pub struct Transactions {
    pub ledger: Mutex<Ledger>,
    /// Protects the half messages of open transactions from retention.
    pub(super) hold: Hold,
    /// The ledger has no transactions that a deletion up to this log position has cancelled.
    pub(super) swept: AtomicU64,
}

impl Transactions {
    pub fn new(store: &Store) -> Self {
        let hold = store.hold(store.min_position());
        Self { ledger: Mutex::default(), hold, swept: AtomicU64::new(0) }
    }

    /// Half messages that wait for their end.
    pub fn waiting(&self) -> usize {
        self.ledger.lock().len()
    }

    /// Whether another half message may come.
    pub fn is_full(&self) -> bool {
        self.ledger.lock().is_full()
    }
}
