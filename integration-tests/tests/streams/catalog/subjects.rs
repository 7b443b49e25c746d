//! The schema registry in the catalogue, in `ferromq schema`, and in exports.

use std::fs;

use integration_tests::cluster::wait_until;
use integration_tests::shell::printed;
use serde_json::{Value, json};
use tempfile::TempDir;

use super::support::{Api, becomes, items, lines, start};

/// An Avro record whose fields are integers.
fn record(fields: &[&str]) -> String {
    let fields = Value::from_iter(fields.iter().map(|it| json!({"name": it, "type": "int"})));
    json!({"type": "record", "name": "Order", "fields": fields}).to_string()
}

fn write(folder: &TempDir, name: &str, content: impl AsRef<[u8]>) -> String {
    fs::write(folder.path().join(name), content).unwrap();
    folder.path().join(name).display().to_string()
}

#[track_caller]
fn ok(api: &Api, command: &str, input: &str) -> String {
    api.shell.ok(command, input)
}

/// The numbers of the versions, each with `true` if it is deleted.
fn versions(api: &Api, subject: &str) -> Vec<String> {
    lines(&api.get(&format!("/v1/subjects/{subject}"))["versions"], &["version", "deleted"])
}

#[test]
fn protobuf_files_are_saved_with_their_imports_compared_and_deleted() {
    let (_server, api) = start();
    let folder = tempfile::tempdir().unwrap();
    write(
        &folder,
        "money.proto",
        "syntax = 'proto3'; import 'google/type/date.proto'; message Money { int64 units = 1; }",
    );
    let file = |fields: &str| {
        let text = format!(
            "\u{feff}syntax = 'proto3';\r\nimport 'money.proto';\r\nmessage Order {{\r\n{fields}\r\n}}"
        );
        let path = write(
            &folder,
            "order.PROTO",
            Vec::from_iter(text.encode_utf16().flat_map(u16::to_le_bytes)),
        );
        format!("orders-value -f {path}")
    };
    let first = file("Money total = 1;");
    ok(&api, &format!("schema test --subject {first}"), "");
    ok(&api, &format!("schema create --subject {first} --dry-run"), "");
    assert_eq!(api.get("/v1/subjects")["items"], json!([]));
    ok(&api, &format!("schema create --subject {first} --enforce reject"), "");
    api.shell.fails(
        &format!("schema update --subject {}", file("int32 total = 1;")),
        "",
        &["not compatible"],
    );
    let second = file("Money total = 1;\r\nstring note = 2;");
    ok(
        &api,
        &format!("schema update --subject {second} --reference money.proto=money.proto:1"),
        "",
    );
    let listed = api.shell.json("schema list --all");
    assert_eq!(lines(&listed, &["name", "version"]), ["money.proto 1", "orders-value 2"]);
    ok(&api, "schema create --subject uploaded.proto -f -", &record(&["id"]));
    let types = wait_until("the type", || {
        Some(ok(&api, "event catalog list", "")).filter(|types| types.contains("uploaded.proto"))
    });
    assert!(!types.contains("money.proto"), "{types}");
    assert!(
        ok(&api, "schema diff --subject orders-value", "").contains("\n+ string note = 2;\n  }")
    );

    let id = listed[1]["id"].to_string();
    let delete = "schema delete --subject orders-value";
    api.shell.fails(delete, "", &["end its enforcement", "--yes"]);
    ok(&api, &format!("{delete} --yes"), "");
    assert!(ok(&api, &format!("schema show --id {id}"), "").contains("string note"));
    api.shell.fails(&format!("{delete} --permanent"), "", &[&id, "unreadable"]);
    ok(&api, &format!("{delete} --permanent --yes"), "");
    api.shell.fails(&format!("schema show --id {id}"), "", &["no schema with the id"]);
}

