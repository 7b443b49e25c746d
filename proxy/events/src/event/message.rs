//! Events as RocketMQ messages: the attributes are properties `CE_…`, the data is the body. So any client can
//! put and take them, and tag filters, SQL92 filters, keys and traces work on events.
//!
//! An event that is read from a message gets a [`SourceRecord`] with all that its attributes do not show.

mod kafka_binding;
mod read;
#[cfg(test)]
mod tests;
mod write;

use std::borrow::Cow;
use std::sync::Arc;

use bytes::Bytes;
use protocol::kafka::records;
use protocol::properties::{self, name as property};

pub use self::write::Changes;
use super::record::{Key, NoData, SourceRecord};
use super::{ATTRIBUTE_BYTES_MAX, Event, RESOURCES, http};

const PREFIX: &str = "CE_";
const CONTENT_TYPE: &str = "CE_contenttype";
/// The same in the binding of CloudEvents for Kafka.
const KAFKA_PREFIX: &str = "ce_";
const KAFKA_CONTENT_TYPE: &str = "content-type";
/// Begins the attributes in the copy of a Kafka record. Such properties are not headers, so the copy gains none.
const HIDDEN_PREFIX: &str = "KAFKA_CE_";
/// The type of a plain message, which was not sent as an event.
pub const PLAIN: &str = "rocketmq.message";
/// Begins the properties that describe one delivery or one stored form of an event.
const OWN_PREFIX: &str = "EB_";
/// Beginnings of names that brokers, clients and this bridge use among themselves.
const PRIVATE_PREFIXES: [&str; 3] = ["__", "_SYS_", OWN_PREFIX];
/// More of them, which users may set: they are for the message as it was sent, and for none that follows from it.
const PRIVATE: &[&str] = &[
    property::CHECK_IMMUNITY_TIME_IN_SECONDS,
    property::EXPECTED_KEY_OFFSET,
    property::FORWARD_QUEUE_ID,
    property::INNER_BASE,
    property::INNER_MULTI_DISPATCH,
    property::INNER_NUM,
    "MIRROR_SIZE",
    "MIRROR_STORED",
    property::ORIGIN_GROUP,
    property::REDIRECT,
    property::TIMER_ENGINE_TYPE,
    property::TIMER_ROLL_LABEL,
    property::TRACE_CONTEXT,
    property::TRANSACTION_CHECK_TIMES,
    property::TRANS_OFFSET,
];
/// The body of an event without data: RocketMQ has no messages without a body.
const NO_DATA: &[u8] = &[0];
/// Marks an event whose data could be misread: it is [`NO_DATA`], or an event itself.
const HAS_DATA: &str = "EB_HAS_DATA";
/// Takes the place of `BORN_TIMESTAMP` in a message that needs a born time of its own.
pub const SOURCE_BORN_MS: &str = "EB_BORN_MS";
/// Limit (Events): `resources` as a property of the message. A longer list does not count towards
/// the 32 KiB that all attributes of an event have together.
const RESOURCES_PROPERTY_BYTES_MAX: usize = 16 * 1024;
/// The extension by which events are kept in order.
pub const PARTITION_KEY: &str = "partitionkey";
/// The extensions with the key and the tag of a message.
pub const KEYS: &str = "keys";
const TAGS: &str = "tags";
/// The extension that counts how often an event was forwarded to a bus or a topic.
pub const HOPS: &str = "ebhops";
/// The offset of an event of the Kafka connector. The key of such an event is its `partitionkey`.
pub const KAFKA_OFFSET: &str = "kafkaoffset";
/// The headers of such an event's record that are no attributes, as a JSON array of `[index, name, value]`.
pub const KAFKA_HEADERS: &str = "kafkaheaders";
/// Is `true` if the value of such an event's record is null.
pub const KAFKA_TOMBSTONE: &str = "kafkatombstone";
/// Is `true` if `partitionkey` holds the key as `base64:` and its encoding.
pub const KAFKA_BINARY_KEY: &str = "kafkabinarykey";

