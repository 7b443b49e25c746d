//! Code 300043, which lists a group's messages in flight, and the reading of their ids and keys.

use std::cmp::Reverse;

use broker_core::access::permit::{Permit, sight};
use broker_core::answer::{Context, Outcome};
use broker_core::consume::readable::Readable;
use broker_state::error::failed;
use broker_state::figures::Budget;
use broker_state::pops::ledger::Hold;
use broker_state::pops::{Kind, PopSubscription, merge};
use protocol::body::{InFlightList, InFlightRequest, LISTED_MAX, Passage, PendingMessage};
use protocol::frame::Command;
use protocol::header::Empty;
use protocol::properties::{self, name as property};
use protocol::record::Record;
use protocol::{id, light, name};
use remoting::clock;
use store::{Access, Limits};

/// Limit (Figures): Characters in the tag or keys of a listed message in flight. Longer ones are
/// shortened.
///
/// This lets a list fit into a frame.
const TEXT_CHARS_MAX: usize = 64;

pub fn in_flight(context: &Context<'_>) -> Outcome {
    let broker = context.broker;
    let request = context.body::<InFlightRequest>()?;
    let sight = sight(context);
    crate::visible::require(sight.group(&request.group), &request.group)?;
    let limit = (request.limit as usize).min(LISTED_MAX);
    let retry_topic = name::retry_topic(&request.group);
    let mut list = InFlightList::default();
    let mut holds = Vec::new();
    let of_group = broker.state.pops.of_group(&request.group);
    for subscription in of_group.into_iter().flat_map(PopSubscription::with_instances) {
        for pop_queue in subscription.pop_queues() {
            let is_retry = pop_queue.kind == Kind::Retry;
            let topic = if is_retry { &retry_topic } else { &*subscription.topic };
            // An offset in a parent topic says nothing about its lite topics.
            let parent =
                light::lite_topic(topic).map(|it| it.0).filter(|_| request.offset.is_none());
            if request.topic.as_deref().is_some_and(|it| it != topic && Some(it) != parent)
                || request.queue_id.is_some_and(|it| it != pop_queue.queue_id)
                || !sight.topic(topic)
            {
                continue;
            }
            let ledger = pop_queue.ledger.lock();
            if let Some(offset) = request.offset {
                list.acknowledged =
                    Some(ledger.is_acked(offset) && list.acknowledged != Some(false));
                list.passage = list.passage.or_else(|| pop_queue.deliveries.lock().at(offset));
            }
            let is_selected = |hold: &&Hold| {
                !hold.early && request.offset.is_none_or(|it| hold.run.offsets().any(|at| at == it))
            };
            for hold in ledger.holds().filter(is_selected) {
                list.total += if request.offset.is_some() { 1 } else { hold.run.count() as i64 };
                holds.push((pop_queue.queue, *hold));
            }
            drop(ledger);
            if holds.len() > 2 * limit {
                keep_worst(&mut holds, limit);
            }
        }
    }
    keep_worst(&mut holds, limit);
    if let (Some(topic), Some(queue_id), Some(offset)) =
        (&request.topic, request.queue_id, request.offset)
    {
        let offsets = &broker.state.offsets;
        let group = &request.group;
        // A reset is in both records, so a read in either of them is newer.
        let both = list.passage.into_iter().chain(offsets.passage(group, topic, queue_id, offset));
        list.passage = both.min_by_key(|it| *it == Passage::Reset);
        list.pulled = offsets.answers(group, topic, queue_id).last.is_some_and(|it| offset < it.0);
        list.postponed = holds.iter().any(|(_, it)| it.replaced_ms.is_some());
        list.expired = holds.iter().any(|(_, it)| it.invisible_until_ms <= clock::now_ms());
    }
    let messages = holds.iter().flat_map(|(queue, hold)| {
        let (topic, queue_id) = broker.store.queue_name(*queue);
        let offsets = hold.run.offsets().filter(|at| request.offset.is_none_or(|it| it == *at));
        offsets.map(move |offset| pending(topic, queue_id, offset, Some(hold)))
    });
    list.messages = messages.take(limit).collect();
    describe(context, list.messages.iter_mut());
    // The writer of RocketMQ's JSON has no form for the filter in a `Passage`.
    Ok(Command::reply(&Empty {}).with_body(serde_json::to_vec(&list).map_err(failed)?))
}

fn keep_worst<Q>(holds: &mut Vec<(Q, Hold)>, limit: usize) {
    holds.sort_by_key(|(_, hold)| (Reverse(hold.attempts), hold.popped_ms));
    holds.truncate(limit);
}

pub(super) fn pending(
    topic: &str,
    queue_id: i32,
    offset: i64,
    hold: Option<&Hold>,
) -> PendingMessage {
    PendingMessage {
        topic: topic.to_owned(),
        queue_id,
        offset,
        attempts: hold.map(|it| it.attempts.into()),
        delivered_ms: hold.map(|it| it.popped_ms).filter(|it| *it != merge::ELSEWHERE_MS),
        visible_ms: hold.map(|it| it.invisible_until_ms),
        ..PendingMessage::default()
    }
}

/// Adds the id, tag, keys and store time to as many messages as the time limit allows, if the client may read them.
pub(super) fn describe<'m>(
    context: &Context<'_>,
    messages: impl Iterator<Item = &'m mut PendingMessage>,
) {
    let broker = context.broker;
    let budget = Budget::start();
    let permit = Permit::of(context);
    for message in messages.take_while(|_| budget.allows(false)) {
        let Some(queue) = broker.store.find_queue(&message.topic, message.queue_id) else {
            continue;
        };
        let one = Limits { messages: 1, bytes: 1, scan: 1 };
        let read =
            Readable::new(broker, queue).read(message.offset, one, Access::Blocking, store::All);
        let Ok(read) = read else { continue };
        let record = read.records().next().and_then(|(_, bytes)| Record::decode(bytes).ok());
        let Some((record, _)) = record.filter(|(it, _)| permit.check(broker, it).is_ok()) else {
            continue;
        };
        let text = |name| properties::get_str(record.properties, name);
        let short = |name| text(name).map(|it: &str| it.chars().take(TEXT_CHARS_MAX).collect());
        let unique_id = text(property::UNIQ_KEY).filter(|it| it.len() <= 2 * TEXT_CHARS_MAX);
        let offset_id = || id::encode_offset_id(record.store_host, record.physical_offset);
        message.id = Some(unique_id.map_or_else(offset_id, str::to_owned));
        message.tag = short(property::TAGS);
        message.keys = short(property::KEYS);
        message.order_key = short(property::SHARDING_KEY);
        message.stored_ms = Some(record.store_timestamp);
    }
}
