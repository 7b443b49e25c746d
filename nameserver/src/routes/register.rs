//! The registration of a broker and its topics.

use std::collections::BTreeMap;
use std::sync::Arc;

use protocol::body::{DataVersion, TopicConfig, TopicQueueMappingInfo};
use protocol::{ordering, perm};

use super::{
    BROKERS_MAX, Group, MASTER, Member, NAME_BYTES_MAX, Notice, Queues, SILENCE_MAX_MS,
    TOPIC_NAME_BYTES_MAX, TOPICS_MAX, Table,
};

/// What a broker says of itself (103).
#[derive(Debug, Clone, Default)]
pub struct Registration {
    pub cluster: String,
    pub name: String,
    pub id: i64,
    pub address: String,
    pub ha_address: String,
    pub zone: Option<String>,
    /// How long it may be silent; brokers of old do not say.
    pub silence_max_ms: Option<i64>,
    /// Whether a replica may stand in for the master; brokers of old do not say.
    pub acting_master: Option<bool>,
    pub version: DataVersion,
    pub topics: BTreeMap<String, TopicConfig>,
    pub mappings: BTreeMap<String, TopicQueueMappingInfo>,
    /// `None` leaves those it named before.
    pub filter_servers: Option<Vec<String>>,
    pub connection: u64,
    /// This is the first part of a master's whole table, or the last one, or both.
    pub begins_table: bool,
    pub ends_table: bool,
    /// The other groups of its cluster, whether or not they run.
    pub peers: Vec<String>,
}

/// What a broker is told, and what to do besides.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Registered {
    /// Whether it was not known before under this id.
    pub first: bool,
    /// Where the broker was until now that had this name and id, if on another host.
    pub displaced: Option<String>,
    /// For a replica: where its master is, and where that replicates.
    pub master: Option<Master>,
    pub notice: Option<Notice>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Master {
    pub address: String,
    pub ha_address: String,
}

/// Why a registration counts for nothing.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Rejected {
    #[error("register broker failed")]
    TopicBeforeBroker,
    #[error(
        "another broker, {holder}, is registered with this broker's id and has newer metadata (state version {version})"
    )]
    Outdated { holder: String, version: i64 },
    #[error("the nameserver has reached its limit of {BROKERS_MAX} brokers")]
    TooManyBrokers,
    #[error("the nameserver has reached its limit of {TOPICS_MAX} topics")]
    TooManyTopics,
    #[error("the nameserver has reached its limit of {BROKERS_MAX} clusters")]
    TooManyClusters,
    #[error("the {what} has {bytes} bytes, over the limit of {max}")]
    TooLong { what: &'static str, bytes: usize, max: usize },
}

impl Table {
    /// Takes a registration in, whole or not at all.
    ///
    /// The master of a group says what its topics are; without one, the replica with the lowest id
    /// does if it is of a kind that can stand in. `delete_missing` drops topics it no longer names.
    pub fn register(
        &mut self,
        registration: &Registration,
        delete_missing: bool,
        now_ms: i64,
    ) -> Result<Registered, Rejected> {
        self.refuse(registration, now_ms)?;
        let Registration { cluster, name, id, address, .. } = registration;
        let name: Arc<str> = match self.groups.get_key_value(name.as_str()) {
            Some((name, _)) => name.clone(),
            None => name.as_str().into(),
        };
        self.clusters.entry(cluster.clone()).or_default().insert(name.clone());
        let group = self.groups.entry(name.clone()).or_insert_with(|| Group::new(&name, cluster));
        let lowest_before = group.min_id();
        let known_version = group.member(address).map(|member| member.version);
        // One address is one broker: a replica that became the master is no replica any more.
        group.members.retain(|other, member| member.address != *address || other == id);
        group.outdated.take_if(|outdated| outdated.address == *address);
        let before = group.members.insert(*id, Member::new(registration, now_ms));
        let first = before.is_none();
        let host = |address: &str| address.rsplit_once(':').map(|(host, _)| host.to_owned());
        let displaced = before.map(|it| it.address).filter(|it| host(it) != host(address));
        group.describe(registration);
        self.departed.remove(&name);
        let lowest = group.min_id() == Some(*id);
        let stands_in = registration.acting_master.is_some() && *id != MASTER && lowest;
        if *id == MASTER || stands_in {
            group.peers.clone_from(&registration.peers);
        }
        let read_only = stands_in && registration.acting_master == Some(true);
        let answer = Registered {
            first,
            displaced,
            master: group.master_for(*id),
            notice: lowest_before.filter(|before| id < before).map(|_| group.notice_of_arrival()),
        };
        if *id == MASTER || stands_in {
            let changed = first || known_version != Some(registration.version);
            // A single topic is an addition, not the whole of what a broker has; so is a part of a table,
            // which comes under a version below zero, and the last part, which follows such a one.
            let part = |version: DataVersion| version.counter < 0;
            let full = registration.mappings.is_empty()
                && registration.topics.len() != 1
                && !part(registration.version)
                && !known_version.is_some_and(part);
            if (delete_missing && full) || (registration.begins_table && registration.ends_table) {
                self.delete_missing(&name, &registration.topics);
            } else {
                self.delete_unlisted(&name, registration);
            }
            self.take_topics(&name, registration, changed, read_only);
        }
        Ok(answer)
    }

