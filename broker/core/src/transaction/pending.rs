//! The transactions of a broker that have not ended.

use parking_lot::Mutex;
use store::{Hold, Store};

use super::ledger::Ledger;

/// Transactions of a broker.
#[derive(Debug)]
pub struct Transactions {
    pub ledger: Mutex<Ledger>,
    /// Protects the half messages of open transactions from retention.
    pub(super) hold: Hold,
}

impl Transactions {
    pub fn new(store: &Store) -> Self {
        Self { ledger: Mutex::default(), hold: store.hold(store.min_position()) }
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
