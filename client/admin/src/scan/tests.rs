//! Compares the reader and the search by time with a model, on random queues in memory.

use std::net::SocketAddr;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicI64, AtomicUsize};

use futures_util::FutureExt as _;
use protocol::body::MessageQueue;
use protocol::record::Record;
use protocol::reply::ReplyCode;
use protocol::{archives, properties};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use super::Direction::{Backward, Forward};
use super::{Batch, Direction, ReadOptions, Reader, Response, Source, offset_at};

/// A pull skips a gap of this length at once, as after `store restore`. It passes a shorter gap offset by offset.
const LONG_GAP: i64 = 100;
/// The offsets that one pull examines.
const SCAN_MAX: i64 = 64;
/// A copy is stored this much later than its original.
const COPY_DELAY_MS: i64 = 40;

struct Entry {
    offset: i64,
    original_ms: i64,
    tag: &'static str,
    bytes: Vec<u8>,
}

/// The queue of an archive.
struct Memory {
    name: MessageQueue,
    entries: Vec<Entry>,
    /// Earlier offsets are deleted.
    min: AtomicI64,
    max: i64,
    long_gaps: usize,
    pull_messages_max: usize,
    pulls: AtomicUsize,
}

fn seeded() -> StdRng {
    let seed = std::env::var("FERROMQ_SEED").map_or(1, |seed| seed.parse().unwrap());
    println!("FERROMQ_SEED={seed}");
    StdRng::seed_from_u64(seed)
}

fn entry(topic: &str, offset: i64, original_ms: i64, tag: &'static str, size: usize) -> Entry {
    let host = SocketAddr::from(([127, 0, 0, 1], 1));
    let body = vec![0; size];
    let original = Record {
        body_crc: 0,
        queue_id: 0,
        flag: 0,
        queue_offset: offset,
        physical_offset: offset,
        sys_flag: 0,
        born_timestamp: 0,
        born_host: host,
        store_timestamp: original_ms,
        store_host: host,
        reconsume_times: 0,
        prepared_transaction_offset: 0,
        body: &body,
        topic: "bus",
        properties: b"",
    };
    let mut marks = properties::encode([("TAGS", tag)]);
    let mut bytes = Vec::new();
    archives::mark(&mut marks, &original);
    let store_timestamp = original_ms + COPY_DELAY_MS;
    Record { topic, properties: &marks, store_timestamp, ..original }
        .encode_into(&mut bytes)
        .unwrap();
    Entry { offset, original_ms, tag, bytes }
}

impl Memory {
    /// Gaps can be at the start, in the middle and at the end.
    fn random(random: &mut StdRng, has_gaps: bool) -> Arc<Self> {
        let topic = archives::topic("audit", 1);
        let count = random.random_range(0..500);
        let gaps = if has_gaps { random.random_range(0..4) } else { 0 };
        let mut places = Vec::new();
        for _ in 0..gaps {
            places.push([0, random.random_range(0..=count), count][random.random_range(0..3)]);
        }
        let holes = if has_gaps && random.random_bool(0.5) { 0.2 } else { 0.0 };
        let mut entries = Vec::new();
        let mut max = 0;
        let mut ms = 0;
        for index in 0..=count {
            if places.contains(&index) {
                max += LONG_GAP << random.random_range(0..34);
            } else if random.random_bool(holes) {
                max += random.random_range(1..LONG_GAP);
            }
            if index < count {
                let tag = if random.random_bool(0.1) { "rare" } else { "usual" };
                let size = if random.random_bool(0.02) { 5000 } else { 10 };
                ms += random.random_range(0..2);
                entries.push(entry(&topic, max, ms, tag, size));
                max += 1;
            }
        }
        Arc::new(Self {
            name: MessageQueue::new(topic, "broker-a", 0),
            entries,
            min: 0.into(),
            max,
            long_gaps: gaps,
            pull_messages_max: [1, 5, 32, 1024][random.random_range(0..4)],
            pulls: 0.into(),
        })
    }

    /// The offset of a random message, or the end.
    fn any_offset(&self, random: &mut StdRng) -> i64 {
        self.entries
            .get(random.random_range(0..=self.entries.len()))
            .map_or(self.max, |it| it.offset)
    }

    fn expected(&self, offsets: &Range<i64>, tags: &str, direction: Direction) -> Vec<i64> {
        let wanted = |it: &&Entry| offsets.contains(&it.offset) && ["*", it.tag].contains(&tags);
        let mut found = Vec::from_iter(self.entries.iter().filter(wanted).map(|it| it.offset));
        if direction == Backward {
            found.reverse();
        }
        found
    }

