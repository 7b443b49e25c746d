//! A message to send, checked when it is built.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use protocol::grpc::{self, Encoding, MessageType};
use protocol::properties::is_reserved;
use protocol::properties::name::EXPECTED_KEY_OFFSET;

use crate::body;
use crate::error::Error;
use crate::name::{Topic, check_lite_topic};
use crate::retry;

pub(crate) const PROPERTIES_MAX: usize = 128;
pub(crate) const PROPERTIES_BYTES_MAX: usize = 16 * 1024;
const MESSAGE_GROUP_BYTES_MAX: usize = 63;
const RECOVERY_MAX: Duration = Duration::from_secs(3600);

/// A message to send. Create it with [`Message::builder`].
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub struct Message {
    /// The topic to which the message is sent.
    pub topic: Topic,
    /// The payload, which the server does not interpret.
    pub body: Bytes,
    /// The tag, by which consumers can filter.
    pub tag: Option<String>,
    /// The keys by which the message can be looked up.
    pub keys: Vec<String>,
    /// The user properties.
    pub properties: BTreeMap<String, String>,
    /// Messages with the same message group are consumed in the order in which they were sent.
    pub message_group: Option<String>,
    /// The lite topic under `topic` that receives the message.
    pub lite_topic: Option<String>,
    /// The earliest time at which the message is delivered.
    pub delivery_time: Option<SystemTime>,
    /// The priority. A priority topic delivers higher values first.
    pub priority: Option<i32>,
    /// The trace context, usually a W3C `traceparent` value.
    pub trace_context: Option<String>,
    /// The time after which the server checks an unresolved transaction.
    pub transaction_recovery: Option<Duration>,
    /// The delivery time that was computed from a delay. The application may have changed
    /// `delivery_time` since.
    end_of_delay: Option<SystemTime>,
}

/// Builds a [`Message`].
#[derive(Debug)]
pub struct Builder {
    message: Result<Message, Error>,
}

impl Message {
    /// Starts a message for `topic`. [`Builder::build`] reports invalid values.
    pub fn builder(topic: &str, body: impl Into<Bytes>) -> Builder {
        let message = Topic::new(topic).map(|topic| Self {
            topic,
            body: body.into(),
            tag: None,
            keys: Vec::new(),
            properties: BTreeMap::new(),
            message_group: None,
            lite_topic: None,
            delivery_time: None,
            priority: None,
            trace_context: None,
            transaction_recovery: None,
            end_of_delay: None,
        });
        Builder { message }
    }

    /// The part of the delay of [`Builder::deliver_after`] that has not passed yet. It is sent as a
    /// duration, so the delay is right even if the clocks of client and broker differ.
    pub fn remaining_delay(&self) -> Option<Duration> {
        let end = self.end_of_delay.filter(|end| self.delivery_time == Some(*end))?;
        Some(end.duration_since(now()).unwrap_or_default())
    }

    /// The message type, which the topic must accept.
    pub(crate) fn kind(&self) -> MessageType {
        match self {
            Self { message_group: Some(_), .. } => MessageType::Fifo,
            Self { delivery_time: Some(_), .. } => MessageType::Delay,
            Self { lite_topic: Some(_), .. } => MessageType::Lite,
            Self { priority: Some(_), .. } => MessageType::Priority,
            _ => MessageType::Normal,
        }
    }
}

impl Builder {
    fn with(mut self, set: impl FnOnce(&mut Message) -> Result<(), Error>) -> Self {
        self.message = self.message.and_then(|mut message| set(&mut message).map(|()| message));
        self
    }

    /// Sets the tag, by which consumers can filter. A tag must not contain `|`.
    pub fn tag(self, tag: impl Into<String>) -> Self {
        self.with(|message| {
            let tag = tag.into();
            check_text("the tag", &tag)?;
            if tag.contains('|') {
                return Err(Error::invalid("the tag", "it must not contain `|`"));
            }
            message.tag = Some(tag);
            Ok(())
        })
    }

    /// Adds a key by which the message can be looked up. A message can have several keys.
    pub fn key(self, key: impl Into<String>) -> Self {
        self.with(|message| {
            let key = key.into();
            check_text("the key", &key)?;
            message.keys.push(key);
            Ok(())
        })
    }

    /// Adds a user property. The names of system properties are reserved.
    pub fn property(self, key: impl Into<String>, value: impl Into<String>) -> Self {
        self.with(|message| {
            let key = key.into();
            let value = value.into();
            check_text("the property", &key)?;

            if value.chars().any(char::is_control) {
                let why = format!("the value of `{key}` contains control characters");
                return Err(Error::invalid("the property", why));
            }
            if is_reserved(&key) {
                return Err(Error::invalid(
                    "the property",
                    format!("`{key}` is reserved for a system property"),
                ));
            }

            message.properties.insert(key, value);
            Ok(())
        })
    }

