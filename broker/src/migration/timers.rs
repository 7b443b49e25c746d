//! Imports pending delayed messages from a stock broker, and exports them for one.
//!
//! FerroMQ and a stock broker use the same timer queue. A stock broker records its progress in
//! `config/timercheck`. It builds its timer wheel from the queue, so an export need not write the
//! wheel.

use std::collections::HashMap;
use std::io;
use std::path::Path;

use broker_core::broker::Broker;
use broker_core::delay::deliver::{GROUP_MESSAGES, Outcome, write_again};
use broker_core::delay::entry;
use broker_core::delay::recall::SEND_NUMBER;
use broker_state::error::unreadable;
use broker_state::events::Event;
use broker_state::journal;
use protocol::properties::{self, name as property};
use protocol::record::Record;
use protocol::reply::Refusal;
use remoting::clock;
use store::{Access, Batch, Limits};
use timer::{Change, Entry, Progress};
use tracing::info;

const LIMITS: Limits = Limits { messages: 512, bytes: 1 << 20, scan: 1024 };
/// The precision of a stock broker's timers.
const PRECISION_MS: i64 = 1000;

/// The timer checkpoint of a stock broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Check {
    /// All messages that are due before this time have been delivered.
    delivered_ms: i64,
    /// The first offset of the timer queue that is not in the timer wheel.
    offset: i64,
}

impl Check {
    const FILE: &str = "config/timercheck";

    fn read(root: &Path) -> io::Result<Option<Self>> {
        let bytes = match std::fs::read(root.join(Self::FILE)) {
            Ok(bytes) => bytes,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(error),
        };
        let words = bytes.as_chunks::<8>().0;
        let word = |at: usize| words.get(at).map(|word| i64::from_be_bytes(*word));
        Ok(word(0).zip(word(2)).map(|(delivered_ms, offset)| Self { delivered_ms, offset }))
    }

    /// Writes the fields in this order: `delivered_ms`, the end of the timer log, the queue offset,
    /// the master's queue offset, and a data version of three numbers.
    fn write(&self, root: &Path) -> io::Result<()> {
        let words = [self.delivered_ms, 0, self.offset, self.offset, 0, 0, 0];
        let bytes: Vec<u8> = words.into_iter().flat_map(i64::to_be_bytes).collect();
        machine::atomic_file::write_atomically(&root.join(Self::FILE), &bytes)
    }
}

/// The first offset of the timer queue that a stock broker has not read, or `None` if the store has
/// no timer checkpoint.
pub(crate) fn unread_by_stock(root: &Path) -> io::Result<Option<i64>> {
    Ok(Check::read(root)?.map(|check| check.offset))
}

/// Marks as delivered the messages that a stock broker has delivered since FerroMQ last ran on this
/// store. Reads the disk.
pub fn take_over(broker: &Broker) -> Result<(), Refusal> {
    let store = &broker.store;
    let queue = broker.timers.queue;
    let root = &broker.config.load().store_root;
    let Some(check) = Check::read(root).map_err(unreadable)? else {
        return drop_torn_copies(broker);
    };
    let end = store.position_from(queue, check.offset.max(store.min_offset(queue)));
    let end = end.map_err(unreadable)?.unwrap_or_else(|| store.appended_position());
    let due_ms = check.delivered_ms.saturating_sub(1);
    let last = Entry::message(due_ms, i64::MAX.unsigned_abs(), 0, 0);
    let change = Change::Delivered { due_ms, position: last.position(), end };
    let mut progress = broker.state.timers.lock().clone();
    if progress.covers(&change) {
        return drop_torn_copies(broker);
    }
    progress.apply(change);
    drop_first_copies(broker, &progress)?;
    broker.record(&[Event::Timers(change)])?;
    info!(
        delivered_ms = check.delivered_ms,
        "imported the delayed messages of an Apache RocketMQ broker"
    );
    Ok(())
}

