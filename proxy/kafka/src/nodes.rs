//! The addresses that clients see as Kafka's brokers. A client of a proxy gets the proxies, among
//! which leaders and coordinators only spread the load. A client of a broker gets the brokers, and
//! each partition's master as its leader. Every node serves every request.
//!
//! A node must not vanish from Metadata for a moment. librdkafka then discards its connection but
//! keeps it as a group's coordinator, and `send_offsets_to_transaction` waits for that connection
//! without a timeout.

use std::collections::BTreeMap;

use kafka_core::roster::Node;
use protocol::flows::hash;
use worker::Queue;

/// The nodes for one client at one moment.
#[derive(Debug)]
pub(crate) struct Nodes {
    /// Sorted by id, and never empty.
    pub(crate) live: Vec<Node>,
    /// Like `live`, with the nodes that have just left.
    pub(crate) listed: Vec<Node>,
    /// The masters that are nodes, by their groups.
    masters: BTreeMap<String, Node>,
}

impl Nodes {
    /// The client has connected to `own`.
    pub(crate) fn new(
        own: &Node,
        live: Vec<Node>,
        listed: Vec<Node>,
        masters: BTreeMap<String, Node>,
    ) -> Self {
        let with_own = |mut nodes: Vec<Node>| {
            nodes.push(own.clone());
            nodes.sort();
            nodes.dedup_by_key(|node| node.id);
            nodes
        };
        Self { live: with_own(live), listed: with_own(listed), masters }
    }

    /// The leader of the partition that has this queue and number. Among proxies, it is one in the
    /// rack of the master.
    pub(crate) fn leader(&self, queue: &Queue, partition: i32, rack: Option<&str>) -> &Node {
        let master = self.masters.get(&queue.broker);
        let near = || self.in_rack(queue, partition, rack?);
        master.or_else(near).unwrap_or_else(|| self.any(&queue.topic, partition))
    }

    /// The node that serves a partition in a rack.
    pub(crate) fn in_rack(&self, queue: &Queue, partition: i32, rack: &str) -> Option<&Node> {
        let near = self.live.iter().filter(|node| node.rack.as_deref() == Some(rack));
        choose(near, &queue.topic, partition)
    }

    /// The coordinator of a group or of a transactional id. A slave would forward every request.
    pub(crate) fn coordinator(&self, name: &str) -> &Node {
        choose(self.masters.values(), name, -1).unwrap_or_else(|| self.any(name, -1))
    }

    fn any(&self, name: &str, number: i32) -> &Node {
        choose(self.live.iter(), name, number).expect("the list has the client's own node")
    }
}

/// Chooses the node for a partition or a group by rendezvous hashing.
fn choose<'n>(nodes: impl Iterator<Item = &'n Node>, name: &str, number: i32) -> Option<&'n Node> {
    nodes.max_by_key(|node| hash(&[&node.id.to_be_bytes(), name.as_bytes(), &number.to_be_bytes()]))
}
