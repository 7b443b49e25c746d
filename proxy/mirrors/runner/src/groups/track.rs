//! One group in one queue. A step follows a reset at the source, copies the pop state, and then
//! moves the offset.

use std::collections::BTreeMap;
use std::sync::Arc;

use mirror::translate::Translator;

use super::follower::Follower;
use super::placed::Placed;
use super::pop_copy::{Job, PopCopy};
use super::pop_state::Ledger;
use super::reader::LinkReader;
use super::reset::{Comparison, Current};
use super::round::{Mode, Round};
use super::target;
use crate::context::Link;

/// The reads with which the first copy behind a foreign message is looked for.
const READS_MAX: usize = 64;

/// The position of a group in a source queue.
#[derive(Debug, Clone, Copy)]
pub(super) struct Goal<'a> {
    pub(super) current: Current,
    /// The offset and the ledgers that have passed the barrier.
    pub(super) committed: i64,
    pub(super) ledgers: Option<&'a BTreeMap<String, Arc<Ledger>>>,
    /// The group has no offset in the topic any more, so the target is only compared with the
    /// source.
    pub(super) is_former: bool,
}

#[derive(Debug, Default)]
pub(super) struct Track {
    pub(super) follower: Follower,
    pub(super) comparison: Comparison,
    /// By the popped topic.
    copies: BTreeMap<String, PopCopy>,
    obstacle: Option<Obstacle>,
    /// The most copies behind the obstacle that the group has passed at the source.
    pub(super) blocked: i64,
}

/// The messages in the ledgers that the target lacks.
#[derive(Debug, Default)]
pub(super) struct Uncopied {
    pub(super) acknowledged: i64,
    pub(super) waiting: i64,
}

/// A foreign message that holds the group back.
#[derive(Debug, Clone, Copy)]
struct Obstacle {
    target_offset: i64,
    /// The source offset of the first copy behind the message.
    next_copy: i64,
}

impl<'a> Goal<'a> {
    fn ledgers(self) -> impl Iterator<Item = (&'a String, &'a Arc<Ledger>)> {
        self.ledgers.into_iter().flatten()
    }
}

impl Track {
    /// The time from which [`Self::step`] has work.
    pub(super) fn due_ms(&self, mode: Mode, goal: Goal<'_>) -> i64 {
        let compare_ms = match mode {
            Mode::Failover => i64::MAX,
            _ => self.comparison.due_ms(goal.current),
        };
        if goal.is_former {
            return compare_ms;
        }

        let copies = goal.ledgers().map(|(topic, ledger)| self.copy_ms(topic, ledger));
        copies.fold(compare_ms.min(self.follower.due_ms(goal.committed)), i64::min)
    }

    fn copy_ms(&self, topic: &str, ledger: &Ledger) -> i64 {
        self.follower.free_ms().max(self.copies.get(topic).map_or(0, |copy| copy.due_ms(ledger)))
    }

    pub(super) fn is_behind(&self, goal: Goal<'_>) -> bool {
        let lags = |(topic, ledger): (&String, &Arc<Ledger>)| {
            self.copies.get(topic).is_none_or(|copy| copy.is_behind(ledger))
        };
        self.follower.is_behind(goal.committed) || goal.ledgers().any(lags)
    }

    /// Whether a translation has reached its limit of reads.
    pub(super) fn is_unfinished(&self) -> bool {
        self.follower.is_unfinished()
            || self.comparison.is_unfinished
            || self.copies.values().any(PopCopy::is_unfinished)
    }

    /// The messages that the group has passed at the target, and not at the source.
    pub(super) fn ahead(&self) -> i64 {
        self.comparison.ahead.max(self.copies.values().map(|copy| copy.ahead).sum())
    }

    pub(super) fn uncopied(&self, mode: Mode, goal: Goal<'_>) -> Uncopied {
        let mut counts = Uncopied::default();
        for (topic, ledger) in goal.ledgers() {
            let is_missing = |copy: &PopCopy| {
                copy.is_refused() || (mode != Mode::Running && copy.is_unfinished())
            };
            if self.copies.get(topic).is_some_and(is_missing) {
                counts.acknowledged += ledger.state.acknowledged_ahead();
                counts.waiting += ledger.state.unacknowledged.len() as i64;
            }
        }
        counts
    }

