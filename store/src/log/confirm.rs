//! Makes messages visible to readers, either at once or after the replicas or the flush have confirmed them.

use std::collections::VecDeque;
use std::sync::atomic::Ordering;

use crate::log::confirmed::{Confirmed, OnVisible, PendingOffset};
use crate::queue::{Queue, QueueRef};
use crate::shared::{Core, Store};

impl Store {
    /// From now on, appended messages are visible to readers only after [`Store::confirm`] reports them as replicated.
    pub fn wait_for_confirmation(&self) {
        self.core.confirmed.by_flush.lock().take();
        self.core.wait_for_confirmation();
    }

    /// From now on, appended messages are visible to readers only after their flush. The offset of a message that a
    /// power failure takes goes to another message, which a reader of the first one would skip.
    ///
    /// The flushing thread may hold any lock when it calls `on_visible`, which must therefore not wait.
    pub fn confirm_by_flush(&self, on_visible: impl Fn(Vec<QueueRef>) + Send + 'static) {
        *self.core.confirmed.by_flush.lock() = Some(OnVisible(Box::new(on_visible)));
        self.core.wait_for_confirmation();
    }

    /// Makes all messages visible and stops waiting for confirmations. Returns the queues with newly visible messages.
    pub fn confirm_always(&self) -> Vec<QueueRef> {
        self.core.confirmed.by_flush.lock().take();
        self.core.confirmed.waits.store(false, Ordering::SeqCst);
        self.confirm(u64::MAX)
    }

    /// Makes the messages before `position` visible. The caller guarantees that they will not be truncated. Returns the
    /// queues with newly visible messages.
    pub fn confirm(&self, position: u64) -> Vec<QueueRef> {
        self.core.confirm(position)
    }

    /// Readers can see all messages before this position.
    pub fn confirmed_position(&self) -> u64 {
        self.core.visible_end()
    }
}

impl Core {
    fn wait_for_confirmation(&self) {
        let Confirmed { waits, position, pending, .. } = &self.confirmed;
        let _pending = pending.lock();
        if !waits.load(Ordering::SeqCst) {
            position.store(self.durable.appended(), Ordering::SeqCst);
            waits.store(true, Ordering::SeqCst);
        }
    }

    fn confirm(&self, position: u64) -> Vec<QueueRef> {
        let confirmed = &self.confirmed;
        let _publishing = confirmed.publishing.lock();
        let seen: Vec<PendingOffset> = {
            let mut pending = confirmed.pending.lock();
            let end = position.min(self.durable.appended());
            confirmed.position.fetch_max(end, Ordering::SeqCst);
            let count = pending.partition_point(|it| it.end <= position);
            pending.drain(..count).collect()
        };
        let mut queues = Vec::new();
        self.raise_ends(&seen, |queue| queues.push(queue));
        queues.reverse();
        queues
    }

    /// Makes the messages before `position` visible, if they were waiting for this flush.
    pub(crate) fn confirm_flushed(&self, position: u64) {
        if let Some(OnVisible(on_visible)) = &*self.confirmed.by_flush.lock() {
            let queues = self.confirm(position);
            if !queues.is_empty() {
                on_visible(queues);
            }
        }
    }

    /// The end of the part of the log that readers may see.
    pub(crate) fn visible_end(&self) -> u64 {
        if self.confirmed.waits.load(Ordering::Acquire) {
            self.confirmed.position.load(Ordering::Acquire)
        } else {
            self.durable.appended()
        }
    }

    /// Raises the visible ends of queues as one step, at once or when the log is confirmed up to `end`. Empties
    /// `offsets`. The caller holds the log lock, and no lock of a queue's state.
    pub(crate) fn make_visible_together(&self, offsets: &mut Vec<PendingOffset>, end: u64) {
        let Confirmed { waits, position, pending, publishing, .. } = &self.confirmed;
        if offsets.is_empty() {
            return;
        }
        let _publishing = publishing.lock();
        {
            let mut pending = pending.lock();
            if waits.load(Ordering::SeqCst) && end > position.load(Ordering::SeqCst) {
                assert_follows(&pending, end);
                return pending.extend(offsets.drain(..).map(|it| PendingOffset { end, ..it }));
            }
        }
        self.raise_ends(offsets, |_| {});
        offsets.clear();
    }

    /// Raises the visible ends of queues, and reports each queue to `raised`. The newest entry comes first, so that each
    /// queue reaches its end with one write. The caller holds the lock `publishing`.
    fn raise_ends(&self, offsets: &[PendingOffset], mut raised: impl FnMut(QueueRef)) {
        let has_several_queues = offsets.windows(2).any(|pair| pair[0].queue != pair[1].queue);
        if has_several_queues {
            self.confirmed.is_publishing.store(true, Ordering::Release);
        }
        for offset in offsets.iter().rev() {
            let queue = self.queues.queue(offset.queue);
            if queue.max.load(Ordering::Acquire) >= offset.max {
                continue;
            }
            let state = queue.state.lock();
            if state.generation == offset.generation {
                queue.max.fetch_max(offset.max, Ordering::AcqRel);
                raised(offset.queue);
            }
        }
        if has_several_queues {
            self.confirmed.is_publishing.store(false, Ordering::Release);
        }
    }

    /// Raises the visible end of a queue to `max`, at once or when the log is confirmed up to `end`. The caller holds the
    /// lock of the queue's state.
    pub(crate) fn make_visible(
        &self,
        queue_ref: QueueRef,
        queue: &Queue,
        generation: u32,
        max: i64,
        end: u64,
    ) {
        let Confirmed { waits, position, pending, .. } = &self.confirmed;
        if !waits.load(Ordering::Relaxed) {
            queue.max.store(max, Ordering::Release);
            return;
        }
        let mut pending = pending.lock();
        // Check again: the replicas may have confirmed the message before the appending thread reached this point.
        if !waits.load(Ordering::SeqCst) || end <= position.load(Ordering::SeqCst) {
            queue.max.fetch_max(max, Ordering::AcqRel);
            return;
        }
        assert_follows(&pending, end);
        pending.push_back(PendingOffset { end, queue: queue_ref, generation, max });
    }
}

/// A confirmation searches the pending offsets by their position. Out of order, they would become visible too early.
fn assert_follows(pending: &VecDeque<PendingOffset>, end: u64) {
    assert!(pending.back().is_none_or(|last| last.end <= end), "pending offsets are in log order");
}
