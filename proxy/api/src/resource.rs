//! The contract of a kind of resource in manifests.

use std::fmt;
use std::sync::Arc;

use admin::hazard::Hazard;
use api_types::apply::Change;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use serde_json::Value;

use crate::caller::Caller;
use crate::error::Result;
use crate::manifest::{List, Manifest, text_of};
use crate::permission::Need;

type Step<T> = Box<dyn Fn(Arc<Manifest>) -> BoxFuture<'static, Result<T>> + Send + Sync>;
type Stored<S> = for<'a> fn(&'a Arc<S>, &'a Caller) -> BoxFuture<'a, Result<Vec<Value>>>;
type Delete<S> = for<'a> fn(&'a Arc<S>, Deletion<'a>) -> BoxFuture<'a, Result<Plan>>;

/// The permissions for saving an entry, or `None` if it requires a super user.
pub type Needs = Option<Vec<Need>>;

/// One kind of resource in manifests.
///
/// The kinds of a table are planned, and then saved, in the order of the table, so a kind must come after those that it
/// refers to. Deletions follow in the reverse order. Nothing changes unless every plan succeeds. A kind without entries
/// is skipped.
pub struct Resource {
    pub(crate) collections: Vec<Box<dyn AnyCollection>>,
    pub(crate) plan: Step<Plan>,
    pub(crate) save: Step<SaveReport>,
    /// The field of the answer that counts the entries, with its text for the OpenAPI document. The default is the
    /// name of the first list.
    pub count: (&'static str, &'static str),
    /// The answer has the count even if it is zero.
    pub is_always_counted: bool,
    /// The kind is saved after all others, because saving it lets events in.
    pub is_saved_last: bool,
}

impl Resource {
    /// `plan` validates the entries of the collections and changes nothing. It must treat the entries of other lists as
    /// if they were stored. `save` creates or replaces the entries. Both get only entries that the caller may save.
    ///
    /// # Panics
    /// If `collections` is empty.
    pub fn new<S, P, W, R>(
        state: &Arc<S>,
        collections: Vec<Collection<S>>,
        plan: fn(Arc<S>, Arc<Manifest>) -> P,
        save: fn(Arc<S>, Arc<Manifest>) -> W,
    ) -> Self
    where
        S: Send + Sync + 'static,
        P: Future<Output = Result<Plan>> + Send + 'static,
        W: Future<Output = Result<R>> + Send + 'static,
        R: Into<SaveReport>,
    {
        let count = (collections[0].list.name, "");
        let bind = |it: Collection<S>| Box::new((state.clone(), it)) as Box<dyn AnyCollection>;
        let planner = state.clone();
        let saver = state.clone();
        Self {
            collections: collections.into_iter().map(bind).collect(),
            plan: Box::new(move |manifest| plan(planner.clone(), manifest).boxed()),
            save: Box::new(move |manifest| {
                save(saver.clone(), manifest).map(|saved| saved.map(Into::into)).boxed()
            }),
            count,
            is_always_counted: false,
            is_saved_last: false,
        }
    }
}

impl fmt::Debug for Resource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.count.0)
    }
}

/// One list of a manifest, with the stored definitions that correspond to it.
pub struct Collection<S> {
    /// The kind of its [`Change`]s.
    pub kind: &'static str,
    pub list: List,
    /// The name of an entry in its [`Change`]. It gets entries that have not been validated.
    pub name_of: fn(&Value) -> String,
    /// The permissions that the definition's own route requires for saving an entry. It may also refuse the caller.
    pub needs: fn(&S, &Caller, &[u8]) -> Result<Needs>,
    /// The stored definitions that the caller may read, as the entries of an export, with their secrets masked.
    /// Pruning deletes only these, and a plan shows only these.
    pub stored: Stored<S>,
    /// The fields that keep their stored values if an entry omits them.
    pub optional_fields: &'static [&'static str],
    /// Checks the permission of the definition's own route, and deletes it. A dry run returns the effect, and must not
    /// fail because of dependents, which the same request may change first. Without it, nothing is pruned.
    pub delete: Option<Delete<S>>,
    /// The names that pruning keeps although the list lacks them.
    pub kept: fn(&S, &Manifest) -> Vec<String>,
}

