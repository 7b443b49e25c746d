//! Transactions: half messages wait in a queue of their own until their producer commits or rolls back.
//!
//! Three kinds of records are all there is, in the topics where a stock broker looks for them: the half
//! message, the end that names its offset, and the message itself when it was committed. An end and what
//! it leads to are one group in the log. What is in memory, the [`ledger`], is read from those records.
//!
//! Each check rewrites the half message with `TRANSACTION_CHECK_TIMES` increased and ends the old copy, so neither
//! queue has to be read from far back. The offset of the first copy, `TRAN_PREPARED_QUEUE_OFFSET`, identifies the
//! transaction, and an end may name any copy. Stock brokers use the same records and the same consumer group, so each
//! can continue the other's transactions.

pub mod check;
pub mod discarded;
pub mod ledger;
pub mod pending;
pub mod recipients;

use broker_state::config::Config;
use broker_state::error::{invalid, not_pushed, unreadable};
use broker_state::metrics::traffic::MessageType;
use bytes::Bytes;
use protocol::frame::Command;
use protocol::header::Empty;
use protocol::header::transaction::{
    CHECK_NUMBER_FIELD, CHECK_STEP_FIELD, EndTransaction, ResumeCheckHalfMessage, SENDER_ID,
    SENDER_USER,
};
use protocol::id;
use protocol::name;
use protocol::properties::{self, name as property};
use protocol::record::{Record, sys_flag};
use protocol::reply::{Refusal, ReplyCode};
use remoting::clock;
use store::{Access, Batch, NewMessage};

use crate::access::permit::{Permit, takes_super};
use crate::answer::{Context, Outcome};
use crate::broker::Broker;
use ledger::{End, State};

/// The group whose offsets say how far the queues of halves and ends are done with.
pub const GROUP: &str = "CID_RMQ_SYS_TRANS";
/// Both topics have one queue that is used.
const QUEUE: i32 = 0;

/// The properties of a half message: what its own topic and queue were, and its id.
pub fn half(properties: &[u8], unique_key: &[u8], topic: &str, queue_id: i32) -> Vec<u8> {
    let mut half = properties.to_vec();
    // With it the message would pass for a later copy of somebody else's, and end that transaction.
    properties::remove(&mut half, property::TRANSACTION_PREPARED_QUEUE_OFFSET);
    properties::remove(&mut half, FIRST_STORE_TIME);
    properties::set(&mut half, property::TRANSACTION_ID, unique_key);
    properties::set(&mut half, property::REAL_TOPIC, topic.as_bytes());
    properties::set(&mut half, property::REAL_QUEUE_ID, queue_id.to_string().as_bytes());
    half
}

/// Code 37. Reads the half message, which may have to wait for the disk.
pub fn end(context: &Context<'_>) -> Outcome {
    let request: EndTransaction = context.header()?;
    let broker = context.broker;
    let wanted = match request.commit_or_rollback {
        sys_flag::TRANSACTION_COMMIT => End::Committed,
        sys_flag::TRANSACTION_ROLLBACK => End::RolledBack,
        _ => return without_outcome(context, &request),
    };
    let missing =
        || Refusal::new(ReplyCode::SystemError, "Find prepared transaction message failed");
    let position = u64::try_from(request.commit_log_offset).map_err(|_| missing())?;
    let record = broker.store.appended_message_at(position).map_err(unreadable)?;
    let is_copy = record.is_none() && position < broker.store.min_position();
    let record = if is_copy { newest_copy(broker, &request)? } else { record };
    let record = record.ok_or_else(missing)?;
    let (message, _) = Record::decode(&record).map_err(|_| missing())?;
    if message.topic != name::TRANSACTION_HALF_TOPIC {
        return Err(missing());
    }
    check(&request, &message, is_copy)?;
    Permit::of(context).check(broker, &message)?;
    let asked = request.from_transaction_check == Some(true);
    if !asked && too_late(&message, &broker.config.load(), clock::now_ms()) {
        let remark = "the transaction's check immunity time has expired; the broker will ask the producer for the outcome";
        return Err(Refusal::new(ReplyCode::IllegalOperation, remark));
    }
    end_once(broker, &message, wanted)?;
    Ok(Command::reply(&Empty {}))
}

