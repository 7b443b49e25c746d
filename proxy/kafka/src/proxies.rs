//! The advertised addresses of the proxies, which they exchange through a broker.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use backend::Backend;
use kafka_core::roster::{Node, is_listed};
use parking_lot::Mutex;
use protocol::kafka::{GROUP, PULSE_TOPIC};
use remoting::clock;
use remoting::process::Shutdown;
use tokio::sync::watch;
use worker::{ConfigStore, Membership, WorkerGroup};

use crate::nodes::Nodes;

/// Marks the rack among the listeners in a member id. Release 0.5.0 skips it, because it has no `=`.
const RACK_PREFIX: &str = "rack:";
const REFRESH_PERIOD: Duration = Duration::from_secs(1);
/// How long the first connections of a proxy wait for the addresses of the other proxies.
const FIRST_EXCHANGE_MAX: Duration = Duration::from_secs(3);

#[derive(Debug)]
pub(crate) struct Proxies {
    advertised: BTreeMap<String, String>,
    rack: Option<String>,
    /// The listeners of all proxies, with their names. One that has left has the time at which that
    /// was noticed.
    known: Mutex<BTreeMap<(String, Node), Option<Instant>>>,
    /// Whether the first exchange has ended or is not needed.
    is_ready: watch::Sender<bool>,
}

impl Proxies {
    pub(crate) fn new(advertised: BTreeMap<String, String>, rack: Option<String>) -> Self {
        let is_ready = watch::Sender::new(advertised.is_empty());
        Self { advertised, rack, known: Mutex::default(), is_ready }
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
        let local = || Node::new(&local.ip().to_canonical().to_string(), local.port());
        Node { rack: self.rack.clone(), ..advertised.unwrap_or_else(local) }
    }

    /// The nodes for a client that has connected to `own` through a listener.
    pub(crate) fn nodes(&self, listener: &str, own: &Node) -> Nodes {
        let now = clock::instant();
        let mut live = Vec::new();
        let mut listed = Vec::new();
        if self.advertised.contains_key(listener) {
            for ((name, node), left_at) in self.known.lock().iter() {
                if name == listener && is_listed(*left_at, now) {
                    listed.push(node.clone());
                    live.extend(left_at.is_none().then(|| node.clone()));
                }
            }
        }
        Nodes::new(own, live, listed, BTreeMap::new())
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
            (self.advertised.iter().map(|(name, address)| format!("{name}={address}")))
                .chain(self.rack.iter().map(|rack| format!("{RACK_PREFIX}{rack}"))),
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

fn listeners(member_ids: &[String]) -> Vec<(String, Node)> {
    let mut all = Vec::new();
    for list in member_ids.iter().filter_map(|id| id.split('@').next()) {
        let last = list.rsplit(',').next().filter(|item| !item.contains('='));
        let rack = last.and_then(|item| item.strip_prefix(RACK_PREFIX)).map(str::to_owned);
        for (name, address) in list.split(',').filter_map(|listener| listener.rsplit_once('=')) {
            let node = Node::parse(address).map(|node| Node { rack: rack.clone(), ..node });
            all.extend(node.map(|node| (name.to_owned(), node)));
        }
    }
    all
}
