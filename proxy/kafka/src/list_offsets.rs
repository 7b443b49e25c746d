//! ListOffsets: the first offset of a partition, its end, or the offset for a time.

mod search;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Instant;

use kafka_core::context::{ByTopic, Decode, by_topic, concurrently, with_topics};
use kafka_core::error::{Refusal, text};
use kafka_core::reads::{self, Slice};
use kafka_core::topics::Topic;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::ListOffsetsResponse;
use kafka_protocol::messages::list_offsets_response::{
    ListOffsetsPartitionResponse, ListOffsetsTopicResponse,
};
use kafka_wire::Reader;
use protocol::read_queues::{QueueRead, ReadQueues};
use remoting::clock;
use worker::Queue;

use crate::context::{Context, DESCRIBE};
use crate::server::Server;
use crate::transactions::unsettled;
use search::Search;

const LATEST: i64 = -1;
pub(crate) const EARLIEST: i64 = -2;
const LARGEST_TIME: i64 = -3;
/// These two refer to Kafka's own tiered storage, which no topic has.
const EARLIEST_LOCAL: i64 = -4;
const LATEST_TIERED: i64 = -5;

/// The partitions, each with a time, and whether the isolation level is `read_uncommitted`.
pub(crate) struct ListOffsets(ByTopic<(i32, i64)>, bool);

impl Decode for ListOffsets {
    fn decode(reader: &mut Reader, version: i16) -> kafka_wire::Result<Self> {
        // The skipped fields are the replica and the leader epoch.
        reader.skip(4)?;
        let is_uncommitted = version < 2 || reader.i8()? == 0;
        let topics = by_topic(reader, |it| {
            let partition = it.i32()?;
            let () = it.skip(if version >= 4 { 4 } else { 0 })?;
            let time_ms = it.i64()?;
            if version == 0 {
                let _offsets_max = it.i32()?;
            }
            Ok((partition, time_ms))
        });
        Ok(Self(topics?, is_uncommitted))
    }
}

pub(crate) async fn list(context: &Context, request: ListOffsets) -> ListOffsetsResponse {
    let started = clock::instant();
    let server = &context.server;
    let mut parts = with_topics(context, &request.0, DESCRIBE).await;
    if request.1 {
        let is_same = |a: &Part<'_>, b: &Part<'_>| matches!((&a.0, &b.0), (Ok(a), Ok(b)) if Arc::ptr_eq(a, b));
        let topics = Vec::from_iter(parts.chunk_by_mut(is_same));
        concurrently(topics, |parts| Box::pin(await_commits(context, parts))).await;
    }
    let answers = concurrently(parts, |(topic, &(partition, time_ms))| async move {
        let found = match topic {
            Ok(topic) => {
                let mut found = find(server, &topic, partition, time_ms, started).await;
                // Version 0 has no answer for a time behind all records but the end.
                if context.version == 0 && time_ms >= 0 && matches!(found, Ok((-1, _))) {
                    found = find(server, &topic, partition, LATEST, started).await;
                }
                found.inspect_err(|_| server.topic_cache.doubt(&topic.kafka_name))
            }
            Err(refusal) => Err(refusal),
        };
        let found = found.map_err(Refusal::for_partition);
        let answer = ListOffsetsPartitionResponse::default().with_error_code(context.code(&found));
        let (offset, time_ms) = found.unwrap_or((-1, -1));
        answer.with_partition_index(partition).with_offset(offset).with_timestamp(time_ms)
    });
    let mut answers = answers.await.into_iter();
    let topics = request.0.iter().map(|(name, parts)| {
        let topic = ListOffsetsTopicResponse::default().with_name(text(name).into());
        topic.with_partitions(answers.by_ref().take(parts.len()).collect())
    });
    ListOffsetsResponse::default().with_topics(topics.collect())
}

type Part<'r> = (Result<Arc<Topic>, Refusal>, &'r (i32, i64));

