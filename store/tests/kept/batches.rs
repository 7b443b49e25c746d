//! Kafka's batches in kept files, and in the export for a stock broker.

use std::os::unix::fs::FileExt;

use protocol::record::{Record, at};
use store::{
    ADOPTED, Access, Batch, Config, Fetched, KafkaBatches, KeptCheck, NewMessage, PRESERVED_TOPIC,
    QueueEnd, StockFiles, Store,
};

use super::{LATER, Site, UNTIL_PURGED, clean, kept_paths, purge, replicate};
use crate::common::mixed::{Mixed, RECORDS, ROUND, TOPIC};
use crate::common::{self, NOW, PLENTY, bodies, message, send};

/// An offset inside the second batch.
const INSIDE: usize = ROUND + 30;

fn site() -> Site {
    Site::new(&[(TOPIC, UNTIL_PURGED)])
}

fn filled(store: &Store, rounds: usize) -> Mixed {
    let mut mixed = Mixed::default();
    mixed.fill(store, rounds);
    mixed
}

/// The records of a queue as they are stored.
fn stored(store: &Store, topic: &str, offset: i64) -> std::io::Result<Fetched> {
    let queue = store.queue(topic, 0).unwrap();
    let read = store.read(queue, offset, PLENTY, Access::Blocking, KafkaBatches)?;
    Ok(Fetched { records: read.slices.concat().into(), next_offset: read.next_offset })
}

#[test]
fn batches_stay_whole_and_small_in_merged_files_also_after_a_rebuild() {
    let site = site();
    let mut store = site.open();
    let mixed = filled(&store, 120);
    let log_files = store.stats().segments;
    clean(&store, LATER);
    assert!(store.stats().kept_files < log_files / 2, "the files are merged");

    // The ordinary messages are part of the excess.
    let single_bytes = 120 * 300;
    assert!((2500..4000).contains(&(mixed.batch_bytes / 120)), "{}", mixed.batch_bytes);
    assert!(site.kept_bytes() < mixed.batch_bytes * 11 / 10 + single_bytes);
    let promised = store.promised_bytes().unwrap()[0].bytes;
    assert!((mixed.batch_bytes..mixed.batch_bytes * 12 / 10).contains(&promised), "{promised}");

    for _ in 0..2 {
        mixed.assert_whole(&store, 0);
        mixed.assert_found_by_id(&store, 0);

        drop(store);
        std::fs::remove_dir_all(site.root().join("ferromq")).unwrap();
        store = site.open();
    }
}

#[test]
fn a_purge_inside_a_batch_keeps_the_rest_in_the_log_and_in_a_kept_file() {
    let site = site();
    let store = site.open();
    let mixed = filled(&store, 40);

    for (first, now_ms) in [(INSIDE, NOW), (INSIDE, LATER), (20 * ROUND + RECORDS - 1, LATER)] {
        purge(&store, TOPIC, first as i64);
        clean(&store, now_ms);
        mixed.assert_whole(&store, first);
        mixed.assert_found_by_id(&store, first);
    }
}

#[test]
fn repeated_purges_inside_one_batch_do_not_make_its_log_file_look_expired() {
    let site = site();
    let store = site.open();
    filled(&store, 12);
    let log_files = store.stats().segments;

    for offset in 1..30 {
        purge(&store, TOPIC, offset);
        clean(&store, NOW);
    }
    assert_eq!((store.stats().segments, site.kept_bytes()), (log_files, 0));
}

#[test]
fn a_reader_inside_a_batch_holds_that_batch() {
    let site = Site::new(&[]);
    site.topics.readers.lock().insert(TOPIC.to_owned(), INSIDE as i64);
    let store = site.open();
    let mixed = filled(&store, 20);

    clean(&store, LATER);
    assert_eq!(store.stats().segments, 1);
    mixed.assert_whole(&store, ROUND);
}

#[test]
fn a_replica_copies_a_merged_file_that_begins_with_a_partly_purged_batch() {
    let sites = [site(), site()];
    let [master, replica] = sites.each_ref().map(Site::open);
    let mut mixed = filled(&master, 20);
    clean(&master, LATER);

    mixed.fill(&master, 60);
    replica.raise_level(master.level()).unwrap();
    replicate(&master, &replica);
    clean(&master, LATER);
    purge(&replica, TOPIC, INSIDE as i64);

    let files = master.kept_files().archive;
    replica.copy_kept(&files, &mut |name, range| master.read_kept(name, range)).unwrap();
    mixed.assert_whole(&replica, INSIDE);
}

#[test]
fn a_replica_supplies_a_damaged_batch_also_if_a_purge_has_cut_it() {
    const BODY: usize = 200;
    for (field, first) in [(BODY, 0), (at::QUEUE_OFFSET + 7, 0), (BODY, INSIDE)] {
        let sites = [site(), site()];
        let [store, replica] = sites.each_ref().map(Site::open);
        let mixed = filled(&store, 12);
        replica.raise_level(store.level()).unwrap();
        replicate(&store, &replica);
        clean(&store, LATER);

        let path = kept_paths(&sites[0]).remove(0);
        let bytes = std::fs::read(&path).unwrap();
        let is_victim = |start: &usize| {
            let record = Record::decode(&bytes[*start..]);
            record.is_ok_and(|(record, _)| record.queue_offset == ROUND as i64)
        };
        let place = (0..bytes.len()).find(is_victim).unwrap() + field;
        let file = std::fs::File::options().write(true).open(&path).unwrap();
        file.write_all_at(&[!bytes[place]], place as u64).unwrap();

        purge(&store, TOPIC, first as i64);
        assert!(stored(&store, TOPIC, INSIDE as i64).is_err());
        let mut check = KeptCheck::new(&store);
        while check.step(&store) {}
        for position in store.repairs().wanted() {
            let mut fetch = |topic: &str, _, offset| stored(&replica, topic, offset);
            store.repair_kept(position, &mut fetch).unwrap();
            store.repairs().resolve(position);
        }
        mixed.assert_whole(&store, first);
        mixed.assert_found_by_id(&store, first);
    }
}

