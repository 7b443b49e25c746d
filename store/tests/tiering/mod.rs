//! Log files that moved to an object store: everything in them is still there for whoever reads, and nothing is deleted
//! that is not safe.
#![allow(clippy::print_stdout, reason = "a test may panic and tell, in its helpers too")]

mod batches;
mod light;
mod purge;
mod reading;
mod recovery;
mod replicas;

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use protocol::record::Record;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use store::tier::{
    Directory, Level, ObjectInfo, Owner, Remote, RemoteError, Role, Settings, SingleBroker, Upload,
    restore,
};
use store::{
    Access, All, AppendError, Boundary, Cleaning, Config, Disk, DiskSpace, KeyKind, KeyQuery,
    Limits, Retention, Status, Store,
};

use crate::common::*;

const HOUR_MS: i64 = 3_600_000;
/// When everything that is local has expired.
const MUCH_LATER: i64 = NOW + 1000 * HOUR_MS;

fn settings(remote: &Path) -> Settings {
    Settings::new(Arc::new(Directory::new(remote)), Arc::new(SingleBroker))
}

fn open_with(root: &Path, settings: Settings) -> Arc<Store> {
    open_when_free(&Config { tier: Some(settings), ..config(root) })
}

/// The uploader of a store that was closed keeps the directory until its step ends, which a slow disk can delay.
fn open_when_free(config: &Config) -> Arc<Store> {
    for _ in 0..600 {
        match Store::open(config.clone()) {
            Err(store::OpenError::InUse(_)) => std::thread::sleep(Duration::from_millis(100)),
            opened => {
                let store = opened.unwrap();
                wait_for_the_first_step(&store, config);
                return store;
            }
        }
    }
    panic!("{} stays in use", config.root.display());
}

/// Of log files that were closed before the uploader first looked, it cannot know what a restore needs. It keeps their
/// objects whole until it has uploaded a later one, which a test may never write.
fn wait_for_the_first_step(store: &Store, config: &Config) {
    let is_writer = |tier: &Settings| matches!(tier.owner.role(), Role::Writer { .. });
    if config.tier.as_ref().is_some_and(is_writer) {
        let log_id = config.root.join("tieredStore.id");
        wait_for(|| log_id.exists() || store.tier_stats().unwrap().failures > 0, store);
    }
}

/// Waits until all closed log files are safe.
fn upload(store: &Store) {
    store.flush().unwrap();
    wait_for(|| store.tier_stats().unwrap().waiting_files == 0, store);
}

fn wait_for(mut done: impl FnMut() -> bool, store: &Store) {
    for _ in 0..2400 {
        if done() {
            return;
        }
        std::thread::sleep(Duration::from_millis(50));
    }
    panic!("it takes too long: {:?}", store.tier_stats());
}

/// How often something is tried, unless `FERROMQ_ROUNDS` says so.
fn rounds(default: usize) -> usize {
    std::env::var("FERROMQ_ROUNDS").map_or(default, |rounds| rounds.parse().unwrap())
}

fn files(folder: &Path) -> usize {
    std::fs::read_dir(folder).unwrap().count()
}

fn delete_local(store: &Store) -> usize {
    let mut files = 0;
    loop {
        let cleaned = store.delete_expired(Cleaning::Manual, MUCH_LATER).unwrap();
        if cleaned.files == 0 {
            return files;
        }
        files += cleaned.files;
    }
}

/// Messages to two queues of each of three topics, with keys; what each queue should say.
fn fill(store: &Store, rounds: usize, from_ms: i64) -> BTreeMap<(String, i32), Vec<String>> {
    let mut sent: BTreeMap<(String, i32), Vec<String>> = BTreeMap::new();
    for round in 0..rounds {
        for topic in ["apples", "pears", "plums"] {
            for queue_id in 0..2 {
                let body = format!("{topic} {queue_id} {round} {}", "x".repeat(round % 300));
                let key = format!("KEYS\x01key-{round}\x02");
                let queue = store.queue(topic, queue_id).unwrap();
                let mut batch = store::Batch::new();
                let properties = [key.as_bytes()];
                store.push(&mut batch, queue, &message(body.as_bytes(), &properties)).unwrap();
                store.append(&mut batch, from_ms + round as i64 * 1000).unwrap();
                sent.entry((topic.to_owned(), queue_id)).or_default().push(body);
            }
        }
    }
    sent
}

