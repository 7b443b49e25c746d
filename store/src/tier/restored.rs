//! The first offset of queues that were unknown to a restore.
//!
//! All messages of a queue may have been in lost log files, while a consumer still has an offset in that queue. Such a
//! queue looks like a new one, so for some days every new queue starts above all offsets that may have been assigned.

use std::sync::atomic::Ordering;

use protocol::{light, name};

use crate::log::batch::Batch;
use crate::queue::QueueRef;
use crate::shared::{Core, Store};
use crate::tier::state::Tier;

impl Store {
    /// Whether this is the offset of the first message that a queue ever had: 0, or a higher one after a restore.
    pub fn is_first_offset(&self, offset: i64) -> bool {
        offset == 0
            || self.core.restored.is_first_offset(offset)
            || self.core.tier.as_ref().is_some_and(|tier| tier.begins_queues_at(offset))
    }
}

impl Tier {
    pub(crate) fn begins_queues_at(&self, offset: i64) -> bool {
        self.restored.is_some_and(|restored| restored.first_offset == offset)
    }
}

impl Core {
    /// Sets the first offset of the queues that get their first message from this batch. The caller holds the log lock.
    pub(crate) fn begin_new_queues(&self, batch: &Batch, now_ms: i64) {
        let Some(tier) = &self.tier else { return };
        let Some(restored) = tier.restored.filter(|it| now_ms < it.until_ms) else { return };
        let items = batch.items.iter().filter(|item| item.offsets > 0).map(|item| item.queue);
        for queue_ref in items.chain(batch.lights.iter().map(|light| light.queue)) {
            let queue = self.queues.queue(queue_ref);
            if queue.next.load(Ordering::Relaxed) > 0 {
                continue;
            }
            let topic = &self.queues.topic(queue).name;
            // Only the broker stores offsets for these topics, and it lost them together with the messages.
            let is_internal = name::is_system_topic(topic) || light::lite_topic(topic).is_some();
            // A recreated topic must start at offset 0, which is how an object separates it from the deleted one.
            let is_made_again = tier.catalog.read().manifest.is_deleted(topic, restored.position);
            if !(is_internal || is_made_again) {
                self.begin_queue_at(queue_ref, restored.first_offset);
            }
        }
    }

    fn begin_queue_at(&self, queue_ref: QueueRef, offset: i64) {
        let queue = self.queues.queue(queue_ref);
        // Hold the queue's lock, so that no reader sees the end offset below the start offset.
        let mut state = queue.state.lock();
        queue.max.store(offset, Ordering::Release);
        queue.next.store(offset, Ordering::Relaxed);
        self.start_queue_at(&mut state, offset);
        drop(state);
        self.mark_dirty(queue_ref, queue);
    }
}
