//! The state that all connections of a proxy share.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use admin::Admin;
use backend::append::CopyEntry;
use backend::{Backend, Failed};
use futures_util::future::BoxFuture;
use protocol::kafka::{CONFIG_TOPIC, GROUP, MARKER_TOPIC, PROBE_PREFIX};
use remoting::audit::PendingChanges;
use telemetry::Page;
use tokio::sync::Semaphore;
use worker::{ConfigNames, ConfigStore};

use crate::metrics::Metrics;
use crate::nodes::Nodes;
use crate::outages::Outages;
use crate::producers::Producers;
use crate::receipts::Receipts;
use crate::session::KeyCache;
use crate::topics::Topics;

const STORE: ConfigNames = ConfigNames {
    topic: CONFIG_TOPIC,
    marker_topic: MARKER_TOPIC,
    probe_prefix: PROBE_PREFIX,
    group: GROUP,
};
/// The number of large batches that may be in memory after their decompression.
const LARGE_BATCHES_MAX: usize = 32;
/// The number of appends of committing transactions that may be in memory.
const COMMIT_STEPS_MAX: usize = 32;

#[derive(Debug)]
pub struct Config {
    pub cluster: String,
    /// The number of partitions of a new topic, unless the client gives one.
    pub partitions: i32,
    pub body_bytes_max: usize,
    /// The advertised `host:port` of each listener that has one, by the listener's name.
    pub advertised: BTreeMap<String, String>,
    pub changes: Arc<PendingChanges>,
}

/// The checks and counters that the proxy applies to clients of all protocols.
pub trait Host: std::fmt::Debug + Send + Sync {
    /// Fails with `MessageIllegal` if a message violates an enforced schema. Other failures are temporary.
    fn check_schemas<'a>(&'a self, all: &'a [CopyEntry<'a>]) -> BoxFuture<'a, Result<(), Failed>>;
    /// Charges a user's quota. Returns false if the user must wait.
    fn charge(&self, user: &str, messages: u64, bytes: u64) -> bool;
    /// Counts a request that was served without authentication in the permissive mode.
    fn count_unsigned(&self, source: IpAddr, request: &str);
}

#[derive(Debug)]
pub struct Server {
    pub(crate) config: Config,
    pub(crate) host: Arc<dyn Host>,
    pub(crate) backend: Arc<Backend>,
    pub(crate) admin: Admin,
    pub(crate) store: Arc<ConfigStore>,
    pub(crate) topics: Topics,
    pub(crate) nodes: Nodes,
    pub(crate) outages: Arc<Outages>,
    pub(crate) producers: Producers,
    pub(crate) receipts: Receipts,
    pub(crate) scram_keys: KeyCache,
    pub(crate) large_batches: Semaphore,
    pub(crate) commit_steps: Semaphore,
    pub(crate) metrics: Metrics,
}

impl Server {
    pub fn new(
        config: Config,
        host: Arc<dyn Host>,
        backend: Arc<Backend>,
        admin: Admin,
    ) -> Arc<Self> {
        let store = Arc::new(ConfigStore::new(backend.clone(), STORE));
        let outages = Outages::new(backend.clone());
        let topics = Topics::new(admin.cluster().clone(), store.clone(), outages.clone());
        Arc::new(Self {
            nodes: Nodes::new(config.advertised.clone()),
            producers: Producers::new(backend.clone(), store.clone(), topics.loader.clone()),
            receipts: Receipts::default(),
            topics,
            scram_keys: KeyCache::new(),
            large_batches: Semaphore::new(LARGE_BATCHES_MAX),
            commit_steps: Semaphore::new(COMMIT_STEPS_MAX),
            metrics: Metrics::default(),
            config,
            host,
            backend,
            admin,
            store,
            outages,
        })
    }

    pub fn write_metrics(&self, page: &mut Page) {
        self.metrics.write(page);
    }
}
