//! Continues the trace of an event through a delivery attempt.

use connector::{Receipt, SinkError};
use events::event::{Event, TRACEPARENT};
use telemetry::trace::{Context, DeliverySpan, tracer};

/// The part of an event's trace that belongs to one attempt.
pub(super) struct AttemptSpan {
    /// The trace context for the receiver: that of the new span, or the event's own if no span is
    /// recorded.
    pub(super) traceparent: String,
    span: Option<Box<dyn DeliverySpan>>,
}

impl AttemptSpan {
    /// Returns `None` if the event has no valid trace context.
    pub(super) fn start(event: &Event, target: &str, attempt: u32) -> Option<Self> {
        let parent = Context::parse(event.attribute(TRACEPARENT)?)?;
        let span = tracer().and_then(|tracer| tracer.start_delivery(parent, target, attempt));
        let context = span.as_ref().map_or(parent, |span| span.context());
        Some(Self { traceparent: context.to_string(), span })
    }

    /// `index` is the position of the event in its batch.
    pub(super) fn end(self, result: &Result<Receipt, SinkError>, index: usize) {
        let Some(span) = self.span else { return };
        match result {
            Ok(receipt) => match receipt.failures.binary_search_by_key(&index, |(at, _)| *at) {
                Ok(found) => span.end(receipt.failures[found].1.status, false),
                Err(_) => span.end(receipt.status, true),
            },
            Err(error) => span.end(error.status, false),
        }
    }
}
