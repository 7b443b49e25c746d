//! Damaged kept files: what readers get, and the repair with and without a replica.

use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;

use protocol::record::{Record, at};
use store::{Access, All, Fetched, KeptCheck, Limits, Store};

use super::{
    LATER, Sent, Site, UNTIL_PURGED, assert_found_by_id, assert_has, clean, fill, kept_paths,
    purge, replicate,
};
use crate::common::PLENTY;

const TOPICS: [(&str, i64); 2] = [("orders", UNTIL_PURGED), ("audit", UNTIL_PURGED)];
/// The offset of the order that is damaged. Its file has the orders from 0 to 5.
const VICTIM: usize = 2;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Harm {
    Body,
    /// The body is damaged before it moves to the kept file.
    BodyInLog,
    Offset,
    Properties,
    Tables,
    Footer,
    Truncated,
    Missing,
    /// The copy of the index is missing too.
    Unindexed,
}

const HARMS: [Harm; 9] = [
    Harm::Body,
    Harm::BodyInLog,
    Harm::Offset,
    Harm::Properties,
    Harm::Tables,
    Harm::Footer,
    Harm::Truncated,
    Harm::Missing,
    Harm::Unindexed,
];

fn flip(path: &Path, at: u64) {
    let file = std::fs::File::options().read(true).write(true).open(path).unwrap();
    let mut byte = [0];
    file.read_exact_at(&mut byte, at).unwrap();
    file.write_all_at(&[byte[0] ^ 1], at).unwrap();
}

/// Moves the messages of a store to kept files, damages the first, and closes the store.
fn damage(site: &Site, store: &Store, victim: &Sent, harm: Harm) {
    const BODY: u64 = 88;
    if harm == Harm::BodyInLog {
        flip(&site.root().join(format!("commitlog/{:020}", 0)), victim.position + BODY);
    }
    clean(store, LATER);
    let index_at = store.kept_files().archive.objects().next().unwrap().index_at;
    store.close().unwrap();

    let path = kept_paths(site).remove(0);
    let bytes = std::fs::read(&path).unwrap();
    let is_victim = |at: &usize| {
        let record = Record::decode(&bytes[*at..]);
        record.is_ok_and(|(record, _)| record.physical_offset == victim.position.cast_signed())
    };
    let start = (0..bytes.len()).find(is_victim).unwrap() as u64;
    match harm {
        Harm::Body => flip(&path, start + BODY),
        Harm::BodyInLog => {}
        Harm::Offset => flip(&path, start + at::QUEUE_OFFSET as u64 + 7),
        Harm::Properties => flip(&path, start + BODY + 50 + 16),
        Harm::Tables => flip(&path, index_at - 1),
        Harm::Footer => flip(&path, bytes.len() as u64 - 1),
        Harm::Truncated => std::fs::write(&path, &bytes[..start as usize + 20]).unwrap(),
        Harm::Missing | Harm::Unindexed => std::fs::remove_file(&path).unwrap(),
    }
    if harm == Harm::Unindexed {
        std::fs::remove_dir_all(site.root().join("ferromq/kept")).unwrap();
    }
}

/// Reads the orders as a consumer does, and checks their bodies. Returns their offsets, and the error that ended the reads.
fn consume(store: &Store, orders: &[Sent]) -> (Vec<usize>, Option<String>) {
    let queue = store.queue("orders", 0).unwrap();
    let mut offsets = Vec::new();
    let mut next = 0;
    while next < store.max_offset(queue) {
        let read = match store.read(queue, next, PLENTY, Access::Blocking, All) {
            Ok(read) => read,
            Err(error) => return (offsets, Some(error.to_string())),
        };
        for (offset, bytes) in read.records() {
            let (record, _) = Record::decode(bytes).unwrap();
            assert_eq!(record.body, orders[offset as usize].body.as_bytes());
            offsets.push(offset as usize);
        }
        next = read.next_offset;
    }
    (offsets, None)
}

