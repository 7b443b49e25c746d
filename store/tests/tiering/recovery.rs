//! After a spoilt upload, a killed process or a lost disk.

use super::*;

#[test]
fn every_flipped_bit_is_noticed_and_the_file_is_uploaded_again() {
    let dir = tempfile::tempdir().unwrap();
    let remote = tempfile::tempdir().unwrap();
    let faulty = Arc::new(Faulty { flips_first: true, ..Faulty::new(remote.path(), 3, 0) });
    let store = open_with(dir.path(), Settings::new(faulty, Arc::new(SingleBroker)));
    let sent: Vec<_> = (0..=rounds(5)).map(|file| format!("{file:40000}")).collect();
    for bodies in sent.chunks(20) {
        for body in bodies {
            send(&store, "t", 0, body.as_bytes());
        }
        upload(&store);
    }
    assert_eq!(store.tier_stats().unwrap().failures, rounds(5) as u64);
    assert_eq!(delete_local(&store), rounds(5));
    assert!(bodies(&store, "t", 0, 0) == sent);
}

#[test]
#[expect(clippy::disallowed_methods, reason = "it tells how long a restore takes")]
fn a_restore_that_was_interrupted_is_no_store_and_can_be_run_again() {
    let [dir, remote, restored] = [(); 3].map(|()| tempfile::tempdir().unwrap());
    let store = open_with(dir.path(), settings(remote.path()));
    let sent: Vec<_> = (0..=rounds(5)).map(|file| format!("{file:40000}")).collect();
    for body in &sent {
        send(&store, "t", 0, body.as_bytes());
    }
    upload(&store);
    drop(store);
    let root = restored.path();
    let log = restored.path().join("commitlog");
    std::fs::create_dir_all(log.join("lost+found")).unwrap();
    let faulty = Faulty::new(remote.path(), 0, 0);
    let goes_away =
        |done: store::tier::Progress| faulty.away.store(done.files > 1, Ordering::SeqCst);
    restore(root, &log, &faulty, Some(0), goes_away).unwrap_err();
    let refusal = Store::open(config(root)).unwrap_err().to_string();
    assert!(refusal.contains("run it again"), "{refusal}");
    let started = std::time::Instant::now();
    let done = restore(root, &log, &faulty.inner, None, |_| ()).unwrap();
    println!("{} objects were restored in {:?}", done.objects, started.elapsed());
    restore(root, &log, &faulty.inner, None, |_| ()).unwrap_err();
    assert!(bodies(&open_with(root, settings(remote.path())), "t", 0, 0) == sent[..rounds(5)]);
}

#[test]
fn a_directory_loses_what_a_killed_process_left_there() {
    let archive = tempfile::tempdir().unwrap();
    let remote = Directory::new(archive.path());
    let running = remote.upload("segments/2").unwrap();
    let left = std::fs::File::create(archive.path().join("segments/1.7.0.part")).unwrap();
    left.set_modified(std::time::UNIX_EPOCH).unwrap();
    assert_eq!(remote.list("segments").unwrap(), []);
    running.finish().unwrap();
    assert_eq!(files(&archive.path().join("segments")), 1);
}

#[test]
fn after_a_restore_a_queue_whose_messages_had_all_expired_gives_no_offset_twice() {
    let [dir, remote, restored] = [(); 3].map(|()| tempfile::tempdir().unwrap());
    let hands = Hands::new();
    let tier = Some(settings(remote.path()));
    let store = open_when_free(&Config { clock: hands.clock(), tier, ..config(dir.path()) });
    send(&store, "quiet", 0, &[0; 40_000]);
    for _ in 0..2 {
        send_at(&store, "busy", 0, &[0; 40_000], MUCH_LATER);
    }
    upload(&store);
    hands.set(MUCH_LATER);
    wait_for(|| store.tier_stats().unwrap().objects == 1, &store);
    drop(store);
    let root = restored.path();
    let archive = Directory::new(remote.path());
    restore(root, &root.join("commitlog"), &archive, None, |_| ()).unwrap();
    assert!(send(&open_with(root, settings(remote.path())), "quiet", 0, b"new") > 1);
}

#[test]
fn nothing_is_moved_to_a_directory_while_it_is_unmounted() {
    let dir = tempfile::tempdir().unwrap();
    let remote = tempfile::tempdir().unwrap();
    let archive = remote.path().join("objects");
    let away = remote.path().join("away");
    let store = open_with(dir.path(), settings(&archive));
    let sent: Vec<_> = (0..3).map(|file| format!("{file:40000}")).collect();
    send(&store, "t", 0, sent[0].as_bytes());
    send(&store, "t", 0, sent[1].as_bytes());
    upload(&store);
    std::fs::rename(&archive, &away).unwrap();
    send(&store, "t", 0, sent[2].as_bytes());
    store.flush().unwrap();
    wait_for(|| store.tier_stats().unwrap().trouble.is_some(), &store);
    assert!(!archive.exists());
    std::fs::rename(&away, &archive).unwrap();
    upload(&store);
    assert_eq!(delete_local(&store), 2);
    assert!(bodies(&store, "t", 0, 0) == sent);
}

