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
use crate::{Backend, Entry, refused};

/// How long a partition table is used. No broker refuses a message for the old partition of a key, so only a new
/// lookup finds added partitions.
pub const TABLE_PERIOD: Duration = Duration::from_secs(1);

/// The route of a topic, with the numbers that Kafka's clients have for its queues.
#[derive(Debug)]
pub struct PartitionTable {
    pub route: Arc<Route>,
    /// It is empty for a static topic, and before a Kafka client has used the topic.
    pub record: TopicRecord,
    pub partitions: Partitions,
}

/// A value in [`CONFIG_TOPIC`].
#[derive(Deserialize)]
struct Change {
    value: Option<TopicRecord>,
}

impl PartitionTable {
    fn new(route: Arc<Route>, record: TopicRecord) -> Arc<Self> {
        let groups = route.brokers.iter().map(|holder| (&*holder.broker, holder.read_queues));
        let partitions = match route.leaders.len() {
            0 => Partitions::of_groups(record.clone(), groups),
            queues => Partitions::of_static(queues),
        };
        Arc::new(Self { route, record, partitions })
    }

    /// The index into [`Route::brokers`] and the queue id for the key of a message, if it has one. Fails while that
    /// partition is down, because a key must not go to another.
    pub fn queue_of(&self, entry: &Entry) -> Result<Option<(usize, i32)>, Failed> {
        let Some((broker, queue_id)) = self.partitions.place(&entry.properties, &entry.body) else {
            return Ok(None);
        };
        let broker = self.route.leader(queue_id).unwrap_or(broker);

        let Some(holder) = self.route.brokers.iter().position(|holder| holder.broker == broker)
        else {
            let remark = format!(
                "messages with this key must go to queue {queue_id} of a broker group that has no master; try again"
            );
            return Err(refused(ReplyCode::ServiceNotAvailable, remark));
        };
        Ok(Some((holder, queue_id)))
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
            return Ok(route.map(|route| PartitionTable::new(route, TopicRecord::default())));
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
    Ok(Some(Some(PartitionTable::new(route, record.unwrap_or_default()))))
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