/// The producer does not know the outcome yet, or a proxy has found no producer for a check. Both lead to another check.
fn without_outcome(context: &Context<'_>, request: &EndTransaction) -> Outcome {
    let fields = &context.request.fields;
    let number = fields.get(CHECK_NUMBER_FIELD).and_then(|number| number.parse().ok());
    let step = fields.get(CHECK_STEP_FIELD).and_then(|step| step.parse::<u16>().ok());
    if number.is_some() || step.is_some() {
        takes_super(context, "only a proxy with the cluster's credentials may return a check")?;
        let position = request.commit_log_offset.cast_unsigned();
        let bytes = context.broker.store.appended_message_at(position).map_err(unreadable)?;
        if let Some((half, _)) = bytes.as_ref().and_then(|bytes| Record::decode(bytes).ok())
            && half.topic == name::TRANSACTION_HALF_TOPIC
        {
            check::pass_on(context.broker, &half, number, step.map(|step| usize::from(step) + 1));
        }
    }
    Ok(Command::reply(&Empty {}))
}

/// The current half message of an open transaction whose first one was deleted with its log file.
fn newest_copy(broker: &Broker, request: &EndTransaction) -> Result<Option<Bytes>, Refusal> {
    let half = broker.transactions.ledger.lock().get(request.tran_state_table_offset);
    half.map_or(Ok(None), |half| {
        broker.store.appended_message_at(half.position).map_err(unreadable)
    })
}

/// Whether the request means this half message. A copy has another offset and position, so its id is compared.
fn check(request: &EndTransaction, half: &Record<'_>, is_copy: bool) -> Result<(), Refusal> {
    let wrong = |what: &'static str| Err(Refusal::new(ReplyCode::SystemError, what));
    let group = properties::get_str(half.properties, property::PRODUCER_GROUP);
    if group != Some(&*request.producer_group) {
        return wrong("The producer group wrong");
    }
    if is_copy {
        let id = properties::get_str(half.properties, property::UNIQ_KEY);
        let is_named =
            id == Some(&*request.msg_id) || id.is_some() && id == request.transaction_id.as_deref();
        return if is_named { Ok(()) } else { wrong("The transaction id wrong") };
    }
    if half.queue_offset != request.tran_state_table_offset {
        return wrong("The transaction state table offset wrong");
    }
    if half.physical_offset != request.commit_log_offset {
        return wrong("The commit log offset wrong");
    }
    Ok(())
}

/// Writes the end, and the message if it is committed, unless that was done before.
fn end_once(broker: &Broker, half: &Record<'_>, end: End) -> Result<(), Refusal> {
    let mut batch = Batch::new();
    if end == End::Committed {
        push_committed(broker, &mut batch, half)?;
    }
    let first = first_offset(half);
    let mut ledger = broker.transactions.ledger.lock();
    // The next step of `check` writes the end of such a transaction.
    if broker.deletions.cancels(half) {
        let remark = "the transaction was rolled back, because its topic was deleted";
        let refusal = Refusal::new(ReplyCode::TopicNotExist, remark);
        return if end == End::Committed { Err(refusal) } else { Ok(()) };
    }
    match ledger.state(first, half.queue_offset) {
        State::Waiting { offset } => {
            push_end(broker, &mut batch, offset)?;
            broker.append(&mut batch)?;
            ledger.ended(first, offset, end);
            let topic = properties::get_str(half.properties, property::REAL_TOPIC);
            if let Some(topic) = topic.and_then(|topic| broker.state.topics.get(topic)) {
                let after_ms = clock::now_ms() - since_ms(half);
                topic.traffic.finished(end == End::Committed, after_ms);
            }
            Ok(())
        }
        State::Ended(Some(before)) if before == end => Ok(()),
        State::Ended(before) => {
            let how = match before {
                Some(End::Committed) => "was already committed",
                Some(End::RolledBack) => "was already rolled back",
                Some(End::GivenUp) => "was already discarded after too many checks",
                None => "has already ended",
            };
            let remark = format!("the transaction {how}");
            Err(Refusal::new(ReplyCode::SystemError, remark))
        }
    }
}

