//! Tracks the brokers to avoid for a while: those that failed, and those that respond slowly.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// A response that takes at least this long counts as slow.
pub const LATE: Duration = Duration::from_millis(550);

/// Pairs of a response time and the period for which a broker that is at least this slow is
/// avoided.
const STEPS: [(Duration, Duration); 5] = [
    (Duration::from_millis(15_000), Duration::from_secs(30)),
    (Duration::from_millis(5_000), Duration::from_secs(10)),
    (Duration::from_millis(3_000), Duration::from_secs(6)),
    (Duration::from_millis(1_800), Duration::from_secs(5)),
    (LATE, Duration::from_secs(2)),
];

/// How long a broker is avoided after it has failed to respond.
const AFTER_FAILURE: Duration = Duration::from_secs(10);

/// The brokers that sends should avoid, each with the time until which it is avoided.
#[derive(Debug, Default)]
pub struct FaultTracker {
    avoided: Mutex<HashMap<String, Instant>>,
}

impl FaultTracker {
    /// Records the duration and the outcome of a send.
    pub fn record(&self, broker: &str, took: Duration, answered: bool, now: Instant) {
        let step = STEPS.iter().find(|(response_time, _)| took >= *response_time);
        let period = if answered { step.map(|(_, period)| *period) } else { Some(AFTER_FAILURE) };
        if period.is_none() && self.avoided.lock().is_empty() {
            return;
        }

        let mut avoided = self.avoided.lock();
        match period {
            Some(period) => {
                avoided.retain(|_, until| *until > now);
                avoided.insert(broker.to_owned(), now + period);
            }
            None => {
                avoided.remove(broker);
            }
        }
    }

    /// Whether sends should prefer other brokers.
    pub fn avoids(&self, broker: &str, now: Instant) -> bool {
        self.avoided.lock().get(broker).is_some_and(|until| *until > now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_broker_that_fails_is_avoided_until_it_answers_or_time_has_passed() {
        let faults = FaultTracker::default();
        let now = remoting::clock::instant();
        let quick = Duration::from_millis(1);
        assert!(!faults.avoids("a", now));
        faults.record("a", quick, false, now);
        assert!(faults.avoids("a", now) && !faults.avoids("b", now));
        assert!(!faults.avoids("a", now + AFTER_FAILURE));
        faults.record("a", quick, true, now);
        assert!(!faults.avoids("a", now));
    }

    #[test]
    fn a_slow_broker_is_avoided_the_longer_the_slower_it_is() {
        let faults = FaultTracker::default();
        let now = remoting::clock::instant();
        faults.record("a", Duration::from_millis(600), true, now);
        assert!(faults.avoids("a", now + Duration::from_millis(1_900)));
        assert!(!faults.avoids("a", now + Duration::from_secs(2)));
        faults.record("a", Duration::from_secs(20), true, now);
        assert!(faults.avoids("a", now + Duration::from_secs(29)));
    }
}
