//! The templates, the examples of the manual, and event time.

use std::path::Path;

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

/// The pages in a folder of the manual whose names begin with `prefix`.
pub(crate) fn pages(folder: &str, prefix: &str) -> Vec<String> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs").join(folder);
    let mut pages = Vec::new();
    for entry in folder.read_dir().unwrap().map(Result::unwrap) {
        let name = entry.file_name().into_string().unwrap();
        if name.starts_with(prefix) && entry.path().extension() == Some("md".as_ref()) {
            pages.push(std::fs::read_to_string(entry.path()).unwrap());
        }
    }
    pages
}

/// The guides and the reference pages about flows.
pub(crate) fn flow_pages() -> Vec<String> {
    [pages("process", "flow"), pages("reference", "flow")].concat()
}

pub(crate) fn yaml_blocks(page: &str) -> impl Iterator<Item = &str> {
    page.split("```yaml\n").skip(1).filter_map(|rest| rest.split("```").next())
}

#[test]
fn the_examples_of_the_manual_are_valid_and_pass_their_tests() {
    let pages = flow_pages();
    let blocks: Vec<&str> = pages.iter().flat_map(|page| yaml_blocks(page)).collect();
    assert!(blocks.len() > 25);

    for block in blocks {
        // A command of its page checks the file with a connection. The rules are for Prometheus.
        if block.starts_with("connections:") || block.starts_with("externalRules:") {
            continue;
        }

        let text = if block.starts_with("flows:") {
            block.to_owned()
        } else {
            let topics = "topic: [orders, payments, ratings, films]";
            file(&Vec::from_iter(block.lines())).replacen("topic: in", topics, 1)
        };
        if block.contains("tests:") {
            check_tests_pass(&text);
        } else {
            compile(&text).unwrap_or_else(|error| panic!("{error}\n{block}"));
        }
    }
}

#[test]
fn the_manual_lists_every_template() {
    let manual = include_str!("../../../../docs/reference/flows.md");
    for template in TEMPLATES {
        let row = format!("| `{}` | {} |", template.name, template.summary);
        assert!(manual.contains(&row), "{row}");
    }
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
        let result = run(
            &compile(&file(&["time: {path: $.data.t, lateness: 0s}", &steps])).unwrap(),
            [event(data)],
        );
        assert_eq!(texts(&result.targets[0]), ["1970-01-01T00:00:01Z", "1970-01-01T00:00:02Z"]);
    }
}

#[test]
fn late_future_and_missing_times_are_dead_letters_that_do_not_move_the_watermark() {
    let plan = compile(&file(&[
        "time: {path: $.data.t, lateness: 0s}",
        &format!("steps: [{COUNT}, map: $.data.n]"),
    ]));
    let at = |offset_ms: i64| format!(r#"{{"t":{}}}"#, STORED_MS + offset_ms);
    let inputs =
        [at(0), at(3_600_001), at(1), at(-5000), "{}".into(), r#"{"t":"2026-01-31 16:15"}"#.into()];
    let result = run(&plan.unwrap(), inputs.map(event));
    let causes: Vec<Cause> = result.dead.iter().map(|dead| dead.cause).collect();
    assert_eq!(causes, [Cause::Future, Cause::Late, Cause::Error, Cause::Error]);
    assert_eq!(texts(&result.targets[0]), ["2"]);
}
