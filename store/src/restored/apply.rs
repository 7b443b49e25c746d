//! Sets the effects of a restore, and applies them to appends.

use std::io;
use std::sync::atomic::Ordering;

use protocol::{internal, light, name};

use super::Restore;
use crate::log::batch::Batch;
use crate::queue::{Queue, QueueRef};
use crate::shared::{Core, Store};

impl Store {
    pub fn set_restore(&self, restore: Restore) {
        let restored = &self.core.restored;
        let mut current = restored.restore.write();
        let first_offset = restore.first_offsets.last().copied().unwrap_or(0);
        restored.first_offset.store(first_offset, Ordering::Release);
        restored.suspends_expiry.store(restore.suspends_expiry, Ordering::Release);
        *current = restore;
    }

    /// `None` unless the log was restored.
    pub fn restore(&self) -> Option<Restore> {
        Some(self.core.restored.restore.read().clone()).filter(|it| !it.first_offsets.is_empty())
    }

    /// Whether a restore, from a backup or from the object store, may have left gaps in the offsets.
    pub fn may_have_gaps(&self) -> bool {
        self.is_tiered() || self.core.restored.first_offset.load(Ordering::Acquire) > 0
    }

    /// Whether messages and groups must not expire; see [`Restore::suspends_expiry`].
    pub fn is_expiry_suspended(&self) -> bool {
        self.core.restored.suspends_expiry()
    }

    /// Whether the next message of a queue follows `offset`, although the queue ends before it.
    pub fn will_skip(&self, queue: QueueRef, offset: i64) -> bool {
        self.core.will_skip(self.core.queues.queue(queue), offset)
    }

    /// The highest offset that the next message of any queue would get without a restore.
    pub fn highest_offset(&self) -> i64 {
        let ends = self.core.queues.all().map(|(_, queue)| queue.next.load(Ordering::Relaxed));
        ends.max().unwrap_or(0)
    }
}

impl Core {
    pub(crate) fn will_skip(&self, queue: &Queue, offset: i64) -> bool {
        offset <= self.restored.first_offset.load(Ordering::Acquire)
            && self.skips(queue, self.config.clock.now_ms())
    }

    /// Advances the queues that get their first message since the restore from this batch. The caller holds the log lock.
    pub(crate) fn skip_lost_offsets(&self, batch: &Batch, now_ms: i64) -> io::Result<()> {
        let first_offset = self.restored.first_offset.load(Ordering::Acquire);
        if first_offset == 0 || batch.keeps_offsets {
            return Ok(());
        }

        for item in batch.items.iter().filter(|item| item.offsets > 0) {
            let queue = self.queues.queue(item.queue);
            if self.skips(queue, now_ms) {
                let mut state = queue.state.lock();
                self.skip_to(&mut state, first_offset)?;
                // A reader must not take the gap for messages that wait for the replicas.
                queue.max.store(first_offset, Ordering::Release);
                queue.next.store(first_offset, Ordering::Release);
                drop(state);
                self.mark_dirty(item.queue, queue);
            }
        }
        Ok(())
    }

    /// Whether the next message of a queue skips the lost offsets.
    fn skips(&self, queue: &Queue, now_ms: i64) -> bool {
        let next = queue.next.load(Ordering::Relaxed);
        if next >= self.restored.first_offset.load(Ordering::Acquire) {
            return false;
        }
        // No client stores offsets of these topics, and proxies notice a restore by a queue that has become shorter.
        let topic = &*self.queues.topic(queue).name;
        if name::is_system_topic(topic)
            || topic.starts_with(name::RETRY_PREFIX)
            || internal::is_of_proxies(topic)
            || light::is_light(topic)
        {
            return false;
        }

        let (position, until_ms) = {
            let restore = self.restored.restore.read();
            (restore.position, restore.until_ms)
        };
        if next == 0 {
            // A topic that was deleted since the restore begins at 0, like any other recreated topic.
            let mut tiers = self.tier.iter().chain([&self.kept.tier]);
            return now_ms < until_ms
                && !tiers.any(|tier| tier.catalog.read().manifest.is_deleted(topic, position));
        }

        // A queue that has begun at a low offset since the restore continues there.
        let state = queue.state.lock();
        let newest = state.tail.iter().next_back().map(|unit| unit.position);
        let newest = newest.or_else(|| state.extents.last().map(|it| it.first_position));
        newest.is_none_or(|at| at < position)
    }
}
