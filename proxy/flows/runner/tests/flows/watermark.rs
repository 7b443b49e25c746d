//! No event is late because of a new queue, another flow or a backlog.

use std::sync::Arc;

use flow_runner::Flow;
use protocol::header::topic::CreateTopic;
use serde_json::{Value, json};

use crate::cluster::{Cluster, wait_until};
use crate::proxy::Proxy;

const START_MS: usize = 1_700_000_000_000;

fn counting(idle: &str, rest: &str) -> String {
    format!(
        "
name: counts
partitions: 2
source: {{type: rocketmq, config: {{topic: in, start: earliest}}}}
time: {{path: $.data.at, lateness: 0s, idle: {idle}}}
targets: [{{name: out, type: rocketmq, config: {{topic: out}}}}]
{rest}"
    )
}

const WINDOW: &str = "steps: [window: {size: 1s, fields: {events: count}}]";

fn at(time_ms: usize) -> Value {
    json!({"at": START_MS + time_ms})
}

/// Waits until the windows and the dead letters have `sent` events, and returns the number of dead letters.
async fn dead_of(cluster: &Cluster, proxy: &Proxy, flow: &Flow, sent: u64) -> u64 {
    let dead = async || proxy.runner.status(flow).await.counts.dead;
    let counted = async || -> u64 {
        cluster.read("out").await.iter().filter_map(|it| it["events"].as_u64()).sum()
    };
    wait_until("all events are counted", async || counted().await + dead().await >= sent).await;
    dead().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn windows_wait_for_a_queue_that_the_flow_has_not_found() {
    let cluster = Cluster::start(1).await;
    tokio::join!(cluster.create("in", 1), cluster.create("out", 1));
    let proxy = Proxy::start(&cluster, "proxy");
    let flow = proxy.create(&counting("1h", WINDOW)).await;
    cluster.send("in", [(0, at(0)), (0, at(1000))]).await;
    cluster.expect("out", 1).await;
    cluster.create("in", 2).await;
    cluster.send("in", [(0, at(9000)), (1, at(1500)), (1, at(9000))]).await;
    assert_eq!(dead_of(&cluster, &proxy, &flow, 3).await, 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn windows_wait_for_a_flow_that_mixes_their_source_and_is_paused() {
    let cluster = Cluster::start(2).await;
    tokio::join!(cluster.create("raw", 2), cluster.create("in", 1), cluster.create("out", 1));
    let proxy = Proxy::start(&cluster, "proxy");
    let reader = proxy.create(&counting("300ms", WINDOW)).await;
    let writer = proxy
        .create(
            "
name: cleaner
source: {type: rocketmq, config: {topic: raw, start: earliest}}
targets: [{name: out, type: rocketmq, config: {topic: in, group: $.data.at}}]",
        )
        .await;
    let revision = |revision, paused| Arc::new(Flow { revision, paused, ..(*writer).clone() });
    proxy.runner.set_flows(vec![reader.clone(), revision(2, true)]);
    cluster.send("raw", (0..2000).map(|number| (number, at(number * 10)))).await;
    cluster.send("in", [(0, at(19_999))]).await;
    proxy.wait_for_reason(&reader, "wait for the flow `cleaner`").await;
    proxy.runner.set_flows(vec![reader.clone(), revision(3, false)]);
    assert_eq!(dead_of(&cluster, &proxy, &reader, 2001).await, 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backlog_that_exceeds_the_state_limit_passes() {
    let cluster = Cluster::start(2).await;
    tokio::join!(cluster.create("in", 4), cluster.create("out", 1));
    let event = |time_ms| json!({"at": START_MS + time_ms, "text": "x".repeat(2000)});
    cluster.send("in", (0..500).map(|number| (0, event(number)))).await;
    cluster.send("in", (0..2000).map(|number| (number, event(1000 + number / 8)))).await;
    let proxy = Proxy::start(&cluster, "proxy");
    let steps =
        "steps: [window: {size: 1s, emit: 1h, fields: {events: count, text: {last: $.data.text}}}]";
    let flow = proxy.create(&counting("300ms", &format!("stateBytesMax: 300000\n{steps}"))).await;
    assert_eq!(dead_of(&cluster, &proxy, &flow, 2500).await, 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_redrive_reports_late_events_and_counts_none_twice() {
    let cluster = Cluster::start(1).await;
    tokio::join!(cluster.create("in", 1), cluster.create("out", 1));
    let proxy = Proxy::start(&cluster, "proxy");
    let steps = "steps: [window: {size: 2s, every: 1s, fields: {events: count}}]";
    let flow = proxy.create(&counting("1h", steps)).await;
    // The event at 1000 has missed both of its windows, and the one at 4500 only the first.
    cluster.send("in", [5500, 1000, 5600, 4500, 6500].map(|time_ms| (0, at(time_ms)))).await;
    cluster.expect("out", 1).await;
    proxy.wait_for(&flow, "the late events are counted", |status| status.counts.late == 2).await;
    let redrive = proxy.runner.redrive(&flow).await.unwrap();
    assert_eq!((redrive.redriven, redrive.failed, redrive.late), (2, 2, 2));
    cluster.send("in", [(0, at(9000))]).await;
    let counts: Vec<_> =
        cluster.expect("out", 3).await.iter().map(|it| it["events"].clone()).collect();
    assert_eq!(counts, [3, 3, 1]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_window_closes_while_the_queues_of_a_source_cannot_be_listed() {
    let cluster = Cluster::start(1).await;
    tokio::join!(cluster.create("in", 1), cluster.create("closed", 1), cluster.create("out", 1));
    let proxy = Proxy::start(&cluster, "proxy");
    let definition = counting("300ms", WINDOW);
    let flow = proxy.create(&definition.replace("topic: in", "topic: [in, closed]")).await;
    proxy.wait_for(&flow, "it runs", |it| it.state == flow::api::State::Running).await;
    let set_readable = async |count| {
        let request = CreateTopic { read_queue_nums: count, ..CreateTopic::plain("closed", 1) };
        cluster.backend.ask("broker-0", &request, Vec::new()).await.unwrap();
    };
    set_readable(0).await;
    proxy.wait_for_reason(&flow, "no readable queue").await;
    cluster.send("in", [(0, at(0)), (0, at(5000))]).await;
    proxy.wait_for_reason(&flow, "until the queues of the source can be listed").await;
    assert_eq!(cluster.read("out").await.len(), 0);
    set_readable(1).await;
    assert_eq!(dead_of(&cluster, &proxy, &flow, 2).await, 0);
}
