//! Recovery at startup: finds the end of the log, truncates torn writes, and rebuilds derived data.
//!
//! # Invariants
//!
//! - A start truncates the log after the last complete message or group. It checks size, magic, position and body
//!   checksum. Topic and properties have no checksum, so it checks that they do not end in a zero.
//! - The truncated bytes are saved unchanged, their place is logged, and they are erased from the log so that they
//!   cannot reappear. If they cannot be saved, they are not erased and the store does not open.
//! - A start never truncates before the position that the state file covers, which was durable. If the log ends before
//!   that position, the store does not open.
//! - Damage does not end the log if its file was completely flushed and a later log file begins with a complete
//!   message. The store skips to the next record whose position field is correct, and logs this.
//! - A message with only a damaged body keeps its offset. In a full rebuild this also holds in the last file, if a
//!   complete message follows.
//! - Derived data equals the log. If any of it is missing or does not match, all of it is rebuilt. The one exception is
//!   the next offset of a queue whose last messages are expired or damaged: it comes from the readable part of the
//!   state file.
//! - A topic deletion is a record in the log, so old messages do not reappear and the topic restarts at offset 0. A
//!   stock broker writes no such record: there, a message with offset 0 in a non-empty queue marks the deletion.

pub(crate) mod abort;
mod checkpoint;
mod group;
pub(crate) mod load;
mod quarantine;
pub(crate) mod state;

use std::collections::VecDeque;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use protocol::light;
use protocol::record::{BLANK_BYTES, FIXED_HEAD, Record, RecordError, at};
use tracing::{debug, error, info, warn};

use crate::error::{OpenError, is_full};
use crate::index::keys::KeyItem;
use crate::log::confirmed::PendingOffset;
use crate::log::group::Mark;
use crate::log::segment::{Segment, is_head, sync_dir};
use crate::queue::deletion;
use crate::queue::{Queue, QueueRef, RecentQueues, Unit};
use crate::read::types::Access;
use crate::shared::Core;
use group::Found;

/// The size of one read during replay.
const CHUNK_BYTES: usize = 4 << 20;
/// The size of the first read of a log file. After a clean stop, there is nothing to replay.
const FIRST_CHUNK_BYTES: usize = 64 << 10;
/// After a failed checkpoint, this many bytes of the log are replayed before the next attempt.
const CHECKPOINT_AGAIN_BYTES: u64 = 256 << 20;
/// A gap of up to this many queue offsets is filled with empty entries. A longer gap is skipped without entries.
const HOLES_MAX: i64 = 1 << 12;

/// This file in the store root makes the next start rebuild the queues and the key index from the whole log.
pub(crate) const REBUILD: &str = "ferromq/rebuild";

/// The log files of a directory, oldest first. Those that end after `flushed_before` may not have reached the disk.
pub(crate) fn segments(
    dir: &Path,
    flushed_before: u64,
) -> Result<VecDeque<Arc<Segment>>, OpenError> {
    let io = |what| OpenError::io(what, dir);
    let mut found = Vec::new();
    for entry in std::fs::read_dir(dir).map_err(io("read"))? {
        let path = entry.map_err(io("read"))?.path();
        let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
        if name.len() == 20
            && let Ok(base) = name.parse::<u64>()
        {
            let opened = Segment::open(path.clone(), base);
            found.push(opened.map_err(OpenError::io("open", &path))?);
        }
    }
    found.sort_by_key(|segment| segment.base);
    // A power loss can keep a new file and lose the one before it. No flush has then completed beyond the gap.
    let gap = found.windows(2).position(|pair| pair[0].end() != pair[1].base);
    if let Some(last) = gap.filter(|last| found[*last].end() >= flushed_before) {
        for segment in found.split_off(last + 1).iter().rev() {
            quarantine_file(dir, segment, found[last].end())?;
        }
    }
    // A crash during the creation of a log file leaves an empty file.
    while let Some(last) = found.pop_if(|last| last.bytes == 0) {
        std::fs::remove_file(&last.path).map_err(OpenError::io("remove", &last.path))?;
    }
    for pair in found.windows(2) {
        let (start, end) = (pair[0].end(), pair[1].base);
        // A shorter gap is the end of a truncated file.
        if pair[0].bytes > 0 && end.saturating_sub(start) >= pair[1].bytes.max(1) {
            let path = dir.join(crate::log::segment::file_name(start));
            return Err(OpenError::MissingFile { path, start, end });
        }
        if start != end {
            let why = format!("the previous file ends at position {start}");
            return Err(OpenError::NotALog { path: pair[1].path.clone(), why });
        }
    }
    // After a kill, these files may be only in the page cache, and a checkpoint of the recovery can refer to them.
    let unflushed = &found[found.partition_point(|segment| segment.end() <= flushed_before)..];
    if unflushed.len() > 1 {
        unflushed
            .iter()
            .try_for_each(Segment::sync)
            .and_then(|()| sync_dir(dir))
            .map_err(io("sync"))?;
    }
    Ok(found.into_iter().map(Arc::new).collect())
}