#[test]
fn the_subject_of_a_topic_describes_its_types_and_names_the_consumers_that_break() {
    let (_server, api) = start();
    let check = "schema test --topic orders -f -";
    assert_eq!(ok(&api, check, &record(&["id"])), "compatible\n");
    for subject in ["orders-value", "bus:shop:paid"] {
        ok(&api, &format!("schema create --subject {subject} -f -"), &record(&["id", "total"]));
    }
    api.shell.apply(
        "x-to: &to [{name: out, type: rocketmq, config: {topic: out, keys: $.data.total}}]
x-from: &from {type: rocketmq, config: {topic: orders}}
flows:
- {name: sums, source: *from, steps: [{map: {n: '${{ $.data.total-1 }}'}}], targets: *to}
- {name: ids, source: *from, steps: [{map: {total: $.data.id}}, {encode: {subject: orders-value}}], targets: *to}
rules:
- {bus: shop, name: large, pattern: {data: {total: [5]}}, targets: [{name: out, type: rocketmq, config: {topic: out}}]}
services: [{name: billing, owner: finance, receives: [{channel: 'topic:orders'}]}]
types: [{channel: 'topic:orders', type: paid}, {channel: 'topic:orders', type: own, schema: {}}]",
    );
    let paid = api.show("topic:orders", "paid");
    assert_eq!(paid["subject"], "orders-value");
    assert_eq!(lines(&paid["fields"], &["path"]), ["$", "$.id", "$.total"]);
    assert_eq!(api.show("topic:orders", "own")["subject"], "topic:orders:own");
    let document = api.shell.json("event catalog export --topic orders");
    let message = &document["components"]["messages"]["orders.paid"];
    assert!(
        message["payload"].is_object() && message["contentType"].to_string().contains("avro"),
        "{document}"
    );

    for command in
        [check, "schema test --topic orders paid -f -", "schema test --subject orders-value -f -"]
    {
        let said = ok(&api, command, &record(&["id"]));
        assert!(
            said.contains("breaks the flow sums: `data.total`") && said.contains("finance"),
            "{said}"
        );
        assert!(
            !said.contains("breaks the flow ids") && said.contains("flow ids encodes"),
            "{said}"
        );
        api.shell.fails(command, &record(&["new"]), &["not compatible", "new"]);
    }
    assert!(
        ok(&api, "schema test --bus shop paid -f -", &record(&["id"]))
            .contains("breaks the rule large")
    );
}

#[test]
fn a_format_takes_only_its_own_versions_with_it() {
    let (_server, api) = start();
    let [a, b, c] = ["a", "b", "c"].map(|it| record(&[it]));
    let set = |format: Value| {
        let body = json!({"channel": "topic:orders", "format": format});
        assert_eq!(api.call("PUT", "/v1/catalog/formats", &body).0, 200);
        versions(&api, "orders-value")
    };
    ok(&api, "schema create --subject orders-value -f -", &a);
    assert_eq!(
        set(json!({"avro": b})),
        ["1"],
        "the producers' subject refuses an incompatible format"
    );
    ok(&api, "schema update --subject orders-value --compatibility none", "");
    assert_eq!(set(json!({"avro": c, "earlier": [a]})), ["1", "2"]);
    assert_eq!(set(json!({"avro": c, "earlier": [b, a]})), ["1", "2 true", "3", "4"]);
    assert_eq!(
        set(json!({"protobuf": "syntax = 'proto3'; message A {}"})),
        ["1", "2 true", "3 true", "4 true"]
    );
    assert_eq!(versions(&api, "format:topic:orders"), ["1 true", "2"]);
    api.shell.ok("schema delete --topic orders --yes", "");
    assert_eq!(versions(&api, "format:topic:orders"), ["1 true", "2 true"]);
}

#[test]
fn a_format_is_a_view_of_the_setting_of_a_subject() {
    let (_server, api) = start();
    api.shell.ok("pub orders --tag paid", "\u{8}\u{7}");
    let decoded = || api.shell.ok("sub orders --since start --no-follow --decode", "");
    let formats = || api.get("/v1/catalog/formats")["items"].take();
    let proto = |field: &str| {
        format!("syntax = 'proto3'; message A {{}} message B {{ int32 {field} = 1; }}")
    };

    let create = "schema create --subject orders-value -f - --schema-format protobuf";
    api.shell.fails(&format!("{create} --framing none"), &proto("id"), &["decoding.message"]);
    ok(&api, &format!("{create} --message B"), &proto("id"));
    becomes("{\"id\":7}\n", decoded);
    ok(&api, create, &proto("total"));
    becomes("{\"total\":7}\n", decoded);
    assert_eq!(formats()[0]["format"], json!({"protobuf": proto("total"), "message": "B"}));
    assert_eq!(api.show("topic:orders", "paid")["channelFormat"], formats()[0]["format"]);

    // An export has the setting once, so an edit of the format is not undone.
    assert!(api.shell.ok("export", "").contains("decoding:"));
    ok(&api, "schema update --topic orders --framing none", "");
    assert_eq!(api.get("/v1/subjects/orders-value")["decoding"]["framing"], "none");
    assert_eq!(versions(&api, "orders-value"), ["1", "2"]);
    assert!(!api.shell.ok("export", "").contains("decoding:"));

    ok(&api, "schema delete --subject orders-value --yes", "");
    assert_eq!(formats(), json!([]));
}

