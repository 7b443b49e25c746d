//! The state that all connections of a proxy share.

use std::ops::Deref;
use std::sync::Arc;

use admin::Admin;
use backend::Backend;
use kafka_core::outages::Outages;
use kafka_core::server::{Config, Core, Host};
use protocol::kafka::{CONFIG_TOPIC, GROUP, MARKER_TOPIC, PROBE_PREFIX};
use telemetry::Page;
use tokio::sync::Semaphore;
use worker::{ConfigNames, ConfigStore};

use crate::producers::{ProducerIds, StoredStates};
use crate::proxies::Proxies;
use crate::receipts::Receipts;
use crate::scram_keys::KeyCache;
use crate::share_settings::SettingsCache;
use crate::survey::Survey;
use crate::topics::Topics;

const STORE: ConfigNames = ConfigNames {
    topic: CONFIG_TOPIC,
    marker_topic: MARKER_TOPIC,
    probe_prefix: PROBE_PREFIX,
    group: GROUP,
};
/// The number of appends of committing transactions that may be in memory.
const COMMIT_STEPS_MAX: usize = 32;

/// Extends [`Core`] with the state that Produce and Fetch do not need.
#[derive(Debug)]
pub struct Server {
    pub(crate) core: Arc<Core>,
    pub(crate) admin: Admin,
    pub(crate) store: Arc<ConfigStore>,
    pub(crate) topics: Topics,
    pub(crate) proxies: Proxies,
    pub(crate) survey: Arc<Survey>,
    pub(crate) producer_ids: ProducerIds,
    pub(crate) producer_states: Arc<StoredStates>,
    pub(crate) receipts: Receipts,
    pub(crate) scram_keys: KeyCache,
    /// A change of a user's SCRAM credentials reads those that it keeps.
    pub(crate) scram_changes: Semaphore,
    pub(crate) group_settings: SettingsCache,
    pub(crate) commit_steps: Semaphore,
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
        let survey =
            Survey::new(admin.cluster().clone(), config.is_in_broker || config.rack.is_some());
        let topics =
            Topics::new(admin.cluster().clone(), store.clone(), outages.clone(), survey.clone());
        let states = Arc::new(StoredStates::new(backend.clone(), topics.loader.clone()));

        Arc::new(Self {
            proxies: Proxies::new(config.advertised.clone(), config.rack.clone()),
            core: Core::new(config, host, backend, outages, topics.loader.clone(), states.clone()),
            producer_ids: ProducerIds::new(store.clone()),
            producer_states: states,
            receipts: Receipts::default(),
            scram_keys: KeyCache::new(),
            group_settings: SettingsCache::default(),
            commit_steps: Semaphore::new(COMMIT_STEPS_MAX),
            survey,
            scram_changes: Semaphore::new(1),
            topics,
            admin,
            store,
        })
    }

    pub fn write_metrics(&self, page: &mut Page) {
        self.core.write_metrics(page);
    }
}

impl Deref for Server {
    type Target = Core;

    fn deref(&self) -> &Core {
        &self.core
    }
}
