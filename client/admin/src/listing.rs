//! Reads the topic and group lists of servers in pages, so that they are not limited by the size of one response.

use std::collections::{BTreeMap, BTreeSet};

use protocol::body::{
    ConsumeStats, ConsumeStatsList, SubscriptionGroupConfig, SubscriptionGroupWrapper,
    TopicConfigSerializeWrapper, TopicList,
};
use protocol::fields::Fields;
use protocol::frame::Command;
use protocol::header::stats::GetConsumeStatsInBroker;
use protocol::name;
use protocol::paging::{self, Pager, Table};
use protocol::request::RequestCode;

use crate::cluster::{Cluster, body};
use crate::error::Error;

impl Cluster {
    /// The names of the topics that any nameserver knows. Fails if no nameserver lists its topics.
    pub async fn topic_names(&self) -> Result<BTreeSet<String>, Error> {
        let mut topics = BTreeSet::new();
        let mut outcome = Err(Error::NoNameserver);
        for nameserver in Box::pin(self.informed_nameservers()).await {
            let mut listed = BTreeSet::new();
            let add = |page: Command<'static>| {
                listed.extend(body::<TopicList>(&page)?.topic_list);
                Ok(())
            };
            let result =
                self.pages(&nameserver, RequestCode::GetAllTopicList, Fields::default(), add).await;
            if result.is_ok() {
                topics.append(&mut listed);
            }
            outcome = outcome.or(result);
        }
        outcome.map(|()| topics)
    }

    /// The topics of a broker.
    pub async fn topic_configs(&self, address: &str) -> Result<TopicConfigSerializeWrapper, Error> {
        self.table(address).await
    }

    /// The topics of a broker without system topics. Retry and dead-letter topics are included if `of_groups` is set.
    pub async fn user_topics(
        &self,
        address: &str,
        of_groups: bool,
    ) -> Result<TopicConfigSerializeWrapper, Error> {
        let mut all = self.topic_configs(address).await?;
        let reply =
            self.plain(address, RequestCode::GetSystemTopicListFromBroker, Vec::new()).await?;
        let system: TopicList = body(&reply)?;
        all.topic_config_table.retain(|topic, config| {
            let of_group = topic.starts_with(name::RETRY_PREFIX)
                || topic.starts_with(name::DEAD_LETTER_PREFIX);
            !system.topic_list.contains(topic)
                && !name::is_system_topic(topic)
                && (of_groups || !of_group)
                && (0..8).contains(&config.perm)
        });
        Ok(all)
    }

    /// The groups of a broker.
    pub async fn group_configs(&self, address: &str) -> Result<SubscriptionGroupWrapper, Error> {
        self.table(address).await
    }

    /// One group of a broker. Unlike [`Cluster::group_config`], this never creates the group.
    pub async fn group_if_any(
        &self,
        address: &str,
        group: &str,
    ) -> Result<Option<SubscriptionGroupConfig>, Error> {
        let mut table: SubscriptionGroupWrapper = self.table_with(address, group).await?;
        Ok(table.subscription_group_table.remove(group))
    }

    /// The groups of a broker without system groups.
    pub async fn user_groups(&self, address: &str) -> Result<SubscriptionGroupWrapper, Error> {
        let mut all = self.group_configs(address).await?;
        all.subscription_group_table.retain(|group, _| !name::is_system_group(group));
        Ok(all)
    }

    /// The progress of every group on a broker, with one entry for each of its topics.
    pub async fn all_consume_stats(
        &self,
        address: &str,
        is_order: bool,
    ) -> Result<ConsumeStatsList, Error> {
        let mut all = ConsumeStatsList::default();
        let add = |page: Command<'static>| {
            let page: ConsumeStatsList = body(&page)?;
            all.broker_addr = page.broker_addr;
            all.total_diff += page.total_diff;
            all.total_inflight_diff += page.total_inflight_diff;
            for (group, stats) in page.consume_stats_list.into_iter().flatten() {
                // The topics of a group may continue on the next page.
                match all.consume_stats_list.last_mut().and_then(|last| last.get_mut(&group)) {
                    Some(known) => Vec::<ConsumeStats>::extend(known, stats),
                    None => all.consume_stats_list.push(BTreeMap::from([(group, stats)])),
                }
            }
            Ok(())
        };
        let fields = Fields::of(&GetConsumeStatsInBroker { is_order });
        self.pages(address, RequestCode::GetBrokerConsumeStats, fields, add).await?;
        Ok(all)
    }

    /// Whether a broker supports paging by name. FerroMQ brokers do, stock brokers do not.
    pub(crate) async fn pages_by_name(&self, address: &str) -> Result<bool, Error> {
        let reply = self.entry::<SubscriptionGroupWrapper>(address, "").await?;
        Ok(reply.fields.get(paging::NEXT).is_some())
    }

    /// Calls `add` with each page of an answer. A server that does not page by name sends one page.
    pub(crate) async fn pages(
        &self,
        address: &str,
        code: RequestCode,
        fields: Fields<'static>,
        mut add: impl FnMut(Command<'static>) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let mut next = Some(String::new());
        while let Some(from) = next {
            let fields = fields.clone().with(paging::FROM, from);
            let page = self.with_fields(address, code, fields, Vec::new()).await?;
            next = paging::next(&page).map(str::to_owned);
            add(page)?;
        }
        Ok(())
    }

    pub(crate) async fn table<T: Table>(&self, address: &str) -> Result<T, Error> {
        let mut pager = Pager::default();
        while let Some(fields) = pager.request() {
            let reply = self.with_fields(address, T::CODE, fields, Vec::new()).await?;
            pager.add(&reply).map_err(|error| Error::unreadable(address, error))?;
        }
        Ok(pager.into_table())
    }

    /// Reads the page of a broker's topic or group list that would contain `name`. RocketMQ returns the whole list.
    async fn table_with<T: Table>(&self, address: &str, name: &str) -> Result<T, Error> {
        let reply = self.entry::<T>(address, name).await?;
        match reply.fields.get(paging::NEXT) {
            Some(_) => body(&reply),
            None => self.table(address).await,
        }
    }

    async fn entry<T: Table>(&self, address: &str, name: &str) -> Result<Command<'static>, Error> {
        self.with_fields(address, T::CODE, paging::first_page::<T>(name, 1), Vec::new()).await
    }
}
