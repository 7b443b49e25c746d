//! `SendMessage`: stores messages of one topic. The response has one entry for each message.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use backend::faults::{self, FaultTracker};
use backend::pace::Pace;
use backend::route::Route;
use backend::{Entry, Failed, SendRequest, SendResult};
use protocol::grpc::{
    Code, Message, MessageType, SendMessageRequest, SendMessageResponse, SendResultEntry,
};
use protocol::header::transaction::{SENDER_ID, SENDER_USER};
use protocol::message::BATCH_ENTRY_OVERHEAD;
use protocol::properties::name::EXPECTED_KEY_OFFSET;
use protocol::reply::ReplyCode;
use protocol::{name, properties};
use remoting::clock;
use remoting::sender::{self, Sender};

use super::context::Context;
use super::end_transaction::TransactionId;
use super::status::{Failure, ok, overall, status};
use super::{check, time};
use crate::gateway::Gateway;
use crate::message::{self, Delays};
use crate::schemas::SchemaCheck;

/// Limit (gRPC): Messages in one send request.
const MESSAGES_MAX: usize = 1024;
/// Bytes of messages that are joined into one batch. A broker applies `maxMessageSize` to the whole
/// batch.
const PART_BYTES_MAX: usize = 1 << 20;
/// The number of attempts for one part.
const ATTEMPTS_MAX: usize = 3;
/// The delay after a broker was busy. Each further attempt adds this much.
const BUSY_DELAY: Duration = Duration::from_millis(20);
/// The part of a client's timeout that is left for the response to reach it.
const REPLY_MARGIN: Duration = Duration::from_millis(200);

/// Messages that go to the broker together.
struct Part<'m> {
    /// Their positions in the request.
    indexes: Vec<usize>,
    entries: Vec<Entry>,
    /// The message group or lite topic, which selects the queue.
    key: Option<&'m str>,
    is_lite: bool,
    /// The partition of the record's key, which takes precedence.
    partition: Option<(usize, i32)>,
    priority: Option<i32>,
    flags: i32,
    /// The born time of the first message.
    born_ms: i64,
    bytes: usize,
    /// Whether no further message may join this part.
    is_alone: bool,
}

