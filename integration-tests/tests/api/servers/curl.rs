//! Messaging with the program `curl`, alone and together with the official clients.

use std::collections::BTreeSet;
use std::process::Command;

use integration_tests::cluster::{Process, Standalone, wait_until};
use integration_tests::stock;
use remoting::clock;
use serde_json::{Value, json};
use tempfile::TempDir;

struct Server {
    standalone: Standalone,
    _data: TempDir,
}

impl Server {
    /// Starts a server without the event bridge, and creates a topic of each type and an ordered group with `curl`.
    fn start() -> Self {
        let data = tempfile::tempdir().unwrap();
        let settings = [("httpPort", "off"), ("enableEventBridge", "false")];
        let standalone = Standalone::start(data.path(), &settings).unwrap();
        let server = Self { standalone, _data: data };
        for (topic, kind) in [("jobs", "normal"), ("steps", "fifo"), ("later", "delay")] {
            server.curl("PUT", &format!("topics/{topic}"), &json!({"kind": kind}).to_string());
        }
        server.curl("PUT", "groups/ordered", r#"{"ordered": true}"#);
        server
    }

    #[track_caller]
    fn curl(&self, method: &str, path: &str, body: &str) -> Value {
        let mut curl = Command::new("curl");
        curl.args(["-q", "-sS", "--noproxy", "*", "--fail-with-body", "-X", method]);
        curl.args((!body.is_empty()).then_some(["--data-binary", body]).into_iter().flatten());
        let output =
            curl.arg(format!("http://{}/v1/{path}", self.standalone.proxy)).output().unwrap();
        assert!(output.status.success(), "{method} {path}: {output:?}");
        serde_json::from_slice(&output.stdout).unwrap()
    }

    /// Receives once, acknowledges the messages, and returns their bodies.
    fn take(&self, group: &str, topic: &str) -> Vec<String> {
        let path = format!("groups/{group}/receive?topic={topic}&max=32&waitMs=500");
        let answer = self.curl("POST", &path, "");
        let messages = answer["messages"].as_array().unwrap();
        let receipts: Vec<_> = messages.iter().map(|it| &it["receipt"]).collect();
        let body = json!({"receipts": receipts}).to_string();
        assert_eq!(self.curl("POST", &format!("groups/{group}/ack"), &body)["failed"], 0);
        messages.iter().map(|it| it["body"].as_str().unwrap().to_owned()).collect()
    }

    fn take_all(&self, group: &str, topic: &str, count: usize) -> Vec<String> {
        let mut all = Vec::new();
        wait_until("the messages to arrive", || {
            all.extend(self.take(group, topic));
            all.len() >= count
        });
        all
    }

    fn publish_steps(&self) -> Vec<String> {
        let steps: Vec<_> = (0..10).map(|step| format!("step-{step}")).collect();
        for step in &steps {
            self.curl("POST", "topics/steps/publish?orderBy=order-7", step);
        }
        steps
    }
}

#[test]
fn curl_alone_creates_topics_and_moves_normal_ordered_and_delayed_messages() {
    let server = Server::start();
    server.curl("POST", "topics/jobs/publish?tag=resize", "a=1&b=19.90\n");
    assert_eq!(server.take_all("workers", "jobs", 1), ["a=1&b=19.90\n"]);
    let steps = server.publish_steps();
    assert_eq!(server.take_all("ordered", "steps", steps.len()), steps);
    let due_ms = server.curl("POST", "topics/later/publish?delay=1s", "wake up")["dueMs"].as_i64();
    assert_eq!(server.take_all("sleeper", "later", 1), ["wake up"]);
    assert!(clock::now_ms() >= due_ms.unwrap());
}

#[test]
#[ignore = "needs the official clients; see docs/internals/testing.md"]
fn curl_exchanges_messages_with_the_official_remoting_client() {
    let server = Server::start();
    let nameserver = server.standalone.nameserver.to_string();
    let java = |program: &str, flags: &[&str]| {
        stock::client(&[&[program, "5.5.0", &nameserver], flags].concat())
    };
    let output = java("java-produce", &["--topic", "jobs", "--count", "50"]).output().unwrap();
    // On a busy machine, the client's first sends can time out. It prints only the confirmed ones.
    let confirmed = std::str::from_utf8(&output.stdout).unwrap().lines();
    let mut due: BTreeSet<_> = confirmed.filter_map(|line| line.rsplit(' ').next()).collect();
    assert!(!due.is_empty(), "{output:?}");
    wait_until("the confirmed messages", || {
        for body in server.take("workers", "jobs") {
            due.remove(body.as_str());
        }
        due.is_empty()
    });

    let steps = server.publish_steps();
    let id = server.curl("POST", "topics/later/publish?delay=1s", "step-late")["id"].clone();
    for (topic, expected) in [("steps", steps), ("later", vec!["step-late".to_owned()])] {
        let flags = ["--topic", topic, "--group", topic];
        let consumer = Process::start(java("java-consume", &flags)).unwrap();
        let last = &expected[expected.len() - 1];
        consumer.line(|line| line.ends_with(last).then_some(())).unwrap();
        let said = consumer.said();
        let bodies = said.lines().filter_map(|line| line.rsplit(' ').next());
        let bodies: Vec<_> = bodies.filter(|it| it.starts_with("step-")).collect();
        assert_eq!(bodies, expected);
        assert_eq!(said.contains(id.as_str().unwrap()), topic == "later");
    }
}

#[test]
#[ignore = "needs the official clients; see docs/internals/testing.md"]
fn curl_shares_a_group_with_the_official_grpc_client() {
    let server = Server::start();
    let proxy = server.standalone.proxy.to_string();
    let flags = ["--endpoints", &proxy, "--topic", "jobs", "--group", "shared", "--seconds", "5"];
    let java =
        Process::start(stock::client(&[&["java5-load", "5.2.0"], &flags[..]].concat())).unwrap();
    let reported = |what: &str| -> Vec<String> {
        let said = java.said();
        said.lines()
            .filter_map(|line| Some(line.split_once(what)?.1.split(' ').next()?.to_owned()))
            .collect()
    };
    wait_until("the Java client", || !reported(" got ").is_empty());
    let mut sent = Vec::new();
    let mut received = Vec::new();
    // Either consumer may get any message, so this continues until each has got one from the other.
    wait_until("messages in both directions", || {
        sent.push(format!("curl-{}", sent.len()));
        server.curl("POST", "topics/jobs/publish", &sent[sent.len() - 1]);
        if !received.iter().any(|it: &String| it.starts_with('p')) {
            received.extend(server.take("shared", "jobs"));
            return false;
        }
        reported(" got ").iter().any(|it| it.starts_with("curl-"))
    });
    wait_until("the Java client to finish", || java.said().contains(" done"));
    sent.extend(reported(" sent "));
    received.extend(reported(" got "));
    sent.sort();
    received.sort();
    assert!(sent == received, "{} were sent, and {} received", sent.len(), received.len());
}
