//! The key index maps the hash of topic and key to log positions. Entries are buffered in memory and then written to
//! sorted files, called runs (key files).

mod buffer;

use std::collections::HashSet;
use std::fs::File;
use std::io::{self, BufWriter, Write};
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard, RwLock};
use protocol::properties::{self, KEY_SEPARATOR, name};
use protocol::record::{JavaHash, Record};

use crate::log::segment::sync_dir;
use buffer::KeyBuffer;

/// The number of key index entries that a lookup reads around the estimated position of a hash in a key file.
const WINDOW: u64 = 1024;
/// A key file is sorted in partitions. This many leading bits of a key's hash select its partition.
const PART_BITS: u32 = 4;
/// The next bits select a bucket of the partition. Workers can take the core after each bucket is sorted.
const BUCKET_BITS: u32 = 4;
/// The size of the write buffer for a key file.
const WRITE_BYTES: usize = 64 << 10;
/// A query examines at most this many candidate positions for each requested message.
const CANDIDATES_PER_MESSAGE: usize = 16;

/// The records that a query by key has found, and the log position before which there may be more.
pub(crate) type KeyPage = (Vec<Bytes>, Option<u64>);

/// One indexed key of one message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct KeyItem {
    /// The hash of the key. It is the first field, so that entries sort by hash.
    pub(crate) hash: u32,
    pub(crate) store_seconds: u32,
    pub(crate) position: u64,
}

impl KeyItem {
    pub(crate) const BYTES: usize = 16;

    pub(crate) fn new(hash: u32, position: u64, store_timestamp: i64) -> KeyItem {
        KeyItem { hash, store_seconds: seconds(store_timestamp), position }
    }

    pub(crate) fn encode(&self) -> [u8; Self::BYTES] {
        let high = u128::from(self.hash) << 96 | u128::from(self.store_seconds) << 64;
        (high | u128::from(self.position)).to_be_bytes()
    }

    pub(crate) fn decode(bytes: &[u8; Self::BYTES]) -> KeyItem {
        let all = u128::from_be_bytes(*bytes);
        KeyItem {
            hash: (all >> 96) as u32,
            store_seconds: (all >> 64) as u32,
            position: all as u64,
        }
    }
}

pub(crate) fn seconds(store_timestamp: i64) -> u32 {
    u32::try_from(store_timestamp.max(0) / 1000).unwrap_or(u32::MAX)
}

/// Spreads Java's clustered string hashes evenly over 32 bits. Different hashes stay different.
pub(crate) fn mix(hash: u32) -> u32 {
    let mut hash = hash;
    hash ^= hash >> 16;
    hash = hash.wrapping_mul(0x85EB_CA6B);
    hash ^= hash >> 13;
    hash = hash.wrapping_mul(0xC2B2_AE35);
    hash ^ (hash >> 16)
}

/// The metadata of a sorted key file, as saved in the state file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RunInfo {
    pub(crate) number: u32,
    pub(crate) items: u32,
    pub(crate) min_seconds: u32,
    pub(crate) max_seconds: u32,
    /// All messages that the key file indexes start before this log position.
    pub(crate) end: u64,
}

impl RunInfo {
    pub(crate) const BYTES: usize = 24;

    pub(crate) fn encode(&self) -> [u8; Self::BYTES] {
        let mut bytes = [0; Self::BYTES];
        let words = [self.number, self.items, self.min_seconds, self.max_seconds];
        for (slot, word) in bytes.as_chunks_mut::<4>().0.iter_mut().zip(words) {
            *slot = word.to_be_bytes();
        }
        bytes[16..].copy_from_slice(&self.end.to_be_bytes());
        bytes
    }

    pub(crate) fn decode(bytes: &[u8; Self::BYTES]) -> RunInfo {
        let word = |index: usize| u32::from_be_bytes(bytes.as_chunks::<4>().0[index]);
        RunInfo {
            number: word(0),
            items: word(1),
            min_seconds: word(2),
            max_seconds: word(3),
            end: u64::from(word(4)) << 32 | u64::from(word(5)),
        }
    }
}

#[derive(Debug)]
pub(crate) struct Run {
    pub(crate) info: RunInfo,
    file: File,
    path: PathBuf,
}

