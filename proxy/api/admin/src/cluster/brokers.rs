//! The routes below `/v1/brokers`: broker groups, their settings, draining, and elections.

use std::collections::BTreeSet;
use std::sync::Arc;

use admin::hazard::Hazard;
use admin::replicas::{BrokerGroup, BrokerGroupState};
use admin::settings::{BrokerSetting, SettingEffect, SettingValue, is_secret};
use api::Permission::{ForTeams, On};
use api::guard::{ForceQuery, guard};
use api::{
    Call, Context, Error, GET, Json, Kind, LIST, ListQuery, Missing, Page, Result, Routes, UPDATE,
    version,
};
use protocol::reply::ReplyCode;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::cluster::partial::{applied, missing};

pub(crate) fn add_routes(routes: &mut Routes<Context>) {
    let on = |actions| On(Kind::Cluster, actions);
    routes.get("/v1/brokers", "List the broker groups with their replicas", ForTeams(LIST), list);
    routes.get("/v1/brokers/{broker}", "Show a broker group", ForTeams(GET), show);
    routes.get(
        "/v1/brokers/{broker}/settings",
        "List the settings of a broker group",
        ForTeams(GET),
        settings,
    );
    let summary = "Change a setting on all brokers of a group";
    routes
        .put("/v1/brokers/{broker}/settings/{key}", summary, on(UPDATE), set)
        .dry_run()
        .versioned();
    let summary = "Remove a broker group from the routes of producers";
    routes.post("/v1/brokers/{broker}/drain", summary, on(UPDATE), drain).dry_run().versioned();
    let summary = "Return a drained broker group to the routes of producers";
    routes.post("/v1/brokers/{broker}/resume", summary, on(UPDATE), resume).dry_run().versioned();
    let summary = "Make an in-sync replica the master of its group";
    routes.post("/v1/brokers/{broker}/elect", summary, on(UPDATE), elect).dry_run().versioned();
}

#[derive(Debug, Deserialize, JsonSchema)]
struct SettingsQuery {
    #[serde(flatten)]
    list: ListQuery,
    /// Only the settings in which another broker differs.
    #[serde(default)]
    differing: bool,
    /// Leaves out the settings that have no effect.
    #[serde(default)]
    effective: bool,
}

#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct NewSetting {
    /// A string, a number or a Boolean.
    value: Value,
}

/// A change of a broker setting. It lasts over restarts, and overrides the configuration file.
#[derive(Debug, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
struct SettingChange {
    /// A dry run shows the old values, and makes the brokers check the key and the value.
    dry_run: bool,
    key: String,
    /// The old value on each broker of the group. Secrets are not shown.
    before: Vec<SettingValue>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    hazards: Vec<Hazard>,
}

/// The result of `drain` or `resume`.
#[derive(Debug, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
struct DrainChange {
    dry_run: bool,
    /// The other broker groups of the cluster that accept messages. If there are none, a drain stops all producers.
    other_writable_brokers: Vec<String>,
    /// The number of topics whose routes were changed. It is absent in a dry run.
    topics: Option<i32>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    hazards: Vec<Hazard>,
}

#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct ElectionRequest {
    /// The address of the replica that becomes the master.
    address: String,
}

/// The result of `elect`.
#[derive(Debug, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
struct Election {
    dry_run: bool,
    previous_master: Option<String>,
    master: String,
    /// The new epoch, or the current one in a dry run.
    epoch: Option<i32>,
}

async fn list(context: Arc<Context>, call: Call<ListQuery>) -> Result<Json<Page<BrokerGroup>>> {
    let groups = context.admin()?.broker_groups().await?;
    let mut silent = Vec::new();
    // A group whose master answers is not missing. Its row shows the replicas that do not answer.
    for group in groups.iter().filter(|it| it.state == BrokerGroupState::NoMaster) {
        let errors = group.replicas.iter().filter_map(|it| it.error.as_ref());
        silent.extend(
            errors.map(|error| Missing { broker: group.name.clone(), error: error.clone() }),
        );
    }
    let page =
        call.query.page(groups, |it| &it.name, &[("state", |it| (it.state as i32).into())])?;
    Ok(Json(page.with_missing(silent)))
}

async fn show(context: Arc<Context>, call: Call) -> Result<Json<BrokerGroup>> {
    let name = call.param("broker");
    let groups = context.admin()?.broker_groups().await?;
    groups
        .into_iter()
        .find(|it| it.name == name)
        .map(Json)
        .ok_or_else(|| Error::no_such("broker", name))
}

