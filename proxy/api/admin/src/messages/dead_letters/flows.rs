//! The dead letters of flows.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use admin::locate::{PATIENCE, Position};
use api::{Call, Caller, Error, Json, Kind, Lines, Result, SUBSCRIBE, VIEW};
use api_types::dead_letters::{ConsumerKind, ConsumerName, DeadLetterSource, SettledEvents};
use flow_api::{DeadLetter, Flows, RedriveQuery, Settlement};
use futures_util::future::join_all;
use futures_util::stream;
use protocol::offsets::Offsets;
use remoting::blocking::spawn_blocking;

use super::item::{self, Sources};
use super::selection::{EventSelection, export_limit, query_of};
use crate::messages::state::State;
use crate::messages::types::dead_letters::{
    DeadLetterItem, DeadLetterPage, DeadLetterQuery, DeadLetterSelection,
};
use crate::messages::view::{self, PREVIEW_BYTES};

/// The number of a flow's oldest dead letters from which its reasons are counted.
const SAMPLE: usize = 200;
/// Limit (Dead letters): Listed dead letters of a flow. The oldest are listed.
const LISTED_MAX: usize = 10_000;

/// The dead letters that a query selects.
struct Selection {
    letters: Vec<DeadLetter>,
    /// The number of matches.
    total: i64,
    /// The number of letters examined, if the search stopped early.
    searched: Option<usize>,
}

