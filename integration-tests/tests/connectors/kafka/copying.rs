//! Flows from Kafka to Kafka, whose output the Java client compares with their input.

use serde_json::{Value, json};

use super::client::records;
use super::server::{Kafka, flow, import, save};
use crate::support::Cluster;

/// The byte of a record batch whose lowest three bits name the codec.
const CODEC_BYTE: usize = 22;

/// Copies a topic into a new topic `NAME-copy`, and returns the records of the copy when it has `count`.
fn copy(
    server: &Kafka,
    cluster: &Cluster,
    name: &str,
    mut config: Value,
    count: usize,
) -> Vec<Value> {
    let copy = format!("{name}-copy");
    config["topic"] = copy.as_str().into();
    save(cluster, &flow(name, &server.source(name), &server.end(config)));
    cluster
        .wait(name, "the copy", || Some(server.client.read(&copy)).filter(|it| it.len() >= count))
}

fn create_both(server: &Kafka, name: &str, partitions: u32) {
    server.client.create(name, partitions, &json!({}));
    server.client.create(&format!("{name}-copy"), partitions, &json!({}));
}

#[test]
#[ignore = "needs Kafka"]
fn every_codec_is_read_and_written() {
    let server = Kafka::shared();
    let cluster = Cluster::start();
    // The long value spans several blocks of each codec.
    let long: String = (0..60_000).map(|number| number.to_string()).collect();
    let records = records((0..200).map(|number| format!("record {number}")).chain([long]));
    for (number, codec) in (1..).zip(["gzip", "snappy", "lz4", "zstd"]) {
        create_both(&server, codec, 1);
        let producer = json!({"compression.type": codec});
        server.client.call(
            &json!({"do": "write", "topic": codec, "producer": producer, "records": records}),
        );
        let copied = copy(&server, &cluster, codec, json!({"compression": codec}), records.len());
        assert!(copied == server.client.read(codec), "the copy with {codec} differs");
        for topic in [codec.to_owned(), format!("{codec}-copy")] {
            let log =
                std::fs::read(server.daemon.folder.join(&format!("data/{topic}-0/{:020}.log", 0)));
            assert_eq!(log.unwrap()[CODEC_BYTE] & 7, number, "{topic}");
        }
    }
}

#[test]
#[ignore = "needs Kafka"]
fn null_empty_and_binary_keys_values_and_headers_are_copied() {
    let server = Kafka::shared();
    let cluster = Cluster::start();
    let headers = json!([
        ["orderId", "7"],
        ["region", "eu"],
        ["region", "us"],
        ["null", null],
        ["empty", ""],
        ["bytes", "\u{ff}\u{1}\u{2}"],
        ["type", "mine"],
        ["DELAY", "3"],
        ["CE_id", "forged"],
        ["kafkatombstone", "true"],
        ["名", "x"],
        ["padded", " eu "],
        ["last", "z"],
    ]);
    let mut records = vec![json!({"key": "k", "value": "first", "time": 1500, "headers": headers})];
    let fields =
        [None, Some(""), Some("\0"), Some("\u{ff}\u{1}"), Some("base64:AA=="), Some(" a b ")];
    records.extend(
        fields.iter().flat_map(|key| fields.map(|value| json!({"key": key, "value": value}))),
    );
    create_both(&server, "fields", 1);
    server.client.write("fields", &records);
    let written = server.client.read("fields");
    assert_eq!(copy(&server, &cluster, "fields", json!({}), records.len()), written);

    // The same holds with a FerroMQ topic in between.
    import(&cluster, "between", &server.source("fields"));
    server.client.create("returned", 1, &json!({}));
    let source = json!({"type": "rocketmq", "config": {"topic": "between", "start": "earliest"}});
    save(&cluster, &flow("back", &source, &server.end(json!({"topic": "returned"}))));
    let returned = cluster.wait("back", "the records", || {
        Some(server.client.read("returned")).filter(|it| it.len() >= records.len())
    });
    assert_eq!(returned, written);
    let properties = &cluster.messages("between")[0]["properties"];
    let names = [
        "CE_type",
        "CE_subject",
        "CE_time",
        "CE_kafkaoffset",
        "CE_partitionkey",
        "CE_region",
        "orderId",
    ];
    let expected = ["kafka.record", "fields", "1970-01-01T00:00:01.5Z", "0", "k", "eu", "7"];
    assert_eq!(names.map(|name| &properties[name]), expected, "{properties}");
}

