//! The protocols that read each cell of the table.

use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use bytes::Bytes;
use ferromq_client::{Filter, Options, SimpleConsumer};
use integration_tests::ask;
use integration_tests::cluster::{PATIENCE, wait_until};
use integration_tests::shell::Shell;
use integration_tests::wire::Wire;
use protocol::header::pull::PullMessage;
use protocol::kafka::batch::Record;
use protocol::kafka::records::key_text;
use protocol::record::{Record as Stored, sys_flag};
use protocol::{compression, properties};
use serde_json::Value;

use super::client::{Answer, Client};
use super::share_member::{Delivery, Member};
use super::shortened;
use super::ways::{Server, Topic};

pub(super) const ALL: [Reader; 6] = [
    Reader { name: "a share group", read: share_group },
    Reader { name: "remoting", read: remoting },
    Reader { name: "gRPC", read: grpc },
    Reader { name: "HTTP", read: http_api },
    Reader { name: "the command line", read: command_line },
    Reader { name: "SQL", read: sql },
];

pub(super) struct Reader {
    name: &'static str,
    /// Reads this number of messages.
    read: fn(&Server, &Topic, usize) -> Vec<Seen>,
}

/// A record as a reader has seen it.
#[derive(Debug)]
enum Seen {
    Record(Record),
    /// RocketMQ's form, which `docs/reference/kafka.md` describes.
    Message {
        keys: String,
        body: Bytes,
        region: Option<String>,
        born_ms: Option<i64>,
    },
}

impl Reader {
    #[track_caller]
    pub(super) fn assert_agrees(&self, server: &Server, topic: &Topic, records: &[Record]) {
        let seen = (self.read)(server, topic, records.len());
        let place = format!("{} in {}", self.name, topic.name);
        assert_eq!(seen.len(), records.len(), "{place}");

        for record in records {
            let is_found = seen.iter().any(|seen| seen.is(record));
            assert!(is_found, "{place} lacks {} in {}", shortened(record), shortened(&seen));
        }
    }
}

impl Seen {
    fn is(&self, record: &Record) -> bool {
        match self {
            Self::Record(seen) => *seen == Record { offset: 0, ..record.clone() },
            Self::Message { keys, body, region, born_ms } => {
                let value = record.value.clone().unwrap_or_default();
                let header = record.headers.iter().find(|(name, _)| name == "region");
                let has_trailer = record.bytes() > value.len() + 8192;

                *keys == record.key.as_deref().map(key_text).unwrap_or_default()
                    && (*body == value || has_trailer && body.starts_with(&value))
                    && region.as_deref().map(str::as_bytes)
                        == header.and_then(|(_, value)| value.as_deref())
                    && born_ms.is_none_or(|born_ms| born_ms == record.time_ms || record.time_ms < 0)
            }
        }
    }
}

/// Orders records by their contents, because a bus has several partitions.
pub(super) fn sort(records: &mut [Record]) {
    records.sort_by_key(|record| (record.key.clone(), record.value.clone()));
}

/// Waits until a Kafka client finds at least `count` records in a topic, and sorts them.
pub(super) fn wait_for_records(shell: &Shell, topic: &Topic, count: usize) -> Vec<Record> {
    let mut client = Client::connect(shell.proxy);
    let mut read = || -> Answer<Vec<Record>> {
        let mut records = Vec::new();
        for partition in 0..client.leaders(&topic.name)?.len() {
            records.extend(client.read(&topic.name, partition as i32, 0)?);
        }
        Ok(records)
    };

    let what = format!("{count} records in {}", topic.name);
    let mut records = wait_until(&what, || read().ok().filter(|records| records.len() >= count));
    sort(&mut records);
    records
}

fn share_group(server: &Server, topic: &Topic, count: usize) -> Vec<Seen> {
    let group = format!("share-{}", topic.name.replace('.', "-"));
    let earliest = "--attribute share.auto.offset.reset=earliest";
    server.shell.ok(&format!("group create {group} {earliest}"), "");

    let mut member = Member::new(Client::connect(server.shell.proxy), &group, &topic.name);
    let seen = |Delivery { record, .. }| Seen::Record(Record { offset: 0, ..record });
    member.take(count).into_iter().map(seen).collect()
}

fn remoting(server: &Server, topic: &Topic, count: usize) -> Vec<Seen> {
    let mut wire = Wire::connect(server.broker).unwrap();
    let mut seen = Vec::new();
    wait_until("the pulls", || {
        let pull = PullMessage::everything("pullers", &topic.stored, 0, seen.len() as i64, 32);
        let bytes = wire.ask(&pull).map(|(_, bytes)| bytes).unwrap_or_default();
        let mut rest = &bytes[..];
        while let Ok((message, size)) = Stored::decode(rest) {
            let property = |name| properties::get_str(message.properties, name).map(str::to_owned);
            let body = match message.sys_flag & sys_flag::COMPRESSED {
                0 => message.body.to_vec(),
                _ => compression::decompress(message.body).unwrap(),
            };
            seen.push(Seen::Message {
                keys: property("KEYS").unwrap_or_default(),
                body: body.into(),
                region: property("region"),
                born_ms: Some(message.born_timestamp),
            });
            rest = &rest[size..];
        }
        seen.len() >= count
    });
    seen
}

/// A new group would start at the end of a topic whose first message has left the broker's disk.
fn start_at_beginning(server: &Server, group: &str, topic: &Topic) {
    let mut wire = Wire::connect(server.broker).unwrap();
    ask::make_group(&mut wire, group).unwrap();
    wire.ask(&ask::update_offset(&(group.to_owned(), topic.stored.clone(), 0), 0)).unwrap();
}

