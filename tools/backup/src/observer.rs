//! Reports progress and warnings to the caller.

use std::sync::atomic::{AtomicU64, Ordering};

/// Receives the progress of an operation, from any thread.
pub trait Observer: Sync {
    /// A new step begins, such as "copying the log".
    fn step(&self, label: &str);

    /// The current step has handled `done` of `total` bytes.
    fn bytes(&self, done: u64, total: u64);

    fn warn(&self, warning: &str);
}

/// Sums the bytes that several threads handle in one step.
pub(crate) struct Meter<'a> {
    pub(crate) observer: &'a dyn Observer,
    done: AtomicU64,
    total: AtomicU64,
}

impl<'a> Meter<'a> {
    pub(crate) fn start(observer: &'a dyn Observer, label: &str) -> Self {
        observer.step(label);
        Self { observer, done: AtomicU64::new(0), total: AtomicU64::new(0) }
    }

    pub(crate) fn expect(&self, bytes: u64) {
        self.total.fetch_add(bytes, Ordering::Relaxed);
    }

    pub(crate) fn add(&self, bytes: u64) {
        let done = self.done.fetch_add(bytes, Ordering::Relaxed) + bytes;
        self.observer.bytes(done, self.total.load(Ordering::Relaxed).max(done));
    }
}
