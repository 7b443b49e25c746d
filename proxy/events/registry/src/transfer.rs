//! Decides which subjects accompany messages into another cluster, and how they join the subjects there.
//!
//! A copy keeps the creation time and the modification time of its original, and only a later modification replaces it.
//! All other changes only add versions. Mirrors in a ring therefore stop writing.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use events::schema::Enforce;
use formats::split_prefix;
use protocol::compression::decompress;
use protocol::record::{Record, sys_flag};

use crate::document::Document;
use crate::error::Error;
use crate::name::{self, Owner};
use crate::operation::{Deletion, Merge, Operation, Update};
use crate::registry::Registry;
use crate::schema::Schema;
use crate::subject::Subject;

/// The copying of subjects by a mirror or a restore.
#[derive(Debug)]
pub struct Transfer {
    pub source: Arc<Registry>,
    /// The subjects of the copied topics and buses, each with its name at the target.
    pub selected: BTreeMap<String, String>,
    /// The ids in copied messages. Their subjects are copied too, but are not enforced.
    pub ids: BTreeSet<u32>,
    /// `None` for a restore, which only adds versions and enforces nothing.
    pub sites: Option<Sites>,
}

/// The two sides of a mirror.
#[derive(Debug)]
pub struct Sites {
    pub from: String,
    pub to: String,
    /// Whether subjects have the same names on both sides, so that a missing one was deleted.
    pub has_same_names: bool,
    /// Whether the target gets back its own subjects that it lacks. It may have been rebuilt.
    pub returns_subjects: bool,
    /// The keys of the records that the mirror has created as definitions. It may replace such subjects.
    pub created_keys: BTreeSet<String>,
}

/// The schema id in the prefix of a stored message.
pub fn id_in(record: &Record<'_>) -> Option<u32> {
    let plain = (record.sys_flag & sys_flag::COMPRESSED != 0)
        .then(|| decompress(record.body).unwrap_or_default());
    Some(split_prefix(plain.as_deref().unwrap_or(record.body))?.0)
}

/// Explains why the readers of the target would use another schema for this id than those of the source.
pub fn misreading(source: &Registry, target: &Registry, id: u32) -> Option<String> {
    for schema in with_references(source, id) {
        if target.schema(schema.id).is_some_and(|it| !is_same(it, schema)) {
            return Some(format!(
                "the id {} belongs to a different schema at the target",
                schema.id
            ));
        }
        // Confluent's clients look up a reference by its subject and version.
        for it in &schema.definition.references {
            let subject = &it.subject;
            let number = u32::try_from(it.version).unwrap_or(0);
            let theirs =
                target.subject(subject).and_then(|it| target.schema_of(it.version(number)?).ok());
            if theirs.zip(source.schema(it.id)).is_some_and(|(theirs, own)| !is_same(theirs, own)) {
                return Some(format!(
                    "the schema {id} refers to version {number} of `{subject}`, which is a different schema at the target"
                ));
            }
        }
    }
    None
}

fn is_same(one: &Schema, other: &Schema) -> bool {
    one.hash == other.hash
        || one.definition == other.definition
        || one.definition.plain_json().is_some_and(|it| Some(it) == other.definition.plain_json())
}

fn with_references(registry: &Registry, id: u32) -> Vec<&Schema> {
    let mut open = vec![id];
    let mut found = BTreeMap::new();
    while let Some(id) = open.pop() {
        if let Some(schema) = registry.schema(id).filter(|it| found.insert(id, &***it).is_none()) {
            open.extend(schema.definition.references.iter().map(|it| it.id));
        }
    }
    found.into_values().collect()
}

impl Transfer {
    /// Returns the updates to store, in their order, and warnings about the rest. This compiles schemas.
    pub fn plan(&self, mut target: Registry, now_ms: i64) -> (Vec<Update>, Vec<String>) {
        let unreadable = |(key, error)| {
            format!("cannot copy the record `{key}`, which a later release may have saved: {error}")
        };
        let mut updates = Vec::new();
        let mut warnings = Vec::from_iter(self.source.unreadable.iter().map(unreadable));
        for (name, subject) in self.subjects(&target) {
            match self.copy(subject, name, &target, now_ms, &mut warnings) {
                Ok(update) => updates.extend(update.inspect(|it| it.apply_to(&mut target))),
                Err(error) => warnings.push(format!("cannot copy the subject `{name}`: {error}")),
            }
        }
        let Some(sites) = self.sites.as_ref().filter(|it| it.has_same_names) else {
            return (updates, warnings);
        };
        // The copied messages still need the ids of a subject that the source has deleted permanently.
        for copy in target.subjects().filter(|it| it.origin.as_ref() == Some(&sites.from)) {
            if self.source.subject(&copy.name).is_none_or(|it| it.versions.is_empty())
                && !self.source.unreadable.contains_key(&name::key(&copy.name))
                && let Ok(mut update) =
                    Operation::delete(&copy.name, Deletion::Soft(None)).plan(&target, 0)
            {
                update.after.origin.clone_from(&copy.origin);
                updates.push(update);
            }
        }
        (updates, warnings)
    }

