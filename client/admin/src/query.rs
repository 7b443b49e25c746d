//! Cluster-wide queries, which combine the responses of the cluster's servers.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::time::Duration;

use protocol::body::{
    BrokerData, ClusterInfo, ConsumeStats, ConsumerConnection, ConsumerRunningInfo, GroupList,
    KVTable, MessageModel, MessageQueue, OffsetWrapper, SubscriptionGroupConfig, TopicConfig,
    TopicOffset, TopicStatsTable,
};
use protocol::fields::Fields;
use protocol::frame::Command;
use protocol::header::client::{GetConsumerConnectionList, GetConsumerRunningInfo};
use protocol::header::group::GetSubscriptionGroupConfig;
use protocol::header::offset::{FLUSH, GetMaxOffset, SearchOffset, UpdateConsumerOffset};
use protocol::header::pull::BEGIN_SNAPSHOT;
use protocol::header::query::{QueryMessage, SCAN_MS, Unsearched, ViewMessage};
use protocol::header::stats::{GetConsumeStats, ViewBrokerStatsData};
use protocol::header::topic::{GetTopicConfig, GetTopicStatsInfo, QueryTopicConsumeByWho};
use protocol::reply::ReplyCode;
use protocol::request::RequestCode;
use protocol::{id, java_properties, name};

use crate::cluster::{Cluster, address_of, body};
use crate::error::Error;
use crate::message::{Message, decode_all};

/// The header field that makes a query search for a unique message id instead of a key.
pub(crate) const UNIQUE: &str = "_UNIQUE_KEY_QUERY";

/// The addresses of a cluster's masters, sorted by broker name; `None` if the cluster does not exist.
pub fn masters(info: &ClusterInfo, cluster: &str) -> Option<Vec<String>> {
    let brokers = info.cluster_addr_table.get(cluster)?;
    let of = |name| info.broker_addr_table.get(name)?.broker_addrs.get(&0).cloned();
    Some(brokers.iter().filter_map(of).collect())
}

/// The addresses of all brokers of a cluster, including replicas.
pub fn members(info: &ClusterInfo, cluster: &str) -> Option<Vec<String>> {
    let brokers = info.cluster_addr_table.get(cluster)?;
    let of = |name| info.broker_addr_table.get(name).map(|it| it.broker_addrs.values().cloned());
    Some(brokers.iter().filter_map(of).flatten().collect())
}

/// The cluster that a broker group belongs to.
pub fn cluster_of<'i>(info: &'i ClusterInfo, broker: &str) -> Option<&'i str> {
    let mut clusters = info.cluster_addr_table.iter();
    clusters.find(|(_, brokers)| brokers.contains(broker)).map(|(name, _)| name.as_str())
}

/// The broker group that an address belongs to.
pub fn broker_at<'i>(info: &'i ClusterInfo, address: &str) -> Option<&'i BrokerData> {
    info.broker_addr_table.values().find(|it| it.broker_addrs.values().any(|at| at == address))
}

/// Whether a topic is a system, retry, dead-letter or reply topic, or is named after a broker or a cluster.
pub fn is_internal(info: &ClusterInfo, topic: &str) -> bool {
    let owner = topic.strip_suffix("_REPLY_TOPIC").unwrap_or(topic);
    name::is_system_topic(topic)
        || topic.starts_with(name::RETRY_PREFIX)
        || topic.starts_with(name::DEAD_LETTER_PREFIX)
        // Brokers create these topics, and clients use them as templates for new topics.
        || info.broker_addr_table.contains_key(topic)
        || info.cluster_addr_table.contains_key(owner)
}

impl Cluster {
    /// The minimum and maximum offset of each queue of a topic, on all its brokers.
    pub async fn topic_stats(&self, topic: &str) -> Result<TopicStatsTable, Error> {
        let mut all = TopicStatsTable::default();
        for broker in &self.route(topic).await?.broker_datas {
            let Some(address) = address_of(broker) else { continue };
            let stats = self.topic_stats_at(address, topic).await?;
            all.offset_table.extend(stats.offset_table);
            all.topic_put_tps += stats.topic_put_tps;
        }
        Ok(all)
    }

    /// The minimum and maximum offset of each queue of a topic on one broker.
    pub async fn topic_stats_at(
        &self,
        address: &str,
        topic: &str,
    ) -> Result<TopicStatsTable, Error> {
        self.stats_at(address, topic, false).await
    }

