//! Describes what a master has done with a message when it confirms the send.

use broker_state::config::FlushMode;
use replication::replica_set::ReplicaSet;

use crate::broker::Broker;

/// The promise that applies at the moment, in a few words. A slave makes none.
pub fn promise(broker: &Broker) -> Option<String> {
    let leader = broker.leader.get()?;
    let config = broker.config.load();
    let count = |set: &ReplicaSet| set.awaited_count();
    let copies = leader.copies_for_senders().unwrap_or_else(|| leader.ask(count));

    Some(match (config.flush, copies) {
        (FlushMode::Async, 1) if leader.awaits_slave() => "2 replicas".to_owned(),
        (FlushMode::Async, 1) => "memory only".to_owned(),
        (_, 1) if leader.awaits_slave() => "flush and slave".to_owned(),
        (_, 1) => "flush".to_owned(),
        (FlushMode::Sync, _) => format!("flush on {copies} replicas"),
        (FlushMode::Auto | FlushMode::Async, _) => format!("{copies} replicas"),
    })
}
