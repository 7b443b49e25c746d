//! Stores the messages of a retiring broker group. The messages and the cursor are one atomic append, so a repeated
//! request stores nothing twice.

use broker_core::access::permit::takes_super;
use broker_core::answer::{Context, Outcome, body};
use broker_core::broker::Broker;
use broker_core::transaction::copy;
use broker_state::error::{invalid, not_pushed, unwritten};
use broker_state::events::Event;
use protocol::body::scaling::{ImportCursor, RELEASED_TIMERS_TOPIC};
use protocol::header::scaling::ImportRecords;
use protocol::header::topic::KEEP_OFFSETS;
use protocol::name;
use protocol::record::Record;
use protocol::reply::Refusal;
use protocol::whole_batch::{self, Kind};
use store::{Batch, NewMessage, QueueRef};

use super::SUPER_ONLY;

/// The size limit of one append, which leaves room for the largest frame.
pub(super) const BATCH_BYTES_MAX: usize = 32 << 20;

/// Code 300114.
pub fn records(context: &Context<'_>) -> Outcome {
    takes_super(context, SUPER_ONLY)?;
    let ImportRecords { source, retirement, topic, queue_id } = context.header()?;
    let broker = context.broker;
    let _deciding = broker.deciding.lock();
    let queue = destination(broker, &topic, queue_id)?;
    // A retirement fills a compacted topic while it has no permissions, and counts its offsets from 0.
    let is_moving = broker.state.topics.made(&topic).is_some_and(|it| it.config.perm == 0);
    let first = ImportCursor { source, retirement, topic, queue_id, ..ImportCursor::default() };
    let mut cursor = broker.state.scaling.cursor(first);
    let mut batch = Batch::with_limit(BATCH_BYTES_MAX);
    let mut rest = &context.request.body[..];
    let keeps_offsets = context.request.fields.get(KEEP_OFFSETS) == Some("true");
    while !rest.is_empty() {
        let (record, bytes) = Record::decode(rest).map_err(invalid)?;
        record.check_body().map_err(invalid)?;
        let offsets = whole_batch::count(&rest[..bytes]) as i64;
        let is_kafka_batch = whole_batch::kind(rest) == Some(Kind::Kafka);
        rest = &rest[bytes..];
        // Unlike offsets, positions do not start again when the source's topic is deleted and created again.
        // After a failover that lost the end of the source's log, newer records reuse its positions.
        let is_earlier =
            record.physical_offset < cursor.position && record.store_timestamp <= cursor.stored_ms;
        // The messages of a batch of RocketMQ can share a position.
        let continues_batch =
            record.physical_offset == cursor.position - 1 && record.queue_offset >= cursor.offset;
        if is_earlier && !continues_batch {
            continue;
        }
        if keeps_offsets && (batch.is_empty() || record.queue_offset > cursor.offset) {
            let mut before_gap = std::mem::replace(&mut batch, Batch::with_limit(BATCH_BYTES_MAX));
            if !before_gap.is_empty() {
                broker.append_with(&mut before_gap, &[Event::Imported(cursor.clone())])?;
            }
            broker.store.unseal_at(queue, record.queue_offset).map_err(unwritten)?;
        }
        if keeps_offsets || is_moving {
            batch.keep_offsets();
        }
        let mut message = NewMessage { properties: &[record.properties], ..copy(broker, &record) };
        if is_kafka_batch {
            check_takes_batches(broker, &cursor.topic)?;
            // The sequence numbers of its producer mean nothing in this queue.
            message.flag = 0;
        }
        broker.store.push(&mut batch, queue, &message).map_err(not_pushed)?;
        cursor.position = record.physical_offset.saturating_add(offsets);
        cursor.offset = record.queue_offset.saturating_add(offsets);
        cursor.count += if is_kafka_batch { offsets } else { 1 };
        cursor.stored_ms = cursor.stored_ms.max(record.store_timestamp);
    }
    if !batch.is_empty() {
        broker.append_with(&mut batch, &[Event::Imported(cursor.clone())])?;
        if queue == broker.timers.queue {
            broker.timers.arrived();
        }
    }
    body(&cursor)
}

fn check_takes_batches(broker: &Broker, topic: &str) -> Result<(), Refusal> {
    if broker.topic(topic)?.config.stores_kafka_batches() {
        return Ok(());
    }
    Err(invalid(format_args!("the topic `{topic}` does not store Kafka batches")))
}

/// The queue for the messages of the source's queue `queue_id`.
fn destination(broker: &Broker, topic: &str, queue_id: i32) -> Result<QueueRef, Refusal> {
    if topic == RELEASED_TIMERS_TOPIC {
        return Ok(broker.timers.queue);
    }
    if name::is_system_topic(topic) {
        return Err(invalid(format_args!(
            "cannot import messages into the system topic `{topic}`"
        )));
    }
    let topic = broker.topic(topic)?;
    topic.queue(&broker.store, queue_id.rem_euclid(topic.readable_count().max(1)))
}
