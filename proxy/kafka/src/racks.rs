//! Lets a consumer with a `client.rack` read from a replica in its zone.
//!
//! Each replica that is in sync has a *node* in its rack: the broker itself, or a proxy there. The
//! leader refers a consumer to the node in the consumer's rack, and that node reads from the replica.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use kafka_core::detours::PartitionId;
use kafka_core::roster::{Node, Replicas, Roster};
use worker::Queue;

use crate::nodes::Nodes;

/// A client that returns within this time is served, because it cannot use the other node.
const REFERRAL_PAUSE: Duration = Duration::from_secs(10);
const PARTITIONS_MAX: usize = 20_000;

/// The nodes of one partition.
#[derive(Debug)]
pub(crate) struct Placement<'n> {
    pub(crate) leader: &'n Node,
    /// The nodes for the slaves that are in sync and have a rack.
    pub(crate) followers: Vec<&'n Node>,
}

impl<'n> Placement<'n> {
    pub(crate) fn of(
        roster: &Roster,
        nodes: &'n Nodes,
        is_in_broker: bool,
        queue: &Queue,
        partition: i32,
    ) -> Self {
        let mut members = roster.in_sync(&queue.broker).map(|(_, member)| member);
        let master_rack = members.next().and_then(|master| master.rack.as_deref());
        let leader = nodes.leader(queue, partition, master_rack);

        let followers = members.filter_map(|slave| {
            let rack = slave.rack.as_deref().filter(|rack| Some(*rack) != master_rack)?;
            if is_in_broker {
                nodes.live.iter().find(|node| Some(*node) == slave.node.as_ref())
            } else {
                nodes.in_rack(queue, partition, rack)
            }
        });
        Self { leader, followers: followers.filter(|node| node.id != leader.id).collect() }
    }

    /// Puts these nodes among the replicas that are in sync. Java's consumer uses no other node.
    pub(crate) fn show_in(&self, replicas: Replicas) -> Replicas {
        let mut replicas = replicas.led_by(self.leader.id);
        let is_follower = |id: &i32| self.followers.iter().any(|node| node.id == *id);
        for node in &self.followers {
            if !replicas.ids.contains(&node.id)
                && let Some(id) =
                    replicas.ids[1..replicas.in_sync].iter_mut().find(|id| !is_follower(id))
            {
                *id = node.id;
            }
        }
        replicas
    }
}

/// The slave in this rack from which a server reads a group, unless the master is there too. A broker
/// prefers itself, which is `own`.
pub(crate) fn near_replica(roster: &Roster, group: &str, rack: &str, own: &Node) -> Option<String> {
    let mut members = roster.in_sync(group);
    members.next().filter(|(_, master)| master.rack.as_deref() != Some(rack))?;
    let near = members.filter(|(_, slave)| slave.rack.as_deref() == Some(rack));
    let (address, _) = near.min_by_key(|(_, slave)| slave.node.as_ref() != Some(own))?;
    Some(address.to_owned())
}

/// The partitions for which the client of a connection was referred to another node.
#[derive(Debug, Default)]
pub(crate) struct Referrals(HashMap<PartitionId, Instant>);

impl Referrals {
    /// Whether the client may be referred now. If so, this is recorded.
    pub(crate) fn admit(&mut self, partition: PartitionId, now: Instant) -> bool {
        let is_due = match self.0.get(&partition) {
            Some(last) => now.duration_since(*last) >= REFERRAL_PAUSE,
            None => self.0.len() < PARTITIONS_MAX,
        };
        if is_due {
            self.0.insert(partition, now);
        }
        is_due
    }
}
