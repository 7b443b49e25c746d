//! What readers get while files move, and how many requests it takes.

use super::*;

const PULL: Limits = Limits { messages: 32, bytes: 1 << 20, scan: 32 };

/// Requests and bytes that something costs.
fn cost(store: &Store, work: impl FnOnce()) -> (u64, u64) {
    let before = store.tier_stats().unwrap();
    work();
    let after = store.tier_stats().unwrap();
    (after.downloads - before.downloads, after.downloaded_bytes - before.downloaded_bytes)
}

#[test]
fn a_reader_misses_nothing_while_local_files_are_deleted() {
    let dir = tempfile::tempdir().unwrap();
    let remote = tempfile::tempdir().unwrap();
    let store = open_with(dir.path(), settings(remote.path()));
    // With many queues a round of deleting takes a while.
    for queue_id in 0..20_000 {
        store.queue("idle", queue_id).unwrap();
    }
    fill(&store, 600, NOW);
    upload(&store);
    let queue = store.queue("plums", 1).unwrap();
    std::thread::scope(|scope| {
        let deleting = scope.spawn(|| delete_local(&store));
        while !deleting.is_finished() {
            let offset = store.local_min_offset(queue).min(599);
            let read = store.read(queue, offset, PULL, Access::Blocking, All).unwrap();
            assert_eq!(read.entries.first().map(|entry| entry.queue_offset), Some(offset));
        }
    });
}

#[test]
fn a_search_by_time_is_exact_and_takes_few_requests() {
    let dir = tempfile::tempdir().unwrap();
    let remote = tempfile::tempdir().unwrap();
    let store = open_with(dir.path(), Settings { cache_bytes: 0, ..settings(remote.path()) });
    let mut random = StdRng::seed_from_u64(11);
    let start = NOW - HOUR_MS;
    let mut times: Vec<i64> = (0..1700).map(|_| start + random.random_range(0..2000)).collect();
    times.sort_unstable();
    for time in &times {
        send_at(&store, "t", 0, &[b'x'; 4000], *time);
    }
    upload(&store);
    assert!(delete_local(&store) >= 100);
    let queue = store.queue("t", 0).unwrap();
    for _ in 0..1000 {
        let time = start + random.random_range(-10..2010);
        let lower = times.partition_point(|it| *it < time);
        let upper = times.partition_point(|it| *it <= time).saturating_sub(1);
        for (boundary, expected) in [(Boundary::Lower, lower), (Boundary::Upper, upper)] {
            let search = || store.offset_by_time(queue, time, boundary).unwrap();
            assert!(cost(&store, || assert_eq!(search(), expected as i64, "{time}")).0 <= 3);
        }
    }
}

#[test]
fn a_topic_costs_its_own_bytes_and_a_request_for_each_object() {
    for topics in [1, 100, 10_000] {
        let dir = tempfile::tempdir().unwrap();
        let remote = tempfile::tempdir().unwrap();
        let tier = Some(settings(remote.path()));
        let store = open_when_free(&Config { tier, segment_bytes: 1 << 20, ..config(dir.path()) });
        for number in 0..30_000 {
            send(&store, &format!("t{:05}", number % topics), number / topics % 8, &[b'x'; 100]);
        }
        upload(&store);
        let objects = delete_local(&store) as u64;
        let mut size = 0;
        let first = cost(&store, || size = read(&store, "t00000", 0, 0).entries[0].size);
        assert_eq!(first.0, 1, "the first old message");
        let mut found = 0;
        let rest =
            cost(&store, || found = (0..8).map(|id| bodies(&store, "t00000", id, 0).len()).sum());
        assert_eq!(found, 30_000 / topics as usize);
        assert!(first.0 + rest.0 <= objects, "{topics}: {rest:?}");
        assert!(first.1 + rest.1 <= found as u64 * u64::from(size), "{topics}: {rest:?}");
    }
}

#[test]
fn who_reads_on_finds_the_next_piece_in_memory_and_nothing_is_fetched_twice() {
    let dir = tempfile::tempdir().unwrap();
    let remote = tempfile::tempdir().unwrap();
    let tier = Some(settings(remote.path()));
    let segment_bytes = 2 << 20;
    let store = open_when_free(&Config { tier, segment_bytes, ..config(dir.path()) });
    for _ in 0..1100 {
        send(&store, "t", 0, &[b'x'; 4000]);
    }
    upload(&store);
    assert_eq!(delete_local(&store), 2);
    let queue = store.queue("t", 0).unwrap();
    let pull = |offset, access| store.read(queue, offset, PULL, access, All).unwrap();
    let mut offset = 0;
    let mut waits = 0;
    let (_, bytes) = cost(&store, || {
        assert_eq!(pull(0, Access::Blocking).ahead, None, "one look is no reader");
        while offset < store.local_min_offset(queue) {
            let mut read = pull(offset, Access::Cached);
            if read.status == store::Status::Cold {
                waits += 1;
                read = pull(offset, Access::Blocking);
            }
            assert_eq!(read.entries[0].queue_offset, offset);
            assert_eq!(pull(offset, Access::Cached).ahead, None, "it is said once");
            read.ahead.into_iter().for_each(|ahead| store.read_ahead(queue, ahead));
            offset = read.next_offset;
        }
    });
    assert_eq!(waits, 1, "for the second piece alone");
    assert!(bytes <= 2 * segment_bytes, "{bytes}");
}

