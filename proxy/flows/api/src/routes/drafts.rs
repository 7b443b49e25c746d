//! The handlers that try a draft or a saved flow without writing anything.

use std::sync::Arc;

use api::{Call, Error, Json, Result};
use connector::RequestPreview;
use events::event::Event;
use events::review::Sample as Attributes;
use events::rule::Connection;
use flow::api::{DeadLetterPreview, FlowChecks, FlowPreview, StepPreview, TargetPreview};
use flow::{Dead, Evaluation, Plan};
use flow_runner::Identity;
use remoting::clock;
use remoting::http::Request;
use rules::{CloudEvent, sample_event};
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::value::RawValue;

use super::reports::Answer;
use super::request;
use crate::problem::refusal;
use crate::service::Flows;

const EVENTS_DEFAULT: usize = 10;
/// Limit (Flow tests): Events in the preview of a flow.
const EVENTS_MAX: usize = 1000;
/// The number of events of each target for which a preview builds the request.
const REQUESTS_MAX: usize = 100;
/// The number of newest events among which a preview looks for those before `untilMs`.
const SEARCHED_MAX: usize = 100_000;

type Preview = FlowPreview<CloudEvent, RequestPreview>;

#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(super) struct PreviewQuery {
    /// The number of source messages; the default is 10.
    #[schemars(range(min = 1, max = EVENTS_MAX))]
    limit: Option<usize>,
    /// Use the newest messages that were stored before this time. If none of the newest 1000 messages of any queue is
    /// that old, the parameter is ignored.
    until_ms: Option<i64>,
}

#[derive(Deserialize)]
struct Sample {
    sample: Option<Vec<Box<RawValue>>>,
}

/// The plan of the draft in the body, or of the saved flow if the body has none.
async fn plan(flows: &Flows, request: &Request) -> Result<Plan> {
    match request::draft(request)? {
        Some(draft) => {
            let draft = flows.control.with_stored_secrets(&draft)?;
            Ok(flows.control.compile_draft(&draft).await?.1)
        }
        None => Ok(flows.catalog.entry(request.param("flow"))?.flow()?.plan.clone()),
    }
}

/// The identity of the saved flow, if `plan` would continue from its positions.
fn identity(flows: &Flows, plan: &Plan) -> Option<Identity> {
    let entry = flows.catalog.entry(plan.name()).ok()?;
    let is_same = flows.control.changed_source_field(&entry.record, plan).is_none();
    is_same.then(|| entry.record.identity.clone())
}

pub(super) async fn check(flows: Arc<Flows>, call: Call) -> Answer<FlowChecks> {
    let plan = plan(&flows, &call.request).await?;
    let drafts = request::connections(&call.request)?;
    let identity = identity(&flows, &plan);
    let log = async {
        let saved = flows.catalog.entry(plan.name()).ok().filter(|_| identity.is_some())?;
        flows.runner.source_log(saved.flow().ok()?).await?.warning
    };
    let (mut checks, warning) =
        tokio::join!(flows.runner.check(&plan, identity.as_ref(), &drafts), log);
    checks.extend(warning.map(|it| flow::api::Check {
        subject: "source log".to_owned(),
        ok: true,
        detail: format!("the flow {it}"),
        warning: true,
        fix: Some("let the flow catch up, or delete it".to_owned()),
    }));
    Ok(Json(FlowChecks { ok: checks.iter().all(|check| check.ok), checks }))
}

pub(super) async fn preview(flows: Arc<Flows>, call: Call<PreviewQuery>) -> Answer<Preview> {
    let plan = plan(&flows, &call.request).await?;
    // A `call` step sends real requests.
    if !plan.calls().is_empty() {
        call.caller.require_writable()?;
    }
    evaluate(flows, plan, call).await
}

