//! The bytes of a deleted topic leave the object store, and no others.

use super::*;

fn open_hourly(root: &Path, remote: &Path, hands: &Hands) -> Arc<Store> {
    let tier = Some(Settings { reserved_ms: 1000 * HOUR_MS, ..settings(remote) });
    let config = Config { clock: hands.clock(), tier, light_queues: true, ..config(root) };
    open_when_free(&config)
}

fn holds(remote: &Path, text: &str) -> bool {
    let objects = std::fs::read_dir(remote.join("segments")).unwrap();
    objects.flatten().any(|object| {
        let bytes = std::fs::read(object.path()).unwrap_or_default();
        bytes.windows(text.len()).any(|window| window == text.as_bytes())
    })
}

/// Lets hours pass until no object holds the text, but no more than a day.
fn within_a_day(store: &Store, hands: &Hands, remote: &Path, text: &str, mut owner: impl FnMut()) {
    let end_ms = hands.0.load(Ordering::SeqCst) + 24 * HOUR_MS;
    let mut turns = 0;
    let is_gone = || {
        owner();
        turns += 1;
        // The writer wakes each second.
        if turns % 50 == 0 {
            hands.set(end_ms.min(hands.0.load(Ordering::SeqCst) + HOUR_MS));
        }
        !holds(remote, text)
    };
    wait_for(is_gone, store);
}

#[test]
fn a_small_deleted_topic_is_gone_within_a_day_also_from_a_quiet_broker() {
    let [dir, remote, restored] = [(); 3].map(|()| tempfile::tempdir().unwrap());
    let hands = Hands::new();
    let store = open_hourly(dir.path(), remote.path(), &hands);
    // The owner's state, which a restore needs, lies in the first file until it is asked to write it anew.
    let hold = store.hold(0);
    let owner = || {
        if store.is_wanted(&hold) {
            hold.move_to(send_at(&store, "state", 0, b"snapshot", NOW).1.start);
        }
    };
    send(&store, "small", 0, b"secret");
    let sent = fill(&store, 100, NOW);
    send(&store, "small", 0, b"secret");
    upload(&store);
    store.delete_topic("small", NOW).unwrap();
    store.flush().unwrap();
    assert!(holds(remote.path(), "secret"));
    within_a_day(&store, &hands, remote.path(), "secret", owner);
    drop(store);

    let root = restored.path();
    restore(root, &root.join("commitlog"), &Directory::new(remote.path()), None, |_| ()).unwrap();
    let store = open_hourly(root, remote.path(), &hands);
    assert!(store.min_position() <= hold.position(), "the state is in the local log");
    assert_all_there(&store, &sent);
}

#[test]
fn deletions_that_follow_a_purge_are_collected_for_the_next() {
    let dir = tempfile::tempdir().unwrap();
    let remote = tempfile::tempdir().unwrap();
    let hands = Hands::new();
    let store = open_hourly(dir.path(), remote.path(), &hands);
    for topic in ["first", "second"] {
        send(&store, topic, 0, format!("secret of {topic}").as_bytes());
    }
    let sent = fill(&store, 100, NOW);
    upload(&store);
    delete_local(&store);
    store.delete_topic("first", NOW).unwrap();
    store.flush().unwrap();
    within_a_day(&store, &hands, remote.path(), "secret of first", || ());
    store.delete_topic("second", NOW).unwrap();
    store.flush().unwrap();
    let uploaded = store.tier_stats().unwrap().uploaded_bytes;
    hands.set(hands.0.load(Ordering::SeqCst) + HOUR_MS);
    std::thread::sleep(Duration::from_millis(1500));
    assert_eq!(store.tier_stats().unwrap().uploaded_bytes, uploaded);
    hands.set(hands.0.load(Ordering::SeqCst) + 11 * HOUR_MS);
    within_a_day(&store, &hands, remote.path(), "secret of second", || ());
    assert_all_there(&store, &sent);
}

