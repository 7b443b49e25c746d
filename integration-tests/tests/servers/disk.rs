//! The disk space of an empty server, a disk that is really full, and log files that are really old.

use std::fs::File;
use std::io::Write;
use std::net::SocketAddr;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use integration_tests::ask;
use integration_tests::cluster::{self, PATIENCE, Process, Standalone, wait_until};
use integration_tests::retention::{self, WEEK};
use integration_tests::wire::Wire;
use protocol::header::offset::{GetMaxOffset, GetMinOffset};
use protocol::header::pop::PopMessage;
use protocol::header::send::Send;
use protocol::header::topic::DeleteTopic;
use protocol::record::Record;
use protocol::reply::ReplyCode;
use protocol::request::RequestCode;
use remoting::clock;
use store::{Batch, Clock, NewMessage, Store};

const TOPIC: &str = "disk";
/// Of the file system that is filled.
const ROOM_MIB: usize = 160;

#[test]
fn an_empty_server_takes_less_than_100_mb_also_after_restarts() {
    let data = tempfile::tempdir().unwrap();
    let check = |moment: &str| {
        let bytes = allocated_bytes(data.path());
        assert!(bytes < 100_000_000, "{bytes} bytes {moment}");
    };

    let mut server = Standalone::start(data.path(), &[]).unwrap();
    check("after the first start");

    server.process.terminate().unwrap();
    assert!(server.process.ended().unwrap().success(), "{}", server.process.said());
    let mut server = Standalone::start(data.path(), &[]).unwrap();
    check("after a restart");

    server.process.kill();
    let _server = Standalone::start(data.path(), &[]).unwrap();
    check("after a crash");

    let log_file = data.path().join("store/commitlog/00000000000000000000");
    let disk_bytes = store::Disk::real().room(data.path()).unwrap().total_bytes;
    let expected = 1 << (disk_bytes / 32).ilog2().clamp(24, 30);
    assert_eq!(log_file.metadata().unwrap().len(), expected, "RocketMQ needs the full size");
}

/// The disk space of a file or a folder. Files that disappear meanwhile count as empty.
pub(crate) fn allocated_bytes(path: &Path) -> u64 {
    let own = path.symlink_metadata().map_or(0, |metadata| metadata.blocks() * 512);
    let entries = std::fs::read_dir(path).into_iter().flatten().flatten();
    own + entries.map(|entry| allocated_bytes(&entry.path())).sum::<u64>()
}

