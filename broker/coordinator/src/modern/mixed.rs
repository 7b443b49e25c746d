//! The members of the classic protocol in a group that has changed to the consumer protocol.
//!
//! A classic group changes when the first client of the consumer protocol joins, and changes back
//! when the last one has left. Each member keeps its id, its generation and its partitions.
//!
//! In between, the coordinator assigns the partitions of all members, and the generation of a classic
//! member is its epoch. Such a member is never the leader, and takes each step towards its target
//! with three requests:
//!
//! | request | effect |
//! | --- | --- |
//! | Heartbeat | It is refused if the member must give up a partition, or can get one. |
//! | JoinGroup | It releases the revoked partitions that it does not list, and gains free ones. |
//! | SyncGroup | It returns the assigned partitions. |

use super::Modern;
use super::keys::Key;
use super::member::{ClassicClient, Member, contains};
use crate::classic::{Classic, Seat};
use crate::consumer::{self, PROTOCOL_TYPE};
use crate::heartbeats::{Heartbeat, Lookup, Partitions, Topics};
use crate::messages::{Blob, Description, Error, Join, Kind, Reply, Sender};

impl Modern {
    /// The group that continues a classic one. Returns `None` if two members have one partition.
    pub(crate) fn with_seats(seats: Vec<Seat>, now_ms: i64) -> Option<Self> {
        let mut group = Self { is_stale: true, ..Self::new(Kind::Consumer) };
        let mut taken = Partitions::new();
        for (name, numbers) in seats.iter().flat_map(|seat| &seat.partitions) {
            let all = taken.entry(name.clone()).or_default();
            numbers.iter().all(|number| all.insert(*number)).then_some(())?;
        }

        for Seat { id, profile, generation, partitions } in seats {
            let consumer::Subscription { names, mut owned, .. } =
                consumer::subscription(PROTOCOL_TYPE, &profile)?;
            // A cooperative member reads what it has lost until it joins again.
            for (name, numbers) in &mut owned {
                numbers.retain(|number| !contains(&taken, name, *number));
                taken.entry(name.clone()).or_default().extend(&*numbers);
            }

            let subscription = group.subscriptions.assume(names, &mut group.unsaved);
            let mut member =
                Member::of_classic(profile, subscription, generation, partitions, owned);
            member.resume(&mut group.taken, now_ms);
            group.epoch = group.epoch.max(generation);
            group.touch(&id);
            group.members.insert(id, member);
        }
        Some(group)
    }

    /// The classic group that continues this one, if it has only classic members.
    pub(crate) fn to_classic(&self, name: &str, now_ms: i64) -> Option<Classic> {
        let is_due = !self.is_empty() && self.members.values().all(|it| it.classic.is_some());
        is_due.then(|| Classic::with_seats(name, self.epoch, self.seats(), now_ms))
    }

    /// The keys of all parts that may be stored.
    pub(crate) fn part_keys(&self) -> Vec<String> {
        let members = self.members.keys().cloned().map(Key::Member);
        let mut keys = self.unsaved.clone();
        keys.extend(members.chain(self.subscriptions.keys()));
        keys.iter().map(Key::text).collect()
    }

    pub(crate) fn join(&mut self, name: &str, join: &Join, now_ms: i64) -> Result<Reply, Error> {
        let profile = &join.profile;
        let wanted = consumer::subscription(&join.protocol_type, profile);
        let wanted = wanted.ok_or(Error::InconsistentProtocol)?;
        let id = if join.member.is_empty() { &join.new_id } else { &join.member };
        let mut request = Heartbeat {
            member: id.clone(),
            epoch: Heartbeat::JOIN,
            instance: profile.instance.clone(),
            rebalance_ms: Some(profile.rebalance_ms),
            names: Some(wanted.names),
            client: profile.client.clone(),
            host: profile.host.clone(),
            found: join.found.clone(),
            ..Heartbeat::default()
        };

        // An id that the group does not have was offered to a new member, unless that has partitions.
        let is_offered = !self.members.contains_key(id)
            && profile.instance.is_none()
            && wanted.owned.values().all(|numbers| numbers.is_empty());
        if !join.member.is_empty() && !is_offered {
            self.classic_member(id, profile.instance.as_ref())?;
        }
        let old_id = self.identify(&request, true)?;

        // The classic members must be able to continue as a classic group.
        let mut others = self.seats();
        others.retain(|seat| Some(&seat.id) != old_id.as_ref());
        Classic::with_seats(name, self.epoch, others, now_ms).admit_new(join, id)?;
        if join.member.is_empty() && join.confirms_id && profile.instance.is_none() {
            return Err(Error::MemberIdRequired(id.clone()));
        }

        let old = old_id.as_ref().map(|old_id| self.members[old_id].subscription);
        let subscription = match self.subscribe(&request, old, now_ms)? {
            Ok(subscription) => subscription,
            Err(lookup) => return Ok(Reply::Lookup(lookup)),
        };
        let client = ClassicClient { profile: profile.clone(), withheld: None };
        self.enter(&request, old_id, subscription, Some(client), now_ms);
        if self.is_stale {
            self.assign(now_ms);
        }

        // The proxy withholds unreachable partitions from the assignment, as in a classic group.
        request.owned = Some(self.members[id].with_ids(&wanted.owned));
        request.reachable = self.reconcile(&request, now_ms).offered;
        self.reconcile(&request, now_ms);

        let epoch = super::next_epoch(&mut self.epoch);
        self.members.get_mut(id).expect("the member has entered").arrive(epoch);
        self.touch(id);
        Ok(Reply::Joined { member: id.clone(), group: description(name, wanted.assignor, epoch) })
    }

