//! The routes that change topics and groups. Each validates the whole change first, so that a dry run finds the same errors.

use std::collections::BTreeMap;
use std::sync::Arc;

use admin::Admin;
use admin::cluster::{Cluster, Master, Outcome};
use admin::delivery::{GroupDelivery, TopicDelivery};
use admin::groups::GroupSpec;
use admin::masters::Answers;
use admin::reset::{OffsetMove, Target};
use admin::retention::RetentionChange;
use admin::topics::TopicSpec;
use api::Permission::On;
use api::guard::{ForceQuery, guard, unavailable, warnings};
use api::{
    Action, Call, Caller, Context, DELETE, Error, Json, Kind, LIST, Result, Routes, SAVE, UPDATE,
    version,
};
use protocol::attributes::{self, Attribute, CLEANUP_POLICY, MESSAGE_TYPE};
use protocol::naming::Name;
use protocol::reply::ReplyCode;

use crate::cluster::types::{
    GroupBody, GroupDeleted, QueueEnd, ResetBody, Saved, TopicBody, TopicDeleted, TopicForgotten,
    TopicPurged,
};
use crate::cluster::versions;

type Attributes = BTreeMap<String, String>;

pub(crate) fn add_routes(routes: &mut Routes<Context>) {
    let topic = "/v1/topics/{topic}";
    let group = "/v1/groups/{group}";
    let pause = |context, call| enable(context, call, false);
    let resume = |context, call| enable(context, call, true);
    let update = || On(Kind::Group, UPDATE);
    routes
        .put(topic, "Create or change a topic", On(Kind::Topic, SAVE), put_topic)
        .dry_run()
        .versioned();
    routes
        .delete(topic, "Delete a topic and its messages", On(Kind::Topic, DELETE), delete_topic)
        .dry_run()
        .versioned();
    let summary = "Remove all messages of a topic, and keep the topic and its groups";
    routes
        .post("/v1/topics/{topic}/purge", summary, On(Kind::Topic, DELETE), purge_topic)
        .dry_run()
        .versioned();
    routes
        .put(group, "Create or change a consumer group", On(Kind::Group, SAVE), put_group)
        .dry_run()
        .versioned();
    routes
        .delete(group, "Delete a group and its offsets", On(Kind::Group, DELETE), delete_group)
        .dry_run()
        .versioned();
    routes
        .post("/v1/groups/{group}/pause", "Stop delivering messages to a group", update(), pause)
        .dry_run()
        .versioned();
    routes
        .post(
            "/v1/groups/{group}/resume",
            "Resume delivering messages to a group",
            update(),
            resume,
        )
        .dry_run()
        .versioned();
    let summary = "Reset a group's offsets in a topic, which needs Update on the topic too";
    routes.post("/v1/groups/{group}/reset", summary, update(), reset).dry_run().versioned();
    let path = "/v1/groups/{group}/topics/{topic}";
    let summary = "Make a group forget its offsets and retries in a topic";
    routes.delete(path, summary, On(Kind::Group, DELETE), forget_topic).dry_run().versioned();
}

