//! The dead letters of consumer groups.

use std::sync::Arc;

use admin::cluster::Outcome;
use admin::dead_letters::Selection;
use admin::locate::{Located, Position};
use api::{Call, Caller, Error, Json, Kind, Missing, READ, Result};
use protocol::properties::name::RETRY_TOPIC;
use protocol::reply::ReplyCode;

use crate::cluster::guard::guard;
use crate::messages::state::{State, may_read_dead_letter};
use crate::messages::types::dead_letters::{
    DeadLetterChange, DeadLetterItem, DeadLetterPage, DeadLetterQuery, DeadLetterSelection,
    DeadLetterSource,
};
use crate::messages::types::trace::{ConsumerKind, ConsumerName};
use crate::messages::view::{self, PREVIEW_BYTES};

pub(super) async fn sources(
    state: Option<&State>,
    caller: &Caller,
) -> Result<(Vec<DeadLetterSource>, Vec<Missing>)> {
    let Some(state) = state else { return Ok(Default::default()) };
    let (counts, missing) = state.context.admin()?.dead_letter_counts_by_broker().await?;
    let visible = counts.into_iter().filter(|(group, _)| caller.may(Kind::Group, group, READ));
    let sources = visible.map(|(group, it)| DeadLetterSource {
        consumer: ConsumerName::new(ConsumerKind::Group, group),
        count: it.count,
        oldest_ms: it.oldest_ms,
        newest_ms: it.newest_ms,
        reasons: Vec::new(),
    });
    Ok((sources.collect(), view::missing(missing)))
}

pub(crate) async fn list(
    state: Arc<State>,
    call: Call<DeadLetterQuery>,
) -> Result<Json<DeadLetterPage>> {
    let DeadLetterQuery { from_ms, to_ms, limit, after, .. } = call.query.clone();
    let (selection, after) =
        (Selection { ids: None, from_ms, to_ms }, after.filter(|it| !it.is_empty()));
    let (admin, limit) = (state.context.admin()?, view::limit(limit)?);
    let page = admin.dead_letters(call.param("group"), &selection, after.as_deref(), limit).await?;
    Ok(Json(DeadLetterPage {
        items: page.letters.iter().map(|letter| item(letter, &call.caller)).collect(),
        next: page.next,
        total: page.total,
        missing: view::missing(page.missing),
    }))
}

fn item(Located { broker, message }: &Located, caller: &Caller) -> DeadLetterItem {
    let readable = Some(message).filter(|it| may_read_dead_letter(caller, it));
    let (body, body_base64) =
        readable.map(|it| view::body(&it.body, PREVIEW_BYTES)).unwrap_or_default();
    DeadLetterItem {
        position: Position::of(&broker.name, message).to_string(),
        id: message.id(),
        topic: readable.and_then(|it| it.property(RETRY_TOPIC)).map(str::to_owned),
        died_ms: message.store_timestamp,
        attempts: Some(message.reconsume_times.into()),
        reason: None,
        stage: None,
        tag: readable.and_then(|it| it.tags()).map(str::to_owned),
        keys: view::keys(readable.and_then(|it| it.keys())),
        size: message.body.len(),
        truncated: message.body.len() > PREVIEW_BYTES,
        body,
        body_base64,
    }
}

pub(crate) async fn redrive(
    state: Arc<State>,
    call: Call<(), DeadLetterSelection>,
) -> Result<Json<DeadLetterChange>> {
    settle(&state, call, true).await
}

pub(crate) async fn purge(
    state: Arc<State>,
    call: Call<(), DeadLetterSelection>,
) -> Result<Json<DeadLetterChange>> {
    settle(&state, call, false).await
}

async fn settle(
    state: &State,
    call: Call<(), DeadLetterSelection>,
    redrive: bool,
) -> Result<Json<DeadLetterChange>> {
    let DeadLetterSelection { ids, from_ms, to_ms } = call.body.clone();
    let selection = Selection { ids, from_ms, to_ms };
    let plan =
        state.context.admin()?.plan_dead_letters(call.param("group"), &selection, redrive).await?;
    let hazards = guard(&call.caller, &plan.hazards, call.dry_run)?;
    let (selected, pending, mut warnings) = (plan.selected, plan.pending, plan.warnings.clone());
    let (count, outcome) =
        if call.dry_run { (selected, Outcome::default()) } else { plan.apply(&|_| ()).await };
    if let Some(error) = outcome.errors.into_iter().next() {
        let cause = match error.is(ReplyCode::IllegalOperation) {
            true => Error::conflict(error.to_string()),
            false => Error::from(error),
        };
        let message =
            format!("the request failed after {count} of {selected} dead letters: {cause}");
        return Err(Error::new(cause.status, message).with("count", count));
    }
    warnings.extend(outcome.warnings);
    Ok(Json(DeadLetterChange { count, remaining: pending - count, warnings, hazards }))
}