#[test]
#[ignore = "needs user and mount namespaces"]
fn a_full_disk_refuses_sends_serves_reads_and_is_over_when_there_is_room() {
    let data = tempfile::tempdir().unwrap();
    let disk = SmallDisk::at(data.path());
    let mut server = disk.start();
    let mut wire = Wire::connect(server.broker).unwrap();
    wire.ask(&ask::topic(TOPIC, 1)).unwrap();
    let body = vec![b'x'; 64 * 1024];
    let mut sent = 0;
    let mut send = |wire: &mut Wire| {
        let reply = wire.call(ask::plain_send(TOPIC, 0, &body)).unwrap();
        sent += usize::from(reply.code == ReplyCode::Success.to_wire());
        (reply.code, sent)
    };
    (0..20).for_each(|_| assert_eq!(send(&mut wire).0, 0));
    // A group that is new could not be remembered on a full disk, and would be refused.
    assert_eq!(count(&mut wire), 20);
    // What was popped is something that a start has to write.
    assert_eq!(pop(&mut wire), 1);

    // Somebody else takes all there is, faster than the disk is looked at.
    let filler = disk.inside().join("filler");
    let mut file = File::create(&filler).unwrap();
    let mut fill = || {
        for size in [1 << 20, 4096] {
            let piece = vec![1; size];
            while file.write_all(&piece).is_ok() {}
        }
    };
    fill();
    let refused = (0..2000).map(|_| send(&mut wire).0).find(|code| *code != 0);
    assert_eq!(refused, Some(ReplyCode::ServiceNotAvailable.to_wire()));
    let (_, sent_by_then) = send(&mut wire);
    println!("{sent_by_then} messages were taken");

    // What is there can be read; an offset is remembered where the log has room for that, or refused.
    assert_eq!(count(&mut wire), sent_by_then);
    let consumed = ("readers".to_owned(), TOPIC.to_owned(), 0);
    let commit = wire.call(ask::request(&ask::update_offset(&consumed, 5))).unwrap();
    let kept = commit.code == ReplyCode::Success.to_wire();
    println!("an offset was {}", if kept { "kept" } else { "refused" });

    // It also starts like this, as often as it has to.
    for _ in 0..3 {
        server.process.kill();
        fill();
        server = disk.start();
        wire = Wire::connect(server.broker).unwrap();
        assert_eq!(count(&mut wire), sent_by_then);
        let told = wire.call(ask::request(&ask::query_offset(&consumed))).unwrap();
        let told = told.fields.get("offset").map(str::to_owned);
        assert!(!kept || told.as_deref() == Some("5"), "{told:?}");
        assert_ne!(send(&mut wire).0, 0, "it is full");
    }

    drop(file);
    std::fs::remove_file(&filler).unwrap();
    let started = clock::instant();
    while send(&mut wire).0 != 0 {
        assert!(started.elapsed() < PATIENCE, "{}", server.process.said());
    }
    let taken = send(&mut wire).1;
    assert_eq!(count(&mut wire), taken, "what was acknowledged is there, and nothing else");
    let said = server.process.said();
    assert!(!said.contains("panicked") && !said.contains("defect"), "{said}");
}

#[test]
#[ignore = "needs user and mount namespaces"]
fn a_disk_that_cannot_keep_a_promise_refuses_sends_until_a_retention_is_shortened() {
    let data = tempfile::tempdir().unwrap();
    let disk = SmallDisk::at(data.path());
    let server = disk.start_with(&[]);
    let mut wire = Wire::connect(server.broker).unwrap();
    for topic in ["orders", TOPIC] {
        retention::set(&mut wire, topic, 1, WEEK).unwrap();
    }
    retention::send(&mut wire, "orders", "first").unwrap();
    assert_eq!(count(&mut wire), 0);

    let body = "x".repeat(64 * 1024);
    let mut sent = 0;
    wait_until("a refusal that names the largest topic", || {
        loop {
            match retention::send(&mut wire, TOPIC, &body) {
                Ok(_) => sent += 1,
                Err(refusal) => return refusal.to_string().contains(&format!("are {TOPIC} (")),
            }
        }
    });
    assert!(sent * body.len() > (ROOM_MIB / 2) << 20, "only {sent} messages were accepted");

    wire.ask_plain(RequestCode::DeleteExpiredCommitLog, Vec::new()).unwrap();
    assert_eq!(count(&mut wire), sent);

    retention::set(&mut wire, TOPIC, 1, "+retention.bytes=1000000").unwrap();
    wait_until("free space", || allocated_bytes(&disk.inside()) < 20 << 20);
    wait_until("a successful send", || retention::send(&mut wire, "orders", "second").is_ok());
    assert_eq!(wire.bodies("orders", 0), ["first", "second"]);
}

