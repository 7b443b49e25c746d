//! Offset requests of clients: committed offsets, ends of queues, offsets by time.

use std::sync::Arc;
use std::time::Duration;

use broker_state::error::{invalid, unreadable, unwritten};
use broker_state::topics::{QUEUES_MAX, Topic};
use protocol::body::{ConsumeFromWhere, ConsumeType};
use protocol::frame::Command;
use protocol::header::Empty;
use protocol::header::offset::OR_START;
use protocol::header::offset::{
    CountMessages, CountMessagesReply, GetEarliestMsgStoretime, GetEarliestMsgStoretimeReply,
    GetMinOffset, GetMinOffsetReply, QueryConsumerOffset, QueryConsumerOffsetReply, SearchOffset,
    SearchOffsetReply, UpdateConsumerOffset,
};
use protocol::reply::{Refusal, ReplyCode};
use protocol::{light, name};
use remoting::clock;
use remoting::outbox::Outbox;
use store::{Access, Boundary};
use tracing::debug;

use crate::access::permit::takes_super;
use crate::answer::{
    Context, Outcome, answer, blocking, blocking_durably, durably, later, on_thread,
};
use crate::broker::Broker;
use crate::consume::readable::{self, Readable};
use crate::consume::start::{Start, Starter, is_recent};
use crate::consume::subscribed;
use crate::moved::progress::{POPS_FROM_START, Progress};
use crate::moved::reads::{WholeQueue, is_forwarded};
use crate::moved::{peers, sync};

/// Java clients 4.x take every refusal for a missing offset and start at the end. After their
/// timeout of five seconds, they ask again instead.
const REFUSAL_DELAY: Duration = Duration::from_secs(6);

/// The topic, if it is static and a client asks about the whole queue. Only the leader of the queue
/// can answer that.
fn led_static_topic(
    context: &Context<'_>,
    topic: &str,
    queue_id: i32,
) -> Result<Option<Arc<Topic>>, Refusal> {
    let known = context.broker.state.topics.made(topic);
    let known = known.filter(|known| known.mapping.is_some() && !is_forwarded(context.request));
    known.map(|known| known.check_leads(queue_id).map(|()| known)).transpose()
}

/// Code 14.
pub fn query(context: &Context<'_>, out: &mut Outbox) {
    match committed(context) {
        Ok(Some(offset)) => out.now.answer(context.to, offset_reply(offset)),
        Ok(None) => {
            let work = on_thread(context, first);
            let shutdown = context.broker.shutdown.clone();
            later(context, out, async move {
                let outcome = work.await;
                if outcome
                    .as_ref()
                    .is_err_and(|refusal| refusal.code == ReplyCode::ServiceNotAvailable)
                {
                    shutdown.run_until_cancelled(tokio::time::sleep(REFUSAL_DELAY)).await;
                }
                outcome
            });
        }
        Err(refusal) => out.now.refuse(context.to, &refusal),
    }
}

fn offset_reply(offset: i64) -> Command<'static> {
    Command::reply(&QueryConsumerOffsetReply { offset })
}

fn committed(context: &Context<'_>) -> Result<Option<i64>, Refusal> {
    let QueryConsumerOffset { consumer_group: group, topic, queue_id, .. } = context.header()?;
    let broker = context.broker;
    let offset = match led_static_topic(context, &topic, queue_id)? {
        Some(topic) => Progress { broker, topic: &topic, queue_id, group: &group }.whole(),
        None => broker.state.offsets.committed(&group, &topic, queue_id),
    };

    // Write the offset first, so that it is not lower after a crash. If the log takes no records, a
    // group that reads some messages twice is better than one that cannot start.
    if offset.is_some()
        && let Err(error) = write_pending(broker)
    {
        debug!(
            group, topic, queue_id, %error,
            "returning an offset to a consumer, although the offset could not be written to the log"
        );
    }
    Ok(offset)
}

