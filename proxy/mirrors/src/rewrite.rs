//! Decides which messages a mirror copies, and builds the properties of a copy.

use protocol::properties::{self, NAME_END, VALUE_END, name};
use protocol::record::{Record, sys_flag};

use crate::mark::{self, Mark, Place, Subject};

/// The property of a rule's retry that names the topic of its bus.
pub const BUS_TOPIC: &str = "EB_BUS_TOPIC";

/// The properties that are not copied. They describe the storage of the source, or would make the target delay a message,
/// hold it back as a transaction or store it conditionally a second time.
const REMOVED: &[&str] = &[
    mark::FROM,
    mark::PATH,
    mark::ORIGIN,
    mark::STORED,
    protocol::mirrors::MOVED,
    protocol::mirrors::SIZE,
    name::CHECK_IMMUNITY_TIME_IN_SECONDS,
    name::CRC32,
    name::DELAY_TIME_LEVEL,
    name::DUP_INFO,
    name::EXPECTED_KEY_OFFSET,
    name::FIRST_POP_TIME,
    name::INNER_BASE,
    name::INNER_MULTI_QUEUE_OFFSET,
    name::INNER_NUM,
    name::POP_CK,
    name::POP_CK_OFFSET,
    name::PRODUCER_GROUP,
    name::REAL_QUEUE_ID,
    name::REAL_TOPIC,
    name::TIMER_DELAY_LEVEL,
    name::TIMER_DELAY_MS,
    name::TIMER_DELAY_SEC,
    name::TIMER_DELIVER_MS,
    name::TIMER_DEL_UNIQKEY,
    name::TIMER_DEQUEUE_MS,
    name::TIMER_ENGINE_TYPE,
    name::TIMER_ENQUEUE_MS,
    name::TIMER_OUT_MS,
    name::TIMER_ROLL_LABEL,
    name::TIMER_ROLL_TIMES,
    name::TRANSACTION_CHECK_TIMES,
    name::TRANSACTION_ID,
    name::TRANSACTION_PREPARED,
    name::TRANSACTION_PREPARED_QUEUE_OFFSET,
    name::TRANS_OFFSET,
    name::WAIT_STORE_MSG_OK,
];

/// The direction of a mirror.
#[derive(Debug, Clone, Copy)]
pub struct Hop<'a> {
    pub from_site: &'a str,
    pub to_site: &'a str,
    /// The most mirrors that a message may have travelled over when it arrives at the target.
    pub hops: u32,
}

impl Hop<'_> {
    /// Whether the mirror copies a message with this mark. `None` stands for a message that was born at the source.
    pub fn admits(&self, mark: Option<&Mark<'_>>) -> bool {
        mark.is_none_or(|mark| {
            mark.sites().count() < self.hops as usize && mark.sites().all(|it| it != self.to_site)
        })
    }
}

/// The position of a copy among the copies of its source queue.
#[derive(Debug, Clone, Copy)]
pub struct Position<'a> {
    /// The place of the source message.
    pub from: Place<'a>,
    pub sequence: u64,
}

/// Appends the mark of a new copy to its properties. `earlier` is the mark of the source message, if that is a copy too.
pub fn add_mark(
    earlier: Option<&Mark<'_>>,
    Position { from, sequence }: Position<'_>,
    subject: Subject<'_>,
    out: &mut Vec<u8>,
) {
    match earlier {
        None => Mark { from, sequence, origin: from, path: from.site }.write(subject, out),
        Some(earlier) => {
            let path = format!("{},{}", earlier.path, from.site);
            Mark { from, sequence, origin: earlier.origin, path: &path }.write(subject, out);
        }
    }
}

/// Appends the properties that a copy of `record` keeps, without a mark. `original_topic` replaces the topic that a retry
/// or a dead letter names, because the target may have another namespace.
pub fn keep_properties(record: &Record<'_>, original_topic: Option<&str>, out: &mut Vec<u8>) {
    let mut has_id = false;
    for (key, mut value) in properties::pairs(record.properties) {
        let is = |name: &str| key == name.as_bytes();
        // The target derives the light queue of a lite topic from the name that the parent topic has there.
        let is_derived = is(name::INNER_MULTI_DISPATCH)
            && properties::contains(record.properties, name::LITE_TOPIC);
        if is_derived || REMOVED.iter().any(|it| is(it)) {
            continue;
        }
        if let Some(topic) = original_topic
            && (is(name::RETRY_TOPIC) || is(name::DLQ_ORIGIN_TOPIC))
        {
            value = topic.as_bytes();
        }
        has_id |= is(name::UNIQ_KEY);
        out.extend_from_slice(key);
        out.push(NAME_END);
        out.extend_from_slice(value);
        out.push(VALUE_END);
    }
    if !has_id {
        // Consumers know such a message by its place in the log, which differs at the target.
        let id = protocol::id::encode_offset_id(record.store_host, record.physical_offset);
        properties::append(out, name::UNIQ_KEY, id.as_bytes());
    }
}

/// Returns the system flag of a copy, which keeps only the compression and the kind of tags.
pub const fn kept_sys_flag(flag: i32) -> i32 {
    flag & (sys_flag::COMPRESSED | sys_flag::COMPRESSION_MASK | sys_flag::MULTI_TAGS)
}

/// Returns the topic that a retry or a dead letter was first sent to, as the source stores it. For the retry of a rule,
/// it is the topic of the bus, which the retry names only if the bus has another name.
pub fn original_topic<'a>(record: &Record<'a>) -> Option<&'a str> {
    if record.topic == protocol::internal::EVENT_RETRY_TOPIC {
        let get = |name| properties::get_str(record.properties, name);
        return Some(get(BUS_TOPIC).or_else(|| get("EB_BUS")).unwrap_or_default());
    }
    properties::get_str(record.properties, name::RETRY_TOPIC)
        .or_else(|| properties::get_str(record.properties, name::DLQ_ORIGIN_TOPIC))
}
