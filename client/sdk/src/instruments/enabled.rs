//! Spans and metrics through the `opentelemetry` API. Spans follow the semantic conventions for
//! messaging. Metrics have the names, attributes and buckets of RocketMQ's official clients.

use std::sync::Arc;
use std::time::{Instant, SystemTime};

use opentelemetry::context::FutureExt as _;
use opentelemetry::global::{self, BoxedTracer};
use opentelemetry::metrics::{Histogram, UpDownCounter};
use opentelemetry::trace::{
    Link, SpanBuilder, SpanContext, SpanKind, Status, TraceContextExt as _,
};
use opentelemetry::{Context, InstrumentationScope, KeyValue};
use protocol::grpc;

use super::propagation;
use crate::clock;
use crate::delivery::Delivery;
use crate::error::Error;
use crate::message::Message;
use crate::name::Topic;

/// The tracer and the instruments of one client, taken from the global providers when the client
/// starts.
#[derive(Debug)]
pub(crate) struct Instruments {
    client_id: Arc<str>,
    group: Option<Arc<str>>,
    tracer: BoxedTracer,
    send_time: Histogram<f64>,
    delivery_latency: Histogram<f64>,
    await_time: Histogram<f64>,
    process_time: Histogram<f64>,
    cached_messages: UpDownCounter<i64>,
    cached_bytes: UpDownCounter<i64>,
}

/// An operation in progress. Its span ends when this value is dropped.
pub(crate) struct Operation<'a> {
    instruments: &'a Instruments,
    context: Context,
    topic: Topic,
    started: Instant,
    /// The histogram for the duration, and the number of messages to record in it.
    duration: Option<(&'a Histogram<f64>, usize)>,
}

/// Counts a message as cached by a push consumer until this value is dropped.
#[derive(Debug)]
pub(crate) struct CachedMessage {
    since: Instant,
    labels: Vec<KeyValue>,
    amounts: [(UpDownCounter<i64>, i64); 2],
}

impl Instruments {
    pub(crate) fn new(client_id: &str, group: Option<&str>) -> Self {
        let scope = InstrumentationScope::builder("ferromq-client");
        let scope = scope.with_version(env!("CARGO_PKG_VERSION")).build();
        let meter = global::meter_with_scope(scope.clone());

        // No unit is declared, because Prometheus exporters would append it to the name.
        let histogram = |name, help, bounds: &[u32]| {
            let bounds = bounds.iter().copied().map(f64::from).collect();
            meter.f64_histogram(name).with_description(help).with_boundaries(bounds).build()
        };
        let counter = |name, help| meter.i64_up_down_counter(name).with_description(help).build();
        let network = [1, 5, 10, 20, 50, 200, 500];

        Self {
            client_id: client_id.into(),
            group: group.map(Arc::from),
            tracer: global::tracer_with_scope(scope),
            send_time: histogram(
                "rocketmq_send_cost_time",
                "Milliseconds to send a message",
                &network,
            ),
            delivery_latency: histogram(
                "rocketmq_delivery_latency",
                "Milliseconds that a message took from the proxy to the consumer",
                &network,
            ),
            await_time: histogram(
                "rocketmq_await_time",
                "Milliseconds that a message waited for the listener",
                &[1, 5, 20, 100, 1000, 5000, 10_000],
            ),
            process_time: histogram(
                "rocketmq_process_time",
                "Milliseconds that the listener took to process a message",
                &[1, 5, 10, 100, 1000, 10_000, 60_000],
            ),
            cached_messages: counter(
                "rocketmq_consumer_cached_messages",
                "Received messages in the push consumer's cache",
            ),
            cached_bytes: counter(
                "rocketmq_consumer_cached_bytes",
                "Bytes of message bodies in the push consumer's cache",
            ),
        }
    }

    /// Starts a send of at least one message. The span links to a context that a message already
    /// has.
    pub(crate) fn send(&self, messages: &[Message]) -> Operation<'_> {
        let own = |message: &Message| {
            remote_span(&propagation::extract(&message.properties, &message.trace_context))
        };
        let links: Vec<_> = messages.iter().filter_map(own).collect();
        // Only a span whose context travels in a message is a producer span.
        let kind =
            if links.len() == messages.len() { SpanKind::Client } else { SpanKind::Producer };

