//! The only append path of the log. Each batch takes the log lock once and is written with one
//! system call.

use std::io;
use std::os::unix::fs::FileExt;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use parking_lot::MutexGuard;
use protocol::record::{BLANK_BYTES, at, blank};
use tracing::warn;

use crate::error::{AppendError, is_full};
use crate::index::keys::KeyItem;
use crate::log::batch::Batch;
use crate::log::confirmed::PendingOffset;
use crate::log::end::{Log, STORE_TIME_LEAD_MAX_MS};
use crate::log::segment::{RESERVE_BYTES, Segment};
use crate::queue::{QueueRef, State, Unit};
use crate::retention::room::kept_file_bytes;
use crate::shared::{Core, Store};

/// The block size of the file system, which writes each block as a whole.
const BLOCK_BYTES: u64 = 4096;
/// With synchronous flushing, zeros are written this far ahead of the log end, except after a large
/// batch.
const AHEAD_BYTES: u64 = 512 << 10;
const LARGE_GROUP_BYTES: usize = 16 << 10;

/// The source of a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Origin {
    Clients,
    /// Internal state of the store or the broker. These small, essential writes are accepted even
    /// on a nearly full disk.
    Own,
}

/// The log range that an appended batch occupies, and the store time of its messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Appended {
    pub start: u64,
    pub end: u64,
    pub store_timestamp: i64,
}

impl Store {
    /// Appends the batch to the log. After an error, none of its messages is stored.
    ///
    /// The messages are readable at once. They survive a power loss once [`Store::durable`] has
    /// resolved.
    pub fn append(&self, batch: &mut Batch, now_ms: i64) -> Result<Appended, AppendError> {
        let appended = self.append_without_notify(batch, now_ms, Origin::Clients)?;
        if batch.joined > 1 {
            self.core.durable.count_appends(batch.joined - 1);
        }
        self.core.durable.notify_appended(appended.end);
        Ok(appended)
    }

    /// Like [`Store::append`], for the broker's internal state. It also succeeds on a full disk, as
    /// long as the log has [reserved space](Store::own_room) left.
    pub fn append_own(&self, batch: &mut Batch, now_ms: i64) -> Result<Appended, AppendError> {
        let appended = self.append_without_notify(batch, now_ms, Origin::Own)?;
        self.core.durable.notify_appended(appended.end);
        Ok(appended)
    }

    /// Appends the batch only if `offset` is still the next offset of the queue. Otherwise returns
    /// `None`.
    pub fn append_at(
        &self,
        batch: &mut Batch,
        queue: QueueRef,
        offset: i64,
        now_ms: i64,
    ) -> Result<Option<Appended>, AppendError> {
        let mut log = self.core.log.lock();
        if self.core.queues.queue(queue).next.load(Ordering::Relaxed) != offset {
            return Ok(None);
        }

        let appended = self.core.append(&mut log, batch, now_ms, Origin::Clients)?;

        drop(log);
        self.core.durable.notify_appended(appended.end);
        self.core.append_wakers.wake();
        Ok(Some(appended))
    }

    /// The offset that the next message of the queue will get. Unlike [`Store::max_offset`], it
    /// counts messages that the replicas have not confirmed.
    pub fn next_offset(&self, queue: QueueRef) -> i64 {
        let _log = self.core.log.lock();
        self.core.queues.queue(queue).next.load(Ordering::Relaxed)
    }

    /// The number of bytes that [`Store::append_own`] still accepts. It is unlimited unless the
    /// disk is full.
    pub fn own_room(&self) -> u64 {
        let log = self.core.log.lock();
        if self.core.disk_monitor.full().is_some() { self.core.own_room(&log) } else { u64::MAX }
    }

    /// Like [`Store::append`], for a single writer that waits for the flush. With synchronous
    /// flushing on a fast disk, the calling thread flushes, which saves waking the flusher thread.
    /// [`Store::durable_position`] shows whether it did.
    ///
    /// A fast disk can stall at any time, so no other work may depend on the calling thread.
    pub fn append_alone(&self, batch: &mut Batch, now_ms: i64) -> Result<Appended, AppendError> {
        let appended = self.append_without_notify(batch, now_ms, Origin::Clients)?;
        if !(self.core.durable.is_sync() && self.core.flush_quickly()) {
            self.core.durable.notify_appended(appended.end);
        }
        Ok(appended)
    }

