//! The components of one proxy's event bridge. Its operations are in other files.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64};
use std::time::Instant;

use auth::Credentials;
use eventbridge::address::Policy;
use parking_lot::{Mutex, RwLock};
use protocol::id::UniqueIds;
use remoting::clock;
use remoting::process::Shutdown;
use tokio::sync::Notify;

use super::client::Client;
use super::counts::Buses;
use super::history::History;
use super::lane::Lane;
use super::members::MARK;
use super::plan::Plan;
use super::ready::ReadyTarget;
use super::records::Records;
use super::target::oauth::Tokens;
use super::vault::Vault;
use crate::backend::Backend;
use crate::proxy::Proxy;

const LOOPBACK: IpAddr = IpAddr::V4(std::net::Ipv4Addr::LOCALHOST);

/// The event bridge of one proxy.
#[derive(Debug)]
pub(crate) struct Bridge {
    pub(super) proxy: Arc<Proxy>,
    pub(super) records: Records,
    pub(super) freshness: Freshness,
    pub(super) plan: RwLock<Plan>,
    /// Set off when rules change.
    pub(super) changed: Notify,
    pub(super) client: Client,
    pub(super) tokens: Tokens,
    pub(super) history: History,
    pub(super) lanes: Mutex<HashMap<String, Arc<Lane>>>,
    pub(super) buses: Buses,
    pub(super) ids: Mutex<UniqueIds>,
    pub(super) clusters: Mutex<Clusters>,
    /// What this proxy is called among those that share the work.
    pub(super) me: String,
    pub(super) ending: Shutdown,
    /// Until when messages are delayed by levels, not to the millisecond.
    pub(super) levels_until_ms: AtomicI64,
}

/// How well this proxy knows the records.
#[derive(Debug, Default)]
pub(super) struct Freshness {
    /// Everything that was written before this time is known. It is locked while one asks for all.
    pub(super) known: tokio::sync::Mutex<Option<Instant>>,
    pub(super) has_begun: AtomicBool,
    /// The broker of the records does not answer, and nobody waits for it.
    pub(super) is_failing: AtomicBool,
}

/// Other clusters by their nameservers and our access key there.
type Clusters = HashMap<(String, Option<String>), (Option<Credentials>, Arc<Backend>)>;

impl Bridge {
    pub(crate) fn new(proxy: Arc<Proxy>, vault: Vault) -> Arc<Self> {
        let listeners = &proxy.config.listeners;
        let policy = Policy {
            near: listeners.iter().all(|listener| listener.bind.ip().is_loopback()),
            allowed: proxy.config.event_networks.clone(),
        };
        let local = listeners.first().map_or(LOOPBACK, |first| first.bind.ip());
        let ids = UniqueIds::new(local, std::process::id(), rand::random());
        let me = format!("{}@{:08x}{}", proxy.own_id, rand::random::<u32>(), MARK);
        let ending = proxy.ending.clone();
        Arc::new(Self {
            proxy,
            records: Records::default(),
            freshness: Freshness::default(),
            plan: RwLock::new(Plan::new(vault)),
            changed: Notify::new(),
            client: Client::new(policy),
            tokens: Tokens::default(),
            history: History::default(),
            lanes: Mutex::default(),
            buses: Buses::default(),
            ids: Mutex::new(ids),
            clusters: Mutex::default(),
            me,
            ending,
            levels_until_ms: AtomicI64::new(0),
        })
    }

    /// What is on its way to a target.
    pub(super) fn lane(&self, ready_target: &Arc<ReadyTarget>) -> Arc<Lane> {
        let mut lanes = self.lanes.lock();
        if let Some(lane) = lanes.get(&ready_target.path) {
            return lane.clone();
        }
        lanes
            .entry(ready_target.path.clone())
            .or_insert_with(|| Lane::new(ready_target.clone()))
            .clone()
    }

    pub(super) fn message_id(&self) -> String {
        self.ids.lock().next(clock::now_ms()).encode()
    }
}
