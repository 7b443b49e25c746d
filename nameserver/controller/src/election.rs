//! Master election. Pure: it uses the controllers' replicated state and the liveness of brokers.
//!
//! # States
//!
//! The controllers agree on each [`Group`] through Raft. A group is in one of these states:
//!
//! | state | condition | how it ends |
//! | --- | --- | --- |
//! | new | epoch 0 | the first replica that asks becomes the master |
//! | led | it has a master | the master is gone or leaves, or an operator names another |
//! | no master | no candidate is alive | a member of the in-sync set returns |
//! | recovering | every live member has restarted | [`crate::recovery`] compares the logs |
//!
//! Every election increases the group's epoch, and so does the loss of a master without a
//! successor. Every change of the in-sync set increases the in-sync epoch. A [`Change`] of the
//! master or the set names both epochs, and is refused if either has changed since it was decided.
//!
//! # Invariant
//!
//! An epoch has at most one master, and that master has every safe message. The master's side is
//! `replication::replica_set`: a message is safe only when all members of the in-sync set have it,
//! and only a member is elected. A deposed master can make no further message safe, because it
//! needs the acknowledgement of its successor, and the controllers refuse its changes of the set.
//!
//! An election gives up this promise only if it is unclean, or if a recovery ends by its timeout or
//! by an operator's choice before all replicas have reported. With `allAckInSyncStateSet=false`, a
//! sender can be answered before its message is safe.
//!
//! # After a crash
//!
//! - A restarted broker is a new incarnation, so it does not continue as the master of its old
//!   epoch. Its log is unverified until it has caught up with a master, because it may have lost an
//!   end that was not flushed.
//! - A follower finds the last position that it shares with the new master by their epochs, and
//!   truncates its log there (`replication::history`).
//! - A restarted controller has the groups from its Raft log, but no heartbeats. It waits for
//!   [`crate::liveness::TIMEOUT_MS`] before it takes a master that it has not heard for gone.
//! - A controller that resumes after a pause has outdated heartbeats. It replaces no master until the
//!   brokers have had time to send new ones ([`crate::liveness::Liveness::tick`]).

use std::collections::BTreeSet;

use crate::groups::{BrokerId, Change, Elected, Group};
use crate::liveness::Heartbeat;

/// The reason for an election.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Goal {
    /// The master is gone, or is suspected to be.
    Anybody,
    /// This replica asks, because it knows of no master.
    Asked(BrokerId),
    /// An operator wants this one.
    Designated(BrokerId),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Choice {
    /// There is a master, and it stays.
    Stays(BrokerId),
    New(Elected),
    /// No candidate is alive.
    Nobody,
    /// Every living member may have lost data, and these replicas have not reported their logs.
    Awaits(BTreeSet<BrokerId>),
}

/// Chooses among the replicas that are alive: those in sync only, or others too if `unclean` is
/// allowed.
///
/// The longest log of the newest epoch wins; the priority decides between equals. A member whose
/// log is unverified is never chosen here: see [`crate::recovery`].
pub fn choose<'b>(
    group: &Group,
    alive: impl Fn(BrokerId) -> Option<&'b Heartbeat>,
    goal: Goal,
    unclean: bool,
) -> Choice {
    if group.epoch == 0
        && let Goal::Asked(id) | Goal::Designated(id) = goal
        && group.replicas.contains_key(&id)
    {
        let incarnation = alive(id).and_then(|beat| beat.incarnation);
        return Choice::New(Elected { id, in_sync: [id].into(), unclean: false, incarnation });
    }

    let is_designated = matches!(goal, Goal::Designated(_));
    let unclean =
        unclean && (is_designated || !group.in_sync.iter().any(|id| alive(*id).is_some()));
    // The first round is among the members. An unclean election has a second one among all
    // replicas.
    let all_replicas: BTreeSet<BrokerId> = group.replicas.keys().copied().collect();
    let rounds = [(&group.in_sync, false), (&all_replicas, true)];
    for (members, unclean) in rounds.into_iter().take(if unclean { 2 } else { 1 }) {
        let living: Vec<(BrokerId, &Heartbeat)> =
            members.iter().filter_map(|id| Some((*id, alive(*id)?))).collect();
        let is_master =
            |(id, beat): &(BrokerId, &Heartbeat)| group.is_master(*id, beat.incarnation);
        let mut candidates = living.clone();
        candidates.retain(|candidate @ (_, beat)| {
            !beat.unverified
                || is_master(candidate)
                || (unclean && beat.reported_in == Some(group.epoch))
        });
        // A broker that is shutting down is a candidate only if there is no other.
        if candidates.iter().any(|(_, beat)| !beat.leaves) {
            candidates.retain(|(_, beat)| !beat.leaves);
        }

        let chosen = match goal {
            Goal::Designated(wanted) => candidates.iter().find(|(id, _)| *id == wanted),
            Goal::Anybody | Goal::Asked(_) => candidates
                .iter()
                .find(|candidate| is_master(candidate))
                .or_else(|| best(group, &candidates)),
        };
        let Some(chosen @ (id, beat)) = chosen else { continue };

        if is_master(chosen) {
            return Choice::Stays(*id);
        }

        // The other members stay in the set; those that are unverified cannot be elected before
        // they have caught up. A stock master begins with itself alone.
        let stays = |(other, other_beat): &&(BrokerId, &Heartbeat)| {
            let keeps = beat.keeps_in_sync && other_beat.keeps_in_sync && !unclean;
            other == id || (keeps && (beat.leaves || !other_beat.leaves))
        };
        let in_sync = living.iter().filter(stays).map(|(id, _)| *id).collect();
        return Choice::New(Elected { id: *id, in_sync, unclean, incarnation: beat.incarnation });
    }

    match group.master {
        // If the designated replica cannot be elected, a living master stays.
        Some(master) if is_designated && alive(master).is_some() => Choice::Stays(master),
        _ => Choice::Nobody,
    }
}

