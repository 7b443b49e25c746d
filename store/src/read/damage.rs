//! Keeps damaged records from readers. A copy of such a record would get a fresh checksum, which would hide the damage.

use std::fmt::Display;
use std::io;

use bytes::Bytes;
use protocol::properties::{self, name};
use protocol::record::Record;
use smallvec::SmallVec;

use crate::log::repairs::{Tolerance, is_intact};
use crate::queue::Queue;
use crate::read::fetch::Run;
use crate::read::types::{Access, Filter, Read, ReadError};
use crate::shared::{Core, Store};
use crate::tier::catalog::is_read_by_broker;

fn describe(topic: &str, queue_id: i32, offset: i64) -> String {
    format!("the message at offset {offset} of queue {queue_id} of `{topic}`")
}

/// Adds the topic for which a delayed or half message is waiting.
fn with_real_topic(subject: String, record: &[u8]) -> String {
    let record = Record::decode(record).ok().filter(|(record, _)| is_read_by_broker(record.topic));
    match record.and_then(|(record, _)| properties::get_str(record.properties, name::REAL_TOPIC)) {
        Some(topic) => format!("{subject} (waiting for `{topic}`)"),
        None => subject,
    }
}

impl Store {
    /// Verifies a record that was stored as the body of another one. Returns false if the operator has skipped it.
    pub fn check_wrapped(&self, record: &Record<'_>) -> io::Result<bool> {
        if record.check_body().is_ok() {
            return Ok(true);
        }

        let position = record.physical_offset.cast_unsigned();
        let subject = describe(record.topic, record.queue_id, record.queue_offset);
        self.core.repairs.note_final(position, &subject);
        self.core.repairs.meet(position, &subject, Tolerance::Stops).map(|()| false)
    }
}

impl Core {
    /// Verifies a record that was found by its position or its key.
    pub(crate) fn unless_damaged(
        &self,
        found: Option<Bytes>,
        tolerance: Tolerance,
    ) -> io::Result<Option<Bytes>> {
        let Some(bytes) = found else { return Ok(None) };
        let Ok((record, _)) = Record::decode(&bytes) else { return Ok(None) };
        if record.check_body().is_ok() {
            return Ok(Some(bytes));
        }

        let position = record.physical_offset.cast_unsigned();
        let subject = describe(record.topic, record.queue_id, record.queue_offset);
        let subject = with_real_topic(subject, &bytes);
        if position < self.segments.min_position() && !self.kept.tier.is_kept(&record) {
            // All replicas read the same object store.
            self.repairs.note_final(position, &subject);
        }
        self.repairs.meet(position, &subject, tolerance).map(|()| None)
    }

    /// Decides about a damaged message in a read of its queue. Returns whether the reader gets it as it is, which needs a
    /// readable header. Fails if the reader must stop there.
    pub(crate) fn meet_in_queue(
        &self,
        queue: &Queue,
        position: u64,
        subject: &dyn Display,
        is_wanted_as_is: bool,
    ) -> io::Result<bool> {
        let tolerance = if is_wanted_as_is {
            Tolerance::Keeps
        } else if is_read_by_broker(&self.queues.topic(queue).name) {
            // One damaged record must not stop all delayed messages or transactions.
            Tolerance::Drops
        } else {
            Tolerance::Stops
        };
        self.repairs.meet(position, subject, tolerance).map(|()| is_wanted_as_is)
    }

    pub(crate) fn describe_message(&self, queue: &Queue, offset: i64) -> String {
        describe(&self.queues.topic(queue).name, queue.queue_id, offset)
    }

    /// Fetches the selected records separately, up to the first damaged one at which the reader must stop. The read began
    /// at `offset`.
    pub(super) fn fetch_one_by_one(
        &self,
        queue: &Queue,
        offset: i64,
        access: Access,
        filter: &dyn Filter,
        read: &mut Read,
    ) -> Result<(), ReadError> {
        read.slices.clear();
        read.bytes = 0;

        for entry in std::mem::take(&mut read.entries) {
            let run = Run { position: entry.position, bytes: entry.size as usize, messages: 1 };
            let mut slices = SmallVec::new();
            let record = match self.fetch(&[run], access, &mut slices) {
                Ok(()) => slices.pop().unwrap_or_default(),
                Err(error) if self.is_damage(&error, [run.position]) => Bytes::new(),
                Err(error) => return Err(error),
            };

            if !is_intact(&record, run.position) {
                let subject = self.describe_message(queue, entry.queue_offset);
                let subject = with_real_topic(subject, &record);
                let is_wanted_as_is = filter.takes_damaged() && Record::decode(&record).is_ok();
                match self.meet_in_queue(queue, run.position, &subject, is_wanted_as_is) {
                    Ok(true) => {}
                    Ok(false) => continue,
                    Err(error) if entry.queue_offset <= offset => return Err(error.into()),
                    Err(_) => {
                        read.next_offset = entry.queue_offset;
                        break;
                    }
                }
            }
            read.bytes += run.bytes;
            read.slices.push(record);
            read.entries.push(entry);
        }
        Ok(())
    }
}
