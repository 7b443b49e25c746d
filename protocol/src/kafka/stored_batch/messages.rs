//! Converts the records of a stored batch to messages, without an allocation for each.

use super::head::{Head, base_time_ms};
use super::prepare::PLAIN_BYTES_MAX;
use crate::kafka::batch::{Error, HEADERS_MAX, RawRecord, RecordOf, Result};
use crate::kafka::field::take_field;
use crate::kafka::records::Converter;
use crate::properties::{self, name};
use crate::record::tags_code;

#[derive(Debug)]
pub struct Message<'a> {
    pub body: &'a [u8],
    pub properties: &'a [u8],
    pub sys_flag: i32,
    /// 0 if the message cannot have the record's time.
    pub born_ms: i64,
    pub tags_code: i64,
    /// The size of all records of the batch, without compression.
    pub plain_bytes: usize,
}

/// Visits exactly `head.count` messages, or fails. A message has the time that the producer gave it,
/// also if the batch has an append time.
pub fn each_message(
    body: &[u8],
    head: &Head,
    is_ordered: bool,
    mut visit: impl FnMut(Message<'_>) -> Result<()>,
) -> Result<()> {
    let base_time_ms = base_time_ms(body);
    head.codec.with_plain(head.records(body), PLAIN_BYTES_MAX, |mut rest| {
        let plain_bytes = rest.len();
        let mut converter = Converter::default();
        let mut record = RecordOf::<&[u8]>::default();
        let mut text = Vec::with_capacity(256);

        for _ in 0..head.count {
            take_record(&mut rest, base_time_ms, &mut record).ok_or(Error::Malformed)?;
            text.clear();
            let converted = converter.convert(&record, is_ordered, &mut text);

            let has_tags = record.headers.iter().any(|header| header.0 == name::TAGS.as_bytes());
            let tags = if has_tags { properties::get(&text, name::TAGS) } else { None };
            visit(Message {
                body: converted.other_body.or(record.value).unwrap_or_default(),
                properties: &text,
                sys_flag: converted.sys_flag,
                born_ms: converted.born_ms,
                tags_code: tags.map_or(0, tags_code),
                plain_bytes,
            })?;
        }
        if rest.is_empty() { Ok(()) } else { Err(Error::Malformed) }
    })
}

/// Replaces the contents of `record`, so that its list of headers is reused.
#[inline]
fn take_record<'a>(
    bytes: &mut &'a [u8],
    base_time_ms: i64,
    record: &mut RecordOf<&'a [u8]>,
) -> Option<()> {
    let mut raw = RawRecord::take(bytes).filter(|raw| raw.header_count <= HEADERS_MAX)?;
    record.time_ms = base_time_ms.saturating_add(raw.time_delta_ms);
    record.key = raw.key;
    record.value = raw.value;

    record.headers.clear();
    for _ in 0..raw.header_count {
        let name = take_field(&mut raw.headers)??;
        record.headers.push((name, take_field(&mut raw.headers)?));
    }
    Some(())
}
