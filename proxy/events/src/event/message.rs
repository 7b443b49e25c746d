//! Events as RocketMQ messages: the attributes are properties `CE_…`, the data is the body. So any client can
//! put and take them, and tag filters, SQL92 filters, keys and traces work on events.

use std::borrow::Cow;

use bytes::Bytes;
use protocol::properties::{self, name as property};

use super::{DataForm, Event, EventError, RESOURCES, TRACEPARENT, TRACESTATE, http, legacy, wrong};

const PREFIX: &str = "CE_";
const CONTENT_TYPE: &str = "CE_contenttype";
/// The type of a message that nobody sent as an event.
pub const PLAIN: &str = "rocketmq.message";
/// Beginnings of names that brokers, clients and this bridge use among themselves.
const PRIVATE_PREFIXES: [&str; 3] = ["__", "_SYS_", "EB_"];
/// More of them, which users may set: they are for the message as it was sent, and for none that follows from it.
const PRIVATE: &[&str] = &[
    property::CHECK_IMMUNITY_TIME_IN_SECONDS,
    property::EXPECTED_KEY_OFFSET,
    property::FORWARD_QUEUE_ID,
    property::INNER_BASE,
    property::INNER_MULTI_DISPATCH,
    property::INNER_NUM,
    "MIRROR_STORED",
    property::ORIGIN_GROUP,
    property::REDIRECT,
    property::TIMER_ENGINE_TYPE,
    property::TIMER_ROLL_LABEL,
    property::TRACE_CONTEXT,
    property::TRANSACTION_CHECK_TIMES,
    property::TRANS_OFFSET,
];
/// Begins the name of a header from another system that would otherwise become a system property or an attribute.
const RENAMED: &str = "ORIGINAL_";
/// The body of an event without data: RocketMQ has no messages without a body.
const NO_DATA: &[u8] = &[0];
/// The room for the properties of most events, including those that a target adds.
const USUAL_PROPERTIES_BYTES: usize = 448;
/// Marks an event whose data could be misread: it is [`NO_DATA`], or an event itself.
const HAS_DATA: &str = "EB_HAS_DATA";
/// A longer list of resources does not become a property, because all properties together have 32 KiB.
const RESOURCES_PROPERTY_BYTES_MAX: usize = 16 * 1024;
const TRACEPARENT_BYTES: usize = 55;
/// The extension by which events are kept in order.
pub const PARTITION_KEY: &str = "partitionkey";
/// Extensions that other writers put into properties without the prefix.
const BARE: &[&str] =
    &[PARTITION_KEY, TRACEPARENT, TRACESTATE, "eventbusname", "sequence", "sequencetype"];

impl Event {
    /// The properties of a message that carries the event, in their stored form, and its body.
    pub fn to_message(&self) -> (Vec<u8>, Bytes) {
        if self.has_long_resources() && self.fits_json_form() {
            let mut stored = self.stored_properties(&[RESOURCES, "datacontenttype"]);
            properties::append(&mut stored, CONTENT_TYPE, http::STRUCTURED.as_bytes());
            return (stored, self.to_json().into());
        }
        self.with_data(self.stored_properties(&[]))
    }

    /// The properties of a message whose body is not the event's data. They omit a list of resources that is too long.
    pub fn properties_for_other_body(&self) -> Vec<u8> {
        let omitted: &[&str] = if self.has_long_resources() { &[RESOURCES] } else { &[] };
        self.with_data(self.stored_properties(omitted)).0
    }

    fn has_long_resources(&self) -> bool {
        !self.is_plain()
            && self.attribute(RESOURCES).is_some_and(|it| it.len() > RESOURCES_PROPERTY_BYTES_MAX)
    }

    /// Whether the event's JSON can be read again. It nests the data one level deeper.
    fn fits_json_form(&self) -> bool {
        !matches!(self.stored_form(), DataForm::Json(text) if !json::is_embeddable(text, 1))
    }

