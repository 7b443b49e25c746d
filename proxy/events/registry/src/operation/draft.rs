//! The rules by which versions are added, imported and deleted.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use events::rule::Invalid;
use events::schema::{Enforce, NotSaved, SCHEMAS_MAX};
use formats::FILES_MAX;

use super::{Deletion, Merge, Operation, Registration, Update};
use crate::compatibility::{Incompatibility, check_next};
use crate::document::VersionDocument;
use crate::error::Error;
use crate::migration;
use crate::name::GLOBAL;
use crate::registry::Registry;
use crate::schema::{Definition, ID_MAX, Reference, Schema};
use crate::subject::{Mode, Subject, Version};

/// Limit (Registry): Subjects. Those of one bus also count towards its limit of schemas.
const SUBJECTS_MAX: usize = 100_000;
/// Limit (Registry): Versions of a subject. Deleted versions count too.
const VERSIONS_MAX: usize = 10_000;
/// Limit (Registry): All schemas. Every proxy holds them in memory.
const REGISTRY_BYTES_MAX: usize = 256 << 20;
/// Limit (Registry): Description of a subject.
const DESCRIPTION_BYTES_MAX: usize = 1 << 20;

/// An update that is being computed. Until it is finished, each new version holds its schema.
pub(super) struct Draft<'a> {
    pub(super) registry: &'a Registry,
    pub(super) now_ms: i64,
    pub(super) update: Update,
}

