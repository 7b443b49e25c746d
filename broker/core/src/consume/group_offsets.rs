//! Code 300161: reads, commits or removes the offsets of a Kafka group in many queues.

use std::collections::BTreeMap;

use broker_state::error::invalid;
use broker_state::events::Event;
use protocol::body::{GroupOffsets, OffsetAction, OffsetEntry, OffsetResult};
use protocol::reply::{Refusal, ReplyCode};
use protocol::{kafka, name, perm};
use remoting::outbox::Outbox;

use super::offsets::write_pending;
use super::subscribed;
use crate::access::permit::takes_super;
use crate::answer::body;
use crate::answer::{Context, Outcome, durably};
use crate::moved::progress::Progress;
use crate::{group_protocol, group_usage};

/// The age at which a read is no longer a valid condition. A reset can give an offset its earlier
/// value again.
const CONDITION_MS: u64 = 10_000;

pub fn serve(context: &Context<'_>, out: &mut Outbox) {
    let request = context.body::<GroupOffsets>();
    let needs_copies = request.as_ref().is_ok_and(|request| request.is_transactional);
    durably(&Context { needs_copies, ..*context }, out, |context| {
        takes_super(context, "only a super user can act for a Kafka group")?;
        answer(context, request?)
    });
}

fn answer(context: &Context<'_>, request: GroupOffsets) -> Outcome {
    let broker = context.broker;
    let GroupOffsets { group, action, queues, is_transactional, is_earlier } = request;
    name::check_group(&group).map_err(invalid)?;
    if queues.len() > GroupOffsets::QUEUES_MAX {
        let max = GroupOffsets::QUEUES_MAX;
        return Err(invalid(format_args!("the request has more than {max} queues; split it")));
    }

    if action == OffsetAction::Commit {
        group_usage::for_kafka(broker, &group)?;
        write_pending(broker)?;
    }

    // The coordinator has admitted the offsets of a transaction, whose commit is decided by now.
    let is_checked = action == OffsetAction::Commit && !is_transactional;
    let admitted = if is_checked { group_protocol::admit_kafka(broker, &group) } else { Ok(()) };

    let mut events = Vec::new();
    let mut remaining = BTreeMap::new();
    let _serial = broker.kafka_offsets.lock();
    let at_ms = broker.running().as_millis() as u64;
    let mut apply = |OffsetEntry { topic: name, queue_id, offset, expected }| {
        let topic = broker.topic(&name)?;
        let progress = Progress { broker, topic: &topic, queue_id, group: &group };
        check(progress)?;
        admitted.clone()?;
        if !is_earlier && broker.state.scaling.is_closed(&name) {
            return Err(Refusal::new(ReplyCode::NotLeaderForQueue, "the topic is closed"));
        }

        let before = progress.whole();
        let is_old =
            |read: OffsetResult| read.offset != before || read.at_ms.abs_diff(at_ms) > CONDITION_MS;
        match action {
            OffsetAction::Read => {}
            OffsetAction::Commit if offset < 0 => return Err(invalid("the offset is negative")),
            // The offset may come from an attempt that the replicas have not confirmed.
            OffsetAction::Commit if is_transactional && before == Some(offset) => {
                events.extend(progress.events(offset))
            }
            _ if expected.is_some_and(is_old) => {
                return Err(Refusal::new(ReplyCode::PreconditionFailed, "the offset has changed"));
            }
            OffsetAction::Commit => events.extend(commit(progress, before, offset)),
            OffsetAction::Remove if broker.state.pops.find(&group, &name).is_some() => {
                return Err(Refusal::new(ReplyCode::IllegalOperation, "the group pops the topic"));
            }
            OffsetAction::Remove => {
                let all = || broker.state.offsets.of_topic(&group, &topic.name);
                remaining.entry(name).or_insert_with(all).remove(&queue_id);
            }
        }
        Ok((before, kafka::short_id(&topic.config.attributes).map(u64::cast_signed)))
    };

    let result = |entry| match apply(entry) {
        Ok((offset, topic_id)) => OffsetResult { code: 0, offset, at_ms, topic_id },
        Err(refusal) => OffsetResult { code: refusal.code.to_wire(), ..OffsetResult::default() },
    };
    let results: Vec<_> = queues.into_iter().map(result).collect();

    // The log can only remove a whole topic, so the same append sets the other offsets again.
    for (topic, offsets) in remaining {
        events.push(Event::OffsetsRemoved { group: group.clone(), topic: Some(topic.clone()) });
        for (queue_id, offset) in offsets {
            events.push(Event::Offset {
                group: group.clone(),
                topic: topic.clone(),
                queue_id,
                offset,
            });
        }
    }
    if !events.is_empty() {
        broker.record(&events)?;
    }
    body(&results)
}

fn check(Progress { topic, queue_id, .. }: Progress<'_>) -> Result<(), Refusal> {
    // A retirement copies the offsets of a compacted topic while the topic is unreadable.
    if topic.is_compacted && !perm::may_read(topic.config.perm) {
        return Err(Refusal::new(ReplyCode::NotLeaderForQueue, "the topic is not readable"));
    }
    topic.check_leads(queue_id)
}

fn commit(progress: Progress<'_>, before: Option<i64>, offset: i64) -> Vec<Event> {
    let Progress { broker, topic, queue_id, group } = progress;
    subscribed::record_start(broker, group, &topic.name);
    // A pull would end a pending reset, but a Fetch names no group. For the same reason, deliveries
    // are counted here.
    broker.state.offsets.take_reset(group, &topic.name, queue_id);
    count_deliveries(progress, before, offset);
    if before == Some(offset) { Vec::new() } else { progress.events(offset) }
}

fn count_deliveries(progress: Progress<'_>, before: Option<i64>, offset: i64) {
    let Progress { broker, topic, queue_id, group } = progress;
    let Some(queue) = broker.store.find_queue(&topic.name, queue_id) else { return };
    let fetched = &topic.traffic.fetched;

    let start = before.unwrap_or_else(|| broker.store.min_offset(queue));
    let passed = (offset.min(broker.store.max_offset(queue)) - start).max(0).cast_unsigned();
    let count = if before.is_some() { passed } else { passed.min(fetched.unattributed()) };
    if count > 0 {
        broker.stats.given(group, &topic.name, count as usize, fetched.attribute(count) as usize);
    }
}
