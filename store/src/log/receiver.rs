//! Appends the ranges that a replica receives, so that its log never ends inside a group.

use bytes::Bytes;

use crate::log::group::Collector;
use crate::log::replication::{CopyError, LogFile, LogRange};
use crate::shared::Store;

/// The receiving end of one replication connection.
///
/// A range can end inside a group if the group is very large. The first part
/// of the group then stays in memory until the rest arrives, and is discarded if the receiver is dropped.
#[derive(Debug, Default)]
pub struct Receiver {
    collector: Collector,
    /// The log file and the log position at which the last received range ended.
    end: Option<(LogFile, u64)>,
}

impl Receiver {
    /// Appends the records of `range`, except for an unfinished group at its end. Returns the new end of the log, or
    /// `None` if all records are held back.
    pub fn append(&mut self, store: &Store, range: LogRange) -> Result<Option<u64>, CopyError> {
        if self.end != Some((range.file, range.position)) {
            self.finish(store)?;
        }
        let position = range.position - self.held_bytes();
        self.end = Some((range.file, range.position.saturating_add(range.bytes.len() as u64)));
        append(store, range.file, position, self.collector.add(range.bytes))
    }

    /// The size of the records that were received and not yet appended.
    pub fn held_bytes(&self) -> u64 {
        self.collector.held_bytes() as u64
    }

    /// Appends the held records, because the sender's log has no more of their group. This happens only if RocketMQ
    /// has kept a part of a group. The replica must then have the same part.
    pub fn finish(&mut self, store: &Store) -> Result<(), CopyError> {
        let Some((file, end)) = self.end else { return Ok(()) };
        let bytes = self.collector.take();
        append(store, file, end - bytes.len() as u64, bytes).map(drop)
    }
}

fn append(
    store: &Store,
    file: LogFile,
    position: u64,
    bytes: Bytes,
) -> Result<Option<u64>, CopyError> {
    if bytes.is_empty() {
        return Ok(None);
    }
    store.append_copied(&LogRange { position, file, bytes }).map(Some)
}
