//! The transactions that have ended without an outcome, and the restart of their checks.
//!
//! Their half messages are in `TRANS_CHECK_MAX_TIME_TOPIC`. Like a dead letter, each is pending until
//! the state records it as settled. That record and the new half message of a restart are one atomic
//! append, so a repeated restart cannot commit a message twice.

use std::ops::Range;

use broker_state::dead_letters::{RANGES_MAX, key_of_topic};
use broker_state::error::{not_pushed, unreadable};
use broker_state::events::Event;
use protocol::name::{TRANSACTION_EXPIRED_TOPIC as TOPIC, TRANSACTION_HALF_TOPIC};
use protocol::properties::{self, name as property};
use protocol::record::Record;
use protocol::reply::{Refusal, ReplyCode};
use store::{Access, Batch, Limits, NewMessage, QueueRef};

use crate::broker::Broker;
use crate::readers::pending_dead_letters;

/// The queue of both topics. In it, the index of a dead letter equals its offset.
const QUEUE: i32 = 0;
const LIMITS: Limits = Limits { messages: 64, bytes: 1 << 20, scan: 64 };

/// The number of discarded transactions that were neither restarted nor purged.
pub fn count(broker: &Broker) -> i64 {
    let Some((queue, ranges)) = pending(broker, 0) else { return 0 };
    let within = |range: Range<i64>| {
        let [all, later] = broker.store.backlog(queue, [range.start, range.end]);
        all.messages - later.messages
    };
    ranges.into_iter().map(within).sum()
}

/// Visits their half messages from an offset on, while `visit` returns true. Reads the disk.
pub fn each(
    broker: &Broker,
    from: i64,
    visit: &mut dyn FnMut(&Record<'_>) -> bool,
) -> Result<(), Refusal> {
    let Some((queue, ranges)) = pending(broker, from) else { return Ok(()) };
    for Range { mut start, end } in ranges {
        while start < end {
            let read = broker.store.read(queue, start, LIMITS, Access::Blocking, store::All);
            let read = read.map_err(unreadable)?;
            for (_, bytes) in read.records().filter(|(offset, _)| *offset < end) {
                if Record::decode(bytes).is_ok_and(|(record, _)| !visit(&record)) {
                    return Ok(());
                }
            }
            if read.next_offset <= start {
                break;
            }
            start = read.next_offset;
        }
    }
    Ok(())
}

fn pending(broker: &Broker, from: i64) -> Option<(QueueRef, Vec<Range<i64>>)> {
    let store = &broker.store;
    let queue = store.find_queue(TOPIC, QUEUE)?;
    let end = store.max_offset(queue);
    let start = store.min_offset(queue).max(from).min(end);
    Some((queue, pending_dead_letters(broker, TOPIC, QUEUE, start..end)))
}

/// Makes a discarded transaction an open one, with all its checks. `half` is its copy for the
/// queue of half messages.
pub(super) fn restart(
    broker: &Broker,
    discarded: &Record<'_>,
    half: NewMessage<'_>,
) -> Result<(), Refusal> {
    let mut properties = discarded.properties.to_vec();
    properties::set(&mut properties, property::TRANSACTION_CHECK_TIMES, b"0");
    let half = NewMessage { properties: &[&properties], ..half };
    let mut batch = Batch::new();
    let queue = broker.queue(TRANSACTION_HALF_TOPIC, QUEUE)?;
    broker.store.push(&mut batch, queue, &half).map_err(not_pushed)?;

    // The deletion of a topic takes this lock too.
    let _deciding = broker.deciding.lock();
    let offset = discarded.queue_offset;
    let settled = broker.state.dead_letters.of(&key_of_topic(TOPIC));
    if settled.contains(offset) || broker.deletions.cancels(discarded) {
        let remark =
            "the checks of the transaction were already restarted, or its topic was deleted";
        return Err(Refusal::new(ReplyCode::QueryNotFound, remark));
    }
    let has_neighbour = settled.contains(offset - 1) || settled.contains(offset + 1);
    let oldest = pending(broker, 0).and_then(|(_, ranges)| Some(ranges.first()?.start));
    if settled.ranges().len() >= RANGES_MAX && !has_neighbour && oldest != Some(offset) {
        let remark = format!(
            "the restarted transactions have reached the limit of {RANGES_MAX} separate ranges; \
             restart the oldest ones first"
        );
        return Err(Refusal::new(ReplyCode::IllegalOperation, remark));
    }

    // This merges the ranges of the transactions that were purged or have expired.
    let start = if oldest == Some(offset) { 0 } else { offset };
    broker.append_with(&mut batch, &[settlement(start..offset + 1)]).map(drop)
}

/// Settles the transactions of deleted topics, while the log still has the deletions.
pub(super) fn settle_cancelled(broker: &Broker) -> Result<(), Refusal> {
    let mut cancelled = protocol::offsets::Offsets::default();
    each(broker, 0, &mut |record| {
        if broker.deletions.cancels(record) {
            cancelled.insert(record.queue_offset..record.queue_offset + 1);
        }
        record.physical_offset.cast_unsigned() < broker.deletions.last()
    })?;

    if !cancelled.is_empty() {
        broker.record(&Vec::from_iter(cancelled.ranges().map(settlement)))?;
    }
    Ok(())
}

fn settlement(offsets: Range<i64>) -> Event {
    Event::DeadLettersSettled { group: key_of_topic(TOPIC), offsets }
}