async fn put_topic(context: Arc<Context>, call: Call<(), TopicBody>) -> Result<Json<Saved>> {
    let admin = context.admin()?;
    let topic = call.param("topic");
    let body = &call.body;
    Name::topic(topic).map_err(admin::Error::from)?;
    let ask = |cluster: Cluster, master: Master| async move {
        Ok(cluster.topic_config(&master.address, topic).await?.map(|it| it.attributes))
    };
    let current = existing(admin.ask_masters(ask).await?)?;
    versions::read_topic(admin, topic).await?;
    let created = check_creation(&call.caller, Kind::Topic, topic, body.create_only, &current)?;
    let mut wanted = body.attributes.clone();
    wanted.extend(body.kind.map(|it| (MESSAGE_TYPE.to_owned(), it.attribute().to_owned())));
    let is_compacted = current.values().any(protocol::attributes::is_compacted);
    if let Some(compacted) = body.compacted.filter(|it| *it != is_compacted) {
        wanted.insert(
            CLEANUP_POLICY.to_owned(),
            if compacted { "COMPACTION" } else { "DELETE" }.to_owned(),
        );
    }
    let attributes = edits(&attributes::TOPIC, &current, wanted)?;
    let spec = TopicSpec {
        // A new topic remembers its Kafka name.
        name: if created { call.written("topic") } else { topic }.to_owned(),
        queues: body.queues,
        kind: None,
        access: body.access,
        attributes,
        retention: RetentionChange { time: body.retention, bytes: body.retention_bytes },
        delivery: TopicDelivery {
            dedup_window: body.dedup_window,
            dedup_key: body.dedup_key.clone(),
            record_deliveries: body.record_deliveries,
        },
        every_broker: false,
    };
    let plan = match created {
        true => Box::pin(admin.plan_create_topic(&spec)).await?,
        false => Box::pin(admin.plan_update_topic(&spec)).await?,
    };
    let hazards = guard(&call.caller, &plan.hazards, body.force || call.dry_run)?;
    let warnings = hazards.iter().flat_map(warnings).collect();
    let brokers = plan.brokers.iter().map(|it| it.master.name.clone()).collect();
    match call.dry_run {
        true => plan.validate().await?,
        false => finish(admin, plan.apply().await)?,
    }
    Ok(Json(Saved {
        name: topic.to_owned(),
        dry_run: call.dry_run,
        created,
        brokers,
        warnings,
        hazards,
    }))
}

async fn delete_topic(context: Arc<Context>, call: Call<ForceQuery>) -> Result<Json<TopicDeleted>> {
    let admin = context.admin()?;
    let topic = call.param("topic");
    let detail = Box::pin(admin.topic_detail(topic)).await?;
    versions::check_topic(topic, Some(&detail))?;
    versions::check_messages(&detail)?;
    let plan = Box::pin(admin.plan_delete_topic(topic)).await?;
    let hazards = guard(&call.caller, &plan.hazards, call.query.force || call.dry_run)?;
    if !call.dry_run {
        finish(admin, plan.apply().await)?;
    }
    let group_count = detail.group_list.len();
    let groups = detail.group_list.into_iter().map(|it| it.name);
    Ok(Json(TopicDeleted {
        name: detail.row.name,
        dry_run: call.dry_run,
        messages: detail.row.messages.unwrap_or(0),
        queues: detail.row.queues,
        group_count,
        groups: groups.filter(|name| call.caller.may(Kind::Group, name, LIST)).collect(),
        brokers: detail.brokers.into_iter().map(|it| it.broker).collect(),
        hazards,
    }))
}

async fn purge_topic(context: Arc<Context>, call: Call<ForceQuery>) -> Result<Json<TopicPurged>> {
    let admin = context.admin()?;
    let name = call.param("topic").to_owned();
    let dry_run = call.dry_run;
    if let Some(topic) = versions::read_topic(admin, &name).await? {
        versions::check_messages(&topic)?;
    }
    let plan = Box::pin(admin.plan_purge_topic(&name)).await.map_err(conflict_if_illegal)?;
    let hazards = guard(&call.caller, &plan.hazards, call.query.force || dry_run)?;
    let mut messages = plan.messages;
    let mut unread = plan.unread.clone();
    if !dry_run {
        let outcome;
        (messages, outcome) = plan.apply().await;
        finish(admin, outcome)?;
    }
    let group_count = unread.len();
    unread.retain(|group, _| call.caller.may(Kind::Group, group, LIST));
    Ok(Json(TopicPurged { name, dry_run, messages, group_count, unread, hazards }))
}

async fn put_group(
    context: Arc<Context>,
    call: Call<ForceQuery, GroupBody>,
) -> Result<Json<Saved>> {
    let admin = context.admin()?;
    let group = call.param("group");
    let current = group_attributes(admin, group).await?;
    check_creation(&call.caller, Kind::Group, group, call.body.create_only, &current)?;
    save_group(admin, &call, &current, &call.body).await
}

async fn enable(
    context: Arc<Context>,
    call: Call<ForceQuery>,
    enabled: bool,
) -> Result<Json<Saved>> {
    let admin = context.admin()?;
    let group = call.param("group");
    let current = group_attributes(admin, group).await?;
    if current.is_empty() {
        return Err(Error::no_such("group", group));
    }
    let body = GroupBody { enabled: Some(enabled), ..GroupBody::default() };
    save_group(admin, &call, &current, &body).await
}

