//! `ferromq backup`: the runbook "back up and restore elsewhere", and the faults that a backup must survive.

mod kept;
mod restores;

use std::collections::BTreeSet;
use std::io::Write as _;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};

use integration_tests::cluster::{self, Process, Standalone, ferromq, wait_until};
use integration_tests::load;
use integration_tests::s3::S3;
use serde_json::Value;
use tempfile::TempDir;

const SMALL_FILES: (&str, &str) = ("mappedFileSizeCommitLog", "1048576");

/// A machine on which commands run. Relative paths are in its folder.
struct Machine {
    folder: TempDir,
    variables: Vec<(&'static str, String)>,
}

impl Machine {
    fn new() -> Self {
        Self { folder: tempfile::tempdir().unwrap(), variables: Vec::new() }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    /// The name that a broker takes from the store in the data directory `name`.
    fn broker_name(&self, name: &str) -> String {
        std::fs::read_to_string(self.path(name).join("store/brokerName")).unwrap()
    }

    fn set(&mut self, variable: &'static str, value: impl ToString) {
        self.variables.push((variable, value.to_string()));
    }

    /// Starts a server on the data directory `name`, and directs the following commands to it.
    fn serve(&mut self, name: &str, settings: &[(&str, &str)]) -> Standalone {
        let server = Standalone::start(&self.path(name), settings).unwrap();
        self.set("NAMESRV_ADDR", server.nameserver);
        server
    }

    fn command(&self, line: &str) -> Command {
        let mut command = ferromq();
        command.args(line.split_whitespace()).current_dir(self.folder.path());
        command.env("HOME", self.folder.path()).envs(self.variables.iter().cloned());
        command
    }

    fn output(&self, line: &str, input: &str) -> Output {
        let mut command = self.command(line);
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn().unwrap();
        child.stdin.take().unwrap().write_all(input.as_bytes()).unwrap();
        child.wait_with_output().unwrap()
    }

    /// Runs a command that must exit with `status`, and returns its standard output and its standard error.
    fn expect(&self, status: i32, line: &str, input: &str) -> (String, String) {
        let output = self.output(line, input);
        let [out, err] = [output.stdout, output.stderr].map(|it| String::from_utf8(it).unwrap());
        assert_eq!(output.status.code(), Some(status), "{line}: {out}{err}");
        (out, err)
    }

    fn run(&self, line: &str) -> String {
        self.expect(0, line, "").0
    }

    fn fails(&self, status: i32, line: &str, text: &str) {
        let (out, err) = self.expect(status, line, "");
        assert!(format!("{out}{err}").contains(text), "{line}: {out}{err}");
    }

    fn json(&self, line: &str) -> Value {
        serde_json::from_str(&self.run(&format!("{line} -o json"))).unwrap()
    }

    /// Publishes numbered messages of 20 KB.
    fn publish(&self, topic: &str, numbers: std::ops::Range<u32>) {
        let lines: String = numbers.map(|it| format!("{it} {}\n", "x".repeat(20_000))).collect();
        self.expect(0, &format!("pub {topic} --quiet"), &lines);
    }

    fn read(&self, topic: &str) -> BTreeSet<u32> {
        let bodies = self.run(&format!("sub {topic} --since start --no-follow"));
        bodies.lines().map(|line| line.split(' ').next().unwrap().parse().unwrap()).collect()
    }

    /// Asks the broker to delete its expired log files until the first one is gone.
    fn expire(&self, data: &str, broker: SocketAddr) {
        let first = files(&self.path(data).join("store/commitlog")).remove(0);
        wait_until("the deletion of a log file", || {
            self.run(&format!("tools admin deleteExpiredCommitLog -b {broker}"));
            !first.exists()
        });
    }
}

fn files(folder: &Path) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(folder).into_iter().flatten();
    entries.map(|entry| entry.unwrap().path()).collect::<BTreeSet<_>>().into_iter().collect()
}

/// A time that is later than all records so far, and earlier than all that follow.
fn moment() -> i64 {
    let next = || {
        let now_ms = remoting::clock::now_ms();
        wait_until("the next millisecond", || remoting::clock::now_ms() > now_ms);
        now_ms
    };
    next();
    next()
}

#[test]
fn messages_timers_offsets_rules_and_users_come_back_on_another_server() {
    let mut machine = Machine::new();
    let user = r#"{"username":"root","password":"secret-of-root"}"#;
    let settings = [SMALL_FILES, ("auth.enabled", "true"), ("initAuthenticationUser", user)];
    let old = machine.serve("old", &settings);
    let sign_in = |machine: &mut Machine, name: &str| {
        machine.set("FERROMQ_ACCESS_KEY", name);
        machine.set("FERROMQ_SECRET_KEY", format!("secret-of-{name}"));
    };
    sign_in(&mut machine, "root");
    machine.expect(0, "user create ann", "secret-of-ann\n");
    machine.publish("orders", 0..80);
    machine.run("pub reminders --key order-7 --delay 1h pay");
    machine.run("group create billing");
    machine.run("group reset billing --topic orders --to end --yes");
    let rule = r#"rule create big --pattern {"type":["big"]} --to-topic big-orders"#;
    machine.run(&format!("{rule} --proxy {}", old.proxy));
    let connection = format!("connector connection create crm --proxy {}", old.proxy);
    machine.expect(0, &connection, r#"{"type": "bearer", "token": "token-of-crm"}"#);
    let (_, notes) = machine.expect(0, "backup create backups", "");
    assert!(
        notes.contains("connection/crm") && notes.contains("old/store/config/auth.key"),
        "{notes}"
    );
    machine.publish("orders", 80..83);
    let second = &machine.json("backup create backups")[0];
    assert!((60_000..200_000).contains(&second["newBytes"].as_u64().unwrap()), "{second}");
    sign_in(&mut machine, "ann");
    machine.expect(5, "backup create backups", "");
    machine.fails(2, "backup restore backups --data old", "is not empty");
    drop(old);

    let restore = "backup restore backups --data new";
    let of_users = "--key-file old/store/config/auth.key";
    machine.fails(2, restore, "the secrets of users need the key file");
    machine.fails(2, &format!("{restore} {of_users}"), "the secrets of connection/crm need");
    machine.run(&format!("{restore} --without-secrets --dry-run"));
    assert!(!machine.path("new").exists());
    machine.run(&format!("{restore} {of_users} --key-file old/events.key"));
    assert_eq!(machine.broker_name("new"), "broker-a");
    let new = machine.serve("new", &settings[..2]);
    sign_in(&mut machine, "root");
    assert_eq!(machine.read("orders"), (0..83).collect());
    assert!(machine.run("user list").contains("ann"));
    wait_until("the timer", || machine.run("message timer list").contains("order-7"));
    assert!(machine.run(&format!("rule list --proxy {}", new.proxy)).contains("big"));
    let connections = machine.run(&format!("connector connection list --proxy {}", new.proxy));
    assert!(connections.contains("bearer"), "{connections}");
    let queues = machine.json("group lag billing");
    let lag: i64 = queues.as_array().unwrap().iter().map(|it| it["lag"].as_i64().unwrap()).sum();
    assert_eq!(lag, 3, "{queues}");
}

#[test]
fn a_point_in_time_has_its_state_although_retention_deleted_the_beginning_of_the_log() {
    let mut machine = Machine::new();
    let old = machine.serve("old", &[SMALL_FILES, ("fileReservedTime", "0")]);
    let too_early = moment();
    machine.run("topic create quiet --queues 1");
    machine.publish("quiet", 0..5);
    machine.run("pub reminders --key order-7 --delay 1h pay");
    machine.publish("orders", 0..60);
    machine.expire("old", old.broker);
    machine.run("backup create backups");
    machine.publish("orders", 60..65);
    let before_mistake = moment();
    machine.run("topic delete orders --yes");
    machine.run("topic create later");
    machine.run("backup create backups");
    drop(old);

    machine.fails(2, &format!("backup restore backups -d new --to {too_early}"), "backups cover");
    machine.run(&format!("backup restore backups -d new --to {before_mistake}"));
    let _new = machine.serve("new", &[SMALL_FILES]);
    assert!(machine.read("orders").is_superset(&(60..65).collect()));
    assert!(!machine.run("topic list").contains("later"));
    assert_eq!(machine.json("topic show quiet")[0]["end"], 5);
    wait_until("the timer", || machine.run("message timer list").contains("order-7"));

    // The restored log now differs from the last backup, as a truncated log does after a failover.
    machine.publish("orders", 100..110);
    let (_, warnings) = machine.expect(0, "backup create backups", "");
    assert!(warnings.contains("differs from the backup"), "{warnings}");
    machine.run("backup verify backups");
    machine.run("backup restore backups -d third");
    let _third = machine.serve("third", &[SMALL_FILES]);
    assert!(machine.read("orders").is_superset(&(60..65).chain(100..110).collect()));
}

#[test]
fn killed_concurrent_and_damaged_backups_do_not_harm_the_others() {
    let mut machine = Machine::new();
    let _old = machine.serve("old", &[SMALL_FILES]);
    machine.publish("orders", 0..10);
    machine.run("backup create backups");
    machine.publish("orders", 10..400);
    let data = machine.path("backups/data");
    let before = files(&data).len();
    let mut killed =
        machine.command("backup create backups").stdout(Stdio::null()).spawn().unwrap();
    while files(&data).len() == before && killed.try_wait().unwrap().is_none() {}
    killed.kill().unwrap();
    killed.wait().unwrap();
    machine.run("backup verify backups");
    let both = [(); 2].map(|()| Process::start(machine.command("backup create backups")).unwrap());
    for mut backup in both {
        assert!(backup.ended().unwrap().success(), "{}", backup.said());
    }

    // A log file ends early if the next group of messages does not fit, so the sizes of pieces vary.
    let is_piece =
        |path: &PathBuf| path.extension().is_none() && path.metadata().unwrap().len() > 100_000;
    let pieces: Vec<_> = files(&data).into_iter().filter(is_piece).collect();
    let mut bytes = std::fs::read(&pieces[0]).unwrap();
    bytes[5000] ^= 1;
    std::fs::write(&pieces[0], bytes).unwrap();
    std::fs::remove_file(&pieces[1]).unwrap();
    let (report, _) = machine.expect(1, "backup verify backups", "");
    for (piece, defect) in pieces.iter().zip(["does not match its checksum", "is missing"]) {
        let name = piece.file_name().unwrap().to_str().unwrap();
        assert!(report.lines().any(|it| it.contains(name) && it.contains(defect)), "{report}");
    }
    machine.fails(1, "backup restore backups -d new", "the object data/");
    let unfinished = Standalone::command(&machine.path("new"), &[]).output().unwrap();
    assert!(!unfinished.status.success());
    machine.run("backup create backups --full");
    machine.run("backup verify backups");

    // Without the lock of the killed backup, as after two minutes, a deletion also frees space.
    files(&machine.path("backups/locks")).iter().for_each(|it| std::fs::remove_file(it).unwrap());
    let before = files(&data).len();
    machine.fails(2, "backup delete backups --keep 1", "--yes");
    machine.run("backup delete backups --keep 1 --yes");
    assert_eq!(machine.json("backup list backups").as_array().unwrap().len(), 1);
    assert!(files(&data).len() < before);
    machine.run("backup restore backups -d new");
    let _new = machine.serve("new", &[SMALL_FILES]);
    assert_eq!(machine.read("orders"), (0..400).collect());
}

#[test]
fn messages_that_are_only_in_tiered_storage_are_restored_to_a_new_location() {
    let mut machine = Machine::new();
    let [first, second] = ["first", "second"].map(|it| machine.path(it).display().to_string());
    let tiered = |path| [SMALL_FILES, ("fileReservedTime", "0"), ("tieredStoreFilePath", path)];
    let old = machine.serve("old", &tiered(first.as_str()));
    machine.run("topic create orders --queues 1");
    machine.publish("orders", 0..120);
    machine.expire("old", old.broker);
    machine.run("backup create backups");
    drop(old);

    let restore = "backup restore backups -d new";
    machine.fails(2, restore, "--without-archive");
    machine.fails(2, &format!("{restore} --set tieredStoreFilePath={first}"), "is not empty");
    machine.run(&format!("{restore} --set tieredStoreFilePath={second}"));
    let new = machine.serve("new", &tiered(second.as_str()));
    machine.publish("orders", 120..180);
    wait_until("an upload", || new.process.said().contains("moved a log file"));
    assert_eq!(machine.read("orders"), (0..180).collect());
    drop(new);

    // `store restore` finds the files of `standalone`, and the gap that it leaves in the offsets has no messages.
    let lost_disk = format!("server store restore -d third --set tieredStoreFilePath={first}");
    machine.fails(1, &format!("{lost_disk} --set brokerName=x"), "DefaultCluster/broker-a");
    assert!(machine.run(&lost_disk).contains("the restored log ends at 20"));
    assert_eq!(machine.broker_name("third"), "broker-a");
    let _third = machine.serve("third", &tiered(first.as_str()));
    machine.publish("orders", 200..201);
    let queue = &machine.json("topic show orders")[0];
    assert_eq!(queue["messages"], machine.read("orders").len(), "{queue}");
}

#[test]
#[ignore = "needs versitygw"]
fn a_bucket_holds_backups() {
    let mut machine = Machine::new();
    let s3 = S3::start(machine.folder.path()).unwrap();
    let keys = s3.settings().into_iter().filter(|(key, _)| key.starts_with("objectStore"));
    let (bucket, keys): (Vec<_>, Vec<_>) = keys.partition(|(key, _)| *key == "objectStoreBucket");
    let text: String = keys.iter().map(|(key, value)| format!("{key}={value}\r\n")).collect();
    std::fs::write(machine.path("bucket.conf"), format!("\u{feff}{text}")).unwrap();
    let location = format!("s3://{}/backups --bucket-config bucket.conf", bucket[0].1);
    let _old = machine.serve("old", &[SMALL_FILES]);
    for numbers in [0..60, 60..70] {
        machine.publish("orders", numbers);
        machine.run(&format!("backup create {location}"));
    }
    machine.run(&format!("backup delete {location} --keep 1 --yes"));
    machine.run(&format!("backup verify {location}"));
    machine.run(&format!("backup restore {location} -d new"));
    let _new = machine.serve("new", &[SMALL_FILES]);
    assert_eq!(machine.read("orders"), (0..70).collect());
}

#[test]
#[ignore = "needs Java and the official client"]
fn back_up_under_load_and_restore_elsewhere() {
    const GROUPS: [&str; 2] = ["broker-a", "broker-b"];
    let mut machine = Machine::new();
    let start = |machine: &mut Machine, name: &str| {
        let (process, nameserver) = cluster::nameserver(&machine.path(name)).unwrap();
        machine.set("NAMESRV_ADDR", nameserver);
        let brokers = GROUPS.map(|group| {
            let root = machine.path(name).join(group);
            let settings = [("brokerName", group), SMALL_FILES];
            cluster::broker(&root, &nameserver.to_string(), &settings).unwrap().0
        });
        wait_until("both groups", || {
            let brokers = machine.output("cluster broker list", "").stdout;
            GROUPS.iter().all(|group| String::from_utf8_lossy(&brokers).contains(group))
        });
        (nameserver, process, brokers)
    };
    let (nameserver, old_nameserver, mut old_brokers) = start(&mut machine, "old");
    machine.run("topic create orders");
    let consumer = load::Consumer::start(nameserver, "orders", "billing", "");
    let producer = load::Producer::start(nameserver, "orders", "--rate 100");
    producer.wait_for(100);
    consumer.wait_for_all(&producer.sent());
    machine.run("backup create backups");
    let consumed = load::numbers(&consumer.stop());
    producer.wait_for_more(100);
    let acknowledged = producer.sent();
    machine.run("backup create backups");
    assert_eq!(producer.refused(), [""; 0]);
    producer.stop();
    old_brokers[1].kill();
    wait_until("the end of broker-b", || {
        !machine.run("tools admin clusterList").contains("broker-b")
    });
    machine.fails(3, "backup create backups", "--without-broker broker-b");
    drop((old_nameserver, old_brokers));

    machine.run("backup verify backups");
    for group in GROUPS {
        let settings = format!("--set brokerName={group} --set storePathRootDir=new/{group}");
        machine.run(&format!("backup restore backups {settings}"));
    }
    let (nameserver, _new_nameserver, _new_brokers) = start(&mut machine, "new");
    load::Consumer::start(nameserver, "orders", "audit", "").wait_for_all(&acknowledged);
    let consumer = load::Consumer::start(nameserver, "orders", "billing", "");
    let mut unread = acknowledged;
    unread.retain(|entry| !consumed.contains(&entry.number));
    consumer.wait_for_all(&unread);
    assert!(!load::numbers(&consumer.received()).contains(&0), "the group lost its offsets");
}
