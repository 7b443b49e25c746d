//! The offsets of a topic at several times, and the number of messages between those times.

use std::ops::RangeInclusive;
use std::sync::OnceLock;

use futures_util::{StreamExt, TryStreamExt, stream};
use protocol::body::{
    MessageQueue, QueryConsumeTimeSpanBody, QueueOffsets, SearchOffsetsPage, SearchOffsetsRequest,
};
use protocol::header::stats::QueryConsumeTimeSpan;
use protocol::reply::ReplyCode;
use protocol::request::RequestCode;
use remoting::clock;

use super::details::Volume;
use super::table;
use crate::cluster::{Cluster, Master, body};
use crate::error::Error;
use crate::handle::Admin;
use crate::masters::Answers;
use crate::pull::GROUP;
use crate::query::known_time;

/// The allowed number of intervals of a [`Volume`].
pub const BUCKETS: RangeInclusive<i64> = 1..=1000;
/// Limit (Figures): Intervals of a topic's `volume` on a RocketMQ broker, for all queues together.
///
/// Such a broker takes one request for each queue and time.
const STOCK_LOOKUPS_MAX: usize = 20_000;
/// The requests to a RocketMQ broker that run at a time.
const CONCURRENT_LOOKUPS: usize = 16;

impl Admin {
    /// Counts the messages that a topic stored in each of `buckets` intervals. `from_ms` 0 selects the oldest message.
    pub async fn volume(
        &self,
        topic: &str,
        from_ms: i64,
        to_ms: i64,
        buckets: i64,
    ) -> Result<Volume, Error> {
        if !BUCKETS.contains(&buckets) {
            let (min, max) = BUCKETS.into_inner();
            return Err(Error::Invalid(format!(
                "buckets must be between {min} and {max}, not {buckets}"
            )));
        }
        if from_ms < 0 || from_ms >= to_ms {
            return Err(Error::Invalid("fromMs must be at least 0 and less than toMs".to_owned()));
        }
        let from_ms =
            if from_ms == 0 { self.oldest_ms(topic).await?.min(to_ms - 1) } else { from_ms };
        let step_ms = (to_ms - from_ms - 1) / buckets + 1;
        let times: Vec<_> = (from_ms..to_ms).step_by(step_ms as usize).chain([to_ms]).collect();
        let Answers { found, missing } = self.offsets_at(topic, &times).await?;
        let mut counts = vec![0; times.len() - 1];
        for (Master { name, address }, queues) in &found {
            let stats = self.cluster.topic_stats_at(address, topic).await.unwrap_or_default();
            for queue in queues {
                let named = MessageQueue::new(topic, name.as_str(), queue.queue_id);
                let has_gaps =
                    stats.offset_table.get(&named).is_some_and(|it| it.gap_offsets.is_some());
                for (count, pair) in counts.iter_mut().zip(queue.offsets.windows(2)) {
                    *count += match has_gaps {
                        true => {
                            self.cluster.count_messages(address, &named, pair[0]..pair[1]).await?
                        }
                        false => (pair[1] - pair[0]).max(0),
                    };
                }
            }
        }
        Ok(Volume { from_ms, step_ms, to_ms, total: counts.iter().sum(), counts, missing })
    }

    /// For each readable queue of a topic, the offset of the first message that was stored at or after each time.
    pub async fn offsets_at(
        &self,
        topic: &str,
        times_ms: &[i64],
    ) -> Result<Answers<Vec<QueueOffsets>>, Error> {
        let denial = &OnceLock::new();
        let ask = |cluster: Cluster, master: Master| async move {
            match offsets(&cluster, &master.address, topic, times_ms).await {
                Err(error) if error.is(ReplyCode::TopicNotExist) => Ok(None),
                Err(error) if error.is(ReplyCode::NoPermission) => {
                    Err(denial.get_or_init(|| error).clone())
                }
                result => result.map(Some),
            }
        };
        let answers = self.ask_masters(ask).await?.existing("topic", topic);
        answers.map_err(|error| denial.get().cloned().unwrap_or(error))
    }

    /// The store time of a topic's oldest message, or the current time if it has none.
    async fn oldest_ms(&self, topic: &str) -> Result<i64, Error> {
        let request = &QueryConsumeTimeSpan { topic: topic.to_owned(), group: GROUP.to_owned() };
        let ask = |cluster: Cluster, master: Master| async move {
            body::<QueryConsumeTimeSpanBody>(&cluster.ask(&master.address, request).await?.1)
        };
        let spans = self
            .ask_masters(ask)
            .await?
            .found
            .into_iter()
            .flat_map(|(_, it)| it.consume_time_span_set);
        Ok(spans.filter_map(|it| known_time(it.min_time_stamp)).min().unwrap_or_else(clock::now_ms))
    }
}

async fn offsets(
    cluster: &Cluster,
    address: &str,
    topic: &str,
    times_ms: &[i64],
) -> Result<Vec<QueueOffsets>, Error> {
    let topic = topic.to_owned();
    let times_ms = times_ms.to_vec();
    let request = SearchOffsetsRequest { topic, times_ms, ..SearchOffsetsRequest::default() };
    search_offsets(cluster, address, request).await
}

/// Reads all pages of a search on one broker.
pub(crate) async fn search_offsets(
    cluster: &Cluster,
    address: &str,
    mut request: SearchOffsetsRequest,
) -> Result<Vec<QueueOffsets>, Error> {
    let mut queues = Vec::new();
    loop {
        let page: Option<SearchOffsetsPage> =
            table::ask(cluster, address, RequestCode::SearchOffsets, &request).await?;
        let Some(page) = page else {
            return Box::pin(stock_offsets(cluster, address, &request)).await;
        };
        queues.extend(page.queues);
        match page.next_queue.filter(|next| *next > request.from_queue) {
            Some(next) => request.from_queue = next,
            None => return Ok(queues),
        }
    }
}

async fn stock_offsets(
    cluster: &Cluster,
    address: &str,
    request: &SearchOffsetsRequest,
) -> Result<Vec<QueueOffsets>, Error> {
    let stats = cluster.topic_stats_at(address, &request.topic).await?.offset_table;
    let mut lookups = Vec::new();
    let mut queues = Vec::new();
    for (queue, stored) in &stats {
        let start = stored.min_offset;
        let end = stored.max_offset;
        let mut offsets = vec![end; request.times_ms.len()];
        for (at, time_ms) in request.times_ms.iter().copied().enumerate() {
            if time_ms <= 0 {
                offsets[at] = start;
            } else if start < end && time_ms <= stored.last_update_timestamp {
                let index = queues.len();
                lookups.push(async move {
                    let offset = cluster.offset_at(address, queue, time_ms).await?;
                    Ok::<_, Error>((index, at, offset.clamp(start, end)))
                });
            }
        }
        if lookups.len() > STOCK_LOOKUPS_MAX {
            return Err(Error::Invalid(format!(
                "a RocketMQ broker would need more than {STOCK_LOOKUPS_MAX} lookups; use fewer buckets"
            )));
        }
        queues.push(QueueOffsets {
            queue_id: queue.queue_id,
            start,
            end,
            offsets,
            newest_from: None,
        });
    }
    let found: Vec<_> =
        stream::iter(lookups).buffer_unordered(CONCURRENT_LOOKUPS).try_collect().await?;
    for (index, at, offset) in found {
        queues[index].offsets[at] = offset;
    }
    queues.sort_by_key(|it| it.queue_id);
    Ok(queues)
}
