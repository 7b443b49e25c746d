//! The `MetricsService` of OpenCensus, to which the Go and C++ clients export their metrics if `metricCollectorMode` is
//! `proxy`. The messages here have only the fields that the proxy reads.

use std::sync::Arc;

use futures_util::StreamExt as _;
use futures_util::stream::{self, BoxStream};
use opentelemetry_proto::tonic::common::v1::{AnyValue, KeyValue, any_value};
use opentelemetry_proto::tonic::metrics::v1 as otlp;
use remoting::clock;
use tonic::{Request, Response, Status, Streaming};

use crate::proxy::Proxy;

pub(crate) const PATH: &str = "/opencensus.proto.agent.metrics.v1.MetricsService/Export";

#[derive(Clone, prost::Message)]
pub(crate) struct Export {
    #[prost(message, repeated, tag = "2")]
    metrics: Vec<Metric>,
}

#[derive(Clone, prost::Message)]
struct Metric {
    #[prost(message, optional, tag = "1")]
    descriptor: Option<Descriptor>,
    #[prost(message, repeated, tag = "2")]
    series: Vec<Series>,
}

#[derive(Clone, prost::Message)]
struct Descriptor {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(message, repeated, tag = "5")]
    label_keys: Vec<Label>,
}

/// The key or the value of a label.
#[derive(Clone, prost::Message)]
struct Label {
    #[prost(string, tag = "1")]
    text: String,
}

#[derive(Clone, prost::Message)]
struct Series {
    #[prost(message, repeated, tag = "2")]
    label_values: Vec<Label>,
    #[prost(message, repeated, tag = "3")]
    points: Vec<Point>,
}

#[derive(Clone, prost::Message)]
struct Point {
    #[prost(int64, optional, tag = "2")]
    integer: Option<i64>,
    #[prost(double, optional, tag = "3")]
    float: Option<f64>,
    #[prost(message, optional, tag = "4")]
    distribution: Option<Distribution>,
}

#[derive(Clone, prost::Message)]
struct Distribution {
    #[prost(double, tag = "2")]
    sum: f64,
    #[prost(message, optional, tag = "4")]
    options: Option<BucketOptions>,
    #[prost(message, repeated, tag = "5")]
    buckets: Vec<Bucket>,
}

#[derive(Clone, prost::Message)]
struct BucketOptions {
    #[prost(message, optional, tag = "1")]
    explicit: Option<Bounds>,
}

#[derive(Clone, prost::Message)]
struct Bounds {
    #[prost(double, repeated, tag = "1")]
    bounds: Vec<f64>,
}

#[derive(Clone, prost::Message)]
struct Bucket {
    #[prost(uint64, tag = "1")]
    count: u64,
}

/// Records the exports of one client until its stream ends or the proxy stops. The response has no messages.
pub(crate) fn export(
    proxy: Arc<Proxy>,
    request: Request<Streaming<Export>>,
) -> Response<BoxStream<'static, Result<(), Status>>> {
    let (metadata, _, mut exports) = request.into_parts();
    let receiving = async move {
        let client_id = metadata.get("x-mq-client-id").and_then(|id| id.to_str().ok());
        while let Some(received) = proxy.gateway.ending.run_until_cancelled(exports.message()).await
        {
            let Some(export) = received? else { break };
            let series = &proxy.client_metrics;
            let client_id = client_id.unwrap_or_default();
            series.record(to_otlp(export), client_id, clock::instant());
        }
        Ok(())
    };
    let failure = stream::once(receiving).filter(|result| std::future::ready(result.is_err()));
    Response::new(failure.boxed())
}

fn to_otlp(export: Export) -> Vec<otlp::ResourceMetrics> {
    let mut metrics = Vec::new();
    for Metric { descriptor, series } in export.metrics {
        let Descriptor { name, label_keys } = descriptor.unwrap_or_default();
        // Each series gets a copy of the name and the keys, so long ones would multiply the size of the request.
        let short = |text: &str| if text.len() <= 64 { text.to_owned() } else { String::new() };
        for Series { label_values, mut points } in series {
            let attributes = label_keys.iter().zip(label_values).map(|(key, value)| KeyValue {
                key: short(&key.text),
                value: Some(AnyValue { value: Some(any_value::Value::StringValue(value.text)) }),
                ..Default::default()
            });
            let Some(newest) = points.pop() else { continue };
            let data = Some(data(newest, attributes.collect()));
            metrics.push(otlp::Metric { name: short(&name), data, ..Default::default() });
        }
    }
    let scope_metrics = vec![otlp::ScopeMetrics { metrics, ..Default::default() }];
    vec![otlp::ResourceMetrics { scope_metrics, ..Default::default() }]
}

fn data(point: Point, attributes: Vec<KeyValue>) -> otlp::metric::Data {
    let Some(Distribution { sum, options, buckets }) = point.distribution else {
        use otlp::number_data_point::Value;
        let value = point.integer.map(Value::AsInt).or_else(|| point.float.map(Value::AsDouble));
        let data_points = vec![otlp::NumberDataPoint { attributes, value, ..Default::default() }];
        return otlp::metric::Data::Gauge(otlp::Gauge { data_points });
    };
    let point = otlp::HistogramDataPoint {
        attributes,
        sum: Some(sum),
        explicit_bounds: options.and_then(|it| it.explicit).unwrap_or_default().bounds,
        bucket_counts: buckets.iter().map(|bucket| bucket.count).collect(),
        ..Default::default()
    };
    otlp::metric::Data::Histogram(otlp::Histogram {
        data_points: vec![point],
        aggregation_temporality: otlp::AggregationTemporality::Cumulative.into(),
    })
}

#[cfg(test)]
mod tests {
    use prost::Message as _;

    use super::*;

    /// Recorded from the Go client 5.1.4 after three sends.
    const RECORDED: &str = "\
        1294020a5b0a17726f636b65746d715f73656e645f636f73745f74696d65120f5075626c697368206c6174656e63791a026d\
        7320062a0b0a09636c69656e745f69642a130a11696e766f636174696f6e5f7374617475732a070a05746f70696312b4010a\
        0a08efe0c0d90610e9b70312190a15766d4031343937304030406870673877763178366b1001120b0a077375636365737310\
        0112050a017410011a770a0b08abe1c0d90610948e8e0222680803110000000000002040195655555555552940223c0a3a0a\
        38000000000000f03f0000000000001440000000000000244000000000000034400000000000004940000000000000694000\
        00000000407f402a0208012a0208012a0208012a002a002a002a002a00";

    #[test]
    fn an_export_of_the_go_client_keeps_its_labels_and_buckets() {
        let bytes = const_hex::decode(RECORDED).unwrap();
        let metric =
            to_otlp(Export::decode(&bytes[..]).unwrap())[0].scope_metrics[0].metrics[0].clone();
        assert_eq!(metric.name, "rocketmq_send_cost_time");
        let Some(otlp::metric::Data::Histogram(data)) = metric.data else { panic!("no histogram") };
        let point = &data.data_points[0];
        assert_eq!(point.sum, Some(8.0));
        assert_eq!(point.explicit_bounds, [1.0, 5.0, 10.0, 20.0, 50.0, 200.0, 500.0]);
        assert_eq!(point.bucket_counts, [1, 1, 1, 0, 0, 0, 0, 0]);
        let topic = &point.attributes[2];
        assert_eq!(topic.key, "topic");
        let value = topic.value.clone().unwrap().value;
        assert_eq!(value, Some(any_value::Value::StringValue("t".to_owned())));
    }
}
