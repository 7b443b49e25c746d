//! The addresses that clients see as Kafka's brokers. Leaders and coordinators only spread the
//! load.
//!
//! A node must not vanish from Metadata for a moment. librdkafka then discards its connection but
//! keeps it as a group's coordinator, and `send_offsets_to_transaction` waits for that connection
//! without a timeout.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use backend::Backend;
use parking_lot::Mutex;
use protocol::flows::hash;
use protocol::kafka::{GROUP, PULSE_TOPIC};
use remoting::clock;
use remoting::process::Shutdown;
use tokio::sync::watch;
use worker::{ConfigStore, Membership, WorkerGroup};

const REFRESH_PERIOD: Duration = Duration::from_secs(1);
/// How long Metadata lists a node that has left. It covers a restart, and a failover of the broker
/// that has the members. It is short, because tools that list groups ask every listed node.
const ABSENCE_MAX: Duration = Duration::from_secs(15);
/// How long the first connections of a proxy wait for the addresses of the other proxies.
const FIRST_EXCHANGE_MAX: Duration = Duration::from_secs(3);

/// One distinct address. Old versions of librdkafka hang if two ids have the same address.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Node {
    pub(crate) id: i32,
    pub(crate) host: String,
    pub(crate) port: i32,
}

#[derive(Debug)]
pub(crate) struct Nodes {
    advertised: BTreeMap<String, String>,
    /// The listeners of all proxies, with their names. One that has left has the time at which that
    /// was noticed.
    known: Mutex<BTreeMap<(String, Node), Option<Instant>>>,
    /// Whether the first exchange has ended or is not needed.
    is_ready: watch::Sender<bool>,
}

impl Node {
    fn new(host: &str, port: u16) -> Self {
        // Java uses `i32::MAX - id` for its connection to a coordinator, so ids stay in the lower
        // half.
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
        let is_ready = watch::Sender::new(advertised.is_empty());
        Self { advertised, known: Mutex::default(), is_ready }
    }

    /// Waits for the first exchange, so that a new proxy does not present itself as the only node.
    pub(crate) async fn ready(&self) {
        let mut is_ready = self.is_ready.subscribe();
        let _ =
            tokio::time::timeout(FIRST_EXCHANGE_MAX, is_ready.wait_for(|is_ready| *is_ready)).await;
        self.is_ready.send_replace(true);
    }

    /// The node to which a client has connected.
    pub(crate) fn own(&self, listener: &str, local: SocketAddr) -> Node {
        let advertised = self.advertised.get(listener).and_then(|address| Node::parse(address));
        advertised
            .unwrap_or_else(|| Node::new(&local.ip().to_canonical().to_string(), local.port()))
    }

    /// The live nodes for the clients of a listener, sorted by id. The list is never empty.
    pub(crate) fn live(&self, listener: &str, own: &Node) -> Vec<Node> {
        self.select(listener, own, |left_at| left_at.is_none())
    }

    /// Like [`Self::live`], with the nodes that have just left.
    pub(crate) fn listed(&self, listener: &str, own: &Node) -> Vec<Node> {
        let now = clock::instant();
        self.select(listener, own, |left_at| is_listed(left_at, now))
    }

    fn select(
        &self,
        listener: &str,
        own: &Node,
        is_wanted: impl Fn(Option<Instant>) -> bool,
    ) -> Vec<Node> {
        let mut nodes = vec![own.clone()];
        if self.advertised.contains_key(listener) {
            for ((name, node), left_at) in self.known.lock().iter() {
                if name == listener && is_wanted(*left_at) {
                    nodes.push(node.clone());
                }
            }
        }
        nodes.sort();
        nodes.dedup_by_key(|node| node.id);
        nodes
    }

    fn update(&self, live: Vec<(String, Node)>, now: Instant) {
        let mut known = self.known.lock();
        known.retain(|_, left_at| is_listed(Some(*left_at.get_or_insert(now)), now));
        known.extend(live.into_iter().map(|listener| (listener, None)));
    }

    /// Registers this proxy's addresses as its member id on one broker, and reads those of the
    /// others.
    pub(crate) async fn exchange(
        &self,
        backend: &Arc<Backend>,
        store: &ConfigStore,
        end: Shutdown,
    ) {
        if self.advertised.is_empty() || matches!(**backend, Backend::Local(_)) {
            self.is_ready.send_replace(true);
            return;
        }

        let id = Vec::from_iter(
            self.advertised.iter().map(|(name, address)| format!("{name}={address}")),
        );
        let group = WorkerGroup { name: GROUP, heartbeat_topic: PULSE_TOPIC };
        let mut membership = Membership::new(backend.clone(), group, &id.join(","), end.clone());

        let refreshing = async {
            // A cluster without Kafka clients stores nothing for them.
            while let exists @ (Ok(false) | Err(_)) = store.exists().await {
                if exists.is_ok() {
                    self.is_ready.send_replace(true);
                }
                tokio::time::sleep(3 * REFRESH_PERIOD).await;
            }

            loop {
                for broker in backend.own_brokers().await.unwrap_or_default() {
                    if membership.join_group(&broker).await {
                        self.update(listeners(membership.members(&broker)), clock::instant());
                        self.is_ready.send_replace(true);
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

fn is_listed(left_at: Option<Instant>, now: Instant) -> bool {
    left_at.is_none_or(|left_at| now.duration_since(left_at) < ABSENCE_MAX)
}

fn listeners(member_ids: &[String]) -> Vec<(String, Node)> {
    let all =
        member_ids.iter().filter_map(|id| id.split('@').next()).flat_map(|list| list.split(','));
    let pairs = all.filter_map(|listener| listener.rsplit_once('='));
    pairs.filter_map(|(name, address)| Some((name.to_owned(), Node::parse(address)?))).collect()
}

/// Chooses the node for a partition or a group by rendezvous hashing.
pub(crate) fn choose<'n>(nodes: &'n [Node], name: &str, number: i32) -> &'n Node {
    let weight =
        |node: &&Node| hash(&[&node.id.to_be_bytes(), name.as_bytes(), &number.to_be_bytes()]);
    nodes.iter().max_by_key(weight).expect("the list has the proxy's own node")
}