#[test]
fn adopted_batches_stay_whole_and_count_once() {
    let sites = [site(), site()];
    let [source, heir] = sites.each_ref().map(Site::open);
    let mixed = filled(&source, 6);
    let end = mixed.bodies.len() as i64;
    heir.raise_level(source.level()).unwrap();
    heir.continue_queue(&QueueEnd { topic: TOPIC.into(), queue_id: 0, end }).unwrap();

    let all = stored(&source, TOPIC, 0).unwrap().records;
    for now_ms in [NOW, LATER] {
        let mut rest = &all[..];
        while let Ok((_, size)) = Record::decode(rest) {
            let record = rest.split_off(..size).unwrap();
            let wrapper = NewMessage { flag: ADOPTED, ..message(record, &[]) };
            let mut batch = Batch::new();
            heir.push(&mut batch, heir.queue(PRESERVED_TOPIC, 0).unwrap(), &wrapper).unwrap();
            heir.append(&mut batch, NOW).unwrap();
        }
        clean(&heir, now_ms);
        mixed.assert_whole(&heir, 0);
        assert!(sites[1].kept_bytes() < all.len() as u64 * 11 / 10);

        let entry = common::read(&heir, TOPIC, 0, INSIDE as i64).entries[0];
        let bytes = heir.message_at(entry.position, Access::Blocking).unwrap().unwrap();
        assert_eq!(Record::decode(&bytes).unwrap().0.body, mixed.bodies[INSIDE].as_bytes());
    }
}

#[test]
fn batches_prevent_an_export_in_place_until_their_topic_is_deleted() {
    let site = site();
    let store = site.open();
    filled(&store, 10);
    let topics = || Vec::from_iter(store.topics_with_kafka_batches().unwrap());
    assert_eq!(topics(), [TOPIC]);

    for _ in 0..20 {
        send(&store, "busy", 0, &[b'x'; 10_000]);
    }
    clean(&store, LATER);
    let queue = store.queue(TOPIC, 0).unwrap();
    assert_eq!(store.local_min_offset(queue), store.max_offset(queue));
    assert_eq!(topics(), [TOPIC], "the kept files have batches");

    store.delete_topic(TOPIC, NOW).unwrap();
    assert!(topics().is_empty());
}

#[test]
fn the_copy_for_a_stock_broker_has_each_readable_message_at_its_offset() {
    let site = site();
    let store = site.open();
    let mut mixed = filled(&store, 20);
    clean(&store, LATER);
    mixed.fill(&store, 10);
    purge(&store, TOPIC, INSIDE as i64);

    for (topic, end) in [("gap", 10), ("expired", 7)] {
        send(&store, topic, 0, b"before");
        store.continue_queue(&QueueEnd { topic: topic.into(), queue_id: 0, end }).unwrap();
    }
    send(&store, "gap", 0, b"after");
    purge(&store, "expired", 7);
    for (name, body) in [("%LMQ%gone", "one"), ("%LMQ%a", "two"), ("%LMQ%a", "three")] {
        let properties = format!("INNER_MULTI_DISPATCH\u{1}{name}\u{2}");
        let mut batch = Batch::new();
        let parent = store.queue("parent", 0).unwrap();
        store
            .push(&mut batch, parent, &message(body.as_bytes(), &[properties.as_bytes()]))
            .unwrap();
        store.append(&mut batch, NOW).unwrap();
    }
    store.delete_topic("%LMQ%gone", NOW).unwrap();

    let target = tempfile::tempdir().unwrap();
    let copy = store.copy_opened(target.path()).unwrap();
    let exported = copy.close_for_stock(StockFiles::default(), |_| false).unwrap();
    assert_eq!((exported.repeated.len(), exported.purged.len()), (0, 0), "{exported:?}");
    drop(copy);

    std::fs::remove_dir_all(target.path().join("ferromq")).unwrap();
    let copy = Store::open(Config { light_queues: true, ..common::config(target.path()) }).unwrap();
    mixed.assert_readable(&copy, INSIDE);
    let read = [stored(&copy, TOPIC, INSIDE as i64).unwrap().records];
    assert_eq!(common::records(&read).len(), mixed.bodies.len() - INSIDE, "no batch is whole");

    assert_eq!(bodies(&copy, "gap", 0, 0), ["before", "after"]);
    assert_eq!(bodies(&copy, "%LMQ%a", 0, 0), ["two", "three"]);
    assert_eq!(bodies(&copy, "%LMQ%gone", 0, 0), [""; 0]);
    assert_eq!([send(&copy, "gap", 0, b"x"), send(&copy, "expired", 0, b"x")], [11, 7]);
    mixed.assert_whole(&store, INSIDE);
}
