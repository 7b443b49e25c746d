//! Converts records to events and back, so that a flow from Kafka to Kafka keeps key, value, headers and time.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;
pub(crate) use events::event::message::KAFKA_TOMBSTONE as TOMBSTONE;
use events::event::message::{
    KAFKA_BINARY_KEY as BINARY_KEY, KAFKA_HEADERS as HEADERS, KAFKA_OFFSET as OFFSET, KEYS,
    PARTITION_KEY, PLAIN,
};
use events::event::{ATTRIBUTE_BYTES_MAX, Event};
use protocol::kafka::BINARY_KEY_PREFIX as BINARY_PREFIX;
use protocol::kafka::batch::{Header, Record};
use serde_json::{Value, json};

pub(crate) const RECORD_TYPE: &str = "kafka.record";
const PARTITION: &str = "kafkapartition";

/// The attributes that all events of a partition share.
#[derive(Debug)]
pub(crate) struct Origin {
    topic: String,
    source: String,
    partition: String,
    id_prefix: String,
    /// The time of the last record and its text. Neighbouring records often have the same time.
    time: (i64, Option<String>),
}

impl Origin {
    pub(crate) fn new(topic: &str, topic_id: u128, partition: i32) -> Self {
        // The offsets of a topic that is created again begin at zero, so the name alone would repeat ids.
        let id_prefix = match topic_id {
            0 => format!("{topic}-{partition}-"),
            _ => format!("{:016x}-{partition}-", (topic_id >> 64) as u64),
        };
        let source = format!("/kafka/{topic}");
        let partition = partition.to_string();
        Self { topic: topic.to_owned(), source, partition, id_prefix, time: (-1, None) }
    }

    /// Returns the event, and the reason if it cannot hold the whole record.
    pub(crate) fn event(&mut self, record: Record) -> (Event, Option<String>) {
        let offset = record.offset.to_string();
        let mut event =
            Event::new([self.id_prefix.as_str(), &offset].concat(), &self.source, RECORD_TYPE);
        event.subject = Some(self.topic.clone());
        if self.time.0 != record.time_ms {
            let time = jiff::Timestamp::from_millisecond(record.time_ms).ok();
            self.time =
                (record.time_ms, time.filter(|_| record.time_ms >= 0).map(|time| time.to_string()));
        }
        event.time.clone_from(&self.time.1);
        event
            .extensions
            .extend([(PARTITION.into(), self.partition.clone()), (OFFSET.into(), offset)]);
        if record.value.is_none() {
            event.extensions.push((TOMBSTONE.into(), "true".into()));
        }
        event.data = record.value.clone().filter(|value| !value.is_empty()).map(Into::into);
        let key = record.key.as_ref().map_or(Ok(()), |key| set_key(&mut event, key));
        let headers = set_headers(&mut event, &record.headers);
        event.remember(record);
        (event, key.and(headers).err())
    }
}

pub(crate) fn set_key(event: &mut Event, key: &[u8]) -> Result<(), String> {
    if text(key).is_some_and(|key| event.set(PARTITION_KEY, key).is_ok()) {
        event.unset(BINARY_KEY);
        return Ok(());
    }
    event.set(PARTITION_KEY, &format!("{BINARY_PREFIX}{}", BASE64.encode(key))).map_err(|_| {
        format!(
            "the key has {} bytes, and must fit into an attribute of {ATTRIBUTE_BYTES_MAX} bytes",
            key.len()
        )
    })?;
    event.set(BINARY_KEY, "true").map_err(|it| it.to_string())
}

fn set_headers(event: &mut Event, headers: &[Header]) -> Result<(), String> {
    let mut rest = Vec::new();
    for (index, (name, value)) in headers.iter().enumerate() {
        if let (Some(name), Some(value)) = (text(name), value.as_deref().and_then(text)) {
            if !is_reserved(name)
                && name != KEYS
                && event.attribute(name).is_none()
                && event.set(name, value).is_ok()
            {
                continue;
            }
            if is_property(name) && event.others.iter().all(|(known, _)| known != name) {
                event.others.push((name.to_owned(), value.to_owned()));
            }
        }
        rest.push(json!([index, to_json(Some(name)), to_json(value.as_deref())]));
    }
    if rest.is_empty() {
        return Ok(());
    }
    event.set(HEADERS, &Value::Array(rest).to_string()).map_err(|_| {
        event.others.clear();
        format!("the headers that are not attributes need more than {ATTRIBUTE_BYTES_MAX} bytes in `{HEADERS}`")
    })
}

