//! Converts the stored messages of one partition to record batches.

use std::fmt::Display;

use bytes::Bytes;
use kafka_protocol::error::ResponseError;
use kafka_wire::batch::Builder;
use kafka_wire::codec::Codec;
use protocol::kafka::records;
use protocol::record::{Record as Stored, sys_flag};

use crate::error::Refusal;
use crate::reads::Slice;
use crate::topics::Topic;

/// The space that a response has for one partition.
pub(super) struct Room {
    pub(super) bytes: usize,
    /// The response has no record yet, so it takes one of any size.
    pub(super) needs_one: bool,
}

pub(super) struct Encoded {
    pub(super) batches: Vec<Bytes>,
    /// The size before compression, which is 0 without records.
    pub(super) bytes: usize,
}

/// Encodes the messages that fit into the room.
pub(super) fn encode(
    topic: &Topic,
    from: i64,
    slice: &Slice,
    Room { bytes: room, mut needs_one }: Room,
    codec: Codec,
) -> Result<Encoded, Refusal> {
    let has_append_time = topic.has_append_time();
    let is_compacted = topic.config.is_compacted();
    let begin = |offset, capacity| {
        let mut builder = Builder::new(offset, capacity);
        builder.has_append_time = has_append_time;
        builder
    };

    let mut builder = begin(from, slice.bytes().min(room));
    let mut earlier = Vec::<u8>::new();
    let mut done = 0;
    let mut is_empty = true;
    let next = take_while(slice, from, &mut |stored| {
        let mut record = match records::to_record(stored, is_compacted) {
            Ok(record) if needs_one || done + builder.bytes() + record.bytes() <= room => record,
            Err(error) if is_empty => return Err(corrupt_at(stored, error)),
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
        is_empty = false;
        Ok(true)
    })?;

    if next <= from || is_empty && slice.bytes() > 0 {
        return Ok(Encoded { batches: Vec::new(), bytes: 0 });
    }

    // A batch without records takes the consumer over a gap.
    let bytes = done + builder.bytes();
    let last = builder.finish(next, codec)?;
    // An empty batch must not count, or a large record of a later partition would never be the
    // first of a response.
    let bytes = if is_empty { 0 } else { bytes };
    Ok(Encoded { batches: vec![earlier.into(), last.into()], bytes })
}

/// The header of a batch whose rest is missing, as at the size limit of a response from Kafka.
/// Clients ignore it.
///
/// If a response ends with a batch without records, kafka-go returns to offset 1 and delivers the
/// partition again.
pub(super) fn cut_batch(offset: i64) -> Result<Bytes, Refusal> {
    let mut header = Builder::new(offset, 0).finish(offset + 1, Codec::None)?;
    let length = header.len() as i32;
    // The true length excludes the offset and this field.
    header[8..12].copy_from_slice(&length.to_be_bytes());
    Ok(header.into())
}

/// Offers each message to `take` until it returns false. Returns the offset at which the consumer
/// continues.
fn take_while(
    slice: &Slice,
    from: i64,
    take: &mut dyn FnMut(&Stored<'_>) -> Result<bool, Refusal>,
) -> Result<i64, Refusal> {
    let mut is_first = true;
    for buffer in &slice.records {
        let mut rest = &buffer[..];
        while !rest.is_empty() {
            let (stored, size) = Stored::decode(rest).map_err(corrupt)?;
            if stored.sys_flag & sys_flag::INNER_BATCH != 0 {
                let batch = match worker::unpack(buffer.slice_ref(&rest[..size]), from) {
                    Err(_) if !is_first => return Ok(stored.queue_offset),
                    batch => batch.map_err(|error| corrupt_at(&stored, error))?,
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
            is_first = false;
        }
    }
    Ok(slice.next)
}

fn corrupt_at(stored: &Stored<'_>, reason: impl Display) -> Refusal {
    corrupt(format_args!("offset {}: {reason}", stored.queue_offset))
}

fn corrupt(reason: impl ToString) -> Refusal {
    Refusal::new(ResponseError::CorruptMessage, reason)
}
