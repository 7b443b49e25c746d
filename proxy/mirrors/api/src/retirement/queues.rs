//! Replaces the queues that receive the copies of mirrors on a retiring group with new queues on the target.
//!
//! Each queue gets a queue of its own and keeps its order, because the translation of offsets depends on both. Producers
//! do not see a new queue until it is complete.

use std::collections::{BTreeMap, BTreeSet};

use admin::Error;
use admin::scaling::copy::Mover;
use admin::scaling::group::{Group, records};
use admin::scaling::mirror_readers::Readers;
use admin::scaling::partitions;
use admin::update::header_of;
use protocol::attributes::is_compacted;
use protocol::body::TopicConfig;
use protocol::body::scaling::{
    Dependents, FirstOffsets, GroupStatus, QueueMove, ScalingChange, StoredRange,
};
use protocol::header::offset::UpdateConsumerOffset;
use protocol::internal::is_of_proxies;
use protocol::reply::ReplyCode;

use super::survey::{self, Mirrored};

pub(super) type Moves = BTreeMap<String, QueueMove>;
/// The offsets in one topic, by group and queue.
type Offsets = BTreeMap<String, BTreeMap<i32, i64>>;

/// Adds the topics to the stored plan, and carries it out. `taken` are the topics with copies on the target.
pub(super) async fn move_all(
    mover: &Mover,
    status: &mut GroupStatus,
    (topics, taken): (&BTreeMap<String, Mirrored>, &BTreeSet<String>),
    all: &Dependents,
) -> Result<Moves, Error> {
    let Mover { source, target, .. } = mover;
    let mut moves = status.retirement.as_ref().map(|it| it.mirrored.clone()).unwrap_or_default();
    Box::pin(partitions::move_all(mover, status, &|it| topics.contains_key(it))).await?;
    let there = target.topics().await?;
    for (topic, it) in topics {
        if moves.contains_key(topic) {
            continue;
        }
        let config = there.topic_config_table.get(topic).filter(|config| {
            !is_compacted(&config.attributes)
                && !there.topic_queue_mapping_detail_map.contains_key(topic)
        });
        let first = match config {
            Some(config) if taken.contains(topic) || !is_empty(target, topic).await? => {
                config.read_queue_nums.max(config.write_queue_nums)
            }
            _ => 0,
        };
        let first = status.closed_topics.get(topic).and_then(|it| it.first).unwrap_or(first);
        let count = config.map_or(0, |_| it.queues);
        let with_messages = it.is_idle && count > 0;
        moves.insert(topic.clone(), QueueMove { first, count, with_messages, ends: None });
    }
    save(source, status, &moves).await?;
    let mut offsets = source.offsets().await?;
    for (topic, plan) in moves.iter_mut().filter(|it| it.1.count > 0 && it.1.ends.is_none()) {
        let Some(config) = there.topic_config_table.get(topic) else { continue };
        let offsets = offsets.remove(topic).unwrap_or_default();
        grow(target, config, plan.first + plan.count, &offsets).await?;
        let mut ends = vec![0; plan.count.unsigned_abs() as usize];
        if plan.with_messages {
            for range in survey::ranges(source, topic, plan.count, all).await? {
                if let Some(end) = ends.get_mut(range.queue_id.unsigned_abs() as usize) {
                    *end = range.end;
                    Box::pin(copy(mover, &range, plan.first + range.queue_id, &offsets)).await?;
                }
            }
        }
        plan.ends = Some(ends);
    }
    // The offsets can be computed only while the old queues have their messages.
    save(source, status, &moves).await?;
    let here = source.topics().await?.topic_config_table;
    let mut moved = Vec::new();
    for (topic, plan) in moves.iter().filter(|it| here.contains_key(it.0)) {
        let ends = (0..).zip(plan.ends.iter().flatten().copied()).filter(|it| it.1 > 0);
        let range = |(queue_id, end)| StoredRange { topic: topic.clone(), queue_id, start: 0, end };
        moved.extend(ends.map(range));
    }
    source.change(ScalingChange { moved, ..ScalingChange::default() }).await?;
    Ok(moves)
}

