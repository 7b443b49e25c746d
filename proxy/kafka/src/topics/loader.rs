//! Reads a topic from the nameservers and brokers, and keeps its stored record up to date.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use admin::cluster::{Cluster, body};
use admin::query::is_internal;
use admin::scope::Scope;
use admin::topics::new_record;
use admin::update::put_topic;
use backend::route::Route;
use futures_util::future::BoxFuture;
use json::Exact;
use kafka_core::context::concurrently;
use kafka_core::error::Refusal;
use kafka_core::outages::Outages;
use kafka_core::topics::table::{Groups, State, Topic, follow};
use kafka_core::topics::{TopicSource, names};
use kafka_protocol::error::ResponseError;
use protocol::attributes::{KAFKA_ID, MESSAGE_TYPE};
use protocol::body::TopicConfig;
use protocol::body::scaling::GroupStatus;
use protocol::kafka::{CONFIG_TOPIC, HEIR_PREFIX, TopicRecord, producer_state};
use protocol::request::RequestCode;
use remoting::clock;
use worker::{ConfigStore, PutError};

use super::epochs;
use crate::survey::Survey;

const KEY_PREFIX: &str = "topic/";
const DELETED_PREFIX: &str = "deleted/";
/// How long the lookup of a known topic waits for the broker that has the records.
const STORE_WAIT: Duration = Duration::from_secs(1);
const ATTEMPTS_MAX: usize = 5;

#[derive(Debug)]
pub(crate) struct Loader {
    pub(super) cluster: Cluster,
    pub(super) store: Arc<ConfigStore>,
    pub(super) outages: Arc<Outages>,
    pub(super) survey: Arc<Survey>,
}

impl TopicSource for Loader {
    fn look_up<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<Option<Topic>, Refusal>> {
        Box::pin(self.load(name))
    }

    fn names(&self) -> BoxFuture<'_, HashMap<u128, String>> {
        Box::pin(async move {
            // While that broker is down, no topic is created, so the local copy is enough.
            let _ = tokio::time::timeout(STORE_WAIT, self.catch_up()).await;
            self.names_by_id()
        })
    }

    fn raise_lead<'a>(
        &'a self,
        stored: &'a str,
        lead_ms: i64,
    ) -> BoxFuture<'a, Result<(), Refusal>> {
        let raising = async move {
            self.catch_up().await?;
            for _ in 0..ATTEMPTS_MAX {
                let (record, revision) = self.record_with_revision(stored);
                let Some(record) = record.filter(|record| record.lead_ms < Some(lead_ms)) else {
                    return Ok(());
                };
                let record = TopicRecord { lead_ms: Some(lead_ms), ..record };
                match self.save(stored, Some(&record), revision).await {
                    Err(PutError::Conflict) => {}
                    saved => return saved.map(drop).map_err(Refusal::from),
                }
            }
            Err(Refusal::from(PutError::Conflict))
        };
        Box::pin(async move {
            tokio::time::timeout(STORE_WAIT, raising).await.map_err(Refusal::unavailable)?
        })
    }
}

impl Loader {
    /// The local copy of all records.
    pub(super) fn records(&self) -> Vec<TopicRecord> {
        self.store.under(KEY_PREFIX).iter().filter_map(|entry| entry.read().ok()).collect()
    }

    pub(super) fn names_by_id(&self) -> HashMap<u128, String> {
        let entry =
            |record: TopicRecord| Some((u128::from_str_radix(&record.id, 16).ok()?, record.name));
        self.records().into_iter().filter_map(entry).collect()
    }

    /// The local copy of a topic's record.
    pub(crate) fn record(&self, stored: &str) -> Option<TopicRecord> {
        self.record_with_revision(stored).0
    }

    /// The revision of the local copy, which is the condition for replacing it.
    pub(crate) fn revision(&self, stored: &str) -> Option<i64> {
        self.store.get(&format!("{KEY_PREFIX}{stored}")).map(|entry| entry.revision)
    }

    /// Reads both from the same version of the local copy.
    pub(crate) fn record_with_revision(&self, stored: &str) -> (Option<TopicRecord>, Option<i64>) {
        let entry = self.store.get(&format!("{KEY_PREFIX}{stored}"));
        let record = entry.as_ref().and_then(|entry| entry.value.read().ok());
        (record, entry.map(|entry| entry.revision))
    }

    pub(crate) async fn catch_up(&self) -> Result<(), Refusal> {
        let Some(holder) = self.outages.holder(CONFIG_TOPIC).await? else { return Ok(()) };
        Ok(self.outages.watch(&holder, Box::pin(self.store.read_all()).as_mut()).await??)
    }

