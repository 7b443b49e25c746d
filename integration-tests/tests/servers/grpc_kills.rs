//! Proxies and brokers are killed under an official client that sends and receives. Runs with `FERROMQ_CLIENT_SUITES=1`.

use std::collections::{HashMap, HashSet};
use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use integration_tests::cluster::{self, Process, wait_until, workspace};
use integration_tests::shell::Shell;
use integration_tests::suites::{self, Waits};
use integration_tests::wire::Wire;
use protocol::body::TopicStatsTable;
use protocol::header::topic::GetTopicStatsInfo;

const TOPIC: &str = "T-kill-send";
const GROUP: &str = "G-kill-send";
/// How long the clients send.
const SECONDS: u64 = 20;
/// Those of a load that send, and those that receive.
const THREADS: usize = 2;
/// What one of them asks for at a time, and so what it may have in hand.
const BATCH: usize = 16;
/// How long the load may take to start, to send, and to see that nothing comes any more.
const PATIENCE: Duration = Duration::from_secs(180);

/// What a load has said, in order.
#[derive(Debug, Default)]
struct History {
    sent: Vec<(u64, String)>,
    acked: Vec<(u64, String)>,
    /// How often each message was received.
    got: HashMap<String, usize>,
    /// The texts that were redelivered although an acknowledgement of them had been answered.
    back: Vec<String>,
}

impl History {
    fn of(load: &Process) -> Self {
        let mut history = Self::default();
        let mut acked = HashSet::new();
        for line in load.said().lines() {
            let mut words = line.split(' ');
            let (Some(at), Some(what), Some(body)) = (words.next(), words.next(), words.next())
            else {
                continue;
            };
            let (Ok(at), body) = (at.parse(), body.to_owned()) else {
                continue;
            };
            match what {
                "sent" => history.sent.push((at, body)),
                "acked" => {
                    acked.insert(body.clone());
                    history.acked.push((at, body));
                }
                "got" => {
                    // As attempt 1 it is the same text stored twice: sent again when no answer came.
                    let again = words.next() != Some("1");
                    history.back.extend((again && acked.contains(&body)).then(|| body.clone()));
                    *history.got.entry(body).or_default() += 1;
                }
                _ => {}
            }
        }
        history
    }

    /// Demands that all that was sent arrived, and not much of it twice.
    fn whole(&self, kills: usize, broker: SocketAddr) {
        let lost: Vec<_> =
            self.sent.iter().filter(|(_, body)| !self.got.contains_key(body)).collect();
        assert!(lost.is_empty(), "{} of {} were lost: {lost:?}", lost.len(), self.sent.len());
        let again: usize = self.got.values().map(|times| times - 1).sum();
        println!("{} sent, {again} came again, {:?} after an ack", self.sent.len(), self.back);
        // Each receiver may have a batch in hand, and each sender a message that was stored and not answered.
        let in_flight = kills * THREADS * (BATCH + 1);
        // A repeated send stores a second message with the same text, which a killed proxy may have received.
        let stored = stored_texts(broker);
        assert!(stored.len() >= self.got.len(), "only {} messages are stored", stored.len());
        for text in &self.back {
            let copies = stored.iter().filter(|it| *it == text).count();
            assert!(copies > 1, "{text} came again although its acknowledgement was answered");
        }
        assert!(again <= in_flight, "{again} came again, {in_flight} were in flight");
    }
}

fn stored_texts(broker: SocketAddr) -> Vec<String> {
    let mut wire = Wire::connect(broker).unwrap();
    let (_, body) = wire.ask(&GetTopicStatsInfo { topic: TOPIC.to_owned() }).unwrap();
    let stats: TopicStatsTable = protocol::json::read(&body).unwrap();
    stats.offset_table.keys().flat_map(|queue| wire.bodies(TOPIC, queue.queue_id)).collect()
}

/// The longest time between two things in milliseconds.
fn longest_gap(times: &[(u64, String)]) -> u64 {
    // Threads say what they did in about the order in which they did it.
    let mut times: Vec<u64> = times.iter().map(|(at, _)| *at).collect();
    times.sort_unstable();
    times.windows(2).map(|pair| pair[1] - pair[0]).max().unwrap_or_default()
}

/// A topic, and the Java client sending to it and receiving from it.
fn load(nameserver: SocketAddr, endpoints: &str) -> Process {
    prepare(nameserver);
    Process::start(load_command(endpoints, GROUP)).unwrap()
}

fn prepare(nameserver: SocketAddr) {
    let plain = suites::cases().into_iter().find(|case| case.name == "send").unwrap();
    suites::prepare(nameserver, "kill", &[plain], Waits::Listed).unwrap();
}

fn load_command(endpoints: &str, group: &str) -> Command {
    let mut command = Command::new(workspace().join("integration-tests/clients/run"));
    command.args(["java5-load", "5.2.0", "--endpoints", endpoints, "--topic", TOPIC]);
    command.args(["--group", group, "--seconds", &SECONDS.to_string()]);
    command.args(["--threads", &THREADS.to_string()]);
    command
}

