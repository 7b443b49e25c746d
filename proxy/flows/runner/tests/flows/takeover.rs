//! Proxies come and go while flows run over two broker groups.

use std::collections::BTreeMap;
use std::ops::Range;

use flow::api::State;
use flow_runner::Status;
use serde_json::{Value, json};
use worker::offsets;

use crate::cluster::{Cluster, wait_until};
use crate::proxy::Proxy;

fn orders(numbers: Range<usize>) -> impl Iterator<Item = (usize, Value)> {
    numbers.map(|number| (number % 50, json!({"key": number % 50, "number": number})))
}

fn owners(status: &Status) -> Vec<String> {
    status.tasks.iter().filter_map(|task| task.proxy.clone()).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn from_one_proxy_to_three_and_back_nothing_is_lost_or_repeated() {
    let cluster = Cluster::start(2).await;
    tokio::join!(cluster.create("in", 12), cluster.create("out", 2));
    let first = Proxy::start(&cluster, "first");
    let flow = first
        .create(
            "
name: copy
source: {type: rocketmq, config: {topic: in}}
steps: [{js: 'export default ({data}) => ({data: {...data, salt: Math.random()}})'}]
targets: [{name: out, type: rocketmq, config: {topic: out, group: $.data.key}}]",
        )
        .await;
    let mut sent = 0;
    let mut send = async || {
        cluster.send("in", orders(sent..sent + 500)).await;
        sent += 500;
    };
    send().await;
    let others = ["second", "third"].map(|name| Proxy::start(&cluster, name));
    for (proxy, name) in others.iter().zip(["second", "third"]) {
        proxy.runner.set_flows(vec![flow.clone()]);
        send().await;
        first
            .wait_for(&flow, "the new proxy has tasks", |it| {
                owners(it).iter().any(|owner| owner == name)
            })
            .await;
    }
    let [leaving, killed] = others;
    tokio::join!(send(), async { leaving.shutdown.cancel() });
    send().await;
    drop(killed);
    send().await;

    let is_done = |status: &Status| {
        status.counts.read == 3000 && owners(status).iter().all(|it| it == "first")
    };
    let status = first.wait_for(&flow, "the first proxy has done all work", is_done).await;
    assert_eq!((status.counts.written, status.lag_messages, status.exactly_once), (3000, 0, true));
    let mut by_key: BTreeMap<u64, Vec<u64>> = BTreeMap::new();
    for value in cluster.expect("out", 3000).await {
        by_key
            .entry(value["key"].as_u64().unwrap())
            .or_default()
            .push(value["number"].as_u64().unwrap());
    }
    for (key, numbers) in by_key {
        assert_eq!(numbers, (key..3000).step_by(50).collect::<Vec<_>>(), "key {key}");
    }
    for queue in cluster.queues("in").await {
        let end = offsets::max(&cluster.backend, &queue).await.unwrap();
        wait_until("the consumer group shows the position", async || {
            offsets::committed(&cluster.backend, "FLOW_GROUP_copy", &queue).await.unwrap()
                == Some(end)
        })
        .await;
    }
    first.wait_for(&flow, "the flow runs", |status| status.state == State::Running).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn state_survives_killed_proxies_and_snapshots() {
    let cluster = Cluster::start(2).await;
    tokio::join!(cluster.create("in", 2), cluster.create("out", 1));
    let mut proxy = Proxy::start(&cluster, "proxy-0");
    let flow = proxy
        .create(
            "
name: totals
partitions: 2
source: {type: rocketmq, config: {topic: in}}
steps:
  - state:
      key: $.data.key
      js: |
        export function onEvent(event, key) {
          key.state = {total: (key.state?.total ?? 0) + event.data.number, padding: 'x'.repeat(20000)};
          return {data: {key: event.data.key, total: key.state.total}};
        }
targets: [{name: out, type: rocketmq, config: {topic: out, group: $.data.key}}]",
        )
        .await;
    // Each round rewrites the whole state, so every few rounds end with a snapshot.
    for round in 0..12 {
        cluster.send("in", orders(round * 50..round * 50 + 50)).await;
        if round % 4 == 3 {
            proxy = Proxy::start(&cluster, &format!("proxy-{round}"));
            proxy.runner.set_flows(vec![flow.clone()]);
        }
        cluster.expect("out", round * 50 + 50).await;
    }
    let values = cluster.read("out").await;
    for key in 0..50 {
        let totals = values
            .iter()
            .filter(|value| value["key"] == key)
            .map(|value| value["total"].as_u64().unwrap());
        let expected = (1..=12).map(|count| (key..).step_by(50).take(count).sum::<u64>());
        assert_eq!(totals.collect::<Vec<_>>(), expected.collect::<Vec<_>>(), "key {key}");
    }
    let keys = proxy.runner.state_keys(&flow, "4", 100).await.unwrap();
    assert_eq!((keys.len(), keys[0].0), (11, 1));
}
