//! The routes below `/v1/level`: the cluster level.

use std::sync::Arc;

use admin::hazard::Hazard;
use admin::level::ClusterLevel;
use api::Permission::{ForTeams, On};
use api::guard::{ForceQuery, guard};
use api::{Call, Context, Json, Kind, LIST, Result, Routes, UPDATE};
use schemars::JsonSchema;
use serde::Serialize;

pub(crate) fn add_routes(routes: &mut Routes<Context>) {
    let on = |actions| On(Kind::Cluster, actions);
    routes.get("/v1/level", "Show the cluster level and its servers", ForTeams(LIST), show);
    routes.post("/v1/level/raise", "Raise the cluster level", on(UPDATE), raise).dry_run();
}

/// The result of `raise`. Both levels are equal if the cluster already had the newest one.
#[derive(Debug, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
struct LevelChange {
    dry_run: bool,
    previous_level: u32,
    level: u32,
    hazards: Vec<Hazard>,
}

async fn show(context: Arc<Context>, _: Call) -> Result<Json<ClusterLevel>> {
    Ok(Json(Box::pin(context.admin()?.cluster_level()).await?))
}

async fn raise(context: Arc<Context>, call: Call<ForceQuery>) -> Result<Json<LevelChange>> {
    let plan = Box::pin(context.admin()?.plan_level_raise()).await?;
    let hazards = guard(&call.caller, &plan.hazards, call.query.force || call.dry_run)?;
    let change = LevelChange {
        dry_run: call.dry_run,
        previous_level: plan.from.0,
        level: plan.to.0,
        hazards,
    };
    if !call.dry_run {
        Box::pin(plan.apply()).await?;
    }
    Ok(Json(change))
}
