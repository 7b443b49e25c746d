//! The details of one topic: its settings, queues, groups, producers and lite topics.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use futures_util::{StreamExt, TryStreamExt, stream};
use protocol::body::{
    ClusterInfo, FiguresRequest, GroupFigures, GroupList, LiteTopicSelection, ProducerTableInfo,
    TopicConfig, TopicFigures, TopicStatsTable,
};
use protocol::header::topic::{GetTopicSize, QueryTopicConsumeByWho};
use protocol::language::version;
use protocol::properties::name::{BORN_HOST, PRODUCER_GROUP};
use protocol::request::RequestCode;

use super::details::{LiteTopic, TopicDetail, TopicProducer, TopicSettings};
use super::merge::{self, Source};
use super::table::{self, Row};
use super::{kafka, stock};
use crate::cluster::{BrokerQueue, Cluster, Master, body};
use crate::error::Error;
use crate::handle::Admin;
use crate::masters::{Answers, MissingBroker, ask_each};
use crate::query::{known_time, message_count};
use crate::scan::{Direction, Reader};
use crate::topics::{Access, KafkaTopic, TopicQueue};

/// The number of groups that a RocketMQ broker is asked about at a time.
const CONCURRENT_GROUPS: usize = 8;
/// Producers are taken from this many of the newest messages, in this many queues of each broker.
const SAMPLED_MESSAGES: i32 = 32;
const SAMPLED_QUEUES: usize = 8;
/// A slow object store leaves the size unknown, and does not delay the other details for long.
const SIZE_TIMEOUT: Duration = Duration::from_millis(500);

/// A page of lite topics, sorted by name.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LiteTopics {
    pub items: Vec<LiteTopic>,
    /// The name at which the next page begins.
    pub next: Option<String>,
    pub total: i64,
    pub missing: Vec<MissingBroker>,
    /// The broker groups that cannot list lite topics.
    pub limited: Vec<String>,
}

/// A topic on one broker.
struct Part {
    config: TopicConfig,
    stats: TopicStatsTable,
    source: Source,
    figures: TopicFigures,
    groups: Vec<GroupFigures>,
    tiered_retention_ms: Option<i64>,
}

impl Admin {
    /// The settings, queues and groups of a topic.
    pub async fn topic_detail(&self, topic: &str) -> Result<TopicDetail, Error> {
        let (cluster, info) = self.for_query().await?;
        let mut detail = detail(&cluster, &info, topic, true).await?;

        let groups = detail.group_list.iter().map(|group| group.name.as_str());
        let named = Vec::from_iter(groups.chain([topic]));
        let names = Box::pin(self.kafka_names_for(&named)).await;
        detail.row.kafka_name = names.topic(topic);
        detail.group_list.iter_mut().for_each(|group| kafka::add_names(group, &names));
        Ok(detail)
    }

    /// The clients that sent the newest messages of a topic, most recent first. Brokers do not record a topic's producers.
    pub async fn topic_producers(
        &self,
        topic: &str,
    ) -> Result<(Vec<TopicProducer>, Vec<MissingBroker>), Error> {
        let answers = self.ask_masters(|cluster, master| producers(cluster, master, topic)).await?;
        let Answers { found, missing } = answers.existing("topic", topic)?;
        let mut all = BTreeMap::<_, TopicProducer>::new();
        for producer in found.into_iter().flat_map(|(_, it)| it) {
            let messages = producer.messages;
            let stored_ms = producer.last_stored_ms;
            let key = (producer.host.clone(), producer.client.clone(), producer.group.clone());
            let known = all.entry(key).or_insert(TopicProducer { messages: 0, ..producer });
            known.messages += messages;
            known.last_stored_ms = known.last_stored_ms.max(stored_ms);
        }
        let mut all: Vec<_> = all.into_values().collect();
        all.sort_by_key(|it| Reverse(it.last_stored_ms));
        Ok((all, missing))
    }

