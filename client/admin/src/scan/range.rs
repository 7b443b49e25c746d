//! Determines the offsets of each queue that a search or an export covers.

use std::ops::Range;
use std::time::Duration;

use futures_util::future::join_all;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use protocol::body::TopicOffset;
use protocol::header::offset::GetMinOffset;
use protocol::perm;

use crate::cluster::{BrokerQueue, Cluster, queues};
use crate::error::Error;

/// The requests for offsets that one broker receives at the same time.
const REQUESTS_IN_FLIGHT: usize = 32;

/// The part of a topic to read.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Scope {
    pub topic: String,
    pub broker: Option<String>,
    pub queue: Option<i32>,
    /// The earliest and the latest store time.
    pub from_ms: Option<i64>,
    pub to_ms: Option<i64>,
    /// In a search, the copies of an archive have the store times of their originals.
    pub is_archive: bool,
}

impl Scope {
    /// Brokers find only approximate offsets for a time, so each message is checked again.
    pub(super) fn includes(&self, stored_ms: i64) -> bool {
        (self.from_ms.unwrap_or(i64::MIN)..=self.to_ms.unwrap_or(i64::MAX)).contains(&stored_ms)
    }
}

/// The offsets of one queue within a [`Scope`].
#[derive(Debug, Clone)]
pub(super) struct QueueRange {
    pub(super) queue: BrokerQueue,
    pub(super) offsets: Range<i64>,
    /// The store time of the queue's last message.
    pub(super) last_ms: Option<i64>,
}

/// The names of the brokers that could not be read, with their errors.
pub type Missing = Vec<(String, Error)>;

/// The ranges of all queues in `scope`. It is an error if no broker answers within `patience`.
pub(super) async fn ranges(
    cluster: &Cluster,
    scope: &Scope,
    patience: Duration,
) -> Result<(Vec<QueueRange>, Missing), Error> {
    let topic = &scope.topic;
    let route = cluster.route(topic).await.map_err(Error::without_route_remark)?;
    let mut selected = queues(topic, &route, perm::READ);
    if selected.is_empty() {
        return Err(Error::Invalid(format!(
            "the permission of the topic `{topic}` forbids reading"
        )));
    }
    selected.retain(|it| {
        scope.broker.as_ref().is_none_or(|broker| *broker == it.queue.broker_name)
            && scope.queue.is_none_or(|queue| queue == it.queue.queue_id)
    });
    if selected.is_empty() {
        return Err(Error::NotFound(format!("the topic `{topic}` has no such broker or queue")));
    }
    let cluster = cluster.with_timeout(patience);
    let brokers: Vec<_> = selected.chunk_by(|a, b| a.address == b.address).collect();
    let mut requests = Vec::new();
    for queues in &brokers {
        requests.push(of_broker(&cluster, scope, queues));
    }
    let (mut ranges, mut missing) = (Vec::new(), Missing::new());
    for (answer, queues) in join_all(requests).await.into_iter().zip(&brokers) {
        match answer {
            Ok(found) => ranges.extend(found),
            Err(error) => missing.push((queues[0].queue.broker_name.clone(), error)),
        }
    }
    match missing.first().filter(|_| ranges.is_empty()) {
        Some((_, error)) => Err(error.clone()),
        None => Ok((ranges, missing)),
    }
}

async fn of_broker(
    cluster: &Cluster,
    scope: &Scope,
    queues: &[BrokerQueue],
) -> Result<Vec<QueueRange>, Error> {
    let stats = cluster.topic_stats_at(&queues[0].address, &scope.topic).await?.offset_table;
    let mut requests = Vec::new();
    for queue in queues {
        requests.push(of_queue(cluster, scope, queue, stats.get(&queue.queue)));
    }
    stream::iter(requests).buffered(REQUESTS_IN_FLIGHT).try_collect().await
}

async fn of_queue(
    cluster: &Cluster,
    scope: &Scope,
    queue: &BrokerQueue,
    stats: Option<&TopicOffset>,
) -> Result<QueueRange, Error> {
    let offset_at = |time_ms: i64| cluster.offset_at(&queue.address, &queue.queue, time_ms);
    let (mut start, mut end) = match stats {
        Some(stats) => (stats.min_offset.max(0), stats.max_offset.max(0)),
        // Some stock brokers list only the writable queues.
        None => {
            let min = GetMinOffset { topic: scope.topic.clone(), queue_id: queue.queue.queue_id };
            (cluster.ask(&queue.address, &min).await?.0.offset.max(0), offset_at(-1).await?)
        }
    };
    let last_ms = stats.map(|it| it.last_update_timestamp).filter(|ms| *ms > 0);
    let narrow = |offsets: Range<i64>, time_ms: i64| async move {
        match scope.is_archive {
            true => cluster.original_offset_at(queue, offsets, time_ms).await,
            false => offset_at(time_ms).await,
        }
    };
    if let Some(from_ms) = scope.from_ms.filter(|ms| *ms > 0 && start < end) {
        start = narrow(start..end, from_ms).await?.max(start);
    }
    if let Some(to_ms) = scope.to_ms.filter(|ms| start < end && last_ms.is_none_or(|it| *ms < it)) {
        end = narrow(start..end, to_ms.saturating_add(1).max(0)).await?.min(end);
    }
    Ok(QueueRange { queue: queue.clone(), offsets: start.min(end)..end, last_ms })
}
