//! Handlers of pop, peek, notification, acknowledgement and invisible time.

use broker_state::pops::Kind;
use broker_state::pops::ledger::{self, Change, Runs};
use broker_state::topics::Topic;
use protocol::body::{BatchAckEntry, BatchAckMessageRequestBody};
use protocol::fields::Header;
use protocol::frame::{Command, Head};
use protocol::header::Empty;
use protocol::header::lite::PopLiteMessage;
use protocol::header::pop::{
    AckMessage, CancelPop, ChangeInvisibleTime, KEEP_HANDLE_FIELD, Notification, POLL_ID_FIELD,
    PollingInfo, PollingInfoReply, PopMessage, PopMessageReply, STALE_COUNT_FIELD,
};
use protocol::header::pull::PeekMessage;
use protocol::reply::{Refusal, ReplyCode};
use remoting::clock;
use remoting::outbox::{Chunk, Outbox, ReplyTo};
use store::{Access, QueueRef};

use super::ack::{self, Ack};
use super::handle::{self, Handle};
use super::lite::LitePop;
use super::take::{Attempt, Pop, PopReply};
use crate::access::permit::copy_check;
use crate::access::waiting::Waiter;
use crate::answer::{self, Context, Outcome};
use crate::broker::Broker;
use crate::consume::conversion::Reader;
use crate::consume::readable::Readable;
use crate::lite;
use crate::threads::Threads;

/// Code 200050.
pub fn pop(context: &Context<'_>, out: &mut Outbox) {
    let to = context.to;
    let pop = context.header().and_then(|request: PopMessage| {
        Ok((copy_check(context, &request.topic)?, Pop::check_from(context, &request)?))
    });
    let (copies, pop) = match pop {
        Ok(pop) => pop,
        Err(refusal) => return out.now.refuse(to, &refusal),
    };

    let ahead_ms = handle::client_ahead_ms(&context.request.fields, clock::now_ms());
    let for_client = move |mut reply: PopReply| {
        reply.header.invisible_time = reply.header.invisible_time.saturating_add(ahead_ms);
        reply
    };
    let reader = Reader::of(context.request);

    if !pop.is_throttled() {
        match pop.try_take(Access::Cached) {
            Ok(Attempt::Found(reply)) => {
                pop.wake_next(&reply);
                if let Err(refusal) = copies.records(&reply.slices) {
                    return out.now.refuse(to, &refusal);
                }
                let reply = for_client(reply);
                if reader.is_some_and(|reader| reader.needs_conversion(&reply.slices)) {
                    let threads = context.threads.clone();
                    return out.later(async move {
                        respond_converted(to, reader, reply, &threads).await
                    });
                }
                return respond(&mut out.now, to, &reply);
            }
            Ok(Attempt::Nothing { reply, .. }) if !pop.waits() => {
                return respond(&mut out.now, to, &for_client(reply));
            }
            Ok(_) => {}
            Err(refusal) => return out.now.refuse(to, &refusal),
        }
    }

    let to = if pop.waits() { to.polling() } else { to };
    let cancelled = cancelled(context);
    let waiter = Waiter::of(context);
    let threads = context.threads.clone();
    out.later(async move {
        let served = pop.serve(waiter, cancelled).await;
        match served.and_then(|reply| copies.records(&reply.slices).map(|()| reply)) {
            Ok(reply) => respond_converted(to, reader, for_client(reply), &threads).await,
            Err(refusal) => Chunk::refusal(to, &refusal),
        }
    });
}

/// Returns a future that resolves when the sender of this pop cancels it.
pub fn cancelled(context: &Context<'_>) -> impl Future<Output = ()> + use<> {
    let poll_id = context.request.fields.get(POLL_ID_FIELD).and_then(|id| id.parse().ok());
    context.broker.state.pops.cancellations.register(context.peer.id, poll_id)
}

/// Code 300180: ends the wait of a pop of the same connection, as if its time were up.
pub fn cancel(context: &Context<'_>) -> Outcome {
    let request: CancelPop = context.header()?;
    context.broker.state.pops.cancellations.cancel(context.peer.id, request.poll_id);
    Ok(Command::reply(&Empty {}))
}

async fn respond_converted(
    to: ReplyTo,
    reader: Option<Reader>,
    reply: PopReply,
    threads: &Threads,
) -> Chunk {
    let mut chunk = Chunk::default();
    match Reader::converted(reader, reply.slices, threads).await {
        Ok(slices) => write_frame(&mut chunk, to, reply.code, &reply.header, &slices),
        Err(refusal) => chunk.refuse(to, &refusal),
    }
    chunk
}

fn respond(chunk: &mut Chunk, to: ReplyTo, reply: &PopReply) {
    write_frame(chunk, to, reply.code, &reply.header, &reply.slices);
}

fn write_frame(
    chunk: &mut Chunk,
    to: ReplyTo,
    code: ReplyCode,
    header: &PopMessageReply,
    body: &[bytes::Bytes],
) {
    let mut head = Head::reply(code, to.opaque, to.encoding);
    head.remark = Some(if code == ReplyCode::Success { "FOUND" } else { "NO_MESSAGE_IN_QUEUE" });
    chunk.frame(to, &head, |sink| Header::write(header, sink), body);
}

