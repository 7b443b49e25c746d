//! Finds single messages by their log position or their offset. Message `i` of a batch has the position of the batch
//! plus `i`, which lies inside the batch's record.

use std::sync::Arc;

use bytes::Bytes;
use protocol::properties::{self, name};
use protocol::record::{self, Record, RecordError, at};
use protocol::whole_batch::{self, Kind, Opened};

use crate::log::repairs::Tolerance;
use crate::log::segment::{Segment, is_head};
use crate::queue::{QueueRef, units};
use crate::read::types::{Access, ReadError};
use crate::shared::{Core, Store};

/// The greatest distance from the position of a batch to that of its last message.
const BATCH_REACH: u64 = u16::MAX as u64 - 1;

impl Store {
    /// The message with this log position, or `None` if there is none.
    pub fn message_at(&self, position: u64, access: Access) -> Result<Option<Bytes>, ReadError> {
        let found = self.core.record_with(position, access)?;
        self.core.message_of(found, Place::Position(position), access, Tolerance::Stops)
    }

    /// Like [`Store::message_at`], for a position and an id that a client names. A client that has opened one of
    /// RocketMQ's batches itself names the position of the batch for each of its messages. Reads the disk.
    pub fn message_with_id(&self, position: u64, id: &str) -> Result<Option<Bytes>, ReadError> {
        let found = self.core.record_with(position, Access::Blocking)?;
        let is_rocketmq = found.as_deref().and_then(whole_batch::kind) == Some(Kind::RocketMq);
        let place = if is_rocketmq { Place::Id(id, position) } else { Place::Position(position) };
        self.core.message_of(found, place, Access::Blocking, Tolerance::Stops)
    }

    /// Like [`Store::message_at`], but includes unconfirmed records and may block on the disk. This
    /// is safe for a caller that appends a copy of the record: a failover that truncates the record
    /// also truncates the copy.
    pub fn appended_message_at(&self, position: u64) -> Result<Option<Bytes>, ReadError> {
        let found = self.core.appended_record_with(position)?;
        self.core.message_of(found, Place::Position(position), Access::Blocking, Tolerance::Stops)
    }

    /// Like [`Store::appended_message_at`], for a position where a message must be. A missing
    /// record counts as damage. Returns `None`, and reports the loss, if no replica repairs it.
    pub fn known_message_at(&self, position: u64) -> Result<Option<Bytes>, ReadError> {
        let end = self.appended_position();
        let found = self.core.appended_record_with(position)?;
        if found.is_none() && (self.min_position()..end).contains(&position) {
            self.core.repairs.meet(position, &"a record of the log", Tolerance::Drops)?;
        }
        self.core.message_of(found, Place::Position(position), Access::Blocking, Tolerance::Drops)
    }

    /// The message at an offset below [`Store::next_offset`], even if the replicas have not
    /// confirmed it. Returns `None` if neither the log nor a kept file has a message at that
    /// offset.
    pub fn appended_message(
        &self,
        queue_ref: QueueRef,
        offset: i64,
        access: Access,
    ) -> Result<Option<Bytes>, ReadError> {
        let core = &self.core;
        let place = Place::Offset(offset);
        if core.has_objects() && offset < self.local_min_offset(queue_ref) {
            let found = core.kept_message(queue_ref, offset, access)?;
            return core.message_of(found, place, access, Tolerance::Stops);
        }

        let queue = core.queues.queue(queue_ref);
        let mut bytes = Vec::new();
        let first = core.units_before(queue, &queue.next, offset, 1, access, &mut bytes)?;
        let unit = units(&bytes).next().filter(|unit| first == Some(offset) && !unit.is_hole());
        let Some(unit) = unit else { return Ok(None) };
        if unit.is_kafka_batch()
            && let Some(batch) = core.opened.get((queue_ref, unit.position))
        {
            return Ok(place.select(&batch));
        }

        let found = core.message_within(unit.position, self.appended_position(), access)?;
        core.message_of(found, place, access, Tolerance::Stops)
    }
}