    /// With `is_snapshot`, a [snapshot](Self::begin_snapshot) begins at the end of each queue.
    pub(crate) async fn stats_at(
        &self,
        address: &str,
        topic: &str,
        is_snapshot: bool,
    ) -> Result<TopicStatsTable, Error> {
        // With `lo`, a FerroMQ broker reports a static topic with logical queue ids and offsets.
        let fields = Fields::of(&GetTopicStatsInfo { topic: topic.to_owned() }).with("lo", "true");
        let fields = if is_snapshot { fields.with(BEGIN_SNAPSHOT, "true") } else { fields };
        body(&self.with_fields(address, RequestCode::GetTopicStatsInfo, fields, Vec::new()).await?)
    }

    /// The offsets of a group in all topics or in one. Brokers are selected, and errors reported, as in `mqadmin`.
    pub async fn consume_stats(
        &self,
        group: &str,
        topic: Option<&str>,
    ) -> Result<ConsumeStats, Error> {
        let mut route = self.route(&name::retry_topic(group)).await;
        if let (Err(_), Some(topic)) = (&route, topic) {
            route = self.route(topic).await;
        }
        let mut all = ConsumeStats::default();
        for broker in &route?.broker_datas {
            let Some(address) = address_of(broker) else { continue };
            let stats = self.consume_stats_at(address, group, topic).await?;
            all.offset_table.extend(stats.offset_table);
            all.consume_tps += stats.consume_tps;
        }
        if all.offset_table.is_empty() {
            let remark = |why| {
                format!(
                    "Not found the consumer group consume stats, because return offset table is empty, {why}"
                )
            };
            let Ok(connection) = self.consumer_connection(group, None).await else {
                return Err(Error::refusal(
                    ReplyCode::ConsumerNotOnline,
                    remark("maybe the consumer not online"),
                ));
            };
            if connection.message_model == MessageModel::Broadcasting {
                return Err(Error::refusal(
                    ReplyCode::BroadcastConsumption,
                    remark("the consumer is under the broadcast mode"),
                ));
            }
        }
        Ok(all)
    }

    /// The offsets of a group on all brokers. This also works for a group that has no members and no retry topic.
    pub async fn progress(&self, group: &str, topic: Option<&str>) -> Result<ConsumeStats, Error> {
        let mut all = ConsumeStats::default();
        for broker in self.info().await?.broker_addr_table.values() {
            let Some(address) = address_of(broker) else { continue };
            let stats = self.consume_stats_at(address, group, topic).await?;
            all.offset_table.extend(stats.offset_table);
            all.consume_tps += stats.consume_tps;
        }
        Ok(all)
    }

