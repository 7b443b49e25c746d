//! The confirmed position, which limits what readers see: a message that other replicas lack could still be truncated, and
//! one that is not flushed could be lost with the power.

use std::collections::VecDeque;
use std::fmt;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parking_lot::Mutex;

use crate::queue::QueueRef;

#[derive(Debug, Default)]
pub(crate) struct Confirmed {
    /// Whether messages stay invisible until they are confirmed. If not, they are visible as soon as they are appended.
    pub(crate) waits: AtomicBool,
    /// All messages before this position are confirmed. Written only under the lock of `pending`.
    pub(crate) position: AtomicU64,
    pub(crate) pending: Mutex<VecDeque<PendingOffset>>,
    /// The lock that a thread holds while it raises the visible ends of queues as one step. It is taken before
    /// `pending` and before the lock of a queue's state.
    pub(crate) publishing: Mutex<()>,
    /// Whether that step is under way and changes more than one queue.
    pub(crate) is_publishing: AtomicBool,
    /// Set while the flush confirms the log, instead of replicas.
    pub(crate) by_flush: Mutex<Option<OnVisible>>,
}

/// Is told the queues in which a flush has made messages visible.
pub(crate) struct OnVisible(pub(crate) Box<dyn Fn(Vec<QueueRef>) + Send>);

impl fmt::Debug for OnVisible {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("OnVisible")
    }
}

impl Confirmed {
    /// Waits until no step is half done. A reader calls this after it has read the end of a queue, so that its next
    /// read sees the rest of the same group in the other queues.
    pub(crate) fn settle(&self) {
        if self.is_publishing.load(Ordering::Acquire) {
            drop(self.publishing.lock());
        }
    }
}

/// An end offset of a queue that becomes visible when the log is confirmed up to `end`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PendingOffset {
    pub(crate) end: u64,
    pub(crate) queue: QueueRef,
    /// The queue's generation counter at the append. This entry is ignored if the queue was reset since.
    pub(crate) generation: u32,
    pub(crate) max: i64,
}

impl PendingOffset {
    /// Adds this entry to those of one group. It replaces the last entry if that is for the same queue.
    pub(crate) fn add_to(self, group: &mut Vec<Self>) {
        group.pop_if(|last| last.queue == self.queue);
        group.push(self);
    }
}
