//! Tracks which other controllers do not answer, so that an outage is reported once and not for each heartbeat.

use std::collections::HashMap;
use std::time::{Duration, Instant};

/// A controller is absent when its calls have failed for this long. One late heartbeat is no outage.
const ABSENT_AFTER: Duration = Duration::from_secs(2);

/// The controllers whose last call failed, by address.
#[derive(Debug, Default)]
pub(super) struct Absences(HashMap<String, Failing>);

#[derive(Debug)]
struct Failing {
    since: Instant,
    is_absent: bool,
}

impl Absences {
    /// Notes a failed call. Returns whether the controller has become absent with it.
    pub(super) fn failed(&mut self, address: &str, now: Instant) -> bool {
        let new = Failing { since: now, is_absent: false };
        let failing = self.0.entry(address.to_owned()).or_insert(new);
        now.duration_since(failing.since) >= ABSENT_AFTER
            && !std::mem::replace(&mut failing.is_absent, true)
    }

    /// Notes an answer. Returns whether the controller was absent.
    pub(super) fn answered(&mut self, address: &str) -> bool {
        self.0.remove(address).is_some_and(|failing| failing.is_absent)
    }

    pub(super) fn count(&self) -> usize {
        self.0.values().filter(|failing| failing.is_absent).count()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_outage_is_reported_once_at_its_start_and_once_at_its_end() {
        let mut absences = Absences::default();
        let start = remoting::clock::instant();
        assert!(!absences.failed("a", start) && !absences.answered("a"), "one failure");
        let at = |step: u32| start + Duration::from_millis(200) * step;
        let reported: Vec<u32> = (0..150).filter(|step| absences.failed("a", at(*step))).collect();
        assert_eq!((reported, absences.count()), (vec![10], 1));
        assert_eq!([absences.answered("a"), absences.answered("a")], [true, false]);
        assert_eq!(absences.count(), 0);
    }
}
