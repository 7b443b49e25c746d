//! Reads messages from a queue. Cached data is returned without copying, and a read blocks on the
//! disk only if the caller allows it. Callers get the messages of a batch that is stored as one
//! record, unless they ask for the batch.
//!
//! Data that was appended since the start, within the last `hot_bytes_max` of the log, is returned as slices of a
//! read-only mapping. So are earlier records if they lie close together and one `mincore` call shows that all
//! their pages are in memory. A slice keeps its file mapped, even after retention deletes it.
//!
//! Other records are read from the page cache with system calls, and the read returns `Status::Cold` if it would
//! have to wait for the disk. The caller then repeats it with `Access::Blocking` on a thread that may block,
//! which requests all scattered records at once.
//!
//! No read returns a damaged body, except to the filter `EvenDamaged`. A read of a queue ends before the record,
//! and a read that begins there fails until the record is repaired or skipped (`Repairs`). In the topics that the
//! broker itself consumes, it is dropped and reported.

pub(crate) mod cache;
mod damage;
mod fetch;
mod opening;
mod position;
pub(crate) mod types;

use std::io;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use protocol::record::Record;
use protocol::whole_batch::{self, Kind};
use smallvec::SmallVec;

use crate::log::repairs::is_intact;
use crate::queue::{QueueRef, Unit, units};
use crate::read::fetch::{Run, add_run};
use crate::read::opening::{Opening, accept_stored};
use crate::read::types::{
    Access, Entry, Filter, Limits, Read, ReadError, Status, Tally, passes_record,
};
use crate::shared::{Core, Store};

/// The number of queue entries that are read at a time.
const STEP: usize = 128;
/// The number of queue entries that a pull reads at a time. With the default size limit, a pull of
/// small messages then reads its queue file once.
const PULL_STEP: usize = 256;

impl Store {
    /// Reads the messages from `offset` on that pass the filter, from the log, a kept file or the
    /// object store. A read ends before a damaged message, and one that begins there fails.
    pub fn read(
        &self,
        queue: QueueRef,
        offset: i64,
        limits: Limits,
        access: Access,
        mut filter: impl Filter,
    ) -> io::Result<Read> {
        self.core.read(queue, offset, limits, access, &mut filter)
    }

    /// The oldest offset that can be read. After a restore, a gap can lie between it and the first message.
    pub fn min_offset(&self, queue: QueueRef) -> i64 {
        self.core.restored.min_offset(&self.core.queues.queue(queue).state.lock())
    }

    /// Like [`Store::min_offset`], but after the gap of a restore once the messages before it are deleted. Unlike
    /// [`Store::first_offset`], it locks no catalog.
    pub fn oldest_offset(&self, queue: QueueRef) -> i64 {
        self.core.queues.queue(queue).state.lock().oldest()
    }

    /// The offset the next message will get.
    pub fn max_offset(&self, queue: QueueRef) -> i64 {
        let max = self.core.queues.queue(queue).max.load(Ordering::Acquire);
        self.core.confirmed.settle();
        max
    }

    /// The log position of the first message at or after `offset`, if there is one. Reads the disk.
    pub fn position_from(&self, queue: QueueRef, offset: i64) -> io::Result<Option<u64>> {
        if let Some((_, units)) = self.core.remote_units(queue, offset, 1)? {
            return Ok(units.first().map(|unit| unit.position));
        }
        let first = self.core.unit_from(self.core.queues.queue(queue), offset)?;
        Ok(first.map(|(_, unit)| unit.position))
    }

    /// The offset of the first message at or after a log position, or the end of the queue. Reads the disk.
    pub fn offset_at(&self, queue: QueueRef, position: u64) -> io::Result<i64> {
        let mut low = self.first_offset(queue);
        let mut high = self.max_offset(queue);
        while low < high {
            let middle = low + (high - low) / 2;
            match self.position_from(queue, middle)? {
                Some(found) if found < position => low = middle + 1,
                _ => high = middle,
            }
        }
        Ok(low)
    }

