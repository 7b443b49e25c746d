//! The proxies of release 0.5.0, which do not sign their PROXY protocol headers.

use std::net::IpAddr;

use broker_core::broker::Broker;
use remoting::clock;

use crate::level::PROXIES_KNOWN_AFTER;

/// Whether such a proxy may run at `address`. A master learns their addresses from their reports, which need the
/// cluster credentials. Until all have reported, it trusts every peer, as 0.5.0 does.
pub(crate) fn is_unsigned_proxy(broker: &Broker, address: IpAddr) -> bool {
    // With a list, release 0.5.0 trusts no other peer either.
    let has_list = broker.config.load().tls.admission.trusted_proxies.is_some();
    if has_list || broker.follows || !broker.store.level().is_first() {
        return false;
    }

    let reports = broker.history.proxies.reported_from(address, clock::instant());
    broker.running() < PROXIES_KNOWN_AFTER || reports.iter().any(|report| report.level.is_first())
}
