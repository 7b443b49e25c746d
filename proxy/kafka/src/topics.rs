//! The stored records of topics, and the list of all topics.

mod epochs;
pub(crate) mod loader;

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use admin::cluster::Cluster;
use admin::query::is_internal;
use kafka_core::error::Refusal;
use kafka_core::outages::Outages;
use kafka_core::topics::{Topic, names, table};
use protocol::attributes::KAFKA_NAME;
use protocol::body::TopicConfig;
use protocol::kafka::TopicRecord;
use protocol::naming::kafka_name_of;
use worker::ConfigStore;

use crate::survey::Survey;
use loader::{Loader, is_lite};

#[derive(Debug)]
pub(crate) struct Topics {
    pub(crate) loader: Arc<Loader>,
}

impl Topics {
    pub(crate) fn new(
        cluster: Cluster,
        store: Arc<ConfigStore>,
        outages: Arc<Outages>,
        survey: Arc<Survey>,
    ) -> Self {
        Self { loader: Arc::new(Loader { cluster, store, outages, survey }) }
    }

    pub(crate) fn kafka_name(&self, stored: &str) -> Option<String> {
        kafka_name_of(stored, self.loader.record(stored).map(|record| record.name).as_ref())
    }

    /// The Kafka names of the topics that have a record. Some of them may have been deleted.
    pub(crate) async fn recorded(&self) -> Result<Vec<String>, Refusal> {
        self.loader.catch_up().await?;
        Ok(self.records().into_iter().map(|record| record.name).collect())
    }

    /// Like [`Self::recorded`], by the ids of the topics.
    pub(crate) async fn names_by_id(&self) -> Result<HashMap<u128, String>, Refusal> {
        self.loader.catch_up().await?;
        Ok(self.local_names_by_id())
    }

    pub(crate) fn local_names_by_id(&self) -> HashMap<u128, String> {
        self.loader.names_by_id()
    }

    /// The local copy of all records.
    pub(crate) fn records(&self) -> Vec<TopicRecord> {
        self.loader.records()
    }

    /// The names for a listing, each with its configuration if a master has answered for it.
    pub(crate) async fn list(&self) -> Result<BTreeMap<String, Option<TopicConfig>>, Refusal> {
        let Loader { cluster, outages, .. } = &*self.loader;
        let known = |_| self.records().into_iter().map(|record| record.name).collect();
        let recorded = self.recorded().await.unwrap_or_else(known);
        let mut all = BTreeMap::from_iter(recorded.into_iter().map(|name| (name, None)));

        let info = cluster.info().await?;
        for master in cluster.masters().await? {
            let table = outages.ask(&master.name, cluster.topic_configs(&master.address)).await;
            // This request may be the first to notice that the group is down.
            if table.is_err() && outages.check(&master.name).is_err() {
                continue;
            }
            for (stored, config) in table?.topic_config_table {
                let name = kafka_name_of(&stored, config.attributes.get(KAFKA_NAME));
                if let Some(name) =
                    name.filter(|_| !is_internal(&info, &stored) && !is_lite(&config))
                {
                    all.entry(name).or_default().get_or_insert(config);
                }
            }
        }

        all.retain(|name, _| !names::is_read_only(name));
        Ok(all)
    }

    /// A topic as it would be after its first use. This stores nothing.
    pub(crate) async fn preview(&self, config: TopicConfig) -> Result<Arc<Topic>, Refusal> {
        let route = self.loader.route(&config.topic_name).await?;
        let mut record = TopicRecord::default();
        table::follow(&mut record, &route, config.is_compacted(), 0);
        Ok(Arc::new(Topic::new(record, config, &route, &BTreeMap::new())))
    }
}
