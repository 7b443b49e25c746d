//! Splits the batches in a read for a consumer that needs a record for each message.

use bytes::Bytes;
use protocol::whole_batch::{is_whole, split};
use store::{Entry, Read};

/// A read with a record for each message. If it contained a batch, it ends after at most
/// `messages_max` messages.
pub(crate) fn split_read(read: Read, messages_max: usize) -> Read {
    if !read.records().any(|(_, record)| is_whole(record)) {
        return read;
    }

    let mut entries = Vec::new();
    let mut slices = Vec::new();
    let mut next_offset = read.next_offset;
    for (entry, (offset, record)) in read.entries.iter().zip(read.records()) {
        // One message more than fits shows where the next read begins.
        let room = i64::try_from(messages_max + 1 - entries.len()).unwrap_or(i64::MAX);
        let messages = split(record, offset..offset.saturating_add(room).min(read.next_offset));
        let unchanged = || vec![(offset, Bytes::copy_from_slice(record))];
        let messages = messages.filter(|messages| !messages.is_empty()).unwrap_or_else(unchanged);
        for (queue_offset, bytes) in messages {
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
