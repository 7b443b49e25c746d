//! Decodes Protobuf and Avro bodies for the columns `body` and `data`, and counts the damaged ones.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use registry::{Formats, TopicFormats};
use sql::{Body, Content, Decoder, Row};

/// The formats as they were at the start of a query, and the damaged bodies that the query has used.
#[derive(Debug, Default)]
pub(crate) struct Decoding {
    formats: Arc<Formats>,
    damaged: AtomicU64,
    first_damage: OnceLock<String>,
}

struct TopicDecoder {
    formats: TopicFormats,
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
        Arc::new(TopicDecoder { formats, query: self.clone() })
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
            Err(reason) => {
                let Row { broker, queue, offset, .. } = row;
                self.query.damaged.fetch_add(1, Ordering::Relaxed);
                self.query
                    .first_damage
                    .get_or_init(|| format!("{broker}:{queue}:{offset}: {reason}"));
                Body::Damaged
            }
        })
    }
}
