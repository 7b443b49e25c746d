//! Discovery for the catalogue: the types, producers and subscriptions that a master observes, stored in its log.
//!
//! A master writes when it sees something new, and once an hour for each type and producer that is still active.

pub(crate) mod memory;
pub mod requests;
mod table;
pub(crate) mod tally;
#[cfg(test)]
mod tests;
mod topic;

use broker_state::topics;
use protocol::body::SubscriptionData;
use protocol::body::catalog::Subscribed;
use protocol::{internal, name};
use tracing::debug;

use crate::broker::Broker;
use table::Table;

/// Whether a topic or group belongs to a user, and not to brokers, rules, flows or mirrors.
pub(crate) fn is_of_users(name: &str) -> bool {
    !name.starts_with('%') && !internal::is_of_proxies(name)
}

/// Reads the stored observations, unless that has been done. It blocks.
pub fn load(broker: &Broker) {
    let mut log = broker.discovery.log.lock();
    if !std::mem::replace(&mut log.is_loaded, true) {
        let stored = topic::read(&broker.store, &mut log);
        broker.discovery.table.lock().restore(stored);
    }
}

/// Writes what is due. With `is_last`, the broker stops, and all changed counts are due.
pub fn step(broker: &Broker, now_ms: i64, is_last: bool, can_write: bool) {
    load(broker);
    if !broker.config.load().discovery {
        return;
    }
    if !is_last && !broker.discovery.log.lock().is_pass_due(broker.state.topics.len()) {
        return broker.discovery.merge();
    }
    refresh(broker, now_ms);
    if !can_write {
        return;
    }
    let mut log = broker.discovery.log.lock();
    let (rows, is_full) = {
        let mut table = broker.discovery.table.lock();
        let is_full =
            table.take_deletions() | log.needs_snapshot(&broker.store, table.rows(), now_ms);
        (table.take_due(is_full, is_last), is_full)
    };
    if let Err(refusal) = topic::append(broker, &mut log, rows, is_full) {
        debug!(reason = %refusal.remark, "cannot write the observations of the catalogue");
        log.has_failed = true;
    }
}

/// Brings the table up to date with the counts of all threads, the consumers, and the deleted topics and groups.
pub(crate) fn refresh(broker: &Broker, now_ms: i64) {
    broker.discovery.merge();
    let config = broker.config.load();
    let is_topic = |topic: &str| {
        !topics::is_system(&config, topic) && broker.state.topics.made(topic).is_some()
    };
    let is_group = |group: &str| broker.state.groups.get(group).is_some();
    let mut found = if config.discovery { subscriptions(broker, now_ms) } else { Vec::new() };
    found.retain(|(topic, it)| {
        is_recorded(topic, &it.group) && is_topic(topic) && is_group(&it.group)
    });
    let table: &mut Table = &mut broker.discovery.table.lock();
    for (topic, subscribed) in found {
        table.subscribe(&topic, subscribed);
    }
    table.prune(now_ms, is_topic, is_group);
}

pub(crate) fn is_recorded(topic: &str, group: &str) -> bool {
    is_of_users(topic) && is_of_users(group) && !name::is_system_group(group)
}

/// The subscriptions that the broker has in memory, each with its topic.
fn subscriptions(broker: &Broker, now_ms: i64) -> Vec<(String, Subscribed)> {
    let mut found = Vec::new();
    let mut add = |group: &str, topic: &str, filter: &str, is_sql: bool, last_ms: i64| {
        let filter = Some(if filter.trim() == "*" { "" } else { filter.trim() }.to_owned());
        let group = group.to_owned();
        found.push((topic.to_owned(), Subscribed { group, filter, is_sql, last_ms }));
    };
    let mut of_member = |group: &str, it: &SubscriptionData| {
        add(group, &it.topic, &it.sub_string, it.expression_type == "SQL92", now_ms);
    };
    broker.clients.visit_subscriptions(&mut of_member);
    broker.grpc_consumers.visit_subscriptions(&mut of_member);
    for pops in broker.state.pops.all() {
        let last = pops.last_request.lock().clone();
        if last.at_ms > 0 {
            add(&pops.group, &pops.topic, &last.filter, last.is_sql, last.at_ms);
        }
    }
    broker.figures.pull_filters.visit(|group, topic, tags| add(group, topic, tags, false, 0));
    found
}
