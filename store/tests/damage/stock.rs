//! A store that a stock broker has used before, or uses next.

use store::Unit;

use super::*;

#[test]
fn what_only_a_stock_broker_s_queues_know_outlives_a_first_start_that_was_broken_off() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    for _ in 0..5 {
        send(&store, "gone", 0, b"x");
    }
    for _ in 0..20 {
        send(&store, "t", 0, &[b'x'; 10_000]);
    }
    store.close_for_stock(files(1000), |_| false).unwrap();
    drop(store);
    // As if it were a stock broker's: nothing of ours, and the oldest messages have expired.
    std::fs::remove_dir_all(dir.path().join("ferromq")).unwrap();
    std::fs::remove_file(log_file(dir.path(), 0)).unwrap();
    for start in 0..3 {
        let store = open(dir.path());
        let queue = store.queue("gone", 0).unwrap();
        let offsets = (store.min_offset(queue), store.max_offset(queue));
        assert_eq!(offsets, (5, 5), "start {start}");
        assert!(!dir.path().join("consumequeue").exists());
    }
    let store = open(dir.path());
    assert_eq!(send(&store, "gone", 0, b"x"), 5);
}

#[test]
fn a_stock_broker_believes_its_queues_only_when_all_of_them_are_there() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    let good = "%RETRY%group+topic.with$all";
    send(&store, good, 0, b"x");
    send(&store, "bad/topic", 0, b"x");
    store.close_for_stock(files(10), |_| false).unwrap_err();
    assert!(dir.path().join("abort").exists());
    assert!(!dir.path().join("consumequeue").exists());
    drop(store);
    let store = open(dir.path());
    store.delete_topic("bad/topic", NOW).unwrap();
    store.close_for_stock(StockFiles::of_bytes(200, 92), |topic| topic != good).unwrap();
    assert!(!dir.path().join("abort").exists());
    let first = format!("{:020}", 0);
    for (kind, topic, bytes) in
        [("consumequeue", good, 200), ("batchconsumequeue", store::SYSTEM_TOPIC, 92)]
    {
        let file = dir.path().join(kind).join(topic).join("0").join(&first);
        assert_eq!(std::fs::metadata(file).unwrap().len(), bytes, "{kind}");
    }
    assert!(!dir.path().join("consumequeue.new").exists());
}

#[test]
fn a_stock_queue_of_whole_batches_tells_its_end_too() {
    let dir = tempfile::tempdir().unwrap();
    let queue = dir.path().join("batchconsumequeue/gone/3");
    std::fs::create_dir_all(&queue).unwrap();
    let mut file = vec![0; 46 * 10];
    for (at, offset) in [(0, 40i64), (46, 45)] {
        file[at + 8..at + 12].copy_from_slice(&100i32.to_be_bytes());
        file[at + 28..at + 36].copy_from_slice(&offset.to_be_bytes());
        file[at + 36..at + 38].copy_from_slice(&5i16.to_be_bytes());
    }
    std::fs::write(queue.join(format!("{:020}", 460)), &file).unwrap();
    std::fs::write(queue.join(format!("{:020}", 920)), vec![0; 460]).unwrap();
    for _ in 0..2 {
        let store = open(dir.path());
        let queue = store.queue("gone", 3).unwrap();
        assert_eq!((store.min_offset(queue), store.max_offset(queue)), (50, 50));
        assert!(!dir.path().join("batchconsumequeue").exists());
    }
}