pub(crate) async fn send_message(
    gateway: &Gateway,
    context: &Context,
    request: SendMessageRequest,
) -> Result<SendMessageResponse, Failure> {
    let now_ms = clock::now_ms();
    let until = context.timeout.map(|timeout| clock::instant() + broker_timeout(timeout));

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
    // The catalogue lists a producer by its user (`u`), or else by its address (`a`).
    let remote = &context.connection.host;
    let client = match &context.user {
        Some(user) => ["u", user].concat(),
        None => ["a", remote.strip_prefix("::ffff:").unwrap_or(remote)].concat(),
    };

    let user = context.user.as_deref();
    let sender = user.map(|user| Arc::new(Sender::new(user, &gateway.config.quotas)));
    if let (Some(rates), Some(sender)) = (gateway.own_rates.get(), &sender) {
        let bytes = request.messages.iter().map(|message| message.body.len() as u64).sum();
        rates.take(sender, count as u64, bytes)?;
    }

    let mut entries = vec![SendResultEntry::default(); count];
    let levels_ms = gateway.config.delay_levels_ms.as_deref();
    let delays = Delays { levels_ms, now_ms };
    // All messages without a key go to the same queue, so that they stay in order too.
    let turn = gateway.turn.fetch_add(1, Ordering::Relaxed);
    // Later messages of a key must not overtake those that the client sends again.
    let mut failed_keys: BTreeMap<&str, Code> = BTreeMap::new();

    let mut parts = split_into_parts(&request.messages, topic, context, &delays);
    if context.places_key && count == 1 {
        Box::pin(place_key(gateway, topic, &mut route, &mut parts[0])).await?;
    }
    if let Some(check) = gateway.send_check() {
        Box::pin(check_schemas(check, topic, &parts)).await?;
    }

    for part in &parts {
        let outcome = match part.key.and_then(|key| failed_keys.get(key)) {
            Some(code) => {
                let message = "an earlier message of the same message group or lite topic failed";
                Err(Failure::new(*code, message))
            }
            None => {
                let sending = send_part(gateway, topic, &route, turn, part, &client, until);
                let sending = sender::at_address(context.connection.born_host.clone(), sending);
                sender::scope(sender.clone(), sending).await
            }
        };
        if let (Some(key), Err(failure)) = (part.key, &outcome) {
            failed_keys.insert(key, failure.code);
        }

        for (at, index) in part.indexes.iter().enumerate() {
            entries[*index] = match &outcome {
                Ok((broker, stored)) => {
                    result_entry(&request.messages[*index], broker, &stored[at])
                }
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

/// Gives a part with one message the partition of its key. The partition refers to the route of its
/// table, which replaces `route`.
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

/// Fails unless the topic accepts the types of all messages.
async fn check_kinds(gateway: &Gateway, topic: &str, messages: &[Message]) -> Result<(), Failure> {
    // If the topic's type is unknown, the broker decides.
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

/// Splits a request into sends. The messages of one key keep their order. A message is sent alone
/// if a batch cannot carry it to every broker, including those of RocketMQ.
fn split_into_parts<'m>(
    messages: &'m [Message],
    topic: &str,
    context: &Context,
    delays: &Delays<'_>,
) -> Vec<Part<'m>> {
    let mut parts: Vec<Part<'_>> = Vec::new();
    for (index, message) in messages.iter().enumerate() {
        let flags = message::sys_flags(message);
        let kind = check::kind(message);
        let system = message.system_properties.as_ref();

        let non_empty = |key: &'m Option<String>| key.as_deref().filter(|key| !key.is_empty());
        let key = system.and_then(|system| {
            non_empty(&system.message_group).or_else(|| non_empty(&system.lite_topic))
        });
        let priority = system.and_then(|system| system.priority);
        let priority = priority.filter(|_| kind == MessageType::Priority);
        let is_alone = !matches!(kind, MessageType::Normal | MessageType::Fifo)
            || message.user_properties.contains_key(EXPECTED_KEY_OFFSET)
            || name::retry_group(topic).is_some();

        let born_ms = born_ms(message, delays.now_ms);
        let mut entry = message::to_entry(message, topic, &context.connection.host, delays);
        if kind == MessageType::Transaction {
            name_sender(context, &mut entry.properties);
        }
        let bytes = entry.body.len() + entry.properties.len() + BATCH_ENTRY_OVERHEAD;

        // Only the last part of a key may grow.
        let last = parts.iter_mut().rfind(|part| part.key == key);
        let fits = |part: &&mut Part<'_>| {
            !is_alone
                && !part.is_alone
                && part.flags == flags
                && part.bytes + bytes <= PART_BYTES_MAX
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
                    is_lite: kind == MessageType::Lite,
                    partition: None,
                    priority,
                    flags,
                    born_ms,
                    bytes,
                    is_alone,
                });
            }
        }
    }

    parts
}

/// Names the client and the user that are to get the checks of a half message.
fn name_sender(context: &Context, half: &mut Vec<u8>) {
    let user = context.user.as_deref().unwrap_or_default();
    for (name, value) in [(SENDER_ID, context.client_id.as_str()), (SENDER_USER, user)] {
        properties::remove(half, name);
        if !value.is_empty() {
            properties::set(half, name, value.as_bytes());
        }
    }
}

/// The time that brokers may take, so that the client gets our error before its own `timeout` ends.
fn broker_timeout(timeout: Duration) -> Duration {
    timeout - REPLY_MARGIN.min(timeout / 4)
}

