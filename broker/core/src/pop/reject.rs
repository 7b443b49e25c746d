//! Makes a popped message a dead letter at the request of an operator.

use std::sync::Arc;

use broker_state::pops::event::Event;
use broker_state::pops::ledger::{Hold, Ledger};
use broker_state::pops::{PopQueue, PopSubscription};
use parking_lot::Mutex;
use protocol::header::dead_letter::RejectMessage;
use protocol::header::pop::instance_nonce;
use protocol::record::Record;
use protocol::reply::{Refusal, ReplyCode};
use remoting::clock;

use super::batch::Dead;
use super::deliver::DEAD_LETTER_INVISIBLE_MS;
use super::{ack, order};
use crate::answer::{Context, Outcome, done};
use crate::broker::Broker;

/// The ledger is unlocked while the dead letter is stored, so a second request would store another.
static ONE_AT_A_TIME: Mutex<()> = Mutex::new(());

/// Code 300059. It blocks.
pub fn reject(context: &Context<'_>) -> Outcome {
    let broker = context.broker;
    let request: RejectMessage = context.header()?;
    let offset = request.offset;
    let group = broker.state.groups.get(&request.consumer_group);
    let is_ordered = group.is_some_and(|group| group.consume_message_orderly);

    let _turn = ONE_AT_A_TIME.lock();
    let found = ledgers(broker, &request.consumer_group, &request.topic, request.queue_id);
    for (subscription, pop_queue) in found {
        let mut ledger = pop_queue.ledger.lock();
        let hold = ledger.hold_of(offset).filter(|hold| !hold.early && hold.attempts > 0);
        let Some(&hold) = hold else { continue };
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

/// Whether the group has popped the message, and it was acknowledged or became a dead letter.
pub(crate) fn is_settled(
    broker: &Broker,
    group: &str,
    revive_queue: i32,
    message: &Record<'_>,
) -> bool {
    let mut found = ledgers(broker, group, message.topic, message.queue_id);
    let nonce = instance_nonce(revive_queue);
    found.retain(|(it, _)| it.instance.as_ref().map_or(nonce == 0, |_| it.nonce == nonce));
    !found.is_empty() && found.iter().all(|(_, it)| it.ledger.lock().is_acked(message.queue_offset))
}

/// The group's ledgers of the queue. A retry queue has one for each topic of the group, and each instance has its own.
fn ledgers(
    broker: &Broker,
    group: &str,
    topic: &str,
    queue_id: i32,
) -> Vec<(Arc<PopSubscription>, Arc<PopQueue>)> {
    let queue = broker.store.find_queue(topic, queue_id);
    let mut found = Vec::new();
    for subscription in
        broker.state.pops.of_group(group).into_iter().flat_map(PopSubscription::with_instances)
    {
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
