//! The offsets of a group in the source queues that a retirement has ended, or whose messages it has moved.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use worker::Queue;

use super::offsets::Offsets;
use super::round::Round;
use crate::context::{Topic, Topics};

/// The topics in whose retired queues a group had offsets.
pub(super) fn topics_of<'t>(
    topics: &'t Topics,
    group: &'t str,
) -> impl Iterator<Item = String> + 't {
    let has_group = move |it: &&std::sync::Arc<Topic>| {
        it.retirements.values().any(|it| it.offsets.contains_key(group))
    };
    topics.values().filter(has_group).map(|it| it.name.clone())
}

/// The groups that had offsets in retired queues.
pub(super) fn groups(topics: &Topics) -> BTreeSet<&String> {
    let retirements = topics.values().flat_map(|it| it.retirements.values());
    retirements.flat_map(|it| it.offsets.keys()).collect()
}

/// Whether the source no longer has a queue because of a retirement.
pub(super) fn is_retired(round: &Round<'_>, queue: &Queue) -> bool {
    let topic = round.context.source.short_name(&queue.topic).and_then(|it| round.topics.get(&it));
    let retired = topic.and_then(|it| it.retirements.get(&queue.broker));
    retired.is_some_and(|it| it.queues.contains(&queue.id))
}

/// Corrects the offsets in queues whose messages have moved. Returns those in existing queues, and those in retired ones.
pub(super) async fn complete(
    round: &Round<'_>,
    group: &str,
    mut offsets: Offsets,
) -> worker::Result<(Offsets, Offsets)> {
    let source = &round.context.source;
    let full: BTreeSet<&String> = offsets.keys().map(|it| &it.topic).collect();
    let mut names: BTreeSet<String> =
        full.into_iter().filter_map(|it| source.short_name(it)).collect();
    names.extend(topics_of(round.topics, group));
    for topic in names.iter().filter_map(|it| round.topics.get(it)) {
        for queue in topic.retired.iter().map(|it| &it.source) {
            let retired = topic.retirements.get(&queue.broker);
            let last = retired.and_then(|it| it.offsets.get(group)?.get(&queue.id));
            offsets.extend(last.map(|offset| (queue.clone(), *offset)));
        }
        let mut runs = Vec::new();
        let brokers: BTreeSet<&String> = topic.all_links().map(|it| &it.source.broker).collect();
        for link in topic.links.iter().chain(&topic.retired).filter(|_| brokers.len() > 1) {
            let moved = round.checkpoint(link).await?.moved;
            runs.extend(moved.into_iter().map(|run| (run, &link.source)));
        }
        // Messages that have moved twice get their offset in the second queue first.
        runs.sort_by_key(|it| Reverse(it.0.retirement));
        for (run, new) in runs {
            let old = Queue { topic: new.topic.clone(), broker: run.broker.clone(), id: run.queue };
            let of = |queue: &Queue| offsets.get(queue).copied().unwrap_or(0);
            let retired = topic.retirements.get(&run.broker);
            let has_ended_queue = retired.is_some_and(|it| it.retirement == run.retirement);
            let offset = run.offset(of(&old), of(new), has_ended_queue);
            if offset != of(&old) || has_ended_queue {
                offsets.insert(old, offset);
            }
        }
    }
    Ok(offsets.into_iter().partition(|it| !is_retired(round, &it.0)))
}