#[test]
fn many_readers_do_not_push_each_other_out_of_the_cache() {
    let dir = tempfile::tempdir().unwrap();
    let remote = tempfile::tempdir().unwrap();
    let tier = Some(Settings { cache_bytes: 6 << 20, ..settings(remote.path()) });
    let hands = Hands::new();
    let segment_bytes = 32 << 20;
    let config = Config {
        tier,
        segment_bytes,
        clock: hands.clock(),
        unsynced_bytes_max: u64::MAX,
        ..config(dir.path())
    };
    let store = open_when_free(&config);
    for number in 0..8400 {
        send(&store, "t", number % 8, &[b'x'; 4000]);
    }
    upload(&store);
    assert_eq!(delete_local(&store), 1);
    let mut offsets = [0; 8];
    let (_, bytes) = cost(&store, || {
        for turn in 0..800 {
            hands.set(NOW + i64::from(turn));
            let queue = store.queue("t", turn % 8).unwrap();
            let offset = &mut offsets[turn as usize % 8];
            let read = store.read(queue, *offset, PULL, Access::Blocking, All).unwrap();
            read.ahead.into_iter().for_each(|ahead| store.read_ahead(queue, ahead));
            *offset = read.next_offset;
        }
    });
    assert_eq!(offsets, [1050; 8]);
    assert!(bytes <= segment_bytes * 11 / 10, "{bytes}");
}

#[test]
fn a_topic_that_was_made_again_within_one_object_shows_only_its_new_messages() {
    let dir = tempfile::tempdir().unwrap();
    let remote = tempfile::tempdir().unwrap();
    let store = open_with(dir.path(), settings(remote.path()));
    send(&store, "t", 0, b"old");
    send(&store, "t", 1, b"old");
    store.delete_topic("t", NOW).unwrap();
    for queue_id in 0..2 {
        send(&store, "t", queue_id, b"new");
        fill(&store, 100, NOW);
    }
    upload(&store);
    delete_local(&store);
    assert_eq!([0, 1].map(|queue_id| bodies(&store, "t", queue_id, 0)), [["new"], ["new"]]);
}

#[test]
fn a_read_that_fails_is_trouble_for_a_while_although_nothing_waits_for_an_upload() {
    let dir = tempfile::tempdir().unwrap();
    let remote = tempfile::tempdir().unwrap();
    let hands = Hands::new();
    let tier = Some(settings(remote.path()));
    let store = open_when_free(&Config { clock: hands.clock(), tier, ..config(dir.path()) });
    fill(&store, 100, NOW);
    upload(&store);
    delete_local(&store);
    std::fs::remove_dir_all(remote.path().join("segments")).unwrap();
    store.read(store.queue("apples", 0).unwrap(), 0, PULL, Access::Blocking, All).unwrap_err();
    let (_, why) = store.tier_stats().unwrap().trouble.unwrap();
    assert!(why.contains("no such object"), "{why}");
    hands.set(NOW + 60_000);
    assert_eq!(store.tier_stats().unwrap().trouble, None);
}

/// Three objects of 12 MiB with one topic, behind requests of up to 8 MiB; the messages of each queue there.
fn topic_in_a_cloud(root: &Path, remote: &Path, queues: i32) -> (Arc<Store>, Vec<i64>) {
    let remote = Arc::new(Faulty::new(remote, 0, 0));
    let tier =
        Some(Settings { cache_bytes: 76 << 20, ..Settings::new(remote, Arc::new(SingleBroker)) });
    let segment_bytes = 12 << 20;
    let unsynced_bytes_max = u64::MAX;
    let store = open_when_free(&Config { tier, segment_bytes, unsynced_bytes_max, ..config(root) });
    for number in 0..9400 {
        send(&store, "t", number % queues, &[b'x'; 4000]);
    }
    upload(&store);
    assert_eq!(delete_local(&store), 3);
    let ends = (0..queues).map(|id| store.local_min_offset(store.queue("t", id).unwrap()));
    let ends = ends.collect();
    (store, ends)
}

