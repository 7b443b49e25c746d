//! Consume queues, which map offsets to messages. Each entry is called a unit. The newest units of a queue (its tail) are
//! in memory, and earlier ones are in extents of files that all queues share.

pub(crate) mod backlog;
pub(crate) mod deletion;
pub(crate) mod files;
pub(crate) mod index_fields;
mod kafka_batches;
pub(crate) mod light;
mod lookup;
mod offsets;
mod purge;
mod seal;
pub(crate) mod sizes;
mod tail;
mod times;

use std::collections::HashMap;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU32, AtomicU64, AtomicUsize, Ordering};

use parking_lot::{Mutex, RwLock};
use protocol::record::{JavaHash, key_prefix};

use crate::error::TooManyQueues;
pub(crate) use tail::{Place, Tail};

/// The size of a queue entry in bytes: log position (8), message size (4), tags code (8).
pub const UNIT: usize = 20;

/// The top 16 bits of the tags code in the entry of a Kafka batch. No hash and no delivery time has them.
const KAFKA_BATCH_MARK: i64 = 0x4B42;

/// The topic whose queue entries hold the delivery time instead of the tags hash.
pub(crate) const SCHEDULE_TOPIC: &str = "SCHEDULE_TOPIC_XXXX";

/// A handle to a queue. It stays valid while the store is open, even if the topic is deleted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct QueueRef(pub(crate) u32);

impl QueueRef {
    /// A dense index for the caller's own per-queue tables.
    pub fn index(self) -> usize {
        self.0 as usize
    }
}

/// A consume queue entry: the log position, size and tags hash of one message.
///
/// A Kafka batch has one entry for all its offsets. Its tags code is no hash, but a mark (16 bits), the number of
/// offsets (16 bits) and the low 32 bits of the first offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Unit {
    pub position: u64,
    pub size: u32,
    pub tags_code: i64,
}

impl Unit {
    /// The queue entry for an offset without a message. RocketMQ pads the start of its first queue file with such
    /// entries.
    pub const HOLE: Unit = Unit { position: 0, size: i32::MAX as u32, tags_code: 0 };

    /// The entry of a Kafka batch that has `count` messages.
    pub fn kafka_batch(position: u64, size: u32, first_offset: i64, count: u16) -> Unit {
        Unit { position, size, tags_code: kafka_batch_code(first_offset, count) }
    }

    #[inline]
    pub fn is_kafka_batch(&self) -> bool {
        self.tags_code >> 48 == KAFKA_BATCH_MARK
    }

    /// The number of offsets that the entry stands for: 1, except for a Kafka batch.
    #[inline]
    pub fn offsets(&self) -> u32 {
        if self.is_kafka_batch() { u32::from((self.tags_code >> 32) as u16).max(1) } else { 1 }
    }

    /// The first offset of the entry, given any of its offsets.
    pub fn first_offset(&self, offset: i64) -> i64 {
        let index = (offset as u32).wrapping_sub(self.tags_code as u32);
        // Even a damaged entry contains the offset, so a reader never moves backwards.
        offset - i64::from(index.min(self.offsets() - 1))
    }

    /// The entry as it concerns the message at `offset`. In a Kafka batch, that message has its own position, and its
    /// tag is not known.
    pub fn of_message(self, offset: i64) -> Unit {
        if !self.is_kafka_batch() {
            return self;
        }
        let index = (offset - self.first_offset(offset)).cast_unsigned();
        Unit { position: self.position + index, size: self.size, tags_code: 0 }
    }

    pub fn encode(&self) -> [u8; UNIT] {
        let mut bytes = [0; UNIT];
        bytes[..8].copy_from_slice(&self.position.to_be_bytes());
        bytes[8..12].copy_from_slice(&self.size.to_be_bytes());
        bytes[12..].copy_from_slice(&self.tags_code.to_be_bytes());
        bytes
    }

    pub fn decode(bytes: &[u8; UNIT]) -> Unit {
        let (position, rest) = bytes.split_first_chunk().expect("20 bytes");
        let (size, tags_code) = rest.split_first_chunk().expect("12 bytes");
        Unit {
            position: u64::from_be_bytes(*position),
            size: u32::from_be_bytes(*size),
            tags_code: i64::from_be_bytes(tags_code.try_into().expect("8 bytes")),
        }
    }

    pub fn is_hole(&self) -> bool {
        *self == Unit::HOLE
    }
}

