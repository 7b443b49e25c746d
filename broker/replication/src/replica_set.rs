//! Tracks each replica's position in the master's log, and from that the replicated messages and
//! the in-sync set.
//!
//! Pure: the caller passes the time, in milliseconds of a monotonic clock.
//!
//! # States
//!
//! With a controller ([`Rule::InSync`]), the master proposes changes of the in-sync set, and the
//! controller decides. The election is described in `controller::election`. A follower is in one of
//! these states:
//!
//! | state | waited for | next state |
//! | --- | --- | --- |
//! | outside | no | awaited when it is nearly caught up; joining when it has all safe messages |
//! | awaited | yes | joining or outside, at the next [`ReplicaSet::ask`] |
//! | joining | yes | member if the controller agrees, outside if it refuses |
//! | member | yes | leaving if it is late or slow, or lacks kept files |
//! | leaving | yes | outside if the controller agrees, member if it refuses |
//!
//! # Invariant
//!
//! Every replica that the controller may count as a member has the log up to [`ReplicaSet::safe`],
//! and that position never decreases. So a follower joins only if it has all safe messages, and the
//! master waits for both the agreed set and the proposed one. A proposal whose answer is lost stays
//! open, because the controller may have accepted it. It is repeated until the set has a new epoch.
//!
//! # After a crash
//!
//! Nothing here is stored. A new master gets the in-sync set from the controller, and begins a new
//! epoch at the end of its log. Earlier masters may have confirmed any part of that log, so a
//! follower must have all of it to join. [`crate::history`] decides where the log of each follower
//! continues.

use std::collections::{BTreeMap, BTreeSet};

use crate::slow_follower::LagTimer;

/// A follower that had the whole log this recently is waited for, so that it can join while
/// messages keep coming.
const NEAR_MS: u64 = 200;

/// How many must have a message before its sender is told that it is stored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Rule {
    /// `ASYNC_MASTER`: the master alone.
    Own,
    /// `SYNC_MASTER` with fixed roles: this number of replicas, including the master.
    Copies(usize),
    /// The same with `enableAutoInSyncReplicas`: at most `copies`, and fewer while slaves are
    /// disconnected or more than `gap_max` bytes behind. With fewer than `min` writes are refused.
    Available { copies: usize, min: usize, gap_max: u64 },
    /// With a controller: every member of the in-sync set. With fewer than `min` members, writes
    /// are refused. Without a value, the minimum depends on the number of replicas in the group.
    InSync { min: Option<usize> },
}

/// How much of the log a replica has.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Progress {
    /// Everything before this position is in its log.
    pub received: u64,
    /// Everything before this position is on its disk.
    pub synced: u64,
}

impl Progress {
    fn counted(self, only_synced: bool) -> u64 {
        if only_synced { self.synced } else { self.received }
    }
}

/// The times after which a follower is no longer in sync.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// `haMaxTimeSlaveNotCatchup`: how long a connected follower may go without catching up.
    pub behind_max_ms: u64,
    /// The same for a follower that has not connected since this master began.
    pub away_max_ms: u64,
    /// The same for a follower that has disconnected. A healthy one reconnects much sooner.
    pub gone_max_ms: u64,
}

impl Default for Limits {
    fn default() -> Self {
        Self { behind_max_ms: 15_000, away_max_ms: 3_000, gone_max_ms: 500 }
    }
}

/// The in-sync set, as the controller has agreed to it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct InSync {
    pub members: BTreeSet<i64>,
    /// Increases with each change of the set.
    pub epoch: i32,
    /// The number of replicas in the group, including those that are absent or behind.
    pub replicas: usize,
}

impl InSync {
    /// The default minimum of members: two in a group of three or more, so that the loss of one
    /// disk loses no message.
    fn min(&self) -> usize {
        if self.replicas.max(self.members.len()) >= 3 { 2 } else { 1 }
    }
}

/// The end of the master's log at some time.
#[derive(Clone, Copy, Debug, Default)]
struct Target {
    at_ms: u64,
    end: u64,
}

