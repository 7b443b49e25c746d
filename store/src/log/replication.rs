//! Byte-level access to the log, for replication.
//!
//! [`Store::log`] reads a range, [`Store::append_copied`] appends one, and [`Store::appended_beyond`] waits for more.
//! [`Store::durable`] waits for the disk, and [`Store::truncate`] truncates the log of a closed store.

use std::future::Future;
use std::io;
use std::os::fd::BorrowedFd;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll};

use bytes::Bytes;
use parking_lot::MutexGuard;
use protocol::light::QUEUE_ID;
use protocol::record::{self, BLANK_BYTES, Record, RecordError, blank};

use crate::error::AppendError;
use crate::log::append::Origin;
use crate::log::end::Log;
use crate::log::segment::Segment;
use crate::log::{file_size, group};
use crate::queue::RecentQueues;
use crate::queue::light::references::entered;
use crate::read::types::{Access, ReadError};
use crate::recovery::Replay;
use crate::shared::{Core, Store};

/// A range is extended to the end of a group up to this size. Such a range fits into a frame of every protocol.
const WHOLE_GROUP_BYTES_MAX: usize = 15 << 20;

/// The start position and size of a log file. A replica has the same file boundaries as its master.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogFile {
    pub base: u64,
    pub bytes: u64,
}

impl LogFile {
    pub fn end(&self) -> u64 {
        self.base.saturating_add(self.bytes)
    }
}

/// Consecutive whole records from one log file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogRange {
    pub position: u64,
    pub file: LogFile,
    pub bytes: Bytes,
}

impl LogRange {
    pub fn end(&self) -> u64 {
        self.position + self.bytes.len() as u64
    }
}

/// Why a range of the log cannot be read or appended.
#[derive(Debug, thiserror::Error)]
pub enum CopyError {
    #[error("position {position} is before the start of the log at {min}")]
    Gone { position: u64, min: u64 },
    #[error("the data is not in memory and needs a disk read")]
    Cold,
    #[error("the disk failed: {0}")]
    Io(#[from] io::Error),
    #[error("the log is damaged at {position}: {error}")]
    Damaged { position: u64, error: RecordError },
    #[error("cannot append at position {position}, because the log ends at {end}")]
    NotAtEnd { end: u64, position: u64 },
    #[error(
        "the {bytes} bytes replicated for position {position} do not belong at that position in the log"
    )]
    Misplaced { position: u64, bytes: usize },
    #[error("the store is not a replica")]
    NotACopy,
    #[error(transparent)]
    Append(#[from] AppendError),
}

impl From<ReadError> for CopyError {
    fn from(error: ReadError) -> Self {
        match error {
            ReadError::Cold => Self::Cold,
            ReadError::Io(error) => Self::Io(error),
        }
    }
}

/// The end offset of a queue whose messages have all expired.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QueueEnd {
    pub topic: Box<str>,
    pub queue_id: i32,
    pub end: i64,
}

impl Store {
    /// Reads whole records from `position` on, up to `bytes_max` bytes but at least one record. Returns `None` at the end
    /// of the log. Recent data is returned without copying.
    ///
    /// A range ends inside a group only if the group is damaged or larger than 15 MiB; see [`crate::Receiver`].
    pub fn log(
        &self,
        position: u64,
        bytes_max: usize,
        access: Access,
    ) -> Result<Option<LogRange>, CopyError> {
        self.core.log(position, bytes_max, access)
    }

    /// Writes `head` and a range from [`Store::log`] to a socket, as [`machine::file::send`] does. Sends nothing unless the
    /// range is recent, because the call could otherwise wait for the disk.
    pub fn send_log(&self, socket: BorrowedFd<'_>, head: &[u8], range: &LogRange) -> usize {
        let is_recent = range.position >= self.core.hot_from();
        self.core.segments.find(range.position).filter(|_| is_recent).map_or(0, |segment| {
            let in_file = range.position - segment.base..range.end() - segment.base;
            machine::file::send(socket, head, &segment.file, in_file)
        })
    }

