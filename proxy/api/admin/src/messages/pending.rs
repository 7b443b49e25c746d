//! The routes below `/v1/timers` and `/v1/transactions`.

use std::collections::BTreeSet;
use std::sync::Arc;

use admin::pending::{PendingPage, PendingTimer, PendingTransaction, Selection};
use api::Permission::{AnyUser, On};
use api::{
    Call, Caller, Context, Error, GET, Json, Kind, ListQuery, Missing, Result, Routes, Table,
    UPDATE,
};
use protocol::naming::Name;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::cluster::partial::missing;

pub(crate) fn routes(context: &Context) -> Table {
    let mut routes = Routes::new(Arc::new(context.clone()));
    let update = || On(Kind::Topic, UPDATE);
    routes.get("/v1/timers", "List the delayed messages by due time", AnyUser, timers);
    routes
        .post("/v1/timers/cancel", "Cancel delayed messages", update(), cancel)
        .dry_run()
        .versioned();
    routes.get(
        "/v1/transactions",
        "List the open and the discarded transactions",
        AnyUser,
        transactions,
    );
    let summary = "Ask a producer for the outcome of a transaction now, or restart the checks of a discarded one";
    routes.post("/v1/transactions/check", summary, update(), check);
    let summary = "Abort a Kafka transaction, which needs Update on all its topics and groups";
    routes.post("/v1/transactions/abort", summary, update(), abort).dry_run();
    routes.into()
}

#[derive(Debug, Deserialize, JsonSchema)]
struct PendingQuery {
    /// Only the messages of this topic. By default, the list has all topics on which the user has `Get`.
    topic: Option<String>,
    /// Only the messages with exactly this id or key. For transactions, it can also be a producer group or a Kafka group.
    q: Option<String>,
    /// The maximum number of items; the default is 50. A filtered page can have fewer items although `next` is set.
    #[schemars(range(min = 1, max = 1000))]
    limit: Option<usize>,
    /// The value of `next` in the previous page.
    after: Option<String>,
}

#[derive(Debug, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
struct TimersQuery {
    #[serde(flatten)]
    list: PendingQuery,
    /// Only the messages that are due at this time or later.
    from_ms: Option<i64>,
    /// Only the messages that are due before this time.
    until_ms: Option<i64>,
}

/// One page of a list that is read from the brokers in order.
#[derive(Debug, Serialize, JsonSchema)]
#[schemars(rename = "{T}Page")]
struct OrderedPage<T> {
    items: Vec<T>,
    /// The value of `after` for the next page, or null on the last page.
    next: Option<String>,
    /// The number of items on all pages. It is null if a filtered list has several pages, and may otherwise include
    /// cancelled messages.
    total: Option<u64>,
    missing: Vec<Missing>,
}

#[derive(Debug, Deserialize, JsonSchema)]
struct CancelQuery {
    topic: String,
    /// A message id, or a key that may select several messages.
    key: String,
}

/// The result of `cancel`.
#[derive(Debug, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
struct TimerCancellation {
    dry_run: bool,
    /// The number of messages that were cancelled, or that would be.
    cancelled: usize,
    /// The selected messages.
    timers: Vec<PendingTimer>,
    /// `timers` lists at most 1,000 messages. If this is true, some may remain, so repeat the request.
    more: bool,
    /// The brokers that did not answer. Their messages were not cancelled.
    missing: Vec<Missing>,
}

#[derive(Debug, Deserialize, JsonSchema)]
struct CheckTransactionQuery {
    topic: String,
    /// The `broker` of the transaction in the list.
    broker: String,
    /// The `offset` of the transaction in the list.
    offset: i64,
}

#[derive(Debug, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
struct AbortQuery {
    /// The transactional id.
    id: String,
    /// One of the transaction's topics. Without it, the request needs `Update` on all topics.
    topic: Option<String>,
    /// The `beginMs` of the transaction in a list. With it, a later transaction of the producer is not aborted.
    begin_ms: Option<i64>,
}

/// The result of `abort`.
#[derive(Debug, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
struct TransactionAborted {
    id: String,
    dry_run: bool,
    begin_ms: i64,
    /// The topics whose records or offsets are dropped.
    topics: BTreeSet<String>,
    /// The groups whose offsets are dropped.
    groups: BTreeSet<String>,
}

async fn timers(
    context: Arc<Context>,
    call: Call<TimersQuery>,
) -> Result<Json<OrderedPage<PendingTimer>>> {
    let TimersQuery { list, from_ms, until_ms } = &call.query;
    let is_visible = |topic: &str| call.caller.may(Kind::Topic, topic, GET);
    let selection = list.selection(&call.caller, &is_visible)?;
    let page = context.admin()?.timers(selection, *from_ms, *until_ms).await?;
    let has_period = from_ms.is_some() || until_ms.is_some();
    Ok(Json(OrderedPage::new(
        page,
        &selection,
        !has_period && call.caller.may(Kind::Topic, "", GET),
    )))
}

