//! Keeps long work on old messages from holding a core that a request for new ones waits for.
//!
//! A lower priority does not do that: the kernel lets a worker that has had its share wait for its next tick.

use std::time::{Duration, Instant};

/// Bytes that are copied, checked or decoded in a few dozen microseconds.
pub(crate) const STEP_BYTES: usize = 64 << 10;
/// Less work than this is over before anybody notices. An upload reads back in such pieces.
const FIRST_BYTES: usize = 256 << 10;
/// After a longer yield, the core is wanted by threads that use their whole time slice. Each step would wait for one.
const YIELD_MAX: Duration = Duration::from_millis(1);

/// One piece of work.
#[derive(Debug)]
pub(crate) struct Pace {
    /// Until the next yield.
    bytes_left: usize,
}

impl Default for Pace {
    fn default() -> Pace {
        Pace { bytes_left: FIRST_BYTES }
    }
}

impl Pace {
    /// Called before work on so many bytes.
    pub(crate) fn before(&mut self, bytes: usize) {
        self.yield_before(bytes, yield_now);
    }

    fn yield_before(&mut self, bytes: usize, yield_now: impl FnOnce() -> Duration) {
        if self.bytes_left == 0 {
            self.bytes_left = if yield_now() > YIELD_MAX { usize::MAX } else { STEP_BYTES };
        }
        self.bytes_left = self.bytes_left.saturating_sub(bytes);
    }
}

/// How long it took.
#[expect(clippy::disallowed_methods, reason = "this times the scheduler, which no Clock moves")]
fn yield_now() -> Duration {
    let started = Instant::now();
    std::thread::yield_now();
    started.elapsed()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn yields(steps: usize, each: Duration) -> usize {
        let (mut pace, mut count) = (Pace::default(), 0);
        for _ in 0..steps {
            pace.yield_before(STEP_BYTES, || {
                count += 1;
                each
            });
        }
        count
    }

    #[test]
    fn only_long_work_yields_and_only_once_on_a_busy_core() {
        assert_eq!(yields(4, Duration::ZERO), 0);
        assert_eq!(yields(32, Duration::from_micros(50)), 28);
        assert_eq!(yields(32, Duration::from_millis(4)), 1);
    }
}
