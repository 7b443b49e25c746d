//! The connected clients: producers and consumers by group, their subscriptions, and when they were last seen.
//!
//! Does no I/O and reads no clock; what it returns says who has to be told of a change.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::SocketAddr;
use std::sync::Arc;

use auth::Principal;
use parking_lot::Mutex;
use protocol::body::{
    ConnectedClient, ConsumeFromWhere, ConsumeType, ConsumerData, HeartbeatData, MessageModel,
    SubscriptionData,
};
use protocol::language::Language;
use protocol::name::retry_group;
use remoting::peer::Peer;

/// Groups one client may belong to; a heartbeat with more is refused.
pub const GROUPS_PER_CLIENT_MAX: usize = 10_000;
/// Bytes of a client's id, which is kept for each of its groups and locks.
pub const CLIENT_ID_BYTES_MAX: usize = 1024;
/// Bytes of a producer group, and of each name in a lock.
pub const NAME_BYTES_MAX: usize = 255;

use crate::small_map::SmallMap;

/// One client of a group.
#[derive(Debug, Clone)]
pub struct Member {
    pub client_id: String,
    pub language: Language,
    pub version: i32,
    pub peer: Arc<Peer>,
    /// Who signed its heartbeat; nobody where nobody is asked who they are.
    pub principal: Option<Principal>,
    pub heard_ms: i64,
    /// Of the last full heartbeat of this client.
    pub fingerprint: i32,
    /// When the client joined the group.
    pub joined_ms: i64,
    /// A digest of a consumer's topics and filters, by which the members of a group are compared.
    pub subscriptions: u32,
}

/// A consumer group with members.
#[derive(Debug, Clone)]
pub struct ConsumerGroup {
    pub consume_type: ConsumeType,
    pub message_model: MessageModel,
    pub consume_from_where: ConsumeFromWhere,
    pub subscriptions: SmallMap<String, SubscriptionData>,
    /// The digest of `subscriptions`, to compare with that of a member.
    digest: u32,
    /// By the id of the member's connection.
    pub members: SmallMap<u64, Member>,
}

/// Everyone who is connected.
#[derive(Debug, Default)]
pub struct Clients {
    table: Mutex<Table>,
}

#[derive(Debug, Default)]
struct Table {
    consumers: HashMap<String, ConsumerGroup>,
    producers: HashMap<String, BTreeMap<u64, Member>>,
    /// The groups of each connection, so that one that goes does not have to be looked for in all.
    groups_of: HashMap<u64, Groups>,
}

#[derive(Debug, Default)]
struct Groups {
    consumers: BTreeSet<String>,
    producers: BTreeSet<String>,
}

/// Members of a group whose membership or subscription changed; they have to look again.
#[derive(Debug)]
pub struct Changed {
    pub group: String,
    pub members: Vec<Arc<Peer>>,
}

/// What a heartbeat leads to.
#[derive(Debug, Default)]
pub struct Heard {
    pub changed: Vec<Changed>,
    /// A beat without subscriptions came from a client whose subscriptions are not known.
    pub full_beat_wanted: bool,
    /// What is probably a mistake: messages go to whoever does not want them, or to nobody.
    pub doubts: Vec<Mismatch>,
}

/// Members of a group that do not go together.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Mismatch {
    /// Two connections say the same client id, so that queues are shared out as if they were one.
    SameId { group: String, client: String, at: [SocketAddr; 2] },
    /// One member subscribes to something else than the others; the last one to speak decides for all.
    OtherSubscription { group: String, client: String, at: SocketAddr, topic: String },
}

impl std::fmt::Display for Mismatch {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::SameId { group, client, at: [one, other] } => write!(
                f,
                "two clients of group {group} have the same id {client}, at {one} and {other}, so some queues are \
                 consumed twice and others not at all; give each client a unique instanceName"
            ),
            Self::OtherSubscription { group, client, at, topic } => write!(
                f,
                "client {client} at {at} has a different subscription to {topic} than the rest of group {group}, \
                 so members can skip messages that other members subscribe to; move the client to its own group"
            ),
        }
    }
}

