//! The state that all tasks of one mirror share in one proxy.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use mirror::checkpoint::Former;
use mirror::definition::{Definition, Side};
use mirror::held::Invisible;
use mirror::map::Retired;
use mirror::mark::Place;
use mirror::names;
use mirror::report::ProblemKind;
use parking_lot::Mutex;
use remoting::process::Shutdown;
use tokio::sync::watch;
use worker::Queue;

use crate::bandwidth::Share;
use crate::followers::cache::Configurations;
use crate::meter::{Counters, Problems};
use crate::record::{HomeCluster, Mirror};
use crate::schemas::cache::Schemas;
use crate::site::Site;
use crate::table::{Rows, Table};

/// One revision of a mirror. A change of the definition or the phase stops all tasks and creates a new context.
#[derive(Debug)]
pub(crate) struct Context {
    pub(crate) mirror: Arc<Mirror>,
    pub(crate) source: Arc<Site>,
    pub(crate) target: Arc<Site>,
    /// The state topic on the home broker. Each kind of key has its own prefix, such as `map/`.
    pub(crate) home: Arc<Table>,
    /// The stored queue maps. `discovery` sets them.
    pub(crate) topics: watch::Sender<Arc<Topics>>,
    /// The rows from which `topics` was last updated.
    pub(crate) map_rows: Mutex<Rows>,
    /// The full names of the source topics that a gap has stopped. `gaps` sets them.
    pub(crate) gaps: watch::Sender<BTreeSet<String>>,
    /// The configuration records of both sites.
    pub(crate) configurations: Configurations,
    pub(crate) schemas: Schemas,
    pub(crate) problems: Problems,
    pub(crate) counters: Arc<Counters>,
    pub(crate) bandwidth: Share,
    pub(crate) checkpoints: Mutex<crate::checkpoints::Decoded>,
    /// The messages that a RocketMQ source may keep invisible. `held` reads them, and `groups` stays before them.
    pub(crate) invisible: Mutex<Invisible>,
    target_tables: Mutex<HashMap<String, Arc<Table>>>,
}

/// The mirrored topics, including retry and dead-letter topics, by their names without a namespace.
pub type Topics = BTreeMap<String, Arc<Topic>>;

/// The queues of a mirrored topic.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Topic {
    /// The name without a namespace.
    pub(crate) name: String,
    pub links: Vec<Link>,
    /// The queues whose source broker has left its cluster, or whose topic has shrunk. They are not in `links`.
    pub removed: Vec<Link>,
    /// The queues of retired source groups, which are copied to their ends. They are in neither of the other lists.
    pub retired: Vec<Link>,
    /// These groups by their names.
    pub(crate) retirements: BTreeMap<String, Retired>,
    pub(crate) is_static: bool,
    /// The stored map, by which `discovery` recognizes a change.
    pub(crate) stored: bytes::Bytes,
}

/// A source queue and the queue that receives its copies. Each has the full name of the topic in its cluster.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Link {
    pub source: Queue,
    pub target: Queue,
}

impl Link {
    /// Whether a mark names the source queue, on its present broker group or on one of the `earlier` ones.
    pub(crate) fn is_source(&self, context: &Context, from: Place<'_>, earlier: &[String]) -> bool {
        (from.site, from.queue) == (context.source.name(), self.source.id)
            && (from.broker == self.source.broker || earlier.iter().any(|name| name == from.broker))
    }

    /// The queue that received the copies before a retirement at the target.
    pub fn former(&self, former: &Former) -> Queue {
        let topic = self.target.topic.clone();
        let id = self.target.id - former.shift;
        Queue { topic, broker: former.broker.clone(), id }
    }
}

impl Topic {
    /// The queues that are read, the removed ones and the retired ones.
    pub fn all_links(&self) -> impl Iterator<Item = &Link> {
        self.links.iter().chain(&self.removed).chain(&self.retired)
    }
}

impl Context {
    /// Sends no request, so that it also works while a cluster is down.
    pub(crate) fn new(
        connectors: &Arc<connector::Context>,
        mirror: Arc<Mirror>,
        counters: Arc<Counters>,
        shutdown: &Shutdown,
    ) -> Arc<Self> {
        let site = |side: &Side| Arc::new(Site::new(connectors, side, shutdown.clone()));
        let definition = &mirror.definition;
        let identity = &mirror.identity;
        let source = site(&definition.from);
        let target = site(&definition.to);
        let home_site = match identity.home_cluster {
            HomeCluster::Local => site(&definition.home_side()),
            HomeCluster::Target => target.clone(),
            HomeCluster::Source => source.clone(),
        };
        let topic = names::state_topic(&identity.id, &identity.home);
        Arc::new(Self {
            home: Arc::new(Table::new(home_site, &identity.home, topic)),
            problems: Problems::new(&definition.name, counters.clone()),
            topics: watch::Sender::default(),
            map_rows: Mutex::default(),
            gaps: watch::Sender::default(),
            configurations: Configurations::default(),
            schemas: Schemas::default(),
            bandwidth: Share::new(definition.bandwidth),
            checkpoints: Mutex::default(),
            invisible: Mutex::default(),
            target_tables: Mutex::default(),
            mirror,
            source,
            target,
            counters,
        })
    }

    pub(crate) fn definition(&self) -> &Definition {
        &self.mirror.definition
    }

    /// The kind of problem that a failure of the home broker is.
    pub(crate) fn home_problem(&self) -> ProblemKind {
        match self.mirror.identity.home_cluster {
            HomeCluster::Source => ProblemKind::Source,
            HomeCluster::Local if self.definition().from.is_local() => ProblemKind::Source,
            HomeCluster::Local | HomeCluster::Target => ProblemKind::Target,
        }
    }

    pub(crate) fn id(&self) -> &str {
        &self.mirror.identity.id
    }

    /// The current queue maps.
    pub(crate) fn topics(&self) -> Arc<Topics> {
        self.topics.borrow().clone()
    }

    /// The state topic on a FerroMQ broker of the target. It may be the same as [`Self::home`].
    pub(crate) fn target_table(&self, broker: &str) -> Arc<Table> {
        let identity = &self.mirror.identity;
        let is_home_cluster = match identity.home_cluster {
            HomeCluster::Local => self.definition().to.is_local(),
            other => other == HomeCluster::Target,
        };
        if is_home_cluster && broker == identity.home {
            return self.home.clone();
        }
        let new = || Table::new(self.target.clone(), broker, names::state_topic(self.id(), broker));
        let mut tables = self.target_tables.lock();
        tables.entry(broker.to_owned()).or_insert_with(|| Arc::new(new())).clone()
    }
}
