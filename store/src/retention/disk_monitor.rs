//! Monitors disk space and memory. Appends are refused while a disk is full or too much index data waits in memory, and
//! resume automatically afterwards.

use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use parking_lot::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use tracing::{info, warn};

use crate::config::{Config, Disk, DiskSpace, Retention};
use crate::error::AppendError;
use crate::retention::reserve::Reserve;

/// The reserve takes at most one part in this many of the disk, however large the log files are.
const RESERVE_SHARE: u64 = 4;

#[derive(Debug)]
pub(crate) struct DiskMonitor {
    disk: Disk,
    log: PathBuf,
    /// The directory of the queues and the key index, which may be on another file system than the log.
    root: PathBuf,
    is_one_disk: bool,
    reserve: Reserve,
    /// The size of the next log file while the log needs it and it does not fit; otherwise 0.
    awaited_bytes: AtomicU64,
    full: AtomicBool,
    last: Mutex<Measurement>,
}

/// The result of the last check of disk space and memory.
#[derive(Clone, Copy, Debug, Default)]
struct Measurement {
    log: Option<DiskSpace>,
    /// The disk space to report in an error: from the file system that is full, or else from the one with the log.
    least: Option<DiskSpace>,
    /// The size that the reserve should have.
    reserve_bytes: u64,
    /// Appends are refused below this free space, whatever share of the disk it is.
    margin_bytes: u64,
    /// The size of the queue entries and keys in memory, if failing checkpoints have let it exceed the limit.
    unwritten_bytes: Option<usize>,
    /// Whether a write has failed since then, because the file system cannot have more files.
    lacks_inodes: bool,
}

impl DiskMonitor {
    pub(crate) fn new(config: &Config) -> DiskMonitor {
        let disk = config.disk.clone();
        let log = config.commit_log.clone();
        let root = config.root.clone();
        let device = |path: &Path| path.metadata().map(|metadata| metadata.dev()).ok();
        DiskMonitor {
            disk,
            is_one_disk: device(&log) == device(&root),
            reserve: Reserve::open(&root),
            log,
            root,
            awaited_bytes: AtomicU64::new(0),
            full: AtomicBool::new(false),
            last: Mutex::default(),
        }
    }

    /// Measures the disks and decides whether appends are accepted. Returns the space on the log's disk.
    pub(crate) fn observe(
        &self,
        retention: &Retention,
        reserve_bytes: u64,
        unwritten_bytes: Option<usize>,
    ) -> Option<DiskSpace> {
        let measure = |path: &PathBuf| {
            self.measure(path).inspect_err(|error| {
                warn!(path = %path.display(), %error, "cannot measure the free disk space");
            })
        };
        let log = measure(&self.log).ok()?;
        let root = measure(&self.root).unwrap_or(log);

        let reserve_bytes =
            reserve_bytes.min(log.total_bytes.min(root.total_bytes) / RESERVE_SHARE);
        let beside_reserve = self.awaited_bytes.load(Ordering::Acquire);
        let beside_reserve = beside_reserve.max(retention.free_bytes_min / 2);
        let margin_bytes = retention.free_bytes_min.max(reserve_bytes + beside_reserve);
        let is_full = |room: &DiskSpace| {
            room.used_ratio() > retention.full_ratio
                && room.available_bytes < retention.free_bytes_enough
                || room.available_bytes < margin_bytes
        };
        let least = if is_full(&root) && !is_full(&log) { root } else { log };
        let full = is_full(&least) || unwritten_bytes.is_some();
        *self.last.lock() = Measurement {
            log: Some(log),
            least: Some(least),
            reserve_bytes,
            margin_bytes,
            unwritten_bytes,
            lacks_inodes: false,
        };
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
        let stats = rustix::fs::statvfs(&self.log);
        self.last.lock().lacks_inodes = stats.is_ok_and(|it| it.f_files > 0 && it.f_favail == 0);
        if !self.full.swap(true, Ordering::AcqRel) {
            warn!("a log write failed because the disk is full; appends are refused");
        }
        self.refusal()
    }

    /// The space on the log's disk at the last check.
    pub(crate) fn room(&self) -> Option<DiskSpace> {
        self.last.lock().log
    }

