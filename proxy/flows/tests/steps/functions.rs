//! Expressions, the `select` of a window, and queries have the same functions and arithmetic, apart from the manual's
//! table of differences.

use std::collections::BTreeSet;
use std::sync::Arc;

use json::number::LongDecimal;
use serde_json::json;
use sql::{Content, Message, Options, ResultColumn, Row, Rows, Scan, TableKind};
use sqlite::scalar::{self, Scalar};

use crate::support::{compile, event, file, run, text};

/// The manual shows the first three fields.
const DATA: &str = r#"{"id":12345678901234567890,"price":"9.50","paid":true,"bid":110.10,"n":2,"zero":0.0,"none":null,
    "ns":1790000000000000001,"at":"2026-01-31T16:15:00+08:00","city":"Köln"}"#;

/// The JSON of a value, or the reason why there is none.
type Outcome = Result<String, String>;

/// The item of the list that these steps make of the events.
fn in_flow(steps: serde_json::Value, data: &[&str]) -> Outcome {
    let plan = compile(&file(&[&format!("steps: {steps}")])).map_err(|error| error.reason)?;
    let mut result = run(&plan, data.iter().map(event));
    match result.targets[0].first().map(text) {
        Some(list) => Ok(list[1..list.len() - 1].to_owned()),
        None => Err(result.dead.remove(0).reason),
    }
}

fn in_expression(sql: &str) -> Outcome {
    in_flow(json!([{"map": [format!("${{{{ {sql} }}}}")]}]), &[DATA])
}

/// Each field of the first event is a column.
fn in_select(sql: &str, data: &[&str]) -> Outcome {
    let mut columns: serde_json::Map<_, _> = serde_json::from_str(data[0]).unwrap();
    for (name, column) in &mut columns {
        *column = json!(format!("$.data.{name}"));
    }

    let select = format!("SELECT {} AS x FROM events", sql.replace("$.data.", ""));
    let window = json!({"count": data.len(), "columns": columns, "select": select});
    in_flow(json!([{"window": window}, {"map": ["$.data.x"]}]), data)
}

fn in_query(sql: &str, data: &[&str]) -> Outcome {
    let field = regex::Regex::new(r"\$\.data\.(\w+)").unwrap();
    let sql = format!("SELECT {} FROM topic('t')", field.replace_all(sql, "body ->> '$1'"));
    let topic = Topic(data.iter().map(ToString::to_string).collect());
    let options = Options { now_ms: 0, has_pushdown: true };

    let mut first = FirstValue::default();
    sql::run(&sql, options, Arc::new(topic), &Arc::default(), &mut first)
        .map_err(|error| error.message)?;
    Ok(first.0)
}

fn in_all(sql: &str) -> [Outcome; 3] {
    [in_expression(sql), in_select(sql, &[DATA]), in_query(sql, &[DATA])]
}

/// Ignores the notation of numbers, booleans and documents, in which the three differ.
fn is_same(outcome: &Outcome, expected: &str) -> bool {
    let Ok(found) = outcome else { return false };
    let is_number = json::number::is_json(expected);
    found == expected
        || is_number && LongDecimal::parse(found) == LongDecimal::parse(expected)
        || matches!((found.as_str(), expected), ("1", "true") | ("0", "false"))
        || expected.starts_with(['{', '[']) && *found == json::quoted(expected)
}

/// The text under a heading of the manual.
fn section(heading: &str) -> String {
    let manual = std::fs::read_to_string("../../docs/reference/expressions.md").unwrap();
    let (_, rest) = manual.split_once(&format!("\n## {heading}\n")).unwrap();
    rest.split("\n## ").next().unwrap().to_owned()
}

/// The cells of the rows that have an example and its value, without their backticks.
fn examples(section: &str) -> Vec<Vec<String>> {
    let rows = section.lines().filter_map(|line| line.strip_prefix("| "));
    let rows = rows.map(|row| Vec::from_iter(row.trim_end_matches([' ', '|']).split(" | ")));
    let is_code = |cell: &str| cell.starts_with('`') && cell.matches('`').count() == 2;
    let has_value = |cell: &&str| *cell == "error" || is_code(cell) && cell.ends_with('`');

    let rows = rows.filter(|cells| is_code(cells[0]) && cells.get(1).is_some_and(has_value));
    let plain = |cell: &&str| cell.trim_matches('`').replace("\\|", "|");
    rows.map(|cells| cells.iter().map(plain).collect()).collect()
}

