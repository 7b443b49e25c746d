//! Measures the source beside `pg_recvlogical`, the target beside `COPY`, and the proxy's memory.
//!
//! `FERROMQ_POSTGRES_ROWS` is the number of rows in the transaction. The snapshot has ten times as many.

use std::time::Duration;

use integration_tests::cluster::status_bytes;
use remoting::clock;
use serde_json::json;

use super::server::{Postgres, save_flow, topic, wait_until_streaming, written};
use crate::contract::USER;
use crate::support::{Cluster, profiled, run};

const POLL_INTERVAL: Duration = Duration::from_millis(50);
const TIME_LIMIT: Duration = Duration::from_secs(1800);
const COLUMNS: &str =
    "(id bigint PRIMARY KEY, customer int, total numeric(12, 2), placed timestamptz, note text)";

fn fill(table: &str, rows: u64) -> String {
    format!(
        "INSERT INTO {table} SELECT n, n % 1000, n / 100.0, now(), repeat(md5(n::text), 3) FROM generate_series(1, {rows}) n;"
    )
}

fn rate(rows: u64, work: impl FnOnce()) -> f64 {
    let started = clock::instant();
    work();
    rows as f64 / started.elapsed().as_secs_f64()
}

/// Returns the rate from now until the flow has written `rows`, and the proxy's largest memory without files in MiB.
fn watch(cluster: &Cluster, flow: &str, rows: u64) -> (f64, u64) {
    let started = clock::instant();
    let mut peak = 0;
    while written(cluster, flow) < rows {
        assert!(started.elapsed() < TIME_LIMIT, "{}", cluster.status(flow));
        peak = peak.max(status_bytes(cluster.proxy_id(), "RssAnon:").unwrap() >> 20);
        std::thread::sleep(POLL_INTERVAL);
    }
    let rate = rows as f64 / started.elapsed().as_secs_f64();
    assert_eq!(written(cluster, flow), rows);
    (rate, peak)
}

/// Lets a paused flow work, and returns when it has begun.
fn resume(cluster: &Cluster, flow: &str, has_begun: impl Fn() -> bool) {
    cluster.ok(&format!("flow resume {flow}"), "");
    let started = clock::instant();
    while !has_begun() {
        assert!(started.elapsed() < TIME_LIMIT, "{}", cluster.status(flow));
        std::thread::sleep(POLL_INTERVAL / 5);
    }
}

/// Starts the servers with these tables and this topic. Also returns the number of rows.
fn start(tables: &[&str], topic: &str) -> (Postgres, Cluster, u64) {
    let rows = std::env::var("FERROMQ_POSTGRES_ROWS").map_or(200, |rows| rows.parse().unwrap());
    let server = Postgres::start(&["shop"], &["max_wal_size=4GB"]);
    let cluster = Cluster::start();
    for table in tables {
        server.sql("shop", &format!("CREATE TABLE {table} {COLUMNS}"));
    }
    cluster.ok(&format!("topic create {topic}"), "");
    (server, cluster, rows)
}

#[test]
#[ignore = "needs PostgreSQL, and an optimized program for meaningful figures"]
fn snapshot() {
    let (server, cluster, rows) = start(&["archive"], "snapshot");
    server.sql("shop", &fill("archive", 10 * rows));
    save_flow(
        &cluster,
        "snapshot",
        &server.end("shop", json!({"tables": "archive"})),
        &[topic("snapshot")],
    );
    let (rate, peak) = watch(&cluster, "snapshot", 10 * rows);
    println!(
        "snapshot of {} rows: {rate:.0} rows/s, {peak} MiB in the proxy (goal: at most 200)",
        10 * rows
    );
}

