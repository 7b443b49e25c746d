//! The rows of the table: each writer sends the most awkward records that its protocol can express.

use std::cell::Cell;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use bytes::Bytes;
use ferromq_client::{Message, Options, Producer};
use integration_tests::ask;
use integration_tests::wire::Wire;
use protocol::header::send::Send;
use protocol::kafka::batch::{self, Batch, Record};
use protocol::kafka::codec::Codec;
use protocol::properties;
use protocol::request::RequestCode;
use serde_json::{Value, json};

use super::client::{Client, fetch_request, retry};
use super::readers::{http, wait_for_records};
use super::ways::{Server, Topic};
use super::{assert_has_records, shortened};
use crate::contract::{PASSWORD, USER};
use crate::postgres::server::Postgres;

const TIME_MS: i64 = 1_767_225_600_000;

/// Writes to a topic, checks what a Kafka client reads there, and returns those records.
type Write = dyn Fn(&Server, &Topic) -> Vec<Record>;

pub(super) struct Writer {
    pub(super) name: &'static str,
    pub(super) write: Box<Write>,
}

pub(super) fn of_protocols() -> Vec<Writer> {
    vec![
        Writer { name: "kafka", write: Box::new(kafka_messages) },
        Writer { name: "batches", write: Box::new(kafka_batches) },
        Writer { name: "remoting", write: Box::new(remoting) },
        Writer { name: "grpc", write: Box::new(grpc) },
        Writer { name: "http", write: Box::new(http_api) },
        Writer { name: "command", write: Box::new(command_line) },
    ]
}

fn record(key: Option<&[u8]>, value: Option<&[u8]>, headers: &[(&str, Option<&[u8]>)]) -> Record {
    let copy = Bytes::copy_from_slice;
    let headers = headers.iter().map(|(name, value)| (copy(name.as_bytes()), value.map(copy)));
    Record {
        offset: 0,
        time_ms: TIME_MS,
        key: key.map(copy),
        value: value.map(copy),
        headers: headers.collect(),
    }
}

