//! The exporter against a scripted collector: retries, partial success, limits and the final flush.
//! `integration-tests/tests/servers/monitoring.rs` runs it against the real OpenTelemetry Collector.
#![allow(clippy::unwrap_used, reason = "a test may panic, in its helpers too")]

use std::collections::VecDeque;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use http::HeaderMap;
use http_body_util::{BodyExt as _, Full};
use hyper::body::{Bytes, Incoming};
use hyper::server::conn::{http1, http2};
use hyper::service::service_fn;
use hyper::{Request, Response};
use hyper_util::rt::{TokioExecutor, TokioIo};
use opentelemetry_proto::tonic::collector::metrics::v1::{
    ExportMetricsPartialSuccess, ExportMetricsServiceRequest, ExportMetricsServiceResponse,
};
use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceRequest;
use opentelemetry_proto::tonic::trace::v1::Span;
use otlp::{Config, Exporter};
use parking_lot::Mutex;
use prost::Message as _;
use telemetry::trace::{Context, Operation, Step};
use telemetry::{Metric, Registry};
use tokio::net::TcpListener;

const SAMPLED: &str = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";
const UNSAMPLED: &str = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-00";
const LIMIT: Duration = Duration::from_secs(60);

#[derive(Clone, Copy)]
enum Reply {
    Accept,
    Unavailable,
    Reject,
    Partial,
}

/// The replies still to give, and the headers and messages received so far.
type Script = Arc<Mutex<(VecDeque<Reply>, Vec<(HeaderMap, Bytes)>)>>;

async fn answer(
    script: Script,
    request: Request<Incoming>,
) -> Result<Response<tonic::body::Body>, Infallible> {
    let (head, body) = request.into_parts();
    let is_grpc = head.version == http::Version::HTTP_2;
    let body = body.collect().await.unwrap().to_bytes();
    let reply = {
        let (replies, received) = &mut *script.lock();
        received.push((head.headers, body.slice(if is_grpc { 5.. } else { 0.. })));
        replies.pop_front().unwrap_or(Reply::Accept)
    };
    let (http_status, grpc_status) = match reply {
        Reply::Accept | Reply::Partial => (200, "0"),
        Reply::Unavailable => (503, "14"),
        Reply::Reject => (400, "3"),
    };
    // The responses for metrics and spans have the same encoding.
    let partial =
        ExportMetricsPartialSuccess { rejected_data_points: 7, error_message: "too old".into() };
    let partial_success = matches!(reply, Reply::Partial).then_some(partial);
    let mut message = ExportMetricsServiceResponse { partial_success }.encode_to_vec();
    if is_grpc {
        message.splice(..0, [0, 0, 0, 0, message.len() as u8]);
    }
    let trailers =
        HeaderMap::from_iter([("grpc-status".parse().unwrap(), grpc_status.parse().unwrap())]);
    let body = Full::new(Bytes::from(message))
        .with_trailers(async move { is_grpc.then_some(Ok(trailers)) });
    let response = Response::builder().status(if is_grpc { 200 } else { http_status });
    Ok(response.body(tonic::body::Body::new(body)).unwrap())
}

async fn collector(protocol: &str, replies: &[Reply]) -> (String, Script) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let endpoint = format!("http://{}", listener.local_addr().unwrap());
    let script = Script::new(Mutex::new((replies.iter().copied().collect(), Vec::new())));
    let shared = script.clone();
    let is_grpc = protocol == "grpc";
    tokio::spawn(async move {
        loop {
            let stream = TokioIo::new(listener.accept().await.unwrap().0);
            let script = shared.clone();
            let service = service_fn(move |request| answer(script.clone(), request));
            if is_grpc {
                tokio::spawn(
                    http2::Builder::new(TokioExecutor::new()).serve_connection(stream, service),
                );
            } else {
                tokio::spawn(http1::Builder::new().serve_connection(stream, service));
            }
        }
    });
    (endpoint, script)
}

