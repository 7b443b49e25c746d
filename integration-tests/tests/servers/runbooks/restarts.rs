//! Commands that keep running survive the restart of a server, and say so.

use std::io::Write as _;
use std::net::SocketAddr;
use std::process::{Command, Stdio};

use integration_tests::cluster::{self, Process, wait_until};
use tempfile::TempDir;

/// A nameserver, and a broker that has the topic `t` and the group `g`.
struct Site {
    data: TempDir,
    nameserver: (Process, SocketAddr),
    broker: (Process, SocketAddr),
}

impl Site {
    fn start() -> Self {
        let data = tempfile::tempdir().unwrap();
        let nameserver = cluster::nameserver(&data.path().join("nameserver")).unwrap();
        let broker = start_broker(&data, nameserver.1, "a", 0);
        let site = Self { data, nameserver, broker };
        wait_until("the topic", || site.run("topic create t --queues 2"));
        wait_until("the group", || site.run("group create g"));
        site
    }

    fn command(&self, line: &str) -> Command {
        let mut command = cluster::ferromq();
        command.args(line.split(' ')).env("NAMESRV_ADDR", self.nameserver.1.to_string());
        command.env("FERROMQ_CONTEXTS", self.data.path().join("contexts.toml"));
        command
    }

    /// The output of a command, if it succeeds.
    fn run(&self, line: &str) -> Option<String> {
        let output = self.command(line).output().unwrap();
        output.status.success().then(|| String::from_utf8(output.stdout).unwrap())
    }

    fn spawn(&self, line: &str) -> Process {
        Process::start(self.command(line)).unwrap()
    }

    fn stop_broker(&mut self) {
        self.broker.0.terminate().unwrap();
        self.broker.0.ended().unwrap();
    }

    fn start_broker_again(&mut self) {
        self.broker = start_broker(&self.data, self.nameserver.1, "a", self.broker.1.port());
    }
}

fn start_broker(
    data: &TempDir,
    nameserver: SocketAddr,
    name: &str,
    port: u16,
) -> (Process, SocketAddr) {
    let port = port.to_string();
    let settings =
        [("brokerName", name), ("listenPort", &port), ("mappedFileSizeCommitLog", "1048576")];
    cluster::broker(&data.path().join(name), &nameserver.to_string(), &settings).unwrap()
}

#[track_caller]
fn expect(process: &Process, words: &str) {
    process.line(|line| line.find(words)).unwrap();
}

/// The bodies that a reader has printed, sorted.
fn jobs(reader: &Process) -> Vec<String> {
    let said = reader.said();
    let mut jobs =
        Vec::from_iter(said.lines().filter(|it| it.starts_with("job-")).map(String::from));
    jobs.sort();
    jobs
}

#[test]
fn readers_and_a_writer_continue_after_a_restart_and_end_with_their_topic() {
    let mut site = Site::start();
    // This broker would create the topic for a writer that takes it to be new.
    let _other = start_broker(&site.data, site.nameserver.1, "b", 0);
    let mut readers = ["sub t --since start", "sub t --group g"].map(|line| site.spawn(line));
    let mut command = site.command("pub t");
    let piped = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut writer = piped.spawn().unwrap();
    let mut input = writer.stdin.take().unwrap();
    writeln!(input, "job-1").unwrap();
    readers.iter().for_each(|reader| expect(reader, "job-1"));

    site.stop_broker();
    writeln!(input, "job-2").unwrap();
    readers.iter().for_each(|reader| expect(reader, "trying again"));
    site.start_broker_again();
    drop(input);

    let written = writer.wait_with_output().unwrap();
    let notices = String::from_utf8_lossy(&written.stderr);
    assert!(
        written.status.success() && notices.contains("message 2: working again"),
        "{written:?}"
    );
    for reader in &readers {
        expect(reader, "job-2");
        expect(reader, "a: working again");
        assert_eq!(jobs(reader), ["job-1", "job-2"]);
    }
    let topics: serde_json::Value =
        serde_json::from_str(&site.run("topic list -o json").unwrap()).unwrap();
    assert_eq!(topics[0]["brokers"], serde_json::json!(["a"]));

    site.run("topic delete t --yes").unwrap();
    for reader in &mut readers {
        assert_eq!(reader.ended().unwrap().code(), Some(3), "{}", reader.said());
    }
}

#[test]
fn an_acknowledgement_waits_for_its_broker() {
    let mut site = Site::start();
    site.run("pub t job-1").unwrap();
    let gate = site.data.path().join("gate");
    let mut command = site.command("sub t --group g --limit 1 --invisible 1h --exec");
    command.arg(format!("cat; echo; until test -e {}; do sleep 0.1; done", gate.display()));
    let mut reader = Process::start(command).unwrap();
    expect(&reader, "job-1");

    site.stop_broker();
    std::fs::write(gate, "").unwrap();
    expect(&reader, "trying again");
    site.start_broker_again();

    assert!(reader.ended().unwrap().success());
    assert!(!reader.said().contains("delivered again"), "{}", reader.said());
    wait_until("no lag", || {
        site.run("group list -o json").is_some_and(|it| it.contains("\"lag\": 0"))
    });
}

#[test]
fn watched_commands_outlast_their_servers() {
    let mut site = Site::start();
    let (mut proxy, address) = cluster::proxy(site.nameserver.1, &[]).unwrap();
    let buses = format!("event bus list --proxy {address}");
    wait_until("the buses", || site.run(&buses));
    let lines = [("group show g", "retries"), (&*buses, "default"), ("status", "nameservers")];
    let [of_broker, of_proxy, of_nameserver] = lines.map(|(line, words)| {
        let watcher = site.spawn(&format!("{line} --watch 1s -o table"));
        watcher.line(|line| line.to_lowercase().find(words)).unwrap();
        watcher
    });
    let timers = site.spawn("message timer list --watch 1s");
    expect(&timers, "0 delayed messages pending");

    proxy.kill();
    expect(&of_proxy, "trying again");
    let port = address.port().to_string();
    let _proxy = cluster::proxy(site.nameserver.1, &[("grpcServerPort", &port)]).unwrap();
    expect(&of_proxy, "working again");

    site.stop_broker();
    expect(&of_broker, "trying again");
    site.start_broker_again();
    expect(&of_broker, "working again");

    site.nameserver.0.kill();
    for watcher in [&of_nameserver, &timers] {
        expect(watcher, "trying again");
    }
}