/// The record that an event becomes if it was read from a Kafka record in a topic of FerroMQ. The events of this
/// connector describe their records in attributes instead, which steps can change.
pub(crate) fn original(event: &Event) -> Option<Record> {
    let record =
        (event.is_of_kafka() && event.attribute(OFFSET).is_none()).then(|| event.to_record())?;

    // An event in RocketMQ's binding is written like all other events.
    let is_event = event.kind != PLAIN && record.headers.iter().any(|(name, _)| name == "CE_id");
    (!is_event).then_some(record)
}

/// The key of the record that an event becomes.
pub(crate) fn key(event: &Event) -> Option<Bytes> {
    event.group_as_key().or_else(|| event.key()).map(|key| key.into_owned().into())
}

/// The headers of the record that an event becomes: its extensions and its other properties.
pub(crate) fn headers(event: &Event) -> Result<Vec<Header>, String> {
    let listed = event.attribute(HEADERS).map(parse_headers).transpose()?.unwrap_or_default();
    let is_listed = |name: &str| listed.iter().any(|(_, (known, _))| known == name.as_bytes());
    // The tombstone of a change event has its key in `keys` too.
    let is_key = |name: &str| name == "keys" && event.kind.ends_with(".tombstone");
    // In a topic of FerroMQ, a header `CE_NAME` becomes the attribute `NAME` too.
    let is_echo = |name: &str, value: &str| {
        listed.iter().any(|(_, (known, known_value))| {
            known.strip_prefix(b"CE_") == Some(name.as_bytes())
                && known_value.as_deref() == Some(value.as_bytes())
        })
    };
    let is_header =
        |name: &str, value: &str| !is_reserved(name) && !is_key(name) && !is_echo(name, value);
    let extensions = event.extensions.iter().filter(|(name, value)| is_header(name, value));
    let properties = extensions.chain(event.others.iter().filter(|(name, _)| !is_listed(name)));
    let mut headers: Vec<Header> =
        properties.map(|(name, value)| (name.clone().into(), Some(value.clone().into()))).collect();
    for (index, header) in listed {
        headers.insert(index.min(headers.len()), header);
    }

    // A property with a name such as `id` is no attribute of a plain message.
    if event.kind == PLAIN {
        let mut hidden = event.to_record().headers;
        let is_written = |name: &Bytes| headers.iter().any(|(known, _)| known == name);
        hidden.retain(|(name, _)| name.iter().all(u8::is_ascii_lowercase) && !is_written(name));
        headers.extend(hidden);
    }
    Ok(headers)
}

fn parse_headers(list: &str) -> Result<Vec<(usize, Header)>, String> {
    let parse = |(index, name, value): (usize, Value, Value)| {
        Some((index, (from_json(name)??, from_json(value)?)))
    };
    let list = serde_json::from_str::<Vec<_>>(list).ok();
    let headers = list.and_then(|list| list.into_iter().map(parse).collect());
    headers.ok_or_else(|| {
        format!("the attribute `{HEADERS}` must be a JSON array of [index, name, value]")
    })
}

/// Text that an attribute can hold.
fn text(bytes: &[u8]) -> Option<&str> {
    std::str::from_utf8(bytes).ok().filter(|it| !it.is_empty() && !it.contains(char::is_control))
}

/// Whether an attribute has a meaning of its own, so that it never stands for a header.
fn is_reserved(name: &str) -> bool {
    const CORE: [&str; 6] =
        ["subject", "time", "datacontenttype", "dataschema", "contenttype", PARTITION_KEY];
    CORE.contains(&name)
        || [TOMBSTONE, BINARY_KEY, HEADERS, PARTITION, OFFSET, "ebhops", "ebreplay"].contains(&name)
}

