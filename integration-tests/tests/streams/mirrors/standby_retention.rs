//! Rules and flows that follow hold the messages that they need after a switch, and no others.

use integration_tests::{ask, retention};
use protocol::request::RequestCode;
use serde_json::{Value, json};

use crate::events::target::{self, TAKES, Target};
use crate::mirrors::harness::Site;

/// Every closed log file has expired, and only readers hold messages.
const SETTINGS: [(&str, &str); 3] = [
    ("fileReservedTime", "0"),
    ("readerIdleTimeoutMs", "3600000"),
    ("mappedFileSizeCommitLog", "1048576"),
];

/// Closes the current log file and waits for its deletion, and then until the topic has `count` messages left.
#[track_caller]
fn expire(site: &Site, topic: &str, count: usize) {
    let mut wire = site.masters().remove(0);
    let end = ask::status(&mut wire, "commitLogMaxOffset").unwrap();
    site.create_topic("filler", 1);
    (0..12).for_each(|_| site.send("filler", 0, "x".repeat(100_000)));

    site.wait(&format!("{count} messages to remain in {topic}"), || {
        wire.ask_plain(RequestCode::DeleteExpiredCommitLog, Vec::new()).unwrap();
        let is_deleted = ask::status(&mut wire, "commitLogMinOffset").unwrap() > end;
        let queues = site.json(&format!("topic show {topic}"));
        let length =
            |queue: &Value| queue["end"].as_u64().unwrap() - queue["start"].as_u64().unwrap();
        let left: u64 = queues.as_array().unwrap().iter().map(length).sum();
        (is_deleted && left == count as u64).then_some(())
    });
}

#[track_caller]
fn wait_for_follower(site: &Site, unprocessed: u64) {
    site.wait_for_status("m", |status| status["followers"][0]["unprocessed"] == unprocessed);
}

#[test]
fn a_rule_that_follows_holds_the_unprocessed_copies_until_it_has_taken_them_over() {
    let mut a = Site::ours("a");
    let b = Site::ours_with("b", &SETTINGS);
    let target = Target::start(TAKES);
    let rule = json!({"name": "ship", "pattern": {"type": ["order"]}, "targets": [target.with(json!({}))]});
    for site in [&a, &b] {
        site.apply(json!({"rules": [rule]}));
    }
    b.mirror("m", a.remote(), b.local(), json!({"topics": ["default"]}));
    target::put(a.proxy(), 0..3, 3);
    b.wait_for("default", 3);
    target.wait_for(3);
    wait_for_follower(&b, 0);
    expire(&b, "default", 0);

    a.ok("rule pause ship", "");
    target::put(a.proxy(), 3..9, 3);
    wait_for_follower(&b, 6);
    expire(&b, "default", 6);

    // A paused rule begins its takeover only when it is resumed.
    b.ok("rule pause ship", "");
    a.kill();
    b.ok("mirror failover m --yes", "");
    expire(&b, "default", 6);

    b.ok("rule resume ship", "");
    assert_eq!(target.wait_for(9).len(), 9);
    expire(&b, "default", 0);
}

/// `source` is the configuration of a source that reads the topic `orders`.
fn check_flow(source: &Value) {
    let mut a = Site::ours("a");
    let b = Site::ours_with("b", &SETTINGS);
    let flow = json!({"name": "bill", "source": {"type": "rocketmq", "config": source},
        "targets": [{"name": "out", "type": "rocketmq", "config": {"topic": "invoices"}}]});
    a.create_topic("orders", 1);
    a.create_topic("invoices", 1);
    b.ok("topic create invoices --queues 1 --retention 1d", "");
    a.apply(json!({"flows": [flow]}));
    let fields = json!({"topics": ["orders"], "flows": ["*"], "excludeGroups": ["billing"]});
    b.mirror("m", a.remote(), b.local(), fields);

    a.send("orders", 0, "1");
    a.wait_for("invoices", 1);
    b.wait_for_offset("FLOW_GROUP_bill", "orders", 0, 1);
    expire(&b, "orders", 0);

    a.ok("flow pause bill", "");
    a.wait("the pause", || (a.json("flow show bill")["status"]["state"] == "paused").then_some(()));
    a.send("orders", 0, "2");
    wait_for_follower(&b, 1);
    b.send("orders", 0, "3");
    expire(&b, "orders", 2);
    assert_eq!(retention::offsets(&mut b.masters().remove(0), "orders").unwrap(), 1..3);

    a.kill();
    b.ok("mirror failover m --yes", "");
    b.ok("flow resume bill", "");
    b.wait_for("invoices", 2);
    assert_eq!(b.texts("invoices"), [["2", "3"]]);
    expire(&b, "orders", 0);
}

#[test]
fn a_flow_that_follows_holds_the_unprocessed_copies_and_the_messages_of_the_standby() {
    check_flow(&json!({"topic": "orders", "start": "earliest"}));
}

#[test]
fn a_flow_with_a_named_group_holds_messages_while_it_follows_and_releases_them_after_a_switch() {
    check_flow(&json!({"topic": "orders", "start": "earliest", "group": "billing"}));
}
