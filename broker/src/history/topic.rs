//! Appends to the history topic, and reads it.

use broker_core::broker::Broker;
use broker_state::error::{failed, not_pushed, refused, unreadable};
use broker_state::history::recorder::Records;
use broker_state::history::sample::{self, Header};
use protocol::body::history::{ChangeRecord, ChangesRequest, SUMMARY_MS};
use protocol::record::Record;
use protocol::reply::Refusal;
use remoting::clock;
use store::{Access, Appended, Batch, Boundary, NewMessage, QueueRef, Store};

use super::plot::Plot;

/// The topic is not in the table of topics, so it has no route and clients cannot read it.
pub(super) const TOPIC: &str = "rmq_sys_ferromq_history";
const SAMPLES: i32 = 0;
const SUMMARIES: i32 = 1;
const CHANGES: i32 = 2;
/// The first sample in each five minutes is full, so a reader finds one within this many records.
const FULL_DISTANCE_MAX: i64 = 32;
/// Limit (History): Last changes of a broker group among which the list searches.
const CHANGES_SCANNED_MAX: usize = 20_000;

/// Returns the range of the log that was written, or `None` if there was nothing to write.
pub(super) fn append(
    broker: &Broker,
    records: &Records,
    changes: Vec<ChangeRecord>,
) -> Result<Option<Appended>, Refusal> {
    let mut batch = Batch::new();
    let now_ms = clock::now_ms();
    let mut push = |queue_id, body: &[u8]| {
        let message = NewMessage::plain(broker.store_host, now_ms, body);
        broker.store.push(&mut batch, broker.queue(TOPIC, queue_id)?, &message).map_err(not_pushed)
    };
    for (queue_id, record) in [(SUMMARIES, &records.summary), (SAMPLES, &records.sample)] {
        if let Some(record) = record {
            push(queue_id, record.encode().as_bytes())?;
        }
    }
    for change in changes {
        push(CHANGES, &serde_json::to_vec(&change).map_err(failed)?)?;
    }
    if batch.is_empty() {
        return Ok(None);
    }
    // `Broker::append` would count these records as traffic.
    Ok(Some(broker.store.append(&mut batch, now_ms).map_err(refused)?))
}

/// The body of a record. A record that is damaged or was just deleted is a gap.
fn body(store: &Store, queue: QueueRef, offset: i64) -> Option<String> {
    let bytes = store.appended_message(queue, offset, Access::Blocking).ok()??;
    let (record, _) = Record::decode(&bytes).ok()?;
    Some(std::str::from_utf8(record.body).ok()?.to_owned())
}

/// Visits the records from the last full one before `from_ms` on, until `visit` returns false.
fn scan(
    store: &Store,
    queue_id: i32,
    from_ms: i64,
    visit: &mut dyn FnMut(Header, &str) -> Result<bool, Refusal>,
) -> Result<(), Refusal> {
    let Some(queue) = store.find_queue(TOPIC, queue_id) else { return Ok(()) };
    let min = store.disk_min_offset(queue);
    let first = store.offset_by_time(queue, from_ms, Boundary::Lower).map_err(unreadable)?.max(min);
    let is_full = |offset: &i64| {
        let text = body(store, queue, *offset).unwrap_or_default();
        sample::decode(&text)
            .is_some_and(|(header, _)| header.is_full && header.start_ms <= from_ms)
    };
    let earliest = min.max(first - FULL_DISTANCE_MAX);
    for offset in
        (earliest..first).rev().find(is_full).unwrap_or(earliest)..store.next_offset(queue)
    {
        if let Some(text) = body(store, queue, offset)
            && let Some((header, rows)) = sample::decode(&text)
            && !visit(header, rows)?
        {
            break;
        }
    }
    Ok(())
}

/// Adds the records of a period to a plot. If each point covers at least five minutes, it reads summaries, and
/// samples only for the times that have no summary yet.
pub(super) fn read(
    store: &Store,
    plot: &mut Plot<'_>,
    [from_ms, to_ms, step_ms]: [i64; 3],
) -> Result<(), Refusal> {
    let samples = |plot: &mut Plot<'_>, until_ms: i64| {
        scan(store, SAMPLES, plot.end_ms.max(from_ms), &mut |header, rows| {
            if header.end_ms > until_ms {
                return Ok(false);
            }
            plot.add(header, rows);
            Ok(header.end_ms < to_ms)
        })
    };
    if step_ms >= SUMMARY_MS {
        scan(store, SUMMARIES, from_ms, &mut |header, rows| {
            if plot.end_ms < header.idle_since_ms && from_ms < header.end_ms {
                samples(plot, header.idle_since_ms)?;
            }
            plot.add(header, rows);
            Ok(header.end_ms < to_ms)
        })?;
    }
    if plot.end_ms < to_ms { samples(plot, i64::MAX) } else { Ok(()) }
}

/// The stored changes of a period, newest first.
pub(super) fn changes(
    store: &Store,
    request: &ChangesRequest,
) -> Result<Vec<ChangeRecord>, Refusal> {
    let Some(queue) = store.find_queue(TOPIC, CHANGES) else { return Ok(Vec::new()) };
    let first =
        store.offset_by_time(queue, request.from_ms, Boundary::Lower).map_err(unreadable)?;
    let offsets = first.max(store.disk_min_offset(queue))..store.next_offset(queue);
    // A change can be stored long after it happened, so its store time gives no upper bound.
    let stored = offsets.rev().take(CHANGES_SCANNED_MAX).filter_map(|at| body(store, queue, at));
    let changes = stored.filter_map(|text| serde_json::from_str::<ChangeRecord>(&text).ok());
    let wanted = changes.filter(|it| (request.from_ms..=request.to_ms).contains(&it.time_ms));
    Ok(wanted.take(request.limit).collect())
}