#[test]
#[ignore = "needs PostgreSQL, and an optimized program for meaningful figures"]
fn delay() {
    let (server, cluster, rows) = start(&["archive", "orders"], "unused");
    server.admin("postgres", &format!("CREATE DATABASE copy OWNER {USER}"));
    server.sql("copy", &format!("CREATE TABLE archive {COLUMNS}; CREATE TABLE orders {COLUMNS}"));
    server.sql("shop", &fill("archive", 10 * rows));
    let source = server.end("shop", json!({"tables": "public.*", "snapshot": false}));
    save_flow(&cluster, "delay", &source, &[server.copying_target("$.data.source.table")]);
    wait_until_streaming(&cluster, "delay");
    cluster.ok("flow snapshot delay public.archive --keep-rows --yes", "");
    let started = clock::instant();
    let mut delays = Vec::new();
    let mut changes = 0;
    let has = |table: &str, id: u64| {
        assert!(started.elapsed() < TIME_LIMIT, "{}", cluster.status("delay"));
        server.admin("copy", &format!("SELECT count(*) FROM {table} WHERE id = {id}")) == "1"
    };
    while changes == 0 || !has("archive", 10 * rows) {
        changes += 1;
        server.sql("shop", &format!("INSERT INTO orders VALUES ({changes})"));
        let committed = clock::instant();
        while !has("orders", changes) {
            std::thread::sleep(POLL_INTERVAL);
        }
        delays.push((committed.elapsed(), changes));
    }
    delays.sort();
    let (median, _) = delays[delays.len() / 2];
    let (longest, slowest) = delays[delays.len() - 1];
    println!(
        "snapshot of {} rows in {:.1?}: the median delay of {changes} changes is {median:.2?}, and the longest is \
         {longest:.2?} at change {slowest} (goal: at most 2 s)",
        10 * rows,
        started.elapsed()
    );
}

#[test]
#[ignore = "needs PostgreSQL, and an optimized program for meaningful figures"]
fn changes() {
    let (server, cluster, rows) = start(&["orders"], "changes");
    save_flow(
        &cluster,
        "changes",
        &server.end("shop", json!({"tables": "orders"})),
        &[topic("changes")],
    );
    wait_until_streaming(&cluster, "changes");
    cluster.ok("flow pause changes", "");
    let is_active =
        || server.admin("shop", "SELECT bool_or(active) FROM pg_replication_slots") == "t";
    cluster.wait("changes", "the pause", || !is_active());
    server.sql("shop", "CREATE PUBLICATION peer FOR TABLE orders; SELECT pg_create_logical_replication_slot('peer', 'pgoutput')");
    let end = server.sql("shop", &format!("{} SELECT pg_current_wal_lsn()", fill("orders", rows)));
    let mut peer = server.client("pg_recvlogical", "shop");
    peer.args([
        "--start",
        "-S",
        "peer",
        "-E",
        &end,
        "-F",
        "0",
        "-o",
        "proto_version=1",
        "-o",
        "publication_names=peer",
        "-f",
    ]);
    let file = server.daemon.folder.join("peer.out");
    let theirs = rate(rows, || drop(run(peer.arg(&file), "")));
    assert!(std::fs::metadata(file).unwrap().len() > rows * 100);
    cluster.wait("changes", "the end of the peer", || !is_active());
    resume(&cluster, "changes", is_active);
    let (ours, peak) = profiled("changes", || watch(&cluster, "changes", rows));
    println!(
        "changes: {ours:.0} rows/s against {theirs:.0} of pg_recvlogical = {:.2}× (goal: at least 0.7)",
        ours / theirs
    );
    println!("transaction of {rows} rows: {peak} MiB in the proxy (goal: at most 200)");
}

#[test]
#[ignore = "needs PostgreSQL, and an optimized program for meaningful figures"]
fn inserts() {
    let (server, cluster, rows) = start(&["orders", "copied", "inserted"], "rows");
    server.sql("shop", &fill("orders", rows));
    let file = server.daemon.folder.join("orders.tsv");
    server.admin("shop", &format!("COPY orders TO '{}'; CHECKPOINT", file.display()));
    let theirs = rate(rows, || {
        drop(server.admin("shop", &format!("\\copy copied FROM '{}'", file.display())))
    });
    let source = json!({"type": "rocketmq", "config": {"topic": "rows", "start": "earliest"}});
    save_flow(&cluster, "inserts", &source, &[server.end("shop", json!({"table": "inserted"}))]);
    cluster.ok("flow pause inserts", "");
    cluster.wait("inserts", "the pause", || cluster.status("inserts")["state"] == "paused");
    cluster.ok("pub rows", &server.admin("shop", "SELECT to_json(o) FROM orders o; CHECKPOINT"));
    resume(&cluster, "inserts", || {
        server.admin("shop", "SELECT pg_relation_size('inserted') > 0") == "t"
    });
    let (ours, _) = profiled("inserts", || watch(&cluster, "inserts", rows));
    assert_eq!(
        server.admin("shop", "SELECT count(*) FROM inserted JOIN orders USING (id, total, note)"),
        rows.to_string()
    );
    println!(
        "inserts: {ours:.0} rows/s against {theirs:.0} of COPY = {:.2}× (goal: at least 0.4)",
        ours / theirs
    );
}
