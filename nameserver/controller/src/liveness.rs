//! Tracks the liveness and log positions of brokers, from heartbeats alone. Pure, takes `now`.

use std::collections::{BTreeMap, HashMap};

use crate::groups::{BrokerId, Group};

/// How long a broker may be silent if its heartbeat names no timeout.
pub const TIMEOUT_MS: i64 = 10_000;
/// Masters with fixed roles give their epochs at least this number.
pub const FIXED_EPOCH_MIN: i32 = 1_000_000;
/// The most brokers whose heartbeats are kept.
const BEATS_MAX: usize = 100_000;
/// A controller that has not called [`Liveness::tick`] for longer than this was paused.
pub const PAUSE_MS: i64 = 1_000;
/// The longest time for which a controller replaces no master after a pause. It covers a broker's reconnection.
const CATCH_UP_MS_MAX: i64 = 5_000;

/// The newest epoch and the end of a log. Of two logs of one history, the greater is the more
/// complete.
pub type Position = (i32, i64);

/// The contents of a broker's heartbeat.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Heartbeat {
    pub address: String,
    pub connection: u64,
    pub timeout_ms: i64,
    /// The epoch of the last master whose messages it has.
    pub epoch: i32,
    /// Where its log ends.
    pub end: i64,
    /// For a master: the whole in-sync set has the log up to here.
    pub confirmed: i64,
    /// Among equal logs, the lowest value is elected.
    pub priority: i32,
    /// It is a FerroMQ broker, which keeps the in-sync set from one master to the next.
    pub keeps_in_sync: bool,
    /// It is shutting down.
    pub leaves: bool,
    /// Identifies this run of the broker's process.
    pub incarnation: Option<u64>,
    /// The broker has not caught up with a master since it started, so its log may lack
    /// acknowledged messages.
    pub unverified: bool,
    /// The unverified log has lost nothing, unless its volume was restored from a snapshot.
    pub intact: bool,
    /// The epoch without a master in which the position is final.
    pub reported_in: Option<i32>,
}

impl Heartbeat {
    pub fn position(&self) -> Position {
        (self.epoch, self.end)
    }

    /// Whether the position can be compared with others: the log is empty, or the controller has
    /// issued its last epoch. A broker discards its epochs when it obtains an id, so a member can
    /// be ahead of the controller only if the controller's store was restored.
    pub fn is_placed(&self, id: BrokerId, group: &Group) -> bool {
        let newest = if group.in_sync.contains(&id) { FIXED_EPOCH_MIN - 1 } else { group.epoch };
        self.end <= 0 || (1..=newest).contains(&self.epoch)
    }

    /// For the elected master: whether it has begun the group's current epoch.
    pub fn leads(&self, group: &Group) -> bool {
        self.epoch == group.epoch && !self.unverified
    }
}

/// The effect of a heartbeat.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Beat {
    /// The broker was not known to be alive.
    First,
    Further,
    /// The heartbeat is ignored, because another process is alive under the same id.
    Duplicate,
}

#[derive(Debug)]
struct Heard {
    beat: Heartbeat,
    at: i64,
    lost: bool,
}

/// The last heartbeat of each broker. Times are milliseconds since the start of this process.
#[derive(Debug, Default)]
pub struct Liveness {
    heard: BTreeMap<(String, BrokerId), Heard>,
    /// For silent replicas outside the in-sync set: a position that their log cannot exceed.
    limits: HashMap<(String, BrokerId), Position>,
    /// The time of the last [`Self::tick`].
    ticked: Option<i64>,
    /// When the controller will have caught up after its last pause.
    caught_up: i64,
}

