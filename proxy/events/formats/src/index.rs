//! The declared formats of all topics, and the choice of one for a message or an event.

use std::collections::HashMap;
use std::sync::{Arc, OnceLock};

use events::event::Event;
use protocol::name::{DEAD_LETTER_PREFIX, RETRY_PREFIX};
use protocol::properties::{self, name};
use serde::de::IgnoredAny;

use crate::format::{Decoder, Format, FormatKind};

const TYPE_PROPERTY: &str = "CE_type";
/// The event type of a plain message, whose type in the catalogue is its tag.
const PLAIN_TYPE: &str = "rocketmq.message";

/// The result for a body that has a format.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Decoded {
    pub format: FormatKind,
    /// The JSON text, or the reason why the body is damaged.
    pub json: Result<String, String>,
}

/// The formats of each topic. Those of a bus are listed under its topic.
#[derive(Debug, Default)]
pub struct Formats(HashMap<String, Arc<Types>>);

#[derive(Debug, Clone, Default)]
struct Types {
    named: HashMap<String, Arc<Entry>>,
    /// The format of the types that have none of their own.
    others: Option<Arc<Entry>>,
}

/// A format, which is compiled when a body first needs it.
#[derive(Debug)]
struct Entry {
    format: Format,
    decoder: OnceLock<Result<Decoder, String>>,
}

/// The formats that apply to the messages of one topic.
#[derive(Debug, Clone, Default)]
pub struct TopicFormats {
    own: Option<Arc<Types>>,
    /// For the retries and dead letters of a group, the formats of their original topics.
    origins: HashMap<String, Arc<Types>>,
}

impl Formats {
    /// Sets the format of a type or, without a name, of a whole topic. An equal format in `earlier` keeps its decoder.
    pub fn insert(&mut self, topic: &str, name: Option<&str>, format: Format, earlier: &Self) {
        let known = earlier.0.get(topic).and_then(|it| it.find(name));
        let entry = known.filter(|it| it.format == format).cloned();
        let entry = entry.unwrap_or_else(|| Arc::new(Entry { format, decoder: OnceLock::new() }));
        let types = Arc::make_mut(self.0.entry(topic.to_owned()).or_default());
        match name {
            Some(name) => drop(types.named.insert(name.to_owned(), entry)),
            None => types.others = Some(entry),
        }
    }

    /// `may_read` is asked for the original topics of retries and dead letters, because decoding reveals a schema.
    pub fn of_topic(&self, topic: &str, may_read: &dyn Fn(&str) -> bool) -> TopicFormats {
        let mut origins = HashMap::new();
        if topic.starts_with(DEAD_LETTER_PREFIX) || topic.starts_with(RETRY_PREFIX) {
            origins.clone_from(&self.0);
            origins.retain(|origin, _| may_read(origin));
        }
        TopicFormats { own: self.0.get(topic).cloned(), origins }
    }
}

impl TopicFormats {
    pub fn is_empty(&self) -> bool {
        self.own.is_none() && self.origins.is_empty()
    }

    /// Decodes a decompressed body. Returns `None` if it has no format, or is a JSON object or array.
    pub fn decode_message(&self, stored_properties: &[u8], body: &[u8]) -> Option<Decoded> {
        let property = |name: &str| properties::get_str(stored_properties, name);
        let types = self.own.as_ref().or_else(|| self.origins.get(property(name::RETRY_TOPIC)?))?;
        // An event without data is stored with a body of one byte.
        let event = || Event::from_message("", stored_properties, body.to_vec().into());
        if body.len() == 1 && event().is_ok_and(|it| it.data.is_none()) {
            return None;
        }
        let kind = property(TYPE_PROPERTY).filter(|it| *it != PLAIN_TYPE);
        types.decode(kind.or_else(|| property(name::TAGS)).unwrap_or_default(), body)
    }

    /// Like [`Self::decode_message`], for the data of an event.
    pub fn decode_event(&self, event: &Event) -> Option<Decoded> {
        let name = match event.kind.as_str() {
            PLAIN_TYPE => event.attribute("tags").unwrap_or_default(),
            kind => kind,
        };
        self.own.as_ref()?.decode(name, event.data.as_ref()?)
    }
}

impl Types {
    fn find(&self, name: Option<&str>) -> Option<&Arc<Entry>> {
        name.and_then(|name| self.named.get(name)).or(self.others.as_ref())
    }

    fn decode(&self, name: &str, body: &[u8]) -> Option<Decoded> {
        let Entry { format, decoder } = &**self.find(Some(name))?;
        // Producers may be changing from JSON to a binary format.
        if matches!(body, [b'{' | b'[', ..]) && serde_json::from_slice::<IgnoredAny>(body).is_ok() {
            return None;
        }
        let json = match decoder.get_or_init(|| format.compile().map_err(|it| it.to_string())) {
            Ok(decoder) => decoder.decode(body),
            Err(reason) => Err(reason.clone()),
        };
        Some(Decoded { format: format.kind(), json })
    }
}
