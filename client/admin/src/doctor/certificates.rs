//! Checks when the certificates of nameservers, controllers, brokers and proxies expire.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::join_all;
use protocol::body::ClusterInfo;
use protocol::body::history::{BrokerHealth, CertificateExpiry};
use protocol::request::RequestCode;
use remoting::clock;
use remoting::pool::host_of;
use remoting::tls::{expiry, presented_certificate};
use serde_json::json;
use tokio::time::timeout;

use super::finding::{Finding, FindingCode as Code};
use crate::cluster::Cluster;
use crate::masters::QUERY_TIMEOUT;

const DAY_MS: i64 = 86_400_000;
/// A certificate gets a warning during its last days.
const WARNING_DAYS: i64 = 30;
const SERVERS_NAMED_MAX: usize = 3;

/// Certificates, each with a server that uses it.
pub(super) type Used = Vec<(String, CertificateExpiry)>;

/// Asks servers for their certificates.
#[derive(Debug, Clone, Copy)]
pub(super) struct Reader<'a> {
    pub cluster: &'a Cluster,
    /// Whether a server that reports no certificate, such as RocketMQ, is tried with a handshake. A server without TLS
    /// logs the attempt, so checks that are repeated all the time do not make it.
    pub shakes_hands: bool,
}

impl Reader<'_> {
    pub(super) async fn of_nameservers(self) -> Used {
        let addresses = self.cluster.all_nameservers().await;
        self.of("nameserver", RequestCode::GetNamesrvConfig, addresses).await
    }

    pub(super) async fn of_brokers(self, info: &ClusterInfo) -> Used {
        let all = info.broker_addr_table.values().flat_map(|it| it.broker_addrs.values());
        let addresses = all.cloned().collect();
        self.of("broker", RequestCode::GetBrokerConfig, addresses).await
    }

    pub(super) async fn of_controllers(self, addresses: Vec<String>) -> Used {
        self.of("controller", RequestCode::GetControllerConfig, addresses).await
    }

    async fn of(self, kind: &str, code: RequestCode, addresses: Vec<String>) -> Used {
        let mut calls = Vec::new();
        for address in &addresses {
            calls.push(self.of_server(code, address));
        }
        let mut used = Used::new();
        for (address, found) in addresses.iter().zip(join_all(calls).await) {
            used.extend(found.into_iter().map(|it| (format!("{kind} {address}"), it)));
        }
        used
    }

    async fn of_server(self, code: RequestCode, address: &str) -> Vec<CertificateExpiry> {
        // A server that does not answer has its own finding.
        let asking = timeout(QUERY_TIMEOUT, self.cluster.plain(address, code, Vec::new()));
        let Ok(reply) = asking.await else { return Vec::new() };
        if let Some(reported) = reply.ok().and_then(|reply| expiry::reported(&reply)) {
            return reported;
        }
        if !self.shakes_hands || self.cluster.relaying_proxy().is_some() {
            return Vec::new();
        }
        let reading = Box::pin(presented_certificate(address, host_of(address)));
        timeout(QUERY_TIMEOUT, reading).await.ok().flatten().into_iter().collect()
    }
}

pub(super) fn of_proxies(health: &[(String, BrokerHealth)]) -> Used {
    let mut used = Used::new();
    for proxy in health.iter().flat_map(|(_, it)| &it.proxies) {
        let server = format!("proxy {}", proxy.urls.first().unwrap_or(&proxy.name));
        used.extend(proxy.certificates.iter().map(|it| (server.clone(), it.clone())));
    }
    used
}

/// One finding for each certificate that has expired or expires soon, however many servers use it.
pub(super) fn findings(used: Used, now_ms: i64) -> Vec<Finding> {
    let mut servers = BTreeMap::<CertificateExpiry, BTreeSet<String>>::new();
    for (server, certificate) in used {
        servers.entry(certificate).or_default().insert(server);
    }
    let mut findings: Vec<_> =
        servers.iter().filter_map(|(it, servers)| finding(it, servers, now_ms)).collect();
    if findings.is_empty() && servers.keys().any(|it| !it.file.is_empty()) {
        let message = format!("no certificate expires within {WARNING_DAYS} days");
        findings.push(Finding::ok("certificates", message));
    }
    findings
}

fn finding(it: &CertificateExpiry, servers: &BTreeSet<String>, now_ms: i64) -> Option<Finding> {
    let left_ms = it.expires_ms.saturating_sub(now_ms);
    if left_ms > WARNING_DAYS * DAY_MS {
        return None;
    }
    let named: Vec<_> = servers.iter().take(SERVERS_NAMED_MAX).map(String::as_str).collect();
    let mut named = named.join(", ");
    if servers.len() > SERVERS_NAMED_MAX {
        named += &format!(" and {} more", servers.len() - SERVERS_NAMED_MAX);
    }
    let days = (left_ms / DAY_MS).abs();
    let time = clock::rfc3339(it.expires_ms);
    let values = json!({"servers": named, "file": it.file, "subject": it.subject, "days": days, "expiresMs": it.expires_ms});
    let kind = if it.is_authority { "CA certificate" } else { "certificate" };
    let subject =
        format!("certificate {}", if it.file.is_empty() { &it.subject } else { &it.file });
    let what = format!("the {kind} `{}` of {named}", it.subject);
    let advice =
        "renew the certificate and replace its file; servers reload the file without a restart";
    Some(if left_ms < 0 {
        let message = format!("{what} expired at {time}, so peers that verify it cannot connect");
        Finding::problem(subject, message, advice).coded(Code::CertificateExpired, values)
    } else {
        Finding::warning(subject, format!("{what} expires in {days} days, at {time}"), advice)
            .coded(Code::CertificateExpiring, values)
    })
}
