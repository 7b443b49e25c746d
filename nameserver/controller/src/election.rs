//! Master election. Pure: it uses the controllers' replicated state and the liveness of brokers.

use std::collections::BTreeSet;

use crate::groups::{BrokerId, Change, Elected, Group};
use crate::liveness::Heartbeat;

/// What an election is about.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Goal {
    /// The master is gone, or somebody thinks so.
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
    /// Nobody who may become master is alive.
    Nobody,
}

/// Chooses among the replicas that are alive: those in sync only, or others too if `unclean` is allowed.
///
/// The longest log of the newest epoch wins; the priority decides between equals.
pub fn choose<'b>(
    group: &Group,
    alive: impl Fn(BrokerId) -> Option<&'b Heartbeat>,
    wish: Goal,
    unclean: bool,
) -> Choice {
    if group.epoch == 0
        && let Goal::Asked(id) | Goal::Designated(id) = wish
        && group.replicas.contains_key(&id)
    {
        return Choice::New(Elected { id, in_sync: [id].into(), unclean: false });
    }
    let everybody: BTreeSet<BrokerId> = group.replicas.keys().copied().collect();
    let rounds = [(&group.in_sync, false), (&everybody, true)];
    for (candidates, unclean) in rounds.into_iter().take(if unclean { 2 } else { 1 }) {
        let mut living: Vec<(BrokerId, &Heartbeat)> =
            candidates.iter().filter_map(|id| Some((*id, alive(*id)?))).collect();
        // Whoever is about to end is master only while nobody else can be.
        if living.iter().any(|(_, beat)| !beat.leaves) {
            living.retain(|(_, beat)| !beat.leaves);
        }
        let wanted = match wish {
            Goal::Designated(id) => Some(id),
            Goal::Anybody | Goal::Asked(_) => group.master,
        };
        let best = || living.iter().max_by_key(|(id, beat)| (rank(beat), -id));
        let chosen = match living.iter().find(|(id, _)| Some(*id) == wanted) {
            Some(wanted) => Some(wanted),
            None if matches!(wish, Goal::Designated(_)) => None,
            None => best(),
        };
        let Some((id, beat)) = chosen else { continue };
        if group.master == Some(*id) {
            return Choice::Stays(*id);
        }
        // Whoever was in sync has all that was acknowledged, so it stays in the set. A stock master
        // begins with itself alone.
        let stays = |(other, its): &&(BrokerId, &Heartbeat)| {
            other == id || (beat.keeps_in_sync && its.keeps_in_sync && !unclean)
        };
        let in_sync = living.iter().filter(stays).map(|(id, _)| *id).collect();
        return Choice::New(Elected { id: *id, in_sync, unclean });
    }
    match (wish, group.master) {
        // A wish that cannot be fulfilled takes nobody's place away.
        (Goal::Designated(_), Some(master)) if alive(master).is_some() => Choice::Stays(master),
        _ => Choice::Nobody,
    }
}

/// Takes members that are about to end out of the in-sync set, so that their master waits for them no longer. Nobody has
/// to ask the master: it waits for more of them than it must until it hears of this.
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

fn rank(beat: &Heartbeat) -> (i32, i64, i64) {
    (beat.epoch, beat.end, -i64::from(beat.priority))
}

/// What has to be agreed on for the choice to hold.
pub fn change(name: &str, group: &Group, choice: &Choice) -> Option<Change> {
    let master = match choice {
        Choice::Stays(_) => return None,
        Choice::Nobody if group.master.is_none() => return None,
        Choice::Nobody => None,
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
        Heartbeat {
            address: String::new(),
            connection: 0,
            timeout_ms: 1,
            epoch,
            end,
            priority,
            keeps_in_sync: true,
            leaves: false,
        }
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
        let new = |id, in_sync: &[BrokerId]| {
            Choice::New(Elected { id, in_sync: in_sync.iter().copied().collect(), unclean: false })
        };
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
        let new = |id, in_sync: &[BrokerId]| {
            Choice::New(Elected { id, in_sync: in_sync.iter().copied().collect(), unclean: false })
        };
        let cases: [Case; 4] = [
            (vec![leaves(1, 9), stays(2, 8), stays(3, 9)], new(3, &[2, 3]), None),
            (vec![leaves(1, 9), leaves(2, 9), stays(3, 8)], new(3, &[3]), Some(&[1, 3])),
            (vec![leaves(1, 9), leaves(2, 9)], Choice::Stays(1), Some(&[1, 3])),
            (vec![stays(1, 9), stays(2, 9), leaves(3, 9)], Choice::Stays(1), Some(&[1, 2])),
        ];
        for (living, expected, stay) in cases {
            let living: BTreeMap<_, _> = living.into_iter().collect();
            let (group, alive) = (group(Some(1), &[1, 2, 3]), |id: BrokerId| living.get(&id));
            assert_eq!(choose(&group, alive, Goal::Anybody, true), expected, "{living:?}");
            let left = match dismissal("g", &group, alive) {
                Some(Change::AlterInSync { in_sync, .. }) => Some(in_sync),
                _ => None,
            };
            assert_eq!(left, stay.map(|ids| ids.iter().copied().collect()), "{living:?}");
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
        assert_eq!(chosen, Choice::New(Elected { id: 2, in_sync: [2].into(), unclean: false }));
        let living = BTreeMap::from([(4, beat(5, 9, 0))]);
        assert_eq!(choose(&group, |id| living.get(&id), Goal::Anybody, false), Choice::Nobody);
        let chosen = choose(&group, |id| living.get(&id), Goal::Anybody, true);
        assert_eq!(chosen, Choice::New(Elected { id: 4, in_sync: [4].into(), unclean: true }));
    }
}