fn assert_all_there(store: &Store, sent: &BTreeMap<(String, i32), Vec<String>>) {
    for ((topic, queue_id), expected) in sent {
        let found = bodies(store, topic, *queue_id, 0);
        assert!(found == *expected, "{topic} {queue_id}: {} of {}", found.len(), expected.len());
    }
}

#[test]
fn old_messages_are_read_as_if_they_were_local() {
    let dir = tempfile::tempdir().unwrap();
    let remote = tempfile::tempdir().unwrap();
    let store = open_with(dir.path(), settings(remote.path()));
    let start = NOW - HOUR_MS;
    let sent = fill(&store, 600, start);
    upload(&store);
    assert!(delete_local(&store) > 5);
    assert!(store.min_position() > 0);
    assert_all_there(&store, &sent);
    let queue = store.queue("pears", 1).unwrap();
    assert_eq!(store.min_offset(queue), 0);
    assert!(store.local_min_offset(queue) > 500);

    // By time, by position, by key.
    for round in [0, 1, 77, 300, 599] {
        let time = start + round * 1000;
        assert_eq!(store.offset_by_time(queue, time, Boundary::Lower).unwrap(), round);
        assert_eq!(store.offset_by_time(queue, time + 1, Boundary::Lower).unwrap(), round + 1);
        assert_eq!(store.offset_by_time(queue, time + 999, Boundary::Upper).unwrap(), round);
        assert_eq!(store.store_time_at(queue, round).unwrap(), Some(time));
        let (first, units) = store.units(queue, round, 1).unwrap();
        assert_eq!((first, units.len()), (round, 1));
        let bytes = store.message_at(units[0].position, Access::Blocking).unwrap().unwrap();
        let (record, _) = Record::decode(&bytes).unwrap();
        assert_eq!((record.topic, record.queue_id, record.queue_offset), ("pears", 1, round));
        assert!(store.message_at(units[0].position + 1, Access::Blocking).unwrap().is_none());
        let query = KeyQuery {
            topic: "pears",
            key: &format!("key-{round}"),
            kind: KeyKind::Any,
            begin_ms: 0,
            end_ms: i64::MAX,
            max: 10,
        };
        let found = store.query(&query).unwrap();
        assert_eq!(found.len(), 2, "both queues, {round}");
        assert_eq!(store.query(&KeyQuery { end_ms: time - 1, ..query }).unwrap().len(), 0);
    }
    assert_eq!(store.earliest_store_time(queue).unwrap(), Some(start));

    // Limits and filters mean the same.
    let one = Limits { messages: 3, bytes: 1 << 20, scan: 100 };
    let read = store.read(queue, 5, one, Access::Blocking, All).unwrap();
    assert_eq!((read.entries.len(), read.next_offset, read.status), (3, 8, Status::Found));
    let read = store.read(queue, 5, one, Access::Cached, |_| false).unwrap();
    assert_eq!((read.entries.len(), read.status), (0, Status::NoMatch));
    assert!(read.next_offset > 5);
    store.close().unwrap();
}

#[test]
fn a_start_without_the_object_store_still_knows_what_is_there() {
    let dir = tempfile::tempdir().unwrap();
    let remote = tempfile::tempdir().unwrap();
    let archive = remote.path().join("objects");
    let store = open_with(dir.path(), settings(&archive));
    let sent = fill(&store, 300, NOW);
    upload(&store);
    assert!(delete_local(&store) > 2);
    store.close().unwrap();
    drop(store);

    let away = remote.path().join("away");
    std::fs::rename(&archive, &away).unwrap();
    let store = open_with(dir.path(), settings(&archive));
    let queue = store.queue("apples", 0).unwrap();
    assert_eq!((store.min_offset(queue), store.max_offset(queue)), (0, 300));
    let limits = Limits { messages: 9, bytes: 1 << 20, scan: 9 };
    assert!(store.read(queue, 0, limits, Access::Blocking, All).is_err(), "not an empty answer");
    assert_eq!(store.read(queue, 299, limits, Access::Blocking, All).unwrap().entries.len(), 1);
    std::fs::remove_dir_all(&archive).ok();
    std::fs::rename(&away, &archive).unwrap();
    assert_all_there(&store, &sent);
    drop(store);

    // What is derived may be lost: then the object store says it.
    std::fs::remove_dir_all(dir.path().join("ferromq")).unwrap();
    let store = open_with(dir.path(), settings(&archive));
    assert_all_there(&store, &sent);
    let next = send(&store, "apples", 0, b"next");
    assert_eq!(next, 300);
}

