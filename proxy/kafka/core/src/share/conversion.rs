//! Converts the popped messages of one partition to record batches and acquired ranges.

use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use protocol::kafka::codec::Codec;
use protocol::kafka::records;
use protocol::pop_queues::{Decision, SettledRange};
use protocol::record::Record as Stored;
use tracing::warn;

use super::locks::{Decided, Lock, Origin};
use crate::error::Refusal;
use crate::fetch::RESPONSE_BYTES_MAX;
use crate::fetch::conversion::BatchWriter;
use crate::topics::Topic;

/// A larger gap between two offsets begins a new batch, whose offsets have only 31 bits.
const GAP_MAX: i64 = 1 << 16;

/// The stored records of one delivery.
#[derive(Debug)]
pub struct Popped {
    pub origin: Arc<Origin>,
    pub records: Vec<Bytes>,
}

/// Consecutive records with the same delivery count.
#[derive(Debug)]
pub struct Acquired {
    pub lock: Lock,
    /// The first delivery is 1.
    pub deliveries: i16,
}

#[derive(Debug, Default)]
pub struct Converted {
    pub batches: Vec<Bytes>,
    pub acquired: Vec<Acquired>,
    /// The messages that the consumer does not get, and that must be returned to their broker.
    pub omitted: Vec<Decided>,
}

/// Converts the partitions of one response.
#[derive(Debug)]
pub struct Converter {
    /// When the locks expire.
    until: Instant,
    /// The size of the records so far. It can far exceed that of compressed messages.
    used: usize,
}

struct Message<'a> {
    /// The offset that the consumer sees.
    offset: i64,
    origin: &'a Arc<Origin>,
    stored: Stored<'a>,
}

impl Converter {
    pub fn new(until: Instant) -> Self {
        Self { until, used: 0 }
    }

    pub fn partition(&mut self, topic: &Topic, popped: &[Popped]) -> Result<Converted, Refusal> {
        let mut messages = Vec::new();
        for Popped { origin, records } in popped {
            let offset = |stored: &Stored<'_>| stored.queue_offset.saturating_add(origin.shift);
            let message = |stored| Message { offset: offset(&stored), origin, stored };
            messages.extend(decode(records).map(message));
        }
        // Redeliveries come by the ends of their locks, and clients expect ascending offsets.
        messages.sort_by_key(|message| message.offset);

        let mut converted = Converted::default();
        for near in messages.chunk_by(|before, next| next.offset - before.offset < GAP_MAX) {
            self.write(topic, near, &mut converted)?;
        }
        Ok(converted)
    }

    fn write(
        &mut self,
        topic: &Topic,
        messages: &[Message<'_>],
        converted: &mut Converted,
    ) -> Result<(), Refusal> {
        let is_compacted = topic.config.is_compacted();
        let codec = topic.codec().unwrap_or(Codec::None);
        let size =
            |Message { stored, .. }: &Message<'_>| stored.body.len() + stored.properties.len();
        let capacity = messages.iter().map(size).sum();
        let mut writer = BatchWriter::new(topic, messages[0].offset, capacity, codec);
        let mut last = None;

        for message in messages {
            let is_full = self.used >= RESPONSE_BYTES_MAX as usize;
            if is_full || last == Some(message.offset) {
                converted.omitted.push(self.decided(message, Decision::Undo));
                continue;
            }

            let Ok(mut record) = records::to_record(&message.stored, is_compacted) else {
                warn!(
                    topic = topic.name,
                    offset = message.offset,
                    "cannot decompress a message for a share consumer; it becomes a dead letter"
                );
                converted.omitted.push(self.decided(message, Decision::Reject));
                continue;
            };

            record.offset = message.offset;
            self.used += record.bytes();
            writer.push(record, message.stored.store_timestamp)?;
            self.acquire(message, &mut converted.acquired);
            last = Some(message.offset);
        }

        if let Some(last) = last {
            converted.batches.extend(writer.finish(last + 1)?);
        }
        Ok(())
    }

    fn acquire(&self, message: &Message<'_>, acquired: &mut Vec<Acquired>) {
        let before = message.stored.reconsume_times.clamp(0, i32::from(i16::MAX) - 1);
        let deliveries = before as i16 + 1;
        match acquired.last_mut() {
            Some(range)
                if range.lock.last + 1 == message.offset
                    && range.deliveries == deliveries
                    && Arc::ptr_eq(&range.lock.origin, message.origin) =>
            {
                range.lock.last = message.offset;
            }
            _ => acquired.push(Acquired { lock: self.lock(message), deliveries }),
        }
    }

    fn decided(&self, message: &Message<'_>, decision: Decision) -> Decided {
        Decided { lock: self.lock(message), decision }
    }

    fn lock(&self, &Message { offset, origin, .. }: &Message<'_>) -> Lock {
        Lock { origin: origin.clone(), first: offset, last: offset, until: self.until }
    }
}

/// The ranges that undo the delivery of these stored records.
pub fn undo(records: &[Bytes]) -> Vec<SettledRange> {
    let mut ranges = Vec::<SettledRange>::new();
    for Stored { queue_offset: offset, .. } in decode(records) {
        match ranges.last_mut() {
            Some(range) if range.last + 1 == offset => range.last = offset,
            _ => {
                ranges.push(SettledRange { first: offset, last: offset, decision: Decision::Undo })
            }
        }
    }
    ranges
}

/// The messages of a pop. Those behind a damaged one are skipped, and return when their locks
/// expire.
fn decode(buffers: &[Bytes]) -> impl Iterator<Item = Stored<'_>> {
    buffers.iter().flat_map(|buffer| {
        let mut rest = &buffer[..];
        std::iter::from_fn(move || {
            let (stored, size) = Stored::decode(rest).ok()?;
            rest = &rest[size..];
            Some(stored)
        })
    })
}
