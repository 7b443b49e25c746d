//! Keeps long work on old messages from holding a core that a request for new ones waits for.
//!
//! A lower priority does not do that: the kernel lets a worker that has had its share wait for its next tick.

/// Bytes that are copied, checked or decoded in a few dozen microseconds.
pub(crate) const STEP_BYTES: usize = 64 << 10;

/// Bytes that were worked on since the thread last gave way.
#[derive(Debug, Default)]
pub(crate) struct Pace(usize);

impl Pace {
    /// Called before work on so many bytes.
    pub(crate) fn before(&mut self, bytes: usize) {
        if self.0 >= STEP_BYTES {
            std::thread::yield_now();
            self.0 = 0;
        }
        self.0 += bytes;
    }
}