    fn append_without_notify(
        &self,
        batch: &mut Batch,
        now_ms: i64,
        origin: Origin,
    ) -> Result<Appended, AppendError> {
        let clock = &self.core.config.clock;
        let started = clock.ticks_ns();
        let appended = self.core.append(&mut self.core.log.lock(), batch, now_ms, origin)?;
        self.core.append_ns.record(clock.ticks_ns().saturating_sub(started));
        self.core.append_wakers.wake();
        Ok(appended)
    }

    /// If appends are refused because too much data is unflushed, returns the position that must
    /// become durable first.
    pub fn behind(&self) -> Option<u64> {
        self.core.behind(self.core.durable.appended())
    }
}

impl Core {
    /// Assigns offsets and positions, writes the batch, and adds it to the queues and the key
    /// index. The caller wakes the flusher after it has dropped the log lock.
    pub(crate) fn append(
        &self,
        log: &mut MutexGuard<'_, Log>,
        batch: &mut Batch,
        now_ms: i64,
        origin: Origin,
    ) -> Result<Appended, AppendError> {
        self.check_writable(log, batch.bytes.len(), origin)?;
        self.check_unsealed(batch)?;
        let store_timestamp = self.store_time(log, now_ms);
        if batch.items.is_empty() {
            return Ok(Appended { start: log.position, end: log.position, store_timestamp });
        }

        self.make_room(log, batch.bytes.len())?;
        self.allocate(log, log.position + batch.bytes.len() as u64, origin)?;
        self.skip_lost_offsets(batch, now_ms).map_err(|error| self.write_error(error))?;
        self.begin_new_queues(batch, now_ms);

        let start = log.position;
        assert!(start == self.durable.appended(), "an append begins at the published end");
        assert!(start >= self.durable.position(), "an append overwrites nothing that is durable");

        for index in 0..batch.items.len() {
            let item = &mut batch.items[index];
            let next = &self.queues.queue(item.queue).next;
            if item.offsets > 0 {
                item.queue_offset = next.load(Ordering::Relaxed);
                next.store(item.queue_offset + i64::from(item.offsets), Ordering::Relaxed);
            }
            let position = start + u64::from(item.at);
            self.assign_lights(batch, index);
            batch.patch(index, position, store_timestamp);
        }

        if let Err(error) = self.write(log, batch) {
            self.roll_back(log, batch, start);
            return Err(self.write_error(error));
        }

        batch.base = start;
        let end = start + batch.bytes.len() as u64;
        log.position = end;
        log.store_timestamp = store_timestamp;
        log.messages += batch.items.len() as u64;
        self.durable.set_appended(end);

        self.add_to_queues(batch, store_timestamp);
        self.add_to_key_index(batch, store_timestamp);

        // Allocate the next log file in the background once the current one is half full.
        if !log.next_prepared
            && end - log.segment.base > log.segment.bytes / 2
            && log.segment.unallocated_bytes() == 0
            && (self.disk_monitor.full().is_none() || self.has_room_for(self.file_bytes()))
            && self.disk_monitor.claim(self.file_bytes(), 0)
        {
            log.next_prepared = true;
            self.allocator.prepare(log.segment.end(), self.file_bytes());
        }
        Ok(Appended { start, end, store_timestamp })
    }

    /// Writes the batch at the end of the log.
    ///
    /// A kill can interrupt a write between two pages. For an atomic batch that spans pages, the
    /// first byte of the magic number is therefore written last. Until then, recovery treats the
    /// start of the batch as the end of the log.
    fn write(&self, log: &mut Log, batch: &mut Batch) -> io::Result<()> {
        let start = log.position - log.segment.base;
        let in_one_page = start % BLOCK_BYTES + batch.bytes.len() as u64 <= BLOCK_BYTES;
        if !batch.atomic || batch.len() == 1 || in_one_page {
            return self.write_blocks(log, batch);
        }

        let magic = std::mem::take(&mut batch.bytes[at::MAGIC]);
        let written = self.write_blocks(log, batch);
        batch.bytes[at::MAGIC] = magic;
        written?;
        log.segment.file.write_all_at(&[magic], start + at::MAGIC as u64)
    }

