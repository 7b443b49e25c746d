//! Checkpoints save the queues and the key index, so that the next start replays only the log after the last checkpoint.

use std::io;
use std::ops::Range;
use std::sync::atomic::Ordering;

use crate::index::keys::RunInfo;
use crate::queue::files::Extent;
use crate::queue::{BatchEnds, Queue, QueueRef, State, Tail, UNIT, UNKNOWN, extra_offsets};
use crate::recovery::state::{Frame, Marker, StateEntry, StateFile};
use crate::shared::{Core, Store};
use crate::stock::Checkpoint;

/// The number of header bytes that are checksummed to identify a log record. Every record is at least this long.
const FINGERPRINT_BYTES: usize = 88;
/// A checkpoint moves a queue's in-memory entries to a queue file once there are at least this many.
const EXTENT_UNITS_MIN: usize = 256;

/// An update of a queue's in-memory state, which is applied only after the checkpoint is durable.
struct Change {
    queue: QueueRef,
    /// The queue's reset counter at the checkpoint. If the queue was reset since, this update is discarded.
    generation: u32,
    saved: i64,
    extents: Vec<Extent>,
    marker: Marker,
}

impl Store {
    /// Saves the queues and the key index up to the durable log position. The maintenance thread does this periodically.
    pub fn checkpoint(&self) -> io::Result<()> {
        self.core.checkpoint()
    }
}

impl Core {
    /// Writes a checkpoint, so that the state file covers the log up to its durable position.
    pub(crate) fn checkpoint(&self) -> io::Result<()> {
        let mut file = self.state.lock();
        let (covered, store_timestamp) = self.indexed_end();
        self.checkpoint_at(&mut file, covered, store_timestamp)
    }

    /// Returns the log position up to which all messages are durable and in their queues, and the latest store time.
    fn indexed_end(&self) -> (u64, i64) {
        // Take the log lock: another thread may flush a batch before the appending thread has updated the queues.
        let log = self.log.lock();
        let durable = self.durable.position();
        debug_assert!(
            durable <= log.position,
            "the durable position is not after the end of the log"
        );
        (durable, log.store_timestamp)
    }

    pub(crate) fn checkpoint_at(
        &self,
        file: &mut StateFile,
        covered: u64,
        store_timestamp: i64,
    ) -> io::Result<()> {
        let dirty = std::mem::take(&mut *self.dirty.lock());
        let snapshot_due = self.snapshot_due.swap(false, Ordering::AcqRel);
        // A file that becomes unused during a snapshot must stay, because the snapshot may refer to it.
        let (unused, unused_bytes) = self.files.unused();
        let done = if snapshot_due || file.needs_snapshot(unused_bytes) {
            self.write_snapshot(file, &unused, covered, store_timestamp)
        } else {
            self.write_changes(file, &dirty, covered, store_timestamp)
        };
        for queue_ref in dirty {
            let queue = self.queues.queue(queue_ref);
            queue.dirty.store(false, Ordering::Relaxed);
            if done.is_err() || queue.state.lock().has_unsaved() {
                self.mark_dirty(queue_ref, queue);
            }
        }
        if done.is_err() {
            file.give_up();
            self.keys.roll_back();
        }
        done?;
        self.covered.store(covered, Ordering::Release);
        Checkpoint { log_timestamp: store_timestamp, ..Checkpoint::default() }
            .write(&self.config.root)
    }