/// The message that consumers see.
fn push_committed(broker: &Broker, batch: &mut Batch, half: &Record<'_>) -> Result<(), Refusal> {
    let topic = properties::get_str(half.properties, property::REAL_TOPIC).unwrap_or_default();
    let queue_id = properties::get_number(half.properties, property::REAL_QUEUE_ID).unwrap_or(0);
    let topic = broker.topic(topic)?;
    let queue_id = topic.queue_for_deferred(queue_id, half.properties);
    let mut properties = half.properties.to_vec();
    for own in [
        property::REAL_TOPIC,
        property::REAL_QUEUE_ID,
        property::TRANSACTION_PREPARED_QUEUE_OFFSET,
        FIRST_STORE_TIME,
        SENDER_ID,
        SENDER_USER,
    ] {
        properties::remove(&mut properties, own);
    }
    let flags = sys_flag::with_transaction(half.sys_flag, sys_flag::TRANSACTION_COMMIT);
    let message = NewMessage {
        sys_flag: flags,
        prepared_transaction_offset: half.physical_offset,
        properties: &[&properties],
        ..copy(broker, half)
    };
    let bytes_before = batch.bytes();
    crate::moved::outbox::push(broker, batch, &topic, queue_id, &message)?;
    topic.put.add(1);
    let bytes = (batch.bytes() - bytes_before) as u64;
    topic.put_bytes.add(bytes);
    topic.traffic.add(MessageType::Transaction, bytes);
    Ok(())
}

/// The record of an end, without which the rest of the batch must not count.
fn push_end(broker: &Broker, batch: &mut Batch, half_offset: i64) -> Result<(), Refusal> {
    const PROPERTIES: &[u8] = b"WAIT\x01true\x02TAGS\x01d\x02";
    let body = format!("{half_offset},");
    let message = NewMessage {
        properties: &[PROPERTIES],
        ..NewMessage::plain(broker.store_host, clock::now_ms(), body.as_bytes())
    };
    let queue = broker.queue(name::TRANSACTION_OP_TOPIC, QUEUE)?;
    batch.make_atomic();
    broker.store.push(batch, queue, &message).map_err(not_pushed)
}

/// Another message with the content of this one.
pub fn copy<'r>(broker: &Broker, record: &Record<'r>) -> NewMessage<'r> {
    NewMessage {
        flag: record.flag,
        sys_flag: record.sys_flag & !(sys_flag::BORN_HOST_V6 | sys_flag::STORE_HOST_V6),
        born_timestamp: record.born_timestamp,
        born_host: record.born_host,
        store_host: broker.store_host,
        reconsume_times: record.reconsume_times,
        prepared_transaction_offset: 0,
        body: record.body,
        properties: &[],
    }
}

/// Where the first copy of a half message is in the queue of halves.
pub fn first_offset(half: &Record<'_>) -> i64 {
    let first = property::TRANSACTION_PREPARED_QUEUE_OFFSET;
    properties::get_number(half.properties, first).unwrap_or(half.queue_offset)
}

/// The property of a later copy of a half message that holds the store time of the first copy.
const FIRST_STORE_TIME: &str = "TRAN_FIRST_STORE_TIME";

