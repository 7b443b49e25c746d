//! The partition of a key, the search for a key, and the way of a deletion.

use std::collections::BTreeSet;

use bytes::Bytes;
use integration_tests::cluster::wait_until;
use integration_tests::demo::master_address_of;
use integration_tests::wire::Wire;
use protocol::kafka::batch::Record;
use protocol::kafka::partition_of;
use protocol::request::RequestCode;
use serde_json::{Value, json};

use crate::client::{Client, plain, record, retry};
use crate::setup::Site;

const COMPACT: &[(&str, &str)] = &[("cleanup.policy", "compact")];

fn keyed(key: &[u8], value: Option<&str>) -> Record {
    let value = value.map(|value| Bytes::from(value.to_owned()));
    Record { key: Some(Bytes::copy_from_slice(key)), value, ..record("") }
}

fn flow(name: &str, source: &str, steps: &Value, targets: &Value) -> String {
    let source = json!({"type": "rocketmq", "config": {"topic": source, "start": "earliest"}});
    let flow = json!({"name": name, "source": source, "steps": steps, "targets": targets});
    json!({"flows": [flow]}).to_string()
}

fn target(name: &str, config: &Value) -> Value {
    json!({"name": name, "type": "rocketmq", "config": config})
}

/// Waits until a topic has `count` records, and returns each with its partition.
fn read(client: &mut Client, topic: &str, partitions: i32, count: usize) -> Vec<(i32, Record)> {
    wait_until(topic, || {
        let mut all = Vec::new();
        for partition in 0..partitions {
            let records = retry(|| client.read(topic, partition, 0));
            all.extend(records.into_iter().map(|record| (partition, record)));
        }
        (all.len() >= count).then_some(all)
    })
}

#[track_caller]
fn assert_placed(records: &[(i32, Record)], partitions: i32) {
    for (partition, record) in records {
        let key = record.key.as_deref().unwrap();
        assert_eq!(*partition, partition_of(key, partitions), "{:?}", &key[..key.len().min(20)]);
    }
}

fn awkward_keys() -> Vec<Vec<u8>> {
    let texts = (0..8).map(|number| format!("New York {number}").into_bytes());
    let long = (0..3).map(|number| vec![b'a' + number; 9000]);
    texts.chain(long).chain([7, 8].map(|number: i32| number.to_be_bytes().to_vec())).collect()
}

fn keyed_lines() -> String {
    (0..12).map(|number| format!("key-{number}=value\n")).collect()
}

#[test]
fn a_flow_places_keys_as_javas_producer_does_on_every_broker_group() {
    let site = Site::cluster(2, 1);
    let mut client = site.client();
    retry(|| client.create("in", 1, &[]));
    retry(|| client.create("moved", 4, &[]));
    retry(|| client.create("remote", 5, &[]));
    retry(|| client.create("table", 5, COMPACT));
    retry(|| client.grow("moved", 5));
    for (queue, broker) in [(1, "broker-0"), (2, "broker-1"), (3, "broker-0"), (4, "broker-1")] {
        // The topic is on one of the groups, so half of these commands have nothing to do.
        site.shell.run(&format!("topic move moved --queue {queue} --to-broker {broker} --yes"), "");
    }
    site.shell.ok("topic create shop.out --queues 3", "");

    let records = Vec::from_iter(awkward_keys().iter().map(|key| keyed(key, Some("1"))));
    retry(|| client.produce("in", 0, plain(&records)));
    let nameserver = site.shell.nameserver.to_string();
    let targets = json!([
        target("a", &json!({"topic": "moved"})),
        target("b", &json!({"topic": "shop.out"})),
        target("c", &json!({"topic": "table"})),
        target("d", &json!({"topic": "remote", "nameserver": nameserver})),
    ]);
    site.shell.apply(&flow("copy", "in", &json!([]), &targets));

    for (topic, partitions) in [("moved", 5), ("shop.out", 6), ("table", 5), ("remote", 5)] {
        assert_placed(&read(&mut client, topic, partitions, records.len()), partitions);
    }
}

