//! Work that waits for the disk or computes for long, in a task of a process's main runtime.

use tokio::runtime::{Handle, RuntimeFlavor};

/// Runs `work` after the other tasks of this thread have moved to another thread. Unlike work in the blocking pool, it
/// can borrow, and it never continues after its task was cancelled.
///
/// A [worker](crate::workers) cannot move its tasks, so requests that a worker serves must use the blocking pool.
pub fn in_place<T>(work: impl FnOnce() -> T) -> T {
    match Handle::try_current().map(|runtime| runtime.runtime_flavor()) {
        Ok(RuntimeFlavor::MultiThread) => tokio::task::block_in_place(work),
        _ => work(),
    }
}
