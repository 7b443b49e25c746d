//! Selects the messages of a log file that must outlive it, and moves them to a kept file.

use std::collections::HashSet;
use std::io;
use std::ops::ControlFlow;

use protocol::internal::awaits_operator;
use protocol::light;
use protocol::record::{Record, sys_flag};
use tracing::{error, info};

use crate::kept::sparse::is_worth_copying;
use crate::log::segment::Segment;
use crate::queue::{Queue, Unit, units};
use crate::read::types::Access;
use crate::retention::room::kept_file_bytes;
use crate::shared::Core;
use crate::tier::catalog::is_read_by_broker;
use crate::tier::load::first_position;
use crate::tier::object::Places;

/// The number of queue entries that are read at a time.
const STEP: usize = 1024;

/// The messages of a log file that are kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Scope {
    /// Those of the topics that name their retention, and those that readers await. No message of the file is younger than `age_ms`.
    Promised { age_ms: i64 },
    /// All that have not expired, because the file is deleted before its time.
    Unexpired,
}

/// The messages that a selection has found.
#[derive(Debug, Default)]
struct Found {
    starts: Vec<u32>,
    bytes: u64,
    /// The positions of records with a damaged body, which are kept as they are.
    damaged: Vec<u64>,
    /// The positions of records with a damaged header, which cannot be kept.
    unreadable: Vec<u64>,
}

/// Whether a record says that it has this place in a queue. A batch that is stored as one record has several offsets.
fn is_at(record: &Record<'_>, topic: &str, queue_id: i32, offset: i64) -> bool {
    let offsets =
        if record.sys_flag & sys_flag::INNER_BATCH == 0 { 1 } else { i64::from(u16::MAX) };
    record.topic == topic
        && record.queue_id == queue_id
        && sys_flag::enters_queue(record.sys_flag)
        && (offset - offsets + 1..=offset).contains(&record.queue_offset)
}

