//! Lists the open and the discarded transactions, and sends a check for one of them on an operator's request.

use auth::Sight;
use broker_core::access::permit::sight;
use broker_core::answer::{Context, Outcome};
use broker_core::broker::Broker;
use broker_core::transaction::check::ask;
use broker_core::transaction::ledger::Half;
use broker_core::transaction::recipients::producers;
use broker_core::transaction::{discarded, restart_checks, since_ms};
use broker_state::error::unreadable;
use protocol::body::{
    DISCARDED_FROM, OpenTransaction, TransactionCheck, TransactionList, TransactionQuery,
};
use protocol::frame::Command;
use protocol::header::Empty;
use protocol::json::{self, Dialect};
use protocol::properties::{self, name as property};
use protocol::record::Record;
use protocol::reply::{Refusal, ReplyCode};

use crate::kafka_groups;

/// The transactions in one reply.
const LISTED_MAX: usize = 1000;
/// The half messages that one request reads.
const SCANNED_MAX: usize = 16 * 1024;

/// Code 300044.
pub fn list(context: &Context<'_>) -> Outcome {
    let broker = context.broker;
    let query = context.body::<TransactionQuery>()?;
    let mut firsts = broker.transactions.ledger.lock().firsts();
    let sight = sight(context);
    let mut list = TransactionList { open: firsts.len() as u64, ..TransactionList::default() };
    let mut kafka = kafka_groups::transactions::rows(broker);
    kafka.retain(|it| sight.transaction(it));
    let max = query.max.clamp(1, LISTED_MAX);
    list.open += kafka.len() as u64;
    kafka.retain(|it| Some(it.offset) > query.after && matches(&query, it));
    if kafka.len() >= max {
        list.after = (kafka.len() + firsts.len() > max).then_some(kafka[max - 1].offset);
        kafka.truncate(max);
        firsts.clear();
    }
    list.transactions = kafka;
    firsts.retain(|first| Some(*first) > query.after);
    let remaining = firsts.len();
    if remaining > SCANNED_MAX {
        firsts.select_nth_unstable(SCANNED_MAX);
        firsts.truncate(SCANNED_MAX);
    }
    firsts.sort_unstable();
    for (index, first) in firsts.into_iter().enumerate() {
        let found = with_half(broker, first, |half, record| describe(broker, half, record))?;
        list.transactions.extend(found.filter(|it| sight.transaction(it) && matches(&query, it)));
        list.after = (index + 1 < remaining).then_some(first);
        if list.transactions.len() >= max {
            break;
        }
    }
    if query.with_discarded {
        list.open += discarded::count(broker).unsigned_abs();
        if list.after.is_none() {
            add_discarded(broker, &query, &sight, &mut list)?;
        }
    }
    if sight.is_team() {
        // Only the half messages have the topics, so a team's total is that of the transactions which were read.
        list.open = list.transactions.len() as u64;
    }
    Ok(Command::reply(&Empty {}).with_body(json::write(&list, Dialect::Standard)))
}

/// Fills a list that has reached the end of the open transactions.
fn add_discarded(
    broker: &Broker,
    query: &TransactionQuery,
    sight: &Sight,
    list: &mut TransactionList,
) -> Result<(), Refusal> {
    let max = query.max.clamp(1, LISTED_MAX);
    let from = query.after.map_or(0, |after| after.saturating_sub(DISCARDED_FROM - 1));
    let mut scanned = 0;
    discarded::each(broker, from, &mut |record| {
        let transaction = describe_discarded(broker, record);
        if list.transactions.len() >= max || scanned >= SCANNED_MAX {
            list.after = Some(transaction.offset - 1);
            return false;
        }
        scanned += 1;
        let is_wanted = sight.transaction(&transaction) && matches(query, &transaction);
        if is_wanted && !broker.deletions.cancels(record) {
            list.transactions.push(transaction);
        }
        true
    })
}

/// Code 300045. A discarded transaction gets all its checks again.
///
/// The check of an open one does not count towards `transactionCheckMax`, so an operator cannot discard a transaction with it.
pub fn check_now(context: &Context<'_>) -> Outcome {
    let broker = context.broker;
    let request = context.body::<TransactionCheck>()?;
    let checked = if request.offset >= DISCARDED_FROM {
        restart(broker, &request)?
    } else {
        let check = |half: &Half, record: &Record<'_>| {
            let transaction = describe(broker, half, record);
            (transaction.topic == request.topic).then(|| {
                ask(broker, half, record, None, 0);
                transaction
            })
        };
        with_half(broker, request.offset, check)?.flatten()
    };
    let Some(transaction) = checked else {
        return Err(Refusal::new(ReplyCode::QueryNotFound, "the transaction has already ended"));
    };
    Ok(Command::reply(&Empty {}).with_body(json::write(&transaction, Dialect::Standard)))
}

fn restart(
    broker: &Broker,
    request: &TransactionCheck,
) -> Result<Option<OpenTransaction>, Refusal> {
    let mut restarted = Ok(None);
    discarded::each(broker, request.offset - DISCARDED_FROM, &mut |record| {
        let transaction = describe_discarded(broker, record);
        if transaction.offset == request.offset && transaction.topic == request.topic {
            restarted = restart_checks(broker, record).map(|()| Some(transaction));
        }
        false
    })?;
    restarted
}

/// Calls `see` with the newest half message of a transaction, unless the transaction has ended.
fn with_half<T>(
    broker: &Broker,
    first: i64,
    see: impl FnOnce(&Half, &Record<'_>) -> T,
) -> Result<Option<T>, Refusal> {
    let Some(half) = broker.transactions.ledger.lock().get(first) else { return Ok(None) };
    let bytes = broker.store.known_message_at(half.position).map_err(unreadable)?;
    let record = bytes.as_deref().and_then(|bytes| Record::decode(bytes).ok());
    let record =
        record.filter(|(it, _)| it.queue_offset == half.offset && !broker.deletions.cancels(it));
    Ok(record.map(|(record, _)| see(&half, &record)))
}

fn describe(broker: &Broker, half: &Half, record: &Record<'_>) -> OpenTransaction {
    OpenTransaction {
        offset: half.first,
        begin_timestamp: half.since_ms,
        checks: half.checks,
        ..of_message(broker, record)
    }
}

fn describe_discarded(broker: &Broker, record: &Record<'_>) -> OpenTransaction {
    let checks = properties::get_number(record.properties, property::TRANSACTION_CHECK_TIMES);
    OpenTransaction {
        offset: DISCARDED_FROM + record.queue_offset,
        begin_timestamp: since_ms(record),
        checks: checks.unwrap_or(0),
        ..of_message(broker, record)
    }
}

fn of_message(broker: &Broker, record: &Record<'_>) -> OpenTransaction {
    let text = |name| properties::get_str(record.properties, name).unwrap_or_default().to_owned();
    OpenTransaction {
        topic: text(property::REAL_TOPIC),
        producer_group: text(property::PRODUCER_GROUP),
        message_id: text(property::UNIQ_KEY),
        keys: text(property::KEYS),
        tags: text(property::TAGS),
        checks_max: broker.config.load().transaction_checks_max,
        producers: producers(broker, record.properties).len(),
        ..OpenTransaction::default()
    }
}

fn matches(query: &TransactionQuery, it: &OpenTransaction) -> bool {
    let has = |key: &String| {
        it.message_id == *key
            || it.producer_group == *key
            || it.keys.split(' ').any(|own| own == key)
    };
    query.topic.as_ref().is_none_or(|topic| *topic == it.topic)
        && query.key.as_ref().is_none_or(has)
}
