//! Retention: selects the log files to delete, and removes their entries from the queues and the key index.
//!
//! - A log file under a `Hold` is not deleted, however old it is or however full the disk. `Store::is_wanted` shows
//!   whether a hold blocks a deletion. The log is flushed before a file is deleted.
//! - A message that its topic must keep (`tier::Owner::reserved_ms`) is durable in a kept file or in the object store
//!   before its log file is deleted. If there is no room for that, the log file stays.

pub(crate) mod disk_monitor;
pub(crate) mod hold;
mod maintenance;
pub(crate) mod replaced;
mod reserve;
pub(crate) mod room;
pub(crate) mod sleep;

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use tracing::{info, warn};

use crate::config::{DiskSpace, Retention};
use crate::index::keys::KeyItem;
use crate::kept::select::Scope;
use crate::kept::sweep::Sweep;
use crate::log::end::STORE_TIME_LEAD_MAX_MS;
use crate::log::segment::Segment;
use crate::queue::files::Extent;
use crate::queue::{Queue, UNIT, units};
use crate::retention::hold::Hold;
use crate::shared::{Core, Store};

/// Appends stop when failing checkpoints let the queue entries or keys in memory exceed their limit by these factors.
const TAILS_FACTOR_MAX: usize = 2;
const KEYS_FACTOR_MAX: usize = 16;

/// The reason why retention runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cleaning {
    /// The periodic cleanup, which follows the configured hours and disk thresholds.
    Scheduled,
    /// An administrator's request, which deletes expired files at once.
    Manual,
}

/// The log files that one cleanup deleted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CleanupResult {
    pub files: usize,
    pub bytes: u64,
}

/// The oldest log files that one step of a cleanup deletes.
#[derive(Debug, Default)]
struct Selection {
    /// The files, each with the messages that outlive it.
    files: Vec<(Arc<Segment>, Scope)>,
    /// Whether messages that have not expired must go, because the disk is nearly full.
    is_forced: bool,
}

/// A closed log file that retention may delete.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Candidate {
    pub(crate) bytes: u64,
    /// An upper bound for the store times of the messages in the file.
    pub(crate) newest_ms: Option<i64>,
}

/// For each of the oldest files, an upper bound for its store times: the time of the first message in a later file. Times
/// in the future or before an earlier file come from a wrong clock and are ignored.
fn newest(
    files: usize,
    files_max: usize,
    first_time: impl Fn(usize) -> Option<i64>,
    now_ms: i64,
) -> Vec<Option<i64>> {
    let now_ms = now_ms.saturating_add(STORE_TIME_LEAD_MAX_MS);
    let mut before = i64::MIN;
    let newest = (0..files.min(files_max)).map(|file| {
        before = before.max(first_time(file).filter(|time| *time <= now_ms).unwrap_or(before));
        let mut later = (file + 1..files).filter_map(&first_time);
        later.find(|time| (before..=now_ms).contains(time))
    });
    newest.collect()
}

/// The number of oldest files to delete. `candidates` excludes the file being written. `next_bytes` is the space that the
/// next log file still needs. Expired files are deleted if cleanup is `due` or disk space is low.
pub(crate) fn plan(
    candidates: &[Candidate],
    retention: &Retention,
    room: Option<DiskSpace>,
    next_bytes: u64,
    due: bool,
    now_ms: i64,
) -> usize {
    let needed_bytes = match next_bytes {
        0 => 0,
        next_bytes => next_bytes.saturating_add(retention.free_bytes_min),
    };
    let is_short = room.is_some_and(|room| {
        room.used_ratio() > retention.clean_ratio || room.available_bytes < needed_bytes
    });
    let expired = |file: &Candidate| {
        file.newest_ms.is_some_and(|newest| newest.saturating_add(retention.reserved_ms) < now_ms)
    };
    // Delete log files to make space for the next log file only if deleting all candidates would free enough.
    let all: u64 = candidates.iter().map(|file| file.bytes).sum();
    let helps = room.is_some_and(|room| room.available_bytes.saturating_add(all) >= needed_bytes);
    let mut count = 0;
    let mut freed = 0;
    for file in candidates.iter().take(retention.files_per_round) {
        let crowded = room.zip(retention.force_ratio).is_some_and(|(room, force_ratio)| {
            let available_bytes = (room.available_bytes + freed).min(room.total_bytes);
            (helps && available_bytes < needed_bytes)
                || DiskSpace { available_bytes, ..room }.used_ratio() > force_ratio
        });
        if !(crowded || (due || is_short) && expired(file)) {
            break;
        }
        freed += file.bytes;
        count += 1;
    }
    count
}

