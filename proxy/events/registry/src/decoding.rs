//! Turns a body into JSON, by the id in its prefix or else by the schema that is declared for its topic.

use std::collections::{HashMap, HashSet};
use std::sync::{Arc, OnceLock};

use events::event::{DataForm, Event};
use formats::{Decoder, Format, FormatKind, Framing, one_reading, split_prefix};
use protocol::kafka;
use protocol::name::{DEAD_LETTER_PREFIX, RETRY_PREFIX};
use protocol::properties::{self, name as property};
use serde::de::IgnoredAny;

use crate::error::unknown_id;
use crate::key::{Key, KeyFormat};
use crate::name::{self, Owner, Place, Scope};
use crate::reading::Reading;
use crate::registry::Registry;
use crate::subject::Subject;

const TYPE_PROPERTY: &str = "CE_type";
/// The event type of a plain message, whose type in the catalogue is its tag.
const PLAIN_TYPE: &str = "rocketmq.message";
const TWO_FRAMINGS: &str = "the body can be read with and without Confluent's prefix; declare a format whose `framing` is `confluent` or `none`";

/// The result for a body that has a schema.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Decoded {
    pub format: FormatKind,
    /// The JSON text, or the reason why the body cannot be decoded.
    pub json: Result<String, String>,
}

/// The registry with its compiled formats. Those of a bus are listed under its topic.
#[derive(Debug, Default)]
pub struct Formats {
    registry: Arc<Registry>,
    /// The bus of each topic that has one.
    buses: HashMap<String, String>,
    declared: HashMap<String, Types>,
    /// The topics that have an Avro or Protobuf subject.
    binary_topics: OnceLock<HashSet<String>>,
}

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

/// The schemas for the messages of one topic.
#[derive(Debug, Clone, Default)]
pub struct TopicFormats {
    all: Arc<Formats>,
    topic: String,
    /// For the retries and dead letters of a group, the original topics that the caller may not read.
    hidden: Option<HashSet<String>>,
}

/// The event type of a message, or else its tag.
pub fn type_of_message(stored_properties: &[u8]) -> &str {
    let get = |name: &str| properties::get_str(stored_properties, name);
    get(TYPE_PROPERTY)
        .filter(|it| *it != PLAIN_TYPE)
        .or_else(|| get(property::TAGS))
        .unwrap_or_default()
}

fn type_of_event(event: &Event) -> &str {
    match event.kind.as_str() {
        PLAIN_TYPE => event.attribute("tags").unwrap_or_default(),
        kind => kind,
    }
}

pub(crate) fn is_json(body: &[u8]) -> bool {
    matches!(body, [b'{' | b'[', ..]) && serde_json::from_slice::<IgnoredAny>(body).is_ok()
}

impl Formats {
    pub fn new(registry: Arc<Registry>, buses: HashMap<String, String>) -> Self {
        Self { registry, buses, ..Self::default() }
    }

    pub fn registry(&self) -> &Arc<Registry> {
        &self.registry
    }

    /// Sets the format of a type or, without a name, of a whole topic. An equal format in `earlier` keeps its decoder.
    pub fn insert(&mut self, topic: &str, name: Option<&str>, format: Format, earlier: &Self) {
        let entry = earlier.declared(topic, name).filter(|it| it.format == format).cloned();
        let entry = entry.unwrap_or_else(|| Arc::new(Entry { format, decoder: OnceLock::new() }));
        let types = self.declared.entry(topic.to_owned()).or_default();
        match name {
            Some(name) => drop(types.named.insert(name.to_owned(), entry)),
            None => types.others = Some(entry),
        }
    }

    /// The declared format of a type or, without one, of a whole topic.
    pub fn format_of(&self, topic: &str, kind: Option<&str>) -> Option<&Format> {
        self.declared(topic, kind).map(|it| &it.format)
    }

    /// The Protobuf message that this format selects.
    pub fn message_of(&self, topic: &str, kind: Option<&str>) -> Option<&str> {
        self.format_of(topic, kind)?.message.as_deref()
    }

