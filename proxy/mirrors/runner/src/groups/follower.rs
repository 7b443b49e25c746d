//! Decides when the mirror may move the offset of one group in one target queue. It does no I/O;
//! `target::follow` makes the requests.

use mirror::translate::{Progress, Scans, Stop};

/// A third site may deliver a message to the target after the group has passed it at the source.
/// The translation is therefore repeated, with a pause that doubles from the minimum until it
/// exceeds the maximum.
const REPEAT_MIN_MS: i64 = 1000;
const REPEAT_MAX_MS: i64 = 3_600_000;
/// How long an offset at the target is left alone after another client has changed it.
const YIELD_MS: i64 = 10_000;

#[derive(Debug, Default)]
pub(super) struct Follower {
    /// The input and the outcome of the last translation.
    last: Option<(Progress, Stop)>,
    /// The offset at the target after that translation.
    offset: Option<i64>,
    pub(super) scans: Scans,
    repeat: Option<Repeat>,
    yield_until_ms: i64,
}

/// The next repetition of the last translation.
#[derive(Debug, Clone, Copy)]
struct Repeat {
    at_ms: i64,
    /// The pause that ends at `at_ms`.
    pause_ms: i64,
}

/// How the offset at the target compares with the last known one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Finding {
    Unchanged,
    /// Another client has moved it, and the group has not moved at the source. The offset stays.
    Reset,
    /// Another client has moved it, and the source has moved too. [`Follower::yields`] decides.
    Changed,
}

impl Follower {
    /// The time from which `target::follow` has work.
    pub(super) fn due_ms(&self, committed: i64) -> i64 {
        let repeat_ms = self.repeat.map_or(i64::MAX, |repeat| repeat.at_ms);
        self.yield_until_ms.max(if self.is_behind(committed) { 0 } else { repeat_ms })
    }

    /// Whether the group has passed messages at the source that the offset at the target does not
    /// reflect yet.
    pub(super) fn is_behind(&self, committed: i64) -> bool {
        self.last.is_none_or(|(progress, stop)| {
            progress.committed != committed || progress.copied < committed || stop == Stop::Limit
        })
    }

    pub(super) fn is_unfinished(&self) -> bool {
        self.last.is_some_and(|(_, stop)| stop == Stop::Limit)
    }

    /// The target offset of a foreign message at which the translation has ended, and the input of
    /// that translation.
    pub(super) fn obstacle(&self) -> Option<(i64, Progress)> {
        let (progress, _) = self.last.filter(|(_, stop)| *stop == Stop::Foreign)?;
        Some((self.offset?, progress))
    }

    /// The number of source offsets between this one and the beginning of the copy of the queue.
    pub(super) fn uncopied_from(&self, offset: i64) -> i64 {
        let first = self.last.filter(|(progress, _)| progress.generation == 0);
        first.map_or(0, |(progress, _)| (progress.generation_start - offset).max(0))
    }

    /// The last known offset at the target.
    pub(super) fn offset(&self) -> Option<i64> {
        self.offset
    }

    /// Records that the mirror has moved the offset at the target by other means.
    pub(super) fn set_offset(&mut self, offset: i64) {
        self.offset = Some(offset);
    }

    /// Records the offset at the target. If another client has moved it, returns false and leaves
    /// the target alone for a while.
    pub(super) fn confirms(&mut self, offset: i64, now_ms: i64) -> bool {
        let is_expected = self.offset.replace(offset).is_none_or(|known| known == offset);
        if !is_expected {
            self.yield_until_ms = now_ms + YIELD_MS;
        }
        is_expected
    }

    /// The time until which the target is left alone.
    pub(super) fn free_ms(&self) -> i64 {
        self.yield_until_ms
    }

    pub(super) fn has_other_writer(&self, now_ms: i64) -> bool {
        now_ms < self.yield_until_ms
    }

    /// Whether the source has changed since the last translation, or a repetition is due.
    pub(super) fn needs_translation(&self, progress: Progress, now_ms: i64) -> bool {
        !self.has_translated(progress) || self.repeat.is_some_and(|repeat| now_ms >= repeat.at_ms)
    }

    /// Records the offset that the target has before a translation of `progress`.
    pub(super) fn compare(&mut self, offset: i64, progress: Progress) -> Finding {
        if self.offset.is_none_or(|known| known == offset) {
            return Finding::Unchanged;
        }

        self.offset = Some(offset);
        if self.has_translated(progress) {
            // A repetition must not undo a reset at the target.
            self.repeat = None;
            return Finding::Reset;
        }
        Finding::Changed
    }

    /// After [`Finding::Changed`], returns true and leaves the target alone for a while if the
    /// other client may be a consumer. `is_ferromq` describes the target broker.
    pub(super) fn yields(&mut self, is_ferromq: bool, progress: Progress, now_ms: i64) -> bool {
        // Brokers do not list all consumers that pop. FerroMQ lists most, so there a mirror from a
        // third site is the more likely writer if the source has copies from other sites.
        if is_ferromq && has_other_sites(progress) {
            return false;
        }

        self.yield_until_ms = now_ms + YIELD_MS;
        true
    }

