//! Damaged records in the log: what is cut, put aside or left out.

use super::*;

#[test]
fn what_follows_a_damaged_message_is_cut_for_good() {
    for (what, at, bytes) in [
        ("size", 0, &[0x7F, 0xFF, 0xFF, 0xFF][..]),
        ("size", 0, &[0, 0, 0, 92]),
        ("magic", 4, &[1, 2, 3, 4]),
        ("position", 28, &[0, 0, 0, 0, 0, 0, 0, 1]),
        ("body length", 84, &[0x7F, 0xFF, 0xFF, 0xFF]),
    ] {
        let dir = tempfile::tempdir().unwrap();
        three_messages(dir.path());
        let size_of_first = 91 + 1 + 5;
        overwrite(&log_file(dir.path(), 0), size_of_first + at, bytes);
        std::fs::remove_dir_all(dir.path().join("ferromq")).unwrap();
        let store = open(dir.path());
        assert_eq!(bodies(&store, "t", 0, 0), ["first"], "{what}");
        // What was cut is kept for people, as it was found.
        let cut = dir.path().join(format!("commitlog.cut/{size_of_first:020}"));
        let kept = std::fs::read(cut).unwrap();
        assert_eq!(kept[at as usize..][..bytes.len()], *bytes, "{what}");
        assert!(kept.windows(5).any(|part| part == b"third"), "{what}");
        // The record that followed must not come back behind one of the same size.
        assert_eq!(send(&store, "t", 0, b"SECOND"), 1);
        drop(store);
        assert_eq!(bodies(&open(dir.path()), "t", 0, 0), ["first", "SECOND"], "{what}");
    }
}

#[test]
fn a_queue_goes_on_after_an_unreadable_message_when_the_operator_skips_it() {
    struct EachRecord;
    impl store::Filter for EachRecord {
        fn by_tags(&mut self, _: i64) -> bool {
            true
        }
        fn wants_records(&self) -> bool {
            true
        }
    }
    let size = 91 + 1 + 5;
    for (what, at, bytes) in [
        ("magic", 4, &[0; 4][..]),
        ("size", 0, &[0, 0, 0, 92]),
        ("a size beyond the log", 0, &[0x7F, 0xFF, 0xFF, 0xFF]),
        ("position", 28, &[0; 8]),
    ] {
        let dir = tempfile::tempdir().unwrap();
        let store = open(dir.path());
        for body in ["first", "bad-1", "bad-2", "forth", "bad-3"] {
            send(&store, "t", 0, body.as_bytes());
        }
        // By the newest message the state file is told to be of this log.
        send(&store, "u", 0, b"whole");
        store.close().unwrap();
        drop(store);
        for number in [1, 2, 4] {
            overwrite(&log_file(dir.path(), 0), size * number + at, bytes);
        }
        let store = open(dir.path());
        let queue = store.queue("t", 0).unwrap();
        assert!(
            store.read(queue, 1, common::PLENTY, Access::Blocking, EachRecord).is_err(),
            "{what}"
        );
        store.repairs().skip(&[size, 2 * size, 4 * size].into());
        assert_eq!(bodies(&store, "t", 0, 0), ["first", "forth"], "{what}");
        let one = store::Limits { messages: 1, ..common::PLENTY };
        let read = store.read(queue, 1, one, Access::Blocking, store::All).unwrap();
        assert_eq!((read.status, read.next_offset, read.bytes), (Status::NoMatch, 2, 0), "{what}");
        let read = store.read(queue, 0, common::PLENTY, Access::Blocking, EachRecord).unwrap();
        let offsets: Vec<_> = read.entries.iter().map(|entry| entry.queue_offset).collect();
        assert_eq!((offsets, read.next_offset), (vec![0, 3], 5), "{what}");
    }
}

/// Messages over several log files, and a crash without a checkpoint.
fn several_files(root: &Path) -> Vec<String> {
    let store = open(root);
    let bodies: Vec<_> = (0..40).map(|number| format!("{number}-{}", "x".repeat(7_000))).collect();
    for body in &bodies {
        send(&store, "t", 0, body.as_bytes());
    }
    bodies
}

