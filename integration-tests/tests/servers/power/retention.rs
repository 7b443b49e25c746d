//! Power cuts while kept files are written, rewritten and deleted. Needs root.

use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::fs::DirEntryExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use integration_tests::ask;
use integration_tests::cluster::{PATIENCE, Standalone, a_moment, wait_until};
use integration_tests::image::{FileSystem, Image, freeze};
use integration_tests::retention::{self, WEEK};
use integration_tests::wire::Wire;
use protocol::request::RequestCode;
use remoting::clock;

const FILE_BYTES: u64 = 256 << 10;
/// This topic never expires.
const LEDGER: (&str, usize) = ("ledger", 200);
/// This topic has most of each kept file.
const SESSIONS: (&str, usize) = ("sessions", 4000);
/// This topic has most of each log file.
const NOISE: (&str, usize) = ("noise", 20_000);
/// The microseconds from the first change of the kept files to the cut.
const DELAYS: [u64; 4] = [0, 500, 2000, 10_000];

#[test]
#[ignore = "needs root and loop devices"]
fn kept_messages_survive_power_cuts_and_expired_ones_do_not_return() {
    let name = "kept_messages_survive_power_cuts_and_expired_ones_do_not_return";
    let Some(scratch) = super::isolated(name) else { return };
    let disk = Image::create(&scratch, "disk", FileSystem::Ext4).unwrap();
    let mut machine = Machine::new(&disk);

    for delay in DELAYS.map(Duration::from_micros) {
        println!("{delay:?}: kept files are written");
        machine.fill(&[LEDGER, SESSIONS, NOISE]);
        machine.cut_during_expiry(NOISE.0, delay);

        println!("{delay:?}: kept files are rewritten");
        machine.keep(&[LEDGER, SESSIONS, NOISE]);
        machine.cut_during_expiry(SESSIONS.0, delay);

        println!("{delay:?}: kept files are deleted");
        machine.keep(&[SESSIONS, NOISE]);
        machine.cut_during_expiry(SESSIONS.0, delay);
    }
}

/// The messages that a queue must have.
#[derive(Debug, Default)]
struct Queue {
    /// The messages before this offset have expired.
    start: i64,
    bodies: BTreeMap<i64, String>,
}

struct Machine<'a> {
    disk: &'a Image,
    server: Standalone,
    wire: Wire,
    flush: &'static str,
    queues: BTreeMap<&'static str, Queue>,
}

impl<'a> Machine<'a> {
    fn new(disk: &'a Image) -> Self {
        let flush = "SYNC_FLUSH";
        let server = start(disk, flush);
        let mut wire = Wire::connect(server.broker).unwrap();

        let mut queues = BTreeMap::new();
        for (topic, _) in [LEDGER, SESSIONS, NOISE] {
            retention::set(&mut wire, topic, 1, WEEK).unwrap();
            queues.insert(topic, Queue::default());
        }
        Self { disk, server, wire, flush, queues }
    }

