//! Shows a message as a Kafka record, and makes one from the JSON that tools accept.

use std::borrow::Cow;
use std::collections::HashMap;
use std::net::{Ipv4Addr, SocketAddr};

use base64::prelude::{BASE64_STANDARD, Engine as _};
use bytes::Bytes;
use protocol::body::REDRIVEN_FROM;
use protocol::kafka::records::{self, Body, Header, Record, RecordOf};
use protocol::kafka::{HEADERS_PROPERTY, PROPERTY, is_plain_tombstone};
use protocol::properties::{self, name};
use protocol::record::Record as Stored;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

pub use crate::message::value;
use crate::send::Draft;

/// A shortened record has at most this many headers.
const SHORT_HEADERS_MAX: usize = 100;

/// Bytes in JSON: text, or else Base64.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(
    untagged,
    expecting = "a key, or the name or value of a header, must be text or {\"base64\": …}"
)]
#[schemars(rename = "RecordBytes")]
pub enum Field {
    Text(String),
    Binary { base64: String },
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RecordHeader {
    pub name: Field,
    pub value: Option<Field>,
}

/// The parts of a Kafka record other than its value.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[schemars(rename = "KafkaRecord")]
pub struct Parts {
    pub key: Option<Field>,
    /// The headers in their order. A name can occur several times.
    #[serde(default)]
    pub headers: Vec<RecordHeader>,
    /// Milliseconds since 1970, or -1 for a record without a time. A new record gets the current time by default.
    pub timestamp_ms: Option<i64>,
    /// The partition of a stored record, if it is known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub partition: Option<i32>,
    /// The value of a stored record, if its body also holds a long key or long headers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub value: Option<Field>,
}

/// A stored message, divided into the parts that a viewer shows.
#[derive(Debug)]
pub struct Contents<'a> {
    /// The body without a long key or long headers.
    pub value: &'a [u8],
    pub is_tombstone: bool,
    /// `None` unless the message was written as a record.
    pub record: Option<RecordOf<Cow<'a, [u8]>>>,
    has_trailer: bool,
}

/// Changes a record before it is stored.
pub type Edit<'a> = &'a dyn Fn(&mut Record) -> Result<(), String>;

/// Whether the bytes are UTF-8 without control characters other than white space.
pub fn is_text(bytes: &[u8]) -> bool {
    let is_binary = |letter: char| letter.is_control() && !letter.is_ascii_whitespace();
    str::from_utf8(bytes).is_ok_and(|text| !text.contains(is_binary))
}

/// The bytes as text, with escapes such as `\x00` if they are binary.
pub fn escaped(bytes: &[u8]) -> String {
    match is_text(bytes) {
        true => String::from_utf8_lossy(bytes).into_owned(),
        false => bytes.escape_ascii().to_string(),
    }
}

/// Whether a message with these properties was written as a record.
pub fn is_record(stored_properties: &[u8]) -> bool {
    properties::get(stored_properties, PROPERTY).is_some()
}

/// Whether a property of a record is one of its headers, and not a note of a broker.
pub fn is_header(name: &str) -> bool {
    records::is_shared(name) && name != REDRIVEN_FROM
}

impl Field {
    /// At most the first `bytes_max` bytes.
    fn of(bytes: &[u8], bytes_max: usize) -> Self {
        match str::from_utf8(bytes).ok().filter(|_| is_text(bytes)) {
            Some(text) => {
                let start = (0..=bytes_max.min(text.len())).rev().find_map(|end| text.get(..end));
                Self::Text(start.unwrap_or_default().to_owned())
            }
            None => {
                let start = &bytes[..bytes.len().min(bytes_max)];
                Self::Binary { base64: BASE64_STANDARD.encode(start) }
            }
        }
    }

    fn into_bytes(self, path: &str) -> Result<Bytes, String> {
        match self {
            Self::Text(text) => Ok(text.into()),
            Self::Binary { base64 } => match BASE64_STANDARD.decode(base64) {
                Ok(bytes) => Ok(bytes.into()),
                Err(_) => Err(format!("`{path}` has invalid Base64")),
            },
        }
    }
}

impl<'a> Contents<'a> {
    /// The body must be decompressed, unless the message is a [`crate::message::Message::whole_record`].
    pub fn of(stored: &Stored<'a>) -> Self {
        let value = value(stored);
        let plain = Stored { sys_flag: 0, ..stored.clone() };
        let record = is_record(stored.properties).then(|| records::to_record(&plain, false).ok());
        let mut record = record.flatten();
        if let Some(record) = &mut record
            && properties::contains(stored.properties, name::RETRY_TOPIC)
        {
            record.headers.retain(|(name, _)| **name != *REDRIVEN_FROM.as_bytes());
        }

        Self {
            value,
            is_tombstone: is_plain_tombstone(value, stored.properties),
            record,
            has_trailer: Body::of(stored.properties, stored.body).value.len() < stored.body.len(),
        }
    }

    pub fn key(&self) -> Option<&[u8]> {
        self.record.as_ref()?.key.as_deref()
    }