    /// Returns the offset of the first queue entry at or after `from`, and up to `count`
    /// consecutive entries from there.
    pub fn units(&self, queue: QueueRef, from: i64, count: usize) -> io::Result<(i64, Vec<Unit>)> {
        if let Some(found) = self.core.remote_units(queue, from, count)? {
            return Ok(found);
        }

        let queue = self.core.queues.queue(queue);
        let mut offset = from;
        let mut found = Vec::new();
        let mut bytes = Vec::new();

        while found.len() < count {
            bytes.clear();
            let at = offset + found.len() as i64;
            let step = (count - found.len()).min(STEP);
            let Some(first) = self.core.units(queue, at, step, Access::Blocking, &mut bytes)?
            else {
                break;
            };
            if found.is_empty() {
                offset = first;
            } else if first != at {
                break;
            }
            found.extend(units(&bytes));
        }
        Ok((offset, found))
    }

    /// Whether the message at `offset` is only in the object store, or precedes the last
    /// `newest_bytes` of the log. Returns false if the answer would need a disk read.
    pub fn is_old(&self, queue: QueueRef, offset: i64, newest_bytes: u64) -> bool {
        let new_from = self.appended_position().saturating_sub(newest_bytes);

        let queue = self.core.queues.queue(queue);
        let state = queue.state.lock();
        if offset < state.min {
            return offset >= state.oldest();
        }

        let at = state.extents.partition_point(|extent| extent.end() <= offset);
        match &state.extents[at..] {
            [this, ..] if this.first_position >= new_from => return false,
            [_, next, ..] if next.first_position <= new_from => return true,
            _ => drop(state),
        }

        let mut bytes = Vec::new();
        self.core.units(queue, offset, 1, Access::Cached, &mut bytes).is_ok()
            && units(&bytes).any(|unit| !unit.is_hole() && unit.position < new_from)
    }

    /// The oldest offset of a queue that is read from the log.
    pub fn local_min_offset(&self, queue: QueueRef) -> i64 {
        self.core.queues.queue(queue).state.lock().min
    }

    /// The offset from which the local disk has every message of a queue, in the log or in kept
    /// files.
    pub fn disk_min_offset(&self, queue: QueueRef) -> i64 {
        let queue = self.core.queues.queue(queue);
        let mut first = {
            let state = queue.state.lock();
            if state.kept_min >= state.min {
                return state.min;
            }
            state.min
        };

        let catalog = self.core.kept.tier.catalog.read();
        for span in catalog.spans(&self.core.queues.topic(queue).name, queue.queue_id).iter().rev()
        {
            if span.end < first {
                break;
            }
            first = first.min(span.first);
        }
        first
    }
}

impl Core {
    fn read(
        &self,
        queue: QueueRef,
        offset: i64,
        limits: Limits,
        access: Access,
        filter: &mut dyn Filter,
    ) -> io::Result<Read> {
        let mut tally = Tally::default();
        let mut read = self.read_stored(queue, offset, limits, access, filter, &mut tally)?;
        if !tally.has_batches || accept_stored(&mut read, &tally, filter) {
            return Ok(read);
        }

        let opening = Opening::new(self, (queue, offset), limits, access, filter, &read);
        opening.run(read, tally, |offset, limits, access, filter, tally| {
            self.read_stored(queue, offset, limits, access, filter, tally)
        })
    }

    /// Reads records as they are stored. A batch that the caller must open is not filtered.
    fn read_stored(
        &self,
        queue: QueueRef,
        offset: i64,
        limits: Limits,
        access: Access,
        filter: &mut dyn Filter,
        tally: &mut Tally,
    ) -> io::Result<Read> {
        let mut attempts = 1;
        loop {
            let remote = if self.has_objects() {
                self.read_remote(queue, offset, limits, access, filter, tally)
            } else {
                Ok(None)
            };
            let read = match remote {
                Ok(Some(read)) => return Ok(read),
                Ok(None) => self.read_local(queue, offset, limits, access, filter, tally),
                // The kept file has been replaced during the read.
                Err(error) if error.kind() == io::ErrorKind::NotFound => Err(error),
                Err(error) => return Err(error),
            };
            match read {
                // Retention may delete a file between the queue lookup and the read. A retry sees
                // the new minimum offset.
                Err(_) if attempts < 3 => {
                    attempts += 1;
                    *tally = Tally::default();
                }
                done => {
                    self.confirmed.settle();
                    return done;
                }
            }
        }
    }

