//! Lists, shows, creates, changes and deletes topics.

pub(crate) mod access;
pub mod contents;
pub mod kafka_capabilities;
pub mod kafka_keys;
pub mod kafka_settings;
pub(crate) mod partitions;
pub mod receivers;
pub(crate) mod review;
pub mod unused;
mod users;
pub mod waiting;
pub(crate) mod window;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use protocol::attributes::{KAFKA_NAME, KEY_PARTITIONER};
use protocol::body::{DeleteTopicListRequestBody, TopicConfig};
use protocol::header::topic::DeleteTopic;
use protocol::internal::has_dead_letters;
use protocol::json::{self, Dialect};
use protocol::naming::Name;
use protocol::reply::ReplyCode;
use protocol::request::RequestCode;
use protocol::{dedup, perm};
use schemars::JsonSchema;
use serde::Serialize;

use crate::absent::Object;
use crate::cluster::{Cluster, Master, Outcome};
use crate::delivery::TopicDelivery;
use crate::error::Error;
use crate::handle::Admin;
use crate::hazard::Hazard;
use crate::kafka_transactions::Change;
use crate::placement::MURMUR2;
use crate::query::{backlog, is_closed, is_internal, known_time, last_consumed, message_count};
use crate::retention::RetentionChange;
use crate::update::{
    DEFAULT_QUEUES, SINGLE_REQUESTS_MAX, TopicRequest, additions, attribute_edits, delete_route,
};
use crate::{names, validate};
pub use access::Access;
pub use partitions::{KafkaTopic, new_record};
use review::Review;
use unused::{UnusedTopic, changes_compaction};
use waiting::Waiting;

/// The allowed number of queues of a topic on each broker.
pub const QUEUES: RangeInclusive<i64> = 1..=16384;
/// How long a broker may take to delete a list of topics.
const LIST_TIMEOUT: Duration = Duration::from_secs(30);

/// A topic in the list of all topics.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct TopicSummary {
    pub name: String,
    /// The Kafka name, if it differs from the stored name.
    #[serde(rename = "kafkaName", skip_serializing_if = "Option::is_none")]
    pub kafka_name: Option<String>,
    /// The message type in lower case, such as `normal` or `fifo`.
    pub kind: String,
    /// The number of write queues on all brokers together.
    pub queues: i32,
    pub access: Access,
    /// The broker groups that have the topic.
    pub brokers: Vec<String>,
}

/// One queue of a topic.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct TopicQueue {
    pub broker: String,
    pub queue: i32,
    /// The offset of the oldest stored message.
    pub start: i64,
    /// The offset that the next message will get.
    pub end: i64,
    pub messages: i64,
    pub last_stored_ms: Option<i64>,
    /// The topic's name and the queue's partition for Kafka clients. They are absent unless such a client has used the topic, or it was created under a Kafka name.
    pub kafka_name: Option<String>,
    pub partition: Option<i32>,
}

/// Sets the Kafka name and the partitions. A partition stays absent if it needs a table that cannot be read.
async fn add_partitions(cluster: &Cluster, topic: &str, queues: &mut [TopicQueue]) {
    let Some(table) = Box::pin(KafkaTopic::read(cluster, topic)).await else { return };
    for it in queues {
        (it.kafka_name, it.partition) =
            (Some(table.name.clone()), table.partition(&it.broker, it.queue));
    }
}

/// A group that consumes a topic.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct TopicConsumer {
    pub group: String,
    pub members: usize,
    pub lag: i64,
    pub last_consumed_ms: Option<i64>,
}

impl Admin {
    /// Lists the topics, except system, retry and dead-letter topics, sorted by name.
    pub async fn topics(&self) -> Result<Vec<TopicSummary>, Error> {
        self.list_topics(false).await
    }

    /// Like [`Self::topics`], but includes system, retry and dead-letter topics.
    pub async fn all_topics(&self) -> Result<Vec<TopicSummary>, Error> {
        self.list_topics(true).await
    }

