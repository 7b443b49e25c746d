//! Turns the stored records of one partition into record batches. A Kafka batch stays as it is, and
//! the messages between such batches are converted.

use std::borrow::Cow;
use std::fmt::Display;

use bytes::{Buf as _, Bytes};
use kafka_protocol::error::ResponseError;
use protocol::kafka::batch::{self, Builder, RecordOf};
use protocol::kafka::codec::Codec;
use protocol::kafka::records;
use protocol::kafka::stored_batch::{self, Head};
use protocol::record::{self, Record as Stored};
use protocol::whole_batch::{self, Kind};

use super::parts::Parts;
use crate::error::Refusal;
use crate::forecast::Part;
use crate::reads::Slice;
use crate::topics::Topic;

/// Clients that send an earlier version of Fetch cannot decode zstd.
const ZSTD_VERSION_MIN: i16 = 10;

/// The space that a response has for one partition.
pub(super) struct Room {
    pub(super) bytes: usize,
    /// The response has no record yet, so it takes one of any size.
    pub(super) needs_one: bool,
}

pub(super) struct Encoded {
    pub(super) batches: Vec<Bytes>,
    /// The size, with converted messages before their compression. It is 0 without records.
    pub(super) bytes: usize,
    /// The offset behind the batches.
    pub(super) next: i64,
}

/// Whether encoding needs a thread that may block, because `bytes_max` or more must be converted.
pub(super) fn is_costly(parts: &[Part], version: i16, bytes_max: usize) -> bool {
    let mut bytes = 0;
    for buffer in parts.iter().flat_map(|part| &part.read).flat_map(|(_, slice)| &slice.records) {
        let mut rest = &buffer[..];
        while let Ok(size) = record::peek(rest) {
            if whole_batch::kind(rest) != Some(Kind::Kafka) {
                bytes += size;
            } else if version < ZSTD_VERSION_MIN && has_zstd(rest) {
                return true;
            }
            if bytes >= bytes_max {
                return true;
            }
            rest = &rest[size..];
        }
    }
    false
}

fn has_zstd(record: &[u8]) -> bool {
    let head = Stored::decode(record).ok().and_then(|(stored, _)| Head::of(stored.body));
    head.is_some_and(|head| head.codec == Codec::Zstd)
}

/// Encodes the records that fit into the room, for a client with this version of Fetch.
pub(super) fn encode(
    topic: &Topic,
    from: i64,
    slice: &Slice,
    room: Room,
    version: i16,
) -> Result<Encoded, Refusal> {
    let takes_zstd = version >= ZSTD_VERSION_MIN;
    let codec = topic.codec().filter(|codec| takes_zstd || *codec != Codec::Zstd);
    let mut encoder = Encoder {
        topic,
        is_compacted: topic.config.is_compacted(),
        codec: codec.unwrap_or(Codec::None),
        takes_zstd,
        room,
        stored_bytes: slice.bytes(),
        parts: Parts::with_capacity(0),
        bytes: 0,
        end: from,
        writer: None,
    };

    let next = encoder.take_all(slice, from)?;
    encoder.end_messages(next)?;
    if encoder.bytes > 0 {
        let next = encoder.end;
        return Ok(Encoded { batches: encoder.parts.finish(), bytes: encoder.bytes, next });
    }
    if next <= from || slice.bytes() > 0 {
        return Ok(Encoded { batches: Vec::new(), bytes: 0, next: from });
    }

    // A batch without records takes the consumer over a gap. It must not count, or a large record
    // of a later partition would never be the first of a response.
    let batches = BatchWriter::new(topic, from, 0, Codec::None).finish(next)?;
    Ok(Encoded { batches, bytes: 0, next })
}

struct Encoder<'a> {
    topic: &'a Topic,
    is_compacted: bool,
    /// The codec for converted messages.
    codec: Codec,
    takes_zstd: bool,
    room: Room,
    /// The size of the stored records that have not been offered yet.
    stored_bytes: usize,
    /// The finished batches, their size, and the offset behind them.
    parts: Parts,
    bytes: usize,
    end: i64,
    /// The messages behind the finished batches.
    writer: Option<BatchWriter>,
}

