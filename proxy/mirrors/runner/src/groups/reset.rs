//! Finds out whether a group's offset at the target has passed messages that still wait for the
//! group at the source.
//!
//! That happens after a reset at the source, and when the group has consumed at the target. The
//! offset is moved back only in the first case, which is certain if the target still has the state
//! that the mirror has written.

use backend::Failed;
use mirror::checkpoint::{Checkpoint, LastRead};
use mirror::translate::{Scans, Translator};
use protocol::body::PopLedger;
use protocol::header::offset::GetMinOffset;
use worker::topics;

use super::placed::Placed;
use super::reader::{self, LinkReader};
use super::round::Round;
use super::{offsets, pop_state, target};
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
    /// The offset at the source.
    source: Option<i64>,
    /// The offset at the target.
    from: i64,
    /// The offset that the target should have.
    to: i64,
    /// The messages that the group would skip after a switch.
    messages: i64,
}

enum Finding {
    Level,
    Ahead(Lead),
    Unknown,
}

impl Comparison {
    /// The time from which [`Self::check`] has work. An offset that only grows needs no further
    /// comparison.
    pub(super) fn due_ms(&self, current: Current) -> i64 {
        let is_back = |seen: Current| current.offset < seen.offset || (seen.pops && !current.pops);
        if self.seen.is_none_or(is_back) { 0 } else { self.due_ms }
    }

    /// Compares the sites, and returns true if it has moved the offset at the target back to the
    /// new value of `placed`.
    pub(super) async fn check(
        &mut self,
        round: &Round<'_>,
        group: &str,
        link: &Link,
        current: Current,
        placed: &mut Placed,
    ) -> worker::Result<bool> {
        let is_due = self.due_ms(current) <= round.now_ms;
        self.seen = Some(current);
        if !is_due {
            return Ok(false);
        }

        self.due_ms = 0;
        self.is_unfinished = false;
        let lead = match self.compare(round, group, link, current).await? {
            Finding::Ahead(lead) => lead,
            Finding::Level => {
                self.ahead = 0;
                self.due_ms = i64::MAX;
                return Ok(false);
            }
            Finding::Unknown => {
                self.due_ms = round.now_ms + if self.is_unfinished { 0 } else { PERIOD_MS };
                return Ok(false);
            }
        };

        // A group without an offset may start anywhere at the source, or may have been deleted
        // there for good.
        let has_moved_back = lead.source.is_some_and(|source| source < placed.source);
        let reset = current.offset.filter(|_| has_moved_back);
        if let Some(source) = reset
            && lead.to < lead.from
            && is_untouched(round, group, link, lead.from, placed).await?
        {
            target::commit(round, group, &link.target, lead.to).await?;
            round.context.counters.offset_updates.add(1);
            *placed = Placed { source, target: lead.to, ..Placed::default() };
            self.ahead = 0;
            self.due_ms = i64::MAX;
            return Ok(true);
        }

        self.ahead = lead.messages;
        self.due_ms = round.now_ms + PERIOD_MS;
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

        let from = target::current(round, group, &link.target).await?.unwrap_or(0);
        let ledger =
            if current.pops || is_retired { None } else { ledger(round, group, link).await? };
        let ledger = ledger.filter(|ledger| ledger.acknowledged_ahead() > 0);
        let end = ledger.map_or(from, |ledger| ledger.next);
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

        // `current` may be outdated, or absent only because its broker is. The poller reports a
        // failure of the source.
        let checkpoint = Slot::read(round.context, link).await?.checkpoint.unwrap_or_default();
        Ok(match backlog(&round.context.source, group, link, &checkpoint).await {
            Ok(Backlog { source, .. }) if source.is_some() != current.offset.is_some() => {
                Finding::Unknown
            }
            Ok(Backlog { source, messages: messages @ 1.. }) => {
                Finding::Ahead(Lead { source, from, to, messages: messages.min(end - to) })
            }
            Ok(_) => Finding::Level,
            Err(_) => Finding::Unknown,
        })
    }
}

/// A group's work at the source.
struct Backlog {
    /// The group's offset.
    source: Option<i64>,
    /// The number of copied messages that wait for the group.
    messages: i64,
}

async fn backlog(
    site: &Site,
    group: &str,
    Link { source: queue, .. }: &Link,
    checkpoint: &Checkpoint,
) -> Result<Backlog, Failed> {
    site.require_master(&site.current_broker(queue)).await?;
    let committed = offsets::committed(site, group, queue).await?;

    if gauge::end(site, queue).await? < checkpoint.next {
        // The queue was deleted or has lost its end, and the checkpoint does not show it yet.
        return Ok(Backlog { source: committed, messages: 0 });
    }
    if let Some(last) = checkpoint.last
        && let Ok(records) = reader::pull(site, queue, last.offset, 1).await?
        && topics::decode(&records)
            .any(|record| record.queue_offset == last.offset && LastRead::of(&record) != last)
    {
        return Ok(Backlog { source: committed, messages: 0 });
    }

    let request = GetMinOffset { topic: queue.topic.clone(), queue_id: queue.id };
    let first = site.ask(&queue.broker, &request).await?.0.offset;
    let messages = checkpoint.next - committed.unwrap_or(0).max(first);
    Ok(Backlog { source: committed, messages })
}

/// Whether the target is as the mirror has left it. A consumer that pops can work without moving
/// the offset.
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
    Ok(ledger.is_none_or(|ledger| ledger.next == offset || Some(ledger.version) == own_version)
        && target::current(round, group, &link.target).await? == Some(offset))
}

/// The group's pop ledger in the target queue.
async fn ledger(round: &Round<'_>, group: &str, link: &Link) -> worker::Result<Option<PopLedger>> {
    let site = &round.context.target;
    let queue = &link.target;
    let state = pop_state::read(site, group, &queue.topic, &queue.broker, None).await;
    let ledgers = state.map_err(|failed| site.describe(&failed))?.unwrap_or_default().ledgers;
    Ok(ledgers.into_iter().find(|ledger| !ledger.is_retry && ledger.queue_id == queue.id))
}
