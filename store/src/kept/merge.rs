//! Merges small neighbouring kept files. Memory and the time of a start depend on the number of queues in each file.
//!
//! No file of a merge has more than half of its bytes, so each merge at least doubles the size of a message's file. That
//! limits how often a message is copied.

use std::io;
use std::ops::Range;

use tracing::{info, warn};

use crate::config::{DiskSpace, Retention};
use crate::kept::rebuild::without_replicas;
use crate::kept::state::Writer;
use crate::shared::Core;
use crate::tier::manifest::Entry;

/// The maximum size of a merged file. It is also at most a 32nd of the disk.
const MERGED_BYTES_MAX: u64 = 64 << 20;
const DISK_DIVISOR: u64 = 32;
/// A merge waits for this many files, unless no further one can join them.
const FILES_MIN: usize = 8;
/// The maximum number of files in one merge. All of them are open.
const FILES_MAX: usize = 32;
/// The messages of a queue leave a file together, so the files of a merge are at most this far apart in time.
const TIME_MS_MAX: u64 = 24 * 3_600_000;
/// A larger file is merged only if its index shows that it has little data for each queue.
const SMALL_BYTES_MAX: u64 = 1 << 20;
const BYTES_PER_INDEX_BYTE_MAX: u64 = 256;
const RETRY_MS: u64 = 60_000;

fn is_small(entry: &Entry) -> bool {
    entry.bytes <= SMALL_BYTES_MAX.max((entry.bytes - entry.index_at) * BYTES_PER_INDEX_BYTE_MAX)
}

/// Selects the next files to merge. `is_ready` excludes files.
fn plan(
    entries: &[Entry],
    bytes_max: u64,
    is_ready: &dyn Fn(&Entry) -> bool,
) -> Option<Range<usize>> {
    (0..entries.len()).find_map(|start| {
        let first = &entries[start];
        let mut bytes = 0;
        let mut largest = 0;
        let mut balanced = 0;
        let mut is_closed = false;
        for (count, entry) in (1..).zip(&entries[start..]) {
            bytes += entry.bytes;
            largest = largest.max(entry.bytes);
            // A file stores log positions as distances of 32 bits.
            is_closed = u32::try_from(entry.end() - first.position).is_err()
                || bytes > bytes_max
                || count > FILES_MAX
                || entry.newest_ms.abs_diff(first.newest_ms) > TIME_MS_MAX
                || !is_small(entry)
                || !is_ready(entry);
            if is_closed {
                break;
            }
            if largest <= bytes / 2 {
                balanced = count;
            }
        }
        (balanced >= if is_closed { 2 } else { FILES_MIN }).then_some(start..start + balanced)
    })
}

impl Core {
    /// Merges some files, if that is worthwhile and the disk has room.
    pub(super) fn merge_kept(&self) {
        let mut writer = self.kept.writer.lock();
        let now_ms = self.config.clock.now_ms();
        let is_resting = writer.merge_failed_ms.is_some_and(|it| now_ms.abs_diff(it) < RETRY_MS);
        // A backup keeps the replaced files on the disk.
        if !self.has_objects() || is_resting || self.kept.is_pinned() {
            return;
        }

        if let Err(error) = self.merge_next(&mut writer) {
            writer.merge_failed_ms = Some(now_ms);
            warn!(%error, "cannot merge kept files");
        }
    }

    /// Whether a temporary copy of this size can neither fill the disk nor force a deletion.
    fn has_room_for_copy(&self, bytes: u64) -> io::Result<bool> {
        let Retention { force_ratio, full_ratio, .. } = *self.retention.lock();
        let room = self.config.disk.room(&self.config.root)?;
        let available_bytes = room.available_bytes.saturating_sub(bytes);
        let ratio = DiskSpace { available_bytes, ..room }.used_ratio();
        Ok(ratio < force_ratio.unwrap_or(full_ratio).min(full_ratio)
            && self.check_spare_room(bytes).is_ok())
    }

    fn merge_next(&self, writer: &mut Writer) -> io::Result<()> {
        let Some(room) = self.disk_monitor.room() else { return Ok(()) };
        let bytes_max = MERGED_BYTES_MAX.min(room.total_bytes / DISK_DIVISOR);
        let log_start = self.segments.min_position();
        let entries = {
            let catalog = self.kept.tier.catalog.read();
            // A truncation of the log drops the files that reach beyond the cut.
            let old =
                catalog.manifest.entries.iter().take_while(|entry| entry.position < log_start);
            let old = Vec::from_iter(old.copied());
            let is_ready = |entry: &Entry| {
                entry.end() <= log_start
                    && !catalog.unindexed.contains(&entry.position)
                    && !self.repairs.has_any(entry.position..entry.end())
            };
            plan(&old, bytes_max, &is_ready).map(|files| old[files].to_vec())
        };
        let Some(entries) = entries else { return Ok(()) };
        let bytes = entries.iter().map(|entry| entry.bytes).sum();
        // The deletion of a topic hides its messages before it is final.
        if !self.has_room_for_copy(bytes)? || !self.may_expire_kept() {
            return Ok(());
        }

        let sources = entries.iter().map(|entry| self.listed_source(*entry));
        let sources = sources.collect::<io::Result<Vec<_>>>()?;
        let file = self.rebuild(writer, &sources, &mut without_replicas, false)?;
        drop(sources);

        self.replace(writer, &entries, &file)?;
        info!(
            file = file.0.name(),
            files = entries.len(),
            bytes = file.0.bytes,
            "merged kept files"
        );
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Adds a file of 100 KiB for each log file. Returns the number of files that remain, and the bytes that merges write
    /// for each added byte.
    fn simulate(log_files: u64, log_file_bytes: u64) -> (usize, u64) {
        const BYTES: u64 = 100 << 10;
        let mut entries = Vec::new();
        let mut written = 0;
        for number in 0..log_files {
            let position = number * log_file_bytes;
            let file_bytes = log_file_bytes as u32 - 8;
            entries.push(Entry { position, file_bytes, bytes: BYTES, ..Entry::default() });

            while let Some(files) = plan(&entries, MERGED_BYTES_MAX, &|_| true) {
                let first = entries[files.start];
                let file_bytes =
                    u32::try_from(entries[files.end - 1].end() - first.position).unwrap();
                let bytes = entries[files.clone()].iter().map(|entry| entry.bytes).sum();
                written += bytes;
                entries.splice(files, [Entry { file_bytes, bytes, ..first }]);
            }
        }
        (entries.len(), written / (log_files * BYTES))
    }

    #[test]
    fn merges_leave_few_files_and_copy_each_byte_a_few_times() {
        let (files, copies) = simulate(2000, 1 << 20);
        assert!(files <= 20 && copies <= 6, "{files} files, {copies} copies");

        let (files, _) = simulate(401, 1 << 30);
        assert_eq!(files, 101, "a file covers less than 4 GiB of the log");
    }
}
