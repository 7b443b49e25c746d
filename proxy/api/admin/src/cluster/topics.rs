//! The routes that show topics.

use std::sync::Arc;

use admin::figures::{GroupRow, LiteTopic, TopicDetail, TopicProducer, TopicRow, Volume};
use admin::topics::TopicQueue;
use api::Permission::{AnyUser, On};
use api::{Call, Context, Error, GET, Json, Kind, LIST, ListQuery, Page, Result, Routes, Sort};
use protocol::body::LiteTopicSelection;
use protocol::kafka::kafka_name;
use protocol::wildcard;
use remoting::clock;

use crate::cluster::lists::{matching_name, missing, on_blocking_thread, page_by, require_support};
use crate::cluster::types::{TopicFilter, VolumeQuery};
use crate::cluster::{groups, versions, visible};

const PATTERN_BYTES_MAX: usize = 256;
const VOLUME_PERIOD_MS: i64 = 3_600_000;
const VOLUME_BUCKETS: u32 = 60;

pub(crate) fn add_routes(routes: &mut Routes<Context>) {
    let get = || On(Kind::Topic, GET);
    routes.get("/v1/topics", "List the topics with their figures", AnyUser, list);
    routes
        .get("/v1/topics/{topic}", "Show a topic with its queues and groups", get(), show)
        .versioned();
    routes.get("/v1/topics/{topic}/queues", "List the queues of a topic", get(), queues);
    routes.get("/v1/topics/{topic}/groups", "List the groups that consume a topic", get(), groups);
    routes.get(
        "/v1/topics/{topic}/producers",
        "List the senders of a topic's newest messages",
        get(),
        producers,
    );
    routes.get(
        "/v1/topics/{topic}/lite-topics",
        "List the lite topics of a topic",
        get(),
        lite_topics,
    );
    routes.get("/v1/topics/{topic}/volume", "Count a topic's messages over time", get(), volume);
}

fn sorts<'r>() -> [Sort<&'r TopicRow>; 8] {
    [
        ("kind", |it| it.kind.attribute().into()),
        ("queues", |it| it.queues.into()),
        ("messages", |it| it.messages.into()),
        ("bytes", |it| it.bytes.into()),
        ("rate", |it| it.rate.map(|rate| rate.max(it.delayed_rate.unwrap_or(0.0))).into()),
        ("lastStoredMs", |it| it.last_stored_ms.max(it.last_delayed_ms).into()),
        ("groups", |it| it.groups.into()),
        ("waitMs", |it| it.wait_ms.into()),
    ]
}

async fn list(context: Arc<Context>, call: Call<TopicFilter>) -> Result<Json<Page<TopicRow>>> {
    let admin = context.admin()?;
    let Call { mut query, caller, .. } = call;
    let figures = admin.figures().await?;
    if query.unused {
        require_support(
            "unused topics",
            &figures.limited,
            figures.limited.len() < figures.brokers.len(),
            &mut Vec::new(),
        )?;
    }
    let pattern = query.list.q.take_if(|it| it.contains('*')).map(|it| it.trim().to_lowercase());
    if pattern.as_ref().is_some_and(|it| it.len() > PATTERN_BYTES_MAX) {
        let message = format!("a pattern in `q` must have at most {PATTERN_BYTES_MAX} bytes");
        return Err(Error::invalid_parameter("q", message));
    }
    let all = figures.clone();
    let user = caller.clone();
    let mut page = on_blocking_thread(move || {
        let rows = all.topics.iter().filter(|it| {
            (query.system || !it.system)
                && (it.unused || !query.unused)
                && query.kind.is_none_or(|kind| kind == it.kind)
                && pattern.as_ref().is_none_or(|pattern| has_pattern(it, pattern))
                && matching_name(&query.list, &it.name, it.kafka_name.as_deref()).is_some()
                && user.may(Kind::Topic, &it.name, LIST)
        });
        let unfiltered = ListQuery { q: None, ..query.list.clone() };
        Ok(unfiltered.page(rows.collect(), |it| &it.name, &sorts())?.map(TopicRow::clone))
    })
    .await?;
    admin.fill_rows(&figures, &mut page.items, &mut []).await;
    visible::count_own_groups(&caller, &figures.groups, &mut page.items);
    Ok(Json(page.with_missing(missing(&figures.missing))))
}

