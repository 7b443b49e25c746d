//! Moves messages that arrive as the bodies of other records to kept files.
//!
//! A retirement sends the earlier messages of a queue in this form, because the log cannot take offsets before the end of
//! a queue.

use std::io;
use std::ops::{ControlFlow, Range};
use std::sync::atomic::Ordering;

use protocol::record::{Record, at};
use protocol::whole_batch;
use tracing::info;

use crate::kept::state::Writer;
use crate::log::segment::Segment;
use crate::migration;
use crate::queue::{Queue, QueueRef, Unit};
use crate::shared::{Core, Store};
use crate::tier::object::Places;

/// The internal topic whose records have other records as their bodies. Compaction uses it with the flag 0.
pub const PRESERVED_TOPIC: &str = "rmq_sys_ferromq_compacted";
/// The flag of a record in [`PRESERVED_TOPIC`] with a message of another broker group.
pub const ADOPTED: i32 = 2;

/// Whether the store moves the message in the body of this record of [`PRESERVED_TOPIC`] to a kept file.
pub fn is_for_kept_file(record: &Record<'_>) -> bool {
    record.flag == ADOPTED || migration::is_preserved_message(record.flag)
}

pub(crate) fn is_adoption(record: &Record<'_>) -> bool {
    record.flag == ADOPTED && record.topic == PRESERVED_TOPIC
}

impl Store {
    /// Whether kept files have all messages at these offsets.
    pub fn is_kept(&self, queue: QueueRef, offsets: Range<i64>) -> bool {
        let (topic, queue_id) = self.queue_name(queue);
        self.core.is_kept(topic, queue_id, offsets)
    }

    /// Makes the adopted messages readable that no failover can remove. Returns the log position up to which all are.
    pub fn unwrap_adopted(&self) -> io::Result<u64> {
        let end = self.core.settled_end();
        self.core.unwrap_messages().map(|()| end)
    }
}

impl Core {
    fn is_kept(&self, topic: &str, queue_id: i32, offsets: Range<i64>) -> bool {
        let mut next = offsets.start;
        while next < offsets.end {
            let span = self.kept.tier.find(topic, queue_id, next);
            let Some(span) = span.filter(|span| span.first <= next) else { return false };
            next = span.end;
        }
        true
    }

    /// Unwraps the messages that have been stored since the last call.
    pub(crate) fn unwrap_messages(&self) -> io::Result<()> {
        self.unwrap_before(u64::MAX)?;
        self.kept.tier.known.store(true, Ordering::Release);
        Ok(())
    }

    /// The same up to a log position. A disk may have room for the later messages only when the earlier log files are gone.
    pub(super) fn unwrap_before(&self, position: u64) -> io::Result<()> {
        let Some(queue) = self.queues.find(PRESERVED_TOPIC, 0) else { return Ok(()) };
        let queue = self.queues.queue(queue);
        let mut writer = self.kept.writer.lock();
        let end = self.settled_end().min(position);

        loop {
            let from =
                self.first_at_or_after(queue, writer.unwrapped)?.map_or(0, |(_, offset)| offset);
            let next = self.unit_from(queue, from)?.filter(|(_, unit)| unit.position < end);
            let Some(segment) = next.and_then(|(_, unit)| self.segments.find(unit.position)) else {
                break;
            };
            let until = end.min(segment.end());
            if until <= writer.unwrapped {
                break;
            }
            self.unwrap_file(&mut writer, queue, from, &segment, until)?;
        }
        Ok(())
    }

    /// Unwraps the records of one log file, from the offset `from` up to the position `until`.
    fn unwrap_file(
        &self,
        writer: &mut Writer,
        queue: &Queue,
        from: i64,
        segment: &Segment,
        until: u64,
    ) -> io::Result<()> {
        let mut starts = Vec::new();
        let mut damaged = Vec::new();
        let mut bytes = 0;
        segment.with_whole(|log| {
            self.each_record(queue, from, &mut |_, Unit { position, .. }| {
                if position >= until {
                    return ControlFlow::Break(());
                }
                let start = (position - segment.base) as usize;
                match Record::decode(&log[start..]) {
                    Ok((outer, _)) if !is_for_kept_file(&outer) => {}
                    Ok((outer, size)) => {
                        bytes += size as u64;
                        damaged.extend(outer.check_body().is_err().then_some(position));
                        let body = start + at::body_length(outer.sys_flag) + size_of::<u32>();
                        starts.extend(u32::try_from(body).ok().filter(|_| self.is_lacking(&outer)));
                    }
                    Err(_) => damaged.push(position),
                }
                ControlFlow::Continue(())
            })
        })?;
        self.repairs.ask_for(damaged)?;

        if !starts.is_empty() {
            self.check_spare_room(bytes)?;
            let messages = starts.len();
            let file = self.pack(writer, segment, Places { starts, are_wrapped: true })?;
            info!(file = file.0.name(), messages, "moved preserved messages to a kept file");

            let previous = std::mem::replace(&mut writer.unwrapped, until);
            self.commit(writer, file).inspect_err(|_| writer.unwrapped = previous)?;
        }
        writer.unwrapped = until;

        // The log no longer needs these records, so a file that has mostly them goes early.
        if bytes > 0 {
            *self.kept.expired.lock().files.entry(segment.base).or_default() += bytes;
        }
        Ok(())
    }

    /// Whether the message in the body of a record is neither kept nor, if it is a copy, still in the log.
    fn is_lacking(&self, outer: &Record<'_>) -> bool {
        let Ok((message, _)) = Record::decode(outer.body) else { return false };
        let Record { topic, queue_id, queue_offset, .. } = message;

        let queue = self.queues.find(topic, queue_id).map(|queue| self.queues.queue(queue));
        let is_in_log = queue.is_some_and(|queue| {
            let state = queue.state.lock();
            (state.min..state.end()).contains(&queue_offset)
        });
        let end = queue_offset.saturating_add(whole_batch::count(outer.body) as i64);
        !self.is_kept(topic, queue_id, queue_offset..end) && (outer.flag == ADOPTED || !is_in_log)
    }
}
