//! The topics of a site and their queues. They come from the brokers' tables, or else from routes.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::time::Duration;

use backend::Failed;
use backend::route::Route;
use futures_util::future::try_join_all;
use mirror::map::{self, Layout, Place};
use protocol::body::{
    DataVersion, TopicConfig, TopicConfigAndMappingSerializeWrapper as Table, TopicList,
};
use protocol::frame::Command;
use protocol::header::Empty;
use protocol::paging::{self, Pager};
use protocol::perm;
use protocol::request::RequestCode;
use remoting::pool::successful;
use worker::topics;

use crate::site::{self, Site, unless_denied};

/// The timeout for the version of a table. A broker that hangs delays each round by this time.
const VERSION_TIMEOUT: Duration = Duration::from_secs(10);
/// RocketMQ 5.5 has system topics for transactions with this prefix.
const ROCKSDB_PREFIX: &str = "RMQ_SYS_ROCKSDB_";

/// Without a refresh, the catalog lists nothing and asks for the route of each topic.
#[derive(Debug, Default)]
pub(super) struct Catalog {
    /// The table of every broker. It is empty unless all brokers have returned theirs.
    tables: BTreeMap<String, Table>,
    /// The nameservers' list, in place of the tables.
    listed: Option<BTreeSet<String>>,
    /// The response of a site that lists nothing.
    pub(super) refusal: String,
    /// The topics that brokers create for themselves.
    own: HashSet<String>,
    /// The brokers that accept no new messages.
    drained: Vec<String>,
}

/// Two catalogs of a site with the same stamp find the same topics and queues.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Stamp {
    versions: Vec<(String, DataVersion)>,
    drained: Vec<String>,
}

/// A topic that exists.
#[derive(Debug, Default)]
pub(super) struct Found {
    /// The configuration on each broker.
    pub(super) holders: BTreeMap<String, TopicConfig>,
    /// Whether `holders` comes from the brokers. A route has only the numbers of queues and the permission.
    pub(super) is_complete: bool,
    /// The queues of a static topic, each with its current broker.
    logical: Option<Vec<Place>>,
    drained: Vec<String>,
}

impl Catalog {
    /// Reads the tables that have changed.
    pub(super) async fn refresh(&mut self, site: &Site) -> worker::Result<()> {
        self.read(site).await.map_err(|failed| site.describe(&failed))?;
        if self.is_listed() { Ok(()) } else { Box::pin(site.verify()).await }
    }

    async fn read(&mut self, site: &Site) -> Result<(), Failed> {
        let brokers = site.brokers().await?;
        let backend = site.backend().map_err(site::unusable)?;
        let groups = site.broker_groups().await?;
        let mut old = std::mem::take(&mut self.tables);
        // The masters' tables lack the queues of a group that has only slaves.
        let asked = if groups.keys().all(|it| brokers.contains(it)) { &brokers[..] } else { &[] };
        let reads: Vec<_> = asked.iter().map(|it| read_table(site, it, old.remove(it))).collect();
        // The routes are right even while a broker is down, and the requests for them report any other failure.
        let tables = try_join_all(reads).await.unwrap_or_default();
        self.tables = brokers.iter().cloned().zip(tables).collect();
        self.listed = None;
        if self.tables.is_empty() {
            let command = Command::request(RequestCode::GetAllTopicList.to_wire(), &Empty {});
            let list = site.nameserver::<TopicList>(command).await;
            self.refusal = list.as_ref().err().map(ToString::to_string).unwrap_or_default();
            self.listed = unless_denied(list)?.map(|list| list.topic_list);
        }
        if !self.is_listed() {
            return Ok(());
        }
        for (name, group) in groups.iter() {
            self.own.extend([name.clone(), group.cluster.clone(), reply_topic(&group.cluster)]);
        }
        for broker in &brokers {
            // Each broker has a topic with its own name, whose route names the cluster.
            let route = unless_denied(backend.route(broker).await)?.flatten();
            for holder in route.iter().flat_map(|route| &route.brokers) {
                self.own.extend([holder.cluster.clone(), reply_topic(&holder.cluster)]);
            }
        }
        self.drained = topics::drained(&backend, &brokers).await.into_iter().cloned().collect();
        // Stock brokers with `brokerTopicEnable=false` look drained.
        if self.drained.len() == brokers.len() {
            self.drained.clear();
        }
        self.own.extend(brokers);
        Ok(())
    }

    /// Whether [`Self::find`] normally needs no request.
    pub(super) fn has_tables(&self) -> bool {
        !self.tables.is_empty()
    }

