//! Connections to other clusters whose topics are targets.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::Arc;

use auth::Credentials;
use backend::Backend;
use backend::cluster::{Cluster, OtherCluster};
use events::address::Policy;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use remoting::pool::Finds;
use remoting::process::Shutdown;

use crate::client::resolver::Resolver;

/// The maximum number of remote clusters whose connections are cached.
const CLUSTERS_MAX: usize = 64;

/// The nameserver addresses of a cluster, and the access key for that cluster.
type Key = (String, Option<String>);

/// A cache of connections to remote clusters.
pub(crate) struct RemoteClusters {
    finds: Arc<Finds>,
    shutdown: Shutdown,
    cache: Mutex<HashMap<Key, Entry>>,
}

type Entry = (Option<Credentials>, Arc<Backend>);

impl std::fmt::Debug for RemoteClusters {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("RemoteClusters").finish_non_exhaustive()
    }
}

impl RemoteClusters {
    pub(crate) fn new(policy: Policy, shutdown: Shutdown) -> Self {
        Self { finds: address_check(policy), shutdown, cache: Mutex::default() }
    }

    /// Returns a backend for the cluster with these nameservers. It signs requests with `signer`.
    pub(crate) fn get(&self, nameservers: &str, signer: Option<Credentials>) -> Arc<Backend> {
        let user = signer.as_ref().map(|signer| signer.access_key.clone());
        let key = (nameservers.to_owned(), user);
        let mut cache = self.cache.lock();
        // If the secret key has changed, the cached backend is replaced.
        if let Some((_, backend)) = cache.get(&key).filter(|(known, _)| *known == signer) {
            return backend.clone();
        }
        // Evicting any entry is safe: running sends keep their backend, and the next send reconnects.
        if cache.len() >= CLUSTERS_MAX
            && let Some(any) = cache.keys().next().cloned()
        {
            cache.remove(&any);
        }
        let addresses = nameservers.split(';').map(str::trim).filter(|one| !one.is_empty());
        let addresses = addresses.map(str::to_owned).collect();
        let other_cluster = OtherCluster { signer: signer.clone(), finds: self.finds.clone() };
        let cluster = Cluster::new(addresses, self.shutdown.clone(), |_, _| {})
            .of_other_cluster(other_cluster);
        let backend = Arc::new(Backend::Cluster(Arc::new(cluster)));
        cache.insert(key, (signer, backend.clone()));
        backend
    }
}

/// Returns a function that resolves the addresses of another cluster and applies the address policy to them, including
/// the broker addresses that its nameservers return.
pub fn address_check(policy: Policy) -> Arc<Finds> {
    let resolver = Resolver::new(policy);
    Arc::new(move |address: String| -> BoxFuture<'static, Result<SocketAddr, String>> {
        Box::pin(resolve(resolver.clone(), address))
    })
}

async fn resolve(resolver: Resolver, address: String) -> Result<SocketAddr, String> {
    let (host, port) = address
        .rsplit_once(':')
        .and_then(|(host, port)| Some((host.trim_matches(['[', ']']), port.parse().ok()?)))
        .ok_or_else(|| format!("the address `{address}` must have the form HOST:PORT"))?;
    let all = resolver.allowed_addresses(host).await.map_err(|error| error.message)?;
    // IPv4 is preferred because most brokers do not listen on IPv6.
    Ok(SocketAddr::new(*all.iter().find(|address| address.is_ipv4()).unwrap_or(&all[0]), port))
}
