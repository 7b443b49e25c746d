//! Readers get the messages of a batch that is stored as one record, as if each were stored alone.

use std::fs::OpenOptions;
use std::ops::Range;
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use protocol::kafka::batch;
use protocol::kafka::codec::Codec;
use protocol::kafka::stored_batch::{self, Options};
use protocol::message::BatchEntry;
use protocol::record::{Record, body_crc, sys_flag, tags_code};
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};
use store::{
    Access, All, Batch, Config, EvenDamaged, Filter, KafkaBatches, Limits, NewMessage, QueueRef,
    Read, ReadError, Status, Store,
};

use crate::batch_entries::open_raised;
use crate::common::{self, NOW, PLENTY, bodies, checkpoint, message, send};

const ONE: Limits = Limits { messages: 1, ..PLENTY };

/// One queue, in which the body of each message is its offset as text.
struct Queue {
    store: Arc<Store>,
    id: QueueRef,
}

fn tag(offset: i64) -> &'static str {
    if offset % 7 == 0 { "rare" } else { "usual" }
}

fn texts(offsets: Range<i64>) -> Vec<String> {
    offsets.map(|offset| offset.to_string()).collect()
}

fn offsets(read: &Read) -> Vec<i64> {
    read.entries.iter().map(|entry| entry.queue_offset).collect()
}

fn body(found: Result<Option<Bytes>, ReadError>) -> Option<Vec<u8>> {
    found.unwrap().map(|bytes| Record::decode(&bytes).unwrap().0.body.to_vec())
}

fn overwrite(root: &Path, position: u64, bytes: &[u8]) {
    let path = root.join("commitlog").join(format!("{:020}", 0));
    OpenOptions::new().write(true).open(path).unwrap().write_all_at(bytes, position).unwrap();
}

impl Queue {
    fn open(root: &Path) -> Self {
        Self::with(Config { segment_bytes: 4 << 20, ..common::config(root) })
    }

    fn with(config: Config) -> Self {
        let store = open_raised(config);
        Self { id: store.queue("t", 0).unwrap(), store }
    }

    fn next(&self, count: i64) -> Range<i64> {
        let first = self.store.next_offset(self.id);
        first..first + count
    }

    /// Returns the position of the record.
    fn append(&self, sys_flag: i32, body: &[u8], properties: &[u8]) -> u64 {
        let properties = [properties];
        let mut batch = Batch::new();
        let new = NewMessage { sys_flag, ..message(body, &properties) };
        self.store.push(&mut batch, self.id, &new).unwrap();
        self.store.append(&mut batch, NOW).unwrap().start
    }

    fn single(&self) -> u64 {
        let offset = self.next(1).start;
        let tags = format!("TAGS\u{1}{}\u{2}", tag(offset));
        self.append(0, offset.to_string().as_bytes(), tags.as_bytes())
    }

    fn kafka(&self, count: i64, codec: Codec) -> u64 {
        let record = |offset: i64| batch::Record {
            time_ms: NOW,
            value: Some(offset.to_string().into()),
            headers: vec![("TAGS".into(), Some(tag(offset).into()))],
            ..batch::Record::default()
        };
        self.kafka_of(&Vec::from_iter(self.next(count).map(record)), codec)
    }

    fn kafka_of(&self, records: &[batch::Record], codec: Codec) -> u64 {
        let options = Options { append_time_ms: None, bytes_max: 16 << 20, body_max: 1 << 20 };
        let sent = batch::encode(records, codec).unwrap();
        let prepared = stored_batch::prepare(&sent, options).unwrap();
        let properties = stored_batch::properties(prepared.head.count);
        self.append(stored_batch::sys_flag(false), &prepared.body, properties.as_ref())
    }

    fn rocketmq(&self, count: i64) -> u64 {
        let mut body = Vec::new();
        for text in texts(self.next(count)) {
            let entry = BatchEntry { flag: 0, body: text.as_bytes(), properties: b"" };
            entry.encode_into(&mut body).unwrap();
        }
        let properties = format!("INNER_NUM\u{1}{count}\u{2}");
        self.append(sys_flag::INNER_BATCH | sys_flag::NEED_UNWRAP, &body, properties.as_bytes())
    }

    fn read(&self, offset: i64, limits: Limits, filter: impl Filter) -> Read {
        self.store.read(self.id, offset, limits, Access::Blocking, filter).unwrap()
    }

    fn at(&self, position: u64) -> Option<Vec<u8>> {
        body(self.store.message_at(position, Access::Blocking))
    }
}

/// A message as the test expects it.
#[derive(Clone, Copy, Debug)]
struct Expected {
    offset: i64,
    position: u64,
    is_rare: bool,
    size: usize,
}

