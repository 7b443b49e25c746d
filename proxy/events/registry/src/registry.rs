//! All subjects and ids of a cluster, and lookups in them.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use events::rule::Invalid;
use events::schema::{Compatibility, Enforce};
use formats::{Codec, Format, FormatKind};
use json::Exact;

use crate::error::Error;
use crate::name::{self, GLOBAL, ID_KEY, KEY_PREFIXES, Owner, Scope};
use crate::schema::{Definition, ID_MAX, Schema};
use crate::subject::{Mode, Subject, Version};
use crate::{format, migration};

/// A copy of the registry. It is updated one record at a time.
#[derive(Debug, Clone, Default)]
pub struct Registry {
    subjects: BTreeMap<String, Arc<Subject>>,
    /// The schemas that have records of their own.
    pub(crate) stored: HashMap<u32, Arc<Schema>>,
    /// The size of their texts.
    pub(crate) stored_bytes: usize,
    ids_by_hash: Relation<String, u32>,
    subjects_by_id: Relation<u32, String>,
    /// For each id, the ids of the schemas that refer to it.
    referrers: Relation<u32, u32>,
    /// The subjects of the event types of each bus.
    types: Relation<String, String>,
    /// The subjects `TOPIC-value` of each topic.
    values: Relation<String, String>,
    /// The subjects `TOPIC-key` of each topic.
    keys: Relation<String, String>,
    /// The subjects that have the setting `decoding`.
    decoders: Relation<Scope, String>,
    enforced_on_buses: Relation<String, String>,
    enforced_on_topics: Relation<String, String>,
    /// The errors of the records that cannot be read, by key. A newer release may have written them.
    pub(crate) unreadable: BTreeMap<String, String>,
}

type Relation<K, V> = BTreeMap<K, BTreeSet<V>>;

fn relate<K: Ord, V: Ord>(relation: &mut Relation<K, V>, key: K, value: V, is_added: bool) {
    if is_added {
        relation.entry(key).or_default().insert(value);
    } else if relation.get_mut(&key).is_some_and(|it| it.remove(&value) && it.is_empty()) {
        relation.remove(&key);
    }
}

impl Registry {
    pub fn has_key(key: &str) -> bool {
        KEY_PREFIXES.iter().any(|it| key.starts_with(it))
    }

    /// Applies a changed record, which is `None` if it was deleted. Other records than the registry's are ignored.
    pub fn change(&mut self, key: &str, record: Option<&Exact>) -> serde_json::Result<()> {
        self.unreadable.remove(key);
        let outcome = if let Some(id) = key.strip_prefix(ID_KEY).and_then(|it| it.parse().ok()) {
            self.set_schema(id, None);
            record.map(|it| it.read().map(|it| self.set_schema(id, Some(Arc::new(it)))))
        } else if let Some(name) = name::from_key(key) {
            self.set_subject(&name, None);
            record.map(|it| {
                migration::from_record(name.clone(), it).map(|it| self.set_subject(&name, Some(it)))
            })
        } else {
            None
        };
        outcome
            .unwrap_or(Ok(()))
            .inspect_err(|it| drop(self.unreadable.insert(key.to_owned(), it.to_string())))
    }

    pub(crate) fn set_schema(&mut self, id: u32, new: Option<Arc<Schema>>) {
        for (schema, is_added) in [(self.stored.remove(&id), false), (new, true)] {
            let Some(schema) = schema else { continue };
            relate(&mut self.ids_by_hash, schema.hash.clone(), id, is_added);
            for reference in &schema.definition.references {
                relate(&mut self.referrers, reference.id, id, is_added);
            }
            if is_added {
                self.stored_bytes += schema.definition.text.len();
                self.stored.insert(id, schema);
            } else {
                self.stored_bytes -= schema.definition.text.len();
            }
        }
    }

