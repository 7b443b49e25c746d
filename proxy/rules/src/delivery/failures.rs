//! Decides whether a target counts as failing, from the attempts since its last success.

use connector::SinkError;

/// A target is failing after this many failed attempts, or if a retryable failure has lasted for
/// this long.
const ATTEMPTS_MIN: u32 = 3;
const DURATION_MIN_MS: i64 = 10_000;
/// Without further attempts the failures expire, because another proxy may have taken over the
/// deliveries.
const EXPIRY_MS: i64 = 600_000;
const ERROR_CHARS_MAX: usize = 300;
/// The failures of one target are logged at most this often.
const LOG_PERIOD_MS: i64 = 60_000;

#[derive(Debug, Default)]
pub(crate) struct Failures {
    attempts: u32,
    first_ms: i64,
    last_ms: i64,
    is_retryable: bool,
    error: String,
    logged_ms: Option<i64>,
    /// Whether the last log line about the target reported a failure.
    is_logged: bool,
}

/// A change that deserves a log line.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Report {
    Failing { attempts: u32, error: String },
    Recovered,
}

impl Failures {
    pub(super) fn record(&mut self, error: Option<&SinkError>, now_ms: i64) {
        let Some(error) = error else {
            self.attempts = 0;
            return;
        };

        if self.attempts == 0 || now_ms - self.last_ms > EXPIRY_MS {
            self.attempts = 0;
            self.first_ms = now_ms;
        }
        self.attempts = self.attempts.saturating_add(1);
        self.last_ms = now_ms;
        self.is_retryable = error.is_retryable;
        self.error = error.message.chars().take(ERROR_CHARS_MAX).collect();
    }

    /// The log line that is due after an attempt was recorded.
    pub(super) fn report(&mut self, now_ms: i64) -> Option<Report> {
        if self.attempts == 0 {
            return std::mem::take(&mut self.is_logged).then_some(Report::Recovered);
        }
        if self.logged_ms.is_some_and(|at| (0..LOG_PERIOD_MS).contains(&(now_ms - at))) {
            return None;
        }

        self.logged_ms = Some(now_ms);
        self.is_logged = true;
        Some(Report::Failing { attempts: self.attempts, error: self.error.clone() })
    }

    /// The last error, if the target is failing.
    pub(crate) fn lasting_error(&self, now_ms: i64) -> Option<String> {
        let has_lasted =
            self.attempts > 0 && self.is_retryable && now_ms - self.first_ms >= DURATION_MIN_MS;
        let is_failing = has_lasted || self.attempts >= ATTEMPTS_MIN;
        (is_failing && now_ms - self.last_ms <= EXPIRY_MS).then(|| self.error.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failures_are_logged_once_a_minute_even_if_successes_come_between() {
        let down = SinkError::retryable("503");
        let mut failures = Failures::default();
        let failing = |attempts| Some(Report::Failing { attempts, error: "503".to_owned() });
        for (now_ms, fails, expected) in [
            (0, true, failing(1)),
            (1, false, Some(Report::Recovered)),
            (2, true, None),
            (3, false, None),
            (59_999, true, None),
            (60_000, true, failing(2)),
        ] {
            failures.record(fails.then_some(&down), now_ms);
            assert_eq!(failures.report(now_ms), expected, "at {now_ms}");
        }
    }

    #[test]
    fn one_rejected_event_is_no_failing_target_but_repeated_or_lasting_failures_are() {
        let rejected = &SinkError::permanent("400");
        let down = &SinkError::retryable("503");
        for (attempts, now_ms, expected) in [
            (vec![Some(rejected)], 60_000, None),
            (vec![Some(rejected); 3], 0, Some("400")),
            (vec![Some(down)], 9_999, None),
            (vec![Some(down)], 10_000, Some("503")),
            (vec![Some(down); 3], EXPIRY_MS + 1, None),
            (vec![Some(down), Some(down), Some(down), None], 60_000, None),
        ] {
            let mut failures = Failures::default();
            attempts.iter().for_each(|error| failures.record(*error, 0));
            assert_eq!(failures.lasting_error(now_ms).as_deref(), expected, "{attempts:?}");
        }
    }
}