#[test]
fn files_behind_a_damaged_message_are_put_aside_whole() {
    let dir = tempfile::tempdir().unwrap();
    several_files(dir.path());
    let log = dir.path().join("commitlog");
    let cut = dir.path().join("commitlog.cut");
    let before = list(&log);
    // None of them begins with a whole message.
    for name in &before {
        overwrite(&log.join(name), 4, b"X");
    }
    std::fs::remove_dir_all(dir.path().join("ferromq")).unwrap();
    let store = open(dir.path());
    assert_eq!(bodies(&store, "t", 0, 0), [] as [&str; 0]);
    assert_eq!(list(&cut)[..4], before[..4], "the rest of the first, and the others");
    assert_eq!(send(&store, "t", 0, b"next"), 0);
    drop(store);
    // Nothing is put aside where nothing was damaged.
    let kept = list(&cut);
    assert_eq!(bodies(&open(dir.path()), "t", 0, 0), ["next"]);
    assert_eq!(list(&cut), kept);
}

#[test]
fn an_old_damaged_message_takes_no_other_with_it() {
    // The second record of the second file; its size is known.
    let base = 64 * 1024;
    let size = 91 + 1 + 7_002;
    for (what, at, bytes, lost) in [
        ("body", 91, &b"X"[..], None),
        ("size", 0, &[0x7F, 0xFF, 0xFF, 0xFF], Some(1)),
        ("size", 0, &[0, 0, 0, 92], Some(1)),
        ("magic", 4, &[1, 2, 3, 4], Some(1)),
        ("position", 28, &[0, 0, 0, 0, 0, 0, 0, 1], Some(1)),
        ("two", 4, &[1; 7_095], Some(2)),
        ("all to the end of the file", 4, &[1; 64 * 1024 - 7_098], Some(8)),
    ] {
        let dir = tempfile::tempdir().unwrap();
        let sent = several_files(dir.path());
        overwrite(&log_file(dir.path(), base), size + at, bytes);
        std::fs::remove_dir_all(dir.path().join("ferromq")).unwrap();
        let store = open(dir.path());
        let queue = store.queue("t", 0).unwrap();
        assert_eq!(store.max_offset(queue), 40, "{what}");
        let first = 10;
        if lost.is_none() {
            assert_eq!(read(&store, "t", 0, 0).next_offset, first, "{what}");
            store.repairs().skip(&[base + size].into());
        } else {
            assert_eq!(store.repairs().unresolved()[0].0, base + size, "{what}");
        }
        let read = read(&store, "t", 0, 0);
        let offsets: Vec<_> = read.entries.iter().map(|entry| entry.queue_offset).collect();
        let lost = first..first + lost.unwrap_or(1);
        let expected: Vec<_> = (0..40).filter(|offset| !lost.contains(offset)).collect();
        assert_eq!(offsets, expected, "{what}");
        assert!(!dir.path().join("commitlog.cut").exists(), "{what}");
        if !lost.is_empty() {
            let found = bodies(&store, "t", 0, 0);
            let left = expected.iter().map(|offset| sent[*offset as usize].clone());
            assert_eq!(found, left.collect::<Vec<_>>(), "{what}");
        }
        assert_eq!(send(&store, "t", 0, b"next"), 40, "{what}");
    }
}

#[test]
fn a_damaged_body_ends_the_log_only_where_nothing_whole_follows() {
    let size = 91 + 1 + 5;
    for (damaged, messages) in [(&[1][..], 3), (&[0, 1], 3), (&[2], 2), (&[1, 2], 1)] {
        let dir = tempfile::tempdir().unwrap();
        three_messages(dir.path());
        for number in damaged {
            overwrite(&log_file(dir.path(), 0), size * number + 91, b"X");
        }
        std::fs::remove_dir_all(dir.path().join("ferromq")).unwrap();
        let store = open(dir.path());
        let queue = store.queue("t", 0).unwrap();
        assert_eq!(store.max_offset(queue), messages, "{damaged:?}");
    }
}