async fn evaluate(flows: Arc<Flows>, plan: Plan, call: Call<PreviewQuery>) -> Answer<Preview> {
    let inputs = match given_sample(&call.request.body)? {
        Some(mut inputs) => {
            inputs.iter_mut().for_each(|(event, _)| flows.runner.decode_sample(&plan, event));
            inputs
        }
        None => {
            let drafts = request::connections(&call.request)?;
            stored_sample(&flows, &plan, &drafts, &call.query).await?
        }
    };
    let until_ms = inputs.last().map_or_else(clock::now_ms, |(_, at_ms)| at_ms + 1);
    let (source, stored_ms) =
        inputs.iter().map(|(event, at_ms)| (CloudEvent::from(&*event.decoded()), *at_ms)).unzip();
    let attributes = Attributes::from_iter(inputs.iter().map(|(event, _)| event));
    let warnings = [plan.warnings(), &plan.review().missing_attributes(&attributes)].concat();

    let Evaluation { steps, targets: outputs, dead, truncated } =
        flows.runner.evaluate(&plan, inputs).await.map_err(refusal)?;
    let shown =
        |events: &[Event]| events.iter().map(|it| CloudEvent::from(&*it.decoded())).collect();
    let steps = steps.iter().zip(1..);
    let steps = steps.map(|(it, step)| StepPreview {
        step,
        kind: it.kind.into(),
        events: shown(&it.events),
    });
    let mut targets = Vec::new();
    for (index, (target, events)) in plan.targets().iter().zip(&outputs).enumerate() {
        let requests = flows
            .runner
            .requests(&plan, index, &events[..events.len().min(REQUESTS_MAX)])
            .map_err(refusal)?;
        targets.push(TargetPreview {
            name: target.target.name.clone(),
            events: shown(events),
            requests,
        });
    }
    let dead = dead.into_iter().map(|Dead { event, step, kind, line, reason, .. }| {
        DeadLetterPreview { step, kind: kind.into(), line, reason, event: (&event).into() }
    });
    let name = plan.name().to_owned();
    let steps = steps.collect();
    let dead_letters = dead.collect();
    Ok(Json(FlowPreview {
        name,
        truncated,
        source,
        stored_ms,
        until_ms,
        steps,
        targets,
        dead_letters,
        warnings,
    }))
}

/// The newest events of the source before `untilMs`, oldest first.
async fn stored_sample(
    flows: &Flows,
    plan: &Plan,
    drafts: &[Connection],
    query: &PreviewQuery,
) -> Result<Vec<(Event, i64)>> {
    let limit = query.limit.unwrap_or(EVENTS_DEFAULT);
    let is_early =
        |(_, at_ms): &(Event, i64)| query.until_ms.is_none_or(|until_ms| *at_ms < until_ms);
    let newest = flows
        .runner
        .sample(plan, identity(flows, plan).as_ref(), drafts, limit)
        .await
        .map_err(refusal)?;
    if plan.source().outside.is_some() || newest.iter().all(is_early) {
        return Ok(newest);
    }
    let mut early = flows.runner.sample(plan, None, drafts, SEARCHED_MAX).await.map_err(refusal)?;
    early.retain(is_early);
    Ok(if early.is_empty() { newest } else { early.split_off(early.len().saturating_sub(limit)) })
}

/// The sample events in the body, with the current time as their store time.
fn given_sample(body: &[u8]) -> Result<Option<Vec<(Event, i64)>>> {
    if body.is_empty() {
        return Ok(None);
    }
    let Sample { sample } = serde_json::from_slice(body)
        .map_err(|error| Error::invalid(format!("`sample` is invalid: {error}")))?;
    let Some(sample) = sample else { return Ok(None) };
    if sample.len() > EVENTS_MAX {
        return Err(Error::invalid(format!("`sample` may have at most {EVENTS_MAX} events")));
    }
    let at_ms = clock::now_ms();
    let events = sample.iter().enumerate().map(|(at, json)| {
        let event = sample_event(json.get());
        Ok((event.map_err(|error| Error::invalid(format!("sample[{at}]: {error}")))?, at_ms))
    });
    events.collect::<Result<_, _>>().map(Some)
}
