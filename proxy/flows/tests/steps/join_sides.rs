//! The topic, the time and the message key of each side of a join.

use events::event::Event;
use flow::{DefinitionError, Plan};

use crate::support::{compile, event, file, run, texts};

/// A flow that reads `shop.orders` and `items` from their beginning.
fn two_topics(fields: &[&str]) -> Result<Plan, DefinitionError> {
    compile(&file(fields).replacen("topic: in", "topic: [shop.orders, items], start: earliest", 1))
}

#[track_caller]
fn check(steps: &str, test: &str) {
    let plan = two_topics(&[&format!("steps: [{steps}]"), &format!("tests: [{{{test}}}]")]);
    let plan = plan.unwrap_or_else(|error| panic!("{error}"));
    assert_eq!(flow::run_tests(&plan)[0].failures, [""; 0], "{steps}");
}

/// An event with this `source` that was read from a topic.
fn read_from(plan: &Plan, topic: &str, source: &str, data: &str) -> Event {
    let mut event = Event { source: source.to_owned(), ..event(data) };
    plan.mark_topic(&mut event, topic);
    event
}

fn join(left: &str, right: &str) -> String {
    format!("join: {{left: {{{left}}}, right: {{{right}}}, into: $.data.r}}")
}

#[test]
fn a_side_has_the_events_of_its_topic_whatever_their_source_is() {
    let by_source = |topic: &str| format!("when: {{pattern: {{source: [/topics/{topic}]}}}}, ");
    let by_expr = |test: &str| format!("when: {{expr: \"$.source {test}\"}}, ");
    for (before, left, right) in [
        ("", "topic: shop.orders, ".to_owned(), String::new()),
        ("", "topic: shop%orders, ".to_owned(), "topic: items, ".to_owned()),
        ("dedupe: {key: $.data}, ", "topic: shop.orders, ".to_owned(), "topic: items, ".to_owned()),
        ("", by_source("shop.orders"), String::new()),
        ("", by_source("shop.orders"), by_source("items")),
        ("", by_expr("= '/topics/shop.orders'"), String::new()),
        ("", by_expr("IN ('/topics/shop.orders')"), by_expr("= '/topics/items'")),
        ("", by_expr("LIKE '%/shop.orders'"), by_expr("LIKE '%items'")),
    ] {
        let step = join(&format!("{left}key: $.data.k"), &format!("{right}key: $.data.k"));
        let plan = two_topics(&[&format!("steps: [{before}{step}]")]).unwrap();
        assert_eq!(plan.warnings(), [""; 0], "{step}");

        // The orders come from a flow that reads the other topic, or a third one.
        for source in ["/topics/items", "/topics/raw", "/shop"] {
            let inputs = [
                read_from(&plan, "items", "/topics/items", r#"{"k":7,"v":1}"#),
                read_from(&plan, "shop%orders", source, r#"{"k":7}"#),
            ];
            let results = &run(&plan, inputs).targets[0];
            assert_eq!(texts(results), [r#"{"k":7,"r":{"k":7,"v":1}}"#], "{step} {source}");
            assert_eq!((&*results[0].source, &results[0].others[..]), (source, &[][..]));
        }
    }
}

#[test]
fn a_pattern_keeps_the_events_that_it_selects_by_their_first_topic() {
    let left = "when: {pattern: {source: [/topics/items]}}, key: $.data.k";
    let right = "when: {pattern: {source: [/topics/raw]}}, key: $.data.k";
    let plan = two_topics(&[&format!("steps: [{}]", join(left, right))]).unwrap();
    assert!(plan.warnings()[0].contains("`topic: NAME`"));

    let inputs = [
        read_from(&plan, "items", "/topics/raw", r#"{"k":7,"v":1}"#),
        read_from(&plan, "items", "/topics/items", r#"{"k":7}"#),
    ];
    assert_eq!(texts(&run(&plan, inputs).targets[0]), [r#"{"k":7,"r":{"k":7,"v":1}}"#]);

    let negated =
        join("when: {expr: \"$.source <> '/topics/items'\"}, key: $.data.k", "key: $.data.k");
    let plan = two_topics(&[&format!("steps: [{negated}]")]).unwrap();
    let inputs = [
        read_from(&plan, "items", "/topics/raw", r#"{"k":7,"v":1}"#),
        read_from(&plan, "shop%orders", "/topics/raw", r#"{"k":7}"#),
    ];
    assert_eq!(texts(&run(&plan, inputs).targets[0]), [r#"{"k":7,"r":{"k":7,"v":1}}"#]);

    let by_expr = join("when: {expr: \"$.source = '/topics/raw'\"}, key: $.id", "key: $.id");
    let plan = two_topics(&[&format!("steps: [{by_expr}]")]).unwrap();
    assert!(plan.warnings()[0].contains("`/topics/raw`, which stands for no topic"));

    let later = format!("steps: [dedupe: {{}}, {}]", join(left, "key: $.data.k"));
    assert!(two_topics(&[&later]).unwrap().warnings()[0].contains("that a flow has written"));
}

#[test]
fn each_side_has_its_own_time_and_watermark() {
    let sides = |lateness: &str| {
        format!(
            "join: {{left: {{topic: shop.orders, key: $.data.k, time: {{path: $.data.ms}}}}, within: 2s, onMissing: drop, \
             right: {{topic: items, key: $.data.k, time: {{path: $.data.s, unit: s, lateness: {lateness}}}}}, into: $.data.r}}"
        )
    };
    let inputs = "in: [{topic: shop.orders, data: {k: 1, ms: 1000}}, {topic: shop.orders, data: {k: 2, ms: 50000}}, \
                  {topic: items, data: {k: 1, s: 2}}, {topic: items, data: {k: 2, s: 60}}, {topic: items, data: {k: 2, s: 51}}]";

    for before in ["", "dedupe: {}, ", "filter: {expr: $.data.k > 0}, "] {
        let steps = format!("{before}{}", sides("10s"));
        check(&steps, &format!("{inputs}, out: [{{id: 1-3, topic: null}}, {{id: 2-5}}]"));
    }
    check(&sides("0s"), &format!("{inputs}, out: [{{id: 1-3}}], dead: [{{reason: late}}]"));
}

#[test]
fn sides_that_a_filter_selects_have_their_own_time() {
    check(
        "join: {left: {when: {tags: l}, key: $.data.k, time: {path: $.data.a}}, within: 1s, onMissing: drop, \
         right: {key: $.data.k, time: {path: $.data.b}}, into: $.data.r}",
        "in: [{type: l, data: {k: 1, a: 1000, b: 9000}}, {data: {k: 1, a: 5000, b: 1500}}, {data: {k: 1, a: 1000, b: 3000}}], \
         out: [{id: 1-2}]",
    );
}

#[test]
fn a_test_names_the_topic_of_each_event() {
    check(
        &join("topic: shop.orders, key: $.data.k", "key: $.data.k"),
        "in: [{source: /topics/items, data: {k: 7}}, {topic: shop.orders, data: {k: 7}}, {data: {k: 7}}, {topic: x, data: {k: 7}}], \
         out: [{data: {k: 7, r: {k: 7}}}], dead: [{reason: attribute `topic`}, {reason: attribute `topic`}]",
    );
}

#[test]
fn a_setting_that_cannot_work_is_refused() {
    for (before, left, field, reason) in [
        ("", "topic: other", "left.topic", "one of `shop.orders`, `items`"),
        ("", "keyFormat: int32", "left", "needs `topic` or `when`"),
        ("", "topic: items, keyFormat: int", "left.keyFormat", "`int32`"),
        ("", "topic: items, time: {idle: 1s}", "left.time.idle", "whole flow"),
        ("", "when: {tags: l}, time: {lateness: 1s}", "left.time.lateness", "set the `topic`"),
        ("window: {size: 1s, fields: {n: count}}, ", "topic: items", "left.topic", "`window` step"),
        ("dedupe: {}, ", "when: {tags: l}, time: {path: $.data.t}", "left.time", "`topic` alone"),
    ] {
        let step = join(&format!("{left}, key: $.id"), "key: $.id");
        let error = two_topics(&[&format!("steps: [{before}{step}]")]).unwrap_err();
        assert!(error.field.ends_with(field) && error.reason.contains(reason), "{left}: {error}");
    }
}

#[test]
fn a_message_key_finds_its_row_or_says_why_not() {
    const INT32: &str = "base64:AAAABw==";
    const INT64: &str = "base64:AAAAAAAAAAc=";
    for (format, row_key, left_key, value, dead) in [
        ("", "New York", "$.data.k", "New York", ""),
        ("", "base64:IGE=", "$.data.k", "' a'", ""),
        ("int32", INT32, "$.data.k", "7", ""),
        ("int32", "ABCD", "$.data.k", "1094861636", ""),
        ("int64", INT64, "$.data.k", "'7'", ""),
        ("bytes", INT32, "$.data.k", "'base64:AAAABw=='", ""),
        ("", r#"{"b":2,"a":7}"#, "{a: $.data.k, b: 2}", "7", ""),
        ("", INT32, "$.data.k", "7", "set `right.keyFormat`"),
        ("int32", INT64, "$.data.k", "7", "has 8 bytes"),
        ("", r#"{"a":7}"#, "{id: $.data.k}", "7", "no field `id`"),
    ] {
        let format =
            if format.is_empty() { String::new() } else { format!(", keyFormat: {format}") };
        let step =
            join(&format!("topic: shop.orders, key: {left_key}"), &format!("key: $.keys{format}"));
        let steps = format!("{step}, map: {{v: $.data.r.v}}");
        let row = format!("{{topic: items, keys: '{row_key}', data: {{v: 1}}}}");
        let order = format!("{{topic: shop.orders, data: {{k: {value}}}}}");
        if !dead.is_empty() {
            check(
                &steps,
                &format!(
                    "in: [{row}, {order}], out: [{{data: {{}}}}], dead: [{{reason: '{dead}'}}]"
                ),
            );
            continue;
        }

        let later = "time: '2026-01-01T00:00:01Z'";
        let deletion = format!("{{topic: items, keys: '{row_key}', {later}}}");
        let inputs = format!("[{row}, {order}, {deletion}, {order}]");
        check(&steps, &format!("in: {inputs}, out: [{{data: {{v: 1}}}}, {{data: {{}}}}]"));
    }
}

#[test]
fn two_message_keys_are_compared_as_stored_unless_they_have_formats() {
    let test = |order_key: &str| {
        format!(
            "in: [{{topic: items, keys: 'base64:AAAABw==', data: {{v: 1}}}}, {{topic: shop.orders, keys: '{order_key}', data: {{}}}}], \
             out: [{{keys: '{order_key}', data: {{r: {{v: 1}}}}}}]"
        )
    };
    let left = "topic: shop.orders, key: $.keys";
    let steps = [join(left, "key: $.keys"), join(left, "key: $.keys, keyFormat: int32")];
    check(&steps[0], &test("base64:AAAABw=="));
    check(&steps[1], &test("7"));

    let fingerprints =
        |step: &str| two_topics(&[&format!("steps: [{step}]")]).unwrap().fingerprints();
    assert_eq!(
        fingerprints(&steps[0]),
        fingerprints(&join("when: {tags: l}, key: $.keys", "key: $.keys"))
    );
    assert_ne!(fingerprints(&steps[0]), fingerprints(&steps[1]));
}

#[test]
fn a_key_with_blanks_or_bytes_is_one_key_in_each_stateful_step() {
    let keys =
        ["New York", "New", "base64:AAAABw==", "New York", "base64:AAAACA==", "base64:AAAABw=="];
    let inputs = keys.map(|key| format!("{{keys: '{key}', data: {{}}}}")).join(", ");
    let count = "js: 'export function onEvent(event, key) { key.state = (key.state ?? 0) + 1; return {data: {n: key.state}}; }'";
    let counts = [1, 1, 1, 2, 1, 2].map(|count| format!("{{data: {{n: {count}}}}}")).join(", ");

    check(
        "dedupe: {key: $.keys}",
        &format!("in: [{inputs}], out: [{{id: '1'}}, {{id: '2'}}, {{id: '3'}}, {{id: '5'}}]"),
    );
    for step in [
        "window: {key: $.keys, fields: {n: count}}, map: {n: $.data.n}".to_owned(),
        format!("state: {{key: $.keys, {count}}}"),
    ] {
        check(&step, &format!("in: [{inputs}], out: [{counts}]"));
    }
}