/// In Kafka, the uncommitted end includes open transactions. For the parts of one topic with state, this waits instead.
async fn await_commits(context: &Context, parts: &mut [Part<'_>]) {
    // A group that does not respond must fail only its own partitions.
    for (topic, (partition, time_ms)) in parts.iter_mut() {
        let queue = topic.as_ref().ok().and_then(|topic| topic.queue(*partition).ok());
        if *time_ms == LATEST
            && let Some(Err(refusal)) =
                queue.map(|queue| context.server.outages.check(&queue.broker))
        {
            *topic = Err(refusal);
        }
    }

    let is_end = |part: &&Part<'_>| part.0.is_ok() && part.1.1 == LATEST;
    let ends = BTreeSet::from_iter(parts.iter().filter(is_end).map(|it| it.1.0));
    // Kafka Streams does not compact the changelogs of joins.
    let has_state = |it: &Topic| it.config.is_compacted() || it.kafka_name.ends_with("-changelog");
    let topic = parts
        .iter()
        .find_map(|it| it.0.clone().ok())
        .filter(|it| has_state(it) && !ends.is_empty());
    let Some(topic) = topic else { return };
    let late = unsettled(&context.server, &topic, ends).await;
    let code = if context.version >= 5 {
        ResponseError::OffsetNotAvailable
    } else {
        ResponseError::LeaderNotAvailable
    };
    for (topic, (partition, _)) in parts {
        match &late {
            Ok(late) if !late.contains(partition) => {}
            Ok(_) => *topic = Err(Refusal::new(code, "a transaction has not completed")),
            Err(it) => *topic = Err(Refusal::unavailable(&it.message)),
        }
    }
}

/// Returns an offset and the time of its record. Either is -1 if there is none. The time limit of a search counts from
/// `started`.
pub(crate) async fn find(
    server: &Server,
    topic: &Topic,
    partition: i32,
    time_ms: i64,
    started: Instant,
) -> Result<(i64, i64), Refusal> {
    if topic.is_removed(partition) {
        let is_boundary = matches!(time_ms, LATEST | EARLIEST | EARLIEST_LOCAL);
        return Ok((if is_boundary { 0 } else { -1 }, -1));
    }
    let queue = topic.queue(partition)?;
    // A queue that was closed meanwhile refuses an offset beyond its end.
    let Slice { mut start, end, .. } = read(server, queue, i64::MAX, 0).await?;
    if time_ms == LATEST {
        return Ok((end, -1));
    }
    let mut queues = vec![(queue, start, end)];
    for (queue, end) in topic.earlier(partition).iter().rev() {
        // A consumer that began before deleted records would be sent back to the start again and again.
        if start > *end {
            break;
        }
        start = Box::pin(read(server, queue, 0, 0)).await?.start.min(start);
        queues.insert(0, (queue, start, *end));
    }

    let search = Search::new(server, topic, started);
    let found = match time_ms {
        EARLIEST | EARLIEST_LOCAL => return Ok((start, -1)),
        LATEST_TIERED => None,
        LARGEST_TIME => Box::pin(search.latest(&queues)).await?,
        ..0 => return Err(Refusal::new(ResponseError::UnsupportedVersion, "the time is negative")),
        _ => Box::pin(search.first_since(&queues, time_ms)).await?,
    };
    Ok(found.map_or((-1, -1), |record| (record.offset, record.time_ms)))
}

/// Reads one queue without waiting. With a limit of 0 bytes, the result has only the first and the end offset.
pub(crate) async fn read(
    server: &Server,
    queue: &Queue,
    offset: i64,
    bytes_max: u32,
) -> Result<Slice, Refusal> {
    let queues =
        vec![QueueRead { topic: queue.topic.clone(), queue_id: queue.id, offset, bytes_max }];
    let request = ReadQueues { wait_ms: 0, bytes_max, queues };
    let reading = reads::read((&server.backend, &server.outages), &queue.broker, &request);
    server.outages.watch(&queue.broker, std::pin::pin!(reading)).await?.swap_remove(0)
}
