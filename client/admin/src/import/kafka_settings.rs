//! Checks and stores the `kafkaSettings` of the topics of an import.
//!
//! They stand in a topic's record, which counts for the topic whose `kafka.id` it has. Proxies change the record too, so
//! it is written conditionally. A topic gets its id before its first record, as it does from a proxy.

use std::collections::{BTreeMap, HashMap};

use protocol::attributes::{KAFKA_ID, MESSAGE_TYPE};
use protocol::body::TopicConfig;
use protocol::java_properties;
use protocol::kafka::TopicRecord;
use protocol::reply::ReplyCode;
use protocol::request::RequestCode;
use remoting::{clock, pool};

use crate::cluster::{Cluster, Master};
use crate::error::Error;
use crate::masters;
use crate::scaling::kafka_tables::{Entry, topic_records};
use crate::scope::Scope;
use crate::setup::kafka::recorded_settings;
use crate::setup::{Setup, Topic};
use crate::topics::kafka_capabilities::Group;
use crate::topics::kafka_keys;
use crate::topics::kafka_settings::{Settings, given, only_recorded};
use crate::topics::partitions::{first_record, new_record};
use crate::update::put_topic;
use crate::validate;

const ATTEMPTS_MAX: usize = 5;

/// The topics whose settings an import changes, by their stored names.
#[derive(Debug, Default)]
pub(super) struct KafkaEdits(BTreeMap<String, Settings>);

impl KafkaEdits {
    /// Adds its settings to each topic of `current` for which `desired` has the field. Fails if a Kafka client could not
    /// set one of the new values.
    pub(super) async fn plan(
        cluster: &Cluster,
        masters: &[Master],
        desired: &Setup,
        current: &mut Setup,
    ) -> Result<Self, Error> {
        let mut edits = BTreeMap::new();
        if desired.topics.values().all(|topic| topic.kafka_settings.is_none()) {
            return Ok(Self(edits));
        }

        let mut recorded = Box::pin(recorded_settings(cluster)).await?;
        let mut groups = Vec::new();
        for (name, topic) in &desired.topics {
            let Some(wanted) = &topic.kafka_settings else { continue };
            let stored = recorded.remove(name).unwrap_or_default();
            if *wanted != stored {
                if groups.is_empty() {
                    groups = Box::pin(capabilities(cluster, masters)).await?;
                }
                check(name, topic, &stored, &groups)?;
                edits.insert(name.clone(), wanted.clone());
            }
            if let Some(existing) = current.topics.get_mut(name) {
                existing.kafka_settings = Some(stored);
            }
        }

        let edits = Self(edits);
        if !edits.0.is_empty() {
            Box::pin(edits.check_records(cluster)).await?;
        }
        Ok(edits)
    }

    /// A group without a master may have queues of a topic. Clusters that share nameservers also share the records.
    async fn check_records(&self, cluster: &Cluster) -> Result<(), Error> {
        let own = Box::pin(cluster.known_info()).await?;
        if let Some(missing) = masters::split(&own).1.pop() {
            return Err(missing.into());
        }

        let shared = cluster.with_scope(Scope::All);
        let all = shared.info().await?.broker_addr_table;
        let records = Box::pin(topic_records(cluster)).await?;
        for name in self.0.keys() {
            let partitions = records.get(name).into_iter().flat_map(|record| &record.partitions);
            let mut others = partitions.filter(|it| !own.broker_addr_table.contains_key(&it.0));
            if let Some(other) = others.find_map(|it| all.get(&it.0)) {
                let other = &other.cluster;
                let reason = format!("Kafka clients use this name in the cluster `{other}`");
                return Err(refusal(name, &reason));
            }
        }
        Ok(())
    }

    /// Stores the settings of a topic that exists, if they change.
    pub(super) async fn apply(&self, cluster: &Cluster, topic: &str) -> Result<(), Error> {
        let Some(wanted) = self.0.get(topic) else { return Ok(()) };
        let mut attempts = 1;
        loop {
            match Box::pin(save(cluster, topic, wanted)).await {
                Err(error)
                    if error.is(ReplyCode::PreconditionFailed) && attempts < ATTEMPTS_MAX =>
                {
                    attempts += 1;
                }
                result => return result,
            }
        }
    }
}

fn refusal(topic: &str, reason: &str) -> Error {
    validate::refusal(format!(
        "`kafkaSettings` of the topic `{topic}`: {reason}; nothing was changed"
    ))
}