impl<S> Collection<S> {
    /// A collection whose entries have a field `name`. Only a super user may save them, and they are not pruned.
    pub fn new(kind: &'static str, list: List) -> Self {
        Self {
            kind,
            list,
            name_of: |entry| text_of(&entry["name"]),
            needs: |_, _, _| Ok(None),
            stored: |_, _| Box::pin(std::future::ready(Ok(Vec::new()))),
            optional_fields: &[],
            delete: None,
            kept: |_, _| Vec::new(),
        }
    }
}

impl<S> fmt::Debug for Collection<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.list.name)
    }
}

/// A stored definition that pruning deletes.
#[derive(Debug, Clone, Copy)]
pub struct Deletion<'a> {
    pub name: &'a str,
    pub caller: &'a Caller,
    pub dry_run: bool,
}

/// The effect of saving the entries of one kind, or of a deletion. [`api_types::apply::Response`] describes the first
/// four fields.
#[derive(Debug, Default)]
pub struct Plan {
    pub changes: Vec<Change>,
    pub warnings: Vec<String>,
    pub losses: Vec<String>,
    pub notes: Vec<String>,
    /// The effects that need `force`.
    pub hazards: Vec<Hazard>,
    /// The number of entries that will not be saved. A note gives the reason.
    pub skipped: usize,
}

/// The result of saving the entries of one kind.
#[derive(Debug, Default)]
pub struct SaveReport {
    /// They replace the warnings of the plan, which was made before the earlier kinds were saved.
    pub warnings: Option<Vec<String>>,
}

impl From<()> for SaveReport {
    fn from((): ()) -> Self {
        Self::default()
    }
}

/// A [`Collection`] with its state, so that one table can have all kinds.
pub(crate) trait AnyCollection: Send + Sync {
    fn kind(&self) -> &'static str;
    fn list(&self) -> List;
    fn name_of(&self, entry: &Value) -> String;
    fn needs(&self, caller: &Caller, entry: &[u8]) -> Result<Needs>;
    fn stored<'a>(&'a self, caller: &'a Caller) -> BoxFuture<'a, Result<Vec<Value>>>;
    fn optional_fields(&self) -> &'static [&'static str];
    fn is_pruned(&self) -> bool;
    fn delete<'a>(&'a self, deletion: Deletion<'a>) -> BoxFuture<'a, Result<Plan>>;
    fn kept(&self, manifest: &Manifest) -> Vec<String>;
}

impl<S: Send + Sync> AnyCollection for (Arc<S>, Collection<S>) {
    fn kind(&self) -> &'static str {
        self.1.kind
    }

    fn list(&self) -> List {
        self.1.list
    }

    fn name_of(&self, entry: &Value) -> String {
        (self.1.name_of)(entry)
    }

    fn needs(&self, caller: &Caller, entry: &[u8]) -> Result<Needs> {
        (self.1.needs)(&self.0, caller, entry)
    }

    fn stored<'a>(&'a self, caller: &'a Caller) -> BoxFuture<'a, Result<Vec<Value>>> {
        (self.1.stored)(&self.0, caller)
    }

    fn optional_fields(&self) -> &'static [&'static str] {
        self.1.optional_fields
    }

    fn is_pruned(&self) -> bool {
        self.1.delete.is_some()
    }

    fn delete<'a>(&'a self, deletion: Deletion<'a>) -> BoxFuture<'a, Result<Plan>> {
        self.1.delete.expect("only a pruned collection has deletions")(&self.0, deletion)
    }

    fn kept(&self, manifest: &Manifest) -> Vec<String> {
        (self.1.kept)(&self.0, manifest)
    }
}
