//! Divides the partitions of a group among its members.
//!
//! `range` divides each topic by itself, so that topics of equal size have the same owner for each
//! number. `uniform` leaves each member its assigned partitions, and moves one only to a subscriber
//! that has at least two fewer. Both return the assigned partitions of a stable group unchanged.

use std::collections::{BTreeMap, BTreeSet};

use super::member::Member;
use super::subscriptions::Subscriptions;
use crate::heartbeats::{Assignor, Partitions};

/// Members with the same subscription need one pass of `uniform`. Each further pass evens out the
/// members that are one more shared topic apart.
const PASSES_MAX: usize = 100;

/// Partitions are ordered by their numbers first, so that the last few belong to different topics.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Partition {
    number: i32,
    /// The position in the group's topics.
    topic: usize,
}

/// The topics that have the same subscribers.
struct Pool {
    topics: Vec<usize>,
    /// The partitions of these topics, by the position of each subscriber.
    shares: BTreeMap<usize, Vec<Partition>>,
}

pub(super) fn set_targets(
    members: &mut BTreeMap<String, Member>,
    subscriptions: &Subscriptions,
    assignor: Assignor,
) {
    // A static member keeps its position when it restarts with another id.
    let mut members = Vec::from_iter(members.values_mut());
    members.sort_by(|left, right| left.instance.cmp(&right.instance));

    let names = Vec::from_iter(subscriptions.topics.keys());
    let counts = Vec::from_iter(subscriptions.topics.values().map(|topic| topic.partitions));
    let mut pools = pools(&members, subscriptions, &names);
    match assignor {
        Assignor::Range => pools.iter_mut().for_each(|pool| range(pool, &counts)),
        Assignor::Uniform => {
            keep_assigned(&mut pools, &members, subscriptions, &names);
            uniform(&mut pools, &counts, members.len());
        }
    }

    let mut targets = vec![Partitions::new(); members.len()];
    for (member, share) in pools.into_iter().flat_map(|pool| pool.shares) {
        for Partition { number, topic } in share {
            targets[member].entry(names[topic].clone()).or_default().insert(number);
        }
    }
    for (member, target) in members.into_iter().zip(targets) {
        member.set_target(target, &subscriptions.topics);
    }
}

/// The pools with empty shares. Those with the fewest subscribers come first, because their
/// partitions have the least choice.
fn pools(members: &[&mut Member], subscriptions: &Subscriptions, names: &[&String]) -> Vec<Pool> {
    let mut subscribers = BTreeMap::<u32, Vec<usize>>::new();
    for (at, member) in members.iter().enumerate() {
        subscribers.entry(member.subscription).or_default().push(at);
    }

    let mut subscriptions_of = vec![Vec::new(); names.len()];
    for id in subscribers.keys() {
        for name in subscriptions.get(*id).into_iter().flat_map(|known| &known.topics) {
            if let Ok(topic) = names.binary_search(&name) {
                subscriptions_of[topic].push(*id);
            }
        }
    }

    let mut topics_of = BTreeMap::<Vec<u32>, Vec<usize>>::new();
    for (topic, ids) in subscriptions_of.into_iter().enumerate() {
        topics_of.entry(ids).or_default().push(topic);
    }

    let pool = |(ids, topics): (Vec<u32>, Vec<usize>)| {
        let members = ids.iter().flat_map(|id| &subscribers[id]);
        Pool { topics, shares: members.map(|member| (*member, Vec::new())).collect() }
    };
    let mut pools = Vec::from_iter(topics_of.into_iter().map(pool));
    pools.sort_by_key(|pool| pool.shares.len());
    pools
}

fn range(Pool { topics, shares }: &mut Pool, counts: &[i32]) {
    let subscribers = shares.len() as i32;
    for &topic in topics.iter() {
        let count = counts[topic];
        let mut start = 0;
        for (at, share) in (0..count).zip(shares.values_mut()) {
            let end = start + count / subscribers + i32::from(at < count % subscribers);
            share.extend((start..end).map(|number| Partition { number, topic }));
            start = end;
        }
    }
}

/// Fills the shares with the assigned partitions that their members may keep.
fn keep_assigned(
    pools: &mut [Pool],
    members: &[&mut Member],
    subscriptions: &Subscriptions,
    names: &[&String],
) {
    let mut pool_of = vec![0; names.len()];
    for (at, pool) in pools.iter().enumerate() {
        pool.topics.iter().for_each(|topic| pool_of[*topic] = at);
    }

    for (at, member) in members.iter().enumerate() {
        for (name, id, numbers) in member.assigned() {
            if let Ok(topic) = names.binary_search(&name)
                && subscriptions.topics[name].id == id
                && let Some(share) = pools[pool_of[topic]].shares.get_mut(&at)
            {
                share.extend(numbers.into_iter().map(|number| Partition { number, topic }));
            }
        }
    }

    for share in pools.iter_mut().flat_map(|pool| pool.shares.values_mut()) {
        share.sort_unstable();
    }
}

fn uniform(pools: &mut [Pool], counts: &[i32], members: usize) {
    let mut loads = vec![0; members];
    for (member, share) in pools.iter().flat_map(|pool| &pool.shares) {
        loads[*member] += share.len();
    }

    for pool in pools.iter_mut() {
        add_free(pool, counts, &mut loads);
    }

    for _ in 0..PASSES_MAX {
        let moves: usize = pools.iter_mut().map(|pool| even_out(pool, &mut loads)).sum();
        if moves == 0 {
            return;
        }
    }
}

/// Gives each partition without an owner to the subscriber that has the fewest.
fn add_free(pool: &mut Pool, counts: &[i32], loads: &mut [usize]) {
    let kept: BTreeSet<Partition> = pool.shares.values().flatten().copied().collect();
    let mut by_load = BTreeSet::from_iter(pool.shares.keys().map(|at| (loads[*at], *at)));

    for &topic in &pool.topics {
        let all = (0..counts[topic]).map(|number| Partition { number, topic });
        for partition in all.filter(|partition| !kept.contains(partition)) {
            let Some((_, member)) = by_load.pop_first() else { return };
            pool.shares.entry(member).or_default().push(partition);
            loads[member] += 1;
            by_load.insert((loads[member], member));
        }
    }
}

/// Moves partitions from the fullest subscribers to the emptiest, and returns their number. The
/// last ones of a share go first, because its member does not own them yet.
fn even_out(pool: &mut Pool, loads: &mut [usize]) -> usize {
    let mut receivers = BTreeSet::from_iter(pool.shares.keys().map(|at| (loads[*at], *at)));
    let mut donors = receivers.clone();
    let mut moves = 0;

    while let (Some((high, donor)), Some(&(low, receiver))) = (donors.pop_last(), receivers.first())
        && high >= low + 2
    {
        let Some(partition) = pool.shares.entry(donor).or_default().pop() else { continue };
        pool.shares.entry(receiver).or_default().push(partition);
        moves += 1;

        for (member, load) in [(donor, high - 1), (receiver, low + 1)] {
            for by_load in [&mut receivers, &mut donors] {
                by_load.remove(&(loads[member], member));
                by_load.insert((load, member));
            }
            loads[member] = load;
        }
    }
    moves
}
