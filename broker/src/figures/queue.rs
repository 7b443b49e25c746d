//! The progress of a group in one queue: its lag under the tag filter, its oldest message, and whether it is stuck.

use std::ops::Range;

use broker_core::broker::Broker;
use broker_core::consume::filter::Tags;
use broker_core::deleted_unread::stored_here;
use broker_state::figures::{Budget, QueueMemory, TagSample, digest};
use broker_state::offsets::Answers;
use broker_state::pops::ledger::{Hold, Ledger};
use protocol::body::{Progress, QueueFigures, RESET_MS, STUCK_ATTEMPTS, STUCK_MS};
use store::{Access, Backlog, Limits, QueueRef, Unit};

use super::messages::pending;

/// The most queue entries that a tag filter is applied to, as in RocketMQ. The lag beyond them is extrapolated.
const SAMPLE_ENTRIES: i64 = 20_000;
/// Where it has to read the records, a sample ends after this many stored bytes.
const SAMPLE_BYTES: u64 = 1 << 20;

/// The consumers of one subscription.
#[derive(Debug)]
pub(super) struct Consumers<'a> {
    pub broker: &'a Broker,
    pub budget: &'a Budget,
    pub now_ms: i64,
    pub tags: Tags,
    pub ordered: bool,
    pub has_members: bool,
    /// The time from which the consumers could make progress; `None` if they cannot, or there are none.
    pub able_since_ms: Option<i64>,
    /// When the group last sent a pop request.
    pub popped_ms: i64,
}

/// The position of a group in a queue.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Position {
    /// The committed offset, if there is one.
    pub committed: Option<i64>,
    /// The first offset that was not delivered.
    pub delivered: i64,
    pub advanced_ms: i64,
    pub moved_ms: i64,
    /// The group's filter is known to exclude the messages from `committed` to this offset.
    pub excluded_to: i64,
    /// The time of a reset after which no pull has received a message.
    pub reset_ms: Option<i64>,
    pub holds: Option<Holds>,
}

/// A summary of a pop ledger.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Holds {
    count: i64,
    hidden: i64,
    retrying: i64,
    first: Option<Hold>,
}

impl Position {
    /// `pulled` is the offset at which the last pull began.
    pub(super) fn with_pulls(self, pulled: i64, answers: &Answers) -> Self {
        let (delivered, reset_ms) = match (answers.last, answers.reset_ms) {
            (Some((next, _)), _) => (next.max(pulled), None),
            (None, None) => (pulled, None),
            // The pull that learns of a reset still begins at the old offset.
            (None, reset_ms) => (0, reset_ms),
        };
        let is_excluded = self.committed.is_some_and(|it| answers.excluded.contains(&it));
        let excluded_to = if is_excluded { answers.excluded.end } else { 0 };
        let moved_ms = self.moved_ms.max(answers.first_ms);
        Self { delivered, reset_ms, excluded_to, moved_ms, ..self }
    }

    pub(super) fn with_ledger(self, ledger: &Ledger, now_ms: i64) -> Self {
        let mut holds = Holds { first: ledger.holds().next().copied(), ..Holds::default() };
        for hold in ledger.holds().filter(|hold| !hold.early) {
            let count = hold.run.count() as i64;
            holds.count += count;
            holds.hidden += if hold.invisible_until_ms > now_ms { count } else { 0 };
            holds.retrying += if hold.attempts > 1 { count } else { 0 };
        }
        let committed = Some(ledger.committed());
        Self { committed, delivered: ledger.next(), holds: Some(holds), ..self }
    }
}

