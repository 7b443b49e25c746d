//! The waiting work of flows and rules outlives the log files, and its source waits at a limit. Dead letters and sources
//! have the retention of their topics.

use integration_tests::cluster::{Standalone, wait_until};
use integration_tests::scrape;
use integration_tests::shell::{Shell, printed, start};
use integration_tests::wire::Wire;
use protocol::request::RequestCode;
use serde_json::{Value, json};

use crate::events::target::{FAILS, HANGS, REFUSES, TAKES, Target, ask, dead_letters, put, rule};

const EXPIRING: [(&str, &str); 4] = [
    ("httpPort", "0"),
    ("mappedFileSizeCommitLog", "1048576"),
    ("maxMessageSize", "262144"),
    ("fileReservedTime", "0"),
];

/// Deletes the log files that have all messages so far.
fn delete_log(server: &Standalone, shell: &Shell) {
    shell.publish("witness", ["x"]);
    let mut wire = Wire::connect(server.broker).unwrap();
    wait_until("the deletion of the log files", || {
        shell.publish("filler", vec!["x".repeat(100_000); 12]);
        wire.ask_plain(RequestCode::DeleteExpiredCommitLog, Vec::new()).unwrap();
        shell.read("witness").is_empty()
    });
}

/// A flow `f` from the topic `in` to an HTTP target.
fn flow_to(target: &Target, settings: &str) -> String {
    format!(
        "flows:
  - name: f
    source: {{type: rocketmq, config: {{topic: in, start: earliest}}}}
    targets: [{{name: t, type: http, config: {{url: '{}'}}}}]
    {settings}
",
        target.url()
    )
}

/// The topic that the tasks with this prefix read.
fn input_of(status: &Value, prefix: &str) -> String {
    let mut tasks = status["tasks"].as_array().unwrap().iter();
    let task = tasks.find(|task| task["name"].as_str().unwrap().starts_with(prefix)).unwrap();
    task["positions"][0]["topic"].as_str().unwrap().to_owned()
}

fn numbers(target: &Target) -> Vec<u32> {
    let number = |body: &str| serde_json::from_str::<Value>(body).unwrap()["n"].as_u64().unwrap();
    let mut numbers: Vec<u32> = target.got().iter().map(|got| number(&got.body) as u32).collect();
    numbers.sort_unstable();
    numbers
}

fn events(numbers: std::ops::Range<u32>) -> impl Iterator<Item = Value> {
    numbers.map(|number| json!({"n": number, "padding": "x".repeat(1000)}))
}

/// The number of messages in a topic whose bodies are not text.
fn count(shell: Shell, topic: &str) -> usize {
    shell.ok(&format!("sub {topic} --no-follow -o json"), "").lines().count()
}

#[test]
fn an_outbox_keeps_its_events_until_they_are_delivered_and_no_longer() {
    let ((server, data), shell) = start(&EXPIRING);
    let target = Target::start(FAILS);
    shell.publish("in", events(0..20));
    shell.apply(&flow_to(&target, "steps: [{dedupe: {key: $.data.n, ttl: 1h}}]"));
    let status = shell.wait_for_status("f", |status| status["read"] == 20);
    let outbox = input_of(&status, "target/");
    wait_until("the outbox", || count(shell, &outbox) == 20);
    let shuffle = input_of(&status, "state/");
    wait_until("the purge of the shuffle", || {
        shell.ok(&format!("sub {shuffle} --since start --no-follow -o json"), "").is_empty()
    });

    shell.ok("flow pause f", "");
    delete_log(&server, &shell);
    drop(server);
    let server = Standalone::start(data.path(), &EXPIRING).unwrap();
    let shell = Shell { nameserver: server.nameserver, proxy: server.proxy, user: None };
    wait_until("the outbox", || count(shell, &outbox) == 20);

    target.set(TAKES);
    shell.ok("flow resume f", "");
    shell.wait_for_status("f", |status| status["written"] == 20);
    assert_eq!(numbers(&target), Vec::from_iter(0..20));
    wait_until("the purge of the outbox", || count(shell, &outbox) == 0);
}

#[test]
fn a_target_that_returns_to_a_flow_finds_no_gap_in_the_outbox() {
    let (_server, shell) = start(&EXPIRING);
    let target = Target::start(TAKES);
    let file = flow_to(&target, "");
    shell.publish("in", events(0..1));
    shell.apply(&file);
    let status = shell.wait_for_status("f", |status| status["written"] == 1);

    shell.ok("apply -f - --yes", &file.replace("name: t,", "name: other,"));
    shell.wait_for_status("f", |status| status["state"] == "running");
    shell.publish("in", events(1..2));
    target.wait_for(2);
    let outbox = input_of(&status, "target/");
    wait_until("the purge of the outbox", || count(shell, &outbox) == 0);

    shell.ok("apply -f - --yes", &file);
    shell.wait_for_status("f", |status| status["state"] == "running");
    shell.publish("in", events(2..3));
    target.wait_for(3);
    assert_eq!(numbers(&target), [0, 1, 2]);
}

#[test]
fn a_flow_stops_reading_at_the_limit_of_its_backlog_and_continues_by_itself() {
    let (_server, shell) = start(&[]);
    let target = Target::start(FAILS);
    shell.publish("in", events(0..10));
    shell.apply(&flow_to(&target, "backlogBytesMax: 8192"));

    let mut sent = 10;
    let status = || shell.json("flow show f")["status"].take();
    wait_until("the limit", || {
        shell.publish("in", events(sent..sent + 1));
        sent += 1;
        status()["waiting"].to_string().contains("exceed the limit of 8192 bytes")
    });
    shell.publish("in", events(sent..sent + 10));
    assert!(status()["read"].as_u64().unwrap() <= u64::from(sent));

    target.set(TAKES);
    shell.wait_for_status("f", |status| {
        status["written"] == sent + 10 && status["state"] == "running"
    });
    assert_eq!(numbers(&target), Vec::from_iter(0..sent + 10));
}

