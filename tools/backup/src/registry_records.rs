//! Collects the records of the schema registry from a log or from the configuration topic.

use std::collections::BTreeMap;

use admin::cluster::{BrokerQueue, Cluster};
use admin::pull::Pull;
use json::Exact;
use protocol::name::EVENT_RULES_TOPIC;
use protocol::properties::{self, name::KEYS};
use protocol::record::Record;
use registry::Registry;

use crate::state::preserved;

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

/// The offset and the body of the newest record of each key.
#[derive(Debug, Default)]
pub(crate) struct RegistryRecords(BTreeMap<String, (i64, Vec<u8>)>);

impl RegistryRecords {
    pub(crate) fn see(&mut self, stored: &Record<'_>) {
        let inner = preserved(stored);
        let record = inner.as_ref().unwrap_or(stored);
        if store::deleted_topic(stored) == Some(EVENT_RULES_TOPIC) {
            self.0.clear();
        } else if record.topic == EVENT_RULES_TOPIC
            && let Some(key) = properties::get_str(record.properties, KEYS)
            && Registry::has_key(key)
            && self.0.get(key).is_none_or(|it| it.0 < record.queue_offset)
        {
            self.0.insert(key.to_owned(), (record.queue_offset, record.body.to_vec()));
        }
    }

    pub(crate) fn revision(&self, key: &str) -> Option<i64> {
        self.0.get(key).filter(|it| !it.1.is_empty()).map(|it| it.0)
    }

    pub(crate) fn registry(&self) -> Registry {
        let mut registry = Registry::default();
        for (key, (_, body)) in &self.0 {
            let fields: BTreeMap<String, Exact> = serde_json::from_slice(body).unwrap_or_default();
            // The registry remembers the records that it cannot read.
            let _ = registry.change(key, fields.get("value").filter(|it| !it.is_null()));
        }
        registry
    }
}
