//! Brokers that return with a stale store, with a copied store, or after their group has worked without them.
//!
//! A lost tail is made by restoring a copy of the store, which needs no root. The program `power` makes real power cuts.

mod acting_master;
mod controlled;
mod earlier_release;
mod fixed_roles;
mod histories;
mod kept;
mod removal;
mod restored;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::{Command, Output};

use integration_tests::cluster::{self, Process, wait_until};
use integration_tests::wire::Wire;
use integration_tests::{access, ask};
use tempfile::TempDir;

const TOPIC: &str = "orders";

type Settings<'a> = &'a [(&'a str, &'a str)];

/// A nameserver, and a folder for the stores of one broker group.
struct Site {
    _process: Process,
    nameserver: SocketAddr,
    data: TempDir,
}

impl Site {
    fn new(settings: Settings<'_>) -> Self {
        let data = tempfile::tempdir().unwrap();
        let (process, nameserver) =
            cluster::nameserver_with(&data.path().join("nameserver"), settings).unwrap();
        Self { _process: process, nameserver, data }
    }

    fn store(&self, name: &str) -> PathBuf {
        self.data.path().join(name)
    }

    /// Starts a broker on new ports, and does not wait for it.
    fn start(&self, store: &str, settings: Settings<'_>) -> Process {
        let mut command = cluster::ferromq();
        command.args(["server", "broker", "-n", &self.nameserver.to_string()]);
        let mut set = |key: &str, value: &str| {
            command.arg("--set").arg(format!("{key}={value}"));
        };
        set("storePathRootDir", self.store(store).to_str().unwrap());
        let common = [
            ("brokerName", "broker-a"),
            ("listenPort", "0"),
            ("haListenPort", "0"),
            ("httpPort", "off"),
            ("slaveTimeout", "50000"),
            ("mappedFileSizeCommitLog", "262144"),
        ];
        common.iter().chain(settings).for_each(|(key, value)| set(key, value));
        if let Some(user) = access::user() {
            access::of_broker(&user).iter().for_each(|(key, value)| set(key, value.as_ref()));
            access::of_others().iter().for_each(|(key, value)| set(key, value.as_ref()));
        }
        Process::start(command).unwrap()
    }

    /// Copies the store of a broker that is not running.
    fn copy(&self, from: &str, to: &str) {
        let copied = Command::new("cp").arg("-R").args([self.store(from), self.store(to)]).status();
        assert!(copied.unwrap().success());
    }

    fn command(words: &[&str]) -> Output {
        cluster::ferromq().args(words).output().unwrap()
    }

    /// The JSON output of a command, or null.
    fn output(&self, words: &[&str]) -> serde_json::Value {
        let nameserver = self.nameserver.to_string();
        let output = Self::command(&[words, &["-n", &nameserver, "-o", "json"]].concat());
        serde_json::from_slice(&output.stdout).unwrap_or_default()
    }

    /// Waits until `ferromq cluster broker list` shows these states.
    #[track_caller]
    fn wait_for_states(&self, expected: &[&str]) {
        wait_until(&expected.join(" "), || {
            let brokers = self.output(&["cluster", "broker", "list"]);
            let states = brokers.as_array().into_iter().flatten().map(|it| it["state"].as_str());
            states.flatten().eq(expected.iter().copied())
        });
    }

    /// Waits until `ferromq doctor` reports a problem with this text.
    fn doctor_reports(&self, text: &str) {
        wait_until(text, || {
            let nameserver = self.nameserver.to_string();
            let output = Self::command(&["doctor", "-n", &nameserver, "-o", "json"]);
            let is_named = String::from_utf8_lossy(&output.stdout).contains(text);
            (is_named && !output.status.success()).then_some(())
        });
    }
}

fn logs(process: &Process, text: &str) {
    process.line(|line| line.contains(text).then_some(())).unwrap();
}

fn address_after(process: &Process, sentence: &str) -> SocketAddr {
    process.line(|line| cluster::logged_address(line, sentence)).unwrap()
}

fn connect(process: &Process) -> Wire {
    Wire::connect(address_after(process, "broker ready")).unwrap()
}

fn stop(mut process: Process) {
    process.terminate().unwrap();
    assert!(process.ended().unwrap().success(), "{}", process.said());
}

/// Sends `count` more messages, of which 40 fill a log file, and adds them to `sent`.
fn send(wire: &mut Wire, sent: &mut Vec<String>, count: usize) {
    for _ in 0..count {
        let body = format!("{} {}", sent.len(), "x".repeat(6000));
        let reply = wire.call(ask::plain_send(TOPIC, 0, body.as_bytes())).unwrap();
        assert_eq!(reply.code, 0, "{:?}", reply.remark);
        sent.push(body);
    }
}

fn assert_holds(wire: &mut Wire, sent: &[String]) {
    let found = wire.bodies(TOPIC, 0);
    assert!(found == sent, "the broker has {} messages, and {} were sent", found.len(), sent.len());
}