#[test]
fn switched_off_and_on_again_it_has_lost_nothing_and_a_gap_stays_a_gap() {
    let dir = tempfile::tempdir().unwrap();
    let remote = tempfile::tempdir().unwrap();
    let store = open_with(dir.path(), settings(remote.path()));
    let first = fill(&store, 300, NOW);
    upload(&store);
    let end = store.tier_stats().unwrap().end;
    store.close().unwrap();
    drop(store);

    let store = open(dir.path());
    fill(&store, 600, NOW + HOUR_MS);
    checkpoint(&store);
    delete_local(&store);
    assert!(store.min_position() > end, "files went that were never uploaded");
    store.close().unwrap();
    drop(store);

    let store = open_with(dir.path(), settings(remote.path()));
    upload(&store);
    let queue = store.queue("plums", 0).unwrap();
    let local = store.local_min_offset(queue);
    assert_eq!(store.min_offset(queue), 0);
    let found = bodies(&store, "plums", 0, 0);
    let expected = &first[&("plums".to_owned(), 0)];
    let old = found.iter().zip(expected).take_while(|(found, expected)| found == expected).count();
    assert!(old > 200, "{old}");
    assert_eq!(found.len() as i64, old as i64 + 900 - local);
}

#[test]
fn a_deleted_topic_is_gone_there_too() {
    let dir = tempfile::tempdir().unwrap();
    let remote = tempfile::tempdir().unwrap();
    let store = open_with(dir.path(), settings(remote.path()));
    let sent = fill(&store, 300, NOW);
    upload(&store);
    delete_local(&store);
    store.delete_topic("pears", NOW).unwrap();
    let check = |store: &Store| {
        assert_eq!(bodies(store, "pears", 0, 0), ["new"]);
        assert_eq!(bodies(store, "apples", 0, 0), sent[&("apples".to_owned(), 0)]);
    };
    assert_eq!(send(&store, "pears", 0, b"new"), 0);
    check(&store);
    checkpoint(&store);
    drop(store);
    let store = open_with(dir.path(), settings(remote.path()));
    check(&store);
    drop(store);
    std::fs::remove_dir_all(dir.path().join("ferromq")).unwrap();
    let store = open_with(dir.path(), settings(remote.path()));
    check(&store);
}

#[test]
fn what_is_mostly_deleted_is_written_anew_without_it() {
    let dir = tempfile::tempdir().unwrap();
    let remote = tempfile::tempdir().unwrap();
    let hands = Hands::new();
    let settings = Settings { delete_interval_ms: 1, ..settings(remote.path()) };
    let tier = Some(settings);
    let store = open_when_free(&Config { clock: hands.clock(), tier, ..config(dir.path()) });
    let sent = fill(&store, 300, NOW);
    upload(&store);
    delete_local(&store);
    let before = store.tier_stats().unwrap().object_bytes;
    store.delete_topic("pears", NOW).unwrap();
    store.delete_topic("plums", NOW).unwrap();
    store.flush().unwrap();
    hands.set(NOW + 1000);
    wait_for(|| store.tier_stats().unwrap().object_bytes < before / 2, &store);
    let apples = ("apples".to_owned(), 0);
    assert_eq!(bodies(&store, "apples", 0, 0), sent[&apples]);
    let query = KeyQuery {
        topic: "apples",
        key: "key-7",
        kind: KeyKind::Any,
        begin_ms: 0,
        end_ms: i64::MAX,
        max: 10,
    };
    assert_eq!(store.query(&query).unwrap().len(), 2);
    let (_, units) = store.units(store.queue("apples", 1).unwrap(), 5, 1).unwrap();
    assert!(store.message_at(units[0].position, Access::Blocking).unwrap().is_some());
    drop(store);
    let store = open_with(dir.path(), self::settings(remote.path()));
    assert_eq!(bodies(&store, "apples", 0, 0), sent[&apples]);
    assert_eq!(bodies(&store, "pears", 0, 0).len(), 0);
}

/// Keeps pears for an hour and everything else as long as usual.
#[derive(Debug)]
struct ShortPears;

impl Owner for ShortPears {
    fn role(&self) -> Role {
        Role::Writer { term: 0 }
    }