/// Fills a queue with all three forms.
fn fill(queue: &Queue, random: &mut StdRng) -> Vec<Expected> {
    let mut all = Vec::new();
    for _ in 0..40 {
        let offsets = queue.next([1, 2, random.random_range(3..90)][random.random_range(0..3)]);
        let count = offsets.end - offsets.start;
        let (start, count, has_tags) = match random.random_range(0..5) {
            0 | 1 => (queue.single(), 1, true),
            2 => (queue.rocketmq(count), count, false),
            _ => (queue.kafka(count, Codec::ALL[random.random_range(0..5)]), count, true),
        };
        for (offset, position) in (offsets.start..offsets.start + count).zip(start..) {
            all.push(Expected { offset, position, is_rare: has_tags && offset % 7 == 0, size: 0 });
        }
        if random.random_bool(0.5) {
            send(&queue.store, "other", 0, b"between");
        }
    }

    let read = queue.read(0, PLENTY, All);
    assert_eq!(read.entries.len(), all.len());
    all.iter_mut().zip(&read.entries).for_each(|(it, entry)| it.size = entry.size as usize);
    all
}

#[derive(Clone, Copy, Debug)]
enum Wanted {
    All,
    RareTag,
    EndsWithThree,
}

impl Wanted {
    fn has(self, message: &Expected) -> bool {
        match self {
            Wanted::All => true,
            Wanted::RareTag => message.is_rare,
            Wanted::EndsWithThree => message.offset % 10 == 3,
        }
    }
}

impl Filter for Wanted {
    fn by_tags(&mut self, code: i64) -> bool {
        !matches!(self, Wanted::RareTag) || code == tags_code(b"rare")
    }

    fn wants_records(&self) -> bool {
        matches!(self, Wanted::EndsWithThree)
    }

    fn by_record(&mut self, record: &[u8]) -> bool {
        Record::decode(record).unwrap().0.body.ends_with(b"3")
    }
}

/// The offsets that a read of single messages returns.
fn model(from: &[Expected], limits: Limits, wanted: Wanted) -> Vec<i64> {
    let mut found = Vec::new();
    let mut bytes = 0;
    for message in from.iter().take(limits.scan).filter(|it| wanted.has(it)).take(limits.messages) {
        bytes += message.size;
        if !found.is_empty() && bytes > limits.bytes {
            break;
        }
        found.push(message.offset);
    }
    found
}

#[test]
fn a_mixed_queue_obeys_filters_and_limits_like_one_of_single_messages() {
    for seed in 0..6 {
        let mut random = StdRng::seed_from_u64(seed);
        let dir = tempfile::tempdir().unwrap();
        let opened_bytes_max = if seed % 2 == 0 { 0 } else { 1 << 20 };
        let queue = Queue::with(Config { opened_bytes_max, ..common::config(dir.path()) });
        let all = fill(&queue, &mut random);

        for _ in 0..300 {
            let from = random.random_range(0..all.len());
            let mut limit = |max: usize| match random.random_range(0..3) {
                0 => usize::MAX,
                _ => random.random_range(1..max),
            };
            let limits = Limits { messages: limit(100), bytes: limit(20_000), scan: limit(200) };
            let wanted = [Wanted::All, Wanted::RareTag, Wanted::EndsWithThree][from % 3];
            let case = format!("seed {seed}, from {from}, {limits:?}, {wanted:?}");

            let read = queue.read(from as i64, limits, wanted);
            let found = offsets(&read);
            let next = read.next_offset as usize;
            // The stored size of a batch can end a read early, but no read skips a message or exceeds a limit.
            let most = model(&all[from..], limits, wanted);
            assert!(
                most.starts_with(&found) && next > from && next - from <= limits.scan,
                "{case}"
            );
            assert_eq!(found, model(&all[from..next], PLENTY, wanted), "{case}");
            assert!(found == most || limits.bytes < usize::MAX, "{case}");
            assert_eq!(read.status == Status::Found, !found.is_empty(), "{case}");
            assert_eq!(read.bytes, read.slices.iter().map(Bytes::len).sum::<usize>(), "{case}");

            for (entry, (offset, bytes)) in read.entries.iter().zip(read.records()) {
                let (record, size) = Record::decode(bytes).unwrap();
                record.check_body().unwrap();
                assert_eq!((record.queue_offset, size), (offset, bytes.len()), "{case}");
                assert_eq!(record.body, offset.to_string().as_bytes(), "{case}");
                assert_eq!(entry.position, all[offset as usize].position, "{case}");
                assert_eq!(record.physical_offset, entry.position as i64, "{case}");
            }
        }
    }
}

