//! The handover of a queue: the new leader gets the end offset, the consumer offsets and the locks from the previous one.

use std::collections::{BTreeMap, BTreeSet};

use broker_state::error::failed;
use broker_state::events::Event;
use broker_state::topics::Topic;
use protocol::body::{LockBatchRequestBody, SubscriptionGroupConfig};
use protocol::reply::Refusal;
use protocol::request::RequestCode;
use remoting::clock;
use serde::{Deserialize, Serialize};

use super::peers;
use super::progress::Progress;
use crate::access::permit::takes_super;
use crate::answer::body;
use crate::answer::{Context, Outcome};
use crate::broker::Broker;
use crate::consume::subscribed;

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Request {
    topic: String,
    /// `None` only asks whether the broker can take part in a move.
    claim: Option<Claim>,
}

/// The segment that the new leader is about to start.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Claim {
    pub queue_id: i32,
    pub generation: i32,
    pub broker: String,
}

/// The state of a queue on its previous leader.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Handover {
    /// The offset after the last message.
    pub end: i64,
    /// The broker group on which the queue was created.
    pub origin: Option<String>,
    /// The offset of each consumer group in the whole queue.
    offsets: BTreeMap<String, i64>,
    /// The groups whose consumers have not seen a reset of their offset yet.
    resets: Vec<String>,
    groups: Vec<SubscriptionGroupConfig>,
    locks: Vec<LockBatchRequestBody>,
}

/// Fails unless `group` is reachable, accepts the credentials of this broker, and can move queues of the topic.
pub async fn probe(broker: &Broker, group: &str, topic: &str) -> Result<(), Refusal> {
    let request = Request { topic: topic.to_owned(), claim: None };
    peers::exchange::<Handover>(broker, group, RequestCode::HandOverQueues, &request).await?;
    Ok(())
}

pub async fn fetch(
    broker: &Broker,
    group: &str,
    topic: &str,
    claim: Claim,
) -> Result<Handover, Refusal> {
    let request = Request { topic: topic.to_owned(), claim: Some(claim) };
    peers::exchange(broker, group, RequestCode::HandOverQueues, &request).await
}

/// Refuses the kinds of topics whose queues cannot move.
pub fn check_movable(topic: &Topic) -> Result<(), Refusal> {
    let kind = if topic.is_compacted {
        "is compacted"
    } else if topic.by_priority {
        "is a priority topic"
    } else if topic.is_lite() {
        "has lite topics"
    } else {
        return Ok(());
    };
    Err(failed(format!("topic {} {kind}, so its queues cannot move", topic.name)))
}

/// Code 300090. It is answered when the log is committed, so a failover cannot change the end offset.
pub fn give(context: &Context<'_>) -> Outcome {
    takes_super(context, peers::SUPER_ONLY)?;
    let broker = context.broker;
    let Request { topic, claim } = context.body()?;
    let known = broker.state.topics.made(&topic);
    known.as_deref().map_or(Ok(()), check_movable)?;
    let Some(Claim { queue_id, generation, broker: taker }) = claim else {
        return body(&Handover::default());
    };
    let _deciding = broker.deciding.lock();
    let known = broker.topic(&topic)?;
    let last = known.segments(queue_id).last();
    if known.leads(queue_id) || last.is_none_or(|it| it.r#gen != generation || it.bname != taker) {
        return Err(failed(format!(
            "queue {queue_id} of topic {topic} is not moving to {taker}; run the move again"
        )));
    }
    let end = broker.store.seal(broker.queue(&topic, queue_id)?);
    let locks = broker.state.locks.of_queue(&topic, queue_id, clock::now_ms());
    let origin = known.mapping.as_ref().and_then(|it| it.origin(queue_id)).map(str::to_owned);
    let mut handover = Handover { end, origin, locks, ..Handover::default() };
    let offsets = &broker.state.offsets;
    for group in offsets.groups_of(&topic) {
        let progress = Progress { broker, topic: &known, queue_id, group: &group };
        let Some(offset) = progress.whole() else { continue };
        if offsets.reset_pending(&group, &topic, queue_id) {
            handover.resets.push(group.clone());
        }
        handover.groups.extend(broker.state.groups.get(&group).as_deref().cloned());
        handover.offsets.insert(group, offset);
    }
    body(&handover)
}

impl Handover {
    /// The events that give the new leader this state. `created` has the consumer groups that earlier events create.
    pub fn events(
        &self,
        broker: &Broker,
        topic: &str,
        queue_id: i32,
        created: &mut BTreeSet<String>,
    ) -> Vec<Event> {
        let mut events = Vec::new();
        for config in &self.groups {
            let group = &config.group_name;
            if broker.known_group(group).is_none() && created.insert(group.clone()) {
                events.extend(broker.retry_topic_of(config));
                events.push(Event::Group(config.clone()));
            }
        }
        // Resets do not reach a broker without a segment, so a ledger that it still has is outdated.
        let has_segments = broker.state.topics.made(topic).is_some_and(|it| it.holds(queue_id));
        for (group, offset) in &self.offsets {
            subscribed::record_start(broker, group, topic);
            let state = &broker.state;
            // If the queue was here before, the ledger knows what the group has popped from those segments.
            let is_popping = state.pops.next(group, topic, queue_id).is_some();
            let has_floor = is_popping || state.floors.get(group, topic, queue_id).is_some();
            let group = group.clone();
            let topic = topic.to_owned();
            let offset = *offset;
            if has_floor {
                let group = group.clone();
                let topic = topic.clone();
                events.push(Event::Floor { group, topic, queue_id, offset });
            }
            if !(is_popping && has_segments) {
                events.push(Event::Offset { group, topic, queue_id, offset });
            }
        }
        events.extend(self.locks.iter().cloned().map(Event::Locked));
        events
    }

    /// Replaces the pending resets of the queue, which are not in the log.
    pub fn set_resets(&self, broker: &Broker, topic: &str, queue_id: i32) {
        for (group, offset) in &self.offsets {
            if self.resets.contains(group) {
                broker.state.offsets.set_reset(group, topic, queue_id, *offset);
            } else {
                broker.state.offsets.take_reset(group, topic, queue_id);
            }
        }
    }
}

/// Makes the store agree with the mapping: only the queues that this broker leads accept messages, and they continue
/// at the first offset of their last segment.
pub fn apply_to_store(broker: &Broker, topic: &Topic) -> Result<(), Refusal> {
    let Some(mapping) = &topic.mapping else { return Ok(()) };
    for queue_id in mapping.hosted_queues.keys().copied() {
        let found = broker.store.find_queue(&topic.name, queue_id);
        match (mapping.led_segment(queue_id), found) {
            (Some(last), _) if last.logic_offset > 0 || found.is_some() => {
                let queue = broker.queue(&topic.name, queue_id)?;
                broker.store.unseal_at(queue, last.logic_offset).map_err(failed)?;
            }
            (Some(_), _) => {}
            (None, _) => {
                let queue = broker.queue(&topic.name, queue_id)?;
                broker.store.seal(queue);
                // Wake the waiting pulls, so that they fail and their clients look for the new leader.
                broker.waiting_pulls.arrived(std::iter::once(queue));
            }
        }
    }
    Ok(())
}