async fn settings(
    context: Arc<Context>,
    call: Call<SettingsQuery>,
) -> Result<Json<Page<BrokerSetting>>> {
    let (mut settings, silent) = context.admin()?.compare_settings(call.param("broker")).await?;
    let sight = call.caller.sight();
    settings.retain(|it| sight.setting(&it.key));
    settings.retain(|it| !call.query.differing || !it.others.is_empty());
    settings.retain(|it| !call.query.effective || it.effect != Some(SettingEffect::None));
    let page = call.query.list.page(settings, |it| &it.key, &[])?;
    Ok(Json(page.with_missing(missing(silent))))
}

async fn set(
    context: Arc<Context>,
    call: Call<ForceQuery, NewSetting>,
) -> Result<Json<SettingChange>> {
    let admin = context.admin()?;
    let broker = call.param("broker");
    let key = call.param("key").trim();
    // The broker makes this check for its own clients, but it sees only the proxy's credentials here.
    if key == auth::MODE {
        call.caller.require_signed()?;
        call.caller.require_super()?;
    }
    let value = match &call.body.value {
        Value::String(text) => text.clone(),
        value @ (Value::Number(_) | Value::Bool(_)) => value.to_string(),
        _ => {
            let error = Error::invalid("`value` must be a string, a number or a Boolean");
            return Err(error.code("invalidBody").with("field", "value"));
        }
    };
    let mut before = admin.setting_values(broker, key).await?;
    if is_secret(key) {
        before.clear();
    }
    let values = BTreeSet::from_iter(before.iter().map(|it| &it.value));
    version::check("setting", key, Some(values))?;
    let plan = admin.plan_broker_setting(broker, key, &value).await?;
    let hazards = guard(&call.caller, &plan.hazards, call.query.force || call.dry_run)?;
    if call.dry_run {
        // A replica that does not answer is no obstacle, because it gets the change from its group's log.
        plan.validate().await.err().as_ref().and_then(setting_refusal).map_or(Ok(()), Err)?;
    } else {
        let outcome = plan.apply().await;
        outcome.errors.iter().find_map(setting_refusal).map_or(Ok(()), Err)?;
        applied(outcome)?;
    }
    Ok(Json(SettingChange { dry_run: call.dry_run, key: key.to_owned(), before, hazards }))
}

/// The reason why a broker does not accept a key or a value.
fn setting_refusal(error: &admin::Error) -> Option<Error> {
    let admin::Error::Refused { remark, .. } = error else { return None };
    // A broker reports a key in its `configBlackList` as a missing permission.
    let is_refusal = error.is(ReplyCode::InvalidParameter) || error.is(ReplyCode::NoPermission);
    is_refusal.then(|| Error::invalid(remark.as_str()))
}

async fn drain(context: Arc<Context>, call: Call<ForceQuery>) -> Result<Json<DrainChange>> {
    set_writable(&context, &call, false).await
}

async fn resume(context: Arc<Context>, call: Call<ForceQuery>) -> Result<Json<DrainChange>> {
    set_writable(&context, &call, true).await
}

async fn set_writable(
    context: &Context,
    call: &Call<ForceQuery>,
    writable: bool,
) -> Result<Json<DrainChange>> {
    let name = call.param("broker");
    let groups = context.admin()?.broker_groups().await?;
    let group =
        groups.iter().find(|it| it.name == name).ok_or_else(|| Error::no_such("broker", name))?;
    let others = groups.iter().filter(|it| it.name != name && it.cluster == group.cluster);
    let other_writable_brokers: Vec<String> =
        others.filter(|it| it.is_writable()).map(|it| it.name.clone()).collect();
    version::check_action("broker", name, other_writable_brokers.is_empty())?;
    let plan = Box::pin(context.admin()?.plan_broker_writable(name, writable)).await?;
    let hazards = guard(&call.caller, &plan.hazards, call.query.force || call.dry_run)?;
    let mut topics = None;
    if !call.dry_run {
        let (outcome, count) = plan.apply().await;
        applied(outcome)?;
        topics = Some(count);
    }
    Ok(Json(DrainChange { dry_run: call.dry_run, other_writable_brokers, topics, hazards }))
}

async fn elect(context: Arc<Context>, call: Call<(), ElectionRequest>) -> Result<Json<Election>> {
    let dry_run = call.dry_run;
    let master = call.body.address.clone();
    let plan = context.admin()?.plan_election(call.param("broker"), &master).await?;
    let previous_master = plan.master.clone();
    version::check_action("broker", call.param("broker"), &previous_master)?;
    let epoch = if dry_run { Some(plan.epoch) } else { plan.apply().await? };
    Ok(Json(Election { dry_run, previous_master, master, epoch }))
}
