//! gRPC clients learn where to export their metrics, and the proxy serves the metrics that it receives.

use std::time::Duration;

use auth::Credentials;
use opentelemetry_proto::tonic::collector::metrics::v1::ExportMetricsServiceRequest;
use opentelemetry_proto::tonic::collector::metrics::v1::metrics_service_client::MetricsServiceClient;
use opentelemetry_proto::tonic::common::v1::{AnyValue, KeyValue, any_value};
use opentelemetry_proto::tonic::metrics::v1 as otlp;
use protocol::grpc::{ClientType, Language, Settings, Ua};
use proxy::config::Config;
use proxy_gateway::config::Collector;
use proxy_gateway::grpc::query_route::endpoints_of;
use tonic::transport::Channel;

use crate::common::*;

fn config(collector: Collector) -> Config {
    with_gateway(proxy_gateway::Config { collector, ..Default::default() })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_settings_name_the_collector() {
    let dialled = endpoints_of("mq.example", 8081);
    let external = Collector::External { host: "otel.example".to_owned(), port: 4317 };
    for (collector, language, expected) in [
        (Collector::Off, Language::Java, None),
        (Collector::Proxy, Language::Java, Some(dialled.clone())),
        (Collector::Proxy, Language::Golang, Some(dialled.clone())),
        (external, Language::Golang, Some(endpoints_of("otel.example", 4317))),
    ] {
        let stage = Stage::with(Way::Inside, config(collector)).await;
        let settings = Settings {
            access_point: Some(dialled.clone()),
            user_agent: Some(Ua { language: language.into(), ..Ua::default() }),
            ..consumer("g", ClientType::PushConsumer)
        };
        let metric = stage.describe(settings).await.metric.unwrap();
        assert_eq!((metric.on, metric.endpoints), (expected.is_some(), expected));
        stage.end().await;
    }
}

/// Exports one value of a gauge.
async fn export(stage: &Stage, caller: &Caller) -> Result<(), tonic::Code> {
    let value = Some(AnyValue { value: Some(any_value::Value::StringValue("t".to_owned())) });
    let point = otlp::NumberDataPoint {
        attributes: vec![KeyValue { key: "topic".to_owned(), value, ..Default::default() }],
        value: Some(otlp::number_data_point::Value::AsDouble(12.0)),
        ..Default::default()
    };
    let metric = otlp::Metric {
        name: "rocketmq_consumer_cached_messages".to_owned(),
        data: Some(otlp::metric::Data::Gauge(otlp::Gauge { data_points: vec![point] })),
        ..Default::default()
    };
    let scope_metrics = vec![otlp::ScopeMetrics { metrics: vec![metric], ..Default::default() }];
    let resource_metrics = vec![otlp::ResourceMetrics { scope_metrics, ..Default::default() }];
    let request = caller.request(ExportMetricsServiceRequest { resource_metrics }, None);
    let endpoint = Channel::from_shared(format!("http://{}", stage.proxy.addresses[0])).unwrap();
    let mut client = MetricsServiceClient::new(endpoint.connect().await.unwrap());
    let response = client.export(request).await.map_err(|status| status.code())?;
    assert_eq!(response.into_inner().partial_success, None);
    Ok(())
}

fn page(stage: &Stage) -> String {
    let registry = telemetry::Registry::new(100);
    let metrics = stage.proxy.metrics.clone();
    registry.add(metrics.labels(), move |page| metrics.write(page));
    registry.text(|| Duration::ZERO)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_export_of_an_authenticated_client_is_served_with_the_proxys_labels() {
    let admin = Credentials::new("admin", "a secret of the test");
    let mut config = config(Collector::Proxy);
    config.metrics.labels = [("zone".to_owned(), "north".to_owned())].into();
    let stage = Stage::guarded_with(Way::Inside, config, &admin).await;
    let mut caller = stage.caller("app@1").await;
    assert_eq!(export(&stage, &caller).await, Err(tonic::Code::Unauthenticated));
    assert!(!page(&stage).contains("app@1"));
    caller.user = Some(admin);
    assert_eq!(export(&stage, &caller).await, Ok(()));
    let page = page(&stage);
    let start = r#"rocketmq_consumer_cached_messages{client_id="app@1",topic="t",cluster="#;
    let line = page.lines().find(|line| line.starts_with(start));
    assert!(line.is_some_and(|line| line.ends_with(r#"zone="north"} 12"#)), "{page}");
    stage.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn exports_are_refused_by_default() {
    let stage = Stage::new(Way::Inside).await;
    assert_eq!(export(&stage, &stage).await, Err(tonic::Code::Unimplemented));
    stage.end().await;
}
