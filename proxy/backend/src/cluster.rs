//! The backend for remote brokers, found through nameservers.
//!
//! This file builds a [`Cluster`]. `lookup.rs` finds its routes and masters, and `requests.rs`
//! sends requests to them.

mod connections;
mod lookup;
mod nameservers;
mod requests;

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use auth::{Asks, Mode};
use parking_lot::Mutex;
use protocol::body::{SubscriptionGroupConfig, TopicConfig};
use protocol::frame::Command;
use remoting::cache::{Cache, Rules};
use remoting::outbox::Outbox;
use remoting::pool::Pool;
use remoting::process::Shutdown;
use remoting::tls::Connector;
use remoting::users::Users;

use self::connections::Connections;
pub use self::connections::OtherCluster;
use self::nameservers::Nameservers;
use crate::changes::MasterChanges;
use crate::directory::{BrokerDirectory, Brokers};
use crate::local::Local;
use crate::membership::Membership;
use crate::own_master::OwnMaster;
use crate::partition_table::{PartitionTable, TABLE_PERIOD};
use crate::route::Route;

/// The connections to a cluster's nameservers and brokers, with cached metadata.
#[derive(Debug)]
pub struct Cluster {
    nameservers: Nameservers,
    connections: Connections,
    pub(super) membership: Membership,
    /// Set only in the process of a broker.
    pub(super) own_master: Option<Arc<OwnMaster>>,

    /// The cache of the brokers' users. Set only if clients are authenticated.
    users: Option<Arc<Users>>,
    asks: Asks,
    mode: Mode,

    pub(super) routes: Arc<Cache<Route>>,
    /// The topics whose last route was that of a static topic.
    pub(super) static_topics: Mutex<HashSet<String>>,
    pub(super) origins: Arc<Cache<Origins>>,
    pub(super) partition_tables: Arc<Cache<Option<Arc<PartitionTable>>>>,
    topics: Arc<Cache<TopicConfig>>,
    groups: Arc<Cache<SubscriptionGroupConfig>>,
    /// The unordered groups that brokers were told to be readers of a FIFO topic.
    fifo_groups: Arc<Cache<SubscriptionGroupConfig>>,
    pub(super) checks_schemas: AtomicBool,

    /// The broker table. It is the only entry, and its key is empty.
    tables: Arc<Cache<Brokers>>,
    directory: Mutex<BrokerDirectory>,
    /// Set when another cluster has refused to list its brokers. Their addresses are then taken
    /// from routes.
    is_table_denied: AtomicBool,
    /// For each broker of another cluster, a topic whose route has named it.
    broker_topics: Mutex<HashMap<String, String>>,
    master_changes: MasterChanges,
}

/// The broker group on which each queue of a static topic was created, by queue id.
pub type Origins = BTreeMap<i32, String>;

const CACHE_RULES: Rules = Rules {
    refresh: Duration::from_secs(20),
    expire: Duration::from_secs(300),
    entries_max: 20_000,
};

/// How often the broker table is refreshed while it is in use. A hanging master causes no error, so
/// only a refresh finds the new master.
const MASTER_REFRESH_PERIOD: Duration = Duration::from_secs(1);

impl Cluster {
    /// Creates a backend for the brokers that these nameservers list. `incoming` handles the
    /// requests that brokers send.
    pub fn new(
        nameservers: Vec<String>,
        shutdown: Shutdown,
        incoming: impl Fn(Command<'_>, &mut Outbox) + Send + Sync + 'static,
    ) -> Self {
        Self {
            nameservers: Nameservers::new(nameservers),
            connections: Connections::new(Pool::serving(shutdown.clone(), incoming), shutdown),
            membership: Membership::default(),
            own_master: None,
            users: None,
            asks: Asks::Nothing,
            mode: Mode::default(),
            routes: Cache::new(CACHE_RULES),
            static_topics: Mutex::default(),
            origins: Cache::new(CACHE_RULES),
            partition_tables: Cache::new(Rules {
                refresh: TABLE_PERIOD,
                expire: TABLE_PERIOD,
                ..CACHE_RULES
            }),
            topics: Cache::new(CACHE_RULES),
            groups: Cache::new(CACHE_RULES),
            fifo_groups: Cache::new(CACHE_RULES),
            checks_schemas: AtomicBool::new(false),
            tables: Cache::new(Rules {
                entries_max: 1,
                refresh: MASTER_REFRESH_PERIOD,
                ..CACHE_RULES
            }),
            directory: Mutex::default(),
            is_table_denied: AtomicBool::new(false),
            broker_topics: Mutex::default(),
            master_changes: MasterChanges::default(),
        }
    }

    /// Takes users and groups from this cluster, and creates topics in it. Routes still cover all
    /// clusters.
    pub fn named(self, name: &str) -> Self {
        Self { membership: Membership::of(name), ..self }
    }

    /// Calls the broker in this process directly while it is a master, and then also takes its users.
    pub fn with_own_master(self, own_master: Arc<OwnMaster>) -> Self {
        Self { own_master: Some(own_master), ..self }
    }

    /// Uses TLS for all connections if `tls` is set.
    pub fn with_tls(self, tls: Option<Connector>) -> Self {
        Self { connections: self.connections.with_tls(tls), ..self }
    }

    /// Uses the credentials and the address check of `other_cluster` for all connections.
    pub fn of_other_cluster(self, other_cluster: OtherCluster) -> Self {
        Self { connections: self.connections.of_other_cluster(other_cluster), ..self }
    }

    /// Treats the nameserver addresses as those of remoting proxies, and sends all requests to
    /// them.
    pub fn through_proxies(self) -> Self {
        Self { nameservers: self.nameservers.through_proxies(), ..self }
    }

    /// Signs requests with this proxy's credentials, if it has any. If `access` enables
    /// authentication, clients are checked against the brokers' users.
    pub fn with_auth(self, access: &auth::Settings) -> Result<Self, auth::Refused> {
        let users =
            access.to_ask_with()?.map(|own| Users::new(own, self.connections.unsigned_pool()));
        Ok(Self {
            connections: self.connections.signing_as(access.own.clone()),
            users,
            asks: access.asks(),
            mode: access.mode,
            ..self
        })
    }

    pub(super) fn own_master(&self) -> Option<Arc<Local>> {
        self.own_master.as_ref()?.get()
    }

    pub(super) fn asks(&self) -> Asks {
        self.asks
    }

    pub(super) fn mode(&self) -> Mode {
        self.mode
    }
}
