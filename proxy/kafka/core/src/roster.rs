//! The brokers of a cluster as Metadata shows them: their nodes, the masters, and the replicas of each group. It does
//! no I/O.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use protocol::body::BrokerData;
use protocol::flows::hash;

/// How long Metadata lists a node that has left. It covers a restart, and a failover of the broker
/// that has the members. It is short, because tools that list groups ask every listed node.
const ABSENCE_MAX: Duration = Duration::from_secs(15);
/// The broker id with which a master registers.
const MASTER: i64 = 0;
/// A broker's count of its replicas is believed up to this number.
const REPLICAS_MAX: usize = 64;

/// One distinct address. Old versions of librdkafka hang if two ids have the same address.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Node {
    pub id: i32,
    pub host: String,
    pub port: i32,
    pub rack: Option<String>,
}

impl Node {
    pub fn new(host: &str, port: u16) -> Self {
        let id = node_id(host, &port.to_be_bytes());
        Self { id, host: host.to_owned(), port: port.into(), rack: None }
    }

    pub fn parse(address: &str) -> Option<Self> {
        let (host, port) = address.rsplit_once(':')?;
        Some(Self::new(host.trim_matches(['[', ']']), port.parse().ok()?))
    }
}

/// Java uses `i32::MAX - id` for its connection to a coordinator, so ids stay in the lower half.
fn node_id(name: &str, number: &[u8]) -> i32 {
    (hash(&[name.as_bytes(), number]) >> 34) as i32
}

/// Whether Metadata lists a node whose absence was noticed at `left_at`.
pub fn is_listed(left_at: Option<Instant>, now: Instant) -> bool {
    left_at.is_none_or(|left_at| now.duration_since(left_at) < ABSENCE_MAX)
}

/// A broker's answer about itself. RocketMQ and release 0.5.0 leave some parts out.
#[derive(Debug, Clone, Default)]
pub struct Description {
    /// `None` if it does not serve Kafka's clients.
    pub node: Option<Node>,
    /// The size of a master's group, including the absent brokers.
    pub replicas: Option<usize>,
    /// The broker ids of a master's slaves that are in sync.
    pub in_sync_slaves: Option<Vec<i64>>,
    pub rack: Option<String>,
    /// The epoch of a master's log.
    pub epoch: Option<i32>,
    /// A failover of this master can lose records that consumers have read.
    pub may_be_unclean: bool,
}

#[derive(Debug)]
struct Member {
    group: String,
    id: i64,
    is_registered: bool,
    /// Its last answer.
    description: Description,
    /// Since when it is not registered, or does not answer.
    left_at: Option<Instant>,
}

impl Member {
    fn is_master(&self) -> bool {
        self.is_registered && self.id == MASTER
    }

    fn live_node(&self) -> Option<&Node> {
        self.description.node.as_ref().filter(|_| self.left_at.is_none())
    }
}

/// A registered broker, which is to be asked for its [`Description`].
#[derive(Debug)]
pub struct Registered {
    pub address: String,
    pub is_master: bool,
    /// It has not answered the last request, so a refresh does not wait for it.
    pub is_silent: bool,
}

/// The replicas of a partition. The first is its leader, and the first `in_sync` are in sync.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Replicas {
    pub ids: Vec<i32>,
    pub in_sync: usize,
}

impl Replicas {
    /// Puts the node that clients use in the master's place.
    pub fn led_by(mut self, leader: i32) -> Self {
        let master = std::mem::replace(&mut self.ids[0], leader);
        self.ids[1..].iter_mut().filter(|id| **id == leader).for_each(|id| *id = master);
        self
    }
}

/// The brokers by their registered addresses.
#[derive(Debug, Default)]
pub struct Roster(BTreeMap<String, Member>);

impl Roster {
    /// Takes the broker table of the nameservers, and returns its brokers.
    pub fn register(
        &mut self,
        table: &BTreeMap<String, BrokerData>,
        now: Instant,
    ) -> Vec<Registered> {
        let mut places = BTreeMap::new();
        for (group, data) in table {
            // A new master can also be listed under its id as a slave.
            for (id, address) in data.broker_addrs.iter().rev() {
                places.insert(address.as_str(), (group, *id));
            }
        }

        self.0.retain(|address, member| {
            if places.contains_key(address.as_str()) {
                return true;
            }
            member.is_registered = false;
            is_listed(Some(*member.left_at.get_or_insert(now)), now)
        });

        let mut registered = Vec::new();
        for (address, (group, id)) in places {
            let known = self.0.remove(address);
            let is_silent =
                known.as_ref().is_some_and(|it| it.is_registered && it.left_at.is_some());
            let (description, left_at) =
                known.map(|it| (it.description, it.left_at)).unwrap_or_default();
            let member =
                Member { group: group.clone(), id, is_registered: true, description, left_at };
            registered.push(Registered {
                address: address.to_owned(),
                is_master: member.is_master(),
                is_silent,
            });
            self.0.insert(address.to_owned(), member);
        }
        registered
    }