    fn refuse(&mut self, registration: &Registration, now_ms: i64) -> Result<(), Rejected> {
        refuse_long(registration)?;
        let Registration { name, id, address, version, topics, .. } = registration;
        let cluster = &registration.cluster;
        if self.clusters.len() >= BROKERS_MAX && !self.clusters.contains_key(cluster) {
            return Err(Rejected::TooManyClusters);
        }
        let holder = self.groups.get(name.as_str()).and_then(|group| group.members.get(id));
        match holder {
            Some(holder) if holder.address == *address => {}
            Some(holder) if holder.version.state_version > version.state_version => {
                let rejected = Rejected::Outdated {
                    holder: holder.address.clone(),
                    version: holder.version.state_version,
                };
                // It gave up the id it had by claiming this one.
                self.leave_quietly(name, address);
                if let Some(group) = self.groups.get_mut(name.as_str()).filter(|_| *id == MASTER) {
                    group.outdated = Some(Member::new(registration, now_ms));
                }
                return Err(rejected);
            }
            Some(_) => {}
            None if topics.len() == 1 => return Err(Rejected::TopicBeforeBroker),
            None if self.groups.values().map(|it| it.members.len()).sum::<usize>()
                >= BROKERS_MAX =>
            {
                return Err(Rejected::TooManyBrokers);
            }
            None => {}
        }
        if self.topics.len() + topics.len() > TOPICS_MAX {
            let new = topics.keys().filter(|topic| !self.topics.contains_key(topic.as_str()));
            if self.topics.len() + new.count() > TOPICS_MAX {
                return Err(Rejected::TooManyTopics);
            }
        }
        Ok(())
    }

    fn take_topics(
        &mut self,
        name: &Arc<str>,
        registration: &Registration,
        changed: bool,
        read_only: bool,
    ) {
        for (key, config) in &registration.topics {
            let topic = if config.topic_name.is_empty() { key } else { &config.topic_name };
            let hosted = self.hosted.get(name).is_some_and(|it| it.contains(topic.as_str()));
            if changed || !hosted {
                let mut queues = Queues::from(config);
                if read_only {
                    queues.perm &= !perm::WRITE;
                }
                self.put_queues(name, topic, queues);
            }
            // An empty static topic loses its mapping when it becomes compacted.
            if changed && config.is_compacted() && !registration.mappings.contains_key(topic) {
                self.remove_mapping(name, topic);
            }
        }
        if changed {
            // A mapping in another broker's name, or of a topic that this one has not, could outlive both.
            let hosted = self.hosted.get(name);
            let own = registration.mappings.iter().filter(|(topic, mapping)| {
                *mapping.bname == **name && hosted.is_some_and(|it| it.contains(topic.as_str()))
            });
            for (topic, mapping) in own {
                let mappings = self.mappings.entry(topic.clone()).or_default();
                Arc::make_mut(mappings).insert(mapping.bname.clone(), mapping.clone());
            }
        }
    }