/// Records that only Kafka's model can express.
fn awkward_records() -> Vec<Record> {
    let reserved: &[(&str, Option<&[u8]>)] = &[
        ("id", Some(b"e-1")),
        ("type", Some(b"OrderPlaced")),
        ("source", Some(b"shop")),
        ("time", Some(b"noon")),
        ("region", Some(b"eu")),
        ("DELAY", Some(b"3")),
    ];
    let unusual: &[(&str, Option<&[u8]>)] = &[
        ("twice", Some(b"1")),
        ("none", None),
        ("twice", Some(b"2")),
        ("empty", Some(b"")),
        ("binary", Some(b"\0\x01\x02\xff")),
    ];
    vec![
        record(Some(b"New York"), Some(br#"{"total": 1.50}"#), reserved),
        record(Some(b"null"), None, &[("region", Some(b"us"))]),
        record(Some(b"empty"), Some(b""), &[]),
        record(Some(b"zero"), Some(b"\0"), &[]),
        record(None, Some(b"no key"), &[]),
        record(Some(b""), Some(b"empty key"), &[]),
        record(Some(b"\0\0\0\x07"), Some(b"\xff\x01\x02"), unusual),
        record(Some(&[b'x'; 9000]), Some(b"long key"), &[]),
        record(Some(b"long header"), Some(b"value"), &[("long", Some(&[b'x'; 30_000]))]),
        Record { time_ms: -1, ..record(Some("北京".as_bytes()), Some(b"no time"), &[]) },
    ]
}

/// Records that RocketMQ's model can express too.
fn plain_records() -> Vec<Record> {
    let headers: &[(&str, Option<&[u8]>)] =
        &[("region", Some(b"eu")), ("source", Some(b"shop")), ("type", Some(b"OrderPlaced"))];
    vec![
        record(Some(b"order-7"), Some(br#"{"total": 1.50}"#), headers),
        record(Some(b"zero"), Some(b"\0"), &[]),
        record(Some("北京".as_bytes()), Some(b"\xff\x01\x02"), &[]),
        record(None, Some(b"no key"), &[]),
    ]
}

/// Compares a topic with the records that were sent to it.
#[track_caller]
fn stored(server: &Server, topic: &Topic, mut sent: Vec<Record>) -> Vec<Record> {
    let found = wait_for_records(&server.shell, topic, sent.len());
    super::readers::sort(&mut sent);
    assert_has_records(&topic.name, &found, &sent);
    found
}

/// The broker stores each record as a message, unless the topic is that of a bus.
fn kafka_messages(server: &Server, topic: &Topic) -> Vec<Record> {
    if !topic.is_of_bus() {
        let line = format!("topic update {} --attribute kafka.storage=messages", topic.name);
        server.shell.ok(&line, "");
    }
    kafka(server, topic, topic.is_of_bus())
}

/// The broker stores each batch whole.
fn kafka_batches(server: &Server, topic: &Topic) -> Vec<Record> {
    kafka(server, topic, true)
}

/// Sends one batch with each codec.
fn kafka(server: &Server, topic: &Topic, is_whole: bool) -> Vec<Record> {
    let mut client = Client::connect(server.shell.proxy);
    let sent = awkward_records();
    let batches = sent.chunks(sent.len().div_ceil(Codec::ALL.len()));
    for (records, codec) in batches.zip(Codec::ALL.into_iter().rev()) {
        retry(|| client.produce(&topic.name, 0, batch::encode(records, codec).unwrap()));
    }
    let found = stored(server, topic, sent);

    let response = client.ask(12, &fetch_request(&topic.name, &[(0, 0)]));
    let mut fetched = response.responses[0].partitions[0].records.clone().unwrap();
    let first = Batch::split(&mut fetched).unwrap().unwrap();
    assert_eq!(first.is_compressed(), is_whole, "{}", topic.name);
    found
}

fn text(bytes: &Bytes) -> &str {
    std::str::from_utf8(bytes).unwrap()
}

fn remoting(server: &Server, topic: &Topic) -> Vec<Record> {
    let mut wire = Wire::connect(server.broker).unwrap();
    let sent = plain_records();
    for (number, record) in sent.iter().enumerate() {
        let id = format!("{number:032X}");
        let headers =
            record.headers.iter().map(|(name, value)| (text(name), text(value.as_ref().unwrap())));
        let key = record.key.as_ref().map(|key| ("KEYS", text(key)));
        let properties = properties::encode(headers.chain(key).chain([("UNIQ_KEY", id.as_str())]));

        let header = Send {
            born_timestamp: record.time_ms,
            properties: Some(std::str::from_utf8(&properties).unwrap()),
            ..Send::plain("tests", &topic.stored, 0)
        };
        let body = record.value.clone().unwrap().into();
        let reply = wire.call(ask::send(RequestCode::SendMessageV2, &header, body)).unwrap();
        assert_eq!(reply.code, 0, "{:?}", reply.remark);
    }
    stored(server, topic, sent)
}

fn grpc(server: &Server, topic: &Topic) -> Vec<Record> {
    let mut sent = plain_records();
    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let options = Options::new(&server.shell.proxy.to_string()).unwrap();
        let producer = Producer::builder(options).topic(&topic.stored).start().await.unwrap();
        for record in &sent {
            let mut message = Message::builder(&topic.stored, record.value.clone().unwrap());
            if let Some(key) = &record.key {
                message = message.key(text(key));
            }
            for (name, value) in &record.headers {
                message = message.property(text(name), text(value.as_ref().unwrap()));
            }
            producer.send(&message.build().unwrap()).await.unwrap();
        }
        producer.shutdown().await;
    });

    // The producer has chosen the timestamps, and gRPC's properties have no order.
    let found = wait_for_records(&server.shell, topic, sent.len());
    super::readers::sort(&mut sent);
    for (sent, found) in sent.iter_mut().zip(&found) {
        sent.time_ms = found.time_ms;
        sent.headers.sort_by_key(|wanted| found.headers.iter().position(|header| header == wanted));
    }
    stored(server, topic, sent)
}

/// A record in the JSON form of the HTTP API and the command line.
fn to_json(record: &Record) -> Value {
    let field = |bytes: &Bytes| match std::str::from_utf8(bytes) {
        Ok(text) => json!(text),
        Err(_) => json!({"base64": BASE64_STANDARD.encode(bytes)}),
    };
    let headers = record.headers.iter();
    let headers = headers
        .map(|(name, value)| json!({"name": field(name), "value": value.as_ref().map(field)}));

    let mut message = json!({"record": {
        "key": record.key.as_ref().map(field),
        "headers": Vec::from_iter(headers),
        "timestampMs": record.time_ms,
    }});
    match &record.value {
        Some(value) => message["bodyBase64"] = BASE64_STANDARD.encode(value).into(),
        None => message["tombstone"] = true.into(),
    }
    message
}

fn http_api(server: &Server, topic: &Topic) -> Vec<Record> {
    let sent = awkward_records();
    let messages = Value::from_iter(sent.iter().map(to_json));
    http(&server.shell, &format!("/v1/topics/{}/messages", topic.name), &messages);
    stored(server, topic, sent)
}

fn command_line(server: &Server, topic: &Topic) -> Vec<Record> {
    let sent = awkward_records();
    let lines: String = sent.iter().map(|record| format!("{}\n", to_json(record))).collect();
    server.shell.ok(&format!("pub {} --input json", topic.name), &lines);
    stored(server, topic, sent)
}

/// Reads a row, and then its deletion with a tombstone. Each call uses a new database.
pub(super) fn change_capture(postgres: Postgres) -> Writer {
    let databases = Cell::new(0);
    let write = move |server: &Server, topic: &Topic| {
        let database = format!("shop{}", databases.replace(databases.get() + 1));
        postgres.admin("postgres", &format!("CREATE DATABASE {database} OWNER {USER}"));
        postgres.sql(
            &database,
            "CREATE TABLE users (id int PRIMARY KEY); INSERT INTO users VALUES (1)",
        );

        let config = json!({
            "url": postgres.url(&database),
            "tables": ["public.users"],
            "keys": "debezium",
            "tombstones": true,
        });
        let file = json!({
            "connections": [{"name": "db", "auth": {"type": "basic", "username": USER, "password": PASSWORD}}],
            "flows": [{
                "name": "capture",
                "source": {"type": "postgres", "connection": "db", "config": config},
                "targets": [{"name": "out", "type": "rocketmq", "config": {"topic": topic.name}}],
            }],
        });
        server.shell.apply(&file.to_string());
        wait_for_records(&server.shell, topic, 1);
        postgres.sql(&database, "DELETE FROM users");

        let found = wait_for_records(&server.shell, topic, 3);
        let has_keys = found.iter().all(|record| record.key.as_deref() == Some(br#"{"id":1}"#));
        let tombstones = found.iter().filter(|record| record.value.is_none()).count();
        assert!(has_keys && tombstones == 1, "{}", shortened(&found));
        found
    };
    Writer { name: "capture", write: Box::new(write) }
}
