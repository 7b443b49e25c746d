//! The search for an offset by the original store time. Brokers know only the store times of the copies.

use std::ops::Range;

const GROWTH: i64 = 8;

/// Finds the first offset of a range whose original was stored at or after a time.
///
/// A copy is never older than its original, so the range can begin at the offset that the broker finds for that time.
/// The result is usually close to this offset. The search therefore takes growing steps from there before it bisects,
/// which saves reads from an object store.
#[derive(Debug, Clone)]
pub struct Search {
    at_ms: i64,
    /// All earlier offsets have earlier times, and all later offsets do not.
    unknown: Range<i64>,
    /// It is `None` once an offset that is not too early has been seen.
    step: Option<i64>,
}

impl Search {
    pub fn new(at_ms: i64, offsets: Range<i64>) -> Self {
        Self { at_ms, unknown: offsets.start.min(offsets.end)..offsets.end, step: Some(1) }
    }

    /// The offset whose time is needed next, or `None` if the search has ended.
    pub fn probe(&self) -> Option<i64> {
        let Range { start, end } = self.unknown;
        let middle = || start + (end - start) / 2;
        let ahead = |step: i64| start.saturating_add(step - 1).min(end - 1);
        (start < end).then(|| self.step.map_or_else(middle, ahead))
    }

    /// Records the time of the message at [`Self::probe`]. It is `None` if that message has expired.
    pub fn observe(&mut self, stored_ms: Option<i64>) {
        let Some(offset) = self.probe() else { return };
        if stored_ms.is_none_or(|ms| ms < self.at_ms) {
            self.unknown.start = offset + 1;
            self.step = self.step.map(|step| step.saturating_mul(GROWTH));
        } else {
            (self.unknown.end, self.step) = (offset, None);
        }
    }

    /// The result, when the search has ended.
    pub fn offset(&self) -> i64 {
        self.unknown.start
    }
}