    /// Takes the answer of a broker, or notes that it has not answered.
    pub fn describe(&mut self, address: &str, answer: Option<Description>, now: Instant) {
        let Some(member) = self.0.get_mut(address).filter(|member| member.is_registered) else {
            return;
        };
        match answer {
            Some(description) => (member.description, member.left_at) = (description, None),
            None => member.left_at = member.left_at.or(Some(now)),
        }
    }

    /// The nodes of the brokers that answer.
    pub fn live(&self) -> impl Iterator<Item = &Node> {
        self.0.values().filter_map(Member::live_node)
    }

    /// Like [`Self::live`], with the nodes that have just left.
    pub fn listed(&self, now: Instant) -> impl Iterator<Item = &Node> {
        let listed = self.0.values().filter(move |member| is_listed(member.left_at, now));
        listed.filter_map(|member| member.description.node.as_ref())
    }

    /// The live nodes of the masters, each with its group.
    pub fn masters(&self) -> impl Iterator<Item = (&str, &Node)> {
        let masters = self.0.values().filter(|member| member.is_master());
        masters.filter_map(|member| Some((member.group.as_str(), member.live_node()?)))
    }

    /// The answer of a group's master, unless that has left.
    pub fn master(&self, group: &str) -> Option<&Description> {
        self.in_sync(group).next().map(|(_, master)| master)
    }

    /// The address and the answer of a group's master, and then of its slaves that are in sync and
    /// answer. It is empty without such a master.
    pub fn in_sync(&self, group: &str) -> impl Iterator<Item = (&str, &Description)> + use<'_> {
        let live = |id: i64| {
            let is_it =
                |member: &Member| member.group == group && member.id == id && member.is_registered;
            let found = self.0.iter().find(|(_, member)| is_it(member) && member.left_at.is_none());
            found.map(|(address, member)| (address.as_str(), &member.description))
        };

        let master = live(MASTER);
        let slaves = master.and_then(|(_, master)| master.in_sync_slaves.as_ref());
        let slaves = slaves.into_iter().flatten().filter_map(|id| live(*id));
        Vec::from_iter(master.into_iter().chain(slaves)).into_iter()
    }

    /// The replicas of a group's partitions. A broker that is not a node of its own gets an id that Metadata does not
    /// list, which is how Kafka shows a replica on a broker that is down.
    pub fn replicas(&self, group: &str) -> Replicas {
        let members = Vec::from_iter(self.0.values().filter(|member| member.group == group));
        let master = members.iter().copied().find(|member| member.is_master());
        let mut others =
            Vec::from_iter(members.iter().copied().filter(|member| !member.is_master()));
        others.sort_by_key(|member| (!member.is_registered, member.id));

        // A master that does not tell which slaves are in sync has those that are registered.
        let registered =
            || Vec::from_iter(others.iter().filter(|it| it.is_registered).map(|it| it.id));
        let in_sync =
            master.and_then(|it| it.description.in_sync_slaves.clone()).unwrap_or_else(registered);
        let told = match master {
            Some(master) => master.description.replicas,
            None => members.iter().filter_map(|member| member.description.replicas).max(),
        };
        let count = told.unwrap_or(0).min(REPLICAS_MAX).max(1 + in_sync.len());

        let mut ids = Vec::with_capacity(count);
        let mut add = |member: Option<&Member>, broker_id: i64| {
            let node = member.and_then(|member| member.description.node.as_ref());
            let unlisted = (broker_id..).map(|number| node_id(group, &number.to_be_bytes()));
            let mut candidates = node.map(|node| node.id).into_iter().chain(unlisted);
            let id = candidates.find(|id| !ids.contains(id));
            ids.extend(id);
        };

        add(master, MASTER);
        for id in &in_sync {
            let slave =
                others.iter().position(|member| member.id == *id).map(|at| others.remove(at));
            add(slave, *id);
        }
        let mut others = others.into_iter();
        for _ in 1 + in_sync.len()..count {
            let slave = others.next();
            add(slave, slave.map_or(1, |slave| slave.id));
        }
        Replicas { ids, in_sync: 1 + in_sync.len() }
    }
}