/// Identifies a message within a batch.
#[derive(Clone, Copy)]
enum Place<'a> {
    Offset(i64),
    Position(u64),
    /// The message with this id, or else the one with this position.
    Id(&'a str, u64),
}

impl Place<'_> {
    /// A copy of the message, which does not keep the batch in memory.
    fn select(self, batch: &Opened) -> Option<Bytes> {
        let messages = &batch.messages;
        let index = match self {
            Place::Offset(offset) => {
                messages.binary_search_by_key(&offset, |message| message.queue_offset).ok()?
            }
            Place::Position(position) => {
                messages.binary_search_by_key(&position, |message| message.position).ok()?
            }
            Place::Id(id, position) => {
                let found = messages.iter().position(|message| {
                    Record::decode(&batch.bytes[message.range.clone()]).is_ok_and(|(record, _)| {
                        properties::get_str(record.properties, name::UNIQ_KEY) == Some(id)
                    })
                });
                let Some(index) = found else { return Place::Position(position).select(batch) };
                index
            }
        };
        Some(Bytes::copy_from_slice(&batch.bytes[messages[index].range.clone()]))
    }
}

impl Core {
    /// Verifies a stored record, and returns it or, if it is a batch, one of its messages.
    fn message_of(
        &self,
        found: Option<Bytes>,
        place: Place<'_>,
        access: Access,
        tolerance: Tolerance,
    ) -> Result<Option<Bytes>, ReadError> {
        let Some(bytes) = found.as_ref().filter(|bytes| whole_batch::kind(bytes).is_some()) else {
            return Ok(self.unless_damaged(found, tolerance)?);
        };
        let Ok((record, _)) = Record::decode(bytes) else { return Ok(None) };
        let Some(queue) = self.queues.find(record.topic, record.queue_id) else { return Ok(None) };
        let position = record.physical_offset.cast_unsigned();
        if let Some(batch) = self.opened.get((queue, position)) {
            return Ok(place.select(&batch));
        }

        if access == Access::Cached && whole_batch::is_costly(bytes) {
            return Err(ReadError::Cold);
        }
        if self.unless_damaged(Some(bytes.clone()), tolerance)?.is_none() {
            return Ok(None);
        }
        let Ok(batch) = whole_batch::open(bytes).map(Arc::new) else {
            let subject = self.describe_message(self.queues.queue(queue), record.queue_offset);
            self.repairs.note_final(position, &subject);
            self.repairs.meet(position, &subject, tolerance)?;
            return Ok(None);
        };
        self.opened.put((queue, position), &batch);
        Ok(place.select(&batch))
    }

    /// The visible record that has the message with this position.
    fn record_with(&self, position: u64, access: Access) -> Result<Option<Bytes>, ReadError> {
        let end = self.visible_end();
        let found = self.message_within(position, end, access)?;

        // The body of a batch can imitate a header at the position of one of its messages. Only the broker's own
        // look-ups, whose positions are those of records, ask for a cached read.
        let is_record = match &found {
            Some(bytes) => access == Access::Cached || self.is_in_local_queue(bytes, access)?,
            None => false,
        };
        if is_record { Ok(found) } else { Ok(self.batch_with(position, end, access)?.or(found)) }
    }

    fn appended_record_with(&self, position: u64) -> Result<Option<Bytes>, ReadError> {
        let end = self.durable.appended();
        match self.message_within(position, end, Access::Blocking)? {
            None => self.batch_with(position, end, Access::Blocking),
            found => Ok(found),
        }
    }

    /// Searches the log backwards for a batch that begins before `position` and has a message with that position.
    fn batch_with(
        &self,
        position: u64,
        end: u64,
        access: Access,
    ) -> Result<Option<Bytes>, ReadError> {
        let Some(segment) = self.segments.find(position).filter(|_| position < end) else {
            return Ok(None);
        };
        let end = end.min(segment.end());
        let from = position.saturating_sub(BATCH_REACH).max(segment.base);
        let to = end.min(position + at::PHYSICAL_OFFSET as u64 + 8);
        let mut window = vec![0; (to - from) as usize];
        read_into(&segment, from, &mut window, access)?;

        for start in (from..position).rev() {
            if is_head(&window[(start - from) as usize..], start, segment.end())
                && let Some(bytes) = self.read_record(&segment, start, end, access)?
                && self.is_in_local_queue(&bytes, access)?
            {
                let has_message = position - start < whole_batch::count(&bytes) as u64;
                return Ok(has_message.then_some(bytes));
            }
        }
        Ok(None)
    }

