//! The changes that a topic allows only before its first message, because they decide which queue
//! has a key, and whether a message needs one.

use broker_core::broker::Broker;
use broker_state::error::invalid;
use broker_state::events::Event;
use broker_state::topics::Topic;
use protocol::attributes::KEY_PARTITIONER;
use protocol::body::TopicConfig;
use protocol::kafka::placement::has_kafka_placement;
use protocol::reply::Refusal;
use store::QueueRef;

/// Checks the change of a topic to `new`, and completes `new` if the topic becomes compacted.
/// Returns the event that must accompany the change.
pub(super) fn prepare(
    broker: &Broker,
    old: &Topic,
    new: &mut TopicConfig,
) -> Result<Option<Event>, Refusal> {
    let topic = &old.name;
    let mut queues = broker.store.queues_of(topic).into_iter();
    if let Some(refusal) = refusal_if_used(old, new)
        && queues.any(|(_, queue)| broker.store.next_offset(queue) > 0)
    {
        return Err(refusal);
    }
    if old.is_compacted == new.is_compacted() {
        return Ok(None);
    }

    // A mirror creates a topic with its settings, and does not repeat their changes.
    if broker.state.mirrors.list(Some(topic)).iter().any(|mirror| !mirror.positions.is_empty()) {
        return Err(invalid(format_args!(
            "a mirror copies topic {topic}, so its compaction cannot change; create a new topic"
        )));
    }
    if old.is_compacted {
        return Ok(None);
    }

    if has_kafka_placement(topic, &old.config.attributes, old.mapping.is_some()) {
        new.attributes.insert(KEY_PARTITIONER.to_owned(), "murmur2".to_owned());
    }

    // A retirement moves a compacted topic as a whole, which it cannot do with a static one.
    let Some(mapping) = &old.mapping else { return Ok(None) };
    if mapping.led_queues().count() as i32 != mapping.total_queues || old.has_moved_queues() {
        return Err(invalid(format_args!(
            "queues of topic {topic} are or were on another broker group, so it cannot become \
             compacted; create a new topic"
        )));
    }
    new.read_queue_nums = mapping.total_queues;
    new.write_queue_nums = mapping.total_queues;
    Ok(Some(Event::MappingRemoved(topic.to_string())))
}

/// Records changes of topics. A message that races with a change of [`prepare`] either makes it
/// fail, or is refused. The caller holds `deciding`.
pub(super) fn record(broker: &Broker, events: &[Event]) -> Result<(), Refusal> {
    let mut queues = Vec::<QueueRef>::new();
    let mut refusal = None;
    for event in events {
        if let Event::Topic(new) = event
            && let Some(old) = broker.state.topics.made(&new.topic_name)
            && let Some(if_used) = refusal_if_used(&old, new)
        {
            // The first message of a queue may be about to create it in the store.
            for queue_id in 0..old.queue_count() {
                queues.push(broker.queue(&old.name, queue_id)?);
            }
            refusal.get_or_insert(if_used);
        }
    }

    let record = || broker.record(events).map(drop);
    match refusal {
        None => record(),
        Some(refusal) => broker.store.change_unused(&queues, record).unwrap_or(Err(refusal)),
    }
}

/// The refusal of a change if the topic has had a message, or `None` if any topic allows it.
fn refusal_if_used(old: &Topic, new: &TopicConfig) -> Option<Refusal> {
    let topic = &old.name;
    let partitioner = |config: &TopicConfig| config.attributes.get(KEY_PARTITIONER).cloned();
    if old.is_compacted != new.is_compacted() || partitioner(&old.config) != partitioner(new) {
        return Some(invalid(format_args!(
            "topic {topic} has had messages, so its cleanup.policy and key.partitioner are \
             unchangeable; create a new topic, and copy the messages to it"
        )));
    }

    let queues = old.config.write_queue_nums;
    let keeps_queues = new.write_queue_nums == queues
        && new.read_queue_nums >= old.config.read_queue_nums.min(queues);
    (old.is_compacted && !keeps_queues).then(|| {
        invalid(format_args!(
            "topic {topic} is compacted and contains messages, so it must keep its {queues} \
             queues: with a different number, keys would move to other queues and their old \
             values would remain. Set readQueueNums and writeQueueNums to {queues}, or copy the \
             messages to a new topic"
        ))
    })
}
