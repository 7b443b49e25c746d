//! Reads of old messages, which come from a mapping, from the page cache or from the disk.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;

use protocol::record::at;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use store::{Access, All, Config, Limits, Read, Status, Store};

use crate::common::{config, records, send};

const SEGMENT_BYTES: u64 = 1 << 20;

fn open(root: &Path) -> Arc<Store> {
    Store::open(Config { segment_bytes: SEGMENT_BYTES, ..config(root) }).unwrap()
}

/// Reads as a broker does: without blocking, and again if that needs the disk.
fn pull(store: &Store, topic: &str, offset: i64, messages: usize) -> Read {
    let queue = store.queue(topic, 0).unwrap();
    let limits = Limits { messages, bytes: 1 << 20, scan: 1000 };
    match store.read(queue, offset, limits, Access::Cached, All).unwrap() {
        read if read.status == Status::Cold => {
            store.read(queue, offset, limits, Access::Blocking, All).unwrap()
        }
        read => read,
    }
}

fn bodies(read: &Read) -> Vec<Vec<u8>> {
    records(&read.slices).iter().map(|(record, _)| record.body.to_vec()).collect()
}

#[test]
fn old_messages_are_the_same_whichever_pages_are_cached() {
    let seed = std::env::var("SEED").map_or_else(|_| rand::random(), |seed| seed.parse().unwrap());
    println!("SEED={seed}");
    let mut random = StdRng::seed_from_u64(seed);
    let dir = tempfile::tempdir().unwrap();
    let mut sent = [("dense", Vec::new()), ("medium", Vec::new()), ("sparse", Vec::new())];
    let mut store = open(dir.path());
    for number in 0..3000u32 {
        // Messages from before the last start are old, and the others are recent.
        if number == 2500 {
            store.close().unwrap();
            drop(store);
            store = open(dir.path());
        }
        let (topic, all) =
            &mut sent[[0, 1, 2][usize::from(number % 7 == 0) + usize::from(number % 49 == 0)]];
        let words = if random.random_ratio(1, 10) { 2000 } else { random.random_range(1..300) };
        all.push(number.to_be_bytes().repeat(words));
        send(&store, topic, 0, all.last().unwrap());
    }
    let files: Vec<_> = std::fs::read_dir(dir.path().join("commitlog"))
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .collect();
    for _ in 0..600 {
        let from = random.random_range(0..SEGMENT_BYTES);
        machine::file::evict(
            &File::open(&files[random.random_range(0..files.len())]).unwrap(),
            from..from + 200_000,
        );
        let (topic, all) = &sent[random.random_range(0..sent.len())];
        let offset = random.random_range(0..all.len());
        let count = random.random_range(1..64);
        let read = pull(&store, topic, offset as i64, count);
        assert!(
            bodies(&read) == all[offset..all.len().min(offset + count)],
            "{count} of {topic} from {offset}"
        );
    }
}

#[test]
fn an_old_record_with_a_wrong_position_is_not_delivered_although_it_is_cached() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    for number in 0..10 {
        send(&store, "t", 0, &[number]);
        send(&store, "other", 0, b"between");
    }
    let position = pull(&store, "t", 4, 1).entries[0].position;
    store.close().unwrap();
    drop(store);
    let store = open(dir.path());
    let log =
        File::options().write(true).open(dir.path().join(format!("commitlog/{:020}", 0))).unwrap();
    log.write_all_at(&[0xff], position + at::PHYSICAL_OFFSET as u64).unwrap();
    assert_eq!(bodies(&pull(&store, "t", 0, 32)), [[0], [1], [2], [3]]);
    assert_eq!(bodies(&pull(&store, "t", 5, 32)), [[5], [6], [7], [8], [9]]);
}