/// Sends a part to the queue of its key, or else to any queue. Tries another broker only if the
/// first cannot have stored it. Returns the broker and one result for each message.
async fn send_part<'r>(
    gateway: &Gateway,
    topic: &str,
    route: &'r Route,
    mut turn: usize,
    part: &Part<'_>,
    client: &str,
    until: Option<Instant>,
) -> Result<(&'r str, Vec<SendResult>), Failure> {
    let fixed = fixed_queue(route, part).inspect_err(|_| gateway.backend.doubt_route(topic))?;
    let mut failure = None;
    let mut refusing = Vec::new();
    let mut pace = Pace::default();
    let mut attempt = 0;
    while attempt < ATTEMPTS_MAX {
        let queue = fixed.or_else(|| choose_queue(gateway, route, part, turn, &refusing));
        let Some((holder, queue_id)) = queue else { break };
        let broker = &route.brokers[holder].broker;

        let messages = SendRequest {
            topic,
            queue_id,
            sys_flag: part.flags,
            born_ms: part.born_ms,
            messages: &part.entries,
        };

        let timer = SendTimer::new(&gateway.faults, broker);
        let Some(outcome) = gateway.backend.send_for(broker, messages, client, until).await else {
            let message = format!("the broker `{broker}` did not respond in time");
            return Err(Failure::new(Code::ProxyTimeout, message));
        };
        timer.ended(match &outcome {
            Ok(_) => true,
            Err(Failed::Refused { code, .. }) => *code != ReplyCode::ServiceNotAvailable.to_wire(),
            Err(_) => false,
        });

        if let Some(pause) = outcome.as_ref().err().and_then(|error| pace.pause(error, until)) {
            tokio::time::sleep(pause).await;
            continue;
        }

        attempt += 1;
        match outcome {
            Ok(stored) => return Ok((broker, stored)),
            // The broker is overloaded, and may accept the message in a moment.
            Err(error) if is_busy(&error) => {
                failure = Some(error.into());
                tokio::time::sleep(BUSY_DELAY * attempt as u32).await;
            }
            // Its other queues would refuse the message too.
            Err(error) if is_refusing(&error) && part.key.is_none() => {
                failure = Some(error.into());
                refusing.push(holder);
            }
            Err(error) if is_unsent(&error) && part.key.is_none() => {
                failure = Some(error.into());
                turn = turn.wrapping_add(1);
            }
            // The proxy chose the queue, from a route that is out of date. Another attempt may
            // succeed.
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

/// Times a send for the fault tracker. A slow send that the proxy or the client abandons counts as
/// one without a response.
struct SendTimer<'a> {
    faults: &'a FaultTracker,
    broker: &'a str,
    started: Instant,
    ended: bool,
}

impl<'a> SendTimer<'a> {
    fn new(faults: &'a FaultTracker, broker: &'a str) -> Self {
        Self { faults, broker, started: clock::instant(), ended: false }
    }

    fn ended(mut self, answered: bool) {
        self.ended = true;
        let now = clock::instant();
        self.faults.record(self.broker, now - self.started, answered, now);
    }
}

impl Drop for SendTimer<'_> {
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

/// Whether a broker refused because it was busy. It has then stored nothing.
fn is_busy(failed: &Failed) -> bool {
    matches!(failed, Failed::Refused { code, .. } if *code == ReplyCode::SystemBusy.to_wire())
}

/// Whether a broker accepts no messages for the topic, for example because its disk is full.
fn is_refusing(failed: &Failed) -> bool {
    let codes = [ReplyCode::ServiceNotAvailable, ReplyCode::NoPermission].map(ReplyCode::to_wire);
    matches!(failed, Failed::Refused { code, .. } if codes.contains(code))
}

/// Whether the message has not left this process.
fn is_unsent(failed: &Failed) -> bool {
    use remoting::peer::CallError;
    matches!(failed, Failed::Call(CallError::Connect { .. } | CallError::Full(_)))
}

/// The queue that the key of a part selects, as an index into the brokers of the route and a queue
/// id.
fn fixed_queue(route: &Route, part: &Part<'_>) -> Result<Option<(usize, i32)>, Failed> {
    match part.key.filter(|_| part.partition.is_none()) {
        Some(key) if part.is_lite => Ok(route.queue_of(key)),
        Some(key) => route.ordered_queue_of(key),
        None => Ok(part.partition),
    }
}

/// Chooses the queue for a part without a key. Such parts take the queues in turn, but skip the
/// brokers in `refusing` and, if possible, those that have failed recently.
fn choose_queue(
    gateway: &Gateway,
    route: &Route,
    part: &Part<'_>,
    turn: usize,
    refusing: &[usize],
) -> Option<(usize, i32)> {
    let count = route.writable.len();
    if count == 0 {
        return None;
    }

    // A priority selects the queue within a broker, which delivers from its higher queues first.
    let ranked = |(at, id): (usize, i32)| {
        let last = route.brokers[at].write_queues - 1;
        (at, part.priority.map_or(id, |priority| priority.max(0).min(last)))
    };
    if route.brokers.len() == 1 && refusing.is_empty() {
        return Some(ranked(route.writable[turn % count]));
    }

    let now = clock::instant();
    let in_turn = (0..count).map(|step| route.writable[(turn + step) % count]);
    let mut accepting = in_turn.filter(|(at, _)| !refusing.contains(at));
    let mut healthy =
        accepting.clone().filter(|(at, _)| !gateway.faults.avoids(&route.brokers[*at].broker, now));
    // If all brokers have failed recently, any of them will do.
    healthy.next().or_else(|| accepting.next()).map(ranked)
}

/// The response entry for a message that the broker has stored.
fn result_entry(message: &Message, broker: &str, stored: &SendResult) -> SendResultEntry {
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

    let own_id = message.system_properties.as_ref().map_or("", |system| &system.message_id);
    let message_id = stored.first_id.as_deref().unwrap_or(own_id);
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