#[test]
#[ignore = "needs user and mount namespaces"]
fn a_small_disk_that_another_program_has_filled_recovers_by_a_purge_or_a_deletion() {
    for deletes in [false, true] {
        let data = tempfile::tempdir().unwrap();
        let disk = SmallDisk::of_size(data.path(), 256);
        let start = || disk.start_exactly(&[("cleanFileForciblyEnable", "false")]);
        let mut server = start();
        let mut wire = Wire::connect(server.broker).unwrap();
        for topic in ["ledger", "reminders", TOPIC] {
            retention::set(&mut wire, topic, 1, WEEK).unwrap();
        }

        // The oldest files have long-lived messages, and one that becomes due while the disk is full.
        let body = "x".repeat(1_000_000);
        let properties = Some("TIMER_DELAY_SEC\u{1}8\u{2}");
        let header = Send { properties, ..Send::plain("tests", "reminders", 0) };
        let reminder = ask::send(RequestCode::SendMessageV2, &header, b"due".to_vec());
        assert_eq!(wire.call(reminder).unwrap().code, 0);
        let due_ms = clock::now_ms() + 8000;
        for topic in [["ledger"; 40], [TOPIC; 40], [TOPIC; 40]].concat() {
            retention::send(&mut wire, topic, &body).unwrap();
        }
        let reserve = disk.inside().join("store/ferromq/reserve");
        wait_until("the reserve", || allocated_bytes(&reserve) > 34 << 20);

        let mut filler = File::create(disk.inside().join("filler")).unwrap();
        while filler.write_all(&[1; 4096]).is_ok() {}
        while retention::send(&mut wire, TOPIC, &body).is_ok() {}
        server.process.kill();
        while filler.write_all(&[1; 4096]).is_ok() {}
        let server = start();
        let mut wire = Wire::connect(server.broker).unwrap();
        wait_until("the due time", || clock::now_ms() > due_ms);
        retention::send(&mut wire, "ledger", "refused").unwrap_err();

        if deletes {
            wire.ask(&DeleteTopic { topic: TOPIC.to_owned() }).unwrap();
        } else {
            retention::purge(&mut wire, TOPIC).unwrap();
        }
        wait_until("a successful send", || retention::send(&mut wire, "ledger", "last").is_ok());
        assert_eq!(retention::read(&mut wire, "ledger").unwrap().len(), 41);
        wait_until("the delayed message", || wire.bodies("reminders", 0) == ["due"]);
    }
}

/// A small file system of its own, in a namespace of its own, as long as this is there.
struct SmallDisk<'a> {
    holder: Process,
    data: &'a Path,
}

impl<'a> SmallDisk<'a> {
    fn at(data: &'a Path) -> Self {
        Self::of_size(data, ROOM_MIB)
    }

    fn of_size(data: &'a Path, mib: usize) -> Self {
        let script = format!(
            "mount -t tmpfs -o size={mib}m small \"$0\" && echo mounted && exec sleep infinity"
        );
        let mut command = Command::new("unshare");
        command.args(["-rm", "sh", "-c", &script]).arg(data);
        let holder = Process::start(command).unwrap();
        holder.line(|line| (line == "mounted").then_some(())).unwrap();
        Self { holder, data }
    }

    fn start(&self) -> Standalone {
        // So that the file system itself says so first.
        self.start_with(&[
            ("diskSpaceWarningLevelRatio", "100"),
            ("diskSpaceCleanForciblyRatio", "100"),
            ("diskMaxUsedSpaceRatio", "100"),
        ])
    }

    fn start_with(&self, more: &[(&str, &str)]) -> Standalone {
        self.start_exactly(&[&[("mappedFileSizeCommitLog", "1048576")], more].concat())
    }

    fn start_exactly(&self, settings: &[(&str, &str)]) -> Standalone {
        let ours = Standalone::command(self.data, settings);
        let mut command = Command::new("nsenter");
        command.args(["-U", "-m", "--preserve-credentials", "-t", &self.holder.id().to_string()]);
        command.arg(ours.get_program()).args(ours.get_args()).env("NO_COLOR", "1");
        Standalone::ready(Process::start(command).unwrap()).unwrap()
    }

    /// What is on it, as seen from here.
    fn inside(&self) -> PathBuf {
        let root = PathBuf::from(format!("/proc/{}/root", self.holder.id()));
        root.join(self.data.strip_prefix("/").unwrap())
    }
}