/// When the first copy was stored. A later copy from RocketMQ has only the producer's time.
pub fn since_ms(half: &Record<'_>) -> i64 {
    if let Some(first_ms) = properties::get_number::<i64>(half.properties, FIRST_STORE_TIME) {
        return first_ms.clamp(0, half.store_timestamp.max(0));
    }
    let copied = properties::contains(half.properties, property::TRANSACTION_PREPARED_QUEUE_OFFSET)
        || properties::contains(half.properties, property::TRANSACTION_CHECK_TIMES);
    if copied { half.born_timestamp.min(half.store_timestamp) } else { half.store_timestamp }
}

/// How long nobody asks about a half message, if it says so itself.
fn own_immunity_ms(half: &Record<'_>) -> Option<i64> {
    let seconds = property::CHECK_IMMUNITY_TIME_IN_SECONDS;
    let seconds: i64 = properties::get_number(half.properties, seconds)?;
    (seconds >= 0).then(|| seconds.saturating_mul(1000))
}

/// With an immunity of its own, a message may be ended unasked only while that lasts.
fn too_late(half: &Record<'_>, config: &Config, now_ms: i64) -> bool {
    let named = property::CHECK_IMMUNITY_TIME_IN_SECONDS;
    let immune_ms = own_immunity_ms(half).unwrap_or(0).max(config.transaction_timeout_ms);
    properties::contains(half.properties, named) && now_ms - since_ms(half) > immune_ms
}

/// Code 323: a half message that was asked about too often is asked about again.
pub fn resume(context: &Context<'_>) -> Outcome {
    let request: ResumeCheckHalfMessage = context.header()?;
    let broker = context.broker;
    let id = request.msg_id.unwrap_or_default();
    let (_, position) = id::decode_offset_id(&id).map_err(|error| {
        invalid(format_args!("msgId `{id}` is not a valid offset message id: {error}"))
    })?;
    let failed = |why: &str| {
        let remark = format!("Put message back to RMQ_SYS_TRANS_HALF_TOPIC failed: {why}");
        Refusal::new(ReplyCode::SystemError, remark)
    };
    let missing = || failed("the message does not exist");
    let position = u64::try_from(position).map_err(|_| missing())?;
    let record = broker.store.message_at(position, Access::Blocking).map_err(unreadable)?;
    let record = record.ok_or_else(missing)?;
    let (message, _) = Record::decode(&record).map_err(|_| missing())?;
    if message.topic != name::TRANSACTION_EXPIRED_TOPIC {
        return Err(failed("only messages in TRANS_CHECK_MAX_TIME_TOPIC can be checked again"));
    }
    Permit::of(context).check(broker, &message)?;
    restart_checks(broker, &message)?;
    Ok(Command::reply(&Empty {}))
}

/// Opens a discarded transaction again. This works once for each of its discarded half messages.
pub fn restart_checks(broker: &Broker, message: &Record<'_>) -> Result<(), Refusal> {
    discarded::restart(broker, message, copy(broker, message))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::blank;

    #[test]
    fn the_age_of_a_copied_half_message_does_not_depend_on_the_producers_clock() {
        let dir = tempfile::tempdir().unwrap();
        let broker = blank(dir.path());
        let stored = properties::encode([
            (property::TRANSACTION_CHECK_TIMES, "1"),
            (FIRST_STORE_TIME, "5000"),
        ]);
        let message =
            NewMessage { properties: &[&stored], ..NewMessage::plain(broker.store_host, 1, b"x") };
        let queue = broker.queue(name::TRANSACTION_HALF_TOPIC, QUEUE).unwrap();
        let mut batch = Batch::new();
        broker.store.push(&mut batch, queue, &message).unwrap();
        broker.append(&mut batch).unwrap();
        let position = batch.entries().next().unwrap().position;
        let record = broker.store.appended_message_at(position).unwrap().unwrap();
        assert_eq!(since_ms(&Record::decode(&record).unwrap().0), 5000);
        assert!(!properties::contains(&half(&stored, b"id", "t", 0), FIRST_STORE_TIME));
    }
}
