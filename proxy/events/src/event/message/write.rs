//! Writes an event as a message, or as a Kafka record.

use std::borrow::Cow;

use bytes::Bytes;
use protocol::kafka::records;
use protocol::properties::{self, NAME_END, VALUE_END, name as property};

use super::{
    CONTENT_TYPE, HAS_DATA, HIDDEN_PREFIX, HOPS, KAFKA_CONTENT_TYPE, KAFKA_OFFSET, KAFKA_PREFIX,
    KEYS, NO_DATA, PARTITION_KEY, PREFIX, TAGS, is_private, is_structured,
};
use crate::event::record::{Key, NoData};
use crate::event::{DataForm, Event, RESOURCES, TRACEPARENT, http};

/// Begins the name of a header from another system that would otherwise become a system property or an attribute.
const RENAMED: &str = "ORIGINAL_";
/// The room for the properties of most events, including those that a target adds.
const USUAL_PROPERTIES_BYTES: usize = 448;
const TRACEPARENT_BYTES: usize = 55;
/// A longer key is stored like that of a Kafka record, because all properties together have 32 KiB.
const KEYS_BYTES_MAX: usize = 16 * 1024;

/// The parts of a message that a target replaces. An empty text removes a part.
#[derive(Debug, Default)]
pub struct Changes<'a> {
    pub group: Option<&'a str>,
    pub headers: Vec<(&'a str, &'a str)>,
}

/// Where the attributes of an event are written.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Binding {
    /// In the properties `CE_…`, with the type as the tag.
    Usual,
    /// In the headers with this prefix, which the Kafka record had.
    Headers(&'static str),
    /// In properties that are not headers, because the Kafka record was not an event.
    Hidden,
    /// In the value, where the Kafka record had them.
    Document,
}

/// The headers of a message that is being written.
struct Headers<'a> {
    all: Vec<records::Header<Cow<'a, [u8]>>>,
    /// The number of headers at the start of `all` that the source record had.
    inherited: usize,
}

impl Event {
    /// The properties of a message that carries the event, in their stored form, and its body. It must be stored with
    /// [`records::send_flags`].
    pub fn to_message(&self) -> (Vec<u8>, Bytes) {
        self.to_changed_message(&Changes::default())
    }

    pub fn to_changed_message(&self, changes: &Changes<'_>) -> (Vec<u8>, Bytes) {
        let is_json = self.has_long_resources() && self.fits_json_form();
        self.write(changes, is_json && self.binding() != Binding::Document)
    }

    /// Every property by which an SQL92 expression may ask: those of the message that carries the event, and each
    /// attribute by its own name.
    pub fn properties(&self) -> Vec<u8> {
        let (mut stored, _) = self.write(&Changes::default(), false);
        let is_usual = self.binding() == Binding::Usual;

        for (name, value) in self.attributes().filter(|(_, value)| !value.is_empty()) {
            if !is_usual {
                properties::append(&mut stored, &header_name(PREFIX, name), value.as_bytes());
            }
            if properties::get(&stored, name) != Some(value.as_bytes()) {
                properties::set(&mut stored, name, value.as_bytes());
            }
        }
        stored
    }

    /// The event of a Kafka record as a record again. The time is -1 if it is unknown.
    pub fn to_record(&self) -> records::Record {
        records::Record {
            offset: 0,
            time_ms: self.time_ms().unwrap_or(-1),
            key: self.key().map(|key| key.into_owned().into()),
            value: self.value(),
            headers: self.headers(&[], &mut Vec::new()).into_owned(),
        }
    }

