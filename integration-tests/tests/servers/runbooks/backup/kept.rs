//! Backups and restores of topics that have their own retention, and of the kept files with their messages.

use std::net::SocketAddr;

use integration_tests::cluster::wait_until;
use integration_tests::wire::Wire;
use protocol::request::RequestCode;

use super::{Machine, SMALL_FILES, files, moment};

const UNLIMITED: &str = "--attribute retention.ms=-1";
const NO_DEFAULT_TIME: (&str, &str) = ("fileReservedTime", "0");

impl Machine {
    /// Moves the messages that were published so far to kept files.
    fn keep(&self, data: &str, broker: SocketAddr) {
        let before = files(&self.path(data).join("store/commitlog"));
        // The folder may already have the next log file.
        self.publish("filler", 0..160);
        wait_until("the deletion of the log files", || {
            self.run(&format!("tools admin deleteExpiredCommitLog -b {broker}"));
            before.iter().all(|file| !file.exists())
        });
    }

    /// The offset and the number of each message, in the order of the offsets.
    fn numbered(&self, topic: &str) -> Vec<(i64, u32)> {
        let lines = self.run(&format!("sub {topic} --since start --no-follow -o json"));
        let parse = |line| {
            let message: serde_json::Value = serde_json::from_str(line).unwrap();
            let number = message["body"].as_str().unwrap().split(' ').next().unwrap();
            (message["offset"].as_i64().unwrap(), number.parse().unwrap())
        };
        lines.lines().map(parse).collect()
    }
}

/// The result of [`Machine::numbered`] for a queue that has these numbers from offset 0 on.
fn from_start(numbers: std::ops::Range<u32>) -> Vec<(i64, u32)> {
    (0..).zip(numbers).collect()
}

