//! Running totals, calendar windows, aggregates with conditions, and aggregates that are added to a running window.

use flow::{Definition, Input, Output, Outputs, Plan, Stage, read_file};

use crate::support::{Mock, STORED_MS, check_timed, compile, event, file, plan, ready, text};

#[test]
fn a_total_has_a_result_for_each_event_and_none_is_late() {
    check_timed(
        "window: {key: $.data.k, fields: {n: count, users: {countDistinct: $.data.u}}}, map: [$.data.n, $.data.users]",
        "in: [{data: {t: 9, k: a, u: 1}}, {data: {t: 1, k: a, u: 1}}, {data: {t: 9, k: a, u: 2}}], \
         out: [{data: [1, 1]}, {data: [2, 1]}, {data: [3, 2], partitionkey: a}]",
    );
}

#[test]
fn a_total_begins_again_after_its_ttl() {
    check_timed(
        "window: {ttl: 10ms, fields: {n: count}}, map: [$.data.n, $.data.closedBy]",
        "in: [{data: {t: 0}}, {data: {t: 9}}, {data: {t: 19}}], \
         out: [{data: [1, null]}, {data: [2, null]}, {data: [2, ttl]}, {data: [1, null]}, {data: [1, ttl]}]",
    );
}

#[test]
fn a_total_over_changes_follows_the_table() {
    check_timed(
        "window: {changes: true, key: $.data.k, fields: {n: count, sum: {sum: $.data.v}, kinds: {countDistinct: $.data.v}, \
         large: {count: '*', when: {pattern: {data: {v: [{numeric: ['>', 4]}]}}}}}}, \
         map: [$.data.key, $.data.n, $.data.sum, $.data.kinds, $.data.large]",
        "in: [{data: {t: 1, op: r, after: {k: a, v: 1.5}}}, {data: {t: 2, op: c, after: {k: a, v: 1.5}}}, \
              {data: {t: 3, op: u, before: {k: a, v: 1.5}, after: {k: a, v: 5}}}, \
              {data: {t: 4, op: u, before: {k: a, v: 5}, after: {k: b, v: 5}}}, \
              {data: {t: 5, op: u, before: null, after: {k: b, v: 6}}}, {data: {t: 6, op: d, before: {k: b}}}, \
              {data: {t: 7, op: d, before: {k: c, v: 1}}}, {data: {t: 8, op: d, before: {k: a, v: 1.5}}}], \
         out: [{data: [a, 1, 1.5, 1, 0]}, {data: [a, 2, 3, 1, 0]}, {data: [a, 2, 6.5, 2, 1]}, {data: [a, 1, 1.5, 1, 0]}, \
               {data: [b, 1, 5, 1, 1]}, {data: [a, 0, 0, 0, 0]}], \
         dead: [{reason: REPLICA IDENTITY}, {reason: REPLICA IDENTITY}, {reason: never added}]",
    );
}

#[test]
fn a_total_that_no_rows_can_have_is_a_dead_letter() {
    let total = "window: {changes: true, fields: {n: count, sum: {sum: $.data.v}}}, map: [$.data.n, $.data.sum]";
    // The first two changes of a row arrive in the wrong order, and the total is right again afterwards.
    check_timed(
        total,
        "in: [{data: {t: 1, op: c, after: {v: 5}}}, {data: {t: 2, op: d, before: {v: 3}}}, \
              {data: {t: 3, op: d, before: {v: 5}}}, {data: {t: 4, op: c, after: {v: 3}}}], \
         out: [{data: [1, 5]}, {data: [0, 0]}], dead: [{reason: sum without rows}, {reason: negative count}]",
    );
    check_timed(
        total,
        "in: [{data: {t: 1, op: c, after: {v: 5}}}, {data: {t: 2, op: u, before: {v: 3}, after: {v: 4}}}], \
         out: [{data: [1, 5]}, {data: [1, 6]}], dead: [{reason: sum without rows}]",
    );
}

#[test]
fn a_deleted_row_without_the_columns_of_an_expression_is_a_dead_letter() {
    check_timed(
        "window: {changes: true, fields: {sum: {sum: '${{ $.data.v * coalesce($.data.more.n, 2) }}'}}}, map: [$.data.sum]",
        "in: [{data: {t: 1, op: c, after: {k: a, v: 4, more: {}}}}, {data: {t: 2, op: d, before: {k: a}}}], \
         out: [{data: [8]}], dead: [{reason: no column `v`}]",
    );
}