/// Refuses a queue that the topic does not have, and an offset that the queue does not have.
fn check_offset(
    broker: &Broker,
    popped_topic: &str,
    kind: Kind,
    group: &str,
    queue_id: i32,
    offset: i64,
) -> Result<(), Refusal> {
    let retries;
    let topic = match kind {
        Kind::Topic => popped_topic,
        Kind::Retry => {
            retries = protocol::name::retry_topic(group);
            &retries
        }
    };

    let topic = broker.topic(topic)?;
    let popped = broker.state.pops.find(group, popped_topic);
    // A queue that is no longer readable can still have messages in flight.
    let pop_queue = popped.and_then(|subscription| subscription.pop_queue((kind, queue_id)));
    let queue = match pop_queue {
        Some(pop_queue) => pop_queue.queue,
        None => readable_queue(broker, &topic, queue_id)?,
    };

    let min = Readable::of(broker, &topic, queue).min_offset();
    let max = broker.store.max_offset(queue);
    if !(min..max).contains(&offset) {
        let remark = format!(
            "offset is illegal, key:{}@{queue_id}, commit:{offset}, store:{min}~{max}",
            topic.name
        );
        return Err(Refusal::new(ReplyCode::NoMessage, remark));
    }
    Ok(())
}

fn readable_queue(broker: &Broker, topic: &Topic, queue_id: i32) -> Result<QueueRef, Refusal> {
    let readable = topic.readable_count();
    if !(0..readable).contains(&queue_id) {
        let remark = format!(
            "queueId[{queue_id}] is illegal, topic:[{}] topicConfig.readQueueNums:[{readable}]",
            topic.name
        );
        return Err(Refusal::new(ReplyCode::MessageIllegal, remark));
    }
    topic.queue(&broker.store, queue_id)
}

/// Code 200051.
pub fn ack(context: &Context<'_>) -> Outcome {
    let request: AckMessage = context.header()?;
    if let Some(lite_topic) = request.lite_topic.as_deref().filter(|name| !name.trim().is_empty()) {
        return lite::requests::ack(context, &request, lite_topic);
    }

    let broker = context.broker;
    let group = &request.consumer_group;
    let topic = &request.topic;
    let handle = Handle::read(&request.extra_info)?;
    let topic = handle::real_topic(topic, group);
    let ack = Ack { queue_id: request.queue_id, ..Ack::of(&handle, group, topic, request.offset) };
    check_offset(broker, topic, ack.kind, group, ack.queue_id, request.offset)?;

    let stale = ack::ack(broker, &ack)?;
    if stale > 0 {
        return Err(ack::stale(stale));
    }
    ack::keep(broker)?;
    Ok(Command::reply(&Empty {}))
}

/// Code 200151. All entries share one response, so it is a refusal only if no message could be
/// acknowledged.
pub fn batch_ack(context: &Context<'_>) -> Outcome {
    let body: BatchAckMessageRequestBody = context.body()?;
    if body.acks.is_empty() {
        return Err(Refusal::new(ReplyCode::NoMessage, "the request contains no acknowledgements"));
    }

    let mut asked = 0;
    let mut stale = 0;
    for entry in &body.acks {
        let messages = bits(entry);
        asked += messages.iter().map(|run| run.count() as u32).sum::<u32>();
        let topic = handle::real_topic(&entry.topic, &entry.consumer_group);
        let ack = Ack {
            group: &entry.consumer_group,
            topic,
            kind: handle::queue_kind(handle::is_retry(&entry.retry), topic),
            queue_id: entry.queue_id,
            popped_ms: entry.pop_time,
            revive_queue: entry.revive_queue_id,
            messages,
        };
        stale += ack::ack(context.broker, &ack)?;
    }

    ack::keep(context.broker)?;
    if asked > 0 && stale == asked {
        return Err(ack::stale(stale));
    }

    let mut reply = Command::reply(&Empty {});
    if stale > 0 {
        reply.fields = reply.fields.with(STALE_COUNT_FIELD, stale.to_string());
    }
    Ok(reply)
}

/// The messages of an entry, whose bits are counted from its start offset.
fn bits(entry: &BatchAckEntry) -> Runs {
    let words = entry.bit_set.chunks(8).zip((0i64..).step_by(64));
    let runs = words.filter_map(|(bytes, at)| {
        let mut word = [0; 8];
        word[..bytes.len()].copy_from_slice(bytes);
        ledger::Run::new(entry.start_offset.checked_add(at)?, u64::from_le_bytes(word))
    });
    // Drop runs whose offsets are negative or would overflow.
    runs.filter(|run| (0..i64::MAX - 64).contains(&run.first)).collect()
}

