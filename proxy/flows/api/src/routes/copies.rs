//! The handlers for flows that copy the tables of a database.

use std::sync::Arc;

use api::{Call, Error, Json, Result};
use flow::api::{
    FlowAlterRequest, FlowAlteration, FlowAlterations, FlowLosses, FlowRemoval, FlowSkipRequest,
    FlowSnapshotPlan, FlowSnapshotRequest, FlowTableList, FlowVerification, FlowVerifyRequest,
};
use flow_runner::{Flow, Skip, Status};
use schemars::JsonSchema;
use serde::Deserialize;

use super::reports::Answer;
use crate::problem::refusal;
use crate::record::Record;
use crate::service::Flows;

const SUBJECT_BYTES_MAX: usize = 1024;
/// The number of requests to skip events that can be in effect.
const SKIPS_MAX: usize = 256;

#[derive(Deserialize, JsonSchema)]
pub(super) struct TablesQuery {
    /// Only the tables that match this name. A `*` stands for any text.
    table: Option<String>,
}

pub(super) async fn tables(flows: Arc<Flows>, call: Call<TablesQuery>) -> Answer<FlowTableList> {
    let entry = flows.catalog.entry(call.param("flow"))?;
    Ok(Json(
        flows.runner.tables(entry.flow()?, call.query.table.as_slice()).await.map_err(refusal)?,
    ))
}

pub(super) async fn verify(
    flows: Arc<Flows>,
    call: Call<(), FlowVerifyRequest>,
) -> Answer<FlowVerification> {
    let entry = flows.catalog.entry(call.param("flow"))?;
    Ok(Json(flows.runner.verify(entry.flow()?, &call.body).await.map_err(refusal)?))
}

pub(super) async fn snapshot(
    flows: Arc<Flows>,
    call: Call<(), FlowSnapshotRequest>,
) -> Answer<FlowSnapshotPlan> {
    let entry = flows.catalog.entry(call.param("flow"))?;
    let (plan, requests) =
        flows.runner.plan_snapshots(entry.flow()?, &call.body).await.map_err(refusal)?;
    if !call.dry_run {
        change(&flows, entry.flow()?, |record| record.snapshots = requests).await?;
    }
    Ok(Json(plan))
}

pub(super) async fn alter(
    flows: Arc<Flows>,
    call: Call<(), FlowAlterRequest>,
) -> Answer<FlowAlterations> {
    let entry = flows.catalog.entry(call.param("flow"))?;
    let flow = entry.flow()?;
    let name = flow.plan.name();

    // The statements come from the targets. The request only selects among them.
    let mut alterations = flows.runner.status(flow).await.alterations;
    if let Some(seen) = &call.body.alterations {
        if let Some(FlowAlteration { table, .. }) = seen.iter().find(|it| !alterations.contains(it))
        {
            let table = table.escape_debug();
            return Err(Error::conflict(format!(
                "the table `{table}` no longer waits for these statements; look at the flow's status again"
            )));
        }
        alterations.retain(|alteration| seen.contains(alteration));
    }
    if alterations.is_empty() {
        return Err(Error::conflict(format!(
            "no table of the flow `{name}` waits for statements; `ferromq flow show {name}` shows its state"
        )));
    }

    let mut warnings = Vec::new();
    if !call.dry_run {
        // The request comes first, so that no failure can leave a copy running without its rows.
        warnings.extend(refill(&flows, flow, &alterations).await?);
        flows.runner.alter(flow, &alterations).await.map_err(refusal)?;
    }
    Ok(Json(FlowAlterations { alterations, warnings }))
}

