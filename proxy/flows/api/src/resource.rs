//! Flows as a kind of resource: their list in manifests, and the objects that they refer to.

use std::sync::Arc;

use api::{List, Manifest, Plan, Resource, Result};
use definitions::keys::key;
use definitions::kind::{Kind, Outline, items};
use definitions::{Adopter, Definitions};
use futures_util::future::BoxFuture;
use json::Exact;
use serde_json::{Map, Value};

use crate::control::save::{Options, Outcome};
use crate::record::KIND;
use crate::routes::request;
use crate::service::Flows;

/// The row of flows for the table of [`api::apply_route`]. Its plan has only their warnings.
pub fn resource(flows: &Arc<Flows>) -> Resource {
    let plan = |flows, manifest| async {
        apply(flows, manifest, true).await.map(|warnings| Plan { warnings, ..Plan::default() })
    };
    Resource::new(flows, &[List::unchecked("flows", "")], plan, |flows, manifest| async {
        apply(flows, manifest, false).await.map(drop)
    })
}

/// Returns the warnings.
async fn apply(flows: Arc<Flows>, manifest: Arc<Manifest>, dry_run: bool) -> Result<Vec<String>> {
    flows.catalog.refresh().await;
    let options = Options { dry_run, ..Options::default() };
    let definitions = request::definitions(&manifest.text)?;
    let outcomes = flows.control.save_as(manifest.author.as_deref(), &definitions, options).await?;
    Ok(outcomes.iter().flat_map(Outcome::named_warnings).collect())
}

impl Adopter for Flows {
    fn adopt<'a>(&'a self, key: &'a str, record: Option<Exact>) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            self.catch_up().await;
            let name = key.split_once('/').map_or(key, |it| it.1);
            let Some(record) = record else { return self.control.delete(name, false).await };
            let manifest =
                format!(r#"{{"flows": [{}]}}"#, record["definition"].as_str().unwrap_or_default());
            self.control
                .save(&request::definitions(manifest.as_bytes())?, Options::default())
                .await?;
            // A pause with a reason is not the choice of a user, and concerns only the other cluster.
            let is_paused = record["paused"] == true && record["pauseReason"].is_null();
            self.control.set_paused(name, is_paused).await
        })
    }
}

/// Even a paused flow needs its connections, because deleting the flow removes its slots and positions from the other
/// server.
pub const FLOWS: Kind = Kind {
    name: KIND,
    list: Some("flows"),
    refers_to: &["bus", "connection", "destination", "subject"],
    stored,
    outline,
};

fn stored(definitions: &Definitions) -> Vec<Value> {
    let definition = |(name, record): (String, Exact)| {
        let text = record["definition"].as_str().unwrap_or_default();
        let mut fields: Map<String, Value> = serde_json::from_str(text).unwrap_or_default();
        fields.insert("name".to_owned(), name.into());
        Value::Object(fields)
    };
    definitions.sealed_under(&key(KIND, &[])).into_iter().map(definition).collect()
}

fn outline(flow: &Value) -> Outline {
    let mut outline = Outline::named(api::Kind::Flow, flow);
    outline.add_endpoint(&flow["source"]);
    for step in items(&flow["steps"]) {
        outline.add_endpoint(&step["call"]);
        outline.add_subject(&step["encode"]["subject"]);
    }
    items(&flow["targets"]).iter().for_each(|target| outline.add_endpoint(target));
    outline.add_topics_and_groups(flow);
    outline
}
