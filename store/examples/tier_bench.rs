//! Benchmarks tiered storage: moving log files to a directory, reading old messages back, and the effect on sends.
//!
//! `cargo run --release -p store --example tier_bench [DIRECTORY] [MIB]`
#![allow(clippy::print_stdout, reason = "a program that prints")]
#![allow(clippy::disallowed_methods, reason = "a program that measures time")]

use std::net::SocketAddr;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use store::tier::{Directory, ObjectInfo, Remote, RemoteError, Settings, SingleBroker, Upload};
use store::{
    Access, All, Batch, Cleaning, Clock, Config, Flush, Limits, NewMessage, Status, Store,
};

const BODY: usize = 1024;
const START_MS: i64 = 1_700_000_000_000;
/// When everything local has expired, and nothing in the archive.
const LATER_MS: i64 = START_MS + 100 * 3_600_000;
const QUEUES: i32 = 4;
const READERS: i32 = 8;
const REQUEST: Duration = Duration::from_millis(30);
const SENDS: usize = 20_000;

fn main() {
    let mut args = std::env::args().skip(1);
    let parent = args.next().unwrap_or_else(|| ".".into());
    let mib: usize = args.next().and_then(|mib| mib.parse().ok()).unwrap_or(1024);
    let dir = tempfile::tempdir_in(parent).expect("a directory to write to");
    let local = one_topic(&dir.path().join("local"), mib, false);
    let remote = one_topic(&dir.path().join("tiered"), mib, true);
    println!("old from the archive / from the local disk: {:.0} %", remote / local * 100.0);
    from_afar(&dir.path().join("tiered"));
    many_topics(&dir.path().join("many"), mib);
    let without = sends(&dir.path().join("without"), mib, false);
    let with = sends(&dir.path().join("with"), mib, true);
    println!("p99 of sends with / without uploads and {READERS} readers: {:.2}", with / without);
}

fn open(root: &Path, tiered: bool) -> Arc<Store> {
    open_with(root, tiered.then(|| Arc::new(Directory::new(root.join("archive"))) as _))
}

fn open_with(root: &Path, remote: Option<Arc<dyn Remote>>) -> Arc<Store> {
    let started = Instant::now();
    let clock = Clock::new(|| START_MS, move || started.elapsed().as_nanos() as u64);
    let mut config = Config::new(root, clock);
    config.segment_bytes = 64 << 20;
    config.flush = Flush::ASYNC;
    config.unsynced_bytes_max = 4 << 30;
    // Old messages are not taken to be in memory.
    config.hot_bytes_max = 1 << 20;
    let settings = |remote| Settings {
        reserved_ms: i64::MAX / 2,
        ..Settings::new(remote, Arc::new(SingleBroker))
    };
    config.tier = remote.map(settings);
    Store::open(config).expect("a store")
}

fn push(store: &Store, batch: &mut Batch, topic: &str, queue_id: i32) {
    let host = SocketAddr::from(([127, 0, 0, 1], 1));
    let message = NewMessage {
        properties: &[b"UNIQ_KEY\x01C0A8010100000000000000000000\x02"],
        ..NewMessage::plain(host, START_MS, &[b'x'; BODY])
    };
    let queue = store.queue(topic, queue_id).expect("a queue");
    store.push(batch, queue, &message).expect("a message that fits");
}

fn fill(store: &Store, mib: usize, topic: impl Fn(usize) -> String, queues: i32) {
    let mut number = 0;
    while number * BODY < mib << 20 {
        let mut batch = Batch::new();
        for _ in 0..64 {
            push(store, &mut batch, &topic(number), number as i32 % queues);
            number += 1;
        }
        store.append(&mut batch, START_MS).expect("room");
    }
}

/// Moves all closed log files and deletes them here.
fn move_away(store: &Store) {
    store.flush().expect("a disk that works");
    while store.tier_stats().is_some_and(|stats| stats.waiting_files > 0) {
        std::thread::sleep(Duration::from_millis(20));
    }
    while store.delete_expired(Cleaning::Manual, LATER_MS).is_ok_and(|cleaned| cleaned.files > 0) {}
}

/// Reads a queue to its end; bytes.
fn read(store: &Store, topic: &str, queue_id: i32) -> u64 {
    let queue = store.queue(topic, queue_id).expect("a queue");
    let limits = Limits { messages: 32, bytes: 256 << 10, scan: 4096 };
    let mut offset = 0;
    let mut bytes = 0;
    loop {
        let mut read = store.read(queue, offset, limits, Access::Cached, All).expect("a read");
        if read.status == Status::Cold {
            read = store.read(queue, offset, limits, Access::Blocking, All).expect("a read");
        }
        if matches!(read.status, Status::AtEnd | Status::Empty) {
            return bytes;
        }
        bytes += read.bytes as u64;
        offset = read.next_offset;
    }
}

