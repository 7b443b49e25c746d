//! Validates the batch of a producer, and makes it the body of a log record.
//!
//! Kafka's consumers get the stored bytes, so a batch that one of their decoders refuses would stop
//! them for good. A batch is therefore stored as it came only if it is strictly regular. Any other
//! batch that can be decoded is encoded again.

use bytes::Bytes;

use super::head::{self, COUNT_MAX, Head, at};
use super::messages::each_message;
use crate::kafka::batch::{
    Batch, Builder, CODEC_BITS, Error, HEADERS_MAX, LOG_APPEND_TIME, OFFSET_BYTES, Result,
    TRANSACTIONAL,
};
use crate::varint;

/// No stored batch is larger after decompression, whatever [`Options::bytes_max`] is.
pub const PLAIN_BYTES_MAX: usize = 16 << 20;
/// A message counts with this size, its body and its properties.
const MESSAGE_OVERHEAD: usize = 64;
/// The encoded length of a field that is null.
const NULL: u8 = 1;

#[derive(Debug, Clone, Copy)]
pub struct Options {
    /// The time that consumers see in place of the producer's times.
    pub append_time_ms: Option<i64>,
    /// The size limit of the decompressed records, and also of their messages.
    pub bytes_max: usize,
    /// The size limit of the body of one message.
    pub body_max: usize,
}

#[derive(Debug, Clone)]
pub struct Prepared {
    pub body: Bytes,
    pub head: Head,
    /// The earliest time that a consumer sees.
    pub min_time_ms: i64,
    /// The size of the records without compression.
    pub plain_bytes: usize,
    pub largest_value: usize,
    /// A record has a header with a tag or an event type, which the catalogue counts.
    pub has_labels: bool,
    pub has_null_key: bool,
}

/// Takes one batch whose checksum [`Batch::split`] has verified. `whole_batch::open` can open the
/// result. The body of a usual batch is a slice of `whole`.
///
/// A transactional batch loses that attribute and its producer, because it enters its partition only
/// after the commit.
pub fn prepare(whole: &Bytes, options: Options) -> Result<Prepared> {
    let limit = options.bytes_max.min(PLAIN_BYTES_MAX);
    let mut body = whole.slice(OFFSET_BYTES.min(whole.len())..);
    let mut head = sent_head(&body)?;
    let is_transactional = head::attributes(&body) & TRANSACTIONAL != 0;

    let summary = match summarize(&body, &head, limit) {
        Ok(summary) => summary,
        Err(error) if error.is_too_large() => return Err(error),
        Err(_) => {
            body = encode_again(&body, &head, limit)?;
            head = sent_head(&body)?;
            summarize(&body, &head, limit)?
        }
    };
    if summary.messages_bytes_max > limit || summary.message_bytes_max > options.body_max {
        check_messages(&body, &head, limit, options.body_max)?;
    }

    let max_time_ms = options.append_time_ms.unwrap_or(summary.max_time_ms);
    let time_type = if options.append_time_ms.is_some() { LOG_APPEND_TIME } else { 0 };
    let attributes = head.codec as i16 | time_type;
    if is_transactional
        || attributes != head::attributes(&body)
        || max_time_ms != head.max_time_ms
        || body.len() != head.padded_length()
    {
        let mut changed = body.to_vec();
        head::put(&mut changed, at::ATTRIBUTES, &attributes.to_be_bytes());
        head::put(&mut changed, at::MAX_TIME, &max_time_ms.to_be_bytes());
        if is_transactional {
            changed[at::PRODUCER..at::COUNT].fill(0xff);
        }
        head::renew_checksum(&mut changed);
        changed.resize(head.padded_length(), 0);

        body = changed.into();
        head = Head::of(&body).expect("the lengths have not changed");
    }

    Ok(Prepared {
        body,
        head,
        min_time_ms: options.append_time_ms.unwrap_or(summary.min_time_ms),
        plain_bytes: summary.plain_bytes,
        largest_value: summary.largest_value,
        has_labels: summary.has_labels,
        has_null_key: summary.has_null_key,
    })
}

fn sent_head(body: &Bytes) -> Result<Head> {
    if let Some(head) = Head::unpadded(body).filter(|head| head.length == body.len()) {
        return Ok(head);
    }
    let count = Batch::decode(body.clone(), 0)?.count.max(0) as usize;
    Error::check_size("records in the batch", count, COUNT_MAX as usize)?;
    Err(Error::Malformed)
}

struct Summary {
    min_time_ms: i64,
    max_time_ms: i64,
    plain_bytes: usize,
    largest_value: usize,
    has_labels: bool,
    has_null_key: bool,
    /// Upper bounds of the size of the largest message, and of all messages.
    message_bytes_max: usize,
    messages_bytes_max: usize,
}

