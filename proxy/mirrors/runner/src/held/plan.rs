//! Chooses the target queue of each held message once, so that a repeated switch schedules no message on a second broker.

use std::collections::{BTreeMap, BTreeSet};

use protocol::perm;
use serde::{Deserialize, Serialize};
use worker::{Queue, topics};

use super::{feeds, selection};
use crate::context::Context;

/// The target queues, by the key of the source queue.
pub(super) type Plan = BTreeMap<String, Destination>;

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Destination {
    pub(super) topic: String,
    pub(super) broker: String,
    pub(super) queue: i32,
}

/// Returns a key of the switch that follows this number of restarts. Each switch has its own plan and cursors.
pub(super) fn key(restarts: u32, name: &str) -> String {
    if restarts == 0 { format!("held/{name}") } else { format!("held/{restarts}/{name}") }
}

pub(super) async fn stored(context: &Context, restarts: u32) -> worker::Result<Option<Plan>> {
    let row = context.home.read(&key(restarts, "plan")).await?;
    let plan = row.map(|row| serde_json::from_slice(&row.value)).transpose();
    plan.map_err(|it| format!("the plan for the held messages is invalid: {it}").into())
}

/// Returns the stored plan, or stores a new one for these source queues.
pub(super) async fn settle(context: &Context, queues: &BTreeSet<Queue>) -> worker::Result<Plan> {
    let restarts = context.mirror.restarts;
    loop {
        if let Some(plan) = stored(context, restarts).await? {
            return Ok(plan);
        }
        let mut plan = Plan::new();
        for queue in queues.iter().filter(|it| selection::has_topic(context, &it.topic)) {
            plan.insert(feeds::key(queue), destination(context, queue).await?);
        }
        let value = serde_json::to_vec(&plan).map_err(|it| it.to_string())?;
        context.home.write(&key(restarts, "plan"), None, &value).await?;
    }
}

async fn destination(context: &Context, source: &Queue) -> worker::Result<Destination> {
    let name = context.source.short_name(&source.topic).unwrap_or_default();
    let known = context.topics();
    let links = known.get(&name).into_iter().flat_map(|topic| topic.all_links());
    // The queue may have been removed, or added after the last discovery.
    let nearest = links.min_by_key(|it| (it.source != *source, it.source.broker != source.broker));
    if let Some(Queue { topic, broker, id }) = nearest.map(|it| it.target.clone()) {
        return Ok(Destination { topic, broker, queue: id });
    }
    // The topic is newer than the last discovery. The retry topic of a group appears with its first retry.
    let target = &context.target;
    let topic = context.target.full_name(&name);
    topics::ensure(&*target.backend()?, &topic, 1).await.map_err(|it| target.describe(&it))?;
    let route = target.route_data(&topic).await.map_err(|it| target.describe(&it))?;
    let holders = route.into_iter().flat_map(|route| route.queue_datas);
    let writable = holders.filter(|it| perm::may_write(it.perm) && it.write_queue_nums > 0);
    match writable.map(|it| it.broker_name).min() {
        Some(broker) => Ok(Destination { topic, broker, queue: 0 }),
        None => Err(format!(
            "delayed messages cannot be scheduled, because the topic `{topic}` has no writable queue at the target"
        ).into()),
    }
}
