//! Indexes and records of objects that were read lately.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use bytes::Bytes;

use crate::queue::QueueRef;
use crate::tier::cursors::{Cursors, PIECES_CACHED};
use crate::tier::manifest::Entry;
use crate::tier::object::Index;
use crate::tier::settings::Settings;

/// What is read for somebody who has just come; who goes on gets four times as much each time.
const FIRST_BYTES: u64 = 256 << 10;

/// Indexes of objects that were used lately.
#[derive(Debug, Default)]
pub(crate) struct Indexes {
    by_object: HashMap<ObjectId, (Arc<Index>, u64)>,
    uses: u64,
}

const INDEXES_MAX: usize = 64;

/// Log position, epoch and number. An object that was written anew has another index.
type ObjectId = (u64, u64, u64);

impl Indexes {
    pub(crate) fn get(&mut self, entry: &Entry) -> Option<Arc<Index>> {
        self.uses += 1;
        let (index, used) = self.by_object.get_mut(&id(entry))?;
        *used = self.uses;
        Some(index.clone())
    }

    pub(crate) fn put(&mut self, entry: &Entry, index: Arc<Index>) {
        if self.by_object.len() >= INDEXES_MAX {
            let oldest = self.by_object.iter().min_by_key(|(_, (_, used))| *used);
            if let Some(oldest) = oldest.map(|(id, _)| *id) {
                self.by_object.remove(&oldest);
            }
        }
        self.uses += 1;
        self.by_object.insert(id(entry), (index, self.uses));
    }
}

fn id(entry: &Entry) -> ObjectId {
    (entry.position, entry.epoch, entry.number)
}

/// Records of one queue that were read together.
#[derive(Debug)]
pub(crate) struct Chunk {
    /// The offsets that need not be asked for again, whether there are messages or not.
    pub(crate) first: i64,
    pub(crate) end: i64,
    pub(crate) data: Bytes,
    pub(crate) records: Vec<CachedRecord>,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct CachedRecord {
    pub(crate) offset: i64,
    /// How many offsets it has.
    pub(crate) offsets: u16,
    pub(crate) position: u64,
    pub(crate) tags_code: i64,
    pub(crate) at: u32,
    pub(crate) size: u32,
}

impl CachedRecord {
    pub(crate) fn end(&self) -> i64 {
        self.offset + i64::from(self.offsets)
    }
}

impl Chunk {
    pub(crate) fn record(&self, cached: &CachedRecord) -> Bytes {
        self.data.slice(cached.at as usize..(cached.at + cached.size) as usize)
    }

    /// The records from an offset on.
    pub(crate) fn from(&self, offset: i64) -> &[CachedRecord] {
        &self.records[self.records.partition_point(|cached| cached.end() <= offset)..]
    }

    pub(crate) fn bytes(&self) -> u64 {
        (self.data.len() + self.records.len() * size_of::<CachedRecord>()) as u64
    }
}

/// A queue, and the first offset of a chunk.
type Key = (QueueRef, i64);

/// Records that were read, by queue and first offset.
#[derive(Debug, Default)]
pub(crate) struct Chunks {
    by_offset: BTreeMap<Key, Cached>,
    /// The first is the next to go.
    by_rank: BTreeMap<Rank, Key>,
    uses: u64,
    bytes: u64,
    /// Of those that were read to their end.
    finished_bytes: u64,
    /// Of the requests that are on their way.
    expected_bytes: u64,
    /// Where the last piece of a queue ended, and its size: who goes on there gets a larger one.
    pub(crate) ahead: HashMap<QueueRef, (i64, u64)>,
    /// For whom a large piece was read, and when: they share the memory.
    readers: HashMap<QueueRef, i64>,
    pub(crate) cursors: Cursors,
}

#[derive(Debug)]
struct Cached {
    chunk: Arc<Chunk>,
    used_ms: i64,
    rank: Rank,
    /// It continues a chunk that was read, and nobody has asked for its successor yet.
    wants_next: bool,
}

/// Chunks that were read to their end go before all others, and of each kind the one that was used longest ago.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Rank {
    Finished(u64),
    Wanted(u64),
}

