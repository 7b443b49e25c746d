//! Saves chunks and checkpoints in the topic of receipts, and loads windows from it. All of it blocks, except
//! [`chunk`].

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use broker_state::error::{not_pushed, unreadable};
use broker_state::topics::Topic;
use bytes::Bytes;
use parking_lot::Mutex;
use protocol::properties::{self, name as property};
use protocol::record::Record;
use protocol::reply::{Refusal, ReplyCode};
use protocol::varint;
use remoting::clock;
use store::{Access, Batch, Boundary, NewMessage, ReadError};
use tracing::{info, warn};

use super::receipt;
use super::replay;
use super::window::{CHUNK_BYTES, Place, Window};
use super::windows::{Open, Work};
use crate::broker::Broker;

pub const TOPIC: &str = "rmq_sys_ferromq_receipts";
/// Each record of this queue is a chunk, and names its topic in `REAL_TOPIC`.
pub const CHUNKS: i32 = 0;
/// The body of the last record is a log position, or empty while no topic has a window.
const CHECKPOINTS: i32 = 1;

/// A checkpoint advances without new receipts once the log has grown by this much.
const REPLAY_BYTES_MAX: u64 = 64 << 20;
/// A step looks this often, at this interval, whether the connections have ended their earlier claims.
const EPOCH_LOOKS: (usize, Duration) = (1500, Duration::from_millis(1));

/// The time for which the store must keep the receipts.
pub fn reserved_ms(broker: &Broker) -> Option<i64> {
    let longest_ms =
        wanted(broker).iter().filter_map(|topic| Some(topic.dedup.as_ref()?.window_ms)).max();
    longest_ms.filter(|ms| *ms > broker.store.default_retention_ms() / 2).map(|ms| 2 * ms)
}

/// The topics that have a window.
fn wanted(broker: &Broker) -> Vec<Arc<Topic>> {
    broker.state.topics.special().into_iter().filter(|topic| topic.dedup.is_some()).collect()
}

/// The receipts of a chunk. It is empty if the log no longer has them.
pub(super) fn chunk(broker: &Broker, place: &Place, access: Access) -> Result<Bytes, ReadError> {
    let offset = match place {
        Place::Memory(bytes) => return Ok(bytes.clone()),
        Place::Log(offset) => *offset,
    };
    let Some(queue) = broker.store.find_queue(TOPIC, CHUNKS) else { return Ok(Bytes::new()) };
    let bytes = broker.store.appended_message(queue, offset, access)?.unwrap_or_default();
    Ok(Record::decode(&bytes).map_or(Bytes::new(), |(record, _)| bytes.slice_ref(record.body)))
}

/// Loads the window of a topic. Returns `None` if the topic has lost its window meanwhile.
pub(super) fn open(broker: &Broker, topic: &Topic) -> Result<Option<Arc<Open>>, Refusal> {
    if broker.windows.find(topic).is_none() {
        load_missing(broker, &mut broker.windows.work.lock(), &wanted(broker))?;
    }
    Ok(broker.windows.find(topic))
}

/// Loads the new windows, saves the receipts of all sends so far, and expires the old ones.
pub fn step(broker: &Broker) -> Result<(), Refusal> {
    let windows = &broker.windows;
    let work = &mut *windows.work.lock();
    windows.is_idle.store(false, Ordering::Relaxed);
    windows.generation.store(broker.state.topics.generation(), Ordering::Relaxed);
    let topics = wanted(broker);
    load_missing(broker, work, &topics)?;

    let end = broker.store.appended_position();
    wait_for_claims(broker, work)?;
    let has_saved = save_all(broker)?;

    let window_of = HashMap::<_, _>::from_iter(topics.iter().map(|topic| (&topic.name, topic)));
    let mut open = windows.open.write();
    open.retain(|name, _| window_of.contains_key(name));
    let open = parking_lot::RwLockWriteGuard::downgrade(open);
    let now_ms = clock::now_ms();
    let mut ids = 0;
    let mut first_offset = i64::MAX;
    for (name, open) in open.iter() {
        let mut window = open.window.lock();
        window.expire(now_ms - window_of[name].dedup.as_ref().map_or(0, |rule| rule.window_ms));
        ids += window.ids();
        first_offset = first_offset.min(window.first_offset().unwrap_or(i64::MAX));
    }
    drop(open);
    windows.ids.store(ids, Ordering::Relaxed);

    let file = |position| position / broker.store.file_bytes();
    let is_old = |at: u64| end.saturating_sub(at) > REPLAY_BYTES_MAX || file(at) != file(end);
    if topics.is_empty() {
        write_checkpoint(broker, work, None)?;
        windows.is_idle.store(true, Ordering::Relaxed);
    } else if has_saved || work.checkpoint.is_none_or(is_old) {
        write_checkpoint(broker, work, Some(end))?;
    }
    hold_from(broker, work, first_offset)
}

