//! Counts the messages of a queue after an offset. Subtracting offsets would count too many, because offsets have gaps
//! where log files were lost.

use std::sync::atomic::Ordering;

use crate::queue::{QueueRef, State};
use crate::shared::Store;

/// The messages of a queue at and after a given offset.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Backlog {
    /// The offset of the first message, or the end of the queue if there is none.
    pub first: i64,
    pub messages: i64,
}

impl Store {
    /// Counts the readable messages from each offset on, including those outside the log. All counts refer to the same
    /// moment. Does not read the disk.
    pub fn backlog<const N: usize>(&self, queue: QueueRef, offsets: [i64; N]) -> [Backlog; N] {
        let core = &self.core;
        let queue = core.queues.queue(queue);
        let (mut backlogs, offsets, min, oldest) = {
            let state = queue.state.lock();
            let max = queue.max.load(Ordering::Acquire);
            let offsets = offsets.map(|offset| offset.max(state.purged_end()));
            (offsets.map(|offset| state.backlog(offset, max)), offsets, state.min, state.oldest())
        };
        if oldest >= min {
            return backlogs;
        }

        for (backlog, mut next) in backlogs.iter_mut().zip(offsets) {
            while next < min
                && let Some((_, span)) = core.span_from(queue, next)
                && span.first < min
            {
                let first = span.first.max(next);
                next = span.end.min(min);
                backlog.first = backlog.first.min(first);
                backlog.messages += next - first;
            }
        }
        backlogs
    }

    /// The offset of the first readable message, or the end of the queue if there is none. It counts nothing.
    pub fn first_offset(&self, queue: QueueRef) -> i64 {
        let from = self.purged(queue);
        let queue = self.core.queues.queue(queue);
        // The log comes first, because its messages may move to a kept file in between.
        let in_log = queue.state.lock().backlog(from, queue.max.load(Ordering::Acquire)).first;
        self.core.remote_before(queue, from).map_or(in_log, |(_, span)| span.first.max(from))
    }

    /// Counts the offsets from the queue's minimum to its end that lie in gaps.
    pub fn gap_offsets(&self, queue: QueueRef) -> i64 {
        let min = self.min_offset(queue);
        let max = self.max_offset(queue);
        // The difference leaves out the messages that arrive meanwhile.
        let [all, new] = self.backlog(queue, [min, max]);
        (max - min - (all.messages - new.messages)).max(0)
    }
}

impl State {
    /// Counts the messages on the local disk between `offset` and `max`.
    pub(crate) fn backlog(&self, offset: i64, max: i64) -> Backlog {
        let offset = offset.max(self.min);
        let after = self.extents.partition_point(|extent| extent.end() <= offset);
        let extents = self.extents[after..].iter().map(|extent| (extent.base, extent.end()));
        let pieces = extents.chain([(self.tail_base, max)]);
        let mut backlog = Backlog { first: max, messages: 0 };
        for (first, end) in pieces {
            let first = first.max(offset);
            let end = end.min(max);
            if first < end {
                backlog.first = backlog.first.min(first);
                backlog.messages += end - first;
            }
        }
        backlog
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::queue::files::Extent;

    #[test]
    fn offsets_in_gaps_are_no_messages() {
        let extent =
            |base, count| Extent { base, first_position: 0, file: 0, at: 0, count, entries: 0 };
        let extents = vec![extent(10, 10), extent(20, 5), extent(100, 10)];
        let state = State { min: 12, tail_base: 1000, extents, ..State::default() };
        for (what, offset, max, first, messages) in [
            ("before all", 0, 1003, 12, 8 + 5 + 10 + 3),
            ("inside", 18, 1003, 18, 2 + 5 + 10 + 3),
            ("in a gap", 30, 1003, 100, 10 + 3),
            ("in the last gap", 110, 1003, 1000, 3),
            ("in the tail", 1001, 1003, 1001, 2),
            ("at the end", 1003, 1003, 1003, 0),
            ("behind it", 2000, 1003, 1003, 0),
            ("nothing behind the gap", 110, 1000, 1000, 0),
            ("what is not confirmed is not seen", 18, 22, 18, 4),
        ] {
            assert_eq!(state.backlog(offset, max), Backlog { first, messages }, "{what}");
        }
    }
}