    async fn list_topics(&self, with_internal: bool) -> Result<Vec<TopicSummary>, Error> {
        let info = self.cluster.info().await?;
        let mut topics = BTreeMap::new();
        // Reading each broker's table avoids a route request for every topic.
        for master in self.cluster.masters().await? {
            let configs = self.cluster.topic_configs(&master.address).await?.topic_config_table;
            for (name, config) in configs {
                if !with_internal && is_internal(&info, &name) {
                    continue;
                }
                let kind = config.attributes.get("message.type");
                let topic = topics.entry(name).or_insert_with_key(|name| TopicSummary {
                    name: name.clone(),
                    kafka_name: None,
                    kind: kind.map_or("NORMAL", String::as_str).to_lowercase(),
                    queues: 0,
                    access: Access::of(config.perm),
                    brokers: Vec::new(),
                });
                if let Some((_, kafka_name)) = names::topic_entry(&config) {
                    topic.kafka_name = Some(kafka_name);
                }
                topic.queues += config.write_queue_nums;
                topic.brokers.push(master.name.clone());
            }
        }
        Ok(topics.into_values().collect())
    }

    /// The offsets of each queue of a topic.
    pub async fn topic(&self, topic: &str) -> Result<Vec<TopicQueue>, Error> {
        let stats = self.cluster.topic_stats(topic).await.map_err(Error::without_route_remark)?;
        let queues = stats.offset_table.into_iter().map(|(queue, offsets)| TopicQueue {
            broker: queue.broker_name,
            queue: queue.queue_id,
            start: offsets.min_offset,
            end: offsets.max_offset,
            messages: message_count(&offsets),
            last_stored_ms: known_time(offsets.last_update_timestamp),
            kafka_name: None,
            partition: None,
        });
        let mut queues: Vec<_> = queues.collect();
        add_partitions(&self.cluster, topic, &mut queues).await;
        Ok(queues)
    }

    /// The groups that consume a topic, with their lag.
    pub async fn topic_consumers(&self, topic: &str) -> Result<Vec<TopicConsumer>, Error> {
        let mut consumers = Vec::new();
        for group in self.cluster.groups_of(topic).await.map_err(Error::without_route_remark)? {
            let stats = self.cluster.progress(&group, Some(topic)).await.unwrap_or_default();
            let members = self.cluster.member_count(&group).await;
            let offsets = stats.offset_table.values();
            consumers.push(TopicConsumer {
                group,
                members,
                lag: offsets.clone().map(backlog).sum(),
                last_consumed_ms: offsets.map(last_consumed).max().and_then(known_time),
            });
        }
        Ok(consumers)
    }

    /// Plans the creation of a topic on all masters. A topic that is compacted or has a deduplication window is placed
    /// only on the first master in service.
    pub async fn plan_create_topic(&self, spec: &TopicSpec) -> Result<TopicPlan, Error> {
        self.cluster.require_one_cluster(None).await?;
        let name = Name::topic(&spec.name)?;
        let (mut spec, exists) = self.with_stored_name(spec).await?;
        if exists {
            return Err(Error::AlreadyExists { kind: "topic", name: name.to_string() });
        }
        if let Some(kafka_name) = name.topic_attribute() {
            spec.attributes.push((KAFKA_NAME.into(), kafka_name));
            // The broker places the keys of a compacted topic, and would refuse the partitions of Kafka's producers.
            if spec.applied_to(None).is_compacted() {
                spec.attributes.insert(0, (KEY_PARTITIONER.into(), MURMUR2.into()));
            }
        }

        let hazards = self.topic_hazards(&spec).await?;
        let mut masters = self.cluster.masters().await?;
        let config = spec.applied_to(None);
        if config.needs_one_group() {
            masters = self.in_service(masters).await;
            masters.truncate(1);
        }
        let brokers = masters.into_iter().map(|master| Placement {
            master,
            config: config.clone(),
            is_copy: false,
        });
        let brokers = Vec::from_iter(brokers);
        Box::pin(self.check_queue_quotas(&brokers)).await?;
        Ok(TopicPlan { brokers, hazards, unused: None, admin: self.clone() })
    }

