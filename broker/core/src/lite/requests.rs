//! Lite topic requests from clients, and from proxies on their behalf.

use std::collections::BTreeSet;

use broker_state::clients::CLIENT_ID_BYTES_MAX;
use broker_state::error::{invalid, unreadable};
use broker_state::events::Event;
use protocol::body::{
    LiteSubscription, LiteSubscriptionAction as Action, LiteSubscriptionCtlRequestBody,
    OffsetOption, OffsetOptionType,
};
use protocol::fields::Header;
use protocol::frame::{Command, Head};
use protocol::header::Empty;
use protocol::header::lite::{NotifyUnsubscribeLite, PopLiteMessage};
use protocol::header::pop::ORDER_REVIVE_QUEUE;
use protocol::header::pop::{AckMessage, ChangeInvisibleTime};
use protocol::reply::{Refusal, ReplyCode};
use protocol::request::RequestCode;
use protocol::{light, name};
use remoting::clock;
use remoting::outbox::{Chunk, Outbox};
use store::Boundary;
use tracing::debug;

use super::Rules;
use super::bound::{group, readable_parent};
use super::subscriptions::{self, Evicted};
use crate::access::waiting::Waiter;
use crate::answer::{Context, Outcome};
use crate::broker::Broker;
use crate::consume::conversion::Reader;
use crate::consume::subscribed;
use crate::pop::ack::{self, Ack};
use crate::pop::handle::{Handle, client_ahead_ms};
use crate::pop::lite::LitePop;
use crate::pop::requests::{cancelled, requested_change};

/// Code 200070: the next messages of any lite topic that a client subscribes to.
pub fn pop(context: &Context<'_>, out: &mut Outbox) {
    let to = context.to;
    let pop = context.header().and_then(|it: PopLiteMessage| LitePop::check(context, &it));
    let pop = match pop {
        Ok(pop) => pop,
        Err(refusal) => return out.now.refuse(to, &refusal),
    };
    let ahead_ms = client_ahead_ms(&context.request.fields, clock::now_ms());
    let to = if pop.waits() { to.polling() } else { to };
    let reader = Reader::of(context.request);
    let cancelled = cancelled(context);
    let waiter = Waiter::of(context);
    let threads = context.threads.clone();
    out.later(async move {
        let mut chunk = Chunk::default();
        let served = async {
            let mut reply = pop.serve(waiter, cancelled).await?;
            reply.slices = Reader::converted(reader, reply.slices, &threads).await?;
            reply.header.invisible_time = reply.header.invisible_time.saturating_add(ahead_ms);
            Ok::<_, Refusal>(reply)
        };
        match served.await {
            Ok(reply) => {
                let mut head = Head::reply(reply.code, to.opaque, to.encoding);
                let found = reply.code == ReplyCode::Success;
                head.remark = Some(if found { "FOUND" } else { "NO_MESSAGE_IN_QUEUE" });
                chunk.frame(to, &head, |sink| Header::write(&reply.header, sink), &reply.slices);
            }
            Err(refusal) => chunk.refuse(to, &refusal),
        }
        chunk
    });
}

/// Code 200071. May have to read the disk.
pub fn subscribe(context: &Context<'_>) -> Outcome {
    let illegal = |remark: &'static str| Refusal::new(ReplyCode::IllegalOperation, remark);
    if context.request.body.is_empty() {
        return Err(illegal("Request body is null."));
    }
    let body: LiteSubscriptionCtlRequestBody = context.body()?;
    if body.subscription_set.is_empty() {
        return Err(illegal("LiteSubscriptionCtlRequestBody is empty."));
    }
    for change in &body.subscription_set {
        apply(context, change)?;
    }
    Ok(Command::reply(&Empty {}))
}

fn apply(context: &Context<'_>, change: &LiteSubscription) -> Result<(), Refusal> {
    let broker = context.broker;
    let client_id = &change.client_id;
    if client_id.trim().is_empty() || client_id.len() > CLIENT_ID_BYTES_MAX {
        return Err(invalid(format_args!(
            "clientId must be 1 to {CLIENT_ID_BYTES_MAX} bytes long"
        )));
    }
    let id = &subscriptions::key(&change.group, client_id);
    let mut queues = Vec::new();
    for lite_topic in change.lite_topic_set.iter().flatten() {
        name::check_topic(lite_topic).map_err(invalid)?;
        queues.push(light::lite_queue(&change.topic, lite_topic));
    }
    match change.action {
        Action::PartialAdd | Action::CompleteAdd => add(context, change, id, &queues),
        Action::PartialRemove => {
            let known = broker.state.groups.get(&change.group);
            let begins_again = known
                .is_some_and(|known| Rules(&known).is_set("lite.sub.reset.offset.unsubscribe"));
            for queue in &queues {
                let removed = broker.lite.change(|table| table.remove(id, queue));
                if removed && begins_again {
                    go_to(broker, &change.group, queue, BEGINNING)?;
                }
            }
            Ok(())
        }
        Action::CompleteRemove => {
            broker.lite.change(|table| table.leave(id));
            Ok(())
        }
    }
}

