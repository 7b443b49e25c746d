//! Trace spans of messages that their producer traces: append to the log, delivery to a consumer, and acknowledgement.
//! Messages are inspected only if a collector is configured.

use bytes::Bytes;
use protocol::properties::{self, name as property};
use protocol::record::Record;
use protocol::whole_batch::{self, Kind};
use remoting::clock;
use store::{Access, Batch, Limits, QueueRef};
use telemetry::trace::{Context, Operation, Step, tracer};

use crate::broker::Broker;

/// The properties that carry a W3C trace context. OpenTelemetry's instrumentations set the first, and
/// RocketMQ 5 clients set the second.
const CONTEXTS: [&str; 2] = ["traceparent", property::TRACE_CONTEXT];

/// An operation in progress on several messages.
#[derive(Debug)]
pub struct Steps {
    operation: Operation,
    group: Option<String>,
    records: Vec<Bytes>,
    start_ns: u64,
}

/// The start time for a span, or `None` if tracing is off.
pub fn begin() -> Option<u64> {
    tracer().map(|_| clock::now_ns())
}

/// Starts the spans of messages that were just appended. The spans end when the producer gets its reply.
pub fn sent(start_ns: Option<u64>, batch: &Batch) -> Option<Steps> {
    let start_ns = start_ns?;
    // The store does not show these records before they are flushed or replicated.
    let records = batch.records().map(Bytes::copy_from_slice).collect();
    Some(Steps { operation: Operation::Send, group: None, records, start_ns })
}

/// Like [`sent`], for a request with several appends.
pub(crate) fn add_sent(steps: &mut Option<Steps>, start_ns: Option<u64>, batch: &Batch) {
    let Some(more) = sent(start_ns, batch) else { return };
    match steps {
        Some(steps) => steps.records.extend(more.records),
        None => *steps = Some(more),
    }
}

/// Records the delivery of `records` to a group.
pub fn received(group: &str, records: &[Bytes]) {
    if let Some(start_ns) = begin() {
        let group = Some(group.to_owned());
        let records = records.to_vec();
        Steps { operation: Operation::Receive, group, records, start_ns }.finish();
    }
}

/// Records the acknowledgement of the messages at `offsets`. A message that is no longer in memory gets no span.
pub fn acknowledged(
    broker: &Broker,
    group: &str,
    queue: QueueRef,
    offsets: impl Iterator<Item = i64>,
) {
    let Some(start_ns) = begin() else { return };
    let one = Limits { messages: 1, bytes: usize::MAX, scan: 1 };
    let read = |offset| broker.store.read(queue, offset, one, Access::Cached, store::All).ok();
    let records = offsets.filter_map(read).flat_map(|read| read.slices).collect();
    let group = Some(group.to_owned());
    Steps { operation: Operation::Ack, group, records, start_ns }.finish();
}

impl Steps {
    /// Ends the operation and records a span for each message that has a trace context.
    pub fn finish(self) {
        let end_ns = clock::now_ns();
        let is_costly = self.records.iter().any(|record| whole_batch::is_costly(record));
        match tokio::runtime::Handle::try_current() {
            Ok(runtime) if is_costly => drop(runtime.spawn_blocking(move || self.record(end_ns))),
            _ => self.record(end_ns),
        }
    }

    fn record(&self, end_ns: u64) {
        let Some(tracer) = tracer() else { return };
        for stored in &self.records {
            // The records of a send do not come from a read, which would have opened a Kafka batch.
            let is_batch = whole_batch::kind(stored) == Some(Kind::Kafka);
            let opened = is_batch.then(|| whole_batch::open_all(stored.clone()).ok()).flatten();
            let mut rest = &opened.as_ref().unwrap_or(stored)[..];
            while let Ok((record, size)) = Record::decode(rest) {
                rest = &rest[size.min(rest.len())..];
                let text = |name| properties::get_str(record.properties, name);
                let Some(parent) = CONTEXTS.into_iter().filter_map(text).find_map(Context::parse)
                else {
                    continue;
                };
                tracer.record(&Step {
                    operation: self.operation,
                    topic: text(property::REAL_TOPIC).unwrap_or(record.topic),
                    group: self.group.as_deref(),
                    queue: record.queue_id,
                    offset: record.queue_offset,
                    parent,
                    start_ns: self.start_ns,
                    end_ns,
                });
            }
        }
    }
}
