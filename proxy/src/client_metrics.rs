//! Keeps the latest values of the metrics that the official gRPC clients export.

pub(crate) mod opencensus;
pub(crate) mod otlp;

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use opentelemetry_proto::tonic::common::v1::KeyValue;
use opentelemetry_proto::tonic::common::v1::any_value::Value as Attribute;
use opentelemetry_proto::tonic::metrics::v1::metric::Data;
use opentelemetry_proto::tonic::metrics::v1::number_data_point::Value as Number;
use opentelemetry_proto::tonic::metrics::v1::{
    AggregationTemporality, HistogramDataPoint, NumberDataPoint, ResourceMetrics,
};
use parking_lot::Mutex;
use telemetry::{Kind, Metric, Page};

const LATENCY_BOUNDS: &[u64] = &[1, 5, 10, 20, 50, 200, 500];

/// The metrics of the official clients, with their names and buckets, followed by the proxy's count of rejected points.
pub(crate) const METRICS: &[Metric] = &[
    Metric::histogram(
        "rocketmq_send_cost_time",
        LATENCY_BOUNDS,
        "Milliseconds that a client took to send a message",
    ),
    Metric::histogram(
        "rocketmq_delivery_latency",
        LATENCY_BOUNDS,
        "Milliseconds that a message took from the proxy to a client",
    ),
    Metric::histogram(
        "rocketmq_await_time",
        &[1, 5, 20, 100, 1000, 5000, 10_000],
        "Milliseconds that a message waited in a push consumer's cache",
    ),
    Metric::histogram(
        "rocketmq_process_time",
        &[1, 5, 10, 100, 1000, 10_000, 60_000],
        "Milliseconds that a push consumer's listener took for a message",
    ),
    Metric::gauge("rocketmq_consumer_cached_messages", "Messages in a push consumer's cache"),
    Metric::gauge("rocketmq_consumer_cached_bytes", "Body bytes in a push consumer's cache"),
    REJECTED,
];
const REJECTED: Metric = Metric::counter(
    "ferromq_proxy_client_metrics_rejected_total",
    "Data points of clients that were unknown, malformed or over the limit on series",
);

/// The attributes that become labels. Other attributes are dropped.
const LABELS: [&str; 4] = ["client_id", "topic", "consumer_group", "invocation_status"];
/// Limit (Metrics): Label of a client metric.
const LABEL_BYTES_MAX: usize = 255;
/// Limit (Metrics): Series of the metrics of all gRPC clients together.
pub(crate) const SERIES_MAX: usize = 20_000;
/// A series is removed when it was not updated for this long. Clients export once a minute.
const EXPIRY: Duration = Duration::from_secs(5 * 60);
/// How often exports look for expired series.
const SWEEP_PERIOD: Duration = Duration::from_secs(10);

/// The series of all clients of a proxy.
#[derive(Debug, Default)]
pub(crate) struct ClientMetrics(Mutex<Table>);

#[derive(Debug, Default)]
struct Table {
    series: BTreeMap<Key, (Value, Instant)>,
    rejected: i64,
    swept: Option<Instant>,
}

/// An index into [`METRICS`], and the values of [`LABELS`].
type Key = (usize, [String; 4]);

#[derive(Debug, Clone)]
enum Value {
    Gauge(f64),
    Histogram { counts: Vec<u64>, sum: f64 },
}

impl ClientMetrics {
    /// Stores an export, and returns the number of rejected data points. `client_id` labels the points that have none.
    pub(crate) fn record(
        &self,
        export: Vec<ResourceMetrics>,
        client_id: &str,
        now: Instant,
    ) -> i64 {
        let mut table = self.0.lock();
        if table.swept.is_none_or(|swept| now.duration_since(swept) >= SWEEP_PERIOD) {
            table.sweep(now);
        }
        let mut rejected = 0;
        let scopes = export.into_iter().flat_map(|resource| resource.scope_metrics);
        for metric in scopes.flat_map(|scope| scope.metrics) {
            let known = METRICS.iter().position(|known| known.name == metric.name);
            let (points, is_delta) = points(metric.data, known.map(|index| METRICS[index].kind));
            for point in points {
                let stored = point.and_then(|(attributes, value)| {
                    table.store((known?, labels(&attributes, client_id)?), value, is_delta, now)
                });
                rejected += i64::from(stored.is_none());
            }
        }
        table.rejected += rejected;
        rejected
    }

