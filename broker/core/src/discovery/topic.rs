//! Appends observations to their topic, and reads them back.
//!
//! A record is text. Its first line is `1 N`: if `N` is not 0, the record ends a snapshot of `N` records. Each further
//! line is one `Observed` as JSON.

use broker_state::error::{failed, not_pushed, refused};
use protocol::body::catalog::Observed;
use protocol::record::Record;
use protocol::reply::Refusal;
use remoting::clock;
use store::{Access, Batch, NewMessage, Store};

use super::memory::Log;
use crate::broker::Broker;

/// The topic is not in the table of topics, so it has no route and clients cannot read it.
pub(super) const TOPIC: &str = "rmq_sys_ferromq_catalog";
const RECORD_BYTES: usize = 16 * 1024;
const ROWS_PER_LINE: usize = 16;

fn count(rows: &Observed) -> usize {
    rows.sent.len() + rows.subscribed.len() + rows.sampled.len()
}

/// Splits the rows of a topic into short lines.
fn lines(rows: &Observed) -> impl Iterator<Item = Observed> {
    let blank = || Observed { topic: rows.topic.clone(), ..Observed::default() };
    let sent =
        rows.sent.chunks(ROWS_PER_LINE).map(move |it| Observed { sent: it.to_vec(), ..blank() });
    let groups = rows.subscribed.chunks(ROWS_PER_LINE);
    let groups = groups.map(move |it| Observed { subscribed: it.to_vec(), ..blank() });
    let shapes = rows.sampled.chunks(1).map(move |it| Observed { sampled: it.to_vec(), ..blank() });
    sent.chain(groups).chain(shapes)
}

pub(super) fn append(
    broker: &Broker,
    log: &mut Log,
    rows: Vec<Observed>,
    is_full: bool,
) -> Result<(), Refusal> {
    if rows.is_empty() && !is_full {
        return Ok(());
    }
    let mut texts = vec![String::new()];
    for line in rows.iter().flat_map(lines) {
        let line = format!("\n{}", serde_json::to_string(&line).map_err(failed)?);
        match texts.last_mut().filter(|it| it.len() < RECORD_BYTES) {
            Some(text) => text.push_str(&line),
            None => texts.push(line),
        }
    }
    let queue = broker.queue(TOPIC, 0)?;
    let now_ms = clock::now_ms();
    let mut first = None;
    for (index, text) in texts.iter().enumerate() {
        let snapshot = if is_full && index + 1 == texts.len() { texts.len() } else { 0 };
        let mut batch = Batch::new();
        let body = format!("1 {snapshot}{text}");
        let message = NewMessage::plain(broker.store_host, now_ms, body.as_bytes());
        broker.store.push(&mut batch, queue, &message).map_err(not_pushed)?;
        // `Broker::append` would count these records as traffic.
        let appended = broker.store.append(&mut batch, now_ms).map_err(refused)?;
        first.get_or_insert((appended.start, now_ms));
    }
    if is_full {
        (log.first, log.changes, log.has_failed) = (first, 0, false);
    } else {
        log.first = log.first.or(first);
        log.changes += rows.iter().map(count).sum::<usize>();
    }
    Ok(())
}

/// The rows back to the start of the last snapshot, newest first. Unreadable records are skipped.
pub(super) fn read(store: &Store, log: &mut Log) -> Vec<Observed> {
    let Some(queue) = store.find_queue(TOPIC, 0) else { return Vec::new() };
    let mut rows = Vec::new();
    let mut first = store.disk_min_offset(queue);
    let mut offset = store.next_offset(queue);
    let mut is_in_snapshot = false;
    while offset > first {
        offset -= 1;
        let Ok(Some(bytes)) = store.appended_message(queue, offset, Access::Blocking) else {
            continue;
        };
        let Ok((record, _)) = Record::decode(&bytes) else { continue };
        let mut lines = std::str::from_utf8(record.body).unwrap_or_default().split('\n');
        let header = lines.next().and_then(|it| it.strip_prefix("1 ")?.parse::<u32>().ok());
        let Some(snapshot) = header else { continue };
        if snapshot > 0 {
            (first, is_in_snapshot) = (first.max(offset + 1 - i64::from(snapshot)), true);
        }
        log.first = Some((record.physical_offset.cast_unsigned(), record.store_timestamp));
        for line in lines.filter_map(|it| serde_json::from_str::<Observed>(it).ok()) {
            log.changes += if is_in_snapshot { 0 } else { count(&line) };
            rows.push(line);
        }
    }
    rows
}