#[test]
fn a_flow_reports_the_input_that_has_expired() {
    let ((server, _data), shell) = start(&[]);
    let target = Target::start(TAKES);
    shell.publish("in", events(0..1));
    shell.apply(&flow_to(&target, ""));
    shell.wait_for_status("f", |status| status["written"] == 1);

    shell.ok("flow pause f", "");
    let port = scrape::port(&server.process).unwrap();
    wait_until("the end of the tasks", || {
        let metrics = scrape::get(port, "/metrics").unwrap();
        scrape::value(&metrics, &["ferromq_flow_tasks"]) == Some(0.0)
    });
    shell.publish("in", events(1..4));
    shell.ok("topic update in --attribute retention.bytes=1 --yes", "");
    wait_until("the expiry", || shell.read("in").len() == 1);

    shell.ok("flow resume f", "");
    shell.wait_for_status("f", |status| status["waiting"].to_string().contains("offset 1 to 2"));
    assert_eq!(numbers(&target), [0]);
}

#[test]
fn a_due_retry_is_kept_until_its_attempt_has_ended() {
    let ((server, data), shell) = start(&EXPIRING);
    let target = Target::start(FAILS);
    rule(server.proxy, "r", &target.with(json!({"timeoutMs": 60_000})));
    put(server.proxy, 0..1, 1);
    shell.wait_for("EVENTBRIDGE_RETRY", 1);
    target.set(HANGS);
    wait_until("the next attempt", || {
        !shell.ok("message timer list", "").contains("EVENTBRIDGE_RETRY")
    });

    delete_log(&server, &shell);
    drop(server);
    target.set(TAKES);
    let server = Standalone::start(data.path(), &EXPIRING).unwrap();
    target.wait_for(1);

    let shell = Shell { nameserver: server.nameserver, proxy: server.proxy, user: None };
    wait_until("the purge", || shell.read("EVENTBRIDGE_RETRY").is_empty());
}

#[test]
fn new_deliveries_are_not_stored_while_the_retries_exceed_their_limit() {
    let ((server, _data), shell) = start(&[("FERROMQ_PROXY__EVENT_RETRY_BYTES_MAX", "1")]);
    let target = Target::start(FAILS);
    rule(server.proxy, "r", &target.with(json!({})));
    put(server.proxy, 0..3, 3);
    wait_until("the limit", || printed(&shell.run("doctor", "")).contains("eventRetryBytesMax"));

    // The third attempt would be the last one before the delivery is stored.
    let path = "/v1/buses/default/events/3";
    put(server.proxy, 3..4, 1);
    wait_until("a fourth attempt", || {
        let trace = ask(server.proxy, "GET", path, &Value::Null);
        trace["attempts"].as_array().is_some_and(|attempts| attempts.len() >= 4)
    });
    assert!(!shell.read("EVENTBRIDGE_RETRY").iter().any(|body| body.contains(":3}")));

    target.set(TAKES);
    target.wait_for(4);
}

#[test]
fn dead_letters_keep_the_retention_of_their_topic_and_only_the_remaining_ones_are_redriven() {
    let ((server, _data), shell) = start(&EXPIRING);
    let of_flow = Target::start(REFUSES);
    let of_rule = Target::start(REFUSES);
    shell.publish("in", events(0..1));
    shell.apply(&flow_to(&of_flow, ""));
    rule(server.proxy, "r", &of_rule.with(json!({})));
    put(server.proxy, 0..1, 1);
    shell.wait_for_status("f", |status| status["dead"] == 1);
    dead_letters(server.proxy, 1);

    let update = |attribute: &str| {
        for topic in ["FLOW_DLQ_f", "EVENTBRIDGE_DLQ_default"] {
            shell.ok(&format!("topic update {topic} --attribute {attribute} --yes"), "");
        }
    };
    update("retention.ms=3600000");
    shell.publish("in", events(1..3));
    put(server.proxy, 1..3, 1);
    shell.wait_for_status("f", |status| status["dead"] == 3);
    dead_letters(server.proxy, 3);

    let counts = || {
        let of_bus = ask(server.proxy, "GET", "/v1/dead-letters/buses/default", &Value::Null);
        let lists = [&shell.json("dead list --flow f"), &of_bus["items"]];
        lists.map(|list| list.as_array().unwrap().len())
    };
    delete_log(&server, &shell);
    assert_eq!(counts(), [3, 3]);

    update("retention.ms=1");
    wait_until("the expiry", || counts() == [0, 0]);
    update("retention.ms=3600000");
    shell.publish("in", events(3..4));
    put(server.proxy, 3..4, 1);
    wait_until("new dead letters", || counts() == [1, 1]);

    of_flow.set(TAKES);
    of_rule.set(TAKES);
    assert_eq!(
        ask(server.proxy, "POST", "/v1/dead-letters/flows/f/redrive", &Value::Null)["count"],
        1
    );
    assert_eq!(
        ask(server.proxy, "POST", "/v1/dead-letters/buses/default/redrive", &Value::Null)["count"],
        1
    );
    of_flow.wait_for(1);
    of_rule.wait_for(1);
    assert_eq!((numbers(&of_flow), numbers(&of_rule)), (vec![3], vec![3]));
}