impl Consumers<'_> {
    pub(super) fn progress(
        &self,
        queue: QueueRef,
        position: Position,
        memory: &mut QueueMemory,
    ) -> QueueFigures {
        let store = &self.broker.store;
        let committed = position.committed.unwrap_or(0).max(0);
        let pulls = position.holds.is_none();
        let first = if pulls { committed.max(position.excluded_to) } else { committed };
        let [unread, new] = store.backlog(queue, [first, position.delivered.max(first)]);
        let start = store.min_offset(queue);
        let end = store.max_offset(queue);
        // A ledger knows its unacknowledged messages, so only the messages after them need the filter.
        let filtered = if pulls { unread } else { new };
        let counter = TagCounter { broker: self.broker, budget: self.budget, tags: &self.tags };
        let (matches, estimated) = counter.matches(queue, filtered, new, memory);
        let holds = position.holds.unwrap_or_default();
        let held = holds.count.min(unread.messages - new.messages);
        // As in `mqadmin consumerProgress`, the gap after a restore is no lag.
        let mut gaps = 0;
        if store.may_have_gaps() && committed.max(start) < end {
            let [all, later] = store.backlog(queue, [committed.max(start), end]);
            gaps = end - committed.max(start) - (all.messages - later.messages);
        }
        let mut progress = Progress {
            lag: matches.matched + held,
            estimated,
            offset_lag: end - committed - gaps,
            in_flight: matches.delivered + holds.hidden.min(held),
            retrying: holds.retrying.min(held),
            deleted_unread: position
                .committed
                .map_or(0, |at| stored_here(self.broker, queue, at, start)),
            advanced_ms: (position.advanced_ms > 0).then_some(position.advanced_ms),
            ..Progress::default()
        };
        let (topic, queue_id) = store.queue_name(queue);
        let mut head = None;
        let mut stuck_since_ms = None;
        if progress.lag > 0 {
            let offset = if held > 0 { unread.first } else { matches.first };
            progress.oldest_ms = self.stored_ms(queue, offset, memory);
            progress.reset_ms = position.reset_ms.filter(|it| pulls && self.now_ms - it < RESET_MS);
            stuck_since_ms = self.stuck_since(&position, &progress);
            progress.stuck_queues = stuck_since_ms.is_some().into();
            let hold = holds.first.filter(|it| it.run.first == offset);
            head = Some(pending(topic, queue_id, offset, hold.as_ref()));
        }
        let lite_topic = None;
        let client = None;
        QueueFigures {
            queue_id,
            lite_topic,
            start,
            end,
            committed,
            progress,
            client,
            head,
            stuck_since_ms,
        }
    }

    fn stored_ms(&self, queue: QueueRef, offset: i64, memory: &mut QueueMemory) -> Option<i64> {
        let known = memory.head.filter(|(at, _)| *at == offset);
        let read = || self.broker.store.store_time_near(queue, offset).ok().flatten();
        // A head that has not moved since the last request is the more important one to read.
        let may_read = || self.budget.allows(known.is_some());
        let stored_ms = known.and_then(|(_, it)| it).or_else(|| may_read().then(read).flatten());
        memory.head = Some((offset, stored_ms));
        stored_ms
    }

    /// Since when the consumers have not moved past the oldest message, if that counts as stuck.
    fn stuck_since(&self, position: &Position, progress: &Progress) -> Option<i64> {
        let waits_since = progress.oldest_ms?.max(position.moved_ms);
        let since = waits_since.max(self.able_since_ms?);
        let since = match position.holds.map(|it| it.first) {
            None if progress.reset_ms.is_some() => return None,
            // Kafka's consumers can start at the end, and commit only where they have read something.
            None if position.committed.is_none() && !self.has_members => return None,
            None => since,
            Some(Some(hold)) if self.ordered && i32::from(hold.attempts) >= STUCK_ATTEMPTS => {
                return Some(waits_since);
            }
            Some(Some(hold)) if self.ordered && hold.attempts > 1 => since,
            Some(Some(hold)) if self.ordered => since.max(hold.popped_ms),
            // Without order, a hidden message blocks nothing.
            Some(_) if progress.lag == progress.in_flight => return None,
            // Consumers that pop visit the queues in turn, so a queue is stuck only if they have stopped.
            Some(_) => since.max(self.popped_ms),
        };
        (self.now_ms - since >= STUCK_MS).then_some(since)
    }
}

/// Applies a tag filter to queue entries, within the time of one request.
#[derive(Debug)]
pub(super) struct TagCounter<'a> {
    pub broker: &'a Broker,
    pub budget: &'a Budget,
    pub tags: &'a Tags,
}

