//! The spans and metrics of the SDK, as the OpenTelemetry SDK collects them.

#![allow(
    clippy::unwrap_used,
    dead_code,
    missing_debug_implementations,
    unreachable_pub,
    reason = "a test may panic; this test uses only part of the fake proxy"
)]

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use fake::{Answer, Call, Proxy, one, status, usual};
use ferromq_client::{Filter, Message, Options, Outcome, Producer, PushConsumer, SimpleConsumer};
use opentelemetry::baggage::BaggageExt as _;
use opentelemetry::propagation::TextMapCompositePropagator;
use opentelemetry::trace::{Span as _, SpanKind, Status, TraceContextExt as _, Tracer as _};
use opentelemetry::{Context, KeyValue, context::FutureExt as _, global};
use opentelemetry_sdk::error::OTelSdkResult;
use opentelemetry_sdk::metrics::data::{AggregatedMetrics, MetricData, ResourceMetrics};
use opentelemetry_sdk::metrics::exporter::PushMetricExporter;
use opentelemetry_sdk::metrics::{SdkMeterProvider, Temporality};
use opentelemetry_sdk::propagation::{BaggagePropagator, TraceContextPropagator};
use opentelemetry_sdk::trace::{SdkTracerProvider, SpanData, SpanExporter};
use parking_lot::Mutex;
use prost::Message as _;
use protocol::grpc::receive_message_response::Content;
use protocol::grpc::{self, Code};
use tokio::sync::mpsc;
use tracing_subscriber::layer::{self, Layer, SubscriberExt as _};

#[path = "proxies/fake.rs"]
mod fake;

const OWN_CONTEXT: &str = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";

/// Keeps the exported spans, and one line `name status value` per exported data point.
#[derive(Debug, Clone, Default)]
struct Recorder {
    spans: Arc<Mutex<Vec<SpanData>>>,
    points: Arc<Mutex<Vec<String>>>,
}

impl SpanExporter for Recorder {
    async fn export(&self, batch: Vec<SpanData>) -> OTelSdkResult {
        self.spans.lock().extend(batch);
        Ok(())
    }
}

impl PushMetricExporter for Recorder {
    async fn export(&self, metrics: &ResourceMetrics) -> OTelSdkResult {
        let mut lines = Vec::new();
        for metric in metrics.scope_metrics().flat_map(|scope| scope.metrics()) {
            let name = metric.name();
            match metric.data() {
                AggregatedMetrics::F64(MetricData::Histogram(histogram)) => {
                    lines.extend(histogram.data_points().map(|point| {
                        let status =
                            point.attributes().find(|it| it.key.as_str() == "invocation_status");
                        let status = status.map_or_else(|| "-".into(), |it| it.value.as_str());
                        format!("{name} {status} {}", point.count())
                    }));
                }
                AggregatedMetrics::I64(MetricData::Sum(sum)) => {
                    lines.extend(
                        sum.data_points().map(|point| format!("{name} - {}", point.value())),
                    );
                }
                other => panic!("{other:?}"),
            }
        }
        lines.sort();
        *self.points.lock() = lines;
        Ok(())
    }

    fn force_flush(&self) -> OTelSdkResult {
        Ok(())
    }

    fn shutdown_with_timeout(&self, _: Duration) -> OTelSdkResult {
        Ok(())
    }

    fn temporality(&self) -> Temporality {
        Temporality::Cumulative
    }
}

/// A proxy that delivers each stored message once, and rejects messages with an empty body.
async fn queue() -> Proxy {
    let stored = Mutex::new(Vec::new());
    Proxy::start(grpc::Settings::default(), move |call: &Call| match call.rpc.as_str() {
        "SendMessage" => {
            let messages = grpc::SendMessageRequest::decode(call.request.clone()).unwrap().messages;
            if messages[0].body.is_empty() {
                return one(&grpc::HeartbeatResponse { status: Some(status(Code::Forbidden)) });
            }
            stored.lock().extend(messages);
            usual(call)
        }
        "ReceiveMessage" => {
            let Some(message) = stored.lock().pop() else { return Answer::Never };
            let contents = [
                Content::Message(message),
                Content::DeliveryTimestamp(SystemTime::UNIX_EPOCH.into()),
            ];
            let encode =
                |content| grpc::ReceiveMessageResponse { content: Some(content) }.encode_to_vec();
            Answer::Messages(contents.map(encode).to_vec())
        }
        _ => usual(call),
    })
    .await
}

