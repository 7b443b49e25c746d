//! An atomic group is whole or absent: after a crash, on a replica, and for readers.

use protocol::record::Record;
use store::{LogRange, NewMessage, Receiver};

use super::*;

const MEMBERS: [(&str, i32); 3] = [("t", 0), ("state", 0), ("t", 1)];
pub(crate) const FILE_BYTES: u64 = 16 << 10;

pub(crate) fn small(root: &Path) -> Config {
    Config { segment_bytes: FILE_BYTES, ..config(root) }
}

pub(crate) fn open_small(root: &Path) -> Arc<Store> {
    Store::open(small(root)).unwrap()
}

/// Appends a group with one message for each of [`MEMBERS`].
pub(crate) fn group(store: &Store, body: &[u8], properties: &[u8]) -> store::Appended {
    let mut batch = Batch::new();
    for (topic, queue_id) in MEMBERS {
        let queue = store.queue(topic, queue_id).unwrap();
        store.push(&mut batch, queue, &message(body, &[properties])).unwrap();
    }
    batch.make_group(0);
    store.append(&mut batch, NOW).unwrap()
}

/// The number of groups that readers see. Fails if they see a part of one.
pub(crate) fn groups(store: &Store) -> i64 {
    let ends =
        MEMBERS.map(|(topic, queue_id)| store.max_offset(store.queue(topic, queue_id).unwrap()));
    assert_eq!(ends, [ends[0]; 3], "a part of a group is visible");
    ends[0]
}

/// A store that crashed after two groups, with or without a checkpoint between them, and the second group.
fn crashed(
    checkpoint: bool,
    body: &[u8],
    properties: &[u8],
) -> (tempfile::TempDir, store::Appended) {
    let dir = tempfile::tempdir().unwrap();
    let store = open_small(dir.path());
    group(&store, b"first", b"");
    if checkpoint {
        common::checkpoint(&store);
    }
    let last = group(&store, body, properties);
    (dir, last)
}

#[test]
fn a_group_has_its_documented_bytes() {
    let dir = tempfile::tempdir().unwrap();
    let store = open_small(dir.path());
    let mut batch = Batch::new();
    for (topic, body) in [("s", b"0"), ("t", b"1"), ("u", b"2")] {
        let queue = store.queue(topic, 0).unwrap();
        store.push(&mut batch, queue, &message(body, &[b"A\x01b\x02"])).unwrap();
    }
    batch.make_group(1);
    store.append(&mut batch, NOW).unwrap();
    let log = store.log_bytes(0, 1 << 20).unwrap();
    let expected = concat!(
        "00000061daa320a774dbdf2100000000000000000000000000000000",
        "0000000000000000000000000000018bcfe568000a00000100001388",
        "0000018bcfe568000a00000200002a9f00000000",
        "0000000000000000", // no mark
        "00000001300173000441016202",
        "00000061daa320a703dcefb700000000000000000000000000000000",
        "0000000000000061000000000000018bcfe568000a00000100001388",
        "0000018bcfe568000a00000200002a9f00000000",
        "80000061df80b069", // 97 bytes follow
        "00000001310174000441016202",
        "00000061daa320a71ad5be0d00000000000000000000000000000000",
        "00000000000000c2000000000000018bcfe568000a00000100001388",
        "0000018bcfe568000a00000200002a9f00000000",
        "8000000079f7bbdd", // the end of the group
        "00000001320175000441016202",
    );
    assert_eq!(const_hex::encode(log), expected);
}

/// The releases 42c0bcc and 4282886 wrote these stores, and crashed after a checkpoint and three more messages. Each
/// line of a fixture has a file's path, its size, and its bytes without the trailing zeros.
#[test]
fn stores_of_formats_1_and_2_open_and_accept_groups() {
    for fixture in [include_str!("format-1.txt"), include_str!("format-2.txt")] {
        let dir = tempfile::tempdir().unwrap();
        for line in fixture.lines() {
            let [path, size, hex] = line.split(' ').collect::<Vec<_>>()[..] else {
                panic!("{line}")
            };
            let path = dir.path().join(path);
            let mut bytes = const_hex::decode(hex).unwrap();
            bytes.resize(size.parse().unwrap(), 0);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, bytes).unwrap();
        }
        group(&open_small(dir.path()), b"new", b"");
        let expected = ["single", "batch 1", "batch 2", "committed", "new"];
        assert_eq!(bodies(&open_small(dir.path()), "t", 0, 0), expected);
        assert_derived_from_log(dir.path(), small);
    }
}

