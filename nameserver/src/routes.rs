//! The route table: the brokers of each topic, and their liveness. Pure: takes `now`, returns what to do.
//!
//! A group is the brokers of one name: a master (id 0) and its replicas. A member that leaves, falls
//! silent or loses its connection is gone from every answer at once.
//!
//! # Invariants
//!
//! - A broker is listed from its registration until it unregisters, its connection closes, or it sends no heartbeat
//!   for longer than its announced timeout. A route never names a broker that is not listed.
//! - Each address belongs to one broker, and each id in a group has one address. If two brokers claim an id, the
//!   later one wins, unless its state version (the master's epoch) is lower. The reply to request 106 names a master
//!   that is ignored for this reason.
//! - The master defines the group's topics. Without a master, the replica with the lowest id does, if it sends
//!   `enableActingMaster`; when that is true, its topics are read-only. With `supportActingMaster`, routes then show
//!   it as the master.
//! - A FerroMQ master marks the first and the last registration of its whole table. The group's other topics are then
//!   removed.
//! - A registration is applied completely or not at all. A single-topic registration is accepted only after a full
//!   one.
//! - A route is assembled from shared parts under a read lock, and encoded after the lock is dropped. A registration
//!   is decoded before it takes the write lock, and its cost depends on what it changes.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::sync::Arc;

use protocol::body::TopicQueueMappingInfo;
use protocol::body::{BrokerData, BrokerMemberGroup, ClusterInfo, DataVersion, QueueData};
use protocol::perm;

mod absent;
mod leave;
mod list;
mod register;
mod route;
#[cfg(test)]
mod tests;

pub use leave::{Departure, Leaving};
pub use list::UnitKind;
pub use register::{Registered, Registration, Rejected};
pub use route::{Route, View};

/// Limit (Nameservers): Brokers registered with one nameserver.
///
/// No more brokers may be connected.
pub const BROKERS_MAX: usize = 16_000;
/// Limit (Nameservers): Topics on one nameserver.
pub const TOPICS_MAX: usize = 4_000_000;
/// Limit (Nameservers): Address, or name of a cluster, broker or zone, on a nameserver.
pub const NAME_BYTES_MAX: usize = 255;
/// Limit (Nameservers): Name of a topic on a nameserver.
///
/// Stock brokers check neither the group nor the topic in the name of a retry topic.
pub const TOPIC_NAME_BYTES_MAX: usize = 512;
/// How long a broker may be silent that does not say so itself.
pub const SILENCE_MAX_MS: i64 = 120_000;

/// The id of a group's master.
pub const MASTER: i64 = 0;

/// Everything a nameserver knows.
#[derive(Debug, Default)]
pub struct Table {
    groups: BTreeMap<Arc<str>, Group>,
    clusters: BTreeMap<String, BTreeSet<Arc<str>>>,
    topics: HashMap<Arc<str>, Arc<Topic>>,
    /// The queues of the newest topic. The next one shares them if it has the same, as retry topics do.
    newest: Arc<Topic>,
    /// The keys of `topics` in order, for listings in pages.
    names: BTreeSet<Arc<str>>,
    /// The topics of each group, so that a leaving group costs no look at those of others.
    hosted: HashMap<Arc<str>, HashSet<Arc<str>>>,
    /// Static topics: by topic, then by group.
    mappings: HashMap<String, Arc<Mappings>>,
    departed: absent::Departed,
}

/// The queues of one topic by group.
type Topic = BTreeMap<Arc<str>, Queues>;
type Mappings = BTreeMap<String, TopicQueueMappingInfo>;
/// By the address of the broker they belong to.
type FilterServers = BTreeMap<String, Vec<String>>;

/// What one group has of a topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Queues {
    read: i32,
    write: i32,
    perm: i32,
    sys_flag: i32,
    /// The queues that keys select. The number stays when the group loses its master, and so the permission to write.
    for_keys: i32,
    is_fifo: bool,
}

#[derive(Debug)]
struct Group {
    /// As routes show it.
    data: Arc<BrokerData>,
    filter_servers: Arc<FilterServers>,
    members: BTreeMap<i64, Member>,
    /// While the master registers its table in parts: its connection, and the topics that no part has named yet.
    unlisted: Option<(u64, HashSet<Arc<str>>)>,
    /// A broker that keeps registering as the master, although the group has a newer one.
    outdated: Option<Member>,
    /// The other groups of its cluster, as its master has last named them.
    peers: Vec<String>,
}

#[derive(Debug)]
struct Member {
    address: String,
    ha_address: String,
    version: DataVersion,
    seen_ms: i64,
    silence_max_ms: i64,
    /// Which connection it registered over.
    connection: u64,
}