/// The attributes of a group on each broker that has it. Fails unless the group is as the request expects.
async fn group_attributes(admin: &Admin, group: &str) -> Result<BTreeMap<String, Attributes>> {
    Name::group(group).map_err(admin::Error::from)?;
    let ask = |cluster: Cluster, master: Master| async move {
        Ok(cluster.group_if_any(&master.address, group).await?.map(|it| it.attributes))
    };
    let current = existing(admin.ask_masters(ask).await?)?;
    versions::read_group(admin, group).await?;
    Ok(current)
}

async fn save_group<B: Sync>(
    admin: &Admin,
    call: &Call<ForceQuery, B>,
    current: &BTreeMap<String, Attributes>,
    body: &GroupBody,
) -> Result<Json<Saved>> {
    let group = call.param("group");
    let dry_run = call.dry_run;
    let GroupBody { retries, ordered, enabled, model, instance_expiry, .. } = *body;
    let delivery = GroupDelivery { model, instance_expiry, lanes: body.lanes.clone() };
    let attributes = edits(&attributes::GROUP, current, body.attributes.clone())?;
    let created = current.is_empty();
    let name = call.written("group").to_owned();
    let spec = GroupSpec { name, retries, ordered, enabled, delivery, attributes };
    let plan = match created {
        true => Box::pin(admin.plan_create_group(&spec)).await?,
        false => Box::pin(admin.plan_update_group(&spec)).await?,
    };
    let hazards = guard(&call.caller, &plan.hazards, call.query.force || dry_run)?;
    let warnings = hazards.iter().flat_map(warnings).collect();
    let brokers = plan.masters.iter().map(|it| it.name.clone()).collect();
    match dry_run {
        true => plan.validate().await?,
        false => finish(admin, plan.apply().await)?,
    }
    Ok(Json(Saved { name: group.to_owned(), dry_run, created, brokers, warnings, hazards }))
}

async fn delete_group(context: Arc<Context>, call: Call<ForceQuery>) -> Result<Json<GroupDeleted>> {
    let admin = context.admin()?;
    let group = call.param("group");
    let detail = Box::pin(admin.group_detail(group)).await?;
    versions::check_group(group, Some(&detail))?;
    // The lag of a group in use changes all the time.
    let is_used = [detail.row.members.map(i64::from), detail.row.lag.lag].map(|it| it > Some(0));
    version::check_effect(is_used)?;
    let plan = Box::pin(admin.plan_delete_group(group)).await?;
    let hazards = guard(&call.caller, &plan.hazards, call.query.force || call.dry_run)?;
    if !call.dry_run {
        finish(admin, plan.apply().await)?;
    }
    Ok(Json(GroupDeleted {
        name: detail.row.name,
        dry_run: call.dry_run,
        members: detail.row.members.unwrap_or(0),
        lag: detail.row.lag.lag.unwrap_or(0),
        dead_letters: detail.row.dead_letters.unwrap_or(0),
        hazards,
    }))
}

async fn forget_topic(
    context: Arc<Context>,
    call: Call<ForceQuery>,
) -> Result<Json<TopicForgotten>> {
    let admin = context.admin()?;
    let group = call.param("group");
    let topic = call.param("topic");
    let plan =
        Box::pin(admin.plan_forget_topic(group, topic)).await.map_err(conflict_if_illegal)?;
    version::check_action("group", group, (topic, plan.unread, plan.retries))?;
    let forgotten = TopicForgotten {
        group: group.to_owned(),
        topic: topic.to_owned(),
        dry_run: call.dry_run,
        unread: plan.unread,
        retries: plan.retries,
        hazards: guard(&call.caller, &plan.hazards, call.query.force || call.dry_run)?,
    };
    if !call.dry_run {
        finish(admin, plan.apply().await)?;
    }
    Ok(Json(forgotten))
}

