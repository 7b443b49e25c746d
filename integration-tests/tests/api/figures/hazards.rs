//! The command line and the HTTP API find the same hazards in the same changes.

use std::path::Path;
use std::process::Output;

use integration_tests::ask;
use integration_tests::cluster::{self, wait_until};
use protocol::frame::Command;
use protocol::header::pop::PopMessage;
use protocol::header::scaling::RegisterMirror;
use protocol::header::send::Send;
use protocol::name::EVENT_RULES_TOPIC;
use protocol::request::RequestCode;
use serde_json::{Value, json};

use super::shop::{Shop, assert_has, send, send_with};

/// A command, the request with its body that makes the same change, and the kinds of their hazards. `STATE` stands for
/// the state topic of a flow.
type Case = (&'static str, &'static str, &'static str, &'static str);
/// Changes the cluster for the cases that follow.
type Step = fn(&mut Shop, &Path);

#[rustfmt::skip]
const CASES: [(Step, &[Case]); 7] = [
    (add_second_group, &[
        ("topic update steps --access read-write", "PUT topics/steps", r#"{"access": "read-write"}"#, ""),
        ("topic update idle --kind delay", "PUT topics/idle", r#"{"kind": "delay"}"#, ""),
        ("group update billing --retries 3", "PUT groups/billing", r#"{"retries": 3}"#, ""),
        ("topic update orders --kind delay", "PUT topics/orders", r#"{"kind": "delay"}"#, "changesType"),
        ("topic update steps --attribute message.type=", "PUT topics/steps", r#"{"attributes": {"message.type": ""}}"#, "changesType"),
        ("topic update orders --queues 1", "PUT topics/orders", r#"{"queues": 1}"#, "hidesMessages mayMoveOrderKeys"),
        ("topic update steps --queues 4", "PUT topics/steps", r#"{"queues": 4}"#, "movesOrderKeys"),
        ("topic update kept --attribute reserve.time=100", "PUT topics/kept", r#"{"attributes": {"reserve.time": "100"}}"#, "shortensArchives"),
        ("topic update idle --queues 9", "PUT topics/idle", r#"{"queues": 9}"#, "mayMoveOrderKeys"),
        ("topic delete FLOW_TASKS_a", "DELETE topics/FLOW_TASKS_a", "null", "systemObject discardsState"),
        ("topic delete STATE", "DELETE topics/STATE", "null", "systemObject discardsState"),
        ("topic update STATE --access read", "PUT topics/STATE", r#"{"access": "read"}"#, "systemObject"),
        ("topic delete %DLQ%billing", "DELETE topics/%25DLQ%25billing", "null", "discardsGroupMessages"),
        ("topic update shop --access write", "PUT topics/shop", r#"{"access": "write"}"#, "hidesMessages hidesArchivedEvents"),
        ("topic purge shop", "POST topics/shop/purge", "null", "emptiesArchives"),
        ("topic delete shop", "DELETE topics/shop", "null", "emptiesArchives"),
        ("topic delete input", "DELETE topics/input", "null", "deletesUsedTopic"),
        ("group update FLOW_GROUP_once --enabled false", "POST groups/FLOW_GROUP_once/pause", "null", "systemObject"),
        ("group delete FLOW_GROUP_once", "DELETE groups/FLOW_GROUP_once", "null", "systemObject"),
        ("group reset FLOW_GROUP_once -t orders --to end", "POST groups/FLOW_GROUP_once/reset", r#"{"topic": "orders", "to": "end"}"#, "systemObject"),
        ("group reset early -t both --to end", "POST groups/early/reset", r#"{"topic": "both", "to": "end"}"#, "skipsQueues"),
        ("dead purge --group billing", "POST groups/billing/purge-dead-letters", "{}", "discardsDeadLetters"),
        ("cluster broker drain a", "POST brokers/a/drain", "null", "reroutesOrderKeys stopsSends"),
        ("cluster broker resume a", "POST brokers/a/resume", "null", "reroutesOrderKeys"),
        ("cluster broker config a brokerPermission 4", "PUT brokers/a/settings/brokerPermission", r#"{"value": 4}"#, "reroutesOrderKeys"),
    ]),
    (register_mirror, &[("topic delete steps", "DELETE topics/steps", "null", "losesUncopiedMessages deletesUsedTopic")]),
    (add_waiting_messages, &[
        ("topic delete later", "DELETE topics/later", "null", "orphansMessages discardsRetries"),
    ]),
    (add_mirror_with_copies, &[("topic delete input", "DELETE topics/input", "null", "removesCopies deletesUsedTopic")]),
    (damage_definitions, &[("topic delete idle", "DELETE topics/idle", "null", "mayEmptyArchives")]),
    (add_group_without_master, &[
        ("topic update idle --access read", "PUT topics/idle", r#"{"access": "read"}"#, "missesMasters"),
        ("group update billing --retries 4", "PUT groups/billing", r#"{"retries": 4}"#, "missesMasters"),
        ("group reset billing -t orders --to end", "POST groups/billing/reset", r#"{"topic": "orders", "to": "end"}"#, "missesMasters"),
        ("group delete early", "DELETE groups/early", "null", "missesMasters"),
    ]),
    (demote_second_group, &[
        ("topic delete both", "DELETE topics/both", "null", "mayEmptyArchives missesMasters comesBack"),
        ("group delete billing", "DELETE groups/billing", "null", "missesMasters comesBack"),
    ]),
];

#[test]
fn both_entrances_find_the_same_hazards() {
    let data = tempfile::tempdir().unwrap();
    let mut shop = Shop::start(&["a"], &[]);
    let state = fill(&shop);
    for (step, cases) in CASES {
        step(&mut shop, data.path());
        for (line, request, body, kinds) in cases {
            let [line, request] = [line, request].map(|it| it.replace("STATE", &state));
            check(&shop, &line, &request, &serde_json::from_str(body).unwrap(), kinds);
        }
    }
    let topics: Vec<Value> = serde_json::from_slice(&run(&shop, "topic list").stdout).unwrap();
    let topic = |name: &str| topics.iter().find(|it| it["name"] == name).unwrap();
    assert_has(topic("steps"), json!({"queues": 2, "brokers": ["a"]}));
    assert_has(topic("orders"), json!({"queues": 2, "kind": "normal"}));
    assert_has(topic(&state), json!({"access": "read-write"}));
}

#[test]
fn the_deletion_of_a_topic_names_the_rules_and_flows_that_use_it() {
    let shop = Shop::start(&["a"], &[]);
    let endpoint = |topic: &str| json!({"type": "rocketmq", "config": {"topic": topic}});
    let targets = json!([{"name": "out", "type": "rocketmq", "config": {"topic": "output"}}]);
    for (path, body) in [
        ("topics/input", json!({})),
        ("topics/output", json!({})),
        ("topics/shop", json!({})),
        ("buses/shop", json!({})),
        ("buses/shop/rules/all", json!({"targets": targets})),
        ("flows/copy", json!({"source": endpoint("input"), "targets": targets})),
    ] {
        shop.api.send("PUT", &format!("/v1/{path}"), &body).ok();
    }

    for (topic, users) in [
        ("input", "the flow `copy`"),
        ("shop", "the rule `shop/all`"),
        ("output", "the flow `copy`, the rule `shop/all`"),
    ] {
        let question = format!("take the topic away from {users}; add --yes");
        wait_until(&question, || {
            let output = run(&shop, &format!("topic delete {topic}"));
            String::from_utf8_lossy(&output.stderr).contains(&question)
        });
        let path = format!("/v1/topics/{topic}");
        shop.api.send("DELETE", &path, &Value::Null).error(409, "deletesUsedTopic");
    }
    shop.api.send("DELETE", "/v1/topics/output?force=true", &Value::Null).ok();
}

fn check(shop: &Shop, line: &str, request: &str, body: &Value, kinds: &str) {
    let (method, path) = request.split_once(' ').unwrap();
    let call = |query: &str| shop.api.send(method, &format!("/v1/{path}{query}"), body);
    let plan = call("?dryRun=true");
    let of_api = match plan.status {
        409 | 503 => list(&plan.json()["values"]["hazards"]),
        _ => list(&plan.ok()["hazards"]),
    };
    assert_eq!(kinds_of(&of_api), kinds, "{request}");
    let refuses = |flags: &str, hazard: &Value| {
        let output = run(shop, &format!("{line}{flags}"));
        let said = String::from_utf8_lossy(&output.stderr);
        let names_it = said.contains(hazard["effect"].as_str().unwrap());
        assert!(output.status.code() == Some(2) && names_it, "{line}{flags}: {output:?}");
    };
    let is_incomplete = of_api.iter().any(|it| it["severity"] == "incomplete");
    if is_incomplete {
        call("").error(503, "unavailable");
    }
    if let Some(refusal) = of_api.iter().find(|it| it["severity"] == "refusal") {
        refuses(" --dry-run", refusal);
        refuses(" --yes", refusal);
        if !is_incomplete {
            call("?force=true").error(409, of_api[0]["kind"].as_str().unwrap());
        }
        return;
    }
    let output = run(shop, &format!("{line} --dry-run"));
    assert!(output.status.success(), "{line}: {output:?}");
    let plan: Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!(kinds_of(&list(&plan[0]["hazards"])), kinds, "{line}");
    if is_incomplete {
        let output = run(shop, &format!("{line} --yes"));
        let warns = String::from_utf8_lossy(&output.stderr).contains("c is skipped");
        assert!(output.status.success() && warns, "{line}: {output:?}");
    } else if let Some(serious) = of_api.iter().find(|it| it["severity"] != "warning") {
        refuses("", serious);
        call("").error(409, serious["kind"].as_str().unwrap());
    } else if kinds.is_empty() {
        assert!(run(shop, line).status.success(), "{line}");
        call("").ok();
    }
}

fn list(hazards: &Value) -> Vec<Value> {
    hazards.as_array().cloned().unwrap_or_default()
}

fn kinds_of(hazards: &[Value]) -> String {
    Vec::from_iter(hazards.iter().map(|it| it["kind"].as_str().unwrap())).join(" ")
}

pub(super) fn run(shop: &Shop, line: &str) -> Output {
    let mut command = cluster::ferromq();
    command.args(line.split(' ')).args(["-o", "json", "-n", &shop.nameserver.to_string()]);
    command.env("FERROMQ_CONTEXTS", "/nonexistent").output().unwrap()
}

/// Creates the objects of the cases on the first broker group. Returns the state topic of the flow `once`.
fn fill(shop: &Shop) -> String {
    let source = json!({"type": "rocketmq", "config": {"topic": "input"}});
    let targets = json!([{"name": "out", "type": "stdout"}]);
    for (path, body) in [
        ("topics/steps", json!({"kind": "fifo", "queues": 2})),
        ("topics/chats", json!({"kind": "lite"})),
        ("topics/idle", json!({})),
        ("topics/input", json!({})),
        ("topics/%25DLQ%25billing", json!({})),
        ("groups/billing", json!({})),
        ("groups/early", json!({})),
        ("buses/shop", json!({})),
        ("archives/whole", json!({"bus": "shop"})),
        ("flows/copy", json!({"source": source, "targets": targets})),
        ("flows/once", json!({"source": source, "steps": [{"dedupe": {}}], "targets": targets})),
    ] {
        shop.api.send("PUT", &format!("/v1/{path}"), &body).ok();
    }
    for topic in ["orders", "steps", "%DLQ%billing", "shop"] {
        send(&mut shop.wire(0), topic, 1, "paid", "one");
    }
    wait_until("the flows to run", || {
        let topics: Vec<Value> = serde_json::from_slice(&run(shop, "topic list").stdout).ok()?;
        let names = Vec::from_iter(topics.iter().filter_map(|it| it["name"].as_str()));
        let state = names.iter().find(|it| it.starts_with("FLOW_STATE_"))?;
        let others = ["topic show FLOW_TASKS_a", "topic show shop", "group show FLOW_GROUP_once"];
        let routed = format!("topic show {state}");
        let mut lines = others.into_iter().chain([routed.as_str()]);
        lines.all(|line| run(shop, line).status.success()).then(|| (*state).to_owned())
    })
}

fn add_second_group(shop: &mut Shop, data: &Path) {
    add_broker(
        shop,
        data,
        "b",
        &[("tieredStoreFilePath", &data.join("objects").display().to_string())],
    );
    shop.change("PUT", "topics/both", json!({}));
    shop.change("PUT", "topics/kept", json!({"attributes": {"reserve.time": "200"}}));
    wait_until("the route", || run(shop, "topic show kept").status.success());
    shop.api.send("PUT", "/v1/buses/kept", &json!({})).ok();
    shop.api.send("PUT", "/v1/archives/kept", &json!({"bus": "kept"})).ok();
    wait_until("the route", || run(shop, "topic show both").status.success());
}

/// Gives the topic `later` a delayed message, and a popped one.
fn add_waiting_messages(shop: &mut Shop, _: &Path) {
    let mut wire = shop.wire(0);
    wire.ask(&ask::topic("later", 1)).unwrap();
    send_with(&mut wire, "later", 0, "TIMER_DELAY_SEC\x013600\x02");
    send(&mut wire, "later", 0, "paid", "two");
    wire.ask(&PopMessage { invisible_time: 600_000, ..PopMessage::plain("billing", "later") })
        .unwrap();
    wait_until("both counts", || {
        let plan = run(shop, "topic delete later --dry-run").stdout;
        let plan: Value = serde_json::from_slice(&plan).unwrap_or_default();
        list(&plan[0]["hazards"]).len() == 2
    });
}

/// Restarts the master of `b` as a replica.
fn demote_second_group(shop: &mut Shop, data: &Path) {
    shop.brokers.remove(1).0.kill();
    let has_state = |shop: &Shop, state: &str| {
        let rows: Vec<Value> =
            serde_json::from_slice(&run(shop, "cluster broker list").stdout).unwrap();
        rows.iter().any(|it| it["name"] == "b" && it["state"] == state)
    };
    wait_until("the missing group", || has_state(shop, "missing"));
    // Only the command line forgets a group.
    let plan: Value =
        serde_json::from_slice(&run(shop, "cluster broker forget b --dry-run").stdout).unwrap();
    assert_eq!(kinds_of(&list(&plan[0]["hazards"])), "forgetsBroker");
    add_broker(shop, data, "b", &[("brokerId", "1"), ("brokerRole", "SLAVE")]);
    wait_until("the replica", || has_state(shop, "noMaster"));
}

fn add_group_without_master(shop: &mut Shop, data: &Path) {
    add_broker(shop, data, "c", &[("brokerId", "1"), ("brokerRole", "SLAVE")]);
}

fn add_broker(shop: &mut Shop, data: &Path, name: &str, more: &[(&str, &str)]) {
    let usual = [("brokerName", name), ("httpPort", "off"), ("mappedFileSizeCommitLog", "8388608")];
    let nameserver = shop.nameserver.to_string();
    let settings = [&usual, more].concat();
    shop.brokers.push(cluster::broker(&data.join(name), &nameserver, &settings).unwrap());
    shop.wait_for("brokers", json!({"total": shop.brokers.len()}));
}

fn register_mirror(shop: &mut Shop, _: &Path) {
    let reader = json!({"name": "standby", "site": "spare", "topics": ["steps"]});
    let change = json!({"id": "0123456789abcdef", "reader": reader}).to_string();
    let header = RegisterMirror { consumer_group: "MIRROR_WORKERS".to_owned(), with_offsets: None };
    let request = Command::request(RequestCode::RegisterMirror.to_wire(), &header);
    assert_eq!(shop.wire(0).call(request.with_body(change.into_bytes())).unwrap().code, 0);
}

/// Stores the record of a mirror whose home is not running, so that its patterns decide. With `moving`, it runs no task.
fn add_mirror_with_copies(shop: &mut Shop, _: &Path) {
    let identity =
        json!({"id": "00000000000000aa", "createdMs": 1, "home": "gone", "moving": "gone"});
    let from = json!({"site": "far", "nameserver": "127.0.0.1:0"});
    let definition =
        json!({"name": "inward", "from": from, "to": {"site": "here"}, "topics": ["input"]});
    let mirror = json!({"identity": identity, "revision": 1, "definition": definition, "phase": "paused", "modifiedMs": 1});
    let record = json!({"value": mirror}).to_string();
    let properties = Some("KEYS\x01mirror/inward\x02");
    let header = Send { properties, ..Send::plain("tests", EVENT_RULES_TOPIC, 0) };
    let request = ask::send(RequestCode::SendMessageV2, &header, record.into_bytes());
    assert_eq!(shop.wire(0).call(request).unwrap().code, 0);
    wait_until("the record", || {
        run(shop, "message find EVENTBRIDGE_RULES --key mirror/inward").status.success()
    });
}

fn damage_definitions(shop: &mut Shop, _: &Path) {
    // The identity of a flow must be an object.
    let record = br#"{"value": {"identity": 1}}"#;
    let properties = Some("KEYS\x01flow/damaged\x02");
    let header = Send { properties, ..Send::plain("tests", EVENT_RULES_TOPIC, 0) };
    let request = ask::send(RequestCode::SendMessageV2, &header, record.to_vec());
    assert_eq!(shop.wire(0).call(request).unwrap().code, 0);
    wait_until("the record", || {
        run(shop, "message find EVENTBRIDGE_RULES --key flow/damaged").status.success()
    });
}
