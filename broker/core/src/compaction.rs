//! Compaction: writes the last messages of keys again before their log files are deleted.

pub(crate) mod definitions;
#[cfg(test)]
mod tests;
pub mod trim;

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use broker_state::compaction::keys::{Keys, Location};
use broker_state::compaction::{LIMITS, TOPIC, catch_up, key_of};
use broker_state::error::unreadable;
use broker_state::topics::Topic;
use protocol::attributes::{self, COMPACTION_RETENTION_MS};
use protocol::kafka;
use protocol::record::Record;
use protocol::reply::Refusal;
use remoting::blocking::spawn_blocking;
use remoting::clock;
use store::{Access, Batch, NewMessage, QueueRef};
use tracing::{error, warn};

use crate::broker::Broker;

/// How often log files are looked for that wait to be deleted.
const PERIOD: Duration = Duration::from_secs(1);
/// How often unused snapshots are looked for.
const SWEEP_MS: u64 = 60_000;
/// Bytes of the log that are looked through in one step.
const STEP_BYTES: u64 = 64 << 20;

/// Keeps the last message of every key, until the process ends.
pub async fn run(broker: Arc<Broker>) {
    let mut due = tokio::time::sleep(Duration::ZERO);
    let mut known = 0;
    let mut swept_ms = 0;
    loop {
        tokio::select! {
            () = due => {}
            () = broker.shutdown.cancelled() => return,
        }
        due = clock::tick(PERIOD);
        let now_ms = clock::now_ms();
        if now_ms.abs_diff(swept_ms) >= SWEEP_MS {
            swept_ms = now_ms;
            broker.state.compaction.drop_idle_snapshots(now_ms);
        }
        if broker.state.compaction.has_sealed_definitions.swap(false, Ordering::Relaxed) {
            Box::pin(definitions::remove_replaced(broker.clone())).await;
        }
        let store = &broker.store;
        let hold = &broker.state.compaction.hold;
        let generation = broker.state.topics.generation();
        if generation == known && !store.is_wanted(hold) {
            continue;
        }
        known = generation;
        let for_step = broker.clone();
        match spawn_blocking(move || step(&for_step)).await {
            Ok(Ok(())) => {}
            Ok(Err(refusal)) => warn!(error = %refusal, "compaction failed"),
            Err(defect) => error!(%defect, "compaction panicked"),
        }
    }
}

/// Reads the keys that are not known yet, and makes room for the log.
pub fn step(broker: &Broker) -> Result<(), Refusal> {
    let store = &broker.store;
    let compaction = &broker.state.compaction;
    // Before the topics are looked at: what is written to a new one lies behind this.
    let end = store.appended_position();
    let mut queues = Vec::new();
    for topic in broker.state.topics.special().iter().filter(|topic| topic.is_compacted) {
        for (queue_id, _) in topic.queues_here(topic.queue_count()) {
            queues.push((topic.clone(), topic.queue(store, queue_id)?));
        }
    }
    if queues.is_empty() {
        compaction.hold.move_to(end);
        return Ok(());
    }
    // Before the keys are read, which know only the confirmed messages.
    let confirmed = store.confirmed_position().min(end);
    let go_on = || !broker.shutdown.is_cancelled();
    for (_, queue) in &queues {
        catch_up(store, *queue, &compaction.keys(*queue), go_on).map_err(unreadable)?;
    }
    while store.is_wanted(&compaction.hold) && !broker.shutdown.is_cancelled() {
        let from = compaction.hold.position();
        let to = store.wanted_position().clamp(from, from.saturating_add(STEP_BYTES)).min(end);
        for (topic, queue) in &queues {
            keep(broker, topic, *queue, to)?;
        }
        compaction.hold.move_to(to);

        // A full disk asks for one file at a time, so the hold also passes the following files that need no copy.
        let mut next = to.saturating_add(STEP_BYTES).min(confirmed);
        for (_, queue) in &queues {
            next = next.min(first_to_keep(broker, *queue, to..next)?);
        }
        compaction.hold.move_to(next.max(to));
        if to == end {
            break;
        }
    }
    Ok(())
}

