//! Store timestamps of the messages that groups have not consumed. They are read from disk, so they are cached and the reads
//! are limited.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use store::QueueRef;

/// How long one answer may read the disk for this. The rest keeps what was last known, which is earlier than
/// what is true now, and is looked up first the next time.
const READING_MAX: Duration = Duration::from_millis(50);

/// Which message of a queue is meant.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Which {
    NotConsumed,
    NotGiven,
}

/// What was found, at which offset.
type Found = HashMap<(QueueRef, Which), (i64, i64)>;

/// By group: what was found, at which offset.
#[derive(Debug, Default)]
pub(super) struct Times {
    known: HashMap<Box<str>, Found>,
    /// The group with which the next answer begins to read.
    from: Option<Box<str>>,
}

/// The times of one answer.
#[derive(Debug)]
pub(super) struct Reading<'t> {
    times: &'t mut Times,
    fresh: HashMap<Box<str>, Found>,
    from: Option<Box<str>>,
    stopped_at: Option<Box<str>>,
    begun: Option<Instant>,
    pub outdated: i64,
}

/// Those of one group.
#[derive(Debug)]
pub(super) struct OfGroup<'r, 't> {
    reading: &'r mut Reading<'t>,
    group: &'r str,
    known: Found,
    fresh: Found,
}

impl Times {
    /// Begins an answer. Groups have to be asked for in order of their names.
    pub(super) fn read(&mut self) -> Reading<'_> {
        let from = self.from.take();
        let fresh = HashMap::new();
        let stopped_at = None;
        let begun = None;
        Reading { times: self, fresh, from, stopped_at, begun, outdated: 0 }
    }
}

impl<'t> Reading<'t> {
    pub(super) fn of_group<'r>(&'r mut self, group: &'r str) -> OfGroup<'r, 't> {
        let known = self.times.known.remove(group).unwrap_or_default();
        let fresh = HashMap::with_capacity(known.len());
        OfGroup { reading: self, group, known, fresh }
    }

    fn may_read(&mut self, group: &str, now: impl Fn() -> Instant) -> bool {
        if self.stopped_at.is_some() || self.from.as_deref().is_some_and(|from| group < from) {
            return false;
        }
        let now = now();
        if now.duration_since(*self.begun.get_or_insert(now)) < READING_MAX {
            return true;
        }
        self.stopped_at = Some(group.into());
        false
    }

    /// Keeps what was found for the next answer.
    pub(super) fn finish(self) -> i64 {
        // Those before the beginning come first then, if all behind it were reached.
        self.times.from = self.stopped_at;
        self.times.known = self.fresh;
        self.outdated
    }
}

impl OfGroup<'_, '_> {
    /// When the message at this offset was stored. `look_up` asks the store, `now` the clock.
    pub(super) fn of(
        &mut self,
        key: (QueueRef, Which),
        offset: i64,
        now: impl Fn() -> Instant,
        look_up: impl FnOnce() -> Option<i64>,
    ) -> Option<i64> {
        let known = self.known.get(&key).copied();
        let found = match known {
            Some(found) if found.0 == offset => Some(found),
            _ if self.reading.may_read(self.group, &now) => {
                look_up().map(|time_ms| (offset, time_ms))
            }
            _ => {
                self.reading.outdated += 1;
                known
            }
        };
        let (at, time_ms) = found?;
        self.fresh.insert(key, (at, time_ms));
        Some(time_ms)
    }

    pub(super) fn finish(self) {
        if !self.fresh.is_empty() {
            self.reading.fresh.insert(self.group.into(), self.fresh);
        }
    }
}
