//! Keeps recently opened batches, so that a reader of a few messages at a time decompresses each batch once.
//!
//! An entry never becomes wrong: only intact records are opened, and the log is truncated only while the store opens.

use std::collections::{HashMap, VecDeque};
use std::fmt;
use std::sync::Arc;

use parking_lot::RwLock;
use protocol::whole_batch::{Opened, OpenedMessage};

use crate::queue::QueueRef;

/// The queue of a batch and its log position.
pub(super) type Key = (QueueRef, u64);

/// Opened batches within a limit of bytes. The oldest entry is evicted first.
pub(crate) struct OpenedBatches {
    bytes_max: usize,
    entries: RwLock<Entries>,
}

#[derive(Default)]
struct Entries {
    batches: HashMap<Key, Arc<Opened>>,
    order: VecDeque<Key>,
    bytes: usize,
}

impl OpenedBatches {
    pub(crate) fn new(bytes_max: usize) -> Self {
        Self { bytes_max, entries: RwLock::default() }
    }

    pub(super) fn get(&self, key: Key) -> Option<Arc<Opened>> {
        self.entries.read().batches.get(&key).cloned()
    }

    /// Adds a batch. One that exceeds the limit alone stays until the next is added, because its reader would otherwise
    /// open it again for each message.
    pub(super) fn put(&self, key: Key, batch: &Arc<Opened>) {
        let mut entries = self.entries.write();
        if entries.batches.contains_key(&key) {
            return;
        }

        let mut evicted = Vec::new();
        entries.bytes += bytes_of(batch);
        while entries.bytes > self.bytes_max
            && let Some(oldest) = entries.order.pop_front()
        {
            let oldest = entries.batches.remove(&oldest);
            entries.bytes -= oldest.as_deref().map_or(0, bytes_of);
            evicted.push(oldest);
        }
        entries.batches.insert(key, batch.clone());
        entries.order.push_back(key);

        // Readers do not wait while the memory is freed.
        drop(entries);
        drop(evicted);
    }
}

impl fmt::Debug for OpenedBatches {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "OpenedBatches({} bytes)", self.entries.read().bytes)
    }
}

fn bytes_of(batch: &Opened) -> usize {
    batch.bytes.len() + batch.messages.len() * size_of::<OpenedMessage>()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oldest_batches_make_room_and_the_newest_always_stays() {
        let cache = OpenedBatches::new(100);
        let put = |position, bytes| {
            let batch = Opened { bytes: vec![0; bytes].into(), messages: Vec::new() };
            cache.put((QueueRef(0), position), &Arc::new(batch));
            Vec::from_iter((1..=5).filter(|it| cache.get((QueueRef(0), *it)).is_some()))
        };

        assert_eq!(put(1, 50), [1]);
        assert_eq!(put(2, 50), [1, 2]);
        assert_eq!(put(2, 50), [1, 2]);
        assert_eq!(put(3, 10), [2, 3]);
        assert_eq!(put(4, 500), [4]);
        assert_eq!(put(5, 10), [5]);
    }
}
