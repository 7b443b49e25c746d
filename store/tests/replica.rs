//! A log that is copied, cut and continued: what is derived always says what the log says.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::sync::Arc;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use store::{
    Access, All, AppendError, Batch, Clock, Config, CopyError, KeyKind, KeyQuery, Limits,
    NewMessage, Status, Store, Unit,
};

const SEGMENT: u64 = 64 * 1024;

fn config(dir: &Path) -> Config {
    Config {
        segment_bytes: SEGMENT,
        maintenance: false,
        ..Config::new(dir, Clock::new(|| 0, || 0))
    }
}

fn open(dir: &Path) -> Arc<Store> {
    Store::open(config(dir)).unwrap()
}

fn put(store: &Store, topic: &str, queue: i32, body: &[u8]) -> u64 {
    let nobody = SocketAddr::from(([127, 0, 0, 1], 1));
    let mut key = format!("KEYS\u{1}{}\u{2}", String::from_utf8_lossy(body));
    if topic == "t3" {
        key.push_str("INNER_MULTI_DISPATCH\u{1}%LMQ%a,%LMQ%b\u{2}");
    }
    let message =
        NewMessage { properties: &[key.as_bytes()], ..NewMessage::plain(nobody, 0, body) };
    let mut batch = Batch::new();
    store.push(&mut batch, store.queue(topic, queue).unwrap(), &message).unwrap();
    store.append(&mut batch, 0).unwrap().start
}

fn copy_dir(from: &Path, to: &Path) {
    std::fs::create_dir_all(to).unwrap();
    for entry in std::fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        let to = to.join(entry.file_name());
        if entry.file_type().unwrap().is_dir() {
            copy_dir(&entry.path(), &to);
        } else {
            std::fs::copy(entry.path(), to).unwrap();
        }
    }
}

/// Everything that readers find, by queue; queues without a message are like none.
fn seen(store: &Store) -> BTreeMap<(String, i32), (i64, Vec<Unit>)> {
    let mut all = BTreeMap::new();
    for topic in store.topics() {
        for (id, queue) in store.queues_of(&topic) {
            let max = store.max_offset(queue);
            if max > 0 {
                let (_, units) = store.units(queue, 0, usize::MAX / 64).unwrap();
                all.insert((topic.to_string(), id), (max, units));
            }
        }
    }
    all
}

/// What a store finds that has nothing but this log.
fn seen_anew(dir: &Path, scratch: &Path) -> BTreeMap<(String, i32), (i64, Vec<Unit>)> {
    let _ = std::fs::remove_dir_all(scratch);
    copy_dir(&dir.join("commitlog"), &scratch.join("commitlog"));
    seen(&open(scratch))
}

#[test]
fn a_log_that_was_replaced_is_recognised() {
    let dir = tempfile::tempdir().unwrap();
    let a = dir.path().join("a");
    let b = dir.path().join("b");
    let many = |store: &Store, topic, body: &[u8]| {
        for _ in 0..50 {
            put(store, topic, 0, body);
        }
    };
    let store = open(&a);
    many(&store, "ta", b"common");
    store.close().unwrap();
    drop(store);
    copy_dir(&a, &b);
    for (dir, topic, body) in [(&a, "ta", b"old---"), (&b, "tb", b"new---")] {
        let store = open(dir);
        many(&store, topic, body);
        store.close().unwrap();
    }
    // The same place and size, but another message.
    std::fs::remove_dir_all(a.join("commitlog")).unwrap();
    copy_dir(&b.join("commitlog"), &a.join("commitlog"));
    let store = open(&a);
    assert_eq!(seen(&store), seen_anew(&a, &dir.path().join("scratch")));
    let queue = store.queue("ta", 0).unwrap();
    let limits = Limits { messages: 1, bytes: 1 << 20, scan: 100 };
    assert_eq!(store.max_offset(queue), 50);
    let read = store.read(queue, 60, limits, Access::Blocking, All).unwrap();
    assert_eq!(read.status, Status::BeyondEnd);
}

/// Writes messages, and now and then a deletion or a checkpoint; returns where the records start.
fn write_some(store: &Store, random: &mut StdRng, count: usize, life: &str) -> Vec<u64> {
    let mut starts = Vec::new();
    for number in 0..count {
        match random.random_range(0..100) {
            0 => starts.push(store.delete_topic("t1", 0).unwrap().start),
            1 => starts.push(store.delete_topic("%LMQ%a", 0).unwrap().start),
            2..5 => {
                store.flush().unwrap();
                store.checkpoint().unwrap();
            }
            _ => {
                let topic = ["t1", "t2", "t3"][random.random_range(0..3)];
                let body = format!("{life}-{number}").repeat(random.random_range(1..20));
                starts.push(put(store, topic, random.random_range(0..3), body.as_bytes()));
            }
        }
    }
    starts
}

