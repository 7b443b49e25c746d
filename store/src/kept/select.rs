//! Selects the messages of a log file that must outlive it, and moves them to a kept file.

use std::io;
use std::ops::ControlFlow;

use protocol::light;
use protocol::name::{
    REVIVE_TOPIC_PREFIX, SCHEDULE_TOPIC, TRANSACTION_HALF_TOPIC, TRANSACTION_OP_TOPIC,
};
use protocol::record;
use tracing::{error, info};

use crate::kept::sparse::is_worth_copying;
use crate::log::repairs::is_intact;
use crate::log::segment::Segment;
use crate::queue::{Queue, Unit, units};
use crate::read::types::Access;
use crate::shared::Core;
use crate::tier::catalog::is_internal_topic;
use crate::tier::load::first_position;
use crate::tier::object::Places;

/// The number of queue entries that are read at a time.
const STEP: usize = 1024;

/// The messages of a log file that are kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Scope {
    /// Those of the topics that name their retention. No message of the file is younger than `age_ms`.
    Promised { age_ms: i64 },
    /// All that have not expired, because the file is deleted before its time.
    Unexpired,
}

/// Whether the broker itself writes what it still needs of a topic to the end of the log before a file is deleted.
fn is_held(topic: &str) -> bool {
    const WITHOUT_HOLD: [&str; 2] = ["rmq_sys_ferromq_history", "rmq_sys_ferromq_catalog"];

    is_internal_topic(topic) && !WITHOUT_HOLD.contains(&topic)
        || [SCHEDULE_TOPIC, TRANSACTION_HALF_TOPIC, TRANSACTION_OP_TOPIC].contains(&topic)
        || topic.starts_with(REVIVE_TOPIC_PREFIX)
}

impl Core {
    /// The time for which a topic's messages must be kept, if it names one. A lite topic has that of its parent.
    pub(super) fn promised_ms(&self, topic: &str) -> Option<i64> {
        let topic = light::lite_topic(topic).map_or(topic, |(parent, _)| parent);
        self.config.owner.as_ref().filter(|_| !is_held(topic))?.reserved_ms(topic)
    }

    /// Prepares the deletion of a log file. Returns whether it has written a kept file.
    pub(crate) fn keep_messages(&self, segment: &Segment, mut scope: Scope) -> io::Result<bool> {
        self.unwrap_before(segment.end())?;

        let mut writer = self.kept.writer.lock();
        let is_uploaded = |end: u64| segment.end() <= end;
        let mut has_written = false;
        let has_expired_behind = scope == Scope::Unexpired;
        if !self.readable_remote().is_some_and(|tier| is_uploaded(tier.catalog.read().manifest.end))
        {
            // A topic may get its retention while a file is written, so the selection is repeated.
            while let Some((places, bytes)) = self.select(segment, scope)? {
                // Dropping the few other messages before their time would hardly relieve a full disk.
                let is_forced = matches!(scope, Scope::Promised { age_ms } if age_ms < self.retention.lock().reserved_ms);
                let frees_space =
                    is_worth_copying(segment.bytes.saturating_sub(bytes), segment.bytes, true);
                if is_forced && !frees_space {
                    scope = Scope::Unexpired;
                    continue;
                }

                if frees_space || has_expired_behind {
                    self.check_room(bytes)?;
                } else {
                    self.check_spare_room(bytes)?;
                }
                let messages = places.starts.len();
                let file = self.pack(&mut writer, segment, places)?;
                info!(
                    file = file.0.name(),
                    messages, bytes, "moved messages from a log file to a kept file"
                );
                self.commit(&mut writer, file)?;
                has_written = true;
            }
        }

        // The log file may have the only record of a topic's deletion.
        let manifest = self.kept.tier.catalog.read().manifest.clone();
        let is_unsaved = manifest.deleted.iter().any(|(topic, position)| {
            *position < segment.end() && writer.saved_deletions.get(topic) != Some(position)
        });
        if is_unsaved && !manifest.entries.is_empty() {
            self.save_manifest(&mut writer, manifest)?;
        }
        Ok(has_written)
    }

