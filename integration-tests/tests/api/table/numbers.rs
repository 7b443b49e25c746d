//! Resources that hold the JSON of users keep long numbers, through manifests and through their own routes.

use integration_tests::cluster::wait_until;
use serde_json::{Value, json};

use super::start;

const CLOUD_EVENT: &str = "application/cloudevents+json";
const NUMBERS: [&str; 2] = ["12345678901234567890.123", "123456789012345678901234"];

/// The list of a manifest, the route that saves one entry, the routes that show it, and the entry. `@` stands for the
/// name and `#` for the number.
const CASES: [(&str, &str, &[&str], &str); 9] = [
    (
        "rules",
        "/v1/buses/default/rules/@",
        &["/v1/buses/default/rules/@", "/v1/buses/default/rules"],
        r#"{"name": "@", "pattern": {"data": {"amount": [#]}}}"#,
    ),
    (
        "rules",
        "/v1/buses/default/rules/@",
        &["/v1/buses/default/rules/@", "/v1/buses/default/rules"],
        r#"{"name": "@", "targets": [{"name": "t", "type": "rocketmq", "config": {"topic": "out", "body": {"amount": #}}}]}"#,
    ),
    (
        "rules",
        "/v1/buses/default/rules/@",
        &["/v1/buses/default/rules/@", "/v1/buses/default/rules"],
        r#"{"name": "@", "targets": [{"name": "t", "type": "rocketmq", "config": {"topic": "out"},
            "edits": [{"op": "insert", "path": "$.data.n", "value": {"amount": #}}]}]}"#,
    ),
    (
        "schemas",
        "/v1/buses/default/schemas/@",
        &["/v1/buses/default/schemas/@", "/v1/buses/default/schemas/@/versions/1"],
        r#"{"type": "@", "schema": {"properties": {"amount": {"const": #}}}}"#,
    ),
    (
        "types",
        "/v1/catalog/types",
        &["/v1/catalog/declarations"],
        r#"{"channel": "topic:orders", "type": "@", "schema": {"maximum": #}}"#,
    ),
    (
        "types",
        "/v1/catalog/types",
        &["/v1/catalog/declarations", "/v1/buses/default/schemas/@"],
        r#"{"channel": "bus:default", "type": "@", "schema": {"enum": [#]}}"#,
    ),
    (
        "archives",
        "/v1/archives/@",
        &["/v1/archives/@", "/v1/archives"],
        r#"{"name": "@", "bus": "default", "pattern": {"data": {"amount": [#]}}}"#,
    ),
    (
        "flows",
        "/v1/flows/@",
        &["/v1/flows/@", "/v1/flows"],
        r#"{"name": "@", "source": {"type": "bus", "config": {"bus": "default"}},
            "steps": [{"filter": {"pattern": {"data": {"amount": [#]}}}}],
            "targets": [{"name": "t", "type": "rocketmq", "config": {"topic": "out"}}]}"#,
    ),
    (
        "types",
        "/v1/catalog/types",
        &["/v1/catalog/declarations"],
        r#"{"channel": "topic:orders", "type": "@", "examples": [{"data": {"amount": #}}]}"#,
    ),
];

#[test]
fn patterns_constants_edits_schemas_steps_and_examples_keep_every_digit() {
    let (_server, api, _data) = start(&[]);
    // Each resource has its own number, so that a list cannot pass through an earlier resource.
    let mut count = 10;
    for (list, put, shows, entry) in CASES {
        for (number, is_manifest) in NUMBERS.into_iter().flat_map(|it| [(it, true), (it, false)]) {
            count += 1;
            let name = format!("n{count}");
            let number = format!("{count}{}", &number[2..]);
            let entry = entry.replace('@', &name).replace('#', &number);
            let (method, path, body) = match is_manifest {
                true => ("POST", "/v1/apply".to_owned(), format!(r#"{{"{list}": [{entry}]}}"#)),
                false => ("PUT", put.replace('@', &name), entry),
            };
            api.send_bytes(method, &path, "application/json", body).ok();
            for path in shows.iter().map(|it| it.replace('@', &name)) {
                let text = api.get(&path).text();
                assert!(text.contains(&number), "{path} lacks {number}: {text}");
            }
        }
    }
}

#[test]
fn a_change_of_the_last_digit_is_an_update() {
    let (_server, api, _data) = start(&[]);
    for (at, (list, _, _, entry)) in CASES.into_iter().filter(|it| it.0 != "flows").enumerate() {
        for (digit, change) in [(1, "create"), (1, "none"), (2, "update")] {
            let entry = entry
                .replace('@', &format!("n{at}"))
                .replace('#', &format!("{}{digit}", NUMBERS[0]));
            let manifest = format!(r#"{{"{list}": [{entry}]}}"#);
            let answer = api.send_bytes("POST", "/v1/apply", "application/json", manifest).ok();
            assert_eq!(answer["changes"][0]["change"], change, "{entry}");
        }
    }
}

#[test]
fn a_delivered_event_has_every_digit_of_an_edit() {
    let (_server, api, _data) = start(&[]);
    let send =
        |method, path, body: String| api.send_bytes(method, path, "application/json", body).ok();
    let rule = "/v1/buses/default/rules/r";
    let numbers = NUMBERS.join(",");
    send("PUT", "/v1/buses/out", "{}".to_owned());
    send("PUT", rule, "{}".to_owned());
    let target = r#"{"type": "bus", "config": {"bus": "out"}, "edits": [{"op": "insert", "path": "$.data.n", "value": [#]}]}"#;
    send("PUT", "/v1/buses/default/rules/r/targets/t", target.replace('#', &numbers));
    // The rule can be saved as it is shown, and other changes rewrite its record.
    send("PUT", rule, api.get(rule).text());
    send("POST", "/v1/buses/default/rules/r/enable", String::new());
    let event = r#"{"specversion": "1.0", "id": "1", "source": "/s", "type": "paid", "data": {}}"#;
    api.send_bytes("POST", "/v1/buses/default/events", CLOUD_EVENT, event).ok();
    let delivered = || api.get("/v1/buses/out/events").text();
    wait_until("the delivery", || delivered().contains("paid"));
    assert!(delivered().contains(&format!(r#"{{"n":[{numbers}]}}"#)), "{}", delivered());
}

#[test]
fn a_constant_from_the_api_of_apache_keeps_every_digit() {
    let (_server, api, _data) = start(&[]);
    api.send_bytes("PUT", "/v1/buses/default/rules/r", "application/json", "{}").ok();
    let body = r#"{"eventBusName": "default", "eventRuleName": "r", "eventTargets": [
        {"eventTargetName": "t", "className": "rocketmq", "config": {"topic": "out", "body": [#]}}]}"#;
    let body = body.replace('#', &NUMBERS.join(", "));
    let answer = api.open("POST", "/target/createEventTargets", "application/json", body.into());
    assert_eq!(answer.status(), 200, "{:?}", answer.text());
    let text = api.get("/v1/buses/default/rules/r").text();
    assert!(text.contains(&format!(r#""body":"[{}]""#, NUMBERS.join(","))), "{text}");
}

#[test]
fn the_schema_registry_keeps_every_digit() {
    let (_server, api, _data) = start(&[]);
    let call = |method, path: &str, body: String| -> Value {
        let path = format!("/v1/registry/default/{path}");
        let answer = api.open(method, &path, "application/json", body.into());
        serde_json::from_str(&answer.text().unwrap()).unwrap()
    };
    for digit in [1, 2] {
        let schema = format!(r#"{{"maximum":{}{digit}}}"#, NUMBERS[0]);
        let body = json!({"schemaType": "JSON", "schema": schema}).to_string();
        let id = call("POST", "subjects/paid/versions", body)["id"].to_string();
        for path in [format!("schemas/ids/{id}"), format!("subjects/paid/versions/{digit}")] {
            assert_eq!(call("GET", &path, String::new())["schema"], schema, "{path}");
        }
    }
}

#[test]
fn a_schema_with_a_long_constant_gets_a_warning_and_accepts_the_constant() {
    let (_server, api, _data) = start(&[]);
    let manifest = r#"{"schemas": [{"type": "@", "enforce": "reject", "schema": {"const": [#]}}],
        "types": [{"channel": "topic:orders", "type": "@", "schema": {"const": [#]}}]}"#;
    let event = r#"{"specversion": "1.0", "id": "1", "source": "/s", "type": "@", "data": [#]}"#;
    for (name, number, count) in [("a", NUMBERS[0], 2), ("b", NUMBERS[1], 2), ("c", "19.90", 0)] {
        let fill = |text: &str, number| text.replace('@', name).replace('#', number);
        let answer =
            api.send_bytes("POST", "/v1/apply", "application/json", fill(manifest, number)).ok();
        assert_eq!(
            answer.to_string().matches("validation compares only").count(),
            count,
            "{answer}"
        );
        for (sent, status) in [(number, 202), ("1", 400)] {
            let answer =
                api.send_bytes("POST", "/v1/buses/default/events", CLOUD_EVENT, fill(event, sent));
            assert_eq!(answer.status, status, "{sent}: {}", answer.text());
        }
    }
}