    /// The offsets of a group on one broker.
    pub async fn consume_stats_at(
        &self,
        address: &str,
        group: &str,
        topic: Option<&str>,
    ) -> Result<ConsumeStats, Error> {
        let topic = topic.map(str::to_owned);
        let request = GetConsumeStats { consumer_group: group.to_owned(), topic, topic_list: None };
        let mut all = ConsumeStats::default();
        let add = |page: Command<'static>| {
            let page: ConsumeStats = body(&page)?;
            all.offset_table.extend(page.offset_table);
            all.consume_tps += page.consume_tps;
            Ok(())
        };
        let fields = Fields::of(&request).with("lo", "true");
        self.pages(address, RequestCode::GetConsumeStats, fields, add).await?;
        Ok(all)
    }

    /// The connected members of a group. It is an error if there are none.
    pub async fn consumer_connection(
        &self,
        group: &str,
        at: Option<&str>,
    ) -> Result<ConsumerConnection, Error> {
        let request = GetConsumerConnectionList { consumer_group: group.to_owned() };
        let address = match at {
            Some(address) => Some(address.to_owned()),
            None => self.broker_of_group(group).await?,
        };
        let connection = match address {
            Some(address) => body::<ConsumerConnection>(&self.ask(&address, &request).await?.1)?,
            None => ConsumerConnection::default(),
        };
        if connection.connection_set.is_empty() {
            return Err(Error::refusal(
                ReplyCode::ConsumerNotOnline,
                "Not found the consumer group connection",
            ));
        }
        Ok(connection)
    }

    /// The number of connected members of a group; 0 if it cannot be determined.
    pub(crate) async fn member_count(&self, group: &str) -> usize {
        self.consumer_connection(group, None).await.map_or(0, |it| it.connection_set.len())
    }

    /// The address of a broker that has the group's retry topic, and therefore knows the group's members.
    async fn broker_of_group(&self, group: &str) -> Result<Option<String>, Error> {
        let route = self.route(&name::retry_topic(group)).await?;
        Ok(route.broker_datas.first().and_then(address_of).map(str::to_owned))
    }

    /// Asks a consumer, through its broker, for its subscriptions, queues and statistics.
    pub async fn running_info(
        &self,
        group: &str,
        client: &str,
        stacks: bool,
    ) -> Result<ConsumerRunningInfo, Error> {
        let request = GetConsumerRunningInfo {
            consumer_group: group.to_owned(),
            client_id: client.to_owned(),
            jstack_enable: stacks,
        };
        let address = self.broker_of_group(group).await?;
        let address = address
            .ok_or_else(|| Error::NotFound(format!("no broker knows the group `{group}`")))?;
        body(&self.ask(&address, &request).await?.1)
    }

    /// The groups that consume a topic.
    pub async fn groups_of(&self, topic: &str) -> Result<BTreeSet<String>, Error> {
        let route = self.route(topic).await?;
        let request = &QueryTopicConsumeByWho { topic: topic.to_owned() };
        // A group that pops is unknown to the brokers that it has not asked yet.
        let asks = route.broker_datas.iter().filter_map(address_of).map(|address| async move {
            Ok(body::<GroupList>(&self.ask(address, request).await?.1)?.group_list)
        });
        let answers = futures_util::future::join_all(asks).await.into_iter();
        let union = answers.reduce(|all, one| match (all, one) {
            (Ok(all), Ok(one)) => Ok(all.into_iter().chain(one).collect()),
            (all, one) => all.or(one),
        });
        union.unwrap_or_else(|| Ok(BTreeSet::new()))
    }

    /// The runtime statistics of a broker.
    pub async fn runtime(&self, address: &str) -> Result<BTreeMap<String, String>, Error> {
        let reply = self.plain(address, RequestCode::GetBrokerRuntimeInfo, Vec::new()).await?;
        Ok(body::<KVTable>(&reply)?.table)
    }

    /// The settings of a server.
    pub async fn settings(
        &self,
        address: &str,
        code: RequestCode,
    ) -> Result<BTreeMap<String, String>, Error> {
        let reply = self.plain(address, code, Vec::new()).await?;
        Ok(java_properties::read(&String::from_utf8_lossy(&reply.body)))
    }

    /// Changes one setting of a server.
    pub async fn set(
        &self,
        address: &str,
        code: RequestCode,
        key: &str,
        value: &str,
    ) -> Result<(), Error> {
        let text = java_properties::write([(key, value)]);
        self.plain(address, code, text.into_bytes()).await.map(drop)
    }

    /// The configuration of a topic on one broker; `None` if the broker does not have the topic.
    pub async fn topic_config(
        &self,
        address: &str,
        topic: &str,
    ) -> Result<Option<TopicConfig>, Error> {
        match self.ask(address, &GetTopicConfig { topic: topic.to_owned() }).await {
            Ok((_, reply)) => body(&reply).map(Some),
            Err(error) if error.is(ReplyCode::TopicNotExist) => Ok(None),
            // RocketMQ before 5.0 does not support this request, and some later versions answer an unknown topic with
            // code 1.
            Err(error)
                if error.is(ReplyCode::RequestCodeNotSupported)
                    || error.is(ReplyCode::SystemError) =>
            {
                Ok(self.topic_configs(address).await?.topic_config_table.remove(topic))
            }
            Err(error) => Err(error),
        }
    }

    /// The configuration of a group on one broker.
    pub async fn group_config(
        &self,
        address: &str,
        group: &str,
    ) -> Result<SubscriptionGroupConfig, Error> {
        let request = GetSubscriptionGroupConfig { group: group.to_owned() };
        body(&self.ask(address, &request).await?.1)
    }

    /// One statistic of a broker for the last minute, hour and day.
    pub async fn broker_stats(
        &self,
        address: &str,
        name: &str,
        key: &str,
    ) -> Result<protocol::body::BrokerStatsData, Error> {
        let request =
            ViewBrokerStatsData { stats_name: name.to_owned(), stats_key: key.to_owned() };
        body(&self.ask(address, &request).await?.1)
    }

    /// The offset of the first message stored at or after `timestamp`. For -1, the end of the queue.
    pub async fn offset_at(
        &self,
        address: &str,
        queue: &MessageQueue,
        timestamp: i64,
    ) -> Result<i64, Error> {
        let topic = queue.topic.clone();
        let queue_id = queue.queue_id;
        if timestamp == -1 {
            let request = GetMaxOffset { topic, queue_id, committed: true };
            return Ok(self.ask(address, &request).await?.0.offset);
        }
        let request =
            SearchOffset { topic, lite_topic: None, queue_id, timestamp, boundary_type: None };
        Ok(self.ask(address, &request).await?.0.offset)
    }

    /// Sets the committed offset of a group in one queue.
    pub async fn commit(
        &self,
        address: &str,
        group: &str,
        queue: &MessageQueue,
        offset: i64,
    ) -> Result<(), Error> {
        let request = UpdateConsumerOffset {
            consumer_group: group.to_owned(),
            topic: queue.topic.clone(),
            queue_id: queue.queue_id,
            commit_offset: offset,
        };
        let fields = Fields::of(&request).with(FLUSH, "true");
        self.with_fields(address, RequestCode::UpdateConsumerOffset, fields, Vec::new())
            .await
            .map(drop)
    }

    /// Searches all brokers of a topic for messages with a key, a tag or a unique id. Brokers scan Kafka's batches for a
    /// key or a tag, which takes long in a large topic.
    pub async fn find(&self, query: &MessageQuery<'_>) -> Result<Vec<Message>, Error> {
        self.find_reporting(query, &|_| ControlFlow::Continue(())).await
    }

    /// Like [`Self::find`], and reports the progress of a scan. If `report` breaks, the result may be empty.
    pub(crate) async fn find_reporting(
        &self,
        query: &MessageQuery<'_>,
        report: &Report<'_>,
    ) -> Result<Vec<Message>, Error> {
        let MessageQuery { topic, key, unique, cluster, kind, .. } = *query;
        let route = self.route(topic).await.map_err(|error| {
            if !error.is(ReplyCode::TopicNotExist) {
                return error;
            }
            Error::refusal(
                ReplyCode::TopicNotExist,
                format!("The topic[{topic}] not matched route info"),
            )
        })?;

        let mut found = Vec::new();
        let mut is_complete = true;
        for broker in
            route.broker_datas.iter().filter(|it| cluster.is_none_or(|name| name == it.cluster))
        {
            let Some(address) = address_of(broker) else { continue };
            is_complete &= self.find_at(address, query, report, &mut found).await?.is_continue();
        }

        found.retain(|it| match unique {
            true => it.unique_id() == Some(key),
            false if kind == Some("T") => it.topic == topic && it.tags() == Some(key),
            // The broker's index compares only hashes, so its results may include other keys.
            false => it.topic == topic && it.has_key(key),
        });
        if found.is_empty() && is_complete {
            return Err(Error::refusal(
                ReplyCode::NoMessage,
                "query message by key finished, but no message.",
            ));
        }
        Ok(found)
    }

    /// Adds the matches on one broker to `found`, and continues its scan until that is complete or `report` breaks.
    async fn find_at(
        &self,
        address: &str,
        query: &MessageQuery<'_>,
        report: &Report<'_>,
        found: &mut Vec<Message>,
    ) -> Result<ControlFlow<()>, Error> {
        /// The first answer comes soon, so that progress is reported early.
        const FIRST_SCAN: Duration = Duration::from_millis(100);
        const LATER_SCAN: Duration = Duration::from_millis(500);

        let mut request = QueryMessage {
            topic: query.topic.to_owned(),
            key: query.key.to_owned(),
            max_num: query.max,
            begin_timestamp: query.begin,
            end_timestamp: query.end,
            index_type: query.kind.map(str::to_owned),
            last_key: query.last.map(str::to_owned),
        };
        let mut total = None;
        loop {
            let time = if total.is_none() { FIRST_SCAN } else { LATER_SCAN };
            let mut fields = Fields::of(&request).with(SCAN_MS, time.as_millis().to_string());
            if query.unique {
                fields = fields.with(UNIQUE, "true");
            }
            let reply = self.with_fields(address, RequestCode::QueryMessage, fields, Vec::new());
            let reply = match reply.await {
                Err(error) if error.is(ReplyCode::QueryNotFound) => break,
                reply => reply?,
            };
            let mut page = decode_all(&reply.body).map_err(|it| Error::unreadable(address, it))?;
            let Some(left) = Unsearched::of(&reply.fields) else {
                found.append(&mut page);
                break;
            };

            // The next query finds the other messages again.
            page.retain(|it| it.store_timestamp > left.until_ms);
            request.max_num -= page.len() as i32;
            request.end_timestamp = left.until_ms;
            found.append(&mut page);

            let total = *total.get_or_insert(left.messages);
            if report(Searched { messages: total.saturating_sub(left.messages), total }).is_break()
            {
                return Ok(ControlFlow::Break(()));
            }
        }
        Ok(ControlFlow::Continue(()))
    }

    /// Finds a message by its offset id, or by its unique id if it was stored in the last three days.
    pub async fn message(&self, topic: &str, id: &str, now_ms: i64) -> Result<Message, Error> {
        const SEARCH_WINDOW_MS: i64 = 3 * 24 * 3_600_000;
        if let Ok((broker, offset)) = id::decode_offset_id(id) {
            let address = broker.to_string();
            let request = ViewMessage { topic: Some(topic.to_owned()), offset };
            if let Ok((_, reply)) = self.ask(&address, &request).await {
                let messages =
                    decode_all(&reply.body).map_err(|error| Error::unreadable(&address, error))?;
                return messages.into_iter().next().ok_or_else(|| no_message(id));
            }
        }
        let query = MessageQuery {
            unique: true,
            begin: now_ms - SEARCH_WINDOW_MS,
            ..MessageQuery::new(topic, id)
        };
        self.find(&query).await?.into_iter().next().ok_or_else(|| no_message(id))
    }
}

