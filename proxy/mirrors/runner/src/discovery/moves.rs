//! Adjusts a queue map to the topics and queues that have moved at the source, and to its retired broker groups.

use std::collections::BTreeSet;

use backend::Failed;
use futures_util::future::join_all;
use mirror::map::{Place, QueueMap};
use mirror::mark::Mark;
use protocol::body::TopicConfig;
use protocol::reply::ReplyCode;
use worker::{Queue, topics};

use super::catalog::Found;
use super::target;
use crate::checkpoints;
use crate::context::{Context, Link};
use crate::copy::moved::continue_checkpoint;
use crate::{gauge, registration};

const PULLS_AT_ONCE: usize = 16;

/// Lets the map name the brokers that have the queues of a static topic at the target now.
pub(super) async fn follow_target(
    context: &Context,
    found: &Found,
    map: &mut QueueMap,
) -> worker::Result<()> {
    let leaders = found.readable();
    for (source, target) in &mut map.pairs {
        let Some(leader) = leaders.iter().find(|it| it.1 == target.1 && it.0 != target.0) else {
            continue;
        };
        let link = Link { source: queue(&map.source, source), target: queue(&map.target, target) };
        if checkpoints::hand_over(context, &link, &leader.0).await? {
            target.clone_from(leader);
        }
    }
    Ok(())
}

/// Gives new source queues of a static topic the names under which rules and flows know them.
pub(super) async fn name_sources(
    context: &Context,
    topic: &str,
    pairs: &mut [(Place, Place)],
) -> worker::Result<()> {
    for (source, _) in pairs {
        let name = context.source.name_of(queue(topic, source)).await?.broker;
        context.source.set_leader((topic, source.1), &name, &source.0);
        source.0 = name;
    }
    Ok(())
}

/// Returns the queues that the mirror must read.
pub(super) async fn follow(
    context: &Context,
    found: &Found,
    map: &mut QueueMap,
) -> worker::Result<Vec<Place>> {
    let mut readable = found.readable();
    map.is_static = found.is_static();
    if map.is_static {
        for ((first, id), _) in &map.pairs {
            if let Some((leader, _)) = readable.iter().find(|it| it.1 == *id) {
                context.source.set_leader((&map.source, *id), first, leader);
            }
        }
        return Ok(readable);
    }
    Box::pin(follow_compacted(context, found, map, &mut readable)).await?;
    let unmapped = map.unmapped(&readable, false);
    let open = found.writable_layout();
    let is_doubtful = |it: &&Place| map.retired.contains_key(&it.0) || unmapped.contains(it);
    let brokers: BTreeSet<String> =
        readable.iter().filter(is_doubtful).map(|it| it.0.clone()).collect();
    for broker in brokers {
        // A retired group looks open if it was switched off while the catalog was read.
        let was_retired = map.retired.contains_key(&broker)
            || context.topics().values().any(|it| it.retirements.contains_key(&broker));
        let settled_ms = match open.contains_key(&broker) && !was_retired {
            true => 0,
            false => settled_ms(context, &broker, map).await?,
        };
        // The retirement was cancelled or has found more work, or a new group has the name.
        if map.retired.get(&broker).is_some_and(|it| it.settled_ms != settled_ms) {
            map.retired.remove(&broker);
        }
        // New topics are also created on a retired group, and get no messages there.
        for place in unmapped.iter().filter(|it| settled_ms != 0 && it.0 == broker) {
            let end = gauge::end(&context.source, &queue(&map.source, place)).await;
            if end.map_err(|it| context.source.describe(&it))? == 0 {
                readable.retain(|it| it != place);
            }
        }
    }
    readable.retain(|it| !map.is_retired(it));
    Ok(readable)
}