    /// Plans a change of a topic on the masters that have it. See also [`TopicSpec::every_broker`].
    pub async fn plan_update_topic(&self, spec: &TopicSpec) -> Result<TopicPlan, Error> {
        let (mut stored, exists) = self.with_stored_name(spec).await?;
        // A broker creates a dead-letter topic with its first dead letter, and would give it the default retention.
        let is_for_dead_letters = stored.is_retention_of_dead_letters();
        stored.every_broker |= is_for_dead_letters;
        match exists {
            true => {}
            false if is_for_dead_letters => return Box::pin(self.plan_create_topic(spec)).await,
            false => return Err(self.cluster.missing_topic(&spec.name).await),
        }

        let spec = stored;
        let reached = (!spec.every_broker).then_some(spec.name.as_str());
        self.cluster.require_one_cluster(reached).await?;
        let mut hazards = self.topic_hazards(&spec).await?;
        let mut current = Vec::new();
        for master in self.cluster.masters().await? {
            current.push((self.cluster.topic_config(&master.address, &spec.name).await?, master));
        }
        let first = current.iter().find_map(|(old, _)| old.clone());
        let first = first.ok_or_else(|| self.cluster.no_master())?;
        let is_static =
            crate::cluster::static_leaders(&self.cluster.route(&spec.name).await?).is_some();
        if is_static && spec.delivery.dedup_window.is_some_and(|window| window.0.is_some()) {
            return Err(Error::Invalid(crate::static_topics::NO_WINDOW.to_owned()));
        }
        if is_static && spec.queues.is_some() {
            let text = "add queues to a static topic with `ferromq tools admin updateStaticTopic`";
            return Err(Error::Invalid(text.to_owned()));
        }

        let mut unused = None;
        if changes_compaction(&first, &spec.applied_to(Some(first.clone()))) {
            let found =
                Box::pin(UnusedTopic::find(&self.cluster, &spec.name, "compaction")).await?;
            current.retain(|(_, master)| *master == found.home);
            unused = Some(found);
        }

        let has_window = dedup::has_window(&spec.applied_to_copy(&first).attributes);
        let mut home = None;
        if has_window {
            let holders =
                current.iter().filter_map(|(old, master)| Some((master.clone(), old.clone()?)));
            let (master, hazard) = Box::pin(window::home(self, &Vec::from_iter(holders))).await?;
            hazards.extend(hazard);
            // The home refuses the window while another group accepts messages.
            current.sort_by_key(|(_, other)| *other == master);
            home = Some(master);
        }

        let mut open = Vec::new();
        if spec.every_broker {
            if is_static || first.is_compacted() || unused.is_some() || has_window {
                let text = "a topic that is static, is compacted or has a deduplication window cannot be \
                            added to other broker groups";
                return Err(Error::Invalid(text.to_owned()));
            }
            open = self.in_service(current.iter().map(|(_, it)| it.clone()).collect()).await;
        }
        current.retain(|(old, master)| old.is_some() || open.contains(master));
        let mut brokers = Vec::new();
        let mut review = Review::default();
        for (old, master) in current {
            let mut config = match &old {
                Some(old) => spec.applied_to(Some(old.clone())),
                None => spec.applied_to_copy(&first),
            };
            if home.as_ref().is_some_and(|home| *home != master) {
                config.perm &= !perm::WRITE;
            }
            review.add(&self.cluster, &master, old.as_ref(), Some(&config)).await?;
            brokers.push(Placement { master, config, is_copy: old.is_none() });
        }
        if is_static || is_for_dead_letters {
            // Producers choose among the logical queues, which stay the same. Dead letters have no order keys.
            review.queues.clear();
        }
        hazards.extend(Box::pin(review.hazards(self)).await);
        if spec.queues.is_some() || spec.every_broker {
            Box::pin(self.check_queue_quotas(&brokers)).await?;
        }
        Ok(TopicPlan { brokers, hazards, unused, admin: self.clone() })
    }

    async fn check_queue_quotas(&self, brokers: &[Placement]) -> Result<(), Error> {
        let planned = Vec::from_iter(brokers.iter().map(|Placement { master, config, .. }| {
            let queues = config.read_queue_nums.max(config.write_queue_nums);
            (master, config.topic_name.as_str(), queues)
        }));
        self.cluster.check_stored_queues(&planned).await
    }

