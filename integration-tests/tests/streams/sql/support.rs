//! A client for SQL queries, a cluster with two brokers, and messages to query.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::SocketAddr;
use std::process::Command;

use flate2::write::ZlibEncoder;
use integration_tests::ask;
use integration_tests::cluster::{self, PATIENCE, Process, ferromq, wait_until};
use integration_tests::wire::{Wire, success};
use protocol::header::send::Send;
use protocol::message::BatchEntry;
use protocol::properties;
use protocol::record::sys_flag;
use protocol::request::RequestCode;
use reqwest::blocking::{Client, Response};
use serde_json::{Value, json};
use tempfile::TempDir;

pub(super) const QUEUES: i32 = 4;

#[derive(Debug, Clone)]
pub(super) struct Sql {
    proxy: SocketAddr,
    http: Client,
    pub(super) user: Option<(&'static str, &'static str)>,
}

/// The rows of a result, and its last line.
#[derive(Debug)]
pub(super) struct Answer {
    pub(super) status: u16,
    pub(super) rows: Vec<Value>,
    pub(super) last: Value,
}

impl Sql {
    pub(super) fn new(proxy: SocketAddr) -> Self {
        // This fails only if a provider is already installed.
        let _ = remoting::tls::crypto_provider().install_default();
        let http = Client::builder().no_proxy().timeout(2 * PATIENCE).build().unwrap();
        Self { proxy, http, user: None }
    }

    pub(super) fn post(&self, path: &str, media_type: &str, body: &Value) -> Response {
        let mut request = self.http.post(format!("http://{}{path}", self.proxy));
        if let Some((name, secret)) = self.user {
            request = request.basic_auth(name, Some(secret));
        }
        request.header("content-type", media_type).body(body.to_string()).send().unwrap()
    }

    pub(super) fn open(&self, request: &Value) -> Response {
        self.post("/v1/sql", "application/json", request)
    }

    pub(super) fn send(&self, request: &Value) -> Answer {
        Answer::read(self.open(request))
    }

    pub(super) fn query(&self, sql: &str) -> Answer {
        self.send(&json!({ "sql": sql }))
    }

    /// Waits until a query succeeds with these rows.
    pub(super) fn wait_for(&self, sql: &str, rows: &Value) {
        wait_until(&format!("{rows} from {sql}"), || {
            let answer = self.query(sql);
            answer.last["done"].is_object() && json!(answer.rows) == *rows
        });
    }

    pub(super) fn command(&self, sql: &str) -> Command {
        let mut command = ferromq();
        command.args(["sql", sql, "--proxy", &self.proxy.to_string()]);
        command.env("FERROMQ_CONTEXTS", "/nonexistent");
        command
    }
}

impl Answer {
    pub(super) fn read(response: Response) -> Self {
        let mut answer =
            Self { status: response.status().as_u16(), rows: Vec::new(), last: Value::Null };
        for line in BufReader::new(response).lines().map_while(Result::ok) {
            answer.last = serde_json::from_str(&line).unwrap();
            answer.rows.extend(answer.last["rows"].as_array().into_iter().flatten().cloned());
        }
        answer
    }

    /// The rows of a complete result.
    #[track_caller]
    pub(super) fn ok(&self) -> Value {
        assert_eq!(self.last["done"]["rows"], self.rows.len(), "{}", self.last);
        json!(self.rows)
    }

    /// The number of messages that brokers returned.
    #[track_caller]
    pub(super) fn read_messages(&self) -> u64 {
        self.last["done"]["messages"].as_u64().unwrap_or_else(|| panic!("{}", self.last))
    }

    #[track_caller]
    pub(super) fn fails(&self, code: &str, part: &str) {
        let has_part = self.last["error"].as_str().is_some_and(|error| error.contains(part));
        assert!(
            self.last["code"] == code && has_part,
            "expected {code} with {part}: {}",
            self.last
        );
    }
}

/// A nameserver, a proxy and the brokers `a` and `b`, which have the topic `orders`.
pub(super) struct TwoBrokers {
    pub(super) brokers: [(Process, SocketAddr); 2],
    pub(super) sql: Sql,
    _others: [Process; 2],
    _data: TempDir,
}