/// Searches for damage and repairs it, as a broker does. Returns whether all of it is gone.
fn repair(store: &Store, replica: Option<&Store>) -> bool {
    let mut check = KeptCheck::new(store);
    while check.step(store) {}

    let mut fetch = |topic: &str, queue_id: i32, offset: i64| {
        let replica = replica.ok_or_else(|| io::Error::other("no replica"))?;
        let queue = replica.queue(topic, queue_id).unwrap();
        let read =
            replica.read(queue, offset, Limits { messages: 2, ..PLENTY }, Access::Blocking, All)?;
        Ok(Fetched { records: read.slices.concat().into(), next_offset: read.next_offset })
    };
    assert!(store.repairs().count() > 0);
    for position in store.repairs().wanted() {
        if store.repair_kept(position, &mut fetch).is_ok() {
            store.repairs().resolve(position);
        }
    }
    store.repairs().wanted().is_empty()
}

#[test]
fn a_replica_supplies_damaged_messages_from_its_log_or_from_other_files() {
    for (harm, has_log) in HARMS.into_iter().flat_map(|harm| [(harm, true), (harm, false)]) {
        println!("{harm:?} {has_log}");
        let sites = [(); 2].map(|()| Site::new(&TOPICS));
        let store = sites[0].open();
        let replica = sites[1].open();
        let [orders, audit] = fill(&store, ["orders", "audit"], 30);
        replicate(&store, &replica);
        damage(&sites[0], &store, &orders[VICTIM], harm);
        drop(store);
        if !has_log {
            replica.lead();
            fill(&replica, ["orders"], 60);
            clean(&replica, LATER);
        }

        let mut store = sites[0].open();
        consume(&store, &orders);
        assert!(repair(&store, Some(&replica)));
        for _ in 0..2 {
            assert_has(&store, "orders", &orders);
            assert_has(&store, "audit", &audit);
            assert_found_by_id(&store, &orders);
            drop(store);
            store = sites[0].open();
        }
        assert_eq!(store.repairs().count(), 0);
    }
}

#[test]
fn without_a_replica_readers_stop_until_the_damage_is_skipped() {
    for harm in HARMS {
        println!("{harm:?}");
        let site = Site::new(&TOPICS);
        let store = site.open();
        let [orders, _] = fill(&store, ["orders", "audit"], 30);
        damage(&site, &store, &orders[VICTIM], harm);
        drop(store);
        let lost = match harm {
            Harm::Tables | Harm::Footer => 0..0,
            Harm::Body | Harm::BodyInLog | Harm::Offset => VICTIM..VICTIM + 1,
            Harm::Truncated => VICTIM..6,
            Harm::Properties | Harm::Missing | Harm::Unindexed => 0..6,
        };

        let store = site.open();
        let (offsets, error) = consume(&store, &orders);
        clean(&store, LATER);
        assert_eq!(repair(&store, None), lost.is_empty());
        if !lost.is_empty() {
            assert_eq!(offsets, Vec::from_iter(0..lost.start));
            assert!(error.unwrap().contains("skipDamagedData"));
            assert!(!matches!(
                store.message_at(orders[VICTIM].position, Access::Blocking),
                Ok(Some(_))
            ));
        }

        let positions = store.repairs().unresolved().into_iter().map(|(position, _)| position);
        store.repairs().skip(&positions.collect());
        let left = (Vec::from_iter((0..30).filter(|offset| !lost.contains(offset))), None);
        assert_eq!(consume(&store, &orders), left);

        // The new file needs no setting.
        assert!(repair(&store, None));
        drop(store);
        assert_eq!(consume(&site.open(), &orders), left);
    }
}

#[test]
fn a_rewrite_reports_the_damage_that_it_meets() {
    let site = Site::new(&[TOPICS[0], TOPICS[1], ("ledger", UNTIL_PURGED)]);
    let store = site.open();
    let [orders, ..] = fill(&store, ["orders", "audit", "ledger"], 30);
    damage(&site, &store, &orders[VICTIM], Harm::Body);
    drop(store);

    let store = site.open();
    purge(&store, "audit", i64::MAX);
    purge(&store, "ledger", i64::MAX);
    clean(&store, LATER);
    assert!(store.repairs().count() > 0);
}
