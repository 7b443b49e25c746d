//! The handlers that search, show and export stored messages.

use std::sync::Arc;
use std::time::Duration;

use admin::ErrorKind;
use admin::locate::{Located, PATIENCE};
use admin::scan::{self, Cursor, Direction, Scan, Scope, Select};
use api::{Call, Download, Error, Json, Lines, Result};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use protocol::record::Record;
use remoting::blocking::spawn_blocking;

use crate::messages::filter::Filter;
use crate::messages::state::{State, require_readable};
use crate::messages::types::messages::{Message, MessageOrder, MessagePage, MessageQuery, Stop};
use crate::messages::view::{self, View};

/// Limit (Message browser): Time for one page of a search. The page then ends early.
const SEARCH_TIME_MAX: Duration = Duration::from_secs(5);
/// Limit (Message browser): Data that one page of a search reads. The page then ends early.
const SEARCH_BYTES_MAX: usize = 256 << 20;
/// The decoded bodies that an export holds at a time.
const DECODED_BYTES_MAX: usize = 8 << 20;

/// The checked parameters that searches, tails and exports share.
pub(crate) fn parse(call: &Call<MessageQuery>) -> Result<(Scope, Filter, Option<Cursor>)> {
    let MessageQuery { q, from_ms, to_ms, broker, queue, offset, after, .. } = call.query.clone();
    let filter = Filter::of_request(q.as_deref())?;
    if offset.is_some_and(|offset| offset < 0 || queue.is_none()) {
        let reason =
            "the parameter `offset` must not be negative, and requires the parameter `queue`";
        return Err(Error::invalid_parameter("offset", reason));
    }
    if to_ms.is_some() && from_ms > to_ms {
        return Err(Error::invalid_parameter("fromMs", "`fromMs` must not be later than `toMs`"));
    }
    let after = after.filter(|it| !it.is_empty()).map(|it| it.parse::<Cursor>()).transpose();
    let after = after.map_err(|error| Error::invalid_parameter("after", error.to_string()))?;
    let topic = call.param("topic").to_owned();
    let broker = broker.filter(|it| !it.is_empty());
    Ok((Scope { topic, broker, queue, from_ms, to_ms, ..Scope::default() }, filter, after))
}

pub(crate) async fn search(
    state: Arc<State>,
    call: Call<MessageQuery>,
) -> Result<Json<MessagePage>> {
    let admin = state.context.admin()?;
    let (scope, filter, after) = parse(&call)?;
    let view = View::with_fields(call.query.fields.as_deref())?;
    let limit = view::limit(call.query.limit)?;
    let view = state.view(view, &scope.topic, &call.caller).await;
    let view = view.with_key_format(call.query.key_format);
    let filter = filter.with_key_forms(|key| view.key_forms(key));
    // With the index, `hasHidden` would tell whether a hidden message has the key.
    let mut key = match filter.key().filter(|_| call.caller.readable(&scope.topic).is_none()) {
        Some(forms) => Box::pin(admin.scan_key(&scope.topic, forms)).await,
        None => None,
    };
    let mut is_id = false;
    if let Some((id, is_explicit)) = filter.id() {
        match admin.locate_message(&scope.topic, id).await {
            // Several copies can have this id, and the index finds all of them.
            Ok(it) if it.message.topic == scope.topic && it.message.unique_id() == Some(id) => {
                key = Some(id.to_owned());
                is_id = true;
            }
            Ok(located) => return Ok(Json(page_of_one(Some(&located), &filter, &view))),
            Err(error) if error.kind() != ErrorKind::NotFound => return Err(error.into()),
            Err(_) if is_explicit => {
                admin.cluster().route(&scope.topic).await?;
                return Ok(Json(page_of_one(None, &filter, &view)));
            }
            Err(_) => {}
        }
    }
    let scan = Scan { is_id, ..new_scan(scope, &call.query, key, after, limit) };
    let used = view.clone();
    let select = move |broker: &str, record: &Record<'_>| used.select(&filter, broker, record);
    let Json(page) = scan_page(&state, scan, Arc::new(select)).await?;
    Ok(Json(MessagePage { has_hidden: view.has_hidden(), ..page }))
}

pub(crate) fn new_scan(
    scope: Scope,
    query: &MessageQuery,
    key: Option<String>,
    after: Option<Cursor>,
    limit: usize,
) -> Scan {
    Scan {
        scope,
        direction: match query.order {
            Some(MessageOrder::Oldest) => Direction::Forward,
            Some(MessageOrder::Newest) | None => Direction::Backward,
        },
        offset: query.offset,
        key,
        is_id: false,
        after,
        since: None,
        limit,
        time_max: SEARCH_TIME_MAX,
        bytes_max: SEARCH_BYTES_MAX,
        patience: PATIENCE,
    }
}