async fn reset(
    context: Arc<Context>,
    call: Call<ForceQuery, ResetBody>,
) -> Result<Json<OffsetMove>> {
    let admin = context.admin()?;
    let group = call.param("group");
    let body = &call.body;
    call.caller.require(Kind::Topic, &body.topic, UPDATE)?;
    let target = match (body.to, body.time_ms, &body.offsets) {
        (Some(QueueEnd::Start), None, None) => Target::Start,
        (Some(QueueEnd::End), None, None) => Target::End,
        (None, Some(time_ms), None) => Target::Time(time_ms),
        (None, None, Some(offsets)) => Target::Offsets(offsets.clone()),
        _ => {
            return Err(Error::invalid(
                "the body must have exactly one of `to`, `timeMs` and `offsets`",
            ));
        }
    };
    let mut plan = Box::pin(admin.plan_move_offsets(group, &body.topic, &target)).await?;
    plan.validate()?;
    // A group that keeps consuming changes how far a reset moves it, but only an overtaken reset changes its direction.
    let OffsetMove { queues, skipped, repeated, .. } = &plan.effect;
    let places = Vec::from_iter(queues.iter().map(|it| (&it.broker, it.queue, it.after)));
    version::check_action("group", group, (&body.topic, places, *skipped > 0, *repeated > 0))?;
    plan.effect.hazards =
        guard(&call.caller, &plan.effect.hazards, call.query.force || call.dry_run)?;
    if call.dry_run {
        return Ok(Json(plan.effect));
    }
    let result = plan.apply().await;
    admin.invalidate_figures();
    Ok(Json(result?))
}

/// The attributes on each broker that has the topic or group. Fails if it may exist only on a broker group that is away,
/// because a route cannot then choose between a creation and a change.
fn existing(answers: Answers<Option<Attributes>>) -> Result<BTreeMap<String, Attributes>> {
    let is_unknown = answers.found.iter().all(|(_, it)| it.is_none());
    if let Some(missing) = answers.missing.first().filter(|_| is_unknown) {
        return Err(unavailable(missing));
    }
    Ok(answers.found.into_iter().filter_map(|(master, it)| Some((master.name, it?))).collect())
}

/// Returns whether the request creates the topic or group, which the permission `Update` does not allow.
fn check_creation(
    caller: &Caller,
    kind: Kind,
    name: &str,
    create_only: bool,
    current: &BTreeMap<String, Attributes>,
) -> Result<bool> {
    if current.is_empty() {
        caller.require(kind, name, &[Action::Create])?;
    } else if create_only {
        let kind = if kind == Kind::Topic { "topic" } else { "group" };
        return Err(admin::Error::AlreadyExists { kind, name: name.to_owned() }.into());
    }
    Ok(current.is_empty())
}

/// Validates attributes as a broker does. Those that change nothing are dropped, so that a request can be repeated.
fn edits(
    table: &[Attribute],
    current: &BTreeMap<String, Attributes>,
    mut wanted: Attributes,
) -> Result<Vec<(String, String)>> {
    wanted.retain(|name, value| match current.is_empty() {
        true => !value.is_empty(),
        false => current.values().any(|it| it.get(name).map_or("", String::as_str) != value),
    });
    let sign = |value: &str| if value.is_empty() { '-' } else { '+' };
    let signed =
        wanted.iter().map(|(name, value)| (format!("{}{name}", sign(value)), value.clone()));
    attributes::alter(table, current.values().next(), &signed.collect()).map_err(|reason| {
        let error = Error::invalid(format!("the attributes are invalid: {reason}"));
        error.code("invalidBody").with("field", "attributes")
    })?;
    Ok(wanted.into_iter().collect())
}

fn conflict_if_illegal(error: admin::Error) -> Error {
    match error.is(ReplyCode::IllegalOperation) {
        true => Error::conflict(error.to_string()),
        false => Error::from(error),
    }
}

fn finish(admin: &Admin, outcome: Outcome) -> Result<()> {
    admin.invalidate_figures();
    let Some(error) = outcome.errors.into_iter().next() else { return Ok(()) };
    // Brokers refuse a change that contradicts their state with this general code.
    let mut error = match error.is(ReplyCode::SystemError) {
        true => Error::conflict(error.to_string()),
        false => conflict_if_illegal(error),
    };
    if !outcome.changed.is_empty() {
        error.message +=
            &format!(". The change was made only on {}; repeat it", outcome.changed.join(", "));
    }
    Err(error)
}