/// The Java client as a consumer that runs until it is killed.
fn consumer(endpoints: &str, group: &str, user: &str) -> Process {
    let mut command = load_command(endpoints, group);
    command.arg("--receive-only").env("FERROMQ_ACCESS_KEY", user);
    let consumer = Process::start(command).unwrap();
    consumer.line_within(PATIENCE, |line| line.ends_with(" started").then_some(())).unwrap();
    consumer
}

/// Waits until this many more messages have been acknowledged.
fn goes_on(load: &Process, more: usize) {
    let count = || load.said().matches(" acked ").count();
    let wanted = count() + more;
    let enough = |line: &str| line.contains(" acked ") && count() >= wanted;
    load.line_within(PATIENCE, |line| enough(line).then_some(())).unwrap();
}

fn done(load: &Process) -> History {
    load.line_within(PATIENCE, |line| line.ends_with(" done").then_some(())).unwrap();
    History::of(load)
}

fn broker(data: &Path, nameserver: SocketAddr, port: &str) -> (Process, SocketAddr) {
    cluster::broker(data, &nameserver.to_string(), &[("listenPort", port)]).unwrap()
}

#[test]
#[ignore = "needs the official clients; see docs/internals/testing.md"]
fn clients_go_on_at_once_with_another_proxy_when_theirs_is_killed() {
    let data = tempfile::tempdir().unwrap();
    let (_name_server, nameserver) = cluster::nameserver(&data.path().join("nameserver")).unwrap();
    let (_broker_process, address) = broker(&data.path().join("broker"), nameserver, "0");
    let (mut first, one) = cluster::proxy(nameserver, &[]).unwrap();
    let (_second, other) = cluster::proxy(nameserver, &[]).unwrap();
    let load = load(nameserver, &format!("{one};{other}"));
    goes_on(&load, 500);
    first.kill();
    goes_on(&load, 500);
    let history = done(&load);
    let sending = longest_gap(&history.sent);
    let receiving = longest_gap(&history.acked);
    println!("no message was sent for {sending} ms, none acknowledged for {receiving} ms");
    history.whole(1, address);
    assert!(sending < 1000 && receiving < 1000, "{sending} and {receiving} ms");
}

#[test]
#[ignore = "needs the official clients; see docs/internals/testing.md"]
fn a_broker_killed_under_receivers_loses_nothing() {
    let data = tempfile::tempdir().unwrap();
    let (_name_server, nameserver) = cluster::nameserver(&data.path().join("nameserver")).unwrap();
    let store = data.path().join("broker");
    let (mut broker_process, address) = broker(&store, nameserver, "0");
    let port = address.port().to_string();
    let (_proxy_process, proxy) = cluster::proxy(nameserver, &[]).unwrap();
    let load = load(nameserver, &proxy.to_string());
    const KILLS: usize = 2;
    for _ in 0..KILLS {
        goes_on(&load, 300);
        broker_process.kill();
        (broker_process, _) = broker(&store, nameserver, &port);
    }
    goes_on(&load, 300);
    done(&load).whole(KILLS, address);
}

#[test]
#[ignore = "needs the official clients; see docs/internals/testing.md"]
fn instances_and_lanes_miss_nothing_and_sends_are_stored_once_through_kills() {
    let data = tempfile::tempdir().unwrap();
    let (_name_server, nameserver) = cluster::nameserver(&data.path().join("nameserver")).unwrap();
    let store = data.path().join("broker");
    let (mut broker_process, address) = broker(&store, nameserver, "0");
    let (mut first, one) = cluster::proxy(nameserver, &[]).unwrap();
    let (_second, other) = cluster::proxy(nameserver, &[]).unwrap();
    let endpoints = format!("{one};{other}");

    prepare(nameserver);
    let shell = Shell { nameserver, proxy: other, user: None };
    shell.ok(&format!("topic update {TOPIC} --dedup-window 10m"), "");
    shell.ok(&format!("group update {GROUP} --model broadcasting"), "");
    shell.ok("group create lanes", "");
    shell.ok("group lane update lanes canary --share 50 --for-user new", "");
    let instance = consumer(&endpoints, GROUP, "old");
    let mut canary = consumer(&endpoints, "lanes", "new");
    let main = consumer(&endpoints, "lanes", "old");
    let load = Process::start(load_command(&endpoints, GROUP)).unwrap();

    goes_on(&canary, 50);
    canary.kill();
    first.kill();
    goes_on(&load, 100);
    broker_process.kill();
    let _restarted = broker(&store, nameserver, &address.port().to_string());
    goes_on(&load, 100);

    let history = done(&load);
    history.whole(2, address);
    let have_all = |consumers: &[&Process]| {
        let got = Vec::from_iter(consumers.iter().map(|consumer| History::of(consumer).got));
        history.sent.iter().all(|(_, text)| got.iter().any(|got| got.contains_key(text)))
    };
    wait_until("the other instance has all messages", || have_all(&[&instance]));
    wait_until("the lanes have all messages", || have_all(&[&main, &canary]));
    let stored = stored_texts(address);
    assert_eq!(HashSet::<&String>::from_iter(&stored).len(), stored.len(), "distinct messages");
}
