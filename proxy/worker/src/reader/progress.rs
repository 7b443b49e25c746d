//! Tracks the unacknowledged records of one reader.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use remoting::process::Shutdown;
use tokio::sync::Notify;

use crate::topics::Queue;

/// Limit (Delivery): Unfinished events of one queue in memory. The proxy then pauses reading the
/// queue.
const HELD_MAX: usize = 4096;
/// Limit (Delivery): Size of the unfinished events of one queue in memory. The proxy then pauses
/// reading the queue.
const HELD_BYTES_MAX: usize = 256 * 1024 * 1024;
/// Limit (Delivery): Events that are read ahead of the oldest unfinished event of a queue. The
/// proxy then pauses reading the queue.
///
/// This limits the duplicates after a crash.
const SPAN_MAX: i64 = 1_000_000;

/// The state that a reader shares with the tasks that process its records.
#[derive(Debug)]
pub struct Progress {
    pub queue: Queue,
    /// Stops the reader. Start no new work after it is cancelled: the queue's next owner reads
    /// unacknowledged records again.
    pub stop: Shutdown,
    window: Mutex<Window>,
    /// Wakes the reader when all records are acknowledged, or when a paused reader may pull again.
    changed: Notify,
}

/// The state of a reader's unacknowledged records at one moment.
pub(super) struct Status {
    /// Whether the reader may pull.
    pub(super) has_room: bool,
    /// The offset that the reader may commit.
    pub(super) commit_offset: i64,
    /// The number of unacknowledged records.
    pub(super) pending: usize,
}

impl Progress {
    pub(super) fn new(queue: Queue, stop: Shutdown, offset: i64) -> Self {
        Self { queue, stop, window: Mutex::new(Window::new(offset)), changed: Notify::new() }
    }

    /// Keeps the record at `offset` from being committed until [`ack`](Self::ack) was called `acks`
    /// times. `bytes` is the memory that the caller uses for the record. Call this before passing
    /// the record to another task.
    pub fn hold(&self, offset: i64, acks: usize, bytes: usize) {
        self.window.lock().hold(offset, acks, bytes);
    }

    /// Acknowledges a record once. A record may need several acknowledgements, as set by `hold`.
    pub fn ack(&self, offset: i64) {
        self.update(|window| window.ack(offset));
    }

    /// Declares that one processing task has dropped the record from memory and will fetch it
    /// again. The record still blocks the commit, but this task's copy no longer counts against the
    /// reader's limits.
    pub fn defer(&self, offset: i64) {
        self.update(|window| window.defer(offset));
    }

    /// Reverses [`defer`](Self::defer), so that the record can be acknowledged.
    pub fn resume(&self, offset: i64, bytes: usize) {
        self.update(|window| window.resume(offset, bytes));
    }

    /// The offset of the next record that the reader will fetch.
    pub fn next_offset(&self) -> i64 {
        self.window.lock().next
    }

    pub(super) fn status(&self) -> Status {
        let window = self.window.lock();
        Status {
            has_room: window.has_room(),
            commit_offset: window.commit_offset(),
            pending: window.pending(),
        }
    }

    pub(super) fn advance(&self, offset: i64) {
        self.window.lock().advance(offset);
    }

    /// Sets the read offset and returns the previous one. Unacknowledged records stay tracked after
    /// a rewind. Otherwise a late acknowledgement of a lost record would count for the new record
    /// at the same offset.
    pub(super) fn seek(&self, offset: i64) -> i64 {
        std::mem::replace(&mut self.window.lock().next, offset)
    }

    pub(super) async fn changed(&self) {
        self.changed.notified().await;
    }

    /// Resolves when all records are acknowledged.
    pub(super) async fn drained(&self) {
        while self.window.lock().pending() > 0 {
            self.changed().await;
        }
    }

    fn update(&self, update: impl FnOnce(&mut Window)) {
        let mut window = self.window.lock();
        let was_full = !window.has_room();
        update(&mut window);
        if window.pending() == 0 || was_full && window.has_room() {
            self.changed.notify_one();
        }
    }
}

/// The records that were read and are not acknowledged yet.
#[derive(Debug)]
struct Window {
    /// The records in memory, by offset.
    held: BTreeMap<i64, HeldRecord>,
    /// For each offset, the number of tasks that dropped the record from memory and will fetch it
    /// again.
    deferred: BTreeMap<i64, u32>,
    bytes: usize,
    next: i64,
}

#[derive(Debug)]
struct HeldRecord {
    missing_acks: usize,
    bytes: usize,
}

