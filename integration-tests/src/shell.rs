//! Runs `ferromq` commands against one cluster.
#![allow(clippy::unwrap_used, reason = "only tests use this module, and a panic fails the test")]

use std::io::Write as _;
use std::net::SocketAddr;
use std::process::{Command, Output, Stdio};

use serde_json::Value;
use tempfile::TempDir;

use crate::cluster::{Process, Standalone, ferromq, wait_until};

/// The commands that work on a proxy, which they would otherwise have to discover.
const WITH_PROXY: [&str; 8] =
    ["apply", "connector", "doctor", "event", "export", "flow", "rule", "schema"];

/// The addresses and the user with which commands run.
#[derive(Debug, Clone, Copy)]
pub struct Shell {
    pub nameserver: SocketAddr,
    pub proxy: SocketAddr,
    pub user: Option<(&'static str, &'static str)>,
}

/// Starts a standalone server, which runs until the first value is dropped. A setting whose name begins with `FERROMQ_` is
/// an environment variable, because `--set` reaches only the broker.
pub fn start(settings: &[(&str, &str)]) -> ((Standalone, TempDir), Shell) {
    let data = tempfile::tempdir().unwrap();
    let usual = [("httpPort", "0"), ("mappedFileSizeCommitLog", "16777216")];
    let (variables, keys): (Vec<_>, Vec<_>) =
        usual.iter().chain(settings).copied().partition(|(name, _)| name.starts_with("FERROMQ_"));
    let mut command = Standalone::command(data.path(), &keys);
    command.envs(variables);
    let server = Standalone::ready(Process::start(command).unwrap()).unwrap();
    let shell = Shell { nameserver: server.nameserver, proxy: server.proxy, user: None };
    ((server, data), shell)
}

pub fn printed(output: &Output) -> String {
    String::from_utf8_lossy(&[&output.stdout[..], &output.stderr].concat()).into_owned()
}

/// Keeps one row of `topic show -o json` for each broker group. It has the settings and the size of the topic there.
pub fn broker_groups(queues: &Value) -> Vec<Value> {
    let mut rows = queues.as_array().unwrap().clone();
    rows.sort_by_key(|row| row["broker"].to_string());
    rows.dedup_by_key(|row| row["broker"].clone());
    rows
}

impl Shell {
    /// Runs a command whose arguments are separated by spaces.
    pub fn run(&self, line: &str, input: &str) -> Output {
        self.run_with(ferromq(), line, input)
    }

    /// Like [`Self::run`], with another `ferromq` binary.
    pub fn run_with(&self, mut command: Command, line: &str, input: &str) -> Output {
        command.args(line.split(' ')).env("FERROMQ_CONTEXTS", "/nonexistent");
        command.env("NAMESRV_ADDR", self.nameserver.to_string());
        let words = Vec::from_iter(line.split(' '));
        let needs_proxy = WITH_PROXY.contains(&words[0]) || words.contains(&"--flow");
        if needs_proxy && !words.contains(&"--proxy") {
            command.args(["--proxy", &self.proxy.to_string()]);
        }
        if let Some((name, secret)) = self.user {
            command.env("FERROMQ_ACCESS_KEY", name).env("FERROMQ_SECRET_KEY", secret);
        }
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn().unwrap();
        let mut stdin = child.stdin.take().unwrap();
        std::thread::scope(|scope| {
            // The command may end without reading its input.
            scope.spawn(move || stdin.write_all(input.as_bytes()).is_ok());
            child.wait_with_output().unwrap()
        })
    }

    /// The same cluster as a super user. A server refuses signed requests until its broker has registered.
    pub fn signed_in(self, name: &'static str, secret: &'static str) -> Self {
        let shell = Self { user: Some((name, secret)), ..self };
        wait_until("the first signed request", || shell.run("user list", "").status.success());
        shell
    }

    /// Runs a command that must succeed, and returns its standard output.
    #[track_caller]
    pub fn ok(&self, line: &str, input: &str) -> String {
        let output = self.run(line, input);
        assert!(output.status.success(), "{line}: {}", printed(&output));
        String::from_utf8(output.stdout).unwrap()
    }

    /// Runs a command that must fail with all of these texts.
    #[track_caller]
    pub fn fails(&self, line: &str, input: &str, expected: &[&str]) {
        let output = self.run(line, input);
        let text = printed(&output);
        let has_all = expected.iter().all(|part| text.contains(part));
        assert!(!output.status.success() && has_all, "{line}: expected {expected:?} in: {text}");
    }

    #[track_caller]
    pub fn json(&self, line: &str) -> Value {
        serde_json::from_str(&self.ok(&format!("{line} -o json"), "")).unwrap()
    }

    #[track_caller]
    pub fn apply(&self, file: &str) -> String {
        self.ok("apply -f -", file)
    }

    /// Publishes messages in order to one queue. `topic` may be followed by flags.
    #[track_caller]
    pub fn publish(&self, topic: &str, bodies: impl IntoIterator<Item = impl ToString>) {
        let lines: String = bodies.into_iter().map(|body| body.to_string() + "\n").collect();
        self.ok(&format!("pub {topic} --order-by test"), &lines);
    }

    /// The bodies of all messages in a topic, or nothing if it does not exist yet.
    pub fn read(&self, topic: &str) -> Vec<String> {
        let output = self.run(&format!("sub {topic} --since start --no-follow"), "");
        String::from_utf8(output.stdout).unwrap().lines().map(str::to_owned).collect()
    }

    /// Waits until a topic has at least `count` messages, and returns all of them.
    pub fn wait_for(&self, topic: &str, count: usize) -> Vec<String> {
        let what = format!("{count} messages in {topic}");
        wait_until(&what, || Some(self.read(topic)).filter(|bodies| bodies.len() >= count))
    }

    /// Waits until the status of a flow fulfils a condition, and returns it.
    pub fn wait_for_status(&self, flow: &str, holds: impl Fn(&Value) -> bool) -> Value {
        let status = || self.json(&format!("flow show {flow}"))["status"].take();
        wait_until(&format!("a status of the flow {flow}"), || Some(status()).filter(&holds))
    }
}