/// A sibling of the log directory, because a stock broker treats every file in that directory as a log file.
fn quarantine_folder(dir: &Path) -> PathBuf {
    dir.with_extension("cut")
}

/// Removes a log file that starts after `end`, the end of the log.
fn quarantine_file(dir: &Path, segment: &Segment, end: u64) -> Result<(), OpenError> {
    let kept = quarantine::save_file(&quarantine_folder(dir), segment);
    if let Some(path) = kept.map_err(OpenError::io("quarantine", &segment.path))? {
        warn!(path = %path.display(), end, "quarantined a log file that starts after the end of the log");
    }
    Ok(())
}

/// The position and totals that a replay of the log has reached.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ReplayProgress {
    pub(crate) end: u64,
    pub(crate) messages: u64,
    pub(crate) store_timestamp: i64,
}

impl Core {
    /// Replays the log from the record at `from` to its end or to `stop`, and rebuilds the queues and the key index.
    /// `rebuilt` means that the whole log is replayed, so most of it was durable. The saved end offset of a queue is
    /// discarded if the queue restarts at 0.
    pub(crate) fn replay(
        &self,
        from: u64,
        stop: u64,
        rebuilt: bool,
    ) -> Result<ReplayProgress, OpenError> {
        let mut progress = ReplayProgress { end: from, messages: 0, store_timestamp: 0 };
        let mut replay = Replay { opens: true, stop, rebuilt, ..Replay::live(self) };
        let mut checkpoint_from = from;
        let mut buffer = Vec::new();
        let wanted = |segment: &&Arc<Segment>| segment.end() > from && segment.base <= stop;
        'segments: for segment in self.segments.all().iter().filter(wanted) {
            progress.end = progress.end.max(segment.base);
            let mut ask = FIRST_CHUNK_BYTES;
            while segment.end() - progress.end >= BLANK_BYTES as u64 {
                let left = usize::try_from(segment.end() - progress.end).unwrap_or(usize::MAX);
                let chunk = ask.min(left);
                buffer.resize(buffer.len().max(chunk), 0);
                let bytes = &mut buffer[..chunk];
                let io = || OpenError::io("read", &segment.path);
                segment.read(progress.end, bytes).map_err(io())?;
                let next = replay.chunk(segment, bytes, &mut progress)?;
                self.checkpoint_while_replaying(&progress, &mut checkpoint_from)?;
                match next {
                    Next::More { need } => ask = need.max(CHUNK_BYTES),
                    Next::Blank => break,
                    Next::Stop => break 'segments,
                    Next::Body { size, error } => {
                        let end = progress.end;
                        let next = end + size as u64;
                        if !self.is_followed(segment, next, rebuilt).map_err(io())? {
                            info!(end, %error, "recovery found invalid data after the last record; the log ends here");
                            break 'segments;
                        }
                        error!(position = end, size, %error, "a message of the log is damaged");
                        replay.taken_as_is = Some(end);
                    }
                    Next::EndsInZero { size } => {
                        let end = progress.end;
                        if self.is_last(segment, end + size as u64).map_err(io())? {
                            info!(
                                end,
                                "recovery found a partially written message; the log ends here"
                            );
                            break 'segments;
                        }
                        replay.taken_as_is = Some(end);
                    }
                    Next::Torn(error) => {
                        let end = progress.end;
                        if !self.is_followed(segment, segment.end(), rebuilt).map_err(io())? {
                            let mut next = [0; BLANK_BYTES];
                            segment.read(end, &mut next).map_err(io())?;
                            if next == [0; BLANK_BYTES] {
                                debug!(end, "recovery found the end of the log");
                            } else {
                                info!(end, %error, "recovery found invalid data after the last record; the log ends here");
                            }
                            break 'segments;
                        }
                        progress.end = next_head(segment, end + 1).map_err(io())?;
                        let to = progress.end;
                        error!(from = end, to, %error, "skipping a damaged range of the log");
                        self.repairs
                            .note_final(end, &"a range of the log, whose messages are lost");
                    }
                }
            }
            progress.end = segment.end();
        }
        Ok(progress)
    }

    /// Whether an intact record follows `from`, so that damage before it is not a torn final write. The same file is
    /// searched only in a full rebuild: after a crash, the disk may have kept a later part of an unflushed write. For
    /// the same reason, later files count only if this file was completely flushed.
    fn is_followed(&self, segment: &Segment, from: u64, rebuilt: bool) -> io::Result<bool> {
        let record = |segment: &Segment, position| {
            let end = segment.end();
            self.read_record(segment, position, end, Access::Blocking).map_err(io::Error::from)
        };
        let mut next = from;
        while rebuilt && next < segment.end() {
            let Some(bytes) = record(segment, next)? else { break };
            let Ok((record, size)) = Record::decode(&bytes) else { break };
            if record.check_body().is_ok() {
                return Ok(true);
            }
            next += size as u64;
        }
        if segment.end() > self.abort.flushed_before {
            return Ok(false);
        }
        for later in self.segments.all().iter().filter(|later| later.base >= segment.end()) {
            let bytes = record(later, later.base)?.unwrap_or_default();
            if Record::decode(&bytes).is_ok_and(|(record, _)| record.check_body().is_ok()) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Whether the record that ends at `end` is the last record in the log.
    fn is_last(&self, segment: &Segment, end: u64) -> io::Result<bool> {
        let mut next = [0; BLANK_BYTES];
        if segment.end() - end >= BLANK_BYTES as u64 {
            segment.read(end, &mut next)?;
        }
        Ok(next == [0; BLANK_BYTES] && !self.is_followed(segment, segment.end(), false)?)
    }

    /// Writes a checkpoint when the replay holds too much in memory. It also saves the progress of a long replay.
    fn checkpoint_while_replaying(
        &self,
        progress: &ReplayProgress,
        from: &mut u64,
    ) -> Result<(), OpenError> {
        let full = self.tails.bytes() > self.config.queue_tail_bytes_max
            || self.keys.buffer.lock().len() > self.config.key_items_max;
        if !full || progress.end < *from {
            return Ok(());
        }
        for segment in self.segments.overlapping(0, progress.end).iter().rev().take(2) {
            segment.file.sync_data().map_err(OpenError::io("sync", &segment.path))?;
        }
        let mut state = self.state.lock();
        if let Err(error) = self.checkpoint_at(&mut state, progress.end, progress.store_timestamp) {
            // On a full disk, keep the state in memory and continue the replay.
            warn!(%error, "cannot write a checkpoint during recovery");
            *from = progress.end + CHECKPOINT_AGAIN_BYTES;
        }
        Ok(())
    }

    /// Quarantines and erases all data after the end of the log, so that a later start cannot mistake it for messages.
    pub(crate) fn cut(&self, end: u64) -> Result<Arc<Segment>, OpenError> {
        let mut later = Vec::new();
        let mut last = None;
        for segment in self.segments.all() {
            if segment.base > end || (segment.base == end && last.is_some()) {
                later.push(segment);
            } else {
                last = Some(segment);
            }
        }
        for segment in later.iter().rev() {
            quarantine_file(&self.config.commit_log, segment, end)?;
            self.segments.pop_back();
        }
        let last = last.expect("the store has a first log file");
        if end < last.end() {
            let io = |what| OpenError::io(what, &last.path);
            match quarantine::save_rest(&quarantine_folder(&self.config.commit_log), &last, end) {
                Ok(Some(path)) => {
                    warn!(path = %path.display(), end, "quarantined the data after the end of the log in a separate file");
                }
                Ok(None) => {}
                // Later log files contain no intact record, so a failure to quarantine them does not prevent the start.
                Err(error) if is_full(&error) => {
                    warn!(end, %error, "the disk is full, so recovery cannot keep a copy of the data that it truncates from the log");
                }
                Err(error) => return Err(io("quarantine the end of")(error)),
            }
            last.wipe_from(end).map_err(io("truncate"))?;
            last.file.sync_all().map_err(io("sync"))?;
        }
        sync_dir(&self.segments.dir).map_err(OpenError::io("sync", &self.segments.dir))?;
        Ok(last)
    }
}

enum Next {
    /// The next record needs this many bytes in the buffer.
    More {
        need: usize,
    },
    Blank,
    /// The replay has reached its stop position, or an unfinished group that ends the log.
    Stop,
    /// The record is well-formed, but the checksum of its body is wrong.
    Body {
        size: usize,
        error: RecordError,
    },
    /// The end of the record may be missing: see [`ends_in_zero`].
    EndsInZero {
        size: usize,
    },
    Torn(RecordError),
}

/// No checksum covers the topic and the properties. An interrupted write leaves zeros at their end, whereas a complete
/// record ends with a name character or a separator.
fn ends_in_zero(record: &Record<'_>) -> bool {
    record.properties.last().or_else(|| record.topic.as_bytes().last()) == Some(&0)
}

/// Searches a log file from `from` on for the next record header or end-of-file marker. Returns the end of the file if
/// there is none.
fn next_head(segment: &Segment, from: u64) -> io::Result<u64> {
    let end = segment.end();
    let mut piece = Vec::new();
    let mut at = from;
    while end - at >= BLANK_BYTES as u64 {
        let length = usize::try_from(end - at).unwrap_or(usize::MAX).min(CHUNK_BYTES);
        piece.resize(length, 0);
        segment.read(at, &mut piece)?;
        let found = (0..length).find(|skip| is_head(&piece[*skip..], at + *skip as u64, end));
        if let Some(skip) = found {
            return Ok(at + skip as u64);
        }
        if at + length as u64 == end {
            break;
        }
        // Overlap the chunks, because a header may span two of them.
        at += (length - FIXED_HEAD) as u64;
    }
    Ok(end)
}

/// Adds records of the log to the queues and the key index.
pub(crate) struct Replay<'a> {
    core: &'a Core,
    queues: RecentQueues,
    keys: Vec<u32>,
    /// The position of a record that keeps its queue offset although it looks damaged.
    taken_as_is: Option<u64>,
    stop: u64,
    /// True during recovery at startup, when no other thread uses the store and `lost_ends` may have entries.
    opens: bool,
    /// Whether the whole log is replayed.
    rebuilt: bool,
    /// The groups before this position need no further check.
    checked_to: u64,
    /// The end of the last group whose records were all found intact.
    intact_to: u64,
    /// The last log file that was found to need a check of its groups, by its first position.
    checked_file: Option<u64>,
    group_bytes: Vec<u8>,
    /// Whether new queue entries become visible only at the end of their group, and those entries.
    defers: bool,
    deferred: Vec<PendingOffset>,
}

