//! The step `join`: its sides, keys and tables. The crate `flow-state` compares its results with a plain evaluator.

use crate::support::{check_timed, plan};

const SIDES: &str = "left: {when: {tags: l}, key: $.data.k}, into: $.data.r";

#[test]
fn a_number_finds_its_text_and_an_event_without_a_key_has_no_partner() {
    let inputs = "in: [{type: r, data: {t: 1, k: '7'}}, {type: x, data: {t: 1, k: 7}}, {type: l, data: {t: 2, k: 7}}, \
                  {type: l, data: {t: 3}}, {type: l, data: {t: 4, k: null}}]";
    let pair = "{id: 3-1, data: {t: 2, k: 7, r: {t: 1, k: '7'}}}";
    for (on_missing, rest) in
        [("keep", ", {id: '4'}, {id: '5'}]"), ("drop", "]"), ("fail", "], dead: 2")]
    {
        let step = format!(
            "join: {{{SIDES}, right: {{when: {{tags: r}}, key: $.data.k}}, within: 1s, onMissing: {on_missing}}}"
        );
        check_timed(&step, &format!("{inputs}, out: [{pair}{rest}"));
    }
}

#[test]
fn a_table_follows_the_rows_and_deletions_of_a_compacted_topic() {
    let step = format!(
        "join: {{{SIDES}, right: {{when: {{pattern: {{data: {{v: [{{exists: true}}]}}}}}}, key: $.data.k}}}}"
    );
    let row = "{keys: '7', data: {t: 1, k: 7, v: a}}";
    let plan = plan(&format!("{step}, map: {{v: $.data.r.v}}"));
    assert!(plan.warnings()[0].contains("start: earliest"));
    let at = |second: u8| format!("time: '2026-01-01T00:00:0{second}Z'");
    let left = |second| format!("{{type: l, {}, data: {{k: 7}}}}", at(second));
    for (row, rest) in
        [(row, "{data: {}}]"), (&row.replace("'7'", "other"), "{data: {v: a}}], dead: 1")]
    {
        let inputs = format!("[{row}, {}, {{keys: '7', {}}}, {}]", left(1), at(2), left(3));
        let test = format!("tests: [{{in: {inputs}, out: [{{data: {{v: a}}}}, {rest}}}]");
        let steps = format!("steps: [{step}, map: {{v: $.data.r.v}}]");
        let plan = crate::support::compile(&crate::support::file(&[&steps, &test])).unwrap();
        assert_eq!(flow::run_tests(&plan)[0].failures, [""; 0]);
    }
}

#[test]
fn a_table_follows_the_changes_of_a_database() {
    let steps = format!(
        "join: {{{SIDES}, right: {{key: $.data.k, changes: true}}}}, map: {{v: $.data.r.v}}"
    );
    check_timed(
        &steps,
        "in: [{data: {t: 1, op: c, after: {k: 7, v: a}}}, {type: l, data: {t: 2, k: 7}}, \
              {data: {t: 3, op: u, before: {k: 7, v: a}, after: {k: 8, v: b}}}, {type: l, data: {t: 4, k: 7}}, \
              {type: l, data: {t: 5, k: 8}}, {data: {t: 6, op: d, before: {k: 8}}}, {type: l, data: {t: 7, k: 8}}, \
              {data: {t: 8, op: t}}], \
         out: [{data: {v: a}}, {data: {}}, {data: {v: b}}, {data: {}}], dead: [{reason: truncated}]",
    );
}