/// A digest of topics and filters that ignores their order and the retry topic.
fn digest<'s>(subscriptions: impl Iterator<Item = &'s SubscriptionData>) -> u32 {
    let of_one = |it: &SubscriptionData| {
        let mut tags: Vec<_> = it.sub_string.split("||").map(str::trim).collect();
        tags.retain(|tag| !matches!(*tag, "" | "*"));
        tags.sort_unstable();
        crc32fast::hash(format!("{} {tags:?}", it.topic).as_bytes())
    };
    let own = subscriptions.filter(|it| retry_group(&it.topic).is_none());
    own.map(of_one).fold(0, u32::wrapping_add)
}

impl ConsumerGroup {
    fn new(data: &ConsumerData) -> Self {
        Self {
            consume_type: data.consume_type,
            message_model: data.message_model,
            consume_from_where: data.consume_from_where,
            subscriptions: SmallMap::default(),
            digest: 0,
            members: SmallMap::default(),
        }
    }

    /// Whether the group's subscriptions are those of the member on a connection, or of all members if it has none.
    fn agrees_with(&self, peer_id: u64) -> bool {
        let agrees = |member: &Member| member.subscriptions == self.digest;
        self.members.get(&peer_id).map_or_else(|| self.members.values().all(agrees), agrees)
    }

    /// Adds or replaces a member. Returns whether it is new.
    fn insert(&mut self, member: &Member, data: &ConsumerData) -> bool {
        let subscriptions = digest(data.subscription_data_set.iter());
        let joined_ms = self.members.get(&member.peer.id).unwrap_or(member).joined_ms;
        let member = Member { joined_ms, subscriptions, ..member.clone() };
        self.members.insert(member.peer.id, member).is_none()
    }

    /// Takes what a member says; true when that is news. The newest subscription of a topic holds,
    /// and what the member does not name any more is gone.
    fn subscribe(&mut self, data: &ConsumerData) -> bool {
        let mut changed = false;
        for new in &data.subscription_data_set {
            match self.subscriptions.get(&new.topic) {
                Some(old) if old.sub_version >= new.sub_version => {}
                old => {
                    changed |= old.is_none();
                    self.subscriptions.insert(new.topic.clone(), new.clone());
                }
            }
        }
        let named =
            |topic: &String| data.subscription_data_set.iter().any(|new| new.topic == *topic);
        let before = self.subscriptions.len();
        self.subscriptions.retain(|topic, _| named(topic));
        self.digest = digest(self.subscriptions.values());
        changed || self.subscriptions.len() != before
    }

    /// What does not go together with a member that has just joined.
    fn doubts(&self, data: &ConsumerData, new: &Member) -> Vec<Mismatch> {
        let group = || data.group_name.clone();
        let client = || new.client_id.clone();
        let mut others = self.members.values().filter(|other| other.peer.id != new.peer.id);
        let twin = others.find(|other| other.client_id == new.client_id && !other.peer.is_closed());
        let twin = twin.map(|other| Mismatch::SameId {
            group: group(),
            client: client(),
            at: [other.peer.remote, new.peer.remote],
        });
        // A group whose only member it is may subscribe to something new.
        let differs = |new: &&SubscriptionData| {
            let known = self.subscriptions.get(&new.topic);
            self.members.len() > 1 && known.is_some_and(|old| old.sub_string != new.sub_string)
        };
        let other = data.subscription_data_set.iter().find(differs);
        let other = other.map(|subscription| Mismatch::OtherSubscription {
            group: group(),
            client: client(),
            at: new.peer.remote,
            topic: subscription.topic.clone(),
        });
        twin.into_iter().chain(other).collect()
    }

    fn peers(&self) -> Vec<Arc<Peer>> {
        self.members.values().map(|member| member.peer.clone()).collect()
    }

    pub fn client_ids(&self) -> Vec<String> {
        let mut ids: Vec<String> =
            self.members.values().map(|member| member.client_id.clone()).collect();
        ids.sort_unstable();
        ids.dedup();
        ids
    }
}