#[test]
#[ignore = "needs Kafka"]
fn keys_go_to_the_partitions_that_java_chooses_and_keep_their_order() {
    let server = Kafka::shared();
    let cluster = Cluster::start();
    let key = |number: usize| {
        "k\u{e9}\u{ff}".chars().cycle().take(number % 9).collect::<String>()
            + &(number % 50).to_string()
    };
    let records: Vec<Value> =
        (0..900).map(|it| json!({"key": key(it), "value": it.to_string()})).collect();
    create_both(&server, "keyed", 7);
    server.client.write("keyed", &records);
    let written = server.client.read("keyed");
    assert_eq!([&written[0]["partition"], &written[899]["partition"]], [0, 6]);
    assert!(
        copy(&server, &cluster, "keyed", json!({}), records.len()) == written,
        "the copy differs"
    );
}

#[test]
#[ignore = "needs Kafka"]
fn parameters_shape_the_record_and_a_refused_one_is_a_dead_letter() {
    let server = Kafka::shared();
    let cluster = Cluster::start();
    server.client.create("shaped", 1, &json!({}));
    server.client.create("shaped-copy", 2, &json!({"cleanup.policy": "compact"}));
    // A compacted topic refuses the record without a key.
    let values = [("a", "1", false), ("", "1", false), ("b", "x", false), ("c", "1", true)];
    let values = values.map(|(id, to, gone)| json!({"id": id, "to": to, "gone": gone}));
    server.client.write("shaped", &records(&values));
    let config = json!({
        "key": "$.data.id", "partition": "$.data.to", "tombstone": "$.data.gone", "body": "id ${$.data.id}",
        "header.origin": "shop", "cloudEvents": true,
    });
    let copied = copy(&server, &cluster, "shaped", config, 2);
    let fields: Vec<_> =
        copied.iter().map(|it| json!([it["partition"], it["key"], it["value"]])).collect();
    assert_eq!(fields, [json!([1, "a", "id a"]), json!([1, "c", null])]);
    for header in [
        json!(["origin", "shop"]),
        json!(["ce_specversion", "1.0"]),
        json!(["ce_type", "kafka.record"]),
    ] {
        assert!(copied[0]["headers"].as_array().unwrap().contains(&header), "{}", copied[0]);
    }
    let dead = cluster.wait("shaped", "two dead letters", || {
        Some(cluster.json("dead list --flow shaped")).filter(|it| it.as_array().unwrap().len() == 2)
    });
    let dead = dead.to_string();
    assert!(
        dead.contains("without key") && dead.contains("`partition` must be a number"),
        "{dead}"
    );
}

#[test]
#[ignore = "needs Kafka"]
fn a_change_keeps_debeziums_key_and_a_tombstone_has_a_null_value() {
    let server = Kafka::shared();
    let cluster = Cluster::start();
    server.client.create("users", 1, &json!({}));
    crate::support::send_changes(&cluster, server.end(json!({"topic": "users"})));
    let all = cluster.wait("changes", "the records", || {
        Some(server.client.read("users")).filter(|it| it.len() == 6)
    });
    let values = all.iter().filter(|it| it["key"] == r#"{"id":2}"#).map(|it| it["value"].is_null());
    assert_eq!(Vec::from_iter(values), [false, false, true]);
}

#[test]
#[ignore = "needs Kafka"]
fn a_record_of_nine_megabytes_is_copied() {
    let server = Kafka::shared();
    let cluster = Cluster::start();
    for topic in ["huge", "huge-copy"] {
        server.client.create(topic, 1, &json!({"max.message.bytes": 16 << 20}));
    }
    let values = ["1".to_owned(), "x".repeat(9 << 20), "3".to_owned()];
    let producer = json!({"max.request.size": "16000000"});
    let records = super::client::records(&values);
    server
        .client
        .call(&json!({"do": "write", "topic": "huge", "producer": producer, "records": records}));
    save(
        &cluster,
        &flow("huge", &server.source("huge"), &server.end(json!({"topic": "huge-copy"}))),
    );
    cluster.wait("huge", "the records", || server.client.values("huge-copy") == values);
}
