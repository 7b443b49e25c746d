//! The fuzz targets. Each is a plain function, so that any driver can feed it. No input may cause a panic.

mod batches;
mod connectors;
mod rocketmq;
mod schemas;

/// Returns whether the input was decoded, and panics if a property does not hold.
pub(crate) type Target = fn(&[u8]) -> bool;

/// Divides the input of a target that needs two parts. Unlike a length, it survives the insertion of bytes.
pub(crate) const SEPARATOR: &[u8] = b"<part>";

/// Every target under its name, which is also that of its libFuzzer binary.
pub(crate) fn all() -> impl Iterator<Item = (&'static str, Target)> {
    [rocketmq::TARGETS, connectors::TARGETS, schemas::TARGETS, batches::TARGETS]
        .into_iter()
        .flatten()
        .copied()
}

/// The bytes before and after the first separator. Without one, the second part is empty.
fn parts(input: &[u8]) -> (&[u8], &[u8]) {
    match input.windows(SEPARATOR.len()).position(|window| window == SEPARATOR) {
        Some(at) => (&input[..at], &input[at + SEPARATOR.len()..]),
        None => (input, &[]),
    }
}

/// The output of a decoder becomes a part of an event, so it must be one JSON value.
fn check_json(text: &str) {
    if let Err(error) = serde_json::from_str::<serde::de::IgnoredAny>(text) {
        panic!("the output is not JSON: {error}: {text}");
    }
}
