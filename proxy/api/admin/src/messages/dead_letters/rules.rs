//! The dead letters of the targets of one event rule, or of all rules of a bus.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::sync::Arc;

use admin::locate::{PATIENCE, Position};
use api::{Call, Caller, Error, Json, Kind, Lines, READ, Result, VIEW};
use api_types::dead_letters::{ConsumerKind, ConsumerName, DeadLetterSource, SettledEvents};
use futures_util::future::join_all;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use protocol::offsets::Offsets;
use rules::{DeadLetterIndex, Queue, Redirection, RuleDeadLetter, Settlement, TargetDeadLetters};

use super::item::{self, Sources};
use super::selection::{EventSelection, export_limit, limited, query_of};
use crate::messages::state::State;
use crate::messages::types::dead_letters::{
    DeadLetterItem, DeadLetterPage, DeadLetterQuery, DeadLetterSelection, RuleDeadLetterQuery,
    RuleRedriveQuery, TargetQuery,
};
use crate::messages::view::{self, PREVIEW_BYTES};

/// The time at which an event became a dead letter, its queue and its offset.
type Place = (i64, Arc<Queue>, i64);

async fn of_bus(
    index: &DeadLetterIndex,
    bus: &str,
) -> Result<(Vec<TargetDeadLetters>, bool), String> {
    let found = tokio::time::timeout(PATIENCE, Box::pin(index.of_bus(bus))).await;
    let found = found.map_err(|_| "the brokers did not answer in time".to_owned());
    let found = found.and_then(|it| it.map_err(|error| error.to_string()));
    found.map_err(|reason| format!("cannot read the dead letters of the bus `{bus}`: {reason}"))
}

pub(super) async fn sources(state: Option<&State>, caller: &Caller) -> Sources {
    let (mut sources, mut warnings) = Sources::default();
    let Some((definitions, (_, index))) =
        state.and_then(|it| it.definitions().zip(it.bridge.as_ref()))
    else {
        return (sources, warnings);
    };
    let mut buses = Vec::from_iter(definitions.buses().into_iter().map(|bus| bus.name));
    buses.retain(|bus| caller.may(Kind::Bus, bus, VIEW));
    for (found, bus) in
        join_all(buses.iter().map(|bus| of_bus(index, bus))).await.into_iter().zip(&buses)
    {
        let Ok((targets, is_complete)) = found.map_err(|reason| warnings.push(reason)) else {
            continue;
        };
        if !is_complete {
            warnings.push(format!(
                "the bus `{bus}` has more dead letters than have been counted so far"
            ));
        }
        for TargetDeadLetters { rule, target, reasons, letters } in targets {
            let name = ConsumerName::new(ConsumerKind::Rule, rule);
            let times = || letters.iter().map(|(died_ms, ..)| *died_ms);
            sources.push(DeadLetterSource {
                consumer: ConsumerName { bus: Some(bus.clone()), target: Some(target), ..name },
                count: letters.len() as i64,
                oldest_ms: times().min(),
                newest_ms: times().max(),
                // A reason can quote the event.
                reasons: if caller.may(Kind::Bus, bus, READ) {
                    item::most_frequent(reasons)
                } else {
                    Vec::new()
                },
            });
        }
    }
    (sources, warnings)
}

pub(crate) async fn list(
    state: Arc<State>,
    call: Call<RuleDeadLetterQuery>,
) -> Result<Json<DeadLetterPage>> {
    let RuleDeadLetterQuery { selection: query, newest } = &call.query;
    let limit = view::limit(query.limit)?;
    let (topic, mut letters, searched) = selected(&state, &call, query).await?;
    let total = letters.len() as i64;
    if *newest {
        letters.reverse();
    }

    let later = if *newest { Ordering::Less } else { Ordering::Greater };
    if let Some(after) = query.after.as_deref().filter(|it| !it.is_empty()) {
        let (after_ms, at) = after.split_once(',').ok_or_else(item::invalid_cursor)?;
        let after = after_ms.parse::<i64>().ok().zip(Position::parse(at));
        let (after_ms, at) = after.ok_or_else(item::invalid_cursor)?;
        let after = (after_ms, at.broker, at.queue, at.offset);
        letters.retain(|(died_ms, queue, offset)| {
            (*died_ms, &*queue.broker, queue.id, *offset).cmp(&after) == later
        });
    }
    let mut items = Vec::new();
    let mut next = None;
    for place in letters.iter().take(limit) {
        next = (letters.len() > limit).then(|| format!("{},{}", place.0, position(place)));
        items.extend(
            read(&state, place).await?.map(|it| of_letter(&topic, place, it, PREVIEW_BYTES)),
        );
    }
    Ok(Json(DeadLetterPage { items, next, total, searched, missing: Vec::new() }))
}

pub(crate) async fn export(
    state: Arc<State>,
    call: Call<DeadLetterQuery>,
) -> Result<Lines<DeadLetterItem>> {
    let limit = export_limit(&call.query)?;
    let slot = state.transfers.take().await?;
    let (topic, letters, searched) = selected(&state, &call, &call.query).await?;
    let cut = searched.filter(|_| letters.len() < limit).map(|it| Err(item::partly_searched(it)));
    let owner = rule(&call).unwrap_or_else(|| call.param("bus"));
    let file_name = format!("{owner}-dead-letters.jsonl");
    let shared = Arc::new((state, topic, slot));
    let items = stream::iter(letters).take(limit).map(Ok).try_filter_map(move |place: Place| {
        let shared = shared.clone();
        async move {
            let letter = read(&shared.0, &place).await?;
            Ok::<_, Error>(letter.map(|it| of_letter(&shared.1, &place, it, usize::MAX)))
        }
    });
    Ok(Lines::new(items.chain(stream::iter(cut))).saved_as(file_name))
}

