//! The conditions, edits and parameters of targets.

use events::pattern::Dialect;

use crate::support::{compile, event, file, run, texts};

#[test]
fn each_target_gets_the_events_that_its_condition_selects() {
    let plan = compile(&file(&[
        "targets:",
        "- {name: rest, type: stdout, when: otherwise}",
        "- {name: small, type: stdout, when: {pattern: {data: [{numeric: ['<', 3]}]}}}",
        "- {name: odd, type: stdout, when: {pattern: {data: [1, 3]}}, edits: [{op: mask, path: $.data}]}",
        "- {name: all, type: stdout}",
    ]));
    let result = run(&plan.unwrap(), ["1", "2", "3", "4"].map(event));
    let lists: Vec<String> = result.targets.iter().map(|events| texts(events).join(" ")).collect();
    assert_eq!(lists, ["4", "1 2", r#""*" "*""#, "1 2 3 4"]);
}

#[test]
fn an_event_that_fails_for_one_target_reaches_none_so_a_redrive_repeats_nothing() {
    let plan = compile(&file(&[
        "targets:",
        "- {name: a, type: stdout}",
        "- {name: b, type: stdout}",
        "- {name: c, type: stdout, edits: [{op: mask, path: $.data.card}]}",
    ]));
    let result = run(&plan.unwrap(), [event("text")]);
    assert!(result.targets.iter().all(Vec::is_empty));
    assert!(result.dead[0].reason.contains("target `c`"), "{:?}", result.dead);
}

#[test]
fn paths_and_templates_become_computed_parameters() {
    let input = event(r#"{"table":"orders","n":1790000000000000001,"s":"a\"b"}"#);
    for (value, expected) in [
        ("$.data.n", "1790000000000000001"),
        ("'cdc-${$.data.table}'", "cdc-orders"),
        ("'${$.data.table}'", "orders"),
        ("'${$.data.table}.${$.data.s}'", "orders.a\"b"),
        ("'[${$.data.table}] changed'", "[orders] changed"),
        (r#"'{"s": "${$.data.s}"}'"#, r#"{"s": "a\"b"}"#),
        ("{s: $.data.s, t: ['<${$.data.s}>', 1.10]}", r#"{"s":"a\"b","t":["<a\"b>",1.10]}"#),
        (
            "{s: $.data.n, c: {form: CONSTANT, value: '${x}'}}",
            r#"{"s":1790000000000000001,"c":"\u0024{x}"}"#,
        ),
        ("{form: CONSTANT, value: '$.a ${b}'}", "$.a ${b}"),
        ("{form: JSONPATH, value: $.data.table}", "orders"),
        ("12345678901234567890.123", "12345678901234567890.123"),
    ] {
        let target = format!("targets: [{{name: t, type: stdout, config: {{body: {value}}}}}]");
        let plan = compile(&file(&[&target])).unwrap();
        let transform = plan.targets()[0].target.config["body"].transform(Dialect::Ferro).unwrap();
        assert_eq!(transform.apply(&input).unwrap().text, expected, "{value}");
    }
}

#[test]
fn only_copies_get_definitions_of_tables_unless_the_source_asks_for_them() {
    for (parameter, counts) in [("", [1, 2]), (", schemaChanges: true", [2, 2])] {
        let plan = compile(&format!(
            "flows:
- name: f
  source: {{type: postgres, config: {{url: 'postgres://db/shop', tables: t{parameter}}}}}
  targets:
  - {{name: topic, type: rocketmq, config: {{topic: out}}}}
  - {{name: copy, type: postgres, config: {{table: t, mode: cdc, evolveSchema: true}}}}"
        ));
        let inputs = ["postgres.schema", "postgres.insert"].map(|kind| {
            let mut input = event("{}");
            input.kind = kind.to_owned();
            input
        });

        let result = run(&plan.unwrap(), inputs);
        assert_eq!(Vec::from_iter(result.targets.iter().map(Vec::len)), counts, "{parameter}");
    }
}

#[test]
fn a_copy_cannot_have_a_source_that_encodes_its_values() {
    let error = compile(
        "flows:
- name: f
  source: {type: postgres, config: {url: 'postgres://db/shop', tables: t, values: debezium}}
  targets: [{name: copy, type: postgres, config: {table: t, mode: cdc}}]",
    );
    assert!(error.unwrap_err().to_string().contains("remove `values`"));
}
