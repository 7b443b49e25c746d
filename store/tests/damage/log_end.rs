//! Where the log and its files end: torn tails, blanks, and files that are missing.

use super::*;

#[test]
fn a_torn_tail_is_cut_at_the_last_whole_message() {
    let whole = tempfile::tempdir().unwrap();
    let (start, end) = three_messages(whole.path());
    let bytes = std::fs::read(log_file(whole.path(), 0)).unwrap();
    for kept in start..end {
        let dir = tempfile::tempdir().unwrap();
        std::fs::create_dir(dir.path().join("commitlog")).unwrap();
        let mut torn = bytes.clone();
        torn[kept as usize..].fill(0);
        std::fs::write(log_file(dir.path(), 0), &torn).unwrap();
        let store = open(dir.path());
        // The record ends with two zero bytes for its missing properties.
        let expected: &[&str] =
            if kept + 2 >= end { &["first", "second", "third"] } else { &["first", "second"] };
        assert_eq!(bodies(&store, "t", 0, 0), expected, "{kept}");
        assert_eq!(send(&store, "t", 0, b"next"), expected.len() as i64);
        drop(store);
        assert_eq!(bodies(&open(dir.path()), "t", 0, 0).last().unwrap(), "next");
    }
}

fn send_with(store: &Store, body: &[u8], properties: &[u8]) -> store::Appended {
    let mut batch = Batch::new();
    let queue = store.queue("topic", 0).unwrap();
    store.push(&mut batch, queue, &message(body, &[properties])).unwrap();
    store.append(&mut batch, NOW).unwrap()
}

#[test]
fn a_message_that_lacks_the_end_of_its_topic_or_properties_is_cut() {
    for (properties, lost) in [(&b"TAGS\x01a\x02"[..], 1..15), (b"", 3..8)] {
        for lost in lost {
            let dir = tempfile::tempdir().unwrap();
            let store = open(dir.path());
            send_with(&store, b"first", properties);
            let last = send_with(&store, b"second", properties);
            drop(store);
            overwrite(&log_file(dir.path(), 0), last.end - lost as u64, &vec![0; lost]);
            let store = open(dir.path());
            assert_eq!(store.appended_position(), last.start, "{lost} bytes lost");
            assert_eq!(bodies(&store, "topic", 0, 0), ["first"]);
        }
    }
}

/// The messages after such a message may have been acknowledged.
#[test]
fn properties_that_end_in_zeros_do_not_end_a_log_that_goes_on() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    send_with(&store, b"first", b"TAGS\x01\0\0");
    send_with(&store, b"second", b"TAGS\x01\0\0\x02");
    drop(store);
    assert_eq!(bodies(&open(dir.path()), "topic", 0, 0), ["first", "second"]);
}

#[test]
fn files_are_rolled_with_a_blank_and_walked_over_it() {
    let dir = tempfile::tempdir().unwrap();
    let mut sent = Vec::new();
    let store = open(dir.path());
    for number in 0..40 {
        let body = format!("{number}-{}", "x".repeat(7_000 + 13 * number));
        send(&store, "t", 0, body.as_bytes());
        sent.push(body);
    }
    drop(store);
    let files = std::fs::read_dir(dir.path().join("commitlog")).unwrap().count();
    assert!(files >= 5);
    assert_eq!(bodies(&open(dir.path()), "t", 0, 0), sent);
    assert_derived_from_log(dir.path(), config);
}

#[test]
fn a_file_is_filled_to_its_last_byte_but_for_the_blank() {
    // Every length around the end of a file, so that the blank has each size from 8 on.
    for spare in 0..20usize {
        let dir = tempfile::tempdir().unwrap();
        let config = |root: &Path| Config { segment_bytes: 4096, ..config(root) };
        let store = Store::open(config(dir.path())).unwrap();
        let body = vec![b'x'; 4096 - 92 - spare];
        let queue = store.queue("t", 0).unwrap();
        let mut batch = Batch::new();
        let fits = store.push(&mut batch, queue, &message(&body, &[])).is_ok();
        assert_eq!(fits, spare >= 8, "{spare} bytes are left");
        if fits {
            store.append(&mut batch, NOW).unwrap();
            send(&store, "t", 0, b"next");
            drop(store);
            let store = Store::open(config(dir.path())).unwrap();
            assert_eq!(bodies(&store, "t", 0, 1), ["next"]);
            assert_eq!(read(&store, "t", 0, 1).entries[0].position, 4096);
        }
    }
}

#[test]
fn a_log_that_lost_its_end_is_not_opened_silently() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    for _ in 0..30 {
        send(&store, "t", 0, &[b'x'; 10_000]);
    }
    store.close().unwrap();
    drop(store);
    let mut bases: Vec<_> = std::fs::read_dir(dir.path().join("commitlog"))
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .collect();
    bases.sort();
    std::fs::remove_file(bases.last().unwrap()).unwrap();
    let error = Store::open(config(dir.path())).unwrap_err();
    assert!(matches!(error, OpenError::LogTooShort { .. }), "{error}");
    std::fs::remove_file(&bases[1]).unwrap();
    let error = Store::open(config(dir.path())).unwrap_err();
    assert!(matches!(&error, OpenError::MissingFile { path, .. } if *path == bases[1]), "{error}");
}
