//! Limits the time that one server that hangs can cost a series of requests, such as the checks of `doctor`.

use std::collections::HashMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

/// A server has this long to answer a further request, because an earlier one may have been cancelled.
const WAIT_MIN: Duration = Duration::from_millis(200);

/// For each server, the time of the first request after its last answer.
#[derive(Debug)]
pub(crate) struct Silences {
    pub limit: Duration,
    since: Mutex<HashMap<String, Instant>>,
}

impl Silences {
    pub(crate) fn new(limit: Duration) -> Self {
        Self { limit, since: Mutex::default() }
    }

    /// Notes a request, and returns how long to wait for its answer.
    pub(crate) fn ask(&self, address: &str, now: Instant) -> Duration {
        let since = *self.lock().entry(address.to_owned()).or_insert(now);
        self.limit.saturating_sub(now.duration_since(since)).max(WAIT_MIN)
    }

    pub(crate) fn answered(&self, address: &str) {
        self.lock().remove(address);
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<String, Instant>> {
        self.since.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_requests_to_a_silent_server_share_one_limit_until_it_answers() {
        let second = Duration::from_secs(1);
        let silences = Silences::new(3 * second);
        let start = remoting::clock::instant();
        let waits = [0, 1, 5].map(|seconds| silences.ask("hung", start + second * seconds));
        assert_eq!(waits, [3 * second, 2 * second, WAIT_MIN]);

        let later = start + 6 * second;
        assert_eq!(silences.ask("other", later), 3 * second);
        silences.answered("hung");
        assert_eq!(silences.ask("hung", later), 3 * second);
    }
}
