//! The members, generations and assignments of a group in the classic protocol.
//!
//! # States
//!
//! | state | the group waits for | next state |
//! | --- | --- | --- |
//! | `Empty` | a member | `PreparingRebalance` |
//! | `PreparingRebalance` | all members to join, or the timeout | `CompletingRebalance` |
//! | `CompletingRebalance` | the leader's assignment | `Stable` |
//! | `Stable` | a change of its members or their subscriptions | `PreparingRebalance` |
//!
//! A change of the members also restarts a rebalance that is completing. A group that loses its
//! last member is `Empty`. The generation advances when `CompletingRebalance` begins.
//!
//! # Invariant
//!
//! A group with members accepts a commit only from a member of its current generation, or
//! from a transaction that names no member. After a change from the consumer protocol, each member
//! has a generation of its own until the first rebalance. An assignment is stored before a member receives it.
//!
//! # After a crash
//!
//! The new coordinator restores the stored group, and gives each member a full session timeout.
//! The members of a stable group continue. A group that was stored during a rebalance prepares
//! that rebalance again.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use serde::{Deserialize, Serialize};

use crate::consumer;
use crate::heartbeats::Partitions;
use crate::messages::{
    Blob, Description, Error, Join, MEMBERS_MAX, MemberDescription, Profile, Reply, Sender, State,
    encode,
};

/// The session timeouts that Kafka allows by default.
const SESSION_MS: RangeInclusive<i32> = 6000..=1_800_000;
/// An empty group waits this long after each new member, so that members which start together need
/// one rebalance.
const FIRST_DELAY_MS: i64 = 1000;
const PROTOCOLS_MAX: usize = 32;
/// The limit for the JSON of all members. The stored group is one message.
const BYTES_MAX: usize = 4_000_000;

/// Its JSON is the stored form, so the names of the fields must not change.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Classic {
    pub(crate) name: String,
    state: State,
    generation: i32,
    protocol_type: String,
    protocol: String,
    leader: String,
    members: BTreeMap<String, Member>,
    #[serde(skip)]
    pub(crate) is_unsaved: bool,
    /// A waiting request may get another reply.
    #[serde(skip)]
    pub(crate) has_changed: bool,
    /// The ids that new members have been told to join with, and the times at which they expire.
    #[serde(skip)]
    offered: BTreeMap<String, i64>,
    /// The earliest and the latest end of the current phase of a rebalance.
    #[serde(skip)]
    not_before_ms: i64,
    #[serde(skip)]
    deadline_ms: i64,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct Member {
    profile: Profile,
    assignment: Blob,
    /// The digest of [`crate::Request::Withhold`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    withheld: Option<u64>,
    /// It replaces the generation of the group; see [`Seat::generation`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    generation: Option<i32>,
    #[serde(skip)]
    last_seen_ms: i64,
    /// It has joined the rebalance that is being prepared.
    #[serde(skip)]
    has_joined: bool,
    /// The stored size without the assignment.
    #[serde(skip)]
    bytes: usize,
}

/// A classic member as its group changes the protocol.
pub(crate) struct Seat {
    pub(crate) id: String,
    pub(crate) profile: Profile,
    /// The generation that the client sends.
    pub(crate) generation: i32,
    /// The partitions that the client may be reading.
    pub(crate) partitions: Partitions,
}

fn stored_bytes(id: &str, profile: &Profile) -> usize {
    encode(&(id, profile)).len() + 32
}

fn base64_bytes(blob: &Blob) -> usize {
    blob.0.len().div_ceil(3) * 4
}

fn metadata<'p>(profile: &'p Profile, protocol: &str) -> Option<&'p Blob> {
    profile.protocols.iter().find(|(name, _)| name == protocol).map(|(_, blob)| blob)
}

impl Classic {
    /// Continues a stored group. Each member gets a full session timeout.
    pub(crate) fn resume(&mut self, now_ms: i64) {
        for (id, member) in &mut self.members {
            member.last_seen_ms = now_ms;
            member.bytes = stored_bytes(id, &member.profile);
        }

        if !matches!(self.state, State::Empty | State::Stable) {
            self.enter(State::PreparingRebalance, now_ms);
        }
    }

