//! The contract between a stage and the stateful step that begins it.

use std::fmt::Debug;

use events::event::Event;
use flow_state::Stamp;

use crate::error::Failure;
use crate::path::View;

/// A compiled `dedupe`, `window` or `state` step.
pub(crate) trait StatefulStep: Debug + Send + Sync {
    /// A hash of the settings that give stored state its meaning. It is the same in every release.
    fn fingerprint(&self) -> u64;

    /// Whether the step runs JavaScript.
    fn uses_functions(&self) -> bool;

    /// Whether an event is too late for this step. It then becomes a dead letter instead of a shuffle record.
    fn is_late(&self, stamp: &Stamp) -> bool;

    /// Computes the key and the payload of the shuffle record for an event. This runs in the stage before the step.
    /// With `keeps_event`, the payload contains the whole event even if the step uses only a part of it.
    fn shuffle(
        &self,
        event: &View<'_>,
        stamp: &Stamp,
        keeps_event: bool,
    ) -> Result<(Vec<u8>, Vec<u8>), Failure>;

    /// Creates the empty state of one task. `flow` is the name of the flow, and `step` counts from 1.
    fn start(&self, flow: &str, step: usize) -> Result<Box<dyn Operator>, Failure>;
}

/// A result of a stateful step.
#[derive(Debug)]
pub enum Emitted {
    /// An event for the following steps. Its id is deterministic.
    Event { event: Event, stamp: Stamp },
    /// A dead letter. The state of the key is unchanged.
    Failed { event: Event, failure: Failure, stamp: Stamp, late: bool },
}

/// The state of one stateful step in one task.
pub trait Operator {
    /// Applies one shuffle record. `now_ms` is the time of the proxy's clock.
    fn process(
        &mut self,
        key: &[u8],
        time_ms: i64,
        payload: &[u8],
        now_ms: i64,
        emitted: &mut Vec<Emitted>,
    );

    /// Closes windows and fires timers up to the watermark. The work of one call is bounded, and the result is true
    /// while more is due. The evaluator passes `i64::MAX / 2` at the end of its input.
    fn advance(&mut self, watermark_ms: i64, now_ms: i64, emitted: &mut Vec<Emitted>) -> bool;

    /// The lowest watermark at which [`Self::advance`] has work.
    fn next_deadline(&self) -> Option<i64>;

    /// Encodes the keys that changed since the last call. The result is empty if none did.
    fn take_changes(&mut self) -> Vec<u8>;

    /// The size that the result of [`Self::take_changes`] would have.
    fn changes_bytes(&self) -> usize;

    /// Encodes the whole state in parts of about `part_bytes` each.
    fn snapshot(&mut self, part_bytes: usize) -> Vec<Vec<u8>>;

    /// Applies a part of a snapshot or a record of changes. Call it in the order in which they were written.
    fn restore(&mut self, record: &[u8]) -> Result<(), Failure>;

    /// The memory that the state uses.
    fn state_bytes(&self) -> usize;

    /// Describes at most `count` keys that begin with `prefix`, each as a JSON object.
    fn keys(&self, prefix: &str, count: usize) -> Vec<String>;
}