/// Starts an exporter with `NAME=value` words, records one span per parent, and shuts down.
/// Returns the Prometheus page. Metrics are exported only once, because the task first runs during shutdown.
async fn export(variables: &str, parents: &[&str], limit: Duration) -> String {
    let variables =
        variables.replace('~', "OTEL_EXPORTER_OTLP_") + " OTEL_BSP_SCHEDULE_DELAY=3600000";
    let variable = |name: &str| {
        variables.split(' ').find_map(|it| Some(it.strip_prefix(&format!("{name}="))?.to_owned()))
    };
    let registry = Registry::new(10);
    registry.add([], |page| page.one(&Metric::gauge("answer", ""), 42));
    let exporter = Exporter::start(&Config::read(&variable, "host"), &registry, || 7);
    for parent in parents {
        exporter.tracer().unwrap().record(&Step {
            operation: Operation::Ack,
            topic: "orders",
            group: Some("billing"),
            queue: 1,
            offset: 3,
            parent: Context::parse(parent).unwrap(),
            start_ns: 5,
            end_ns: 8,
        });
    }
    exporter.shutdown(limit).await;
    registry.text(|| Duration::ZERO)
}

fn spans(script: &Script) -> Vec<Span> {
    let decode = |(_, body): &(_, Bytes)| ExportTraceServiceRequest::decode(body.clone()).unwrap();
    let requests: Vec<_> = script.lock().1.iter().map(decode).collect();
    let scopes =
        requests.into_iter().flat_map(|it| it.resource_spans).flat_map(|it| it.scope_spans);
    scopes.flat_map(|scope| scope.spans).collect()
}

#[derive(Clone, Default)]
struct Log(Arc<Mutex<Vec<u8>>>);

