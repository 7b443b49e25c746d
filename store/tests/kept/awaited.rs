//! Messages that stay after their time, because a reader awaits them.

use protocol::light;

use super::*;

fn read_to(site: &Site, topic: &str, offset: i64) {
    site.topics.readers.lock().insert(topic.to_owned(), offset);
}

#[test]
fn unread_messages_outlive_the_log_until_they_are_read() {
    let site = Site::new(&[]);
    read_to(&site, "orders", 30);
    let mut store = site.open();
    let [orders, plain] = fill(&store, ["orders", "plain"], 100);

    for _ in 0..2 {
        clean(&store, LATER);
        assert_eq!(store.stats().segments, 1);
        assert_has(&store, "orders", &orders[30..]);
        assert_eq!(by_key(&store, "plain", &plain[50].key), [0; 0]);
        assert!(site.kept_bytes() < FILE_BYTES, "{}", site.kept_bytes());
        assert_eq!(&*store.promised_bytes().unwrap()[0].topic, "orders");

        drop(store);
        store = site.open();
    }

    let queue = store.queue("orders", 0).unwrap();
    read_to(&site, "orders", 60);
    clean(&store, LATER);
    let first = store.min_offset(queue);
    // The kept files were merged, and the messages of a queue leave a file together.
    assert!((30..=60).contains(&first), "{first}");
    assert_has(&store, "orders", &orders[first as usize..]);

    read_to(&site, "orders", 100);
    clean(&store, LATER);
    assert_eq!(site.kept_bytes(), 0);
}

#[test]
fn the_reader_of_a_light_queue_holds_the_records_to_which_it_refers() {
    for name in [light::lite_queue("parent", "a"), "%LMQ%a".to_owned()] {
        let site = Site::new(&[]);
        read_to(&site, &name, 0);
        let store = Store::open(Config { light_queues: true, ..site.config() }).unwrap();

        let properties = format!("INNER_MULTI_DISPATCH\u{1}{name}\u{2}");
        let mut batch = Batch::new();
        let parent = store.queue("parent", 0).unwrap();
        store.push(&mut batch, parent, &message(b"unread", &[properties.as_bytes()])).unwrap();
        store.append(&mut batch, NOW - HOUR_MS).unwrap();
        fill(&store, ["plain"], 30);

        clean(&store, LATER);
        assert_eq!(store.stats().segments, 1);
        assert_eq!(bodies(&store, &name, 0, 0), ["unread"], "{name}");

        read_to(&site, &name, 1);
        clean(&store, LATER);
        assert_eq!(site.kept_bytes(), 0, "{name}");
    }
}

#[test]
fn a_full_disk_names_the_reader_and_deletes_nothing() {
    let site = Site::new(&[]);
    read_to(&site, "large", 0);
    site.disk_bytes.store(60 * FILE_BYTES, Ordering::SeqCst);
    let mut config = site.config();
    config.retention.force_ratio = None;
    let store = Store::open(config).unwrap();

    let mut sent = Vec::new();
    let refusal = loop {
        match try_send(&store, "large", 10_000, NOW) {
            Ok(message) => sent.push(message),
            Err(error) => break error.to_string(),
        }
        clean(&store, NOW);
    };
    assert!(refusal.contains("large (3 MiB, waiting for the group g)"), "{refusal}");
    assert_has(&store, "large", &sent);
}

#[test]
fn a_forced_deletion_takes_unread_messages_but_no_dead_letter() {
    let site = Site::new(&[]);
    ["orders", "%DLQ%g"].into_iter().for_each(|topic| read_to(&site, topic, 0));
    site.disk_bytes.store(20 * FILE_BYTES, Ordering::SeqCst);
    let store = site.open();

    let [orders, dead] = fill(&store, ["orders", "%DLQ%g"], 3);
    for _ in 0..40 {
        fill(&store, [], 5);
        clean(&store, NOW);
    }
    assert_eq!(by_key(&store, "orders", &orders[0].key), [0; 0]);
    assert_has(&store, "%DLQ%g", &dead);
}

#[test]
fn a_replica_that_lags_learns_which_messages_no_reader_awaits_any_more() {
    const TOPICS: [&str; 3] = ["orders", "compacted", "rewound"];
    let sites = [(); 2].map(|()| Site::new(&[]));
    TOPICS.into_iter().for_each(|topic| read_to(&sites[1], topic, 0));
    read_to(&sites[0], "orders", 30);
    let master = sites[0].open();
    let replica = sites[1].open();
    let [orders, compacted, rewound] = fill(&master, TOPICS, 100);
    replicate(&master, &replica);
    clean(&master, LATER);
    read_to(&sites[0], "rewound", 10);

    let purges = master.purges_for_replica(replica.appended_position()).unwrap();
    assert!(purges.iter().any(|purge| replica.is_affected_by(purge)));
    purges.iter().for_each(|purge| replica.purge_ahead(purge));
    assert!(!purges.iter().any(|purge| replica.is_affected_by(purge)));

    assert_has(&replica, "orders", &orders[30..]);
    assert_has(&replica, "compacted", &compacted);
    assert_has(&replica, "rewound", &rewound[10..]);
}
