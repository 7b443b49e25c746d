//! Mirrors as a kind of resource: their list in manifests, and the connections that they refer to.

use std::sync::Arc;

use api::{List, Manifest, Plan, Resource, Result};
use api_types::apply::Change;
use definitions::Definitions;
use definitions::kind::{Kind, Outline};
use mirror::definition::Definition;
use serde_json::{Value, json};

use crate::parse;
use crate::record::KIND;
use crate::save::{self, Options, Outcome};
use crate::service::Mirrors;

const LIST: &str = "mirrors";

/// The row of mirrors for the table of [`api::apply_route`].
pub fn resource(mirrors: &Arc<Mirrors>) -> Resource {
    let description = "The definitions of mirrors, as for `PUT /v1/mirrors/{mirror}`.";
    Resource::new(mirrors, &[List { description, ..List::of::<Value>(LIST) }], plan, save)
}

fn definitions(manifest: &Manifest) -> Result<Vec<Definition>> {
    manifest.entries(LIST).map(|entry| parse::definition(&parse::json_of(entry)?)).collect()
}

async fn plan(mirrors: Arc<Mirrors>, manifest: Arc<Manifest>) -> Result<Plan> {
    let definitions = definitions(&manifest)?;
    let new_connections = &manifest.names("connections");
    let options = Options { dry_run: true, new_connections, ..Options::default() };
    let outcomes = save::save(&mirrors.store, &mirrors.runner, &definitions, options).await?;
    let mut plan = Plan::default();
    for (Outcome { name, before, warnings, .. }, after) in outcomes.into_iter().zip(definitions) {
        plan.warnings.extend(warnings.iter().map(|warning| format!("mirror `{name}`: {warning}")));
        plan.changes.push(Change::new(KIND, name, (before, json!(after)), Value::clone));
    }
    Ok(plan)
}

async fn save(mirrors: Arc<Mirrors>, manifest: Arc<Manifest>) -> Result<()> {
    let definitions = definitions(&manifest)?;
    save::save(&mirrors.store, &mirrors.runner, &definitions, Options::default()).await.map(drop)
}

/// Even a mirror that is paused or switched needs its connections, because deleting it removes its checkpoints from the
/// other cluster.
pub const MIRRORS: Kind =
    Kind { name: KIND, list: Some(LIST), refers_to: &["connection"], stored, outline };

fn stored(definitions: &Definitions) -> Vec<Value> {
    definitions.sealed_values(KIND).iter().map(|record| record["definition"].clone()).collect()
}

fn outline(mirror: &Value) -> Outline {
    let mut outline = Outline::named(api::Kind::Mirror, mirror);
    for side in [&mirror["from"], &mirror["to"]] {
        outline.add("connection", &side["connection"]);
        outline.add("connection", &side["certificate"]);
    }
    outline.add_topics_and_groups(mirror);
    outline
}