    /// Flushing a block for the first time also commits the file system's journal, which doubles
    /// the flush time. So zeros are written ahead of the log end. Each block of zeros gets its own
    /// write, because the kernel caches a large write as one unit and would flush the whole unit
    /// each time.
    fn write_blocks(&self, log: &mut Log, batch: &mut Batch) -> io::Result<()> {
        let Log { segment, position, zeroed, .. } = log;
        let start = *position - segment.base;
        let bytes = batch.bytes.len();
        if !self.durable.is_sync() || bytes >= LARGE_GROUP_BYTES {
            return segment.file.write_all_at(&batch.bytes, start);
        }

        // Pad to a whole block. For a partial block, the kernel would first read the rest from the
        // disk.
        let end = (start + bytes as u64).next_multiple_of(BLOCK_BYTES).min(segment.bytes);
        batch.bytes.resize((end - start) as usize, 0);
        let written = segment.file.write_all_at(&batch.bytes, start);
        batch.bytes.truncate(bytes);
        written?;

        if segment.base + end > *zeroed {
            let ahead = (end + AHEAD_BYTES).min(segment.bytes);
            let zeros = [0; BLOCK_BYTES as usize];
            for at in (end..ahead).step_by(BLOCK_BYTES as usize) {
                let block = &zeros[..zeros.len().min((ahead - at) as usize)];
                // Ignore errors: the messages are written, and missing zeros only slow down later
                // flushes.
                let _ = segment.file.write_all_at(block, at);
            }
            *zeroed = segment.base + ahead;
        }
        Ok(())
    }

    /// The store time of the next batch. It never decreases, unless the clock was set back by more
    /// than `STORE_TIME_LEAD_MAX_MS`.
    fn store_time(&self, log: &Log, now_ms: i64) -> i64 {
        let is_ahead = |now_ms| log.store_timestamp.saturating_sub(now_ms) > STORE_TIME_LEAD_MAX_MS;
        if !is_ahead(now_ms) {
            return log.store_timestamp.max(now_ms);
        }
        // The caller's timestamp may just be stale, so read the clock again.
        let now_ms = self.config.clock.now_ms().max(now_ms);
        if is_ahead(now_ms) { now_ms } else { log.store_timestamp.max(now_ms) }
    }

    fn check_writable(&self, log: &Log, bytes: usize, origin: Origin) -> Result<(), AppendError> {
        if log.closed {
            return Err(AppendError::Closed);
        }
        if log.is_replica {
            return Err(AppendError::IsCopy);
        }
        if let Some(error) = self.durable.error() {
            return Err(AppendError::Flush(error));
        }

        if let Some(full) = self.disk_monitor.full()
            && (origin == Origin::Clients || self.own_room(log) < bytes as u64)
        {
            return Err(self.explain_full(log, full));
        }

        // Internal state has twice the limit, so that consumers continue while producers wait for
        // the disk.
        let allowance = if origin == Origin::Own { self.config.unsynced_bytes_max } else { 0 };
        if let Some(wait_for) = self.behind(log.position.saturating_sub(allowance)) {
            let unsynced_bytes = log.position.saturating_sub(self.durable.position());
            return Err(AppendError::Unsynced { unsynced_bytes, wait_for });
        }
        Ok(())
    }

    /// Adds the cause and the remedies to the error for a full disk.
    pub(crate) fn explain_full(&self, log: &Log, full: AppendError) -> AppendError {
        let AppendError::DiskFull { used_percent, available_bytes, waits_for: None } = full else {
            return full;
        };
        let waits_for = self
            .waits_for_upload()
            .or_else(|| self.small_disk_remark(log).map(|remark| format!("; {remark}").into()))
            .or_else(|| self.kept.largest_for_senders.lock().clone());
        AppendError::DiskFull { used_percent, available_bytes, waits_for }
    }

