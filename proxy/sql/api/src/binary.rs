//! Decodes Protobuf and Avro bodies and keys, and counts the damaged ones.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use registry::{Formats, Key, KeyFormat, TopicFormats};
use sql::{Body, Content, Decoder, Row};

/// The formats as they were at the start of a query, and the damaged bodies that the query has used.
#[derive(Debug, Default)]
pub(crate) struct Decoding {
    formats: Arc<Formats>,
    damaged: AtomicU64,
    first_damage: OnceLock<String>,
}

struct TopicDecoder {
    topic: String,
    formats: TopicFormats,
    has_key_subject: bool,
    query: Arc<Decoding>,
}

impl Decoding {
    pub(crate) fn new(formats: Arc<Formats>) -> Arc<Self> {
        Arc::new(Self { formats, ..Self::default() })
    }

    pub(crate) fn decoder(
        self: &Arc<Self>,
        topic: &str,
        may_read: &dyn Fn(&str) -> bool,
    ) -> Arc<dyn Decoder> {
        let formats = self.formats.of_topic(topic, may_read);
        let has_key_subject = self.has_key_subject(topic);
        Arc::new(TopicDecoder {
            topic: topic.to_owned(),
            formats,
            has_key_subject,
            query: self.clone(),
        })
    }

    pub(crate) fn has_key_subject(&self, topic: &str) -> bool {
        self.formats.registry().keys_of(topic).next().is_some()
    }

    fn count_damage(&self, row: &Row, reason: &str) -> Body {
        let Row { broker, queue, offset, .. } = row;
        self.damaged.fetch_add(1, Ordering::Relaxed);
        self.first_damage.get_or_init(|| format!("{broker}:{queue}:{offset}: {reason}"));
        Body::Damaged
    }

    pub(crate) fn damaged(&self) -> u64 {
        self.damaged.load(Ordering::Relaxed)
    }

    pub(crate) fn first_damage(&self) -> Option<String> {
        self.first_damage.get().cloned()
    }
}

impl Decoder for TopicDecoder {
    fn to_json(&self, row: &Row) -> Option<Body> {
        let decoded = match &row.content {
            Content::Message(it) => self.formats.decode_message(&it.properties, &it.body),
            _ => self.formats.decode_event(row.event()?),
        };
        Some(match decoded?.json {
            Ok(json) => Body::Json(json),
            Err(reason) => self.query.count_damage(row, &reason),
        })
    }

    fn key_to_json(&self, row: &Row, key: &[u8]) -> Option<Body> {
        match self.query.formats.registry().decode_key(&self.topic, key, KeyFormat::Auto) {
            Ok(Key::Json { json, .. }) => Some(Body::Json(json)),
            Ok(Key::Text(_) | Key::Binary) => None,
            Err(reason) => Some(self.query.count_damage(row, &reason)),
        }
    }

    fn has_key_subject(&self) -> bool {
        self.has_key_subject
    }
}
