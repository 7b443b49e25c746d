//! Reads the event that a message carries.

use std::sync::Arc;

use bytes::Bytes;
use protocol::kafka::records::{self, Body};
use protocol::kafka::{self, is_plain_tombstone, is_tombstone};
use protocol::properties::{self, name as property};
use protocol::record::Record;

use super::{
    CONTENT_TYPE, HAS_DATA, HIDDEN_PREFIX, KAFKA_CONTENT_TYPE, KEYS, NO_DATA, OWN_PREFIX,
    PARTITION_KEY, PLAIN, PREFIX, SOURCE_BORN_MS, TAGS, is_private, is_structured, key_attribute,
};
use crate::event::record::{Key, NoData, SourceRecord};
use crate::event::{Event, EventError, TRACEPARENT, TRACESTATE, legacy, wrong};

/// Extensions that other writers put into properties without the prefix.
const BARE: &[&str] =
    &[PARTITION_KEY, TRACEPARENT, TRACESTATE, "eventbusname", "sequence", "sequencetype"];

/// Limit (Events): `CE_` attributes that are read from the header list of a Kafka record. The list
/// has the headers that no property can hold. Further headers are kept, but do not become
/// attributes.
const LISTED_ATTRIBUTES_MAX: usize = 1000;

/// A message, and the properties that decide how it is read.
#[derive(Default)]
struct Message<'a> {
    properties: &'a [u8],
    /// The decompressed body without its trailer.
    value: Bytes,
    is_null: bool,
    long_key: Option<&'a [u8]>,
    other_headers: Option<&'a [u8]>,
    born_ms: Option<i64>,
    /// The mark of a Kafka record.
    mark: Option<&'a [u8]>,
    id: Option<&'a str>,
    keys: Option<&'a str>,
    tag: Option<&'a str>,
    group: Option<&'a str>,
    kind: Option<&'a str>,
    content_type: Option<&'a str>,
    kafka_content_type: Option<&'a str>,
    has_data: Option<&'a str>,
    /// Whether a property is one of the attributes that every event has.
    claims_event: bool,
    has_hidden_attributes: bool,
    /// Whether there is a tag, or a property that is not reserved. Other properties become neither extensions nor headers.
    has_headers: bool,
    /// The id in the copy of a Kafka record that is not an event.
    hidden_id: Option<&'a str>,
}

impl Event {
    /// Reads the event in a stored message. `value` is its body without the trailer, and decompressed.
    ///
    /// A plain message becomes an event of the type `rocketmq.message`, with its body as the data and `topic` in its
    /// source.
    pub fn from_record(topic: &str, record: &Record<'_>, value: Bytes) -> Result<Self, EventError> {
        let mut message = Message::new(record.properties, record.body).0;
        message.value = value;
        message.is_null = is_tombstone(record.body, record.properties);
        message.born_ms.get_or_insert(record.born_timestamp);
        message.event(topic)
    }

    /// Like [`Self::from_record`], for a result of [`Self::to_message`], or for a body that is not compressed.
    pub fn from_message(topic: &str, stored: &[u8], body: Bytes) -> Result<Self, EventError> {
        let (mut message, value) = Message::new(stored, &body);
        if records::send_flags(stored, value) == 0 {
            message.value = body.slice_ref(value);
        }
        message.is_null = is_plain_tombstone(&message.value, stored);
        message.event(topic)
    }

    /// Remembers the record of another Kafka cluster, from which the Kafka connector has made this event.
    pub fn remember(&mut self, record: records::Record) {
        let no_data = if record.value.is_some() { NoData::Empty } else { NoData::Null };
        let time_ms = Some(record.time_ms);
        let mut source = SourceRecord {
            time_ms,
            is_kafka: true,
            key: Key::Attribute,
            no_data,
            ..Default::default()
        };

        if !record.headers.is_empty() {
            let mut stored = Vec::new();
            let headers = records::Record { headers: record.headers, ..Default::default() };
            let body = records::to_message(headers, false, &mut stored).body;
            Message::new(&stored, &body).0.add_headers(self, &mut source);
        }
        self.record = Some(Arc::new(source));
    }

    /// A user's property of a plain message is an extension where its name can be one.
    fn keep(&mut self, name: &str, value: &[u8]) {
        let Ok(value) = std::str::from_utf8(value) else { return };
        let is_free = !matches!(name, KEYS | TAGS) && !is_private(name);
        if is_free && self.attribute(name).is_none() && self.set(name, value).is_err() {
            self.others.push((name.to_owned(), value.to_owned()));
        }
    }
}

