//! Messages read from a queue: decoded, decompressed, with their properties by name.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::ops::ControlFlow;

use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use protocol::body::HeldMessage;
use protocol::compression::decompress;
use protocol::properties::{self, name};
use protocol::record::{Record, sys_flag};
use protocol::{id, kafka, whole_batch};

/// One message.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Message {
    pub topic: String,
    pub queue_id: i32,
    pub queue_offset: i64,
    pub physical_offset: i64,
    pub stored_bytes: usize,
    pub body_crc: u32,
    pub flag: i32,
    pub sys_flag: i32,
    pub born_timestamp: i64,
    pub born_host: SocketAddr,
    pub store_timestamp: i64,
    pub store_host: SocketAddr,
    pub reconsume_times: i32,
    pub prepared_transaction_offset: i64,
    /// The properties in their stored order. Each name occurs once.
    pub properties: Vec<(String, String)>,
    pub body: Vec<u8>,
    /// The state of a message that was located outside its topic, if its broker reports it.
    pub held: Option<HeldMessage>,
    /// The stored body of a Kafka record without a value. It can end with a long key or long headers.
    stand_in: Option<Vec<u8>>,
}

impl Message {
    /// Copies a record whose body is already decompressed.
    pub(crate) fn new(record: &Record<'_>, stored_bytes: usize) -> Self {
        Self {
            topic: record.topic.to_owned(),
            queue_id: record.queue_id,
            queue_offset: record.queue_offset,
            physical_offset: record.physical_offset,
            stored_bytes,
            body_crc: record.body_crc,
            flag: record.flag,
            sys_flag: record.sys_flag,
            born_timestamp: record.born_timestamp,
            born_host: record.born_host,
            store_timestamp: record.store_timestamp,
            store_host: record.store_host,
            reconsume_times: record.reconsume_times,
            prepared_transaction_offset: record.prepared_transaction_offset,
            properties: parse_properties(record.properties),
            body: record.body.to_vec(),
            held: None,
            stand_in: None,
        }
    }

    /// Copies a record that a scan has selected. A Kafka record without a value has its stored body there.
    pub fn of_scanned(record: &Record<'_>) -> Self {
        let mut message = Self::new(record, 0);
        if !record.body.is_empty() && value(record).is_empty() {
            message.stand_in = Some(std::mem::take(&mut message.body));
        }
        message
    }

    /// Keeps the part of a body that decompression drops. `stored` begins with the message as the broker has sent it.
    pub(crate) fn with_stand_in(mut self, stored: &[u8]) -> Self {
        if self.body.is_empty() && self.property(kafka::PROPERTY).is_some() {
            self.stand_in = stand_in(stored).map(Vec::from);
        }
        self
    }

    /// Like [`Self::record`], but a Kafka record without a value has its stored, compressed body.
    pub fn whole_record<'a>(&'a self, properties: &'a [u8]) -> Record<'a> {
        let record = self.record(properties);
        match &self.stand_in {
            Some(body) => {
                Record { body, sys_flag: record.sys_flag | sys_flag::COMPRESSED, ..record }
            }
            None => record,
        }
    }

    /// The message as an uncompressed record. `properties` must be its [`Self::encoded_properties`].
    pub fn record<'a>(&'a self, properties: &'a [u8]) -> Record<'a> {
        Record {
            body_crc: self.body_crc,
            queue_id: self.queue_id,
            flag: self.flag,
            queue_offset: self.queue_offset,
            physical_offset: self.physical_offset,
            sys_flag: self.sys_flag & !sys_flag::COMPRESSED,
            born_timestamp: self.born_timestamp,
            born_host: self.born_host,
            store_timestamp: self.store_timestamp,
            store_host: self.store_host,
            reconsume_times: self.reconsume_times,
            prepared_transaction_offset: self.prepared_transaction_offset,
            body: &self.body,
            topic: &self.topic,
            properties,
        }
    }

    /// The properties in their stored form.
    pub fn encoded_properties(&self) -> Vec<u8> {
        let sizes = self.properties.iter().map(|(name, value)| name.len() + value.len() + 2);
        let mut stored = Vec::with_capacity(sizes.sum());
        for (name, value) in &self.properties {
            properties::append(&mut stored, name, value.as_bytes());
        }
        stored
    }

