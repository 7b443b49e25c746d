//! Copies the messages of topics with unlimited retention to the groups on which their queues continue.
//!
//! This is a last step of a retirement. All readers have passed these offsets by then, so none gets a message twice.

use std::collections::{BTreeMap, BTreeSet};

use protocol::attributes::is_unlimited;
use protocol::body::scaling::{GroupStatus, ScalingChange, StoredRange};
use protocol::body::{ClusterInfo, TopicConfig};
use protocol::header::scaling::AdoptRecords;
use protocol::internal::is_of_proxies;
use remoting::clock;

use super::copy::Mover;
use super::flows::Configuration;
use super::group::{Group, records};
use super::mirror_readers::Readers;
use super::{archives, partitions};
use crate::error::Error;
use crate::static_topics::mappings::Mappings;

/// The topics whose messages move, each with its stored messages on the group.
pub(super) async fn stored(
    source: &Group,
) -> Result<BTreeMap<String, (TopicConfig, Vec<StoredRange>)>, Error> {
    let (all, ordinary) = (source.topics().await?, partitions::topics(source).await?);
    let mut found = BTreeMap::new();
    for (topic, config) in all.topic_config_table {
        let continues = ordinary.contains_key(&topic)
            || all.topic_queue_mapping_detail_map.contains_key(&topic);
        if continues && is_unlimited(&config.attributes) {
            let mut ranges = Vec::new();
            for (queue, it) in
                source.cluster.topic_stats_at(&source.address, &topic).await?.offset_table
            {
                let (queue_id, start, end) = (queue.queue_id, it.min_offset, it.max_offset);
                ranges.extend((start < end).then(|| StoredRange {
                    topic: topic.clone(),
                    queue_id,
                    start,
                    end,
                }));
            }
            found.insert(topic, (config, ranges));
        }
    }
    if found.keys().any(|it| ordinary.contains_key(it)) {
        // An archive would copy the events of its bus again from the new queues.
        let info = source.cluster.info().await?;
        let archives = archives::retaining(&Configuration::read(&source.cluster, &info).await?)?;
        found.retain(|topic, _| {
            !ordinary.contains_key(topic) || archives.iter().all(|it| it.bus_topic != *topic)
        });
    }
    Ok(found)
}

/// Returns the messages that the source can purge when it is retired.
pub(super) async fn move_all(
    mover: &Mover,
    info: &ClusterInfo,
    status: &GroupStatus,
) -> Result<Vec<StoredRange>, Error> {
    let (source, mut moved) = (&mover.source, Vec::new());
    for (topic, (config, ranges)) in stored(source).await? {
        let Some(successor) = status.closed_topics.get(&topic) else {
            Box::pin(move_segments(source, info, &topic)).await?;
            moved.extend(ranges);
            continue;
        };
        let (table, readers) =
            (partitions::table(source, &config).await?, Readers::of(source, Some(&topic)).await?);
        let mut groups = Vec::from_iter(source.cluster.groups_of(&topic).await?);
        groups.retain(|it| is_of_proxies(it));
        for range in ranges {
            let listed =
                table.as_ref().and_then(|it| it.1.successor(&source.name, range.queue_id)).cloned();
            let (name, id) = listed.unwrap_or_else(|| {
                (successor.broker.clone(), successor.first.unwrap_or(0) + range.queue_id)
            });
            let heir = Group::of(&source.cluster, info, &name)?;
            // A rule or a flow that has not begun the new queue would start at its first message.
            let first_offsets = groups
                .iter()
                .map(|it| partitions::first_offsets(it.clone(), &topic, id, &[range.end]))
                .collect();
            heir.change(ScalingChange { first_offsets, ..ScalingChange::default() }).await?;
            Box::pin(copy((source, &range), (&heir, id), (&readers, mover.retirement))).await?;
            moved.push(range);
        }
    }
    Ok(moved)
}

/// Gives the source's segments of a static topic to the leaders of their queues.
async fn move_segments(source: &Group, info: &ClusterInfo, topic: &str) -> Result<(), Error> {
    let (mut mappings, mut leaders) =
        (Mappings::read(&source.cluster, topic).await?, BTreeSet::new());
    for (queue_id, items) in mappings.layout.queues.clone() {
        let Some(last) = items.iter().rposition(|it| it.bname == source.name) else { continue };
        let leader = Group::of(&source.cluster, info, &items[items.len() - 1].bname)?;
        for (item, next) in items[..=last].iter().zip(&items[1..]) {
            // The leader reads only adopted messages up to the last of them, so it adopts its own too.
            if item.bname == source.name || item.bname == leader.name {
                let start = item.logic_offset;
                let end =
                    if item.end_offset < 0 { next.logic_offset } else { start + item.end_offset };
                let range = StoredRange { topic: topic.to_owned(), queue_id, start, end };
                copy((&leader, &range), (&leader, queue_id), (&Readers(Vec::new()), 0)).await?;
            }
        }
        mappings.layout.reassign(queue_id, &source.name, &leader.name);
        leaders.insert(leader.name);
    }
    mappings.layout.next_epoch(clock::now_ms());
    // The source serves its segments until no leader needs them.
    for leader in leaders {
        mappings.write(&leader).await?;
    }
    mappings.write_all().await
}

/// The receiver skips the messages that it has.
async fn copy(
    (from, range): (&Group, &StoredRange),
    (to, queue_id): (&Group, i32),
    (readers, retirement): (&Readers, i64),
) -> Result<(), Error> {
    let (request, mut offset) =
        (AdoptRecords { topic: range.topic.clone(), queue_id }, range.start);
    while offset < range.end {
        let bytes = from.read((&range.topic, range.queue_id), "*", &mut offset).await?;
        if bytes.is_none() && offset < range.end {
            let reason = format!(
                "it cannot read queue {} of `{}` at offset {offset}",
                range.queue_id, range.topic
            );
            return Err(Error::BrokerUnavailable { broker: from.name.clone(), reason });
        }
        let (bytes, mut selected) = (bytes.unwrap_or_default(), Vec::new());
        for (record, bytes) in records(&bytes)?.iter().filter(|it| it.0.queue_offset < range.end) {
            readers.mark((record, bytes), (from, to, retirement), &mut selected);
        }
        to.cluster.ask_with(&to.address, &request, selected).await?;
    }
    Ok(())
}
