//! Sets or removes the format of a scope, as operations on subjects.
//!
//! The imports are saved first, then the schemas together with the setting, and then the unused versions are deleted. A
//! change that stops between two updates thus leaves the previous format or the new one in effect.

use std::collections::HashSet;

use formats::{Format, FormatKind};
use serde_json::Value;

use crate::document::Document;
use crate::error::Error;
use crate::name::Scope;
use crate::operation::{Deletion, FormatVersions, Operation, Registration, Update};
use crate::registry::Registry;
use crate::schema::{Definition, Reference};
use crate::subject::{Decoding, Subject, Version};

/// The new format of a topic, a bus, or one of their types.
#[derive(Debug, Clone)]
pub struct FormatChange {
    pub scope: Scope,
    /// `None` removes the format.
    pub format: Option<Format>,
    /// Whether the subject gets the setting `decoding`, and not only the versions.
    pub sets_decoding: bool,
    /// The subjects, numbers and ids of versions that this format has added, although they lack the mark.
    pub added: Vec<(String, u32, u32)>,
    /// Whether the versions that the format no longer needs are deleted.
    pub deletes_versions: bool,
    /// The subjects that other definitions use. Their versions are not deleted.
    pub used_subjects: Vec<String>,
}

/// The effect of a [`FormatChange`].
#[derive(Debug)]
pub struct FormatPlan {
    /// The changed subjects, in the order in which they must be stored.
    pub updates: Vec<Update>,
    /// The format afterwards. An equal schema that is already stored keeps its layout.
    pub format: Option<Format>,
}

impl FormatChange {
    pub fn new(scope: Scope, format: Option<Format>) -> Self {
        Self {
            scope,
            format,
            sets_decoding: true,
            deletes_versions: true,
            added: Vec::new(),
            used_subjects: Vec::new(),
        }
    }

    /// Computes the effect. This compiles schemas, so it can take a moment.
    pub fn plan(&self, registry: Registry, now_ms: i64) -> Result<FormatPlan, Error> {
        let mut planner = Planner { change: self, registry, now_ms, updates: Vec::new() };
        let mut previous = Vec::from_iter(planner.registry.decoders(&self.scope).map(name_of));
        previous.push(self.scope.format_subject());
        previous.extend(self.scope.value_subject());

        let mut imports = Vec::new();
        if let Some(format) = &self.format {
            imports = planner.save_imports(format)?;
            let subject = planner.save_schemas(format, &imports)?;
            previous.retain(|name| *name != subject);
        }
        for name in previous {
            if planner.registry.subject(&name).is_some() {
                planner.set_versions(&name, Vec::new(), None)?;
            }
        }
        if self.deletes_versions {
            planner.delete_imports_except(&imports);
        }

        let format = match self.sets_decoding {
            true => planner.registry.format(&self.scope),
            false => self.format.clone(),
        };
        Ok(FormatPlan { updates: planner.updates, format })
    }
}

/// A copy of the registry, with the updates that have changed it.
struct Planner<'a> {
    change: &'a FormatChange,
    registry: Registry,
    now_ms: i64,
    updates: Vec<Update>,
}

