//! The messages that a pop returned, each with its receipt handle.

use std::collections::BTreeMap;

use backend::PoppedMessages;
use backend::handle::{self, Handle, Retry};
use protocol::grpc::{Message, Resource};
use protocol::properties::{self, name};
use protocol::record::Record;
use tracing::warn;

use crate::message::{Delivery, from_record};

/// A popped message, which is hidden from other consumers.
#[derive(Debug, Clone)]
pub struct Taken {
    pub message: Message,
    pub handle: String,
    /// Delivery attempt, starting at 1.
    pub attempt: i32,
}

/// The limit on the messages of one pop.
const MESSAGES_MAX: usize = 1024;

/// Converts the records of a pop. A damaged record ends its buffer, because the next record cannot
/// be found.
pub fn messages(
    popped: &PoppedMessages,
    broker: &str,
    topic: &Resource,
    in_order: bool,
    wants_stored_properties: bool,
) -> Vec<Taken> {
    let starts = starts(popped.header.start_offset_info.as_deref().unwrap_or_default());
    let counts = match &popped.header.order_count_info {
        Some(info) if in_order => counts(info),
        _ => BTreeMap::new(),
    };

    let mut taken = Vec::with_capacity(popped.records.len());
    for buffer in &popped.records {
        read(popped, buffer.clone(), &mut taken, |record, records| {
            let mut taken = message(popped, record, records, broker, topic, &starts, &counts)?;
            if wants_stored_properties
                && properties::contains(record.properties, protocol::kafka::PROPERTY)
            {
                let stored = String::from_utf8_lossy(record.properties).into_owned();
                taken
                    .message
                    .user_properties
                    .insert(crate::message::STORED_PROPERTIES.to_owned(), stored);
            }
            Some(taken)
        });
    }
    taken
}

/// Like [`messages`], for lite topics. The offset of such a message is that in its light queue.
pub fn lite_messages(popped: &PoppedMessages, broker: &str, topic: &Resource) -> Vec<Taken> {
    let counts = popped.header.order_count_info.as_deref().unwrap_or_default();
    let mut counts = counts.split(';').map(|times| times.parse().unwrap_or(0));
    let mut taken = Vec::new();
    for buffer in &popped.records {
        read(popped, buffer.clone(), &mut taken, |record, records| {
            let times = counts.next().unwrap_or(0);
            lite_message(popped, record, records, broker, topic, times)
        });
    }
    taken
}

fn lite_message(
    popped: &PoppedMessages,
    record: &Record<'_>,
    records: &bytes::Bytes,
    broker: &str,
    topic: &Resource,
    times: i32,
) -> Option<Taken> {
    let header = &popped.header;
    let lite_topic = properties::get_str(record.properties, name::LITE_TOPIC);
    let offset = properties::get_number(record.properties, name::INNER_MULTI_QUEUE_OFFSET);
    let (Some(lite_topic), Some(offset)) = (lite_topic, offset) else {
        warn!(broker, topic = topic.name, "a message of a lite topic has no queue offset");
        return None;
    };

    let start = handle::HandleFields {
        start_offset: 0,
        pop_time_ms: header.pop_time,
        invisible_ms: header.invisible_time,
        revive_queue_id: header.revive_qid,
        retry: Retry::No,
        broker,
        queue_id: 0,
        offset,
    };
    let handle = format!("{} {lite_topic}", start.handle(record.physical_offset));

    let attempt = times.max(0).saturating_add(1);
    let delivery = Delivery {
        topic: topic.clone(),
        handle: Some(handle.clone()),
        attempt,
        invisible_ms: Some(header.invisible_time),
    };

    let mut message = from_record(record, records, delivery);
    if let Some(system) = &mut message.system_properties {
        system.queue_offset = Some(offset);
    }
    Some(Taken { message, handle, attempt })
}

