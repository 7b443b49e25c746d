//! Lists the changes that masters have recorded.

use std::sync::Arc;

use api::{Call, Caller, Error, GET, Json, Kind, ListQuery, Missing, Page};
use percent_encoding::percent_decode_str;
use protocol::body::history::{ChangeRecord, ChangesRequest};
use protocol::naming::Name;

use crate::history::period::Axis;
use crate::history::state::{self, State};
use crate::history::types::{Change, ChangeKind, ChangesQuery};

/// Limit (History): Changes of each broker group in the list. The newest in the period are listed.
const LISTED_MAX: usize = 10_000;
/// The newest changes of each broker group that the marks of a plot are taken from.
const MARKED_MAX: usize = 1000;
const MARKS_MAX: usize = 50;
const PAGE_DEFAULT: u32 = 50;
const PAGE_MAX: u32 = 1000;
/// Equal requests that reach several brokers within this time are one change.
const SAME_CHANGE_MS: i64 = 2000;

pub(crate) async fn list(
    state: Arc<State>,
    call: Call<ChangesQuery>,
) -> api::Result<Json<Page<Change>>> {
    let query = &call.query;
    let limit = query.limit.unwrap_or(PAGE_DEFAULT);
    if !(1..=PAGE_MAX).contains(&limit) {
        return Err(Error::invalid_parameter(
            "limit",
            format!("`limit` must be between 1 and {PAGE_MAX}"),
        ));
    }
    let is_ascending = match query.sort.as_deref() {
        None | Some("-time") => false,
        Some("time") => true,
        Some(_) => {
            return Err(Error::invalid_parameter("sort", "`sort` must be `time` or `-time`"));
        }
    };
    let after = query.after.as_deref().map(cursor).transpose()?;
    let from_ms = query.from.unwrap_or(0);
    let to_ms = query.to.unwrap_or(i64::MAX);
    let request = ChangesRequest { from_ms, to_ms, limit: LISTED_MAX };
    let (mut changes, missing) = read(&state, &call.caller, &request, &[]).await?;
    if query.q.is_some() {
        let search = ListQuery { q: query.q.clone(), ..ListQuery::default() };
        changes.retain(|it| {
            let mut fields = [&it.user, &it.operation, &it.object].into_iter().chain(&it.servers);
            fields.any(|field| search.matches(field) || search.matches(&decoded(field)))
        });
    }
    if is_ascending {
        changes.reverse();
    }
    let total = changes.len();
    let first_at = |time: i64| {
        changes.partition_point(|it| if is_ascending { it.time < time } else { it.time > time })
    };
    let start = after.map_or(0, |(time, listed)| first_at(time).saturating_add(listed).min(total));
    let end = total.min(start + limit as usize);
    let next = changes.get(end).map(|it| format!("{}-{}", it.time, end - first_at(it.time)));
    Ok(Json(Page { items: changes.drain(start..end).collect(), next, total, missing }))
}

/// A cursor has the time of the next change, and the number of changes with that time that were already listed.
fn cursor(text: &str) -> api::Result<(i64, usize)> {
    let parts = text
        .split_once('-')
        .and_then(|(time, listed)| Some((time.parse().ok()?, listed.parse().ok()?)));
    parts.ok_or_else(|| {
        Error::invalid_parameter("after", "`after` must be the `next` of the previous page")
    })
}

/// The marks of a plot: elections and restarts, and the successful changes of `resources`, or of brokers if it is empty.
pub(crate) async fn marks(
    state: &State,
    caller: &Caller,
    axis: Axis,
    resources: &[(Kind, String)],
    skipped: &[Missing],
) -> Vec<Change> {
    if !caller.may(Kind::Cluster, &state.context.cluster, GET) {
        return Vec::new();
    }
    let request = ChangesRequest { from_ms: axis.from_ms, to_ms: axis.to_ms(), limit: MARKED_MAX };
    let (changes, _) = read(state, caller, &request, skipped).await.unwrap_or_default();
    let is_mark = |change: &Change| match change.kind {
        _ if change.outcome != ChangeRecord::DONE => false,
        ChangeKind::Election | ChangeKind::Start => true,
        ChangeKind::ProxyStart | ChangeKind::ProxyStop | ChangeKind::ProxyLoss => false,
        ChangeKind::Request if resources.is_empty() => change.operation == "UpdateBrokerConfig",
        ChangeKind::Request => named(change).iter().any(|it| resources.contains(it)),
    };
    changes.into_iter().filter(is_mark).take(MARKS_MAX).collect()
}

/// The changes that the caller may see, newest first. The broker groups in `skipped` are not asked.
async fn read(
    state: &State,
    caller: &Caller,
    request: &ChangesRequest,
    skipped: &[Missing],
) -> api::Result<(Vec<Change>, Vec<Missing>)> {
    let asking = state.context.admin()?.ask_masters(|cluster, master| async move {
        if skipped.iter().any(|it| it.broker == master.name) {
            return Ok(None);
        }
        cluster.changes_at(&master.address, request).await
    });
    let answers = Box::pin(asking).await?;
    let mut records = Vec::new();
    for (master, of_master) in answers.found {
        for mut record in of_master.unwrap_or_default() {
            if record.server.is_empty() {
                record.server.clone_from(&master.name);
            }
            records.push(record);
        }
    }
    let mut changes = merge(records);
    changes.retain(|it| caller.is_super() || is_visible(caller, it));
    Ok((changes, state::missing(&answers.missing)))
}