    pub(super) fn write(&self, page: &mut Page, now: Instant) {
        // Formatting a copy keeps the lock free for the threads that serve clients.
        let (series, rejected) = {
            let mut table = self.0.lock();
            table.sweep(now);
            (table.series.clone(), table.rejected)
        };
        page.declare(METRICS);
        page.one(&REJECTED, rejected);
        for ((index, values), (value, _)) in &series {
            let labels = LABELS.into_iter().zip(values.iter().map(String::as_str));
            let labels: Vec<_> = labels.filter(|(_, value)| !value.is_empty()).collect();
            let mut metric = page.metric(&METRICS[*index]);
            match value {
                Value::Gauge(value) => metric.add_float(&labels, *value),
                Value::Histogram { counts, sum } => {
                    metric.add_counts(&labels, counts, sum.round() as u64)
                }
            };
        }
    }
}

impl Table {
    fn sweep(&mut self, now: Instant) {
        self.series.retain(|_, (_, updated)| now.duration_since(*updated) < EXPIRY);
        self.swept = Some(now);
    }

    /// Returns `None` if the point does not fit.
    fn store(&mut self, key: Key, mut value: Value, is_delta: bool, now: Instant) -> Option<()> {
        let previous = self.series.get(&key).map(|(value, _)| value);
        if previous.is_none() && self.series.len() >= SERIES_MAX {
            return None;
        }
        if let Value::Histogram { counts, sum } = &mut value {
            if let Some(Value::Histogram { counts: earlier, sum: earlier_sum }) =
                previous.filter(|_| is_delta)
            {
                for (count, earlier) in counts.iter_mut().zip(earlier) {
                    *count = count.checked_add(*earlier)?;
                }
                *sum += earlier_sum;
            }
            // The page adds up the buckets.
            counts.iter().try_fold(0_u64, |total, count| total.checked_add(*count))?;
        }
        self.series.insert(key, (value, now));
        Some(())
    }
}

/// The attributes and value of a data point, or `None` if the point is unusable.
type Point = Option<(Vec<KeyValue>, Value)>;

/// Converts the points of a metric whose kind must be `expected`. Also returns whether they are deltas.
fn points(data: Option<Data>, expected: Option<Kind>) -> (Vec<Point>, bool) {
    let is_delta = |temporality| temporality == AggregationTemporality::Delta as i32;
    let unusable = |count| (vec![None; count], false);
    match (data, expected) {
        (Some(Data::Histogram(data)), Some(Kind::Histogram(bounds))) => {
            let points = data.data_points.into_iter().map(|point| histogram(point, bounds));
            (points.collect(), is_delta(data.aggregation_temporality))
        }
        (Some(Data::Gauge(data)), Some(Kind::Gauge)) => {
            (data.data_points.into_iter().map(gauge).collect(), false)
        }
        // OpenTelemetry exports an up-down counter as a sum.
        (Some(Data::Sum(data)), Some(Kind::Gauge)) if !is_delta(data.aggregation_temporality) => {
            (data.data_points.into_iter().map(gauge).collect(), false)
        }
        (Some(Data::Histogram(data)), _) => unusable(data.data_points.len()),
        (Some(Data::Gauge(data)), _) => unusable(data.data_points.len()),
        (Some(Data::Sum(data)), _) => unusable(data.data_points.len()),
        (Some(Data::ExponentialHistogram(data)), _) => unusable(data.data_points.len()),
        (Some(Data::Summary(data)), _) => unusable(data.data_points.len()),
        (None, _) => unusable(0),
    }
}

fn gauge(point: NumberDataPoint) -> Point {
    let value = match point.value? {
        Number::AsDouble(value) => value,
        Number::AsInt(value) => value as f64,
    };
    value.is_finite().then_some((point.attributes, Value::Gauge(value)))
}

/// If a client has other buckets, each of them is counted in the first of `bounds` that is at least as large.
fn histogram(point: HistogramDataPoint, bounds: &[u64]) -> Point {
    let sum = point.sum.unwrap_or_default();
    if point.bucket_counts.len() != point.explicit_bounds.len() + 1 || !sum.is_finite() {
        return None;
    }
    let mut counts = vec![0_u64; bounds.len() + 1];
    let upper_bounds = point.explicit_bounds.iter().copied().chain([f64::INFINITY]);
    for (upper, count) in upper_bounds.zip(point.bucket_counts) {
        let index = bounds.iter().position(|bound| upper <= *bound as f64).unwrap_or(bounds.len());
        counts[index] = counts[index].checked_add(count)?;
    }
    Some((point.attributes, Value::Histogram { counts, sum }))
}