    /// Records that the translation of `progress` has ended at `offset`, and plans its repetition.
    /// The last pass of a switch is not repeated, and has `is_running` false.
    pub(super) fn record(
        &mut self,
        progress: Progress,
        offset: i64,
        stop: Stop,
        is_running: bool,
        now_ms: i64,
    ) {
        let previous = self.repeat.filter(|_| self.has_translated(progress));
        let pause_ms = previous.map_or(REPEAT_MIN_MS, |repeat| repeat.pause_ms * 2);
        let may_grow = stop == Stop::End && progress.skipped_before > 0 && is_running;
        let is_repeated = may_grow && pause_ms <= REPEAT_MAX_MS;

        self.repeat = is_repeated.then_some(Repeat { at_ms: now_ms + pause_ms, pause_ms });
        self.last = Some((progress, stop));
        self.offset = Some(offset);
    }

    /// Whether the last translation was complete and had the same input. Copies that the group has
    /// not passed make no difference.
    fn has_translated(&self, progress: Progress) -> bool {
        let key = |input: Progress| {
            (input.committed, input.copied.min(input.committed), input.generation)
        };
        self.last.is_some_and(|(last, stop)| key(last) == key(progress) && stop != Stop::Limit)
    }
}

/// Whether the source queue can contain copies from the target or from a third site.
fn has_other_sites(progress: Progress) -> bool {
    progress.skipped_before > progress.generation_start
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A source queue that has no copies from other sites.
    fn plain(committed: i64, copied: i64) -> Progress {
        Progress { committed, copied, ..Progress::default() }
    }

    /// A source queue that has such copies.
    fn mixed(committed: i64, copied: i64) -> Progress {
        Progress { skipped_before: 5, ..plain(committed, copied) }
    }

    /// A follower that has moved the target to offset 10 at time 0.
    fn after(progress: Progress, stop: Stop) -> Follower {
        let mut follower = Follower::default();
        follower.record(progress, 10, stop, true, 0);
        follower
    }

    #[test]
    fn an_offset_is_translated_again_only_if_the_result_can_differ() {
        let truncated = Progress { generation: 1, ..plain(10, 20) };
        for (case, last, stop, current, now_ms, expected) in [
            ("nothing has changed", plain(10, 20), Stop::Copy, plain(10, 20), 9000, false),
            ("the group has moved", plain(10, 20), Stop::Copy, plain(11, 20), 0, true),
            ("copies that it has not passed", plain(10, 20), Stop::Copy, plain(10, 30), 0, false),
            ("copies that it has passed", plain(30, 10), Stop::End, plain(30, 20), 0, true),
            ("a truncated source", plain(10, 20), Stop::Copy, truncated, 0, true),
            ("an unfinished translation", plain(10, 20), Stop::Limit, plain(10, 20), 0, true),
            ("no third site", plain(10, 10), Stop::End, plain(10, 10), 9000, false),
            ("before a repetition", mixed(10, 10), Stop::End, mixed(10, 10), 999, false),
            ("a repetition is due", mixed(10, 10), Stop::End, mixed(10, 10), 1000, true),
        ] {
            assert_eq!(after(last, stop).needs_translation(current, now_ms), expected, "{case}");
        }
    }

    #[test]
    fn a_repetition_does_not_undo_a_reset_at_the_target() {
        for (case, offset, progress, expected, is_translated_later) in [
            ("the mirror's own offset", 10, mixed(10, 10), Finding::Unchanged, true),
            ("only the target has moved", 3, mixed(10, 10), Finding::Reset, false),
            ("both sites have moved", 3, mixed(12, 12), Finding::Changed, true),
        ] {
            let mut follower = after(mixed(10, 10), Stop::End);
            assert_eq!(follower.compare(offset, progress), expected, "{case}");
            assert_eq!(follower.offset(), Some(offset), "{case}");
            assert_eq!(follower.needs_translation(progress, 9000), is_translated_later, "{case}");
        }
    }

    #[test]
    fn the_mirror_yields_to_another_writer_unless_that_is_probably_a_mirror() {
        for (is_ferromq, progress, expected, due_ms) in [
            (false, plain(12, 12), true, 10_500),
            (false, mixed(12, 12), true, 10_500),
            (true, plain(12, 12), true, 10_500),
            (true, mixed(12, 12), false, 0),
        ] {
            let mut follower = after(plain(10, 10), Stop::End);
            assert_eq!(follower.yields(is_ferromq, progress, 500), expected, "{progress:?}");
            assert_eq!(follower.due_ms(12), due_ms, "{progress:?}");
        }
    }

    #[test]
    fn the_pause_between_repetitions_doubles_until_it_exceeds_an_hour() {
        for (translations, due_ms) in [(1, 1000), (2, 2000), (12, 2_048_000), (13, i64::MAX)] {
            let mut follower = Follower::default();
            for _ in 0..translations {
                follower.record(mixed(10, 10), 10, Stop::End, true, 0);
            }
            assert_eq!(follower.due_ms(10), due_ms, "after {translations} translations");
        }
    }
}
