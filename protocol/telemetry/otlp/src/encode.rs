//! Converts a snapshot of the registry to OTLP requests.

use std::collections::HashMap;
use std::mem;

use opentelemetry_proto::tonic::collector::metrics::v1::ExportMetricsServiceRequest;
use opentelemetry_proto::tonic::common::v1::{AnyValue, InstrumentationScope, KeyValue, any_value};
use opentelemetry_proto::tonic::metrics::v1::metric::Data;
use opentelemetry_proto::tonic::metrics::v1::number_data_point::Value as Number;
use opentelemetry_proto::tonic::metrics::v1::{
    self as wire, AggregationTemporality, HistogramDataPoint, NumberDataPoint,
};
use opentelemetry_proto::tonic::resource::v1::Resource;
use prost::Message as _;
use telemetry::{Kind, Metric, Point, Unit, Value};

/// The protobuf size of the data points at which a request is closed. gRPC servers usually accept 4 MiB, and
/// the JSON form of a request is up to five times as large as the protobuf form.
const REQUEST_BYTES: usize = 512 * 1024;

type SeriesKey = (&'static str, Vec<(String, String)>);

#[derive(Debug)]
pub(crate) struct Encoder {
    resource: Resource,
    temporality: AggregationTemporality,
    /// The start of the process or, with delta temporality, the time of the previous snapshot.
    start_ns: u64,
    /// The totals of the previous snapshot. Only delta temporality needs them.
    previous: HashMap<SeriesKey, Value>,
}

impl Encoder {
    pub(crate) fn new(resource: &opentelemetry_sdk::Resource, delta: bool, start_ns: u64) -> Self {
        let attributes = resource.iter().map(KeyValue::from).collect();
        let temporality =
            if delta { AggregationTemporality::Delta } else { AggregationTemporality::Cumulative };
        let resource = Resource { attributes, ..Resource::default() };
        Self { resource, temporality, start_ns, previous: HashMap::new() }
    }

    pub(crate) fn encode(
        &mut self,
        snapshot: Vec<(Metric, Vec<Point>)>,
        now_ns: u64,
    ) -> Vec<ExportMetricsServiceRequest> {
        let is_delta = self.temporality == AggregationTemporality::Delta;
        let previous = mem::take(&mut self.previous);
        let mut requests = Vec::new();
        let mut metrics = Vec::<wire::Metric>::new();
        let mut bytes = 0;
        for (metric, points) in snapshot {
            for mut point in points {
                if is_delta && metric.kind != Kind::Gauge {
                    let key = (metric.name, point.labels.clone());
                    let change = previous.get(&key).and_then(|old| increase(old, &point.value));
                    self.previous.insert(key, point.value.clone());
                    point.value = change.unwrap_or(point.value);
                }
                if bytes >= REQUEST_BYTES {
                    requests.push(self.request(mem::take(&mut metrics)));
                    bytes = 0;
                }
                if metrics.last().is_none_or(|last| last.name != metric.name) {
                    metrics.push(self.empty(&metric));
                }
                if let Some(data) = metrics.last_mut().and_then(|last| last.data.as_mut()) {
                    bytes += self.append(data, &metric, point, now_ns);
                }
            }
        }
        requests.push(self.request(metrics));
        if is_delta {
            self.start_ns = now_ns;
        }
        requests
    }

    /// A metric without data points.
    fn empty(&self, metric: &Metric) -> wire::Metric {
        let aggregation_temporality = self.temporality.into();
        let data = match metric.kind {
            Kind::Gauge => Data::Gauge(wire::Gauge::default()),
            Kind::Counter => Data::Sum(wire::Sum {
                data_points: Vec::new(),
                aggregation_temporality,
                is_monotonic: true,
            }),
            Kind::Histogram(_) => Data::Histogram(wire::Histogram {
                data_points: Vec::new(),
                aggregation_temporality,
            }),
        };
        // OTLP uses the UCUM codes.
        let unit = match metric.unit {
            Unit::None => "",
            Unit::Bytes => "By",
            Unit::Milliseconds => "ms",
            Unit::Microseconds => "us",
            Unit::Seconds => "s",
        };
        wire::Metric {
            name: metric.name.to_owned(),
            description: metric.help.to_owned(),
            unit: unit.to_owned(),
            metadata: Vec::new(),
            data: Some(data),
        }
    }

    /// Appends a data point and returns its encoded size.
    fn append(&self, data: &mut Data, metric: &Metric, point: Point, now_ns: u64) -> usize {
        let attribute = |(key, text)| {
            let value = Some(AnyValue { value: Some(any_value::Value::StringValue(text)) });
            KeyValue { key, value, ..KeyValue::default() }
        };
        let attributes = point.labels.into_iter().map(attribute).collect();
        let start_time_unix_nano = self.start_ns;
        let time_unix_nano = now_ns;
        let (points, number) = match (data, point.value) {
            (Data::Histogram(histogram), Value::Buckets { counts, sum }) => {
                let point = HistogramDataPoint {
                    attributes,
                    start_time_unix_nano,
                    time_unix_nano,
                    count: counts.iter().sum(),
                    sum: Some(sum as f64),
                    bucket_counts: counts,
                    explicit_bounds: metric.bounds().iter().map(|bound| *bound as f64).collect(),
                    ..HistogramDataPoint::default()
                };
                let bytes = point.encoded_len();
                histogram.data_points.push(point);
                return bytes;
            }
            (Data::Gauge(gauge), value) => (&mut gauge.data_points, value),
            (Data::Sum(sum), value) => (&mut sum.data_points, value),
            _ => return 0,
        };
        let value = match number {
            Value::Integer(value) => Some(Number::AsInt(value)),
            Value::Float(value) => Some(Number::AsDouble(value)),
            Value::Buckets { .. } => None,
        };
        let empty = NumberDataPoint::default();
        let point =
            NumberDataPoint { attributes, start_time_unix_nano, time_unix_nano, value, ..empty };
        let bytes = point.encoded_len();
        points.push(point);
        bytes
    }

    fn request(&self, metrics: Vec<wire::Metric>) -> ExportMetricsServiceRequest {
        let scope = Some(InstrumentationScope {
            name: "ferromq".to_owned(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            ..InstrumentationScope::default()
        });
        let resource_metrics = vec![wire::ResourceMetrics {
            resource: Some(self.resource.clone()),
            scope_metrics: vec![wire::ScopeMetrics { scope, metrics, schema_url: String::new() }],
            schema_url: String::new(),
        }];
        ExportMetricsServiceRequest { resource_metrics }
    }
}

/// The difference between two totals. `None` if the total has restarted from zero, for example because a
/// topic was deleted and created again.
fn increase(old: &Value, new: &Value) -> Option<Value> {
    match (old, new) {
        (Value::Integer(old), Value::Integer(new)) if new >= old => Some(Value::Integer(new - old)),
        (Value::Float(old), Value::Float(new)) if new >= old => Some(Value::Float(new - old)),
        (Value::Buckets { counts: old, sum: old_sum }, Value::Buckets { counts, sum }) => {
            let counts = counts.iter().zip(old).map(|(new, old)| new.checked_sub(*old));
            let counts = counts.collect::<Option<_>>()?;
            Some(Value::Buckets { counts, sum: sum.checked_sub(*old_sum)? })
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SENT: Metric = Metric::counter("sent", "");
    const LAG: Metric = Metric::gauge("lag", "");
    const SIZE: Metric = Metric::histogram("size", &[10], "");

    fn encoder(delta: bool) -> Encoder {
        Encoder::new(&opentelemetry_sdk::Resource::builder_empty().build(), delta, 1)
    }

    /// Encodes `total` as a counter, a gauge and a histogram. Returns the three values and the start time.
    fn export(encoder: &mut Encoder, total: u64, now_ns: u64) -> (Vec<u64>, u64) {
        let one = |value| vec![Point { labels: Vec::new(), value }];
        let snapshot = vec![
            (SENT, one(Value::Integer(total.cast_signed()))),
            (LAG, one(Value::Integer(total.cast_signed()))),
            (SIZE, one(Value::Buckets { counts: vec![0, total], sum: 20 * total })),
        ];
        let mut request = encoder.encode(snapshot, now_ns).remove(0);
        let mut values = Vec::new();
        let mut start_ns = 0;
        for metric in request.resource_metrics.remove(0).scope_metrics.remove(0).metrics {
            match metric.data.unwrap() {
                Data::Sum(wire::Sum { data_points, .. })
                | Data::Gauge(wire::Gauge { data_points }) => {
                    let Some(Number::AsInt(value)) = data_points[0].value else { panic!() };
                    values.push(value.cast_unsigned());
                }
                Data::Histogram(wire::Histogram { data_points, .. }) => {
                    assert_eq!(data_points[0].sum, Some(20.0 * data_points[0].count as f64));
                    values.push(data_points[0].bucket_counts[1]);
                    start_ns = data_points[0].start_time_unix_nano;
                }
                other => panic!("{other:?}"),
            }
        }
        (values, start_ns)
    }

    #[test]
    fn delta_temporality_reports_the_increase_since_the_previous_export() {
        let mut cumulative = encoder(false);
        let mut delta = encoder(true);
        // The last total has restarted from zero.
        for (total, now_ns, change, start_ns) in [(5, 10, 5, 1), (8, 20, 3, 10), (2, 30, 2, 20)] {
            assert_eq!(export(&mut cumulative, total, now_ns), (vec![total; 3], 1));
            assert_eq!(export(&mut delta, total, now_ns), (vec![change, total, change], start_ns));
        }
    }

    #[test]
    fn many_series_are_split_into_requests_below_4_mib() {
        let point = |topic: usize| {
            let mut labels = vec![("a".to_owned(), String::new()); 8];
            labels.push(("topic".to_owned(), topic.to_string()));
            Point { labels, value: Value::Integer(1) }
        };
        let requests = encoder(false).encode(vec![(SENT, (0..50_000).map(point).collect())], 2);
        assert!(requests.iter().map(|request| request.encoded_len()).sum::<usize>() > 4 << 20);
        assert!(serde_json::to_vec(&requests[0]).unwrap().len() < 4 << 20);
        let mut points = 0;
        for request in &requests {
            assert!(request.encoded_len() < 4 << 20);
            let metric = &request.resource_metrics[0].scope_metrics[0].metrics[0];
            let Some(Data::Sum(sum)) = &metric.data else { panic!("{metric:?}") };
            points += sum.data_points.len();
        }
        assert_eq!(points, 50_000);
    }
}
