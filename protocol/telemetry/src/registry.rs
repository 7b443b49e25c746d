//! The registry of metric sources, which are queried on every read.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::Mutex;

use crate::page::{Form, Page, Point, Sizes};
use crate::{Metric, Unit};

const SERIES: Metric = Metric::gauge("ferromq_metrics_series", "Number of series in this scrape");
const LEFT_OUT: Metric = Metric::gauge(
    "ferromq_metrics_series_left_out",
    "Series dropped from this scrape because a metric exceeded the series limit",
);
const TOOK: Metric =
    Metric::gauge("ferromq_metrics_read_time", "Time taken to generate the previous scrape")
        .in_unit(Unit::Microseconds);

/// Metrics about the registry itself.
pub const METRICS: &[Metric] = &[SERIES, LEFT_OUT, TOOK];

/// Limit (Metrics): Series of one metric in a scrape, by default. The broker key
/// `metricsOtelCardinalityLimit` changes it.
///
/// Stock RocketMQ has the same limit.
pub const SERIES_MAX: usize = 50_000;

type Write = Box<dyn Fn(&mut Page) + Send + Sync>;

struct Source {
    labels: Vec<(String, String)>,
    write: Write,
}

/// The metric sources of a process.
pub struct Registry {
    sources: Mutex<Vec<Arc<Source>>>,
    series_max: AtomicUsize,
    /// Held while a page is generated, so that concurrent scrapes cannot take more than one core from sends.
    last: Mutex<Last>,
}

/// The duration and sizes of the previous scrape.
#[derive(Default)]
struct Last {
    time: Duration,
    sizes: Sizes,
}

impl Registry {
    /// Creates a registry that reports at most `series_max` series per metric.
    pub fn new(series_max: usize) -> Arc<Self> {
        let series_max = AtomicUsize::new(series_max);
        Arc::new(Self { sources: Mutex::default(), series_max, last: Mutex::default() })
    }

    /// Changes the limit on series per metric.
    pub fn limit(&self, series_max: usize) {
        self.series_max.store(series_max, Ordering::Relaxed);
    }

    /// Adds a source. `write` is called on every read, and `labels` are added to all its series.
    pub fn add(
        &self,
        labels: impl IntoIterator<Item = (String, String)>,
        write: impl Fn(&mut Page) + Send + Sync + 'static,
    ) {
        let labels = labels.into_iter().collect();
        self.sources.lock().push(Arc::new(Source { labels, write: Box::new(write) }));
    }

    /// Returns all metrics in the Prometheus text format. `elapsed` is a monotonic clock. This is slow with
    /// many series, so call it on a thread that may block.
    pub fn text(&self, elapsed: impl Fn() -> Duration) -> String {
        let mut last = self.last.lock();
        let begun = elapsed();
        let page = self.page(Form::Text, &mut last);
        last.sizes = page.sizes();
        let text = page.into_text();
        last.time = elapsed().saturating_sub(begun);
        text
    }

    /// Returns all metrics with their data points. Like [`Registry::text`], this may block.
    pub fn points(&self) -> Vec<(Metric, Vec<Point>)> {
        self.page(Form::Points, &mut self.last.lock()).into_points()
    }

    fn page(&self, form: Form, last: &mut Last) -> Page {
        let expected =
            if form == Form::Text { std::mem::take(&mut last.sizes) } else { Sizes::new() };
        let mut page = Page::new(form, self.series_max.load(Ordering::Relaxed), expected);
        let sources = self.sources.lock().clone();
        for source in &sources {
            page.set_common(&source.labels);
            (source.write)(&mut page);
        }
        page.set_common(&[]);
        let (series, left_out) = page.counted();
        page.one(&SERIES, i64::try_from(series).unwrap_or(i64::MAX));
        page.one(&TOOK, i64::try_from(last.time.as_micros()).unwrap_or(i64::MAX));
        // Always written, so that an alert can distinguish 0 from a failed scrape.
        let all: u64 = left_out.iter().map(|(_, count)| count).sum();
        page.metric(&LEFT_OUT).add(&[("metric", "")], all.cast_signed());
        for (name, count) in left_out {
            page.metric(&LEFT_OUT).add(&[("metric", name)], count.cast_signed());
        }
        page
    }
}

impl fmt::Debug for Registry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Registry of {} sources", self.sources.lock().len())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Histogram;

    const MESSAGES: Metric = Metric::counter("rocketmq_messages_in_total", "Messages");
    const SIZE: Metric = Metric::histogram("rocketmq_message_size", &[1024, 4096], "Sizes");

    fn label(name: &str, value: &str) -> (String, String) {
        (name.to_owned(), value.to_owned())
    }

    #[test]
    fn prometheus_reads_every_source_with_the_series_of_a_metric_together() {
        let registry = Registry::new(2);
        let sizes = Histogram::of(&SIZE);
        sizes.observe(10);
        sizes.observe(5000);
        registry.add([label("node_id", "a")], move |page| {
            page.metric(&MESSAGES).add(&[("topic", "x\"\\\n")], 1);
            page.metric(&SIZE).add_histogram(&[], &sizes);
        });
        registry.add([label("node_id", "b")], |page| {
            page.metric(&MESSAGES).add(&[("topic", "y")], 2).add(&[("topic", "z")], 3);
        });
        let text = registry.text(|| Duration::ZERO);
        assert_eq!(
            text,
            r#"# HELP ferromq_metrics_read_time_microseconds Time taken to generate the previous scrape
# TYPE ferromq_metrics_read_time_microseconds gauge
ferromq_metrics_read_time_microseconds{} 0
# HELP ferromq_metrics_series Number of series in this scrape
# TYPE ferromq_metrics_series gauge
ferromq_metrics_series{} 3
# HELP ferromq_metrics_series_left_out Series dropped from this scrape because a metric exceeded the series limit
# TYPE ferromq_metrics_series_left_out gauge
ferromq_metrics_series_left_out{metric=""} 1
ferromq_metrics_series_left_out{metric="rocketmq_messages_in_total"} 1
# HELP rocketmq_message_size Sizes
# TYPE rocketmq_message_size histogram
rocketmq_message_size_bucket{node_id="a",le="1024"} 1
rocketmq_message_size_bucket{node_id="a",le="4096"} 1
rocketmq_message_size_bucket{node_id="a",le="+Inf"} 2
rocketmq_message_size_sum{node_id="a"} 5010
rocketmq_message_size_count{node_id="a"} 2
# HELP rocketmq_messages_in_total Messages
# TYPE rocketmq_messages_in_total counter
rocketmq_messages_in_total{topic="x\"\\\n",node_id="a"} 1
rocketmq_messages_in_total{topic="y",node_id="b"} 2
"#
        );
    }

    #[test]
    fn labels_get_names_that_prometheus_reads() {
        let registry = Registry::new(10);
        registry.add([label("my-zone.id", "a"), label("1st", "b")], |page| page.one(&MESSAGES, 7));
        let text = registry.text(|| Duration::ZERO);
        assert!(text.contains(r#"my_zone_id="a""#) && text.contains(r#"_1st="b""#), "{text}");
    }
}
