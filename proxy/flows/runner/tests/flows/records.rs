//! The key, the value, the headers and the timestamp of a record, on their way through a flow.

use std::time::Duration;

use backend::{Entry, PullResult, SendRequest};
use bytes::Bytes;
use protocol::header::pull::PullMessage;
use protocol::kafka::records::{self, Record};
use worker::topics;

use crate::cluster::{Cluster, wait_until};
use crate::proxy::Proxy;

/// 2026-01-01T00:00:00Z.
const START_MS: i64 = 1_767_225_600_000;

async fn produce(cluster: &Cluster, topic: &str, record: Record) {
    let mut properties = Vec::new();
    let records::Message { body, sys_flag, born_ms, .. } =
        records::to_message(record, false, &mut properties);
    let messages = &[Entry { body, properties, reconsume_times: 0 }];
    let request = SendRequest { topic, queue_id: 0, sys_flag, born_ms, messages };
    cluster.backend.send("broker-0", request).await.unwrap();
}

/// The records in a topic with one queue, without their offsets.
async fn fetch(cluster: &Cluster, topic: &str) -> Vec<Record> {
    let request = PullMessage::everything("checker", topic, 0, 0, 1024);
    let pulled = topics::pull(&cluster.backend, "broker-0", request, Duration::ZERO).await;
    let PullResult::Found { records: bytes, .. } = pulled.unwrap() else { return Vec::new() };

    let owned = |bytes: &[u8]| Bytes::copy_from_slice(bytes);
    let all = topics::decode(&bytes).map(|stored| {
        let record = records::to_record(&stored, false).unwrap();
        let headers = record.headers.iter();
        Record {
            offset: 0,
            time_ms: record.time_ms,
            key: record.key.as_deref().map(owned),
            value: record.value.as_deref().map(owned),
            headers: headers
                .map(|(name, value)| (owned(name), value.as_deref().map(owned)))
                .collect(),
        }
    });
    all.collect()
}

async fn expect(cluster: &Cluster, topic: &str, count: usize) -> Vec<Record> {
    let condition = format!("`{topic}` has {count} records");
    wait_until(&condition, async || fetch(cluster, topic).await.len() >= count).await;
    fetch(cluster, topic).await
}

fn record(key: &[u8], value: Option<&'static str>, time_ms: i64) -> Record {
    let headers = vec![
        ("id".into(), Some("e-1".into())),
        ("Trace".into(), Some(Bytes::from_static(b"\xff\x01"))),
        ("tenant".into(), Some("a".into())),
        ("ebtombstone".into(), Some("mysql.tombstone".into())),
    ];
    Record {
        offset: 0,
        time_ms,
        key: Some(Bytes::copy_from_slice(key)),
        value: value.map(Bytes::from),
        headers,
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_record_passes_stateless_and_stateful_steps_unchanged() {
    let cluster = Cluster::start(1).await;
    cluster.create("in", 1).await;
    let all = [
        record(b"a b", Some("{}"), START_MS),
        record(&[7; 9000], None, -1),
        record(b"", Some(""), 0),
        Record { key: None, ..record(b"", Some("\0"), i64::MAX) },
    ];
    for record in &all {
        produce(&cluster, "in", record.clone()).await;
    }

    let proxy = Proxy::start(&cluster, "proxy");
    for (name, steps) in
        [("copy", ""), ("js", "js: 'export default (event) => event'"), ("dedupe", "dedupe: {}")]
    {
        cluster.create(name, 1).await;
        let definition = format!(
            "
name: {name}
source: {{type: rocketmq, config: {{topic: in, start: earliest}}}}
partitions: 1
steps: [{steps}]
targets: [{{name: out, type: rocketmq, config: {{topic: {name}}}}}]"
        );
        proxy.create(&definition).await;
        assert!(expect(&cluster, name, all.len()).await == all, "{name}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_window_uses_the_timestamps_of_records_and_gives_its_key_to_its_result() {
    let cluster = Cluster::start(1).await;
    for topic in ["in", "out"] {
        cluster.create(topic, 1).await;
    }
    for hour in 0..2 {
        produce(&cluster, "in", record(b"New York", Some("{}"), START_MS + hour * 3_600_000)).await;
    }

    let proxy = Proxy::start(&cluster, "proxy");
    let definition = "
name: windows
source: {type: rocketmq, config: {topic: in, start: earliest}}
partitions: 1
time: {path: $.time, lateness: 0s}
steps: [window: {key: $.keys, size: 1m, fields: {born: {max: $.bornTime}}}]
targets: [{name: out, type: rocketmq, config: {topic: out}}]";
    proxy.create(definition).await;

    let result = expect(&cluster, "out", 1).await.remove(0);
    let data: serde_json::Value = serde_json::from_slice(&result.value.unwrap()).unwrap();
    assert_eq!(result.key, Some("New York".into()));
    assert!(data["start"].as_str().unwrap().starts_with("2026-01-01T00:00:00"), "{data}");
    assert_eq!(data["born"], START_MS);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_born_time_is_the_timestamp_even_if_a_header_is_named_time() {
    let cluster = Cluster::start(1).await;
    for topic in ["in", "out"] {
        cluster.create(topic, 1).await;
    }
    for hour in 0..2 {
        let mut timed = record(b"k", Some("{}"), START_MS + hour * 3_600_000);
        timed.headers = vec![("time".into(), Some("2020-05-05T00:00:00Z".into()))];
        produce(&cluster, "in", timed).await;
    }

    let proxy = Proxy::start(&cluster, "proxy");
    let definition = "
name: windows
source: {type: rocketmq, config: {topic: in, start: earliest}}
partitions: 1
time: {path: $.bornTime, lateness: 0s}
steps: [window: {key: $.keys, size: 1m, fields: {n: count}}]
targets: [{name: out, type: rocketmq, config: {topic: out}}]";
    proxy.create(definition).await;

    let result = expect(&cluster, "out", 1).await.remove(0);
    let data: serde_json::Value = serde_json::from_slice(&result.value.unwrap()).unwrap();
    assert!(data["start"].as_str().unwrap().starts_with("2026-01-01T00:00:00"), "{data}");
}