    /// A group of consumers that must all join again.
    pub(crate) fn with_seats(name: &str, generation: i32, seats: Vec<Seat>, now_ms: i64) -> Self {
        let member = |Seat { id, profile, generation, partitions }| {
            let assignment = Blob(consumer::assignment(&partitions));
            (id, Member { profile, assignment, generation: Some(generation), ..Member::default() })
        };
        let mut group = Self {
            name: name.to_owned(),
            generation,
            protocol_type: consumer::PROTOCOL_TYPE.to_owned(),
            members: seats.into_iter().map(member).collect(),
            is_unsaved: true,
            ..Self::default()
        };

        group.resume(now_ms);
        group.rebalance(now_ms);
        group
    }

    /// The members, unless the coordinator cannot assign their partitions. That holds for other
    /// clients than consumers, and for assignors with their own data, as that of Kafka Streams.
    pub(crate) fn seats(&self) -> Option<Vec<Seat>> {
        let seat = |(id, Member { profile, assignment, generation, .. }): (&String, &Member)| {
            consumer::subscription(&self.protocol_type, profile)?;
            let is_plain = assignment.0.is_empty()
                || consumer::is_divisible(&self.protocol_type, &self.protocol, &assignment.0);
            is_plain.then(|| Seat {
                id: id.clone(),
                profile: profile.clone(),
                generation: generation.unwrap_or(self.generation),
                partitions: consumer::assigned(&assignment.0),
            })
        };
        self.members.iter().map(seat).collect()
    }