    /// Advice for a disk that cannot hold the current log file and the next one. Retention deletes
    /// only closed files.
    pub(crate) fn small_disk_remark(&self, log: &Log) -> Option<String> {
        let needed_bytes = log.segment.bytes + self.file_bytes();
        let room = self.disk_monitor.room().filter(|room| room.total_bytes < needed_bytes)?;
        Some(format!(
            "the disk has {} MiB and two log files need {} MiB, so old messages are never \
             deleted; use a larger disk, or a new store with a smaller mappedFileSizeCommitLog",
            room.total_bytes >> 20,
            needed_bytes >> 20
        ))
    }

    /// The bytes that the log can still accept on a full disk: the rest of the current file as far
    /// as it is allocated or fits on the disk, or a whole file if the next one is already allocated
    /// or fits too.
    fn own_room(&self, log: &Log) -> u64 {
        let left = (log.segment.end() - log.position).saturating_sub(BLANK_BYTES as u64);
        let unallocated = log.segment.unallocated_bytes();
        if self.allocator.has_space(log.segment.end())
            || self.has_room_for(unallocated + self.file_bytes())
        {
            return left.max(self.file_bytes() - BLANK_BYTES as u64);
        }

        let available = self.disk_monitor.room().map_or(0, |room| room.available_bytes);
        let spare = available.saturating_sub(self.disk_monitor.margin_bytes());
        left.saturating_sub(unallocated.saturating_sub(spare))
    }

    /// Allocates the current log file up to `end`, and the reserve beyond it. Messages of clients
    /// are refused if the reserve does not fit, so that it remains for the broker's own records.
    pub(crate) fn allocate(&self, log: &Log, end: u64, origin: Origin) -> Result<(), AppendError> {
        let allocate_to =
            |position| log.segment.allocate_to(position).map_err(|error| self.write_error(error));
        if origin == Origin::Clients {
            return allocate_to(end + RESERVE_BYTES);
        }

        if self.disk_monitor.full().is_none() && allocate_to(end + RESERVE_BYTES).is_ok() {
            return Ok(());
        }
        allocate_to(end)
    }

    /// Whether the disk's margin would still be free after a log file of this size is allocated.
    fn has_room_for(&self, bytes: u64) -> bool {
        let bytes = bytes.saturating_add(self.disk_monitor.margin_bytes());
        self.disk_monitor.room().is_some_and(|room| room.available_bytes >= bytes)
    }

    /// If too much data before `position` is unflushed, returns the position that must become
    /// durable first.
    pub(crate) fn behind(&self, position: u64) -> Option<u64> {
        let unsynced_bytes = position.saturating_sub(self.durable.position());
        // A failed disk never catches up, so the caller gets the disk error instead of waiting.
        let too_many =
            unsynced_bytes > self.config.unsynced_bytes_max && self.durable.error().is_none();
        too_many.then(|| position - self.config.unsynced_bytes_max / 2)
    }

    /// Switches to the next log file if the batch and an end-of-file marker do not fit into the
    /// current one.
    fn make_room(&self, log: &mut MutexGuard<'_, Log>, bytes: usize) -> Result<(), AppendError> {
        let left = log.segment.end() - log.position;
        if bytes as u64 + BLANK_BYTES as u64 <= left {
            return Ok(());
        }

        let next = self.take_next_file(log, self.file_bytes())?;
        if left >= BLANK_BYTES as u64 {
            let left = u32::try_from(left).unwrap_or(u32::MAX);
            log.segment
                .file
                .write_all_at(&blank(left), log.position - log.segment.base)
                .map_err(|error| self.write_error(error))?;
        }

        self.add_file(next.clone());
        log.position = next.base;
        log.zeroed = next.base;
        log.segment = next;
        log.next_prepared = false;
        self.durable.set_appended(log.position);
        Ok(())
    }

    /// Adds a file to the log, and has the disk measured. A small one can fill between two periodic measurements.
    pub(crate) fn add_file(&self, segment: Arc<Segment>) {
        self.segments.push(segment);
        self.sleep.wake();
    }

