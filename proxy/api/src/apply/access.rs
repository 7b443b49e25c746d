//! Gives the caller of `/v1/apply` exactly the rights that the routes of the single definitions give.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use api_types::apply::{Action, Change};
use api_types::dependents::Id;
use events::rule::HIDDEN;
use remoting::http::StatusCode;
use serde_json::Value;

use crate::caller::Caller;
use crate::error::Result;
use crate::manifest::{Manifest, fields_of};
use crate::resource::AnyCollection;

/// The fields that a proxy sets. An export omits them.
const MAINTAINED: [&str; 8] = [
    "computed",
    "copyTopic",
    "createdMs",
    "modifiedMs",
    "moved",
    "path",
    "revision",
    "scheduledMs",
];

/// The rights of one caller over the entries of one manifest.
#[derive(Debug, Default)]
pub(super) struct Access {
    /// The entries that the caller may not save, but that equal what the caller reads. They are skipped, so that a
    /// user can apply its own export. The key has the list and the position.
    unchanged: BTreeMap<(&'static str, usize), Id>,
    /// The listed definitions that the caller may read. `None` stands for all.
    readable: Option<BTreeSet<Id>>,
    /// The entries that have a secret where the caller reads a mask.
    with_secrets: BTreeSet<Id>,
}

impl Access {
    /// Fails at the first entry that the caller may not save. Nothing has been compiled or contacted by then.
    pub(super) async fn check(
        collections: &[&dyn AnyCollection],
        manifest: &Manifest,
    ) -> Result<Self> {
        let caller = &manifest.caller;
        let mut access = Self::default();
        if caller.is_super() && caller.neighbours.0.is_none() {
            return Ok(access);
        }

        let mut readable = BTreeSet::new();
        for &collection in collections {
            let list = collection.list().name;
            let mut stored = BTreeMap::new();
            if !caller.is_super() && manifest.entries(list).next().is_some() {
                for definition in collection.stored(caller).await? {
                    stored.insert(collection.name_of(&definition), definition);
                }
            }

            for (at, text) in Vec::from_iter(manifest.entries(list).enumerate()) {
                let entry = fields_of(text);
                let id = Id::new(collection.kind(), collection.name_of(&entry));
                let before = stored.get(&id.name);
                let is_same = || before.is_some_and(|it| is_same(collection, &entry, it));
                match authorize(collection, caller, text).await {
                    Err(error) if error.status != StatusCode::FORBIDDEN => return Err(error),
                    Err(error) if !is_same() => return Err(error.of(&id.kind, &id.name)),
                    Err(_) => drop(access.unchanged.insert((list, at), id)),
                    Ok(()) => {
                        if before.is_some_and(|before| masks(before) > masks(&entry)) {
                            access.with_secrets.insert(id.clone());
                        }
                        readable.extend(before.map(|_| id));
                    }
                }
                tokio::task::coop::consume_budget().await;
            }
        }
        access.readable = (!caller.is_super()).then_some(readable);
        Ok(access)
    }

    /// The manifest with only the entries that the caller may save.
    pub(super) fn permitted_part(&self, manifest: &Arc<Manifest>) -> Arc<Manifest> {
        if self.unchanged.is_empty() {
            return manifest.clone();
        }
        Arc::new(manifest.filtered(&|list, at| !self.unchanged.contains_key(&(list, at))))
    }

    /// The changes of the skipped entries.
    pub(super) fn unchanged(&self) -> Vec<Change> {
        let change = |id: &Id| Change::plain(&id.kind, id.name.clone(), Action::None);
        self.unchanged.values().map(change).collect()
    }

    /// Removes the stored values that the caller may not read. Even "no change" would confirm a guess of them.
    pub(super) fn conceal(&self, change: &mut Change) {
        let Some(readable) = &self.readable else { return };
        let id = Id::new(&change.kind, change.name.clone());
        let compares_secrets = self.with_secrets.contains(&id) && change.before == change.after;
        if change.change != Action::Create && (compares_secrets || !readable.contains(&id)) {
            change.change = Action::Update;
            change.before = None;
            change.after = None;
        }
    }
}

async fn authorize(collection: &dyn AnyCollection, caller: &Caller, entry: &[u8]) -> Result<()> {
    let needs = collection.needs(caller, entry)?;
    caller.require_written(needs).await
}

/// Whether saving an entry would leave a stored definition as it is.
fn is_same(collection: &dyn AnyCollection, entry: &Value, stored: &Value) -> bool {
    let mut fields =
        [entry, stored].into_iter().filter_map(Value::as_object).flat_map(|it| it.keys());
    fields.all(|field| {
        let is_omitted =
            entry[field].is_null() && collection.optional_fields().contains(&field.as_str());
        entry[field] == stored[field] || is_omitted || MAINTAINED.contains(&field.as_str())
    })
}

fn masks(value: &Value) -> usize {
    match value {
        Value::String(text) => text.matches(HIDDEN).count(),
        Value::Array(items) => items.iter().map(masks).sum(),
        Value::Object(fields) => fields.values().map(masks).sum(),
        _ => 0,
    }
}
