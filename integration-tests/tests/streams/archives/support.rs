//! A client for archives, a server with tiered storage, and events to archive.

use std::net::SocketAddr;
use std::ops::Range;
use std::path::Path;

use integration_tests::ask;
use integration_tests::cluster::{PATIENCE, Process, Standalone, wait_until};
use integration_tests::faketime;
use integration_tests::shell::Shell;
use integration_tests::wire::{Wire, success};
use protocol::header::send::Send;
use protocol::message::BatchEntry;
use protocol::properties;
use protocol::request::RequestCode;
use reqwest::blocking::Client;
use serde_json::{Value, json};

pub(super) const PAID: &str = r#"{"type":["paid"]}"#;

#[derive(Debug, Clone)]
pub(super) struct Site {
    pub(super) shell: Shell,
    http: Client,
}

impl Site {
    pub(super) fn new(shell: Shell) -> Self {
        // This fails only if a provider is already installed.
        let _ = remoting::tls::crypto_provider().install_default();
        Self { shell, http: Client::builder().no_proxy().timeout(10 * PATIENCE).build().unwrap() }
    }

    /// The lines of the answer. `target` names an operation of Amazon's API.
    fn lines(&self, method: &str, path: &str, target: &str, body: &Value) -> Vec<Value> {
        let url = format!("http://{}{path}", self.shell.proxy);
        let mut request = self.http.request(method.parse().unwrap(), url);
        if let Some((name, secret)) = self.shell.user {
            request = request.basic_auth(name, Some(secret));
        }
        if !target.is_empty() {
            request = request.header("x-amz-target", format!("AWSEvents.{target}"));
        }
        if !body.is_null() {
            request = request.header("content-type", "application/json").body(body.to_string());
        }
        // A query that fails after its first line aborts the connection, so its answer lacks the line `done`.
        let answer = std::io::BufReader::new(request.send().unwrap());
        serde_json::Deserializer::from_reader(answer).into_iter().map_while(Result::ok).collect()
    }

    pub(super) fn call(&self, method: &str, path: &str, body: &Value) -> Value {
        self.lines(method, path, "", body).pop().unwrap_or_default()
    }

    pub(super) fn get(&self, path: &str) -> Value {
        self.call("GET", path, &Value::Null)
    }

    pub(super) fn amazon(&self, operation: &str, input: &Value) -> Value {
        self.lines("POST", "/", operation, input).pop().unwrap()
    }

    /// The rows of a query and its summary, or its error.
    pub(super) fn try_sql(&self, sql: &str) -> Result<(Value, Value), String> {
        let lines = self.lines("POST", "/v1/sql", "", &json!({"sql": sql, "timeoutMs": 600_000}));
        let rows = lines.iter().filter_map(|line| line["rows"].as_array()).flatten();
        match lines.last().unwrap_or(&Value::Null) {
            last if last["done"].is_object() => Ok((rows.cloned().collect(), last["done"].clone())),
            last => Err(last["error"].to_string()),
        }
    }

    #[track_caller]
    pub(super) fn sql(&self, sql: &str) -> Value {
        self.try_sql(sql).unwrap().0
    }

    /// Waits until an archive has examined all events, and returns the number that it has.
    pub(super) fn settled(&self, archive: &str) -> Value {
        wait_until("the archive to catch up", || {
            let status = self.get(&format!("/v1/archives/{archive}/status"));
            (status["waiting"] == 0).then(|| status["events"].clone())
        })
    }

    /// Replays a time range of an archive of the bus `shop` to a new topic, which has the name of the replay.
    pub(super) fn start_replay(&self, name: &str, archive: &str, times: Range<i64>) {
        self.shell.ok(&format!("topic create {name}"), "");
        let pattern = json!({"ebreplay": [name]});
        let create = format!("rule create {name} -b shop --to-topic {name} --pattern {pattern}");
        // The proxy's route can still have a group that has just left.
        wait_until("the rule", || self.shell.run(&create, "").status.success());
        let [since, until] = [times.start, times.end].map(remoting::clock::rfc3339);
        self.shell.ok(
            &format!("event replay {name} --archive {archive} --since {since} --until {until}"),
            "",
        );
    }

    pub(super) fn has_replayed(&self, name: &str) -> bool {
        self.get(&format!("/v1/buses/shop/replays/{name}"))["state"] == "finished"
    }

