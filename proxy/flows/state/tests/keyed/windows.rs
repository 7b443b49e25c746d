//! Time zones, exact values, limits and failures of windows.

use flow_state::Function::{Collect, Count, CountDistinct, Distinct, First, Last, Max, Min, Sum};
use flow_state::{
    Content, Error, Grid, KEY_STATE_BYTES_MAX, Output, Progress, Select, Shape, Task, Watermarks,
};
use jiff::Timestamp;
use jiff::tz::TimeZone;
use serde_json::Value;

use crate::common::{END, add, advance, data, error, origin, rule, text, tumbling, window};

const HOUR_MS: i64 = 3_600_000;

/// Sends an event every 15 minutes for four days, and returns the start and the hours of the windows that begin on `day`.
fn windows_on(day: &str, zone: &str, size_hours: i64, every_hours: i64) -> Vec<(String, u64)> {
    let zone = Some(TimeZone::get(zone).unwrap());
    let grid = Grid::new(size_hours * HOUR_MS, every_hours * HOUR_MS, zone);
    let mut task = window(Shape::Aligned(grid), &[Count]);
    let midnight = format!("{day}T00:00Z").parse::<Timestamp>().unwrap().as_millisecond();
    for quarter in -96..288 {
        assert_eq!(add(&mut task, "1", midnight + quarter * HOUR_MS / 4, "1"), []);
    }
    let outputs = advance(&mut task, END);
    let results = data(&outputs).into_iter().map(|it| serde_json::from_str::<Value>(it).unwrap());
    let describe = |result: Value| {
        let start = result["start"].as_str()?.strip_prefix(day)?.to_owned();
        Some((start, result["count"].as_u64()? / 4))
    };
    results.filter_map(describe).collect()
}

#[test]
fn windows_follow_the_wall_clock_of_their_zone() {
    for (day, zone, size, every, start, hours, count) in [
        ("2026-03-29", "Europe/Berlin", 24, 24, "T00:00:00+01:00", 23, 1),
        ("2026-10-25", "Europe/Berlin", 24, 24, "T00:00:00+02:00", 25, 1),
        ("2026-10-24", "Europe/Berlin", 48, 24, "T00:00:00+02:00", 49, 1),
        ("2026-03-29", "Europe/Berlin", 6, 6, "T00:00:00+01:00", 5, 4),
        ("2026-10-25", "Europe/Berlin", 2, 2, "T00:00:00+02:00", 2, 12),
        ("2026-03-29", "Europe/Berlin", 1, 1, "T00:00:00+01:00", 1, 23),
        ("2026-10-25", "Europe/Berlin", 1, 1, "T00:00:00+02:00", 1, 25),
        ("2026-06-01", "Asia/Kolkata", 1, 1, "T00:00:00+05:30", 1, 24),
        ("2026-07-01", "Australia/Lord_Howe", 1, 1, "T00:00:00+10:30", 1, 24),
        ("2026-04-05", "Australia/Lord_Howe", 1, 1, "T00:00:00+11:00", 1, 24),
        ("2026-10-04", "Australia/Lord_Howe", 1, 1, "T00:00:00+10:30", 1, 24),
        ("2018-11-04", "America/Sao_Paulo", 24, 24, "T01:00:00-02:00", 23, 1),
    ] {
        let windows = windows_on(day, zone, size, every);
        assert_eq!(
            (&windows[0], windows.len()),
            (&(start.to_owned(), hours), count),
            "{day} {zone}"
        );
    }
}

