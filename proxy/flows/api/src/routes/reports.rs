//! The handlers that only read. Events, state and definitions are inserted as JSON text, which keeps their numbers exact.

use std::sync::Arc;

use api::{Call, Caller, Json, Kind, LIST, Raw, Result};
use flow::api::{
    DeadLetter, Figures, Flow, FlowDeadLetter, FlowDeadLetterList, FlowKey, FlowKeyList, FlowList,
    FlowStatus, FlowSummary, State,
};
use futures_util::{StreamExt as _, stream};
use rules::CloudEvent;
use schemars::JsonSchema;
use serde::Deserialize;

use crate::catalog::Entry;
use crate::problem::refusal;
use crate::record::Record;
use crate::service::Flows;

/// The number of flows whose status a listing reads at the same time.
pub(crate) const STATUSES_IN_FLIGHT: usize = 16;
const LIMIT_DEFAULT: usize = 100;

pub(super) type Answer<T> = Result<Json<T>>;

#[derive(Deserialize, JsonSchema)]
pub(super) struct ListQuery {
    /// With false, the status is omitted and no broker is asked for it.
    status: Option<bool>,
    /// Do not require the permission for all flows, and list those that the caller may see.
    #[expect(dead_code, reason = "the permission of the route reads it")]
    visible: Option<bool>,
}

#[derive(Deserialize, JsonSchema)]
pub(super) struct LimitQuery {
    /// The maximum number of entries; the default is 100.
    #[schemars(range(min = 1, max = 1000))]
    limit: Option<usize>,
}

#[derive(Deserialize, JsonSchema)]
pub(super) struct StateQuery {
    /// Only the keys that begin with this text.
    #[serde(default)]
    prefix: String,
    #[serde(flatten)]
    limit: LimitQuery,
}

pub(super) fn summary(name: &str, record: &Record) -> FlowSummary {
    let Record { revision, paused, created_ms, modified_ms, .. } = *record;
    let name = name.to_owned();
    let id = record.identity.id.clone();
    FlowSummary { name, id, revision, paused, created_ms, modified_ms }
}

pub(crate) async fn status(flows: &Flows, entry: &Entry, with_tasks: bool) -> FlowStatus {
    let mut alterations = Vec::new();
    let (state, mut waiting, figures, tasks) = match &entry.compiled {
        Ok(flow) => {
            let status = flows.runner.status(flow).await;
            let dead_letters = match status.counts.dead {
                0 => None,
                _ => Some(flows.runner.dead_letters(flow, 1).await.ok().map(|(_, total)| total)),
            };
            let figures = Figures {
                lag_seconds: status.lag_seconds,
                lag_messages: status.lag_messages,
                state_bytes: status.state_bytes,
                exactly_once: status.exactly_once,
                source_promise: status.source_promise.map(str::to_owned),
                exact_targets: status.exact_targets,
                counts: status.counts,
                steps: status.steps,
                targets: status.targets,
                dead_letters,
                snapshots: status.snapshots,
                omitted: status.omitted,
                source_log: status.source_log,
            };
            alterations = status.alterations;
            (status.state, status.waiting, Some(figures), status.tasks)
        }
        Err(reason) => {
            let state = if entry.record.paused { State::Paused } else { State::Waiting };
            (state, vec![reason.clone()], None, Vec::new())
        }
    };
    waiting.extend(entry.record.pause_reason.clone());
    let follows = entry.compiled.as_ref().ok().and_then(|flow| flow.follows.clone());
    FlowStatus { state, waiting, alterations, follows, figures, tasks: with_tasks.then_some(tasks) }
}

fn shown(caller: &Caller, name: &str, entry: &Entry, mut status: Option<FlowStatus>) -> Flow<Raw> {
    if let Some(status) = status.as_mut().filter(|_| caller.only_views(Kind::Flow, name)) {
        let of_tasks = status.tasks.iter_mut().flatten().filter_map(|it| it.waiting.as_mut());
        status.alterations.clear();
        status.waiting.truncate(1);
        status.waiting.iter_mut().chain(of_tasks).for_each(|it| *it = Caller::HIDDEN_REASON.into());
    }
    let definition = Raw(entry.record.masked_definition());
    Flow { summary: summary(name, &entry.record), status, definition }
}

async fn listed(
    flows: &Flows,
    caller: &Caller,
    name: &str,
    entry: &Entry,
    with_status: bool,
) -> Flow<Raw> {
    shown(
        caller,
        name,
        entry,
        if with_status { Some(status(flows, entry, false).await) } else { None },
    )
}

pub(super) async fn list(flows: Arc<Flows>, call: Call<ListQuery>) -> Answer<FlowList<Raw>> {
    let with_status = call.query.status.unwrap_or(true);
    let entries = flows.catalog.entries();
    let visible = entries.iter().filter(|(name, _)| call.caller.may(Kind::Flow, name, LIST));
    let reads: Vec<_> = visible
        .map(|(name, entry)| listed(&flows, &call.caller, name, entry, with_status))
        .collect();
    Ok(Json(FlowList { flows: stream::iter(reads).buffered(STATUSES_IN_FLIGHT).collect().await }))
}

pub(super) async fn show(flows: Arc<Flows>, call: Call) -> Answer<Flow<Raw>> {
    let entry = flows.catalog.entry(call.param("flow"))?;
    Ok(Json(shown(
        &call.caller,
        call.param("flow"),
        &entry,
        Some(status(&flows, &entry, true).await),
    )))
}

pub(super) async fn dead_letters(
    flows: Arc<Flows>,
    call: Call<LimitQuery>,
) -> Answer<FlowDeadLetterList<CloudEvent>> {
    let entry = flows.catalog.entry(call.param("flow"))?;
    let limit = call.query.limit.unwrap_or(LIMIT_DEFAULT);
    let (letters, total) =
        flows.runner.dead_letters(entry.flow()?, limit).await.map_err(refusal)?;
    let one = |letter: DeadLetter| FlowDeadLetter {
        event: (&letter.event).into(),
        decoded: CloudEvent::decoded(&letter.event),
        letter,
    };
    Ok(Json(FlowDeadLetterList { total, dead_letters: letters.into_iter().map(one).collect() }))
}

pub(super) async fn state(flows: Arc<Flows>, call: Call<StateQuery>) -> Answer<FlowKeyList<Raw>> {
    let entry = flows.catalog.entry(call.param("flow"))?;
    let limit = call.query.limit.limit.unwrap_or(LIMIT_DEFAULT);
    let keys =
        flows.runner.state_keys(entry.flow()?, &call.query.prefix, limit).await.map_err(refusal)?;
    let keys = keys.into_iter().map(|(step, state)| FlowKey { step, state: Raw(state) });
    Ok(Json(FlowKeyList { keys: keys.collect() }))
}
