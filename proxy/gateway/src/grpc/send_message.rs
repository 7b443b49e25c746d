//! Stores one or many messages of one topic; as many entries in the answer as messages were sent.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use backend::faults::{self, FaultTracker};
use backend::route::Route;
use backend::{Entry, Failed, SendRequest, SendResult};
use protocol::grpc::{
    Code, Message, MessageType, SendMessageRequest, SendMessageResponse, SendResultEntry,
};
use protocol::message::BATCH_ENTRY_OVERHEAD;
use protocol::name;
use protocol::properties::name::EXPECTED_KEY_OFFSET;
use protocol::reply::ReplyCode;
use remoting::clock;

use super::context::Context;
use super::end_transaction::TransactionId;
use super::status::{Failure, ok, overall, status};
use super::{check, time};
use crate::gateway::Gateway;
use crate::message::{self, Delays};
use crate::schemas::SchemaCheck;

/// Limit (gRPC): Messages in one send request.
const MESSAGES_MAX: usize = 1024;
/// Bytes of messages that are joined into one batch. A broker applies `maxMessageSize` to the whole batch.
const PART_BYTES_MAX: usize = 1 << 20;

/// Messages that go to the broker together.
struct Part<'m> {
    /// Their places in the request.
    indexes: Vec<usize>,
    entries: Vec<Entry>,
    /// What decides on the queue, if anything does: their message group or lite topic.
    key: Option<&'m str>,
    /// The partition of the record's key, which takes precedence.
    partition: Option<(usize, i32)>,
    priority: Option<i32>,
    flags: i32,
    /// The born time of the first message.
    born_ms: i64,
    bytes: usize,
    alone: bool,
}

pub(crate) async fn send_message(
    gateway: &Gateway,
    context: &Context,
    request: SendMessageRequest,
) -> Result<SendMessageResponse, Failure> {
    let now_ms = clock::now_ms();
    let until = context.timeout.map(|timeout| clock::instant() + answered_within(timeout));
    let Some(first) = request.messages.first() else {
        return Err(Failure::new(Code::MessageCorrupted, "the request contains no message"));
    };
    if request.messages.len() > MESSAGES_MAX {
        let message = format!("the request has too many messages; the limit is {MESSAGES_MAX}");
        return Err(Failure::new(Code::BadRequest, message));
    }
    let topic = check::topic(first.topic.as_ref())?;
    if request.messages[1..].iter().any(|message| message.topic != first.topic) {
        return Err(Failure::new(
            Code::MessageCorrupted,
            "all messages of a request must have the same topic",
        ));
    }
    for message in &request.messages {
        check::message(&gateway.config, message, now_ms)?;
    }
    let mut route = gateway.route(topic).await?;
    if gateway.config.check_message_type {
        check_kinds(gateway, topic, &request.messages).await?;
    }
    let count = request.messages.len();
    gateway.stats.messages_in.fetch_add(count as u64, Ordering::Relaxed);
    let remote = &context.connection.host;
    let client = match &context.user {
        Some(user) => ["u", user].concat(),
        None => ["a", remote.strip_prefix("::ffff:").unwrap_or(remote)].concat(),
    };
    let mut entries = vec![SendResultEntry::default(); count];
    let levels_ms = gateway.config.delay_levels_ms.as_deref();
    let delays = Delays { levels_ms, now_ms };
    // All messages without a key go to the same queue, so that they stay in order too.
    let turn = gateway.turn.fetch_add(1, Ordering::Relaxed);
    // Later messages of a key must not overtake those that the client sends again.
    let mut stopped: BTreeMap<&str, Code> = BTreeMap::new();
    let mut parts = parts(&request.messages, topic, remote, &delays);
    if context.places_key && count == 1 {
        Box::pin(place_key(gateway, topic, &mut route, &mut parts[0])).await?;
    }
    if let Some(check) = gateway.send_check() {
        Box::pin(check_schemas(check, topic, &parts)).await?;
    }
    for part in &parts {
        let outcome = match part.key.and_then(|key| stopped.get(key)) {
            Some(code) => {
                let message = "an earlier message of the same message group or lite topic failed";
                Err(Failure::new(*code, message))
            }
            None => send_part(gateway, topic, &route, turn, part, &client, until).await,
        };
        if let (Some(key), Err(failure)) = (part.key, &outcome) {
            stopped.insert(key, failure.code);
        }
        for (at, index) in part.indexes.iter().enumerate() {
            entries[*index] = match &outcome {
                Ok((broker, stored)) => entry(&request.messages[*index], broker, &stored[at]),
                Err(failure) => SendResultEntry {
                    status: Some(failure.clone().status()),
                    ..SendResultEntry::default()
                },
            };
        }
    }
    let status = Some(overall(entries.iter().map(|entry| &entry.status)));
    Ok(SendMessageResponse { status, entries })
}

