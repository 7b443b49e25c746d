//! Finds and deletes the stored definitions that a manifest lacks.

use std::collections::BTreeSet;
use std::sync::Arc;

use api_types::apply::{Action, Change};
use api_types::dependents::{Id, InUse, Request};
use protocol::fnv;
use remoting::blocking::spawn_blocking;

use crate::caller::Caller;
use crate::error::{Error, Result};
use crate::manifest::{Manifest, fields_of};
use crate::resource::{AnyCollection, Deletion, Plan};

/// Returns the objects that would still be in use after a change.
pub(super) type FindUses = Arc<dyn Fn(&Request, &Caller) -> Vec<InUse> + Send + Sync>;

/// The deletions of one request.
#[derive(Default)]
pub(super) struct Pruning<'a> {
    /// A definition comes before those that it refers to.
    deletions: Vec<(&'a dyn AnyCollection, Id)>,
    pub(super) effect: Plan,
    pub(super) in_use: Vec<InUse>,
}

impl<'a> Pruning<'a> {
    /// Fails unless the caller may make every deletion. `saved` are the planned changes of the manifest's entries.
    pub(super) async fn plan(
        collections: &[&'a dyn AnyCollection],
        manifest: &Arc<Manifest>,
        saved: &[Change],
        find_uses: &FindUses,
    ) -> Result<Self> {
        let caller = &manifest.caller;
        let mut deletions = Vec::new();
        let mut lists = Vec::new();
        for &collection in collections.iter().rev() {
            let list = collection.list().name;
            if collection.is_pruned() && manifest.has(list) {
                let ids = unlisted(collection, manifest, saved).await?;
                deletions.extend(ids.into_iter().map(|id| (collection, id)));
                lists.push(list);
            }
        }

        let delete = deletions.iter().map(|(_, id)| id.clone()).collect();
        let in_use = remaining_uses(manifest.clone(), lists, delete, find_uses.clone()).await?;
        let used = BTreeSet::from_iter(in_use.iter().map(|it| &it.id));
        deletions.retain(|(_, id)| !used.contains(id));

        let mut effect = Plan::default();
        for (collection, Id { kind, name }) in &deletions {
            let planned = collection.delete(Deletion { name, caller, dry_run: true }).await;
            let Plan { losses, notes, hazards, .. } = planned.map_err(|it| it.of(kind, name))?;
            effect.changes.push(Change::plain(kind, name.clone(), Action::Delete));
            effect.losses.extend(losses);
            effect.notes.extend(notes);
            effect.hazards.extend(hazards);
        }
        Ok(Self { deletions, effect, in_use })
    }

    /// Identifies the set of deletions, so that a request can be limited to those that a user has confirmed.
    pub(super) fn token(&self) -> String {
        let parts = self.deletions.iter().flat_map(|(_, id)| [&id.kind, &id.name]);
        format!("{:016x}", fnv::hash64(fnv::separated(parts.map(String::as_bytes))))
    }

    pub(super) async fn delete(&mut self, caller: &Caller) -> Result<()> {
        for (collection, Id { kind, name }) in &self.deletions {
            let deleted = collection.delete(Deletion { name, caller, dry_run: false }).await;
            self.effect.warnings.extend(deleted.map_err(|it| it.of(kind, name))?.warnings);
        }
        Ok(())
    }
}

/// The stored definitions of this cluster that the caller sees and the manifest lacks.
async fn unlisted(
    collection: &dyn AnyCollection,
    manifest: &Manifest,
    saved: &[Change],
) -> Result<Vec<Id>> {
    let kind = collection.kind();
    let stored = collection.stored(&manifest.caller).await?;
    let mut names = BTreeSet::from_iter(stored.iter().map(|it| collection.name_of(it)));

    let entries = manifest.entries(collection.list().name);
    let listed = entries.map(|entry| collection.name_of(&fields_of(entry)));
    let planned = saved.iter().filter(|it| it.kind == kind).map(|it| it.name.clone());
    for name in listed.chain(planned).chain(collection.kept(manifest)) {
        names.remove(&name);
    }

    names.retain(|name| manifest.caller.neighbours.check(kind, name).is_ok());
    Ok(names.into_iter().map(|name| Id::new(kind, name)).collect())
}

async fn remaining_uses(
    manifest: Arc<Manifest>,
    lists: Vec<&'static str>,
    delete: Vec<Id>,
    find_uses: FindUses,
) -> Result<Vec<InUse>> {
    let finding = spawn_blocking(move || {
        let entries =
            |list: &str| (list.to_owned(), manifest.entries(list).map(fields_of).collect());
        let save = lists.into_iter().map(entries).collect();
        find_uses(&Request { delete, save, with_topics_and_groups: true }, &manifest.caller)
    });
    finding.await.map_err(|error| Error::internal(error.to_string()))
}