impl Clients {
    /// Takes a heartbeat of `peer`.
    pub fn heard(
        &self,
        data: &HeartbeatData,
        peer: &Arc<Peer>,
        principal: Option<&Principal>,
        language: Language,
        version: i32,
        now_ms: i64,
    ) -> Heard {
        let mut heard = Heard::default();
        let mut table = self.table.lock();
        let table = &mut *table;
        let member = Member {
            client_id: data.client_id.clone(),
            language,
            version,
            peer: peer.clone(),
            principal: principal.cloned(),
            heard_ms: now_ms,
            fingerprint: data.heartbeat_fingerprint,
            joined_ms: now_ms,
            subscriptions: 0,
        };
        for consumer in &data.consumer_data_set {
            let known = table.consumers.get_mut(&consumer.group_name);
            if data.without_sub {
                let same = known.and_then(|group| group.members.get_mut(&peer.id));
                match same.filter(|member| member.fingerprint == data.heartbeat_fingerprint) {
                    Some(member) => member.heard_ms = now_ms,
                    None => heard.full_beat_wanted = true,
                }
                continue;
            }
            let group = match known {
                Some(group) => group,
                None => table
                    .consumers
                    .entry(consumer.group_name.clone())
                    .or_insert_with(|| ConsumerGroup::new(consumer)),
            };
            group.consume_type = consumer.consume_type;
            group.message_model = consumer.message_model;
            group.consume_from_where = consumer.consume_from_where;
            let joined = group.insert(&member, consumer);
            if joined {
                heard.doubts.extend(group.doubts(consumer, &member));
                let groups = table.groups_of.entry(peer.id).or_default();
                groups.consumers.insert(consumer.group_name.clone());
            }
            if group.subscribe(consumer) || joined {
                let members = group.peers();
                heard.changed.push(Changed { group: consumer.group_name.clone(), members });
            }
        }
        for producer in &data.producer_data_set {
            let group = table.producers.entry(producer.group_name.clone()).or_default();
            if group.insert(peer.id, member.clone()).is_none() {
                let groups = table.groups_of.entry(peer.id).or_default();
                groups.producers.insert(producer.group_name.clone());
            }
        }
        heard
    }

    /// A client leaves a producer group, a consumer group or both.
    pub fn left(
        &self,
        peer_id: u64,
        producer_group: Option<&str>,
        consumer_group: Option<&str>,
    ) -> Vec<Changed> {
        let mut table = self.table.lock();
        if let Some(group) = producer_group {
            table.leave_producers(peer_id, group);
        }
        consumer_group.and_then(|group| table.leave_consumers(peer_id, group)).into_iter().collect()
    }

    /// A connection is gone.
    pub fn closed(&self, peer_id: u64) -> Vec<Changed> {
        self.table.lock().leave(peer_id)
    }

    /// Clients that were silent for `expiry_ms`.
    pub fn expire(&self, now_ms: i64, expiry_ms: i64) -> Vec<Changed> {
        let mut table = self.table.lock();
        let silent = |member: &Member| now_ms - member.heard_ms > expiry_ms;
        let consumers = table.consumers.values().flat_map(|group| group.members.values());
        let producers = table.producers.values().flat_map(BTreeMap::values);
        let gone: BTreeSet<u64> =
            consumers.chain(producers).filter(|m| silent(m)).map(|m| m.peer.id).collect();
        gone.into_iter().flat_map(|peer| table.leave(peer)).collect()
    }

    pub fn consumer_group(&self, group: &str) -> Option<ConsumerGroup> {
        self.table.lock().consumers.get(group).cloned()
    }

    /// The subscription of a group to a topic, and how the group consumes.
    pub fn subscription(
        &self,
        group: &str,
        topic: &str,
    ) -> Option<(MessageModel, Option<SubscriptionData>)> {
        let table = self.table.lock();
        let group = table.consumers.get(group)?;
        Some((group.message_model, group.subscriptions.get(topic).cloned()))
    }

    /// Like [`Self::subscription`], and whether the member that pulls on this connection has the group's subscriptions.
    pub fn subscription_for_pull(
        &self,
        group: &str,
        topic: &str,
        peer_id: u64,
    ) -> Option<(MessageModel, Option<SubscriptionData>, bool)> {
        let table = self.table.lock();
        let group = table.consumers.get(group)?;
        Some((
            group.message_model,
            group.subscriptions.get(topic).cloned(),
            group.agrees_with(peer_id),
        ))
    }

    /// Whether a member of the group subscribes to the topic.
    pub fn subscribes(&self, group: &str, topic: &str) -> bool {
        let table = self.table.lock();
        table.consumers.get(group).is_some_and(|group| group.subscriptions.contains_key(topic))
    }

    /// Visits each subscription with the name of its group.
    pub fn visit_subscriptions(&self, mut visit: impl FnMut(&str, &SubscriptionData)) {
        for (name, group) in &self.table.lock().consumers {
            group.subscriptions.values().for_each(|it| visit(name, it));
        }
    }

