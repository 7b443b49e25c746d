//! The dead letters of the targets of event rules.

use std::sync::Arc;

use admin::locate::{PATIENCE, Position};
use api::{Call, Caller, Error, Json, Kind, READ, Result};
use futures_util::future::join_all;
use rules::{DeadLetterIndex, TargetDeadLetters};

use super::item::{self, Sources};
use crate::messages::state::State;
use crate::messages::types::dead_letters::{
    DeadLetterItem, DeadLetterPage, DeadLetterQuery, DeadLetterSource,
};
use crate::messages::types::trace::{ConsumerKind, ConsumerName};
use crate::messages::view;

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
    let Some((bridge, index)) = state.and_then(|it| it.bridge.as_ref()) else {
        return (sources, warnings);
    };
    let mut buses = bridge.bus_names();
    buses.retain(|bus| caller.may(Kind::Bus, bus, READ));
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
                reasons: item::most_frequent(reasons),
            });
        }
    }
    (sources, warnings)
}

pub(crate) async fn list(
    state: Arc<State>,
    call: Call<DeadLetterQuery>,
) -> Result<Json<DeadLetterPage>> {
    let (bridge, index) = state.bridge.as_ref().ok_or_else(item::bridge_is_off)?;
    let (bus, query, limit) = (call.param("bus"), &call.query, view::limit(call.query.limit)?);
    let topic = bridge.bus_topic(bus).ok_or_else(|| Error::no_such("bus", bus))?;
    let (mut targets, _) = of_bus(index, bus).await.map_err(Error::unavailable)?;
    targets.retain(|it| {
        it.rule == call.param("rule") && query.target.as_ref().is_none_or(|name| *name == it.target)
    });
    let mut letters: Vec<_> = targets.into_iter().flat_map(|it| it.letters).collect();
    letters.retain(|(died_ms, ..)| item::is_in_period(query, *died_ms));
    let total = letters.len() as i64;
    if let Some(after) = query.after.as_deref().filter(|it| !it.is_empty()) {
        let (after_ms, at) = after.split_once(',').ok_or_else(item::invalid_cursor)?;
        let after = after_ms.parse::<i64>().ok().zip(Position::parse(at));
        let (after_ms, at) = after.ok_or_else(item::invalid_cursor)?;
        let after = (after_ms, at.broker, at.queue, at.offset);
        letters.retain(|(died_ms, queue, offset)| {
            (*died_ms, &*queue.broker, queue.id, *offset) > after
        });
    }
    letters.sort_unstable();
    let (mut items, mut next) = (Vec::new(), None);
    for (died_ms, queue, offset) in letters.iter().take(limit) {
        let position =
            Position { broker: &queue.broker, queue: queue.id, offset: *offset }.to_string();
        next = (letters.len() > limit).then(|| format!("{died_ms},{position}"));
        let letter = Box::pin(index.read(queue, *offset)).await;
        let letter = letter.map_err(|error| Error::unavailable(error.to_string()))?;
        items.extend(letter.map(|letter| DeadLetterItem {
            topic: Some(topic.clone()),
            attempts: Some(letter.attempts.into()),
            reason: Some(letter.reason),
            stage: Some(letter.target),
            ..item::of_event(position, *died_ms, &letter.event)
        }));
    }
    Ok(Json(DeadLetterPage { items, next, total, missing: Vec::new() }))
}