#[derive(Debug)]
pub(crate) struct Keys {
    dir: PathBuf,
    /// The key index entries that are not yet in a key file, in log order.
    pub(crate) buffer: Mutex<KeyBuffer>,
    /// The entries that are being written to a key file. Entries move from `buffer` to here and then to `runs`, and a
    /// query searches in the same order. After a failure they move back. Lock order: `buffer` first.
    writing: RwLock<KeyBuffer>,
    /// The number of leading entries of `buffer` that are saved in the state file.
    pub(crate) saved: Mutex<usize>,
    /// The sorted key files, oldest first.
    pub(crate) runs: RwLock<Vec<Arc<Run>>>,
}

impl Keys {
    pub(crate) fn open(dir: PathBuf) -> io::Result<Keys> {
        std::fs::create_dir_all(&dir)?;
        Ok(Keys {
            dir,
            buffer: Mutex::default(),
            writing: RwLock::default(),
            saved: Mutex::default(),
            runs: RwLock::default(),
        })
    }

    fn path(&self, number: u32) -> PathBuf {
        self.dir.join(format!("{number:010}.keys"))
    }

    /// Opens a key file that the state file lists. Returns false if the file is missing or has the wrong size.
    pub(crate) fn attach(&self, info: RunInfo) -> bool {
        let path = self.path(info.number);
        let bytes = u64::from(info.items) * KeyItem::BYTES as u64;
        let Ok(file) = File::open(&path) else { return false };
        if file.metadata().map_or(0, |metadata| metadata.len()) != bytes {
            return false;
        }
        self.runs.write().push(Arc::new(Run { info, file, path }));
        true
    }

    /// Deletes the key files on disk that are not part of the index.
    pub(crate) fn delete_unknown(&self) -> io::Result<()> {
        let known: HashSet<PathBuf> = self.runs.read().iter().map(|run| run.path.clone()).collect();
        for entry in std::fs::read_dir(&self.dir)? {
            let path = entry?.path();
            if is_run(&path) && !known.contains(&path) {
                std::fs::remove_file(path)?;
            }
        }
        Ok(())
    }

    /// Moves the first `count` entries of the locked `buffer` to a sorted, durable key file. The caller then calls
    /// `attach` and [`Keys::finish_run`], or [`Keys::roll_back`] after a failure.
    pub(crate) fn write_run(
        &self,
        mut buffer: MutexGuard<'_, KeyBuffer>,
        count: usize,
    ) -> io::Result<RunInfo> {
        *self.writing.write() = buffer.take_front(count);
        drop(buffer);
        let writing = self.writing.read();
        let mut info = RunInfo {
            number: self.runs.read().last().map_or(0, |run| run.info.number) + 1,
            items: u32::try_from(writing.len()).expect("the buffer is limited"),
            min_seconds: u32::MAX,
            max_seconds: 0,
            end: 0,
        };
        let mut file = BufWriter::with_capacity(WRITE_BYTES, File::create(self.path(info.number))?);
        // Sort one hash partition at a time. Hashes are evenly distributed, so this needs little extra memory.
        let mut buckets = vec![Vec::new(); 1 << BUCKET_BITS];
        for part in 0..1 << PART_BITS {
            fill_buckets(&mut buckets, writing.iter(), part);
            for bucket in &mut buckets {
                bucket.sort_unstable();
                for item in bucket.drain(..) {
                    info.min_seconds = info.min_seconds.min(item.store_seconds);
                    info.max_seconds = info.max_seconds.max(item.store_seconds);
                    info.end = info.end.max(item.position + 1);
                    file.write_all(&item.encode())?;
                }
                machine::give_way();
            }
        }
        file.into_inner()?.sync_data()?;
        sync_dir(&self.dir)?;
        Ok(info)
    }

    /// Copies a range of the buffer in small chunks, because appends wait while it is locked. Only the checkpoint writer
    /// may call this, since it is the only thread that removes entries.
    pub(crate) fn copies(&self, items: Range<usize>) -> impl Iterator<Item = Vec<KeyItem>> {
        const AT_ONCE: usize = WRITE_BYTES / KeyItem::BYTES;
        let end = items.end;
        items.step_by(AT_ONCE).map(move |first| {
            self.buffer.lock().iter().skip(first).take(AT_ONCE.min(end - first)).copied().collect()
        })
    }

    /// Drops the in-memory entries of the key file that was just added to the index.
    pub(crate) fn finish_run(&self) {
        self.writing.write().clear();
    }

