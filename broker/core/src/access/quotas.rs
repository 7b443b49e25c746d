//! Enforces the quotas of the cluster.
//!
//! Only brokers enforce them; a proxy names its client in its own requests. The masters read each
//! other's usage twice a second (`exchange`). Each one then allows its share of every rate
//! (`meters`), and adds the storage and the queues of the others to its own (`ledger`). Usage is
//! kept in memory only, so a new master measures it again.

pub mod deliveries;
pub mod exchange;
pub mod kafka_consumers;
pub mod ledger;
mod meters;
pub mod of_proxy;
pub mod queues;
pub mod sends;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use auth::Principal;
use auth::quota::{Of, Quota, Rules};
use broker_state::records::Kind;
use protocol::json;
use remoting::peer::Peer;

use crate::broker::Broker;
use ledger::Compiled;

/// How long one send may be kept waiting: clients give up after three seconds.
pub const WAIT_MAX: Duration = Duration::from_secs(2);

/// The quotas in force, if there are any. Those of the cluster replace those of the broker's key.
pub fn rules(broker: &Broker) -> Option<Arc<Rules>> {
    let generation = broker.state.quota_changes.load(Ordering::Acquire);
    let config = broker.config.load();
    let compiled = broker.quotas.compiled.load();
    if compiled.generation == generation && Arc::ptr_eq(&compiled.of_key, &config.quotas) {
        return compiled.rules.clone();
    }
    compile(broker, generation, config.quotas.clone())
}

#[cold]
fn compile(broker: &Broker, generation: u64, of_key: Arc<Vec<Quota>>) -> Option<Arc<Rules>> {
    let stored = broker.state.records.values(Kind::Quota);
    let quotas = stored
        .values()
        .filter_map(|text| json::read::<Quota>(text.as_bytes()).ok())
        .chain(of_key.iter().cloned());
    let access = broker.state.users.access();
    let names_of = |role: &str| access.role(role).map_or_else(Vec::new, |it| it.names.clone());
    let rules = Rules::new(quotas, names_of);

    let rules = (!rules.is_empty()).then(|| Arc::new(rules));
    broker.quotas.compiled.store(Arc::new(Compiled { generation, of_key, rules: rules.clone() }));
    rules
}

/// The number of connections that a user may have to this broker.
pub fn connections_max(broker: &Broker, principal: &Principal) -> Option<u64> {
    let rules = rules(broker).filter(|_| !principal.is_member())?;
    rules.find(Of::User, principal.name())?.connections
}

/// Whether the peer may name another client, whose quota its request then uses.
pub fn may_name_client(broker: &Broker, peer: &Peer, principal: Option<&Principal>) -> bool {
    peer.is_inside
        || principal.is_some_and(Principal::is_super)
        || !broker.config.load().authenticates
}