#[test]
fn each_message_is_found_by_its_position_and_its_offset_also_after_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let all = fill(&Queue::open(dir.path()), &mut StdRng::seed_from_u64(7));
    let queue = Queue::open(dir.path());
    let store = &queue.store;

    for (Expected { offset, position, .. }, next) in all.iter().copied().zip(&all[1..]) {
        let text = Some(offset.to_string().into_bytes());
        assert_eq!(queue.at(position), text);
        assert_eq!(body(store.appended_message_at(position)), text);
        assert_eq!(body(store.known_message_at(position)), text);
        assert_eq!(body(store.appended_message(queue.id, offset, Access::Blocking)), text);
        if next.position != position + 1 {
            assert_eq!(queue.at(position + 1), None, "after offset {offset}");
        }
    }
    assert_eq!(store.repairs().count(), 0);
}

#[test]
fn a_reader_of_whole_batches_gets_each_once_and_counts_its_messages() {
    let dir = tempfile::tempdir().unwrap();
    let queue = Queue::open(dir.path());
    queue.kafka(50, Codec::Lz4);
    queue.single();
    queue.kafka(40, Codec::Zstd);
    queue.rocketmq(2);
    queue.kafka(7, Codec::None);

    for (from, limits, entries, messages, next) in [
        (0, PLENTY, &[0, 50, 51, 91, 92, 93][..], 100, 100),
        (49, ONE, &[0], 50, 50),
        (10, Limits { scan: 3, ..PLENTY }, &[0, 50, 51], 91, 91),
        (60, Limits { bytes: 1, ..PLENTY }, &[51], 40, 91),
        (60, Limits { messages: 2, ..PLENTY }, &[51, 91], 41, 92),
        (92, PLENTY, &[92, 93], 8, 100),
    ] {
        let read = queue.read(from, limits, KafkaBatches);
        assert_eq!(offsets(&read), entries, "{from} {limits:?}");
        assert_eq!((read.messages(), read.next_offset), (messages, next), "{from} {limits:?}");
    }
}

#[test]
fn a_purge_inside_a_batch_hides_exactly_the_messages_before_it() {
    let dir = tempfile::tempdir().unwrap();
    let queue = Queue::open(dir.path());
    let start = queue.kafka(10, Codec::Zstd);
    queue.kafka(10, Codec::Zstd);
    queue.store.set_purged(queue.id, 7);

    let below = queue.read(6, PLENTY, KafkaBatches);
    assert_eq!((below.status, below.next_offset), (Status::BelowMin, 7));
    assert_eq!(bodies(&queue.store, "t", 0, 7), texts(7..20));
    let whole = queue.read(8, PLENTY, KafkaBatches);
    assert_eq!((offsets(&whole), whole.messages()), (vec![8, 9, 10], 12));

    for (index, is_purged) in [(0, true), (6, true), (7, false)] {
        let bytes = queue.store.message_at(start + index, Access::Blocking).unwrap().unwrap();
        assert_eq!(queue.store.is_purged(&Record::decode(&bytes).unwrap().0), is_purged);
    }
}

#[test]
fn a_body_that_imitates_a_header_hides_no_message() {
    let dir = tempfile::tempdir().unwrap();
    let queue = Queue::open(dir.path());
    let imitation = |position: u64, sys_flag: i32| {
        let host = ([10, 0, 0, 2], 10911).into();
        let record = Record {
            body_crc: body_crc(b"false"),
            queue_id: 0,
            flag: 0,
            queue_offset: 0,
            physical_offset: position as i64,
            sys_flag,
            born_timestamp: NOW,
            born_host: host,
            store_timestamp: NOW,
            store_host: host,
            reconsume_times: 0,
            prepared_transaction_offset: 0,
            body: b"false",
            topic: "t",
            properties: b"INNER_NUM\x01999\x02",
        };
        let mut bytes = Vec::new();
        record.encode_into(&mut bytes).unwrap();
        bytes
    };
    let append = |first: Vec<u8>| {
        let values = std::iter::once(first).chain((1..400).map(|it: u64| it.to_string().into()));
        let record = |value: Vec<u8>| batch::Record {
            time_ms: NOW,
            value: Some(value.into()),
            ..batch::Record::default()
        };
        queue.kafka_of(&Vec::from_iter(values.map(record)), Codec::None)
    };

    // A first batch shows where the first value lies in the record.
    let blank = imitation(0, 0);
    append(blank.clone());
    let stored = queue.read(0, ONE, KafkaBatches).slices.concat();
    let index = stored.windows(blank.len()).position(|part| part == blank).unwrap() as u64;

    for sys_flag in [0, stored_batch::sys_flag(false)] {
        let start = queue.store.appended_position();
        assert_eq!(append(imitation(start + index, sys_flag)), start);
        for index in [index, index + 1, 399] {
            assert_eq!(queue.at(start + index), Some(index.to_string().into_bytes()));
        }
        assert_eq!(queue.at(start + 400), None);
    }
    assert_eq!(queue.store.repairs().count(), 0);
}

