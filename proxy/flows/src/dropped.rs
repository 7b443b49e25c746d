//! The event time that a queue has reached according to the events that no stateful step receives.
//!
//! Without them, a queue whose events are all dropped would hold the watermark back. But a step may have dropped an event
//! because of its wrong time, so only the earliest of several consecutive events counts.

/// A run ends with this many events, or with two events that are this far apart in store time.
const RUN_EVENTS: u32 = 64;
const RUN_MS: i64 = 1000;

/// The dropped events since the last one that a stateful step has received.
#[derive(Debug, Default)]
pub(crate) struct Dropped {
    events: u32,
    first_stored_ms: i64,
    earliest_ms: i64,
}

impl Dropped {
    /// Returns the time that the queue has reached, which is `i64::MIN` until a run ends.
    pub(crate) fn observe(&mut self, time_ms: i64, stored_ms: i64) -> i64 {
        if self.events == 0 {
            (self.first_stored_ms, self.earliest_ms) = (stored_ms, time_ms);
        }
        (self.events, self.earliest_ms) = (self.events + 1, self.earliest_ms.min(time_ms));
        if self.events < RUN_EVENTS && stored_ms.saturating_sub(self.first_stored_ms) < RUN_MS {
            return i64::MIN;
        }
        std::mem::take(self).earliest_ms
    }
}
