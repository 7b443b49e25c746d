//! Moves compacted topics. A topic is writable on at most one group at any time, and readable on at most one.
//!
//! The target's copy has no permission until it is complete. That shows a repeated run how far the move has come.

use std::collections::BTreeMap;
use std::time::Duration;

use protocol::attributes::is_compacted;
use protocol::body::TopicConfig;
use protocol::body::scaling::{FirstOffsets, GroupStatus, ScalingChange};
use protocol::header::route::PutKvConfig;
use protocol::header::topic::DeleteTopic;
use protocol::perm;

use super::copy::Mover;
use super::group::{CLAIMS, Group, records};
use super::kafka;
use crate::error::Error;
use crate::hidden::unfinished;

/// The time that consumers get to commit their offsets after the topics have become unreadable.
const COMMIT_PAUSE: Duration = Duration::from_millis(1500);

/// Moves the source's compacted `topics`. Those with open transactions stay read-only, and a later call finishes them.
pub(super) async fn move_all(
    mover: &Mover,
    status: &mut GroupStatus,
    topics: &BTreeMap<String, TopicConfig>,
) -> Result<(), Error> {
    let Mover { source, target, .. } = mover;
    let mut moving = status.retirement.as_ref().map(|it| it.moving.clone()).unwrap_or_default();
    if topics.is_empty() && moving.is_empty() {
        return Ok(());
    }
    let there = target.topics().await?.topic_config_table;
    moving.retain(|topic, _| topics.contains_key(topic));
    for (topic, config) in topics.iter().filter(|it| is_compacted(&it.1.attributes)) {
        if !there.contains_key(topic) {
            moving.entry(topic.clone()).or_insert(config.perm);
        }
    }
    save(source, status, &moving).await?;
    let (mut done, pending): (Vec<_>, Vec<_>) = moving
        .keys()
        .map(|topic| &topics[topic])
        .partition(|it| there.get(&it.topic_name).is_some_and(|it| it.perm != 0));
    if !pending.is_empty() {
        done.extend(switch(mover, &pending, &moving).await?);
    }
    if !done.is_empty() {
        // The deletion would cancel the retries that consumers have sent back during the move.
        mover.timers().await?;
    }
    for topic in done.into_iter().map(|it| it.topic_name.clone()) {
        // The claim keeps other groups from creating the topic for a producer with an old route.
        let key = format!("{topic}@{}", target.name);
        let value = String::new();
        let _ = source
            .cluster
            .broadcast(&PutKvConfig { namespace: CLAIMS.to_owned(), key, value })
            .await;
        moving.remove(&topic);
        source.cluster.ask(&source.address, &DeleteTopic { topic }).await?;
    }
    save(source, status, &moving).await
}

/// Copies topics and makes the target serve them. Returns those that it serves.
async fn switch<'t>(
    mover: &Mover,
    topics: &[&'t TopicConfig],
    perms: &BTreeMap<String, i32>,
) -> Result<Vec<&'t TopicConfig>, Error> {
    let Mover { source, target, .. } = mover;
    set(target, topics, |_| 0).await?;
    // After an interruption, the source may be unreadable already.
    set(source, topics, |it| it.perm | perm::READ).await?;
    copy(mover, topics).await?;
    set(source, topics, |_| perm::READ).await?;
    copy(mover, topics).await?;
    // Timers and transactions are the only remaining writers.
    mover.timers().await?;
    let mut ready = Vec::new();
    for topic in topics {
        if unfinished(&source.cluster, &source.address, &topic.topic_name).await?.transactions == 0
        {
            ready.push(*topic);
        }
    }
    copy(mover, &ready).await?;
    let mut copies = BTreeMap::new();
    for topic in ready.iter().filter(|it| !it.has_kafka_clients()) {
        copies.insert(&topic.topic_name, offsets_of(source, topic).await?);
    }
    set(source, &ready, |_| 0).await?;
    let mut offsets = source.offsets().await?;
    if ready.iter().any(|it| offsets.contains_key(&it.topic_name)) {
        tokio::time::sleep(COMMIT_PAUSE).await;
        offsets = source.offsets().await?;
    }
    let mut first_offsets = Vec::new();
    for topic in ready.iter().filter(|it| it.has_kafka_clients()) {
        for group in offsets.remove(&topic.topic_name).unwrap_or_default().into_keys() {
            first_offsets.push(kafka::offsets(source, topic, group).await?);
        }
    }
    for (topic, queues) in copies {
        for (group, committed) in offsets.remove(topic).unwrap_or_default() {
            let mut offsets = Vec::new();
            for (queue_id, live) in (0..).zip(&queues) {
                // The target may have more messages before these, which were replaced during the copy.
                let read = live.partition_point(|it| Some(it) < committed.get(&queue_id));
                offsets.push(match read == live.len() {
                    true => mover.import((topic, queue_id), Vec::new()).await?.count,
                    false => read as i64,
                });
            }
            first_offsets.push(FirstOffsets { group, topic: topic.clone(), offsets });
        }
    }
    let topics = with_perm(&ready, |it| perms[&it.topic_name]);
    target.change(ScalingChange { topics, first_offsets, ..ScalingChange::default() }).await?;
    Ok(ready)
}

async fn copy(mover: &Mover, topics: &[&TopicConfig]) -> Result<(), Error> {
    for topic in topics {
        for queue in (0..topic.read_queue_nums).map(|id| (topic.topic_name.as_str(), id)) {
            if topic.has_kafka_clients() {
                Box::pin(kafka::copy(mover, queue)).await?;
                continue;
            }
            let mut offset = mover.import(queue, Vec::new()).await?.offset;
            while let Some(records) = mover.source.read(queue, "*", &mut offset).await? {
                mover.import(queue, records).await?;
            }
        }
    }
    Ok(())
}

/// The offsets of the messages that consumers can read, by queue.
async fn offsets_of(group: &Group, topic: &TopicConfig) -> Result<Vec<Vec<i64>>, Error> {
    let mut queues = Vec::new();
    for queue in (0..topic.read_queue_nums).map(|id| (topic.topic_name.as_str(), id)) {
        let mut live = Vec::new();
        let mut offset = 0;
        while let Some(bytes) = group.read(queue, "*", &mut offset).await? {
            live.extend(records(&bytes)?.iter().map(|(it, _)| it.queue_offset));
        }
        queues.push(live);
    }
    Ok(queues)
}

fn with_perm(topics: &[&TopicConfig], perm: impl Fn(&TopicConfig) -> i32) -> Vec<TopicConfig> {
    topics.iter().map(|it| TopicConfig { perm: perm(it), ..(*it).clone() }).collect()
}

async fn set(
    group: &Group,
    topics: &[&TopicConfig],
    perm: fn(&TopicConfig) -> i32,
) -> Result<(), Error> {
    group
        .change(ScalingChange { topics: with_perm(topics, perm), ..ScalingChange::default() })
        .await
        .map(drop)
}

async fn save(
    source: &Group,
    status: &mut GroupStatus,
    moving: &BTreeMap<String, i32>,
) -> Result<(), Error> {
    if let Some(retirement) = status.retirement.as_mut().filter(|it| it.moving != *moving) {
        retirement.moving.clone_from(moving);
        *status = source.set_status(status.clone()).await?;
    }
    Ok(())
}
