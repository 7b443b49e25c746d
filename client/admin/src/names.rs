//! Finds the topic that a name stands for, and the Kafka names of stored topics and groups.

pub(crate) mod table;

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::{join, join_all};
use protocol::attributes::KAFKA_NAME;
use protocol::body::{SubscriptionGroupWrapper, TopicConfig};
use protocol::naming::{InvalidName, Name};
use protocol::paging::{Pager, Table as _};

pub use self::table::{KafkaNames, candidates};
use crate::cluster::{Cluster, Master};
use crate::error::Error;
use crate::masters::{QUERY_TIMEOUT, ask_each};
use crate::update::{put_group, put_topic};

/// Up to this many topics are looked up one by one, which needs no permission to list all topics.
const LOOKUPS_MAX: usize = 32;
/// The limit of an attribute's value. Only the coordinator can know a longer name of a group.
const ATTRIBUTE_BYTES_MAX: usize = 255;

impl From<InvalidName> for Error {
    fn from(error: InvalidName) -> Self {
        Self::Invalid(error.to_string())
    }
}

/// The value of the attribute `kafka.name` for a new group, if it needs one.
pub fn group_attribute(name: &Name) -> Option<String> {
    let written = name.written();
    (name.is_translated() && written.len() <= ATTRIBUTE_BYTES_MAX).then(|| written.to_owned())
}

impl Cluster {
    /// The stored name of the topic that a Kafka client finds under this name. The topic need not exist.
    pub async fn resolve_topic(&self, name: &Name) -> Result<String, Error> {
        let exists = |topic: String| async move {
            Box::pin(self.route_if_any(&topic)).await.map(|route| route.is_some())
        };
        name.resolve(exists).await
    }

    /// The Kafka names of all topics and groups. A name that cannot be read is left out, because the stored name
    /// works everywhere too.
    pub async fn kafka_names(&self) -> KafkaNames {
        let (topics, groups) = join(self.kafka_topic_names(), self.kafka_group_names()).await;
        KafkaNames { topics, groups }
    }

    /// Like [`Self::kafka_names`], but possibly only for these stored names of topics or groups.
    pub async fn kafka_names_of(&self, stored: &BTreeSet<String>) -> KafkaNames {
        if stored.is_empty() {
            return KafkaNames::default();
        }
        if stored.len() > LOOKUPS_MAX {
            return self.kafka_names().await;
        }

        let cluster = self.with_timeout(QUERY_TIMEOUT);
        let lookups = Vec::from_iter(stored.iter().map(|topic| cluster.first_config(topic)));
        let (configs, groups) = join(join_all(lookups), self.kafka_group_names()).await;
        KafkaNames { topics: configs.iter().flatten().filter_map(topic_entry).collect(), groups }
    }

    /// The field `topics` of [`Self::kafka_names`].
    pub async fn kafka_topic_names(&self) -> BTreeMap<String, String> {
        let Ok(info) = Box::pin(self.info()).await else { return BTreeMap::new() };
        let asking = ask_each(&info, |master| async move {
            let configs = self.topic_configs(&master.address).await?.topic_config_table;
            Ok(Vec::from_iter(configs.values().filter_map(topic_entry)))
        });
        Box::pin(asking).await.found.into_iter().flat_map(|(_, names)| names).collect()
    }

    /// The field `groups` of [`Self::kafka_names`].
    pub async fn kafka_group_names(&self) -> BTreeMap<String, String> {
        let Ok(info) = Box::pin(self.info()).await else { return BTreeMap::new() };
        let asking = ask_each(&info, |master| self.group_names_at(master));
        Box::pin(asking).await.found.into_iter().flat_map(|(_, names)| names).collect()
    }

    async fn group_names_at(&self, master: Master) -> Result<Vec<(String, String)>, Error> {
        let mut pager = Pager::<SubscriptionGroupWrapper>::default();
        while let Some(fields) = pager.request() {
            // With this field, the coordinator adds the names of its groups as attributes.
            let fields = fields.with(KAFKA_NAME, "true");
            let code = SubscriptionGroupWrapper::CODE;
            let reply = self.with_fields(&master.address, code, fields, Vec::new()).await?;
            pager.add(&reply).map_err(|error| Error::unreadable(&master.address, error))?;
        }

        let groups = pager.into_table().subscription_group_table.into_iter();
        let names = groups.filter_map(|(stored, config)| {
            let name = Name::group(config.attributes.get(KAFKA_NAME)?).ok()?;
            (name.is_translated() && name.stored() == stored).then(|| (stored, name.to_string()))
        });
        Ok(names.collect())
    }

    async fn first_config(&self, topic: &str) -> Option<TopicConfig> {
        let route = self.route(topic).await.ok()?;
        let master = route.broker_datas.iter().find_map(Master::of)?;
        self.topic_config(&master.address, topic).await.ok()?
    }

    /// Stores the Kafka name of a topic that a broker has created for its first message.
    pub async fn name_new_topic(&self, address: &str, name: &Name) -> Result<(), Error> {
        let Some(value) = name.topic_attribute() else { return Ok(()) };
        let Some(config) = self.topic_config(address, name.stored()).await? else { return Ok(()) };

        let attributes = BTreeMap::from([(format!("+{KAFKA_NAME}"), value)]);
        put_topic(self, address, &TopicConfig { attributes, ..config }).await.map(drop)
    }

    /// Stores the Kafka name of a group that a broker has created for its first consumer.
    pub async fn name_new_group(&self, address: &str, name: &Name) -> Result<(), Error> {
        let Some(value) = group_attribute(name) else { return Ok(()) };
        let Some(mut config) = self.group_if_any(address, name.stored()).await? else {
            return Ok(());
        };

        config.attributes = BTreeMap::from([(format!("+{KAFKA_NAME}"), value)]);
        put_group(self, address, &config).await
    }
}

/// The stored name and the Kafka name of a topic, if they differ.
pub(crate) fn topic_entry(config: &TopicConfig) -> Option<(String, String)> {
    let name = Name::of_topic(&config.topic_name, &config.attributes);
    name.is_translated().then(|| (config.topic_name.clone(), name.to_string()))
}
