//! Shows other threads which call a thread is running.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

thread_local! {
    static PROBE: Probe = Probe { edges: Arc::default() };
}

/// A view of one thread for a watchdog. A few operations of QuickJS cannot be interrupted, so a call can
/// exceed its time limit.
#[derive(Debug, Clone)]
pub struct Probe {
    /// Counts the starts and ends of calls, so it is odd during a call.
    edges: Arc<AtomicU64>,
}

impl Probe {
    /// Returns the probe of the calling thread.
    pub fn of_this_thread() -> Self {
        PROBE.with(Self::clone)
    }

    /// The number of the call that is running now. A call is stuck if its number stays for many seconds.
    pub fn running_call(&self) -> Option<u64> {
        let edges = self.edges.load(Ordering::Relaxed);
        (edges % 2 == 1).then_some(edges / 2)
    }

    fn count_edge(&self) {
        // Only the owning thread writes.
        self.edges.store(self.edges.load(Ordering::Relaxed) + 1, Ordering::Relaxed);
    }
}

/// Marks this thread as running a call until it is dropped.
pub(crate) struct RunningCall(());

impl RunningCall {
    pub(crate) fn start() -> Self {
        PROBE.with(Probe::count_edge);
        Self(())
    }
}

impl Drop for RunningCall {
    fn drop(&mut self) {
        PROBE.with(Probe::count_edge);
    }
}