/// The offset for a group that has none in the queue. An empty queue counts as recent, or messages
/// that arrive before the consumer's first pull would be skipped. It blocks.
fn first(context: &Context<'_>) -> Outcome {
    let request: QueryConsumerOffset = context.header()?;
    let QueryConsumerOffset { consumer_group: group, topic, queue_id, .. } = &request;
    let broker = context.broker;
    let queue_id = *queue_id;
    let fields = &context.request.fields;
    let wants_start = request.set_zero_if_not_found != Some(false);
    let not_found = || {
        let remark = "Not found, V3_0_6_SNAPSHOT maybe this group consumer boot first";
        Refusal::new(ReplyCode::QueryNotFound, remark)
    };

    let Some(queue) = broker.store.find_queue(topic, queue_id) else {
        return wants_start.then(|| offset_reply(0)).ok_or_else(not_found);
    };
    let Some(topic) = broker.state.topics.get(topic) else {
        let recent =
            wants_start && is_recent(broker, queue, 0, Access::Blocking).map_err(unreadable)?;
        return recent.then(|| offset_reply(0)).ok_or_else(not_found);
    };

    let starter = Starter { broker, group, topic: &topic, queue_id, queue };
    if let Some(from_start) = fields.get(POPS_FROM_START).filter(|_| !broker.follows) {
        takes_super(context, peers::SUPER_ONLY)?;
        name::check_group(group).map_err(invalid)?;
        subscribed::record_start(broker, group, &topic.name);
        starter.settle(from_start == "true")?;
        return committed(context)?.map(offset_reply).ok_or_else(not_found);
    }

    let start = if wants_start && is_forwarded(context.request) {
        starter.is_recent_here(Access::Blocking).map_err(unreadable)?.then_some(Start::Recent)
    } else if wants_start {
        starter.decide(Access::Blocking)?
    } else if fields.get(OR_START) == Some("true") {
        Some(starter.by_creation()?)
    } else {
        None
    };

    match start {
        Some(Start::Recent) => Ok(offset_reply(starter.of_recent_pull())),
        Some(Start::First(offset)) => Ok(offset_reply(offset)),
        // Other consumers may want the earlier messages too, and choose their own start.
        Some(Start::Within(offset))
            if offset < broker.store.max_offset(queue) && starts_at_end(broker, group) =>
        {
            Ok(offset_reply(offset))
        }
        _ => Err(not_found()),
    }
}

/// Only push consumers state their start truthfully in a heartbeat.
fn starts_at_end(broker: &Broker, group: &str) -> bool {
    broker.clients.consumer_group(group).is_some_and(|consumers| {
        consumers.consume_type == ConsumeType::Passively
            && consumers.consume_from_where == ConsumeFromWhere::LastOffset
    })
}

/// Writes the commits that came with pulls to the log. A slave sends them to its master instead.
pub fn write_pending(broker: &Broker) -> Result<(), Refusal> {
    if broker.follows || !broker.state.offsets.has_unwritten() {
        return Ok(());
    }

    let taken = std::cell::OnceCell::new();
    let take = || taken.get_or_init(|| broker.state.offsets.take_unwritten()).as_slice();
    let written = broker.state.journal.catch_up(&broker.store, clock::now_ms(), take);
    written.map_err(|error| {
        broker.state.offsets.put_unwritten_back(taken.into_inner().unwrap_or_default());
        unwritten(error)
    })
}

/// Code 15.
pub fn update(context: &Context<'_>, out: &mut Outbox) {
    if rewinds_earlier_segments(context) {
        return blocking_durably(context, out, |context| commit(context, true));
    }
    durably(context, out, |context| commit(context, false));
}

