//! The times that brokers have stated. A receipt handle contains a broker's time, which the proxy's
//! clock cannot judge.

use std::collections::{BTreeMap, HashMap};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use remoting::clock;
use remoting::peer_clock::Reading;
use tracing::warn;

/// A broker that has stated no time for this long is forgotten.
const KNOWN_FOR: Duration = Duration::from_secs(600);
/// How long a measured difference is reported. Masters state their time every ten seconds.
const DIFFERENCE_FOR: Duration = Duration::from_secs(30);
const WARNING_PERIOD: Duration = Duration::from_secs(600);

/// The latest time of each broker group's master.
#[derive(Debug, Default)]
pub struct BrokerClocks(Mutex<HashMap<String, Entry>>);

#[derive(Debug)]
struct Entry {
    broker_ms: i64,
    received: Instant,
    /// How far the proxy's clock is ahead, and when that was measured.
    difference: Option<(i64, Instant)>,
    warned: Option<Instant>,
}

impl BrokerClocks {
    /// Records a time from the response to a call that began at `started`, and logs if the clocks
    /// differ.
    pub fn observe(&self, broker: &str, broker_ms: i64, started: Instant) {
        let now = clock::instant();
        let local_ms = clock::now_ms();
        let reading = Reading { server_ms: broker_ms, local_ms, round_trip: now - started };
        if let Some(ahead_ms) = self.record(broker, reading, now) {
            warn!(
                broker,
                proxy_ahead_ms = ahead_ms,
                "the clocks of this proxy and a broker differ; synchronize them with NTP"
            );
        }
    }

    /// Returns the difference if a warning is due.
    fn record(&self, broker: &str, reading: Reading, now: Instant) -> Option<i64> {
        let mut entries = self.0.lock();
        let broker_ms = reading.server_ms;
        if !entries.contains_key(broker) {
            entries.retain(|_, entry| now - entry.received < KNOWN_FOR);
            let entry = Entry { broker_ms, received: now, difference: None, warned: None };
            entries.insert(broker.to_owned(), entry);
        }

        let entry = entries.get_mut(broker)?;
        entry.broker_ms = broker_ms;
        entry.received = now;

        let ahead_ms = reading.difference_ms()?.saturating_neg();
        // A long poll understates the difference, so it does not replace a recent measurement.
        if entry.difference.is_none_or(|(_, at)| now - at >= DIFFERENCE_FOR)
            || reading.round_trip < Duration::from_secs(1)
        {
            entry.difference = Some((ahead_ms, now));
        }

        let is_due = entry.warned.is_none_or(|at| now - at >= WARNING_PERIOD);
        is_due.then(|| {
            entry.warned = Some(now);
            ahead_ms
        })
    }

    /// A time that the broker's clock has reached by `now`. `None` if the broker has not been heard
    /// from recently.
    pub fn reached_ms(&self, broker: &str, now: Instant) -> Option<i64> {
        let entries = self.0.lock();
        let entry = entries.get(broker).filter(|entry| now - entry.received < KNOWN_FOR)?;
        Some(entry.broker_ms.saturating_add((now - entry.received).as_millis() as i64))
    }

    /// The brokers whose clocks differ, each with the milliseconds by which the proxy's clock is
    /// ahead.
    pub fn differences(&self, now: Instant) -> BTreeMap<String, i64> {
        let recent = |(broker, entry): (&String, &Entry)| {
            let (ahead_ms, _) = entry.difference.filter(|(_, at)| now - *at < DIFFERENCE_FOR)?;
            Some((broker.clone(), ahead_ms))
        };
        self.0.lock().iter().filter_map(recent).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_brokers_time_advances_by_elapsed_time_and_a_difference_is_logged_once() {
        let clocks = BrokerClocks::default();
        let start = clock::instant();
        let reading = Reading { server_ms: 5_000, local_ms: 20_000, round_trip: Duration::ZERO };
        assert_eq!([0, 1].map(|_| clocks.record("b", reading, start)), [Some(15_000), None]);
        assert_eq!(clocks.reached_ms("b", start + Duration::from_secs(2)), Some(7_000));
        assert_eq!(clocks.differences(start), [("b".to_owned(), 15_000)].into());
        assert!(clocks.differences(start + DIFFERENCE_FOR).is_empty());
        assert_eq!(clocks.reached_ms("b", start + KNOWN_FOR), None);
        assert_eq!(clocks.reached_ms("other", start), None);
    }
}