    /// The free space below which appends are refused, whatever share of the disk it is.
    pub(crate) fn margin_bytes(&self) -> u64 {
        self.last.lock().margin_bytes
    }

    /// Whether less than one and a half times the margin is free. On a small disk, that is far below any ratio.
    pub(crate) fn is_near_margin(&self) -> bool {
        let Measurement { least, margin_bytes, .. } = *self.last.lock();
        least.is_some_and(|room| {
            room.available_bytes < margin_bytes.saturating_add(margin_bytes / 2)
        })
    }

    /// The size that the reserve should have.
    pub(crate) fn reserve_bytes(&self) -> u64 {
        self.last.lock().reserve_bytes
    }

    /// Counts a new log file as used space until the next check. Returns false instead if it would take more than
    /// `borrowed` bytes of the reserve.
    pub(crate) fn claim(&self, bytes: u64, borrowed: u64) -> bool {
        let Measurement { log, reserve_bytes, .. } = &mut *self.last.lock();
        let Some(room) = log.as_mut().filter(|_| *reserve_bytes > 0) else { return true };

        let fits = room.available_bytes >= bytes + reserve_bytes.saturating_sub(borrowed);
        if fits {
            room.available_bytes -= bytes;
        }
        fits
    }

    /// Lets the disk count as full until a log file of this size fits beside the reserve.
    pub(crate) fn await_file(&self, bytes: u64) {
        self.awaited_bytes.store(bytes, Ordering::Release);
    }

    /// Gives the reserve its size, but takes none of the last `spared` free bytes.
    pub(crate) fn fill_reserve(&self, spared: u64) -> io::Result<()> {
        let wanted = self.reserve_bytes();
        let reserved = self.reserve.bytes();
        let mut bytes = wanted;
        if wanted > reserved {
            let available = self.disk.room(&self.root)?.available_bytes;
            bytes = wanted.min(reserved + available.saturating_sub(spared));
        }
        self.reserve.resize(bytes)
    }

    /// Releases as much of the reserve as is needed for `bytes` to be free beside it.
    pub(crate) fn make_way(&self, bytes: u64) -> io::Result<()> {
        if self.reserve.bytes() == 0 {
            return Ok(());
        }

        let missing = bytes.saturating_sub(self.disk.room(&self.root)?.available_bytes);
        if missing > 0 { self.reserve.release(missing) } else { Ok(()) }
    }

    /// The current free space on the disk of the kept files, including the reserve.
    pub(crate) fn free_bytes(&self) -> io::Result<u64> {
        Ok(self.measure(&self.root)?.available_bytes)
    }

    /// The same for a cleanup, which may also use the blocks of root.
    pub(crate) fn cleanup_bytes(&self) -> io::Result<u64> {
        Ok(self.free_bytes()?.saturating_add(self.disk.privileged_bytes(&self.root)?))
    }

    /// The space on the log's disk at the last check, and the blocks of root that a cleanup may use there.
    pub(crate) fn cleanup_bytes_for_log(&self) -> Option<u64> {
        let privileged = self.disk.privileged_bytes(&self.log).unwrap_or(0);
        Some(self.room()?.available_bytes.saturating_add(privileged))
    }

    /// Counts the reserve as free. If its size changes meanwhile, the larger one counts, so that no send is refused
    /// for that.
    fn measure(&self, path: &Path) -> io::Result<DiskSpace> {
        let has_reserve = self.is_one_disk || path == self.root;
        let reserved = || if has_reserve { self.reserve.bytes() } else { 0 };
        let before = reserved();
        let room = self.disk.room(path)?;
        let available_bytes = room.available_bytes.saturating_add(before.max(reserved()));
        Ok(DiskSpace { available_bytes, ..room })
    }

    fn refusal(&self) -> AppendError {
        let Measurement { least, unwritten_bytes, lacks_inodes, .. } = *self.last.lock();
        if let Some(bytes) = unwritten_bytes {
            return AppendError::Unwritten { bytes };
        }
        let used = least.map_or(1.0, |room| room.used_ratio());
        AppendError::DiskFull {
            used_percent: (used * 100.0).round().clamp(0.0, 100.0) as u8,
            available_bytes: least.map_or(0, |room| room.available_bytes),
            waits_for: lacks_inodes
                .then(|| "; it has no free inodes, so delete other files on it".into()),
        }
    }
}