    /// A text that changes when a topic is created or deleted. Without tables, it never changes.
    pub(super) fn version(&self) -> String {
        format!("{:?}", Vec::from_iter(self.tables.values().map(|it| it.data_version)))
    }

    /// Returns `None` if [`Self::find`] asks for routes, which have no version.
    pub(super) fn stamp(&self) -> Option<Stamp> {
        let has_static =
            self.tables.values().any(|table| !table.topic_queue_mapping_detail_map.is_empty());
        let versions =
            self.tables.iter().map(|(broker, table)| (broker.clone(), table.data_version));
        let stamp = Stamp { versions: versions.collect(), drained: self.drained.clone() };
        (self.has_tables() && !has_static).then_some(stamp)
    }

    /// The number of a topic's queues in the tables, if each can be both read and written.
    pub(super) fn open_queues(&self, topic: &str) -> Option<usize> {
        let count = |config: &TopicConfig| {
            let is_open = perm::may_read(config.perm)
                && perm::may_write(config.perm)
                && config.read_queue_nums == config.write_queue_nums;
            usize::try_from(config.read_queue_nums).ok().filter(|_| is_open)
        };
        let configs = self.tables.values().filter_map(|table| table.topic_config_table.get(topic));
        configs.map(count).sum()
    }

    pub(super) fn is_listed(&self) -> bool {
        self.has_tables() || self.listed.is_some()
    }

    /// Whether the site had a topic at the last refresh.
    pub(super) fn lists(&self, topic: &str) -> bool {
        self.tables.values().any(|it| it.topic_config_table.contains_key(topic))
            || self.listed.as_ref().is_some_and(|it| it.contains(topic))
    }

    /// The full names of the topics, or `None` if the site does not list them.
    pub(super) fn names(&self) -> Option<BTreeSet<String>> {
        let of_brokers = self.tables.values().flat_map(|table| table.topic_config_table.keys());
        let all = of_brokers.chain(self.listed.iter().flatten());
        let all = all.filter(|name| !name.starts_with(ROCKSDB_PREFIX));
        self.is_listed().then(|| all.filter(|name| !self.own.contains(*name)).cloned().collect())
    }

    /// The brokers on which a new topic is created.
    pub(super) async fn open_brokers(&self, site: &Site) -> Result<Vec<String>, Failed> {
        let mut brokers = site.brokers().await?;
        brokers.retain(|broker| !self.drained.contains(broker));
        Ok(brokers)
    }

    pub(super) async fn find(&self, site: &Site, topic: &str) -> Result<Option<Found>, Failed> {
        let drained = self.drained.clone();
        let is_static = |table: &Table| table.topic_queue_mapping_detail_map.contains_key(topic);
        if self.has_tables() && !self.tables.values().any(is_static) {
            let config = |(broker, table): (&String, &Table)| {
                Some((broker.clone(), table.topic_config_table.get(topic)?.clone()))
            };
            let holders: BTreeMap<_, _> = self.tables.iter().filter_map(config).collect();
            let found = Found { holders, is_complete: true, logical: None, drained };
            return Ok(Some(found).filter(|found| !found.holders.is_empty()));
        }
        self.find_route(site, topic).await
    }

    /// Asks the nameservers, which also know the topics that were created since the refresh.
    pub(super) async fn find_route(
        &self,
        site: &Site,
        topic: &str,
    ) -> Result<Option<Found>, Failed> {
        let Some(mut data) = site.route_data(topic).await? else { return Ok(None) };
        let mut found = Found { drained: self.drained.clone(), ..Found::default() };
        for queues in &data.queue_datas {
            let config = TopicConfig {
                perm: queues.perm,
                read_queue_nums: queues.read_queue_nums,
                write_queue_nums: queues.write_queue_nums,
                topic_sys_flag: queues.topic_sys_flag,
                ..TopicConfig::default()
            };
            found.holders.insert(queues.broker_name.clone(), config);
        }
        for broker in found.holders.keys() {
            site.find_broker(broker, topic).await;
        }
        if data.topic_queue_mapping_by_broker.as_ref().is_some_and(|it| !it.is_empty()) {
            // The route lists the logical queues only if the topic is writable.
            data.queue_datas.iter_mut().for_each(|queues| queues.perm = perm::READ_WRITE);
            let route = Route::new(&data);
            let place = |(at, id): &(usize, i32)| (route.brokers[*at].broker.clone(), *id);
            found.logical = Some(route.writable.iter().map(place).collect());
        }
        Ok(Some(found).filter(|found| !found.holders.is_empty()))
    }
}

impl Found {
    pub(super) fn is_static(&self) -> bool {
        self.logical.is_some()
    }

