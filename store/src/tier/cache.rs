//! Indexes and records of objects that were read lately.

use std::collections::{BTreeMap, HashMap, HashSet};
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

/// Records that were read, by queue and first offset.
#[derive(Debug, Default)]
pub(crate) struct Chunks {
    pub(crate) by_offset: BTreeMap<(QueueRef, i64), (Arc<Chunk>, i64)>,
    pub(crate) bytes: u64,
    /// Where the last piece of a queue ended, and its size: who goes on there gets a larger one.
    pub(crate) ahead: HashMap<QueueRef, (i64, u64)>,
    /// For whom a large piece was read, and when: they share the memory.
    readers: HashMap<QueueRef, i64>,
    /// Pieces whose successor was read ahead, or is being read.
    continued: HashSet<(QueueRef, i64)>,
    pub(crate) cursors: Cursors,
}

impl Chunks {
    pub(crate) fn get(&mut self, queue: QueueRef, offset: i64, now_ms: i64) -> Option<Arc<Chunk>> {
        let (key, (chunk, used_ms)) = self.by_offset.range_mut(..=(queue, offset)).next_back()?;
        if key.0 != queue || chunk.end <= offset {
            return None;
        }
        *used_ms = now_ms;
        let chunk = chunk.clone();
        // What was read ahead for a slow reader must not expire before its turn.
        if let Some((_, used_ms)) = self.by_offset.get_mut(&(queue, chunk.end)) {
            *used_ms = now_ms;
        }
        Some(chunk)
    }

    /// Whether the caller is to read the piece behind this one ahead. That is for a reader who came from the piece
    /// before, while there is room for the pieces of all readers.
    pub(crate) fn claim_next(
        &mut self,
        queue: QueueRef,
        chunk: &Chunk,
        settings: &Settings,
    ) -> bool {
        let key = (queue, chunk.first);
        let before = self.by_offset.range((queue, i64::MIN)..key).next_back();
        before.is_some_and(|(_, (before, _))| before.end == chunk.first)
            && self.share(settings) >= FIRST_BYTES
            && self.by_offset.contains_key(&key)
            && !self.by_offset.contains_key(&(queue, chunk.end))
            && self.continued.insert(key)
    }

    /// Larger pieces than this would push each other out unread.
    fn share(&self, settings: &Settings) -> u64 {
        settings.cache_bytes / (PIECES_CACHED * self.readers.len().max(1) as u64)
    }

    pub(crate) fn put(&mut self, queue: QueueRef, chunk: Arc<Chunk>, now_ms: i64, bytes_max: u64) {
        self.bytes += chunk.bytes();
        if let Some((old, _)) = self.by_offset.insert((queue, chunk.first), (chunk, now_ms)) {
            self.bytes -= old.bytes();
        }
        while self.bytes > bytes_max && self.by_offset.len() > 1 {
            let oldest = self.by_offset.iter().min_by_key(|(_, (_, used_ms))| *used_ms);
            let Some(key) = oldest.map(|(key, _)| *key) else { return };
            self.remove(key);
        }
    }

    fn remove(&mut self, key: (QueueRef, i64)) {
        self.continued.remove(&key);
        if let Some((chunk, _)) = self.by_offset.remove(&key) {
            self.bytes -= chunk.bytes();
        }
    }

    /// Lets go of what nobody has used since.
    pub(crate) fn expire(&mut self, before_ms: i64) {
        let old = self.by_offset.iter().filter(|(_, (_, used_ms))| *used_ms < before_ms);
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