#[test]
fn what_cannot_be_kept_is_not_wiped() {
    let dir = tempfile::tempdir().unwrap();
    three_messages(dir.path());
    let size_of_first = 91 + 1 + 5;
    overwrite(&log_file(dir.path(), 0), size_of_first + 4, b"X");
    std::fs::remove_dir_all(dir.path().join("ferromq")).unwrap();
    let before = std::fs::read(log_file(dir.path(), 0)).unwrap();
    // A file where the folder would be.
    std::fs::write(dir.path().join("commitlog.cut"), b"").unwrap();
    let error = Store::open(config(dir.path())).unwrap_err();
    assert!(matches!(error, OpenError::Io { .. }), "{error}");
    assert_eq!(std::fs::read(log_file(dir.path(), 0)).unwrap(), before);
}

#[test]
fn offsets_of_damaged_messages_at_the_end_of_a_queue_are_not_given_again() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    common::checkpoint(&store);
    for _ in 0..3 {
        send(&store, "t", 0, b"x");
    }
    for _ in 0..300 {
        send(&store, "u", 0, &[b'x'; 1_000]);
    }
    common::checkpoint(&store);
    drop(store);
    let size = 91 + 1 + 1;
    overwrite(&log_file(dir.path(), 0), size + 4, &[1; 93 + 80]);
    std::fs::remove_dir_all(dir.path().join("ferromq/queues")).unwrap();
    for start in 0..3 {
        let store = open(dir.path());
        let queue = store.queue("t", 0).unwrap();
        assert_eq!((store.min_offset(queue), store.max_offset(queue)), (0, 3), "start {start}");
        assert_eq!((bodies(&store, "t", 0, 0).len(), read(&store, "t", 0, 1).next_offset), (1, 3));
        common::checkpoint(&store);
    }
    let store = open(dir.path());
    assert_eq!(send(&store, "t", 0, b"next"), 3);
    drop(store);
    assert_eq!(bodies(&open(dir.path()), "t", 0, 0), ["x", "next"]);
}

#[test]
fn a_large_damaged_range_takes_nothing_with_it_that_came_before() {
    let dir = tempfile::tempdir().unwrap();
    let config = |root: &Path| Config { segment_bytes: 1 << 20, ..config(root) };
    let store = Store::open(config(dir.path())).unwrap();
    let queue = store.queue("t", 0).unwrap();
    let mut batch = Batch::new();
    for _ in 0..100 {
        store.push(&mut batch, queue, &message(b"x", &[])).unwrap();
    }
    let mut first_of_file = Vec::new();
    for number in 0..330 {
        let start = store.append(&mut batch, NOW).unwrap().start;
        if start == first_of_file.len() as u64 * (1 << 20) {
            first_of_file.push(number * 100);
        }
    }
    drop(store);
    let [_, lost_from, lost_to, ..] = first_of_file[..] else { panic!("{first_of_file:?}") };
    // The second file.
    overwrite(&log_file(dir.path(), 1 << 20), 0, &vec![1; 1 << 20]);
    std::fs::remove_dir_all(dir.path().join("ferromq")).unwrap();
    for start in 0..3 {
        let store = Store::open(config(dir.path())).unwrap();
        let queue = store.queue("t", 0).unwrap();
        let offsets = (store.min_offset(queue), store.max_offset(queue));
        assert_eq!(offsets, (0, 33_000), "start {start}");
        let read = read(&store, "t", 0, 0);
        let found: Vec<_> = read.entries.iter().map(|entry| entry.queue_offset).collect();
        let left: Vec<_> = (0..lost_from).chain(lost_to..33_000).collect();
        assert!(found == left, "start {start}: {} of {}", found.len(), left.len());
        common::checkpoint(&store);
    }
    // A stock queue has a unit for each offset.
    let store = Store::open(config(dir.path())).unwrap();
    store.close_for_stock(files(1000), |_| false).unwrap();
    let mut next = 0;
    store::each_unit(&dir.path().join("consumequeue/t/0"), |offset, _| {
        assert_eq!(offset, next);
        next += 1;
        Ok(())
    })
    .unwrap();
    assert_eq!(next, 33_000);
}
