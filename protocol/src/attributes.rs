//! Attributes of topics and groups: their names, their valid values, and updates by requests.
//!
//! On the wire an attribute to set is `+name=value`, one to take away `-name`; what is kept has no sign.

use std::collections::{BTreeMap, BTreeSet};

use crate::kafka::group_settings::{self, Start};
use crate::lanes::{self, Lanes};
use crate::level::Feature;
use crate::retention::{Retention, Time};
use crate::{broadcast, dedup, enforcement};

/// One attribute.
#[derive(Debug)]
pub struct Attribute {
    name: &'static str,
    /// Whether it may be changed once the topic or group is there.
    changeable: bool,
    values: Values,
}

/// What an attribute may be.
#[derive(Debug)]
enum Values {
    OneOf(&'static [&'static str]),
    Range(i64, i64),
    Flag,
    Text,
    /// The value of [`enforcement::TOPICS_ATTRIBUTE`].
    Topics,
    Start,
    Lanes,
}

/// Bytes of a value that is free text.
const TEXT_BYTES_MAX: usize = 255;
const TOPICS_BYTES_MAX: usize = enforcement::TOPICS_MAX * (TEXT_BYTES_MAX + 1);

const fn attribute(name: &'static str, values: Values) -> Attribute {
    Attribute { name, changeable: true, values }
}

const fn fixed(name: &'static str, values: Values) -> Attribute {
    Attribute { name, changeable: false, values }
}

/// What kind of messages a topic takes.
pub const MESSAGE_TYPE: &str = "message.type";
/// How a topic forgets messages.
pub const CLEANUP_POLICY: &str = "cleanup.policy";

/// Whether a batch is one record.
pub const QUEUE_TYPE: &str = "queue.type";

/// The age at which a message expires, or -1 for no limit; see [`crate::retention`].
pub const RETENTION_MS: &str = "retention.ms";
/// The size of the newest messages that each queue keeps, or -1 for no limit.
pub const RETENTION_BYTES: &str = "retention.bytes";
/// RocketMQ's spelling of [`RETENTION_MS`], in hours.
pub const RESERVE_TIME: &str = "reserve.time";

/// The number of replicas that must have a message before a send is confirmed.
pub const MIN_INSYNC_REPLICAS: &str = "min.insync.replicas";
/// The maximum size of a message.
pub const MAX_MESSAGE_BYTES: &str = "max.message.bytes";

/// The name of the mirror that keeps a topic read-only. Brokers then accept only copies for the topic.
pub const MIRROR_READ_ONLY: &str = "mirror.read.only";

/// The id that a topic gets when a Kafka client first uses it.
pub const KAFKA_ID: &str = "kafka.id";
/// The Kafka name of a topic whose stored name is shortened, or of a topic or group that was created under that name
/// without a Kafka client.
pub const KAFKA_NAME: &str = "kafka.name";
/// With `messages`, each record of a Kafka producer is stored as a message. With `batches`, which is the default, its
/// batch is stored whole.
pub const KAFKA_STORAGE: &str = "kafka.storage";
/// With `murmur2`, a key has the queue that Kafka's Java producer chooses, and a Kafka record or a copy stays in the
/// queue that it names.
pub const KEY_PARTITIONER: &str = "key.partitioner";
/// The age up to which the replaced values of a compacted topic can be read; see [`compaction_lag_ms`].
pub const COMPACTION_LAG_MS: &str = "compaction.lag.ms";
/// The age after which a value of a compacted topic is deleted.
pub const COMPACTION_RETENTION_MS: &str = "compaction.retention.ms";
/// The size of the newest values that each queue of a compacted topic keeps.
pub const COMPACTION_RETENTION_BYTES: &str = "compaction.retention.bytes";
/// With `true`, another spelling of -1 for [`RETENTION_MS`].
pub const RETENTION_UNLIMITED: &str = "retention.unlimited";

/// With `true`, the brokers record each delivery of the topic's messages.
pub const RECORD_DELIVERIES: &str = "record.deliveries";

/// Whether a flag is set.
pub fn is_true(attributes: &BTreeMap<String, String>, name: &str) -> bool {
    attributes.get(name).is_some_and(|value| value.eq_ignore_ascii_case("true"))
}

/// The features that a topic or a group with these attributes needs.
pub fn features(attributes: &BTreeMap<String, String>) -> impl Iterator<Item = Feature> {
    let needs = [
        (dedup::WINDOW_MS, Feature::Deduplication),
        (RECORD_DELIVERIES, Feature::RecordedDeliveries),
        (broadcast::MODEL, Feature::Broadcasting),
        (lanes::ATTRIBUTE, Feature::Lanes),
    ];
    needs.into_iter().filter(|(name, _)| attributes.contains_key(*name)).map(|(_, feature)| feature)
}

