//! Where a group starts in a queue in which it has no offset.
//!
//! A group receives the messages that were stored after an operator created it, or after it began
//! to consume the topic on any broker group. It also receives all of a recent queue.

use std::sync::atomic::Ordering;

use broker_state::error::unreadable;
use broker_state::subscriptions::{CREATION, Since};
use broker_state::topics::Topic;
use protocol::name;
use protocol::record::Record;
use protocol::reply::Refusal;
use remoting::clock;
use store::{Access, Boundary, EvenDamaged, Limits, QueueRef, ReadError, Status, Store};
use tokio::runtime::Handle;

use super::readable::Readable;
use super::subscribed;
use crate::broker::Broker;
use crate::moved::progress::Progress;
use crate::moved::reads::WholeQueue;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Start {
    /// The queue is recent, so every group reads all of it.
    Recent,
    /// The group predates all messages, which begin at this offset.
    First(i64),
    /// The group began when the queue ended at this offset.
    Within(i64),
    /// The group is new.
    New,
}

/// A queue, and a group without an offset in it.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Starter<'a> {
    pub(crate) broker: &'a Broker,
    pub(crate) group: &'a str,
    pub(crate) topic: &'a Topic,
    pub(crate) queue_id: i32,
    pub(crate) queue: QueueRef,
}

impl Starter<'_> {
    /// `None` if the decision needs the disk or other brokers, which only `Access::Blocking`
    /// permits.
    pub(crate) fn decide(self, access: Access) -> Result<Option<Start>, Refusal> {
        let may_block = access == Access::Blocking;
        let is_recent = match (self.is_recent_here(access), self.whole()) {
            (Err(ReadError::Cold), _) => return Ok(None),
            (Err(error), _) => return Err(unreadable(error)),
            (Ok(true), Some(whole)) if may_block => whole.is_recent_elsewhere()?,
            (Ok(true), Some(_)) => return Ok(None),
            (Ok(is_recent), _) => is_recent,
        };
        if is_recent {
            return Ok(Some(Start::Recent));
        }
        may_block.then(|| self.by_creation()).transpose()
    }

    /// Whether the part of the queue on this broker is recent.
    pub(crate) fn is_recent_here(self, access: Access) -> Result<bool, ReadError> {
        let first = self.topic.first_own(self.queue_id, 0);
        is_recent(self.broker, self.queue, first, access)
    }

    /// The decision without regard to how recent the queue is. It blocks.
    pub(crate) fn by_creation(self) -> Result<Start, Refusal> {
        let created = self.broker.state.subscriptions.since(self.group, CREATION);
        let by_creation = created.map_or(Ok(Start::New), |since| self.start_since(since))?;
        if matches!(by_creation, Start::First(_)) {
            return Ok(by_creation);
        }

        Ok(match (by_creation, self.by_subscription()?) {
            (Start::Within(one), Start::Within(other)) => Start::Within(one.min(other)),
            (start, Start::New) | (_, start) => start,
        })
    }

    /// The start that follows from the moment at which the group began to consume the topic.
    fn by_subscription(self) -> Result<Start, Refusal> {
        let Self { broker, group, .. } = self;
        if name::retry_group(&self.topic.name) == Some(group) {
            return self.start_since(Since::ALWAYS);
        }
        let Some(topic) = subscribed::subject(group, &self.topic.name) else {
            return Ok(Start::New);
        };

        let here = subscribed::since(broker, group, topic);
        let start = here.map_or(Ok(Start::New), |since| self.start_since(since))?;
        if matches!(start, Start::First(_)) || broker.config.load().nameservers.is_empty() {
            return Ok(start);
        }

        let anywhere = Handle::current().block_on(subscribed::in_cluster(broker, group, topic))?;
        anywhere
            .filter(|since| Some(*since) != here)
            .map_or(Ok(start), |since| self.start_since(since))
    }

    /// If the moment is uncertain, the group gets a queue that may be newer, but no single message
    /// that may be earlier.
    fn start_since(self, since: Since) -> Result<Start, Refusal> {
        let start = self.start_after(since.earliest_ms, since.position)?;
        if matches!(start, Start::First(_)) || since.earliest_ms == since.time_ms {
            return Ok(start);
        }
        self.start_after(since.time_ms, since.position)
    }

    fn start_after(self, time_ms: i64, position: u64) -> Result<Start, Refusal> {
        let store = &self.broker.store;
        let readable = Readable::of(self.broker, self.topic, self.queue);
        let min = readable.min_offset();
        let after_ms = time_ms.saturating_add(1);

        let is_all_later = time_ms == 0
            || min == store.local_min_offset(self.queue) && {
                let first = store.position_from(self.queue, min).map_err(unreadable)?;
                first.is_none_or(|first| first >= position)
            };
        let here = if is_all_later {
            min
        } else {
            readable.offset_by_time(after_ms, Boundary::Lower).map_err(unreadable)?
        };

        let (offset, min) = match self.whole() {
            Some(whole) if here <= self.last_segment_start().max(min) => {
                (whole.offset_by_time(after_ms, Boundary::Lower)?, whole.min_offset()?)
            }
            _ => (here, min),
        };
        Ok(if offset <= min { Start::First(min) } else { Start::Within(offset) })
    }

    /// The first offset of a group that pops.
    pub(crate) fn of_pop(self, start: Start) -> i64 {
        let end = self.broker.store.max_offset(self.queue);
        // The stock broker hands out the last message, too.
        let last = (end - 1).max(self.last_segment_start());
        match start {
            Start::Recent => 0,
            Start::First(offset) => offset,
            Start::Within(offset) => offset.min(last),
            Start::New => last,
        }
    }

    /// The first offset of a Kafka share group. It gets the messages that were stored since it
    /// began to consume the topic, and those that are at most `age_ms` old. It blocks.
    pub(crate) fn of_share_group(self, age_ms: i64) -> Result<i64, Refusal> {
        let oldest_ms = clock::now_ms().saturating_sub(age_ms);
        if oldest_ms <= 0 {
            return Ok(0);
        }

        let end = self.broker.store.max_offset(self.queue);
        let offset = |start| match start {
            Start::Recent => 0,
            Start::First(offset) | Start::Within(offset) => end.min(offset),
            Start::New => end,
        };
        let by_age = if age_ms > 0 { self.start_after(oldest_ms, u64::MAX)? } else { Start::New };
        Ok(offset(self.by_subscription()?).min(offset(by_age)))
    }

    /// Gives a group that pops a moved queue its first offset on this broker. The leader decides it
    /// for all segments, so that the group reads every message after its first one. It blocks.
    pub(crate) fn settle(self, from_start: bool) -> Result<(), Refusal> {
        let Self { broker, group, topic, queue_id, .. } = self;
        let progress = Progress { broker, topic, queue_id, group };
        let offset = if !topic.leads(queue_id) {
            Handle::current().block_on(progress.start_at_leader(from_start))?
        } else if from_start {
            Some(0)
        } else {
            self.decide(Access::Blocking)?.map(|start| self.of_pop(start))
        };

        let _deciding = broker.deciding.lock();
        match offset.filter(|_| progress.committed().is_none()) {
            Some(offset) => {
                let end = broker.store.max_offset(self.queue);
                broker.record(&progress.events(offset.min(end))).map(drop)
            }
            None => Ok(()),
        }
    }

    /// The offset at which a pull begins to read a recent queue.
    pub(crate) fn of_recent_pull(self) -> i64 {
        let min = Readable::of(self.broker, self.topic, self.queue).min_offset();
        let is_whole =
            self.topic.has_moved(self.queue_id) || self.broker.store.is_first_offset(min);
        if is_whole { 0 } else { min }
    }

    fn last_segment_start(self) -> i64 {
        self.topic.segments(self.queue_id).last().map_or(0, |last| last.logic_offset.max(0))
    }

    fn whole(&self) -> Option<WholeQueue<'_>> {
        WholeQueue::of(self.broker, self.topic, self.queue_id)
    }
}

