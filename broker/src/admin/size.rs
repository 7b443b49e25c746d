//! Code 300049: the total size of a topic's messages, from the entries of its queues.

use std::collections::BTreeMap;
use std::io;

use broker_core::answer::{Context, Outcome, body};
use broker_state::error::unreadable;
use protocol::frame::Command;
use protocol::header::topic::{BY_QUEUE, GetTopicSizeReply, GetWorkSize, GetWorkSizeReply};
use store::{QueueRef, Store};

/// The number of queue entries that one request reads. The size of a larger topic is estimated.
const ENTRIES_MAX: i64 = 1 << 18;
/// The same for the sizes of single queues, which Kafka's consoles read for all topics in turn.
const BY_QUEUE_ENTRIES_MAX: i64 = 1 << 14;
/// The number of evenly spaced places from which the sample of a queue is taken.
const PLACES: i64 = 16;

pub fn size(context: &Context<'_>) -> Outcome {
    let broker = context.broker;
    let request = context.header::<GetWorkSize>()?;
    let topic = broker.topic(&request.topic)?;
    let store = &broker.store;
    if request.work {
        let bytes = crate::work::bytes(broker, &topic).map_err(unreadable)?;
        return Ok(Command::reply(&GetWorkSizeReply { work_bytes: bytes.cast_signed() }));
    }

    if context.request.fields.get(BY_QUEUE) == Some("true") {
        return body(&by_queue(store, &topic.name).map_err(unreadable)?);
    }

    let queues = Vec::from_iter(store.queues_of(&topic.name).into_iter().map(|(_, queue)| queue));
    let mut reply = measure(store, &queues, ENTRIES_MAX).map_err(unreadable)?;
    // A compacted topic also has messages whose log files are deleted.
    reply.estimated |= topic.is_compacted;
    Ok(Command::reply(&reply))
}

/// The size of each queue of a topic, by queue id.
fn by_queue(store: &Store, topic: &str) -> io::Result<BTreeMap<String, i64>> {
    let queues = store.queues_of(topic);
    let entries_max = BY_QUEUE_ENTRIES_MAX / queues.len().max(1) as i64 + PLACES;

    let mut sizes = BTreeMap::new();
    for (queue_id, queue) in queues {
        sizes.insert(queue_id.to_string(), measure(store, &[queue], entries_max)?.bytes);
    }
    Ok(sizes)
}

/// The size of the messages in some queues, from about `entries_max` of their entries.
pub fn measure(
    store: &Store,
    queues: &[QueueRef],
    entries_max: i64,
) -> io::Result<GetTopicSizeReply> {
    let queues = Vec::from_iter(queues.iter().map(|it| (*it, store.backlog(*it, [0])[0].messages)));
    let step = queues.iter().map(|(_, messages)| messages).sum::<i64>() / entries_max + 1;
    let mut reply = GetTopicSizeReply { bytes: 0, estimated: false };
    for (queue, messages) in queues.into_iter().filter(|(_, messages)| *messages > 0) {
        let (entries, bytes) = sample(store, queue, messages / step + 1)?;
        reply.bytes += scaled(bytes, messages, entries);
        reply.estimated |= entries != messages;
    }
    Ok(reply)
}

/// The size of `messages` messages, if `sampled` messages have `bytes`.
pub fn scaled(bytes: i64, messages: i64, sampled: i64) -> i64 {
    (i128::from(bytes) * i128::from(messages) / i128::from(sampled.max(1))) as i64
}

/// Reads about `wanted` entries of a queue. Returns their number and the size of their messages.
fn sample(store: &Store, queue: QueueRef, wanted: i64) -> io::Result<(i64, i64)> {
    let min = store.min_offset(queue);
    let max = store.max_offset(queue);
    let local = store.disk_min_offset(queue).max(min);
    // A read from the object store is slow, so it is made only for a queue without local messages, and only once.
    let (start, places) = if local < max { (local, PLACES) } else { (min, 1) };
    let places = if wanted >= max - start { 1 } else { places.min(wanted) };
    let mut entries = 0;
    let mut bytes = 0;
    for place in 0..places {
        let from = start + (max - start) / places * place;
        let (_, units) = store.units(queue, from, (wanted / places).min(max - from) as usize)?;
        entries += units.iter().filter(|unit| !unit.is_hole()).count() as i64;
        bytes += store::stored_bytes(&units).cast_signed();
    }
    Ok((entries, bytes))
}
