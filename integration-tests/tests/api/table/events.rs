//! The routes of events and flows: exact numbers, pages, dry runs and previews.

use integration_tests::cluster::wait_until;
use remoting::clock;
use serde_json::{Value, json};

use super::start;
use crate::client::{Answer, Api};

/// A JSON parser would round these numbers and sort these keys.
const DATA: &str = r#"{"total":19.90,"id":123456789012345678901234567890}"#;
const NONE: &Value = &Value::Null;

fn publish(api: &Api, id: &str, kind: &str) {
    let event = format!(
        r#"{{"specversion":"1.0","id":"{id}","source":"/s","type":"{kind}","data":{DATA}}}"#
    );
    api.send_bytes("POST", "/v1/buses/default/events", "application/cloudevents+json", event).ok();
}

fn to_topic(topic: &str) -> Value {
    json!([{"name": "out", "type": "rocketmq", "config": {"topic": topic}}])
}

fn column(rows: &Value, pointer: &str) -> String {
    let cells =
        rows.as_array().unwrap().iter().map(|row| row.pointer(pointer).unwrap().as_str().unwrap());
    cells.collect::<Vec<_>>().join(" ")
}

#[track_caller]
fn exact(answer: &Answer) -> Value {
    assert!(answer.text().contains(DATA), "{}", answer.text());
    answer.ok()
}

#[test]
fn a_body_is_read_as_windows_saves_it_or_refused_with_the_cause() {
    let (_server, api, _data) = start(&[]);
    let target = to_topic("out");
    let source = json!({"type": "rocketmq", "config": {"topic": "in"}});
    let schema = "\u{feff}{\"type\": \"string\"}";
    for (method, path, body) in [
        ("PUT", "/v1/topics/in", json!({})),
        ("PUT", "/v1/topics/out", json!({})),
        ("POST", "/v1/topics/in/messages", json!([{"body": "上海"}])),
        ("PUT", "/v1/buses/default/rules/r", json!({"targets": target})),
        ("PUT", "/v1/flows/f", json!({"source": source, "targets": target})),
        ("POST", "/v1/apply", json!({"buses": [{"name": "a"}]})),
        ("POST", "/v1/sql", json!({"sql": "\u{feff}SELECT '上海'"})),
        ("PUT", "/v1/subjects/s", json!({"format": "avro", "schema": schema})),
    ] {
        let text = format!("\u{feff}{body:#}\n").replace('\n', "\r\n");
        let wide = Vec::from_iter(text.encode_utf16().flat_map(u16::to_le_bytes));
        for saved in [text.as_bytes(), &wide] {
            let answer = api.send_bytes(method, path, "application/json", saved);
            assert!(answer.status < 300, "{path}: {}", answer.text());
        }

        for saved in [&b"{\"name\": \"caf\xe9\"}"[..], &wide[2..]] {
            let answer = api.send_bytes(method, path, "application/json", saved);
            answer.error(400, "invalidBody");
            assert!(answer.text().contains("save it as UTF-8"), "{path}: {}", answer.text());
        }
    }
}

#[test]
fn events_keep_their_numbers_and_dry_runs_change_nothing() {
    let (server, api, _data) = start(&[("eventTargetNetworks", "127.0.0.0/8")]);
    // The proxy answers 404 for this path, so the events become dead letters.
    let target = json!({"name": "t", "type": "http", "config": {"url": format!("http://{}/none", server.proxy)}});
    api.send("PUT", "/v1/buses/default/rules/r", &json!({"tags": "paid", "targets": [target]}))
        .ok();
    publish(&api, "first", "paid");
    exact(&api.get("/v1/buses/default/events"));
    exact(&api.get("/v1/buses/default/events/first"));
    exact(&api.send("POST", "/v1/buses/default/dry-run", &json!({})));
    let dead = || api.get("/v1/buses/default/dead-letters?newest=true");
    wait_until("the dead letter", || dead().ok()["deadLetters"] != json!([]));
    exact(&dead());
    let redrive = api.send("POST", "/v1/buses/default/redrive?rule=r&dryRun=true", &Value::Null);
    assert_eq!(redrive.ok()["redriven"], 1);
    let row = &api.get("/v1/rules").ok()["items"][0];
    assert_eq!((&row["name"], &row["counters"][0]["matched"]), (&json!("r"), &json!(1)));

    for query in ["?dryRun=true", "?dryRun=true", ""] {
        let redrive =
            api.send("POST", &format!("/v1/dead-letters/buses/default/redrive{query}"), NONE);
        assert_eq!(redrive.ok()["count"], 1);
    }
    let before = api.send("POST", "/v1/buses/default/rules/r/pause", NONE).ok();
    publish(&api, "second", "paid");
    assert!(api.get("/v1/rules").ok()["items"][0]["backlog"].as_i64() >= Some(1));
    let rule = "/v1/buses/default/rules/r";
    let deleted = api.send("DELETE", &format!("{rule}?dryRun=true"), NONE).ok();
    // The redriven event may also have been waiting when the rule was paused.
    assert!(matches!(deleted["targets"]["t"].as_i64(), Some(1 | 2)), "{deleted}");
    assert_eq!(
        api.send("DELETE", &format!("{rule}/targets/t?dryRun=true"), NONE).ok()["targets"],
        json!([])
    );
    api.send_bytes("PUT", &format!("{rule}?dryRun=true"), "application/json", "\u{feff}{}\r\n")
        .ok();
    api.send("POST", "/v1/apply?dryRun=true", &json!({"rules": [{"name": "r"}]})).ok();
    assert_eq!(
        api.send("POST", &format!("{rule}/disable?dryRun=true"), NONE).ok()["state"],
        "disabled"
    );
    api.send("POST", "/v1/buses/default/replays/x/cancel?dryRun=true", NONE)
        .error(400, "invalidParameter");
    for path in ["/disable?dryRun=yes", "/disable?dry_run=true"] {
        api.send("POST", &format!("{rule}{path}"), NONE).error(400, "invalidParameter");
    }
    assert_eq!(api.get(rule).ok(), before);
}

