//! Stock consume queues: reading them, and comparing ours with them.

use std::fs::File;
use std::io::{self, Read};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;

use crate::error::OpenError;
use crate::log::replication::QueueEnd;
use crate::log::segment::sync_dir;
use crate::queue::{UNIT, Unit};
use crate::shared::{Core, Store};
use crate::stock::{batches, gaps};

/// The number of entries in a RocketMQ queue file. The last file is padded with zeros to the same size.
pub const UNITS_PER_FILE: u32 = 300_000;
/// The directory of a stock broker's consume queues, relative to the store root.
pub(super) const QUEUES: &str = "consumequeue";
/// The directory to which the queues of a stock broker are moved, relative to the store root.
pub const STOCK_QUEUES: &str = "consumequeue.stock";
/// The corresponding directories for topics that store each batch as one record.
pub(super) const BATCH_QUEUES: &str = "batchconsumequeue";
const STOCK_BATCH_QUEUES: &str = "batchconsumequeue.stock";
/// The maximum number of differences that are listed. Further ones are only counted.
const DIFFERENCES_MAX: usize = 100;
/// Values up to this one are addresses in a `consumequeue_ext` file, in place of a tags code.
const EXT_ADDRESS_MAX: i64 = i32::MIN as i64;

/// The number of entries in each queue file, as configured for a stock broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StockFiles {
    /// `mappedFileSizeConsumeQueue` / 20.
    pub queue_units: u32,
    /// `mapperFileSizeBatchConsumeQueue` / 46.
    pub batch_units: u32,
}

impl Default for StockFiles {
    fn default() -> Self {
        StockFiles { queue_units: UNITS_PER_FILE, batch_units: UNITS_PER_FILE }
    }
}

impl StockFiles {
    /// Converts the configured file sizes from bytes to numbers of queue entries.
    pub fn of_bytes(queue_bytes: u64, batch_bytes: u64) -> StockFiles {
        let units = |bytes: u64, unit: usize| {
            u32::try_from(bytes.div_ceil(unit as u64)).unwrap_or(u32::MAX).max(1)
        };
        StockFiles {
            queue_units: units(queue_bytes, UNIT),
            batch_units: units(batch_bytes, batches::UNIT),
        }
    }
}

/// An offset at which a stock queue and FerroMQ's queue differ.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Difference {
    pub topic: String,
    pub queue_id: i32,
    pub offset: i64,
    pub stock: Option<Unit>,
    pub ours: Option<Unit>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Comparison {
    pub queues: usize,
    pub units: u64,
    pub different: u64,
    /// The first differences, up to a limit.
    pub differences: Vec<Difference>,
}

impl Store {
    /// Advances each queue to its given end offset, unless it is already further, and makes the change durable.
    pub fn continue_queues(&self, ends: &[QueueEnd]) -> io::Result<()> {
        self.core.continue_queues(ends)
    }

    /// Compares every stock consume queue below `dir` (`dir/TOPIC/QUEUE/`) with FerroMQ's, entry by entry.
    ///
    /// The queues of the last stock broker that used the store are in [`STOCK_QUEUES`] below the root.
    pub fn verify_against_stock_queues(&self, dir: &Path) -> io::Result<Comparison> {
        let mut comparison = Comparison::default();
        for (topic, queue_id, dir) in stock_queues(dir)? {
            comparison.queues += 1;
            self.compare(&topic, queue_id, &dir, &mut comparison)?;
        }
        Ok(comparison)
    }

