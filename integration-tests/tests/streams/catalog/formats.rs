//! Protobuf and Avro bodies of the official libraries, through SQL, exports, the message API and the catalogue.

use std::fs;
use std::path::Path;
use std::process::Command;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use integration_tests::cluster::workspace;
use integration_tests::shell::{self, Shell, printed};
use serde_json::{Value, json};

use super::support::{Api, becomes, items, lines, start};

/// With `--framing`, the schema becomes a format.
const DECLARE: &str = "schema create --topic orders --framing auto";

/// The message `Refund` with the `order_id` 2^53 + 1, and the start of it.
const REFUND: &str = "CIGAgICAgIAQ";
const CUT: &str = "CIE=";

fn golden(name: &str) -> String {
    workspace().join("proxy/events/formats/tests/golden").join(name).display().to_string()
}

fn json_lines(text: &str) -> Vec<Value> {
    text.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

fn parsed(text: &Value) -> Value {
    serde_json::from_str(text.as_str().unwrap_or_else(|| panic!("{text}"))).unwrap()
}

fn import(api: &Api, topic: &str, messages: &Value) {
    let (status, answer) = api.call("POST", &format!("/v1/topics/{topic}/messages"), messages);
    assert!(status < 300, "{answer}");
}

/// The rows and the warnings of `ferromq sql`.
fn sql(api: &Api, query: &str) -> (Vec<Value>, String) {
    let output = api.shell.run(&format!("sql - -o jsonl --proxy {}", api.shell.proxy), query);
    assert!(output.status.success(), "{}", printed(&output));
    (
        json_lines(&String::from_utf8_lossy(&output.stdout)),
        String::from_utf8(output.stderr).unwrap(),
    )
}

/// Sends the output of `record.py`, and compares all ways of reading it with the JSON of the official libraries.
fn check_cases(text: &str) {
    let (_server, api) = start();
    let cases = json_lines(text);
    let [order, legacy, payment, earlier, address] =
        ["order.proto", "legacy.proto", "payment.avsc", "payment-v1.avsc", "address.avsc"]
            .map(golden);
    for flags in [
        format!("-f {order} --message Order"),
        format!("legacy.proto -f {legacy}"),
        format!("payment.avsc -f {payment} --earlier {earlier} --import {address}"),
    ] {
        api.shell.ok(&format!("{DECLARE} {flags}"), "");
    }
    for some in cases.chunks(200) {
        let draft =
            |it: &Value| json!({"tag": it["schema"], "bodyBase64": it["base64"], "orderBy": "a"});
        // RocketMQ has no messages without a body.
        import(&api, "orders", &some.iter().filter(|it| it["base64"] != "").map(draft).collect());
    }
    let sent = cases.iter().filter(|it| it["base64"] != "");
    let expected: Vec<_> = sent.map(|it| parsed(&it["json"])).collect();
    let (rows, warnings) =
        sql(&api, "SELECT body, body ->> '$.order_id' AS id FROM topic('orders')");
    let exported = json_lines(&api.text("GET", "/v1/topics/orders/export", "text/plain", "").1);
    assert_eq!((rows.len(), exported.len()), (expected.len(), expected.len()));
    assert!(!warnings.contains("warning"), "{warnings}");
    for ((row, message), expected) in rows.iter().zip(&exported).zip(&expected) {
        assert_eq!((&row["body"], &row["id"]), (expected, &expected["order_id"]));
        assert_eq!(parsed(&message["decoded"]["json"]), *expected);
    }
    // An export can be imported again, with its stored bytes.
    import(&api, "orders", &json!(exported[..1]));
    println!("{} bodies", expected.len());
}

#[test]
fn recorded_bodies_are_queried_and_exported() {
    check_cases(&fs::read_to_string(golden("cases.jsonl")).unwrap());
}

#[test]
#[ignore = "needs Python 3 and PyPI"]
fn new_bodies_of_the_official_libraries_are_queried_and_exported() {
    let run = |program: &Path, arguments: &[&str]| {
        let output = Command::new(program).args(arguments).output().unwrap();
        assert!(output.status.success(), "{}", printed(&output));
        String::from_utf8(output.stdout).unwrap()
    };
    let seed = std::env::var("SEED").unwrap_or_else(|_| std::process::id().to_string());
    println!("SEED={seed}");
    let folder = tempfile::tempdir().unwrap();
    run(Path::new("python3"), &["-m", "venv", folder.path().to_str().unwrap()]);
    run(&folder.path().join("bin/pip"), &["install", "-q", "-r", &golden("requirements.txt")]);
    check_cases(&run(&folder.path().join("bin/python"), &[&golden("record.py"), "200", &seed]));
}

#[test]
fn a_damaged_body_affects_only_its_own_row() {
    let (_server, api) = start();
    let draft = |body: &str| json!({"tag": "refund", "bodyBase64": body, "orderBy": "a"});
    let legacy = BASE64_STANDARD.encode(r#"{"order_id": 5}"#);
    import(&api, "orders", &json!([draft(REFUND), draft(CUT), draft(&legacy)]));
    becomes(json!(2), || api.show("topic:orders", "refund")["shape"]["notJson"].take());
    let file = golden("order.proto");
    api.shell.fails(&format!("{DECLARE} -f {file}"), "", &["shop.Refund, shop.Order"]);
    api.shell.ok(
        &format!("schema create refund --topic orders --framing auto -f {file} --message Refund"),
        "",
    );

    let query = "SELECT body ->> 'order_id' AS id FROM topic('orders')";
    let (rows, warnings) = sql(&api, query);
    assert_eq!(json!(rows), json!([{"id": 9_007_199_254_740_993_i64}, {"id": null}, {"id": 5}]));
    assert!(warnings.contains("(1 of the messages)") && warnings.contains(":1: the body ends"));
    assert!(!warnings.contains("not JSON"), "{warnings}");

    let list = "/v1/topics/orders/messages";
    let found = api.get(&format!("{list}?q=$.order_id%3D9007199254740993&fields=$.order_id"));
    assert_eq!(
        lines(&found["items"], &["bodyBase64", "fields"]),
        [format!(r#"{REFUND} {{"$.order_id":"9007199254740993"}}"#)]
    );
    let decoded = |message: &Value| {
        let shown = api.get(&format!("{list}/{}", message["position"].as_str().unwrap()));
        assert_eq!(shown["decoded"], message["decoded"]);
        message["decoded"].clone()
    };
    let damage = "the body ends in the middle of a value (in the field `order_id`)";
    let all = items(&api.get(list)["items"]).map(decoded).collect();
    assert_eq!(lines(&all, &["json", "error"]), ["", damage, r#"{"order_id":9007199254740993}"#]);

    assert_eq!(
        api.shell.ok("event catalog samples orders refund", ""),
        format!("{{\"order_id\":5}}\n(damaged: \"{damage}\")\n{{\"order_id\":9007199254740993}}\n")
    );
    assert_eq!(api.show("topic:orders", "refund")["shape"]["notJson"], 1);
    api.shell.fails("schema delete refund --topic orders", "", &["stop decoding", "--yes"]);
    api.shell.ok("schema delete refund --topic orders --yes", "");
    assert_eq!(api.get("/v1/catalog/declarations")["types"], json!([]));
    assert!(sql(&api, query).1.contains("not JSON (2 of the messages)"));
    api.shell.fails("schema delete refund --topic orders --yes", "", &["refund"]);
}

#[test]
fn apply_reads_the_files_of_formats_for_topics_and_buses() {
    let (_server, api) = start();
    let folder = tempfile::tempdir().unwrap();
    let write = |name: &str, text: &str| fs::write(folder.path().join(name), text).unwrap();
    write(
        "refund.proto",
        "\u{feff}syntax = 'proto3';\r\nimport 'shop/money.proto';\r\nmessage R { int64 id = 1; }",
    );
    write("flag.avsc", "\"boolean\"");
    write("a.yaml", "channels: [{channel: 'topic:orders', format: {avroFile: flag.avsc}}]");
    let apply = format!("apply -f {}", folder.path().display());
    let declare = |paths: Value| {
        let format = json!({"protobufFile": "refund.proto", "importPaths": paths});
        write(
            "b.json",
            &format!(
                r#"{{"types": [{{"channel": "bus:shop", "type": "refund", "format": {format:#}, "examples": [{{"data": 1.10}}]}}]}}"#
            ),
        );
    };
    declare(json!([]));
    api.shell.fails(&apply, "", &["b.json", "shop/money.proto", "importPaths"]);
    declare(json!([golden("")]));
    api.shell.ok(&apply, "");
    let declared = api.shell.json("event catalog declarations");
    assert_eq!(lines(&declared["channels"], &["channel"]), ["topic:orders"]);
    assert_eq!(lines(&declared["types"], &["channel", "type"]), ["bus:shop refund"]);
    assert!(declared["channels"][0]["format"]["avro"].is_string(), "{declared}");
    assert!(declared["types"][0]["format"]["protobuf"].is_string(), "{declared}");
    for data in [REFUND, CUT] {
        let event = json!({"specversion": "1.0", "id": data, "source": "/", "type": "refund", "data_base64": data});
        let media_type = "application/cloudevents+json";
        assert_eq!(
            api.text("POST", "/v1/buses/shop/events", media_type, &event.to_string()).0,
            202
        );
    }
    let rows = sql(&api, "SELECT count(*) AS n, sum(data ->> 'id') AS id FROM bus('shop')").0;
    assert_eq!(rows, [json!({"n": 2, "id": 9_007_199_254_740_993_i64})]);

    // Changing a format keeps the rest of its declaration, and the declarations can be applied again.
    api.shell.ok(
        &format!(
            "schema update refund --bus shop --compatibility none -f {}",
            golden("legacy.proto")
        ),
        "",
    );
    assert!(api.shell.ok("schema show refund --bus shop", "").contains("message Legacy"));
    let declarations = api.shell.ok("event catalog declarations", "");
    assert!(declarations.contains(r#""data":1.10"#), "{declarations}");
    assert!(!printed(&api.shell.run("apply -f -", &declarations)).contains("updated"));

    for (flags, pointer) in [
        ("", "/components/messages/shop.refund/contentType"),
        (
            " --kind openapi",
            "/components/schemas/_event/oneOf/0/properties/data_base64/contentMediaType",
        ),
    ] {
        let output = api.shell.run(&format!("event catalog export --bus shop -o json{flags}"), "");
        let document: Value = serde_json::from_slice(&output.stdout).unwrap();
        assert_eq!(document.pointer(pointer), Some(&json!("application/protobuf")), "{document}");
        assert!(!document["webhooks"].to_string().contains("application/json"), "{document}");
        assert!(printed(&output).contains("is not exported"), "{}", printed(&output));
    }
    // The first declaration of a bus replaces that of its topic.
    let manifest = "buses: [{name: orders}]\nchannels: [{channel: 'bus:orders', description: hi}]";
    assert!(api.shell.ok("apply -f - --dry-run", manifest).contains("- format.avro"));
    api.shell.ok(
        &format!("schema create t --topic orders --framing auto -f {}", golden("legacy.proto")),
        "",
    );
    api.shell.ok("event bus create orders", "");
    let manifest = "types: [{channel: 'bus:orders', type: t, summary: hi}]";
    assert!(printed(&api.shell.run("apply -f -", manifest)).contains("- format.protobuf"));
}

#[test]
fn replacing_an_avro_schema_asks_unless_it_is_kept() {
    let (_server, api) = start();
    let [old, new, address] = ["payment-v1.avsc", "payment.avsc", "address.avsc"].map(golden);
    let newer = format!("{new} --import {address}");
    for files in [&old, &format!("{newer} --earlier {old}")] {
        let output = api.shell.run(&format!("{DECLARE} -f {files}"), "");
        assert!(output.status.success() && output.stderr.is_empty(), "{}", printed(&output));
    }
    let replace = format!("{DECLARE} -f {newer} --earlier {address}");
    api.shell.fails(&replace, "", &["remove an Avro schema", "--earlier", "--yes"]);
    api.shell.ok(&format!("{replace} --yes"), "");
    for (name, channel) in [("--topic ordres", "topic:ordres"), ("--bus nope", "bus:nope")] {
        let create = format!("schema create {name} --framing auto -f {old}");
        let said = printed(&api.shell.run(&create, ""));
        assert!(said.contains(&format!("note: `{channel}` does not exist")), "{said}");
        api.shell.ok(&format!("schema delete {name} --yes"), "");
    }
    assert_eq!(
        lines(&api.get("/v1/catalog/declarations")["channels"], &["channel"]),
        ["topic:orders"]
    );
}

#[test]
fn a_format_needs_the_permissions_of_its_channel() {
    let first = r#"{"username":"boss","password":"open-sesame"}"#;
    let (_server, anyone) =
        shell::start(&[("auth.enabled", "true"), ("initAuthenticationUser", first)]);
    let boss = anyone.signed_in("boss", "open-sesame");
    boss.ok("user create ada", "her-own-secret\n");
    boss.ok("user allow ada Topic:orders --actions Sub", "");
    let ada = Api::new(Shell { user: Some(("ada", "her-own-secret")), ..anyone });
    let set = |topic: &str| {
        format!("schema create --topic {topic} --framing auto -f {}", golden("legacy.proto"))
    };
    for topic in ["orders", "hidden"] {
        boss.ok(&set(topic), "");
    }
    becomes(["topic:orders"], || lines(&ada.get("/v1/catalog/formats")["items"], &["channel"]));
    let body = json!({"channel": "topic:orders", "format": {"avro": "\"int\""}});
    assert_eq!(ada.call("PUT", "/v1/catalog/formats", &body).0, 403);
    assert_eq!(ada.call("DELETE", "/v1/catalog/formats?channel=topic:orders", &Value::Null).0, 403);
}