impl Chunks {
    pub(crate) fn get(&mut self, queue: QueueRef, offset: i64, now_ms: i64) -> Option<Arc<Chunk>> {
        let (key, cached) = self.by_offset.range(..=(queue, offset)).next_back()?;
        if key.0 != queue || cached.chunk.end <= offset {
            return None;
        }
        let (key, chunk) = (*key, cached.chunk.clone());
        // What was read ahead for a slow reader must not expire before its turn.
        for key in [key, (queue, chunk.end)] {
            self.rank(key, Rank::Wanted, now_ms);
        }
        Some(chunk)
    }

    pub(crate) fn contains(&self, queue: QueueRef, first: i64) -> bool {
        self.by_offset.contains_key(&(queue, first))
    }

    /// Its reader has come to the end of this chunk. It stays for a while, as another group may follow.
    pub(crate) fn finish(&mut self, queue: QueueRef, chunk: &Chunk, now_ms: i64) {
        self.rank((queue, chunk.first), Rank::Finished, now_ms);
    }

    fn rank(&mut self, key: Key, kind: fn(u64) -> Rank, now_ms: i64) {
        let Some(cached) = self.by_offset.get_mut(&key) else { return };
        self.uses += 1;
        self.by_rank.remove(&cached.rank);
        self.finished_bytes -= cached.finished_bytes();
        (cached.rank, cached.used_ms) = (kind(self.uses), now_ms);
        self.finished_bytes += cached.finished_bytes();
        self.by_rank.insert(cached.rank, key);
    }

    /// Whether the caller is to read the piece behind this one ahead. That is for a reader who came from the piece
    /// before, while there is room for the pieces of all readers.
    pub(crate) fn claim_next(
        &mut self,
        queue: QueueRef,
        chunk: &Chunk,
        settings: &Settings,
    ) -> bool {
        self.share(settings) >= FIRST_BYTES
            && !self.contains(queue, chunk.end)
            && (self.by_offset.get_mut(&(queue, chunk.first)))
                .is_some_and(|cached| std::mem::take(&mut cached.wants_next))
    }

    /// Larger pieces than this would push each other out unread.
    fn share(&self, settings: &Settings) -> u64 {
        settings.cache_bytes / (PIECES_CACHED * self.readers.len().max(1) as u64)
    }

    /// Makes room for the answer to a request before it comes, so that it takes no memory beside the cache.
    pub(crate) fn expect(&mut self, bytes: u64, bytes_max: u64) {
        self.expected_bytes += bytes;
        self.make_room(bytes_max);
    }

    /// Such a request has ended, well or not.
    pub(crate) fn arrived(&mut self, bytes: u64) {
        self.expected_bytes -= bytes;
    }

    pub(crate) fn put(&mut self, queue: QueueRef, chunk: Arc<Chunk>, now_ms: i64, bytes_max: u64) {
        let key = (queue, chunk.first);
        self.remove(key);
        let before = self.by_offset.range((queue, i64::MIN)..key).next_back();
        let wants_next = before.is_some_and(|(_, before)| before.chunk.end == chunk.first);
        self.uses += 1;
        self.bytes += chunk.bytes();
        let rank = Rank::Wanted(self.uses);
        self.by_rank.insert(rank, key);
        self.by_offset.insert(key, Cached { chunk, used_ms: now_ms, rank, wants_next });
        self.make_room(bytes_max);
    }

    /// The last chunk stays, however large it is: whoever fetched it may look for it again.
    fn make_room(&mut self, bytes_max: u64) {
        // Requests that hang must not push out all that others have brought.
        let room = bytes_max - self.expected_bytes.min(bytes_max / 2);
        while (self.bytes > room || self.finished_bytes > bytes_max / PIECES_CACHED)
            && self.by_rank.len() > 1
            && let Some((_, key)) = self.by_rank.pop_first()
        {
            self.remove(key);
        }
    }

    fn remove(&mut self, key: Key) {
        if let Some(cached) = self.by_offset.remove(&key) {
            self.by_rank.remove(&cached.rank);
            self.bytes -= cached.chunk.bytes();
            self.finished_bytes -= cached.finished_bytes();
        }
    }