    pub(super) fn is_readable(&self) -> bool {
        self.holders.values().any(|config| perm::may_read(config.perm))
    }

    /// The queues that can have messages: first those of producers in their order, then the others.
    pub(super) fn readable(&self) -> Vec<Place> {
        if let Some(logical) = &self.logical {
            return logical.clone();
        }
        // A topic that has moved stays on its former broker without any permission.
        let present = self.holders.iter().filter(|it| it.1.perm & perm::READ_WRITE != 0);
        let layout = present.map(|(broker, config)| (broker.clone(), config.read_queue_nums));
        let mut places = map::places(&layout.collect());
        let open = self.writable_layout();
        places.sort_by_key(|(broker, id)| open.get(broker).is_none_or(|count| id >= count));
        places
    }

    /// Whether Kafka clients have used the topic.
    pub(super) fn is_of_kafka(&self) -> bool {
        self.holders.values().any(|it| it.attributes.contains_key(protocol::attributes::KAFKA_ID))
    }

    /// The queues that can receive copies, in the order of producers.
    pub(super) fn writable(&self) -> Vec<Place> {
        self.logical.clone().unwrap_or_else(|| map::places(&self.writable_layout()))
    }

    pub(super) fn writable_layout(&self) -> Layout {
        let is_open = |(broker, config): &(&String, &TopicConfig)| {
            perm::may_write(config.perm) && !self.drained.contains(broker)
        };
        let count = |config: &TopicConfig| config.write_queue_nums.min(config.read_queue_nums);
        self.holders.iter().filter(is_open).map(|it| (it.0.clone(), count(it.1))).collect()
    }
}

/// Returns `known` if the broker's table still has its version.
async fn read_table(site: &Site, broker: &str, known: Option<Table>) -> Result<Table, Failed> {
    let page = async |fields, timeout| {
        let command = Command::request(RequestCode::GetAllTopicConfig.to_wire(), &Empty {});
        successful(site.call(broker, Command { fields, ..command }, timeout).await?)
    };
    let reply = page(paging::first_page::<Table>("", 1), VERSION_TIMEOUT).await?;
    let first: Table = site::read(&reply)?;
    // Brokers that do not page return the whole table.
    if first.topic_config_table.len() > 1 {
        return Ok(first);
    }
    let version = |table: &Table| (table.data_version, table.mapping_data_version);
    if let Some(known) = known.filter(|known| version(known) == version(&first)) {
        return Ok(known);
    }
    let mut pager = Pager::<Table>::default();
    while let Some(fields) = pager.request() {
        let reply = page(fields, site::TIMEOUT).await?;
        pager.add(&reply).map_err(|error| Failed::Unreadable(error.to_string()))?;
    }
    // A change during the listing must cause another one.
    let (data_version, mapping_data_version) = version(&first);
    Ok(Table { data_version, mapping_data_version, ..pager.into_table() })
}

fn reply_topic(cluster: &str) -> String {
    format!("{cluster}_REPLY_TOPIC")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// One broker for each pair of a permission and a number of write queues. Each has four read queues.
    fn catalog(brokers: &[(i32, i32)]) -> Catalog {
        let mut catalog = Catalog::default();
        for (number, &(perm, write_queue_nums)) in brokers.iter().enumerate() {
            let config = TopicConfig {
                perm,
                write_queue_nums,
                read_queue_nums: 4,
                ..TopicConfig::default()
            };
            let table = catalog.tables.entry(format!("broker-{number}")).or_default();
            table.topic_config_table.insert("orders".to_owned(), config);
        }
        catalog
    }

    #[test]
    fn the_stamp_changes_with_the_brokers_their_versions_and_their_draining() {
        let mut changed = catalog(&[(6, 4)]);
        let first = changed.stamp();
        assert!(first.is_some());
        assert_eq!(catalog(&[(6, 4)]).stamp(), first);
        assert_ne!(catalog(&[(6, 4), (6, 4)]).stamp(), first);
        assert_eq!(catalog(&[]).stamp(), None);

        changed.tables.get_mut("broker-0").unwrap().data_version.counter += 1;
        let second = changed.stamp();
        assert_ne!(second, first);

        changed.drained.push("broker-0".to_owned());
        assert_ne!(changed.stamp(), second);
    }

    #[test]
    fn queues_are_counted_only_if_all_are_open() {
        for (second, expected) in
            [((6, 4), Some(8)), ((6, 5), None), ((4, 4), None), ((2, 4), None)]
        {
            assert_eq!(catalog(&[(6, 4), second]).open_queues("orders"), expected, "{second:?}");
        }
    }
}
