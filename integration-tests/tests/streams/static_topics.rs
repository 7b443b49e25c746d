//! Flows, rules, queries and exports with static topics whose queues move.

use std::collections::BTreeMap;

use client::{Appender, Error, Message};
use integration_tests::cluster::Process;
use serde_json::{Value, json};

use crate::mirrors::harness::{Site, printed};

const KEYS: u64 = 8;
const ROUND: u64 = 40;

/// Publishes the numbers of one round to `in`.
fn publish(site: &Site, round: u64) {
    let line = |n: u64| json!({"key": format!("k{}", n % KEYS), "n": n}).to_string() + "\n";
    let lines: String = (round * ROUND..(round + 1) * ROUND).map(line).collect();
    site.ok("pub in --key-field key --order-by-key", &lines);
}

/// The numbers of each key, in the order of their queue.
fn numbers(site: &Site, topic: &str) -> BTreeMap<String, Vec<u64>> {
    let mut all = BTreeMap::<String, Vec<u64>>::new();
    for line in site.ok(&format!("sub {topic} --since start --no-follow -o body"), "").lines() {
        let body: Value = serde_json::from_str(line).unwrap();
        let key = body["key"].as_str().unwrap().to_owned();
        all.entry(key).or_default().push(body["n"].as_u64().unwrap());
    }
    all
}

/// Waits until each topic has the numbers from the round `first` up to the round `end`, once and in order.
#[track_caller]
fn assert_arrived(site: &Site, topics: &[&str], first: u64, end: u64) {
    let of_key = |key| (first * ROUND..end * ROUND).filter(|n| n % KEYS == key).collect();
    let expected: BTreeMap<String, Vec<u64>> =
        (0..KEYS).map(|key| (format!("k{key}"), of_key(key))).collect();
    for topic in topics {
        let is_whole = |all: &BTreeMap<String, Vec<u64>>| {
            expected.iter().all(|(key, it)| all.get(key).and_then(|it| it.last()) == it.last())
        };
        let mut found = site.wait(topic, || Some(numbers(site, topic)).filter(is_whole));
        found.values_mut().for_each(|all| all.retain(|n| *n >= first * ROUND));
        assert_eq!(found, expected, "{topic}");
    }
}

const TARGETS: [&str; 3] = ["copied", "unique", "ruled"];

/// A stateless flow, a stateful flow and a rule, each from the static topic `in` to another static topic.
fn start(name: &str, brokers: usize, proxies: usize) -> Site {
    let site = Site::separate(name, brokers, proxies, &[]);
    for topic in ["in"].iter().chain(&TARGETS) {
        site.ok(&format!("topic create {topic} --static --queues 4"), "");
    }
    let target = |topic: &str| json!({"name": "t", "type": "rocketmq", "config": {"topic": topic, "group": "$.data.key"}});
    let source = json!({"type": "rocketmq", "config": {"topic": "in", "start": "earliest"}});
    let count = json!({"dedupe": {"key": "$.data.n", "ttl": "1d"}});
    let mut ordered = target("ruled");
    ordered["order"] = json!("queue");
    ordered["config"]["group"] = json!({"form": "JSONPATH", "value": "$.data.key"});
    site.apply(json!({
        "buses": [{"name": "b", "topic": "in"}],
        "rules": [{"bus": "b", "name": "r", "targets": [ordered]}],
        "flows": [
            {"name": "copy", "source": source, "targets": [target("copied")]},
            {"name": "unique", "source": source, "partitions": 1, "steps": [count], "targets": [target("unique")]},
        ],
    }));
    site
}

/// Publishes rounds from `first` on while some commands run, and one afterwards. Returns the next round.
fn under_load(site: &Site, first: u64, lines: &[String]) -> u64 {
    let commands: Vec<_> = lines.iter().map(|line| site.command(line)).collect();
    let changing = std::thread::spawn(move || {
        for mut command in commands {
            let output = command.output().unwrap();
            assert!(output.status.success(), "{command:?}: {}", printed(&output));
        }
    });
    let mut round = first;
    while !changing.is_finished() {
        publish(site, round);
        round += 1;
    }
    changing.join().unwrap();
    publish(site, round);
    round + 1
}

#[test]
#[ignore = "needs a minute"]
fn flows_and_rules_keep_order_and_count_while_queues_move_on_and_back() {
    let mut site = start("a", 3, 2);
    publish(&site, 0);
    assert_arrived(&site, &TARGETS, 0, 1);
    let mut moves = Vec::new();
    for (from, to) in [("a", "b"), ("b", "c"), ("c", "a"), ("a", "c")] {
        let line = |topic| {
            format!("topic move {topic} --from-broker broker-{from} --to-broker broker-{to}")
        };
        moves.extend(["in"].into_iter().chain(TARGETS).map(line));
    }
    let mut round = under_load(&site, 1, &moves);
    assert_arrived(&site, &TARGETS, 0, round);
    // New proxies find the same tasks.
    site.replace_proxy(0);
    site.replace_proxy(0);
    publish(&site, round);
    round += 1;
    assert_arrived(&site, &TARGETS[..2], 0, round);
}

