//! Deliveries to sinks that report single failures, or that recognize repeated deliveries.

use bytes::Bytes;
use events::event::Event;
use flow_runner::{Flow, Skip};
use serde_json::json;

use crate::cluster::{Cluster, wait_until};
use crate::fakes::{event, server};
use crate::proxy::Proxy;

fn definition(name: &str, kind: &str, settings: &str) -> String {
    let config = format!("config: {{server: {name}}}");
    format!(
        "name: f\nsource: {{type: fake, {config}}}\ntargets: [{{name: t, type: {kind}, {config}{settings}}}]"
    )
}

/// The proxy is killed after a write that follows a refusal, and its successor has other batch settings.
async fn check_exactly_once(kind: &str) {
    let cluster = Cluster::start(1).await;
    let server = server(kind);
    let is_bad = |number: &usize| [3, 20].contains(number);
    let data = |number| if is_bad(&number) { json!("bad") } else { json!(number) };
    server.append("0", (0..30).map(|number| event(number, &data(number))));
    server.0.lock().hangs_at = Some("4".to_owned());
    let first = Proxy::start(&cluster, "first");
    let flow = first.create(&definition(kind, kind, "")).await;
    wait_until("the sink hangs", async || server.0.lock().is_hanging).await;
    drop(first);

    let second = Proxy::start(&cluster, "second");
    let flow = second.change(&flow, &definition(kind, kind, ", batch: {count: 3}"));
    let status = second.wait_for(&flow, "all is done", |it| it.counts.written >= 28).await;
    assert_eq!(server.written(), (0..30).filter(|it| !is_bad(it)).collect::<Vec<_>>());
    assert_eq!((status.counts.written, status.counts.dead), (28, 2));
    assert_eq!(status.exact_targets, ["t"]);
    let (letters, _) = second.runner.dead_letters(&flow, 10).await.unwrap();
    assert_eq!(letters.iter().map(|it| &*it.event.id).collect::<Vec<_>>(), ["3", "20"]);

    // A redriven event gets a new place, so the sink does not skip it.
    assert_eq!(second.runner.redrive(&flow).await.unwrap().redriven, 2);
    second.wait_for(&flow, "they are refused again", |it| it.counts.dead == 4).await;
    second.runner.remove_leftovers(&flow, true).await.unwrap();
    assert!(server.0.lock().places.is_empty());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_sink_with_positions_gets_each_event_once_and_no_dead_letter_is_lost() {
    Box::pin(check_exactly_once("positions")).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_range_is_repeated_as_it_was_although_the_batch_settings_have_changed() {
    Box::pin(check_exactly_once("ranges")).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_event_that_exceeds_an_append_reaches_its_target() {
    let cluster = Cluster::with_message_limit(1, 10 << 20).await;
    let proxy = Proxy::with_message_limit(&cluster, "first", 10 << 20);
    let server = server("in-parts");
    server.append("0", [event(0, &json!("x".repeat(9 << 20))), event(1, &json!(1))]);
    let flow = proxy.create(&definition("in-parts", "positions", "")).await;

    proxy.wait_for(&flow, "both are written", |it| it.counts.written >= 2).await;
    assert_eq!(server.written(), [0, 1]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_failed_events_are_repeated_and_an_outage_makes_no_dead_letters() {
    let cluster = Cluster::start(1).await;
    let source = server("single");
    let sink = server("single-sink");
    cluster.create("out", 1).await;
    let mut unusual = Event { data: Some(Bytes::new().into()), ..event(3, &json!(0)) };
    unusual.others.push(("Trace-Id".to_owned(), "a\u{1}b".to_owned()));
    let events =
        [event(0, &json!("busy")), event(1, &json!("bad")), event(2, &json!(2)), unusual.clone()];
    source.append("0", events);
    sink.0.lock().outage = Some("it is down");
    let proxy = Proxy::start(&cluster, "first");
    let flow = proxy
        .create(
            "
name: f
source: {type: fake, config: {server: single}}
targets:
  - {name: t, type: plain, config: {server: single-sink}}
  - {name: out, type: rocketmq, config: {topic: out}}",
        )
        .await;
    assert_eq!(proxy.wait_for_reason(&flow, "it is down").await.counts.dead, 0);
    sink.0.lock().outage = None;
    source.append("0", [event(4, &json!("busy"))]);
    let status =
        proxy.wait_for(&flow, "all is done", |it| it.counts.written + it.counts.dead == 10).await;
    let mut written = sink.written();
    written.sort_unstable();
    assert_eq!((written, status.counts.dead), (vec![0, 2, 3, 4], 1));
    assert!(sink.0.lock().rows.contains(&unusual));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn events_that_are_larger_than_a_message_arrive_whole_and_once() {
    let cluster = Cluster::start(1).await;
    let server = server("large");
    let sizes = [10, 9 << 20, 4 << 20, 5 << 20, 10, 7 << 20];
    let of = |number: usize| event(number, &json!(number.to_string().repeat(sizes[number])));
    // The two tasks share an outbox, so their parts can alternate.
    (0..6).for_each(|number| server.append(["a", "b"][number % 2], [of(number)]));
    server.0.lock().hangs_at = Some("3".to_owned());
    let first = Proxy::start(&cluster, "first");
    let flow = first.create(&definition("large", "positions", "")).await;
    wait_until("the sink hangs", async || server.0.lock().is_hanging).await;
    drop(first);
    let second = Proxy::start(&cluster, "second");
    let flow = second.run(Flow::clone(&flow));
    let status = second.wait_for(&flow, "all is done", |it| it.counts.written >= 6).await;
    let mut rows = server.0.lock().rows.clone();
    rows.sort_by(|one, other| one.id.cmp(&other.id));
    assert!(rows == (0..6).map(of).collect::<Vec<_>>(), "{:?}", server.written());
    assert_eq!((status.counts.written, status.counts.dead), (6, 0));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_skip_covers_only_the_events_that_waited_when_it_was_requested() {
    let cluster = Cluster::start(1).await;
    let server = server("skipped");
    let of = |number, subject: &str, data| Event {
        subject: Some(subject.into()),
        ..event(number, &json!(data))
    };
    server.append("0", [of(0, "a", "bad"), of(1, "b", "good"), of(2, "a", "good")]);
    let proxy = Proxy::start(&cluster, "first");
    let flow = proxy.create(&(definition("skipped", "positions", "") + "\nonError: stop")).await;
    let status = proxy.wait_for_reason(&flow, "bad").await;
    let task = status.tasks.iter().find(|it| it.name.starts_with("target/")).unwrap();
    let skip = |subject: Option<&str>| Skip {
        target: "t".into(),
        subject: subject.map(Into::into),
        ends: [(task.name.clone(), task.positions[0].end)].into(),
    };
    server.append("0", [of(3, "b", "good"), of(4, "a", "bad")]);
    let flow = proxy.run(Flow {
        revision: 2,
        skips: vec![skip(None), skip(Some("b"))],
        ..Flow::clone(&flow)
    });
    proxy
        .wait_for(&flow, "the later refusal", |it| it.counts.written == 2 && !it.waiting.is_empty())
        .await;
    let (letters, _) = proxy.runner.dead_letters(&flow, 10).await.unwrap();
    assert_eq!(letters.iter().map(|it| &*it.event.id).collect::<Vec<_>>(), ["0", "1"]);
    assert_eq!(server.written(), [2, 3]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_truncation_from_a_topic_waits_if_another_table_shares_the_copy() {
    let cluster = Cluster::start(1).await;
    cluster.create("in", 1).await;
    let server = server("shared");
    let proxy = Proxy::start(&cluster, "first");
    let flow = proxy
        .create(
            "
name: f
source: {type: rocketmq, config: {topic: in, start: earliest}}
targets: [{name: t, type: plain, config: {server: shared, mode: cdc, table: all}}]",
        )
        .await;
    let change = |op: &str, table: &str| (0, json!({"op": op, "source": {"table": table}}));
    let written = || server.0.lock().rows.len();

    cluster.send("in", [change("c", "a"), change("t", "a")]).await;
    wait_until("the only table is truncated", async || written() == 2).await;

    cluster.send("in", [change("c", "b"), change("t", "a")]).await;
    proxy.wait_for_reason(&flow, "also has the rows of b").await;
    assert_eq!(written(), 3);
}