    pub(crate) fn set_subject(&mut self, name: &str, new: Option<Subject>) {
        for (subject, is_added) in [(self.subjects.remove(name), false), (new.map(Arc::new), true)]
        {
            let Some(subject) = subject else { continue };
            for version in &subject.versions {
                relate(&mut self.subjects_by_id, version.id, name.to_owned(), is_added);
            }
            let list = |relation, owner: &str| {
                relate(relation, owner.to_owned(), name.to_owned(), is_added)
            };
            if let Some((bus, _)) = subject.event_type() {
                list(&mut self.types, bus);
            }
            if let Some(topic) = &subject.named_topic {
                list(
                    if name.ends_with("-value") { &mut self.values } else { &mut self.keys },
                    topic,
                );
            }
            match (subject.enforce != Enforce::Off, subject.owner()) {
                (true, Owner::Bus(bus)) => list(&mut self.enforced_on_buses, bus),
                (true, Owner::Topic(topic)) => list(&mut self.enforced_on_topics, topic),
                _ => {}
            }
            if let Some(scope) = subject.decoding.as_ref().and_then(|_| subject.scope()) {
                relate(&mut self.decoders, scope, name.to_owned(), is_added);
            }
            if is_added {
                self.subjects.insert(name.to_owned(), subject);
            }
        }
    }

    /// The subjects in the order of their names, also those that have only settings or deleted versions.
    pub fn subjects(&self) -> impl ExactSizeIterator<Item = &Subject> {
        self.subjects.values().map(|it| &**it)
    }

    pub fn subject(&self, name: &str) -> Option<&Subject> {
        self.subjects.get(name).map(|it| &**it)
    }

    /// The subjects that have this id in a version, which may be deleted.
    pub fn subjects_with(&self, id: u32) -> impl Iterator<Item = &Subject> {
        self.subjects_by_id.get(&id).into_iter().flatten().filter_map(|it| self.subject(it))
    }

