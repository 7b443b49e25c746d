//! Schemas with real processes: over HTTP, from the command line, and at a second proxy.

use std::path::Path;
use std::process::Command;

use integration_tests::cluster::{self, Standalone, ferromq, wait_until};
use serde_json::{Value, json};

use super::target::{TAKES, Target, ask, rule, try_ask};

const SCHEMA: &str = "/v1/buses/default/schemas/order";
const EVENTS: &str = "/v1/buses/default/events";

fn order(id: &str, data: Value) -> Value {
    json!({"specversion": "1.0", "id": id, "source": "/test", "type": "order", "data": data})
}

#[test]
fn events_are_held_against_the_schema_of_their_type() {
    let data = tempfile::tempdir().unwrap();
    let server = Standalone::start(data.path(), &[]).unwrap();
    let proxy = server.proxy;
    let schema =
        json!({"type": "object", "required": ["n"], "properties": {"n": {"type": "integer"}}});
    let put = |id: &str, data: Value| try_ask(proxy, "POST", EVENTS, &order(id, data)).unwrap();
    let saved = ask(proxy, "PUT", SCHEMA, &json!({ "schema": schema }));
    assert_eq!((&saved["version"], &saved["enforce"]), (&json!(1), &json!("off")));
    assert_eq!(put("off", json!({"n": "x"})).0, 202, "nobody looks");

    ask(proxy, "PUT", SCHEMA, &json!({"enforce": "reject"}));
    assert_eq!(put("good", json!({"n": 1})).0, 202);
    let (status, answer) = put("bad", json!({"n": "x"}));
    let entry = &answer["events"][0];
    assert_eq!((status, &entry["faults"][0]["path"]), (400, &json!("data.n")), "{answer}");
    assert!(entry["error"].as_str().unwrap().contains("version 1 of the schema of `order`"));
    // The others of a batch are stored.
    let batch = json!([order("a", json!({"n": 2})), order("b", json!({}))]);
    let (status, answer) = try_ask(proxy, "POST", EVENTS, &batch).unwrap();
    assert_eq!((status, &answer["failed"]), (207, &json!(1)), "{answer}");

    // A target that is a topic writes to it like any client.
    let target = Target::start(TAKES);
    rule(proxy, "all", &json!({"name": "t", "type": "http", "config": {"url": target.url()}}));
    ask(proxy, "PUT", "/v1/buses/side", &json!({}));
    let aside =
        json!({"targets": [{"name": "t", "type": "rocketmq", "config": {"topic": "default"}}]});
    ask(proxy, "PUT", "/v1/buses/side/rules/aside", &aside);
    for (id, n) in [("direct-bad", json!("x")), ("direct", json!(3))] {
        ask(proxy, "POST", "/v1/buses/side/events", &order(id, json!({ "n": n })));
    }
    assert_eq!(target.wait_for(1)[0].headers["ce-id"], "direct");
    let fate = wait_until("fate", || {
        let fate = try_ask(proxy, "GET", &format!("{EVENTS}/direct-bad"), &Value::Null).ok()?;
        (fate.0 == 200).then_some(fate.1)
    });
    let why = fate["rules"][0]["reason"].as_str().unwrap();
    assert!(why.contains("becomes a dead letter: the data does not fit version 1"), "{why}");
    let letters = wait_until("dead letter", || {
        let letters = ask(proxy, "GET", "/v1/buses/default/dead-letters", &Value::Null).to_string();
        letters.contains("direct-bad").then_some(letters)
    });
    assert!(letters.contains("does not fit version 1"), "{letters}");
    let redriven = ask(proxy, "POST", "/v1/buses/default/redrive", &json!({}));
    assert!(redriven.to_string().contains("still violates its schema"), "{redriven}");

    ask(proxy, "PUT", SCHEMA, &json!({"enforce": "tag"}));
    assert_eq!(put("tagged", json!({"n": true})).0, 202);
    let stored = ask(proxy, "GET", &format!("{EVENTS}?type=order"), &Value::Null);
    let mut marks: Vec<(String, bool)> = stored["events"]
        .as_array()
        .unwrap()
        .iter()
        .map(|found| {
            (
                found["event"]["id"].as_str().unwrap().to_owned(),
                found["event"].get("ebschemaerror").is_some(),
            )
        })
        .collect();
    marks.sort();
    marks.retain(|(id, _)| !id.starts_with("direct"));
    let expected = [("a", false), ("good", false), ("off", false), ("tagged", true)];
    assert_eq!(marks, expected.map(|(id, marked)| (id.to_owned(), marked)));

    ask(proxy, "DELETE", SCHEMA, &Value::Null);
    assert_eq!(try_ask(proxy, "GET", SCHEMA, &Value::Null).unwrap().0, 404);
    let (_, answer) = put("after", json!({"n": true}));
    assert_eq!(answer["failed"], 0);
}