    /// With `is_json`, the body is the whole event.
    fn write(&self, changes: &Changes<'_>, is_json: bool) -> (Vec<u8>, Bytes) {
        let mut stored = Vec::with_capacity(USUAL_PROPERTIES_BYTES);
        let omitted: &[&str] = if is_json { &[RESOURCES, "datacontenttype"] } else { &[] };
        let mut headers = self.headers(omitted, &mut stored);
        if is_json {
            headers.replace(CONTENT_TYPE, http::STRUCTURED);
        }
        for (name, value) in &changes.headers {
            headers.replace(name, value);
            if *name == property::TAGS && self.is_plain() && headers.contains("CE_tags") {
                headers.replace("CE_tags", value);
            }
        }

        let group = changes
            .group
            .or_else(|| self.attribute(PARTITION_KEY))
            .filter(|group| !group.is_empty());
        if let Some(group) = group {
            properties::append(&mut stored, property::SHARDING_KEY, group.as_bytes());
        }
        let value = if is_json { Some(self.to_json().into()) } else { self.value() };
        let mut record = records::Record { value, ..records::Record::default() };

        let mut is_marked = self.is_of_kafka();
        if is_marked {
            record.key = self.key().map(|key| key.into_owned().into());
            record.headers = headers.into_owned();
        } else {
            headers.append_to(&mut stored);
            is_marked = self.write_keys(group, &mut stored, &mut record)
                || record.value.as_ref().is_none_or(Bytes::is_empty);
            if is_marked && !is_json && !self.is_plain() {
                self.write_kafka_binding(&mut stored);
            }
        }

        // One zero byte is data in a Kafka record, and no data in another message.
        let has_data = self.has_value();
        let is_data = !is_json && self.binding() != Binding::Document;
        let is_misread = record.value.as_deref() == Some(NO_DATA) && has_data != is_marked;
        if is_data && (is_misread || is_structured(self.datacontenttype.as_deref())) {
            properties::append(&mut stored, HAS_DATA, if has_data { b"1" } else { b"0" });
        }

        if is_marked {
            let body = records::to_sent_message(record, self.time_ms(), &mut stored);
            return (stored, body);
        }
        if let Some(born_ms) = self.time_ms().filter(|born_ms| *born_ms > 0) {
            properties::append(
                &mut stored,
                property::BORN_TIMESTAMP,
                born_ms.to_string().as_bytes(),
            );
        }
        (stored, record.value.unwrap_or_default())
    }

    /// Writes the key of an event that was no Kafka record. Returns whether Kafka's consumers get that key only if the
    /// message has the form of a Kafka record.
    fn write_keys(
        &self,
        group: Option<&str>,
        stored: &mut Vec<u8>,
        record: &mut records::Record,
    ) -> bool {
        let source = self.record.as_deref();
        let Some(key) = self.key() else {
            let is_generated = source.is_none_or(|source| source.key == Key::Generated);
            if is_generated && !self.is_plain() {
                let subject = self.subject.as_ref().map(|subject| format!("{} {subject}", self.id));
                let keys = subject.as_ref().unwrap_or(&self.id);
                properties::append(stored, property::KEYS, keys.as_bytes());
            }
            return false;
        };

        let is_text = |text: &str| {
            (1..=KEYS_BYTES_MAX).contains(&text.len()) && !text.contains(char::is_control)
        };
        if !std::str::from_utf8(&key).is_ok_and(is_text) || records::key_bytes(&key) != key {
            record.key = Some(key.into_owned().into());
            return true;
        }

        properties::append(stored, property::KEYS, &key);
        group.is_some_and(|group| *group.as_bytes() != *key)
            && !source.is_some_and(|source| source.is_keyed_by_group)
    }

    /// A proxy derives these headers for Kafka's consumers, but not for a message in the form of a Kafka record.
    fn write_kafka_binding(&self, stored: &mut Vec<u8>) {
        for (name, value) in
            self.attributes().filter(|(name, _)| !matches!(*name, KEYS | RESOURCES))
        {
            let name = header_name(KAFKA_PREFIX, name);
            if !value.is_empty() && !properties::contains(stored, &name) {
                properties::append(stored, &name, value.as_bytes());
            }
        }
    }

    /// `None` is a null value.
    fn value(&self) -> Option<Bytes> {
        if let Some(document) = self.record.as_ref().and_then(|record| record.document.as_ref()) {
            return Some(self.document(document));
        }
        match (&self.data, self.no_data()) {
            (Some(data), _) if self.has_value() => Some(data.bytes().clone()),
            (None, NoData::Empty) => Some(Bytes::new()),
            (None, NoData::Null) => None,
            _ if self.is_deletion() => None,
            _ => Some(Bytes::from_static(NO_DATA)),
        }
    }

    /// Empty data counts as a value only in a record. A CloudEvent with empty data has none.
    fn has_value(&self) -> bool {
        let is_record = || self.record.is_some() || self.attribute(KEYS).is_some();
        self.data.as_ref().is_some_and(|data| !data.is_empty() || is_record())
    }

    /// The JSON of the event. It is the original text if no step has changed the event.
    fn document(&self, original: &Bytes) -> Bytes {
        let before = Self::from_json(original).unwrap_or_default();
        let mut event = self.clone();
        let is_added = |name: &str, value: &str| {
            (matches!(name, HOPS | KEYS) || self.is_taken_from_record(name, value))
                && before.attribute(name).is_none()
        };
        event.extensions.retain(|(name, value)| !is_added(name, value));
        event.others.clear();

        if event == before { original.clone() } else { event.to_json().into() }
    }

