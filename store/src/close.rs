//! Closes a store: stops its threads and makes all data durable.

use std::io;
use std::thread::JoinHandle;
use std::time::Duration;

use crate::shared::Store;

/// The name of the upload thread, the only store thread that waits for the network.
pub(crate) const TIER_THREAD: &str = "store-tier";

impl Store {
    /// Closes the store. All data is made durable, so the next start has nothing to repair.
    pub fn close(&self) -> io::Result<()> {
        self.end()?;
        self.core.abort.remove()
    }

    /// Like `close`, but keeps the `abort` file, which makes a RocketMQ broker run crash recovery on this store.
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
        self.core.append_wakers.wake();
        if !flushed {
            return Err(io::Error::other("cannot flush the log before closing the store"));
        }
        self.core.checkpoint()
    }

    fn stop_threads(&self) {
        self.core.durable.stop();
        self.core.allocator.stop();
        self.core.sleep.stop();
        self.core.kept.tier.sleep.stop();
        if let Some(tier) = &self.core.tier {
            tier.sleep.stop();
        }
        for thread in self.threads.lock().drain(..) {
            if thread.thread().name() == Some(TIER_THREAD) && !ends_soon(&thread) {
                continue;
            }
            // The panic hook has already logged a panic of the thread.
            let _ = thread.join();
        }
    }
}

/// Waits up to 3 s for the upload thread to end. Closing does not wait longer, as an object store may hang for minutes.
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
        self.core.append_wakers.wake();
    }
}