#[test]
fn a_removed_format_leaves_the_versions_that_a_flow_uses() {
    let (_server, api) = start();
    api.shell.apply("channels: [{channel: 'topic:orders', format: {avro: '\"int\"'}}]");
    api.shell.apply(
        "flows: [{name: ids, source: {type: rocketmq, config: {topic: orders}},
  steps: [{encode: {subject: orders-value}}], targets: [{name: out, type: rocketmq, config: {topic: out}}]}]",
    );

    api.shell.apply("channels: [{channel: 'topic:orders'}]");
    assert_eq!(api.get("/v1/catalog/formats")["items"], json!([]));
    assert_eq!(versions(&api, "orders-value"), ["1"]);
}

#[test]
fn a_topic_takes_over_an_enforced_event_type_only_after_a_confirmation() {
    let (_server, api) = start();
    ok(&api, "schema create orders-value --enforce reject -f -", "{}");
    let enforce = "schema update --subject orders-value --enforce reject";
    api.shell.fails(enforce, "", &["stop enforcing it on the default bus"]);
    ok(&api, &format!("{enforce} --yes"), "");
    assert_eq!(
        lines(&api.get("/v1/subjects")["items"], &["channel", "enforce"]),
        ["topic:orders reject"]
    );
}

fn registry(api: &Api) -> Vec<String> {
    let all = api.get("/v1/schema-registry/schemas?deleted=true");
    let settings = lines(
        &api.get("/v1/subjects?limit=1000")["items"],
        &["name", "version", "compatibility", "enforce"],
    );
    [lines(&all, &["subject", "version", "id", "references"]), settings].concat()
}

#[test]
fn an_export_carries_ids_deleted_versions_and_references() {
    let (_server, api) = start();
    let folder = tempfile::tempdir().unwrap();
    write(&folder, "order.avsc", record(&["id"]));
    let manifest = r#"
subjects:
- {name: a-value, format: avro, schema: ["null", Order], references: [{name: Order, subject: z/order, version: -1}]}
- {name: z/order, schemaFile: order.avsc}
- {name: b-value, versions: [{version: 3, id: 7, deleted: true, format: avro, schema: '"int"'}]}
schemas: [{bus: shop, type: once, schema: {}}, {bus: shop, type: twice, enforce: tag, schema: {title: one}}]
types: [{channel: 'topic:orders', type: paid, schema: {}}]
channels: [{channel: 'topic:orders', format: {avroFile: order.avsc}}, {channel: 'topic:gone', format: {avroFile: order.avsc}}]"#;
    api.shell.ok(&format!("apply -f {}", write(&folder, "first.yaml", manifest)), "");
    api.shell.apply("schemas: [{bus: shop, type: twice, schema: {title: two}}]");
    ok(&api, "schema delete --subject gone-value --yes", "");
    let expected = registry(&api);
    for name in ["all.json", "all.yaml"] {
        let file = write(&folder, name, "");
        let (_other_server, other) = start();
        api.shell.ok(&format!("export --out {file}"), "");
        other.shell.ok(&format!("apply -f {file}"), "");
        assert_eq!(registry(&other), expected);
        for site in [&api, &other] {
            let said = site.shell.ok(&format!("apply -f {file} --dry-run"), "");
            assert!(said.contains("create 0, update 0"), "{said}");
        }
    }
    let exported = api.shell.ok("export", "");
    assert!(
        !exported.contains("bus:shop:once") && !exported.contains("topic:orders:paid"),
        "{exported}"
    );
    let edited =
        exported.replace("title: two", "title: three").replace("enforce: tag", "enforce: reject");
    let file = write(&folder, "edited.yaml", edited);
    let apply = || printed(&api.shell.run(&format!("apply -f {file}"), "")).contains("updated");
    assert_eq!([apply(), apply()], [true, false]);
    assert_eq!(versions(&api, "bus:shop:twice"), ["1", "2", "3"]);
    api.shell.ok("apply -f - --prune --yes", "subjects: []\nschemas: []");
    assert_eq!(
        ["a-value", "z%2Forder", "bus:shop:once"].map(|it| versions(&api, it)),
        [["1"], ["1"], ["0 true"]]
    );
}

