//! Delayed messages: timers of any length, and the delay levels.
//!
//! They lie in one queue of the log, where a stock broker looks for them, too. An index says which is due next; what was
//! delivered is an event in the same group as the messages, so that neither is in the log without the other.

pub(crate) mod deliver;
mod due;
pub(crate) mod recall;
pub mod requests;
pub mod save_index;
pub mod stock;

use std::io;
use std::time::Instant;

use parking_lot::Mutex;
use protocol::body::scaling::RELEASED_TIMERS_TOPIC;
use protocol::name;
use protocol::properties::{self, name as property};
use protocol::record::Record;
use remoting::clock;
use store::{Hold, QueueRef, Store};
use timer::{Clock, Entry, Files, Index, Progress};
use tokio::sync::Notify;
use tracing::warn;

use crate::config::Config;
use recall::{Recalled, SendNumbers};

/// So much of the queue a start may have to read; the index is written down when there is more.
const UNSAVED_MAX: i64 = 16 * 1024;

/// What a broker knows of the messages that wait.
#[derive(Debug)]
pub struct Timers {
    pub(crate) queue: QueueRef,
    pub(crate) send_numbers: SendNumbers,
    started: Instant,
    clock: Mutex<Clock>,
    pending: Mutex<Pending>,
    /// What waits in the log from here on is not deleted.
    hold: Hold,
    /// The same for messages that a retirement has released and not yet moved to another broker group.
    released_hold: Hold,
    arrived: Notify,
}

#[derive(Debug)]
struct Pending {
    index: Index<Files>,
    /// The first offset of the queue that is not in the index.
    followed: i64,
    /// What of it a start would know.
    saved: i64,
    /// The first offset that was not written again.
    rolled: i64,
    /// Runs were written that the manifest does not know.
    unsaved: bool,
    recalled: Recalled,
    /// The time of the last step: what was due then is delivered.
    now_ms: i64,
    /// The clock may have been ahead before this process began.
    clock_unsure: bool,
    /// Delay levels whose own queues may still hold messages of an earlier release.
    levels: Vec<i32>,
}

impl Timers {
    pub fn open(store: &Store, config: &Config, progress: &Progress) -> io::Result<Self> {
        let queue = store.queue(name::TIMER_TOPIC, 0).map_err(io::Error::other)?;
        let (min, max) = (store.min_offset(queue), store.max_offset(queue));
        let (files, mut manifest) = Files::open(&config.store_root.join("ferromq/timers"))?;
        let end = manifest.runs.iter().map(|run| run.end).max().unwrap_or(0);
        if manifest.followed > max || end > store.appended_position() {
            warn!("the timer index does not match the log; rebuilding it");
            manifest = timer::Manifest::default();
        }
        let index = Index::open(files, &manifest.runs, progress)?;
        let followed = manifest.followed.max(min);
        // The queues of the delay levels are emptied before the hold first moves.
        let mut first = store.appended_position();
        for (_, queue) in store.queues_of(name::SCHEDULE_TOPIC).into_iter().chain([(0, queue)]) {
            first =
                first.min(store.position_from(queue, store.min_offset(queue))?.unwrap_or(first));
        }
        let started = clock::instant();
        Ok(Self {
            queue,
            send_numbers: SendNumbers::new(),
            started,
            clock: Mutex::new(Clock::new(clock::now_ms(), started.elapsed())),
            pending: Mutex::new(Pending {
                index,
                followed,
                saved: followed,
                rolled: min,
                unsaved: false,
                recalled: Recalled::default(),
                now_ms: i64::MIN,
                clock_unsure: true,
                levels: (1..=config.delay_levels_ms.len() as i32).collect(),
            }),
            hold: store.hold(first),
            released_hold: store.hold(first_released(store)?.unwrap_or(u64::MAX)),
            arrived: Notify::new(),
        })
    }

    /// The time by which messages are due. Goes on steadily while the clock of the machine leaps.
    pub fn now_ms(&self) -> i64 {
        let steady = self.started.elapsed();
        self.clock.lock().now(clock::now_ms(), steady)
    }

    /// A message was stored that waits.
    pub fn arrived(&self) {
        self.arrived.notify_one();
    }

    /// Messages that wait, as far as they were looked at.
    pub fn count(&self, progress: &Mutex<Progress>) -> u64 {
        match self.count_before(&[i64::MAX], progress) {
            Ok(counts) => counts[0],
            Err(_) => self.pending.lock().index.len(),
        }
    }

    /// When the next message is due.
    pub fn next_ms(&self) -> Option<i64> {
        self.pending.lock().index.next_ms()
    }