#[derive(Clone, Debug, Default)]
struct Follower {
    progress: Progress,
    connected: bool,
    /// It has connected to this master at least once.
    has_connected: bool,
    /// Its last connection did not close, but fell silent.
    silent: bool,
    /// The latest time whose whole log it has.
    caught_up_ms: u64,
    /// When it reaches this position, it has caught up to that time.
    target: Target,
    lag_timer: LagTimer,
    /// It is not a member, but no further position becomes safe without it, so that it can join at
    /// the next check.
    awaited: bool,
    /// How often the controller has refused a set in which it was new.
    refusals: u32,
    /// It lacks earlier messages that are in kept files, so it cannot be a member however much of the
    /// log it has.
    lacks_kept: bool,
}

/// What a master knows of its followers, by broker id. Stock slaves have none, and get a negative
/// one for each connection.
#[derive(Clone, Debug)]
pub struct ReplicaSet {
    me: i64,
    rule: Rule,
    /// Only what is on the disk counts (`SYNC_FLUSH`).
    synced: bool,
    limits: Limits,
    own: Progress,
    followers: BTreeMap<i64, Follower>,
    in_sync: InSync,
    /// With fewer members, writes are refused.
    min: usize,
    /// The set that was proposed to the controller and not yet answered. Its members are waited for
    /// too.
    asked: Option<BTreeSet<i64>>,
    /// The end of the log when this master began. Earlier masters may have confirmed any message
    /// before it.
    begun_at: u64,
    safe: u64,
    /// The safe position at the last [`Self::ask`].
    safe_before: u64,
}

impl ReplicaSet {
    /// `begun_at` is the end of the log when the master begins. Followers are expected from
    /// `now_ms` on.
    pub fn new(
        me: i64,
        rule: Rule,
        synced: bool,
        limits: Limits,
        in_sync: InSync,
        begun_at: u64,
        now_ms: u64,
    ) -> Self {
        let mut set = Self {
            me,
            rule,
            synced,
            limits,
            own: Progress::default(),
            followers: BTreeMap::new(),
            min: in_sync.min(),
            in_sync: InSync::default(),
            asked: None,
            begun_at,
            safe: 0,
            safe_before: 0,
        };
        set.agreed(in_sync, now_ms);
        set
    }

    /// Records the progress of the master's own log. Returns whether the safe position has
    /// advanced.
    pub fn advanced(&mut self, own: Progress) -> bool {
        self.own.received = self.own.received.max(own.received);
        self.own.synced = self.own.synced.max(own.synced);
        self.advance_safe()
    }

    /// Records that a follower has connected, and that its log equals the master's up to
    /// `progress`.
    pub fn joined(&mut self, id: i64, progress: Progress, now_ms: u64) {
        let target = Target { at_ms: now_ms, end: self.own.received };
        let new = Follower { caught_up_ms: now_ms, ..Follower::default() };
        let follower = self.followers.entry(id).or_insert(new);
        // Its log may have been truncated, so the earlier progress is replaced.
        *follower = Follower {
            progress,
            connected: true,
            has_connected: true,
            silent: false,
            target,
            ..follower.clone()
        };
    }

    pub fn set_lacks_kept(&mut self, id: i64, lacks_kept: bool) {
        self.followers.entry(id).and_modify(|follower| follower.lacks_kept = lacks_kept);
    }

    pub fn lacks_kept(&self, id: i64) -> bool {
        self.followers.get(&id).is_some_and(|follower| follower.lacks_kept)
    }

    /// Records that a follower's connection has timed out. The cause may also be this master's
    /// network.
    pub fn fell_silent(&mut self, id: i64) {
        self.followers.entry(id).and_modify(|follower| follower.silent = true);
    }

    /// The member that should lead in this master's place. There is one if the proposed set is too
    /// small to accept writes, while enough silent followers are alive. A master that no follower
    /// has reached stays, or the role would rotate endlessly.
    pub fn better_master(&self, is_alive: impl Fn(i64) -> bool) -> Option<i64> {
        let Rule::InSync { min } = self.rule else { return None };
        let min = min.unwrap_or(self.min);
        let unheard = || {
            self.followers
                .iter()
                .filter(|(id, follower)| follower.silent && is_alive(**id))
                .map(|(id, _)| *id)
        };

        if self.asked.as_ref()?.len() >= min || unheard().count() < min {
            return None;
        }
        unheard().filter(|id| self.in_sync.members.contains(id)).max_by_key(|id| self.has(*id))
    }

