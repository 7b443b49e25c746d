//! Hides the oldest messages of a queue before retention deletes their log files.
//!
//! The store keeps these offsets only in memory. The broker records them in its state, and sets them again at each start.

use std::sync::atomic::Ordering;

use protocol::record::{Record, sys_flag};

use crate::queue::QueueRef;
use crate::shared::{Core, Store};

impl Store {
    /// Makes the messages before `offset` unreadable, as if they had expired. An offset of 0 shows them again.
    pub fn set_purged(&self, queue: QueueRef, offset: i64) {
        self.core.queues.queue(queue).state.lock().purged = offset;
        self.core.expiries.fetch_add(1, Ordering::AcqRel);
    }

    /// The offset before which the messages of a queue are purged.
    pub fn purged(&self, queue: QueueRef) -> i64 {
        self.core.queues.queue(queue).state.lock().purged_end()
    }

    /// Each queue that has purged messages, with the offset that was set for it.
    pub fn all_purged(&self) -> Vec<(QueueRef, i64)> {
        let offsets = self.core.queues.all().map(|(id, queue)| (id, queue.state.lock().purged));
        offsets.filter(|(_, offset)| *offset > 0).collect()
    }

    /// Whether a message that was found by its position or its key is purged.
    pub fn is_purged(&self, record: &Record<'_>) -> bool {
        let queue = self.find_queue(record.topic, record.queue_id);
        sys_flag::enters_queue(record.sys_flag)
            && queue.is_some_and(|queue| (0..self.purged(queue)).contains(&record.queue_offset))
    }
}

impl Core {
    /// The offset after the last purged message of a queue.
    pub(crate) fn purged_end(&self, topic: &str, queue_id: i32) -> i64 {
        let queue = self.queues.find(topic, queue_id);
        queue.map_or(0, |queue| self.queues.queue(queue).state.lock().purged_end())
    }
}
