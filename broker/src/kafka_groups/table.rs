//! The Kafka groups in the coordinator's memory.

use std::collections::BTreeMap;

use coordinator::Group;
use tokio::sync::watch;

/// The groups by their stored names.
pub(crate) type Table = BTreeMap<String, Entry>;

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
