//! Background maintenance: checkpoints, disk monitoring, and deletion of expired data.

use std::io;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tracing::{error, warn};

use crate::log::segment::mapped;
use crate::retention::hold::TrailingHold;
use crate::retention::{Cleaning, CleanupResult};
use crate::shared::Core;

const TICK: Duration = Duration::from_secs(1);
/// The shorter maintenance interval while the key buffer is full. At full load, one second fills several key files.
const KEYS_TICK: Duration = Duration::from_millis(20);
const CLEANING_PERIOD_MS: u64 = 10_000;
const UNMAPPING_PERIOD_MS: u64 = 2_000;

/// The state of a disk that is full or nearly so. After each change, other topics may be the largest.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct FillState {
    is_full: bool,
    expiries: u64,
    min_position: u64,
    files: usize,
}

impl Core {
    /// The maintenance thread.
    pub(crate) fn run_maintenance(&self) {
        // Checkpoints take the locks of queues, so this thread keeps its priority.
        machine::time_slice::lengthen();
        let mut can_map = true;
        let mut last_checkpoint_ms = self.config.clock.now_ms();
        let mut last_unmapping_ms = last_checkpoint_ms;
        let mut last_needs = (0, None);
        let mut pause = TICK;
        while self.sleep.wait(pause) {
            pause = if self.keys.buffer.lock().len() >= self.config.key_items_max {
                KEYS_TICK
            } else {
                TICK
            };
            let now_ms = self.config.clock.now_ms();
            self.observe();
            // A small disk fills within one tick of the cleaner, which keeps the reserve and names the largest topics.
            let needs = (self.disk_monitor.reserve_bytes(), self.fill_state());
            if std::mem::replace(&mut last_needs, needs) != needs {
                self.kept.tier.sleep.wake();
            }
            if can_map && mapped::has_failed() {
                can_map = false;
                error!(
                    "the disk failed to read a part of the log; check the disk and replace it soon"
                );
            }
            let since = now_ms.saturating_sub(last_checkpoint_ms).max(0).unsigned_abs();
            if self.checkpoint_is_due(Duration::from_millis(since)) {
                last_checkpoint_ms = now_ms;
                if let Err(error) = self.checkpoint() {
                    warn!(%error, "cannot write a checkpoint; a restart will take longer");
                    pause = TICK;
                }
            }
            if now_ms.abs_diff(last_unmapping_ms) >= UNMAPPING_PERIOD_MS {
                last_unmapping_ms = now_ms;
                self.unmap_cold();
            }
        }
    }

    /// The thread that deletes files. Writing a kept file takes seconds, for which checkpoints must not wait.
    pub(crate) fn run_cleaner(&self) {
        let mut cleaner = Cleaner::new(self.config.clock.now_ms());
        let mut measured_ms = 0;
        let mut measured_state = None;
        while self.kept.tier.sleep.wait(TICK) {
            let now_ms = self.config.clock.now_ms();
            self.tidy_kept(now_ms);
            if let Err(error) = self.unwrap_messages() {
                warn!(%error, "cannot move preserved messages to kept files");
            }

            let state = self.fill_state();
            let is_unexplained = self.is_filling() && self.kept.largest.lock().is_none();
            if is_unexplained
                || state != measured_state
                || now_ms.abs_diff(measured_ms) >= CLEANING_PERIOD_MS
            {
                measured_ms = now_ms;
                measured_state = state;
                if let Err(error) = self.note_largest() {
                    warn!(%error, "cannot measure the topics that name their retention");
                }
            }

            if let Err(error) = cleaner.step(self, now_ms) {
                warn!(%error, "cannot delete expired log files");
            }
            self.keep_reserve(self.is_cleanup_waiting());
        }
    }

    fn fill_state(&self) -> Option<FillState> {
        let is_full = self.disk_monitor.full().is_some();
        (is_full || self.disk_monitor.is_near_margin()).then(|| FillState {
            is_full,
            expiries: self.expiries.load(Ordering::Acquire),
            min_position: self.segments.min_position(),
            files: self.segments.count(),
        })
    }

    fn checkpoint_is_due(&self, since: Duration) -> bool {
        let behind = self.durable.position().saturating_sub(self.covered.load(Ordering::Acquire));
        let something = behind > 0 || !self.dirty.lock().is_empty();
        behind >= self.config.checkpoint_bytes
            || self.tails.bytes() > self.config.queue_tail_bytes_max
            || self.keys.buffer.lock().makes_run(self.durable.position(), self.config.key_items_max)
            || (something && since >= self.config.checkpoint_interval)
    }

    /// Unmaps log files that are neither recent nor being read. Their mappings would only inflate the size of the process.
    fn unmap_cold(&self) {
        let hot_from = self.hot_from();
        for segment in self.segments.all().iter().filter(|segment| segment.end() <= hot_from) {
            segment.unmap_if_unused();
        }
    }
}

/// Starts the periodic cleanups, and resumes them in between.
#[derive(Debug)]
pub(super) struct Cleaner {
    last_ms: i64,
    /// The end of the log at the last periodic cleanup.
    last_end: u64,
    hold: TrailingHold,
    /// Whether the disk was above the limit for forced deletion after the last step.
    was_crowded: bool,
}

impl Cleaner {
    pub(super) fn new(now_ms: i64) -> Cleaner {
        Cleaner { last_ms: now_ms, last_end: 0, hold: TrailingHold::new(0), was_crowded: false }
    }

    pub(super) fn step(&mut self, core: &Core, now_ms: i64) -> io::Result<CleanupResult> {
        let cleaned = self.clean(core, now_ms);
        self.was_crowded = core.is_crowded();
        cleaned
    }

    fn clean(&mut self, core: &Core, now_ms: i64) -> io::Result<CleanupResult> {
        let held = core.holds.first();
        let end = core.durable.appended();
        let confirmed = core.visible_end();
        if now_ms.abs_diff(self.last_ms) < CLEANING_PERIOD_MS {
            let held = self.hold.follow(held, end, confirmed);
            // A replica cannot refuse sends, so it must ask its master for copies while it still has room for them.
            if !self.was_crowded && core.is_crowded() && core.log.lock().is_replica {
                return core.delete_expired(Cleaning::Scheduled, held, now_ms);
            }
            let resumed = core.resume_cleanup(held, now_ms)?;
            return if resumed.files > 0 { Ok(resumed) } else { core.delete_sparse(held, now_ms) };
        }
        // Copies that have waited for a whole period count as replicated, so that a missing replica cannot fill the disk.
        let held = self.hold.follow(held, end, confirmed.max(self.last_end));
        (self.last_ms, self.last_end) = (now_ms, end);
        core.delete_expired(Cleaning::Scheduled, held, now_ms)
    }
}
