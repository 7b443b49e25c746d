//! The route `/v1/apply`, which plans, saves and prunes the definitions of a manifest.
//!
//! A request checks the permission of every entry, plans every kind, and plans the deletions. Only then does it save the
//! kinds and make the deletions. These writes are not one step: after a failure, the same request does the rest.

mod access;
mod prune;

use std::sync::Arc;

use api_types::apply::{CREATE_PAUSED, Change, CreatePaused, Response};
use api_types::dependents::{InUse, Request};
use remoting::blocking::spawn_blocking;
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::answer::Json;
use crate::call::Call;
use crate::caller::Caller;
use crate::error::{Error, Result};
use crate::guard;
use crate::manifest::{List, Manifest};
use crate::permission::Permission;
use crate::resource::{AnyCollection, Plan, Resource};
use crate::route::{Content, JSON};
use crate::table::{Prepare, Routes, Table};
use access::Access;
use prune::{FindUses, Pruning};

/// Limit (HTTP API): Body of a request that applies a manifest. `ferromq apply` sends all its files in one.
const MANIFEST_BYTES_MAX: usize = 64 * 1024 * 1024;

#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
struct ApplyQuery {
    /// Accepts the hazards of the severity `confirmation`. Without it, they fail with status 409.
    #[serde(default)]
    force: bool,
    /// Also delete the definitions that the caller may list and that the manifest lacks, but only of the kinds for
    /// which it has a list. Definitions in use are kept.
    #[serde(default)]
    prune: bool,
    /// The `pruneToken` of a dry run. The request fails with status 409 if it would delete other definitions.
    prune_token: Option<String>,
    /// Allow changes of flows that discard their state.
    #[serde(default)]
    reset_state: bool,
    /// Allow changes of the sources of flows that discard their positions and state.
    #[serde(default)]
    reset_positions: bool,
}

struct Planner {
    table: Vec<Resource>,
    lists: Vec<List>,
    find_uses: FindUses,
}

/// The route `/v1/apply` for a table of kinds. `catch_up` runs first, and loads the changes that other proxies made.
/// `find_uses` returns the objects that would still be in use after a change.
pub fn apply_route<S: Send + Sync + 'static>(
    table: Vec<Resource>,
    state: &Arc<S>,
    catch_up: Prepare<S>,
    find_uses: fn(&S, &Request, &Caller) -> Vec<InUse>,
) -> Table {
    let mut lists = Vec::from_iter(collections(&table).into_iter().map(|it| it.list()));
    lists.push(List::of::<CreatePaused>(CREATE_PAUSED));
    let counts = counts_schema(&table);
    let finder = state.clone();
    let find_uses: FindUses = Arc::new(move |request, caller| find_uses(&finder, request, caller));
    let planner = Arc::new(Planner { table, lists: lists.clone(), find_uses });

    let mut routes = Routes::new(state.clone()).each(MANIFEST_BYTES_MAX, catch_up);
    let summary = "Create or update all resources in a manifest, and optionally delete the others";
    let permission = Permission::of_handler(
        "for each resource that it saves or deletes, the permission of that resource's own route",
    );
    let handler = move |_, call| apply(planner.clone(), call);
    let route = routes.post("/v1/apply", summary, permission, handler);
    let schema = Arc::new(move |it: &mut SchemaGenerator| manifest_schema(&lists, it));
    route.id("apply").dry_run().bodies.push(Content { media_type: JSON, schema });
    route.has_text_body = true;
    Table::from(routes)
        .amend(move |it| it["components"]["schemas"]["ManifestCounts"] = counts.clone())
}

async fn apply(planner: Arc<Planner>, call: Call<ApplyQuery>) -> Result<Json<Response>> {
    let Call { query, dry_run, caller, request, .. } = call;
    let lists = planner.lists.clone();
    let reading = spawn_blocking(move || Manifest::read(&request.body, &lists, caller));
    let mut whole = reading.await.map_err(|error| Error::internal(error.to_string()))??;
    whole.reset_state = query.reset_state;
    whole.reset_positions = query.reset_positions;
    let whole = Arc::new(whole);

    let collections = collections(&planner.table);
    let access = Box::pin(Access::check(&collections, &whole)).await?;
    let manifest = access.permitted_part(&whole);

    let mut response = Response { changes: access.unchanged(), ..Response::default() };
    let mut plans = Vec::new();
    for kind in &planner.table {
        let mut count = entry_count(kind, &whole);
        if entry_count(kind, &manifest) > 0 {
            let mut plan = (kind.plan)(manifest.clone()).await?;
            for mut change in plan.changes.drain(..) {
                keep_to_cluster(&whole.caller, &change)?;
                access.conceal(&mut change);
                response.changes.push(change);
            }
            count -= plan.skipped;
            plans.push((kind, plan));
        }
        if count > 0 || kind.is_always_counted {
            response.applied.0.insert(kind.count.0.to_owned(), count);
        }
    }

    let mut pruning = Pruning::default();
    if query.prune {
        let planning = Pruning::plan(&collections, &whole, &response.changes, &planner.find_uses);
        pruning = Box::pin(planning).await?;
        response.prune_token = Some(pruning.token());
    }
    if query.prune_token.is_some() && query.prune_token != response.prune_token {
        let message = "the definitions to delete have changed since the dry run, so nothing was done; repeat it";
        return Err(Error::conflict(message).code("changed"));
    }

    if !dry_run {
        let all = plans.iter().map(|(_, plan)| plan).chain([&pruning.effect]);
        guard::check(&Vec::from_iter(all.flat_map(|plan| plan.hazards.clone())), query.force)?;

        plans.sort_by_key(|(kind, _)| kind.is_saved_last);
        for (kind, plan) in &mut plans {
            if let Some(warnings) = (kind.save)(manifest.clone()).await?.warnings {
                plan.warnings = warnings;
            }
        }
        pruning.delete(&whole.caller).await?;
    }

    response.in_use = pruning.in_use;
    for plan in plans.into_iter().map(|(_, plan)| plan).chain([pruning.effect]) {
        let Plan { changes, warnings, losses, notes, .. } = plan;
        response.changes.extend(changes);
        response.warnings.extend(warnings);
        response.losses.extend(losses);
        response.notes.extend(notes);
    }
    Ok(Json(response))
}

fn collections(table: &[Resource]) -> Vec<&dyn AnyCollection> {
    table.iter().flat_map(|kind| &kind.collections).map(|it| &**it).collect()
}

fn entry_count(kind: &Resource, manifest: &Manifest) -> usize {
    kind.collections.iter().map(|it| manifest.entries(it.list().name).count()).sum()
}

/// Refuses the change of a definition that belongs to another cluster, or whose bus does.
fn keep_to_cluster(caller: &Caller, Change { kind, name, .. }: &Change) -> Result<()> {
    caller.neighbours.check(kind, name)?;
    name.split_once('/').map_or(Ok(()), |(bus, _)| caller.neighbours.check("bus", bus))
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