    /// How many messages are due before each of these times, which rise, as far as they were looked at.
    pub fn count_before(
        &self,
        times_ms: &[i64],
        progress: &Mutex<Progress>,
    ) -> io::Result<Vec<u64>> {
        let pending = self.pending.lock();
        let progress = progress.lock().clone();
        pending.index.messages_before(times_ms, &progress)
    }

    /// The first message of the queue that was not looked at yet.
    pub fn followed(&self) -> i64 {
        self.pending.lock().followed
    }

    /// Writes down which messages wait, so that a start need not look for them. Waits for the disk.
    fn save(&self, store: &Store, progress: &Mutex<Progress>, all: bool) -> io::Result<()> {
        let (saving, dropped) = {
            let mut pending = self.pending.lock();
            if !(all || pending.unsaved) {
                return Ok(());
            }
            let progress = progress.lock().clone();
            let (runs, dropped) = pending.index.runs(&progress)?;
            pending.unsaved = false;
            pending.saved = pending.followed;
            let manifest = timer::Manifest { followed: pending.followed, runs };
            (pending.index.storage().saving(manifest), dropped)
        };
        // What the index speaks of must not be lost before it.
        let saved = store.flush().map_err(io::Error::other).and_then(|()| saving.run());
        let mut pending = self.pending.lock();
        if saved.is_ok() {
            return pending.index.storage_mut().remove(&dropped);
        }
        pending.unsaved = true;
        saved
    }

    /// The end of a broker: the next start goes on where this one stopped.
    pub fn close(&self, store: &Store, progress: &Mutex<Progress>) -> io::Result<()> {
        self.save(store, progress, true)
    }
}

/// The log position of the first released message that is not purged. It is 0 if the replicas have not confirmed it.
fn first_released(store: &Store) -> io::Result<Option<u64>> {
    let Some(queue) = store.find_queue(RELEASED_TIMERS_TOPIC, 0) else { return Ok(None) };
    let first = store.min_offset(queue).max(store.purged(queue));
    if first >= store.next_offset(queue) {
        return Ok(None);
    }
    Ok(Some(store.position_from(queue, first)?.unwrap_or(0)))
}

/// What a record of the queue stands for.
fn entry(record: &Record<'_>, position: u64, size: u32) -> Option<Entry> {
    let (mut due_ms, mut topic, mut is_recall) = (None, "", false);
    for (name, value) in properties::pairs(record.properties) {
        let text = || std::str::from_utf8(value).unwrap_or_default();
        match name {
            b"TIMER_OUT_MS" => due_ms = text().parse().ok(),
            b"REAL_TOPIC" => topic = text(),
            b"TIMER_DEL_UNIQKEY" => is_recall = true,
            _ => {}
        }
    }
    let make = if is_recall { Entry::recall } else { Entry::message };
    Some(make(due_ms?, position, size, timer::topic_hash(topic)))
}

/// Has a message wait in the queue of timers until this time; its own topic and queue wait in the properties.
pub fn wait_until(properties: &mut Vec<u8>, topic: &str, queue_id: i32, due_ms: i64, now_ms: i64) {
    let mut digits = itoa::Buffer::new();
    // Who sends on what he got may send this on, too.
    properties::remove(properties, property::TIMER_ROLL_TIMES);
    properties::set(properties, property::REAL_TOPIC, topic.as_bytes());
    properties::set(properties, property::REAL_QUEUE_ID, digits.format(queue_id).as_bytes());
    properties::set(properties, property::TIMER_OUT_MS, digits.format(due_ms).as_bytes());
    properties::set(properties, property::TIMER_ENQUEUE_MS, digits.format(now_ms).as_bytes());
}

#[cfg(test)]
mod tests {
    use store::{Access, Limits};

    use super::*;
    use crate::broker::Broker;
    use crate::broker::tests::{blank, delete_expired, make_static, put, put_body};
    use crate::state::events::Event;
    use crate::state::topics::plain;

    const FAR_MS: i64 = 1 << 50;

    fn wait(broker: &Broker, key: &str, due_ms: i64) {
        let properties = format!(
            "TIMER_OUT_MS\u{1}{due_ms}\u{2}REAL_TOPIC\u{1}t\u{2}REAL_QID\u{1}0\u{2}UNIQ_KEY\u{1}{key}\u{2}"
        );
        put(broker, name::TIMER_TOPIC, &properties);
    }

    /// The unique keys of what arrived, in order.
    fn arrived(broker: &Broker) -> String {
        let Some(queue) = broker.store.find_queue("t", 0) else { return String::new() };
        let limits = Limits { messages: 99, bytes: 1 << 20, scan: 99 };
        let from = broker.store.min_offset(queue);
        let read = broker.store.read(queue, from, limits, Access::Blocking, store::All).unwrap();
        let records = read.records();
        records
            .map(|(_, bytes)| {
                let (record, _) = Record::decode(bytes).unwrap();
                properties::get_str(record.properties, property::UNIQ_KEY).unwrap().to_owned()
            })
            .collect()
    }