#[test]
fn values_pass_unchanged_and_sums_are_exact() {
    let mut task = window(tumbling(1000), &[Sum, Min, Max]);
    for value in ["1790000000000000001", "12345678901234567890.123", "null", r#""0.1""#] {
        add(&mut task, "1790000000000000003", 5, value);
    }
    assert_eq!(
        data(&advance(&mut task, 1000)),
        [concat!(
            r#"{"key":1790000000000000003,"start":"1970-01-01T00:00:00Z","end":"1970-01-01T00:00:01Z","#,
            r#""closedBy":"size","sum":14135678901234567891.223,"min":"0.1","max":12345678901234567890.123}"#
        )]
    );
    let mut task = window(tumbling(1000), &[First, Last, Collect, Distinct]);
    for (time_ms, value) in [(3, r#""\u4e2d文""#), (2, r#""中文""#), (4, "null"), (1, "1.10")] {
        add(&mut task, r#""杭州""#, time_ms, value);
    }
    let fields = r#""first":1.10,"last":null,"collect":[1.10,"中文","\u4e2d文",null],"distinct":[1.10,"中文"]}"#;
    assert!(data(&advance(&mut task, 1000))[0].ends_with(fields));
}

#[test]
fn equal_numbers_are_one_distinct_value() {
    let values = ["2.50", "2.5", "25e-1", "3.0", "3", "[1.0]", "[1]", r#""07""#, r#""7""#];
    let mut task = window(tumbling(1000), &[Distinct, CountDistinct]);
    let mut total = window(Shape::Total { ttl_ms: None }, &[CountDistinct]);
    let mut results = Vec::new();
    for value in values {
        add(&mut task, r#""k""#, 1, value);
        results.extend(add(&mut total, r#""k""#, 1, value));
    }

    let fields = r#""distinct":[2.5,3,"07","7",[1]],"countdistinct":5}"#;
    assert!(data(&advance(&mut task, 1000))[0].ends_with(fields));
    assert!(data(&results).last().unwrap().ends_with(r#""countdistinct":5}"#));
}

#[test]
fn the_last_window_closes_without_more_input() {
    let mut task = window(tumbling(60_000), &[Count]);
    let mut busy = Progress::default();
    let mut empty = Progress::default();
    add(&mut task, "1", 50_000, "1");
    busy.observe(50_000, 9_000_000, 2000);
    let mut results_at = |now_ms| {
        busy.drained(now_ms);
        empty.drained(now_ms);
        advance(&mut task, Watermarks::new(5000, &[busy, empty], i64::MIN).advance()).len()
    };
    assert_eq!([results_at(9_016_999), results_at(9_017_000)], [0, 1]);
    let late = add(&mut task, "1", 59_999, "1");
    assert_eq!(error(&late), &Error::Late { time_ms: 59_999, watermark_ms: 60_000 });
}

#[test]
fn a_failing_event_leaves_the_state_as_it_was() {
    let mut task = window(tumbling(1000), &[Count, Collect, Sum]);
    add(&mut task, "1", 1, "5");
    task.take_changes();
    let wrong = add(&mut task, "1", 2, r#""five""#);
    assert!(error(&wrong).to_string().starts_with("the field `sum` needs a number"));
    assert!(error(&add(&mut task, "1", i64::MAX, "5")).to_string().contains("outside the years"));
    assert_eq!(task.take_changes(), [0_u8; 0]);
    assert!(data(&advance(&mut task, END))[0].ends_with(r#""count":1,"collect":[5],"sum":5}"#));
}

#[test]
fn a_window_has_no_limit_but_the_size_of_its_result() {
    for (function, is_too_large) in [(CountDistinct, false), (Collect, true)] {
        let mut task = window(tumbling(1000), &[function]);
        for index in 0..8 {
            let value = format!("\"{index}{}\"", "x".repeat(KEY_STATE_BYTES_MAX));
            assert_eq!(add(&mut task, "1", index, &value), []);
        }
        let outputs = advance(&mut task, END);
        if is_too_large {
            assert!(error(&outputs).to_string().contains("the result of the window has"));
        } else {
            assert!(data(&outputs)[0].ends_with(r#""countdistinct":8}"#));
        }
    }
}

#[test]
fn one_call_closes_a_bounded_number_of_windows() {
    let mut task = window(tumbling(1000), &[Count]);
    for key in 0..5000 {
        add(&mut task, &key.to_string(), 0, "1");
    }
    let mut outputs = Vec::new();
    assert!(task.advance(1000, &mut outputs));
    assert!((1..=1024).contains(&outputs.len()));
    assert_eq!(outputs.len() + advance(&mut task, 1000).len(), 5000);
}

/// Returns each row as a result, and fails if a row contains zero.
#[derive(Debug)]
struct Echo;

impl Select for Echo {
    fn run(&mut self, rows: &[&str]) -> Result<Vec<String>, Error> {
        if rows.contains(&"[0]") {
            return Err(Error::Code { message: "division by zero".to_owned(), line: None });
        }
        Ok(rows.iter().map(|row| format!(r#"{{"row":{row}}}"#)).collect())
    }
}

#[test]
fn a_query_gets_rows_by_time_and_a_failed_one_keeps_them_in_its_dead_letter() {
    let rule = rule(tumbling(1000), None, Content::Rows);
    let mut task = Task::window(origin(), rule, Some(Box::new(Echo)));
    for (time_ms, value) in [(9, "2"), (3, "1"), (1000, "7"), (1001, "0")] {
        add(&mut task, "1", time_ms, value);
    }
    let outputs = advance(&mut task, 1000);
    let rows: Vec<_> =
        data(&outputs).iter().map(|it| it.split_once("size\",").unwrap().1).collect();
    assert_eq!(rows, [r#""row":[1]}"#, r#""row":[2]}"#]);
    let [Output::Failed { event, .. }] = &advance(&mut task, 2000)[..] else {
        panic!("no failure")
    };
    assert!(text(event).ends_with(r#""rowCount":2,"rows":[[7],[0]]}"#));
    assert_eq!(task.state_bytes(), 0);
}

#[test]
fn keys_are_listed_by_prefix() {
    let mut task = window(tumbling(1000), &[Sum, Collect]);
    for key in [r#""ab""#, r#""a""#, r#""b""#, "12", r#""1""#] {
        add(&mut task, key, 0, "2");
    }
    let keys = |prefix, count| -> Vec<String> {
        let key = |json: &String| serde_json::from_str::<Value>(json).unwrap()["key"].to_string();
        task.keys(prefix, count).iter().map(key).collect()
    };
    assert_eq!(keys("a", 9), [r#""a""#, r#""ab""#]);
    assert_eq!(keys("1", 9), [r#""1""#, "12"]);
    assert_eq!([keys("", 9).len(), keys("", 2).len()], [5, 2]);
    assert!(task.keys("b", 1)[0].ends_with(r#""fields":{"sum":2}}]}"#));
}
