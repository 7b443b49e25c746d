//! The files of the commit log: fixed size, named by the position of their first byte.
//!
//! The file at position 0 gets its disk blocks in steps, ahead of the log end, so that an empty store stays small. It has
//! all of them before the next file is created. Every other file gets all its blocks at once.

pub(crate) mod allocator;
pub(crate) mod mapped;

use std::collections::VecDeque;
use std::fs::{File, OpenOptions};
use std::io;
use std::ops::Range;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};

use bytes::Bytes;
use machine::file::{allocate, evict, read_ahead, read_cached, reserve, wipe};
use parking_lot::{Mutex, RwLock};
use protocol::record::{MAGIC_V1, MAGIC_V2, at, blank};

/// The first log file is allocated this far beyond the log end. On a full disk, this space takes the broker's own records.
pub(crate) const RESERVE_BYTES: u64 = 32 << 20;
/// The size of one allocation in the first log file. It is small because writes to the file wait for an allocation.
const STEP_BYTES: u64 = 2 << 20;

#[derive(Debug)]
pub(crate) struct Segment {
    pub(crate) base: u64,
    pub(crate) bytes: u64,
    pub(crate) path: PathBuf,
    pub(crate) file: File,
    /// The offset in the file at which [`Segment::allocate_to`] continues. Except in the first file, it equals `bytes`.
    allocated: AtomicU64,
    map: Mutex<Option<Bytes>>,
    /// Whether old records were read through the mapping since the last call of `unmap_if_unused`.
    is_map_used: AtomicBool,
    /// Store timestamp of the first record in the log file, once known.
    first_time: AtomicI64,
    /// The directory of a new file, until the entry of the file is durable. It is opened in advance, so that a flush
    /// cannot fail for lack of file descriptors.
    unsynced_dir: Mutex<Option<File>>,
}

const UNKNOWN: i64 = i64::MIN;

impl Segment {
    /// Creates a durable log file and preallocates its blocks.
    pub(crate) fn create(dir: &Path, base: u64, bytes: u64) -> io::Result<Segment> {
        Segment::create_sparse(dir, base, bytes)?.finish_creation(Segment::reserve)
    }

    /// Creates the durable first file of a log, and preallocates only its reserve.
    pub(crate) fn create_first(dir: &Path, bytes: u64) -> io::Result<Segment> {
        let sparse = Segment::create_sparse(dir, 0, bytes)?;
        let first = Segment { allocated: AtomicU64::new(0), ..sparse };
        first.finish_creation(|segment| segment.allocate_to(RESERVE_BYTES))
    }

    fn finish_creation(self, preallocate: fn(&Segment) -> io::Result<()>) -> io::Result<Segment> {
        if let Err(error) = preallocate(&self).and_then(|()| self.sync()) {
            // Remove the incomplete file, which would block the next attempt.
            let _ = std::fs::remove_file(&self.path);
            return Err(error);
        }
        Ok(self)
    }

    /// Creates a log file without blocks, and does not wait for the disk. The first [`Segment::sync`] makes it durable.
    pub(crate) fn create_sparse(dir: &Path, base: u64, bytes: u64) -> io::Result<Segment> {
        let path = dir.join(file_name(base));
        let unsynced_dir = Mutex::new(Some(File::open(dir)?));
        let file =
            OpenOptions::new().read(true).write(true).create(true).truncate(true).open(&path)?;
        if let Err(error) = file.set_len(bytes) {
            let _ = std::fs::remove_file(&path);
            return Err(error);
        }
        Ok(Segment { unsynced_dir, ..Segment::new(base, bytes, path, file) })
    }

    /// Allocates the blocks of the file. Written data is unchanged.
    pub(crate) fn reserve(&self) -> io::Result<()> {
        reserve(&self.file, self.bytes)
    }

    /// Allocates the missing blocks before this log position. Makes no system call if none are missing.
    pub(crate) fn allocate_to(&self, position: u64) -> io::Result<()> {
        let wanted = position.min(self.end()) - self.base;
        let mut allocated = self.allocated.load(Ordering::Relaxed);
        while allocated < wanted {
            let next = (allocated + STEP_BYTES).min(self.bytes);
            allocate(&self.file, allocated..next)?;
            self.allocated.fetch_max(next, Ordering::Relaxed);
            allocated = next;
        }
        Ok(())
    }

