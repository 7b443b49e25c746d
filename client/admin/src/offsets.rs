//! Shows the lag of a consumer group and resets its offsets.

use std::collections::BTreeMap;

use protocol::body::{MessageQueue, ResetOffsetBody};
use protocol::header::offset::ResetOffset;
use protocol::perm;
use protocol::reply::ReplyCode;
use protocol::request::RequestCode;
use remoting::clock;
use serde::Serialize;

use crate::cluster::{Cluster, address_of, body, queues};
use crate::error::Error;
use crate::handle::Admin;
use crate::hazard::Hazard;
use crate::pull::Pull;
use crate::query::{backlog, known_time, last_consumed};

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
        let (now, mut lags) = (clock::now_ms(), Vec::new());
        for (queue, offsets) in table {
            let (lag, deleted_unread) = (backlog(&offsets), offsets.deleted_unread.unwrap_or(0));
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
            });
        }
        Ok(lags)
    }

    /// Plans to move a group, in each queue of a topic, to the first message stored at or after a time. 0 selects the start of
    /// the queues and [`END`] their end. The brokers look up the offsets when the plan is applied.
    pub fn plan_reset_offsets(&self, group: &str, topic: &str, timestamp_ms: i64) -> ResetPlan {
        let hazards = Vec::from_iter(Hazard::of_group(group));
        let (group, topic) = (group.to_owned(), topic.to_owned());
        ResetPlan { group, topic, timestamp_ms, may_skip: true, hazards, admin: self.clone() }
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

/// A planned reset of a group's offsets in one topic.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
#[must_use = "a plan changes nothing until it is applied"]
pub struct ResetPlan {
    pub group: String,
    pub topic: String,
    pub timestamp_ms: i64,
    /// Whether an offset may move forward and skip messages.
    pub may_skip: bool,
    pub hazards: Vec<Hazard>,
    #[serde(skip)]
    admin: Admin,
}

/// The result of a reset.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
#[must_use = "the reset may have failed"]
pub struct ResetOutcome {
    /// The queues that were reset. With an error, these are the queues that were reset before the error.
    pub queues: Vec<QueueReset>,
    /// Whether the offsets were committed directly, because the group had no connected members.
    pub offline: bool,
    pub error: Option<Error>,
}

/// The new offset of a group in one queue. Brokers report the optional fields only for an offline reset.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct QueueReset {
    pub broker: String,
    pub queue: i32,
    pub offset: i64,
    /// The previous offset.
    pub before: Option<i64>,
    /// The offset at the requested time. It differs from `offset` if the plan did not allow skipping.
    pub requested: Option<i64>,
    pub end: Option<i64>,
}

impl ResetPlan {
    /// Resets the offsets on each broker, and stops at the first error.
    pub async fn apply(self) -> ResetOutcome {
        let mut queues = Vec::new();
        let mut result = self.reset_online(&mut queues).await;
        queues.sort_by_key(|it| (it.broker.clone(), it.queue));
        let offline = result.as_ref().is_err_and(|error| error.is(ReplyCode::ConsumerNotOnline));
        if offline {
            queues.clear();
            result = self.reset_offline(&mut queues).await;
        }
        ResetOutcome { queues, offline, error: result.err() }
    }

    /// Asks the brokers to reset the offsets and to notify the group's members.
    async fn reset_online(&self, done: &mut Vec<QueueReset>) -> Result<(), Error> {
        let cluster = &self.admin.cluster;
        let request = ResetOffset {
            group: self.group.clone(),
            topic: self.topic.clone(),
            queue_id: -1,
            offset: None,
            timestamp: self.timestamp_ms,
            is_force: self.may_skip,
        };
        for broker in &cluster.route(&self.topic).await?.broker_datas {
            let Some(address) = address_of(broker) else { continue };
            let code = RequestCode::InvokeBrokerToResetOffset;
            let reply = cluster.with_header(address, code, &request, Vec::new()).await?;
            if reply.body.is_empty() {
                continue;
            }
            for (queue, offset) in body::<ResetOffsetBody>(&reply)?.offset_table {
                let (broker, queue) = (queue.broker_name, queue.queue_id);
                done.push(QueueReset { broker, queue, offset, ..QueueReset::default() });
            }
        }
        Ok(())
    }

    /// Commits the new offset of each queue, for a group without members.
    async fn reset_offline(&self, done: &mut Vec<QueueReset>) -> Result<(), Error> {
        let (cluster, group, topic) = (&self.admin.cluster, &self.group, &self.topic);
        for broker in &cluster.route(topic).await?.broker_datas {
            let Some(address) = address_of(broker) else { continue };
            let progress = cluster.consume_stats_at(address, group, None).await?.offset_table;
            let mut queues: Vec<_> = progress
                .into_iter()
                .filter(|(queue, _)| queue.topic == *topic)
                .map(|(queue, it)| (queue, it.consumer_offset, it.broker_offset))
                .collect();
            if queues.is_empty() {
                let stored = cluster.topic_stats_at(address, topic).await?.offset_table;
                queues.extend(
                    stored.into_iter().map(|(queue, it)| (queue, it.min_offset, it.max_offset)),
                );
            }
            for (queue, before, end) in queues {
                let requested = cluster.offset_at(address, &queue, self.timestamp_ms).await?;
                let is_moved = self.may_skip || requested <= before;
                if is_moved {
                    cluster.commit(address, group, &queue, requested).await?;
                }
                done.push(QueueReset {
                    broker: queue.broker_name,
                    queue: queue.queue_id,
                    offset: if is_moved { requested } else { before },
                    before: Some(before),
                    requested: Some(requested),
                    end: Some(end),
                });
            }
        }
        Ok(())
    }
}
