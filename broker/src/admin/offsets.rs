//! Consumer offsets and lag: shown, compared, copied.

use std::collections::{BTreeMap, BTreeSet};

use broker_core::access::permit::sight;
use broker_core::answer::{Context, Outcome, body, done, reply};
use broker_core::broker::Broker;
use broker_core::consume::subscribed;
use broker_core::moved::progress::Progress;
use broker_state::error::invalid;
use broker_state::events::Event;
use broker_state::stats::kind;
use broker_state::topics::Topic;
use protocol::body::{
    ConsumeStats, ConsumeStatsList, ConsumerOffsetFile, DataVersion, MessageModel, MessageQueue,
    OffsetWrapper, QueryConsumeTimeSpanBody, QueryCorrectionOffsetBody, QueueTimeSpan,
};
use protocol::header::offset::{CloneGroupOffset, QueryCorrectionOffset};
use protocol::header::stats::{GetConsumeStats, GetConsumeStatsInBroker, QueryConsumeTimeSpan};
use protocol::reply::{Refusal, ReplyCode};
use protocol::{name, paging};
use remoting::clock;
use store::QueueRef;
use tracing::info;

use super::listing::with_next;
use super::{stored_at, views};
use crate::visible;

/// Offsets copied in one event record.
const CLONED_AT_ONCE: usize = 10_000;

/// A page of consumer progress ends with the topic that reaches this many queues, each of which may need a disk read.
const PAGE_QUEUES: usize = 5000;

/// Code 43.
pub fn all(context: &Context<'_>) -> Outcome {
    let broker = context.broker;
    let offset_table = broker.state.offsets.all();
    let mut group_topic_map = BTreeMap::<String, Vec<String>>::new();
    for key in offset_table.keys() {
        if let Some((topic, group)) = key.split_once('@') {
            group_topic_map.entry(group.to_owned()).or_default().push(topic.to_owned());
        }
    }
    // Whoever copies this compares versions; the log's end says best what it covers.
    let counter = broker.store.appended_position().cast_signed();
    let data_version = DataVersion { counter, state_version: 0, timestamp: broker.started_ms };
    let pull_offset_table = broker.state.offsets.all_pulled();
    body(&ConsumerOffsetFile { data_version, group_topic_map, offset_table, pull_offset_table })
}

/// Whether the connected members of a group do not use its offsets in a topic.
fn unsubscribed(broker: &Broker, group: &str, topic: &str) -> bool {
    let online = broker.clients.consumer_group(group);
    online.is_some_and(|online| {
        online.message_model == MessageModel::Broadcasting
            || !online.subscriptions.is_empty() && !online.subscriptions.contains_key(topic)
    })
}

/// Code 208.
pub fn stats(context: &Context<'_>) -> Outcome {
    let request: GetConsumeStats = context.header()?;
    let broker = context.broker;
    let group = &request.consumer_group;
    let listed = request.topic_list.unwrap_or_default();
    let listed: BTreeSet<String> =
        listed.split(';').filter(|topic| !topic.is_empty()).map(str::to_owned).collect();
    let topics = if listed.is_empty() {
        let mut topics: BTreeSet<String> = match request.topic {
            Some(topic) if !topic.trim().is_empty() => BTreeSet::from([topic]),
            _ => broker.state.offsets.topics_of(group).into_iter().collect(),
        };
        topics.retain(|topic| !unsubscribed(broker, group, topic));
        topics
    } else {
        listed
    };
    let mut stats = ConsumeStats::default();
    let from = context.request.fields.get(paging::FROM);
    let sight = sight(context);
    let rest = topics.iter().filter(|topic| Some(topic.as_str()) >= from && sight.topic(topic));
    for topic in rest.filter_map(|topic| broker.state.topics.get(topic)) {
        if from.is_some() && stats.offset_table.len() >= PAGE_QUEUES {
            return reply(with_next(done(), Some(&topic.name)), &stats);
        }
        let is_logical = views::wants_logical(context.request);
        let views = views::of(&topic, topic.config.read_queue_nums, is_logical);
        add(broker, &mut stats, group, &topic, &views)?;
    }
    body(&stats)
}