pub(crate) fn kafka_batch_code(first_offset: i64, count: u16) -> i64 {
    (KAFKA_BATCH_MARK << 48) | (i64::from(count) << 32) | i64::from(first_offset as u32)
}

/// The number of offsets that the Kafka batches among these encoded entries have after their first.
pub(crate) fn extra_offsets(bytes: &[u8]) -> usize {
    units(bytes).map(|unit| unit.offsets() as usize - 1).sum()
}

/// Decodes the complete queue entries in `bytes`.
pub(crate) fn units(
    bytes: &[u8],
) -> impl DoubleEndedIterator<Item = Unit> + ExactSizeIterator + '_ {
    bytes.as_chunks::<UNIT>().0.iter().map(Unit::decode)
}

#[derive(Debug)]
pub(crate) struct Topic {
    pub(crate) name: Box<str>,
    pub(crate) key_prefix: JavaHash,
    pub(crate) is_schedule: bool,
    /// Whether its messages enter the key index. The state of Kafka's clients is read only through
    /// the keys of compaction.
    pub(crate) is_indexed: bool,
}

impl Topic {
    pub(crate) fn new(name: &str) -> Topic {
        Topic {
            name: name.into(),
            key_prefix: key_prefix(name),
            is_schedule: name == SCHEDULE_TOPIC,
            is_indexed: !protocol::kafka::has_client_state(name),
        }
    }
}

#[derive(Debug)]
pub(crate) struct Queue {
    pub(crate) topic: u32,
    pub(crate) queue_id: i32,
    /// The offset of the next message. Written only under the log lock.
    pub(crate) next: AtomicI64,
    /// The offset after the last message that is visible to readers.
    pub(crate) max: AtomicI64,
    /// Whether the queue has changes that are not yet in the state file.
    pub(crate) dirty: AtomicBool,
    /// Whether appends to the queue are refused. Written only under the log lock.
    pub(crate) is_sealed: AtomicBool,
    /// Batches that were begun before this value of `Core::fences` are refused. Written only under
    /// the log lock.
    pub(crate) fence: AtomicU64,
    pub(crate) state: Mutex<State>,
}

/// The `file_id` of a queue that is not yet in the state file.
pub(crate) const UNKNOWN: u32 = u32::MAX;

/// The entries of a queue: earlier ones in queue files (extents), then the newest in memory (the tail). The offsets may
/// have gaps where a large part of the log is damaged.
#[derive(Debug)]
pub(crate) struct State {
    pub(crate) min: i64,
    /// The queue's oldest offset in the object store, or `i64::MAX` if there is none.
    pub(crate) remote_min: i64,
    /// The same for the kept files.
    pub(crate) kept_min: i64,
    /// The messages before this offset are still stored, but cannot be read.
    pub(crate) purged: i64,
    /// The queue's minimum offset as last saved in the state file.
    pub(crate) saved_min: i64,
    /// The offset of the first queue entry that is still in memory.
    pub(crate) tail_base: i64,
    pub(crate) tail: Tail,
    pub(crate) extents: Vec<files::Extent>,
    /// Queue entries before this offset are in the state file.
    pub(crate) saved: i64,
    /// The number of the queue in the state file.
    pub(crate) file_id: u32,
    /// A counter that is incremented when the queue is reset, truncated or skips a gap, to invalidate concurrent changes.
    pub(crate) generation: u32,
    /// The log position of a topic deletion that is not yet in the state file.
    pub(crate) reset_at: Option<u64>,
    pub(crate) batch_ends: BatchEnds,
    /// The same as last saved in the state file.
    pub(crate) saved_batch_ends: BatchEnds,
}

/// The offsets from which a queue has no Kafka batch. They outlast the entries, because the messages may move to a
/// kept file or an object.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct BatchEnds {
    /// The offset after the last batch that has entered the queue.
    pub(crate) entered: i64,
    /// The end of the last offsets that the queue has skipped. Messages outside the log may have them, in any form.
    pub(crate) skipped: i64,
}

impl Default for State {
    fn default() -> Self {
        State {
            min: 0,
            remote_min: i64::MAX,
            kept_min: i64::MAX,
            purged: 0,
            saved_min: 0,
            tail_base: 0,
            tail: Tail::default(),
            extents: Vec::new(),
            saved: 0,
            file_id: UNKNOWN,
            generation: 0,
            reset_at: None,
            batch_ends: BatchEnds::default(),
            saved_batch_ends: BatchEnds::default(),
        }
    }
}