impl Planner<'_> {
    fn run(&mut self, operation: &Operation) -> Result<Option<Version>, Error> {
        let update = operation.plan(&self.registry, self.now_ms)?;
        let registered = update.registered.clone();
        if update.is_change() {
            update.apply_to(&mut self.registry);
            self.updates.push(update);
        }
        Ok(registered)
    }

    /// An import is invalid until the imports that it uses are saved, so the invalid ones are tried again.
    fn save_imports(&mut self, format: &Format) -> Result<Vec<Reference>, Error> {
        let mut open = Vec::from_iter(&format.imports);
        let mut references = Vec::new();

        while !open.is_empty() {
            let count = open.len();
            let mut refusal = None;
            for (path, text) in std::mem::take(&mut open) {
                let subject = self.change.scope.import_subject(path);
                let definition = definition(format.kind(), text, &references);
                match self.run(&registration(&subject, definition, false)) {
                    Ok(saved) => {
                        let Version { version, id, .. } =
                            saved.expect("a registration has a version");
                        let name = avro_name(text).unwrap_or_else(|| path.clone());
                        references.push(Reference { name, subject, version: version.into(), id });
                    }
                    Err(Error::Invalid(mut invalid)) => {
                        invalid.field = format!("format.imports[{path}]");
                        refusal.get_or_insert(invalid);
                        open.push((path, text));
                    }
                    Err(error) => return Err(error),
                }
            }
            if let Some(invalid) = refusal.filter(|_| open.len() == count) {
                return Err(invalid.into());
            }
        }
        Ok(references)
    }

    /// Returns the subject that has the schemas.
    fn save_schemas(&mut self, format: &Format, imports: &[Reference]) -> Result<String, Error> {
        let texts = format.earlier.iter().rev().chain(&format.avro).chain(&format.protobuf);
        let definitions = Vec::from_iter(texts.map(|it| definition(format.kind(), it, imports)));
        let referenced = self.referenced_ids(&definitions);
        let further = imports.iter().filter(|import| !referenced.contains(&import.id));
        let decoding = self.change.sets_decoding.then(|| Decoding {
            message: format.message.clone(),
            framing: format.framing,
            schema_ids: Vec::new(),
            import_ids: further.map(|import| (import.name.clone(), import.id)).collect(),
        });

        let subject = self.choose_subject(&definitions);
        self.set_versions(&subject, definitions, decoding)?;
        Ok(subject)
    }

    /// The ids to which these schemas refer, directly or not.
    fn referenced_ids(&self, definitions: &[Definition]) -> HashSet<u32> {
        let mut open = Vec::from_iter(definitions.iter().flat_map(|it| &it.references));
        let mut ids = HashSet::new();
        while let Some(Reference { id, .. }) = open.pop() {
            let schema = self.registry.schema(*id).filter(|_| ids.insert(*id));
            open.extend(schema.into_iter().flat_map(|it| &it.definition.references));
        }
        ids
    }

    /// Prefers the subject that producers use too, unless the subject `format:…` has all schemas already.
    fn choose_subject(&self, definitions: &[Definition]) -> String {
        let scope = &self.change.scope;
        let own = scope.format_subject();
        let has = |definition: &Definition| {
            let planned = registration(&own, definition.clone(), false).plan(&self.registry, 0);
            planned.is_ok_and(|update| !update.is_change())
        };
        if self.registry.subject(&own).is_some() && definitions.iter().all(has) {
            return own;
        }

        let current = self.registry.decoders(scope).map(name_of).find(|name| *name != own);
        let usual = current.or_else(|| scope.value_subject());
        usual.filter(|name| self.may_join(name, definitions)).unwrap_or(own)
    }

    /// A format has no compatibility level, so it must pass that of a subject on which producers rely.
    fn may_join(&self, name: &str, definitions: &[Definition]) -> bool {
        let Some(subject) = self.registry.subject(name) else { return true };
        let added = self.added_to(name);
        let is_added = |it: &Version| it.of_format || added.contains(&(it.version, it.id));
        if !subject.is_enforced() && subject.live().all(is_added) {
            return true;
        }

        definitions.iter().all(|definition| {
            self.registry.format_of(subject) == Some(definition.format)
                && registration(name, definition.clone(), true).plan(&self.registry, 0).is_ok()
        })
    }

    fn added_to(&self, name: &str) -> Vec<(u32, u32)> {
        let added = self.change.added.iter().filter(|(subject, ..)| subject == name);
        added.map(|&(_, version, id)| (version, id)).collect()
    }

    fn set_versions(
        &mut self,
        name: &str,
        definitions: Vec<Definition>,
        decoding: Option<Decoding>,
    ) -> Result<(), Error> {
        let is_of_topic =
            !definitions.is_empty() && self.change.scope.value_subject().as_deref() == Some(name);
        let document = Document { of_topic: Some(is_of_topic), ..Document::named(name) };
        let versions = FormatVersions {
            definitions,
            decoding,
            added: self.added_to(name),
            keeps_versions: !self.change.deletes_versions
                || self.change.used_subjects.iter().any(|used| used == name),
        };
        self.run(&Operation { format: Some(versions), ..Operation::save(document) }).map(drop)
    }

    /// An import stays while a live version refers to it, so each deletion can allow further ones.
    fn delete_imports_except(&mut self, kept: &[Reference]) {
        let prefix = self.change.scope.import_subject("");
        let is_import = |subject: &&Subject| {
            subject.name.starts_with(&prefix)
                && subject.decoding.is_none()
                && !self.change.used_subjects.contains(&subject.name)
        };

        let mut open = Vec::new();
        for subject in self.registry.subjects().filter(is_import) {
            for &Version { version, .. } in subject.live() {
                if !kept
                    .iter()
                    .any(|it| it.subject == subject.name && it.version == i64::from(version))
                {
                    open.push(Operation::delete(&subject.name, Deletion::Soft(Some(version))));
                }
            }
        }

        let mut count = usize::MAX;
        while open.len() < count {
            count = open.len();
            open.retain(|deletion| self.run(deletion).is_err());
        }
    }
}

fn name_of(subject: &Subject) -> String {
    subject.name.clone()
}

fn registration(subject: &str, definition: Definition, is_checked: bool) -> Operation {
    let registration = Registration { definition, id: None, version: None, is_checked };
    Operation { registration: Some(registration), ..Operation::save(Document::named(subject)) }
}

/// A Protobuf file refers to its direct imports, and an Avro schema to all imports before it. Ids depend on this.
fn definition(kind: FormatKind, text: &str, imports: &[Reference]) -> Definition {
    let paths = (kind == FormatKind::Protobuf)
        .then(|| formats::proto_imports("schema", text).unwrap_or_default());
    let used =
        imports.iter().filter(|it| paths.as_ref().is_none_or(|paths| paths.contains(&it.name)));
    Definition { references: used.cloned().collect(), ..Definition::new(kind, text.to_owned()) }
}

/// The full name of an Avro type, by which clients look up a reference.
fn avro_name(text: &str) -> Option<String> {
    let schema: Value = serde_json::from_str(text).ok()?;
    let name = schema["name"].as_str()?;
    let space = schema["namespace"].as_str().filter(|it| !it.is_empty() && !name.contains('.'));
    Some(space.map_or_else(|| name.to_owned(), |space| format!("{space}.{name}")))
}