    fn compare(
        &self,
        topic: &str,
        queue_id: i32,
        dir: &Path,
        comparison: &mut Comparison,
    ) -> io::Result<()> {
        let queue = self.find_queue(topic, queue_id);
        let min_position = self.min_position();
        let mut next = queue.map_or(0, |queue| self.min_offset(queue));
        let mut ahead: std::collections::VecDeque<Unit> = std::collections::VecDeque::new();
        let mut differ = |offset, stock, ours| {
            comparison.different += 1;
            if comparison.differences.len() < DIFFERENCES_MAX {
                let topic = topic.to_string();
                comparison.differences.push(Difference { topic, queue_id, offset, stock, ours });
            }
        };
        let mut units = 0;
        let mut only_holes = None;
        each_unit_once(dir, |offset, stock| {
            only_holes = Some(gaps::is_blank(&stock) && only_holes != Some(false));
            // Skip the entries of messages that retention has deleted, which a stock broker keeps.
            if gaps::is_blank(&stock) || stock.position < min_position || offset < next {
                return Ok(());
            }
            units += 1;
            while next < offset && ahead.pop_front().is_some() {
                next += 1;
            }
            if let Some(queue) = queue
                && ahead.is_empty()
            {
                let (first, more) = self.units(queue, offset, 4096)?;
                if first == offset {
                    ahead = more.into();
                }
            }
            next = offset + 1;
            let ours = ahead.pop_front();
            if ours.is_none_or(|ours| !same(&stock, &ours)) {
                differ(offset, Some(stock), ours);
            }
            Ok(())
        })?;
        // A queue that `ferromq server store import` wrote contains only empty entries, which mark its end offset.
        if let Some(queue) = queue
            && only_holes != Some(true)
            && let Some((offset, ours)) =
                self.core.unit_from(self.core.queues.queue(queue), next)?
        {
            differ(offset, None, Some(ours));
        }
        comparison.units += units;
        Ok(())
    }
}

fn same(stock: &Unit, ours: &Unit) -> bool {
    let tags = stock.tags_code <= EXT_ADDRESS_MAX || stock.tags_code == ours.tags_code;
    tags && stock.position == ours.position && stock.size == ours.size
}

impl Core {
    /// Whether stock queues exist, which means that a stock broker may have used the directory since the last start.
    pub(crate) fn has_stock_queues(&self) -> bool {
        [QUEUES, BATCH_QUEUES].iter().any(|kind| self.config.root.join(kind).exists())
    }

    /// Saves the end offsets of a stock broker's queues and moves the queues aside. They are out of date after the first
    /// append, but a returning stock broker would still use them and miss a message.
    pub(crate) fn take_over_stock_queues(&self) -> Result<(), OpenError> {
        let root = &self.config.root;
        if self.has_stock_queues() {
            let ends = stock_queue_ends(root).map_err(OpenError::io("read the queues in", root))?;
            self.continue_queues(&ends)
                .map_err(OpenError::io("write the state of the store to", root))?;
        }
        for (name, aside) in [(BATCH_QUEUES, STOCK_BATCH_QUEUES), (QUEUES, STOCK_QUEUES)] {
            let queues = root.join(name);
            put_aside(&queues, &root.join(aside)).map_err(OpenError::io("move", &queues))?;
        }
        sync_dir(root).map_err(OpenError::io("sync", root))
    }

    fn continue_queues(&self, ends: &[QueueEnd]) -> io::Result<()> {
        let mut any = false;
        for QueueEnd { topic, queue_id, end } in ends {
            let Ok(queue_ref) = self.queues.intern(topic, *queue_id) else { continue };
            any |= self.skip_to_at_least(queue_ref, *end)?;
        }
        if any {
            // Request a full checkpoint, because an incremental one does not record the first offset of a queue.
            self.snapshot_due.store(true, Ordering::Release);
            self.checkpoint()?;
        }
        Ok(())
    }
}

/// The next offset of each stock queue below `root`. The log lacks this offset once all messages of a queue have expired.
pub fn stock_queue_ends(root: &Path) -> io::Result<Vec<QueueEnd>> {
    let mut ends = Vec::new();
    let kinds = [(BATCH_QUEUES, batches::stock_end as fn(&Path) -> _), (QUEUES, stock_end)];
    for (name, end_of) in kinds {
        for (topic, queue_id, dir) in stock_queues(&root.join(name))? {
            if let Some(end) = end_of(&dir)? {
                ends.push(QueueEnd { topic: topic.into(), queue_id, end });
            }
        }
    }
    Ok(ends)
}

/// The highest log position that a stock consume queue below `root` refers to.
pub fn newest_stock_position(root: &Path) -> io::Result<Option<u64>> {
    let mut newest = None;
    for (_, _, dir) in stock_queues(&root.join(QUEUES))? {
        let Some((_, path)) = files(&dir, UNIT)?.pop() else { continue };
        let file = File::open(path)?;
        let written = written_units::<UNIT>(&file, |unit| Unit::decode(unit).size > 0)?;
        if let Ok(last) = u64::try_from(written - 1) {
            let mut unit = [0; UNIT];
            file.read_exact_at(&mut unit, last * UNIT as u64)?;
            newest = newest.max(Some(Unit::decode(&unit).position));
        }
    }
    Ok(newest)
}

