//! The warnings about conditions and values, in each place of a flow.

use events::review::Sample;
use flow::{Plan, TEMPLATES};

use crate::examples::{flow_pages, pages, yaml_blocks};
use crate::support::{compile, file, plan};

fn warnings(plan: &Plan) -> Vec<String> {
    plan.review().warnings(&Sample::default())
}

fn fields(plan: &Plan) -> Vec<String> {
    warnings(plan).iter().map(|warning| warning.split('`').nth(1).unwrap().to_owned()).collect()
}

#[test]
fn each_place_of_a_step_is_reviewed() {
    for (step, field) in [
        ("filter: WRONG", "filter.expr"),
        ("filter: '${{ $.data.a = NULL }}'", "filter"),
        ("filter: {sql: 'total > 100'}", "filter.sql"),
        ("filter: {pattern: {tenant_id: [x]}}", "filter.pattern"),
        ("map: {a: [$.a]}", "map.a[0]"),
        ("map: {a: {form: JSONPATH, value: $.data.a}}", "map.a"),
        ("set: {a: $.a}", "set.a"),
        ("edits: [{op: mask, path: $.card}]", "edits[0].path"),
        ("edits: [{op: insert, path: $.data.a, value: data.b}]", "edits[0].value"),
        ("split: $.items", "split"),
        ("lookup: {topic: t, key: $.a, into: $.data.a}", "lookup.key"),
        ("call: {url: 'http://example.com/${{ $.a }}', into: $.data.a}", "call.url"),
        ("dedupe: {key: $.a, ttl: 1m}", "dedupe.key"),
        ("window: {key: $.id, gap: 1m, until: WRONG, fields: {n: count}}", "window.until.expr"),
        ("window: {size: 1m, fields: {n: {sum: $.a}}}", "window.fields.n.sum"),
        ("window: {size: 1m, fields: {n: {count: '*', when: WRONG}}}", "window.fields.n.when.expr"),
        (
            "join: {left: {when: WRONG, key: $.id}, right: {when: {tags: b}, key: $.id}, within: 1m, into: $.data.b}",
            "join.left.when.expr",
        ),
    ] {
        let plan = plan(&step.replace("WRONG", "{expr: '$.data.a = NULL'}"));
        assert_eq!(fields(&plan), [format!("steps[0].{field}")]);
    }
}

#[test]
fn the_source_the_time_and_the_targets_are_reviewed() {
    let text = file(&[
        "time: {path: $.at}",
        "targets: [{name: a, type: stdout, when: {tags: a|b}, config: {body: '{{ data.a }}'}}]",
    ]);
    let plan = compile(&text.replace("topic: in", "topic: in, tags: 'a,b'")).unwrap();

    assert_eq!(
        fields(&plan),
        ["source.config.tags", "targets[0].when.tags", "targets[0].config.body", "time.path"]
    );
}

#[test]
fn an_attribute_is_known_from_an_earlier_step_or_from_a_test() {
    let filter = "filter: {expr: '$.shard = 1'}";
    for setter in [
        "set: {shard: 1}",
        "edits: [{op: insert, path: $.shard, value: 1}]",
        "js: 'export default event => ({...event, shard: 1})'",
    ] {
        assert_eq!(warnings(&plan(&format!("{setter}, {filter}"))), [""; 0]);
        assert_eq!(fields(&plan(&format!("{filter}, {setter}"))), ["steps[0].filter.expr"]);
    }

    let tested = file(&[&format!("steps: [{filter}]"), "tests: [{in: [{shard: '2'}], out: []}]"]);
    assert_eq!(warnings(&compile(&tested).unwrap()), [""; 0]);
}

/// The templates, and the YAML of the README and of the pages about flows and connectors.
fn taught_examples() -> Vec<String> {
    let readme = include_str!("../../../../README.md").to_owned();
    let taught = [flow_pages(), pages("connectors", ""), vec![readme]].concat();

    let mut examples: Vec<_> = TEMPLATES.iter().map(|template| template.text.to_owned()).collect();
    for page in &taught {
        examples.extend(yaml_blocks(page).map(str::to_owned));
    }
    examples
}

#[test]
fn the_examples_have_no_warnings_and_only_the_recommended_notations() {
    for example in taught_examples() {
        for notation in ["${$", "form:", "pattern:", "cesql:"] {
            assert!(!example.contains(notation), "{notation} in {example}");
        }

        let is_whole = example.lines().any(|line| line == "flows:");
        let text = if is_whole { example.clone() } else { file(&Vec::from_iter(example.lines())) };
        // Other tests check that the examples are valid. Some are no flows, or need other sources.
        for definition in flow::read_file(&text).unwrap_or_default() {
            let found = Plan::compile(&definition).as_ref().map(warnings).unwrap_or_default();
            assert_eq!(found, [""; 0], "{example}");
        }
    }
}