#[test]
fn what_another_broker_wrote_and_deleted_meanwhile_is_no_gap_to_be_bridged() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    for body in ["a", "b", "c"] {
        send(&store, "t", 0, body.as_bytes());
    }
    store.close().unwrap();
    let state = std::fs::read(dir.path().join("ferromq/state-0000000001")).unwrap();
    drop(store);
    let store = open(dir.path());
    for number in 3..23 {
        send(&store, "t", 0, format!("{number}{}", "x".repeat(9_998)).as_bytes());
    }
    store.flush().unwrap();
    drop(store);
    // The log went on without our state, and its oldest files are gone.
    std::fs::remove_dir_all(dir.path().join("ferromq")).unwrap();
    std::fs::create_dir(dir.path().join("ferromq")).unwrap();
    std::fs::write(dir.path().join("ferromq/state-0000000001"), state).unwrap();
    std::fs::remove_file(log_file(dir.path(), 0)).unwrap();
    std::fs::remove_file(log_file(dir.path(), 64 * 1024)).unwrap();
    for start in 0..3 {
        let store = open(dir.path());
        let queue = store.queue("t", 0).unwrap();
        let offsets = (store.min_offset(queue), store.max_offset(queue));
        assert_eq!(offsets, (15, 23), "start {start}");
        assert_eq!(bodies(&store, "t", 0, 15).len(), 8, "start {start}");
        common::checkpoint(&store);
        // Everything is built anew once; then the state file goes on.
        assert!(dir.path().join("ferromq/state-0000000002").exists(), "start {start}");
    }
}

#[test]
fn a_topic_another_broker_created_again_shows_all_its_messages() {
    // Without a stock broker's queues no offset is given twice.
    for (has_stock_queues, end) in [(true, 30), (false, 40)] {
        let dir = tempfile::tempdir().unwrap();
        let store = open(dir.path());
        for _ in 0..40 {
            send(&store, "t", 0, b"old");
        }
        store.close().unwrap();
        drop(store);
        let state_path = dir.path().join("ferromq/state-0000000001");
        let state = std::fs::read(&state_path).unwrap();
        let store = open(dir.path());
        store.delete_topic("t", NOW).unwrap();
        for _ in 0..30 {
            send(&store, "t", 0, &[b'x'; 10_000]);
        }
        store.close_for_stock(files(1000), |_| false).unwrap();
        drop(store);
        // The log went on without our state, and the deletion and what came next have expired.
        std::fs::remove_dir_all(dir.path().join("ferromq")).unwrap();
        std::fs::create_dir(dir.path().join("ferromq")).unwrap();
        std::fs::write(state_path, state).unwrap();
        std::fs::remove_file(log_file(dir.path(), 0)).unwrap();
        std::fs::remove_file(log_file(dir.path(), 64 * 1024)).unwrap();
        if !has_stock_queues {
            std::fs::remove_dir_all(dir.path().join("consumequeue")).unwrap();
        }
        for start in 0..3 {
            let store = open(dir.path());
            let queue = store.queue("t", 0).unwrap();
            let offsets = (store.min_offset(queue), store.max_offset(queue));
            assert_eq!(offsets, (12, end), "{has_stock_queues}, start {start}");
            assert_eq!(bodies(&store, "t", 0, 12).len(), 18, "{has_stock_queues}, start {start}");
            common::checkpoint(&store);
        }
    }
}

const FILE_BYTES: u64 = 64 * 1024;

/// The entries of an exported queue, with their offsets.
fn exported_units(root: &Path, topic: &str) -> Vec<(i64, Unit)> {
    let mut units = Vec::new();
    let dir = root.join("consumequeue").join(topic).join("0");
    store::each_unit(&dir, |offset, unit| {
        units.push((offset, unit));
        Ok(())
    })
    .unwrap();
    units
}

/// The positions that a stock broker reads for these entries. After an unreadable one, it skips the rest of that log file.
fn read_as_stock(units: &[(i64, Unit)]) -> Vec<u64> {
    let mut found = Vec::new();
    let mut skip_until = 0;
    for (_, Unit { position, size, .. }) in units {
        let file_end = (position / FILE_BYTES + 1) * FILE_BYTES;
        if *position < skip_until {
            continue;
        } else if position + u64::from(*size) > file_end {
            skip_until = file_end;
        } else {
            found.push(*position);
        }
    }
    found.dedup();
    found
}