    /// The totals of the orders that a replay has delivered, once it has finished.
    pub(super) fn replayed(&self, name: &str) -> Value {
        wait_until("the end of the replay", || self.has_replayed(name));
        self.sql(&format!(
            "SELECT count(*), count(DISTINCT body ->> 'n'), sum(body ->> 'n') FROM topic('{name}')"
        ))
    }

    pub(super) fn totals(&self, table: &str) -> Value {
        self.sql(&format!("SELECT count(*), count(DISTINCT id), sum(data ->> 'n') FROM {table}"))
    }
}

/// The expected totals of the paid orders with these numbers.
pub(super) fn paid(numbers: Range<u64>) -> Value {
    let paid = numbers.filter(|number| is_paid(*number));
    json!([[paid.clone().count(), paid.clone().count(), paid.sum::<u64>()]])
}

fn is_paid(number: u64) -> bool {
    !number.is_multiple_of(10)
}

/// Stores orders as events of the bus `shop`, in batches that go to each queue in turn.
pub(super) fn send_orders(broker: SocketAddr, numbers: Range<u64>) {
    let mut wire = Wire::connect(broker).unwrap();
    let size = numbers.clone().count().div_ceil(8).min(200);
    for (first, queue) in numbers.clone().step_by(size).zip((0..4).cycle()) {
        let mut batch = Vec::new();
        for number in first..numbers.end.min(first + size as u64) {
            let id = format!("e{number}");
            let kind = if is_paid(number) { "paid" } else { "sent" };
            let all = [
                ("CE_id", &*id),
                ("CE_source", "/shop"),
                ("CE_type", kind),
                ("TAGS", kind),
                ("KEYS", &id),
            ];
            let body = format!(r#"{{"n":{number}}}"#);
            let properties = properties::encode(all);
            BatchEntry { flag: 0, body: body.as_bytes(), properties: &properties }
                .encode_into(&mut batch)
                .unwrap();
        }
        let header = Send { batch: true, ..Send::plain("tests", "shop", queue) };
        let request = ask::send(RequestCode::SendBatchMessage, &header, batch);
        success(request.code, wire.call(request).unwrap()).unwrap();
    }
}

/// Starts a standalone server with tiered storage and the bus `shop`. With `days`, its clock is that far ahead.
pub(super) fn start(data: &Path, days: Option<i64>, more: &[(&str, &str)]) -> (Standalone, Site) {
    let objects = data.join("objects").display().to_string();
    let usual = [
        ("httpPort", "off"),
        ("mappedFileSizeCommitLog", "262144"),
        ("tieredStoreFilePath", &objects),
    ];
    let mut command = Standalone::command(&data.join("data"), &[&usual[..], more].concat());
    if let Some(days) = days {
        faketime::preload(&mut command).unwrap().env("FAKETIME", format!("{days:+}d"));
    }
    let server = Standalone::ready(Process::start(command).unwrap()).unwrap();
    let site = Site::new(Shell { nameserver: server.nameserver, proxy: server.proxy, user: None });
    wait_until("the bus", || site.shell.run("event bus create shop", "").status.success());
    (server, site)
}

/// Waits until everything that a broker has stored so far is only in its object store. `store` is its folder.
pub(super) fn expire_log_files(broker: SocketAddr, store: &Path, file_bytes: usize) {
    let files =
        || std::fs::read_dir(store.join("commitlog")).unwrap().map(|it| it.unwrap().file_name());
    let newest = files().max();
    let mut wire = Wire::connect(broker).unwrap();
    wire.ask(&ask::topic("filler", 1)).unwrap();
    wait_until("the expiry of the log files", || {
        // Only a closed file is uploaded, and only an uploaded file expires.
        if files().filter(|name| Some(name) > newest.as_ref()).count() < 4 {
            assert_eq!(
                wire.call(ask::plain_send("filler", 0, &vec![0; file_bytes / 3])).unwrap().code,
                0
            );
        }
        wire.ask_plain(RequestCode::DeleteExpiredCommitLog, Vec::new()).unwrap();
        files().min() > newest
    });
}

/// A time that is after all events so far, and before all later ones.
pub(super) fn boundary() -> i64 {
    let at_ms = remoting::clock::now_ms() + 1;
    wait_until("the next millisecond", || remoting::clock::now_ms() > at_ms);
    at_ms
}