/// Waits until the claims from before this call are noted or released. Later messages follow the present end of the
/// log.
fn wait_for_claims(broker: &Broker, work: &mut Work) -> Result<(), Refusal> {
    work.epochs.push(std::mem::take(&mut *broker.windows.epoch.lock()));
    for _ in 0..EPOCH_LOOKS.0 {
        work.epochs.retain_mut(|epoch| Arc::get_mut(epoch).is_none());
        if work.epochs.is_empty() {
            return Ok(());
        }
        std::thread::sleep(EPOCH_LOOKS.1);
    }
    Err(Refusal::new(ReplyCode::SystemBusy, "sends are still waiting for the disk; try again"))
}

/// Returns whether there was a chunk to save.
fn save_all(broker: &Broker) -> Result<bool, Refusal> {
    let mut has_saved = false;
    let all = Vec::from_iter(broker.windows.open.read().clone());
    for (name, open) in all {
        // The receipts of a deleted topic must not follow its deletion in the log.
        let is_same = |topic: Arc<Topic>| Arc::ptr_eq(&topic.life, &open.life);
        if broker.state.topics.made(&name).is_some_and(is_same) {
            let unsaved = open.window.lock().unsaved();
            for (number, chunk) in unsaved {
                let offset = append_chunk(broker, &name, &chunk)?;
                open.window.lock().mark_saved(number, offset);
                has_saved = true;
            }
        }
    }
    Ok(has_saved)
}

fn hold_from(broker: &Broker, work: &mut Work, offset: i64) -> Result<(), Refusal> {
    let store = &broker.store;
    let queue = store.find_queue(TOPIC, CHUNKS).filter(|_| store.is_tiered() && offset < i64::MAX);
    let position = queue.map(|queue| store.position_from(queue, offset)).transpose();
    work.hold = position.map_err(unreadable)?.flatten().map(|position| store.hold(position));
    Ok(())
}

fn load_missing(broker: &Broker, work: &mut Work, topics: &[Arc<Topic>]) -> Result<(), Refusal> {
    if !work.is_caught_up {
        work.checkpoint = read_checkpoint(broker);
        if let Some(position) = work.checkpoint.filter(|_| !topics.is_empty()) {
            for (topic, receipts) in replay::receipts_from(broker, position).map_err(unreadable)? {
                append_all(broker, &topic, &receipts)?;
            }
        }
        work.is_caught_up = true;
    }

    let missing = topics.iter().filter(|topic| broker.windows.find(topic).is_none());
    let mut loaded =
        HashMap::<_, _>::from_iter(missing.map(|it| (&*it.name, (it, Window::default()))));
    let longest_ms =
        loaded.values().filter_map(|(topic, _)| Some(topic.dedup.as_ref()?.window_ms)).max();
    let Some(longest_ms) = longest_ms else { return Ok(()) };
    if work.checkpoint.is_none() {
        write_checkpoint(broker, work, Some(broker.store.appended_position()))?;
    }

    let started = clock::instant();
    let now_ms = clock::now_ms();
    let queue = broker.queue(TOPIC, CHUNKS)?;
    let first = broker.store.offset_by_time(queue, now_ms - longest_ms, Boundary::Lower);
    for offset in first.map_err(unreadable)?..broker.store.next_offset(queue) {
        let bytes = match broker.store.appended_message(queue, offset, Access::Blocking) {
            Ok(bytes) => bytes.unwrap_or_default(),
            // One damaged record must not stop all sends.
            Err(error) => {
                warn!(offset, %error, "cannot read receipts; their sends can be stored again");
                continue;
            }
        };
        if let Ok((record, _)) = Record::decode(&bytes)
            && let Some((topic, window)) =
                topic_of(broker, &record).and_then(|name| loaded.get_mut(name))
            && topic
                .dedup
                .as_ref()
                .is_some_and(|rule| now_ms - record.store_timestamp <= rule.window_ms)
        {
            window.restore(offset, record.body);
        }
    }

    for (topic, window) in loaded.into_values() {
        if let ids @ 1.. = window.ids() {
            info!(topic = %topic.name, ids, took = ?started.elapsed(), "deduplication window loaded");
            broker.windows.add_ids(ids);
        }
        let open = Open { life: topic.life.clone(), window: Mutex::new(window) };
        broker.windows.open.write().insert(topic.name.clone(), Arc::new(open));
    }
    Ok(())
}