    /// Checks the join of a member that the group does not have against its limits and members.
    pub(crate) fn admit_new(&self, join: &Join, id: &str) -> Result<(), Error> {
        self.admit(join, id, stored_bytes(id, &join.profile))
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    pub(crate) fn heartbeat(&mut self, sender: &Sender, now_ms: i64) -> Result<Reply, Error> {
        self.renew_session(sender, State::PreparingRebalance, now_ms)?;
        match self.member(&sender.member, None)?.withheld {
            None => Ok(Reply::Done),
            Some(_) => Err(Error::RebalanceInProgress),
        }
    }

    pub(crate) fn withhold(
        &mut self,
        sender: &Sender,
        digest: u64,
        now_ms: i64,
    ) -> Result<Reply, Error> {
        // A rebalance may have begun since the member's sync, which its next heartbeat reports.
        self.renew_session(sender, State::Empty, now_ms)?;
        self.member(&sender.member, None)?.withheld = Some(digest);
        self.is_unsaved = true;
        Ok(Reply::Done)
    }

    pub(crate) fn withheld(&mut self, sender: &Sender, now_ms: i64) -> Result<Reply, Error> {
        self.renew_session(sender, State::PreparingRebalance, now_ms)?;
        let member = self.member(&sender.member, None)?;
        let digest = member.withheld.ok_or(Error::RebalanceInProgress)?;
        Ok(Reply::Withheld { assignment: member.assignment.clone(), digest })
    }

    pub(crate) fn admit_commit(&mut self, sender: &Sender, now_ms: i64) -> Result<(), Error> {
        // Tools, and consumers that assign partitions themselves, have no generation.
        if sender.generation < 0 && self.is_empty() {
            return Ok(());
        }
        self.renew_session(sender, State::CompletingRebalance, now_ms)
    }

    /// A producer cannot wait for a rebalance.
    pub(crate) fn admit_transaction(&mut self, sender: &Sender, now_ms: i64) -> Result<(), Error> {
        self.renew_session(sender, State::Empty, now_ms)
    }

    /// Removes silent members, and ends a phase of a rebalance that is due.
    pub(crate) fn tick(&mut self, now_ms: i64) {
        self.offered.retain(|_, expiry_ms| now_ms < *expiry_ms);

        let count = self.members.len();
        let is_late = now_ms >= self.deadline_ms;
        self.members.retain(|id, member| {
            let is_awaited = match self.state {
                // A static member keeps its place until its session ends.
                State::PreparingRebalance => {
                    !member.has_joined && member.profile.instance.is_none()
                }
                State::CompletingRebalance => *id == self.leader,
                State::Empty | State::Stable => false,
            };
            let is_alive = now_ms - member.last_seen_ms < i64::from(member.profile.session_ms);
            is_alive && !(is_late && is_awaited)
        });

        if self.members.len() < count {
            self.rebalance(now_ms);
        }
        self.complete_join(now_ms);
    }

    /// Removes all members.
    pub(crate) fn evict(&mut self, now_ms: i64) {
        if !std::mem::take(&mut self.members).is_empty() {
            self.rebalance(now_ms);
        }
    }

    pub(crate) fn describe(&self, with_members: bool) -> Description {
        let member = |(id, Member { profile, assignment, .. }): (&String, &Member)| {
            let preferred = profile.protocols.first().map(|(_, blob)| blob);
            MemberDescription {
                id: id.clone(),
                instance: profile.instance.clone(),
                client: profile.client.clone(),
                host: profile.host.clone(),
                metadata: metadata(profile, &self.protocol)
                    .or(preferred)
                    .cloned()
                    .unwrap_or_default(),
                assignment: assignment.clone(),
                modern: None,
            }
        };

        Description {
            name: self.name.clone(),
            state: self.state,
            generation: self.generation,
            protocol_type: self.protocol_type.clone(),
            protocol: self.protocol.clone(),
            leader: self.leader.clone(),
            members: self.members.iter().take_while(|_| with_members).map(member).collect(),
            ..Description::default()
        }
    }

    pub(crate) fn join(&mut self, join: &Join, now_ms: i64) -> Result<Reply, Error> {
        let profile = &join.profile;
        let is_new = join.member.is_empty();
        let id = if is_new { &join.new_id } else { &join.member };
        if !is_new && (profile.instance.is_some() || self.offered.remove(id).is_none()) {
            self.member(id, profile.instance.as_deref())?;
        }

        // A static member that has restarted takes the place of its earlier id.
        let replaced = self.holder(profile.instance.as_deref().filter(|_| is_new)).cloned();
        let old_id = replaced.as_ref().unwrap_or(id);
        let bytes = stored_bytes(id, profile);
        let old = self.members.get(old_id).map(|member| &member.profile);
        if is_new || old != Some(profile) || join.protocol_type != self.protocol_type {
            self.admit(join, old_id, bytes)?;
        }

        if is_new && join.confirms_id && profile.instance.is_none() {
            self.offered.insert(id.clone(), now_ms + i64::from(profile.session_ms));
            return Err(Error::MemberIdRequired(id.clone()));
        }

        let continues = old.is_some_and(|old| self.continues(join, old));
        if old.is_none() && (self.is_empty() || now_ms < self.not_before_ms) {
            self.not_before_ms = now_ms + FIRST_DELAY_MS;
        }
        let old = self.members.remove(old_id).unwrap_or_default();
        let member =
            Member { profile: profile.clone(), withheld: None, last_seen_ms: now_ms, bytes, ..old };
        self.members.insert(id.clone(), member);
        self.protocol_type.clone_from(&join.protocol_type);

        if !continues {
            self.rebalance(now_ms);
            self.member(id, None)?.has_joined = true;
            self.complete_join(now_ms);
        }

        // The reply still names a replaced leader, so that the member computes no assignment that
        // would be ignored.
        let reply = match self.state {
            State::PreparingRebalance => {
                Reply::Waiting { member: id.clone(), generation: self.generation }
            }
            _ => Reply::Joined { member: id.clone(), group: self.describe(self.leader == *id) },
        };

        if let Some(replaced) = replaced {
            self.is_unsaved = true;
            self.has_changed = true;
            if self.leader == replaced {
                self.leader.clone_from(id);
            }
        }
        Ok(reply)
    }

    /// Checks a join against the limits, and against all members but `old_id`.
    fn admit(
        &self,
        Join { profile, protocol_type, .. }: &Join,
        old_id: &str,
        bytes: usize,
    ) -> Result<(), Error> {
        if !SESSION_MS.contains(&profile.session_ms) {
            return Err(Error::InvalidSessionTimeout);
        }

        let others =
            || self.members.iter().filter(|(id, _)| *id != old_id).map(|(_, member)| member);
        let is_shared =
            |name: &str| others().all(|member| metadata(&member.profile, name).is_some());
        if protocol_type.is_empty()
            || !self.is_empty() && *protocol_type != self.protocol_type
            || profile.protocols.len() > PROTOCOLS_MAX
            || !profile.protocols.iter().any(|(name, _)| is_shared(name))
        {
            return Err(Error::InconsistentProtocol);
        }

        let assigned = self.members.values().map(|member| base64_bytes(&member.assignment));
        let total: usize = others().map(|member| member.bytes).chain(assigned).sum();
        if others().count() + self.offered.len() >= MEMBERS_MAX || total + bytes > BYTES_MAX {
            return Err(Error::GroupTooLarge);
        }
        Ok(())
    }

    /// Whether the join of a known member is answered with the current generation.
    fn continues(&self, join: &Join, old: &Profile) -> bool {
        if join.member.is_empty() {
            // The metadata of a restarted consumer differs anyway, because it no longer lists owned
            // partitions.
            let is_consumer = self.protocol_type == consumer::PROTOCOL_TYPE;
            let topics = |profile| {
                metadata(profile, &self.protocol)
                    .map(|blob| consumer::topics(&blob.0).filter(|_| is_consumer))
            };
            return self.state == State::Stable && topics(old) == topics(&join.profile);
        }

        let has_waited = join.waited_in.is_some_and(|generation| generation < self.generation);
        old.protocols == join.profile.protocols
            && match self.state {
                State::CompletingRebalance => true,
                // The leader joins again when it sees new partitions.
                State::Stable => has_waited || join.member != self.leader,
                State::Empty | State::PreparingRebalance => false,
            }
    }

    pub(crate) fn sync(
        &mut self,
        sender: &Sender,
        assignments: &[(String, Blob)],
        now_ms: i64,
    ) -> Result<Reply, Error> {
        self.renew_session(sender, State::PreparingRebalance, now_ms)?;
        if self.state == State::CompletingRebalance {
            if sender.member != self.leader {
                return Ok(Reply::Waiting {
                    member: sender.member.clone(),
                    generation: self.generation,
                });
            }

            let assigned = assignments.iter().map(|(_, blob)| base64_bytes(blob));
            let total: usize =
                self.members.values().map(|member| member.bytes).chain(assigned).sum();
            if total > BYTES_MAX {
                return Err(Error::GroupTooLarge);
            }

            let mut assignments: BTreeMap<_, _> = assignments.iter().cloned().collect();
            for (id, member) in &mut self.members {
                member.assignment = assignments.remove(id).unwrap_or_default();
            }
            self.enter(State::Stable, now_ms);
        }

        let assignment = self.member(&sender.member, None)?.assignment.clone();
        Ok(Reply::Synced { assignment, group: self.describe(false) })
    }

    pub(crate) fn leave(&mut self, senders: &[Sender], now_ms: i64) -> Vec<Result<(), Error>> {
        let count = self.members.len();
        let holder =
            |(id, member): (&String, &Member)| Some((member.profile.instance.clone()?, id.clone()));
        let holders: BTreeMap<_, _> = self.members.iter().filter_map(holder).collect();
        let leave = |Sender { member, instance, .. }: &Sender| {
            let id = instance
                .as_ref()
                .map_or(Some(member), |instance| holders.get(instance))
                .ok_or(Error::UnknownMember)?;
            // A tool names only the instance.
            if id != member && !member.is_empty() {
                return Err(Error::FencedInstance);
            }
            let was_known = self.members.remove(id).is_some() || self.offered.remove(id).is_some();
            was_known.then_some(()).ok_or(Error::UnknownMember)
        };

        let results = senders.iter().map(leave).collect();
        if self.members.len() < count {
            self.rebalance(now_ms);
            self.complete_join(now_ms);
        }
        results
    }

    /// Renews the session of a member of the current generation. The request is refused in the
    /// state `refused_in`.
    fn renew_session(
        &mut self,
        sender: &Sender,
        refused_in: State,
        now_ms: i64,
    ) -> Result<(), Error> {
        let generation = self.generation;
        let member = self.member(&sender.member, sender.instance.as_deref())?;
        if sender.generation != member.generation.unwrap_or(generation) {
            return Err(Error::IllegalGeneration);
        }
        member.last_seen_ms = now_ms;
        if self.state == refused_in { Err(Error::RebalanceInProgress) } else { Ok(()) }
    }

    fn member(&mut self, id: &str, instance: Option<&str>) -> Result<&mut Member, Error> {
        let own = self.members.get(id).and_then(|member| member.profile.instance.as_deref());
        if instance.is_some() && own != instance {
            return Err(self
                .holder(instance)
                .map_or(Error::UnknownMember, |_| Error::FencedInstance));
        }
        self.members.get_mut(id).ok_or(Error::UnknownMember)
    }

    /// The id of the member that has an instance id.
    fn holder(&self, instance: Option<&str>) -> Option<&String> {
        let instance = Some(instance?);
        let mut members = self.members.iter();
        members.find(|(_, member)| member.profile.instance.as_deref() == instance).map(|(id, _)| id)
    }

    fn rebalance(&mut self, now_ms: i64) {
        if self.is_empty() {
            self.protocol = String::new();
            self.leader = String::new();
            self.enter(State::Empty, now_ms);
        } else if self.state != State::PreparingRebalance {
            self.enter(State::PreparingRebalance, now_ms);
        }
    }

    /// Begins the next generation if no member is awaited any longer.
    fn complete_join(&mut self, now_ms: i64) {
        let is_late = now_ms >= self.deadline_ms;
        let is_ready =
            |member: &Member| member.has_joined || is_late && member.profile.instance.is_some();
        if self.state != State::PreparingRebalance
            || now_ms < self.not_before_ms && !is_late
            || !self.members.values().all(is_ready)
        {
            return;
        }

        // The leader stays if it has joined.
        let joined = self.members.iter().filter(|(_, member)| member.has_joined);
        let Some((id, leader)) = joined.min_by_key(|(id, _)| **id != self.leader) else { return };
        self.protocol = self.elect_protocol(&leader.profile);
        self.leader = id.clone();

        self.generation = self.generation.checked_add(1).unwrap_or(1);
        self.members.values_mut().for_each(|member| member.generation = None);
        self.enter(State::CompletingRebalance, now_ms);
    }

    /// Each member votes for its first protocol among those that all members have. The leader's
    /// order breaks a tie.
    fn elect_protocol(&self, leader: &Profile) -> String {
        let profiles = || self.members.values().map(|member| &member.profile);
        let mut shared: Vec<&String> = leader.protocols.iter().map(|(name, _)| name).collect();
        shared.retain(|name| profiles().all(|profile| metadata(profile, name).is_some()));

        let votes: Vec<&String> = profiles()
            .filter_map(|profile| profile.protocols.iter().find(|(name, _)| shared.contains(&name)))
            .map(|(name, _)| name)
            .collect();
        let count = |name: &&String| votes.iter().filter(|vote| *vote == name).count();
        shared.into_iter().rev().max_by_key(count).cloned().unwrap_or_default()
    }

    fn enter(&mut self, state: State, now_ms: i64) {
        let timeout_ms = self.members.values().map(|member| member.profile.rebalance_ms).max();
        self.deadline_ms = now_ms + i64::from(timeout_ms.unwrap_or(0));
        for member in self.members.values_mut() {
            member.has_joined = false;
        }

        self.is_unsaved |= matches!(state, State::Empty | State::Stable);
        self.state = state;
        self.has_changed = true;
    }
}
