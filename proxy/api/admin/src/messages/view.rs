//! Converts stored messages to the form in which the API returns them.

use std::cell::LazyCell;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use admin::locate::{Located, Position, is_held};
use admin::record::Contents;
use admin::text_search;
use admin::topics::KafkaTopic;
use api::{Error, Readable, Result};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use json::path::Path;
use protocol::name::TRANSACTION_HALF_TOPIC;
use protocol::properties::{self, name};
use protocol::record::Record;
use registry::{KeyFormat, Reading, Registry, TopicFormats};

use crate::messages::filter::Filter;
use crate::messages::path::{document, read_path};
use crate::messages::types::messages::{Held, Message};

/// The part of a body or a field that a list includes.
pub(crate) const PREVIEW_BYTES: usize = 512;
/// Limit (Message browser): Paths in `fields`.
const FIELDS_MAX: usize = 16;

/// The parts of a message that an answer includes.
#[derive(Debug, Clone)]
pub(crate) struct View {
    body_bytes_max: usize,
    fields: Vec<Path>,
    formats: Option<TopicFormats>,
    key_format: KeyFormat,
    kafka: Option<Arc<KafkaTopic>>,
    /// The check of each message, and whether it has refused one. Clones share the flag.
    readable: Option<Arc<(Readable, AtomicBool)>>,
}

impl View {
    pub(crate) const WHOLE: Self = Self {
        body_bytes_max: usize::MAX,
        fields: Vec::new(),
        formats: None,
        key_format: KeyFormat::Auto,
        kafka: None,
        readable: None,
    };
    pub(crate) const PREVIEW: Self = Self {
        body_bytes_max: PREVIEW_BYTES,
        fields: Vec::new(),
        formats: None,
        key_format: KeyFormat::Auto,
        kafka: None,
        readable: None,
    };

    /// A preview with the values at these paths, which are separated by commas.
    pub(crate) fn with_fields(paths: Option<&str>) -> Result<Self> {
        let invalid = |reason: String| Error::invalid_parameter("fields", reason);
        let mut view = Self::PREVIEW;
        let mut text = paths.unwrap_or_default().trim();
        while !text.is_empty() {
            let (path, rest) = read_path(text).map_err(invalid)?;
            view.fields.push(path);
            text = rest.trim_start_matches([',', ' ']);
            if view.fields.len() > FIELDS_MAX {
                return Err(invalid(format!(
                    "the parameter `fields` has more than {FIELDS_MAX} paths"
                )));
            }
        }
        Ok(view)
    }

    /// Makes the view decode Protobuf and Avro bodies.
    pub(crate) fn decoding(self, formats: Option<TopicFormats>) -> Self {
        Self { formats, ..self }
    }

    pub(crate) fn with_key_format(self, format: Option<KeyFormat>) -> Self {
        Self { key_format: format.unwrap_or_default(), ..self }
    }

    /// Makes the view give the partitions of records.
    pub(crate) fn with_partitions(self, topic: Option<KafkaTopic>) -> Self {
        Self { kafka: topic.map(Arc::new), ..self }
    }

    /// The values of `KEYS` that a key in a request can stand for.
    pub(crate) fn key_forms(&self, key: &str) -> Vec<String> {
        match &self.formats {
            Some(formats) => formats.key_forms(key),
            None => Registry::default().key_forms("", key),
        }
    }

    /// Makes the view leave out the messages that the caller may not read.
    pub(crate) fn only(self, readable: Option<Readable>) -> Self {
        Self { readable: readable.map(|it| Arc::new((it, AtomicBool::new(false)))), ..self }
    }

    /// Whether the view or one of its clones has left out a message.
    pub(crate) fn has_hidden(&self) -> bool {
        self.readable.as_ref().is_some_and(|it| it.1.load(Ordering::Relaxed))
    }

    /// This check precedes the filter, so that no answer depends on the contents of a hidden message.
    fn allows(&self, record: &Record<'_>) -> bool {
        let Some((readable, has_hidden)) = self.readable.as_deref() else { return true };
        let is_allowed = readable.allows(record.topic, record.properties);
        has_hidden.fetch_or(!is_allowed, Ordering::Relaxed);
        is_allowed
    }

    /// The message, if it matches. The filter sees a decoded body instead of the stored one.
    pub(crate) fn select(
        &self,
        filter: &Filter,
        broker: &str,
        record: &Record<'_>,
    ) -> Option<Message> {
        if !self.allows(record) {
            return None;
        }
        let decoded = LazyCell::new(|| self.decode(record));
        let body =
            if filter.reads_body() { readable(record, decoded.as_ref()) } else { record.body };
        let is_match = filter.matches(broker, &Record { body, ..record.clone() }, false);
        is_match.then(|| self.of(broker, record, decoded.as_ref()))
    }

    /// Whether a message that has the id in the filter also matches its other terms.
    pub(crate) fn matches(&self, filter: &Filter, Located { broker, message }: &Located) -> bool {
        let properties = message.encoded_properties();
        let record = message.record(&properties);
        let decoded = self.decode(&record);
        let body = readable(&record, decoded.as_ref());
        self.allows(&record)
            && filter.matches(&broker.name, &Record { body, ..record.clone() }, true)
    }

    fn decode(&self, record: &Record<'_>) -> Option<Reading> {
        self.formats.as_ref()?.read_value(record.properties, admin::record::value(record))
    }