/// Pulls from the queues in turn, as a consumer does, up to these offsets; the bytes.
fn consume(store: &Store, ends: &[i64]) -> u64 {
    let mut offsets = vec![0; ends.len()];
    let mut bytes = 0;
    while offsets != ends {
        for (id, offset) in offsets.iter_mut().enumerate().filter(|(id, at)| **at < ends[*id]) {
            let queue = store.queue("t", id as i32).unwrap();
            let read = store.read(queue, *offset, PULL, Access::Blocking, All).unwrap();
            for (record, _) in records(&read.slices) {
                assert_eq!((record.queue_id, record.queue_offset), (id as i32, *offset));
                *offset += 1;
            }
            assert_eq!(*offset, read.next_offset);
            read.ahead.into_iter().for_each(|ahead| store.read_ahead(queue, ahead));
            bytes += read.bytes as u64;
        }
    }
    bytes
}

#[test]
fn the_queues_of_a_large_topic_share_requests() {
    for queues in [1, 8, 64, 256] {
        let dir = tempfile::tempdir().unwrap();
        let remote = tempfile::tempdir().unwrap();
        let (store, ends) = topic_in_a_cloud(dir.path(), remote.path(), queues);
        let mut read = 0;
        let (requests, bytes) = cost(&store, || read = consume(&store, &ends));
        println!("{queues} queues: {requests} requests, {bytes} bytes for {read}");
        assert!(requests <= 4 + 3 * 2 * 11 / 10, "{queues}: {requests}");
        assert!(bytes <= read * 11 / 10, "{queues}: {bytes} for {read}");
    }
}

#[test]
fn consumers_that_are_far_apart_share_requests_among_their_own_queues() {
    let dir = tempfile::tempdir().unwrap();
    let remote = tempfile::tempdir().unwrap();
    let (store, ends) = topic_in_a_cloud(dir.path(), remote.path(), 64);
    let mut read = 0;
    let (requests, bytes) = cost(&store, || {
        for consumer in 0..4 {
            let own = ends.iter().enumerate().map(|(id, end)| end * i64::from(id / 16 == consumer));
            read += consume(&store, &Vec::from_iter(own));
        }
    });
    assert!(requests <= 4 * 3 * 2, "{requests}");
    assert!(bytes <= read * 11 / 10, "{bytes} for {read}");
}

#[test]
fn a_reader_of_one_queue_pays_for_its_neighbours_once() {
    let dir = tempfile::tempdir().unwrap();
    let remote = tempfile::tempdir().unwrap();
    let (store, ends) = topic_in_a_cloud(dir.path(), remote.path(), 8);
    let mut read = 0;
    let (_, bytes) = cost(&store, || read = consume(&store, &ends[..1]));
    assert!(bytes <= read + (8 << 20), "{bytes} for {read}");
}

#[test]
fn pages_of_a_key_miss_no_message_of_any_queue() {
    let dir = tempfile::tempdir().unwrap();
    let remote = tempfile::tempdir().unwrap();
    let store = open_with(dir.path(), settings(remote.path()));
    let mut random = StdRng::seed_from_u64(5);
    let mut sent = Vec::new();
    for number in 0..3000 {
        // Both keys have the same hash, and all messages the same second.
        let key = if number % 400 < 300 && random.random() { "Aa" } else { "BB" };
        let body = format!("{number:0100}");
        let keys = format!("KEYS\x01{key}\x02");
        let queue = store.queue("plums", random.random_range(0..4)).unwrap();
        let mut batch = store::Batch::new();
        store.push(&mut batch, queue, &message(body.as_bytes(), &[keys.as_bytes()])).unwrap();
        store.append(&mut batch, NOW).unwrap();
        sent.extend((key == "Aa").then_some(body));
    }
    upload(&store);
    assert!(delete_local(&store) > 1);
    sent.reverse();
    for max in [1, 3, 64] {
        let topic = "plums";
        let key = "Aa";
        let kind = KeyKind::Any;
        let query = KeyQuery { topic, key, kind, begin_ms: 0, end_ms: i64::MAX, max };
        let mut found = Vec::new();
        let mut next = Some(u64::MAX);
        while let Some(before) = next {
            let (page, rest) = store.query_before(&query, before).unwrap();
            let page = page.iter().map(|bytes| Record::decode(bytes).unwrap().0);
            let page = page.filter(|it| Some(it.physical_offset.cast_unsigned()) >= rest);
            found.extend(page.map(|it| String::from_utf8(it.body.to_vec()).unwrap()));
            next = rest;
        }
        assert!(found == sent, "pages of {max}: {} of {}", found.len(), sent.len());
    }
}
