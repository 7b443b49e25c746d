//! Other clusters, start positions, and topics that change.

use events::rule::Start;
use flow::api::State;
use protocol::header::topic::DeleteTopic;
use remoting::clock;
use serde_json::{Value, json};
use worker::offsets;

use crate::cluster::{Cluster, entry, wait_until};
use crate::proxy::Proxy;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn another_cluster_is_read_with_each_filter_and_start_position() {
    let (here, there) = tokio::join!(Cluster::start(1), Cluster::start(1));
    there.create("orders", 1).await;
    let queue = there.queues("orders").await.remove(0);
    let send = async |numbers: std::ops::Range<u32>| {
        for number in numbers {
            let tag = if number % 2 == 0 { "even" } else { "odd" };
            let text = number.to_string();
            there.send_to(&queue, &[entry(&[("TAGS", tag), ("number", &text)], &text)]).await;
        }
        let sent_ms = clock::now_ms();
        wait_until("the clock moves", async || clock::now_ms() > sent_ms).await;
        sent_ms + 1
    };
    let middle_ms = send(0..2).await;
    send(2..4).await;
    offsets::commit(&there.backend, "old", &queue, 3).await.unwrap();
    let cases = [
        ("start: earliest, tags: 'even || other'".to_owned(), vec![0, 2, 4]),
        ("start: earliest, sql: 'number > 2'".to_owned(), vec![3, 4, 5]),
        (format!("start: {{timestamp: {middle_ms}}}"), vec![2, 3, 4, 5]),
        ("start: latest".to_owned(), vec![4, 5]),
        ("start: earliest, group: old".to_owned(), vec![3, 4, 5]),
    ];
    let proxy = Proxy::start(&here, "proxy");
    let address = &there.nameserver;
    let mut flows = Vec::new();
    for (number, (config, _)) in cases.iter().enumerate() {
        let topic = format!("out-{number}");
        tokio::join!(here.create(&topic, 1), there.create(&topic, 1));
        let definition = format!(
            "
name: route-{number}
source: {{type: rocketmq, config: {{nameserver: '{address}', topic: orders, {config}}}}}
targets:
  - {{name: here, type: rocketmq, config: {{topic: {topic}}}}}
  - {{name: back, type: rocketmq, config: {{topic: {topic}, nameserver: '{address}'}}}}"
        );
        let plan = crate::proxy::plan(&definition);
        let identity = proxy.runner.create(&plan).await.unwrap();
        flows.push(
            flow_runner::Flow {
                plan,
                identity,
                revision: 1,
                paused: false,
                follows: None,
                snapshots: Vec::new(),
                skips: Vec::new(),
            }
            .into(),
        );
    }
    proxy.runner.set_flows(flows);
    send(4..6).await;
    for (number, (config, expected)) in cases.into_iter().enumerate() {
        let expected: Vec<Value> = expected.into_iter().map(Value::from).collect();
        for cluster in [&here, &there] {
            assert_eq!(
                cluster.expect(&format!("out-{number}"), expected.len()).await,
                expected,
                "{config}"
            );
        }
    }
    wait_until("the group shows the position", async || {
        offsets::committed(&there.backend, "old", &queue).await.unwrap() == Some(6)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_topic_that_is_created_again_is_read_from_its_beginning() {
    let cluster = Cluster::start(1).await;
    tokio::join!(cluster.create("in", 1), cluster.create("out", 1));
    let proxy = Proxy::start(&cluster, "proxy");
    let flow = proxy
        .create(
            "
name: copy
source: {type: rocketmq, config: {topic: in}}
targets: [{name: out, type: rocketmq, config: {topic: out}}]",
        )
        .await;
    cluster.send("in", (0..3).map(|number| (0, json!(number)))).await;
    proxy
        .wait_for(&flow, "the flow has read all", |it| {
            it.state == State::Running && it.counts.read == 3
        })
        .await;
    let paused = proxy.run(flow_runner::Flow { paused: true, revision: 2, ..(*flow).clone() });
    wait_until("the tasks have stopped", async || proxy.runner.metrics()[0].tasks == 0).await;
    cluster.backend.ask("broker-0", &DeleteTopic { topic: "in".into() }, Vec::new()).await.unwrap();
    cluster.create("in", 1).await;
    cluster.send("in", (3..8).map(|number| (0, json!(number)))).await;
    proxy.run(flow_runner::Flow { paused: false, revision: 3, ..(*paused).clone() });
    assert_eq!(cluster.expect("out", 8).await, (0..8).map(Value::from).collect::<Vec<_>>());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_flow_whose_filter_has_matched_nothing_notices_that_its_topic_is_created_again() {
    let cluster = Cluster::start(1).await;
    tokio::join!(cluster.create("in", 1), cluster.create("out", 1));
    let queue = cluster.queues("in").await.remove(0);
    let tagged = |tag: &str, count: u32| {
        Vec::from_iter((0..count).map(|number| entry(&[("TAGS", tag)], &number.to_string())))
    };
    cluster.send_to(&queue, &tagged("other", 3)).await;

    let proxy = Proxy::start(&cluster, "proxy");
    let flow = proxy
        .create(
            "
name: copy
source: {type: rocketmq, config: {topic: in, start: earliest, tags: wanted}}
targets: [{name: out, type: rocketmq, config: {topic: out}}]",
        )
        .await;
    wait_until("the flow has passed the messages", async || {
        let committed = offsets::committed(&cluster.backend, "FLOW_GROUP_copy", &queue).await;
        committed.ok().flatten() == Some(3)
    })
    .await;
    let paused = proxy.run(flow_runner::Flow { paused: true, revision: 2, ..(*flow).clone() });
    wait_until("the tasks have stopped", async || proxy.runner.metrics()[0].tasks == 0).await;

    cluster.backend.ask("broker-0", &DeleteTopic { topic: "in".into() }, Vec::new()).await.unwrap();
    cluster.create("in", 1).await;
    cluster.send_to(&queue, &tagged("wanted", 5)).await;
    proxy.run(flow_runner::Flow { paused: false, revision: 3, ..(*paused).clone() });
    assert_eq!(cluster.expect("out", 5).await, (0..5).map(Value::from).collect::<Vec<_>>());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_flow_that_was_reset_keeps_its_position_when_its_nameserver_changes() {
    let cluster = Cluster::start(1).await;
    tokio::join!(cluster.create("in", 1), cluster.create("out", 1));
    let queue = cluster.queues("in").await.remove(0);
    let definition = |option: &str| {
        format!(
            "
name: copy
source: {{type: rocketmq, config: {{topic: in{option}}}}}
targets: [{{name: out, type: rocketmq, config: {{topic: out}}}}]"
        )
    };
    cluster.send("in", (0..3).map(|number| (0, json!(number)))).await;
    let proxy = Proxy::start(&cluster, "proxy");
    let plan = crate::proxy::plan(&definition(""));
    let identity = proxy.runner.create(&plan).await.unwrap();
    let identity = proxy.runner.reset(&plan, &identity, Some(Start::Earliest)).await.unwrap();
    let group = format!("FLOW_GROUP_{}_1", identity.id);
    let flow = proxy.run(flow_runner::Flow {
        plan,
        identity,
        revision: 2,
        paused: false,
        follows: None,
        snapshots: Vec::new(),
        skips: Vec::new(),
    });
    wait_until("the group has the position", async || {
        offsets::committed(&cluster.backend, &group, &queue).await.ok().flatten() == Some(3)
    })
    .await;
    let flow = proxy.change(&flow, &definition(&format!(", nameserver: '{}'", cluster.nameserver)));
    proxy.wait_for(&flow, "the new revision runs", |it| it.state == State::Running).await;
    cluster.send("in", [(0, json!(3))]).await;
    assert_eq!(cluster.expect("out", 4).await, (0..4).map(Value::from).collect::<Vec<_>>());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_flow_ignores_the_offsets_of_a_deleted_flow_with_its_name() {
    let cluster = Cluster::start(1).await;
    tokio::join!(cluster.create("in", 1), cluster.create("out", 1));
    cluster.send("in", (0..3).map(|number| (0, json!(number)))).await;
    let queue = cluster.queues("in").await.remove(0);
    offsets::commit(&cluster.backend, "FLOW_GROUP_copy", &queue, 2).await.unwrap();
    let proxy = Proxy::start(&cluster, "proxy");
    proxy
        .create(
            "
name: copy
source: {type: rocketmq, config: {topic: in, start: earliest}}
targets: [{name: out, type: rocketmq, config: {topic: out}}]",
        )
        .await;
    assert_eq!(cluster.expect("out", 3).await, (0..3).map(Value::from).collect::<Vec<_>>());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn queues_that_are_added_to_the_source_are_read_from_their_first_message() {
    let cluster = Cluster::start(1).await;
    tokio::join!(cluster.create("in", 1), cluster.create("out", 1));
    let proxy = Proxy::start(&cluster, "proxy");
    proxy
        .create(
            "
name: copy
source: {type: rocketmq, config: {topic: in}}
targets: [{name: out, type: rocketmq, config: {topic: out}}]",
        )
        .await;
    cluster.send("in", [(0, json!(0))]).await;
    cluster.expect("out", 1).await;
    cluster.create("in", 3).await;
    cluster.send("in", (1..7).map(|number| (number, json!(number)))).await;
    let mut copied = cluster.expect("out", 7).await;
    copied.sort_by_key(Value::as_u64);
    assert_eq!(copied, (0..7).map(Value::from).collect::<Vec<_>>());
}