#[test]
fn a_deletion_goes_to_the_partition_that_has_its_key() {
    let site = Site::standalone(&[]);
    let mut client = site.client();
    retry(|| client.create("prices", 3, COMPACT));
    // librdkafka has another hash than Java's producer.
    let elsewhere = |key: &str| (partition_of(key.as_bytes(), 3) + 1) % 3;
    let import = |message: Value| {
        let mut curl = std::process::Command::new("curl");
        curl.args([
            "-sf",
            "-H",
            "content-type: application/json",
            "-d",
            &json!([message]).to_string(),
        ]);
        let url = format!("http://{}/v1/topics/prices/messages", site.shell.proxy);
        assert!(curl.arg(url).output().unwrap().status.success());
    };

    for key in ["by-command", "by-http", "named"] {
        let partition = elsewhere(key);
        let record = plain(&[keyed(key.as_bytes(), Some("1"))]);
        let offset = retry(|| client.produce("prices", partition, record.clone()));
        match key {
            "by-command" => drop(site.shell.ok("pub prices -k by-command --tombstone", "")),
            "by-http" => import(json!({"keys": [key], "tombstone": true})),
            _ => import(json!({"keys": [key], "body": "2", "partition": partition})),
        }
        assert_eq!(client.offset("prices", partition, -1), Ok(offset + 2), "{key}");
    }
}