/// Whether a commit moves a group back to messages that other brokers store.
fn rewinds_earlier_segments(context: &Context<'_>) -> bool {
    let state = &context.broker.state;
    let topic = context.request.fields.get("topic").and_then(|topic| state.topics.made(topic));
    let Some(topic) = topic.filter(|topic| topic.mapping.is_some()) else { return false };
    context.header().is_ok_and(|request: UpdateConsumerOffset| {
        let UpdateConsumerOffset { consumer_group, queue_id, commit_offset, .. } = request;
        Some(commit_offset) < state.offsets.committed(&consumer_group, &topic.name, queue_id)
            && sync::earlier_brokers(&topic, queue_id).values().any(|end| commit_offset < *end)
    })
}

fn commit(context: &Context<'_>, rewinds_earlier_segments: bool) -> Outcome {
    let request: UpdateConsumerOffset = context.header()?;
    let UpdateConsumerOffset { consumer_group: group, topic, queue_id, commit_offset } = request;
    let broker = context.broker;

    // A slave cannot record the group that a consumer's first pull would have made.
    if broker.known_group(&group).is_none() && !(broker.follows && broker.group(&group).is_ok()) {
        subscribed::record_start_before_creation(broker, &group, &topic);
        let remark = format!("Group {group} not exist!");
        return Err(Refusal::new(ReplyCode::SubscriptionGroupNotExist, remark));
    }
    let Some(known) = broker.state.topics.get(&topic) else {
        let remark = format!("Topic {topic} not exist!");
        return Err(Refusal::new(ReplyCode::TopicNotExist, remark));
    };
    if queue_id < 0 {
        let remark = format!("QueueId is null, topic is {topic}");
        return Err(Refusal::new(ReplyCode::SystemError, remark));
    }
    if queue_id >= QUEUES_MAX {
        let remark = format!(
            "queueId {queue_id} of topic {topic} is out of range; it must be below {QUEUES_MAX}"
        );
        return Err(Refusal::new(ReplyCode::InvalidParameter, remark));
    }
    if commit_offset < 0 {
        let remark = format!("Offset is null, topic is {topic}");
        return Err(Refusal::new(ReplyCode::SystemError, remark));
    }

    // Tools and other brokers also commit, for example to move a queue while its group runs.
    if let Err(refusal) = crate::group_protocol::admit_rocketmq(broker, &group)
        && broker.clients.member_connections(&group).contains(&context.peer.id)
    {
        return Err(refusal);
    }

    led_static_topic(context, &topic, queue_id)?;
    crate::group_usage::keep(broker, &group);
    subscribed::record_start(broker, &group, &topic);
    if broker.follows {
        broker.state.offsets.commit_with_pull(&group, &topic, queue_id, commit_offset);
        return Ok(Command::reply(&Empty {}));
    }

    let progress = Progress { broker, topic: &known, queue_id, group: &group };
    let pending = broker.state.offsets.reset_pending(&group, &topic, queue_id);
    let is_unchanged = [progress.committed(), progress.whole()] == [Some(commit_offset); 2];
    if !pending && rewinds_earlier_segments {
        sync::reset(progress, commit_offset)?;
    } else if !pending && !is_unchanged {
        broker.record(&progress.events(commit_offset))?;
    } else if broker.state.offsets.has_unwritten() {
        write_pending(broker)?;
    }
    Ok(Command::reply(&Empty {}))
}

/// Code 30. An unknown topic or queue ends at 0.
pub fn max(context: &Context<'_>) -> Outcome {
    let request: CountMessages = context.header()?;
    let queue = context.broker.store.find_queue(&request.topic, request.queue_id);
    let offset = queue.map_or(0, |it| readable::max_offset(context.broker, it, context.request));

    // A replica learns where a moved queue continues only from its first message.
    let led = led_static_topic(context, &request.topic, request.queue_id)?;
    let last = led.as_ref().and_then(|topic| topic.segments(request.queue_id).last());
    let offset = last.map_or(offset, |last| last.logic_offset.max(offset));

    let count = |(from, to): (i64, i64)| {
        let topic = context.broker.state.topics.made(&request.topic)?;
        let queue = queue.filter(|_| topic.mapping.is_none() && !topic.is_compacted)?;
        let [all, later] = context.broker.store.backlog(queue, [from, to]);
        Some((all.messages - later.messages).max(0))
    };
    let messages = request.count_from.zip(request.count_to).and_then(count);
    Ok(Command::reply(&CountMessagesReply { offset, messages }))
}

