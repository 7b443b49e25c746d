//! Code 222: resets a group's offsets to a time or an offset.

use std::collections::BTreeMap;

use broker_core::answer::{Context, Outcome, body};
use broker_core::broker::Broker;
use broker_core::consume::readable::Readable;
use broker_core::consume::subscribed;
use broker_core::moved::progress::Progress;
use broker_core::moved::reads::WholeQueue;
use broker_core::moved::sync;
use broker_core::pop::broadcast;
use broker_state::error::{failed, invalid, unreadable};
use broker_state::pops::Kind;
use broker_state::segments;
use broker_state::topics::Topic;
use protocol::body::{
    MessageQueue, MessageQueueForC, Passage, ResetOffsetBody, ResetOffsetBodyForC,
};
use protocol::frame::Command;
use protocol::header::offset::ResetOffset;
use protocol::json::{self, Dialect};
use protocol::language::{Language, version};
use protocol::name;
use protocol::reply::{Refusal, ReplyCode};
use protocol::request::RequestCode;
use remoting::clock;
use store::Boundary;
use tracing::{info, warn};

use super::clients::too_old;

pub fn reset(context: &Context<'_>) -> Outcome {
    let request: ResetOffset = context.header()?;
    name::check_group(&request.group).map_err(invalid)?;
    let reports = context.broker.grpc_consumers.of_group(&request.group);
    if let Some(reason) =
        reports.iter().find_map(|it| it.reset_obstacle(&request.group, &request.topic))
    {
        return Err(Refusal::new(ReplyCode::IllegalOperation, reason));
    }
    if context.broker.config.load().server_side_reset {
        here(context.broker, &request)
    } else {
        at_the_clients(context.broker, &request, context.request.language == Language::Cpp)
    }
}

/// The offset of a time; a negative time means the end.
fn offset_at(broker: &Broker, topic: &str, queue_id: i32, time_ms: i64) -> Result<i64, Refusal> {
    let Some(queue) = broker.store.find_queue(topic, queue_id) else { return Ok(0) };
    if time_ms < 0 {
        return Ok(broker.store.max_offset(queue));
    }
    let known = broker.state.topics.made(topic);
    if let Some(whole) = known.as_ref().and_then(|it| WholeQueue::of(broker, it, queue_id)) {
        return whole.offset_by_time(time_ms, Boundary::Lower);
    }
    Readable::new(broker, queue).offset_by_time(time_ms, Boundary::Lower).map_err(unreadable)
}

/// The broker remembers it: commits are ignored, and the next pull is sent there.
fn here(broker: &Broker, request: &ResetOffset) -> Outcome {
    let ResetOffset { group, topic, queue_id, timestamp, .. } = request;
    let Some(known) = broker.state.topics.get(topic) else {
        let remark = format!("Topic {topic} does not exist");
        return Err(Refusal::new(ReplyCode::TopicNotExist, remark));
    };
    if broker.known_group(group).is_none() {
        let remark = format!("Group {group} does not exist");
        return Err(Refusal::new(ReplyCode::SubscriptionGroupNotExist, remark));
    }
    let mut offsets = BTreeMap::new();
    if *queue_id >= 0 {
        let offset = match request.offset.filter(|offset| *offset != -1) {
            Some(offset) => within(broker, &known, *queue_id, offset)?,
            None => offset_at(broker, topic, *queue_id, *timestamp)?,
        };
        offsets.insert(*queue_id, offset);
    } else {
        for (queue_id, _) in known.queues_here(known.config.read_queue_nums) {
            offsets.insert(queue_id, offset_at(broker, topic, queue_id, *timestamp)?);
        }
    }
    // Every broker group has a static topic, and tools stop at the first error.
    if offsets.is_empty() && known.mapping.is_none() {
        return Err(failed("No queues to reset."));
    }
    broker_core::group_usage::keep(broker, group);
    // Broadcasting members never commit, so a stored offset would be a lag that only grows.
    if broker.clients.reset_broadcast(group, topic, &offsets) {
        info!(group, topic, ?offsets, "offsets of broadcasting consumers reset");
        return body(&ResetOffsetBody { offset_table: by_queue(broker, topic, offsets) });
    }
    subscribed::record_start(broker, group, topic);
    let mut events = Vec::new();
    for (queue_id, offset) in offsets.iter().map(|(queue_id, offset)| (*queue_id, *offset)) {
        record(broker, group, topic, queue_id, offset);
        broadcast::reset(broker, group, topic, queue_id, offset)?;
        let progress = Progress { broker, topic: &known, queue_id, group };
        if known.has_moved(queue_id) && known.leads(queue_id) {
            sync::reset(progress, offset)?;
        } else {
            events.extend(progress.events(before_other_segments(&known, queue_id, offset)));
        }
        broker.state.offsets.set_reset(group, topic, queue_id, offset);
    }
    if !events.is_empty() {
        broker.record(&events)?;
    }
    broker.lite.offer(topic, Some(group));
    info!(group, topic, ?offsets, "offsets reset");
    body(&ResetOffsetBody { offset_table: by_queue(broker, topic, offsets) })
}

