//! Finds out whether an address is that of a proxy through which all servers of its cluster can be reached.

use std::time::Duration;

use auth::Credentials;
use futures_util::future::select_ok;
use protocol::header::relay::{DescribeRelayReply, OpenRelay};
use protocol::request::RequestCode;
use remoting::pool::{Failed, Pool};
use remoting::process::Shutdown;
use remoting::relay::Relay;
use remoting::tls::Connector;

use crate::cluster::{Cluster, TIMEOUT, split_addresses};
use crate::error::Error;

/// Every server answers the first request at once, so only an address that hangs or drops packets costs this time.
const PROBE_MAX: Duration = Duration::from_secs(2);

/// The server behind some addresses.
#[derive(Debug)]
pub enum Found {
    /// A proxy that relays: a client for its cluster, and the name of that cluster if the proxy has only one.
    Relay(Box<Cluster>, Option<String>),
    /// A proxy that relays, but has refused this caller.
    Refused(Error),
    /// A nameserver, or a proxy that does not relay.
    Other,
    Nothing,
}

/// Asks `addresses` (`host:port`, separated by semicolons or commas) at the same time. The first answer decides.
pub async fn find(
    addresses: String,
    credentials: Option<Credentials>,
    tls: Option<Connector>,
) -> Found {
    let ended = Shutdown::new();
    let _guard = ended.clone().drop_guard();
    let pool = &Pool::new(ended).with_tls(tls.clone()).signing_as(credentials.clone());
    let mut proxies = split_addresses(&addresses);
    if proxies.is_empty() {
        return Found::Nothing;
    }

    let mut probes = Vec::new();
    for (index, address) in proxies.iter().enumerate() {
        probes.push(Box::pin(async move { relays(pool, address).await.map(|it| (index, it)) }));
    }
    let first = tokio::time::timeout(PROBE_MAX, select_ok(probes)).await;
    let index = match first.ok().and_then(Result::ok).map(|(answer, _)| answer) {
        Some((index, true)) => index,
        Some((_, false)) => return Found::Other,
        None => return Found::Nothing,
    };

    proxies.swap(0, index);
    let code = RequestCode::DescribeRelay;
    let description = match pool.ask_plain(&proxies[0], code, Vec::new(), TIMEOUT).await {
        Err(refusal @ Failed::Refused { .. }) => {
            return Found::Refused(Error::of(&proxies[0], code.to_wire(), refusal));
        }
        reply => reply.ok().and_then(|it| it.fields.read::<DescribeRelayReply>().ok()),
    };
    let Some(DescribeRelayReply { nameservers, cluster }) = description else {
        return Found::Other;
    };
    let client = Cluster::relayed(&nameservers, Relay { proxies, credentials }, tls);
    client.map_or(Found::Other, |client| Found::Relay(Box::new(client), cluster))
}

async fn relays(pool: &Pool, address: &str) -> Result<bool, Failed> {
    match pool.ask(address, &OpenRelay { server: None }, Vec::new(), PROBE_MAX).await {
        Ok(_) => Ok(true),
        Err(Failed::Refused { .. }) => Ok(false),
        Err(error) => Err(error),
    }
}