#[rustfmt::skip]
const CASES: &[(&str, &str)] = &[
    ("0.1 + 0.2 = 0.3", "true"),
    ("$.data.bid * 0.908", "99.9708"),
    ("1.1 * 1.1 - 1", "0.21"),
    ("0.3 / 0.1 + 4.35 * 100", "438"),
    ("1e-1+.2*3-1.E0", "-0.3"),
    ("-($.data.bid) - -0.3", "-109.8"),
    ("$.data.price * 1.1", "10.45"),
    ("$.data.price > 10 OR $.data.price NOT IN (9.5)", "false"),
    ("$.data.id + 1", "12345678901234567891"),
    ("$.data.paid + 0.1 + 0.2", "1.3"),
    ("$.data.none + 1", "null"),
    ("CASE WHEN 0.1 * 3 = 0.3 THEN 0.7 + 0.1 END * 10", "8"),
    ("9223372036854775807 + 1", "9223372036854775808"),
    ("4294967296 * 4294967297", "18446744078004518912"),
    ("12345678901234567890 + 1 - 12345678901234567890", "1"),
    ("12345678901234567890 + 1 = 12345678901234567891", "true"),
    ("-(12345678901234567890 + 1)", "-12345678901234567891"),
    ("12345678901234567891 % 10", "1"),
    ("$.data.ns / 1e18", "1.790000000000000001"),
    ("$.data.ns * 0.5", "895000000000000000.5"),
    ("digits(99999999.99) * 99999999.99", "9999999998000000.0001"),
    ("round(1.005, 2) + round(-2.5) + round(1250, -2)", "1298.01"),
    ("round(12345678901234567890.125, 2)", "12345678901234567890.13"),
    ("abs(-12345678901234567890.5)", "12345678901234567890.5"),
    ("floor(0.29 * 100) + ceil(1.1 * 100) + trunc(2.678, 2)", "141.67"),
    ("mod(0.3, 0.1) + mod(-7.5, 2) + sign(-0.1)", "-2.5"),
    ("round(5) / 2", "2.5"),
    ("round(NULL, 2)", "null"),
    ("$.data.n IS TRUE", "true"),
    ("$.data.n IS NOT TRUE", "false"),
    ("$.data.n IS FALSE", "false"),
    ("$.data.bid IS NOT DISTINCT FROM TRUE", "true"),
    ("$.data.price IS TRUE AND $.data.paid IS TRUE AND $.data.zero IS FALSE", "true"),
    ("$.data.none IS TRUE OR $.data.none IS FALSE OR $.data.city IS TRUE", "false"),
    ("$.data.none IS NOT TRUE AND $.data.none IS NOT FALSE", "true"),
    ("$.data.n > 1 IS TRUE", "true"),
    ("$.data.n IS 1", "false"),
    ("upper($.data.city) || lower('ÀÉ') || length('杭州')", r#""KÖLNàé2""#),
    ("split_part($.data.none, '/', 1)", "null"),
    ("regexp_extract($.data.city, 'x')", "null"),
    ("$.data.city REGEXP '^K.ln$'", "true"),
    ("hour($.data.at) + hour($.data.at, 'Asia/Shanghai')", "24"),
    ("ms('2026-01-31 08:00', 'Europe/Berlin') - ms(1769842800000)", "0"),
    ("iso($.data.at)", r#""2026-01-31T08:15:00.000Z""#),
    ("iso(bucket(ms($.data.at), 'PT1H'))", r#""2026-01-31T08:00:00.000Z""#),
    ("timediff('2026-02-01', $.data.at)", r#""+0000-00-00 15:45:00.000""#),
    ("json_object('a', 0.25 + 1, 'b', json_array($.data.city, NULL))", r#"{"a":1.25,"b":["Köln",null]}"#),
    ("json_remove(json_set('{\"a\":1}', '$.b', '2'), '$.a')", r#"{"b":"2"}"#),
    ("'{\"a\":[1]}' -> 'a'", "[1]"),
];

#[test]
fn the_three_give_the_same_values_apart_from_the_table_of_differences() {
    let mut cases = examples(&(section("Operators") + &section("Functions")));
    assert!(cases.len() > 20);
    cases.extend(CASES.iter().map(|(sql, value)| vec![(*sql).to_owned(), (*value).to_owned()]));

    let mut faults = Vec::new();
    for case in cases {
        let outcomes = in_all(&case[0]);
        if !outcomes.iter().all(|outcome| is_same(outcome, &case[1])) {
            faults.push(format!("{}: {outcomes:?}", case[0]));
        }
    }

    let differences = examples(&section("Differences"));
    assert!(differences.len() > 10);
    for row in differences {
        let outcomes = in_all(&row[0]);
        let cells = outcomes.iter().map(|outcome| outcome.as_deref().unwrap_or("error"));
        if !cells.eq(row[1..4].iter().map(String::as_str)) || row[1] == row[2] && row[2] == row[3] {
            faults.push(format!("{}: {outcomes:?}", row[0]));
        }
    }
    assert!(faults.is_empty(), "{}", faults.join("\n"));
}

#[test]
fn aggregates_of_money_are_exact_in_a_select_and_in_a_query() {
    let data =
        [r#"{"p":0.1,"q":3}"#, r#"{"p":19.99,"q":7}"#, r#"{"p":0.2,"q":3}"#, r#"{"p":1.10,"q":3}"#];
    for (sql, expected) in [
        ("sum($.data.p)", "21.39"),
        ("sum($.data.p * $.data.q)", "144.13"),
        ("avg($.data.p)", "5.3475"),
        ("avg($.data.p) = sum($.data.p) / count(*)", "true"),
        ("round(avg($.data.p), 3)", "5.348"),
        ("median($.data.p)", "0.65"),
        ("percentile($.data.p, 10)", "0.13"),
        ("max($.data.p) - min($.data.p)", "19.89"),
        ("sum($.data.p) FILTER (WHERE $.data.p < 1) * 3", "0.9"),
        ("sum($.data.p) OVER (ROWS BETWEEN 1 - 1 PRECEDING AND 2 - 1 FOLLOWING) * 1.1", "22.099"),
        ("sum(digits($.data.p) + 1e30) - 4e30", "21.39"),
    ] {
        for outcome in [in_select(sql, &data), in_query(sql, &data)] {
            assert!(is_same(&outcome, expected), "{sql}: {outcome:?}");
        }
    }

    let long = in_select("$.data.id + 1", &[DATA]);
    assert_eq!(long.as_deref(), Ok("12345678901234567891"));
    assert_eq!(in_select("$.data.id = 12345678901234567890", &[DATA]).as_deref(), Ok("1"));
    assert_eq!(in_query("body -> '$.id' + 1", &[DATA]), long);
    assert_eq!(in_query("$.data.id = 12345678901234567890", &[DATA]).as_deref(), Ok("1"));
}

#[test]
fn a_function_exists_in_all_three_or_the_manual_gives_a_reason() {
    // Keywords, our rewrites, and SQLite's helpers for tables and statements that no query can have.
    const INTERNAL: &str = "and between in is not or ferromq_* sqlite_* fts* rtree* bm25 highlight match matchinfo \
                            offsets optimize snippet subtype changes total_changes last_insert_rowid load_extension";
    let all = scalar::call("SELECT group_concat(name) FROM pragma_function_list", [].into_iter());
    let Ok(Scalar::Text(of_sqlite)) = all else { panic!("{all:?}") };
    let of_expressions = events::sql::function_names();

    let mut names = BTreeSet::from_iter(of_sqlite.split(','));
    names.extend(&of_expressions);
    names.extend(sql::FUNCTIONS.iter().map(|function| function.name()));
    names.retain(|name| name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_'));

    let has = |list: &str, separator: char, name: &str| {
        let is_prefix = |prefix: &str| !prefix.is_empty() && name.starts_with(prefix);
        list.split(separator)
            .any(|word| word == name || word.strip_suffix('*').is_some_and(is_prefix))
    };
    let exists = |outcome: Outcome| !outcome.is_err_and(|it| it.contains("no such function"));
    let functions = section("Functions").replace('(', "`");
    let differences = section("Differences").replace('(', "`");
    let aggregates = &functions[functions.find("### Aggregates").unwrap()..];

    let mut faults = Vec::new();
    for name in names.into_iter().filter(|name| !has(INTERNAL, ' ', name)) {
        let call = format!("\"{name}\"(NULL)");
        let places = [
            of_expressions.contains(&name),
            exists(in_select(&call, &[DATA])),
            exists(in_query(&call, &[DATA])),
        ];
        let list: &str = match places {
            [true, true, true] => &functions,
            [false, true, true] if has(aggregates, '`', name) => aggregates,
            _ => &differences,
        };
        if !has(list, '`', name) {
            faults.push(format!("{name}: {places:?}"));
        }
    }
    assert!(faults.is_empty(), "the manual does not list:\n{}", faults.join("\n"));
}

/// The bodies of the messages of a topic.
struct Topic(Vec<String>);

struct Bodies(std::vec::IntoIter<String>);

#[derive(Default)]
struct FirstValue(String);

impl sql::Source for Topic {
    fn check(&self, _: TableKind, _: &str) -> Result<(), sql::Error> {
        Ok(())
    }

    fn scan(&self, _: &Scan) -> Result<Box<dyn Rows>, sql::Error> {
        Ok(Box::new(Bodies(self.0.clone().into_iter())))
    }
}

impl Rows for Bodies {
    fn next(&mut self) -> Result<Option<Row>, sql::Error> {
        Ok(self.0.next().map(|body| {
            let content = Content::Message(Message {
                properties: Default::default(),
                body: body.into_bytes().into(),
                with_trailer: None,
                time_ms: 0,
                stored_at: (([127, 0, 0, 1], 1).into(), 0),
            });
            Row { broker: "b".into(), queue: 0, offset: 0, part: 0, stored_ms: 0, content }
        }))
    }
}

impl sql::Output for FirstValue {
    fn columns(&mut self, _: Vec<ResultColumn>) -> Result<(), sql::Error> {
        Ok(())
    }

    fn row(&mut self, json: &str) -> Result<bool, sql::Error> {
        json[1..json.len() - 1].clone_into(&mut self.0);
        Ok(false)
    }
}
