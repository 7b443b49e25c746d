//! Records the progress that retention needs and that the broker's state would otherwise lack.

use std::cell::OnceCell;
use std::collections::HashMap;
use std::sync::Arc;

use broker_core::broker::Broker;
use broker_core::readers::{REDRIVEN_PREFIX, pending_dead_letters};
use broker_state::dead_letters::key_of_topic;
use broker_state::error::{unreadable, unwritten};
use broker_state::events::Event;
use broker_state::pops::Kind;
use protocol::body::dead_letter_index;
use protocol::deliveries::redriven_group;
use protocol::internal::EVENT_DEAD_PREFIX;
use protocol::properties;
use protocol::record::Record;
use protocol::reply::Refusal;
use remoting::clock;
use store::{Access, Limits, QueueRef};

/// The number of offsets in one record.
const EVENTS_MAX: usize = 1000;
const LIMITS: Limits = Limits { messages: 1024, bytes: 1 << 20, scan: 1024 };

#[derive(Debug, Default)]
pub(super) struct Marks {
    /// The offsets of popping groups that the replicas have been told.
    popped: HashMap<(Box<str>, QueueRef), i64>,
    /// For each dead-letter queue of a bus, its first pending offset and the sum of its targets' offsets at the last look.
    examined: HashMap<QueueRef, (i64, i64)>,
}

impl Marks {
    /// Replicas do not apply the pop journal, and would keep acknowledged messages until the next snapshot. They are told
    /// the offsets that pass messages which have outlived the log.
    pub(super) fn tell_replicas(&mut self, broker: &Broker) -> Result<(), Refusal> {
        let Broker { state, store, .. } = broker;
        if !broker.has_replicas() {
            return Ok(());
        }

        let mut moved = Vec::new();
        let mut told = HashMap::new();
        for subscription in state.pops.all() {
            let group = &subscription.group;
            for pop_queue in subscription.pop_queues().iter().filter(|it| it.kind == Kind::Topic) {
                let committed =
                    state.offsets.committed(group, &subscription.topic, pop_queue.queue_id);
                let passed = committed.unwrap_or(0).min(store.local_min_offset(pop_queue.queue));
                let key = (group.clone(), pop_queue.queue);
                if passed > self.popped.get(&key).copied().unwrap_or(0) {
                    moved.push(key.clone());
                }
                told.extend((passed > 0).then_some((key, passed)));
            }
        }

        record_popped(broker, &moved)?;
        self.popped = told;
        Ok(())
    }

    /// A redrive or a purge of all dead letters of a target moves only the offset of that target. This settles the oldest
    /// dead letters of a bus that such offsets have passed, so that they can expire. Reads the disk.
    pub(super) fn settle_bus(&mut self, broker: &Broker, topic: &str) -> Result<(), Refusal> {
        let Broker { state, store, .. } = broker;
        if !topic.starts_with(EVENT_DEAD_PREFIX) {
            return Ok(());
        }
        let Some(known) = state.topics.made(topic) else { return Ok(()) };
        let mut groups = state.offsets.groups_of(topic);
        groups.retain(|group| group.starts_with(REDRIVEN_PREFIX));

        for (queue_id, queue) in store.queues_of(topic) {
            let ends =
                groups.iter().filter_map(|group| state.offsets.committed(group, topic, queue_id));
            let sum = ends.fold(0, i64::wrapping_add);
            let stored = store.min_offset(queue)..store.max_offset(queue);
            let Some(pending) =
                pending_dead_letters(broker, topic, queue_id, stored).into_iter().next()
            else {
                continue;
            };
            if sum == 0 || self.examined.get(&queue) == Some(&(pending.start, sum)) {
                continue;
            }

            let end = first_not_redriven(broker, queue, pending.start, pending.end)?;
            let _deciding = broker.deciding.lock();
            let is_same =
                state.topics.made(topic).is_some_and(|now| Arc::ptr_eq(&now.life, &known.life));
            if end > pending.start && is_same {
                let offsets = dead_letter_index(queue_id, 0)..dead_letter_index(queue_id, end);
                broker
                    .record(&[Event::DeadLettersSettled { group: key_of_topic(topic), offsets }])?;
            }
            self.examined.insert(queue, (pending.start, sum));
        }
        Ok(())
    }
}

/// Writes the offsets of groups in queues that they pop, which are otherwise only in the pop journal.
pub(crate) fn record_popped(
    broker: &Broker,
    queues: &[(Box<str>, QueueRef)],
) -> Result<(), Refusal> {
    let Broker { state, store, .. } = broker;
    for some in queues.chunks(EVENTS_MAX) {
        // The offsets are read under the journal's lock, so that none follows a reset or a deletion in the log.
        let event = |(group, queue): &(Box<str>, QueueRef)| {
            let (topic, queue_id) = store.queue_name(*queue);
            let offset = state.offsets.committed(group, topic, queue_id)?;
            let group = group.to_string();
            Some(Event::Popped { group, topic: topic.to_owned(), queue_id, offset })
        };
        let events = OnceCell::<Vec<Event>>::new();
        let take = || events.get_or_init(|| some.iter().filter_map(event).collect()).as_slice();
        state.journal.catch_up(store, clock::now_ms(), take).map_err(unwritten)?;
    }
    Ok(())
}

/// The first offset from `start` on whose target has not passed it, or else `end`.
fn first_not_redriven(
    broker: &Broker,
    queue: QueueRef,
    mut start: i64,
    end: i64,
) -> Result<i64, Refusal> {
    let (topic, queue_id) = broker.store.queue_name(queue);
    let is_redriven = |offset: i64, bytes: &[u8]| {
        Record::decode(bytes).is_ok_and(|(record, _)| {
            let text = |name| properties::get_str(record.properties, name).unwrap_or_default();
            let group = redriven_group(text("EB_BUS"), text("EB_RULE"), text("EB_TARGET"));
            broker.state.offsets.committed(&group, topic, queue_id) > Some(offset)
        })
    };

    while start < end && !broker.shutdown.is_cancelled() {
        let read = broker.store.read(queue, start, LIMITS, Access::Blocking, store::All);
        let read = read.map_err(unreadable)?;
        if let Some((offset, _)) = read.records().find(|(at, bytes)| !is_redriven(*at, bytes)) {
            return Ok(offset.min(end));
        }
        if read.next_offset <= start {
            break;
        }
        start = read.next_offset;
    }
    Ok(start.min(end))
}
