//! A power loss while several log files are unflushed keeps a prefix of the log, and only whole groups.

use std::time::Duration;

use store::{Cleaning, Flush};

use super::groups::{FILE_BYTES, group, groups, open_small, small};
use super::*;

const GROUPS: i64 = 14;
const NEVER: Flush = Flush::Async { interval: Duration::from_secs(3600), bytes: u64::MAX };

fn copy_tree(from: &Path, to: &Path) {
    std::fs::create_dir_all(to).unwrap();
    for name in list(from) {
        if from.join(&name).is_dir() {
            copy_tree(&from.join(&name), &to.join(&name));
        } else if let Err(error) = std::fs::copy(from.join(&name), to.join(&name)) {
            assert_eq!(error.kind(), std::io::ErrorKind::NotFound);
        }
    }
}

/// An open store with groups in three log files, of which the first `flushed` groups are durable, and each group's end.
fn unflushed(root: &Path, flushed: i64, checkpoint: bool) -> (Arc<Store>, Vec<u64>) {
    let store = Store::open(Config { flush: NEVER, ..small(root) }).unwrap();
    let mut ends = Vec::new();
    for number in 1..=GROUPS {
        ends.push(group(&store, &[b'x'; 900], b"").end);
        if number == flushed {
            store.flush().unwrap();
            if checkpoint {
                common::checkpoint(&store);
            }
        }
    }
    assert_eq!(store.last_file().base, 2 * FILE_BYTES);
    assert_eq!(store.durable_position(), ends[flushed as usize - 1], "no append has flushed");
    (store, ends)
}

/// Opens a copy of the running store after `lose` has changed it.
fn after(root: &Path, lose: impl FnOnce(&Path)) -> (Arc<Store>, tempfile::TempDir) {
    let copy = tempfile::tempdir().unwrap();
    copy_tree(root, copy.path());
    lose(copy.path());
    (open_small(copy.path()), copy)
}

#[test]
fn a_kill_loses_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let _running = unflushed(dir.path(), 1, true);
    assert_eq!(groups(&after(dir.path(), |_| ()).0), GROUPS);
}

#[test]
fn the_log_ends_before_a_lost_sector_although_later_files_survive() {
    for checkpoint in [true, false] {
        let dir = tempfile::tempdir().unwrap();
        let (_running, ends) = unflushed(dir.path(), 1, checkpoint);
        let is_written = |at: &u64| ends.iter().any(|end| (end - 2900..*end).contains(at));
        let sectors = (ends[0].next_multiple_of(512)..2 * FILE_BYTES).step_by(3 * 512);
        for sector in sectors.filter(is_written) {
            let base = sector - sector % FILE_BYTES;
            let at = sector % FILE_BYTES;
            let (store, copy) =
                after(dir.path(), |it| overwrite(&log_file(it, base), at, &[0; 512]));
            let whole = ends.partition_point(|end| *end <= sector) as i64;
            assert_eq!(groups(&store), whole, "{sector}");
            assert!(!log_file(copy.path(), 2 * FILE_BYTES).exists(), "{sector}");
            group(&store, b"later", b"");
            drop(store);
            assert_eq!(groups(&open_small(copy.path())), whole + 1, "{sector}");
        }
    }
}

#[test]
fn the_log_ends_before_a_new_file_that_is_missing_or_empty() {
    let dir = tempfile::tempdir().unwrap();
    let (_running, ends) = unflushed(dir.path(), 1, true);
    let losses: [fn(&Path); 2] = [
        |root| std::fs::remove_file(log_file(root, FILE_BYTES)).unwrap(),
        |root| std::fs::write(log_file(root, FILE_BYTES), b"").unwrap(),
    ];
    for lose in losses {
        let (store, copy) = after(dir.path(), lose);
        assert_eq!(groups(&store), ends.partition_point(|end| *end <= FILE_BYTES) as i64);
        assert_eq!(list(&copy.path().join("commitlog.cut")).len(), 1);
        group(&store, b"later", b"");
    }
}

#[test]
fn a_defect_in_a_flushed_file_is_damage_and_does_not_end_the_log() {
    let dir = tempfile::tempdir().unwrap();
    let (_running, ends) = unflushed(dir.path(), 7, false);
    let flip = |root: &Path| overwrite(&log_file(root, 0), ends[1] - 100, b"y");
    assert_eq!(groups(&after(dir.path(), flip).0), GROUPS);
}

#[test]
fn the_abort_file_of_other_software_leaves_earlier_files_trusted() {
    let dir = tempfile::tempdir().unwrap();
    let (_running, ends) = unflushed(dir.path(), 1, false);
    let (store, _copy) = after(dir.path(), |root| {
        overwrite(&log_file(root, 0), ends[1] - 100, b"y");
        std::fs::write(root.join("abort"), "4711").unwrap();
    });
    assert_eq!(groups(&store), GROUPS);
}

#[test]
fn a_replica_begins_the_next_file_without_a_flush() {
    let a = tempfile::tempdir().unwrap();
    let b = tempfile::tempdir().unwrap();
    let (master, ends) = unflushed(a.path(), 1, false);
    let replica = Store::open(Config { flush: NEVER, ..small(b.path()) }).unwrap();
    replica.follow();
    while let Some(range) = master.log(replica.appended_position(), 1, Access::Blocking).unwrap() {
        replica.append_copied(&range).unwrap();
    }
    assert_eq!((groups(&replica), replica.durable_position()), (GROUPS, 0));
    let lose = |root: &Path| overwrite(&log_file(root, 0), ends[1], &[0; 512]);
    assert_eq!(groups(&after(b.path(), lose).0), 2);
}

#[test]
fn the_copies_that_release_a_file_are_durable_before_it_is_deleted() {
    let dir = tempfile::tempdir().unwrap();
    let (store, ends) = unflushed(dir.path(), 7, true);
    let _hold = store.hold(ends[6]);
    assert_eq!(store.delete_expired(Cleaning::Manual, NOW + (1 << 40)).unwrap().files, 1);
    assert_eq!(store.durable_position(), store.appended_position());
}

#[test]
fn internal_state_is_accepted_up_to_twice_the_limit_of_unflushed_bytes() {
    let dir = tempfile::tempdir().unwrap();
    let config = Config { flush: NEVER, unsynced_bytes_max: 2500, ..small(dir.path()) };
    let store = Store::open(config).unwrap();
    let mut batch = Batch::new();
    store.push(&mut batch, store.queue("t", 0).unwrap(), &message(&[0; 950], &[])).unwrap();
    let messages = (0..9).filter(|_| store.append(&mut batch, NOW).is_ok()).count();
    let own = (0..9).filter(|_| store.append_own(&mut batch, NOW).is_ok()).count();
    assert_eq!((messages, own), (3, 2));
}
