//! Transaction checks: reads the half and op queues, and asks producers about open transactions.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use broker_state::config::Config;
use broker_state::error::{failed, not_pushed, unreadable};
use bytes::Bytes;
use protocol::fields::Sink;
use protocol::frame::Command;
use protocol::header::transaction::{
    CHECK_NUMBER_FIELD, CHECK_STEP_FIELD, CheckTransactionState, ONLY_SENDER_FIELD,
};
use protocol::id;
use protocol::name;
use protocol::properties::{self, name as property};
use protocol::record::Record;
use protocol::reply::Refusal;
use protocol::request::RequestCode;
use remoting::blocking::spawn_blocking;
use remoting::clock;
use store::{Access, Appended, Batch, Limits, NewMessage, ReadError, Status};
use tracing::{debug, error, warn};

use super::ledger::{Due, End, Half, Ledger, Rules, State};
use super::pending::Transactions;
use super::recipients::{Step, producers, steps};
use super::{GROUP, QUEUE, copy, first_offset, own_immunity_ms, push_end, since_ms};
use crate::broker::Broker;

/// How often the queue of halves is looked at when nothing is due before.
const SLEEP_MAX: Duration = Duration::from_secs(1);
/// Half messages dealt with in one step, well below what may wait to be written to one producer.
const STEP_MESSAGES: usize = 256;
/// What is due and did not fit into a step waits this long, so that producers take the questions.
const STEP_MS: i64 = 20;
/// After a failure a half message rests this long.
const REST_MS: i64 = 1000;
/// A transaction waits at least this long for a producer, however low `fileReservedTime` is.
const PRODUCER_WAIT_HOURS_MIN: u64 = 72;

/// Reads what was ended among the half messages that are not done with.
pub fn load(broker: &Broker) -> Result<(), ReadError> {
    // A queue that began again has less than what was noted of it.
    let committed = |topic| {
        let noted = broker.state.offsets.committed(GROUP, topic, QUEUE).unwrap_or(0);
        noted.min(end_of(broker, topic))
    };
    let mut ledger = Ledger::new(committed(name::TRANSACTION_HALF_TOPIC));
    let mut from = committed(name::TRANSACTION_OP_TOPIC);
    loop {
        let next = read(broker, name::TRANSACTION_OP_TOPIC, from, |record| {
            let offsets = std::str::from_utf8(record.body).unwrap_or_default().split(',');
            offsets.filter_map(|offset| offset.parse().ok()).for_each(|at| ledger.end_read(at));
        })?;
        match next {
            Some(next) => from = next,
            None => break,
        }
    }
    *broker.transactions.ledger.lock() = ledger;
    Ok(())
}

/// Tells some records of one of the two queues, from an offset on; returns where to go on, if there is more.
fn read(
    broker: &Broker,
    topic: &str,
    from: i64,
    mut see: impl FnMut(&Record<'_>),
) -> Result<Option<i64>, ReadError> {
    let Some(queue) = broker.store.find_queue(topic, QUEUE) else { return Ok(None) };
    let limits = Limits { messages: STEP_MESSAGES, bytes: 4 << 20, scan: STEP_MESSAGES };
    // The body of a half message is verified when it is copied, and may be repaired by then.
    let read = if topic == name::TRANSACTION_HALF_TOPIC {
        broker.store.read(queue, from, limits, Access::Blocking, store::EvenDamaged)?
    } else {
        broker.store.read(queue, from, limits, Access::Blocking, store::All)?
    };
    if matches!(read.status, Status::Empty | Status::AtEnd | Status::BeyondEnd) {
        return Ok(None);
    }
    for slice in &read.slices {
        let mut rest = slice.as_ref();
        while let Ok((record, size)) = Record::decode(rest) {
            see(&record);
            rest = &rest[size..];
        }
    }
    Ok((read.next_offset != from).then_some(read.next_offset))
}

/// Counts the open transactions of a topic. Reads the half message of each open transaction.
pub fn open_in(broker: &Broker, topic: &str) -> Result<i64, ReadError> {
    let mut count = 0;
    each_open(broker, &mut |of_half, _| count += i64::from(of_half == topic))?;
    Ok(count)
}

/// Visits the topic and the size of each open transaction's half message, which it reads.
pub fn each_open(broker: &Broker, visit: &mut dyn FnMut(&str, usize)) -> Result<(), ReadError> {
    let ledger = &broker.transactions.ledger;
    let (positions, mut from) = {
        let ledger = ledger.lock();
        (ledger.positions(), Some(ledger.next()))
    };
    let mut see = |half: &Record<'_>| {
        let topic = properties::get_str(half.properties, property::REAL_TOPIC);
        if let Some(topic) = topic.filter(|_| !broker.deletions.cancels(half)) {
            let state = ledger.lock().state(super::first_offset(half), half.queue_offset);
            if matches!(state, super::ledger::State::Waiting { .. }) {
                visit(topic, half.body.len() + half.properties.len());
            }
        }
    };
    for position in positions {
        let bytes = broker.store.appended_message_at(position)?;
        if let Some((half, _)) = bytes.as_ref().and_then(|bytes| Record::decode(bytes).ok()) {
            see(&half);
        }
    }
    // The newest half messages are not in the ledger yet.
    let end = end_of(broker, name::TRANSACTION_HALF_TOPIC);
    while let Some(next) = from.filter(|next| *next < end) {
        from = read(broker, name::TRANSACTION_HALF_TOPIC, next, &mut see)?;
    }
    Ok(())
}

