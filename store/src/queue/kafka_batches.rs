//! Tells which offsets of a queue may be in Kafka batches, without reading the queue.

use std::ops::Range;

use protocol::level::Feature;

use crate::queue::QueueRef;
use crate::shared::Store;

impl Store {
    /// The readable offsets of a queue that may be in Kafka batches. The range is empty if the queue has none. It
    /// includes the messages outside the log that this store has never had in its queues, as after a rebuild.
    pub fn kafka_batches(&self, queue: QueueRef) -> Range<i64> {
        if !self.level().allows(Feature::WholeBatches) {
            return 0..0;
        }

        let state = self.core.queues.queue(queue).state.lock();
        let ends = state.batch_ends;
        let end = ends.entered.max(ends.skipped.min(state.min)).min(state.end());
        let first = state.oldest();
        first..end.max(first)
    }
}
