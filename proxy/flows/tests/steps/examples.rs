//! The templates, the examples of the manual, and event time.

use flow::{Cause, Plan, TEMPLATES, read_file, run_tests};

use crate::support::{STORED_MS, compile, event, file, run, texts};

#[track_caller]
fn check_tests_pass(text: &str) {
    let definitions = read_file(text).unwrap_or_else(|error| panic!("{error}\n{text}"));
    assert!(!definitions.is_empty());
    for definition in definitions {
        let results =
            run_tests(&Plan::compile(&definition).unwrap_or_else(|error| panic!("{error}")));
        let passed = results.iter().all(|result| result.failures.is_empty());
        assert!(passed && !results.is_empty(), "{}: {results:#?}", definition.name);
    }
}

#[test]
fn every_template_passes_its_tests() {
    TEMPLATES.iter().for_each(|template| check_tests_pass(template.text));
}

#[test]
fn the_example_flows_pass_their_tests() {
    check_tests_pass(include_str!("examples.yaml"));
}

pub(crate) fn check_manual(manual: &str) {
    for block in manual.split("```yaml\n").skip(1).filter_map(|rest| rest.split("```").next()) {
        if block.starts_with("flows:") {
            check_tests_pass(block);
        } else {
            let lines: Vec<&str> = block.lines().collect();
            compile(&file(&lines)).unwrap_or_else(|error| panic!("{error}\n{block}"));
        }
    }
}

#[test]
fn the_examples_of_the_manual_are_valid() {
    let manual = include_str!("../../../../docs/process/flow-steps.md");
    check_manual(manual);
    assert!(
        TEMPLATES.iter().all(|it| manual.contains(&format!("| `{}` | {} |", it.name, it.summary)))
    );
}

const COUNT: &str = "window: {size: 1s, fields: {n: count}}";

#[test]
fn event_time_is_read_in_each_notation() {
    for (settings, value) in [
        ("", "1769847300500"),
        ("", r#""1769847300500""#),
        ("", r#""2026-01-31T16:15:00.5+08:00""#),
        ("unit: s", "1769847300.999"),
        ("unit: ns", "1769847300999999999"),
        ("timeZone: Asia/Shanghai", r#""2026-01-31 16:15:00""#),
        ("format: '%d/%b/%Y:%T %z'", r#""31/Jan/2026:09:15:00 +0100""#),
        ("format: '%Y%m%d%H%M%S', timeZone: UTC", "20260131081500"),
        ("format: '%FT%T%z'", r#""2026-01-31T08:15:00Z""#),
        ("format: '%FT%T%z'", r#""2026-01-31T16:15:00+08:00""#),
        ("format: '%FT%T%:z'", r#""2026-01-31T16:15:00+0800""#),
        ("format: '%F %T%.f%z', timeZone: Asia/Tokyo", r#""2026-01-31 03:15:00.25-05""#),
        ("format: '%F %T %Q'", r#""2026-01-31 09:15:00 Europe/Berlin""#),
        ("format: '%s'", "1769847300"),
    ] {
        let time = format!("time: {{path: $.data.t, {settings}}}");
        let plan =
            compile(&file(&[&time, &format!("steps: [{COUNT}, map: $.data.start]")])).unwrap();
        let result = run(&plan, [event(format!(r#"{{"t":{value}}}"#))]);
        assert_eq!(
            texts(&result.targets[0]),
            ["2026-01-31T08:15:00Z"],
            "{value}: {:?}",
            result.dead
        );
    }
}

#[test]
fn a_format_that_can_never_match_is_refused_if_a_step_reads_the_time() {
    for (settings, reason) in [
        ("format: 'yyyy-MM-dd HH:mm:ss', timeZone: UTC", "strftime"),
        ("format: '%a %b %d %T %Z %Y', timeZone: UTC", "`%Z`"),
        ("format: '%b %d %T', timeZone: UTC", "whole date"),
        ("format: '%F %T'", "`timeZone`"),
    ] {
        let time = format!("time: {{path: $.data.t, {settings}}}");
        let error = compile(&file(&[&time, &format!("steps: [{COUNT}]")])).unwrap_err();
        assert!(error.field == "time.format" && error.reason.contains(reason), "{error}");
        compile(&file(&[&time])).unwrap();
    }
}

#[test]
fn a_time_in_another_notation_is_a_dead_letter_that_names_the_setting() {
    for (settings, value, reason) in [
        ("", "1769847300", Some("a time on 1970-01-21; set `time.unit`")),
        ("", r#""1769847300.5""#, Some("`time.unit`")),
        ("unit: us", "1769847300000", Some("`time.unit`")),
        ("unit: ms", "1769847300", None),
        ("", r#""1970-01-21T00:00:00Z""#, None),
        ("format: '%d/%m/%Y', timeZone: UTC", r#""31.01.2026""#, Some("format `%d/%m/%Y`")),
    ] {
        let time = format!("time: {{path: $.data, {settings}}}");
        let plan = compile(&file(&[&time, &format!("steps: [{COUNT}]")])).unwrap();
        let dead = run(&plan, [event(value)]).dead.pop();
        assert_eq!(dead.is_some(), reason.is_some(), "{value}");
        assert!(dead.iter().zip(reason).all(|(dead, it)| dead.reason.contains(it)), "{dead:?}");
    }
}

#[test]
fn the_time_may_be_revealed_or_removed_by_earlier_steps() {
    for (steps, data) in [
        ("split: $.data", r#"[{"t":1000},{"t":2000}]"#),
        ("split: $.data.l", r#"{"t":1000,"l":[{},{"t":2000}]}"#),
    ] {
        let steps = format!("steps: [{steps}, {COUNT}, map: $.data.start]");
        let result =
            run(&compile(&file(&["time: {path: $.data.t}", &steps])).unwrap(), [event(data)]);
        assert_eq!(texts(&result.targets[0]), ["1970-01-01T00:00:01Z", "1970-01-01T00:00:02Z"]);
    }
}

#[test]
fn late_future_and_missing_times_are_dead_letters_that_do_not_move_the_watermark() {
    let plan =
        compile(&file(&["time: {path: $.data.t}", &format!("steps: [{COUNT}, map: $.data.n]")]));
    let at = |offset_ms: i64| format!(r#"{{"t":{}}}"#, STORED_MS + offset_ms);
    let inputs =
        [at(0), at(3_600_001), at(1), at(-5000), "{}".into(), r#"{"t":"2026-01-31 16:15"}"#.into()];
    let result = run(&plan.unwrap(), inputs.map(event));
    let causes: Vec<Cause> = result.dead.iter().map(|dead| dead.cause).collect();
    assert_eq!(causes, [Cause::Future, Cause::Late, Cause::Error, Cause::Error]);
    assert_eq!(texts(&result.targets[0]), ["2"]);
}
