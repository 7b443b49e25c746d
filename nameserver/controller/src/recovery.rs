//! Election of a master when every living member of the in-sync set has restarted, and so may have
//! lost the end of its log. Pure.
//!
//! No single log can be trusted then. The controller collects the positions of all replicas and
//! elects the most complete log. Replicas outside the in-sync set are included, because one that
//! left the set a moment before a power cut may hold messages that the members had not flushed.
//! Such a replica must be of the same history as a member.

use std::collections::BTreeSet;

use crate::election::{Choice, Goal, best};
use crate::groups::{BrokerId, Elected, Group};
use crate::liveness::{Heartbeat, Position};

/// Chooses after [`crate::election::choose`] has found no candidate.
///
/// `limit` gives a position that the log of an absent replica cannot exceed. With `is_timed_out`,
/// only replicas that are still starting are awaited. An operator's designation also ends the wait.
pub fn choose<'b>(
    group: &Group,
    alive: impl Fn(BrokerId) -> Option<&'b Heartbeat>,
    limit: impl Fn(BrokerId) -> Option<Position>,
    goal: Goal,
    is_timed_out: bool,
) -> Choice {
    let is_member = |id: &BrokerId| group.in_sync.contains(id);
    let members: Vec<&Heartbeat> = group.in_sync.iter().filter_map(|id| alive(*id)).collect();
    if members.is_empty() || members.iter().any(|beat| !beat.unverified) {
        return Choice::Nobody;
    }

    let reported: Vec<(BrokerId, &Heartbeat)> = (group.replicas.keys())
        .filter_map(|id| Some((*id, alive(*id).filter(|beat| is_final(group, beat))?)))
        .collect();
    let has_placed_member =
        reported.iter().any(|(id, beat)| is_member(id) && beat.is_placed(*id, group));
    let mut candidates = reported.clone();
    candidates
        .retain(|(id, beat)| is_member(id) || (has_placed_member && beat.is_placed(*id, group)));
    let longest = best(group, &candidates);

    let may_have_more = |id: &BrokerId| {
        let address = &group.replicas[id].address;
        // A newer id at the same address shows that the replica has lost its disk.
        let is_replaced = (group.replicas.range(id + 1..))
            .any(|(newer, replica)| replica.address == *address && alive(*newer).is_some());
        let is_behind =
            limit(*id).zip(longest).is_some_and(|(max, (_, beat))| max <= beat.position());
        let is_known_to_be_useless = alive(*id).is_none() && (is_replaced || is_behind);
        !is_known_to_be_useless && !reported.iter().any(|(other, _)| other == id)
    };
    let awaited: BTreeSet<BrokerId> =
        group.replicas.keys().copied().filter(may_have_more).collect();

    // A replica that has kept running may never report: a deposed master and its followers are not idle.
    let is_starting = |id: &BrokerId| alive(*id).is_some_and(|beat| beat.unverified);
    let chosen = match goal {
        Goal::Designated(wanted) => (reported.iter().find(|(id, _)| *id == wanted))
            .filter(|designated| is_member(&wanted) || Some(*designated) == longest),
        Goal::Anybody | Goal::Asked(_) => {
            longest.filter(|_| awaited.iter().all(|id| is_timed_out && !is_starting(id)))
        }
    };
    let Some((id, beat)) = chosen else { return Choice::Awaits(awaited) };

    // A member with another history may hold other messages, so it must prove its log to the master
    // first.
    let stays = |other: BrokerId, other_beat: &Heartbeat| {
        !other_beat.leaves && other_beat.is_placed(other, group) && beat.is_placed(*id, group)
    };
    let others =
        reported.iter().filter(|(other, other_beat)| is_member(other) && stays(*other, other_beat));
    Choice::New(Elected {
        id: *id,
        in_sync: others.map(|(other, _)| *other).chain([*id]).collect(),
        unclean: !is_member(id),
        incarnation: beat.incarnation,
    })
}

