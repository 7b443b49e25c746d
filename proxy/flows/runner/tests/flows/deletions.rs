//! Keys and deletions between compacted topics.

use std::time::Duration;

use backend::PullResult;
use protocol::header::pull::PullMessage;
use protocol::header::topic::CreateTopic;
use protocol::properties;
use worker::topics;

use crate::cluster::{Cluster, entry, wait_until};
use crate::proxy::Proxy;

/// Each message of a topic with one queue, as `KEY=BODY`.
async fn messages(cluster: &Cluster, topic: &str) -> Vec<String> {
    let request = PullMessage::everything("checker", topic, 0, 0, 1024);
    let pulled = topics::pull(&cluster.backend, "broker-0", request, Duration::ZERO).await;
    let PullResult::Found { records, .. } = pulled.unwrap() else { return Vec::new() };
    let lines = topics::decode(&records).map(|it| {
        let key = properties::get_str(it.properties, "KEYS").unwrap();
        format!("{key}={}", String::from_utf8_lossy(it.body))
    });
    lines.collect()
}

async fn create_compacted(cluster: &Cluster, topics: &[&str]) {
    for topic in topics {
        let attributes = Some("+cleanup.policy=COMPACTION".to_owned());
        let request = CreateTopic { attributes, ..CreateTopic::plain(topic, 1) };
        cluster.backend.ask("broker-0", &request, Vec::new()).await.unwrap();
        wait_until("the topic has its route", async || cluster.queues(topic).await.len() == 1)
            .await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_deletion_reaches_a_compacted_topic_with_the_key_of_its_value() {
    let cluster = Cluster::start(1).await;
    create_compacted(&cluster, &["in", "copy", "keyed"]).await;
    cluster.create("log", 1).await;
    let proxy = Proxy::start(&cluster, "proxy");
    let definition = "
name: copy
source: {type: rocketmq, config: {topic: in, start: earliest}}
steps: [map: {id: $.data.id}]
targets:
  - {name: copy, type: rocketmq, config: {topic: copy}}
  - {name: keyed, type: rocketmq, config: {topic: keyed, keys: $.data.id, body: $.data.id}}
  - {name: log, type: rocketmq, config: {topic: log}}";
    proxy.create(definition).await;
    let queue = cluster.queues("in").await.remove(0);
    let cloud_event = [("KEYS", "8"), ("CE_id", "e"), ("CE_source", "/s"), ("CE_type", "t")];
    for (message, copy, keyed) in [
        (entry(&[("KEYS", "7")], r#"{"id":7}"#), r#"7={"id":7}"#, "7=7"),
        (entry(&[("KEYS", "7")], ""), "7=", "7="),
        (entry(&cloud_event, r#"{"id":8}"#), r#"8={"id":8}"#, "8=8"),
        (entry(&cloud_event, ""), "8=", "8="),
    ] {
        cluster.send_to(&queue, &[message]).await;
        for (topic, expected) in [("copy", copy), ("keyed", keyed)] {
            let is_last =
                async || messages(&cluster, topic).await.pop().as_deref() == Some(expected);
            wait_until(&format!("`{topic}` ends with {expected}"), is_last).await;
        }
    }
    let null = String::from_utf8_lossy(protocol::kafka::EMPTY_BODY);
    assert_eq!(messages(&cluster, "log").await[1], format!("7={null}"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_filter_between_compacted_topics_deletes_a_value_that_no_longer_matches() {
    let cluster = Cluster::start(1).await;
    create_compacted(&cluster, &["in", "active"]).await;
    cluster.create("log", 1).await;
    let proxy = Proxy::start(&cluster, "proxy");
    let definition = "
name: active
source: {type: rocketmq, config: {topic: in, start: earliest}}
steps: [filter: {expr: $.data.on}]
targets:
  - {name: active, type: rocketmq, config: {topic: active}}
  - {name: log, type: rocketmq, config: {topic: log}}";
    proxy.create(definition).await;

    let queue = cluster.queues("in").await.remove(0);
    for (key, value, expected) in [
        ("7", r#"{"on":true}"#, r#"7={"on":true}"#),
        ("7", r#"{"on":false}"#, "7="),
        ("8", r#"{"on":true}"#, r#"8={"on":true}"#),
    ] {
        cluster.send_to(&queue, &[entry(&[("KEYS", key)], value)]).await;
        let is_last =
            async || messages(&cluster, "active").await.pop().as_deref() == Some(expected);
        wait_until(&format!("the target ends with {expected}"), is_last).await;
    }

    let has_both =
        async || messages(&cluster, "log").await == [r#"7={"on":true}"#, r#"8={"on":true}"#];
    wait_until("the ordinary topic has only the matching values", has_both).await;
}