pub(crate) async fn redrive(
    state: Arc<State>,
    call: Call<RuleRedriveQuery, DeadLetterSelection>,
) -> Result<Json<SettledEvents>> {
    let RuleRedriveQuery { from, to } = &call.query;
    to.authorize(&call.caller, call.param("bus"))?;
    settle(&state, &call, from, Some(to.clone())).await
}

pub(crate) async fn purge(
    state: Arc<State>,
    call: Call<TargetQuery, DeadLetterSelection>,
) -> Result<Json<SettledEvents>> {
    settle(&state, &call, &call.query, None).await
}

/// Without a redirection, the dead letters are purged.
async fn settle<Q: Sync>(
    state: &State,
    call: &Call<Q, DeadLetterSelection>,
    from: &TargetQuery,
    to: Option<Redirection>,
) -> Result<Json<SettledEvents>> {
    let (_, index) = state.bridge.as_ref().ok_or_else(item::bridge_is_off)?;
    let bus = call.param("bus");
    let rule = rule(call);
    let target = from.target.as_deref();
    let query = DeadLetterQuery { target: from.target.clone(), ..query_of(&call.body)? };
    let mut only = None;
    let mut searched = None;
    if !EventSelection::new(&query)?.is_all() {
        // The count would reveal the contents.
        if query.q.is_some() {
            call.caller.require(Kind::Bus, bus, READ)?;
        }
        let letters;
        (_, letters, searched) = selected(state, call, &query).await?;
        let offsets = only.insert(BTreeMap::<Queue, Offsets>::new());
        for (_, queue, offset) in letters {
            offsets.entry(Queue::clone(&queue)).or_default().insert(offset..offset + 1);
        }
    }

    let purges = to.is_none();
    let to = to.unwrap_or_default();
    let mut request = Settlement { rule, target, only, to, purges, dry_run: true };
    if api::version::is_needed() {
        let planned = Box::pin(index.settle(bus, &request)).await?;
        let (_, letters, _) = Box::pin(selected(state, call, &query)).await?;
        let places = Vec::from_iter(letters.iter().map(position));
        api::version::check_action("bus", bus, (planned.count, places))?;
    }
    request.dry_run = call.dry_run;
    let settled = index.settle(bus, &request).await?;
    Ok(Json(SettledEvents {
        count: settled.count as u64,
        kept: settled.kept() as u64,
        warnings: settled.warnings(),
        searched,
        ..SettledEvents::default()
    }))
}

/// The topic of the bus, the selected dead letters from the oldest to the newest, and the number of the searched ones
/// unless these are all.
async fn selected<Q: Sync, B: Sync>(
    state: &State,
    call: &Call<Q, B>,
    query: &DeadLetterQuery,
) -> Result<(String, Vec<Place>, Option<usize>)> {
    let (_, index) = state.bridge.as_ref().ok_or_else(item::bridge_is_off)?;
    let definitions = state.definitions().ok_or_else(item::bridge_is_off)?;
    definitions.catch_up().await;
    let bus = call.param("bus");
    let selection = EventSelection::new(query)?;
    let topic = definitions.bus_topic(bus).ok_or_else(|| Error::no_such("bus", bus))?;
    let (mut targets, is_complete) = of_bus(index, bus).await.map_err(Error::unavailable)?;
    targets.retain(|it| {
        rule(call).is_none_or(|name| name == it.rule)
            && query.target.as_ref().is_none_or(|name| *name == it.target)
    });
    let mut letters: Vec<Place> = targets.into_iter().flat_map(|it| it.letters).collect();
    let searched = (!is_complete && query.id.is_empty()).then_some(letters.len());
    letters.retain(|it| {
        selection.includes(it.0, Some(&topic)) && selection.has_position(|| position(it))
    });
    letters.sort_unstable();
    if !selection.has_terms() {
        return Ok((topic, letters, searched));
    }
    let search = async {
        let mut matching = Vec::new();
        for place in letters {
            let letter = read(state, &place).await?;
            matching.extend(
                letter.filter(|it| selection.matches(&it.event, &it.reason)).map(|_| place),
            );
        }
        Ok(matching)
    };
    Ok((topic, limited(state, true, search).await?, searched))
}

/// The rule in the path. The routes of a bus have none.
fn rule<Q, B>(call: &Call<Q, B>) -> Option<&str> {
    Some(call.param("rule")).filter(|name| !name.is_empty())
}

/// `None` if the dead letter has expired.
async fn read(state: &State, (_, queue, offset): &Place) -> Result<Option<RuleDeadLetter>> {
    let (_, index) = state.bridge.as_ref().ok_or_else(item::bridge_is_off)?;
    Box::pin(index.read(queue, *offset)).await.map_err(|it| Error::unavailable(it.to_string()))
}

fn position((_, queue, offset): &Place) -> String {
    Position { broker: &queue.broker, queue: queue.id, offset: *offset }.to_string()
}

fn of_letter(
    topic: &str,
    place: &Place,
    letter: RuleDeadLetter,
    bytes_max: usize,
) -> DeadLetterItem {
    DeadLetterItem {
        topic: Some(topic.to_owned()),
        attempts: Some(letter.attempts.into()),
        reason: Some(letter.reason),
        stage: Some(letter.target),
        cause: letter.cause,
        rule: Some(letter.rule),
        delivery: Some(letter.delivery),
        status: letter.status,
        ..item::of_event(position(place), place.0, &letter.event, bytes_max)
    }
}
