//! Pops that wait for messages of a topic, by queue.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering, fence};

use parking_lot::RwLock;
use protocol::lanes::{Index, MAIN};
use tokio::sync::Notify;

use super::queue::Kind;
use super::subscription::PopSubscription;

/// Limit (Consuming): Waiting pop requests on one broker. Further pops get code 209.
///
/// `popPollingSize` limits the requests in one wait queue.
pub const WAITING_MAX: usize = 100_000;

/// The wait queues of a subscription, by queue id, by whether the pops are ordered, and by lane.
#[derive(Debug, Default)]
pub struct WaitQueues {
    waiting: AtomicUsize,
    by_queue: RwLock<BTreeMap<(i32, bool, Index), Arc<WaitQueue>>>,
}

/// The pops that wait for one queue, or for any.
#[derive(Debug, Default)]
pub struct WaitQueue {
    /// Notified when a message may be available.
    pub arrived: Notify,
    waiting: AtomicUsize,
    /// The number of waiting requests that must each be woken, because another one cannot take
    /// their place.
    particular: AtomicUsize,
}

/// The queue id of requests that accept any queue.
const ANY_QUEUE: i32 = -1;

impl WaitQueues {
    /// Where requests wait for a queue, or for any if its number is below zero.
    #[inline]
    pub fn wait_queue(&self, queue_id: i32, order: bool, lane: Index) -> Arc<WaitQueue> {
        let key = (queue_id.max(ANY_QUEUE), order, lane);
        if let Some(wait_queue) = self.by_queue.read().get(&key) {
            return wait_queue.clone();
        }
        self.by_queue.write().entry(key).or_default().clone()
    }

    /// Wakes a request in each wait queue that accepts messages of this queue.
    #[inline]
    pub fn wake(&self, kind: Kind, queue_id: i32) {
        if self.waiting.load(Ordering::SeqCst) == 0 {
            return;
        }
        let wait_queues = self.by_queue.read();
        match kind {
            Kind::Topic => {
                for queue_id in [queue_id, ANY_QUEUE] {
                    for (_, wait_queue) in wait_queues.range(keys_of(queue_id)) {
                        wait_queue.wake();
                    }
                }
            }
            // Every pop accepts retries, whichever queue it asks for.
            Kind::Retry => {
                for wait_queue in wait_queues.values() {
                    wait_queue.wake();
                }
            }
        }
    }

    /// Wakes all requests, at shutdown or when the subscription is deleted.
    pub(super) fn wake_all(&self) {
        for wait_queue in self.by_queue.read().values() {
            wait_queue.arrived.notify_waiters();
        }
    }

    pub fn waiting(&self) -> usize {
        self.waiting.load(Ordering::Relaxed)
    }

    /// How many wait for one queue, or for any.
    pub fn waiting_for(&self, queue_id: i32) -> usize {
        let wait_queues = self.by_queue.read();
        let here = wait_queues.range(keys_of(queue_id.max(ANY_QUEUE)));
        here.map(|(_, wait_queue)| wait_queue.waiting.load(Ordering::Relaxed)).sum()
    }
}

#[inline]
fn keys_of(queue_id: i32) -> RangeInclusive<(i32, bool, Index)> {
    (queue_id, false, MAIN)..=(queue_id, true, Index::MAX)
}

impl WaitQueue {
    /// Wakes one request, or all if some of them are `particular`.
    pub fn wake(&self) {
        if self.waiting.load(Ordering::SeqCst) == 0 {
            return;
        }
        if self.particular.load(Ordering::SeqCst) == 0 {
            self.arrived.notify_one();
        } else {
            self.arrived.notify_waiters();
        }
    }
}

/// Counts one request in a wait queue until it is dropped.
#[derive(Debug)]
pub struct Ticket {
    /// The number of waiting pops of the whole broker.
    all: Arc<AtomicUsize>,
    subscription: Arc<PopSubscription>,
    wait_queue: Arc<WaitQueue>,
    particular: bool,
    /// The request has taken the messages for which it was woken.
    served: bool,
}

