//! The routes below `/v1/quotas`.

use std::sync::Arc;

use admin::quotas::{QuotaChange, QuotaLimits, QuotaSummary};
use api::Permission::{AnyUser, SuperUser};
use api::{Call, Context, Json, ListQuery, Page, Result, Routes, version};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::cluster::partial::{applied, missing};

pub(crate) fn add_routes(routes: &mut Routes<Context>) {
    let one = "/v1/quotas/{quota}";
    routes.get("/v1/quotas", "List the quotas with their usage", AnyUser, list);
    routes
        .put(one, "Create or replace a quota", SuperUser, save)
        .dry_run()
        .versioned()
        .always_signed();
    routes.delete(one, "Delete a quota", SuperUser, delete).dry_run().versioned().always_signed();
}

#[derive(Debug, Deserialize, JsonSchema)]
struct SaveQuotaQuery {
    /// Fails with 409 if the quota exists.
    #[serde(default)]
    create: bool,
}

/// A change of a quota.
#[derive(Debug, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
struct QuotaChangeReport {
    dry_run: bool,
    /// It is null for a new quota.
    before: Option<QuotaLimits>,
    /// It is null for a deleted quota.
    after: Option<QuotaLimits>,
}

async fn list(context: Arc<Context>, call: Call<ListQuery>) -> Result<Json<Page<QuotaSummary>>> {
    let (mut quotas, silent) = context.admin()?.quotas().await?;
    let sight = call.caller.sight();
    quotas.retain(|quota| sight.quota(&quota.name, &quota.names));
    Ok(Json(call.query.page(quotas, |it| &it.name, &[])?.with_missing(missing(silent))))
}

async fn save(
    context: Arc<Context>,
    call: Call<SaveQuotaQuery, QuotaLimits>,
) -> Result<Json<QuotaChangeReport>> {
    let wanted = if call.query.create { QuotaChange::Create } else { QuotaChange::Save };
    change(&context, call.param("quota"), wanted(call.body.clone()), call.dry_run).await
}

async fn delete(context: Arc<Context>, call: Call) -> Result<Json<QuotaChangeReport>> {
    change(&context, call.param("quota"), QuotaChange::Delete, call.dry_run).await
}

async fn change(
    context: &Context,
    name: &str,
    wanted: QuotaChange,
    dry_run: bool,
) -> Result<Json<QuotaChangeReport>> {
    let plan = context.admin()?.plan_quota_change(name, wanted).await?;
    version::check("quota", name, plan.before.as_ref())?;
    if !dry_run {
        applied(plan.apply().await)?;
    }
    Ok(Json(QuotaChangeReport { dry_run, before: plan.before, after: plan.after }))
}
