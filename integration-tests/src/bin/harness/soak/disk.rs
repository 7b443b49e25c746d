//! Measures the disks, and keeps the logs of brokers short.
//!
//! `fileReservedTime` counts hours, and with 0 a broker deletes messages before they are read. So the brokers
//! delete log files when their disks fill, and a ballast file leaves the same room for the log at all times.

use std::fs::{self, File};
use std::ops::Range;
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::Path;

use anyhow::Result;
use rustix::fs::{FallocateFlags, fallocate, statvfs};

pub(crate) const IMAGE_BYTES: u64 = 512 << 20;
/// Brokers delete their oldest log files above this disk usage.
pub(crate) const CLEANING_PERCENT: u64 = 50;
pub(crate) const LOG_BYTES: u64 = 16 << 20;
/// The end of the body of each bulk message. No other data contains it.
pub(crate) const BULK_FILLER: [u8; 1000] = [b'~'; 1000];

const LOG_FOLDER: &str = "data/store/commitlog";
const KEPT_FOLDER: &str = "data/store/kept";
/// A broker counts this file as free space.
const RESERVE: &str = "data/store/ferromq/reserve";
const BALLAST: &str = "ballast";

/// The bytes that are in use on a disk, without the ballast.
#[derive(Debug)]
pub(crate) struct Contents {
    /// The log files and the kept files, which share their room.
    pub(crate) log: u64,
    pub(crate) checkpoint: u64,
    pub(crate) queues: u64,
    /// This includes deleted files that are still open.
    pub(crate) other: u64,
    capacity: u64,
}

impl Contents {
    pub(crate) fn of(disk: &Path) -> Result<Self> {
        let space = statvfs(disk)?;
        let used = (space.f_blocks - space.f_bfree) * space.f_frsize;
        let derived = disk.join("data/store/ferromq");
        let files = fs::read_dir(&derived).into_iter().flatten().flatten();
        let checkpoints = files.filter(|it| it.file_name().to_string_lossy().starts_with("state-"));
        let checkpoint = checkpoints.map(|file| bytes(&file.path())).sum();
        let log = bytes(&disk.join(LOG_FOLDER)) + bytes(&disk.join(KEPT_FOLDER));
        let queues = bytes(&derived.join("queues"));
        let unused = bytes(&disk.join(BALLAST)) + bytes(&disk.join(RESERVE));
        let other = used.saturating_sub(log + checkpoint + queues + unused);
        Ok(Self {
            log,
            checkpoint,
            queues,
            other,
            capacity: used + space.f_bavail * space.f_frsize,
        })
    }
}

/// Resizes the ballast on a broker's disk, which needs no memory because it is never written.
pub(crate) fn adjust_ballast(disk: &Path, log_bytes: u64) -> Result<()> {
    let Contents { log, checkpoint, queues, other, capacity } = Contents::of(disk)?;
    if log == 0 {
        return Ok(());
    }
    let needed = log_bytes + checkpoint + queues + other;
    let size = (capacity * CLEANING_PERCENT / 100).saturating_sub(needed).max(1);
    let ballast = File::options().create(true).append(true).open(disk.join(BALLAST))?;
    ballast.set_len(size)?;
    Ok(fallocate(&ballast, FallocateFlags::empty(), 0, size)?)
}

/// Lets the ballast take every free block, also those that ext4 reserves for root, until it is adjusted again.
pub(crate) fn fill(disk: &Path) -> Result<()> {
    let ballast = File::options().create(true).append(true).open(disk.join(BALLAST))?;
    for step in [1 << 20, 4096] {
        while fallocate(&ballast, FallocateFlags::empty(), ballast.metadata()?.len(), step).is_ok()
        {
        }
    }
    Ok(())
}

/// Frees the space of the bulk messages in the objects of tiered storage that begin at these log positions.
///
/// A broker deletes an object after two hours at the earliest, when the bulk messages would have filled the disk. A topic
/// is contiguous in an object, so a hole inside it leaves the other topics and the index readable.
pub(crate) fn discard_bulk(objects: &Path, positions: &Range<u64>) -> Result<()> {
    /// Larger than a block of an object, which has one checksum and can contain several topics.
    const STEP: u64 = 128 << 10;
    for entry in fs::read_dir(objects)? {
        let entry = entry?;
        let mut sample = [0; 2048];
        let position = entry.file_name().to_str().and_then(|it| it.split('.').next()?.parse().ok());
        if !position.is_some_and(|it: u64| positions.contains(&it)) {
            continue;
        }
        let file = File::options().read(true).write(true).open(entry.path())?;
        let mut in_bulk = (0..file.metadata()?.len() / STEP).map(|it| it * STEP).filter(|at| {
            file.read_exact_at(&mut sample, *at).is_ok()
                && sample.as_chunks::<256>().0.iter().any(|it| BULK_FILLER.starts_with(it))
        });
        if let (Some(start), Some(end)) = (in_bulk.nth(1), in_bulk.nth_back(1)) {
            let hole = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
            fallocate(&file, hole, start, end - start)?;
        }
    }
    Ok(())
}

/// The first log position on a broker's disk.
pub(crate) fn log_start(disk: &Path) -> Option<u64> {
    let files = fs::read_dir(disk.join(LOG_FOLDER)).ok()?;
    files.filter_map(|file| file.ok()?.file_name().to_str()?.parse().ok()).min()
}

/// The space that a file or a folder occupies. Files that disappear meanwhile count as empty.
pub(crate) fn bytes(path: &Path) -> u64 {
    let entries = fs::read_dir(path).into_iter().flatten().flatten();
    let own = fs::symlink_metadata(path).map_or(0, |metadata| metadata.blocks() * 512);
    own + entries.map(|entry| bytes(&entry.path())).sum::<u64>()
}
