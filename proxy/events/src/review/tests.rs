use super::*;

fn warnings(key: &str, text: &str, sample: &Sample) -> Vec<String> {
    let mut review = Review::default();
    let language = match key {
        "pattern" => Some(Language::Pattern),
        "aws" => Some(Language::Aws),
        "sql" => Some(Language::Sql),
        "cesql" => Some(Language::Cesql),
        "tags" => Some(Language::Tag),
        _ => None,
    };

    match language {
        Some(language) => {
            Filter::parse(text, language).unwrap();
            review.filter(key, text, language);
        }
        None if key == "expr" => {
            crate::sql::Sql::parse(text, "").unwrap();
            review.condition(key, text);
        }
        None => review.value(key, text),
    }
    review.warnings(sample)
}

#[rustfmt::skip]
const MISTAKES: &[(&str, &str, &str)] = &[
    ("expr", "$.data.a = 'x' || $.data.a = 'y'", "write `$.data.a = 'x' OR $.data.a = 'y'`"),
    ("expr", "$.id = 'x' AND ($.data.a > 9||$.data.a < 1)", "write `$.data.a > 9 OR $.data.a < 1`"),
    ("expr", "($.data.a > 9) || ($.data.b)", "write `($.data.a > 9) OR ($.data.b)`"),
    ("expr", "$.data.a || $.data.b", "write `$.data.a OR $.data.b`"),
    ("expr", "$.data.a > 9 || $.data.vip", "write `$.data.a > 9 OR $.data.vip`"),
    ("expr", "$.data.vip || $.data.a > 9", "write `$.data.vip OR $.data.a > 9`"),
    ("expr", "$.data.a = 'x' || 'y'", "write `$.data.a IN ('x', 'y')`"),
    ("expr", "$.data.a != NULL", "write `$.data.a IS NOT NULL`"),
    ("expr", "null == lower($.data.a)", "write `lower($.data.a) IS NULL`"),
    ("expr", "$.data.a IN (NULL)", "write `$.data.a IS NULL`"),
    ("expr", "$.data.a IN (1, NULL)", "write `($.data.a IN (1) OR $.data.a IS NULL)`"),
    ("expr", "$.data.a NOT IN ('x', NULL)", "write `$.data.a NOT IN ('x')`"),
    ("expr", "1 < $.data.a <= 9", "write `1 < $.data.a AND $.data.a <= 9`"),
    ("expr", "$.data.a = 'x' OR 'y'", "write `$.data.a = 'y'`"),
    ("expr", "$.data.a = 1 AND $.data.a = 2", "write `$.data.a = 1 OR $.data.a = 2`"),
    ("expr", "$.data.a != 1 OR $.data.a != 2", "write `$.data.a != 1 AND $.data.a != 2`"),
    ("expr", "$.data.a > 9 AND $.data.a < 1", "write `$.data.a > 9 OR $.data.a < 1`"),
    ("expr", "$.data.a BETWEEN 9 AND 1", "write `BETWEEN 1 AND 9`"),
    ("expr", "$.type LIKE 'order.*'", "write `'order.%'`"),
    ("expr", "$.data.items[*].sku = 'A'", "or test the elements with a `pattern`"),
    ("expr", "'A' IN ($.data.skus)", "test its elements with a `pattern`"),
    ("expr", "'$.data.a' = 'x'", "write a field without quotes"),
    ("expr", "'$.data.a > 1'", "as in `$.data.total > 100` under `expr`"),
    ("expr", "$.total > 100", "write `$.data.total`"),
    ("sql", "total > 100 AND TAGS = 'paid'", "use `expr: \"$.data.total > 100 AND $.tags = 'paid'\"`"),
    ("sql", "NOT type = 'x'", "write `NOT (type = 'x')`"),
    ("cesql", "status = \"paid\"", "use `expr: \"$.data.status = 'paid'\"`"),
    ("cesql", "type = paid", "use `expr: \"$.type = 'paid'\"`"),
    ("cesql", "subject != NULL", "write `EXISTS subject`"),
    ("cesql", "type = 'a' AND id = 'b' OR id = 'c'", "add parentheses"),
    ("tags", "paid, sent || open", "write `paid || sent || open`"),
    ("tags", "paid | sent", "write `paid || sent`"),
    ("tags", "order.*", "use `expr` with `LIKE`"),
    ("tags", "total > 100", "use `expr`"),
    ("pattern", r#"{"tenant_id": ["x"]}"#, "and the path `$.tenant_id`"),
    ("pattern", r#"{"$not": {"x-id": ["x"]}}"#, "and the path `$['x-id']`"),
    ("pattern", r#"{"status": ["paid"]}"#, "put it under `data`"),
    ("aws", r#"{"status": ["paid"]}"#, "put it under `detail`"),
    ("pattern", r#"{"order": {"id": ["7"]}}"#, "has no fields; put it under `data`"),
    ("pattern", r#"{"total": [{"numeric": [">", 1]}]}"#, "put it under `data`"),
    ("aws", r#"{"total": [{"numeric": [">", 1]}]}"#, "with a string, or with `expr`"),
    ("pattern", r#"{"data.order.id": [7]}"#, "write `{data: {order: {id: […]}}}`"),
    ("pattern", r#"{"detail": {"id": [7]}}"#, "write `data`"),
    ("pattern", r#"{"data": {"n": ["> 5"]}}"#, r#"write `[{numeric: [">", 5]}]`"#),
    ("pattern", r#"{"type": ["order.*"]}"#, r#"write `[{wildcard: "order.*"}]`"#),
    ("value", "$['tenant_id']", "write `${{ $['tenant_id'] }}`"),
    ("value", "data.total", "write `$.data.total`"),
    ("value", "$.total", "write `$.data.total`"),
    ("value", "a ${$.total}", "write `$.data.total`"),
    ("value", "Hello {{ data.name }}", "write `${{ $.data.name }}`"),
    ("value", "{{ $.data.a + 1 }}", "write `${{ $.data.a + 1 }}`"),
    ("value", "upper($.data.name)", "write `${{ upper($.data.name) }}`"),
    ("value", "Order $.data.id.", "write `${{ $.data.id }}`"),
    ("value", "${{ 1 }} and {$.data.id}", "write `${{ $.data.id }}`"),
    ("value", "${{ iif($.data.a = NULL, 1, 2) }}", "write `$.data.a IS NULL`"),
    ("value", "${{ CASE $.data.a WHEN NULL THEN 1 END }}", "write `CASE WHEN … IS NULL THEN …`"),
];

#[rustfmt::skip]
const SOUND: &[(&str, &str)] = &[
    ("expr", "$.data.key = 'order-' || $.data.id AND $.data.a || $.data.b = 'xy'"),
    ("expr", "$.data.name LIKE $.data.prefix || '%' OR $.data.name LIKE '%*'"),
    ("expr", "$.data.a BETWEEN 1 AND 9 AND $.data.a NOT IN (2, 3) AND NOT $.data.b = 1"),
    ("expr", "$.data.a > 1 IS TRUE OR ($.data.a > 1) = ($.data.b > 1) OR $.data.a IS NOT NULL"),
    ("expr", "$.data.a > 1 AND $.data.a < 9 AND $.data.a != 2 AND $.data.a != 3"),
    ("expr", "$.data.a != 1 OR $.data.a != 2 AND $.data.vip"),
    ("expr", "CASE WHEN $.data.a > 1 AND $.data.b THEN 1 ELSE NULL END = 1"),
    ("expr", "$.data.note = 'a = NULL || b' -- $.total = NULL"),
    ("expr", "$.data.json ->> '$.a' = 'x' AND CAST($.data.a AS INTEGER) > 1"),
    ("expr", "true"),
    ("sql", "TAGS IN ('a', 'b') AND NOT (type = 'x') AND CE_source IS NOT NULL"),
    ("cesql", "type LIKE 'order.%' AND region IN ('north', 'west') AND NOT EXISTS subject"),
    ("tags", "order.paid || Order sent"),
    ("tags", "*"),
    ("pattern", r#"{"type": ["a"], "data": {"a_b": [1], "a.b": ["**1"], "$not": {"c": [1]}}}"#),
    ("aws", r#"{"detail-type": ["a"], "detail.a": [1], "replay-name": [{"exists": false}]}"#),
    ("value", "${{ $.data.first || ' ' || $.data.last }}: ${{ '}}' }} costs 5 $."),
    ("value", "${{ 1 + 1 }}"),
    ("value", r#"{"a": {"b": 1}}"#),
    ("value", "SELECT json_extract(row, '$.data.id')"),
    ("config.topic", "data.orders"),
];

#[test]
fn a_mistake_gets_one_warning_with_its_field_and_its_correction() {
    for (key, text, advice) in MISTAKES {
        let found = warnings(key, text, &Sample::default());
        let [warning] = &found[..] else { panic!("{text}: {found:?}") };

        assert!(warning.starts_with(&format!("field `{key}`: ")), "{text}: {warning}");
        assert!(warning.ends_with(advice), "{text}: {warning}");
    }
}

#[test]
fn a_sound_text_gets_no_warning() {
    for (key, text) in SOUND {
        assert_eq!(warnings(key, text, &Sample::default()), [""; 0], "{text}");
    }
}

#[test]
fn a_sample_decides_whether_an_attribute_exists() {
    let stored = properties::encode([("UNIQ_KEY", "7F"), ("orderId", "42"), ("shop", "a")]);
    let event = Event::from_message("orders", &stored, "{}".into()).unwrap();
    let sample = Sample::from_iter([&event]);

    for (key, text, is_missing) in [
        ("sql", "orderId > 41 AND shop = 'a'", false),
        ("expr", "$.orderId > 41", false),
        ("pattern", r#"{"shop": ["a"]}"#, false),
        ("sql", "region = 'north'", true),
        ("cesql", "orderId > 41", true),
    ] {
        let found = warnings(key, text, &sample);
        assert_eq!(found.len(), usize::from(is_missing), "{text}");
        assert!(found.iter().all(|warning| warning.contains("no recent event has it")));
    }
}

#[test]
fn a_refusal_offers_the_expression_that_was_meant() {
    for (text, meant) in [
        ("$.data.a == 1&&!$.data.b", "$.data.a == 1 AND NOT $.data.b"),
        ("data.total > 100", "$.data.total > 100"),
        ("status === \"paid\"", "$.data.status = 'paid'"),
        ("$.data.status = paid", "$.data.status = 'paid'"),
        ("${$.data.a} IN [1, 2]", "$.data.a IN (1, 2)"),
    ] {
        let error = crate::sql::Sql::parse(text, "").unwrap_err();
        assert!(error.ends_with(&format!("did you mean `{meant}`?")), "{error}");
    }

    for language in [Language::Sql, Language::Cesql] {
        let error = Filter::parse("data.total > 100", language).unwrap_err().to_string();
        assert!(error.ends_with("use `expr: \"$.data.total > 100\"`"), "{error}");
    }
}

#[test]
fn no_part_of_a_text_causes_a_panic() {
    let texts =
        MISTAKES.iter().map(|(_, text, _)| *text).chain(SOUND.iter().map(|(_, text)| *text));
    for text in texts {
        let text = text.replace('a', "ä");
        for (at, _) in text.char_indices() {
            for part in [&text[..at], &text[at..]] {
                let mut review = Review::default();
                review.condition("", part);
                review.value("", part);
                review.warnings(&Sample::default());
            }
        }
    }
}