    /// The subjects to copy, by their names at the target.
    fn subjects(&self, target: &Registry) -> BTreeMap<&str, &Subject> {
        let source = &*self.source;
        let mut open = Vec::new();
        let mut found = BTreeMap::new();
        for id in &self.ids {
            // The subject of another topic is the last choice.
            let rank = |it: &&Subject| {
                (!self.selected.contains_key(&it.name), matches!(it.owner(), Owner::Topic(_)))
            };
            let best = source.subjects_with(*id).min_by_key(rank).filter(|it| rank(it).0);
            open.extend(best.map(|it| (&*it.name, it)));
        }
        let has_copy = |own: &&Subject| {
            let copy = target.subject(&own.name).filter(|_| self.sites.is_some());
            copy.is_some_and(|it| it.origin.is_some() && it.created_ms == own.created_ms)
        };
        open.extend(source.subjects().filter(has_copy).map(|it| (&*it.name, it)));
        open.extend(
            self.selected.iter().filter_map(|(own, new)| Some((&**new, source.subject(own)?))),
        );
        while let Some((name, subject)) = open.pop() {
            if !found.contains_key(name) {
                let schemas = subject.versions.iter().filter_map(|it| source.schema_of(it).ok());
                let references = schemas.flat_map(|it| &it.definition.references);
                open.extend(
                    references.filter_map(|it| Some((&*it.subject, source.subject(&it.subject)?))),
                );
            }
            found.entry(name).or_insert(subject);
        }
        found
    }

    fn copy(
        &self,
        own: &Subject,
        name: &str,
        target: &Registry,
        now_ms: i64,
        warnings: &mut Vec<String>,
    ) -> Result<Option<Update>, Error> {
        let sites = self.sites.as_ref();
        let theirs = target.subject(name);
        let origin = sites.map(|it| own.origin.as_ref().unwrap_or(&it.from));
        let is_selected = self.selected.get(&own.name).is_some_and(|it| it == name);
        let is_enforced = theirs.is_some_and(|it| it.enforce != Enforce::Off);
        // The source must not change the messages that other topics and buses of the target accept.
        let is_protected = is_enforced && !is_selected;
        let lacks_enforcement = is_selected && !is_enforced && own.enforce != Enforce::Off;
        let is_replaced = !is_protected
            && theirs.is_none_or(|it| {
                sites.is_some_and(|sites| sites.replaces(own, it, lacks_enforcement))
            });
        // The target has deleted on purpose what it lacks of an outdated subject.
        let is_outdated = sites.is_some_and(|sites| match theirs {
            None => {
                origin == Some(&sites.to) && !(sites.returns_subjects && own.newest().is_some())
            }
            Some(it) => !is_replaced && (origin == Some(&sites.to) || origin == it.origin.as_ref()),
        });
        let is_needed = |id| self.ids.contains(&id) && target.subjects_with(id).next().is_none();
        if is_outdated && !own.versions.iter().any(|it| is_needed(it.id)) {
            return Ok(None);
        }
        let mut document = Document::of(&self.source, own)?;
        document.versions.retain(|it| {
            let reason = misreading(&self.source, target, it.id);
            let warning = reason.map(|why| {
                format!("cannot copy version {} of the subject `{name}`: {why}", it.version)
            });
            warning.map(|it| warnings.push(it)).is_none()
        });
        if document.versions.is_empty() {
            return Ok(None);
        }
        let is_live = document.versions.iter().any(|it| !it.deleted);
        document.enforce = Some(if is_selected && is_live && sites.is_some() {
            own.enforce
        } else {
            Enforce::Off
        });
        // The source must not change how the other topics and buses of the target are decoded.
        document.decoding = document.decoding.filter(|_| is_selected);
        (document.name, document.mode) = (name.to_owned(), theirs.and_then(|it| it.mode));
        if !is_replaced {
            let retired = theirs.iter().flat_map(|it| &it.versions).filter(|it| it.version == 0);
            let retired = BTreeSet::from_iter(retired.map(|it| it.id));
            document
                .versions
                .iter_mut()
                .for_each(|it| it.deleted |= is_protected || retired.contains(&it.id));
            document = Document { versions: document.versions, ..Document::named(name) };
        }
        let used = document.versions.iter().flat_map(|it| &it.definition.references);
        let used = BTreeSet::from_iter(used.map(|it| it.id))
            .into_iter()
            .flat_map(|id| with_references(&self.source, id));
        let batch = Arc::new(HashMap::from_iter(used.map(|it| (it.id, it.definition.clone()))));
        let merge = if is_replaced { Merge::Replace } else { Merge::Add };
        let mut update =
            Operation { merge, batch, ..Operation::save(document) }.plan(target, now_ms)?;
        warnings.append(&mut update.warnings);
        let after = &mut update.after;
        match theirs.filter(|_| !is_replaced) {
            _ if sites.is_none() => {}
            None => {
                (after.created_ms, after.modified_ms, after.origin) =
                    (own.created_ms, own.modified_ms, origin.cloned())
            }
            Some(it) => {
                after.modified_ms = it.modified_ms;
                after.origin = it.origin.clone().filter(|_| it.live().eq(after.live()));
            }
        }
        Ok(Some(update).filter(Update::is_change))
    }
}

impl Sites {
    /// Whether the target's subject is an earlier state of the source's.
    fn replaces(&self, own: &Subject, theirs: &Subject, lacks_enforcement: bool) -> bool {
        let is_newer = own.modified_ms > theirs.modified_ms;
        if theirs.origin.as_ref() == Some(own.origin.as_ref().unwrap_or(&self.from)) {
            // An earlier copy of the same state may lack versions or the enforcement.
            let completes = own.origin.is_none() || lacks_enforcement;
            return is_newer || (completes && own.modified_ms == theirs.modified_ms);
        }
        if own.created_ms != theirs.created_ms {
            let is_created =
                theirs.origin.is_none() && self.created_keys.contains(&name::key(&theirs.name));
            return is_created && is_newer;
        }
        let ids = BTreeSet::from_iter(own.versions.iter().map(|it| it.id));
        is_newer && (theirs.origin.is_some() || theirs.live().all(|it| ids.contains(&it.id)))
    }
}
