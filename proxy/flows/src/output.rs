//! The inputs and outputs of a stage.

use events::event::Event;
use flow_state::Stamp;

#[derive(Debug)]
#[expect(clippy::large_enum_variant, reason = "a box would cost an allocation for each event")]
pub enum Input<'a> {
    /// A source event, or a dead letter that is redriven.
    Event {
        event: Event,
        stored_ms: i64,
        /// 0 for a source event, and [`Dead::resume`] for a dead letter.
        first_step: usize,
        /// The watermark of the source queue before this event, or `i64::MIN`.
        late_before_ms: i64,
        /// A number for the source queue that stays the same for the life of the flow.
        queue: u32,
        offset: i64,
    },
    /// An [`Output::Shuffle`] of the previous stage.
    Shuffle { key: &'a [u8], time_ms: i64, payload: &'a [u8] },
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Output {
    /// An event for the target with this index.
    Target {
        index: usize,
        event: Event,
    },
    /// A deletion that a condition or a function has not passed, although an earlier value of its key may have passed. It
    /// is for the target only if that is a compacted topic.
    Deletion {
        index: usize,
        event: Event,
    },
    /// A record for the task of the next stage that owns the key.
    Shuffle {
        key: Vec<u8>,
        time_ms: i64,
        payload: Vec<u8>,
    },
    Dead(Box<Dead>),
}

pub type Outputs = Vec<Output>;

impl Output {
    pub(crate) fn shuffle(key: Vec<u8>, stamp: &Stamp, payload: Vec<u8>) -> Self {
        Self::Shuffle { key, time_ms: stamp.time_ms, payload }
    }
}

/// An event that a step could not process.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Dead {
    /// The input of the stage. If a step had turned the input into several events, it is only the one that failed, so
    /// that a redrive does not repeat the others.
    pub event: Event,
    /// The index of the step at which a redrive of `event` begins.
    pub resume: usize,
    /// The number of the step that failed, counted from 1. It is `None` if the event failed after the last step.
    pub step: Option<usize>,
    /// The kind of the step, or `targets`.
    pub kind: &'static str,
    /// The line in the step's JavaScript or SQL.
    pub line: Option<u32>,
    pub reason: String,
    pub cause: Cause,
    /// The queue and the offset of the source message. The result of a window or a timer has none.
    pub position: Option<(u32, i64)>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cause {
    Error,
    /// The event time is before the watermark.
    Late,
    /// Some of the sliding windows of the event have closed. The others count it.
    PartlyLate,
    /// A total has counted the new row of a change, but does not know its old row.
    UnknownRow,
    /// The event time is more than an hour after the store time.
    Future,
}