impl TwoBrokers {
    /// With `is_tiered`, the broker `b` moves each full log file to a directory at once.
    pub(super) fn start(is_tiered: bool) -> Self {
        let data = tempfile::tempdir().unwrap();
        let (nameserver, address) = cluster::nameserver(&data.path().join("names")).unwrap();
        let archive = data.path().join("archive").display().to_string();
        let tiered = [
            ("fileReservedTime", "0"),
            ("messageStorePlugIn", "org.apache.rocketmq.tieredstore.TieredMessageStore"),
            (
                "tieredBackendServiceProvider",
                "org.apache.rocketmq.tieredstore.provider.PosixFileSegment",
            ),
            ("tieredStoreFilePath", archive.as_str()),
        ];
        let brokers = ["a", "b"].map(|name| {
            let usual =
                [("brokerName", name), ("mappedFileSizeCommitLog", "262144"), ("httpPort", "off")];
            let settings =
                [&usual[..], if is_tiered && name == "b" { &tiered[..] } else { &[] }].concat();
            let broker =
                cluster::broker(&data.path().join(name), &address.to_string(), &settings).unwrap();
            Wire::connect(broker.1).unwrap().ask(&ask::topic("orders", QUEUES)).unwrap();
            broker
        });
        let (proxy, proxy_address) = cluster::proxy(address, &[("httpPort", "off")]).unwrap();
        let sql = Sql::new(proxy_address);
        wait_until("the topic on both brokers", || {
            sql.query("SELECT 1 FROM topic('orders')").last["done"]["brokers"] == json!(["a", "b"])
        });
        Self { brokers, sql, _others: [nameserver, proxy], _data: data }
    }
}

/// A message to send. Empty properties are left out.
#[derive(Debug, Clone, Default)]
pub(super) struct Draft {
    pub(super) id: String,
    pub(super) tag: String,
    pub(super) keys: String,
    pub(super) body: Vec<u8>,
}

impl Draft {
    fn properties(&self) -> Vec<u8> {
        let all = [("UNIQ_KEY", &*self.id), ("TAGS", &*self.tag), ("KEYS", &*self.keys)];
        properties::encode(all.into_iter().filter(|(_, value)| !value.is_empty()))
    }
}

pub(super) fn send_batch(wire: &mut Wire, topic: &str, queue: i32, drafts: &[Draft]) {
    let mut batch = Vec::new();
    for draft in drafts {
        let entry = BatchEntry { flag: 0, body: &draft.body, properties: &draft.properties() };
        entry.encode_into(&mut batch).unwrap();
    }
    let header = Send { batch: true, ..Send::plain("tests", topic, queue) };
    let request = ask::send(RequestCode::SendBatchMessage, &header, batch);
    success(request.code, wire.call(request).unwrap()).unwrap();
}

pub(super) fn send_compressed(wire: &mut Wire, topic: &str, queue: i32, draft: &Draft) {
    let mut encoder = ZlibEncoder::new(Vec::new(), flate2::Compression::fast());
    encoder.write_all(&draft.body).unwrap();
    let properties = String::from_utf8(draft.properties()).unwrap();
    let header = Send {
        sys_flag: sys_flag::COMPRESSED | sys_flag::COMPRESSION_ZLIB,
        properties: Some(&properties),
        ..Send::plain("tests", topic, queue)
    };
    let request = ask::send(RequestCode::SendMessageV2, &header, encoder.finish().unwrap());
    success(request.code, wire.call(request).unwrap()).unwrap();
}

/// An order whose body has about 1 KiB, with the fields in the middle.
pub(super) fn order(number: u64) -> Draft {
    let city = number % 50;
    let total = number % 100;
    let note = "x".repeat(430);
    let body = format!(
        r#"{{"id":{number},"customer":{{"name":"Ada Lovelace","vip":false}},"note":"{note}","city":"city-{city}","total":{total}.25,"items":[{{"sku":"a-1","count":2}},{{"sku":"b-2","count":1}}],"text":"{note}"}}"#
    );
    let tag = if number.is_multiple_of(10) { "paid" } else { "created" }.to_owned();
    Draft { id: format!("ID{number}"), tag, keys: format!("order-{number}"), body: body.into() }
}

/// Sends the orders with these numbers to the topic `orders`, in batches that go to each queue in turn.
pub(super) fn send_orders(broker: SocketAddr, numbers: std::ops::Range<u64>, batch: u64) {
    let mut wire = Wire::connect(broker).unwrap();
    for (first, queue) in numbers.clone().step_by(batch as usize).zip((0..QUEUES).cycle()) {
        let drafts: Vec<_> = (first..numbers.end.min(first + batch)).map(order).collect();
        send_batch(&mut wire, "orders", queue, &drafts);
    }
}

/// A standalone server whose topic `orders` has this many orders.
pub(super) fn with_orders(count: u64) -> ((cluster::Standalone, TempDir), Sql) {
    let (server, shell) = integration_tests::shell::start(&[]);
    Wire::connect(server.0.broker).unwrap().ask(&ask::topic("orders", QUEUES)).unwrap();
    send_orders(server.0.broker, 0..count, 100);
    let sql = Sql::new(shell.proxy);
    sql.wait_for("SELECT count(*) FROM topic('orders') WHERE offset < 0", &json!([[0]]));
    (server, sql)
}