    /// Returns the entries of a key file that could not be written to the in-memory buffer.
    pub(crate) fn roll_back(&self) {
        let mut buffer = self.buffer.lock();
        buffer.put_front(std::mem::take(&mut *self.writing.write()));
    }

    /// Deletes the key files whose messages all start before `position`.
    pub(crate) fn forget_before(&self, position: u64) -> io::Result<()> {
        let mut gone = Vec::new();
        self.runs.write().retain(|run| {
            let keep = run.info.end > position;
            if !keep {
                gone.push(run.clone());
            }
            keep
        });
        gone.iter().try_for_each(|run| std::fs::remove_file(&run.path))
    }

    pub(crate) fn clear(&self) -> io::Result<()> {
        self.buffer.lock().clear();
        self.finish_run();
        *self.saved.lock() = 0;
        self.runs.write().clear();
        self.delete_unknown()
    }

    /// Up to `max` log positions with this hash and a store time between the seconds `from` and `to`, newest first.
    /// Only positions below `before` count.
    pub(crate) fn find(
        &self,
        hash: u32,
        (from, to): (u32, u32),
        before: u64,
        max: usize,
    ) -> io::Result<Vec<u64>> {
        let matches = |item: &&KeyItem| {
            item.hash == hash && (from..=to).contains(&item.store_seconds) && item.position < before
        };
        let newest = |items: &KeyBuffer| -> Vec<u64> {
            items.iter().rev().filter(matches).map(|item| item.position).take(max).collect()
        };
        // Hold both locks together, because entries move between the two lists.
        let buffer = self.buffer.lock();
        let writing = self.writing.read();
        let mut found = newest(&buffer);
        drop(buffer);
        found.extend(newest(&writing));
        drop(writing);
        let runs: Vec<_> = self.runs.read().iter().rev().cloned().collect();
        for run in runs {
            if found.len() >= max {
                break;
            }
            if run.info.max_seconds >= from && run.info.min_seconds <= to {
                let items = run.find(hash, (from, to), before, max - found.len())?;
                found.extend(items.iter().map(|item| item.position));
            }
        }
        // Remove duplicates: while a key file is being added, its entries are both in memory and in the file.
        found.sort_unstable_by_key(|position| std::cmp::Reverse(*position));
        found.dedup();
        found.truncate(max);
        Ok(found)
    }
}

/// Distributes the entries of one partition among its buckets, which are in the order of their hashes.
fn fill_buckets<'a>(
    buckets: &mut [Vec<KeyItem>],
    items: impl Iterator<Item = &'a KeyItem>,
    part: u32,
) {
    const STEP_ITEMS: usize = machine::STEP_BYTES / KeyItem::BYTES;

    for (index, item) in items.enumerate() {
        if index.is_multiple_of(STEP_ITEMS) {
            machine::give_way();
        }
        if item.hash >> (32 - PART_BITS) == part {
            let bucket = item.hash << PART_BITS >> (32 - BUCKET_BITS);
            buckets[bucket as usize].push(*item);
        }
    }
}

impl Run {
    /// Up to `max` entries with this hash and a store time between the seconds `from` and `to`, newest first.
    /// Only log positions below `before` count.
    fn find(
        &self,
        hash: u32,
        (from, to): (u32, u32),
        before: u64,
        max: usize,
    ) -> io::Result<Vec<KeyItem>> {
        let mut found = Vec::new();
        let mut end = self.behind((hash, to))?;
        while end > 0 {
            let start = end.saturating_sub(WINDOW / 4);
            for item in self.read(start, end)?.iter().rev() {
                if item.hash != hash || item.store_seconds < from || found.len() >= max {
                    return Ok(found);
                }
                if item.position < before {
                    found.push(*item);
                }
            }
            end = start;
        }
        Ok(found)
    }

    /// The index of the first entry that sorts after the given hash and store time (in seconds).
    fn behind(&self, last: (u32, u32)) -> io::Result<u64> {
        let not_behind = |item: &KeyItem| (item.hash, item.store_seconds) <= last;
        // Hashes are evenly distributed, so interpolation finds the position in the file unless many entries have the
        // same hash.
        let items = u64::from(self.info.items);
        let guess = ((u128::from(last.0) * u128::from(items)) >> 32) as u64;
        let from = guess.saturating_sub(WINDOW / 2);
        let to = (guess + WINDOW / 2).min(items);
        let window = self.read(from, to)?;
        let starts_before = from == 0 || window.first().is_some_and(not_behind);
        let ends_behind = to == items || window.last().is_some_and(|item| !not_behind(item));
        if starts_before && ends_behind {
            return Ok(from + window.partition_point(not_behind) as u64);
        }
        let mut low = 0;
        let mut high = items;
        while low < high {
            let middle = low + (high - low) / 2;
            if self.read(middle, middle + 1)?.iter().all(not_behind) {
                low = middle + 1;
            } else {
                high = middle;
            }
        }
        Ok(low)
    }

