//! Finds the changes that give this cluster the subjects of another registry, without any I/O.

use std::collections::BTreeSet;

use anyhow::{Context as _, Result, bail};
use events::schema::Enforce;
use registry::name::GLOBAL;
use registry::{Deletion, Document, Error, Merge, Operation, Registry};

use crate::events::print::words;

/// The number of conflicts that an error lists.
const CONFLICTS_SHOWN: usize = 20;

/// The changes, in the order in which they must be made.
#[derive(Debug, Default)]
pub(super) struct Plan {
    /// The subjects that get versions or a compatibility level.
    pub(super) saved: BTreeSet<String>,
    /// The live versions that the source has deleted, each before those that it refers to.
    pub(super) deleted: Vec<NamedVersion>,
    /// The subjects that lose their own compatibility level.
    pub(super) reset: Vec<String>,
    /// The subjects whose enforcement ends with their last live version.
    pub(super) unenforced: Vec<String>,
    /// A line for each change.
    pub(super) changes: Vec<String>,
}

#[derive(Debug)]
pub(super) struct NamedVersion {
    pub(super) subject: String,
    pub(super) version: u32,
}

impl Plan {
    /// Fails if one of the `wanted` subjects does not fit the `stored` ones.
    pub(super) fn new(stored: Vec<Document>, wanted: &[Document]) -> Result<Self> {
        let mut registry = Registry::default();
        for operation in Operation::import(stored, Merge::Add) {
            let name = &operation.document.name;
            let update = operation.plan(&registry, 0);
            let unreadable = || format!("cannot read the subject `{name}` of this cluster");
            update.with_context(unreadable)?.apply_to(&mut registry);
        }

        let mut plan = Self::default();
        let mut conflicts = Vec::new();
        for operation in Operation::import(wanted.to_vec(), Merge::Add) {
            if let Err(error) = plan.add(&mut registry, &operation) {
                conflicts.push(format!("  {}: {error}", operation.document.name));
            }
        }
        if !conflicts.is_empty() {
            let count = conflicts.len();
            conflicts.truncate(CONFLICTS_SHOWN);
            bail!(
                "nothing was changed, because {count} subject(s) cannot be imported:\n{}\n\
                 Leave them out with --exclude-subjects, or permanently delete the versions of \
                 this cluster that conflict with them.",
                conflicts.join("\n")
            );
        }

        plan.delete_versions(&mut registry, wanted).context("nothing was changed")?;
        plan.reset_levels(&registry, wanted);
        Ok(plan)
    }

    /// Adds the versions and the compatibility level of one subject.
    fn add(&mut self, registry: &mut Registry, operation: &Operation) -> Result<()> {
        let Document { name, compatibility, versions, .. } = &operation.document;
        let stored = registry.subject(name);
        let mut changes = Vec::new();

        for wanted in versions {
            let number = wanted.version;
            let id = wanted.id;
            let state = if wanted.deleted { " (deleted)" } else { "" };
            match stored.and_then(|subject| subject.version(number)) {
                None => changes.push(format!("{name}: add version {number} with id {id}{state}")),
                Some(own) if own.id == id => {}
                Some(own) => {
                    bail!("version {number} has the id {} here, but {id} at the source", own.id)
                }
            }
        }

        let level = if name == GLOBAL {
            Some(registry.compatibility(GLOBAL))
        } else {
            stored.and_then(|subject| subject.compatibility)
        };
        if compatibility.is_some() && *compatibility != level {
            changes.push(format!("{name}: set the compatibility level {}", words(compatibility)));
        }

        // This also compares the schemas of the ids that both registries have.
        let update = operation.plan(registry, 0)?;
        if let Some(warning) = update.warnings.first() {
            bail!("{warning}");
        }
        if !changes.is_empty() {
            update.apply_to(registry);
            self.saved.insert(name.clone());
            self.changes.append(&mut changes);
        }
        Ok(())
    }

    fn delete_versions(&mut self, registry: &mut Registry, wanted: &[Document]) -> Result<()> {
        let mut open = Vec::new();
        for subject in wanted {
            for deleted in subject.versions.iter().filter(|version| version.deleted) {
                let own =
                    registry.subject(&subject.name).and_then(|own| own.version(deleted.version));
                if own.is_some_and(|version| !version.deleted) {
                    open.push(NamedVersion {
                        subject: subject.name.clone(),
                        version: deleted.version,
                    });
                }
            }
        }

        // A version that a live one refers to waits for a later round.
        while !open.is_empty() {
            let count = open.len();
            let mut refusal = None;
            for named in std::mem::take(&mut open) {
                match self.delete(registry, &named) {
                    Ok(()) => self.deleted.push(named),
                    Err(error) => {
                        refusal = Some(error);
                        open.push(named);
                    }
                }
            }
            if let Some(error) = refusal.filter(|_| open.len() == count) {
                return Err(error).context("cannot delete a version that the source has deleted");
            }
        }
        Ok(())
    }

    fn delete(&mut self, registry: &mut Registry, named: &NamedVersion) -> Result<(), Error> {
        let NamedVersion { subject, version } = named;
        let update =
            Operation::delete(subject, Deletion::Soft(Some(*version))).plan(registry, 0)?;
        update.apply_to(registry);

        let was_enforced = update.before.is_some_and(|before| before.enforce != Enforce::Off);
        if was_enforced && update.after.enforce == Enforce::Off {
            self.unenforced.push(subject.clone());
        }
        self.changes.push(format!("{subject}: delete version {version}"));
        Ok(())
    }

    fn reset_levels(&mut self, registry: &Registry, wanted: &[Document]) {
        for Document { name, compatibility, .. } in wanted {
            let has_level = registry.subject(name).is_some_and(|own| own.compatibility.is_some());
            if has_level && compatibility.is_none() && name != GLOBAL {
                self.reset.push(name.clone());
                self.changes.push(format!("{name}: use the default compatibility level"));
            }
        }
    }
}