    /// The attribute `time` replaces the timestamp of a Kafka record that has no such header and was no CloudEvent.
    fn time_ms(&self) -> Option<i64> {
        let record = self.record.as_ref()?;
        let is_timestamp = |_: &&str| {
            let has_header = || record.headers().any(|header| header == (&b"time"[..], None));
            record.is_kafka
                && (self.is_plain() && !has_header() || self.attribute(KAFKA_OFFSET).is_some())
        };

        let time = self.time.as_deref().filter(is_timestamp);
        let time = time.and_then(|time| time.parse::<jiff::Timestamp>().ok());
        time.map(jiff::Timestamp::as_millisecond).or(record.time_ms)
    }

    /// Whether the event's JSON can be read again. It nests the data one level deeper.
    fn fits_json_form(&self) -> bool {
        !matches!(self.stored_form(), DataForm::Json(text) if !json::is_embeddable(text, 1))
    }

    fn binding(&self) -> Binding {
        let Some(record) = self.record.as_ref().filter(|record| record.is_kafka) else {
            return Binding::Usual;
        };
        let shows = |name: &[u8]| record.headers().any(|header| header == (name, None));
        let is_property = || self.others.iter().any(|(name, _)| name == "ce_id");
        match record.document {
            Some(_) => Binding::Document,
            None if self.is_plain() => Binding::Hidden,
            None if shows(b"CE_id") => Binding::Headers(PREFIX),
            None if shows(b"ce_id") && !is_property() => Binding::Headers(KAFKA_PREFIX),
            None => Binding::Usual,
        }
    }

    /// The headers of the source record with their current values, followed by the other attributes except the `omitted`
    /// ones. The attributes that are no headers are appended to `hidden`.
    fn headers(&self, omitted: &[&str], hidden: &mut Vec<u8>) -> Headers<'_> {
        let mut headers = self.inherited_headers();
        let binding = self.binding();
        let is_kafka = self.is_of_kafka();

        // Stock has no empty values: a pair without one is passed over when it is read.
        let is_stored = |(name, value): &(&str, &str)| !value.is_empty() && !omitted.contains(name);
        for (name, value) in self.attributes().filter(is_stored) {
            match (binding, name) {
                (_, KEYS) if is_kafka => {}
                (_, HOPS) if is_kafka => hide(hidden, name, value),
                (Binding::Document, _) | (Binding::Hidden, TAGS | PARTITION_KEY) => {}
                // The user properties of a plain message keep their names.
                _ if self.is_plain() && is_users(name) => headers.put(name.into(), value.into()),
                (Binding::Hidden, _) => hide(hidden, name, value),
                (Binding::Headers(KAFKA_PREFIX), _) if self.is_taken_from_record(name, value) => {}
                (Binding::Headers(prefix), _) => {
                    headers.put(header_name(prefix, name), value.into())
                }
                (Binding::Usual, _) => headers.put(header_name(PREFIX, name), value.into()),
            }
        }

        // Brokers and instrumented consumers look for the trace context under its own name.
        if let Some(parent) = self.attribute(TRACEPARENT).filter(|it| it.len() == TRACEPARENT_BYTES)
            && !self.is_plain()
            && binding == Binding::Usual
        {
            headers.put(TRACEPARENT.into(), parent.into());
        }
        for (name, value) in &self.others {
            let is_reserved = is_private(name) || name.starts_with(PREFIX);
            match is_reserved && !headers.inherits(name, value) {
                true => headers.put([RENAMED, name].concat().into(), value.into()),
                false => headers.put(name.into(), value.into()),
            }
        }

        let tag = self.tag();
        let has_tag =
            self.is_plain() || binding == Binding::Usual && !headers.contains(property::TAGS);
        if has_tag && !tag.is_empty() {
            headers.put(property::TAGS.into(), tag);
        }
        headers
    }

    fn inherited_headers(&self) -> Headers<'_> {
        let mut all = Vec::with_capacity(16);
        let Some(record) = &self.record else { return Headers { all, inherited: 0 } };

        // A header that a step has removed keeps its place until the other headers have found theirs.
        let mut removed = Vec::new();
        for (name, hidden) in record.headers() {
            let shown = || self.shown(std::str::from_utf8(name).ok()?).map(bytes_of);
            let value = hidden.map(Cow::Borrowed).or_else(shown);
            if value.is_none() {
                removed.push(name);
            }
            all.push((Cow::Borrowed(name), value));
        }

        let merged =
            record.other_headers.as_ref().and_then(|json| records::merge_headers(&all, json));
        let mut all = merged.unwrap_or(all);
        all.retain(|(name, _)| !removed.contains(&&name[..]));
        Headers { inherited: all.len(), all }
    }
}