/// Discards the copies of an incomplete rewrite. Copies are appended in one group with the event
/// that marks their originals as rewritten. Earlier releases did not make this group atomic, so a
/// power failure could leave copies without the event at the end of the log, while the originals
/// are still pending.
fn drop_torn_copies(broker: &Broker) -> Result<(), Refusal> {
    let store = &broker.store;
    let queue = broker.timers.queue;
    let Some(journal) = store.find_queue(journal::TOPIC, 0) else { return Ok(()) };
    let last = store.position_from(journal, store.max_offset(journal) - 1).map_err(unreadable)?;
    let from = (store.max_offset(queue) - GROUP_MESSAGES as i64).max(store.min_offset(queue));
    let (_, units) = store.units(queue, from, GROUP_MESSAGES).map_err(unreadable)?;
    for unit in units.iter().filter(|unit| last.is_some_and(|last| last < unit.position)) {
        let bytes = store.message_at(unit.position, Access::Blocking).map_err(unreadable)?;
        let record = bytes.as_ref().and_then(|bytes| Record::decode(bytes).ok());
        if record.is_some_and(|(record, _)| {
            properties::contains(record.properties, property::TIMER_ROLL_TIMES)
        }) {
            let torn = Change::Rolled { from: unit.position, to: store.appended_position() };
            broker.record(&[Event::Timers(torn)])?;
            break;
        }
    }
    Ok(())
}

/// Removes duplicates. A stock broker rewrites a message that waits for more than two days, and
/// leaves the earlier copy in the queue. If such copies exist, all pending messages except those
/// copies are rewritten.
fn drop_first_copies(broker: &Broker, progress: &Progress) -> Result<(), Refusal> {
    let mut newest = HashMap::new();
    // Several sends, and their recalls, may share an id.
    let key = |record: &Record<'_>| {
        [property::UNIQ_KEY, property::TIMER_OUT_MS, property::TIMER_DEL_UNIQKEY, SEND_NUMBER]
            .map(|name| properties::get(record.properties, name).map(<[u8]>::to_vec))
    };
    each(broker, |record, waits| {
        if !progress.is_done(&waits)
            && properties::contains(record.properties, property::TIMER_ROLL_TIMES)
        {
            newest.insert(key(record), waits.position());
        }
        Ok(())
    })?;
    let is_first_copy = |record: &Record<'_>, waits: &Entry| {
        newest.get(&key(record)).is_some_and(|newest| waits.position() < *newest)
    };
    let mut first_copies = 0;
    each(broker, |record, waits| {
        first_copies += usize::from(!progress.is_done(&waits) && is_first_copy(record, &waits));
        Ok(())
    })?;
    if first_copies == 0 {
        return Ok(());
    }
    let end = broker.store.appended_position();
    let mut batch = Batch::new();
    let rolled = |to| [Event::Timers(Change::Rolled { from: 0, to })];
    each(broker, |record, waits| {
        if waits.position() >= end || progress.is_done(&waits) || is_first_copy(record, &waits) {
            return Ok(());
        }
        if batch.len() >= LIMITS.messages {
            broker.append_own_with(&mut batch, &rolled(waits.position()))?;
            batch.clear();
        }
        write_again(broker, &mut batch, record)
    })?;
    broker.append_own_with(&mut batch, &rolled(end))?;
    Ok(())
}

/// Copies all pending messages to the end of the log, and writes a checkpoint that makes a stock
/// broker start there. The caller must be the only user of the broker.
pub fn hand_back(broker: &Broker) -> Result<(), Refusal> {
    let root = broker.config.load().store_root.clone();
    let mut pending = broker.timers.pending.lock();
    pending.follow(broker)?;
    let now_ms = clock::now_ms();
    let delivered_ms = pending.index.next_ms().unwrap_or(now_ms).min(now_ms);
    let offset = broker.store.max_offset(broker.timers.queue);
    while pending.deliver(broker, i64::MAX, Outcome::WriteAgain)? {}
    let delivered_ms = delivered_ms / PRECISION_MS * PRECISION_MS;
    Check { delivered_ms, offset }.write(&root).map_err(unreadable)?;
    // The timer wheel and timer log of an earlier stock broker are out of date.
    for (name, remove) in [
        ("timerwheel", std::fs::remove_file as fn(std::path::PathBuf) -> io::Result<()>),
        ("timerlog", std::fs::remove_dir_all),
    ] {
        match remove(root.join(name)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(unreadable(error)),
            _ => {}
        }
    }
    Ok(())
}

