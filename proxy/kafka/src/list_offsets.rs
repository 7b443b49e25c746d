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
use search::{Found, Search, Span};

const LATEST: i64 = -1;
pub(crate) const EARLIEST: i64 = -2;
const LARGEST_TIME: i64 = -3;
/// These two refer to Kafka's own tiered storage, which no topic has.
const EARLIEST_LOCAL: i64 = -4;
const LATEST_TIERED: i64 = -5;

pub(crate) struct ListOffsets {
    /// The partitions, each with a time.
    topics: ByTopic<(i32, i64)>,
    /// The isolation level is `read_uncommitted`.
    is_uncommitted: bool,
}

impl Decode for ListOffsets {
    fn decode(reader: &mut Reader, version: i16) -> kafka_wire::Result<Self> {
        // The skipped fields are the replica and the leader epoch.
        reader.skip(4)?;
        let is_uncommitted = version < 2 || reader.i8()? == 0;
        let topics = by_topic(reader, |fields| {
            let partition = fields.i32()?;
            let () = fields.skip(if version >= 4 { 4 } else { 0 })?;
            let time_ms = fields.i64()?;
            if version == 0 {
                let _offsets_max = fields.i32()?;
            }
            Ok((partition, time_ms))
        });
        Ok(Self { topics: topics?, is_uncommitted })
    }
}

pub(crate) async fn list(context: &Context, request: ListOffsets) -> ListOffsetsResponse {
    let started = clock::instant();
    let server = &context.server;
    let mut parts = with_topics(context, &request.topics, DESCRIBE).await;
    if request.is_uncommitted {
        let is_same = |left: &Part<'_>, right: &Part<'_>| match (&left.0, &right.0) {
            (Ok(left), Ok(right)) => Arc::ptr_eq(left, right),
            _ => false,
        };
        let topics = Vec::from_iter(parts.chunk_by_mut(is_same));
        concurrently(topics, |parts| Box::pin(await_commits(context, parts))).await;
    }

    let answers = concurrently(parts, |(topic, &(partition, time_ms))| async move {
        let found = match topic {
            Ok(topic) => {
                let mut found = find(server, &topic, partition, time_ms, started).await;
                // Version 0 has no answer for a time behind all records but the end.
                if context.version == 0
                    && time_ms >= 0
                    && matches!(found, Ok(Found { offset: -1, .. }))
                {
                    found = find(server, &topic, partition, LATEST, started).await;
                }
                found.inspect_err(|_| server.topic_cache.doubt(&topic.kafka_name))
            }
            Err(refusal) => Err(refusal),
        };

        let found = found.map_err(Refusal::for_partition);
        let answer = ListOffsetsPartitionResponse::default().with_error_code(context.code(&found));
        let Found { offset, time_ms } = found.unwrap_or(Found::NONE);
        answer.with_partition_index(partition).with_offset(offset).with_timestamp(time_ms)
    });

    let mut answers = answers.await.into_iter();
    let topics = request.topics.iter().map(|(name, parts)| {
        let topic = ListOffsetsTopicResponse::default().with_name(text(name).into());
        topic.with_partitions(answers.by_ref().take(parts.len()).collect())
    });
    ListOffsetsResponse::default().with_topics(topics.collect())
}

type Part<'r> = (Result<Arc<Topic>, Refusal>, &'r (i32, i64));

/// Waits for the commits in the partitions of one topic, if an application keeps its state there.
///
/// In Kafka, the uncommitted end includes open transactions. Here, they have no offsets yet.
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

    let is_end = |(topic, (_, time_ms)): &&Part<'_>| topic.is_ok() && *time_ms == LATEST;
    let ends = parts.iter().filter(is_end).map(|(_, (partition, _))| *partition);
    let ends = BTreeSet::from_iter(ends);
    // Kafka Streams does not compact the changelogs of joins.
    let has_state =
        |topic: &Topic| topic.config.is_compacted() || topic.kafka_name.ends_with("-changelog");
    let topic = parts
        .iter()
        .find_map(|(topic, _)| topic.clone().ok())
        .filter(|topic| has_state(topic) && !ends.is_empty());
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
            Err(refusal) => *topic = Err(Refusal::unavailable(&refusal.message)),
        }
    }
}

/// Finds the offset for a time. The time limit of a search counts from `started`.
pub(crate) async fn find(
    server: &Server,
    topic: &Topic,
    partition: i32,
    time_ms: i64,
    started: Instant,
) -> Result<Found, Refusal> {
    if topic.is_removed(partition) {
        let is_boundary = matches!(time_ms, LATEST | EARLIEST | EARLIEST_LOCAL);
        return Ok(if is_boundary { Found::boundary(0) } else { Found::NONE });
    }

    let queue = topic.queue(partition)?;
    // A queue that was closed meanwhile refuses an offset beyond its end.
    let Slice { mut start, end, .. } = read(server, queue, i64::MAX, 0).await?;
    if time_ms == LATEST {
        return Ok(Found::boundary(end));
    }

    let mut queues = vec![Span { queue, start, end }];
    for (queue, end) in topic.earlier(partition).iter().rev() {
        // A consumer that began before deleted records would be sent back to the start again and
        // again.
        if start > *end {
            break;
        }
        start = Box::pin(read(server, queue, 0, 0)).await?.start.min(start);
        queues.insert(0, Span { queue, start, end: *end });
    }

    let search = Search::new(server, topic, started);
    let found = match time_ms {
        EARLIEST | EARLIEST_LOCAL => return Ok(Found::boundary(start)),
        LATEST_TIERED => None,
        LARGEST_TIME => Box::pin(search.latest(&queues)).await?,
        ..0 => return Err(Refusal::new(ResponseError::UnsupportedVersion, "the time is negative")),
        _ => Box::pin(search.first_since(&queues, time_ms)).await?,
    };
    Ok(found.unwrap_or(Found::NONE))
}

/// Reads one queue without waiting, and leaves Kafka's batches whole. With a limit of 0 bytes, the
/// result has only the first and the end offset.
pub(crate) async fn read(
    server: &Server,
    queue: &Queue,
    offset: i64,
    bytes_max: u32,
) -> Result<Slice, Refusal> {
    let queues =
        vec![QueueRead { topic: queue.topic.clone(), queue_id: queue.id, offset, bytes_max }];
    let request = ReadQueues {
        wait_ms: 0,
        bytes_max,
        queues,
        consumer: None,
        client: None,
        takes_batches: true,
        master_epoch: None,
    };
    let reading = reads::read(&server.backend, &server.outages, &queue.broker, &request);
    server.outages.watch(&queue.broker, std::pin::pin!(reading)).await?.swap_remove(0)
}
