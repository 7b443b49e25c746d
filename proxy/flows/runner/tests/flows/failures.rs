//! Bad events become dead letters, and outages are waited out.

use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};

use flow::api::State;
use parking_lot::Mutex;
use protocol::header::topic::CreateTopic;
use serde_json::{Value, json};
use worker::Queue;

use crate::cluster::{Cluster, entry};
use crate::proxy::{Proxy, serve};

fn numbers(range: std::ops::Range<usize>) -> impl Iterator<Item = (usize, Value)> {
    range.map(|number| (0, json!({"n": number})))
}

fn picky(option: &str, refused: i32) -> String {
    format!(
        "
name: picky
{option}
source: {{type: rocketmq, config: {{topic: in}}}}
steps:
  - js: |
      export default (event) => {{
        if (event.data.n === {refused}) throw new Error('bad number');
        return event;
      }}
targets: [{{name: out, type: rocketmq, config: {{topic: out}}}}]"
    )
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_failed_event_stops_the_flow_or_becomes_a_dead_letter_that_is_redriven_once() {
    let cluster = Cluster::start(1).await;
    let proxy = Proxy::start(&cluster, "proxy");
    let observer = Proxy::start(&cluster, "observer");
    let flow = proxy.create(&picky("onError: stop", 2)).await;
    observer.wait_for_reason(&flow, "the source topic `in` does not exist").await;
    cluster.create("in", 1).await;
    cluster.send("in", numbers(0..4)).await;
    observer.wait_for_reason(&flow, "the target topic `out` does not exist").await;
    cluster.create("out", 1).await;
    let status = observer
        .wait_for_reason(&flow, "for the message `in/broker-0/0/2`: Error: bad number")
        .await;
    assert_eq!((cluster.read("out").await.len(), status.lag_messages), (2, 2));
    assert!(status.lag_seconds > 0.0);

    let flow = proxy.change(&flow, &picky("", 2));
    observer
        .wait_for(&flow, "the flow runs", |it| it.state == State::Running && it.counts.read == 4)
        .await;
    let status = observer.runner.status(&flow).await;
    assert_eq!(
        json!([status.steps, status.targets]),
        json!([[{"step": 1, "in": 4, "out": 3, "dead": 1}], [{"name": "out", "written": 3, "dead": 0}]])
    );
    let (letters, total) = observer.runner.dead_letters(&flow, 10).await.unwrap();
    let failure = &letters[0].failure;
    assert_eq!(
        (total, failure.step, failure.position.as_deref()),
        (1, Some(1), Some("in/broker-0/0/2"))
    );
    assert!(failure.line.is_some());
    // The event fails again, and stays a dead letter.
    assert_eq!(observer.runner.redrive(&flow).await.unwrap().redriven, 1);
    assert_eq!(&observer.runner.dead_letters(&flow, 10).await.unwrap().0[0].failure, failure);

    let flow = proxy.change(&flow, &picky("", -1));
    for expected in [1, 0] {
        assert_eq!(observer.runner.redrive(&flow).await.unwrap().redriven, expected);
    }
    assert_eq!(cluster.read("out").await, [0, 1, 3, 2].map(|number| json!({"n": number})));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_part_of_a_split_event_neither_misses_nor_repeats_a_step_when_it_is_redriven() {
    let definition = |steps: &str, cast: &str| {
        format!(
            "
name: parts
source: {{type: rocketmq, config: {{topic: in}}}}
steps: [{steps}, {{edits: [{{op: cast, path: $.data.n, to: {cast}}}]}}]
targets: [{{name: out, type: rocketmq, config: {{topic: out}}}}]"
        )
    };
    let cluster = Cluster::start(1).await;
    tokio::join!(cluster.create("in", 1), cluster.create("out", 1));
    let proxy = Proxy::start(&cluster, "proxy");
    let flow = proxy.create(&definition("{parse: json}, {split: $.data.all}", "integer")).await;
    cluster.send("in", [(0, json!({"all": [{"n": "1.5"}, {"n": "2"}]}))]).await;
    proxy.wait_for(&flow, "the dead letter", |it| it.counts.dead == 1).await;

    let inserted = "{parse: json}, {set: {subject: a}}, {split: $.data.all}";
    let flow = proxy.change(&flow, &definition(inserted, "number"));
    proxy.runner.redrive(&flow).await.unwrap();
    let (letters, _) = proxy.runner.dead_letters(&flow, 10).await.unwrap();
    assert!(letters[0].failure.reason.starts_with("not redriven"), "{letters:?}");

    let flow = proxy.change(&flow, &definition("{split: $.data.all}", "number"));
    proxy.runner.redrive(&flow).await.unwrap();
    assert_eq!(cluster.read("out").await, [json!({"n": 2}), json!({"n": 1.5})]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_unavailable_target_is_waited_for_and_a_refused_batch_is_halved() {
    let cluster = Cluster::start(1).await;
    tokio::join!(cluster.create("in", 1), cluster.create("out", 1));
    let status = Arc::new(AtomicU16::new(503));
    let received = Arc::<Mutex<Vec<Value>>>::default();
    let answer = status.clone();
    let accepted = received.clone();
    let url = serve(move |_, body| {
        let batch = serde_json::from_str::<Vec<Value>>(body).unwrap();
        let status = answer.load(Ordering::Relaxed);
        if status == 200 && batch.contains(&json!(5)) {
            return (400, "five is bad".to_owned());
        }
        accepted.lock().extend(batch.into_iter().filter(|_| status == 200));
        (status, String::new())
    })
    .await;
    let proxy = Proxy::start(&cluster, "proxy");
    let flow = proxy
        .create(&format!(
            "
name: hook
source: {{type: rocketmq, config: {{topic: in}}}}
targets:
  - {{name: hook, type: http, config: {{url: '{url}', body: $.data.n}}, batch: {{count: 8}}}}
  - {{name: out, type: rocketmq, config: {{topic: out}}}}"
        ))
        .await;
    assert!(proxy.runner.check(&flow.plan, None, &[]).await.iter().all(|check| check.ok));
    cluster.send("in", numbers(0..20)).await;
    proxy.wait_for_reason(&flow, "503").await;
    cluster.expect("out", 20).await;
    status.store(401, Ordering::Relaxed);
    proxy.wait_for_reason(&flow, "401").await;
    status.store(200, Ordering::Relaxed);
    proxy
        .wait_for(&flow, "all events are done", |it| (it.counts.written, it.counts.dead) == (39, 1))
        .await;
    assert_eq!(
        *received.lock(),
        (0..20).filter(|number| *number != 5).map(Value::from).collect::<Vec<_>>()
    );
    let targets = proxy.runner.status(&flow).await.targets;
    assert_eq!(
        targets.iter().map(|it| (it.written, it.dead)).collect::<Vec<_>>(),
        [(19, 1), (20, 0)]
    );
    let failure = proxy.runner.dead_letters(&flow, 10).await.unwrap().0.remove(0).failure;
    assert_eq!(
        (failure.target.as_deref(), failure.position.as_deref()),
        (Some("hook"), Some("in/broker-0/0/5"))
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lookups_and_calls_wait_for_their_sources_and_a_refused_message_is_a_dead_letter() {
    let cluster = Cluster::start(1).await;
    cluster.create("in", 1).await;
    let create_compacted = async |topic| {
        let attributes = Some("+cleanup.policy=COMPACTION".to_owned());
        let request = CreateTopic { attributes, ..CreateTopic::plain(topic, 1) };
        cluster.backend.ask("broker-0", &request, Vec::new()).await.unwrap();
    };
    create_compacted("out").await;
    let status = Arc::new(AtomicU16::new(500));
    let answer = status.clone();
    let url = serve(move |line, _| (answer.load(Ordering::Relaxed), json!(line).to_string())).await;
    let proxy = Proxy::start(&cluster, "proxy");
    let flow = proxy
        .create(&format!(
            "
name: enrich
source: {{type: rocketmq, config: {{topic: in}}}}
steps:
  - call: {{url: '{url}/${{$.data.n}}', into: $.data.called}}
  - lookup: {{topic: names, key: $.data.n, into: $.data.name}}
targets: [{{name: out, type: rocketmq, config: {{topic: out, keys: $.data.name}}}}]"
        ))
        .await;
    cluster.send("in", numbers(0..3)).await;
    proxy.wait_for_reason(&flow, "500").await;
    let paused = proxy.run(flow_runner::Flow { paused: true, revision: 2, ..(*flow).clone() });
    create_compacted("names").await;
    let names = Queue { topic: "names".into(), broker: "broker-0".into(), id: 0 };
    for (key, name) in [("0", "\"old\""), ("0", "\"zero\""), ("1", "\"\""), ("2", "\"two\"")] {
        cluster.send_to(&names, &[entry(&[("KEYS", key)], name)]).await;
    }
    status.store(200, Ordering::Relaxed);
    let flow = proxy.run(flow_runner::Flow { paused: false, revision: 3, ..(*paused).clone() });
    // A compacted topic refuses the message whose key is empty.
    let expected = [(0, "zero"), (2, "two")]
        .map(|(n, name)| json!({"n": n, "name": name, "called": format!("GET /{n} HTTP/1.1")}));
    assert_eq!(cluster.expect("out", 2).await, expected);
    let failure = proxy.runner.dead_letters(&flow, 10).await.unwrap().0.remove(0).failure;
    assert_eq!(
        (failure.topic.as_deref(), failure.position.as_deref()),
        (Some("out"), Some("in/broker-0/0/1"))
    );
    let inputs = proxy.runner.sample(&flow.plan, None, &[], 2).await.unwrap();
    assert_eq!(proxy.runner.evaluate(&flow.plan, inputs).await.unwrap().targets[0].len(), 2);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn targets_whose_names_have_the_same_hash_get_only_their_own_events() {
    let cluster = Cluster::start(1).await;
    cluster.create("in", 1).await;
    let received = Arc::<Mutex<Vec<String>>>::default();
    let log = received.clone();
    let url = serve(move |line, body| {
        log.lock().push(format!("{} {body}", line.split(' ').nth(1).unwrap()));
        (200, String::new())
    })
    .await;
    let proxy = Proxy::start(&cluster, "proxy");
    // Java's hash code is the same for `Aa` and `BB`.
    let flow = proxy
        .create(&format!(
            "
name: twins
source: {{type: rocketmq, config: {{topic: in}}}}
targets:
  - {{name: Aa, type: http, when: {{pattern: {{data: {{n: [0]}}}}}}, config: {{url: '{url}/a', body: $.data.n}}}}
  - {{name: BB, type: http, when: otherwise, config: {{url: '{url}/b', body: $.data.n}}}}"
        ))
        .await;
    cluster.send("in", numbers(0..2)).await;
    proxy
        .wait_for(&flow, "all is delivered", |it| it.counts.written >= 2 && it.lag_messages == 0)
        .await;
    received.lock().sort();
    assert_eq!(*received.lock(), ["/a 0", "/b 1"]);
}
