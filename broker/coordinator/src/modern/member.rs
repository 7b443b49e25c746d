//! One member of a modern group: its epoch, its partitions, and its steps towards its target.

use std::collections::{BTreeMap, BTreeSet};
use std::mem::take;

use serde::{Deserialize, Serialize};

use crate::heartbeats::{
    Assignment, Assignor, Heartbeat, MemberState, Partitions, TopicId, Topics,
};
use crate::messages::{Error, MemberDescription, Profile};

/// The id for the partitions of a classic group, until their topic has been looked up.
const UNKNOWN_ID: TopicId = TopicId(u128::MAX);

/// Its JSON is the stored form, so the names of the fields must not change.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Member {
    pub(super) instance: Option<String>,
    rack: Option<String>,
    client: String,
    host: String,
    rebalance_ms: i32,
    pub(super) assignor: Option<Assignor>,
    pub(super) subscription: u32,
    /// It is [`Heartbeat::AWAY`] while no client acts as this member.
    pub(super) epoch: i32,
    /// The latest epoch that the client is known to have. Responses with later ones may be lost.
    confirmed_epoch: i32,
    /// By the name of the topic.
    held: BTreeMap<String, Holding>,
    /// Set if the client uses the classic protocol.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) classic: Option<ClassicClient>,
    #[serde(skip)]
    target: Partitions,
    /// The member has its target, so its heartbeats need no work.
    #[serde(skip)]
    pub(super) is_settled: bool,
    #[serde(skip)]
    last_seen_ms: i64,
    /// The end of the rebalance timeout, while the member revokes partitions.
    #[serde(skip)]
    revoke_by_ms: Option<i64>,
}

/// This is a stored form.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct ClassicClient {
    pub(super) profile: Profile,
    /// The digest of [`crate::Request::Withhold`].
    pub(super) withheld: Option<u64>,
}

/// A member's partitions of one topic, each with the epoch in which it was assigned.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct Holding {
    id: TopicId,
    assigned: BTreeMap<i32, i32>,
    revoking: BTreeMap<i32, i32>,
}

impl Holding {
    fn partitions(&self) -> impl Iterator<Item = &i32> {
        self.assigned.keys().chain(self.revoking.keys())
    }

    fn since(&self, partition: i32) -> Option<i32> {
        self.assigned.get(&partition).or_else(|| self.revoking.get(&partition)).copied()
    }
}

/// The outcome of a heartbeat.
#[derive(Default)]
pub(super) struct Step {
    /// The member has gained or given up partitions.
    pub(super) needs_epoch: bool,
    pub(super) began_revocation: bool,
    /// The free partitions of its target that were not named as reachable.
    pub(super) offered: Partitions,
}

impl Member {
    pub(super) fn new(subscription: u32) -> Self {
        Self { subscription, epoch: Heartbeat::AWAY, ..Self::default() }
    }

    /// A member of a classic group. It must give up the `revoking` partitions.
    pub(super) fn of_classic(
        profile: Profile,
        subscription: u32,
        epoch: i32,
        assigned: Partitions,
        revoking: Partitions,
    ) -> Self {
        let since_epoch =
            |numbers: BTreeSet<i32>| numbers.into_iter().map(|it| (it, epoch)).collect();
        let mut held = BTreeMap::<String, Holding>::new();
        for (name, numbers) in assigned.into_iter().filter(|(_, numbers)| !numbers.is_empty()) {
            held.entry(name).or_default().assigned = since_epoch(numbers);
        }
        for (name, numbers) in revoking.into_iter().filter(|(_, numbers)| !numbers.is_empty()) {
            held.entry(name).or_default().revoking = since_epoch(numbers);
        }

        held.values_mut().for_each(|holding| holding.id = UNKNOWN_ID);

        Self {
            instance: profile.instance.clone(),
            client: profile.client.clone(),
            host: profile.host.clone(),
            rebalance_ms: profile.rebalance_ms,
            classic: Some(ClassicClient { profile, withheld: None }),
            epoch,
            confirmed_epoch: epoch,
            held,
            ..Self::new(subscription)
        }
    }