    pub(crate) async fn save(
        &self,
        stored: &str,
        record: Option<&TopicRecord>,
        revision: Option<i64>,
    ) -> Result<i64, PutError> {
        let value =
            record.map(|record| Exact::of(record).expect("a record has only strings as keys"));
        Box::pin(self.store.put(&format!("{KEY_PREFIX}{stored}"), value, revision)).await
    }

    /// Removes the record of a deleted topic, and keeps the time for [`Self::predecessor`].
    pub(crate) async fn remove(&self, stored: &str) -> Result<(), PutError> {
        let key = format!("{DELETED_PREFIX}{stored}");
        let now_ms = Exact::from(serde_json::Value::from(clock::now_ms()));
        let revision = self.store.get(&key).map(|entry| entry.revision);
        if let Err(PutError::Failed(failed)) =
            Box::pin(self.store.put(&key, Some(now_ms), revision)).await
        {
            return Err(failed.into());
        }
        self.save(stored, None, self.revision(stored)).await.map(drop)
    }

    /// Removes at most `count` times of deletions that no producer needs any more. After a failure,
    /// a later deletion removes them.
    pub(crate) async fn expire_deletions(&self, count: usize) {
        let limit_ms = clock::now_ms() - producer_state::EXPIRY_MS;
        let is_expired = |at_ms: &Exact| at_ms.as_i64() < Some(limit_ms);
        if self.store.find(DELETED_PREFIX, |at_ms| is_expired(at_ms).then_some(())).is_none() {
            return;
        }

        let mut expired = Vec::new();
        for (name, _) in self.store.entries_under(DELETED_PREFIX) {
            let key = format!("{DELETED_PREFIX}{name}");
            let entry = self.store.get(&key).filter(|entry| is_expired(&entry.value));
            expired.extend(entry.map(|entry| (key, entry.revision)));
        }
        expired.truncate(count);
        concurrently(expired, |(key, revision)| async move {
            let _ = Box::pin(self.store.put(&key, None, Some(revision))).await;
        })
        .await;
    }

    /// The former groups of a new topic. A deleted namesake counts as a group that has left,
    /// because its producers continue with their sequence numbers.
    pub(crate) fn predecessor(&self, stored: &str) -> BTreeMap<String, i64> {
        let deleted = || self.store.get(&format!("{DELETED_PREFIX}{stored}"))?.value.as_i64();
        let at_ms = self.record(stored).map(|_| clock::now_ms()).or_else(deleted);
        BTreeMap::from_iter(at_ms.map(|at_ms| (String::new(), at_ms)))
    }

    /// Returns `None` if the topic does not exist, or if Kafka's clients cannot use it.
    pub(crate) async fn load(&self, name: &str) -> Result<Option<Topic>, Refusal> {
        let (first, other) = names::stored(name)?;
        let mut doubt = None;
        for stored in [Some(first), other].into_iter().flatten() {
            for attempt in 1.. {
                match Box::pin(self.load_stored(&stored)).await? {
                    Loaded::Topic(topic) => return Ok(Some(*topic)),
                    Loaded::Missing => break,
                    Loaded::Unknown(refusal) => {
                        doubt = Some(refusal);
                        break;
                    }
                    Loaded::Conflict if attempt < ATTEMPTS_MAX => {}
                    Loaded::Conflict => return Err(PutError::Conflict.into()),
                }
            }
        }
        doubt.map_or(Ok(None), Err)
    }

