//! `window`, `dedupe` and `state` in a plan: their definitions, and their stages with several queues and restarts.

use events::event::Event;
use flow::{Cause, Dead, Input, Output, Outputs, Plan, Stage};

use crate::support::{Mock, STORED_MS, compile, event, file, plan, ready, run, text, texts};

const END_MS: i64 = i64::MAX / 2;

fn timed(steps: &str) -> Plan {
    let fields = ["time: {path: $.data.t, lateness: 10ms}", &format!("steps: [{steps}]")];
    compile(&file(&fields)).unwrap_or_else(|error| panic!("{error}"))
}

#[test]
fn a_wrong_step_is_refused_with_its_field() {
    let n = "fields: {n: count}";
    let rows = "size: 1s, columns: {a: $.data.a}";
    for (step, field, reason) in [
        (format!("window: {{every: 1s, {n}}}"), "window.every", "requires `size`"),
        (format!("window: {{size: 1s, ttl: 1h, {n}}}"), "window.ttl", "running totals"),
        (format!("window: {{size: 1mo, every: 1d, {n}}}"), "window.every", "in months"),
        (format!("window: {{size: 1y, {n}}}"), "window.size", "`1mo` to `120mo`"),
        (format!("window: {{size: 1d, offset: 24h, {n}}}"), "window.offset", "shorter"),
        ("window: {changes: true, fields: {n: {max: $.id}}}".into(), "window.fields.n", "subtract"),
        ("window: {fields: {n: {median: $.id}}}".into(), "window.fields.n", "set `emit`"),
        (
            "window: {size: 1s, fields: {n: {percentile: $.id, p: 101}}}".into(),
            "window.fields.n.p",
            "0 to 100",
        ),
        ("join: {left: {key: $.id}, right: {key: $.id}}".into(), "join.left", "`topic` or `when`"),
        ("window: {size: 1s}".into(), "window", "needs `fields`"),
        (format!("window: {{size: 0s, {n}}}"), "window.size", "longer than zero"),
        (format!("window: {{size: 1s, slide: 1s, {n}}}"), "window.slide", "unknown field"),
        (format!("window: {{size: 1s, every: 2s, {n}}}"), "window.every", "longer than `size`"),
        (format!("window: {{size: 1d, every: 1s, {n}}}"), "window.every", "1/3600"),
        (format!("window: {{gap: 1s, every: 1s, {n}}}"), "window.every", "cannot be combined"),
        (format!("window: {{size: 1d, timeZone: Berlin, {n}}}"), "window.timeZone", "time zone"),
        (format!("window: {{until: {{tags: a}}, {n}}}"), "window.until", "requires a `gap`"),
        (format!("window: {{count: 0, {n}}}"), "window.count", "from 1 to"),
        (format!("window: {{key: host, count: 2, {n}}}"), "window.key", "must be a path"),
        ("window: {count: 2, fields: {end: count}}".into(), "window.fields.end", "another name"),
        ("window: {count: 2, fields: {n: sum}}".into(), "window.fields.n", "one aggregate"),
        ("window: {count: 2, fields: {n: {sum: a}}}".into(), "window.fields.n.sum", "a path"),
        ("window: {count: 2, select: SELECT 1}".into(), "window.columns", "missing"),
        (format!("window: {{{rows}, select: SELECT b FROM events}}"), "window.select", "column"),
        (format!("window: {{{rows}, select: SELECT 1 AS start}}"), "window.select", "`AS`"),
        (format!("window: {{{rows}, {n}}}"), "window.columns", "requires `select`"),
        ("dedupe: {ttl: 5}".into(), "dedupe.ttl", "duration"),
        ("dedupe: {order: any}".into(), "dedupe.order", "`arrival`, `time`"),
        ("state: {js: ''}".into(), "state.key", "missing"),
        ("state: {key: $.id, js: 'export const a = 1'}".into(), "state.js", "onEvent"),
    ] {
        let error = compile(&file(&[&format!("steps: [{step}]")])).unwrap_err();
        assert_eq!(error.field, format!("steps[0].{field}"), "{error}");
        assert!(error.reason.contains(reason) && error.line == Some(4), "{error}");
    }
}