    fn batch(&self, mut next: i64, messages: usize, tags: &str) -> Batch {
        let min = self.min.load(Relaxed);
        if next < min {
            return Batch { records: Vec::new().into(), next: min, is_deleted: true };
        }
        let mut records = Vec::new();
        let mut found = 0;
        for _ in 0..SCAN_MAX {
            if next == self.max || found == messages.min(self.pull_messages_max) {
                break;
            }
            let index = self.entries.partition_point(|it| it.offset < next);
            let gap_start = index.checked_sub(1).map_or(0, |it| self.entries[it].offset + 1);
            let gap_end = self.entries.get(index).map_or(self.max, |it| it.offset);
            if next < gap_end {
                next = if gap_end - gap_start >= LONG_GAP { gap_end } else { next + 1 };
                continue;
            }
            if ["*", self.entries[index].tag].contains(&tags) {
                records.extend_from_slice(&self.entries[index].bytes);
                found += 1;
            }
            next += 1;
        }
        Batch { records: records.into(), next, is_deleted: false }
    }
}

impl Source for Memory {
    fn queue(&self) -> &MessageQueue {
        &self.name
    }

    fn pull<'a>(&'a self, offset: i64, messages: i32, tags: &'a str) -> Response<'a, Batch> {
        assert!(offset < self.max && messages > 0, "a pull of {messages} from {offset}");
        assert!(self.pulls.fetch_add(1, Relaxed) < 100_000, "the pulls do not end");
        Box::pin(async move { Ok(self.batch(offset, messages as usize, tags)) })
    }

    fn offset_at(&self, at_ms: i64) -> Response<'_, i64> {
        let earlier = self.entries.iter().rfind(|it| it.original_ms + COPY_DELAY_MS < at_ms);
        let offset = earlier.map_or(0, |it| it.offset + 1);
        Box::pin(async move { Ok(offset) })
    }
}

/// A queue whose pulls end before one offset, and fail at it.
struct Damaged {
    queue: Arc<Memory>,
    offset: i64,
}

impl Source for Damaged {
    fn queue(&self) -> &MessageQueue {
        self.queue.queue()
    }

    fn pull<'a>(&'a self, offset: i64, messages: i32, tags: &'a str) -> Response<'a, Batch> {
        match i32::try_from(self.offset - offset).unwrap() {
            0 => Box::pin(async { Err(crate::Error::refusal(ReplyCode::SystemError, "damaged")) }),
            intact @ 1.. => self.queue.pull(offset, messages.min(intact), tags),
            _ => self.queue.pull(offset, messages, tags),
        }
    }

    fn offset_at(&self, at_ms: i64) -> Response<'_, i64> {
        self.queue.offset_at(at_ms)
    }
}

fn random_options(random: &mut StdRng) -> ReadOptions {
    ReadOptions {
        tags: ["*", "rare", "none"][random.random_range(0..3)].into(),
        chunk_bytes: [500, 8000, 1 << 20][random.random_range(0..3)],
        ..[Forward, Backward][random.random_range(0..2)].into()
    }
}

fn now<T>(future: impl Future<Output = Result<T, crate::Error>>) -> T {
    future.now_or_never().expect("a queue in memory never waits").unwrap()
}

#[test]
fn chunks_cover_a_range_once_and_in_order_within_their_size_and_with_few_pulls() {
    let mut random = seeded();
    for _ in 0..400 {
        let queue = Memory::random(&mut random, true);
        let options = random_options(&mut random);
        let mut unread = match random.random_bool(0.5) {
            true => 0..queue.max,
            false => queue.any_offset(&mut random)..queue.any_offset(&mut random),
        };
        let mut reader = Reader::new(queue.clone(), unread.clone(), options.clone());
        let largest = queue.entries.iter().map(|it| it.bytes.len()).max().unwrap_or(0);
        let pull_bytes_max = largest * queue.pull_messages_max.min(SCAN_MAX as usize);
        while let Some(chunk) = now(reader.next_chunk()) {
            let found = Vec::from_iter(chunk.records.iter().map(|it| it.offset));
            assert_eq!(found, queue.expected(&chunk.offsets, &options.tags, options.direction));
            assert!(chunk.pulled_bytes <= 2 * options.chunk_bytes + pull_bytes_max);
            assert!(!chunk.has_deleted);
            let Range { start, end } = chunk.offsets;
            match options.direction {
                _ if start == end => {}
                Forward => assert_eq!(std::mem::replace(&mut unread.start, end), start),
                Backward => assert_eq!(std::mem::replace(&mut unread.end, start), end),
            }
        }
        assert!(unread.is_empty(), "{unread:?} was not read");
        let pulls = queue.pulls.load(Relaxed);
        let messages = queue.entries.len();
        let factor = if options.direction == Forward { 2 } else { 5 };
        let pulls_max = factor * (messages + 50 * queue.long_gaps + 10);
        assert!(pulls <= pulls_max, "{pulls} pulls for {messages} messages with {options:?}");
    }
}

