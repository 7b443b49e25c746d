//! The keys of compacted topics: only the last message of each key is valid, and it is kept forever.
//!
//! Messages are stored as always. Which of them is the last of its key is found by reading the queue; when the log file
//! of one is deleted, it is written again, as it was, into a queue of the broker's own.

pub mod keys;
mod snapshots;

use std::collections::HashMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use bytes::Bytes;
use keys::{Expected, Keys, Location};
use parking_lot::Mutex;
use protocol::kafka::producer_state::FirstPiece;
use protocol::kafka::{PRODUCERS_PREFIX, STAGED_PREFIX, staging};
use protocol::properties::{self, name as property};
use protocol::record::{Record, sys_flag, tags_code};
use protocol::reply::{Refusal, ReplyCode};
use remoting::clock;
use smallvec::SmallVec;
pub use snapshots::SnapshotLost;
use store::{
    Access, AppendError, Appended, Batch, Entry, Filter, Hold, Limits, QueueRef, Read, ReadError,
    Status, Store, Stored,
};

use crate::error::unreadable;

/// Where messages are kept whose log file was deleted.
pub const TOPIC: &str = store::PRESERVED_TOPIC;
/// A thread that serves connections reads at most this many messages to load the keys for a group append.
const INLINE_MESSAGES_MAX: i64 = 4096;
/// The same for the read of a key. Its messages can be large, and each is checked.
const INLINE_READ_MESSAGES_MAX: i64 = 8;
/// Messages and bytes that are read, or kept, together.
pub const LIMITS: Limits = Limits { messages: 256, bytes: 1 << 20, scan: 1024 };

/// The keys of all compacted topics.
#[derive(Debug)]
pub struct Compaction {
    pub(crate) queues: Mutex<HashMap<QueueRef, Arc<Mutex<Keys>>>>,
    /// What lies behind this is looked through before it is deleted.
    pub hold: Hold,
    /// Set when the proxies have replaced the last definition that had a secret in plain text.
    pub has_sealed_definitions: AtomicBool,
}

/// The messages that a read returns: the last one of each key, all that were stored at or after a time, and all that a
/// reader has yet to see.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct View {
    pub all_since_ms: i64,
    pub unread: Option<Unread>,
    /// With the end of a snapshot, the read returns only the messages of that snapshot.
    pub snapshot_end: Option<i64>,
}

/// The messages from an offset on that were stored at or after a time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Unread {
    pub from: i64,
    pub since_ms: i64,
}

impl View {
    pub const NEWEST: Self = Self { all_since_ms: i64::MAX, unread: None, snapshot_end: None };

    fn has_replaced(self, record: &Record<'_>) -> bool {
        let is_unread = |Unread { from, since_ms }: Unread| {
            record.queue_offset >= from && record.store_timestamp >= since_ms
        };
        record.store_timestamp >= self.all_since_ms || self.unread.is_some_and(is_unread)
    }

    /// Like [`log_start`]. The unread messages may also be in an object store.
    fn start(self, store: &Store, queue: QueueRef) -> i64 {
        let unread = self.unread.map(|unread| unread.from.max(store.first_offset(queue)));
        log_start(store, queue).min(unread.unwrap_or(i64::MAX))
    }
}

/// The offset before which only the messages that were written again are read.
fn log_start(store: &Store, queue: QueueRef) -> i64 {
    store.disk_min_offset(queue).max(store.purged(queue))
}

/// A message that is stored only if its key is as its producer thinks.
#[derive(Debug)]
pub struct Condition {
    pub queue: QueueRef,
    pub key: Vec<u8>,
    pub expected: Expected,
}

impl Compaction {
    /// Finds what was kept. Reads the disk.
    pub fn open(store: &Store) -> io::Result<Self> {
        let this = Self {
            queues: Mutex::default(),
            hold: store.hold(store.min_position()),
            has_sealed_definitions: AtomicBool::new(false),
        };
        each_kept(store, &mut |kept, location| {
            if store::is_for_kept_file(kept) { Ok(()) } else { this.found(store, kept, location) }
        })?;
        Ok(this)
    }

