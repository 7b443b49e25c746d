//! The disk space of pending delayed messages.

use std::collections::HashMap;

use protocol::properties::{self, name as property};
use protocol::record::Record;

use super::entry;
use crate::broker::Broker;

/// The number of records of the timer queue from which the sizes of the topics are estimated.
const SAMPLE: i64 = 128;

/// Estimates the size of each topic's pending messages from a sample. Reads the disk, and skips what it cannot read.
pub fn bytes_by_topic(broker: &Broker) -> Vec<(String, u64)> {
    let store = &broker.store;
    let queue = broker.timers.queue;
    let progress = broker.state.timers.lock().clone();
    let pending_at = |offset| {
        let unit = *store.units(queue, offset, 1).ok()?.1.first()?;
        let bytes = store.appended_message_at(unit.position).ok()??;
        let (record, _) = Record::decode(&bytes).ok()?;
        let entry = entry(&record, unit.position, unit.size)?;
        let is_pending = !progress.is_done(&entry) && !broker.deletions.cancels(&record);
        let topic = properties::get_str(record.properties, property::REAL_TOPIC)?;
        is_pending.then(|| (topic.to_owned(), u64::from(unit.size)))
    };

    let offsets = store.local_min_offset(queue)..store.max_offset(queue);
    let step = ((offsets.end - offsets.start) / SAMPLE).max(1).unsigned_abs();
    let mut by_topic = HashMap::<String, u64>::new();
    for (topic, bytes) in offsets.step_by(step as usize).filter_map(pending_at) {
        *by_topic.entry(topic).or_default() += bytes * step;
    }
    by_topic.into_iter().collect()
}
