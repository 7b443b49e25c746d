//! Counts, redrives and purges the dead letters of consumer groups.
//!
//! A dead letter stays in the log. It is pending until the state records it as settled. The copies of a redrive and that
//! record are one atomic append, so a repeated request sends nothing.

pub mod buses;

use std::collections::HashSet;
use std::ops::Range;
use std::sync::Arc;

use broker_core::access::permit::sight;
use broker_core::answer::{Context, Outcome};
use broker_core::broker::Broker;
use broker_core::lite::Rules;
use broker_core::transaction::copy;
use broker_state::dead_letters::RANGES_MAX;
use broker_state::error::{not_pushed, unreadable};
use broker_state::events::Event;
use protocol::body::{
    DeadLetterList, DeadLetterOffsets, PendingDeadLetters, REDRIVEN_FROM, dead_letter_index,
    dead_letter_offsets,
};
use protocol::frame::Command;
use protocol::header::Empty;
use protocol::header::dead_letter::{GetDeadLetters, SettleDeadLetters, SettleDeadLettersReply};
use protocol::json::{self, Dialect};
use protocol::offsets::Offsets;
use protocol::properties::{self, name as property};
use protocol::record::Record;
use protocol::reply::{Refusal, ReplyCode};
use protocol::{name, perm};
use store::{Access, Backlog, Batch, Limits, NewMessage, QueueRef, Status};

/// One request redrives this many messages or bytes, and at least one message.
const MESSAGES_MAX: usize = 1024;
const BYTES_MAX: usize = 512 * 1024;
/// The size limit of one append, which leaves room for the largest message.
const BATCH_BYTES_MAX: usize = 32 << 20;
/// The properties of earlier deliveries, which a redriven message does not keep.
const OF_EARLIER_DELIVERIES: [&str; 6] = [
    property::DELAY_TIME_LEVEL,
    property::RECONSUME_TIME,
    property::MAX_RECONSUME_TIMES,
    property::POP_CK,
    property::FIRST_POP_TIME,
    property::CRC32,
];

/// The number of a group's pending dead letters.
pub fn pending_count(broker: &Broker, group: &str) -> i64 {
    let settled = broker.state.dead_letters.of(group);
    let of_queue = |(queue, stored)| count(&present(broker, queue, settled.gaps(stored)));
    stored(broker, group).into_iter().map(of_queue).sum()
}

/// The pending dead letters of a group, if it has any. Reads the disk for their times.
pub fn pending(broker: &Broker, group: &str) -> Result<Option<PendingDeadLetters>, Refusal> {
    let settled = broker.state.dead_letters.of(group);
    let mut all = PendingDeadLetters { group: group.to_owned(), ..PendingDeadLetters::default() };
    for (queue, stored) in stored(broker, group) {
        let ranges = present(broker, queue, settled.gaps(stored));
        let (Some(first), Some(last)) = (ranges.first(), ranges.last()) else { continue };
        let time = |offset| broker.store.store_time_near(queue, offset).map_err(unreadable);
        let oldest_ms = time(dead_letter_offsets(first).1.start)?;
        all.oldest_ms = all.oldest_ms.into_iter().chain(oldest_ms).min();
        all.newest_ms = all.newest_ms.max(time(dead_letter_offsets(last).1.end - 1)?);
        all.count += count(&ranges);
        all.ranges.extend(ranges);
    }
    Ok(Some(all).filter(|all| all.count > 0))
}

/// Code 300046.
pub fn list(context: &Context<'_>) -> Outcome {
    let broker = context.broker;
    let request = context.header::<GetDeadLetters>()?;
    let mut groups = Vec::new();
    match request.consumer_group.filter(|group| !group.is_empty()) {
        Some(group) => groups.extend(pending(broker, &group)?),
        None => {
            let sight = sight(context);
            for topic in broker.state.topics.all() {
                let group = topic.name.strip_prefix(name::DEAD_LETTER_PREFIX);
                let Some(group) = group.filter(|group| sight.group(group)) else {
                    continue;
                };
                let found = pending(broker, group)?;
                groups.extend(found.map(|it| PendingDeadLetters { ranges: Vec::new(), ..it }));
            }
        }
    }
    let body = json::write(&DeadLetterList { groups }, Dialect::Standard);
    Ok(Command::reply(&Empty {}).with_body(body))
}

