//! The clock for due times: it follows the system clock unless that jumps.
//!
//! A clock that leaps is wrong before or after. Until it has stood by the new time for a while, time goes on as it did:
//! so a leap that is taken back delays nothing and brings nothing early.

use std::time::Duration;

/// A clock that differs by less goes as it should.
const NOISE_MS: i64 = 20;
/// So far a clock may be set back and is believed at once: messages are late by that much.
const BACK_MS: i64 = 60_000;
/// So long a leap has to stand before it is believed.
const DOUBT: Duration = Duration::from_secs(600);

#[derive(Clone, Copy, Debug)]
pub struct Clock {
    ms: i64,
    steady: Duration,
    /// When the clock was seen to have leapt.
    leapt: Option<Duration>,
}

impl Clock {
    /// Two readings: of the clock that may be set, and of one that never goes back.
    pub fn new(wall_ms: i64, steady: Duration) -> Self {
        Self { ms: wall_ms, steady, leapt: None }
    }

    pub fn now(&mut self, wall_ms: i64, steady: Duration) -> i64 {
        let passed = steady.saturating_sub(self.steady).as_millis();
        let expected_ms = self.ms.saturating_add(i64::try_from(passed).unwrap_or(i64::MAX));
        let in_step = (-BACK_MS..=NOISE_MS).contains(&wall_ms.saturating_sub(expected_ms));
        let leapt = *self.leapt.get_or_insert(steady);
        if in_step || steady.saturating_sub(leapt) >= DOUBT {
            *self = Self::new(wall_ms, steady);
            return wall_ms;
        }
        expected_ms
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: i64 = 3_600_000;

    #[test]
    fn a_leap_that_is_taken_back_changes_nothing() {
        for leap in [HOUR, -HOUR, 24 * 365 * 24 * HOUR, 30] {
            let mut clock = Clock::new(5 * HOUR, Duration::ZERO);
            for second in 0..500 {
                let ms = 5 * HOUR + second * 1000;
                let wall_ms = if (100..400).contains(&second) { ms + leap } else { ms };
                let now_ms = clock.now(wall_ms, Duration::from_secs(second.unsigned_abs()));
                assert_eq!(now_ms, ms, "{leap} at {second}");
            }
        }
    }

    #[test]
    fn a_leap_that_stands_is_believed_in_the_end() {
        for leap in [HOUR, -HOUR] {
            let mut clock = Clock::new(5 * HOUR, Duration::ZERO);
            let mut at = |second: i64| {
                clock.now(5 * HOUR + second * 1000 + leap, Duration::from_secs(second as u64))
            };
            assert_eq!(at(1), 5 * HOUR + 1000);
            assert_eq!(at(600), 5 * HOUR + 600_000);
            assert_eq!(at(601), 5 * HOUR + 601_000 + leap);
            assert_eq!(at(602), 5 * HOUR + 602_000 + leap);
        }
    }

    #[test]
    fn a_clock_that_is_set_back_a_little_is_followed() {
        let mut clock = Clock::new(HOUR, Duration::ZERO);
        assert_eq!(clock.now(HOUR + 500, Duration::from_millis(1000)), HOUR + 500);
        assert_eq!(clock.now(HOUR + 1000, Duration::from_millis(1500)), HOUR + 1000);
    }
}