/// Requests the snapshots that must follow alterations. Returns a warning if the flow can take none.
async fn refill(
    flows: &Flows,
    flow: &Flow,
    alterations: &[FlowAlteration],
) -> Result<Option<String>> {
    let unfilled = alterations.iter().filter(|alteration| alteration.needs_snapshot);
    let tables: Vec<String> = unfilled.map(|alteration| alteration.table.clone()).collect();
    if tables.is_empty() {
        return Ok(None);
    }

    let request = FlowSnapshotRequest { tables, keys: Vec::new(), removal: FlowRemoval::None };
    let (plan, mut requests) = match flows.runner.plan_snapshots(flow, &request).await {
        Ok(planned) => planned,
        Err(flow_runner::Error::Invalid(reason)) => {
            return Ok(Some(format!(
                "the copies lack earlier rows until you take a snapshot of {} in the flow that reads the database, because {reason}",
                request.tables.join(", ")
            )));
        }
        Err(error) => return Err(refusal(error)),
    };
    for new in requests.iter_mut().rev().take(plan.tables.len()) {
        new.is_automatic = true;
    }
    change(flows, flow, |record| record.snapshots = requests).await.map(|()| None)
}

pub(super) async fn skip(flows: Arc<Flows>, call: Call<(), FlowSkipRequest>) -> Answer<FlowLosses> {
    let entry = flows.catalog.entry(call.param("flow"))?;
    let flow = entry.flow()?;
    let (skips, loss) = plan_skip(flow, &flows.runner.status(flow).await, call.body)?;
    if !call.dry_run {
        change(&flows, flow, |record| record.skips = skips).await?;
    }
    Ok(Json(FlowLosses { losses: vec![loss] }))
}

/// Returns the requests that are in effect with a new one, and describes the events that it is for.
fn plan_skip(
    flow: &Flow,
    status: &Status,
    request: FlowSkipRequest,
) -> Result<(Vec<Skip>, String)> {
    let FlowSkipRequest { target, subject } = request;
    if subject.as_ref().is_some_and(|it| it.len() > SUBJECT_BYTES_MAX) {
        return Err(Error::invalid(format!(
            "`subject` can have at most {SUBJECT_BYTES_MAX} bytes"
        )));
    }
    let prefix = format!("target/{target}/");
    let queues = status.tasks.iter().filter_map(|task| Some((task, task.positions.first()?)));
    let own = queues.clone().filter(|(task, _)| task.name.starts_with(&prefix));
    if own.clone().next().is_none() {
        let target = target.escape_debug();
        return Err(Error::invalid(format!(
            "the flow has no target `{target}` outside this cluster"
        )));
    }
    // A task that waits at a gap may have no later event.
    let waiting: Vec<_> =
        own.filter(|(task, _)| task.lag_seconds > 0.0 || task.waiting.is_some()).collect();
    let count: i64 = waiting.iter().map(|(_, queue)| queue.end - queue.offset).sum();
    if count == 0 {
        return Err(Error::conflict(format!("no events wait for the target `{target}`")));
    }
    let which = subject
        .as_ref()
        .map_or_else(|| "that it refuses".to_owned(), |it| format!("with the subject `{it}`"));
    let loss =
        format!("the events {which}, among up to {count} that wait for the target `{target}`");
    let mut skips = flow.skips.clone();
    skips.retain(|it| {
        queues
            .clone()
            .any(|(task, queue)| it.ends.get(&task.name).is_some_and(|end| queue.offset < *end))
    });
    if skips.len() >= SKIPS_MAX {
        return Err(Error::conflict(format!(
            "{SKIPS_MAX} requests to skip events are in effect; let the flow catch up"
        )));
    }
    let ends = waiting.iter().map(|(task, queue)| (task.name.clone(), queue.end)).collect();
    skips.push(Skip { target, subject, ends });
    Ok((skips, loss))
}

/// Changes the record of a flow, unless it has changed since it was loaded.
async fn change(flows: &Flows, flow: &Flow, edit: impl FnOnce(&mut Record)) -> Result<()> {
    let store = &flows.control.store;
    let name = flow.plan.name();
    let slot = store.read(name)?;
    let before = slot
        .record
        .as_ref()
        .filter(|it| it.revision == flow.revision && it.identity == flow.identity);
    let mut after = before.ok_or_else(|| store.records.contended(name))?.next();
    edit(&mut after);
    if !store.records.write(name, &slot, Some(&after)).await? {
        return Err(store.records.contended(name));
    }
    flows.catalog.refresh().await;
    Ok(())
}
