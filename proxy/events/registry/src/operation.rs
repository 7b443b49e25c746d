//! Registers, imports and deletes versions. An operation changes one subject, and yields the records to write.

mod draft;

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use events::rule::Invalid;
use events::schema::{Enforce, NotSaved, Saving};
use formats::FormatKind;

use crate::document::Document;
use crate::error::Error;
use crate::name::{self, Owner, Place};
use crate::registry::Registry;
use crate::schema::{Definition, Schema};
use crate::subject::{Decoding, Subject, Version};
use draft::Draft;

/// A change to one subject. Its parts are applied in the order of the fields.
#[derive(Debug, Clone, Default)]
pub struct Operation {
    /// The name, the settings, the versions to import and a new version.
    pub document: Document,
    pub merge: Merge,
    /// The schemas of the other subjects of the same import, to which the versions can refer.
    pub batch: Arc<HashMap<u32, Definition>>,
    /// The operation fails if the newest version has another number.
    pub based_on: Option<u32>,
    pub registration: Option<Registration>,
    pub format: Option<FormatVersions>,
    pub deletion: Option<Deletion>,
    pub resets_compatibility: bool,
    pub resets_mode: bool,
}

/// How imported versions join those of an existing subject. Every id of both stays readable.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Merge {
    /// Missing versions are added, unless the two subjects give one number to different schemas.
    #[default]
    Add,
    /// The subject gets exactly the imported versions and settings.
    Replace,
}

/// A schema that becomes a new version only if no live version has it, as serializers expect.
#[derive(Debug, Clone)]
pub struct Registration {
    pub definition: Definition,
    /// It needs the mode `import`.
    pub id: Option<u32>,
    pub version: Option<u32>,
    pub is_checked: bool,
}

/// The part of a [`crate::FormatChange`] for one subject. It replaces the setting `decoding`.
#[derive(Debug, Clone)]
pub struct FormatVersions {
    /// The schemas, with the current one last. Without any, the format leaves the subject.
    pub(crate) definitions: Vec<Definition>,
    /// The new setting, which gets the ids of these schemas.
    pub(crate) decoding: Option<Decoding>,
    /// The numbers and ids of the versions that get the mark `of_format`.
    pub(crate) added: Vec<(u32, u32)>,
    pub(crate) keeps_versions: bool,
}

/// The deletion of one version or, with `None`, of all.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Deletion {
    /// The ids stay readable, and the numbers are not used again.
    Soft(Option<u32>),
    /// Removes versions that are already deleted.
    Permanent(Option<u32>),
    /// The ids stay readable, but the subject starts again at version 1.
    Restart,
}

/// The effect of an operation.
#[derive(Debug, Clone)]
pub struct Update {
    pub before: Option<Subject>,
    pub after: Subject,
    /// The schemas that the subject needs in records of their own, which must be written first.
    pub schemas: BTreeMap<u32, Arc<Schema>>,
    /// The version that has the new schema.
    pub registered: Option<Version>,
    pub warnings: Vec<String>,
}

impl Update {
    pub fn is_change(&self) -> bool {
        self.before.as_ref() != Some(&self.after)
    }

    /// The subject after the change, as [`Registry::view`] and [`Document::of`] can read it before it is stored.
    pub fn preview(&self) -> Subject {
        let mut subject = self.after.clone();
        for version in subject.versions.iter_mut().filter(|it| it.inline.is_none()) {
            version.inline = self.schemas.get(&version.id).cloned();
        }
        subject
    }

    /// Changes a copy of the registry, for a dry run of several operations.
    pub fn apply_to(&self, registry: &mut Registry) {
        self.schemas.iter().for_each(|(id, it)| registry.set_schema(*id, Some(it.clone())));
        registry.set_subject(&self.after.name, Some(self.after.clone()));
    }
}

impl Operation {
    pub fn save(document: Document) -> Self {
        Self { document, ..Self::default() }
    }

    pub fn delete(name: &str, deletion: Deletion) -> Self {
        Self { deletion: Some(deletion), ..Self::save(Document::named(name)) }
    }

    /// Saves a JSON Schema of an event type or a tag.
    pub fn save_json(name: String, saving: &Saving) -> Self {
        let Saving { description, enforce, compatibility, schema, version, .. } = saving.clone();
        let format = schema.as_ref().map(|_| FormatKind::Json);
        let of_topic = Some(false);
        let document = Document {
            description,
            compatibility,
            enforce,
            of_topic,
            format,
            schema,
            ..Document::named(name)
        };
        Self { based_on: version, ..Self::save(document) }
    }

