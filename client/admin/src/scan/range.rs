//! Determines the offsets of each queue that a search, an export or a query covers.

use std::ops::{Range, RangeInclusive};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use protocol::archives::Part;
use protocol::body::MessageQueue;
use protocol::fields::Fields;
use protocol::header::offset::{CountMessages, CountMessagesReply, GetMaxOffset, GetMinOffset};
use protocol::header::pull::BEGIN_SNAPSHOT;
use protocol::perm;
use protocol::request::RequestCode;

use super::source::Source;
use super::time::offset_at;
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
    /// In a search, the parts of the archive that have moved.
    pub moved: Vec<Part>,
}

impl Scope {
    pub(super) fn stored_ms(&self) -> RangeInclusive<i64> {
        self.from_ms.unwrap_or(i64::MIN)..=self.to_ms.unwrap_or(i64::MAX)
    }
}

/// Some offsets of one queue.
#[derive(Debug, Clone)]
pub struct QueueRange {
    pub place: BrokerQueue,
    /// The name of the broker group.
    pub broker: Arc<str>,
    pub offsets: Range<i64>,
    /// The store time of the queue's last message.
    pub last_ms: Option<i64>,
    /// The end of the queue's [snapshot](Cluster::begin_snapshot), if one was begun.
    pub snapshot_end: Option<i64>,
}

impl QueueRange {
    pub fn source(&self, cluster: &Cluster) -> Arc<dyn Source> {
        cluster.snapshot_source(&self.place, self.snapshot_end)
    }

    /// Narrows the offsets to some store times. With `by_originals`, a copy in an archive has the time of its original.
    /// Brokers find only approximate offsets for a time, so the caller must check each message again.
    pub async fn within(
        mut self,
        cluster: &Cluster,
        stored_ms: RangeInclusive<i64>,
        by_originals: bool,
    ) -> Result<Self, Error> {
        let source = &*self.source(cluster);
        let find = |offsets, at_ms: i64| match by_originals {
            true => offset_at(source, offsets, at_ms),
            false => source.offset_at(at_ms.max(0)),
        };
        let (from_ms, to_ms) = stored_ms.into_inner();
        let Range { mut start, mut end } = self.offsets;
        if start < end && from_ms > 0 {
            start = find(start..end, from_ms).await?.max(start);
        }
        if start < end && to_ms < self.last_ms.unwrap_or(i64::MAX) {
            end = find(start..end, to_ms + 1).await?.min(end);
        }
        self.offsets = start.min(end)..end;
        Ok(self)
    }
}

impl Cluster {
    /// The number of messages at some offsets of a queue. If the broker cannot count them, every offset counts.
    pub async fn count_messages(
        &self,
        address: &str,
        queue: &MessageQueue,
        Range { start, end }: Range<i64>,
    ) -> Result<i64, Error> {
        if start >= end {
            return Ok(0);
        }
        let topic = queue.topic.clone();
        let queue_id = queue.queue_id;
        let request =
            CountMessages { topic, queue_id, count_from: Some(start), count_to: Some(end) };
        let reply =
            self.with_header(address, RequestCode::GetMaxOffset, &request, Vec::new()).await?;
        let counted = reply.fields.read::<CountMessagesReply>().ok();
        Ok(counted.and_then(|it| it.messages).unwrap_or(end - start))
    }

    /// Returns the end of a queue. If the topic is compacted, pulls that name this end get the values that the keys
    /// have now. A reader that stops at the end would otherwise miss each key that is written in the meantime.
    pub async fn begin_snapshot(&self, place: &BrokerQueue) -> Result<i64, Error> {
        let BrokerQueue { queue, address } = place;
        let request =
            GetMaxOffset { topic: queue.topic.clone(), queue_id: queue.queue_id, committed: true };
        let fields = Fields::of(&request).with(BEGIN_SNAPSHOT, "true");
        let reply =
            self.with_fields(address, RequestCode::GetMaxOffset, fields, Vec::new()).await?;
        let end = reply.fields.read::<CountMessagesReply>();
        Ok(end.map_err(|error| Error::unreadable(address, error))?.offset)
    }

    /// The current offsets of some queues, which must belong to one topic and one broker. With `is_snapshot`, a
    /// [snapshot](Self::begin_snapshot) begins at each end.
    pub async fn queue_ranges(
        &self,
        places: &[BrokerQueue],
        is_snapshot: bool,
    ) -> Result<Vec<QueueRange>, Error> {
        let Some(BrokerQueue { queue: first, address }) = places.first() else {
            return Ok(Vec::new());
        };
        let stats = self.stats_at(address, &first.topic, is_snapshot).await?.offset_table;
        let broker = Arc::<str>::from(&*first.broker_name);
        let mut ranges = Vec::new();
        // The statistics of a moved queue begin at the leader's own segment.
        let is_static = stats.values().any(|it| it.min_offset > 0)
            && self.is_static_at(address, &first.topic).await?;
        for place in places {
            let stats = stats.get(&place.queue);
            let (start, end) = match stats.filter(|_| !is_static) {
                Some(stats) => (stats.min_offset, stats.max_offset),
                // Some stock brokers list only the writable queues.
                None => {
                    let min =
                        GetMinOffset { topic: first.topic.clone(), queue_id: place.queue.queue_id };
                    let start = self.ask(address, &min).await?.0.offset;
                    (start, self.offset_at(address, &place.queue, -1).await?)
                }
            };
            ranges.push(QueueRange {
                place: place.clone(),
                broker: broker.clone(),
                offsets: start.max(0)..end.max(0),
                last_ms: stats.map(|it| it.last_update_timestamp).filter(|ms| *ms > 0),
                snapshot_end: is_snapshot.then_some(end),
            });
        }
        Ok(ranges)
    }
}

/// The names of the brokers that could not be read, with their errors.
pub type Missing = Vec<(String, Error)>;

/// The ranges of all queues in `scope`. It is an error if no broker answers within `patience`.
pub(super) async fn ranges(
    cluster: &Cluster,
    scope: &Scope,
    patience: Duration,
    is_snapshot: bool,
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
        requests.push(of_broker(&cluster, scope, queues, is_snapshot));
    }
    let mut ranges = Vec::new();
    let mut missing = Missing::new();
    let (answers, absent) = tokio::join!(join_all(requests), cluster.missing_groups_if_known());
    for (answer, queues) in answers.into_iter().zip(&brokers) {
        match answer {
            Ok(found) => ranges.extend(found),
            Err(error) => missing.push((queues[0].queue.broker_name.clone(), error)),
        }
    }
    match missing.first().filter(|_| ranges.is_empty()) {
        Some((_, error)) => Err(error.clone()),
        None => {
            let absent = absent.into_iter().filter(|_| scope.broker.is_none());
            missing.extend(absent.map(|it| (it.broker.clone(), it.into())));
            Ok((ranges, missing))
        }
    }
}

async fn of_broker(
    cluster: &Cluster,
    scope: &Scope,
    queues: &[BrokerQueue],
    is_snapshot: bool,
) -> Result<Vec<QueueRange>, Error> {
    let mut requests = Vec::new();
    for range in cluster.queue_ranges(queues, is_snapshot).await? {
        requests.push(range.within(cluster, scope.stored_ms(), scope.is_archive));
    }
    stream::iter(requests).buffered(REQUESTS_IN_FLIGHT).try_collect().await
}