    /// Returns the log file that follows the current one, after allocating all blocks of the
    /// current one. Retention relies on the size of a closed file, and on tmpfs, reading a hole
    /// through a mapping needs free space.
    pub(crate) fn take_next_file(
        &self,
        log: &Log,
        bytes: u64,
    ) -> Result<Arc<Segment>, AppendError> {
        let end = log.segment.end();
        log.segment.allocate_to(end).map_err(|error| self.write_error(error))?;

        // A replica must be able to follow a master that has taken a file from its own reserve.
        let borrowed = if log.is_replica { bytes } else { 0 };
        // A requested file has been claimed already.
        if !self.allocator.is_requested(end) && !self.allocator.has_space(end) {
            if !self.disk_monitor.claim(bytes, borrowed) {
                self.disk_monitor.await_file(bytes);
                return Err(self.explain_full(log, self.disk_monitor.mark_full()));
            }
            // The claim rests on the last measurement, and another program may have filled the disk since.
            let fits = |free: u64| free >= bytes + kept_file_bytes(bytes);
            if log.is_replica && self.disk_monitor.free_bytes().is_ok_and(fits) {
                self.make_way(bytes);
            }
        }

        let next = self.take_file(end, bytes)?;
        self.disk_monitor.await_file(0);
        Ok(next)
    }

    /// Returns the log file that starts at `base`. The caller holds the log lock, so nothing is
    /// flushed here.
    pub(crate) fn take_file(&self, base: u64, bytes: u64) -> Result<Arc<Segment>, AppendError> {
        let taken = self.allocator.take(base, bytes, self.has_room_for(bytes));
        taken.map_err(|error| self.write_error(error))
    }

    /// Closes the log file that starts at `base` and begins the next one. Does nothing if it is
    /// already closed.
    pub(crate) fn roll(&self, base: u64) {
        let may_roll = |log: &Log| {
            // A replica must have the same file boundaries as its master.
            let is_writable = !log.closed && !log.is_replica;
            let has_room =
                self.disk_monitor.full().is_none() || self.allocator.has_space(log.segment.end());
            is_writable && log.segment.base == base && has_room
        };
        if !may_roll(&self.log.lock()) {
            return;
        }

        // Most of the first log file can be unallocated, so it gets its blocks before the lock is
        // taken.
        if let Some(first) = self.segments.find(base)
            && first.unallocated_bytes() > 0
        {
            if !self.has_room_for(first.unallocated_bytes() + self.file_bytes()) {
                warn!("cannot create a new log file, because the disk has too little free space");
                return;
            }
            // After an error, `make_room` tries again and reports it.
            let _ = first.allocate_to(first.end());
        }

        let mut log = self.log.lock();
        if !may_roll(&log) {
            return;
        }

        let left = usize::try_from(log.segment.end() - log.position).unwrap_or(usize::MAX - 8);
        if let Err(error) = self.make_room(&mut log, left) {
            warn!(%error, "cannot create a new log file");
            return;
        }

        let end = log.position;
        drop(log);
        self.durable.notify_appended(end);
    }

