//! The dead letters of consumer groups.

use std::sync::Arc;

use admin::cluster::Outcome;
use admin::dead_letters::{LetterFilter, Selection};
use admin::locate::{Located, Position};
use admin::record::Contents;
use admin::scan::Select;
use api::guard::guard;
use api::{Call, Caller, Error, Json, Kind, Lines, Missing, Result, VIEW};
use api_types::dead_letters::{ConsumerKind, ConsumerName, DeadLetterSource};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use protocol::name::dead_letter_topic;
use protocol::properties::name::RETRY_TOPIC;
use protocol::record::Record;
use protocol::reply::ReplyCode;
use remoting::blocking::spawn_blocking;

use super::selection::{export_limit, limited, refuse_empty_fields};
use crate::messages::filter::Filter;
use crate::messages::state::{State, require_readable};
use crate::messages::types::dead_letters::{
    DeadLetterChange, DeadLetterItem, DeadLetterPage, DeadLetterQuery, DeadLetterSelection,
};
use crate::messages::types::messages::Message;
use crate::messages::view::{self, PREVIEW_BYTES, View};

/// The number of dead letters that an export reads at a time.
const EXPORT_PAGE: usize = 256;

pub(super) async fn sources(
    state: Option<&State>,
    caller: &Caller,
) -> Result<(Vec<DeadLetterSource>, Vec<Missing>)> {
    let Some(state) = state else { return Ok(Default::default()) };
    let (counts, missing) = state.context.admin()?.dead_letter_counts_by_broker().await?;
    let visible = counts.into_iter().filter(|(group, _)| caller.may(Kind::Group, group, VIEW));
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
    let admin = state.context.admin()?;
    let group = call.param("group");
    let after = call.query.after.as_deref();
    let limit = view::limit(call.query.limit)?;
    let selection = selection(&state, &call.caller, group, of_query(&call.query)).await?;
    let after = after.filter(|it| !it.is_empty());
    let reading =
        async { Ok(Box::pin(admin.dead_letters(group, &selection, after, limit)).await?) };
    let page = limited(&state, selection.filter.is_some(), reading).await?;
    Ok(Json(DeadLetterPage {
        items: page.letters.iter().map(|letter| item(letter, &call.caller)).collect(),
        next: page.next,
        total: page.total,
        searched: None,
        missing: view::missing(page.missing),
    }))
}

/// Exports whole messages, which can be imported. The dead letters that the caller may not read are left out.
pub(crate) async fn export(
    state: Arc<State>,
    call: Call<DeadLetterQuery>,
) -> Result<Lines<Message>> {
    let admin = state.context.admin()?.clone();
    let group = call.param("group").to_owned();
    let limit = export_limit(&call.query)?;
    let slot = state.transfers.take().await?;
    let mut selection = selection(&state, &call.caller, &group, of_query(&call.query)).await?;
    // With the filter, each page would read all dead letters, so it is applied to the pages instead.
    let filter = selection.filter.take();
    let view = state.view(View::WHOLE, &dead_letter_topic(&group), &call.caller).await;
    let first = Box::pin(admin.dead_letters(&group, &selection, None, EXPORT_PAGE)).await?;
    if let Some((_, error)) = first.missing.first() {
        return Err(error.clone().into());
    }
    let file_name = format!("{}-dead-letters.jsonl", call.written("group"));
    let left = first.total;
    let shared = Arc::new((admin, group, selection, filter, view, slot));
    let pages = stream::try_unfold((Some(first), left), move |(page, left)| {
        let shared = shared.clone();
        async move {
            let Some(page) = page else { return Ok(None) };
            if let Some((_, error)) = page.missing.into_iter().next() {
                return Err(Error::from(error));
            }
            // The count ends the export of a group whose messages keep failing.
            let left = left - page.letters.len() as i64;
            let (admin, group, selection, ..) = &*shared;
            let next = match page.next.as_deref().filter(|_| left > 0) {
                None => None,
                after => {
                    Some(Box::pin(admin.dead_letters(group, selection, after, EXPORT_PAGE)).await?)
                }
            };
            let letters = page.letters;
            let shown = spawn_blocking(move || whole(&letters, shared.3.as_ref(), &shared.4)).await;
            let shown = shown.map_err(|error| Error::unavailable(error.to_string()))?;
            Ok(Some((stream::iter(shown).map(Ok::<_, Error>), (next, left))))
        }
    });
    Ok(Lines::new(pages.try_flatten().take(limit)).saved_as(file_name))
}

fn whole(letters: &[Located], filter: Option<&LetterFilter>, view: &View) -> Vec<Message> {
    let one = |Located { broker, message }: &Located| {
        let properties = message.encoded_properties();
        let record = message.record(&properties);
        let is_selected = filter.is_none_or(|it| it.matches(&broker.name, &record));
        is_selected.then(|| view.select(&Filter::default(), &broker.name, &record)).flatten()
    };
    letters.iter().filter_map(one).collect()
}

fn of_query(query: &DeadLetterQuery) -> DeadLetterSelection {
    let DeadLetterQuery { from_ms, to_ms, topic, q, id, .. } = query.clone();
    let ids = (!id.is_empty()).then_some(id);
    let topic = topic.filter(|it| !it.is_empty());
    DeadLetterSelection { ids, from_ms, to_ms, topic, q }
}

async fn selection(
    state: &State,
    caller: &Caller,
    group: &str,
    DeadLetterSelection { ids, from_ms, to_ms, topic, q }: DeadLetterSelection,
) -> Result<Selection> {
    let filter = Filter::of_request(q.as_deref())?;
    let mut content = None::<Arc<Select<()>>>;
    if !filter.is_empty() {
        let view = state.view(View::PREVIEW, &dead_letter_topic(group), caller).await;
        let filter = filter.with_key_forms(|key| view.key_forms(key));
        content = Some(Arc::new(move |broker: &str, record: &Record<'_>| {
            view.select(&filter, broker, record).map(drop)
        }));
    }
    Ok(Selection { ids, from_ms, to_ms, filter: LetterFilter::new(topic, content) })
}

fn item(letter: &Located, caller: &Caller) -> DeadLetterItem {
    let Located { broker, message } = letter;
    let readable = require_readable(caller, &message.topic, letter).ok().map(|()| message);
    let properties = message.encoded_properties();
    let stored = message.whole_record(&properties);
    let contents = readable.map(|_| Contents::of(&stored));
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
        cause: None,
        rule: None,
        delivery: None,
        status: None,
        tag: readable.and_then(|it| it.tags()).map(str::to_owned),
        keys: view::keys(readable.and_then(|it| it.keys())),
        size: message.body.len(),
        truncated: message.body.len() > PREVIEW_BYTES,
        body,
        body_base64,
        decoded: None,
        attributes: None,
        origin: None,
        line: None,
        tombstone: contents.as_ref().and_then(|contents| contents.is_tombstone.then_some(true)),
        record: contents.and_then(|contents| contents.parts(None, PREVIEW_BYTES)),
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
    let admin = state.context.admin()?;
    let group = call.param("group");
    refuse_empty_fields(&call.body)?;
    let selection = selection(state, &call.caller, group, call.body.clone()).await?;
    let planning =
        async { Ok(Box::pin(admin.plan_dead_letters(group, &selection, redrive)).await?) };
    let plan = limited(state, selection.filter.is_some(), planning).await?;
    api::version::check_action("group", group, plan.places())?;
    let hazards = guard(&call.caller, &plan.hazards, call.dry_run)?;
    let selected = plan.selected;
    let pending = plan.pending;
    let mut warnings = plan.warnings.clone();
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