    fn read_local(
        &self,
        queue_ref: QueueRef,
        offset: i64,
        limits: Limits,
        access: Access,
        filter: &mut dyn Filter,
        tally: &mut Tally,
    ) -> io::Result<Read> {
        let queue = self.queues.queue(queue_ref);
        let (min_offset, oldest) = {
            let state = queue.state.lock();
            (self.restored.min_offset(&state), state.oldest())
        };
        let mut read = Read {
            status: Status::NoMatch,
            next_offset: offset,
            min_offset,
            max_offset: queue.max.load(Ordering::Acquire),
            slices: SmallVec::new(),
            entries: Vec::new(),
            bytes: 0,
            is_remote: false,
            ahead: None,
        };

        if offset > read.max_offset && self.will_skip(queue, offset) {
            return Ok(Read { status: Status::AtEnd, ..read });
        }
        if let Some((status, next_offset)) = self.out_of_range(&read, offset) {
            return Ok(Read { status, next_offset, ..read });
        }
        if offset < oldest {
            return Ok(Read { next_offset: oldest, ..read });
        }

        // If retention deletes the local file during the read, the caller retries from the object
        // store.
        let has_moved = || self.has_objects() && queue.state.lock().min > offset;
        let mut runs: SmallVec<Run, 4> = SmallVec::new();
        let chosen = Chosen { read: &mut read, runs: &mut runs, tally };
        match self.choose(queue_ref, limits, access, filter, chosen) {
            Ok(()) => {}
            Err(ReadError::Cold) => return Ok(cold(read, offset)),
            Err(ReadError::Io(error)) => return Err(error),
        }
        if tally.cached.is_some() {
            tally.has_batches = true;
            return Ok(read);
        }

        let mut fetched = self.fetch(&runs, access, &mut read.slices);
        let has_damage = match &fetched {
            Ok(()) => {
                let mut records = read.entries.iter().zip(read.records());
                records.any(|(entry, (_, record))| {
                    tally.has_batches |= whole_batch::kind(record).is_some();
                    !is_intact(record, entry.position)
                })
            }
            Err(error) => self.is_damage(error, runs.iter().map(|run| run.position)),
        };
        if has_damage {
            fetched = self.fetch_one_by_one(queue, offset, access, filter, &mut read);
            tally.has_batches = true;
        }
        match fetched {
            Ok(()) => {}
            Err(ReadError::Cold) => return Ok(cold(read, offset)),
            Err(ReadError::Io(error)) => return Err(error),
        }

        if has_moved() {
            return Err(io::ErrorKind::NotFound.into());
        }

        if !read.entries.is_empty() {
            read.status = Status::Found;
        } else if read.next_offset == offset {
            // No readable message remains in the queue: retention deleted them, or they are
            // damaged.
            if queue.state.lock().min > offset {
                read.status = Status::BelowMin;
            }
            read.next_offset = read.max_offset;
        }
        Ok(read)
    }

    /// The status and the next offset of a read whose offset has no message.
    fn out_of_range(&self, read: &Read, offset: i64) -> Option<(Status, i64)> {
        let Read { min_offset, max_offset, .. } = *read;
        if max_offset == 0 {
            Some((Status::Empty, 0))
        } else if offset < min_offset {
            Some((Status::BelowMin, min_offset))
        } else if offset == max_offset {
            Some((Status::AtEnd, offset))
        } else if offset > max_offset {
            Some((Status::BeyondEnd, max_offset))
        } else {
            None
        }
    }