    /// The properties for all attributes except the `omitted` ones.
    fn stored_properties(&self, omitted: &[&str]) -> Vec<u8> {
        let mut stored = Vec::with_capacity(USUAL_PROPERTIES_BYTES);
        // Stock has no empty values: a pair without one is passed over when it is read.
        let is_stored = |(name, value): &(&str, &str)| !value.is_empty() && !omitted.contains(name);
        for (name, value) in self.attributes().filter(is_stored) {
            if name == "datacontenttype" {
                properties::append(&mut stored, CONTENT_TYPE, value.as_bytes());
            } else if self.is_plain() && is_users(name) {
                // Whoever gets the message finds what its producer set.
                properties::append(&mut stored, name, value.as_bytes());
            } else {
                let (name_end, value_end) = (&[properties::NAME_END], &[properties::VALUE_END]);
                for part in
                    [PREFIX.as_bytes(), name.as_bytes(), name_end, value.as_bytes(), value_end]
                {
                    stored.extend_from_slice(part);
                }
            }
        }
        // Brokers and instrumented consumers look for the trace context under its own name.
        if let Some(parent) = self.attribute(TRACEPARENT).filter(|it| it.len() == TRACEPARENT_BYTES)
            && !self.is_plain()
        {
            properties::append(&mut stored, TRACEPARENT, parent.as_bytes());
        }
        for (name, value) in &self.others {
            let prefix = if is_private(name) || name.starts_with(PREFIX) { RENAMED } else { "" };
            let name = [prefix, &without_separators(name)].concat();
            properties::append(&mut stored, &name, without_separators(value).as_bytes());
        }
        let keys = match (&self.subject, self.attribute("keys")) {
            (_, Some(keys)) if self.is_plain() => keys.to_owned(),
            (Some(subject), _) => format!("{} {subject}", self.id),
            (None, _) => self.id.clone(),
        };
        properties::append(&mut stored, property::KEYS, keys.as_bytes());
        if !self.tag().is_empty() {
            properties::append(&mut stored, property::TAGS, self.tag().as_bytes());
        }
        if let Some(key) = self.attribute(PARTITION_KEY).filter(|key| !key.is_empty()) {
            properties::append(&mut stored, property::SHARDING_KEY, key.as_bytes());
        }
        stored
    }

    /// Completes a message whose body is the data.
    fn with_data(&self, mut stored: Vec<u8>) -> (Vec<u8>, Bytes) {
        let data =
            self.data.as_ref().map(|data| data.bytes().clone()).filter(|data| !data.is_empty());
        if data.as_deref() == Some(NO_DATA) || is_structured(self.datacontenttype.as_deref()) {
            properties::append(&mut stored, HAS_DATA, if data.is_some() { b"1" } else { b"0" });
        }
        (stored, data.unwrap_or_else(|| Bytes::from_static(NO_DATA)))
    }

    /// Reads the event that a message carries. `topic` is for messages that nobody meant as events: they are
    /// events of the type `rocketmq.message` with their body as the data.
    pub fn from_message(topic: &str, stored: &[u8], body: Bytes) -> Result<Self, EventError> {
        let content_type = properties::get_str(stored, CONTENT_TYPE)
            .or_else(|| properties::get_str(stored, "CE_datacontenttype"));
        if is_structured(content_type) && !properties::contains(stored, HAS_DATA) {
            return Self::from_json(&body);
        }
        if !properties::pairs(stored).any(|(name, _)| name.starts_with(PREFIX.as_bytes())) {
            return Self::from_plain(topic, stored, body);
        }
        let mut event = Self::default();
        let is_plain = properties::get_str(stored, "CE_type") == Some(PLAIN);
        for (name, value) in properties::pairs(stored) {
            let Ok(name) = std::str::from_utf8(name) else { continue };
            let name = match name.strip_prefix(PREFIX) {
                Some("contenttype") => "datacontenttype",
                Some(attribute) => attribute,
                None if BARE.contains(&name) && event.attribute(name).is_none() => name,
                None => {
                    if is_plain {
                        event.keep(name, value);
                    }
                    continue;
                }
            };
            let value = std::str::from_utf8(value).map_err(|_| wrong(name, "is not UTF-8"))?;
            event.set(name, value)?;
        }
        event.check()?;
        let has_data = *body != *NO_DATA || properties::get_str(stored, HAS_DATA) == Some("1");
        event.data = (has_data && !body.is_empty()).then(|| body.into());
        if properties::get_str(stored, "CE_specversion") == Some(legacy::VERSION) {
            event.upgrade_binary()?;
        }
        Ok(event)
    }

