//! Finds the data that would be lost if this broker group were switched off.

use std::collections::HashSet;

use broker_core::answer::{Context, Outcome, body};
use broker_core::broker::Broker;
use broker_core::readers::{has_ended, is_bookmark};
use broker_state::topics::{self, Topic};
use protocol::body::scaling::{
    DEPENDENTS_MAX, Dependents, RELEASED_TIMERS_TOPIC, StoredRange, StoredTopic, Unread,
};
use protocol::body::{GroupFigures, STUCK_MS, dead_letter_offsets};
use protocol::internal::{EVENT_DEAD_PREFIX, EVENT_HEARTBEAT_TOPIC, EVENT_HISTORY_TOPIC};
use protocol::reply::Refusal;
use protocol::{flows, light, name};
use remoting::clock;

use crate::{dead_letters, figures};

const HOUR_MS: i64 = 3_600_000;

/// Code 300111.
pub fn list(context: &Context<'_>) -> Outcome {
    let broker = context.broker;
    let now_ms = clock::now_ms();
    // Transactions and timers turn into unread messages, which turn into dead letters, so they are counted in this order.
    let mut all = Dependents {
        status: broker.state.scaling.status(),
        now_ms,
        transactions: broker.transactions.waiting() as i64
            + broker_core::transaction::discarded::count(broker),
        timers: broker.timers.count(&broker.state.timers).cast_signed(),
        released_timers: released_timers(broker),
        ..Dependents::default()
    };
    let mut groups = Vec::from_iter(figures::groups(broker, now_ms));
    groups.retain(|group| !name::is_system_group(&group.name));
    all.unread = groups.iter().flat_map(|group| unread(broker, group)).collect();
    let subscriptions = groups.iter().flat_map(|group| &group.subscriptions);
    let consumed: HashSet<&str> = subscriptions.map(|it| it.topic.as_str()).collect();
    let config = broker.config.load();
    for topic in broker.state.topics.all() {
        let name = &*topic.name;
        all.topics_in_use.extend(is_in_use(broker, name, now_ms).then(|| name.to_owned()));
        if let Some(group) = name.strip_prefix(name::DEAD_LETTER_PREFIX) {
            all.dead_letters.extend(pending_dead_letters(broker, name, group)?);
        } else if name.starts_with(flows::DEAD_PREFIX) || name.starts_with(EVENT_DEAD_PREFIX) {
            for range in stored(broker, &topic) {
                let settled = dead_letters::buses::settled(broker, name, range.queue_id);
                let gaps = settled.gaps(range.start..range.end).into_iter();
                all.dead_letters.extend(gaps.map(|it| StoredRange {
                    start: it.start,
                    end: it.end,
                    ..range.clone()
                }));
            }
        } else if !consumed.contains(name) && !topics::is_system(&config, name) && has_data(&topic)
        {
            all.unconsumed.extend(unconsumed(broker, &topic));
        } else if topic.is_lite() {
            all.unread.extend(unsubscribed(broker, name));
        }
    }
    all.unread.sort_by_key(|it| -it.messages);
    all.unread.truncate(DEPENDENTS_MAX);
    all.dead_letters.truncate(DEPENDENTS_MAX);
    all.unconsumed.truncate(DEPENDENTS_MAX);
    for range in all.dead_letters.iter().chain(&all.unconsumed) {
        if let gaps @ 1.. = range.end - range.start - count(broker, range) {
            *all.gap_offsets.entry(range.topic.clone()).or_default() += gaps;
        }
    }
    add_contents(broker, &groups, &mut all);
    body(&all)
}

/// Adds the lists from which an operator learns what stays behind.
fn add_contents(broker: &Broker, groups: &[GroupFigures], all: &mut Dependents) {
    for topic in broker.state.topics.all().iter().filter(|it| !it.is_compacted) {
        let own_ms = topic.retention.time_ms(0).filter(|ms| *ms > 0 && ms % HOUR_MS == 0);
        let reserved_hours = own_ms.map(|ms| ms / HOUR_MS);
        let messages = messages(broker, topic);
        let topic = topic.name.to_string();
        all.stored.push(StoredTopic { topic, messages, reserved_hours });
    }
    let mut queues = Vec::new();
    broker.store.each_light_queue(light::PREFIX, |name, queue| {
        // The unread messages of lite topics delay the retirement.
        queues.extend(light::lite_topic(name).is_none().then(|| (name.to_owned(), queue)));
        true
    });
    for (topic, queue) in queues {
        let [backlog] = broker.store.backlog(queue, [0]);
        all.light_queues.push(StoredTopic {
            topic,
            messages: backlog.messages,
            reserved_hours: None,
        });
    }
    for list in [&mut all.stored, &mut all.light_queues] {
        list.retain(|it| it.messages > 0);
        list.sort_by_key(|it| -it.messages);
        list.truncate(DEPENDENTS_MAX);
    }
    for group in groups.iter().filter(|it| it.broadcasting) {
        for topic in group.subscriptions.iter().filter_map(|it| broker.state.topics.made(&it.topic))
        {
            let group = group.name.clone();
            let messages = messages(broker, &topic);
            all.broadcasting.push(Unread {
                group,
                topic: topic.name.to_string(),
                messages,
                active: true,
            });
        }
    }
    all.broadcasting.truncate(DEPENDENTS_MAX);
}

fn messages(broker: &Broker, topic: &Topic) -> i64 {
    stored(broker, topic).iter().map(|range| count(broker, range)).sum()
}

