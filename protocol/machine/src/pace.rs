//! Makes long work yield the CPU regularly, so that it does not delay requests.
//!
//! A lower thread priority is not enough: a worker that has used its CPU share still waits for the next scheduler tick.

use std::cell::Cell;
use std::time::{Duration, Instant};

/// The bytes to copy or to check between two calls of [`give_way`], which takes a few dozen microseconds.
pub const STEP_BYTES: usize = 64 << 10;
/// The work between two yields.
const TURN: Duration = Duration::from_micros(80);
/// A longer yield means that busy threads share the core. A longer step has included a sleep or a preemption.
const LONG: Duration = Duration::from_millis(1);
const TURN_MAX: Duration = Duration::from_millis(200);

thread_local! {
    /// The time of the last call, and the rest of the turn.
    static PACE: Cell<Option<(Instant, Duration)>> = const { Cell::new(None) };
}

/// Yields the CPU if this thread has worked for a turn. Call it between the steps of long work, without holding a lock
/// that requests need.
#[expect(clippy::disallowed_methods, reason = "this times the scheduler, which no Clock moves")]
pub fn give_way() {
    let now = Instant::now();
    let (last, left) = PACE.get().unwrap_or((now, TURN));
    // A thread that has just got the core back begins a new turn.
    let left = if now - last > LONG { Some(left.max(TURN)) } else { left.checked_sub(now - last) };
    if let Some(left) = left {
        return PACE.set(Some((now, left)));
    }
    std::thread::yield_now();
    let resumed = Instant::now();
    PACE.set(Some((resumed, turn_after(resumed - now))));
}

/// On a busy core each yield costs a time slice, so the turn grows with the wait and the work does not starve. The turn
/// is shorter than the wait, so that two yielding threads return to short turns.
fn turn_after(waited: Duration) -> Duration {
    if waited > LONG { (waited / 2).min(TURN_MAX) } else { TURN }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn turns_are_long_only_while_other_threads_keep_the_core() {
        assert_eq!(turn_after(Duration::from_millis(40)), Duration::from_millis(20));
        // After a pause of the process, each of two threads waits for the turn of the other.
        let last = (0..10).fold(Duration::from_secs(60), |waited, _| turn_after(waited));
        assert_eq!(last, TURN);
    }
}
