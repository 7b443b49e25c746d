//! The Kafka groups and transactions in the coordinator's memory.

use std::collections::{BTreeMap, BTreeSet};

use coordinator::Group;
use coordinator::transactions::Transactions;
use tokio::sync::watch;

#[derive(Debug, Default)]
pub struct Table {
    /// By their stored names.
    pub groups: BTreeMap<String, Entry>,
    pub rebalances: i64,
    /// The number of losses of transactions.
    pub losses: i64,
    pub transactions: Transactions,
    /// The end of the last record of any transaction in the log.
    pub transactions_end: u64,
    /// The transactional ids that are stored under the key of cluster level 1.
    pub hex_ids: BTreeSet<String>,
}

#[derive(Debug, Default)]
pub struct Entry {
    pub group: Group,
    /// The group's version, for the requests that wait.
    pub version: watch::Sender<u64>,
    /// The end of the group's last record in the log.
    pub end: u64,
    /// The version that the broker groups were last told about, and the time of the next report.
    pub reported: u64,
    pub report_due_ms: i64,
}

impl Entry {
    pub fn new(group: Group) -> Self {
        Self { group, ..Self::default() }
    }
}
