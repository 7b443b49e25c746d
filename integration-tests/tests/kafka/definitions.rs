//! Kafka's names and records in flows, rules, mirrors and SQL.

use bytes::Bytes;
use integration_tests::cluster::wait_until;
use integration_tests::shell::{Shell, printed};
use protocol::kafka::batch::Record;
use serde_json::{Value, json};

use crate::access::{secured, signed_in};
use crate::client::{Client, plain, record, retry};
use crate::groups::OUTSIDER;
use crate::setup::Site;

fn keyed(key: &[u8], value: &Value) -> Record {
    Record { key: Some(Bytes::copy_from_slice(key)), ..record(value) }
}

fn with_headers(headers: &[(&'static str, &'static str)], record: Record) -> Record {
    let headers = headers.iter().map(|(name, value)| ((*name).into(), Some((*value).into())));
    Record { headers: headers.collect(), ..record }
}

fn send(client: &mut Client, topic: &str, records: &[Record]) {
    retry(|| client.produce(topic, 0, plain(records)));
}

fn wait_for_records(client: &mut Client, topic: &str, count: usize) -> Vec<Record> {
    wait_until(topic, || Some(retry(|| client.read(topic, 0, 0))).filter(|all| all.len() >= count))
}

fn flow(name: &str, source: &str, steps: &Value, target: &str) -> String {
    let flow = json!({
        "name": name,
        "source": {"type": "rocketmq", "config": {"topic": source, "start": "earliest"}},
        "steps": steps,
        "targets": [{"name": "out", "type": "rocketmq", "config": {"topic": target}}],
    });
    json!({"flows": [flow]}).to_string()
}

/// The rows of a query as CSV, separated by semicolons.
fn sql(shell: Shell, query: &str) -> String {
    let table = shell.ok(&format!("sql - -o csv --proxy {}", shell.proxy), query);
    Vec::from_iter(table.lines().skip(1)).join(";")
}

#[test]
fn a_flow_reads_looks_up_and_creates_topics_by_their_kafka_names() {
    let site = Site::standalone(&[]);
    let shell = site.shell;
    let mut client = site.client();
    retry(|| client.create("shop.orders", 1, &[]));
    retry(|| client.create("shop.prices", 1, &[("cleanup.policy", "compact")]));
    send(&mut client, "shop.prices", &[keyed(b"tea", &json!(3))]);
    send(&mut client, "shop.orders", &[record(json!({"item": "tea", "table": "eu.orders"}))]);

    let steps = json!([
        {"filter": {"pattern": {"source": ["/topics/shop.orders"]}}},
        {"lookup": {"topic": "shop.prices", "key": "$.data.item", "into": "$.data.price"}},
    ]);
    shell.apply(&flow("f", "shop.orders", &steps, "db.${$.data.table}"));

    let result: Value = serde_json::from_str(&shell.wait_for("db%eu%orders", 1)[0]).unwrap();
    assert_eq!(result["price"], 3);
    wait_until("the Kafka name", || shell.ok("topic list", "").contains("db.eu.orders"));
    for line in ["flow test --connections f", "flow show f", "export"] {
        let text = shell.ok(line, "");
        assert!(text.contains("shop.prices") && !text.contains("shop%"), "{text}");
    }

    shell.apply(&flow("there", "a.in", &json!([]), "a.out"));
    let back = flow("back", "a%out", &json!([]), "a%in");
    shell.fails("apply -f -", &back, &["would read its own output"]);
    shell.wait_for_status("there", |status| status.to_string().contains("`a.in` does not exist"));
}

#[test]
fn the_group_of_a_flow_is_shown_under_its_kafka_name() {
    let site = Site::standalone(&[]);
    let shell = site.shell;
    shell.ok("topic create in", "");

    let mut file: Value = serde_json::from_str(&flow("f", "in", &json!([]), "out")).unwrap();
    file["flows"][0]["source"]["config"]["group"] = "shop.copier".into();
    shell.apply(&file.to_string());

    let groups = shell.ok("group list", "");
    assert!(groups.contains("shop.copier") && !groups.contains("shop%"), "{groups}");
}