    /// A page of the lite topics below a parent topic, beginning at the name `from`.
    pub async fn lite_topics(
        &self,
        parent: &str,
        from: &str,
        selection: LiteTopicSelection,
    ) -> Result<LiteTopics, Error> {
        let limit = selection.limit as usize;
        let lite_topics = Some(selection);
        let from = from.to_owned();
        let topic = Some(parent.to_owned());
        let request = &FiguresRequest { from, topic, lite_topics, ..FiguresRequest::default() };
        let ask = |cluster: Cluster, master: Master| async move {
            match cluster.topic_config(&master.address, parent).await? {
                Some(_) => {
                    table::page::<TopicFigures>(&cluster, &master.address, request).await.map(Some)
                }
                None => Ok(None),
            }
        };
        let Answers { found, missing } = self.ask_masters(ask).await?.existing("topic", parent)?;
        let mut all = LiteTopics { missing, ..LiteTopics::default() };
        let mut nexts = Vec::new();
        for (master, page) in found {
            let Some(page) = page else {
                all.limited.push(master.name);
                continue;
            };
            all.total += page.total.unwrap_or(0);
            nexts.extend(page.next);
            all.items.extend(page.rows.into_iter().map(|it| LiteTopic {
                name: it.name,
                broker: master.name.clone(),
                messages: it.messages,
                last_stored_ms: known_time(it.last_stored_ms),
            }));
        }
        all.items.sort_by(|one, other| one.name.cmp(&other.name));
        // A lite topic that has moved is on several brokers. Its rows stay on one page.
        let last = all.items.get(limit.saturating_sub(1)).map(|it| it.name.clone());
        let end = all.items.partition_point(|it| last.as_ref().is_none_or(|last| it.name <= *last));
        all.next = all.items.drain(end..).map(|it| it.name).chain(nexts).min();
        Ok(all)
    }
}

/// `with_settings` reads the settings of the groups from a RocketMQ broker, which returns those of all its groups.
pub(super) async fn detail(
    cluster: &Cluster,
    info: &ClusterInfo,
    topic: &str,
    with_settings: bool,
) -> Result<TopicDetail, Error> {
    let answers = ask_each(info, |master| part(cluster, master, topic, with_settings)).await;
    let Answers { found, missing } = answers.existing("topic", topic)?;
    let parts: Vec<_> = found.iter().map(|(_, it)| (&it.source, &it.figures)).collect();
    let mut row = merge::topic(info, &parts);
    let groups =
        found.iter().flat_map(|(_, it)| it.groups.iter().map(move |group| (&it.source, group)));
    let mut group_list = merge::by_name(groups.collect(), Row::name, merge::group);
    group_list.sort_by_key(|it| Reverse(it.lag.wait_ms));
    for group in &group_list {
        group.subscriptions.iter().for_each(|it| merge::add_group(&mut row, group, it));
    }
    let tiered = found.iter().any(|(_, it)| it.tiered_retention_ms.is_some());
    let mut brokers = Vec::new();
    let mut queue_list = Vec::new();
    let mut limited = Vec::new();
    for (master, Part { config, stats, source, figures, .. }) in found {
        queue_list.extend(stats.offset_table.iter().map(|(queue, offsets)| TopicQueue {
            broker: master.name.clone(),
            queue: queue.queue_id,
            start: offsets.min_offset,
            end: offsets.max_offset,
            messages: message_count(offsets),
            last_stored_ms: known_time(offsets.last_update_timestamp),
            kafka_name: None,
            partition: None,
        }));
        limited.extend(source.is_limited.then(|| master.name.clone()));
        brokers.push(TopicSettings {
            broker: master.name,
            read_queues: config.read_queue_nums,
            write_queues: config.write_queue_nums,
            access: Access::of(config.perm),
            attributes: config.attributes,
            retention: merge::retention(&[(&source, &figures)]),
        });
    }
    queue_list.sort_by(|one, other| (&one.broker, one.queue).cmp(&(&other.broker, other.queue)));
    let mut kafka_settings = None;
    if missing.is_empty()
        && brokers.iter().flat_map(|it| it.attributes.keys()).any(|key| key.starts_with("kafka."))
        && let Some(of_kafka) = Box::pin(KafkaTopic::read(cluster, topic)).await
    {
        for queue in &mut queue_list {
            queue.kafka_name = Some(of_kafka.name.clone());
            queue.partition = of_kafka.partition(&queue.broker, queue.queue);
        }
        kafka_settings = Some(Box::pin(of_kafka.settings(cluster)).await);
    }
    Ok(TopicDetail {
        row,
        tiered,
        brokers,
        kafka_settings,
        queue_list,
        group_list,
        missing,
        limited,
    })
}

