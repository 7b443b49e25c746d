//! Finds the oldest log files that consist mostly of expired messages. They are deleted before their time.
//!
//! Here, a message has expired if it is purged, or if its topic is deleted.

use std::collections::HashSet;
use std::io;
use std::ops::{ControlFlow, Range};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use protocol::light;

use crate::kept::state::{Counted, Expired};
use crate::log::segment::Segment;
use crate::queue::Queue;
use crate::queue::deletion::SYSTEM_TOPIC;
use crate::retention::room::kept_file_bytes;
use crate::shared::{Core, Store};
use crate::tier::load::first_position;

/// A small log fills at most this fraction of its file, so that its copy is cheap.
const SMALL_LOG_DIVISOR: u64 = 16;

/// Whether freeing `expired` of `total` bytes justifies a copy of the rest. While the disk has room, a copy is never
/// larger than the gain.
pub(super) fn is_worth_copying(expired: u64, total: u64, is_short: bool) -> bool {
    let divisor = if is_short { 8 } else { 2 };
    expired > 0 && expired >= total / divisor
}

/// The same while sends are refused. Smaller gains would go to the lookup tables of the copy.
pub(super) fn is_worth_copying_when_full(expired: u64, total: u64) -> bool {
    expired > 0 && expired >= total / 32
}

/// A closed log file.
#[derive(Clone, Copy, Debug)]
struct File {
    bytes: u64,
    expired: u64,
    /// Whether more of its messages will expire soon.
    is_expiring: bool,
}

/// The number of oldest files to delete. The log has no gaps, so full files go too if enough has expired behind them.
fn count(files: &[File], is_short: bool) -> usize {
    let mut total = 0;
    let mut expired = 0;
    let mut count = 0;
    for (number, file) in (1..).zip(files) {
        total += file.bytes;
        expired += file.expired;

        // Waiting saves a copy of the messages that are about to expire.
        let is_ripe = !file.is_expiring || is_short || file.expired >= file.bytes / 10 * 9;
        if is_ripe
            && is_worth_copying(file.expired, file.bytes, is_short)
            && is_worth_copying(expired, total, is_short)
        {
            count = number;
        }
    }
    count
}

/// The same on a full disk, where any number of full files is copied to reach one that frees space.
fn count_when_full(files: &[File]) -> usize {
    let last = files.iter().rposition(|file| is_worth_copying_when_full(file.expired, file.bytes));
    last.map_or(0, |last| last + 1)
}

impl Store {
    /// Whether the whole log is in one file that is nearly empty, and in no object store.
    pub fn has_small_log(&self) -> bool {
        let [file] = &self.core.segments.all()[..] else { return false };
        let used = self.appended_position().saturating_sub(file.base);
        used <= file.bytes / SMALL_LOG_DIVISOR && !self.is_tiered()
    }

    /// Closes the file of a small log. Its padding counts as expired, so the next cleanup moves the messages that are not
    /// purged to a kept file, and deletes it. It blocks.
    pub fn close_small_log(&self) {
        let core = &self.core;
        let Some(file) = core.segments.all().pop().filter(|_| self.has_small_log()) else { return };
        let padding = file.end().saturating_sub(self.appended_position());

        core.roll(file.base);
        if core.segments.all().len() > 1 {
            core.kept.add_cancelled(file.base, padding);
        }
    }
}

impl Core {
    pub(super) fn is_full(&self) -> bool {
        self.disk_monitor.full().is_some()
    }

    /// Remembers where a topic has messages, before its deletion at `position` empties its queues.
    pub(crate) fn note_deletion(&self, topic: &str, position: u64) {
        // The messages of a light queue are usually also in another topic.
        if light::is_light(topic) {
            return;
        }

        let queues = self.queues.of_topic(topic).into_iter();
        let firsts =
            queues.filter_map(|(_, id)| first_position(&self.queues.queue(id).state.lock()));
        if let Some(first) = firsts.min() {
            self.note_deleted(first..position + 1);
        }
    }