/// Lets producers use the new queues.
pub(super) async fn open(target: &Group, moves: &Moves) -> Result<(), Error> {
    for (topic, config) in target.topics().await?.topic_config_table {
        let Some(plan) = moves.get(&topic).filter(|it| it.count > 0) else { continue };
        if config.write_queue_nums < plan.first + plan.count {
            let config = TopicConfig { write_queue_nums: plan.first + plan.count, ..config };
            target.cluster.ask(&target.address, &header_of(&config)).await?;
        }
    }
    Ok(())
}

/// Removes the stored plan.
pub(super) async fn forget(source: &Group, status: &mut GroupStatus) -> Result<(), Error> {
    save(source, status, &Moves::new()).await
}

/// Adds queues for reading. A consumer without an offset might start at their ends, so the offsets come first.
async fn grow(
    target: &Group,
    config: &TopicConfig,
    queues: i32,
    offsets: &Offsets,
) -> Result<(), Error> {
    let first = |group: &String| FirstOffsets {
        group: group.clone(),
        topic: config.topic_name.clone(),
        offsets: vec![0; queues.unsigned_abs() as usize],
    };
    // Rules and flows find their own start in a new queue.
    let first_offsets = offsets.keys().filter(|it| !is_of_proxies(it)).map(first).collect();
    target.change(ScalingChange { first_offsets, ..ScalingChange::default() }).await?;
    if config.read_queue_nums < queues {
        let config = TopicConfig { read_queue_nums: queues, ..config.clone() };
        target.cluster.ask(&target.address, &header_of(&config)).await?;
    }
    Ok(())
}

/// Copies a range to the target's queue `queue_id`, and gives each group the offset that corresponds to its old one.
async fn copy(
    mover: &Mover,
    range: &StoredRange,
    queue_id: i32,
    offsets: &Offsets,
) -> Result<(), Error> {
    let Mover { source, target, retirement, .. } = mover;
    let topic = range.topic.as_str();
    // The cursor of an import belongs to a name and a queue id, and the other imports use the ids of the old queues.
    let mut importer = mover.clone();
    importer.source.name.push_str("/mirrored");
    let readers = Readers::of(source, Some(topic)).await?;
    let mut offset = range.start;
    while offset < range.end
        && let Some(bytes) = source.read((topic, range.queue_id), "*", &mut offset).await?
    {
        let mut selected = Vec::new();
        for (record, bytes) in records(&bytes)?.iter().filter(|it| it.0.queue_offset < range.end) {
            readers.mark((record, bytes), (source, target, *retirement), &mut selected);
        }
        importer.import((topic, queue_id), selected).await?;
    }
    let stats = target.cluster.topic_stats_at(&target.address, topic).await?.offset_table;
    let end = stats.iter().find(|it| it.0.queue_id == queue_id).map_or(0, |it| it.1.max_offset);
    for (group, queues) in offsets {
        let Some(old) = queues.get(&range.queue_id) else { continue };
        // Both counts are exact unless a queue has gaps or other messages. The smaller one then skips nothing.
        let commit_offset = (old - range.start).min(end - (range.end - old).max(0)).max(0);
        let consumer_group = group.clone();
        let topic = topic.to_owned();
        let request = UpdateConsumerOffset { consumer_group, topic, queue_id, commit_offset };
        match target.cluster.ask(&target.address, &request).await {
            Err(error) if error.is(ReplyCode::SubscriptionGroupNotExist) => {}
            outcome => drop(outcome?),
        }
    }
    Ok(())
}

/// Whether a topic has never had a message on a group, so that its queues there can be used.
async fn is_empty(group: &Group, topic: &str) -> Result<bool, Error> {
    let stats = group.cluster.topic_stats_at(&group.address, topic).await?;
    Ok(stats.offset_table.values().all(|it| it.max_offset == 0))
}

async fn save(source: &Group, status: &mut GroupStatus, moves: &Moves) -> Result<(), Error> {
    if let Some(retirement) = status.retirement.as_mut().filter(|it| it.mirrored != *moves) {
        retirement.mirrored.clone_from(moves);
        *status = source.set_status(status.clone()).await?;
    }
    Ok(())
}