/// Fails unless the batch is strictly regular.
fn summarize(body: &[u8], head: &Head, limit: usize) -> Result<Summary> {
    if head::attributes(body) & !(CODEC_BITS | TRANSACTIONAL) != 0 {
        return Err(Error::Malformed);
    }
    head.codec.with_plain(head.records(body), limit, |records| {
        walk(records, head.count, head::base_time_ms(body)).ok_or(Error::Malformed)
    })
}

/// This loop is the largest cost of producing, apart from decompression.
fn walk(mut rest: &[u8], count: i32, base_time_ms: i64) -> Option<Summary> {
    /// The names of the properties, the words of the mark, and the hash of a long key.
    const MESSAGE_BYTES_MAX: usize = MESSAGE_OVERHEAD + 256;
    /// The JSON around a header that is not a property. A byte of the header can take six there.
    const HEADER_BYTES_MAX: usize = 40;

    let mut summary = Summary {
        min_time_ms: i64::MAX,
        max_time_ms: i64::MIN,
        plain_bytes: rest.len(),
        largest_value: 0,
        has_labels: false,
        has_null_key: false,
        message_bytes_max: 0,
        messages_bytes_max: 0,
    };
    for index in 0..count as usize {
        let length = take_size(&mut rest)?;
        // One byte of unused attributes precedes the fields.
        let mut fields = rest.split_off(..length)?.get(1..)?;
        let time_ms = base_time_ms.checked_add(varint::get_signed(&mut fields)?)?;
        let offset_delta = take_size(&mut fields)?;
        summary.has_null_key |= fields.first() == Some(&NULL);
        let key = skip_field(&mut fields)?;
        let value = skip_field(&mut fields)?;
        let headers = take_size(&mut fields)?;
        if offset_delta != index || headers > HEADERS_MAX as usize {
            return None;
        }

        let bytes_max =
            MESSAGE_BYTES_MAX + 2 * key + value + HEADER_BYTES_MAX * headers + 6 * fields.len();
        for _ in 0..headers {
            let name = take_size(&mut fields)?;
            summary.has_labels |= matches!(fields.split_off(..name)?, b"TAGS" | b"CE_type");
            skip_field(&mut fields)?;
        }
        if !fields.is_empty() {
            return None;
        }

        summary.min_time_ms = summary.min_time_ms.min(time_ms);
        summary.max_time_ms = summary.max_time_ms.max(time_ms);
        summary.largest_value = summary.largest_value.max(value);
        summary.message_bytes_max = summary.message_bytes_max.max(bytes_max);
        summary.messages_bytes_max += bytes_max;
    }
    rest.is_empty().then_some(summary)
}

/// Removes a signed varint that is not negative. No valid size needs more than four bytes.
#[inline(always)]
fn take_size(bytes: &mut &[u8]) -> Option<usize> {
    let mut zigzag = 0;
    for shift in [0, 7, 14, 21] {
        let byte = *bytes.split_off_first()?;
        zigzag |= usize::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return (zigzag & 1 == 0).then_some(zigzag >> 1);
        }
    }
    None
}

/// Removes a field that may be null, and returns its size.
#[inline(always)]
fn skip_field(bytes: &mut &[u8]) -> Option<usize> {
    if let Some((&NULL, rest)) = bytes.split_first() {
        *bytes = rest;
        return Some(0);
    }
    let size = take_size(bytes)?;
    *bytes = bytes.get(size..)?;
    Some(size)
}

/// Encodes the same records regularly, with consecutive offsets.
#[cold]
fn encode_again(body: &Bytes, head: &Head, limit: usize) -> Result<Bytes> {
    let batch = Batch::decode(body.clone(), 0)?;
    if batch.is_control() {
        return Err(Error::Malformed);
    }

    let mut records = batch.records_within(limit)?;
    let mut builder = Builder::new(0, body.len());
    for (offset, record) in (0..).zip(records.by_ref()) {
        builder.push(offset, &record?);
    }
    if !records.is_exhausted() {
        return Err(Error::new("it has more records than its header says"));
    }

    let mut whole = builder.finish(head.count.into(), head.codec)?;
    let encoded = &mut whole[OFFSET_BYTES..];
    head::put(encoded, at::PRODUCER, &body[at::PRODUCER..at::COUNT]);
    head::renew_checksum(encoded);
    Ok(Bytes::from(whole).slice(OFFSET_BYTES..))
}

/// Checks the exact sizes of the messages. A few bytes of a batch can become many: a record of seven
/// bytes is a whole message, and some headers become JSON.
#[cold]
fn check_messages(body: &[u8], head: &Head, limit: usize, body_max: usize) -> Result<()> {
    let mut bytes = 0;
    each_message(body, head, false, |message| {
        Error::check_size("bytes of a record (maxMessageSize)", message.body.len(), body_max)?;
        bytes += MESSAGE_OVERHEAD + message.body.len() + message.properties.len();
        Error::check_size("bytes of the decompressed batch", bytes, limit)
    })
}