/// The replica with the most complete log; among equals, the one with the lowest priority value,
/// then the lowest id. A log from another history comes after all others.
pub(crate) fn best<'a, 'b>(
    group: &Group,
    replicas: &'a [(BrokerId, &'b Heartbeat)],
) -> Option<&'a (BrokerId, &'b Heartbeat)> {
    replicas.iter().max_by_key(|(id, beat)| {
        (beat.is_placed(*id, group), beat.position(), -i64::from(beat.priority), -id)
    })
}

/// Removes members that are shutting down from the in-sync set, so that their master stops waiting
/// for them. The master's consent is not needed: until it learns of the change, it only waits for
/// more replicas than it must.
pub fn dismissal<'b>(
    name: &str,
    group: &Group,
    alive: impl Fn(BrokerId) -> Option<&'b Heartbeat>,
) -> Option<Change> {
    let master = group.master?;
    let stays = |id: &&BrokerId| **id == master || !alive(**id).is_some_and(|beat| beat.leaves);
    let in_sync: BTreeSet<BrokerId> = group.in_sync.iter().filter(stays).copied().collect();
    (in_sync != group.in_sync).then(|| Change::AlterInSync {
        group: name.to_owned(),
        master: Some(master),
        epoch: group.epoch,
        in_sync_epoch: group.in_sync_epoch,
        in_sync,
    })
}