    /// Sets the message group. Messages with the same message group are consumed in the order in
    /// which they were sent.
    pub fn message_group(self, group: impl Into<String>) -> Self {
        self.with(|message| {
            let group = group.into();
            check_text("the message group", &group)?;
            if group.len() > MESSAGE_GROUP_BYTES_MAX {
                let why = format!("it is longer than {MESSAGE_GROUP_BYTES_MAX} bytes");
                return Err(Error::invalid("the message group", why));
            }
            message.message_group = Some(group);
            Ok(())
        })
    }

    /// Sends the message to a lite topic under the message's topic. The first message creates the
    /// lite topic.
    pub fn lite_topic(self, name: impl Into<String>) -> Self {
        self.with(|message| {
            let name = name.into();
            check_lite_topic(&name)?;
            message.lite_topic = Some(name);
            Ok(())
        })
    }

    /// Delays the delivery until the broker's clock reaches `time`.
    pub fn deliver_at(self, time: SystemTime) -> Self {
        self.with(|message| {
            message.delivery_time = Some(time);
            Ok(())
        })
    }

    /// Delays the delivery by `delay`, counted from this call.
    pub fn deliver_after(self, delay: Duration) -> Self {
        self.with(|message| {
            let time = now().checked_add(delay);
            let time = time.ok_or_else(|| {
                Error::invalid(
                    "the delay",
                    "it is too long: the delivery time would be out of range",
                )
            })?;
            message.delivery_time = Some(time);
            message.end_of_delay = Some(time);
            Ok(())
        })
    }

    /// Sets the priority, which must not be negative. A priority topic delivers higher values
    /// first.
    pub fn priority(self, priority: i32) -> Self {
        self.with(|message| {
            if priority < 0 {
                return Err(Error::invalid("the priority", "it is negative"));
            }
            message.priority = Some(priority);
            Ok(())
        })
    }

    /// Makes the send conditional, on a compacted topic. The message is stored only if the latest
    /// message with its key has this offset or, with `None`, if the key has no message. Otherwise
    /// the send fails with [`Error::Conflict`].
    pub fn expected_offset(self, offset: Option<i64>) -> Self {
        let offset = offset.map_or_else(|| "none".to_owned(), |offset| offset.to_string());
        self.property(EXPECTED_KEY_OFFSET, offset)
    }

    /// Sets the trace context that travels with the message, usually a W3C `traceparent` value.
    pub fn trace_context(self, context: impl Into<String>) -> Self {
        self.with(|message| {
            message.trace_context = Some(context.into());
            Ok(())
        })
    }

    /// Sets the time after which the server checks an unresolved transaction. The limit is one
    /// hour.
    pub fn transaction_recovery(self, after: Duration) -> Self {
        self.with(|message| {
            if after > RECOVERY_MAX {
                return Err(Error::invalid("the transaction recovery", "the limit is one hour"));
            }
            message.transaction_recovery = Some(after);
            Ok(())
        })
    }

    /// Returns the message.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Invalid`] for the first invalid value that the builder was given. It also
    /// does so if the properties exceed their limits, or if more than one of message group, lite
    /// topic, delivery time and priority is set.
    pub fn build(self) -> Result<Message, Error> {
        let message = self.message?;

        let kinds = [
            message.message_group.is_some(),
            message.lite_topic.is_some(),
            message.delivery_time.is_some(),
            message.priority.is_some(),
        ];
        if kinds.into_iter().filter(|given| *given).count() > 1 {
            let why =
                "only one of message group, lite topic, delivery time and priority can be set";
            return Err(Error::invalid("the message", why));
        }

        let bytes = message.properties.iter().map(|(key, value)| key.len() + value.len());
        let keys = message.keys.iter().map(String::len);
        let tag = message.tag.iter().map(String::len);
        if message.properties.len() > PROPERTIES_MAX
            || bytes.chain(keys).chain(tag).sum::<usize>() > PROPERTIES_BYTES_MAX
        {
            let why = format!(
                "the limits are {PROPERTIES_MAX} properties and {PROPERTIES_BYTES_MAX} bytes, \
                 including keys and tag"
            );
            return Err(Error::invalid("the properties", why));
        }
        Ok(message)
    }
}

fn now() -> SystemTime {
    let now_ms = u64::try_from(crate::clock::now_ms()).unwrap_or_default();
    SystemTime::UNIX_EPOCH + Duration::from_millis(now_ms)
}

fn check_text(what: &'static str, text: &str) -> Result<(), Error> {
    if text.trim().is_empty() {
        return Err(Error::invalid(what, "it is blank"));
    }
    if text.chars().any(char::is_control) {
        return Err(Error::invalid(what, "it contains control characters"));
    }
    Ok(())
}

/// The fields that the producer adds to a message.
#[derive(Debug)]
pub(crate) struct Envelope<'a> {
    pub(crate) namespace: &'a str,
    pub(crate) hostname: &'a str,
    pub(crate) id: String,
    pub(crate) kind: MessageType,
    pub(crate) now_ms: i64,
    /// The minimum size of a body that is compressed.
    pub(crate) compress_from: Option<usize>,
}