/// MiB a second.
fn one_topic(root: &Path, mib: usize, tiered: bool) -> f64 {
    let store = open(root, tiered);
    fill(&store, mib, |_| "one".into(), QUEUES);
    if tiered {
        let before = cpu();
        let started = Instant::now();
        move_away(&store);
        let moved =
            store.tier_stats().expect("it has one").uploaded_bytes as f64 / f64::from(1 << 30);
        println!(
            "moving the rest of {moved:.2} GiB, read back included: {:.1} s, {:.2} s of CPU (see the whole below)",
            started.elapsed().as_secs_f64(),
            cpu() - before
        );
        let whole = upload_cpu();
        println!("the uploading thread: {:.2} s of CPU a GiB", whole / moved);
    } else {
        store.flush().expect("a disk that works");
    }
    let started = Instant::now();
    let bytes: u64 = (0..QUEUES).map(|queue_id| read(&store, "one", queue_id)).sum();
    let speed = bytes as f64 / f64::from(1 << 20) / started.elapsed().as_secs_f64();
    println!(
        "reading one topic, {}: {speed:.0} MiB/s",
        if tiered { "archive" } else { "local disk" }
    );
    if let Some(stats) = store.tier_stats() {
        println!("  {} requests, {} objects", stats.downloads, stats.objects);
    }
    store.close().expect("a clean end");
    speed
}

/// A directory whose reads take as long as those of a cloud.
#[derive(Debug)]
struct Far(Directory);

impl Remote for Far {
    fn create(&self, name: &str, bytes: &[u8]) -> Result<(), RemoteError> {
        self.0.create(name, bytes)
    }

    fn upload(&self, name: &str) -> Result<Box<dyn Upload>, RemoteError> {
        self.0.upload(name)
    }

    fn read(&self, name: &str, range: Option<Range<u64>>) -> Result<Bytes, RemoteError> {
        std::thread::sleep(REQUEST);
        self.0.read(name, range)
    }

    fn list(&self, folder: &str) -> Result<Vec<ObjectInfo>, RemoteError> {
        self.0.list(folder)
    }

    fn delete(&self, name: &str) -> Result<(), RemoteError> {
        self.0.delete(name)
    }

    fn location(&self) -> String {
        self.0.location()
    }
}

/// Reads what `one_topic` has left there.
fn from_afar(root: &Path) {
    let store = open_with(root, Some(Arc::new(Far(Directory::new(root.join("archive"))))));
    let started = Instant::now();
    for queue_id in 0..QUEUES {
        read(&store, "one", queue_id);
    }
    let mib = store.tier_stats().expect("it has one").downloaded_bytes as f64 / f64::from(1 << 20);
    println!("with {REQUEST:?} a request: {:.0} MiB/s", mib / started.elapsed().as_secs_f64());
    store.close().expect("a clean end");
}

fn many_topics(root: &Path, mib: usize) {
    const TOPICS: usize = 10_000;
    let store = open(root, true);
    fill(&store, mib, |number| format!("topic-{}", number / 8 % TOPICS), 8);
    move_away(&store);
    let before = store.tier_stats().expect("it has one");
    let bytes: u64 = (0..8).map(|queue_id| read(&store, "topic-77", queue_id)).sum();
    let after = store.tier_stats().expect("it has one");
    println!(
        "one topic of {TOPICS}: {bytes} bytes, {} were moved ({:.2} times), {} requests for {} objects",
        after.downloaded_bytes - before.downloaded_bytes,
        (after.downloaded_bytes - before.downloaded_bytes) as f64 / bytes as f64,
        after.downloads - before.downloads,
        after.objects
    );
    store.close().expect("a clean end");
}

/// The 99th percentile of appends, in µs, one every 500 µs.
fn sends(root: &Path, mib: usize, busy: bool) -> f64 {
    let store = open(root, busy);
    fill(&store, mib / 2, |_| "old".into(), READERS);
    if busy {
        move_away(&store);
        // These are uploaded meanwhile.
        fill(&store, mib / 2, |_| "next".into(), QUEUES);
    }
    let stop = AtomicBool::new(false);
    let mut took = Vec::with_capacity(SENDS);
    std::thread::scope(|scope| {
        for queue_id in (0..READERS).filter(|_| busy) {
            let store = &store;
            let stop = &stop;
            scope.spawn(move || {
                while !stop.load(Ordering::Relaxed) {
                    read(store, "old", queue_id);
                }
            });
        }
        for _ in 0..SENDS {
            let started = Instant::now();
            let mut batch = Batch::new();
            push(&store, &mut batch, "new", 0);
            store.append(&mut batch, START_MS).expect("room");
            took.push(started.elapsed());
            std::thread::sleep(Duration::from_micros(500).saturating_sub(started.elapsed()));
        }
        stop.store(true, Ordering::Relaxed);
    });
    took.sort_unstable();
    let p99 = took[took.len() * 99 / 100].as_secs_f64() * 1e6;
    println!("p99 of sends{}: {p99:.0} µs", if busy { " while uploading and reading" } else { "" });
    store.close().expect("a clean end");
    p99
}

/// CPU time of this process in seconds.
fn cpu() -> f64 {
    ticks("/proc/self/stat")
}

/// The same of the thread that uploads.
fn upload_cpu() -> f64 {
    let threads = std::fs::read_dir("/proc/self/task").expect("Linux");
    let threads = threads.filter_map(Result::ok).map(|thread| thread.path());
    let of_tier = threads.filter(|thread| {
        std::fs::read_to_string(thread.join("comm")).is_ok_and(|name| name.trim() == "store-tier")
    });
    of_tier.map(|thread| ticks(&thread.join("stat").display().to_string())).sum()
}

fn ticks(path: &str) -> f64 {
    let text = std::fs::read_to_string(path).unwrap_or_default();
    let rest = text.rsplit(") ").next().unwrap_or_default();
    let fields: Vec<f64> =
        rest.split(' ').skip(11).take(2).filter_map(|t| t.parse().ok()).collect();
    fields.iter().sum::<f64>() / 100.0
}
