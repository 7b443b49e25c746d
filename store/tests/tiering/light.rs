//! Light queues, whose records lie among those of other topics.

use super::*;

fn enter(store: &Store, topic: &str, names: &str, body: &str, now_ms: i64) {
    let named = format!("INNER_MULTI_DISPATCH\u{1}{names}\u{2}");
    let mut batch = store::Batch::new();
    let queue = store.queue(topic, 0).unwrap();
    store.push(&mut batch, queue, &message(body.as_bytes(), &[named.as_bytes()])).unwrap();
    store.append(&mut batch, now_ms).unwrap();
}

#[test]
fn light_queues_are_read_from_the_object_store_also_after_a_restore() {
    let [dir, remote, restored] = [(); 3].map(|()| tempfile::tempdir().unwrap());
    let store = open_with(dir.path(), settings(remote.path()));
    let start = NOW - HOUR_MS;
    enter(&store, "t0", "%LMQ%Aa,%LMQ%gone", "deleted", start);
    for name in ["%LMQ%Aa", "%LMQ%gone"] {
        assert!(store.delete_light_queue(name, 1, start).unwrap());
    }
    let mut sent: BTreeMap<(String, i32), Vec<String>> = BTreeMap::new();
    for number in 0..900 {
        let body = number.to_string();
        let time = start + number * 1000;
        sent.entry(("%LMQ%all".into(), 0)).or_default().push(body.clone());
        if number % 7 == 3 {
            send_at(&store, "%LMQ%all", 0, body.as_bytes(), time);
            continue;
        }
        // These two have the same hash.
        let name = ["%LMQ%Aa", "%LMQ%BB"][number as usize % 2];
        let topic = format!("t{}", number % 40);
        enter(&store, &topic, &format!("%LMQ%all,{name},%LMQ%all"), &body, time);
        sent.entry((name.into(), 0)).or_default().push(body);
    }
    fill(&store, 200, NOW);
    upload(&store);
    delete_local(&store);
    let check = |store: Arc<Store>| {
        let queue = store.queue("%LMQ%all", 0).unwrap();
        assert!(store.local_min_offset(queue) >= 900);
        for offset in [0, 3, 450, 899] {
            let time = start + offset * 1000;
            assert_eq!(store.offset_by_time(queue, time, Boundary::Lower).unwrap(), offset);
            assert_eq!(store.store_time_at(queue, offset).unwrap(), Some(time));
        }
        assert_all_there(&store, &sent);
        assert_eq!(store.latest_store_time(queue).unwrap(), Some(start + 899_000));
        assert_eq!(store.max_offset(store.queue("%LMQ%gone", 0).unwrap()), 0);
    };
    check(store);
    check(open_with(dir.path(), settings(remote.path())));
    let root = restored.path();
    let archive = Directory::new(remote.path());
    restore(root, &root.join("commitlog"), &archive, None, |_| ()).unwrap();
    check(open_with(root, settings(remote.path())));
}

#[test]
fn messages_leave_a_light_queue_when_they_expire_in_their_topic() {
    let dir = tempfile::tempdir().unwrap();
    let remote = tempfile::tempdir().unwrap();
    let hands = Hands::new();
    let tier = Some(Settings { owner: Arc::new(ShortPears), ..settings(remote.path()) });
    let store = open_when_free(&Config { clock: hands.clock(), tier, ..config(dir.path()) });
    for _ in 0..100 {
        enter(&store, "pears", "%LMQ%fruit,%LMQ%$pears$one", &"x".repeat(2000), NOW);
        enter(&store, "apples", "%LMQ%fruit", "apple", NOW);
    }
    send(&store, "pears", 0, &[0; 65_000]);
    upload(&store);
    delete_local(&store);
    let before = store.tier_stats().unwrap().object_bytes;
    hands.set(NOW + 2 * HOUR_MS);
    wait_for(|| store.tier_stats().unwrap().object_bytes < before / 4, &store);
    assert_eq!(bodies(&store, "%LMQ%fruit", 0, 0), ["apple"; 100]);
    let min = |name| store.min_offset(store.queue(name, 0).unwrap());
    assert_eq!(min("%LMQ%$pears$one"), 100);
    hands.set(MUCH_LATER);
    wait_for(|| min("%LMQ%fruit") == 200, &store);
    // Of the local copies only the manifest is left.
    wait_for(|| files(&dir.path().join("ferromq/remote")) == 1, &store);
}
