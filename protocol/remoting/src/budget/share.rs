//! One share of the budget: its ledger under a lock, and the guards that return its memory.

use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::{Relaxed, SeqCst};

use futures_util::future::BoxFuture;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::oneshot;

use super::UNCOUNTED_BYTES_MAX;
use super::ledger::{Grant, Ledger, Ticket};
use crate::unread::Promise;

type Waiter = oneshot::Sender<Reservation>;

#[derive(Debug)]
pub(super) struct Share {
    bytes_max: usize,
    ledger: Mutex<Ledger<Waiter>>,
    /// A copy of the ledger's sum, for readers without the lock.
    reserved: AtomicUsize,
    charged: AtomicUsize,
    waiting: AtomicUsize,
    waits: AtomicUsize,
    stalled: AtomicUsize,
}

/// The metrics of a share.
pub(super) struct Figures {
    pub(super) limit: usize,
    pub(super) used: usize,
    pub(super) waiting: usize,
    pub(super) waits: usize,
    pub(super) stalled: usize,
}

impl Share {
    pub(super) fn new(bytes_max: usize) -> Self {
        Self {
            bytes_max,
            ledger: Mutex::new(Ledger::new(bytes_max)),
            reserved: AtomicUsize::new(0),
            charged: AtomicUsize::new(0),
            waiting: AtomicUsize::new(0),
            waits: AtomicUsize::new(0),
            stalled: AtomicUsize::new(0),
        }
    }

    pub(super) fn try_reserve(&'static self, bytes: usize) -> Option<Reservation> {
        let mut ledger = self.ledger.lock();
        let grant = ledger.try_take(bytes, self.charged.load(SeqCst))?;
        self.reserved.store(ledger.used(), Relaxed);
        Some(self.reservation(grant))
    }

    pub(super) fn wait(&'static self, bytes: usize) -> BoxFuture<'static, Reservation> {
        Box::pin(async move {
            let _waiting = self.begin_wait();
            let (waiter, granted) = oneshot::channel();
            let ticket = self.ledger.lock().enqueue(bytes, waiter);
            let _queued = Queued { share: self, ticket };

            // Memory may have been returned since the caller's attempt.
            self.grant(self.ledger.lock());
            granted.await.expect("only this future removes its request without a grant")
        })
    }

    /// Counts a waiting request until the guard is dropped.
    pub(super) fn begin_wait(&'static self) -> Waiting {
        self.waits.fetch_add(1, Relaxed);
        self.waiting.fetch_add(1, SeqCst);
        Waiting(self)
    }

    pub(super) fn has_waiters(&self) -> bool {
        self.waiting.load(SeqCst) > 0
    }

    pub(super) fn has_room(&self, bytes: usize) -> bool {
        !self.has_waiters() && self.used() + bytes <= self.bytes_max
    }

    pub(super) fn count_stalled(&self) {
        self.stalled.fetch_add(1, Relaxed);
    }

    pub(super) fn figures(&self) -> Figures {
        Figures {
            limit: self.bytes_max,
            used: self.used(),
            waiting: self.waiting.load(Relaxed),
            waits: self.waits.load(Relaxed),
            stalled: self.stalled.load(Relaxed),
        }
    }

    fn used(&self) -> usize {
        self.reserved.load(Relaxed) + self.charged.load(Relaxed)
    }

    /// Gives memory to the waiting requests for which there is room.
    fn grant(&'static self, mut ledger: MutexGuard<'_, Ledger<Waiter>>) {
        let charged = self.charged.load(SeqCst);
        let grants = Vec::from_iter(std::iter::from_fn(|| ledger.grant_next(charged)));
        self.reserved.store(ledger.used(), Relaxed);
        drop(ledger);

        for (grant, waiter) in grants {
            // If the request has just left, dropping its reservation takes the lock again.
            let _ = waiter.send(self.reservation(grant));
        }
    }

    fn resize(&'static self, grant: &mut Grant, bytes: usize) {
        let mut ledger = self.ledger.lock();
        ledger.resize(grant, bytes);
        self.grant(ledger);
    }

    fn reservation(&'static self, grant: Grant) -> Reservation {
        Reservation { granted: Some((self, grant)), promise: Promise::default() }
    }
}

pub(super) struct Waiting(&'static Share);

impl Drop for Waiting {
    fn drop(&mut self) {
        self.0.waiting.fetch_sub(1, SeqCst);
    }
}

/// Takes a cancelled request out of the ledger.
struct Queued {
    share: &'static Share,
    ticket: Ticket,
}

impl Drop for Queued {
    fn drop(&mut self) {
        let mut ledger = self.share.ledger.lock();
        ledger.cancel(self.ticket);
        self.share.grant(ledger);
    }
}

/// Memory of the budget, which returns when this is dropped. The default has none.
#[derive(Default)]
#[must_use]
pub struct Reservation {
    granted: Option<(&'static Share, Grant)>,
    promise: Promise,
}

impl Reservation {
    /// Corrects the reservation when the size of its work is known. It never waits.
    pub fn resize(&mut self, bytes: usize) {
        if let Some((share, grant)) = &mut self.granted {
            share.resize(grant, bytes.max(1));
        }
    }

    pub(super) fn with(mut self, promise: Promise) -> Self {
        self.promise = promise;
        self
    }

    pub(super) fn share(&self) -> Option<&'static Share> {
        self.granted.map(|(share, _)| share)
    }
}

impl std::fmt::Debug for Reservation {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} bytes", self.granted.map_or(0, |(_, grant)| grant.bytes))
    }
}

