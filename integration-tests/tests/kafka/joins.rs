//! Joins of Kafka's topics: sides that another flow writes, and keys that are not text.

use bytes::Bytes;
use integration_tests::cluster::wait_until;
use integration_tests::shell::printed;
use protocol::kafka::batch::Record;
use serde_json::{Value, json};

use crate::client::{Client, plain, record, retry};
use crate::decoding::call;
use crate::setup::Site;

const JOINED: &str = r#"{"film":7,"row":{"title":"Seven"}}"#;

fn create(client: &mut Client, topic: &str, key: &[u8], value: &str) {
    let keyed = Record { key: Some(Bytes::copy_from_slice(key)), ..record(value) };
    retry(|| client.create(topic, 1, &[]));
    retry(|| client.produce(topic, 0, plain(std::slice::from_ref(&keyed))));
}

/// Saves a flow that writes to the topic with its own name, and returns the output of the command.
fn apply(site: &Site, name: &str, topics: &[&str], steps: &Value) -> String {
    let flow = json!({
        "name": name,
        "partitions": 1,
        "source": {"type": "rocketmq", "config": {"topic": topics, "start": "earliest"}},
        "time": {"idle": "500ms"},
        "steps": steps,
        "targets": [{"name": "out", "type": "rocketmq", "config": {"topic": name}}],
    });
    let output = site.shell.run("apply -f -", &json!({"flows": [flow]}).to_string());
    assert!(output.status.success(), "{}", printed(&output));
    printed(&output)
}

fn join(left: &Value, right: &Value) -> Value {
    json!({"join": {"left": left, "right": right, "into": "$.data.row"}})
}