impl<'a> Message<'a> {
    /// Also returns the body without its trailer.
    fn new(stored: &'a [u8], body: &'a [u8]) -> (Self, &'a [u8]) {
        let mut message = Self { properties: stored, ..Self::default() };
        for (name, value) in named(stored) {
            let text = || std::str::from_utf8(value).ok();
            match name {
                kafka::PROPERTY => message.mark = Some(value),
                kafka::HEADERS_PROPERTY => message.other_headers = Some(value),
                property::UNIQ_KEY => message.id = text(),
                property::KEYS => message.keys = text(),
                property::TAGS => message.tag = text(),
                property::SHARDING_KEY => message.group = text(),
                property::BORN_TIMESTAMP | SOURCE_BORN_MS => {
                    message.born_ms = text().and_then(|ms| ms.parse().ok())
                }
                CONTENT_TYPE => message.content_type = text(),
                "CE_datacontenttype" => message.content_type = message.content_type.or_else(text),
                KAFKA_CONTENT_TYPE => message.kafka_content_type = text(),
                HAS_DATA => message.has_data = text(),
                "CE_type" => message.kind = text(),
                "KAFKA_CE_id" => message.hidden_id = text(),
                _ => {}
            }
            message.claims_event |=
                matches!(name, "CE_id" | "CE_source" | "CE_type" | "CE_specversion");
            message.has_hidden_attributes |= name.starts_with(HIDDEN_PREFIX);
            message.has_headers =
                message.has_headers || name == property::TAGS || !properties::is_reserved(name);
        }

        let Body { value, long_key, long_headers } = Body::with_mark(message.mark, body);
        message.long_key = long_key;
        message.other_headers = long_headers.or(message.other_headers);
        message.born_ms = message.mark.and_then(records::marked_time_ms).or(message.born_ms);
        (message, value)
    }

    fn event(&self, topic: &str) -> Result<Event, EventError> {
        let is_kafka = self.mark.is_some();
        let (mut event, key) = match self.cloud_event() {
            Some(Ok(mut event)) => {
                let key = self.key_of_cloud_event(&mut event);
                (event, key)
            }
            // The headers of a Kafka record can have any name, and a deletion must not be lost.
            Some(Err(error)) if !is_kafka && !self.is_null => return Err(error),
            _ => self.plain(topic)?,
        };
        if self.has_hidden_attributes {
            for (name, value) in named(self.properties) {
                let attribute =
                    name.strip_prefix(HIDDEN_PREFIX).zip(std::str::from_utf8(value).ok());
                attribute.map_or(Ok(()), |(name, value)| event.set(name, value))?;
            }
        }

        let is_document =
            is_structured(self.content_type) || is_structured(self.kafka_content_type);
        let is_document = is_kafka && is_document && self.has_data.is_none() && !event.is_plain();
        let may_be_null = self.is_null || is_kafka && self.has_data != Some("0");
        let mut record = SourceRecord {
            time_ms: self.born_ms,
            is_kafka,
            key,
            is_keyed_by_group: !is_kafka && self.group.is_some(),
            no_data: if may_be_null { NoData::Null } else { NoData::Placeholder },
            document: is_document.then(|| self.value.clone()),
            ..SourceRecord::default()
        };
        self.add_headers(&event, &mut record);

        event.record = Some(Arc::new(record));
        if self.is_null {
            event.show_key();
        }
        Ok(event)
    }

    /// Returns `None` for a plain message.
    fn cloud_event(&self) -> Option<Result<Event, EventError>> {
        if self.hidden_id.is_some() {
            return None;
        }
        if is_structured(self.content_type) && self.has_data.is_none() {
            return Some(Event::from_json(&self.value));
        }
        self.claims_event.then(|| self.binary_event())
    }

    fn binary_event(&self) -> Result<Event, EventError> {
        let mut event = Event::default();
        let is_plain = self.kind == Some(PLAIN);
        for (property, value) in named(self.properties) {
            let name = match property.strip_prefix(PREFIX) {
                Some("contenttype") => "datacontenttype",
                Some(attribute) => attribute,
                None if BARE.contains(&property) && event.attribute(property).is_none() => property,
                None => continue,
            };
            let text = std::str::from_utf8(value).map_err(|_| wrong(name, "is not UTF-8"))?;
            match event.set(name, text) {
                Err(_) if is_plain => event.keep(property, value),
                outcome => outcome?,
            }
        }
        self.add_listed_attributes(&mut event);
        if is_plain {
            let is_users = |name: &str| !name.starts_with(PREFIX) && self.is_visible(name);
            for (name, value) in named(self.properties).filter(|(name, _)| is_users(name)) {
                event.keep(name, value);
            }
        }
        event.check()?;

        let is_placeholder = *self.value == *NO_DATA
            && self.has_data.map_or_else(|| self.mark.is_none(), |has_data| has_data != "1");
        event.data = (!self.is_null && !is_placeholder).then(|| self.value.clone().into());
        if properties::get_str(self.properties, "CE_specversion") == Some(legacy::VERSION) {
            event.upgrade_binary()?;
        }
        Ok(event)
    }

