//! Small kept files become larger ones.

use store::{Batch, Store};

use super::{
    LATER, Site, UNTIL_PURGED, assert_found_by_id, assert_has, clean, fill, kept_paths, replicate,
};
use crate::common::{NOW, bodies, message};

const TOPICS: [(&str, i64); 2] = [("orders", UNTIL_PURGED), ("audit", UNTIL_PURGED)];

#[test]
fn merged_files_have_every_message_also_after_a_crash() {
    let site = Site::new(&TOPICS);
    let store = site.open();
    let [orders, audit] = fill(&store, ["orders", "audit"], 600);
    assert!(store.stats().segments > 100);
    clean(&store, LATER);
    assert!(store.stats().kept_files < 12, "{}", store.stats().kept_files);

    let check = |store: &Store| {
        assert_has(store, "orders", &orders);
        assert_has(store, "audit", &audit);
        assert_found_by_id(store, &orders);
    };
    check(&store);
    drop(store);
    let store = site.open();
    check(&store);
    assert_eq!(kept_paths(&site).len(), store.stats().kept_files);
}

#[test]
fn the_files_of_a_backup_stay_until_it_ends() {
    let site = Site::new(&TOPICS);
    let store = site.open();
    fill(&store, ["orders"], 30);
    clean(&store, LATER);

    let files = store.kept_files();
    fill(&store, ["orders"], 100);
    clean(&store, LATER);
    for file in files.archive.objects() {
        assert_eq!(crc32fast::hash(&store.read_kept(&file.name, 0..file.bytes).unwrap()), file.crc);
    }

    let before = store.stats().kept_files;
    drop(files);
    clean(&store, LATER);
    assert!(store.stats().kept_files < before / 2);
}

#[test]
fn a_replica_copies_a_file_that_was_merged_across_the_start_of_its_log() {
    let sites = [(); 2].map(|()| Site::new(&TOPICS));
    let master = sites[0].open();
    let replica = sites[1].open();
    let [mut orders] = fill(&master, ["orders"], 20);
    clean(&master, LATER);

    let [more] = fill(&master, ["orders"], 60);
    orders.extend(more);
    replicate(&master, &replica);
    clean(&master, LATER);
    let queue = replica.queue("orders", 0).unwrap();
    let log_start = replica.local_min_offset(queue);

    let files = master.kept_files().archive;
    let copy = || replica.copy_kept(&files, &mut |name, range| master.read_kept(name, range));
    assert_eq!([copy().unwrap(), copy().unwrap()], [1, 0]);
    assert_eq!(replica.local_min_offset(queue), log_start);
    assert_has(&replica, "orders", &orders);
    clean(&replica, LATER);
    assert_has(&replica, "orders", &orders);
}

#[test]
fn light_queues_survive_a_merge() {
    const DIRECT: &str = "%LMQ%direct";
    let site = Site::new(&[("orders", UNTIL_PURGED), ("busy", UNTIL_PURGED)]);
    let store = site.open();

    let sent: Vec<_> = (0..40).map(|number| format!("message {number}")).collect();
    for body in &sent {
        for (topic, properties) in
            [("orders", "INNER_MULTI_DISPATCH\u{1}%LMQ%a\u{2}"), (DIRECT, "")]
        {
            let mut batch = Batch::new();
            let queue = store.queue(topic, 0).unwrap();
            store
                .push(&mut batch, queue, &message(body.as_bytes(), &[properties.as_bytes()]))
                .unwrap();
            store.append(&mut batch, NOW).unwrap();
        }
        fill(&store, [], 3);
    }
    clean(&store, NOW + 1);
    super::purge(&store, "busy", i64::MAX);
    clean(&store, NOW + 1);

    assert!((1..10).contains(&store.stats().kept_files), "{}", store.stats().kept_files);
    for topic in ["orders", "%LMQ%a", DIRECT] {
        assert_eq!(bodies(&store, topic, 0, 0), sent, "{topic}");
    }
}
