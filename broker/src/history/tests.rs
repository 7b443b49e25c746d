use broker_state::history::recorder::{Recorder, Records};
use broker_state::history::sample::{self, Backlog, Figures, Rows, SERIES_MAX};
use protocol::body::history::{HistoryRequest, Point, Selection, SeriesKey, SeriesKind};

use super::plot::Plot;
use super::*;
use crate::testing::blank;

/// A multiple of five minutes.
const T: i64 = 3_000_000_000;

fn sent(topic: &str, messages: u64) -> Rows {
    let figures = Figures { counts: [messages, 0, 0], ..Figures::default() };
    let keys = [SeriesKey::new(SeriesKind::Topic, topic, "", ""), sample::total(SeriesKind::Topic)];
    keys.map(|key| (key, figures)).into()
}

fn lagging(group: &str, lag: i64, oldest_ms: i64) -> Rows {
    let figures = Figures { counts: [0; 3], backlog: Backlog { lag, oldest_ms } };
    [(SeriesKey::new(SeriesKind::Subscription, group, "t", ""), figures)].into()
}

fn request(kind: SeriesKind, name: &str, step_ms: i64, points: usize) -> HistoryRequest {
    let names = (!name.is_empty()).then(|| vec![name.to_owned()]);
    let selections = vec![Selection { kind, names, ..Selection::default() }];
    HistoryRequest { from_ms: T, step_ms, points, selections, list_names: false }
}

/// Records an interval for each entry, and returns the samples.
fn record(recorder: &mut Recorder, intervals: impl IntoIterator<Item = Rows>) -> Vec<Records> {
    let mut next = |rows| recorder.record(recorder.tail().end_ms + SAMPLE_MS, rows, 500, false);
    intervals.into_iter().map(&mut next).filter(|it| it.sample.is_some()).collect()
}

fn line(request: &HistoryRequest, records: &[Records], last: &Recorder) -> Vec<Option<Point>> {
    let mut plot = Plot::new(request);
    for text in records.iter().flat_map(|it| &it.sample).map(|it| it.encode()) {
        let (header, rows) = sample::decode(&text).unwrap();
        plot.add(header, rows);
    }
    plot.add(last.tail(), "");
    plot.finish().lines.remove(0)
}

fn counts(line: &[Option<Point>]) -> Vec<Option<f64>> {
    line.iter().map(|point| point.map(|it| it.0[0].round())).collect()
}

#[test]
fn idle_time_is_zero_without_a_write_and_an_outage_is_a_gap() {
    let idle = Rows::new;
    let mut first = Recorder::new(T);
    let mut records = record(&mut first, [idle(), sent("t", 5), idle(), sent("t", 7)]);
    let mut second = Recorder::new(T + 6 * SAMPLE_MS);
    records.extend(record(&mut second, [idle(), sent("t", 1), idle()]));
    assert_eq!(records.len(), 3);
    let line = line(&request(SeriesKind::Topic, "t", SAMPLE_MS, 10), &records, &second);
    let expected = [0, 5, 0, 7, -1, -1, 0, 1, 0, -1].map(|it| (it >= 0).then_some(f64::from(it)));
    assert_eq!(counts(&line), expected);
}

#[test]
fn a_stuck_group_is_written_once_and_its_wait_still_grows() {
    let stuck = || lagging("g", 3, T);
    let mut recorder = Recorder::new(T);
    let busy = stuck().into_iter().chain(sent("other", 1)).collect();
    let records =
        record(&mut recorder, [stuck(), stuck(), busy, stuck(), Rows::new(), Rows::new()]);
    let sizes: Vec<_> = records.iter().map(|it| it.sample.as_ref().unwrap().rows.len()).collect();
    assert_eq!(sizes, [1, 2, 1], "the lag, the other topic with its total, the end of the lag");
    let line = line(&request(SeriesKind::Subscription, "g", SAMPLE_MS, 6), &records, &recorder);
    let points: Vec<_> = line.iter().flatten().map(|it| (it.1, it.2 / 1000)).collect();
    assert_eq!(points, [(3, 10), (3, 20), (3, 30), (3, 40), (0, 0), (0, 0)]);
}