/// Renames the directory `queues` to `aside`, replacing any earlier one.
fn put_aside(queues: &Path, aside: &Path) -> io::Result<()> {
    if !queues.exists() {
        return Ok(());
    }
    remove_dir(aside)?;
    std::fs::rename(queues, aside)
}

pub(crate) fn remove_dir(dir: &Path) -> io::Result<()> {
    match std::fs::remove_dir_all(dir) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

/// Topic, queue number and directory of every stock consume queue below `dir`.
pub fn stock_queues(dir: &Path) -> io::Result<Vec<(String, i32, PathBuf)>> {
    let mut found = Vec::new();
    let topics = match std::fs::read_dir(dir) {
        Ok(topics) => topics,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(found),
        Err(error) => return Err(error),
    };
    for topic in topics {
        let topic = topic?;
        let Ok(name) = topic.file_name().into_string() else { continue };
        if !topic.file_type()?.is_dir() {
            continue;
        }
        for queue in std::fs::read_dir(topic.path())? {
            let queue = queue?;
            if let Some(queue_id) = queue.file_name().to_str().and_then(|id| id.parse().ok()) {
                found.push((name.clone(), queue_id, queue.path()));
            }
        }
    }
    found.sort();
    Ok(found)
}

/// The files of a stock queue, each with the index of its first entry.
pub(super) fn files(dir: &Path, unit_bytes: usize) -> io::Result<Vec<(i64, PathBuf)>> {
    let mut files = Vec::new();
    for entry in std::fs::read_dir(dir)? {
        let path = entry?.path();
        let base: Option<i64> =
            path.file_name().and_then(|name| name.to_str()).and_then(|name| name.parse().ok());
        if let Some(base) = base {
            files.push((base / unit_bytes as i64, path));
        }
    }
    files.sort();
    Ok(files)
}

/// Calls `each` for every entry of a RocketMQ consume queue, in order, with its offset.
pub fn each_unit(dir: &Path, mut each: impl FnMut(i64, Unit) -> io::Result<()>) -> io::Result<()> {
    let mut buffer = vec![0; UNIT * 4096];
    for (base, path) in files(dir, UNIT)? {
        let mut file = File::open(path)?;
        let mut offset = base;
        let mut filled = 0;
        loop {
            let count = file.read(&mut buffer[filled..])?;
            filled += count;
            let whole = filled / UNIT * UNIT;
            for unit in crate::queue::units(&buffer[..whole]) {
                if unit.size == 0 {
                    return Ok(());
                }
                each(offset, unit)?;
                offset += 1;
            }
            buffer.copy_within(whole..filled, 0);
            filled -= whole;
            if count == 0 {
                break;
            }
        }
    }
    Ok(())
}

/// Like [`each_unit`], without the entries that an export repeats in place of missing messages.
fn each_unit_once(dir: &Path, mut each: impl FnMut(i64, Unit) -> io::Result<()>) -> io::Result<()> {
    let mut held: Option<(i64, Unit)> = None;
    each_unit(dir, |offset, unit| match held.replace((offset, unit)) {
        Some((offset, before)) if before != unit => each(offset, before),
        _ => Ok(()),
    })?;
    held.map_or(Ok(()), |(offset, unit)| each(offset, unit))
}

/// The offset after the last entry of a RocketMQ consume queue.
fn stock_end(dir: &Path) -> io::Result<Option<i64>> {
    let Some((base, path)) = files(dir, UNIT)?.pop() else { return Ok(None) };
    let file = File::open(path)?;
    let written = written_units::<UNIT>(&file, |unit| Unit::decode(unit).size > 0)?;
    Ok(Some(base + written))
}

/// Counts the entries in a RocketMQ queue file by binary search. They are written from the start; the rest is zero.
pub(super) fn written_units<const BYTES: usize>(
    file: &File,
    is_written: impl Fn(&[u8; BYTES]) -> bool,
) -> io::Result<i64> {
    let mut low = 0;
    let mut high = file.metadata()?.len() / BYTES as u64;
    while low < high {
        let middle = low + (high - low) / 2;
        let mut unit = [0; BYTES];
        file.read_exact_at(&mut unit, middle * BYTES as u64)?;
        if is_written(&unit) {
            low = middle + 1;
        } else {
            high = middle;
        }
    }
    Ok(low.cast_signed())
}