/// Takes a message, and leaves it hidden for long; how many there were.
fn pop(wire: &mut Wire) -> usize {
    let pop = PopMessage { invisible_time: 3_600_000, ..PopMessage::plain("poppers", TOPIC) };
    let reply = wire.call(protocol::frame::Command::request(200_050, &pop)).unwrap();
    usize::from(reply.code == ReplyCode::Success.to_wire())
}

/// Messages that can be read, one after another.
fn count(wire: &mut Wire) -> usize {
    let consumed = ("readers".to_owned(), TOPIC.to_owned(), 0);
    let mut count = 0;
    loop {
        let reply = wire.call(ask::request(&ask::pull(&consumed, count as i64))).unwrap();
        let mut rest = reply.body.as_ref();
        if rest.is_empty() {
            return count;
        }
        while !rest.is_empty() {
            let (record, size) = Record::decode(rest).unwrap();
            record.check_body().unwrap();
            assert_eq!(record.queue_offset, count as i64);
            count += 1;
            rest = &rest[size..];
        }
    }
}

#[test]
fn log_files_older_than_messages_are_kept_go_at_the_hour_and_their_messages_with_them() {
    const AGE_MS: i64 = 80 * 3_600_000;
    let data = tempfile::tempdir().unwrap();
    let old = |body: &[u8], count| {
        let root = data.path().join("store");
        let now_ms = clock::now_ms() - AGE_MS;
        let settings = store::Config {
            segment_bytes: 1 << 20,
            ..store::Config::new(&root, Clock::new(clock::now_ms, || 0))
        };
        let store = Store::open(settings).unwrap();
        let queue = store.queue(TOPIC, 0).unwrap();
        for _ in 0..count {
            let mut batch = Batch::new();
            let host = SocketAddr::from(([127, 0, 0, 1], 1));
            let message = NewMessage::plain(host, now_ms, body);
            store.push(&mut batch, queue, &message).unwrap();
            store.append(&mut batch, now_ms).unwrap();
        }
        store.close().unwrap();
    };
    old(&[b'x'; 100_000], 95);
    let every_hour: Vec<String> = (0..24).map(|hour| format!("{hour:02}")).collect();
    let settings = [
        ("mappedFileSizeCommitLog", "1048576"),
        ("deleteWhen", &*every_hour.join(";")),
        ("fileReservedTime", "72"),
    ];
    let server = Standalone::start(data.path(), &settings).unwrap();
    let mut wire = Wire::connect(server.broker).unwrap();
    wire.ask(&ask::topic(TOPIC, 1)).unwrap();
    // A young message begins a file, which dates the one before it.
    let young = vec![b'y'; 100_000];
    for _ in 0..11 {
        assert_eq!(wire.call(ask::plain_send(TOPIC, 0, &young)).unwrap().code, 0);
    }
    let min = GetMinOffset { topic: TOPIC.to_owned(), queue_id: 0 };
    let max = GetMaxOffset { topic: TOPIC.to_owned(), queue_id: 0, committed: true };
    let started = clock::instant();
    // Ten messages a file; the first young one may share a file with old ones.
    while wire.ask(&min).unwrap().0.offset < 90 {
        assert!(started.elapsed() < PATIENCE * 3, "{}", server.process.said());
        cluster::a_moment();
    }
    assert_eq!(wire.ask(&max).unwrap().0.offset, 106);
    let consumed = ("readers".to_owned(), TOPIC.to_owned(), 0);
    let moved = wire.call(ask::request(&ask::pull(&consumed, 0))).unwrap();
    assert_eq!(moved.code, ReplyCode::PullOffsetMoved.to_wire());
    let from: i64 = moved.fields.get("nextBeginOffset").unwrap().parse().unwrap();
    let rest = wire.call(ask::request(&ask::pull(&consumed, from))).unwrap();
    assert_eq!(rest.code, ReplyCode::Success.to_wire());
    let log = std::fs::read_dir(data.path().join("store/commitlog")).unwrap().count();
    assert!(log <= 4, "{log} log files are left");
}