/// A member that provably has every acknowledged message, so that absent replicas need not be
/// awaited. `acknowledged` is the [position](crate::acknowledged) that its log must reach.
pub fn complete_member<'b>(
    group: &Group,
    alive: impl Fn(BrokerId) -> Option<&'b Heartbeat>,
    acknowledged: i64,
) -> Option<BrokerId> {
    // A member with a newer epoch than the controller's shows that the in-sync set is outdated.
    let is_ahead = |beat: &Heartbeat| beat.epoch > group.epoch;
    let is_set_outdated =
        |id: &BrokerId| alive(*id).is_some_and(|beat| is_ahead(beat) && beat.is_placed(*id, group));
    if group.replicas.keys().any(is_set_outdated) {
        return None;
    }

    let is_complete = |id: BrokerId, beat: &Heartbeat| {
        beat.intact
            && is_final(group, beat)
            && beat.is_placed(id, group)
            && beat.end >= acknowledged
    };
    group.in_sync.iter().copied().find(|id| alive(*id).is_some_and(|beat| is_complete(*id, beat)))
}

/// A position counts only when the replica knows that there is no master to copy from. Stock
/// brokers do not report that.
fn is_final(group: &Group, beat: &Heartbeat) -> bool {
    group.master.is_none() && (beat.reported_in == Some(group.epoch) || beat.incarnation.is_none())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::groups::Replica;

    const EPOCH: i32 = 6;

    fn restarted(end: i64) -> Heartbeat {
        let incarnation = Some(1);
        let reported_in = Some(EPOCH);
        Heartbeat {
            epoch: 5,
            end,
            unverified: true,
            incarnation,
            reported_in,
            ..Default::default()
        }
    }

    fn group(in_sync: &[BrokerId]) -> Group {
        let replica = |id| (id, Replica { address: format!("a{id}"), check_code: String::new() });
        let replicas = (1..=3).map(replica).collect();
        let in_sync = in_sync.iter().copied().collect();
        Group { replicas, epoch: EPOCH, in_sync, ..Group::default() }
    }

    fn living(ends: &[(BrokerId, i64)]) -> BTreeMap<BrokerId, Heartbeat> {
        ends.iter().map(|(id, end)| (*id, restarted(*end))).collect()
    }

    fn new(id: BrokerId, in_sync: &[BrokerId], unclean: bool) -> Choice {
        let in_sync = in_sync.iter().copied().collect();
        Choice::New(Elected { id, in_sync, unclean, incarnation: Some(1) })
    }

    fn awaits(ids: &[BrokerId]) -> Choice {
        Choice::Awaits(ids.iter().copied().collect())
    }

    #[test]
    fn the_longest_log_wins_once_all_have_reported_or_the_wait_is_ended() {
        use Goal::{Anybody, Designated};
        type Case = (&'static [BrokerId], &'static [(BrokerId, i64)], Goal, bool, Choice);
        let cases: [Case; 9] = [
            (&[1, 2, 3], &[(1, 70), (2, 80)], Anybody, false, awaits(&[3])),
            (&[1, 2, 3], &[(1, 70), (2, 80), (3, 99)], Anybody, false, new(3, &[1, 2, 3], false)),
            (&[1, 2, 3], &[(1, 70), (2, 80)], Anybody, true, new(2, &[1, 2], false)),
            (&[1, 2, 3], &[(1, 70), (2, 80)], Designated(1), false, new(1, &[1, 2], false)),
            (&[1, 2, 3], &[(1, 70), (2, 80)], Designated(3), false, awaits(&[3])),
            // The third left the set in a clean shutdown, and then the others lost power.
            (&[1, 2], &[(1, 70), (2, 80)], Anybody, false, awaits(&[3])),
            (&[1, 2], &[(1, 70), (2, 80), (3, 99)], Anybody, false, new(3, &[1, 2, 3], true)),
            (&[1, 2], &[(3, 99)], Anybody, true, Choice::Nobody),
            (&[1, 2], &[(1, 70), (3, 60)], Designated(3), false, awaits(&[2])),
        ];
        for (in_sync, ends, wish, is_timed_out, expected) in cases {
            let living = living(ends);
            let chosen =
                choose(&group(in_sync), |id| living.get(&id), |_| None, wish, is_timed_out);
            assert_eq!(chosen, expected, "{in_sync:?} {ends:?} {wish:?}");
        }
    }

    #[test]
    fn a_log_from_another_history_never_beats_a_member() {
        const FIXED: i32 = 31_000_000;
        type Case = (&'static [BrokerId], [(i32, i64); 3], Choice);
        let cases: [Case; 7] = [
            // The controller was restored, and has forgotten later elections.
            (&[1, 2], [(5, 70), (EPOCH + 3, 99), (5, 60)], new(2, &[1, 2], false)),
            (&[1], [(5, 70), (FIXED, 10), (0, 99)], new(1, &[1], false)),
            (&[1], [(5, 70), (EPOCH + 1, 99), (5, 60)], new(1, &[1], false)),
            (&[1, 2], [(5, 70), (FIXED, 99), (5, 60)], new(1, &[1], false)),
            // The only member has run with fixed roles, or has lost its epochs.
            (&[1], [(FIXED, 70), (5, 60), (FIXED, 99)], new(1, &[1], false)),
            (&[1], [(0, 70), (5, 60), (5, 99)], new(1, &[1], false)),
            // An empty log is a part of every history.
            (&[1], [(0, 0), (5, 60), (FIXED, 99)], new(2, &[1, 2], true)),
        ];
        for (in_sync, logs, expected) in cases {
            let beats = logs.map(|(epoch, end)| Heartbeat { epoch, ..restarted(end) });
            let alive = |id: BrokerId| beats.get(id as usize - 1);
            let chosen = choose(&group(in_sync), alive, |_| None, Goal::Anybody, false);
            assert_eq!(chosen, expected, "{in_sync:?} {logs:?}");
        }
    }

    #[test]
    fn only_an_intact_member_that_reaches_the_acknowledged_position_is_complete() {
        let intact = Heartbeat { intact: true, ..restarted(70) };
        for (id, beat, acknowledged, expected) in [
            (1, intact.clone(), 70, Some(1)),
            (1, intact.clone(), 71, None),
            (3, intact.clone(), 70, None),
            (1, restarted(70), 70, None),
            (1, Heartbeat { epoch: 0, ..intact.clone() }, 70, None),
            (1, Heartbeat { reported_in: None, ..intact }, 70, None),
        ] {
            let alive = |asked| (asked == id).then_some(&beat);
            let found = complete_member(&group(&[1, 2]), alive, acknowledged);
            assert_eq!(found, expected, "{id} {beat:?} {acknowledged}");
        }
    }

    #[test]
    fn a_position_from_before_the_loss_of_the_master_is_no_report() {
        let mut living = living(&[(1, 70), (2, 80)]);
        living.insert(3, Heartbeat { reported_in: Some(EPOCH - 2), ..restarted(10) });
        let chosen =
            choose(&group(&[1, 2, 3]), |id| living.get(&id), |_| None, Goal::Anybody, false);
        assert_eq!(chosen, awaits(&[3]));
        let chosen =
            choose(&group(&[1, 2, 3]), |id| living.get(&id), |_| None, Goal::Anybody, true);
        assert_eq!(chosen, awaits(&[3]), "a starting replica is awaited after the timeout too");
    }

    #[test]
    fn a_deposed_master_and_its_follower_are_awaited_only_until_the_timeout() {
        let running = Heartbeat { unverified: false, reported_in: None, ..restarted(90) };
        let living = BTreeMap::from([(1, running.clone()), (2, running), (3, restarted(80))]);
        for (is_timed_out, expected) in [(false, awaits(&[1, 2])), (true, new(3, &[3], false))] {
            let chosen =
                choose(&group(&[3]), |id| living.get(&id), |_| None, Goal::Anybody, is_timed_out);
            assert_eq!(chosen, expected);
        }
    }

    #[test]
    fn a_replica_that_cannot_have_more_is_not_awaited() {
        let living = living(&[(1, 70), (2, 80)]);
        for (limit, expected) in [((5, 80), new(2, &[1, 2], false)), ((5, 81), awaits(&[3]))] {
            let limit = |id| (id == 3).then_some(limit);
            let chosen = choose(&group(&[1, 2]), |id| living.get(&id), limit, Goal::Anybody, false);
            assert_eq!(chosen, expected);
        }
    }

    #[test]
    fn a_replica_that_has_returned_with_an_empty_disk_is_not_awaited() {
        let mut group = group(&[1, 2, 3]);
        group.replicas.insert(4, group.replicas[&3].clone());
        let living = living(&[(1, 70), (2, 80), (4, 0)]);
        let chosen = choose(&group, |id| living.get(&id), |_| None, Goal::Anybody, false);
        assert_eq!(chosen, new(2, &[1, 2], false));
    }
}
