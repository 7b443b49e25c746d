//! Finds the partitions of the topics whose keys are placed as Kafka's Java producer places them.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use protocol::attributes::KAFKA_ID;
use protocol::body::known_groups::KnownGroups;
use protocol::frame::Command;
use protocol::header::Empty;
use protocol::header::topic::GetTopicConfig;
use protocol::kafka::placement::{Doubt, has_kafka_placement};
use protocol::kafka::{CONFIG_TOPIC, TopicRecord};
use protocol::reply::ReplyCode;
use protocol::request::RequestCode;
use remoting::pool::Failed;
use serde::Deserialize;
use tokio::time::timeout;

use crate::append::AppendError;
use crate::cluster::Cluster;
pub use crate::partition_table::{PartitionTable, TABLE_PERIOD};
use crate::route::Route;
use crate::{Backend, refused};

/// A master that takes longer to answer counts as down.
const ASK_TIMEOUT: Duration = Duration::from_secs(1);

/// A value in [`CONFIG_TOPIC`].
#[derive(Deserialize)]
struct Change {
    value: Option<TopicRecord>,
}

impl Backend {
    /// Returns `None` for a topic that places keys as RocketMQ does, and for a compacted one, whose
    /// broker places them.
    pub async fn partition_table(
        &self,
        topic: &str,
    ) -> Result<Option<Arc<PartitionTable>>, Failed> {
        let Self::Cluster(cluster) = self else {
            // The route of a local broker does not show whether a topic is static.
            let config = self.topic(topic).await?;
            let applies =
                config.is_some_and(|config| has_kafka_placement(topic, &config.attributes, true));
            let route = self.route(topic).await?.filter(|_| applies);
            return Ok(route.map(|route| PartitionTable::new(route, TopicRecord::default(), None)));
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
    let table = Box::pin(number(&backend, &topic, route, config.attributes.get(KAFKA_ID))).await?;
    Ok(Some(Some(table)))
}

/// Numbers the queues of a topic by its record, or else by its route. `id` is its attribute
/// `kafka.id`.
async fn number(
    backend: &Backend,
    topic: &str,
    route: Arc<Route>,
    id: Option<&String>,
) -> Result<Arc<PartitionTable>, Failed> {
    if !route.leaders.is_empty() {
        return Ok(PartitionTable::new(route, TopicRecord::default(), None));
    }

    let stored = if id.is_some() { read_record(backend, topic).await } else { Ok(None) };
    let doubt = match stored {
        Ok(Some(record)) if Some(&record.id) == id => {
            return Ok(PartitionTable::new(route, record, None));
        }
        Ok(_) => Some(Doubt::Absent(absent_groups(backend, topic, &route).await?)),
        Err(failed) if is_hidden(&failed) => {
            Doubt::of_hidden_record(&known_groups(backend, &route).await?)
        }
        Err(failed) => return Err(failed),
    };
    Ok(PartitionTable::new(route, TopicRecord::default(), doubt))
}

/// The broker groups outside a route that do not confirm that they lack the topic.
async fn absent_groups(
    backend: &Backend,
    topic: &str,
    route: &Route,
) -> Result<Vec<String>, Failed> {
    let known = known_groups(backend, route).await?;
    let others = Doubt::groups_to_ask(known, |name| route.holder(name).is_some());

    let request = GetTopicConfig { topic: topic.to_owned() };
    let mut calls = Vec::new();
    for name in &others {
        calls.push(timeout(ASK_TIMEOUT, backend.ask(name, &request, Vec::new())));
    }
    let answers = join_all(calls).await;

    let mut absent = Vec::new();
    for (name, answer) in others.iter().zip(answers) {
        if !matches!(&answer, Ok(Err(failed)) if is_hidden(failed)) {
            absent.push(name.clone());
        }
    }
    Ok(absent)
}

/// The broker groups that have ever belonged to the clusters of a route. RocketMQ's brokers list
/// none.
async fn known_groups(backend: &Backend, route: &Route) -> Result<KnownGroups, Failed> {
    let mut failure = None;
    for holder in &route.brokers {
        let request = Command::request(RequestCode::GetKnownGroups.to_wire(), &Empty {});
        match timeout(ASK_TIMEOUT, backend.command(&holder.broker, request)).await {
            Ok(Ok(reply)) => {
                let mut known = protocol::json::read::<KnownGroups>(&reply.body)
                    .map_err(|error| Failed::Unreadable(error.to_string()))?;
                known.groups.retain(|_, group| {
                    route.brokers.iter().any(|holder| holder.cluster == group.cluster)
                });
                return Ok(known);
            }
            Ok(Err(failed)) if is_hidden(&failed) => {}
            Ok(Err(failed)) => failure = Some(failed),
            Err(_) => {
                let remark = format!("the broker group `{}` does not answer", holder.broker);
                failure = Some(refused(ReplyCode::ServiceNotAvailable, remark));
            }
        }
    }
    failure.map_or_else(|| Ok(KnownGroups::default()), Err)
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
        Err(AppendError::Failed(failed)) if is_hidden(&failed) => Err(failed),
        Err(error) => Err(unavailable(&error)),
    }
}

/// Whether another attempt would fail too. Other clusters can hide their settings, or lack the
/// request.
fn is_hidden(failed: &Failed) -> bool {
    let temporary =
        [ReplyCode::SystemBusy, ReplyCode::ServiceNotAvailable, ReplyCode::BrokerNotExist];
    matches!(failed, Failed::Refused { .. } | Failed::Unreadable(_))
        && !temporary.into_iter().any(|code| failed.has_code(code))
}
