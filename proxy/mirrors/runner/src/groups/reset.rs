//! Finds out whether a group's offset at the target has passed messages that still wait for the group at the source.
//!
//! That happens after a reset at the source, and when the group has consumed at the target. The offset is moved back only
//! in the first case, which is certain if the target still has the state that the mirror has written.

use backend::Failed;
use mirror::checkpoint::{Checkpoint, LastRead};
use mirror::translate::{Scans, Translator};
use protocol::body::PopLedger;
use protocol::header::offset::GetMinOffset;
use worker::topics;

use super::placed::Placed;
use super::reader::{self, LinkReader};
use super::round::Round;
use super::{follower, offsets, pop_state};
use crate::checkpoints::Slot;
use crate::context::Link;
use crate::gauge;
use crate::site::Site;

const READS_MAX: usize = 256;
/// How often a target that is ahead, or a comparison without a result, is checked again.
const PERIOD_MS: i64 = 2000;

/// A group in a source queue, as it was last read.
#[derive(Debug, Clone, Copy)]
pub(super) struct Current {
    pub(super) offset: Option<i64>,
    /// The group has a pop ledger, whose copy shows whether the target is ahead behind the offset.
    pub(super) pops: bool,
}

#[derive(Debug, Default)]
pub(super) struct Comparison {
    seen: Option<Current>,
    due_ms: i64,
    scans: Scans,
    /// The messages that the group would skip after a switch.
    pub(super) ahead: i64,
    /// Whether the last comparison has reached its limit of reads.
    pub(super) is_unfinished: bool,
}

/// A target that is ahead.
struct Lead {
    /// The offset at the source, the offset at the target, and the offset that the target should have.
    source: Option<i64>,
    from: i64,
    to: i64,
    messages: i64,
}

enum Finding {
    Level,
    Ahead(Lead),
    Unknown,
}

impl Comparison {
    /// The time from which [`Self::check`] has work. An offset that only grows needs no further comparison.
    pub(super) fn due_ms(&self, current: Current) -> i64 {
        let is_back = |seen: Current| current.offset < seen.offset || (seen.pops && !current.pops);
        if self.seen.is_none_or(is_back) { 0 } else { self.due_ms }
    }

    /// Compares the sites, and returns true if it has moved the offset at the target back to the new value of `placed`.
    pub(super) async fn check(
        &mut self,
        round: &Round<'_>,
        (group, link): (&str, &Link),
        current: Current,
        placed: &mut Placed,
    ) -> worker::Result<bool> {
        let is_due = self.due_ms(current) <= round.now_ms;
        self.seen = Some(current);
        if !is_due {
            return Ok(false);
        }
        (self.due_ms, self.is_unfinished) = (0, false);
        let lead = match self.compare(round, group, link, current).await? {
            Finding::Ahead(lead) => lead,
            Finding::Level => {
                (self.ahead, self.due_ms) = (0, i64::MAX);
                return Ok(false);
            }
            Finding::Unknown => {
                self.due_ms = round.now_ms + if self.is_unfinished { 0 } else { PERIOD_MS };
                return Ok(false);
            }
        };
        // A group without an offset may start anywhere at the source, or may have been deleted there for good.
        let reset = current.offset.filter(|_| lead.source.is_some_and(|it| it < placed.source));
        if let Some(source) = reset
            && lead.to < lead.from
            && is_untouched(round, group, link, lead.from, placed).await?
        {
            follower::commit(round, group, &link.target, lead.to).await?;
            round.context.counters.offset_updates.add(1);
            *placed = Placed { source, target: lead.to, ..Placed::default() };
            (self.ahead, self.due_ms) = (0, i64::MAX);
            return Ok(true);
        }
        (self.ahead, self.due_ms) = (lead.messages, round.now_ms + PERIOD_MS);
        Ok(false)
    }

