//! Messages stay after their time while a reader awaits them, and dead letters until they are settled.

use integration_tests::cluster::{Standalone, wait_until};
use integration_tests::wire::Wire;
use integration_tests::{ask, retention, scrape};
use protocol::header::offset::QueryConsumerOffset;
use protocol::header::pop::PopMessage;
use protocol::request::RequestCode;
use serde_json::{Value, json};

use super::server::{SMALL_FILES, Server, commit, send};

/// Every closed log file has expired.
const NO_TIME: (&str, &str) = ("fileReservedTime", "0");
const IDLE: &str = "has been idle for";
const LOST: &str = "has deleted";
const SETTINGS: [(&str, &str); 3] =
    [NO_TIME, ("readerIdleTimeoutMs", "3600000"), ("httpPort", "0")];

/// Closes the current log file, and waits until the broker has deleted it.
fn expire(wire: &mut Wire) {
    let end = ask::status(wire, "commitLogMaxOffset").unwrap();
    wire.ask(&ask::topic("filler", 1)).unwrap();
    for _ in 0..12 {
        send(wire, ("filler", 0), &[], &"x".repeat(100_000));
    }
    wait_until("the deletion of the log files", || {
        wire.ask_plain(RequestCode::DeleteExpiredCommitLog, Vec::new()).unwrap();
        ask::status(wire, "commitLogMinOffset").unwrap() > end
    });
}

fn wait_until_empty(wire: &mut Wire, topic: &str) {
    wait_until(&format!("the expiry of {topic}"), || {
        wire.ask_plain(RequestCode::DeleteExpiredCommitLog, Vec::new()).unwrap();
        retention::offsets(wire, topic).unwrap().is_empty()
    });
}

fn crash(server: &mut Server, settings: &[(&str, &str)]) -> Wire {
    server.standalone.process.kill();
    let settings = [&[SMALL_FILES], settings].concat();
    server.standalone = Standalone::start(server.data.path(), &settings).unwrap();
    let Standalone { nameserver, proxy, .. } = server.standalone;
    server.ok(&format!("context create here -n {nameserver} --proxy {proxy}"));
    wait_until("the broker", || server.run("cluster broker list", "").out.find("broker-a"));
    server.wire()
}

/// The first message of `doctor` that contains some words.
fn finding(server: &Server, words: &str) -> Option<String> {
    let findings: Value = serde_json::from_str(&server.run("doctor -o json", "").out).unwrap();
    let mut messages = findings.as_array().unwrap().iter().filter_map(|it| it["said"].as_str());
    messages.find(|message| message.contains(words)).map(str::to_owned)
}

#[test]
fn each_kind_of_group_holds_its_unread_messages_and_nothing_else() {
    let mut server = Server::start(&SETTINGS);
    let mut wire = server.wire();
    let topics = ["pulled", "popped", "subscribed", "partly", "unknown", "deleted", "limited"];
    for topic in topics {
        wire.ask(&ask::topic(topic, 2)).unwrap();
        for body in ["one", "two"] {
            send(&mut wire, (topic, 0), &[], body);
        }
    }

    commit(&mut wire, "pulls", ("pulled", 0), 1);
    let pop =
        PopMessage { init_mode: 0, invisible_time: 600_000, ..PopMessage::plain("pops", "popped") };
    assert_eq!(wire.call(ask::request(&pop)).unwrap().code, 0);
    assert_eq!(
        server.wire().call(ask::heartbeat("client", "joins", "subscribed")).unwrap().code,
        0
    );
    commit(&mut wire, "begins", ("partly", 1), 0);
    commit(&mut wire, "leaves", ("deleted", 0), 0);
    server.ok("group delete leaves --yes");
    commit(&mut wire, "pulls", ("limited", 0), 0);
    retention::set(&mut wire, "limited", 2, "+retention.ms=1").unwrap();
    wait_until_empty(&mut wire, "limited");

    for _ in 0..2 {
        expire(&mut wire);
        let starts = topics.map(|topic| retention::offsets(&mut wire, topic).unwrap().start);
        assert_eq!(starts, [1, 0, 0, 0, 2, 2, 2]);
        assert_eq!(server.bodies("pulled"), ["two"]);
        wire = crash(&mut server, &SETTINGS);
    }

    commit(&mut wire, "pulls", ("pulled", 0), 2);
    wait_until_empty(&mut wire, "pulled");
}