/// The topic of a chunk, unless it was deleted since.
pub fn topic_of<'r>(broker: &Broker, record: &Record<'r>) -> Option<&'r str> {
    properties::get_str(record.properties, property::REAL_TOPIC)
        .filter(|_| !broker.deletions.cancels(record))
}

/// Stores the receipts of a topic from another broker group. Its window is then loaded again.
pub fn import(broker: &Broker, topic: &str, receipts: &[u8]) -> Result<(), Refusal> {
    let work = &mut *broker.windows.work.lock();
    let open = broker.windows.open.read().get(topic).cloned();
    if open.is_some() {
        wait_for_claims(broker, work)?;
        save_all(broker)?;
        broker.windows.open.write().remove(topic);
    }
    append_all(broker, topic, receipts)
}

/// Divides receipts into chunks, and appends these.
fn append_all(broker: &Broker, topic: &str, mut receipts: &[u8]) -> Result<(), Refusal> {
    while let Some(chunk) = receipt::split_off(&mut receipts, CHUNK_BYTES) {
        append_chunk(broker, topic, chunk)?;
    }
    Ok(())
}

fn append_chunk(broker: &Broker, topic: &str, chunk: &[u8]) -> Result<i64, Refusal> {
    append(broker, CHUNKS, &properties::encode([(property::REAL_TOPIC, topic)]), chunk)
}

/// Returns the offset of the record. It also succeeds while the disk is full.
fn append(broker: &Broker, queue_id: i32, properties: &[u8], body: &[u8]) -> Result<i64, Refusal> {
    let plain = NewMessage::plain(broker.store_host, clock::now_ms(), body);
    let message = NewMessage { properties: &[properties], ..plain };
    let mut batch = Batch::new();
    broker.store.push(&mut batch, broker.queue(TOPIC, queue_id)?, &message).map_err(not_pushed)?;
    broker.append_own(&mut batch)?;
    Ok(batch.entries().next().map_or(0, |stored| stored.queue_offset))
}

fn write_checkpoint(
    broker: &Broker,
    work: &mut Work,
    position: Option<u64>,
) -> Result<(), Refusal> {
    if position != work.checkpoint {
        let mut body = Vec::new();
        position.into_iter().for_each(|position| varint::put(&mut body, position));
        append(broker, CHECKPOINTS, b"", &body)?;
        work.checkpoint = position;
    }
    Ok(())
}

fn read_checkpoint(broker: &Broker) -> Option<u64> {
    let store = &broker.store;
    let queue = store.find_queue(TOPIC, CHECKPOINTS)?;
    // An earlier checkpoint only makes the replay longer.
    let mut newest_first = (store.disk_min_offset(queue)..store.next_offset(queue)).rev();
    let bytes =
        newest_first.find_map(|at| store.appended_message(queue, at, Access::Blocking).ok()?)?;
    varint::get(&mut Record::decode(&bytes).ok()?.0.body)
}