#[test]
fn a_cut_log_that_goes_on_otherwise_is_like_a_new_one() {
    let seeds = std::env::var("FERROMQ_SEEDS").ok().and_then(|text| text.parse().ok()).unwrap_or(6);
    for seed in 0..seeds {
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path().join("root");
        let scratch = dir.path().join("scratch");
        let mut random = StdRng::seed_from_u64(seed);
        let store = open(&root);
        let starts = write_some(&store, &mut random, 600, "old");
        if random.random() {
            store.close().unwrap();
        }
        drop(store);
        let from = starts.len() - random.random_range(1..=starts.len().min(300));
        let cut = starts[from];
        Store::truncate(&root, cut).unwrap();
        // A crash before the end of the cut leaves the wish, and any part of it done.
        let before = dir.path().join("before");
        copy_dir(&root, &before);
        drop(open(&root));
        assert!(!root.join("ferromq/cut").exists(), "seed {seed}");
        copy_dir(&root.join("ferromq"), &before.join("ferromq"));
        Store::truncate(&before, cut).unwrap();
        for root in [&root, &before] {
            let store = open(root);
            assert_eq!(store.appended_position(), cut, "seed {seed}");
            assert_eq!(seen(&store), seen_anew(root, &scratch), "seed {seed}, cut at {cut}");
            let query = |key: &str| {
                let topic = "t2";
                let kind = KeyKind::Any;
                let query = KeyQuery { topic, key, kind, begin_ms: 0, end_ms: i64::MAX, max: 9 };
                store.query(&query).unwrap().len()
            };
            put(&store, "t2", 0, b"new-key");
            assert_eq!(query("new-key"), 1, "seed {seed}");
            write_some(&store, &mut random, 200, "new");
            let whole = seen(&store);
            store.close().unwrap();
            drop(store);
            assert_eq!(whole, seen_anew(root, &scratch), "seed {seed}");
            assert_eq!(whole, seen(&open(root)), "seed {seed}");
        }
    }
}

#[test]
fn the_log_is_not_cut_before_its_first_byte() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    put(&store, "t", 0, b"x");
    store.close().unwrap();
    drop(store);
    Store::truncate(dir.path(), 0).unwrap();
    let store = open(dir.path());
    assert_eq!((store.appended_position(), seen(&store).len()), (0, 0));
}

/// Copies what there is from one store to another, in small pieces.
fn copy_log(from: &Store, to: &Store, random: &mut StdRng) {
    let mut position = to.appended_position();
    while let Some(range) =
        from.log(position, random.random_range(100..5000), Access::Blocking).unwrap()
    {
        position = to.append_copied(&range).unwrap();
    }
}

#[test]
fn a_copy_has_the_same_files_and_finds_the_same() {
    for seed in 0..4 {
        let dir = tempfile::tempdir().unwrap();
        let a = dir.path().join("a");
        let b = dir.path().join("b");
        let mut random = StdRng::seed_from_u64(seed);
        let leader = open(&a);
        // Another size of files: a copy takes that of the log it is made of.
        let other = Config { segment_bytes: 4 * SEGMENT, ..config(&b) };
        let mut copy = Store::open(other.clone()).unwrap();
        copy.follow();
        for round in 0..4 {
            write_some(&leader, &mut random, 200, "x");
            copy_log(&leader, &copy, &mut random);
            assert_eq!(seen(&copy), seen(&leader), "seed {seed}, round {round}");
            if random.random() {
                copy.flush().unwrap();
                copy.checkpoint().unwrap();
            }
            if random.random() {
                drop(copy);
                copy = Store::open(other.clone()).unwrap();
                copy.follow();
                assert_eq!(seen(&copy), seen(&leader), "seed {seed}, round {round}, again");
            }
        }
        let refused = copy.append(&mut Batch::new(), 0);
        assert!(matches!(refused, Err(AppendError::IsCopy)), "{refused:?}");
        copy.close().unwrap();
        leader.close().unwrap();
        for entry in std::fs::read_dir(a.join("commitlog")).unwrap() {
            let entry = entry.unwrap();
            let there = std::fs::read(b.join("commitlog").join(entry.file_name())).unwrap();
            assert!(std::fs::read(entry.path()).unwrap() == there, "seed {seed}: {entry:?}");
        }
    }
}

#[test]
fn what_does_not_fit_is_not_appended_to_a_copy() {
    let dir = tempfile::tempdir().unwrap();
    let leader = open(&dir.path().join("a"));
    let copy = open(&dir.path().join("b"));
    let second = {
        put(&leader, "t", 0, b"one");
        put(&leader, "t", 0, b"two")
    };
    let range = leader.log(0, 1 << 20, Access::Blocking).unwrap().unwrap();
    assert!(matches!(copy.append_copied(&range), Err(CopyError::NotACopy)));
    copy.follow();
    let later = leader.log(second, 1 << 20, Access::Blocking).unwrap().unwrap();
    assert!(matches!(copy.append_copied(&later), Err(CopyError::NotAtEnd { .. })));
    let mut bad = range.clone();
    let mut bytes = bad.bytes.to_vec();
    bytes[90] ^= 1;
    bad.bytes = bytes.into();
    assert!(matches!(copy.append_copied(&bad), Err(CopyError::Damaged { .. })));
    assert_eq!(copy.appended_position(), 0);
    assert_eq!(copy.append_copied(&range).unwrap(), leader.appended_position());
    assert!(leader.log(leader.appended_position(), 100, Access::Cached).unwrap().is_none());
}