/// Runs stage 0 on the message at `offset`, which was stored at `STORED_MS`.
fn read(stage: &mut Stage, data: &str, queue: u32, offset: i64, watermark_ms: &mut i64) -> Outputs {
    let event = Event { id: format!("{queue}-{offset}"), ..event(data) };
    let stored_ms = STORED_MS;
    let late_before_ms = *watermark_ms;
    let mut outputs = Outputs::new();
    let input = Input::Event { event, stored_ms, first_step: 0, late_before_ms, queue, offset };
    let time_ms = ready(stage.process(input, &Mock::default(), &mut outputs));
    *watermark_ms = time_ms.map_or(*watermark_ms, |time_ms| (time_ms - 10).max(*watermark_ms));
    outputs
}

/// Passes the shuffle records to a stage and advances it. Other outputs are passed on unchanged.
fn feed(stage: &mut Stage, inputs: Outputs, watermark_ms: i64) -> Outputs {
    let mock = Mock::default();
    let mut outputs = Outputs::new();
    for input in inputs {
        let Output::Shuffle { key, time_ms, payload } = input else {
            outputs.push(input);
            continue;
        };
        let input = Input::Shuffle { key: &key, time_ms, payload: &payload };
        ready(stage.process(input, &mock, &mut outputs));
    }
    while ready(stage.advance(watermark_ms, &mock, &mut outputs)) {}
    outputs
}

fn restarted(plan: &Plan, number: usize, old: &mut Stage) -> Stage {
    let mut stage = plan.stage(number).unwrap();
    for part in old.state().unwrap().snapshot(300) {
        stage.state().unwrap().restore(&part).unwrap();
    }
    stage
}

