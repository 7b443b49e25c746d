//! Records spans with the OpenTelemetry SDK, and exports them with `opentelemetry-otlp`.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::time::{Duration, UNIX_EPOCH};

use anyhow::Result;
use opentelemetry::trace::{
    Span as _, SpanBuilder, SpanContext, SpanId, SpanKind, Status, TraceContextExt as _,
    TraceFlags, TraceId, TraceState, TracerProvider as _,
};
use opentelemetry::{Context, InstrumentationScope, KeyValue};
use opentelemetry_otlp::{
    Compression, RetryPolicy, WithExportConfig as _, WithHttpConfig as _, WithTonicConfig as _,
};
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::error::OTelSdkResult;
use opentelemetry_sdk::trace::{
    BatchConfigBuilder, BatchSpanProcessor, Sampler, SamplingDecision, SdkTracer,
    SdkTracerProvider, ShouldSample as _, SpanData, SpanExporter,
};
use telemetry::trace::{DeliverySpan, Operation, Step, Tracer};
use telemetry::{Counter, Metric, Page};
use tokio::runtime::Handle;
use tonic::metadata::MetadataMap;
use tracing::{info, warn};

use crate::config::{Collector, TracesConfig};
use crate::transport::Transport;

/// The export timeout usually ends the retries before this limit does.
const RETRIES_MAX: usize = 20;
/// The pause after a failed batch. The library logs each failure, and could otherwise flood the log.
const FAILURE_PAUSE: Duration = Duration::from_secs(1);

const RECORDED: Metric = Metric::counter("ferromq_trace_spans_total", "Spans queued for export");
const DROPPED: Metric = Metric::counter(
    "ferromq_trace_spans_left_out_total",
    "Spans dropped because the queue was full or the export failed",
);

/// The metrics about spans.
pub const METRICS: &[Metric] = &[RECORDED, DROPPED];

#[derive(Debug)]
pub(crate) struct SpanRecorder {
    provider: SdkTracerProvider,
    tracer: SdkTracer,
    sampler: Sampler,
    queue_spans_max: usize,
    stats: Arc<Stats>,
}

/// The SDK does not report its queue length or its dropped spans, so they are counted here.
#[derive(Debug, Default)]
struct Stats {
    queued: AtomicUsize,
    recorded: Counter,
    dropped: Counter,
    failing: AtomicBool,
}

impl SpanRecorder {
    pub(crate) fn start(config: &TracesConfig, resource: &Resource) -> Result<Arc<Self>> {
        let mut exporter = otlp_exporter(&config.collector)?;
        exporter.set_resource(resource);
        let stats = Arc::<Stats>::default();
        let exporter = RuntimeExporter {
            exporter: Arc::new(exporter),
            runtime: Handle::current(),
            timeout: config.export_timeout,
            stats: stats.clone(),
        };
        let batches = BatchConfigBuilder::default()
            .with_max_queue_size(config.queue_spans_max)
            .with_max_export_batch_size(config.batch_spans_max)
            .with_scheduled_delay(config.interval);
        let provider = SdkTracerProvider::builder()
            // `record` has applied the configured sampler before the SDK sees a span.
            .with_sampler(Sampler::AlwaysOn)
            .with_span_processor(BatchSpanProcessor::new(exporter, batches.build()))
            .build();
        let scope =
            InstrumentationScope::builder("ferromq").with_version(env!("CARGO_PKG_VERSION"));
        info!(endpoint = config.collector.endpoint.host(), "exporting spans to a collector");
        Ok(Arc::new(Self {
            tracer: provider.tracer_with_scope(scope.build()),
            provider,
            sampler: config.sampler.clone(),
            queue_spans_max: config.queue_spans_max,
            stats,
        }))
    }

    /// Exports the queued spans. Blocks for at most `limit`.
    pub(crate) fn shutdown(&self, limit: Duration) {
        // The SDK logs a failure itself.
        let _ = self.provider.shutdown_with_timeout(limit);
    }

    /// Samples without allocating. Every span has a parent, so a parent-based sampler only reads its flag.
    fn is_sampled(&self, parent: &telemetry::trace::Context) -> bool {
        if let Sampler::ParentBased(_) = self.sampler {
            return parent.sampled;
        }
        let trace_id = TraceId::from_bytes(parent.trace_id);
        let result = self.sampler.should_sample(None, trace_id, "", &SpanKind::Server, &[], &[]);
        result.decision == SamplingDecision::RecordAndSample
    }

    /// Reserves a place in the export queue. Returns false if the trace is not sampled or the queue is full.
    fn admit(&self, parent: &telemetry::trace::Context) -> bool {
        if !self.is_sampled(parent) {
            return false;
        }
        if self.stats.queued.fetch_add(1, Relaxed) >= self.queue_spans_max {
            self.stats.queued.fetch_sub(1, Relaxed);
            self.stats.dropped.add(1);
            return false;
        }
        self.stats.recorded.add(1);
        true
    }
}

impl Tracer for SpanRecorder {
    fn record(&self, step: &Step<'_>) {
        if !self.admit(&step.parent) {
            return;
        }
        // The values of OpenTelemetry's semantic conventions for messaging.
        let (name, operation_type) = match step.operation {
            Operation::Send => ("send", "send"),
            Operation::Receive => ("receive", "receive"),
            Operation::Ack => ("ack", "settle"),
        };
        let attributes = [
            KeyValue::new("messaging.system", "rocketmq"),
            KeyValue::new("messaging.operation.name", name),
            KeyValue::new("messaging.operation.type", operation_type),
            KeyValue::new("messaging.destination.name", step.topic.to_owned()),
            KeyValue::new("messaging.destination.partition.id", step.queue.to_string()),
            KeyValue::new("messaging.rocketmq.queue_offset", step.offset),
        ];
        let group =
            step.group.map(|it| KeyValue::new("messaging.consumer.group.name", it.to_owned()));
        let time = |ns| UNIX_EPOCH + Duration::from_nanos(ns);
        SpanBuilder::from_name(format!("{name} {}", step.topic))
            .with_kind(SpanKind::Server)
            .with_start_time(time(step.start_ns))
            .with_attributes(attributes.into_iter().chain(group))
            .start_with_context(&self.tracer, &remote(step.parent))
            .end_with_timestamp(time(step.end_ns.max(step.start_ns)));
    }