#[test]
fn readers_see_what_is_confirmed() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    put(&store, "t", 0, b"before");
    store.wait_for_confirmation();
    let second = put(&store, "t", 0, b"second");
    let third = put(&store, "t", 0, b"third");
    let queue = store.queue("t", 0).unwrap();
    let max = || store.max_offset(queue);
    let is_there = |at| store.message_at(at, Access::Blocking).unwrap().is_some();
    assert_eq!((max(), is_there(second)), (1, false));
    store.flush().unwrap();
    store.checkpoint().unwrap();
    assert_eq!(store.units(queue, 0, 9).unwrap().1.len(), 1);
    assert_eq!(store.confirm(third - 1), [], "a part of a message is none");
    assert_eq!(store.confirm(third), [queue]);
    assert_eq!((max(), is_there(second), is_there(third)), (2, true, false));
    // A deletion is not undone by what was stored before it.
    store.delete_topic("t", 0).unwrap();
    assert_eq!(store.confirm_always(), [store.queue(store::SYSTEM_TOPIC, 0).unwrap()]);
    assert_eq!(max(), 0);
    put(&store, "t", 0, b"new life");
    assert_eq!(max(), 1);
}

#[test]
fn a_reader_stops_at_a_damaged_record_until_it_is_repaired_or_skipped() {
    const BODY: u64 = 88;
    const MAGIC: u64 = 4;
    for (byte, hot_bytes_max) in [(BODY, SEGMENT), (MAGIC, SEGMENT), (BODY, 0), (MAGIC, 0)] {
        let dir = tempfile::tempdir().unwrap();
        let store = Store::open(Config { hot_bytes_max, ..config(dir.path()) }).unwrap();
        put(&store, "t", 0, b"first");
        let position = put(&store, "t", 0, b"second");
        put(&store, "t", 0, b"third");
        let record = store.message_at(position, Access::Blocking).unwrap().unwrap().to_vec();
        let path = dir.path().join("commitlog/00000000000000000000");
        let file = std::fs::File::options().write(true).open(path).unwrap();
        let limits = Limits { messages: 9, bytes: 9999, scan: 9 };
        let read = |from| {
            let read =
                store.read(store.queue("t", 0).unwrap(), from, limits, Access::Blocking, All);
            let read = read.map_err(|error| error.to_string())?;
            Ok::<_, String>((Vec::from_iter(read.records().map(|it| it.0)), read.next_offset))
        };
        let repairs = store.repairs();

        file.write_all_at(b"?", position + byte).unwrap();
        assert_eq!([read(0), read(2)], [Ok((vec![0], 1)), Ok((vec![2], 3))]);
        assert!(read(1).unwrap_err().contains(&format!("add {position} to")));
        assert_eq!(store.message_at(position, Access::Blocking).is_err(), byte == BODY);
        assert_eq!((repairs.wanted(), repairs.count()), (vec![position], 1));

        repairs.offer(true);
        assert!(read(1).unwrap_err().contains("another replica"));
        assert!(store.known_message_at(position).is_err());

        repairs.give_up(position);
        assert!(read(1).unwrap_err().contains("skipDamagedData"));
        assert_eq!(store.known_message_at(position).unwrap(), None);
        assert!(repairs.unresolved()[0].1.contains("offset 1 of queue 0 of `t`"));

        repairs.skip(&[position].into());
        assert_eq!((read(0), repairs.unresolved()), (Ok((vec![0, 2], 3)), vec![]));

        store.repair(position, record.into()).unwrap();
        assert_eq!(read(0), Ok((vec![0, 1, 2], 3)));
    }
}

#[test]
fn the_broker_finds_a_record_that_readers_do_not_see_yet() {
    let dir = tempfile::tempdir().unwrap();
    let store = Store::open(config(dir.path())).unwrap();
    store.wait_for_confirmation();
    let position = put(&store, "t", 0, b"half");
    assert!(store.message_at(position, Access::Blocking).unwrap().is_none());
    assert!(store.appended_message_at(position).unwrap().is_some());
}

#[test]
fn without_replicas_a_message_is_visible_after_its_flush() {
    let dir = tempfile::tempdir().unwrap();
    let flush =
        store::Flush::Async { interval: std::time::Duration::from_secs(3600), bytes: u64::MAX };
    let store = Store::open(Config { flush, ..config(dir.path()) }).unwrap();
    let queue = store.queue("t", 0).unwrap();
    let (sender, shown) = std::sync::mpsc::channel();
    store.confirm_by_flush(move |queues| sender.send(queues).unwrap());

    let position = put(&store, "t", 0, b"one");
    assert_eq!(store.max_offset(queue), 0);
    assert!(store.confirmed_position() <= position);

    store.flush().unwrap();
    assert_eq!(store.max_offset(queue), 1);
    assert_eq!(Vec::from_iter(shown.try_iter()), [[queue]]);

    // Once replicas confirm the log, the flush is not enough.
    store.wait_for_confirmation();
    put(&store, "t", 0, b"two");
    store.flush().unwrap();
    assert_eq!(store.max_offset(queue), 1);
}
