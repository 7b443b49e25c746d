//! The routes below `/v1/users`: users, their policies, and the check of a permission.

use std::net::IpAddr;
use std::sync::Arc;

use admin::hazard::Hazard;
use admin::policies::{PermissionDecision, UserAccount, UserPolicyEntry, UserSpec};
use admin::users::{self, StoredUser, UserList, UserPlan};
use api::Permission::{ForTeams, On};
use api::guard::guard;
use api::{
    Action, Call, Context, Error, GET, Json, Kind, ListQuery, Missing, Page, Result, Routes,
    UPDATE, version,
};
use auth::Secret;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::cluster::partial::{applied, missing};

pub(crate) fn add_routes(routes: &mut Routes<Context>) {
    // Brokers require the same permissions for their user requests.
    let get = || ForTeams(GET);
    let update = || On(Kind::Cluster, UPDATE);
    routes.get("/v1/users", "List the users", get(), list).always_signed();
    routes
        .get("/v1/users/{user}", "Show a user with its policies", get(), show)
        .versioned()
        .always_signed();
    routes
        .put("/v1/users/{user}", "Create or change a user", update(), save)
        .dry_run()
        .versioned()
        .always_signed();
    routes
        .delete("/v1/users/{user}", "Delete a user", update(), delete)
        .dry_run()
        .versioned()
        .always_signed();
    routes
        .get("/v1/users/{user}/policies", "List the policy entries of a user", get(), policies)
        .versioned()
        .always_signed();
    let summary = "Replace the policy entries of a user";
    routes
        .put("/v1/users/{user}/policies", summary, update(), save_policies)
        .dry_run()
        .versioned()
        .always_signed();
    routes
        .post("/v1/users/{user}/check", "Check whether a user has a permission", get(), check)
        .reads()
        .always_signed();
}

/// A user in the list of users.
#[derive(Debug, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
struct UserRow {
    name: String,
    super_user: bool,
    enabled: bool,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    roles: Vec<String>,
}

/// A user. Its password is never returned.
#[derive(Debug, Serialize, JsonSchema)]
struct UserDetail {
    #[serde(flatten)]
    account: UserAccount,
    /// The broker groups that lack the user, or store it differently.
    differing: Vec<String>,
    missing: Vec<Missing>,
}

/// The parts of a user to set. An omitted field keeps its value. A new user is enabled and has no permissions by default.
#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct UserBody {
    /// The secret key, of 3 to 1,024 bytes. A new user needs one.
    password: Option<String>,
    /// With `true`, the password that `password` replaces stays valid too. `false`, or another new password, ends it.
    keep_old_password: Option<bool>,
    /// Only a super user may create, change or delete a super user.
    super_user: Option<bool>,
    enabled: Option<bool>,
    /// Replaces all policy entries.
    policies: Option<Vec<UserPolicyEntry>>,
}

#[derive(Debug, Deserialize, JsonSchema)]
struct SaveUserQuery {
    /// Fails with 409 if the user exists.
    #[serde(default)]
    create: bool,
}

/// All policy entries of a user.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct UserPolicies {
    policies: Vec<UserPolicyEntry>,
}

/// A change of a user.
#[derive(Debug, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
struct UserChange {
    dry_run: bool,
    /// It is absent for a new user.
    before: Option<UserAccount>,
    /// It is absent for a deleted user.
    after: Option<UserAccount>,
    /// Whether the user is the caller, who may lose access by the change.
    is_caller: bool,
    /// The broker groups that get the change only when they return. At cluster level 1, the request fails instead.
    missing: Vec<Missing>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    hazards: Vec<Hazard>,
}

#[derive(Debug, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct PermissionQuestion {
    /// One resource, such as `Topic:orders` or `Group:billing`.
    resource: String,
    /// `Pub`, `Sub`, `Create`, `Update`, `Delete`, `Get` or `List`.
    action: String,
    /// The address of the user's client. The default is the caller's address.
    source_ip: Option<IpAddr>,
}

async fn list(context: Arc<Context>, call: Call<ListQuery>) -> Result<Json<Page<UserRow>>> {
    let UserList { users, missing: silent, .. } = context.admin()?.users().await?;
    let sight = call.caller.sight();
    let rows = users.into_iter().filter(|it| sight.user(&it.name)).map(|it| UserRow {
        name: it.name,
        super_user: it.admin,
        enabled: it.enabled,
        roles: it.roles,
    });
    let page = call.query.page(rows.collect(), |it| &it.name, &[])?;
    Ok(Json(page.with_missing(missing(silent))))
}