/// The first of these log positions whose message a deletion would have to copy, or the end of the range.
fn first_to_keep(broker: &Broker, queue: QueueRef, positions: Range<u64>) -> Result<u64, Refusal> {
    let store = &broker.store;
    let keys = broker.state.compaction.keys(queue);
    let end = keys.lock().kept(0).map(|(_, copy)| copy.position).fold(positions.end, u64::min);

    let mut next = store.local_min_offset(queue);
    loop {
        let read = store.read(queue, next, LIMITS, Access::Blocking, store::EvenDamaged);
        let read = read.map_err(unreadable)?;
        let keys = keys.lock();
        for (at, (offset, bytes)) in read.entries.iter().zip(read.records()) {
            if at.position >= end {
                return Ok(end);
            }
            let is_wanted =
                |(record, _): (Record<'_>, _)| keys.is_wanted(key_of(&record), offset, at.position);
            if at.position >= positions.start && Record::decode(bytes).is_ok_and(is_wanted) {
                return Ok(at.position);
            }
        }
        if read.next_offset <= next {
            return Ok(end);
        }
        next = read.next_offset;
    }
}

/// Writes the messages of a queue again that lie before this position and that the topic keeps.
pub(crate) fn keep(
    broker: &Broker,
    topic: &Topic,
    queue: QueueRef,
    to: u64,
) -> Result<(), Refusal> {
    let store = &broker.store;
    let compaction = &broker.state.compaction;
    let keys = compaction.keys(queue);
    catch_up(store, queue, &keys, || true).map_err(unreadable)?;
    let kept: Vec<_> = keys.lock().kept(0).filter(|(_, location)| location.position < to).collect();
    for (offset, location) in kept {
        let bytes = store.known_message_at(location.position).map_err(unreadable)?;
        if let Some((outer, _)) = bytes.as_ref().and_then(|bytes| Record::decode(bytes).ok()) {
            keep_one(broker, topic, &mut keys.lock(), offset, outer.body, to)?;
        }
    }
    // Not up to `to`: tiered storage moves the hold over log files that stay, and readers see their tombstones.
    let min_position = store.min_position();
    let min_offset = store.disk_min_offset(queue);
    keys.lock().forget_deleted(min_offset, min_position);
    if topic.config.attributes.contains_key(COMPACTION_RETENTION_MS) {
        // A start finds an expired value for as long as a kept file has it.
        keys.lock().forget_expired(min_offset);
    }
    let mut next = store.local_min_offset(queue);
    loop {
        // A damaged message is copied with its wrong checksum, so that readers still stop at it.
        let read = store.read(queue, next, LIMITS, Access::Blocking, store::EvenDamaged);
        let read = read.map_err(unreadable)?;
        // Not for the whole queue: others want the keys meanwhile.
        let mut keys = keys.lock();
        for (at, (offset, bytes)) in read.entries.iter().zip(read.records()) {
            if at.position >= to {
                return Ok(());
            }
            // What lies before the hold was kept already, if its file is still there.
            if at.position < compaction.hold.position() {
                continue;
            }
            keep_one(broker, topic, &mut keys, offset, bytes, to)?;
        }
        if read.next_offset <= next {
            return Ok(());
        }
        next = read.next_offset;
    }
}

fn keep_one(
    broker: &Broker,
    topic: &Topic,
    keys: &mut Keys,
    offset: i64,
    bytes: &[u8],
    to: u64,
) -> Result<(), Refusal> {
    let Ok((record, _)) = Record::decode(bytes) else { return Ok(()) };
    let key = key_of(&record);
    if !keys.is_wanted(key, offset, to) {
        return Ok(());
    }
    let now_ms = clock::now_ms();
    let retention_ms = attributes::number(&topic.config.attributes, COMPACTION_RETENTION_MS)
        .filter(|_| record.flag != kafka::PENDING_FLAG || !kafka::is_of_kafka(&topic.name));
    let retention_ms = retention_ms.filter(|_| !broker.store.is_expiry_suspended());
    if retention_ms.is_some_and(|it| now_ms - record.store_timestamp >= it) && keys.expire(key, to)
    {
        return Ok(());
    }
    // An earlier step may have made the copy before the disk was full, or the broker was restarted.
    if keys.kept(offset).next().is_some_and(|(kept, copy)| kept == offset && copy.position >= to) {
        return Ok(());
    }

    broker.store.check_own_room(bytes.len()).map_err(broker_state::error::refused)?;
    let message = NewMessage::plain(broker.store_host, now_ms, bytes);
    let mut batch = Batch::new();
    let queue = broker.queue(TOPIC, 0)?;
    broker.store.push(&mut batch, queue, &message).map_err(broker_state::error::not_pushed)?;
    broker.store.append_own(&mut batch, now_ms).map_err(broker_state::error::refused)?;
    if let Some(stored) = batch.entries().next() {
        let location = Location { position: stored.position, size: stored.size };
        keys.keep(offset, key, record.is_tombstone(), location);
    }
    Ok(())
}