#[test]
fn a_large_batch_is_opened_only_on_a_thread_that_may_block() {
    let dir = tempfile::tempdir().unwrap();
    let queue = Queue::open(dir.path());
    queue.single();
    let start = queue.kafka(3000, Codec::Lz4);
    let cached = |offset| queue.store.read(queue.id, offset, PLENTY, Access::Cached, All).unwrap();

    assert_eq!((offsets(&cached(0)), cached(0).next_offset), (vec![0], 1));
    assert_eq!((cached(9).status, cached(9).next_offset), (Status::Cold, 9));
    assert!(matches!(queue.store.message_at(start, Access::Cached), Err(ReadError::Cold)));
    let whole = queue.store.read(queue.id, 9, PLENTY, Access::Cached, KafkaBatches).unwrap();
    assert_eq!(whole.messages(), 3000);

    assert_eq!(queue.read(1, PLENTY, All).entries.len(), 3000);
    assert_eq!(offsets(&cached(2999)), [2999, 3000]);
}

#[test]
fn a_reader_of_single_messages_reads_each_batch_once() {
    let dir = tempfile::tempdir().unwrap();
    let queue = Queue::open(dir.path());
    let start = queue.kafka(20, Codec::Zstd);
    assert_eq!(offsets(&queue.read(0, ONE, All)), [0]);

    // A further read of the record would notice this.
    overwrite(dir.path(), start + 120, b"damage");
    for offset in 1..20 {
        assert_eq!(offsets(&queue.read(offset, ONE, All)), [offset]);
    }
    assert!(queue.store.read(queue.id, 0, ONE, Access::Blocking, KafkaBatches).is_err());
}

#[test]
fn a_damaged_or_malformed_batch_stops_its_readers_until_it_is_skipped() {
    for is_malformed in [false, true] {
        let dir = tempfile::tempdir().unwrap();
        let queue = Queue::open(dir.path());
        queue.kafka(3, Codec::Gzip);
        let start = if is_malformed {
            queue.append(stored_batch::sys_flag(false), b"no batch", b"INNER_NUM\x014\x02")
        } else {
            let start = queue.kafka(4, Codec::None);
            overwrite(dir.path(), start + 150, b"damage");
            start
        };
        queue.kafka(2, Codec::Snappy);
        let store = &queue.store;

        let before = queue.read(0, PLENTY, All);
        assert_eq!((offsets(&before), before.next_offset), (vec![0, 1, 2], 3));
        for offset in [3, 5] {
            let error = store.read(queue.id, offset, PLENTY, Access::Blocking, All).unwrap_err();
            assert!(error.to_string().contains(&format!("add {start} to")), "{error}");
        }
        assert!(store.message_at(start + 2, Access::Blocking).is_err());
        assert_eq!(Vec::from_iter(store.repairs().unresolved().iter().map(|it| it.0)), [start]);
        assert_eq!(
            store.repairs().wanted().is_empty(),
            is_malformed,
            "no replica has a better copy"
        );
        assert_eq!(offsets(&queue.read(0, PLENTY, EvenDamaged)), [0, 1, 2, 3, 7, 8]);

        store.repairs().skip(&[start].into());
        assert_eq!(bodies(store, "t", 0, 0), ["0", "1", "2", "7", "8"]);
        assert_eq!(queue.at(start + 2), None);
    }
}

#[test]
fn the_batch_that_replaces_a_truncated_one_has_its_own_messages() {
    let dir = tempfile::tempdir().unwrap();
    let queue = Queue::open(dir.path());
    queue.kafka(5, Codec::Lz4);
    let start = queue.kafka(5, Codec::Lz4);
    assert_eq!(queue.at(start + 1), Some(b"6".to_vec()));
    checkpoint(&queue.store);
    queue.store.close().unwrap();
    drop(queue);

    Store::truncate(dir.path(), start).unwrap();
    let queue = Queue::open(dir.path());
    assert_eq!(queue.at(start + 1), None);
    let record = batch::Record { time_ms: NOW, value: Some("new".into()), ..Default::default() };
    assert_eq!(queue.kafka_of(&[record.clone(), record], Codec::Lz4), start);

    assert_eq!(bodies(&queue.store, "t", 0, 4), ["4", "new", "new"]);
    assert_eq!((queue.at(start + 1), queue.at(start + 2)), (Some(b"new".to_vec()), None));
}