#[cfg(test)]
mod tests {
    use remoting::clock;

    use super::*;

    fn table(members: &[(i64, &str)]) -> BTreeMap<String, BrokerData> {
        let broker_addrs =
            members.iter().map(|(id, address)| (*id, (*address).to_owned())).collect();
        BTreeMap::from([("a".to_owned(), BrokerData { broker_addrs, ..BrokerData::default() })])
    }

    fn slave(advertised: &str) -> Option<Description> {
        Some(Description { node: Node::parse(advertised), ..Description::default() })
    }

    fn master(advertised: &str, in_sync: &[i64]) -> Option<Description> {
        let node = Node::parse(advertised);
        Some(Description {
            node,
            replicas: Some(3),
            in_sync_slaves: Some(in_sync.to_vec()),
            ..Description::default()
        })
    }

    fn id(address: &str) -> i32 {
        Node::parse(address).unwrap().id
    }

    fn group_of_three(now: Instant) -> Roster {
        let mut roster = Roster::default();
        roster.register(&table(&[(0, "h:1"), (1, "h:2"), (2, "h:3")]), now);
        roster.describe("h:1", master("h:1", &[2]), now);
        roster.describe("h:2", slave("h:2"), now);
        roster.describe("h:3", slave("h:3"), now);
        roster
    }

    #[test]
    fn the_replicas_begin_with_the_master_and_the_slaves_in_sync() {
        let replicas = group_of_three(clock::instant()).replicas("a");
        assert_eq!(replicas, Replicas { ids: vec![id("h:1"), id("h:3"), id("h:2")], in_sync: 2 });
        assert_eq!(replicas.clone().led_by(7).ids, [7, id("h:3"), id("h:2")]);
        assert_eq!(replicas.led_by(id("h:2")).ids, [id("h:2"), id("h:3"), id("h:1")]);
    }

    #[test]
    fn a_broker_that_has_left_is_listed_for_a_while_and_remains_a_replica() {
        let start = clock::instant();
        let mut roster = group_of_three(start);
        let without = table(&[(0, "h:1"), (2, "h:3")]);

        roster.register(&without, start);
        assert_eq!((roster.live().count(), roster.listed(start).count()), (2, 3));
        assert_eq!(roster.replicas("a").ids[2], id("h:2"));

        let later = start + ABSENCE_MAX;
        roster.register(&without, later);
        assert_eq!(roster.listed(later).count(), 2);
        assert_eq!(roster.replicas("a").ids.len(), 3);
    }

    #[test]
    fn a_master_leads_only_while_it_answers_and_serves_kafka() {
        let now = clock::instant();
        let mut roster = group_of_three(now);
        let leader = |roster: &Roster| roster.masters().next().map(|(_, node)| node.id);
        assert_eq!(leader(&roster), Some(id("h:1")));

        roster.describe("h:1", None, now);
        assert_eq!(leader(&roster), None);
        assert_eq!(roster.listed(now).count(), 3);

        roster.register(&table(&[(0, "h:3"), (1, "h:2"), (2, "h:3")]), now);
        assert_eq!(leader(&roster), Some(id("h:3")));

        roster.describe("h:3", Some(Description::default()), now);
        assert_eq!(leader(&roster), None);
    }

    #[test]
    fn replicas_have_distinct_ids_behind_one_address_and_in_earlier_releases() {
        let now = clock::instant();
        let mut shared = group_of_three(now);
        shared.describe("h:1", master("balancer:9092", &[1, 2]), now);
        shared.describe("h:2", slave("balancer:9092"), now);
        shared.describe("h:3", slave("balancer:9092"), now);
        let mut earlier = Roster::default();
        earlier.register(&table(&[(0, "h:1"), (1, "h:2"), (2, "h:3")]), now);

        for roster in [shared, earlier] {
            let Replicas { mut ids, in_sync } = roster.replicas("a");
            ids.sort_unstable();
            ids.dedup();
            assert_eq!((ids.len(), in_sync), (3, 3));
        }
        assert_eq!(Roster::default().replicas("unknown").ids.len(), 1);
    }
}