#[test]
#[ignore = "needs a minute"]
fn flows_and_rules_continue_after_the_origin_of_their_queues_is_retired() {
    let mut site = start("a", 2, 1);
    publish(&site, 0);
    assert_arrived(&site, &TARGETS, 0, 1);
    let retire = "cluster broker retire broker-a --grace 1s --skip-unconsumed --wait --yes";
    let round = under_load(&site, 1, &[retire.to_owned()]);
    site.kill_broker(0);
    publish(&site, round);
    assert_arrived(&site, &TARGETS, round, round + 1);
    site.replace_proxy(0);
    publish(&site, round + 1);
    assert_arrived(&site, &TARGETS[..2], round, round + 2);
    // The messages on the retired group are gone, but none has come again.
    for topic in &TARGETS[..2] {
        assert!(numbers(&site, topic).values().all(|it| it.is_sorted_by(|a, b| a + KEYS == *b)));
    }
}

#[test]
#[ignore = "needs a minute"]
fn a_standby_takes_over_flows_and_rules_whose_queues_have_moved_at_both_sites() {
    let a = start("a", 2, 1);
    let b = start("b", 2, 1);
    let move_all = |site: &Site, from: &str, to: &str| {
        site.ok(
            &format!("topic move in --from-broker broker-{from} --to-broker broker-{to} --yes"),
            "",
        );
    };
    move_all(&a, "a", "b");
    move_all(&b, "b", "a");
    b.mirror("standby", a.remote(), b.local(), json!({"topics": ["*"]}));
    for (round, from, to) in [(0, "a", "b"), (1, "b", "a"), (2, "a", "b")] {
        publish(&a, round);
        move_all(&b, from, to);
        assert_arrived(&b, &["in"], 0, round + 1);
    }
    assert_arrived(&b, &TARGETS, 0, 3);
    a.ok("rule pause r --bus b", "");
    a.ok("flow pause copy", "");
    a.ok("flow pause unique", "");
    publish(&a, 3);
    b.ok("mirror promote standby --yes", "");
    publish(&b, 4);
    assert_arrived(&b, &["in"], 0, 5);
    assert_arrived(&b, &TARGETS, 0, 5);
}

#[test]
fn queries_and_a_subscriber_read_all_segments() {
    let site = Site::separate("a", 2, 1, &[]);
    site.ok("topic create in --static --queues 4", "");
    let subscriber = Process::start(site.command("sub in --since start -o body")).unwrap();
    publish(&site, 0);
    subscriber.line(|line| line.contains("\"n\"").then_some(())).unwrap();
    site.ok("topic move in --from-broker broker-a", "");
    publish(&site, 1);
    assert_arrived(&site, &["in"], 0, 2);
    let count = || subscriber.said().matches("\"n\"").count() as u64;
    site.wait("the subscriber", || (count() >= 2 * ROUND).then_some(()));
    assert_eq!(count(), 2 * ROUND);
    let mut query = site.command("sql -o csv");
    query.args(["--proxy", &site.proxy().to_string(), "SELECT count(*) FROM topic('in')"]);
    let answer = printed(&query.output().unwrap());
    assert!(answer.lines().any(|line| line == (2 * ROUND).to_string()), "{answer}");
}

#[test]
fn an_appender_keeps_a_message_group_in_its_queue() {
    let site = Site::separate("a", 2, 0, &[]);
    site.ok("topic create in --static --queues 4", "");
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let _inside = runtime.enter();
    let appender = Appender::new(&site.nameserver.to_string()).unwrap();
    let message = |key: u64| Message::builder("in", "x").message_group(format!("k{key}")).build();
    let all: Vec<Message> = (0..KEYS).map(|key| message(key).unwrap()).collect();
    let queues = || -> Vec<i32> {
        let one = |it| runtime.block_on(appender.append(None, std::slice::from_ref(it))).unwrap();
        all.iter().map(|it| one(it).messages[0].queue_id).collect()
    };
    let before = queues();
    let apart = runtime.block_on(appender.append(None, &all));
    assert!(
        matches!(&apart, Err(Error::Invalid { why, .. }) if why.contains("topic move")),
        "{apart:?}"
    );
    assert_eq!(queues(), before);
    site.ok("topic move in --from-broker broker-a", "");
    assert_eq!(queues(), before);
    assert_eq!(runtime.block_on(appender.append(None, &all)).unwrap().broker, "broker-b");
}

#[test]
fn an_export_creates_a_static_topic_again_on_other_broker_groups() {
    let old = Site::separate("a", 3, 1, &[]);
    let new = Site::separate("b", 2, 1, &[]);
    old.ok("topic create in --static --queues 3 --kind fifo", "");
    old.ok("topic move in --queue 0 --to-broker broker-b", "");
    let queues = |site: &Site| {
        let export = site.json("export");
        let topic = export["topics"].as_array().unwrap().iter().find(|it| it["name"] == "in");
        topic.unwrap()["staticQueues"].clone()
    };
    assert_eq!(queues(&old), json!(["broker-b", "broker-b", "broker-c"]));
    for export in ["export", "export -o json"] {
        new.ok("apply -f -", &old.ok(export, ""));
        assert_eq!(queues(&new), json!(["broker-b", "broker-b", "broker-a"]));
        publish(&new, 0);
        assert_arrived(&new, &["in"], 0, 1);
        new.ok("topic delete in --yes", "");
    }
    let file = old.ok("export", "");
    assert!(old.ok("apply -f - --dry-run", &file).contains("create 0, update 0"));
    old.ok("apply -f - --yes", &file.replace("kind: fifo", "kind: normal"));
    assert_eq!(old.ok("export", ""), file.replace("kind: fifo", "kind: normal"));
    new.create_topic("in", 1);
    new.fails("apply -f -", &file, &["cannot become static"]);
}
