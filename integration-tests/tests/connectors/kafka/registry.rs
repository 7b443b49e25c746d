//! Keys and values with the schemas of an outside registry, which is a second FerroMQ.

use std::process::Command;
use std::time::Duration;

use integration_tests::link::Link;
use serde_json::{Value, json};

use super::server::{Kafka, expect, flow, import, save};
use crate::support::Cluster;

fn register(cluster: &Cluster, subject: &str, id: u32, schema: &Value, references: &Value) {
    let version =
        json!({"schema": schema.to_string(), "id": id, "version": 1, "references": references});
    for (method, path, body) in [
        ("PUT", format!("mode/{subject}"), json!({"mode": "IMPORT"})),
        ("POST", format!("subjects/{subject}/versions"), version),
    ] {
        let url = format!("http://{}/v1/schema-registry/{path}", cluster.proxy);
        let mut curl = Command::new("curl");
        curl.args([
            "-sSf",
            "-X",
            method,
            "-H",
            "content-type: application/json",
            "-d",
            &body.to_string(),
            &url,
        ]);
        let output = curl.args(["-u", "boss:open-sesame"]).output().unwrap();
        assert!(output.status.success(), "{output:?}");
    }
}

fn record(name: &str, field: &str, kind: &str) -> Value {
    json!({"type": "record", "name": name, "fields": [{"name": field, "type": kind}]})
}

#[test]
#[ignore = "needs Kafka"]
fn records_are_decoded_and_encoded_with_an_outside_registry() {
    let server = Kafka::shared();
    let cluster = Cluster::start();
    let user = r#"{"username":"boss","password":"open-sesame"}"#;
    let outside =
        Cluster::standalone(&[("auth.enabled", "true"), ("initAuthenticationUser", user)]);
    outside.signed_in("boss", "open-sesame");
    cluster.apply(
        "connections: [{name: boss, auth: {type: basic, username: boss, password: open-sesame}}]",
    );
    let link = Link::transparent(outside.proxy, Duration::ZERO).unwrap();
    let none = json!([]);
    let item = json!([{"name": "Item", "subject": "shop/item", "version": 1}]);
    register(&outside, "shop%2Fitem", 1, &record("Item", "n", "int"), &none);
    register(&outside, "avro-value", 2, &record("Order", "item", "Item"), &item);
    register(&outside, "avro-key", 3, &json!("string"), &none);
    register(&cluster, "ours-value", 4, &record("Ours", "wrong", "int"), &none);
    let key = "\0\0\0\0\x03\x02k";
    server.client.create("avro", 1, &json!({}));
    server.client.create("avro-copy", 1, &json!({}));
    server.client.write(
        "avro",
        &["\0\0\0\0\x04\x06", "\0\0\0\0\x02\x04"].map(|it| json!({"key": key, "value": it})),
    );
    let url = format!("http://{}/v1/schema-registry", link.address);
    let source = server.end(json!({"topic": "avro", "start": "earliest", "registry": url,
        "registryConnection": "boss", "decodeKeys": true}));
    link.cut();
    import(&cluster, "avro", &source);
    cluster.wait_for_reason("avro", "schema registry");
    link.heal();
    expect(&cluster, "avro", &[r#"{"item":{"n":2}}"#]);
    assert!(
        cluster.json("dead list --flow avro")[0]["reason"].to_string().contains("schemas/ids/4")
    );
    register(&outside, "late-value", 4, &record("Late", "late", "int"), &none);
    cluster.ok("dead redrive --flow avro", "");
    expect(&cluster, "avro", &[r#"{"item":{"n":2}}"#, r#"{"late":3}"#]);

    server.client.write("avro", &[json!({"key": key})]);
    let target = json!({"topic": "avro-copy", "registry": url,
        "registryConnection": "boss", "keySubject": "avro-key", "valueSubject": "copy-value"});
    save(&cluster, &flow("copy", &source, &server.end(target)));
    cluster.wait_for_reason("copy", "copy-value");
    cluster.fails("flow test --connections copy", "", &["copy-value"]);
    register(&outside, "copy-value", 5, &record("Copy", "item", "Item"), &item);
    let copied = cluster.wait("copy", "the copy", || {
        Some(server.client.read("avro-copy")).filter(|it| it.len() >= 2)
    });
    let pairs: Value = copied.iter().map(|it| json!([it["key"], it["value"]])).collect();
    assert_eq!(pairs, json!([[key, "\0\0\0\0\x05\x04"], [key, null]]));
    cluster.wait("copy", "a dead letter", || {
        cluster.json("dead list --flow copy").to_string().contains("does not fit")
    });
}
