//! ListOffsets: the first offset of a partition, its end, or the offset for a time.

use std::collections::BTreeSet;
use std::sync::Arc;

use kafka_core::context::{ByTopic, Decode, by_topic, concurrently, with_topics};
use kafka_core::error::{Refusal, text};
use kafka_core::reads::{self, Slice};
use kafka_core::records;
use kafka_core::topics::Topic;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::ListOffsetsResponse;
use kafka_protocol::messages::list_offsets_response::{
    ListOffsetsPartitionResponse, ListOffsetsTopicResponse,
};
use kafka_wire::Reader;
use protocol::read_queues::{QueueRead, ReadQueues};
use worker::Queue;

use crate::context::{Context, DESCRIBE};
use crate::server::Server;
use crate::transactions::unsettled;

const LATEST: i64 = -1;
pub(crate) const EARLIEST: i64 = -2;
/// Brokers index the store time. A search begins this much earlier, for producers whose clocks are ahead.
const CLOCK_LEAD_MS: i64 = 10_000;
const SCAN_BYTES_MAX: usize = 64 << 20;
const SCAN_STEP_BYTES: u32 = 512 << 10;

/// The partitions, each with a time, and whether the isolation level is `read_uncommitted`.
pub(crate) struct ListOffsets(ByTopic<(i32, i64)>, bool);

impl Decode for ListOffsets {
    fn decode(reader: &mut Reader, version: i16) -> kafka_wire::Result<Self> {
        // The skipped fields are the replica and the leader epoch.
        reader.skip(4)?;
        let is_uncommitted = version < 2 || reader.i8()? == 0;
        let topics = by_topic(reader, |it| {
            let (partition, ()) = (it.i32()?, it.skip(if version >= 4 { 4 } else { 0 })?);
            Ok((partition, it.i64()?))
        });
        Ok(Self(topics?, is_uncommitted))
    }
}

pub(crate) async fn list(context: &Context, request: ListOffsets) -> ListOffsetsResponse {
    let (server, mut parts) = (&context.server, with_topics(context, &request.0, DESCRIBE).await);
    if request.1 {
        let is_same = |a: &Part<'_>, b: &Part<'_>| matches!((&a.0, &b.0), (Ok(a), Ok(b)) if Arc::ptr_eq(a, b));
        let topics = Vec::from_iter(parts.chunk_by_mut(is_same));
        concurrently(topics, |parts| Box::pin(await_commits(context, parts))).await;
    }
    let answers = concurrently(parts, |(topic, &(partition, time_ms))| async move {
        let found = match topic {
            Ok(topic) => {
                let found = find(server, &topic, partition, time_ms).await;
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
    let ends = BTreeSet::from_iter(parts.iter().filter(|it| it.1.1 == LATEST).map(|it| it.1.0));
    // Kafka Streams does not compact the changelogs of joins.
    let has_state = |it: &Topic| it.config.is_compacted() || it.kafka_name.ends_with("-changelog");
    let topic = parts[0].0.clone().ok().filter(|it| has_state(it) && !ends.is_empty());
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

/// Returns an offset and the time of its record. Either is -1 if there is none.
pub(crate) async fn find(
    server: &Server,
    topic: &Topic,
    partition: i32,
    time_ms: i64,
) -> Result<(i64, i64), Refusal> {
    if topic.is_removed(partition) {
        return Ok((if time_ms < 0 { 0 } else { -1 }, -1));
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
    match time_ms {
        EARLIEST => return Ok((start, -1)),
        ..0 => return Err(Refusal::new(ResponseError::UnsupportedVersion, "the time is negative")),
        _ => {}
    }
    for range in queues {
        if let found @ (0.., _) = search(server, topic, range, time_ms).await? {
            return Ok(found);
        }
    }
    Ok((-1, -1))
}

/// Finds the first record of a queue whose time is not earlier.
async fn search(
    server: &Server,
    topic: &Topic,
    (queue, start, end): (&Queue, i64, i64),
    time_ms: i64,
) -> Result<(i64, i64), Refusal> {
    let near = worker::offsets::at_time(&server.backend, queue, (time_ms - CLOCK_LEAD_MS).max(0));
    let (mut offset, mut scanned) = (Box::pin(near).await?.max(start), 0);
    while offset < end {
        // Retention may have removed the offset meanwhile, and then the client must ask again.
        let slice = read(server, queue, offset, SCAN_STEP_BYTES).await;
        let Slice { records, next, .. } = slice.map_err(|it| Refusal::unavailable(it.message))?;
        if next <= offset {
            return Err(Refusal::unavailable(format!("the offset {offset} cannot be read yet")));
        }
        let records =
            worker::unpack(records.concat().into(), offset).map_err(Refusal::unavailable)?;
        for it in worker::topics::decode(&records) {
            let own_ms =
                if topic.has_append_time() { it.store_timestamp } else { records::time_ms(&it) };
            // At the limit, an early offset repeats records, whereas a late one would skip some.
            if own_ms >= time_ms || scanned >= SCAN_BYTES_MAX {
                return Ok((it.queue_offset, own_ms.max(0)));
            }
        }
        (offset, scanned) = (next, scanned + records.len());
    }
    Ok((-1, -1))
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