/// Asks about what is due until the process ends.
pub async fn run(broker: Arc<Broker>) {
    loop {
        let for_step = broker.clone();
        let step = spawn_blocking(move || step(&for_step)).await;
        let now_ms = clock::now_ms();
        let next_ms = step.unwrap_or_else(|defect| {
            error!(%defect, "the transaction check panicked");
            now_ms + REST_MS
        });
        let until_due = Duration::from_millis((next_ms - now_ms).max(0).unsigned_abs());
        let wait = until_due.min(clock::until_tick(clock::instant(), SLEEP_MAX));
        tokio::select! {
            () = tokio::time::sleep(wait) => {}
            () = broker.shutdown.cancelled() => return,
        }
    }
}

/// Reads what has come, asks about what is due, and notes what is done with; returns when to come again.
pub fn step(broker: &Broker) -> i64 {
    let rules = rules(&broker.config.load());
    if let Err(error) = read_halves(broker, &rules) {
        warn!(%error, "cannot read the half messages");
        return clock::now_ms() + REST_MS;
    }
    if let Err(refusal) = end_cancelled(broker) {
        warn!(error = %refusal, "cannot end the transactions of a deleted topic; trying again later");
    }
    let now_ms = clock::now_ms();
    let due = broker.transactions.ledger.lock().due(now_ms, STEP_MESSAGES, &rules);
    for (half, what) in &due {
        if let Err(refusal) = check_half(broker, half, *what, &rules) {
            warn!(offset = half.offset, error = %refusal, "cannot check a half message; trying again later");
            broker.transactions.ledger.lock().put_off(half.first, now_ms + REST_MS);
        }
    }
    let has_more = release_log(broker).unwrap_or_else(|refusal| {
        warn!(error = %refusal, "cannot copy a half message to the end of the log, so its log file is not deleted yet");
        false
    });
    note_done(broker);
    if has_more || due.len() == STEP_MESSAGES {
        return clock::now_ms() + STEP_MS;
    }
    let next_ms = broker.transactions.ledger.lock().next_due();
    next_ms.unwrap_or(i64::MAX)
}

/// Ends the transactions of the topics that were deleted since the last call.
fn end_cancelled(broker: &Broker) -> Result<(), Refusal> {
    let Transactions { ledger, swept, .. } = &broker.transactions;
    let last = broker.deletions.last();
    if swept.load(Ordering::Relaxed) == last {
        return Ok(());
    }

    let firsts = ledger.lock().firsts();
    for first in firsts {
        let half = ledger.lock().get(first).filter(|half| half.position < last);
        if let Some(half) = half {
            read_half(broker, &half)?;
        }
    }
    super::discarded::settle_cancelled(broker)?;
    swept.store(last, Ordering::Relaxed);
    Ok(())
}

