//! The assembled catalogue: channels with their types and consumers, services and teams.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use events::schema::Schema;
pub use formats::FormatKind;

use crate::channel::Channel;
use crate::consumer::{Consumer, Flow, Selector};
use crate::declaration::{ChannelDeclaration, Service, Team, TypeDeclaration, Unreadable};
use crate::fields::SchemaField;
use crate::mirrors::Mirror;
use crate::shape::{Difference, Shape};
use crate::traffic::{Place, Producer, Traffic};

/// The whole catalogue at one moment. It ignores permissions.
#[derive(Debug, Default)]
pub struct Catalog {
    pub now_ms: i64,
    /// The topic of a bus is listed only as the bus, and all references to it name the bus.
    pub channels: BTreeMap<Channel, ChannelEntry>,
    /// The declared services, and the event sources of Apache's API, which have no revision.
    pub services: BTreeMap<String, Service>,
    pub teams: BTreeMap<String, Team>,
    /// All flows. Each is also among the consumers of its inputs.
    pub flows: Vec<Flow>,
    pub mirrors: Vec<Mirror>,
    /// The stored declarations and schemas that the catalogue lacks.
    pub unreadable: Vec<Unreadable>,
    pub archives: Vec<ArchiveEntry>,
    /// The first bus of each topic that has one.
    pub bus_of_topic: BTreeMap<String, String>,
}

/// An archive, with the types that it keeps.
#[derive(Debug)]
pub struct ArchiveEntry {
    pub name: String,
    pub bus: Channel,
    pub selector: Selector,
}

/// A topic or bus that has traffic, a consumer or a declaration.
#[derive(Debug, Default)]
pub struct ChannelEntry {
    /// The topic that stores its messages.
    pub topic: String,
    pub declaration: Option<ChannelDeclaration>,
    pub types: BTreeMap<String, TypeEntry>,
    /// The traffic of the types beyond the limit. Tags that are ids cause it.
    pub other: Option<Traffic>,
    pub consumers: Vec<Consumer>,
    /// The consumers that list a name, and the others.
    by_name: HashMap<String, Vec<usize>>,
    unnamed: Vec<usize>,
}

/// An event type or a tag that was observed, is declared, or has a schema.
#[derive(Debug, Default)]
pub struct TypeEntry {
    /// Empty for messages without a tag.
    pub name: String,
    /// False for the tag of plain messages.
    pub is_event: bool,
    /// Without its schema.
    pub declaration: Option<TypeDeclaration>,
    /// The declared owner, or else that of the channel.
    pub owner: Option<String>,
    /// The newest version of its subject, as a JSON Schema.
    pub schema: Option<Arc<Schema>>,
    /// The fields of that version.
    pub fields: Arc<[SchemaField]>,
    pub subject: Option<TypeSubject>,
    pub traffic: Option<Traffic>,
    pub producers: Vec<Producer>,
    /// The newest message of each producer on each broker, newest first.
    pub places: Vec<Place>,
    pub shape: Option<Shape>,
    /// The digest of the binary format that applies to it.
    pub format_digest: Option<u32>,
    /// Its searchable texts in lower case.
    pub(crate) text: String,
}

/// The subject of the registry that describes a type.
#[derive(Debug, Clone)]
pub struct TypeSubject {
    pub name: String,
    /// False for the subject of the whole topic or of a format.
    pub is_own: bool,
    /// The format of the bodies. A JSON Schema can also describe decoded bodies.
    pub encoding: FormatKind,
}

/// The parts of a [`TypeEntry`] that come from the registry. The types of a topic can share them.
#[derive(Debug, Clone)]
pub struct TypeSchema {
    pub schema: Arc<Schema>,
    pub fields: Arc<[SchemaField]>,
    pub subject: Option<TypeSubject>,
}

impl TypeSchema {
    pub fn new(schema: Schema) -> Self {
        let fields =
            schema.newest().map(|it| crate::fields::of_schema(&it.schema)).unwrap_or_default();
        Self { schema: schema.into(), fields: fields.into(), subject: None }
    }
}

impl Catalog {
    /// The name under which a channel is listed.
    pub fn resolve(&self, channel: &Channel) -> Channel {
        match channel {
            Channel::Topic(topic) if self.bus_of_topic.contains_key(topic) => {
                Channel::Bus(self.bus_of_topic[topic].clone())
            }
            _ => channel.clone(),
        }
    }

    /// All types, sorted by channel and name.
    pub fn types(&self) -> impl Iterator<Item = (&Channel, &ChannelEntry, &TypeEntry)> {
        self.channels
            .iter()
            .flat_map(|(name, entry)| entry.types.values().map(move |it| (name, entry, it)))
    }
}

impl ChannelEntry {
    pub(crate) fn new(topic: &str) -> Self {
        Self { topic: topic.to_owned(), ..Self::default() }
    }

    /// The traffic of all types.
    pub fn traffic(&self) -> Option<Traffic> {
        self.types
            .values()
            .filter_map(|it| it.traffic)
            .fold(self.other, |sum, it| Some(it.plus(sum)))
    }

    pub(crate) fn index_consumers(&mut self) {
        self.consumers.sort_by(|one, other| (one.kind, &one.name).cmp(&(other.kind, &other.name)));
        for (at, consumer) in self.consumers.iter().enumerate() {
            match consumer.selector.names() {
                Some(names) => {
                    names
                        .iter()
                        .for_each(|name| self.by_name.entry(name.clone()).or_default().push(at));
                }
                None => self.unnamed.push(at),
            }
        }
    }

    /// The consumers that can receive a type. Those whose selector is not exact may receive only some of its messages.
    pub fn consumers_of<'a>(&'a self, entry: &'a TypeEntry) -> impl Iterator<Item = &'a Consumer> {
        let candidates = self.by_name.get(&entry.name).into_iter().flatten().chain(&self.unnamed);
        candidates
            .map(|at| &self.consumers[*at])
            .filter(|it| it.selector.selects(&entry.name, entry.is_event))
    }
}

impl TypeEntry {
    pub fn new(name: &str, is_event: bool) -> Self {
        Self { name: name.to_owned(), is_event, ..Self::default() }
    }

    /// Whether it has a declaration or a schema.
    pub fn is_declared(&self) -> bool {
        self.declaration.is_some() || self.schema.is_some()
    }

    /// Whether it has a declaration, or a schema that it does not share with its whole topic.
    pub fn is_declared_by_name(&self) -> bool {
        self.declaration.is_some() || self.subject.as_ref().is_some_and(|it| it.is_own)
    }

    /// The services that were observed to send it.
    pub fn senders(&self) -> impl Iterator<Item = &String> {
        self.producers.iter().filter(|it| !it.is_forwarded).filter_map(|it| it.service.as_ref())
    }

    pub fn schema_version(&self) -> Option<u32> {
        self.schema.as_ref()?.newest().map(|it| it.version)
    }

    /// The differences between the last sample and the newest version of the schema.
    pub fn differences(&self) -> Vec<Difference> {
        self.shape.as_ref().map(|shape| shape.differences(&self.fields)).unwrap_or_default()
    }
}