/// For the member of a team, no other user exists.
fn visible_user<'n>(caller: &api::Caller, name: &'n str) -> Result<&'n str> {
    if caller.sight().user(name) { Ok(name) } else { Err(Error::no_such("user", name)) }
}

/// Fails unless the user is as the request expects.
async fn stored(context: &Context, name: &str) -> Result<StoredUser> {
    let user = context.admin()?.stored_user(name).await?;
    version::check("user", name, user.accounts().next())?;
    Ok(user)
}

async fn show(context: Arc<Context>, call: Call) -> Result<Json<UserDetail>> {
    let user = stored(&context, visible_user(&call.caller, call.param("user"))?).await?;
    let account = user.existing()?.clone();
    let differing = user.differing().into_iter().map(|(broker, _)| broker).collect();
    Ok(Json(UserDetail { account, differing, missing: missing(user.copies.missing) }))
}

async fn policies(context: Arc<Context>, call: Call) -> Result<Json<UserPolicies>> {
    let user = stored(&context, visible_user(&call.caller, call.param("user"))?).await?;
    Ok(Json(UserPolicies { policies: user.existing()?.policies.clone() }))
}

async fn save(
    context: Arc<Context>,
    call: Call<SaveUserQuery, UserBody>,
) -> Result<Json<UserChange>> {
    let user = stored(&context, call.param("user")).await?;
    let exists = user.accounts().next().is_some();
    if call.query.create && exists {
        return Err(admin::Error::AlreadyExists { kind: "user", name: user.name }.into());
    }
    let UserBody { password, keep_old_password, super_user, enabled, policies } = &call.body;
    let password = password.as_deref().map(Secret::new);
    let spec = UserSpec {
        password,
        keep_old_password: *keep_old_password,
        super_user: *super_user,
        enabled: *enabled,
        policies: policies.clone(),
        ..UserSpec::default()
    };
    let wanted = if exists { users::UserChange::Update } else { users::UserChange::Create };
    change(&call.caller, call.dry_run, user.plan(wanted(spec))?).await
}

async fn save_policies(
    context: Arc<Context>,
    call: Call<(), UserPolicies>,
) -> Result<Json<UserChange>> {
    let user = stored(&context, call.param("user")).await?;
    let spec = UserSpec { policies: Some(call.body.policies), ..UserSpec::default() };
    change(&call.caller, call.dry_run, user.plan(users::UserChange::Update(spec))?).await
}

async fn delete(context: Arc<Context>, call: Call) -> Result<Json<UserChange>> {
    let user = stored(&context, call.param("user")).await?;
    change(&call.caller, call.dry_run, user.plan(users::UserChange::Delete)?).await
}

async fn change(caller: &api::Caller, dry_run: bool, plan: UserPlan) -> Result<Json<UserChange>> {
    // Brokers make this check for their own clients, but they see only the proxy's credentials here.
    if !caller.is_super() && plan.concerns_super_user().await? {
        caller.require_super()?;
    }
    let hazards = guard(caller, &plan.hazards, dry_run)?;
    let before = plan.user.accounts().next().cloned();
    let after = plan.after.clone();
    let is_caller = caller.name() == Some(plan.user.name.as_str());
    let skipped = plan.user.copies.missing.clone();
    if dry_run {
        plan.validate().await?;
    } else {
        applied(plan.apply().await)?;
    }
    Ok(Json(UserChange { dry_run, before, after, is_caller, missing: missing(skipped), hazards }))
}

async fn check(
    context: Arc<Context>,
    call: Call<(), PermissionQuestion>,
) -> Result<Json<PermissionDecision>> {
    let invalid = |field: &str, message: String| {
        Error::invalid(message).code("invalidBody").with("field", field)
    };
    let PermissionQuestion { resource, action, source_ip } = &call.body;
    let named = auth::single_resource(resource).ok_or_else(|| {
        invalid(
            "resource",
            format!("`resource` must name one resource, such as Topic:orders, not `{resource}`"),
        )
    })?;
    let action = Action::named(action).filter(|it| *it != Action::All).ok_or_else(|| {
        invalid(
            "action",
            format!(
                "`action` must be Pub, Sub, Create, Update, Delete, Get, List or View, not `{action}`"
            ),
        )
    })?;
    let user =
        context.admin()?.user_or_person(visible_user(&call.caller, call.param("user"))?).await?;
    let source = source_ip.unwrap_or(call.caller.source());
    Ok(Json(user.decide(named, action, source).await?))
}