    /// Lets go of what nobody has used since.
    pub(crate) fn expire(&mut self, before_ms: i64) {
        let old = self.by_offset.iter().filter(|(_, cached)| cached.used_ms < before_ms);
        let old: Vec<_> = old.map(|(key, _)| *key).collect();
        old.into_iter().for_each(|key| self.remove(key));
        self.readers.retain(|_, read_ms| *read_ms >= before_ms);
        if self.by_offset.is_empty() {
            self.ahead.clear();
        }
    }

    /// Forgets a queue that begins again.
    pub(crate) fn forget(&mut self, queue: QueueRef) {
        let keys = self.by_offset.range((queue, i64::MIN)..=(queue, i64::MAX));
        let keys: Vec<_> = keys.map(|(key, _)| *key).collect();
        keys.into_iter().for_each(|key| self.remove(key));
    }

    /// Bytes, chunks and messages.
    pub(crate) fn sizes(&self) -> (u64, u64, u64) {
        let messages = self.by_offset.values().map(|cached| cached.chunk.records.len() as u64);
        (self.bytes, self.by_offset.len() as u64, messages.sum())
    }

    pub(crate) fn note_reader(&mut self, queue: QueueRef, bytes: u64, now_ms: i64) {
        if bytes >= FIRST_BYTES / 2 {
            self.readers.insert(queue, now_ms);
        }
    }

    /// How much to read for who wants this offset.
    pub(crate) fn window(&self, queue: QueueRef, offset: i64, settings: &Settings) -> u64 {
        let bytes_max = settings.request_bytes_max().min(self.share(settings).max(FIRST_BYTES));
        match self.ahead.get(&queue) {
            Some((next, bytes)) if *next == offset => (bytes * 4).min(bytes_max),
            _ => FIRST_BYTES.min(bytes_max),
        }
    }
}

impl Cached {
    fn finished_bytes(&self) -> u64 {
        if matches!(self.rank, Rank::Finished(_)) { self.chunk.bytes() } else { 0 }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const QUEUE: QueueRef = QueueRef(0);
    /// Room for nine chunks.
    const BYTES_MAX: u64 = 900;

    fn chunk(first: i64) -> Arc<Chunk> {
        Arc::new(Chunk { first, end: first + 1, data: vec![0; 100].into(), records: Vec::new() })
    }

    fn filled(count: i64) -> Chunks {
        let mut chunks = Chunks::default();
        (0..count).for_each(|first| chunks.put(QUEUE, chunk(first), 0, BYTES_MAX));
        chunks
    }

    fn kept(chunks: &Chunks) -> Vec<i64> {
        chunks.by_offset.keys().map(|(_, first)| *first).collect()
    }

    #[test]
    fn what_was_read_to_its_end_goes_before_what_waits_for_its_reader() {
        let mut chunks = filled(9);
        chunks.finish(QUEUE, &chunk(5), 0);
        chunks.put(QUEUE, chunk(9), 0, BYTES_MAX);
        assert_eq!(kept(&chunks), [0, 1, 2, 3, 4, 6, 7, 8, 9]);
        chunks.get(QUEUE, 0, 0).unwrap();
        chunks.put(QUEUE, chunk(10), 0, BYTES_MAX);
        assert_eq!(kept(&chunks), [0, 1, 3, 4, 6, 7, 8, 9, 10], "its successor stays with it");
    }

    #[test]
    fn a_lone_reader_leaves_two_thirds_of_the_cache_unused() {
        let mut chunks = Chunks::default();
        for first in 0..20 {
            chunks.put(QUEUE, chunk(first), 0, BYTES_MAX);
            chunks.finish(QUEUE, &chunk(first), 0);
        }
        assert_eq!(kept(&chunks), [16, 17, 18, 19]);
        chunks.forget(QUEUE);
        assert_eq!((chunks.bytes, chunks.finished_bytes, chunks.by_rank.len()), (0, 0, 0));
    }

    #[test]
    fn requests_on_their_way_take_up_to_half_of_the_cache() {
        let mut chunks = filled(9);
        chunks.expect(200, BYTES_MAX);
        assert_eq!(chunks.bytes, 700);
        chunks.expect(10_000, BYTES_MAX);
        assert_eq!(chunks.bytes, 400);
        chunks.arrived(10_200);
        (9..20).for_each(|first| chunks.put(QUEUE, chunk(first), 0, BYTES_MAX));
        assert_eq!(chunks.bytes, BYTES_MAX);
    }
}