/// Reads one buffer, record by record.
fn read(
    popped: &PoppedMessages,
    mut rest: bytes::Bytes,
    taken: &mut Vec<Taken>,
    mut message: impl FnMut(&Record<'_>, &bytes::Bytes) -> Option<Taken>,
) {
    while !rest.is_empty() && taken.len() < MESSAGES_MAX {
        let (record, bytes) = match Record::decode(&rest) {
            Ok(read) => read,
            Err(error) => {
                warn!(pop = ?popped.header, %error, "cannot decode a popped message");
                break;
            }
        };
        taken.extend(message(&record, &rest));
        bytes::Buf::advance(&mut rest, bytes);
    }
}

fn message(
    popped: &PoppedMessages,
    record: &Record<'_>,
    records: &bytes::Bytes,
    broker: &str,
    topic: &Resource,
    starts: &BTreeMap<(&str, i32), i64>,
    counts: &BTreeMap<(&str, i32, Option<i64>), i32>,
) -> Option<Taken> {
    let header = &popped.header;
    let queue = record.queue_id;
    let offset = record.queue_offset;
    let retry = Retry::of(record.topic, &topic.name);

    // A stock broker that restores the original topic of a retried message writes the handle into a
    // property. Other retries keep the name of their retry topic.
    let handle = match properties::get_str(record.properties, name::POP_CK) {
        Some(extra_info) => format!("{extra_info} {}", record.physical_offset),
        None => handle::HandleFields {
            start_offset: starts.get(&(retry.flag(), queue)).copied().unwrap_or(offset),
            pop_time_ms: header.pop_time,
            invisible_ms: header.invisible_time,
            revive_queue_id: header.revive_qid,
            retry,
            broker,
            queue_id: queue,
            offset,
        }
        .handle(record.physical_offset),
    };
    if Handle::parse(&handle).is_err() {
        warn!(broker, topic = topic.name, handle, "a popped message has no valid receipt handle");
        return None;
    }

    let count = |offset| counts.get(&(retry.flag(), queue, offset));
    let counted = count(Some(offset)).or_else(|| count(None));
    let times = counted.copied().filter(|times| *times > 0).unwrap_or(record.reconsume_times);
    let attempt = times.saturating_add(1);

    let delivery = Delivery {
        topic: topic.clone(),
        handle: Some(handle.clone()),
        attempt,
        invisible_ms: Some(header.invisible_time),
    };
    let message = from_record(record, records, delivery);
    Some(Taken { message, handle, attempt })
}

/// Parses the first offsets, `retry queue offset;…`. The key is the retry flag and the queue.
fn starts(info: &str) -> BTreeMap<(&str, i32), i64> {
    let mut starts = BTreeMap::new();
    starts.extend(info.split(';').filter_map(|entry| {
        let mut words = entry.split_ascii_whitespace();
        let retry = words.next()?;
        let queue: i32 = words.next()?.parse().ok()?;
        let offset: i64 = words.next()?.parse().ok()?;
        Some(((retry, queue), offset))
    }));
    starts
}

/// Parses the numbers of earlier deliveries: `retry queue times;…` for a whole queue, and
/// `retry qo<queue>%<offset> times` for one message. The key is the retry flag, the queue and the
/// offset.
fn counts<'i>(info: &'i str) -> BTreeMap<(&'i str, i32, Option<i64>), i32> {
    let read = |entry: &'i str| {
        let mut words = entry.split(' ');
        let retry = words.next()?;
        let position = words.next()?;
        let times = words.next()?.parse().ok()?;

        let position = match position.strip_prefix("qo") {
            Some(position) => {
                let (queue, offset) = position.split_once('%')?;
                (retry, queue.parse().ok()?, Some(offset.parse().ok()?))
            }
            None => (retry, position.parse().ok()?, None),
        };
        Some((position, times))
    };
    info.split(';').filter_map(read).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_a_broker_says_of_queues_and_counts_is_read() {
        let starts = starts("0 3 17;1 0 5;x;0 y 1;");
        assert_eq!(starts.get(&("0", 3)), Some(&17));
        assert_eq!((starts.get(&("1", 0)), starts.len()), (Some(&5), 2));
        let counts = counts("0 3 2;0 qo3%19 4;0 qo3 1;bad");
        assert_eq!(counts.get(&("0", 3, None)), Some(&2));
        assert_eq!((counts.get(&("0", 3, Some(19))), counts.len()), (Some(&4), 2));
    }
}
