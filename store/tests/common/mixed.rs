//! A queue that has Kafka batches and ordinary messages in turn.

use std::fmt::Write as _;

use protocol::kafka::batch;
use protocol::kafka::codec::Codec;
use protocol::kafka::records::key_text;
use protocol::kafka::stored_batch::{self, Options};
use protocol::level::Level;
use protocol::record::Record;
use protocol::whole_batch;
use store::{Access, All, Batch, Boundary, KafkaBatches, KeyKind, KeyQuery, NewMessage, Store};

use super::{NOW, PLENTY, bodies, message, send_at};

pub(crate) const TOPIC: &str = "orders";
/// The records of a batch.
pub(crate) const RECORDS: usize = 75;
/// The offsets of a batch and of the ordinary message that follows it.
pub(crate) const ROUND: usize = RECORDS + 1;

/// The messages of the queue, by offset.
#[derive(Debug, Default)]
pub(crate) struct Mixed {
    pub(crate) bodies: Vec<String>,
    pub(crate) positions: Vec<u64>,
    times_ms: Vec<i64>,
    /// The size of the batches as their producer sent them.
    pub(crate) batch_bytes: u64,
}

/// A text that compresses to about 40 bytes.
fn body(offset: usize) -> String {
    let mut text = format!("{offset} {}", "order ".repeat(20));
    for word in 0..8 {
        write!(text, "{:08x}", crc32fast::hash(format!("{offset} {word}").as_bytes())).unwrap();
    }
    text
}

impl Mixed {
    /// Adds rounds of a batch, an ordinary message, and 10 KB of another topic.
    pub(crate) fn fill(&mut self, store: &Store, rounds: usize) {
        store.raise_level(Level::NEWEST).unwrap();
        for _ in 0..rounds {
            let time_ms = store.stats().store_timestamp.max(NOW - 3_600_000) + 1000;
            self.send_batch(store, time_ms);

            let single = body(self.bodies.len());
            let (_, appended) = send_at(store, TOPIC, 0, single.as_bytes(), time_ms + 1);
            self.add(single, appended.start, time_ms + 1);
            send_at(store, "busy", 0, &[b'x'; 10_000], time_ms + 1);
        }
    }

    fn send_batch(&mut self, store: &Store, time_ms: i64) {
        let values = Vec::from_iter((self.bodies.len()..).take(RECORDS).map(body));
        let record = |value: &String| batch::Record {
            time_ms,
            key: Some(value[..8].to_owned().into()),
            value: Some(value.clone().into()),
            ..batch::Record::default()
        };
        let sent = batch::encode(&Vec::from_iter(values.iter().map(record)), Codec::Zstd).unwrap();
        let options = Options { append_time_ms: None, bytes_max: 1 << 20, body_max: 1 << 20 };
        let prepared = stored_batch::prepare(&sent, options).unwrap();

        let properties = stored_batch::properties(prepared.head.count);
        let properties = [properties.as_ref()];
        let sys_flag = stored_batch::sys_flag(false);
        let stored = NewMessage { sys_flag, ..message(&prepared.body, &properties) };
        let mut batch = Batch::new();
        store.push(&mut batch, store.queue(TOPIC, 0).unwrap(), &stored).unwrap();
        let start = store.append(&mut batch, time_ms).unwrap().start;

        self.batch_bytes += sent.len() as u64;
        for (value, position) in values.into_iter().zip(start..) {
            self.add(value, position, time_ms);
        }
    }

    fn add(&mut self, body: String, position: u64, time_ms: i64) {
        self.bodies.push(body);
        self.positions.push(position);
        self.times_ms.push(time_ms);
    }

    /// Checks that the queue has exactly the messages from `first` on, for readers that start anywhere.
    #[track_caller]
    pub(crate) fn assert_readable(&self, store: &Store, first: usize) {
        let queue = store.queue(TOPIC, 0).unwrap();
        assert_eq!(store.min_offset(queue), first as i64);
        assert_eq!(store.backlog(queue, [0])[0].messages, (self.bodies.len() - first) as i64);
        assert!(bodies(store, TOPIC, 0, first as i64) == self.bodies[first..]);

        for offset in (first..self.bodies.len()).step_by(ROUND + 23) {
            let read = store.read(queue, offset as i64, PLENTY, Access::Blocking, All).unwrap();
            let (record, _) = Record::decode(&read.slices[0]).unwrap();
            assert_eq!(record.queue_offset, offset as i64);
            assert_eq!(record.body, self.bodies[offset].as_bytes());

            let time_ms = self.times_ms[offset];
            let earliest = self.times_ms.partition_point(|other| *other < time_ms).max(first);
            let found = store.offset_by_time(queue, time_ms, Boundary::Lower).unwrap();
            assert_eq!(found, earliest as i64);
        }
    }

    /// A search for the key of the oldest record scans the whole queue.
    fn assert_searchable(&self, store: &Store, first: usize) {
        let Some(oldest) = (first..self.bodies.len()).find(|it| it % ROUND < RECORDS) else {
            return;
        };
        let key = &key_text(&self.bodies[oldest].as_bytes()[..8]);
        let query = KeyQuery {
            topic: TOPIC,
            key,
            kind: KeyKind::Any,
            begin_ms: 0,
            end_ms: i64::MAX,
            max: 2,
        };
        let mut found = store.query(&query).unwrap();
        assert_eq!(store.scan_batches(&query, &mut found, &|| false).unwrap(), None);
        let offsets = found.iter().map(|bytes| Record::decode(bytes).unwrap().0.queue_offset);
        assert_eq!(Vec::from_iter(offsets), [oldest as i64]);
    }

    /// Like [`Self::assert_readable`], and checks that all complete batches are stored whole and can be searched.
    #[track_caller]
    pub(crate) fn assert_whole(&self, store: &Store, first: usize) {
        self.assert_readable(store, first);
        self.assert_searchable(store, first);

        let queue = store.queue(TOPIC, 0).unwrap();
        let mut next = first.next_multiple_of(ROUND) as i64;
        let mut counts = Vec::new();
        while next < store.max_offset(queue) {
            let read = store.read(queue, next, PLENTY, Access::Blocking, KafkaBatches).unwrap();
            counts.extend(read.records().map(|(_, record)| whole_batch::count(record)));
            next = read.next_offset;
        }
        assert_eq!(counts, [RECORDS, 1].repeat((self.bodies.len() - first) / ROUND));
    }

    /// Checks that the messages from `first` on are found by their original positions.
    #[track_caller]
    pub(crate) fn assert_found_by_id(&self, store: &Store, first: usize) {
        for offset in (first..self.bodies.len()).step_by(ROUND + 23) {
            let bytes = store.message_at(self.positions[offset], Access::Blocking).unwrap();
            let bytes = bytes.unwrap_or_else(|| panic!("offset {offset} is not found"));
            assert_eq!(Record::decode(&bytes).unwrap().0.body, self.bodies[offset].as_bytes());
        }
    }
}