#[test]
fn kept_messages_are_copied_once_verified_and_restored_without_tiered_storage() {
    let mut machine = Machine::new();
    let old = machine.serve("old", &[SMALL_FILES, NO_DEFAULT_TIME]);
    let begin_without_level = || {
        let mut wire = Wire::connect(old.broker).unwrap();
        wire.ask_plain(RequestCode::BeginBackup, br#"{"usersKey":true}"#.to_vec())
    };
    machine.run(&format!("topic create ledger --queues 1 {UNLIMITED}"));
    machine.publish("ledger", 0..70);
    machine.keep("old", old.broker);
    let refusal = format!("{:#}", begin_without_level().unwrap_err());
    assert!(refusal.contains("has cluster level 2"), "{refusal}");

    machine.run("backup create backups");
    machine.publish("ledger", 70..72);
    let second = &machine.json("backup create backups")[0];
    assert!(second["newBytes"].as_u64().unwrap() < 200_000, "{second}");
    let kept = files(&machine.path("old/store/kept/segments"));
    let kept_bytes: u64 = kept.iter().map(|file| file.metadata().unwrap().len()).sum();
    assert_eq!(machine.json("backup show backups")[0]["keptBytes"], kept_bytes);
    let manifest = std::fs::read(&files(&machine.path("backups/backups"))[1]).unwrap();
    assert!(manifest.starts_with(b"ferromq-backup 3 "));

    // A restore that has failed after its first kept file can be repeated.
    machine.run("backup delete backups --keep 1 --yes");
    let last = std::fs::read(kept.last().unwrap()).unwrap();
    let objects = files(&machine.path("backups/data"));
    let copy = objects.iter().find(|object| std::fs::read(object).unwrap() == last).unwrap();
    std::fs::remove_file(copy).unwrap();
    machine.fails(1, "backup verify backups", "the kept file segments/");
    machine.fails(1, "backup restore backups -d new", "is missing");
    machine.run("backup create backups");
    machine.run("backup verify backups");

    machine.run("backup restore backups --topic ledger --as copy");
    assert_eq!(machine.numbered("copy"), from_start(0..72));
    wait_until("the attribute", || machine.run("topic show copy -o json").contains("retention.ms"));
    drop(old);

    let plan = machine.says("backup restore backups -d new");
    assert!(plan.contains("of kept files") && !plan.contains("ledger"), "{plan}");
    let _new = machine.serve("new", &[SMALL_FILES]);
    machine.publish("ledger", 72..73);
    let mut numbered = machine.numbered("ledger");
    assert!(matches!(numbered.pop(), Some((73.., 72))), "the new message skips the lost offsets");
    assert_eq!(numbered, from_start(0..72));
}

#[test]
fn kept_messages_belong_to_the_restored_time() {
    let mut machine = Machine::new();
    let old = machine.serve("old", &[SMALL_FILES, NO_DEFAULT_TIME]);
    // The large topic keeps the broker from rewriting the file, so the later backup has all messages too.
    for (topic, numbers) in [("deleted", 0..2), ("purged", 0..2), ("large", 0..30)] {
        machine.run(&format!("topic create {topic} --queues 1 {UNLIMITED}"));
        machine.publish(topic, numbers);
    }
    machine.keep("old", old.broker);
    machine.run("backup create backups");
    let before_mistakes = moment();

    machine.run("topic purge purged --yes");
    machine.run("topic delete deleted --yes");
    machine.run(&format!("topic create deleted --queues 1 {UNLIMITED}"));
    for topic in ["deleted", "purged"] {
        machine.publish(topic, 7..8);
    }
    machine.run("backup create backups");
    machine.run("backup create only-later");

    let to = format!("--to {before_mistakes}");
    let cases = [
        ("earlier", format!("backups {to}"), 0..2),
        ("latest", "backups".to_owned(), 7..8),
        ("alone", format!("only-later {to}"), 0..2),
    ];
    for (name, source, numbers) in cases {
        machine.run(&format!("backup restore {source} -d {name}"));
        let _new = machine.serve(name, &[SMALL_FILES]);
        for topic in ["deleted", "purged"] {
            machine.run(&format!("backup restore {source} --topic {topic} --as {topic}-copy"));
            let found = [topic, &format!("{topic}-copy")].map(|topic| machine.read(topic));
            let expected = [(); 2].map(|()| numbers.clone().collect());
            assert_eq!(found, expected, "{name}: {topic}");
        }
    }
}

#[test]
fn the_plan_names_the_messages_that_have_passed_the_retention_of_their_topic() {
    let mut machine = Machine::new();
    let old = machine.serve("old", &[SMALL_FILES, NO_DEFAULT_TIME]);
    machine.run("topic create logs --queues 1 --attribute retention.ms=86400000");
    machine.run("topic create week --queues 1 --attribute retention.ms=604800000");
    machine.run("topic create sized --queues 1 --attribute retention.bytes=100000000");
    machine.run("topic create ledger --queues 1 --attribute retention.unlimited=true");
    for topic in ["logs", "week", "ledger"] {
        machine.publish(topic, 0..5);
    }
    machine.keep("old", old.broker);
    drop(old);

    let _old = machine.serve("old", &[SMALL_FILES]);
    machine.publish("sized", 0..4);
    machine.run("topic purge logs --yes");
    machine
        .run("tools admin updateTopic -c DefaultCluster -t logs -r 1 -w 1 -a +retention.ms=15000");
    machine.publish("logs", 5..8);
    let restore = format!("backup restore backups --to {}", moment());
    machine.run("backup create backups");
    wait_until("the expiry", || machine.read("logs").is_empty());

    let plan = machine.says(&format!("{restore} -d new --dry-run"));
    assert!(plan.contains("once you resume its expiry: logs (3). To keep them"), "{plan}");
    assert!(!plan.contains("fileReservedTime"), "{plan}");
    let plan = machine.says(&format!("{restore} -d new --set fileReservedTime=0"));
    assert!(plan.contains("sized (4)") && plan.contains("raise fileReservedTime"), "{plan}");
    assert!(plan.contains("readerIdleTimeoutMs"), "{plan}");
    assert!(!plan.contains("week") && !plan.contains("ledger"), "{plan}");

    let _new = machine.serve("new", &[SMALL_FILES]);
    machine.run("cluster broker config broker-a expirySuspended false");
    wait_until("the expiry after the restore", || machine.read("logs").is_empty());
    let report = machine.says(&format!("{restore} --topic logs --as old-logs"));
    assert!(report.contains("restored 3 messages"), "{report}");
}

#[test]
fn backups_are_complete_while_log_files_are_deleted_early() {
    let mut machine = Machine::new();
    let old = machine.serve("old", &[SMALL_FILES]);
    machine.run("topic create logs --queues 1 --attribute retention.bytes=100000");
    machine.run(&format!("topic create ledger --queues 1 {UNLIMITED}"));
    let mut times = Vec::new();
    for round in 0..3 {
        let first = files(&machine.path("old/store/commitlog")).remove(0);
        machine.publish("ledger", round * 3..round * 3 + 3);
        times.push(moment());
        std::thread::scope(|threads| {
            threads.spawn(|| machine.publish("logs", 0..400));
            wait_until("the deletion of a log file", || {
                machine.run("backup create backups");
                !first.exists()
            });
        });
    }
    machine.run("backup create backups");
    machine.run("backup verify backups");
    drop(old);

    machine.run("backup restore backups -d new");
    let _new = machine.serve("new", &[SMALL_FILES]);
    assert_eq!(machine.numbered("ledger"), from_start(0..9));
    for (round, time_ms) in (1..).zip(times) {
        let restore =
            format!("backup restore backups --topic ledger --as copy{round} --to {time_ms}");
        let output = machine.output(&restore, "");
        if output.status.success() {
            // A new topic of a restored broker starts at a high offset.
            let copy = machine.numbered(&format!("copy{round}"));
            assert_eq!(copy, Vec::from_iter((copy[0].0..).zip(0..round * 3)));
        } else {
            assert!(
                String::from_utf8_lossy(&output.stderr).contains("backups cover"),
                "{output:?}"
            );
        }
    }
}

#[test]
fn adopted_messages_are_restored_once_and_in_order() {
    let mut machine = Machine::new();
    let _old = machine.cluster("old", &["broker-a", "broker-b"]);
    machine.run(&format!("topic create orders --static --queues 1 {UNLIMITED}"));
    for (numbers, group) in [(0..3, "broker-b"), (3..6, "broker-a"), (6..9, "broker-b")] {
        machine.publish("orders", numbers);
        machine.run(&format!("topic move orders --queue 0 --to-broker {group} --yes"));
    }
    machine.publish("orders", 9..12);
    machine.run("cluster broker retire broker-a --grace 0s --wait --timeout 120s --yes");

    machine.run("backup create backups");
    machine.run("backup restore backups --topic orders --as copy");
    assert_eq!(machine.numbered("copy"), from_start(0..12));

    let settings = "--set brokerName=broker-b --set storePathRootDir=new/broker-b";
    machine.run(&format!("backup restore backups {settings}"));
    let _new = machine.cluster("new", &["broker-b"]);
    assert_eq!(machine.numbered("orders"), from_start(0..12));
}

#[test]
fn kept_files_from_before_tiered_storage_survive_a_lost_disk() {
    let mut machine = Machine::new();
    let old = machine.serve("old", &[SMALL_FILES, NO_DEFAULT_TIME]);
    machine.run(&format!("topic create ledger --queues 1 {UNLIMITED}"));
    machine.publish("ledger", 0..70);
    machine.keep("old", old.broker);
    drop(old);

    let archive = machine.path("archive").display().to_string();
    let tiered = [SMALL_FILES, NO_DEFAULT_TIME, ("tieredStoreFilePath", archive.as_str())];
    let copies = machine.path("archive/DefaultCluster/broker-a/kept");
    let manifests = || {
        let all = files(&copies.join("manifests"));
        all.iter().filter(|file| file.extension().is_some_and(|end| end != "part")).count()
    };
    // The second writer finds the copies of the first.
    for (starts, numbers) in [(1, 70..80), (2, 80..90)] {
        let old = machine.serve("old", &tiered);
        machine.publish("ledger", numbers);
        machine.keep("old", old.broker);
        wait_until("the manifest of the kept files", || manifests() >= starts);
        let local = files(&machine.path("old/store/kept/segments"));
        assert_eq!(files(&copies.join("segments")).len(), local.len());
        machine.run("backup create backups");
    }

    machine.run(&format!("server store restore -d new --set tieredStoreFilePath={archive}"));
    let _new = machine.serve("new", &tiered);
    assert_eq!(machine.numbered("ledger"), from_start(0..90));

    machine.run("backup restore backups --topic ledger --as copy");
    // After the loss of a disk, new queues begin at a high offset.
    let numbers = machine.numbered("copy").into_iter().map(|(_, number)| number);
    assert_eq!(Vec::from_iter(numbers), Vec::from_iter(0..90));
    let plan = machine.says("backup restore backups -d partial --without-archive --dry-run");
    assert!(plan.contains("ledger (20)"), "{plan}");
}
