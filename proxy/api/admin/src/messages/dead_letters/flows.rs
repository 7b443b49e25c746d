//! The dead letters of flows.

use std::collections::BTreeMap;
use std::sync::Arc;

use admin::locate::PATIENCE;
use api::{Call, Caller, Error, Json, Kind, Lines, Result, SUBSCRIBE, VIEW};
use flow_api::{DeadLetter, Flows};
use futures_util::future::join_all;
use futures_util::stream;
use remoting::blocking::spawn_blocking;

use super::item::{self, Sources};
use super::selection::{EventSelection, export_limit};
use crate::messages::state::State;
use crate::messages::types::dead_letters::{
    DeadLetterItem, DeadLetterPage, DeadLetterQuery, DeadLetterSource,
};
use crate::messages::types::trace::{ConsumerKind, ConsumerName};
use crate::messages::view::{self, PREVIEW_BYTES};

/// The number of a flow's oldest dead letters from which its reasons are counted, and that can be listed.
const SAMPLE: usize = 200;
const LISTED_MAX: usize = 10_000;

async fn oldest(flows: &Flows, name: &str, count: usize) -> Result<(Vec<DeadLetter>, u64)> {
    let failed = |reason: String| {
        Error::unavailable(format!("cannot read the dead letters of the flow `{name}`: {reason}"))
    };
    let found = tokio::time::timeout(PATIENCE, Box::pin(flows.dead_letters(name, count))).await;
    let found = found.map_err(|_| failed("the brokers did not answer in time".to_owned()))?;
    found.ok_or_else(|| Error::no_such("flow", name))?.map_err(|error| failed(error.to_string()))
}

pub(super) async fn sources(state: Option<&State>, caller: &Caller) -> Sources {
    let (mut sources, mut warnings) = Sources::default();
    let Some(flows) = state.and_then(|it| it.flows.as_deref()) else { return (sources, warnings) };
    let mut names: Vec<String> = flows.names().into_iter().map(|(name, _)| name).collect();
    names.retain(|name| caller.may(Kind::Flow, name, VIEW));
    let answers = join_all(names.iter().map(|name| oldest(flows, name, SAMPLE))).await;
    for (found, name) in answers.into_iter().zip(names) {
        let Ok((letters, total @ 1..)) = found.map_err(|error| warnings.push(error.message)) else {
            continue;
        };
        let mut reasons = BTreeMap::new();
        if caller.may(Kind::Flow, &name, SUBSCRIBE) {
            letters
                .iter()
                .for_each(|it| *reasons.entry(it.failure.reason.clone()).or_default() += 1);
        }
        sources.push(DeadLetterSource {
            consumer: ConsumerName::new(ConsumerKind::Flow, name),
            count: total.cast_signed(),
            oldest_ms: letters.first().map(|it| it.stored_ms),
            newest_ms: letters
                .last()
                .filter(|_| letters.len() as u64 == total)
                .map(|it| it.stored_ms),
            reasons: item::most_frequent(reasons),
        });
    }
    (sources, warnings)
}

/// The cursor is the number of dead letters on the earlier pages.
pub(crate) async fn list(
    state: Arc<State>,
    call: Call<DeadLetterQuery>,
) -> Result<Json<DeadLetterPage>> {
    let query = &call.query;
    let after = query.after.as_deref().filter(|it| !it.is_empty()).unwrap_or("0");
    let skipped =
        after.parse().ok().filter(|it| *it < LISTED_MAX).ok_or_else(item::invalid_cursor)?;
    let end = LISTED_MAX.min(skipped + view::limit(query.limit)?);
    let (letters, total) = selected(&state, &call, end + 1).await?;
    let next = (letters.len() > end && end < LISTED_MAX).then(|| end.to_string());
    let items = letters.into_iter().take(end).skip(skipped).map(|it| of_letter(it, PREVIEW_BYTES));
    Ok(Json(DeadLetterPage { total, next, items: items.collect(), missing: Vec::new() }))
}

pub(crate) async fn export(
    state: Arc<State>,
    call: Call<DeadLetterQuery>,
) -> Result<Lines<DeadLetterItem>> {
    let (limit, slot) = (export_limit(&call.query)?, state.transfers.take().await?);
    let (letters, total) = selected(&state, &call, LISTED_MAX).await?;
    let count = letters.len();
    let cut = (count < limit && (count as i64) < total).then(|| {
        Err(Error::unavailable(format!(
            "only the oldest {count} of {total} dead letters can be read"
        )))
    });
    let items = letters.into_iter().take(limit).map(move |it| {
        let _held = &slot;
        Ok(of_letter(it, usize::MAX))
    });
    let file_name = format!("{}-dead-letters.jsonl", call.param("flow"));
    Ok(Lines::new(stream::iter(items.chain(cut))).saved_as(file_name))
}

/// At least the first `count` selected dead letters, as far as they can be listed, and the number of all of them.
async fn selected(
    state: &State,
    call: &Call<DeadLetterQuery>,
    count: usize,
) -> Result<(Vec<DeadLetter>, i64)> {
    let (flows, name) =
        (state.flows.as_deref().ok_or_else(item::bridge_is_off)?, call.param("flow"));
    let selection = EventSelection::new(&call.query)?;
    if selection.is_all() {
        return oldest(flows, name, count).await.map(|(all, total)| (all, total.cast_signed()));
    }
    let (mut letters, _) = oldest(flows, name, LISTED_MAX).await?;
    let select = move || {
        letters.retain(|DeadLetter { stored_ms, failure, event, .. }| {
            selection.includes(*stored_ms, topic_of(failure.position.as_deref()))
                && selection.matches(event, &failure.reason)
        });
        let total = letters.len() as i64;
        (letters, total)
    };
    spawn_blocking(select).await.map_err(|error| Error::unavailable(error.to_string()))
}

/// The topic in the position of a source message.
fn topic_of(position: Option<&str>) -> Option<&str> {
    Some(position?.split_once('/')?.0)
}

fn of_letter(
    DeadLetter { id, stored_ms, failure, event }: DeadLetter,
    bytes_max: usize,
) -> DeadLetterItem {
    let topic = topic_of(failure.position.as_deref()).map(str::to_owned);
    let position = id
        .rsplit_once('/')
        .map_or_else(|| id.clone(), |(broker, offset)| format!("{broker}:0:{offset}"));
    let stage = match (failure.step, failure.target.or(failure.topic)) {
        (Some(step), _) => format!("{step} ({})", failure.kind),
        (None, Some(target)) => target,
        (None, None) => failure.kind,
    };
    DeadLetterItem {
        topic,
        reason: Some(failure.reason),
        stage: Some(stage),
        ..item::of_event(position, stored_ms, &event, bytes_max)
    }
}
