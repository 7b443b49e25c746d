//! The handlers that change mirrors.

use std::collections::BTreeSet;
use std::sync::Arc;

use admin::text::counted;
use api::{Call, Deleted, Error, Json, Result};
use mirror::api::{Mirror, MirrorLosses};
use mirror::definition::Definition;
use mirror::report::{Action, Phase, Problem, ProblemKind, SwitchReport};
use mirror_runner::Switch;
use remoting::clock;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tracing::warn;

use super::reports::{with_status, without_status};
use crate::parse;
use crate::record::{Record, refusal};
use crate::save::{Options, Outcome, save};
use crate::service::Mirrors;

const TIMEOUT_SECONDS_DEFAULT: u32 = 300;
/// Limit (Mirror switches): Timeout of `mirror promote`. The minimum is one second.
const TIMEOUT_SECONDS_MAX: u32 = 86_400;
/// The number of followers that the plan of a deletion names.
const FOLLOWERS_MAX: usize = 20;

#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(super) struct SaveQuery {
    /// Pause or resume the mirror, unless a switch has begun. By default, an existing mirror stays as it is.
    paused: Option<bool>,
    /// Refuse the request if the mirror exists.
    #[serde(default)]
    create_only: bool,
}

#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(super) struct PromoteQuery {
    /// How long the promotion waits until nothing lags; the default is 300. After that, the mirror continues to run.
    #[schemars(range(min = 1, max = 86400))]
    timeout_seconds: Option<u32>,
    /// Wait only for the present lag, not for producers, consumers and open transactions at the source.
    #[serde(default)]
    force: bool,
}

#[derive(Deserialize, JsonSchema)]
pub(super) struct GapQuery {
    /// The topic without a namespace. The default is every stopped topic.
    topic: Option<String>,
}

#[derive(JsonSchema)]
#[expect(dead_code, reason = "the type only describes a body")]
pub(super) struct MirrorManifest {
    mirrors: Vec<Definition>,
}

#[derive(Serialize, JsonSchema)]
pub(super) struct MirrorChangeList {
    mirrors: Vec<Outcome>,
}

fn options(call: &Call<SaveQuery>) -> Options<'static> {
    let SaveQuery { paused, create_only } = call.query;
    Options { dry_run: call.dry_run, create_only, paused, new_connections: &[] }
}

pub(super) async fn save_one(
    mirrors: Arc<Mirrors>,
    call: Call<SaveQuery>,
) -> Result<Json<Outcome>> {
    let definitions = [parse::named(parse::json_of(&call.request.body)?, call.param("mirror"))?];
    let outcome = save(&mirrors.store, &mirrors.runner, &definitions, options(&call)).await?.pop();
    Ok(Json(outcome.expect("each definition has an outcome")))
}

pub(super) async fn save_all(
    mirrors: Arc<Mirrors>,
    call: Call<SaveQuery>,
) -> Result<Json<MirrorChangeList>> {
    let manifest = parse::json_of(&call.request.body)?;
    let values = manifest["mirrors"].as_array().ok_or_else(|| {
        Error::invalid("the request body must be a JSON object with the list `mirrors`")
    })?;
    let fields = manifest.as_object().into_iter().flatten();
    api::only_lists(fields.map(|(name, value)| (name.as_str(), value.is_array())))?;
    let definitions = values.iter().map(parse::definition).collect::<Result<Vec<_>>>()?;
    let mirrors = save(&mirrors.store, &mirrors.runner, &definitions, options(&call)).await?;
    Ok(Json(MirrorChangeList { mirrors }))
}

pub(super) async fn delete(mirrors: Arc<Mirrors>, call: Call) -> Result<Deleted<MirrorLosses>> {
    delete_named(mirrors, call.param("mirror"), call.dry_run).await
}

pub(crate) async fn delete_named(
    mirrors: Arc<Mirrors>,
    name: &str,
    dry_run: bool,
) -> Result<Deleted<MirrorLosses>> {
    let slot = mirrors.store.read(name)?;
    let record = slot.record.as_ref().ok_or_else(|| Error::no_such("mirror", name))?;
    if dry_run {
        let losses = losses(&mirrors, name, record).await;
        return Ok(Deleted::DryRun(MirrorLosses { losses, warnings: Vec::new() }));
    }
    if !mirrors.store.records.write(name, &slot, None).await? {
        return Err(mirrors.store.records.contended(name));
    }
    mirrors.refresh();
    let name = name.to_owned();
    let id = record.identity.id.clone();
    let mirror = record.mirror();
    // The task continues if the client disconnects.
    let cleanup = tokio::spawn(async move {
        let warnings = match mirror {
            Ok(mirror) => mirrors.runner.delete(&mirror).await,
            Err(error) => vec![format!(
                "the topics MIRROR_STATE_{id}_* and MIRROR_HELD_{id}* remain ({error}); delete them with `ferromq topic delete`"
            )],
        };
        for warning in &warnings {
            warn!(mirror = name, "the mirror is deleted, but {warning}");
        }
        warnings
    });
    let warnings = cleanup.await.unwrap_or_default();
    if warnings.is_empty() {
        return Ok(Deleted::Done);
    }
    Ok(Deleted::Partly(MirrorLosses { losses: Vec::new(), warnings }))
}