#[test]
fn calendar_windows_begin_on_mondays_and_on_the_first_of_the_month() {
    for (settings, time, start, end) in [
        ("size: 1w", "2026-01-04T23:59:59Z", "2025-12-29T00:00:00Z", "2026-01-05T00:00:00Z"),
        ("size: 7d", "2026-01-04T00:00:00Z", "2026-01-01T00:00:00Z", "2026-01-08T00:00:00Z"),
        ("size: 1mo", "2024-02-29T23:59:59Z", "2024-02-01T00:00:00Z", "2024-03-01T00:00:00Z"),
        ("size: 3mo", "1969-12-31T00:00:00Z", "1969-10-01T00:00:00Z", "1970-01-01T00:00:00Z"),
        (
            "size: 1mo, offset: 14d",
            "2026-03-02T00:00:00Z",
            "2026-02-15T00:00:00Z",
            "2026-03-15T00:00:00Z",
        ),
        (
            "size: 1mo, timeZone: Europe/Berlin",
            "2026-02-28T23:00:00Z",
            "2026-03-01T00:00:00+01:00",
            "2026-04-01T00:00:00+02:00",
        ),
        (
            "size: 1d, offset: 5h, timeZone: Europe/Berlin",
            "2026-03-29T02:59:00Z",
            "2026-03-28T05:00:00+01:00",
            "2026-03-29T05:00:00+02:00",
        ),
    ] {
        check_timed(
            &format!(
                "window: {{{settings}, fields: {{n: count}}}}, map: [$.data.start, $.data.end]"
            ),
            &format!("in: [{{data: {{t: '{time}'}}}}], out: [{{data: ['{start}', '{end}']}}]"),
        );
    }
}

#[test]
fn percentiles_interpolate_exactly() {
    check_timed(
        "window: {size: 1s, fields: {a: {median: $.data.v}, b: {percentile: $.data.v, p: 90}, \
         c: {percentile: $.data.v, p: 100}, d: {median: $.data.none}}}, map: [$.data.a, $.data.b, $.data.c, $.data.d]",
        "in: [{data: {t: 1, v: 0.1}}, {data: {t: 2, v: '10'}}, {data: {t: 3, v: 0.2}}, {data: {t: 4, v: 0.1}}], \
         out: [{data: [0.15, 7.06, 10, null]}]",
    );
}

#[test]
fn a_second_window_ignores_early_results_and_cannot_follow_a_total() {
    let second =
        "map: {n: $.data.n}, window: {size: 1h, fields: {n: {sum: $.data.n}}}, map: [$.data.n]";
    check_timed(
        &format!("window: {{size: 1m, emit: 1s, fields: {{n: count}}}}, {second}"),
        "in: [{data: {t: 0}}, {data: {t: 5000}}], out: [{data: [2]}]",
    );
    let refused =
        compile(&file(&[&format!("steps: [window: {{fields: {{n: count}}}}, {second}]")]));
    assert!(refused.unwrap_err().reason.contains("cannot follow a running total"));
}

#[test]
fn timers_without_an_order_cause_a_warning() {
    let script = "js: 'export function onEvent() {} export function onTimer() {}'";
    for (order, warnings) in [("", 1), ("order: arrival,", 0), ("order: time,", 0)] {
        assert_eq!(
            plan(&format!("state: {{key: $.id, {order} {script}}}")).warnings().len(),
            warnings
        );
    }
}

fn window(fields: &str) -> Definition {
    let steps = format!(
        "steps: [window: {{size: 1s, fields: {{{fields}}}}}, map: [$.data.a, $.data.m, $.data.z, $.data.partial]]"
    );
    read_file(&file(&["time: {path: $.data.t, lateness: 0s}", &steps])).unwrap().remove(0)
}

