//! Random histories of queues with messages and batches, compared with a list of their records.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use store::{
    Access, All, Batch, Boundary, Cleaning, Config, KafkaBatches, Limits, QueueRef, Retention,
    Store, Unit,
};

use super::{open_raised, push_batch};
use crate::common::{self, NOW, checkpoint, message, records};

const TOPICS: [&str; 2] = ["a", "b"];
const HOUR_MS: i64 = 3_600_000;

/// A record of the log.
#[derive(Clone, Copy, Debug)]
struct Sent {
    topic: &'static str,
    first: i64,
    unit: Unit,
    time_ms: i64,
}

impl Sent {
    fn end(&self) -> i64 {
        self.first + i64::from(self.unit.offsets())
    }
}

struct Model {
    random: StdRng,
    dir: PathBuf,
    master: Arc<Store>,
    replica: Arc<Store>,
    sent: Vec<Sent>,
    /// Truncations leave the log before this position, which has the last gap and the last deletion.
    settled: u64,
    time_ms: i64,
}

fn open(root: &Path) -> Arc<Store> {
    let retention = Retention { files_per_round: 2, free_bytes_min: 0, ..Retention::default() };
    open_raised(Config { retention, ..common::config(root) })
}

impl Model {
    fn new(dir: &Path, seed: u64) -> Model {
        let replica = open(&dir.join("replica"));
        replica.follow();
        Model {
            random: StdRng::seed_from_u64(seed),
            dir: dir.to_owned(),
            master: open(&dir.join("master")),
            replica,
            sent: Vec::new(),
            settled: 0,
            time_ms: NOW - HOUR_MS,
        }
    }

    fn step(mut self) -> Model {
        let topic = TOPICS[self.random.random_range(0..TOPICS.len())];
        match self.random.random_range(0..20) {
            0..7 => {
                let batch_share = [0.0, 0.02, 0.5, 1.0][self.random.random_range(0..4)];
                for _ in 0..self.random.random_range(1..150) {
                    self.append(topic, batch_share);
                }
            }
            7..11 => checkpoint(if self.random.random() { &self.master } else { &self.replica }),
            11 => self.skip_offsets(topic),
            12 => {
                self.settled = self.master.delete_topic(topic, self.time_ms).unwrap().end;
                self.sent.retain(|sent| sent.topic != topic);
            }
            13 | 14 => {
                checkpoint(&self.master);
                self.master.delete_expired(Cleaning::Manual, NOW + 1000 * HOUR_MS).unwrap();
            }
            15 | 16 => return self.restart(|_| {}),
            17 => {
                return self
                    .restart(|root| std::fs::write(root.join("ferromq/rebuild"), "").unwrap());
            }
            _ => return self.truncate(),
        }
        self
    }

    /// Appends up to five records with one write.
    fn append(&mut self, topic: &'static str, batch_share: f64) {
        let queue = self.master.queue(topic, 0).unwrap();
        let mut batch = Batch::new();
        let mut counts = Vec::new();
        for _ in 0..self.random.random_range(1..=5) {
            let is_batch = self.random.random_bool(batch_share);
            let count = is_batch.then(|| [1, 2, 3, 40][self.random.random_range(0..4)]);
            match count {
                Some(count) => push_batch(&self.master, &mut batch, queue, count),
                None => self.master.push(&mut batch, queue, &message(b"0", &[])).unwrap(),
            }
            counts.push(count);
        }

        let mut first = self.master.next_offset(queue);
        self.time_ms += 1;
        let time_ms = self.master.append(&mut batch, self.time_ms).unwrap().store_timestamp;
        for (stored, count) in batch.entries().zip(counts) {
            assert_eq!(stored.queue_offset, first);
            let unit = match count {
                Some(count) => Unit::kafka_batch(stored.position, stored.size, first, count),
                None => Unit { position: stored.position, size: stored.size, tags_code: 0 },
            };
            self.sent.push(Sent { topic, first, unit, time_ms });
            first += i64::from(count.unwrap_or(1));
        }
    }

    /// Leaves a gap. A replay fills a short one with holes.
    fn skip_offsets(&mut self, topic: &'static str) {
        let queue = self.master.queue(topic, 0).unwrap();
        let gap = [5, 10_000, 1 << 32][self.random.random_range(0..3)];
        self.master.unseal_at(queue, self.master.seal(queue) + gap).unwrap();
        self.append(topic, 0.5);
        self.settled = self.master.appended_position();
    }

    fn truncate(mut self) -> Model {
        let from = self.settled.max(self.master.min_position());
        let first = self.sent.partition_point(|sent| sent.unit.position < from);
        if first == self.sent.len() {
            return self;
        }

        let kept = self.random.random_range(first..self.sent.len());
        let position = self.sent[kept].unit.position;
        self.sent.truncate(kept);
        self.restart(|root| Store::truncate(root, position).unwrap())
    }