    /// A message that was kept, unless it is of an earlier life of its topic.
    fn found(&self, store: &Store, kept: &Record<'_>, location: Location) -> io::Result<()> {
        let Ok((record, _)) = Record::decode(kept.body) else { return Ok(()) };
        let Some(queue) = store.find_queue(record.topic, record.queue_id) else {
            store.count_cancelled(location.position, location.size);
            return Ok(());
        };
        let offset = record.queue_offset;
        if offset >= store.local_min_offset(queue) {
            let (first, units) = store.units(queue, offset, 1)?;
            let position = units.first().map(|unit| unit.of_message(first).position.cast_signed());
            if first != offset || position != Some(record.physical_offset) {
                store.count_cancelled(location.position, location.size);
                return Ok(());
            }
        }
        let keys = self.keys(queue);
        let mut keys = keys.lock();
        keys.keep(offset, key_of(&record), record.is_tombstone(), location);
        see_pieces(&mut keys, offset, &record);
        Ok(())
    }

    #[inline]
    pub fn keys(&self, queue: QueueRef) -> Arc<Mutex<Keys>> {
        self.queues.lock().entry(queue).or_default().clone()
    }

    /// The size of the copies of a topic's last values.
    pub fn preserved_bytes(&self, store: &Store, topic: &str) -> u64 {
        let of_queue = |(_, queue)| {
            self.keys(queue).lock().kept(0).map(|(_, copy)| u64::from(copy.size)).sum::<u64>()
        };
        store.queues_of(topic).into_iter().map(of_queue).sum()
    }

    /// A topic was deleted, and its keys with it. The copies of its values no longer need their space.
    pub fn forget(&self, store: &Store, topic: &str) {
        for (_, queue) in store.queues_of(topic) {
            let Some(keys) = self.queues.lock().remove(&queue) else { continue };
            for (_, copy) in keys.lock().kept(0) {
                store.count_cancelled(copy.position, copy.size);
            }
        }
    }

    /// The first offset a consumer can read.
    pub fn min_offset(&self, store: &Store, queue: QueueRef) -> i64 {
        let min = log_start(store, queue);
        let first = self.keys(queue).lock().kept(store.purged(queue)).next();
        first.map_or(min, |(offset, _)| offset.min(min))
    }

    /// Begins a snapshot at the current end of a queue, and returns that end.
    pub fn begin_snapshot(&self, store: &Store, queue: QueueRef) -> i64 {
        let keys = self.keys(queue);
        let mut keys = keys.lock();
        let end = store.max_offset(queue);
        // Only the keys of a deleted topic can be ahead of the queue. The read then reports the error.
        keys.open_snapshot(end, clock::now_ms()).unwrap_or_default();
        end
    }

    /// Frees the memory of unused snapshots. It waits for no reader.
    pub fn drop_idle_snapshots(&self, now_ms: i64) {
        let queues = Vec::from_iter(self.queues.lock().values().cloned());
        for mut keys in queues.iter().filter_map(|keys| keys.try_lock()) {
            keys.drop_idle_snapshots(now_ms);
        }
    }

    /// As [`Store::read`], including the kept messages. The error of a snapshot can hold a [`SnapshotLost`].
    pub fn read(
        &self,
        store: &Store,
        (queue, view): (QueueRef, View),
        offset: i64,
        limits: Limits,
        access: Access,
        mut filter: impl Filter,
    ) -> io::Result<Read> {
        let keys = self.keys(queue);
        let open_snapshot = |keys: &mut Keys| match view.snapshot_end {
            Some(end) => keys.open_snapshot(end, clock::now_ms()).map_err(io::Error::other),
            None => Ok(()),
        };
        // After a restart, a snapshot can begin again until the keys pass its end.
        if view.snapshot_end.is_some() {
            open_snapshot(&mut keys.lock())?;
        }
        if access == Access::Blocking {
            catch_up(store, queue, &keys, || true)?;
        }
        let mut keys = keys.lock();
        let min = view.start(store, queue);
        let max = store.max_offset(queue);
        let cold = Read {
            status: Status::Cold,
            next_offset: offset,
            min_offset: keys
                .kept(store.purged(queue))
                .next()
                .map_or(min, |(first, _)| first.min(min)),
            max_offset: max,
            slices: SmallVec::new(),
            entries: Vec::new(),
            bytes: 0,
            is_remote: false,
            ahead: None,
        };
        if !follow(store, queue, &mut keys, access)? {
            return Ok(cold);
        }
        // The new messages may have displaced the snapshot.
        open_snapshot(&mut keys)?;

        let min_offset = cold.min_offset;
        if offset < min {
            let copies = keys.copies(offset, min, view.snapshot_end);
            let kept = read_kept(store, &keys, copies, min, limits, access, &mut filter, cold)?;
            if kept.status != Status::NoMatch {
                return Ok(kept);
            }
        }
        let from = if offset < min { min } else { offset };
        let newest = Newest { filter, keys: &keys, view };
        let read = store.read(queue, from, limits, access, newest)?;
        // The log file was deleted during the read, so the next read finds its messages among the kept ones.
        if view.start(store, queue) > from {
            let nothing = Read { slices: SmallVec::new(), entries: Vec::new(), bytes: 0, ..read };
            return Ok(Read { status: Status::NoMatch, next_offset: from, min_offset, ..nothing });
        }
        Ok(Read { min_offset, ..read })
    }

