//! Imports the messages that groups popped at a stock broker and did not acknowledge.
//!
//! A stock broker commits a group's offset when it pops, and records the pop as a checkpoint. Checkpoints and
//! acknowledgements wait among its timers until the invisible time ends, and meet in the revive topic. What lacks an
//! acknowledgement there goes to a retry topic of group and topic. Messages of all three places become retries of their
//! group here.

mod checkpoints;
#[cfg(test)]
mod tests;

use std::collections::HashMap;
use std::ops::Range;

use broker_core::broker::Broker;
use broker_core::delay::wait_until;
use broker_core::transaction::copy;
use broker_state::error::{failed, not_pushed, unreadable};
use broker_state::events::Event;
use protocol::name::{self, REVIVE_TOPIC_PREFIX, TIMER_TOPIC};
use protocol::properties::{self, name as property};
use protocol::record::{Record, tags_code};
use protocol::reply::{Refusal, ReplyCode};
use store::{Access, Batch, Filter, Limits, NewMessage, QueueRef};
use tracing::{info, warn};

use checkpoints::{ACK_TAGS, CHECKPOINT_TAG, Checkpoint, Unacknowledged};

/// Its offsets in the revive topic are those of the last checkpoint that is done with. Its offset in the queue of timers
/// is ours: the first that was not looked at.
const REVIVE_GROUP: &str = "CID_RMQ_SYS_REVIVE_GROUP";
/// What is read, and written, at once.
const LIMITS: Limits = Limits { messages: 256, bytes: 1 << 20, scan: 4096 };

/// Reads the disk. What is broken off is done again by the next start, so that some messages may come twice.
pub fn take_over(broker: &Broker) {
    let mut retries = Retries { broker, batch: Batch::new(), count: 0 };
    match retries.add_popped().and_then(|()| retries.add_retry_topics()) {
        Ok(()) if retries.count == 0 => {}
        Ok(()) => info!(
            messages = retries.count,
            "redelivering messages that were popped from the previous RocketMQ broker and not acknowledged"
        ),
        Err(_) if broker.shutdown.is_cancelled() => {}
        Err(error) => {
            warn!(%error, "cannot import the pop state of the previous RocketMQ broker; retrying at the next start")
        }
    }
}

/// Messages on their way to the retry topics of their groups.
struct Retries<'b> {
    broker: &'b Broker,
    batch: Batch,
    count: usize,
}

impl Retries<'_> {
    fn add_popped(&mut self) -> Result<(), Refusal> {
        let broker = self.broker;
        let (unacknowledged, done) = unacknowledged(broker)?;
        for (pop, offset, visible_ms) in unacknowledged.messages() {
            let Some(queue) = broker.store.find_queue(&pop.topic, pop.queue_id) else { continue };
            let topic = retried_topic(&pop.topic, &pop.group).unwrap_or(&pop.topic);
            each(broker, queue, offset..offset.saturating_add(1), store::All, |record| {
                let times = record.reconsume_times.saturating_add(1);
                self.add(&pop.group, topic, record, times, visible_ms)
            })?;
        }
        self.write(&done)
    }

    fn add_retry_topics(&mut self) -> Result<(), Refusal> {
        let broker = self.broker;
        for retries in broker.state.topics.all() {
            let Some((group, topic)) = group_and_topic(broker, &retries.name) else { continue };
            for (queue_id, queue) in broker.store.queues_of(&retries.name) {
                let from = broker.state.offsets.committed(group, &retries.name, queue_id);
                let from = from.unwrap_or(0);
                let end = broker.store.max_offset(queue);
                if from >= end {
                    continue;
                }
                each(broker, queue, from..end, store::All, |record| {
                    // Others are retries of a deleted group that had such a name.
                    if !properties::contains(record.properties, property::FIRST_POP_TIME) {
                        return Ok(());
                    }
                    self.add(group, topic, record, record.reconsume_times, 0)
                })?;
                self.write(&[committed(group, &retries.name, queue_id, end)])?;
            }
        }
        Ok(())
    }

    fn add(
        &mut self,
        group: &str,
        topic: &str,
        record: &Record<'_>,
        reconsume_times: i32,
        visible_ms: i64,
    ) -> Result<(), Refusal> {
        let broker = self.broker;
        if broker.state.groups.get(group).is_none() || broker.state.topics.get(topic).is_none() {
            return Ok(());
        }
        let retries = broker.topic_or_create(&name::retry_topic(group), 1, 0)?;
        let mut properties = record.properties.to_vec();
        properties::remove(&mut properties, property::POP_CK);
        properties::set(&mut properties, property::RETRY_TOPIC, topic.as_bytes());
        let now_ms = broker.timers.now_ms();
        let queue = if visible_ms > now_ms {
            wait_until(&mut properties, &retries.name, 0, visible_ms, now_ms);
            broker.timers.queue
        } else {
            retries.queue(&broker.store, 0)?
        };
        let message =
            NewMessage { reconsume_times, properties: &[&properties], ..copy(broker, record) };
        broker.store.push(&mut self.batch, queue, &message).map_err(not_pushed)?;
        self.count += 1;
        if self.batch.bytes() >= LIMITS.bytes { self.write(&[]) } else { Ok(()) }
    }

    /// Appends the messages, and behind them how far their sources are done with.
    fn write(&mut self, done: &[Event]) -> Result<(), Refusal> {
        let broker = self.broker;
        if !self.batch.is_empty() {
            broker.append(&mut self.batch)?;
            self.batch.clear();
            broker.timers.arrived();
            // No faster than the disk, or producers would be refused meanwhile.
            broker.store.flush().map_err(failed)?;
        }
        if !done.is_empty() {
            broker.record(done)?;
        }
        Ok(())
    }
}

