//! A snapshot of all metrics, as Prometheus text or as OTLP messages.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use crate::otlp;
use crate::{Kind, Metric};

/// What a source writes its metrics onto.
#[derive(Debug)]
pub struct Page {
    families: Vec<Family>,
    /// Their places by the names of their metrics.
    indexes: BTreeMap<&'static str, usize>,
    /// Labels of every series of the source that writes now.
    common: Vec<(String, String)>,
    /// The same as text.
    common_text: String,
    series_max: usize,
    form: Form,
    expected: Sizes,
}

/// How many bytes of text each metric took. Text that outgrows its memory is moved, which costs as much as writing it.
pub(crate) type Sizes = BTreeMap<&'static str, usize>;

/// What the page is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Form {
    Text,
    /// With the start of the process and the present, in nanoseconds since 1970.
    Otlp {
        start_ns: u64,
        now_ns: u64,
    },
}

/// All series of one metric. They stand together, whichever sources they are from.
#[derive(Debug)]
struct Family {
    metric: Metric,
    shown: String,
    text: String,
    points: Vec<otlp::Point>,
    series: usize,
    left_out: u64,
}

/// One value.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Value<'a> {
    Integer(i64),
    Float(f64),
    Counts { bounds: &'static [u64], counts: &'a [u64], sum: u64 },
}

/// The series of one metric.
#[derive(Debug)]
pub struct Series<'a> {
    family: &'a mut Family,
    common: &'a [(String, String)],
    common_text: &'a str,
    series_max: usize,
    form: Form,
}

/// Several metrics whose series have the same labels, which are written once for all.
#[derive(Debug)]
pub struct Table<'a, const N: usize> {
    page: &'a mut Page,
    indexes: [usize; N],
    labels: String,
}

impl Page {
    /// `expected` is what the page before this one took.
    pub(crate) fn new(form: Form, series_max: usize, expected: Sizes) -> Self {
        Self {
            families: Vec::new(),
            indexes: BTreeMap::new(),
            common: Vec::new(),
            common_text: String::new(),
            series_max,
            form,
            expected,
        }
    }

    /// From here on every series has these labels, too.
    pub(crate) fn set_common(&mut self, labels: &[(String, String)]) {
        self.common = labels.to_vec();
        self.common_text.clear();
        for (name, value) in labels {
            // Operators choose these names, and Prometheus drops the whole page for one it cannot read.
            let mut name = name.trim().replace(|it: char| !it.is_ascii_alphanumeric(), "_");
            if name.bytes().next().is_none_or(|first| first.is_ascii_digit()) {
                name.insert(0, '_');
            }
            label(&mut self.common_text, &name, value);
        }
    }

    fn index(&mut self, metric: &Metric) -> usize {
        *self.indexes.entry(metric.name).or_insert_with(|| {
            let expected = self.expected.get(metric.name).copied().unwrap_or_default();
            self.families.push(Family {
                metric: *metric,
                shown: metric.shown(),
                text: String::with_capacity(expected + expected / 16),
                points: Vec::new(),
                series: 0,
                left_out: 0,
            });
            self.families.len() - 1
        })
    }

    /// Begins or continues the series of `metric`.
    pub fn metric(&mut self, metric: &Metric) -> Series<'_> {
        let index = self.index(metric);
        self.series(index)
    }

    fn series(&mut self, index: usize) -> Series<'_> {
        Series {
            family: &mut self.families[index],
            common: &self.common,
            common_text: &self.common_text,
            series_max: self.series_max,
            form: self.form,
        }
    }

    /// Begins or continues the series of several metrics that have the same labels.
    pub fn table<const N: usize>(&mut self, metrics: [&Metric; N]) -> Table<'_, N> {
        let indexes = metrics.map(|metric| self.index(metric));
        Table { page: self, indexes, labels: String::new() }
    }

    /// Tells of metrics that may have no series yet.
    pub fn declare(&mut self, metrics: &[Metric]) {
        for metric in metrics {
            self.metric(metric);
        }
    }

    /// Writes a metric that has one series.
    pub fn one(&mut self, metric: &Metric, value: i64) {
        self.metric(metric).add(&[], value);
    }

    /// How many series there are, and how many of each metric had no room.
    pub(crate) fn counted(&self) -> (usize, Vec<(&'static str, u64)>) {
        let left_out = |family: &Family| (family.metric.name, family.left_out);
        let all = self.families.iter().map(|family| family.series).sum();
        let sorted = self.indexes.values().map(|index| &self.families[*index]);
        (all, sorted.map(left_out).filter(|(_, count)| *count > 0).collect())
    }

    pub(crate) fn sizes(&self) -> Sizes {
        self.families.iter().map(|family| (family.metric.name, family.text.len())).collect()
    }

    /// The text that Prometheus reads.
    pub(crate) fn into_text(self) -> String {
        let Self { mut families, indexes, .. } = self;
        let len: usize = families.iter().map(|family| family.text.len() + 300).sum();
        let mut all = String::with_capacity(len);
        for index in indexes.into_values() {
            let Family { metric, shown, text, .. } = &mut families[index];
            let kind = match metric.kind {
                Kind::Counter => "counter",
                Kind::Gauge => "gauge",
                Kind::Histogram(_) => "histogram",
            };
            let _ = write!(all, "# HELP {shown} {}\n# TYPE {shown} {kind}\n", metric.help);
            // Not kept until the end: it may be large.
            all.push_str(&std::mem::take(text));
        }
        all
    }

    pub(crate) fn into_otlp(self) -> Vec<otlp::Metric> {
        let families = self.families.into_iter().filter(|family| !family.points.is_empty());
        families.map(|family| otlp::Metric::new(&family.metric, family.points)).collect()
    }
}

