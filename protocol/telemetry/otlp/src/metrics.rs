//! Sends the registry's metrics periodically, with the retry rules of the OTLP specification.
//!
//! Metrics do not pass through `opentelemetry_sdk`. The roles keep their own histograms, and the SDK can
//! neither observe a histogram nor accept finished data points. This module therefore sends the messages of
//! `opentelemetry-proto` itself.

use std::error::Error;
use std::io::Write as _;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use flate2::write::GzEncoder;
use http::HeaderValue;
use http::header::{CONTENT_ENCODING, CONTENT_TYPE, RETRY_AFTER};
use opentelemetry_http::{Bytes, HttpClient as _};
use opentelemetry_otlp::Protocol;
use opentelemetry_proto::tonic::collector::metrics::v1::metrics_service_client::MetricsServiceClient;
use opentelemetry_proto::tonic::collector::metrics::v1::{
    ExportMetricsPartialSuccess as PartialSuccess, ExportMetricsServiceRequest as Request,
    ExportMetricsServiceResponse as Response,
};
use opentelemetry_sdk::Resource;
use prost::Message as _;
use telemetry::Registry;
use tokio::sync::oneshot;
use tokio::task::{JoinHandle, spawn_blocking};
use tokio::time::{MissedTickBehavior, sleep, timeout};
use tonic::Code;
use tonic::codec::CompressionEncoding;
use tonic::metadata::MetadataMap;
use tonic::transport::Channel;
use tonic_types::StatusExt as _;
use tracing::{info, warn};

use crate::config::{Collector, MetricsConfig};
use crate::encode::Encoder;
use crate::transport::Transport;

/// The same backoff as `opentelemetry-otlp` uses for spans.
const BACKOFF_MIN: Duration = Duration::from_millis(100);
const BACKOFF_MAX: Duration = Duration::from_millis(1600);
/// The number of characters that are logged of a message from the collector.
const MESSAGE_CHARS_MAX: usize = 300;

struct Sender {
    config: MetricsConfig,
    transport: Transport,
}

struct SendError {
    message: String,
    /// The delay that the collector requires before a retry. `None` if the request must not be retried.
    retry_after: Option<Duration>,
}

/// Starts the export task. Dropping the returned sender makes the task export once more and finish.
pub(crate) fn start(
    config: &MetricsConfig,
    resource: &Resource,
    registry: Arc<Registry>,
    now_ns: fn() -> u64,
) -> Result<(oneshot::Sender<()>, JoinHandle<()>)> {
    let sender = Sender { config: config.clone(), transport: Transport::new(&config.collector)? };
    let mut encoder = Encoder::new(resource, config.delta, now_ns());
    let (stop, mut stopped) = oneshot::channel();
    info!(endpoint = config.collector.endpoint.host(), "exporting metrics to a collector");
    let task = tokio::spawn(async move {
        let mut interval = tokio::time::interval(sender.config.interval);
        interval.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut is_last = false;
        let mut failing = false;
        while !is_last {
            is_last = tokio::select! {
                biased;
                _ = &mut stopped => true,
                _ = interval.tick() => false,
            };
            // Reading and encoding are slow with many series.
            let registry = registry.clone();
            let Ok(snapshot) = spawn_blocking(move || registry.points()).await else { continue };
            let encoding = spawn_blocking(move || (encoder.encode(snapshot, now_ns()), encoder));
            let Ok((requests, returned)) = encoding.await else { return };
            encoder = returned;
            let result =
                timeout(sender.config.export_timeout, Box::pin(sender.export(requests))).await;
            let error =
                result.unwrap_or_else(|_| Some("OTEL_METRIC_EXPORT_TIMEOUT expired".into()));
            // An outage is logged once when it begins and once when it ends.
            match (std::mem::replace(&mut failing, error.is_some()), error) {
                (false, Some(error)) => warn!(error, "cannot export metrics"),
                (true, None) => info!("the collector accepts metrics again"),
                _ => {}
            }
        }
    });
    Ok((stop, task))
}

impl Sender {
    /// Sends the requests of one snapshot. Returns the last error, if there was one.
    async fn export(&self, requests: Vec<Request>) -> Option<String> {
        let mut error = None;
        let mut rejected_data_points = 0_i64;
        let mut reason = String::new();
        for request in &requests {
            match self.send_with_retries(request).await {
                Ok(partial) => {
                    let count = partial.rejected_data_points;
                    rejected_data_points = rejected_data_points.saturating_add(count);
                    if !partial.error_message.is_empty() {
                        reason = shorten(&partial.error_message);
                    }
                }
                Err(SendError { message, retry_after }) => {
                    error = Some(message);
                    // An unavailable collector would fail the remaining requests too.
                    if retry_after.is_some() {
                        break;
                    }
                }
            }
        }
        if rejected_data_points > 0 || !reason.is_empty() {
            warn!(
                rejected_data_points,
                reason, "the collector reported a partial success for metrics"
            );
        }
        error
    }

