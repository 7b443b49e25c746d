//! Source topics whose numbers of read queues and write queues differ, or have been lowered.
//!
//! A broker refuses pulls from a queue beyond `readQueueNums`. Such a queue is called closed here.

use backend::Failed;
use mirror::map::{Place, QueueMap};
use mirror::report::Phase;
use protocol::header::offset::GetMinOffset;
use protocol::perm;
use worker::Queue;

use super::catalog::Found;
use crate::checkpoints::Slot;
use crate::context::{Context, Link};
use crate::gauge;

/// The mapped queues that are closed now.
pub(super) fn closed(found: &Found, map: &QueueMap) -> Vec<Place> {
    let is_closed = |(broker, id): &&Place| {
        !found.is_static() && found.holders.get(broker).is_some_and(|it| *id >= it.read_queue_nums)
    };
    map.pairs.iter().map(|pair| &pair.0).filter(is_closed).cloned().collect()
}

/// Describes the messages that closed queues keep from the mirror, and the keys that a switch would move.
pub(super) async fn warning(context: &Context, found: &Found, map: &QueueMap) -> Option<String> {
    if found.is_static() {
        return None;
    }
    let topic = &map.source;
    let mut places = closed(found, map);
    let is_shrunk = !places.is_empty();
    let mut has_fewer_writes = false;
    for (broker, config) in found.holders.iter().filter(|it| perm::may_write(it.1.perm)) {
        let read = config.read_queue_nums;
        let write = config.write_queue_nums;
        places.extend((read..write).map(|id| (broker.clone(), id)));
        has_fewer_writes |= write < read;
    }
    let mut warnings = Vec::new();
    places.sort_unstable();
    places.dedup();
    let mut found = Vec::new();
    for place in &places {
        let count = uncopied(context, map, place).await.ok();
        found.extend((count != Some(0)).then_some((place, count)));
    }
    if let [((broker, id), count), rest @ ..] = &found[..] {
        let verb = count.map_or_else(|| "may have".to_owned(), |it| format!("has {it}"));
        let more: i64 = rest.iter().filter_map(|it| it.1).sum();
        let rest = match rest.len() {
            0 => String::new(),
            queues => format!(", and {queues} more such queues have {more}"),
        };
        warnings.push(format!(
            "the queue {id} of `{topic}` on the source broker `{broker}` {verb} messages that are not copied, because \
             it is beyond the topic's read queues{rest}; raise `readQueueNums` there"
        ));
    }
    // The target keeps its queues while the mirror runs, so a completed shrink matters only for the switch.
    if has_fewer_writes || (is_shrunk && context.mirror.phase == Phase::Promoting) {
        warnings.push(format!(
            "`{topic}` has fewer write queues at the source than at the target, so keys change their queue in a \
             switch; if their order matters, consume the backlog at the target before you start the producers there"
        ));
    }
    (!warnings.is_empty()).then(|| warnings.join("; "))
}

/// Each cluster numbers the Kafka partitions of a topic in the order in which it has seen their queues. The numbers are
/// known to agree only if they are the queue ids at both sites.
pub(super) fn partition_warning(found: &Found, map: &QueueMap) -> Option<String> {
    let agrees =
        (0..).zip(&map.pairs).all(|(number, (from, to))| from.1 == number && to.1 == number);
    (found.is_of_kafka() && !agrees).then(|| format!(
        "the Kafka partitions of `{}` may have other numbers at the target; compare `ferromq topic show` at both sites \
         before you switch its Kafka clients",
        map.source
    ))
}

async fn uncopied(context: &Context, map: &QueueMap, place: &Place) -> worker::Result<i64> {
    let site = &context.source;
    let describe = |failed: Failed| site.describe(&failed);
    let queue = |topic: &str, (broker, id): &Place| Queue {
        topic: topic.to_owned(),
        broker: broker.clone(),
        id: *id,
    };
    let source = queue(&map.source, place);
    let end = gauge::end(site, &source).await.map_err(describe)?;
    if end <= 0 {
        return Ok(0);
    }
    let mut next = 0;
    if let Some((_, target)) = map.pairs.iter().find(|pair| pair.0 == *place) {
        let link = Link { source, target: queue(&map.target, target) };
        next = Slot::read(context, &link).await?.checkpoint.map_or(0, |it| it.next);
    }
    let request = GetMinOffset { topic: map.source.clone(), queue_id: place.1 };
    let first = site.ask(&place.0, &request).await.map_err(describe)?.0.offset;
    Ok((end - first.max(next)).max(0))
}