fn queue_of(broker: &Broker, topic: &str, queue_id: i32) -> MessageQueue {
    MessageQueue::new(topic, broker.config.load().name.as_str(), queue_id)
}

/// The offsets of a group in a queue, for tools that take their differences for lag and messages in flight. Offsets in
/// a gap lower the end and never raise the committed offset over a message, because tools copy that one.
fn without_gaps(
    broker: &Broker,
    topic: &Topic,
    queue: QueueRef,
    committed: i64,
    pulled: i64,
) -> OffsetWrapper {
    let [backlog, not_pulled] = broker.store.backlog(queue, [committed, pulled]);
    // Messages that were deleted unread count, as they do in a stock broker. With an object store they cannot be told
    // from the offsets that a restore has left out. A compacted topic has messages that the store does not count.
    let skips = (broker.store.is_tiered() && !topic.is_compacted)
        || committed > broker.store.min_offset(queue)
        || (committed == broker.store.min_offset(queue) && broker.store.may_have_gaps());
    let consumer_offset = if skips { backlog.first.max(committed) } else { committed };
    let mut broker_offset = broker.store.max_offset(queue);
    let mut pull_offset = pulled.max(consumer_offset);
    if broker.store.may_have_gaps() && backlog.first + backlog.messages < broker_offset {
        broker_offset = backlog.first + backlog.messages;
        pull_offset = (broker_offset - not_pulled.messages).max(consumer_offset);
    }
    let first = if topic.is_compacted { broker.store.purged(queue) } else { backlog.first };
    let deleted_unread = Some(first - consumer_offset).filter(|deleted| *deleted > 0);
    OffsetWrapper {
        consumer_offset,
        broker_offset,
        pull_offset,
        deleted_unread,
        ..OffsetWrapper::default()
    }
}

/// Adds what a group has consumed of a topic.
fn add(
    broker: &Broker,
    stats: &mut ConsumeStats,
    group: &str,
    topic: &Topic,
    views: &[views::View],
) -> Result<(), Refusal> {
    let committed = broker.state.offsets.of_topic(group, &topic.name);
    for view in views {
        let queue_id = view.queue_id;
        let in_whole_queue = committed.get(&queue_id).copied().unwrap_or(0).max(0);
        let committed = topic.first_own(queue_id, in_whole_queue);
        let pulled = broker.state.offsets.pulled(group, &topic.name, queue_id).unwrap_or(-1);
        let popped = broker.state.pops.next(group, &topic.name, queue_id).unwrap_or(-1);
        let mut entry = OffsetWrapper { consumer_offset: committed, ..OffsetWrapper::default() };
        entry.pull_offset = committed.max(pulled).max(popped);
        if let Some(queue) = broker.store.find_queue(&topic.name, queue_id) {
            entry = without_gaps(broker, topic, queue, committed, entry.pull_offset);
            let last = view.last_consumed(topic, in_whole_queue);
            entry.last_timestamp = last.map_or(Ok(0), |last| stored_at(broker, queue, last))?;
            entry.advanced_timestamp =
                broker.state.offsets.advanced_ms(group, &topic.name, queue_id);
        }
        let entry = view.progress(topic, in_whole_queue, entry);
        stats.offset_table.insert(queue_of(broker, &topic.name, view.shown_id), entry);
    }
    let key = format!("{}@{group}", topic.name);
    let counter = broker.stats.find(kind::GROUP_GET_NUMS, &key);
    let rates = counter.map(|counter| counter.rates(clock::now_ms()));
    stats.consume_tps += rates.and_then(|rates| rates.stats_minute).map_or(0.0, |it| it.tps);
    Ok(())
}