    /// `bytes_max` shortens each part of a record whose key or headers are long.
    pub fn parts(&self, partition: Option<i32>, bytes_max: usize) -> Option<Parts> {
        let record = self.record.as_ref()?;
        let is_short = self.has_trailer && bytes_max < usize::MAX;
        let field = |bytes: &[u8]| Field::of(bytes, if is_short { bytes_max } else { usize::MAX });

        let count = if is_short { SHORT_HEADERS_MAX } else { usize::MAX };
        let headers = record.headers.iter().take(count).map(|(name, value)| RecordHeader {
            name: field(name),
            value: value.as_deref().map(field),
        });
        Some(Parts {
            key: self.key().map(field),
            headers: headers.collect(),
            timestamp_ms: Some(record.time_ms),
            partition,
            value: self.has_trailer.then(|| field(self.value)),
        })
    }
}

/// The record that a message to send stands for. Its user properties are headers, and `KEYS` is its one key.
fn record_of(draft: &Draft, now_ms: i64) -> Result<Record, String> {
    let is_invalid = |text: &str| text.bytes().any(|byte| byte <= properties::VALUE_END);
    if let Some((name, _)) =
        draft.properties.iter().find(|(name, value)| is_invalid(name) || is_invalid(value))
    {
        return Err(format!("the property `{name}` has one of the characters U+0000 to U+0002"));
    }

    let mut encoded = properties::encode(draft.ordered_properties());
    if !draft.is_record() {
        properties::append(&mut encoded, PROPERTY, b"v");
    }
    let stored = stored(&encoded, &draft.body, now_ms);
    let contents = Contents::of(&stored);
    let record = contents.record.ok_or("the body cannot be read")?;

    let own = |bytes: Cow<'_, [u8]>| Bytes::from(bytes.into_owned());
    let headers = record.headers.into_iter().map(|(name, value)| (own(name), value.map(own)));
    Ok(Record {
        offset: 0,
        time_ms: record.time_ms,
        key: record.key.map(own),
        value: (!contents.is_tombstone).then(|| Bytes::copy_from_slice(contents.value)),
        headers: headers.collect(),
    })
}

/// An uncompressed message of which only the properties, the body and the born time are known.
pub fn stored<'a>(properties: &'a [u8], body: &'a [u8], born_ms: i64) -> Stored<'a> {
    let host = SocketAddr::from((Ipv4Addr::UNSPECIFIED, 0));
    Stored {
        body_crc: 0,
        queue_id: 0,
        flag: 0,
        queue_offset: 0,
        physical_offset: 0,
        sys_flag: 0,
        born_timestamp: born_ms,
        born_host: host,
        store_timestamp: 0,
        store_host: host,
        reconsume_times: 0,
        prepared_transaction_offset: 0,
        body,
        topic: "",
        properties,
    }
}

/// Makes a message a record with these parts, so that a Kafka consumer gets no others.
///
/// An exported record has its key and its headers twice. Its properties then decide, because programs edit them.
pub fn convert(
    mut draft: Draft,
    parts: Parts,
    edit: Edit<'_>,
    now_ms: i64,
) -> Result<Draft, String> {
    let mut record = record_of(&draft, now_ms)?;
    record.time_ms = parts.timestamp_ms.unwrap_or(record.time_ms);
    let key = parts.key.map(|key| key.into_bytes("record.key")).transpose()?;
    let mut headers = Vec::new();
    for (index, RecordHeader { name, value }) in parts.headers.into_iter().enumerate() {
        let path = format!("record.headers[{index}]");
        let value = value.map(|value| value.into_bytes(&path)).transpose()?;
        headers.push((name.into_bytes(&path)?, value));
    }

    if draft.is_record() {
        // The body of an exported record without a value is empty, so it lacks a long key and long headers.
        let is_partial = draft.body.is_empty() && parts.value.is_some();
        let keys = draft.properties.get(name::KEYS).map_or("", String::as_str);
        let is_same =
            |key: &Bytes| records::key_text(key).split_whitespace().eq(keys.split_whitespace());
        record.key = key.filter(is_same).or(record.key);
        record.headers = if is_partial { headers } else { in_order(record.headers, headers) };
    } else if parts.partition.is_some() || parts.value.is_some() {
        return Err("`record.partition` and `record.value` describe a stored record; use `queue` and `body`".to_owned());
    } else if key.is_some() && record.key.is_some() {
        return Err("a record has one key; remove either `record.key` or the other key".to_owned());
    } else {
        record.key = key.or(record.key);
        record.headers.extend(headers);
    }
    edit(&mut record)?;

    let time_ms = record.time_ms;
    let mut encoded = Vec::new();
    draft.body = records::to_sent_message(record, Some(time_ms), &mut encoded).into();
    draft.properties.retain(|name, _| {
        !records::is_shared(name)
            && ![name::KEYS, HEADERS_PROPERTY, name::BORN_TIMESTAMP].contains(&name.as_str())
    });
    for (name, value) in properties::pairs(&encoded) {
        let [name, value] = [name, value].map(|bytes| String::from_utf8_lossy(bytes).into_owned());
        draft.record_properties.push(name.clone());
        draft.properties.insert(name, value);
    }
    Ok(draft)
}

/// Sorts headers as in `order`, because the properties in JSON have none. Those that `order` lacks come last.
fn in_order(headers: Vec<Header>, order: Vec<Header>) -> Vec<Header> {
    let mut counts = HashMap::<Header, usize>::new();
    for header in &headers {
        *counts.entry(header.clone()).or_default() += 1;
    }

    let take = |header: &Header| {
        let count = counts.get_mut(header).filter(|count| **count > 0);
        count.map(|count| *count -= 1).is_some()
    };
    order.into_iter().chain(headers).filter(take).collect()
}