impl Draft<'_> {
    fn mode(&self) -> Mode {
        self.update.after.mode.unwrap_or_else(|| self.registry.mode(GLOBAL))
    }

    fn refuse<T>(&self, reason: &str) -> Result<T, Error> {
        Err(Error::NotPermitted(format!("the subject `{}` {reason}", self.update.after.name)))
    }

    fn check_writable(&self) -> Result<(), Error> {
        match self.mode() {
            Mode::ReadOnly => self.refuse("is read-only; change its mode, or that of the registry"),
            Mode::ReadWrite | Mode::Import => Ok(()),
        }
    }

    fn find(&self, id: u32) -> Option<Arc<Schema>> {
        self.update.schemas.get(&id).or_else(|| self.registry.schema(id)).cloned()
    }

    /// Makes a schema the newest version, even if an earlier version has it.
    pub(super) fn save(&mut self, definition: Definition) -> Result<(), Error> {
        let schema = self.registry.compile(definition)?;
        if let Some(newest) = self.update.after.newest() {
            let old = self.registry.schema_of(newest)?;
            // The routes of buses show every format as JSON Schema, and their users save what they have read.
            let is_same = match schema.definition.plain_json() {
                Some(given) => self.registry.json_schema(old).is_ok_and(|it| it == given),
                None => self.registry.is_same(old, &schema),
            };
            if is_same {
                self.update.registered = Some(newest.clone());
                return Ok(());
            }
        }
        self.append(schema, None, true)
    }

    pub(super) fn register(&mut self, given: &Registration) -> Result<(), Error> {
        let schema = self.registry.compile(given.definition.clone())?;
        let is_same = |it: &&Version| {
            given.id.is_none_or(|id| id == it.id)
                && given.version.is_none_or(|number| number == it.version)
                && self.registry.schema_of(it).is_ok_and(|it| self.registry.is_same(it, &schema))
        };
        self.update.registered = self.update.after.live().rfind(is_same).cloned();
        match (given.id, self.mode() == Mode::Import) {
            _ if self.update.registered.is_some() => Ok(()),
            (Some(id), true) => self.append(self.with_given_id(&schema, id)?, given.version, false),
            (None, true) if given.is_checked => {
                self.refuse("is in the mode IMPORT, so a new schema must name its id")
            }
            (Some(_), false) => self.refuse("accepts a given id only in the mode IMPORT"),
            (None, _) => self.append(schema, given.version, given.is_checked),
        }
    }

    fn with_given_id(&self, schema: &Schema, id: u32) -> Result<Arc<Schema>, Error> {
        match self.find(id) {
            _ if id > ID_MAX => Err(Invalid::new("id", format!("must be at most {ID_MAX}")).into()),
            Some(known) if self.registry.is_same(&known, schema) => Ok(known),
            Some(known) if !migration::may_share_id(&known, schema) => self.refuse(&format!(
                "cannot have the id {id}, which belongs to a different schema in this registry"
            )),
            _ => Ok(schema.with_id(id)),
        }
    }

    fn append(
        &mut self,
        schema: Arc<Schema>,
        number: Option<u32>,
        is_checked: bool,
    ) -> Result<(), Error> {
        self.check_writable()?;
        let subject = &self.update.after;
        let next = subject.versions.last().map_or(1, |it| it.version.saturating_add(1));
        let version = number.unwrap_or(next);
        if subject.version(version).is_some() || version > ID_MAX || (is_checked && version != next)
        {
            return self
                .refuse(&format!("cannot get the version {version}; its next version is {next}"));
        }
        if is_checked {
            self.registry.validate(Some(subject), &schema)?;
        }
        let compatibility =
            subject.compatibility.unwrap_or_else(|| self.registry.compatibility(GLOBAL));
        if is_checked
            && let Some(Incompatibility { version: old, faults }) =
                check_next(self.registry, subject, compatibility, &schema)?
        {
            return Err(NotSaved::Incompatible { compatibility, version, old, faults }.into());
        }
        let new = Version {
            version,
            id: schema.id,
            deleted: false,
            created_ms: self.now_ms,
            inline: Some(schema),
        };
        self.update.after.versions.push(new.clone());
        self.update.registered = Some(new);
        Ok(())
    }

    pub(super) fn import(&mut self, operation: &Operation) -> Result<(), Error> {
        let mut given = Vec::new();
        let mut numbers = BTreeSet::new();
        for &VersionDocument { version, id, deleted, created_ms, ref definition } in
            &operation.document.versions
        {
            if version > ID_MAX || (version > 0 && !numbers.insert(version)) {
                return Err(Invalid::new(
                    "versions",
                    format!("must have different numbers of at most {ID_MAX}"),
                )
                .into());
            }
            let inline =
                Some(self.imported(id, definition, &operation.batch, &mut BTreeSet::new())?);
            let created_ms = if created_ms > 0 { created_ms } else { self.now_ms };
            given.push(Version {
                version,
                id,
                deleted: deleted || version == 0,
                created_ms,
                inline,
            });
        }
        let subject = &mut self.update.after;
        let is_replaced = operation.merge == Merge::Replace;
        let differs = given
            .iter()
            .find(|new| subject.version(new.version).is_some_and(|it| it.id != new.id))
            .map(|it| it.version);
        if is_replaced {
            std::mem::swap(&mut subject.versions, &mut given);
        } else if let Some(version) = differs {
            self.update.warnings.push(format!(
                "the subject `{}` keeps its versions, because its version {version} has another schema; the imported ids are readable",
                subject.name
            ));
        }
        for other in given {
            if !is_replaced
                && differs.is_none()
                && other.version > 0
                && subject.version(other.version).is_none()
            {
                subject.versions.push(other);
            } else if subject.versions.iter().all(|it| it.id != other.id) {
                subject.versions.push(Version { version: 0, deleted: true, ..other });
            }
        }
        subject.versions.sort_by_key(|it| (it.version, it.id));
        Ok(())
    }

    /// Validates an imported schema, after those that it refers to.
    fn imported(
        &mut self,
        id: u32,
        definition: &Definition,
        batch: &HashMap<u32, Definition>,
        seen: &mut BTreeSet<u32>,
    ) -> Result<Arc<Schema>, Error> {
        for &Reference { id, .. } in &definition.references {
            if let Some(used) =
                batch.get(&id).filter(|_| seen.len() <= 4 * FILES_MAX && seen.insert(id))
            {
                let schema = self.imported(id, used, batch, seen)?;
                self.update.schemas.insert(id, schema);
            }
        }
        match self.find(id) {
            Some(known) if known.definition == *definition => Ok(known),
            _ => {
                let given = Schema::compile(definition.clone(), &|id| self.find(id))?;
                // Schemas that differ only in their details decode bodies alike.
                if let Some(known) = self.find(id).filter(|it| it.hash == given.hash) {
                    if !known.is_same(&given, &|id| self.find(id)) {
                        self.update.warnings.push(format!(
                            "the schema {id} keeps its options and attributes, which differ from the imported ones"
                        ));
                    }
                    return Ok(known);
                }

                let schema = self.with_given_id(&given, id)?;
                if self.find(id).is_none() {
                    self.update.schemas.insert(id, schema.clone());
                }
                Ok(schema)
            }
        }
    }

    pub(super) fn delete(&mut self, deletion: Deletion) -> Result<(), Error> {
        self.check_writable()?;
        let subject = &mut self.update.after;
        let registry = self.registry;
        let number = match deletion {
            Deletion::Soft(number) | Deletion::Permanent(number) => number,
            Deletion::Restart => None,
        };
        let name = subject.name.clone();
        let is_chosen = |it: &Version| number.is_none_or(|number| it.version == number);
        let is_live = subject.live().any(is_chosen);
        match (deletion, number) {
            _ if subject.versions.is_empty() => return Err(Error::NoSubject(name)),
            (_, Some(number)) if subject.version(number).is_none() => {
                return Err(Error::NoVersion(name, number));
            }
            (Deletion::Soft(_), _) if !is_live => return Err(Error::AlreadyDeleted(name, number)),
            (Deletion::Permanent(_), _) if is_live => return Err(Error::NotDeleted(name, number)),
            _ => {}
        }
        for chosen in subject.versions.iter_mut().filter(|it| is_chosen(it)) {
            // Clients find the references of a deleted version by their numbers too.
            let blocks = |(by, it): &(&Subject, &Version)| {
                let goes_too = by.name == name && is_chosen(it);
                !(goes_too || it.deleted && matches!(deletion, Deletion::Soft(_)))
            };
            if let Some((by, it)) = registry.referrers(&name, chosen).into_iter().find(blocks) {
                return Err(Error::Referenced {
                    subject: name,
                    version: chosen.version,
                    by: by.name.clone(),
                    is_deleted: it.deleted,
                });
            }
            chosen.deleted = true;
            if deletion == Deletion::Restart {
                chosen.version = 0;
            }
        }
        if matches!(deletion, Deletion::Permanent(_)) {
            subject.versions.retain(|it| !is_chosen(it));
        }
        if subject.newest().is_none() {
            (subject.enforce, subject.compatibility, subject.mode) = (Enforce::Off, None, None);
            subject.description.clear();
        }
        Ok(())
    }

    /// Gives each new schema a record, and checks the limits.
    pub(super) fn finish(self) -> Result<Update, Error> {
        let Self { registry, now_ms, mut update } = self;
        let subject = &mut update.after;
        subject.versions.sort_by_key(|it| (it.version, it.id));
        subject.versions.dedup();
        for version in subject.versions.iter_mut().rev() {
            let Some(schema) = version.inline.take() else { continue };
            let known = update.schemas.get(&schema.id).or_else(|| registry.schema(schema.id));
            if let Some(other) = known.filter(|it| it.hash != schema.hash) {
                let is_shared = schema.has_derived_id() && migration::may_share_id(other, &schema);
                if is_shared && !version.deleted && !subject.of_topic {
                    version.inline = Some(schema);
                    continue;
                }
                version.id = registry.id_for(&schema);
            }
            update.schemas.insert(version.id, schema.with_id(version.id));
        }
        if update.is_change() {
            // Mirrors order the states of a subject by this time, also if the clocks of their sites differ.
            update.after.modified_ms = now_ms.max(update.after.modified_ms.saturating_add(1));
            update.after.origin = None;
            check_limits(registry, &update)?;
        }
        Ok(update)
    }
}