/// Calls `see` for each record of the timer queue that has a due time.
fn each(
    broker: &Broker,
    mut see: impl FnMut(&Record<'_>, Entry) -> Result<(), Refusal>,
) -> Result<(), Refusal> {
    let store = &broker.store;
    let queue = broker.timers.queue;
    let mut next = store.min_offset(queue);
    let end = store.max_offset(queue);
    while next < end {
        let read = store.read(queue, next, LIMITS, Access::Blocking, store::All);
        let read = read.map_err(unreadable)?;
        for (at, (_, bytes)) in read.entries.iter().zip(read.records()) {
            if let Ok((record, _)) = Record::decode(bytes)
                && let Some(waits) = entry(&record, at.position, at.size)
            {
                see(&record, waits)?;
            }
        }
        if read.next_offset <= next {
            return Ok(());
        }
        next = read.next_offset;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use protocol::name::TIMER_TOPIC;

    use super::*;
    use crate::testing::{blank, put};

    fn wait(broker: &Broker, key: &str, due_ms: i64, more: &str) {
        let text = format!(
            "TIMER_OUT_MS\u{1}{due_ms}\u{2}REAL_TOPIC\u{1}t\u{2}UNIQ_KEY\u{1}{key}\u{2}{more}"
        );
        put(broker, TIMER_TOPIC, &text);
    }

    fn keys(broker: &Broker, from: i64) -> Vec<String> {
        let mut keys = Vec::new();
        let progress = broker.state.timers.lock().clone();
        each(broker, |record, waits| {
            if !progress.is_done(&waits) && record.queue_offset >= from {
                keys.push(properties::get_str(record.properties, "UNIQ_KEY").unwrap().to_owned());
            }
            Ok(())
        })
        .unwrap();
        keys
    }

    #[test]
    fn what_a_stock_broker_has_not_delivered_waits_once() {
        let dir = tempfile::tempdir().unwrap();
        let broker = blank(dir.path());
        wait(&broker, "delivered", 900, "");
        wait(&broker, "soon", 1000, "");
        wait(&broker, "copied", 9000, "");
        wait(&broker, "copied", 9000, "TIMER_ROLL_TIMES\u{1}1\u{2}");
        wait(&broker, "not in the wheel", 900, "");
        Check { delivered_ms: 1000, offset: 4 }.write(dir.path()).unwrap();
        take_over(&broker).unwrap();
        assert_eq!(keys(&broker, 0), ["soon", "copied", "not in the wheel"]);
        let end = broker.store.appended_position();
        take_over(&broker).unwrap();
        assert_eq!(broker.store.appended_position(), end, "it is taken over once");
    }

    #[test]
    fn a_send_is_kept_when_stock_has_rewritten_another_with_its_id() {
        let dir = tempfile::tempdir().unwrap();
        let broker = blank(dir.path());
        wait(&broker, "id", 5000, "");
        wait(&broker, "id", 9000, "");
        wait(&broker, "id", 9000, "TIMER_ROLL_TIMES\u{1}1\u{2}");
        Check { delivered_ms: 1000, offset: 3 }.write(dir.path()).unwrap();
        take_over(&broker).unwrap();
        assert_eq!(keys(&broker, 0), ["id", "id"]);
    }

    #[test]
    fn copies_of_a_group_that_a_kill_tore_do_not_count() {
        let dir = tempfile::tempdir().unwrap();
        let broker = blank(dir.path());
        wait(&broker, "a", 9000, "");
        broker.record(&[Event::Timers(Change::Rolled { from: 0, to: 0 })]).unwrap();
        wait(&broker, "b", 9000, "");
        wait(&broker, "a", 9000, "TIMER_ROLL_TIMES\u{1}1\u{2}");
        take_over(&broker).unwrap();
        assert_eq!(keys(&broker, 0), ["a", "b"]);
    }

    #[test]
    fn a_stock_broker_finds_what_waits_from_the_offset_it_begins_at() {
        let dir = tempfile::tempdir().unwrap();
        let broker = blank(dir.path());
        for (key, due_ms) in [("b", 1 << 50), ("a", 5_500)] {
            wait(&broker, key, due_ms, "");
        }
        hand_back(&broker).unwrap();
        let check = Check::read(dir.path()).unwrap().unwrap();
        assert_eq!(check, Check { delivered_ms: 5_000, offset: 2 });
        assert_eq!(keys(&broker, check.offset), ["a", "b"]);
        // If no stock broker ran after the export, the import creates no duplicates.
        take_over(&broker).unwrap();
        assert_eq!(keys(&broker, 0), ["a", "b"]);
    }
}