    fn start_delivery(
        &self,
        parent: telemetry::trace::Context,
        target: &str,
        attempt: u32,
    ) -> Option<Box<dyn DeliverySpan>> {
        if !self.admit(&parent) {
            return None;
        }
        let span = SpanBuilder::from_name(format!("deliver {target}"))
            .with_kind(SpanKind::Client)
            .with_attributes([KeyValue::new("ferromq.delivery.attempt", i64::from(attempt))])
            .start_with_context(&self.tracer, &remote(parent));
        Some(Box::new(OpenDelivery(span)))
    }
}

struct OpenDelivery(opentelemetry_sdk::trace::Span);

impl DeliverySpan for OpenDelivery {
    fn context(&self) -> telemetry::trace::Context {
        let own = self.0.span_context();
        let trace_id = own.trace_id().to_bytes();
        let span_id = own.span_id().to_bytes();
        telemetry::trace::Context { trace_id, span_id, sampled: own.is_sampled() }
    }

    fn end(mut self: Box<Self>, status: Option<u16>, is_delivered: bool) {
        if let Some(status) = status {
            self.0.set_attribute(KeyValue::new("http.response.status_code", i64::from(status)));
        }
        if !is_delivered {
            // The error message can quote the response, which does not belong in a trace.
            self.0.set_status(Status::error("the attempt failed"));
        }
        self.0.end();
    }
}

/// The OpenTelemetry context for a parent span in another process.
fn remote(parent: telemetry::trace::Context) -> Context {
    Context::new().with_remote_span_context(SpanContext::new(
        TraceId::from_bytes(parent.trace_id),
        SpanId::from_bytes(parent.span_id),
        TraceFlags::default().with_sampled(parent.sampled),
        true,
        TraceState::NONE,
    ))
}

/// Writes the span counters. They are 0 if only metrics are exported.
pub(crate) fn write_metrics(spans: Option<&SpanRecorder>, page: &mut Page) {
    page.one(&RECORDED, spans.map_or(0, |spans| spans.stats.recorded.get().cast_signed()));
    page.one(&DROPPED, spans.map_or(0, |spans| spans.stats.dropped.get().cast_signed()));
}

fn otlp_exporter(collector: &Collector) -> Result<opentelemetry_otlp::SpanExporter> {
    let builder = opentelemetry_otlp::SpanExporter::builder();
    let retries = RetryPolicy::recommended().with_max_retries(RETRIES_MAX);
    let exporter = match Transport::new(collector)? {
        Transport::Grpc(channel) => {
            let builder = builder
                .with_tonic()
                .with_channel(channel)
                .with_timeout(collector.timeout)
                .with_metadata(MetadataMap::from_headers(collector.headers.clone()))
                .with_retry_policy(retries);
            if collector.gzip { builder.with_compression(Compression::Gzip) } else { builder }
                .build()
        }
        Transport::Http(client) => {
            // The library percent-decodes header values, and these are already decoded.
            let headers = collector.headers.iter().map(|(name, value)| {
                (name.to_string(), String::from_utf8_lossy(value.as_bytes()).replace('%', "%25"))
            });
            let builder = builder
                .with_http()
                .with_http_client(client)
                .with_endpoint(collector.endpoint.to_string())
                .with_protocol(collector.protocol)
                .with_timeout(collector.timeout)
                .with_headers(headers.collect())
                .with_retry_policy(retries);
            if collector.gzip { builder.with_compression(Compression::Gzip) } else { builder }
                .build()
        }
    };
    Ok(exporter?)
}

/// Runs each export on the Tokio runtime, which the SDK's batch thread lacks, and counts the spans that are lost.
#[derive(Debug)]
struct RuntimeExporter {
    exporter: Arc<opentelemetry_otlp::SpanExporter>,
    runtime: Handle,
    timeout: Duration,
    stats: Arc<Stats>,
}

impl SpanExporter for RuntimeExporter {
    async fn export(&self, batch: Vec<SpanData>) -> OTelSdkResult {
        let exporter = self.exporter.clone();
        let stats = self.stats.clone();
        let timeout = self.timeout;
        let count = batch.len();
        stats.queued.fetch_sub(count, Relaxed);
        let export = self.runtime.spawn(async move {
            if stats.failing.load(Relaxed) {
                tokio::time::sleep(FAILURE_PAUSE).await;
            }
            let error = match tokio::time::timeout(timeout, exporter.export(batch)).await {
                Ok(result) => result.err().map(|error| error.to_string()),
                Err(_) => Some("OTEL_BSP_EXPORT_TIMEOUT expired".to_owned()),
            };
            if error.is_some() {
                stats.dropped.add(count as u64);
            }
            match (stats.failing.swap(error.is_some(), Relaxed), error) {
                (false, Some(error)) => warn!(error, "cannot export spans; they are dropped"),
                (true, None) => info!("the collector accepts spans again"),
                _ => {}
            }
        });
        // The task is cancelled only when the process exits. An `Err` would make the SDK log each failure again.
        let _ = export.await;
        Ok(())
    }
}
