//! Finds the proxies that hang. The kernel still accepts connections for such a process, but nothing answers on them.

use std::collections::BTreeMap;

use futures_util::future::join_all;
use protocol::body::history::BrokerHealth;
use remoting::pool::host_of;
use remoting::tls::presented_certificate;
use serde_json::json;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout_at};

use super::finding::{Finding, FindingCode as Code};
use super::reach::is_local;
use crate::cluster::{Cluster, Master, SILENCE_MAX};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Silence {
    /// The connection is neither accepted nor refused.
    NoConnection,
    NoResponse,
}

/// Probes each proxy that a master knows.
pub(super) async fn check(
    cluster: &Cluster,
    health: &[(Master, Option<BrokerHealth>)],
) -> Vec<Finding> {
    // A client that has only one address cannot reach the others.
    if cluster.relaying_proxy().is_some() {
        return Vec::new();
    }

    let mut proxies = BTreeMap::new();
    for health in health.iter().filter_map(|(_, health)| health.as_ref()) {
        for (reports, is_reporting) in [(&health.silent_proxies, false), (&health.proxies, true)] {
            for report in reports {
                let Some(url) = report.urls.first() else { continue };
                proxies.entry(url.as_str()).or_insert((report.name.as_str(), false)).1 |=
                    is_reporting;
            }
        }
    }

    // The loopback address of a remote proxy leads to this machine.
    let is_here = cluster.nameservers.iter().any(|address| is_local(host_of(address)));
    proxies.retain(|url, _| is_here || !is_local(host_of(address_of(url))));

    let mut probes = Vec::new();
    for (url, (name, is_reporting)) in proxies {
        probes.push(async move { finding(name, url, is_reporting, probe(url).await?) });
    }
    join_all(probes).await.into_iter().flatten().collect()
}

fn address_of(url: &str) -> &str {
    url.split_once("://").map_or(url, |(_, address)| address)
}

/// Any response will do. A refused connection is no finding either, because the address may be valid only inside the
/// cluster, and masters drop a proxy that has ended.
async fn probe(url: &str) -> Option<Silence> {
    let address = address_of(url);
    let deadline = Instant::from_std(remoting::clock::instant() + SILENCE_MAX);
    let Ok(connected) = timeout_at(deadline, TcpStream::connect(address)).await else {
        return Some(Silence::NoConnection);
    };

    let mut stream = connected.ok()?;
    let exchange = async {
        if url.starts_with("https:") {
            Box::pin(presented_certificate(address, host_of(address))).await?;
            return Some(());
        }
        let request =
            format!("GET /livez HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n\r\n");
        stream.write_all(request.as_bytes()).await.ok()?;
        stream.read(&mut [0; 1024]).await.ok().map(drop)
    };
    timeout_at(deadline, exchange).await.is_err().then_some(Silence::NoResponse)
}

fn finding(name: &str, url: &str, is_reporting: bool, silence: Silence) -> Option<Finding> {
    let address = address_of(url);
    let subject = format!("proxy {name} ({address})");
    let finding = match silence {
        Silence::NoResponse => {
            let message = format!(
                "the proxy accepts connections at {address}, but did not answer within {SILENCE_MAX:?}"
            );
            Finding::problem(subject, message, "restart the proxy; until then, its clients wait")
        }
        Silence::NoConnection if is_reporting => {
            let message = format!("the proxy cannot be reached at {address} from this machine");
            Finding::warning(
                subject,
                message,
                "check the proxy's machine, and the firewall in front of it",
            )
        }
        // The machine of a proxy that no longer reports may have been removed.
        Silence::NoConnection => return None,
    };
    let values = json!({"proxy": name, "address": address, "error": finding.message});
    Some(finding.coded(Code::ProxyUnreachable, values))
}