impl TagCounter<'_> {
    /// Counts the messages of `range` that match the tags, and those of them before `new`. The flag marks an estimate.
    pub(super) fn matches(
        &self,
        queue: QueueRef,
        range: Backlog,
        new: Backlog,
        memory: &mut QueueMemory,
    ) -> (TagSample, bool) {
        let first = range.first;
        let delivered = range.messages - new.messages;
        let all = TagSample { matched: range.messages, delivered, first, ..TagSample::default() };
        let Tags::Any(codes) = self.tags else { return (all, false) };
        if range.messages == 0 {
            return (all, false);
        }
        let key = digest(&(codes, first, range.messages, new.first));
        let is_current = |memory: &QueueMemory| memory.sample.is_some_and(|it| it.key == key);
        if !is_current(memory) && self.budget.allows(memory.sample.is_none()) {
            memory.sample = self.sample(queue, range, new.first).map(|it| TagSample { key, ..it });
        }
        let Some(sample) = memory.sample else { return (all, true) };
        if is_current(memory) && sample.scanned == range.messages {
            return (sample, false);
        }
        let scale =
            |count| (count as f64 * sample.matched as f64 / sample.scanned as f64).round() as i64;
        let matched = scale(range.messages);
        let delivered = scale(delivered);
        let first =
            if is_current(memory) && !self.is_remote(queue, first) { sample.first } else { first };
        (TagSample { matched, delivered, first, ..sample }, true)
    }

    fn is_remote(&self, queue: QueueRef, offset: i64) -> bool {
        offset < self.broker.store.local_min_offset(queue)
    }

    /// Applies the tags to the first entries of a range. It reads only the messages of Kafka batches, whose entries have
    /// no tags, and never the object store.
    fn sample(&self, queue: QueueRef, range: Backlog, new: i64) -> Option<TagSample> {
        let store = &self.broker.store;
        let from = range.first.max(store.local_min_offset(queue));
        let (first, mut units) =
            store.units(queue, from, range.messages.min(SAMPLE_ENTRIES) as usize).ok()?;

        let matches = if units.iter().any(Unit::is_kafka_batch) {
            units.truncate(affordable(&units));
            self.read_matches(queue, first..first + units.len() as i64)?
        } else {
            let is_match = |unit: &Unit| !unit.is_hole() && self.tags.wants(unit.tags_code);
            let offsets = units.iter().zip(first..);
            offsets.filter_map(|(unit, offset)| is_match(unit).then_some(offset)).collect()
        };

        let scanned = units.len() as i64;
        (scanned > 0).then(|| TagSample {
            scanned,
            first: matches.first().copied().unwrap_or(first + scanned),
            matched: matches.len() as i64,
            delivered: matches.partition_point(|offset| *offset < new) as i64,
            ..TagSample::default()
        })
    }

    /// The offsets in a range whose messages match the tags.
    fn read_matches(&self, queue: QueueRef, offsets: Range<i64>) -> Option<Vec<i64>> {
        let mut matches = Vec::new();
        let mut next = offsets.start;
        while next < offsets.end {
            let left = (offsets.end - next) as usize;
            let limits = Limits { messages: left, bytes: SAMPLE_BYTES as usize, scan: left };
            let read = self.broker.store.read(queue, next, limits, Access::Blocking, self.tags);
            let read = read.ok().filter(|read| read.next_offset > next)?;

            let found = read.entries.iter().map(|entry| entry.queue_offset);
            matches.extend(found.filter(|offset| offsets.contains(offset)));
            next = read.next_offset;
        }
        Some(matches)
    }
}

/// The number of the first units whose records a sample may read.
fn affordable(units: &[Unit]) -> usize {
    let mut bytes = 0;
    let records = units.chunk_by(|a, b| a == b).take_while(|same| {
        let has_room = bytes < SAMPLE_BYTES;
        bytes += store::stored_bytes(same);
        has_room
    });
    records.map(<[Unit]>::len).sum()
}