#[tokio::test]
async fn a_trace_follows_a_message_from_the_producer_to_the_consumer() {
    let recorder = Recorder::default();
    global::set_tracer_provider(
        SdkTracerProvider::builder().with_simple_exporter(recorder.clone()).build(),
    );
    let meters = SdkMeterProvider::builder().with_periodic_exporter(recorder.clone()).build();
    global::set_meter_provider(meters.clone());
    let proxy = queue().await;
    let options = Options::new(&proxy.address.to_string()).unwrap().plaintext();
    let producer = Producer::builder(options.clone()).start().await.unwrap();
    let spans = |name: &str| -> Vec<SpanData> {
        recorder.spans.lock().iter().filter(|span| span.name == name).cloned().collect()
    };

    // A message keeps a context that the application has set.
    let message = Message::builder("orders", "a").trace_context(OWN_CONTEXT).build().unwrap();
    producer.send(&message).await.unwrap();
    let simple = SimpleConsumer::builder(options.clone(), "audit").subscribe("orders", Filter::All);
    let simple = simple.start().await.unwrap();
    let received = simple.receive(1, Duration::from_secs(60)).await.unwrap();
    assert_eq!(received[0].trace_context.as_deref(), Some(OWN_CONTEXT));
    simple.ack(&received[0]).await.unwrap();
    for name in ["send orders", "receive orders", "ack orders"] {
        assert_eq!(spans(name)[0].links[0].span_context.span_id().to_string(), OWN_CONTEXT[36..52]);
    }

    let checkout = global::tracer("test").start("checkout");
    let trace_id = checkout.span_context().trace_id();
    let message = Message::builder("orders", "b").build().unwrap();
    producer.send(&message).with_context(Context::new().with_span(checkout)).await.unwrap();
    let (sender, mut current_spans) = mpsc::unbounded_channel();
    let push = PushConsumer::builder(options, "billing").subscribe("orders", Filter::All);
    let push = push.start(move |_| {
        sender.send(Context::current().span().span_context().clone()).unwrap();
        async { Outcome::Success }
    });
    let push = push.await.unwrap();
    let in_listener =
        tokio::time::timeout(Duration::from_secs(60), current_spans.recv()).await.unwrap();
    push.shutdown().await;
    let send = spans("send orders").remove(1);
    let process = spans("process orders").remove(0);
    assert_eq!((send.span_kind, process.span_kind), (SpanKind::Producer, SpanKind::Consumer));
    assert_eq!([send.span_context.trace_id(), process.span_context.trace_id()], [trace_id; 2]);
    assert_eq!(
        [process.parent_span_id, process.links[0].span_context.span_id()],
        [send.span_context.span_id(); 2]
    );
    assert_eq!(in_listener, Some(process.span_context));

    producer.send(&Message::builder("orders", "").build().unwrap()).await.unwrap_err();
    let failed = spans("send orders").remove(2);
    assert!(matches!(failed.status, Status::Error { .. }));
    assert!(failed.attributes.contains(&KeyValue::new("error.type", "Forbidden".to_owned())));
    meters.force_flush().unwrap();
    assert_eq!(
        recorder.points.lock().join(", ").replace("rocketmq_", ""),
        "await_time - 1, consumer_cached_bytes - 0, consumer_cached_messages - 0, delivery_latency - 1, \
         delivery_latency - 1, process_time success 1, send_cost_time failure 1, send_cost_time success 2"
    );

    // The providers are global, so this cannot be a test of its own.
    baggage_and_tracing_spans_follow_a_message(&proxy, &producer).await;
}

/// Records the context in which the span `consume` is created. `tracing-opentelemetry` makes it the span's parent.
struct ConsumeParents(mpsc::UnboundedSender<Context>);

impl<S: tracing::Subscriber> Layer<S> for ConsumeParents {
    fn on_new_span(
        &self,
        span: &tracing::span::Attributes<'_>,
        _: &tracing::Id,
        _: layer::Context<'_, S>,
    ) {
        if span.metadata().name() == "consume" {
            self.0.send(Context::current()).unwrap();
        }
    }
}

async fn baggage_and_tracing_spans_follow_a_message(proxy: &Proxy, producer: &Producer) {
    global::set_text_map_propagator(TextMapCompositePropagator::new(vec![
        Box::new(TraceContextPropagator::new()),
        Box::new(BaggagePropagator::new()),
    ]));
    let (sender, mut parents) = mpsc::unbounded_channel();
    let subscriber = tracing_subscriber::registry().with(ConsumeParents(sender));
    let _subscriber = tracing::subscriber::set_default(subscriber);
    let checkout = Context::new().with_span(global::tracer("test").start("checkout"));
    let checkout = checkout.with_baggage([KeyValue::new("tenant", "acme")]);
    let trace_id = checkout.span().span_context().trace_id();
    let summary = |context: Context| {
        let tenant = context.baggage().get("tenant").map(ToString::to_string);
        (context.span().span_context().trace_id(), tenant)
    };
    let options = Options::new(&proxy.address.to_string()).unwrap().plaintext();
    let simple = SimpleConsumer::builder(options.clone(), "audit").subscribe("orders", Filter::All);
    let simple = simple.start().await.unwrap();

    // A message with the maximum number of properties has no room for baggage.
    for (properties, tenant) in [(0, Some("acme".to_owned())), (128, None)] {
        let message = Message::builder("orders", "c");
        let message = (0..properties).fold(message, |it, at| it.property(format!("p{at}"), "x"));
        producer.send(&message.build().unwrap()).with_context(checkout.clone()).await.unwrap();
        let received = simple.receive(1, Duration::from_secs(60)).await.unwrap();
        assert_eq!(received[0].properties.contains_key("traceparent"), tenant.is_some());
        assert_eq!(summary(received[0].opentelemetry_context()), (trace_id, tenant));
    }

    let message = Message::builder("orders", "d").build().unwrap();
    producer.send(&message).with_context(checkout).await.unwrap();
    let push = PushConsumer::builder(options, "billing").subscribe("orders", Filter::All);
    let push = push.start(|_| async { Outcome::Success }).await.unwrap();
    let parent = tokio::time::timeout(Duration::from_secs(60), parents.recv()).await.unwrap();
    assert_eq!(summary(parent.unwrap()), (trace_id, Some("acme".to_owned())));
    push.shutdown().await;
}
