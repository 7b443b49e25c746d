//! The ways back from a full disk, if no message may be deleted before its time.

use super::*;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Remedy {
    Purge,
    Deletion,
    DeletionAndRestart,
}

fn open(site: &Site) -> Arc<Store> {
    let mut config = site.config();
    config.retention.force_ratio = None;
    Store::open(config).unwrap()
}

/// Sends a message of a sixty-fourth of a log file, unless the disk is full.
fn offer(store: &Store, topic: &str) -> Option<Sent> {
    store.observe_disk();
    match try_send(store, topic, 880, NOW) {
        Err(AppendError::DiskFull { .. }) => None,
        sent => Some(sent.unwrap()),
    }
}

#[test]
fn a_purge_or_a_deletion_ends_a_full_disk_wherever_the_long_lived_messages_are() {
    // The last number says how many messages of the ledger lie between two others.
    for (disk_files, ledger_files, between) in [(10, 1, 0), (19, 1, 0), (50, 41, 0), (30, 0, 9)] {
        for remedy in [Remedy::Purge, Remedy::Deletion, Remedy::DeletionAndRestart] {
            let case = format!("{remedy:?} {disk_files} {ledger_files} {between}");
            let site = Site::new(&[("ledger", UNTIL_PURGED)]);
            site.disk_bytes.store(disk_files * FILE_BYTES, Ordering::SeqCst);
            let mut store = open(&site);

            let mut ledger = Vec::new();
            while store.appended_position() < ledger_files * FILE_BYTES {
                ledger.push(offer(&store, "ledger").expect(&case));
            }
            while offer(&store, "logs").is_some() {
                ledger.extend((0..between).filter_map(|_| offer(&store, "ledger")));
            }
            clean(&store, NOW);
            assert_eq!(offer(&store, "ledger"), None, "{case}");
            let used = || size(&site.root().join("commitlog")) + site.kept_bytes();
            let mut before = used();

            store.make_own_room();
            if remedy == Remedy::Purge {
                purge(&store, "logs", i64::MAX);
            } else {
                store.delete_topic("logs", NOW).unwrap();
            }
            if remedy == Remedy::DeletionAndRestart {
                store.close().unwrap();
                drop(store);
                store = open(&site);
                // A restart releases the next log file, so the disk may have to fill again.
                ledger.extend(std::iter::from_fn(|| offer(&store, "ledger")));
                before = used();
            }
            clean(&store, NOW);

            assert!(used() < before, "{case}");
            ledger.push(offer(&store, "ledger").expect(&case));
            assert_has(&store, "ledger", &ledger);
        }
    }
}

#[test]
fn a_deleted_topic_frees_its_space_while_the_disk_has_room_and_its_successor_stays() {
    let site = Site::new(&[]);
    let store = open(&site);
    let [plain] = fill(&store, ["plain"], 100);

    store.delete_topic("busy", NOW).unwrap();
    let successor = try_send(&store, "busy", 50, NOW).unwrap();
    clean(&store, NOW);

    assert_eq!(store.stats().segments, 1);
    assert!(site.kept_bytes() < FILE_BYTES, "{}", site.kept_bytes());
    assert_has(&store, "plain", &plain);
    assert_has(&store, "busy", &[successor]);
}

#[test]
fn the_cancelled_and_the_stored_messages_of_a_deleted_topic_add_up() {
    let site = Site::new(&[]);
    let store = open(&site);
    let mut plain = Vec::new();
    // Each of the three topics has too little of a file to justify a copy.
    while store.appended_position() < 3 * FILE_BYTES {
        offer(&store, "logs").unwrap();
        store.count_cancelled(offer(&store, "waiting").unwrap().position, 880);
        plain.push(offer(&store, "plain").unwrap());
    }

    store.delete_topic("logs", NOW).unwrap();
    clean(&store, NOW);
    assert!(store.min_position() > 0);
    assert_has(&store, "plain", &plain);
}

