//! The wakers of tasks that wait for the log to grow.

use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Waker;

use parking_lot::Mutex;

#[derive(Debug, Default)]
pub(crate) struct AppendWakers {
    any: AtomicBool,
    wakers: Mutex<Vec<Waker>>,
}

impl AppendWakers {
    /// Wakes all waiting tasks. Called after an append, outside the log lock. Costs one atomic load
    /// if no task waits.
    pub(crate) fn wake(&self) {
        if self.any.load(Ordering::SeqCst) {
            let wakers = {
                let mut wakers = self.wakers.lock();
                self.any.store(false, Ordering::SeqCst);
                std::mem::take(&mut *wakers)
            };
            for waker in wakers {
                waker.wake();
            }
        }
    }

    pub(crate) fn add(&self, waker: &Waker) {
        let mut wakers = self.wakers.lock();
        if !wakers.iter().any(|known| known.will_wake(waker)) {
            wakers.push(waker.clone());
        }
        self.any.store(true, Ordering::SeqCst);
    }
}
