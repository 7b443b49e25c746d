//! AsyncAPI and OpenAPI, through the command line and with outside tools.

use std::fs;
use std::io::ErrorKind;
use std::net::TcpListener;
use std::process::Command;

use integration_tests::cluster::workspace;
use integration_tests::shell::{self, Shell, printed};
use serde_json::{Value, json};

use super::declarations::manifest;
use super::support::{Api, becomes, lines, send, start};

const EXPORTS: [&str; 5] = [
    "event catalog export",
    "event catalog export --service billing --kind asyncapi-3.1",
    "event catalog export --topic orders -o json",
    "event catalog export --bus shop",
    "event catalog export --bus shop --kind openapi",
];

/// The first document of the manual.
fn document() -> &'static str {
    let page = include_str!("../../../../docs/process/asyncapi.md");
    page.split("```yaml\n").nth(1).unwrap().split("```").next().unwrap()
}

#[test]
fn an_export_gives_an_empty_cluster_the_same_catalogue() {
    let (server, api) = start();
    api.shell.apply(manifest());
    send(server.0.broker, "checkout-web", "orders", [("已退款", "{}"), ("", "{}")]);
    becomes(4, || api.summary().len());
    let documents = EXPORTS.map(|line| api.shell.ok(line, ""));
    let orders: Value = serde_json::from_str(&documents[2]).unwrap();
    assert_eq!(orders["channels"]["orders"]["x-rocketmq"]["queues"], 2);
    assert_eq!(orders["operations"]["billing.receive.orders"]["action"], "receive");
    let sent = &orders["operations"]["checkout.send.orders"]["messages"];
    assert_eq!(lines(sent, &["$ref"]).len(), 3, "one declared and two observed types");

    let (_empty, other) = shell::start(&[]);
    becomes(true, || {
        other.run("event catalog import -f - --create --dry-run", &documents[0]).status.success()
    });
    assert_eq!(other.json("event catalog list"), json!([]));
    let said = other.ok("event catalog import -f - --create", &documents[0]);
    assert!(said.contains("bus `shop` will be created") && !said.contains("note:"), "{said}");
    for (line, document) in EXPORTS.iter().zip(&documents) {
        becomes(document.as_str(), || other.ok(line, ""));
        let said = other.ok("event catalog import -f -", document);
        assert!(said.starts_with("imported: 0 created, 0 updated"), "{line}: {said}");
    }
}

#[test]
fn a_topic_keeps_its_kafka_name_in_an_export_and_its_import() {
    let (_server, shell) = shell::start(&[]);
    shell.ok("topic create shop.orders", "");
    shell.ok("pub shop.orders 1", "");
    let export = "event catalog export --topic shop.orders -o json";
    becomes(true, || shell.run(export, "").status.success());

    let document = shell.ok(export, "");
    let channels = &serde_json::from_str::<Value>(&document).unwrap()["channels"];
    assert_eq!(channels["shop.orders"]["address"], "shop.orders");
    assert!(!document.contains('%'), "{document}");

    let (_empty, other) = shell::start(&[]);
    becomes(true, || {
        other.run("event catalog import -f - --create --dry-run", &document).status.success()
    });
    other.ok("event catalog import -f - --create", &document);
    let topics = other.ok("topic list", "");
    assert!(topics.contains("shop.orders") && !topics.contains('%'), "{topics}");
}

