//! The members of a group in the consumer protocol (KIP-848), or of a share group (KIP-932). Kafka
//! calls both kinds modern.
//!
//! A change of the members, subscriptions or topics gives each member a new *target*. The member
//! moves towards it with its own heartbeats, so nothing waits for the whole group. A share member
//! has all partitions of its topics, and no target. A member can also use the classic protocol; see
//! [`mixed`].
//!
//! # States
//!
//! | state of a partition | the group waits for | next state |
//! | --- | --- | --- |
//! | free | a heartbeat of its target member that names it as reachable | assigned |
//! | assigned | a heartbeat of its owner after the target has moved it | revoking |
//! | revoking | a heartbeat of its owner that no longer lists it | free |
//!
//! A member gets no partition while it revokes one. All its partitions become free when it leaves,
//! when its session ends, or when a revocation exceeds its rebalance timeout.
//!
//! A member gets a new epoch whenever it gains or releases partitions. Its next heartbeat shows by
//! its epoch whether the response has arrived. The other members keep their epochs.
//!
//! # Invariant
//!
//! A partition is assigned to, or revoking at, one member at most. Fetch names topics, so a topic
//! that was created again has the same partitions for this rule. An epoch is stored together with
//! the member's partitions before the member receives it.
//!
//! # After a crash
//!
//! The new coordinator restores the members with their partitions, gives each full timeouts, and
//! computes the targets again. These are the assigned partitions if the group was stable.

mod assignors;
mod keys;
mod member;
mod mixed;
#[cfg(test)]
mod mixed_simulation;
#[cfg(test)]
mod simulation;
mod subscriptions;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::consumer;
use crate::heartbeats::{Assignor, Beat, Heartbeat, Lookup, Partitions, Subscribed, Topic};
use crate::messages::{Description, Error, Kind, MEMBERS_MAX, Note, Reply, Sender, State, encode};
use crate::timing::Timing;
use keys::Key;
use member::{ClassicClient, Member};
use subscriptions::Subscriptions;

/// The interval of a member that waits for partitions.
const WAITING_INTERVAL_MS: i32 = 1000;
/// After an assignment, the next one waits a millisecond for this many members and partitions.
/// Members that start together then share the work.
const ASSIGNED_PER_MS: usize = 20;

/// Its JSON is stored with the group. Members, subscriptions and topics are separate parts, so that
/// a heartbeat writes only what it has changed.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Modern {
    pub(crate) kind: Kind,
    /// The latest epoch that a member has got.
    epoch: i32,
    #[serde(skip)]
    pub(crate) timing: Timing,
    #[serde(skip)]
    members: BTreeMap<String, Member>,
    #[serde(skip)]
    subscriptions: Subscriptions,
    /// The partitions that are not free.
    #[serde(skip)]
    taken: Partitions,
    /// The targets are outdated, and are computed again after `assign_after_ms`.
    #[serde(skip)]
    is_stale: bool,
    #[serde(skip)]
    assign_after_ms: i64,
    #[serde(skip)]
    is_rebalancing: bool,
    #[serde(skip)]
    pub(crate) rebalances: i64,
    #[serde(skip)]
    pub(crate) unsaved: BTreeSet<Key>,
    /// The description has changed.
    #[serde(skip)]
    pub(crate) has_changed: bool,
}

/// The stored value of a [`Key`].
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
enum Part {
    Member(String, Box<Member>),
    Subscription(u32, Subscribed),
    Topic(String, Topic),
}