    async fn compare(
        &mut self,
        round: &Round<'_>,
        group: &str,
        link: &Link,
        current: Current,
    ) -> worker::Result<Finding> {
        let is_retired = super::moved::is_retired(round, &link.source);
        if is_retired && current.offset.is_none() {
            return Ok(Finding::Level);
        }
        let progress = round.progress(link, current.offset.unwrap_or(0)).await?;
        if progress.committed >= progress.copied {
            // No copy waits for the group at the source.
            return Ok(Finding::Level);
        }
        let from = follower::current(round, group, &link.target).await?.unwrap_or(0);
        let ledger =
            if current.pops || is_retired { None } else { ledger(round, group, link).await? };
        let end = ledger.filter(|it| it.acknowledged_ahead() > 0).map_or(from, |it| it.next);
        if end == 0 {
            return Ok(Finding::Level);
        }
        let mut translator = Translator::new(LinkReader { round, link });
        let to = translator.retreat(end, progress, &mut self.scans, READS_MAX).await?;
        self.is_unfinished = to.is_none();
        let Some(to) = to else { return Ok(Finding::Unknown) };
        if to == end {
            return Ok(Finding::Level);
        }
        if is_retired {
            let source = current.offset;
            return Ok(Finding::Ahead(Lead { source, from, to, messages: from - to }));
        }
        // `current` may be outdated, or absent only because its broker is. The poller reports a failure of the source.
        let checkpoint = Slot::read(round.context, link).await?.checkpoint.unwrap_or_default();
        Ok(match waiting(&round.context.source, group, link, &checkpoint).await {
            Ok((source, _)) if source.is_some() != current.offset.is_some() => Finding::Unknown,
            Ok((source, messages @ 1..)) => {
                Finding::Ahead(Lead { source, from, to, messages: messages.min(end - to) })
            }
            Ok(_) => Finding::Level,
            Err(_) => Finding::Unknown,
        })
    }
}

/// Returns the group's offset at the source, and the number of copied messages that wait for the group there.
async fn waiting(
    site: &Site,
    group: &str,
    Link { source: queue, .. }: &Link,
    checkpoint: &Checkpoint,
) -> Result<(Option<i64>, i64), Failed> {
    site.require_master(&site.current_broker(queue)).await?;
    let committed = offsets::committed(site, group, queue).await?;
    if gauge::end(site, queue).await? < checkpoint.next {
        // The queue was deleted or has lost its end, and the checkpoint does not show it yet.
        return Ok((committed, 0));
    }
    if let Some(last) = checkpoint.last
        && let Ok(records) = reader::pull(site, queue, last.offset, 1).await?
        && topics::decode(&records)
            .any(|it| it.queue_offset == last.offset && LastRead::of(&it) != last)
    {
        return Ok((committed, 0));
    }
    let request = GetMinOffset { topic: queue.topic.clone(), queue_id: queue.id };
    let first = site.ask(&queue.broker, &request).await?.0.offset;
    Ok((committed, checkpoint.next - committed.unwrap_or(0).max(first)))
}

/// Whether the target is as the mirror has left it. A consumer that pops can work without moving the offset.
async fn is_untouched(
    round: &Round<'_>,
    group: &str,
    link: &Link,
    offset: i64,
    placed: &Placed,
) -> worker::Result<bool> {
    if offset != placed.target {
        return Ok(false);
    }
    let own_version = placed.ledgers.get(&link.source.topic).copied();
    let ledger = ledger(round, group, link).await?;
    Ok(ledger.is_none_or(|it| it.next == offset || Some(it.version) == own_version)
        && follower::current(round, group, &link.target).await? == Some(offset))
}

/// The group's pop ledger in the target queue.
async fn ledger(round: &Round<'_>, group: &str, link: &Link) -> worker::Result<Option<PopLedger>> {
    let site = &round.context.target;
    let queue = &link.target;
    let state = pop_state::read(site, group, &queue.topic, &queue.broker, None).await;
    let ledgers = state.map_err(|it| site.describe(&it))?.unwrap_or_default().ledgers;
    Ok(ledgers.into_iter().find(|it| !it.is_retry && it.queue_id == queue.id))
}
