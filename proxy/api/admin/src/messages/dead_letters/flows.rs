//! The dead letters of flows.

use std::collections::BTreeMap;
use std::sync::Arc;

use admin::locate::PATIENCE;
use api::{Call, Caller, Error, Json, Kind, READ, Result, SUBSCRIBE};
use flow_api::{DeadLetter, Flows};
use futures_util::future::join_all;

use super::item::{self, Sources};
use crate::messages::state::State;
use crate::messages::types::dead_letters::{
    DeadLetterItem, DeadLetterPage, DeadLetterQuery, DeadLetterSource,
};
use crate::messages::types::trace::{ConsumerKind, ConsumerName};
use crate::messages::view;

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
    names.retain(|name| caller.may(Kind::Flow, name, READ));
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
    let (flows, query) = (state.flows.as_deref().ok_or_else(item::bridge_is_off)?, &call.query);
    let after = query.after.as_deref().filter(|it| !it.is_empty()).unwrap_or("0");
    let skipped =
        after.parse().ok().filter(|it| *it < LISTED_MAX).ok_or_else(item::invalid_cursor)?;
    let end = LISTED_MAX.min(skipped + view::limit(query.limit)?);
    let has_period = query.from_ms.or(query.to_ms).is_some();
    let (mut letters, total) =
        oldest(flows, call.param("flow"), if has_period { LISTED_MAX } else { end + 1 }).await?;
    letters.retain(|it| item::is_in_period(query, it.stored_ms));
    Ok(Json(DeadLetterPage {
        total: if has_period { letters.len() as i64 } else { total.cast_signed() },
        next: (letters.len() > end && end < LISTED_MAX).then(|| end.to_string()),
        items: letters.into_iter().take(end).skip(skipped).map(of_letter).collect(),
        missing: Vec::new(),
    }))
}

fn of_letter(DeadLetter { id, stored_ms, failure, event }: DeadLetter) -> DeadLetterItem {
    let position = id
        .rsplit_once('/')
        .map_or_else(|| id.clone(), |(broker, offset)| format!("{broker}:0:{offset}"));
    let stage = match (failure.step, failure.target.or(failure.topic)) {
        (Some(step), _) => format!("{step} ({})", failure.kind),
        (None, Some(target)) => target,
        (None, None) => failure.kind,
    };
    DeadLetterItem {
        topic: failure.position.and_then(|it| Some(it.split_once('/')?.0.to_owned())),
        reason: Some(failure.reason),
        stage: Some(stage),
        ..item::of_event(position, stored_ms, &event)
    }
}
