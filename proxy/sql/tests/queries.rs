//! Queries over messages in memory. The source returns exactly the rows that a scan selects.
#![allow(clippy::unwrap_used, reason = "a test may panic, in its helpers too")]

use std::sync::Arc;

use parking_lot::Mutex;
use protocol::kafka::records;
use protocol::properties;
use protocol::record::Record;
use rand::prelude::*;
use sql::{
    Content, Decoder, Error, ErrorKind, Lookup, Message, Meter, Options, Order, Output,
    ResultColumn, Row, Rows, Scan, Source, TableKind,
};

const NOW_MS: i64 = 1_800_000_000_000;

/// The queries of a process share their memory, and some tests use all of it.
static TURN: Mutex<()> = Mutex::new(());

struct Memory {
    rows: Vec<Row>,
    /// The topic `many` repeats the rows this often.
    copies: usize,
    scans: Mutex<Vec<Scan>>,
    meter: Mutex<Arc<Meter>>,
}

struct List(Box<dyn Iterator<Item = Row>>);

impl Rows for List {
    fn next(&mut self) -> Result<Option<Row>, Error> {
        Ok(self.0.next())
    }
}

impl Source for Memory {
    fn check(&self, _: TableKind, name: &str) -> Result<(), Error> {
        if name == "secret" { Err(Error::new(ErrorKind::Forbidden, "forbidden")) } else { Ok(()) }
    }

    fn scan(&self, scan: &Scan) -> Result<Box<dyn Rows>, Error> {
        self.check(scan.table, &scan.name)?;
        self.scans.lock().push(scan.clone());
        if scan.lookup.is_none() {
            self.meter.lock().count_scan(scan)?;
        }
        let mut rows = self.rows.clone();
        rows.retain(|row| {
            let Content::Message(message) = &row.content else { return true };
            let property =
                |name| properties::get_str(&message.properties, name).unwrap_or_default();
            let has_key = |keys: &std::collections::BTreeSet<String>| {
                property("KEYS").split(' ').any(|key| keys.contains(key))
            };
            scan.stored_ms.contains(&row.stored_ms)
                && scan.offsets.contains(&row.offset)
                && scan.tags.as_ref().is_none_or(|tags| tags.contains(property("TAGS")))
                && scan.lookup.as_ref().is_none_or(|(_, keys)| has_key(keys))
        });
        if scan.order == Order::Descending {
            rows.reverse();
        }
        let count = rows.len() * if scan.name == "many" { self.copies } else { 1 };
        Ok(Box::new(List(Box::new(rows.into_iter().cycle().take(count)))))
    }

    fn decoder(&self, _: TableKind, name: &str) -> Option<Arc<dyn Decoder>> {
        struct Lengths;
        impl Decoder for Lengths {
            fn to_json(&self, row: &Row) -> Option<sql::Body> {
                Some(sql::Body::Json(format!("{{\"length\": {}}}", row.body()?.len())))
            }
        }
        (name == "encoded").then(|| Arc::new(Lengths) as _)
    }
}

#[derive(Debug, Default)]
struct Collected {
    names: Vec<String>,
    rows: Vec<String>,
}

impl Output for Collected {
    fn columns(&mut self, columns: Vec<ResultColumn>) -> Result<(), Error> {
        self.names = columns.into_iter().map(|column| column.name).collect();
        Ok(())
    }

    fn row(&mut self, json: &str) -> Result<bool, Error> {
        self.rows.push(json.to_owned());
        Ok(true)
    }
}

/// Messages with these tags, keys and bodies, which were stored one millisecond apart.
fn messages<B: AsRef<[u8]>>(all: &[(&str, &str, B)], copies: usize) -> Arc<Memory> {
    let row = |(offset, (tag, keys, body)): (i64, &(&str, &str, B))| Row {
        broker: "b".into(),
        queue: 0,
        offset,
        part: 0,
        stored_ms: NOW_MS - 10 + offset,
        content: Content::Message(Message {
            properties: properties::encode([("TAGS", *tag), ("KEYS", *keys)]).into(),
            body: body.as_ref().to_vec().into(),
            with_trailer: None,
            time_ms: NOW_MS - 20,
            stored_at: (([127, 0, 0, 1], 1).into(), offset),
        }),
    };
    let rows = (0..).zip(all).map(row).collect();
    Arc::new(Memory { rows, copies, scans: Mutex::default(), meter: Mutex::default() })
}