impl Store {
    /// Whether the disk is full, or above the ratio at which expired files are deleted at any hour.
    pub fn is_short_of_space(&self) -> bool {
        self.core.is_short_of_space()
    }

    /// Protects the log from `position` on against deletion, regardless of its age and of disk usage. On a replica the hold
    /// starts inactive; the caller moves it to the position that the master holds.
    pub fn hold(&self, position: u64) -> Hold {
        let is_replica = self.core.log.lock().is_replica;
        self.core.holds.add(if is_replica { u64::MAX } else { position })
    }

    /// The lowest log position that is protected from deletion. Replicas must keep the log from this position on too.
    pub fn held_from(&self) -> u64 {
        self.core.holds.first()
    }

    /// Whether retention, here or on a replica, would delete a log file if this hold did not protect the file.
    pub fn is_wanted(&self, hold: &Hold) -> bool {
        hold.position() < self.wanted_position()
    }

    /// The position to which holders are asked to move. A full disk has no room for the copies of later records.
    pub fn wanted_position(&self) -> u64 {
        let holds = &self.core.holds;
        let own = holds.wanted.load(Ordering::Acquire);
        own.max(holds.wanted_by_replica.load(Ordering::Acquire))
    }

    /// The end of the log files that a cleanup waits to delete because they are held, or 0. The holders of a replica's
    /// log are on its master, which gets this position for [`Store::ask_holders`].
    pub fn wanted_end(&self) -> u64 {
        let core = &self.core;
        if core.is_cleanup_waiting() { core.holds.wanted.load(Ordering::Acquire) } else { 0 }
    }

    /// Asks the holders to leave the log before `end`, which a replica has to delete.
    ///
    /// A replica whose disk stays crowded asks for the copies too, again and again. The request is therefore ignored
    /// before the copies could cost this store its own messages.
    pub fn ask_holders(&self, end: u64) {
        let Retention { clean_ratio, force_ratio, full_ratio, .. } = *self.core.retention.lock();
        let ratio_max = clean_ratio.midpoint(force_ratio.unwrap_or(full_ratio));
        if self.core.disk_monitor.room().is_some_and(|room| room.used_ratio() > ratio_max) {
            return;
        }

        // Copies go to the last file, so holders could never leave it.
        let end = end.min(self.last_file().base);
        self.core.holds.wanted_by_replica.fetch_max(end, Ordering::AcqRel);
    }

    /// Runs retention once, which deletes log files and their queue and key entries. Reads and writes the disk.
    pub fn delete_expired(&self, cleaning: Cleaning, now_ms: i64) -> io::Result<CleanupResult> {
        self.core.tidy_kept(now_ms);
        self.core.unwrap_messages()?;
        let cleaned = self.core.delete_expired(cleaning, u64::MAX, now_ms);
        self.core.keep_reserve(self.core.is_cleanup_waiting());
        self.core.note_largest()?;
        cleaned
    }

    /// Changes how long messages are kept.
    pub fn set_retention(&self, retention: Retention) {
        *self.core.retention.lock() = retention;
    }

    pub fn retention(&self) -> Retention {
        self.core.retention.lock().clone()
    }

    /// Measures the free disk space now. With `maintenance`, this happens automatically.
    pub fn observe_disk(&self) -> Option<DiskSpace> {
        self.core.observe()
    }
}

impl Core {
    /// Runs a cleanup that treats the position `held` as one more hold.
    fn delete_expired(
        &self,
        cleaning: Cleaning,
        held: u64,
        now_ms: i64,
    ) -> io::Result<CleanupResult> {
        let hour = self.config.clock.hour(now_ms);
        let due = cleaning == Cleaning::Manual || self.retention.lock().hours.contains(&hour);

        let is_short = self.is_short_of_space();
        if let Err(error) = self.sweep(Sweep { now_ms, is_due: due, is_short }) {
            warn!(%error, "cannot free the space of expired messages in the kept files");
        }
        self.close_sparse_file();
        self.delete_before(u64::MAX, held, due, now_ms)
    }

