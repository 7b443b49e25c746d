//! The requests with which an operator drains, adds and retires a broker group. `admin::scaling` sends them in order.

pub mod adopt;
pub mod dependents;
pub mod import;
pub mod mirrors;
pub mod topic_records;

use broker_core::access::permit::{sight, takes_super};
use broker_core::answer::{Context, Outcome, body};
use broker_core::broker::Broker;
use broker_state::error::{invalid, unwritten};
use broker_state::events::Event;
use broker_state::scaling::START;
use broker_state::topics::{self, QUEUES_MAX};
use protocol::body::scaling::{
    FirstOffsets, GroupStatus, ImportCursor, Phase, ScalingChange, StoredRange,
};
use protocol::name;
use protocol::reply::Refusal;
use remoting::clock;
use tracing::info;

/// These requests bypass the permissions of single topics and groups.
const SUPER_ONLY: &str = "only a super user can add or retire a broker group";

/// Code 300110.
pub fn status(context: &Context<'_>) -> Outcome {
    let sight = sight(context);
    let mut status = context.broker.state.scaling.status();
    status.closed_topics.retain(|topic, _| sight.topic(topic));
    if let Some(retirement) = &mut status.retirement {
        retirement.moving.retain(|topic, _| sight.topic(topic));
        retirement.mirrored.retain(|topic, _| sight.topic(topic));
    }
    body(&status)
}

/// Code 300112. Answers with the new status.
pub fn change(context: &Context<'_>) -> Outcome {
    let broker = context.broker;
    let change = context.body::<ScalingChange>()?;
    let is_only_status =
        change == ScalingChange { status: change.status.clone(), ..ScalingChange::default() };
    let ScalingChange { status, topics, first_offsets, moved, closed, starts } = change;
    let _deciding = broker.deciding.lock();
    let before = broker.state.scaling.status();
    let is_drain = |it: &GroupStatus| it.phase <= Phase::Drained && it.retirement.is_none();
    if !(is_only_status && is_drain(&before) && status.as_ref().is_none_or(is_drain)) {
        takes_super(context, SUPER_ONLY)?;
    }
    let mut events = Vec::new();
    for first in first_offsets {
        name::check_topic(&first.topic).map_err(invalid)?;
        name::check_group(&first.group).map_err(invalid)?;
        for (queue_id, offset) in (0..QUEUES_MAX).zip(first.offsets) {
            if offset != FirstOffsets::NONE
                && broker.state.offsets.committed(&first.group, &first.topic, queue_id).is_none()
            {
                let group = first.group.clone();
                let topic = first.topic.clone();
                events.push(Event::Offset { group, topic, queue_id, offset: offset.max(0) });
            }
        }
    }
    for config in topics {
        topics::check_config(&config).map_err(invalid)?;
        let topic = &config.topic_name;
        let is_plain = broker.state.topics.made(topic).is_some_and(|it| !it.is_compacted);
        if is_plain || !config.is_compacted() || name::is_system_topic(topic) {
            return Err(invalid(format_args!("the topic `{topic}` is not a compacted topic")));
        }
        events.push(Event::Topic(config));
    }
    for range in moved {
        events.extend(purge(broker, range)?);
    }
    for range in starts {
        events.push(start(broker, range)?);
    }
    closed.keys().try_for_each(|topic| broker.topic(topic).map(drop))?;
    if let Some(mut status) = status.or_else(|| (!closed.is_empty()).then(|| before.clone())) {
        status.closed_topics = before.closed_topics.into_iter().chain(closed).collect();
        status.has_released_timers = before.has_released_timers;
        status.drained_ms = match (before.phase, status.phase) {
            (_, Phase::Open) => 0,
            (Phase::Open, _) => clock::now_ms(),
            _ => before.drained_ms,
        };
        if status.phase != before.phase {
            info!(phase = ?status.phase, "an operator has changed the phase of this broker group");
        }
        events.push(Event::GroupStatus(status));
    }
    if !events.is_empty() {
        broker.record(&events)?;
        apply_to_store(broker)?;
    }
    body(&broker.state.scaling.status())
}

/// Makes the store agree with the first offsets of queues and with the closed topics.
pub(crate) fn apply_to_store(broker: &Broker) -> Result<(), Refusal> {
    for ImportCursor { topic, queue_id, offset, .. } in broker.state.scaling.cursors_of(START) {
        let queue = broker.queue(&topic, queue_id)?;
        if broker.store.next_offset(queue) < offset {
            broker.store.unseal_at(queue, offset).map_err(unwritten)?;
        }
    }
    for topic in broker.state.scaling.status().closed_topics.keys() {
        for queue_id in 0..broker.state.topics.made(topic).map_or(0, |it| it.queue_count()) {
            let queue = broker.queue(topic, queue_id)?;
            broker.store.seal(queue);
            // A waiting fetch must look for the new queue.
            broker.waiting_pulls.arrived(std::iter::once(queue));
        }
    }
    Ok(())
}

/// The event that gives an unused queue its first offset.
fn start(broker: &Broker, range: StoredRange) -> Result<Event, Refusal> {
    let StoredRange { topic, queue_id, start: offset, .. } = range;
    name::check_topic(&topic).map_err(invalid)?;
    if !(0..QUEUES_MAX).contains(&queue_id) || !(0..1 << 60).contains(&offset) {
        return Err(invalid(format_args!(
            "a start needs a queueId below {QUEUES_MAX}, and an offset below 2^60"
        )));
    }
    let is_used = broker.store.next_offset(broker.queue(&topic, queue_id)?) > 0;
    let cursor = ImportCursor {
        source: START.to_owned(),
        topic,
        queue_id,
        offset,
        ..ImportCursor::default()
    };
    let known = broker.state.scaling.cursor(ImportCursor { offset: -1, ..cursor.clone() }).offset;
    if known != offset && (known >= 0 || is_used) {
        return Err(invalid(format_args!(
            "queue {queue_id} of the topic `{}` was used before; restore it with `ferromq topic update`, or finish the \
             retirement that has reserved it",
            cursor.topic
        )));
    }
    Ok(Event::Imported(cursor))
}

/// Code 300113: moves some delayed messages to the topic from which the operator's command copies them.
pub fn release_timers(context: &Context<'_>) -> Outcome {
    takes_super(context, SUPER_ONLY)?;
    let broker = context.broker;
    {
        let _deciding = broker.deciding.lock();
        let status = broker.state.scaling.status();
        if status.retirement.is_none() {
            return Err(invalid("this broker group is not being retired"));
        }
        if !status.has_released_timers {
            let status = GroupStatus { has_released_timers: true, ..status };
            broker.record(&[Event::GroupStatus(status)])?;
        }
    }
    broker_core::delay::deliver::release(broker)?;
    body(&dependents::released_timers(broker))
}

/// The event that hides the messages of a range, and those before it.
fn purge(broker: &Broker, range: StoredRange) -> Result<Option<Event>, Refusal> {
    let StoredRange { topic, queue_id, end, .. } = range;
    let queue = broker.queue(&topic, queue_id)?;
    let offset = end.min(broker.store.max_offset(queue));
    Ok((offset > broker.store.purged(queue)).then_some(Event::Purged { topic, queue_id, offset }))
}
