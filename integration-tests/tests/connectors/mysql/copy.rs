//! A table that is copied by its snapshot and its changes equals its source.

use std::sync::atomic::{AtomicBool, Ordering};

use integration_tests::cluster::status_bytes;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::case::Case;
use crate::support::is_whole;

const PROXY_BYTES_MAX: u64 = 200 << 20;

/// A query for the numbers from 0 to below `count`, in the column `n`.
pub(super) fn numbers(count: u64) -> String {
    let digit = (0..10).map(|it| format!("SELECT {it} d")).collect::<Vec<_>>().join(" UNION ALL ");
    let places = 0..=(count - 1).ilog10();
    let sum: Vec<String> =
        places.clone().map(|it| format!("p{it}.d * {}", 10_u64.pow(it))).collect();
    let tables: Vec<String> = places.map(|it| format!("({digit}) p{it}")).collect();
    format!(
        "(SELECT {0} n FROM {1} WHERE {0} < {count}) numbers",
        sum.join(" + "),
        tables.join(", ")
    )
}

pub(super) fn a_snapshot_pages_through_keys_of_all_types(case: &Case<'_>) {
    let mut keys = vec![
        ("a bigint unsigned, b int", "18446744073709550000 + n, 0"),
        ("a decimal(30,3), b int", "12345678901234567890 + n / 1000, 0"),
        ("a enum('z','a','m'), b float", "1 + n % 3, n / 7"),
        (
            "a varchar(9) charset gbk, b varbinary(9)",
            "ELT(1 + n % 3, 'a', 'B', '中'''), UNHEX(HEX(n))",
        ),
        (
            "a bit(9), b timestamp(3)",
            "n % 2, TIMESTAMP'2026-01-01 00:00:00' + INTERVAL n * 1000 MICROSECOND",
        ),
    ];
    keys.extend(case.database.is_mariadb().then_some(("a uuid, b inet4", "UUID(), '10.0.0.1'")));
    for (index, (columns, values)) in keys.iter().enumerate() {
        case.create(&format!("t{index}"), &format!("{columns}, PRIMARY KEY (a, b)"));
        case.sql(&format!("INSERT INTO t{index} SELECT {values} FROM {}", numbers(300)));
    }
    case.save(&case.flow());
    for change in ["DO 0", "DELETE FROM TABLE ORDER BY a, b LIMIT 10"] {
        for index in 0..keys.len() {
            case.sql(&change.replace("TABLE", &format!("t{index}")));
        }
        for index in 0..keys.len() {
            case.expect_copy(&format!(
                "SELECT count(*), sum(crc32(concat(hex(a), ' ', hex(b), b))) FROM t{index}"
            ));
        }
    }
    assert_eq!(case.events(310 * keys.len()).len(), 310 * keys.len());
}

pub(super) fn random_statements(random: &mut StdRng, rows: u64) -> String {
    let statement = |_| {
        let id = random.random_range(0..rows);
        let other = random.random_range(0..2 * rows);
        match random.random_range(0..5) {
            0 => format!("INSERT IGNORE INTO t (id, amount) VALUES ({other}, {id});"),
            1 => format!("DELETE FROM t WHERE id = {id};"),
            2 => format!("UPDATE IGNORE t SET id = {other} WHERE id = {id};"),
            3 => format!("BEGIN; DELETE FROM t WHERE id BETWEEN {id} AND {id} + 9; ROLLBACK;"),
            _ => {
                format!("UPDATE t SET amount = amount + 0.001 WHERE id BETWEEN {id} AND {id} + 2;")
            }
        }
    };
    (0..20).map(statement).collect()
}

/// Ends the random writes, also if the test fails.
pub(super) struct Stop<'t>(pub(super) &'t AtomicBool);

impl Drop for Stop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

pub(super) fn a_copy_equals_its_source_despite_kills(case: &Case<'_>) {
    let many = std::env::var("FERROMQ_MYSQL_ROWS").map_or(1_000_000, |it| it.parse().unwrap());
    // In every size, the large transaction exceeds the source's buffer.
    let (rows, large, width) =
        if is_whole() { (many, many, 20_000_000 / many) } else { (6000, 3000, 3000) };
    let cluster = case.cluster;
    let name = case.name;
    let seed = rand::random();
    println!("the seed of the random writes is {seed}");
    case.create("t", "id bigint PRIMARY KEY, amount decimal(30, 3), note text");
    case.create("large", "id bigint PRIMARY KEY, note text");
    case.sql(&format!("INSERT INTO t SELECT n, n, repeat('订', 30) FROM {}", numbers(rows)));
    // Without a key, this table would show a repeated event.
    case.sql(&format!("CREATE TABLE {name}_copy.seen (id bigint)"));
    let mut flow = case.flow();
    flow["targets"][1] = serde_json::json!({
        "name": "seen", "type": "mysql", "connection": "db",
        "when": {"pattern": {"subject": [format!("{name}.large")]}},
        "config": {"url": case.url("_copy"), "table": "seen", "body": "$.data.after", "unknownFields": "ignore"},
    });
    let kill_after_rows_in = |table: &str| {
        let query = format!("SELECT 1 FROM {name}_copy.{table} LIMIT 1");
        cluster.wait(name, "the first rows", || !case.sql(&query).is_empty());
        println!("killing the proxy at {}", case.position());
        expect_bounded_memory(case);
        cluster.restart_proxy();
    };
    let is_stopped = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let _stop = Stop(&is_stopped);
        scope.spawn(|| {
            let mut random = StdRng::seed_from_u64(seed);
            while !is_stopped.load(Ordering::Relaxed) {
                case.sql(&(random_statements(&mut random, rows) + "DO SLEEP(0.1);"));
            }
        });
        case.save(&flow);
        kill_after_rows_in("t");
        case.sql(&format!(
            "ALTER TABLE {name}_copy.t ADD extra int; ALTER TABLE t ADD extra int AFTER id"
        ));
        case.sql("UPDATE t SET extra = id WHERE id < 100");
        cluster.wait(name, "the end of the snapshot", || !case.position().contains("snapshot"));
        case.sql(&format!(
            "INSERT INTO large SELECT n, repeat('x', {width}) FROM {}",
            numbers(large)
        ));
        kill_after_rows_in("seen");
    });
    case.expect_copy("SELECT count(*), sum(crc32(concat_ws('|', id, amount, note, extra))) FROM t");
    case.expect_copy("SELECT count(*), sum(crc32(concat(id, note))) FROM large");
    let seen = || case.sql(&format!("SELECT count(*), count(DISTINCT id) FROM {name}_copy.seen"));
    cluster.wait(name, "each row once", || seen() == format!("{large}\t{large}\n"));
    assert_eq!(case.dead(), serde_json::json!([]));
    expect_bounded_memory(case);
}

fn expect_bounded_memory(case: &Case<'_>) {
    let bytes = status_bytes(case.cluster.proxy_id(), "RssAnon:").unwrap();
    println!("the proxy has allocated {} MiB", bytes >> 20);
    assert!(bytes < PROXY_BYTES_MAX);
}