impl std::io::Write for Log {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        self.0.lock().write(bytes)
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

#[tokio::test]
async fn only_a_temporary_failure_is_retried_and_a_partial_success_is_logged() {
    use Reply::{Partial, Reject, Unavailable};
    let log = Log::default();
    let writer = log.clone();
    tracing_subscriber::fmt().with_writer(move || writer.clone()).init();
    for protocol in ["http/protobuf", "grpc"] {
        for (signal, parents) in [("METRICS", &[][..]), ("TRACES", &[SAMPLED])] {
            for (replies, requests) in
                [(&[Unavailable, Unavailable][..], 3), (&[Reject], 1), (&[Partial], 1)]
            {
                let (endpoint, script) = collector(protocol, replies).await;
                let variables = format!(
                    "~{signal}_ENDPOINT={endpoint} ~PROTOCOL={protocol} ~HEADERS=key=a%2520"
                );
                let page = export(&variables, parents, LIMIT).await;
                let received = &script.lock().1;
                assert_eq!(received.len(), requests, "{variables}");
                let (headers, body) = &received[requests - 1];
                assert_eq!(headers["key"], "a%20");
                if signal == "METRICS" {
                    let request = ExportMetricsServiceRequest::decode(body.clone()).unwrap();
                    assert!(format!("{request:?}").contains("AsInt(42)"));
                }
                let dropped = usize::from(matches!(replies, [Reject])) * parents.len();
                assert!(page.contains(&format!("spans_left_out_total{{}} {dropped}")), "{page}");
                let logged = String::from_utf8(std::mem::take(&mut log.0.lock())).unwrap();
                assert_eq!(
                    logged.contains("too old"),
                    matches!(replies, [Partial]),
                    "{variables}\n{logged}"
                );
            }
        }
    }
}

#[tokio::test]
async fn the_span_of_a_delivery_is_the_parent_for_its_receiver() {
    let (endpoint, script) = collector("http", &[]).await;
    let variable =
        |name: &str| (name == "OTEL_EXPORTER_OTLP_TRACES_ENDPOINT").then(|| endpoint.clone());
    let exporter = Exporter::start(&Config::read(&variable, "host"), &Registry::new(10), || 7);
    let tracer = exporter.tracer().unwrap();
    let parent = Context::parse(SAMPLED).unwrap();
    assert!(tracer.start_delivery(Context { sampled: false, ..parent }, "b/r/t", 1).is_none());
    let open = tracer.start_delivery(parent, "b/r/t", 2).unwrap();
    let sent = open.context();
    open.end(Some(503), false);
    exporter.shutdown(LIMIT).await;
    let span = spans(&script).remove(0);
    assert_eq!((&*span.name, span.kind, span.status.unwrap().code), ("deliver b/r/t", 3, 2));
    assert_eq!([span.parent_span_id, span.span_id], [parent.span_id, sent.span_id]);
    assert_eq!((sent.trace_id, sent.sampled), (parent.trace_id, true));
}

#[tokio::test]
async fn a_span_is_a_child_of_the_context_in_the_message() {
    let (endpoint, script) = collector("http", &[]).await;
    export(&format!("~TRACES_ENDPOINT={endpoint}"), &[SAMPLED], LIMIT).await;
    let span = spans(&script).remove(0);
    let parent = Context::parse(SAMPLED).unwrap();
    assert_eq!(
        (&span.trace_id[..], &span.parent_span_id[..]),
        (&parent.trace_id[..], &parent.span_id[..])
    );
    assert_eq!(
        (&*span.name, span.kind, span.start_time_unix_nano, span.end_time_unix_nano),
        ("ack orders", 2, 5, 8)
    );
    let keys: Vec<_> =
        span.attributes.iter().map(|it| it.key.strip_prefix("messaging.").unwrap()).collect();
    assert_eq!(
        keys.join(" "),
        "system operation.name operation.type destination.name destination.partition.id \
         rocketmq.queue_offset consumer.group.name"
    );
}

#[tokio::test]
async fn the_sampler_selects_the_spans() {
    // The low half of the trace id is 0.64 of its range.
    for (sampler, expected) in [
        ("", 1),
        ("always_on", 2),
        ("always_off", 0),
        ("parentbased_always_off", 1),
        ("traceidratio OTEL_TRACES_SAMPLER_ARG=0.7", 2),
        ("traceidratio OTEL_TRACES_SAMPLER_ARG=0.6", 0),
    ] {
        let (endpoint, script) = collector("http", &[]).await;
        let variables = format!("~TRACES_ENDPOINT={endpoint} OTEL_TRACES_SAMPLER={sampler}");
        export(&variables, &[SAMPLED, UNSAMPLED], LIMIT).await;
        assert_eq!(spans(&script).len(), expected, "{sampler}");
    }
}

#[tokio::test]
async fn spans_beyond_the_queue_limit_are_dropped_and_counted() {
    let (endpoint, script) = collector("http", &[]).await;
    let variables = format!("~TRACES_ENDPOINT={endpoint} OTEL_BSP_MAX_QUEUE_SIZE=10");
    // The test's runtime has one thread, so no export finishes while the spans are recorded.
    let page = export(&variables, &[SAMPLED; 100], LIMIT).await;
    let exported = spans(&script).len();
    assert!((10..=20).contains(&exported), "{exported}");
    assert!(page.contains(&format!("spans_total{{}} {exported}\n")), "{page}");
    assert!(page.contains(&format!("spans_left_out_total{{}} {}\n", 100 - exported)), "{page}");
}

#[tokio::test]
async fn a_collector_that_never_answers_does_not_delay_the_shutdown() {
    let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
    for protocol in ["http/protobuf", "grpc"] {
        let address = silent.local_addr().unwrap();
        let variables = format!("~ENDPOINT=http://{address} ~PROTOCOL={protocol} ~TIMEOUT=3600000");
        let export = export(&variables, &[SAMPLED], Duration::from_millis(100));
        tokio::time::timeout(Duration::from_secs(20), export).await.unwrap();
    }
}

#[tokio::test]
async fn an_unreadable_certificate_turns_the_export_off() {
    let (endpoint, script) = collector("http", &[]).await;
    let endpoint = endpoint.replace("http", "https");
    for files in ["~CERTIFICATE=missing.pem", "~CERTIFICATE=Cargo.toml", "~CLIENT_KEY=Cargo.toml"] {
        let variables = format!("~ENDPOINT={endpoint} {files}").replace('~', "OTEL_EXPORTER_OTLP_");
        let variable = |name: &str| {
            variables
                .split(' ')
                .find_map(|it| Some(it.strip_prefix(&format!("{name}="))?.to_owned()))
        };
        let exporter = Exporter::start(&Config::read(&variable, "host"), &Registry::new(10), || 7);
        assert!(exporter.tracer().is_none(), "{files}");
        exporter.shutdown(LIMIT).await;
    }
    assert!(script.lock().1.is_empty());
}
