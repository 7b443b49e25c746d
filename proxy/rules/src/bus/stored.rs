//! Decodes events from stored messages, whether the event API or an ordinary producer wrote them.

use std::borrow::Cow;

use bytes::Bytes;
use events::delivery::Fingerprint;
use events::event::Event;
use protocol::compression::{GZIP_MAGIC, decompress};
use protocol::deliveries::PACKED;
pub(crate) use protocol::deliveries::pack;
use protocol::kafka::records::Body;
use protocol::properties::{self, name};
use protocol::record::{Record, sys_flag};

use crate::migration;

/// The value of the message property [`CHECKED`](crate::plan::validator::CHECKED).
pub(crate) const IDS_BY_FINGERPRINT: &[u8] = b"2";
/// The extension attribute that names the compression of data that is delivered without being
/// decompressed.
const ENCODING: &str = "contentencoding";
/// The properties of an invalid message that are searched for attributes.
const SALVAGED_MAX: usize = 100;

/// Decodes the event in `record`, which must borrow from the buffer `records`.
pub(crate) fn read_event(
    topic: &str,
    record: &Record<'_>,
    records: &Bytes,
) -> Result<Event, String> {
    let mut stored = Cow::Borrowed(record.properties);
    let value = Body::of(record.properties, record.body).value;
    let (mut body, encoding) = match decompressed(record, value) {
        Ok(Some(plain)) => (plain, None),
        Ok(None) => (records.slice_ref(value), None),
        Err(encoding) => (records.slice_ref(value), Some(encoding)),
    };

    let mut has_id = false;
    let mut is_packed = false;
    for (key, _) in properties::pairs(record.properties) {
        has_id |= key == name::UNIQ_KEY.as_bytes();
        if key == PACKED.as_bytes() {
            let (inner_properties, inner_body) = unpack(record.properties, &body)
                .ok_or("the message that contains the events cannot be decompressed")?;
            stored = inner_properties.into();
            body = inner_body;
            is_packed = true;
        }
    }

    if !has_id {
        let id = protocol::id::encode_offset_id(record.store_host, record.physical_offset);
        properties::append(stored.to_mut(), name::UNIQ_KEY, id.as_bytes());
    }

    // The source of a plain message is its topic.
    let topic = protocol::archives::original_topic(record).unwrap_or(topic);
    let event = if is_packed {
        Event::from_message(topic, &stored, body)
    } else {
        Event::from_record(topic, &Record { properties: &stored, ..*record }, body)
    };
    let mut event = event.map_err(|error| error.to_string())?.in_kafka_binding();
    event.extensions.extend(encoding.map(|encoding| (ENCODING.to_owned(), encoding.to_owned())));
    Ok(event)
}

/// An event with the body and the valid attributes of a message that [`read_event`] refuses, for its dead letter.
pub(crate) fn salvage_event(topic: &str, record: &Record<'_>, records: &Bytes) -> Event {
    let offset_id = protocol::id::encode_offset_id(record.store_host, record.physical_offset);
    let id = properties::get_str(record.properties, name::UNIQ_KEY).filter(|id| !id.is_empty());
    let mut event =
        Event::new(id.unwrap_or(&offset_id), ["/topics/", topic].concat(), "rocketmq.invalid");
    for (key, value) in properties::pairs(record.properties).take(SALVAGED_MAX) {
        if let (Ok(key), Ok(value)) = (str::from_utf8(key), str::from_utf8(value))
            && let Some(attribute) = key.strip_prefix("CE_").filter(|_| !value.is_empty())
        {
            let mut changed = event.clone();
            if changed.set(attribute, value).is_ok() && changed.check().is_ok() {
                event = changed;
            }
        }
    }

    let value = Body::of(record.properties, record.body).value;
    let plain = decompressed(record, value).ok().flatten();
    event.data = Some(plain.unwrap_or_else(|| records.slice_ref(value)).into());
    event
}

/// The event fingerprint that goes into delivery ids, unless they are derived from the offset alone.
pub(crate) fn fingerprint(record: &Record<'_>, stored_ms: i64) -> Option<Fingerprint> {
    if migration::has_ids_by_offset(record) {
        return None;
    }
    let message_id = properties::get_str(record.properties, name::UNIQ_KEY).unwrap_or_default();
    Some(Fingerprint::new(stored_ms, message_id, record.body_crc))
}

/// Decompresses a body that the producer compressed; `None` if the body is not compressed. If
/// decompression fails, the error is the name of the compression format.
fn decompressed(record: &Record<'_>, value: &[u8]) -> Result<Option<Bytes>, &'static str> {
    if record.sys_flag & sys_flag::COMPRESSED == 0 {
        return Ok(None);
    }
    decompress(value).map(|plain| Some(plain.into())).map_err(|_| {
        match record.sys_flag & sys_flag::COMPRESSION_MASK {
            sys_flag::COMPRESSION_LZ4 => "lz4",
            sys_flag::COMPRESSION_ZSTD => "zstd",
            _ if record.body.starts_with(GZIP_MAGIC) => "gzip",
            _ => "deflate",
        }
    })
}

/// Returns the properties and the body of the event in a packed message.
fn unpack(stored: &[u8], body: &[u8]) -> Option<(Vec<u8>, Bytes)> {
    let bytes: usize = properties::get_number(stored, PACKED)?;
    let both = Bytes::from(decompress(body).ok()?);
    Some((both.get(..bytes)?.to_vec(), both.slice(bytes..)))
}

/// The approximate memory that an event uses.
pub(crate) fn bytes(record: &Record<'_>, event: &Event) -> usize {
    record.properties.len() + event.data.as_ref().map_or(0, |data| data.memory())
}

/// The key that orders events. Events with the same key are stored in the same queue.
pub(crate) fn partition_key(event: &Event) -> Option<&str> {
    event.attribute("partitionkey").or(event.subject.as_deref())
}