    fn note_deleted(&self, new: Range<u64>) {
        let mut deleted = self.kept.deleted.lock();
        let old = deleted.take().unwrap_or_else(|| new.clone());
        *deleted = Some(old.start.min(new.start)..old.end.max(new.end));
    }

    /// On a full disk, closes the current log file if it has expired messages, so that it can be deleted too.
    pub(crate) fn close_sparse_file(&self) {
        let Some(last) = self.segments.all().pop().filter(|_| self.is_full()) else { return };
        let expired = self.kept.unneeded_bytes(&self.kept.expired.lock(), last.base);
        if is_worth_copying_when_full(expired, last.bytes) && self.readable_remote().is_none() {
            self.make_own_room();
            self.roll(last.base);
        }
    }

    /// The number of the oldest of these closed log files that may be deleted once their other messages are kept.
    pub(crate) fn sparse_files(
        &self,
        closed: &[Arc<Segment>],
        is_short: bool,
    ) -> io::Result<usize> {
        let mut expired = self.kept.expired.lock();
        let expiries = self.expiries.load(Ordering::Acquire);
        if is_short && !std::mem::replace(&mut expired.has_earlier_deletions, true) {
            // The queues do not say where a deleted topic had messages, so this reads the entries of the whole log.
            let deletions = self.queues.find(SYSTEM_TOPIC, 0).map(|id| self.queues.queue(id));
            if deletions.is_some_and(|queue| !queue.state.lock().is_empty()) {
                self.note_deleted(0..self.opened_at);
            }
        }
        let is_unchanged = expired.seen == expiries && self.kept.deleted.lock().is_none();
        let log_start = self.segments.min_position();
        self.kept.cancelled.lock().retain(|base, _| *base >= log_start);
        let is_empty = expired.files.is_empty() && self.kept.cancelled.lock().is_empty();
        // With an object store, a full disk costs no message, and the log files serve as its cache.
        if is_unchanged && is_empty || self.readable_remote().is_some() {
            return Ok(0);
        }
        let Some(owner) = self.config.owner.as_ref().filter(|owner| owner.refresh()) else {
            return Ok(0);
        };

        if !is_unchanged {
            self.count_expired(&mut expired)?;
            expired.seen = expiries;

            // A crash or a failover can undo a deletion that is not settled.
            let settled_end = self.settled_end();
            let deleted = self.kept.deleted.lock().take_if(|range| range.end <= settled_end);
            if let Some(range) = deleted {
                self.count_deleted(&mut expired, &range)
                    .inspect_err(|_| self.note_deleted(range.clone()))?;
            }
        }
        expired.files.retain(|base, _| *base >= log_start);

        let expiring: HashSet<u64> =
            expired.queues.values().filter_map(|queue| queue.current_file).collect();
        let file = |segment: &Arc<Segment>| File {
            bytes: segment.bytes,
            expired: self.kept.unneeded_bytes(&expired, segment.base),
            is_expiring: expiring.contains(&segment.base),
        };
        // A replica that misses a log file has to begin anew, and to copy all kept files.
        let end = if is_short { u64::MAX } else { owner.followed_position() };
        let followed = closed.iter().take_while(|segment| segment.end() <= end);
        let files: Vec<File> = followed.map(file).collect();

        let count = if self.is_full() { count_when_full(&files) } else { count(&files, is_short) };
        if count == 0 {
            return Ok(0);
        }

        // The estimate includes the records that holders copy to the log, which need no kept file.
        let living = files[0].bytes.saturating_sub(files[0].expired);
        let fits = kept_file_bytes(living) <= self.disk_monitor.cleanup_bytes()?
            || self.has_room_to_keep(&closed[0])?;
        Ok(if fits { count } else { 0 })
    }