impl Liveness {
    /// Notes that the controller runs. Returns the length of the pause that has just ended, if any.
    pub fn tick(&mut self, now: i64) -> Option<i64> {
        let pause_ms = now - self.ticked.replace(now)?;
        if pause_ms <= PAUSE_MS {
            return None;
        }
        // A short pause gets a short time, so that a controller that stalls again and again still replaces a master.
        self.caught_up = self.caught_up.max(now + (pause_ms / 2).min(CATCH_UP_MS_MAX));
        Some(pause_ms)
    }

    /// Whether the controller has just resumed. It then reads old heartbeats, and the ends of connections that brokers
    /// have given up, in any order. Neither silence nor a closed connection shows that a broker is gone.
    pub fn is_catching_up(&self, now: i64) -> bool {
        self.ticked.is_some_and(|ticked| now - ticked > PAUSE_MS || now < self.caught_up)
    }

    /// Records a heartbeat. An id belongs to one process for as long as that process is alive.
    pub fn beat(&mut self, group: &str, id: BrokerId, beat: Heartbeat, now: i64) -> Beat {
        let key = (group.to_owned(), id);
        let effect = match self.heard.get(&key) {
            None if self.heard.len() >= BEATS_MAX => return Beat::Further,
            Some(heard) if heard.is_alive(now) && heard.beat.incarnation != beat.incarnation => {
                return Beat::Duplicate;
            }
            Some(heard) if heard.is_alive(now) => Beat::Further,
            _ => Beat::First,
        };
        self.limits.remove(&key);
        self.heard.insert(key, Heard { beat, at: now, lost: false });
        effect
    }

    /// Called after a heartbeat of the group's master. A replica that was silent by then has no
    /// more than the master.
    pub fn note_limits(&mut self, name: &str, group: &Group, now: i64) {
        let Some(master) = group.master.filter(|_| !self.is_catching_up(now)) else { return };
        let leads = |beat: &&Heartbeat| beat.leads(group);
        let Some(position) = self.alive(name, master, now).filter(leads).map(Heartbeat::position)
        else {
            return;
        };
        for id in group.replicas.keys() {
            let key = (name.to_owned(), *id);
            // A closed connection is not enough: a broker that shuts down copies the log for a
            // moment longer.
            let is_silent = match self.heard.get(&key) {
                Some(heard) => now - heard.at > heard.beat.timeout_ms,
                None => now > TIMEOUT_MS,
            };
            if is_silent && !group.in_sync.contains(id) {
                self.limits.entry(key).or_insert(position);
            } else {
                self.limits.remove(&key);
            }
        }
    }

    /// A position that the log of this absent replica cannot exceed, if one is known.
    pub fn limit(&self, group: &str, id: BrokerId) -> Option<Position> {
        self.limits.get(&(group.to_owned(), id)).copied()
    }

    /// When the broker's last heartbeat arrived.
    pub fn heard_at(&self, group: &str, id: BrokerId) -> Option<i64> {
        self.heard.get(&(group.to_owned(), id)).map(|heard| heard.at)
    }

    /// Whether the group needs an election: it has no master, or the elected process is gone.
    pub fn lacks_master(&self, name: &str, group: &Group, listening_since: i64, now: i64) -> bool {
        group.master.is_none_or(|id| {
            self.is_gone(name, id, listening_since, now)
                || self
                    .alive(name, id, now)
                    .is_some_and(|beat| !group.is_master(id, beat.incarnation))
        })
    }

    /// The broker's last heartbeat, if it is alive.
    pub fn alive(&self, group: &str, id: BrokerId, now: i64) -> Option<&Heartbeat> {
        let heard = self.heard.get(&(group.to_owned(), id))?;
        heard.is_alive(now).then_some(&heard.beat)
    }

    /// A living FerroMQ broker of this group whose log has epochs.
    pub fn any_with_history(&self, group: &str, now: i64) -> Option<&Heartbeat> {
        let all = (group.to_owned(), BrokerId::MIN)..=(group.to_owned(), BrokerId::MAX);
        let living = self.heard.range(all).filter(|(_, heard)| heard.is_alive(now));
        living
            .map(|(_, heard)| &heard.beat)
            .find(|beat| beat.incarnation.is_some() && beat.epoch > 0)
    }