    /// In a Kafka record, a header that no property can hold, such as one with outer blanks, is in a list instead.
    fn add_listed_attributes(&self, event: &mut Event) {
        let Some(list) = self.other_headers.filter(|_| self.mark.is_some()) else { return };
        let shared = named(self.properties).filter(|(name, _)| records::is_shared(name));
        let shared = Vec::from_iter(
            shared.map(|(name, value)| (name.as_bytes().into(), Some(value.into()))),
        );
        let headers = records::merge_headers(&shared, list).unwrap_or_default();

        let attributes = headers.iter().filter_map(|(name, value)| {
            let name = str::from_utf8(name).ok()?.strip_prefix(PREFIX)?;
            Some((name, str::from_utf8(value.as_deref()?).ok().filter(|text| !text.is_empty())?))
        });

        // The extensions keep the order of their headers. A header that is no valid attribute stays in the list.
        let mut place = 0;
        for (name, value) in attributes.take(LISTED_ATTRIBUTES_MAX) {
            let is_new = event.attribute(name).is_none() && event.set(name, value).is_ok();
            let Some(index) = event.extensions.iter().position(|(known, _)| known == name) else {
                continue;
            };

            if is_new {
                event.extensions[place..].rotate_right(1);
                place += 1;
            } else {
                place = place.max(index + 1);
            }
        }
    }

    fn key_of_cloud_event(&self, event: &mut Event) -> Key {
        let Some(key) = self.key() else { return Key::Attribute };
        let after_id = self.keys.and_then(|keys| keys.strip_prefix(event.id.as_str()));
        let subject = after_id.and_then(|rest| rest.strip_prefix(' '));
        let is_generated =
            after_id == Some("") || subject.is_some() && subject == event.subject.as_deref();
        if is_generated && !self.is_null && self.mark.is_none() && !event.is_plain() {
            return Key::Generated;
        }
        if event.key().as_deref() == Some(&key[..]) {
            return Key::Attribute;
        }

        // The attribute can name another key than the message has. The message's key counts.
        if let Some((_, shown)) = event.extensions.iter_mut().find(|(name, _)| name == KEYS) {
            *shown = key_attribute(&key).into_owned();
            return Key::Shown(key);
        }
        Key::Hidden(Some(key))
    }

    fn key(&self) -> Option<Bytes> {
        let short = || self.keys.map(|text| records::key_bytes(text.as_bytes()).into_owned());
        self.long_key.map(<[u8]>::to_vec).or_else(short).map(Bytes::from)
    }

    fn plain(&self, topic: &str) -> Result<(Event, Key), EventError> {
        let id = self.hidden_id.or(self.id).ok_or(EventError::Missing("id"))?;
        let mut event = Event::new(id, ["/topics/", topic].concat(), PLAIN);

        // A tag that no attribute can hold is kept like other headers.
        if let Some(tag) = self.tag {
            _ = event.set(TAGS, tag);
        }
        let is_shown =
            self.long_key.is_none() && self.keys.is_none_or(|keys| event.set(KEYS, keys).is_ok());
        let long_key = if is_shown { None } else { self.key() };
        if let Some(key) = &long_key {
            event.set(KEYS, &key_attribute(key))?;
        }
        if let Some(group) = self.group
            && event.set(PARTITION_KEY, group).is_err()
        {
            event.set(PARTITION_KEY, &key_attribute(group.as_bytes()))?;
        }

        for (name, value) in self.possible_headers().filter(|(name, _)| self.is_visible(name)) {
            event.keep(name, value);
        }
        event.data = (!self.is_null).then(|| self.value.clone().into());
        Ok((event, long_key.map_or(Key::Attribute, Key::Shown)))
    }

    /// All properties, or none if they are known to be only those of brokers and clients.
    fn possible_headers(&self) -> impl Iterator<Item = (&'a str, &'a [u8])> + use<'a> {
        named(if self.has_headers { self.properties } else { &[] })
    }

    /// The event of a Kafka record shows no property that is not one of its headers.
    fn is_visible(&self, name: &str) -> bool {
        self.mark.is_none() || records::is_shared(name)
    }

    fn add_headers(&self, event: &Event, record: &mut SourceRecord) {
        // The attributes of RocketMQ's events are always written in their usual form.
        let is_rewritten =
            |name: &str| !event.is_plain() && (name.starts_with(PREFIX) || name == property::TAGS);
        let is_kept = |name: &str| match self.mark {
            Some(_) => !name.starts_with(OWN_PREFIX),
            None => !is_rewritten(name) && (name == property::TAGS || !is_private(name)),
        };

        for (name, value) in self.possible_headers() {
            if is_kept(name)
                && records::is_shared(name)
                && let Ok(value) = std::str::from_utf8(value)
            {
                let is_shown = event.shown(name).as_deref() == Some(value);
                record.push_header(name, (!is_shown).then_some(value));
            }
        }
        if self.mark.is_some() {
            record.other_headers = self.other_headers.map(Bytes::copy_from_slice);
        }
    }
}

/// The properties whose names are text.
fn named(stored: &[u8]) -> impl Iterator<Item = (&str, &[u8])> {
    let pairs = properties::pairs(stored);
    pairs.filter_map(|(name, value)| Some((std::str::from_utf8(name).ok()?, value)))
}
