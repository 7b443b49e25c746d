//! The contract of a kind of resource, and the route `/v1/apply`, which loops over a table of kinds.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use admin::hazard::Hazard;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::Serialize;
use serde_json::{Value, json};

use crate::answer::Json;
use crate::call::Call;
use crate::error::Result;
use crate::guard::{self, ForceQuery};
use crate::manifest::{List, Manifest};
use crate::permission::Permission;
use crate::route::{Content, JSON};
use crate::table::{Routes, Table};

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

// The effect of saving the entries of one kind, or of a whole manifest. A doc comment would become part of the OpenAPI
// document.
#[derive(Debug, Default, Serialize, JsonSchema)]
pub struct Plan {
    /// The effect on each resource except the flows.
    pub changes: Vec<Change>,
    /// Likely mistakes in the rules and mirrors. The field is absent if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
    /// The archived and the waiting events that the changes drop. The field is absent if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub losses: Vec<String>,
    /// The effects that need `force`.
    #[serde(skip)]
    pub hazards: Vec<Hazard>,
}

/// The effect of saving one resource.
#[derive(Debug, Serialize, JsonSchema)]
#[schemars(rename = "ManifestChange")]
pub struct Change {
    /// `bus`, `connection`, `destination`, `schema`, `rule`, `webhook`, `archive`, `mirror`, `team`, `service`, `channel` or `type`.
    kind: &'static str,
    /// The name, as `BUS/NAME` for a resource of a bus.
    name: String,
    /// `create`, `update` or `none`.
    change: &'static str,
    /// For an update, the stored resource with its secrets masked.
    #[serde(skip_serializing_if = "Option::is_none")]
    before: Option<Value>,
    /// For an update, the new resource with its secrets masked.
    #[serde(skip_serializing_if = "Option::is_none")]
    after: Option<Value>,
}

impl Change {
    /// Compares the stored resource, if there is one, with the new one. `shown` must mask the secrets of a resource.
    pub fn new<T: PartialEq>(
        kind: &'static str,
        name: String,
        (before, after): (Option<T>, T),
        shown: impl Fn(&T) -> Value,
    ) -> Self {
        let (change, before, after) = match before {
            None => ("create", None, None),
            Some(before) if before == after => ("none", None, None),
            Some(before) => ("update", Some(shown(&before)), Some(shown(&after))),
        };
        Self { kind, name, change, before, after }
    }
}

#[derive(Serialize, JsonSchema)]
struct AppliedManifest {
    applied: ManifestCounts,
    #[serde(flatten)]
    plan: Plan,
}

#[derive(Serialize, JsonSchema)]
struct ManifestCounts(BTreeMap<&'static str, usize>);

/// The route `/v1/apply` for a table of kinds. `catch_up` runs first, and loads the changes that other proxies made.
pub fn apply_route<S: Send + Sync + 'static>(
    table: Vec<Resource>,
    state: &Arc<S>,
    catch_up: fn(Arc<S>) -> BoxFuture<'static, ()>,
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

async fn apply(table: Arc<Vec<Resource>>, call: Call<ForceQuery>) -> Result<Json<AppliedManifest>> {
    let mut manifest = Manifest::read(&call.request.body, &all_lists(&table))?;
    manifest.author = call.caller.name().map(str::to_owned);
    let manifest = Arc::new(manifest);

    let mut counts = BTreeMap::new();
    let mut whole = Plan::default();
    let mut planned = Vec::new();
    let neighbours = &call.caller.neighbours;
    manifest.names("flows").iter().try_for_each(|name| neighbours.check("flow", name))?;
    for kind in table.iter() {
        let count: usize = kind.lists.iter().map(|list| manifest.entries(list.name).count()).sum();
        if count > 0 || kind.is_always_counted {
            counts.insert(kind.count.0, count);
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
            whole.hazards.extend(hazards);
            planned.push(kind);
        }
    }
    if !call.dry_run {
        guard::check(&whole.hazards, call.query.force)?;
        planned.sort_by_key(|kind| kind.is_saved_last);
        for kind in planned {
            (kind.save)(manifest.clone()).await?;
        }
    }
    Ok(Json(AppliedManifest { applied: ManifestCounts(counts), plan: whole }))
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
