//! Sends metrics and spans to a collector of OpenTelemetry, over HTTP or gRPC.

use std::collections::BTreeMap;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use http::header::{CONTENT_TYPE, HOST, HeaderName, HeaderValue, TE};
use http::{Method, Request, Response, Uri};
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::body::{Bytes, Incoming};
use hyper::client::conn::{http1, http2};
use hyper_util::rt::{TokioExecutor, TokioIo};
use percent_encoding::percent_decode_str;
use rustls::pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tracing::{info, warn};

use crate::{Registry, Tracer, otlp};

/// How often spans are sent, if there are any.
const SPANS_PERIOD: Duration = Duration::from_secs(5);
/// What is read of an answer.
const ANSWER_BYTES_MAX: usize = 64 * 1024;

/// How a collector is spoken to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Protocol {
    /// `http/protobuf`
    Http,
    Grpc,
}

/// Where a collector is, and what it is sent; the words of OpenTelemetry's environment variables.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Target {
    pub endpoint: Uri,
    pub protocol: Protocol,
    pub headers: Vec<(HeaderName, HeaderValue)>,
    /// The attributes by which a collector tells this process from others.
    pub resource: Vec<(String, String)>,
    pub timeout: Duration,
    pub metrics_period: Duration,
    pub metrics: bool,
    pub traces: bool,
}

/// A value that cannot be used.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("`{name}` cannot be `{value}`: {expected}")]
pub struct Unusable {
    pub name: &'static str,
    pub value: String,
    pub expected: &'static str,
}

#[derive(Debug, Clone, Copy)]
enum Signal {
    Metrics,
    Traces,
}

impl Target {
    /// What the variables `OTEL_…` say; nothing is sent unless `OTEL_EXPORTER_OTLP_ENDPOINT` is set.
    pub fn from_env(read: impl Fn(&str) -> Option<String>) -> Result<Option<Self>, Unusable> {
        const ENDPOINT: &str = "OTEL_EXPORTER_OTLP_ENDPOINT";
        let value = |name| read(name).filter(|value| !value.trim().is_empty());
        let Some(endpoint) = value(ENDPOINT) else { return Ok(None) };
        let unusable = |name, value: &str, expected| Unusable {
            name,
            // It may hold a password.
            value: value.chars().take(20).collect(),
            expected,
        };
        let parsed = endpoint.parse::<Uri>().ok().filter(|uri| {
            matches!(uri.scheme_str(), Some("http" | "https")) && uri.host().is_some()
        });
        let expected = "it is an address like http://127.0.0.1:4318";
        let endpoint = parsed.ok_or_else(|| unusable(ENDPOINT, &endpoint, expected))?;
        const PROTOCOL: &str = "OTEL_EXPORTER_OTLP_PROTOCOL";
        let protocol = match value(PROTOCOL).as_deref() {
            None | Some("http/protobuf") => Protocol::Http,
            Some("grpc") => Protocol::Grpc,
            Some(other) => {
                return Err(unusable(PROTOCOL, other, "it is http/protobuf or grpc"));
            }
        };
        let millis = |name, default: u64| match value(name) {
            None => Ok(Duration::from_millis(default)),
            Some(text) => {
                let millis = text.trim().parse().ok().filter(|millis| *millis > 0);
                let expected = "it is a number of milliseconds above 0";
                millis.map(Duration::from_millis).ok_or_else(|| unusable(name, &text, expected))
            }
        };
        const HEADERS: &str = "OTEL_EXPORTER_OTLP_HEADERS";
        let headers = headers(&value(HEADERS).unwrap_or_default())
            .ok_or_else(|| unusable(HEADERS, "…", "it is a list like name=value,name=value"))?;
        Ok(Some(Self {
            endpoint,
            protocol,
            headers,
            resource: resource(
                &value("OTEL_RESOURCE_ATTRIBUTES").unwrap_or_default(),
                value("OTEL_SERVICE_NAME"),
            ),
            timeout: millis("OTEL_EXPORTER_OTLP_TIMEOUT", 10_000)?,
            metrics_period: millis("OTEL_METRIC_EXPORT_INTERVAL", 60_000)?,
            metrics: value("OTEL_METRICS_EXPORTER").as_deref() != Some("none"),
            traces: value("OTEL_TRACES_EXPORTER").as_deref() != Some("none"),
        }))
    }