    /// The bytes at the end of the file that [`Segment::allocate_to`] has yet to allocate.
    pub(crate) fn unallocated_bytes(&self) -> u64 {
        self.bytes - self.allocated.load(Ordering::Relaxed)
    }

    /// Zeroes the file from this log position on. The first log file keeps its blocks and gets no further ones.
    pub(crate) fn wipe_from(&self, position: u64) -> io::Result<()> {
        let from = position - self.base;
        if self.base > 0 {
            return wipe(&self.file, from, self.bytes, self.bytes);
        }

        wipe(&self.file, from, self.measure_allocation()?, self.bytes)?;
        self.allocated.store(self.measure_allocation()?, Ordering::Relaxed);
        Ok(())
    }

    /// The allocated bytes of the file in whole steps, which leaves out the blocks of the file system's metadata.
    fn measure_allocation(&self) -> io::Result<u64> {
        let used = self.file.metadata()?.blocks() * 512;
        Ok(if used >= self.bytes { self.bytes } else { used - used % STEP_BYTES })
    }

    /// Makes the data of the file durable, and the directory entry of a new file.
    pub(crate) fn sync(&self) -> io::Result<()> {
        self.file.sync_data()?;
        let mut dir = self.unsynced_dir.lock();
        dir.as_ref().map_or(Ok(()), File::sync_all)?;
        *dir = None;
        Ok(())
    }

    /// Evicts this range of the log from the page cache.
    pub(crate) fn evict(&self, from: u64, to: u64) {
        let start = from.max(self.base) - self.base;
        let end = to.min(self.end()) - self.base;
        evict(&self.file, start..end);
    }

    pub(crate) fn open(path: PathBuf, base: u64) -> io::Result<Segment> {
        let file = OpenOptions::new().read(true).write(true).open(&path)?;
        let bytes = file.metadata()?.len();
        Ok(Segment::new(base, bytes, path, file))
    }

    fn new(base: u64, bytes: u64, path: PathBuf, file: File) -> Segment {
        let first_time = AtomicI64::new(UNKNOWN);
        let map = Mutex::new(None);
        let is_map_used = AtomicBool::new(false);
        let unsynced_dir = Mutex::new(None);
        let allocated = AtomicU64::new(bytes);
        Segment { base, bytes, path, file, allocated, map, is_map_used, first_time, unsynced_dir }
    }

    pub(crate) fn end(&self) -> u64 {
        self.base + self.bytes
    }

    /// Maps the whole file. Use it only for ranges that were written and are probably in the page cache.
    pub(crate) fn mapped(&self) -> io::Result<Bytes> {
        let mut map = self.map.lock();
        if let Some(map) = &*map {
            return Ok(map.clone());
        }
        // Disable read-ahead, or one page fault would read megabytes.
        let made = mapped::map(&self.file, memmap2::Advice::Random)?;
        Ok(map.insert(made).clone())
    }

    /// Like `mapped`, for a file that is no longer recent. Returns `None` if too many files are mapped.
    pub(crate) fn mapped_for_old_reads(&self) -> Option<Bytes> {
        self.is_map_used.store(true, Ordering::Relaxed);
        let existing = self.map.lock().clone();
        existing.or_else(|| mapped::has_spare_slots().then(|| self.mapped().ok())?)
    }

    /// Maps the whole file for a sequential scan by a thread that may block. Fails if a page was unreadable.
    pub(crate) fn with_whole<T>(&self, read: impl FnOnce(&[u8]) -> io::Result<T>) -> io::Result<T> {
        let map = mapped::map(&self.file, memmap2::Advice::Normal)?;
        let failures = mapped::failures();
        let outcome = read(&map)?;
        if mapped::failures() != failures {
            return Err(io::Error::other(format!(
                "the disk failed to read {}",
                self.path.display()
            )));
        }
        Ok(outcome)
    }

    /// Drops the cached mapping, unless old records were read through it since the last call. The file is unmapped when the
    /// last reader drops its slice.
    pub(crate) fn unmap_if_unused(&self) {
        if !self.is_map_used.swap(false, Ordering::Relaxed) {
            // Unmapping takes milliseconds, so it happens after the lock is dropped.
            let _map = self.map.lock().take();
        }
    }

    /// Starts reading this range of the log into the page cache.
    pub(crate) fn read_ahead(&self, range: Range<u64>) {
        read_ahead(&self.file, range.start - self.base..range.end - self.base);
    }