async fn capabilities(cluster: &Cluster, masters: &[Master]) -> Result<Vec<Group>, Error> {
    let mut groups = Vec::new();
    let mut elections = HashMap::new();
    for Master { name, address } in masters {
        let reply = pool::successful(cluster.call(address, Group::request()).await?)
            .map_err(|failed| Error::of(address, RequestCode::GetBrokerConfig.to_wire(), failed))?;
        let config = java_properties::read(&String::from_utf8_lossy(&reply.body));
        let mut group = Group::of_reply(name.clone(), &config, &reply);
        Box::pin(group.ask_controllers(cluster, &config, &mut elections)).await;
        groups.push(group);
    }
    Ok(groups)
}

/// Checks the values that differ from the `stored` ones.
fn check(name: &str, topic: &Topic, stored: &Settings, groups: &[Group]) -> Result<(), Error> {
    if topic.attributes.get(MESSAGE_TYPE).is_some_and(|kind| kind == "LITE") {
        return Err(refusal(name, "Kafka clients cannot use a lite topic"));
    }
    if let Some(Group { name: group, .. }) = groups.iter().find(|group| group.replicas.is_none()) {
        let reason =
            format!("the broker group {group} runs RocketMQ, so set them with a Kafka client");
        return Err(refusal(name, &reason));
    }

    let wanted = topic.kafka_settings.clone().unwrap_or_default();
    let recordable = only_recorded(&wanted, &topic.attributes);
    let config = TopicConfig { attributes: topic.attributes.clone(), ..TopicConfig::default() };
    let all = given(&wanted, &config);
    for (key, value) in wanted.iter().filter(|&(key, value)| stored.get(key) != Some(value)) {
        kafka_keys::check(key, value)
            .and_then(|()| groups.iter().try_for_each(|group| group.check(key, &all)))
            .map_err(|error| refusal(name, &error.to_string()))?;
        if !recordable.contains_key(key) {
            let reason = format!(
                "brokers apply `{key}`, so it belongs in `retention`, `retentionBytes` or `attributes`"
            );
            return Err(refusal(name, &reason));
        }
    }
    Ok(())
}

async fn save(cluster: &Cluster, topic: &str, wanted: &Settings) -> Result<(), Error> {
    let mut entry = Box::pin(Entry::for_writing(cluster, format!("topic/{topic}"))).await?;
    let stored: Option<TopicRecord> = serde_json::from_value(entry.value.clone())
        .map_err(|error| Error::unreadable("a broker", error))?;

    let route = cluster.route(topic).await?;
    let holders = Vec::from_iter(route.broker_datas.iter().filter_map(Master::of));
    let mut copies = Vec::new();
    for Master { address, .. } in holders {
        if let Some(config) = cluster.topic_config(&address, topic).await? {
            copies.push((address, config));
        }
    }
    let Some((_, config)) = copies.first() else { return Err(Error::no_such("topic", topic)) };

    let ids = Vec::from_iter(copies.iter().filter_map(|copy| copy.1.attributes.get(KAFKA_ID)));
    let mut record = match stored {
        Some(record) if ids.contains(&&record.id) => record,
        previous => TopicRecord {
            former: Box::pin(predecessor(cluster, topic, previous.is_some())).await?,
            partitions: first_record(&route).partitions,
            ..new_record(config, previous.as_ref())
        },
    };
    for (address, config) in &copies {
        if config.attributes.get(KAFKA_ID) != Some(&record.id) {
            let attributes = BTreeMap::from([(format!("+{KAFKA_ID}"), record.id.clone())]);
            put_topic(cluster, address, &TopicConfig { attributes, ..config.clone() }).await?;
        }
    }

    let replaced = only_recorded(&record.settings, &config.attributes);
    record.settings.retain(|key, _| !replaced.contains_key(key));
    record.settings.extend(wanted.clone());
    entry.save(serde_json::json!(record)).await
}

/// [`TopicRecord::former`] for a new record. The producers of a deleted topic with this name continue with their
/// sequence numbers.
async fn predecessor(
    cluster: &Cluster,
    topic: &str,
    has_record: bool,
) -> Result<BTreeMap<String, i64>, Error> {
    let deleted_ms = if has_record {
        Some(clock::now_ms())
    } else {
        let deletion = Entry::read(cluster, format!("deleted/{topic}")).await?;
        deletion.and_then(|entry| entry.value.as_i64())
    };
    Ok(BTreeMap::from_iter(deleted_ms.map(|at_ms| (String::new(), at_ms))))
}