    async fn load_stored(&self, stored: &str) -> Result<Loaded, Refusal> {
        if self.record(stored).is_some() {
            // The local copy is enough while that broker is down, because every change is
            // conditional.
            let _ = tokio::time::timeout(STORE_WAIT, self.catch_up()).await;
        } else {
            self.catch_up().await?;
        }

        let (old, revision) = self.record_with_revision(stored);
        let route = self.route(stored).await?;

        // The state of the groups matters for a new topic, and after a group has lost the topic.
        let lacks = |group: &String| !group.is_empty() && route.holder(group).is_none();
        let needs_groups = old.as_ref().is_none_or(|old| {
            holders(old).chain(old.former.keys()).any(lacks)
                || old.former.keys().any(|group| self.heir(group).is_some())
        });
        let mut groups = Groups::new();
        if needs_groups {
            groups = self.groups().await?;
            Box::pin(self.confirm_losses(stored, old.as_ref(), &route, &mut groups)).await?;
        }

        let configs = self.configs(stored, &route).await;
        let found = Vec::from_iter(configs.iter().flatten().flatten());
        let failure = configs.iter().find_map(|config| config.as_ref().err().cloned());
        let Some((_, config)) = found.first() else {
            failure.map_or(Ok(()), Err)?;
            return self.without_brokers(stored, old, &groups).await;
        };

        // A record whose id no broker has belongs to a deleted topic with the same name.
        let has_id =
            |id| found.iter().any(|(_, config)| config.attributes.get(KAFKA_ID) == Some(id));
        let mut record = match &old {
            Some(old) if has_id(&old.id) => old.clone(),
            _ if is_lite(config) => return Ok(Loaded::Missing),
            _ if !stored.starts_with('%') && is_internal(&self.cluster.info().await?, stored) => {
                return Ok(Loaded::Missing);
            }
            _ => {
                // The partitions of a static or compacted topic are its queue ids, whichever groups
                // are down.
                if old.is_some() || route.leaders.is_empty() && !config.is_compacted() {
                    failure.map_or(Ok(()), Err)?;
                    require_masters(&self.groups().await?)?;
                }
                self.check_owner(stored).await?;
                TopicRecord { former: self.predecessor(stored), ..new_record(config, old.as_ref()) }
            }
        };

        for (address, config) in &found {
            if config.attributes.get(KAFKA_ID) != Some(&record.id) {
                let attributes = BTreeMap::from([(format!("+{KAFKA_ID}"), record.id.clone())]);
                let marked = TopicConfig { attributes, ..config.clone() };
                put_topic(&self.cluster, address, &marked).await?;
            }
        }

        Box::pin(self.forget_reopened(stored, &mut record, &route)).await?;
        follow(&mut record, &route, config.is_compacted(), clock::now_ms());
        Box::pin(epochs::follow(self, stored, &mut record, &route)).await;
        if old.as_ref() != Some(&record) {
            match self.save(stored, Some(&record), revision).await {
                Err(PutError::Conflict) => return Ok(Loaded::Conflict),
                saved => saved?,
            };
            if groups.is_empty() {
                groups = self.groups().await?;
            }
        }

        self.add_heirs(&mut record.former, &groups);
        Ok(Loaded::Topic(Box::new(Topic::new(record, config.clone(), &route, &groups))))
    }

    /// A group that has the topic anew, or has the name of a retired one, gets new partitions.
    async fn forget_reopened(
        &self,
        stored: &str,
        record: &mut TopicRecord,
        route: &Route,
    ) -> Result<(), Refusal> {
        for holder in &route.brokers {
            // The route alone is no proof, because it can be outdated.
            if holder.writable
                && record.earlier.iter().any(|earlier| earlier.broker == holder.broker)
            {
                let reply = self
                    .cluster
                    .plain(&holder.address, RequestCode::GetGroupStatus, Vec::new())
                    .await?;
                if !body::<GroupStatus>(&reply)?.closed_topics.contains_key(stored) {
                    record.earlier.retain(|earlier| earlier.broker != holder.broker);
                }
            }
        }
        Ok(())
    }

    /// The group that has the producer states of a retired one.
    fn heir(&self, group: &str) -> Option<String> {
        self.store.get(&format!("{HEIR_PREFIX}{group}"))?.value.read().ok()
    }

    /// Adds the heirs of retired groups, which then do not count as lost.
    fn add_heirs(&self, former: &mut BTreeMap<String, i64>, groups: &Groups) {
        let mut rest = Vec::from_iter(former.clone());
        while let Some((group, at_ms)) = rest.pop() {
            if let Some(heir) = self.heir(&group).filter(|heir| former.get(heir) < Some(&at_ms)) {
                former.insert(heir.clone(), at_ms);
                rest.push((heir, at_ms));
            }
        }
        former.retain(|group, _| groups.contains_key(group) || self.heir(group).is_none());
    }

    /// A route can lag behind a broker that starts. A group therefore counts as down, unless it
    /// says that it lacks the topic. The same holds for a group that the nameservers do not list,
    /// unless the brokers say that it is no longer part of the cluster.
    async fn confirm_losses(
        &self,
        stored: &str,
        record: Option<&TopicRecord>,
        route: &Route,
        groups: &mut Groups,
    ) -> Result<(), Refusal> {
        let Some(record) = record else { return Ok(()) };
        let info = self.cluster.info().await?;

        let named = holders(record).chain(record.former.keys());
        let unlisted =
            Vec::from_iter(named.filter(|it| !it.is_empty() && !groups.contains_key(*it)));
        if !unlisted.is_empty() {
            let known = Box::pin(self.cluster.known_groups(&info)).await.ok();
            let is_down = |name: &&String| {
                known
                    .as_ref()
                    .is_none_or(|known| known.groups.get(*name).is_some_and(|it| !it.has_left()))
            };
            groups.extend(unlisted.into_iter().filter(is_down).map(|name| (name.clone(), false)));
        }

        // A group may have lost its master since `groups` was read.
        for name in BTreeSet::from_iter(holders(record).filter(|it| route.holder(it).is_none())) {
            let group = info.broker_addr_table.get(name);
            if let Some(master) = group.and_then(|group| group.broker_addrs.get(&0)) {
                let config =
                    self.outages.ask(name, self.cluster.topic_config(master, stored)).await;
                groups.insert(name.clone(), matches!(config, Ok(None)));
            } else if let Some(has_master) = groups.get_mut(name) {
                *has_master = false;
            }
        }
        Ok(())
    }

