//! Reads the name, the partition numbers and the settings that a topic has for Kafka clients.

use std::collections::HashMap;

use protocol::attributes::{KAFKA_ID, KAFKA_NAME};
use protocol::body::{TopicConfig, TopicRouteData};
use protocol::kafka::TopicRecord;
use protocol::kafka::placement::derived_id;
use protocol::naming::{Name, kafka_name_of};
use protocol::retention::Retention;

use super::kafka_settings::{self, POLICY, RETENTION, Settings};
use crate::archives::retention::BrokerRetention;
use crate::cluster::{Cluster, Master, static_leaders};
use crate::scaling::kafka_tables::Entry;

/// A topic that a Kafka client has used, or that was created under a Kafka name.
#[derive(Debug, Clone)]
pub struct KafkaTopic {
    pub name: String,
    /// `None` if each partition has the id of its queue.
    numbers: Option<HashMap<(String, i32), i32>>,
    recorded: Settings,
    config: TopicConfig,
    master: Master,
}

impl KafkaTopic {
    /// Returns `None` for another topic, and if the topic cannot be read.
    pub async fn read(cluster: &Cluster, topic: &str) -> Option<Self> {
        let route = cluster.route(topic).await.ok()?;
        let master = route.broker_datas.iter().find_map(Master::of)?;
        let config = cluster.topic_config(&master.address, topic).await.ok()??;

        let name = Name::of_topic(topic, &config.attributes).to_string();
        let record = match config.attributes.get(KAFKA_ID) {
            // The user may lack the permission to read the record.
            Some(id) => Box::pin(stored_record(cluster, topic, id)).await.unwrap_or_default(),
            None if config.attributes.contains_key(KAFKA_NAME) => first_record(&route),
            None => return None,
        };

        let name = if record.name.is_empty() { name } else { record.name };
        let is_listed = !config.is_compacted() && static_leaders(&route).is_none();
        let numbers = is_listed.then(|| record.partitions.into_iter().zip(0..).collect());
        Some(Self { name, numbers, recorded: record.settings, config, master })
    }

    pub fn partition(&self, broker: &str, queue: i32) -> Option<i32> {
        let Some(numbers) = &self.numbers else { return Some(queue) };
        numbers.get(&(broker.to_owned(), queue)).copied()
    }

    /// The settings that were given for the topic, and the cleanup policy and retention that apply otherwise.
    pub async fn settings(&self, cluster: &Cluster) -> Settings {
        let mut settings = kafka_settings::given(&self.recorded, &self.config);
        settings.entry(POLICY.to_owned()).or_insert_with(|| "delete".to_owned());

        if !self.config.is_compacted()
            && !settings.contains_key(RETENTION)
            && let Ok(broker) = BrokerRetention::read(cluster, &self.master.address).await
        {
            let time_ms = broker.time_ms(Retention::of(&self.config.attributes).time);
            settings.insert(RETENTION.to_owned(), time_ms.to_string());
        }
        settings
    }
}

async fn stored_record(cluster: &Cluster, topic: &str, id: &str) -> Option<TopicRecord> {
    let value = Entry::read(cluster, format!("topic/{topic}")).await.ok()??.value;
    serde_json::from_value::<TopicRecord>(value).ok().filter(|record| record.id == id)
}

/// The record, without partitions, for a topic that no Kafka client has used. `previous` is that of a deleted topic.
pub fn new_record(config: &TopicConfig, previous: Option<&TopicRecord>) -> TopicRecord {
    let TopicConfig { topic_name: stored, attributes, .. } = config;
    // Attributes cannot be set conditionally, so writers that race must arrive at the same id.
    let derived = derived_id(stored, previous.map_or("", |record| record.id.as_str()));
    TopicRecord {
        id: attributes.get(KAFKA_ID).cloned().unwrap_or(derived),
        name: kafka_name_of(stored, attributes.get(KAFKA_NAME)).unwrap_or_default(),
        ..TopicRecord::default()
    }
}

/// The partitions that a topic gets when a Kafka client first uses it.
pub(crate) fn first_record(route: &TopicRouteData) -> TopicRecord {
    if let Some(leaders) = static_leaders(route) {
        let partitions = leaders.into_iter().map(str::to_owned).zip(0..).collect();
        return TopicRecord { partitions, ..TopicRecord::default() };
    }

    let mut holders = Vec::from_iter(&route.queue_datas);
    holders.sort_by_key(|holder| &holder.broker_name);

    let mut record = TopicRecord::default();
    for holder in holders {
        record.add_queues(&holder.broker_name, holder.read_queue_nums);
    }
    record
}
