//! The key of tables that have an entry for each thread.

use parking_lot::Mutex;
use tokio::runtime::{Handle, Id};

/// Whether a running thread has the number at this index.
static TAKEN: Mutex<Vec<bool>> = Mutex::new(Vec::new());

thread_local! {
    static NUMBER: Number = Number::take();
}

/// Identifies a running thread. A runtime replaces its threads over time, so a table by `ThreadId` would grow without a
/// limit. With this key, a new thread inherits the entry of an ended thread of the same runtime.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct ThreadKey(Option<Id>, usize);

impl ThreadKey {
    pub fn current() -> Self {
        let number = NUMBER.try_with(|it| it.0).unwrap_or(usize::MAX);
        Self(Handle::try_current().ok().map(|it| it.id()), number)
    }
}

struct Number(usize);

impl Number {
    fn take() -> Self {
        let mut taken = TAKEN.lock();
        let free = taken.iter().position(|it| !it).unwrap_or_else(|| {
            taken.push(false);
            taken.len() - 1
        });
        taken[free] = true;
        Self(free)
    }
}

impl Drop for Number {
    fn drop(&mut self) {
        TAKEN.lock()[self.0] = false;
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use super::*;

    #[test]
    fn a_key_is_reused_only_after_its_thread_has_ended() {
        let own = ThreadKey::current();
        let of_new_thread = |_| std::thread::spawn(ThreadKey::current).join().unwrap();
        let keys: HashSet<_> = (0..200).map(of_new_thread).collect();
        // Other tests may start threads meanwhile.
        assert!(keys.len() < 100 && !keys.contains(&own), "{keys:?}");
    }
}