/// Whether every group reads the queue from the offset `first`, with which it began on this broker.
pub(crate) fn is_recent(
    broker: &Broker,
    queue: QueueRef,
    first: i64,
    access: Access,
) -> Result<bool, ReadError> {
    let after_ms = clock::now_ms() - broker.recent_ms.load(Ordering::Relaxed);
    begins_after(&broker.store, queue, first, after_ms, access)
}

/// Whether all messages that a queue has from the offset `first` on were stored after `after_ms`.
fn begins_after(
    store: &Store,
    queue: QueueRef,
    first: i64,
    after_ms: i64,
    access: Access,
) -> Result<bool, ReadError> {
    let min = store.oldest_offset(queue);
    let one = Limits { messages: 1, bytes: 1, scan: 1 };
    let read = store.read(queue, first.max(min), one, access, EvenDamaged)?;
    if read.status == Status::Cold {
        return Err(ReadError::Cold);
    }
    let oldest = read.records().next().and_then(|(_, bytes)| Record::decode(bytes).ok());
    Ok(oldest.is_none_or(|(record, _)| record.store_timestamp > after_ms))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_time_of_its_oldest_message_makes_a_queue_recent() {
        let dir = tempfile::tempdir().unwrap();
        let clock = store::Clock::new(|| 0, || 0);
        let config = store::Config { maintenance: false, ..store::Config::new(dir.path(), clock) };
        let store = Store::open(config).unwrap();
        let [old, new, empty] = ["old", "new", "empty"].map(|topic| store.queue(topic, 0).unwrap());
        for (queue, now_ms) in [(old, 1000), (new, 2000), (old, 3000)] {
            let mut batch = store::Batch::new();
            let message = store::NewMessage::plain(([127, 0, 0, 1], 1).into(), 0, &[7; 1000]);
            store.push(&mut batch, queue, &message).unwrap();
            store.append(&mut batch, now_ms).unwrap();
        }

        let is_after = |queue, ms| begins_after(&store, queue, 0, ms, Access::Blocking).unwrap();
        let all = |after_ms| [old, new, empty].map(|queue| is_after(queue, after_ms));
        assert_eq!(all(999), [true, true, true]);
        assert_eq!(all(1000), [false, true, true]);
        assert_eq!(all(2000), [false, false, true]);
    }
}