    /// The subjects `TOPIC-value` with the stored name and the Kafka name of a topic.
    pub fn values_of(&self, topic: &str) -> impl Iterator<Item = &Subject> + use<'_> {
        self.values.get(topic).into_iter().flatten().filter_map(|it| self.subject(it))
    }

    /// Like [`Self::values_of`], for the subjects `TOPIC-key`.
    pub fn keys_of(&self, topic: &str) -> impl Iterator<Item = &Subject> + use<'_> {
        self.keys.get(topic).into_iter().flatten().filter_map(|name| self.subject(name))
    }

    /// The subjects of the event types of a bus.
    pub fn types_of(&self, bus: &str) -> impl Iterator<Item = &Subject> {
        self.types.get(bus).into_iter().flatten().filter_map(|it| self.subject(it))
    }

    /// The subjects of a scope that have the setting `decoding`.
    pub(crate) fn decoders(&self, scope: &Scope) -> impl Iterator<Item = &Subject> + use<'_> {
        self.decoders.get(scope).into_iter().flatten().filter_map(|name| self.subject(name))
    }

    /// The subject whose setting `decoding` applies to a scope. Among several, `format:…` comes first.
    pub(crate) fn decoder(&self, scope: &Scope) -> Option<&Subject> {
        self.decoders(scope).min_by_key(|subject| subject.name != scope.format_subject())
    }

    /// The format of exactly this scope.
    pub fn format(&self, scope: &Scope) -> Option<Format> {
        let decoding = self.decoder(scope)?.decoding.as_ref()?;
        format::view(self, scope, decoding, &|id| self.schema(id).cloned()).ok()
    }

    /// All formats, in the order of their scopes.
    pub fn formats(&self) -> impl Iterator<Item = (Scope, Format)> {
        self.decoders.keys().filter_map(|scope| Some((scope.clone(), self.format(scope)?)))
    }

    pub fn type_count(&self, bus: &str) -> usize {
        self.types.get(bus).map_or(0, BTreeSet::len)
    }

    /// The topics that have an enforced subject, in order.
    pub fn enforced_topics(&self) -> impl ExactSizeIterator<Item = &str> {
        self.enforced_on_topics.keys().map(String::as_str)
    }

    /// Whether a subject of this bus or topic is enforced or, for the cluster, a subject of any topic.
    pub fn enforces(&self, owner: Owner<'_>) -> bool {
        match owner {
            Owner::Bus(bus) => self.enforced_on_buses.contains_key(bus),
            Owner::Topic(topic) => self.enforced_on_topics.contains_key(topic),
            Owner::Cluster => !self.enforced_on_topics.is_empty(),
        }
    }

    pub fn schema(&self, id: u32) -> Option<&Arc<Schema>> {
        self.stored.get(&id).or_else(|| {
            let versions = self.subjects_with(id).flat_map(|it| &it.versions);
            versions.filter(|it| it.id == id).find_map(|it| it.inline.as_ref())
        })
    }

    pub fn schema_of<'a>(&'a self, version: &'a Version) -> Result<&'a Arc<Schema>, Error> {
        version
            .inline
            .as_ref()
            .or_else(|| self.schema(version.id))
            .ok_or(Error::NoSchema(version.id))
    }

    /// The format of the newest live version.
    pub fn format_of(&self, subject: &Subject) -> Option<FormatKind> {
        Some(self.schema_of(subject.newest()?).ok()?.definition.format)
    }

    pub fn codec<'a>(&self, schema: &'a Schema) -> Result<&'a Arc<Codec>, Error> {
        schema.codec(&|id| self.schema(id).cloned())
    }

    pub fn codec_of<'a>(&'a self, version: &'a Version) -> Result<&'a Arc<Codec>, Error> {
        self.codec(self.schema_of(version)?)
    }

    /// The versions, deleted or not, whose schemas refer to a version of a subject.
    pub fn referrers(&self, subject: &str, version: &Version) -> Vec<(&Subject, &Version)> {
        let mut found = Vec::new();
        for schema in self
            .referrers
            .get(&version.id)
            .into_iter()
            .flatten()
            .filter_map(|it| self.stored.get(it))
        {
            let mut references = schema.definition.references.iter();
            if references
                .any(|it| it.subject == subject && it.version == i64::from(version.version))
            {
                for by in self.subjects_with(schema.id) {
                    found.extend(
                        by.versions.iter().filter(|it| it.id == schema.id).map(|it| (by, it)),
                    );
                }
            }
        }
        found
    }

    /// Whether a version has this id, or a schema refers to it.
    pub fn is_used(&self, id: u32) -> bool {
        self.subjects_by_id.contains_key(&id) || self.referrers.contains_key(&id)
    }

    /// The level that applies to a subject.
    pub fn compatibility(&self, name: &str) -> Compatibility {
        [name, GLOBAL].iter().find_map(|it| self.subject(it)?.compatibility).unwrap_or_default()
    }

    /// The mode that applies to a subject.
    pub fn mode(&self, name: &str) -> Mode {
        [name, GLOBAL].iter().find_map(|it| self.subject(it)?.mode).unwrap_or_default()
    }

    /// Validates a new definition. The result has the id of an equal schema, or else a free one.
    pub fn compile(&self, definition: Definition) -> Result<Arc<Schema>, Error> {
        self.compile_with(definition, false)
    }

    /// Like [`Self::compile`]. A lookup of a deleted version sets `with_deleted`, because its references can be deleted too.
    fn compile_with(
        &self,
        mut definition: Definition,
        with_deleted: bool,
    ) -> Result<Arc<Schema>, Error> {
        for reference in &mut definition.references {
            reference.subject = name::canonical(&reference.subject);
            let subject = &reference.subject;
            let number = reference.version;
            let is_named = |it: &&Version| match it.deleted {
                true => with_deleted && it.version > 0 && number == i64::from(it.version),
                false => [-1, it.version.into()].contains(&number),
            };
            let found = self.subject(subject).and_then(|it| it.versions.iter().rfind(is_named));
            let reason =
                || format!("the subject `{subject}` has no version {number}; register it first");
            let found = found.ok_or_else(|| Invalid::new("references", reason()))?;
            (reference.version, reference.id) = (found.version.into(), found.id);
        }
        let schema = Schema::compile(definition, &|id| self.schema(id).cloned())?;
        Ok(schema.with_id(self.id_for(&schema)))
    }

    /// Like [`Self::compile`], for the check of a new version. It also fails if a registration would refuse the schema
    /// as invalid.
    pub fn compile_for(&self, name: &str, definition: Definition) -> Result<Arc<Schema>, Error> {
        let schema = self.compile(definition)?;
        self.validate(self.subject(name), &schema)?;
        Ok(schema)
    }

    /// The checks from which imported versions are exempt. A new version may keep the mistakes of the subject's live
    /// versions and of its references, because correcting them can be an incompatible change.
    pub(crate) fn validate(&self, subject: Option<&Subject>, schema: &Schema) -> Result<(), Error> {
        let live = subject.into_iter().flat_map(|it| it.live().rev());
        let versions = live.filter_map(|it| self.schema_of(it).ok());
        let references = schema.definition.references.iter().filter_map(|it| self.schema(it.id));

        let mut mistakes = self.mistakes(schema);
        for stored in versions.chain(references) {
            if mistakes.is_empty() {
                break;
            }
            let inherited =
                BTreeSet::from_iter(self.mistakes(stored).into_iter().map(|it| it.reason));
            mistakes.retain(|mistake| !inherited.contains(&mistake.reason));
        }
        mistakes.into_iter().next().map_or(Ok(()), |mistake| Err(mistake.into()))
    }

    fn mistakes(&self, schema: &Schema) -> Vec<Invalid> {
        let mut mistakes = schema.definition.ambiguous_urls(&|id| self.schema(id).cloned());
        let own = self.codec(schema).map(|codec| codec.mistakes()).unwrap_or_default();
        mistakes.extend(own.into_iter().map(|reason| Invalid::new("schema", reason)));
        mistakes
    }

    /// Whether two schemas differ at most in their layout.
    pub(crate) fn is_same(&self, one: &Schema, other: &Schema) -> bool {
        one.is_same(other, &|id| self.schema(id).cloned())
    }

    /// The newest of these versions that has the schema which a client has sent.
    pub fn find_version<'v>(
        &self,
        versions: &[&'v Version],
        sent: Definition,
        with_deleted: bool,
    ) -> Result<Option<&'v Version>, Error> {
        let is_descriptor = sent.is_descriptor();
        let sent = self.compile_with(sent, with_deleted)?;
        let find = |is_wanted: &dyn Fn(&Schema) -> bool| {
            let mut newest_first = versions.iter().copied().rev();
            newest_first.find(|it| self.schema_of(it).is_ok_and(|stored| is_wanted(stored)))
        };

        let lookup = |id| self.schema(id).cloned();
        Ok(find(&|stored| self.is_same(stored, &sent)).or_else(|| {
            find(&|stored| migration::was_stored_for(stored, &sent, is_descriptor, &lookup))
        }))
    }

    pub(crate) fn id_for(&self, schema: &Schema) -> u32 {
        let is_taken = |id: u32| self.schema(id).is_some_and(|it| !self.is_same(it, schema));
        let mut similar = self.ids_by_hash.get(&schema.hash).into_iter().flatten().copied();

        let mut id = similar.find(|id| !is_taken(*id)).unwrap_or(schema.id);
        while id == 0 || is_taken(id) {
            id = id % ID_MAX + 1;
        }
        id
    }

    /// The JSON Schema of the JSON that the bodies of a schema are decoded to.
    pub fn json_schema(&self, schema: &Schema) -> Result<Exact, Error> {
        schema
            .definition
            .plain_json()
            .map_or_else(|| Ok(self.codec(schema)?.json_schema(None)?), Ok)
    }

    /// The live versions of a subject as JSON Schemas, for the routes of buses, the catalogue and code bindings.
    pub fn view(&self, subject: &Subject) -> events::schema::Schema {
        self.view_of_message(subject, None)
    }

    /// Like [`Self::view`]. `message` selects a Protobuf message other than the first.
    pub fn view_of_message(
        &self,
        subject: &Subject,
        message: Option<&str>,
    ) -> events::schema::Schema {
        let version = |it: &Version| {
            let found = self.schema_of(it).ok()?;
            let schema = match message.filter(|_| found.definition.format == FormatKind::Protobuf) {
                Some(_) => self.codec(found).ok().and_then(|it| it.json_schema(message).ok()),
                None => self.json_schema(found).ok(),
            };
            // A Protobuf file with only enumerations describes no body.
            let schema = schema.unwrap_or_else(|| serde_json::json!({}).into());
            Some(events::schema::Version {
                version: it.version,
                id: found.hash.clone(),
                schema,
                created_ms: it.created_ms,
            })
        };
        let (bus, kind) = subject.channel_and_type();
        events::schema::Schema {
            bus,
            kind,
            description: subject.description.clone(),
            enforce: subject.enforce,
            compatibility: subject.compatibility.unwrap_or_else(|| self.compatibility(GLOBAL)),
            versions: subject.live().filter_map(version).collect(),
            created_ms: subject.created_ms,
            modified_ms: subject.modified_ms,
        }
    }
}