/// Gives a part with one message the partition of its key. That refers to a newer route, which replaces `route`.
async fn place_key(
    gateway: &Gateway,
    topic: &str,
    route: &mut Arc<Route>,
    part: &mut Part<'_>,
) -> Result<(), Failed> {
    if let Some(table) = gateway.backend.partition_table(topic).await? {
        part.partition = table.queue_of(&part.entries[0])?;
        *route = table.route.clone();
    }
    Ok(())
}

async fn check_schemas(
    mut check: Box<dyn SchemaCheck + '_>,
    topic: &str,
    parts: &[Part<'_>],
) -> Result<(), Failure> {
    if check.applies_to(topic).await? {
        for part in parts {
            for entry in &part.entries {
                check.message(topic, part.flags, &entry.properties, &entry.body).await?;
            }
        }
    }
    Ok(())
}

fn born_ms(message: &Message, now_ms: i64) -> i64 {
    let system = message.system_properties.as_ref();
    let born = system.and_then(|system| system.born_timestamp.as_ref()).map(time::timestamp_ms);
    born.filter(|born| *born > 0).unwrap_or(now_ms)
}

/// Whether the topic takes messages like these.
async fn check_kinds(gateway: &Gateway, topic: &str, messages: &[Message]) -> Result<(), Failure> {
    // If nobody can say what the topic takes the broker decides.
    let Some(accepted) = gateway.backend.message_types(topic).await else { return Ok(()) };
    for message in messages {
        let kind = check::kind(message);
        if !accepted.contains(&kind) {
            let names: Vec<&str> = accepted.iter().map(MessageType::as_str_name).collect();
            let message = format!(
                "the topic `{topic}` accepts {} messages, but this message is {}",
                names.join(", "),
                kind.as_str_name()
            );
            return Err(Failure::new(Code::MessagePropertyConflictWithType, message));
        }
    }
    Ok(())
}

/// Splits a request into sends. The messages of one key keep their order. A message goes alone if a batch cannot carry
/// it, also on a RocketMQ broker or an earlier release.
fn parts<'m>(
    messages: &'m [Message],
    topic: &str,
    remote: &str,
    delays: &Delays<'_>,
) -> Vec<Part<'m>> {
    let mut parts: Vec<Part<'_>> = Vec::new();
    for (index, message) in messages.iter().enumerate() {
        let flags = message::sys_flags(message);
        let kind = check::kind(message);
        let system = message.system_properties.as_ref();
        let said = |key: &'m Option<String>| key.as_deref().filter(|key| !key.is_empty());
        let key = system.and_then(|it| said(&it.message_group).or_else(|| said(&it.lite_topic)));
        let priority = system.and_then(|system| system.priority);
        let priority = priority.filter(|_| kind == MessageType::Priority);
        let alone = !matches!(kind, MessageType::Normal | MessageType::Fifo)
            || message.user_properties.contains_key(EXPECTED_KEY_OFFSET)
            || name::retry_group(topic).is_some();
        let born_ms = born_ms(message, delays.now_ms);
        let entry = message::to_entry(message, topic, remote, delays);
        let bytes = entry.body.len() + entry.properties.len() + BATCH_ENTRY_OVERHEAD;
        // Only the last part of a key may grow.
        let last = parts.iter_mut().rfind(|part| part.key == key);
        let fits = |part: &&mut Part<'_>| {
            !alone && !part.alone && part.flags == flags && part.bytes + bytes <= PART_BYTES_MAX
        };
        match last.filter(fits) {
            Some(part) => {
                part.bytes += bytes;
                part.indexes.push(index);
                part.entries.push(entry);
            }
            None => {
                let indexes = vec![index];
                let entries = vec![entry];
                parts.push(Part {
                    indexes,
                    entries,
                    key,
                    partition: None,
                    priority,
                    flags,
                    born_ms,
                    bytes,
                    alone,
                });
            }
        }
    }
    parts
}