    fn uri(&self, signal: Signal) -> Uri {
        let path = match (self.protocol, signal) {
            (Protocol::Http, Signal::Metrics) => "/v1/metrics",
            (Protocol::Http, Signal::Traces) => "/v1/traces",
            (Protocol::Grpc, Signal::Metrics) => {
                "/opentelemetry.proto.collector.metrics.v1.MetricsService/Export"
            }
            (Protocol::Grpc, Signal::Traces) => {
                "/opentelemetry.proto.collector.trace.v1.TraceService/Export"
            }
        };
        let mut parts = self.endpoint.clone().into_parts();
        // A collector behind a path of its own keeps it, but gRPC knows none.
        let base = match self.protocol {
            Protocol::Http => self.endpoint.path().trim_end_matches('/'),
            Protocol::Grpc => "",
        };
        parts.path_and_query = format!("{base}{path}").parse().ok();
        Uri::from_parts(parts).unwrap_or_else(|_| self.endpoint.clone())
    }

    /// Sends one request on a connection of its own; the error says what the collector has against it.
    async fn send(&self, signal: Signal, message: Vec<u8>) -> io::Result<()> {
        let uri = self.uri(signal);
        let host = uri.host().unwrap_or_default().trim_matches(['[', ']']).to_owned();
        let encrypted = uri.scheme_str() == Some("https");
        let port = uri.port_u16().unwrap_or(if encrypted { 443 } else { 80 });
        let stream = TcpStream::connect((host.as_str(), port)).await?;
        if !encrypted {
            return self.send_on(stream, uri, message).await;
        }
        let name = ServerName::try_from(host).map_err(io::Error::other)?;
        let stream = TlsConnector::from(tls(self.protocol)?).connect(name, stream).await?;
        Box::pin(self.send_on(stream, uri, message)).await
    }

    async fn send_on(
        &self,
        stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
        uri: Uri,
        message: Vec<u8>,
    ) -> io::Result<()> {
        let stream = TokioIo::new(stream);
        let mut request = Request::new(Full::new(Bytes::new()));
        *request.method_mut() = Method::POST;
        let authority = uri.authority().map(|it| it.as_str().to_owned()).unwrap_or_default();
        *request.uri_mut() = uri;
        for (name, value) in &self.headers {
            request.headers_mut().insert(name, value.clone());
        }
        let kind = match self.protocol {
            Protocol::Http => "application/x-protobuf",
            Protocol::Grpc => "application/grpc",
        };
        request.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(kind));
        let response = match self.protocol {
            Protocol::Http => {
                let host = HeaderValue::from_str(&authority).map_err(io::Error::other)?;
                request.headers_mut().insert(HOST, host);
                // The path alone: this is no proxy.
                let path = request.uri().path().parse().map_err(io::Error::other)?;
                *request.uri_mut() = path;
                *request.body_mut() = Full::new(message.into());
                let (mut sender, connection) =
                    http1::handshake(stream).await.map_err(io::Error::other)?;
                tokio::spawn(connection);
                sender.send_request(request).await
            }
            Protocol::Grpc => {
                request.headers_mut().insert(TE, HeaderValue::from_static("trailers"));
                let len = u32::try_from(message.len()).map_err(io::Error::other)?;
                let mut framed = vec![0];
                framed.extend_from_slice(&len.to_be_bytes());
                framed.extend_from_slice(&message);
                *request.body_mut() = Full::new(framed.into());
                let handshake = http2::handshake(TokioExecutor::new(), stream);
                let (mut sender, connection) = handshake.await.map_err(io::Error::other)?;
                tokio::spawn(connection);
                sender.send_request(request).await
            }
        };
        taken(response.map_err(io::Error::other)?, self.protocol).await
    }
}

