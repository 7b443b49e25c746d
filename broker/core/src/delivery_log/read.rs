//! Reads the recorded deliveries of a message, and moves those of a topic to another broker group. All of it blocks.

use std::collections::HashSet;
use std::time::Duration;

use auth::{Action, Kind, Named};
use broker_state::error::{invalid, unreadable};
use bytes::Bytes;
use protocol::header::pop::GetDeliveries;
use protocol::record::Record;
use protocol::reply::Refusal;
use store::{KeyKind, KeyQuery};

use super::buffer::Block;
use super::entry::{self, Entry, Head};
use super::{TOPIC, flush};
use crate::access::permit::also_allows;
use crate::answer::{Context, Outcome, body};
use crate::broker::Broker;

const PAGE_RECORDS: usize = 256;
/// The newest records with the key of a message that one request reads.
const RECORDS_MAX: usize = 4096;
/// Limit (Message browser): Recorded deliveries in the trace of one message. The newest are shown.
const DELIVERIES_MAX: usize = 2000;
/// A request looks this often, at this interval, whether the newest entries can be read.
const VISIBLE_LOOKS: (usize, Duration) = (200, Duration::from_millis(5));

/// Code 300283. It omits the groups that the caller may not see.
pub fn list(context: &Context<'_>) -> Outcome {
    let GetDeliveries { topic, queue_id, offset, stored_ms } = context.header()?;
    let key = Block::of(&topic, queue_id, offset).key();
    let records = records(context.broker, &key, stored_ms)?;

    // A retirement that was interrupted has imported some records twice.
    let mut seen = HashSet::new();
    let bodies = records.iter().rev().filter_map(|bytes| Some(Record::decode(bytes).ok()?.0.body));
    let entries = bodies.flat_map(entry::all).filter(|Entry { head, messages, .. }| {
        (head.topic, head.queue_id) == (&*topic, queue_id)
            && head.at_ms >= stored_ms
            && messages.iter().any(|(at, _)| *at == offset)
    });
    let entries = entries.filter(|entry| seen.insert(entry.clone()));

    let mut deliveries = entry::deliveries(entries, offset);
    let may_see = |name: &str| {
        also_allows(context, Named { kind: Kind::Group, name }, &[Action::Get, Action::Sub])
    };
    deliveries.retain(|delivery| may_see(&delivery.group));
    deliveries.drain(..deliveries.len().saturating_sub(DELIVERIES_MAX));
    body(&deliveries)
}

/// The records with a key, the newest first.
fn records(broker: &Broker, key: &str, begin_ms: i64) -> Result<Vec<Bytes>, Refusal> {
    let store = &broker.store;
    // The earlier records can be read even if the log takes no writes.
    let _logged = flush(broker);
    let Some(queue) = store.find_queue(TOPIC, 0) else { return Ok(Vec::new()) };
    let end = store.next_offset(queue);
    for _ in (0..VISIBLE_LOOKS.0).take_while(|_| store.max_offset(queue) < end) {
        std::thread::sleep(VISIBLE_LOOKS.1);
    }

    let query = KeyQuery {
        topic: TOPIC,
        key,
        kind: KeyKind::Any,
        begin_ms,
        end_ms: i64::MAX,
        max: PAGE_RECORDS,
    };
    let mut records = Vec::new();
    let mut rest = Some(u64::MAX);
    while let Some(before) = rest.filter(|_| records.len() < RECORDS_MAX) {
        let page;
        (page, rest) = store.query_before(&query, before).map_err(unreadable)?;
        records.extend(page);
    }
    Ok(records)
}

/// Appends the entries of one record that are about `topic` to `out`.
pub fn export(record: &Record<'_>, topic: &str, out: &mut Vec<u8>) {
    for Entry { head, act, messages } in entry::all(record.body).filter(|it| it.head.topic == topic)
    {
        entry::write(out, &head, act.as_ref(), messages.into_iter());
    }
}

/// Stores the result of [`export`]. Queue 0 of the other broker group continues as `first_queue_id`.
pub fn import(broker: &Broker, entries: &[u8], first_queue_id: i32) -> Result<(), Refusal> {
    for Entry { head, act, messages } in entry::all(entries) {
        let queue_id = head.queue_id.checked_add(first_queue_id).filter(|id| *id >= 0);
        let queue_id = queue_id.ok_or_else(|| invalid("firstQueueId is out of range"))?;
        broker.delivery_log.add(&Head { queue_id, ..head }, act.as_ref(), messages.into_iter());
    }
    flush(broker)
}
