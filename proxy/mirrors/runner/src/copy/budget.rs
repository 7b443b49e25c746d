//! The limit of memory that the queues of a mirror share.
//!
//! A pull leases the memory for its response before it is sent, and the lease ends with the commit. The limit therefore
//! also bounds the data on the link. It grows while messages arrive quickly, and shrinks when they queue up, so that a slow
//! link does not make requests time out.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::bandwidth::Share;
use crate::context::Context;

const LIMIT_MIN: usize = 1 << 20;
const LIMIT_FIRST: usize = 16 << 20;
const LIMIT_MAX: usize = 64 << 20;
/// Responses may exceed their leases up to this total. A response beyond it is dropped and requested again.
const USED_MAX: usize = 128 << 20;
/// The room above the limit for the responses to long polls, which have no lease while they wait.
const POLLS_BYTES: usize = 16 << 20;
const PULL_BYTES_MAX: usize = 512 << 10;
/// The limit grows if a message takes less than this from its pull to its commit, and shrinks above `SLOW`.
const QUICK: Duration = Duration::from_secs(1);
const SLOW: Duration = Duration::from_millis(2500);

#[derive(Debug)]
pub(super) struct Budget {
    context: Arc<Context>,
    state: Mutex<State>,
    /// Serves the waiting queues in their order.
    turn: tokio::sync::Mutex<()>,
    freed: Notify,
}

#[derive(Debug)]
struct State {
    used: usize,
    limit: usize,
}

/// Memory that returns to the budget when this value is dropped.
#[derive(Debug)]
pub(super) struct Lease<'b> {
    budget: &'b Budget,
    bytes: usize,
}

impl Budget {
    pub(super) fn new(context: Arc<Context>) -> Self {
        let state = Mutex::new(State { used: 0, limit: LIMIT_FIRST });
        Self { context, state, turn: tokio::sync::Mutex::default(), freed: Notify::new() }
    }

    pub(super) fn bandwidth(&self) -> &Share {
        &self.context.bandwidth
    }

    /// This proxy's share of the bandwidth, in bytes a second.
    pub(super) fn rate(&self) -> Option<usize> {
        self.context.bandwidth.rate()
    }

    /// The size of the largest response to ask for.
    pub(super) fn pull_bytes_max(&self) -> usize {
        self.rate().map_or(PULL_BYTES_MAX, |rate| (rate / 8).clamp(1024, PULL_BYTES_MAX))
    }

    /// Waits until the budget is not exhausted, and leases `bytes`.
    pub(super) async fn lease(&self, bytes: usize) -> Lease<'_> {
        let _turn = self.turn.lock().await;
        loop {
            {
                let mut state = self.state.lock();
                // More than a second of bandwidth would only wait, and delay the other queues.
                if state.used < state.limit.min(self.rate().unwrap_or(usize::MAX)) {
                    state.used += bytes;
                    return Lease { budget: self, bytes };
                }
            }
            self.freed.notified().await;
        }
    }

    /// Leases memory without waiting, for a pull that later responses depend on.
    pub(super) fn overdraw(&self, bytes: usize) -> Option<Lease<'_>> {
        let mut lease = Lease { budget: self, bytes: 0 };
        lease.resize(bytes).then_some(lease)
    }

    /// Leases the memory of a response to a long poll, unless the budget is exhausted.
    pub(super) fn admit(&self, bytes: usize) -> Option<Lease<'_>> {
        let mut state = self.state.lock();
        if state.used + bytes > state.limit + POLLS_BYTES {
            return None;
        }
        state.used += bytes;
        Some(Lease { budget: self, bytes })
    }

    /// Adapts the limit to the time that `bytes` took from their pull to their commit.
    pub(super) fn committed(&self, bytes: usize, took: Duration) {
        let mut state = self.state.lock();
        if took > SLOW {
            state.limit = state.limit.saturating_sub(bytes).max(LIMIT_MIN);
        } else if took < QUICK && state.used >= state.limit / 2 {
            state.limit = (state.limit + 2 * bytes).min(LIMIT_MAX);
        }
    }

    pub(super) fn timed_out(&self) {
        let mut state = self.state.lock();
        state.limit = (state.limit / 2).max(LIMIT_MIN);
    }
}

impl Lease<'_> {
    /// Returns false, and changes nothing, if the total would exceed its limit.
    pub(super) fn resize(&mut self, bytes: usize) -> bool {
        let mut state = self.budget.state.lock();
        let others = state.used - self.bytes;
        if bytes > self.bytes && others > 0 && others + bytes > USED_MAX {
            return false;
        }
        state.used = others + bytes;
        drop(state);
        if bytes < self.bytes {
            self.budget.freed.notify_one();
        }
        self.bytes = bytes;
        true
    }
}

impl Drop for Lease<'_> {
    fn drop(&mut self) {
        self.resize(0);
    }
}
