//! The appended and durable positions of the log, and their waiters, ordered by position.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, Waker};

use parking_lot::{Condvar, Mutex};

use crate::config::Flush;
use crate::error::FlushError;
use crate::stats::histogram::Histogram;

#[derive(Debug)]
pub(crate) struct Durable {
    flush: Flush,
    appended: AtomicU64,
    /// The number of appended batches, counting each batch of a group commit. Maintained only with
    /// `Flush::Sync`.
    pub(crate) appends: AtomicU64,
    position: AtomicU64,
    failed: OnceLock<Arc<std::io::Error>>,
    /// The last flush failed for lack of space and will be retried. Network file systems and thin
    /// volumes report a full disk only at the flush.
    pub(crate) lacks_room: AtomicBool,
    /// The event that the flusher thread waits for, or is about to wait for: `AWAKE`,
    /// `UNTIL_INTERVAL` or `UNTIL_BYTES`.
    sleep: AtomicU8,
    work: Mutex<Work>,
    changed: Condvar,
    waiters: Mutex<Waiters>,
    /// The log before this position has been evicted from the page cache.
    pub(crate) evicted_to: AtomicU64,
    /// The lock that a thread holds while it flushes the log.
    pub(crate) flushing: Mutex<()>,
    /// A moving average of the flush time, in which the latest flush has a weight of 1/8.
    recent_flush_ns: AtomicU64,
    pub(crate) flush_ns: Histogram,
}

/// A disk counts as fast if its recent flushes took less than this. Handing such a flush to another
/// thread would take about as long as the flush itself.
const QUICK_FLUSH_NS: u64 = 400_000;

/// State of the flusher thread: it is running.
const AWAKE: u8 = 0;
/// State of the flusher thread: it waits for the end of the flush interval.
const UNTIL_INTERVAL: u8 = 1;
/// State of the flusher thread: it waits for the next append.
const UNTIL_BYTES: u8 = 2;

#[derive(Debug, Default)]
struct Work {
    wanted: bool,
    stopped: bool,
}

#[derive(Debug, Default)]
struct Waiters {
    /// The key is the awaited position and the id of the waiter.
    by_position: BTreeMap<(u64, u64), Waker>,
    next_id: u64,
    closed: bool,
}

impl Durable {
    pub(crate) fn new(flush: Flush, position: u64) -> Durable {
        Durable {
            flush,
            appended: AtomicU64::new(position),
            appends: AtomicU64::new(0),
            position: AtomicU64::new(position),
            failed: OnceLock::new(),
            lacks_room: AtomicBool::new(false),
            sleep: AtomicU8::new(AWAKE),
            work: Mutex::default(),
            changed: Condvar::new(),
            waiters: Mutex::default(),
            evicted_to: AtomicU64::new(position),
            flushing: Mutex::default(),
            // The disk counts as slow until measurements show otherwise.
            recent_flush_ns: AtomicU64::new(4 * QUICK_FLUSH_NS),
            flush_ns: Histogram::default(),
        }
    }

    /// The end of the log. All bytes before this position can be read.
    pub(crate) fn appended(&self) -> u64 {
        self.appended.load(Ordering::Acquire)
    }

    /// Like `appended`, but sequentially consistent with [`crate::log::wakers::AppendWakers`], so
    /// no wakeup is lost.
    pub(crate) fn appended_now(&self) -> u64 {
        self.appended.load(Ordering::SeqCst)
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.waiters.lock().closed
    }

    /// Sets the start position of an empty log.
    pub(crate) fn begin_at(&self, position: u64) {
        self.position.store(position, Ordering::SeqCst);
        self.evicted_to.store(position, Ordering::Relaxed);
        self.set_appended(position);
    }

    /// All bytes before this position are durable.
    pub(crate) fn position(&self) -> u64 {
        self.position.load(Ordering::Acquire)
    }

    pub(crate) fn is_sync(&self) -> bool {
        self.flush == Flush::Sync
    }

    pub(crate) fn set_appended(&self, position: u64) {
        self.appended.store(position, Ordering::SeqCst);
    }

    /// Wakes the flusher if needed. Called after an append, outside the log lock.
    pub(crate) fn notify_appended(&self, end: u64) {
        self.count_appends(1);
        let due = match self.flush {
            Flush::Sync => true,
            Flush::Async { bytes, .. } => end.saturating_sub(self.position()) >= bytes,
        };

        match self.sleep.load(Ordering::SeqCst) {
            UNTIL_BYTES | UNTIL_INTERVAL if due => self.want(),
            UNTIL_BYTES => {
                // Notify under the lock, so that a flusher that is about to sleep does not miss the
                // signal.
                let _work = self.work.lock();
                self.changed.notify_one();
            }
            _ => {}
        }
    }

    pub(crate) fn count_appends(&self, count: u64) {
        if self.is_sync() {
            self.appends.fetch_add(count, Ordering::Relaxed);
        }
    }

    pub(crate) fn want(&self) {
        self.work.lock().wanted = true;
        self.changed.notify_one();
    }

    pub(crate) fn error(&self) -> Option<FlushError> {
        self.failed.get().map(|error| FlushError::Disk(error.clone()))
    }

    pub(crate) fn is_quick(&self) -> bool {
        self.recent_flush_ns.load(Ordering::Relaxed) < QUICK_FLUSH_NS
    }