#[test]
fn an_idle_reader_is_announced_and_then_loses_its_messages_also_across_a_restart() {
    let mut server = Server::start(&SETTINGS);
    let mut wire = server.wire();
    wire.ask(&ask::topic("orders", 1)).unwrap();
    commit(&mut wire, "billing", ("orders", 0), 0);
    send(&mut wire, ("orders", 0), &[], "unread");
    expire(&mut wire);
    assert_eq!(finding(&server, IDLE), None);

    assert_eq!(server.bodies("orders"), ["unread"]);
    let settings = [NO_TIME, ("readerIdleTimeoutMs", "40000"), ("httpPort", "0")];
    wire = crash(&mut server, &settings);
    let warning = wait_until("the warning", || finding(&server, IDLE));
    assert!(warning.starts_with("the group billing has 1 unread message in orders"), "{warning}");
    let port = scrape::port(&server.standalone.process).unwrap();
    let metrics = scrape::get(port, "/metrics").unwrap();
    let name = "ferromq_consumer_abandoned_in_milliseconds";
    assert!(scrape::value(&metrics, &[name, "billing", "orders"]).is_some(), "{metrics}");

    wait_until_empty(&mut wire, "orders");
    let loss = wait_until("the report", || finding(&server, LOST));
    assert!(loss.ends_with("1 unread message of orders"), "{loss}");

    // The group stays abandoned, until it reads again.
    wire = crash(&mut server, &settings);
    send(&mut wire, ("orders", 0), &[], "lost");
    expire(&mut wire);
    wait_until_empty(&mut wire, "orders");
    send(&mut wire, ("orders", 0), &[], "kept");
    wait_until("the abandoned group", || finding(&server, IDLE));
    commit(&mut wire, "billing", ("orders", 0), 2);
    wait_until("the return of the group", || finding(&server, IDLE).is_none());
    wire.ask_plain(RequestCode::UpdateBrokerConfig, b"readerIdleTimeoutMs=3600000".to_vec())
        .unwrap();
    expire(&mut wire);
    assert_eq!(server.bodies("orders"), ["kept"]);
}

#[test]
fn a_paused_rule_holds_its_events_and_a_deleted_one_does_not() {
    let server = Server::start(&SETTINGS);
    let mut wire = server.wire();
    server.ok("topic create out --retention 1d");
    for rule in ["resumed", "deleted"] {
        server.ok(&format!("rule create {rule} --to-topic out"));
        server.ok(&format!("rule pause {rule}"));
    }
    server.ok("event put --type paid 1");
    expire(&mut wire);

    server.ok("rule resume resumed");
    wait_until("the event", || server.bodies("out") == ["1"]);
    server.ok("rule delete deleted --yes");
    wait_until("the expiry of the event", || {
        wire.ask_plain(RequestCode::DeleteExpiredCommitLog, Vec::new()).unwrap();
        server.bodies("default").is_empty()
    });
    assert_eq!(finding(&server, LOST), None);
}

#[test]
fn a_paused_flow_gets_every_change_of_a_compacted_topic_and_keeps_its_dead_letters() {
    let server = Server::start(&SETTINGS);
    let mut wire = server.wire();
    server.ok("topic create out --queues 1 --retention 1d");
    let flow = json!({
        "name": "copy",
        "source": {"type": "rocketmq", "config": {"topic": "accounts", "start": "earliest"}},
        "steps": [{"js": "export default (event) => { if (event.data == 2) throw new Error('two'); return event; };"}],
        "targets": [{"name": "out", "type": "rocketmq", "config": {"topic": "out"}}],
    });
    let applied = server.run("apply -f -", &json!({"flows": [flow]}).to_string());
    assert!(applied.is_ok, "{applied:?}");
    // The flow is paused before it could commit a position.
    server.ok("flow pause copy");
    retention::set(&mut wire, "accounts", 1, "+cleanup.policy=COMPACTION").unwrap();
    let query = ask::query_offset(&("FLOW_GROUP_copy".to_owned(), "accounts".to_owned(), 0));
    let query = QueryConsumerOffset { set_zero_if_not_found: Some(false), ..query };
    wait_until("the position of the flow", || wire.ask(&query).is_ok());

    for value in ["1", "2", "3"] {
        send(&mut wire, ("accounts", 0), &[("KEYS", "ann")], value);
    }
    expire(&mut wire);
    server.ok("flow resume copy");
    wait_until("the values", || server.bodies("out") == ["1", "3"]);

    expire(&mut wire);
    assert_eq!(retention::offsets(&mut wire, "FLOW_DLQ_copy").unwrap(), 0..1);
    server.ok("dead purge --flow copy --yes");
    wait_until_empty(&mut wire, "FLOW_DLQ_copy");
}

#[test]
fn dead_letters_stay_until_they_are_purged_although_unread_messages_expire() {
    let server = Server::start(&[NO_TIME]);
    let mut wire = server.wire();
    ask::make_group(&mut wire, "billing").unwrap();
    wire.ask(&ask::topic("%DLQ%billing", 1)).unwrap();
    send(&mut wire, ("%DLQ%billing", 0), &[("RETRY_TOPIC", "orders")], "dead");
    server.ok("rule create crm --expr $.data.amount*2>1 --to-topic out");
    server.ok(r#"event put --type paid {"amount":"x"}"#);
    let count = |owner: &str| server.json(&format!("dead list {owner}")).as_array().unwrap().len();
    wait_until("the dead letter of the rule", || count("--rule crm") == 1);

    expire(&mut wire);
    for (owner, topic) in
        [("--group billing", "%DLQ%billing"), ("--rule crm", "EVENTBRIDGE_DLQ_default")]
    {
        assert_eq!(count(owner), 1, "{owner}");
        server.ok(&format!("dead purge {owner} --yes"));
        wait_until("the expiry of the purged dead letter", || {
            wire.ask_plain(RequestCode::DeleteExpiredCommitLog, Vec::new()).unwrap();
            let queues = server.json(&format!("topic show {topic}"));
            queues.as_array().unwrap().iter().all(|queue| queue["start"] == queue["end"])
        });
    }
}