    pub(crate) fn sync(
        &mut self,
        name: &str,
        sender: &Sender,
        now_ms: i64,
    ) -> Result<Reply, Error> {
        let (member, client) = self.renew_session(sender, now_ms)?;
        let assignor = client.profile.protocols.first().map_or("", |(name, _)| name);
        let group = description(name, assignor, sender.generation);
        Ok(Reply::Synced { assignment: assignment(member), group })
    }

    /// `found` is the answer to the lookup that the same heartbeat has got before.
    pub(crate) fn classic_heartbeat(
        &mut self,
        sender: &Sender,
        found: Option<&Topics>,
        now_ms: i64,
    ) -> Result<Reply, Error> {
        let (member, client) = self.renew_session(sender, now_ms)?;
        let subscription = member.subscription;
        let lacks_partitions = client.withheld.is_some();

        let request = Heartbeat { found: found.cloned(), ..heartbeat_of(sender) };
        let subscribed: Result<u32, Lookup> =
            self.subscribe(&request, Some(subscription), now_ms)?;
        match subscribed {
            Err(lookup) => Ok(Reply::Lookup(lookup)),
            Ok(_) if self.must_join(sender, now_ms) || lacks_partitions => {
                Err(Error::RebalanceInProgress)
            }
            Ok(_) => Ok(Reply::Done),
        }
    }

    pub(crate) fn withhold(
        &mut self,
        sender: &Sender,
        digest: u64,
        now_ms: i64,
    ) -> Result<Reply, Error> {
        self.renew_session(sender, now_ms)?;
        let client = self.members.get_mut(&sender.member).and_then(|it| it.classic.as_mut());
        client.ok_or(Error::UnknownMember)?.withheld = Some(digest);
        self.touch(&sender.member);
        Ok(Reply::Done)
    }

    pub(crate) fn withheld(&mut self, sender: &Sender, now_ms: i64) -> Result<Reply, Error> {
        let (member, client) = self.renew_session(sender, now_ms)?;
        let assignment = assignment(member);
        let digest = client.withheld.filter(|_| !self.must_join(sender, now_ms));
        Ok(Reply::Withheld { assignment, digest: digest.ok_or(Error::RebalanceInProgress)? })
    }

    /// Whether a member has a step to take. A revocation, and with it its timeout, begins here.
    fn must_join(&mut self, sender: &Sender, now_ms: i64) -> bool {
        self.assign_if_due(now_ms);
        // An outdated target could take all partitions from a member whose topics were unknown.
        !self.is_stale && !self.reconcile(&heartbeat_of(sender), now_ms).offered.is_empty()
            || self.members[&sender.member].is_revoking()
    }

    fn renew_session(
        &mut self,
        sender: &Sender,
        now_ms: i64,
    ) -> Result<(&Member, &ClassicClient), Error> {
        let member = self.classic_member(&sender.member, sender.instance.as_ref())?;
        if sender.generation != member.epoch || sender.generation == Heartbeat::JOIN {
            return Err(Error::IllegalGeneration);
        }
        member.admit_heartbeat(&heartbeat_of(sender), now_ms)?;
        Ok((member, member.classic.as_ref().ok_or(Error::UnknownMember)?))
    }

    fn classic_member(
        &mut self,
        id: &str,
        instance: Option<&String>,
    ) -> Result<&mut Member, Error> {
        let known = Heartbeat {
            member: id.to_owned(),
            epoch: self.epoch.max(1),
            instance: instance.cloned(),
            ..Heartbeat::default()
        };
        self.identify(&known, true)?;
        let member = self.members.get_mut(id).filter(|member| member.classic.is_some());
        member.ok_or(Error::UnknownMember)
    }

    fn seats(&self) -> Vec<Seat> {
        let seat = |(id, member): (&String, &Member)| {
            Some(Seat {
                id: id.clone(),
                profile: member.classic.as_ref()?.profile.clone(),
                generation: member.epoch,
                partitions: member.partitions(true),
            })
        };
        self.members.iter().filter_map(seat).collect()
    }
}

fn heartbeat_of(sender: &Sender) -> Heartbeat {
    Heartbeat { member: sender.member.clone(), epoch: sender.generation, ..Heartbeat::default() }
}

fn assignment(member: &Member) -> Blob {
    Blob(consumer::assignment(&member.partitions(false)))
}

/// The group as one classic member sees it.
fn description(name: &str, assignor: &str, generation: i32) -> Description {
    Description {
        name: name.to_owned(),
        generation,
        protocol_type: PROTOCOL_TYPE.to_owned(),
        protocol: assignor.to_owned(),
        ..Description::default()
    }
}