/// Returns the oldest `count` dead letters of a flow, and the number of all of them.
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
    let Some(flows) = state.and_then(|state| state.flows.as_deref()) else {
        return (sources, warnings);
    };

    let mut names: Vec<String> = flows.names().into_iter().map(|(name, _)| name).collect();
    names.retain(|name| caller.may(Kind::Flow, name, VIEW));
    let answers = join_all(names.iter().map(|name| oldest(flows, name, SAMPLE))).await;

    for (found, name) in answers.into_iter().zip(names) {
        let Ok((letters, total @ 1..)) = found.map_err(|error| warnings.push(error.message)) else {
            continue;
        };

        let mut reasons = BTreeMap::new();
        if caller.may(Kind::Flow, &name, SUBSCRIBE) {
            for letter in &letters {
                *reasons.entry(letter.failure.reason.clone()).or_default() += 1;
            }
        }

        let is_complete = letters.len() as u64 == total;
        sources.push(DeadLetterSource {
            consumer: ConsumerName::new(ConsumerKind::Flow, name),
            count: total.cast_signed(),
            oldest_ms: letters.first().map(|letter| letter.stored_ms),
            newest_ms: letters.last().filter(|_| is_complete).map(|letter| letter.stored_ms),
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
    let after = query.after.as_deref().filter(|cursor| !cursor.is_empty()).unwrap_or("0");
    let skipped =
        after.parse().ok().filter(|count| *count < LISTED_MAX).ok_or_else(item::invalid_cursor)?;
    let end = LISTED_MAX.min(skipped + view::limit(query.limit)?);

    let Selection { letters, total, searched } =
        selected(&state, call.param("flow"), query, end + 1).await?;
    let next = (letters.len() > end && end < LISTED_MAX).then(|| end.to_string());
    let items =
        letters.into_iter().take(end).skip(skipped).map(|letter| of_letter(letter, PREVIEW_BYTES));
    Ok(Json(DeadLetterPage { total, searched, next, items: items.collect(), missing: Vec::new() }))
}

pub(crate) async fn export(
    state: Arc<State>,
    call: Call<DeadLetterQuery>,
) -> Result<Lines<DeadLetterItem>> {
    let limit = export_limit(&call.query)?;
    let slot = state.transfers.take().await?;
    let Selection { letters, total, searched } =
        selected(&state, call.param("flow"), &call.query, LISTED_MAX).await?;

    let count = letters.len();
    let cut = (count < limit && (count as i64) < total).then(|| {
        Err(Error::unavailable(format!(
            "only the oldest {count} of {total} dead letters can be read"
        )))
    });
    let cut = searched
        .filter(|_| count < limit)
        .map(|searched| Err(item::partly_searched(searched)))
        .or(cut);

    let items = letters.into_iter().take(limit).map(move |letter| {
        let _held = &slot;
        Ok(of_letter(letter, usize::MAX))
    });
    let file_name = format!("{}-dead-letters.jsonl", call.param("flow"));
    Ok(Lines::new(stream::iter(items.chain(cut))).saved_as(file_name))
}

pub(crate) async fn redrive(
    state: Arc<State>,
    call: Call<RedriveQuery, DeadLetterSelection>,
) -> Result<Json<SettledEvents>> {
    let to_target = call.query.to_target.clone();
    settle(&state, &call, Settlement { to_target, ..Settlement::default() }).await
}

pub(crate) async fn purge(
    state: Arc<State>,
    call: Call<(), DeadLetterSelection>,
) -> Result<Json<SettledEvents>> {
    settle(&state, &call, Settlement { purges: true, ..Settlement::default() }).await
}

/// Completes `request` with the selection of the call.
async fn settle<Q: Sync>(
    state: &State,
    call: &Call<Q, DeadLetterSelection>,
    request: Settlement,
) -> Result<Json<SettledEvents>> {
    let flows = state.flows.as_deref().ok_or_else(item::bridge_is_off)?;
    flows.catch_up().await;
    let name = call.param("flow");
    let query = query_of(&call.body)?;

    let mut only = None;
    let mut searched = None;
    if !EventSelection::new(&query)?.is_all() {
        // The count would reveal the contents.
        if query.q.is_some() {
            call.caller.require(Kind::Flow, name, SUBSCRIBE)?;
        }

        let selection = selected(state, name, &query, LISTED_MAX).await?;
        let letters = selection.letters;
        searched = selection.searched;
        let offsets = only.insert(BTreeMap::<String, Offsets>::new());
        for Position { broker, offset, .. } in letters.iter().map(|letter| position(&letter.id)) {
            offsets.entry(broker.to_owned()).or_default().insert(offset..offset + 1);
        }
    }

    if api::version::is_needed() {
        let planned = Box::pin(selected(state, name, &query, LISTED_MAX)).await?;
        let ids = BTreeSet::from_iter(planned.letters.iter().map(|letter| &letter.id));
        api::version::check_action("flow", name, (planned.total, ids))?;
    }

    let done = flows.settle(name, Settlement { only, dry_run: call.dry_run, ..request }).await?;
    Ok(Json(SettledEvents {
        count: done.redriven,
        kept: 0,
        warnings: done.warnings,
        failed: done.failed,
        late: done.late,
        losses: done.losses,
        searched,
    }))
}

/// Finds at least the first `count` selected dead letters, as far as they can be listed.
async fn selected(
    state: &State,
    name: &str,
    query: &DeadLetterQuery,
    count: usize,
) -> Result<Selection> {
    let flows = state.flows.as_deref().ok_or_else(item::bridge_is_off)?;
    flows.catch_up().await;
    let selection = EventSelection::new(query)?;
    if selection.is_all() {
        let (letters, total) = oldest(flows, name, count).await?;
        return Ok(Selection { letters, total: total.cast_signed(), searched: None });
    }

    let (mut letters, pending) = oldest(flows, name, LISTED_MAX).await?;
    let is_partial = (letters.len() as u64) < pending && query.id.is_empty();
    let searched = is_partial.then_some(letters.len());

    let select = move || {
        letters.retain(|DeadLetter { id, stored_ms, failure, event }| {
            selection.includes(*stored_ms, topic_of(failure.position.as_deref()))
                && selection.has_position(|| position(id).to_string())
                && selection.matches(event, &failure.reason)
        });
        let total = letters.len() as i64;
        Selection { letters, total, searched }
    };
    spawn_blocking(select).await.map_err(|error| Error::unavailable(error.to_string()))
}

/// The id of a dead letter is `BROKER/OFFSET`.
fn position(id: &str) -> Position<'_> {
    let (broker, offset) = id.rsplit_once('/').unwrap_or_default();
    Position { broker, queue: 0, offset: offset.parse().unwrap_or(-1) }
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
    let stage = match (failure.step, failure.target.or(failure.topic)) {
        (Some(step), _) => format!("{step} ({})", failure.kind),
        (None, Some(target)) => target,
        (None, None) => failure.kind,
    };
    DeadLetterItem {
        topic,
        reason: Some(failure.reason),
        stage: Some(stage),
        cause: Some(failure.cause),
        origin: failure.position,
        line: failure.line,
        ..item::of_event(position(&id).to_string(), stored_ms, &event, bytes_max)
    }
}