async fn losses(mirrors: &Mirrors, name: &str, record: &Record) -> Vec<String> {
    let again = "if a file still lists the mirror, applying it starts a new one, which copies the messages again";
    let mut losses = vec![format!("the checkpoints of the mirror `{name}` ({again})")];
    if record.phase.is_switching() {
        losses.push("the unfinished switch, which may not have set all offsets".to_owned());
    }
    if record.phase.has_ended() {
        losses.push("the report of its switch".to_owned());
        losses.push("the positions that `ferromq mirror restart` needs on the way back".to_owned());
    }
    if let Ok(mirror) = record.mirror() {
        let status = mirrors.runner.status(&mirror).await;
        losses.extend(status.followers.iter().take(FOLLOWERS_MAX).map(|it| {
            format!(
                "the positions and the state that a switch would give to the follower `{}`, which then skips {} copies \
                 that the source has not processed",
                it.name, it.unprocessed
            )
        }));
        let more = status.followers.len().saturating_sub(FOLLOWERS_MAX);
        losses.extend((more > 0).then(|| format!("those of {more} more followers")));
        let held = status.held.messages;
        losses.extend(
            (held > 0).then(|| format!("{} that it holds", counted(held, "delayed message"))),
        );
    }
    losses
}

pub(super) async fn pause(mirrors: Arc<Mirrors>, call: Call) -> Result<Json<Mirror>> {
    change(&mirrors, &call, |record| after(record, Action::Pause)).await
}

pub(super) async fn resume(mirrors: Arc<Mirrors>, call: Call) -> Result<Json<Mirror>> {
    change(&mirrors, &call, |record| match (record.phase, record.switch) {
        // Only the coordinator knows whether it has begun to stop the queues, so the promotion is made to time out.
        (Phase::Promoting, Some(switch)) => {
            Ok(Record { switch: Some(Switch { timeout_ms: 0, ..switch }), ..record })
        }
        _ => after(record, Action::Resume),
    })
    .await
}

pub(super) async fn promote(
    mirrors: Arc<Mirrors>,
    call: Call<PromoteQuery>,
) -> Result<Json<Mirror>> {
    let seconds = call.query.timeout_seconds.unwrap_or(TIMEOUT_SECONDS_DEFAULT);
    if !(1..=TIMEOUT_SECONDS_MAX).contains(&seconds) {
        let message = format!("the timeout must be between 1 and {TIMEOUT_SECONDS_MAX} seconds");
        return Err(Error::invalid_parameter("timeoutSeconds", message));
    }
    let timeout_ms = i64::from(seconds) * 1000;
    let force = call.query.force;
    let promoted = |record| switched(record, Action::Promote, timeout_ms, force);
    let Json(mut answer) = change(&mirrors, &call, promoted).await?;
    // Only a dry run has a status. A switch that has begun keeps its own report.
    if let Some(status) = &mut answer.status
        && matches!(status.phase, Phase::Running | Phase::Paused)
    {
        status.switch = Some(if status.is_lag_current {
            let mirror = mirrors.store.get(call.param("mirror"))?.mirror()?;
            mirrors.runner.preview_promotion(&mirror, force).await
        } else {
            let cause = status.problems.iter().find(|it| it.kind != ProblemKind::Warning);
            let blockers = vec![match cause {
                Some(cause) => format!("the lag is unknown: {}", cause.message),
                None => "the lag is unknown, because a request to a broker has failed".to_owned(),
            }];
            SwitchReport { blockers, ..SwitchReport::default() }
        });
    }
    Ok(Json(answer))
}