/// Code 31.
pub fn min(context: &Context<'_>, out: &mut Outbox) {
    let topic = context.request.fields.get("topic");
    let topic = topic.and_then(|topic| context.broker.state.topics.made(topic));
    if topic.is_some_and(|topic| topic.mapping.is_some()) {
        return blocking(context, out, min_of_static_topic);
    }
    answer(context, out, local_min);
}

fn min_of_static_topic(context: &Context<'_>) -> Outcome {
    let GetMinOffset { topic, queue_id } = context.header()?;
    let led = led_static_topic(context, &topic, queue_id)?;
    match led.as_ref().and_then(|topic| WholeQueue::of(context.broker, topic, queue_id)) {
        Some(whole) => Ok(Command::reply(&GetMinOffsetReply { offset: whole.min_offset()? })),
        None => local_min(context),
    }
}

fn local_min(context: &Context<'_>) -> Outcome {
    let request: GetMinOffset = context.header()?;
    let queue = context.broker.store.find_queue(&request.topic, request.queue_id);
    let offset = queue.map_or(0, |queue| Readable::new(context.broker, queue).min_offset());

    // On a stock broker, a queue of whole batches has no minimum until its first batch.
    let topic = context.broker.state.topics.get(&request.topic);
    let whole = topic.is_some_and(|topic| topic.keeps_batches_whole());
    let is_empty = queue.is_none_or(|queue| context.broker.store.max_offset(queue) == 0);
    let offset = if whole && is_empty { -1 } else { offset };
    Ok(Command::reply(&GetMinOffsetReply { offset }))
}

/// Code 29.
pub fn search(context: &Context<'_>) -> Outcome {
    let mut request: SearchOffset = context.header()?;
    if let Some(lite_topic) = request.lite_topic.filter(|name| !name.trim().is_empty()) {
        request.topic = light::lite_queue(&request.topic, &lite_topic);
    }
    let boundary = match request.boundary_type.as_deref() {
        Some(kind) if kind.eq_ignore_ascii_case("upper") => Boundary::Upper,
        _ => Boundary::Lower,
    };

    let led = led_static_topic(context, &request.topic, request.queue_id)?;
    if let Some(whole) =
        led.as_ref().and_then(|topic| WholeQueue::of(context.broker, topic, request.queue_id))
    {
        let offset = whole.offset_by_time(request.timestamp, boundary)?;
        return Ok(Command::reply(&SearchOffsetReply { offset }));
    }

    let store = &context.broker.store;
    let offset = match store.find_queue(&request.topic, request.queue_id) {
        Some(queue) => Readable::new(context.broker, queue)
            .offset_by_time(request.timestamp, boundary)
            .map_err(unreadable)?,
        None => 0,
    };
    Ok(Command::reply(&SearchOffsetReply { offset }))
}

/// Code 32; −1 when the queue is empty.
pub fn earliest(context: &Context<'_>) -> Outcome {
    let request: GetEarliestMsgStoretime = context.header()?;
    let led = led_static_topic(context, &request.topic, request.queue_id)?;
    if let Some(whole) =
        led.as_ref().and_then(|topic| WholeQueue::of(context.broker, topic, request.queue_id))
    {
        let timestamp = whole.earliest_store_time()?;
        return Ok(Command::reply(&GetEarliestMsgStoretimeReply { timestamp }));
    }

    let store = &context.broker.store;
    let time = match store.find_queue(&request.topic, request.queue_id) {
        Some(queue) => store.earliest_store_time(queue).map_err(unreadable)?,
        None => None,
    };
    Ok(Command::reply(&GetEarliestMsgStoretimeReply { timestamp: time.unwrap_or(-1) }))
}
