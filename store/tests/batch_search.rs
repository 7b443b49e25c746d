//! A query by key scans Kafka's batches, and can be continued after any step.

use std::cmp::Reverse;

use bytes::Bytes;
use protocol::kafka::batch::{self, Record};
use protocol::kafka::codec::Codec;
use protocol::kafka::stored_batch;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use store::{Batch, Config, KeyKind, KeyQuery, NewMessage, Store};

use crate::batch_entries::open_raised;
use crate::common::{self, NOW, message};

/// A message as the test knows it. The number is both its key and its tag.
#[derive(Debug, Clone, Copy)]
struct Sent {
    number: u32,
    queue_id: i32,
    offset: i64,
    stored_ms: i64,
}

/// Appends one batch, or one ordinary message if there is only one number.
fn append(
    store: &Store,
    queue_id: i32,
    numbers: &[u32],
    value: &Bytes,
    stored_ms: i64,
) -> Vec<Sent> {
    let queue = store.queue("t", queue_id).unwrap();
    let mut appended = Batch::new();
    if let [number] = numbers {
        let text = format!("KEYS\u{1}k{number}\u{2}TAGS\u{1}t{number}\u{2}");
        store.push(&mut appended, queue, &message(value, &[text.as_bytes()])).unwrap();
    } else {
        let record = |number: &u32| Record {
            key: Some(format!("k{number}").into()),
            value: Some(value.clone()),
            headers: vec![("TAGS".into(), Some(format!("t{number}").into()))],
            ..Record::default()
        };
        let whole =
            batch::encode(&Vec::from_iter(numbers.iter().map(record)), Codec::None).unwrap();
        let text = stored_batch::properties(numbers.len() as i32);
        let text = [text.as_ref()];
        let new =
            NewMessage { sys_flag: stored_batch::sys_flag(false), ..message(&whole[8..], &text) };
        store.push(&mut appended, queue, &new).unwrap();
    }
    store.append(&mut appended, stored_ms).unwrap();

    let first = appended.entries().next().unwrap().queue_offset;
    let sent = |(&number, offset): (&u32, i64)| Sent { number, queue_id, offset, stored_ms };
    numbers.iter().zip(first..).map(sent).collect()
}

/// Follows a query to its end as a client does. Returns the queues and offsets, and the number of scans.
fn search(store: &Store, mut query: KeyQuery<'_>, is_hurried: bool) -> (Vec<(i32, i64)>, usize) {
    let mut all = Vec::new();
    let mut scans = 0;
    loop {
        let mut found = store.query(&query).unwrap();
        let left = store.scan_batches(&query, &mut found, &|| is_hurried).unwrap();
        scans += 1;
        for (record, _) in common::records(&found) {
            if !store.is_purged(&record)
                && left.is_none_or(|it| record.store_timestamp > it.until_ms)
            {
                all.push((record.queue_id, record.queue_offset));
                query.max -= 1;
            }
        }

        let Some(left) = left else { return (all, scans) };
        assert!(left.until_ms < query.end_ms && left.messages > 0 && query.max > 0);
        query.end_ms = left.until_ms;
    }
}

fn query(key: &str) -> KeyQuery<'_> {
    KeyQuery { topic: "t", key, kind: KeyKind::Any, begin_ms: 0, end_ms: i64::MAX, max: 64 }
}

#[test]
fn a_scan_finds_the_newest_matches_of_mixed_queues_wherever_it_is_interrupted() {
    let seed = std::env::var("SEED").map_or_else(|_| rand::random(), |it| it.parse().unwrap());
    println!("SEED={seed}");
    let mut random = StdRng::seed_from_u64(seed);
    let dir = tempfile::tempdir().unwrap();
    let store = open_raised(common::config(dir.path()));

    let mut sent = Vec::new();
    let mut now_ms = NOW;
    for _ in 0..150 {
        now_ms += random.random_range(0..2);
        let count = random.random_range(1..8);
        let numbers = Vec::from_iter((0..count).map(|_| random.random_range(0..30_u32)));
        sent.extend(append(&store, random.random_range(0..3), &numbers, &"v".into(), now_ms));
    }

    for _ in 0..60 {
        let number = random.random_range(0..32_u32);
        let (kind, key) = match random.random::<bool>() {
            true => (KeyKind::Any, format!("k{number}")),
            false => (KeyKind::Tags, format!("t{number}")),
        };
        let query = KeyQuery {
            kind,
            begin_ms: if random.random() { 0 } else { NOW + random.random_range(0..40) },
            end_ms: if random.random() { i64::MAX } else { NOW + random.random_range(40..90) },
            max: random.random_range(1..30),
            ..query(&key)
        };

        let times = query.begin_ms..=query.end_ms;
        let wanted =
            sent.iter().rev().filter(|it| it.number == number && times.contains(&it.stored_ms));
        let expected = Vec::from_iter(wanted.take(query.max).map(|it| (it.queue_id, it.offset)));
        assert_eq!(search(&store, query, false), (expected.clone(), 1), "{query:?}");
        assert_eq!(search(&store, query, true).0, expected, "{query:?}");
    }
    assert!(search(&store, query("absent"), true).1 > 10);
}

#[test]
fn a_scan_passes_batches_of_any_size_and_ends_at_a_purge_inside_a_batch() {
    let dir = tempfile::tempdir().unwrap();
    let store = open_raised(Config { segment_bytes: 32 << 20, ..common::config(dir.path()) });
    let mut sent = Vec::new();
    for (index, stored_ms) in (0..40).zip(NOW..) {
        // Many small batches make the steps long, and such a step then meets the large ones.
        let value = Bytes::from(vec![b'v'; if index < 8 { 200 << 10 } else { 1 }]);
        sent.extend(append(&store, 0, &[7, 8, 7], &value, stored_ms));
    }
    store.set_purged(store.queue("t", 0).unwrap(), 4);

    sent.retain(|it| it.number == 7 && it.offset >= 4);
    sent.sort_by_key(|it| Reverse(it.offset));
    let expected = Vec::from_iter(sent.iter().map(|it| (0, it.offset)));
    for is_hurried in [false, true] {
        assert_eq!(search(&store, KeyQuery { max: 100, ..query("k7") }, is_hurried).0, expected);
    }

    assert_eq!(
        store.unindexed_messages(&KeyQuery { begin_ms: NOW + 38, ..query("k7") }).unwrap(),
        6
    );
    let unique = KeyQuery { kind: KeyKind::Unique, ..query("k7") };
    assert_eq!(store.unindexed_messages(&unique).unwrap(), 0);
}
