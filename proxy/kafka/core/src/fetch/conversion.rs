//! Converts the stored messages of one partition to record batches.

use bytes::Bytes;
use kafka_protocol::error::ResponseError;
use kafka_wire::batch::Builder;
use kafka_wire::codec::Codec;
use protocol::record::{Record as Stored, sys_flag};

use crate::error::Refusal;
use crate::reads::Slice;
use crate::records;
use crate::topics::Topic;

/// Encodes the messages that fit into `room`, and at least one if this is the first partition with records. Also returns
/// the size before compression.
pub(super) fn encode(
    topic: &Topic,
    from: i64,
    slice: &Slice,
    (room, mut needs_one): (usize, bool),
    codec: Codec,
) -> Result<(Vec<Bytes>, usize), Refusal> {
    let (has_append_time, is_compacted) = (topic.has_append_time(), topic.config.is_compacted());
    let begin = |offset, capacity| {
        let mut builder = Builder::new(offset, capacity);
        builder.has_append_time = has_append_time;
        builder
    };
    let (mut builder, mut earlier, mut done) =
        (begin(from, slice.bytes().min(room)), Vec::<u8>::new(), 0);
    let next = take_while(slice, from, &mut |stored| {
        let mut record = match records::to_record(stored, is_compacted) {
            Ok(it) if needs_one || done + builder.bytes() + it.bytes() <= room => it,
            Err(error) if stored.queue_offset == from => return Err(corrupt(error)),
            _ => return Ok(false),
        };
        if has_append_time {
            record.time_ms = stored.store_timestamp;
        }
        if !builder.accepts(&record) {
            done += builder.bytes();
            let full = std::mem::replace(&mut builder, begin(record.offset, 0));
            earlier.extend(full.finish(record.offset, codec)?);
        }
        builder.push(record.offset, &record);
        needs_one = false;
        Ok(true)
    })?;
    if next <= from {
        return Ok((Vec::new(), 0));
    }
    // A batch without records takes the consumer over a gap.
    let (bytes, last) = (done + builder.bytes(), builder.finish(next, codec)?);
    Ok((vec![earlier.into(), last.into()], bytes))
}

/// Offers each message to `take` until it returns false. Returns the offset at which the consumer continues.
fn take_while(
    slice: &Slice,
    from: i64,
    take: &mut dyn FnMut(&Stored<'_>) -> Result<bool, Refusal>,
) -> Result<i64, Refusal> {
    for buffer in &slice.records {
        let mut rest = &buffer[..];
        while !rest.is_empty() {
            let (stored, size) = Stored::decode(rest).map_err(corrupt)?;
            if stored.sys_flag & sys_flag::INNER_BATCH != 0 {
                let batch = match worker::unpack(buffer.slice_ref(&rest[..size]), from) {
                    Err(_) if stored.queue_offset > from => return Ok(stored.queue_offset),
                    batch => batch.map_err(corrupt)?,
                };
                for inner in worker::topics::decode(&batch) {
                    if !take(&inner)? {
                        return Ok(inner.queue_offset);
                    }
                }
            } else if !take(&stored)? {
                return Ok(stored.queue_offset);
            }
            rest = &rest[size..];
        }
    }
    Ok(slice.next)
}

fn corrupt(reason: impl ToString) -> Refusal {
    Refusal::new(ResponseError::CorruptMessage, reason)
}
