//! The figures of one topic, and the list of its lite topics.

use broker_core::broker::Broker;
use broker_core::consume::readable::Readable;
use broker_core::lite::expiry;
use broker_state::figures::Budget;
use broker_state::stats::{Counter, kind};
use broker_state::topics::Topic;
use protocol::attributes::MESSAGE_TYPE;
use protocol::body::{DelayedFigures, FiguresPage, LISTED_MAX, LiteTopicSelection, TopicFigures};
use protocol::light;
use store::QueueRef;

use super::size;

pub(super) fn figures(
    broker: &Broker,
    name: &str,
    now_ms: i64,
    budget: &Budget,
) -> Option<TopicFigures> {
    let topic = broker.state.topics.made(name)?;
    let queues = broker.store.queues_of(name);
    let kind = topic.config.attributes.get(MESSAGE_TYPE).filter(|kind| *kind != "NORMAL");
    let readable = queues.iter().filter(|(id, _)| *id < topic.queue_count());
    let readable = Vec::from_iter(readable.map(|(_, queue)| *queue));
    let last_stored_ms = last_stored_ms(broker, &topic, &queues, budget);
    let size = size::of(broker, &topic, &readable, budget);
    let delayed = topic.traffic.last_delayed_ms().map(|last_sent_ms| {
        let sent = broker.stats.find(kind::TOPIC_DELAYED_NUMS, name);
        Box::new(DelayedFigures {
            per_minute: sent.map_or(0, |it| per_minute(&it, now_ms)),
            last_sent_ms,
        })
    });
    Some(TopicFigures {
        name: name.to_owned(),
        kind: kind.map(|kind| kind.as_str().into()),
        compacted: topic.is_compacted,
        perm: topic.config.perm,
        queues: topic.config.write_queue_nums,
        messages: readable.iter().map(|queue| messages(broker, &topic, *queue)).sum(),
        per_minute: per_minute(&topic.put, now_ms),
        bytes_per_minute: per_minute(&topic.put_bytes, now_ms),
        last_stored_ms,
        bytes: size.map(|(bytes, _)| bytes),
        bytes_estimated: size.is_some_and(|(_, estimated)| estimated),
        delayed,
        retention: topic.retention.is_named().then(|| Box::new(topic.retention)),
    })
}

fn messages(broker: &Broker, topic: &Topic, queue: QueueRef) -> i64 {
    if topic.is_compacted {
        let min = Readable::of(broker, topic, queue).min_offset();
        let [stored] = broker.store.backlog(queue, [min]);
        // Compaction has preserved messages before the stored ones, but none in the gap of a restore.
        let preserved =
            if broker.store.is_first_offset(stored.first) { 0 } else { stored.first - min };
        return stored.messages + preserved;
    }
    broker.store.backlog(queue, [0])[0].messages
}

pub(super) fn per_minute(counter: &Counter, now_ms: i64) -> i64 {
    if counter.sum() == 0 {
        return 0;
    }
    counter.rates(now_ms).stats_minute.map_or(0, |minute| (minute.tps * 60.0).ceil() as i64)
}

/// The store time of a topic's newest message. It is read from the disk only if the topic has grown.
pub(super) fn last_stored_ms(
    broker: &Broker,
    topic: &Topic,
    queues: &[(i32, QueueRef)],
    budget: &Budget,
) -> i64 {
    let end = queues.iter().map(|(_, queue)| broker.store.max_offset(*queue)).sum();
    let known = broker.figures.last_stored.lock().get(&topic.name).copied();
    match known {
        _ if end == 0 => return 0,
        Some((known_end, time_ms)) if known_end == end => return time_ms,
        _ if !budget.allows(true) => return 0,
        _ => {}
    }
    let times = queues.iter().filter_map(|(_, it)| broker.store.latest_store_time(*it).ok()?);
    let time_ms = times.max().unwrap_or(0);
    broker.figures.last_stored.lock().insert(topic.name.clone(), (end, time_ms));
    time_ms
}

pub(super) fn add_lite_topics(
    broker: &Broker,
    parent: &str,
    from: &str,
    selection: &LiteTopicSelection,
    page: &mut FiguresPage<TopicFigures>,
) {
    let queues = expiry::queues_of(broker, parent);
    let text = selection.contains.to_lowercase();
    let named = queues.iter().filter_map(|(name, it)| Some((light::lite_topic(name)?.1, *it)));
    let mut named: Vec<_> = named.filter(|(name, _)| name.to_lowercase().contains(&text)).collect();
    page.total = Some(named.len() as i64);
    named.retain(|(name, _)| *name >= from);
    named.sort_unstable_by_key(|(name, _)| *name);
    let limit = (selection.limit as usize).min(LISTED_MAX);
    let budget = Budget::start();
    page.next = named.get(limit).map(|(name, _)| (*name).to_owned());
    for (name, queue) in named.into_iter().take(limit) {
        let time_ms = budget.allows(true).then(|| broker.store.latest_store_time(queue).ok()?);
        page.rows.push(TopicFigures {
            name: name.to_owned(),
            messages: broker.store.backlog(queue, [0])[0].messages,
            last_stored_ms: time_ms.flatten().unwrap_or(0),
            ..TopicFigures::default()
        });
    }
}
