//! A view of the store at one log position, from which a backup is copied while appends continue.

use std::io;
use std::sync::atomic::Ordering;

use crate::kept::copy::KeptFiles;
use crate::log::replication::{LogFile, QueueEnd};
use crate::retention::hold::Hold;
use crate::shared::{Core, Store};
use crate::tier::archive::Archive;
use crate::tier::ends;

/// This file exists in the store root while a backup is being restored.
pub const UNFINISHED_RESTORE: &str = "restore.unfinished";
/// A restore leaves this file in the store root, with the end of the log and the restored time in milliseconds. The first
/// master records the restore in its state, and deletes the file.
pub const PENDING_RESTORE: &str = "restore.pending";

/// The contents of a store at one moment.
#[derive(Debug)]
pub struct BackupView {
    /// Protects `files` from retention.
    pub hold: Hold,
    /// The log files up to `end`, oldest first.
    pub files: Vec<LogFile>,
    /// The end of the log, which is never inside an atomic group.
    pub end: u64,
    /// The store time of the last record.
    pub last_ms: i64,
    /// When the store last discarded data, on its disk or in tiered storage; 0 if it has not since it was opened.
    pub trimmed_ms: i64,
    /// The queue offsets that cannot be derived from `files`, for [`decode_offsets`].
    pub offsets: Vec<u8>,
    /// The objects of tiered storage that precede `files`.
    pub archive: Archive,
    /// The kept files that precede `files`.
    pub kept: KeptFiles,
}

impl Store {
    /// Describes the current contents of the store. Waits for a running cleanup.
    pub fn backup_view(&self) -> io::Result<BackupView> {
        let core = &self.core;
        // A cleanup that has already read the holds would delete files in spite of the new one.
        let _cleaning = core.cleaning.lock();
        let start = core.segments.min_position();
        let hold = core.holds.add(start);
        let (end, last_ms) = {
            let log = core.log.lock();
            (log.position, log.store_timestamp)
        };
        let segments = core.segments.all();
        let files = segments.iter().filter(|it| it.base == start || it.base < end);
        let offsets = core.queues.all().filter_map(|(_, queue)| {
            let state = queue.state.lock();
            // A queue that ends with a gap continues after it. Any other continues at least at its first message.
            let ends_with_gap = state.tail.is_empty()
                && state.extents.last().is_some_and(|last| last.end() < state.tail_base);
            let offset = if ends_with_gap { state.tail_base } else { state.min };
            (offset > 0).then(|| (&*core.queues.topic(queue).name, queue.queue_id, offset))
        });
        // The time is read afterwards, so that it covers every object that the list lacks.
        let archive = core.archive_before(start)?;
        let kept = self.kept_files();
        Ok(BackupView {
            hold,
            files: files.map(|it| LogFile { base: it.base, bytes: it.bytes }).collect(),
            end,
            last_ms,
            trimmed_ms: core.holds.trimmed_ms.load(Ordering::Acquire),
            offsets: ends::encode(offsets),
            archive,
            kept,
        })
    }
}

impl Core {
    /// Records that a later backup cannot restore any earlier time by itself.
    pub(crate) fn note_discarded(&self) {
        self.holds.trimmed_ms.fetch_max(self.config.clock.now_ms(), Ordering::AcqRel);
    }
}

/// Decodes [`BackupView::offsets`]. A restore passes each entry to [`Store::continue_queue`].
pub fn decode_offsets(bytes: &[u8]) -> Option<Vec<QueueEnd>> {
    let ends = ends::decode(bytes)?.into_iter();
    let ends =
        ends.map(|((topic, queue_id), end)| QueueEnd { topic: Box::from(&*topic), queue_id, end });
    Some(ends.collect())
}
