//! Records the output of each step, for previews and tests.

use events::event::Event;

use crate::budget::size_of_event;

/// The size of the events that one stage records.
const TRACE_BYTES_MAX: usize = 16 << 20;

#[derive(Debug, Default)]
pub(crate) struct Trace {
    /// The events that arrived at each step index. The index after the last step stands for the targets.
    pub(crate) arrivals: Vec<(usize, Event)>,
    bytes: usize,
}

impl Trace {
    pub(crate) fn record(&mut self, index: usize, event: &Event) {
        self.bytes += size_of_event(event);
        if !self.is_truncated() {
            self.arrivals.push((index, event.clone()));
        }
    }

    pub(crate) fn is_truncated(&self) -> bool {
        self.bytes > TRACE_BYTES_MAX
    }
}