    /// Writes about four log files. The next change of a topic makes them durable in both flush modes.
    fn fill(&mut self, topics: &[(&'static str, usize)]) {
        for &(topic, bytes) in std::iter::repeat_n(topics, 45).flatten() {
            let body = unique_body(bytes);
            let offset = retention::send(&mut self.wire, topic, &body).unwrap();
            self.queue(topic).bodies.insert(offset, body);
        }
    }

    /// Writes log files, and waits until their messages are in kept files.
    fn keep(&mut self, topics: &[(&'static str, usize)]) {
        self.fill(topics);
        let end = ask::status(&mut self.wire, "commitLogMaxOffset").unwrap();

        self.expire(NOISE.0);
        wait_until("the deletion of the closed log files", || {
            self.wire.ask_plain(RequestCode::DeleteExpiredCommitLog, Vec::new()).unwrap();
            ask::status(&mut self.wire, "commitLogMinOffset").unwrap() + FILE_BYTES > end
        });
    }

    /// Lets all messages of a topic expire. The second change makes the purge durable, and prevents another one.
    fn expire(&mut self, topic: &'static str) {
        retention::set(&mut self.wire, topic, 1, "+retention.ms=1").unwrap();
        let offsets = wait_until("the expiry", || {
            Some(retention::offsets(&mut self.wire, topic).unwrap())
                .filter(|range| range.is_empty())
        });

        retention::set(&mut self.wire, topic, 1, WEEK).unwrap();
        *self.queue(topic) = Queue { start: offsets.end, bodies: BTreeMap::new() };
    }

    /// Cuts the power while the broker frees the space of a topic, and starts it again in the other flush mode.
    fn cut_during_expiry(&mut self, topic: &'static str, delay: Duration) {
        let folder = self.disk.path().join("data/store/kept");
        let before = files(&folder);
        self.expire(topic);

        let mut cleaner = Wire::connect(self.server.broker).unwrap();
        let producer = Wire::connect(self.server.broker).unwrap();
        let producer = std::thread::spawn(move || produce(producer));
        let cleaner = std::thread::spawn(move || {
            while cleaner.ask_plain(RequestCode::DeleteExpiredCommitLog, Vec::new()).is_ok() {}
        });

        // A pause between two looks would miss the change.
        let started = clock::instant();
        while files(&folder) == before {
            assert!(started.elapsed() < PATIENCE, "{}", self.server.process.condition());
            std::thread::yield_now();
        }
        std::thread::sleep(delay);

        freeze(&[&self.server.process]).unwrap();
        self.disk.cut_power().unwrap();
        self.server.process.kill();
        cleaner.join().unwrap();
        let acknowledged = producer.join().unwrap();
        if self.flush == "SYNC_FLUSH" {
            self.queue(LEDGER.0).bodies.extend(acknowledged);
        }

        self.disk.remount().unwrap();
        self.flush = if self.flush == "SYNC_FLUSH" { "ASYNC_FLUSH" } else { "SYNC_FLUSH" };
        self.server = start(self.disk, self.flush);
        self.wire = Wire::connect(self.server.broker).unwrap();
        self.check();
    }

    fn check(&mut self) {
        for (topic, queue) in &self.queues {
            let messages = retention::read(&mut self.wire, topic).unwrap();
            let said = self.server.process.said();

            let offsets: Vec<_> = messages.iter().map(|message| message.offset).collect();
            let expected = queue.start..retention::offsets(&mut self.wire, topic).unwrap().end;
            assert_eq!(offsets, Vec::from_iter(expected), "{topic}: {said}");

            for (offset, body) in &queue.bodies {
                let found = messages.get((offset - queue.start) as usize);
                assert!(
                    found.is_some_and(|found| found.body == *body),
                    "{topic}, {offset}: {said}"
                );
            }
        }
    }

    fn queue(&mut self, topic: &'static str) -> &mut Queue {
        self.queues.get_mut(topic).unwrap()
    }
}

fn start(disk: &Image, flush: &str) -> Standalone {
    let file_bytes = FILE_BYTES.to_string();
    // The periodic flush must not hide a missing one.
    let settings = [
        ("flushDiskType", flush),
        ("flushIntervalCommitLog", "600000"),
        ("mappedFileSizeCommitLog", &file_bytes),
    ];
    Standalone::start(&disk.path().join("data"), &settings).unwrap()
}

/// Sends to the ledger until the broker is gone. Returns the acknowledged messages by their offsets.
fn produce(mut wire: Wire) -> BTreeMap<i64, String> {
    let mut acknowledged = BTreeMap::new();
    loop {
        let body = unique_body(LEDGER.1);
        let Ok(offset) = retention::send(&mut wire, LEDGER.0, &body) else { return acknowledged };
        acknowledged.insert(offset, body);
        a_moment();
    }
}

fn unique_body(bytes: usize) -> String {
    format!("{:<bytes$}", rand::random::<u64>())
}

/// The files below a folder, each with its inode, which changes when the file is replaced.
fn files(folder: &Path) -> BTreeSet<(PathBuf, u64)> {
    let mut found = BTreeSet::new();
    for entry in std::fs::read_dir(folder).into_iter().flatten().flatten() {
        found.insert((entry.path(), entry.ino()));
        found.extend(files(&entry.path()));
    }
    found
}