    /// The subject that says how the bodies of a type or a whole topic are encoded. A JSON Schema comes last, because it
    /// can also describe decoded bodies.
    pub fn subject_of(&self, topic: &str, kind: Option<&str>) -> Option<&Subject> {
        let bus = self.buses.get(topic);
        let declared = self.format_of(topic, kind).map(Format::kind);
        let typed = kind
            .filter(|kind| self.declared.get(topic).is_some_and(|it| it.named.contains_key(*kind)));
        let names = match declared {
            Some(_) => {
                [bus.map(|it| format!("bus:{it}")), Some(format!("topic:{topic}"))].map(|channel| {
                    let scope = Scope::new(channel?, typed);
                    let decoder = self.registry.decoder(&scope);
                    Some(decoder.map_or_else(|| scope.format_subject(), |it| it.name.clone()))
                })
            }
            None => [
                bus.zip(kind).map(|(bus, kind)| name::of_type(bus, kind)),
                kind.map(|it| name::of_tag(topic, it)),
            ],
        };
        let own = names
            .iter()
            .flatten()
            .filter_map(|it| self.registry.subject(it))
            .filter(|it| !it.of_topic || it.decoding.is_some() && declared.is_some());
        let whole = self.registry.values_of(topic).filter(|it| it.of_topic && typed.is_none());
        let found = own.chain(whole).filter_map(|it| Some((it, self.registry.format_of(it)?)));
        let fitting = found.filter(|it| declared.is_none_or(|format| format == it.1));
        fitting.min_by_key(|it| it.1 == FormatKind::Json).map(|it| it.0)
    }

    /// `may_read` is asked for the original topics of retries and dead letters, because decoding reveals a schema.
    pub fn of_topic(
        self: &Arc<Self>,
        topic: &str,
        may_read: &dyn Fn(&str) -> bool,
    ) -> TopicFormats {
        let has_copies = topic.starts_with(DEAD_LETTER_PREFIX) || topic.starts_with(RETRY_PREFIX);
        let hidden = (has_copies && !self.declared.contains_key(topic)).then(|| {
            let with_subject = self.registry.subjects().filter_map(|it| match it.owner() {
                Owner::Topic(topic) => Some(topic),
                _ => None,
            });
            let topics = self
                .declared
                .keys()
                .chain(self.buses.keys())
                .map(String::as_str)
                .chain(with_subject);
            topics.filter(|it| !may_read(it)).map(str::to_owned).collect()
        });
        TopicFormats { all: self.clone(), topic: topic.to_owned(), hidden }
    }

    /// Whether a format or a subject declares Avro or Protobuf for some bodies of a topic.
    pub fn is_binary(&self, topic: &str) -> bool {
        let find = || {
            let mut topics = HashSet::new();
            let mut buses = HashSet::new();
            for subject in self.registry.subjects() {
                let schema = subject.newest().and_then(|it| self.registry.schema_of(it).ok());
                match Place::of(&subject.name) {
                    _ if schema.is_none_or(|it| it.definition.format == FormatKind::Json) => {
                        continue;
                    }
                    Place::Type { bus, .. } if !subject.of_topic => _ = buses.insert(bus),
                    Place::Tag { topic, .. } => _ = topics.insert(topic.to_owned()),
                    _ => {}
                }
                topics.extend(subject.named_topic.clone());
            }
            topics.extend(
                self.buses.iter().filter(|it| buses.contains(&**it.1)).map(|it| it.0.clone()),
            );
            topics
        };
        self.declared.contains_key(topic) || self.binary_topics.get_or_init(find).contains(topic)
    }

    /// Whether a body can have a schema. This test is cheap enough for every event.
    pub fn applies(&self, topic: &str, body: &[u8]) -> bool {
        split_prefix(body).is_some() || self.is_binary(topic)
    }