/// Records a reset for figures and traces. The committed offset must still be the old one.
fn record(broker: &Broker, group: &str, topic: &str, queue_id: i32, offset: i64) {
    let state = &broker.state;
    let skipped = state.offsets.committed(group, topic, queue_id).unwrap_or(0)..offset;
    let (kind, subscriptions) = match name::retry_group(topic) {
        Some(_) => (Kind::Retry, state.pops.of_group(group)),
        None => (Kind::Topic, Vec::from_iter(state.pops.find(group, topic))),
    };
    for pop_queue in subscriptions.iter().filter_map(|it| it.pop_queue((kind, queue_id))) {
        pop_queue.deliveries.lock().record(skipped.clone(), &Passage::Reset);
    }
    state.offsets.record_reset(group, topic, queue_id, skipped, clock::now_ms());
}

/// An earlier broker cannot tell whether the start of its segment also stands for messages of other brokers. The group
/// goes back to the end of the previous own segment, so that an ordered group waits for the leader's report.
fn before_other_segments(topic: &Topic, queue_id: i32, offset: i64) -> i64 {
    let mapping = topic.mapping.as_ref().filter(|_| topic.has_moved(queue_id));
    mapping.map_or(offset, |mapping| {
        let last = segments::last_on(topic.segments(queue_id), &mapping.bname, offset);
        last.map_or(0, |last| last + 1)
    })
}

fn by_queue(
    broker: &Broker,
    topic: &str,
    offsets: BTreeMap<i32, i64>,
) -> BTreeMap<MessageQueue, i64> {
    let config = broker.config.load();
    let named = |queue_id| MessageQueue::new(topic, config.name.as_str(), queue_id);
    offsets.into_iter().map(|(queue_id, offset)| (named(queue_id), offset)).collect()
}

fn within(broker: &Broker, topic: &Topic, queue_id: i32, offset: i64) -> Result<i64, Refusal> {
    if queue_id >= topic.readable_count() {
        return Err(invalid(format_args!(
            "queueId {queue_id} is out of range; there are {} queues in topic {}",
            topic.readable_count(),
            topic.name
        )));
    }
    let queue = broker.store.find_queue(&topic.name, queue_id);
    let (min, max) = queue.map_or((0, 0), |queue| {
        (Readable::new(broker, queue).min_offset(), broker.store.max_offset(queue))
    });
    let min = WholeQueue::of(broker, topic, queue_id).map_or(Ok(min), WholeQueue::min_offset)?;
    // Stock lets one beyond the end pass.
    if offset < min || offset > max + 1 {
        let remark = format!("Target offset {offset} not in consume queue range [{min}-{max}]");
        return Err(failed(remark));
    }
    Ok(offset)
}

/// The clients are told to go there, as brokers did before they could do it themselves.
fn at_the_clients(broker: &Broker, request: &ResetOffset, for_cpp: bool) -> Outcome {
    let ResetOffset { group, topic, timestamp, is_force, .. } = request;
    let Some(known) = broker.state.topics.get(topic) else {
        let remark =
            format!("[reset-offset] reset offset failed, no topic in this broker. topic={topic}");
        return Err(Refusal::new(ReplyCode::TopicNotExist, remark));
    };
    let mut offsets = BTreeMap::new();
    for (queue_id, _) in known.queues_here(known.config.write_queue_nums) {
        let Some(committed) = broker.state.offsets.committed(group, topic, queue_id) else {
            return Err(failed(format!("THe consumer group <{group}> not exist")));
        };
        let at_time = offset_at(broker, topic, queue_id, *timestamp)?.max(0);
        let to = if *is_force || at_time < committed { at_time } else { committed };
        offsets.insert(queue_id, to);
    }
    let online = broker.clients.consumer_group(group).map(|known| known.members);
    let Some(members) = online.filter(|members| !members.is_empty()) else {
        let remark = format!(
            "Consumer not online, so can not reset offset, Group: {group} Topic: {topic} \
             Timestamp: {timestamp}"
        );
        return Err(Refusal::new(ReplyCode::ConsumerNotOnline, remark));
    };
    if let Some(old) = members.values().find(|member| member.version < version::V3_0_7_SNAPSHOT) {
        return Err(too_old(old));
    }
    for (queue_id, offset) in &offsets {
        record(broker, group, topic, *queue_id, *offset);
    }
    let offset_table = by_queue(broker, topic, offsets);
    let told = if for_cpp {
        json::write(&for_c(&offset_table), Dialect::Fastjson)
    } else {
        json::write(&ResetOffsetBody { offset_table: offset_table.clone() }, Dialect::Fastjson)
    };
    let header = ResetOffset { is_force: false, offset: None, queue_id: -1, ..request.clone() };
    for member in members.values() {
        let code = RequestCode::ResetConsumerClientOffset.to_wire();
        let push = Command::request(code, &header).with_body(told.clone());
        if let Err(error) = member.peer.push(push) {
            warn!(client = member.client_id, %error, "cannot notify a consumer of an offset reset");
        }
    }
    info!(group, topic, clients = members.len(), "asked consumers to reset their offsets");
    body(&ResetOffsetBody { offset_table })
}

/// C++ clients cannot read objects as keys.
fn for_c(table: &BTreeMap<MessageQueue, i64>) -> ResetOffsetBodyForC {
    let queue = |(queue, offset): (&MessageQueue, &i64)| MessageQueueForC {
        broker_name: queue.broker_name.clone(),
        offset: *offset,
        queue_id: queue.queue_id,
        topic: queue.topic.clone(),
    };
    ResetOffsetBodyForC { offset_table: table.iter().map(queue).collect() }
}