    /// Adds the messages that were purged since the last call.
    fn count_expired(&self, expired: &mut Expired) -> io::Result<()> {
        for (queue_ref, queue) in self.queues.all() {
            let (purged_end, generation) = {
                let state = queue.state.lock();
                (state.purged_end(), state.generation)
            };

            if expired.queues.get(&queue_ref).is_some_and(|old| old.generation != generation) {
                expired.queues.remove(&queue_ref);
            }
            let from = expired.queues.get(&queue_ref).map_or(0, |counted| counted.end);
            if from < purged_end && !light::is_light(&self.queues.topic(queue).name) {
                let current_file = self.count_queue(expired, queue, from, purged_end)?;
                let counted = Counted { generation, end: purged_end, current_file };
                expired.queues.insert(queue_ref, counted);
            }
        }
        Ok(())
    }

    /// Counts every byte in a part of the log as expired to which no queue leads any more.
    fn count_deleted(&self, expired: &mut Expired, range: &Range<u64>) -> io::Result<()> {
        let files = self.segments.overlapping(range.start, range.end);
        let Some(start) = files.first().map(|first| first.base) else { return Ok(()) };

        let mut living = vec![0; files.len()];
        for (queue_ref, queue) in self.queues.all() {
            // The queues of its parent have the messages of a lite topic.
            if light::lite_topic(&self.queues.topic(queue).name).is_some() {
                continue;
            }

            let counted_end = expired.queues.get(&queue_ref).map_or(0, |counted| counted.end);
            let first = self.first_at_or_after(queue, start)?.map_or(0, |(_, offset)| offset);
            self.each_record(queue, first.max(counted_end), &mut |_, unit| {
                if unit.position >= range.end {
                    return ControlFlow::Break(());
                }
                if unit.position >= start {
                    let file = files.partition_point(|file| file.end() <= unit.position);
                    living[file] += u64::from(unit.size);
                }
                ControlFlow::Continue(())
            })?;
        }

        for (file, living) in files.iter().zip(living) {
            let bytes = (file.end().min(range.end) - file.base).saturating_sub(living);
            let known = expired.files.entry(file.base).or_default();
            *known = bytes.max(*known);
        }
        Ok(())
    }

    /// Returns the log file that has both the last of these messages and the next one, if there is one.
    fn count_queue(
        &self,
        expired: &mut Expired,
        queue: &Queue,
        from: i64,
        end: i64,
    ) -> io::Result<Option<u64>> {
        let mut file: Option<Arc<Segment>> = None;
        let mut current_file = None;
        // A batch counts when its last message is purged.
        let living = self.unit_from(queue, end)?.map(|(_, unit)| unit.position);
        self.each_record(queue, from, &mut |offset, unit| {
            let is_same_file = file.as_ref().is_some_and(|file| unit.position < file.end());
            if offset >= end || living == Some(unit.position) {
                current_file = file.as_ref().filter(|_| is_same_file).map(|file| file.base);
                return ControlFlow::Break(());
            }

            if !is_same_file {
                file = self.segments.find(unit.position);
            }
            if let Some(file) = &file {
                *expired.files.entry(file.base).or_default() += u64::from(unit.size);
            }
            ControlFlow::Continue(())
        })?;
        Ok(current_file)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_go_early_when_the_copy_is_no_larger_than_the_gain() {
        // A negative number marks a file whose messages are still expiring.
        for (expired, with_room, when_short) in [
            (&[0_i64, 0][..], 0, 0),
            (&[99, 99, 0], 2, 2),
            (&[0, 99, 99], 3, 3),
            (&[0, 0, 99], 0, 3),
            (&[99, 40], 1, 2),
            (&[99, -60], 1, 2),
            (&[99, -95], 2, 2),
            (&[-60, 99], 2, 2),
            (&[5, 5], 0, 0),
        ] {
            let file = |expired: &i64| File {
                bytes: 100,
                expired: expired.unsigned_abs(),
                is_expiring: *expired < 0,
            };
            let files: Vec<_> = expired.iter().map(file).collect();
            assert_eq!(
                (count(&files, false), count(&files, true)),
                (with_room, when_short),
                "{expired:?}"
            );
        }
    }
}