    fn write_changes(
        &self,
        file: &mut StateFile,
        dirty: &[QueueRef],
        covered: u64,
        store_timestamp: i64,
    ) -> io::Result<()> {
        let mut frame = Frame::default();
        let mut changes = Vec::new();
        let mut deleted_at = 0;
        let under_pressure = self.tails.bytes() > self.config.queue_tail_bytes_max;
        let extent_units_min = if under_pressure { 1 } else { EXTENT_UNITS_MIN };
        for queue_ref in dirty {
            let queue = self.queues.queue(*queue_ref);
            let mut state = queue.state.lock();
            deleted_at = deleted_at.max(state.reset_at.unwrap_or(0));
            self.declare(queue, &mut state, &mut file.next_id, &mut frame);
            let change =
                self.collect(*queue_ref, &mut state, covered, extent_units_min, &mut frame)?;
            changes.push(change);
        }
        if under_pressure {
            self.write_idle_tails(covered, &mut frame, &mut changes)?;
        }
        let (run, unsaved) = self.collect_keys(covered, &mut frame)?;
        let marker = changes.iter().map(|change| change.marker).max().unwrap_or_default();
        file.marker = file.marker.max(marker);
        let marker = file.marker;
        frame.add(&StateEntry::Covered { position: covered, store_timestamp, marker });
        self.fingerprint(marker).iter().for_each(|crc| frame.add(&StateEntry::Fingerprint(*crc)));
        self.files.write_out()?;
        self.files.sync()?;
        self.wait_for_deletion(deleted_at)?;
        let keys = self.keys.copies(unsaved).map(|items| {
            let mut part = Frame::default();
            items.into_iter().for_each(|item| part.add(&StateEntry::Key(item)));
            part
        });
        file.append(keys.chain([frame]))?;
        changes.into_iter().for_each(|change| self.apply_change(change));
        self.apply_keys(run);
        Ok(())
    }

    /// If queue entries use too much memory, also moves the in-memory entries of idle queues to queue files.
    fn write_idle_tails(
        &self,
        covered: u64,
        frame: &mut Frame,
        changes: &mut Vec<Change>,
    ) -> io::Result<()> {
        let collected: std::collections::HashSet<_> =
            changes.iter().map(|change| change.queue).collect();
        for (queue_ref, queue) in self.queues.all() {
            let mut state = queue.state.lock();
            let idle = !collected.contains(&queue_ref) && !state.tail.is_empty();
            if idle && state.file_id != UNKNOWN {
                changes.push(self.collect(queue_ref, &mut state, covered, 1, frame)?);
            }
        }
        Ok(())
    }

    /// Records in the checkpoint that a queue is new, was reset, or has a new minimum offset or new batches.
    fn declare(&self, queue: &Queue, state: &mut State, next_id: &mut u32, frame: &mut Frame) {
        if state.file_id == UNKNOWN {
            state.file_id = *next_id;
            *next_id += 1;
            let topic = &self.queues.topic(queue).name;
            let id = state.file_id;
            let base = state.first();
            frame.add(&StateEntry::Queue { id, queue_id: queue.queue_id, base, topic });
            state.saved_min = base;
            state.saved_batch_ends = BatchEnds::default();
        } else if state.reset_at.is_some() {
            frame.add(&StateEntry::Reset { id: state.file_id });
            state.saved_min = 0;
            state.saved_batch_ends = BatchEnds::default();
        }
        state.reset_at = None;
        if state.min > state.saved_min {
            frame.add(&StateEntry::Min { id: state.file_id, min: state.min });
            state.saved_min = state.min;
        }
        if state.batch_ends != state.saved_batch_ends {
            frame.add(&StateEntry::BatchEnds { id: state.file_id, ends: state.batch_ends });
            state.saved_batch_ends = state.batch_ends;
        }
    }

    fn collect(
        &self,
        queue: QueueRef,
        state: &mut State,
        covered: u64,
        extent_units_min: usize,
        frame: &mut Frame,
    ) -> io::Result<Change> {
        let count = covered_units(&state.tail, covered);
        let id = state.file_id;
        let base = state.tail_base;
        let end = state.offset_after(count);
        let saved = end.max(state.saved);
        let marker = marker_in(&state.tail, count);
        let mut change =
            Change { queue, generation: state.generation, saved, extents: Vec::new(), marker };
        if count >= extent_units_min && count > 0 {
            change.extents = self.files.add(id, base, &state.tail, count)?;
            for extent in &change.extents {
                frame.add(&StateEntry::Extent { id, extent: *extent });
            }
        } else if state.saved < end {
            let unsaved = state.find(state.saved);
            let mut base = base + unsaved.offsets as i64;
            for units in state.tail.bytes(unsaved.entries, count - unsaved.entries) {
                frame.add(&StateEntry::Units { id, base, units });
                base += offsets_in(units);
            }
        }
        Ok(change)
    }

