//! Runs when a master starts on a stock broker's store, before it reads its tables.

use std::net::SocketAddr;

use anyhow::{Context as _, Result};
use broker_state::files::{self, Found};
use broker_state::journal;
use protocol::name::{SCHEDULE_TOPIC, TIMER_TOPIC};
use store::{QueueEnd, Store};

use super::compacted;
use crate::migration::timers::unread_by_stock;

/// Imports the state that is neither in the log nor in the tables. It is safe to repeat after a crash.
pub(crate) fn import(store: &Store, host: SocketAddr) -> Result<()> {
    let found = files::read(store.root());
    if journal::end(store) > 0 && !found.is_replaced() {
        return Ok(());
    }
    let table = &found.topics.value.topic_config_table;
    compacted::import(store, host, |topic| table.get(topic).is_some_and(|it| it.is_compacted()))
        .context("cannot import the compaction logs of the RocketMQ broker")?;
    // Nothing has expired in a log that begins at 0: an offset beyond a queue is then that of a lost message.
    if store.min_position() > 0 {
        store.continue_queues(&consumed_ends(store, &found)?)?;
    }
    Ok(())
}

/// The offsets that readers have reached in queues without messages. If such a queue continued at a lower offset, its
/// readers would skip new messages. This covers queues whose end neither stock's files nor a stock master have told.
fn consumed_ends(store: &Store, found: &Found) -> Result<Vec<QueueEnd>> {
    let groups = found.offsets.value.offset_table.iter().flat_map(|(key, queues)| {
        let topic = key.split_once('@').map_or(key.as_str(), |(topic, _)| topic);
        queues.iter().map(move |(queue_id, offset)| (topic, *queue_id, *offset))
    });
    let levels = found.delays.value.offset_table.iter();
    let levels = levels.map(|(level, offset)| (SCHEDULE_TOPIC, level.saturating_sub(1), *offset));
    let timers = unread_by_stock(store.root())?.map(|offset| (TIMER_TOPIC, 0, offset));
    let is_empty = |topic: &str, queue_id: i32| {
        let queue = store.find_queue(topic, queue_id);
        queue.is_none_or(|queue| store.max_offset(queue) == 0)
    };
    let ends = groups.chain(levels).chain(timers);
    Ok(ends
        .filter(|(topic, queue_id, end)| {
            (1..=OFFSET_MAX).contains(end) && *queue_id >= 0 && is_empty(topic, *queue_id)
        })
        .map(|(topic, queue_id, end)| QueueEnd { topic: topic.into(), queue_id, end })
        .collect())
}

/// A stock broker stores any offset that a client commits. No queue reaches a greater one than this.
const OFFSET_MAX: i64 = 1 << 50;
