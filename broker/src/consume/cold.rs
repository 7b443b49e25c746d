//! Cold data flow control: limits how fast groups read old messages, so that new ones are not slowed.
//!
//! A message is cold if it is only in the object store, or far enough from the end of the log.

pub mod meters;

use std::time::Duration;

use protocol::name;
use protocol::reply::{Refusal, ReplyCode};
use store::QueueRef;

use crate::broker::Broker;
use crate::config::cold::{ColdLimits, Thresholds};
use meters::Turn;

/// A pull waits no longer for its turn, whatever it asks for.
const WAIT_MAX: Duration = Duration::from_secs(30);
/// Waiting pops share one place in the line: all of them look again, but not more often than this.
const POP_PAUSE: Duration = Duration::from_millis(20);

/// Whether a group's read at this offset counts against its threshold.
pub fn is_limited(broker: &Broker, group: &str, queue: QueueRef, offset: i64) -> bool {
    let ColdLimits { enabled, hot_bytes, .. } = broker.config.load().cold_limits;
    enabled
        && !(name::is_system_group(group) || group == name::EVENT_BRIDGE_GROUP)
        && broker.store.is_old(queue, offset, hot_bytes)
}

/// Waits for the turn of a pull, and refuses if that takes longer than `most`.
pub async fn turn(broker: &Broker, group: &str, most: Duration) -> Result<Turn, Refusal> {
    let most = most.min(WAIT_MAX);
    let turn = broker.cold_reads.lock().book(group, thresholds(broker), most, broker.running());
    // Also a refusal waits: some clients ask again at once.
    let wait = turn.map_or(most, |turn| turn.wait);
    let has_waited = wait.is_zero()
        || tokio::select! {
            () = tokio::time::sleep(wait) => true,
            () = broker.shutdown.cancelled() => false,
        };
    turn.filter(|_| has_waited).ok_or_else(|| too_fast(group))
}

/// Counts what a pull was given in its turn.
pub fn pulled(broker: &Broker, group: &str, bytes: usize, turn: Turn) {
    broker.cold_reads.lock().count(group, thresholds(broker), bytes as u64, turn, broker.running());
}

/// In how many milliseconds a pop is to look again, if its group may not have cold messages now.
pub fn pop_wait_ms(broker: &Broker, group: &str) -> Option<i64> {
    let wait = broker.cold_reads.lock().pop_wait(group, thresholds(broker), broker.running());
    (!wait.is_zero()).then(|| wait.max(POP_PAUSE).as_millis() as i64 + 1)
}

/// Counts the cold messages that a pop took.
pub fn popped(broker: &Broker, group: &str, bytes: usize) {
    broker.cold_reads.lock().count_pop(group, thresholds(broker), bytes as u64, broker.running());
}

fn thresholds(broker: &Broker) -> Thresholds {
    broker.config.load().cold_limits.thresholds
}

fn too_fast(group: &str) -> Refusal {
    let remark = format!(
        "the group {group} has read as many cold messages as it may; try again, or raise \
         cgColdReadThreshold and globalColdReadThreshold"
    );
    Refusal::new(ReplyCode::FlowControl, remark)
}