/// Whether the collector has taken what it was sent.
async fn taken(response: Response<Incoming>, protocol: Protocol) -> io::Result<()> {
    let (head, body) = response.into_parts();
    let body = Limited::new(body, ANSWER_BYTES_MAX).collect().await.map_err(io::Error::other)?;
    if !head.status.is_success() {
        let bytes = body.to_bytes();
        let why: String = String::from_utf8_lossy(&bytes).chars().take(200).collect();
        return Err(io::Error::other(format!("it answered {}: {why}", head.status)));
    }
    if protocol == Protocol::Grpc {
        let trailers = body.trailers().unwrap_or(&head.headers);
        let text = |name| trailers.get(name).and_then(|value| value.to_str().ok());
        let status = text("grpc-status").unwrap_or("missing");
        if status != "0" {
            let why = text("grpc-message").unwrap_or_default();
            return Err(io::Error::other(format!("it answered with gRPC status {status}: {why}")));
        }
    }
    Ok(())
}

fn tls(protocol: Protocol) -> io::Result<Arc<rustls::ClientConfig>> {
    let mut roots = rustls::RootCertStore::empty();
    roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let mut config = rustls::ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .map_err(io::Error::other)?
        .with_root_certificates(roots)
        .with_no_client_auth();
    if protocol == Protocol::Grpc {
        config.alpn_protocols = vec![b"h2".to_vec()];
    }
    Ok(Arc::new(config))
}

/// The pairs of `name=value,name=value`.
fn headers(text: &str) -> Option<Vec<(HeaderName, HeaderValue)>> {
    let parts = text.split(',').map(str::trim).filter(|part| !part.is_empty());
    parts
        .map(|part| {
            let (name, value) = part.split_once('=')?;
            let value = decoded(value).parse::<HeaderValue>().or_else(|_| value.trim().parse());
            Some((name.trim().parse().ok()?, value.ok()?))
        })
        .collect()
}

/// The attributes of `name=value,name=value`, with the name of the service over them.
fn resource(attributes: &str, service: Option<String>) -> Vec<(String, String)> {
    const SERVICE: &str = "service.name";
    let mut all = BTreeMap::from([(SERVICE.to_owned(), "ferromq".to_owned())]);
    let pairs = attributes.split(',').filter_map(|pair| pair.split_once('='));
    all.extend(pairs.map(|(name, value)| (decoded(name), decoded(value))));
    all.extend(service.map(|name| (SERVICE.to_owned(), name)));
    all.into_iter().collect()
}

/// OpenTelemetry's lists are percent-encoded, as in `Basic%20…`.
fn decoded(text: &str) -> String {
    percent_decode_str(text.trim()).decode_utf8_lossy().into_owned()
}

/// Sends what there is until it is dropped. `now_ns` tells the nanoseconds since 1970.
/// In a box, or the caller's crate would compile the HTTP client once more.
pub fn run(
    target: Target,
    registry: Arc<Registry>,
    tracer: Arc<Tracer>,
    now_ns: fn() -> u64,
) -> Pin<Box<dyn Future<Output = ()> + Send>> {
    Box::pin(send_all(target, registry, tracer, now_ns))
}

async fn send_all(
    target: Target,
    registry: Arc<Registry>,
    tracer: Arc<Tracer>,
    now_ns: fn() -> u64,
) {
    info!(endpoint = target.endpoint.host(), "telemetry is sent to a collector");
    let metrics = async {
        if target.metrics {
            send_metrics(&target, registry, now_ns).await;
        }
    };
    let traces = async {
        if target.traces {
            send_spans(&target, &tracer).await;
        }
    };
    tokio::join!(metrics, traces);
}