fn orders() -> Arc<Memory> {
    let all: [(_, _, &[u8]); 5] = [
        ("paid", "a b", br#"{"city": "Oslo", "total": 0.1, "n": 7}"#),
        ("paid", "b", br#"{"city": "Oslo", "total": 0.2, "n": 9223372036854775807}"#),
        ("7", "7", br#"{"city": "Lima", "total": 5, "n": 7}"#),
        ("sent", "", b"plain"),
        ("", "c", b"\xff\x00"),
    ];
    messages(&all, 40)
}

fn run(source: &Arc<Memory>, sql: &str, has_pushdown: bool) -> Result<Collected, Error> {
    let _turn = TURN.lock();
    let meter = Arc::<Meter>::default();
    let mut output = Collected::default();
    *source.meter.lock() = meter.clone();
    source.scans.lock().clear();
    let options = Options { now_ms: NOW_MS, has_pushdown };
    sql::run(sql, options, source.clone(), &meter, &mut output).map(|()| output)
}

/// The rows of a query, which must be the same with and without pushdown.
#[track_caller]
fn rows(source: &Arc<Memory>, sql: &str) -> String {
    let [plain, pushed] = [false, true]
        .map(|it| run(source, sql, it).unwrap_or_else(|error| panic!("{sql}: {error}")));
    assert_eq!((&plain.names, &plain.rows), (&pushed.names, &pushed.rows), "{sql}");
    pushed.rows.concat()
}

#[test]
fn queries_give_these_rows() {
    #[rustfmt::skip]
    let cases = [
        ("SELECT body ->> '$.city', sum(body ->> 'total') FROM topic('t') GROUP BY 1", r#"[null,null]["Lima",5]["Oslo",0.3]"#),
        ("SELECT sum(body ->> 'n') FROM topic('t')", "[9223372036854775821]"),
        ("SELECT body, text, bytes, size FROM topic('t') WHERE offset > 2", r#"[null,"plain",null,5][null,null,{"base64":"/wA="},2]"#),
        ("SELECT count(*) FROM topic('t') WHERE tag = 'PAID' COLLATE NOCASE", "[2]"),
        ("SELECT count(*) FROM topic('t') WHERE tag COLLATE NOCASE IN ('PAID', 'x')", "[2]"),
        ("SELECT offset FROM topic('t') WHERE tag = 7 AND key = 7.0 / 1 OR key = 7", "[2]"),
        ("SELECT offset FROM topic('t') WHERE offset > 0.5 AND offset <= '2'", "[1][2]"),
        ("SELECT offset FROM topic('t') WHERE offset IN (1, NULL, 3.0)", "[1][3]"),
        ("SELECT offset FROM topic('t') ORDER BY size LIMIT 1", "[4]"),
        ("SELECT offset FROM topic('t') WHERE tag != 'sent' ORDER BY stored_ms DESC LIMIT 1 OFFSET 1", "[1]"),
        ("SELECT key, count(*) FROM topic('t') GROUP BY key", r#"[null,1]["7",1]["a",1]["b",2]["c",1]"#),
        ("SELECT offset FROM topic('t') WHERE key = 'b' OR (key = 'c' AND size = 2) OR (key = 'b' AND size > 0) ORDER BY 1", "[0][1][4]"),
        ("SELECT count(*) FROM topic('t') a JOIN topic('t') b ON b.key = a.body ->> 'n'", "[2]"),
        ("SELECT count(*) FROM topic('t') WHERE tag = body ->> 'n'", "[1]"),
        ("SELECT properties ->> 'TAGS', o.\"body\" ->> 'n' - o.body ->> 'total' FROM topic('t') o LIMIT 1", r#"["paid",6.9]"#),
        ("SELECT ' ' || body ->> 'n', -body ->> 'n', 'body ->> ''n''' /* body ->> 'n' */ FROM topic('t') LIMIT 1", r#"[7,null,"body ->> 'n'"]"#),
        ("SELECT (SELECT body ->> 'n' FROM (SELECT '{\"n\":1}' AS body)), body ->> 'n' FROM topic('t') LIMIT 1", "[1,7]"),
        ("SELECT \"body ->> 'n'\" FROM (SELECT body ->> 'n' FROM topic('t')) LIMIT 1", "[7]"),
        ("SELECT count(*) FROM (SELECT 't' AS name UNION SELECT 'T'), topic(name)", "[10]"),
        ("SELECT body ->> 'length' FROM topic('encoded') WHERE offset = 4", "[2]"),
        ("SELECT ms('2027-01-15T16:00:00+08:00') = now_ms(), now_ms() - ago('1d2h'), iso(bucket(ms('2026-01-31') + 61001, '1m'))", r#"[1,93600000,"2026-01-31T00:01:00.000Z"]"#),
        ("SELECT instr(a, b), length(replace(a, b, '')), trim(a, replace(b, 0, 1) || 0) FROM (SELECT hex(zeroblob(1000000)) AS a, hex(zeroblob(400000)) || 'b' AS b)", r#"[0,2000000,""]"#),
        ("SELECT sqrt(16), median(offset) FROM topic('t')", "[4.0,2.0]"),
    ];
    for (sql, expected) in cases {
        assert_eq!(rows(&orders(), sql), expected, "{sql}");
    }
}

#[test]
fn conditions_reach_the_source_in_one_scan() {
    let source = orders();
    let sql = "SELECT 1 FROM topic('t') WHERE stored_ms > ago('9ms') AND stored_ms < now_ms() AND queue IN (0, 2) \
               AND offset BETWEEN 1 AND 3 AND tag IN ('paid', 'sent') AND key IN ('a', 'b') AND broker = 'b' \
               ORDER BY stored_ms DESC";
    assert_eq!(rows(&source, sql), "");
    let texts = |texts: &[&str]| texts.iter().map(ToString::to_string).collect();
    let expected = Scan {
        stored_ms: NOW_MS - 8..=NOW_MS - 1,
        offsets: 1..=3,
        brokers: Some(texts(&["b"])),
        queues: Some([0, 2].into()),
        tags: Some(texts(&["paid", "sent"])),
        lookup: Some((Lookup::Key, texts(&["a", "b"]))),
        order: Order::Descending,
        ..Scan::all(TableKind::Topic, "t".to_owned())
    };
    assert_eq!(*source.scans.lock(), [expected]);
}

#[test]
fn a_scan_needs_the_content_only_for_its_columns() {
    let source = orders();
    for (columns, needs_content) in [
        ("count(*)", false),
        ("broker, queue, offset, stored_ms", false),
        ("size", true),
        ("body ->> 'n'", true),
        ("(SELECT 1 WHERE tag = 'paid')", true),
    ] {
        run(&source, &format!("SELECT {columns} FROM topic('t')"), true).unwrap();
        assert_eq!(source.scans.lock()[0].needs_content, needs_content, "{columns}");
    }
}

#[test]
fn mistakes_and_limits_have_clear_errors() {
    use ErrorKind::{Failed, Forbidden, Invalid, Limit};
    #[rustfmt::skip]
    let cases = [
        ("SELECT 1 FROM topic('t') WHERE stored_ms > '2026-01-01'", Invalid, "ms('"),
        ("SELECT 1 FROM topic('t') WHERE stored_ms > datetime('now')", Invalid, "ago('"),
        ("SELECT 1 FROM topic('t') WHERE tag = \"paid\"", Invalid, "has the columns broker"),
        ("SELECT 1 FROM orders", Invalid, "topic('NAME')"),
        ("SELECT 1 FROM topic", Invalid, "no argument"),
        ("SELECT 1 FROM topic(NULL)", Invalid, "name of a topic"),
        ("SELECT ?", Invalid, "parameters"),
        ("SELECT 1; SELECT 2", Invalid, "one SELECT"),
        ("ATTACH ':memory:' AS other", Invalid, "one SELECT"),
        ("VACUUM INTO ':memory:'", Invalid, "one SELECT"),
        ("PRAGMA temp_store = FILE", Invalid, "one SELECT"),
        ("CREATE TABLE t (a)", Invalid, "one SELECT"),
        ("SELECT * FROM pragma_database_list", Invalid, "one SELECT"),
        ("SELECT load_extension('none')", Invalid, "one SELECT"),
        ("SELECT ago('yesterday')", Failed, "not a duration"),
        ("SELECT 1 FROM topic('secret') WHERE 0", Forbidden, "forbidden"),
        ("SELECT count(*) FROM topic(substr('secrets', 1, 6))", Forbidden, "forbidden"),
        ("SELECT count(*) FROM topic('many') a CROSS JOIN topic('t') b ON a.body ->> 'n' = b.body ->> 'n'", Limit("scans"), "MATERIALIZED"),
        ("SELECT replace(hex(zeroblob(1000000)), 0, hex(zeroblob(1000000)))", Limit("value"), "16 MiB"),
        ("SELECT zeroblob(20000000)", Limit("value"), "16 MiB"),
        ("SELECT zeroblob(5000000) || offset AS v FROM topic('many') ORDER BY v", Limit("memory"), "256 MiB"),
    ];
    for (sql, kind, part) in cases {
        let error = run(&orders(), sql, true).expect_err(sql);
        assert!(error.kind == kind && error.message.contains(part), "{sql}: {error:?}");
    }
    assert_eq!(run(&orders(), "SELECT\n  nothing_", true).unwrap_err().position, Some((2, 3)));
}

/// The rows of a query, and the size of its temporary files at the last one.
fn rows_and_file_bytes(source: &Arc<Memory>, sql: &str, has_pushdown: bool) -> (String, u64) {
    struct FileSize(String, u64);
    impl Output for FileSize {
        fn columns(&mut self, _: Vec<ResultColumn>) -> Result<(), Error> {
            Ok(())
        }

        fn row(&mut self, json: &str) -> Result<bool, Error> {
            self.0 += json;
            self.1 = sqlite::spill::bytes();
            Ok(true)
        }
    }

    let _turn = TURN.lock();
    let mut output = FileSize(String::new(), 0);
    let options = Options { now_ms: 0, has_pushdown };
    sql::run(sql, options, source.clone(), &Arc::default(), &mut output).unwrap();
    assert_eq!(sqlite::spill::bytes(), 0);
    (output.0, output.1)
}

#[test]
fn grouping_needs_files_only_if_it_keeps_the_bodies() {
    let body = format!(r#"{{"city": "Oslo", "note": "{}"}}"#, "x".repeat(1 << 20));
    let source = messages(&[("", "", body)], 270);
    let sql =
        "SELECT body ->> '$.city' AS city, count(*), median(1) FROM topic('many') GROUP BY city";
    for has_pushdown in [true, false] {
        let (rows, bytes) = rows_and_file_bytes(&source, sql, has_pushdown);
        assert_eq!(rows, r#"["Oslo",270,1.0]"#);
        assert_eq!(bytes > sql::MEMORY_BYTES_MAX as u64, !has_pushdown, "{bytes}");
    }
}

#[test]
fn grouping_sorts_neither_the_rows_that_it_can_add_up_nor_whole_elements() {
    let body = format!(r#"[{{"n": 2, "note": "{}"}}]"#, "x".repeat(1 << 20));
    let source = messages(&[("", "", body)], 20);
    #[rustfmt::skip]
    let cases = [
        ("SELECT count(*), sum(body -> '$[0].n'), max(body -> '$[0].n'), min(size) > 0, count(DISTINCT queue) FROM # GROUP BY tag", r#"[20,40,"2",1,1]"#),
        ("SELECT median(item.value ->> 'n') FROM #, json_each(body) AS item GROUP BY tag", "[2.0]"),
    ];
    for (sql, expected) in cases {
        for has_pushdown in [true, false] {
            let (rows, bytes) =
                rows_and_file_bytes(&source, &sql.replace('#', "topic('many')"), has_pushdown);
            assert_eq!((rows.as_str(), bytes == 0), (expected, has_pushdown), "{sql}");
        }
    }
}

#[test]
fn groups_are_the_same_with_the_hash_table_as_with_sorting() {
    let seed = std::env::var("FERROMQ_SEED").map_or(1, |seed| seed.parse().unwrap());
    let mut random = StdRng::seed_from_u64(seed);
    #[rustfmt::skip]
    let values = [
        "null", "1", "1.0", "-7", "0.1", "0.2", "\"1\"", "\"9.50\"", "\"a\"", "\"A\"", "\"\"", "[1]", "999999999999999",
        "9223372036854775807", "18446744073709551615",
    ];
    let mut body = || {
        let [k, x] = [(); 2].map(|()| values.choose(&mut random).unwrap());
        format!(r#"{{"k": {k}, "x": {x}, "all": [{k}, {x}, 3]}}"#)
    };
    let tags = ["paid", "PAID", ""].into_iter().cycle();
    let all = Vec::from_iter(tags.take(300).map(|tag| (tag, "a b", body())));
    let source = messages(&all, 1);

    #[rustfmt::skip]
    let queries = [
        "SELECT @k, count(*), count(@x), sum(@x), total(@x), avg(@x), offset FROM # GROUP BY 1",
        "SELECT @k AS oid, min(@x), max(@x), min(offset), max(stored_ms), COUNT(*) FROM # GROUP BY oid",
        "SELECT tag, max(@x), offset, sum(size) FROM # WHERE offset % 7 > 1 OR size = 0 GROUP BY tag",
        "SELECT tag, count(*), min(@k COLLATE NOCASE), max(size, 40) FROM # GROUP BY tag COLLATE NOCASE;",
        "SELECT tag, count(DISTINCT @k), sum(DISTINCT size), count(*) FROM # GROUP BY tag",
        "SELECT lower(tag) AS tag, @k k, sum(offset) / count(*) FROM # GROUP BY tag, k HAVING count(*) > 5 ORDER BY sum(offset), 1, 2 LIMIT 9",
        "SELECT tag, @k, count(*) FROM # GROUP BY (2), 1 COLLATE NOCASE",
        "SELECT *, count(*) FROM (SELECT tag, @k FROM #) GROUP BY 2",
        "SELECT tag FROM # GROUP BY tag",
        "SELECT tag, n FROM (SELECT tag, offset AS n FROM # ORDER BY offset DESC) GROUP BY tag",
        "WITH newest AS (SELECT tag, offset AS n FROM # ORDER BY stored_ms DESC) SELECT tag, n FROM newest GROUP BY tag",
        "SELECT stored_ms, count(*), sum(length(key)) FROM # GROUP BY stored_ms",
        "SELECT tag, count(*), sum(e.key) FROM #, json_each(body, '$.all') e WHERE e.value IS NOT 3 GROUP BY 1",
        "SELECT tag, count(*), count(column1) FROM # LEFT JOIN (VALUES (1), (1), (2)) ON column1 = offset % 4 GROUP BY 1",
        "SELECT tag, count(*) FROM # RIGHT JOIN (VALUES (1), (-1), (-1)) ON column1 = offset % 4 WHERE column1 < 0 GROUP BY 1",
        "SELECT tag, count(*) FROM # WHERE EXISTS (SELECT 1 FROM json_each('[1, 2]') WHERE value = offset % 4) GROUP BY 1",
        "SELECT tag, count(*) FROM # WHERE (SELECT count(*) FROM json_each('[1, 2]') WHERE value = offset % 4) GROUP BY 1",
        "SELECT tag, count(*), median(offset), \"sum\"(size), length(group_concat(size)) FROM # GROUP BY 1",
        "SELECT tag, count(*) FILTER (WHERE offset > 9), sum(count(*)) OVER () FROM # GROUP BY 1",
        "SELECT tag, (SELECT sum(t.size)) FROM # t GROUP BY 1",
        "SELECT tag, count(*) FROM # GROUP BY 1 UNION ALL SELECT @k, count(*) FROM # GROUP BY 1",
        "SELECT (SELECT count(*) FROM # WHERE offset > column1 GROUP BY tag) FROM (VALUES (1), (99))",
    ];
    for sql in queries {
        let sql = sql.replace('#', "topic('t')").replace("@k", "body ->> 'k'");
        assert_ne!(rows(&source, &sql.replace("@x", "body ->> 'x'")), "", "seed {seed}: {sql}");
    }
}

#[test]
fn groups_beyond_the_size_of_the_hash_table_are_complete() {
    let sums = Vec::from_iter((1..=15).map(|term| format!("sum({term})"))).join(" + ");
    let sql = format!(
        "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 26000) \
         SELECT {sums} FROM n GROUP BY i % 13000"
    );
    assert_eq!(run(&orders(), &sql, true).unwrap().rows, vec!["[240]"; 13_000]);
}

#[test]
fn every_listed_function_can_be_called() {
    for function in sql::FUNCTIONS {
        assert_ne!(rows(&orders(), &format!("SELECT {} FROM topic('t')", function.example)), "");
    }
}

fn random_json(random: &mut StdRng, depth: u32) -> String {
    const KEYS: [&str; 6] = ["a", "b", "\\u0061", "a b", "é", ""];
    #[rustfmt::skip]
    const SCALARS: [&str; 14] = [
        "null", "true", "false", "0", "-0", "-12", "1.50", "1e3", "9223372036854775808", "\"\"", "\"x, ]\"",
        r#""q\"\\ \n""#, r#""\ud83d\ude00 é""#, "{bad",
    ];
    let kind = if depth == 0 { 0 } else { random.random_range(0..4) };
    let count = random.random_range(0..5);
    let gap = *["", " ", "\n\t"].choose(random).unwrap();
    let mut item = |_| match kind {
        1 => random_json(random, depth - 1),
        _ => format!(
            "\"{}\"{gap}:{gap}{}",
            KEYS.choose(random).unwrap(),
            random_json(random, depth - 1)
        ),
    };
    let mut items = || (0..count).map(&mut item).collect::<Vec<_>>().join(&format!("{gap},{gap}"));
    match kind {
        0 => (*SCALARS.choose(random).unwrap()).to_owned(),
        1 => format!("[{gap}{}{gap}]", items()),
        _ => format!("{gap}{{{}{gap}}}", items()),
    }
}

#[test]
fn a_rewritten_field_has_the_value_that_sqlite_gives() {
    let seed = std::env::var("FERROMQ_SEED").map_or(1, |seed| seed.parse().unwrap());
    let mut random = StdRng::seed_from_u64(seed);
    let mut all: Vec<_> = (0..1000).map(|_| ("", "", random_json(&mut random, 3))).collect();
    all.extend([1000, 1001].map(|depth| ("", "", "[".repeat(depth) + &"]".repeat(depth))));
    let source = messages(&all, 1);
    #[rustfmt::skip]
    let paths = [
        "$", "a", "a b", "é", "0", "a.b", "$.a", "$.a.b", "$.\"a b\"", "$.a b", "$.\"\"", "$[0]", "$[2].a", "$.b[1][0]",
        "$.é.a[0]", "$[#-1]", "[0]",
    ];
    for path in paths {
        let sql = format!("SELECT body ->> '{path}', typeof(body ->> '{path}') FROM topic('t')");
        let [plain, rewritten] = [false, true].map(|it| run(&source, &sql, it).unwrap().rows);
        assert_eq!(rewritten.len(), all.len());
        for ((plain, rewritten), (.., body)) in plain.iter().zip(&rewritten).zip(&all) {
            assert_eq!(plain, rewritten, "seed {seed}: {path} in {body}");
        }
    }
}

#[test]
fn rewritten_elements_have_the_values_that_sqlite_gives() {
    let seed = std::env::var("FERROMQ_SEED").map_or(1, |seed| seed.parse().unwrap());
    let mut random = StdRng::seed_from_u64(seed);
    // SQLite rounds a long number that the path itself names.
    let mut body = || random_json(&mut random, 3).replace("9223372036854775808", "8");
    let all: Vec<_> = (0..500).map(|_| ("", "", body())).collect();
    let source = messages(&all, 1);

    #[rustfmt::skip]
    let queries = [
        "SELECT offset, e.key, value, typeof(value), atom, e.rowid FROM topic('t'), json_each(body#) e",
        "SELECT e.value ->> 'a', value ->> '$[1].b', value ->> '$' FROM topic('t') t LEFT JOIN json_each(t.body#) e \
         WHERE typeof(atom) != 'text'",
        "SELECT body ->> 'a', e.fullkey, e.type FROM topic('t'), json_each(body#) e",
        "SELECT json_array(value) FROM topic('t'), json_each(body#)",
        "SELECT (SELECT count(*) FROM json_each(body#)) FROM topic('t')",
    ];
    for path in ["", ", '$.a'", ", '$[0]'", ", '$.b[1]'"] {
        for sql in queries {
            assert_ne!(rows(&source, &sql.replace('#', path)), "", "seed {seed}: {sql}");
        }
    }

    let source = messages(&[("", "", r#"["{\"a\": 1}", {"a": 2}]"#), ("", "", r#"["a"]"#)], 1);
    let sql = "SELECT value ->> 'a' FROM topic('t'), json_each(body)";
    assert_eq!(rows(&source, &format!("{sql} WHERE offset = 0")), "[1][2]");
    assert!(run(&source, sql, true).unwrap_err().message.contains("malformed JSON"));
}

#[test]
fn a_time_in_text_is_compared_as_a_time_or_refused() {
    // The query starts at 08:00 UTC.
    let times =
        ["2020-01-01T00:00:00Z", "2027-01-15T14:00:00+08:00", "2027-01-15T02:30:00.5-05:00"];
    let mut source = messages(&[("", "", ""); 3], 1);
    for (row, time) in Arc::get_mut(&mut source).unwrap().rows.iter_mut().zip(times) {
        let mut event = events::event::Event::new("1", "/s", "t");
        event.set("time", time).unwrap();
        row.content = Content::Event(event.into());
    }
    #[rustfmt::skip]
    let cases = [
        ("time > ago('1h')", Some("[2]")),
        ("ago('1h')>=e.\"time\"", Some("[0][1]")),
        ("time NOT BETWEEN ago('3h') AND now_ms() - 3600000 OR 0", Some("[0][2]")),
        ("time IN (ms('2020-01-01'), ago('2h'))", Some("[0][1]")),
        ("time < stored_ms ORDER BY time DESC", Some("[2][1][0]")),
        ("'2027-01-15 07:00:00' < time", Some("[2]")),
        ("time = '2027-01-15T06:00:00Z'", Some("[1]")),
        ("time >= '2027-01' AND time LIKE '2027-01-15T14%'", Some("[1]")),
        ("time = (SELECT max(time) FROM bus('b'))", Some("[2]")),
        ("(time, offset) > ('2021', 0) AND time != x'00' AND time < ago('1h')", Some("[1]")),
        ("strftime('%Y', time) = '2027' AND strftime('%s', time) * 1000 > ago('1h')", Some("[2]")),
        ("strftime('%s', time) > ago('1h') / 1000", None),
        ("time > 1790000000", None),
        ("time > ago('1h') / 1000", None),
        ("time BETWEEN '2020-01-01' AND now_ms()", None),
        ("attributes ->> 'time' > ago('1h')", None),
        ("CASE WHEN 1 THEN time END > ago('1h')", None),
        ("1 GROUP BY 1 HAVING max(time) > (SELECT ago('1h'))", None),
        ("(SELECT a > b FROM (SELECT time AS a, ago('1h') AS b))", None),
        ("ms(time) > '2026-01-01'", None),
    ];
    for table in ["bus", "archive", "dead_letters"] {
        for (condition, expected) in cases {
            let sql = format!("SELECT offset FROM {table}('b') e WHERE {condition}");
            match expected {
                Some(expected) => assert_eq!(rows(&source, &sql), expected, "{sql}"),
                None => assert!(run(&source, &sql, true).expect_err(&sql).message.contains("ms(")),
            }
        }
    }
}

#[test]
fn sums_keep_the_digits_of_their_values() {
    #[rustfmt::skip]
    let cases = [
        ("sum(a), total(a), avg(a)", "1234567.123456789012345678 2e-18 null", "[1234567.12345678901234568,1234567.12345678901234568,617283.56172839450617284]"),
        ("sum(a) OVER (ROWS 1 PRECEDING)", "1.5 1e-18 1.5 0", "[1.5][1.500000000000000001][1.500000000000000001][1.5]"),
        ("sum(a) > 1.5, sum(a) < 1.5", "1.5 -1e-18", "[0,1]"),
        ("sum(a)", "\"18446744073709551616\" 1.000000000000000000000000000000", "[18446744073709551617]"),
        ("total(a), avg(a)", "1 0 0", "[1.0,0.3333333333333333]"),
        ("sum(a), total(a), avg(a)", "null", "[null,0.0,null]"),
    ];
    for (columns, values, expected) in cases {
        let all: Vec<_> = values.split(' ').map(|it| ("", "", it)).collect();
        let sql = format!("SELECT {columns} FROM (SELECT body -> '$' AS a FROM topic('t'))");
        assert_eq!(rows(&messages(&all, 1), &sql), expected, "{columns} of {values}");
    }
}

#[test]
fn text_that_holds_a_number_counts_as_that_number() {
    let totals = [r#""9.50""#, r#""250.00""#, "30", r#""-1""#, "100.5", "null"];
    let source = messages(&totals.map(|total| ("", "", format!(r#"{{"t":{total}}}"#))), 1);
    let ascending = "[5][3][0][2][4][1]";
    #[rustfmt::skip]
    let cases = [
        ("SELECT offset FROM # WHERE @ > 100", "[1][4]"),
        ("SELECT offset FROM # WHERE '31' >= @", "[0][2][3]"),
        ("SELECT offset FROM # WHERE @ BETWEEN 9.5 AND 30 AND NOT @ = 9.5", "[2]"),
        ("SELECT offset FROM # WHERE @ IN (9.5, 250)", "[0][1]"),
        ("SELECT offset FROM # WHERE @ IN ('30', '9.5', '-1')", "[2][3]"),
        ("SELECT offset FROM # WHERE @ NOT IN (9.5, 250, -1) AND @ IS NOT 30", "[4]"),
        ("SELECT offset FROM # WHERE @ = 25 * 10 OR @ = '30'", "[1][2]"),
        ("SELECT offset FROM # WHERE json_extract(body, '$.t') > (SELECT avg(@) FROM #)", "[1][4]"),
        ("SELECT offset FROM # WHERE CASE @ WHEN 9.5 THEN 1 WHEN '30' THEN 1 END", "[0][2]"),
        ("SELECT nullif(@, 250) FROM # LIMIT 2", r#"["9.50"][null]"#),
        ("SELECT offset FROM # WHERE @ IS NOT DISTINCT FROM 250", "[1]"),
        ("SELECT offset FROM # WHERE (@, offset) > (9.5, 0)", "[1][2][4]"),
        ("SELECT count(*) OVER (ORDER BY @ RANGE 25 PRECEDING) FROM # ORDER BY offset LIMIT 3", "[2][1][2]"),
        ("SELECT rank() OVER (ORDER BY column1) FROM (VALUES (100), ('100.00'))", "[1][1]"),
        ("SELECT max(@), offset FROM #", r#"["250.00",1]"#),
        ("SELECT min(@) FILTER (WHERE @ > 0), max(max(@, 300)) FROM #", r#"["9.50",300]"#),
        ("SELECT max(@) OVER (ROWS 1 PRECEDING) FROM # LIMIT 3", r#"["9.50"]["250.00"]["250.00"]"#),
        ("SELECT offset FROM # ORDER BY @", ascending),
        ("SELECT offset FROM (SELECT offset, @ AS size FROM #) ORDER BY size", ascending),
        ("WITH v(n, t) AS (SELECT offset, @ FROM #) SELECT n FROM v ORDER BY t ASC NULLS FIRST", ascending),
        ("SELECT @ AS size FROM # ORDER BY size DESC LIMIT 3", r#"["250.00"][100.5][30]"#),
        ("SELECT @ FROM # GROUP BY 1 ORDER BY 1 DESC LIMIT 3", r#"["250.00"][100.5][30]"#),
        ("SELECT * FROM (SELECT @ total FROM #) ORDER BY 1 DESC LIMIT 2", r#"["250.00"][100.5]"#),
        ("SELECT rank() OVER (ORDER BY @ DESC) FROM # ORDER BY offset", "[4][1][3][5][2][6]"),
        ("SELECT '10' UNION SELECT '9' ORDER BY 1", r#"["9"]["10"]"#),
        ("SELECT offset FROM # WHERE offset < 2 ORDER BY @ COLLATE BINARY", "[1][0]"),
        ("SELECT 'n/a' || '' > 100, '007' = '7', '007' = 7, '12e4f' < '9'", "[null,0,1,1]"),
        ("SELECT count(DISTINCT column1 ->> '$') FROM (VALUES ('2.50'), ('2.5'), ('3.0'), ('3'))", "[2]"),
    ];
    for (sql, expected) in cases {
        let sql = sql.replace('#', "topic('t')").replace('@', "body ->> 't'");
        assert_eq!(rows(&source, &sql), expected, "{sql}");
    }
}

#[test]
fn an_alias_of_an_indexed_column_still_narrows_the_scan() {
    let source = orders();
    let sql = "WITH m(at, k) AS (SELECT stored_ms, key FROM topic('t')) SELECT at AS t FROM m \
               WHERE at > ago('9ms') AND k = 7 ORDER BY t DESC";
    assert_eq!(rows(&source, sql), format!("[{}]", NOW_MS - 8));
    let scan = source.scans.lock()[0].clone();
    assert_eq!((*scan.stored_ms.start(), scan.order), (NOW_MS - 8, Order::Descending));
    assert!(scan.lookup.is_some());
}

#[test]
fn a_long_number_in_a_field_keeps_its_digits() {
    let ids = ["18446744073709551615", "7", "18446744073709551614", "1.84467440737095516150e19"];
    let source =
        messages(&ids.map(|id| ("", "", format!(r#"{{"id":{id},"a":[{{"id":{id}}}]}}"#))), 1);
    let groups = r#"[7,1]["18446744073709551614",1]["18446744073709551615",2]"#;
    #[rustfmt::skip]
    let cases = [
        ("SELECT body ->> 'id', count(*) FROM # GROUP BY 1 ORDER BY 1", groups),
        ("SELECT json_extract(body, '$.id'), count(*) FROM # GROUP BY 1 ORDER BY 1", groups),
        ("SELECT value ->> 'id', count(*) FROM #, json_each(body, '$.a') GROUP BY 1 ORDER BY 1", groups),
        ("SELECT value, count(*) FROM #, json_each(body, '$.a[0]') GROUP BY 1 ORDER BY 1", groups),
        ("SELECT atom, count(*) FROM #, json_tree(body ->> 'a') WHERE atom NOT NULL GROUP BY 1 ORDER BY 1", groups),
        ("SELECT value FROM #, json_each(body, '$.a') LIMIT 1", r#"["{\"id\":18446744073709551615}"]"#),
        ("SELECT CAST(offset AS INTEGER) FROM # WHERE body ->> 'id' = 18446744073709551614", "[2]"),
        ("SELECT offset FROM # WHERE body ->> 'id' IN (7, 18446744073709551614)", "[1][2]"),
        ("SELECT offset FROM # WHERE body ->> 'id' > 18446744073709551614", "[0][3]"),
        ("SELECT sum(body ->> 'id'), digits(max(body ->> 'id')) FROM #", r#"[55340232221128654851,"18446744073709551615"]"#),
        ("SELECT json_array(json_extract(body, '$.a')) FROM # WHERE offset = 1", r#"["[[{\"id\":7}]]"]"#),
    ];
    for (sql, expected) in cases {
        assert_eq!(rows(&source, &sql.replace('#', "topic('t')")), expected, "{sql}");
    }
}

#[test]
fn searches_in_text_give_the_results_of_sqlite() {
    let seed = std::env::var("FERROMQ_SEED").map_or(1, |seed| seed.parse().unwrap());
    let mut random = StdRng::seed_from_u64(seed);
    let pieces = Vec::from_iter("a a A b 州 % % _ * * ? [ ] ^ - [a-c] [^a] []-a] 1".split(' '));
    let mut value = || match random.random_range(0..12) {
        0 => ["NULL", "1", "1e20", "x''", "x'e5b79e61'", "char(97, 0, 98)"]
            .choose(&mut random)
            .unwrap()
            .to_string(),
        count => format!(
            "'{}'",
            String::from_iter((0..count / 2).map(|_| *pieces.choose(&mut random).unwrap()))
        ),
    };
    let values = Vec::from_iter((0..200).map(|_| format!("({})", value()))).join(",");
    let sql = format!(
        "WITH v(a) AS (VALUES {values}) SELECT json_array(quote(a), quote(b), instr(a, b), replace(a, b, 'xy'), \
         trim(a, b), ltrim(a, b), rtrim(a, b), a LIKE b, a LIKE b ESCAPE '^', a LIKE b ESCAPE '%', a GLOB b, \
         a LIKE '%' || b || '%', a GLOB '*' || b || '*') FROM v CROSS JOIN (SELECT a AS b FROM v)"
    );
    // The first query configures SQLite, so it precedes the plain connection.
    let ours = run(&orders(), &sql, true).unwrap().rows;
    let plain = rusqlite::Connection::open_in_memory().unwrap();
    let mut statement = plain.prepare(&sql).unwrap();
    let mut theirs = statement.raw_query();
    for row in ours {
        let expected: String = theirs.next().unwrap().unwrap().get(0).unwrap();
        assert_eq!(serde_json::from_str::<[String; 1]>(&row).unwrap(), [expected], "seed {seed}");
    }
}

#[test]
fn the_columns_of_kafka_records_do_not_hide_other_names() {
    #[rustfmt::skip]
    let cases = [
        ("SELECT tag AS partition, count(*) FROM topic('t') WHERE offset < 3 GROUP BY partition", r#"["7",1]["paid",2]"#),
        ("SELECT offset, text = 'plain' AS tombstone FROM topic('t') WHERE Tombstone", "[3,1]"),
        ("SELECT body ->> 'total' AS timestamp_ms FROM topic('t') WHERE timestamp_ms = 5", "[5]"),
        ("SELECT json_array(offset) AS headers FROM topic('t') WHERE headers ->> '$[0]' = 2", r#"["[2]"]"#),
        ("SELECT offset FROM (SELECT 2 AS headers), topic('t') WHERE offset = headers", "[2]"),
        ("SELECT t.tombstone, tag AS partition FROM topic('t') AS t WHERE partition = 'sent'", r#"[0,"sent"]"#),
        ("SELECT max(tombstone) AS tombstone, max([partition]) FROM topic('t')", "[0,null]"),
        ("SELECT count(*) FROM topic('t') JOIN (SELECT 0 AS tombstone) USING (tombstone)", "[5]"),
    ];
    let source = orders();
    for (sql, expected) in cases {
        assert_eq!(rows(&source, sql), expected, "{sql}");
    }
}

/// The row of a record that a Kafka client has written.
fn kafka_row(offset: i64, record: records::Record) -> Row {
    let mut stored = Vec::new();
    let message = records::to_message(record, false, &mut stored);
    let host = ([127, 0, 0, 1], 1).into();
    let record = Record {
        body_crc: 0,
        queue_id: 0,
        flag: 0,
        queue_offset: offset,
        physical_offset: offset,
        sys_flag: message.sys_flag,
        born_timestamp: message.born_ms,
        born_host: host,
        store_timestamp: NOW_MS,
        store_host: host,
        reconsume_times: 0,
        prepared_transaction_offset: 0,
        body: if message.sys_flag == 0 { &message.body[..] } else { &[] },
        topic: "t",
        properties: &stored,
    };

    let message = Message::new(&record, &message.body, bytes::Bytes::copy_from_slice);
    let content = Content::Message(message);
    Row { broker: "b".into(), queue: 0, offset, part: 0, stored_ms: NOW_MS, content }
}

#[test]
fn a_kafka_record_has_one_key_its_headers_and_its_timestamp() {
    let field = |bytes: &[u8]| Some(bytes::Bytes::copy_from_slice(bytes));
    let record =
        |key, value, time_ms| records::Record { key, value, time_ms, ..Default::default() };
    let headers = [("a", field(b"1")), ("bin", field(b"\xff")), ("a", field(b"2")), ("none", None)];
    let headers = headers.map(|(name, value)| (name.into(), value)).to_vec();
    let long = [b'k'; 9000];
    let all = [
        records::Record { headers, ..record(field(b"New York"), field(b"{}"), 5) },
        record(field(b"New York"), None, 0),
        record(field(b" padded "), field(b""), -1),
        record(field(&(-7_i32).to_be_bytes()), field(b"x"), i64::MAX),
        record(field(&7_i64.to_be_bytes()), field(b"x"), 5),
        record(field(&long), field(br#"{"n":1}"#), 5),
        record(field(&long), None, 5),
        record(field(br#"{"id": 3}"#), field(b"x"), 5),
        record(None, field(b"x"), 5),
    ];
    let rows = (0..).zip(all).map(|(offset, record)| kafka_row(offset, record)).collect();
    let source =
        Arc::new(Memory { rows, copies: 1, scans: Mutex::default(), meter: Mutex::default() });

    #[rustfmt::skip]
    let cases = [
        ("SELECT key, count(*) FROM topic('t') WHERE offset < 4 GROUP BY key", r#"[" padded ",1]["New York",2]["base64:////+Q==",1]"#),
        ("SELECT timestamp_ms, text, tombstone FROM topic('t') WHERE offset < 4", r#"[5,"{}",0][0,null,1][null,"",0][9223372036854775807,"x",0]"#),
        ("SELECT offset FROM topic('t') WHERE key_int IN (-7, 7)", "[3][4]"),
        ("SELECT length(key), body ->> 'n', size, tombstone FROM topic('t') WHERE offset IN (5, 6)", "[9000,1,7,0][9000,null,0,1]"),
        ("SELECT offset, hex(key_bytes) FROM topic('t') WHERE key_json ->> '$.id' = 3 OR key IS NULL", r#"[7,"7B226964223A20337D"][8,""]"#),
        ("SELECT header(headers, 'a'), hex(header(headers, 'bin')), header(headers, 'none') FROM topic('t') LIMIT 1", r#"["2","FF",null]"#),
        ("SELECT h.value ->> 'name', h.value ->> 'value' FROM topic('t'), json_each(headers) AS h", r#"["a","1"]["bin",null]["a","2"]["none",null]"#),
        ("SELECT partition FROM topic('t') LIMIT 1", "[null]"),
    ];
    for (sql, expected) in cases {
        assert_eq!(run(&source, sql, false).unwrap().rows.concat(), expected, "{sql}");
    }

    let columns = run(&source, "SELECT * FROM topic('t')", false).unwrap().names.join(" ");
    assert_eq!(columns, "broker queue offset stored_ms id tag keys properties body text bytes");
}

/// Arithmetic on small integers, among operators and keywords of every precedence.
fn random_expression(random: &mut StdRng, depth: u32) -> String {
    #[rustfmt::skip]
    const FORMS: [&str; 30] = [
        "# + #", "#+#", "# - #", "# * #", "#*#", "#/ #", "# % #", "- #", "+#", "~#", "(#)", "# < #", "# = #", "# & #",
        "# AND #", "(NOT #)", "# IN (#, #)", "# NOT IN (#)", "# ISNULL", "# NOT NULL", "# IS NOT #", "# NOT LIKE #",
        "(# NOT BETWEEN (#) AND #)", "CASE # WHEN # THEN # ELSE # END", "coalesce(#, #)", "(SELECT #)",
        "CAST(# AS INTEGER)", "# COLLATE BINARY", "# IS TRUE", "length(#) || 1 + 0",
    ];
    if depth == 0 {
        return (*["2", "3", "7", "0x5", "1_0", "offset", "v.end", "\"by\"", "'4' * 1", "NULL"]
            .choose(random)
            .unwrap())
        .to_owned();
    }

    let mut text = String::new();
    for letter in FORMS.choose(random).unwrap().chars() {
        match letter {
            '#' => {
                let depth = random.random_range(0..depth);
                text += &random_expression(random, depth);
            }
            _ => text.push(letter),
        }
    }
    text
}

#[test]
fn rewritten_arithmetic_keeps_the_meaning_of_a_query() {
    let seed = std::env::var("FERROMQ_SEED").map_or(1, |seed| seed.parse().unwrap());
    let mut random = StdRng::seed_from_u64(seed);
    // The first query configures SQLite, so it precedes the plain connection.
    rows(&orders(), "SELECT 1");
    let plain = rusqlite::Connection::open_in_memory().unwrap();

    for _ in 0..1000 {
        let expression = random_expression(&mut random, 4);
        let query = |columns: &str| {
            format!(
                "WITH v(offset, end, by) AS (VALUES (5, -3, 2)) SELECT {columns} FROM v \
                 WINDOW w AS (PARTITION BY -end - 1) ORDER BY -offset + 1 DESC LIMIT 1 + 1 OFFSET -1 + 1"
            )
        };
        let columns = format!(
            "CAST({expression} AS INTEGER), sum(1_0.5 * 2 + 1) OVER (w ORDER BY end * 2 - 1)"
        );
        let expected = plain.query_row(&query(&columns), [], |row| {
            Ok(serde_json::json!([row.get::<_, Option<i64>>(0)?, row.get::<_, f64>(1)?, 0.3]))
        });

        // The last column shows that the rewritten query has run.
        let found = run(&orders(), &query(&format!("{columns}, 0.1 + 0.2")), true).unwrap().rows;
        assert_eq!(found, [expected.unwrap().to_string()], "seed {seed}: {expression}");
    }
}

#[test]
fn long_results_beyond_the_limit_are_rounded_instead_of_ending_the_query() {
    let sql = "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 50001) \
               SELECT (1790000000000000001 + i * 1000000000) / 1e9 FROM n";
    let rows = run(&orders(), sql, true).unwrap().rows;
    assert_eq!(rows[49_999..], ["[1790050000.000000001]", "[1790050001.0]"]);
}
