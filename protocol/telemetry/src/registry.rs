//! The registry of metric sources, which are queried on every read.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::Mutex;

use crate::otlp;
use crate::page::{Form, Page, Sizes};
use crate::{Metric, Unit};

const SERIES: Metric = Metric::gauge("ferromq_metrics_series", "Series in this answer");
const LEFT_OUT: Metric = Metric::gauge(
    "ferromq_metrics_series_left_out",
    "Series of a metric that had no room in this answer",
);
const TOOK: Metric =
    Metric::gauge("ferromq_metrics_read_time", "How long the previous answer took to write")
        .in_unit(Unit::Microseconds);

/// The metrics about metrics.
pub const METRICS: &[Metric] = &[SERIES, LEFT_OUT, TOOK];

/// Series of one metric, unless told otherwise; the stock servers have the same limit.
pub const SERIES_MAX: usize = 50_000;

type Write = Box<dyn Fn(&mut Page) + Send + Sync>;

struct Source {
    labels: Vec<(String, String)>,
    write: Write,
}

/// The sources of a process.
pub struct Registry {
    sources: Mutex<Vec<Arc<Source>>>,
    series_max: AtomicUsize,
    /// Held while an answer is written: two readers at once would cost sends twice.
    last: Mutex<Last>,
}

/// What the last answer took.
#[derive(Default)]
struct Last {
    time: Duration,
    sizes: Sizes,
}

impl Registry {
    /// At most `series_max` series of each metric.
    pub fn new(series_max: usize) -> Arc<Self> {
        let series_max = AtomicUsize::new(series_max);
        Arc::new(Self { sources: Mutex::default(), series_max, last: Mutex::default() })
    }

    /// Changes the limit.
    pub fn limit(&self, series_max: usize) {
        self.series_max.store(series_max, Ordering::Relaxed);
    }

    /// Asks `write` from now on. Every series it writes has these labels, too.
    pub fn add(
        &self,
        labels: impl IntoIterator<Item = (String, String)>,
        write: impl Fn(&mut Page) + Send + Sync + 'static,
    ) {
        let labels = labels.into_iter().collect();
        self.sources.lock().push(Arc::new(Source { labels, write: Box::new(write) }));
    }

    /// All metrics as Prometheus reads them. `elapsed` tells the time since some moment. It takes long where
    /// there is much, so that it belongs on a thread that may block.
    pub fn text(&self, elapsed: impl Fn() -> Duration) -> String {
        let mut last = self.last.lock();
        let begun = elapsed();
        let page = self.page(Form::Text, &mut last);
        last.sizes = page.sizes();
        let text = page.into_text();
        last.time = elapsed().saturating_sub(begun);
        text
    }

    /// All metrics as a request of OTLP.
    pub fn otlp(&self, resource: &[(String, String)], start_ns: u64, now_ns: u64) -> Vec<u8> {
        let last = &mut self.last.lock();
        otlp::metrics_request(
            resource,
            self.page(Form::Otlp { start_ns, now_ns }, last).into_otlp(),
        )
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
        // There even when nothing was left out, so that an alert can tell that from silence.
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
    use crate::{Histogram, Kind};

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
            r#"# HELP ferromq_metrics_read_time_microseconds How long the previous answer took to write
# TYPE ferromq_metrics_read_time_microseconds gauge
ferromq_metrics_read_time_microseconds{} 0
# HELP ferromq_metrics_series Series in this answer
# TYPE ferromq_metrics_series gauge
ferromq_metrics_series{} 3
# HELP ferromq_metrics_series_left_out Series of a metric that had no room in this answer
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

    #[test]
    fn otlp_carries_the_same() {
        use prost::Message as _;
        let registry = Registry::new(10);
        registry.add([label("node_id", "a")], |page| {
            page.metric(&MESSAGES).add(&[("topic", "x")], 7);
            page.metric(&SIZE).add_counts(&[], &[1, 0, 2], 9000);
        });
        let request = otlp::MetricsRequest::decode(registry.otlp(&[], 5, 9).as_slice()).unwrap();
        let metrics = &request.resource_metrics[0].scope_metrics[0].metrics;
        let named = |name: &str| metrics.iter().find(|metric| metric.name == name).unwrap();
        let messages = format!("{:?}", named(MESSAGES.name));
        assert!(
            messages.contains("is_monotonic: true") && messages.contains("AsInt(7)"),
            "{messages}"
        );
        let Kind::Histogram(bounds) = SIZE.kind else { unreachable!() };
        let sizes = format!("{:?}", named(SIZE.name));
        assert!(sizes.contains("bucket_counts: [1, 0, 2]"), "{sizes}");
        assert_eq!(bounds.len(), 2);
    }
}
