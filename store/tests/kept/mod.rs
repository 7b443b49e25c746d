//! Messages that outlive their log files, on the store's own disk.

mod awaited;
mod batch_ends;
mod batches;
mod damage;
mod merging;
mod model;
mod moving;
mod space;

use std::collections::HashMap;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use protocol::record::{self, Record};
use store::tier::{Owner, Role};
use store::{
    Access, AppendError, Batch, Boundary, Cleaning, Config, Disk, DiskSpace, KeyKind, KeyQuery,
    Retention, Store,
};

use crate::common::{self, NOW, bodies, checkpoint, message};

const HOUR_MS: i64 = 3_600_000;
/// A time at which every log file has expired.
const LATER: i64 = NOW + 1000 * HOUR_MS;
const FILE_BYTES: u64 = 64 << 10;
const UNTIL_PURGED: i64 = i64::MAX;

/// The retention of topics, as a broker would tell it.
#[derive(Debug, Default)]
struct Topics {
    times_ms: HashMap<String, i64>,
    /// The position of a replica that lags behind.
    followed: Mutex<Option<u64>>,
    /// The offset of the reader of each topic that has one.
    readers: Mutex<HashMap<String, i64>>,
}

impl Owner for Topics {
    fn role(&self) -> Role {
        Role::Writer { term: 0 }
    }

    fn reserved_ms(&self, topic: &str) -> Option<i64> {
        self.times_ms.get(topic).copied()
    }

    fn awaited_from(&self, topic: &str, _queue_id: i32) -> i64 {
        self.readers.lock().get(topic).copied().unwrap_or(i64::MAX)
    }

    fn holders(&self, topic: &str) -> Vec<String> {
        Vec::from_iter(self.readers.lock().contains_key(topic).then(|| "the group g".to_owned()))
    }

    fn compacted_topics(&self) -> Vec<String> {
        vec!["values".to_owned()]
    }

    fn shares_first_offsets(&self, topic: &str) -> bool {
        topic != "compacted"
    }

    fn followed_position(&self) -> u64 {
        self.followed.lock().unwrap_or(u64::MAX)
    }
}

/// A store's folder, on a disk whose size the test sets.
struct Site {
    dir: tempfile::TempDir,
    topics: Arc<Topics>,
    disk_bytes: Arc<AtomicU64>,
}

impl Site {
    fn new(topics: &[(&str, i64)]) -> Site {
        let topics = topics.iter().map(|(topic, time_ms)| ((*topic).to_owned(), *time_ms));
        Site {
            dir: tempfile::tempdir().unwrap(),
            topics: Arc::new(Topics { times_ms: topics.collect(), ..Topics::default() }),
            disk_bytes: Arc::new(AtomicU64::new(1 << 40)),
        }
    }

    fn root(&self) -> &Path {
        self.dir.path()
    }

    fn config(&self) -> Config {
        let root = self.root().to_owned();
        let disk_bytes = self.disk_bytes.clone();
        let disk = Disk::new(move |_| {
            let total_bytes = disk_bytes.load(Ordering::SeqCst);
            let used = size(&root.join("commitlog")) + size(&root.join("kept/segments"));
            let used = used + root.join("ferromq/reserve").metadata().map_or(0, |file| file.len());
            Ok(DiskSpace { total_bytes, available_bytes: total_bytes.saturating_sub(used) })
        });
        Config {
            owner: Some(self.topics.clone()),
            disk,
            retention: Retention {
                files_per_round: 1000,
                free_bytes_min: 0,
                ..Retention::default()
            },
            ..common::config(self.root())
        }
    }

    fn open(&self) -> Arc<Store> {
        Store::open(self.config()).unwrap()
    }

    fn kept_bytes(&self) -> u64 {
        size(&self.root().join("kept/segments"))
    }
}

fn kept_paths(site: &Site) -> Vec<PathBuf> {
    let files = std::fs::read_dir(site.root().join("kept/segments")).unwrap();
    let mut paths: Vec<_> = files.map(|file| file.unwrap().path()).collect();
    paths.sort();
    paths
}