#[test]
fn a_stock_broker_skips_no_message_after_a_gap() {
    // A message, a gap of three offsets, a new log file, and a purge of the whole queue.
    for (steps, repeated, is_purged_visible) in [
        ("mm", 0, false),
        ("mgm", 3, false),
        ("mgfm", 0, false),
        ("gm", 3, false),
        ("fgm", 0, false),
        ("mg", 0, false),
        ("mgf", 0, false),
        ("g", 0, false),
        ("fg", 0, false),
        ("mgmgfmgmg", 6, false),
        ("mmpm", 0, true),
        ("mmp", 0, true),
        ("mmpfm", 0, false),
        ("fmmp", 0, false),
    ] {
        let dir = tempfile::tempdir().unwrap();
        let store = open(dir.path());
        let queue = store.queue("t", 0).unwrap();
        let mut messages = Vec::new();
        for step in steps.chars() {
            match step {
                'm' => {
                    let (offset, appended) = send_at(&store, "t", 0, b"x", NOW);
                    messages.push((offset, appended.start));
                }
                'g' => store.unseal_at(queue, store.max_offset(queue) + 3).unwrap(),
                'f' => (0..2).for_each(|_| _ = send(&store, "other", 0, &[b'x'; 40_000])),
                _ => {
                    store.set_purged(queue, store.max_offset(queue));
                    messages.retain(|_| is_purged_visible);
                }
            }
        }
        let end = store.max_offset(queue);
        let exported = store.close_for_stock(files(1000), |_| false).unwrap();
        assert_eq!(exported.repeated.get("t").copied().unwrap_or(0), repeated, "{steps}");
        assert_eq!(exported.purged.contains("t"), is_purged_visible, "{steps}");
        let mut units = exported_units(dir.path(), "t");
        let last = units[units.len() - 1];
        let next = store.appended_position();
        assert_eq!(last.0 + 1, end, "{steps}");
        // The stock broker appends a message, unless its queue seems to be built further.
        assert!(last.1.position + u64::from(last.1.size) < next + 100, "{steps}");
        units.push((end, Unit { position: next, size: 100, tags_code: 0 }));
        messages.push((end, next));
        assert!(units.is_sorted_by_key(|(_, unit)| unit.position), "{steps}");
        for (index, (from, _)) in units.iter().enumerate() {
            let expected: Vec<u64> =
                messages.iter().filter(|it| it.0 >= *from).map(|it| it.1).collect();
            assert_eq!(read_as_stock(&units[index..]), expected, "{steps} from {from}");
        }
        drop(store);
        let store = open(dir.path());
        let compared = store.verify_against_stock_queues(&dir.path().join(store::STOCK_QUEUES));
        assert_eq!(compared.unwrap().differences, [], "{steps}");
        assert_eq!(send(&store, "t", 0, b"x"), end, "{steps}");
    }
}

#[test]
fn an_exported_queue_of_whole_batches_has_no_gaps_and_keeps_its_end() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    let [gaps, empty] = ["gaps", "empty"].map(|topic| store.queue(topic, 0).unwrap());
    for end in [40_001, 40_010] {
        send(&store, "gaps", 0, b"x");
        store.unseal_at(gaps, end).unwrap();
    }
    store.unseal_at(empty, 7).unwrap();
    let exported = store.close_for_stock(StockFiles::of_bytes(200, 460), |_| true).unwrap();
    assert_eq!(exported.repeated["gaps"], 2);
    let ranges = |topic: &str| -> Vec<(i64, i16)> {
        let file = dir.path().join(format!("batchconsumequeue/{topic}/0/{:020}", 0));
        let range = |entry: &[u8; 46]| {
            let offset = i64::from_be_bytes(entry[28..36].try_into().unwrap());
            (offset, i16::from_be_bytes([entry[36], entry[37]]))
        };
        let bytes = std::fs::read(file).unwrap();
        bytes.as_chunks().0.iter().map(range).filter(|it| it.1 > 0).collect()
    };
    assert_eq!(ranges("gaps"), [(0, 1), (1, 32_767), (32_768, 7233), (40_001, 1), (40_002, 8)]);
    assert_eq!(ranges("empty"), [(6, 1)]);
}