fn has_pattern(topic: &TopicRow, pattern: &str) -> bool {
    let stored = topic.name.to_lowercase();
    let dotted =
        topic.kafka_name.as_ref().map_or_else(|| kafka_name(&stored), |name| name.to_lowercase());
    wildcard::matches(pattern, &stored) || wildcard::matches(pattern, &dotted)
}

async fn detail<Q: Sync>(context: &Context, call: &Call<Q>) -> Result<TopicDetail> {
    let detail = Box::pin(context.admin()?.topic_detail(call.param("topic"))).await?;
    Ok(visible::topic(&call.caller, detail))
}

async fn show(context: Arc<Context>, call: Call) -> Result<Json<TopicDetail>> {
    let detail = detail(&context, &call).await?;
    versions::check_topic(call.param("topic"), Some(&detail))?;
    Ok(Json(detail))
}

async fn queues(context: Arc<Context>, call: Call<ListQuery>) -> Result<Json<Page<TopicQueue>>> {
    let detail = detail(&context, &call).await?;
    let page = page_by(
        &call.query,
        detail.queue_list,
        |it| format!("{} {:5}", it.broker, it.queue),
        &[
            ("messages", |it| it.1.messages.into()),
            ("lastStoredMs", |it| it.1.last_stored_ms.into()),
        ],
    )?;
    Ok(Json(page.with_missing(missing(&detail.missing))))
}

async fn groups(context: Arc<Context>, call: Call<ListQuery>) -> Result<Json<Page<GroupRow>>> {
    let detail = detail(&context, &call).await?;
    let page = groups::page(&call.query, detail.group_list.iter().collect())?;
    Ok(Json(page.with_missing(missing(&detail.missing))))
}

async fn producers(
    context: Arc<Context>,
    call: Call<ListQuery>,
) -> Result<Json<Page<TopicProducer>>> {
    let (producers, absent) = context.admin()?.topic_producers(call.param("topic")).await?;
    let page = page_by(
        &call.query,
        producers,
        |it| {
            [Some(&*it.host), it.client.as_deref(), it.group.as_deref()]
                .map(Option::unwrap_or_default)
                .join(" ")
        },
        &[
            ("messages", |it| it.1.messages.into()),
            ("lastStoredMs", |it| it.1.last_stored_ms.into()),
        ],
    )?;
    Ok(Json(page.with_missing(missing(&absent))))
}

/// A topic may have a million lite topics, so the brokers select the page.
async fn lite_topics(
    context: Arc<Context>,
    call: Call<ListQuery>,
) -> Result<Json<Page<LiteTopic>>> {
    let ListQuery { q, sort, after, .. } = &call.query;
    if sort.as_deref().is_some_and(|it| !matches!(it, "" | "name")) {
        return Err(Error::invalid_parameter("sort", "lite topics can be sorted only by name"));
    }
    let contains = q.as_deref().unwrap_or_default().trim().to_owned();
    let selection = LiteTopicSelection { contains, limit: call.query.limit()? as u32 };
    let from = after.as_deref().unwrap_or_default();
    let found = context.admin()?.lite_topics(call.param("topic"), from, selection).await?;
    let mut missing = missing(&found.missing);
    require_support("lite topics", &found.limited, found.total > 0, &mut missing)?;
    Ok(Json(Page { items: found.items, next: found.next, total: found.total as usize, missing }))
}

async fn volume(context: Arc<Context>, call: Call<VolumeQuery>) -> Result<Json<Volume>> {
    let to_ms = call.query.to_ms.unwrap_or_else(|| clock::now_ms() + 1);
    let from_ms =
        call.query.from_ms.unwrap_or_else(|| to_ms.saturating_sub(VOLUME_PERIOD_MS).max(0));
    let buckets = call.query.buckets.unwrap_or(VOLUME_BUCKETS).into();
    Ok(Json(context.admin()?.volume(call.param("topic"), from_ms, to_ms, buckets).await?))
}
