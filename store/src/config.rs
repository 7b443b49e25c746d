//! The configuration of a store: paths, sizes, guarantees and limits.

use std::fmt;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use crate::tier::settings::{Owner, Settings};

const MIB: u64 = 1 << 20;

/// Delays of RocketMQ's delay levels 1 to 18, in milliseconds.
pub const STOCK_DELAY_LEVELS_MS: [i64; 18] = [
    1_000, 5_000, 10_000, 30_000, 60_000, 120_000, 180_000, 240_000, 300_000, 360_000, 420_000,
    480_000, 540_000, 600_000, 1_200_000, 1_800_000, 3_600_000, 7_200_000,
];

#[derive(Clone, Debug)]
pub struct Config {
    /// `storePathRootDir`: the directory of `lock`, `abort`, `checkpoint`, the queues and the key index.
    pub root: PathBuf,
    /// `storePathCommitLog`: the log files.
    pub commit_log: PathBuf,
    /// Size of a new log file.
    pub segment_bytes: u64,
    /// Whether the store chooses that size itself. A new store then fits it to the disk, with `segment_bytes` as the
    /// maximum. An existing store continues with the size of its last file, and a replica with that of its master.
    pub chooses_segment_bytes: bool,
    pub flush: Flush,
    /// The maximum size of a record.
    pub message_bytes_max: usize,
    /// The maximum size of a batch.
    pub group_bytes_max: usize,
    /// The limit on bytes that are appended but not yet durable. Above it, appends are refused until the disk catches up.
    pub unsynced_bytes_max: u64,
    /// This many bytes at the end of the log are assumed to be in the page cache.
    pub hot_bytes_max: u64,
    /// The page cache may keep this many bytes at the end of the log, for lagging consumers.
    pub cached_bytes_max: u64,
    /// The memory for batches that have been opened for readers of single messages.
    pub opened_bytes_max: usize,
    /// The maximum number of queues. Queues that were deleted since the last start still count.
    pub queues_max: u32,
    /// Whether a message is also added to the light queues that its properties name.
    pub light_queues: bool,
    /// The memory limit for consume queue entries that are not yet written to a file.
    pub queue_tail_bytes_max: usize,
    /// The number of key index entries (16 bytes each) that are buffered before they are written to a sorted key file.
    pub key_items_max: usize,
    /// A checkpoint is written after this many bytes were appended.
    pub checkpoint_bytes: u64,
    /// The longest time between two checkpoints while the log grows.
    pub checkpoint_interval: Duration,
    /// The delay of each level that the `DELAY` property of a scheduled message can name.
    pub delay_levels_ms: Vec<i64>,
    pub retention: Retention,
    /// Whether recovery verifies the checksums of message bodies.
    pub check_bodies: bool,
    /// Whether a background thread runs checkpoints, retention and disk monitoring. If not, the caller must call
    /// `checkpoint`, `observe_disk` and `delete_expired`.
    pub maintenance: bool,
    pub disk: Disk,
    pub clock: Clock,
    /// The object store to which closed log files are uploaded, if any.
    pub tier: Option<Settings>,
    /// The source of the topics' retention. Without one, no message outlives its log file, and no kept file expires.
    pub owner: Option<Arc<dyn Owner>>,
}

impl Config {
    /// The defaults of a stock broker for a store in `root`, except that flushing is synchronous.
    pub fn new(root: impl Into<PathBuf>, clock: Clock) -> Self {
        let root = root.into();
        let memory = machine::memory_bytes();
        Config {
            commit_log: root.join("commitlog"),
            root,
            segment_bytes: 1024 * MIB,
            chooses_segment_bytes: false,
            flush: Flush::Sync,
            message_bytes_max: 4 * MIB as usize + 64 * 1024,
            group_bytes_max: 8 * MIB as usize,
            unsynced_bytes_max: (256 * MIB).min(memory / 50).max(16 * MIB),
            hot_bytes_max: memory / 8,
            cached_bytes_max: memory / 2,
            opened_bytes_max: (memory / 128).clamp(16 * MIB, 256 * MIB) as usize,
            queues_max: 4_000_000,
            light_queues: true,
            queue_tail_bytes_max: 256 * MIB as usize,
            key_items_max: 512 * 1024,
            checkpoint_bytes: 256 * MIB,
            checkpoint_interval: Duration::from_secs(5),
            delay_levels_ms: STOCK_DELAY_LEVELS_MS.to_vec(),
            retention: Retention::default(),
            check_bodies: true,
            maintenance: true,
            disk: Disk::real(),
            clock,
            tier: None,
            owner: None,
        }
    }
}

/// The policy for flushing appended bytes to the disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Flush {
    /// Flush continuously while there are unflushed bytes.
    Sync,
    /// Flush after `interval`, after `bytes` unflushed bytes, or when a caller waits for durability.
    Async { interval: Duration, bytes: u64 },
}

impl Flush {
    /// Flush every 500 ms, like a stock broker.
    pub const ASYNC: Flush = Flush::Async { interval: Duration::from_millis(500), bytes: 32 * MIB };
}