/// The number of messages in a range, without its gaps.
fn count(broker: &Broker, range: &StoredRange) -> i64 {
    let Some(queue) = broker.store.find_queue(&range.topic, range.queue_id) else { return 0 };
    let [all, later] = broker.store.backlog(queue, [range.start, range.end]);
    all.messages - later.messages
}

pub(super) fn released_timers(broker: &Broker) -> StoredRange {
    let topic = broker.state.topics.made(RELEASED_TIMERS_TOPIC);
    topic.and_then(|topic| stored(broker, &topic).pop()).unwrap_or_default()
}

fn unread(broker: &Broker, group: &GroupFigures) -> Vec<Unread> {
    if is_bookmark(&group.name) {
        return Vec::new();
    }
    let is_compacted = |topic| broker.state.topics.made(topic).is_some_and(|it| it.is_compacted);
    let of_plain = group.subscriptions.iter().filter(|it| !is_compacted(&it.topic));
    // The shared position of a bus stays behind for good when its last rule has got a position of its own.
    let of_plain = of_plain.filter(|it| !has_ended(broker, &group.name, &it.topic));
    // A group without offsets has not read anything yet. Broadcasting members keep their own offsets.
    let without_offsets = |topic| {
        let topic =
            broker.state.topics.made(topic).filter(|it| !group.broadcasting && has_data(it));
        topic.map_or(0, |it| messages(broker, &it))
    };
    let all = of_plain.map(|it| Unread {
        group: group.name.clone(),
        topic: it.topic.clone(),
        // The lag that follows a filter can be an estimate, so every message after the committed offset counts.
        messages: match it.queue_count {
            0 => without_offsets(&it.topic),
            _ => it.progress.lag.max(it.progress.offset_lag - it.progress.deleted_unread),
        },
        active: it.active,
    });
    all.filter(|it| it.messages > 0).collect()
}

/// The messages of the lite topics that no group has begun to read.
fn unsubscribed(broker: &Broker, parent: &str) -> Option<Unread> {
    let store = &broker.store;
    let mut queues = broker_core::lite::expiry::queues_of(broker, parent);
    queues.retain(|(name, _)| broker.state.offsets.groups_of(name).is_empty());
    let messages = queues.iter().map(|it| store.max_offset(it.1) - store.min_offset(it.1)).sum();
    let group = "lite topics without a subscriber".to_owned();
    let topic = parent.to_owned();
    (messages > 0).then_some(Unread { group, topic, messages, active: false })
}

/// A moved offset is no sign of a consumer, because mirrors move offsets too.
fn is_in_use(broker: &Broker, topic: &str, now_ms: i64) -> bool {
    let pops = &broker.state.pops;
    let subscriptions = match name::retry_group(topic) {
        Some(group) => pops.of_group(group),
        None => pops.groups_of(topic).iter().filter_map(|it| pops.find(it, topic)).collect(),
    };
    !broker.clients.groups_consuming(topic).is_empty()
        || !broker.grpc_consumers.groups_consuming(topic).is_empty()
        || subscriptions.iter().any(|it| {
            it.wait_queues.waiting() > 0 || now_ms - it.last_request.lock().at_ms < STUCK_MS
        })
}

/// Whether a topic holds messages for consumers that only a copy can move. Compacted and static topics move as a whole.
fn has_data(topic: &Topic) -> bool {
    let is_internal = matches!(&*topic.name, EVENT_HEARTBEAT_TOPIC | EVENT_HISTORY_TOPIC)
        || flows::is_of_flows(&topic.name)
        || protocol::kafka::is_of_kafka(&topic.name)
        || protocol::mirrors::is_of_mirrors(&topic.name);
    !is_internal && !topic.is_compacted && topic.mapping.is_none()
}

fn stored(broker: &Broker, topic: &Topic) -> Vec<StoredRange> {
    let store = &broker.store;
    let readable =
        store.queues_of(&topic.name).into_iter().filter(|it| it.0 < topic.readable_count());
    let ranges = readable.map(|(queue_id, queue)| StoredRange {
        topic: topic.name.to_string(),
        queue_id,
        start: store.min_offset(queue),
        end: store.max_offset(queue),
    });
    ranges.filter(|it| it.start < it.end).collect()
}

/// The stored messages, without those that every former consumer has read.
fn unconsumed(broker: &Broker, topic: &Topic) -> Vec<StoredRange> {
    let mut ranges = stored(broker, topic);
    let offsets = &broker.state.offsets;
    let groups = if ranges.is_empty() { Vec::new() } else { offsets.groups_of(&topic.name) };
    for range in &mut ranges {
        let of_users = groups.iter().filter(|it| !name::is_system_group(it));
        let read = of_users.map(|it| offsets.committed(it, &topic.name, range.queue_id));
        range.start = range.start.max(read.min().flatten().unwrap_or(0));
    }
    ranges.retain(|it| it.start < it.end);
    ranges
}

fn pending_dead_letters(
    broker: &Broker,
    topic: &str,
    group: &str,
) -> Result<Vec<StoredRange>, Refusal> {
    let ranges = dead_letters::pending(broker, group)?.unwrap_or_default().ranges;
    let range = |(queue_id, offsets): (i32, std::ops::Range<i64>)| StoredRange {
        topic: topic.to_owned(),
        queue_id,
        start: offsets.start,
        end: offsets.end,
    };
    Ok(ranges.iter().map(dead_letter_offsets).map(range).collect())
}
