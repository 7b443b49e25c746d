//! A message of a topic, and the parts that a Kafka consumer gets from it.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::net::SocketAddr;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;
use protocol::kafka::records::{self, RecordOf};
use protocol::kafka::{self, EMPTY_BODY};
use protocol::properties::{self, name};
use protocol::record::Record;
use serde::{Deserialize, Serialize};

use crate::tables::Field;
use crate::value::{Value, object};

#[derive(Debug, Clone)]
pub struct Message {
    /// The properties in their stored form.
    pub properties: Bytes,
    /// The decompressed body, without the long key and headers that a Kafka record can have behind its value.
    pub body: Bytes,
    /// The stored body, if it has such a trailer.
    pub with_trailer: Option<Bytes>,
    /// The time that the producer has given to the message. It is negative if there is none.
    pub time_ms: i64,
    /// The host and the log position, which identify a message without a unique id.
    pub stored_at: (SocketAddr, i64),
}

/// An element of the column `headers`.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Header {
    pub(crate) name: String,
    /// Null if the header has no value, or a binary one.
    pub(crate) value: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) base64: Option<String>,
}

impl Message {
    /// `record` has the decompressed body. `share` makes an owned value of a part of it or of `stored_body`.
    pub fn new(record: &Record<'_>, stored_body: &[u8], share: impl Fn(&[u8]) -> Bytes) -> Self {
        let (value, time_ms) = match properties::contains(record.properties, kafka::PROPERTY) {
            true => {
                (records::Body::of(record.properties, stored_body).value, records::time_ms(record))
            }
            false => (stored_body, record.born_timestamp),
        };
        let has_trailer = value.len() < stored_body.len();
        let body = match value {
            _ if !has_trailer => share(record.body),
            EMPTY_BODY => Bytes::new(),
            _ => share(value),
        };

        Self {
            properties: share(record.properties),
            body,
            with_trailer: has_trailer.then(|| share(stored_body)),
            time_ms,
            stored_at: (record.store_host, record.physical_offset),
        }
    }

    /// Whether a Kafka client has written the message, directly or through rules and flows.
    pub(crate) fn is_record(&self) -> bool {
        properties::contains(&self.properties, kafka::PROPERTY)
    }

    pub(crate) fn is_tombstone(&self) -> bool {
        kafka::is_plain_tombstone(&self.body, &self.properties)
    }

    /// The record, for its key and its headers.
    fn record(&self) -> Option<RecordOf<Cow<'_, [u8]>>> {
        let host = self.stored_at.0;
        let stored = Record {
            body_crc: 0,
            queue_id: 0,
            flag: 0,
            queue_offset: 0,
            physical_offset: 0,
            sys_flag: 0,
            born_timestamp: 0,
            born_host: host,
            store_timestamp: 0,
            store_host: host,
            reconsume_times: 0,
            prepared_transaction_offset: 0,
            body: self.with_trailer.as_ref().unwrap_or(&self.body),
            topic: "",
            properties: &self.properties,
        };
        records::to_record(&stored, false).ok()
    }

    pub(crate) fn key(&self) -> Option<Cow<'_, [u8]>> {
        self.record()?.key
    }

    /// The value of a column that only topics have.
    pub(crate) fn value(&self, field: Field) -> Option<Value<'_>> {
        let lossy = String::from_utf8_lossy;
        let property = |name| properties::get(&self.properties, name).map(lossy).map(Value::Text);
        let (host, position) = self.stored_at;
        match field {
            Field::Id => property(name::UNIQ_KEY).or_else(|| {
                Some(Value::Text(protocol::id::encode_offset_id(host, position).into()))
            }),
            Field::Tag => property(name::TAGS),
            Field::Keys => property(name::KEYS),
            Field::Properties => {
                let pairs = properties::pairs(&self.properties);
                let pairs: BTreeMap<_, _> = pairs.map(|(a, b)| (lossy(a), lossy(b))).collect();
                Some(object(pairs.iter().map(|(name, value)| (&**name, &**value))))
            }
            Field::KeyBytes => self.key().map(Value::Blob),
            Field::KeyInteger => integer(&self.key()?).map(Value::Integer),
            Field::Headers => self.headers().map(|json| Value::Text(json.into())),
            Field::TimestampMs => (self.time_ms >= 0).then_some(Value::Integer(self.time_ms)),
            Field::Tombstone => Some(Value::Integer(self.is_tombstone().into())),
            _ => None,
        }
    }

    fn headers(&self) -> Option<String> {
        let header = |(name, value): &(Cow<'_, [u8]>, Option<Cow<'_, [u8]>>)| {
            let text = value.as_deref().and_then(as_text);
            let binary = value.as_deref().filter(|_| text.is_none());
            Header {
                name: String::from_utf8_lossy(name).into_owned(),
                value: text.map(str::to_owned),
                base64: binary.map(|bytes| BASE64.encode(bytes)),
            }
        };
        serde_json::to_string(&Vec::from_iter(self.record()?.headers.iter().map(header))).ok()
    }
}

/// Small binary numbers are valid UTF-8 too, but have control characters.
pub(crate) fn as_text(bytes: &[u8]) -> Option<&str> {
    let is_binary = |letter: char| letter.is_control() && !letter.is_ascii_whitespace();
    str::from_utf8(bytes).ok().filter(|text| !text.contains(is_binary))
}

/// Reads what Java's `IntegerSerializer` and `LongSerializer` write.
fn integer(key: &[u8]) -> Option<i64> {
    let short = key.try_into().map(|bytes| i32::from_be_bytes(bytes).into());
    short.or_else(|_| key.try_into().map(i64::from_be_bytes)).ok()
}