    /// Whether the queue of a record points to it. A body can imitate a header, but not a queue entry.
    pub(crate) fn is_in_local_queue(
        &self,
        bytes: &[u8],
        access: Access,
    ) -> Result<bool, ReadError> {
        let Ok((record, _)) = Record::decode(bytes) else { return Ok(false) };
        let Some(queue) = self.queues.find(record.topic, record.queue_id) else {
            return Ok(false);
        };

        let queue = self.queues.queue(queue);
        let mut entry = Vec::new();
        self.units_before(queue, &queue.next, record.queue_offset, 1, access, &mut entry)?;
        let unit = units(&entry).next().filter(|unit| !unit.is_hole());
        Ok(unit.is_some_and(|unit| unit.position == record.physical_offset.cast_unsigned()))
    }

    /// The stored record at a position. A batch is not opened.
    pub(crate) fn message_at(
        &self,
        position: u64,
        access: Access,
    ) -> Result<Option<Bytes>, ReadError> {
        self.message_within(position, self.visible_end(), access)
    }

    fn message_within(
        &self,
        position: u64,
        appended: u64,
        access: Access,
    ) -> Result<Option<Bytes>, ReadError> {
        let Some(segment) = self.segments.find(position).filter(|_| position < appended) else {
            let is_old = position < self.segments.min_position();
            return if is_old { self.object_message_at(position, access) } else { Ok(None) };
        };

        let end = appended.min(segment.end());
        let found = if position >= self.hot_from() {
            let from = (position - segment.base) as usize;
            let rest = segment.mapped()?.slice(from..(end - segment.base) as usize);
            record::peek(&rest).ok().map(|size| rest.slice(..size))
        } else {
            self.read_record(&segment, position, end, access)?
        };

        let found = found.filter(|bytes| {
            let whole = Record::decode(bytes);
            whole.is_ok_and(|(record, _)| u64::try_from(record.physical_offset) == Ok(position))
        });
        // An adopted message has a position in the log, but only its kept file has it with that
        // position.
        found.map_or_else(|| self.kept_message_at(position, access), |bytes| Ok(Some(bytes)))
    }

    pub(crate) fn read_record(
        &self,
        segment: &Segment,
        position: u64,
        end: u64,
        access: Access,
    ) -> Result<Option<Bytes>, ReadError> {
        // Most records fit into 4 KiB. Larger ones need a second read.
        let left = usize::try_from(end - position).unwrap_or(usize::MAX);
        let mut buffer = vec![0; left.min(4096)];
        read_into(segment, position, &mut buffer, access)?;

        let size = match record::peek(&buffer) {
            Ok(size) => size,
            Err(RecordError::Truncated { need, .. }) if need <= left && buffer.len() < need => need,
            Err(_) => return Ok(None),
        };

        // The magic number could match by chance, so check the position field before trusting the
        // size.
        let field = buffer.get(at::PHYSICAL_OFFSET..at::PHYSICAL_OFFSET + 8);
        if field != Some(&position.to_be_bytes()[..]) {
            return Ok(None);
        }

        if size > buffer.len() {
            buffer.resize(size, 0);
            read_into(segment, position, &mut buffer, access)?;
        }
        buffer.truncate(size);
        Ok(Some(buffer.into()))
    }
}

fn read_into(
    segment: &Segment,
    position: u64,
    buffer: &mut [u8],
    access: Access,
) -> Result<(), ReadError> {
    match access {
        Access::Blocking => Ok(segment.read(position, buffer)?),
        Access::Cached if segment.read_cached(position, buffer)? => Ok(()),
        Access::Cached => Err(ReadError::Cold),
    }
}
