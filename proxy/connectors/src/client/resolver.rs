//! Resolves host names and applies the address policy to the results.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::task::{Context, Poll};

use events::address::{self, Policy};
use futures_util::future::BoxFuture;
use hyper_util::client::legacy::connect::dns;
use reqwest::dns::{Addrs, Name, Resolve, Resolving};

use crate::sink::SinkError;

/// A DNS resolver that returns only addresses that the policy allows. The client connects to exactly these addresses,
/// so a name cannot resolve to one address for the check and to another for the connection.
#[derive(Debug, Clone)]
pub(crate) struct Resolver {
    policy: Policy,
    pub(super) lookup: fn(String) -> BoxFuture<'static, io::Result<Vec<IpAddr>>>,
}

impl Resolver {
    pub(crate) fn new(policy: Policy) -> Self {
        Self { policy, lookup: |host| Box::pin(system_lookup(host)) }
    }

    /// Returns the allowed addresses of a host name or IP address. The result is never empty.
    pub(crate) async fn allowed_addresses(&self, host: &str) -> Result<Vec<IpAddr>, SinkError> {
        let found = match host.parse() {
            Ok(address) => vec![address],
            Err(_) => (self.lookup)(host.to_owned()).await.map_err(|error| {
                SinkError::retryable(format!("cannot resolve the host `{host}`: {error}"))
            })?,
        };
        address::choose(host, &found, &self.policy).map_err(SinkError::permanent)?;
        Ok(found.into_iter().filter_map(|address| self.check(host, address).ok()).collect())
    }

    /// The HTTP client replaces port 0 with the port of the URL.
    async fn socket_addresses(&self, host: &str) -> Result<Addrs, SinkError> {
        let addresses = self.allowed_addresses(host).await?;
        Ok(Box::new(addresses.into_iter().map(|address| SocketAddr::new(address, 0))))
    }

    /// Returns the address in its canonical form, or a permanent error if the policy forbids it.
    pub(super) fn check(&self, host: &str, address: IpAddr) -> Result<IpAddr, SinkError> {
        address::choose(host, &[address], &self.policy).map_err(SinkError::permanent)
    }
}

impl Resolve for Resolver {
    fn resolve(&self, name: Name) -> Resolving {
        let resolver = self.clone();
        Box::pin(async move { Ok(resolver.socket_addresses(name.as_str()).await?) })
    }
}

impl tower::Service<dns::Name> for Resolver {
    type Response = Addrs;
    type Error = SinkError;
    type Future = BoxFuture<'static, Result<Addrs, SinkError>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), SinkError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, name: dns::Name) -> Self::Future {
        let resolver = self.clone();
        Box::pin(async move { resolver.socket_addresses(name.as_str()).await })
    }
}

async fn system_lookup(host: String) -> io::Result<Vec<IpAddr>> {
    Ok(tokio::net::lookup_host((host, 0)).await?.map(|address| address.ip()).collect())
}