async fn send_metrics(target: &Target, registry: Arc<Registry>, now_ns: fn() -> u64) {
    let start_ns = now_ns();
    let mut period = tokio::time::interval(target.metrics_period);
    let mut state = Told::default();
    loop {
        period.tick().await;
        let (registry, resource) = (registry.clone(), target.resource.clone());
        // Collecting takes long where there is much.
        let written =
            tokio::task::spawn_blocking(move || registry.otlp(&resource, start_ns, now_ns()));
        let Ok(message) = written.await else { continue };
        let sent = timeout(target.timeout, target.send(Signal::Metrics, message)).await;
        state.tell("metrics", sent.unwrap_or_else(|late| Err(late.into())));
    }
}

async fn send_spans(target: &Target, tracer: &Tracer) {
    let mut period = tokio::time::interval(SPANS_PERIOD);
    let mut state = Told::default();
    loop {
        period.tick().await;
        let spans = tracer.take();
        if spans.is_empty() {
            continue;
        }
        let count = spans.len();
        let message = otlp::trace_request(&target.resource, spans);
        let sent = timeout(target.timeout, target.send(Signal::Traces, message)).await;
        let sent = sent.unwrap_or_else(|late| Err(late.into()));
        if sent.is_err() {
            tracer.lost(count);
        }
        state.tell("spans", sent);
    }
}

/// Whether it was said that a collector does not answer.
#[derive(Default)]
struct Told(bool);

impl Told {
    /// One line when it begins and one when it ends.
    fn tell(&mut self, what: &str, outcome: io::Result<()>) {
        match outcome {
            Err(error) if !self.0 => {
                warn!(%error, "the collector does not take {what}; trying again")
            }
            Ok(()) if self.0 => info!("the collector takes {what} again"),
            _ => return,
        }
        self.0 = !self.0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(pairs: &[(&str, &str)]) -> Result<Option<Target>, String> {
        Target::from_env(|name| {
            pairs.iter().find(|(known, _)| *known == name).map(|(_, value)| (*value).to_owned())
        })
        .map_err(|error| error.to_string())
    }

    #[test]
    fn lists_are_percent_encoded() {
        assert_eq!(headers("authorization=Basic%20YQ==").unwrap()[0].1, "Basic YQ==");
        let all = resource("pod=a%2C1, service.name=x", Some("mq".to_owned()));
        assert_eq!(format!("{all:?}"), r#"[("pod", "a,1"), ("service.name", "mq")]"#);
        assert_eq!(resource("", None)[0].1, "ferromq");
    }

    #[test]
    fn the_variables_of_opentelemetry_say_where_to() {
        assert_eq!(read(&[]), Ok(None));
        let endpoint = ("OTEL_EXPORTER_OTLP_ENDPOINT", "http://127.0.0.1:4318/base/");
        let target = read(&[endpoint]).unwrap().unwrap();
        assert_eq!(target.uri(Signal::Traces), "http://127.0.0.1:4318/base/v1/traces");
        assert!(target.metrics && target.traces);
        let grpc = [
            endpoint,
            ("OTEL_EXPORTER_OTLP_PROTOCOL", "grpc"),
            ("OTEL_EXPORTER_OTLP_HEADERS", "a=b, c=d=e"),
            ("OTEL_TRACES_EXPORTER", "none"),
        ];
        let target = read(&grpc).unwrap().unwrap();
        assert_eq!(target.headers.len(), 2);
        assert!(!target.traces);
        assert!(target.uri(Signal::Metrics).path().starts_with("/opentelemetry.proto.collector."));
        for (name, value) in [
            ("OTEL_EXPORTER_OTLP_ENDPOINT", "127.0.0.1:4318"),
            ("OTEL_EXPORTER_OTLP_PROTOCOL", "http/json"),
            ("OTEL_EXPORTER_OTLP_TIMEOUT", "0"),
            ("OTEL_EXPORTER_OTLP_HEADERS", "secret"),
        ] {
            let error = read(&[(name, value), endpoint]).unwrap_err();
            assert!(error.starts_with(&format!("`{name}` cannot be")), "{error}");
            assert!(!error.contains("secret"), "{error}");
        }
    }
}
