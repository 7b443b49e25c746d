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
    let dead = || cluster.json("flow dead typed").to_string();
    cluster.wait("typed", "a dead letter", || dead().contains("10 digits after the decimal point"));
    let values = "SELECT type, data::VARCHAR, hex(data_bytes), date = make_timestamp(epoch_us(time))::DATE \
                  FROM read_parquet(FILES)";
    expect("whole", values, &["rocketmq.message|FF00|true", "rocketmq.message|{\"n\": 1.10}|true"]);
    let folders = "SELECT key, date, hour::INT FROM read_json(FILES, hive_partitioning = true)";
    expect("named", folders, &["../../x 名%|2026-07-02|0"]);

    cluster.ok("flow check named", "");
    let preview = cluster.ok("flow preview named -o json", "");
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
