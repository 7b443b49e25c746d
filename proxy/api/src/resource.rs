//! The contract of a kind of resource, and the route `/v1/apply`, which loops over a table of kinds.

use std::fmt;
use std::sync::Arc;

use admin::hazard::Hazard;
use api_types::apply::{Change, Response};
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use schemars::{Schema, SchemaGenerator, json_schema};
use serde_json::{Value, json};

use crate::answer::Json;
use crate::call::Call;
use crate::error::Result;
use crate::guard::{self, ForceQuery};
use crate::manifest::{List, Manifest};
use crate::permission::Permission;
use crate::route::{Content, JSON};
use crate::table::{Prepare, Routes, Table};

/// Limit (HTTP API): Body of a request that applies a manifest.
const MANIFEST_BYTES_MAX: usize = 4 * 1024 * 1024;

type Step<T> = Box<dyn Fn(Arc<Manifest>) -> BoxFuture<'static, Result<T>> + Send + Sync>;

/// One kind of resource in manifests.
///
/// The kinds of a table are planned, and then saved, in the order of the table, so a kind must come after those that it
/// refers to. Nothing is saved unless every plan succeeds. A kind without entries is skipped.
pub struct Resource {
    lists: Vec<List>,
    plan: Step<Plan>,
    save: Step<()>,
    /// The field of the answer that counts the entries, with its text for the OpenAPI document. The default is the
    /// name of the first list.
    pub count: (&'static str, &'static str),
    /// The answer has the count even if it is zero.
    pub is_always_counted: bool,
    /// The kind is saved after all others, because saving it lets events in.
    pub is_saved_last: bool,
}

impl Resource {
    /// `plan` validates the entries of `lists` and changes nothing. It must treat the entries of other lists as if
    /// they were stored. `save` creates or replaces the entries.
    ///
    /// # Panics
    /// If `lists` is empty.
    pub fn new<S, P, W>(
        state: &Arc<S>,
        lists: &[List],
        plan: fn(Arc<S>, Arc<Manifest>) -> P,
        save: fn(Arc<S>, Arc<Manifest>) -> W,
    ) -> Self
    where
        S: Send + Sync + 'static,
        P: Future<Output = Result<Plan>> + Send + 'static,
        W: Future<Output = Result<()>> + Send + 'static,
    {
        let planner = state.clone();
        let saver = state.clone();
        Self {
            lists: lists.to_vec(),
            plan: Box::new(move |manifest| plan(planner.clone(), manifest).boxed()),
            save: Box::new(move |manifest| save(saver.clone(), manifest).boxed()),
            count: (lists[0].name, ""),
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

/// The effect of saving the entries of one kind. [`Response`] describes the first three fields.
#[derive(Debug, Default)]
pub struct Plan {
    pub changes: Vec<Change>,
    pub warnings: Vec<String>,
    pub losses: Vec<String>,
    /// The effects that need `force`.
    pub hazards: Vec<Hazard>,
}

/// The route `/v1/apply` for a table of kinds. `catch_up` runs first, and loads the changes that other proxies made.
pub fn apply_route<S: Send + Sync + 'static>(
    table: Vec<Resource>,
    state: &Arc<S>,
    catch_up: Prepare<S>,
) -> Table {
    let lists = all_lists(&table);
    let counts = counts_schema(&table);
    let table = Arc::new(table);
    let mut routes = Routes::new(state.clone()).each(MANIFEST_BYTES_MAX, catch_up);
    let summary = "Create or update all resources in a manifest";
    let handler = move |_, call| apply(table.clone(), call);
    let route = routes.post("/v1/apply", summary, Permission::SuperUser, handler);
    let schema = Arc::new(move |it: &mut SchemaGenerator| manifest_schema(&lists, it));
    route.id("apply").dry_run().bodies.push(Content { media_type: JSON, schema });
    route.has_text_body = true;
    Table::from(routes)
        .amend(move |it| it["components"]["schemas"]["ManifestCounts"] = counts.clone())
}

async fn apply(table: Arc<Vec<Resource>>, call: Call<ForceQuery>) -> Result<Json<Response>> {
    let mut manifest = Manifest::read(&call.request.body, &all_lists(&table))?;
    manifest.author = call.caller.name().map(str::to_owned);
    let manifest = Arc::new(manifest);

    let mut whole = Response::default();
    let mut all_hazards = Vec::new();
    let mut planned = Vec::new();
    let neighbours = &call.caller.neighbours;
    manifest.names("flows").iter().try_for_each(|name| neighbours.check("flow", name))?;
    for kind in table.iter() {
        let count: usize = kind.lists.iter().map(|list| manifest.entries(list.name).count()).sum();
        if count > 0 || kind.is_always_counted {
            whole.applied.0.insert(kind.count.0.to_owned(), count);
        }
        if count > 0 {
            let Plan { changes, warnings, losses, hazards } = (kind.plan)(manifest.clone()).await?;
            for Change { kind, name, .. } in &changes {
                neighbours.check(kind, name)?;
                name.split_once('/').map_or(Ok(()), |(bus, _)| neighbours.check("bus", bus))?;
            }
            whole.changes.extend(changes);
            whole.warnings.extend(warnings);
            whole.losses.extend(losses);
            all_hazards.extend(hazards);
            planned.push(kind);
        }
    }
    if !call.dry_run {
        guard::check(&all_hazards, call.query.force)?;
        planned.sort_by_key(|kind| kind.is_saved_last);
        for kind in planned {
            (kind.save)(manifest.clone()).await?;
        }
    }
    Ok(Json(whole))
}

fn all_lists(table: &[Resource]) -> Vec<List> {
    table.iter().flat_map(|kind| kind.lists.iter().copied()).collect()
}

fn manifest_schema(lists: &[List], generator: &mut SchemaGenerator) -> Schema {
    let mut schema = json!({"type": "object", "description": "The resources to create or update.", "additionalProperties": false});
    for list in lists {
        schema["properties"][list.name] =
            described((list.schema)(generator).into(), list.description);
    }
    generator.definitions_mut().insert("Manifest".to_owned(), schema);
    json_schema!({"$ref": "#/components/schemas/Manifest"})
}

fn counts_schema(table: &[Resource]) -> Value {
    let mut required =
        Vec::from_iter(table.iter().filter(|it| it.is_always_counted).map(|it| it.count.0));
    required.sort_unstable();
    let mut schema = json!({"type": "object", "description": "The number of resources of each kind in the manifest.", "required": required});
    for Resource { count: (name, description), is_always_counted, .. } in table {
        let kind = if *is_always_counted { json!("integer") } else { json!(["integer", "null"]) };
        schema["properties"][*name] =
            described(json!({"type": kind, "format": "uint", "minimum": 0}), description);
    }
    schema
}

fn described(mut schema: Value, description: &str) -> Value {
    if !description.is_empty() {
        schema["description"] = description.into();
    }
    schema
}