#[test]
fn a_gap_of_a_trillion_offsets_takes_few_pulls_and_does_not_use_up_the_offset_limit() {
    let topic = archives::topic("audit", 1);
    let queue = Arc::new(Memory {
        entries: (0..3000).map(|offset| entry(&topic, offset, offset, "usual", 10)).collect(),
        name: MessageQueue::new(topic, "broker-a", 0),
        min: 0.into(),
        max: 1 << 40,
        long_gaps: 1,
        pull_messages_max: 1024,
        pulls: 0.into(),
    });
    let options = ReadOptions { chunk_bytes: 8000, offsets_max: 100, ..Backward.into() };
    let mut messages = Reader::new(queue.clone(), 0..queue.max, options).messages();
    let found =
        Vec::from_iter(std::iter::from_fn(|| now(messages.next())).map(|it| it.queue_offset));
    assert!((1..1000).contains(&found.len()), "{} messages", found.len());
    assert!(found.iter().copied().eq((0..3000).rev().take(found.len())));
    assert!(queue.pulls.load(Relaxed) <= 150, "{:?} pulls", queue.pulls);
}

#[test]
fn a_deletion_is_reported_and_hides_no_remaining_message() {
    let mut random = seeded();
    for _ in 0..400 {
        let queue = Memory::random(&mut random, true);
        let options = random_options(&mut random);
        let mut reader = Reader::new(queue.clone(), 0..queue.max, options.clone());
        let min = queue.any_offset(&mut random);
        let mut found = Vec::new();
        let mut is_reported = false;
        while let Some(chunk) = now(reader.next_chunk()) {
            found.extend(chunk.records.iter().map(|it| it.offset));
            is_reported |= chunk.has_deleted;
            if random.random_bool(0.3) {
                queue.min.store(min, Relaxed);
            }
        }
        let expected =
            |start| queue.expected(&(start..queue.max), &options.tags, options.direction);
        assert!(is_reported || found == expected(0));
        found.retain(|offset| *offset >= min);
        assert_eq!(found, expected(min));
    }
}

#[test]
fn messages_come_in_the_direction_of_reading() {
    let mut random = seeded();
    for _ in 0..100 {
        let queue = Memory::random(&mut random, true);
        let options = random_options(&mut random);
        let offsets = queue.any_offset(&mut random)..queue.max;
        let expected = queue.expected(&offsets, &options.tags, options.direction);
        let mut messages = Reader::new(queue, offsets, options).messages();
        let found = std::iter::from_fn(|| now(messages.next())).map(|it| it.queue_offset);
        assert_eq!(Vec::from_iter(found), expected);
    }
}

#[test]
fn a_reader_gets_all_messages_up_to_a_damaged_one_and_then_the_error() {
    let mut random = seeded();
    for _ in 0..200 {
        let queue = Memory::random(&mut random, false);
        if queue.max == 0 {
            continue;
        }
        let options = ReadOptions { tags: "*".into(), ..random_options(&mut random) };
        let offset = random.random_range(0..queue.max);
        let intact = if options.direction == Forward { 0..offset } else { offset + 1..queue.max };
        let expected = queue.expected(&intact, "*", options.direction);

        let all = 0..queue.max;
        let mut messages =
            Reader::new(Arc::new(Damaged { queue, offset }), all, options).messages();
        for offset in expected {
            assert_eq!(now(messages.next()).unwrap().queue_offset, offset);
        }
        assert!(messages.next().now_or_never().unwrap().is_err());
    }
}

#[test]
fn a_search_by_original_time_agrees_with_a_scan_and_reads_few_messages() {
    let mut random = seeded();
    for _ in 0..500 {
        let has_gaps = random.random_bool(0.7);
        let queue = Memory::random(&mut random, has_gaps);
        let min = if random.random_bool(0.3) { queue.any_offset(&mut random) } else { 0 };
        queue.min.store(min, Relaxed);
        let at_ms = random.random_range(-5..305);
        let found = now(offset_at(&*queue, 0..queue.max, at_ms));
        let earlier = queue.entries.iter().rfind(|it| it.original_ms < at_ms);
        let expected = earlier.map_or(0, |it| it.offset + 1).max(min);
        assert_eq!(found, expected);
        let pulls_max = match (has_gaps, expected) {
            (true, _) => 120,
            (false, 0) => 1,
            (false, _) => 13,
        };
        assert!(queue.pulls.load(Relaxed) <= pulls_max, "{:?} pulls", queue.pulls);
    }
}
