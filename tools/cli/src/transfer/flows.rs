//! Exports and imports flows through a proxy's HTTP API. Their positions and state are not copied.

use std::collections::BTreeMap;

use admin::import::ImportPlan;
use admin::setup::{Flow, Kind};
use anyhow::{Context as _, Result};
use json::{Value, indented};

use crate::events::flows::exact::{self, cell, items, member};
use crate::events::flows::{flow_path, losses_of_deletion};
use crate::events::server::{JSON, Server, has_status};

pub(super) fn load(proxy: &Server) -> Result<BTreeMap<String, Flow>> {
    let response = match exact::send(proxy, "GET", "/v1/flows?status=false", "") {
        // Older proxies do not have this route.
        Err(error) if has_status(&error, &[404]) => return Ok(BTreeMap::new()),
        response => response?,
    };
    let mut flows = BTreeMap::new();
    for flow in items(&response.json()?, "flows") {
        let definition = member(flow, "definition");
        let mut definition = definition.context("the proxy's response has no definition")?.clone();
        if let Value::Object(fields) = &mut definition.value {
            fields.retain(|field| field.key != "name");
        }
        let (definition, paused) =
            (indented(&definition.to_text()), cell(flow, "paused") == "true");
        flows.insert(cell(flow, "name"), Flow { definition, paused });
    }
    Ok(flows)
}

/// The flows that a plan changes, each with its new value; `None` deletes the flow.
fn changes(plan: &ImportPlan) -> impl Iterator<Item = (&str, Option<&Flow>)> {
    let changes = plan.changes.iter().filter(|change| change.kind == Kind::Flow);
    changes.map(|change| (change.name.as_str(), plan.desired.flows.get(&change.name)))
}

fn save_path(name: &str, flow: &Flow, reset_state: bool) -> String {
    format!("{}?paused={}&resetState={reset_state}", flow_path(name), flow.paused)
}

/// Validates the plan's flows. Returns, for a prompt, the data that their changes would drop.
pub(super) fn check(proxy: &Server, plan: &ImportPlan, reset_state: bool) -> Result<Vec<String>> {
    let mut losses = Vec::new();
    for (name, flow) in changes(plan) {
        let Some(flow) = flow else {
            losses.extend(losses_of_deletion(proxy, name)?);
            continue;
        };
        let path = format!("{}&dryRun=true", save_path(name, flow, reset_state));
        let planned = exact::send(proxy, "PUT", &path, &flow.definition)?.value;
        let dropped = planned["losses"].as_array().into_iter().flatten();
        losses.extend(dropped.filter_map(|loss| loss.as_str().map(str::to_owned)));
    }
    Ok(losses.into_iter().map(|loss| format!("drop {loss}")).collect())
}

pub(super) fn apply(proxy: &Server, plan: &ImportPlan, reset_state: bool) -> Result<()> {
    for (name, flow) in changes(plan) {
        let done = match flow {
            Some(flow) => {
                proxy.ask("PUT", &save_path(name, flow, reset_state), JSON, &flow.definition)
            }
            None => proxy.ask("DELETE", &flow_path(name), JSON, ""),
        };
        done.with_context(|| format!("flow `{name}`"))?;
    }
    Ok(())
}