/// Code 200053.
pub fn change_invisible(context: &Context<'_>) -> Outcome {
    let request: ChangeInvisibleTime = context.header()?;
    if let Some(lite_topic) = request.lite_topic.as_deref().filter(|name| !name.trim().is_empty()) {
        return lite::requests::change_invisible_time(context, &request, lite_topic);
    }

    let group = &request.consumer_group;
    let handle = Handle::read(&request.extra_info)?;
    let handle = Handle { queue_id: request.queue_id, ..handle };
    let topic = handle::real_topic(&request.topic, group);
    let kind = handle::queue_kind(handle.retry, topic);
    check_offset(context.broker, topic, kind, group, request.queue_id, request.offset)?;

    let change = requested_change(context, &request);
    let reply =
        ack::change_invisible_time(context.broker, group, topic, &handle, request.offset, change)?;
    ack::keep(context.broker)?;
    Ok(Command::reply(&reply))
}

pub(crate) fn requested_change(context: &Context<'_>, request: &ChangeInvisibleTime) -> Change {
    Change {
        invisible_ms: request.invisible_time,
        suspended: request.suspend,
        keeps_handle: context.request.fields.get(KEEP_HANDLE_FIELD) == Some("true"),
    }
}

/// A pop with default values, for the requests that share its validation.
fn pop_of(group: String, topic: String, queue_id: i32) -> PopMessage {
    PopMessage { queue_id, invisible_time: 0, ..PopMessage::plain(group, topic) }
}

/// Code 200054.
pub fn notification(context: &Context<'_>, out: &mut Outbox) {
    let request = context.header::<Notification>();
    if let Ok(request @ Notification { is_lite_consumer: Some(true), .. }) = request {
        return lite_notification(context, request, out);
    }

    let pop = request.and_then(|request| {
        let Notification { consumer_group, topic, queue_id, .. } = request;
        let pop = PopMessage {
            poll_time: request.poll_time,
            order: request.order,
            attempt_id: request.attempt_id,
            client_id: request.client_id,
            ..pop_of(consumer_group, topic, queue_id)
        };
        Pop::validate(context.broker, &pop)?.for_member(&pop, Some(context))
    });

    match pop {
        Ok(pop) => {
            let context = Context { to: context.to.polling(), ..*context };
            answer::later(&context, out, async move { Ok(Command::reply(&pop.watch().await?)) });
        }
        Err(refusal) => out.now.refuse(context.to, &refusal),
    }
}

/// Code 200054 for the lite topics of one client.
fn lite_notification(context: &Context<'_>, request: Notification, out: &mut Outbox) {
    let pop = PopLiteMessage {
        client_id: request.client_id.unwrap_or_default(),
        consumer_group: request.consumer_group,
        topic: request.topic,
        max_msg_num: 1,
        invisible_time: 0,
        poll_time: request.poll_time,
        born_time: request.born_time,
        attempt_id: request.attempt_id,
        client_user: None,
    };
    match LitePop::check(context, &pop) {
        Ok(pop) => {
            let context = Context { to: context.to.polling(), ..*context };
            answer::later(&context, out, async move { Ok(Command::reply(&pop.watch().await?)) });
        }
        Err(refusal) => out.now.refuse(context.to, &refusal),
    }
}

/// Code 200052: returns the next messages without delivering them. May wait for the disk.
pub fn peek(context: &Context<'_>, out: &mut Outbox) {
    let to = context.to;
    let pop = context.header().and_then(|request: PeekMessage| {
        let PeekMessage { consumer_group, topic, queue_id, max_msg_nums } = request;
        let pop = PopMessage { max_msg_nums, ..pop_of(consumer_group, topic, queue_id) };
        Ok((copy_check(context, &pop.topic)?, Pop::validate(context.broker, &pop)?))
    });
    let (copies, pop) = match pop {
        Ok(pop) => pop,
        Err(refusal) => return out.now.refuse(to, &refusal),
    };

    let threads = context.threads.clone();
    let reader = Reader::of(context.request);
    let peek = move || {
        let PopReply { header, mut slices, .. } = pop.peek()?;
        copies.records(&slices)?;
        let code = if slices.is_empty() { ReplyCode::PullNotFound } else { ReplyCode::Success };
        if let Some(reader) = reader.filter(|reader| reader.needs_conversion(&slices)) {
            slices = vec![reader.convert(&slices)?];
        }

        let header = PopMessageReply {
            start_offset_info: None,
            msg_offset_info: None,
            revive_qid: 0,
            ..header
        };
        let mut chunk = Chunk::default();
        write_frame(&mut chunk, to, code, &header, &slices);
        Ok(chunk)
    };
    out.later(async move {
        let chunk = threads.run(crate::threads::READ_BYTES, peek, Chunk::len).await;
        chunk.unwrap_or_else(|refusal| Chunk::refusal(to, &refusal))
    });
}

/// Code 200055.
pub fn polling_info(context: &Context<'_>) -> Outcome {
    let request: PollingInfo = context.header()?;
    context.broker.topic(&request.topic)?;
    let known = context.broker.state.pops.find(&request.consumer_group, &request.topic);
    let waiting =
        known.map_or(0, |subscription| subscription.wait_queues.waiting_for(request.queue_id));
    let polling_num = i32::try_from(waiting).unwrap_or(i32::MAX);
    Ok(Command::reply(&PollingInfoReply { polling_num }))
}