    /// Clusters that share nameservers also share the records, so one must not replace the record
    /// of another.
    pub(crate) async fn check_owner(&self, stored: &str) -> Result<(), Refusal> {
        let Some(record) = self.record(stored) else { return Ok(()) };
        let own = self.groups().await?;
        let all = self.cluster.with_scope(Scope::All);
        for (name, group) in Box::pin(all.known_info()).await?.broker_addr_table {
            if !own.contains_key(&name)
                && record.partitions.iter().any(|(holder, _)| *holder == name)
            {
                let cluster = group.cluster;
                let message = format!(
                    "Kafka clients use this name in the cluster `{cluster}`; choose another"
                );
                return Err(Refusal::new(ResponseError::PolicyViolation, message));
            }
        }
        Ok(())
    }

    /// A topic that no master has was deleted, unless its broker group is down.
    async fn without_brokers(
        &self,
        stored: &str,
        record: Option<TopicRecord>,
        groups: &Groups,
    ) -> Result<Loaded, Refusal> {
        let Some(record) = record else {
            let Err(refusal) = require_masters(groups) else { return Ok(Loaded::Missing) };
            // Without the records, not even the other stored name can be looked up.
            if !self.store.exists().await? {
                return Err(refusal);
            }
            return Ok(Loaded::Unknown(refusal));
        };

        let config = TopicConfig { topic_name: stored.to_owned(), ..TopicConfig::default() };
        let topic = Topic::new(record, config, &Route::default(), groups);
        let is_down = topic.partitions.iter().any(|partition| partition.state == State::Offline);
        Ok(if is_down { Loaded::Topic(Box::new(topic)) } else { Loaded::Missing })
    }

    /// The current route. The proxy's cache of routes keeps a deleted topic for a minute.
    pub(crate) async fn route(&self, stored: &str) -> Result<Route, Refusal> {
        Ok(Route::new(&self.cluster.route_if_any(stored).await?.unwrap_or_default()))
    }

    pub(crate) async fn groups(&self) -> Result<Groups, Refusal> {
        let all = Box::pin(self.cluster.known_info()).await?.broker_addr_table;
        if all.is_empty() {
            return Err(Refusal::unavailable("no broker has registered with the nameservers"));
        }

        let responds = |name: &str| self.outages.check(name).is_ok();
        Ok(all
            .iter()
            .map(|(name, group)| {
                (name.clone(), group.broker_addrs.contains_key(&0) && responds(name))
            })
            .collect())
    }

    /// The address of each master in a route, with its configuration of the topic.
    pub(crate) async fn configs(
        &self,
        stored: &str,
        route: &Route,
    ) -> Vec<Result<Option<(String, TopicConfig)>, Refusal>> {
        let holders = Vec::from_iter(route.readable_first());
        let mut configs = Vec::new();
        for holder in holders {
            let asking = self.cluster.topic_config(&holder.address, stored);
            let config = self.outages.ask(&holder.broker, asking).await;
            configs.push(config.map(|config| Some((holder.address.clone(), config?))));
        }
        configs
    }
}

/// The groups with the records of a topic.
fn holders(record: &TopicRecord) -> impl Iterator<Item = &String> {
    let earlier = record.earlier.iter().filter(|queue| queue.end > 0).map(|queue| &queue.broker);
    record.partitions.iter().map(|(group, _)| group).chain(earlier)
}

enum Loaded {
    Topic(Box<Topic>),
    Missing,
    /// No Kafka client has used the topic, and a group that is down may have it.
    Unknown(Refusal),
    /// Another proxy has changed the record.
    Conflict,
}

/// A group without a master may have the topic, or queues of it.
pub(crate) fn require_masters(groups: &Groups) -> Result<(), Refusal> {
    let Some((group, _)) = groups.iter().find(|(_, has_master)| !**has_master) else {
        return Ok(());
    };
    Err(Refusal::unavailable(format!(
        "the broker group {group} has no master; start it, or run `ferromq cluster broker forget \
         {group}` if it is lost"
    )))
}

pub(super) fn is_lite(config: &TopicConfig) -> bool {
    config.attributes.get(MESSAGE_TYPE).is_some_and(|kind| kind == "LITE")
}
