//! The figures of topics and groups, in pages that can omit unchanged rows (codes 300040 to 300043).

mod groups;
mod messages;
mod offsets;
pub mod promised;
mod queue;
mod size;
pub mod tag_lag;
#[cfg(test)]
mod tests;
mod topics;

use std::hash::Hash;
use std::sync::Arc;

use broker_core::access::permit::sight;
use broker_core::answer::{Context, Outcome, body};
use broker_core::broker::Broker;
use broker_core::lite::Rules;
use broker_state::error::failed;
use broker_state::figures::{Budget, Changes, in_page};
use broker_state::names::Start;
use parking_lot::Mutex;
use protocol::body::{
    FiguresPage, FiguresRequest, FiguresVersion, GroupFigures, OTHER_TOPICS, names_digest,
};
use protocol::frame::Command;
use protocol::header::Empty;
use remoting::clock;

use crate::visible;
use groups::Selection;
pub use messages::in_flight;
pub use offsets::search_offsets;

/// The most topics, or groups and subscriptions together, that one page covers.
const PAGE_ROWS: usize = 4000;

/// Code 300040.
pub fn topic_page(context: &Context<'_>) -> Outcome {
    let broker = context.broker;
    let request = context.body::<FiguresRequest>()?;
    let mut page = empty_page(broker);
    let budget = Budget::start();
    let row = |name: &str| topics::figures(broker, name, page.now_ms, &budget);
    let sight = sight(context);
    match (&request.topic, &request.lite_topics) {
        (Some(topic), _) if !sight.topic(topic) => {}
        (Some(parent), Some(selection)) => {
            topics::add_lite_topics(broker, parent, &request.from, selection, &mut page);
        }
        (Some(topic), None) => {
            page.rows = row(topic).into_iter().collect();
            if let Some(topic) =
                broker.state.topics.made(topic).filter(|_| broker.store.is_tiered())
            {
                let time_ms = topic.retention.time_ms(broker.store.default_retention_ms());
                page.tiered_retention_ms = Some(time_ms.unwrap_or(i64::MAX));
            }
        }
        (None, _) => {
            let table = &broker.state.topics.names;
            let mut names =
                visible::names(table, &request.from, PAGE_ROWS + 1, &|it| sight.topic(it));
            let next = names.drain(PAGE_ROWS.min(names.len())..).next();
            page.rows = names.iter().filter_map(|name| row(name)).collect();
            page.next = next.map(|name| name.to_string());
            if sight.is_complete() {
                let is_gone = |name: &Arc<str>| names.binary_search(name).is_err();
                let range = in_page(&request.from, page.next.as_deref());
                broker_state::figures::prune(
                    &mut broker.figures.last_stored.lock(),
                    range,
                    is_gone,
                );
                broker_state::figures::prune(&mut broker.figures.sizes.lock(), range, is_gone);
                omit_unchanged(&broker.figures.topics, &request, &mut page, |row| &row.name);
            } else {
                // All clients share the versions of rows, so a page with hidden names is always whole.
                page.names = names_digest(page.rows.iter().map(|row| row.name.as_str()));
            }
        }
    }

    // The writer of RocketMQ's JSON has no form for the time of a `Retention`.
    Ok(Command::reply(&Empty {}).with_body(serde_json::to_vec(&page).map_err(failed)?))
}

