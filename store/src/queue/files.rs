//! Queue files. All queues write blocks of entries to the same files, so no queue needs a file of its own.

use std::collections::HashMap;
use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use machine::file::read_cached;
use parking_lot::{Mutex, RwLock};

use super::{Place, Tail, UNIT, extra_offsets, units};
use crate::log::segment::sync_dir;

/// A queue file is closed when it has grown to this size.
const FILE_BYTES_MAX: u64 = 64 << 20;
/// The size of the write buffer.
const WRITE_BYTES: usize = 128 << 10;
const BLOCK_MAGIC: u32 = 0xFE44_0CB1;
/// The magic number of a block in which some entries have several offsets.
const BATCHES_MAGIC: u32 = 0xFE44_0CB2;
const BLOCK_HEAD: usize = 24;
/// The limit of such a block, so that its number of offsets fits into 32 bits and its table into 4 KiB.
const BATCHES_ENTRIES_MAX: usize = 1 << 16;
/// A table follows the entries of such a block. It has a row for this many entries: the offset after them, counted from
/// the first of the block (u32).
const ROW_ENTRIES: usize = 64;
const ROW_BYTES: usize = 4;

/// Consecutive entries of one queue in a queue file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Extent {
    /// Queue offset of the first entry.
    pub(crate) base: i64,
    /// The log position of the first message in this range of queue entries.
    pub(crate) first_position: u64,
    pub(crate) file: u32,
    /// The byte offset of the first entry in the queue file.
    pub(crate) at: u32,
    /// The number of offsets.
    pub(crate) count: u32,
    /// The number of entries in the file if some of them have several offsets, and otherwise 0.
    pub(crate) entries: u32,
}

impl Extent {
    pub(crate) fn end(&self) -> i64 {
        self.base + i64::from(self.count)
    }

    /// Whether an entry must be searched, because some are Kafka batches with several offsets.
    pub(crate) fn has_batches(&self) -> bool {
        self.entries > 0
    }

    /// The size of the entries and their table.
    fn bytes(&self) -> usize {
        let entries = if self.has_batches() { self.entries } else { self.count };
        entries as usize * UNIT + self.table_bytes()
    }

    fn table_bytes(&self) -> usize {
        (self.entries as usize).div_ceil(ROW_ENTRIES) * ROW_BYTES
    }
}

#[derive(Debug)]
struct QueueFile {
    file: File,
    path: PathBuf,
    /// The number of offsets in the queue file that a queue still refers to.
    live_units: AtomicU64,
}

#[derive(Debug)]
pub(crate) struct Files {
    dir: PathBuf,
    open: RwLock<HashMap<u32, Arc<QueueFile>>>,
    writer: Mutex<Writer>,
}

#[derive(Debug, Default)]
struct Writer {
    current: u32,
    at: u64,
    buffer: Vec<u8>,
    unsynced: Vec<u32>,
    /// Whether the directory has an entry that is not durable.
    has_new_file: bool,
}

impl Files {
    pub(crate) fn open(dir: PathBuf) -> io::Result<Files> {
        std::fs::create_dir_all(&dir)?;
        let mut open = HashMap::new();
        let mut last = 0;
        for entry in std::fs::read_dir(&dir)? {
            let path = entry?.path();
            let Some(number) = number_of(&path) else { continue };
            let file = OpenOptions::new().read(true).write(true).open(&path)?;
            last = last.max(number);
            open.insert(number, Arc::new(QueueFile { file, path, live_units: AtomicU64::new(0) }));
        }
        // Start a new queue file, because the last one may end with an incomplete block.
        let writer = Writer { current: last, at: FILE_BYTES_MAX, ..Writer::default() };
        Ok(Files { dir, open: RwLock::new(open), writer: Mutex::new(writer) })
    }

