//! The body of a log record that holds the batch of a Kafka producer.
//!
//! The body is the batch without its base offset. Zeros follow if the batch has more records than
//! bytes, because each message takes one position of the log. `docs/internals/storage-format.md`
//! describes the record.

mod head;
mod messages;
mod prepare;
mod recompress;
mod search;

use std::ops::Range;

use bytes::Bytes;

pub use self::head::{COUNT_MAX, Head, clear_producer, set_append_time};
pub use self::messages::{Message, each_message};
pub use self::prepare::{Options, PLAIN_BYTES_MAX, Prepared, prepare};
pub use self::recompress::recompress;
pub use self::search::{may_have_key, may_have_tag};
use super::batch::{Batch, Error};
use super::records;
use crate::properties::{NAME_END, VALUE_END, name};
use crate::record::sys_flag::{INNER_BATCH, KAFKA_BATCH, KAFKA_ORDERED};

/// Appends the first 16 bytes of the batch on the wire: the offset, the length, and the leader epoch
/// -1. Returns the part of `body` that follows them.
#[inline]
pub fn put_head(out: &mut Vec<u8>, base_offset: i64, body: &[u8]) -> Option<Range<usize>> {
    let length = Head::of(body)?.length;

    let mut start = [0xff; 16];
    start[..8].copy_from_slice(&base_offset.to_be_bytes());
    start[8..12].copy_from_slice(&body[..4]);
    out.extend_from_slice(&start);
    Some(head::at::MAGIC..length)
}

/// The batch of a body, for decoding its records. The checksum is not verified.
pub fn batch(mut body: Bytes, base_offset: i64) -> Result<Batch, Error> {
    let head = Head::of(&body).ok_or(Error::Malformed)?;
    body.truncate(head.length);
    Batch::decode(body, base_offset)
}

/// Whether decompressing and converting the records may take too long for a worker thread.
pub fn is_costly(body: &[u8]) -> bool {
    const CHEAP_RECORDS_MAX: i32 = 2048;
    const CHEAP_BYTES_MAX: usize = 512 << 10;

    Head::unpadded(body).is_some_and(|head| {
        head.count > CHEAP_RECORDS_MAX
            || head.codec.plain_bytes_estimate(head.records(body)) > CHEAP_BYTES_MAX
    })
}

/// The properties of the log record.
pub fn properties(count: i32) -> impl AsRef<[u8]> {
    let mut text = smallvec::SmallVec::<u8, 24>::from(name::INNER_NUM.as_bytes());
    text.push(NAME_END);
    text.extend(itoa::Buffer::new().format(count).as_bytes());
    text.push(VALUE_END);
    text
}

/// The system flag of the log record. In an ordered topic, the key is also the message group.
pub fn sys_flag(is_ordered: bool) -> i32 {
    INNER_BATCH | KAFKA_BATCH | if is_ordered { KAFKA_ORDERED } else { 0 }
}

/// The born time of the log record. It is 0 if a message cannot have the batch's time, and the
/// broker then takes its own.
pub fn born_ms(head: &Head) -> i64 {
    records::born_ms(head.max_time_ms)
}
