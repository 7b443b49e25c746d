//! The values in Parquet files and the names of folders, with a `file://` URL.

use serde_json::json;

use super::reader::Reader;
use super::store::save_flow;
use crate::support::{Cluster, installed};

const COLUMNS: [&str; 8] = [
    "b boolean",
    "i integer",
    "f double",
    "d decimal(38,10)",
    "t text",
    "j json",
    "y bytes",
    "s timestamp",
];
const RECORD: &str = r#"{"b":true,"i":-9223372036854775808,"f":0.1,"d":-9999999999999999999999999999.9999999999,"t":"订单\n😀","j":[1.10,18446744073709551617],"y":"AP8=","s":"1969-12-31T23:59:59.999999Z"}"#;

#[test]
#[ignore = "needs DuckDB"]
fn files_in_a_folder_have_exact_values_and_names_that_readers_decode() {
    let cluster = Cluster::start();
    let lake = cluster.file_directory().join("lake");
    let reader = Reader::start(&installed("objects/bin/python"), &["file", lake.to_str().unwrap()]);
    let expect = |name: &str, sql: &str, expected: &[&str]| {
        let sql = format!("SELECT concat_ws('|', *COLUMNS(*)) FROM ({sql}) ORDER BY 1");
        cluster.wait(name, "all rows", || reader.query(name, &sql).len() >= expected.len());
        assert_eq!(reader.query(name, &sql), expected);
    };
    cluster.publish("typed", [RECORD, r#"{"d":0.00000000001}"#, r#"{"i":1}"#]);
    let config = json!({"url": "file://lake/typed", "format": "parquet", "columns": COLUMNS});
    save_flow(&cluster, "typed", None, &config);
    cluster.publish_bytes("whole", &[&b"{\"n\": 1.10}"[..], b"\xff\0"]);
    save_flow(&cluster, "whole", None, &json!({"url": "file://lake/whole", "format": "parquet"}));
    cluster.publish("named", [r#"{"k":"../../x 名%","at":"2026-07-01T22:30:00Z"}"#]);
    let config = json!({
        "url": "file://lake/named", "prefix": "key=${$.data.k}",
        "partition": "hour", "time": "$.data.at", "timeZone": "Europe/Berlin",
    });
    save_flow(&cluster, "named", None, &config);

    let first = "true|-9223372036854775808|0.1|-9999999999999999999999999999.9999999999|订单\n😀|\
                 [1.10,18446744073709551617]|00FF|-1";
    let values = "SELECT b, i, f, d, t, j::VARCHAR, hex(y), epoch_us(s) FROM read_parquet(FILES)";
    expect("typed", values, &["1", first]);
    let types = "SELECT DISTINCT typeof(COLUMNS('^.$')) FROM read_parquet(FILES)";
    let expected =
        "BOOLEAN|BIGINT|DOUBLE|DECIMAL(38,10)|VARCHAR|JSON|BLOB|TIMESTAMP WITH TIME ZONE";
    expect("typed", types, &[expected]);
    let dead = || cluster.json("dead list --flow typed").to_string();
    cluster.wait("typed", "a dead letter", || dead().contains("10 digits after the decimal point"));
    let values = "SELECT type, data::VARCHAR, hex(data_bytes), date = make_timestamp(epoch_us(time))::DATE \
                  FROM read_parquet(FILES)";
    expect("whole", values, &["rocketmq.message|FF00|true", "rocketmq.message|{\"n\": 1.10}|true"]);
    let folders = "SELECT key, date, hour::INT FROM read_json(FILES, hive_partitioning = true)";
    expect("named", folders, &["../../x 名%|2026-07-02|0"]);

    cluster.ok("flow test --connections named", "");
    let preview = cluster.ok("flow test --stored named -o json", "");
    let path = "file://lake/named/key=..%2F..%2Fx%20名%25/date=2026-07-02/hour=00/";
    assert!(preview.contains(path), "{preview}");
}

#[test]
#[ignore = "needs DuckDB"]
fn a_row_of_a_change_has_dates_json_and_times_in_seconds() {
    let cluster = Cluster::start();
    let lake = cluster.file_directory().join("lake");
    let reader = Reader::start(&installed("objects/bin/python"), &["file", lake.to_str().unwrap()]);
    cluster.publish("rows", [r#"{"after":{"d":"1969-12-31","j":"{\"a\": 1.10}","s":1769890500}}"#]);
    let target = |name: &str, unit: Option<&str>| {
        let mut config = json!({
            "url": format!("file://lake/{name}"), "format": "parquet", "body": "$.data.after",
            "time": "$.data.after.s", "columns": ["d date", "j json", "s timestamp"],
        });
        if let Some(unit) = unit {
            config["timeUnit"] = unit.into();
        }
        json!({"name": name, "type": "s3", "config": config, "batch": {"count": 1, "windowMs": 10}})
    };
    let flow = json!({
        "name": "rows", "source": {"type": "rocketmq", "config": {"topic": "rows", "start": "earliest"}},
        "steps": [{"set": {"type": "postgres.insert"}}],
        "targets": [target("seconds", Some("seconds")), target("usual", None)],
    });
    cluster.apply(&json!({"flows": [flow]}).to_string());
    let sql = "SELECT concat_ws('|', date, typeof(d), d, j::VARCHAR, epoch_ms(s)) FROM read_parquet(FILES)";
    for (name, ms) in [("seconds", "1769890500000"), ("usual", "1769890500")] {
        let row = cluster.wait("rows", "a file", || reader.query(name, sql).pop());
        assert_eq!(row, format!("2026-01-31|DATE|1969-12-31|{{\"a\": 1.10}}|{ms}"));
    }
}

#[test]
#[ignore = "needs DuckDB"]
fn columns_come_from_a_subject_and_follow_its_versions() {
    let cluster = Cluster::start();
    let lake = cluster.file_directory().join("lake");
    let reader = Reader::start(&installed("objects/bin/python"), &["file", lake.to_str().unwrap()]);
    for name in ["avro", "protobuf", "json"] {
        cluster.ok(&format!("topic create {name}"), "");
        let url = format!("file://lake/{name}");
        let subject = format!("{name}-value");
        save_flow(
            &cluster,
            name,
            None,
            &json!({"url": url, "format": "parquet", "subject": subject}),
        );
    }
    let send = |name: &str, schema: &str, value: &[u8]| {
        let path = format!("/v1/schema-registry/subjects/{name}-value/versions");
        let request = json!({"schemaType": name.to_uppercase(), "schema": schema}).to_string();
        let reply = cluster.http("POST", &path, "application/json", &request).1;
        let id = reply.parse::<serde_json::Value>().unwrap()["id"].as_u64().expect(&reply);
        cluster.publish_bytes(name, &[[&id.to_be_bytes()[3..], value].concat()]);
    };
    let expect = |name: &str, values: &str, expected: &[&str]| {
        let sql = format!(
            "SELECT concat_ws('|', {values}) FROM read_parquet(FILES, union_by_name = true) ORDER BY 1"
        );
        cluster.wait(name, "all rows", || reader.query(name, &sql).len() >= expected.len());
        assert_eq!(reader.query(name, &sql), expected);
    };

    cluster.publish("json", [r#"{"d":12345678901234567890.12}"#]);
    cluster.wait_for_reason("json", "register a schema");
    send("json", r#"{"properties":{"d":{"type":"number","multipleOf":0.01}}}"#, br#"{"d":2}"#);
    expect(
        "json",
        "d, typeof(d)",
        &["12345678901234567890.12|DECIMAL(38,2)", "2.00|DECIMAL(38,2)"],
    );

    let proto = "syntax = 'proto3'; import 'google/protobuf/timestamp.proto'; \
                 message A { fixed64 n = 1; google.protobuf.Timestamp t = 2; bytes b = 3; repeated int32 l = 4; }";
    send(
        "protobuf",
        proto,
        b"\0\x09\xff\xff\xff\xff\xff\xff\xff\xff\x12\x02\x08\x01\x1a\x01\xfe\x20\x07",
    );
    expect("protobuf", "n, epoch_ms(t), hex(b), l::VARCHAR", &["18446744073709551615|1000|FE|[7]"]);

    let amount = json!({"name": "d", "type": {"type": "bytes", "logicalType": "decimal", "precision": 9, "scale": 2}});
    let day = json!({"name": "e", "type": ["null", {"type": "int", "logicalType": "date"}], "default": null});
    let record = |fields| json!({"type": "record", "name": "A", "fields": fields}).to_string();
    send("avro", &record(json!([amount])), b"\x04\x04\xd2");
    expect("avro", "*COLUMNS('^.$'), typeof(d)", &["12.34|DECIMAL(9,2)"]);
    send("avro", &record(json!([amount, day])), b"\x02\xff\x02\x02");
    expect("avro", "*COLUMNS('^.$')", &["-0.01|1970-01-02", "12.34"]);
}