    fn reserved_ms(&self, topic: &str) -> Option<i64> {
        (topic == "pears").then_some(HOUR_MS)
    }
}

#[test]
fn each_topic_expires_by_its_own_time() {
    let dir = tempfile::tempdir().unwrap();
    let remote = tempfile::tempdir().unwrap();
    let hands = Hands::new();
    let settings = Settings {
        owner: Arc::new(ShortPears),
        delete_interval_ms: 1,
        reserved_ms: 100 * HOUR_MS,
        ..settings(remote.path())
    };
    let store = open_when_free(&Config {
        clock: hands.clock(),
        tier: Some(settings),
        ..config(dir.path())
    });
    let sent = fill(&store, 300, NOW);
    upload(&store);
    delete_local(&store);
    let pears = store.queue("pears", 0).unwrap();
    let apples = store.queue("apples", 0).unwrap();
    assert_eq!(store.min_offset(pears), 0);
    let objects = store.tier_stats().unwrap().objects;
    hands.set(NOW + 2 * HOUR_MS);
    wait_for(|| store.min_offset(pears) > 0, &store);
    assert_eq!(store.min_offset(pears), store.local_min_offset(pears));
    let read = read(&store, "pears", 0, 0);
    assert_eq!((read.status, read.next_offset), (Status::BelowMin, store.min_offset(pears)));
    assert_eq!(bodies(&store, "apples", 0, 0), sent[&("apples".to_owned(), 0)]);
    assert_eq!(store.tier_stats().unwrap().objects, objects, "apples are in all of them");
    hands.set(NOW + 200 * HOUR_MS);
    wait_for(|| store.min_offset(apples) > 0, &store);
    wait_for(|| store.tier_stats().unwrap().objects < objects, &store);
}

/// Has a reader of pears, at an offset that the test sets.
#[derive(Debug, Default)]
struct PearReader(AtomicI64);

impl Owner for PearReader {
    fn role(&self) -> Role {
        Role::Writer { term: 0 }
    }

    fn awaited_from(&self, topic: &str, _queue_id: i32) -> i64 {
        if topic == "pears" { self.0.load(Ordering::SeqCst) } else { i64::MAX }
    }
}

#[test]
fn an_object_store_keeps_the_messages_that_a_reader_awaits() {
    let dir = tempfile::tempdir().unwrap();
    let remote = tempfile::tempdir().unwrap();
    let hands = Hands::new();
    let reader = Arc::new(PearReader::default());
    let settings =
        Settings { owner: reader.clone(), delete_interval_ms: 1, ..settings(remote.path()) };
    let store = open_when_free(&Config {
        clock: hands.clock(),
        tier: Some(settings),
        ..config(dir.path())
    });
    let sent = fill(&store, 300, NOW);
    upload(&store);
    delete_local(&store);
    let [apples, pears] = ["apples", "pears"].map(|topic| store.queue(topic, 0).unwrap());
    let before = store.tier_stats().unwrap();

    hands.set(NOW + 200 * HOUR_MS);
    wait_for(|| store.min_offset(apples) > 0, &store);
    wait_for(|| store.tier_stats().unwrap().object_bytes < before.object_bytes, &store);
    assert_eq!(bodies(&store, "pears", 0, 0), sent[&("pears".to_owned(), 0)]);

    reader.0.store(i64::MAX, Ordering::SeqCst);
    hands.set(NOW + 201 * HOUR_MS);
    wait_for(|| store.min_offset(pears) > 0, &store);
    wait_for(|| store.tier_stats().unwrap().objects < before.objects, &store);
}

#[test]
fn who_was_replaced_stops_and_deletes_nothing() {
    let remote = tempfile::tempdir().unwrap();
    let one = tempfile::tempdir().unwrap();
    let two = tempfile::tempdir().unwrap();
    let store = open_with(one.path(), settings(remote.path()));
    fill(&store, 200, NOW);
    upload(&store);
    store.close().unwrap();
    drop(store);
    // Another broker with the same log, as a replica has it.
    copy(one.path(), two.path());
    let old = open_with(one.path(), settings(remote.path()));
    let manifests = || Directory::new(remote.path()).list("manifests").unwrap();
    wait_for(|| manifests().iter().any(|it| it.name.contains("02.")), &old);
    let new = open_with(two.path(), settings(remote.path()));
    let sent = fill(&new, 200, NOW + HOUR_MS);
    upload(&new);
    let end = old.tier_stats().unwrap().end;
    fill(&old, 400, NOW + HOUR_MS);
    old.flush().unwrap();
    wait_for(|| old.tier_stats().unwrap().trouble.is_some(), &old);
    let (_, why) = old.tier_stats().unwrap().trouble.unwrap();
    assert!(why.contains("another broker"), "{why}");
    assert_eq!(old.tier_stats().unwrap().end, end, "it may delete nothing more");
    delete_local(&new);
    let found = bodies(&new, "apples", 0, 200);
    assert_eq!(found, sent[&("apples".to_owned(), 0)]);
}

