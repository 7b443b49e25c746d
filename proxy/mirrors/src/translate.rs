//! Translates a consumer group's offset in a source queue into an offset in the target queue.
//!
//! The target offset advances over a message only if the group has passed that message at the
//! source. For a copy that this mirror made, the mark on the copy decides. Any other message is
//! *foreign*: it was produced at the target, or came from a third site. The group has passed it if
//! it has passed a copy of it, or of a later message of the same origin queue, at the source.

mod distance;
mod history;
mod pages;
mod places;
mod scan;
#[cfg(test)]
mod tests;

pub use history::History;
pub use pages::{Hop, Message, Origin, Page, Reader, Side};
use pages::{Interrupt, PAGE, Pages};
pub use places::Places;
pub use scan::Scans;

/// The distance from a scheduled message within which the copy of its original is looked for, and
/// the reads for that in each direction.
const ORIGINAL_DISTANCE: i64 = 8 * PAGE;
const ORIGINAL_READS_MAX: usize = 12;

/// A group's offset in a source queue, and the state of the copy of that queue.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Progress {
    /// The group has passed all messages before this source offset.
    pub committed: i64,
    /// The source offset of the next message to copy.
    pub copied: i64,
    /// The current generation of the source queue, and the source offset at which it began.
    pub generation: u32,
    pub generation_start: i64,
    /// The mirror has skipped no message from this source offset to `copied`, so copies of foreign
    /// messages lie before it.
    pub skipped_before: i64,
    /// The offset of the last message that the reader has read, and the latest store time up to it,
    /// if they are known. A reader that has not noticed a new generation has an offset of the
    /// earlier one.
    pub last_read: Option<(i64, i64)>,
}

impl Progress {
    fn has_passed_copy(&self, hop: Hop, source_ms: Option<i64>) -> bool {
        // The queue may have been created again before the mirror began to count generations. After
        // the last message that was read, a filter can have passed newer ones.
        let is_replacement = self.last_read.is_some_and(|(last, newest_ms)| {
            source_ms > Some(newest_ms) && (self.generation > 0 || hop.offset <= last)
        });
        self.has_passed(hop) && !is_replacement
    }

    /// The source no longer has the tail of an earlier generation. That tail counts as passed once
    /// the group has passed a message that replaced it; otherwise it would hold the offset back
    /// permanently.
    fn has_passed(&self, hop: Hop) -> bool {
        hop.offset < self.committed
            || (hop.generation < self.generation && self.committed > self.generation_start)
    }
}

/// The reason why a translation ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stop {
    /// The next message is a copy that the group has not passed.
    Copy,
    /// The next message is foreign, and the group has not passed it at the source.
    Foreign,
    /// The target queue has no further message.
    End,
    /// The limit of reads was reached. Another translation continues from the returned offset.
    Limit,
}

/// Translates the offsets of any number of groups for one pair of queues.
///
/// It caches the messages that it reads. Use a new translator for each round, because a queue can
/// lose its tail.
#[derive(Debug)]
pub struct Translator<R> {
    pages: Pages<R>,
}

impl<R: Reader> Translator<R> {
    /// Creates a translator that reads through `reader`.
    pub fn new(reader: R) -> Self {
        Self { pages: Pages::new(reader) }
    }

    /// Advances the target offset `from` as far as `progress` allows, with about `reads_max` reads
    /// at most. The result is never less than `from`. Keep `scans` for the group and queue, so that
    /// no part of the source is read twice.
    pub async fn advance(
        &mut self,
        from: i64,
        progress: Progress,
        scans: &mut Scans,
        reads_max: usize,
    ) -> Result<(i64, Stop), R::Error> {
        self.pages.allow(reads_max);
        let mut offset = from;
        match self.walk(&mut offset, progress, scans).await {
            Ok(stop) => Ok((offset, stop)),
            Err(Interrupt::Limit) => Ok((offset, Stop::Limit)),
            Err(Interrupt::Failed(error)) => Err(error),
        }
    }

