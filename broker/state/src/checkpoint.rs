//! Decides when a journal writes a snapshot, so that a start need not read earlier events.

use std::path::PathBuf;

use machine::atomic_file;
use parking_lot::Mutex;
use store::{Hold, QueueRef, Store, Stored};

use super::journal::JournalError;

/// How old the snapshot may be before another one is written; well below what retention leaves.
pub(crate) const AFTER_MS: i64 = 6 * 3_600_000;
/// After one that failed, another is not tried for so long.
pub(crate) const REST_MS: u64 = 10_000;

/// The newest whole snapshot of what a journal says, and whether it is time for another.
#[derive(Debug)]
pub struct Checkpoint {
    queue: QueueRef,
    /// Where it begins, as a file; derived, may be lost.
    pub(crate) pointer: PathBuf,
    /// What a start would read.
    hold: Hold,
    /// Bytes of events after which there is another; or as many as the last one took, if it took more.
    after_bytes: u64,
    age: Mutex<Age>,
    /// Held while a snapshot is written: a start could not tell the parts of two apart.
    writing: Mutex<()>,
}

/// What came since the snapshot.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Age {
    /// Bytes of events.
    pub since: u64,
    /// What the snapshot itself took.
    pub bytes: u64,
    /// When the oldest record was written that a start reads, or this process asked for the first time.
    pub written_ms: Option<i64>,
    /// When another one failed.
    pub rests_since_ms: Option<i64>,
}

impl Age {
    fn limit(&self, after_bytes: u64) -> u64 {
        after_bytes.max(self.bytes)
    }
}

impl Checkpoint {
    pub fn new(store: &Store, queue: QueueRef, pointer: PathBuf, after_bytes: u64) -> Self {
        let hold = store.hold(store.min_position());
        Self { queue, pointer, hold, after_bytes, age: Mutex::default(), writing: Mutex::default() }
    }

    /// So many bytes of events were written.
    pub fn add(&self, bytes: usize) {
        self.age.lock().since += bytes as u64;
    }

    /// Whether enough was written since, or the snapshot is old or in the way, for another one.
    pub fn is_due(&self, store: &Store, now_ms: i64) -> bool {
        let mut age = self.age.lock();
        if age.rests_since_ms.is_some_and(|since| now_ms.abs_diff(since) < REST_MS) {
            return false;
        }
        // Clamp future timestamps to now.
        let written_ms = age.written_ms.map_or(now_ms, |written_ms| written_ms.min(now_ms));
        age.written_ms = Some(written_ms);
        let old = now_ms - written_ms >= AFTER_MS;
        age.since >= age.limit(self.after_bytes)
            || old && age.since > 0
            || store.is_wanted(&self.hold)
    }

    /// Another snapshot begins: what is written from now on comes after it, or belongs to it.
    pub fn begin(&self, now_ms: i64) {
        let mut age = self.age.lock();
        (age.since, age.written_ms) = (0, Some(now_ms));
    }

    /// Lets `parts` write a whole snapshot, one caller at a time. A start then reads from the record that it returns.
    pub fn write(
        &self,
        store: &Store,
        now_ms: i64,
        parts: impl FnOnce() -> Result<Stored, JournalError>,
    ) -> Result<(), JournalError> {
        let _writing = self.writing.lock();
        let begin = parts().inspect_err(|_| self.fail(now_ms))?;
        // What comes before is let go of only when nothing can take this away.
        store.flush().map_err(std::io::Error::other)?;
        assert!(begin.position < store.durable_position(), "only a durable snapshot frees the log");
        self.hold.move_to(begin.position);
        // Without it, a start reads everything that is left, and finds this as well.
        Ok(atomic_file::write_atomically(&self.pointer, begin.queue_offset.to_string().as_bytes())?)
    }

    /// It could not be written. Soon again: the one before it is what a start has to read.
    fn fail(&self, now_ms: i64) {
        let mut age = self.age.lock();
        age.since += age.limit(self.after_bytes);
        age.rests_since_ms = Some(now_ms);
    }

    /// What was written since its beginning is the snapshot itself, and does not ask for the next one.
    pub fn own(&self) {
        let mut age = self.age.lock();
        age.bytes = std::mem::take(&mut age.since);
    }

    /// Sets the size of the newest snapshot.
    pub fn set_size(&self, bytes: usize) {
        self.age.lock().bytes = bytes as u64;
    }

    /// The offset a start reads from: where the newest snapshot begins, if it `is_whole`, or everything there is.
    pub fn start(
        &self,
        store: &Store,
        is_whole: impl FnOnce(i64) -> Result<bool, JournalError>,
    ) -> Result<i64, JournalError> {
        let pointed = std::fs::read_to_string(&self.pointer).ok();
        let pointed: Option<i64> = pointed.and_then(|text| text.trim().parse().ok());
        let min = store.min_offset(self.queue);
        let max = store.max_offset(self.queue);
        let from = match pointed.filter(|at| (min..max).contains(at)) {
            Some(from) if from == min || is_whole(from)? => from,
            // The pointer outlived what it points to: everything counts again.
            _ => min,
        };
        let first = store.position_from(self.queue, from)?;
        self.hold.move_to(first.unwrap_or_else(|| store.appended_position()));
        Ok(from)
    }

    /// What a start has found out.
    pub(crate) fn set(&self, age: Age) {
        *self.age.lock() = age;
    }
}
