//! Decides whether a command reaches the servers through a proxy, which may be the only address that it can reach.

use std::time::Duration;

use admin::cluster::Cluster;
use admin::relay::{self, Found};
use auth::Credentials;
use futures_util::future::{Either, select};
use remoting::tls::Connector;

use crate::discovery;

/// Nameservers that answer within this time are preferred to the proxy that is named beside them.
const HEAD_START: Duration = Duration::from_millis(300);

/// Addresses that are separated by semicolons, and the TLS settings for them.
#[derive(Debug)]
pub(super) struct Addresses {
    pub(super) list: String,
    pub(super) tls: Option<Connector>,
}

/// The addresses that a command was given.
#[derive(Debug)]
pub(super) struct Named {
    pub(super) nameservers: Option<Addresses>,
    pub(super) proxy: Option<Addresses>,
    /// Whether one context has both, which shows that they belong to the same cluster.
    pub(super) is_saved_pair: bool,
    pub(super) credentials: Option<Credentials>,
}

/// A client that connects through a proxy, and the name of the proxy's cluster if it has only one.
pub(super) type Relayed = (Box<Cluster>, Option<String>);

impl Named {
    /// Returns `None` if the command is to connect to the servers directly.
    pub(super) fn relayed(self) -> Result<Option<Relayed>, admin::Error> {
        let has_nameservers = self.nameservers.is_some();
        match discovery::block_on(async || Ok(Box::pin(self.choose()).await)) {
            Ok(Found::Relay(cluster, name)) => Ok(Some((cluster, name))),
            // With nameservers, the command's own request gets the same refusal, and the command explains it.
            Ok(Found::Refused(error)) if !has_nameservers => Err(error),
            _ => Ok(None),
        }
    }

    async fn choose(self) -> Found {
        let Self { nameservers, proxy, is_saved_pair, credentials } = self;
        let find = |it: Addresses| Box::pin(relay::find(it.list, credentials.clone(), it.tls));
        let Some(nameservers) = nameservers else {
            let Some(proxy) = proxy else { return Found::Nothing };
            return find(proxy).await;
        };
        // A nameserver on this machine is stopped rather than out of reach.
        let named =
            Vec::from_iter(nameservers.list.split([';', ',']).map(|it| it.trim().to_owned()));
        let Some(proxy) = proxy.filter(|_| !named.iter().any(|it| discovery::is_local(it))) else {
            return find(nameservers).await;
        };

        let through_proxy = Box::pin(async {
            tokio::time::sleep(HEAD_START).await;
            let Found::Relay(cluster, name) = find(proxy).await else { return Found::Nothing };
            let is_same = is_saved_pair || cluster.nameservers.iter().any(|it| named.contains(it));
            if is_same { Found::Relay(cluster, name) } else { Found::Nothing }
        });
        let first = select(find(nameservers), through_proxy).await;
        match first {
            Either::Left((Found::Nothing, through_proxy)) => through_proxy.await,
            Either::Right((Found::Nothing, of_nameservers)) => of_nameservers.await,
            Either::Left((found, _)) | Either::Right((found, _)) => found,
        }
    }
}

/// The address of a proxy with the port that its URL implies.
pub(crate) fn with_port(address: &str, has_tls: bool) -> String {
    if address.rsplit_once(':').is_some_and(|(_, port)| port.parse::<u16>().is_ok()) {
        return address.to_owned();
    }
    format!("{address}:{}", if has_tls { 443 } else { 80 })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_without_a_port_has_that_of_its_scheme() {
        assert_eq!(with_port("mq.example.com", true), "mq.example.com:443");
        assert_eq!(with_port("[2001:db8::1]", false), "[2001:db8::1]:80");
        assert_eq!(with_port("mq.example.com:8081", true), "mq.example.com:8081");
    }
}
