//! A cache of the indexes and records that were recently read from the object store.

use std::collections::{BTreeMap, HashMap};
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use protocol::record::Record;

use crate::queue::QueueRef;
use crate::tier::cursors::{Cursors, PIECES_CACHED};
use crate::tier::manifest::Entry;
use crate::tier::object::Index;
use crate::tier::settings::Settings;

/// The size of a reader's first fetch. Each following sequential fetch is four times as large.
const FIRST_BYTES: u64 = 256 << 10;

/// Cached object indexes with the time of their last use. The size of an index grows with the
/// queues in its object.
#[derive(Debug, Default)]
pub(crate) struct Indexes(HashMap<ObjectId, (Arc<Index>, i64)>);

/// Limit (Tiered storage): Indexes of objects in memory. They do not count towards the read cache.
const INDEXES_MAX: usize = 64;

/// The log position, epoch and number of an object. A rewritten object has a new id and a new
/// index.
type ObjectId = (u64, u64, u64);

impl Indexes {
    pub(crate) fn get(&self, entry: &Entry) -> Option<Arc<Index>> {
        Some(self.0.get(&id(entry))?.0.clone())
    }

    /// Caches an index and marks it as used now.
    pub(crate) fn put(&mut self, entry: &Entry, index: Arc<Index>, now_ms: i64) {
        if self.0.len() >= INDEXES_MAX && !self.0.contains_key(&id(entry)) {
            let oldest = self.0.iter().min_by_key(|(_, (_, used_ms))| *used_ms);
            if let Some(oldest) = oldest.map(|(id, _)| *id) {
                self.0.remove(&oldest);
            }
        }
        self.0.insert(id(entry), (index, now_ms));
    }

    /// Evicts the indexes that have not been used since `before_ms`.
    pub(crate) fn expire(&mut self, before_ms: i64) {
        self.0.retain(|_, (_, used_ms)| *used_ms >= before_ms);
    }
}

fn id(entry: &Entry) -> ObjectId {
    (entry.position, entry.epoch, entry.number)
}

/// Records of one queue that were fetched together.
#[derive(Debug, Default)]
pub(crate) struct Chunk {
    /// The chunk covers the offsets `first..end`, including any without a message.
    pub(crate) first: i64,
    pub(crate) end: i64,
    pub(crate) data: Bytes,
    pub(crate) records: Vec<CachedRecord>,
    /// The offsets that must not be delivered, in ascending order.
    pub(crate) damage: Vec<Damage>,
}

/// Offsets of a chunk whose records are damaged.
#[derive(Clone, Debug)]
pub(crate) struct Damage {
    pub(crate) offsets: Range<i64>,
    /// The position of the record, if only its body is damaged. The chunk has such a record, and lacks the others.
    pub(crate) position: Option<u64>,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct CachedRecord {
    pub(crate) offset: i64,
    /// The number of queue offsets that the record takes.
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

    /// The damage of this record, if its body has a wrong checksum.
    pub(crate) fn damage(&self, record: &Record<'_>) -> Option<Damage> {
        let damage = Damage { offsets: self.offset..self.end(), position: Some(self.position) };
        record.check_body().is_err().then_some(damage)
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

    /// The first damage at or after an offset.
    pub(crate) fn damage_from(&self, offset: i64) -> Option<&Damage> {
        self.damage.iter().find(|damage| damage.offsets.end > offset)
    }

    /// The first of the damaged offsets that directly precede `offset`, or else `offset`.
    pub(crate) fn before_damage(&self, offset: i64) -> i64 {
        self.damage.iter().rfold(offset, |offset, Damage { offsets, position }| {
            if position.is_none() && offsets.end == offset { offsets.start } else { offset }
        })
    }

    pub(crate) fn bytes(&self) -> u64 {
        (self.data.len() + self.records.len() * size_of::<CachedRecord>()) as u64
    }
}

/// A queue, and the first offset of a chunk.
type Key = (QueueRef, i64);

/// The cache of chunks, by queue and first offset.
#[derive(Debug, Default)]
pub(crate) struct Chunks {
    by_offset: BTreeMap<Key, CacheEntry>,
    /// The eviction order. The first chunk is evicted next.
    by_rank: BTreeMap<Rank, Key>,
    uses: u64,
    bytes: u64,
    /// The total size of the cached chunks that their reader has read to the end.
    finished_bytes: u64,
    /// The total size of the object store requests in flight.
    expected_bytes: u64,
    /// The end offset and size of each queue's last fetch. A reader that continues at that offset
    /// gets a larger fetch.
    pub(crate) ahead: HashMap<QueueRef, (i64, u64)>,
    /// The queues that recently had a large fetch, with the time of that fetch. These queues share
    /// the cache equally.
    readers: HashMap<QueueRef, i64>,
    pub(crate) cursors: Cursors,
}

#[derive(Debug)]
struct CacheEntry {
    chunk: Arc<Chunk>,
    used_ms: i64,
    rank: Rank,
    /// Whether a reader has continued into this chunk from the previous one.
    is_entered: bool,
}

/// The eviction order of cached chunks: fully read chunks first, and within each kind the least
/// recently used.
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

        let key = *key;
        let chunk = cached.chunk.clone();
        // Also refresh the next chunk, so that data prefetched for a slow reader does not expire
        // unread.
        for key in [key, (queue, chunk.end)] {
            self.rank(key, Rank::Wanted, now_ms);
        }
        Some(chunk)
    }

