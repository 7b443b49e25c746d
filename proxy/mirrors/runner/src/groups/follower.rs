//! Moves the offset of one group in one target queue.

use mirror::translate::{Progress, Scans, Stop, Translator};
use protocol::reply::ReplyCode;
use worker::Queue;

use super::offsets;
use super::reader::LinkReader;
use super::round::{Mode, Round};
use crate::context::Link;

/// The reads for one queue in one round.
const READS_MAX: usize = 64;
/// A third site may deliver a message to the target after the group has passed it at the source. The translation is
/// therefore repeated, with a pause that doubles from the minimum until it exceeds the maximum.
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
    scans: Scans,
    /// The time of the next repetition, and the pause before it.
    repeat: Option<(i64, i64)>,
    yield_until_ms: i64,
}

impl Follower {
    /// The time from which [`Self::follow`] has work.
    pub(super) fn due_ms(&self, committed: i64) -> i64 {
        let repeat_ms = self.repeat.map_or(i64::MAX, |(at_ms, _)| at_ms);
        self.yield_until_ms.max(if self.is_behind(committed) { 0 } else { repeat_ms })
    }

    /// Whether the group has passed messages at the source that the offset at the target does not reflect yet.
    pub(super) fn is_behind(&self, committed: i64) -> bool {
        self.last.is_none_or(|(progress, stop)| {
            progress.committed != committed || progress.copied < committed || stop == Stop::Limit
        })
    }

    pub(super) fn is_unfinished(&self) -> bool {
        self.last.is_some_and(|(_, stop)| stop == Stop::Limit)
    }

    /// The target offset of a foreign message at which the translation has ended, and the input of that translation.
    pub(super) fn obstacle(&self) -> Option<(i64, Progress)> {
        let (progress, _) = self.last.filter(|(_, stop)| *stop == Stop::Foreign)?;
        Some((self.offset?, progress))
    }

    /// The number of source offsets between this one and the beginning of the copy of the queue.
    pub(super) fn uncopied_from(&self, offset: i64) -> i64 {
        let first = self.last.filter(|(it, _)| it.generation == 0);
        first.map_or(0, |(it, _)| (it.generation_start - offset).max(0))
    }

    /// The last known offset at the target.
    pub(super) fn offset(&self) -> Option<i64> {
        self.offset
    }

    /// Records that the mirror has moved the offset at the target by other means.
    pub(super) fn set_offset(&mut self, offset: i64) {
        self.offset = Some(offset);
    }

    /// Returns false, and leaves the target alone for a while, if another client has moved the offset to this value.
    pub(super) fn finds(&mut self, offset: i64, now_ms: i64) -> bool {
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

    /// Translates the source offset `committed`, and returns whether the offset at the target was moved.
    pub(super) async fn follow(
        &mut self,
        round: &Round<'_>,
        group: &str,
        link: &Link,
        committed: i64,
    ) -> worker::Result<bool> {
        let progress = round.progress(link, committed).await?;
        let is_same = self.last.is_some_and(|(last, stop)| {
            let key = |it: Progress| (it.committed, it.copied.min(it.committed), it.generation);
            key(last) == key(progress) && stop != Stop::Limit
        });
        if is_same && self.repeat.is_none_or(|(at_ms, _)| round.now_ms < at_ms) {
            return Ok(false);
        }
        let from = current(round, group, &link.target).await?;
        if self.offset.is_some_and(|offset| offset != from.unwrap_or(0)) {
            self.offset = Some(from.unwrap_or(0));
            if is_same {
                // A repetition must not undo a reset at the target.
                self.repeat = None;
                return Ok(false);
            }
            // Brokers do not list all consumers that pop. FerroMQ lists most, so there a mirror from a third site is the more
            // likely writer if the source has copies from other sites.
            let kind = round.context.target.kind(&link.target.broker).await;
            if !kind.map_err(|it| round.context.target.describe(&it))?.stores_copies
                || !has_other_sites(progress)
            {
                self.yield_until_ms = round.now_ms + YIELD_MS;
                return Ok(false);
            }
        }
        let mut translator = Translator::new(LinkReader { round, link });
        let (to, stop) =
            translator.advance(from.unwrap_or(0), progress, &mut self.scans, READS_MAX).await?;
        let must_write = from != Some(to);
        if must_write {
            if current(round, group, &link.target).await? != from {
                return Ok(false);
            }
            commit(round, group, &link.target, to).await?;
            round.context.counters.offset_updates.add(1);
        }
        let pause_ms = self.repeat.filter(|_| is_same).map_or(REPEAT_MIN_MS, |(_, it)| it * 2);
        let may_grow =
            stop == Stop::End && progress.skipped_before > 0 && round.mode == Mode::Running;
        self.repeat =
            (may_grow && pause_ms <= REPEAT_MAX_MS).then_some((round.now_ms + pause_ms, pause_ms));
        (self.last, self.offset) = (Some((progress, stop)), Some(to));
        Ok(must_write)
    }
}

/// Whether the source queue can contain copies from the target or from a third site.
fn has_other_sites(progress: Progress) -> bool {
    progress.skipped_before > progress.generation_start
}

/// RocketMQ 4 reports 0 for a group without an offset, so 0 counts as absent and is written again.
pub(super) async fn current(
    round: &Round<'_>,
    group: &str,
    queue: &Queue,
) -> worker::Result<Option<i64>> {
    let offset = offsets::committed(&round.context.target, group, queue).await;
    Ok(offset.map_err(|it| round.context.target.describe(&it))?.filter(|offset| *offset > 0))
}

/// Commits an offset at the target, and creates the group if the broker requires that.
pub(super) async fn commit(
    round: &Round<'_>,
    group: &str,
    queue: &Queue,
    offset: i64,
) -> worker::Result<()> {
    let site = &round.context.target;
    let mut outcome = offsets::commit(site, group, queue, offset).await;
    if outcome.as_ref().is_err_and(|it| it.has_code(ReplyCode::SubscriptionGroupNotExist)) {
        round.catalog.create(site, &queue.broker, group).await.map_err(|failed| {
            format!("the group does not exist at the target and cannot be created ({failed}); create it there")
        })?;
        outcome = offsets::commit(site, group, queue, offset).await;
    }
    outcome.map_err(|it| round.context.target.describe(&it))
}
