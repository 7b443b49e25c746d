//! A sample or summary, and its stored form.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::fmt::Write as _;

use protocol::body::history::{SeriesKey, SeriesKind};

/// Limit (History): Series in a sample, besides the totals. The busiest and the most lagging are
/// kept.
pub const SERIES_MAX: usize = 1000;
const NAME_BYTES_MAX: usize = 255;
const VERSION: &str = "1";
/// A kind is stored as its index in this list.
const KINDS: [SeriesKind; 4] =
    [SeriesKind::Topic, SeriesKind::Subscription, SeriesKind::Target, SeriesKind::Flow];

pub type Rows = BTreeMap<SeriesKey, Figures>;

/// The counts of a series in an interval, and its backlog at the end.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Figures {
    pub counts: [u64; 3],
    pub backlog: Backlog,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Backlog {
    pub lag: i64,
    /// The store time of the oldest message, or 0. Unlike an age, it does not change while a group is stuck.
    pub oldest_ms: i64,
}

impl Backlog {
    pub fn add(&mut self, other: Self) {
        self.lag = self.lag.saturating_add(other.lag);
        let times = [self.oldest_ms, other.oldest_ms];
        self.oldest_ms = times.into_iter().filter(|it| *it > 0).min().unwrap_or(0);
    }

    pub fn wait_ms(self, now_ms: i64) -> i64 {
        if self.oldest_ms > 0 { (now_ms - self.oldest_ms).max(0) } else { 0 }
    }
}

impl Figures {
    pub fn add(&mut self, other: &Self) {
        for (count, other) in self.counts.iter_mut().zip(other.counts) {
            *count = count.saturating_add(other);
        }
        self.backlog.add(other.backlog);
    }
}

/// The first line of a record.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Header {
    /// From this time until `start_ms`, the master was running and nothing changed.
    pub idle_since_ms: i64,
    pub start_ms: i64,
    pub end_ms: i64,
    /// No record ends at `idle_since_ms`, because the master started then or could not write before.
    pub is_first: bool,
    /// The record has every backlog. Otherwise it has only those that changed.
    pub is_full: bool,
    /// A bit for each kind that had more series than fit.
    pub truncated: u8,
    /// 0 if it is unknown.
    pub disk_permille: u16,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Sample {
    pub header: Header,
    pub rows: Rows,
}

pub fn total(kind: SeriesKind) -> SeriesKey {
    SeriesKey { kind, ..SeriesKey::default() }
}

pub fn bit(kind: SeriesKind) -> u8 {
    1 << index(kind)
}

fn index(kind: SeriesKind) -> usize {
    KINDS.iter().position(|it| *it == kind).unwrap_or_default()
}

pub fn is_storable(key: &SeriesKey) -> bool {
    let is_valid = |name: &&String| name.len() <= NAME_BYTES_MAX && !name.contains(['\t', '\n']);
    !key.name.is_empty() && [&key.name, &key.part, &key.detail].iter().all(is_valid)
}

/// Keeps the totals and the busiest and most lagging series. The kinds share the limit equally, and one kind can use
/// the share that another does not need. Returns a bit for each kind that lost series.
pub fn truncate(rows: &mut Rows) -> u8 {
    if rows.len() <= SERIES_MAX {
        return 0;
    }
    let mut by_kind: [Vec<(SeriesKey, Figures)>; 4] = Default::default();
    for (key, figures) in std::mem::take(rows) {
        if key.name.is_empty() {
            rows.insert(key, figures);
        } else {
            by_kind[index(key.kind)].push((key, figures));
        }
    }
    by_kind.sort_by_key(Vec::len);
    let mut room = SERIES_MAX;
    let mut truncated = 0;
    for (done, mut series) in by_kind.into_iter().enumerate() {
        let share = room / (KINDS.len() - done);
        if series.len() > share {
            truncated |= bit(series[0].0.kind);
            // Half of the places go to the busiest series, and the others to the most lagging.
            series.sort_unstable_by_key(|(_, it)| Reverse((it.counts, it.backlog.lag)));
            let by_lag = |(_, it): &(_, Figures)| Reverse((it.backlog.lag, it.counts));
            series[share / 2..].sort_unstable_by_key(by_lag);
            series.truncate(share);
        }
        room -= series.len();
        rows.extend(series);
    }
    truncated
}

impl Sample {
    pub fn encode(&self) -> String {
        let Header { idle_since_ms, start_ms, end_ms, truncated, disk_permille, .. } = self.header;
        let first = u8::from(self.header.is_first);
        let full = u8::from(self.header.is_full);
        let mut text = format!(
            "{VERSION} {idle_since_ms} {start_ms} {end_ms} {first} {full} {truncated} {disk_permille}\n"
        );
        for (SeriesKey { kind, name, part, detail }, figures) in &self.rows {
            let [a, b, c] = figures.counts;
            let Backlog { lag, oldest_ms } = figures.backlog;
            let kind = index(*kind);
            let _ =
                writeln!(text, "{a} {b} {c} {lag} {oldest_ms}\t{kind}\t{name}\t{part}\t{detail}");
        }
        text
    }
}

/// Splits a record into its header and its rows. Returns `None` for a damaged record or an unknown version.
pub fn decode(text: &str) -> Option<(Header, &str)> {
    let (line, rows) = text.split_once('\n')?;
    let mut words = line.split(' ');
    words.next().filter(|version| *version == VERSION)?;
    let mut next = || words.next()?.parse::<i64>().ok().filter(|it| *it >= 0);
    let header = Header {
        idle_since_ms: next()?,
        start_ms: next()?,
        end_ms: next()?,
        is_first: next()? != 0,
        is_full: next()? != 0,
        truncated: next()?.try_into().ok()?,
        disk_permille: next()?.try_into().ok()?,
    };
    Some((header, rows))
}

/// The figures and the key of each row, as text. A reader parses only the rows that it needs.
pub fn rows(text: &str) -> impl Iterator<Item = (&str, &str)> {
    text.lines().filter_map(|line| line.split_once('\t'))
}

pub fn parse_key(text: &str) -> Option<SeriesKey> {
    let mut fields = text.split('\t');
    let kind = *KINDS.get(fields.next()?.parse::<usize>().ok()?)?;
    Some(SeriesKey::new(kind, fields.next()?, fields.next()?, fields.next()?))
}

pub fn parse_figures(text: &str) -> Option<Figures> {
    let mut words = text.split(' ');
    let mut next = || words.next()?.parse::<u64>().ok();
    let counts = [next()?, next()?, next()?];
    let backlog = Backlog { lag: next()?.try_into().ok()?, oldest_ms: next()?.try_into().ok()? };
    Some(Figures { counts, backlog })
}