impl<'a> Headers<'a> {
    fn contains(&self, name: &str) -> bool {
        self.all.iter().any(|(known, _)| **known == *name.as_bytes())
    }

    fn inherits(&self, name: &str, value: &str) -> bool {
        self.all[..self.inherited].iter().any(|(known, known_value)| {
            **known == *name.as_bytes() && known_value.as_deref() == Some(value.as_bytes())
        })
    }

    /// Adds a header unless the source record had it. It replaces inherited headers with other values.
    fn put(&mut self, name: Cow<'a, str>, value: Cow<'a, str>) {
        let inherited = &self.all[..self.inherited];
        let mut namesakes =
            inherited.iter().filter(|(known, _)| **known == *name.as_bytes()).peekable();

        if namesakes.peek().is_none() {
            self.all.push((bytes_of(name), Some(bytes_of(value))));
        } else if !namesakes.any(|(_, known)| known.as_deref() == Some(value.as_bytes())) {
            self.replace(&name, &value);
        }
    }

    /// Gives a header one value, in the place of its first one. An empty value removes it.
    fn replace(&mut self, name: &str, value: &str) {
        let name = name.as_bytes();
        let place = self.all.iter().position(|(known, _)| **known == *name);
        let count = self.all.len();

        self.all.retain(|(known, _)| **known != *name);
        if !value.is_empty() {
            let header = (name.to_vec().into(), Some(value.as_bytes().to_vec().into()));
            self.all.insert(place.unwrap_or(count), header);
        }
        self.inherited = self.inherited.min(self.all.len());
    }

    fn into_owned(self) -> Vec<records::Header> {
        let owned = |bytes: Cow<'_, [u8]>| Bytes::from(bytes.into_owned());
        self.all.into_iter().map(|(name, value)| (owned(name), value.map(owned))).collect()
    }

    /// Appends each header as a property.
    fn append_to(&self, stored: &mut Vec<u8>) {
        for (name, value) in &self.all {
            let Some(value) = value.as_ref().filter(|value| !value.is_empty()) else { continue };
            for (part, end) in [(name, NAME_END), (value, VALUE_END)] {
                append_escaped(stored, part);
                stored.push(end);
            }
        }
    }
}

/// Percent-encodes the two characters that separate the properties of a stored message.
fn append_escaped(stored: &mut Vec<u8>, mut text: &[u8]) {
    while let Some(at) = memchr::memchr2(NAME_END, VALUE_END, text) {
        stored.extend_from_slice(&text[..at]);
        stored.extend_from_slice(if text[at] == NAME_END { b"%01" } else { b"%02" });
        text = &text[at + 1..];
    }
    stored.extend_from_slice(text);
}

fn hide(stored: &mut Vec<u8>, name: &str, value: &str) {
    for part in
        [HIDDEN_PREFIX.as_bytes(), name.as_bytes(), &[NAME_END], value.as_bytes(), &[VALUE_END]]
    {
        stored.extend_from_slice(part);
    }
}

/// The attributes of most messages have constant names, which need no allocation.
fn header_name(prefix: &str, attribute: &str) -> Cow<'static, str> {
    Cow::Borrowed(match (prefix, attribute) {
        (PREFIX, "specversion") => "CE_specversion",
        (PREFIX, "id") => "CE_id",
        (PREFIX, "source") => "CE_source",
        (PREFIX, "type") => "CE_type",
        (PREFIX, "subject") => "CE_subject",
        (PREFIX, "time") => "CE_time",
        (PREFIX, PARTITION_KEY) => "CE_partitionkey",
        (PREFIX, HOPS) => "CE_ebhops",
        (PREFIX, KEYS) => "CE_keys",
        (PREFIX, TAGS) => "CE_tags",
        (PREFIX, "datacontenttype") => CONTENT_TYPE,
        (KAFKA_PREFIX, "datacontenttype") => KAFKA_CONTENT_TYPE,
        _ => return [prefix, attribute].concat().into(),
    })
}

fn bytes_of(text: Cow<'_, str>) -> Cow<'_, [u8]> {
    match text {
        Cow::Borrowed(text) => Cow::Borrowed(text.as_bytes()),
        Cow::Owned(text) => Cow::Owned(text.into_bytes()),
    }
}

/// Whether an attribute of a plain message is a property that its producer set.
fn is_users(name: &str) -> bool {
    // This runs for each attribute of each message, and a `match` compares lengths first.
    match name {
        "specversion" | "id" | "source" | "type" | "subject" | "time" => false,
        "datacontenttype" | "dataschema" | TAGS | KEYS | PARTITION_KEY => false,
        _ => !name.starts_with("eb"),
    }
}