async fn transactions(
    context: Arc<Context>,
    call: Call<PendingQuery>,
) -> Result<Json<OrderedPage<PendingTransaction>>> {
    let is_visible = |topic: &str| call.caller.may(Kind::Topic, topic, GET);
    let selection = call.query.selection(&call.caller, &is_visible)?;
    let mut page = context.admin()?.transactions(selection).await?;

    // The keys of a Kafka transaction are the stored names of its groups.
    let group = selection.key.and_then(|key| Name::group(key).ok()).filter(Name::is_translated);
    if let Some(group) = group.filter(|_| page.items.is_empty() && page.next.is_none()) {
        let of_group = Selection { key: Some(group.stored()), ..selection };
        page = Box::pin(context.admin()?.transactions(of_group)).await?;
    }
    let sight = call.caller.sight();
    page.items
        .retain(|it| it.kafka_state.is_none() || it.keys.iter().all(|group| sight.group(group)));
    Ok(Json(OrderedPage::new(page, &selection, call.caller.may(Kind::Topic, "", GET))))
}

async fn cancel(context: Arc<Context>, call: Call<CancelQuery>) -> Result<Json<TimerCancellation>> {
    let CancelQuery { topic, key } = &call.query;
    let mut plan = context.admin()?.plan_cancel_timers(topic, key).await?;
    let PendingPage { items: timers, next, missing: silent, .. } = plan.preview().await?;
    if timers.is_empty() {
        let message = format!(
            "no delayed message of `{topic}` has the id or key `{key}`; it may have been delivered"
        );
        let none = Error::not_found(message)
            .code("noSuchTimer")
            .with("topic", topic.as_str())
            .with("key", key.as_str());
        return Err(silent.into_iter().next().map_or(none, |it| admin::Error::from(it).into()));
    }
    api::version::check_action("topic", topic, Vec::from_iter(timers.iter().map(|it| &it.id)))?;
    let dry_run = call.dry_run;
    let more = next.is_some();
    let missing = missing(silent);
    let cancelled = if dry_run { timers.len() } else { plan.apply().await? };
    Ok(Json(TimerCancellation { dry_run, cancelled, timers, more, missing }))
}

async fn check(
    context: Arc<Context>,
    call: Call<CheckTransactionQuery>,
) -> Result<Json<PendingTransaction>> {
    let CheckTransactionQuery { topic, broker, offset } = &call.query;
    let transaction = context.admin()?.check_transaction(broker, topic, *offset).await?;
    if transaction.producers == 0 && !transaction.discarded {
        let error = Error::conflict(transaction.no_producer()).code("noProducer");
        return Err(error.with("group", transaction.producer_group));
    }
    Ok(Json(transaction))
}

async fn abort(context: Arc<Context>, call: Call<AbortQuery>) -> Result<Json<TransactionAborted>> {
    let AbortQuery { id, topic, begin_ms } = &call.query;
    let plan = Box::pin(context.admin()?.plan_abort_transaction(id, *begin_ms)).await?;

    if let Some(topic) = topic.as_ref().filter(|topic| !plan.topics.contains(*topic)) {
        let message = format!("the transaction `{id}` has no records or offsets in `{topic}`");
        return Err(Error::invalid_parameter("topic", message));
    }

    plan.topics.iter().try_for_each(|topic| call.caller.require(Kind::Topic, topic, UPDATE))?;
    plan.groups.iter().try_for_each(|group| call.caller.require(Kind::Group, group, UPDATE))?;

    let aborted = TransactionAborted {
        id: plan.id.clone(),
        dry_run: call.dry_run,
        begin_ms: plan.begin_ms,
        topics: plan.topics.clone(),
        groups: plan.groups.clone(),
    };
    if !call.dry_run {
        Box::pin(plan.apply()).await?;
    }
    Ok(Json(aborted))
}

impl PendingQuery {
    fn selection<'a>(
        &'a self,
        caller: &Caller,
        is_visible: &'a (dyn Fn(&str) -> bool + Sync),
    ) -> Result<Selection<'a>> {
        let given =
            |text: &'a Option<String>| text.as_deref().map(str::trim).filter(|it| !it.is_empty());
        let topic = given(&self.topic);
        topic.map_or(Ok(()), |topic| caller.require(Kind::Topic, topic, GET))?;
        let limit = ListQuery { limit: self.limit, ..ListQuery::default() }.limit()?;
        Ok(Selection { topic, key: given(&self.q), after: given(&self.after), limit, is_visible })
    }
}

impl<T> OrderedPage<T> {
    /// `sees_all` is false if a period or the caller's permissions filter the list.
    fn new(page: PendingPage<T>, selection: &Selection<'_>, sees_all: bool) -> Self {
        let total = if selection.after.is_none() && page.next.is_none() {
            Some(page.items.len() as u64)
        } else {
            (sees_all && selection.topic.is_none() && selection.key.is_none()).then_some(page.total)
        };
        Self { items: page.items, next: page.next, total, missing: missing(page.missing) }
    }
}
