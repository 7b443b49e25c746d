//! Finds how far a group has come in other sites' queues, from the copies that it has passed at the source.

use std::collections::{BTreeMap, BTreeSet};

use super::Progress;
use super::pages::{Interrupt, Message, Origin, PAGE, Pages, Reader, Side};

/// The largest difference between the clocks of two sites. A larger one causes repeated messages, but no loss.
const CLOCK_SKEW_MS: i64 = 5 * 60_000;
/// The number of scheduled messages that one search remembers. The offset stops before the twins of the others.
const SCHEDULED_MAX: usize = 100_000;

/// The parts of a source queue that were searched for one group. The search goes backward from the group's offset.
#[derive(Debug, Clone, Default)]
pub struct Scans {
    generation: u32,
    current: Scan,
    /// The previous search. The current one takes over its results when it reaches it.
    previous: Option<Scan>,
    /// An unfinished search continues at its old offset, because it would never end if it followed a fast group.
    is_unfinished: bool,
}

/// The source offsets `start..end`.
#[derive(Debug, Clone, Default)]
struct Scan {
    start: i64,
    end: i64,
    /// The store time of the message at `start`.
    oldest_ms: Option<i64>,
    /// The last message of each origin.
    last: BTreeMap<Origin, Last>,
    /// The identities of the messages that a switch has scheduled.
    scheduled: BTreeSet<u64>,
}

#[derive(Debug, Clone, Copy)]
struct Last {
    origin_offset: i64,
    born_ms: i64,
}

fn search_end(progress: Progress) -> i64 {
    progress.committed.min(progress.skipped_before)
}

impl Scans {
    /// Whether the last answer was for an earlier offset of the group.
    pub(super) fn is_behind(&self, progress: Progress) -> bool {
        self.current.end < search_end(progress)
    }

    /// Whether the group has passed a copy of this foreign message of the target queue at the source.
    pub(super) async fn has_passed<R: Reader>(
        &mut self,
        pages: &mut Pages<R>,
        message: &Message,
        progress: Progress,
    ) -> Result<bool, Interrupt<R::Error>> {
        self.follow(progress);
        let Some((origin, origin_offset)) = &message.origin else {
            self.is_unfinished = false;
            return Ok(false);
        };
        // No site has stored a copy of the message before this time.
        let since_ms = message.stored_ms.min(message.born_ms).saturating_sub(CLOCK_SKEW_MS);
        self.is_unfinished = true;
        while !self.current.last.contains_key(origin)
            && self.current.start > 0
            && self.current.oldest_ms.is_none_or(|oldest_ms| oldest_ms >= since_ms)
        {
            self.extend(pages).await?;
        }
        self.is_unfinished = false;
        if message.identity.is_some_and(|it| self.current.scheduled.contains(&it)) {
            return Ok(true);
        }
        let last = self.current.last.get(origin).filter(|it| it.origin_offset >= *origin_offset);
        let Some(last) = last.copied() else { return Ok(false) };
        if !message.is_local {
            return Ok(true);
        }
        // If the target queue was truncated or created again, the offset now belongs to another message.
        let original = pages.at(Side::Target, last.origin_offset, 1).await?;
        Ok(original.is_ok_and(|it| it.offset == last.origin_offset && it.born_ms == last.born_ms))
    }

    /// Starts a new search if the group has moved.
    fn follow(&mut self, progress: Progress) {
        let end = search_end(progress);
        let new = Scan { start: end, end, ..Scan::default() };
        if end < self.current.end || progress.generation != self.generation {
            *self = Self { generation: progress.generation, current: new, ..Self::default() };
        } else if end > self.current.end && !self.is_unfinished {
            self.previous = Some(std::mem::replace(&mut self.current, new));
        }
    }

    /// Adds the page before the current search to it, or the previous search if that is adjacent.
    async fn extend<R: Reader>(&mut self, pages: &mut Pages<R>) -> Result<(), Interrupt<R::Error>> {
        let end = self.current.start;
        let earlier = match self.previous.take_if(|previous| previous.end >= end) {
            Some(previous) => previous,
            None => {
                let floor = self.previous.as_ref().map_or(0, |previous| previous.end);
                Scan::read(pages, (end - PAGE).max(floor), end).await?
            }
        };
        self.current.start = earlier.start;
        self.current.oldest_ms = earlier.oldest_ms.or(self.current.oldest_ms);
        let room = SCHEDULED_MAX - self.current.scheduled.len();
        self.current.scheduled.extend(earlier.scheduled.into_iter().take(room));
        for (origin, last) in earlier.last {
            self.current.last.entry(origin).or_insert(last);
        }
        Ok(())
    }
}

impl Scan {
    async fn read<R: Reader>(
        pages: &mut Pages<R>,
        start: i64,
        end: i64,
    ) -> Result<Self, Interrupt<R::Error>> {
        let mut scan = Self { start, end, ..Self::default() };
        let mut offset = start;
        while offset < end {
            let found = pages.at(Side::Source, offset, end - offset).await?;
            let Some(message) = found.ok().filter(|it| it.offset < end) else { break };
            offset = message.offset + 1;
            scan.oldest_ms.get_or_insert(message.stored_ms);
            scan.scheduled.extend(message.identity.filter(|_| message.is_scheduled));
            if let Some((origin, origin_offset)) = message.origin {
                scan.last.insert(origin, Last { origin_offset, born_ms: message.born_ms });
            }
        }
        if scan.oldest_ms.is_none() {
            // The source has deleted these messages, and therefore all earlier ones.
            scan.start = 0;
        }
        Ok(scan)
    }
}