    /// At the last part of a whole table, removes the topics that no part has named.
    fn delete_unlisted(&mut self, name: &str, part: &Registration) {
        let Some(group) = self.groups.get_mut(name) else { return };
        if part.begins_table {
            let hosted = self.hosted.get(name).cloned().unwrap_or_default();
            group.unlisted = Some((part.connection, hosted));
        }

        // Parts from another connection belong to another table, or some may be lost.
        let unlisted =
            group.unlisted.take().filter(|(connection, _)| *connection == part.connection);
        let Some((connection, mut unlisted)) = unlisted else { return };
        for topic in part.topics.keys() {
            unlisted.remove(topic.as_str());
        }

        if part.ends_table {
            unlisted.iter().for_each(|topic| self.remove_queues(name, topic));
        } else {
            group.unlisted = Some((connection, unlisted));
        }
    }

    fn delete_missing(&mut self, name: &str, topics: &BTreeMap<String, TopicConfig>) {
        let hosted = self.hosted.get(name).into_iter().flatten();
        let missing: Vec<Arc<str>> =
            hosted.filter(|topic| !topics.contains_key(&***topic)).cloned().collect();
        for topic in missing {
            self.remove_queues(name, &topic);
        }
    }
}

/// Names are kept for long, and once for each topic.
fn refuse_long(registration: &Registration) -> Result<(), Rejected> {
    let Registration { cluster, name, address, ha_address, zone, topics, .. } = registration;
    let names = [
        ("cluster name", cluster),
        ("broker name", name),
        ("broker address", address),
        ("replication address", ha_address),
    ];
    let names = names.into_iter().chain(zone.as_ref().map(|zone| ("zone name", zone)));
    let names = names.chain(registration.peers.iter().map(|peer| ("broker name", peer)));
    let names = names.map(|(what, text)| (what, text.len(), NAME_BYTES_MAX));
    let topics = topics.iter().map(|(key, config)| key.len().max(config.topic_name.len()));
    let topics = topics.map(|bytes| ("topic name", bytes, TOPIC_NAME_BYTES_MAX));
    match names.chain(topics).find(|(_, bytes, max)| bytes > max) {
        Some((what, bytes, max)) => Err(Rejected::TooLong { what, bytes, max }),
        None => Ok(()),
    }
}

impl Group {
    fn describe(&mut self, registration: &Registration) {
        let data = Arc::make_mut(&mut self.data);
        data.enable_acting_master = registration.acting_master == Some(true);
        data.zone_name.clone_from(&registration.zone);
        if let Some(servers) = &registration.filter_servers {
            let by_address = Arc::make_mut(&mut self.filter_servers);
            if servers.is_empty() {
                by_address.remove(&registration.address);
            } else {
                by_address.insert(registration.address.clone(), servers.clone());
            }
        }
        self.show_members();
    }

    fn master_for(&self, id: i64) -> Option<Master> {
        let master = self.members.get(&MASTER).filter(|_| id != MASTER)?;
        Some(Master { address: master.address.clone(), ha_address: master.ha_address.clone() })
    }

    /// What to tell the others of a broker that came with the lowest id.
    fn notice_of_arrival(&self) -> Notice {
        let (min_id, arrived) = self.members.iter().next().expect("a broker has just come");
        let others = self.members.iter().filter(|(id, _)| self.members.len() == 1 || *id != min_id);
        Notice {
            min_id: *min_id,
            min_address: arrived.address.clone(),
            offline_address: None,
            ha_address: Some(arrived.ha_address.clone()),
            recipients: others.map(|(_, member)| member.address.clone()).collect(),
        }
    }
}

impl Member {
    fn new(registration: &Registration, now_ms: i64) -> Self {
        Self {
            address: registration.address.clone(),
            ha_address: registration.ha_address.clone(),
            version: registration.version,
            seen_ms: now_ms,
            silence_max_ms: registration.silence_max_ms.unwrap_or(SILENCE_MAX_MS),
            connection: registration.connection,
        }
    }
}

impl From<&TopicConfig> for Queues {
    fn from(config: &TopicConfig) -> Self {
        Self {
            read: config.read_queue_nums,
            write: config.write_queue_nums,
            perm: config.perm,
            sys_flag: config.topic_sys_flag,
            for_keys: if perm::may_write(config.perm) { config.write_queue_nums } else { 0 },
            is_fifo: ordering::is_fifo(&config.attributes),
        }
    }
}
