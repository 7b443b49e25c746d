//! The brokers of this group, as nameservers know them.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::time::Duration;

use broker_core::broker::Broker;
use broker_state::config::Config;
use protocol::body::ClusterInfo;
use protocol::json;
use protocol::request::RequestCode;
use remoting::pool::Pool;
use replication::Replica;

/// A broker that waits for other replicas is registered under its id plus this. Nameservers and clients prefer low ids,
/// so they never take it for the acting master beside a slave that serves.
pub(super) const WAITING_ID_MIN: i64 = 1_000_000_000;

const TIMEOUT: Duration = Duration::from_secs(1);
/// A master counts as unlisted after so many checks in a row. That is longer than it needs to register again with
/// nameservers that have restarted.
const UNLISTED_CHECKS: u32 = 4;
const CHECK_PERIOD: Duration = Duration::from_secs(5);

/// Where the others serve clients, by id, from the first nameserver that knows any.
pub(super) async fn addresses(broker: &Broker) -> BTreeMap<i64, String> {
    registered(&broker.pool, &broker.config.load_full()).await
}

/// The same for a process that has no role yet.
pub(super) async fn registered(pool: &Pool, config: &Config) -> BTreeMap<i64, String> {
    for nameserver in &config.nameservers {
        let mut others = listed(pool, nameserver, &config.name).await.unwrap_or_default();
        others.retain(|id, address| *id < WAITING_ID_MIN && *address != config.address());
        if !others.is_empty() {
            return others;
        }
    }
    BTreeMap::new()
}

/// The members of a group at one nameserver; `None` if it does not answer or does not know the group.
async fn listed(pool: &Pool, nameserver: &str, group: &str) -> Option<BTreeMap<i64, String>> {
    let code = RequestCode::GetBrokerClusterInfo;
    let reply = pool.ask_plain(nameserver, code, Vec::new(), TIMEOUT).await.ok()?;
    let mut info: ClusterInfo = json::read(&reply.body).ok()?;
    Some(info.broker_addr_table.remove(group)?.broker_addrs)
}

/// Reports an elected master that replicates to this slave, but has lost all nameservers. Its controllers cannot see that.
pub(super) async fn watch_master(
    broker: &Broker,
    replica: &Replica,
    epoch: Option<i32>,
) -> Infallible {
    let Some(epoch) = epoch else { std::future::pending::<Infallible>().await };
    let mut checks = 0;
    loop {
        tokio::time::sleep(CHECK_PERIOD).await;
        checks = if is_master_unlisted(broker).await { checks + 1 } else { 0 };
        if checks == UNLISTED_CHECKS {
            checks = 0;
            replica.report_unlisted_master(epoch);
        }
    }
}

/// Every nameserver must list this slave and no master. Otherwise two brokers that reach different nameservers would
/// replace each other in turn.
async fn is_master_unlisted(broker: &Broker) -> bool {
    let config = broker.config.load_full();
    let nameservers = broker.pool.names.current(&config.nameservers);
    for nameserver in &nameservers {
        let members = listed(&broker.pool, nameserver, &config.name).await.unwrap_or_default();
        if members.contains_key(&0) || members.values().all(|it| *it != config.address()) {
            return false;
        }
    }
    !nameservers.is_empty()
}