fn copy(from: &Path, to: &Path) {
    for entry in std::fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        let to = to.join(entry.file_name());
        if entry.file_type().unwrap().is_dir() {
            std::fs::create_dir_all(&to).unwrap();
            copy(&entry.path(), &to);
        } else {
            std::fs::copy(entry.path(), to).unwrap();
        }
    }
}

#[test]
fn another_log_does_not_write_into_the_place_of_this_one() {
    let remote = tempfile::tempdir().unwrap();
    let one = tempfile::tempdir().unwrap();
    let two = tempfile::tempdir().unwrap();
    let store = open_with(one.path(), settings(remote.path()));
    fill(&store, 200, NOW);
    upload(&store);
    drop(store);
    let store = open_with(two.path(), settings(remote.path()));
    fill(&store, 400, NOW + 5);
    store.flush().unwrap();
    wait_for(|| store.tier_stats().unwrap().trouble.is_some(), &store);
    let (_, why) = store.tier_stats().unwrap().trouble.unwrap();
    assert!(why.contains("store restore"), "{why}");
    assert_eq!(files(&remote.path().join("epochs")), 1, "it would have stopped the writer");
    assert_eq!(delete_local(&store), 0);
}

#[test]
fn nothing_is_uploaded_while_the_object_store_ignores_the_condition() {
    let dir = tempfile::tempdir().unwrap();
    let remote = tempfile::tempdir().unwrap();
    let faulty = Arc::new(Faulty::new(remote.path(), 0, 0));
    faulty.overwrites.store(true, Ordering::SeqCst);
    let store = open_with(dir.path(), Settings::new(faulty.clone(), Arc::new(SingleBroker)));
    let sent = fill(&store, 200, NOW);
    store.flush().unwrap();
    wait_for(|| store.tier_stats().unwrap().failures >= 3, &store);
    let (_, why) = store.tier_stats().unwrap().trouble.unwrap();
    assert!(why.contains("objectStoreForbidOverwriteHeader"), "{why}");
    assert_eq!((faulty.uploads.load(Ordering::SeqCst), delete_local(&store)), (0, 0));
    faulty.overwrites.store(false, Ordering::SeqCst);
    upload(&store);
    assert!(files(&remote.path().join("epochs")) <= 2, "a failed check takes no new epoch");
    assert!(delete_local(&store) > 0);
    assert_all_there(&store, &sent);
}

/// An object store that fails now and then, as a seed says.
#[derive(Debug)]
struct Faulty {
    inner: Directory,
    random: Mutex<StdRng>,
    /// Of a thousand calls.
    faults: AtomicU64,
    away: AtomicBool,
    /// The first upload of each file has a wrong bit.
    flips_first: bool,
    uploads: AtomicU64,
    lists: AtomicU64,
    refuses_deletes: bool,
    /// It ignores the condition of a create.
    overwrites: AtomicBool,
    /// The first object that was to be deleted, if that one never may be.
    locked: Option<OnceLock<String>>,
    seen: Mutex<Vec<&'static str>>,
}

impl Faulty {
    fn new(archive: &Path, seed: u64, faults: u64) -> Faulty {
        Faulty {
            inner: Directory::new(archive),
            random: Mutex::new(StdRng::seed_from_u64(seed)),
            faults: AtomicU64::new(faults),
            away: AtomicBool::new(false),
            flips_first: false,
            uploads: AtomicU64::new(0),
            lists: AtomicU64::new(0),
            refuses_deletes: false,
            overwrites: AtomicBool::new(false),
            locked: None,
            seen: Mutex::default(),
        }
    }

    fn fails(&self, what: &'static str) -> bool {
        let fails =
            self.random.lock().random_ratio(self.faults.load(Ordering::SeqCst) as u32, 1000);
        if fails {
            self.seen.lock().push(what);
        }
        fails || self.away.load(Ordering::SeqCst)
    }

