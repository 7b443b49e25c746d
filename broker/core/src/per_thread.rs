//! Values of which each thread that serves a broker has its own.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;
use remoting::thread_key::ThreadKey;

/// Unlike a thread-local variable, they belong to one broker and end with it.
#[derive(Debug, Default)]
pub struct PerThread<T>(Mutex<HashMap<ThreadKey, Arc<T>>>);

impl<T: Default> PerThread<T> {
    /// The one of this thread.
    pub fn here(&self) -> Arc<T> {
        self.0.lock().entry(ThreadKey::current()).or_default().clone()
    }

    pub fn all(&self) -> Vec<Arc<T>> {
        self.0.lock().values().cloned().collect()
    }
}
