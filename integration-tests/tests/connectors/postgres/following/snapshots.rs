//! Snapshots beside the stream, with concurrent writes, kills, locks and open transactions.

use std::sync::atomic::{AtomicBool, Ordering};

use serde_json::json;

use super::super::capture::{LARGE, start};
use super::super::server::{save_flow, wait_until_streaming};
use super::{Case, Open};
use crate::support::is_whole;

const SMALL: &str = "CREATE TABLE small (id int PRIMARY KEY);";

/// Repeats `write`, with a rising number, until `work` has ended.
fn while_writing(write: impl Fn(u64) + Sync, work: impl FnOnce()) {
    struct Stop<'a>(&'a AtomicBool);
    impl Drop for Stop<'_> {
        fn drop(&mut self) {
            self.0.store(true, Ordering::Relaxed);
        }
    }
    let is_stopped = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let _stop = Stop(&is_stopped);
        scope.spawn(|| (0..).take_while(|_| !is_stopped.load(Ordering::Relaxed)).for_each(&write));
        work();
    });
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_large_table_arrives_whole_through_writes_and_kills() {
    let rows = if is_whole() { 200_000 } else { 30_000 };
    let schema = format!(
        "{SMALL} CREATE TABLE big (id int, part text COLLATE \"und-x-icu\", n float8, body text NOT NULL,
           PRIMARY KEY (part, id))"
    );
    let part = "(ARRAY['a', 'B', 'é'])[n % 3 + 1]";
    let fill = format!(
        "INSERT INTO big SELECT n, {part}, 0, CASE n % 100 WHEN 0 THEN {LARGE} ELSE '' END
         FROM generate_series(1, {rows}) n; CREATE INDEX ON big (id)"
    );
    let case = Case::start(&schema, &fill, json!({"tables": "small"}));
    let seed = rand::random::<f64>();
    let server = &case.server;
    println!("seed {seed}");
    let write = |round: u64| {
        let id = format!("(SELECT (random() * {rows})::int)");
        let large = format!("(SELECT (random() * {rows})::int / 100 * 100)");
        let writes = format!(
            "UPDATE big SET n = random() WHERE id = {large}; UPDATE big SET n = random() WHERE id = {id};
             DELETE FROM big WHERE id = {id}; INSERT INTO big VALUES ({id}, 'c', 1, '') ON CONFLICT DO NOTHING;"
        );
        let asynchronous = "SET synchronous_commit = off;";
        server.sql(
            "shop",
            &format!(
                "SELECT setseed({seed} / ({round} + 1)); {asynchronous} {}",
                writes.repeat(10)
            ),
        );
        std::thread::sleep(std::time::Duration::from_millis(100));
    };
    let copied = || case.server.sql("copy", "SELECT count(*) FROM big").parse::<u64>().unwrap();
    while_writing(write, || {
        case.save(json!({"tables": "public.*"}));
        case.cluster.wait("copy", "a part of the rows", || copied() > rows / 8);
        case.cluster.restart_proxy();
        println!("killed at {} rows", copied());
        case.cluster.wait("copy", "most rows", || copied() > rows * 9 / 10);
    });
    case.wait_until_equal(&["big"]);
    assert_eq!(case.sql("SELECT count(*) FROM pg_replication_slots"), "1");

    case.server.sql(
        "copy",
        "DELETE FROM big WHERE id % 5 = 0; UPDATE big SET n = -1 WHERE id % 7 = 0;
         INSERT INTO big SELECT -id, part, n, '' FROM big WHERE id % 11 = 1",
    );
    let is_read = || {
        case.server.sql("copy", "SELECT count(*) FROM big WHERE n = -1 AND part = 'a' AND id > 0")
            == "0"
    };
    case.cluster.ok("flow snapshot copy public.big --yes", "");
    while_writing(write, || {
        case.cluster.wait("copy", "a part of the rows", is_read);
        case.cluster.restart_proxy();
    });
    case.wait_until_equal(&["big"]);
    assert_eq!(case.cluster.json("dead list --flow copy"), json!([]));
}

