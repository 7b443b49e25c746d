//! A message with a key and no body, on its way through steps and conditions.

use events::event::Event;
use flow::{Input, Output};

use crate::support::{Mock, compile, event, file, plan, ready, run};

/// The deletion of the key 7 from a topic, and from Kafka.
fn deletions() -> [Event; 2] {
    let with = |pairs: &[(&str, &str)], data| {
        let extensions = pairs.iter().map(|(key, it)| ((*key).into(), (*it).into())).collect();
        Event { extensions, data, ..event("") }
    };
    let kafka = [("kafkaoffset", "0"), ("kafkatombstone", "true"), ("partitionkey", "7")];
    [with(&[("keys", "7")], None), with(&kafka, None)]
}

#[test]
fn a_deletion_passes_the_steps_that_work_on_data() {
    for steps in [
        "map: {name: $.data.name}",
        "edits: [{op: insert, path: $.data.a, value: 1}, {op: hash, path: $.data}]",
        "edits: [{op: insert, path: $.keys, value: 'c${$.data.id}'}]",
        "set: {keys: '${{ $.data.id + 1 }}', type: 'order.${$.data.status}'}",
        "parse: csv",
        "split: $.data.items",
        "lookup: {topic: t, key: known, into: $.data.x}",
        "call: {url: 'http://h/', into: $.data.x}",
        "js: 'export default ({data}) => ({data: {name: data.name}})'",
        "filter: {pattern: {type: [test], data: {tier: [gold]}}}",
        "filter: {pattern: {$or: [{type: [other]}, {data: {tier: [gold]}}]}}",
        "filter: {expr: \"$.type = 'test' AND coalesce($.data.n, 0) > 1\"}",
        "filter: {expr: \"$.data LIKE 'a%'\"}",
        "filter: {tags: paid}",
    ] {
        assert_eq!(run(&plan(steps), deletions()).targets[0], deletions(), "{steps}");
    }
}