#[test]
fn a_version_that_breaks_readers_is_refused_and_one_that_breaks_a_rule_says_so() {
    let data = tempfile::tempdir().unwrap();
    let server = Standalone::start(data.path(), &[]).unwrap();
    let proxy = server.proxy;
    let target = Target::start(TAKES);
    let body = json!({"form": "JSONPATH", "value": "$.data.who.name"});
    rule(
        proxy,
        "name",
        &json!({"name": "t", "type": "http", "config": {"url": target.url(), "body": body}}),
    );
    let big = json!({"pattern": {"type": ["order"], "data": {"n": [{"numeric": [">", 100]}]}}});
    ask(proxy, "PUT", "/v1/buses/default/rules/big", &big);
    let version = |n: Value, who: Value| json!({"schema": {"type": "object", "properties": {"n": n, "who": who}}});
    let who = json!({"type": "object", "properties": {"name": {"type": "string"}}});
    let first = ask(proxy, "PUT", SCHEMA, &version(json!({"type": "integer"}), who));
    assert_eq!(first.get("rules"), None, "{first}");

    let narrow = version(
        json!({"type": "integer", "maximum": 100}),
        json!({"type": "object", "properties": {"id": {}}}),
    );
    let checked = ask(proxy, "POST", &format!("{SCHEMA}/check"), &narrow);
    assert_eq!(
        (&checked["compatible"], &checked["faults"][0]["path"]),
        (&json!(false), &json!("data.n")),
        "{checked}"
    );
    let mut rules: Vec<&str> = checked["rules"]
        .as_array()
        .unwrap()
        .iter()
        .map(|one| one["rule"].as_str().unwrap())
        .collect();
    rules.sort_unstable();
    assert_eq!(rules, ["big", "name"], "{checked}");
    let (status, answer) = try_ask(proxy, "PUT", SCHEMA, &narrow).unwrap();
    assert_eq!(status, 409, "{answer}");
    assert!(answer["error"].as_str().unwrap().contains("`data.n` has `maximum` 100"), "{answer}");
    assert_eq!(ask(proxy, "GET", SCHEMA, &Value::Null)["version"], 1);

    let mut forced = narrow;
    forced["compatibility"] = "none".into();
    let saved = ask(proxy, "PUT", SCHEMA, &forced);
    assert_eq!(
        (&saved["version"], saved["rules"].as_array().unwrap().len()),
        (&json!(2), 2),
        "{saved}"
    );
    // What somebody else has changed meanwhile is not overwritten.
    let late = json!({"version": 1, "schema": {}});
    assert_eq!(try_ask(proxy, "PUT", SCHEMA, &late).unwrap().0, 409);
}

fn run(server: &Standalone, arguments: &[&str]) -> (bool, String) {
    let mut command = Command::new(ferromq().get_program());
    let ran =
        command.args(arguments).args(["--proxy", &server.proxy.to_string()]).output().unwrap();
    let said = [ran.stdout, ran.stderr].concat();
    (ran.status.success(), String::from_utf8(said).unwrap())
}

fn file(folder: &Path, name: &str, content: &Value) -> String {
    let path = folder.join(name);
    std::fs::write(&path, content.to_string()).unwrap();
    path.to_str().unwrap().to_owned()
}