    /// The id that commands show: the unique id, or the offset id of a message that has none.
    pub fn id(&self) -> String {
        self.unique_id().map_or_else(|| self.offset_id(), str::to_owned)
    }

    /// The value of a property.
    pub fn property(&self, name: &str) -> Option<&str> {
        let found = self.properties.iter().find(|(key, _)| key == name);
        found.map(|(_, value)| value.as_str())
    }

    /// Sets a property. An existing property keeps its position.
    pub fn set_property(&mut self, name: &str, value: String) {
        set(&mut self.properties, name.to_owned(), value);
    }

    /// The properties by name.
    pub fn by_name(&self) -> BTreeMap<&str, &str> {
        self.properties.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect()
    }

    pub fn tags(&self) -> Option<&str> {
        self.property(name::TAGS)
    }

    pub fn keys(&self) -> Option<&str> {
        self.property(name::KEYS)
    }

    /// Whether a search for this key finds the message.
    pub fn has_key(&self, key: &str) -> bool {
        let is_record = self.property(protocol::kafka::PROPERTY).is_some();
        self.keys().is_some_and(|keys| protocol::kafka::has_key(keys, is_record, key))
    }

    /// The message id that the producer assigned.
    pub fn unique_id(&self) -> Option<&str> {
        self.property(name::UNIQ_KEY)
    }

    /// The message id that encodes the broker's address and the position in its commit log.
    pub fn offset_id(&self) -> String {
        id::encode_offset_id(self.store_host, self.physical_offset)
    }
}

/// Limit (Command line): Decompressed bodies of one reply. One more message may exceed it. A pull
/// then takes fewer messages, and a search by key fails.
///
/// Small compressed messages can expand a thousandfold.
const BODY_BYTES_MAX: usize = 64 << 20;

/// Decodes a sequence of stored messages from a broker's reply. Fails if their bodies expand beyond 64 MiB.
pub fn decode_all(bytes: &[u8]) -> Result<Vec<Message>> {
    let (messages, is_complete) = decode(bytes)?;
    ensure!(
        is_complete,
        "the messages expand to more than {BODY_BYTES_MAX} bytes; request at most {} of them",
        messages.len()
    );
    Ok(messages)
}

/// Like [`decode_all`], but omits the messages beyond the limit.
pub(crate) fn decode_some(bytes: &[u8]) -> Result<Vec<Message>> {
    decode(bytes).map(|(messages, _)| messages)
}

/// Decodes whole records until their bodies reach the limit. Also returns whether all records were decoded.
pub(crate) fn decode(mut bytes: &[u8]) -> Result<(Vec<Message>, bool)> {
    let mut messages = Vec::new();
    let mut body_bytes = 0;
    while !bytes.is_empty() && body_bytes < BODY_BYTES_MAX {
        let (_, length) = Record::decode(bytes).context("cannot read a message")?;
        each_message(&bytes[..length], &mut |record, stored_bytes| {
            body_bytes += record.body.len();
            messages.push(Message::new(record, stored_bytes).with_stand_in(bytes));
            ControlFlow::Continue(())
        })?;
        bytes = &bytes[length..];
    }
    Ok((messages, bytes.is_empty()))
}