/// Appends the rest of the master's log to a replica.
fn replicate(master: &Store, replica: &Store) {
    replica.follow();
    let mut position = master.min_position().max(replica.appended_position());
    while let Some(range) = master.log(position, 1 << 20, Access::Blocking).unwrap() {
        position = replica.append_copied(&range).unwrap();
    }
}

fn size(folder: &Path) -> u64 {
    let files = std::fs::read_dir(folder).into_iter().flatten().flatten();
    files.filter_map(|file| file.metadata().ok()).map(|file| file.len()).sum()
}

/// A message as it was stored.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Sent {
    body: String,
    key: String,
    offset: i64,
    position: u64,
    time_ms: i64,
}

fn try_send(store: &Store, topic: &str, bytes: usize, time_ms: i64) -> Result<Sent, AppendError> {
    let queue = store.queue(topic, 0).unwrap();
    let key = format!("key-{}", store.appended_position());
    let body = format!("{key:x<bytes$}");
    let properties = format!("KEYS\u{1}{key}\u{2}");

    let mut batch = Batch::new();
    store.push(&mut batch, queue, &message(body.as_bytes(), &[properties.as_bytes()])).unwrap();
    store.append(&mut batch, time_ms)?;
    let stored = batch.entries().next().unwrap();
    Ok(Sent { body, key, offset: stored.queue_offset, position: stored.position, time_ms })
}

/// Sends rounds of one small message to each of `topics`, and ten large ones to `busy`.
fn fill<const N: usize>(store: &Store, topics: [&str; N], rounds: i64) -> [Vec<Sent>; N] {
    let mut sent = topics.map(|_| Vec::new());
    let start_ms = store.stats().store_timestamp.max(NOW - HOUR_MS);
    for time_ms in (1..=rounds).map(|round| start_ms + round * 1000) {
        for (topic, sent) in topics.iter().zip(&mut sent) {
            sent.push(try_send(store, topic, 50, time_ms).unwrap());
        }
        (0..10).for_each(|_| drop(try_send(store, "busy", 1000, time_ms).unwrap()));
    }
    sent
}

/// Runs two cleanups, of which the second deletes the files that the first has replaced.
fn clean(store: &Store, now_ms: i64) {
    checkpoint(store);
    for _ in 0..2 {
        store.observe_disk();
        store.delete_expired(Cleaning::Manual, now_ms).unwrap();
    }
}

fn purge(store: &Store, topic: &str, offset: i64) {
    let queue = store.queue(topic, 0).unwrap();
    store.set_purged(queue, offset.min(store.max_offset(queue)));
}

fn by_key(store: &Store, topic: &str, key: &str) -> Vec<i64> {
    let query = KeyQuery { topic, key, kind: KeyKind::Any, begin_ms: 0, end_ms: i64::MAX, max: 10 };
    let found = store.query(&query).unwrap();
    found.iter().map(|bytes| Record::decode(bytes).unwrap().0.queue_offset).collect()
}

/// Checks that a topic has exactly these messages, by offset, key and time.
#[track_caller]
fn assert_has(store: &Store, topic: &str, sent: &[Sent]) {
    let queue = store.queue(topic, 0).unwrap();
    let first = store.min_offset(queue);
    assert_eq!(
        first,
        sent.first().map_or_else(|| store.max_offset(queue), |sent| sent.offset),
        "{topic}"
    );
    assert!(
        bodies(store, topic, 0, first).iter().eq(sent.iter().map(|sent| &sent.body)),
        "{topic}"
    );
    assert_eq!(store.backlog(queue, [0])[0].messages, sent.len() as i64, "{topic}");

    for message in sent.iter().step_by(7) {
        assert_eq!(by_key(store, topic, &message.key), [message.offset], "{topic}");
        let earliest = sent.iter().find(|other| other.time_ms == message.time_ms).unwrap();
        let found = store.offset_by_time(queue, message.time_ms, Boundary::Lower).unwrap();
        assert_eq!(found, earliest.offset, "{topic}");
    }
}