/// Code 300047.
pub fn settle(context: &Context<'_>) -> Outcome {
    let broker = context.broker;
    let request = context.header::<SettleDeadLetters>()?;
    let group = &request.consumer_group;
    let mut selected = Offsets::default();
    context.body::<DeadLetterOffsets>()?.ranges.into_iter().for_each(|it| selected.insert(it));
    let topic = broker.topic(&name::dead_letter_topic(group))?;
    let retries = request.redrive.then(|| retry_queue(broker, group)).transpose()?;
    loop {
        let before = broker.state.dead_letters.of(group);
        let stored = stored(broker, group);
        let mut ranges = Vec::new();
        for (queue, stored) in &stored {
            let within = |it: Range<i64>| it.start.max(stored.start)..it.end.min(stored.end);
            let gaps = selected.ranges().flat_map(|it| before.gaps(within(it)));
            let letters = present(broker, *queue, gaps.collect());
            ranges.extend(letters.into_iter().map(|range| (*queue, range)));
        }
        let mut change = match retries {
            Some(retries) => Change::redrive(broker, (group, retries), &ranges)?,
            None => Change::purge(ranges.into_iter().map(|(_, range)| range).collect()),
        };
        // The disk is read without the lock, so another request may have settled the same dead letters.
        let _deciding = broker.deciding.lock();
        if !Arc::ptr_eq(&broker.topic(&topic.name)?.life, &topic.life) {
            return Err(broker_state::error::topic_missing(&topic.name));
        }
        if broker.state.dead_letters.of(group) == before {
            change.store(broker, group, before, &stored)?;
            return Ok(Command::reply(&change.reply));
        }
    }
}

/// The readable queues of a group's dead-letter topic, each with the indexes of its messages. Brokers write to the first
/// queue, but clients may have used the others.
fn stored(broker: &Broker, group: &str) -> Vec<(QueueRef, Range<i64>)> {
    let store = &broker.store;
    let topic = name::dead_letter_topic(group);
    let readable = broker.state.topics.made(&topic).map_or(0, |it| it.readable_count());
    let queues = store.queues_of(&topic).into_iter().filter(|(id, _)| *id < readable.max(1));
    let indexes = |(id, queue)| {
        let index = |offset| dead_letter_index(id, offset);
        (queue, index(store.min_offset(queue))..index(store.max_offset(queue)))
    };
    queues.map(indexes).collect()
}

/// The parts of some ranges of indexes that have messages. The offsets of a queue have a gap after a restore.
fn present(broker: &Broker, queue: QueueRef, ranges: Vec<Range<i64>>) -> Vec<Range<i64>> {
    if broker.store.gap_offsets(queue) == 0 {
        return ranges;
    }
    let mut runs = Vec::new();
    for (id, Range { mut start, end }) in ranges.iter().map(dead_letter_offsets) {
        while let [Backlog { first, messages: 1.. }] = broker.store.backlog(queue, [start])
            && first < end
        {
            let is_dense = |until: i64| {
                let [all, later] = broker.store.backlog(queue, [first, until]);
                all.messages - later.messages == until - first
            };
            let mut dense = first + 1;
            let mut beyond = end + 1;
            while beyond - dense > 1 {
                let middle = dense.midpoint(beyond);
                *(if is_dense(middle) { &mut dense } else { &mut beyond }) = middle;
            }
            runs.push(dead_letter_index(id, first)..dead_letter_index(id, dense));
            start = dense;
        }
    }
    runs
}

fn count(ranges: &[Range<i64>]) -> i64 {
    ranges.iter().map(|range| range.end - range.start).sum()
}

/// The queue from which the group receives redriven messages.
fn retry_queue(broker: &Broker, group: &str) -> Result<QueueRef, Refusal> {
    let refuse = |code, reason: &str| {
        Err(Refusal::new(code, format!("cannot redrive to the group `{group}`: {reason}")))
    };
    let Some(config) = broker.known_group(group) else {
        let reason = "it does not exist; create it, or purge its dead letters";
        return refuse(ReplyCode::SubscriptionGroupNotExist, reason);
    };
    if Rules(&config).parent().is_some() {
        let reason = "consumers of lite topics do not read a retry topic; send the messages again";
        return refuse(ReplyCode::IllegalOperation, reason);
    }
    let queues = config.retry_queue_nums.max(1);
    let topic = broker.topic_or_create(&name::retry_topic(group), queues, 0)?;
    if !perm::may_write(topic.config.perm) {
        return refuse(ReplyCode::IllegalOperation, "its retry topic is read-only");
    }
    topic.queue(&broker.store, 0)
}

/// The part of a request that one append carries out.
struct Change {
    copies: Batch,
    settled: Offsets,
    reply: SettleDeadLettersReply,
    /// In a broadcasting group, the messages that have a copy. Each instance that fails makes its own dead letter, and
    /// one copy reaches them all.
    copied: Option<HashSet<(Vec<u8>, i64, u32)>>,
}

