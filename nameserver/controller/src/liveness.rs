//! Tracks the liveness and log positions of brokers, from heartbeats alone. Pure, takes `now`.

use std::collections::HashMap;

use crate::groups::BrokerId;

/// How long a broker may be silent that does not say it.
pub const TIMEOUT_MS: i64 = 10_000;
/// Brokers of which heartbeats are kept.
const BEATS_MAX: usize = 100_000;

/// What a broker says with each heartbeat.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Heartbeat {
    pub address: String,
    pub connection: u64,
    pub timeout_ms: i64,
    /// Of the last master whose messages it has.
    pub epoch: i32,
    /// Where its log ends.
    pub end: i64,
    /// The lower, the rather it becomes master, among equals.
    pub priority: i32,
    /// It is one of ours, which follow their in-sync set from one master to the next.
    pub keeps_in_sync: bool,
    /// It is about to end.
    pub leaves: bool,
}

#[derive(Debug)]
struct Heard {
    beat: Heartbeat,
    at: i64,
    lost: bool,
}

/// Everybody's last heartbeat. Times are milliseconds since the start of this process.
#[derive(Debug, Default)]
pub struct Liveness {
    heard: HashMap<(String, BrokerId), Heard>,
}

impl Liveness {
    /// Whether this is a broker that was not known to be alive.
    pub fn beat(&mut self, group: &str, id: BrokerId, beat: Heartbeat, now: i64) -> bool {
        let key = (group.to_owned(), id);
        if !self.heard.contains_key(&key) && self.heard.len() >= BEATS_MAX {
            return false;
        }
        let before = self.heard.insert(key, Heard { beat, at: now, lost: false });
        !before.is_some_and(|heard| heard.is_alive(now))
    }

    /// The broker's last heartbeat, if it is alive.
    pub fn alive(&self, group: &str, id: BrokerId, now: i64) -> Option<&Heartbeat> {
        let heard = self.heard.get(&(group.to_owned(), id))?;
        heard.is_alive(now).then_some(&heard.beat)
    }

    /// Whether the broker is gone. One that was never heard of has as long as one that fell silent when this
    /// controller began to `listen`.
    pub fn is_gone(&self, group: &str, id: BrokerId, listening_since: i64, now: i64) -> bool {
        match self.heard.get(&(group.to_owned(), id)) {
            Some(heard) => !heard.is_alive(now),
            None => now - listening_since > TIMEOUT_MS,
        }
    }

    /// The connection is closed: whoever spoke over it is gone. Says who.
    pub fn closed(&mut self, connection: u64) -> Vec<(String, BrokerId)> {
        let mut gone = Vec::new();
        for (key, heard) in &mut self.heard {
            if heard.beat.connection == connection && !heard.lost {
                heard.lost = true;
                gone.push(key.clone());
            }
        }
        gone
    }

    /// This broker has started anew: what it said before no longer counts.
    pub fn restarted(&mut self, group: &str, id: BrokerId) {
        if let Some(heard) = self.heard.get_mut(&(group.to_owned(), id)) {
            heard.lost = true;
        }
    }

    /// This broker is about to end. Its next heartbeats say so themselves.
    pub fn leaves(&mut self, group: &str, id: BrokerId) {
        if let Some(heard) = self.heard.get_mut(&(group.to_owned(), id)) {
            heard.beat.leaves = true;
        }
    }

    pub fn forget(&mut self, group: &str, id: BrokerId) {
        self.heard.remove(&(group.to_owned(), id));
    }
}

impl Heard {
    fn is_alive(&self, now: i64) -> bool {
        !self.lost && now - self.at <= self.beat.timeout_ms
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn beat(connection: u64) -> Heartbeat {
        Heartbeat {
            address: "a".into(),
            connection,
            timeout_ms: 3000,
            epoch: 1,
            end: 0,
            priority: 0,
            keeps_in_sync: true,
            leaves: false,
        }
    }

    #[test]
    fn a_broker_lives_as_long_as_it_promised_and_its_connection_does() {
        let mut liveness = Liveness::default();
        assert!(liveness.beat("g", 1, beat(7), 0));
        assert!(!liveness.beat("g", 1, beat(7), 2000));
        assert!(liveness.alive("g", 1, 5000).is_some());
        assert!(liveness.alive("g", 1, 5001).is_none());
        assert!(liveness.beat("g", 1, beat(7), 6000), "it is back");
        assert_eq!(liveness.closed(7), [("g".to_owned(), 1)]);
        assert!(liveness.closed(7).is_empty());
        assert!(liveness.alive("g", 1, 6000).is_none());
        // It came back over another connection before the old one was seen to close.
        liveness.beat("g", 1, beat(8), 6000);
        assert!(liveness.closed(7).is_empty());
        assert!(!liveness.is_gone("g", 1, 0, 6000));
    }

    #[test]
    fn whoever_was_never_heard_of_has_a_whole_time_out() {
        let liveness = Liveness::default();
        assert!(!liveness.is_gone("g", 1, 5000, 5000 + TIMEOUT_MS));
        assert!(liveness.is_gone("g", 1, 5000, 5001 + TIMEOUT_MS));
    }
}
