//! SQL expressions: their values, their errors, their limits, and the places that accept them.

use serde_json::json;

use crate::support::{compile, event, file, plan, run, text, texts};

const DATA: &str = r#"{"n":7,"price":"9.50","id":1790000000000000001,"s":"a\"b","none":null,"yes":true,"list":[1,2],
    "a-b":1,"名字":"张三","at":"2026-01-31T16:15:00+08:00","ms":1769847300000,"huge":1e999,
    "url":"https://www.nexmark.com/ab/cd/ef/item.htm?query=1&channel_id=42"}"#;

fn step(sql: &str) -> String {
    format!("map: {}", json!([format!("${{{{ {sql} }}}}")]))
}

/// The JSON of the value, or the reason of the dead letter.
fn value_in(sql: &str, data: &str) -> Result<String, String> {
    let mut result = run(&plan(&step(sql)), [event(data)]);
    match result.targets[0].first().map(text) {
        Some(list) => Ok(list[1..list.len() - 1].to_owned()),
        None => Err(result.dead.remove(0).reason),
    }
}

#[test]
fn expressions_give_exact_and_typed_values() {
    for (sql, expected) in [
        ("$.data.id + 1", "1790000000000000002"),
        ("$.data.id / 1e18", "1.790000000000000001"),
        ("$.data.price * 2 - -1", "20"),
        ("$.data.n-1+$.data['a-b']*2", "8"),
        ("1 + 2 * 3 - 8 / 2 / 2", "5"),
        ("-2 / 3", "-0.6666666666666667"),
        ("1.00 / 3.0 = 1 / 3", "true"),
        ("-7.5 % 2", "-1.5"),
        ("round(-2.5) || round(1250, -2) || ceil(-.5) || abs(-1.50)", r#""-3130001.5""#),
        ("CAST('-9.9' AS INTEGER) + CAST($.data.yes AS REAL)", "-8"),
        ("$.data.price < '100' AND $.data.price = 9.5 AND 'b' > 'a'", "true"),
        ("'007' = '7' OR 'x' = 0", "false"),
        ("$.data.yes = 'true' AND $.data.yes IS TRUE AND NOT $.data.n = 8", "true"),
        ("$.data.absent + 1", "null"),
        ("NULL AND false", "false"),
        ("NULL AND true", "null"),
        ("NULL OR true", "true"),
        ("$.data.none IS NULL AND $.data.n IS NOT NULL AND 1 IS DISTINCT FROM NULL", "true"),
        ("$.data.n IN (1, '7') AND 2 NOT IN () AND $.data.n NOT BETWEEN 8 AND 9", "true"),
        ("2 NOT IN (1, NULL)", "null"),
        ("$.data.s LIKE 'A_b' AND '5%' LIKE '5!%' ESCAPE '!' AND 'a' NOT GLOB 'A*'", "true"),
        ("$.data.名字 REGEXP '^张.$'", "true"),
        ("CASE $.data.n WHEN 1 THEN 'one' WHEN 7 THEN $.data.list END", "[1,2]"),
        ("CASE WHEN $.data.n = 7 THEN 0 ELSE 1 / 0 END + iif(0, 1 / 0, 1)", "1"),
        ("coalesce($.data.absent, $.data.huge, 1 / 0)", "1e999"),
        ("$.data.s || 'it''s }}' /* }} */ || $.type -- a comment\n", r#""a\"bit's }}test""#),
        ("substr($.data.名字, 2) || length(12345678901234567890.123)", r#""三24""#),
        ("length($.data.url) - length(replace($.data.url, 'c', ''))", "3"),
        ("regexp_extract($.data.url, '(&|^)channel_id=([^&]*)', 2)", r#""42""#),
        ("split_part($.data.url, '/', 4) || split_part('a/b', '/', -1)", r#""abb""#),
        ("json_array_length($.data.list[*]) + ($.data ->> 'n')", "9"),
        ("hour($.data.at) = hour($.data.ms) AND ms($.data.at) = $.data.ms", "true"),
        (
            "strftime('%H:%M', $.data.at) || time($.data.ms / 1000, 'unixepoch')",
            r#""08:1508:15:00""#,
        ),
        ("date($.data.absent)", "null"),
    ] {
        assert_eq!(value_in(sql, DATA).as_deref(), Ok(expected), "{sql}");
    }
}

#[test]
fn a_value_that_cannot_be_computed_is_a_dead_letter() {
    for (sql, reason) in [
        ("$.data.n / 0", "in `$.data.n / 0`: division by zero"),
        ("$.data.n % 0.0", "division by zero"),
        ("$.data.s * 2", "is not a number"),
        ("$.data.s > 2", "is not a number"),
        ("sqrt($.data.s)", "is not a number"),
        ("$.data.huge + 1", "is not a number"),
        ("1e399 * 10", "400 digits"),
        ("NOT $.data.s", "is not a boolean"),
        ("hour($.data.s)", "is not a time"),
        ("datetime('n' || 'ow')", "is not a time"),
        ("datetime('now', 'auto')", "is not a number"),
        ("datetime($.data.at, 'LocalTime')", "zone of the proxy"),
        ("printf('%.*c', 7000000, 'x')", "6 MiB"),
    ] {
        let found = value_in(sql, DATA).expect_err(sql);
        assert!(found.contains(reason), "{sql}: {found}");
    }
    assert!(value_in("$.data.a", "{").unwrap_err().contains("needs JSON"));
}

#[test]
fn the_work_and_the_depth_of_an_expression_are_bounded() {
    let large = json!({"a": "a".repeat(1 << 20), "b": "a".repeat(1 << 19) + "b"}).to_string();
    let many = format!("coalesce(min({}), 0)", ["$.data.a"; 100].join(","));
    for sql in [
        "instr($.data.a, $.data.b)",
        "trim($.data.a, $.data.b)",
        "regexp_replace($.data.a, 'a', '')",
        &many,
    ] {
        assert!(value_in(sql, &large).unwrap_err().contains("64 MiB"), "{sql}");
    }
    let deep = format!("{}1{}", "abs(".repeat(99), ")".repeat(99));
    assert_eq!(value_in(&deep, "{}").unwrap(), "1");
}

#[test]
fn a_wrong_expression_is_refused_with_its_field() {
    let chains = (0..20).fold("1".to_owned(), |sql, _| format!("({sql}{})", "+1".repeat(20)));
    for (sql, reason) in [
        ("", "expected a value"),
        ("1 +", "character 6: expected a value"),
        ("1 2", "expected an operator or `}}`"),
        ("price * 2", "`$.data.price`"),
        ("$.data.a = \"x\"", "single quotes"),
        ("'open", "never closed"),
        ("$.order.id", "`$.data.order.id`"),
        ("CASE WHEN 1 THEN 2", "expected `END`"),
        ("CAST(1 AS BLOB)", "types of `CAST`"),
        ("(SELECT 1)", "cannot contain a query"),
        ("random()", "no such function"),
        ("sum($.data.a)", "no such function"),
        ("load_extension('x')", "no such function"),
        ("date()", "no clock"),
        ("substr('a')", "wrong number of arguments"),
        ("like('a')", "wrong number of arguments"),
        ("round()", "wrong number of arguments"),
        ("$.id REGEXP $.type", "constant"),
        ("$.id REGEXP '('", "unclosed group"),
        ("regexp_extract($.id, 'a', 1)", "not a group"),
        ("hour($.time, 'Mars')", "time zone"),
        ("format_time($.time, 'yyyy-MM-dd')", "format"),
        ("parse_time($.id, '%H')", "never match"),
        (&"(".repeat(5000), "100 levels"),
        (&"- ".repeat(5000), "100 levels"),
        (&chains, "100 levels"),
        (&format!("'{}'", "x".repeat(17_000)), "16384 bytes"),
    ] {
        let error = compile(&file(&[&format!("steps: [{}]", step(sql))])).unwrap_err();
        assert!(error.field == "steps[0].map[0]" && error.reason.contains(reason), "{error}");
    }
    for (line, reason) in [
        ("steps: [filter: '${{ 1 }} x']", "without other text"),
        ("steps: [filter: {expr: '1 }}'}]", "or the end"),
        ("targets: [{name: t, type: stdout, config: {body: ['a${{ nope(1) }}']}}]", "nope"),
    ] {
        assert!(compile(&file(&[line])).unwrap_err().reason.contains(reason), "{line}");
    }
}

#[test]
fn any_sequence_of_tokens_is_refused_or_evaluated_without_a_panic() {
    let tokens: Vec<&str> = "$.data.n $.data.s $.data[ $ 1 .5 1e 'é' ' é ( ) , - * / || < = NOT IN IS NULL AND CASE WHEN \
                             THEN END round( substr( date( strftime( regexp( split_part( bucket( }} -- /*"
        .split(' ')
        .collect();
    let mut seed = 1_u64;
    for _ in 0..3000 {
        let mut below = |limit: usize| {
            seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            (seed >> 33) as usize % limit
        };
        let sql: Vec<&str> = (0..=below(6)).map(|_| tokens[below(tokens.len())]).collect();
        if let Ok(plan) = compile(&file(&[&format!("steps: [{}]", step(&sql.join(" ")))])) {
            run(&plan, [event(DATA)]);
        }
    }
}

#[test]
fn every_step_with_values_or_a_condition_accepts_expressions() {
    let window = "window: {size: 1s, key: '${{ coalesce($.data.k, $.data.n % 2) }}', \
                  fields: {sum: {sum: '${{ $.data.n / 10 }}'}}}, map: [$.data.key, $.data.sum]";
    for (steps, expected) in [
        ("filter: {expr: $.data.n % 2 = 0}", r#"{"n":2}"#),
        ("filter: '${{ $.data.n = 1 OR $.data.absent }}'", r#"{"n":1}"#),
        ("map: '<${{ $.data.n * 2 }}${{ NULL }}${$.data.n}>'", "<21> <42> <63>"),
        (r#"map: ["${{ $.data.n > 1 }}\n"]"#, "[false] [true] [true]"),
        ("set: {x: '${{ -$.data.n }}'}, map: $.x", "-1 -2 -3"),
        ("edits: [{op: update, path: $.data, value: '${{ $.data.n / 2 }}'}]", "0.5 1 1.5"),
        (
            "lookup: {topic: t, key: '${{ 1790000000000000000 + $.data.n }}', into: $.data, onMissing: drop}, \
             map: $.data.name",
            "张三",
        ),
        (
            "call: {url: 'http://h/${{ iif($.data.n = 1, 200, 404) }}', into: $.data.x, onMissing: drop}, \
             map: $.data.n",
            "1",
        ),
        ("dedupe: {key: ['${{ $.data.n % 2 }}']}, map: $.data.n", "1 2"),
        (window, "[0,0.2] [1,0.4]"),
    ] {
        let result = run(&plan(steps), [1, 2, 3].map(|n| event(json!({"n": n}).to_string())));
        let mut found = texts(&result.targets[0]);
        found.sort();
        assert_eq!(found.join(" "), expected, "{steps}: {:?}", result.dead);
    }
    for key in ["'${{ $.data.k + 1 }}'", "'a${{ $.data.k + 1 }}'"] {
        let result = run(
            &plan(&format!("window: {{count: 1, key: {key}, fields: {{n: count}}}}")),
            [event("{}")],
        );
        assert!(result.dead[0].reason.contains("NULL"), "{key}");
    }
}

#[test]
fn a_query_ranks_text_that_holds_a_number_as_that_number() {
    let prices = r#""9.50" "100" "007" "20.00""#;
    for (select, values, expected) in [
        ("max(p) AS x FROM events", prices, "100"),
        ("min(p) AS x FROM events", prices, "007"),
        ("p AS x FROM events ORDER BY p", prices, "007 9.50 20.00 100"),
        (
            "p AS x FROM (SELECT p FROM events GROUP BY 1) ORDER BY 1",
            r#""7" "a" "007" "10""#,
            "007 7 10 a",
        ),
        ("p AS x FROM events WHERE p>20", prices, "100"),
        ("p AS x FROM events WHERE p IN (9.5, 20)", prices, "9.50 20.00"),
        ("max(p || '') AS x FROM events", prices, "100"),
        ("p AS x FROM events WHERE NOT(p)<='20'AND 1", prices, "100"),
        ("p AS x FROM events WHERE p = 9.5 OR p = '7'", prices, "9.50"),
        ("p AS x FROM events e WHERE e.p BETWEEN 9.5 AND 2 * 10", prices, "9.50 20.00"),
        ("p AS x FROM events WHERE p NOT BETWEEN 8 AND 100", prices, "007"),
        (
            "p AS x FROM events WHERE p > (SELECT avg(p) FROM events WHERE p < 50)",
            prices,
            "100 20.00",
        ),
        ("p > avg(p) OVER () x FROM events", prices, "0 1 0 0"),
        ("p AS x FROM events GROUP BY p HAVING max(p) < 8", prices, "007"),
        ("p AS x FROM events WHERE p < '2027'", r#""2026-01-31" "2027-01-31""#, "2026-01-31"),
        ("p AS x FROM events WHERE p > 'a' COLLATE NOCASE", r#""A" "B""#, "B"),
        ("p AS x FROM events WHERE (p, 1) > ('20', 0)", prices, "100 20.00"),
        ("substr(p, 1, 2) || length(p) AS x FROM events LIMIT 1", prices, "9.4"),
        ("max(p) AS x FROM events", r#""9.50" 100 null"#, "100"),
        (
            "p AS x FROM events WHERE p > 0.1",
            "0.1 0.10000000000000000001 null",
            "0.10000000000000000001",
        ),
    ] {
        let select = json!(format!("SELECT {select}"));
        let steps = format!(
            "window: {{size: 1s, columns: {{p: $.data}}, select: {select}}}, map: $.data.x"
        );
        let result = run(&plan(&steps), values.split(' ').map(event));
        assert_eq!(texts(&result.targets[0]).join(" "), expected, "{select}: {:?}", result.dead);
    }
}

#[test]
fn split_and_parse_read_a_computed_value() {
    for (step, expected) in [
        ("split: '${{ coalesce($.data.none, $.data.list) }}'", ["1", "2"].as_slice()),
        ("split: {path: '${{ upper($.data.s) }}', separator: '\"'}", &["A", "B"]),
        ("parse: {format: json, path: '${{ $.data.n || 0 }}'}", &["70"]),
    ] {
        let result = run(&plan(step), [event(DATA)]);
        assert_eq!(Vec::from_iter(result.targets[0].iter().map(text)), expected, "{step}");
    }
}
