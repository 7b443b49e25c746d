//! Finds out what has become of delayed and transactional messages.

use std::collections::HashSet;

use auth::{Action, Kind, Named};
use broker_state::error::unreadable;
use bytes::Bytes;
use protocol::body::{HeldMessage, HeldState};
use protocol::header::timer::GetHeldMessages;
use protocol::name::{TIMER_TOPIC, TRANSACTION_EXPIRED_TOPIC, TRANSACTION_HALF_TOPIC};
use protocol::properties::{self, name as property};
use protocol::record::Record;
use protocol::reply::Refusal;
use store::{KeyKind, KeyQuery};

use crate::access::permit::also_allows;
use crate::answer::{Context, Outcome, body};
use crate::broker::Broker;
use crate::delay::entry;
use crate::delay::lookup::recalls_of;
use crate::delay::recall::Sent;
use crate::transaction::first_offset;
use crate::transaction::ledger::{End, State};

/// The newest records with a key that are read in each system topic. Each check of a transaction
/// writes one.
const RECORDS_MAX: usize = 512;

/// Code 300003.
pub fn list(context: &Context<'_>) -> Outcome {
    let GetHeldMessages { topic, key } = context.header()?;
    let mut found = sends(context.broker, topic.as_deref(), &key)?;
    let may_read = |name: &str| {
        also_allows(context, Named { kind: Kind::Topic, name }, &[Action::Sub, Action::Get])
    };
    found.retain(|message| topic.is_some() || may_read(&message.topic));
    body(&found)
}

/// Lists each send with this key or id once, the newest first. It blocks.
pub(crate) fn sends(
    broker: &Broker,
    only_topic: Option<&str>,
    key: &str,
) -> Result<Vec<HeldMessage>, Refusal> {
    let mut found = Vec::new();
    for holder in [TIMER_TOPIC, TRANSACTION_HALF_TOPIC, TRANSACTION_EXPIRED_TOPIC] {
        found.extend(query(broker, holder, key, KeyKind::Any)?);
    }

    let mut records = Vec::from_iter(found.iter().filter_map(|bytes| Record::decode(bytes).ok()));
    records.retain(|(record, _)| {
        !properties::contains(record.properties, property::TIMER_DEL_UNIQKEY)
    });
    records.sort_by_key(|(record, _)| std::cmp::Reverse(record.physical_offset));

    let mut sends = HashSet::new();
    let mut messages = Vec::new();
    for (record, size) in &records {
        let topic = properties::get_str(record.properties, property::REAL_TOPIC);
        let Some(topic) = topic.filter(|topic| only_topic.is_none_or(|only| only == *topic)) else {
            continue;
        };

        // Brokers write a waiting message again, and only its newest record counts.
        let sent = Sent::of(record, 0);
        let id = sent.id.clone();
        if !sends.insert((topic, sent)) {
            continue;
        }

        let (state, due_ms) = if record.topic == TIMER_TOPIC {
            let position = record.physical_offset.cast_unsigned();
            let Some(entry) = entry(record, position, *size as u32) else { continue };
            (of_timer(broker, topic, record, &entry)?, Some(entry.due_ms))
        } else {
            (of_transaction(broker, topic, &id, record)?, None)
        };
        messages.push(HeldMessage {
            topic: topic.to_owned(),
            id,
            sender: record.born_host.to_string(),
            state,
            stored_ms: record.store_timestamp,
            due_ms,
        });
    }
    Ok(messages)
}

fn query(broker: &Broker, topic: &str, key: &str, kind: KeyKind) -> Result<Vec<Bytes>, Refusal> {
    let query = KeyQuery { topic, key, kind, begin_ms: 0, end_ms: i64::MAX, max: RECORDS_MAX };
    broker.store.query(&query).map_err(unreadable)
}

fn of_timer(
    broker: &Broker,
    topic: &str,
    record: &Record<'_>,
    entry: &timer::Entry,
) -> Result<HeldState, Refusal> {
    let sent = Sent::of(record, entry.due_ms);
    if broker.deletions.cancels(record) || sent.is_among(&recalls_of(broker, topic, &sent.id)?) {
        return Ok(HeldState::Cancelled);
    }

    let is_done = broker.state.timers.lock().is_done(entry);
    Ok(match is_done {
        false => HeldState::Delayed,
        // A recalled message leaves the index with its recall when their log file is deleted.
        true if entry.due_ms > broker.timers.now_ms() => HeldState::Cancelled,
        true => HeldState::Delivered,
    })
}

fn of_transaction(
    broker: &Broker,
    topic: &str,
    id: &str,
    record: &Record<'_>,
) -> Result<HeldState, Refusal> {
    if broker.deletions.cancels(record) {
        return Ok(HeldState::Cancelled);
    }
    if record.topic == TRANSACTION_EXPIRED_TOPIC {
        return Ok(HeldState::Discarded);
    }

    let state = broker.transactions.ledger.lock().state(first_offset(record), record.queue_offset);
    Ok(match state {
        State::Waiting { .. } => HeldState::Open,
        State::Ended(Some(End::Committed)) => HeldState::Delivered,
        State::Ended(Some(End::RolledBack)) => HeldState::RolledBack,
        State::Ended(Some(End::GivenUp)) => HeldState::Discarded,
        // The record of an end does not have the outcome, and the ledger remembers only recent ones.
        State::Ended(None) if !query(broker, topic, id, KeyKind::Unique)?.is_empty() => {
            HeldState::Delivered
        }
        State::Ended(None) if has_all_since(broker, topic, record.store_timestamp)? => {
            HeldState::RolledBack
        }
        State::Ended(None) => HeldState::Ended,
    })
}

/// Whether this broker still has every message that has entered a topic since a time.
fn has_all_since(broker: &Broker, topic: &str, time_ms: i64) -> Result<bool, Refusal> {
    let known = broker.state.topics.made(topic);
    if known.is_none_or(|known| known.is_compacted || known.mapping.is_some()) {
        return Ok(false);
    }

    for (_, queue) in broker.store.queues_of(topic) {
        let first = broker.store.min_offset(queue);
        let stored_ms = || broker.store.store_time_at(queue, first).map_err(unreadable);
        if first > 0 && stored_ms()?.is_none_or(|stored_ms| stored_ms >= time_ms) {
            return Ok(false);
        }
    }
    Ok(true)
}