/// The broker with the lowest id of a group has changed: what to tell whom (905).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Notice {
    pub min_id: i64,
    pub min_address: String,
    /// The broker that left, if one did.
    pub offline_address: Option<String>,
    /// Where the broker that came replicates, if one came.
    pub ha_address: Option<String>,
    pub recipients: Vec<String>,
}

impl Table {
    /// How many topics and brokers there are.
    pub fn counts(&self) -> (usize, usize) {
        (self.topics.len(), self.groups.values().map(|group| group.members.len()).sum())
    }

    /// A sign of life (904 and 322).
    pub fn seen(&mut self, name: &str, address: &str, now_ms: i64) {
        let group = self.groups.get_mut(name);
        let members = group.into_iter().flat_map(|group| group.members.values_mut());
        for member in members.filter(|member| member.address == address) {
            member.seen_ms = now_ms;
        }
    }

    /// Which state of its topics this broker registered last.
    pub fn version(&self, name: &str, address: &str) -> Option<DataVersion> {
        self.groups.get(name)?.member(address).map(|member| member.version)
    }

    /// Where a few masters are, for questions that any of them can answer.
    pub fn masters(&self) -> Vec<String> {
        const ENOUGH: usize = 3;
        let masters = self.groups.values().filter_map(|group| group.data.broker_addrs.get(&0));
        masters.take(ENOUGH).cloned().collect()
    }

    /// The brokers at which users are looked up: masters, or else replicas, so that operators can still sign in.
    pub fn brokers_with_users(&self) -> Vec<String> {
        let masters = self.masters();
        if !masters.is_empty() {
            return masters;
        }
        self.groups.values().flat_map(|group| group.data.broker_addrs.values()).cloned().collect()
    }

    pub fn names_of_clusters(&self) -> Vec<String> {
        self.clusters.keys().map(ToString::to_string).collect()
    }

    /// All groups and clusters (106).
    pub fn clusters(&self) -> ClusterInfo {
        let named =
            |names: &BTreeSet<Arc<str>>| names.iter().map(|name| name.to_string()).collect();
        ClusterInfo {
            broker_addr_table: self
                .groups
                .iter()
                .map(|(name, group)| (name.to_string(), BrokerData::clone(&group.data)))
                .collect(),
            cluster_addr_table: self
                .clusters
                .iter()
                .map(|(cluster, names)| (cluster.clone(), named(names)))
                .collect(),
        }
    }

    /// The address of a second master that is kept out of the routes, for some of the groups that have one.
    pub fn outdated_masters(&self) -> BTreeMap<String, String> {
        const GROUPS_MAX: usize = 64;
        let outdated = self.groups.iter().filter_map(|(name, group)| {
            Some((name.to_string(), group.outdated.as_ref()?.address.clone()))
        });
        outdated.take(GROUPS_MAX).collect()
    }

    /// The members of one group (901); of a group nobody knows there are none.
    pub fn members(&self, cluster: &str, name: &str) -> BrokerMemberGroup {
        let addresses = self.groups.get(name).map(|group| group.data.broker_addrs.clone());
        BrokerMemberGroup {
            broker_addrs: addresses.unwrap_or_default(),
            broker_name: name.to_owned(),
            cluster: cluster.to_owned(),
        }
    }

    /// Takes the right to send to this group from its topics (205), until it registers anew. The FIFO
    /// topics of a FerroMQ group with peers keep it, because their keys must not move.
    pub fn wipe_write_perm(&mut self, name: &str) -> usize {
        let has_peers = self.groups.get(name).is_some_and(|group| !group.peers.is_empty());
        self.change_perms(name, |queues| {
            if has_peers && queues.is_fifo { queues.perm } else { queues.perm & !perm::WRITE }
        })
    }

    /// Makes all topics of this group readable and writable (327).
    pub fn add_write_perm(&mut self, name: &str) -> usize {
        self.change_perms(name, |_| perm::READ_WRITE)
    }

    /// Adds queues to a topic by hand (217); `false`, and nothing done, if a broker is unknown.
    pub fn add_topic(&mut self, topic: &str, queues: &[QueueData]) -> bool {
        let known = queues.iter().all(|queues| self.groups.contains_key(&*queues.broker_name));
        let room = topic.len() <= TOPIC_NAME_BYTES_MAX
            && (self.topics.contains_key(topic) || self.topics.len() < TOPICS_MAX);
        if !known || !room {
            return false;
        }
        for queues in queues {
            let (name, _) = self.groups.get_key_value(&*queues.broker_name).expect("just seen");
            self.put_queues(&name.clone(), topic, Queues::from(queues));
        }
        true
    }

