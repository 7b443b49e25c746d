//! The Kafka groups and transactions in the coordinator's memory.

use std::collections::BTreeMap;

use coordinator::Group;
use coordinator::transactions::Transactions;
use tokio::sync::watch;

#[derive(Debug, Default)]
pub(crate) struct Table {
    /// By their stored names.
    pub(super) groups: BTreeMap<String, Entry>,
    pub(crate) rebalances: i64,
    /// The number of losses of transactions.
    pub(crate) losses: i64,
    pub(crate) transactions: Transactions,
    /// The end of the last record of any transaction in the log.
    pub(super) transactions_end: u64,
}

#[derive(Debug, Default)]
pub(crate) struct Entry {
    pub(super) group: Group,
    /// The group's version, for the requests that wait.
    pub(super) version: watch::Sender<u64>,
    /// The end of the group's last record in the log.
    pub(super) end: u64,
    /// The version that the broker groups were last told about, and the time of the next report.
    pub(super) reported: u64,
    pub(super) report_due_ms: i64,
}

impl Entry {
    pub(super) fn new(group: Group) -> Self {
        Self { group, ..Self::default() }
    }
}