    /// Stops both stores, cleanly or not, and changes their folders before they start again.
    fn restart(mut self, change: impl Fn(&Path)) -> Model {
        let mut restart = |store: Arc<Store>, name: &str| {
            if self.random.random_bool(0.3) {
                store.close().unwrap();
            }
            drop(store);
            change(&self.dir.join(name));
            open(&self.dir.join(name))
        };
        let master = restart(self.master, "master");
        let replica = restart(self.replica, "replica");
        replica.follow();
        Model { master, replica, ..self }
    }

    fn replicate(&self) {
        let mut position = self.replica.appended_position();
        while let Some(range) = self.master.log(position, 20_000, Access::Blocking).unwrap() {
            position = self.replica.append_copied(&range).unwrap();
        }
    }

    fn check(&mut self) {
        for store in [&self.master, &self.replica] {
            for topic in TOPICS {
                let all = self.sent.iter().copied().filter(|sent| sent.topic == topic);
                let end = all.clone().next_back().map_or(0, |last| last.end());
                let min_position = store.min_position();
                let live = Vec::from_iter(all.filter(|sent| sent.unit.position >= min_position));

                let queue = store.queue(topic, 0).unwrap();
                assert_eq!((store.max_offset(queue), store.next_offset(queue)), (end, end));
                check_entries(store, queue, &live, &mut self.random);
                for _ in 0..live.len().min(8) {
                    let sent = live[self.random.random_range(0..live.len())];
                    let offset = self.random.random_range(sent.first..sent.end());
                    check_offset(store, queue, &live, sent, offset);
                }
            }
        }
    }
}

fn check_entries(store: &Store, queue: QueueRef, live: &[Sent], random: &mut StdRng) {
    let mut found = Vec::new();
    let mut next = 0;
    while let (first, units) = store.units(queue, next, random.random_range(1..2000)).unwrap()
        && !units.is_empty()
    {
        next = first + units.len() as i64;
        found.extend((first..).zip(units).filter(|(_, unit)| !unit.is_hole()));
    }
    let expected = live.iter().flat_map(|sent| (sent.first..sent.end()).map(|at| (at, sent.unit)));
    assert!(found.into_iter().eq(expected));

    let mut bytes = 0;
    let mut next = 0;
    while let stretches = store.sizes(queue, next, 0).unwrap()
        && let Some(last) = stretches.last()
    {
        next = last.end;
        bytes += stretches.iter().map(|stretch| stretch.bytes).sum::<u64>();
    }
    assert_eq!(bytes, live.iter().map(|sent| u64::from(sent.unit.size)).sum::<u64>());

    let known = store.kafka_batches(queue);
    let mut batches = live.iter().filter(|sent| sent.unit.is_kafka_batch());
    assert!(batches.all(|sent| known.start <= sent.first && sent.end() <= known.end), "{known:?}");
}

/// Checks the reads at one offset of a record, before and after a purge up to that offset.
fn check_offset(store: &Store, queue: QueueRef, live: &[Sent], sent: Sent, offset: i64) {
    assert_eq!(store.units(queue, offset, 1).unwrap(), (offset, vec![sent.unit]));
    assert_eq!(sent.unit.first_offset(offset), sent.first);
    assert_eq!(store.position_from(queue, sent.first).unwrap(), Some(sent.unit.position));
    assert_eq!(store.store_time_at(queue, offset).unwrap(), Some(sent.time_ms));

    let last = live.iter().rfind(|it| it.time_ms == sent.time_ms).unwrap();
    let by_time = store.offset_by_time(queue, sent.time_ms, Boundary::Upper).unwrap();
    assert_eq!(by_time, last.end() - 1);

    let one = Limits { messages: 1, bytes: 1 << 20, scan: 100 };
    let whole = store.read(queue, offset, one, Access::Blocking, KafkaBatches).unwrap();
    let entry = whole.entries[0];
    assert_eq!((entry.queue_offset, entry.position), (sent.first, sent.unit.position));
    // A read may pass the gap after its last record.
    let next = live.iter().find(|it| it.first > offset).map_or_else(|| sent.end(), |it| it.first);
    assert!((sent.end()..=next).contains(&whole.next_offset), "{}", whole.next_offset);

    store.set_purged(queue, offset);
    assert_eq!(store.first_offset(queue), offset);
    let [from_start, from_end] = store.backlog(queue, [0, sent.end()]);
    assert_eq!(from_start.messages - from_end.messages, sent.end() - offset);
    assert_eq!(store.offset_by_time(queue, 0, Boundary::Lower).unwrap(), offset);

    let opened = store.read(queue, offset, one, Access::Blocking, All).unwrap();
    let (record, _) = &records(&opened.slices)[0];
    let value = (offset - sent.first).to_string();
    assert_eq!((record.queue_offset, record.body), (offset, value.as_bytes()));
    store.set_purged(queue, 0);
}

#[test]
fn mixed_queues_equal_their_log_after_every_kind_of_change() {
    let seeds = std::env::var("FERROMQ_SEEDS").ok().and_then(|text| text.parse().ok()).unwrap_or(4);
    for seed in 0..seeds {
        let dir = tempfile::tempdir().unwrap();
        let mut model = Model::new(dir.path(), seed);
        for step in 0..40 {
            println!("seed {seed}, step {step}");
            model = model.step();
            model.replicate();
            model.check();
        }
    }
}
