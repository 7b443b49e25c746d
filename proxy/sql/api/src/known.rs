//! The broker groups that this proxy has seen.
//!
//! Nameservers forget a broker as soon as its connection closes, and routes then omit its queues. Without this list, a
//! query would silently miss them.

use std::collections::BTreeMap;

use parking_lot::Mutex;

/// After this time, an absent broker group is assumed to have been removed.
const ABSENCE_MS_MAX: i64 = 24 * 3_600_000;

/// The time at which each broker group was last seen.
#[derive(Debug, Default)]
pub struct KnownBrokers(Mutex<BTreeMap<String, i64>>);

impl KnownBrokers {
    /// Records the broker groups that exist at present, and returns the known ones that are not among them.
    pub fn observe(&self, present: &[String], now_ms: i64) -> Vec<String> {
        let mut known = self.0.lock();
        known.extend(present.iter().map(|name| (name.clone(), now_ms)));
        known.retain(|_, seen_ms| now_ms - *seen_ms < ABSENCE_MS_MAX);
        known.keys().filter(|name| !present.contains(name)).cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_broker_that_disappears_is_missed_for_a_day() {
        let (known, both) = (KnownBrokers::default(), ["a".to_owned(), "b".to_owned()]);
        assert!(known.observe(&both, 0).is_empty());
        assert_eq!(known.observe(&both[..1], ABSENCE_MS_MAX - 1), ["b"]);
        assert!(known.observe(&both[..1], ABSENCE_MS_MAX).is_empty());
    }
}
