//! Rules and flows that read and write data with a schema.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use integration_tests::cluster::wait_until;
use integration_tests::scrape;
use serde_json::{Value, json};

use super::shell::{Shell, flow_file, start};
use crate::events::target::{FAILS, TAKES, Target, ask, dead_letters};

const AVRO: &str =
    r#"{"type": "record", "name": "Order", "fields": [{"name": "n", "type": "int"}]}"#;

/// Registers a schema with a small id, so that the bodies in these tests are valid UTF-8.
fn import(shell: Shell, subject: &str, id: u8, kind: &str, schema: &str) {
    ask(
        shell.proxy,
        "PUT",
        &format!("/v1/schema-registry/mode/{subject}"),
        &json!({"mode": "IMPORT"}),
    );
    let version = json!({"schemaType": kind, "schema": schema, "id": id, "version": 1});
    ask(shell.proxy, "POST", &format!("/v1/schema-registry/subjects/{subject}/versions"), &version);
}

fn enforce(shell: Shell, subject: &str) {
    ask(
        shell.proxy,
        "POST",
        "/v1/apply",
        &json!({"subjects": [{"name": subject, "enforce": "reject"}]}),
    );
}

fn order(id: u8, n: u8) -> String {
    String::from_utf8(vec![0, 0, 0, 0, id, 2 * n]).unwrap()
}

fn request_body(target: &Target, index: usize) -> String {
    wait_until("a request", || target.got().into_iter().nth(index)).body
}

fn dead_letter(shell: Shell, flow: &str, reason: &str) -> Value {
    let dead = wait_until("a dead letter", || {
        shell.json(&format!("dead list --flow {flow}")).get(0).cloned()
    });
    assert!(dead["reason"].as_str().unwrap().contains(reason), "{dead}");
    dead
}