/// Code 317: every group, topic by topic. A page begins at `GROUP@TOPIC`.
pub fn stats_of_all(context: &Context<'_>) -> Outcome {
    let request: GetConsumeStatsInBroker = context.header()?;
    let broker = context.broker;
    let mut list = ConsumeStatsList {
        broker_addr: Some(broker.config.load().address()),
        ..ConsumeStatsList::default()
    };
    let from = context.request.fields.get(paging::FROM);
    let first = from.and_then(|from| from.split_once('@')).unwrap_or_default();
    let limit = from.map_or(usize::MAX, |_| PAGE_QUEUES);
    let mut size = 0;
    let mut next = None;
    let sight = sight(context);
    let is_visible = |group: &str| sight.group(group);
    let groups = &broker.state.groups.names;
    for group in visible::names(groups, first.0, limit.saturating_add(1), &is_visible) {
        if size >= limit {
            next.get_or_insert_with(|| format!("{group}@"));
            break;
        }
        let mut topics = broker.state.offsets.topics_of(&group);
        topics.retain(|topic| (&*group, topic.as_str()) >= first && sight.topic(topic));
        topics.sort_unstable();
        let mut by_topic = Vec::new();
        for topic in topics.iter().filter_map(|topic| broker.state.topics.get(topic)) {
            if size >= limit {
                next = Some(format!("{group}@{}", topic.name));
                break;
            }
            if request.is_order && !topic.config.order || unsubscribed(broker, &group, &topic.name)
            {
                continue;
            }
            let mut stats = ConsumeStats::default();
            let is_logical = views::wants_logical(context.request);
            let views = views::of(&topic, topic.config.write_queue_nums, is_logical);
            add(broker, &mut stats, &group, &topic, &views)?;
            for entry in stats.offset_table.values() {
                list.total_diff += entry.broker_offset - entry.consumer_offset.max(0);
                list.total_inflight_diff += entry.pull_offset - entry.consumer_offset.max(0);
            }
            size += stats.offset_table.len();
            by_topic.push(stats);
        }
        size += 1;
        list.consume_stats_list.push(BTreeMap::from([(group.to_string(), by_topic)]));
    }
    reply(if from.is_some() { with_next(done(), next.as_deref()) } else { done() }, &list)
}

/// Code 303: the same in time.
pub fn time_span(context: &Context<'_>) -> Outcome {
    let QueryConsumeTimeSpan { topic, group } = context.header()?;
    visible::require(sight(context).group(&group), &group)?;
    let broker = context.broker;
    let Some(known) = broker.state.topics.get(&topic) else {
        let remark = format!("topic[{topic}] not exist");
        return Err(Refusal::new(ReplyCode::TopicNotExist, remark));
    };
    let mut spans = QueryConsumeTimeSpanBody::default();
    let now_ms = clock::now_ms();
    for (queue_id, told) in known.queues_here(known.config.write_queue_nums) {
        let message_queue = Some(queue_of(broker, &topic, told));
        let mut span = QueueTimeSpan { message_queue, ..QueueTimeSpan::default() };
        let committed = broker.state.offsets.committed(&group, &topic, queue_id).unwrap_or(-1);
        // Stock says −1 where there is no message.
        (span.min_time_stamp, span.max_time_stamp, span.consume_time_stamp) = (-1, -1, -1);
        if let Some(queue) = broker.store.find_queue(&topic, queue_id) {
            let min = broker.store.min_offset(queue);
            let max = broker.store.max_offset(queue);
            let time = |offset: i64| {
                if offset < min || offset >= max {
                    Ok(-1)
                } else {
                    stored_at(broker, queue, offset)
                }
            };
            span.min_time_stamp = time(min)?;
            span.max_time_stamp = time(max - 1)?;
            span.consume_time_stamp =
                if committed > 0 { time(committed - 1)? } else { span.min_time_stamp };
            let [backlog] = broker.store.backlog(queue, [committed]);
            if backlog.messages > 0 {
                span.delay_time = now_ms - time(backlog.first)?;
            }
        }
        spans.consume_time_span_set.push(span);
    }
    body(&spans)
}

