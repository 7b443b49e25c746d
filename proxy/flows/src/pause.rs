//! Decides which events travel whole to a window, which otherwise receives only the values that it uses.
//!
//! The watermark advances while a queue is idle, so the first events after a pause can be late without their own task
//! knowing it. Their dead letters should contain the whole event.

use std::cell::Cell;

/// The events that travel whole after a pause, and the largest of them.
const TOTAL_BYTES_MAX: usize = 1 << 20;
const EVENT_BYTES_MAX: usize = 256 << 10;

#[derive(Debug, Default)]
pub(crate) struct Pause {
    last_stored_ms: Option<i64>,
    remaining_bytes: Cell<usize>,
}

impl Pause {
    /// Records an input. One without a watermark is the first of its queue, or a redriven dead letter.
    pub(crate) fn observe(&mut self, stored_ms: i64, watermark_ms: i64, idle_ms: i64) {
        let last_ms = self.last_stored_ms.replace(stored_ms);
        let was_idle = last_ms.is_none_or(|last_ms| stored_ms.saturating_sub(last_ms) >= idle_ms);
        if was_idle || watermark_ms == i64::MIN {
            self.remaining_bytes.set(TOTAL_BYTES_MAX);
        }
    }

    /// Whether an event travels whole. `bytes` computes its size.
    pub(crate) fn keeps(&self, bytes: impl FnOnce() -> usize) -> bool {
        let remaining = self.remaining_bytes.get();
        if remaining == 0 {
            return false;
        }
        let bytes = bytes();
        self.remaining_bytes.set(remaining.saturating_sub(bytes));
        bytes <= EVENT_BYTES_MAX
    }
}
