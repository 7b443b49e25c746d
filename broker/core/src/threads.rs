//! The work that background threads do for the responses of one connection.

use std::sync::Arc;

use broker_state::error::defect;
use protocol::reply::Refusal;
use remoting::budget::{self, Purpose, UNCOUNTED_BYTES_MAX};
use remoting::unread::Unread;
use tokio::sync::{Semaphore, SemaphorePermit};

/// Limit (Connections): Responses for one connection that background threads prepare concurrently.
///
/// A thread holds the data that it has read until the response is written, and all connections
/// share the threads.
const THREADS_PER_CONNECTION_MAX: usize = 32;
/// The reservation for a read, which can find a message of the largest usual size.
pub(crate) const READ_BYTES: usize = 4 << 20;

/// One connection's share of the threads that may block.
#[derive(Debug)]
pub struct Threads {
    /// One permit for each response that is being prepared, or that the connection has not taken yet.
    permits: Arc<Semaphore>,
    unread: Unread,
}

impl Threads {
    pub fn new(unread: Unread) -> Arc<Self> {
        Arc::new(Self { permits: Arc::new(Semaphore::new(THREADS_PER_CONNECTION_MAX)), unread })
    }

    /// Waits for a permit, for work that `run` cannot do.
    pub async fn permit(&self) -> SemaphorePermit<'_> {
        self.permits.acquire().await.expect("it is never closed")
    }

    /// Whether a response of this size may be written at once. If not, it has to wait in `run`.
    #[inline]
    pub(crate) fn fits(&self, bytes: usize) -> bool {
        bytes <= UNCOUNTED_BYTES_MAX || self.unread.fits(bytes)
    }

    /// Runs `work` on a thread, when the memory budget has the `reserved` bytes. Its result, whose size `bytes` returns,
    /// counts as unread until the connection takes it. A connection takes nothing while its write is blocked.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        reserved: usize,
        work: impl FnOnce() -> Result<T, Refusal> + Send + 'static,
        bytes: fn(&T) -> usize,
    ) -> Result<T, Refusal> {
        let permit = self.permits.clone().acquire_owned().await.expect("it is never closed");
        let unread = self.unread.clone();

        // The thread owns the permit, because it continues if the caller leaves.
        let is_for_client = unread.is_counted();
        let working =
            budget::run_blocking(Purpose::BrokerReads, reserved, is_for_client, move || {
                let result = work();
                let held = unread.hold(result.as_ref().map_or(0, bytes));
                (result, held, permit)
            });
        let (result, _held, _permit) = working.await.map_err(|_| defect())?;
        result
    }
}