    /// Whether a hold has stopped the last cleanup.
    fn is_cleanup_waiting(&self) -> bool {
        self.holds.postponed.load(Ordering::Acquire) > 0
    }

    /// Whether the disk is so full that expired messages are deleted at any hour.
    pub(crate) fn is_short_of_space(&self) -> bool {
        let clean_ratio = self.retention.lock().clean_ratio;
        let is_above = |room: DiskSpace| room.used_ratio() > clean_ratio;
        self.disk_monitor.room().is_some_and(is_above) || self.disk_monitor.full().is_some()
    }

    /// Whether the disk is so full that messages may be deleted before they expire.
    fn is_crowded(&self) -> bool {
        let force_ratio = self.retention.lock().force_ratio;
        self.disk_monitor
            .room()
            .zip(force_ratio)
            .is_some_and(|(room, ratio)| room.used_ratio() > ratio)
    }

    /// Deletes the oldest log files if most of their messages have expired.
    fn delete_sparse(&self, held: u64, now_ms: i64) -> io::Result<CleanupResult> {
        let all = self.segments.all();
        let closed = &all[..all.len().saturating_sub(1)];
        let count = self.sparse_files(closed, self.is_short_of_space())?;
        let Some(end) = closed[..count].last().map(|last| last.end()) else {
            return Ok(CleanupResult::default());
        };

        drop(all);
        self.delete_before(end, held, false, now_ms)
    }

    /// Continues a cleanup that a hold has stopped, if the hold has moved and disk space is low. It deletes only files that
    /// the cleanup had selected, which limits the copying when holders keep every record.
    fn resume_cleanup(&self, held: u64, now_ms: i64) -> io::Result<CleanupResult> {
        let end = self.holds.postponed.load(Ordering::Acquire);
        if end == 0 || self.segments.all().first().is_none_or(|first| first.end() > held) {
            return Ok(CleanupResult::default());
        }
        self.delete_before(end, held, false, now_ms)
    }

    /// Deletes the files that [`Core::select_files`] selects, up to the log position `end`.
    fn delete_before(
        &self,
        end: u64,
        held: u64,
        due: bool,
        now_ms: i64,
    ) -> io::Result<CleanupResult> {
        let end = end.min(self.durable.appended());
        let mut cleaned = CleanupResult::default();
        loop {
            let _cleaning = self.cleaning.lock();
            self.holds.postponed.store(0, Ordering::Release);
            let Selection { mut files, is_forced } =
                self.select_files(cleaned.files, due, now_ms)?;
            files.retain(|(segment, _)| segment.end() <= end);

            // The kept messages precede those in the log.
            if is_forced && self.evict(now_ms)? {
                self.observe();
                continue;
            }

            let before = cleaned.files;
            let unlinked = self.unlink(&files, held.min(self.holds.first()), &mut cleaned);
            let deleted = cleaned.files - before;
            if let Some(position) = files[..deleted].last().map(|(segment, _)| segment.end()) {
                // The disk space is freed only when the files are closed.
                drop(files);
                self.forget_files(deleted, position)?;
            }

            // A kept file takes a part of the freed space, so the next files are selected anew.
            let has_kept = unlinked?;
            if !has_kept {
                return Ok(cleaned);
            }
        }
    }

