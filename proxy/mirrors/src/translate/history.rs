//! The recent offsets of a group in one queue, for groups whose offset passes messages that are
//! still in flight.

use std::collections::VecDeque;

/// The number of samples that cover the safety period.
const SAMPLES: i64 = 64;

/// Samples of an offset over the safety period.
///
/// A group that works on a backlog receives old messages, so the store time of a message does not
/// show whether it can still be in flight. Only the time at which the offset passed it does.
#[derive(Debug, Clone, Default)]
pub struct History {
    /// The time at which an offset was first seen, and that offset. Both ascend.
    samples: VecDeque<(i64, i64)>,
}

impl History {
    /// Records the current offset, and returns the offset that the group had reached `safety_ms`
    /// earlier, if it is known.
    pub fn record(&mut self, now_ms: i64, offset: i64, safety_ms: i64) -> Option<i64> {
        // After a reset, the group receives the messages from `offset` on again.
        let mut reached_ms = now_ms;
        while let Some(&(at_ms, _)) = self.samples.back().filter(|(_, last)| *last >= offset) {
            reached_ms = at_ms;
            self.samples.pop_back();
        }

        // Samples that are close together are merged, which bounds their number.
        if let [.., (before_ms, _), (last_ms, _)] = *self.samples.make_contiguous()
            && last_ms - before_ms < safety_ms / SAMPLES
            && now_ms - last_ms < safety_ms / SAMPLES
        {
            self.samples.pop_back();
        }
        self.samples.push_back((reached_ms, offset));

        let is_old = |sample: &&(i64, i64)| now_ms - sample.0 >= safety_ms;
        while self.samples.get(1).filter(is_old).is_some() {
            self.samples.pop_front();
        }
        self.samples.front().filter(is_old).map(|(_, offset)| *offset)
    }
}
