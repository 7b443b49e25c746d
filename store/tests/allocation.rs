//! The disk space of the first log file, which is allocated in steps ahead of the log end.

#![cfg(target_os = "linux")]

use std::fs::{File, OpenOptions};
use std::io::Write;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use store::{Access, AppendError, Batch, Config, Disk, DiskSpace, Store};

use crate::common::{self, NOW, bodies, message, send};

const MIB: u64 = 1 << 20;
const RESERVE: u64 = 32 * MIB;
const STEP: u64 = 2 * MIB;
const DEFAULT_FILE: u64 = 1024 * MIB;

fn config(root: &Path, segment_bytes: u64) -> Config {
    Config { segment_bytes, ..common::config(root) }
}

fn log_file(root: &Path, base: u64) -> PathBuf {
    root.join("commitlog").join(format!("{base:020}"))
}

fn allocated(root: &Path, base: u64) -> u64 {
    log_file(root, base).metadata().unwrap().blocks() * 512
}

/// A batch with one message of almost 1 MiB.
fn large_batch(store: &Store) -> Batch {
    let mut batch = Batch::new();
    let body = vec![b'x'; 1_000_000];
    store.push(&mut batch, store.queue("t", 0).unwrap(), &message(&body, &[])).unwrap();
    batch
}

fn append_large(store: &Store, count: usize) {
    let mut batch = large_batch(store);
    for _ in 0..count {
        store.append(&mut batch, NOW).unwrap();
        store.flush().unwrap();
    }
}

#[track_caller]
fn assert_only_reserve_is_ahead(store: &Store) {
    let ahead = allocated(store.root(), 0) - store.appended_position();
    assert!((RESERVE..RESERVE + 2 * STEP).contains(&ahead), "{ahead}");
}

fn replicate(master: &Store, replica: &Store) {
    let next = || master.log(replica.appended_position(), 1 << 20, Access::Blocking).unwrap();
    while let Some(range) = next() {
        replica.append_copied(&range).unwrap();
    }
}

#[test]
fn a_nearly_empty_store_stays_small_through_restarts_and_crashes() {
    // tmpfs cannot zero a range, so recovery takes another path there.
    for parent in [std::env::temp_dir(), "/dev/shm".into()] {
        let dir = tempfile::tempdir_in(parent).unwrap();
        let disk = Disk::new(|_| Ok(DiskSpace { total_bytes: 1 << 40, available_bytes: 1 << 40 }));
        for start in 0..4 {
            let config = Config { disk: disk.clone(), ..config(dir.path(), DEFAULT_FILE) };
            let store = Store::open(config).unwrap();
            assert_only_reserve_is_ahead(&store);
            assert_eq!(log_file(dir.path(), 0).metadata().unwrap().len(), DEFAULT_FILE);

            assert_eq!(send(&store, "t", 0, b"x"), start);
            if start % 2 == 0 {
                store.close().unwrap();
            }
        }
    }
}

#[test]
fn the_reserve_moves_with_the_log_end_on_a_master_and_a_replica() {
    let dirs = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let [master, replica] =
        dirs.each_ref().map(|dir| Store::open(config(dir.path(), DEFAULT_FILE)).unwrap());
    replica.follow();

    for _ in 0..8 {
        append_large(&master, 1);
        replicate(&master, &replica);
        assert_only_reserve_is_ahead(&master);
        assert_only_reserve_is_ahead(&replica);
    }
}

#[test]
fn the_next_file_is_created_after_the_first_is_allocated_and_gets_all_its_blocks() {
    const FILE: u64 = 80 * MIB;
    let dir = tempfile::tempdir().unwrap();
    let store = Store::open(config(dir.path(), FILE)).unwrap();

    append_large(&store, 45);
    assert!(allocated(dir.path(), 0) < FILE && !log_file(dir.path(), FILE).exists());

    append_large(&store, 40);
    store.close().unwrap();
    assert!(allocated(dir.path(), 0) >= FILE && allocated(dir.path(), FILE) >= FILE);
}

#[test]
fn a_file_that_was_allocated_at_once_keeps_its_blocks() {
    const FILE: u64 = 65 * MIB;
    let dir = tempfile::tempdir().unwrap();
    send(&Store::open(config(dir.path(), FILE)).unwrap(), "t", 0, b"kept");
    let file = OpenOptions::new().write(true).open(log_file(dir.path(), 0)).unwrap();
    machine::file::reserve(&file, FILE).unwrap();

    let store = Store::open(config(dir.path(), FILE)).unwrap();
    assert!(allocated(dir.path(), 0) >= FILE);
    assert_eq!(bodies(&store, "t", 0, 0), ["kept"]);
}

