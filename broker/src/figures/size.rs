//! The size of a topic for the list of all topics. It is measured only after a change, and only on the local disk.

use std::sync::Arc;

use broker_core::broker::Broker;
use broker_state::figures::{Budget, SizeSample};
use broker_state::topics::Topic;
use protocol::body::QueueFigures;
use store::QueueRef;

use crate::admin::size::{measure, scaled};

/// The number of queue entries that one measurement reads. The size of a larger topic is estimated.
const ENTRIES_MAX: i64 = 4096;
/// An estimate is only scaled until one in this many messages has been added or removed.
const CHANGE_DIVISOR: i64 = 16;

/// Whether a group's unread messages in a queue have nine tenths of the topic's limit in bytes. It uses the last
/// measurement of the topic, and reads no disk.
pub(super) fn is_near_limit(broker: &Broker, topic: &Topic, queue: &QueueFigures) -> bool {
    let Some(limit) = topic.retention.bytes.filter(|_| queue.progress.lag > 0) else {
        return false;
    };
    let unread = queue.end - queue.committed.max(queue.start);

    let sizes = broker.figures.sizes.lock();
    let bytes = sizes.get(&topic.name).map(|size| scaled(size.bytes, unread, size.messages));
    bytes.is_some_and(|bytes| bytes.unsigned_abs() >= limit - limit / 10)
}

/// The size of the messages in these queues, and whether it is an estimate.
pub(super) fn of(
    broker: &Broker,
    topic: &Topic,
    queues: &[QueueRef],
    budget: &Budget,
) -> Option<(i64, bool)> {
    let store = &broker.store;
    let count = |queues: &[QueueRef]| -> i64 {
        queues.iter().map(|it| store.backlog(*it, [0])[0].messages).sum()
    };
    let end: i64 = queues.iter().map(|it| store.max_offset(*it)).sum();
    let messages = count(queues);
    if messages == 0 {
        // A compacted topic keeps messages whose log files are deleted.
        return (end == 0 || !topic.is_compacted).then_some((0, false));
    }
    let mut known = broker.figures.sizes.lock().get(&topic.name).cloned();
    known.take_if(|it| !Arc::ptr_eq(&it.life, &topic.life));
    let change = |it: &SizeSample| (end - it.end).abs().max((messages - it.messages).abs());
    let tolerance = if messages < ENTRIES_MAX { 0 } else { messages / CHANGE_DIVISOR };
    if known.as_ref().is_none_or(|it| change(it) > tolerance) && budget.allows(known.is_none()) {
        let mut local = queues.to_vec();
        local.retain(|it| store.disk_min_offset(*it) < store.max_offset(*it));
        if let measured @ 1.. = count(&local)
            && let Ok(size) = measure(store, &local, ENTRIES_MAX)
        {
            let bytes = scaled(size.bytes, messages, measured);
            let estimated = size.estimated || measured != messages || topic.is_compacted;
            let sample = SizeSample { life: topic.life.clone(), end, messages, bytes, estimated };
            broker.figures.sizes.lock().insert(topic.name.clone(), known.insert(sample).clone());
        }
    }
    known.map(|it| (scaled(it.bytes, messages, it.messages), it.estimated || change(&it) > 0))
}