#[test]
fn a_failed_write_and_a_suspended_process_leave_a_gap() {
    let mut recorder = Recorder::new(T);
    let mut records = record(&mut recorder, [sent("t", 1)]);
    recorder.skip(T + 2 * SAMPLE_MS, &sent("t", 2));
    records.extend(record(&mut recorder, [sent("t", 3)]));
    records.push(recorder.record(T + 8 * SAMPLE_MS, sent("t", 4), 0, false));
    let line = line(&request(SeriesKind::Topic, "t", SAMPLE_MS, 8), &records, &recorder);
    assert_eq!(counts(&line), [Some(1.0), None, Some(3.0), None, None, None, None, Some(4.0)]);
}

#[test]
fn a_sample_keeps_the_totals_and_the_largest_series_and_the_others_are_unknown() {
    let mut rows: Rows = (1..=5000).flat_map(|it| sent(&format!("t{it}"), it)).collect();
    rows.extend(lagging("g", 1, T));
    let mut recorder = Recorder::new(T);
    let records = record(&mut recorder, [rows]);
    assert_eq!(records[0].sample.as_ref().unwrap().rows.len(), SERIES_MAX + 1);
    let first = |kind, name| line(&request(kind, name, SAMPLE_MS, 1), &records, &recorder)[0];
    assert_eq!(first(SeriesKind::Topic, "t4100").unwrap().0[0], 4100.0);
    assert_eq!(first(SeriesKind::Topic, "t1"), None);
    assert!(first(SeriesKind::Topic, "").is_some());
    assert_eq!(first(SeriesKind::Subscription, "g").unwrap().1, 1);
    assert_eq!(first(SeriesKind::Subscription, "other"), Some(Point::default()));
}

#[test]
fn long_periods_count_each_message_once_from_summaries_and_remaining_samples() {
    let dir = tempfile::tempdir().unwrap();
    let broker = blank(dir.path());
    // Each master is killed in the middle of a summary.
    let mut summaries = 0;
    for start_ms in [T, T + 100 * SAMPLE_MS] {
        for records in record(&mut Recorder::new(start_ms), (0..75).map(|_| sent("t", 10))) {
            summaries += usize::from(records.summary.is_some());
            topic::append(&broker, &records, Vec::new()).unwrap();
        }
    }
    assert_eq!(summaries, 4);
    for (step_ms, points) in [(30 * SAMPLE_MS, 6), (SAMPLE_MS, 180)] {
        let reply = requests::history(&broker, &request(SeriesKind::Topic, "t", step_ms, points));
        let sums = counts(&reply.unwrap().lines[0]);
        assert_eq!(sums.iter().flatten().sum::<f64>(), 1500.0, "{sums:?}");
    }
}

#[test]
fn a_broker_writes_after_traffic_and_not_while_it_is_idle() {
    let dir = tempfile::tempdir().unwrap();
    let broker = blank(dir.path());
    note_start(&broker, false);
    let mut observer = Observer::new(&broker);
    let mut end_ms = broker.started_ms;
    let mut writes = |counted_topic: &str| {
        broker.stats.counter(broker_state::stats::kind::TOPIC_PUT_NUMS, counted_topic).add(1);
        let before = broker.store.appended_position();
        end_ms += SAMPLE_MS;
        step(&broker, &mut observer, end_ms, false);
        broker.store.appended_position() > before
    };
    let topics = ["FLOW_PULSE", "orders", "EVENTBRIDGE_PULSE", "FLOW_PULSE"];
    assert_eq!(topics.map(&mut writes), [false, true, false, false]);
    assert!(broker.state.topics.get(topic::TOPIC).is_none());
    assert_eq!(broker.stats.flow.sums(0).put, 0);
}

#[test]
fn queries_beyond_the_limits_are_refused_and_unknown_records_are_skipped() {
    let dir = tempfile::tempdir().unwrap();
    let broker = blank(dir.path());
    for (step_ms, points) in [(0, 1), (i64::MAX, 2), (1, 1001)] {
        let request = request(SeriesKind::Topic, "t", step_ms, points);
        assert!(requests::history(&broker, &request).is_err(), "{step_ms} {points}");
    }
    for text in ["", "2 1 1 2 0 0 0 0\n", "1 1 1\n", "1 1 1 -2 0 0 0 0\n"] {
        assert_eq!(sample::decode(text), None, "{text}");
    }
}
