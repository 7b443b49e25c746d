//! The mode `cdc`.

use serde_json::json;

use super::{ClickHouse, script};
use crate::contract::{PASSWORD, Security, Server as _};
use crate::postgres::server::Postgres;
use crate::support::{Cluster, Relay, manual, printed, send_changes};

const PAGE: &str = "clickhouse.md";

#[test]
#[ignore = "needs chdb and PostgreSQL"]
fn the_example_keeps_a_copy_despite_absent_columns_and_a_kill() {
    let server = ClickHouse::start();
    let cluster = Cluster::start();
    let database = Postgres::start(&["shop"], &[]);
    let relay = Relay::to(server.port(Security::Plain));
    let statements = manual::blocks(PAGE, "sql");
    let long = "(SELECT string_agg(md5(n::text), ' ') FROM generate_series(1, 500) n)";
    database.sql(
        "shop",
        &format!(
            "CREATE TABLE orders (id bigint PRIMARY KEY, status text NOT NULL, note text);
         INSERT INTO orders VALUES (1, 'new', {long}), (2, 'new', NULL), (3, 'new', 'x')"
        ),
    );
    let flow = manual::blocks(PAGE, "yaml")[1]
        .replace("postgres://db.example.com/shop", &database.url("shop"))
        .replace("https://ch.example.com:8443", &format!("http://127.0.0.1:{}", relay.port))
        .replace("password: secret", &format!("password: {PASSWORD}"));
    assert!(!flow.contains("example.com"));
    cluster.apply(&flow);
    cluster.wait_for_reason("copy-orders", "does not exist");
    server.sql(&statements[1].replace("ORDER BY id", "ORDER BY (status, id)"));
    cluster.wait_for_reason("copy-orders", "not the key of the source's rows");
    server.sql("DROP TABLE orders");
    server.sql(&statements[1]);
    let change = |statements_at_source: &str| {
        database.sql("shop", statements_at_source);
        let rows = database.sql("shop", "SELECT row_to_json(orders) FROM orders ORDER BY id");
        cluster.wait("copy-orders", statements_at_source, || {
            server.sql(&statements[2]).trim_end() == rows
        });
    };
    change("");
    cluster.ok("flow test --connections copy-orders", "");
    // PostgreSQL omits a long value from an update that does not change it.
    change("UPDATE orders SET status = 'paid' WHERE id < 3; DELETE FROM orders WHERE id = 3");
    change(&format!(
        "INSERT INTO orders VALUES (3, 'a', {long}); UPDATE orders SET status = 'b'; UPDATE orders SET status = 'c';
         UPDATE orders SET id = 9 WHERE id = 1"
    ));
    relay.stall_replies();
    database.sql("shop", &format!(
        "UPDATE orders SET status = 'd'; TRUNCATE orders; INSERT INTO orders VALUES (3, 'e', {long} || '!');
         UPDATE orders SET status = 'f'"
    ));
    cluster.kill_proxy();
    relay.cut();
    relay.heal();
    cluster.start_proxy();
    change("");
    server.sql("OPTIMIZE TABLE orders FINAL");
    change("UPDATE orders SET status = 'g'");
}