    /// Gives the partitions of a classic group the ids of their topics. Returns whether it has any.
    pub(super) fn learn_ids(&mut self, topics: &Topics) -> bool {
        let mut has_learned = false;
        for (name, holding) in self.held.iter_mut().filter(|it| it.1.id == UNKNOWN_ID) {
            if let Some(topic) = topics.get(name) {
                holding.id = topic.id;
                has_learned = true;
            }
        }
        has_learned
    }

    /// The assigned partitions, with those that are being revoked if `with_revoking` is set.
    pub(super) fn partitions(&self, with_revoking: bool) -> Partitions {
        let numbers = |holding: &Holding| -> BTreeSet<i32> {
            let revoking = holding.revoking.keys().filter(|_| with_revoking);
            holding.assigned.keys().chain(revoking).copied().collect()
        };
        let all = self.held.iter().map(|(name, holding)| (name.clone(), numbers(holding)));
        all.filter(|(_, numbers)| !numbers.is_empty()).collect()
    }

    /// The partitions of the topics that the member holds, with the ids that it has for them.
    pub(super) fn with_ids(&self, partitions: &Partitions) -> Assignment {
        let mut all = Assignment::new();
        for (name, holding) in &self.held {
            all.entry(holding.id).or_default().extend(partitions.get(name).into_iter().flatten());
        }
        all
    }

    /// Continues a stored member with full timeouts.
    pub(super) fn resume(&mut self, taken: &mut Partitions, now_ms: i64) {
        self.last_seen_ms = now_ms;
        for (name, holding) in &self.held {
            taken.entry(name.clone()).or_default().extend(holding.partitions());
            if !holding.revoking.is_empty() {
                self.revoke_by_ms = Some(now_ms + i64::from(self.rebalance_ms));
            }
        }
    }

    pub(super) fn is_away(&self) -> bool {
        self.epoch == Heartbeat::AWAY
    }

    pub(super) fn is_revoking(&self) -> bool {
        self.revoke_by_ms.is_some()
    }

    pub(super) fn is_overdue(&self, now_ms: i64, session_ms: i64) -> bool {
        let own_ms = self.classic.as_ref().map(|client| client.profile.session_ms.into());
        now_ms - self.last_seen_ms >= own_ms.unwrap_or(session_ms)
            || self.revoke_by_ms.is_some_and(|deadline_ms| now_ms >= deadline_ms)
    }

    pub(super) fn may_have_epoch(&self, epoch: i32) -> bool {
        let is_recent = epoch == self.epoch || (self.confirmed_epoch..self.epoch).contains(&epoch);
        is_recent && !self.is_away()
    }

    /// Checks the epoch of a heartbeat, and renews the session.
    pub(super) fn admit_heartbeat(
        &mut self,
        request: &Heartbeat,
        now_ms: i64,
    ) -> Result<(), Error> {
        if request.epoch != Heartbeat::JOIN {
            let is_plausible = request.epoch == self.epoch
                || request.owned.as_ref().is_none_or(|owned| self.holds_all(owned));
            if !self.may_have_epoch(request.epoch) || !is_plausible {
                return Err(Error::FencedEpoch);
            }
            self.confirmed_epoch = request.epoch;
        }
        self.last_seen_ms = now_ms;
        Ok(())
    }

