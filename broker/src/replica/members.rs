//! The brokers of this group, as nameservers know them.

use std::collections::BTreeMap;
use std::time::Duration;

use protocol::body::ClusterInfo;
use protocol::json;
use protocol::request::RequestCode;

use crate::broker::Broker;

const TIMEOUT: Duration = Duration::from_secs(1);

/// Where the others serve clients, by id, from the first nameserver that knows any.
pub(super) async fn addresses(broker: &Broker) -> BTreeMap<i64, String> {
    let config = broker.config.load_full();
    for nameserver in &config.nameservers {
        let code = RequestCode::GetBrokerClusterInfo;
        let reply = broker.pool.ask_plain(nameserver, code, Vec::new(), TIMEOUT).await;
        let info = reply.ok().and_then(|reply| json::read::<ClusterInfo>(&reply.body).ok());
        let group = info.and_then(|mut info| info.broker_addr_table.remove(&config.name));
        let mut others = group.map(|group| group.broker_addrs).unwrap_or_default();
        others.retain(|_, address| *address != config.address());
        if !others.is_empty() {
            return others;
        }
    }
    BTreeMap::new()
}