    /// Reads up to `bytes_max` raw bytes of a log file from `position` on, including the padding after its last record.
    /// Stock slaves replicate in this form.
    pub fn log_bytes(&self, position: u64, bytes_max: usize) -> Result<Bytes, CopyError> {
        let core = &self.core;
        let appended = core.durable.appended();
        if position >= appended {
            return Ok(Bytes::new());
        }
        let Some(segment) = core.segments.find(position) else {
            return Err(CopyError::Gone { position, min: core.segments.min_position() });
        };
        let left = usize::try_from(segment.end().min(appended) - position).unwrap_or(usize::MAX);
        let mut buffer = vec![0; left.min(bytes_max)];
        segment.read(position, &mut buffer)?;
        Ok(buffer.into())
    }

    /// The log file that is currently being written.
    pub fn last_file(&self) -> LogFile {
        let log = self.core.log.lock();
        LogFile { base: log.segment.base, bytes: log.segment.bytes }
    }

    /// The size of a new log file.
    pub fn file_bytes(&self) -> u64 {
        self.core.file_bytes()
    }

    /// The root directory of the store.
    pub fn root(&self) -> &Path {
        &self.core.config.root
    }

    /// Resolves when the log has grown beyond `position`, or the store closes.
    pub fn appended_beyond(&self, position: u64) -> WaitAppended {
        WaitAppended { core: self.core.clone(), position }
    }

    /// Makes the store a replica, which accepts only [`Store::append_copied`].
    pub fn follow(&self) {
        self.core.log.lock().is_replica = true;
    }

    /// Makes the store a master again, which accepts ordinary appends.
    pub fn lead(&self) {
        self.core.log.lock().is_replica = false;
    }

    /// Appends records from the master's log and updates the queues and the key index. Returns the new end of the log.
    pub fn append_copied(&self, range: &LogRange) -> Result<u64, CopyError> {
        self.core.check_copied(range)?;
        let end = {
            let mut log = self.core.log.lock();
            self.core.append_copied(&mut log, range)?
        };
        self.core.durable.notify_appended(end);
        self.core.append_wakers.wake();
        Ok(end)
    }

    /// Overwrites damaged records with intact ones. The caller guarantees that they come from a replica of this log.
    pub fn repair(&self, position: u64, records: Bytes) -> Result<(), CopyError> {
        let gone = || CopyError::Gone { position, min: self.min_position() };
        let segment = self.core.segments.find(position).ok_or_else(gone)?;
        let file = LogFile { base: segment.base, bytes: segment.bytes };
        let range = LogRange { position, file, bytes: records };
        if range.end() > self.appended_position() {
            return Err(CopyError::Misplaced { position, bytes: range.bytes.len() });
        }
        self.core.check_copied(&range)?;
        // Use a separate file descriptor: a write error is reported once per descriptor, and the flusher must see it too.
        let written = std::fs::OpenOptions::new().write(true).open(&segment.path)?;
        written.write_all_at(&range.bytes, position - file.base)?;
        Ok(written.sync_data()?)
    }

    /// Whether a flush has failed with a disk error, after which the log accepts no appends.
    pub fn has_failed(&self) -> bool {
        matches!(self.core.durable.error(), Some(crate::FlushError::Disk(_)))
    }

    /// The end offsets of queues whose messages have all expired. A replica cannot derive these from the log.
    pub fn queue_ends(&self) -> Vec<QueueEnd> {
        let ended = self.core.queues.all().filter_map(|(_, queue)| {
            let state = queue.state.lock();
            let next = queue.next.load(Ordering::Relaxed);
            (next > 0 && state.min >= next).then(|| QueueEnd {
                topic: self.core.queues.topic(queue).name.clone(),
                queue_id: queue.queue_id,
                end: next,
            })
        });
        ended.collect()
    }

    /// Advances the next offset of a queue to `end`, unless it is already higher.
    pub fn continue_queue(&self, end: &QueueEnd) -> Result<(), CopyError> {
        let queue = self.core.queues.intern(&end.topic, end.queue_id).map_err(io::Error::other)?;
        self.core.skip_to_at_least(queue, end.end)?;
        Ok(())
    }
}

