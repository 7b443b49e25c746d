//! The connected clients: producers and consumers by group, their subscriptions, and when they were last seen.
//!
//! Does no I/O and reads no clock; what it returns says who has to be told of a change.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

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

use crate::consumer::Consumer;
use crate::filters::{Selector, stored_form};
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
    /// A consumer's own subscriptions, by topic.
    pub topics: Arc<SmallMap<String, Subscribed>>,
    /// The offsets to which a reset sends a broadcasting consumer, by topic and queue.
    resets: BTreeMap<(String, i32), i64>,
}

/// The subscription of one member to one topic.
#[derive(Debug)]
pub struct Subscribed {
    pub data: SubscriptionData,
    selector: Arc<Selector>,
}

impl Member {
    /// Whether this member selects all messages of `other`, and more of one of its topics.
    fn is_wider_than(&self, other: &Self) -> bool {
        let mut is_wider = false;
        for (topic, narrow) in other.topics.iter() {
            match self.topics.get(topic) {
                Some(wide) if wide.selector.covers(&narrow.selector) => {
                    is_wider |= wide.selector != narrow.selector;
                }
                _ => return false,
            }
        }
        is_wider
    }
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
    /// The connection of one member for each different set of subscriptions.
    variants: Vec<u64>,
    /// By the id of the member's connection.
    pub members: SmallMap<u64, Member>,
}

/// Everyone who is connected.
#[derive(Debug, Default)]
pub struct Clients {
    table: Mutex<Table>,
    /// At least the number of pending resets of members. While it is 0, a pull needs no lookup.
    resets: AtomicUsize,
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
    /// One member subscribes to something else than the others.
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
                 so some queues may wait until the members agree; unless this is a rolling deployment, give the client its own group"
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
            variants: Vec::new(),
            members: SmallMap::default(),
        }
    }

    /// Adds or replaces a member. Returns the digest that it had, unless it is new.
    fn insert(&mut self, member: &Member, data: &ConsumerData) -> Option<u32> {
        let subscriptions = digest(data.subscription_data_set.iter());
        let mut topics = SmallMap::default();
        for data in &data.subscription_data_set {
            let selector = Arc::new(Selector::of(data));
            topics.insert(data.topic.clone(), Subscribed { data: data.clone(), selector });
        }

        let topics = Arc::new(topics);
        let known = self.members.get(&member.peer.id).unwrap_or(member);
        let joined_ms = known.joined_ms;
        let resets = known.resets.clone();
        let member = Member { joined_ms, subscriptions, topics, resets, ..member.clone() };
        let before = self.members.insert(member.peer.id, member).map(|it| it.subscriptions);
        if before != Some(subscriptions) {
            self.find_variants();
        }
        before
    }

    fn find_variants(&mut self) {
        let digests = self.members.iter().map(|(id, member)| (member.subscriptions, *id));
        self.variants = BTreeMap::from_iter(digests).into_values().collect();
    }

    /// One member for each different set of subscriptions. Broadcasting members share no messages,
    /// so they are not compared.
    fn variants(&self) -> impl Iterator<Item = &Member> {
        let shares = self.message_model != MessageModel::Broadcasting;
        self.variants.iter().filter(move |_| shares).filter_map(|id| self.members.get(id))
    }

    fn filters(&self, topic: &str) -> Vec<Arc<Selector>> {
        let subscribed = self.variants().filter_map(|member| member.topics.get(topic));
        subscribed.map(|it| it.selector.clone()).collect()
    }

    /// Takes what a member says; true when that is news. The newest subscription of a topic holds,
    /// and what no member names any more is gone.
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
        let before = self.subscriptions.len();
        self.drop_unused_subscriptions();
        changed || self.subscriptions.len() != before
    }

    /// Replaces each subscription that no member has by that of a member, or else removes it.
    fn drop_unused_subscriptions(&mut self) {
        let members = &self.members;
        self.subscriptions.retain(|topic, known| {
            let mut all = members.values().filter_map(|it| it.topics.get(topic)).map(|it| &it.data);
            let Some(first) = all.next() else { return false };
            if first.sub_string != known.sub_string
                && all.all(|it| it.sub_string != known.sub_string)
            {
                known.clone_from(first);
            }
            true
        });
        self.digest = digest(self.subscriptions.values());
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
        ids(self.members.values())
    }

    /// The members among which the queues are divided. While one selects more than another, only the
    /// wider one gets queues, because the other could not pass the additional messages.
    pub fn assignable_ids(&self) -> Vec<String> {
        let is_narrow = |member: &&Member| self.variants().any(|it| it.is_wider_than(member));
        let narrow =
            BTreeSet::from_iter(self.variants().filter(is_narrow).map(|it| it.subscriptions));
        ids(self.members.values().filter(|member| !narrow.contains(&member.subscriptions)))
    }
}

