//! Admin requests, one file for each subject.

pub mod cleaning;
pub mod clients;
pub mod cold;
pub mod config;
pub mod groups;
pub mod hidden;
pub mod layout;
pub mod listing;
pub mod lite;
pub mod offsets;
pub mod once;
pub mod pop_transfer;
pub mod purge;
pub mod queue;
pub mod reset;
pub mod roles;
pub mod runtime;
pub mod size;
pub mod static_topics;
pub mod subscriptions;
pub mod timers;
pub mod topics;
pub mod transactions;
mod unused;
pub mod users;
mod views;

use std::collections::{BTreeMap, BTreeSet};

use broker_core::broker::Broker;
use broker_state::error::{invalid, unreadable};
use protocol::reply::Refusal;
use store::QueueRef;

/// Limit (Topics and groups): Topics or groups that one request deletes.
const DELETIONS_MAX: usize = 10_000;

/// The distinct names in the list `field` of a request that deletes several topics or groups.
fn to_delete(field: &str, names: Vec<String>) -> Result<BTreeSet<String>, Refusal> {
    if !(1..=DELETIONS_MAX).contains(&names.len()) {
        return Err(invalid(format_args!(
            "{field} has {} names; send between 1 and {DELETIONS_MAX} in one request",
            names.len()
        )));
    }
    Ok(names.into_iter().collect())
}

/// When the message at an offset of a queue was stored; 0 where there is none. Reads the disk.
pub(crate) fn stored_at(broker: &Broker, queue: QueueRef, offset: i64) -> Result<i64, Refusal> {
    if offset < 0 {
        return Ok(0);
    }
    Ok(broker.store.store_time_at(queue, offset).map_err(unreadable)?.unwrap_or(0))
}

/// Refuses the attributes of a topic or a group that the previous release would ignore, while it may share the cluster.
fn require_level(broker: &Broker, attributes: &BTreeMap<String, String>) -> Result<(), Refusal> {
    let level = broker.store.level();
    protocol::attributes::features(attributes).try_for_each(|it| level.require(it)).map_err(invalid)
}