#[test]
fn rules_come_in_pages_and_events_newest_first() {
    let (_server, api, _data) = start(&[]);
    let rules: Vec<Value> =
        (0..60).map(|at| json!({"name": format!("r{at:02}"), "tags": "x"})).collect();
    api.send("POST", "/v1/apply", &json!({ "rules": rules })).ok();
    let all = api.get("/v1/buses/default/rules").ok();
    assert_eq!((all["rules"].as_array().unwrap().len(), &all["next"]), (60, NONE));
    let first = api.get("/v1/buses/default/rules?q=R5&sort=-name&limit=7").ok();
    let next = format!(
        "/v1/buses/default/rules?q=R5&sort=-name&after={}",
        first["next"].as_str().unwrap()
    );
    assert_eq!(
        (column(&api.get(&next).ok()["rules"], "/name"), &first["total"]),
        ("r52 r51 r50".into(), &json!(10))
    );
    assert_eq!(api.get("/v1/rules").ok()["items"].as_array().unwrap().len(), 50);
    for query in ["limit=1001", "sort=color", "after=x", "lmit=1"] {
        api.get(&format!("/v1/rules?{query}")).error(400, "invalidParameter");
    }

    publish(&api, "old", "rare");
    (0..40).for_each(|at| publish(&api, &format!("e{at}"), "common"));
    let events =
        |query: &str| api.get(&format!("/v1/buses/default/events?{query}")).ok()["events"].clone();
    let times = |events: Value| {
        events.as_array().unwrap().iter().map(|it| it["storedMs"].clone()).collect::<Vec<_>>()
    };
    let mut expected = times(events("limit=100"));
    expected.reverse();
    assert_eq!(times(events("newest=true&limit=100")), expected);
    assert_eq!(times(events("newest=true&limit=3")), expected[..3]);
    assert_eq!(column(&events("newest=true&limit=1&type=rare"), "/event/id"), "old");
}

#[test]
fn drafts_are_previewed_on_stored_and_on_given_events() {
    let (_server, api, _data) = start(&[]);
    publish(&api, "a", "paid");
    publish(&api, "b", "sent");
    let rule = json!({"tags": "paid", "targets": to_topic("ledger")});
    let preview = |body: Value| api.send("POST", "/v1/buses/default/preview", &body);
    for shown in exact(&preview(json!({ "rule": rule })))["events"].as_array().unwrap() {
        let expected = if shown["event"]["id"] == "a" { "topic ledger" } else { "" };
        assert_eq!(column(&shown["requests"], "/head"), expected);
    }
    let given = preview(json!({"rule": rule, "events": [{"type": "paid"}]})).ok();
    assert_eq!(given["events"][0]["explanation"]["matched"], true);
    let wrong = json!([{"name": "t", "type": "http", "config": {"url": "localhost"}}]);
    let refusal = preview(json!({"rule": {"targets": wrong}})).error(400, "invalid");
    assert!(refusal["error"].as_str().unwrap().starts_with("targets[0].config.url:"), "{refusal}");
    let scheduled = preview(json!({"rule": {"schedule": "rate(1 hour)"}})).ok();
    assert_eq!(scheduled["events"][0]["explanation"]["matched"], true);

    let mut flow = json!({"source": {"type": "bus", "config": {"bus": "default"}}, "targets": to_topic("ledger")});
    let stored = exact(&api.send("POST", "/v1/flows/f/preview", &flow));
    assert_eq!(column(&stored["targets"][0]["requests"], "/head"), "topic ledger topic ledger");
    let until_ms = stored["untilMs"].as_i64().unwrap();
    wait_until("the next millisecond", || clock::now_ms() >= until_ms);
    (0..3).for_each(|_| publish(&api, "late", "paid"));
    for (path, body, list, id) in [
        ("buses/default", &json!({ "rule": rule }), "events", "/event/id"),
        ("flows/f", &flow, "source", "/id"),
    ] {
        let ask = |query: &str| {
            api.send("POST", &format!("/v1/{path}/preview?limit=2{query}"), body).ok()
        };
        assert_eq!(column(&ask("")[list], id), "late late");
        let pinned = ask(&format!("&untilMs={until_ms}"));
        assert!(["a b", "b a"].contains(&column(&pinned[list], id).as_str()), "{pinned}");
        assert_eq!(pinned["untilMs"], until_ms);
    }
    api.send("PUT", "/v1/flows/f?paused=true", &flow).ok();
    let sample = format!(r#"{{"sample": [{{"data": {DATA}}}]}}"#);
    let given = exact(&api.send_bytes("POST", "/v1/flows/f/preview", "application/json", sample));
    assert_eq!(column(&given["source"], "/id"), "test");
    for path in ["", "/f", "/f/state", "/f/dead-letters"] {
        api.get(&format!("/v1/flows{path}")).ok();
    }
    flow["steps"] = json!([{"unknown": 1}]);
    let error = api.send("PUT", "/v1/flows/f", &flow).error(400, "invalidDefinition");
    assert_eq!((&error["step"], &error["values"]["step"]), (&json!(1), &json!(1)));
}