pub(super) async fn failover(mirrors: Arc<Mirrors>, call: Call) -> Result<Json<Mirror>> {
    let failed_over = |record| switched(record, Action::Failover, 0, false);
    let Json(mut answer) = change(&mirrors, &call, failed_over).await?;
    // Only a dry run has a status. A switch that has begun keeps its own report.
    if let Some(status) = &mut answer.status
        && matches!(status.phase, Phase::Running | Phase::Paused)
    {
        let mirror = mirrors.store.get(call.param("mirror"))?.mirror()?;
        status.switch = Some(mirrors.runner.preview_failover(&mirror).await);
    }
    Ok(Json(answer))
}

pub(super) async fn restart(mirrors: Arc<Mirrors>, call: Call) -> Result<Json<Mirror>> {
    let restarted = |record: Record| {
        record.mirror()?;
        let restarts = record.restarts + u32::from(record.phase.has_ended());
        after(Record { restarts, ..record }, Action::Restart)
    };
    let Json(mut answer) = change(&mirrors, &call, restarted).await?;
    // Only a dry run has a status. Another mirror may have replaced this one since the switch.
    if let Some(status) = &mut answer.status {
        let definition = mirrors.store.get(call.param("mirror"))?.mirror()?.definition;
        let active = mirrors.store.all().into_iter().filter(|(_, it)| !it.phase.has_ended());
        let active: Vec<_> =
            active.filter_map(|(_, it)| Some(it.mirror().ok()?.definition)).collect();
        let kind = ProblemKind::Warning;
        let since_ms = clock::now_ms();
        let warning = |message| Problem { kind, topic: None, message, since_ms };
        status.problems.extend(definition.warnings(&active).into_iter().map(warning));
    }
    Ok(Json(answer))
}

/// Applies a change to the record. A dry run validates it, and answers with the current status.
async fn change<Q>(
    mirrors: &Mirrors,
    call: &Call<Q>,
    change: impl Fn(Record) -> Result<Record>,
) -> Result<Json<Mirror>> {
    let name = call.param("mirror");
    if call.dry_run {
        let record = mirrors.store.get(name)?;
        change(record.clone())?;
        return Ok(Json(with_status(mirrors, name, record).await));
    }
    Ok(Json(without_status(name, mirrors.store.update(name, change).await?)))
}

fn after(record: Record, action: Action) -> Result<Record> {
    Ok(Record { phase: record.phase.after(action).map_err(Error::conflict)?, ..record })
}

/// Begins a switch. A repeated request continues the same switch, and gives a promotion the new timeout.
fn switched(record: Record, action: Action, timeout_ms: i64, force: bool) -> Result<Record> {
    record.mirror()?;
    let before = record.phase;
    let now_ms = clock::now_ms();
    let record = after(record, action)?;
    let switch = match record.switch {
        Some(Switch { requested_ms, .. })
            if (before, record.phase) == (Phase::Promoting, before) =>
        {
            Switch { requested_ms, timeout_ms: (now_ms - requested_ms).max(0) + timeout_ms, force }
        }
        Some(same) if before == record.phase => same,
        // The time identifies a switch, so it must increase even if the clocks of the proxies differ.
        last => {
            let requested_ms = last.map_or(now_ms, |last| now_ms.max(last.requested_ms + 1));
            Switch { requested_ms, timeout_ms, force }
        }
    };
    Ok(Record { switch: Some(switch), ..record })
}

pub(super) async fn skip_gap(mirrors: Arc<Mirrors>, call: Call<GapQuery>) -> Result<Json<Mirror>> {
    let name = call.param("mirror");
    let topic = call.query.topic.as_deref();
    let record = mirrors.store.get(name)?;
    let mirror = record.mirror()?;
    let (mut plan, missing) = tokio::join!(
        with_status(&mirrors, name, record.clone()),
        mirrors.runner.missing_brokers(&mirror, topic)
    );
    let problems = &mut plan.status.get_or_insert_default().problems;
    problems.extend(missing);
    let gaps = problems.iter().filter(|problem| problem.kind.stops());
    let gaps = gaps.filter(|gap| topic.is_none() || gap.topic.as_deref() == topic);
    let gaps = BTreeSet::from_iter(gaps.map(|gap| gap.message.clone()));
    api::version::check_effect(&gaps)?;
    if gaps.is_empty() {
        let place = topic.map(|topic| format!(" in the topic `{topic}`")).unwrap_or_default();
        return Err(Error::conflict(format!(
            "the mirror `{name}` has no gap and no refused message{place}"
        )));
    }
    if call.dry_run {
        return Ok(Json(plan));
    }
    mirrors.runner.skip_gap(&mirror, topic).await.map_err(refusal)?;
    Ok(Json(with_status(&mirrors, name, record).await))
}