    /// Selects the files whose time is over, or else those that have mostly expired, or else those that a full disk
    /// needs. `done` is the number of files that this cleanup has already deleted.
    fn select_files(&self, done: usize, due: bool, now_ms: i64) -> io::Result<Selection> {
        let mut retention = self.retention.lock().clone();
        retention.files_per_round = retention.files_per_round.saturating_sub(done);
        retention.free_bytes_min = self.disk_monitor.margin_bytes();
        if self.restored.suspends_expiry() {
            retention = Retention { reserved_ms: i64::MAX, force_ratio: None, ..retention };
        }
        let all = self.segments.all();
        // The last log file is still being written. A new replica has none while it replaces its first file.
        let Some((last, closed)) = all.split_last() else { return Ok(Selection::default()) };

        let first_time = |file: usize| all[file].first_time();
        let newest = newest(all.len(), retention.files_per_round, first_time, now_ms);
        let candidates: Vec<_> = closed
            .iter()
            .zip(newest)
            .map(|(segment, newest_ms)| Candidate { bytes: segment.bytes, newest_ms })
            .collect();

        let has_space = self.allocator.has_space(last.end());
        let next_bytes = if has_space { 0 } else { self.file_bytes() };
        let room = self.disk_monitor.room();
        let needed = plan(&candidates, &retention, room, next_bytes, due, now_ms);
        let expired = plan(
            &candidates,
            &Retention { force_ratio: None, ..retention },
            room,
            next_bytes,
            due,
            now_ms,
        );
        let sparse = self.sparse_files(closed, needed > expired || self.is_short_of_space())?;
        if sparse > 0 && expired == 0 {
            let files = closed[..sparse].iter().map(|segment| (segment.clone(), Scope::Unexpired));
            return Ok(Selection { files: files.collect(), is_forced: false });
        }

        let is_forced = sparse == 0 && (needed > expired || self.is_crowded());
        let files = closed.iter().zip(candidates).map(|(segment, file)| {
            let age_ms = file.newest_ms.map_or(0, |newest_ms| now_ms.saturating_sub(newest_ms));
            (segment.clone(), Scope::Promised { age_ms })
        });
        Ok(Selection {
            files: files.take(if is_forced { needed } else { expired }).collect(),
            is_forced,
        })
    }

