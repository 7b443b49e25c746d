//! Chooses the queue of a message in a topic whose keys are placed as Kafka's Java producer places them.

use std::collections::BTreeMap;

use protocol::attributes::KAFKA_ID;
use protocol::body::known_groups::KnownGroups;
use protocol::body::{MessageQueue, TopicRouteData};
use protocol::kafka::TopicRecord;
use protocol::kafka::placement::{Doubt, Partitions, has_kafka_placement};
use protocol::reply::ReplyCode;
use protocol::request::RequestCode;

use crate::cluster::{BrokerQueue, Cluster, Master, body, static_leaders};
use crate::error::{Error, ErrorKind};
use crate::scaling::kafka_tables::Entry;
use crate::scope::Scope;

/// The value of the attribute `key.partitioner`.
pub(crate) const MURMUR2: &str = "murmur2";

/// The partitions of a topic, and the route to them.
#[derive(Debug, Clone)]
pub struct Placement {
    topic: String,
    partitions: Partitions,
    route: TopicRouteData,
    /// The queues in the topic's record, including those that are down.
    recorded: Vec<(String, i32)>,
    doubt: Option<Doubt>,
}

/// A queue of a topic. The name remains valid if the queue of a static topic moves.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Partition {
    /// It is empty in a static topic.
    group: String,
    queue: i32,
}

impl Placement {
    /// Returns `None` for a topic that places keys as RocketMQ does, and for a compacted one, whose broker places them.
    pub async fn read(
        cluster: &Cluster,
        topic: &str,
        route: &TopicRouteData,
    ) -> Result<Option<Self>, Error> {
        let leaders = static_leaders(route);
        let Some(attributes) = attributes(cluster, topic, route).await? else { return Ok(None) };
        if !has_kafka_placement(topic, &attributes, leaders.is_some()) {
            return Ok(None);
        }

        if let Some(leaders) = leaders {
            let partitions = Partitions::of_static(leaders.len());
            return Ok(Some(Self { partitions, ..Self::of_new(topic, route) }));
        }

        let id = attributes.get(KAFKA_ID);
        let stored = if id.is_some() { record(cluster, topic).await } else { Ok(None) };
        let absent = match stored {
            Ok(Some(record)) if Some(&record.id) == id => {
                return Ok(Some(Self::of_groups(topic, route, record)));
            }
            Ok(_) => Box::pin(absent_groups(cluster, topic, route)).await,
            Err(error) => Err(error),
        };
        let doubt = match absent {
            Ok(groups) => Some(Doubt::Absent(groups)),
            Err(error) if error.kind() == ErrorKind::PermissionDenied => {
                Doubt::of_hidden_record(&known_groups(cluster, route).await?)
            }
            Err(error) => return Err(error),
        };
        Ok(Some(Self { doubt, ..Self::of_new(topic, route) }))
    }

    /// The placement of a topic that will have the queues of `route`, because a broker creates it for its first message.
    pub fn of_new(topic: &str, route: &TopicRouteData) -> Self {
        Self::of_groups(topic, route, TopicRecord::default())
    }

    fn of_groups(topic: &str, route: &TopicRouteData, record: TopicRecord) -> Self {
        let groups = route.queue_datas.iter().map(|it| (&*it.broker_name, it.read_queue_nums));
        let recorded = record.partitions.clone();
        let partitions = Partitions::of_groups(record, BTreeMap::from_iter(groups));
        Self { topic: topic.to_owned(), partitions, route: route.clone(), recorded, doubt: None }
    }

    /// The queue that the sender has `named` if the topic has it, or else the partition of the finished message's key.
    /// It is an error if that depends on numbers that are unknown.
    pub fn choose(
        &self,
        named: Option<&(String, i32)>,
        properties: &[u8],
        body: &[u8],
    ) -> Result<Option<Partition>, Error> {
        if let Some((group, queue)) = named
            && let Some(partition) = self.find(group, *queue)
        {
            return Ok(Some(partition));
        }
        let Some((group, queue)) = self.partitions.place(properties, body) else { return Ok(None) };

        match self.doubt.as_ref().and_then(|doubt| doubt.refusal(|_| false)) {
            Some((code, remark)) => Err(Error::refusal(code, remark)),
            None => Ok(Some(Partition { group: group.to_owned(), queue })),
        }
    }

