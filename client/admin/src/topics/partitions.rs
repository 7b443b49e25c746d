//! Reads the name and the partition numbers that a topic has for Kafka clients.

use std::collections::HashMap;

use protocol::attributes::KAFKA_ID;
use protocol::kafka::{CONFIG_TOPIC, TopicRecord};

use crate::cluster::{Cluster, Master, static_leaders};
use crate::scaling::kafka_tables::Entry;

pub(super) struct Table {
    pub(super) name: String,
    /// `None` if each partition has the id of its queue.
    numbers: Option<HashMap<(String, i32), i32>>,
}

impl Table {
    pub(super) async fn read(cluster: &Cluster, topic: &str) -> Option<Self> {
        cluster.route_if_any(CONFIG_TOPIC).await.ok()??;
        let route = cluster.route(topic).await.ok()?;
        let master = route.broker_datas.iter().find_map(Master::of)?;
        let config = cluster.topic_config(&master.address, topic).await.ok()??;
        let id = config.attributes.get(KAFKA_ID)?;
        let value = Entry::read(cluster, format!("topic/{topic}")).await.ok()??.value;
        let record = serde_json::from_value::<TopicRecord>(value).ok().filter(|it| it.id == *id)?;
        let is_listed = !config.is_compacted() && static_leaders(&route).is_none();
        let numbers = is_listed.then(|| record.partitions.into_iter().zip(0..).collect());
        Some(Self { name: record.name, numbers })
    }

    pub(super) fn partition(&self, broker: &str, queue: i32) -> Option<i32> {
        self.numbers.as_ref().map_or(Some(queue), |it| it.get(&(broker.to_owned(), queue)).copied())
    }
}
