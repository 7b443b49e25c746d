//! The size and the format of changes, snapshots and payloads.

use std::collections::BTreeMap;

use flow_state::Function::{Collect, Count, CountDistinct, Distinct, Last, Min, Sum};
use flow_state::payload::{self, Sample};
use flow_state::{Dedupe, Error, Join, Output, Session, Shape, Side, Stamp, State, Task, Within};

use crate::common::{
    Debounce, END, add, advance, data, event, origin, send, stamp, tumbling, window,
};

/// Records of each format. Stored state must stay readable, so never change a line of these files.
const GOLDEN: &str =
    concat!(include_str!("../../golden/format-1.txt"), include_str!("../../golden/format-2.txt"));

fn golden(name: &str) -> Vec<u8> {
    let lines: BTreeMap<_, _> = GOLDEN.lines().filter_map(|line| line.split_once(' ')).collect();
    const_hex::decode(lines[name]).unwrap()
}

fn check(name: &str, record: &[u8]) {
    let hex = const_hex::encode(record);
    assert!(record == golden(name), "the format has changed: {name} {hex}");
}

/// Format 2 has kept the entries of these steps, so a record differs from one of format 1 only in its first byte.
fn check_state(name: &str, mut record: Vec<u8>) {
    assert_eq!(std::mem::replace(&mut record[0], golden(name)[0]), 2, "{name}");
    check(name, &record);
}

fn start(name: &str) -> Task {
    let functions = [Count, Sum, Min, Last, Collect, Distinct];
    let state = State { ttl_ms: Some(5000), ordered: false };
    match name {
        "tumbling" => window(tumbling(1000), &functions),
        "session" => {
            window(Shape::Session(Session { gap_ms: Some(700), ..Session::default() }), &functions)
        }
        "dedupe" | "blocks" => Task::dedupe(origin(), Dedupe { ttl_ms: 700, ordered: false }),
        "total" => window(Shape::Total { ttl_ms: Some(5000) }, &[Count, Sum, CountDistinct]),
        "streams" => {
            Task::join(origin(), Join { within: Some(Within { before_ms: 900, after_ms: 1050 }) })
        }
        "table" => Task::join(origin(), Join { within: None }),
        _ => Task::state(origin(), state, Box::new(Debounce { delay_ms: 700 })),
    }
}

/// Sends an event to a join. Negative values are on the left side.
fn join(task: &mut Task, key: &str, time_ms: i64, data: &str) -> Vec<Output> {
    let side = if data.starts_with('-') { Side::Left } else { Side::Right };
    let mut outputs = Vec::new();
    task.process(
        key.as_bytes(),
        &side.encode(&event("id", data), &stamp(time_ms), false),
        &mut outputs,
    );
    outputs
}

#[test]
fn dedupe_continues_with_the_ids_of_format_1() {
    for records in [&["dedupe-first", "dedupe-second"][..], &["dedupe-snapshot"]] {
        let mut task = start("dedupe");
        for record in records {
            task.restore(&golden(record)).unwrap();
        }
        assert_eq!(task.keys("", 9), [r#"{"key":"a","seen":"1970-01-01T00:00:01.1Z"}"#]);
        let passed =
            [1799, 1800, 1801].map(|time_ms| send(&mut task, r#""a""#, time_ms, "1").len());
        assert_eq!(passed, [0, 1, 0]);
        advance(&mut task, END);
        assert_eq!(task.state_bytes(), 0);
    }
}

#[test]
fn changes_and_snapshots_keep_their_format() {
    for name in ["tumbling", "session", "state", "blocks", "total", "streams", "table"] {
        let feed = match name {
            "blocks" | "state" => send,
            "streams" | "table" => join,
            _ => add,
        };
        let mut task = start(name);
        feed(&mut task, r#""a""#, 100, "1.5");
        advance(&mut task, 200);
        check_state(&format!("{name}-first"), task.take_changes());
        feed(&mut task, r#""a""#, 1100, "-2");
        feed(&mut task, r#""a""#, 1300, "7");
        advance(&mut task, 1200);
        check_state(&format!("{name}-second"), task.take_changes());
        check_state(&format!("{name}-snapshot"), task.snapshot_part(&mut Vec::new(), 1 << 20).0);
        let expected = (task.keys("", 9), advance(&mut task, END));
        for records in [&["first", "second"][..], &["snapshot"]] {
            let mut restored = start(name);
            for record in records {
                restored.restore(&golden(&format!("{name}-{record}"))).unwrap();
            }
            assert_eq!((restored.keys("", 9), advance(&mut restored, END)), expected);
        }
    }
}

#[test]
fn payloads_and_result_ids_are_stable() {
    let stamp = Stamp { time_ms: 1000, watermark_ms: 990, queue: 3, offset: 300 };
    let sample =
        Sample { id: "e1", closes: true, values: vec![Some("1.5"), None], ..Sample::default() };
    let whole = Sample { original: Some(b"ab"), ..sample.clone() };
    check("sample-with-original", &whole.encode(&stamp));
    assert_eq!(Sample::decode(&golden("sample-with-original")), Ok(whole));
    check("sample", &sample.encode(&stamp));
    assert_eq!(Sample::decode(&golden("sample")), Ok(sample));
    check("event", &payload::encode_event(&event("e1", "{}"), &stamp));
    let mut task = start("tumbling");
    task.process(b"1", &golden("sample"), &mut Vec::new());
    let [Output::Event { event, .. }] = &advance(&mut task, END)[..] else { panic!("no result") };
    check("result-id", event.id.as_bytes());
}

#[test]
fn a_newer_format_is_refused_and_damaged_records_do_not_panic() {
    assert_eq!(start("dedupe").restore(&[3, 0, 0]), Err(Error::Version(3)));
    for name in ["tumbling", "session", "dedupe", "state", "blocks", "total", "streams", "table"] {
        let record = golden(&format!("{name}-snapshot"));
        assert_eq!(start(name).restore(&record[..record.len() - 1]), Err(Error::Damaged));
        for length in 0..record.len() {
            let mut task = start(name);
            _ = task.restore(&record[..length]);
            advance(&mut task, END);
            assert_eq!(task.next_deadline(), None);
        }
    }
}

#[test]
fn the_size_of_a_commit_does_not_grow_with_the_state() {
    let mut task = window(tumbling(1_000_000), &[Count, Collect, Distinct]);
    for index in 0..10_000 {
        add(&mut task, "1", index, &index.to_string());
        assert!(task.take_changes().len() < 150);
    }
    assert_eq!(data(&advance(&mut task, END)).len(), 1);
    assert!(task.take_changes().len() < 100);
    assert_eq!(task.state_bytes(), 0);
}

#[test]
fn a_window_that_opens_and_closes_between_two_commits_is_never_written() {
    let mut task = start("tumbling");
    add(&mut task, "1", 0, "1");
    assert_eq!(data(&advance(&mut task, 1000)).len(), 1);
    assert_eq!(task.take_changes(), [0_u8; 0]);
}