    /// The hazards that any creation or change of this topic has.
    async fn topic_hazards(&self, spec: &TopicSpec) -> Result<Vec<Hazard>, Error> {
        let topic = spec.name.as_str();
        let info = self.cluster.known_info().await?;
        let absent = Object::Topic(topic).absent_masters(&self.cluster, &info, None).await?;
        let internal =
            Hazard::of_topic(&info, topic).filter(|_| !spec.is_retention_of_dead_letters());
        Ok(internal.into_iter().chain(absent).collect())
    }

    /// The masters whose groups are not drained, or all masters if every group is drained.
    pub(crate) async fn in_service(&self, masters: Vec<Master>) -> Vec<Master> {
        let mut open = Vec::new();
        for master in &masters {
            let route = self.cluster.route(&master.name).await;
            if !route.is_ok_and(|it| is_closed(&it)) {
                open.push(master.clone());
            }
        }
        if open.is_empty() { masters } else { open }
    }

    /// Plans the deletion of a topic with all its messages.
    pub async fn plan_delete_topic(&self, topic: &str) -> Result<TopicDeletion, Error> {
        self.cluster.require_one_cluster(Some(topic)).await?;
        let Some(route) = self.cluster.route_if_any(topic).await? else {
            return Err(self.cluster.missing_topic(topic).await);
        };
        let info = self.cluster.known_info().await?;
        let object = Object::Topic(topic);
        let absent = object.absent_masters(&self.cluster, &info, Some(&route)).await?;
        let stats = self.cluster.topic_stats(topic).await.unwrap_or_default();
        let groups = self.cluster.groups_of(topic).await.unwrap_or_default();
        let mut hazards =
            review::emptying(&self.cluster, &self.inspectors, &info, &[topic]).await?;
        hazards.extend(absent);
        hazards.extend(object.revival(&self.cluster, &info).await);
        let masters = Vec::from_iter(route.broker_datas.iter().filter_map(Master::of));
        let waiting = Box::pin(Waiting::count(&self.cluster, &masters, &[topic])).await;
        hazards.extend(waiting.hazard());
        hazards.extend(Change::DeleteTopics(&[topic]).hazard(&self.cluster).await);
        let names = groups.iter().cloned().collect();
        let popped = Box::pin(waiting::unacknowledged(&self.cluster, &masters, topic, names)).await;
        hazards.extend(Hazard::of_unacknowledged(&popped));
        hazards.extend(Box::pin(users::hazard(self, &info, &masters, topic)).await);
        Ok(TopicDeletion {
            waiting,
            hazards,
            topic: topic.to_owned(),
            messages: stats.offset_table.values().map(message_count).sum(),
            groups,
            masters,
            admin: self.clone(),
        })
    }

    /// The hazards, other than warnings, of deleting all these topics. It costs about as much as the plan for one of them.
    /// Fails unless every master answers. It is for the client of a proxy, which sees all mirrors.
    pub async fn review_deletions(&self, topics: &[&str]) -> Result<Vec<Hazard>, Error> {
        let Some(first) = topics.first() else { return Ok(Vec::new()) };
        self.cluster.require_one_cluster(None).await?;
        let info = self.cluster.known_info().await?;
        let absent = Object::Topic(first).absent_masters(&self.cluster, &info, None).await?;
        let has_no_mirror = Box::pin(crate::mirrors::has_none(&self.cluster)).await;
        let mirrored = if has_no_mirror { &topics[..0] } else { topics };
        let mut hazards =
            review::emptying_mirrored(&self.cluster, &self.inspectors, &info, topics, mirrored)
                .await?;
        hazards.extend(absent);
        Ok(hazards)
    }

    /// Deletes the topics of [`Self::review_deletions`] on all masters, and returns the result of each. Fails unless every
    /// broker group has a master that answers.
    pub async fn delete_reviewed_topics(
        &self,
        topics: &[&str],
    ) -> Result<Vec<Result<(), Error>>, Error> {
        let info = Box::pin(self.cluster.known_info()).await?;
        let (masters, missing) = crate::masters::split(&info);
        if let Some(group) = missing.into_iter().next() {
            return Err(group.into());
        }
        if masters.is_empty() {
            return Err(self.cluster.no_master());
        }

        let mut remaining = Vec::new();
        for master in masters {
            if topics.len() < 2 || !Box::pin(delete_list(&self.cluster, &master, topics)).await? {
                remaining.push(master);
            }
        }

        let remaining = &remaining;
        let delete = |at: usize| async move {
            delete_at(&self.cluster, remaining, topics[at]).await.into_result()
        };
        Ok(stream::iter(0..topics.len()).map(delete).buffered(SINGLE_REQUESTS_MAX).collect().await)
    }