#[track_caller]
fn assert_found_by_id(store: &Store, sent: &[Sent]) {
    for message in sent.iter().step_by(7) {
        let bytes = store.message_at(message.position, Access::Blocking).unwrap().unwrap();
        assert_eq!(Record::decode(&bytes).unwrap().0.body, message.body.as_bytes());
    }
}

#[test]
fn a_topic_with_its_own_retention_outlives_the_log_also_after_a_crash_and_a_rebuild() {
    let site = Site::new(&[("orders", UNTIL_PURGED), ("audit", 2000 * HOUR_MS)]);
    let mut store = site.open();
    let [orders, audit, plain] = fill(&store, ["orders", "audit", "plain"], 100);
    clean(&store, LATER);
    assert!(site.kept_bytes() < FILE_BYTES, "{}", site.kept_bytes());

    for rebuilds in [false, false, true] {
        assert_eq!(store.stats().segments, 1);
        assert_has(&store, "orders", &orders);
        assert_has(&store, "audit", &audit);
        assert_found_by_id(&store, &orders);
        assert!(store.message_at(plain[0].position, Access::Blocking).unwrap().is_none());

        drop(store);
        if rebuilds {
            std::fs::remove_dir_all(site.root().join("ferromq")).unwrap();
        }
        store = site.open();
    }
    assert_has(&store, "orders", &orders);

    clean(&store, NOW + 3000 * HOUR_MS);
    let queue = store.queue("audit", 0).unwrap();
    assert_eq!(store.min_offset(queue), store.local_min_offset(queue));
    assert_has(&store, "orders", &orders);
}

#[test]
fn expired_messages_free_their_space_early_and_cost_no_other_topic_a_message() {
    let site = Site::new(&[("busy", UNTIL_PURGED), ("orders", UNTIL_PURGED)]);
    let store = site.open();
    let [orders, plain] = fill(&store, ["orders", "plain"], 100);
    clean(&store, NOW);
    assert_eq!(store.min_position(), 0);

    purge(&store, "busy", i64::MAX);
    clean(&store, NOW);
    assert_eq!(store.stats().segments, 1);
    assert!(site.kept_bytes() < FILE_BYTES, "{}", site.kept_bytes());
    assert_has(&store, "orders", &orders);
    assert_has(&store, "plain", &plain);
    assert_eq!(store.disk_min_offset(store.queue("plain", 0).unwrap()), 0);

    let both = site.kept_bytes();
    purge(&store, "orders", i64::MAX);
    clean(&store, NOW);
    assert!(site.kept_bytes() < both * 2 / 3, "{} of {both}", site.kept_bytes());
    assert_has(&store, "plain", &plain);

    clean(&store, LATER);
    assert_eq!(site.kept_bytes(), 0);
}

#[test]
fn expired_space_is_freed_although_the_disk_has_less_than_its_reserve() {
    let site = Site::new(&[("busy", UNTIL_PURGED), ("orders", UNTIL_PURGED)]);
    let mut config = site.config();
    config.retention.free_bytes_min = 10 * FILE_BYTES;
    let store = Store::open(config).unwrap();
    let [orders] = fill(&store, ["orders"], 100);

    let used = size(&site.root().join("commitlog"));
    site.disk_bytes.store(used + 8 * FILE_BYTES, Ordering::SeqCst);
    store.observe_disk();
    assert!(try_send(&store, "orders", 50, NOW).is_err());

    purge(&store, "busy", i64::MAX);
    clean(&store, NOW);
    assert_has(&store, "orders", &orders);
    try_send(&store, "orders", 50, NOW).unwrap();
}

