//! Runs scenes side by side. Each has a topic with two queues and a group, both with the name of the scene.

use std::fs::File;
use std::io::Write as _;
use std::sync::Mutex;
use std::thread;
use std::time::Duration;

use integration_tests::cluster::{PATIENCE, Process, Standalone};
use integration_tests::wire::Wire;
use integration_tests::{ask, stock};
use remoting::clock;
use serde_json::{Value, json};

use crate::client::Api;
use crate::figures::shop::contains;

pub(super) type Play = (&'static str, fn(&Scene<'_>));

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Client {
    Remoting,
    Grpc,
}

pub(super) struct Scene<'a> {
    pub name: &'static str,
    pub pulls: bool,
    api: Api,
    script: &'a File,
    consumers: &'a Mutex<Process>,
}

/// `FERROMQ_SCENES=NAME,NAME` selects scenes.
pub(super) fn play(client: Client, scenes: &[Play]) {
    let data = tempfile::tempdir().unwrap();
    let settings = [
        ("httpPort", "off"),
        ("mappedFileSizeCommitLog", "8388608"),
        ("enablePropertyFilter", "true"),
    ];
    let server = Standalone::start(&data.path().join("server"), &settings).unwrap();
    let path = data.path().join("script");
    let script = &File::options().create(true).append(true).open(&path).unwrap();
    let mut command = match client {
        Client::Remoting => {
            stock::client(&["java-scenes", "4.9.8", &server.nameserver.to_string()])
        }
        Client::Grpc => {
            stock::client(&["java5-scenes", "5.2.0", "--endpoints", &server.proxy.to_string()])
        }
    };
    let offsets = format!("-Drocketmq.client.localOffsetStoreDir={}", data.path().display());
    command.arg("--script").arg(path).env("JAVA_OPTS", offsets);
    let consumers = &Mutex::new(Process::start(command).unwrap());
    let selected = std::env::var("FERROMQ_SCENES").ok();
    let is_selected =
        |it: &&Play| selected.as_ref().is_none_or(|all| all.split(',').any(|name| name == it.0));
    let mut wire = Wire::connect(server.broker).unwrap();
    thread::scope(|scope| {
        for &(name, play) in scenes.iter().filter(is_selected) {
            let api = Api::new(server.proxy);
            let pulls = client == Client::Remoting;
            let scene = Scene { name, pulls, api, script, consumers };
            scene.change("PUT", "topics/@", json!({"queues": 2}));
            scene.change("PUT", "groups/@", json!({}));
            for queue in 0..2 {
                wire.ask(&ask::update_offset(&(name.into(), name.into(), queue), 0)).unwrap();
            }
            thread::Builder::new()
                .name(name.into())
                .spawn_scoped(scope, move || play(&scene))
                .unwrap();
        }
    });
}

/// Reads a value once a second until it has these fields.
#[track_caller]
pub(super) fn eventually(fields: Value, mut read: impl FnMut() -> Value) -> Value {
    let started = clock::instant();
    loop {
        let found = read();
        if contains(&found, &fields) {
            return found;
        }
        assert!(started.elapsed() < 3 * PATIENCE, "expected {fields}\nfound {found}");
        thread::sleep(Duration::from_secs(1));
    }
}

impl Scene<'_> {
    /// In a path, `@` stands for the name of the scene.
    #[track_caller]
    pub(super) fn change(&self, method: &str, path: &str, body: Value) -> Value {
        let path = format!("/v1/{}", path.replace('@', self.name));
        // On a busy machine, the broker can miss the two seconds of a query.
        let mut answer = eventually(json!({"isAnswered": true}), || {
            let answer = self.api.send(method, &path, &body);
            let is_answered = answer.status < 500;
            json!({"isAnswered": is_answered, "body": if is_answered { answer.ok() } else { answer.json() }})
        });
        answer["body"].take()
    }

    pub(super) fn reset(&self, to: &str) {
        self.change("POST", "groups/@/reset", json!({"topic": self.name, "to": to}));
    }

    /// Runs a line of the consumers' script.
    #[track_caller]
    pub(super) fn run(&self, line: &str) {
        let line = line.replace('@', self.name) + "\n";
        let mut script = self.script;
        script.write_all(line.as_bytes()).unwrap();
        eventually(json!({"isDone": true}), || {
            let said = self.consumers.lock().unwrap().said();
            assert!(!said.contains(&format!("failed {line}")), "{said}");
            json!({"isDone": said.contains(&format!("done {line}")), "said": said})
        });
    }

    /// Starts the member `one` without a filter.
    pub(super) fn start(&self, behaviour: &str) {
        self.run(&format!("start @ one {behaviour} @ *"));
    }

    /// Returns the id of the first message.
    pub(super) fn send(&self, queue: i32, tag: &str, count: usize) -> String {
        let messages = vec![json!({"body": "{}", "tag": tag, "queue": queue}); count];
        let sent = self.change("POST", "topics/@/messages", messages.into());
        sent["ids"][0].as_str().unwrap().to_owned()
    }

    pub(super) fn group(&self) -> Value {
        self.change("GET", "groups/@", Value::Null)
    }

    #[track_caller]
    pub(super) fn becomes(&self, fields: Value) -> Value {
        eventually(fields, || self.group())
    }

    pub(super) fn trace(&self, id: &str) -> Value {
        self.change("GET", &format!("topics/@/messages/{id}/trace"), Value::Null)["consumers"][0]
            .take()
    }

    #[track_caller]
    pub(super) fn traces(&self, id: &str, state: &str) -> Value {
        eventually(json!({"state": state}), || self.trace(id))
    }

    /// The findings about the group, or null if the groups were not checked.
    pub(super) fn findings(&self) -> Value {
        let all = self.change("GET", "findings", Value::Null);
        let items = all["items"].as_array().unwrap().iter();
        if all["missing"] != json!([]) || items.clone().any(|it| it["code"] == "notChecked") {
            return Value::Null;
        }
        items.filter(|it| it["values"]["group"] == self.name).cloned().collect()
    }

    /// Waits until the group has exactly these findings.
    #[track_caller]
    pub(super) fn finds(&self, findings: Value) -> Value {
        eventually(findings, || self.findings())
    }

    #[track_caller]
    pub(super) fn becomes_healthy(&self) {
        self.becomes(json!({"state": "keepsUp", "lag": 0, "cause": null}));
        self.finds(json!([]));
    }
}