    /// Unlinks log files in order. It stops at the first one that is still needed, and after one whose messages went to
    /// a kept file. Returns whether that was the reason.
    fn unlink(
        &self,
        files: &[(Arc<Segment>, Scope)],
        held: u64,
        cleaned: &mut CleanupResult,
    ) -> io::Result<bool> {
        for (at, (segment, scope)) in files.iter().enumerate() {
            if segment.end() > held {
                self.ask_holders(&Vec::from_iter(
                    files[at..].iter().map(|(segment, _)| segment.clone()),
                ));
                break;
            }
            // A hold moves when its records are copied to the end of the log, and a power loss must not take both. If
            // the flush fails, the deletion continues, because the flush may need the space.
            if at == 0 {
                self.flush_once();
                // A replica may not have applied the newest settings of its topics yet.
                if let Some(owner) = &self.config.owner {
                    owner.refresh();
                }
            }
            // A checkpoint must cover the file first, or recovery would have to replay a deleted file.
            if self.covered.load(Ordering::Acquire) < segment.end() {
                self.make_way(self.tails.bytes() as u64);
                self.checkpoint()?;
                if self.covered.load(Ordering::Acquire) < segment.end() {
                    break;
                }
            }

            let has_kept = self.keep_messages(segment, *scope).map_err(|error| {
                io::Error::new(error.kind(), format!("{} stays: {error}", segment.path.display()))
            })?;
            std::fs::remove_file(&segment.path)?;
            info!(path = %segment.path.display(), "deleted a log file");
            cleaned.files += 1;
            cleaned.bytes += segment.bytes;
            if has_kept {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Closes the first `count` log files, which are unlinked and end at `position`.
    fn forget_files(&self, count: usize, position: u64) -> io::Result<()> {
        self.holds.trimmed_ms.fetch_max(self.log.lock().store_timestamp, Ordering::AcqRel);
        self.note_discarded();
        // Trim the queues first, while the files are still open. A reader skips a message whose file is gone, and uses
        // the object store only for offsets below the queue's minimum.
        self.trim_queues(position);
        for _ in 0..count {
            self.segments.pop_front();
        }

        self.keys.forget_before(position)?;
        self.observe();
        Ok(())
    }

    /// Asks the holders to leave these files, so that the cleanup can continue with more than one. They may have to copy
    /// every record, so the files after the first are included only while the disk has twice the room for that.
    fn ask_holders(&self, segments: &[Arc<Segment>]) {
        let first = &segments[0];
        let full_ratio = self.retention.lock().full_ratio;
        let spare = |room: DiskSpace| (full_ratio - room.used_ratio()) * room.total_bytes as f64;
        let limit = first.base + self.disk_monitor.room().map_or(0.0, spare) as u64 / 2;
        let last = segments.iter().rfind(|it| it.end() <= limit).unwrap_or(first);
        self.holds.wanted.store(last.end(), Ordering::Release);
        self.holds.postponed.store(segments.last().unwrap_or(first).end(), Ordering::Release);
    }

    /// Removes the queue and key entries of the messages before `position`.
    pub(crate) fn forget_before(&self, position: u64) -> io::Result<()> {
        self.trim_queues(position);
        self.keys.forget_before(position)
    }

    fn trim_queues(&self, position: u64) {
        for (queue_ref, queue) in self.queues.all() {
            match self.first_at_or_after(queue, position) {
                Ok(Some((generation, min))) => {
                    let mut state = queue.state.lock();
                    if state.generation == generation {
                        self.trim(&mut state, min);
                        drop(state);
                        self.mark_dirty(queue_ref, queue);
                    }
                }
                Ok(None) => {}
                Err(error) => {
                    let topic = &self.queues.topic(queue).name;
                    let queue_id = queue.queue_id;
                    warn!(%topic, queue_id, %error, "cannot determine the first offset of a queue");
                }
            }
        }
    }

    /// The generation of the queue and its first offset at or after `position`, or `None` if the minimum is unchanged.
    pub(crate) fn first_at_or_after(
        &self,
        queue: &Queue,
        position: u64,
    ) -> io::Result<Option<(u32, i64)>> {
        let (generation, extent) = {
            let state = queue.state.lock();
            let after = state.extents.partition_point(|e| e.first_position < position);
            // The last range of queue entries that starts before the position may also have messages after the position.
            let Some(extent) = after.checked_sub(1).map(|last| state.extents[last]) else {
                let gone = state.tail.iter().take_while(|unit| unit.position < position).count();
                let min = state.offset_after(gone);
                let moved = state.extents.is_empty() && min > state.min;
                return Ok(moved.then_some((state.generation, min)));
            };
            if after == state.extents.len() {
                let gone = state.tail.iter().take_while(|unit| unit.position < position).count();
                // Trim in-memory entries only if one of their messages is deleted. Empty filler entries have no log
                // position.
                if state.tail.iter().take(gone).any(|unit| !unit.is_hole()) {
                    return Ok(Some((state.generation, state.offset_after(gone))));
                }
            }
            (state.generation, extent)
        };
        let live = self.first_live(&extent, position)?;
        Ok(Some((generation, extent.base + i64::from(live))))
    }

    fn first_live(&self, extent: &Extent, position: u64) -> io::Result<u32> {
        let mut low = 0;
        let mut high = extent.count;
        let mut unit = Vec::with_capacity(UNIT);
        while low < high {
            let middle = low + (high - low) / 2;
            let mut at = middle;
            // An empty filler entry has no log position, so use the nearest message before it.
            let is_gone = loop {
                unit.clear();
                self.files.read(extent, at, 1, true, &mut unit)?;
                match units(&unit).find(|unit| !unit.is_hole()) {
                    Some(unit) => break unit.position < position,
                    None if at == low => break true,
                    None => at -= 1,
                }
            };
            if is_gone {
                low = middle + 1;
            } else {
                high = at;
            }
        }
        Ok(low)
    }

    /// Checks the disk space and the memory used by unwritten queue entries and keys.
    pub(crate) fn observe(&self) -> Option<DiskSpace> {
        let tail_bytes = self.tails.bytes();
        let keys = self.keys.buffer.lock().len();
        let too_much = tail_bytes / TAILS_FACTOR_MAX > self.config.queue_tail_bytes_max
            || keys / KEYS_FACTOR_MAX > self.config.key_items_max;
        let bytes = tail_bytes + keys * size_of::<KeyItem>();
        // Appends take the lock of the settings, so it is not held while the disk is measured.
        let retention = self.retention.lock().clone();
        self.disk_monitor.observe(&retention, self.reserve_bytes(), too_much.then_some(bytes))
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::sync::atomic::AtomicU64;
    use std::time::Duration;

    use super::*;
    use crate::config::Disk;
    use crate::queue::Unit;
    use crate::retention::maintenance::Cleaner;
    use crate::{Clock, Config};

    const NOW: i64 = 1_700_000_000_000;
    const HOUR_MS: i64 = 3_600_000;
    const FILE: u64 = 64 << 10;

    fn check(newest_hours_ago: &[i64], used: f64, due: bool) -> usize {
        let files: Vec<_> = newest_hours_ago
            .iter()
            .map(|ago| Candidate { bytes: 10, newest_ms: Some(NOW - ago * HOUR_MS) })
            .collect();
        let room = DiskSpace { total_bytes: 1000, available_bytes: 1000 - (used * 1000.0) as u64 };
        plan(&files, &Retention::default(), Some(room), 0, due, NOW)
    }

    #[test]
    fn expired_files_go_in_the_hour_or_when_space_is_short_or_asked_for() {
        let ages = [100, 90, 73, 72, 10];
        for (used, due, expected) in
            [(0.5, false, 0), (0.5, true, 3), (0.76, false, 3), (0.86, false, 3), (0.90, false, 5)]
        {
            assert_eq!(check(&ages, used, due), expected, "{used} {due}");
        }
    }

    #[test]
    fn files_around_a_wrong_clock_are_as_old_as_what_came_next() {
        let check = |hours_ago: &[i64], expected: &[Option<i64>]| {
            let times: Vec<_> = hours_ago.iter().map(|ago| Some(NOW - ago * HOUR_MS)).collect();
            let newest = newest(times.len(), 9, |file| times[file], NOW);
            let ago = newest.iter().map(|time| time.map(|time| (NOW - time) / HOUR_MS));
            assert_eq!(ago.collect::<Vec<_>>(), expected, "{hours_ago:?}");
        };
        check(&[90, 80, 70], &[Some(80), Some(70), None]);
        let ahead = -100_000;
        check(&[90, ahead, ahead, 70], &[Some(70), Some(70), Some(70), None]);
        check(&[90, 80, ahead], &[Some(80), None, None]);
        check(&[ahead, ahead], &[None, None]);
        let long_ago = 100_000;
        check(&[90, 80, long_ago, 70], &[Some(80), Some(70), Some(70), None]);
        check(&[90, long_ago], &[None, None]);
    }

    #[test]
    fn no_message_is_let_go_of_for_the_damage_behind_it() {
        let dir = tempfile::tempdir().unwrap();
        let config =
            Config { maintenance: false, ..Config::new(dir.path(), Clock::new(|| 0, || 0)) };
        let store = Store::open(config).unwrap();
        let core = &store.core;
        let at = |position| Unit { position, size: 1, tags_code: 0 };
        let hole = Unit::HOLE;
        let all =
            [at(10), at(20), hole, hole, hole, hole, at(30), hole, at(40), at(50), hole, at(60)];
        // Put a prefix of the units into a queue file and the rest into the tail. An extent never ends with a hole.
        for in_files in (0..=all.len()).filter(|count| *count == 0 || !all[count - 1].is_hole()) {
            let queue = core.queues.queue(store.queue("t", in_files as i32).unwrap());
            let mut state = queue.state.lock();
            all.iter().for_each(|unit| state.tail.push(*unit));
            core.tails.add(all.len());
            if in_files > 0 {
                let extent = core.files.add(0, 0, &state.tail, in_files).unwrap()[0];
                core.files.write_out().unwrap();
                state.move_to_extent(extent);
            }
            drop(state);
            for position in (15..=65).step_by(10) {
                let min = core.first_at_or_after(queue, position).unwrap().unwrap().1 as usize;
                let is_live = |unit: &Unit| !unit.is_hole() && unit.position >= position;
                let is_gone = |unit: &Unit| !unit.is_hole() && unit.position < position;
                let what = (in_files, position, min);
                assert!(!all[..min].iter().any(is_live), "{what:?}");
                assert!(!all[min..].iter().any(is_gone), "{what:?}");
            }
        }
    }

    /// A store with 17 log files, on a disk for 1,000 that reports `free_files`. Its clock stands still.
    fn filled(dir: &Path, free_files: &Arc<AtomicU64>, maintenance: bool) -> Arc<Store> {
        let free_files = free_files.clone();
        let disk = Disk::new(move |_| {
            let available_bytes = free_files.load(Ordering::SeqCst) * FILE;
            Ok(DiskSpace { total_bytes: 1000 * FILE, available_bytes })
        });
        let config = Config {
            segment_bytes: FILE,
            maintenance,
            disk,
            retention: Retention { free_bytes_min: 0, ..Retention::default() },
            ..Config::new(dir, Clock::new(|| NOW, || 0))
        };
        let store = Store::open(config).unwrap();
        append(&store, 100);
        store.observe_disk();
        store
    }

    fn append(store: &Store, count: usize) {
        let mut batch = crate::Batch::new();
        let message = crate::NewMessage::plain(([127, 0, 0, 1], 1).into(), 0, &[0; 10_000]);
        store.push(&mut batch, store.queue("t", 0).unwrap(), &message).unwrap();
        for _ in 0..count {
            store.append(&mut batch, NOW).unwrap();
        }
    }

    fn leave_wanted_files(store: &Store, hold: &Hold) {
        while store.is_wanted(hold) {
            hold.move_to(hold.position() + FILE);
        }
    }

    #[test]
    fn holders_are_asked_for_as_many_files_as_the_disk_could_copy() {
        for (free_files, expected) in [(101, 1), (107, 3), (900, 10)] {
            let dir = tempfile::tempdir().unwrap();
            let store = filled(dir.path(), &Arc::new(free_files.into()), false);
            let clean = || store.delete_expired(Cleaning::Manual, 2 * NOW).unwrap().files;
            let hold = store.hold(0);
            assert_eq!(clean(), 0);
            leave_wanted_files(&store, &hold);
            assert_eq!(clean(), expected, "{free_files}");
        }
    }

    #[test]
    fn a_stopped_cleanup_resumes_for_its_own_files_while_space_is_low() {
        for (free_before, free_later, expected) in [
            (101, 101, [1; 5]),
            (107, 107, [3, 3, 3, 1, 0]),
            (130, 130, [10, 0, 0, 0, 0]),
            (101, 900, [0; 5]),
        ] {
            let dir = tempfile::tempdir().unwrap();
            let free_files = Arc::new(free_before.into());
            let store = filled(dir.path(), &free_files, false);
            let hold = store.hold(0);
            assert_eq!(store.delete_expired(Cleaning::Scheduled, NOW).unwrap().files, 0);
            free_files.store(free_later, Ordering::SeqCst);
            store.observe_disk();
            let resume = || store.core.resume_cleanup(hold.position(), NOW).unwrap().files;
            let deleted = expected.map(|_| {
                assert_eq!(resume(), 0, "the hold has not moved");
                leave_wanted_files(&store, &hold);
                resume()
            });
            assert_eq!(deleted, expected, "{free_before} {free_later}");
        }
    }

    #[test]
    fn a_file_stays_until_the_copies_are_confirmed_or_a_whole_period_has_passed() {
        for (is_confirmed, expected_second) in [(true, 12), (false, 30)] {
            let dir = tempfile::tempdir().unwrap();
            let store = filled(dir.path(), &Arc::new(101.into()), false);
            let hold = store.hold(0);
            let mut cleaner = Cleaner::new(NOW);
            let mut clean =
                |second: i64| cleaner.step(&store.core, NOW + second * 1000).unwrap().files;
            store.wait_for_confirmation();
            assert_eq!(clean(10), 0);
            append(&store, 1);
            leave_wanted_files(&store, &hold);
            assert_eq!(clean(11), 0);
            if is_confirmed {
                store.confirm(u64::MAX);
            }
            assert_eq!((12..60).find(|second| clean(*second) > 0), Some(expected_second));
        }
    }

    #[test]
    fn holders_leave_the_closed_files_that_a_replica_asks_for() {
        let dir = tempfile::tempdir().unwrap();
        let store = filled(dir.path(), &Arc::new(900.into()), false);
        let hold = store.hold(0);

        for (asked, expected) in [(0, 0), (3 * FILE, 3), (FILE, 3), (u64::MAX, 16)] {
            store.ask_holders(asked);
            leave_wanted_files(&store, &hold);
            assert_eq!(hold.position(), expected * FILE, "{asked}");
        }
    }

    #[test]
    fn a_master_makes_no_copies_for_a_replica_when_its_own_disk_is_nearly_crowded() {
        let dir = tempfile::tempdir().unwrap();
        let free_files = Arc::new(190.into());
        let store = filled(dir.path(), &free_files, false);
        let hold = store.hold(0);

        for (free, expected) in [(190, false), (210, true)] {
            free_files.store(free, Ordering::SeqCst);
            store.observe_disk();
            store.ask_holders(3 * FILE);
            assert_eq!(store.is_wanted(&hold), expected, "{free}");
        }
    }

    #[test]
    fn a_replica_asks_for_held_files_as_soon_as_its_disk_is_crowded() {
        let dir = tempfile::tempdir().unwrap();
        let free_files = Arc::new(900.into());
        let store = filled(dir.path(), &free_files, false);
        let _hold = store.hold(0);
        let mut cleaner = Cleaner::new(NOW);
        store.follow();

        for (second, free, expected) in [(1, 900, 0), (2, 107, 3 * FILE)] {
            free_files.store(free, Ordering::SeqCst);
            store.observe_disk();
            assert_eq!(cleaner.step(&store.core, NOW + second * 1000).unwrap().files, 0);
            assert_eq!(store.wanted_end(), expected);
        }
    }

    #[test]
    fn maintenance_resumes_a_cleanup_before_the_next_one_is_due() {
        let dir = tempfile::tempdir().unwrap();
        let store = filled(dir.path(), &Arc::new(101.into()), true);
        let hold = store.hold(0);
        assert_eq!(store.delete_expired(Cleaning::Scheduled, NOW).unwrap().files, 0);
        let is_done = (0..6000).any(|_| {
            leave_wanted_files(&store, &hold);
            store.core.kept.tier.sleep.wake();
            std::thread::sleep(Duration::from_millis(10));
            store.min_position() == 10 * FILE
        });
        assert!(is_done, "the log begins at {}", store.min_position());
    }

    #[test]
    fn where_the_next_file_finds_no_room_old_ones_make_it() {
        let files = vec![Candidate { bytes: 10, newest_ms: Some(NOW) }; 5];
        let retention = Retention { free_bytes_min: 7, ..Retention::default() };
        let plan = |available_bytes, next_bytes| {
            let room = DiskSpace { total_bytes: 60, available_bytes };
            plan(&files, &retention, Some(room), next_bytes, false, NOW)
        };
        for (available_bytes, next_bytes, expected) in
            [(17, 10, 0), (16, 10, 1), (16, 0, 0), (9, 20, 2), (9, 1000, 0)]
        {
            let what = (available_bytes, next_bytes);
            assert_eq!(plan(available_bytes, next_bytes), expected, "{what:?}");
        }
    }

    #[test]
    fn where_only_expired_files_may_go_others_stay_however_full_the_disk_is() {
        let file = |hours_ago| Candidate { bytes: 10, newest_ms: Some(NOW - hours_ago * HOUR_MS) };
        let retention = Retention { force_ratio: None, free_bytes_min: 7, ..Retention::default() };
        for (total_bytes, available_bytes) in [(60, 0), (60, 16), (20, 16)] {
            let room = DiskSpace { total_bytes, available_bytes };
            let plan = |files: &[_]| plan(files, &retention, Some(room), 10, false, NOW);
            assert_eq!(plan(&[file(1); 5]), 0, "{room:?}");
            assert_eq!(plan(&[file(100), file(90), file(1)]), 2, "{room:?}");
        }
    }

    #[test]
    fn without_expired_files_space_is_made_only_as_far_as_needed() {
        assert_eq!(check(&[1; 20], 0.84, false), 0);
        assert_eq!(check(&[1; 20], 0.869, false), 2);
        assert_eq!(check(&[1; 20], 0.99, false), 10);
        assert_eq!(check(&[], 0.99, true), 0);
    }
}
