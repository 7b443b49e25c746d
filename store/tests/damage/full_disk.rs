//! A disk that is full or refuses a write.

use super::*;

#[test]
fn appends_stop_when_the_disk_is_full_and_go_on_by_themselves() {
    let dir = tempfile::tempdir().unwrap();
    let available = Arc::new(AtomicU64::new(500 << 20));
    let probe = available.clone();
    let disk = store::Disk::new(move |_| {
        Ok(DiskSpace { total_bytes: 1000 << 20, available_bytes: probe.load(Ordering::SeqCst) })
    });
    let store = Store::open(Config { disk, ..config(dir.path()) }).unwrap();
    send(&store, "t", 0, b"before");
    available.store(90 << 20, Ordering::SeqCst);
    store.observe_disk();
    let mut batch = Batch::new();
    let queue = store.queue("t", 0).unwrap();
    store.push(&mut batch, queue, &message(b"refused", &[])).unwrap();
    let error = store.append(&mut batch, NOW).unwrap_err();
    assert!(matches!(error, AppendError::DiskFull { used_percent: 91, .. }), "{error}");
    assert!(store.stats().disk_full);
    assert_eq!(bodies(&store, "t", 0, 0), ["before"]);
    available.store(500 << 20, Ordering::SeqCst);
    store.observe_disk();
    store.append(&mut batch, NOW).unwrap();
    assert_eq!(bodies(&store, "t", 0, 0), ["before", "refused"]);
}

#[test]
fn the_disk_of_what_is_derived_may_be_full_alone() {
    let dir = tempfile::tempdir().unwrap();
    let of_log = dir.path().join("commitlog");
    let full = Arc::new(AtomicBool::new(true));
    let probe = full.clone();
    let disk = store::Disk::new(move |path| {
        let is_full = path != of_log && probe.load(Ordering::SeqCst);
        let available_bytes = if is_full { 10 << 20 } else { 500 << 20 };
        Ok(DiskSpace { total_bytes: 1000 << 20, available_bytes })
    });
    let store = Store::open(Config { disk, ..config(dir.path()) }).unwrap();
    let mut batch = Batch::new();
    let queue = store.queue("t", 0).unwrap();
    store.push(&mut batch, queue, &message(b"x", &[])).unwrap();
    let error = store.append(&mut batch, NOW).unwrap_err();
    assert!(matches!(error, AppendError::DiskFull { used_percent: 99, .. }), "{error}");
    assert_eq!(store.stats().room.unwrap().available_bytes, 500 << 20, "that of the log");
    full.store(false, Ordering::SeqCst);
    store.observe_disk();
    store.append(&mut batch, NOW).unwrap();
}

/// No file grows beyond a log file in the process this runs in, started by the test below.
#[test]
#[ignore = "a part of the next test"]
fn opens_where_files_do_not_grow() {
    let Ok(root) = std::env::var("STORE_ROOT") else { return };
    let root = Path::new(&root);
    let config = Config { queue_tail_bytes_max: 1_000, ..config(root) };
    let store = Store::open(config).unwrap();
    assert!(store.checkpoint().is_err(), "there is room");
    assert_eq!(bodies(&store, "t", 0, 0).len(), 5_000);
}

#[test]
fn a_store_opens_though_there_is_no_room_for_what_is_derived() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    common::checkpoint(&store);
    for _ in 0..5_000 {
        send(&store, "t", 0, b"x");
    }
    store.flush().unwrap();
    drop(store);
    // In units of 512 bytes; a process that ignores the signal gets an error instead.
    let limited = "trap '' XFSZ; ulimit -f 128; exec timeout 120 \"$0\" \"$@\"";
    let output = Command::new("sh")
        .args(["-c", limited])
        .arg(std::env::current_exe().unwrap())
        .args([
            "--exact",
            "damage::full_disk::opens_where_files_do_not_grow",
            "--ignored",
            "--nocapture",
        ])
        .env("STORE_ROOT", dir.path())
        .output()
        .unwrap();
    let told = [output.stdout, output.stderr].concat();
    let told = String::from_utf8_lossy(&told);
    assert!(output.status.success() && told.contains("1 passed"), "{told}");
}

#[test]
fn what_cannot_be_written_down_does_not_fill_the_memory() {
    let dir = tempfile::tempdir().unwrap();
    let store = Store::open(Config { key_items_max: 10, ..config(dir.path()) }).unwrap();
    // The file of the next checkpoint cannot be made: its name is taken by a directory.
    let next = dir.path().join("ferromq/state-0000000001.new");
    std::fs::create_dir(&next).unwrap();
    let queue = store.queue("t", 0).unwrap();
    let mut batch = Batch::new();
    store.push(&mut batch, queue, &message(b"x", &[b"KEYS\x01k\x02"])).unwrap();
    let mut taken = 0;
    let error = loop {
        match store.append(&mut batch, NOW) {
            Ok(_) => taken += 1,
            Err(error) => break error,
        }
        assert!(store.checkpoint().is_err());
        store.observe_disk();
    };
    assert!(matches!(error, AppendError::Unwritten { .. }), "{error}");
    assert!((10..200).contains(&taken), "{taken}");
    store.append_own(&mut batch, NOW).unwrap();
    std::fs::remove_dir(&next).unwrap();
    // The first writes down what there is, the second brings it out of memory.
    common::checkpoint(&store);
    common::checkpoint(&store);
    store.observe_disk();
    store.append(&mut batch, NOW).unwrap();
    assert_eq!(bodies(&store, "t", 0, 0).len(), taken + 2);
}

#[test]
fn a_write_the_file_system_refuses_leaves_no_trace() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    send(&store, "t", 0, b"kept");
    // The next log file cannot be made: its name is taken by a directory.
    let next = log_file(dir.path(), 64 * 1024);
    std::fs::create_dir(&next).unwrap();
    let queue = store.queue("t", 0).unwrap();
    let mut batch = Batch::new();
    store.push(&mut batch, queue, &message(&[b'x'; 60_000], &[])).unwrap();
    store.append(&mut batch, NOW).unwrap();
    let before = store.appended_position();
    assert!(matches!(store.append(&mut batch, NOW), Err(AppendError::Write(_))));
    assert_eq!((store.max_offset(queue), store.appended_position()), (2, before));
    std::fs::remove_dir(&next).unwrap();
    store.append(&mut batch, NOW).unwrap();
    assert_eq!(store.max_offset(queue), 3);
    assert_eq!(read(&store, "t", 0, 2).status, Status::Found);
    assert!(store.message_at(before, Access::Blocking).unwrap().is_none(), "that is the blank");
}
