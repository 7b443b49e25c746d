//! A cluster with the topic `orders`, and the clients that these tests need.

use std::net::SocketAddr;
use std::time::Duration;

use integration_tests::ask;
use integration_tests::cluster::{self, Process, wait_until};
use integration_tests::wire::{Wire, success};
use protocol::body::{ConsumerData, HeartbeatData, SubscriptionData};
use protocol::header::send::{Send, SendMessageReply};
use protocol::json::{self, Dialect};
use protocol::request::RequestCode;
use remoting::clock;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::client::Api;

pub(super) struct Shop {
    pub api: Api,
    pub nameserver: SocketAddr,
    pub brokers: Vec<(Process, SocketAddr)>,
    _others: [Process; 2],
    _data: TempDir,
}

impl Shop {
    /// Starts brokers with these names, and creates `orders` with two queues on each.
    pub(super) fn start(names: &[&str], settings: &[(&str, &str)]) -> Self {
        let data = tempfile::tempdir().unwrap();
        let nameserver = cluster::nameserver(&data.path().join("names")).unwrap();
        let broker = |name: &&str| {
            let usual = [
                ("brokerName", *name),
                ("httpPort", "off"),
                ("mappedFileSizeCommitLog", "8388608"),
            ];
            cluster::broker(
                &data.path().join(name),
                &nameserver.1.to_string(),
                &[&usual, settings].concat(),
            )
            .unwrap()
        };
        let brokers = names.iter().map(broker).collect();
        Self::on(nameserver, brokers, data)
    }

    pub(super) fn on(
        nameserver: (Process, SocketAddr),
        brokers: Vec<(Process, SocketAddr)>,
        data: TempDir,
    ) -> Self {
        let (proxy, address) = cluster::proxy(nameserver.1, &[("httpPort", "off")]).unwrap();
        let api = Api::new(address);
        let body = json!({"queues": 2});
        wait_until("all brokers to be registered", || {
            let plan = api.send("PUT", "/v1/topics/orders?dryRun=true", &body).json();
            plan["brokers"].as_array().is_some_and(|it| it.len() == brokers.len())
        });
        let shop = Self {
            api,
            nameserver: nameserver.1,
            brokers,
            _others: [nameserver.0, proxy],
            _data: data,
        };
        shop.change("PUT", "topics/orders", body);
        shop
    }

    pub(super) fn get(&self, path: &str) -> Value {
        self.change("GET", path, Value::Null)
    }

    /// Sends a request that must succeed.
    pub(super) fn change(&self, method: &str, path: &str, body: Value) -> Value {
        let answer = self.api.send(method, &format!("/v1/{path}"), &body);
        assert_eq!(answer.status, 200, "{method} {path}: {}", answer.text());
        answer.json()
    }

    /// Sends a request that must fail with this status, and with `part` in its message.
    pub(super) fn refused(&self, method: &str, path: &str, body: Value, status: u16, part: &str) {
        let answer = self.api.send(method, &format!("/v1/{path}"), &body);
        let found = answer.status;
        let answer = answer.json();
        let has_part = answer["error"].as_str().is_some_and(|it| it.contains(part));
        assert!(found == status && has_part, "{method} {path} {body}: {found} {answer}");
    }

    /// Waits until the answer has these fields.
    pub(super) fn wait_for(&self, path: &str, fields: Value) -> Value {
        let mut last = Value::Null;
        let found = cluster::until(path, || {
            last = self.get(path);
            contains(&last, &fields).then_some(()).or_else(|| {
                std::thread::sleep(Duration::from_millis(100));
                None
            })
        });
        assert!(found.is_ok(), "{path}: expected {fields}\nfound {last}");
        last
    }

    pub(super) fn wire(&self, broker: usize) -> Wire {
        Wire::connect(self.brokers[broker].1).unwrap()
    }

    /// Connects a member of a group that subscribes to these tags of `orders`.
    pub(super) fn member(&self, group: &str, client: &str, tags: &str) -> Wire {
        let subscription = SubscriptionData {
            topic: "orders".into(),
            sub_string: tags.into(),
            sub_version: clock::now_ms(),
            ..Default::default()
        };
        let consumer = ConsumerData {
            group_name: group.into(),
            subscription_data_set: vec![subscription],
            ..Default::default()
        };
        let heartbeat = HeartbeatData {
            client_id: client.into(),
            consumer_data_set: vec![consumer],
            ..Default::default()
        };
        let mut wire = self.wire(0);
        wire.ask_plain(RequestCode::Heartbeat, json::write(&heartbeat, Dialect::Standard)).unwrap();
        wire
    }
}

/// Sends a message with a tag and a key. Its unique id is `ID-` and the key. Returns its offset id.
pub(super) fn send(wire: &mut Wire, topic: &str, queue: i32, tag: &str, key: &str) -> String {
    send_with(
        wire,
        topic,
        queue,
        &format!("TAGS\x01{tag}\x02KEYS\x01{key}\x02UNIQ_KEY\x01ID-{key}\x02"),
    )
}

pub(super) fn send_with(wire: &mut Wire, topic: &str, queue: i32, properties: &str) -> String {
    let header = Send { properties: Some(properties), ..Send::plain("checkout", topic, queue) };
    let request = ask::send(RequestCode::SendMessageV2, &header, b"{}".to_vec());
    let reply = success(request.code, wire.call(request).unwrap()).unwrap();
    reply.fields.read::<SendMessageReply>().unwrap().msg_id
}

/// Commits an offset in a queue of `orders`.
pub(super) fn commit(wire: &mut Wire, group: &str, queue: i32, offset: i64) {
    wire.ask(&ask::update_offset(&(group.into(), "orders".into(), queue), offset)).unwrap();
}

/// Whether `found` has the fields of `expected`, at any depth. Arrays must have the same length.
pub(crate) fn contains(found: &Value, expected: &Value) -> bool {
    match (found, expected) {
        (Value::Object(found), Value::Object(expected)) => expected
            .iter()
            .all(|(name, it)| found.get(name).is_some_and(|found| contains(found, it))),
        (Value::Array(found), Value::Array(expected)) => {
            found.len() == expected.len()
                && found.iter().zip(expected).all(|(found, it)| contains(found, it))
        }
        _ => found == expected,
    }
}

#[track_caller]
pub(crate) fn assert_has(found: &Value, expected: Value) {
    assert!(contains(found, &expected), "expected {expected}\nfound {found}");
}
