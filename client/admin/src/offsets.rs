//! Shows the lag of a consumer group.

use std::collections::BTreeMap;

use protocol::body::MessageQueue;
use protocol::kafka::CONFIG_TOPIC;
use protocol::perm;
use remoting::clock;
use serde::Serialize;

use crate::cluster::{Cluster, queues};
use crate::error::Error;
use crate::handle::Admin;
use crate::pull::Pull;
use crate::query::{backlog, known_time, last_consumed};
use crate::topics::KafkaTopic;

/// The timestamp that stands for the end of a queue.
pub const END: i64 = -1;

/// The progress of a group in one queue.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct QueueLag {
    pub topic: String,
    pub broker: String,
    pub queue: i32,
    /// The committed offset.
    pub consumed: i64,
    /// The offset that the next message will get.
    pub end: i64,
    pub lag: i64,
    /// The age of the oldest unread message; `None` if it is unknown.
    pub behind_seconds: Option<i64>,
    /// The IP address of the consumer that the queue is assigned to.
    pub client: Option<String>,
    pub last_consumed_ms: Option<i64>,
    /// The number of messages that retention deleted before the group consumed them.
    pub deleted_unread: i64,
    /// The queue's partition for Kafka clients.
    pub partition: Option<i32>,
    /// The id of the Kafka member that the partition is assigned to.
    pub member: Option<String>,
}

impl Admin {
    /// The lag of a group in each queue of all its topics, or of one topic.
    pub async fn group_lag(
        &self,
        group: &str,
        topic: Option<&str>,
    ) -> Result<Vec<QueueLag>, Error> {
        let mut table = self.cluster.progress(group, topic).await?.offset_table;
        if table.is_empty() {
            // Distinguish a group that has consumed nothing from one that does not exist.
            self.group(group).await?;
        }
        table.retain(|queue, _| topic.is_none_or(|topic| topic == queue.topic));
        let mut clients = assigned_clients(&self.cluster, group).await;
        let now = clock::now_ms();
        let mut lags = Vec::new();
        for (queue, offsets) in table {
            let lag = backlog(&offsets);
            let deleted_unread = offsets.deleted_unread.unwrap_or(0);
            let oldest_unread_ms = match lag {
                0 => Some(now),
                // If the next message cannot be read, the last consumed message gives an upper bound for its age.
                _ => store_time(&self.cluster, &queue, offsets.consumer_offset + deleted_unread)
                    .await
                    .or_else(|| known_time(offsets.last_timestamp)),
            };
            lags.push(QueueLag {
                client: clients.remove(&queue),
                topic: queue.topic,
                broker: queue.broker_name,
                queue: queue.queue_id,
                consumed: offsets.consumer_offset,
                end: offsets.broker_offset,
                lag,
                behind_seconds: oldest_unread_ms.map(|stored| (now - stored).max(0) / 1000),
                last_consumed_ms: known_time(last_consumed(&offsets)),
                deleted_unread,
                partition: None,
                member: None,
            });
        }
        Box::pin(add_partitions(&self.cluster, group, &mut lags)).await;
        Ok(lags)
    }
}

/// Adds the partitions and members of Kafka topics. The queues of each topic must be adjacent.
async fn add_partitions(cluster: &Cluster, group: &str, lags: &mut [QueueLag]) {
    if cluster.route(CONFIG_TOPIC).await.is_err() {
        return;
    }

    let mut members = BTreeMap::new();
    for member in cluster.consumer_connection(group, None).await.unwrap_or_default().connection_set
    {
        for (topic, partitions) in member.kafka_partitions.into_iter().flatten() {
            for partition in partitions {
                members.insert((topic.clone(), partition), member.client_id.clone());
            }
        }
    }

    let topics = Vec::from_iter(lags.chunk_by_mut(|one, next| one.topic == next.topic));
    for queues in topics {
        let Some(topic) = KafkaTopic::read(cluster, &queues[0].topic).await else { continue };
        for lag in queues {
            lag.partition = topic.partition(&lag.broker, lag.queue);
            lag.member =
                lag.partition.and_then(|number| members.remove(&(lag.topic.clone(), number)));
        }
    }
}

/// The store time of the message at an offset; `None` if it cannot be read, for example without permission.
async fn store_time(cluster: &Cluster, queue: &MessageQueue, offset: i64) -> Option<i64> {
    let route = cluster.route(&queue.topic).await.ok()?;
    let source =
        queues(&queue.topic, &route, perm::READ).into_iter().find(|it| it.queue == *queue)?;
    let result =
        cluster.pull(&source, offset, Pull { messages: 1, ..Pull::default() }).await.ok()?;
    result.messages.first().map(|message| message.store_timestamp)
}

/// The IP address of the consumer of each queue, as the consumers report it. Stops at the first unresponsive consumer.
pub async fn assigned_clients(cluster: &Cluster, group: &str) -> BTreeMap<MessageQueue, String> {
    let mut clients = BTreeMap::new();
    let connection = cluster.consumer_connection(group, None).await.unwrap_or_default();
    for client in &connection.connection_set {
        let Ok(info) = cluster.running_info(group, &client.client_id, false).await else { break };
        let ip = client.client_id.split('@').next().unwrap_or_default();
        clients.extend(info.mq_table.into_keys().map(|queue| (queue, ip.to_owned())));
    }
    clients
}