#[test]
fn a_null_value_without_a_key_is_no_deletion_and_gets_the_data_of_a_map() {
    let keyless = Event { data: None, ..event("") };
    let result = run(&plan("map: {kind: $.type, name: $.data.name}"), [keyless]);
    assert_eq!(crate::support::texts(&result.targets[0]), [r#"{"kind":"test"}"#]);
}

#[test]
fn the_attributes_of_a_deletion_are_filtered_and_changed() {
    for steps in [
        "filter: {pattern: {source: [/other], data: {tier: [gold]}}}",
        "filter: {expr: \"$.source = '/other' AND $.data.n > 1\"}",
        "filter: {cesql: \"type = 'other'\"}",
        "filter: {expr: $.data IS NOT NULL}",
    ] {
        let result = run(&plan(steps), deletions());
        assert!(result.targets[0].is_empty() && result.dead.is_empty(), "{steps}");
    }
    let steps = "set: {keys: 'eu-${$.keys}'}, edits: [{op: upper, path: $.keys}]";
    let result = run(&plan(steps), deletions()).targets.remove(0).remove(0);
    assert_eq!((result.attribute("keys"), &result.data), (Some("EU-7"), &None));
}

#[test]
fn a_deletion_that_does_not_match_is_only_for_compacted_topics() {
    let outputs = |steps: &str| {
        let [event, ..] = deletions();
        let mut outputs = Vec::new();
        let input = Input::Event {
            event,
            stored_ms: 0,
            first_step: 0,
            late_before_ms: 0,
            queue: 0,
            offset: 0,
        };
        ready(plan(steps).stage(0).unwrap().process(input, &Mock::default(), &mut outputs));
        outputs
    };
    let filter = "filter: {pattern: {data: {tier: [gold]}}}";
    assert!(matches!(outputs(filter)[..], [Output::Deletion { .. }]));
    assert_eq!(outputs(&format!("{filter}, window: {{size: 1s, fields: {{n: count}}}}")), []);
    let function = "js: 'export default ({data}) => ({data: {deleted: !data}})'";
    assert!(matches!(outputs(function)[..], [Output::Target { .. }, Output::Deletion { .. }]));
}

#[test]
fn a_deletion_reaches_each_target_that_may_have_its_key() {
    let plan = compile(&file(&[
        "targets:",
        "- {name: a, type: stdout, when: '${{ $.data.n > 1 }}', edits: [{op: insert, path: $.data.a, value: 1}]}",
        "- {name: b, type: stdout, when: {pattern: {data: {n: [0]}}}}",
        "- {name: c, type: stdout, when: {pattern: {source: [/other]}}}",
    ]));
    assert_eq!(run(&plan.unwrap(), deletions()).targets, [&deletions()[..], &deletions(), &[]]);
}

/// The outputs of a value of the key 7 from a compacted source, if all targets are compacted too.
fn from_compacted_source(fields: &[&str]) -> String {
    let plan = compile(&file(fields)).unwrap();
    let mut stage = plan.stage(0).unwrap();
    stage.compacted_targets = Some((0..plan.targets().len()).collect());

    let extensions = vec![("keys".into(), "7".into())];
    let mut event =
        Event { extensions, ..event(r#"{"id":7,"owner":8,"active":false,"items":[]}"#) };
    plan.mark_topic(&mut event, "in");
    let input =
        Input::Event { event, stored_ms: 0, first_step: 0, late_before_ms: 0, queue: 0, offset: 0 };
    let mut outputs = Vec::new();
    ready(stage.process(input, &Mock::default(), &mut outputs));

    let shown = outputs.iter().map(|output| match output {
        Output::Target { index, .. } => format!("value>{index}"),
        Output::Deletion { index, event } if event.is_deletion() => {
            format!("delete {}>{index}", event.attribute("keys").unwrap())
        }
        Output::Shuffle { .. } => "shuffle".to_owned(),
        _ => "other".to_owned(),
    });
    Vec::from_iter(shown).join(", ")
}

#[test]
fn a_dropped_value_of_a_compacted_source_deletes_its_key() {
    const ACTIVE: &str = "filter: {expr: $.data.active}";
    let join = "join: {left: {when: {tags: l}, key: $.data.k}, right: {topic: in, key: $.data.id, \
                when: {expr: $.data.active}}, into: $.data.r}";
    for (steps, expected) in [
        (ACTIVE, "delete 7>0"),
        ("filter: {expr: NOT $.data.active}", "value>0"),
        ("filter: {pattern: {type: [other]}}", "delete 7>0"),
        ("js: 'export default () => []'", "delete 7>0"),
        ("split: $.data.items", "delete 7>0"),
        ("lookup: {topic: t, key: $.data.id, into: $.data.x, onMissing: drop}", "delete 7>0"),
        (&format!("{ACTIVE}, set: {{keys: 'eu-${{$.keys}}'}}"), "delete eu-7>0"),
        (&format!("{ACTIVE}, set: {{keys: $.data.id}}"), "delete 7>0"),
        (join, "shuffle"),
        // The target has other keys, or no value of this key has ever reached it.
        (&format!("{ACTIVE}, set: {{keys: $.data.owner}}"), ""),
        ("filter: {expr: \"$.source = '/other' AND $.data.active\"}", ""),
        ("filter: {pattern: {keys: ['8']}}", ""),
        ("filter: {expr: $.data IS NOT NULL AND $.data.active}", ""),
        // A dead letter can still be redriven.
        ("map: $.data.absent", "other"),
    ] {
        assert_eq!(from_compacted_source(&[&format!("steps: [{steps}]")]), expected, "{steps}");
    }
}

#[test]
fn a_value_that_moves_to_another_target_is_deleted_only_in_other_topics() {
    let target = |name: &str, when: &str, topic: &str| {
        format!("- {{name: {name}, when: {when}, type: rocketmq, config: {{topic: {topic}}}}}")
    };
    let active = target("a", "{expr: $.data.active}", "active");
    for (topic, expected) in [("rest", "value>1, delete 7>0"), ("active", "value>1")] {
        let rest = target("b", "otherwise", topic);
        assert_eq!(from_compacted_source(&["targets:", &active, &rest]), expected);
    }
}