/// Whether a header can be a message property without an effect on brokers, whose own properties are in capitals.
fn is_property(name: &str) -> bool {
    let is_attribute_name = name.bytes().all(|it| it.is_ascii_lowercase() || it.is_ascii_digit());
    !is_attribute_name
        && name.contains(char::is_lowercase)
        && !["CE_", "EB_", "_"].iter().any(|prefix| name.starts_with(prefix))
        && !protocol::properties::is_reserved(name)
}

fn to_json(bytes: Option<&[u8]>) -> Value {
    match bytes.map(|bytes| (bytes, text(bytes))) {
        None => Value::Null,
        Some((_, Some(text))) => text.into(),
        Some((bytes, None)) => json!({"base64": BASE64.encode(bytes)}),
    }
}

fn from_json(value: Value) -> Option<Option<Bytes>> {
    match value {
        Value::Null => Some(None),
        Value::String(text) => Some(Some(text.into())),
        other => Some(Some(BASE64.decode(other.get("base64")?.as_str()?).ok()?.into())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn header(name: &'static str, value: Option<&'static [u8]>) -> Header {
        (name.into(), value.map(Bytes::from_static))
    }

    fn event(record: &Record) -> Event {
        let (event, problem) = Origin::new("orders", 7 << 64, 3).event(record.clone());
        assert_eq!((event.check(), problem), (Ok(()), None));
        event
    }

    #[test]
    fn a_record_becomes_this_event() {
        let headers = vec![header("region", Some(b"eu")), header("orderId", Some(b"7"))];
        let key = Some("k".into());
        let value = Some("{}".into());
        let event = event(&Record { offset: 42, time_ms: 1500, key, value, headers });
        let attributes: Vec<String> =
            event.attributes().map(|(name, value)| format!("{name}={value}")).collect();
        assert_eq!(
            attributes.join(" "),
            "specversion=1.0 id=0000000000000007-3-42 source=/kafka/orders type=kafka.record subject=orders \
             time=1970-01-01T00:00:01.5Z kafkapartition=3 kafkaoffset=42 partitionkey=k region=eu \
             kafkaheaders=[[1,\"orderId\",\"7\"]]"
        );
        assert_eq!(event.others, [("orderId".to_owned(), "7".to_owned())]);
    }

    #[test]
    fn keys_and_headers_survive_an_event_and_its_message() {
        let all = vec![
            header("orderId", Some(b"1")),
            header("a", Some(b"1")),
            header("a", Some(b"2")),
            header("null", None),
            header("empty", Some(b"")),
            header("bytes", Some(b"\xff\x01\x02")),
            header("type", Some(b"mine")),
            header("DELAY", Some(b"3")),
            header("CE_id", Some(b"forged")),
            header("CE_x", Some(b"1")),
            header("kafkatombstone", Some(b"true")),
            header("", Some("中文".as_bytes())),
            header("padded", Some(b" eu ")),
            header("z", Some(b"last")),
        ];
        for wanted in [
            None,
            Some(&b""[..]),
            Some(b"\0\xff"),
            Some(b"base64:AA=="),
            Some(b" a b "),
            Some("键".as_bytes()),
        ] {
            let wanted = wanted.map(Bytes::from_static);
            let value = Some("v".into());
            let event = event(&Record {
                key: wanted.clone(),
                value,
                headers: all.clone(),
                ..Record::default()
            });
            assert_eq!((event.others.len(), event.attribute(TOMBSTONE)), (1, None));
            let (properties, body) = event.to_message();
            let mut read = Event::from_message("t", &properties, body).unwrap();
            read.show_key();
            for event in [read, event] {
                assert_eq!((key(&event), headers(&event)), (wanted.clone(), Ok(all.clone())));
            }
        }
    }

    #[test]
    fn a_key_that_no_attribute_can_hold_is_reported() {
        let record = Record { key: Some(vec![0; 7000].into()), ..Record::default() };
        let (event, problem) = Origin::new("orders", 0, 0).event(record);
        assert_eq!((event.id.as_str(), event.attribute(TOMBSTONE)), ("orders-0-0", Some("true")));
        assert!(problem.unwrap().starts_with("the key has 7000 bytes"));
    }
}