impl State {
    /// The oldest readable offset, on the local disk or in the object store.
    pub(crate) fn oldest(&self) -> i64 {
        self.min.min(self.remote_min).min(self.kept_min).max(self.purged_end())
    }

    /// The offset after the last purged message.
    pub(crate) fn purged_end(&self) -> i64 {
        self.purged.min(self.end())
    }

    /// Offset of the oldest queue entry that is kept.
    pub(crate) fn first(&self) -> i64 {
        self.extents.first().map_or(self.tail_base, |extent| extent.base)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.extents.is_empty() && self.tail.is_empty()
    }

    /// Whether the queue has changes that are not yet in the state file.
    pub(crate) fn has_unsaved(&self) -> bool {
        self.reset_at.is_some()
            || self.saved < self.end()
            || self.saved_min < self.min
            || self.saved_batch_ends != self.batch_ends
    }

    /// Adds a record that has this many offsets to the tail. Returns the number of new entries.
    #[inline]
    pub(crate) fn enter(&mut self, unit: Unit, offsets: u16) -> usize {
        if unit.is_kafka_batch() {
            self.tail.push_kafka_batch(unit);
            self.batch_ends.entered = self.end();
            return 1;
        }

        // A batch of RocketMQ repeats its entry, which is the form that release 0.5.0 reads.
        (0..offsets).for_each(|_| self.tail.push(unit));
        offsets.into()
    }

    /// The offset after the first `entries` of the tail.
    pub(crate) fn offset_after(&self, entries: usize) -> i64 {
        self.tail_base + self.tail.offsets_of(entries) as i64
    }

    /// The place in the tail of the entry that has `offset`, or the nearest end of the tail.
    #[inline]
    pub(crate) fn find(&self, offset: i64) -> Place {
        self.tail.find(usize::try_from(offset.saturating_sub(self.tail_base)).unwrap_or(0))
    }

    /// Replaces the oldest in-memory queue entries with their range in a queue file. Returns how many were replaced.
    pub(crate) fn move_to_extent(&mut self, extent: files::Extent) -> usize {
        let count = self.find(extent.end()).entries;
        self.tail.drop_front(count);
        self.tail_base = extent.end();
        self.extents.push(extent);
        count
    }

    pub(crate) fn end(&self) -> i64 {
        self.tail_base + self.tail.offsets() as i64
    }
}

/// Counts the memory used by the in-memory entries of all queues.
#[derive(Debug, Default)]
pub(crate) struct Tails(AtomicUsize);

impl Tails {
    pub(crate) fn bytes(&self) -> usize {
        self.0.load(Ordering::Relaxed) * UNIT
    }

    pub(crate) fn add(&self, units: usize) {
        self.0.fetch_add(units, Ordering::Relaxed);
    }

    pub(crate) fn sub(&self, units: usize) {
        self.0.fetch_sub(units, Ordering::Relaxed);
    }
}

/// All queues, indexed by name and by number.
#[derive(Debug)]
pub(crate) struct Table {
    names: RwLock<HashMap<Box<str>, TopicQueues>>,
    topics: Slab<Topic>,
    queues: Slab<Queue>,
    max: u32,
}

#[derive(Debug)]
struct TopicQueues {
    topic: u32,
    /// The topic's queues as sorted pairs of queue id and index in the queue table.
    queues: Vec<(i32, u32)>,
}

impl Table {
    pub(crate) fn new(max: u32) -> Table {
        let max = max.min(Slab::<Queue>::CAPACITY);
        Table { names: RwLock::default(), topics: Slab::new(), queues: Slab::new(), max }
    }

    pub(crate) fn find(&self, topic: &str, queue_id: i32) -> Option<QueueRef> {
        let names = self.names.read();
        let queues = &names.get(topic)?.queues;
        let at = queues.binary_search_by_key(&queue_id, |(id, _)| *id).ok()?;
        Some(QueueRef(queues[at].1))
    }