    pub(crate) fn contains(&self, queue: QueueRef, first: i64) -> bool {
        self.by_offset.contains_key(&(queue, first))
    }

    fn rank(&mut self, key: Key, kind: fn(u64) -> Rank, now_ms: i64) {
        let Some(cached) = self.by_offset.get_mut(&key) else { return };

        self.uses += 1;
        self.by_rank.remove(&cached.rank);
        self.finished_bytes -= cached.finished_bytes();
        cached.rank = kind(self.uses);
        cached.used_ms = now_ms;
        self.finished_bytes += cached.finished_bytes();
        self.by_rank.insert(cached.rank, key);
    }

    /// Records a read of a chunk. Returns true the first time that a reader continues from the
    /// previous chunk, which is then marked as finished and kept only in case another consumer
    /// group reads it.
    pub(crate) fn enter(&mut self, queue: QueueRef, chunk: &Chunk, now_ms: i64) -> bool {
        let key = (queue, chunk.first);
        let mut backwards = self.by_offset.range_mut((queue, i64::MIN)..=key).rev();
        let (Some((at, cached)), Some((previous_key, before))) =
            (backwards.next(), backwards.next())
        else {
            return false;
        };

        if *at != key || before.chunk.end != chunk.first || cached.is_entered {
            return false;
        }

        cached.is_entered = true;
        let previous_key = *previous_key;
        self.rank(previous_key, Rank::Finished, now_ms);
        true
    }

    /// Whether the next chunk is not cached, and the cache is large enough to prefetch for all
    /// readers.
    pub(crate) fn lacks_next(&self, queue: QueueRef, chunk: &Chunk, settings: &Settings) -> bool {
        self.share(settings) >= FIRST_BYTES && !self.contains(queue, chunk.end)
    }

    /// The largest chunk size at which the readers do not evict each other's unread chunks.
    fn share(&self, settings: &Settings) -> u64 {
        settings.cache_bytes / (PIECES_CACHED * self.readers.len().max(1) as u64)
    }

    /// Reserves cache space for a response before it arrives, so that it counts against the memory
    /// limit.
    pub(crate) fn expect(&mut self, bytes: u64, bytes_max: u64) {
        self.expected_bytes += bytes;
        self.make_room(bytes_max);
    }

    /// Releases the reservation of a request that has succeeded or failed.
    pub(crate) fn arrived(&mut self, bytes: u64) {
        self.expected_bytes -= bytes;
    }

    pub(crate) fn put(&mut self, queue: QueueRef, chunk: Arc<Chunk>, now_ms: i64, bytes_max: u64) {
        let key = (queue, chunk.first);
        self.remove(key);

        self.uses += 1;
        self.bytes += chunk.bytes();
        let rank = Rank::Wanted(self.uses);
        self.by_rank.insert(rank, key);
        self.by_offset.insert(key, CacheEntry { chunk, used_ms: now_ms, rank, is_entered: false });
        self.make_room(bytes_max);
    }