/// Moves the hold to the oldest open transaction, and copies the half messages of a file that retention wants to delete.
/// Returns whether more of them remain.
fn release_log(broker: &Broker) -> Result<bool, Refusal> {
    let store = &broker.store;
    let Transactions { ledger, hold, .. } = &broker.transactions;
    for _ in 0..STEP_MESSAGES {
        let log_end = store.appended_position();
        let queue = store.find_queue(name::TRANSACTION_HALF_TOPIC, QUEUE);
        let end = queue.map_or(0, |queue| store.next_offset(queue));
        let (needed_from, oldest) = {
            let ledger = ledger.lock();
            (ledger.needed_from(end, log_end), ledger.oldest())
        };
        hold.move_to(needed_from.max(hold.position()));
        // Unread half messages can come before the copies. They are in the ledger at the next step.
        let Some(half) =
            oldest.filter(|it| it.position <= hold.position() && store.is_wanted(hold))
        else {
            return Ok(false);
        };
        let Some(bytes) = read_half(broker, &half)? else { continue };
        let (message, _) = Record::decode(&bytes).map_err(failed)?;
        write_again(broker, &half, &message, Broker::append_own, Ledger::moved)?;
    }
    Ok(true)
}

fn rules(config: &Config) -> Rules {
    Rules {
        interval_ms: config.transaction_check_interval_ms,
        checks_max: config.transaction_checks_max,
        age_max_ms: (config.reserved_hours.max(PRODUCER_WAIT_HOURS_MIN) * 3_600_000).cast_signed(),
    }
}

fn read_halves(broker: &Broker, rules: &Rules) -> Result<(), ReadError> {
    let timeout_ms = broker.config.load().transaction_timeout_ms;
    while !broker.shutdown.is_cancelled() {
        let from = broker.transactions.ledger.lock().next();
        let mut halves = Vec::new();
        let next = read(broker, name::TRANSACTION_HALF_TOPIC, from, |record| {
            halves.push(half(record, timeout_ms).not_after(clock::now_ms()));
        })?;
        let Some(next) = next else { return Ok(()) };
        let mut ledger = broker.transactions.ledger.lock();
        halves.into_iter().for_each(|half| ledger.read(half, rules));
        ledger.skip_to(next);
    }
    Ok(())
}

fn half(record: &Record<'_>, timeout_ms: i64) -> Half {
    let checks = property::TRANSACTION_CHECK_TIMES;
    Half {
        first: first_offset(record),
        offset: record.queue_offset,
        position: record.physical_offset.cast_unsigned(),
        since_ms: since_ms(record),
        stored_ms: record.store_timestamp,
        immune_ms: own_immunity_ms(record).unwrap_or(timeout_ms),
        checks: properties::get_number(record.properties, checks).unwrap_or(0),
    }
}

/// Does what is due with one half message.
fn check_half(broker: &Broker, half: &Half, what: Due, rules: &Rules) -> Result<(), Refusal> {
    let Some(bytes) = read_half(broker, half)? else { return Ok(()) };
    let (message, _) = Record::decode(&bytes).map_err(failed)?;
    let renewed = |ledger: &mut Ledger, half| ledger.renewed(half, rules);
    match what {
        Due::GiveUp => {
            discard(broker, half, &message, "its outcome is unknown after the last check")
        }
        Due::Carry => write_again(broker, half, &message, Broker::append, renewed).map(drop),
        // Unanswered questions end a transaction, unheard ones must not.
        Due::Ask(_) if producers(broker, message.properties).is_empty() => {
            if broker.transactions.ledger.lock().postpone(half.first, clock::now_ms(), rules) {
                return Ok(());
            }
            discard(
                broker,
                half,
                &message,
                "it is too old, and no producer of its group is connected",
            )
        }
        Due::Ask(checks) => {
            let mut properties = message.properties.to_vec();
            let first = property::TRANSACTION_PREPARED_QUEUE_OFFSET;
            properties::set(&mut properties, first, half.first.to_string().as_bytes());
            let times = property::TRANSACTION_CHECK_TIMES;
            properties::set(&mut properties, times, checks.to_string().as_bytes());
            let half = Half { checks, ..*half };
            let message = Record { properties: &properties, ..message };
            if let Some(half) = write_again(broker, &half, &message, Broker::append, renewed)?
                && !ask(broker, &half, &message, Some(checks), 0)
            {
                broker.transactions.ledger.lock().undelivered(half.offset, checks);
            }
            Ok(())
        }
    }
}

