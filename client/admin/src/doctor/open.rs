//! Finds brokers that serve other machines without access control, directly or through a proxy.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

use protocol::body::history::BrokerHealth;
use serde_json::json;

use super::finding::{Finding, FindingCode as Code};

/// One warning for all open brokers, which are given by name and settings.
pub(super) fn finding<'a>(
    brokers: impl Iterator<Item = (&'a str, &'a BTreeMap<String, String>)>,
    health: &[(String, BrokerHealth)],
) -> Option<Finding> {
    let is_outside = |ip: IpAddr| !ip.to_canonical().is_loopback();
    let has_outside_proxy = |name: &str| {
        let of_broker = health.iter().filter(|(broker, _)| broker == name);
        let proxies = of_broker.flat_map(|(_, health)| &health.proxies);
        let mut addresses = proxies.flat_map(|proxy| &proxy.addresses);
        addresses.any(|text| text.parse::<SocketAddr>().is_ok_and(|it| is_outside(it.ip())))
    };

    let mut open = BTreeSet::new();
    for (name, settings) in brokers.filter(|(_, settings)| !settings.is_empty()) {
        let is_on = |key: &str| settings.get(key).is_some_and(|it| it.eq_ignore_ascii_case("true"));
        // RocketMQ 4.x has only `aclEnable`, and listens on all addresses.
        let bind = settings.get("bindAddress").and_then(|text| text.parse::<IpAddr>().ok());
        let is_reachable = bind.is_none_or(is_outside) || has_outside_proxy(name);
        if is_reachable && !is_on("authenticationEnabled") && !is_on("aclEnable") {
            open.insert(name);
        }
    }

    let names = Vec::from_iter(open).join(", ");
    let message = format!(
        "the cluster is open: every client that reaches it from another machine can read and change everything on {names}"
    );
    let advice =
        "set `auth.enabled=true` on all servers, or keep untrusted clients off this network";
    (!names.is_empty()).then(|| {
        Finding::warning("access control", message, advice)
            .coded(Code::OpenCluster, json!({"brokers": names}))
    })
}

#[cfg(test)]
mod tests {
    use protocol::body::history::ProxyReport;

    use super::*;

    #[test]
    fn a_broker_without_access_control_is_open_if_it_or_its_proxy_is_beyond_loopback() {
        for (bind, authenticates, proxy, is_open) in [
            ("127.0.0.1", "false", "127.0.0.1:8081", false),
            ("0.0.0.0", "false", "127.0.0.1:8081", true),
            ("127.0.0.1", "false", "[::]:8081", true),
            ("0.0.0.0", "true", "0.0.0.0:8081", false),
        ] {
            let settings = [("bindAddress", bind), ("authenticationEnabled", authenticates)];
            let settings =
                BTreeMap::from(settings.map(|(key, value)| (key.to_owned(), value.to_owned())));
            let report = ProxyReport { addresses: vec![proxy.to_owned()], ..Default::default() };
            let health = BrokerHealth { proxies: vec![report], ..Default::default() };

            let found = finding([("b", &settings)].into_iter(), &[("b".to_owned(), health)]);
            assert_eq!(found.is_some(), is_open, "{settings:?} {proxy}");
        }
    }
}
