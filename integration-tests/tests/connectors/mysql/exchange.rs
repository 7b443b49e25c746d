//! Copies a table from PostgreSQL to MySQL, and from there back to PostgreSQL.

use serde_json::{Value, json};

use super::case::{self, Case};
use super::server::Flavor;
use crate::postgres::server::Postgres;

/// A type of PostgreSQL, its counterpart in MySQL, and two values.
#[rustfmt::skip]
const TYPES: &[(&str, &str, [&str; 2])] = &[
    ("bool", "bool", ["true", "false"]),
    ("bigint", "bigint", ["1790000000000000001", "-9223372036854775808"]),
    ("numeric(30,3)", "decimal(30,3)", ["12345678901234567890.123", "-0.001"]),
    ("money", "decimal(19,2)", ["-1234.5", "NULL"]),
    ("real", "float", ["1.2345678", "3.4028235e38"]),
    ("float8", "double", ["0.30000000000000004", "1e-300"]),
    ("text", "text", [r#"E'订单 😀 "\\\n'"#, "''"]),
    ("text", "mediumtext", ["(SELECT string_agg(md5(n::text), '') FROM generate_series(1, 400) n)", "NULL"]),
    ("bytea", "blob", [r"'\x00ff5c'", "''"]),
    ("bit(1)", "bit(1)", ["B'1'", "B'0'"]),
    ("bit(9)", "bit(9)", ["B'001100101'", "B'100000000'"]),
    ("date", "date", ["'2026-02-03'", "'9999-12-31'"]),
    ("time", "time(6)", ["'24:00'", "'08:15:00.000001'"]),
    ("timestamp", "datetime(6)", ["'2026-02-03 08:15:00.000001'", "'1000-01-01'"]),
    ("timestamptz", "timestamp(6) NULL", ["'2026-02-03 08:15:00.5+08'", "NULL"]),
    ("interval", "varchar(40)", ["'-1 year +2 days -00:00:01.5'", "NULL"]),
    ("uuid", "char(36)", ["'a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11'", "NULL"]),
    ("jsonb", "json", [r#"'{"a": [1790000000000000001, 1.5, null]}'"#, r#"'"text"'"#]),
    ("text[]", "json", [r#"ARRAY['NULL', NULL, 'a"}']"#, "'{}'"]),
    ("int[]", "json", ["'{{1,NULL},{3,4}}'", "NULL"]),
];

#[test]
#[ignore = "needs PostgreSQL, MariaDB and MySQL"]
fn a_table_returns_unchanged_from_the_other_kind_of_server() {
    for flavor in [Flavor::MariaDb, Flavor::MySqlWithGtids] {
        case::run(flavor, &[("debezium", round_trip), ("canal", round_trip)], &[]);
    }
}

/// The name of the case is the envelope.
fn round_trip(case: &Case<'_>) {
    let postgres = Postgres::start(&["shop", "back"], &["TimeZone=UTC"]);
    let columns = |of: fn(&(&'static str, &'static str, [&str; 2])) -> &'static str| {
        let columns = TYPES.iter().enumerate().map(|(at, it)| format!(", c{at} {}", of(it)));
        format!("CREATE TABLE t (id int PRIMARY KEY{})", columns.collect::<String>())
    };
    postgres.sql("shop", &columns(|it| it.0));
    postgres.sql("back", &columns(|it| it.0));
    case.sql(&columns(|it| it.1));
    let insert = |id: usize| {
        let values: Vec<&str> = TYPES.iter().map(|it| it.2[id % 2]).collect();
        postgres.sql("shop", &format!("INSERT INTO t VALUES ({id}, {})", values.join(", ")));
    };
    let save = |name: &str, (from, source): (&str, String), (to, target): (&str, String)| {
        let source = json!({"url": source, "tables": "t", "envelope": case.name});
        let target = json!({"url": target, "table": "t", "mode": "cdc"});
        case.save(&json!({
            "name": name,
            "source": {"type": from, "connection": "db", "config": source},
            "targets": [{"name": "copy", "type": to, "connection": "db", "config": target}],
        }));
    };
    let back = format!("{}_back", case.name);
    let expect_return = || {
        let rows = |database| postgres.sql(database, "SELECT * FROM t ORDER BY id");
        case.cluster.wait(&back, "the same rows", || {
            let dead: [Value; 2] =
                [case.dead(), case.cluster.json(&format!("dead list --flow {back}"))];
            assert_eq!(dead, [json!([]), json!([])]);
            rows("back") == rows("shop")
        });
    };
    (0..2).for_each(insert);
    save(case.name, ("postgres", postgres.url("shop")), ("mysql", case.url("")));
    case.cluster.wait(case.name, "the snapshot", || case.sql("SELECT count(*) FROM t") == "2\n");
    save(&back, ("mysql", case.url("")), ("postgres", postgres.url("back")));
    expect_return();
    (2..6).for_each(insert);
    postgres.sql(
        "shop",
        "UPDATE t SET c0 = NOT c0; UPDATE t SET id = 8 WHERE id = 2; DELETE FROM t WHERE id = 1",
    );
    expect_return();
    case.cluster.ok(&format!("flow delete {back} --yes"), "");
}