    /// Forgets a topic (216), on the groups of one cluster or everywhere.
    pub fn delete_topic(&mut self, topic: &str, cluster: Option<&str>) {
        let names: Vec<Arc<str>> = match (self.topics.get(topic), cluster) {
            (None, _) => return,
            (Some(groups), None) => groups.keys().cloned().collect(),
            (Some(_), Some(cluster)) => {
                self.clusters.get(cluster).into_iter().flatten().cloned().collect()
            }
        };
        for name in names {
            self.remove_queues(&name, topic);
        }
    }

    fn change_perms(&mut self, name: &str, change: impl Fn(&Queues) -> i32) -> usize {
        let Some(hosted) = self.hosted.get(name) else { return 0 };
        for topic in hosted {
            let topic = self.topics.get_mut(topic).expect("what a group hosts is a topic");
            let queues = Arc::make_mut(topic).get_mut(name).expect("hosted by this group");
            queues.perm = change(queues);
        }
        hosted.len()
    }

    fn put_queues(&mut self, name: &Arc<str>, topic: &str, queues: Queues) {
        if let Some(groups) = self.topics.get_mut(topic) {
            if groups.get(name) == Some(&queues) {
                return;
            }
            if Arc::make_mut(groups).insert(name.clone(), queues).is_some() {
                return;
            }
        }
        let topic: Arc<str> = match self.topics.get_key_value(topic) {
            Some((topic, _)) => topic.clone(),
            None => {
                let topic: Arc<str> = topic.into();
                let groups = BTreeMap::from([(name.clone(), queues)]);
                if *self.newest != groups {
                    self.newest = Arc::new(groups);
                }
                self.topics.insert(topic.clone(), self.newest.clone());
                self.names.insert(topic.clone());
                topic
            }
        };
        self.hosted.entry(name.clone()).or_default().insert(topic);
    }

    fn remove_queues(&mut self, name: &str, topic: &str) {
        if let Some(hosted) = self.hosted.get_mut(name) {
            hosted.remove(topic);
        }
        self.remove_from_topic(name, topic);
    }

    /// The half of [`Table::remove_queues`] that does not touch what the group hosts.
    fn remove_from_topic(&mut self, name: &str, topic: &str) {
        let Some(groups) = self.topics.get_mut(topic) else { return };
        if groups.contains_key(name) {
            Arc::make_mut(groups).remove(name);
        }
        if groups.is_empty() {
            self.topics.remove(topic);
            self.names.remove(topic);
        }
        self.remove_mapping(name, topic);
    }

    fn remove_mapping(&mut self, name: &str, topic: &str) {
        if let Some(mappings) = self.mappings.get_mut(topic)
            && mappings.contains_key(name)
        {
            Arc::make_mut(mappings).remove(name);
            if mappings.is_empty() {
                self.mappings.remove(topic);
            }
        }
    }
}

impl Group {
    fn new(name: &str, cluster: &str) -> Self {
        let data = BrokerData {
            broker_name: name.to_owned(),
            cluster: cluster.to_owned(),
            ..BrokerData::default()
        };
        Self {
            data: Arc::new(data),
            filter_servers: Arc::default(),
            members: BTreeMap::new(),
            unlisted: None,
            outdated: None,
            peers: Vec::new(),
        }
    }

    fn member(&self, address: &str) -> Option<&Member> {
        self.members.values().find(|member| member.address == address)
    }

    fn min_id(&self) -> Option<i64> {
        self.members.keys().next().copied()
    }

    /// Brings what routes show up to date with the members.
    fn show_members(&mut self) {
        let data = Arc::make_mut(&mut self.data);
        data.broker_addrs =
            self.members.iter().map(|(id, member)| (*id, member.address.clone())).collect();
        let gone = |address: &String| self.members.values().all(|it| it.address != *address);
        if self.filter_servers.keys().any(gone) {
            let members = &self.members;
            Arc::make_mut(&mut self.filter_servers)
                .retain(|address, _| members.values().any(|it| it.address == *address));
        }
    }
}

impl From<&QueueData> for Queues {
    fn from(data: &QueueData) -> Self {
        Self {
            read: data.read_queue_nums,
            write: data.write_queue_nums,
            perm: data.perm,
            sys_flag: data.topic_sys_flag,
            for_keys: if perm::may_write(data.perm) { data.write_queue_nums } else { 0 },
            is_fifo: false,
        }
    }
}