#[test]
fn recovery_also_erases_data_beyond_the_reserve() {
    let dir = tempfile::tempdir().unwrap();
    send(&Store::open(config(dir.path(), DEFAULT_FILE)).unwrap(), "t", 0, b"kept");
    // A power loss can keep a later write and lose the allocations before it.
    let file = OpenOptions::new().read(true).write(true).open(log_file(dir.path(), 0)).unwrap();
    file.write_all_at(b"stale", 2 * RESERVE).unwrap();

    let store = Store::open(config(dir.path(), DEFAULT_FILE)).unwrap();
    let mut found = [1; 5];
    file.read_exact_at(&mut found, 2 * RESERVE).unwrap();
    assert_eq!(found, [0; 5]);
    assert_only_reserve_is_ahead(&store);
}

#[test]
fn the_room_for_own_records_is_the_reserve_and_the_spare_space_of_the_disk() {
    let dir = tempfile::tempdir().unwrap();
    let available = Arc::new(AtomicU64::new(0));
    let probe = available.clone();
    let disk = Disk::new(move |_| {
        Ok(DiskSpace { total_bytes: 1 << 40, available_bytes: probe.load(Ordering::SeqCst) })
    });
    let store = Store::open(Config { disk, ..config(dir.path(), DEFAULT_FILE) }).unwrap();

    for (available_mib, room_mib) in [(0, 32), (64, 32), (164, 132), (1500, 1024), (5000, 1024)] {
        available.store(available_mib * MIB, Ordering::SeqCst);
        store.observe_disk();
        assert_eq!(store.own_room().div_ceil(MIB), room_mib, "{available_mib}");
    }
}

#[test]
fn a_disk_smaller_than_a_log_file_takes_messages_and_keeps_the_reserve() {
    const NAME: &str =
        "allocation::a_disk_smaller_than_a_log_file_takes_messages_and_keeps_the_reserve";
    if let Some(disk) = std::env::var_os("SMALL_DISK") {
        return fill_small_disk(Path::new(&disk));
    }

    let dir = tempfile::tempdir().unwrap();
    let script =
        "mount -t tmpfs -o size=256m small \"$SMALL_DISK\" && echo mounted && exec \"$0\" \"$@\"";
    let output = Command::new("unshare")
        .args(["-rm", "sh", "-c", script])
        .arg(std::env::current_exe().unwrap())
        .args(["--exact", NAME, "--nocapture"])
        .env("SMALL_DISK", dir.path())
        .output();
    let Some(output) = output.ok().filter(|output| output.stdout.starts_with(b"mounted")) else {
        return println!("skipped, because the test needs user and mount namespaces");
    };

    let printed = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert!(output.status.success() && printed.contains("1 passed"), "{printed}");
}

fn fill_small_disk(disk: &Path) {
    let root = disk.join("store");
    let open = || Store::open(config(&root, DEFAULT_FILE)).unwrap();
    let store = open();
    let mut batch = large_batch(&store);
    let mut stored = 0;
    let mut append_until_refused = |store: &Store| loop {
        match store.append(&mut batch, NOW) {
            Ok(_) => stored += 1,
            Err(error @ AppendError::DiskFull { .. }) => break error.to_string(),
            Err(error) => panic!("{error}"),
        }
        store.flush().unwrap();
        store.observe_disk();
    };

    // Another program takes all free space before the disk is measured again.
    let filler = disk.join("filler");
    let fill = || {
        let mut file = File::options().create(true).append(true).open(&filler).unwrap();
        while file.write_all(&[1; 4096]).is_ok() {}
    };
    fill();
    append_until_refused(&store);
    assert_only_reserve_is_ahead(&store);

    // The disk monitor stops the appends, with 64 MiB free.
    std::fs::remove_file(&filler).unwrap();
    store.observe_disk();
    let refusal = append_until_refused(&store);
    assert!(refusal.contains("mappedFileSizeCommitLog"), "{refusal}");
    assert!(store.appended_position() > 150 * MIB, "{}", store.appended_position());

    // The reserve survives a crash on a disk without a free block, and takes the broker's own records.
    drop(store);
    fill();
    let store = open();
    let mut batch = large_batch(&store);
    let mut own = 0;
    while store.append_own(&mut batch, NOW).is_ok() {
        store.flush().unwrap();
        own += 1;
    }
    assert!(own >= RESERVE / MIB, "{own}");
    assert_eq!(bodies(&store, "t", 0, 0).len() as u64, stored + own);
}