    /// Evicts chunks to fit the limit. The last chunk always stays, because the reader that fetched
    /// it still needs it.
    fn make_room(&mut self, bytes_max: u64) {
        // Reservations take at most half of the cache, so that hanging requests cannot evict
        // everything.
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

    /// Evicts the chunks that have not been used since `before_ms`.
    pub(crate) fn expire(&mut self, before_ms: i64) {
        let old = self.by_offset.iter().filter(|(_, cached)| cached.used_ms < before_ms);
        let old: Vec<_> = old.map(|(key, _)| *key).collect();
        for key in old {
            self.remove(key);
        }
        self.readers.retain(|_, read_ms| *read_ms >= before_ms);
        if self.by_offset.is_empty() {
            self.ahead.clear();
        }
    }

    /// Evicts all chunks of a queue that was reset.
    pub(crate) fn forget(&mut self, queue: QueueRef) {
        let keys = self.by_offset.range((queue, i64::MIN)..=(queue, i64::MAX));
        let keys: Vec<_> = keys.map(|(key, _)| *key).collect();
        for key in keys {
            self.remove(key);
        }
    }

    /// The number of cached bytes, chunks and messages.
    pub(crate) fn sizes(&self) -> (u64, u64, u64) {
        let messages = self.by_offset.values().map(|cached| cached.chunk.records.len() as u64);
        (self.bytes, self.by_offset.len() as u64, messages.sum())
    }

    pub(crate) fn note_reader(&mut self, queue: QueueRef, bytes: u64, now_ms: i64) {
        if bytes >= FIRST_BYTES / 2 {
            self.readers.insert(queue, now_ms);
        }
    }

    /// The number of bytes to fetch for a read at `offset`.
    pub(crate) fn window(&self, queue: QueueRef, offset: i64, settings: &Settings) -> u64 {
        let bytes_max = settings.request_bytes_max().min(self.share(settings).max(FIRST_BYTES));
        match self.ahead.get(&queue) {
            Some((next, bytes)) if *next == offset => (bytes * 4).min(bytes_max),
            _ => FIRST_BYTES.min(bytes_max),
        }
    }
}

impl CacheEntry {
    fn finished_bytes(&self) -> u64 {
        if matches!(self.rank, Rank::Finished(_)) { self.chunk.bytes() } else { 0 }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tier::object::pack;

    const QUEUE: QueueRef = QueueRef(0);
    /// Room for nine chunks.
    const BYTES_MAX: u64 = 900;

    fn chunk(first: i64) -> Arc<Chunk> {
        Arc::new(Chunk { first, end: first + 1, data: vec![0; 100].into(), ..Chunk::default() })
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
    fn what_a_reader_has_left_goes_before_what_waits_for_its_reader() {
        let mut chunks = filled(9);
        assert_eq!([6, 6, 0].map(|at| chunks.enter(QUEUE, &chunk(at), 0)), [true, false, false]);
        chunks.put(QUEUE, chunk(9), 0, BYTES_MAX);
        assert_eq!(kept(&chunks), [0, 1, 2, 3, 4, 6, 7, 8, 9]);
        chunks.get(QUEUE, 0, 0).unwrap();
        chunks.put(QUEUE, chunk(10), 0, BYTES_MAX);
        assert_eq!(kept(&chunks), [0, 1, 3, 4, 6, 7, 8, 9, 10], "its successor stays with it");
    }

    #[test]
    fn what_a_reader_has_left_takes_about_a_third_of_the_cache() {
        let mut chunks = Chunks::default();
        for first in 0..20 {
            chunks.put(QUEUE, chunk(first), 0, BYTES_MAX);
            assert_eq!(chunks.enter(QUEUE, &chunk(first), 0), first > 0);
        }
        assert_eq!(kept(&chunks), [15, 16, 17, 18, 19]);
        chunks.forget(QUEUE);
        assert_eq!((chunks.bytes, chunks.finished_bytes, chunks.by_rank.len()), (0, 0, 0));
    }

    #[test]
    fn an_index_stays_while_it_is_used_and_few_others_are() {
        let mut nothing = |_: &[u8]| Ok(());
        let index = Arc::new(pack(&[], 0, &mut |_, _| 1, &mut nothing).unwrap().index);
        let entry = |position| Entry { position, ..Entry::default() };
        let mut indexes = Indexes::default();
        for (now_ms, position) in (0..).zip((0..64).chain([0, 64])) {
            indexes.put(&entry(position), index.clone(), now_ms);
        }
        assert_eq!([0, 1, 2].map(|at| indexes.get(&entry(at)).is_some()), [true, false, true]);
        indexes.expire(64);
        assert_eq!(indexes.0.len(), 2);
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
