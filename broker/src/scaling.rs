//! The requests with which an operator drains, adds and retires a broker group. `admin::scaling` sends them in order.

pub mod dependents;
pub mod import;
pub mod mirrors;

use protocol::body::scaling::{FirstOffsets, GroupStatus, Phase, ScalingChange, StoredRange};
use protocol::name;
use protocol::reply::Refusal;
use remoting::clock;
use tracing::info;

use crate::access::requests::takes_super;
use crate::admin::body;
use crate::answer::{Context, Outcome};
use crate::broker::Broker;
use crate::error::invalid;
use crate::state::events::Event;
use crate::state::topics::{self, QUEUES_MAX};

/// These requests bypass the permissions of single topics and groups.
const SUPER_ONLY: &str = "only a super user can add or retire a broker group";

/// Code 300110.
pub fn status(context: &Context<'_>) -> Outcome {
    body(&context.broker.state.scaling.status())
}

/// Code 300112. Answers with the new status.
pub fn change(context: &Context<'_>) -> Outcome {
    let (broker, change) = (context.broker, context.body::<ScalingChange>()?);
    let ScalingChange { status, topics, first_offsets, moved } = change;
    let _deciding = broker.deciding.lock();
    let before = broker.state.scaling.status();
    let is_drain = |it: &GroupStatus| it.phase <= Phase::Drained && it.retirement.is_none();
    let is_only_status = topics.is_empty() && first_offsets.is_empty() && moved.is_empty();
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
                let (group, topic) = (first.group.clone(), first.topic.clone());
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
    if let Some(mut status) = status {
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
    }
    body(&broker.state.scaling.status())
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
    crate::delay::deliver::release(broker)?;
    body(&dependents::released_timers(broker))
}

/// The event that hides the messages of a range, and those before it.
fn purge(broker: &Broker, range: StoredRange) -> Result<Option<Event>, Refusal> {
    let StoredRange { topic, queue_id, end, .. } = range;
    let queue = broker.queue(&topic, queue_id)?;
    let offset = end.min(broker.store.max_offset(queue));
    Ok((offset > broker.store.purged(queue)).then_some(Event::Purged { topic, queue_id, offset }))
}
