//! Makes a popped message a dead letter at the request of an operator.

use std::sync::Arc;

use broker_state::pops::event::Event;
use broker_state::pops::ledger::{Hold, Ledger};
use broker_state::pops::{PopQueue, PopSubscription};
use protocol::header::dead_letter::RejectMessage;
use protocol::reply::{Refusal, ReplyCode};
use remoting::clock;

use super::batch::Dead;
use super::deliver::DEAD_LETTER_INVISIBLE_MS;
use super::{ack, order};
use crate::answer::{Context, Outcome, done};
use crate::broker::Broker;

/// Code 300059. It blocks.
pub fn reject(context: &Context<'_>) -> Outcome {
    let broker = context.broker;
    let request: RejectMessage = context.header()?;
    let offset = request.offset;
    let group = broker.state.groups.get(&request.consumer_group);
    let is_ordered = group.is_some_and(|group| group.consume_message_orderly);

    for (subscription, pop_queue) in ledgers(broker, &request) {
        let mut ledger = pop_queue.ledger.lock();
        let Some(&hold) = ledger.hold_of(offset).filter(|hold| !hold.early) else { continue };
        if request.dry_run {
            return Ok(done());
        }

        let now_ms = clock::now_ms();
        let popped_ms = now_ms.max(hold.popped_ms + 1);
        let event = Event::InvisibleTimeChanged {
            offset,
            at_ms: popped_ms,
            invisible_ms: DEAD_LETTER_INVISIBLE_MS,
            suspended: false,
        };
        broker.state.pops.record(&pop_queue, &mut ledger, &event, now_ms)?;
        if is_ordered {
            release_followers(broker, &pop_queue, &mut ledger, offset, now_ms)?;
        }
        drop(ledger);

        let dead = Dead { pop_queue, offset, times: hold.attempts.into(), popped_ms };
        return ack::dead_letter(broker, &subscription, &dead).map(|()| done());
    }

    let remark = format!(
        "the message is not in flight in the group `{}`; only a message that was popped and not \
         acknowledged can be rejected",
        request.consumer_group
    );
    Err(Refusal::new(ReplyCode::InvalidParameter, remark))
}

/// The group's ledgers of the queue. A retry queue has one for each topic of the group.
fn ledgers(broker: &Broker, request: &RejectMessage) -> Vec<(Arc<PopSubscription>, Arc<PopQueue>)> {
    let queue = broker.store.find_queue(&request.topic, request.queue_id);
    let mut found = Vec::new();
    for subscription in broker.state.pops.of_group(&request.consumer_group) {
        let own = subscription.pop_queues().into_iter().filter(|it| Some(it.queue) == queue);
        found.extend(own.map(|pop_queue| (subscription.clone(), pop_queue)));
    }
    found
}

/// Takes back the messages that wait at the consumer behind the rejected one. That consumer may
/// retry for hours, and its proxy would keep them invisible.
fn release_followers(
    broker: &Broker,
    pop_queue: &PopQueue,
    ledger: &mut Ledger,
    offset: i64,
    now_ms: i64,
) -> Result<(), Refusal> {
    let followers = order::groups(pop_queue).followers(ledger, offset);
    for (offset, Hold { popped_ms, invisible_until_ms, early, .. }) in followers {
        if !early && invisible_until_ms > now_ms {
            // A new pop time makes the consumer's handle invalid.
            let at_ms = now_ms.max(popped_ms + 1);
            let invisible_ms = now_ms - at_ms;
            let event =
                Event::InvisibleTimeChanged { offset, at_ms, invisible_ms, suspended: true };
            broker.state.pops.record(pop_queue, ledger, &event, now_ms)?;
        }
    }
    Ok(())
}
