//! Flows that read another system.

use flow::api::State;
use flow_runner::{Flow, Status};
use serde_json::{Value, json};
use worker::offsets;

use crate::cluster::{Cluster, wait_until};
use crate::fakes::{event, server};
use crate::proxy::{Proxy, plan};

fn definition(server: &str, rest: &str) -> String {
    format!(
        "name: f\nsource: {{type: fake, config: {{server: {server}}}}}\n{rest}\n\
         targets: [{{name: out, type: rocketmq, config: {{topic: out}}}}]"
    )
}

async fn start() -> (Cluster, Proxy) {
    let cluster = Cluster::start(1).await;
    cluster.create("out", 1).await;
    let proxy = Proxy::start(&cluster, "first");
    (cluster, proxy)
}

fn is_at_end(status: &Status) -> bool {
    let mut sources = status.tasks.iter().filter_map(|task| task.source.as_ref());
    status.state == State::Running && sources.all(|source| source.at_end)
}

/// The number of writes of checkpoints.
async fn commits(cluster: &Cluster) -> i64 {
    let mut total = 0;
    for id in 0..protocol::flows::KEY_QUEUES.cast_signed() {
        let broker = "broker-0".to_owned();
        let queue = worker::Queue { topic: protocol::flows::checkpoint_topic(&broker), broker, id };
        total += offsets::max(&cluster.backend, &queue).await.unwrap();
    }
    total
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn partitions_are_copied_once_and_in_order_although_a_proxy_is_killed() {
    let (cluster, first) = start().await;
    let source = server("killed");
    let append = |numbers: std::ops::Range<usize>| {
        for number in numbers {
            source.append(["a", "b c"][number % 2], [event(number, &json!(number))]);
        }
    };
    append(0..1000);
    let flow = first.create(&definition("killed", "")).await;
    cluster.expect("out", 1000).await;
    assert!(commits(&cluster).await < 500, "small chunks share commits");
    append(1000..2000);
    drop(first);
    let second = Proxy::start(&cluster, "second");
    second.runner.set_flows(vec![flow.clone()]);
    let is_moved =
        |it: &Status| it.tasks.iter().all(|task| task.proxy.as_deref() == Some("second"));
    let status = second
        .wait_for(&flow, "all is read", |it| {
            it.counts.read >= 2000 && is_moved(it) && is_at_end(it)
        })
        .await;
    let mut numbers: Vec<u64> =
        cluster.read("out").await.iter().filter_map(Value::as_u64).collect();
    numbers.sort_by_key(|number| number % 2);
    assert_eq!(numbers, (0..2000).step_by(2).chain((1..2000).step_by(2)).collect::<Vec<_>>());
    let shown = status.tasks[1].source.as_ref().unwrap();
    assert_eq!((&*shown.partition, shown.position.as_deref()), ("b c", Some("chunk 1000")));
    assert_eq!((status.lag_messages, status.source_promise), (0, Some("exactly once")));
    wait_until("the source knows the commit", async || source.acknowledged("a") == 1000).await;

    let before = commits(&cluster).await;
    tokio::time::sleep(std::time::Duration::from_millis(1500)).await;
    assert_eq!(commits(&cluster).await, before, "an idle source writes nothing");

    let identity = second.runner.restart(&flow.plan, &flow.identity).await.unwrap();
    second.run(Flow { identity, revision: 2, ..(*flow).clone() });
    assert_eq!(cluster.expect("out", 4000).await.len(), 4000);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_chunk_is_committed_whole_and_acknowledged_only_then() {
    let (cluster, proxy) = start().await;
    let source = server("whole");
    source.append("0", [event(0, &json!(0))]);
    // The output of this chunk is larger than a job, and its last event fails.
    source.append("0", (1..=30).map(|number| event(number, &json!(number))));
    let steps = "steps: [{js: 'export default ({data}) => { if (data == 30) throw new Error(\"thirty\"); \
                 return {data: {padding: \"x\".repeat(50000)}} }'}]";
    let flow = proxy.create(&definition("whole", &format!("onError: stop\n{steps}"))).await;
    proxy.wait_for_reason(&flow, "thirty").await;
    assert_eq!(cluster.expect("out", 1).await.len(), 1);
    assert!(source.acknowledged("0") <= 1);

    let rejected = vec![(event(31, &json!("?")), "it is unreadable".to_owned())];
    source
        .0
        .lock()
        .log
        .get_mut("0")
        .unwrap()
        .push(connector::Chunk { rejected, ..Default::default() });
    let flow = proxy.change(&flow, &definition("whole", steps));
    wait_until("all is acknowledged", async || source.acknowledged("0") == 3).await;
    assert_eq!(cluster.read("out").await.len(), 30);
    let (letters, _) = proxy.runner.dead_letters(&flow, 10).await.unwrap();
    let places: Vec<_> =
        letters.iter().map(|it| (&*it.failure.kind, it.failure.position.as_deref())).collect();
    assert_eq!(places, [("js", Some("fake/0/0/30")), ("source", Some("fake/0/0/31"))]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_event_that_exceeds_a_message_stays_whole_in_several_dead_letters() {
    let (cluster, proxy) = start().await;
    let source = server("oversized");
    let large = event(0, &json!("0123456789".repeat(500_000)));
    source.append("0", [large.clone(), event(1, &json!(1))]);
    let flow = proxy.create(&definition("oversized", "")).await;
    wait_until("the chunk is acknowledged", async || source.acknowledged("0") == 1).await;
    assert_eq!(cluster.expect("out", 1).await.len(), 1);

    let (letters, _) = proxy.runner.dead_letters(&flow, 10).await.unwrap();
    let mut joined: Vec<u8> = Vec::new();
    for letter in &letters {
        joined.extend_from_slice(letter.event.data.as_ref().unwrap().bytes());
    }
    assert_eq!(letters.len(), 2);
    assert!(joined == large.data.as_ref().unwrap().bytes().to_vec(), "the data differs");
}

async fn check_dead_letter_parts(name: &str, bytes: usize, parts: usize) {
    // One message of this size would not fit into an append.
    let cluster = Cluster::with_message_limit(1, 10 << 20).await;
    cluster.create("out", 1).await;
    let proxy = Proxy::with_message_limit(&cluster, "first", 10 << 20);
    let source = server(name);
    source.append("0", [event(0, &json!("x".repeat(bytes))), event(1, &json!(1))]);
    let flow = proxy.create(&definition(name, "")).await;

    wait_until("the chunk is acknowledged", async || source.acknowledged("0") == 1).await;
    assert_eq!(cluster.expect("out", 1).await, [1]);
    let (letters, _) = proxy.runner.dead_letters(&flow, 10).await.unwrap();
    let sizes = letters.iter().map(|letter| letter.event.data.as_ref().unwrap().bytes().len());
    assert_eq!(letters.len(), parts);
    assert!(sizes.sum::<usize>() >= bytes, "a part was cut");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_dead_letter_that_exceeds_an_append_is_committed() {
    Box::pin(check_dead_letter_parts("enormous", 35 << 19, 3)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_valid_message_that_exceeds_an_append_does_not_stop_the_flow() {
    Box::pin(check_dead_letter_parts("unappendable", 9 << 20, 2)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn errors_and_panics_of_a_source_are_shown_and_retried() {
    let (cluster, proxy) = start().await;
    let source = server("failing");
    source.append("0", [event(0, &json!(0)), event(1, &json!(1))]);
    source.0.lock().outage = Some("panic");
    let flow = proxy.create(&definition("failing", "")).await;
    proxy.wait_for_reason(&flow, "failed unexpectedly").await;
    source.0.lock().outage = Some("it is down");
    proxy.wait_for_reason(&flow, "cannot read the Fake source: it is down").await;
    let checks = proxy.runner.check(&flow.plan, None, &[]).await;
    let found: Vec<_> =
        checks[1..3].iter().map(|it| (it.ok, it.warning, it.fix.as_deref())).collect();
    assert_eq!(found, [(false, false, Some("start it")), (true, true, None)]);
    source.0.lock().outage = None;
    assert_eq!(cluster.expect("out", 2).await, [0, 1]);
    assert_eq!(proxy.runner.sample(&flow.plan, None, &[], 1).await.unwrap().len(), 1);

    let invalid = plan(&definition("failing, port: 1", ""));
    assert!(proxy.runner.check(&invalid, None, &[]).await[1].detail.contains("config.port"));
    assert_eq!(proxy.runner.leftovers(&flow, true).len(), 1);
    proxy.runner.remove_leftovers(&flow, true).await.unwrap();
    assert!(source.0.lock().is_removed);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_partition_that_disappears_with_unread_events_is_a_gap() {
    let (cluster, proxy) = start().await;
    let source = server("disappearing");
    source.0.lock().has_changing_partitions = true;
    for (id, partition) in ["behind", "finished", "kept"].into_iter().enumerate() {
        source.append(partition, [event(id, &json!(id))]);
    }
    source.0.lock().log.get_mut("behind").unwrap()[0].backlog = Some(3);
    let flow = proxy.create(&definition("disappearing", "")).await;
    cluster.expect("out", 3).await;

    source.0.lock().log.retain(|partition, _| partition == "kept");
    let status = proxy.wait_for_reason(&flow, "`behind`, which had 3 unread events").await;
    assert_eq!(status.tasks.iter().filter(|task| task.source.is_some()).count(), 2);

    // Neither a restart nor a new revision clears the gap.
    drop(proxy);
    let proxy = Proxy::start(&cluster, "second");
    let flow = proxy.change(&flow, &definition("disappearing", ""));
    proxy.wait_for_reason(&flow, "`behind`, which had 3 unread events").await;

    let flow = proxy.change(&flow, &definition("disappearing", "onGap: skip"));
    proxy.wait_for(&flow, "the gap is skipped", is_at_end).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_last_window_closes_when_all_partitions_are_at_their_ends() {
    let (cluster, proxy) = start().await;
    let source = server("windows");
    source.append("busy", (0..5).map(|number| event(number, &json!({"key": 1}))));
    source.append("silent", []);
    let steps = "partitions: 2\ntime: {idle: 200ms}\n\
                 steps: [{window: {key: $.data.key, size: 1s, fields: {count: count}}}]";
    proxy.create(&definition("windows", steps)).await;
    assert_eq!(cluster.expect("out", 1).await[0]["count"], 5);
}