/// Returns `None` if a value is too long.
fn labels(attributes: &[KeyValue], client_id: &str) -> Option<[String; 4]> {
    let values = LABELS.map(|name| {
        let attribute = attributes.iter().find(|attribute| attribute.key == name);
        match attribute.and_then(|attribute| attribute.value.as_ref()?.value.as_ref()) {
            Some(Attribute::StringValue(text)) => text.as_str(),
            _ if name == "client_id" => client_id,
            _ => "",
        }
    });
    values.iter().all(|value| value.len() <= LABEL_BYTES_MAX).then(|| values.map(str::to_owned))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use opentelemetry_proto::tonic::metrics::v1::{self as otlp, ScopeMetrics};
    use telemetry::Registry;

    use super::*;

    fn export(
        name: &str,
        temporality: AggregationTemporality,
        bounds: &[f64],
        counts: &[u64],
    ) -> Vec<ResourceMetrics> {
        let point = HistogramDataPoint {
            explicit_bounds: bounds.to_vec(),
            bucket_counts: counts.to_vec(),
            sum: Some(7.4),
            ..Default::default()
        };
        let data = otlp::Histogram {
            data_points: vec![point],
            aggregation_temporality: temporality.into(),
        };
        let metric = otlp::Metric {
            name: name.to_owned(),
            data: Some(Data::Histogram(data)),
            ..Default::default()
        };
        let scope = ScopeMetrics { metrics: vec![metric], ..Default::default() };
        vec![ResourceMetrics { scope_metrics: vec![scope], ..Default::default() }]
    }

    fn sends(temporality: AggregationTemporality) -> Vec<ResourceMetrics> {
        export("rocketmq_send_cost_time", temporality, &[5.0, 7.5], &[1, 2, 4])
    }

    fn page(metrics: &Arc<ClientMetrics>, now: Instant) -> String {
        let registry = Registry::new(SERIES_MAX);
        let metrics = metrics.clone();
        registry.add([], move |page| metrics.write(page, now));
        registry.text(|| Duration::ZERO)
    }

    #[test]
    fn cumulative_values_replace_and_deltas_add() {
        let metrics = Arc::<ClientMetrics>::default();
        let now = remoting::clock::instant();
        for _ in 0..2 {
            assert_eq!(metrics.record(sends(AggregationTemporality::Cumulative), "c", now), 0);
            assert_eq!(metrics.record(sends(AggregationTemporality::Delta), "d", now), 0);
        }
        let text = page(&metrics, now);
        for line in [
            r#"_bucket{client_id="c",le="1"} 0"#,
            r#"_bucket{client_id="c",le="5"} 1"#,
            r#"_bucket{client_id="c",le="10"} 3"#,
            r#"_bucket{client_id="c",le="500"} 3"#,
            r#"_count{client_id="c"} 7"#,
            r#"_sum{client_id="c"} 7"#,
            r#"_count{client_id="d"} 14"#,
            r#"_sum{client_id="d"} 15"#,
        ] {
            assert!(text.contains(&format!("rocketmq_send_cost_time{line}\n")), "{line} in {text}");
        }
        assert!(!page(&metrics, now + EXPIRY).contains("client_id"));
    }

    #[test]
    fn unknown_and_malformed_points_are_rejected_and_counted() {
        let metrics = Arc::<ClientMetrics>::default();
        let now = remoting::clock::instant();
        let cumulative = AggregationTemporality::Cumulative;
        for (export, client_id) in [
            (export("other", cumulative, &[], &[1]), "c"),
            (export("rocketmq_consumer_cached_bytes", cumulative, &[], &[1]), "c"),
            (export("rocketmq_await_time", cumulative, &[1.0], &[1]), "c"),
            (export("rocketmq_await_time", cumulative, &[1.0], &[u64::MAX, 1]), "c"),
            (sends(cumulative), "c".repeat(LABEL_BYTES_MAX + 1).as_str()),
        ] {
            assert_eq!(metrics.record(export, client_id, now), 1);
        }
        let text = page(&metrics, now);
        assert!(text.contains("rejected_total{} 5\n") && !text.contains("client_id"), "{text}");
    }

    #[test]
    fn at_the_limit_new_series_are_rejected_until_others_expire() {
        let metrics = ClientMetrics::default();
        let now = remoting::clock::instant();
        let record =
            |id: &str, now| metrics.record(sends(AggregationTemporality::Cumulative), id, now);
        assert_eq!((0..SERIES_MAX).map(|id| record(&id.to_string(), now)).sum::<i64>(), 0);
        assert_eq!((record("new", now), record("0", now)), (1, 0));
        assert_eq!(record("new", now + EXPIRY), 0);
    }
}
