//! Kept messages that come from another store, or go to one.

use std::sync::Arc;

use protocol::record::Record;
use store::tier::{Directory, Settings};
use store::{ADOPTED, Access, Batch, Config, NewMessage, PRESERVED_TOPIC, QueueEnd, Store};

use super::{LATER, Site, UNTIL_PURGED, assert_found_by_id, assert_has, clean, fill, replicate};
use crate::common::{NOW, checkpoint, message};

/// Stores messages of `orders` as the bodies of other records.
fn wrap(source: &Store, target: &Store, offsets: std::ops::Range<i64>) {
    let orders = source.queue("orders", 0).unwrap();
    for offset in offsets {
        let record = source.appended_message(orders, offset, Access::Blocking).unwrap().unwrap();
        let wrapper = NewMessage { flag: ADOPTED, ..message(&record, &[]) };

        let mut batch = Batch::new();
        target.push(&mut batch, target.queue(PRESERVED_TOPIC, 0).unwrap(), &wrapper).unwrap();
        target.append(&mut batch, target.stats().store_timestamp).unwrap();
    }
}

#[test]
fn adopted_messages_precede_the_queue_and_count_once() {
    let sites = [(); 2].map(|()| Site::new(&[("orders", UNTIL_PURGED)]));
    let source = sites[0].open();
    let mut heir = sites[1].open();
    let [mut sent] = fill(&source, ["orders"], 30);
    fill(&heir, [], 40);
    heir.continue_queue(&QueueEnd { topic: "orders".into(), queue_id: 0, end: 30 }).unwrap();
    let [own] = fill(&heir, ["orders"], 30);
    sent.extend(own);

    wrap(&source, &heir, 0..20);
    wrap(&source, &heir, 10..30);
    for now_ms in [NOW, NOW, LATER, LATER] {
        clean(&heir, now_ms);
        assert_has(&heir, "orders", &sent);

        let position = heir.position_from(heir.queue("orders", 0).unwrap(), 3).unwrap().unwrap();
        let bytes = heir.message_at(position, Access::Blocking).unwrap().unwrap();
        assert_eq!(Record::decode(&bytes).unwrap().0.body, sent[3].body.as_bytes());

        drop(heir);
        heir = sites[1].open();
        fill(&heir, [], 10);
    }
}

#[test]
fn a_new_replica_copies_the_kept_files_once() {
    let sites = [(); 2].map(|()| Site::new(&[("orders", UNTIL_PURGED), ("silent", UNTIL_PURGED)]));
    let master = sites[0].open();
    let replica = sites[1].open();
    let [silent] = fill(&master, ["silent"], 20);
    let [orders] = fill(&master, ["orders"], 50);
    clean(&master, LATER);

    replicate(&master, &replica);

    let files = master.kept_files();
    let copy = || {
        replica.copy_kept(&files.archive, &mut |name, range| master.read_kept(name, range)).unwrap()
    };
    assert_eq!([copy(), copy()], [files.archive.objects().count(), 0]);

    checkpoint(&replica);
    drop(replica);
    let replica = sites[1].open();
    assert_has(&replica, "orders", &orders);
    assert_has(&replica, "silent", &silent);
    assert_found_by_id(&replica, &orders);
    assert!(master.read_kept("segments/../manifest", 0..1).is_err());
}

#[test]
fn kept_files_stay_readable_when_tiered_storage_is_enabled() {
    let site = Site::new(&[("orders", UNTIL_PURGED)]);
    let store = site.open();
    let [mut sent] = fill(&store, ["orders"], 30);
    clean(&store, LATER);
    let kept_bytes = site.kept_bytes();
    drop(store);

    let remote = tempfile::tempdir().unwrap();
    let tier = Settings::new(Arc::new(Directory::new(remote.path())), site.topics.clone());
    let store = Store::open(Config { tier: Some(tier), ..site.config() }).unwrap();
    let [more] = fill(&store, ["orders"], 30);
    sent.extend(more);

    let is_uploaded = (0..6000).any(|_| {
        std::thread::sleep(std::time::Duration::from_millis(10));
        clean(&store, LATER);
        store.stats().segments == 1
    });
    assert!(is_uploaded);
    assert_eq!(site.kept_bytes(), kept_bytes);
    assert_has(&store, "orders", &sent);
    assert_found_by_id(&store, &sent);
}

#[test]
fn an_export_returns_kept_messages_to_the_log() {
    let site = Site::new(&[("orders", UNTIL_PURGED), ("busy", UNTIL_PURGED)]);
    let store = site.open();
    let [orders] = fill(&store, ["orders"], 50);
    super::purge(&store, "busy", 300);
    clean(&store, LATER);

    let (store, lacking) = store.return_kept().unwrap();
    assert!(lacking.is_empty(), "{lacking:?}");
    assert_eq!((store.stats().kept_files, site.kept_bytes()), (0, 0));
    assert_eq!(store.local_min_offset(store.queue("busy", 0).unwrap()), 300);
    assert_has(&store, "orders", &orders);

    drop(store);
    assert_has(&site.open(), "orders", &orders);
}