    pub fn left(&mut self, id: i64) {
        if id < 0 {
            // It comes back under another id, and must not count as two copies then.
            self.followers.remove(&id);
        } else if let Some(follower) = self.followers.get_mut(&id) {
            follower.connected = false;
            follower.awaited = false;
        }
        self.advance_safe();
    }

    /// Drops a follower that is not expected to return, unless it is connected.
    pub fn forget(&mut self, id: i64) {
        self.followers.retain(|other, follower| *other != id || follower.connected);
    }

    /// Records a follower's acknowledgement. Returns whether the safe position has advanced, or
    /// `None` if the position is impossible or the follower is not connected.
    pub fn acked(&mut self, id: i64, progress: Progress, now_ms: u64) -> Option<bool> {
        let own = self.own;
        let has = self.counted(progress);
        if progress.received > own.received || progress.synced > progress.received {
            return None;
        }

        let follower = self.followers.get_mut(&id).filter(|follower| follower.connected)?;
        follower.progress.received = follower.progress.received.max(progress.received);
        follower.progress.synced = follower.progress.synced.max(progress.synced);

        if has >= follower.target.end {
            follower.caught_up_ms = follower.target.at_ms;
            follower.target = Target { at_ms: now_ms, end: own.received };
        }
        if has == own.received {
            follower.caught_up_ms = now_ms;
        }

        self.observe_paces(now_ms);
        Some(self.advance_safe())
    }

    /// Takes the set to which the controller has agreed. A set with an earlier epoch is ignored.
    pub fn agreed(&mut self, in_sync: InSync, now_ms: u64) {
        if in_sync.epoch < self.in_sync.epoch {
            return;
        }

        for id in in_sync.members.iter().filter(|id| **id != self.me) {
            // A member that has not connected to this master yet gets time to do so.
            let target = Target { at_ms: now_ms, end: self.own.received };
            let new = Follower { caught_up_ms: now_ms, target, ..Follower::default() };
            self.followers.entry(*id).or_insert(new).refusals = 0;
        }

        // A growing group keeps its old minimum until enough replicas have the whole log.
        let min = in_sync.min();
        if min <= in_sync.members.len() || min < self.min {
            self.min = min;
        }

        // An unchanged epoch is no answer: the controller may still accept the proposal.
        if in_sync.epoch > self.in_sync.epoch {
            self.asked = None;
        }
        self.in_sync = in_sync;
        self.advance_safe();
    }

    /// Drops the proposal, which the controller has definitely refused.
    pub fn refused(&mut self) {
        for id in self.asked.take().unwrap_or_default().difference(&self.in_sync.members) {
            self.followers
                .entry(*id)
                .and_modify(|follower| follower.refusals = follower.refusals.saturating_add(1));
        }
        self.advance_safe();
    }

    /// The set to propose to the controller, if it differs from the agreed one. The proposal stays
    /// open until [`ReplicaSet::agreed`] or [`ReplicaSet::refused`], because a lost answer may have
    /// been a yes.
    pub fn ask(&mut self, now_ms: u64) -> Option<BTreeSet<i64>> {
        if !matches!(self.rule, Rule::InSync { .. }) {
            return None;
        }
        if let Some(asked) = &self.asked {
            return Some(asked.clone());
        }

        self.asked = Some(self.wanted(now_ms)).filter(|wanted| *wanted != self.in_sync.members);
        for (id, follower) in self.followers.range_mut(0..) {
            let is_near = now_ms.saturating_sub(follower.caught_up_ms) <= NEAR_MS
                && follower.progress.counted(self.synced) >= self.begun_at.max(self.safe_before);
            follower.awaited = self.asked.is_none()
                && !self.in_sync.members.contains(id)
                && follower.connected
                && !follower.lacks_kept
                && is_near
                && !follower.lag_timer.is_slow(now_ms);
        }

        self.safe_before = self.safe;
        self.advance_safe();
        self.asked.clone()
    }

    /// The position up to which the log is on as many replicas as the rule requires. It never
    /// decreases.
    pub fn safe(&self) -> u64 {
        self.safe
    }

