//! A change applies to the state that its caller has seen, or it fails with status 412.

use integration_tests::cluster::wait_until;
use serde_json::{Value, json};

use super::{FIRST_USER, ROOT, start};
use crate::client::{Answer, Api};

const NONE: &Value = &Value::Null;

#[track_caller]
fn having_seen(api: &Api, answer: &Answer) -> Api {
    answer.ok();
    assert_ne!(answer.header("etag"), "", "{}", answer.text());
    api.with_header("if-match", answer.header("etag"))
}

#[test]
fn a_stale_save_neither_replaces_a_change_nor_recreates_an_object() {
    let (_server, api, _data) = start(&[("auth.enabled", "true"), FIRST_USER]);
    let api = api.as_user(ROOT.0, ROOT.1);
    api.send("PUT", "/v1/topics/in", &json!({})).ok();

    let targets = json!([{"name": "out", "type": "stdout"}]);
    let source = json!({"type": "rocketmq", "config": {"topic": "in"}});
    let rule = |text| json!({"description": text, "targets": targets});
    let flow = |text| json!({"description": text, "source": source, "targets": targets});
    let denial = json!([{"resource": "Topic:in", "actions": ["Sub"], "allow": false}]);
    let subject = |text| json!({"description": text, "format": "avro", "schema": "\"string\""});
    for (path, first, second) in [
        ("topics/t", json!({"queues": 1}), json!({"queues": 2})),
        ("groups/g", json!({"retries": 1}), json!({"retries": 2})),
        ("users/u", json!({"password": "a long secret"}), json!({"policies": denial})),
        ("roles/r", json!({"base": "viewer"}), json!({"base": "reader"})),
        ("buses/b", json!({"description": "one"}), json!({"description": "two"})),
        ("buses/default/rules/r", rule("one"), rule("two")),
        ("flows/f", flow("one"), flow("two")),
        ("subjects/s", subject("one"), subject("two")),
    ] {
        let path = format!("/v1/{path}");
        let creating = api.with_header("if-none-match", "*");
        creating.send("PUT", &path, &first).ok();
        creating.send("PUT", &path, &first).error(412, "alreadyExists");

        let stale = having_seen(&api, &api.get(&path));
        stale.send("PUT", &path, &second).ok();
        stale.send("PUT", &path, &first).error(412, "changed");
        stale.send("DELETE", &path, NONE).error(412, "changed");

        let current = having_seen(&api, &api.get(&path));
        current.send("DELETE", &path, NONE).ok();
        // A deleted subject keeps its versions.
        if !path.contains("subjects") {
            current.send("PUT", &path, &first).error(412, "deleted");
            assert_eq!(api.get(&path).status, 404, "{path}");
        }
    }

    let conditional = api.with_header("if-match", "*");
    conditional.send("POST", "/v1/apply", &json!({})).error(400, "invalid");
}

#[test]
fn only_one_of_several_saves_of_the_same_version_succeeds() {
    let (_server, api, _data) = start(&[]);
    let group: fn(u32) -> Value = |number| json!({"retries": number});
    let bus: fn(u32) -> Value = |number| json!({"description": number.to_string()});
    for (path, body) in [("/v1/groups/g", group), ("/v1/buses/b", bus)] {
        api.send("PUT", path, &body(0)).ok();
        let writer = &having_seen(&api, &api.get(path));

        let mut statuses = std::thread::scope(|scope| {
            let save = |number| scope.spawn(move || writer.send("PUT", path, &body(number)).status);
            [1, 2, 3, 4].map(save).map(|saving| saving.join().unwrap())
        });
        statuses.sort_unstable();
        assert_eq!(statuses, [200, 412, 412, 412], "{path}");
    }
}

#[test]
fn a_confirmation_has_the_effect_of_its_dry_run() {
    let (_server, api, _data) = start(&[]);
    api.send("PUT", "/v1/topics/t", &json!({"queues": 1})).ok();
    api.send("PUT", "/v1/groups/g", &json!({})).ok();
    let publish = || {
        let messages = json!([{"body": "a"}, {"body": "b"}, {"body": "c"}]);
        api.send("POST", "/v1/topics/t/messages", &messages).ok();
    };
    let reset = |api: &Api, query: &str, offset: i64| {
        let offsets = json!([{"broker": "broker-a", "queue": 0, "offset": offset}]);
        let body = json!({"topic": "t", "offsets": offsets});
        api.send("POST", &format!("/v1/groups/g/reset{query}"), &body)
    };
    let stores = |count: i64| {
        wait_until("the messages", || api.get("/v1/topics/t").ok()["messages"] == count);
    };
    publish();
    stores(3);
    reset(&api, "", 0).ok();

    // The group gets past the message that was to be skipped.
    let skipping = having_seen(&api, &reset(&api, "?dryRun=true", 1));
    reset(&api, "", 3).ok();
    reset(&skipping, "", 1).error(412, "effectChanged");
    assert_eq!(reset(&api, "?dryRun=true", 1).ok()["queues"][0]["before"], 3);

    let purging = having_seen(&api, &api.send("POST", "/v1/topics/t/purge?dryRun=true", NONE));
    publish();
    stores(6);
    purging.send("POST", "/v1/topics/t/purge?force=true", NONE).error(412, "effectChanged");

    // The version of a read says nothing about the messages.
    let reading = having_seen(&api, &api.get("/v1/topics/t"));
    assert_eq!(reading.send("POST", "/v1/topics/t/purge?force=true", NONE).ok()["messages"], 6);

    // Other messages are another effect, although their number is the same.
    publish();
    stores(3);
    let deleting = having_seen(&api, &api.send("DELETE", "/v1/topics/t?dryRun=true", NONE));
    api.send("POST", "/v1/topics/t/purge?force=true", NONE).ok();
    publish();
    stores(3);
    deleting.send("DELETE", "/v1/topics/t?force=true", NONE).error(412, "effectChanged");
}

#[test]
fn the_dry_run_of_a_setting_finds_what_the_broker_refuses() {
    let (_server, api, _data) = start(&[]);
    for (key, value, reason) in
        [("transactionCheckMax", "abc", "`abc`"), ("listenPort", "1", "only at startup")]
    {
        let path = format!("/v1/brokers/broker-a/settings/{key}?dryRun=true");
        let answer = api.send("PUT", &path, &json!({"value": value}));
        assert_eq!(answer.status, 400, "{key}");
        assert!(answer.text().contains(reason), "{}", answer.text());
    }
}