    /// The settings under the stored name, and whether the topic exists. Fails for an invalid name or number of queues.
    async fn with_stored_name(&self, spec: &TopicSpec) -> Result<(TopicSpec, bool), Error> {
        let name = Name::topic(&spec.name)?;
        Error::check_range("queues", spec.queues, QUEUES)?;
        spec.retention
            .check_alone(spec.attributes.iter().map(|(key, _)| key))
            .map_err(Error::Invalid)?;

        let stored = self.cluster.resolve_topic(&name).await?;
        let exists = self.cluster.route_if_any(&stored).await?.is_some();
        Ok((TopicSpec { name: stored, ..spec.clone() }, exists))
    }
}

/// The settings of a topic to create or change. `None` keeps the current value, or selects the default for a new topic.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TopicSpec {
    /// The stored name or the Kafka name. A topic that is created under its Kafka name is shown under that name.
    pub name: String,
    /// The number of queues on each broker; 8 by default.
    pub queues: Option<i32>,
    /// The message type, such as `normal` or `fifo`.
    pub kind: Option<String>,
    pub access: Option<Access>,
    /// The attributes to set. An empty value removes the attribute.
    pub attributes: Vec<(String, String)>,
    /// A change of only the retention creates a dead-letter topic on the broker groups in service that lack it.
    pub retention: RetentionChange,
    pub delivery: TopicDelivery,
    /// Whether a change also creates the topic on the broker groups in service that lack it.
    pub every_broker: bool,
}

impl TopicSpec {
    /// Whether this sets the retention of a dead-letter topic, and nothing else.
    fn is_retention_of_dead_letters(&self) -> bool {
        let is_limit = |(key, _): &(String, String)| crate::retention::KEYS.contains(&key.as_str());
        has_dead_letters(&self.name)
            && !(self.retention.is_empty() && self.attributes.is_empty())
            && self.attributes.iter().all(is_limit)
            && self.delivery == TopicDelivery::default()
            && self.queues.is_none()
            && self.kind.is_none()
            && self.access.is_none()
    }

    /// The configuration for a broker that lacks the topic. It begins as a copy of another broker's, with its attributes.
    fn applied_to_copy(&self, original: &TopicConfig) -> TopicConfig {
        let mut config = self.applied_to(Some(original.clone()));
        let mut attributes = original.attributes.clone();
        for (edit, value) in std::mem::take(&mut config.attributes) {
            match edit.strip_prefix('+') {
                Some(name) => attributes.insert(name.to_owned(), value),
                None => attributes.remove(&edit[1..]),
            };
        }

        // A broker stores a copy as it is, so the copy needs the result that the edits have on the other brokers.
        protocol::retention::align(&original.attributes, &mut attributes);
        config.attributes = additions(&attributes);
        config
    }

    fn applied_to(&self, old: Option<TopicConfig>) -> TopicConfig {
        let default_queues = if self.is_retention_of_dead_letters() { 1 } else { DEFAULT_QUEUES };
        let mut config = old.unwrap_or_else(|| TopicConfig {
            topic_name: self.name.clone(),
            read_queue_nums: default_queues,
            write_queue_nums: default_queues,
            ..TopicConfig::default()
        });

        let of_delivery = self.delivery.edits(&config.attributes);
        config.attributes = self.retention.edits(&config.attributes);
        config.attributes.extend(of_delivery);
        config.attributes.extend(attribute_edits(&self.attributes));
        if let Some(queues) = self.queues {
            (config.read_queue_nums, config.write_queue_nums) = (queues, queues);
        }
        if let Some(access) = self.access {
            config.perm = access.bits();
        }
        if let Some(kind) = &self.kind {
            config.attributes.insert("+message.type".to_owned(), kind.to_uppercase());
        }
        config
    }
}

