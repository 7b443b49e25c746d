//! Change data capture: exact values, faults during snapshot and stream, and care for the server.

use serde_json::{Value, json};

use super::server::{Postgres, save_flow, topic, wait_until_streaming, written};
use crate::contract::USER;
use crate::support::{Cluster, is_whole};

pub(super) const TABLE_PATH: &str = "$.data.source.table";
/// A value that is stored outside its row.
pub(super) const LARGE: &str =
    "(SELECT string_agg(md5(n::text), '') FROM generate_series(1, 400) n)";
const ITEMS: &str = r#"CREATE TABLE items (region text COLLATE "und-x-icu", id int, body text NOT NULL, amount numeric,
      PRIMARY KEY (region, id)) PARTITION BY HASH (id);
    CREATE TABLE items_0 PARTITION OF items FOR VALUES WITH (MODULUS 2, REMAINDER 0);
    CREATE TABLE items_1 PARTITION OF items FOR VALUES WITH (MODULUS 2, REMAINDER 1);"#;

pub(super) fn start(schema: &str) -> (Postgres, Cluster) {
    let server = Postgres::start(&["shop", "copy"], &[]);
    server.sql("shop", schema);
    server.sql("copy", schema);
    (server, Cluster::start())
}

/// The committed position of a flow's source, as people read it.
pub(super) fn position(cluster: &Cluster, flow: &str) -> String {
    let tasks = cluster.status(flow)["tasks"].take();
    let positions = tasks.as_array().unwrap().iter().map(|task| &task["source"]["position"]);
    positions.filter_map(Value::as_str).collect()
}

pub(super) fn digest(table: &str) -> String {
    format!("SELECT count(*), sum(hashtextextended(t::text, 0)) FROM {table} t")
}

