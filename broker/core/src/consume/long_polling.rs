//! Long polling: the waiting requests of each queue, woken by an append to that queue.

use std::collections::HashMap;
use std::sync::atomic::{AtomicUsize, Ordering, fence};
use std::sync::{Arc, LazyLock};

use parking_lot::Mutex;
use smallvec::SmallVec;
use store::QueueRef;
use tokio::sync::Notify;

/// Waiting pulls of this broker, as many as have room in a tenth of the memory; one more is refused.
pub static WAITING_MAX: LazyLock<usize> = LazyLock::new(|| {
    const BYTES_OF_ONE: u64 = 2048;
    usize::try_from(machine::memory_bytes() / 10 / BYTES_OF_ONE).unwrap_or(usize::MAX).max(100_000)
});

/// Everyone who waits.
#[derive(Debug, Default)]
pub struct WaitingPulls {
    /// How many wait at all, so that an append nobody waits for takes no lock.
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
    /// Registers a pull, unless too many wait. Read the queue once more after this: what arrives from
    /// now on is noticed.
    pub fn enter(self: &Arc<Self>, queue: QueueRef) -> Option<Ticket> {
        if self.count.fetch_add(1, Ordering::SeqCst) >= *WAITING_MAX {
            self.count.fetch_sub(1, Ordering::SeqCst);
            return None;
        }
        // With the fence in `arrived`: one of the two sees what the other has just done.
        fence(Ordering::SeqCst);
        let mut queues = self.queues.lock();
        let waiters = queues.entry(queue.index()).or_default();
        waiters.count += 1;
        let arrived = waiters.arrived.clone();
        Some(Ticket { waiting: self.clone(), queue: queue.index(), arrived })
    }

    /// How many wait.
    pub fn count(&self) -> usize {
        self.count.load(Ordering::Relaxed)
    }

    /// Messages have entered these queues.
    pub fn arrived(&self, queues: impl Iterator<Item = QueueRef>) {
        fence(Ordering::SeqCst);
        if self.count.load(Ordering::SeqCst) == 0 {
            return;
        }
        let mut fed: SmallVec<[Arc<Notify>; 4]> = SmallVec::new();
        let by_queue = self.queues.lock();
        let mut last = None;
        for queue in queues {
            if last.replace(queue) != Some(queue)
                && let Some(waiters) = by_queue.get(&queue.index())
            {
                fed.push(waiters.arrived.clone());
            }
        }
        // A woken pull drops its ticket, which takes the lock.
        drop(by_queue);
        fed.iter().for_each(|arrived| arrived.notify_waiters());
    }

    /// Wakes everyone, for the end of the process.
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
