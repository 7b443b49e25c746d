//! Finds the partitions of the topics whose keys are placed as Kafka's Java producer places them.

use std::sync::Arc;
use std::time::Duration;

use protocol::attributes::KAFKA_ID;
use protocol::kafka::placement::{Partitions, has_kafka_placement};
use protocol::kafka::{CONFIG_TOPIC, TopicRecord};
use protocol::reply::ReplyCode;
use remoting::pool::Failed;
use serde::Deserialize;

use crate::append::AppendError;
use crate::cluster::Cluster;
use crate::route::Route;
use crate::{Backend, refused};

/// How long a partition table is used. No broker refuses a message for the old partition of a key, so only a new
/// lookup finds added partitions.
pub const TABLE_PERIOD: Duration = Duration::from_secs(1);

/// The route of a topic, with the numbers that Kafka's clients have for its queues.
#[derive(Debug)]
pub struct PartitionTable {
    pub route: Arc<Route>,
    /// It is empty for a static topic, and before a Kafka client has used the topic.
    pub record: TopicRecord,
}

/// A value in [`CONFIG_TOPIC`].
#[derive(Deserialize)]
struct Change {
    value: Option<TopicRecord>,
}

impl PartitionTable {
    pub fn partitions(&self) -> Partitions {
        if !self.route.leaders.is_empty() {
            return Partitions::of_static(self.route.leaders.len());
        }
        let groups = self.route.brokers.iter().map(|holder| (&*holder.broker, holder.read_queues));
        Partitions::of_groups(self.record.clone(), groups)
    }
}

impl Backend {
    /// Returns `None` for a topic that places keys as RocketMQ does, and for a compacted one, whose broker places them.
    pub async fn partition_table(
        &self,
        topic: &str,
    ) -> Result<Option<Arc<PartitionTable>>, Failed> {
        let Self::Cluster(cluster) = self else {
            // The route of a local broker does not show whether a topic is static.
            let config = self.topic(topic).await?;
            let applies = config.is_some_and(|it| has_kafka_placement(topic, &it.attributes, true));
            let route = self.route(topic).await?.filter(|_| applies);
            let record = TopicRecord::default();
            return Ok(route.map(|route| Arc::new(PartitionTable { route, record })));
        };

        let fetch = || fetch_table(cluster.clone(), topic.to_owned());
        let found = cluster.partition_tables.get(topic, || Box::pin(fetch())).await?;
        Ok(found.and_then(|table| (*table).clone()))
    }
}

/// The outer `None` means that the topic does not exist.
async fn fetch_table(
    cluster: Arc<Cluster>,
    topic: String,
) -> Result<Option<Option<Arc<PartitionTable>>>, Failed> {
    let backend = Backend::Cluster(cluster);
    let Some(route) = backend.route(&topic).await? else { return Ok(None) };
    let config = match backend.topic(&topic).await {
        Ok(Some(config)) => config,
        Ok(None) => return Ok(None),
        Err(failed) if !route.brokers.is_empty() && is_hidden(&failed) => return Ok(Some(None)),
        Err(failed) => return Err(failed),
    };
    if !has_kafka_placement(&topic, &config.attributes, !route.leaders.is_empty()) {
        return Ok(Some(None));
    }

    let route = backend.refresh_route(&topic).await.unwrap_or(route);
    let record = match config.attributes.get(KAFKA_ID).filter(|_| route.leaders.is_empty()) {
        Some(id) => read_record(&backend, &topic).await?.filter(|record| record.id == *id),
        None => None,
    };
    Ok(Some(Some(Arc::new(PartitionTable { route, record: record.unwrap_or_default() }))))
}

async fn read_record(backend: &Backend, topic: &str) -> Result<Option<TopicRecord>, Failed> {
    let Some(route) = backend.route(CONFIG_TOPIC).await? else { return Ok(None) };
    let unavailable = |reason: &dyn std::fmt::Display| {
        let remark = format!("cannot read the partitions of the topic `{topic}`: {reason}");
        refused(ReplyCode::ServiceNotAvailable, remark)
    };
    let holder = route.readable_first().next();
    let holder = holder.ok_or_else(|| unavailable(&"their broker group has no master"))?;

    match backend.read_key(&holder.broker, CONFIG_TOPIC, &format!("topic/{topic}")).await {
        Ok(Some(stored)) => {
            let change = protocol::json::read::<Change>(&stored.body);
            change.map(|change| change.value).map_err(|error| unavailable(&error))
        }
        Ok(None) | Err(AppendError::Unsupported) => Ok(None),
        Err(AppendError::Failed(failed)) if is_hidden(&failed) => Ok(None),
        Err(error) => Err(unavailable(&error)),
    }
}

/// Whether another attempt would fail too. Other clusters can hide their settings, or lack the request.
fn is_hidden(failed: &Failed) -> bool {
    let temporary =
        [ReplyCode::SystemBusy, ReplyCode::ServiceNotAvailable, ReplyCode::BrokerNotExist];
    matches!(failed, Failed::Refused { .. } | Failed::Unreadable(_))
        && !temporary.into_iter().any(|code| failed.has_code(code))
}
