//! Closing a store: its threads end, and everything is made durable.

use std::io;
use std::thread::JoinHandle;
use std::time::Duration;

use crate::shared::Store;

/// The one thread that waits for a network.
pub(crate) const TIER_THREAD: &str = "store-tier";

impl Store {
    /// Ends the store: everything is made durable and the next start has nothing to repair.
    pub fn close(&self) -> io::Result<()> {
        self.end()?;
        self.core.abort.remove()
    }

    /// As `close`, and a stock broker still finds the mark of a running one.
    pub(crate) fn end(&self) -> io::Result<()> {
        {
            let mut log = self.core.log.lock();
            if log.closed {
                return Ok(());
            }
            log.closed = true;
        }
        self.stop_threads();
        let flushed = self.core.flush_once();
        self.core.durable.close();
        self.core.watchers.wake();
        if !flushed {
            return Err(io::Error::other("the log could not be made durable"));
        }
        self.core.checkpoint()
    }

    fn stop_threads(&self) {
        self.core.durable.stop();
        self.core.allocator.stop();
        self.core.sleep.stop();
        if let Some(tier) = &self.core.tier {
            tier.sleep.stop();
        }
        for thread in self.threads.lock().drain(..) {
            if thread.thread().name() == Some(TIER_THREAD) && !ends_soon(&thread) {
                continue;
            }
            // A thread that panicked has said so itself.
            let _ = thread.join();
        }
    }
}

/// An object store may take minutes to answer, and nothing depends on that any more.
fn ends_soon(thread: &JoinHandle<()>) -> bool {
    const MOMENT: Duration = Duration::from_millis(10);
    const MOMENTS: u32 = 300;
    (0..MOMENTS).any(|_| {
        std::thread::sleep(MOMENT);
        thread.is_finished()
    })
}

impl Drop for Store {
    fn drop(&mut self) {
        self.core.log.lock().closed = true;
        self.stop_threads();
        self.core.durable.close();
        self.core.watchers.wake();
    }
}
