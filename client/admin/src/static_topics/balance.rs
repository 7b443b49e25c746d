//! Spreads the queues of all static topics evenly over the broker groups.

use std::collections::{BTreeMap, BTreeSet};

use protocol::attributes::{MIN_INSYNC_REPLICAS, number};
use protocol::internal;

use super::{MovePlan, QueueMove, Selection, check_movable};
use crate::error::Error;
use crate::handle::Admin;

/// The queues of one topic, by the broker group that leads them. It has each group that may lead any.
type Shares = BTreeMap<String, Vec<i32>>;

impl Admin {
    /// Plans to even out the queues of each static topic, and of all of them together. A queue stays
    /// on a drained group, and moves only to a group with at least as many replicas as its own.
    pub async fn plan_balance(&self) -> Result<Vec<MovePlan>, Error> {
        let info = self.cluster.info().await?;
        let replicas = |group: &str| {
            let members = info.broker_addr_table.get(group).map(|group| &group.broker_addrs);
            BTreeSet::from_iter(members.into_iter().flat_map(BTreeMap::values)).len()
        };
        let open = self.in_service(self.cluster.masters().await?).await;

        let mut plans = Vec::new();
        let mut before = Vec::new();
        for topic in self.static_topics().await? {
            let layout = self.existing_mappings(&topic).await?.layout;
            let attributes = &layout.template.attributes;
            if internal::contents(&topic).is_some() || check_movable(attributes).is_err() {
                continue;
            }

            let least = layout.homes().map(|(_, home)| replicas(home)).min().unwrap_or(1);
            let wanted = number(attributes, MIN_INSYNC_REPLICAS).map_or(0, |count| count as usize);
            let fitting = open.iter().filter(|it| replicas(&it.name) >= least.max(wanted));
            let mut shares = Shares::from_iter(fitting.map(|it| (it.name.clone(), Vec::new())));
            for (queue, home) in layout.homes() {
                shares.entry(home.to_owned()).and_modify(|queues| queues.push(queue));
            }
            before.push(shares);
            plans.push(self.plan_move(&topic, &Selection::default()).await?);
        }

        for ((plan, before), after) in plans.iter_mut().zip(&before).zip(balanced(before.clone())) {
            let new_homes = homes(&after);
            let moves = homes(before).into_iter().filter(|(queue, from)| new_homes[queue] != *from);
            plan.moves.extend(moves.map(|(queue, from)| QueueMove {
                queue,
                from: from.clone(),
                to: new_homes[&queue].clone(),
                resumed: false,
                start: None,
            }));
        }
        plans.retain(|plan| !plan.moves.is_empty());
        Ok(plans)
    }
}

fn homes(shares: &Shares) -> BTreeMap<i32, &String> {
    shares.iter().flat_map(|(group, queues)| queues.iter().map(move |it| (*it, group))).collect()
}

/// Moves a queue whenever that makes its topic more even. A topic that cannot be more even gives one
/// to a group with fewer of its queues if that makes the totals more even.
fn balanced(mut topics: Vec<Shares>) -> Vec<Shares> {
    let mut totals = BTreeMap::<String, usize>::new();
    for (group, queues) in topics.iter().flatten() {
        *totals.entry(group.clone()).or_default() += queues.len();
    }

    for evens_totals in [false, true] {
        let mut has_moved = true;
        while std::mem::take(&mut has_moved) {
            for shares in &mut topics {
                while let Some((from, to)) = next_move(shares, &totals, evens_totals) {
                    let queue = shares.get_mut(&from).and_then(Vec::pop);
                    shares.entry(to.clone()).or_default().extend(queue);
                    *totals.entry(from).or_default() -= 1;
                    *totals.entry(to).or_default() += 1;
                    has_moved = true;
                }
            }
        }
    }
    topics
}

fn next_move(
    shares: &Shares,
    totals: &BTreeMap<String, usize>,
    evens_totals: bool,
) -> Option<(String, String)> {
    let loads = shares.iter().map(|(group, queues)| (queues.len(), totals[group], group));
    let (most, high, from) = loads.clone().max()?;
    let (fewest, low, to) = loads.min()?;
    let helps = most >= fewest + 2 || evens_totals && most > fewest && high >= low + 2;
    helps.then(|| (from.clone(), to.clone()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn on_first(queues: i32, groups: &[&str]) -> Shares {
        let mut shares = Shares::from_iter(groups.iter().map(|it| ((*it).to_owned(), Vec::new())));
        shares.insert(groups[0].to_owned(), (0..queues).collect());
        shares
    }

    #[test]
    fn each_topic_and_the_totals_become_even_and_then_stay() {
        let groups = ["a", "b", "c"];
        let after = balanced([7, 4, 1, 1, 1, 1].map(|count| on_first(count, &groups)).into());

        for shares in &after {
            let counts = shares.values().map(Vec::len);
            assert!(counts.clone().max() <= counts.min().map(|min| min + 1), "{shares:?}");
        }
        let totals = groups.map(|group| after.iter().map(|it| it[group].len()).sum::<usize>());
        assert_eq!(totals, [5, 5, 5]);
        assert_eq!(balanced(after.clone()), after);
    }

    #[test]
    fn a_topic_stays_on_the_groups_that_may_have_it() {
        let after = balanced(vec![on_first(4, &["a"]), on_first(2, &["a", "b"])]);
        assert_eq!(after[0], on_first(4, &["a"]));
        assert_eq!(homes(&after[1]).into_values().collect::<Vec<_>>(), ["a", "b"]);
    }
}