impl Window {
    fn new(offset: i64) -> Self {
        Self { held: BTreeMap::new(), deferred: BTreeMap::new(), bytes: 0, next: offset }
    }

    fn hold(&mut self, offset: i64, acks: usize, bytes: usize) {
        self.advance(offset + 1);
        if acks > 0 {
            self.add(offset, acks, bytes);
        }
    }

    fn add(&mut self, offset: i64, acks: usize, bytes: usize) {
        let record = self.held.entry(offset).or_insert_with(|| {
            self.bytes += bytes;
            HeldRecord { missing_acks: 0, bytes }
        });
        record.missing_acks += acks;
    }

    fn defer(&mut self, offset: i64) {
        self.ack(offset);
        *self.deferred.entry(offset).or_default() += 1;
    }

    fn resume(&mut self, offset: i64, bytes: usize) {
        let Some(left) = self.deferred.get_mut(&offset) else { return };
        *left -= 1;
        if *left == 0 {
            self.deferred.remove(&offset);
        }
        self.add(offset, 1, bytes);
    }

    /// Marks all records before `offset` as read.
    fn advance(&mut self, offset: i64) {
        self.next = self.next.max(offset);
    }

    fn ack(&mut self, offset: i64) {
        let Some(record) = self.held.get_mut(&offset) else { return };
        record.missing_acks -= 1;
        if record.missing_acks == 0 {
            self.bytes -= record.bytes;
            self.held.remove(&offset);
        }
    }

    /// All records before this offset are acknowledged.
    fn commit_offset(&self) -> i64 {
        let firsts = [self.held.keys().next(), self.deferred.keys().next()];
        firsts.into_iter().flatten().copied().fold(self.next, i64::min)
    }

    fn has_room(&self) -> bool {
        self.held.len() < HELD_MAX
            && self.bytes < HELD_BYTES_MAX
            && self.next - self.commit_offset() < SPAN_MAX
    }

    fn pending(&self) -> usize {
        self.held.len() + self.deferred.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_commit_offset_is_that_of_the_oldest_unacknowledged_record() {
        let mut window = Window::new(5);
        window.hold(5, 2, 9);
        window.hold(6, 0, 9);
        window.hold(7, 1, 9);
        window.advance(10);
        assert_eq!((window.commit_offset(), window.next, window.pending()), (5, 10, 2));
        window.ack(7);
        window.ack(5);
        assert_eq!((window.commit_offset(), window.pending()), (5, 1));
        window.ack(5);
        assert_eq!((window.commit_offset(), window.pending()), (10, 0));
        window.ack(5);
        assert_eq!(window.commit_offset(), 10);
    }

    #[test]
    fn acknowledged_records_do_not_fill_the_window() {
        let mut window = Window::new(0);
        window.hold(0, 1, 9);
        for offset in 1..100_000 {
            window.hold(offset, 1, 1 << 20);
            window.ack(offset);
        }
        assert!(window.has_room());
        window.hold(100_000, 1, HELD_BYTES_MAX);
        assert!(!window.has_room());
        window.ack(100_000);
        window.advance(SPAN_MAX);
        assert!(!window.has_room());
        window.ack(0);
        assert!(window.has_room());
    }

    #[test]
    fn a_deferred_record_blocks_the_commit_but_takes_no_room() {
        let mut window = Window::new(0);
        window.hold(0, 2, HELD_BYTES_MAX);
        window.defer(0);
        assert!(!window.has_room(), "the other holder has the record in memory");
        window.defer(0);
        for _ in 0..2 {
            assert_eq!((window.has_room(), window.commit_offset()), (true, 0));
            window.resume(0, HELD_BYTES_MAX);
            window.ack(0);
        }
        assert_eq!((window.has_room(), window.commit_offset(), window.pending()), (true, 1, 0));
    }

    #[test]
    fn a_rewind_acknowledges_neither_old_nor_new_records() {
        let mut window = Window::new(0);
        window.hold(0, 1, 9);
        window.hold(7, 1, 9);
        window.next = 5;
        assert_eq!((window.commit_offset(), window.next, window.has_room()), (0, 5, true));
        window.ack(0);
        assert_eq!(window.commit_offset(), 5);
        window.hold(7, 1, 9);
        window.ack(7);
        assert_eq!(window.commit_offset(), 7, "one of the two records at this offset is held");
        window.ack(7);
        assert_eq!((window.commit_offset(), window.pending()), (8, 0));
    }
}
