//! The limits on a push consumer's cache of unconsumed messages: each queue gets a share.

use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::instruments::CachedMessage;

/// A number of messages and their size: either a limit or the current use.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Amount {
    pub(crate) messages: usize,
    pub(crate) bytes: usize,
}

impl Amount {
    /// The share of each of `queues` queues. It is never zero.
    pub(crate) fn share(self, queues: usize) -> Self {
        let queues = queues.max(1);
        Self { messages: (self.messages / queues).max(1), bytes: (self.bytes / queues).max(1) }
    }

    /// The number of messages to request when the cache holds `held`. Sizes are not known in
    /// advance, so the cache can exceed its byte limit by one receive.
    pub(crate) fn room(self, held: Self) -> usize {
        if held.bytes < self.bytes { self.messages.saturating_sub(held.messages) } else { 0 }
    }
}

/// The cached messages of one queue.
#[derive(Debug, Default)]
pub(crate) struct Cache {
    held: Mutex<Amount>,
    pub(crate) freed: Notify,
}

/// A message's place in the cache. Dropping it frees the place.
#[derive(Debug)]
pub(crate) struct CachePermit {
    cache: Arc<Cache>,
    bytes: usize,
    pub(crate) metrics: Option<CachedMessage>,
}

impl Cache {
    pub(crate) fn held(&self) -> Amount {
        *self.held.lock()
    }

    pub(crate) fn take(self: &Arc<Self>, bytes: usize) -> CachePermit {
        let mut held = self.held.lock();
        held.messages += 1;
        held.bytes += bytes;
        CachePermit { cache: self.clone(), bytes, metrics: None }
    }
}

impl Drop for CachePermit {
    fn drop(&mut self) {
        let mut held = self.cache.held.lock();
        held.messages -= 1;
        held.bytes -= self.bytes;
        drop(held);
        self.cache.freed.notify_one();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn amount(messages: usize, bytes: usize) -> Amount {
        Amount { messages, bytes }
    }

    #[test]
    fn queues_share_the_limits_and_each_has_some() {
        assert_eq!(amount(1024, 4096).share(4), amount(256, 1024));
        assert_eq!(amount(2, 2).share(4), amount(1, 1));
        assert_eq!(amount(2, 2).share(0), amount(2, 2));
    }

    #[test]
    fn a_queue_asks_for_no_more_than_it_may_hold() {
        let limit = amount(10, 100);
        for (held, room) in [
            (amount(0, 0), 10),
            (amount(9, 99), 1),
            (amount(10, 0), 0),
            (amount(12, 0), 0),
            (amount(0, 100), 0),
        ] {
            assert_eq!(limit.room(held), room, "{held:?}");
        }
    }

    #[test]
    fn a_place_is_free_again_when_its_message_is_done() {
        let cache = Arc::new(Cache::default());
        let one = cache.take(5);
        let other = cache.take(7);
        assert_eq!(cache.held(), amount(2, 12));
        drop(one);
        assert_eq!(cache.held(), amount(1, 7));
        drop(other);
        assert_eq!(cache.held(), amount(0, 0));
    }
}