#[test]
fn a_registry_can_be_larger_than_one_manifest_and_one_page() {
    let (_server, api) = start();
    let version = |n: usize, bytes: usize| {
        let schema = json!({"type": "fixed", "name": "F", "size": n, "doc": "x".repeat(bytes)});
        json!({"version": n, "id": n, "format": "avro", "schema": schema.to_string()})
    };
    let large = json!({"name": "large-value", "versions": Value::from_iter((1..=25).map(|n| version(n, 200_000)))});
    let small =
        (100..350).map(|n| json!({"name": format!("t{n}-value"), "versions": [version(n, 1)]}));
    api.shell.apply(&json!({"subjects": Value::from_iter(small.chain([large]))}).to_string());
    assert_eq!(items(&api.get("/v1/schema-registry/schemas")).count(), 275);
    let exported = api.shell.ok("export", "");
    assert_eq!(exported.matches("format: avro").count(), 275);
    assert!(api.shell.ok("apply -f - --dry-run", &exported).contains("create 0, update 0"));
}

#[test]
fn the_code_for_a_topic_publishes_in_the_format_of_the_topic() {
    let (_server, api) = start();
    let format = json!({"protobuf": "syntax = 'proto3'; message A {} message B { int32 id = 1; }", "message": "B"});
    api.shell
        .apply(&json!({"channels": [{"channel": "topic:orders", "format": format}]}).to_string());
    let generate = |framing: Value| {
        api.call("POST", "/v1/topics/orders/code", &json!({"language": "go", "framing": framing})).1
    };
    assert!(generate(Value::Null)["error"].to_string().contains("--framing"));
    for framing in ["none", "confluent"] {
        let code = generate(framing.into());
        let query = code["files"][0]["content"]
            .as_str()
            .unwrap()
            .split('"')
            .find(|it| it.starts_with("schemaId"));
        let publish = |data| {
            api.call("POST", &format!("/v1/topics/orders/publish?{}", query.unwrap()), &data).0
        };
        assert_eq!([json!({"id": 7}), json!({"other": 7})].map(publish), [200, 400]);
        let receive = |query: &str| {
            api.call("POST", &format!("/v1/groups/{query}&topic=orders"), &Value::Null).1["messages"][0]["body"].clone()
        };
        becomes(r#"{"id":7}"#, || receive("json/receive?decode=true"));
        if framing == "none" {
            becomes("\u{8}\u{7}", || receive("bytes/receive?decode=false"));
        }
    }
}

const WITH_DECODING: &str =
    r#"subjects: [{name: orders-value, format: avro, schema: '"int"', decoding: {framing: none}}]"#;

#[test]
fn a_file_does_not_remove_a_format_unseen() {
    let (_server, api) = start();
    let declaration = "channels: [{channel: 'topic:orders', description: x}]";
    let both = format!("{WITH_DECODING}\n{declaration}");
    api.shell.fails("apply -f -", &both, &["would remove the `decoding`"]);

    api.shell.apply(WITH_DECODING);
    let plan = printed(&api.shell.run("apply -f - --dry-run", declaration));
    assert!(plan.contains("format"), "{plan}");

    ok(&api, "apply -f - --prune --yes", &format!("{WITH_DECODING}\nchannels: []"));
    assert_eq!(versions(&api, "orders-value"), ["1"]);
}

#[test]
fn a_bus_over_the_topic_of_another_team_cannot_remove_its_format() {
    let first = ("initAuthenticationUser", r#"{"username":"root","password":"secret"}"#);
    let (_server, shell) = integration_tests::shell::start(&[("auth.enabled", "true"), first]);
    let root = shell.signed_in("root", "secret");
    root.ok("user create ads", "secret");
    root.apply("roles: [{name: ads, base: admin, names: ['ads-*'], users: [ads]}]");
    root.apply(&format!(
        "topics: [{{name: orders}}]\nbuses: [{{name: ads-view, topic: orders}}]\n{WITH_DECODING}"
    ));
    let before = root.ok("export", "");

    let ads = integration_tests::shell::Shell { user: Some(("ads", "secret")), ..root };
    let declaration = "channels: [{channel: 'bus:ads-view', description: x}]";
    ads.fails("apply -f -", declaration, &["Topic:orders"]);
    assert_eq!(root.ok("export", ""), before);
}