    /// Copies the fields of a heartbeat, and returns whether a stored one has changed.
    pub(super) fn update(&mut self, request: &Heartbeat, now_ms: i64) -> bool {
        self.last_seen_ms = now_ms;
        // The address is only shown, so its change is not worth a write.
        self.host.clone_from(&request.host);

        let is_given = |new: &Option<String>, old: &Option<String>| new.is_some() && new != old;
        let has_changed = self.client != request.client
            || is_given(&request.rack, &self.rack)
            || request.rebalance_ms.is_some_and(|timeout_ms| timeout_ms != self.rebalance_ms);

        self.client.clone_from(&request.client);
        self.rebalance_ms = request.rebalance_ms.unwrap_or(self.rebalance_ms);
        if request.epoch == Heartbeat::JOIN {
            self.instance = self.instance.take().or_else(|| request.instance.clone());
            self.assignor = None;
        }
        self.rack = request.rack.clone().or_else(|| self.rack.take());
        self.assignor = request.assignor.or(self.assignor);
        has_changed
    }

    /// Gives a client its first epoch.
    pub(super) fn arrive(&mut self, epoch: i32) {
        self.epoch = epoch;
        self.confirmed_epoch = epoch;
    }

    /// Keeps the assigned partitions of a static member for one session.
    pub(super) fn go_away(&mut self, taken: &mut Partitions, now_ms: i64) {
        self.release_revoked(taken);
        self.epoch = Heartbeat::AWAY;
        self.last_seen_ms = now_ms;
    }

    pub(super) fn release_all(self, taken: &mut Partitions) {
        for (name, holding) in &self.held {
            free(taken, name, holding.partitions());
        }
    }

    pub(super) fn set_target(&mut self, target: Partitions, topics: &Topics) {
        self.target = target;
        self.is_settled = self.has_target(topics);
    }

    /// Releases, revokes and gains partitions, as far as a heartbeat allows. Gained partitions are
    /// assigned in `next_epoch`.
    pub(super) fn reconcile(
        &mut self,
        request: &Heartbeat,
        topics: &Topics,
        taken: &mut Partitions,
        next_epoch: i32,
        now_ms: i64,
    ) -> Step {
        let mut step =
            Step { needs_epoch: self.release_if_gone(request, taken), ..Step::default() };

        if !self.is_revoking() {
            let target = take(&mut self.target);
            let is_lost = |name: &str, id: TopicId, partition: i32| {
                topics.get(name).is_none_or(|topic| topic.id != id)
                    || !contains(&target, name, partition)
            };
            step.began_revocation = self.revoke(is_lost, now_ms);
            self.target = target;
            // A client that has missed the gain of a partition would never confirm its loss.
            step.needs_epoch |= self.release_if_gone(request, taken);
        }

        if !self.is_revoking() {
            self.gain(request, topics, taken, next_epoch, &mut step);
        }
        self.is_settled = self.has_target(topics);
        step
    }

    /// Returns whether the member had one of the partitions.
    pub(super) fn revoke_partitions(&mut self, partitions: &Partitions, now_ms: i64) -> bool {
        self.revoke(|name, _, partition| contains(partitions, name, partition), now_ms)
    }

    /// The epoch since which the member has a partition.
    pub(super) fn owns_since(&self, name: &str, partition: i32) -> Option<i32> {
        self.held.get(name)?.since(partition)
    }

    /// The assigned partitions of each topic, with the id under which the member has them.
    pub(super) fn assigned(&self) -> impl Iterator<Item = (&String, TopicId, BTreeSet<i32>)> {
        let held = self.held.iter().filter(|(_, holding)| !holding.assigned.is_empty());
        held.map(|(name, holding)| (name, holding.id, holding.assigned.keys().copied().collect()))
    }

    pub(super) fn assignment(&self) -> Assignment {
        self.assigned().map(|(_, id, partitions)| (id, partitions)).collect()
    }

    pub(super) fn describe(&self, id: &str) -> MemberDescription {
        let state = MemberState {
            epoch: self.epoch,
            rack: self.rack.clone(),
            subscription: self.subscription,
            assigned: self.partitions(false),
            target: self.target.clone(),
            is_classic: self.classic.is_some(),
        };
        MemberDescription {
            id: id.to_owned(),
            instance: self.instance.clone(),
            client: self.client.clone(),
            host: self.host.clone(),
            modern: Some(state),
            ..MemberDescription::default()
        }
    }