async fn part(
    cluster: &Cluster,
    master: Master,
    topic: &str,
    with_settings: bool,
) -> Result<Option<Part>, Error> {
    let address = &master.address;
    let Some(config) = cluster.topic_config(address, topic).await? else { return Ok(None) };
    let stats = cluster.topic_stats_at(address, topic).await?;
    let mut request = FiguresRequest { topic: Some(topic.to_owned()), ..Default::default() };
    let Some(mut page) = table::page::<TopicFigures>(cluster, address, &request).await? else {
        let groups = Box::pin(stock_groups(cluster, address, topic, with_settings)).await?;
        let source = stock::source();
        let figures = stock::topic(&config, &stats);
        return Ok(Some(Part {
            config,
            stats,
            source,
            figures,
            groups,
            tiered_retention_ms: None,
        }));
    };
    let Some(mut figures) = page.rows.pop() else { return Ok(None) };
    // The figures have no size if it needs a read from the object store.
    if figures.bytes.is_none() && !figures.compacted {
        let brief = cluster.with_timeout(SIZE_TIMEOUT);
        let request = GetTopicSize { topic: topic.to_owned() };
        if let Ok((size, _)) = brief.ask(address, &request).await {
            (figures.bytes, figures.bytes_estimated) = (Some(size.bytes), size.estimated);
        }
    }
    let mut source = table::source(&page);
    let mut groups = Vec::new();
    while let Some(page) = table::page::<GroupFigures>(cluster, address, &request).await? {
        source = table::source(&page);
        groups.extend(page.rows);
        let Some(next) = page.next else { break };
        request.from = next;
    }
    Ok(Some(Part {
        config,
        stats,
        source,
        figures,
        groups,
        tiered_retention_ms: page.tiered_retention_ms,
    }))
}

async fn stock_groups(
    cluster: &Cluster,
    address: &str,
    topic: &str,
    with_settings: bool,
) -> Result<Vec<GroupFigures>, Error> {
    let (_, reply) =
        cluster.ask(address, &QueryTopicConsumeByWho { topic: topic.to_owned() }).await?;
    let names = body::<GroupList>(&reply)?.group_list;
    let mut configs = BTreeMap::new();
    if with_settings && !names.is_empty() {
        configs = cluster.group_configs(address).await?.subscription_group_table;
    }
    let mut requests = Vec::new();
    for name in names {
        let settings = configs.get(&name).map(stock::bare_group).unwrap_or_default();
        requests.push(stock::group(
            cluster,
            address,
            GroupFigures { name, ..settings },
            Some(topic),
        ));
    }
    let mut groups: Vec<_> =
        stream::iter(requests).buffered(CONCURRENT_GROUPS).try_collect().await?;
    groups.retain(|it| !it.subscriptions.is_empty());
    Ok(groups)
}

/// One entry for each sampled message on a broker; `None` if the broker does not have the topic.
async fn producers(
    cluster: Cluster,
    master: Master,
    topic: &str,
) -> Result<Option<Vec<TopicProducer>>, Error> {
    let address = &master.address;
    if cluster.topic_config(address, topic).await?.is_none() {
        return Ok(None);
    }
    let mut queues = Vec::from_iter(cluster.topic_stats_at(address, topic).await?.offset_table);
    queues.retain(|(_, it)| message_count(it) > 0);
    queues.sort_by_key(|(_, it)| Reverse(it.last_update_timestamp));
    let reply = cluster.plain(address, RequestCode::GetAllProducerInfo, Vec::new()).await;
    let groups = reply.and_then(|it| body::<ProducerTableInfo>(&it)).unwrap_or_default().data;
    let by_address = groups.values().flatten().filter_map(|it| {
        Some((it.remote_ip.trim_start_matches('/').parse::<SocketAddr>().ok()?, it))
    });
    let connected = BTreeMap::from_iter(by_address);
    let mut found = Vec::new();
    for (queue, offsets) in queues.into_iter().take(SAMPLED_QUEUES) {
        let source = cluster.source(&BrokerQueue { queue, address: address.clone() });
        let offsets = offsets.min_offset..offsets.max_offset;
        let mut newest = Reader::new(source, offsets, Direction::Backward.into()).messages();
        for _ in 0..SAMPLED_MESSAGES {
            let Some(message) = newest.next().await? else { break };
            // A proxy names the host of its client. The connection to the broker is then the proxy's own.
            let host = message.property(BORN_HOST).filter(|it| !it.is_empty());
            let client = connected.get(&message.born_host).filter(|_| host.is_none());
            let group = message.property(PRODUCER_GROUP);
            found.push(TopicProducer {
                host: host.map_or_else(|| message.born_host.ip().to_string(), str::to_owned),
                client: client.map(|it| it.client_id.clone()),
                group: group.map(str::to_owned),
                language: client.map(|it| it.language.clone()),
                version: client.map(|it| version::describe(it.version)),
                messages: 1,
                last_stored_ms: message.store_timestamp,
            });
        }
    }
    Ok(Some(found))
}