impl<'a> Replay<'a> {
    /// Creates a replay for records that a running replica appends.
    pub(crate) fn live(core: &'a Core) -> Self {
        Replay {
            core,
            queues: RecentQueues::default(),
            keys: Vec::new(),
            taken_as_is: None,
            stop: u64::MAX,
            opens: false,
            rebuilt: false,
            checked_to: 0,
            intact_to: 0,
            checked_file: None,
            group_bytes: Vec::new(),
            defers: false,
            deferred: Vec::new(),
        }
    }

    /// Sets whether the next records stay invisible to readers. With `false`, the records that were kept invisible
    /// become visible together; `position` is their end.
    pub(crate) fn defer_visibility(&mut self, defers: bool, position: u64) {
        self.defers = defers;
        if !defers {
            self.core.make_visible_together(&mut self.deferred, position);
        }
    }

    /// Whether the log continues with the group that occupies `bytes` bytes from `start` on. Otherwise it ends at `start`.
    fn keeps_group(&mut self, segment: &Segment, start: u64, bytes: usize) -> io::Result<bool> {
        // A defect in a file that was completely flushed is damage to durable data.
        if self.checked_file != Some(segment.base)
            && self.core.is_followed(segment, segment.end(), false)?
        {
            self.checked_to = segment.end();
            return Ok(true);
        }
        self.checked_file = Some(segment.base);
        let end = start + bytes as u64;
        self.checked_to = end;
        match group::check(segment, start, bytes, &mut self.group_bytes)? {
            Found::Whole => self.intact_to = end,
            Found::Abandoned { end } => self.checked_to = end,
            // As with a single record, only a full rebuild can meet damage to durable data in the last file.
            Found::Damaged { has_hole }
                if self.rebuilt
                    && !(has_hole && self.core.abort.exists())
                    && self.core.is_followed(segment, end, true)? => {}
            Found::Damaged { .. } | Found::Unfinished => {
                info!(
                    end = start,
                    "recovery found a partially written group; the log ends before it"
                );
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Replays the complete records in a chunk of a log file. The chunk begins at `progress.end`.
    fn chunk(
        &mut self,
        segment: &Segment,
        bytes: &[u8],
        progress: &mut ReplayProgress,
    ) -> Result<Next, OpenError> {
        let left = usize::try_from(segment.end() - progress.end).unwrap_or(usize::MAX);
        let mut at = 0;
        loop {
            if progress.end >= self.stop {
                return Ok(Next::Stop);
            }
            let rest = &bytes[at..];
            let (record, size) = match Record::decode(rest) {
                Ok(decoded) => decoded,
                Err(RecordError::Truncated { need, .. }) if at > 0 => {
                    return Ok(Next::More { need });
                }
                Err(error @ RecordError::Truncated { need, .. }) => {
                    // Trust the size field only if the position field is correct.
                    let position = rest.get(at::PHYSICAL_OFFSET..at::PHYSICAL_OFFSET + 8);
                    let here = position == Some(&progress.end.to_be_bytes()[..]);
                    return Ok(if here && need <= left && need > rest.len() {
                        Next::More { need }
                    } else {
                        Next::Torn(error)
                    });
                }
                Err(RecordError::Blank { .. }) => return Ok(Next::Blank),
                Err(error) => return Ok(Next::Torn(error)),
            };
            if u64::try_from(record.physical_offset) != Ok(progress.end) {
                return Ok(Next::Torn(RecordError::Magic(0)));
            }
            if let Some(mark) = Mark::of(&rest[..size]).filter(|_| progress.end >= self.checked_to)
            {
                let keeps = self.keeps_group(segment, progress.end, size + mark.rest);
                if !keeps.map_err(|error| OpenError::io("read", &segment.path)(error))? {
                    return Ok(Next::Stop);
                }
            }
            let is_accepted =
                progress.end < self.intact_to || self.taken_as_is == Some(progress.end);
            if self.core.config.check_bodies
                && !is_accepted
                && let Err(error) = record.check_body()
            {
                return Ok(Next::Body { size, error });
            }
            if !is_accepted && ends_in_zero(&record) {
                return Ok(Next::EndsInZero { size });
            }
            if progress.end + size as u64 > self.stop {
                return Ok(Next::Stop);
            }
            self.record(&record, size, progress.end)?;
            at += size;
            progress.end += size as u64;
            progress.messages += 1;
            progress.store_timestamp = progress.store_timestamp.max(record.store_timestamp);
        }
    }

    pub(crate) fn record(
        &mut self,
        record: &Record<'_>,
        size: usize,
        position: u64,
    ) -> Result<(), OpenError> {
        if let Some(topic) = deletion::deleted_topic(record) {
            self.core.reset_topic(topic, position);
            for (_, queue_ref) in self.core.queues.of_topic(topic) {
                self.forget_lost_end(queue_ref);
            }
        }
        let queue_ref = self.queues.intern(&self.core.queues, record.topic, record.queue_id)?;
        let queue = self.core.queues.queue(queue_ref);
        let topic = self.core.queues.topic(queue);
        self.keys.clear();
        let index_fields =
            self.core.index_fields(topic, record.sys_flag, record.properties, &mut self.keys);
        let mut buffer = self.core.keys.buffer.lock();
        for hash in &self.keys {
            buffer.push(KeyItem::new(*hash, position, record.store_timestamp));
        }
        drop(buffer);
        if index_fields.offsets == 0 {
            return Ok(());
        }
        let unit = Unit {
            position,
            size: u32::try_from(size).expect("a record size is 31 bits"),
            tags_code: index_fields.tags.code(record.store_timestamp, record.queue_offset),
        };
        let io = |error| OpenError::io("write the queues in", &self.core.config.root)(error);
        self.enter(queue_ref, queue, record.queue_offset, index_fields.offsets, unit)
            .map_err(io)?;
        let (names, offsets) = index_fields.lights.unwrap_or_default();
        for (name, offset) in light::entered(names, offsets) {
            let queue_ref = self.core.queues.intern(name, light::QUEUE_ID)?;
            self.enter(queue_ref, self.core.queues.queue(queue_ref), offset, 1, unit)
                .map_err(io)?;
        }
        Ok(())
    }

    /// Drops the end offset saved for a queue before a rebuild. Skipped after recovery, as it could deadlock a
    /// checkpoint.
    fn forget_lost_end(&self, queue_ref: QueueRef) {
        if self.opens {
            let mut file = self.core.state.lock();
            if !file.is_restored {
                file.lost_ends.remove(&queue_ref);
            }
        }
    }

    fn enter(
        &mut self,
        queue_ref: QueueRef,
        queue: &Queue,
        queue_offset: i64,
        offsets: u16,
        unit: Unit,
    ) -> io::Result<()> {
        let mut state = queue.state.lock();
        let next = state.end();
        if queue_offset == 0 && next > 0 {
            // A stock broker deleted and recreated the topic. Unlike FerroMQ, RocketMQ does not record deletions in the
            // log.
            self.core.reset_queue(queue, &mut state, unit.position);
            self.forget_lost_end(queue_ref);
        } else if queue_offset < next {
            warn!(
                queue_offset,
                next,
                position = unit.position,
                "two messages in the log have the same queue offset"
            );
            return Ok(());
        }
        let mut pushed = 0;
        let gap = queue_offset - state.end();
        if gap > 0 {
            if state.is_empty() || gap > HOLES_MAX {
                self.core.skip_to(&mut state, queue_offset)?;
            } else {
                (0..gap).for_each(|_| state.tail.push(Unit::HOLE));
                pushed += usize::try_from(gap).expect("at most HOLES_MAX");
            }
        }
        pushed += state.enter(unit, offsets);
        let end = state.end();
        self.core.tails.add(pushed);
        queue.next.store(end, Ordering::Relaxed);
        let unit_end = unit.position + u64::from(unit.size);
        let generation = state.generation;
        if self.defers {
            let offset = PendingOffset { end: unit_end, queue: queue_ref, generation, max: end };
            offset.add_to(&mut self.deferred);
        } else {
            self.core.make_visible(queue_ref, queue, generation, end, unit_end);
        }
        drop(state);
        self.core.mark_dirty(queue_ref, queue);
        Ok(())
    }
}