/// Whether a group's attributes make the brokers choose the consumer of each message.
#[inline]
pub fn directs_messages(attributes: &BTreeMap<String, String>) -> bool {
    !attributes.is_empty()
        && (broadcast::is_on(attributes) || attributes.contains_key(lanes::ATTRIBUTE))
}

/// Refuses the attributes of a topic with which a deduplication window could not hold.
pub fn check_window(attributes: &BTreeMap<String, String>) -> Result<(), String> {
    let has_window = dedup::has_window(attributes);
    if !has_window && attributes.contains_key(dedup::KEY) {
        return Err("a deduplication key needs a deduplication window; set both".to_owned());
    }

    let has_batches = attributes.get(QUEUE_TYPE).is_some_and(|kind| kind == "BatchCQ");
    if has_window && (has_batches || is_compacted(attributes)) {
        let text = "a compacted or BatchCQ topic cannot have a deduplication window; use an ordinary topic";
        return Err(text.to_owned());
    }
    Ok(())
}

/// Refuses the attributes of a group that exclude each other.
pub fn check_group(attributes: &BTreeMap<String, String>) -> Result<(), String> {
    if broadcast::is_on(attributes) && attributes.contains_key(lanes::ATTRIBUTE) {
        return Err("a broadcasting group cannot have lanes; use two groups".to_owned());
    }
    if directs_messages(attributes) && attributes.contains_key("lite.bind.topic") {
        return Err("a group for lite topics cannot broadcast or have lanes".to_owned());
    }
    Ok(())
}

/// The value of a numeric attribute.
pub fn number(attributes: &BTreeMap<String, String>, name: &str) -> Option<i64> {
    attributes.get(name)?.parse().ok()
}

/// The age up to which Kafka clients, flows, rules and mirrors also read the replaced values of a compacted topic. It is
/// at least one hour, because change streams and tables need every change.
pub fn compaction_lag_ms(attributes: &BTreeMap<String, String>) -> i64 {
    const LAG_MIN_MS: i64 = 3_600_000;

    number(attributes, COMPACTION_LAG_MS).unwrap_or(0).max(LAG_MIN_MS)
}

/// Whether a topic keeps all its messages until they are purged.
pub fn is_unlimited(attributes: &BTreeMap<String, String>) -> bool {
    Retention::of(attributes).time == Time::Unlimited
}

/// The retention that a topic sets for itself with [`RESERVE_TIME`]. A negative value selects that of the broker.
pub fn reserved_ms(attributes: &BTreeMap<String, String>) -> Option<i64> {
    let hours = number(attributes, RESERVE_TIME)?;
    (hours >= 0).then(|| hours.saturating_mul(3_600_000))
}

/// Whether a topic with these attributes keeps only the last message of each key. The names may have the sign of a request.
pub fn is_compacted(attributes: &BTreeMap<String, String>) -> bool {
    let policy = attributes.get(CLEANUP_POLICY).or_else(|| attributes.get("+cleanup.policy"));
    policy.is_some_and(|policy| policy == "COMPACTION")
}

/// Refuses a new [`KEY_PARTITIONER`] for an existing topic, unless the topic is or becomes compacted.
/// Only then can one broker see whether the topic has messages.
pub fn check_partitioner(
    current: Option<&BTreeMap<String, String>>,
    new: &BTreeMap<String, String>,
) -> Result<(), String> {
    let Some(old) = current else { return Ok(()) };
    let is_same = old.get(KEY_PARTITIONER) == new.get(KEY_PARTITIONER);
    if is_same || is_compacted(old) || is_compacted(new) {
        return Ok(());
    }
    Err(format!("attempt to update an unchangeable attribute. key: {KEY_PARTITIONER}"))
}

/// Attributes of topics.
pub static TOPIC: [Attribute; 22] = [
    fixed(QUEUE_TYPE, Values::OneOf(&["SimpleCQ", "BatchCQ"])),
    // Brokers let this and `KEY_PARTITIONER` change only before the first message of a topic.
    attribute(CLEANUP_POLICY, Values::OneOf(&["DELETE", "COMPACTION"])),
    attribute(
        MESSAGE_TYPE,
        Values::OneOf(&[
            "UNSPECIFIED",
            "NORMAL",
            "FIFO",
            "DELAY",
            "TRANSACTION",
            "MIXED",
            "PRIORITY",
            "LITE",
        ]),
    ),
    attribute(RESERVE_TIME, Values::Range(-1, i64::MAX)),
    attribute("lite.topic.expiration", Values::Range(-1, 43_200)),
    attribute(MIRROR_READ_ONLY, Values::Text),
    attribute(KAFKA_ID, Values::Text),
    attribute(KAFKA_NAME, Values::Text),
    attribute(KAFKA_STORAGE, Values::OneOf(&["batches", "messages"])),
    attribute(KEY_PARTITIONER, Values::OneOf(&["murmur2"])),
    attribute(COMPACTION_LAG_MS, Values::Range(0, i64::MAX)),
    attribute(COMPACTION_RETENTION_MS, Values::Range(0, i64::MAX)),
    attribute(COMPACTION_RETENTION_BYTES, Values::Range(0, i64::MAX)),
    attribute(RETENTION_UNLIMITED, Values::Flag),
    attribute(RETENTION_MS, Values::Range(-1, i64::MAX)),
    attribute(RETENTION_BYTES, Values::Range(-1, i64::MAX)),
    attribute(MIN_INSYNC_REPLICAS, Values::Range(1, i32::MAX as i64)),
    attribute(MAX_MESSAGE_BYTES, Values::Range(0, i32::MAX as i64)),
    attribute(enforcement::TOPICS_ATTRIBUTE, Values::Topics),
    attribute(dedup::WINDOW_MS, Values::Range(dedup::WINDOW_MS_MIN, dedup::WINDOW_MS_MAX)),
    attribute(dedup::KEY, Values::Text),
    attribute(RECORD_DELIVERIES, Values::Flag),
];

