//! Finds the partitions of the topics whose keys are placed as Kafka's Java producer places them.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use protocol::attributes::KAFKA_ID;
use protocol::body::known_groups::KnownGroups;
use protocol::frame::Command;
use protocol::header::Empty;
use protocol::header::topic::GetTopicConfig;
use protocol::kafka::placement::{Partitions, has_kafka_placement};
use protocol::kafka::{CONFIG_TOPIC, TopicRecord};
use protocol::reply::ReplyCode;
use protocol::request::RequestCode;
use remoting::pool::Failed;
use serde::Deserialize;
use tokio::time::timeout;

use crate::append::AppendError;
use crate::cluster::Cluster;
use crate::route::Route;
use crate::{Backend, Entry, refused};

/// How long a partition table is used. No broker refuses a message for the old partition of a key, so only a new
/// lookup finds added partitions.
pub const TABLE_PERIOD: Duration = Duration::from_secs(1);
/// A master that takes longer to answer counts as down.
const ASK_TIMEOUT: Duration = Duration::from_secs(1);

/// The route of a topic, with the numbers that Kafka's clients have for its queues.
#[derive(Debug)]
pub struct PartitionTable {
    pub route: Arc<Route>,
    /// It is empty for a static topic, and before a Kafka client has used the topic.
    pub record: TopicRecord,
    pub partitions: Partitions,
    doubt: Option<Doubt>,
}

/// Why the numbers of a route may not be those of Kafka's clients.
#[derive(Debug)]
enum Doubt {
    /// The topic has no record, and these broker groups outside its route may have queues of it.
    Absent(Vec<String>),
    /// The topic has a record, which the user may not read.
    Hidden,
}

/// A value in [`CONFIG_TOPIC`].
#[derive(Deserialize)]
struct Change {
    value: Option<TopicRecord>,
}

impl PartitionTable {
    fn new(route: Arc<Route>, record: TopicRecord, doubt: Option<Doubt>) -> Arc<Self> {
        let groups = route.brokers.iter().map(|holder| (&*holder.broker, holder.read_queues));
        let partitions = match route.leaders.len() {
            0 => Partitions::of_groups(record.clone(), groups),
            queues => Partitions::of_static(queues),
        };
        Arc::new(Self { route, record, partitions, doubt })
    }

    /// Fails unless the numbers of all partitions are certain. `is_known` tells whether the caller remembers the queues
    /// of a broker group that the route lacks.
    pub fn require_numbers(&self, is_known: impl Fn(&str) -> bool) -> Result<(), Failed> {
        match &self.doubt {
            None => Ok(()),
            Some(Doubt::Absent(groups)) => {
                let Some(group) = groups.iter().find(|group| !is_known(group)) else {
                    return Ok(());
                };
                let remark = format!(
                    "the partition of a key is unknown while the broker group `{group}` has no master; try again"
                );
                Err(refused(ReplyCode::ServiceNotAvailable, remark))
            }
            Some(Doubt::Hidden) => {
                let remark = format!(
                    "the partition of a key is unknown; the user needs Get on Topic:{CONFIG_TOPIC}"
                );
                Err(refused(ReplyCode::NoPermission, remark))
            }
        }
    }

    /// The index into [`Route::brokers`] and the queue id for the key of a message, if it has one. Fails while that
    /// partition is down, because a key must not go to another.
    pub fn queue_of(&self, entry: &Entry) -> Result<Option<(usize, i32)>, Failed> {
        let Some((broker, queue_id)) = self.partitions.place(&entry.properties, &entry.body) else {
            return Ok(None);
        };
        self.require_numbers(|_| false)?;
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

/// Numbers the queues of a topic by its record, or else by its route. `id` is its attribute `kafka.id`.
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
            (known_groups(backend, &route).await?.groups.len() > 1).then_some(Doubt::Hidden)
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
    let mut others = known_groups(backend, route).await?.groups;
    others.retain(|name, group| !group.has_left() && route.holder(name).is_none());

    let request = GetTopicConfig { topic: topic.to_owned() };
    let mut calls = Vec::new();
    for name in others.keys() {
        calls.push(timeout(ASK_TIMEOUT, backend.ask(name, &request, Vec::new())));
    }
    let answers = join_all(calls).await;

    let mut absent = Vec::new();
    for (name, answer) in others.keys().zip(answers) {
        if !matches!(&answer, Ok(Err(failed)) if is_hidden(failed)) {
            absent.push(name.clone());
        }
    }
    Ok(absent)
}

/// The broker groups that have ever belonged to the clusters of a route. RocketMQ's brokers list none.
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

/// Whether another attempt would fail too. Other clusters can hide their settings, or lack the request.
fn is_hidden(failed: &Failed) -> bool {
    let temporary =
        [ReplyCode::SystemBusy, ReplyCode::ServiceNotAvailable, ReplyCode::BrokerNotExist];
    matches!(failed, Failed::Refused { .. } | Failed::Unreadable(_))
        && !temporary.into_iter().any(|code| failed.has_code(code))
}
