//! `ferromq schema` with an event type, a topic or a subject.

use integration_tests::cluster::wait_until;
use integration_tests::shell::printed;
use serde_json::{Value, json};

use super::support::{Api, becomes, lines, start};

/// Each name with its subject.
const NAMES: [(&str, &str); 5] = [
    ("paid", "paid"),
    ("paid --bus shop", "bus:shop:paid"),
    ("--topic orders", "orders-value"),
    ("sent -t orders", "topic:orders:sent"),
    ("--subject orders-key", "orders-key"),
];

const PROTO: &str = "syntax = 'proto3'; message Order { int64 id = 1; }";

#[track_caller]
fn ok(api: &Api, command: &str, input: &str) -> String {
    let output = api.shell.run(command, input);
    assert!(output.status.success(), "{command}: {}", printed(&output));
    String::from_utf8(output.stdout).unwrap()
}

#[track_caller]
fn fails(api: &Api, command: &str, input: &str, status: i32, words: &str) {
    let output = api.shell.run(command, input);
    let said = printed(&output);
    assert!(output.status.code() == Some(status) && said.contains(words), "{command}: {said}");
}

fn parsed(text: &str) -> Value {
    serde_json::from_str(text).unwrap()
}

/// A schema whose fields are required integers, as JSON Schema or as Avro.
fn schema(is_avro: bool, fields: &[&str]) -> String {
    let of_avro = fields.iter().map(|name| json!({"name": name, "type": "int"}));
    let of_json = fields.iter().map(|name| (*name, json!({"type": "integer"})));
    let schema = match is_avro {
        true => json!({"type": "record", "name": "Order", "fields": Value::from_iter(of_avro)}),
        false => json!({"properties": Value::from_iter(of_json), "required": fields}),
    };
    schema.to_string()
}

#[test]
fn the_same_verbs_work_with_every_name() {
    for is_avro in [false, true] {
        let (_server, api) = start();
        for (name, subject) in NAMES {
            let versions = || api.get(&format!("/v1/subjects/{subject}"))["versions"].clone();
            let update = format!("schema update {name} -f -");
            fails(&api, &update, &schema(is_avro, &["id"]), 3, " no");
            ok(&api, &format!("schema create {name} -f -"), &schema(is_avro, &["id", "total"]));

            let breaking = schema(is_avro, &["id", "total", "tax"]);
            fails(&api, &format!("{update} --dry-run"), &breaking, 1, "tax");
            let trial = ok(&api, &format!("{update} --dry-run -o json"), &schema(is_avro, &["id"]));
            assert_eq!(lines(&parsed(&trial)[0]["impact"]["changedFields"], &["path"]).len(), 1);
            assert_eq!(lines(&versions(), &["version"]), ["1"], "{name}");

            ok(&api, &update, &schema(is_avro, &["id"]));
            ok(&api, &format!("schema update {name} --compatibility full"), "");
            assert_eq!(api.get(&format!("/v1/subjects/{subject}"))["compatibility"], "full");
            assert!(!ok(&api, &format!("schema show {name}"), "").contains("total"), "{name}");
            assert!(ok(&api, &format!("schema show {name} --version 1"), "").contains("total"));
            let diff = ok(&api, &format!("schema diff {name}"), "");
            assert!(diff.lines().any(|line| line.starts_with('-') && line.contains("total")));

            ok(&api, &format!("schema delete {name} --yes"), "");
            assert!(lines(&versions(), &["deleted"]).iter().all(|flag| flag == "true"), "{name}");
        }
    }
}

#[test]
fn a_topic_its_subject_and_an_id_name_the_same_schema() {
    let (_server, api) = start();
    let second = schema(true, &["id"]);
    ok(&api, "schema create --topic orders -f -", &schema(true, &["id", "total"]));
    ok(&api, "schema update --topic orders -f -", &second);

    for verb in ["show --version 1", "diff --old 2 --new 1", "delete --dry-run", "update -f -"] {
        for format in ["table", "json"] {
            let print =
                |name: &str| ok(&api, &format!("schema {verb} {name} -o {format}"), &second);
            assert_eq!(print("--topic orders"), print("--subject orders-value"), "{verb}");
        }
    }

    let versions = api.shell.json("schema list --subject orders-value");
    assert_eq!(lines(&versions, &["version"]), ["1", "2"]);
    assert_eq!(
        ok(&api, &format!("schema show --id {}", versions[0]["id"]), ""),
        ok(&api, "schema show --topic orders --version 1", "")
    );
}

