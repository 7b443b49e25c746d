//! Runs queries as a window does.

use std::time::Duration;

use sqlite::{Database, Error, ErrorKind, Limits, Query};

const ENDLESS: &str = "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE (SELECT max(a) FROM events))";

fn compile(select: &str, limits: Limits) -> Result<Query, Error> {
    Query::compile(select, &["a".into(), "b".into()], limits)
}

fn run(select: &str, rows: &[&str]) -> String {
    let result =
        compile(select, Limits::default()).and_then(|query| Database::new(&query).run(rows));
    result.unwrap_or_else(|error| panic!("{select}: {error:?}")).join(" ")
}

#[test]
fn each_run_sees_only_its_own_rows() {
    let select =
        "SELECT a, sum(b) AS sold FROM events GROUP BY a ORDER BY sold DESC LIMIT 2; -- the best";
    let query = compile(select, Limits::default()).unwrap();
    assert_eq!(query.result_columns(), ["a", "sold"]);
    let mut database = Database::new(&query);
    let result = database.run([r#"["x",1]"#, r#"["y",5]"#, r#"["x",2]"#, r#"["z",null]"#]).unwrap();
    assert_eq!(result, [r#"{"a":"y","sold":5}"#, r#"{"a":"x","sold":3}"#]);
    assert_eq!(database.run([r#"["x",1]"#, "[1]"]).unwrap_err().kind, ErrorKind::Failed);
    assert_eq!(database.run([r#"["x",7]"#]).unwrap(), [r#"{"a":"x","sold":7}"#]);
}

#[test]
fn values_pass_a_query_unchanged() {
    for value in [
        "1790000000000000001",
        "18446744073709551615",
        "100000000000000000000",
        "12345678901234567890.123",
        "-0.10000000000000000001",
        "1e999",
        "19.99",
        "1",
        "null",
        "true",
        "false",
        r#""杭州 \"\u0000""#,
        r#""007""#,
        r#""[1]""#,
        r#"{"id":12345678901234567890.123,"list":[null]}"#,
    ] {
        let result = run(
            "SELECT x FROM (SELECT a AS x, b FROM events) ORDER BY b",
            &[&format!("[{value},0]")],
        );
        assert_eq!(result, format!(r#"{{"x":{value}}}"#));
    }
}

#[test]
fn long_numbers_are_grouped_sorted_and_compared() {
    let rows = [
        "[18446744073709551615,1]",
        "[0.1,1]",
        "[18446744073709551614,1]",
        "[18446744073709551615,1]",
        "[0.10000000000000000001,1]",
    ];
    assert_eq!(
        run("SELECT a, count(*) AS n FROM events GROUP BY a ORDER BY a", &rows),
        r#"{"a":0.1,"n":1} {"a":0.10000000000000000001,"n":1} {"a":18446744073709551614,"n":1} {"a":18446744073709551615,"n":2}"#
    );
    assert_eq!(
        run("SELECT digits(min(a)) AS a FROM events WHERE a > 100", &rows),
        r#"{"a":"18446744073709551614"}"#
    );
    assert_eq!(run("SELECT a FROM events LIMIT 1", &rows), r#"{"a":18446744073709551615}"#);
}

#[test]
fn functions_give_the_documented_values() {
    for (expression, values, expected) in [
        ("sum(a)", "0.1 0.2 null", "0.3"),
        ("sum(a)", "12345678901234567890.123 0.001", "12345678901234567890.124"),
        ("sum(a)", "9223372036854775807 2", "9223372036854775809"),
        ("sum(a)", "1e300 1e300", "2e300"),
        ("sum(a)", "null", "null"),
        ("sum(a)", r#""1.5" 2"#, "3.5"),
        ("sum(a)", "true false", "1"),
        ("sum(a) / count(*)", "1.5 1.5", "1.5"),
        ("sum(DISTINCT a)", "2 2 3", "5"),
        ("avg(a)", "0.1 0.2", "0.15"),
        ("median(a)", "4 1 null 2 10", "3.0"),
        ("percentile(a, 75)", "1 2 3 4 5", "4.0"),
        ("stddev_pop(a)", "2 4 4 4 5 5 7 9", "2.0"),
        ("variance(a)", "1", "null"),
        ("sqrt(a) + pow(2, 3) + floor(1.5)", "9", "12.0"),
        ("ln(a)", "0", "null"),
        ("mod(a, 10)", "1790000000000000001", "1"),
        ("a REGEXP '^杭.$'", r#""杭州""#, "1"),
        ("json_group_array(a ->> 'n')", r#"{"n":1} {"n":2}"#, "[1,2]"),
        ("(SELECT sum(value) FROM json_each(a))", "[1,2]", "3"),
    ] {
        let rows: Vec<_> = values.split(' ').map(|value| format!("[{value},0]")).collect();
        let rows: Vec<_> = rows.iter().map(String::as_str).collect();
        let result = run(&format!("SELECT {expression} AS x FROM events"), &rows);
        assert_eq!(result, format!(r#"{{"x":{expected}}}"#), "{expression} of {values}");
    }
    let moving = "SELECT sum(a) OVER (ORDER BY b ROWS 1 PRECEDING) AS x FROM events";
    assert_eq!(run(moving, &["[0.1,1]", "[0.2,2]", "[0.4,3]"]), r#"{"x":0.1} {"x":0.3} {"x":0.6}"#);
}

#[test]
fn a_wrong_query_is_refused() {
    for (select, position, expected) in [
        ("SELECT a,\n  '州', c FROM events", Some((2, 8)), "the columns of `events` are: a, b"),
        ("SELECT \"misspelt\" FROM events", Some((1, 8)), "no such column"),
        ("SELECT a\nFROM events\nWHERE AND b", Some((3, 7)), "syntax error"),
        ("SELECT nothing_like(a) FROM events", Some((1, 8)), "no such function"),
        ("SELECT a FROM orders", None, "the table `events`"),
        ("SELECT a, b AS a FROM events", None, "two columns named `a`"),
        ("SELECT ?", None, "parameters"),
        ("", None, "empty"),
        ("SELECT 1; SELECT 2", None, "one SELECT"),
        ("EXPLAIN SELECT 1", None, "one SELECT"),
        ("DELETE FROM events RETURNING a", None, "one SELECT"),
        ("ATTACH ':memory:' AS other", None, "one SELECT"),
        ("VACUUM", None, "one SELECT"),
        ("PRAGMA temp_store", None, "one SELECT"),
        ("SELECT * FROM pragma_database_list", None, "one SELECT"),
        ("SELECT load_extension('none')", None, "one SELECT"),
        (&format!("SELECT 1{}", "+a".repeat(5000)), None, "too large"),
    ] {
        let error = compile(select, Limits::default()).expect_err(select);
        assert!(
            error.kind == ErrorKind::Sql && error.message.contains(expected),
            "{select:.80}: {error:?}"
        );
        assert!(
            position.is_none() || error.line.zip(error.column) == position,
            "{select}: {error:?}"
        );
    }
}

#[test]
fn column_names_stay_text() {
    let compile = |names: &[&str], select| {
        let names: Vec<_> = names.iter().map(|&name| name.into()).collect();
        Query::compile(select, &names, Limits::default())
    };
    let query = compile(&["a\"); --", "order"], "SELECT * FROM events").unwrap();
    assert_eq!(Database::new(&query).run(["[1,2]"]).unwrap(), [r#"{"a\"); --":1,"order":2}"#]);
    let query = compile(&[], "SELECT count(*) AS n FROM events").unwrap();
    assert_eq!(Database::new(&query).run(["[]", "[]"]).unwrap(), [r#"{"n":2}"#]);
    assert_eq!(compile(&["id", "ID"], "SELECT 1").unwrap_err().kind, ErrorKind::Columns);
}

#[test]
fn a_runaway_query_fails_and_the_next_run_works() {
    let patient =
        Limits { time: Duration::from_secs(60), memory_bytes: 4 << 20, ..Limits::default() };
    let hasty = Limits { time: Duration::from_millis(100), ..Limits::default() };
    for (select, limits, kind) in [
        ("SELECT count(*) FROM n", hasty, ErrorKind::Time),
        ("SELECT max(length(hex(zeroblob(1000000 + i % 2)))) FROM n", hasty, ErrorKind::Time),
        (
            "SELECT hex(zeroblob(a * 4000000)) LIKE '%' || hex(zeroblob(490)) || 'b%' FROM events",
            hasty,
            ErrorKind::Time,
        ),
        ("SELECT i, hex(zeroblob(500)) FROM n ORDER BY -i", patient, ErrorKind::Memory),
        ("SELECT length(group_concat(i)) FROM n", patient, ErrorKind::Memory),
        ("SELECT median(i) FROM n", patient, ErrorKind::Memory),
        ("SELECT i FROM n", patient, ErrorKind::Result),
        ("SELECT hex(zeroblob(5000)) FROM n", patient, ErrorKind::Result),
        ("SELECT length(randomblob(max(a) * 1e9)) FROM events", patient, ErrorKind::Failed),
    ] {
        let mut database = Database::new(&compile(&format!("{ENDLESS} {select}"), limits).unwrap());
        let error = database.run(["[1,0]"]).expect_err(select);
        assert_eq!(error.kind, kind, "{select}: {error:?}");
        assert_eq!(database.run(["[0,0]"]).map(|rows| rows.len()), Ok(1), "{select}");
    }
}
