//! Long polling: the waiting requests of each queue, woken by an append to that queue.

use std::collections::HashMap;
use std::sync::atomic::{AtomicUsize, Ordering, fence};
use std::sync::{Arc, LazyLock};

use parking_lot::Mutex;
use smallvec::SmallVec;
use store::QueueRef;
use tokio::sync::Notify;

/// The limit on the waiting pulls of this broker: as many as fit in a tenth of the memory.
pub static WAITING_MAX: LazyLock<usize> = LazyLock::new(|| {
    const PULL_BYTES: u64 = 2048;
    usize::try_from(machine::memory_bytes() / 10 / PULL_BYTES).unwrap_or(usize::MAX).max(100_000)
});

/// The waiting pulls of a broker, by queue.
#[derive(Debug, Default)]
pub struct WaitingPulls {
    /// The total number, so that an append takes no lock if no pull waits.
    count: AtomicUsize,
    queues: Mutex<HashMap<usize, Queue>>,
}

#[derive(Debug, Default)]
struct Queue {
    count: usize,
    arrived: Arc<Notify>,
}

/// Counts one waiting pull of a queue until it is dropped.
#[derive(Debug)]
pub struct Ticket {
    waiting: Arc<WaitingPulls>,
    queue: usize,
    pub arrived: Arc<Notify>,
}

impl WaitingPulls {
    /// Registers a pull, unless too many wait. The caller must read the queue once more, because
    /// only later arrivals wake it.
    pub fn enter(self: &Arc<Self>, queue: QueueRef) -> Option<Ticket> {
        if self.count.fetch_add(1, Ordering::SeqCst) >= *WAITING_MAX {
            self.count.fetch_sub(1, Ordering::SeqCst);
            return None;
        }

        // This pairs with the fence in `arrived`: either the append sees this pull, or the pull
        // sees the message.
        fence(Ordering::SeqCst);
        let mut queues = self.queues.lock();
        let waiters = queues.entry(queue.index()).or_default();
        waiters.count += 1;
        let arrived = waiters.arrived.clone();
        Some(Ticket { waiting: self.clone(), queue: queue.index(), arrived })
    }

    /// The number of waiting pulls.
    pub fn count(&self) -> usize {
        self.count.load(Ordering::Relaxed)
    }

    /// Wakes the pulls that wait for these queues.
    pub fn arrived(&self, queues: impl Iterator<Item = QueueRef>) {
        fence(Ordering::SeqCst);
        if self.count.load(Ordering::SeqCst) == 0 {
            return;
        }

        let mut to_wake: SmallVec<Arc<Notify>, 4> = SmallVec::new();
        let by_queue = self.queues.lock();
        let mut last = None;
        for queue in queues {
            if last.replace(queue) != Some(queue)
                && let Some(waiters) = by_queue.get(&queue.index())
            {
                to_wake.push(waiters.arrived.clone());
            }
        }

        // A woken pull drops its ticket, which takes the lock.
        drop(by_queue);
        for arrived in &to_wake {
            arrived.notify_waiters();
        }
    }

    /// Wakes all waiting pulls, at shutdown.
    pub fn wake_all(&self) {
        for waiters in self.queues.lock().values() {
            waiters.arrived.notify_waiters();
        }
    }

    pub fn len(&self) -> usize {
        self.count.load(Ordering::SeqCst)
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        let mut queues = self.waiting.queues.lock();
        if let Some(waiters) = queues.get_mut(&self.queue) {
            waiters.count -= 1;
            if waiters.count == 0 {
                queues.remove(&self.queue);
            }
        }
        drop(queues);
        self.waiting.count.fetch_sub(1, Ordering::SeqCst);
    }
}
