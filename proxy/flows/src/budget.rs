//! Limits on the events that one input can turn into.

use events::event::Event;
use events::failure::VALUE_BYTES_MAX;
pub(crate) use events::failure::check_length;

use crate::error::Failure;

/// Limit (Flow steps): Events that `split`, `parse` and `js` create from one input, over all steps.
pub const OUTPUT_EVENTS_MAX: usize = 10_000;
/// The size of all outputs of one input. They are committed together, so they must fit into one request.
pub const OUTPUT_BYTES_MAX: usize = VALUE_BYTES_MAX;
/// Limit (Flow steps): Size of the events that steps create from one input. Events that later steps
/// drop count too.
const CREATED_BYTES_MAX: usize = 32 << 20;
/// An allowance for the header and the system properties of a stored message.
pub(crate) const MESSAGE_OVERHEAD_BYTES: usize = 256;

/// The part of the limits that one input has used.
#[derive(Debug, Default)]
pub(crate) struct Budget {
    created_events: usize,
    created_bytes: usize,
    output_bytes: usize,
    /// The size by which both limits are raised.
    room: usize,
}

impl Budget {
    /// The budget for an event of an outside source, which can be larger than a message. Each target can get it whole.
    pub(crate) fn of_outside(event: &Event, targets: usize) -> Self {
        Self { room: event.data.as_ref().map_or(0, |data| data.len()) * targets, ..Self::default() }
    }

    /// Counts an event that a step created.
    pub(crate) fn create(&mut self, event: &Event) -> Result<(), Failure> {
        self.created_events += 1;
        self.created_bytes += size_of_event(event);
        self.check()
    }

    pub(crate) fn output(&mut self, bytes: usize) -> Result<(), Failure> {
        self.output_bytes += bytes;
        self.check()
    }

    pub(crate) fn check(&self) -> Result<(), Failure> {
        let limit = if self.created_events > OUTPUT_EVENTS_MAX {
            format!("{OUTPUT_EVENTS_MAX} events")
        } else if self.created_bytes > CREATED_BYTES_MAX + self.room {
            format!("{} MiB of intermediate events", CREATED_BYTES_MAX >> 20)
        } else if self.output_bytes > OUTPUT_BYTES_MAX + self.room {
            format!("{} MiB of output for all targets", OUTPUT_BYTES_MAX >> 20)
        } else {
            return Ok(());
        };
        Err(Failure::new(format!(
            "one input event produces more than {limit}, which is the limit; send smaller messages"
        )))
    }
}

/// The approximate size of the message that carries an event.
pub(crate) fn size_of_event(event: &Event) -> usize {
    let optional = [&event.subject, &event.time, &event.datacontenttype, &event.dataschema];
    let pairs = event.extensions.iter().chain(&event.others);
    MESSAGE_OVERHEAD_BYTES
        + event.id.len()
        + event.source.len()
        + event.kind.len()
        + optional.into_iter().flatten().map(String::len).sum::<usize>()
        + pairs.map(|(name, value)| name.len() + value.len()).sum::<usize>()
        + event.record.as_ref().map_or(0, |record| record.bytes())
        + event.data.as_ref().map_or(0, |data| data.len())
}