    pub(crate) fn read(&self, position: u64, buffer: &mut [u8]) -> io::Result<()> {
        self.file.read_exact_at(buffer, position - self.base)
    }

    /// Like `read`, but returns false instead of waiting for the disk.
    pub(crate) fn read_cached(&self, position: u64, buffer: &mut [u8]) -> io::Result<bool> {
        read_cached(&self.file, position - self.base, buffer)
    }

    /// The store time of the first message. The first call reads the disk.
    pub(crate) fn first_time(&self) -> Option<i64> {
        let known = self.first_time.load(Ordering::Relaxed);
        if known != UNKNOWN {
            return Some(known);
        }
        let mut head = [0; at::STORE_TIMESTAMP_END_MAX];
        self.file.read_exact_at(&mut head, 0).ok()?;
        let time = store_timestamp(&head)?;
        self.first_time.store(time, Ordering::Relaxed);
        Some(time)
    }
}

/// The store time in a record header, or `None` if the bytes are not a header.
pub(crate) fn store_timestamp(head: &[u8]) -> Option<i64> {
    let sys_flag = i32::from_be_bytes(head.get(at::SYS_FLAG..at::SYS_FLAG + 4)?.try_into().ok()?);
    let magic = u32::from_be_bytes(head.get(at::MAGIC..at::MAGIC + 4)?.try_into().ok()?);
    if !matches!(magic, protocol::record::MAGIC_V1 | protocol::record::MAGIC_V2) {
        return None;
    }
    let at = at::store_timestamp(sys_flag);
    Some(i64::from_be_bytes(head.get(at..at + 8)?.try_into().ok()?))
}

pub(crate) fn sync_dir(dir: &Path) -> io::Result<()> {
    File::open(dir)?.sync_all()
}

pub(crate) fn file_name(base: u64) -> String {
    format!("{base:020}")
}

/// All log files, oldest first, without gaps.
#[derive(Debug)]
pub(crate) struct Segments {
    pub(crate) dir: PathBuf,
    list: RwLock<VecDeque<Arc<Segment>>>,
}

impl Segments {
    pub(crate) fn new(dir: PathBuf, list: VecDeque<Arc<Segment>>) -> Segments {
        Segments { dir, list: RwLock::new(list) }
    }

    pub(crate) fn find(&self, position: u64) -> Option<Arc<Segment>> {
        let list = self.list.read();
        let after = list.partition_point(|segment| segment.base <= position);
        let segment = list.get(after.checked_sub(1)?)?;
        (position < segment.end()).then(|| segment.clone())
    }

    pub(crate) fn push(&self, segment: Arc<Segment>) {
        self.list.write().push_back(segment);
    }

    /// The end position of the last log file.
    pub(crate) fn end(&self) -> u64 {
        self.list.read().back().map_or(0, |segment| segment.end())
    }

    pub(crate) fn pop_back(&self) -> Option<Arc<Segment>> {
        self.list.write().pop_back()
    }

    pub(crate) fn pop_front(&self) -> Option<Arc<Segment>> {
        self.list.write().pop_front()
    }

    pub(crate) fn count(&self) -> usize {
        self.list.read().len()
    }

    pub(crate) fn all(&self) -> Vec<Arc<Segment>> {
        self.list.read().iter().cloned().collect()
    }

    /// The start position of the first log file.
    pub(crate) fn min_position(&self) -> u64 {
        self.list.read().front().map_or(0, |segment| segment.base)
    }

    /// The log files that overlap this range of log positions.
    pub(crate) fn overlapping(&self, from: u64, to: u64) -> Vec<Arc<Segment>> {
        let overlaps = |segment: &&Arc<Segment>| segment.base < to && from < segment.end();
        self.list.read().iter().filter(overlaps).cloned().collect()
    }
}

pub(crate) fn is_head(bytes: &[u8], position: u64, end: u64) -> bool {
    let Some(magic) = bytes.get(at::MAGIC..at::MAGIC + 4) else { return false };
    if magic == MAGIC_V1.to_be_bytes() || magic == MAGIC_V2.to_be_bytes() {
        let field = bytes.get(at::PHYSICAL_OFFSET..at::PHYSICAL_OFFSET + 8);
        return field == Some(&position.to_be_bytes()[..]);
    }
    u32::try_from(end - position).is_ok_and(|rest| bytes.starts_with(&blank(rest)))
}