    fn apply_change(&self, change: Change) {
        let queue = self.queues.queue(change.queue);
        let mut state = queue.state.lock();
        if state.generation != change.generation {
            change.extents.iter().for_each(|extent| self.files.release(extent));
            return;
        }
        state.saved = change.saved;
        for extent in change.extents {
            let moved = state.move_to_extent(extent);
            self.tails.sub(moved);
        }
    }

    /// Flushes the log if needed: a checkpoint may record a topic deletion only after its log record is durable.
    fn wait_for_deletion(&self, position: u64) -> io::Result<()> {
        if position >= self.durable.position() && position > 0 && !self.flush_once() {
            return Err(io::Error::other("cannot flush the log"));
        }
        Ok(())
    }

    /// Writes the buffered keys to a key file if there are enough. Otherwise returns the keys to save in the checkpoint.
    fn collect_keys(
        &self,
        covered: u64,
        frame: &mut Frame,
    ) -> io::Result<(Option<RunInfo>, Range<usize>)> {
        let mut saved = self.keys.saved.lock();
        let buffer = self.keys.buffer.lock();
        let count = buffer.before(covered);
        if !buffer.makes_run(covered, self.config.key_items_max) {
            let unsaved = *saved..count;
            *saved = count.max(*saved);
            return Ok((None, unsaved));
        }
        let run = self.keys.write_run(buffer, count)?;
        frame.add(&StateEntry::Run(run));
        *saved = 0;
        Ok((Some(run), 0..0))
    }

    fn apply_keys(&self, run: Option<RunInfo>) {
        match run {
            Some(run) if self.keys.attach(run) => self.keys.finish_run(),
            Some(_) => self.keys.roll_back(),
            None => {}
        }
    }

    /// Writes a full checkpoint (a snapshot) of all queues and buffered keys to a new state file.
    fn write_snapshot(
        &self,
        file: &mut StateFile,
        unused: &[u32],
        covered: u64,
        store_timestamp: i64,
    ) -> io::Result<()> {
        let mut snapshot = file.start_snapshot()?;
        let mut deleted_at = 0;
        for (queue_ref, queue) in self.queues.all() {
            let mut state = queue.state.lock();
            deleted_at = deleted_at.max(state.reset_at.take().unwrap_or(0));
            state.file_id = UNKNOWN;
            let lost_end = file.lost_ends.get(&queue_ref).copied().filter(|end| *end > state.end());
            if state.end() == 0 && lost_end.is_none() {
                continue;
            }
            let mut frame = Frame::default();
            self.declare(queue, &mut state, &mut file.next_id, &mut frame);
            let id = state.file_id;
            snapshot.extend(&frame);
            if let Some(end) = lost_end {
                snapshot.add(&StateEntry::LostEnd { id, end })?;
            }
            for extent in &state.extents {
                snapshot.add(&StateEntry::Extent { id, extent: *extent })?;
            }
            let base = state.tail_base;
            let count = covered_units(&state.tail, covered);
            // If the queue's offsets have a gap after the entries in files, record the gap even if no entry follows yet.
            if state.extents.last().is_some_and(|last| last.end() < base) {
                snapshot.add(&StateEntry::Units { id, base, units: &[] })?;
            }
            let mut from = base;
            for units in state.tail.bytes(0, count) {
                snapshot.add(&StateEntry::Units { id, base: from, units })?;
                from += offsets_in(units);
            }
            state.saved = from;
            file.marker = file.marker.max(marker_in(&state.tail, count));
        }
        for run in self.keys.runs.read().iter() {
            snapshot.add(&StateEntry::Run(run.info))?;
        }
        let saved = self.keys.buffer.lock().before(covered);
        *self.keys.saved.lock() = saved;
        for item in self.keys.copies(0..saved).flatten() {
            snapshot.add(&StateEntry::Key(item))?;
        }
        let marker = file.marker;
        snapshot.add(&StateEntry::Covered { position: covered, store_timestamp, marker })?;
        if let Some(crc) = self.fingerprint(marker) {
            snapshot.add(&StateEntry::Fingerprint(crc))?;
        }
        self.files.write_out()?;
        self.files.sync()?;
        self.wait_for_deletion(deleted_at)?;
        file.finish_snapshot(snapshot)?;
        // Unused queue files can be deleted only now, because the previous state file referred to them.
        self.files.delete(unused)?;
        self.keys.delete_unknown()
    }