    /// The position up to which `copies` replicas have the log, including the master.
    pub fn kept_by(&self, copies: usize) -> u64 {
        let own = self.counted(self.own);
        let followers = self.followers.values().map(|follower| self.counted(follower.progress));
        let mut all: Vec<u64> = followers.chain([own]).collect();
        all.sort_unstable_by(|a, b| b.cmp(a));
        all.get(copies.max(1) - 1).copied().unwrap_or(0).min(own)
    }

    /// Up to where `copies - 1` followers have the log. With a controller only members count,
    /// because a failover elects one of them.
    pub fn copied_by(&self, copies: usize) -> u64 {
        let candidates = self.followers.keys().filter(|id| self.can_succeed(**id));
        let mut ends: Vec<u64> = candidates.map(|id| self.has(*id)).collect();
        ends.sort_unstable_by(|a, b| b.cmp(a));
        copies.checked_sub(2).map_or(u64::MAX, |index| ends.get(index).copied().unwrap_or(0))
    }

    /// The highest position of a connected follower that could take the master's place.
    pub fn copied(&self) -> Option<u64> {
        let is_successor = |(id, follower): &(&i64, &Follower)| {
            follower.connected && !follower.lacks_kept && self.can_succeed(**id)
        };
        let successors = self.followers.iter().filter(is_successor);
        successors.map(|(_, follower)| follower.progress.received).max()
    }

    /// The number of replicas for which the rule waits at the moment, the master among them.
    pub fn awaited_count(&self) -> usize {
        match self.rule {
            Rule::Own | Rule::Copies(_) => self.required(),
            Rule::Available { copies, min, gap_max } => {
                copies.min(self.available(gap_max)).max(min)
            }
            Rule::InSync { .. } => self.in_sync.members.len().max(self.required()),
        }
    }

    /// The number of replicas that can confirm a new message, the master among them.
    pub fn in_sync_count(&self, gap_max: u64) -> usize {
        1 + self.in_sync_followers(gap_max).count()
    }