    /// Whether the broker is gone. A broker without any heartbeat counts as silent since
    /// `listening_since`.
    pub fn is_gone(&self, group: &str, id: BrokerId, listening_since: i64, now: i64) -> bool {
        match self.heard.get(&(group.to_owned(), id)) {
            _ if self.is_catching_up(now) => false,
            Some(heard) => !heard.is_alive(now),
            None => now - listening_since > TIMEOUT_MS,
        }
    }

    /// Whether the broker may be running, although this controller has just started or resumed, and has
    /// not heard it yet.
    pub fn is_expected(&self, group: &str, id: BrokerId, now: i64) -> bool {
        self.alive(group, id, now).is_none() && !self.is_gone(group, id, 0, now)
    }

    /// Marks the brokers of a closed connection as gone, and returns them.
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

    /// Invalidates the last heartbeat of a broker that has restarted.
    pub fn restarted(&mut self, group: &str, id: BrokerId) {
        if let Some(heard) = self.heard.get_mut(&(group.to_owned(), id)) {
            heard.lost = true;
        }
    }

    /// Marks a broker as shutting down. Its next heartbeats report that too.
    pub fn leaves(&mut self, group: &str, id: BrokerId) {
        if let Some(heard) = self.heard.get_mut(&(group.to_owned(), id)) {
            heard.beat.leaves = true;
        }
    }

