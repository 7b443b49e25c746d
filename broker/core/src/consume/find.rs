//! Finding single messages: by position in the log, by key, by unique key.

mod batches;

use std::time::Duration;

use broker_state::error::{invalid, unreadable};
use bytes::Bytes;
use protocol::fields::Sink;
use protocol::frame::Command;
use protocol::header::Empty;
use protocol::header::query::{
    BEFORE_POSITION, QueryMessage, QueryMessageReply, SCAN_MS, Unsearched, ViewMessage,
};
use protocol::name;
use protocol::record::Record;
use protocol::reply::{Refusal, ReplyCode};
use remoting::clock;
use store::{Access, KeyKind, KeyQuery};

use super::conversion;
use crate::access::permit::{Permit, copy_check};
use crate::answer::{Context, Outcome};
use crate::broker::Broker;
use crate::compaction::definitions;

/// The most messages that one query returns, as in the stock broker.
const FOUND_MAX: i32 = 64;
/// The most bytes of messages in one answer. It is below the frame limit of clients.
const BODY_BYTES_MAX: usize = 15 * 1024 * 1024;

/// Code 33: the record at a position that a message id names.
pub fn by_position(context: &Context<'_>) -> Outcome {
    let request: ViewMessage = context.header()?;
    let missing = || {
        let remark = format!("can not find message by offset: {}", request.offset);
        Refusal::new(ReplyCode::SystemError, remark)
    };
    let position = u64::try_from(request.offset).map_err(|_| missing())?;

    let store = &context.broker.store;
    let found = match store.message_at(position, Access::Blocking).map_err(unreadable)? {
        None => store.moved_message_at(position).map_err(unreadable)?,
        Some(record) => is_in_its_queue(context.broker, &record, position)?.then_some(record),
    };
    let record = found.ok_or_else(missing)?;
    let (message, _) = Record::decode(&record).map_err(|_| missing())?;
    if is_hidden(context.broker, &message) {
        return Err(missing());
    }

    Permit::of(context).check(context.broker, &message)?;
    Ok(Command::reply(&Empty {}).with_body(conversion::for_request(context.request, record)?))
}

fn is_hidden(broker: &Broker, record: &Record<'_>) -> bool {
    broker.store.is_purged(record) || definitions::is_replaced(broker, record).unwrap_or(true)
}

/// Whether the queue of a record points to it. A body can contain bytes that look like the start of
/// a record.
pub(super) fn is_in_its_queue(
    broker: &Broker,
    record: &[u8],
    position: u64,
) -> Result<bool, Refusal> {
    let store = &broker.store;
    let Ok((record, _)) = Record::decode(record) else { return Ok(false) };

    // Tiered storage, compaction and some system topics keep their own indexes.
    let is_compacted =
        broker.state.topics.get(record.topic).is_some_and(|topic| topic.is_compacted);
    if position < store.min_position() || is_compacted || name::is_system_topic(record.topic) {
        return Ok(true);
    }

    let queue = store.find_queue(record.topic, record.queue_id);
    let Some(queue) = queue.filter(|_| record.queue_offset >= 0) else { return Ok(false) };
    let indexed = store.appended_message(queue, record.queue_offset, Access::Blocking);
    Ok(indexed.map_err(unreadable)?.is_some_and(|indexed| {
        Record::decode(&indexed)
            .is_ok_and(|(found, _)| found.physical_offset == record.physical_offset)
    }))
}

/// Code 12: the newest messages that carry a key, or the one with a unique key.
pub fn by_key(context: &Context<'_>) -> Outcome {
    let request: QueryMessage = context.header()?;
    let broker = context.broker;
    let unique = context.request.fields.get("_UNIQUE_KEY_QUERY") == Some("true");
    let kind = match request.index_type.as_deref() {
        _ if unique => KeyKind::Unique,
        Some("U") => KeyKind::Unique,
        Some("T") => KeyKind::Tags,
        _ => KeyKind::Any,
    };

    let query_max = broker.config.load().query_max;
    let wanted = if unique { query_max } else { request.max_num.clamp(1, FOUND_MAX) };
    let query = KeyQuery {
        topic: &request.topic,
        key: &request.key,
        begin_ms: request.begin_timestamp,
        end_ms: request.end_timestamp,
        max: wanted as usize,
        kind,
    };

    let before = context.request.fields.get(BEFORE_POSITION).map(str::parse::<u64>);
    let before =
        before.transpose().map_err(|_| invalid("beforePosition must be a log position"))?;
    let found = broker.store.query_before(&query, before.unwrap_or(u64::MAX));
    let (mut found, mut next) = found.map_err(unreadable)?;
    add_by_id(broker, &query, before, &mut found)?;

    let allowed = context.request.fields.get(SCAN_MS).map(str::parse::<u64>);
    let allowed = allowed.transpose().map_err(|_| invalid("scanMs must be a number"))?;
    let unsearched = if before.is_some() {
        let messages = broker.store.unindexed_messages(&query).map_err(unreadable)?;
        (messages > 0).then_some(Unsearched { until_ms: query.end_ms, messages })
    } else {
        batches::scan(&broker.store, &query, allowed.map(Duration::from_millis), &mut found)?
    };
    found
        .retain(|bytes| !Record::decode(bytes).is_ok_and(|(record, _)| is_hidden(broker, &record)));
    copy_check(context, &request.topic)?.records(&found)?;

    let mut reply = Command::reply(&QueryMessageReply {
        index_last_update_timestamp: clock::now_ms(),
        index_last_update_phyoffset: broker.store.appended_position().cast_signed(),
    });
    if let Some(left) = unsearched {
        if found.is_empty() && before.is_none() && allowed.is_none() {
            return Err(batches::incomplete(&request.topic, left));
        }
        left.put(&mut reply.fields);
    } else if found.is_empty() && before.is_none() {
        let remark = "can not find message, maybe time range not correct";
        let mut refusal = Command::refusal(Refusal::new(ReplyCode::QueryNotFound, remark));
        for (name, value) in reply.fields.iter() {
            refusal.fields.put(&String::from_utf8_lossy(name), value);
        }
        return Ok(refusal);
    }

    let mut body = Vec::new();
    for record in &found {
        let position = Record::decode(record).map_or(0, |(head, _)| head.physical_offset);
        let position = position.cast_unsigned();
        // A client closes its connection at a frame that is too long for it.
        if !body.is_empty() && body.len() + record.len() > BODY_BYTES_MAX {
            next = next.max(Some(position + 1));
            break;
        }
        if before.is_none() || Some(position) >= next {
            body.extend_from_slice(record);
        }
    }

    if before.is_some() {
        reply.fields.put(BEFORE_POSITION, next.unwrap_or(0).to_string().as_bytes());
    }
    reply.body = Vec::from(conversion::for_request(context.request, body.into())?).into();
    Ok(reply)
}

/// Adds the message of a batch whose id is the key of the query. `found` is ordered by descending position.
fn add_by_id(
    broker: &Broker,
    query: &KeyQuery<'_>,
    before: Option<u64>,
    found: &mut Vec<Bytes>,
) -> Result<(), Refusal> {
    let Some((position, message)) = batches::by_id(&broker.store, query)? else { return Ok(()) };
    if before.is_none_or(|before| position < before)
        && !found.contains(&message)
        && is_in_its_queue(broker, &message, position)?
    {
        let is_newer = |bytes: &Bytes| {
            Record::decode(bytes).is_ok_and(|(it, _)| it.physical_offset.cast_unsigned() > position)
        };
        found.insert(found.partition_point(is_newer), message);
    }
    Ok(())
}