#[test]
#[ignore = "needs PostgreSQL"]
fn each_row_of_a_small_new_table_or_of_one_without_a_key_arrives_once() {
    let (server, cluster) = start(SMALL);
    server.sql("copy", "CREATE TABLE keyed (id int); CREATE TABLE keyless (id int)");
    let config = json!({"table": "$.data.source.table", "body": "$.data.after"});
    let source = server.end("shop", json!({"tables": "public.*"}));
    save_flow(&cluster, "once", &source, &[server.end("copy", config)]);
    wait_until_streaming(&cluster, "once");
    server.sql(
        "shop",
        "BEGIN; CREATE TABLE keyed (id serial PRIMARY KEY); CREATE TABLE keyless (id serial);
         ALTER TABLE keyless REPLICA IDENTITY FULL; INSERT INTO keyless SELECT 0 FROM generate_series(1, 9000); COMMIT",
    );
    let write = |_| {
        let inserts = "INSERT INTO keyed DEFAULT VALUES; INSERT INTO keyless DEFAULT VALUES; SELECT pg_sleep(0.02);";
        server.sql("shop", &inserts.repeat(10));
    };
    while_writing(write, || {
        let has_rows = "SELECT EXISTS (SELECT FROM keyed) AND count(*) > 9000 FROM keyless";
        cluster.wait("once", "both snapshots", || server.sql("copy", has_rows) == "t");
    });
    for table in ["keyed", "keyless"] {
        server.wait_for_copy(&cluster, "once", &super::digest(table));
    }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn an_open_transaction_or_a_lock_stops_only_the_snapshot_of_its_table() {
    let schema = format!(
        "{SMALL} CREATE TABLE written (LIKE small INCLUDING ALL); CREATE TABLE locked (LIKE small INCLUDING ALL)"
    );
    let (server, cluster) = start(&schema);
    let case = Case { cluster, server };
    case.sql("INSERT INTO locked VALUES (1)");
    let mut writer = Open::begin(&case.server, "INSERT INTO written VALUES (1)");
    case.save(json!({"tables": "small"}));
    case.cluster.wait_for_reason("copy", "running transactions");
    writer.commit();
    wait_until_streaming(&case.cluster, "copy");

    let mut writer = Open::begin(&case.server, "INSERT INTO written VALUES (2)");
    let mut locker = Open::begin(&case.server, "LOCK locked");
    case.save(json!({"tables": "public.*"}));
    let reasons = case.cluster.wait_for_reason("copy", "is still open");
    assert!(reasons.contains("public.written") && reasons.contains("public.locked"), "{reasons}");
    case.sql("INSERT INTO small VALUES (1)");
    case.wait_until_equal(&["small"]);
    writer.commit();
    locker.commit();
    case.cluster.wait("copy", "the commit", || case.sql("SELECT count(*) FROM written") == "2");
    case.wait_until_equal(&["written", "locked"]);
    case.wait_until_running();
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_requested_snapshot_waits_for_a_lock_and_for_a_commit_that_is_not_visible() {
    let schema = format!("{SMALL} CREATE TABLE t (id int PRIMARY KEY, n int)");
    let case =
        Case::start(&schema, "INSERT INTO t VALUES (1, 1), (2, 2)", json!({"tables": "public.*"}));
    case.wait_until_equal(&["t"]);
    let mut locker = Open::begin(&case.server, "LOCK t");
    case.cluster.ok("flow snapshot copy public.t --yes", "");
    case.cluster.wait_for_reason("copy", "could not obtain lock");
    case.sql("INSERT INTO small VALUES (1)");
    case.wait_until_equal(&["small"]);
    locker.commit();
    case.wait_until_running();

    let standbys = |names: &str| {
        let set = format!(
            "ALTER SYSTEM SET synchronous_standby_names = '{names}'; SELECT pg_reload_conf()"
        );
        case.server.admin("shop", &format!("{set}, pg_sleep(1)"));
    };
    case.server.admin("shop", "ALTER DATABASE copy SET synchronous_commit = local");
    case.server.sql("copy", "DELETE FROM t WHERE id = 2");
    case.cluster.restart_proxy();
    standbys("absent");
    let mut writer = Open::begin(&case.server, "UPDATE t SET n = 7 WHERE id = 1");
    writer.commit();
    let copy = || case.server.sql("copy", "SELECT n FROM t ORDER BY id");
    case.cluster.wait("copy", "the update", || copy() == "7");
    case.cluster.ok("flow snapshot copy public.t --yes", "");
    case.cluster.wait_for_reason("copy", "the snapshot of public.t waits");
    assert_eq!(copy(), "7");
    standbys("");
    case.cluster.wait("copy", "the snapshot", || copy() == "7\n2");
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_row_of_16_mib_is_copied_and_updated() {
    let schema = "CREATE TABLE files (id int PRIMARY KEY, file bytea); ALTER TABLE files REPLICA IDENTITY FULL";
    let file = |digit: u32| format!("convert_to(repeat('{digit}', 16 << 20), 'UTF8')");
    let case = Case::start(
        schema,
        &format!("INSERT INTO files VALUES (1, {})", file(1)),
        json!({"tables": "files"}),
    );
    let query = "SELECT md5(file) FROM files";
    case.server.wait_for_copy(&case.cluster, "copy", query);
    case.sql(&format!("UPDATE files SET file = {}", file(2)));
    case.server.wait_for_copy(&case.cluster, "copy", query);
}

#[test]
#[ignore = "needs PostgreSQL"]
fn changes_reach_other_targets_while_a_snapshot_waits_for_a_copy() {
    let (server, cluster) = start(SMALL);
    // The first target lacks this table.
    server.sql(
        "shop",
        "CREATE TABLE big (id int PRIMARY KEY); INSERT INTO big SELECT generate_series(1, 30000)",
    );
    let source = server.end("shop", json!({"tables": "public.*", "snapshot": false}));
    save_flow(&cluster, "slow", &source, &["big", "small"].map(|it| server.copying_target(it)));
    wait_until_streaming(&cluster, "slow");
    cluster.ok("flow snapshot slow big --keep-rows --yes", "");
    cluster.wait_for_reason("slow", "has yet to write");
    server.sql("shop", "INSERT INTO small VALUES (0)");
    server.wait_for_copy(&cluster, "slow", "SELECT id FROM small WHERE id = 0");
}
