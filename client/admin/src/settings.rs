//! Compares the settings of the brokers of a cluster.

mod keys;

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::join_all;
use protocol::body::{BrokerData, ClusterInfo};
use protocol::request::RequestCode;
use schemars::JsonSchema;
use serde::Serialize;

use crate::cluster::{Cluster, split_addresses};
use crate::error::Error;
use crate::handle::Admin;
use crate::masters::MissingBroker;
pub use keys::{Key, SettingEffect};

/// A setting of a broker group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, JsonSchema)]
pub struct BrokerSetting {
    pub key: String,
    /// The value on the group's master, or on a replica if the master does not answer. It is absent if it is not set.
    pub value: Option<String>,
    /// The brokers of the same cluster that have another value. Names, addresses and paths are not compared.
    pub others: Vec<SettingValue>,
    /// It is absent if it is unknown, as for a RocketMQ broker.
    pub effect: Option<SettingEffect>,
    /// The default value and the description, in English, of a setting that has an effect.
    pub default: Option<&'static str>,
    pub description: Option<&'static str>,
}

/// The value of a setting on one broker.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, JsonSchema)]
pub struct SettingValue {
    pub broker: String,
    pub address: String,
    pub value: Option<String>,
}

/// All settings of one broker, without its secrets.
#[derive(Debug)]
pub(crate) struct BrokerSettings {
    cluster: String,
    broker: String,
    address: String,
    pub(crate) values: BTreeMap<String, String>,
}

impl BrokerSettings {
    pub(crate) fn new(data: &BrokerData, address: &str, values: BTreeMap<String, String>) -> Self {
        let values = values.into_iter().filter(|(key, _)| !is_secret(key)).collect();
        let cluster = data.cluster.clone();
        let broker = data.broker_name.clone();
        Self { cluster, broker, address: address.to_owned(), values }
    }

    fn value_of(&self, key: &str) -> SettingValue {
        let value = self.values.get(key).cloned();
        SettingValue { broker: self.broker.clone(), address: self.address.clone(), value }
    }
}

/// The addresses that a setting lists. RocketMQ shows a list that is not set as `null`.
pub(crate) fn addresses(settings: &BTreeMap<String, String>, key: &str) -> Vec<String> {
    settings
        .get(key)
        .filter(|list| *list != "null")
        .map(|it| split_addresses(it))
        .unwrap_or_default()
}

/// Whether the value of a setting is a secret. Stock brokers return secrets with their other settings.
pub fn is_secret(key: &str) -> bool {
    const WORDS: [&str; 6] = [
        "secret",
        "password",
        "credentials",
        "sessiontoken",
        "initauthenticationuser",
        "exporterheader",
    ];
    let key = key.to_ascii_lowercase();
    WORDS.iter().any(|word| key.contains(word))
}

/// Whether a setting identifies a broker or its machine, and is therefore expected to differ.
fn is_individual(key: &str) -> bool {
    const KEYS: [&str; 6] =
        ["brokerName", "brokerId", "brokerRole", "bindAddress", "rocketmqHome", "haMasterAddress"];
    KEYS.contains(&key)
        || key.starts_with("brokerIP")
        || key.ends_with("Port")
        || key.ends_with("Path")
        || key.starts_with("storePath")
}

impl Admin {
    /// Lists the settings of a broker group, and the brokers that differ from it.
    pub async fn compare_settings(
        &self,
        broker: &str,
    ) -> Result<(Vec<BrokerSetting>, Vec<MissingBroker>), Error> {
        let (cluster, info) = &self.for_query().await?;
        let name = &broker_group(info, broker)?.cluster;
        let groups = info.broker_addr_table.values().filter(|it| it.cluster == *name);
        let (all, missing) = read(cluster, groups.collect()).await;
        let Some(own) = all.iter().find(|it| it.broker == broker) else {
            let error = missing.into_iter().find(|it| it.broker == broker);
            return Err(error.map_or_else(|| Error::no_such("broker", broker), Error::from));
        };
        let keys: BTreeSet<&String> = all.iter().flat_map(|it| it.values.keys()).collect();
        let setting = |key: &String| {
            let value = own.values.get(key);
            let others = all.iter().filter(|it| !is_individual(key) && it.values.get(key) != value);
            let others = others.map(|it| it.value_of(key)).collect();
            let known = Key::of(&own.values, key);
            BrokerSetting {
                key: key.clone(),
                value: value.cloned(),
                others,
                effect: known.map(|it| it.effect),
                default: known.and_then(|it| it.default),
                description: known.and_then(|it| it.description),
            }
        };
        Ok((keys.into_iter().map(setting).collect(), missing))
    }