fn no_message(id: &str) -> Error {
    Error::refusal(ReplyCode::NoMessage, format!("no message with the id {id} was found"))
}

/// The progress of the scan on one broker, from its first report on.
#[derive(Debug, Clone, Copy)]
pub struct Searched {
    pub messages: u64,
    pub total: u64,
}

pub(crate) type Report<'a> = dyn Fn(Searched) -> ControlFlow<()> + Sync + 'a;

/// The criteria of a message search.
#[derive(Debug, Clone, Copy)]
pub struct MessageQuery<'a> {
    pub topic: &'a str,
    pub key: &'a str,
    /// Whether `key` is the unique id that the producer assigned.
    pub unique: bool,
    pub max: i32,
    pub begin: i64,
    pub end: i64,
    pub cluster: Option<&'a str>,
    /// `K` searches by key, `T` by tag. Brokers with a file-based index support only keys.
    pub kind: Option<&'a str>,
    /// The index key of the previous page's last result; the search continues after it.
    pub last: Option<&'a str>,
}

impl<'a> MessageQuery<'a> {
    pub fn new(topic: &'a str, key: &'a str) -> Self {
        Self {
            topic,
            key,
            unique: false,
            max: 32,
            begin: 0,
            end: i64::MAX,
            cluster: None,
            kind: None,
            last: None,
        }
    }
}