    pub(crate) fn intern(&self, topic: &str, queue_id: i32) -> Result<QueueRef, TooManyQueues> {
        if let Some(found) = self.find(topic, queue_id) {
            return Ok(found);
        }
        let mut names = self.names.write();
        if self.queues.len() >= self.max {
            return Err(TooManyQueues { max: self.max });
        }
        if !names.contains_key(topic) {
            let named =
                TopicQueues { topic: self.topics.push(Topic::new(topic)), queues: Vec::new() };
            names.insert(topic.into(), named);
        }
        let named = names.get_mut(topic).expect("just inserted");
        let at = match named.queues.binary_search_by_key(&queue_id, |(id, _)| *id) {
            Ok(at) => return Ok(QueueRef(named.queues[at].1)),
            Err(at) => at,
        };
        let number = self.queues.push(Queue {
            topic: named.topic,
            queue_id,
            next: AtomicI64::new(0),
            max: AtomicI64::new(0),
            dirty: AtomicBool::new(false),
            is_sealed: AtomicBool::new(false),
            fence: AtomicU64::new(0),
            state: Mutex::default(),
        });
        named.queues.insert(at, (queue_id, number));
        Ok(QueueRef(number))
    }

    pub(crate) fn queue(&self, queue: QueueRef) -> &Queue {
        self.queues.get(queue.0).expect("a queue reference is made by interning")
    }

    pub(crate) fn topic(&self, queue: &Queue) -> &Topic {
        self.topics.get(queue.topic).expect("a queue's topic is interned before it")
    }

    pub(crate) fn all(&self) -> impl Iterator<Item = (QueueRef, &Queue)> {
        (0..self.queues.len()).map(|number| (QueueRef(number), self.queue(QueueRef(number))))
    }

    pub(crate) fn len(&self) -> u32 {
        self.queues.len()
    }

    pub(crate) fn of_topic(&self, topic: &str) -> Vec<(i32, QueueRef)> {
        let names = self.names.read();
        let queues = names.get(topic).map_or(&[][..], |named| &named.queues);
        queues.iter().map(|(id, number)| (*id, QueueRef(*number))).collect()
    }

    pub(crate) fn topics(&self) -> Vec<Box<str>> {
        self.topics_with("")
    }

    pub(crate) fn topics_with(&self, prefix: &str) -> Vec<Box<str>> {
        let names = self.names.read();
        names.keys().filter(|name| name.starts_with(prefix)).cloned().collect()
    }
}

/// The queues of the last records of a log. Producers rotate through the queues of a topic, so one entry would not do.
#[derive(Debug, Default)]
pub(crate) struct RecentQueues([Option<QueueRef>; 16]);

impl RecentQueues {
    /// Like [`Table::intern`], but a recent queue needs neither a lock nor a hash.
    pub(crate) fn intern(
        &mut self,
        table: &Table,
        topic: &str,
        queue_id: i32,
    ) -> Result<QueueRef, TooManyQueues> {
        let index = queue_id.cast_unsigned() as usize % self.0.len();
        let is_wanted =
            |queue: &Queue| queue.queue_id == queue_id && *table.topic(queue).name == *topic;
        match self.0[index] {
            Some(recent) if is_wanted(table.queue(recent)) => Ok(recent),
            _ => Ok(*self.0[index].insert(table.intern(topic, queue_id)?)),
        }
    }
}

/// An append-only list whose elements never move, so it can be read without a lock.
#[derive(Debug)]
struct Slab<T> {
    chunks: Box<[OnceLock<Chunk<T>>]>,
    len: AtomicU32,
}

type Chunk<T> = Box<[OnceLock<T>]>;

const CHUNK: u32 = 1024;
const CHUNKS: u32 = 8192;

impl<T> Slab<T> {
    const CAPACITY: u32 = CHUNK * CHUNKS;

    fn new() -> Slab<T> {
        Slab { chunks: (0..CHUNKS).map(|_| OnceLock::new()).collect(), len: AtomicU32::new(0) }
    }

    fn len(&self) -> u32 {
        self.len.load(Ordering::Acquire)
    }

    fn get(&self, number: u32) -> Option<&T> {
        let chunk = self.chunks.get((number / CHUNK) as usize)?.get()?;
        chunk[(number % CHUNK) as usize].get()
    }

    /// The caller holds the write lock of the table, so only one thread pushes at a time.
    fn push(&self, value: T) -> u32 {
        let number = self.len.load(Ordering::Relaxed);
        let chunk = self.chunks[(number / CHUNK) as usize]
            .get_or_init(|| (0..CHUNK).map(|_| OnceLock::new()).collect());
        let fresh = chunk[(number % CHUNK) as usize].set(value).is_ok();
        assert!(fresh, "each number is assigned once");
        self.len.store(number + 1, Ordering::Release);
        number
    }
}