impl Encoder<'_> {
    /// Takes records until the room is used up. Returns the offset at which the consumer continues.
    fn take_all(&mut self, slice: &Slice, from: i64) -> Result<i64, Refusal> {
        for buffer in &slice.records {
            let mut rest = &buffer[..];
            while !rest.is_empty() {
                let (stored, size) = Stored::decode(rest).map_err(corrupt)?;
                let refused = match Kind::of(stored.sys_flag) {
                    None => self.take_message(&stored)?,
                    Some(Kind::Kafka) => self.take_batch(&stored, buffer.slice_ref(stored.body))?,
                    Some(Kind::RocketMq) => {
                        self.take_opened(&stored, buffer.slice_ref(&rest[..size]), from)?
                    }
                };
                if let Some(offset) = refused {
                    return Ok(offset);
                }

                self.stored_bytes -= size;
                rest = &rest[size..];
            }
        }
        Ok(slice.next)
    }

    /// Each `take_` function returns the offset of the first message that it has not taken.
    #[inline]
    fn take_message(&mut self, stored: &Stored<'_>) -> Result<Option<i64>, Refusal> {
        let record = match records::to_record(stored, self.is_compacted) {
            Ok(record) if self.has_room(record.bytes()) => record,
            Ok(_) => return Ok(Some(stored.queue_offset)),
            Err(error) => return self.stop_at(stored, error),
        };

        let Self { topic, end, codec, .. } = *self;
        let mut capacity = self.stored_bytes.min(self.room.bytes);
        if self.bytes > 0 {
            // Messages behind a stored batch may be only a few of the remaining records.
            capacity = 0;
        }
        let writer =
            self.writer.get_or_insert_with(|| BatchWriter::new(topic, end, capacity, codec));
        writer.push(record, stored.store_timestamp)?;
        self.room.needs_one = false;
        Ok(None)
    }

    fn take_batch(&mut self, stored: &Stored<'_>, mut body: Bytes) -> Result<Option<i64>, Refusal> {
        let offset = stored.queue_offset;
        let Some(mut head) = Head::of(&body) else {
            return self.stop_at(stored, batch::Error::Malformed);
        };
        if head.codec == Codec::Zstd && !self.takes_zstd {
            match stored_batch::recompress(&body, Codec::None) {
                Ok(plain) => (body, head) = plain,
                Err(error) => return self.stop_at(stored, error),
            }
        }

        let bytes = size_of::<i64>() + head.length;
        if !self.has_room(bytes) {
            return Ok(Some(offset));
        }

        self.end_messages(offset)?;
        let rest = stored_batch::put_head(self.parts.tail(), offset, &body);
        let rest = rest.expect("the header has been read before");
        let epoch = self.parts.tail().last_chunk_mut().expect("the head ends with the epoch");
        *epoch = self.topic.leader_epoch().to_be_bytes();
        body.truncate(rest.end);
        body.advance(rest.start);
        self.parts.push(body);

        self.bytes += bytes;
        self.end = offset + i64::from(head.count);
        self.room.needs_one = false;
        Ok(None)
    }

    /// Takes the messages of a RocketMQ batch, which a broker of release 0.5.0 sends whole.
    fn take_opened(
        &mut self,
        stored: &Stored<'_>,
        record: Bytes,
        from: i64,
    ) -> Result<Option<i64>, Refusal> {
        let messages = match whole_batch::open_from(record, from) {
            Ok(messages) => messages,
            Err(error) => return self.stop_at(stored, error),
        };
        for message in worker::topics::decode(&messages) {
            if let Some(offset) = self.take_message(&message)? {
                return Ok(Some(offset));
            }
        }
        Ok(None)
    }

    fn has_room(&self, bytes: usize) -> bool {
        let used = self.bytes + self.writer.as_ref().map_or(0, BatchWriter::bytes);
        self.room.needs_one || used + bytes <= self.room.bytes
    }

    /// A record that cannot be converted ends the batches. It fails the fetch that begins with it.
    fn stop_at(&self, stored: &Stored<'_>, reason: impl Display) -> Result<Option<i64>, Refusal> {
        if self.bytes == 0 && self.writer.is_none() {
            return Err(corrupt(format_args!("offset {}: {reason}", stored.queue_offset)));
        }
        Ok(Some(stored.queue_offset))
    }

    /// Ends the batch of converted messages before the offset `next`.
    fn end_messages(&mut self, next: i64) -> Result<(), Refusal> {
        let Some(writer) = self.writer.take() else { return Ok(()) };
        self.bytes += writer.bytes();
        self.end = next;
        for batch in writer.finish(next)? {
            self.parts.push(batch);
        }
        Ok(())
    }
}

/// Writes records with ascending offsets, and begins another batch where one cannot hold the next.
pub(crate) struct BatchWriter {
    builder: Builder,
    codec: Codec,
    /// The finished batches, and their size before compression.
    earlier: Vec<u8>,
    earlier_bytes: usize,
    leader_epoch: i32,
}

impl BatchWriter {
    pub(crate) fn new(topic: &Topic, from: i64, capacity: usize, codec: Codec) -> Self {
        let mut builder = Builder::new(from, capacity);
        builder.has_append_time = topic.has_append_time();
        Self {
            builder,
            codec,
            earlier: Vec::new(),
            earlier_bytes: 0,
            leader_epoch: topic.leader_epoch(),
        }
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
            self.earlier.extend(seal(full, record.offset, self.codec, self.leader_epoch)?);
        }
        self.builder.push(record.offset, &record);
        Ok(())
    }

    /// Ends the last batch before the offset `next`.
    pub(crate) fn finish(self, next: i64) -> Result<Vec<Bytes>, Refusal> {
        // One batch cannot span the gap after a restore.
        let beyond = (next > self.builder.end_max()).then(|| Builder::new(next - 1, 0));
        let last = seal(self.builder, next, self.codec, self.leader_epoch)?;
        let mut batches = vec![self.earlier.into(), last.into()];
        if let Some(beyond) = beyond {
            batches.push(seal(beyond, next, self.codec, self.leader_epoch)?.into());
        }
        Ok(batches)
    }
}

/// Ends a batch before the offset `next`. Its checksum does not cover the epoch.
fn seal(builder: Builder, next: i64, codec: Codec, leader_epoch: i32) -> Result<Vec<u8>, Refusal> {
    let mut batch = builder.finish(next, codec)?;
    batch[12..16].copy_from_slice(&leader_epoch.to_be_bytes());
    Ok(batch)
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

fn corrupt(reason: impl ToString) -> Refusal {
    Refusal::new(ResponseError::CorruptMessage, reason)
}
