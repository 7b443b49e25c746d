//! Closes a queue to appends and opens it again at a later offset, for queues that move
//! between brokers, and for changes that only a queue without messages allows.
//!
//! Neither change is in the log. The broker repeats them from its own state after a start.

use std::io;
use std::sync::atomic::Ordering;

use crate::error::AppendError;
use crate::log::batch::Batch;
use crate::queue::QueueRef;
use crate::shared::{Core, Store};

/// The fence of a queue during a change. No batch passes it.
const CHANGING: u64 = u64::MAX;

impl Store {
    /// Refuses every later batch that has a message for this queue, even one that is already encoded. Returns the offset
    /// after the last message of the queue.
    pub fn seal(&self, queue: QueueRef) -> i64 {
        let _log = self.core.log.lock();
        let queue = self.core.queues.queue(queue);
        queue.is_sealed.store(true, Ordering::Relaxed);
        queue.next.load(Ordering::Relaxed)
    }

    /// Accepts appends to the queue again. The next message gets `offset`, unless the queue has already passed it.
    pub fn unseal_at(&self, queue: QueueRef, offset: i64) -> io::Result<()> {
        let _log = self.core.log.lock();
        self.core.skip_to_at_least(queue, offset)?;
        self.core.queues.queue(queue).is_sealed.store(false, Ordering::Relaxed);
        Ok(())
    }

    /// Protects an empty batch against [`Self::change_unused`]. The writer calls it before it reads
    /// the rules by which it encodes its messages.
    #[inline]
    pub fn begin(&self, batch: &mut Batch) {
        batch.begun = Some(self.core.fences.load(Ordering::Acquire));
    }

    /// Runs `change` while none of these queues accepts a message. Returns `None` instead if one of
    /// them has ever had a message. Afterwards, the queues refuse the batches that were
    /// [begun](Self::begin) earlier, because those follow the old rules.
    pub fn change_unused<T>(&self, queues: &[QueueRef], change: impl FnOnce() -> T) -> Option<T> {
        let queues = Vec::from_iter(queues.iter().map(|queue| self.core.queues.queue(*queue)));

        let log = self.core.log.lock();
        if queues.iter().any(|queue| queue.next.load(Ordering::Relaxed) > 0) {
            return None;
        }
        for queue in &queues {
            queue.fence.store(CHANGING, Ordering::Relaxed);
        }
        drop(log);

        let result = change();

        let _log = self.core.log.lock();
        let fence = self.core.fences.fetch_add(1, Ordering::Release) + 1;
        for queue in &queues {
            queue.fence.store(fence, Ordering::Relaxed);
        }
        Some(result)
    }
}

impl Core {
    /// The caller holds the log lock.
    pub(crate) fn check_unsealed(&self, batch: &Batch) -> Result<(), AppendError> {
        let begun = batch.begun.unwrap_or(CHANGING - 1);
        let is_sealed = |queue| {
            let queue = self.queues.queue(queue);
            queue.is_sealed.load(Ordering::Relaxed) || queue.fence.load(Ordering::Relaxed) > begun
        };
        if batch.items.iter().any(|item| is_sealed(item.queue)) {
            return Err(AppendError::Sealed);
        }
        Ok(())
    }
}
