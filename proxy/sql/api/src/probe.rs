//! Tests on the newest messages whether the tag filters and key indexes of brokers find all rows of a topic.
//!
//! They do not see the messages inside a batch of RocketMQ. They also miss events from producers that set the attributes
//! themselves, without the tag and the keys that the event bridge sets.

use std::ops::ControlFlow;

use admin::message::each_message;
use admin::scan::{Direction, QueueRange, Reader};
use bytes::Bytes;
use protocol::attributes::KAFKA_ID;
use protocol::properties::{self, name};
use protocol::record::Record;
use sql::{Error, TableKind};

use crate::decode;
use crate::index::first_word;
use crate::requests::{IN_FLIGHT_MAX, Requests, unavailable};

const QUEUES_MAX: usize = 64;
const MESSAGES: usize = 4;

pub(crate) fn is_indexed(
    requests: &Requests,
    queues: &[QueueRange],
    table: TableKind,
) -> Result<bool, Error> {
    let queues: Vec<&QueueRange> =
        queues.iter().filter(|queue| !queue.offsets.is_empty()).collect();
    let Some(first) = queues.first().map(|queue| (*queue).clone()) else { return Ok(true) };
    let has_events = matches!(table, TableKind::Bus | TableKind::Archive);
    let needs_scan = requests.start(move |cluster| async move {
        let config = cluster.topic_config(&first.place.address, &first.place.queue.topic).await;
        let config = config.map_err(|error| unavailable(&first.broker, error))?;
        // Kafka's producers set neither the tag nor the keys of an event, and may have written long ago.
        Ok(config.is_some_and(|config| {
            config.is_compacted()
                || config.keeps_batches_whole()
                || has_events && config.attributes.contains_key(KAFKA_ID)
        }))
    });
    if !has_events {
        return Ok(!requests.wait(&needs_scan)?);
    }

    let newest = |queue: &&QueueRange| {
        let queue = (*queue).clone();
        requests.start(move |cluster| async move {
            let source = cluster.source(&queue.place);
            let mut reader = Reader::new(source, queue.offsets, Direction::Backward.into());
            reader.next_records().await.map_err(|error| unavailable(&queue.broker, error))
        })
    };
    let sample: Vec<_> =
        queues.iter().copied().step_by(queues.len().div_ceil(QUEUES_MAX)).collect();
    let mut is_indexed = true;
    for some in sample.chunks(IN_FLIGHT_MAX) {
        for records in requests.wait_all(some.iter().map(newest))? {
            is_indexed &= records.iter().take(MESSAGES).all(|it| are_events_indexed(it.bytes()));
        }
    }
    // The index of a compacted topic has replaced messages, and lacks those whose log files are deleted.
    Ok(is_indexed && !requests.wait(&needs_scan)?)
}

fn are_events_indexed(bytes: &Bytes) -> bool {
    let mut is_indexed = true;
    let decoded = each_message(bytes, &mut |record, _| {
        is_indexed &= is_event_indexed(record, bytes);
        ControlFlow::Continue(())
    });
    decoded.is_ok() && is_indexed
}

fn is_event_indexed(record: &Record<'_>, buffer: &Bytes) -> bool {
    let Some(event) = decode::event(record, buffer) else { return true };
    let property = |name| properties::get_str(record.properties, name).unwrap_or_default();
    let has_key = |text: &str| property(name::KEYS).split(' ').any(|key| key == first_word(text));
    let offset_id = || protocol::id::encode_offset_id(record.store_host, record.physical_offset);
    property(name::TAGS) == event.tag()
        && (has_key(&event.id) || event.id == property(name::UNIQ_KEY) || event.id == offset_id())
        && event.subject.as_deref().is_none_or(has_key)
}
