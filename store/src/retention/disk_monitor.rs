//! Monitors disk space and memory. Appends are refused while a disk is full or too much index data waits in memory, and
//! resume automatically afterwards.

use std::path::PathBuf;

use parking_lot::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use tracing::{info, warn};

use crate::config::{Config, Disk, DiskSpace, Retention};
use crate::error::AppendError;

#[derive(Debug)]
pub(crate) struct DiskMonitor {
    disk: Disk,
    log: PathBuf,
    /// The directory of the queues and the key index, which may be on another file system than the log.
    root: PathBuf,
    full: AtomicBool,
    last: Mutex<Measurement>,
}

/// The result of the last check of disk space and memory.
#[derive(Clone, Copy, Debug, Default)]
struct Measurement {
    log: Option<DiskSpace>,
    /// The disk space to report in an error: from the file system that is full, or else from the one with the log.
    least: Option<DiskSpace>,
    /// The size of the queue entries and keys in memory, if failing checkpoints have let it exceed the limit.
    unwritten_bytes: Option<usize>,
}

impl DiskMonitor {
    pub(crate) fn new(config: &Config) -> DiskMonitor {
        let disk = config.disk.clone();
        let log = config.commit_log.clone();
        let root = config.root.clone();
        DiskMonitor { disk, log, root, full: AtomicBool::new(false), last: Mutex::default() }
    }

    /// Measures the disks and decides whether appends are accepted. Returns the space on the log's disk.
    pub(crate) fn observe(
        &self,
        retention: &Retention,
        unwritten_bytes: Option<usize>,
    ) -> Option<DiskSpace> {
        let measure = |path: &PathBuf| {
            let room = self.disk.room(path);
            room.inspect_err(|error| {
                warn!(path = %path.display(), %error, "cannot measure the free disk space");
            })
        };
        let log = measure(&self.log).ok()?;
        let root = measure(&self.root).unwrap_or(log);
        let is_full = |room: &DiskSpace| {
            room.used_ratio() > retention.full_ratio
                || room.available_bytes < retention.free_bytes_min
        };
        let least = if is_full(&root) && !is_full(&log) { root } else { log };
        let full = is_full(&least) || unwritten_bytes.is_some();
        *self.last.lock() = Measurement { log: Some(log), least: Some(least), unwritten_bytes };
        if self.full.swap(full, Ordering::AcqRel) != full {
            if full {
                warn!(?log, ?root, ?unwritten_bytes, "disk full; appends are refused");
            } else {
                info!(?log, ?root, "the disk has free space again; appends resume");
            }
        }
        Some(log)
    }

    /// The error for appends while the disk is full.
    pub(crate) fn full(&self) -> Option<AppendError> {
        self.full.load(Ordering::Acquire).then(|| self.refusal())
    }

    /// Refuses appends until the next check, after a write has failed for lack of space.
    pub(crate) fn mark_full(&self) -> AppendError {
        if !self.full.swap(true, Ordering::AcqRel) {
            warn!("a log write failed because the disk is full; appends are refused");
        }
        self.refusal()
    }

    /// The space on the log's disk at the last check.
    pub(crate) fn room(&self) -> Option<DiskSpace> {
        self.last.lock().log
    }

    fn refusal(&self) -> AppendError {
        let Measurement { least, unwritten_bytes, .. } = *self.last.lock();
        if let Some(bytes) = unwritten_bytes {
            return AppendError::Unwritten { bytes };
        }
        let used = least.map_or(1.0, |room| room.used_ratio());
        AppendError::DiskFull {
            used_percent: (used * 100.0).round().clamp(0.0, 100.0) as u8,
            available_bytes: least.map_or(0, |room| room.available_bytes),
            waits_for: None,
        }
    }
}