    async fn send_with_retries(&self, request: &Request) -> Result<PartialSuccess, SendError> {
        let collector = &self.config.collector;
        let mut message = "the request timed out".to_owned();
        let attempts = async {
            let mut backoff = BACKOFF_MIN;
            loop {
                let result = match &self.transport {
                    Transport::Http(client) => send_http(client, collector, request).await,
                    Transport::Grpc(channel) => send_grpc(channel, collector, request).await,
                };
                let Err(SendError { message: cause, retry_after: Some(delay) }) = result else {
                    return result;
                };
                message = cause;
                sleep(delay.max(backoff)).await;
                backoff = BACKOFF_MAX.min(backoff * 2);
            }
        };
        let result = timeout(collector.timeout, attempts).await;
        result.unwrap_or(Err(SendError { message, retry_after: Some(Duration::ZERO) }))
    }
}

async fn send_http(
    client: &reqwest::Client,
    collector: &Collector,
    request: &Request,
) -> Result<PartialSuccess, SendError> {
    let request = http_request(collector, request)
        .map_err(|error| SendError { message: error.to_string(), retry_after: None })?;
    let response = client.send_bytes(request).await.map_err(|error| SendError {
        message: root_cause(&*error),
        retry_after: Some(Duration::ZERO),
    })?;
    let status = response.status();
    if !status.is_success() {
        let seconds =
            response.headers().get(RETRY_AFTER).and_then(|it| it.to_str().ok()?.parse().ok());
        let retry_after = matches!(status.as_u16(), 429 | 502 | 503 | 504)
            .then(|| Duration::from_secs(seconds.unwrap_or(0)));
        let body = shorten(&String::from_utf8_lossy(response.body()));
        return Err(SendError { message: format!("HTTP status {status}: {body}"), retry_after });
    }
    let partial = if collector.protocol == Protocol::HttpJson {
        partial_success_of_json(response.body())
    } else {
        Response::decode(response.into_body()).ok().and_then(|response| response.partial_success)
    };
    Ok(partial.unwrap_or_default())
}

fn http_request(collector: &Collector, request: &Request) -> Result<http::Request<Bytes>> {
    let (content_type, mut body) = match collector.protocol {
        Protocol::HttpJson => {
            // `opentelemetry-proto` writes unset fields of histograms as null, which the Collector rejects.
            // The pattern cannot occur inside a JSON string, where quotes are escaped.
            let json = serde_json::to_string(request)?.replace(r#","min":null,"max":null"#, "");
            ("application/json", json.into_bytes())
        }
        _ => ("application/x-protobuf", request.encode_to_vec()),
    };
    let mut headers = collector.headers.clone();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    if collector.gzip {
        let mut encoder = GzEncoder::new(Vec::new(), flate2::Compression::fast());
        encoder.write_all(&body)?;
        body = encoder.finish()?;
        headers.insert(CONTENT_ENCODING, HeaderValue::from_static("gzip"));
    }
    let mut request = http::Request::post(&collector.endpoint).body(body.into())?;
    *request.headers_mut() = headers;
    Ok(request)
}

/// OTLP's JSON encodes the count as a string, which the type in `opentelemetry-proto` does not accept.
fn partial_success_of_json(body: &[u8]) -> Option<PartialSuccess> {
    let response: serde_json::Value = serde_json::from_slice(body).ok()?;
    let partial = &response["partialSuccess"];
    let count = &partial["rejectedDataPoints"];
    Some(PartialSuccess {
        rejected_data_points: count.as_i64().or_else(|| count.as_str()?.parse().ok()).unwrap_or(0),
        error_message: partial["errorMessage"].as_str().unwrap_or_default().to_owned(),
    })
}

async fn send_grpc(
    channel: &Channel,
    collector: &Collector,
    request: &Request,
) -> Result<PartialSuccess, SendError> {
    let mut client = MetricsServiceClient::new(channel.clone());
    if collector.gzip {
        let gzip = CompressionEncoding::Gzip;
        client = client.send_compressed(gzip).accept_compressed(gzip);
    }
    let mut request = tonic::Request::new(request.clone());
    *request.metadata_mut() = MetadataMap::from_headers(collector.headers.clone());
    let status = match client.export(request).await {
        Ok(response) => return Ok(response.into_inner().partial_success.unwrap_or_default()),
        Err(status) => status,
    };
    let delay = status.get_details_retry_info().and_then(|info| info.retry_delay);
    let retry_after = match status.code() {
        Code::ResourceExhausted => delay,
        Code::Cancelled
        | Code::DeadlineExceeded
        | Code::Aborted
        | Code::OutOfRange
        | Code::Unavailable
        | Code::DataLoss => Some(delay.unwrap_or_default()),
        _ => None,
    };
    let cause = status.source().map_or_else(|| shorten(status.message()), root_cause);
    Err(SendError { message: format!("gRPC status {:?}: {cause}", status.code()), retry_after })
}

/// The innermost error, such as "Connection refused". The outer errors repeat the URL, which may hold a token.
fn root_cause(error: &(dyn Error + 'static)) -> String {
    error.source().map_or_else(|| error.to_string(), root_cause)
}

fn shorten(message: &str) -> String {
    message.chars().take(MESSAGE_CHARS_MAX).collect()
}