    /// Scans the queue entries and selects the messages to return, until a limit is reached.
    fn choose(
        &self,
        queue_ref: QueueRef,
        limits: Limits,
        access: Access,
        filter: &mut dyn Filter,
        Chosen { read, runs, tally }: Chosen<'_>,
    ) -> Result<(), ReadError> {
        let queue = self.queues.queue(queue_ref);
        let min_position = self.segments.min_position();
        let mut messages = 0;
        let mut bytes = Vec::new();
        let mut last_position = None;

        loop {
            bytes.clear();
            let left = limits.scan.saturating_sub(tally.scanned);
            // Read one extra queue entry, to see whether the limit falls inside one of RocketMQ's
            // batches.
            let step = PULL_STEP.min(left).min(limits.messages).max(8) + 1;
            let Some(first) = self.entries(queue, read.next_offset, step, access, &mut bytes)?
            else {
                return Ok(());
            };

            // The first entry can be that of a batch that begins earlier.
            read.next_offset = read.next_offset.max(first);
            let expected = units(&bytes).len().min(limits.messages.saturating_sub(messages));
            read.entries.reserve(expected);
            runs.reserve(expected);
            for unit in units(&bytes) {
                // RocketMQ's batch repeats its entry for each offset. A read never ends inside such
                // a batch, because the next read would return the whole record again.
                let repeated = !unit.is_hole() && last_position == Some(unit.position);
                if !repeated && (messages >= limits.messages || tally.scanned >= limits.scan) {
                    return Ok(());
                }

                let offset = read.next_offset;
                let mut end = offset + 1;
                let mut count = 1;
                let wanted = if unit.is_kafka_batch() {
                    end = unit.first_offset(offset) + i64::from(unit.offsets());
                    if !filter.takes_whole(Kind::Kafka) {
                        count = (end - offset) as usize;
                        if read.entries.is_empty() && unit.position >= min_position {
                            tally.cached = self.opened.get((queue_ref, unit.position));
                        }
                        if tally.cached.is_some() {
                            tally.scan(offset, count, limits);
                            return Ok(());
                        }
                    }
                    unit.position >= min_position
                } else {
                    !repeated
                        && !unit.is_hole()
                        && unit.position >= min_position
                        && filter.by_tags(unit.tags_code)
                        && (!filter.wants_records() || self.passes(&unit, access, filter)?)
                };
                if wanted {
                    let size = unit.size as usize;
                    if !read.entries.is_empty() && read.bytes + size > limits.bytes {
                        return Ok(());
                    }
                    add_run(runs, &unit);
                    read.bytes += size;
                    last_position = Some(unit.position);
                    read.entries.push(Entry {
                        queue_offset: offset,
                        position: unit.position,
                        size: unit.size,
                        tags_code: unit.tags_code,
                    });
                }

                if wanted || repeated {
                    messages += count;
                }
                tally.scan(offset, count, limits);
                read.next_offset = end;
            }
        }
    }

    fn passes(
        &self,
        unit: &Unit,
        access: Access,
        filter: &mut dyn Filter,
    ) -> Result<bool, ReadError> {
        let run = Run { position: unit.position, bytes: unit.size as usize, messages: 1 };
        let mut slices: SmallVec<Bytes, 2> = SmallVec::new();
        match self.fetch(&[run], access, &mut slices) {
            Ok(()) => Ok(slices
                .iter()
                .all(|record| passes_record(filter, record) || Record::decode(record).is_err())),
            // Treat the damaged record as matching the filter, so that the later fetch meets it.
            Err(error) if self.is_damage(&error, [unit.position]) => Ok(true),
            Err(error) => Err(error),
        }
    }

    /// Whether the error is caused by damaged records rather than by a concurrent deletion of their
    /// log file.
    fn is_damage(&self, error: &ReadError, positions: impl IntoIterator<Item = u64>) -> bool {
        let ReadError::Io(error) = error else { return false };
        let min = self.segments.min_position();
        error.kind() == io::ErrorKind::InvalidData
            && positions.into_iter().all(|position| position >= min)
    }
}

/// The results of [`Core::choose`].
struct Chosen<'a> {
    read: &'a mut Read,
    runs: &'a mut SmallVec<Run, 4>,
    tally: &'a mut Tally,
}

fn cold(read: Read, offset: i64) -> Read {
    Read {
        status: Status::Cold,
        next_offset: offset,
        entries: Vec::new(),
        slices: SmallVec::new(),
        bytes: 0,
        ..read
    }
}