/// Code 300041.
pub fn group_page(context: &Context<'_>) -> Outcome {
    let broker = context.broker;
    let request = context.body::<FiguresRequest>()?;
    let mut page = empty_page(broker);
    let budget = Budget::start();
    let topic = request.topic.as_deref();
    let with_queues = request.group.is_some();
    let selection = Selection { topic, with_queues, now_ms: page.now_ms, budget: &budget };
    let sight = sight(context);
    let table = &broker.state.groups.names;
    let mut names: Vec<Arc<str>> = match (&request.group, topic) {
        (Some(group), _) => vec![group.as_str().into()],
        (None, Some(topic)) => consumers_of(broker, topic, &request.from),
        (None, None) => visible::names(table, &request.from, PAGE_ROWS + 1, &|it| sight.group(it)),
    };
    names.retain(|name| sight.group(name));
    let mut size = 0;
    for name in &names {
        if size >= PAGE_ROWS {
            page.next = Some(name.to_string());
            break;
        }
        let mut row = groups::figures(broker, name, &selection);
        if let Some(row) = &mut row {
            row.subscriptions.retain(|it| it.topic == OTHER_TOPICS || sight.topic(&it.topic));
        }
        size += 1 + row.as_ref().map_or(0, |row| row.subscriptions.len());
        page.rows.extend(
            row.filter(|it| with_queues || topic.is_none() || !it.subscriptions.is_empty()),
        );
    }
    if with_queues {
        let subscriptions = page.rows.iter_mut().flat_map(|row| &mut row.subscriptions);
        let mut queues: Vec<_> = subscriptions.flat_map(|it| &mut it.queues).collect();
        queues.sort_by_key(|it| (it.stuck_since_ms.is_none(), it.progress.oldest_ms));
        messages::describe(context, queues.into_iter().filter_map(|it| it.head.as_mut()));
    } else if topic.is_none() && !sight.is_complete() {
        page.names = names_digest(page.rows.iter().map(|row| row.name.as_str()));
    } else if topic.is_none() {
        let is_gone = |name: &Arc<str>| names.binary_search(name).is_err();
        let range = in_page(&request.from, page.next.as_deref());
        broker_state::figures::prune(&mut broker.figures.progress.lock(), range, is_gone);
        omit_unchanged(&broker.figures.groups, &request, &mut page, |row| &row.name);
    }
    body(&page)
}

/// The figures of all groups, without their queues. This reads the disk.
///
/// Together they would be larger than the groups themselves, so they are made one at a time.
pub fn groups(broker: &Broker, now_ms: i64) -> impl Iterator<Item = GroupFigures> {
    let budget = Budget::start();
    let names = broker.state.groups.names.page(Start::Name(""), usize::MAX);
    let is_gone = |name: &Arc<str>| names.binary_search(name).is_err();
    broker_state::figures::prune(&mut broker.figures.progress.lock(), in_page("", None), is_gone);
    names.into_iter().filter_map(move |name| {
        let selection = Selection { topic: None, with_queues: false, now_ms, budget: &budget };
        groups::figures(broker, &name, &selection)
    })
}

fn empty_page<T: Default>(broker: &Broker) -> FiguresPage<T> {
    let store = &broker.store;
    FiguresPage {
        version: FiguresVersion { started_ms: broker.started_ms, counter: 0 },
        now_ms: clock::now_ms(),
        retention_ms: (!store.is_tiered()).then(|| store.retention().reserved_ms),
        default_retention_ms: Some(store.default_retention_ms()),
        ..FiguresPage::default()
    }
}

/// The sorted names, from `from` on, of the groups that may consume a topic.
fn consumers_of(broker: &Broker, topic: &str, from: &str) -> Vec<Arc<str>> {
    let mut names = broker.state.offsets.groups_of(topic);
    names.extend(broker.clients.groups_consuming(topic));
    names.extend(broker.grpc_consumers.groups_consuming(topic));
    names.extend(broker.state.pops.groups_of(topic));
    if broker.state.topics.made(topic).is_some_and(|it| it.is_lite()) {
        let mut bound = broker.state.groups.all();
        bound.retain(|it| Rules(it).parent() == Some(topic));
        names.extend(bound.iter().map(|it| it.group_name.clone()));
    }
    names.retain(|name| name.as_str() >= from);
    names.sort_unstable();
    names.dedup();
    names.into_iter().map(Arc::from).collect()
}

/// Sets the version of a page, and removes the rows that the client already has.
fn omit_unchanged<T: Hash>(
    changes: &Mutex<Changes>,
    request: &FiguresRequest,
    page: &mut FiguresPage<T>,
    name: fn(&T) -> &str,
) {
    let since = request.since.filter(|it| it.started_ms == page.version.started_ms);
    page.names = names_digest(page.rows.iter().map(name));
    let mut changes = changes.lock();
    let is_gone = |known: &Arc<str>| page.rows.binary_search_by(|it| name(it).cmp(known)).is_err();
    broker_state::figures::prune(
        &mut changes.rows,
        in_page(&request.from, page.next.as_deref()),
        is_gone,
    );
    page.rows.retain(|row| changes.record(name(row), row) > since.map_or(0, |it| it.counter));
    page.version.counter = changes.counter;
}
