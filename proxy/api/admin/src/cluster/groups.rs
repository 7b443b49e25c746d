//! The routes that show consumer groups.

use std::sync::Arc;

use admin::figures::{GroupDetail, GroupMember, GroupQueue, GroupRow, UnackedMessage};
use admin::instances::GroupInstance;
use api::Permission::{AnyUser, On};
use api::{Call, Context, GET, Json, Kind, LIST, ListQuery, Page, Result, Routes, Sort};

use crate::cluster::lists::{matching_name, missing, on_blocking_thread, page_by, require_support};
use crate::cluster::types::{GroupFilter, InFlightQuery};
use crate::cluster::{versions, visible};

/// Limit (Figures): Messages in flight that the list of a group covers. Those with the most
/// attempts are listed.
const IN_FLIGHT_MAX: u32 = 1000;

pub(crate) fn add_routes(routes: &mut Routes<Context>) {
    let get = || On(Kind::Group, GET);
    routes.get("/v1/groups", "List the consumer groups with their figures", AnyUser, list);
    routes
        .get("/v1/groups/{group}", "Show a group with the cause of its lag", get(), show)
        .versioned();
    routes.get("/v1/groups/{group}/queues", "List a group's progress in each queue", get(), queues);
    routes.get("/v1/groups/{group}/members", "List the members of a group", get(), members);
    let summary = "List the instances of a broadcasting group with their lag";
    routes.get("/v1/groups/{group}/instances", summary, get(), instances);
    routes.get(
        "/v1/groups/{group}/in-flight",
        "List a group's unacknowledged messages",
        get(),
        in_flight,
    );
}

fn sorts<'r>() -> [Sort<&'r GroupRow>; 7] {
    [
        ("state", |it| (it.lag.state as u32).into()),
        ("members", |it| it.members.into()),
        ("lag", |it| it.lag.lag.into()),
        ("waitMs", |it| it.lag.wait_ms.into()),
        ("inFlight", |it| it.lag.in_flight.into()),
        ("rateOut", |it| it.lag.rate_out.into()),
        ("deadLetters", |it| it.dead_letters.into()),
    ]
}

pub(crate) fn page(query: &ListQuery, mut rows: Vec<&GroupRow>) -> Result<Page<GroupRow>> {
    rows.retain(|row| matching_name(query, &row.name, row.kafka_name.as_deref()).is_some());
    let query = ListQuery { q: None, ..query.clone() };
    Ok(query.page(rows, |it| &it.name, &sorts())?.map(GroupRow::clone))
}

async fn list(context: Arc<Context>, call: Call<GroupFilter>) -> Result<Json<Page<GroupRow>>> {
    let admin = context.admin()?;
    let Call { query, caller, .. } = call;
    let figures = admin.figures().await?;
    if query.state.is_some() {
        require_support(
            "groups by state",
            &figures.limited,
            figures.limited.len() < figures.brokers.len(),
            &mut Vec::new(),
        )?;
    }
    let all = figures.clone();
    let user = caller.clone();
    let mut page = on_blocking_thread(move || {
        let rows = all.groups.iter().filter(|it| {
            (query.system || !it.system)
                && query.state.is_none_or(|state| state == it.lag.state)
                && user.may(Kind::Group, &it.name, LIST)
        });
        page(&query.list, rows.collect())
    })
    .await?;
    admin.fill_rows(&figures, &mut [], &mut page.items).await;
    let page = page.map(|row| visible::group_row(&caller, row));
    Ok(Json(page.with_missing(missing(&figures.missing))))
}

async fn detail<Q: Sync>(context: &Context, call: &Call<Q>) -> Result<GroupDetail> {
    let detail = Box::pin(context.admin()?.group_detail(call.param("group"))).await?;
    Ok(visible::group(&call.caller, detail))
}

async fn show(context: Arc<Context>, call: Call) -> Result<Json<GroupDetail>> {
    let detail = Box::pin(context.admin()?.group_detail(call.param("group"))).await?;
    versions::check_group(call.param("group"), Some(&detail))?;
    Ok(Json(visible::group(&call.caller, detail)))
}

async fn queues(context: Arc<Context>, call: Call<ListQuery>) -> Result<Json<Page<GroupQueue>>> {
    let detail = detail(&context, &call).await?;
    let name = |it: &GroupQueue| {
        format!(
            "{} {} {} {:5}",
            it.topic,
            it.lite_topic.as_deref().unwrap_or(""),
            it.broker,
            it.queue
        )
    };
    let page = page_by(
        &call.query,
        detail.queue_list,
        name,
        &[("lag", |it| it.1.lag.into()), ("waitMs", |it| it.1.wait_ms.into())],
    )?;
    Ok(Json(page.with_missing(missing(&detail.missing))))
}

async fn members(context: Arc<Context>, call: Call<ListQuery>) -> Result<Json<Page<GroupMember>>> {
    let detail = detail(&context, &call).await?;
    let name = |it: &GroupMember| format!("{} {}", it.client, it.address);
    let page =
        page_by(&call.query, detail.member_list, name, &[("queues", |it| it.1.queues.into())])?;
    Ok(Json(page.with_missing(missing(&detail.missing))))
}

async fn instances(
    context: Arc<Context>,
    call: Call<ListQuery>,
) -> Result<Json<Page<GroupInstance>>> {
    let (mut all, absent) = context.admin()?.group_instances(call.param("group")).await?;
    all.retain(|it| visible::may_get(&call.caller, &it.topic));
    let name = |it: &GroupInstance| format!("{} {}", it.instance, it.topic);
    let page = page_by(
        &call.query,
        all,
        name,
        &[
            ("lag", |it| it.1.lag.into()),
            ("inFlight", |it| it.1.in_flight.into()),
            ("absentMs", |it| it.1.absent_ms.into()),
        ],
    )?;
    Ok(Json(page.with_missing(missing(&absent))))
}

async fn in_flight(
    context: Arc<Context>,
    call: Call<InFlightQuery>,
) -> Result<Json<Page<UnackedMessage>>> {
    let group = call.param("group");
    let topic = call.query.topic.as_deref();
    let mut found = context.admin()?.in_flight(group, topic, IN_FLIGHT_MAX).await?;
    let mut missing = missing(&found.missing);
    require_support("messages in flight", &found.limited, found.total > 0, &mut missing)?;
    let not_listed = (found.total as usize).saturating_sub(found.messages.len());
    found.messages.retain(|it| visible::may_get(&call.caller, &it.topic));
    let mut query = call.query.list.clone();
    query.sort.get_or_insert_with(|| "-attempts".to_owned());
    let name = |it: &UnackedMessage| {
        let [id, keys] = [&it.id, &it.keys].map(|it| it.as_deref().unwrap_or(""));
        format!("{} {} {:5} {:19} {id} {keys}", it.topic, it.broker, it.queue, it.offset)
    };
    let mut page = page_by(
        &query,
        found.messages,
        name,
        &[
            ("attempts", |it| it.1.attempts.into()),
            ("storedMs", |it| it.1.stored_ms.into()),
            ("visibleMs", |it| it.1.visible_ms.into()),
        ],
    )?;
    page.total += if query.q.is_none() { not_listed } else { 0 };
    Ok(Json(page.with_missing(missing)))
}
