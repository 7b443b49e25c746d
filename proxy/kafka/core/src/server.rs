//! The state that Produce and Fetch share among all connections of a proxy.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use backend::append::CopyEntry;
use backend::{Backend, Failed};
use futures_util::future::BoxFuture;
use remoting::audit::PendingChanges;
use telemetry::Page;

use crate::clients::Clients;
use crate::error::Refusal;
use crate::levels::Levels;
use crate::metrics::Metrics;
use crate::outages::Outages;
use crate::producers::{Producers, StateSource};
use crate::topics::{TopicCache, TopicSource};

#[derive(Debug)]
pub struct Config {
    pub cluster: String,
    /// The number of partitions of a new topic, unless the client gives one.
    pub partitions: i32,
    pub body_bytes_max: usize,
    /// The advertised `host:port` of each listener that has one, by the listener's name.
    pub advertised: BTreeMap<String, String>,
    /// The server runs in a broker, so its nodes are the brokers.
    pub is_in_broker: bool,
    /// The zone of this proxy or broker.
    pub rack: Option<String>,
    pub changes: Arc<PendingChanges>,
}

/// The checks and counters that the proxy applies to clients of all protocols.
pub trait Host: std::fmt::Debug + Send + Sync {
    /// Whether the records of a topic must pass [`Self::check_schemas`]. A failure is temporary.
    fn has_schema<'a>(&'a self, topic: &'a str) -> BoxFuture<'a, Result<bool, Failed>>;
    /// Fails with `MessageIllegal` if a message violates an enforced schema. Other failures are
    /// temporary.
    fn check_schemas<'a>(&'a self, all: &'a [CopyEntry<'a>]) -> BoxFuture<'a, Result<(), Failed>>;
    /// The client whose quota the appends of a user count against.
    fn sender(&self, user: &str) -> auth::quota::Sender;
    /// Counts a request that was served without authentication in the permissive mode.
    fn count_unsigned(&self, source: IpAddr, request: &str);
    /// Whether [`Self::sign_in`] can succeed.
    fn accepts_tokens(&self) -> bool;
    /// Exchanges a token of the identity provider for temporary keys. Also returns the time by which
    /// the client must present a new token.
    fn sign_in<'a>(
        &'a self,
        token: &'a str,
        source: IpAddr,
        is_renewal: bool,
    ) -> BoxFuture<'a, Result<(auth::Credentials, i64), Refusal>>;
}

#[derive(Debug)]
pub struct Core {
    pub config: Config,
    pub host: Arc<dyn Host>,
    pub backend: Arc<Backend>,
    pub topic_cache: TopicCache,
    pub levels: Levels,
    pub outages: Arc<Outages>,
    pub producers: Producers,
    pub clients: Clients,
    pub(crate) metrics: Metrics,
}

impl Core {
    pub fn new(
        config: Config,
        host: Arc<dyn Host>,
        backend: Arc<Backend>,
        outages: Arc<Outages>,
        topics: Arc<dyn TopicSource>,
        states: Arc<dyn StateSource>,
    ) -> Arc<Self> {
        Arc::new(Self {
            topic_cache: TopicCache::new(topics),
            levels: Levels::new(backend.clone()),
            producers: Producers::new(backend.clone(), states),
            clients: Clients::default(),
            metrics: Metrics::default(),
            config,
            host,
            backend,
            outages,
        })
    }

    pub fn write_metrics(&self, page: &mut Page) {
        self.metrics.write(page);
    }
}
