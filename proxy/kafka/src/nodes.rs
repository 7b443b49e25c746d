//! The addresses that clients see as Kafka's brokers. Leaders and coordinators only spread the load.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use backend::Backend;
use parking_lot::Mutex;
use protocol::flows::hash;
use protocol::kafka::{GROUP, PULSE_TOPIC};
use remoting::process::Shutdown;
use worker::{ConfigStore, Membership, WorkerGroup};

const REFRESH_PERIOD: Duration = Duration::from_secs(1);

/// One distinct address. Older versions of librdkafka hang if two ids have the same address.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Node {
    pub(crate) id: i32,
    pub(crate) host: String,
    pub(crate) port: i32,
}

#[derive(Debug)]
pub(crate) struct Nodes {
    advertised: BTreeMap<String, String>,
    /// The listeners of all live proxies, with their names.
    live: Mutex<Vec<(String, Node)>>,
}

impl Node {
    fn new(host: &str, port: u16) -> Self {
        // Java uses `i32::MAX - id` for its connection to a coordinator, so ids stay in the lower half.
        let id = (hash(&[host.as_bytes(), &port.to_be_bytes()]) >> 34) as i32;
        Self { id, host: host.to_owned(), port: port.into() }
    }

    fn parse(address: &str) -> Option<Self> {
        let (host, port) = address.rsplit_once(':')?;
        Some(Self::new(host.trim_matches(['[', ']']), port.parse().ok()?))
    }
}

impl Nodes {
    pub(crate) fn new(advertised: BTreeMap<String, String>) -> Self {
        Self { advertised, live: Mutex::default() }
    }

    /// The node to which a client has connected.
    pub(crate) fn own(&self, listener: &str, local: SocketAddr) -> Node {
        let advertised = self.advertised.get(listener).and_then(|it| Node::parse(it));
        advertised
            .unwrap_or_else(|| Node::new(&local.ip().to_canonical().to_string(), local.port()))
    }

    /// All nodes for the clients of a listener, sorted by id. The list is never empty.
    pub(crate) fn all(&self, listener: &str, own: &Node) -> Vec<Node> {
        let mut nodes = vec![own.clone()];
        if self.advertised.contains_key(listener) {
            let live = self.live.lock();
            nodes.extend(live.iter().filter(|it| it.0 == listener).map(|it| it.1.clone()));
        }
        nodes.sort();
        nodes.dedup_by_key(|it| it.id);
        nodes
    }

    /// Registers this proxy's addresses as its member id on one broker, and reads those of the others.
    pub(crate) async fn exchange(
        &self,
        backend: &Arc<Backend>,
        store: &ConfigStore,
        end: Shutdown,
    ) {
        if self.advertised.is_empty() || matches!(**backend, Backend::Local(_)) {
            return;
        }
        let id = Vec::from_iter(self.advertised.iter().map(|(name, it)| format!("{name}={it}")));
        let group = WorkerGroup { name: GROUP, heartbeat_topic: PULSE_TOPIC };
        let mut membership = Membership::new(backend.clone(), group, &id.join(","), end.clone());
        let refreshing = async {
            // A cluster without Kafka clients stores nothing for them.
            while !store.exists().await.unwrap_or(false) {
                tokio::time::sleep(3 * REFRESH_PERIOD).await;
            }
            loop {
                for broker in backend.own_brokers().await.unwrap_or_default() {
                    if membership.join_group(&broker).await {
                        *self.live.lock() = listeners(membership.members(&broker));
                        break;
                    }
                }
                tokio::time::sleep(REFRESH_PERIOD).await;
            }
        };
        end.run_until_cancelled(Box::pin(refreshing)).await;
        membership.leave().await;
    }
}

fn listeners(member_ids: &[String]) -> Vec<(String, Node)> {
    let all = member_ids.iter().filter_map(|id| id.split('@').next()).flat_map(|it| it.split(','));
    let pairs = all.filter_map(|it| it.rsplit_once('='));
    pairs.filter_map(|(name, address)| Some((name.to_owned(), Node::parse(address)?))).collect()
}

/// Chooses the node for a partition or a group by rendezvous hashing.
pub(crate) fn choose<'n>(nodes: &'n [Node], name: &str, number: i32) -> &'n Node {
    let weight = |it: &&Node| hash(&[&it.id.to_be_bytes(), name.as_bytes(), &number.to_be_bytes()]);
    nodes.iter().max_by_key(weight).expect("the list has the proxy's own node")
}
