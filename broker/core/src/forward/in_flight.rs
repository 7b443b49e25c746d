//! Tracks the requests that a slave is forwarding, and the last time that clients treated it as the master.

use std::sync::atomic::{AtomicI64, AtomicUsize, Ordering};

/// Who has not asked again for so long has a new route.
const QUIET_MS: i64 = 1000;

#[derive(Debug, Default)]
pub struct InFlight {
    now: AtomicUsize,
    answered_ms: AtomicI64,
}

/// One forwarded request. It also ends if nobody waits for its answer to the end.
#[derive(Debug)]
pub struct InFlightGuard<'a>(&'a InFlight);

impl InFlight {
    pub fn begin(&self) -> InFlightGuard<'_> {
        self.now.fetch_add(1, Ordering::Relaxed);
        InFlightGuard(self)
    }

    /// Whether clients still take this slave for the master.
    pub fn goes_on(&self, now_ms: i64) -> bool {
        let since_ms = now_ms - self.answered_ms.load(Ordering::Relaxed);
        self.now.load(Ordering::Relaxed) > 0 || since_ms <= QUIET_MS
    }
}

impl InFlightGuard<'_> {
    /// The master has answered.
    pub fn answered(&self, now_ms: i64) {
        self.0.answered_ms.store(now_ms, Ordering::Relaxed);
    }
}

impl Drop for InFlightGuard<'_> {
    fn drop(&mut self) {
        self.0.now.fetch_sub(1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_come_until_they_are_silent_for_a_second() {
        let in_flight = InFlight::default();
        assert!(!in_flight.goes_on(10_000), "nobody came");
        let one = in_flight.begin();
        assert!(in_flight.goes_on(10_000), "one waits");
        one.answered(20_000);
        drop(one);
        assert_eq!([21_000, 21_001].map(|now_ms| in_flight.goes_on(now_ms)), [true, false]);
    }
}