    /// Adds the entries of an appended batch to the tails of their queues, and makes them visible.
    fn add_to_queues(&self, batch: &Batch, store_timestamp: i64) {
        // Consecutive messages of one queue share one acquisition of its lock.
        let mut held: Option<(QueueRef, MutexGuard<'_, State>)> = None;
        let mut entered = 0;
        let mut together = Vec::new();

        let mut enter = |queue_ref: QueueRef, offset: i64, offsets: u16, unit: Unit| {
            let queue = self.queues.queue(queue_ref);
            if held.as_ref().is_none_or(|(held, _)| *held != queue_ref) {
                drop(held.take());
                held = Some((queue_ref, queue.state.lock()));
                self.mark_dirty(queue_ref, queue);
            }

            let (_, state) = held.as_mut().expect("just set");
            entered += state.enter(unit, offsets);

            let end = unit.position + u64::from(unit.size);
            let generation = state.generation;
            let max = offset + i64::from(offsets);
            if batch.has_groups {
                PendingOffset { end, queue: queue_ref, generation, max }.add_to(&mut together);
            } else {
                self.make_visible(queue_ref, queue, generation, max, end);
            }
        };

        let mut lights = batch.lights.iter().enumerate().peekable();
        for item in batch.items.iter().filter(|item| item.offsets > 0) {
            let unit = Unit {
                position: batch.base + u64::from(item.at),
                size: item.size,
                tags_code: item.tags.code(store_timestamp, item.queue_offset),
            };
            enter(item.queue, item.queue_offset, item.offsets, unit);
            // A message that takes no offset in its topic's queue is not added to light (LMQ)
            // queues either.
            let belongs_to_item = |(index, _): &(usize, _)| *index < item.lights_end as usize;
            while let Some((index, light)) = lights.next_if(belongs_to_item) {
                if light.is_first(index) {
                    enter(light.queue, light.offset, 1, unit);
                }
            }
        }

        self.tails.add(entered);
        if batch.has_groups {
            drop(held);
            self.make_visible_together(&mut together, batch.base + batch.bytes.len() as u64);
        }
    }

    fn add_to_key_index(&self, batch: &Batch, store_timestamp: i64) {
        if batch.keys.is_empty() {
            return;
        }

        let mut buffer = self.keys.buffer.lock();
        let before = buffer.len();
        let mut from = 0;
        for item in &batch.items {
            for hash in &batch.keys[from..item.keys_end as usize] {
                let position = batch.base + u64::from(item.at);
                buffer.push(KeyItem::new(*hash, position, store_timestamp));
            }
            from = item.keys_end as usize;
        }

        // Request a checkpoint now, or at a high message rate the buffered keys would use too much
        // memory.
        if (before..buffer.len()).contains(&(self.config.key_items_max - 1)) {
            drop(buffer);
            self.sleep.wake();
        }
    }

    /// Undoes the offset assignments of a batch whose write failed.
    fn roll_back(&self, log: &Log, batch: &mut Batch, start: u64) {
        for (index, item) in batch.items.iter().enumerate().rev() {
            self.roll_back_lights(batch, index);
            if item.offsets > 0 {
                self.queues.queue(item.queue).next.store(item.queue_offset, Ordering::Relaxed);
            }
        }

        // Erase a partial write, so that recovery does not find these messages. If this fails too,
        // recovery may keep messages that were never acknowledged, which is allowed.
        let zeros = vec![0; batch.bytes.len()];
        let _ = log.segment.file.write_all_at(&zeros, start - log.segment.base);
    }

    pub(crate) fn write_error(&self, error: io::Error) -> AppendError {
        if is_full(&error) {
            return self.disk_monitor.mark_full();
        }
        AppendError::Write(Arc::new(error))
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;
    use crate::{Access, Clock, Config, Disk, DiskSpace, NewMessage};

    const FILE: u64 = 64 << 20;

    fn open(root: &Path, available_bytes: u64) -> Arc<Store> {
        let space = DiskSpace { total_bytes: available_bytes, available_bytes };
        let config = Config {
            segment_bytes: FILE,
            maintenance: false,
            disk: Disk::new(move |_| Ok(space)),
            ..Config::new(root, Clock::new(|| 0, || 0))
        };
        Store::open(config).unwrap()
    }

    fn append(store: &Store) {
        let mut batch = Batch::new();
        let message = NewMessage::plain(([127, 0, 0, 1], 1).into(), 0, b"x");
        store.push(&mut batch, store.queue("t", 0).unwrap(), &message).unwrap();
        store.append(&mut batch, 0).unwrap();
    }

    #[test]
    fn the_first_file_closes_early_only_with_all_its_blocks() {
        for (available_bytes, is_closed) in [(10 * FILE, true), (2 * FILE, false)] {
            let dir = tempfile::tempdir().unwrap();
            let master = open(&dir.path().join("master"), available_bytes);
            append(&master);
            master.core.roll(0);
            append(&master);

            let replica = open(&dir.path().join("replica"), available_bytes);
            replica.follow();
            let next = || master.log(replica.appended_position(), 1, Access::Blocking).unwrap();
            while let Some(range) = next() {
                replica.append_copied(&range).unwrap();
            }

            for store in [master, replica] {
                let first = store.core.segments.find(0).unwrap();
                assert_eq!(store.last_file().base == FILE, is_closed);
                assert_eq!(first.unallocated_bytes() == 0, is_closed);
            }
        }
    }
}