impl Change {
    fn purge(ranges: Vec<Range<i64>>) -> Self {
        let reply =
            SettleDeadLettersReply { settled: count(&ranges), skipped: 0, next_offset: None };
        let mut settled = Offsets::default();
        ranges.into_iter().for_each(|range| settled.insert(range));
        Self { copies: Batch::with_limit(BATCH_BYTES_MAX), settled, reply, copied: None }
    }

    fn redrive(
        broker: &Broker,
        (group, to): (&str, QueueRef),
        ranges: &[(QueueRef, Range<i64>)],
    ) -> Result<Self, Refusal> {
        let mut change = Self::purge(Vec::new());
        change.copied = broker.state.groups.broadcasts_since_ms(group).map(|_| HashSet::new());
        let mut messages = 0;
        let mut bytes = 0;
        for (from, indexes) in ranges {
            let (queue_id, Range { start: mut offset, end }) = dead_letter_offsets(indexes);
            while offset < end {
                if messages >= MESSAGES_MAX || bytes >= BYTES_MAX {
                    change.reply.next_offset = Some(dead_letter_index(queue_id, offset));
                    return Ok(change);
                }
                let wanted = (MESSAGES_MAX - messages).min((end - offset) as usize);
                let limits = Limits { messages: wanted, bytes: BYTES_MAX - bytes, scan: wanted };
                let read = broker.store.read(*from, offset, limits, Access::Blocking, store::All);
                let read = read.map_err(unreadable)?;
                if read.status == Status::Found {
                    for (at, record) in read.records().filter(|(at, _)| *at < end) {
                        change.add_copy(broker, to, dead_letter_index(queue_id, at), record)?;
                    }
                }
                (messages, bytes) = (messages + read.entries.len(), bytes + read.bytes);
                offset = read.next_offset.max(offset + 1);
            }
        }
        Ok(change)
    }

    fn add_copy(
        &mut self,
        broker: &Broker,
        to: QueueRef,
        index: i64,
        record: &[u8],
    ) -> Result<(), Refusal> {
        let (record, _) = Record::decode(record).map_err(unreadable)?;
        // A pop selects retries by this property, so it would never deliver a message without it.
        if !properties::contains(record.properties, property::RETRY_TOPIC) {
            self.reply.skipped += 1;
            return Ok(());
        }
        self.settled.insert(index..index + 1);
        self.reply.settled += 1;
        if let Some(copied) = &mut self.copied
            && let Some(id) = properties::get(record.properties, property::UNIQ_KEY)
        {
            let topic =
                properties::get(record.properties, property::RETRY_TOPIC).unwrap_or_default();
            if !copied.insert(([topic, id].join(&b' '), record.born_timestamp, record.body_crc)) {
                return Ok(());
            }
        }

        let mut properties = record.properties.to_vec();
        for name in OF_EARLIER_DELIVERIES {
            properties::remove(&mut properties, name);
        }
        properties::set(&mut properties, REDRIVEN_FROM, index.to_string().as_bytes());
        let message =
            NewMessage { reconsume_times: 0, properties: &[&properties], ..copy(broker, &record) };
        broker.store.push(&mut self.copies, to, &message).map_err(not_pushed)?;
        Ok(())
    }

    fn store(
        &mut self,
        broker: &Broker,
        group: &str,
        mut all: Offsets,
        stored: &[(QueueRef, Range<i64>)],
    ) -> Result<(), Refusal> {
        if self.reply.settled == 0 {
            return Ok(());
        }
        // This merges the ranges of dead letters that retention has deleted.
        for (_, stored) in stored {
            let (queue_id, _) = dead_letter_offsets(stored);
            self.settled.insert(dead_letter_index(queue_id, 0)..stored.start);
        }
        self.settled.ranges().for_each(|range| all.insert(range));
        if all.ranges().len() > RANGES_MAX {
            let remark = format!(
                "the group `{group}` has reached the limit of {RANGES_MAX} separate ranges of redriven or purged dead letters; \
                 select all dead letters of a period"
            );
            return Err(Refusal::new(ReplyCode::IllegalOperation, remark));
        }
        let event = |offsets| Event::DeadLettersSettled { group: group.to_owned(), offsets };
        let mut events: Vec<Event> = self.settled.ranges().map(event).collect();
        if self.copies.is_empty() {
            return broker.record(&events).map(drop);
        }
        if !broker.state.dead_letters.was_redriven(group) {
            events.push(Event::DeadLettersRedriven(group.to_owned()));
        }
        broker.append_with(&mut self.copies, &events).map(drop)
    }
}