impl Series<'_> {
    /// One series with its labels; counters and gauges have one value each.
    pub fn add(&mut self, labels: &[(&str, &str)], value: i64) -> &mut Self {
        self.write(labels, Value::Integer(value))
    }

    pub fn add_float(&mut self, labels: &[(&str, &str)], value: f64) -> &mut Self {
        self.write(labels, Value::Float(value))
    }

    pub fn add_histogram(
        &mut self,
        labels: &[(&str, &str)],
        histogram: &crate::Histogram,
    ) -> &mut Self {
        let (counts, sum) = histogram.read();
        self.add_counts(labels, &counts, sum)
    }

    /// A histogram that is counted elsewhere: as many counts as the metric has bounds, and one more.
    pub fn add_counts(&mut self, labels: &[(&str, &str)], counts: &[u64], sum: u64) -> &mut Self {
        let Kind::Histogram(bounds) = self.family.metric.kind else {
            panic!("{} is no histogram", self.family.metric.name);
        };
        assert_eq!(counts.len(), bounds.len() + 1, "a count for each bound, and for larger values");
        self.write(labels, Value::Counts { bounds, counts, sum })
    }

    fn write(&mut self, labels: &[(&str, &str)], value: Value<'_>) -> &mut Self {
        if self.family.has_room(self.series_max) {
            match self.form {
                Form::Text => {
                    let mut text = String::new();
                    write_labels(&mut text, labels, self.common_text);
                    self.family.write_text(&text, value);
                }
                Form::Otlp { start_ns, now_ns } => {
                    let common =
                        self.common.iter().map(|(name, value)| (name.as_str(), value.as_str()));
                    let labels = labels.iter().copied().chain(common);
                    self.family.points.push(otlp::Point::new(labels, value, start_ns, now_ns));
                }
            }
        }
        self
    }
}

impl<const N: usize> Table<'_, N> {
    /// One series of each metric that has a value.
    pub fn add(&mut self, labels: &[(&str, &str)], values: [Option<i64>; N]) {
        let is_text = self.page.form == Form::Text;
        if is_text {
            self.labels.clear();
            write_labels(&mut self.labels, labels, &self.page.common_text);
        }
        for (index, value) in self.indexes.into_iter().zip(values) {
            let Some(value) = value else { continue };
            if !is_text {
                self.page.series(index).add(labels, value);
                continue;
            }
            let family = &mut self.page.families[index];
            if family.has_room(self.page.series_max) {
                family.write_text(&self.labels, Value::Integer(value));
            }
        }
    }
}

impl Family {
    /// Counts a series, or one that is left out.
    fn has_room(&mut self, series_max: usize) -> bool {
        let has_room = self.series < series_max;
        if has_room {
            self.series += 1;
        } else {
            self.left_out += 1;
        }
        has_room
    }

    fn write_text(&mut self, labels: &str, value: Value<'_>) {
        match value {
            Value::Integer(value) => self.line("", labels, "", value),
            Value::Float(value) => self.line("", labels, "", value),
            Value::Counts { bounds, counts, sum } => {
                let comma = if labels.is_empty() { "" } else { "," };
                let mut below = 0;
                for (bound, count) in bounds.iter().zip(counts) {
                    below += count;
                    self.line("_bucket", labels, &format!("{comma}le=\"{bound}\""), below);
                }
                below += counts[bounds.len()];
                self.line("_bucket", labels, &format!("{comma}le=\"+Inf\""), below);
                self.line("_sum", labels, "", sum);
                self.line("_count", labels, "", below);
            }
        }
    }

    fn line(&mut self, suffix: &str, labels: &str, bound: &str, value: impl std::fmt::Display) {
        for part in [self.shown.as_str(), suffix, "{", labels, bound] {
            self.text.push_str(part);
        }
        let _ = writeln!(self.text, "}} {value}");
    }
}

/// All labels of a series.
fn write_labels(text: &mut String, labels: &[(&str, &str)], common: &str) {
    for (name, value) in labels {
        label(text, name, value);
    }
    text.push_str(common);
    // The comma behind the last label is allowed, but some readers do not like it.
    text.pop();
}

/// `name="value",` with the three characters escaped that need it.
fn label(text: &mut String, name: &str, value: &str) {
    text.push_str(name);
    text.push_str("=\"");
    if value.bytes().any(|byte| matches!(byte, b'\\' | b'"' | b'\n')) {
        for character in value.chars() {
            match character {
                '\\' => text.push_str("\\\\"),
                '"' => text.push_str("\\\""),
                '\n' => text.push_str("\\n"),
                other => text.push(other),
            }
        }
    } else {
        text.push_str(value);
    }
    text.push_str("\",");
}