    /// Adds the JSON of its data to an event, for rules and flows. The data keeps its bytes.
    pub fn attach(&self, topic: &str, event: &mut Event) {
        let Some(body) = event.data.as_ref().filter(|it| !it.is_empty() && self.applies(topic, it))
        else {
            return;
        };
        // The event remembers that its data is JSON, so patterns do not check it again.
        if matches!(body.trim_ascii_start(), [b'{' | b'[', ..])
            && matches!(event.stored_form(), DataForm::Json(_))
        {
            return;
        }
        let json = self.decode(topic, type_of_event(event), body).map(|it| it.json);
        let json = json.or_else(|| Some(Err(unknown_id(split_prefix(body)?.0))));
        if let Some(data) = &mut event.data {
            data.set_decoded(json);
        }
    }

    /// Decodes a decompressed body, given its event type or tag. Returns `None` if it has no schema, or is JSON.
    pub fn decode(&self, topic: &str, kind: &str, body: &[u8]) -> Option<Decoded> {
        let declared = self.declared(topic, Some(kind));
        let framing = declared.and_then(|it| it.format.framing).unwrap_or_default();
        let prefix = split_prefix(body).filter(|_| framing != Framing::None);
        if let Some((schema, rest)) =
            prefix.and_then(|(id, rest)| Some((self.registry.schema(id)?, rest)))
        {
            let json = self
                .registry
                .codec(schema)
                .map_err(|it| it.to_string())
                .and_then(|it| it.decode(rest));
            // A plain Avro value can begin with the bytes of an id.
            let avro = declared
                .filter(|it| framing == Framing::Auto && it.format.kind() == FormatKind::Avro);
            let json = match (json, avro.and_then(|it| it.decoder().ok()?.decode_plain(body).ok()))
            {
                (Ok(_), Some(_)) => Err(TWO_FRAMINGS.to_owned()),
                (json, plain) => plain.map_or(json, Ok),
            };
            return Some(Decoded { format: schema.definition.format, json });
        }
        // Producers may be changing from JSON to a binary format.
        if is_json(body) {
            return None;
        }
        if let Some(entry) = declared {
            let json = entry.decoder().and_then(|it| it.decode(body));
            let json = json
                .and_then(|json| self.confirmed(topic, entry, json, body, prefix.map(|it| it.1)));
            return Some(Decoded { format: entry.format.kind(), json });
        }
        // JSON can be read without its schema.
        if let Some(json) =
            prefix.filter(|it| is_json(it.1)).and_then(|it| std::str::from_utf8(it.1).ok())
        {
            return Some(Decoded { format: FormatKind::Json, json: Ok(json.to_owned()) });
        }
        let of_bus = self.buses.get(topic).map(|bus| name::of_type(bus, kind));
        let names = of_bus.into_iter().chain([name::of_tag(topic, kind)]);
        let of_type = names.filter_map(|it| self.registry.subject(&it));
        of_type.chain(self.registry.values_of(topic)).find_map(|it| self.decode_with(it, body))
    }

    /// Producers can have registered versions that the Avro format of a whole topic does not list. They must agree.
    fn confirmed(
        &self,
        topic: &str,
        entry: &Arc<Entry>,
        json: String,
        body: &[u8],
        after_id: Option<&[u8]>,
    ) -> Result<String, String> {
        let applies = entry.format.kind() == FormatKind::Avro
            && self.declared(topic, None).is_some_and(|it| Arc::ptr_eq(it, entry));
        let codecs = self
            .registry
            .values_of(topic)
            .filter(|_| applies)
            .flat_map(Subject::live)
            .filter_map(|it| self.registry.codec_of(it).ok());
        let others = codecs.filter(|it| it.kind() == FormatKind::Avro).map(|it| match after_id {
            Some(rest) => it.decode(rest),
            None => it.decode_plain(body),
        });
        one_reading(std::iter::once(Ok(json)).chain(others))
    }

    /// Decodes a body that names no known schema with the versions of a subject.
    fn decode_with(&self, subject: &Subject, body: &[u8]) -> Option<Decoded> {
        let newest = self.registry.codec_of(subject.newest()?).ok()?;
        let format =
            Some(newest.kind()).filter(|it| *it != FormatKind::Json && !body.is_empty())?;
        let read = |bytes: &[u8]| match format {
            FormatKind::Avro => {
                let codecs =
                    subject.versions.iter().rev().filter_map(|it| self.registry.codec_of(it).ok());
                one_reading(
                    codecs.filter(|it| it.kind() == format).map(|it| it.decode_plain(bytes)),
                )
            }
            _ => newest.decode_plain(bytes),
        };
        let json = match (split_prefix(body), read(body)) {
            (Some((id, rest)), plain) if plain.is_err() || read(rest).is_ok() => {
                Err(unknown_id(id))
            }
            (_, plain) => plain,
        };
        Some(Decoded { format, json })
    }