        let mut send = self.start("send", kind, &messages[0].topic, links, &Context::current());
        send.duration = Some((&self.send_time, messages.len()));
        send
    }

    pub(crate) fn receive(&self, topic: &Topic) -> Operation<'_> {
        self.start("receive", SpanKind::Client, topic, Vec::new(), &Context::current())
    }

    pub(crate) fn ack(&self, topic: &Topic, deliveries: &[&Delivery]) -> Operation<'_> {
        let links = deliveries.iter().copied().filter_map(producer_context).collect();
        let ack = self.start("ack", SpanKind::Client, topic, links, &Context::current());
        ack.describe(deliveries.len(), deliveries.first().map(|first| first.message_id.as_str()));
        ack
    }

    /// Starts a call of the listener. `cached` is given for the first call with a message.
    pub(crate) fn process(
        &self,
        delivery: &Delivery,
        cached: Option<&CachedMessage>,
    ) -> Operation<'_> {
        if let Some(cached) = cached {
            self.await_time.record(millis_since(cached.since), &cached.labels);
        }

        let parent = delivery.opentelemetry_context();
        let links = Vec::from_iter(remote_span(&parent));
        let mut process =
            self.start("process", SpanKind::Consumer, &delivery.topic, links, &parent);
        process.describe(1, Some(&delivery.message_id));
        process.duration = Some((&self.process_time, 1));
        process
    }

    /// Records the latency of a response that left the proxy at `sent`.
    pub(crate) fn delivered(&self, topic: &str, sent: prost_types::Timestamp) {
        let Ok(sent) = SystemTime::try_from(sent) else { return };
        let sent_ms = sent.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_millis();
        // The proxy's clock may be ahead of ours.
        let latency = (clock::now_ms() as f64 - sent_ms as f64).max(0.0);
        self.delivery_latency.record(latency, &self.labels(topic));
    }

    pub(crate) fn cached(&self, delivery: &Delivery) -> CachedMessage {
        let labels = self.labels(delivery.topic.as_str());
        let bytes = i64::try_from(delivery.body.len()).unwrap_or(i64::MAX);
        let amounts = [(self.cached_messages.clone(), 1), (self.cached_bytes.clone(), bytes)];
        for (counter, amount) in &amounts {
            counter.add(*amount, &labels);
        }
        CachedMessage { since: clock::instant(), labels, amounts }
    }

    fn start(
        &self,
        name: &'static str,
        kind: SpanKind,
        topic: &Topic,
        links: Vec<SpanContext>,
        parent: &Context,
    ) -> Operation<'_> {
        let attributes = [
            KeyValue::new("messaging.system", "rocketmq"),
            KeyValue::new("messaging.operation.name", name),
            KeyValue::new("messaging.operation.type", if name == "ack" { "settle" } else { name }),
            KeyValue::new("messaging.destination.name", topic.to_string()),
            KeyValue::new("messaging.client.id", self.client_id.clone()),
        ];
        let group =
            self.group.clone().map(|group| KeyValue::new("messaging.consumer.group.name", group));

        let span = SpanBuilder::from_name(format!("{name} {topic}"))
            .with_kind(kind)
            .with_attributes(attributes.into_iter().chain(group))
            .with_links(links.into_iter().map(Link::with_context).collect())
            .start_with_context(&self.tracer, parent);

        let context = parent.with_span(span);
        let started = clock::instant();
        Operation { instruments: self, context, topic: topic.clone(), started, duration: None }
    }

    fn labels(&self, topic: &str) -> Vec<KeyValue> {
        let group = self.group.clone().map(|group| KeyValue::new("consumer_group", group));
        let client_id = KeyValue::new("client_id", self.client_id.clone());
        [KeyValue::new("topic", topic.to_owned()), client_id].into_iter().chain(group).collect()
    }
}

impl Operation<'_> {
    /// Writes the context of the span into each message that has no context yet.
    pub(crate) fn inject(&self, messages: &mut [grpc::Message]) {
        let first = messages.first().and_then(|first| first.system_properties.as_ref());
        self.describe(messages.len(), first.map(|system| system.message_id.as_str()));
        propagation::inject(&self.context, messages);
    }

    /// Makes the span the current span while `future` runs.
    pub(crate) fn scope<F: Future>(&self, future: F) -> impl Future<Output = F::Output> {
        future.with_context(self.context.clone())
    }

    pub(crate) fn received(self, result: Result<&[Delivery], &Error>) {
        match result {
            Ok(deliveries) => {
                self.describe(
                    deliveries.len(),
                    deliveries.first().map(|first| first.message_id.as_str()),
                );
                for producer in deliveries.iter().filter_map(producer_context) {
                    self.context.span().add_link(producer, Vec::new());
                }
            }
            Err(error) => self.fail(error.kind(), error.to_string()),
        }
    }

    pub(crate) fn processed(self, succeeded: bool) {
        if !succeeded {
            self.fail(
                "ListenerFailure".to_owned(),
                "the listener failed to process the message".to_owned(),
            );
        }
        self.record_duration(succeeded);
    }

    /// Ends an operation that has one result per message, or one error for all messages.
    pub(crate) fn finish<T>(self, result: Result<&[Result<T, Error>], &Error>) {
        let error = result.map_or_else(Some, |each| each.iter().find_map(|one| one.as_ref().err()));
        if let Some(error) = error {
            self.fail(error.kind(), error.to_string());
        }
        for index in 0..self.duration.map_or(0, |(_, messages)| messages) {
            self.record_duration(
                result.is_ok_and(|each| each.get(index).is_some_and(Result::is_ok)),
            );
        }
    }

    /// Sets the id of a single message, or the size of a batch.
    fn describe(&self, count: usize, first_id: Option<&str>) {
        self.context.span().set_attribute(match first_id {
            Some(id) if count == 1 => KeyValue::new("messaging.message.id", id.to_owned()),
            _ => KeyValue::new("messaging.batch.message_count", count as i64),
        });
    }

    fn fail(&self, kind: String, description: String) {
        let span = self.context.span();
        span.set_attribute(KeyValue::new("error.type", kind));
        span.set_status(Status::error(description));
    }

    fn record_duration(&self, succeeded: bool) {
        let Some((histogram, _)) = self.duration else { return };
        let mut labels = self.instruments.labels(self.topic.as_str());
        labels.push(KeyValue::new(
            "invocation_status",
            if succeeded { "success" } else { "failure" },
        ));
        histogram.record(millis_since(self.started), &labels);
    }
}

impl Drop for Operation<'_> {
    fn drop(&mut self) {
        // A task that the listener spawned may keep the context, and with it the span, alive.
        self.context.span().end();
    }
}

impl Drop for CachedMessage {
    fn drop(&mut self) {
        for (counter, amount) in &self.amounts {
            counter.add(-amount, &self.labels);
        }
    }
}

fn producer_context(delivery: &Delivery) -> Option<SpanContext> {
    remote_span(&delivery.opentelemetry_context())
}

fn remote_span(context: &Context) -> Option<SpanContext> {
    Some(context.span().span_context().clone()).filter(SpanContext::is_valid)
}

fn millis_since(start: Instant) -> f64 {
    start.elapsed().as_secs_f64() * 1000.0
}