/// How long brokers may take, so that a client that waits for `timeout` hears of one that does not answer.
fn answered_within(timeout: Duration) -> Duration {
    timeout - REPLY_MARGIN.min(timeout / 4)
}

/// What of a client's time is left for the way of the answer.
const REPLY_MARGIN: Duration = Duration::from_millis(200);

/// Sends to the queue of the key, or to any; to another broker only if the first has not stored it.
async fn send_part<'r>(
    gateway: &Gateway,
    topic: &str,
    route: &'r Route,
    mut turn: usize,
    part: &Part<'_>,
    client: &str,
    until: Option<Instant>,
) -> Result<(&'r str, Vec<SendResult>), Failure> {
    let mut failure = None;
    let mut unwilling = Vec::new();
    for attempt in 0..ATTEMPTS_MAX {
        let Some((holder, queue_id)) = queue(gateway, route, part, turn, &unwilling) else { break };
        let broker = &route.brokers[holder].broker;
        let messages = SendRequest {
            topic,
            queue_id,
            sys_flag: part.flags,
            born_ms: part.born_ms,
            messages: &part.entries,
        };
        let watch = Watch::new(&gateway.faults, broker);
        let Some(outcome) = gateway.backend.send_for(broker, messages, client, until).await else {
            let message = format!("the broker `{broker}` did not respond in time");
            return Err(Failure::new(Code::ProxyTimeout, message));
        };
        watch.ended(match &outcome {
            Ok(_) => true,
            Err(Failed::Refused { code, .. }) => *code != ReplyCode::ServiceNotAvailable.to_wire(),
            Err(_) => false,
        });
        match outcome {
            Ok(stored) => return Ok((broker, stored)),
            // The broker has more to do than it can; in a moment it may take the message.
            Err(error) if is_busy(&error) => {
                failure = Some(error.into());
                tokio::time::sleep(BUSY_PAUSE * (attempt as u32 + 1)).await;
            }
            // Its other queues would say the same.
            Err(error) if is_unwilling(&error) && part.key.is_none() => {
                failure = Some(error.into());
                unwilling.push(holder);
            }
            Err(error) if not_sent(&error) && part.key.is_none() => {
                failure = Some(error.into());
                turn = turn.wrapping_add(1);
            }
            // The proxy chose the queue, from a route that is out of date. Another attempt may succeed.
            Err(Failed::Refused { code, remark })
                if code == ReplyCode::InvalidParameter.to_wire() =>
            {
                return Err(Failure::new(Code::InternalServerError, remark));
            }
            Err(error) => return Err(error.into()),
        }
    }
    Err(failure.unwrap_or_else(|| {
        Failure::new(Code::Forbidden, format!("the topic `{topic}` has no writable queue"))
    }))
}

/// A send that is under way. One that is given up late, by us or by its client, says as much of its broker as
/// one without an answer.
struct Watch<'a> {
    faults: &'a FaultTracker,
    broker: &'a str,
    started: Instant,
    ended: bool,
}

impl<'a> Watch<'a> {
    fn new(faults: &'a FaultTracker, broker: &'a str) -> Self {
        Self { faults, broker, started: clock::instant(), ended: false }
    }

