//! The routes below `/v1/roles`.

use std::sync::Arc;

use admin::hazard::Hazard;
use admin::roles::{RoleChange, RolePlan, RoleSpec, RoleSummary, RoleUpdate};
use api::Permission::{ForTeams, SuperUser};
use api::guard::guard;
use api::{Call, Caller, Context, Error, GET, Json, ListQuery, Page, Result, Routes, version};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::cluster::partial::{applied, missing};
use crate::cluster::visible;

pub(crate) fn add_routes(routes: &mut Routes<Context>) {
    let one = "/v1/roles/{role}";
    let get = || ForTeams(GET);
    routes.get("/v1/roles", "List the roles", get(), list).always_signed();
    routes.get(one, "Show a role with its members", get(), show).versioned().always_signed();
    routes
        .put(one, "Create or change a role", SuperUser, save)
        .dry_run()
        .versioned()
        .always_signed();
    routes.delete(one, "Delete a role", SuperUser, delete).dry_run().versioned().always_signed();
}

#[derive(Debug, Deserialize, JsonSchema)]
struct SaveRoleQuery {
    /// Fails with 409 if the role exists.
    #[serde(default)]
    create: bool,
}

/// A change of a role.
#[derive(Debug, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
struct RoleChangeReport {
    dry_run: bool,
    /// It is null for a new role.
    before: Option<RoleSpec>,
    /// It is null for a deleted role.
    after: Option<RoleSpec>,
    hazards: Vec<Hazard>,
}

async fn list(context: Arc<Context>, call: Call<ListQuery>) -> Result<Json<Page<RoleSummary>>> {
    let (roles, silent) = context.admin()?.roles().await?;
    let roles = roles.into_iter().filter_map(|role| visible::role(&call.caller, role)).collect();
    Ok(Json(call.query.page(roles, |it| &it.name, &[])?.with_missing(missing(silent))))
}

/// Fails unless the role is as the request expects.
async fn stored(context: &Context, name: &str) -> Result<Option<RoleSummary>> {
    let (roles, _) = context.admin()?.roles().await?;
    let role = roles.into_iter().find(|it| it.name == name);
    version::check("role", name, role.as_ref().map(|it| &it.spec))?;
    Ok(role)
}

async fn show(context: Arc<Context>, call: Call) -> Result<Json<RoleSummary>> {
    let name = call.param("role");
    stored(&context, name)
        .await?
        .and_then(|role| visible::role(&call.caller, role))
        .map(Json)
        .ok_or_else(|| Error::no_such("role", name))
}

async fn save(
    context: Arc<Context>,
    call: Call<SaveRoleQuery, RoleUpdate>,
) -> Result<Json<RoleChangeReport>> {
    let admin = context.admin()?;
    let name = call.param("role");
    let is_new = stored(&context, name).await?.is_none() || call.query.create;
    let wanted = if is_new { RoleChange::Create } else { RoleChange::Update };
    let plan = admin.plan_role_change(name, wanted(call.body.clone())).await?;
    change(&call.caller, call.dry_run, plan).await
}

async fn delete(context: Arc<Context>, call: Call) -> Result<Json<RoleChangeReport>> {
    stored(&context, call.param("role")).await?;
    let plan = context.admin()?.plan_role_change(call.param("role"), RoleChange::Delete).await?;
    change(&call.caller, call.dry_run, plan).await
}

async fn change(caller: &Caller, dry_run: bool, plan: RolePlan) -> Result<Json<RoleChangeReport>> {
    let hazards = guard(caller, &plan.hazards, dry_run)?;
    if !dry_run {
        applied(plan.apply().await)?;
    }
    Ok(Json(RoleChangeReport { dry_run, before: plan.before, after: plan.after, hazards }))
}