#[test]
fn expired_files_wait_for_a_replica_while_the_disk_has_room() {
    let site = Site::new(&[("busy", UNTIL_PURGED)]);
    let store = site.open();
    fill(&store, [], 100);
    purge(&store, "busy", i64::MAX);

    *site.topics.followed.lock() = Some(3 * FILE_BYTES + 1);
    clean(&store, NOW);
    assert_eq!(store.min_position(), 3 * FILE_BYTES);

    site.disk_bytes.store(size(&site.root().join("commitlog")) * 5 / 4, Ordering::SeqCst);
    clean(&store, NOW);
    assert_eq!(store.stats().segments, 1);
}

#[test]
fn a_full_disk_refuses_sends_and_names_the_largest_topic() {
    let site = Site::new(&[("large", UNTIL_PURGED)]);
    site.disk_bytes.store(60 * FILE_BYTES, Ordering::SeqCst);
    let store = site.open();
    let [plain] = fill(&store, ["plain"], 3);

    let mut sent = Vec::new();
    let refusal = loop {
        match try_send(&store, "large", 10_000, NOW) {
            Ok(message) => sent.push(message),
            Err(error) => break error.to_string(),
        }
        clean(&store, NOW);
    };
    assert!(refusal.contains("large (3 MiB)"), "{refusal}");
    assert_has(&store, "large", &sent);
    assert_eq!(by_key(&store, "plain", &plain[0].key), [0; 0]);

    purge(&store, "large", 200);
    clean(&store, NOW);
    store.observe_disk();
    sent.push(try_send(&store, "large", 10_000, NOW).unwrap());
    assert_has(&store, "large", &sent[200..]);
}

#[test]
fn the_kept_messages_of_a_deleted_topic_never_return() {
    let site = Site::new(&[("orders", UNTIL_PURGED), ("other", UNTIL_PURGED)]);
    let store = site.open();
    let [old, mut other] = fill(&store, ["orders", "other"], 40);
    clean(&store, LATER);

    store.delete_topic("orders", NOW).unwrap();
    let [new, more] = fill(&store, ["orders", "other"], 20);
    other.extend(more);
    clean(&store, LATER);

    drop(store);
    let store = site.open();
    assert_has(&store, "orders", &new);
    assert_has(&store, "other", &other);
    assert!(store.message_at(old[0].position, Access::Blocking).unwrap().is_none());
}

#[test]
fn the_sizes_of_a_queue_add_up_in_kept_files_and_in_the_log() {
    let site = Site::new(&[("orders", UNTIL_PURGED)]);
    let store = site.open();
    fill(&store, ["orders"], 50);
    let queue = store.queue("orders", 0).unwrap();
    let total = || {
        let mut next = 0;
        let mut bytes = 0;
        while next < 50 {
            for stretch in store.sizes(queue, next, 0).unwrap() {
                (next, bytes) = (stretch.end, bytes + stretch.bytes);
            }
        }
        bytes
    };

    let expected: u64 =
        store.units(queue, 0, 50).unwrap().1.iter().map(|unit| u64::from(unit.size)).sum();
    assert_eq!(total(), expected);
    clean(&store, LATER);
    assert_eq!(total(), expected);
}

#[test]
fn a_damaged_offset_costs_only_its_own_message() {
    let site = Site::new(&[("orders", UNTIL_PURGED)]);
    let store = site.open();
    let [mut orders] = fill(&store, ["orders"], 40);

    let damaged = orders.remove(2);
    let path = site.root().join(format!("commitlog/{:020}", 0));
    let file = std::fs::OpenOptions::new().write(true).open(path).unwrap();
    file.write_all_at(&[1], damaged.position + record::at::QUEUE_OFFSET as u64 + 2).unwrap();

    clean(&store, LATER);
    assert_has(&store, "orders", &orders);
}

#[test]
fn a_start_refuses_kept_files_that_it_cannot_trust() {
    let site = Site::new(&[("orders", UNTIL_PURGED)]);
    let store = site.open();
    fill(&store, ["orders"], 20);
    clean(&store, LATER);
    drop(store);
    let refusal = || Store::open(site.config()).unwrap_err().to_string();

    std::fs::remove_file(site.root().join("kept/manifest")).unwrap();
    assert!(refusal().contains("`manifest` is missing"), "{}", refusal());
}
