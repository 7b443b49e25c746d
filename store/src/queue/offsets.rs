//! Changes the first and the next offset of a queue: after expiry, across a gap, and at a reset to 0.

use std::io;
use std::sync::atomic::Ordering;

use protocol::level::Feature;

use crate::queue::{BatchEnds, Queue, QueueRef, State, Tail};
use crate::shared::Core;

impl Core {
    /// Drops the queue entries before the offset `min`.
    pub(crate) fn trim(&self, state: &mut State, min: i64) {
        let gone = state.extents.partition_point(|extent| extent.end() <= min);
        for extent in state.extents.drain(..gone) {
            self.files.release(&extent);
        }
        if state.extents.is_empty() && min > state.tail_base {
            let first = state.find(min);
            state.tail.drop_front(first.entries);
            state.tail_base += first.offsets as i64;
            self.tails.sub(first.entries);
            if state.tail.is_empty() {
                // If the log is damaged, the next message may have a higher offset.
                state.tail_base = state.tail_base.max(min);
            }
        }
        state.min = state.min.max(min).max(state.first());
    }

    /// Empties the queue and sets both its first and its next offset to `offset`.
    pub(crate) fn start_queue_at(&self, state: &mut State, offset: i64) {
        for extent in state.extents.drain(..) {
            self.files.release(&extent);
        }
        self.tails.sub(state.tail.len());
        state.generation += 1;
        state.tail = Tail::default();
        state.tail_base = offset;
        state.min = offset;
        state.saved = offset;
    }

    /// Sets the next offset of the queue to `offset`, leaving a gap after its last message.
    pub(crate) fn skip_to(&self, state: &mut State, offset: i64) -> io::Result<()> {
        // A lower level has no batches, and release 0.5.0 could not read this offset in the state file.
        if self.level.get().allows(Feature::WholeBatches) {
            state.batch_ends.skipped = offset;
        }

        if state.is_empty() {
            self.start_queue_at(state, offset);
            return Ok(());
        }
        if !state.tail.is_empty() {
            let count = state.tail.len();
            let extents = self.files.add(state.file_id, state.tail_base, &state.tail, count)?;
            // Write now. Otherwise queue entries that a checkpoint left buffered on a full disk could make a later start
            // fail.
            self.files.write_out()?;
            for extent in extents {
                self.tails.sub(state.move_to_extent(extent));
            }
        }
        state.tail_base = offset;
        state.saved = offset;
        // Invalidate any checkpoint in progress, which has seen the previous state of the queue.
        state.generation += 1;
        // Request a full checkpoint: an incremental one cannot record queue entries that were written to a file here.
        self.snapshot_due.store(true, Ordering::Release);
        Ok(())
    }

    /// Advances the next offset to `offset` if it is lower, so that no offset is assigned twice. Returns whether it
    /// changed.
    pub(crate) fn skip_to_at_least(&self, queue_ref: QueueRef, offset: i64) -> io::Result<bool> {
        let queue = self.queues.queue(queue_ref);
        let mut state = queue.state.lock();
        if state.end() >= offset {
            return Ok(false);
        }
        self.skip_to(&mut state, offset)?;
        drop(state);
        queue.next.store(offset, Ordering::Relaxed);
        queue.max.store(offset, Ordering::Release);
        self.mark_dirty(queue_ref, queue);
        Ok(true)
    }

    /// Empties the queue and restarts it at offset 0.
    pub(crate) fn reset_queue(&self, queue: &Queue, state: &mut State, position: u64) {
        self.start_queue_at(state, 0);
        state.remote_min = i64::MAX;
        state.kept_min = i64::MAX;
        state.purged = 0;
        state.batch_ends = BatchEnds::default();
        state.reset_at = Some(position);
        queue.next.store(0, Ordering::Relaxed);
        queue.max.store(0, Ordering::Release);
        queue.is_sealed.store(false, Ordering::Relaxed);
    }

    pub(crate) fn reset_topic(&self, topic: &str, position: u64) {
        self.note_deletion(topic, position);
        let tiers = || self.tier.iter().chain([&self.kept.tier]);
        for tier in tiers() {
            // The manifest keeps one deletion for each topic, and the local log cannot supply the one that is replaced.
            let earlier = tier.catalog.read().manifest.deleted.get(topic).copied();
            let is_lost = earlier.is_some_and(|at| at < self.segments.min_position());
            if is_lost && !protocol::light::is_light(topic) {
                self.note_discarded();
            }
            tier.delete_topic(topic, position);
        }
        for (_, queue_ref) in self.queues.of_topic(topic) {
            let queue = self.queues.queue(queue_ref);
            self.reset_queue(queue, &mut queue.state.lock(), position);
            tiers().for_each(|tier| tier.chunks.lock().forget(queue_ref));
            self.mark_dirty(queue_ref, queue);
        }
    }
}
