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
    static WAITS: Cell<Waits> = const { Cell::new(Waits { average: Duration::ZERO }) };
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
    let mut waits = WAITS.get();
    PACE.set(Some((resumed, waits.turn_after(resumed - now))));
    WAITS.set(waits);
}

/// The durations of a thread's recent yields.
#[derive(Clone, Copy, Debug, Default)]
struct Waits {
    /// A moving average, in which the latest yield has a weight of 1/8.
    average: Duration,
}

impl Waits {
    /// On a busy core each yield costs a time slice, so the turn grows with the wait and the work does not starve. A
    /// single long wait does not show that the core is busy, and a long turn after it would delay requests. The turn is
    /// shorter than the wait, so that two yielding threads return to short turns.
    fn turn_after(&mut self, waited: Duration) -> Duration {
        let is_busy = self.average > LONG / 2 && waited > LONG;
        self.average = (self.average * 7 + waited.min(LONG * 3)) / 8;
        if is_busy { (waited / 2).min(TURN_MAX) } else { TURN }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The turn after yields with these durations, in microseconds.
    fn last_turn(waits_us: &[u64]) -> u128 {
        let mut waits = Waits::default();
        let turns = waits_us.iter().map(|waited| waits.turn_after(Duration::from_micros(*waited)));
        Vec::from_iter(turns).last().unwrap().as_micros()
    }

    #[test]
    fn turns_are_long_only_while_other_threads_keep_the_core() {
        let short = TURN.as_micros();
        assert_eq!(last_turn(&[40_000; 3]), 20_000);
        assert_eq!(last_turn(&[0, 0, 4000].repeat(4)), 2000, "some yields return at once");
        assert_eq!(last_turn(&[100, 100, 60_000_000]), short);
        assert_eq!(last_turn(&[4000, 100, 100, 100, 4000]), short);
        assert_eq!(last_turn(&[40_000, 40_000, 40_000, 100]), short);
    }

    #[test]
    fn two_threads_that_wait_for_each_other_return_to_short_turns() {
        let mut waits = Waits { average: LONG * 3 };
        let last = (0..10).fold(Duration::from_secs(60), |waited, _| waits.turn_after(waited));
        assert_eq!(last, TURN);
    }
}