/// What lacks an acknowledgement, and the offsets that say that it was taken over.
fn unacknowledged(broker: &Broker) -> Result<(Unacknowledged, Vec<Event>), Refusal> {
    let store = &broker.store;
    let offsets = &broker.state.offsets;
    let config = broker.config.load_full();
    let revive = format!("{REVIVE_TOPIC_PREFIX}{}", config.cluster);
    let is_checkpoint = |code| code == tags_code(CHECKPOINT_TAG.as_bytes());
    let mut found = Unacknowledged::default();
    let mut done = Vec::new();
    let mut with_acks = Vec::new();
    let mut revived_ms = HashMap::new();
    let unread = super::timers::unread_by_stock(&config.store_root).map_err(unreadable)?;
    let mut stock_ran = unread.is_some();
    for (queue_id, queue) in store.queues_of(&revive) {
        let last = offsets.committed(REVIVE_GROUP, &revive, queue_id).unwrap_or(-1);
        let end = store.max_offset(queue);
        stock_ran |= end > 0;
        each(broker, queue, last..end, is_checkpoint, |record| {
            match Checkpoint::read(record.body) {
                Some(checkpoint) if record.queue_offset == last => {
                    revived_ms.insert(queue_id, checkpoint.visible_ms());
                }
                Some(checkpoint) => found.popped(checkpoint),
                None => {}
            }
            Ok(())
        })?;
        if last < end - 1 {
            with_acks.push((queue, last + 1..end));
            done.push(committed(REVIVE_GROUP, &revive, queue_id, end - 1));
        }
    }
    let is_for_revive = |record: &Record<'_>| {
        record.topic == revive
            || properties::get_str(record.properties, property::REAL_TOPIC) == Some(&revive)
    };
    let timers = broker.timers.queue;
    let from = offsets.committed(REVIVE_GROUP, TIMER_TOPIC, 0).unwrap_or(0);
    let end = store.max_offset(timers);
    if stock_ran && from < end {
        each(broker, timers, from..end, is_checkpoint, |record| {
            let checkpoint = is_for_revive(record).then(|| Checkpoint::read(record.body));
            let Some(checkpoint) = checkpoint.flatten() else { return Ok(()) };
            let queue_id: Option<i32> =
                properties::get_number(record.properties, property::REAL_QUEUE_ID);
            let revived_ms = queue_id.and_then(|queue_id| revived_ms.get(&queue_id));
            // Timers come in the order of their times, unless they were not looked at.
            if revived_ms.is_none_or(|revived_ms| checkpoint.visible_ms() > *revived_ms)
                || unread.is_some_and(|unread| record.queue_offset >= unread)
            {
                found.popped(checkpoint);
            }
            Ok(())
        })?;
        with_acks.push((timers, from..end));
        done.push(committed(REVIVE_GROUP, TIMER_TOPIC, 0, end));
    }
    let ack_codes = ACK_TAGS.map(|tag| tags_code(tag.as_bytes()));
    for (queue, range) in with_acks {
        if found.is_empty() {
            break;
        }
        each(
            broker,
            queue,
            range,
            |code| ack_codes.contains(&code),
            |record| {
                if is_for_revive(record) {
                    found.acknowledged(record.body);
                }
                Ok(())
            },
        )?;
    }
    Ok((found, done))
}

fn committed(group: &str, topic: &str, queue_id: i32, offset: i64) -> Event {
    Event::Offset { group: group.to_owned(), topic: topic.to_owned(), queue_id, offset }
}

/// Between group and topic in the name of a retry topic, without and with `enableRetryTopicV2`.
const SEPARATORS: [char; 2] = ['_', '+'];

/// The topic of `%RETRY%group_topic`.
fn retried_topic<'t>(retries: &'t str, group: &str) -> Option<&'t str> {
    name::retry_group(retries)?.strip_prefix(group)?.strip_prefix(SEPARATORS)
}

/// Both halves of `%RETRY%group_topic`, either of which may have the separator in it.
fn group_and_topic<'t>(broker: &Broker, retries: &'t str) -> Option<(&'t str, &'t str)> {
    let is_group = |name: &str| broker.state.groups.get(name).is_some();
    let both = name::retry_group(retries).filter(|both| !is_group(both))?;
    let halves = both.match_indices(SEPARATORS).map(|(at, _)| (&both[..at], &both[at + 1..]));
    halves
        .filter(|(group, topic)| is_group(group) && broker.state.topics.get(topic).is_some())
        .max_by_key(|(group, _)| broker.state.offsets.committed(group, retries, 0))
}

/// Shows the messages of a queue that have these offsets and pass.
fn each(
    broker: &Broker,
    queue: QueueRef,
    offsets: Range<i64>,
    filter: impl Filter + Copy,
    mut see: impl FnMut(&Record<'_>) -> Result<(), Refusal>,
) -> Result<(), Refusal> {
    let mut next = offsets.start.max(broker.store.min_offset(queue));
    while next < offsets.end {
        if broker.shutdown.is_cancelled() {
            return Err(Refusal::new(
                ReplyCode::ServiceNotAvailable,
                "the broker is shutting down",
            ));
        }
        let left = usize::try_from(offsets.end - next).unwrap_or(usize::MAX);
        let limits =
            Limits { messages: LIMITS.messages.min(left), scan: LIMITS.scan.min(left), ..LIMITS };
        let read =
            broker.store.read(queue, next, limits, Access::Blocking, filter).map_err(unreadable)?;
        for (record, _) in read.records().filter_map(|(_, record)| Record::decode(record).ok()) {
            see(&record)?;
        }
        if read.next_offset <= next {
            break;
        }
        next = read.next_offset;
    }
    Ok(())
}
