//! Splits a batch that is stored as one record (`queue.type=BatchCQ`) for readers that need a record for each message.

use std::borrow::Cow;
use std::ops::Range;

use bytes::Bytes;

use crate::compression::decompress;
use crate::id;
use crate::message::batch_entries;
use crate::properties::{self, name as property};
use crate::record::{Record, at, body_crc, sys_flag};

const WHOLE: i32 = sys_flag::INNER_BATCH | sys_flag::NEED_UNWRAP;

/// Whether an encoded record contains a batch.
pub fn is_whole(record: &[u8]) -> bool {
    let flags = record.get(at::SYS_FLAG..).and_then(<[u8]>::first_chunk);
    flags.is_some_and(|flags| i32::from_be_bytes(*flags) & WHOLE == WHOLE)
}

/// The offset and the record of each message of a batch that has one of these offsets. Returns `None` if the record
/// is not a valid batch.
pub fn split(record: &[u8], offsets: Range<i64>) -> Option<Vec<(i64, Bytes)>> {
    if !is_whole(record) {
        return None;
    }
    let (batch, _) = Record::decode(record).ok()?;
    let mut body = Cow::Borrowed(batch.body);
    if batch.sys_flag & sys_flag::COMPRESSED != 0 {
        body = Cow::Owned(decompress(batch.body).ok()?);
    }
    let batch_id = id::encode_offset_id(batch.store_host, batch.physical_offset);
    let mut messages = Vec::new();
    for (entry, queue_offset) in batch_entries(&body).zip(batch.queue_offset..offsets.end) {
        let entry = entry.ok()?;
        if queue_offset < offsets.start {
            continue;
        }
        let mut stored = entry.properties.to_vec();
        // The messages share their position in the log, so that position alone cannot serve as an id.
        if !properties::contains(&stored, property::UNIQ_KEY) {
            let id = format!("{batch_id}-{queue_offset}");
            properties::append(&mut stored, property::UNIQ_KEY, id.as_bytes());
        }
        let message = Record {
            body_crc: body_crc(entry.body),
            flag: entry.flag,
            queue_offset,
            sys_flag: batch.sys_flag & !(WHOLE | sys_flag::COMPRESSED | sys_flag::COMPRESSION_MASK),
            body: entry.body,
            properties: &stored,
            ..batch
        };
        let mut bytes = Vec::new();
        message.encode_into(&mut bytes).ok()?;
        messages.push((queue_offset, bytes.into()));
    }
    Some(messages)
}

/// The record of the message with this id, if `record` is a batch that contains it.
pub fn find(record: &[u8], id: &str) -> Option<Bytes> {
    let has_id = |message: &Bytes| {
        Record::decode(message)
            .is_ok_and(|(it, _)| properties::get_str(it.properties, property::UNIQ_KEY) == Some(id))
    };
    split(record, 0..i64::MAX)?.into_iter().map(|(_, message)| message).find(has_id)
}