/// Returns 0 unless a retirement has settled the group. A group that refuses the mirror never waits for it.
async fn settled_ms(context: &Context, broker: &str, map: &QueueMap) -> worker::Result<i64> {
    let source = &context.source;
    let failed =
        match registration::exchange(source, broker, registration::unchanged(context)).await {
            Ok(answer) => return Ok(answer.map_or(0, |it| it.settled_ms)),
            Err(failed) => failed,
        };
    let is_refusal =
        matches!(failed, Failed::Refused { .. }) && !failed.has_code(ReplyCode::BrokerNotExist);
    // The group may have been switched off a moment ago. A promotion would wait for its queues if they were mapped now.
    match map.retired.get(broker) {
        Some(retired) => Ok(retired.settled_ms),
        None if is_refusal => Ok(0),
        None => Err(source.describe(&failed)),
    }
}

/// Gives the queues of a compacted topic that has moved the targets of its former queues, so that each key stays in its
/// queue. A topic of Kafka clients keeps its offsets, so its copy continues. The values of another topic are copied again,
/// and replace the earlier copies.
async fn follow_compacted(
    context: &Context,
    found: &Found,
    map: &mut QueueMap,
    readable: &mut Vec<Place>,
) -> worker::Result<()> {
    let site = &context.source;
    let unmapped = map.unmapped(readable, false);
    let Some((broker, _)) = unmapped.first() else { return Ok(()) };
    if map.pairs.iter().all(|it| it.0.0 == *broker) {
        return Ok(());
    }
    let config = target::config(site, &map.source, found).await.map_err(|it| site.describe(&it))?;
    // RocketMQ can have such a topic on several brokers.
    let Some(config) = config.filter(TopicConfig::is_compacted) else { return Ok(()) };
    if !site.kind(broker).await.map_err(|it| site.describe(&it))?.stores_copies {
        return Ok(());
    }
    for place in unmapped {
        let Some((from, to)) = map.pairs.iter_mut().find(|it| it.0.1 == place.1) else { continue };
        if readable.contains(from) {
            // The tables of the two brokers were read before and after the move.
            readable.retain(|it| *it != place);
            continue;
        }
        let link = Link { source: queue(&map.source, from), target: queue(&map.target, to) };
        // An old value that is still on its way must not replace a new one.
        checkpoints::interrupt(context, &link).await?;
        if config.has_kafka_clients() {
            let moved = Link { source: queue(&map.source, &place), target: link.target.clone() };
            continue_checkpoint(context, &link, &moved).await?;
        }
        map.removed.retain(|it| it != from);
        *from = place;
    }
    Ok(())
}

/// Pairs the queues of a topic that both sites have. A queue that begins with copies from a target queue gets that queue,
/// because offsets can be translated only between these two. After a retirement, they are not at the same index.
pub(super) async fn pair(
    context: &Context,
    topic: &str,
    sources: Vec<Place>,
    mut unused: Vec<Place>,
) -> Vec<(Place, Place)> {
    let mut origins = Vec::new();
    for places in sources.chunks(PULLS_AT_ONCE) {
        let pulls: Vec<_> = places.iter().map(|it| origin(context, queue(topic, it))).collect();
        origins.extend(join_all(pulls).await);
    }
    for origin in &mut origins {
        let at = unused.iter().position(|it| Some(it) == origin.as_ref());
        *origin = at.map(|at| unused.remove(at));
    }
    let mut rest = unused.into_iter();
    let pairs = sources.into_iter().zip(origins);
    pairs.filter_map(|(from, to)| Some((from, to.or_else(|| rest.next())?))).collect()
}

/// The target queue from which the first message of a source queue was copied.
async fn origin(context: &Context, queue: Queue) -> Option<Place> {
    let (mut records, next) = gauge::pull(&context.source, &queue, 0, 1).await.ok()?;
    if records.is_empty() && next > 0 {
        records = gauge::pull(&context.source, &queue, next, 1).await.ok()?.0;
    }
    let from = Mark::of(&topics::decode(&records).next()?)?.from;
    (from.site == context.target.name()).then(|| (from.broker.to_owned(), from.queue))
}

fn queue(topic: &str, (broker, id): &Place) -> Queue {
    Queue { topic: topic.to_owned(), broker: broker.clone(), id: *id }
}
