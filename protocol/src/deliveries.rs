//! The stored forms of the deliveries of rules: their ids, the group names that are derived from them, and packed events.

use std::io::Write as _;

use bytes::Bytes;
use flate2::write::ZlibEncoder;

use crate::fnv;
use crate::formatting::formatted;

/// The property of a packed message, whose body is the event's properties followed by its data, compressed together.
/// The value is the length of the properties in bytes.
pub const PACKED: &str = "EB_PACKED";

/// Computes the id of a delivery. It is the same for every attempt and on every proxy.
pub fn delivery_id(bus: &str, queue: &str, offset: i64, rule: &str, target: &str) -> String {
    let offset = offset.to_string();
    let parts = [bus, queue, &offset, rule, target];
    let reversed = [target, rule, &offset, queue, bus];
    formatted(32, format_args!("{:016x}{:016x}", hash(&parts), hash(&reversed)))
}

/// The consumer group whose offsets record which dead letters of a target have been redriven.
pub fn redriven_group(bus: &str, rule: &str, target: &str) -> String {
    format!("EVENTBRIDGE%%REDRIVEN%{}", delivery_id(bus, "", 0, rule, target))
}

/// Compresses properties and body together, for a message that would otherwise exceed a broker's size limits.
pub fn pack(stored: &[u8], body: &[u8]) -> (Vec<u8>, Bytes) {
    let mut encoder = ZlibEncoder::new(Vec::new(), flate2::Compression::default());
    let written = encoder.write_all(stored).and_then(|()| encoder.write_all(body));
    let packed = written.and_then(|()| encoder.finish()).expect("writing to a Vec cannot fail");
    (crate::properties::encode([(PACKED, stored.len().to_string().as_str())]), packed.into())
}

/// FNV-1a over the parts, with a separator after each. Receivers store delivery ids, so this function must never change.
pub fn hash(parts: &[&str]) -> u64 {
    let hash = fnv::hash64(fnv::separated(parts.iter().map(|part| part.as_bytes())));
    // The low bits of FNV depend on only a few input bits, so the high bits are mixed in.
    hash ^ hash >> 29
}