    /// Appends the batch if the key of the condition is as its producer expects. Nothing is stored otherwise. Messages
    /// that the replicas have not confirmed count: a failover that removes them also removes this batch.
    pub fn append(
        &self,
        store: &Store,
        batch: &mut Batch,
        condition: &Condition,
        now_ms: i64,
    ) -> Result<Result<Appended, AppendError>, Refusal> {
        let Condition { queue, key, expected } = condition;
        let keys = self.keys(*queue);
        let mut keys = keys.lock();
        loop {
            let next = follow_for_append(store, *queue, &mut keys)?;
            if !keys.meets(key, *expected) {
                let is = keys.newest(key);
                let is = is.map_or_else(|| "none".to_owned(), |(offset, _)| offset.to_string());
                let remark = format!(
                    "the last message of key `{}` is at offset {is} of its queue",
                    String::from_utf8_lossy(key)
                );
                return Err(Refusal::new(ReplyCode::PreconditionFailed, remark));
            }
            // If anybody else wrote to the queue meanwhile, it may have been this key.
            if let Some(appended) = store.append_at(batch, *queue, next, now_ms).transpose() {
                if appended.is_ok() {
                    learn(store, *queue, &mut keys, batch);
                }
                return Ok(appended);
            }
        }
    }

    /// Runs `append`, which appends the batch, if `check` accepts the keys of a queue. No other call of this function
    /// comes between the two. `append` may have a condition on another queue.
    pub fn append_checked(
        &self,
        store: &Store,
        (batch, queue): (&mut Batch, QueueRef),
        check: &dyn Fn(&Keys) -> Result<(), Refusal>,
        append: &dyn Fn(&mut Batch) -> Result<Appended, Refusal>,
    ) -> Result<Appended, Refusal> {
        let keys = self.keys(queue);
        let mut keys = keys.lock();
        follow_for_append(store, queue, &mut keys)?;
        check(&keys)?;

        let appended = append(batch)?;
        learn(store, queue, &mut keys, batch);
        Ok(appended)
    }

    /// Whether a condition on this queue can be checked without much reading, and without the disk.
    pub fn is_loaded(&self, store: &Store, queue: QueueRef) -> bool {
        let keys = self.keys(queue);
        let mut keys = keys.lock();
        store.max_offset(queue) - keys.next() <= INLINE_MESSAGES_MAX
            && matches!(follow(store, queue, &mut keys, Access::Cached), Ok(true))
    }