#[test]
fn a_side_reads_the_topic_that_another_flow_writes() {
    let site = Site::standalone(&[]);
    let mut client = site.client();
    create(&mut client, "shop.films", b"7", r#"{"title":"Seven"}"#);
    create(&mut client, "raw", b"a", r#"{"film":7,"noise":1}"#);
    apply(&site, "clean", &["raw"], &json!([{"map": {"film": "$.data.film"}}]));
    site.shell.wait_for("clean", 1);

    let right = json!({"topic": "shop.films", "key": "$.keys"});
    let by_topic = join(&json!({"topic": "clean", "key": "$.data.film"}), &right);
    let pattern = json!({"when": {"pattern": {"source": ["/topics/clean"]}}, "key": "$.data.film"});
    for (name, steps) in [
        ("by-topic", json!([by_topic])),
        ("after-dedupe", json!([{"dedupe": {}}, by_topic])),
        ("by-source", json!([join(&pattern, &json!({"key": "$.keys"}))])),
    ] {
        assert!(!apply(&site, name, &["clean", "shop.films"], &steps).contains("warning"));
        assert_eq!(site.shell.wait_for(name, 1), [JOINED], "{name}");

        let preview = site.shell.json(&format!("flow test --stored {name}"));
        assert_eq!(
            preview[0]["targets"][0]["events"][0]["data"]["row"]["title"], "Seven",
            "{name}"
        );
    }
}

#[test]
fn a_join_decodes_avro_and_integer_keys_or_says_what_it_needs() {
    let site = Site::standalone(&[]);
    let shell = site.shell;
    let mut client = site.client();
    let schema =
        json!({"type": "record", "name": "Key", "fields": [{"name": "id", "type": "int"}]});
    let path = "schema-registry/subjects/avro.films-key/versions";
    let registered = call(&site, path, Some(json!({"schema": schema.to_string()}).to_string()));
    let id = u32::try_from(registered["id"].as_u64().unwrap()).unwrap();

    let row = r#"{"title":"Seven"}"#;
    create(&mut client, "avro.films", &[&[0][..], &id.to_be_bytes(), &[14]].concat(), row);
    create(&mut client, "int.films", &7_i32.to_be_bytes(), row);
    create(&mut client, "ratings", b"7", r#"{"film":7}"#);

    let save = |name: &str, topic: &str, left_key: Value, format: Value| {
        let left = json!({"topic": "ratings", "key": left_key});
        let right = json!({"key": "$.keys", "keyFormat": format});
        apply(&site, name, &["ratings", topic], &json!([join(&left, &right)]))
    };
    save("avro", "avro.films", json!({"id": "$.data.film"}), Value::Null);
    save("int", "int.films", "$.data.film".into(), "int32".into());
    for name in ["avro", "int"] {
        assert_eq!(shell.wait_for(name, 1), [JOINED], "{name}");
    }

    for (name, topic, reason) in [
        ("no-fields", "avro.films", "as a mapping"),
        ("no-format", "int.films", "`right.keyFormat`"),
    ] {
        save(name, topic, "$.data.film".into(), Value::Null);
        let dead = wait_until("a dead letter", || {
            shell.json(&format!("dead list --flow {name}")).get(0).cloned()
        });
        assert!(dead["reason"].as_str().unwrap().contains(reason), "{dead}");
    }

    let output = save("stored", "int.films", "$.keys".into(), Value::Null);
    assert!(
        output.contains("`ratings` is text, and a key of `int.films` is 4 bytes long"),
        "{output}"
    );
}

#[test]
fn the_result_of_a_window_has_the_binary_key_of_its_records() {
    let site = Site::standalone(&[]);
    let mut client = site.client();
    let key = 7_i32.to_be_bytes();
    create(&mut client, "ratings", &key, "{}");

    for (name, count) in [("batch", json!(1)), ("total", Value::Null)] {
        retry(|| client.create(name, 1, &[]));
        let window = json!({"key": "$.keys", "count": count, "fields": {"ratings": "count"}});
        apply(&site, name, &["ratings"], &json!([{"window": window}]));

        let result = wait_until("a result", || retry(|| client.read(name, 0, 0)).pop());
        assert_eq!(result.key.as_deref(), Some(&key[..]), "{name}");
    }
}

fn create_table(client: &mut Client, topic: &str, key: &[u8]) {
    let row = Record { key: Some(Bytes::copy_from_slice(key)), ..record(r#"{"title":"Seven"}"#) };
    retry(|| client.create(topic, 1, &[("cleanup.policy", "compact")]));
    retry(|| client.produce(topic, 0, plain(std::slice::from_ref(&row))));
}

#[test]
fn a_lookup_finds_avro_and_integer_keys_or_says_what_it_needs() {
    let site = Site::standalone(&[]);
    let shell = site.shell;
    let mut client = site.client();
    let schema =
        json!({"type": "record", "name": "Key", "fields": [{"name": "id", "type": "int"}]});
    let path = "schema-registry/subjects/avro.films-key/versions";
    let registered = call(&site, path, Some(json!({"schema": schema.to_string()}).to_string()));
    let id = u32::try_from(registered["id"].as_u64().unwrap()).unwrap();

    create_table(&mut client, "avro.films", &[&[0][..], &id.to_be_bytes(), &[14]].concat());
    create_table(&mut client, "int.films", &7_i32.to_be_bytes());
    create_table(&mut client, "long.films", &7_i64.to_be_bytes());
    create(&mut client, "ratings", b"7", r#"{"film":7}"#);

    let save = |name: &str, topic: &str, key: Value, format: &str| {
        let lookup = json!({"topic": topic, "key": key, "keyFormat": format, "into": "$.data.row"});
        apply(&site, name, &["ratings"], &json!([{"lookup": lookup}]));
    };
    save("avro", "avro.films", json!({"id": "$.data.film"}), "auto");
    save("from-text", "avro.films", json!({"id": "$.keys"}), "auto");
    save("int", "int.films", "$.data.film".into(), "int32");
    save("long", "long.films", "$.data.film".into(), "int64");
    for name in ["avro", "from-text", "int", "long"] {
        assert_eq!(shell.wait_for(name, 1), [JOINED], "{name}");
    }
    save("absent", "avro.films", json!({"id": 8}), "auto");
    assert_eq!(shell.wait_for("absent", 1), [r#"{"film":7}"#]);

    for (name, topic, format, reason) in [
        ("no-fields", "avro.films", "auto", "as a mapping"),
        ("no-format", "long.films", "auto", "set `keyFormat`"),
        ("wrong-format", "int.films", "int64", "check `keyFormat`"),
    ] {
        save(name, topic, "$.data.film".into(), format);
        let dead = wait_until("a dead letter", || {
            shell.json(&format!("dead list --flow {name}")).get(0).cloned()
        });
        assert!(dead["reason"].as_str().unwrap().contains(reason), "{dead}");
    }
}

#[test]
fn the_copy_of_a_table_warns_of_a_missing_target_topic() {
    let site = Site::standalone(&[]);
    create_table(&mut site.client(), "shop.films", b"7");
    let command = |topic: &str| {
        format!(
            "topic create {topic} --queues 1 --attribute cleanup.policy=COMPACTION \
             --attribute key.partitioner=murmur2"
        )
    };

    let output = apply(&site, "expiring", &["shop.films"], &json!([]));
    assert!(output.contains(&format!("`ferromq {}`", command("expiring"))), "{output}");

    let created = site.shell.run(&command("kept"), "");
    assert!(created.status.success(), "{}", printed(&created));
    let output = apply(&site, "kept", &["shop.films"], &json!([]));
    assert!(!output.contains("warning"), "{output}");
}