fn ids<'m>(members: impl Iterator<Item = &'m Member>) -> Vec<String> {
    let ids = BTreeSet::from_iter(members.map(|member| member.client_id.clone()));
    ids.into_iter().collect()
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
            topics: Arc::default(),
            resets: BTreeMap::new(),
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
            let before = group.insert(&member, consumer);
            let is_new_filter = before != group.members.get(&peer.id).map(|it| it.subscriptions);
            if before.is_none() {
                heard.doubts.extend(group.doubts(consumer, &member));
                let groups = table.groups_of.entry(peer.id).or_default();
                groups.consumers.insert(consumer.group_name.clone());
            }
            if group.subscribe(consumer) || is_new_filter {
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

    /// The connections of a consumer group's members.
    pub fn member_connections(&self, group: &str) -> Vec<u64> {
        let table = self.table.lock();
        table.consumers.get(group).iter().flat_map(|group| group.members.keys()).copied().collect()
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

    /// Like [`Self::subscription`], but prefers the subscription of the member on a connection. The flag says whether
    /// the result is certain to be that of the client that pulls.
    pub fn subscription_for_pull(
        &self,
        group: &str,
        topic: &str,
        peer_id: u64,
    ) -> Option<(MessageModel, Option<SubscriptionData>, bool)> {
        let table = self.table.lock();
        let group = table.consumers.get(group)?;
        let own = group.members.get(&peer_id).and_then(|member| member.topics.get(topic));
        let data = own.map(|it| &it.data).or_else(|| group.subscriptions.get(topic));
        let is_own =
            own.is_some() || group.members.values().all(|it| it.subscriptions == group.digest);
        Some((group.message_model, data.cloned(), is_own))
    }

    /// When the member on a connection joined a group.
    pub fn joined_ms(&self, group: &str, peer_id: u64) -> Option<i64> {
        Some(self.table.lock().consumers.get(group)?.members.get(&peer_id)?.joined_ms)
    }

    /// The client id and the user of the member on a connection.
    pub fn identity(&self, group: &str, peer_id: u64) -> Option<Consumer> {
        let table = self.table.lock();
        let member = table.consumers.get(group)?.members.get(&peer_id)?;
        Some(Consumer::new(&member.client_id, member.principal.as_ref().map(Principal::name)))
    }

    /// The filters of a group's members for a topic.
    pub fn filters(&self, group: &str, topic: &str) -> Vec<Arc<Selector>> {
        self.table.lock().consumers.get(group).map(|it| it.filters(topic)).unwrap_or_default()
    }

    /// The filters of a group's members for a topic in their stored form, if they differ.
    pub fn different_filters(&self, group: &str, topic: &str) -> Vec<(String, String)> {
        let table = self.table.lock();
        let members = table.consumers.get(group).into_iter().flat_map(ConsumerGroup::variants);
        let pairs = members.filter_map(|member| {
            let data = &member.topics.get(topic)?.data;
            Some(stored_form(data.expression_type == "SQL92", &data.sub_string))
        });
        let pairs = BTreeSet::from_iter(pairs);
        if pairs.len() < 2 {
            return Vec::new();
        }
        pairs.into_iter().map(|(kind, text)| (kind.to_owned(), text.to_owned())).collect()
    }

    /// The filter of the member on a connection, and those of the members if they differ. It is `None` for a member
    /// that selects all messages or broadcasts.
    pub fn filters_for_pull(
        &self,
        group: &str,
        topic: &str,
        peer_id: u64,
    ) -> Option<(Arc<Selector>, Vec<Arc<Selector>>)> {
        let table = self.table.lock();
        let group = table.consumers.get(group)?;
        let own = &group.members.get(&peer_id)?.topics.get(topic)?.selector;
        if own.is_all() || group.message_model == MessageModel::Broadcasting {
            return None;
        }
        let all = if group.variants.len() > 1 { group.filters(topic) } else { Vec::new() };
        Some((own.clone(), all))
    }

    /// If the group broadcasts, sends each member to these offsets with its next pull, and returns true.
    pub fn reset_broadcast(&self, group: &str, topic: &str, offsets: &BTreeMap<i32, i64>) -> bool {
        let mut table = self.table.lock();
        let group = table.consumers.get_mut(group);
        let Some(group) = group.filter(|it| it.message_model == MessageModel::Broadcasting) else {
            return false;
        };

        for id in Vec::from_iter(group.members.keys().copied()) {
            let Some(member) = group.members.get_mut(&id) else { continue };
            for (queue_id, offset) in offsets {
                if member.resets.insert((topic.to_owned(), *queue_id), *offset).is_none() {
                    self.resets.fetch_add(1, Ordering::Relaxed);
                }
            }
        }
        true
    }

    /// The offset to which [`Self::reset_broadcast`] sends the member on a connection. It is returned once.
    #[inline]
    pub fn take_reset(&self, group: &str, topic: &str, queue_id: i32, peer_id: u64) -> Option<i64> {
        if self.resets.load(Ordering::Relaxed) == 0 {
            return None;
        }
        let mut table = self.table.lock();
        let member = table.consumers.get_mut(group)?.members.get_mut(&peer_id)?;
        if member.resets.is_empty() {
            return None;
        }
        let offset = member.resets.remove(&(topic.to_owned(), queue_id))?;
        self.resets.fetch_sub(1, Ordering::Relaxed);
        Some(offset)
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
        consumers.find_variants();
        consumers.drop_unused_subscriptions();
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