    fn ended(mut self, answered: bool) {
        self.ended = true;
        let now = clock::instant();
        self.faults.record(self.broker, now - self.started, answered, now);
    }
}

impl Drop for Watch<'_> {
    fn drop(&mut self) {
        if self.ended {
            return;
        }
        let took = self.started.elapsed();
        if took >= faults::LATE {
            self.faults.record(self.broker, took, false, clock::instant());
        }
    }
}

/// Brokers tried for one part.
const ATTEMPTS_MAX: usize = 3;

/// How long a busy broker is left alone first, and again as long each time after.
const BUSY_PAUSE: Duration = Duration::from_millis(20);

/// Whether a broker refused because it was busy: it has stored nothing.
fn is_busy(failed: &Failed) -> bool {
    matches!(failed, Failed::Refused { code, .. } if *code == ReplyCode::SystemBusy.to_wire())
}

/// Whether a broker does not take the message, as with a full disk, or cannot promise that it keeps it.
fn is_unwilling(failed: &Failed) -> bool {
    let codes = [ReplyCode::ServiceNotAvailable, ReplyCode::NoPermission].map(ReplyCode::to_wire);
    matches!(failed, Failed::Refused { code, .. } if codes.contains(code))
}

/// Whether the message has not left this process.
fn not_sent(failed: &Failed) -> bool {
    use remoting::peer::CallError;
    matches!(failed, Failed::Call(CallError::Connect { .. } | CallError::Full(_)))
}

/// The queue for a part: by its key, by its priority at the next broker, or the next whose broker is not to be avoided;
/// none of a broker that is unwilling.
fn queue(
    gateway: &Gateway,
    route: &Route,
    part: &Part<'_>,
    turn: usize,
    unwilling: &[usize],
) -> Option<(usize, i32)> {
    if part.partition.is_some() {
        return part.partition;
    }
    let count = route.writable.len();
    if count == 0 {
        return None;
    }
    if let Some(key) = part.key {
        return route.queue_of(key);
    }
    // Of a broker's queues the higher ones are read first.
    let ranked = |(at, id): (usize, i32)| {
        let last = route.brokers[at].write_queues - 1;
        (at, part.priority.map_or(id, |priority| priority.max(0).min(last)))
    };
    if route.brokers.len() == 1 && unwilling.is_empty() {
        return Some(ranked(route.writable[turn % count]));
    }
    let now = clock::instant();
    let in_turn = (0..count).map(|step| route.writable[(turn + step) % count]);
    let mut willing = in_turn.filter(|(at, _)| !unwilling.contains(at));
    let mut good =
        willing.clone().filter(|(at, _)| !gateway.faults.avoids(&route.brokers[*at].broker, now));
    // When all are bad, any is as good.
    good.next().or_else(|| willing.next()).map(ranked)
}

/// What is said of a message that the broker has.
fn entry(message: &Message, broker: &str, stored: &SendResult) -> SendResultEntry {
    let code = match ReplyCode::from_wire(stored.code) {
        Some(ReplyCode::Success) => None,
        Some(ReplyCode::FlushDiskTimeout) => Some(Code::MasterPersistenceTimeout),
        Some(ReplyCode::FlushSlaveTimeout) => Some(Code::SlavePersistenceTimeout),
        _ => Some(Code::HaNotAvailable),
    };
    if let Some(code) = code {
        let status =
            status(code, "the message is stored, but the disk or the slaves did not confirm it");
        return SendResultEntry { status: Some(status), ..SendResultEntry::default() };
    }
    let message_id = message.system_properties.as_ref().map_or("", |system| &system.message_id);
    let transaction_id = match check::kind(message) {
        MessageType::Transaction => TransactionId {
            message_id,
            broker,
            position: stored.position,
            queue_offset: stored.queue_offset,
        }
        .to_string(),
        _ => String::new(),
    };
    SendResultEntry {
        status: Some(ok()),
        message_id: message_id.to_owned(),
        transaction_id,
        offset: stored.queue_offset,
        recall_handle: stored.recall_handle.clone().unwrap_or_default(),
    }
}
