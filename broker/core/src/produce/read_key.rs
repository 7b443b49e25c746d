//! Handles READ_KEY: returns the newest message of a key in a compacted topic.

use broker_state::compaction::key_of;
use broker_state::error::{invalid, unreadable};
use bytes::Bytes;
use protocol::attributes::KEY_PARTITIONER;
use protocol::frame::Command;
use protocol::header::Empty;
use protocol::header::send::ReadKey;
use protocol::kafka::PRODUCERS_PREFIX;
use protocol::kafka::placement::ANY_QUEUE;
use protocol::perm;
use protocol::record::Record;
use protocol::reply::{Refusal, ReplyCode};
use remoting::outbox::Outbox;
use store::{Access, QueueRef, ReadError};

use crate::access::permit::copy_check;
use crate::answer::{Context, committed, later, until_kept};
use crate::broker::Broker;
use crate::commit::{self, Committed};
use crate::producers;

/// Code 300031. The read includes messages that the replicas have not confirmed, but the response
/// waits until the message is committed. Otherwise a failover could give its offset to another
/// message of the same key, and a condition with that offset would wrongly succeed.
pub fn read(context: &Context<'_>, out: &mut Outbox) {
    let broker = context.broker.clone();
    let threads = context.threads.clone();
    let request = context.header::<ReadKey>();
    let request = request.and_then(|request| Ok((copy_check(context, &request.topic)?, request)));
    let in_any_queue = context.request.fields.get(ANY_QUEUE) == Some("true");

    later(context, out, async move {
        let (copies, request) = request?;
        let queues = queues_to_search(&broker, &request, in_any_queue)?;
        if request.topic.starts_with(PRODUCERS_PREFIX) {
            producers::save_for_reader(&broker, &request.key).await?;
        }

        let reader = broker.clone();
        let find = move |access| newest(&reader, &queues, &request.key, access);
        let found = match find(Access::Cached) {
            Err(ReadError::Cold) => {
                // Configuration is read this way, so it must not wait behind consumers.
                let find = move || find(Access::Blocking).map_err(unreadable);
                threads.run(0, find, Bytes::len).await?
            }
            found => found.map_err(unreadable)?,
        };

        let reply = Command::reply(&Empty {});
        let Ok((record, size)) = Record::decode(&found) else { return Ok(reply) };
        copies.record(&record)?;

        // A message from a compressed batch can be larger than its place in the log.
        let end = record.physical_offset.cast_unsigned() + size as u64;
        let end = end.min(broker.store.appended_position());
        let state_key = std::str::from_utf8(key_of(&record)).ok();
        let state_key = state_key.filter(|_| record.topic.starts_with(PRODUCERS_PREFIX));
        if let Some(committed) = until_confirmed(&broker, state_key, end)? {
            until_kept(committed, true).await.map_err(|refusal| {
                let remark = "the key's newest message is not yet flushed or replicated; try again";
                Refusal::new(refusal.code, remark)
            })?;
        }
        Ok(if record.is_tombstone() { reply } else { reply.with_body(found.to_vec()) })
    });
}

/// The remaining wait until a record that ends at `end` is as safe as a confirmed send. `state_key`
/// names the producer's state to which the record belongs, if there is one.
pub(super) fn until_confirmed(
    broker: &Broker,
    state_key: Option<&str>,
    end: u64,
) -> Result<Option<Committed>, Refusal> {
    let committed = committed(broker, end, false);
    let Some(key) = state_key else { return Ok(committed) };

    // A repeated batch is confirmed from this state, whose key is `PRODUCER/TOPIC/PARTITION`.
    let topic = key.split('/').nth(1).and_then(|name| broker.state.topics.made(name));
    let Some(topic) = topic.filter(|topic| topic.copies() > 1) else { return Ok(committed) };
    commit::has_copies(broker, &topic)
        .map_err(|refusal| Refusal { code: ReplyCode::NotEnoughReplicas, ..refusal })?;
    Ok(Some(commit::with_copies(broker, committed, end, topic.copies())))
}

/// The queues that can have the key. Fails unless the topic may be read.
fn queues_to_search(
    broker: &Broker,
    ReadKey { topic, key, .. }: &ReadKey,
    in_any_queue: bool,
) -> Result<Vec<QueueRef>, Refusal> {
    let config = &broker.topic(topic)?.config;
    if !perm::may_read(config.perm & broker.config.load().permission) {
        let remark = format!("topic {topic} is not readable on this broker");
        return Err(Refusal::new(ReplyCode::NoPermission, remark));
    }

    let own = queue_of_key(broker, topic, key)?;
    // Kafka's producers choose the partition, and not all of them use Java's hash.
    if in_any_queue && config.attributes.contains_key(KEY_PARTITIONER) {
        return Ok(broker.store.queues_of(topic).into_iter().map(|(_, queue)| queue).collect());
    }
    Ok(vec![own])
}

/// The record of the key's newest message; empty if there is none.
fn newest(
    broker: &Broker,
    queues: &[QueueRef],
    key: &str,
    access: Access,
) -> Result<Bytes, ReadError> {
    if access == Access::Cached && queues.len() > 1 {
        return Err(ReadError::Cold);
    }

    let mut candidates = Vec::new();
    for queue in queues {
        let compaction = &broker.state.compaction;
        candidates.extend(compaction.newest(&broker.store, *queue, key.as_bytes(), access)?);
    }
    let recency = |bytes: &Bytes| {
        Record::decode(bytes)
            .ok()
            .map(|(record, _)| (record.store_timestamp, record.physical_offset))
    };
    Ok(candidates.into_iter().max_by_key(recency).unwrap_or_default())
}

/// The queue that holds a key of a compacted topic.
pub(super) fn queue_of_key(broker: &Broker, topic: &str, key: &str) -> Result<QueueRef, Refusal> {
    let topic = broker.topic(topic)?;
    let name = &topic.name;
    if !topic.is_compacted {
        return Err(invalid(format_args!(
            "topic {name} is not compacted; only a topic with cleanup.policy=COMPACTION has a \
             value for each key"
        )));
    }

    let queue_id = topic.queue_of_key(key.as_bytes());
    let queue_id =
        queue_id.ok_or_else(|| invalid(format_args!("topic {name} has no write queue")))?;
    topic.queue(&broker.store, queue_id)
}
