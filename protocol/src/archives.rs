//! The topics of an archive, and the properties of a copy. Clusters store these names, so they must not change.

mod checkpoint;
mod part;

pub use self::checkpoint::Checkpoint;
pub use self::part::Part;
use crate::deliveries::{hash, pack};
use crate::flows::fit;
use crate::name::TOPIC_BYTES_MAX;
use crate::properties::{self, NAME_END, VALUE_END, name};
use crate::record::{EncodeError, PROPERTIES_BYTES_MAX, Record, RecordError, body_crc, sys_flag};

const TOPIC_PREFIX: &str = crate::internal::ARCHIVE_PREFIX;
const CHECKPOINT_PREFIX: &str = crate::internal::ARCHIVE_CHECKPOINT_PREFIX;

/// The store time, the offset and the topic of the original message.
const STORED_MS: &str = "EB_STORED_MS";
const OFFSET: &str = "EB_OFFSET";
const TOPIC: &str = "EB_TOPIC";
/// The offset that a moved event had in the topic of its archive.
const POSITION: &str = "EB_POSITION";

/// A copy with longer properties is packed. The broker and a later move need room for the properties that they add.
pub const COPY_PROPERTIES_BYTES_MAX: usize = PROPERTIES_BYTES_MAX - 256;
/// A packed copy keeps its tag, its keys and its id as properties if each is at most this long.
const PACKED_PROPERTY_BYTES_MAX: usize = 8192;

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

/// The topic for a [`Part`]. `identity` separates the parts of all archives with this name, and `suffix` their moves.
pub fn moved_topic(archive: &str, identity: &[String], suffix: &str) -> String {
    let name = fit(archive.to_owned(), 64);
    let identity = identity.iter().map(String::as_str);
    format!("{TOPIC_PREFIX}{name}%{:016x}{suffix}", hash(&Vec::from_iter(identity)))
}

/// Whether a topic holds a [`Part`]. The name of an archive cannot contain `%`.
pub fn is_moved(topic: &str) -> bool {
    has_copies(topic) && topic.contains('%')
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
    if !properties::contains(&copied, name::BORN_TIMESTAMP) && original.born_timestamp > 0 {
        let born_ms = original.born_timestamp.to_string();
        properties::append(&mut copied, name::BORN_TIMESTAMP, born_ms.as_bytes());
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

/// Adds the searchable properties of a copy, and its origin, to the properties of its packed form.
pub fn mark_packed(packed: &mut Vec<u8>, copied: &[u8], original: &Record<'_>) {
    for name in [name::TAGS, name::KEYS, name::UNIQ_KEY] {
        let value =
            properties::get(copied, name).filter(|it| it.len() <= PACKED_PROPERTY_BYTES_MAX);
        value.into_iter().for_each(|value| properties::append(packed, name, value));
    }
    mark(packed, original);
}

/// Appends the record that stands for an event of a bus, a copy or a moved event in a [`Part`].
pub fn encode_moved(record: &Record<'_>, out: &mut Vec<u8>) -> Result<(), EncodeError> {
    let is_copy = has_copies(record.topic);
    let mut marked = if is_copy { record.properties.to_vec() } else { properties(record) };
    let mut flags = record.sys_flag & (sys_flag::COMPRESSED | sys_flag::COMPRESSION_MASK);
    let mut packed_body = None;
    if !is_copy && marked.len() > COPY_PROPERTIES_BYTES_MAX {
        let is_compressed = flags & sys_flag::COMPRESSED != 0;
        let plain =
            is_compressed.then(|| crate::compression::decompress(record.body).ok()).flatten();
        let (mut packed, body) = pack(&marked, plain.as_deref().unwrap_or(record.body));
        mark_packed(&mut packed, &marked, record);
        (marked, packed_body, flags) = (packed, Some(body), 0);
    }
    properties::remove(&mut marked, name::CRC32);
    properties::set(&mut marked, POSITION, position(record).to_string().as_bytes());
    let body = packed_body.as_deref().unwrap_or(record.body);
    // An import recognizes a repeated record by its log position, which the messages of a batch share.
    let physical_offset = record.queue_offset;
    let body_crc = body_crc(body);
    let properties = &marked[..];
    let moved = Record { body_crc, physical_offset, sys_flag: flags, body, properties, ..*record };
    moved.encode_into(out).map(drop)
}

/// The offset that readers of an archive show for a message. It does not change when the message moves.
pub fn position(record: &Record<'_>) -> i64 {
    let moved = is_moved(record.topic).then(|| properties::get_number(record.properties, POSITION));
    moved.flatten().unwrap_or(record.queue_offset)
}

/// The store time of a message. For a copy, it is that of the original.
pub fn stored_ms(record: &Record<'_>) -> i64 {
    origin(record, STORED_MS).and_then(|it| it.parse().ok()).unwrap_or(record.store_timestamp)
}

/// What a reader needs to divide a reply into records, and to order them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RecordPlace {
    pub queue_offset: i64,
    pub store_timestamp: i64,
    /// See [`stored_ms`].
    pub stored_ms: i64,
    pub bytes: usize,
}

impl RecordPlace {
    /// Checks the first record as [`Record::decode`] does, but costs less.
    pub fn of(encoded: &[u8]) -> Result<Self, RecordError> {
        let (Record { queue_offset, store_timestamp, topic, .. }, bytes) =
            Record::decode_inline(encoded)?;
        let stored_ms = if has_copies(topic) {
            stored_ms(&Record::decode(encoded)?.0)
        } else {
            store_timestamp
        };
        Ok(Self { queue_offset, store_timestamp, stored_ms, bytes })
    }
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