/// How long messages are kept, and what happens when the disk fills.
#[derive(Clone, Debug, PartialEq)]
pub struct Retention {
    /// `fileReservedTime`: a log file expires when its last message exceeds this age.
    pub reserved_ms: i64,
    /// `deleteWhen`: the hours of the local day in which expired files are deleted.
    pub hours: Vec<u8>,
    /// Above this disk usage ratio, expired files are deleted at any hour.
    pub clean_ratio: f64,
    /// Above this disk usage ratio, or when the next log file does not fit, the oldest files are deleted even if they have
    /// not expired. With `None` they are kept, and appends are refused once the disk is full.
    pub force_ratio: Option<f64>,
    /// Above this disk usage ratio, appends are refused.
    pub full_ratio: f64,
    /// With this many free bytes, appends are accepted regardless of the usage ratio.
    pub free_bytes_enough: u64,
    /// Below this many free bytes, appends are refused regardless of the usage ratio. Large log files raise the limit.
    pub free_bytes_min: u64,
    /// The maximum number of log files that one cleanup round deletes.
    pub files_per_round: usize,
}

impl Default for Retention {
    fn default() -> Self {
        Retention {
            reserved_ms: 72 * 3_600_000,
            hours: vec![4],
            clean_ratio: 0.75,
            force_ratio: Some(0.85),
            full_ratio: 0.90,
            free_bytes_enough: u64::MAX,
            free_bytes_min: 64 * MIB,
            files_per_round: 10,
        }
    }
}

/// The size and free space of a file system.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiskSpace {
    pub total_bytes: u64,
    /// The free bytes available to a user other than root.
    pub available_bytes: u64,
}

impl DiskSpace {
    /// The disk usage ratio, between 0 and 1.
    pub fn used_ratio(&self) -> f64 {
        if self.total_bytes == 0 {
            return 0.0;
        }
        1.0 - self.available_bytes.min(self.total_bytes) as f64 / self.total_bytes as f64
    }
}

type Probe = dyn Fn(&Path) -> io::Result<DiskSpace> + Send + Sync;

/// The source of disk space measurements. Tests replace it.
#[derive(Clone)]
pub struct Disk {
    probe: Arc<Probe>,
    /// Whether this process may write to the blocks that a file system reserves for root.
    is_privileged: bool,
}

impl Disk {
    pub fn new(probe: impl Fn(&Path) -> io::Result<DiskSpace> + Send + Sync + 'static) -> Self {
        Disk { probe: Arc::new(probe), is_privileged: false }
    }

    pub fn real() -> Self {
        let disk = Disk::new(|path| {
            #[cfg(target_os = "linux")]
            let (block_bytes, stats) = rustix::fs::statvfs(path).map(|it| (it.f_frsize, it))?;
            // The block counts of `statvfs` have only 32 bits on macOS.
            #[cfg(target_os = "macos")]
            let (block_bytes, stats) =
                rustix::fs::statfs(path).map(|it| (u64::from(it.f_bsize), it))?;
            // As in `df` and a stock broker, blocks reserved for root count as neither used nor free.
            let used = stats.f_blocks.saturating_sub(stats.f_bfree);
            let total_bytes = (used + stats.f_bavail) * block_bytes;
            Ok(DiskSpace { total_bytes, available_bytes: stats.f_bavail * block_bytes })
        });
        Disk {
            is_privileged: cfg!(target_os = "linux") && rustix::process::geteuid().is_root(),
            ..disk
        }
    }

    pub fn room(&self, path: &Path) -> io::Result<DiskSpace> {
        (self.probe)(path)
    }

    /// The free bytes that this process can use beyond [`DiskSpace::available_bytes`]. If another program has taken
    /// root's blocks too, the space that the store frees goes there first.
    pub(crate) fn privileged_bytes(&self, path: &Path) -> io::Result<u64> {
        if !self.is_privileged {
            return Ok(0);
        }

        let stats = rustix::fs::statvfs(path)?;
        // ext4 keeps 2 % of its blocks, and at most 4,096, even from root. Its count of them includes its own tables.
        let unusable = (stats.f_blocks / 40).min(4096);
        Ok(stats.f_bfree.saturating_sub(stats.f_bavail + unusable) * stats.f_frsize)
    }
}

impl fmt::Debug for Disk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Disk")
    }
}

/// The wall clock and the monotonic clock, which the caller supplies to the store.
#[derive(Clone)]
pub struct Clock {
    now_ms: Arc<dyn Fn() -> i64 + Send + Sync>,
    ticks_ns: Arc<dyn Fn() -> u64 + Send + Sync>,
    utc_offset_ms: Arc<dyn Fn(i64) -> i64 + Send + Sync>,
}

impl Clock {
    /// `now_ms` is the wall clock. `ticks_ns` is monotonic and measures durations.
    pub fn new(
        now_ms: impl Fn() -> i64 + Send + Sync + 'static,
        ticks_ns: impl Fn() -> u64 + Send + Sync + 'static,
    ) -> Self {
        Clock {
            now_ms: Arc::new(now_ms),
            ticks_ns: Arc::new(ticks_ns),
            utc_offset_ms: Arc::new(|_| 0),
        }
    }

    /// Sets the function that returns the local UTC offset at a given time. The default time zone is UTC.
    pub fn with_utc_offset(
        self,
        utc_offset_ms: impl Fn(i64) -> i64 + Send + Sync + 'static,
    ) -> Self {
        Clock { utc_offset_ms: Arc::new(utc_offset_ms), ..self }
    }

    pub fn now_ms(&self) -> i64 {
        (self.now_ms)()
    }

    pub fn ticks_ns(&self) -> u64 {
        (self.ticks_ns)()
    }

    /// The local hour of the day at `now_ms`.
    pub(crate) fn hour(&self, now_ms: i64) -> u8 {
        let local_ms = now_ms.saturating_add((self.utc_offset_ms)(now_ms));
        local_ms.div_euclid(3_600_000).rem_euclid(24) as u8
    }
}

impl fmt::Debug for Clock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Clock")
    }
}