#[test]
#[ignore = "needs PostgreSQL"]
fn every_type_keeps_its_value_in_both_envelopes_whatever_the_settings_of_the_role() {
    let (server, cluster) = start(include_str!("types.sql"));
    // With a trigger, the target compares each value after writing it.
    server.sql("copy", "CREATE TRIGGER idle BEFORE UPDATE ON kinds FOR EACH ROW EXECUTE FUNCTION suppress_redundant_updates_trigger()");
    let settings = [
        "DateStyle = 'SQL, DMY'",
        "TimeZone = 'Asia/Kathmandu'",
        "IntervalStyle = sql_standard",
        "extra_float_digits = -3",
        "bytea_output = escape",
        "client_encoding = LATIN1",
        "standard_conforming_strings = off",
    ];
    server.admin("shop", &settings.map(|it| format!("ALTER ROLE {USER} SET {it};")).concat());
    cluster.ok("topic create changes", "");
    for (envelope, path) in [("debezium", TABLE_PATH), ("canal", "$.data.table")] {
        server.sql("copy", "TRUNCATE kinds");
        server.sql(
            "shop",
            &format!("TRUNCATE kinds RESTART IDENTITY; {}", include_str!("values.sql")),
        );
        let source = server.end("shop", json!({"tables": "kinds", "envelope": envelope}));
        save_flow(&cluster, envelope, &source, &[server.copying_target(path), topic("changes")]);
        server.wait_for_copy(&cluster, envelope, "SELECT * FROM kinds ORDER BY id");
        server.sql(
            "shop",
            &format!(
                "{} UPDATE kinds SET flag = NOT flag; DELETE FROM kinds WHERE id = 2",
                include_str!("values.sql")
            ),
        );
        server.wait_for_copy(&cluster, envelope, "SELECT * FROM kinds ORDER BY id");
        cluster.ok(&format!("flow delete {envelope} --yes"), "");
    }
    let events = cluster.read("changes").concat();
    for member in [
        r#""flag":true,"big":1790000000000000001,"exact":"12345678901234567890.1230","single":0.1,"wide":0.30000000000000004,"cash":"-1234.50""#,
        r#""bytes":"AP9c","day":"2026-02-03""#,
        r#""local":"2026-02-03T08:15:00.000001","instant":"2026-02-03T00:15:00.5Z","span":"P-1Y2DT-1.5S""#,
        r#""ints":[[1,null],[3,4]]"#,
        r#""flag":"true","big":"1790000000000000001""#,
    ] {
        assert!(events.contains(member), "no {member} in {events}");
    }
    let left =
        "SELECT slot_name FROM pg_replication_slots UNION SELECT pubname FROM pg_publication";
    assert_eq!(server.admin("shop", left), "");
    assert_eq!(server.admin("copy", "SELECT * FROM ferromq_positions"), "");
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_copy_equals_its_source_after_random_writes_and_kills() {
    let (server, cluster) = start(ITEMS);
    let (rows, large, rounds) =
        if is_whole() { (300_000, 1_000_000, 3) } else { (12_000, 12_000, 1) };
    let fill = |from: u64, count: u64| {
        format!(
            "INSERT INTO items SELECT (ARRAY['a', 'B', 'é', 'c'])[n % 4 + 1], n, 'row', n / 7.0
             FROM generate_series({from}, {from} + {count} - 1) n;"
        )
    };
    server.sql(
        "shop",
        &format!("{} UPDATE items SET body = {LARGE} WHERE id % 1000 = 0", fill(0, rows)),
    );
    let seed = rand::random::<f64>();
    println!("seed {seed}");
    let random_writes = |round: u32| {
        let id = format!("(SELECT (random() * {rows})::int)");
        let writes = format!(
            "UPDATE items SET amount = random() WHERE id = {id}; DELETE FROM items WHERE id = {id} AND id % 1000 > 0;
             INSERT INTO items VALUES ('B', {id}, 'new') ON CONFLICT DO NOTHING;"
        );
        server
            .sql("shop", &format!("SELECT setseed({seed} / ({round} + 1)); {}", writes.repeat(30)));
    };
    let kill_after = |events: u64| {
        cluster.wait("copy", "events", || written(&cluster, "copy") > events);
        cluster.kill_proxy();
        println!("killed at {}", position(&cluster, "copy"));
    };
    let source = server.end("shop", json!({"tables": "public.*"}));
    save_flow(&cluster, "copy", &source, &[server.copying_target(TABLE_PATH)]);
    for round in 0..rounds {
        kill_after(u64::from(round) * rows / 4);
        random_writes(round);
        cluster.start_proxy();
    }
    server.wait_for_copy(&cluster, "copy", &digest("items"));

    // The target waits for the new column. The large values are absent from all of these updates.
    let added = "ALTER TABLE items ADD note text;";
    server.sql(
        "shop",
        &format!(
            "{added} UPDATE items SET note = 'large' WHERE id % 1000 = 0;
         UPDATE items SET region = 'moved' WHERE id % 2000 = 0 AND length(body) > 9;"
        ),
    );
    cluster.wait_for_reason("copy", "no column for the field `note`");
    server.sql("copy", added);
    server.wait_for_copy(&cluster, "copy", &digest("items"));

    let before = written(&cluster, "copy");
    server.sql("shop", &fill(rows + 1, large));
    for round in 0..rounds {
        kill_after(before + u64::from(round) * large / 4);
        random_writes(rounds + round);
        cluster.start_proxy();
    }
    server.wait_for_copy(&cluster, "copy", &digest("items"));
    let peak = integration_tests::cluster::status_bytes(cluster.proxy_id(), "VmHWM:").unwrap();
    assert!(peak < 400 << 20, "the proxy has used {peak} bytes, including its unoptimized program");
    server.sql("shop", &format!("TRUNCATE items; {}", fill(0, 3)));
    server.wait_for_copy(&cluster, "copy", &digest("items"));
    assert_eq!(cluster.json("dead list --flow copy"), json!([]));
}

#[test]
#[ignore = "needs PostgreSQL"]
fn each_of_many_small_tables_is_copied_with_its_own_columns() {
    let server = Postgres::start(&["shop", "copy"], &[]);
    let cluster = Cluster::standalone(&[]);
    // There are more tables than one query describes, and the first one is empty.
    let creations = (0..45).map(|n| {
        format!(
            "CREATE TABLE t{n} (id int PRIMARY KEY, c{n} varchar(1{n}));
             INSERT INTO t{n} SELECT id, 'of {n}' FROM generate_series(1, {n}) id;"
        )
    });
    server.sql("shop", &creations.collect::<String>());

    let source = server.end("shop", json!({"tables": "public.*"}));
    let target =
        server.end("copy", json!({"table": TABLE_PATH, "mode": "cdc", "evolveSchema": true}));
    save_flow(&cluster, "copy", &source, &[target]);

    let columns = "SELECT table_name, column_name, character_maximum_length
        FROM information_schema.columns WHERE table_name ~ '^t[0-9]+$' ORDER BY 1, 2";
    server.wait_for_copy(&cluster, "copy", columns);
    let rows: String = (0..45).map(|n| digest(&format!("t{n}")) + ";").collect();
    server.wait_for_copy(&cluster, "copy", &rows);
}

#[test]
#[ignore = "needs PostgreSQL"]
fn an_idle_source_frees_the_log() {
    let (server, cluster) =
        start("CREATE TABLE quiet (id int PRIMARY KEY); CREATE TABLE busy (id int)");
    cluster.ok("topic create changes", "");
    let source = server.end("shop", json!({"tables": "public.*", "exclude": "busy"}));
    save_flow(&cluster, "idle", &source, &[topic("changes")]);
    wait_until_streaming(&cluster, "idle");
    let noise = "INSERT INTO busy SELECT generate_series(1, 1000); SELECT pg_current_wal_lsn()";
    server.sql("shop", noise);
    let end = server.sql("copy", noise);
    let is_freed = format!("CHECKPOINT; SELECT restart_lsn >= '{end}' FROM pg_replication_slots");
    cluster.wait("idle", "the slot to advance", || server.admin("shop", &is_freed) == "t");
}
