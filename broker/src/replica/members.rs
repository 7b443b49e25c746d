//! The brokers of this group, as nameservers know them.

use std::collections::BTreeMap;
use std::time::Duration;

use broker_core::broker::Broker;
use broker_state::config::Config;
use protocol::body::ClusterInfo;
use protocol::json;
use protocol::request::RequestCode;
use remoting::pool::Pool;

/// A broker that waits for other replicas is registered under its id plus this. Nameservers and clients prefer low ids,
/// so they never take it for the acting master beside a slave that serves.
pub(super) const WAITING_ID_MIN: i64 = 1_000_000_000;

const TIMEOUT: Duration = Duration::from_secs(1);

/// Where the others serve clients, by id, from the first nameserver that knows any.
pub(super) async fn addresses(broker: &Broker) -> BTreeMap<i64, String> {
    registered(&broker.pool, &broker.config.load_full()).await
}

/// The same for a process that has no role yet.
pub(super) async fn registered(pool: &Pool, config: &Config) -> BTreeMap<i64, String> {
    for nameserver in &config.nameservers {
        let code = RequestCode::GetBrokerClusterInfo;
        let reply = pool.ask_plain(nameserver, code, Vec::new(), TIMEOUT).await;
        let info = reply.ok().and_then(|reply| json::read::<ClusterInfo>(&reply.body).ok());
        let group = info.and_then(|mut info| info.broker_addr_table.remove(&config.name));
        let mut others = group.map(|group| group.broker_addrs).unwrap_or_default();
        others.retain(|id, address| *id < WAITING_ID_MIN && *address != config.address());
        if !others.is_empty() {
            return others;
        }
    }
    BTreeMap::new()
}