impl Ticket {
    /// Registers a request, unless too many wait. The caller must check the queues once more,
    /// because only later arrivals wake it.
    pub fn take(
        all: &Arc<AtomicUsize>,
        here_max: usize,
        subscription: &Arc<PopSubscription>,
        wait_queue: &Arc<WaitQueue>,
        particular: bool,
    ) -> Option<Self> {
        let before = all.fetch_add(1, Ordering::SeqCst);
        subscription.wait_queues.waiting.fetch_add(1, Ordering::SeqCst);
        let before_here = wait_queue.waiting.fetch_add(1, Ordering::SeqCst);
        if particular {
            wait_queue.particular.fetch_add(1, Ordering::SeqCst);
        }

        // This pairs with the fence in `Pops::arrived`: either the append sees this request, or the
        // request sees the message.
        fence(Ordering::SeqCst);

        let wait_queue = wait_queue.clone();
        let subscription = subscription.clone();
        let ticket = Self { all: all.clone(), subscription, wait_queue, particular, served: false };
        (before < WAITING_MAX && before_here < here_max).then_some(ticket)
    }

    /// Ends the wait of a request that has taken messages, and has already woken another one if any
    /// are left. A further wake-up would find nothing, and costs as much as serving a pop.
    pub fn served(mut self) {
        self.served = true;
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        self.wait_queue.waiting.fetch_sub(1, Ordering::SeqCst);
        if self.particular {
            self.wait_queue.particular.fetch_sub(1, Ordering::SeqCst);
        }
        self.subscription.wait_queues.waiting.fetch_sub(1, Ordering::SeqCst);
        self.all.fetch_sub(1, Ordering::SeqCst);
        // Pass on a wake-up that this request may have received and not used.
        if !self.served {
            self.wait_queue.wake();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn who_gives_up_wakes_another_and_who_is_served_does_not() {
        let subscription = Arc::new(PopSubscription::new("g", "t", 0, None));
        let all = Arc::default();
        let wait_queue = subscription.wait_queues.wait_queue(0, false, MAIN);
        let take = || Ticket::take(&all, 3, &subscription, &wait_queue, false).unwrap();
        let [served, gives_up, _stays] = [take(), take(), take()];
        let mut woken = std::pin::pin!(wait_queue.arrived.notified());
        assert!(!woken.as_mut().enable());
        served.served();
        assert!(!woken.as_mut().enable());
        drop(gives_up);
        assert!(woken.as_mut().enable());
        assert_eq!(subscription.wait_queues.waiting(), 1);
    }

    #[test]
    fn a_message_wakes_one_who_waits_for_its_queue_and_one_who_waits_for_any() {
        let all = WaitQueues::default();
        let wait_queues = [(0, false), (0, true), (1, true), (-1, false)];
        let woken = |kind, queue_id| {
            let wait_queues =
                wait_queues.map(|(queue_id, order)| all.wait_queue(queue_id, order, MAIN));
            all.waiting.store(8, Ordering::SeqCst);
            wait_queues.iter().for_each(|wait_queue| wait_queue.waiting.store(2, Ordering::SeqCst));
            let mut waiters = wait_queues.each_ref().map(|wait_queue| {
                [wait_queue.arrived.notified(), wait_queue.arrived.notified()].map(|waiter| {
                    let mut waiter = Box::pin(waiter);
                    assert!(!waiter.as_mut().enable());
                    waiter
                })
            });
            all.wake(kind, queue_id);
            waiters.each_mut().map(|of_queue| {
                of_queue
                    .iter_mut()
                    .map(|waiter| usize::from(waiter.as_mut().enable()))
                    .sum::<usize>()
            })
        };
        assert_eq!(woken(Kind::Topic, 0), [1, 1, 0, 1]);
        assert_eq!(woken(Kind::Topic, 1), [0, 0, 1, 1]);
        assert_eq!(woken(Kind::Retry, 1), [1, 1, 1, 1]);
        all.wait_queue(1, true, MAIN).particular.store(1, Ordering::SeqCst);
        assert_eq!(woken(Kind::Topic, 1), [0, 0, 2, 1], "not everybody there can take it");
    }
}
