//! Finds the oldest log files that consist mostly of expired messages. They are deleted before their time.

use std::collections::HashSet;
use std::io;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use crate::kept::state::{Counted, Expired};
use crate::log::segment::Segment;
use crate::queue::Queue;
use crate::shared::Core;

/// Whether freeing `expired` of `total` bytes justifies a copy of the rest. While the disk has room, a copy is never
/// larger than the gain.
pub(super) fn is_worth_copying(expired: u64, total: u64, is_short: bool) -> bool {
    let divisor = if is_short { 8 } else { 2 };
    expired > 0 && expired >= total / divisor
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

impl Core {
    /// The number of the oldest of these closed log files that may be deleted once their other messages are kept.
    pub(crate) fn sparse_files(
        &self,
        closed: &[Arc<Segment>],
        is_short: bool,
    ) -> io::Result<usize> {
        let mut expired = self.kept.expired.lock();
        let expiries = self.expiries.load(Ordering::Acquire);
        let is_unchanged = expired.seen == expiries;
        // With an object store, a full disk costs no message, and the log files serve as its cache.
        if is_unchanged && expired.files.is_empty() || self.readable_remote().is_some() {
            return Ok(0);
        }
        let Some(first) = closed.first() else { return Ok(0) };
        let Some(owner) = self.config.owner.as_ref().filter(|owner| owner.refresh()) else {
            return Ok(0);
        };

        if !is_unchanged {
            self.count_expired(&mut expired)?;
            expired.seen = expiries;
        }
        expired.files.retain(|base, _| *base >= first.base);

        let expiring: HashSet<u64> =
            expired.queues.values().filter_map(|queue| queue.current_file).collect();
        let file = |segment: &Arc<Segment>| File {
            bytes: segment.bytes,
            expired: expired.files.get(&segment.base).copied().unwrap_or(0),
            is_expiring: expiring.contains(&segment.base),
        };
        // A replica that misses a log file has to begin anew, and to copy all kept files.
        let end = if is_short { u64::MAX } else { owner.followed_position() };
        let followed = closed.iter().take_while(|segment| segment.end() <= end);
        let files: Vec<File> = followed.map(file).collect();

        let count = count(&files, is_short);
        let fits = || self.check_room(files[0].bytes.saturating_sub(files[0].expired)).is_ok();
        Ok(if count > 0 && fits() { count } else { 0 })
    }

    /// Adds the messages that were purged since the last call, in the topics that name their retention.
    fn count_expired(&self, expired: &mut Expired) -> io::Result<()> {
        for (queue_ref, queue) in self.queues.all() {
            let (purged_end, end) = {
                let state = queue.state.lock();
                (state.purged_end(), state.end())
            };

            let mut from = expired.queues.get(&queue_ref).map_or(0, |counted| counted.end);
            if from > end {
                // The topic was deleted.
                expired.queues.remove(&queue_ref);
                from = 0;
            }
            if from < purged_end && self.promised_ms(&self.queues.topic(queue).name).is_some() {
                let counted = self.count_queue(expired, queue, from, purged_end)?;
                expired.queues.insert(queue_ref, counted);
            }
        }
        Ok(())
    }

    fn count_queue(
        &self,
        expired: &mut Expired,
        queue: &Queue,
        from: i64,
        end: i64,
    ) -> io::Result<Counted> {
        let mut file: Option<Arc<Segment>> = None;
        let mut current_file = None;
        self.each_record(queue, from, &mut |offset, unit| {
            let is_same_file = file.as_ref().is_some_and(|file| unit.position < file.end());
            if offset >= end {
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
        Ok(Counted { end, current_file })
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