    /// The ids of the followers that can confirm a new message.
    pub fn in_sync_followers(&self, gap_max: u64) -> impl Iterator<Item = i64> + '_ {
        let is_in_sync = move |id: i64, follower: &Follower| match self.rule {
            Rule::InSync { .. } => follower.connected && self.can_succeed(id),
            _ => self.is_near(follower, gap_max),
        };
        self.followers.iter().filter(move |(id, it)| is_in_sync(**id, it)).map(|(id, _)| *id)
    }

    /// The number of replicas without which the rule confirms no message.
    pub fn required(&self) -> usize {
        match self.rule {
            Rule::Own => 1,
            Rule::Copies(copies) => copies,
            Rule::Available { min, .. } => min,
            Rule::InSync { min } => min.unwrap_or(self.min),
        }
    }

    /// If writes are refused, the number of replicas in sync and the required minimum.
    pub fn lacks(&self) -> Option<(usize, usize)> {
        match self.rule {
            Rule::InSync { min } => {
                let members = self.in_sync.members.len();
                let min = min.unwrap_or(self.min);
                (members < min).then_some((members, min))
            }
            Rule::Available { min, gap_max, .. } => {
                Some((self.available(gap_max), min)).filter(|(count, min)| count < min)
            }
            Rule::Own | Rule::Copies(_) => None,
        }
    }

    /// Whether enough followers are connected to fulfil the rule.
    pub fn is_complete(&self) -> bool {
        let connected = self.followers.values().filter(|follower| follower.connected).count();
        match self.rule {
            Rule::Own => true,
            Rule::Copies(copies) => connected + 1 >= copies,
            Rule::InSync { .. } | Rule::Available { .. } => self.lacks().is_none(),
        }
    }

    pub fn in_sync(&self) -> &InSync {
        &self.in_sync
    }

    /// The id and the progress of each follower, and whether it is connected.
    pub fn followers(&self) -> impl Iterator<Item = (i64, Progress, bool)> + '_ {
        self.followers.iter().map(|(id, follower)| (*id, follower.progress, follower.connected))
    }

    /// For each follower, the time since it last had the whole log.
    pub fn behind_ms(&self, now_ms: u64) -> impl Iterator<Item = (i64, u64)> + '_ {
        let behind = move |follower: &Follower| now_ms.saturating_sub(follower.caught_up_ms);
        self.followers.iter().map(move |(id, follower)| (*id, behind(follower)))
    }

    /// The members that stay and the followers that may join, with this master.
    fn wanted(&self, now_ms: u64) -> BTreeSet<i64> {
        let members = &self.in_sync.members;
        let promised = self.safe.max(self.begun_at);
        let mut wanted = BTreeSet::from([self.me]);
        let mut slow = Vec::new();
        let mut refused = Vec::new();

        for (id, follower) in self.followers.range(0..) {
            let max = match follower {
                Follower { connected: true, .. } => self.limits.behind_max_ms,
                Follower { has_connected: true, .. } => self.limits.gone_max_ms,
                _ => self.limits.away_max_ms,
            };
            let late = now_ms.saturating_sub(follower.caught_up_ms) > max;
            // A follower joins only if it has every message that may have been confirmed.
            let has_all = follower.connected && self.has(*id) >= promised;
            if late || follower.lacks_kept || !(has_all || members.contains(id)) {
                continue;
            }

            if follower.refusals > 0 {
                refused.push((follower.refusals, *id));
            } else if follower.lag_timer.is_slow(now_ms) {
                slow.push(*id);
            } else {
                wanted.insert(*id);
            }
        }

        slow.sort_by_key(|id| !members.contains(id));
        slow.truncate(self.enough().saturating_sub(wanted.len()));
        wanted.extend(slow);

        // A follower that the controller has refused is proposed alone, so that no other change
        // fails with it.
        if wanted == *members {
            wanted.extend(refused.iter().min().map(|(_, id)| id));
        }
        wanted
    }

    /// The master and the connected followers that are at most `gap_max` bytes behind it.
    fn available(&self, gap_max: u64) -> usize {
        1 + self.followers.values().filter(|follower| self.is_near(follower, gap_max)).count()
    }

    fn is_near(&self, follower: &Follower, gap_max: u64) -> bool {
        follower.connected
            && self.own.received.saturating_sub(follower.progress.received) <= gap_max
    }

    fn can_succeed(&self, id: i64) -> bool {
        !matches!(self.rule, Rule::InSync { .. }) || self.in_sync.members.contains(&id)
    }

    /// How many members stay however slow they are.
    fn enough(&self) -> usize {
        match self.rule {
            Rule::InSync { min: Some(min) } => min.max(2),
            _ => 2,
        }
    }

    fn observe_paces(&mut self, now_ms: u64) {
        let members = || self.in_sync.members.iter().map(|id| self.has(*id));
        let enough = self.enough().min(self.in_sync.members.len());
        let kept = members().filter(|end| members().filter(|has| has >= end).count() >= enough);
        let kept = kept.max().unwrap_or(0).min(self.has(self.me));
        for Follower { progress, lag_timer, .. } in self.followers.values_mut() {
            lag_timer.observe(progress.counted(self.synced), kept, now_ms);
        }
    }

    /// Up to where a replica counts as having the log.
    fn has(&self, id: i64) -> u64 {
        if id == self.me {
            return self.counted(self.own);
        }
        self.followers.get(&id).map_or(0, |follower| self.counted(follower.progress))
    }

    fn counted(&self, progress: Progress) -> u64 {
        progress.counted(self.synced)
    }

    fn advance_safe(&mut self) -> bool {
        let own = self.counted(self.own);
        let safe = match self.rule {
            Rule::Own => own,
            Rule::Copies(_) | Rule::Available { .. } => self.kept_by(self.awaited_count()),
            Rule::InSync { .. } => {
                let members = self.in_sync.members.iter().chain(self.asked.iter().flatten());
                let awaited = self
                    .followers
                    .iter()
                    .filter(|(_, follower)| follower.awaited)
                    .map(|(id, _)| id);
                members.chain(awaited).map(|id| self.has(*id)).min().unwrap_or(0).min(own)
            }
        };

        let grown = safe > self.safe;
        self.safe = self.safe.max(safe);
        grown
    }
}

#[cfg(test)]
mod tests;
