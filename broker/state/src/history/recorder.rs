//! Decides which samples and summaries are written. It has no I/O and no clock.

use std::collections::BTreeMap;

use protocol::body::history::{SAMPLE_MS, SUMMARY_MS, SeriesKey, SeriesKind};

use super::sample::{self, Backlog, Figures, Header, Rows, Sample};

/// A longer time between two samples means that the process was suspended, so it becomes a gap.
const INTERVAL_MAX_MS: i64 = 3 * SAMPLE_MS;

#[derive(Debug)]
pub struct Recorder {
    /// The end of the last interval, whether or not it was written.
    sampled_ms: i64,
    /// The end of the last written sample, or the time at which the recording began.
    idle_since_ms: i64,
    /// The backlogs at the last written sample.
    backlogs: BTreeMap<SeriesKey, Backlog>,
    /// The samples of the current five minutes. It is absent until the recording has a sample.
    summary: Option<Sample>,
    /// The counts per second of rules and flows in the last interval.
    pub rates: Vec<(SeriesKey, [f64; 3])>,
}

/// The records to append.
#[derive(Debug, Default)]
pub struct Records {
    /// A summary is written with the next sample after it, so that it causes no write on an idle broker.
    pub summary: Option<Sample>,
    pub sample: Option<Sample>,
}

impl Recorder {
    pub fn new(now_ms: i64) -> Self {
        let (backlogs, rates) = Default::default();
        Self { sampled_ms: now_ms, idle_since_ms: now_ms, backlogs, summary: None, rates }
    }

    /// Ends an interval that is not written, which leaves a gap.
    pub fn skip(&mut self, end_ms: i64, rows: &Rows) {
        *self = Self { rates: rates(rows, end_ms - self.sampled_ms), ..Self::new(end_ms) };
    }

    /// Ends an interval. `rows` has its counts and all backlogs. With `always`, an idle interval is also written.
    pub fn record(
        &mut self,
        end_ms: i64,
        mut rows: Rows,
        disk_permille: u16,
        always: bool,
    ) -> Records {
        if !(0..=INTERVAL_MAX_MS).contains(&(end_ms - self.sampled_ms)) {
            *self = Self::new(end_ms - SAMPLE_MS);
        }
        self.rates = rates(&rows, end_ms - self.sampled_ms);
        let mut header = Header { end_ms, disk_permille, ..self.tail() };
        self.sampled_ms = end_ms;
        rows.retain(|_, figures| *figures != Figures::default());
        let lagging = rows.iter().filter(|(_, it)| it.backlog != Backlog::default());
        let backlogs: BTreeMap<_, _> = lagging.map(|(key, it)| (key.clone(), it.backlog)).collect();
        if !always && backlogs == self.backlogs && rows.values().all(|it| it.counts == [0; 3]) {
            return Records::default();
        }
        let before = std::mem::replace(&mut self.backlogs, backlogs);
        self.idle_since_ms = end_ms;
        let window = |end_ms: i64| (end_ms - 1).div_euclid(SUMMARY_MS);
        let finished = self.summary.take_if(|it| window(it.header.end_ms) != window(end_ms));
        header.truncated = sample::truncate(&mut rows);
        header.is_full = header.truncated != 0
            || before.len() > sample::SERIES_MAX / 2
            || self.summary.as_ref().is_none_or(|it| it.header.truncated != 0);
        self.summarize(header, &rows);
        if !header.is_full {
            keep_changes(&mut rows, before);
        }
        let summary = finished.map(|mut summary| {
            summary.rows.retain(|_, figures| *figures != Figures::default());
            summary.header.truncated |= sample::truncate(&mut summary.rows);
            summary
        });
        Records { summary, sample: Some(Sample { header, rows }) }
    }

    fn summarize(&mut self, header: Header, rows: &Rows) {
        let summary = self.summary.get_or_insert_with(|| Sample { header, rows: Rows::new() });
        summary.header.end_ms = header.end_ms;
        summary.header.disk_permille = header.disk_permille;
        summary.header.truncated |= header.truncated;
        summary.rows.values_mut().for_each(|figures| figures.backlog = Backlog::default());
        for (key, figures) in rows {
            summary.rows.entry(key.clone()).or_default().add(figures);
        }
    }

    /// The header of an empty record that covers the idle time since the last written sample.
    pub fn tail(&self) -> Header {
        Header {
            idle_since_ms: self.idle_since_ms,
            start_ms: self.sampled_ms,
            end_ms: self.sampled_ms,
            is_first: self.summary.is_none(),
            ..Header::default()
        }
    }
}

/// Removes the rows that a reader already knows, and adds an empty row for each backlog that has ended.
fn keep_changes(rows: &mut Rows, before: BTreeMap<SeriesKey, Backlog>) {
    for (key, backlog) in before {
        if rows.get(&key) == Some(&Figures { counts: [0; 3], backlog }) {
            rows.remove(&key);
        } else {
            rows.entry(key).or_default();
        }
    }
}

fn rates(rows: &Rows, interval_ms: i64) -> Vec<(SeriesKey, [f64; 3])> {
    let seconds = interval_ms.max(1) as f64 / 1000.0;
    let of_proxies = rows.range(sample::total(SeriesKind::Target)..);
    let mut rows: Rows = of_proxies.map(|(key, figures)| (key.clone(), *figures)).collect();
    sample::truncate(&mut rows);
    rows.into_iter().map(|(key, it)| (key, it.counts.map(|count| count as f64 / seconds))).collect()
}
