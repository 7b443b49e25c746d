//! Flows as a kind of resource: their list in manifests, and the connections that they refer to.

use std::sync::Arc;

use api::{List, Manifest, Plan, Resource, Result};
use rules::{Bridge, Extension};
use serde_json::Value;

use crate::control::save::Options;
use crate::record::KIND;
use crate::routes::request;
use crate::service::Flows;

/// The row of flows for the table of [`api::apply_route`]. Its plan only validates them.
pub fn resource(flows: &Arc<Flows>) -> Resource {
    let plan =
        |flows, manifest| async { apply(flows, manifest, true).await.map(|()| Plan::default()) };
    Resource::new(flows, &[List::unchecked("flows", "")], plan, |flows, manifest| {
        apply(flows, manifest, false)
    })
}

async fn apply(flows: Arc<Flows>, manifest: Arc<Manifest>, dry_run: bool) -> Result<()> {
    flows.catalog.refresh().await;
    let options = Options { dry_run, ..Options::default() };
    flows.control.save(&request::definitions(&manifest.text)?, options).await.map(drop)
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