#[test]
fn an_import_reads_local_files_and_changes_nothing_if_it_is_refused() {
    let (_server, api) = start();
    let folder = tempfile::tempdir().unwrap();
    fs::create_dir(folder.path().join("app")).unwrap();
    let write = |name: &str, text: &str| fs::write(folder.path().join(name), text).unwrap();
    write("app/a.yaml", &document().replace("{type: string}", "{$ref: '../my%20parts.yaml#/id'}"));
    let import = |flags: &str| {
        format!("event catalog import -f {}/app/a.yaml{flags}", folder.path().display())
    };
    api.shell.fails(&import(""), "", &["a.yaml#/components/", "a file that is missing"]);
    let remote = TcpListener::bind("127.0.0.1:0").unwrap();
    remote.set_nonblocking(true).unwrap();
    let address = remote.local_addr().unwrap();
    write("my parts.yaml", &format!("id: {{$ref: 'http://{address}/id.json'}}"));
    api.shell.fails(&import(""), "", &["../my parts.yaml#/id", "nothing is fetched"]);
    assert_eq!(remote.accept().unwrap_err().kind(), ErrorKind::WouldBlock);
    assert_eq!(api.get("/v1/catalog/services")["total"], 0);

    write("my parts.yaml", "id: {$ref: app/id.json}");
    write("app/id.json", r#"{"type": "string"}"#);
    let said = api.shell.ok(&import(""), "");
    assert!(said.contains("`topic:parcels` is declared, but does not exist"), "{said}");
    assert_eq!(api.call("GET", "/v1/topics/parcels", &Value::Null).0, 404);
    let version = || api.show("topic:parcels", "shipped")["schemaVersion"].take();
    assert_eq!(version(), 1);

    write("app/id.json", r#"{"type": ["string", "integer"]}"#);
    assert!(api.shell.ok(&import(""), "").contains("the stored `schema` differs"));
    assert_eq!(version(), 1);
    api.shell.ok(&import(" --overwrite"), "");
    assert_eq!(version(), 2);
    write("app/id.json", r#"{"type": "boolean"}"#);
    api.shell.fails(&import(" --overwrite --create"), "", &["not compatible"]);
    assert_eq!(api.call("GET", "/v1/topics/parcels", &Value::Null).0, 404);
}

#[test]
fn an_export_has_only_permitted_channels_and_an_import_needs_a_super_user() {
    let first = r#"{"username":"chief","password":"open-sesame"}"#;
    let (_server, anonymous) =
        shell::start(&[("auth.enabled", "true"), ("initAuthenticationUser", first)]);
    let chief = anonymous.signed_in("chief", "open-sesame");
    chief.ok("user create bob", "his-own-secret\n");
    chief.ok("user allow bob Topic:orders --actions Sub,Update", "");
    chief.ok("event bus create shop", "");
    chief.apply(manifest());
    let bob = Shell { user: Some(("bob", "his-own-secret")), ..anonymous };
    becomes(true, || printed(&bob.run("event catalog export", "")).contains("orders.paid"));
    for line in ["event catalog export", "event catalog export --service checkout"] {
        assert!(
            chief.ok(line, "").contains("shop") && !bob.ok(line, "").contains("shop"),
            "{line}"
        );
    }
    assert_eq!(
        Api::new(bob).call("GET", "/v1/catalog/export?channel=bus:shop", &Value::Null).0,
        403
    );
    bob.fails("event catalog import -f - --dry-run", document(), &["Super"]);
}

#[test]
#[ignore = "needs the AsyncAPI parser and an OpenAPI validator; run integration-tests/asyncapi/install"]
fn outside_tools_accept_the_exports_of_awkward_schemas() {
    let (_server, api) = start();
    let tests = workspace().join("integration-tests");
    let folder = tempfile::tempdir().unwrap();
    let corpus = ["bindings", "asyncapi"]
        .map(|it| fs::read_to_string(tests.join(it).join("schemas.jsonl")).unwrap());
    let cases: Vec<Value> =
        corpus.concat().lines().map(|it| serde_json::from_str(it).unwrap()).collect();
    let declare = |case: &Value| {
        let texts = case["examples"].as_array().unwrap().iter().filter_map(Value::as_str);
        let examples: Value =
            texts.map(|it| json!({"data": serde_json::from_str::<Value>(it).unwrap()})).collect();
        json!({"channel": "bus:shop", "type": case["type"], "schema": case["schema"], "examples": examples})
    };
    api.shell.apply(manifest());
    let channel = "topic:a|b%c";
    let odd = json!({"name": "发货 {a}/#1", "sends": [{"channel": channel, "type": ""}], "receives": [{"channel": "bus:no.such"}]});
    let labels = json!([{"channel": channel, "labels": {"$ref": "x"}}]);
    let types: Value = cases.iter().map(declare).collect();
    api.shell.apply(
        &json!({"types": types, "services": [odd, {"name": "idle"}], "channels": labels})
            .to_string(),
    );

    let save = |name: String, text: String| {
        fs::write(folder.path().join(&name), text).unwrap();
        folder.path().join(name)
    };
    let all = EXPORTS.iter().chain(&[
        "event catalog export --service idle",
        "event catalog export --kind asyncapi-3.1 -o json",
    ]);
    let mut files = Vec::from_iter(
        all.enumerate().map(|(at, line)| save(format!("{at}"), api.shell.ok(line, ""))),
    );
    let openapi = files.remove(4);
    let tools = tests.join("asyncapi");
    let mut parse = Command::new("node");
    parse.arg(tools.join("parse.cjs")).args(&files);
    let mut judge = Command::new(tools.join("target/python/bin/python"));
    judge.arg(tools.join("judge.py")).arg(save("cases".to_owned(), json!(cases).to_string()));
    judge.arg(&files[3]).arg(openapi);
    let outputs = [parse, judge].map(|mut it| it.output().unwrap());
    outputs.iter().for_each(|it| println!("{}", printed(it)));
    assert!(outputs.iter().all(|it| it.status.success()));
}