    pub fn consumer_groups(&self) -> Vec<(String, ConsumerGroup)> {
        let table = self.table.lock();
        table.consumers.iter().map(|(name, group)| (name.clone(), group.clone())).collect()
    }

    /// Groups with members that subscribe to a topic.
    pub fn groups_consuming(&self, topic: &str) -> Vec<String> {
        let table = self.table.lock();
        let groups =
            table.consumers.iter().filter(|(_, group)| group.subscriptions.contains_key(topic));
        groups.map(|(name, _)| name.clone()).collect()
    }

    pub fn producer_group(&self, group: &str) -> Vec<Member> {
        let table = self.table.lock();
        table
            .producers
            .get(group)
            .map(|group| group.values().cloned().collect())
            .unwrap_or_default()
    }

    pub fn producer_groups(&self) -> Vec<(String, Vec<Member>)> {
        let table = self.table.lock();
        let groups = table.producers.iter();
        groups.map(|(name, group)| (name.clone(), group.values().cloned().collect())).collect()
    }

    /// The ids of the connections that have members of groups, in ascending order.
    pub fn connections(&self) -> BTreeSet<u64> {
        self.table.lock().groups_of.keys().copied().collect()
    }

    /// The clients on one connection, each with its groups.
    pub fn on_connection(&self, id: u64) -> Vec<ConnectedClient> {
        let table = self.table.lock();
        let Some(groups) = table.groups_of.get(&id) else { return Vec::new() };
        let consumer = |name| Some((name, true, table.consumers.get(name)?.members.get(&id)?));
        let producer = |name| Some((name, false, table.producers.get(name)?.get(&id)?));
        let consumers = groups.consumers.iter().filter_map(consumer);
        let mut clients = BTreeMap::new();
        for (group, consumes, member) in
            consumers.chain(groups.producers.iter().filter_map(producer))
        {
            let client = clients.entry(&member.client_id).or_insert_with(|| ConnectedClient {
                client_id: member.client_id.clone(),
                address: member.peer.remote.to_string(),
                user: member.principal.as_ref().map(|it| it.name().to_owned()),
                language: member.language.name().to_owned(),
                version: member.version,
                heartbeat_timestamp: member.heard_ms,
                ..ConnectedClient::default()
            });
            let groups =
                if consumes { &mut client.consumer_groups } else { &mut client.producer_groups };
            groups.push(String::clone(group));
        }
        clients.into_values().collect()
    }

    /// The connection of a client of any group.
    pub fn find(&self, client_id: &str) -> Option<Arc<Peer>> {
        let table = self.table.lock();
        let consumers = table.consumers.values().flat_map(|group| group.members.values());
        let producers = table.producers.values().flat_map(BTreeMap::values);
        let mut members = consumers.chain(producers);
        members.find(|member| member.client_id == client_id).map(|member| member.peer.clone())
    }
}

impl Table {
    fn leave(&mut self, peer_id: u64) -> Vec<Changed> {
        let Groups { consumers, producers } = self.groups_of.remove(&peer_id).unwrap_or_default();
        producers.iter().for_each(|group| self.leave_producers(peer_id, group));
        consumers.iter().filter_map(|group| self.leave_consumers(peer_id, group)).collect()
    }

    fn leave_producers(&mut self, peer_id: u64, group: &str) {
        if let Some(members) = self.producers.get_mut(group) {
            members.remove(&peer_id);
            if members.is_empty() {
                self.producers.remove(group);
            }
        }
        self.forget(peer_id, |groups| groups.producers.remove(group));
    }

    fn leave_consumers(&mut self, peer_id: u64, group: &str) -> Option<Changed> {
        self.forget(peer_id, |groups| groups.consumers.remove(group));
        let consumers = self.consumers.get_mut(group)?;
        consumers.members.remove(&peer_id)?;
        let changed = Changed { group: group.to_owned(), members: consumers.peers() };
        if consumers.members.is_empty() {
            self.consumers.remove(group);
        }
        Some(changed)
    }

    fn forget(&mut self, peer_id: u64, forget: impl FnOnce(&mut Groups) -> bool) {
        if let Some(groups) = self.groups_of.get_mut(&peer_id) {
            forget(groups);
            if groups.consumers.is_empty() && groups.producers.is_empty() {
                self.groups_of.remove(&peer_id);
            }
        }
    }
}
