//! Flows as a kind of resource: their list in manifests, and the connections that they refer to.

use std::sync::Arc;

use api::{List, Manifest, Plan, Resource, Result};
use futures_util::future::BoxFuture;
use json::Exact;
use rules::{Adopter, Bridge, Extension};
use serde_json::Value;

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

/// Tells the event bridge which connections flows use. Even a paused flow needs its connection, because deleting the
/// flow removes its slots and positions from the other server.
#[derive(Debug)]
pub struct FlowReferences;

impl Extension for FlowReferences {
    fn user_of_connection(
        &self,
        bridge: &Bridge,
        connection: &str,
    ) -> Option<(&'static str, String)> {
        let flows = bridge.records(KIND).watch().borrow().clone();
        flows.into_iter().find(|(_, record)| uses(record, connection)).map(|(name, _)| (KIND, name))
    }
}

fn uses(record: &Value, connection: &str) -> bool {
    let definition = record["definition"].as_str().unwrap_or_default();
    let flow: Value = serde_json::from_str(definition).unwrap_or_default();
    let list = |key: &str| flow[key].as_array().into_iter().flatten();
    let mut users =
        list("steps").map(|step| &step["call"]).chain(list("targets")).chain([&flow["source"]]);
    users.any(|it| it["connection"] == connection)
}
