//! `expr`, paths and expressions in rules, replays and archives.

use std::net::SocketAddr;

use integration_tests::cluster::wait_until;
use remoting::clock;
use serde_json::{Value, json};

use super::deliveries::start;
use super::target::{TAKES, ask, dead_letters, event, try_ask};

const BUS: &str = "/v1/buses/default";
const RULE: &str = "/v1/buses/default/rules/r";

fn publish(proxy: SocketAddr, all: &[Value]) {
    for (id, data) in all.iter().enumerate() {
        let mut event = event(id, 0);
        event["data"] = data.clone();
        ask(proxy, "POST", &format!("{BUS}/events"), &event);
    }
}

#[test]
fn a_rule_computes_its_filter_and_its_values_and_keeps_the_events_for_which_they_fail() {
    let (_server, proxy, target) = start(TAKES);
    let to = target.with(json!({
        "edits": [{"op": "insert", "path": "$.data.each", "value": "${{ $.data.total / $.data.count }}"}],
        "config": {
            "url": target.url() + "/${{ lower($.data.name) }}",
            "header.total": "$.data.total",
            "body": {"each": "$.data.each", "name": "${{ $.data.name || '!' }}"}}}));
    let rule = json!({"expr": "$.data.total > 100", "targets": [to]});
    ask(proxy, "PUT", RULE, &rule);

    let shown = ask(proxy, "GET", RULE, &Value::Null);
    for field in ["config", "edits"] {
        assert_eq!(shown["targets"][0][field], to[field]);
    }

    publish(
        proxy,
        &[
            json!({"total": 5}),
            json!({"total": "n/a"}),
            json!({"total": 101, "count": 0}),
            json!({"total": 101, "count": 2, "name": "A/\"b"}),
        ],
    );
    let got = wait_until("the delivery", || target.got().pop());
    assert_eq!((&*got.path, &*got.headers["total"]), ("/hook/a%2F%22b", "101"));
    assert_eq!(got.body, r#"{"each":50.5,"name":"A/\"b!"}"#);

    let errors = json!(Vec::from_iter(dead_letters(proxy, 2).iter().map(|dead| &dead["reason"])))
        .to_string();
    assert!(errors.contains("expr: in `$.data.total > 100`"), "{errors}");
    assert!(errors.contains("in `$.data.total / $.data.count`"), "{errors}");

    let until_ms = clock::now_ms() + 1000;
    let counted = ask(proxy, "POST", &format!("{BUS}/dry-run?untilMs={until_ms}"), &rule);
    assert_eq!([&counted["events"], &counted["matched"], &counted["failed"]], [4, 2, 1]);
}

#[test]
fn a_replay_selects_by_a_condition() {
    let (_server, proxy, target) = start(TAKES);
    publish(proxy, &[json!({"n": 1}), json!({"n": "x"}), json!({"n": 3})]);
    ask(proxy, "PUT", RULE, &json!({"targets": [target.with(json!({}))]}));

    let replay = json!({"expr": "$.data.n > 2", "fromMs": 0, "untilMs": clock::now_ms() + 1});
    ask(proxy, "PUT", &format!("{BUS}/replays/again"), &replay);
    assert_eq!(target.wait_for(1)[0].body, r#"{"n":3}"#);
    assert!(dead_letters(proxy, 1)[0]["reason"].as_str().unwrap().contains("is not a number"));
}

#[test]
fn mistakes_and_javascript_are_refused_with_the_remedy() {
    let (_server, proxy, _target) = start(TAKES);
    let to = |kind: &str, config: Value| json!({"targets": [{"name": "t", "type": kind, "config": config}]});
    for (path, body, remedy) in [
        (RULE, json!({"expr": "$.data.a >"}), "expr: "),
        (RULE, json!({"expr": "$.data.a > 1", "pattern": {"type": ["a"]}}), "only one of"),
        (RULE, json!({"js": "true"}), "source: {type: bus"),
        (RULE, to("stdout", json!({"js": "true"})), "source: {type: bus"),
        (RULE, to("stdout", json!({"body": "$.order.id"})), "$.data.order.id"),
        (RULE, to("stdout", json!({"body": "${{ secrets.X }}"})), "form: CONSTANT"),
        ("/v1/archives/a", json!({"retentionDays": 1, "expr": "("}), "expr: "),
    ] {
        let (status, answer) = try_ask(proxy, "PUT", path, &body).unwrap();
        assert!(status == 400 && answer.to_string().contains(remedy), "{body}: {answer}");
    }
}
