//! Splits a batch that is stored as one record (`queue.type=BatchCQ`) for readers that need a record for each message.

use std::borrow::Cow;
use std::ops::Range;

use bytes::Bytes;
use protocol::compression::decompress;
use protocol::id;
use protocol::message::batch_entries;
use protocol::properties::{self, name as property};
use protocol::record::{Record, at, body_crc, sys_flag};
use store::{Entry, Read};

const WHOLE: i32 = sys_flag::INNER_BATCH | sys_flag::NEED_UNWRAP;

/// Whether an encoded record contains a batch.
pub(crate) fn is_whole(record: &[u8]) -> bool {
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
pub(crate) fn find(record: &[u8], id: &str) -> Option<Bytes> {
    let has_id = |message: &Bytes| {
        Record::decode(message)
            .is_ok_and(|(it, _)| properties::get_str(it.properties, property::UNIQ_KEY) == Some(id))
    };
    split(record, 0..i64::MAX)?.into_iter().map(|(_, message)| message).find(has_id)
}

/// A read with a record for each message. If it contained a batch, it ends after at most `messages_max` messages.
pub(crate) fn split_read(read: Read, messages_max: usize) -> Read {
    if !read.records().any(|(_, record)| is_whole(record)) {
        return read;
    }
    let (mut entries, mut slices, mut next_offset) = (Vec::new(), Vec::new(), read.next_offset);
    for (entry, (offset, record)) in read.entries.iter().zip(read.records()) {
        // One message more than fits shows where the next read begins.
        let room = i64::try_from(messages_max + 1 - entries.len()).unwrap_or(i64::MAX);
        let messages = split(record, offset..offset.saturating_add(room).min(read.next_offset));
        let unchanged = || vec![(offset, Bytes::copy_from_slice(record))];
        for (queue_offset, bytes) in messages.filter(|it| !it.is_empty()).unwrap_or_else(unchanged)
        {
            entries.push(Entry { queue_offset, size: bytes.len() as u32, ..*entry });
            slices.push(bytes);
        }
        if let Some(first_left) = entries.get(messages_max) {
            next_offset = first_left.queue_offset;
            entries.truncate(messages_max);
            slices.truncate(messages_max);
            break;
        }
    }
    let bytes = slices.iter().map(Bytes::len).sum();
    Read { next_offset, slices: slices.into(), entries, bytes, ..read }
}