#[test]
fn a_flow_reads_fields_behind_shuffle_and_outbox_and_forwards_the_stored_bytes() {
    let (_server, shell) = start(&[]);
    let target = Target::start(TAKES);
    import(shell, "a-in-value", 1, "AVRO", AVRO);
    let steps = "[{dedupe: {key: $.id}}, {js: 'export default e => e'}, {filter: {pattern: {data: {n: [2, 3]}}}}]";
    let hook = format!(
        "targets: [{{name: hook, type: http, config: {{url: '{}', body: $.data}}}}, ",
        target.url()
    );
    shell.apply(&flow_file("a", steps).replace("targets: [", &hook));
    shell.publish("a-in", [order(1, 1), order(1, 2), order(7, 3)]);
    assert_eq!(shell.wait_for("a-out", 1), [order(1, 2)]);
    assert_eq!(request_body(&target, 0), r#"{"n":2}"#);
    assert_eq!(dead_letter(shell, "a", "no schema with the id 7")["body"], order(7, 3));

    import(shell, "other-value", 7, "AVRO", &AVRO.replace("Order", "Other"));
    shell.ok("dead redrive --flow a", "");
    assert!(shell.wait_for("a-out", 2).contains(&order(7, 3)));
    assert_eq!(request_body(&target, 1), r#"{"n":3}"#);
    assert_eq!(shell.json("flow test --stored a")[0]["source"][0]["data"], json!({"n": 1}));
    assert!(shell.ok("flow test --connections a", "").contains("parse: json"));
}

#[test]
fn steps_get_the_json_and_a_function_gets_it_after_parse() {
    let (_server, shell) = start(&[]);
    import(shell, "in-value", 1, "AVRO", AVRO);
    shell.ok("topic create table --attribute cleanup.policy=COMPACTION", "");
    shell.ok("pub table --key 2", &order(1, 9));
    shell.publish("in", [order(1, 2)]);
    let join = "{join: {left: {when: {expr: '$.data.n = 2'}, key: $.data.n}, \
                right: {when: {expr: '$.data.n = 2'}, key: $.data.n}, within: 1m, into: $.data.x}}";
    for (name, steps, expected) in [
        ("bytes", "{js: 'export default e => ({data: [e.data.length]})'}", "[6]"),
        ("parse", "{parse: json}, {js: 'export default e => ({data: [e.data.n]})'}", "[2]"),
        ("edits", "{edits: [{op: delete, path: $.data.absent}]}", r#"{"n":2}"#),
        (
            "lookup",
            "{lookup: {topic: table, key: $.data.n, into: $.data.x}}",
            r#"{"n":2,"x":{"n":9}}"#,
        ),
        ("join", join, r#"{"n":2,"x":{"n":2}}"#),
    ] {
        shell.apply(&flow_file(name, &format!("[{steps}]")).replace(&format!("{name}-in"), "in"));
        assert_eq!(shell.wait_for(&format!("{name}-out"), 1), [expected]);
    }
}

#[test]
fn encode_waits_for_its_subject_and_an_enforced_topic_refuses_other_output() {
    let (_server, shell) = start(&[]);
    let protobuf = r#"syntax = "proto3"; message Order { int32 n = 1; }"#;
    for (id, kind, schema, expected) in [
        (1, "AVRO", AVRO, "\0\0\0\0\x01\x04"),
        (2, "PROTOBUF", protobuf, "\0\0\0\0\x02\0\x08\x02"),
        (3, "JSON", r#"{"properties": {"n": {"type": "integer"}}}"#, "\0\0\0\0\x03{\"n\":2}"),
    ] {
        let name = format!("e{id}");
        let subject = format!("e{id}-out-value");
        shell.publish(&format!("{name}-in"), [r#"{"n":"x"}"#, r#"{"n":2}"#]);
        shell.apply(&flow_file(&name, &format!("[{{encode: {{subject: {subject}}}}}]")));
        shell.wait_for_status(&name, |it| it["waiting"].to_string().contains(&subject));
        shell.fails(&format!("flow test --connections {name}"), "", &[&subject, "does not exist"]);
        import(shell, &subject, id, kind, schema);
        assert_eq!(shell.wait_for(&format!("{name}-out"), 1), [expected]);
        dead_letter(shell, &name, "does not fit");
    }
    enforce(shell, "e1-out-value");
    shell.publish("copy-in", ["not an order".to_owned(), order(1, 3)]);
    shell.apply(&flow_file("copy", "[]").replace("copy-out", "e1-out"));
    dead_letter(shell, "copy", "e1-out-value");
    assert!(shell.wait_for("e1-out", 2).contains(&order(1, 3)));
}

#[test]
fn a_rule_matches_and_retries_decoded_data_and_reports_an_unknown_id() {
    let ((server, _data), shell) = start(&[]);
    let target = Target::start(FAILS);
    import(shell, "order", 1, "AVRO", AVRO);
    shell.ok("topic create copies", "");
    shell.ok("topic create strict", "");
    import(shell, "strict-value", 2, "JSON", r#"{"required": ["other"]}"#);
    enforce(shell, "strict-value");
    let body = json!({"form": "JSONPATH", "value": "$.data"});
    let rule = json!({"pattern": {"data": {"n": [2]}}, "targets": [
        {"name": "hook", "type": "http", "config": {"url": target.url(), "body": body}},
        {"name": "copies", "type": "rocketmq", "config": {"topic": "copies"}},
        {"name": "strict", "type": "rocketmq", "config": {"topic": "strict"}}]});
    ask(shell.proxy, "PUT", "/v1/buses/default/rules/two", &rule);
    for (id, data) in [("other", order(1, 1)), ("unknown", order(7, 2)), ("two", order(1, 2))] {
        let event = json!({"specversion": "1.0", "id": id, "source": "/test", "type": "order",
            "partitionkey": "k", "data_base64": BASE64.encode(data)});
        ask(shell.proxy, "POST", "/v1/buses/default/events", &event);
    }
    assert_eq!(shell.wait_for("copies", 1), [order(1, 2)]);
    let dead = &dead_letters(shell.proxy, 1)[0];
    assert_eq!([&dead["stage"], &dead["decoded"]], ["strict", r#"{"n":2}"#]);
    let port = scrape::port(&server.process).unwrap();
    let metric = |parts: &[&str]| scrape::value(&scrape::get(port, "/metrics").unwrap(), parts);
    wait_until("a stored retry", || metric(&["ferromq_events_parked_total", "hook"]) >= Some(1.0));
    target.set(TAKES);
    assert_eq!(request_body(&target, 0), r#"{"n":2}"#);
    assert_eq!(metric(&["ferromq_events_undecodable_total"]), Some(1.0));
    assert!(shell.ok("event show unknown", "").contains("no schema with the id 7"));
}