#[test]
fn a_group_that_is_cut_at_any_byte_is_absent() {
    for (checkpoint, filler) in [(true, 0), (false, 0xEE)] {
        let (dir, last) = crashed(checkpoint, b"second", b"K\x01v\x02");
        let root = dir.path();
        let whole = std::fs::read(log_file(dir.path(), 0)).unwrap();
        for kept in last.start..=last.end {
            let mut torn = whole.clone();
            torn[kept as usize..last.end as usize].fill(filler);
            overwrite(&log_file(root, 0), 0, &torn);
            let store = open_small(root);
            let is_whole = kept == last.end;
            assert_eq!(groups(&store), 1 + i64::from(is_whole), "{kept} of {last:?}");
            assert_eq!(store.appended_position(), if is_whole { last.end } else { last.start });
        }
        assert_derived_from_log(root, small);
    }
}

/// A power loss can keep any sectors of a write, and of the writes after it.
#[test]
fn a_group_that_lacks_any_sector_is_absent() {
    let properties = [b"K\x01", &[b'v'; 1200][..], b"\x02"].concat();
    for (checkpoint, check_bodies) in [(true, true), (false, true), (true, false)] {
        let (dir, last) = crashed(checkpoint, &[b'x'; 1200], &properties);
        let root = dir.path();
        send(&open_small(root), "later", 0, b"after the group");
        let whole = std::fs::read(log_file(root, 0)).unwrap();
        for sector in (last.start.next_multiple_of(512)..last.end).step_by(512) {
            overwrite(&log_file(root, 0), 0, &whole);
            overwrite(&log_file(root, 0), sector, &[0; 512]);
            let store = Store::open(Config { check_bodies, ..small(root) }).unwrap();
            assert_eq!((groups(&store), store.appended_position()), (1, last.start), "{sector}");
        }
    }
}

#[test]
fn damage_to_a_durable_group_does_not_end_the_log() {
    for later_groups in [1, 10] {
        let dir = tempfile::tempdir().unwrap();
        let store = open_small(dir.path());
        let damaged = group(&store, &[b'x'; 1000], b"");
        for _ in 0..later_groups {
            group(&store, &[b'x'; 1000], b"");
        }
        store.close().unwrap();
        drop(store);
        overwrite(&log_file(dir.path(), 0), damaged.end - 100, b"y");
        std::fs::remove_dir_all(dir.path().join("ferromq")).unwrap();
        assert_eq!(groups(&open_small(dir.path())), 1 + later_groups);
    }
}

/// RocketMQ keeps the first part of a group, and acknowledges messages after it.
#[test]
fn messages_that_other_software_appended_to_a_part_of_a_group_are_kept() {
    for (checkpoint, bytes) in [(true, 1), (false, 1), (true, 1000)] {
        let (dir, last) = crashed(checkpoint, b"second", b"");
        let mut log = std::fs::read(log_file(dir.path(), 0)).unwrap();
        let (first, size) = Record::decode(&log[last.start as usize..]).unwrap();
        let position = last.start as usize + size;
        let body = vec![b'x'; bytes];
        let mut foreign = Vec::new();
        let record = Record {
            body_crc: protocol::record::body_crc(&body),
            queue_offset: 2,
            physical_offset: position as i64,
            prepared_transaction_offset: 0,
            body: &body,
            ..first
        };
        let end = position + record.encode_into(&mut foreign).unwrap();
        log[position..].fill(0);
        log[position..end].copy_from_slice(&foreign);
        overwrite(&log_file(dir.path(), 0), 0, &log);
        let store = open_small(dir.path());
        assert_eq!(bodies(&store, "t", 0, 0), ["first", "second", &"x".repeat(bytes)]);

        // A replica gets the same log, even if the master's log ends in the part.
        let copy = tempfile::tempdir().unwrap();
        let replica = open_small(copy.path());
        let mut receiver = Receiver::default();
        replica.follow();
        receiver.append(&replica, range(&store, 0, position as u64)).unwrap();
        assert_eq!(replica.appended_position(), last.start);
        receiver.finish(&replica).unwrap();
        receiver.append(&replica, range(&store, position as u64, end as u64)).unwrap();
        assert_eq!(common::queues(&replica), common::queues(&store));
    }
}

/// Any bytes of the first log file.
fn range(store: &Store, position: u64, end: u64) -> LogRange {
    let bytes = store.log_bytes(position, (end - position) as usize).unwrap();
    LogRange { position, file: store::LogFile { base: 0, bytes: FILE_BYTES }, bytes }
}

#[test]
fn a_range_of_the_log_never_ends_inside_a_group() {
    let dir = tempfile::tempdir().unwrap();
    let store = open_small(dir.path());
    let mut ends = Vec::new();
    for number in 0..30 {
        ends.push(send_at(&store, "single", 0, b"x", NOW).1.end);
        ends.push(group(&store, &vec![b'x'; 40 * number], b"").end);
    }
    assert!(store.appended_position() > 3 * FILE_BYTES);
    let check = |store: &Store| {
        for bytes_max in (1..5000).step_by(97) {
            let mut position = 0;
            while let Some(range) = store.log(position, bytes_max, Access::Blocking).unwrap() {
                position = range.end();
                assert!(ends.contains(&position), "{position} with {bytes_max}");
            }
            assert_eq!(position, store.appended_position());
        }
    };
    check(&store);
    drop(store);
    // The log is now read with system calls instead of through the mapping.
    check(&open_small(dir.path()));
}

