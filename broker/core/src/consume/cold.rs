//! Cold data flow control: limits how fast groups read old messages, so that new ones are not
//! slowed.
//!
//! A message is cold if it is only in the object store, or far enough from the end of the log.

pub mod meters;

use std::time::Duration;

use broker_state::config::cold::{ColdLimits, Thresholds};
use protocol::name;
use protocol::reply::{Refusal, ReplyCode};
use store::{QueueRef, Read};

use crate::broker::Broker;
use meters::{Given, Turn};

/// No turn is booked further ahead, even if a request would wait longer.
const WAIT_MAX: Duration = Duration::from_secs(30);
/// All waiting pops of a group try again when the turn of a queue comes, but not more often than
/// this.
const POP_PAUSE: Duration = Duration::from_millis(20);
/// The pause of these pops if no turn is free within `WAIT_MAX`.
const LINE_PAUSE: Duration = Duration::from_secs(1);

/// How much the pops of a group may take from a queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Allowance {
    Unlimited,
    /// One answer of at most this many bytes, which must be counted with [`popped`].
    Bytes(usize),
    /// Nothing for this many milliseconds.
    Wait(i64),
}

/// Whether a group's read at this offset counts against its threshold.
pub fn is_limited(broker: &Broker, group: &str, queue: QueueRef, offset: i64) -> bool {
    let ColdLimits { enabled, hot_bytes, .. } = broker.config.load().cold_limits;
    enabled
        && !(name::is_system_group(group) || group == name::EVENT_BRIDGE_GROUP)
        && broker.store.is_old(queue, offset, hot_bytes)
}

/// Waits for the turn of a pull, and refuses the pull if that takes longer than `wait_max`.
pub async fn turn(broker: &Broker, group: &str, wait_max: Duration) -> Result<Turn, Refusal> {
    let wait_max = wait_max.min(WAIT_MAX);
    let now = broker.running();
    let turn = broker.cold_reads.lock().book(group, thresholds(broker), wait_max, now);

    // A refusal waits too, because some clients try again at once.
    let wait = turn.map_or(wait_max, |turn| turn.at - now);
    let has_waited = wait.is_zero()
        || tokio::select! {
            () = tokio::time::sleep(wait) => true,
            () = broker.shutdown.cancelled() => false,
        };
    turn.filter(|_| has_waited).ok_or_else(|| too_fast(group))
}

/// Counts the messages that a pull read in its turn.
pub fn pulled(broker: &Broker, group: &str, read: &Read, turn: Turn) {
    broker.cold_reads.lock().count(group, thresholds(broker), given(read), turn, broker.running());
}

/// The allowance of a pop at this offset. Books a turn for the queue if the offset is cold.
pub fn allowance(broker: &Broker, group: &str, queue: QueueRef, offset: i64) -> Allowance {
    if !is_limited(broker, group, queue, offset) {
        return Allowance::Unlimited;
    }

    let popped = (group, queue.index());
    let now = broker.running();
    let turn = broker.cold_reads.lock().book_queue(popped, thresholds(broker), WAIT_MAX, now);
    let wait = match turn {
        Some(turn) if turn.at <= now => return Allowance::Bytes(turn.bytes_max),
        Some(turn) => (turn.at - now).max(POP_PAUSE),
        None => LINE_PAUSE,
    };
    Allowance::Wait(wait.as_millis() as i64 + 1)
}

/// Counts the messages that a pop read in the turn of a queue.
pub fn popped(broker: &Broker, group: &str, queue: QueueRef, read: &Read) {
    let popped = (group, queue.index());
    let now = broker.running();
    broker.cold_reads.lock().count_queue(popped, thresholds(broker), given(read), now);
}

fn given(read: &Read) -> Given {
    Given { messages: read.entries.len(), bytes: read.bytes }
}

fn thresholds(broker: &Broker) -> Thresholds {
    broker.config.load().cold_limits.thresholds
}

fn too_fast(group: &str) -> Refusal {
    let remark = format!(
        "group {group} has reached its rate limit for cold (old) messages; try again, or raise \
         cgColdReadThreshold and globalColdReadThreshold"
    );
    Refusal::new(ReplyCode::FlowControl, remark)
}