    pub fn forget(&mut self, group: &str, id: BrokerId) {
        let key = (group.to_owned(), id);
        self.heard.remove(&key);
        self.limits.remove(&key);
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
    use crate::groups::Replica;

    fn beat(connection: u64) -> Heartbeat {
        Heartbeat {
            address: "a".into(),
            connection,
            timeout_ms: 3000,
            epoch: 1,
            keeps_in_sync: true,
            ..Heartbeat::default()
        }
    }

    #[test]
    fn an_id_belongs_to_one_process_while_that_is_alive() {
        let run = |incarnation| Heartbeat { incarnation: Some(incarnation), ..beat(incarnation) };
        let mut liveness = Liveness::default();
        assert_eq!(liveness.beat("g", 1, run(7), 0), Beat::First);
        assert_eq!(liveness.beat("g", 1, run(8), 3000), Beat::Duplicate);
        assert_eq!(liveness.alive("g", 1, 3000), Some(&run(7)));
        assert_eq!(liveness.beat("g", 1, run(8), 3001), Beat::First);
        assert_eq!(liveness.beat("g", 1, run(7), 3002), Beat::Duplicate);
        let group = Group { master: Some(1), master_incarnation: Some(7), ..Group::default() };
        assert!(liveness.lacks_master("g", &group, 0, 3002), "the elected process is gone");
    }

    #[test]
    fn a_silent_replica_outside_the_set_has_no_more_than_its_master_had_then() {
        let replica = |id| (id, Replica { address: String::new(), check_code: String::new() });
        let replicas = (1..=3).map(replica).collect();
        let in_sync = [1, 2].into();
        let group = Group { replicas, master: Some(1), epoch: 1, in_sync, ..Group::default() };
        let mut liveness = Liveness::default();
        liveness.beat("g", 2, beat(2), 0);
        liveness.beat("g", 3, beat(3), 0);
        for (now, limit) in [(3000, None), (3500, Some((1, 3500))), (9000, Some((1, 3500)))] {
            liveness.beat("g", 1, Heartbeat { end: now, ..beat(1) }, now);
            liveness.note_limits("g", &group, now);
            assert_eq!((liveness.limit("g", 2), liveness.limit("g", 3)), (None, limit));
        }
        liveness.beat("g", 3, beat(3), 9001);
        assert_eq!(liveness.limit("g", 3), None);
    }

    #[test]
    fn a_broker_lives_as_long_as_it_promised_and_its_connection_does() {
        let mut liveness = Liveness::default();
        assert_eq!(liveness.beat("g", 1, beat(7), 0), Beat::First);
        assert_eq!(liveness.beat("g", 1, beat(7), 2000), Beat::Further);
        assert!(liveness.alive("g", 1, 5000).is_some());
        assert!(liveness.alive("g", 1, 5001).is_none());
        assert_eq!(liveness.beat("g", 1, beat(7), 6000), Beat::First, "it is back");
        assert_eq!(liveness.closed(7), [("g".to_owned(), 1)]);
        assert!(liveness.closed(7).is_empty());
        assert!(liveness.alive("g", 1, 6000).is_none());
        // It came back over another connection before the old one was seen to close.
        liveness.beat("g", 1, beat(8), 6000);
        assert!(liveness.closed(7).is_empty());
        assert!(!liveness.is_gone("g", 1, 0, 6000));
    }

    #[test]
    fn after_a_pause_only_a_master_that_stays_silent_is_replaced() {
        const RESUMED: i64 = 40_000;
        let group = Group { master: Some(1), epoch: 1, in_sync: [1, 2].into(), ..Group::default() };
        // The controller reads `m` (an old heartbeat of the master), `x` (the end of its connection) and `s` (a
        // heartbeat of the slave), and notices the pause at `t`.
        for backlog in ["t", "st", "ts", "smxt", "tmxs", "mtxsmx", "xstm"] {
            for is_running in [true, false] {
                let mut liveness = Liveness::default();
                liveness.tick(0);
                liveness.beat("g", 1, beat(1), 0);
                liveness.beat("g", 2, beat(2), 0);

                for event in backlog.chars() {
                    match event {
                        'm' => _ = liveness.beat("g", 1, beat(1), RESUMED),
                        's' => _ = liveness.beat("g", 2, beat(2), RESUMED),
                        'x' => _ = liveness.closed(1),
                        _ => assert_eq!(liveness.tick(RESUMED), Some(RESUMED)),
                    }
                    let is_alive = liveness.alive("g", 1, RESUMED).is_some();
                    assert!(!liveness.lacks_master("g", &group, 0, RESUMED), "{backlog}");
                    assert!(is_alive || liveness.is_expected("g", 1, RESUMED), "{backlog}");
                }

                let replaced_at = (RESUMED..RESUMED + 20_000).step_by(500).find(|now| {
                    liveness.tick(*now);
                    // The master needs three seconds to connect again.
                    if is_running && *now >= RESUMED + 3_000 {
                        liveness.beat("g", 1, beat(9), *now);
                    }
                    liveness.lacks_master("g", &group, 0, *now)
                });
                let expected = (!is_running).then_some(RESUMED + CATCH_UP_MS_MAX);
                assert_eq!(replaced_at, expected, "{backlog}");
            }
        }
    }

    #[test]
    fn a_controller_that_stalls_again_and_again_still_replaces_a_master() {
        let mut liveness = Liveness::default();
        liveness.beat("g", 1, beat(1), 0);
        let mut running = (0..10_000).step_by(100).filter(|now| now % 4_000 < 2_000);
        let gone_at = running.find(|now| {
            liveness.tick(*now);
            liveness.is_gone("g", 1, 0, *now)
        });
        assert_eq!(gone_at, Some(5_100));
    }

    #[test]
    fn whoever_was_never_heard_of_has_a_whole_time_out() {
        let liveness = Liveness::default();
        assert!(!liveness.is_gone("g", 1, 5000, 5000 + TIMEOUT_MS));
        assert!(liveness.is_gone("g", 1, 5000, 5001 + TIMEOUT_MS));
        assert!(liveness.is_expected("g", 1, TIMEOUT_MS));
        assert!(!liveness.is_expected("g", 1, TIMEOUT_MS + 1));
    }
}