    /// Buffers the first `count` entries of a tail that begins at the offset `base`, and returns their file locations.
    /// The entries are readable after the next `write_out`.
    pub(crate) fn add(
        &self,
        queue: u32,
        mut base: i64,
        tail: &Tail,
        count: usize,
    ) -> io::Result<Vec<Extent>> {
        let has_batches = tail.offsets_of(count) > count;
        let step = if has_batches { BATCHES_ENTRIES_MAX } else { count.max(1) };

        let mut extents = Vec::new();
        for skip in (0..count).step_by(step) {
            let pieces = tail.bytes(skip, step.min(count - skip));
            let extra = if has_batches { pieces.clone().map(extra_offsets).sum() } else { 0 };
            let extent = self.add_block(queue, base, pieces, extra)?;
            base = extent.end();
            extents.push(extent);
        }
        extents.iter().for_each(|extent| self.refer(extent));
        Ok(extents)
    }

    fn add_block<'a>(
        &self,
        queue: u32,
        base: i64,
        pieces: impl Iterator<Item = &'a [u8]> + Clone,
        extra_offsets: usize,
    ) -> io::Result<Extent> {
        let has_batches = extra_offsets > 0;
        let table = if has_batches { table(pieces.clone()) } else { Vec::new() };
        let magic = if has_batches { BATCHES_MAGIC } else { BLOCK_MAGIC };
        let bytes = pieces.clone().map(<[u8]>::len).sum::<usize>();
        let entries = u32::try_from(bytes / UNIT).expect("a block is smaller than a file");
        let first = pieces.clone().flat_map(units).find(|unit| !unit.is_hole());

        let mut crc = crc32fast::Hasher::new();
        pieces.clone().for_each(|piece| crc.update(piece));
        crc.update(&table);

        let mut writer = self.writer.lock();
        let block_bytes = BLOCK_HEAD + bytes + table.len();
        if writer.at + (writer.buffer.len() + block_bytes) as u64 > FILE_BYTES_MAX {
            self.flush_buffer(&mut writer)?;
            self.roll(&mut writer)?;
        }

        let at = writer.at + (writer.buffer.len() + BLOCK_HEAD) as u64;
        writer.buffer.extend_from_slice(&magic.to_be_bytes());
        writer.buffer.extend_from_slice(&queue.to_be_bytes());
        writer.buffer.extend_from_slice(&base.to_be_bytes());
        writer.buffer.extend_from_slice(&entries.to_be_bytes());
        writer.buffer.extend_from_slice(&crc.finalize().to_be_bytes());
        for piece in pieces {
            writer.buffer.extend_from_slice(piece);
            if writer.buffer.len() >= WRITE_BYTES {
                self.flush_buffer(&mut writer)?;
            }
        }
        writer.buffer.extend_from_slice(&table);

        Ok(Extent {
            base,
            first_position: first.map_or(u64::MAX, |unit| unit.position),
            file: writer.current,
            at: u32::try_from(at).expect("files are smaller than 4 GiB"),
            count: u32::try_from(bytes / UNIT + extra_offsets).expect("blocks are limited"),
            entries: if has_batches { entries } else { 0 },
        })
    }

    /// Writes the buffered blocks of queue entries, which makes them readable.
    pub(crate) fn write_out(&self) -> io::Result<()> {
        self.flush_buffer(&mut self.writer.lock())
    }

    /// Syncs all written queue entries to the disk.
    pub(crate) fn sync(&self) -> io::Result<()> {
        let unsynced = std::mem::take(&mut self.writer.lock().unsynced);
        for number in unsynced {
            if let Some(file) = self.get(number) {
                file.file.sync_data()?;
            }
        }
        if std::mem::take(&mut self.writer.lock().has_new_file) {
            sync_dir(&self.dir).inspect_err(|_| self.writer.lock().has_new_file = true)?;
        }
        Ok(())
    }

    fn flush_buffer(&self, writer: &mut Writer) -> io::Result<()> {
        if writer.buffer.is_empty() {
            return Ok(());
        }
        let file = self.get(writer.current).ok_or(io::ErrorKind::NotFound)?;
        file.file.write_all_at(&writer.buffer, writer.at)?;
        writer.at += writer.buffer.len() as u64;
        writer.buffer.clear();
        if writer.unsynced.last() != Some(&writer.current) {
            let current = writer.current;
            writer.unsynced.push(current);
        }
        Ok(())
    }

    fn roll(&self, writer: &mut Writer) -> io::Result<()> {
        let number = writer.current + 1;
        let path = self.dir.join(format!("{number:010}.units"));
        let file =
            OpenOptions::new().read(true).write(true).create(true).truncate(true).open(&path)?;
        // The caller may hold the lock of a queue, so the directory is synced later.
        writer.has_new_file = true;
        let file = Arc::new(QueueFile { file, path, live_units: AtomicU64::new(0) });
        self.open.write().insert(number, file);
        writer.current = number;
        writer.at = 0;
        Ok(())
    }

    fn get(&self, number: u32) -> Option<Arc<QueueFile>> {
        self.open.read().get(&number).cloned()
    }

    /// Whether the queue file that holds this range of entries exists and is long enough.
    pub(crate) fn holds(&self, extent: &Extent) -> bool {
        let end = u64::from(extent.at) + extent.bytes() as u64;
        self.get(extent.file)
            .and_then(|file| file.file.metadata().ok())
            .is_some_and(|metadata| end <= metadata.len())
    }

    pub(crate) fn refer(&self, extent: &Extent) {
        if let Some(file) = self.get(extent.file) {
            file.live_units.fetch_add(u64::from(extent.count), Ordering::Relaxed);
        }
    }

    /// Marks a range of entries in a queue file as unused.
    pub(crate) fn release(&self, extent: &Extent) {
        if let Some(file) = self.get(extent.file) {
            file.live_units.fetch_sub(u64::from(extent.count), Ordering::Relaxed);
        }
    }

    /// The numbers and the total size of the closed queue files that have no used entries.
    pub(crate) fn unused(&self) -> (Vec<u32>, u64) {
        let current = self.writer.lock().current;
        let mut numbers = Vec::new();
        let mut bytes = 0;
        for (number, file) in self.open.read().iter() {
            if *number < current && file.live_units.load(Ordering::Relaxed) == 0 {
                numbers.push(*number);
                bytes += file.file.metadata().map_or(0, |metadata| metadata.len());
            }
        }
        (numbers, bytes)
    }

    /// Deletes unused queue files. The caller ensures that the state file no longer refers to them.
    pub(crate) fn delete(&self, numbers: &[u32]) -> io::Result<()> {
        for number in numbers {
            // Readers need the lock, so the file is deleted and closed without it.
            let file = self.open.write().remove(number);
            file.map_or(Ok(()), |file| std::fs::remove_file(&file.path))?;
        }
        Ok(())
    }

    /// Appends `count` entries of an extent to `out`, starting with the one that has the offset `skip`, and returns the
    /// first offset of that entry. Both offsets are counted from that of the extent. An extent with batches may have
    /// fewer entries. Returns `None` if they are not cached and `may_wait` is false.
    pub(crate) fn read(
        &self,
        extent: &Extent,
        skip: u32,
        count: u32,
        may_wait: bool,
        out: &mut Vec<u8>,
    ) -> io::Result<Option<u32>> {
        let file = self.get(extent.file).ok_or(io::ErrorKind::NotFound)?;
        if extent.has_batches() {
            return file.search(extent, skip, count as usize, may_wait, out);
        }

        let is_read = file.read_entries(extent, skip as usize, count as usize, may_wait, out)?;
        Ok(is_read.then_some(skip))
    }

    pub(crate) fn disk_bytes(&self) -> u64 {
        let open = self.open.read();
        open.values().filter_map(|file| file.file.metadata().ok()).map(|m| m.len()).sum()
    }

    /// Deletes all queue files. They are useless without the state file that refers to them.
    pub(crate) fn clear(&self) -> io::Result<()> {
        let mut open = self.open.write();
        for (_, file) in open.drain() {
            std::fs::remove_file(&file.path)?;
        }
        Ok(())
    }
}