fn check_limits(
    registry: &Registry,
    Update { before, after, schemas, .. }: &Update,
) -> Result<(), Invalid> {
    if after.newest().is_none() && (after.enforce != Enforce::Off || !after.description.is_empty())
    {
        return Err(Invalid::new("schema", "required, because this subject has no version yet"));
    }
    if after.description.len() > DESCRIPTION_BYTES_MAX {
        return Err(Invalid::new(
            "description",
            format!("must have at most {DESCRIPTION_BYTES_MAX} bytes"),
        ));
    }
    if after.name == GLOBAL && !after.versions.is_empty() {
        return Err(Invalid::new(
            "subject",
            format!("`{GLOBAL}` holds the defaults, and can have no schema"),
        ));
    }
    if before.as_ref().is_some_and(|it| it.versions.len() >= after.versions.len()) {
        return Ok(());
    }
    let new = schemas.values().filter(|it| !registry.stored.contains_key(&it.id));
    let bytes = registry.stored_bytes + new.map(|it| it.definition.text.len()).sum::<usize>();
    let new_type =
        after.event_type().filter(|_| before.as_ref().and_then(Subject::event_type).is_none());
    for (count, max, unit) in [
        (after.versions.len(), VERSIONS_MAX, "versions in one subject"),
        (registry.subjects().len() + usize::from(before.is_none()), SUBJECTS_MAX, "subjects"),
        (
            new_type.map_or(0, |(bus, _)| registry.type_count(bus) + 1),
            SCHEMAS_MAX,
            "schemas on one bus",
        ),
        (bytes, REGISTRY_BYTES_MAX, "bytes of schemas"),
    ] {
        if count > max {
            return Err(Invalid::new(
                "schema",
                format!("would exceed the limit of {max} {unit}; delete some permanently"),
            ));
        }
    }
    Ok(())
}