    /// `Ok` if the log is durable up to `position`, an error if the disk has failed, `None` if the
    /// flush is pending.
    pub(crate) fn outcome(&self, position: u64) -> Option<Result<(), FlushError>> {
        if self.position() >= position {
            return Some(Ok(()));
        }
        self.error().map(Err)
    }

    /// Returns the outcome if it is known. Otherwise registers the task as a waiter under `id`.
    pub(crate) fn poll(
        &self,
        position: u64,
        id: &mut Option<u64>,
        context: &Context<'_>,
    ) -> Poll<Result<(), FlushError>> {
        if let Some(outcome) = self.outcome(position) {
            return Poll::Ready(outcome);
        }

        let mut waiters = self.waiters.lock();
        // Check again under the lock. A flush that completes after this check finds the registered
        // waiter.
        if let Some(outcome) = self.outcome(position) {
            return Poll::Ready(outcome);
        }
        if waiters.closed {
            return Poll::Ready(Err(FlushError::Closed(position)));
        }

        let id = *id.get_or_insert_with(|| {
            waiters.next_id += 1;
            waiters.next_id
        });
        waiters.by_position.insert((position, id), context.waker().clone());
        drop(waiters);

        // Request a flush: the current one may end before `position`, and `Flush::Async` would then
        // wait a whole interval.
        if !self.is_sync() || self.sleep.load(Ordering::SeqCst) != AWAKE {
            self.want();
        }
        Poll::Pending
    }

    pub(crate) fn forget_waiter(&self, position: u64, id: u64) {
        self.waiters.lock().by_position.remove(&(position, id));
    }

    /// Stops the flusher thread after a final flush.
    pub(crate) fn stop(&self) {
        self.work.lock().stopped = true;
        self.changed.notify_one();
    }

    /// Wakes all remaining waiters with an error, because the store is closed.
    pub(crate) fn close(&self) {
        let waiting = {
            let mut waiters = self.waiters.lock();
            waiters.closed = true;
            std::mem::take(&mut waiters.by_position)
        };
        wake_all(waiting);
    }

    /// Records the duration of a flush.
    pub(crate) fn took(&self, ns: u64) {
        self.flush_ns.record(ns);
        // This update cannot race with another one, because the caller holds the `flushing` lock.
        let recent = self.recent_flush_ns.load(Ordering::Relaxed);
        self.recent_flush_ns.store(recent - recent / 8 + ns / 8, Ordering::Relaxed);
    }

    /// Marks the log as durable up to `position`, and wakes the waiters that this satisfies.
    pub(crate) fn advance_to(&self, position: u64) {
        self.position.fetch_max(position, Ordering::AcqRel);
        let done = {
            let mut waiters = self.waiters.lock();
            let later = waiters.by_position.split_off(&(position + 1, 0));
            std::mem::replace(&mut waiters.by_position, later)
        };
        wake_all(done);
    }

    pub(crate) fn fail(&self, error: std::io::Error) {
        let _ = self.failed.set(Arc::new(error));
        let waiting = std::mem::take(&mut self.waiters.lock().by_position);
        wake_all(waiting);
    }

    /// Sleeps until a flush is due. Returns false when the store closes.
    pub(crate) fn wait_for_work(&self) -> bool {
        let mut work = self.work.lock();
        loop {
            self.sleep.store(UNTIL_BYTES, Ordering::SeqCst);
            let behind = self.appended.load(Ordering::SeqCst) > self.position();
            let sync = self.flush == Flush::Sync;
            if work.stopped || work.wanted || (sync && behind) {
                break;
            }

            match self.flush {
                Flush::Sync => self.changed.wait(&mut work),
                Flush::Async { .. } if !behind => self.changed.wait(&mut work),
                Flush::Async { interval, .. } => {
                    self.sleep.store(UNTIL_INTERVAL, Ordering::SeqCst);
                    if self.changed.wait_for(&mut work, interval).timed_out() {
                        break;
                    }
                }
            }
        }

        work.wanted = false;
        self.sleep.store(AWAKE, Ordering::SeqCst);
        !work.stopped
    }
}

fn wake_all(waiters: BTreeMap<(u64, u64), Waker>) {
    for waker in waiters.into_values() {
        waker.wake();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn those_who_wait_are_woken_in_order_and_forgotten_when_they_leave() {
        let durable = Durable::new(Flush::ASYNC, 100);
        let mut waiters = durable.waiters.lock();
        for (position, id) in [(150, 1), (120, 2), (200, 3)] {
            waiters.by_position.insert((position, id), Waker::noop().clone());
        }
        drop(waiters);
        durable.advance_to(150);
        let left: Vec<_> = durable.waiters.lock().by_position.keys().copied().collect();
        assert_eq!((left, durable.position()), (vec![(200, 3)], 150));
        durable.advance_to(140);
        assert_eq!(durable.position(), 150, "what is durable stays durable");
    }

    #[test]
    fn a_waiter_that_arrives_during_a_flush_asks_for_the_next_one() {
        let durable = Durable::new(Flush::ASYNC, 100);
        durable.set_appended(200);
        assert_eq!(durable.sleep.load(Ordering::SeqCst), AWAKE);
        assert!(durable.poll(200, &mut None, &Context::from_waker(Waker::noop())).is_pending());
        assert!(durable.work.lock().wanted);
    }
}
