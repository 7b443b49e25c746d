//! OTLP's `MetricsService`, to which gRPC clients export their metrics if `metricCollectorMode` is `proxy`.

use std::sync::Arc;

use opentelemetry_proto::tonic::collector::metrics::v1::metrics_service_server::MetricsService;
pub(crate) use opentelemetry_proto::tonic::collector::metrics::v1::metrics_service_server::MetricsServiceServer;
use opentelemetry_proto::tonic::collector::metrics::v1::{
    ExportMetricsPartialSuccess, ExportMetricsServiceRequest, ExportMetricsServiceResponse,
};
use remoting::clock;
use tonic::{Request, Response, Status};

use super::SERIES_MAX;
use crate::proxy::Proxy;

pub(crate) const PATH: &str = "/opentelemetry.proto.collector.metrics.v1.MetricsService/Export";

/// Serves [`MetricsService`]. The listener authenticates the caller.
#[derive(Debug)]
pub(crate) struct MetricsReceiver(pub(crate) Arc<Proxy>);

#[tonic::async_trait]
impl MetricsService for MetricsReceiver {
    async fn export(
        &self,
        request: Request<ExportMetricsServiceRequest>,
    ) -> Result<Response<ExportMetricsServiceResponse>, Status> {
        let (metadata, _, export) = request.into_parts();
        let client_id = metadata.get("x-mq-client-id").and_then(|id| id.to_str().ok());
        let series = &self.0.client_metrics;
        let client_id = client_id.unwrap_or_default();
        let rejected = series.record(export.resource_metrics, client_id, clock::instant());
        let partial_success = (rejected > 0).then(|| ExportMetricsPartialSuccess {
            rejected_data_points: rejected,
            error_message: format!(
                "the proxy keeps only the metrics of RocketMQ's clients, and at most {SERIES_MAX} series"
            ),
        });
        Ok(Response::new(ExportMetricsServiceResponse { partial_success }))
    }
}
