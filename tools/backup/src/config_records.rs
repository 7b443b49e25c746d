//! Collects the records of the schema registry, or those of Kafka's topics, from a log or from their topic.

use std::collections::BTreeMap;

use admin::cluster::{BrokerQueue, Cluster};
use admin::pull::Pull;
use json::Exact;
use protocol::internal::RULES_MARKER_TOPIC;
use protocol::kafka::{self, TopicRecord};
use protocol::name::EVENT_RULES_TOPIC;
use protocol::properties::{self, name::KEYS};
use protocol::record::Record;
use registry::Registry;

use crate::state::preserved;

/// Some keys of a compacted topic that one broker group stores for the whole cluster.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Table {
    pub(crate) topic: &'static str,
    /// The topic that the other groups have instead.
    pub(crate) marker: &'static str,
    has_key: fn(&str) -> bool,
}

pub(crate) const REGISTRY: Table =
    Table { topic: EVENT_RULES_TOPIC, marker: RULES_MARKER_TOPIC, has_key: Registry::has_key };
pub(crate) const KAFKA_TOPICS: Table = Table {
    topic: kafka::CONFIG_TOPIC,
    marker: kafka::MARKER_TOPIC,
    has_key: |key| key.starts_with(KAFKA_TOPIC_PREFIX),
};
pub(crate) const KAFKA_TOPIC_PREFIX: &str = "topic/";

/// Reads the configuration topic of a running cluster to its end.
pub(crate) async fn each_record(
    cluster: &Cluster,
    queue: &BrokerQueue,
    mut visit: impl FnMut(&Record<'_>),
) -> Result<(), admin::Error> {
    let mut offset = 0;
    loop {
        let (pulled, reply) = cluster.pull_records(queue, offset, Pull::default()).await?;
        let mut rest = &reply.body[..];
        while let Ok((record, size)) = Record::decode(rest) {
            visit(&record);
            rest = &rest[size..];
        }
        if pulled.next <= offset {
            return Ok(());
        }
        offset = pulled.next;
    }
}

#[derive(Debug)]
pub(crate) struct ConfigRecords {
    pub(crate) table: Table,
    /// The offset and the body of the newest record of each key.
    newest: BTreeMap<String, (i64, Vec<u8>)>,
}

impl ConfigRecords {
    pub(crate) fn new(table: Table) -> Self {
        Self { table, newest: BTreeMap::new() }
    }

    pub(crate) fn see(&mut self, stored: &Record<'_>) {
        let inner = preserved(stored);
        let record = inner.as_ref().unwrap_or(stored);
        if store::deleted_topic(stored) == Some(self.table.topic) {
            self.newest.clear();
        } else if record.topic == self.table.topic
            && let Some(key) = properties::get_str(record.properties, KEYS)
            && (self.table.has_key)(key)
            && self.newest.get(key).is_none_or(|it| it.0 < record.queue_offset)
        {
            self.newest.insert(key.to_owned(), (record.queue_offset, record.body.to_vec()));
        }
    }

    pub(crate) fn revision(&self, key: &str) -> Option<i64> {
        self.newest.get(key).filter(|it| !it.1.is_empty()).map(|it| it.0)
    }

    pub(crate) fn registry(&self) -> Registry {
        let mut registry = Registry::default();
        for (key, (_, body)) in &self.newest {
            let fields: BTreeMap<String, Exact> = serde_json::from_slice(body).unwrap_or_default();
            // The registry remembers the records that it cannot read.
            let _ = registry.change(key, fields.get("value").filter(|it| !it.is_null()));
        }
        registry
    }

    /// The record of the topic with this stored name.
    pub(crate) fn kafka_topic(&self, topic: &str) -> Option<TopicRecord> {
        let (_, body) = self.newest.get(&format!("{KAFKA_TOPIC_PREFIX}{topic}"))?;
        let mut change: serde_json::Value = serde_json::from_slice(body).ok()?;
        serde_json::from_value(change.get_mut("value")?.take()).ok()
    }
}