#[test]
fn a_compacted_topic_is_kept_in_full_only_if_the_disk_has_room_or_a_reader_awaits_it() {
    for (disk_files, is_awaited, is_kept) in
        [(1000, false, true), (19, true, true), (19, false, false)]
    {
        let site = Site::new(&[]);
        site.disk_bytes.store(disk_files * FILE_BYTES, Ordering::SeqCst);
        site.topics.readers.lock().extend(is_awaited.then(|| ("values".to_owned(), 0)));
        let store = open(&site);
        let mut values = Vec::new();
        while store.appended_position() < 3 * FILE_BYTES {
            values.push(offer(&store, "values").unwrap());
        }
        while store.appended_position() < 20 * FILE_BYTES && offer(&store, "logs").is_some() {}

        purge(&store, "logs", i64::MAX);
        clean(&store, NOW);
        assert!(store.min_position() > 3 * FILE_BYTES, "{disk_files} {is_awaited}");
        if is_kept {
            assert_has(&store, "values", &values);
        } else {
            assert!(site.kept_bytes() < FILE_BYTES, "{}", site.kept_bytes());
        }
    }
}

#[test]
fn a_deletion_that_a_failover_could_undo_frees_nothing() {
    let site = Site::new(&[]);
    let store = open(&site);
    fill(&store, [], 100);

    store.wait_for_confirmation();
    let deletion = store.delete_topic("busy", NOW).unwrap();
    clean(&store, NOW);
    assert_eq!(store.min_position(), 0);

    store.confirm(deletion.end);
    clean(&store, NOW);
    assert_eq!(store.stats().segments, 1);
}

#[test]
fn the_reserve_exists_while_the_log_has_a_file_to_delete_and_counts_as_free() {
    let site = Site::new(&[]);
    let store = open(&site);
    let reserved = || site.root().join("ferromq/reserve").metadata().map_or(0, |file| file.len());
    clean(&store, NOW);
    assert_eq!(reserved(), 0);

    fill(&store, [], 20);
    store.close().unwrap();
    drop(store);
    let store = open(&site);
    let before = store.observe_disk();
    clean(&store, NOW);
    assert_eq!(reserved(), FILE_BYTES * 35 / 16);
    assert_eq!(store.observe_disk(), before);

    clean(&store, LATER);
    assert_eq!(reserved(), 0);
}

#[test]
fn a_disk_above_the_ratio_takes_messages_while_enough_bytes_are_free() {
    const GIB: u64 = 1 << 30;
    for (free_bytes_enough, free, is_full) in
        [(4 * GIB, 50, false), (4 * GIB, 3, true), (u64::MAX, 50, true)]
    {
        let site = Site::new(&[]);
        let room = DiskSpace { total_bytes: 1000 * GIB, available_bytes: free * GIB };
        let retention = Retention { free_bytes_enough, ..Retention::default() };
        let config = Config { disk: Disk::new(move |_| Ok(room)), retention, ..site.config() };
        let store = Store::open(config).unwrap();
        assert_eq!(offer(&store, "logs").is_none(), is_full, "{free_bytes_enough} {free}");
    }
}

#[test]
fn only_an_outdated_log_makes_room_for_its_replacement() {
    let site = Site::new(&[]);
    let [log, kept] = ["commitlog.replaced", "kept.replaced"].map(|name| site.root().join(name));
    std::fs::create_dir(&log).unwrap();
    std::fs::create_dir(&kept).unwrap();
    std::fs::write(log.join(store::OUTDATED), "").unwrap();
    let store = open(&site);

    for (disk_files, exists) in [(100, true), (2, false)] {
        site.disk_bytes.store(disk_files * FILE_BYTES, Ordering::SeqCst);
        clean(&store, NOW);
        assert_eq!((log.exists(), kept.exists()), (exists, true));
    }
}

#[test]
fn a_replica_continues_with_the_file_size_of_its_master_unless_its_own_is_set() {
    for (chooses_segment_bytes, expected) in [(true, 16 << 20), (false, 1 << 30)] {
        let sites = [Site::new(&[]), Site::new(&[])];
        let master = Store::open(Config { segment_bytes: 16 << 20, ..sites[0].config() }).unwrap();
        let config = Config {
            segment_bytes: 1 << 30,
            chooses_segment_bytes,
            group_bytes_max: 8 << 20,
            ..sites[1].config()
        };
        let replica = Store::open(config).unwrap();

        replica.follow();
        try_send(&master, "logs", 50, NOW).unwrap();
        let range = master.log(0, 1 << 20, Access::Blocking).unwrap().unwrap();
        replica.append_copied(&range).unwrap();
        assert_eq!(replica.file_bytes(), expected);
    }
}
