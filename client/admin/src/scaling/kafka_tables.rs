//! Reads and changes the keys of the topic with the partition tables of Kafka clients.

use std::collections::BTreeMap;

use protocol::kafka::{CONFIG_TOPIC, TopicRecord};
use protocol::perm;
use serde_json::{Value, json};

use super::group::Group;
use crate::cluster::Cluster;
use crate::error::Error;
use crate::scope::Scope;

/// A key in the topic with the partition tables, which proxies change too.
#[derive(Debug)]
pub(crate) struct Entry {
    holder: Group,
    key: String,
    revision: Option<i64>,
    pub(crate) value: Value,
}

impl Entry {
    /// Returns `None` if no Kafka client has used the cluster.
    pub(crate) async fn read(cluster: &Cluster, key: String) -> Result<Option<Self>, Error> {
        let Some((holder, _)) = Box::pin(holder(cluster)).await? else { return Ok(None) };
        let (revision, bytes) = holder.get(CONFIG_TOPIC, &key).await?.unzip();
        let change: Value = serde_json::from_slice(&bytes.unwrap_or_default()).unwrap_or_default();
        Ok(Some(Self { holder, key, revision, value: change["value"].clone() }))
    }

    /// Fails if the key has changed since it was read.
    pub(super) async fn save(&mut self, value: Value) -> Result<(), Error> {
        if value != self.value {
            let change = json!({"after": self.revision, "value": value}).to_string();
            let values = [(self.key.as_str(), change.as_bytes())];
            self.revision = self.holder.put(CONFIG_TOPIC, self.revision, &values).await?;
            self.value = value;
        }
        Ok(())
    }
}

/// The records of all Kafka topics, by their stored names.
pub(crate) async fn topic_records(
    cluster: &Cluster,
) -> Result<BTreeMap<String, TopicRecord>, Error> {
    let mut records = BTreeMap::new();
    let Some((holder, queues)) = Box::pin(holder(cluster)).await? else { return Ok(records) };

    for queue in 0..queues {
        for (key, (_, bytes)) in holder.values((CONFIG_TOPIC, queue)).await? {
            let Some(topic) = key.strip_prefix("topic/") else { continue };
            let change: Value = serde_json::from_slice(&bytes).unwrap_or_default();
            let record = serde_json::from_value(change["value"].clone()).ok();
            records.extend(record.map(|record| (topic.to_owned(), record)));
        }
    }
    Ok(records)
}

/// The broker group that has the tables, and their number of queues.
async fn holder(cluster: &Cluster) -> Result<Option<(Group, i32)>, Error> {
    let route = cluster.route_if_any(CONFIG_TOPIC).await?.unwrap_or_default();
    let readable = route.queue_datas.iter().find(|it| perm::may_read(it.perm));
    let Some(holder) = readable.or_else(|| route.queue_datas.first()) else {
        // A group without a master may have the topic.
        let missing = Box::pin(cluster.missing_groups_if_known()).await.pop();
        return missing.map_or(Ok(None), |it| Err(it.into()));
    };

    let info = cluster.with_scope(Scope::All).info().await?;
    Ok(Some((Group::of(cluster, &info, &holder.broker_name)?, holder.read_queue_nums)))
}