impl QueueFile {
    /// Returns false if the bytes are not cached and `may_wait` is false.
    fn read(&self, at: u64, may_wait: bool, out: &mut [u8]) -> io::Result<bool> {
        if may_wait {
            self.file.read_exact_at(out, at).map(|()| true)
        } else {
            read_cached(&self.file, at, out)
        }
    }

    /// Appends `count` entries of an extent to `out`, after skipping `skip`.
    fn read_entries(
        &self,
        extent: &Extent,
        skip: usize,
        count: usize,
        may_wait: bool,
        out: &mut Vec<u8>,
    ) -> io::Result<bool> {
        let at = u64::from(extent.at) + (skip * UNIT) as u64;
        let from = out.len();
        out.resize(from + count * UNIT, 0);

        let is_read = self.read(at, may_wait, &mut out[from..])?;
        if !is_read {
            out.truncate(from);
        }
        Ok(is_read)
    }

    /// Like [`Files::read`], for an extent with batches. It reads whole rows of entries, and compares them with the
    /// table, because a damaged number of offsets would make readers skip messages.
    fn search(
        &self,
        extent: &Extent,
        skip: u32,
        count: usize,
        may_wait: bool,
        out: &mut Vec<u8>,
    ) -> io::Result<Option<u32>> {
        let damaged = || {
            let text = format!("the queue file {} is damaged", self.path.display());
            io::Error::new(io::ErrorKind::InvalidData, text)
        };
        let entries = extent.entries as usize;
        let mut table = [0; BATCHES_ENTRIES_MAX / ROW_ENTRIES * ROW_BYTES];
        let table = table.get_mut(..extent.table_bytes()).ok_or_else(damaged)?;
        if !self.read(u64::from(extent.at) + (entries * UNIT) as u64, may_wait, table)? {
            return Ok(None);
        }

        let rows = table.as_chunks::<ROW_BYTES>().0;
        let offsets_before =
            |row: usize| rows[..row].last().map_or(0, |it| u32::from_be_bytes(*it));
        let row = rows.partition_point(|end| u32::from_be_bytes(*end) <= skip);
        let end_row = (row + (ROW_ENTRIES - 1 + count).div_ceil(ROW_ENTRIES)).min(rows.len());
        let first = offsets_before(row);
        if !(first..offsets_before(end_row)).contains(&skip) {
            return Err(damaged());
        }

        let from = out.len();
        let wanted = (end_row * ROW_ENTRIES).min(entries) - row * ROW_ENTRIES;
        if !self.read_entries(extent, row * ROW_ENTRIES, wanted, may_wait, out)? {
            return Ok(None);
        }
        if wanted + extra_offsets(&out[from..]) != (offsets_before(end_row) - first) as usize {
            return Err(damaged());
        }

        let place = Place::find(&out[from..], (skip - first) as usize);
        out.drain(from..from + place.entries * UNIT);
        out.truncate(from + count * UNIT);
        Ok(Some(first + place.offsets as u32))
    }
}

/// The table of a block with batches.
fn table<'a>(pieces: impl Iterator<Item = &'a [u8]>) -> Vec<u8> {
    let mut table = Vec::new();
    let mut offsets = 0_u32;
    let mut entries = pieces.flat_map(units).peekable();
    while entries.peek().is_some() {
        offsets += entries.by_ref().take(ROW_ENTRIES).map(|unit| unit.offsets()).sum::<u32>();
        table.extend_from_slice(&offsets.to_be_bytes());
    }
    table
}

fn number_of(path: &Path) -> Option<u32> {
    let name = path.file_name()?.to_str()?;
    name.strip_suffix(".units")?.parse().ok()
}