/// A planned creation or change of a topic.
#[derive(Debug, Serialize)]
#[must_use = "a plan changes nothing until it is applied"]
pub struct TopicPlan {
    pub brokers: Vec<Placement>,
    pub hazards: Vec<Hazard>,
    /// Set if the topic gains or loses compaction.
    #[serde(skip)]
    unused: Option<UnusedTopic>,
    #[serde(skip)]
    admin: Admin,
}

/// The configuration that one master gets.
#[derive(Debug, Serialize)]
pub struct Placement {
    pub master: Master,
    pub config: TopicConfig,
    /// Whether the master lacks a topic that others have.
    #[serde(skip)]
    is_copy: bool,
}

impl TopicPlan {
    /// Fails where a master would refuse the change. A dry run calls this instead of [`Self::apply`].
    pub async fn validate(&self) -> Result<(), Error> {
        let cluster = &self.admin.cluster;
        for Placement { master: Master { address, .. }, config, .. } in &self.brokers {
            let old = cluster.topic_config(address, &config.topic_name).await?;
            validate::topic(config, old.as_ref().map(|it| &it.attributes))
                .map_err(validate::refusal)?;
            validate::topic_on_broker(cluster, address, old.as_ref(), config).await?;
            validate::mixed_type(cluster, address, std::slice::from_ref(config)).await?;
        }
        Ok(())
    }

    /// Sends the change to each master, and stops at the first error.
    pub async fn apply(self) -> Outcome {
        let mut outcome = Outcome::default();
        if let Some(unused) = &self.unused
            && let Err(error) = Box::pin(unused.confine(&self.admin.cluster)).await
        {
            outcome.errors.push(error);
            return outcome;
        }

        for Placement { master, config, is_copy } in &self.brokers {
            let request = TopicRequest { config, is_copy: *is_copy, mapping: None };
            let result = request.put(&self.admin.cluster, &master.address).await;
            let Some(warning) = outcome.record(&master.address, result) else { break };
            outcome.warnings.extend(warning);
        }
        outcome
    }
}

/// A planned deletion of a topic.
#[derive(Debug, Serialize)]
#[must_use = "a plan changes nothing until it is applied"]
pub struct TopicDeletion {
    pub topic: String,
    /// The number of messages that will be lost.
    pub messages: i64,
    pub waiting: Waiting,
    /// The groups that consume the topic.
    pub groups: BTreeSet<String>,
    pub masters: Vec<Master>,
    pub hazards: Vec<Hazard>,
    #[serde(skip)]
    admin: Admin,
}

impl TopicDeletion {
    /// Fails where a master would refuse the deletion.
    pub async fn validate(&self) -> Result<(), Error> {
        for Master { address, .. } in &self.masters {
            validate::not_reserved(&self.admin.cluster, address, &self.topic).await?;
        }
        Ok(())
    }

    /// Deletes the topic on its masters, and so on their replicas. If all succeed, removes its route from the
    /// nameservers.
    pub async fn apply(self) -> Outcome {
        delete_at(&self.admin.cluster, &self.masters, &self.topic).await
    }
}

/// Returns false if the master refuses the list, because it does not know the request or must keep one of the topics.
async fn delete_list(cluster: &Cluster, master: &Master, topics: &[&str]) -> Result<bool, Error> {
    let topic_list = Vec::from_iter(topics.iter().map(|topic| (*topic).to_owned()));
    let list = json::write(&DeleteTopicListRequestBody { topic_list }, Dialect::Standard);
    let cluster = cluster.with_timeout(cluster.timeout.max(LIST_TIMEOUT));
    match cluster.plain(&master.address, RequestCode::DeleteTopicInBrokerList, list).await {
        Err(Error::Refused { .. }) => Ok(false),
        reply => reply.map(|_| true),
    }
}

async fn delete_at(cluster: &Cluster, masters: &[Master], topic: &str) -> Outcome {
    let mut outcome = Outcome::default();
    for Master { address, .. } in masters {
        let result = match cluster.ask(address, &DeleteTopic { topic: topic.to_owned() }).await {
            Err(error) if !error.is(ReplyCode::TopicNotExist) => Err(error),
            _ => Ok(()),
        };
        if outcome.record(address, result).is_none() {
            return outcome;
        }
    }
    outcome.merge(delete_route(cluster, topic, None).await);
    outcome
}