/// The record of a half message. The transaction ends instead if its topic was deleted, or if the record is
/// damaged or missing.
fn read_half(broker: &Broker, half: &Half) -> Result<Option<Bytes>, Refusal> {
    let bytes = broker.store.known_message_at(half.position).map_err(unreadable)?;
    let is_intact =
        |bytes: &Bytes| Record::decode(bytes).is_ok_and(|(it, _)| it.queue_offset == half.offset);
    let bytes = bytes.filter(is_intact);
    if bytes.is_none() {
        let Half { offset, position, .. } = *half;
        error!(
            offset,
            position, "a transaction is lost, because its half message is damaged or deleted"
        );
        give_up(broker, half, Batch::new())?;
    }
    let is_cancelled =
        |bytes: &Bytes| Record::decode(bytes).is_ok_and(|(it, _)| broker.deletions.cancels(&it));
    if bytes.as_ref().is_some_and(is_cancelled) {
        give_up(broker, half, Batch::new())?;
        return Ok(None);
    }
    Ok(bytes)
}

/// Replaces a half message with a copy at the end of the log, and lets `enter` put the copy into the ledger. Returns
/// `None` if the transaction has ended meanwhile.
fn write_again(
    broker: &Broker,
    half: &Half,
    message: &Record<'_>,
    append: fn(&Broker, &mut Batch) -> Result<Appended, Refusal>,
    enter: impl FnOnce(&mut Ledger, Half),
) -> Result<Option<Half>, Refusal> {
    let mut properties = message.properties.to_vec();
    let first = property::TRANSACTION_PREPARED_QUEUE_OFFSET;
    properties::set(&mut properties, first, half.first.to_string().as_bytes());
    properties::set(&mut properties, super::FIRST_STORE_TIME, half.since_ms.to_string().as_bytes());
    let again = NewMessage { properties: &[&properties], ..copy(broker, message) };
    let mut batch = Batch::new();
    let queue = broker.queue(name::TRANSACTION_HALF_TOPIC, QUEUE)?;
    broker.store.push(&mut batch, queue, &again).map_err(not_pushed)?;
    push_end(broker, &mut batch, half.offset)?;
    let mut ledger = broker.transactions.ledger.lock();
    let is_open = ledger.state(half.first, half.offset) == (State::Waiting { offset: half.offset });
    if !is_open || broker.deletions.cancels(message) {
        return Ok(None);
    }
    let stored_ms = append(broker, &mut batch)?.store_timestamp;
    let stored = batch.entries().next().expect("it was just appended");
    let copy = Half { offset: stored.queue_offset, position: stored.position, stored_ms, ..*half };
    enter(&mut ledger, copy);
    Ok(Some(copy))
}

/// Ends a transaction without an outcome, and keeps its message where an operator can restart the checks.
fn discard(
    broker: &Broker,
    half: &Half,
    message: &Record<'_>,
    reason: &str,
) -> Result<(), Refusal> {
    let mut properties = message.properties.to_vec();
    properties::remove(&mut properties, property::TRANSACTION_PREPARED_QUEUE_OFFSET);
    let topic = broker.topic_or_create(name::TRANSACTION_EXPIRED_TOPIC, 1, 0)?;
    let mut batch = Batch::new();
    let queue = topic.queue(&broker.store, 0)?;
    let last = NewMessage { properties: &[&properties], ..copy(broker, message) };
    broker.store.push(&mut batch, queue, &last).map_err(not_pushed)?;
    if give_up(broker, half, batch)? {
        let text = |name| properties::get_str(&properties, name).unwrap_or_default();
        warn!(
            topic = text(property::REAL_TOPIC),
            group = text(property::PRODUCER_GROUP),
            id = text(property::UNIQ_KEY),
            checks = half.checks,
            "moved a transaction to {}: {reason}",
            name::TRANSACTION_EXPIRED_TOPIC
        );
    }
    Ok(())
}

/// Ends a transaction without an outcome; `batch` holds its last records. Returns false if it has ended meanwhile.
fn give_up(broker: &Broker, half: &Half, mut batch: Batch) -> Result<bool, Refusal> {
    push_end(broker, &mut batch, half.offset)?;
    let mut ledger = broker.transactions.ledger.lock();
    let is_open = ledger.state(half.first, half.offset) == (State::Waiting { offset: half.offset });
    if is_open {
        broker.append_own(&mut batch)?;
        ledger.ended(half.first, half.offset, End::GivenUp);
    }
    Ok(is_open)
}

