//! Checks whether the clocks of servers differ.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use protocol::body::broker_time_ms;
use protocol::body::history::BrokerHealth;
use protocol::request::RequestCode;
use remoting::clock;
use remoting::peer_clock::{self, Reading};
use serde_json::json;
use tokio::time::timeout;

use super::finding::{Finding, FindingCode as Code};
use crate::cluster::Cluster;
use crate::masters::QUERY_TIMEOUT;

const LOCAL: &str = "the local clock";

/// Compares a broker's clock with the local one.
pub(super) fn of_broker(
    name: &str,
    address: &str,
    runtime: &BTreeMap<String, String>,
    local_ms: i64,
    round_trip: Duration,
) -> Option<Finding> {
    // The uptime is rounded down to whole seconds, so add half a second.
    let server_ms = broker_time_ms(runtime)?.saturating_add(500);
    let reading = Reading { server_ms, local_ms, round_trip };
    Some(match reading.difference_ms() {
        Some(ahead_ms) => finding(name, address, ahead_ms, LOCAL),
        None => Finding::ok(
            format!("clock of {name} ({address})"),
            "the broker's clock is within 2 seconds of the local clock",
        ),
    })
}

pub(super) async fn of_nameservers(cluster: &Cluster) -> Vec<Finding> {
    let addresses = cluster.all_nameservers().await;
    of_servers(cluster, "nameserver", RequestCode::GetNamesrvConfig, &addresses).await
}

pub(super) async fn of_controllers(cluster: &Cluster, addresses: &[String]) -> Vec<Finding> {
    of_servers(cluster, "controller", RequestCode::GetControllerConfig, addresses).await
}

/// RocketMQ's servers do not report their time, and a server that does not answer has its own finding.
async fn of_servers(
    cluster: &Cluster,
    kind: &str,
    code: RequestCode,
    addresses: &[String],
) -> Vec<Finding> {
    let mut calls = Vec::new();
    for address in addresses {
        calls.push(async move {
            let started = clock::instant();
            let reply = timeout(QUERY_TIMEOUT, cluster.plain(address, code, Vec::new())).await;
            let server_ms = peer_clock::reported(&reply.ok()?.ok()?)?;
            let reading =
                Reading { server_ms, local_ms: clock::now_ms(), round_trip: started.elapsed() };
            Some(finding(kind, address, reading.difference_ms()?, LOCAL))
        });
    }
    join_all(calls).await.into_iter().flatten().collect()
}

/// Proxies compare their clocks with those of the masters. Each proxy gets one finding, for its largest difference.
pub(super) fn of_proxies(health: &[(String, BrokerHealth)]) -> Vec<Finding> {
    let mut findings = BTreeMap::new();
    for proxy in health.iter().flat_map(|(_, it)| &it.proxies) {
        let largest = proxy.clock_differences.iter().max_by_key(|(_, ms)| ms.unsigned_abs());
        if let Some((broker, ahead_ms)) = largest {
            let server = format!("proxy {}", proxy.name);
            let address = proxy.urls.first().unwrap_or(&proxy.id);
            let found =
                finding(&server, address, *ahead_ms, &format!("the clock of broker {broker}"));
            findings.insert((&proxy.id, address), found);
        }
    }
    findings.into_values().collect()
}

fn finding(server: &str, address: &str, ahead_ms: i64, reference: &str) -> Finding {
    let seconds = ahead_ms.saturating_add(ahead_ms.signum() * 500) / 1000;
    let direction = if seconds > 0 { "ahead of" } else { "behind" };
    let message = format!("is {} seconds {direction} {reference}", seconds.abs());
    let advice = "synchronize both clocks with NTP; delivery times, schedules, retention and searches by time depend on them";
    let values = json!({"server": server, "address": address, "seconds": seconds});
    Finding::warning(format!("clock of {server} ({address})"), message, advice)
        .coded(Code::ClockSkew, values)
}

#[cfg(test)]
mod tests {
    use protocol::body::history::ProxyReport;

    use super::*;
    use crate::doctor::Severity;

    #[test]
    fn clocks_are_compared_by_what_a_broker_says_of_its_start() {
        let of = |started: &str| {
            let runtime = [
                ("bootTimestamp", started),
                ("runtime", "[ 0 days, 0 hours, 1 minutes, 30 seconds ]"),
            ];
            let runtime = runtime.map(|(key, value)| (key.to_owned(), value.to_owned())).into();
            of_broker("b", "h:1", &runtime, 100_000, Duration::ZERO)
        };
        assert_eq!(of("9700").unwrap().severity, Severity::Ok);
        assert_eq!(of("69500").unwrap().message, "is 60 seconds ahead of the local clock");
        assert!(of("").is_none());
    }

    #[test]
    fn a_proxy_that_several_masters_list_has_one_finding() {
        let clock_differences = [("a".to_owned(), 3_000), ("b".to_owned(), -24_990)].into();
        let late =
            ProxyReport { id: "late".to_owned(), clock_differences, ..ProxyReport::default() };
        let health =
            BrokerHealth { proxies: vec![late, ProxyReport::default()], ..BrokerHealth::default() };
        let findings = of_proxies(&[("a".to_owned(), health.clone()), ("b".to_owned(), health)]);
        let messages: Vec<_> = findings.iter().map(|it| it.message.as_str()).collect();
        assert_eq!(messages, ["is 25 seconds behind the clock of broker b"]);
    }
}
