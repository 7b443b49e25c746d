//! The property with which a copy counts for `retention.bytes` as its original does.
//!
//! ```text
//! MIRROR_SIZE    BYTES/EXCESS/SEAL
//! ```
//!
//! The copy of a record from a compressed batch is many times larger than its share of the batch. `EXCESS` is a running
//! total, so a broker reads two copies to measure all copies between them. The seal is a hash of the value, of
//! `MIRROR_FROM`, the topic and the born time, so it does not fit a resent message. The numbers are hexadecimal, and
//! have fixed widths. Clusters store this format, so it must not change.

use crate::flows::hash;
use crate::properties;
use crate::record::{OVERHEAD, Record, V1_TOPIC_BYTES_MAX};

pub const FROM: &str = "MIRROR_FROM";
pub const SIZE: &str = "MIRROR_SIZE";

/// The name, the three numbers, and four separators.
const PROPERTY_BYTES: usize = SIZE.len() + 8 + 12 + 8 + 4;
/// The total starts again at 0 when it has filled its digits.
const EXCESS_MODULUS: u64 = 1 << 48;
/// The size by which an IPv6 address is longer than an IPv4 address.
const V6_BYTES: usize = 12;

/// The sizes that a copy states.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CopySize<'a> {
    /// The source queue, as `SITE/BROKER/QUEUE`.
    pub source: &'a str,
    /// The size with which the copy counts.
    pub bytes: u64,
    /// The number of bytes by which this copy and the earlier ones from its source queue exceed their originals.
    pub excess: u64,
}

/// A copy that a mirror is about to store.
#[derive(Debug, Clone, Copy)]
pub struct NewCopy<'a> {
    pub original: &'a Record<'a>,
    pub topic: &'a str,
    pub born_ms: i64,
}

impl<'a> CopySize<'a> {
    /// Reads the property of a stored record.
    pub fn of(record: &Record<'a>) -> Option<Self> {
        let (text, found) = properties::get_str(record.properties, SIZE)?.rsplit_once('/')?;
        let from = properties::get_str(record.properties, FROM)?;
        let expected = seal(text, from.as_bytes(), record.topic, record.born_timestamp);
        if u64::from_str_radix(found, 16) != Ok(expected) {
            return None;
        }

        let (bytes, excess) = text.split_once('/')?;
        let mut parts = from.rsplitn(5, '/');
        let sequence: u64 = parts.nth(1)?.parse().ok()?;
        // A mirror does not know the address that the target stores in each copy.
        let host_bytes = if record.store_host.is_ipv6() { V6_BYTES as u64 } else { 0 };
        let excess = u64::from_str_radix(excess, 16).ok()?;
        Some(Self {
            source: parts.nth(2)?,
            bytes: u64::from_str_radix(bytes, 16).ok()?,
            excess: excess.saturating_add(sequence.saturating_mul(host_bytes)),
        })
    }
}

impl NewCopy<'_> {
    /// Appends the property to the copy's other properties, which are `out[start..]`. Takes and returns the total excess
    /// of the source queue. A queue gets no such properties before the first record of a batch.
    pub fn add_size(&self, excess: u64, out: &mut Vec<u8>, start: usize) -> u64 {
        let Self { original, topic, born_ms } = *self;
        let smaller =
            original.batch_share().or_else(|| CopySize::of(original).map(|size| size.bytes));
        if smaller.is_none() && excess == 0 {
            return 0;
        }

        let own = || stored_bytes(original, original.topic, original.properties.len());
        let bytes = smaller.unwrap_or_else(own).min(u32::MAX.into());
        let stored = stored_bytes(original, topic, out.len() - start + PROPERTY_BYTES);
        let excess = (excess % EXCESS_MODULUS + stored.saturating_sub(bytes)) % EXCESS_MODULUS;

        let text = format!("{bytes:08x}/{excess:012x}");
        let from = properties::get(&out[start..], FROM).unwrap_or_default();
        let value = format!("{text}/{:08x}", seal(&text, from, topic, born_ms));
        properties::append(out, SIZE, value.as_bytes());
        excess
    }
}

