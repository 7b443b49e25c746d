//! Converts the stored messages of one partition to record batches.

use std::borrow::Cow;
use std::fmt::Display;

use bytes::Bytes;
use kafka_protocol::error::ResponseError;
use protocol::kafka::batch::{Builder, RecordOf};
use protocol::kafka::codec::Codec;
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
    /// The offset behind the batches.
    pub(super) next: i64,
}

/// Encodes the messages that fit into the room.
pub(super) fn encode(
    topic: &Topic,
    from: i64,
    slice: &Slice,
    Room { bytes: room, mut needs_one }: Room,
    codec: Codec,
) -> Result<Encoded, Refusal> {
    let is_compacted = topic.config.is_compacted();
    let mut writer = BatchWriter::new(topic, from, slice.bytes().min(room), codec);
    let mut is_empty = true;
    let next = take_while(slice, from, &mut |stored| {
        let record = match records::to_record(stored, is_compacted) {
            Ok(record) if needs_one || writer.bytes() + record.bytes() <= room => record,
            Err(error) if is_empty => return Err(corrupt_at(stored, error)),
            _ => return Ok(false),
        };

        writer.push(record, stored.store_timestamp)?;
        needs_one = false;
        is_empty = false;
        Ok(true)
    })?;

    if next <= from || is_empty && slice.bytes() > 0 {
        return Ok(Encoded { batches: Vec::new(), bytes: 0, next: from });
    }

    // A batch without records takes the consumer over a gap. It must not count, or a large record
    // of a later partition would never be the first of a response.
    let bytes = if is_empty { 0 } else { writer.bytes() };
    Ok(Encoded { batches: writer.finish(next)?, bytes, next })
}

/// Writes records with ascending offsets, and begins another batch where one cannot hold the next.
pub(crate) struct BatchWriter {
    builder: Builder,
    codec: Codec,
    /// The finished batches, and their size before compression.
    earlier: Vec<u8>,
    earlier_bytes: usize,
}

impl BatchWriter {
    pub(crate) fn new(topic: &Topic, from: i64, capacity: usize, codec: Codec) -> Self {
        let mut builder = Builder::new(from, capacity);
        builder.has_append_time = topic.has_append_time();
        Self { builder, codec, earlier: Vec::new(), earlier_bytes: 0 }
    }

    /// The size before compression.
    pub(crate) fn bytes(&self) -> usize {
        self.earlier_bytes + self.builder.bytes()
    }

    #[inline]
    pub(crate) fn push(
        &mut self,
        mut record: RecordOf<Cow<'_, [u8]>>,
        stored_ms: i64,
    ) -> Result<(), Refusal> {
        if self.builder.has_append_time {
            record.time_ms = stored_ms;
        }

        if !self.builder.accepts(&record) {
            self.earlier_bytes += self.builder.bytes();
            let full = std::mem::replace(&mut self.builder, Builder::new(record.offset, 0));
            self.builder.has_append_time = full.has_append_time;
            self.earlier.extend(full.finish(record.offset, self.codec)?);
        }
        self.builder.push(record.offset, &record);
        Ok(())
    }

    /// Ends the last batch before the offset `next`.
    pub(crate) fn finish(self, next: i64) -> Result<Vec<Bytes>, Refusal> {
        // One batch cannot span the gap after a restore.
        let beyond = (next > self.builder.end_max()).then(|| Builder::new(next - 1, 0));
        let last = self.builder.finish(next, self.codec)?;
        let mut batches = vec![self.earlier.into(), last.into()];
        if let Some(beyond) = beyond {
            batches.push(beyond.finish(next, self.codec)?.into());
        }
        Ok(batches)
    }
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
