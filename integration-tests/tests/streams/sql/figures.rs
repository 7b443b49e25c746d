//! Measures SQL on ten million messages of 1 KiB, or on `FERROMQ_SQL_MESSAGES` of them. It needs an optimized binary.

use std::process::Stdio;
use std::time::Duration;

use integration_tests::ask;
use integration_tests::cluster::{Standalone, status_bytes, wait_until};
use integration_tests::wire::Wire;
use remoting::clock;
use serde_json::json;

use super::support::{Answer, QUEUES, Sql, send_orders};

const BATCH: u64 = 500;

#[test]
#[ignore = "needs an optimized binary, 20 GB of disk and some minutes"]
fn figures() {
    let count = std::env::var("FERROMQ_SQL_MESSAGES").map_or(10_000_000, |it| it.parse().unwrap());
    let data = tempfile::tempdir().unwrap();
    let server = Standalone::start(data.path(), &[("httpPort", "off")]).unwrap();
    let mut wire = Wire::connect(server.broker).unwrap();
    wire.ask(&ask::topic("orders", QUEUES)).unwrap();
    send_orders(server.broker, 0..count, BATCH);
    let sql = Sql::new(server.proxy);
    sql.wait_for("SELECT 1 FROM topic('orders') LIMIT 1", &json!([[1]]));
    println!("{count} messages");
    lookups(&sql, count);
    scans(&sql, &server, count.min(3_000_000));
    cancellation(&sql);
    export(&sql, count.min(5_000_000));
}

/// The table with about the first `count` messages.
fn first(count: u64) -> String {
    format!("topic('orders') WHERE offset < {}", count / QUEUES as u64)
}

fn timed(sql: &Sql, query: &str) -> (Answer, Duration) {
    let started = clock::instant();
    (sql.send(&json!({ "sql": query, "timeoutMs": 3_600_000 })), started.elapsed())
}

fn lookups(sql: &Sql, count: u64) {
    let mut times = Vec::new();
    for number in (0..count).step_by(count as usize / 50) {
        let (answer, took) =
            timed(sql, &format!("SELECT id FROM topic('orders') WHERE key = 'order-{number}'"));
        assert_eq!(answer.ok(), json!([[format!("ID{number}")]]));
        times.push(took);
    }
    times.sort();
    println!(
        "a key: median {:?}, longest {:?} (goal: 100 ms)",
        times[times.len() / 2],
        times[times.len() - 1]
    );
    let time = |number: u64| {
        let query = format!("SELECT stored_ms FROM topic('orders') WHERE key = 'order-{number}'");
        sql.query(&query).ok()[0][0].as_i64().unwrap()
    };
    let from = time(count / 2);
    let to = time(count / 2 + count / 10).min(from + 59_999);
    let (answer, took) = timed(
        sql,
        &format!("SELECT count(*) FROM topic('orders') WHERE stored_ms BETWEEN {from} AND {to}"),
    );
    let counted = answer.ok()[0][0].as_u64().unwrap();
    let read = answer.read_messages();
    println!("{} ms of messages: counted {counted} and read {read} in {took:?}", to - from + 1);
    assert!(counted > 0 && read <= counted + BATCH * QUEUES as u64);
}

fn cpu_seconds(server: &Standalone) -> f64 {
    let stat = std::fs::read_to_string(format!("/proc/{}/stat", server.process.id())).unwrap();
    let ticks = stat.rsplit(") ").next().unwrap().split(' ').skip(11).take(2);
    ticks.map(|ticks| ticks.parse::<f64>().unwrap()).sum::<f64>() / 100.0
}

fn scans(sql: &Sql, server: &Standalone, count: u64) {
    for (what, query) in [
        ("a scan with one field", "SELECT count(body ->> '$.city') FROM TABLE"),
        (
            "GROUP BY",
            "SELECT count(*), sum(body ->> '$.total') FROM TABLE GROUP BY body ->> '$.city'",
        ),
    ] {
        let before = cpu_seconds(server);
        let (answer, took) = timed(sql, &query.replace("TABLE", &first(count)));
        let rate = count as f64 / (cpu_seconds(server) - before);
        let counted: u64 =
            answer.ok().as_array().unwrap().iter().map(|row| row[0].as_u64().unwrap()).sum();
        assert_eq!(counted, count);
        println!(
            "{what}: {count} messages in {took:?}, {rate:.0} for each CPU second of proxy and broker"
        );
    }
}

fn cancellation(sql: &Sql) {
    let endless = "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n) \
                   SELECT count(*) FROM n CROSS JOIN topic('orders') WHERE offset > i";
    let running = [(); 2].map(|()| sql.open(&json!({ "sql": endless })));
    drop(running);
    // This query waits for a slot.
    let (answer, took) = timed(sql, "SELECT 1");
    assert_eq!(answer.ok(), json!([[1]]));
    println!("a query ends {took:?} after its client has left (goal: 1 s)");
}

fn export(sql: &Sql, count: u64) {
    for format in ["parquet", "jsonl"] {
        let folder = tempfile::tempdir().unwrap();
        let started = clock::instant();
        let file = folder.path().join(format!("orders.{format}"));
        let mut command =
            sql.command(&format!("SELECT stored_ms, id, tag, body FROM {}", first(count)));
        let mut child = command.arg("--out").arg(&file).stdout(Stdio::null()).spawn().unwrap();
        let mut peak = 0;
        while child.try_wait().unwrap().is_none() {
            peak = status_bytes(child.id(), "VmHWM:").unwrap_or(peak);
            std::thread::sleep(Duration::from_millis(50));
        }
        assert!(wait_until("the export", || child.try_wait().unwrap()).success());
        let mebibytes = file.metadata().unwrap().len() >> 20;
        let took = started.elapsed();
        println!(
            "{format}: {count} messages, {mebibytes} MiB in {took:?}, with {} MiB of memory",
            peak >> 20
        );
        assert!(peak <= 200 << 20);
    }
}