    /// The record of a key's newest message, confirmed or not. It may be a tombstone. With
    /// [`Access::Cached`], it waits neither for the disk nor for another user of the keys.
    pub fn newest(
        &self,
        store: &Store,
        queue: QueueRef,
        key: &[u8],
        access: Access,
    ) -> Result<Option<Bytes>, ReadError> {
        let keys = self.keys(queue);
        let mut keys = if access == Access::Blocking {
            catch_up(store, queue, &keys, || true)?;
            keys.lock()
        } else {
            let end = store.next_offset(queue);
            let is_recent = |keys: &Keys| end - keys.next() <= INLINE_READ_MESSAGES_MAX;
            keys.try_lock().filter(|keys| is_recent(keys)).ok_or(ReadError::Cold)?
        };
        follow_appended(store, queue, &mut keys, access)?.ok_or(ReadError::Cold)?;

        let Some((offset, tombstone)) = keys.newest(key) else { return Ok(None) };
        let found = match keys.kept(offset).next().filter(|(kept, _)| *kept == offset) {
            Some(_) if access == Access::Cached => return Err(ReadError::Cold),
            Some((_, location)) => store.known_message_at(location.position)?.and_then(|outer| {
                Record::decode(&outer).ok().map(|(record, _)| outer.slice_ref(record.body))
            }),
            None => store.appended_message(queue, offset, access)?,
        };
        drop(keys);

        let is_intact = |bytes: &Bytes| {
            Record::decode(bytes).is_ok_and(|(record, _)| record.check_body().is_ok())
        };
        let found = found.filter(is_intact);
        // An unreadable value must not look like an absent key, which its owner would then initialize again.
        if found.is_none() && !tombstone {
            let reason = format!("the message at offset {offset} of the key's queue is damaged");
            return Err(io::Error::other(reason).into());
        }
        Ok(found)
    }
}

fn each_kept(
    store: &Store,
    see: &mut dyn FnMut(&Record<'_>, Location) -> io::Result<()>,
) -> io::Result<()> {
    let Some(kept) = store.find_queue(TOPIC, 0) else { return Ok(()) };
    let mut next = store.min_offset(kept);
    loop {
        let read = store.read(kept, next, LIMITS, Access::Blocking, store::EvenDamaged)?;
        if read.next_offset <= next {
            return Ok(());
        }
        next = read.next_offset;
        for (at, (_, bytes)) in read.entries.iter().zip(read.records()) {
            if let Ok((record, _)) = Record::decode(bytes) {
                see(&record, Location { position: at.position, size: at.size })?;
            }
        }
    }
}

/// The key of a message of a compacted topic: all of `KEYS`, as with stock.
pub fn key_of<'r>(record: &Record<'r>) -> &'r [u8] {
    properties::get(record.properties, property::KEYS).unwrap_or_default()
}

/// Reports a confirmed record to the keys of its queue.
#[inline]
fn see(keys: &mut Keys, offset: i64, record: &Record<'_>) {
    keys.saw(offset, key_of(record), record.is_tombstone());
    see_pieces(keys, offset, record);
}

/// Applies a record if it has the first piece of a Kafka transaction, or is the one tombstone for all others.
#[inline]
fn see_pieces(keys: &mut Keys, offset: i64, record: &Record<'_>) {
    if record.topic.starts_with(STAGED_PREFIX)
        && record.is_tombstone()
        && let Some(mut pieces) = staging::deleted_keys(key_of(record))
    {
        keys.delete_covered(offset, key_of(record), &mut pieces);
    } else if record.topic.starts_with(PRODUCERS_PREFIX) && FirstPiece::of(record.body).is_some() {
        keys.saw_piece(offset, key_of(record));
    }
}

/// Takes the keys from a batch that was just appended, so that the next condition need not read the
/// log. It stops at a record that only a read can judge.
fn learn(store: &Store, queue: QueueRef, keys: &mut Keys, batch: &Batch) {
    let visible = store.max_offset(queue);
    let own = batch.entries().zip(batch.records()).filter(|(stored, _)| stored.queue == queue);
    for (Stored { queue_offset: offset, .. }, bytes) in own {
        let Ok((record, _)) = Record::decode(bytes) else { return };
        if offset != keys.unconfirmed_next() || !sys_flag::enters_queue(record.sys_flag) {
            return;
        }
        if offset == keys.next() && offset < visible {
            see(keys, offset, &record);
        } else {
            keys.saw_unconfirmed(Some((key_of(&record), record.is_tombstone())));
        }
    }
}

/// Reads what was stored since; false if the disk would have to be waited for.
fn follow(store: &Store, queue: QueueRef, keys: &mut Keys, access: Access) -> io::Result<bool> {
    keys.trim(store.purged(queue));
    while keys.next() != store.max_offset(queue) {
        match read_on(store, queue, keys, access)? {
            Status::Cold => return Ok(false),
            Status::Empty | Status::AtEnd => break,
            _ => {}
        }
    }
    Ok(true)
}

