//! Builds figures from RocketMQ's requests, for brokers that do not support FerroMQ's. Each row takes several requests.

use std::collections::BTreeMap;

use protocol::attributes::MESSAGE_TYPE;
use protocol::body::{
    ConsumeType, ConsumerConnection, GroupFigures, MessageModel, OffsetWrapper, PendingMessage,
    Progress, QueryConsumeTimeSpanBody, QueueFigures, SubscriptionFigures, SubscriptionGroupConfig,
    TopicConfig, TopicFigures, TopicStatsTable,
};
use protocol::header::stats::QueryConsumeTimeSpan;
use protocol::name;
use remoting::clock;

use super::merge::Source;
use crate::cluster::{Cluster, body};
use crate::error::{Error, ErrorKind};
use crate::query::{backlog, known_time, message_count};

pub(super) fn source() -> Source {
    Source { now_ms: clock::now_ms(), is_limited: true, ..Source::default() }
}

pub(super) fn bare_topic(config: &TopicConfig) -> TopicFigures {
    TopicFigures {
        name: config.topic_name.clone(),
        kind: config.attributes.get(MESSAGE_TYPE).map(|it| it.as_str().into()),
        compacted: config.is_compacted(),
        perm: config.perm,
        queues: config.write_queue_nums,
        ..TopicFigures::default()
    }
}

pub(super) fn bare_group(config: &SubscriptionGroupConfig) -> GroupFigures {
    let paused = !config.consume_enable;
    let ordered = config.consume_message_orderly;
    GroupFigures { name: config.group_name.clone(), paused, ordered, ..GroupFigures::default() }
}

pub(super) fn topic(config: &TopicConfig, stats: &TopicStatsTable) -> TopicFigures {
    let queues = stats.offset_table.values();
    TopicFigures {
        messages: queues.clone().map(message_count).sum(),
        per_minute: per_minute(stats.topic_put_tps),
        last_stored_ms: queues.map(|it| it.last_update_timestamp).max().unwrap_or(0),
        ..bare_topic(config)
    }
}

fn per_minute(per_second: f64) -> i64 {
    (per_second * 60.0).ceil() as i64
}

/// Converts the error that something does not exist, or is not connected, into an empty value.
pub(super) fn or_empty<T: Default>(result: Result<T, Error>) -> Result<T, Error> {
    match result {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(T::default()),
        result => result,
    }
}

/// Adds the members and the progress, in one topic or in all, to the settings of a group.
pub(super) async fn group(
    cluster: &Cluster,
    address: &str,
    mut group: GroupFigures,
    topic: Option<&str>,
) -> Result<GroupFigures, Error> {
    let dead_letter_topic = name::dead_letter_topic(&group.name);
    let (stats, members, dead) = tokio::join!(
        cluster.consume_stats_at(address, &group.name, None),
        cluster.consumer_connection(&group.name, Some(address)),
        cluster.topic_stats_at(address, &dead_letter_topic),
    );
    let stats = stats?;
    let members = or_empty(members)?;
    let dead = or_empty(dead)?.offset_table;
    let mut topics = BTreeMap::<String, BTreeMap<i32, OffsetWrapper>>::new();
    for (queue, offsets) in stats.offset_table {
        topics.entry(queue.topic).or_default().insert(queue.queue_id, offsets);
    }
    for topic in members.subscription_table.keys() {
        topics.entry(topic.clone()).or_default();
    }
    let is_retry = |topic: &str| name::retry_group(topic).is_some();
    topics.retain(|name, queues| !is_retry(name) || queues.values().any(|it| it.broker_offset > 0));
    let has_one_topic = topics.len() == 1;
    for (name, queues) in topics {
        if topic.is_some_and(|it| it != name) {
            continue;
        }
        let per_second = match has_one_topic {
            true => stats.consume_tps,
            false => cluster.consume_stats_at(address, &group.name, Some(&name)).await?.consume_tps,
        };
        let figures = subscription(cluster, address, &group.name, &members, name, queues).await?;
        group
            .subscriptions
            .push(SubscriptionFigures { out_per_minute: per_minute(per_second), ..figures });
    }
    group.members = i32::try_from(members.connection_set.len()).unwrap_or(i32::MAX);
    // RocketMQ's brokers do not know gRPC consumers, but they count their deliveries.
    group.subscriptions.iter_mut().for_each(|it| it.active |= it.out_per_minute > 0);
    group.active = group.members > 0 || group.subscriptions.iter().any(|it| it.active);
    group.broadcasting = members.message_model == MessageModel::Broadcasting;
    group.dead_letters = dead.values().map(message_count).sum();
    group.last_dead_letter_ms =
        dead.values().filter_map(|it| known_time(it.last_update_timestamp)).max();
    Ok(group)
}

async fn subscription(
    cluster: &Cluster,
    address: &str,
    group: &str,
    members: &ConsumerConnection,
    topic: String,
    queues: BTreeMap<i32, OffsetWrapper>,
) -> Result<SubscriptionFigures, Error> {
    let stats = or_empty(cluster.topic_stats_at(address, &topic).await)?;
    let starts: BTreeMap<_, _> =
        stats.offset_table.iter().map(|(queue, it)| (queue.queue_id, it.min_offset)).collect();
    let mut oldest = BTreeMap::new();
    if queues.values().any(|it| backlog(it) > 0) {
        let request = QueryConsumeTimeSpan { topic: topic.clone(), group: group.to_owned() };
        let spans: QueryConsumeTimeSpanBody = body(&cluster.ask(address, &request).await?.1)?;
        for span in spans.consume_time_span_set {
            // The delay is 0 for a queue without an offset, and counts from 1970 if the next message was deleted.
            let stored_ms = if span.delay_time > 0 { clock::now_ms() - span.delay_time } else { 0 };
            let stored_ms = known_time(stored_ms.max(span.min_time_stamp));
            oldest.extend(span.message_queue.map(|queue| queue.queue_id).zip(stored_ms));
        }
    }
    let subscribed = members.subscription_table.get(&topic);
    let filter = subscribed.map(|it| it.sub_string.trim()).filter(|it| !matches!(*it, "" | "*"));
    let mut figures = SubscriptionFigures {
        filter: filter.map(str::to_owned),
        pops: members.consume_type == ConsumeType::Pop,
        active: subscribed.is_some(),
        in_per_minute: per_minute(stats.topic_put_tps),
        ..SubscriptionFigures::default()
    };
    for (queue_id, offsets) in queues {
        let committed = offsets.consumer_offset;
        let end = offsets.broker_offset;
        let start = starts.get(&queue_id).copied().unwrap_or(0);
        let offset = committed.max(start);
        let lag = (end - committed.max(start)).max(0);
        let progress = Progress {
            lag,
            estimated: lag > 0 && filter.is_some(),
            offset_lag: end - committed,
            in_flight: (offsets.pull_offset - offset).clamp(0, lag),
            deleted_unread: offset - committed,
            oldest_ms: oldest.get(&queue_id).copied().filter(|_| lag > 0),
            advanced_ms: offsets.advanced_timestamp,
            ..Progress::default()
        };
        let head = (lag > 0).then(|| PendingMessage {
            topic: topic.clone(),
            queue_id,
            offset,
            ..Default::default()
        });
        figures.progress.add(&progress);
        figures.queue_count += 1;
        figures.queues.push(QueueFigures {
            queue_id,
            start,
            end,
            committed,
            progress,
            head,
            ..Default::default()
        });
    }
    Ok(SubscriptionFigures { topic, ..figures })
}