/// Whether the broker itself writes what it still needs of a topic to the end of the log before a file is deleted.
pub(super) fn is_held(topic: &str) -> bool {
    const WITHOUT_HOLD: [&str; 4] = ["history", "catalog", "receipts", "deliveries"];

    let own = topic.strip_prefix(protocol::name::OWN_PREFIX);
    is_read_by_broker(topic) && !own.is_some_and(|name| WITHOUT_HOLD.contains(&name))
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
        // A long cleanup writes many files before it ends.
        self.merge_kept();

        let mut writer = self.kept.writer.lock();
        let is_uploaded = |end: u64| segment.end() <= end;
        let mut has_written = false;
        if !self.readable_remote().is_some_and(|tier| is_uploaded(tier.catalog.read().manifest.end))
        {
            // A topic may get its retention while a file is written, so the selection is repeated.
            while let Some((places, bytes)) = self.select(segment, scope)? {
                // Dropping the few other messages before their time would hardly relieve a full disk.
                let is_forced = self.is_forced(scope);
                let frees_space =
                    is_worth_copying(segment.bytes.saturating_sub(bytes), segment.bytes, true);
                if is_forced && !frees_space {
                    scope = Scope::Unexpired;
                    continue;
                }

                self.check_room(bytes)?;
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

    /// The readable messages of a log file that are in the scope, and their size. Fails while another replica may still
    /// repair one.
    fn select(&self, segment: &Segment, scope: Scope) -> io::Result<Option<(Places, u64)>> {
        let queues = self.queues_in_scope(segment, scope)?;
        if queues.is_empty() {
            return Ok(None);
        }
        if self.visible_end() < segment.end() {
            return Err(io::Error::other(
                "it has messages to keep that the replicas have not confirmed",
            ));
        }
        if u32::try_from(segment.bytes).is_err() {
            return Err(io::Error::other(
                "a log file of 4 GiB or more cannot have kept messages; reduce mappedFileSizeCommitLog",
            ));
        }

        let mut found = Found::default();
        segment.with_whole(|log| {
            let mut queues = queues.iter();
            queues.try_for_each(|(queue, from)| {
                self.select_queue(segment, log, queue, *from, &mut found)
            })
        })?;
        let Found { mut starts, bytes, damaged, unreadable } = found;
        self.repairs.ask_for(damaged.iter().chain(&unreadable).copied())?;
        for position in unreadable {
            error!(position, "a message that cannot be read is not kept");
            self.repairs.note_final(position, &"a record of the log, which is lost");
        }

        starts.sort_unstable();
        starts.dedup();
        // A message with which a kept file begins has been kept before, and a new file must not replace that one.
        let catalog = self.kept.tier.catalog.read();
        starts.retain(|start| catalog.manifest.find(segment.base + u64::from(*start)).is_none());
        Ok((!starts.is_empty()).then_some((Places { starts, are_wrapped: false }, bytes)))
    }

    /// Whether a log file is deleted before its time, because the disk is nearly full.
    fn is_forced(&self, scope: Scope) -> bool {
        matches!(scope, Scope::Promised { age_ms } if age_ms < self.retention.lock().reserved_ms)
    }

    /// The queues in the scope that may have messages in a log file, each with the first offset to keep.
    fn queues_in_scope(&self, segment: &Segment, scope: Scope) -> io::Result<Vec<(&Queue, i64)>> {
        if self.config.owner.is_none() {
            return Ok(Vec::new());
        }

        let is_in_file = |queue: &&Queue| {
            first_position(&queue.state.lock()).is_some_and(|first| first < segment.end())
        };
        let queues: Vec<&Queue> =
            self.queues.all().map(|(_, queue)| queue).filter(is_in_file).collect();
        let is_forced = self.is_forced(scope);
        let of_lights =
            self.topics_of_light_readers(segment, if is_forced { &[] } else { &queues })?;

        let only_preserved = self.topics_without_room(scope)?;

        let mut selected = Vec::new();
        for queue in queues {
            let topic = &*self.queues.topic(queue).name;
            let may_be_awaited = !light::is_light(topic)
                && !is_held(topic)
                && (!is_forced || awaits_operator(topic));
            if self.is_in_scope(topic, scope) && !only_preserved.contains(topic)
                || of_lights.contains(topic)
                || may_be_awaited && self.has_kept_messages(topic, queue)
            {
                selected.push((queue, 0));
            } else if may_be_awaited {
                selected.extend(self.awaited_in(segment, queue)?.map(|from| (queue, from)));
            }
        }
        Ok(selected)
    }

    /// The large compacted topics, if the disk cannot hold their messages twice. The log already has copies of their last
    /// values, so only the messages that readers await go to a kept file.
    fn topics_without_room(&self, scope: Scope) -> io::Result<HashSet<String>> {
        let Some(owner) = self.config.owner.as_ref().filter(|_| scope == Scope::Unexpired) else {
            return Ok(HashSet::new());
        };
        let mut topics = HashSet::new();
        let mut all_bytes = 0;
        for topic in owner.compacted_topics() {
            let mut bytes = 0;
            for (_, queue) in self.queues.of_topic(&topic) {
                bytes += self.bytes_in_log(self.queues.queue(queue))?;
            }
            all_bytes += bytes;

            // The reserve has room for a small topic.
            let is_large = || bytes + owner.preserved_bytes(&topic) >= self.file_bytes() / 16;
            if bytes > 0 && self.promised_ms(&topic).is_none() && is_large() {
                topics.insert(topic);
            }
        }
        let has_room = topics.is_empty() || self.check_spare_room(all_bytes).is_ok();
        Ok(if has_room { HashSet::new() } else { topics })
    }

    /// Whether the disk has room for the kept file of a log file that is deleted before its time. Reads the queues.
    pub(super) fn has_room_to_keep(&self, segment: &Segment) -> io::Result<bool> {
        let available = self.disk_monitor.cleanup_bytes()?;
        let mut bytes = 0;
        for (queue, from) in self.queues_in_scope(segment, Scope::Unexpired)? {
            let from = from.max(queue.state.lock().purged_end());
            self.each_record(queue, from, &mut |_, unit| {
                if unit.position >= segment.end() || kept_file_bytes(bytes) > available {
                    return ControlFlow::Break(());
                }
                bytes += u64::from(unit.size);
                ControlFlow::Continue(())
            })?;
        }
        Ok(kept_file_bytes(bytes) <= available)
    }

    /// Whether a queue begins in a kept file. Its next messages are kept too, even if its reader has just passed them,
    /// because a gap would hide the last values of a compacted topic.
    fn has_kept_messages(&self, topic: &str, queue: &Queue) -> bool {
        let purged_end = queue.state.lock().purged_end();
        self.kept.tier.catalog.read().find(topic, queue.queue_id, purged_end).is_some()
    }

    fn select_queue(
        &self,
        segment: &Segment,
        log: &[u8],
        queue: &Queue,
        from: i64,
        found: &mut Found,
    ) -> io::Result<()> {
        let topic = &*self.queues.topic(queue).name;
        let from = from.max(queue.state.lock().purged_end());

        self.each_record(queue, from, &mut |offset, Unit { position, size, .. }| {
            if position >= segment.end() {
                return ControlFlow::Break(());
            }
            let Some(start) = position.checked_sub(segment.base) else {
                return ControlFlow::Continue(());
            };

            // No checksum covers the header, from which a kept file takes the queue and the offset.
            let record = Record::decode(&log[start as usize..]).ok().filter(|(record, decoded)| {
                let is_whole =
                    *decoded == size as usize && record.physical_offset == position.cast_signed();
                is_whole && (light::is_light(topic) || is_at(record, topic, queue.queue_id, offset))
            });
            match record {
                Some((record, _)) => {
                    found.starts.push(start as u32);
                    found.bytes += u64::from(size);
                    if record.check_body().is_err() {
                        found.damaged.push(position);
                    }
                }
                None => found.unreadable.push(position),
            }
            ControlFlow::Continue(())
        })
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

    /// Visits the records of a queue in the log from an offset on, each with its first offset that is not lower.
    pub(super) fn each_record(
        &self,
        queue: &Queue,
        from: i64,
        visit: &mut dyn FnMut(i64, Unit) -> ControlFlow<()>,
    ) -> io::Result<()> {
        let mut next = from;
        let mut bytes = Vec::new();
        let mut previous = None;
        while let Some(first) = self.entries(queue, next, STEP, Access::Blocking, &mut bytes)? {
            next = first;
            for unit in units(&bytes) {
                let offset = next.max(from);
                next += i64::from(unit.offsets());
                // A batch of RocketMQ has an entry for each of its messages.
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