/// Reads 40 events with disorder from each of two queues, in the order of `turns`, with a restart every 16 events.
fn run_queues(plan: &Plan, turns: impl Iterator<Item = usize>) -> Vec<String> {
    let mut stages: Vec<Stage> = (0..plan.stages()).map(|it| plan.stage(it).unwrap()).collect();
    let mut offsets = [0, 0];
    let mut watermarks = [i64::MIN; 2];
    let mut results = Outputs::new();
    for (index, queue) in turns.enumerate() {
        let n = offsets[queue];
        offsets[queue] += 1;
        let data =
            format!(r#"{{"t":{},"k":{},"v":{}}}"#, n * 4 - n * 7 % 23, n % 3, n + queue as i64);
        let mut outputs = read(&mut stages[0], &data, queue as u32, n, &mut watermarks[queue]);
        let watermark_ms = if index == 79 { END_MS } else { watermarks[0].min(watermarks[1]) };
        for (number, stage) in stages.iter_mut().enumerate().skip(1) {
            outputs = feed(stage, outputs, watermark_ms);
            if index % 16 == 15 {
                *stage = restarted(plan, number, stage);
            }
        }
        results.extend(outputs);
    }
    let describe = |output| match output {
        Output::Target { event, .. } => format!("{} {}", event.id, text(&event)),
        Output::Dead(dead) if dead.cause == Cause::Late => format!("late {}", dead.event.id),
        other => panic!("unexpected {other:?}"),
    };
    let mut results: Vec<String> = results.into_iter().map(describe).collect();
    results.sort();
    results
}

#[test]
fn a_backlog_gives_the_results_of_live_input_through_several_stages() {
    let all = "fields: {all: {collect: $.data.v}}";
    let script = "export function onEvent(e, key) { key.state = [...key.state ?? [], e.data.v]; key.setTimer('t', 9) }
                  export function onTimer(_, key) { const data = {v: key.state}; key.clear(); return {data} }";
    for steps in [
        format!("window: {{key: $.data.k, size: 20ms, every: 10ms, emit: 7ms, {all}}}"),
        format!("window: {{key: $.data.k, gap: 9ms, until: {{pattern: {{data: {{v: [7]}}}}}}, {all}}}"),
        format!("dedupe: {{}}, window: {{count: 5, size: 30ms, {all}}}"),
        format!("window: {{key: $.data.k, size: 10ms, fields: {{v: count}}}}, window: {{size: 30ms, {all}}}"),
        format!("state: {{key: $.data.k, order: time, js: {script:?}}}, window: {{count: 2, gap: 1s, {all}}}"),
        "window: {size: 25ms, columns: {v: $.data.v}, select: 'SELECT group_concat(v) AS v FROM events'}".into(),
    ] {
        let plan = timed(&steps);
        let live = run_queues(&plan, (0..80).map(|turn| turn % 2));
        assert!(live.iter().filter(|line| !line.starts_with("late")).count() >= 5, "{live:?}");
        assert_eq!(run_queues(&plan, (0..80).map(|turn| 1 - turn / 40)), live, "{steps}");
    }
}

#[test]
fn state_survives_the_changes_that_keep_the_fingerprint() {
    let fields = "fields: {b: {sum: $.data.b}, a: {max: $.data.a}}";
    let old = timed(&format!("window: {{size: 60s, {fields}}}"));
    let new =
        timed("window: {size: 1m, emit: 1h, fields: {a: {max: $.data.a}, b: {sum: $.data.b}}}");
    // Stored flows contain fingerprints, so they must not change between releases.
    assert_eq!([old.fingerprints(), new.fingerprints()], [[10_220_009_853_921_272_710]; 2]);
    let mut stage = old.stage(1).unwrap();
    let records = read(&mut old.stage(0).unwrap(), r#"{"t":1,"a":5,"b":7}"#, 0, 0, &mut 0);
    feed(&mut stage, records, 0);
    let outputs = feed(&mut restarted(&new, 1, &mut stage), Outputs::new(), END_MS);
    assert!(
        matches!(&outputs[..], [Output::Target { event, .. }] if text(event).ends_with(r#""a":5,"b":7}"#))
    );
    for other in [
        format!("window: {{size: 2m, {fields}}}"),
        format!("window: {{gap: 1m, {fields}}}"),
        format!("window: {{size: 1m, key: $.id, {fields}}}"),
        "window: {size: 1m, fields: {b: {avg: $.data.b}, a: {max: $.data.a}}}".into(),
    ] {
        assert_ne!(timed(&other).fingerprints(), old.fingerprints(), "{other}");
    }
}

#[test]
fn a_dead_letter_after_the_shuffle_is_whole_after_a_pause_and_partial_in_steady_input() {
    let plan = timed("window: {key: $.data.shop.id, size: 1s, fields: {sum: {sum: $.data.n}}}");
    let mut source = plan.stage(0).unwrap();
    let mut window = plan.stage(1).unwrap();
    feed(&mut window, Outputs::new(), 5000);
    let data = format!(r#"{{"t":1,"shop":{{"id":7}},"n":1.50,"note":"{}"}}"#, "x".repeat(50_000));
    let mut reject = |offset| -> (usize, Box<Dead>) {
        let records = read(&mut source, &data, 3, offset, &mut 0);
        let [Output::Shuffle { payload, .. }] = &records[..] else { panic!("{records:?}") };
        match (payload.len(), feed(&mut window, records, 5000).pop()) {
            (bytes, Some(Output::Dead(dead))) => (bytes, dead),
            other => panic!("{other:?}"),
        }
    };
    assert_eq!(text(&reject(0).1.event), data);
    let (bytes, dead) = (1..30).map(reject).last().unwrap();
    assert!(bytes < 40, "{bytes}");
    assert_eq!((dead.cause, dead.step, dead.position), (Cause::Late, Some(1), Some((3, 29))));
    assert_eq!((&*dead.event.id, &*text(&dead.event)), ("3-29", r#"{"n":1.50,"shop":{"id":7}}"#));
}

#[test]
fn an_event_without_a_key_or_with_a_wrong_value_is_a_whole_dead_letter() {
    let long = format!(r#"{{"a":"{}"}}"#, "x".repeat(1024));
    for (step, data, reason) in [
        ("dedupe: {key: [$.data.a, $.data.b]}", r#"{"a":1}"#, "no value at `$.data.b`"),
        ("dedupe: {key: $.data.a}", r#"{"a":null}"#, "is null"),
        ("dedupe: {key: $.data.a}", &long, "the limit is 1024"),
        ("window: {count: 1, fields: {s: {sum: $.data.a}}}", r#"{"a":[]}"#, "`s` needs a number"),
    ] {
        let result = run(&plan(step), [event(data)]);
        assert!(result.dead[0].reason.contains(reason), "{:?}", result.dead);
        assert_eq!(result.dead[0].event, event(data));
    }
}

#[test]
fn a_function_that_throws_leaves_the_state_as_it_was() {
    let script = "export function onEvent(e, key) {\n key.state = (key.state ?? 0) + 1;\n\
                  if (e.data.bad) throw new Error('no');\n return {data: [key.state]} }";
    let plan = plan(&format!("state: {{key: $.source, js: {script:?}}}"));
    let result = run(&plan, ["{}", r#"{"bad":true}"#, "{}"].map(event));
    assert_eq!(texts(&result.targets[0]), ["[1]", "[2]"]);
    assert_eq!((result.dead.len(), result.dead[0].line), (1, Some(3)));
}
