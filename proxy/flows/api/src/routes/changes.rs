//! The handlers that change flows.

use std::sync::Arc;

use api::{Call, Deleted, Error, Json, Result};
use events::rule::Start;
use flow::api::{FlowLosses, FlowRedrive, FlowSummary, RedriveQuery};
use flow_runner::Settlement;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::reports::{Answer, summary};
use super::request;
use crate::control::Rewind;
use crate::control::save::{Options, Outcome};
use crate::service::Flows;

#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(super) struct SaveQuery {
    /// Allow changes that discard the state.
    #[serde(default)]
    reset_state: bool,
    /// Allow changes of the source that discard the positions and the state.
    #[serde(default)]
    reset_positions: bool,
    /// Pause or resume the flow. By default, an existing flow stays as it is.
    paused: Option<bool>,
}

#[derive(Deserialize, JsonSchema)]
pub(super) struct DeleteQuery {
    /// Delete the flow even if it cannot remove what it has created at other servers, such as a replication slot.
    #[serde(default)]
    force: bool,
}

#[derive(Deserialize, JsonSchema)]
pub(super) struct ResetQuery {
    /// `start` (as in the definition), `earliest`, `latest`, a time in milliseconds since 1970, or `current` to keep the
    /// positions.
    to: String,
}

#[derive(Serialize, JsonSchema)]
pub(super) struct FlowChangeList {
    flows: Vec<Outcome>,
}

#[derive(Serialize, JsonSchema)]
#[serde(untagged)]
pub(super) enum FlowReset {
    Done(FlowSummary),
    DryRun(FlowLosses),
}

fn options(call: &Call<SaveQuery>) -> Options {
    Options {
        dry_run: call.dry_run,
        reset_state: call.query.reset_state,
        reset_positions: call.query.reset_positions,
        paused: call.query.paused,
    }
}

pub(super) async fn save(flows: Arc<Flows>, call: Call<SaveQuery>) -> Answer<Outcome> {
    let definitions = [request::definition(&call.request)?];
    let outcome =
        flows.control.save_as(call.caller.name(), &definitions, options(&call)).await?.pop();
    Ok(Json(outcome.expect("each definition has an outcome")))
}

pub(super) async fn save_all(flows: Arc<Flows>, call: Call<SaveQuery>) -> Answer<FlowChangeList> {
    let definitions = request::definitions(&call.request.body)?;
    Ok(Json(FlowChangeList {
        flows: flows.control.save_as(call.caller.name(), &definitions, options(&call)).await?,
    }))
}

pub(super) async fn delete(
    flows: Arc<Flows>,
    call: Call<DeleteQuery>,
) -> Result<Deleted<FlowLosses>> {
    let name = call.param("flow");
    if call.dry_run {
        let losses = flows.control.losses_of_deletion(name).await?;
        return Ok(Deleted::DryRun(FlowLosses { losses }));
    }
    flows.control.delete(name, call.query.force).await?;
    Ok(Deleted::Done)
}

pub(super) async fn pause(flows: Arc<Flows>, call: Call) -> Answer<FlowSummary> {
    set_paused(&flows, &call, true).await
}

pub(super) async fn resume(flows: Arc<Flows>, call: Call) -> Answer<FlowSummary> {
    set_paused(&flows, &call, false).await
}

async fn set_paused(flows: &Flows, call: &Call, paused: bool) -> Answer<FlowSummary> {
    let name = call.param("flow");
    if !call.dry_run {
        flows.control.set_paused(name, paused).await?;
    }
    Ok(Json(summary(name, &flows.catalog.entry(name)?.record)))
}

pub(super) async fn reset(flows: Arc<Flows>, call: Call<ResetQuery>) -> Answer<FlowReset> {
    let name = call.param("flow");
    let to = match call.query.to.as_str() {
        "current" => Rewind::Current,
        "start" => Rewind::Start,
        "earliest" => Rewind::To(Start::Earliest),
        "latest" => Rewind::To(Start::Latest),
        time => Rewind::To(Start::Timestamp(time.parse().map_err(|_| {
            Error::invalid(
                "`to` must be `start`, `earliest`, `latest`, `current`, or a time in milliseconds since 1970",
            )
        })?)),
    };
    if call.dry_run {
        let mut losses = flows.control.losses_of_reset(name).await?;
        let entry = flows.catalog.entry(name)?;
        let targets = entry.flow()?.plan.targets().iter().map(|it| &it.target);
        let copies = targets.filter(|it| flow::is_copy(it) && !matches!(to, Rewind::Current));
        losses.extend(copies.map(|it| &it.name).map(|target| {
            format!("the deletions that the target `{target}` has not received, or, if the source takes a new snapshot, the rows of that target which the source lacks")
        }));
        return Ok(Json(FlowReset::DryRun(FlowLosses { losses })));
    }
    flows.control.reset(name, to).await?;
    Ok(Json(FlowReset::Done(summary(name, &flows.catalog.entry(name)?.record))))
}

pub(super) async fn redrive(flows: Arc<Flows>, call: Call<RedriveQuery>) -> Answer<FlowRedrive> {
    let to_target = call.query.to_target.clone();
    let request = Settlement { to_target, dry_run: call.dry_run, ..Settlement::default() };
    flows.settle(call.param("flow"), request).await.map(Json)
}
