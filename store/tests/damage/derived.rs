//! Queues, indexes and state files that are damaged, lost or of another log.

use super::*;

#[test]
fn a_state_of_another_log_is_not_believed() {
    // Also when every unit went to a queue file.
    for count in [50, 300] {
        check_state_of_another_log(count);
    }
}

fn check_state_of_another_log(count: usize) {
    let one = tempfile::tempdir().unwrap();
    let other = tempfile::tempdir().unwrap();
    for (dir, length) in [(&one, 10), (&other, 20)] {
        let store = open(dir.path());
        common::checkpoint(&store);
        for _ in 0..count {
            send(&store, "t", 0, &vec![b'x'; length]);
        }
        store.close().unwrap();
    }
    let state = std::fs::read_dir(one.path().join("ferromq"))
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .find(|path| path.is_file())
        .unwrap();
    std::fs::copy(&state, other.path().join("ferromq").join(state.file_name().unwrap())).unwrap();
    let store = open(other.path());
    assert_eq!(bodies(&store, "t", 0, 0), vec!["x".repeat(20); count]);
}

#[test]
fn damage_to_what_is_derived_is_repaired_from_the_log() {
    let seed = rand::rng().random();
    println!("seed {seed}");
    let mut random = StdRng::seed_from_u64(seed);
    let dir = tempfile::tempdir().unwrap();
    let mut sent = Vec::new();
    for round in 0..30 {
        let store = open(dir.path());
        assert_eq!(bodies(&store, "t", 0, 0), sent, "round {round}");
        for _ in 0..300 {
            let body = format!("{}", random.random::<u32>());
            send(&store, "t", 0, body.as_bytes());
            sent.push(body);
        }
        if round % 3 == 0 {
            store.close().unwrap();
        } else {
            common::checkpoint(&store);
        }
        drop(store);
        let ours = dir.path().join("ferromq");
        let mut files: Vec<_> = ["", "queues", "keys"]
            .iter()
            .flat_map(|sub| std::fs::read_dir(ours.join(sub)).unwrap())
            .map(|entry| entry.unwrap().path())
            .filter(|path| path.is_file())
            .collect();
        files.sort();
        let victim = &files[random.random_range(0..files.len())];
        let length = std::fs::metadata(victim).unwrap().len();
        match random.random_range(0..3) {
            0 => std::fs::remove_file(victim).unwrap(),
            1 => {
                let file = OpenOptions::new().write(true).open(victim).unwrap();
                file.set_len(random.random_range(0..=length)).unwrap();
            }
            // The state file has checksums; the units are checked against the log when they are used.
            _ if victim.extension().is_none() => {
                overwrite(victim, random.random_range(0..length.max(1)), &[random.random()]);
            }
            _ => {}
        }
    }
    assert_derived_from_log(dir.path(), config);
}

#[test]
fn the_next_offset_of_a_queue_without_messages_outlives_what_is_derived() {
    let dir = tempfile::tempdir().unwrap();
    let store = with_old_topics(dir.path());
    store.flush().unwrap();
    drop(store);
    std::fs::remove_file(log_file(dir.path(), 0)).unwrap();
    let queue_files = dir.path().join("ferromq/queues");
    assert!(!list(&queue_files).is_empty());
    std::fs::remove_dir_all(queue_files).unwrap();
    for start in 0..3 {
        let store = open(dir.path());
        let end = |topic| store.max_offset(store.queue(topic, 0).unwrap());
        assert_eq!((end("gone"), end("deleted"), end("t")), (3, 0, 300), "start {start}");
        common::checkpoint(&store);
    }
    assert_eq!(send(&open(dir.path()), "gone", 0, b"x"), 3);
}

#[test]
fn the_next_offset_of_a_queue_without_messages_outlives_rebuilds_that_were_broken_off() {
    let dir = tempfile::tempdir().unwrap();
    let store = with_old_topics(dir.path());
    send(&store, "late", 0, b"x");
    store.flush().unwrap();
    drop(store);
    std::fs::remove_file(log_file(dir.path(), 0)).unwrap();
    std::fs::remove_dir_all(dir.path().join("ferromq/queues")).unwrap();
    for _ in 0..2 {
        // The walk ends shortly before the end of the log, where a queue is one too many.
        let config = Config { queues_max: 4, queue_tail_bytes_max: 100, ..config(dir.path()) };
        let error = Store::open(config).unwrap_err();
        assert!(matches!(error, OpenError::Queues(_)), "{error}");
        assert!(dir.path().join("ferromq/state-0000000002").exists(), "nothing was written down");
    }
    for start in 0..3 {
        let store = open(dir.path());
        let end = |topic| store.max_offset(store.queue(topic, 0).unwrap());
        let ends = (end("gone"), end("deleted"), end("t"), end("late"));
        assert_eq!(ends, (3, 0, 300, 1), "start {start}");
        common::checkpoint(&store);
    }
    assert_eq!(send(&open(dir.path()), "gone", 0, b"x"), 3);
}

/// The topics `gone` and `deleted` have messages in the first log file alone; `t` fills several.
fn with_old_topics(root: &std::path::Path) -> std::sync::Arc<Store> {
    let store = open(root);
    common::checkpoint(&store);
    for topic in ["gone", "gone", "gone", "deleted"] {
        send(&store, topic, 0, b"x");
    }
    for _ in 0..300 {
        send(&store, "t", 0, &[b'x'; 1_000]);
    }
    common::checkpoint(&store);
    store.delete_topic("deleted", NOW).unwrap();
    store
}
