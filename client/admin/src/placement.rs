//! Chooses the queue of a message in a topic whose keys are placed as Kafka's Java producer places them.

use std::collections::BTreeMap;

use protocol::attributes::KAFKA_ID;
use protocol::body::{MessageQueue, TopicRouteData};
use protocol::kafka::TopicRecord;
use protocol::kafka::placement::{Partitions, has_kafka_placement};
use protocol::reply::ReplyCode;

use crate::cluster::{BrokerQueue, Cluster, Master, static_leaders};
use crate::error::{Error, ErrorKind};
use crate::scaling::kafka_tables::Entry;

/// The value of the attribute `key.partitioner`.
pub(crate) const MURMUR2: &str = "murmur2";

/// The partitions of a topic, and the route to them.
#[derive(Debug, Clone)]
pub struct Placement {
    topic: String,
    partitions: Partitions,
    route: TopicRouteData,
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
            return Ok(Some(Self { topic: topic.to_owned(), partitions, route: route.clone() }));
        }
        let record = match attributes.get(KAFKA_ID) {
            Some(id) => record(cluster, topic).await?.filter(|record| record.id == *id),
            None => None,
        };
        Ok(Some(Self::of_groups(topic, route, record.unwrap_or_default())))
    }

    /// The placement of a topic that will have the queues of `route`, because a broker creates it for its first message.
    pub fn of_new(topic: &str, route: &TopicRouteData) -> Self {
        Self::of_groups(topic, route, TopicRecord::default())
    }

    fn of_groups(topic: &str, route: &TopicRouteData, record: TopicRecord) -> Self {
        let groups = route.queue_datas.iter().map(|it| (&*it.broker_name, it.read_queue_nums));
        let partitions = Partitions::of_groups(record, BTreeMap::from_iter(groups));
        Self { topic: topic.to_owned(), partitions, route: route.clone() }
    }

    /// The queue that the sender has `named` if the topic has it, or else the partition of the finished message's key.
    pub fn choose(
        &self,
        named: Option<&(String, i32)>,
        properties: &[u8],
        body: &[u8],
    ) -> Option<Partition> {
        let by_key = || {
            let (group, queue) = self.partitions.place(properties, body)?;
            Some(Partition { group: group.to_owned(), queue })
        };
        named.and_then(|(group, queue)| self.find(group, *queue)).or_else(by_key)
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
        let holders = self.route.queue_datas.iter();
        let holders = holders.filter(|holder| (0..holder.write_queue_nums).contains(&queue));
        let holder =
            holders.min_by_key(|holder| (holder.broker_name != group, &holder.broker_name))?;
        Some(Partition { group: holder.broker_name.clone(), queue })
    }
}

/// Asks the masters in turn. Returns `None` if they lack the topic, or do not show its settings.
async fn attributes(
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

/// A user who may only send cannot read the record. The queues then count in the order of the route.
async fn record(cluster: &Cluster, topic: &str) -> Result<Option<TopicRecord>, Error> {
    match Entry::read(cluster, format!("topic/{topic}")).await {
        Ok(entry) => Ok(entry.and_then(|entry| serde_json::from_value(entry.value).ok())),
        Err(error) if error.kind() == ErrorKind::PermissionDenied => Ok(None),
        Err(error) => Err(error),
    }
}