/// Calls `each` with the messages of one record from a broker and their stored sizes, until `each` breaks. Bodies are
/// decompressed. The record can be a batch if it is from RocketMQ, from a search by key, or from a log file.
pub fn each_message(
    record: &[u8],
    each: &mut dyn FnMut(&Record<'_>, usize) -> ControlFlow<()>,
) -> Result<()> {
    let opened = whole_batch::kind(record).map(|_| Bytes::copy_from_slice(record));
    let opened = opened.map(whole_batch::open_all).transpose().context("cannot read a batch")?;
    let mut bytes = opened.as_deref().unwrap_or(record);
    while !bytes.is_empty() {
        let (record, length) = Record::decode(bytes).context("cannot read a message")?;
        bytes = &bytes[length..];
        let body = decompressed_body(&record);
        if each(&Record { body: &body, ..record }, length).is_break() {
            break;
        }
    }
    Ok(())
}

fn set(properties: &mut Vec<(String, String)>, name: String, value: String) {
    match properties.iter_mut().find(|(key, _)| *key == name) {
        Some((_, old)) => *old = value,
        None => properties.push((name, value)),
    }
}

fn parse_properties(stored: &[u8]) -> Vec<(String, String)> {
    let text = |bytes| String::from_utf8_lossy(bytes).into_owned();
    let mut properties = Vec::new();
    for (name, value) in properties::pairs(stored) {
        set(&mut properties, text(name), text(value));
    }
    properties
}

/// The value of a message as a Kafka consumer gets it, without the trailer. A null value is empty.
pub fn value<'a>(stored: &Record<'a>) -> &'a [u8] {
    let value = kafka::records::Body::of(stored.properties, stored.body).value;
    let is_stand_in = value == kafka::EMPTY_BODY
        && (stored.sys_flag & sys_flag::COMPRESSED != 0
            || kafka::records::send_flags(stored.properties, stored.body) != 0);
    if is_stand_in { &[] } else { value }
}

/// The stored body of a Kafka record without a value. Decompression drops the long key and headers at its end.
pub(crate) fn stand_in(stored: &[u8]) -> Option<&[u8]> {
    let (record, _) = Record::decode(stored).ok()?;
    let is_stand_in = record.body.starts_with(kafka::EMPTY_BODY)
        && properties::contains(record.properties, kafka::PROPERTY);
    is_stand_in.then_some(record.body)
}

fn decompressed_body<'a>(record: &Record<'a>) -> Cow<'a, [u8]> {
    if record.sys_flag & sys_flag::COMPRESSED == 0 {
        return record.body.into();
    }
    // Return a damaged body unchanged, so that the other messages of the reply can still be read.
    decompress(record.body).map_or(Cow::Borrowed(record.body), Cow::Owned)
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use flate2::{Compression, write::ZlibEncoder};
    use protocol::message::BatchEntry;

    use super::*;

    fn stored(sys_flag: i32, body: &[u8], properties: &[u8]) -> Vec<u8> {
        let host = "127.0.0.1:10911".parse().unwrap();
        let mut bytes = Vec::new();
        Record {
            body_crc: 0,
            queue_id: 1,
            flag: 0,
            queue_offset: 7,
            physical_offset: 100,
            sys_flag,
            born_timestamp: 1,
            born_host: host,
            store_timestamp: 2,
            store_host: host,
            reconsume_times: 0,
            prepared_transaction_offset: 0,
            body,
            topic: "T",
            properties,
        }
        .encode_into(&mut bytes)
        .unwrap();
        bytes
    }

    #[test]
    fn messages_come_plain_packed_and_in_batches() {
        let mut zlib = ZlibEncoder::new(Vec::new(), Compression::fast());
        zlib.write_all(b"packed").unwrap();
        let mut batch = Vec::new();
        for body in [&b"one"[..], b"two"] {
            let entry = BatchEntry { flag: 0, body, properties: b"TAGS\x01a\x02" };
            entry.encode_into(&mut batch).unwrap();
        }
        let mut bytes = stored(0, b"plain", b"KEYS\x01k\x02");
        bytes.extend(stored(sys_flag::COMPRESSED, &zlib.finish().unwrap(), b""));
        let whole_batch = sys_flag::INNER_BATCH | sys_flag::NEED_UNWRAP;
        bytes.extend(stored(whole_batch, &batch, b"INNER_BASE\x0120\x02"));
        let messages = decode_all(&bytes).unwrap();
        let seen: Vec<_> =
            messages.iter().map(|it| (it.body.as_slice(), it.queue_offset)).collect();
        assert_eq!(seen, [(&b"plain"[..], 7), (b"packed", 7), (b"one", 20), (b"two", 21)]);
        assert_eq!((messages[0].keys(), messages[3].tags()), (Some("k"), Some("a")));
        assert!(decode_all(&bytes[..bytes.len() - 1]).is_err());
    }
}