    /// The value of one setting on each broker of a group that answers. It fails if none does.
    pub async fn setting_values(
        &self,
        broker: &str,
        key: &str,
    ) -> Result<Vec<SettingValue>, Error> {
        let (cluster, info) = &self.for_query().await?;
        let (all, mut missing) = read(cluster, vec![broker_group(info, broker)?]).await;
        match missing.pop().filter(|_| all.is_empty()) {
            Some(missing) => Err(missing.into()),
            None => Ok(all.iter().map(|it| it.value_of(key)).collect()),
        }
    }
}

/// Finds a broker group by its name.
pub(crate) fn broker_group<'i>(info: &'i ClusterInfo, name: &str) -> Result<&'i BrokerData, Error> {
    info.broker_addr_table.get(name).ok_or_else(|| Error::no_such("broker", name))
}

/// Reads the settings of all brokers of these groups at the same time. The master of a group comes first.
pub(crate) async fn read(
    cluster: &Cluster,
    groups: Vec<&BrokerData>,
) -> (Vec<BrokerSettings>, Vec<MissingBroker>) {
    let mut requests = Vec::new();
    let mut missing = Vec::new();
    for group in groups {
        missing.extend(group.broker_addrs.is_empty().then(|| MissingBroker::without_master(group)));
        for address in group.broker_addrs.values() {
            requests.push(async move {
                let values = cluster.settings(address, RequestCode::GetBrokerConfig).await;
                (&group.broker_name, values.map(|it| BrokerSettings::new(group, address, it)))
            });
        }
    }
    let mut all = Vec::new();
    for (broker, reply) in join_all(requests).await {
        match reply {
            Ok(settings) => all.push(settings),
            Err(error) => missing.push(MissingBroker::new(broker, &error)),
        }
    }
    (all, missing)
}

/// For each broker group, the keys in which one of its brokers does not have the value of its cluster's majority.
pub(crate) fn differing_keys(all: &[BrokerSettings]) -> BTreeMap<String, Vec<String>> {
    let mut clusters = BTreeMap::<&str, Vec<&BrokerSettings>>::new();
    all.iter().for_each(|it| clusters.entry(&it.cluster).or_default().push(it));
    let mut found = BTreeMap::<String, Vec<String>>::new();
    for brokers in clusters.values() {
        let keys: BTreeSet<&String> = brokers.iter().flat_map(|it| it.values.keys()).collect();
        for key in keys.into_iter().filter(|key| !is_individual(key)) {
            let mut by_value = BTreeMap::<Option<&String>, Vec<&str>>::new();
            for it in brokers {
                by_value.entry(it.values.get(key)).or_default().push(&it.broker);
            }
            let minorities = by_value.into_values().filter(|it| it.len() * 2 <= brokers.len());
            for group in minorities.flatten().collect::<BTreeSet<_>>() {
                found.entry(group.to_owned()).or_default().push(key.clone());
            }
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    fn broker(name: &str, hours: &str) -> BrokerSettings {
        let data = BrokerData { broker_name: name.to_owned(), ..BrokerData::default() };
        let values =
            [("fileReservedTime", hours), ("listenPort", name), ("objectStoreSecretKey", name)];
        let values = values.map(|(key, value)| (key.to_owned(), value.to_owned()));
        BrokerSettings::new(&data, "", values.into())
    }

    #[test]
    fn a_broker_differs_unless_it_has_the_value_of_the_majority() {
        let found = differing_keys(&[broker("a", "72"), broker("b", "72"), broker("c", "1")]);
        assert_eq!(found, [("c".to_owned(), vec!["fileReservedTime".to_owned()])].into());
        assert_eq!(differing_keys(&[broker("a", "72"), broker("b", "1")]).len(), 2);
        assert!(differing_keys(&[broker("a", "72")]).is_empty());
    }

    #[test]
    fn secrets_are_dropped() {
        assert!(!broker("a", "72").values.contains_key("objectStoreSecretKey"));
    }
}