    fn decode_key(&self, record: &Record<'_>, key: &[u8]) -> Option<Reading> {
        Reading::of_key(match &self.formats {
            Some(formats) => formats.decode_key(record.properties, key, self.key_format),
            None => Registry::default().decode_key(record.topic, key, self.key_format),
        })
    }

    pub(crate) fn of_located(&self, Located { broker, message }: &Located) -> Message {
        let properties = message.encoded_properties();
        let record = message.whole_record(&properties);
        let mut view = self.of(&broker.name, &record, self.decode(&record).as_ref());
        if is_held(&message.topic)
            && let Some(topic) = message.property(name::REAL_TOPIC)
        {
            let is_half = message.topic == TRANSACTION_HALF_TOPIC;
            view.held = Some(if is_half { Held::Transaction } else { Held::Delayed });
            view.held_state = message.held.as_ref().map(|held| held.state.into());
            view.queue =
                message.property(name::REAL_QUEUE_ID).and_then(|it| it.parse().ok()).unwrap_or(0);
            (view.topic, view.offset, view.position) = (topic.to_owned(), -1, message.offset_id());
        }
        view
    }

    /// The body of `record` must be decompressed.
    fn of(&self, broker: &str, record: &Record<'_>, decoded: Option<&Reading>) -> Message {
        let text = |bytes| String::from_utf8_lossy(bytes).into_owned();
        // `collect` would first build and sort a list, which costs more than a few insertions.
        let mut properties = BTreeMap::new();
        for (name, value) in properties::pairs(record.properties) {
            properties.insert(text(name), text(value));
        }
        let offset_id = protocol::id::encode_offset_id(record.store_host, record.physical_offset);
        let queue = record.queue_id;
        let offset = record.queue_offset;
        let contents = Contents::of(record);
        let stored_body = if contents.value.is_empty() { contents.value } else { record.body };
        let (body, body_base64) = body(stored_body, self.body_bytes_max);
        let partition = self.kafka.as_ref().and_then(|topic| topic.partition(broker, queue));
        let decoded_key = contents.key().and_then(|key| self.decode_key(record, key));
        Message {
            topic: record.topic.to_owned(),
            broker: broker.to_owned(),
            queue,
            offset,
            id: properties.get(name::UNIQ_KEY).unwrap_or(&offset_id).clone(),
            offset_id,
            position: Position { broker, queue, offset }.to_string(),
            stored_ms: record.store_timestamp,
            born_ms: record.born_timestamp,
            born_host: record.born_host.to_string(),
            reconsume_times: record.reconsume_times,
            tag: properties.get(name::TAGS).cloned(),
            keys: keys(properties.get(name::KEYS).map(String::as_str)),
            properties,
            size: stored_body.len(),
            truncated: record.body.len() > self.body_bytes_max,
            body,
            body_base64,
            tombstone: contents.is_tombstone.then_some(true),
            record: contents.parts(partition, self.body_bytes_max),
            decoded: decoded.map(|reading| reading.clone().shortened(self.body_bytes_max)),
            decoded_key: decoded_key.map(|reading| reading.shortened(self.body_bytes_max)),
            fields: self.fields(readable(record, decoded)),
            held: None,
            held_state: None,
        }
    }

    fn fields(&self, body: &[u8]) -> BTreeMap<String, String> {
        let mut fields = BTreeMap::new();
        let gbk = self.fields.first().and_then(|_| text_search::gbk(body));
        let body = gbk.as_deref().map_or(body, str::as_bytes);
        let Some(document) = self.fields.first().and_then(|_| document(body)) else {
            return fields;
        };
        for path in &self.fields {
            let found = path.search(&document);
            let values: Vec<_> = found.iter().take(PREVIEW_BYTES).map(|it| it.to_text()).collect();
            let text = match &values[..] {
                [] => continue,
                [one] => one.clone(),
                several => format!("[{}]", several.join(",")),
            };
            fields.insert(path.text().to_owned(), start(&text, PREVIEW_BYTES).to_owned());
        }
        fields
    }
}

/// The decoded body, or else the stored value.
fn readable<'a>(record: &Record<'a>, decoded: Option<&'a Reading>) -> &'a [u8] {
    decoded
        .and_then(|it| it.json.as_ref())
        .map_or_else(|| admin::record::value(record), |json| json.as_bytes())
}

pub(crate) fn keys(keys: Option<&str>) -> Vec<String> {
    keys.unwrap_or_default().split(' ').filter(|key| !key.is_empty()).map(str::to_owned).collect()
}

/// The first bytes of a body: as text if the whole body is UTF-8, and otherwise as Base64.
pub(crate) fn body(body: &[u8], bytes_max: usize) -> (Option<String>, Option<String>) {
    match std::str::from_utf8(body) {
        Ok(text) => (Some(start(text, bytes_max).to_owned()), None),
        Err(_) => (None, Some(BASE64_STANDARD.encode(&body[..body.len().min(bytes_max)]))),
    }
}

fn start(text: &str, bytes_max: usize) -> &str {
    (0..=bytes_max.min(text.len())).rev().find_map(|end| text.get(..end)).unwrap_or_default()
}

pub(crate) fn missing(missing: admin::scan::Missing) -> Vec<api::Missing> {
    missing
        .into_iter()
        .map(|(broker, error)| api::Missing { broker, error: error.to_string() })
        .collect()
}

/// The validated `limit` of a list.
pub(crate) fn limit(limit: Option<usize>) -> Result<usize> {
    api::ListQuery { limit, ..Default::default() }.limit()
}