/// Attributes of groups.
pub static GROUP: [Attribute; 21] = [
    attribute("priority.factor", Values::Range(0, 100)),
    attribute("lite.bind.topic", Values::Text),
    attribute("lite.sub.model", Values::OneOf(&["Shared", "Exclusive"])),
    attribute("lite.sub.reset.offset.exclusive", Values::Flag),
    attribute("lite.sub.reset.offset.unsubscribe", Values::Flag),
    attribute("lite.sub.client.quota", Values::Range(-1, i64::MAX)),
    attribute("lite.sub.client.max.event.cnt", Values::Range(10, i64::MAX)),
    attribute("lite.sub.wildcard", Values::Text),
    attribute(KAFKA_NAME, Values::Text),
    attribute(group_settings::SHARE_START, Values::Start),
    attribute(group_settings::SHARE_LOCK_MS, Values::Range(1000, 3_600_000)),
    attribute(
        group_settings::SHARE_ISOLATION,
        Values::OneOf(&["read_committed", "read_uncommitted"]),
    ),
    attribute(group_settings::SHARE_RENEWAL, Values::Flag),
    attribute(group_settings::SHARE_LIMIT_GIVEN, Values::Flag),
    attribute(group_settings::SHARE_SESSION_MS, SESSION_MS),
    attribute(group_settings::SHARE_HEARTBEAT_MS, HEARTBEAT_MS),
    attribute(group_settings::CONSUMER_SESSION_MS, SESSION_MS),
    attribute(group_settings::CONSUMER_HEARTBEAT_MS, HEARTBEAT_MS),
    attribute(broadcast::MODEL, Values::OneOf(&[broadcast::CLUSTERING, broadcast::BROADCASTING])),
    attribute(
        broadcast::EXPIRY_MS,
        Values::Range(*broadcast::EXPIRY_MS_RANGE.start(), *broadcast::EXPIRY_MS_RANGE.end()),
    ),
    attribute(lanes::ATTRIBUTE, Values::Lanes),
];

const SESSION_MS: Values = Values::Range(6000, 1_800_000);
const HEARTBEAT_MS: Values = Values::Range(500, 60_000);

/// Changes by their signed names.
pub type Changes = BTreeMap<String, String>;

/// Reads `+key1=value1,-key2` as it stands in a header.
pub fn parse(text: &str) -> Result<Changes, String> {
    let mut changes = Changes::new();
    for part in text.split(',').filter(|part| !part.is_empty()) {
        let (key, value) = match part.split_once('=') {
            Some((key, _)) if !key.starts_with('+') => {
                return Err(format!(
                    "add/alter attribute format is wrong: {key}; expected +key=value"
                ));
            }
            Some(pair) => pair,
            None if !part.starts_with('-') => {
                return Err(format!("delete attribute format is wrong: {part}; expected -key"));
            }
            None => (part, ""),
        };
        if changes.insert(key.to_owned(), value.to_owned()).is_some() {
            return Err(format!("key duplication: {key}"));
        }
    }
    Ok(changes)
}

