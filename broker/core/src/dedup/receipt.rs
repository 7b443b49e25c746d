//! The receipt of a send, and its stored form. A chunk is a sequence of receipts.
//!
//! ```text
//! hash u64 | length of the rest | digest u32 | store time | position | queue id | queue offset |
//! flags u8 | due time, send number (if recallable) | message id (if the window has a key)
//! ```
//!
//! The fixed numbers are big-endian, and the others are varints.

use protocol::dedup::Rule;
use protocol::fnv;
use protocol::name::{TIMER_TOPIC, TRANSACTION_HALF_TOPIC};
use protocol::properties::{self, name as property};
use protocol::record::Record;
use protocol::varint::{self, get, put};

use crate::delay::recall::{Recall, SEND_NUMBER};

const HELD: u8 = 1;
const RECALLABLE: u8 = 2;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Receipt {
    /// See [`digest`].
    pub(crate) digest: u32,
    pub(crate) stored_ms: i64,
    pub(crate) position: u64,
    pub(crate) queue_id: i32,
    pub(crate) queue_offset: i64,
    /// The message was delayed, or part of a transaction.
    pub(crate) is_held: bool,
    pub(crate) recall: Option<Recall>,
    /// Empty if the window compares ids.
    pub(crate) id: String,
}

/// Whether the records of this topic wait to enter another one.
#[inline]
pub(super) fn is_holder(topic: &str) -> bool {
    topic == TIMER_TOPIC || topic == TRANSACTION_HALF_TOPIC
}

/// Covers the parts of a message that a repetition must share with it: the body, the tag, the message group and the
/// lite topic.
#[inline]
pub(crate) fn digest(body_crc: u32, properties: &[u8]) -> u32 {
    let part = |(name, value): (&[u8], &[u8])| match name {
        b"TAGS" | b"__SHARDINGKEY" | b"__LITE_TOPIC" if !value.is_empty() => {
            fnv::hash32(name.iter().chain(value).copied())
        }
        _ => 0,
    };
    properties::pairs(properties).map(part).fold(body_crc, |all, part| all ^ part)
}

impl Receipt {
    /// The receipt of a stored message.
    #[inline]
    pub(crate) fn of(record: &Record<'_>, rule: &Rule) -> Self {
        let text = |name| properties::get_str(record.properties, name);
        let is_held = is_holder(record.topic);
        let real_queue_id = || text(property::REAL_QUEUE_ID)?.parse().ok();
        let recall = || {
            let send_number = text(SEND_NUMBER)?.parse().ok()?;
            Some(Recall { due_ms: text(property::TIMER_OUT_MS)?.parse().ok()?, send_number })
        };
        let id = rule.key.as_ref().and_then(|_| text(property::UNIQ_KEY));
        Self {
            digest: digest(record.body_crc, record.properties),
            stored_ms: record.store_timestamp,
            position: record.physical_offset.cast_unsigned(),
            queue_id: is_held.then(real_queue_id).flatten().unwrap_or(record.queue_id),
            queue_offset: record.queue_offset,
            is_held,
            recall: is_held.then(recall).flatten(),
            id: id.unwrap_or_default().to_owned(),
        }
    }

    /// The id of the first send. `own` is that of the repetition.
    pub(crate) fn id_or<'a>(&'a self, own: &'a str) -> &'a str {
        if self.id.is_empty() { own } else { &self.id }
    }

    #[inline]
    pub(super) fn write(&self, out: &mut Vec<u8>, hash: u64) {
        out.extend_from_slice(&hash.to_be_bytes());
        let length_at = out.len();
        out.push(0);

        out.extend_from_slice(&self.digest.to_be_bytes());
        put(out, self.stored_ms.cast_unsigned());
        put(out, self.position);
        put(out, self.queue_id.cast_unsigned().into());
        put(out, self.queue_offset.cast_unsigned());
        out.push(if self.is_held { HELD } else { 0 } | self.recall.map_or(0, |_| RECALLABLE));
        if let Some(Recall { due_ms, send_number }) = self.recall {
            put(out, due_ms.cast_unsigned());
            put(out, send_number);
        }
        out.extend_from_slice(self.id.as_bytes());

        match out.len() - length_at - 1 {
            length @ ..0x80 => out[length_at] = length as u8,
            length => {
                let mut bytes = Vec::new();
                put(&mut bytes, length as u64);
                out.splice(length_at..=length_at, bytes);
            }
        }
    }

    /// Reads only the store time.
    #[inline]
    pub(super) fn stored_ms(input: &[u8]) -> Option<i64> {
        get(&mut input.get(4..)?).map(u64::cast_signed)
    }

    pub(super) fn read(mut input: &[u8]) -> Option<Self> {
        let input = &mut input;
        let digest = u32::from_be_bytes(input.split_off(..4)?.try_into().ok()?);
        let stored_ms = get(input)?.cast_signed();
        let position = get(input)?;
        let queue_id = get(input)?.try_into().ok()?;
        let queue_offset = get(input)?.cast_signed();
        let flags = *input.split_off_first()?;
        let recall = match flags & RECALLABLE {
            0 => None,
            _ => Some(Recall { due_ms: get(input)?.cast_signed(), send_number: get(input)? }),
        };
        let id = String::from_utf8_lossy(input).into_owned();
        let is_held = flags & HELD != 0;
        Some(Self { digest, stored_ms, position, queue_id, queue_offset, is_held, recall, id })
    }
}

/// The hash of each receipt in a chunk, with its bytes for [`Receipt::read`].
pub(super) fn all(mut chunk: &[u8]) -> impl Iterator<Item = (u64, &[u8])> {
    std::iter::from_fn(move || {
        let hash = u64::from_be_bytes(chunk.split_off(..8)?.try_into().ok()?);
        let length = usize::try_from(get(&mut chunk)?).ok()?;
        Some((hash, chunk.split_off(..length)?))
    })
}

/// Takes the first receipts, until they have at least `bytes`. Returns `None` if there is none.
pub(super) fn split_off<'r>(receipts: &mut &'r [u8], bytes: usize) -> Option<&'r [u8]> {
    let mut length = 0;
    for (_, rest) in all(receipts) {
        length += 8 + varint::size(rest.len() as u64) + rest.len();
        if length >= bytes {
            break;
        }
    }
    receipts.split_off(..length).filter(|chunk| !chunk.is_empty())
}

/// The last receipt with a hash.
pub(super) fn find(chunk: &[u8], hash: u64) -> Option<Receipt> {
    Receipt::read(all(chunk).filter(|(known, _)| *known == hash).last()?.1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stored_form_never_changes() {
        let plain = Receipt {
            digest: 7,
            stored_ms: 300,
            position: 9,
            queue_id: 2,
            queue_offset: 5,
            ..Receipt::default()
        };
        let recall = Some(Recall { due_ms: 4, send_number: 6 });
        let held = Receipt { is_held: true, recall, id: "a".to_owned(), ..plain };
        let long = Receipt { id: "a".repeat(200), ..plain };

        let mut chunk = Vec::new();
        plain.write(&mut chunk, 1);
        held.write(&mut chunk, 2);
        let expected = [
            &b"\0\0\0\0\0\0\0\x01\x0a\0\0\0\x07\xac\x02\x09\x02\x05\0"[..],
            b"\0\0\0\0\0\0\0\x02\x0d\0\0\0\x07\xac\x02\x09\x02\x05\x03\x04\x06a",
        ];
        assert_eq!(chunk, expected.concat());

        long.write(&mut chunk, 1);
        assert_eq!([1, 2, 3].map(|hash| find(&chunk, hash)), [Some(long), Some(held), None]);
    }
}