    /// Returns whether the target was changed.
    pub(super) async fn step(
        &mut self,
        round: &Round<'_>,
        group: &str,
        link: &Link,
        goal: Goal<'_>,
        placed: &mut Placed,
    ) -> worker::Result<bool> {
        let has_work = self.due_ms(round.mode, goal) <= round.now_ms;
        let mut is_changed = false;

        if round.mode != Mode::Failover
            && Box::pin(self.comparison.check(round, group, link, goal.current, placed)).await?
        {
            self.follower = Follower::default();
            is_changed = true;
            self.copies.clear();
        }
        if goal.is_former {
            return Ok(is_changed);
        }

        self.copies
            .retain(|topic, _| goal.ledgers.is_some_and(|ledgers| ledgers.contains_key(topic)));
        for (topic, ledger) in goal.ledgers() {
            if self.copy_ms(topic, ledger) > round.now_ms {
                continue;
            }
            let offset = target::current(round, group, &link.target).await?.unwrap_or(0);
            if self.follower.confirms(offset, round.now_ms) {
                let own_version = placed.ledgers.get(topic).copied();
                let job = Job { group, link, topic, ledger, offset, own_version };
                is_changed |= Box::pin(self.copy(round, &job, placed)).await?;
            }
        }

        let before = self.follower.offset();
        if self.follower.due_ms(goal.committed) <= round.now_ms
            && Box::pin(target::follow(&mut self.follower, round, group, link, goal.committed))
                .await?
            && let Some(offset) = self.follower.offset()
            && Some(offset) != before
        {
            placed.source = goal.committed;
            placed.target = offset;
            is_changed = true;

            // A commit empties the ledger of its own topic.
            placed.ledgers.remove(&link.source.topic);
            if let Some(copy) =
                self.copies.get_mut(&link.source.topic).filter(|copy| !copy.is_refused())
            {
                *copy = PopCopy::default();
            }
        }

        if has_work {
            Box::pin(self.count_blocked(round, link)).await?;
        }
        Ok(is_changed)
    }

    /// Merges one ledger into the target, and returns whether that changed the target.
    async fn copy(
        &mut self,
        round: &Round<'_>,
        job: &Job<'_>,
        placed: &mut Placed,
    ) -> worker::Result<bool> {
        let copy = self.copies.entry(job.topic.to_owned()).or_default();
        let Some(reply) = copy.copy(round, job).await? else { return Ok(false) };

        let state = &job.ledger.state;
        let is_own = reply.changed && reply.ahead == 0;
        if is_own {
            placed.ledgers.insert(job.topic.to_owned(), reply.ledger_version);
        }
        if !state.is_retry {
            self.follower.set_offset(reply.committed);
            if is_own {
                placed.source = state.committed();
                placed.target = reply.committed;
            }
        }

        round.context.counters.offset_updates.add(reply.changed.into());
        Ok(reply.changed)
    }

    async fn count_blocked(&mut self, round: &Round<'_>, link: &Link) -> worker::Result<()> {
        let of_pops = self.copies.values().find_map(PopCopy::obstacle);
        let Some((offset, progress)) = of_pops.or_else(|| self.follower.obstacle()) else {
            self.obstacle = None;
            self.blocked = 0;
            return Ok(());
        };

        if self.obstacle.is_none_or(|known| known.target_offset != offset) {
            let mut translator = Translator::new(LinkReader { round, link });
            let found = translator.next_copy(offset, READS_MAX).await?;
            self.obstacle = found.map(|next_copy| Obstacle { target_offset: offset, next_copy });
        }

        let passed = progress.committed.min(progress.copied);
        let first = self
            .obstacle
            .map_or(passed, |obstacle| obstacle.next_copy.max(progress.generation_start));
        self.blocked = (passed - first).max(0);
        Ok(())
    }
}