const BEGINNING: OffsetOption = OffsetOption { r#type: OffsetOptionType::Policy, value: 1 };

fn add(
    context: &Context<'_>,
    change: &LiteSubscription,
    id: &str,
    queues: &[String],
) -> Result<(), Refusal> {
    let LiteSubscription { group: group_name, topic, .. } = change;
    let broker = context.broker;
    let now_ms = clock::now_ms();
    readable_parent(broker, topic)?;
    let config = group(broker, group_name)?;
    let rules = Rules(&config);
    if !config.consume_enable {
        let remark = "Consumer group is not allowed to consume.";
        return Err(Refusal::new(ReplyCode::IllegalOperation, remark));
    }
    rules.check_parent(topic)?;
    let is_partial = change.action == Action::PartialAdd;
    if is_partial && rules.wants_all() {
        let remark = "subscribe lite operation is not supported for this group: it already receives every lite topic";
        return Err(Refusal::new(ReplyCode::IllegalOperation, remark));
    }
    let max = broker.config.load().lite_subscriptions_max;
    let full = || {
        let remark = format!("lite subscription quota exceeded {max} (maxLiteSubscriptionCount)");
        Refusal::new(ReplyCode::LiteSubscriptionQuotaExceeded, remark)
    };
    broker.lite.change(|table| {
        table.enter(id, group_name, topic, now_ms).ok_or_else(full)?;
        table.heard(id, context.peer, now_ms);
        Ok::<_, Refusal>(())
    })?;
    subscribed::record_start(broker, group_name, topic);
    if rules.wants_all() {
        if broker.lite.change(|table| table.add_all(id)) {
            offer_all(broker, group_name, topic);
        }
        return Ok(());
    }
    let known = broker.lite.table.read().client(id).map(|client| client.queues.clone());
    let known = known.filter(|_| !is_partial).unwrap_or_default();
    let wanted: BTreeSet<&str> = queues.iter().map(String::as_str).collect();
    for queue in known.iter().filter(|queue| !wanted.contains(&***queue)) {
        broker.lite.change(|table| table.remove(id, queue));
    }
    // Clients say all of it every half a minute, and mostly nothing is new.
    for queue in queues.iter().filter(|queue| !known.contains(queue.as_str())) {
        let (added, evicted) = broker.lite.change(|table| {
            let is_known = table.client(id).is_some_and(|client| client.queues.contains(&**queue));
            if !is_known && table.count() >= max {
                return Err(full());
            }
            let mut evicted = Vec::new();
            if rules.is_exclusive() && !is_known {
                let of_group = table.subscribers(queue).iter().any(|it| *it.group == **group_name);
                if of_group && !is_partial {
                    // It lost this one, and has not heard of it yet.
                    return Ok((false, evicted));
                }
                evicted = table.evict_others(id, group_name, queue);
            }
            Ok((table.add(id, queue), evicted))
        })?;
        if !evicted.is_empty() && rules.is_set("lite.sub.reset.offset.exclusive") {
            go_to(broker, group_name, queue, BEGINNING)?;
        }
        evicted.iter().for_each(|evicted| tell(broker, evicted, group_name, queue));
        if let Some(option) = change.offset_option.filter(|_| is_partial) {
            go_to(broker, group_name, queue, option)?;
        }
        if added {
            // What came before it did.
            broker.lite.offer(queue, Some(group_name));
        }
    }
    Ok(())
}

/// A client that lost a subscription forgets it.
fn tell(broker: &Broker, evicted: &Evicted, group: &str, queue: &str) {
    let Some((_, lite_topic)) = light::lite_topic(queue) else { return };
    let header = NotifyUnsubscribeLite {
        lite_topic: lite_topic.to_owned(),
        consumer_group: group.to_owned(),
        client_id: subscriptions::client_id(&evicted.client).to_owned(),
    };
    // Behind a load balancer, the client's telemetry stream may be at another proxy than its subscription.
    let mut peers = broker.grpc_consumers.proxies_of(group, &header.client_id);
    if let Some(own) = &evicted.peer
        && peers.iter().all(|peer| peer.id != own.id)
    {
        peers.push(own.clone());
    }

    let code = RequestCode::NotifyUnsubscribeLite.to_wire();
    for peer in peers {
        if let Err(error) = peer.push(Command::request(code, &header)) {
            debug!(client = %evicted.client, %error, "cannot notify a client that it was unsubscribed from a lite topic");
        }
    }
}

/// Has a group go on from somewhere else in a lite topic.
fn go_to(broker: &Broker, group: &str, queue: &str, to: OffsetOption) -> Result<(), Refusal> {
    let OffsetOption { r#type, value } = to;
    let committed = broker.state.offsets.committed(group, queue, light::QUEUE_ID);
    let found = broker.store.find_queue(queue, light::QUEUE_ID);
    let max = found.map_or(0, |queue| broker.store.max_offset(queue));
    let offset = match (r#type, value) {
        (OffsetOptionType::Policy, 1) => Some(0),
        (OffsetOptionType::Policy, 2) => Some(max),
        (OffsetOptionType::Policy, _) => None,
        (OffsetOptionType::Offset, offset) => Some(offset),
        (OffsetOptionType::TailN, count) => committed.map(|at| at.saturating_sub(count)),
        (OffsetOptionType::Timestamp, time_ms) => found
            .map(|queue| broker.store.offset_by_time(queue, time_ms, Boundary::Lower))
            .transpose()
            .map_err(unreadable)?,
    };
    let offset = offset.map(|offset| offset.clamp(0, max));
    if let Some(offset) = offset.filter(|offset| committed != Some(*offset)) {
        let group = group.to_owned();
        let topic = queue.to_owned();
        broker.record(&[Event::Offset { group, topic, queue_id: light::QUEUE_ID, offset }])?;
    }
    broker.lite.offer(queue, Some(group));
    Ok(())
}

/// A group that gets every lite topic looks at those that have something for it.
pub fn offer_all(broker: &Broker, group: &str, parent: &str) {
    broker.store.each_light_queue(&light::lite_queues_of(parent), |name, queue| {
        let committed = broker.state.offsets.committed(group, name, light::QUEUE_ID);
        if committed.is_none_or(|committed| committed < broker.store.max_offset(queue)) {
            broker.lite.offer(name, Some(group));
        }
        true
    });
}

/// The light queue of the lite topic that a message came from, which must be one that the group consumes.
fn queue_of(
    broker: &Broker,
    group_name: &str,
    topic: &str,
    lite_topic: &str,
    handle: &Handle,
    offset: i64,
) -> Result<String, Refusal> {
    if Rules(&*group(broker, group_name)?).check_parent(topic).is_err() {
        return Err(invalid("group type or bind topic not match."));
    }
    if handle.queue_id != light::QUEUE_ID || handle.revive_queue != ORDER_REVIVE_QUEUE {
        return Err(invalid("ack queue illegal."));
    }
    let queue = light::lite_queue(topic, lite_topic);
    let found = broker.store.find_queue(&queue, light::QUEUE_ID);
    let max = found.map_or(0, |queue| broker.store.max_offset(queue));
    if !(0..max).contains(&offset) {
        let remark =
            format!("ack offset illegal: {offset} of lite topic {lite_topic}, which ends at {max}");
        return Err(Refusal::new(ReplyCode::NoMessage, remark));
    }
    Ok(queue)
}

/// Code 200051 with a lite topic.
pub fn ack(context: &Context<'_>, request: &AckMessage, lite_topic: &str) -> Outcome {
    let AckMessage { consumer_group: group, topic, queue_id, offset, .. } = request;
    let handle = Handle { queue_id: *queue_id, ..Handle::read(&request.extra_info)? };
    let queue = queue_of(context.broker, group, topic, lite_topic, &handle, *offset)?;
    let left = ack::ack(context.broker, &Ack::of(&handle, group, &queue, *offset))?;
    if left > 0 {
        return Err(ack::stale(left));
    }
    ack::keep(context.broker)?;
    Ok(Command::reply(&Empty {}))
}

/// Code 200053 with a lite topic.
pub fn change_invisible_time(
    context: &Context<'_>,
    request: &ChangeInvisibleTime,
    lite_topic: &str,
) -> Outcome {
    let ChangeInvisibleTime { consumer_group: group, topic, queue_id, offset, .. } = request;
    let handle = Handle { queue_id: *queue_id, ..Handle::read(&request.extra_info)? };
    let broker = context.broker;
    let queue = queue_of(broker, group, topic, lite_topic, &handle, *offset)?;
    let change = requested_change(context, request);
    let reply = if request.suspend {
        ack::suspend(broker, group, &queue, &handle, change)?
    } else {
        ack::change_invisible_time(broker, group, &queue, &handle, *offset, change)?
    };
    ack::keep(broker)?;
    Ok(Command::reply(&reply))
}
