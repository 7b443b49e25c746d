//! Finds the target offsets of the messages that a group has popped at the source and has not acknowledged.

use std::collections::{BTreeMap, HashMap};

use super::pages::{Hop, Interrupt, Message, Origin, PAGE, Pages, Reader, Side};
use super::{Progress, Translator};

/// The unacknowledged messages in a range of the target queue. Keep it while no acknowledgement is undone at the source,
/// so that each part of the queues is read once.
#[derive(Debug, Clone, Default)]
pub struct Places {
    /// The searched target offsets are `from..until`.
    pub from: i64,
    pub until: i64,
    /// The source offset of each unacknowledged message, by its target offset.
    pub found: BTreeMap<i64, i64>,
    /// The source offsets of unacknowledged copies from other sites, by their origin. The mirror may have skipped these.
    origins: BTreeMap<(Origin, i64), i64>,
    /// The same for messages that a switch has scheduled, by their identity.
    scheduled: HashMap<u64, i64>,
    /// These two tables cover the source offsets before this one.
    examined: i64,
}

impl Places {
    /// Begins a search at a target offset.
    pub fn new(from: i64) -> Self {
        Self { from, until: from, ..Self::default() }
    }

    async fn examine_source<R: Reader>(
        &mut self,
        pages: &mut Pages<R>,
        open: &[i64],
        progress: Progress,
    ) -> Result<(), Interrupt<R::Error>> {
        let rest = &open[open.partition_point(|it| *it < self.examined)..];
        for &offset in rest.iter().take_while(|it| **it < progress.skipped_before) {
            let found = pages.at(Side::Source, offset, PAGE).await?;
            if let Some(message) = found.ok().filter(|it| it.offset == offset && !it.is_local) {
                let identity = message.identity.filter(|_| message.is_scheduled);
                self.scheduled.extend(identity.map(|it| (it, offset)));
                self.origins.extend(message.origin.map(|it| (it, offset)));
            }
            self.examined = offset + 1;
        }
        Ok(())
    }

    /// Reads the target page by page, and jumps over the parts in which the offsets of both queues grow in step.
    async fn search_target<R: Reader>(
        &mut self,
        pages: &mut Pages<R>,
        to: i64,
        open: &[i64],
        progress: Progress,
    ) -> Result<(), Interrupt<R::Error>> {
        let mut stride = i64::MAX;
        let mut copies_in_a_row = 0;
        while self.until < to && !open.is_empty() {
            let found = pages.at(Side::Target, self.until, PAGE).await?;
            let Some(message) = found.ok().filter(|it| it.offset < to) else { break };
            let Some(hop) = message.hop else {
                self.found.extend(self.source_of_foreign(&message).map(|it| (message.offset, it)));
                (self.until, stride, copies_in_a_row) = (message.offset + 1, 0, 0);
                continue;
            };
            let mut distance = stride.min(to - 1 - message.offset);
            if distance > 0 {
                let far = pages.at(Side::Target, message.offset + distance, 1).await?;
                if !far.is_ok_and(|far| is_in_step(message.offset, hop, &far, distance)) {
                    (distance, copies_in_a_row) = (0, 0);
                }
            }
            let rest = &open[open.partition_point(|it| *it < hop.offset)..];
            for &source in rest.iter().take_while(|it| **it <= hop.offset + distance) {
                // The source has replaced the tail of an earlier generation with other messages.
                if hop.generation >= progress.generation || source < progress.generation_start {
                    self.found.insert(message.offset + source - hop.offset, source);
                }
            }
            self.until = message.offset + distance + 1;
            copies_in_a_row += distance + 1;
            stride = if copies_in_a_row >= PAGE { copies_in_a_row } else { 0 };
        }
        self.until = self.until.max(to);
        Ok(())
    }

    fn source_of_foreign(&self, message: &Message) -> Option<i64> {
        let by_origin = message.origin.as_ref().and_then(|it| self.origins.get(it));
        by_origin.or_else(|| self.scheduled.get(&message.identity?)).copied()
    }
}

/// Whether all messages from a copy to `far` are copies of consecutive source messages.
fn is_in_step(offset: i64, hop: Hop, far: &Message, distance: i64) -> bool {
    let sequence = hop.sequence.wrapping_add(distance.unsigned_abs());
    far.offset == offset + distance
        && far.hop == Some(Hop { offset: hop.offset + distance, sequence, ..hop })
}

impl<R: Reader> Translator<R> {
    /// Extends `places` towards the target offset `to`, with about `reads_max` reads at most. `open` has the ascending source
    /// offsets of the unacknowledged messages. `to` is the result of [`Self::advance`] for the same `progress`.
    pub async fn locate(
        &mut self,
        places: &mut Places,
        to: i64,
        open: &[i64],
        progress: Progress,
        reads_max: usize,
    ) -> Result<(), R::Error> {
        let is_open = |source: &i64| open.binary_search(source).is_ok();
        places.found.retain(|_, source| is_open(source));
        places.origins.retain(|_, source| is_open(source));
        places.scheduled.retain(|_, source| is_open(source));
        self.pages.allow(reads_max);
        let mut outcome = places.examine_source(&mut self.pages, open, progress).await;
        if outcome.is_ok() {
            outcome = places.search_target(&mut self.pages, to, open, progress).await;
        }
        match outcome {
            Ok(()) | Err(Interrupt::Limit) => Ok(()),
            Err(Interrupt::Failed(error)) => Err(error),
        }
    }
}