/// What the attributes are after `changes`; `current` is `None` for what is being created.
pub fn alter(
    table: &[Attribute],
    current: Option<&BTreeMap<String, String>>,
    changes: &Changes,
) -> Result<BTreeMap<String, String>, String> {
    let mut result = current.cloned().unwrap_or_default();
    let mut seen = BTreeSet::new();
    for (key, value) in changes {
        let (sign, name) = key.split_at_checked(1).unwrap_or_default();
        if name.is_empty() || name.contains(['+', '-']) {
            return Err(format!("kv string format wrong: `{key}`"));
        }
        if !seen.insert(name) {
            return Err(format!("alter duplication key. key: {name}"));
        }
        let known = result.contains_key(name);
        match sign {
            "+" => {}
            _ if current.is_none() => {
                let rule = "only add attribute is supported while creating topic.";
                return Err(format!("{rule} key: {name}"));
            }
            "-" if !known => return Err(format!("attempt to delete a nonexistent key: {name}")),
            "-" => {}
            _ => return Err(format!("wrong format key: {key}; it must begin with + or -")),
        }
        let Some(attribute) = table.iter().find(|attribute| attribute.name == name) else {
            let names: Vec<_> = table.iter().map(|attribute| attribute.name).collect();
            return Err(format!(
                "unsupported key: {name}; the supported keys are {}",
                names.join(", ")
            ));
        };
        if current.is_some() && !attribute.changeable {
            return Err(format!("attempt to update an unchangeable attribute. key: {name}"));
        }
        if sign == "-" {
            result.remove(name);
        } else {
            attribute.check(value)?;
            result.insert(name.to_owned(), value.clone());
        }
    }
    Ok(result)
}

impl Attribute {
    fn check(&self, value: &str) -> Result<(), String> {
        let wanted = match self.values {
            Values::OneOf(values) if values.contains(&value) => return Ok(()),
            Values::OneOf(values) => format!("is not in set: [{}]", values.join(", ")),
            Values::Topics if value.len() <= TOPICS_BYTES_MAX => return Ok(()),
            Values::Topics => format!("has more than {TOPICS_BYTES_MAX} bytes"),
            Values::Range(min, max) => match value.parse::<i64>() {
                Ok(number) if (min..=max).contains(&number) => return Ok(()),
                _ => format!("is not in range({min}, {max})"),
            },
            Values::Flag if value.eq_ignore_ascii_case("true") => return Ok(()),
            Values::Flag if value.eq_ignore_ascii_case("false") => return Ok(()),
            Values::Flag => "must be true or false".to_owned(),
            Values::Text if !value.is_empty() && value.len() <= TEXT_BYTES_MAX => return Ok(()),
            Values::Text => format!("must be 1 to {TEXT_BYTES_MAX} bytes long"),
            Values::Start if value.len() <= TEXT_BYTES_MAX && Start::parse(value).is_some() => {
                return Ok(());
            }
            Values::Start => format!("must be {}", Start::VALUES),
            Values::Lanes => return Lanes::parse(value).map(drop),
        };
        Err(format!("the value of {} {wanted}", self.name))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn map(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
        pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
    }

    #[test]
    fn attributes_are_set_changed_and_taken_away() {
        let made = alter(&TOPIC, None, &parse("+message.type=FIFO,+queue.type=SimpleCQ").unwrap());
        let made = made.unwrap();
        assert_eq!(made, map(&[("message.type", "FIFO"), ("queue.type", "SimpleCQ")]));
        let changed = alter(&TOPIC, Some(&made), &parse("+message.type=DELAY").unwrap()).unwrap();
        assert_eq!(changed["message.type"], "DELAY");
        let left = alter(&TOPIC, Some(&changed), &parse("-message.type").unwrap()).unwrap();
        assert_eq!(left, map(&[("queue.type", "SimpleCQ")]));
    }

    #[test]
    fn what_may_not_be_is_said_in_words() {
        for (text, words) in [
            ("message.type=FIFO", "add/alter attribute format is wrong: message.type"),
            ("message.type", "delete attribute format is wrong: message.type"),
            ("+message.type=FIFO,+message.type=DELAY", "key duplication: +message.type"),
        ] {
            let error = parse(text).unwrap_err();
            assert!(error.starts_with(words), "{error}");
        }
        let there = map(&[("queue.type", "SimpleCQ")]);
        for (current, text, words) in [
            (None, "-message.type", "only add attribute is supported while creating topic."),
            (None, "+nobody=1", "unsupported key: nobody"),
            (None, "+message.type=ODD", "the value of message.type is not in set: [UNSPECIFIED"),
            (None, "+reserve.time=-2", "the value of reserve.time is not in range(-1, 9223"),
            (None, "+reserve.time=x", "the value of reserve.time is not in range(-1, 9223"),
            (None, "++=1", "kv string format wrong"),
            (Some(&there), "-message.type", "attempt to delete a nonexistent key: message.type"),
            (Some(&there), "+queue.type=BatchCQ", "attempt to update an unchangeable attribute."),
        ] {
            let error = alter(&TOPIC, current, &parse(text).unwrap()).unwrap_err();
            assert!(error.starts_with(words), "{error}");
        }
        let error = alter(&GROUP, None, &parse("+lite.bind.topic=").unwrap()).unwrap_err();
        assert!(error.contains("lite.bind.topic"), "{error}");
        let odd = map(&[("é", "1"), ("", "2")]);
        assert!(alter(&GROUP, None, &odd).is_err());
    }
}
