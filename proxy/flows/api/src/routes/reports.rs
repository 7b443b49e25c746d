//! The handlers that only read. Events, state and definitions are inserted as JSON text, which keeps their numbers exact.

use std::sync::Arc;

use api::{Call, Json, Kind, LIST, Raw, Result};
use flow_runner::{Counts, DeadLetter, State, StepCounts, TargetCounts, TaskStatus};
use futures_util::{StreamExt as _, stream};
use rules::CloudEvent;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::request::FlowDefinition;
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

#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(super) struct FlowSummary {
    name: String,
    /// A flow that is deleted and created again has a new id.
    id: String,
    revision: i64,
    paused: bool,
    created_ms: i64,
    modified_ms: i64,
}

#[derive(Serialize, JsonSchema)]
pub(super) struct Flow {
    #[serde(flatten)]
    summary: FlowSummary,
    #[serde(skip_serializing_if = "Option::is_none")]
    status: Option<FlowStatus>,
    #[schemars(with = "FlowDefinition")]
    definition: Raw,
}

/// The state of a flow in the whole cluster. A flow that this proxy cannot compile has no figures.
#[derive(Serialize, JsonSchema)]
pub(crate) struct FlowStatus {
    state: State,
    /// The distinct reasons for which tasks wait.
    waiting: Vec<String>,
    #[serde(flatten)]
    figures: Option<Figures>,
    /// Lists omit the tasks.
    #[serde(skip_serializing_if = "Option::is_none")]
    tasks: Option<Vec<TaskStatus>>,
}

#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
struct Figures {
    /// The age of the oldest message that a task has not processed.
    lag_seconds: f64,
    /// The number of source messages that are not processed, including those that the source's filter will skip.
    lag_messages: i64,
    state_bytes: u64,
    /// False if a broker lacks the conditional group append. The flow then runs at least once.
    exactly_once: bool,
    /// What an outside source promises about repeated and lost events.
    #[serde(skip_serializing_if = "Option::is_none")]
    source_promise: Option<&'static str>,
    /// The names of the outside targets that get each event exactly once.
    exact_targets: Vec<String>,
    #[serde(flatten)]
    counts: Counts,
    steps: Vec<StepCounts>,
    targets: Vec<TargetCounts>,
    /// The dead letters that have not been redriven. It is absent if the flow never had one, and null if it is unknown.
    #[serde(skip_serializing_if = "Option::is_none")]
    dead_letters: Option<Option<u64>>,
}

#[derive(Serialize, JsonSchema)]
pub(super) struct FlowList {
    flows: Vec<Flow>,
}

#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(super) struct FlowDeadLetterList {
    total: u64,
    dead_letters: Vec<FlowDeadLetter>,
}

#[derive(Serialize, JsonSchema)]
struct FlowDeadLetter {
    #[serde(flatten)]
    letter: DeadLetter,
    event: CloudEvent,
}

#[derive(Serialize, JsonSchema)]
pub(super) struct FlowKeyList {
    keys: Vec<FlowKey>,
}

/// A key of a stateful step.
#[derive(Serialize, JsonSchema)]
struct FlowKey {
    step: usize,
    state: Raw,
}

impl FlowSummary {
    pub(super) fn new(name: &str, record: &Record) -> Self {
        let Record { revision, paused, created_ms, modified_ms, .. } = *record;
        let (name, id) = (name.to_owned(), record.identity.id.clone());
        Self { name, id, revision, paused, created_ms, modified_ms }
    }
}

pub(crate) async fn status(flows: &Flows, entry: &Entry, with_tasks: bool) -> FlowStatus {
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
                source_promise: status.source_promise,
                exact_targets: status.exact_targets,
                counts: status.counts,
                steps: status.steps,
                targets: status.targets,
                dead_letters,
            };
            (status.state, status.waiting, Some(figures), status.tasks)
        }
        Err(reason) => {
            let state = if entry.record.paused { State::Paused } else { State::Waiting };
            (state, vec![reason.clone()], None, Vec::new())
        }
    };
    waiting.extend(entry.record.pause_reason.clone());
    FlowStatus { state, waiting, figures, tasks: with_tasks.then_some(tasks) }
}

fn shown(name: &str, entry: &Entry, status: Option<FlowStatus>) -> Flow {
    let definition = Raw(entry.record.definition.clone());
    Flow { summary: FlowSummary::new(name, &entry.record), status, definition }
}

async fn listed(flows: &Flows, name: &str, entry: &Entry, with_status: bool) -> Flow {
    shown(name, entry, if with_status { Some(status(flows, entry, false).await) } else { None })
}

pub(super) async fn list(flows: Arc<Flows>, call: Call<ListQuery>) -> Answer<FlowList> {
    let with_status = call.query.status.unwrap_or(true);
    let entries = flows.catalog.entries();
    let visible = entries.iter().filter(|(name, _)| call.caller.may(Kind::Flow, name, LIST));
    let reads: Vec<_> =
        visible.map(|(name, entry)| listed(&flows, name, entry, with_status)).collect();
    Ok(Json(FlowList { flows: stream::iter(reads).buffered(STATUSES_IN_FLIGHT).collect().await }))
}

pub(super) async fn show(flows: Arc<Flows>, call: Call) -> Answer<Flow> {
    let entry = flows.catalog.entry(call.param("flow"))?;
    Ok(Json(shown(call.param("flow"), &entry, Some(status(&flows, &entry, true).await))))
}

pub(super) async fn dead_letters(
    flows: Arc<Flows>,
    call: Call<LimitQuery>,
) -> Answer<FlowDeadLetterList> {
    let entry = flows.catalog.entry(call.param("flow"))?;
    let limit = call.query.limit.unwrap_or(LIMIT_DEFAULT);
    let (letters, total) =
        flows.runner.dead_letters(entry.flow()?, limit).await.map_err(refusal)?;
    let one = |letter: DeadLetter| FlowDeadLetter { event: (&letter.event).into(), letter };
    Ok(Json(FlowDeadLetterList { total, dead_letters: letters.into_iter().map(one).collect() }))
}

pub(super) async fn state(flows: Arc<Flows>, call: Call<StateQuery>) -> Answer<FlowKeyList> {
    let entry = flows.catalog.entry(call.param("flow"))?;
    let limit = call.query.limit.limit.unwrap_or(LIMIT_DEFAULT);
    let keys =
        flows.runner.state_keys(entry.flow()?, &call.query.prefix, limit).await.map_err(refusal)?;
    let keys = keys.into_iter().map(|(step, state)| FlowKey { step, state: Raw(state) });
    Ok(Json(FlowKeyList { keys: keys.collect() }))
}