/// Like [`follow_appended`], but refuses the append instead of waiting for the disk.
fn follow_for_append(store: &Store, queue: QueueRef, keys: &mut Keys) -> Result<i64, Refusal> {
    follow_appended(store, queue, keys, Access::Cached).map_err(unreadable)?.ok_or_else(|| {
        let remark = "the broker is still loading the keys of the topic; try again";
        Refusal::new(ReplyCode::SystemBusy, remark)
    })
}

/// Like [`follow`], but also reads the messages that the replicas have not confirmed. Returns the offset up to which
/// the keys are known, or `None` if a disk read is needed.
fn follow_appended(
    store: &Store,
    queue: QueueRef,
    keys: &mut Keys,
    access: Access,
) -> io::Result<Option<i64>> {
    if keys.unconfirmed_next() > store.next_offset(queue) {
        // The topic was deleted and created again.
        *keys = Keys::default();
    }
    // The end is read first, so that `follow` passes a gap that opens meanwhile.
    let end = store.next_offset(queue);
    if !follow(store, queue, keys, access)? {
        return Ok(None);
    }
    while keys.unconfirmed_next() < end {
        let bytes = match store.appended_message(queue, keys.unconfirmed_next(), access) {
            Ok(bytes) => bytes.unwrap_or_default(),
            Err(ReadError::Cold) => return Ok(None),
            Err(ReadError::Io(error)) => return Err(error),
        };
        let record = Record::decode(&bytes).ok();
        keys.saw_unconfirmed(record.map(|(record, _)| (key_of(&record), record.is_tombstone())));
    }
    Ok(Some(keys.unconfirmed_next()))
}

/// Reads what was stored since, however long that takes, as long as it is to `go_on`. Others get at the keys in
/// between: they may be on a thread that serves connections.
pub fn catch_up(
    store: &Store,
    queue: QueueRef,
    keys: &Mutex<Keys>,
    go_on: impl Fn() -> bool,
) -> io::Result<()> {
    while go_on() {
        let status = read_on(store, queue, &mut keys.lock(), Access::Blocking)?;
        if matches!(status, Status::Empty | Status::AtEnd) {
            break;
        }
    }
    Ok(())
}

/// The next read of those that follow a queue.
fn read_on(store: &Store, queue: QueueRef, keys: &mut Keys, access: Access) -> io::Result<Status> {
    keys.trim(store.purged(queue));
    let next = keys.next().max(store.disk_min_offset(queue));
    let read = store.read(queue, next, LIMITS, access, store::EvenDamaged)?;
    match read.status {
        // Another life of the topic.
        Status::Empty if keys.next() > 0 => *keys = Keys::default(),
        Status::BeyondEnd => *keys = Keys::default(),
        Status::Cold | Status::Empty => {}
        // The queue may have no message on the local disk, and then ends behind what was read.
        Status::AtEnd => keys.skip_to(next),
        Status::Found | Status::NoMatch | Status::BelowMin => {
            for (offset, bytes) in read.records() {
                if let Ok((record, _)) = Record::decode(bytes) {
                    see(keys, offset, &record);
                }
            }
            keys.skip_to(read.next_offset);
        }
    }
    Ok(read.status)
}

