//! Writes the trace context into messages, and reads it from them.
//!
//! The field `trace_context` always has a W3C `traceparent` value. If the application has installed
//! a global propagator, its fields also travel as user properties, as in OpenTelemetry's
//! instrumentations of other clients.

use std::collections::{BTreeMap, HashMap};

use opentelemetry::context::FutureExt as _;
use opentelemetry::propagation::Extractor;
use opentelemetry::trace::{
    SpanContext, SpanId, TraceContextExt as _, TraceFlags, TraceId, TraceState,
};
use opentelemetry::{Context, global};
use protocol::grpc;
use protocol::properties::is_reserved;
use tracing::debug;

use crate::delivery::Delivery;
use crate::message::{PROPERTIES_BYTES_MAX, PROPERTIES_MAX};

const TRACEPARENT: &str = "traceparent";
/// The room that is left for system properties, such as the message group, which servers count too.
const SYSTEM_BYTES: usize = 256;

impl Delivery {
    /// The context in which the message was sent: the producer's span and its baggage. Use it as
    /// the parent of the work on a message from a stream or from `receive`. A listener already runs
    /// in this trace.
    pub fn opentelemetry_context(&self) -> Context {
        extract(&self.properties, &self.trace_context)
    }
}

/// Makes the context of a message the current one while `future` runs.
pub(crate) fn in_trace_of<F: Future>(
    delivery: &Delivery,
    future: F,
) -> impl Future<Output = F::Output> {
    future.with_context(delivery.opentelemetry_context())
}

/// The context of a message. As in the broker, a property takes precedence over the field.
pub(super) fn extract(properties: &BTreeMap<String, String>, field: &Option<String>) -> Context {
    // The default propagator returns the current context, which is not that of the message.
    let _empty = Context::new().attach();
    let context = global::get_text_map_propagator(|propagator| {
        propagator.extract_with_context(&Context::new(), &Properties(properties))
    });
    if context.span().span_context().is_valid() {
        return context;
    }

    match properties.get(TRACEPARENT).into_iter().chain(field).find_map(|text| parse(text)) {
        Some(span) => context.with_remote_span_context(span),
        None => context,
    }
}

/// Writes `context` into each message that has no trace context yet.
pub(super) fn inject(context: &Context, messages: &mut [grpc::Message]) {
    let span = context.span().span_context().clone();
    let traceparent = span.is_valid().then(|| {
        format!("00-{}-{}-{:02x}", span.trace_id(), span.span_id(), u8::from(span.is_sampled()))
    });

    let mut fields = HashMap::<String, String>::new();
    global::get_text_map_propagator(|propagator| propagator.inject_context(context, &mut fields));
    fields.retain(|key, value| {
        !value.is_empty() && !is_reserved(key) && !value.chars().any(char::is_control)
    });

    for grpc::Message { system_properties, user_properties, .. } in messages {
        let Some(system) = system_properties else { continue };
        if system.trace_context.is_some() || user_properties.contains_key(TRACEPARENT) {
            continue;
        }
        system.trace_context.clone_from(&traceparent);

        let all = user_properties.iter().chain(&fields).flat_map(|(key, value)| [key, value]);
        let bytes: usize = all.chain(&system.keys).chain(&system.tag).map(String::len).sum();
        // Tracing must not make the server refuse a message.
        if user_properties.len() + fields.len() <= PROPERTIES_MAX
            && bytes + SYSTEM_BYTES <= PROPERTIES_BYTES_MAX
        {
            for (key, value) in &fields {
                user_properties.entry(key.clone()).or_insert_with(|| value.clone());
            }
        } else if !fields.is_empty() {
            debug!("the properties of a message have no room for baggage and trace state");
        }
    }
}

/// Parses `00-<32 digits>-<16 digits>-<2 digits>`. Later versions may append fields.
fn parse(traceparent: &str) -> Option<SpanContext> {
    fn bytes<const N: usize>(text: Option<&str>) -> Option<[u8; N]> {
        let text =
            text.filter(|digits| digits.len() == 2 * N && !digits.contains(char::is_uppercase))?;
        const_hex::decode_to_array(text).ok()
    }

    let mut parts = traceparent.split('-');
    let [version] = bytes(parts.next())?;
    let trace_id = TraceId::from_bytes(bytes(parts.next())?);
    let span_id = SpanId::from_bytes(bytes(parts.next())?);
    let [flags] = bytes(parts.next())?;

    let is_known = version != 0xff && (version > 0 || parts.next().is_none());
    let flags = TraceFlags::new(flags) & TraceFlags::SAMPLED;
    let span = SpanContext::new(trace_id, span_id, flags, true, TraceState::NONE);
    (is_known && span.is_valid()).then_some(span)
}

struct Properties<'a>(&'a BTreeMap<String, String>);

impl Extractor for Properties<'_> {
    fn get(&self, key: &str) -> Option<&str> {
        self.0.get(key).map(String::as_str)
    }

    fn keys(&self) -> Vec<&str> {
        self.0.keys().map(String::as_str).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_well_formed_traceparent_is_a_context() {
        let valid = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";
        let span = parse(valid).unwrap();
        assert_eq!(
            (span.span_id().to_string(), span.is_sampled()),
            (valid[36..52].to_owned(), true)
        );
        assert_eq!(parse(&format!("cc{}-more", &valid[2..])), Some(span));
        for invalid in [
            "",
            &valid[..54],
            &format!("{valid}-more"),
            &valid.replacen("00", "ff", 1),
            &valid.to_uppercase(),
            &valid.replace("00f067aa0ba902b7", "0000000000000000"),
            &valid.replace("4bf9", "4bé"),
        ] {
            assert_eq!(parse(invalid), None, "{invalid}");
        }
    }
}
