//! The W3C trace context of messages, and the interface through which brokers and proxies record spans.

use std::fmt;
use std::sync::{Arc, OnceLock};

/// A position in a trace: the content of the `traceparent` header of W3C Trace Context.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Context {
    pub trace_id: [u8; 16],
    pub span_id: [u8; 8],
    /// Whether the producer records this trace.
    pub sampled: bool,
}

impl Context {
    /// Parses `00-<32 digits>-<16 digits>-<2 digits>` without allocating. Later versions may append fields.
    pub fn parse(text: &str) -> Option<Self> {
        let bytes = text.as_bytes();
        let version = hex::<1>(bytes.get(..2)?)?[0];
        let whole = if version == 0 {
            bytes.len() == 55
        } else {
            matches!(bytes.get(55), None | Some(b'-'))
        };
        let dashes = [2, 35, 52].iter().all(|at| bytes.get(*at) == Some(&b'-'));
        if version == 0xff || !whole || !dashes {
            return None;
        }
        let trace_id = hex(bytes.get(3..35)?)?;
        let span_id = hex(bytes.get(36..52)?)?;
        let sampled = hex::<1>(bytes.get(53..55)?)?[0] & 1 == 1;
        (trace_id != [0; 16] && span_id != [0; 8]).then_some(Self { trace_id, span_id, sampled })
    }
}

/// Writes the value of a `traceparent` header.
impl fmt::Display for Context {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let trace = u128::from_be_bytes(self.trace_id);
        let span = u64::from_be_bytes(self.span_id);
        write!(f, "00-{trace:032x}-{span:016x}-{:02x}", u8::from(self.sampled))
    }
}

/// Decodes exactly `2 * N` lower-case hexadecimal digits.
fn hex<const N: usize>(text: &[u8]) -> Option<[u8; N]> {
    let is_canonical = text.len() == 2 * N && !text.iter().any(u8::is_ascii_uppercase);
    const_hex::decode_to_array(text).ok().filter(|_| is_canonical)
}

/// The operation that a span describes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Operation {
    /// The broker appended a message to the log.
    Send,
    /// The broker delivered a message to a consumer.
    Receive,
    /// A consumer acknowledged a message.
    Ack,
}

/// One finished operation on a message that carries a trace context.
#[derive(Debug, Clone, Copy)]
pub struct Step<'a> {
    pub operation: Operation,
    pub topic: &'a str,
    pub group: Option<&'a str>,
    pub queue: i32,
    pub offset: i64,
    pub parent: Context,
    /// Nanoseconds since 1970.
    pub start_ns: u64,
    pub end_ns: u64,
}

/// Turns steps into spans. The crate `otlp` implements this trait with the OpenTelemetry SDK.
pub trait Tracer: fmt::Debug + Send + Sync {
    /// Records a span if the trace is sampled. Never blocks, and does not allocate for a trace that is not sampled.
    fn record(&self, step: &Step<'_>);

    /// Starts the span of one attempt to deliver an event to `target`. Returns `None` if no span is recorded.
    fn start_delivery(
        &self,
        parent: Context,
        target: &str,
        attempt: u32,
    ) -> Option<Box<dyn DeliverySpan>>;
}

/// The span of a delivery attempt that is in progress.
pub trait DeliverySpan: Send + Sync {
    /// The parent for the spans of the receiver.
    fn context(&self) -> Context;

    /// Ends the span. `status` is the HTTP status of the response, if there was one.
    fn end(self: Box<Self>, status: Option<u16>, is_delivered: bool);
}

static TRACER: OnceLock<Arc<dyn Tracer>> = OnceLock::new();

/// Sets the tracer of this process. Only the first call has an effect.
pub fn install(tracer: Arc<dyn Tracer>) {
    TRACER.get_or_init(|| tracer);
}

/// The tracer of this process, or `None` if tracing is off.
pub fn tracer() -> Option<&'static dyn Tracer> {
    TRACER.get().map(AsRef::as_ref)
}

#[cfg(test)]
mod tests {
    use super::*;

    const PARENT: &str = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";

    #[test]
    fn only_a_well_formed_traceparent_is_a_context() {
        let context = Context::parse(PARENT).unwrap();
        assert_eq!((context.trace_id[0], context.span_id[7], context.sampled), (0x4b, 0xb7, true));
        assert_eq!(context.to_string(), PARENT);
        assert!(!Context::parse(&PARENT.replace("-01", "-00")).unwrap().sampled);
        assert_eq!(
            Context::parse(&PARENT.replacen("00", "cc", 1)),
            Some(context),
            "a later version"
        );
        assert!(Context::parse(&(PARENT.replacen("00", "cc", 1) + "-more")).is_some());
        for wrong in [
            "",
            "trace",
            &PARENT[..54],
            &(PARENT.to_owned() + "-more"),
            &PARENT.replacen("00", "ff", 1),
            &PARENT.to_uppercase(),
            &PARENT.replace("4bf92f3577b34da6a3ce929d0e0e4736", &"0".repeat(32)),
            &PARENT.replace("00f067aa0ba902b7", &"0".repeat(16)),
            &PARENT.replace("4bf9", "4bé"),
        ] {
            assert_eq!(Context::parse(wrong), None, "{wrong}");
        }
    }
}