/// The lag as `mqadmin` prints it: the queue's end minus the committed offset. It includes messages that retention has deleted.
pub fn lag(offsets: &OffsetWrapper) -> i64 {
    offsets.broker_offset - offsets.consumer_offset
}

/// The messages of a queue that a group can still consume.
pub fn backlog(offsets: &OffsetWrapper) -> i64 {
    (lag(offsets) - offsets.deleted_unread.unwrap_or(0)).max(0)
}

/// When a group last advanced in a queue; 0 if it never has. If the broker does not report this, the store time of the
/// last consumed message is the best lower bound.
pub fn last_consumed(offsets: &OffsetWrapper) -> i64 {
    offsets.advanced_timestamp.unwrap_or(0).max(offsets.last_timestamp)
}

/// Whether a route has no writable queue. For the topic that is named after a broker group, the group is then drained.
pub(crate) fn is_closed(route: &protocol::body::TopicRouteData) -> bool {
    route.queue_datas.iter().all(|it| !protocol::perm::may_write(it.perm))
}

/// Converts a broker's timestamp, in which 0 means "never".
pub(crate) fn known_time(ms: i64) -> Option<i64> {
    (ms > 0).then_some(ms)
}

/// How many messages a queue holds.
pub fn message_count(offsets: &TopicOffset) -> i64 {
    offsets.max_offset - offsets.min_offset - offsets.gap_offsets.unwrap_or(0)
}