    /// Checksums the header of the last checkpointed record, so that a start can detect that the log was replaced.
    pub(crate) fn fingerprint(&self, marker: Marker) -> Option<u32> {
        let mut head = [0; FINGERPRINT_BYTES];
        if marker.size == 0 {
            return None;
        }
        self.segments.find(marker.position)?.read(marker.position, &mut head).ok()?;
        Some(crc32fast::hash(&head))
    }
}

/// The number of offsets that these encoded entries stand for.
fn offsets_in(units: &[u8]) -> i64 {
    (units.len() / UNIT + extra_offsets(units)) as i64
}

/// The log position and size of the last message among the first `covered` in-memory entries of a queue.
fn marker_in(tail: &Tail, covered: usize) -> Marker {
    let last = tail.iter().rev().skip(tail.len() - covered).find(|unit| !unit.is_hole());
    last.map(|unit| Marker { position: unit.position, size: unit.size }).unwrap_or_default()
}

/// The number of a queue's in-memory entries whose messages start before the log position `covered`.
fn covered_units(tail: &Tail, covered: u64) -> usize {
    let beyond = tail.iter().rev().take_while(|unit| unit.is_hole() || unit.position >= covered);
    tail.len() - beyond.count()
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;
    use std::path::Path;
    use std::sync::atomic::AtomicBool;
    use std::thread;

    use super::*;
    use crate::{Batch, Cleaning, Clock, Config, NewMessage, Store};

    /// Counts the messages before the covered position that are missing from the state file.
    fn missed(core: &Core) -> usize {
        let _log_lock = core.log.lock();
        let covered = core.covered.load(Ordering::Acquire);
        let of_queue = |queue: &Queue| {
            let state = queue.state.lock();
            let saved = state.find(state.saved).entries;
            state.tail.iter().skip(saved).filter(|unit| unit.position < covered).count()
        };
        core.queues.all().map(|(_, queue)| of_queue(queue)).sum()
    }

    fn config(root: &Path, segment_bytes: u64) -> Config {
        let clock = Clock::new(|| 0, || 0);
        Config { segment_bytes, maintenance: false, ..Config::new(root, clock) }
    }

    fn message() -> NewMessage<'static> {
        let nobody = SocketAddr::from(([127, 0, 0, 1], 1));
        NewMessage::plain(nobody, 0, b"x")
    }

    #[test]
    fn a_full_account_holds_though_files_were_deleted_up_to_within_an_extent() {
        let dir = tempfile::tempdir().unwrap();
        let store = Store::open(config(dir.path(), 64 * 1024)).unwrap();
        store.checkpoint().unwrap();
        let queue = store.queue("t", 0).unwrap();
        let mut batch = Batch::new();
        store.push(&mut batch, queue, &message()).unwrap();
        for _ in 0..2000 {
            store.append(&mut batch, 0).unwrap();
        }
        store.flush().unwrap();
        store.checkpoint().unwrap();
        let much_later = 1000 * 3_600_000;
        assert!(store.delete_expired(Cleaning::Manual, much_later).unwrap().files > 0);
        let min = store.min_offset(queue);
        let first = store.core.queues.queue(queue).state.lock().first();
        assert!(first < min, "{first} {min}");
        store.core.state.lock().give_up();
        store.checkpoint().unwrap();
        drop(store);
        let store = Store::open(config(dir.path(), 64 * 1024)).unwrap();
        assert!(store.core.covered.load(Ordering::Acquire) > 0, "everything was built anew");
        let queue = store.queue("t", 0).unwrap();
        assert_eq!((store.min_offset(queue), store.max_offset(queue)), (min, 2000));
        assert_eq!(store.units(queue, 0, 2000).unwrap().1.len() as i64, 2000 - min);
    }

    #[test]
    fn a_queue_file_is_deleted_at_the_checkpoint_after_its_messages() {
        let dir = tempfile::tempdir().unwrap();
        // Each start begins a new queue file.
        let open_and_fill = || {
            let store = Store::open(config(dir.path(), 64 * 1024)).unwrap();
            store.checkpoint().unwrap();
            let mut batch = Batch::new();
            store.push(&mut batch, store.queue("t", 0).unwrap(), &message()).unwrap();
            for _ in 0..2000 {
                store.append(&mut batch, 0).unwrap();
            }
            store.flush().unwrap();
            store.checkpoint().unwrap();
            store
        };
        let one_file = open_and_fill().core.files.disk_bytes();
        let store = open_and_fill();
        assert!(store.core.files.disk_bytes() > one_file);
        store.delete_expired(Cleaning::Manual, 1000 * 3_600_000).unwrap();
        store.checkpoint().unwrap();
        assert_eq!(store.core.files.disk_bytes(), one_file);
    }

    #[test]
    fn keys_that_are_saved_in_many_parts_come_back_once_each() {
        let dir = tempfile::tempdir().unwrap();
        let keys =
            |store: &Store| store.core.keys.buffer.lock().iter().copied().collect::<Vec<_>>();
        let store = Store::open(config(dir.path(), 16 << 20)).unwrap();
        let tagged = NewMessage { properties: &[b"KEYS\x01a b c\x02"], ..message() };
        let queue = store.queue("t", 0).unwrap();
        let mut batch = Batch::new();
        (0..5000).for_each(|_| store.push(&mut batch, queue, &tagged).unwrap());
        // One snapshot, then two frames of changes.
        store.core.state.lock().give_up();
        for _ in 0..3 {
            store.append(&mut batch, 0).unwrap();
            store.flush().unwrap();
            store.checkpoint().unwrap();
        }
        let mut saved = Vec::new();
        let folder = store.core.state.lock().path().parent().unwrap().to_path_buf();
        let see = |entry: StateEntry<'_>| {
            if let StateEntry::Key(item) = entry {
                saved.push(item);
            }
        };
        StateFile::find(folder).unwrap().load(see).unwrap();
        assert_eq!(saved.len(), 45_000);
        assert!(saved == keys(&store));
    }

    #[test]
    fn a_checkpoint_covers_nothing_that_is_still_on_its_way_into_a_queue() {
        let dir = tempfile::tempdir().unwrap();
        let store = Store::open(config(dir.path(), 16 << 20)).unwrap();
        let message = message();
        let stop = AtomicBool::new(false);
        thread::scope(|scope| {
            scope.spawn(|| {
                let mut batch = Batch::new();
                // Updating the queues of a large batch takes long enough for a flush to overtake it.
                for queue_id in 0..1000 {
                    let queue = store.queue("t", queue_id).unwrap();
                    store.push(&mut batch, queue, &message).unwrap();
                }
                while !stop.load(Ordering::Relaxed) {
                    store.append(&mut batch, 0).unwrap();
                }
            });
            scope.spawn(|| {
                // Simulates a disk that flushes instantly.
                while !stop.load(Ordering::Relaxed) {
                    store.core.durable.advance_to(store.appended_position());
                }
            });
            let missed = (0..25).map(|_| {
                store.checkpoint().unwrap();
                missed(&store.core)
            });
            let missed: usize = missed.sum();
            stop.store(true, Ordering::Relaxed);
            assert_eq!(missed, 0);
        });
    }
}