    /// The readable messages of a log file that are in the scope, and their size.
    fn select(&self, segment: &Segment, scope: Scope) -> io::Result<Option<(Places, u64)>> {
        if self.config.owner.is_none() {
            return Ok(None);
        }

        let mut starts = Vec::new();
        let mut bytes = 0;
        for (_, queue) in self.queues.all() {
            let (from, first) = {
                let state = queue.state.lock();
                (state.min.max(state.purged_end()), first_position(&state))
            };
            let is_here = first.is_some_and(|first| first < segment.end());
            if !is_here || !self.is_in_scope(&self.queues.topic(queue).name, scope) {
                continue;
            }
            if self.visible_end() < segment.end() {
                return Err(io::Error::other(
                    "it has messages to keep that the replicas have not confirmed",
                ));
            }

            self.each_record(queue, from, &mut |_, unit| {
                if unit.position >= segment.end() {
                    return ControlFlow::Break(());
                }
                if unit.position >= segment.base {
                    starts.push(unit.position - segment.base);
                    bytes += u64::from(unit.size);
                }
                ControlFlow::Continue(())
            })?;
        }

        // A message with which a kept file begins has been kept before, and a new file must not replace that one.
        let catalog = self.kept.tier.catalog.read();
        starts.retain(|start| catalog.manifest.find(segment.base + start).is_none());
        drop(catalog);

        let starts = self.readable_starts(segment, starts)?;
        Ok((!starts.is_empty()).then_some((Places { starts, are_wrapped: false }, bytes)))
    }

    fn is_in_scope(&self, topic: &str, scope: Scope) -> bool {
        match scope {
            // The queues of its parent have the messages of a lite topic.
            _ if light::lite_topic(topic).is_some() => false,
            Scope::Promised { age_ms } => {
                self.promised_ms(topic).is_some_and(|time_ms| time_ms >= age_ms)
            }
            Scope::Unexpired => !is_held(topic),
        }
    }

    /// Sorts the places of records, and drops those without a record. Fails while another replica may still repair one.
    fn readable_starts(&self, segment: &Segment, starts: Vec<u64>) -> io::Result<Vec<u32>> {
        if starts.is_empty() {
            return Ok(Vec::new());
        }

        let too_large = |_| {
            io::Error::other(
                "a log file of 4 GiB or more cannot have kept messages; reduce mappedFileSizeCommitLog",
            )
        };
        let mut starts: Vec<u32> =
            starts.into_iter().map(u32::try_from).collect::<Result<_, _>>().map_err(too_large)?;
        starts.sort_unstable();
        starts.dedup();

        segment.with_whole(|log| {
            let position = |start: u32| segment.base + u64::from(start);
            let record = |start: u32| {
                let rest = &log[start as usize..];
                record::peek(rest).ok().map(|size| &rest[..size])
            };
            let is_damaged = |start: &u32| {
                !record(*start).is_some_and(|bytes| is_intact(bytes, position(*start)))
            };
            self.repairs.ask_for(starts.iter().copied().filter(is_damaged).map(position))?;

            starts.retain(|start| {
                let decoded = record(*start).and_then(|bytes| record::Record::decode(bytes).ok());
                let is_readable = decoded.is_some_and(|(record, _)| {
                    record.physical_offset == position(*start).cast_signed()
                });
                if !is_readable {
                    error!(
                        position = position(*start),
                        "a message that cannot be read is not kept"
                    );
                }
                is_readable
            });
            Ok(())
        })?;
        Ok(starts)
    }

    /// Fails if a new file would take the space that the broker's own state needs.
    pub(super) fn check_spare_room(&self, bytes: u64) -> io::Result<()> {
        let reserve = self.retention.lock().free_bytes_min;
        self.check_room_above(reserve, bytes)
    }

    /// Fails if a file that lets the store free more space does not fit. It may use the reserve, or else a disk that is
    /// full would stay so.
    pub(super) fn check_room(&self, bytes: u64) -> io::Result<()> {
        self.check_room_above(0, bytes)
    }

    fn check_room_above(&self, reserve: u64, bytes: u64) -> io::Result<()> {
        let available = self.config.disk.room(&self.config.root)?.available_bytes;
        // The lookup tables of a file add a few percent.
        let needed = bytes + bytes / 8 + reserve;
        if available < needed {
            let why = format!(
                "keeping its messages needs {needed} free bytes, and the disk has {available}"
            );
            return Err(io::Error::new(io::ErrorKind::StorageFull, why));
        }
        Ok(())
    }

    /// Visits the records of a queue in the log from an offset on, each with its first offset.
    pub(super) fn each_record(
        &self,
        queue: &Queue,
        from: i64,
        visit: &mut dyn FnMut(i64, Unit) -> ControlFlow<()>,
    ) -> io::Result<()> {
        let mut next = from;
        let mut bytes = Vec::new();
        let mut previous = None;
        while let Some(first) = self.units(queue, next, STEP, Access::Blocking, &mut bytes)? {
            for (offset, unit) in (first..).zip(units(&bytes)) {
                next = offset + 1;
                // A batch that is stored as one record has an entry for each of its messages.
                let is_new =
                    !unit.is_hole() && previous.replace(unit.position) != Some(unit.position);
                if is_new && visit(offset, unit).is_break() {
                    return Ok(());
                }
            }
            bytes.clear();
        }
        Ok(())
    }
}
