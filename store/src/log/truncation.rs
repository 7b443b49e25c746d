//! Truncates the log, together with everything that was derived from the removed part.
//!
//! A replica does this when its log diverges from the master's. The steps are crash-safe: save the request in a file, write
//! a checkpoint without the removed part, truncate the log, and delete the request. If an open finds the request file, it
//! repeats the steps.

use std::collections::HashMap;
use std::io;
use std::path::Path;
use std::sync::atomic::Ordering;

use protocol::light::QUEUE_ID;
use protocol::record::{Record, sys_flag};
use tracing::info;

use crate::error::OpenError;
use crate::kept::unwrap::is_adoption;
use crate::queue::deletion;
use crate::queue::files::Extent;
use crate::queue::light::references::entered;
use crate::queue::{QueueRef, State};
use crate::read::types::Access;
use crate::recovery::ReplayProgress;
use crate::recovery::load::Coverage;
use crate::recovery::state::{Marker, StateFile};
use crate::shared::{Core, Store};
use crate::{level, migration};

/// The file that stores the position of a requested log truncation until the truncation is complete.
const FILE: &str = "ferromq/cut";

impl Store {
    /// Makes the next open truncate the log at `position`, which must be the start of a record. The store must be closed.
    pub fn truncate(root: &Path, position: u64) -> io::Result<()> {
        let text = format!("{position}{}", migration::bar(level::read(root)?));
        machine::atomic_file::write_atomically(&root.join(FILE), text.as_bytes())
    }
}

/// The position of a requested truncation, if there is one.
pub(crate) fn wanted(root: &Path) -> Result<Option<u64>, OpenError> {
    let path = root.join(FILE);
    let text = match std::fs::read_to_string(&path) {
        Ok(text) => text,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(OpenError::io("read", path)(error)),
    };
    let position = Some(migration::without_bar(&text).trim()).filter(|text| !text.is_empty());
    position
        .map(str::parse)
        .transpose()
        .map_err(|_| OpenError::io("read", path)(io::ErrorKind::InvalidData.into()))
}

/// A summary of the part of the log that is being truncated.
#[derive(Debug, Default)]
struct Suffix {
    /// The first removed offset of each queue, which becomes its end offset.
    firsts: HashMap<QueueRef, i64>,
    /// Whether the truncated part of the log deletes a topic or adopts messages. Both remove queue entries, which only a
    /// full replay recovers.
    has_deletions: bool,
}

impl Core {
    /// Removes the queue and key entries at and after `cut`. Returns how much of the log the state file still covers.
    pub(crate) fn shorten(
        &self,
        file: &mut StateFile,
        covered: Option<Coverage>,
        cut: u64,
    ) -> Result<Option<Coverage>, OpenError> {
        let min = self.segments.min_position();
        if cut < min {
            return Err(OpenError::CutTooEarly { position: cut, min });
        }
        let io = || OpenError::io("read", &self.config.commit_log);
        let suffix = self.suffix(cut)?;
        let covered = match covered {
            Some(covered) if covered.position > cut && suffix.has_deletions => {
                self.forget(file).map_err(io())?;
                None
            }
            Some(covered) if covered.position > cut => {
                for (queue, end) in &suffix.firsts {
                    self.cut_queue(*queue, *end);
                }
                let mut buffer = self.keys.buffer.lock();
                // Stale entries in key files can stay, because a query verifies each entry against the log.
                let count = buffer.before(cut);
                buffer.truncate(count);
                Some(Coverage { position: cut, ..covered })
            }
            covered => covered,
        };
        for (queue, end) in suffix.firsts {
            file.lost_ends.entry(queue).and_modify(|lost| *lost = end.min(*lost));
        }
        Ok(covered)
    }

    fn suffix(&self, cut: u64) -> Result<Suffix, OpenError> {
        let mut suffix = Suffix::default();
        for segment in self.segments.all().iter().filter(|segment| segment.end() > cut) {
            let io = || OpenError::io("read", &segment.path);
            let mut position = cut.max(segment.base);
            while position < segment.end() {
                let read = self.read_record(segment, position, segment.end(), Access::Blocking);
                let Some(bytes) = read.map_err(io::Error::from).map_err(io())? else { break };
                let Ok((record, size)) = Record::decode(&bytes) else { break };
                suffix.has_deletions |=
                    deletion::deleted_topic(&record).is_some() || is_adoption(&record);
                if sys_flag::enters_queue(record.sys_flag) {
                    let queue = self.queues.intern(record.topic, record.queue_id)?;
                    suffix.firsts.entry(queue).or_insert(record.queue_offset);
                }
                for (name, offset) in entered(&record) {
                    let queue = self.queues.intern(name, QUEUE_ID)?;
                    suffix.firsts.entry(queue).or_insert(offset);
                }
                position += size as u64;
            }
        }
        Ok(suffix)
    }

    /// Truncates a queue so that `end` is its next offset.
    fn cut_queue(&self, queue_ref: QueueRef, end: i64) {
        let queue = self.queues.queue(queue_ref);
        let mut state = queue.state.lock();
        if end >= state.end() {
            return;
        }
        state.batch_ends.entered = state.batch_ends.entered.min(end);
        if end < state.min {
            self.start_queue_at(&mut state, end);
        } else {
            self.cut_units(&mut state, end);
        }
        queue.next.store(end, Ordering::Relaxed);
        queue.max.store(end, Ordering::Release);
        drop(state);
        self.mark_dirty(queue_ref, queue);
    }

    fn cut_units(&self, state: &mut State, end: i64) {
        let keep = state.find(end).entries;
        self.tails.sub(state.tail.len().saturating_sub(keep));
        state.tail.truncate(keep);
        state.tail_base = state.tail_base.min(end);
        while let Some(last) = state.extents.last_mut().filter(|last| last.end() > end) {
            let count = u32::try_from(end - last.base).unwrap_or(0);
            self.files.release(&Extent { count: last.count - count, ..*last });
            last.count = count;
            if count == 0 {
                state.extents.pop();
            }
        }
        state.saved = state.saved.min(end);
        state.generation += 1;
    }

    /// Writes a full checkpoint at the new end of the log. This must happen before the log is truncated.
    pub(crate) fn checkpoint_truncation(&self, progress: &ReplayProgress) -> Result<(), OpenError> {
        for segment in self.segments.overlapping(0, progress.end).iter().rev().take(2) {
            segment.file.sync_data().map_err(OpenError::io("sync", &segment.path))?;
        }
        let mut state = self.state.lock();
        state.give_up();
        state.marker = Marker::default();
        let written = self.checkpoint_at(&mut state, progress.end, progress.store_timestamp);
        written.map_err(OpenError::io("write", state.path()))
    }

    pub(crate) fn finish_truncation(&self, end: u64) -> Result<(), OpenError> {
        let path = self.config.root.join(FILE);
        std::fs::remove_file(&path).map_err(OpenError::io("remove", &path))?;
        info!(end, "log truncated to match the master");
        Ok(())
    }
}