impl Envelope<'_> {
    /// Converts a message to its gRPC form. The queue is set later, for each attempt.
    pub(crate) fn encode(self, message: &Message) -> grpc::Message {
        let is_large = self.compress_from.is_some_and(|from| message.body.len() >= from);
        let packed = if is_large { body::pack(&message.body) } else { None };
        let encoding = if packed.is_some() { Encoding::Gzip } else { Encoding::Identity };
        let now = Duration::from_millis(u64::try_from(self.now_ms).unwrap_or_default());

        grpc::Message {
            topic: Some(grpc::Resource {
                resource_namespace: self.namespace.to_owned(),
                name: message.topic.as_str().to_owned(),
            }),
            user_properties: message
                .properties
                .iter()
                .map(|(key, value)| (key.clone(), value.clone()))
                .collect(),
            system_properties: Some(grpc::SystemProperties {
                tag: message.tag.clone(),
                keys: message.keys.clone(),
                message_id: self.id,
                body_encoding: encoding.into(),
                message_type: self.kind.into(),
                born_timestamp: Some((SystemTime::UNIX_EPOCH + now).into()),
                born_host: self.hostname.to_owned(),
                delivery_timestamp: message.delivery_time.map(prost_types::Timestamp::from),
                // Other proxies ignore this field of a sent message, and use the delivery time.
                invisible_duration: message.remaining_delay().map(retry::to_wire),
                message_group: message.message_group.clone(),
                lite_topic: message.lite_topic.clone(),
                trace_context: message.trace_context.clone(),
                orphaned_transaction_recovery_duration: message
                    .transaction_recovery
                    .map(retry::to_wire),
                priority: message.priority,
                ..Default::default()
            }),
            body: packed.unwrap_or_else(|| message.body.clone()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn builder() -> Builder {
        Message::builder("orders", "body")
    }

    #[test]
    fn what_the_server_would_refuse_is_refused_when_built() {
        let long = "x".repeat(64);
        for (what, builder) in [
            ("topic", Message::builder("no such/topic", "body")),
            ("blank tag", builder().tag(" ")),
            ("bar in tag", builder().tag("a|b")),
            ("blank key", builder().key("")),
            ("control character", builder().key("a\u{1}")),
            ("reserved property", builder().property("UNIQ_KEY", "x")),
            ("blank property", builder().property("", "x")),
            ("control value", builder().property("a", "\u{2}")),
            ("long group", builder().message_group(long)),
            ("lite topic", builder().lite_topic("a b")),
            ("lite and ordered", builder().lite_topic("a").message_group("g")),
            ("priority", builder().priority(-1)),
            ("recovery", builder().transaction_recovery(Duration::from_secs(3601))),
            ("long delay", builder().deliver_after(Duration::MAX)),
            ("large", builder().property("a", "x".repeat(17_000))),
            ("two kinds", builder().message_group("g").deliver_after(Duration::from_secs(1))),
            ("many", (0..129).fold(builder(), |b, n| b.property(format!("p{n}"), "x"))),
        ] {
            assert!(matches!(builder.build(), Err(Error::Invalid { .. })), "{what}");
        }
    }

    #[test]
    fn a_message_is_encoded_as_it_was_built() {
        let message = builder().tag("a").key("k").property("p", "v").message_group("g").build();
        let message = message.unwrap();
        let envelope = |compress_from| Envelope {
            namespace: "",
            hostname: "here",
            id: "01".to_owned(),
            kind: message.kind(),
            now_ms: 1500,
            compress_from,
        };
        let encoded = envelope(None).encode(&message);
        let system = encoded.system_properties.clone().unwrap();
        assert_eq!(system.message_type(), MessageType::Fifo);
        assert_eq!(system.born_timestamp.unwrap().nanos, 500_000_000);
        assert_eq!((system.tag.as_deref(), system.keys), (Some("a"), vec!["k".to_owned()]));
        assert_eq!(encoded.user_properties["p"], "v");
        assert_eq!(encoded.body, "body");
        // A body that does not shrink is sent uncompressed.
        assert_eq!(envelope(Some(1)).encode(&message), encoded);
    }

    #[test]
    fn a_long_body_is_packed_if_wanted() {
        let message = Message::builder("orders", vec![0; 8192]).build().unwrap();
        let namespace = "";
        let hostname = "";
        let id = String::new();
        let kind = message.kind();
        let now_ms = 0;
        let compress_from = Some(4096);
        let encoded =
            Envelope { namespace, hostname, id, kind, now_ms, compress_from }.encode(&message);
        let encoding = encoded.system_properties.unwrap().body_encoding;
        assert_eq!(encoding, Encoding::Gzip as i32);
        assert_eq!(body::unpack(encoded.body, encoding).unwrap(), message.body);
    }
}