/// Code 308: by queue, the least offset of all groups but some; the greatest number where the group it is
/// compared with is behind it.
pub fn correction(context: &Context<'_>) -> Outcome {
    let QueryCorrectionOffset { filter_groups, compare_group, topic } = context.header()?;
    visible::require(sight(context).topic(&topic), &topic)?;
    let broker = context.broker;
    let passed_over = filter_groups.unwrap_or_default();
    let passed_over: BTreeSet<&str> = passed_over.split(',').collect();
    let mut least = BTreeMap::new();
    for group in broker.state.offsets.groups_of(&topic) {
        if passed_over.contains(group.as_str()) {
            continue;
        }
        for (queue_id, offset) in broker.state.offsets.of_topic(&group, &topic) {
            let queue = broker.store.find_queue(&topic, queue_id);
            if offset >= queue.map_or(0, |queue| broker.store.min_offset(queue)) {
                let known = least.entry(queue_id).or_insert(offset);
                *known = offset.min(*known);
            }
        }
    }
    for (queue_id, offset) in broker.state.offsets.of_topic(&compare_group, &topic) {
        if let Some(known) = least.get_mut(&queue_id)
            && *known > offset
        {
            *known = i64::MAX;
        }
    }
    body(&QueryCorrectionOffsetBody { correction_offsets: least })
}

/// Code 314: one group goes on from where another is.
pub fn clone(context: &Context<'_>) -> Outcome {
    let CloneGroupOffset { src_group, dest_group, topic, offline } = context.header()?;
    let broker = context.broker;
    name::check_group(&dest_group).map_err(invalid)?;
    let topics = match topic {
        Some(topic) if !topic.trim().is_empty() => vec![topic],
        _ => broker.state.offsets.topics_of(&src_group),
    };
    for topic in topics {
        if broker.state.topics.get(&topic).is_none()
            || !offline && unsubscribed(broker, &src_group, &topic)
        {
            continue;
        }
        copy(broker, &src_group, &dest_group, &topic)?;
        info!(from = src_group, to = dest_group, topic, "offsets copied");
    }
    Ok(done())
}

/// Puts a group where another one is in a topic, and nowhere else there.
fn copy(broker: &Broker, from: &str, to: &str, topic: &str) -> Result<(), Refusal> {
    let known = broker.topic(topic)?;
    broker_core::group_usage::keep(broker, to);
    let offsets = broker.state.offsets.of_topic(from, topic);
    let before = broker.state.offsets.of_topic(to, topic);
    let mut events = Vec::new();
    if !offsets.is_empty() && before.keys().any(|queue_id| !offsets.contains_key(queue_id)) {
        let group = to.to_owned();
        let topic = Some(topic.to_owned());
        events.push(Event::OffsetsRemoved { group, topic });
    }
    if let Some(subject) = subscribed::subject(to, topic) {
        let since = subscribed::since(broker, from, subject);
        events.extend(since.map(|since| subscribed::event(to, subject, since)));
    }
    for (queue_id, committed) in offsets {
        let source = Progress { broker, topic: &known, queue_id, group: from };
        let offset = source.whole().unwrap_or(committed);
        events.extend(Progress { group: to, ..source }.events(offset));
    }
    for events in events.chunks(CLONED_AT_ONCE) {
        broker.record(events)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use broker_state::topics::plain;

    use super::*;
    use crate::testing::blank;

    #[test]
    fn a_group_that_is_put_where_another_is_keeps_no_offset_of_its_own() {
        let dir = tempfile::tempdir().unwrap();
        let broker = blank(dir.path());
        let offset = |group: &str, topic: &str, queue_id, offset| {
            let group = group.to_owned();
            let topic = topic.to_owned();
            Event::Offset { group, topic, queue_id, offset }
        };
        let events = [
            Event::Topic(plain("t", 2, 6)),
            Event::Topic(plain("other", 2, 6)),
            offset("from", "t", 0, 5),
            offset("to", "t", 0, 1),
            offset("to", "t", 1, 2),
            offset("to", "other", 1, 3),
        ];
        broker.record(&events).unwrap();
        for topic in ["t", "other"] {
            copy(&broker, "from", "to", topic).unwrap();
        }
        assert_eq!(broker.state.offsets.of_topic("to", "t"), BTreeMap::from([(0, 5)]));
        assert_eq!(broker.state.offsets.of_topic("to", "other"), BTreeMap::from([(1, 3)]));
    }
}