#[test]
fn a_new_spelling_of_a_source_keeps_the_positions_and_the_state() {
    let site = Site::standalone(&[]);
    let shell = site.shell;
    let mut client = site.client();
    for topic in ["shop.orders", "shop.out"] {
        retry(|| client.create(topic, 1, &[]));
    }
    let steps = json!([{"dedupe": {"key": "$.data"}}, {"map": "$.source"}]);

    shell.apply(&flow("f", "shop%orders", &steps, "shop%out"));
    send(&mut client, "shop.orders", &[record(1)]);
    wait_for_records(&mut client, "shop.out", 1);

    shell.ok("flow pause f", "");
    shell.apply(&flow("f", "shop.orders", &steps, "shop.out"));
    shell.ok("flow resume f", "");
    send(&mut client, "shop.orders", &[record(1), record(2)]);
    wait_for_records(&mut client, "shop.out", 2);

    let sources = client.values("shop.out", 0).join(" ").replace('"', "");
    assert_eq!(sources, "/topics/shop%orders /topics/shop.orders");
}

#[test]
fn a_kafka_name_means_the_topic_of_a_bus_and_needs_the_permission_for_it() {
    let site = secured(&[]);
    let root = site.shell;
    retry(|| signed_in(&site, "root").create("shop.out", 1, &[]));
    root.ok("event bus create shop.events", "");
    root.publish("shop|events", ["first"]);
    root.ok("user create ann", "secret");
    root.ok(
        "user allow ann Flow:* Rule:* Bus:default Topic:shop.out Topic:shop%* Topic:hr%* --actions All",
        "",
    );
    root.ok("user deny ann Topic:hr%pay", "");

    let ann = Shell { user: Some(("ann", "secret")), ..root };
    let reading = |source: &str| flow("f", source, &json!([]), "shop.out");
    wait_until("Ann's permissions", || ann.run("apply -f -", &reading("hr.news")).status.success());
    ann.fails("apply -f -", &reading("hr.pay"), &["no permission"]);
    ann.fails("apply -f -", &flow("f", "hr.news", &json!([]), "hr.pay"), &["no permission"]);
    ann.fails("apply -f -", &reading("shop.events"), &["no permission"]);

    // The topic of a bus `shop.later` could be created after the definition is saved.
    ann.fails("rule create r --to-topic shop.later", "", &["no permission"]);
    ann.fails("apply -f -", &flow("f", "hr.news", &json!([]), "shop.later"), &["no permission"]);
    for topic in ["shop%later", "shop.out"] {
        ann.ok(&format!("rule create r --to-topic {topic}"), "");
    }

    let query = "SELECT text FROM topic('shop.events')";
    ann.fails(&format!("sql - --proxy {}", ann.proxy), query, &["no permission"]);

    assert_eq!(sql(root, query), "first");
    root.apply(&flow("g", "shop.events", &json!([]), "shop.out"));
    assert_eq!(root.wait_for("shop.out", 1), ["first"]);
}

#[test]
fn sql_finds_whole_keys_in_the_index_and_knows_the_partition() {
    let site = Site::standalone(&[]);
    let shell = site.shell;
    let mut client = site.client();
    // The index is not used for static topics, which Kafka's clients create.
    shell.ok("topic create shop.visits --queues 2", "");
    let long = "k".repeat(9000);
    let keys = ["New York", "New York", "New", " padded", &long];
    let mut records = Vec::from_iter(keys.map(|key| keyed(key.as_bytes(), &json!({"n": 1}))));
    records.push(Record { value: None, time_ms: 1234, ..keyed(long.as_bytes(), &json!(0)) });
    retry(|| client.produce("shop.visits", 1, plain(&records)));

    for (key, expected) in [("New York", "2,2"), ("New", "1,1"), (" padded", "1,1"), (&long, "2,1")]
    {
        let query = format!(
            "SELECT count(*), sum(body ->> 'n') FROM topic('shop.visits') WHERE key = '{key}'"
        );
        assert_eq!(sql(shell, &query), expected, "{key:.20}");
    }
    let query =
        "SELECT partition, timestamp_ms, text IS NULL FROM topic('shop.visits') WHERE tombstone";
    assert_eq!(sql(shell, query), "1,1234,1");
}