pub(crate) async fn scan_page(
    state: &State,
    scan: Scan,
    select: Arc<Select<Message>>,
) -> Result<Json<MessagePage>> {
    let _slot = state.searches.take().await?;
    let found = state.context.admin()?.scan::<Message>(&scan, select).await?;
    Ok(Json(MessagePage {
        items: found.items,
        next: found.next.map(|cursor| cursor.to_string()),
        newest: Some(found.newest.to_string()),
        total: found.total,
        scanned: found.total - found.remaining,
        reached_ms: found.reached_ms,
        stopped: match found.stop {
            scan::Stop::End => Stop::End,
            scan::Stop::Limit => Stop::Limit,
            scan::Stop::Time => Stop::Time,
            scan::Stop::Bytes => Stop::Bytes,
        },
        has_hidden: false,
        missing: view::missing(found.missing),
    }))
}

/// The result of a search for an id that names at most one message.
fn page_of_one(located: Option<&Located>, filter: &Filter, view: &View) -> MessagePage {
    let matches = |it: &&Located| view.matches(filter, it);
    let total = i64::from(located.is_some());
    MessagePage {
        items: Vec::from_iter(located.filter(matches).map(|it| view.of_located(it))),
        next: None,
        newest: None,
        total,
        scanned: total,
        reached_ms: None,
        stopped: Stop::End,
        has_hidden: view.has_hidden(),
        missing: Vec::new(),
    }
}

pub(crate) async fn show(state: Arc<State>, call: Call) -> Result<Json<Message>> {
    let located = state.message(&call).await?;
    whole(&state, &call, located).await
}

pub(crate) async fn value(state: Arc<State>, call: Call) -> Result<Json<Message>> {
    let view = View::WHOLE.decoding(state.formats(call.param("topic"), &call.caller).await);
    let forms = view.key_forms(call.param("key"));
    let located = state.context.admin()?.locate_any_value(call.param("topic"), &forms).await?;
    require_readable(&call.caller, call.param("topic"), &located)?;
    whole(&state, &call, located).await
}

async fn whole(state: &State, call: &Call, located: Located) -> Result<Json<Message>> {
    let view = View::WHOLE.decoding(state.formats(call.param("topic"), &call.caller).await);
    let view = view.with_partitions(state.kafka_topic(call.param("topic")).await);
    let shown = spawn_blocking(move || view.of_located(&located)).await;
    shown.map(Json).map_err(|error| Error::unavailable(error.to_string()))
}

pub(crate) async fn body(state: Arc<State>, call: Call) -> Result<Download> {
    let message = state.message(&call).await?.message;
    Ok(Download::new(format!("{}.bin", message.id()), message.body))
}

pub(crate) async fn export(state: Arc<State>, call: Call<MessageQuery>) -> Result<Lines<Message>> {
    let (scope, filter, after) = parse(&call)?;
    if after.is_some() {
        let reason = "an export has no cursor; continue it with `broker`, `queue` and `offset`";
        return Err(Error::invalid_parameter("after", reason));
    }
    let view = state.view(View::WHOLE, &scope.topic, &call.caller).await;
    let view = view.with_key_format(call.query.key_format);
    let filter = filter.with_key_forms(|key| view.key_forms(key));
    let file_name = format!("{}.jsonl", call.written("topic"));
    let selection = Arc::new((view, filter));
    let slot = state.transfers.take().await?;
    let export = state.context.admin()?.export_messages(scope, call.query.offset).await?;
    let batches = stream::try_unfold((export, None, slot), move |(mut export, rest, slot)| {
        let selection = selection.clone();
        async move {
            let batch = if rest.is_some() { rest } else { export.next_batch().await? };
            let Some((broker, mut messages)) = batch else { return Ok(None) };
            let select = move || {
                let selected = select_some(&selection.0, &selection.1, &broker, &mut messages);
                (selected, (!messages.is_empty()).then_some((broker, messages)))
            };
            let selected = spawn_blocking(select).await;
            let (selected, rest) =
                selected.map_err(|error| Error::unavailable(error.to_string()))?;
            Ok::<_, Error>(Some((stream::iter(selected), (export, rest, slot))))
        }
    });
    let messages = batches.try_flatten().take(call.query.limit.unwrap_or(usize::MAX));
    Ok(Lines::new(messages).saved_as(file_name))
}

/// Takes messages from the start of a batch until their decoded bodies have the size of [`DECODED_BYTES_MAX`].
fn select_some(
    view: &View,
    filter: &Filter,
    broker: &str,
    batch: &mut Vec<admin::message::Message>,
) -> Vec<Result<Message>> {
    let mut selected = Vec::with_capacity(batch.len());
    let mut bytes = 0;
    batch.retain(|message| {
        if bytes >= DECODED_BYTES_MAX {
            return true;
        }
        if let Some(it) =
            view.select(filter, broker, &message.whole_record(&message.encoded_properties()))
        {
            bytes += it.decoded.as_ref().and_then(|it| it.json.as_ref()).map_or(0, String::len);
            selected.push(Ok(it));
        }
        false
    });
    selected
}
