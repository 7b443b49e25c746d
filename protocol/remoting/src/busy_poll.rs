//! Decides whether to busy-poll for the next request before the thread sleeps.

use std::time::{Duration, Instant};

/// The maximum duration of busy polling. On some machines, a wake-up from another core takes this long.
const POLL_MAX: Duration = Duration::from_micros(60);
/// The number of consecutive fast requests that enables polling: initially, and after many unsuccessful polls.
const STREAK_MIN: u32 = 4;
const STREAK_MAX: u32 = 1024;

/// The busy-polling state of a connection, based on the gaps between its requests.
#[derive(Debug)]
pub(crate) struct BusyPoll {
    /// The time of the last response.
    answered: Instant,
    streak: u32,
    /// The streak that enables polling. It doubles after an unsuccessful poll, and halves after a successful one.
    needed: u32,
    polling: bool,
}

impl BusyPoll {
    pub(crate) fn new(now: Instant) -> Self {
        Self { answered: now, streak: 0, needed: STREAK_MIN, polling: false }
    }

    /// The time since the last response.
    pub(crate) fn silence(&self, now: Instant) -> Duration {
        now.saturating_duration_since(self.answered)
    }

    /// Records the arrival of a request. `alone` means that no other connection was served since the previous one.
    pub(crate) fn arrived(&mut self, alone: bool, now: Instant) {
        let fast = alone && self.silence(now) < POLL_MAX;
        self.streak = if fast { self.streak.saturating_add(1) } else { 0 };
        if self.polling {
            self.needed = (self.needed / 2).max(STREAK_MIN);
            self.polling = false;
        }
    }

    /// Records that all ready responses are written, and decides whether to poll.
    pub(crate) fn answered(&mut self, now: Instant) {
        self.answered = now;
        self.polling = self.streak >= self.needed;
    }

    pub(crate) fn is_on(&self) -> bool {
        self.polling
    }

    /// Whether to keep polling while no request has arrived. Giving up counts as an unsuccessful poll.
    pub(crate) fn goes_on(&mut self, alone: bool, now: Instant) -> bool {
        if alone && self.silence(now) < POLL_MAX {
            return true;
        }
        (self.polling, self.streak) = (false, 0);
        self.needed = (self.needed * 2).min(STREAK_MAX);
        false
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clock;

    #[test]
    fn a_peer_that_asks_again_at_once_is_looked_for_until_it_pauses() {
        let mut now = clock::instant();
        let mut poll = BusyPoll::new(now);
        let mut ask = |poll: &mut BusyPoll, micros| {
            now += Duration::from_micros(micros);
            poll.arrived(true, now);
            poll.answered(now);
            poll.is_on()
        };
        assert!((1..STREAK_MIN).all(|_| !ask(&mut poll, 20)));
        assert!((0..100).all(|_| ask(&mut poll, 20)));
        assert!(!ask(&mut poll, 100), "it was too slow");
        now += POLL_MAX;
        poll.polling = true;
        assert!(!poll.goes_on(true, now));
        assert_eq!((poll.is_on(), poll.needed), (false, 2 * STREAK_MIN));
    }

    #[test]
    fn nobody_is_looked_for_in_company() {
        let now = clock::instant();
        let mut poll = BusyPoll::new(now);
        for _ in 0..100 {
            poll.arrived(false, now);
            poll.answered(now);
            assert!(!poll.is_on());
        }
        poll.polling = true;
        assert!(!poll.goes_on(false, now));
    }
}
