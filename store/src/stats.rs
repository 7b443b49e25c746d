//! The statistics that a broker reports about its store.

pub(crate) mod histogram;

use std::sync::atomic::Ordering;

use crate::config::DiskSpace;
use crate::shared::Store;
use crate::stats::histogram::Durations;

/// The state of a store at one moment.
#[derive(Clone, Debug)]
pub struct Stats {
    pub min_position: u64,
    pub appended_position: u64,
    pub durable_position: u64,
    /// Recovery after a crash replays the log from this position.
    pub checkpoint_position: u64,
    /// Messages appended since the store was opened.
    pub messages: u64,
    pub store_timestamp: i64,
    pub queues: u32,
    pub queue_tail_bytes: usize,
    pub queue_file_bytes: u64,
    pub keys_in_memory: usize,
    pub key_runs: usize,
    pub segments: usize,
    pub segment_bytes: u64,
    /// The number and size of the files with messages that have outlived their log files.
    pub kept_files: usize,
    pub kept_bytes: u64,
    /// The space on the log's disk at the last check.
    pub room: Option<DiskSpace>,
    pub disk_full: bool,
    /// Whether the free space is close to `margin_bytes`, or below it.
    pub is_near_margin: bool,
    /// Below this free space, the disk is full, whatever share of it that is.
    pub margin_bytes: u64,
    /// The duration of appends, including the wait for the log lock.
    pub appends: Durations,
    pub flushes: Durations,
}

impl Store {
    /// The lasting reason why messages of clients are refused, if there is one: a failed flush or a full disk.
    pub fn refusal(&self) -> Option<crate::AppendError> {
        let failed = self.core.durable.error().map(crate::AppendError::Flush);
        failed.or_else(|| self.core.disk_monitor.full())
    }

    pub fn stats(&self) -> Stats {
        let core = &self.core;
        let (messages, store_timestamp) = {
            let log = core.log.lock();
            (log.messages, log.store_timestamp)
        };
        let segments = core.segments.all();
        let kept = core.kept.tier.catalog.read().manifest.entries.clone();
        Stats {
            min_position: self.min_position(),
            appended_position: self.appended_position(),
            durable_position: self.durable_position(),
            checkpoint_position: core.covered.load(Ordering::Acquire),
            messages,
            store_timestamp,
            queues: core.queues.len(),
            queue_tail_bytes: core.tails.bytes(),
            queue_file_bytes: core.files.disk_bytes(),
            keys_in_memory: core.keys.buffer.lock().len(),
            key_runs: core.keys.runs.read().len(),
            segments: segments.len(),
            segment_bytes: segments.iter().map(|segment| segment.bytes).sum(),
            room: core.disk_monitor.room(),
            kept_files: kept.len(),
            kept_bytes: kept.iter().map(|entry| entry.bytes).sum(),
            disk_full: core.disk_monitor.full().is_some(),
            is_near_margin: core.disk_monitor.is_near_margin(),
            margin_bytes: core.disk_monitor.margin_bytes(),
            appends: core.append_ns.snapshot(),
            flushes: core.durable.flush_ns.snapshot(),
        }
    }
}