#[test]
fn no_restore_gives_an_offset_again_that_was_only_in_lost_files() {
    let [first, second, third, remote] = [(); 4].map(|()| tempfile::tempdir().unwrap());
    let hands = Hands::new();
    let archive = Directory::new(remote.path());
    let open = |root: &Path| {
        let tier = Some(settings(remote.path()));
        open_when_free(&Config { clock: hands.clock(), tier, ..config(root) })
    };
    let mut store = open(first.path());
    send(&store, "made again", 0, b"old");
    store.delete_topic("made again", NOW).unwrap();
    for _ in 0..2 {
        send(&store, "busy", 0, &[0; 40_000]);
    }
    upload(&store);
    let send_all = |store: &Store| ["busy", "made again", "new"].map(|it| send(store, it, 0, b"x"));
    let mut given = send_all(&store);
    for (epoch, root) in [(1, second.path()), (2, third.path())] {
        hands.set(NOW + epoch * 60_000);
        let has_the_new_queue = |list: &ObjectInfo| {
            let bytes = archive.read(&list.name, None).unwrap_or_default();
            list.name.starts_with(&format!("ends/{epoch:010}"))
                && bytes.windows(3).any(|name| name == b"new")
        };
        wait_for(|| archive.list("ends").unwrap().iter().any(has_the_new_queue), &store);
        drop(store);
        restore(root, &root.join("commitlog"), &archive, None, |_| ()).unwrap();
        store = open(root);
        let next = send_all(&store);
        assert!(next.iter().zip(given).all(|(next, given)| *next > given), "{next:?} {given:?}");
        given = next;
    }
}

#[test]
fn a_deletion_that_was_lost_with_the_disk_does_not_hit_new_messages() {
    let [dir, remote, restored] = [(); 3].map(|()| tempfile::tempdir().unwrap());
    let (store, role) = replicas::member(dir.path(), remote.path(), Role::Starting);
    for _ in 0..2 {
        send(&store, "t", 0, &[b'x'; 40_000]);
    }
    store.delete_topic("t", NOW).unwrap();
    *role.0.lock() = Role::Writer { term: 0 };
    upload(&store);
    drop(store);
    let root = restored.path();
    restore(root, &root.join("commitlog"), &Directory::new(remote.path()), None, |_| ()).unwrap();
    let store = open_with(root, settings(remote.path()));
    let offset = send(&store, "t", 0, b"new");
    fill(&store, 100, NOW);
    upload(&store);
    assert!(delete_local(&store) > 1);
    assert_eq!(bodies(&store, "t", 0, offset), ["new"]);
}

#[test]
fn no_restore_gives_an_offset_again_of_a_queue_that_the_object_store_never_heard_of() {
    let [first, second, third, remote] = [(); 4].map(|()| tempfile::tempdir().unwrap());
    let hands = Hands::new();
    let archive = Directory::new(remote.path());
    let open = |root: &Path| {
        let tier = Some(settings(remote.path()));
        let config = Config { clock: hands.clock(), tier, light_queues: true, ..config(root) };
        open_when_free(&config)
    };
    let send_all = |store: &Store| {
        for _ in 0..2 {
            send(store, "busy", 0, &[0; 40_000]);
        }
        upload(store);
        // The clock stands still, so no list of ends follows.
        ["unknown", "%LMQ%unknown"].map(|topic| send(store, topic, 0, b"x"))
    };
    let mut store = open(first.path());
    let mut given = send_all(&store);
    for root in [second.path(), third.path()] {
        drop(store);
        restore(root, &root.join("commitlog"), &archive, None, |_| ()).unwrap();
        store = open(root);
        let next = send_all(&store);
        assert!(next.iter().zip(given).all(|(next, given)| *next > given), "{next:?} {given:?}");
        assert!(store.is_first_offset(next[0]));
        for old_offset in [0, given[0] + 1] {
            assert_eq!(bodies(&store, "unknown", 0, old_offset), ["x"]);
        }
        given = next;
    }
    for is_checkpointed in [false, true] {
        if is_checkpointed {
            checkpoint(&store);
        }
        drop(store);
        store = open(third.path());
        assert_eq!(read(&store, "unknown", 0, given[0]).next_offset, given[0] + 1);
    }
    store.delete_topic("unknown", NOW).unwrap();
    assert_eq!(send(&store, "unknown", 0, b"made again"), 0);
    assert_eq!(send_at(&store, "later", 0, b"x", NOW + 72 * HOUR_MS).0, 0);
}