/// The change on which the controllers must agree for this choice to take effect.
pub fn change(name: &str, group: &Group, choice: &Choice) -> Option<Change> {
    let master = match choice {
        Choice::Stays(_) => return None,
        Choice::Nobody | Choice::Awaits(_) if group.master.is_none() => return None,
        Choice::Nobody | Choice::Awaits(_) => None,
        Choice::New(elected) => Some(elected.clone()),
    };
    Some(Change::Elect {
        group: name.to_owned(),
        epoch: group.epoch,
        in_sync_epoch: group.in_sync_epoch,
        master,
    })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::groups::Replica;

    fn beat(epoch: i32, end: i64, priority: i32) -> Heartbeat {
        Heartbeat { epoch, end, priority, keeps_in_sync: true, ..Heartbeat::default() }
    }

    fn new(id: BrokerId, in_sync: &[BrokerId]) -> Choice {
        let in_sync = in_sync.iter().copied().collect();
        Choice::New(Elected { id, in_sync, unclean: false, incarnation: None })
    }

    fn group(master: Option<BrokerId>, in_sync: &[BrokerId]) -> Group {
        let replica = |id| (id, Replica { address: String::new(), check_code: String::new() });
        Group {
            replicas: (1..=4).map(replica).collect(),
            master,
            epoch: 5,
            in_sync: in_sync.iter().copied().collect(),
            ..Group::default()
        }
    }

    #[test]
    fn only_the_living_who_are_in_sync_are_chosen_by_epoch_length_and_priority() {
        let all = [(1, beat(5, 9, 0)), (2, beat(5, 9, 1)), (3, beat(5, 9, 0)), (4, beat(9, 99, 0))];
        let cases: [(&[usize], Goal, Choice); 8] = [
            (&[0, 1, 2, 3], Goal::Anybody, Choice::Stays(1)),
            (&[1, 2, 3], Goal::Anybody, new(3, &[2, 3])),
            (&[1, 3], Goal::Asked(4), new(2, &[2])),
            (&[3], Goal::Anybody, Choice::Nobody),
            (&[3], Goal::Designated(4), Choice::Nobody),
            (&[0, 1, 2], Goal::Designated(2), new(2, &[1, 2, 3])),
            (&[0, 1, 2], Goal::Designated(1), Choice::Stays(1)),
            (&[0, 2], Goal::Designated(2), Choice::Stays(1)),
        ];
        for (living, wish, expected) in cases {
            let living: BTreeMap<_, _> = living.iter().map(|at| all[*at].clone()).collect();
            let chosen = choose(&group(Some(1), &[1, 2, 3]), |id| living.get(&id), wish, false);
            assert_eq!(chosen, expected, "{wish:?} among {living:?}");
        }
    }

    #[test]
    fn whoever_is_about_to_end_is_replaced_and_waited_for_no_longer() {
        let leaves = |id, end| (id, Heartbeat { leaves: true, ..beat(5, end, 0) });
        let stays = |id, end| (id, beat(5, end, 0));
        type Case = (Vec<(BrokerId, Heartbeat)>, Choice, Option<&'static [BrokerId]>);
        let cases: [Case; 4] = [
            (vec![leaves(1, 9), stays(2, 8), stays(3, 9)], new(3, &[2, 3]), None),
            (vec![leaves(1, 9), leaves(2, 9), stays(3, 8)], new(3, &[3]), Some(&[1, 3])),
            (vec![leaves(1, 9), leaves(2, 9)], Choice::Stays(1), Some(&[1, 3])),
            (vec![stays(1, 9), stays(2, 9), leaves(3, 9)], Choice::Stays(1), Some(&[1, 2])),
        ];
        for (living, expected, stay) in cases {
            let living: BTreeMap<_, _> = living.into_iter().collect();
            let group = group(Some(1), &[1, 2, 3]);
            let alive = |id: BrokerId| living.get(&id);
            assert_eq!(choose(&group, alive, Goal::Anybody, true), expected, "{living:?}");
            let left = match dismissal("g", &group, alive) {
                Some(Change::AlterInSync { in_sync, .. }) => Some(in_sync),
                _ => None,
            };
            assert_eq!(left, stay.map(|ids| ids.iter().copied().collect()), "{living:?}");
        }
    }

    #[test]
    fn a_member_that_kept_running_wins_over_one_that_restarted() {
        let restarted = Heartbeat { unverified: true, ..beat(5, 100, 0) };
        let group = group(Some(1), &[1, 2, 3]);
        let living = BTreeMap::from([(2, restarted.clone()), (3, beat(5, 50, 0))]);
        assert_eq!(choose(&group, |id| living.get(&id), Goal::Anybody, false), new(3, &[2, 3]));
        let leaving = Heartbeat { leaves: true, ..beat(5, 100, 0) };
        let living = BTreeMap::from([(1, leaving), (2, restarted)]);
        for wish in [Goal::Anybody, Goal::Designated(2)] {
            assert_eq!(choose(&group, |id| living.get(&id), wish, false), Choice::Stays(1));
        }
    }

    #[test]
    fn only_the_elected_process_stays_master() {
        let group = Group { master_incarnation: Some(7), ..group(Some(1), &[1, 2, 3]) };
        for (incarnation, expected) in [(7, Choice::Stays(1)), (8, Choice::Nobody)] {
            let run =
                Heartbeat { unverified: true, incarnation: Some(incarnation), ..beat(5, 9, 0) };
            let alive = |id| (id == 1).then_some(&run);
            assert_eq!(choose(&group, alive, Goal::Anybody, false), expected);
        }
    }

    #[test]
    fn a_longer_log_of_an_older_epoch_loses() {
        let living = BTreeMap::from([(2, beat(4, 100, 0)), (3, beat(5, 50, 0))]);
        let chosen =
            choose(&group(Some(1), &[1, 2, 3]), |id| living.get(&id), Goal::Anybody, false);
        assert!(matches!(chosen, Choice::New(Elected { id: 3, .. })));
    }

    #[test]
    fn a_stock_master_begins_alone_and_an_unclean_one_only_where_it_is_allowed() {
        let stock = Heartbeat { keeps_in_sync: false, ..beat(5, 9, 0) };
        let living = BTreeMap::from([(2, stock.clone()), (3, stock)]);
        let group = group(Some(1), &[1, 2, 3]);
        let chosen = choose(&group, |id| living.get(&id), Goal::Anybody, false);
        assert_eq!(chosen, new(2, &[2]));
        let living = BTreeMap::from([(4, beat(5, 9, 0))]);
        assert_eq!(choose(&group, |id| living.get(&id), Goal::Anybody, false), Choice::Nobody);
        let chosen = choose(&group, |id| living.get(&id), Goal::Anybody, true);
        let elected = Elected { id: 4, in_sync: [4].into(), unclean: true, incarnation: None };
        assert_eq!(chosen, Choice::New(elected));
    }
}