    fn read(&self, from: u64, to: u64) -> io::Result<Vec<KeyItem>> {
        let mut bytes = vec![0; (to - from) as usize * KeyItem::BYTES];
        self.file.read_exact_at(&mut bytes, from * KeyItem::BYTES as u64)?;
        Ok(bytes.as_chunks().0.iter().map(KeyItem::decode).collect())
    }
}

fn is_run(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension == "keys")
}

/// The parameters of a query by key.
#[derive(Clone, Copy, Debug)]
pub struct KeyQuery<'a> {
    pub topic: &'a str,
    pub key: &'a str,
    pub kind: KeyKind,
    pub begin_ms: i64,
    pub end_ms: i64,
    pub max: usize,
}

/// The message property that a query by key searches.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum KeyKind {
    /// Any of the message's keys, or its client-assigned id.
    #[default]
    Any,
    /// The client-assigned message id (index type `U` in RocketMQ).
    Unique,
    /// The message tags (index type `T` in RocketMQ).
    Tags,
}

/// The index hash for tags. Like a stock broker, the store indexes them as `topic#T#tags`.
pub(crate) fn tag_key(prefix: JavaHash, tags: &[u8]) -> JavaHash {
    prefix.with(b"T#").with(tags)
}

impl KeyQuery<'_> {
    /// The most index entries that the query examines in the local log, or in one object.
    pub(crate) fn candidates_max(&self) -> usize {
        self.max.saturating_mul(CANDIDATES_PER_MESSAGE).min(1 << 16)
    }

    /// Whether the record matches the topic, time range and key. This check is needed because hashes collide.
    pub fn is_answered_by(&self, record: &Record<'_>) -> bool {
        let in_time = (self.begin_ms..=self.end_ms).contains(&record.store_timestamp);
        if record.topic != self.topic || !in_time {
            return false;
        }
        let key = self.key.as_bytes();
        let is = |name| properties::get(record.properties, name) == Some(key);
        let keys = || properties::get(record.properties, name::KEYS).unwrap_or_default();
        match self.kind {
            KeyKind::Tags => is(name::TAGS),
            KeyKind::Unique => is(name::UNIQ_KEY),
            KeyKind::Any => {
                is(name::UNIQ_KEY)
                    || is(name::KEYS)
                    || keys().split(|byte| *byte == KEY_SEPARATOR).any(|one| one == key)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_run_finds_the_newest_of_every_hash_and_no_other() {
        let dir = tempfile::tempdir().unwrap();
        let keys = Keys::open(dir.path().to_path_buf()).unwrap();
        // Three distributions: even, clustered in a small range, and with many duplicates.
        for (spread, copies) in [(200_000u32, 3u32), (1, 3), (1_000_000_000, 9_000)] {
            let item =
                |n: u32| KeyItem::new(n / copies * spread, u64::from(n), i64::from(n) * 1000);
            let items: Vec<_> = (0..30_000).map(item).collect();
            items.iter().for_each(|item| keys.buffer.lock().push(*item));
            let info = keys.write_run(keys.buffer.lock(), items.len()).unwrap();
            assert!(keys.attach(info));
            keys.finish_run();
            let run = keys.runs.read().last().cloned().unwrap();
            for n in (0..30_000).step_by(331) {
                let hash = n / copies * spread;
                for (from, to, max) in [(0, u32::MAX, usize::MAX), (0, n, 2), (n, n + 1, 9)] {
                    let in_time = |item: &&KeyItem| (from..=to).contains(&item.store_seconds);
                    let of_hash = items.iter().rev().filter(|item| item.hash == hash);
                    let expected: Vec<_> = of_hash.filter(in_time).take(max).copied().collect();
                    assert_eq!(run.find(hash, (from, to), u64::MAX, max).unwrap(), expected);
                }
            }
            assert_eq!(run.find(u32::MAX, (0, u32::MAX), u64::MAX, 9).unwrap(), []);
        }
    }
}