#[test]
fn a_user_begins_with_one_command() {
    let data = tempfile::tempdir().unwrap();
    let server = Standalone::start(&data.path().join("server"), &[]).unwrap();
    for n in 0..20 {
        let body = json!({"n": n, "note": if n % 2 == 0 { json!("x") } else { json!(null) }});
        ask(server.proxy, "POST", EVENTS, &order(&n.to_string(), body));
    }
    let run = |arguments: &[&str]| run(&server, arguments);
    let (done, said) = run(&["schema", "infer", "order", "--save"]);
    assert!(done && said.contains("order has version 1"), "{said}");
    let (_, shown) = run(&["schema", "show", "order"]);
    let shown: Value = serde_json::from_str(&shown).unwrap();
    assert_eq!(
        shown["properties"],
        json!({"n": {"type": "integer"}, "note": {"type": ["string", "null"]}})
    );
    assert!(run(&["schema", "create", "order", "--enforce", "reject"]).0);
    let (done, said) = run(&["event", "put", "--type", "order", r#"{"n": 1.5, "note": "x"}"#]);
    assert!(!done && said.contains("`data.n` is not of type \"integer\""), "{said}");

    let narrow = file(
        data.path(),
        "narrow.json",
        &json!({"type": "object", "required": ["n", "note", "more"]}),
    );
    let (done, said) = run(&["schema", "test", "order", "--file", &narrow]);
    assert!(!done && said.contains("`data.more` is required in the new version"), "{said}");
    let wanted = json!({"buses": [{"name": "other"}], "schemas": [
        {"bus": "other", "type": "a/b c", "enforce": "reject", "schema": {"type": "string"}}]});
    let (done, said) = run(&["apply", "--file", &file(data.path(), "all.json", &wanted)]);
    assert!(done && said.contains("1 schema"), "{said}");
    // A type may have characters that neither keys nor paths have.
    let (done, said) = run(&["event", "put", "--bus", "other", "--type", "a/b c", "5"]);
    assert!(!done && said.contains("is not of type \"string\""), "{said}");
    let (_, said) = run(&["schema", "list", "--bus", "other"]);
    assert!(said.contains("a/b c") && said.contains("reject"), "{said}");
    let (done, said) = run(&["event", "bus", "delete", "other", "--yes"]);
    assert!(!done && said.contains("is in use by the schema"), "{said}");
    assert!(run(&["schema", "delete", "a/b c", "--bus", "other", "--yes"]).0);
    assert!(run(&["event", "bus", "delete", "other", "--yes"]).0);
}

#[test]
fn every_proxy_knows_a_schema_within_seconds_and_after_a_start() {
    let data = tempfile::tempdir().unwrap();
    let (_name_server, nameserver) = cluster::nameserver(&data.path().join("nameserver")).unwrap();
    let (_broker, _) =
        cluster::broker(&data.path().join("broker"), &nameserver.to_string(), &[]).unwrap();
    let start = || cluster::proxy(nameserver, &[("httpPort", "off")]).unwrap();
    let (_one, first) = start();
    let (_two, second) = start();
    ask(first, "PUT", SCHEMA, &json!({"enforce": "reject", "schema": {"required": ["n"]}}));
    let refuses = |proxy| {
        wait_until("refusal", || {
            let (status, _) = try_ask(proxy, "POST", EVENTS, &order("1", json!({}))).ok()?;
            (status == 400).then_some(())
        });
    };
    refuses(second);
    refuses(start().1);
}

#[test]
fn serialisers_find_their_schemas_where_they_look_for_them() {
    let data = tempfile::tempdir().unwrap();
    let server = Standalone::start(data.path(), &[]).unwrap();
    let call = |method: &str, path: &str, body: &Value| {
        try_ask(server.proxy, method, &format!("/v1/registry/default{path}"), body).unwrap()
    };
    let sent = |schema: Value| json!({"schemaType": "JSON", "schema": schema.to_string()});
    let order = json!({"type": "object", "required": ["n"]});
    let (status, registered) = call("POST", "/subjects/a%2Fb/versions", &sent(order.clone()));
    assert_eq!(status, 200, "{registered}");
    let (_, found) = call("GET", &format!("/schemas/ids/{}", registered["id"]), &Value::Null);
    assert_eq!(serde_json::from_str::<Value>(found["schema"].as_str().unwrap()).unwrap(), order);
    // Registered again it is the same one.
    assert_eq!(call("POST", "/subjects/a%2Fb/versions", &sent(order)).1, registered);
    assert_eq!(call("GET", "/subjects", &Value::Null).1, json!(["a/b"]));
    assert_eq!(call("GET", "/subjects/a%2Fb/versions/latest", &Value::Null).1["version"], 1);
    let narrow = sent(json!({"type": "object", "required": ["n", "m"]}));
    let checked = call("POST", "/compatibility/subjects/a%2Fb/versions/latest", &narrow).1;
    assert_eq!(checked["is_compatible"], false, "{checked}");
    for (method, path, body, status, code) in [
        ("POST", "/subjects/a%2Fb/versions", &narrow, 409, 409),
        ("POST", "/subjects/x/versions", &json!({"schema": "{}"}), 422, 42201),
        ("GET", "/subjects/x/versions", &Value::Null, 404, 40401),
        ("GET", "/subjects/a%2Fb/versions/7", &Value::Null, 404, 40402),
        ("GET", "/schemas/ids/7", &Value::Null, 404, 40403),
    ] {
        let (got, answer) = call(method, path, body);
        assert_eq!((got, &answer["error_code"]), (status, &json!(code)), "{path}: {answer}");
    }
}