    fn has_target(&self, topics: &Topics) -> bool {
        let is_reached = |(name, holding): (&String, &Holding)| {
            topics.get(name).is_some_and(|topic| topic.id == holding.id)
                && self.target.get(name).is_some_and(|target| holding.assigned.keys().eq(target))
        };
        !self.is_revoking()
            && self.held.len() == self.target.len()
            && self.held.iter().all(is_reached)
    }

    fn holds_all(&self, owned: &Assignment) -> bool {
        let by_id = BTreeMap::from_iter(self.held.values().map(|holding| (holding.id, holding)));
        let is_held = |id: TopicId, partition: i32| {
            by_id.get(&id).is_some_and(|holding| holding.since(partition).is_some())
        };
        owned.iter().all(|(id, numbers)| numbers.iter().all(|number| is_held(*id, *number)))
    }

    /// Begins to revoke the selected partitions, and returns whether there are any.
    fn revoke(&mut self, is_lost: impl Fn(&str, TopicId, i32) -> bool, now_ms: i64) -> bool {
        let mut has_lost = false;
        for (name, Holding { id, assigned, revoking }) in &mut self.held {
            let lost = assigned.iter().filter(|(partition, _)| is_lost(name, *id, **partition));
            let before = revoking.len();
            revoking.extend(lost);
            assigned.retain(|partition, _| !revoking.contains_key(partition));
            has_lost |= revoking.len() > before;
        }

        if has_lost {
            self.is_settled = false;
            let deadline_ms = now_ms + i64::from(self.rebalance_ms);
            self.revoke_by_ms.get_or_insert(deadline_ms);
        }
        has_lost
    }

    /// Ends a revocation if the client lists none of its partitions. Returns whether it has ended.
    fn release_if_gone(&mut self, request: &Heartbeat, taken: &mut Partitions) -> bool {
        let Some(owned) = request.owned.as_ref().filter(|_| self.is_revoking()) else {
            return false;
        };
        let is_listed = |holding: &Holding| {
            let mut listed = owned.get(&holding.id).into_iter().flatten();
            listed.any(|partition| holding.revoking.contains_key(partition))
        };
        if self.held.values().any(is_listed) {
            return false;
        }

        self.release_revoked(taken);
        true
    }

    fn release_revoked(&mut self, taken: &mut Partitions) {
        self.revoke_by_ms = None;
        self.held.retain(|name, holding| {
            free(taken, name, take(&mut holding.revoking).keys());
            !holding.assigned.is_empty()
        });
    }

    fn gain(
        &mut self,
        request: &Heartbeat,
        topics: &Topics,
        taken: &mut Partitions,
        next_epoch: i32,
        step: &mut Step,
    ) {
        for (name, partitions) in &self.target {
            // The target may predate the topic.
            let Some(topic) = topics.get(name) else { continue };
            for &partition in partitions.range(..topic.partitions) {
                if contains(taken, name, partition) {
                    continue;
                }
                if !contains(&request.reachable, name, partition) {
                    step.offered.entry(name.clone()).or_default().insert(partition);
                    continue;
                }

                let holding = self.held.entry(name.clone()).or_default();
                holding.id = topic.id;
                holding.assigned.insert(partition, next_epoch);
                taken.entry(name.clone()).or_default().insert(partition);
                step.needs_epoch = true;
            }
        }
    }
}

pub(super) fn contains(partitions: &Partitions, name: &str, partition: i32) -> bool {
    partitions.get(name).is_some_and(|numbers| numbers.contains(&partition))
}

fn free<'a>(taken: &mut Partitions, name: &str, partitions: impl Iterator<Item = &'a i32>) {
    let Some(numbers) = taken.get_mut(name) else { return };
    for partition in partitions {
        numbers.remove(partition);
    }
    if numbers.is_empty() {
        taken.remove(name);
    }
}