impl Core {
    fn log(
        &self,
        mut position: u64,
        bytes_max: usize,
        access: Access,
    ) -> Result<Option<LogRange>, CopyError> {
        let appended = self.durable.appended();
        while position < appended {
            let Some(segment) = self.segments.find(position) else {
                return Err(CopyError::Gone { position, min: self.segments.min_position() });
            };
            let file = LogFile { base: segment.base, bytes: segment.bytes };
            let end = segment.end().min(appended);
            if end - position >= BLANK_BYTES as u64 {
                let bytes = self.rest(&segment, position, end, bytes_max, access)?;
                match whole_records(&bytes, bytes_max) {
                    Ok(0) => {}
                    Ok(length) => {
                        return Ok(Some(LogRange { position, file, bytes: bytes.slice(..length) }));
                    }
                    Err(error) => return Err(CopyError::Damaged { position, error }),
                }
            }
            // The rest of the log file is padding, so continue with the next file.
            position = segment.end();
        }
        Ok(None)
    }

    /// Reads a log file from `position` on. Returns all bytes up to `end` if they are mapped, otherwise `bytes_max` bytes
    /// or at least one record with the rest of its group.
    fn rest(
        &self,
        segment: &Segment,
        position: u64,
        end: u64,
        bytes_max: usize,
        access: Access,
    ) -> Result<Bytes, CopyError> {
        if position >= self.hot_from() {
            let from = (position - segment.base) as usize;
            return Ok(segment.mapped()?.slice(from..(end - segment.base) as usize));
        }
        let left = usize::try_from(end - position).unwrap_or(usize::MAX);
        let mut buffer = vec![0; left.min(bytes_max.max(BLANK_BYTES))];
        loop {
            match access {
                Access::Blocking => segment.read(position, &mut buffer)?,
                Access::Cached if segment.read_cached(position, &mut buffer)? => {}
                Access::Cached => return Err(CopyError::Cold),
            }
            let need = match record::peek(&buffer) {
                Ok(size) => with_group(&buffer[..size]).min(left),
                Err(RecordError::Truncated { need, .. }) => need,
                Err(_) => 0,
            };
            if need <= buffer.len() || need > left {
                return Ok(buffer.into());
            }
            buffer.resize(need, 0);
        }
    }

    /// Checks that a replicated range consists of intact records whose position fields match their place.
    fn check_copied(&self, range: &LogRange) -> Result<(), CopyError> {
        let LogRange { position, file, bytes } = range;
        let damaged = |position, error| CopyError::Damaged { position, error };
        let fits = *position >= file.base
            && file.bytes >= BLANK_BYTES as u64
            && position.checked_add(bytes.len() as u64).is_some_and(|end| end <= file.end());
        if bytes.is_empty() || !fits {
            return Err(CopyError::Misplaced { position: *position, bytes: bytes.len() });
        }
        let mut rest = &bytes[..];
        let mut at = *position;
        let mut recent = RecentQueues::default();
        while !rest.is_empty() {
            let (record, size) = Record::decode(rest).map_err(|error| damaged(at, error))?;
            record.check_body().map_err(|error| damaged(at, error))?;
            if u64::try_from(record.physical_offset) != Ok(at) {
                return Err(CopyError::Misplaced { position: at, bytes: size });
            }
            // Create the queues now, so that the queue limit fails the append before anything is written.
            recent.intern(&self.queues, record.topic, record.queue_id).map_err(io::Error::other)?;
            for (name, _) in entered(&record) {
                self.queues.intern(name, QUEUE_ID).map_err(io::Error::other)?;
            }
            rest = &rest[size..];
            at += size as u64;
        }
        Ok(())
    }

    fn append_copied(
        &self,
        log: &mut MutexGuard<'_, Log>,
        range: &LogRange,
    ) -> Result<u64, CopyError> {
        let LogRange { position, file, bytes } = range;
        if log.closed {
            return Err(AppendError::Closed.into());
        }
        if !log.is_replica {
            return Err(CopyError::NotACopy);
        }
        if let Some(error) = self.durable.error() {
            return Err(AppendError::Flush(error).into());
        }
        self.switch_to_file(log, *position, *file)?;
        if *position != log.position {
            return Err(CopyError::NotAtEnd { end: log.position, position: *position });
        }
        let end = range.end();
        // The range can contain the master's own records, so a replica may use the reserve.
        self.allocate(log, end, Origin::Own)?;
        let written = log.segment.file.write_all_at(bytes, position - file.base);
        written.map_err(|error| self.write_error(error))?;
        log.position = end;
        log.zeroed = log.zeroed.max(end);
        self.durable.set_appended(end);
        let mut replay = Replay::live(self);
        let mut rest = &bytes[..];
        let mut at = *position;
        while let Ok((record, size)) = Record::decode(rest) {
            log.messages += 1;
            log.store_timestamp = log.store_timestamp.max(record.store_timestamp);
            let is_grouped = group::Mark::of(&rest[..size]).is_some();
            replay.defer_visibility(is_grouped, at);
            // The records stay in the log after an error here, and a checkpoint would then save an incomplete queue.
            replay.record(&record, size, at).map_err(io::Error::other)?;
            at += size as u64;
            if group::rest_of(&rest[..size]) == 0 {
                replay.defer_visibility(false, at);
            }
            rest = &rest[size..];
        }
        replay.defer_visibility(false, end);
        if !log.next_prepared
            && file.bytes == self.file_bytes()
            && end - file.base > file.bytes / 2
            && log.segment.unallocated_bytes() == 0
            && self.disk_monitor.claim(file.bytes, 0)
        {
            log.next_prepared = true;
            self.allocator.prepare(file.end(), file.bytes);
        }
        Ok(end)
    }