impl Event {
    /// The type, or its hash where it could not be asked for as a tag; of a plain message its own tag.
    pub fn tag(&self) -> Cow<'_, str> {
        if self.is_plain() {
            return self.attribute(TAGS).unwrap_or_default().into();
        }
        if !self.kind.contains("||") && !self.kind.contains(char::is_whitespace) {
            return Cow::Borrowed(&self.kind);
        }
        // FNV-1a: short, and the same in every release and language.
        format!("{:016x}", protocol::fnv::hash64(self.kind.bytes())).into()
    }

    /// The key that a producer, a source or a step has given to the event.
    pub fn key(&self) -> Option<Cow<'_, [u8]>> {
        let shown = self.attribute(KEYS).filter(|text| !text.is_empty());
        match (shown, self.record.as_ref().map(|record| &record.key)) {
            (Some(text), Some(Key::Shown(key) | Key::Hidden(Some(key))))
                if text == key_attribute(key) =>
            {
                Some(Cow::Borrowed(&key[..]))
            }
            (Some(text), _) => Some(records::key_bytes(text.as_bytes())),
            (None, Some(Key::Hidden(key))) => key.as_deref().map(Cow::Borrowed),
            (None, Some(Key::Group)) => self.group_as_key(),
            (None, _) => self.attribute(KAFKA_OFFSET).and_then(|_| self.group_as_key()),
        }
    }

    /// The attribute `partitionkey` as the key of a record.
    pub fn group_as_key(&self) -> Option<Cow<'_, [u8]>> {
        let group = self.attribute(PARTITION_KEY)?.as_bytes();
        let is_binary = self.attribute(KAFKA_BINARY_KEY).is_some();
        Some(if is_binary { records::key_bytes(group) } else { Cow::Borrowed(group) })
    }

    /// Replaces the key with one in the notation of the attribute `keys`. An empty text removes it.
    pub fn set_key(&mut self, text: &str) {
        let key = match self.attribute(KEYS) {
            _ if text.is_empty() => None,
            Some(shown) if shown == text => self.key(),
            _ => Some(records::key_bytes(text.as_bytes())),
        };
        let key = key.map(|key| Bytes::from(key.into_owned()));
        let is_deletion = self.is_deletion();

        if self.attribute(KEYS).is_some_and(|shown| shown != text) {
            self.unset(KEYS);
            let shown = key.as_ref().map(|key| (KEYS.to_owned(), key_attribute(key).into_owned()));
            self.extensions.extend(shown);
        }

        let record = self.record_mut();
        record.key = Key::Hidden(key);
        record.is_keyed_by_group = false;
        if is_deletion {
            record.no_data = NoData::Null;
        }
    }

    /// Gives a CloudEvent the attribute `keys` if its sender has chosen the key of its message.
    pub fn show_key(&mut self) {
        if let Some(Key::Hidden(Some(key))) = self.record.as_ref().map(|record| &record.key)
            && self.attribute(KEYS).is_none()
        {
            let key = key.clone();
            self.extensions.push((KEYS.to_owned(), key_attribute(&key).into_owned()));
            self.record_mut().key = Key::Shown(key);
        }
    }

    /// Drops the headers of the source record that have this name and that the event does not show. A step that
    /// changes or removes a name calls this, so that no earlier value reaches a target.
    pub fn forget_header(&mut self, name: &str) {
        let Some(record) = self.record.as_deref() else { return };
        let mut rest = match name {
            "specversion" | "id" | "source" | "type" | KEYS | TAGS => None,
            KAFKA_HEADERS => Some(SourceRecord { other_headers: None, ..record.clone() }),
            _ => record.without_header(name),
        };

        // The list of the other headers can have an attribute under the name of its binding.
        if record.other_headers.is_some()
            && !matches!(name, "specversion" | "id" | "source" | "type")
        {
            for prefix in [PREFIX, KAFKA_PREFIX] {
                let current = rest.as_ref().unwrap_or(record);
                rest = current.without_header(&[prefix, name].concat()).or(rest);
            }
        }
        if let Some(rest) = rest {
            self.record = Some(Arc::new(rest));
        }
    }

    /// Makes `value` the whole body of the event's message. The message then omits a list of resources that is too long.
    pub fn set_value(&mut self, value: Bytes) {
        if self.has_long_resources() {
            self.unset(RESOURCES);
        }
        self.data = Some(value.into());
        self.record_mut().document = None;
    }

    /// Whether the event stands for the deletion of its key: it has a key, and a null value. An empty value deletes nothing.
    pub fn is_deletion(&self) -> bool {
        if self.data.is_some() || self.no_data() == NoData::Empty {
            return false;
        }
        let is_tombstone = || self.attribute(KAFKA_TOMBSTONE) == Some("true");
        (self.attribute(KEYS).is_some() || is_tombstone()) && self.key().is_some()
    }

    /// The deletion of this event's key, with the event's attributes. It is `None` without a key.
    pub fn to_deletion(&self) -> Option<Self> {
        let mut deletion =
            Self { data: None, datacontenttype: None, dataschema: None, ..self.clone() };
        let record = deletion.record_mut();
        record.document = None;
        record.no_data = NoData::Null;

        deletion.show_key();
        deletion.is_deletion().then_some(deletion)
    }

    /// Whether the event was read from a Kafka record.
    pub fn is_of_kafka(&self) -> bool {
        self.record.as_ref().is_some_and(|record| record.is_kafka)
    }

    /// The timestamp of the record, or the born time of the message, from which the event was read.
    pub fn born_ms(&self) -> Option<i64> {
        self.record.as_ref()?.time_ms
    }

    /// Whether the event stands for a plain message.
    fn is_plain(&self) -> bool {
        self.kind == PLAIN
    }

    fn has_long_resources(&self) -> bool {
        !self.is_plain()
            && self.attribute(RESOURCES).is_some_and(|it| it.len() > RESOURCES_PROPERTY_BYTES_MAX)
    }

    fn no_data(&self) -> NoData {
        self.record.as_ref().map_or(NoData::Placeholder, |record| record.no_data)
    }

    fn record_mut(&mut self) -> &mut SourceRecord {
        Arc::make_mut(self.record.get_or_insert_default())
    }

    /// The value of the attribute or the property that stands for a header.
    fn shown(&self, header: &str) -> Option<Cow<'_, str>> {
        if let Some((_, value)) = self.others.iter().find(|(name, _)| name == header) {
            return Some(value.as_str().into());
        }
        let attribute = match header {
            property::TAGS => return Some(self.tag()).filter(|tag| !tag.is_empty()),
            CONTENT_TYPE | KAFKA_CONTENT_TYPE => "datacontenttype",
            "specversion" | "id" | "source" | "type" | KEYS | TAGS => return None,
            _ => header
                .strip_prefix(PREFIX)
                .or_else(|| header.strip_prefix(KAFKA_PREFIX))
                .unwrap_or(header),
        };
        self.attribute(attribute).map(Cow::Borrowed)
    }
}

/// The value of the attribute `keys` for a key.
fn key_attribute(key: &[u8]) -> Cow<'_, str> {
    let text = records::key_text(key);
    if text.len() > ATTRIBUTE_BYTES_MAX { records::hashed_key(key).into() } else { text }
}

/// Whether brokers, clients or this bridge give a property a meaning.
fn is_private(name: &str) -> bool {
    !name.starts_with(|first: char| first.is_ascii_lowercase())
        && (properties::is_reserved(name)
            || PRIVATE.contains(&name)
            || PRIVATE_PREFIXES.iter().any(|prefix| name.starts_with(prefix)))
}

fn is_structured(content_type: Option<&str>) -> bool {
    content_type.is_some_and(|text| text.starts_with(http::STRUCTURED))
}
