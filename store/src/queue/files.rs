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

use super::UNIT;
use crate::log::segment::sync_dir;

/// A queue file is closed when it has grown to this size.
const FILE_BYTES_MAX: u64 = 64 << 20;
/// The size of the write buffer.
const WRITE_BYTES: usize = 128 << 10;
const BLOCK_MAGIC: u32 = 0xFE44_0CB1;
const BLOCK_HEAD: usize = 24;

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
    pub(crate) count: u32,
}

impl Extent {
    pub(crate) fn end(&self) -> i64 {
        self.base + i64::from(self.count)
    }
}

#[derive(Debug)]
struct QueueFile {
    file: File,
    path: PathBuf,
    /// The number of entries in the queue file that a queue still refers to.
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

    /// Buffers a block of queue entries and returns its file location. The entries are readable after the next
    /// `write_out`.
    pub(crate) fn add<'a>(
        &self,
        queue: u32,
        base: i64,
        units: impl Iterator<Item = &'a [u8]> + Clone,
    ) -> io::Result<Extent> {
        let mut crc = crc32fast::Hasher::new();
        units.clone().for_each(|piece| crc.update(piece));
        let bytes = units.clone().map(<[u8]>::len).sum::<usize>();
        let mut writer = self.writer.lock();
        if writer.at + (writer.buffer.len() + BLOCK_HEAD + bytes) as u64 > FILE_BYTES_MAX {
            self.flush_buffer(&mut writer)?;
            self.roll(&mut writer)?;
        }
        let count = u32::try_from(bytes / UNIT).expect("a block is smaller than a file");
        let at = writer.at + (writer.buffer.len() + BLOCK_HEAD) as u64;
        writer.buffer.extend_from_slice(&BLOCK_MAGIC.to_be_bytes());
        writer.buffer.extend_from_slice(&queue.to_be_bytes());
        writer.buffer.extend_from_slice(&base.to_be_bytes());
        writer.buffer.extend_from_slice(&count.to_be_bytes());
        writer.buffer.extend_from_slice(&crc.finalize().to_be_bytes());
        for piece in units.clone() {
            writer.buffer.extend_from_slice(piece);
            if writer.buffer.len() >= WRITE_BYTES {
                self.flush_buffer(&mut writer)?;
            }
        }
        let extent = Extent {
            base,
            first_position: units.map(first_position).find(|it| *it < u64::MAX).unwrap_or(u64::MAX),
            file: writer.current,
            at: u32::try_from(at).expect("files are smaller than 4 GiB"),
            count,
        };
        self.refer(&extent);
        Ok(extent)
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
        let end = u64::from(extent.at) + u64::from(extent.count) * UNIT as u64;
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

    /// Appends `count` entries from a queue file to `out`, after skipping `skip`. Returns false if they are not cached
    /// and `may_wait` is false.
    pub(crate) fn read(
        &self,
        extent: &Extent,
        skip: u32,
        count: u32,
        may_wait: bool,
        out: &mut Vec<u8>,
    ) -> io::Result<bool> {
        let file = self.get(extent.file).ok_or(io::ErrorKind::NotFound)?;
        let at = u64::from(extent.at) + u64::from(skip) * UNIT as u64;
        let from = out.len();
        out.resize(from + count as usize * UNIT, 0);
        if may_wait {
            file.file.read_exact_at(&mut out[from..], at)?;
            return Ok(true);
        }
        let read = read_cached(&file.file, at, &mut out[from..])?;
        if !read {
            out.truncate(from);
        }
        Ok(read)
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

fn first_position(units: &[u8]) -> u64 {
    super::units(units).find(|unit| !unit.is_hole()).map_or(u64::MAX, |unit| unit.position)
}

fn number_of(path: &Path) -> Option<u32> {
    let name = path.file_name()?.to_str()?;
    name.strip_suffix(".units")?.parse().ok()
}
