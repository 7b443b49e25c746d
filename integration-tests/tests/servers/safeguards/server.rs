//! A standalone server with the command line and raw requests.

use std::io::Write as _;
use std::net::SocketAddr;
use std::process::Stdio;

use integration_tests::ask;
use integration_tests::cluster::{self, Process, Standalone, wait_until};
use integration_tests::wire::Wire;
use protocol::fields::Sink as _;
use protocol::frame::Command;
use serde_json::Value;
use tempfile::TempDir;

pub(crate) const SMALL_FILES: (&str, &str) = ("mappedFileSizeCommitLog", "1048576");

pub(crate) struct Server {
    pub(crate) standalone: Standalone,
    pub(crate) data: TempDir,
}

/// The outcome of a command.
#[derive(Debug)]
pub(crate) struct Ran {
    pub(crate) is_ok: bool,
    pub(crate) out: String,
    pub(crate) err: String,
}

impl Server {
    pub(crate) fn start(settings: &[(&str, &str)]) -> Self {
        let data = tempfile::tempdir().unwrap();
        let settings = [&[SMALL_FILES], settings].concat();
        let server = Self { standalone: Standalone::start(data.path(), &settings).unwrap(), data };
        let Standalone { nameserver, proxy, .. } = server.standalone;
        server.ok(&format!("context create here -n {nameserver} --proxy {proxy}"));
        wait_until("the broker", || server.run("cluster broker list", "").out.find("broker-a"));
        server
    }

    /// Starts another broker group and waits until the nameserver lists it.
    pub(crate) fn add_broker(&self, name: &str) -> (Process, SocketAddr) {
        let folder = self.data.path().join(name);
        let nameserver = self.standalone.nameserver.to_string();
        let started =
            cluster::broker(&folder, &nameserver, &[SMALL_FILES, ("brokerName", name)]).unwrap();
        wait_until("the new broker", || {
            self.run("cluster broker list", "").out.contains(name).then_some(())
        });
        started
    }

    pub(crate) fn wire(&self) -> Wire {
        Wire::connect(self.standalone.broker).unwrap()
    }

    /// Runs a command whose words are separated by spaces, with this standard input.
    pub(crate) fn run(&self, line: &str, input: &str) -> Ran {
        let mut command = cluster::ferromq();
        command.args(line.split(' ')).env_remove("NAMESRV_ADDR");
        command.env("FERROMQ_CONTEXTS", self.data.path().join("contexts.toml"));
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn().unwrap();
        child.stdin.take().unwrap().write_all(input.as_bytes()).unwrap();
        let output = child.wait_with_output().unwrap();
        let [out, err] =
            [output.stdout, output.stderr].map(|bytes| String::from_utf8(bytes).unwrap());
        Ran { is_ok: output.status.success(), out, err }
    }

    /// The output of a command that must succeed.
    pub(crate) fn ok(&self, line: &str) -> String {
        let ran = self.run(line, "");
        assert!(ran.is_ok, "{line}: {ran:?}");
        ran.out
    }

    pub(crate) fn json(&self, line: &str) -> Value {
        serde_json::from_str(&self.ok(&format!("{line} -o json"))).unwrap()
    }

    /// Runs a command that must fail with these words.
    pub(crate) fn refuses(&self, line: &str, input: &str, words: &str) {
        let ran = self.run(line, input);
        assert!(!ran.is_ok && ran.err.contains(words), "{line}: {ran:?}");
    }

    /// The bodies that a new reader of a topic gets, sorted.
    pub(crate) fn bodies(&self, topic: &str) -> Vec<String> {
        let text = self.ok(&format!("sub {topic} --since start --no-follow"));
        let mut bodies: Vec<_> = text.lines().map(str::to_owned).collect();
        bodies.sort();
        bodies
    }
}

/// Sends a message and returns the answer, whatever its code.
pub(crate) fn try_send(
    wire: &mut Wire,
    (topic, queue_id): (&str, i32),
    properties: &[(&str, &str)],
    body: &str,
) -> Command<'static> {
    let mut request = ask::plain_send(topic, queue_id, body.as_bytes());
    request.fields.put("i", &protocol::properties::encode(properties.iter().copied()));
    wire.call(request).unwrap()
}

pub(crate) fn send(
    wire: &mut Wire,
    queue: (&str, i32),
    properties: &[(&str, &str)],
    body: &str,
) -> Command<'static> {
    let reply = try_send(wire, queue, properties, body);
    assert_eq!(reply.code, 0, "{reply:?}");
    reply
}

pub(crate) fn commit(wire: &mut Wire, group: &str, (topic, queue_id): (&str, i32), offset: i64) {
    ask::make_group(wire, group).unwrap();
    wire.ask(&ask::update_offset(&(group.to_owned(), topic.to_owned(), queue_id), offset)).unwrap();
}