#[test]
fn a_light_queue_that_was_made_again_within_one_object_keeps_its_new_messages() {
    let dir = tempfile::tempdir().unwrap();
    let remote = tempfile::tempdir().unwrap();
    let hands = Hands::new();
    let store = open_hourly(dir.path(), remote.path(), &hands);
    for topic in ["%LMQ%again", "small"] {
        send(&store, topic, 0, topic.repeat(2).as_bytes());
        store.delete_topic(topic, NOW).unwrap();
    }
    send(&store, "%LMQ%again", 0, b"new");
    fill(&store, 100, NOW);
    upload(&store);
    delete_local(&store);
    within_a_day(&store, &hands, remote.path(), "smallsmall", || ());
    assert_eq!(bodies(&store, "%LMQ%again", 0, 0), ["new"]);
}

#[test]
fn uploads_go_on_where_nothing_may_be_deleted() {
    let dir = tempfile::tempdir().unwrap();
    let remote = tempfile::tempdir().unwrap();
    let faulty =
        Faulty { refuses_deletes: true, flips_first: true, ..Faulty::new(remote.path(), 0, 0) };
    let hands = Hands::new();
    let tier = Some(Settings::new(Arc::new(faulty), Arc::new(SingleBroker)));
    let store = open_when_free(&Config { clock: hands.clock(), tier, ..config(dir.path()) });
    for round in 0..3 {
        // The spoilt upload of the round before is due for deletion.
        hands.set(NOW + round * 2 * HOUR_MS);
        for _ in 0..2 {
            send(&store, "t", 0, &[0; 40_000]);
        }
        upload(&store);
    }
}

#[test]
fn an_object_that_is_locked_keeps_no_other_from_being_deleted() {
    let dir = tempfile::tempdir().unwrap();
    let remote = tempfile::tempdir().unwrap();
    let locked = Some(OnceLock::new());
    let faulty = Faulty { locked, flips_first: true, ..Faulty::new(remote.path(), 0, 0) };
    let settings = Settings::new(Arc::new(faulty), Arc::new(SingleBroker));
    let hands = Hands::new();
    let tier = Some(Settings { reserved_ms: i64::MAX, ..settings });
    let store = open_when_free(&Config { clock: hands.clock(), tier, ..config(dir.path()) });
    for _ in 0..3 {
        send(&store, "t", 0, &[0; 40_000]);
    }
    upload(&store);
    let spoilt =
        || files(&remote.path().join("segments")) as u64 - store.tier_stats().unwrap().objects;
    assert_eq!(spoilt(), 2);
    let is_alone = || {
        hands.set(hands.0.load(Ordering::SeqCst) + HOUR_MS / 10);
        spoilt() == 1
    };
    wait_for(is_alone, &store);
}

/// A replica may still be reading it.
#[test]
fn an_old_object_stays_for_an_hour_after_it_has_left_the_manifest() {
    let dir = tempfile::tempdir().unwrap();
    let remote = tempfile::tempdir().unwrap();
    let hands = Hands::new();
    let store = open_hourly(dir.path(), remote.path(), &hands);
    fill(&store, 100, NOW);
    upload(&store);
    delete_local(&store);
    drop(store);
    // The daily listing looks for the objects of earlier writers.
    let store = open_hourly(dir.path(), remote.path(), &hands);
    let objects = Directory::new(remote.path()).list("segments").unwrap();
    let first = objects.iter().min_by_key(|object| &object.name).unwrap();
    let path = remote.path().join(&first.name);
    let expired_ms = first.modified_ms + 2000 * HOUR_MS;
    hands.set(expired_ms);
    wait_for(|| store.tier_stats().unwrap().objects < objects.len() as u64, &store);
    hands.set(expired_ms + HOUR_MS - 60_000);
    std::thread::sleep(Duration::from_millis(1500));
    assert!(path.exists());
    let is_gone = || {
        hands.set(hands.0.load(Ordering::SeqCst) + HOUR_MS / 10);
        !path.exists()
    };
    wait_for(is_gone, &store);
}