impl Drop for Reservation {
    #[inline]
    fn drop(&mut self) {
        if let Some((share, grant)) = &mut self.granted {
            share.resize(grant, 0);
        }
    }
}

/// Counts memory that is already allocated, such as many small requests. Its owner must stop
/// allocating while [`Self::must_pause`].
#[derive(Debug)]
pub struct Charge {
    share: &'static Share,
    bytes: usize,
}

impl Charge {
    pub(super) fn new(share: &'static Share) -> Self {
        Self { share, bytes: 0 }
    }

    /// Counts in steps, so that most small changes write to no shared memory.
    #[inline]
    pub fn set(&mut self, bytes: usize) {
        let bytes = bytes - bytes % UNCOUNTED_BYTES_MAX;
        let before = std::mem::replace(&mut self.bytes, bytes);
        if bytes > before {
            self.share.charged.fetch_add(bytes - before, SeqCst);
        } else if bytes < before {
            self.share.charged.fetch_sub(before - bytes, SeqCst);
            if self.share.has_waiters() {
                self.share.grant(self.share.ledger.lock());
            }
        }
    }

    #[inline]
    pub fn must_pause(&self) -> bool {
        self.bytes > 0 && !self.share.has_room(UNCOUNTED_BYTES_MAX)
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.set(0);
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    const MIB: usize = 1 << 20;

    fn share() -> &'static Share {
        Box::leak(Box::new(Share::new(MIB)))
    }

    #[test]
    fn a_request_that_leaves_before_or_after_its_grant_keeps_no_memory() {
        let share = share();
        let held = share.try_reserve(MIB).unwrap();
        let mut waiting = [(); 3].map(|()| share.wait(MIB));
        assert!(waiting.iter_mut().all(|request| request.now_or_never().is_none()));
        let [granted, last, cancelled] = waiting;

        drop(cancelled);
        drop(held);
        drop(granted);
        drop(last.now_or_never().unwrap());
        let figures = share.figures();
        assert_eq!((figures.used, figures.waiting, figures.waits), (0, 0, 3));
    }

    #[test]
    fn the_end_of_a_charge_wakes_a_waiting_request() {
        let share = share();
        let mut charge = Charge::new(share);
        charge.set(MIB);
        assert!(charge.must_pause());
        let mut waiting = share.wait(MIB);
        assert!((&mut waiting).now_or_never().is_none());

        charge.set(UNCOUNTED_BYTES_MAX - 1);
        assert!(!charge.must_pause(), "a client with little in flight is served");
        assert!(waiting.now_or_never().is_some());
    }
}