#[expect(
    clippy::too_many_arguments,
    reason = "what a read is told, and what is known of the queue"
)]
fn read_kept(
    store: &Store,
    keys: &Keys,
    copies: impl Iterator<Item = (i64, Option<Location>)>,
    min: i64,
    limits: Limits,
    access: Access,
    filter: &mut impl Filter,
    cold: Read,
) -> io::Result<Read> {
    let mut read = Read { status: Status::NoMatch, next_offset: min, ..cold.clone() };
    for (offset, location) in copies {
        let location = location.ok_or_else(|| io::Error::other(SnapshotLost))?;
        if read.entries.len() >= limits.messages
            || !read.entries.is_empty() && read.bytes + location.size as usize > limits.bytes
        {
            read.next_offset = offset;
            break;
        }
        let found = store.message_at(location.position, access);
        let bytes = match found.and_then(|found| Ok(with_intact_body(store, found)?)) {
            Ok(Some(bytes)) => bytes,
            Ok(None) if keys.kept(offset).next().is_some_and(|(kept, _)| kept == offset) => {
                continue;
            }
            // The copy of a replaced value is not written again.
            Ok(None) => return Err(io::Error::other(SnapshotLost)),
            Err(ReadError::Cold) => return Ok(cold),
            Err(error) if read.entries.is_empty() => return Err(error.into()),
            // The next read begins at this message, and reports the error.
            Err(_) => {
                read.next_offset = offset;
                break;
            }
        };
        let Ok((outer, _)) = Record::decode(&bytes) else { continue };
        let Ok((record, _)) = Record::decode(outer.body) else { continue };
        let tags = properties::get(record.properties, property::TAGS).map_or(0, tags_code);
        let wanted =
            filter.by_tags(tags) && (!filter.wants_records() || filter.by_record(outer.body));
        if wanted {
            let position = location.position;
            let size = outer.body.len() as u32;
            read.bytes += outer.body.len();
            read.slices.push(bytes.slice_ref(outer.body));
            read.entries.push(Entry { queue_offset: offset, position, size, tags_code: tags });
            read.status = Status::Found;
        }
    }
    Ok(read)
}

/// Verifies the message in the body of a record. It may have been damaged before it was copied there.
fn with_intact_body(store: &Store, outer: Option<Bytes>) -> io::Result<Option<Bytes>> {
    let decoded = outer.as_ref().and_then(|outer| Record::decode(outer).ok());
    let message = decoded.and_then(|(outer, _)| Record::decode(outer.body).ok());
    let is_intact = message.map_or(Ok(false), |(message, _)| store.check_wrapped(&message))?;
    Ok(outer.filter(|_| is_intact))
}

/// Leaves out what is not the last message of its key.
struct Newest<'k, F> {
    filter: F,
    keys: &'k Keys,
    view: View,
}

impl<F: Filter> Filter for Newest<'_, F> {
    fn by_tags(&mut self, tags_code: i64) -> bool {
        self.filter.by_tags(tags_code)
    }

    fn wants_records(&self) -> bool {
        true
    }

    fn by_record(&mut self, bytes: &[u8]) -> bool {
        // A message that was appended after the keys were read is newer than all that they know.
        let is_newest = Record::decode(bytes).is_ok_and(|(record, _)| {
            // A retirement marks the end of a queue with such a record.
            let is_filler = record.body.is_empty() && record.properties.is_empty();
            let offset = record.queue_offset;
            !is_filler
                && match self.view.snapshot_end {
                    Some(end) => self.keys.is_last_before(key_of(&record), offset, end),
                    None => {
                        offset >= self.keys.next()
                            || self.view.has_replaced(&record)
                            || self.keys.is_last(key_of(&record), offset)
                    }
                }
        });
        is_newest && (!self.filter.wants_records() || self.filter.by_record(bytes))
    }
}

#[cfg(test)]
mod tests {
    use store::NewMessage;

    use super::*;

    #[test]
    fn a_message_that_is_appended_during_a_read_is_not_skipped() {
        let dir = tempfile::tempdir().unwrap();
        let defaults = store::Config::new(dir.path(), store::Clock::new(|| 0, || 0));
        let store =
            Store::open(store::Config { segment_bytes: 1 << 20, maintenance: false, ..defaults })
                .unwrap();
        let queue = store.queue("t", 0).unwrap();
        let write = |key: &str| {
            let properties = format!("KEYS\u{1}{key}\u{2}");
            let plain = NewMessage::plain(([127, 0, 0, 1], 1).into(), 0, b"body");
            let message = NewMessage { properties: &[properties.as_bytes()], ..plain };
            let mut batch = Batch::new();
            store.push(&mut batch, queue, &message).unwrap();
            store.append(&mut batch, 0).unwrap();
        };

        let mut keys = Keys::default();
        write("a");
        write("a");
        assert!(follow(&store, queue, &mut keys, Access::Blocking).unwrap());
        write("a");
        write("b");

        let newest = Newest { filter: store::All, keys: &keys, view: View::NEWEST };
        let read = store.read(queue, 0, LIMITS, Access::Blocking, newest).unwrap();
        assert_eq!(Vec::from_iter(read.entries.iter().map(|it| it.queue_offset)), [1, 2, 3]);
    }
}