fn grpc(server: &Server, topic: &Topic, count: usize) -> Vec<Seen> {
    start_at_beginning(server, "receivers", topic);
    let receiving = async {
        let options = Options::new(&server.shell.proxy.to_string()).unwrap();
        let builder =
            SimpleConsumer::builder(options, "receivers").subscribe(&topic.stored, Filter::All);
        let consumer = builder.start().await.unwrap();
        let mut deliveries = Vec::new();
        while deliveries.len() < count {
            deliveries.extend(consumer.receive(32, Duration::from_secs(3600)).await.unwrap());
        }
        consumer.shutdown().await;
        deliveries
    };
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let deliveries =
        runtime.block_on(async { tokio::time::timeout(3 * PATIENCE, receiving).await });

    let seen = deliveries.unwrap().into_iter().map(|mut delivery| {
        let born = delivery.born_time.unwrap().duration_since(std::time::UNIX_EPOCH).unwrap();
        Seen::Message {
            keys: delivery.keys.join(" "),
            region: delivery.properties.remove("region"),
            born_ms: Some(born.as_millis() as i64),
            body: delivery.body,
        }
    });
    seen.collect()
}

/// Sends a POST request that must succeed.
#[track_caller]
pub(super) fn http(shell: &Shell, path: &str, body: &Value) -> Value {
    // This fails only if a provider is already installed.
    let _ = remoting::tls::crypto_provider().install_default();
    let client =
        reqwest::blocking::Client::builder().no_proxy().timeout(3 * PATIENCE).build().unwrap();
    let mut request = client.post(format!("http://{}{path}", shell.proxy));
    if !body.is_null() {
        request = request.header("content-type", "application/json").body(body.to_string());
    }

    let response = request.send().unwrap();
    let status = response.status();
    let text = response.text().unwrap();
    assert_eq!(status, 200, "{path}: {text}");
    serde_json::from_str(&text).unwrap()
}

fn http_api(server: &Server, topic: &Topic, count: usize) -> Vec<Seen> {
    start_at_beginning(server, "web%readers", topic);
    let query = format!("topic={}&max=32&waitMs=1000&invisibleMs=3600000", topic.name);
    let mut seen = Vec::new();
    wait_until("the messages over HTTP", || {
        let answer =
            http(&server.shell, &format!("/v1/groups/web.readers/receive?{query}"), &Value::Null);
        seen.extend(answer["messages"].as_array().unwrap().iter().map(from_json));
        seen.len() >= count
    });
    seen
}

fn command_line(server: &Server, topic: &Topic, _count: usize) -> Vec<Seen> {
    let lines =
        server.shell.ok(&format!("sub {} --since start --no-follow -o json", topic.name), "");
    lines.lines().map(|line| from_json(&serde_json::from_str(line).unwrap())).collect()
}

/// Reads a text, `{"base64": …}` or null.
fn field(value: &Value) -> Option<Bytes> {
    let text = value.as_str().map(|text| text.to_owned().into());
    text.or_else(|| Some(BASE64_STANDARD.decode(value["base64"].as_str()?).unwrap().into()))
}

/// Reads a message in the JSON form of the HTTP API and the command line.
fn from_json(message: &Value) -> Seen {
    let binary =
        message["bodyBase64"].as_str().map(|text| BASE64_STANDARD.decode(text).unwrap().into());
    let body: Bytes = binary.or_else(|| field(&message["body"])).unwrap_or_default();

    let record = &message["record"];
    if record.is_null() {
        let keys = match &message["keys"] {
            Value::Array(keys) => Vec::from_iter(keys.iter().filter_map(Value::as_str)).join(" "),
            keys => keys.as_str().unwrap_or_default().to_owned(),
        };
        let region = message["properties"]["region"].as_str().map(str::to_owned);
        return Seen::Message { keys, body, region, born_ms: None };
    }

    let headers = record["headers"].as_array().into_iter().flatten();
    Seen::Record(Record {
        offset: 0,
        time_ms: record["timestampMs"].as_i64().unwrap(),
        key: field(&record["key"]),
        value: (message["tombstone"] != true).then(|| field(&record["value"]).unwrap_or(body)),
        headers: headers
            .map(|header| (field(&header["name"]).unwrap(), field(&header["value"])))
            .collect(),
    })
}

fn sql(server: &Server, topic: &Topic, _count: usize) -> Vec<Seen> {
    let query = format!(
        "SELECT iif(key_bytes IS NULL, NULL, hex(key_bytes)) AS k, iif(tombstone, NULL, hex(coalesce(text, bytes))) AS v,
                hex(headers) AS h, timestamp_ms AS t
         FROM topic('{}')",
        topic.name
    );
    let rows = server.shell.ok(&format!("sql - -o jsonl --proxy {}", server.shell.proxy), &query);

    let bytes =
        |column: &Value| column.as_str().map(|text| Bytes::from(const_hex::decode(text).unwrap()));
    let header = |header: &Value| {
        (field(&header["name"]).unwrap(), field(&header["value"]).or_else(|| field(header)))
    };
    let seen = rows.lines().map(|line| {
        let row: Value = serde_json::from_str(line).unwrap();
        let headers: Vec<Value> = serde_json::from_slice(&bytes(&row["h"]).unwrap()).unwrap();
        Seen::Record(Record {
            offset: 0,
            time_ms: row["t"].as_i64().unwrap_or(-1),
            key: bytes(&row["k"]),
            value: bytes(&row["v"]),
            headers: headers.iter().map(header).collect(),
        })
    });
    seen.collect()
}