#[test]
#[ignore = "needs chdb"]
fn absent_columns_keep_their_values_and_a_value_that_does_not_fit_waits() {
    let server = ClickHouse::start();
    let cluster = Cluster::start();
    let changes = [
        r#"{"op":"c","after":{"at":"2026-01-31T08:00:00.5Z","k`":"it's","n":1,"d":"12345678901234567890.125","f":"NaN","l":[1]}}"#,
        r#"{"op":"u","after":{"at":"2026-01-31T08:00:00.5Z","k`":"it's","n":2},"unchanged":["d","f","l"]}"#,
        r#"{"op":"u","after":{"at":"2026-01-31T08:00:00.5Z","k`":"unknown","n":3},"unchanged":["d","f","l"]}"#,
        r#"{"ddl":null,"source":{}}"#,
        r#"{"op":"u","before":{"at":"2026-01-31T08:00:00.5Z","k`":"it's"},"after":{"at":"2026-02-01 08:00:00","k`":"b","n":4},"unchanged":["d","f","l"]}"#,
        r#"{"op":"u","after":{"at":"2026-02-01 08:00:00","k`":"b","n":300},"unchanged":["d","f","l"]}"#,
    ];
    server.sql("CREATE TABLE t (n Int8) ENGINE MergeTree ORDER BY n");
    cluster.publish("rows", &changes[..1]);
    let config = json!({"url": server.0.url(), "table": "t", "mode": "cdc"});
    script::save_target(&cluster, "rows", "clickhouse", &config);
    assert!(
        printed(&cluster.run("flow test --connections rows", "")).contains("has another engine")
    );
    server.sql(
        "CREATE OR REPLACE TABLE t (at DateTime64(3, 'Asia/Shanghai'), `k\\`` LowCardinality(String), n Int8, \
         d Decimal(30, 3), f Float64, l Array(Int64), v Int64, `is gone` UInt8) \
         ENGINE ReplacingMergeTree(v, `is gone`) ORDER BY (toDate(at), at, `k\\``)",
    );
    let expect = |row: &str| {
        let query = "SELECT concat_ws(' ', `k\\``, n, d, f, l) AS row FROM t FINAL FORMAT TSVRaw";
        cluster.wait("rows", row, || server.sql(query).trim_end() == row);
    };
    expect("it's 1 12345678901234567890.125 nan [1]");
    cluster.publish("rows", &changes[1..4]);
    cluster.wait_for_reason("rows", "has no row from which to take them");
    cluster.ok(
        &format!(
            "flow skip rows {} --yes",
            cluster.status("rows")["targets"][0]["name"].as_str().unwrap()
        ),
        "",
    );
    expect("it's 2 12345678901234567890.125 nan [1]");
    cluster.publish("rows", &changes[4..5]);
    expect("b 4 12345678901234567890.125 nan [1]");
    cluster.publish("rows", &changes[5..]);
    cluster.wait_for_reason("rows", "the column `n` of the type Int8 cannot hold");
    server.sql("ALTER TABLE t MODIFY COLUMN n Int16");
    expect("b 300 12345678901234567890.125 nan [1]");
}

#[test]
#[ignore = "needs chdb"]
fn both_forms_of_keys_are_read_and_other_events_are_skipped() {
    let server = ClickHouse::start();
    let cluster = Cluster::start();
    server.sql("CREATE TABLE users (id Int32, v UInt64, d UInt8) ENGINE ReplacingMergeTree(v, d) ORDER BY id");
    script::save_connection(&cluster);
    let config = json!({"url": server.0.url(), "mode": "cdc", "table": "$.data.source.table"});
    send_changes(&cluster, json!({"type": "clickhouse", "connection": "server", "config": config}));
    let ids = || server.sql("SELECT id FROM users FINAL ORDER BY id FORMAT TSV");
    cluster.wait("changes", "the rows", || ids() == "1\n3\n");
}

#[test]
#[ignore = "needs chdb"]
fn a_timestamp_in_canals_envelope_keeps_its_instant() {
    let server = ClickHouse::start();
    let cluster = Cluster::start();
    server.sql(
        "CREATE TABLE t (id Int32, at DateTime('Asia/Shanghai'), v UInt64, d UInt8) \
         ENGINE ReplacingMergeTree(v, d) ORDER BY id",
    );
    script::save_connection(&cluster);
    let change = r#"{"data":[{"id":"1","at":"1970-01-02 00:00:00"}],"mysqlType":{"at":"timestamp"},"type":"INSERT"}"#;
    cluster.publish("rows", [change]);
    let config = json!({"url": server.0.url(), "mode": "cdc", "table": "t"});
    let flow = json!({
        "name": "rows",
        "source": {"type": "rocketmq", "config": {"topic": "rows", "start": "earliest"}},
        "steps": [{"set": {"type": "mysql.insert"}}],
        "targets": [{"name": "out", "type": "clickhouse", "connection": "server", "config": config}],
    });
    cluster.apply(&json!({"flows": [flow]}).to_string());
    let seconds = || server.sql("SELECT toUnixTimestamp(at) FROM t FORMAT TSV");
    cluster.wait("rows", "the instant", || seconds() == "86400\n");
}

#[test]
#[ignore = "needs chdb and PostgreSQL"]
fn rows_that_leave_without_deletes_are_removed() {
    let server = ClickHouse::start();
    server.sql(
        "CREATE TABLE t (id Int32, at DateTime64(3, 'Asia/Shanghai'), v UInt64, d UInt8) \
         ENGINE ReplacingMergeTree(v, d) ORDER BY (at, id)",
    );
    let config = json!({"url": server.0.url(), "mode": "cdc", "table": "t"});
    crate::postgres::losses::check("clickhouse", &config, || {
        server.sql("SELECT id FROM t FINAL").lines().count()
    });
}
