//! The rules by which versions are added, imported and deleted, and by which the setting `decoding` follows them.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use events::rule::Invalid;
use events::schema::{Enforce, NotSaved, SCHEMAS_MAX};
use formats::{FILES_MAX, FormatKind};

use super::{Deletion, FormatVersions, Merge, Operation, Registration, Update};
use crate::compatibility::{Incompatibility, check_next};
use crate::document::{Document, VersionDocument};
use crate::error::Error;
use crate::name::{GLOBAL, Place};
use crate::registry::Registry;
use crate::schema::{Definition, ID_MAX, Reference, Schema};
use crate::subject::{Decoding, Mode, Subject, Version};
use crate::{format, migration};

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
            of_format: false,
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
                of_format: false,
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

    fn kind_of(&self, version: &Version) -> Option<FormatKind> {
        let schema = version.inline.clone().or_else(|| self.find(version.id))?;
        Some(schema.definition.format)
    }

    /// The id of the newest version and, for Avro, those of all other versions, newest first.
    fn newest_ids(&self) -> Vec<u32> {
        let subject = &self.update.after;
        let is_avro = |version: &&Version| self.kind_of(version) == Some(FormatKind::Avro);
        let newest = subject.newest();
        let has_earlier = newest.as_ref().is_some_and(is_avro);

        let earlier = subject.versions.iter().rev().filter(|it| has_earlier && is_avro(it));
        distinct(newest.into_iter().chain(earlier).map(|version| version.id))
    }

    /// Applies the setting `decoding` of a document. A saved schema becomes the current one, but a producer's does not.
    pub(super) fn set_decoding(&mut self, operation: &Operation) -> Result<(), Error> {
        let Document { decoding: given, versions, .. } = &operation.document;
        let subject = &mut self.update.after;

        // A copy may have a setting that its original lacks. It keeps it as long as its current schema.
        let current = subject.decoding.as_ref().and_then(|it| it.schema_ids.first());
        let is_live = subject.live().any(|version| Some(&version.id) == current);
        if operation.merge == Merge::Replace && (given.is_some() || !is_live) {
            subject.decoding = None;
        }

        let ids = given.as_ref().map_or(&[][..], |given| &given.schema_ids[..]);
        if ids.first().is_some_and(|id| subject.live().all(|it| it.id != *id))
            || ids.iter().any(|id| subject.versions.iter().all(|it| it.id != *id))
        {
            if versions.is_empty() {
                let reason = "must be ids of the subject's versions, and begin with a live one";
                return Err(Invalid::new("decoding.schemaIds", reason).into());
            }
            self.update.warnings.push(format!(
                "the subject `{}` does not get the imported `decoding`, because it lacks a version for it",
                subject.name
            ));
            return Ok(());
        }

        let stored = subject.decoding.clone();
        let Some(mut decoding) = stored.or_else(|| given.clone()) else { return Ok(()) };
        if !ids.is_empty() {
            decoding.schema_ids = distinct(ids.iter().copied());
        } else if decoding.schema_ids.is_empty() {
            decoding.schema_ids = self.newest_ids();
        }
        self.follow_saved(&mut decoding, given.is_some());
        if let Some(given) = given {
            decoding.message = given.message.clone().or(decoding.message);
            decoding.framing = given.framing.or(decoding.framing);
            decoding.import_ids.extend(given.import_ids.clone());
        }

        if decoding.schema_ids.is_empty() {
            let reason = "required, because this subject has no version yet";
            return Err(Invalid::new("schema", reason).into());
        }
        self.update.after.decoding = Some(decoding);
        Ok(())
    }

    /// Makes a saved Avro or Protobuf schema the current one, if it is new or the request names the setting.
    fn follow_saved(&self, decoding: &mut Decoding, is_named: bool) {
        let Update { before, registered: Some(saved), .. } = &self.update else { return };
        let is_new = before.as_ref().is_none_or(|it| it.version(saved.version).is_none());
        if !is_new && !is_named {
            return;
        }

        let is_avro = |id: &u32| {
            let version = self.update.after.versions.iter().find(|it| it.id == *id);
            version.and_then(|it| self.kind_of(it)) == Some(FormatKind::Avro)
        };
        match self.kind_of(saved) {
            Some(FormatKind::Protobuf) => decoding.schema_ids = vec![saved.id],
            Some(FormatKind::Avro) => {
                let earlier = decoding.schema_ids.iter().copied().filter(is_avro);
                decoding.schema_ids = distinct([saved.id].into_iter().chain(earlier));
                decoding.message = None;
                decoding.import_ids.clear();
            }
            // A JSON Schema can describe the decoded bodies.
            Some(FormatKind::Json) | None => {}
        }
    }

    /// Adds the schemas of a format without a check, and deletes the versions that it no longer needs.
    pub(super) fn set_format(&mut self, given: &FormatVersions) -> Result<(), Error> {
        // Exports and mirrors carry no marks, but no producer relies on a subject `format:…`.
        let subject = &mut self.update.after;
        let is_own = matches!(Place::of(&subject.name), Place::Format(_));
        let stored = subject.decoding.as_ref().filter(|_| is_own);
        for version in &mut subject.versions {
            version.of_format |= given.added.contains(&(version.version, version.id))
                || stored.is_some_and(|it| it.schema_ids.contains(&version.id));
        }

        let mut used = Vec::new();
        for (index, definition) in given.definitions.iter().enumerate() {
            used.push(self.add_to_format(definition, index + 1 == given.definitions.len())?);
        }

        let subject = &self.update.after;
        if !subject.is_enforced() && !given.keeps_versions {
            // A removed Avro schema would still take part in the decoding of bodies without an id.
            let is_protobuf = |kind| kind == Some(FormatKind::Protobuf);
            let keeps_protobuf = is_protobuf(given.definitions.last().map(|it| it.format));
            let is_needed =
                |it: &Version| used.contains(it) || keeps_protobuf && is_protobuf(self.kind_of(it));
            let unused = subject.live().rev().filter(|it| it.of_format && !is_needed(it));

            for number in Vec::from_iter(unused.map(|it| it.version)) {
                // A version stays if the subject is read-only, or if another schema refers to it.
                let _ = self.delete(Deletion::Soft(Some(number)));
            }
        }

        let schema_ids = distinct(used.iter().rev().map(|version| version.id));
        self.update.after.decoding = given.decoding.clone().map(|it| Decoding { schema_ids, ..it });
        Ok(())
    }

    /// The live version that has a schema of a format. The current schema must follow the format's other versions.
    fn add_to_format(
        &mut self,
        definition: &Definition,
        is_current: bool,
    ) -> Result<Version, Error> {
        let schema = self.registry.compile(definition.clone())?;
        let subject = &self.update.after;
        let has_schema = |version: &&Version| {
            self.registry.schema_of(version).is_ok_and(|it| self.registry.is_same(it, &schema))
        };
        let is_behind = |found: &Version| {
            is_current && subject.newest().is_some_and(|it| it.of_format && it.id != found.id)
        };
        if let Some(found) = subject.live().rfind(has_schema).filter(|it| !is_behind(it)) {
            return Ok(found.clone());
        }

        self.append(schema, None, false)?;
        let added = self.update.after.versions.last_mut().expect("a version was appended");
        added.of_format = true;
        Ok(added.clone())
    }

    /// Lets the setting `decoding` follow deletions, and validates it. A deleted Avro schema stays among the earlier
    /// ones, because another schema could misread its messages.
    fn finish_decoding(&mut self) -> Result<(), Error> {
        let Some(mut decoding) = self.update.after.decoding.take() else { return Ok(()) };
        let subject = &self.update.after;
        let ids = &mut decoding.schema_ids;
        ids.retain(|id| subject.versions.iter().any(|it| it.id == *id));

        let current = ids.iter().position(|id| subject.live().any(|it| it.id == *id));
        match current {
            Some(index) => ids[..=index].rotate_right(1),
            None => *ids = self.newest_ids(),
        }

        let stored = self.update.before.as_ref().and_then(|it| it.decoding.as_ref());
        if stored != Some(&decoding) {
            match self.check_decoding(&decoding) {
                // The setting ends with its last schema, unless the remaining versions can take over.
                Err(_) if current.is_none() => return Ok(()),
                outcome => outcome?,
            }
        }
        self.update.after.decoding = Some(decoding);
        Ok(())
    }

    fn check_decoding(&self, decoding: &Decoding) -> Result<(), Error> {
        let Some(scope) = self.update.after.scope() else {
            let reason = "is only for the subjects that describe the bodies of a topic or a bus";
            return Err(Invalid::new("decoding", reason).into());
        };

        let format = format::view(self.registry, &scope, decoding, &|id| self.find(id))?;
        format.compile().map(drop).map_err(|invalid| match invalid.field.as_str() {
            "format.message" => Invalid::new("decoding.message", invalid.reason).into(),
            "format.earlier" => Invalid::new("decoding.schemaIds", invalid.reason).into(),
            _ => invalid.into(),
        })
    }

    /// Gives each new schema a record, and checks the limits.
    pub(super) fn finish(mut self) -> Result<Update, Error> {
        let registry = self.registry;
        let update = &mut self.update;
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
        self.finish_decoding()?;

        let Self { now_ms, mut update, .. } = self;
        if update.is_change() {
            // Mirrors order the states of a subject by this time, also if the clocks of their sites differ.
            update.after.modified_ms = now_ms.max(update.after.modified_ms.saturating_add(1));
            update.after.origin = None;
            check_limits(registry, &update)?;
        }
        Ok(update)
    }
}

fn distinct(ids: impl Iterator<Item = u32>) -> Vec<u32> {
    let mut seen = BTreeSet::new();
    ids.filter(|id| seen.insert(*id)).collect()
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