#[test]
fn pub_places_keys_by_partition_only_in_topics_made_for_kafka() {
    let site = Site::standalone(&[]);
    let shell = site.shell;
    let mut client = site.client();
    retry(|| client.create("accounts", 3, &[]));
    retry(|| client.grow("accounts", 6));
    shell.ok("topic create shop.orders --queues 6", "");
    shell.ok("topic create shop.prices --queues 6 --attribute cleanup.policy=COMPACTION", "");

    for (topic, partitions) in
        [("accounts", 6), ("shop.orders", 6), ("shop.prices", 6), ("shop.new", 4)]
    {
        shell.ok(&format!("pub {topic} --key-separator ="), &keyed_lines());
        assert_placed(&read(&mut client, topic, partitions, 12), partitions);
    }

    shell.ok("pub accounts --input json", r#"{"keys": ["acct-7"], "queue": 1, "body": "named"}"#);
    assert_eq!(client.values("accounts", 1).last().unwrap(), "named");

    shell.ok("topic create orders --queues 6", "");
    retry(|| client.leaders("orders"));
    shell.ok("pub orders --key-separator = --order-by-key", &keyed_lines());
    for (partition, record) in read(&mut client, "orders", 6, 12) {
        let key = std::str::from_utf8(record.key.as_deref().unwrap()).unwrap();
        let hash = protocol::record::JavaHash::default().with(key.as_bytes()).for_index();
        assert_eq!(partition as usize, hash as usize % 6);
    }
}

#[test]
fn both_http_routes_and_a_rule_place_keys_by_partition() {
    let site = Site::standalone(&[]);
    let shell = site.shell;
    let mut client = site.client();
    retry(|| client.create("accounts", 6, &[]));
    let post = |path: &str, body: &str| {
        let url = format!("http://{}/v1/{path}", shell.proxy);
        let form = if path.starts_with("buses") { "cloudevents+json" } else { "json" };
        let header = format!("Content-Type: application/{form}");
        let arguments = ["-sf", "-H", &header, "-d", body, &url];
        let answer = std::process::Command::new("curl").args(arguments).output().unwrap();
        assert!(answer.status.success(), "{path}");
    };
    let targets = json!([target("t", &json!({"topic": "accounts", "keys": "by rule"}))]);
    let rule = json!({"bus": "shop", "name": "r", "targets": targets});
    shell.apply(&json!({"buses": [{"name": "shop"}], "rules": [rule]}).to_string());

    for number in 0..6 {
        post(&format!("topics/accounts/publish?key=a{number}"), "1");
        let message = json!([{"keys": [format!("b{number}")], "body": "1"}]);
        post("topics/accounts/messages", &message.to_string());
        let event = json!({"specversion": "1.0", "id": format!("{number}"), "source": "/s", "type": "t", "data": 1});
        post("buses/shop/events", &event.to_string());
    }
    assert_placed(&read(&mut client, "accounts", 6, 18), 6);
}

#[test]
fn a_key_waits_while_its_partition_is_down() {
    let mut site = Site::cluster(2, 1);
    let mut client = site.client();
    retry(|| client.create("in", 1, &[]));
    site.shell.run("topic move in --queue 0 --to-broker broker-0 --yes", "");
    site.shell.ok("topic create shop.out --queues 2", "");
    let targets = json!([target("out", &json!({"topic": "shop.out"}))]);
    site.shell.apply(&flow("copy", "in", &json!([]), &targets));
    let records = Vec::from_iter(awkward_keys().iter().map(|key| keyed(key, Some("1"))));
    retry(|| client.produce("in", 0, plain(&records)));
    read(&mut client, "shop.out", 4, records.len());

    site.brokers[1].kill();
    wait_until("the outage", || client.leaders("shop.out").is_ok_and(|up| up.contains(&false)));
    retry(|| client.produce("in", 0, plain(&records)));
    let key =
        (0..).map(|number| format!("k{number}")).find(|key| partition_of(key.as_bytes(), 4) > 1);
    site.shell.fails(&format!("pub shop.out -k {} 1", key.unwrap()), "", &["no master"]);

    site.brokers[1] = site.start_broker(1);
    let written = read(&mut client, "shop.out", 4, 2 * records.len());
    assert_eq!(written.len(), 2 * records.len());
    assert_placed(&written, 4);
}

#[test]
fn a_key_is_refused_while_a_group_is_down_before_a_kafka_client_has_used_its_topic() {
    let mut site = Site::cluster(2, 1);
    site.shell.ok("topic create shop.out --queues 2", "");
    let key =
        (0..).map(|number| format!("k{number}")).find(|key| partition_of(key.as_bytes(), 4) > 1);
    let key = key.unwrap();
    let url = format!("http://{}/v1/topics/shop.out/publish", site.shell.proxy);
    let post = |query: &str| {
        let arguments = ["-sf", "--noproxy", "*", "-d", "1", &format!("{url}{query}")];
        std::process::Command::new("curl").args(arguments).output().unwrap().status.success()
    };
    // Only a master that has heard of the other group can miss it.
    let first = master_address_of(site.shell.nameserver, "broker-0").unwrap();
    let mut first = Wire::connect(first).unwrap();
    wait_until("the list", || {
        let known = first.ask_plain(RequestCode::GetKnownGroups, Vec::new()).unwrap();
        String::from_utf8(known).unwrap().contains("broker-1")
    });

    site.brokers[1].kill();
    wait_until("the outage", || master_address_of(site.shell.nameserver, "broker-1").is_err());
    site.shell.fails(&format!("pub shop.out -k {key} 1"), "", &["broker-1", "no master"]);
    assert!(!post(&format!("?key={key}")));
    site.shell.ok("pub shop.out without-key", "");

    site.brokers[1] = site.start_broker(1);
    site.shell.ok(&format!("pub shop.out -k {key} 1"), "");
    wait_until("the route", || post(&format!("?key={key}")));
    let mut written = read(&mut site.client(), "shop.out", 4, 3);
    written.retain(|(_, record)| record.key.is_some());
    assert_placed(&written, 4);
}

#[test]
fn the_newest_record_of_a_key_decides_in_whichever_partition_it_is() {
    let site = Site::standalone(&[]);
    let shell = site.shell;
    let mut client = site.client();
    retry(|| client.create("prices", 4, COMPACT));
    retry(|| client.create("orders", 1, &[]));
    retry(|| client.create("priced", 1, &[]));
    let steps =
        json!([{"lookup": {"topic": "prices", "key": "$.data.item", "into": "$.data.price"}}]);
    shell.apply(&flow("f", "orders", &steps, &json!([target("out", &json!({"topic": "priced"}))])));

    for (index, (partition, value)) in
        [(3, Some("1")), (0, Some("2")), (2, None), (1, Some("4"))].into_iter().enumerate()
    {
        retry(|| client.produce("prices", partition, plain(&[keyed(b"tea", value)])));
        let found = shell.run("message value prices tea -o json", "");
        let found = serde_json::from_slice::<Value>(&found.stdout).unwrap_or_default();
        assert_eq!(found[0]["body"].as_str(), value);

        shell.publish("orders", [json!({"item": "tea"})]);
        let priced: Value =
            serde_json::from_str(&shell.wait_for("priced", index + 1)[index]).unwrap();
        assert_eq!(priced["price"].as_i64(), value.map(|value| value.parse().unwrap()));
    }
}

#[test]
fn a_search_finds_a_key_with_blanks_as_one_key() {
    let site = Site::standalone(&[]);
    let mut client = site.client();
    retry(|| client.create("visits", 1, &[]));
    let records = ["New York", "York", "Old York"].map(|key| keyed(key.as_bytes(), Some(key)));
    retry(|| client.produce("visits", 0, plain(&records)));

    let runtime = tokio::runtime::Runtime::new().unwrap();
    let _guard = runtime.enter();
    let admin = admin::Admin::new(&[site.shell.nameserver.to_string()], None, None).unwrap();
    for key in ["New York", "York"] {
        let found = admin.find_messages("visits", admin::search::Selector::Key(key), 10);
        let bodies = runtime.block_on(found).unwrap().into_iter().map(|message| message.body);
        assert_eq!(Vec::from_iter(bodies), [key]);
    }
}

/// The delete event of a row with the key `{"id":1}` and its tombstone, as a database source writes them to a topic.
fn deleted_row(table: &'static str) -> [Record; 2] {
    let event = |id: String, kind: &'static str, value: Option<&str>| {
        let headers = [
            ("CE_specversion", "1.0".into()),
            ("CE_id", id),
            ("CE_source", "/db".into()),
            ("CE_type", kind.into()),
        ];
        let headers = headers
            .map(|(name, value): (&str, String)| (name.to_owned().into(), Some(value.into())));
        Record { headers: headers.into(), ..keyed(br#"{"id":1}"#, value) }
    };
    let data = json!({"op": "d", "source": {"table": table}}).to_string();
    [
        event(table.to_owned(), "postgres.delete", Some(&data)),
        event(format!("{table}-tombstone"), "postgres.tombstone", None),
    ]
}

#[test]
fn a_tombstone_goes_only_where_its_delete_event_has_gone() {
    let site = Site::standalone(&[]);
    let mut client = site.client();
    retry(|| client.create("changes", 1, &[]));
    let topics = ["db-users", "db-orders", "far-users", "far-orders", "users", "others"];
    for topic in topics {
        retry(|| client.create(topic, 3, if topic == "users" { COMPACT } else { &[] }));
    }
    for table in ["users", "orders"] {
        retry(|| client.produce("changes", 0, plain(&deleted_row(table))));
    }

    let nameserver = site.shell.nameserver.to_string();
    let mut targets = json!([
        target("a", &json!({"topic": "db-${$.table}"})),
        target("b", &json!({"topic": "far-${$.data.source.table}", "nameserver": nameserver})),
        target("c", &json!({"topic": "users"})),
        target("d", &json!({"topic": "others"})),
    ]);
    targets[2]["when"] = json!({"expr": "$.data.source.table = 'users'"});
    targets[3]["when"] = json!("otherwise");
    let steps = json!([{"set": {"table": "$.data.source.table"}}]);
    site.shell.apply(&flow("f", "changes", &steps, &targets));
    let status = site.shell.wait_for_status("f", |status| status["written"] == 12);
    assert_eq!(status["dead"], 0);

    for topic in topics {
        let written = read(&mut client, topic, 3, 2);
        let is_null = Vec::from_iter(written.iter().map(|(_, record)| record.value.is_none()));
        assert_eq!(is_null, [false, true], "{topic}");
        let keys = BTreeSet::from_iter(written.iter().map(|(_, record)| record.key.as_deref()));
        assert_eq!(keys, [Some(&br#"{"id":1}"#[..])].into());
        assert_placed(&written, 3);
    }
}

#[test]
fn a_tombstone_that_a_function_replaces_is_not_written_too() {
    let site = Site::standalone(&[]);
    let mut client = site.client();
    retry(|| client.create("changes", 1, &[]));
    retry(|| client.create("types", 1, &[]));
    for table in ["users", "orders"] {
        retry(|| client.produce("changes", 0, plain(&deleted_row(table))));
    }

    let js = "export default e => ({...e, datacontenttype: 'application/json', data: [e.type]})";
    let targets = json!([target("out", &json!({"topic": "types"}))]);
    site.shell.apply(&flow("f", "changes", &json!([{"js": js}]), &targets));

    let expected = [r#"["postgres.delete"]"#, r#"["postgres.tombstone"]"#].repeat(2);
    assert_eq!(site.shell.wait_for("types", 4), expected);
}

#[test]
fn a_missing_value_in_a_computed_topic_makes_a_dead_letter_and_no_topic() {
    let site = Site::standalone(&[]);
    let mut client = site.client();
    retry(|| client.create("customers", 1, &[]));
    let values = [None, Some("{}"), Some(r#"{"region":null}"#), Some(r#"{"region":"eu"}"#)];
    retry(|| client.produce("customers", 0, plain(&values.map(|value| keyed(b"7", value)))));

    let targets = json!([target("out", &json!({"topic": "customers-${$.data.region}"}))]);
    site.shell.apply(&flow("f", "customers", &json!([]), &targets));
    site.shell.wait_for_status("f", |status| status["written"] == 1 && status["dead"] == 3);

    let mut topics = client.list();
    topics.retain(|topic| topic.starts_with("customers-"));
    assert_eq!(topics, ["customers-eu"]);
}
