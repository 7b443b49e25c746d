//! Resolves a DNS name to all of its servers. A name with several addresses, such as a Kubernetes headless service,
//! represents one server at each address.

use std::collections::{BTreeSet, HashMap};
use std::net::{SocketAddr, ToSocketAddrs as _};
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use parking_lot::Mutex;

use crate::clock;

/// How often a name that is in use is resolved again.
pub const LOOK_UP_PERIOD: Duration = Duration::from_secs(3);
/// How long a caller waits for the resolver.
const LOOK_UP_MAX: Duration = Duration::from_secs(2);

/// The servers behind the names (`host:port`) of a configuration. Clones share what they have resolved.
#[derive(Debug, Clone, Default)]
pub struct Names(Arc<Mutex<HashMap<String, Resolved>>>);

#[derive(Debug)]
struct Resolved {
    servers: Vec<String>,
    asked: Instant,
}

impl Names {
    /// Resolves the names now. A name that cannot be resolved keeps the servers that it had.
    pub async fn resolve(&self, names: &[String]) -> Vec<String> {
        let look_up = async |name: &String| {
            let found = tokio::time::timeout(LOOK_UP_MAX, tokio::net::lookup_host(name)).await;
            self.remember(name, found.into_iter().flatten().flatten().collect());
        };
        join_all(names.iter().map(look_up)).await;
        self.known(names)
    }

    /// The blocking form of [`Self::resolve`].
    pub fn resolve_blocking(&self, names: &[String]) -> Vec<String> {
        for name in names {
            self.remember(name, name.to_socket_addrs().into_iter().flatten().collect());
        }
        self.known(names)
    }

    /// Returns the cached servers without waiting, and refreshes stale names in the background.
    /// A name that has not been resolved yet represents one server.
    pub fn current(&self, names: &[String]) -> Vec<String> {
        let now = clock::instant();
        let mut all = self.0.lock();
        let is_old = |name: &&String| {
            name.parse::<SocketAddr>().is_err()
                && all.get(*name).is_none_or(|it| now.duration_since(it.asked) >= LOOK_UP_PERIOD)
        };
        let old: Vec<String> = names.iter().filter(is_old).cloned().collect();
        for name in &old {
            all.entry(name.clone()).or_insert_with(|| Resolved::new(name)).asked = now;
        }
        drop(all);
        if !old.is_empty() {
            let shared = self.clone();
            tokio::spawn(async move { shared.resolve(&old).await });
        }
        self.known(names)
    }

    /// The name that resolved to `address`, for use in the TLS handshake.
    pub(crate) fn name_of(&self, address: &str) -> Option<String> {
        let all = self.0.lock();
        let mut names = all.iter().filter(|(_, it)| it.servers.iter().any(|it| it == address));
        names.next().map(|(name, _)| name.clone())
    }

    fn remember(&self, name: &str, found: Vec<SocketAddr>) {
        let mut all = self.0.lock();
        let resolved = all.entry(name.to_owned()).or_insert_with(|| Resolved::new(name));
        if !found.is_empty() {
            resolved.servers = servers(name, found);
        }
    }

    /// The cached servers of `names`, in order and without duplicates.
    fn known(&self, names: &[String]) -> Vec<String> {
        let all = self.0.lock();
        let mut seen = BTreeSet::new();
        let servers = names.iter().flat_map(|name| match all.get(name) {
            Some(resolved) => &resolved.servers,
            None => std::slice::from_ref(name),
        });
        servers.filter(|server| seen.insert(*server)).cloned().collect()
    }
}

impl Resolved {
    fn new(name: &str) -> Self {
        Self { servers: vec![name.to_owned()], asked: clock::instant() }
    }
}

/// The servers behind a name with these addresses. One machine often has an address of each family, so only one family
/// counts. A single server keeps its name, which is resolved again for each connection.
fn servers(name: &str, found: Vec<SocketAddr>) -> Vec<String> {
    let (v4, v6): (BTreeSet<_>, BTreeSet<_>) = found.into_iter().partition(SocketAddr::is_ipv4);
    let addresses = if v4.is_empty() { v6 } else { v4 };
    if addresses.len() < 2 {
        return vec![name.to_owned()];
    }
    addresses.iter().map(SocketAddr::to_string).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_stands_for_each_address_of_one_family() {
        let names = Names::default();
        let given = ["all:1".to_owned(), "127.0.0.2:1".to_owned()];
        for (found, servers) in [
            ("", "all:1 127.0.0.2:1"),
            ("[::1]:1 127.0.0.1:1", "all:1 127.0.0.2:1"),
            ("[::2]:1 [::1]:1", "[::1]:1 [::2]:1 127.0.0.2:1"),
            ("127.0.0.2:1 [::1]:1 127.0.0.1:1", "127.0.0.1:1 127.0.0.2:1"),
            ("", "127.0.0.1:1 127.0.0.2:1"),
        ] {
            names.remember("all:1", found.split(' ').flat_map(str::parse).collect());
            assert_eq!(names.known(&given).join(" "), servers, "{found}");
        }
        assert_eq!(names.name_of("127.0.0.1:1").as_deref(), Some("all:1"));
        assert_eq!(names.name_of("127.0.0.3:1"), None);
    }
}