    fn before(&self) -> Result<(), RemoteError> {
        if self.fails("before") { Err(RemoteError::Failed("503 Slow Down".into())) } else { Ok(()) }
    }

    fn after<T>(&self, done: T) -> Result<T, RemoteError> {
        if self.fails("after") { Err(RemoteError::Failed("no answer".into())) } else { Ok(done) }
    }
}

#[derive(Debug)]
struct FaultyUpload {
    inner: Box<dyn Upload>,
    /// The byte that gets a wrong bit, counted round and round.
    flip: Option<u32>,
    fails: bool,
}

impl Upload for FaultyUpload {
    fn write(&mut self, bytes: &[u8]) -> Result<(), RemoteError> {
        let Some(at) = self.flip.take() else { return self.inner.write(bytes) };
        let at = at as usize % bytes.len();
        let mut bytes = bytes.to_vec();
        bytes[at] ^= 1;
        self.inner.write(&bytes)
    }

    fn finish(self: Box<Self>) -> Result<(), RemoteError> {
        if self.fails {
            return Err(RemoteError::Failed("a part got lost".into()));
        }
        self.inner.finish()
    }
}

impl Remote for Faulty {
    fn create(&self, name: &str, bytes: &[u8]) -> Result<(), RemoteError> {
        self.before()?;
        if self.overwrites.load(Ordering::SeqCst) {
            self.inner.delete(name)?;
        }
        self.inner.create(name, bytes)?;
        self.after(())
    }

    fn upload(&self, name: &str) -> Result<Box<dyn Upload>, RemoteError> {
        self.before()?;
        let flip = self.fails("flip");
        let fails = self.fails("finish");
        let is_first = self.uploads.fetch_add(1, Ordering::SeqCst).is_multiple_of(2);
        let flip = (flip || self.flips_first && is_first).then(|| self.random.lock().random());
        Ok(Box::new(FaultyUpload { inner: self.inner.upload(name)?, flip, fails }))
    }

    fn read(&self, name: &str, range: Option<Range<u64>>) -> Result<Bytes, RemoteError> {
        self.before()?;
        let bytes = self.inner.read(name, range)?;
        if !bytes.is_empty() && self.fails("flipped read") {
            let mut bytes = bytes.to_vec();
            let middle = bytes.len() / 2;
            // Another bit than an upload spoils: both together would be no fault.
            bytes[middle] ^= 2;
            return Ok(bytes.into());
        }
        Ok(bytes)
    }

    fn list(&self, folder: &str) -> Result<Vec<ObjectInfo>, RemoteError> {
        self.before()?;
        self.lists.fetch_add(1, Ordering::SeqCst);
        self.inner.list(folder)
    }

    fn delete(&self, name: &str) -> Result<(), RemoteError> {
        self.before()?;
        let is_locked = |locked: &OnceLock<String>| locked.get_or_init(|| name.into()) == name;
        if self.refuses_deletes || self.locked.as_ref().is_some_and(is_locked) {
            return Err(RemoteError::Failed("403 Access Denied".into()));
        }
        self.inner.delete(name)
    }

    fn location(&self) -> String {
        "a faulty store".into()
    }
}

#[test]
fn faults_lose_and_double_nothing() {
    let seed = std::env::var("SEED").ok().and_then(|seed| seed.parse().ok());
    let seed = seed.unwrap_or_else(|| rand::rng().random());
    println!("SEED={seed}");
    let dir = tempfile::tempdir().unwrap();
    let remote = tempfile::tempdir().unwrap();
    let faulty = Arc::new(Faulty::new(remote.path(), seed, 60));
    let settings = Settings::new(faulty.clone(), Arc::new(SingleBroker));
    let store = open_with(dir.path(), settings);
    let sent = fill(&store, 400, NOW);
    store.flush().unwrap();
    let mut looks = 0;
    wait_for(
        || {
            // After many failures in a row, the pauses of the uploader would outlast the test.
            looks += 1;
            if looks == 800 {
                faulty.faults.store(0, Ordering::SeqCst);
            }
            delete_local(&store);
            store.tier_stats().unwrap().waiting_files == 0
        },
        &store,
    );
    println!("faults: {:?}", faulty.seen.lock());
    faulty.faults.store(0, Ordering::SeqCst);
    assert_all_there(&store, &sent);
}