    #[test]
    fn what_is_due_arrives_in_its_order_and_what_is_not_waits() {
        let dir = tempfile::tempdir().unwrap();
        let broker = blank(dir.path());
        broker.record(&[Event::Topic(plain("t", 1, 6))]).unwrap();
        for (key, due_ms) in [("d", 4), ("z", FAR_MS), ("a", 1), ("b", 2), ("c", 2)] {
            wait(&broker, key, due_ms);
        }
        deliver::step(&broker).unwrap();
        assert_eq!(arrived(&broker), "abcd");
        assert_eq!(
            (broker.timers.count(&broker.state.timers), broker.timers.next_ms()),
            (1, Some(FAR_MS))
        );
        // Not again, also not after a crash, whether or not the index was written down.
        for save in [false, true] {
            if save {
                broker.timers.close(&broker.store, &broker.state.timers).unwrap();
            }
            let progress = broker.state.timers.lock().clone();
            let timers = Timers::open(&broker.store, &broker.config.load(), &progress).unwrap();
            let mut pending = timers.pending.lock();
            pending.follow(&broker).unwrap();
            assert_eq!(pending.index.take(i64::MAX, &progress).unwrap().unwrap().due_ms, FAR_MS);
            assert_eq!(pending.index.take(i64::MAX, &progress).unwrap(), None);
        }
    }

    #[test]
    fn retention_keeps_released_messages_until_they_have_moved() {
        let dir = tempfile::tempdir().unwrap();
        let broker = blank(dir.path());
        wait(&broker, "a", FAR_MS);
        deliver::release(&broker).unwrap();
        (0..4).for_each(|_| put_body(&broker, "filler", "", &vec![0; 600_000]));
        delete_expired(&broker);
        assert_eq!(broker.store.min_position(), 0);
        let topic = RELEASED_TIMERS_TOPIC.to_owned();
        broker.record(&[Event::Purged { topic, queue_id: 0, offset: 1 }]).unwrap();
        delete_expired(&broker);
        assert!(broker.store.min_position() > 0);
    }

    #[test]
    fn a_message_for_a_queue_that_is_elsewhere_holds_up_nobody() {
        for (held, expected) in [(vec![0, 2], "b"), (vec![], "")] {
            let dir = tempfile::tempdir().unwrap();
            let broker = blank(dir.path());
            make_static(&broker, plain("t", 2, 6), &held);
            let elsewhere = "TIMER_OUT_MS\u{1}1\u{2}REAL_TOPIC\u{1}t\u{2}REAL_QID\u{1}1\u{2}UNIQ_KEY\u{1}a\u{2}";
            put(&broker, name::TIMER_TOPIC, elsewhere);
            wait(&broker, "b", 2);
            deliver::step(&broker).unwrap();
            assert_eq!(arrived(&broker), expected);
            assert_eq!(broker.timers.count(&broker.state.timers), 0);
            let outbox = broker.queue("rmq_sys_ferromq_moved", 0).unwrap();
            assert_eq!(broker.store.max_offset(outbox), 2 - expected.len() as i64);
        }
    }

    #[test]
    fn a_message_that_waits_outlives_its_log_file() {
        let dir = tempfile::tempdir().unwrap();
        let broker = blank(dir.path());
        broker.record(&[Event::Topic(plain("t", 1, 6))]).unwrap();
        wait(&broker, "far", FAR_MS);
        let filler = format!("FILLER\u{1}{}\u{2}", "x".repeat(30_000));
        let round = || {
            (0..80).for_each(|_| put(&broker, "filler", &filler));
            delete_expired(&broker);
        };
        for _ in 0..8 {
            round();
        }
        assert!(broker.store.min_position() > 0, "nothing was deleted");
        let queue = broker.timers.queue;
        assert!(broker.store.min_offset(queue) > 0, "it was not written again");
        assert_eq!(broker.timers.count(&broker.state.timers), 1);
        let mut pending = broker.timers.pending.lock();
        let progress = broker.state.timers.lock().clone();
        let entry = pending.index.take(i64::MAX, &progress).unwrap().unwrap();
        let bytes = broker.store.message_at(entry.position(), Access::Blocking).unwrap().unwrap();
        let (record, _) = Record::decode(&bytes).unwrap();
        assert_eq!((record.body, entry.due_ms), (&b"body"[..], FAR_MS));
        assert_eq!(pending.index.take(i64::MAX, &progress).unwrap(), None, "it waits once");
    }
}