/// Of the requests, a team sees only those about its names, without the attempts of users who were refused.
fn is_visible(caller: &Caller, change: &Change) -> bool {
    let resources = named(change);
    let sight = caller.sight();
    if sight.is_team() && matches!(change.kind, ChangeKind::Request) {
        let is_foreign_attempt = change.outcome != ChangeRecord::DONE && !sight.user(&change.user);
        if resources.is_empty() || is_foreign_attempt {
            return false;
        }
    }
    resources.iter().all(|(kind, name)| caller.may(*kind, name, GET))
}

/// Sorts the records, newest first, and joins those of a request that was sent to several brokers.
fn merge(mut records: Vec<ChangeRecord>) -> Vec<Change> {
    /// The preceding changes in which the same request is looked for.
    const LOOK_BACK: usize = 64;
    records.sort_unstable_by(|one, other| other.cmp(one));
    records.dedup();
    let mut changes: Vec<Change> = Vec::new();
    for ChangeRecord { time_ms, operation, object, user, source, outcome, server } in records {
        let kind = match operation.as_str() {
            ChangeRecord::ELECTION => ChangeKind::Election,
            ChangeRecord::START => ChangeKind::Start,
            ChangeRecord::PROXY_START => ChangeKind::ProxyStart,
            ChangeRecord::PROXY_STOP => ChangeKind::ProxyStop,
            ChangeRecord::PROXY_LOSS => ChangeKind::ProxyLoss,
            _ => ChangeKind::Request,
        };
        let recent = changes
            .iter_mut()
            .rev()
            .take(LOOK_BACK)
            .take_while(|it| it.time - time_ms <= SAME_CHANGE_MS);
        let mut same = recent.filter(|it| {
            [&it.operation, &it.object, &it.user, &it.source, &it.outcome]
                == [&operation, &object, &user, &source, &outcome]
        });
        match same.find(|it| !it.servers.contains(&server)) {
            Some(change) => {
                change.servers.push(server);
                change.servers.sort();
            }
            None => changes.push(Change {
                time: time_ms,
                kind,
                user,
                source,
                operation,
                object,
                outcome,
                servers: vec![server],
            }),
        }
    }
    changes
}

/// The resources that the path or the details of a change name.
fn named(change: &Change) -> Vec<(Kind, String)> {
    let path = change.operation.split_once(" /v1/").map_or("", |it| it.1);
    let mut resources = Vec::from_iter(match path.split('/').collect::<Vec<_>>()[..] {
        ["topics", name, ..] => Some((Kind::Topic, decoded(name))),
        ["groups", name, ..] => Some((Kind::Group, decoded(name))),
        ["buses", bus, "rules", rule, ..] => Some((Kind::Rule, format!("{bus}/{rule}"))),
        ["buses", name, ..] | ["dead-letters", "rules" | "buses", name, ..] => {
            Some((Kind::Bus, name.to_owned()))
        }
        ["flows", name, ..] | ["dead-letters", "flows", name, ..] => {
            Some((Kind::Flow, name.to_owned()))
        }
        ["mirrors", name, ..] => Some((Kind::Mirror, name.to_owned())),
        ["connections", name, ..] => Some((Kind::Connection, name.to_owned())),
        ["destinations" | "api-destinations", name, ..] => {
            Some((Kind::Destination, name.to_owned()))
        }
        _ => None,
    });
    for (key, name) in change.object.split(' ').filter_map(|it| it.split_once('=')) {
        let kind = match key {
            "topic" => Kind::Topic,
            "group" | "groupName" | "consumerGroup" | "srcGroup" | "destGroup" => Kind::Group,
            "EventBusName" | "eventBusName" => Kind::Bus,
            _ => continue,
        };
        resources.push((kind, name.to_owned()));
    }
    resources.into_iter().map(with_stored_name).collect()
}

fn decoded(path: &str) -> String {
    percent_decode_str(path).decode_utf8_lossy().into_owned()
}

/// A request is recorded with the name that its caller wrote.
fn with_stored_name((kind, written): (Kind, String)) -> (Kind, String) {
    let name = match kind {
        Kind::Topic => Name::topic(&written).ok(),
        Kind::Group => Name::group(&written).ok(),
        _ => None,
    };
    (kind, name.map_or(written, Name::into_stored))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(time_ms: i64, operation: &str, object: &str, server: &str) -> ChangeRecord {
        let [operation, object, server] = [operation, object, server].map(str::to_owned);
        ChangeRecord { time_ms, operation, object, server, ..ChangeRecord::default() }
    }

    #[test]
    fn one_request_to_several_brokers_is_one_change_and_a_repeated_request_is_another() {
        let records = [(1, "a"), (2, "b"), (3, "a"), (9000, "b")];
        let changes = merge(
            records.map(|(time, server)| record(time, "UpdateTopic", "topic=t", server)).into(),
        );
        let listed: Vec<_> = changes.iter().map(|it| (it.time, it.servers.join(" "))).collect();
        assert_eq!(listed, [(9000, "b".into()), (3, "a b".into()), (1, "a".into())]);
    }

    #[test]
    fn resources_are_found_in_paths_and_details() {
        let change =
            &merge(vec![record(1, "POST /v1/groups/a%25b%7Cc/reset", "topic=t key=k", "p")])[0];
        assert_eq!(named(change), [(Kind::Group, "a%b|c".into()), (Kind::Topic, "t".into())]);

        let change = &merge(vec![record(1, "POST /v1/groups/a.g/reset", "topic=a.t", "p")])[0];
        assert_eq!(named(change), [(Kind::Group, "a%g".into()), (Kind::Topic, "a%t".into())]);
    }
}