#[test]
fn a_replica_appends_only_whole_groups_wherever_a_transfer_ends() {
    let (dir, last) = crashed(false, b"second", b"K\x01v\x02");
    let master = open_small(dir.path());
    let copy = tempfile::tempdir().unwrap();
    let replica = open_small(copy.path());
    replica.follow();
    replica.append_copied(&range(&master, 0, last.start)).unwrap();
    let mut record_ends = Vec::new();
    for end in last.start + 1..last.end {
        if Receiver::default().append(&replica, range(&master, last.start, end)).is_ok() {
            record_ends.push(end);
        }
        assert_eq!((groups(&replica), replica.appended_position()), (1, last.start), "{end}");
    }
    assert_eq!(record_ends.len(), 2, "only a range of whole records is valid");
    let mut receiver = Receiver::default();
    let mut position = last.start;
    for end in record_ends.into_iter().chain([last.end]) {
        assert_eq!(groups(&replica), 1);
        receiver.append(&replica, range(&master, position, end)).unwrap();
        position = end;
    }
    assert_eq!((groups(&replica), replica.appended_position()), (2, last.end));
}

#[test]
fn a_confirmation_inside_a_group_shows_nothing_of_it() {
    let a = tempfile::tempdir().unwrap();
    let b = tempfile::tempdir().unwrap();
    let master = open_small(a.path());
    let replica = open_small(b.path());
    master.wait_for_confirmation();
    replica.wait_for_confirmation();
    replica.follow();
    let end = group(&master, b"x", b"").end;
    replica.append_copied(&range(&master, 0, end)).unwrap();
    for store in [master, replica] {
        let queue = store.queue("state", 0).unwrap();
        assert_eq!(store.next_offset(queue), 1);
        assert!(store.appended_message(queue, 0, Access::Blocking).unwrap().is_some());
        assert!(store.appended_message(queue, 1, Access::Blocking).unwrap().is_none());
        for position in 0..end {
            assert_eq!((store.confirm(position).len(), groups(&store)), (0, 0), "{position}");
        }
        assert_eq!((store.confirm(end).len(), groups(&store)), (3, 1));
    }
}

#[test]
fn a_reader_that_sees_a_group_in_one_queue_finds_it_in_the_others() {
    let dir = tempfile::tempdir().unwrap();
    let store = Store::open(Config { segment_bytes: 64 << 20, ..config(dir.path()) }).unwrap();
    let queues: Vec<_> = (0..64).map(|queue_id| store.queue("t", queue_id).unwrap()).collect();
    std::thread::scope(|scope| {
        let writer = scope.spawn(|| {
            for _ in 0..1000 {
                let mut batch = Batch::new();
                for queue in &queues {
                    store.push(&mut batch, *queue, &message(b"x", &[])).unwrap();
                }
                batch.make_group(0);
                store.append(&mut batch, NOW).unwrap();
            }
        });
        while !writer.is_finished() {
            let seen = [0, 63, 0].map(|at| store.max_offset(queues[at]));
            assert!(seen.is_sorted(), "{seen:?}");
        }
    });
}

/// The append writes offsets into the properties of these records, after they were marked.
#[test]
fn a_group_with_light_queues_and_inner_batches_survives_a_crash() {
    let dir = tempfile::tempdir().unwrap();
    let config = |root: &Path| Config { light_queues: true, ..small(root) };
    let store = Store::open(config(dir.path())).unwrap();
    let queue = store.queue("t", 0).unwrap();
    let light = b"INNER_MULTI_DISPATCH\x01%LMQ%a\x02";
    let inner = format!("INNER_NUM\u{1}2\u{2}INNER_BASE\u{1}{}\u{2}", store::INNER_BASE_BLANK);
    let inner = [inner.as_bytes()];
    let sys_flag = protocol::record::sys_flag::INNER_BATCH;
    let mut joint = Batch::new();
    let mut batch = Batch::new();
    store.push(&mut batch, queue, &message(b"a", &[light])).unwrap();
    store.push(&mut batch, queue, &NewMessage { sys_flag, ..message(b"b", &inner) }).unwrap();
    batch.make_group(0);
    for _ in 0..2 {
        store.join(&mut joint, &batch).unwrap();
    }
    let end = store.append(&mut joint, NOW).unwrap().end;
    drop(store);
    let store = Store::open(config(dir.path())).unwrap();
    assert_eq!(store.appended_position(), end);
    assert_eq!(bodies(&store, "%LMQ%a", 0, 0), ["a", "a"]);
}