impl Modern {
    pub(crate) fn new(kind: Kind) -> Self {
        Self { kind, ..Self::default() }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    pub(crate) fn heartbeat(&mut self, request: &Heartbeat, now_ms: i64) -> Result<Reply, Error> {
        let id = &request.member;
        if self.members.get(id).is_some_and(|member| member.classic.is_some()) {
            return Err(Error::UnknownMember);
        }
        let old_id = self.identify(request, false)?;
        if request.epoch < Heartbeat::JOIN {
            self.depart(request, now_ms);
            return Ok(Reply::Beat(Beat { epoch: request.epoch, ..Beat::default() }));
        }

        if let Some(member) = self.members.get_mut(id) {
            member.admit_heartbeat(request, now_ms)?;
        }
        let old = old_id.as_ref().map(|old_id| self.members[old_id].subscription);
        let subscription = match self.subscribe(request, old, now_ms)? {
            Ok(subscription) => subscription,
            Err(lookup) => return Ok(Reply::Lookup(lookup)),
        };

        self.enter(request, old_id, subscription, None, now_ms);
        self.assign_if_due(now_ms);
        Ok(Reply::Beat(self.reconcile(request, now_ms)))
    }

    pub(crate) fn admit_commit(&self, sender: &Sender, notes: &[&Note]) -> Result<(), Error> {
        let member = self.consumer(sender)?;
        let stale = member.classic.as_ref().map_or(Error::StaleEpoch, |_| Error::IllegalGeneration);
        if member.is_away() || !(1..=member.epoch).contains(&sender.generation) {
            return Err(stale);
        }
        if sender.generation == member.epoch {
            return Ok(());
        }

        // The commit has crossed a heartbeat. It counts if the member has owned its partitions
        // without interruption.
        let topics = self.subscriptions.topics.iter();
        let names = BTreeMap::from_iter(topics.map(|(name, topic)| (&topic.stored, name)));
        let was_owned = |note: &&Note| {
            let since =
                names.get(&note.topic).and_then(|name| member.owns_since(name, note.partition));
            since.is_some_and(|since| since <= sender.generation)
        };
        if notes.iter().all(was_owned) { Ok(()) } else { Err(stale) }
    }

    pub(crate) fn admit_fetch(&self, sender: &Sender) -> Result<(), Error> {
        let is_current = self.consumer(sender)?.may_have_epoch(sender.generation);
        if is_current { Ok(()) } else { Err(Error::StaleEpoch) }
    }

    /// Begins to take partitions from a member, which gets them again when they are reachable.
    pub(crate) fn revoke(
        &mut self,
        sender: &Sender,
        partitions: &Partitions,
        now_ms: i64,
    ) -> Result<(), Error> {
        self.admit_fetch(sender)?;
        let member = self.members.get_mut(&sender.member).ok_or(Error::UnknownMember)?;
        if member.revoke_partitions(partitions, now_ms) {
            self.touch(&sender.member);
        }
        Ok(())
    }

    /// Removes the members that a tool names by their ids or their instance ids.
    pub(crate) fn leave(&mut self, senders: &[Sender], now_ms: i64) -> Vec<Result<(), Error>> {
        let holder =
            |(id, member): (&String, &Member)| Some((member.instance.clone()?, id.clone()));
        let holders: BTreeMap<_, _> = self.members.iter().filter_map(holder).collect();

        let leave = |Sender { member, instance, .. }: &Sender| {
            let id = instance.as_ref().map_or(Some(member), |instance| holders.get(instance));
            let id = id.filter(|id| self.members.contains_key(*id)).ok_or(Error::UnknownMember)?;
            if id != member && !member.is_empty() {
                return Err(Error::FencedInstance);
            }
            self.remove(id);
            Ok(())
        };
        let results = senders.iter().map(leave).collect();

        self.assign_if_due(now_ms);
        results
    }

    pub(crate) fn tick(&mut self, now_ms: i64) {
        let session_ms = self.timing.session_ms;
        self.remove_all(|member| member.is_overdue(now_ms, session_ms));
        self.assign_if_due(now_ms);

        let is_rebalancing = self.state() == State::CompletingRebalance;
        self.rebalances += i64::from(self.is_rebalancing && !is_rebalancing && !self.is_empty());
        self.is_rebalancing = is_rebalancing;
    }

    pub(crate) fn evict(&mut self, now_ms: i64) {
        self.remove_all(|_| true);
        self.assign_if_due(now_ms);
    }

    pub(crate) fn describe(&self, name: &str, with_members: bool) -> Description {
        let (protocol_type, assignor) = match self.kind {
            Kind::Share => ("share", "simple"),
            _ => (consumer::PROTOCOL_TYPE, self.assignor().name()),
        };
        let mut group = Description {
            name: name.to_owned(),
            kind: self.kind,
            state: self.state(),
            generation: self.epoch,
            protocol_type: protocol_type.to_owned(),
            protocol: assignor.to_owned(),
            ..Description::default()
        };

        if with_members {
            group.members = self.members.iter().map(|(id, member)| member.describe(id)).collect();
            group.subscriptions = self.subscriptions.describe();
            group.topics = self.subscriptions.topics.clone();
        }
        group
    }

    pub(crate) fn unsaved_parts(&self) -> Vec<(String, Vec<u8>)> {
        let part = |key: &Key| match key {
            Key::Member(id) => Some(Part::Member(id.clone(), self.members.get(id)?.clone().into())),
            Key::Subscription(id) => {
                Some(Part::Subscription(*id, self.subscriptions.get(*id)?.clone()))
            }
            Key::Topic(name) => {
                Some(Part::Topic(name.clone(), self.subscriptions.topics.get(name)?.clone()))
            }
        };
        let value = |key: &Key| part(key).as_ref().map(encode).unwrap_or_default();
        self.unsaved.iter().map(|key| (key.text(), value(key))).collect()
    }

    pub(crate) fn restore(&mut self, parts: Vec<(String, Vec<u8>)>, now_ms: i64) {
        for (_, value) in parts {
            match serde_json::from_slice(&value).ok() {
                Some(Part::Member(id, member)) => drop(self.members.insert(id, *member)),
                Some(Part::Subscription(id, stored)) => self.subscriptions.restore(id, stored),
                Some(Part::Topic(name, topic)) => {
                    self.subscriptions.topics.insert(name, topic);
                }
                None => {}
            }
        }

        for member in self.members.values_mut() {
            member.resume(&mut self.taken, now_ms);
        }
        // The record of a subscription was damaged. Its members join again.
        let known = self.subscriptions.ids();
        self.remove_all(|member| !known.contains(&member.subscription));

        self.assign(now_ms);
        self.is_rebalancing = false;
    }

    /// The id under which the sender is a member so far. It is `None` for a new member, and differs
    /// from the sender's id for a static member that has restarted.
    fn identify(&self, request: &Heartbeat, is_classic: bool) -> Result<Option<String>, Error> {
        let Heartbeat { member: id, instance, .. } = request;
        if let Some(member) = self.members.get(id) {
            let is_same = instance.is_none() || member.instance == *instance;
            return if is_same { Ok(Some(id.clone())) } else { Err(Error::FencedInstance) };
        }

        let mut candidates = self.members.iter().take_while(|_| instance.is_some());
        let holder = candidates.find(|(_, member)| member.instance == *instance);
        // A static member of the classic protocol does not say that it leaves.
        let yields = |member: &Member| member.is_away() || member.classic.is_some() || is_classic;
        match (holder, request.epoch == Heartbeat::JOIN) {
            (Some((old_id, member)), true) if yields(member) => Ok(Some(old_id.clone())),
            (Some(_), true) => Err(Error::UnreleasedInstance),
            (Some(_), false) => Err(Error::FencedInstance),
            (None, true) if self.members.len() >= MEMBERS_MAX => Err(Error::GroupTooLarge),
            (None, true) => Ok(None),
            (None, false) => Err(Error::UnknownMember),
        }
    }

    fn depart(&mut self, request: &Heartbeat, now_ms: i64) {
        let id = &request.member;
        match self.members.get_mut(id) {
            Some(member) if request.epoch == Heartbeat::AWAY && member.instance.is_some() => {
                member.go_away(&mut self.taken, now_ms);
                self.touch(id);
            }
            _ => self.remove(id),
        }
        self.assign_if_due(now_ms);
    }

    /// The id of the sender's subscription, or the lookup that must come first. A member keeps its
    /// `old` subscription until the topics of the new one are known.
    fn subscribe(
        &mut self,
        request: &Heartbeat,
        old: Option<u32>,
        now_ms: i64,
    ) -> Result<Result<u32, Lookup>, Error> {
        let changed = self.subscriptions.changed_by(request, old);
        let id = changed.as_ref().map_or(old, |changed| self.subscriptions.find(changed));

        if let Some(found) = &request.found {
            let new = changed.unwrap_or_default();
            let mut unsaved = BTreeSet::new();
            let id = self.subscriptions.update(id, new, found, &mut unsaved, now_ms)?;
            if !unsaved.is_empty() {
                self.is_stale = true;
                self.members.values_mut().for_each(|member| member.is_settled = false);
                self.unsaved.append(&mut unsaved);
            }
            return Ok(Ok(id));
        }

        Ok(match id {
            Some(id) => self.subscriptions.due_lookup(id, now_ms).map_or(Ok(id), Err),
            None => Err(Lookup {
                subscription: changed.unwrap_or_default(),
                known: old.map(|old| self.subscriptions.topics_of(old)).unwrap_or_default(),
            }),
        })
    }

    /// Adds the sender, or updates its fields.
    fn enter(
        &mut self,
        request: &Heartbeat,
        old_id: Option<String>,
        subscription: u32,
        classic: Option<ClassicClient>,
        now_ms: i64,
    ) {
        let id = &request.member;
        if old_id.as_ref() != Some(id) {
            let mut old = old_id.as_ref().and_then(|old_id| self.members.remove(old_id));
            old.iter_mut().for_each(|old| old.go_away(&mut self.taken, now_ms));
            self.unsaved.extend(old_id.map(Key::Member));
            self.is_stale |= old.is_none();
            self.members.insert(id.clone(), old.unwrap_or_else(|| Member::new(subscription)));
        }
        let member = self.members.get_mut(id).expect("the member was found or added");

        member.classic = classic;
        let assignor = member.assignor;
        let mut has_changed = member.update(request, now_ms);
        if member.subscription != subscription || member.assignor != assignor {
            member.subscription = subscription;
            member.is_settled = false;
            self.is_stale = true;
            has_changed = true;
        }
        if member.is_away() {
            member.arrive(next_epoch(&mut self.epoch));
            has_changed = true;
        }

        if has_changed {
            self.touch(id);
        }
    }

    /// Moves the sender towards its target.
    fn reconcile(&mut self, request: &Heartbeat, now_ms: i64) -> Beat {
        let member = self.members.get_mut(&request.member).expect("the sender has entered");
        let is_share = self.kind == Kind::Share;
        let mut step = member::Step::default();
        if is_share {
            step.needs_epoch = !std::mem::replace(&mut member.is_settled, true);
        } else if !member.is_settled {
            let epoch = following_epoch(self.epoch);
            let topics = &self.subscriptions.topics;
            step = member.reconcile(request, topics, &mut self.taken, epoch, now_ms);
        }
        if step.needs_epoch {
            member.epoch = next_epoch(&mut self.epoch);
        }

        // A client repeats its subscription when it doubts its assignment.
        let is_full = request.names.is_some() || request.pattern.is_some();
        let is_informed = request.epoch == member.epoch && !is_full && !member.is_revoking();
        let assignment = (!is_informed).then(|| match self.kind {
            Kind::Share => self.subscriptions.all_partitions(member.subscription),
            _ => member.assignment(),
        });

        let waits = !is_share && (self.is_stale || !member.is_settled);
        let usual_ms = self.timing.interval_ms;
        let interval_ms = if waits { usual_ms.min(WAITING_INTERVAL_MS) } else { usual_ms };
        let beat = Beat { epoch: member.epoch, interval_ms, assignment, offered: step.offered };
        if step.needs_epoch || step.began_revocation {
            self.touch(&request.member);
        }
        beat
    }

    fn assign_if_due(&mut self, now_ms: i64) {
        // An empty group must leave no parts, because it may be deleted next.
        if self.is_stale && (now_ms >= self.assign_after_ms || self.is_empty()) {
            self.assign(now_ms);
        }
    }

    /// Forgets unused subscriptions and topics, and computes the targets.
    fn assign(&mut self, now_ms: i64) {
        let used = self.members.values().map(|member| member.subscription).collect();
        self.subscriptions.retain(&used, &mut self.unsaved);

        for (id, member) in &mut self.members {
            if member.learn_ids(&self.subscriptions.topics) {
                self.unsaved.insert(Key::Member(id.clone()));
            }
        }

        let mut work = self.members.len();
        if self.kind == Kind::Consumer {
            let assignor = self.assignor();
            assignors::set_targets(&mut self.members, &self.subscriptions, assignor);
            work += self.subscriptions.partition_count();
            self.is_rebalancing = !self.members.is_empty();
        }

        self.is_stale = false;
        self.has_changed = true;
        self.assign_after_ms = now_ms + (work / ASSIGNED_PER_MS) as i64;
    }

    /// The assignor that most members ask for.
    fn assignor(&self) -> Assignor {
        let votes = |assignor| {
            self.members.values().filter(|member| member.assignor == Some(assignor)).count()
        };
        let prefers_range = votes(Assignor::Range) > votes(Assignor::Uniform);
        if prefers_range { Assignor::Range } else { Assignor::Uniform }
    }

    fn state(&self) -> State {
        let is_settled = || !self.is_stale && self.members.values().all(|member| member.is_settled);
        if self.is_empty() {
            State::Empty
        } else if self.kind == Kind::Share || is_settled() {
            State::Stable
        } else {
            State::CompletingRebalance
        }
    }

    /// The sender of a request about offsets.
    fn consumer(&self, sender: &Sender) -> Result<&Member, Error> {
        if self.kind == Kind::Share {
            return Err(Error::OtherKind(Kind::Share));
        }
        self.members.get(&sender.member).ok_or(Error::UnknownMember)
    }

    fn remove_all(&mut self, is_selected: impl Fn(&Member) -> bool) {
        let selected = self.members.iter().filter(|(_, member)| is_selected(member));
        for id in Vec::from_iter(selected.map(|(id, _)| id.clone())) {
            self.remove(&id);
        }
    }

    fn remove(&mut self, id: &str) {
        if let Some(member) = self.members.remove(id) {
            member.release_all(&mut self.taken);
            self.is_stale = true;
            self.touch(id);
        }
    }

    /// Records a change of a member.
    fn touch(&mut self, id: &str) {
        self.unsaved.insert(Key::Member(id.to_owned()));
        self.has_changed = true;
    }
}

fn following_epoch(epoch: i32) -> i32 {
    epoch.checked_add(1).unwrap_or(1)
}

fn next_epoch(latest: &mut i32) -> i32 {
    *latest = following_epoch(*latest);
    *latest
}