    /// The operations that import subjects which may refer to each other, in any order.
    pub fn import(documents: Vec<Document>, merge: Merge) -> Vec<Self> {
        let versions = documents.iter().flat_map(|it| &it.versions);
        let batch: Arc<HashMap<_, _>> =
            Arc::new(versions.map(|it| (it.id, it.definition.clone())).collect());
        documents
            .into_iter()
            .map(|it| Self { merge, batch: batch.clone(), ..Self::save(it) })
            .collect()
    }

    /// The subject before and after a change of its owner. The author must be allowed to change both owners.
    pub fn ownerships(&self, registry: &Registry) -> Vec<Subject> {
        let name = &self.document.name;
        let before = registry.subject(&self.document.name);
        let states = before.map(|it| it.of_topic).into_iter().chain([self.is_of_topic(before)]);
        states.map(|of_topic| Subject { of_topic, ..Subject::named(name.clone()) }).collect()
    }

    /// Whether a topic owns the subject afterwards. Only its owner may decide how a topic is decoded or enforced.
    fn is_of_topic(&self, before: Option<&Subject>) -> bool {
        let Document { name, of_topic, enforce, format, versions, .. } = &self.document;
        let definitions = versions
            .iter()
            .map(|it| &it.definition)
            .chain(self.registration.iter().map(|it| &it.definition));
        let is_binary =
            definitions.map(|it| it.format).chain(*format).any(|it| it != FormatKind::Json);
        let is_wanted = of_topic.unwrap_or(before.is_none() || *enforce == Some(Enforce::Reject));
        name::topic_in(name).is_some()
            && (is_wanted || is_binary || before.is_some_and(|it| it.of_topic))
    }

    /// Computes the effect. This compiles schemas, so it can take a moment.
    pub fn plan(&self, registry: &Registry, now_ms: i64) -> Result<Update, Error> {
        let name = &self.document.name;
        name::check(name)?;
        if let Some(error) = registry.unreadable.get(&name::key(name)) {
            return Err(Error::NotPermitted(format!(
                "the stored subject `{name}` cannot be read ({error}); upgrade this proxy"
            )));
        }
        let before = registry.subject(name).cloned();
        let after = before
            .clone()
            .unwrap_or_else(|| Subject { created_ms: now_ms, ..Subject::named(name.clone()) });
        let update = Update {
            before,
            after,
            schemas: BTreeMap::new(),
            registered: None,
            warnings: Vec::new(),
        };
        let mut draft = Draft { registry, now_ms, update };
        self.configure(&mut draft.update)?;
        if !self.document.versions.is_empty() {
            draft.import(self)?;
        }
        if let Some(definition) = self.document.definition(registry)? {
            draft.save(definition)?;
        }
        draft.set_decoding(self)?;
        if let Some(registration) = &self.registration {
            draft.register(registration)?;
        }
        if let Some(versions) = &self.format {
            draft.set_format(versions)?;
        }
        if let Some(deletion) = self.deletion {
            draft.delete(deletion)?;
        }
        draft.finish()
    }

    fn configure(&self, Update { before, after, .. }: &mut Update) -> Result<(), Error> {
        let Document { description, compatibility, enforce, mode, .. } = &self.document;
        if let Some((seen, newest)) = self.based_on.zip(after.newest().map(|it| it.version))
            && seen != newest
        {
            return Err(NotSaved::Newer { seen, newest }.into());
        }
        if !after.of_topic && self.is_of_topic(before.as_ref()) {
            (after.of_topic, after.enforce) = (true, Enforce::Off);
        }
        let is_replaced = self.merge == Merge::Replace;
        after.compatibility = compatibility
            .or(after.compatibility.filter(|_| !is_replaced && !self.resets_compatibility));
        after.mode = mode.or(after.mode.filter(|_| !is_replaced && !self.resets_mode));
        after.enforce = enforce.unwrap_or(after.enforce);
        if description.is_some() || is_replaced {
            after.description = description.clone().unwrap_or_default();
        }
        let reason = match (after.enforce, Place::of(&after.name), after.owner()) {
            (Enforce::Off, ..) | (_, Place::Type { .. }, Owner::Bus(_)) => return Ok(()),
            (Enforce::Reject, Place::Tag { .. }, _) => return Ok(()),
            (Enforce::Reject, Place::Type { kind, .. }, _) if kind.ends_with("-value") => {
                return Ok(());
            }
            (Enforce::Reject, ..) => {
                "is only for `TOPIC-value`, `topic:TOPIC:TAG` and the event types of buses"
            }
            (Enforce::Tag, ..) => {
                "can be `tag` only for the event types of buses; use `off` or `reject`"
            }
        };
        Err(Invalid::new("enforce", reason).into())
    }
}