#[test]
fn a_list_has_every_schema_and_an_error_suggests_the_right_name() {
    let (_server, api) = start();
    ok(&api, "schema create made -f -", "{}");
    let of_bus = ["table", "json", "csv"].map(|format| {
        let command = format!("schema list -o {format}");
        (ok(&api, &command, ""), command)
    });
    for (name, _) in &NAMES[1..] {
        ok(&api, &format!("schema create {name} -f -"), "{}");
    }

    let all = ok(&api, "schema list", "");
    assert!(all.starts_with(&of_bus[0].0), "{all}");
    assert!(NAMES[1..].iter().all(|(_, subject)| all.contains(subject)), "{all}");
    assert_eq!(ok(&api, "schema list --bus default", ""), of_bus[0].0);
    for (before, command) in &of_bus[1..] {
        assert_eq!(ok(&api, command, ""), *before);
        assert!(printed(&api.shell.run(command, "")).contains("4 more schemas; add --all"));
    }
    let of_topic = parsed(&ok(&api, "schema list --topic orders -o json", ""));
    assert_eq!(lines(&of_topic, &["name"]), ["orders-key", "orders-value", "topic:orders:sent"]);

    for (typed, meant) in [
        ("show orders", "show --topic orders"),
        ("show orders-value", "show --topic orders"),
        ("diff orders-key", "diff --subject orders-key"),
        ("delete sent", "delete sent --topic orders"),
        ("show paid", "show paid --bus shop"),
        ("show --subject orders", "show --topic orders"),
        ("update --topic shop --enforce reject", "update paid --bus shop"),
    ] {
        fails(&api, &format!("schema {typed}"), "", 3, &format!("`ferromq schema {meant}`"));
    }
    for wrong in ["show", "show paid --subject paid", "--bus shop show --topic orders"] {
        fails(&api, &format!("schema {wrong}"), "", 2, "three ways");
    }
    assert!(
        printed(&api.shell.run("schema create orders -f -", "{}")).contains("`--topic orders`")
    );
}

#[test]
fn bodies_without_an_id_are_decoded_with_a_subject_or_a_format() {
    let (_server, api) = start();
    api.shell.ok("pub orders --tag paid", "\u{8}\u{7}");
    let decoded = || api.shell.ok("sub orders --since start --no-follow --decode", "");
    let create = "schema create paid --topic orders -f - --schema-format protobuf";
    ok(&api, create, PROTO);
    becomes("{\"id\":7}\n", decoded);

    let several = format!("{PROTO} message Refund {{ int64 sum = 1; }}");
    assert!(printed(&api.shell.run(create, &several)).contains("--message NAME"));
    ok(&api, &format!("{create} --message Refund"), &several);
    becomes("{\"sum\":7}\n", decoded);

    // The format keeps its message, and is checked like a subject.
    ok(&api, create, &several.replace("sum", "amount"));
    becomes("{\"amount\":7}\n", decoded);
    fails(&api, create, &several.replace("int64", "string"), 1, "not compatible");
    fails(&api, &format!("{create} --enforce reject"), &several, 2, "cannot be enforced");

    ok(&api, "schema create --bus shop -f -", &schema(true, &["id", "total"]));
    ok(&api, "schema update --bus shop -f -", &schema(true, &["id"]));
    let format = parsed(&ok(&api, "schema show --bus shop -o json", ""));
    assert_eq!(format["earlier"], json!([schema(true, &["id", "total"])]));
    ok(&api, "schema delete --bus shop --yes", "");
    fails(&api, "schema show --bus shop", "", 3, "no live version");
}

#[test]
fn a_schema_is_inferred_from_a_topic_and_gives_code() {
    let (server, api) = start();
    api.shell.ok("pub orders --tag paid", r#"{"id": 7}"#);
    wait_until("the tag", || {
        api.shell.run("schema infer --topic orders --save", "").status.success()
    });
    let saved = parsed(&ok(&api, "schema show --subject orders-value", ""));
    assert_eq!(saved["properties"], json!({"id": {"type": "integer"}}));
    assert_eq!(
        ok(&api, "schema infer --subject orders-value", ""),
        api.shell.ok("schema infer paid --topic orders", "")
    );

    let code = |name: &str, folder: &str| {
        let folder = server.1.path().join(folder);
        format!("schema code {name} --language python --out {}", folder.display())
    };
    let of_topic = ok(&api, &code("--topic orders", "a"), "");
    assert_eq!(ok(&api, &code("--subject orders-value", "b"), ""), of_topic);
    fails(&api, &code("--subject orders-key", "c"), "", 2, "no event type and no topic");
    fails(&api, "schema infer --topic orders --limit 5", "", 2, "only to a bus");
}