/// Continues a check that a proxy has returned, from the step `next`. If no producer gets it, it does not count, unless
/// the transaction has waited too long for one.
pub(super) fn pass_on(
    broker: &Broker,
    message: &Record<'_>,
    number: Option<u32>,
    next: Option<usize>,
) {
    let half = broker.transactions.ledger.lock().get(first_offset(message));
    let Some(half) = half.filter(|half| half.offset == message.queue_offset) else { return };
    if next.is_some_and(|next| ask(broker, &half, message, number, next)) {
        return;
    }

    let age_max_ms = rules(&broker.config.load()).age_max_ms;
    let may_wait = clock::now_ms().saturating_sub(half.since_ms) <= age_max_ms;
    if let Some(number) = number.filter(|_| may_wait) {
        broker.transactions.ledger.lock().undelivered(half.offset, number);
    }
}

/// Sends a check to the first recipient that takes it, from the step `first_step` on. A check that counts has a
/// `number`. Returns whether it was sent.
pub fn ask(
    broker: &Broker,
    half: &Half,
    message: &Record<'_>,
    number: Option<u32>,
    first_step: usize,
) -> bool {
    let text = |name| properties::get_str(message.properties, name).unwrap_or_default();
    let group = text(property::PRODUCER_GROUP);
    let topic = text(property::REAL_TOPIC);
    let mut body = Vec::new();
    let mut shown = message.properties.to_vec();
    properties::remove(&mut shown, super::FIRST_STORE_TIME);
    let asked = Record {
        topic,
        properties: &shown,
        queue_id: properties::get_number(message.properties, property::REAL_QUEUE_ID).unwrap_or(0),
        queue_offset: half.offset,
        physical_offset: half.position.cast_signed(),
        store_timestamp: half.stored_ms,
        store_host: broker.store_host,
        ..message.clone()
    };
    if let Err(error) = asked.encode_into(&mut body) {
        warn!(group, topic, %error, "cannot send a transaction check to the producer");
        return false;
    }
    let unique_key = Some(text(property::UNIQ_KEY).to_owned());
    let header = CheckTransactionState {
        topic: Some(name::TRANSACTION_HALF_TOPIC.to_owned()),
        tran_state_table_offset: half.offset,
        commit_log_offset: half.position.cast_signed(),
        msg_id: unique_key.clone(),
        transaction_id: unique_key,
        offset_msg_id: Some(id::encode_offset_id(broker.store_host, asked.physical_offset)),
    };
    let code = RequestCode::CheckTransactionState.to_wire();
    let mut question = Command::request(code, &header).with_body(body);
    question.fields.put("bname", broker.config.load().name.as_bytes());
    if let Some(number) = number {
        question.fields.put(CHECK_NUMBER_FIELD, number.to_string().as_bytes());
    }

    let steps = steps(broker, message, half.offset.unsigned_abs() as usize);
    for (step, Step { member, only_sender }) in steps.into_iter().enumerate().skip(first_step) {
        let mut question = question.clone();
        question.fields.put(CHECK_STEP_FIELD, step.to_string().as_bytes());
        if only_sender {
            question.fields.put(ONLY_SENDER_FIELD, b"true");
        }
        match member.peer.push(question) {
            Ok(()) => return true,
            Err(error) => debug!(group, %error, "cannot send a transaction check to a producer"),
        }
    }
    debug!(
        group,
        topic, "cannot check a transaction, because no producer of its group is connected"
    );
    false
}

fn end_of(broker: &Broker, topic: &str) -> i64 {
    broker.store.find_queue(topic, QUEUE).map_or(0, |queue| broker.store.max_offset(queue))
}

/// Writes down from where a start has to read. Loses nothing if it is lost.
fn note_done(broker: &Broker) {
    // The ends first: an end that is there by then is about a half message that was there before.
    let ends = end_of(broker, name::TRANSACTION_OP_TOPIC);
    let halves = end_of(broker, name::TRANSACTION_HALF_TOPIC);
    let (halves, ends) = {
        let mut ledger = broker.transactions.ledger.lock();
        ledger.mark(halves, ends);
        ledger.done()
    };
    let topics = [(name::TRANSACTION_HALF_TOPIC, Some(halves)), (name::TRANSACTION_OP_TOPIC, ends)];
    for (topic, done) in topics {
        let known = broker.state.offsets.committed(GROUP, topic, QUEUE).unwrap_or(0);
        if let Some(done) = done.filter(|done| *done > known) {
            broker.state.offsets.commit_with_pull(GROUP, topic, QUEUE, done);
        }
    }
}
