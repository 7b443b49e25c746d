//! The topics of an archive, and the properties of a copy. Clusters store these names, so they must not change.

use crate::flows::fit;
use crate::name::TOPIC_BYTES_MAX;
use crate::properties::{self, NAME_END, VALUE_END, name};
use crate::record::Record;

const TOPIC_PREFIX: &str = crate::internal::ARCHIVE_PREFIX;
const CHECKPOINT_PREFIX: &str = crate::internal::ARCHIVE_CHECKPOINT_PREFIX;

/// The store time, the offset and the topic of the original message.
const STORED_MS: &str = "EB_STORED_MS";
const OFFSET: &str = "EB_OFFSET";
const TOPIC: &str = "EB_TOPIC";

/// A broker would delay, redirect or refuse a copy with one of these properties. None of them is part of an event.
const DROPPED: [&str; 13] = [
    name::CRC32,
    name::DELAY_TIME_LEVEL,
    name::INNER_MULTI_DISPATCH,
    name::INNER_MULTI_QUEUE_OFFSET,
    name::LITE_TOPIC,
    name::PRIORITY,
    name::TIMER_DELAY_MS,
    name::TIMER_DELAY_SEC,
    name::TIMER_DELIVER_MS,
    name::TRANSACTION_PREPARED,
    STORED_MS,
    OFFSET,
    TOPIC,
];

/// The topic for the copies of a new archive. The time separates it from a deleted archive with the same name, whose
/// topic remains on a broker that was down.
pub fn topic(archive: &str, now_ms: i64) -> String {
    format!("{TOPIC_PREFIX}{}_{now_ms:X}", fit(archive.to_owned(), TOPIC_BYTES_MAX))
}

/// The compacted topic that records how far each queue of a broker group has been copied to `topic`. The name differs
/// for each group, because only one group can have a given compacted topic.
pub fn checkpoint_topic(topic: &str, broker: &str) -> String {
    let prefixed = topic.replacen(TOPIC_PREFIX, CHECKPOINT_PREFIX, 1);
    fit(format!("{prefixed}_{broker}"), TOPIC_BYTES_MAX)
}

pub fn has_copies(topic: &str) -> bool {
    topic.starts_with(TOPIC_PREFIX)
}

/// Whether a topic holds the copies or the checkpoints of an archive.
pub fn is_of_archives(topic: &str) -> bool {
    has_copies(topic) || topic.starts_with(CHECKPOINT_PREFIX)
}

/// The properties of the copy of a message.
pub fn properties(original: &Record<'_>) -> Vec<u8> {
    let mut copied = Vec::with_capacity(original.properties.len() + 128);
    for (key, value) in properties::pairs(original.properties) {
        let is_dropped = str::from_utf8(key).ok().is_none_or(|key| DROPPED.contains(&key));
        if !is_dropped && str::from_utf8(value).is_ok() {
            for part in [key, &[NAME_END], value, &[VALUE_END]] {
                copied.extend_from_slice(part);
            }
        }
    }
    // An event without a unique id is identified by its log position, and the copy has another position.
    if !properties::contains(&copied, name::UNIQ_KEY) {
        let id = crate::id::encode_offset_id(original.store_host, original.physical_offset);
        properties::append(&mut copied, name::UNIQ_KEY, id.as_bytes());
    }
    mark(&mut copied, original);
    copied
}

/// Adds the origin of a copy to its properties.
pub fn mark(copied: &mut Vec<u8>, original: &Record<'_>) {
    properties::append(copied, STORED_MS, original.store_timestamp.to_string().as_bytes());
    properties::append(copied, OFFSET, original.queue_offset.to_string().as_bytes());
    properties::append(copied, TOPIC, original.topic.as_bytes());
}

/// The store time of a message. For a copy, it is that of the original.
pub fn stored_ms(record: &Record<'_>) -> i64 {
    origin(record, STORED_MS).and_then(|it| it.parse().ok()).unwrap_or(record.store_timestamp)
}

/// The offset of a message. For a copy, it is that of the original.
pub fn offset(record: &Record<'_>) -> i64 {
    origin(record, OFFSET).and_then(|it| it.parse().ok()).unwrap_or(record.queue_offset)
}

/// The topic of the original, if the message is a copy.
pub fn original_topic<'r>(record: &Record<'r>) -> Option<&'r str> {
    origin(record, TOPIC)
}

/// Producers can set these properties too, so they count only in the topic of an archive.
fn origin<'r>(record: &Record<'r>, property: &str) -> Option<&'r str> {
    has_copies(record.topic).then(|| properties::get_str(record.properties, property)).flatten()
}