    async fn walk(
        &mut self,
        offset: &mut i64,
        progress: Progress,
        scans: &mut Scans,
    ) -> Result<Stop, Interrupt<R::Error>> {
        let mut is_first = true;
        let mut copies_in_a_row = 0;

        loop {
            let count = if is_first { 1 } else { PAGE };
            let message = match self.pages.at(Side::Target, *offset, count).await? {
                Ok(message) => message,
                Err(end) => {
                    *offset = end.max(*offset);
                    return Ok(Stop::End);
                }
            };
            *offset = message.offset;

            match message.hop {
                Some(hop) if !progress.has_passed_copy(hop, message.source_ms) => {
                    return Ok(Stop::Copy);
                }
                Some(hop) => {
                    *offset += 1;
                    copies_in_a_row += 1;
                    let run = Run { offset: message.offset, hop, progress };
                    if is_first {
                        // Exact if the mirror has skipped nothing and the target has no foreign
                        // message.
                        let guess = progress.committed.min(progress.copied) - 1 - hop.offset;
                        if guess > 0 {
                            self.jump(run, guess, 2, offset).await?;
                        }
                    } else if copies_in_a_row >= PAGE {
                        self.search(run, offset).await?;
                        copies_in_a_row = 0;
                    }
                }
                None if scans.has_passed(&mut self.pages, &message, progress).await?
                    || self.has_passed_original(&message, progress).await? =>
                {
                    *offset += 1;
                    copies_in_a_row = 0;
                }
                None if scans.is_behind(progress) => return Ok(Stop::Limit),
                None => return Ok(Stop::Foreign),
            }
            is_first = false;
        }
    }

    /// Whether a switch has scheduled this message, and the group has passed its original at the
    /// source. A restarted mirror copies the original when it is due, so that copy is near the
    /// message.
    async fn has_passed_original(
        &mut self,
        scheduled: &Message,
        progress: Progress,
    ) -> Result<bool, Interrupt<R::Error>> {
        if !scheduled.is_scheduled || scheduled.identity.is_none() {
            return Ok(false);
        }

        for start in [scheduled.offset + 1, scheduled.offset - ORIGINAL_DISTANCE] {
            let mut next = start.max(0);
            let reads = self.pages.reads_left();
            while next < start + ORIGINAL_DISTANCE
                && reads - self.pages.reads_left() < ORIGINAL_READS_MAX
            {
                let Ok(found) = self.pages.at(Side::Target, next, PAGE).await? else { break };
                if (found.identity, found.born_ms) == (scheduled.identity, scheduled.born_ms)
                    && let Some(hop) = found.hop
                {
                    return Ok(progress.has_passed(hop));
                }
                next = found.offset + 1;
            }
        }
        Ok(false)
    }

    /// Moves `offset` to within one page of the end of a run, by doubling and then halving the
    /// distance.
    async fn search(&mut self, run: Run, offset: &mut i64) -> Result<(), Interrupt<R::Error>> {
        let mut inside = 0;
        let mut outside = PAGE;
        while self.jump(run, outside, 1, offset).await? {
            (inside, outside) = (outside, outside.saturating_mul(2));
        }

        while outside - inside > PAGE {
            let middle = inside + (outside - inside) / 2;
            if self.jump(run, middle, 1, offset).await? {
                inside = middle;
            } else {
                outside = middle;
            }
        }
        Ok(())
    }

    /// Moves `offset` behind the message at `distance` from the start of a run, if that message
    /// belongs to the run.
    async fn jump(
        &mut self,
        run: Run,
        distance: i64,
        count: i64,
        offset: &mut i64,
    ) -> Result<bool, Interrupt<R::Error>> {
        let found = self.pages.at(Side::Target, run.offset.saturating_add(distance), count).await?;
        let Some(last) = found.ok().filter(|message| run.includes(message)) else {
            return Ok(false);
        };
        *offset = (last.offset + 1).max(*offset);
        Ok(true)
    }
}

/// Consecutive copies that the group has passed, identified by the first of them.
#[derive(Debug, Clone, Copy)]
struct Run {
    offset: i64,
    hop: Hop,
    progress: Progress,
}

impl Run {
    /// A foreign message or a duplicate in between makes the offset grow by more than the sequence
    /// number.
    fn includes(&self, message: &Message) -> bool {
        message.hop.is_some_and(|hop| {
            hop.generation == self.hop.generation
                && hop.sequence.checked_sub(self.hop.sequence)
                    == u64::try_from(message.offset - self.offset).ok()
                && self.progress.has_passed_copy(hop, message.source_ms)
        })
    }
}