    /// Every property by which an SQL92 expression may ask: those of the message that carries the event, and each
    /// attribute by its own name.
    pub fn properties(&self) -> Vec<u8> {
        let (mut stored, _) = self.with_data(self.stored_properties(&[]));
        for (name, value) in self.attributes().filter(|(_, value)| !value.is_empty()) {
            if properties::get(&stored, name).is_none() {
                properties::append(&mut stored, name, value.as_bytes());
            }
        }
        stored
    }

    /// Whether nobody sent this as an event.
    fn is_plain(&self) -> bool {
        self.kind == PLAIN
    }

    /// The type, or its hash where it could not be asked for as a tag; of a plain message its own tag.
    pub fn tag(&self) -> Cow<'_, str> {
        if self.is_plain() {
            return self.attribute("tags").unwrap_or_default().into();
        }
        if !self.kind.contains("||") && !self.kind.contains(char::is_whitespace) {
            return Cow::Borrowed(&self.kind);
        }
        // FNV-1a: short, and the same in every release and language.
        let hash = self.kind.bytes().fold(0xcbf2_9ce4_8422_2325, |hash: u64, byte| {
            (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3)
        });
        format!("{hash:016x}").into()
    }

    fn from_plain(topic: &str, stored: &[u8], body: Bytes) -> Result<Self, EventError> {
        let id = properties::get_str(stored, property::UNIQ_KEY);
        let mut event =
            Self::new(id.ok_or(EventError::Missing("id"))?, format!("/topics/{topic}"), PLAIN);
        for (name, extension) in [
            (property::TAGS, "tags"),
            (property::KEYS, "keys"),
            (property::SHARDING_KEY, PARTITION_KEY),
        ] {
            if let Some(value) = properties::get_str(stored, name) {
                event.set(extension, value)?;
            }
        }
        for (name, value) in properties::pairs(stored) {
            if let Ok(name) = std::str::from_utf8(name) {
                event.keep(name, value);
            }
        }
        event.data = (!body.is_empty()).then(|| body.into());
        Ok(event)
    }

    /// A user's property of a plain message is an extension where its name can be one.
    fn keep(&mut self, name: &str, value: &[u8]) {
        let Ok(value) = std::str::from_utf8(value) else { return };
        if !is_private(name) && self.attribute(name).is_none() && self.set(name, value).is_err() {
            self.others.push((name.to_owned(), value.to_owned()));
        }
    }
}

/// Whether brokers, clients or this bridge give a property a meaning.
fn is_private(name: &str) -> bool {
    properties::is_reserved(name)
        || PRIVATE.contains(&name)
        || PRIVATE_PREFIXES.iter().any(|prefix| name.starts_with(prefix))
}

/// Percent-encodes the two characters that separate the properties of a stored message.
fn without_separators(text: &str) -> Cow<'_, str> {
    if !text.contains(['\u{1}', '\u{2}']) {
        return text.into();
    }
    text.replace('\u{1}', "%01").replace('\u{2}', "%02").into()
}

fn is_structured(content_type: Option<&str>) -> bool {
    content_type.is_some_and(|text| text.starts_with(http::STRUCTURED))
}

/// Whether an attribute of a plain message is a property that its producer set.
fn is_users(name: &str) -> bool {
    const CORE: &[&str] = &["specversion", "id", "source", "type", "subject", "time", "dataschema"];
    !CORE.contains(&name)
        && !["tags", "keys", PARTITION_KEY].contains(&name)
        && !name.starts_with("eb")
}
