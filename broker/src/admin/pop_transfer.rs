//! The requests with which a mirror copies the pop state of a group to another cluster.

use std::sync::Arc;

use broker_core::answer::{Context, Outcome, body};
use broker_core::broker::Broker;
use broker_core::consume::subscribed;
use broker_state::error::{invalid, unwritten};
use broker_state::events::Event as StateEvent;
use broker_state::pops::event::Event;
use broker_state::pops::ledger::IN_FLIGHT_MAX;
use broker_state::pops::{Kind, PopQueue, PopSubscription, merge};
use protocol::body::{PopLedger, PopState};
use protocol::flows::hash;
use protocol::frame::Command;
use protocol::header::pop::{GetPopState, MergePopState, MergePopStateReply};
use protocol::name;
use protocol::reply::{Refusal, ReplyCode};
use remoting::clock;

/// A response gets no further ledger once it has this many unacknowledged messages. A ledger is never split.
const PAGE_MESSAGES: usize = IN_FLIGHT_MAX / 4;

/// Code 300056.
pub fn get(context: &Context<'_>) -> Outcome {
    let state = &context.broker.state;
    let request = context.header::<GetPopState>()?;
    let GetPopState { consumer_group: group, topic, skip, known_version } = request;
    let skip = usize::try_from(skip).map_err(|_| invalid("`skip` must not be negative"))?;
    let queues = state.pops.find(&group, &topic).map(|it| it.pop_queues()).unwrap_or_default();
    let is_redriven = state.dead_letters.was_redriven(&group);
    let mut versions = vec![u8::from(is_redriven)];
    for pop_queue in &queues {
        versions.extend(merge::version(&pop_queue.ledger.lock()).to_be_bytes());
    }
    let version = (hash(&[&versions]) >> 1).cast_signed();
    let mut page = PopState { is_redriven, version, ..PopState::default() };
    if known_version == Some(version) {
        return body(&page);
    }
    let topic = state.topics.get(&topic);
    let mut messages = 0;
    for pop_queue in queues.iter().skip(skip) {
        if messages >= PAGE_MESSAGES {
            page.has_more = true;
            break;
        }
        let queue_id = pop_queue.queue_id;
        let is_retry = pop_queue.kind == Kind::Retry;
        let ledger = pop_queue.ledger.lock().clone();
        messages += ledger.in_flight();
        page.ledgers.push(PopLedger {
            is_partial: !is_retry && topic.as_ref().is_some_and(|it| it.has_moved(queue_id)),
            is_retry,
            next: ledger.next(),
            queue_id,
            unacknowledged: merge::unacknowledged(&ledger, clock::now_ms()),
            version: merge::version(&ledger),
        });
    }
    body(&page)
}

/// Code 300057.
pub fn merge(context: &Context<'_>) -> Outcome {
    let broker = context.broker;
    let request = context.header::<MergePopState>()?;
    let state = &broker.state;
    let other = context.body::<PopLedger>()?;
    let group = &request.consumer_group;
    let now_ms = clock::now_ms();
    let (subscription, pop_queue) = open(broker, &request, &other)?;
    if request.redriven && !state.dead_letters.was_redriven(group) {
        broker.record(&[StateEvent::DeadLettersRedriven(group.clone())])?;
    }
    let mut ledger = pop_queue.ledger.lock();
    let mut own = ledger.clone();
    let mut changed = false;
    if other.is_retry {
        // The ledger of a retry queue follows the committed offset only at the next pop.
        let committed = state.offsets.committed(group, &name::retry_topic(group), other.queue_id);
        let end = broker.store.max_offset(pop_queue.queue);
        own.apply(&Event::Advanced { to: committed.unwrap_or(0).min(end) });
    }
    let replaces = request.replaces_version == Some(merge::version(&ledger));
    if own.committed() >= request.from_offset
        && let Some(merged) = merge::merge(&own, &other, replaces, now_ms)
    {
        if merged.in_flight() > IN_FLIGHT_MAX {
            let remark = format!("the queue would exceed {IN_FLIGHT_MAX} unacknowledged messages");
            return Err(Refusal::new(ReplyCode::IllegalOperation, remark));
        }
        state.pops.record(&pop_queue, &mut ledger, &Event::State(Box::new(merged)), now_ms)?;
        (own, changed) = (ledger.clone(), true);
        if !other.is_retry && !pop_queue.is_gone() {
            state.offsets.popped(group, &request.topic, other.queue_id, own.committed());
        }
    }
    let ledger_version = merge::version(&ledger);
    drop(ledger);
    state.pops.journal.flush(&broker.store, now_ms).map_err(unwritten)?;
    subscription.wait_queues.wake(pop_queue.kind, pop_queue.queue_id);
    let committed = own.committed();
    let ahead = merge::ahead(&own, &other);
    Ok(Command::reply(&MergePopStateReply { committed, ledger_version, changed, ahead }))
}

/// Validates a merge, and returns its ledger. A new ledger begins at the committed offset.
fn open(
    broker: &Broker,
    request: &MergePopState,
    other: &PopLedger,
) -> Result<(Arc<PopSubscription>, Arc<PopQueue>), Refusal> {
    let state = &broker.state;
    let group = &request.consumer_group;
    let queue_id = other.queue_id;
    name::check_group(group).map_err(invalid)?;
    if broker.known_group(group).is_none() {
        let remark = format!("the group `{group}` does not exist");
        return Err(Refusal::new(ReplyCode::SubscriptionGroupNotExist, remark));
    }
    let popped = broker.topic(&request.topic)?;
    let (kind, topic) = match other.is_retry {
        true => (Kind::Retry, broker.topic(&name::retry_topic(group))?),
        false => (Kind::Topic, popped),
    };
    if !(0..topic.readable_count()).contains(&queue_id) {
        return Err(invalid(format!("the topic `{}` has no queue {queue_id}", topic.name)));
    }
    topic.check_holds(queue_id)?;
    if topic.has_moved(queue_id) {
        let remark = format!("queue {queue_id} of the static topic `{}` has moved", topic.name);
        return Err(Refusal::new(ReplyCode::IllegalOperation, remark));
    }
    let queue = topic.queue(&broker.store, queue_id)?;
    let end = broker.store.max_offset(queue);
    merge::check(other, end).map_err(invalid)?;
    subscribed::record_start(broker, group, &topic.name);
    let from = state.offsets.committed(group, &topic.name, queue_id).unwrap_or(0).min(end);
    let is_gone =
        || state.topics.get(&topic.name).is_none_or(|it| !Arc::ptr_eq(&it.life, &topic.life));
    let subscription = state.pops.subscription(group, &request.topic);
    let key = (kind, queue_id);
    let pop_queue =
        state.pops.pop_queue(&subscription, key, queue, clock::now_ms(), from, is_gone)?;
    Ok((subscription, pop_queue))
}