/// The size of a record with another topic and other properties, on a broker with an IPv4 address.
fn stored_bytes(record: &Record<'_>, topic: &str, properties_bytes: usize) -> u64 {
    let born_host = if record.born_host.is_ipv6() { V6_BYTES } else { 0 };
    let topic_bytes = topic.len() + usize::from(topic.len() > V1_TOPIC_BYTES_MAX);
    (OVERHEAD + born_host + record.body.len() + topic_bytes + properties_bytes) as u64
}

/// Returns a hash of 32 bits.
fn seal(text: &str, from: &[u8], topic: &str, born_ms: i64) -> u64 {
    hash(&[text.as_bytes(), from, topic.as_bytes(), &born_ms.to_be_bytes()]) >> 32
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record<'a>(topic: &'a str, host: &str, properties: &'a [u8]) -> Record<'a> {
        Record {
            body_crc: 0,
            queue_id: 0,
            flag: 0,
            queue_offset: 0,
            physical_offset: 0,
            sys_flag: 0,
            born_timestamp: 7,
            born_host: host.parse().unwrap(),
            store_timestamp: 8,
            store_host: host.parse().unwrap(),
            reconsume_times: 0,
            prepared_transaction_offset: 0,
            body: b"a value",
            topic,
            properties,
        }
    }

    /// The properties of a copy, and the total excess after it.
    fn copy(original: &Record<'_>, topic: &str, sequence: u64, excess: u64) -> (Vec<u8>, u64) {
        let mut text = Vec::new();
        properties::append(&mut text, FROM, format!("a/x/y/3/17/0/{sequence}/f").as_bytes());
        let excess = NewCopy { original, topic, born_ms: 7 }.add_size(excess, &mut text, 0);
        (text, excess)
    }

    fn opened(host: &str) -> Record<'static> {
        Record {
            prepared_transaction_offset: crate::record::BATCH_SHARE | 20,
            ..record("t", host, b"")
        }
    }

    #[test]
    fn the_excess_between_two_copies_leaves_the_size_of_the_original() {
        let long = "t".repeat(200);
        for (topic, host) in [("t", "10.0.0.1:1"), ("t", "[::1]:1"), (long.as_str(), "10.0.0.1:1")]
        {
            let (first, excess) = copy(&opened(host), topic, 9, 0);
            let (second, _) = copy(&opened(host), topic, 10, excess);
            let stored = record(topic, host, &second);
            let stored_bytes = stored.encode_into(&mut Vec::new()).unwrap() as u64;

            let before = CopySize::of(&record(topic, host, &first)).unwrap();
            let after = CopySize::of(&stored).unwrap();
            assert_eq!((after.source, after.bytes), ("a/x/y/3", 20));
            assert_eq!(stored_bytes - (after.excess - before.excess), 20, "{topic} {host}");
        }
    }

    #[test]
    fn a_further_hop_keeps_the_size_and_a_resent_copy_loses_it() {
        let host = "10.0.0.1:1";
        let (first, _) = copy(&opened(host), "t", 0, 0);
        let stored = record("t", host, &first);
        let (second, _) = copy(&stored, "u", 0, 0);

        assert_eq!(CopySize::of(&record("u", host, &second)).map(|size| size.bytes), Some(20));
        assert_eq!(CopySize::of(&record("u", host, &first)), None);
        assert_eq!(CopySize::of(&Record { born_timestamp: 9, ..stored }), None);
    }

    #[test]
    fn an_ordinary_message_gets_a_size_only_after_a_batch() {
        let host = "10.0.0.1:1";
        let original = record("t", host, b"");
        let bytes = original.encode_into(&mut Vec::new()).unwrap() as u64;
        for (excess, expected) in [(0, None), (1, Some(bytes))] {
            let (text, _) = copy(&original, "t", 0, excess);
            assert_eq!(CopySize::of(&record("t", host, &text)).map(|size| size.bytes), expected);
        }
    }
}