#[test]
fn nothing_is_lost_whenever_it_breaks_off() {
    let seed = std::env::var("SEED").ok().and_then(|seed| seed.parse().ok());
    let seed = seed.unwrap_or_else(|| rand::rng().random());

    println!("SEED={seed}");
    let mut random = StdRng::seed_from_u64(seed);
    let dir = tempfile::tempdir().unwrap();
    let remote = tempfile::tempdir().unwrap();
    let mut sent: BTreeMap<(String, i32), Vec<String>> = BTreeMap::new();
    for round in 0..rounds(12) as i64 {
        let faulty = Arc::new(Faulty::new(remote.path(), random.random(), 30));
        let store = open_with(dir.path(), Settings::new(faulty.clone(), Arc::new(SingleBroker)));
        for (queue, bodies) in fill(&store, 100, NOW + round * HOUR_MS) {
            sent.entry(queue).or_default().extend(bodies);
        }
        store.flush().unwrap();
        for _ in 0..random.random_range(0..4) {
            std::thread::sleep(Duration::from_millis(random.random_range(0..60)));
            delete_local(&store);
        }
        if random.random() {
            faulty.faults.store(0, Ordering::SeqCst);
            assert_all_there(&store, &sent);
        }
        // As a crash leaves it.
        drop(store);
    }
    let store = open_with(dir.path(), settings(remote.path()));
    upload(&store);
    delete_local(&store);
    assert_all_there(&store, &sent);
}

#[test]
fn a_full_disk_says_that_it_waits_for_the_object_store() {
    for drop_when_full in [false, true] {
        let dir = tempfile::tempdir().unwrap();
        let remote = tempfile::tempdir().unwrap();
        let faulty = Arc::new(Faulty::new(remote.path(), 1, 0));
        faulty.away.store(true, Ordering::SeqCst);
        let tier =
            Settings { drop_when_full, ..Settings::new(faulty.clone(), Arc::new(SingleBroker)) };
        let available = Arc::new(AtomicU64::new(900));
        let probe = available.clone();
        let disk = Disk::new(move |_| {
            let available_bytes = probe.load(Ordering::SeqCst);
            Ok(DiskSpace { total_bytes: 1000, available_bytes })
        });
        let retention = Retention { free_bytes_min: 0, ..Retention::default() };
        let config = Config { tier: Some(tier), disk, retention, ..config(dir.path()) };
        let store = open_when_free(&config);
        let sent = fill(&store, 200, NOW);
        checkpoint(&store);
        wait_for(|| store.tier_stats().unwrap().trouble.is_some(), &store);
        available.store(50, Ordering::SeqCst);
        store.observe_disk();
        let queue = store.queue("apples", 0).unwrap();
        let mut batch = store::Batch::new();
        store.push(&mut batch, queue, &message(b"one more", &[])).unwrap();
        let refused = store.append(&mut batch, NOW).unwrap_err();
        let text = refused.to_string();
        assert!(matches!(refused, AppendError::DiskFull { .. }));
        assert!(text.contains("object store a faulty store, which is failing: 503"), "{text}");
        if drop_when_full {
            wait_for(|| delete_local(&store) > 0, &store);
            continue;
        }
        assert_eq!(delete_local(&store), 0);
        faulty.away.store(false, Ordering::SeqCst);
        upload(&store);
        assert!(delete_local(&store) > 0);
        available.store(900, Ordering::SeqCst);
        store.observe_disk();
        store.append(&mut batch, NOW).unwrap();
        assert_eq!(bodies(&store, "apples", 0, 0)[..200], sent[&("apples".to_owned(), 0)]);
    }
}

#[test]
fn everything_is_read_from_there_when_it_is_told_to() {
    let dir = tempfile::tempdir().unwrap();
    let remote = tempfile::tempdir().unwrap();
    let settings = Settings { level: Level::Force, ..settings(remote.path()) };
    let store = open_with(dir.path(), settings);
    let sent = fill(&store, 300, NOW);
    upload(&store);
    assert_all_there(&store, &sent);
    let stats = store.tier_stats().unwrap();
    assert!(stats.cache_reads >= 6 * stats.objects, "{stats:?}");
    // One request serves all queues of a topic, and then memory does.
    assert!(stats.downloads - stats.objects < 4 * stats.objects, "{stats:?}");
}