    /// Switches the log to the master's `file`, which must follow the current file unless the log is empty.
    fn switch_to_file(
        &self,
        log: &mut MutexGuard<'_, Log>,
        position: u64,
        file: LogFile,
    ) -> Result<(), CopyError> {
        let current = LogFile { base: log.segment.base, bytes: log.segment.bytes };
        if file == current {
            return Ok(());
        }
        let is_next = position == file.base;
        let made = if is_next && self.segments.min_position() == log.position {
            if position < log.position {
                // The recorded position must not be ahead of the log.
                self.abort.record(position)?;
            }
            // Replace the empty first file, because a replica has the same file boundaries as its master.
            let _ = self.segments.pop_back();
            std::fs::remove_file(&log.segment.path)?;
            let made = self.take_file(file.base, file.bytes)?;
            self.durable.begin_at(position);
            made
        } else if is_next && file.base == current.end() {
            let made = self.take_next_file(log, file.bytes)?;
            let left = current.end() - log.position;
            if left >= BLANK_BYTES as u64 {
                let left = u32::try_from(left).unwrap_or(u32::MAX);
                let at = log.position - current.base;
                log.segment.file.write_all_at(&blank(left), at)?;
            }
            self.durable.set_appended(position);
            made
        } else {
            return Err(CopyError::NotAtEnd { end: log.position, position });
        };
        if file_size::may_continue(&self.config, file.bytes) {
            self.file_bytes.store(file.bytes, Ordering::Relaxed);
        }
        self.add_file(made.clone());
        log.position = position;
        log.zeroed = position;
        log.segment = made;
        log.next_prepared = false;
        Ok(())
    }
}

/// The size of a record together with the rest of its group, unless that is too large for one range.
fn with_group(record: &[u8]) -> usize {
    let bytes = record.len() + group::rest_of(record);
    if bytes <= WHOLE_GROUP_BYTES_MAX { bytes } else { record.len() }
}

/// The size of the leading whole records and groups that fit into `bytes_max`, but at least of one. 0 at the
/// end-of-file marker.
fn whole_records(bytes: &[u8], mut bytes_max: usize) -> Result<usize, RecordError> {
    let mut length = 0;
    let mut whole = 0;
    while length < bytes.len() {
        match record::peek(&bytes[length..]) {
            Ok(size) if length == 0 || length + size <= bytes_max => {
                let record = &bytes[length..length + size];
                if length == 0 {
                    bytes_max = bytes_max.max(with_group(record));
                }
                length += size;
                if group::rest_of(record) == 0 {
                    whole = length;
                }
            }
            Err(error) if length == 0 && !matches!(error, RecordError::Blank { .. }) => {
                return Err(error);
            }
            _ => break,
        }
    }
    Ok(if whole > 0 { whole } else { length })
}

/// Resolves when the log has grown beyond a position, or the store closes.
#[derive(Debug)]
pub struct WaitAppended {
    core: Arc<Core>,
    position: u64,
}

impl Future for WaitAppended {
    type Output = ();

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        let is_done =
            || self.core.durable.appended_now() > self.position || self.core.durable.is_closed();
        if is_done() {
            return Poll::Ready(());
        }
        self.core.append_wakers.add(context.waker());
        // Check again after registering the waker, so that a concurrent append is not missed.
        if is_done() { Poll::Ready(()) } else { Poll::Pending }
    }
}