    pub(crate) fn is_declared(&self, topic: &str, kind: &str) -> bool {
        self.declared(topic, Some(kind)).is_some()
    }

    fn declared(&self, topic: &str, name: Option<&str>) -> Option<&Arc<Entry>> {
        let types = self.declared.get(topic)?;
        name.and_then(|name| types.named.get(name)).or(types.others.as_ref())
    }
}

impl Entry {
    fn decoder(&self) -> Result<&Decoder, String> {
        self.decoder
            .get_or_init(|| self.format.compile().map_err(|it| it.to_string()))
            .as_ref()
            .map_err(String::clone)
    }
}

impl TopicFormats {
    /// Whether only bodies with Confluent's prefix can have a schema, so that others need not be examined.
    fn skips(&self, body: &[u8]) -> bool {
        self.all.declared.is_empty()
            && self.all.registry.stored.is_empty()
            && split_prefix(body).is_none()
    }

    /// Decodes a decompressed body. Returns `None` if it has no schema, or is a JSON object or array.
    pub fn decode_message(&self, stored_properties: &[u8], body: &[u8]) -> Option<Decoded> {
        // An event without data is stored with a body of one byte.
        let event = || Event::from_message("", stored_properties, body.to_vec().into());
        if self.skips(body) || (body.len() == 1 && event().is_ok_and(|it| it.data.is_none())) {
            return None;
        }
        let topic = self.topic_of(stored_properties)?;
        self.all.decode(topic, type_of_message(stored_properties), body)
    }

    /// Like [`Self::decode_message`], for a viewer. An unknown id in the value of a Kafka record is an error.
    pub fn read_value(&self, stored_properties: &[u8], value: &[u8]) -> Option<Reading> {
        if value.is_empty() && properties::get(stored_properties, kafka::PROPERTY).is_some() {
            return None;
        }
        if let Some(Decoded { format, json }) = self.decode_message(stored_properties, value) {
            return Some(Reading::new(Some(format), json));
        }

        self.topic_of(stored_properties)?;
        properties::get(stored_properties, kafka::PROPERTY)?;
        // Most numbers of eight bytes begin like the prefix.
        let (id, _) =
            split_prefix(value).filter(|(id, _)| *id != 0 && value.len() != size_of::<i64>())?;
        Some(Reading::new(None, Err(unknown_id(id))))
    }

    /// The result of [`Registry::key_forms`] for this topic.
    pub fn key_forms(&self, text: &str) -> Vec<String> {
        self.all.registry.key_forms(&self.topic, text)
    }

    /// Decodes the key of a message, as [`Registry::decode_key`] does.
    pub fn decode_key(
        &self,
        stored_properties: &[u8],
        key: &[u8],
        format: KeyFormat,
    ) -> Result<Key, String> {
        match self.topic_of(stored_properties) {
            Some(topic) => self.all.registry.decode_key(topic, key, format),
            None => Registry::default().decode_key(&self.topic, key, format),
        }
    }

    /// The topic whose schemas apply to a message, unless they are hidden from the caller.
    fn topic_of<'a>(&'a self, stored_properties: &'a [u8]) -> Option<&'a str> {
        match &self.hidden {
            Some(hidden) => properties::get_str(stored_properties, property::RETRY_TOPIC)
                .filter(|topic| !hidden.contains(*topic)),
            None => Some(&self.topic),
        }
    }

    /// Like [`Self::decode_message`], for the data of an event.
    pub fn decode_event(&self, event: &Event) -> Option<Decoded> {
        let body = event.data.as_ref().filter(|it| !self.skips(it))?;
        self.all.decode(&self.topic, type_of_event(event), body)
    }
}
