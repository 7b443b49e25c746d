//! A received message, with the data needed to acknowledge it.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use protocol::grpc;

use crate::body;
use crate::clock;
use crate::endpoints::Address;
use crate::id::Ids;
use crate::message::Message;
use crate::name::Topic;

/// A received message. It is redelivered unless it is acknowledged before its invisible duration
/// ends.
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub struct Delivery {
    /// The topic from which the message was received.
    pub topic: Topic,
    /// The id of the message. A redelivery has the same id.
    pub message_id: String,
    /// The payload, decompressed.
    pub body: Bytes,
    /// The tag, by which consumers can filter.
    pub tag: Option<String>,
    /// The keys by which the message can be looked up.
    pub keys: Vec<String>,
    /// The user properties.
    pub properties: BTreeMap<String, String>,
    /// The message group of an ordered message.
    pub message_group: Option<String>,
    /// The lite topic under `topic` to which the message was sent.
    pub lite_topic: Option<String>,
    /// The earliest delivery time of a delayed message.
    pub delivery_time: Option<SystemTime>,
    /// The trace context of the producer, usually a W3C `traceparent` value.
    pub trace_context: Option<String>,
    /// The host of the producer.
    pub born_host: String,
    /// The time at which the producer sent the message.
    pub born_time: Option<SystemTime>,
    /// The time at which the broker stored the message.
    pub store_time: Option<SystemTime>,
    /// The delivery attempt, starting at 1.
    pub attempt: u32,
    /// The id of the queue on its broker.
    pub queue_id: i32,
    /// The offset of the message in its queue.
    pub queue_offset: i64,
    /// The handle that identifies this delivery in an acknowledgement.
    pub receipt_handle: String,
    /// The proxy that delivered the message and renews its receipt. A delivery for a test has none.
    pub(crate) proxy: Option<Address>,
}

impl Delivery {
    /// Creates the first delivery of a message without a server, for tests of an application's own
    /// code. It has a new message id and cannot be acknowledged. Assign to the fields to simulate
    /// other cases.
    pub fn for_test(message: Message) -> Self {
        let now_ms = clock::now_ms();
        let now = SystemTime::UNIX_EPOCH + Duration::from_millis(now_ms.unsigned_abs());

        Self {
            topic: message.topic,
            message_id: Ids::new(rand::random(), std::process::id()).next(now_ms),
            body: message.body,
            tag: message.tag,
            keys: message.keys,
            properties: message.properties,
            message_group: message.message_group,
            lite_topic: message.lite_topic,
            delivery_time: message.delivery_time,
            trace_context: message.trace_context,
            born_host: "localhost".to_owned(),
            born_time: Some(now),
            store_time: Some(now),
            attempt: 1,
            queue_id: 0,
            queue_offset: 0,
            receipt_handle: String::new(),
            proxy: None,
        }
    }

    /// Decodes a received message. Also returns an error if the body is damaged.
    pub(crate) fn open(message: grpc::Message, proxy: &Address) -> (Self, Option<body::BodyError>) {
        let system = message.system_properties.unwrap_or_default();
        let digest = body::verify(&message.body, system.body_digest.as_ref());
        let unpacked =
            digest.and_then(|()| body::unpack(message.body.clone(), system.body_encoding));
        let (body, damage) = match unpacked {
            Ok(body) => (body, None),
            Err(error) => (message.body, Some(error)),
        };

        let topic = message.topic.unwrap_or_default();
        let time =
            |time: Option<prost_types::Timestamp>| time.and_then(|time| time.try_into().ok());
        let delivery = Self {
            topic: Topic::received(&topic.name),
            message_id: system.message_id,
            body,
            tag: system.tag,
            keys: system.keys,
            properties: message.user_properties.into_iter().collect(),
            message_group: system.message_group,
            lite_topic: system.lite_topic,
            delivery_time: time(system.delivery_timestamp),
            trace_context: system.trace_context,
            born_host: system.born_host,
            born_time: time(system.born_timestamp),
            store_time: time(system.store_timestamp),
            attempt: system.delivery_attempt.unwrap_or_default().try_into().unwrap_or(1).max(1),
            queue_id: system.queue_id,
            queue_offset: system.queue_offset.unwrap_or_default(),
            receipt_handle: system.receipt_handle.unwrap_or_default(),
            proxy: Some(proxy.clone()),
        };
        (delivery, damage)
    }
}

#[cfg(test)]
mod tests {
    use protocol::grpc::{Digest, DigestType, SystemProperties};

    use super::*;

    fn message(body: &'static [u8], checksum: &str) -> grpc::Message {
        grpc::Message {
            topic: Some(grpc::Resource { name: "orders".to_owned(), ..Default::default() }),
            system_properties: Some(SystemProperties {
                body_digest: Some(Digest {
                    r#type: DigestType::Md5.into(),
                    checksum: checksum.to_owned(),
                }),
                ..Default::default()
            }),
            body: Bytes::from_static(body),
            ..Default::default()
        }
    }

    #[test]
    fn a_damaged_body_is_told_from_a_whole_one() {
        let proxy: Address = "a:1".parse().unwrap();
        let (delivery, damage) =
            Delivery::open(message(b"123456789", "25F9E794323B453885F5181F1B624D0B"), &proxy);
        assert_eq!((delivery.body.as_ref(), damage), (&b"123456789"[..], None));
        assert_eq!((delivery.attempt, delivery.topic.as_str()), (1, "orders"));
        let (delivery, damage) = Delivery::open(message(b"12345678", "25"), &proxy);
        assert_eq!(delivery.body, "12345678");
        assert!(damage.is_some());
        Delivery::open(grpc::Message::default(), &proxy);
    }
}