#[test]
fn a_mirror_selects_topics_and_groups_by_their_kafka_names() {
    let [source, target] = [(); 2].map(|()| Site::standalone(&[]));
    let mut from = source.client();
    for topic in ["shop.secret", "shop.orders", "hr.pay"] {
        retry(|| from.create(topic, 1, &[]));
        send(&mut from, topic, &[record(topic)]);
    }
    retry(|| from.commit(OUTSIDER, "shop.orders", 0, 1));

    let mirror = |line: &str| {
        printed(&target.shell.run(&format!("mirror {line} --proxy {}", target.shell.proxy), ""))
    };
    let sites = format!("--from-site a --from-nameserver {} --to-site b", source.shell.nameserver);
    let created = mirror(&format!("create m {sites} --topics shop.* --exclude-topics shop.secret"));
    let shown = mirror("show m");
    assert!(shown.contains("shop.*"), "{created} {shown}");

    assert_eq!(target.shell.wait_for("shop.orders", 1), ["shop.orders"]);
    assert_eq!(target.client().list(), ["shop.orders"]);
}

#[test]
fn cloud_events_of_kafka_producers_match_rules_and_reach_kafka_consumers() {
    let site = Site::standalone(&[]);
    let shell = site.shell;
    let mut client = site.client();
    for topic in ["shop.events", "shop.paid", "shop.keys", "shop.types"] {
        retry(|| client.create(topic, 1, &[]));
    }
    shell.ok("event bus create shop --topic shop.events", "");
    for (flags, topic) in [("", "shop.events"), (" -o json", "shop%events")] {
        let shown = shell.ok(&format!("event bus show shop{flags}"), "");
        assert!(shown.contains(topic), "{shown}");
    }

    let target =
        |config: Value| json!({"name": "t", "type": "rocketmq", "order": "key", "config": config});
    let rule = json!({"bus": "shop", "name": "paid", "pattern": {"type": ["order.paid"]},
        "targets": [target(json!({"topic": "shop.paid"}))]});
    let of_bus = json!({"name": "keys", "source": {"type": "bus", "config": {"bus": "shop", "start": "earliest"}},
        "steps": [{"filter": {"pattern": {"type": ["order.paid"]}}}, {"map": "$.id"}],
        "targets": [target(json!({"topic": "shop.keys"}))]});
    shell.apply(&json!({"rules": [rule], "flows": [of_bus]}).to_string());
    shell.apply(&flow("plain", "shop.events", &json!([{"map": "$.type"}]), "shop.types"));

    let headers = [
        ("ce_specversion", "1.0"),
        ("ce_id", "1"),
        ("region", "eu"),
        ("ce_source", "/shop"),
        ("ce_type", "order.paid"),
        ("content-type", "application/json"),
    ];
    let document = json!({"specversion": "1.0", "id": "2", "source": "/shop", "type": "order.paid", "data": 5});
    let sent = [
        with_headers(&headers, keyed(b"New York", &json!({"total": 5}))),
        with_headers(
            &[("content-type", "application/cloudevents+json; charset=UTF-8")],
            keyed(b"New York", &document),
        ),
        record("no event"),
    ];
    send(&mut client, "shop.events", &sent);

    let delivered = wait_for_records(&mut client, "shop.paid", 2);
    for (found, sent) in delivered.iter().zip(&sent) {
        let mut headers = found.headers.clone();
        headers.retain(|(name, _)| !name.starts_with(b"EB_"));
        assert_eq!((&found.key, &found.value, &headers), (&sent.key, &sent.value, &sent.headers));
    }
    let query =
        "SELECT id, attributes ->> 'partitionkey' FROM bus('shop') WHERE type = 'order.paid'";
    assert_eq!(sql(shell, query), "1,New York;2,New York");
    for id in ["1", "2"] {
        let shown = shell.ok(&format!("event show {id} --bus shop -o json"), "");
        let shown: Value = serde_json::from_str(&shown).unwrap();
        assert_eq!((&shown["event"]["id"], &shown["copies"]), (&json!(id), &json!(1)));
        assert_eq!(shown["rules"][0]["matches"], true);
    }

    assert_eq!(wait_for_records(&mut client, "shop.keys", 2).len(), 2);
    wait_for_records(&mut client, "shop.types", 3);
    assert!(client.values("shop.types", 0).iter().all(|kind| kind.contains("rocketmq.message")));

    shell.ok("event put --bus shop --type order.paid --source /cli 7", "");
    let found = wait_for_records(&mut client, "shop.paid", 3).remove(2);
    for (name, value) in
        [("ce_specversion", "1.0"), ("ce_type", "order.paid"), ("ce_source", "/cli")]
    {
        assert!(found.headers.contains(&(name.into(), Some(value.into()))), "{found:?}");
    }
    assert!(!found.headers.iter().any(|(name, _)| name.starts_with(b"CE_")), "{found:?}");
}