    /// The master that has a partition. The error is temporary, because a key must not go to another partition.
    pub fn locate(&self, partition: &Partition) -> Result<BrokerQueue, Error> {
        let Partition { group, queue } = partition;
        let leaders = static_leaders(&self.route).unwrap_or_default();
        let group = leaders.get(*queue as usize).copied().unwrap_or(group);

        let mut masters = self.route.broker_datas.iter().filter_map(Master::of);
        let Some(master) = masters.find(|master| master.name == group) else {
            let remark = format!(
                "the message belongs in queue {queue} of `{}`, whose broker group has no master; try again",
                self.topic
            );
            return Err(Error::refusal(ReplyCode::ServiceNotAvailable, remark));
        };
        let queue = MessageQueue::new(&self.topic, group, *queue);
        Ok(BrokerQueue { queue, address: master.address })
    }

    /// The group matters only if several have a queue with this id.
    fn find(&self, group: &str, queue: i32) -> Option<Partition> {
        if let Some(leaders) = static_leaders(&self.route) {
            let exists = usize::try_from(queue).is_ok_and(|index| index < leaders.len());
            return exists.then(|| Partition { group: String::new(), queue });
        }

        // The messages of a group that is down must not go to the queue with the same id on another one.
        let is_recorded = self.recorded.iter().any(|(name, id)| name == group && *id == queue);
        let is_absent = matches!(&self.doubt, Some(Doubt::Absent(absent)) if absent.iter().any(|name| name == group));
        if is_recorded || is_absent {
            return Some(Partition { group: group.to_owned(), queue });
        }

        let holders = self.route.queue_datas.iter();
        let holders = holders.filter(|holder| (0..holder.write_queue_nums).contains(&queue));
        let holder =
            holders.min_by_key(|holder| (holder.broker_name != group, &holder.broker_name))?;
        Some(Partition { group: holder.broker_name.clone(), queue })
    }
}

/// Asks the masters in turn. Returns `None` if they lack the topic, or do not show its settings.
pub(crate) async fn attributes(
    cluster: &Cluster,
    topic: &str,
    route: &TopicRouteData,
) -> Result<Option<BTreeMap<String, String>>, Error> {
    let mut failure = None;
    for master in route.broker_datas.iter().filter_map(Master::of) {
        match cluster.topic_config(&master.address, topic).await {
            Ok(Some(config)) => return Ok(Some(config.attributes)),
            Err(error) if error.is_temporary() => failure = Some(error),
            Ok(None) | Err(_) => {}
        }
    }
    failure.map_or(Ok(None), Err)
}

async fn record(cluster: &Cluster, topic: &str) -> Result<Option<TopicRecord>, Error> {
    let entry = Entry::read(cluster, format!("topic/{topic}")).await?;
    Ok(entry.and_then(|entry| serde_json::from_value(entry.value).ok()))
}

/// The broker groups outside a route that do not confirm that they lack the topic.
async fn absent_groups(
    cluster: &Cluster,
    topic: &str,
    route: &TopicRouteData,
) -> Result<Vec<String>, Error> {
    let is_routed = |name: &str| route.queue_datas.iter().any(|holder| holder.broker_name == name);
    let others = Doubt::groups_to_ask(known_groups(cluster, route).await?, is_routed);
    if others.is_empty() {
        return Ok(others);
    }

    let registered = cluster.with_scope(Scope::All).info().await?.broker_addr_table;
    let mut absent = Vec::new();
    for name in others {
        let Some(master) = registered.get(&name).and_then(Master::of) else {
            absent.push(name);
            continue;
        };
        match cluster.topic_config(&master.address, topic).await {
            Ok(None) => {}
            Err(error) if !error.is_temporary() => return Err(error),
            Ok(Some(_)) | Err(_) => absent.push(name),
        }
    }
    Ok(absent)
}

/// The broker groups that have ever belonged to the clusters of a route. RocketMQ's brokers list none.
async fn known_groups(cluster: &Cluster, route: &TopicRouteData) -> Result<KnownGroups, Error> {
    let mut failure = None;
    for master in route.broker_datas.iter().filter_map(Master::of) {
        match cluster.plain(&master.address, RequestCode::GetKnownGroups, Vec::new()).await {
            Ok(reply) => {
                let mut known: KnownGroups = body(&reply)?;
                known.groups.retain(|_, group| {
                    route.broker_datas.iter().any(|holder| holder.cluster == group.cluster)
                });
                return Ok(known);
            }
            Err(error) if error.is_temporary() => failure = Some(error),
            Err(_) => {}
        }
    }
    failure.map_or_else(|| Ok(KnownGroups::default()), Err)
}