/// Shuffles an event with one plan, and gives it to a stage that may have another.
fn send(plan: &Plan, stage: &mut Stage, time_ms: i64) {
    let event = event(format!(r#"{{"t":{time_ms},"v":5,"w":7}}"#));
    let mut outputs = Outputs::new();
    let input = Input::Event {
        event,
        stored_ms: STORED_MS,
        first_step: 0,
        late_before_ms: i64::MIN,
        queue: 0,
        offset: 0,
    };
    ready(plan.stage(0).unwrap().process(input, &Mock::default(), &mut outputs));
    let [Output::Shuffle { key, time_ms, payload }] = &outputs[..] else { panic!("{outputs:?}") };
    let input = Input::Shuffle { key, time_ms: *time_ms, payload };
    ready(stage.process(input, &Mock::default(), &mut Outputs::new()));
}

#[test]
fn an_added_aggregate_keeps_the_others_and_marks_the_results_that_lack_events() {
    let first = window("m: {sum: $.data.v}");
    let second = window("m: {sum: $.data.v}, z: count").succeeding(&first);
    let third = window("a: {collect: $.data.w}, m: {sum: $.data.v}, z: count").succeeding(&second);
    let [old, middle, new] = [&first, &second, &third].map(|it| Plan::compile(it).unwrap());
    assert!(new.continues(&old.fingerprints()) && new.continues(&middle.fingerprints()));
    for changed in
        ["m: {sum: $.data.w}, z: count", "m: {sum: $.data.v}", "m: {sum: $.data.v}, z: {max: $.id}"]
    {
        let plan = Plan::compile(&window(changed).succeeding(&second)).unwrap();
        assert!(!plan.continues(&middle.fingerprints()), "{changed}");
    }

    let mut before = old.stage(1).unwrap();
    let mut after = new.stage(1).unwrap();
    send(&old, &mut before, 0);
    send(&old, &mut before, 1000);
    after.state().unwrap().restore(&before.state().unwrap().take_changes()).unwrap();
    for (plan, time_ms) in [(&new, 1001), (&old, 2000), (&new, 3000)] {
        send(plan, &mut after, time_ms);
    }
    let mut outputs = Outputs::new();
    ready(after.advance(9000, &Mock::default(), &mut outputs));
    let data = |output: &Output| {
        if let Output::Target { event, .. } = output { text(event) } else { String::new() }
    };
    assert_eq!(
        outputs.iter().map(data).collect::<Vec<_>>(),
        [r#"[[],5,0,["a","z"]]"#, r#"[[7],10,1,["a","z"]]"#, r#"[[],5,1,["a"]]"#, "[[7],5,1,null]"]
    );
}

#[test]
fn a_wrong_time_does_not_move_the_watermark() {
    let steps =
        "steps: [filter: {pattern: {data: {ok: [true]}}}, window: {size: 1s, fields: {n: count}}]";
    let mut stage =
        compile(&file(&["time: {path: $.data.t, lateness: 0s}", steps])).unwrap().stage(0).unwrap();
    let mut reached = |time_ms: i64, is_kept: bool| {
        let event = event(format!(r#"{{"t":{time_ms},"ok":{is_kept}}}"#));
        let input = Input::Event {
            event,
            stored_ms: STORED_MS,
            first_step: 0,
            late_before_ms: i64::MIN,
            queue: 0,
            offset: 0,
        };
        ready(stage.process(input, &Mock::default(), &mut Outputs::new())).unwrap()
    };
    assert_eq!(reached(STORED_MS + 600_000, true), STORED_MS);
    assert_eq!((reached(900, false), reached(100, true)), (i64::MIN, 100));
    // Dropped events still move the watermark, to the earliest of them.
    assert_eq!((0..64).map(|index| reached(300 - index, false)).max(), Some(237));
}

#[test]
fn times_in_events_may_be_five_seconds_out_of_order_by_default() {
    let steps = "steps: [window: {gap: 1m, fields: {n: count}}, map: $.data.n]";
    for (time, count, late) in
        [("{path: $.data.t}", "3", 1), ("{path: $.data.t, lateness: 0s}", "1", 3)]
    {
        let plan = compile(&file(&[&format!("time: {time}"), steps])).unwrap();
        let inputs = [10_000, 9800, 5000, 4999].map(|time| event(format!(r#"{{"t":{time}}}"#)));
        let result = crate::support::run(&plan, inputs);
        assert_eq!(crate::support::texts(&result.targets[0]), [count], "{time}");
        assert_eq!(result.dead.len(), late, "{time}");
    }
    assert_eq!(compile(&file(&[steps])).unwrap().lateness_ms(None), 0);
}
