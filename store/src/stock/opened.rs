//! Copies the readable messages to a new store, in which each message of a Kafka batch is a record of its own.
//!
//! A stock broker cannot read such a batch, and its messages do not fit into its place in the log. The copy keeps the
//! offsets and the store times. The queues are merged by time, so the records keep their order.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::io;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use protocol::light;
use protocol::name::OWN_PREFIX;
use protocol::record::Record;
use protocol::whole_batch::Kind;

use crate::config::Config;
use crate::log::replication::QueueEnd;
use crate::queue::QueueRef;
use crate::queue::deletion::{SYSTEM_TOPIC, deleted_topic};
use crate::read::types::{Access, Filter, Limits};
use crate::shared::Store;
use crate::stock::new_log::{Layout, NewLog};
use crate::stock::{batches, gaps};

/// RocketMQ's default size of a log file.
const FILE_BYTES_MAX: u64 = 1 << 30;
/// The queues share this much memory for their next records, within the limits of one read.
const BUFFERED_BYTES: usize = 256 << 20;
const READ_BYTES_MIN: usize = 4 << 10;
const READ_BYTES_MAX: usize = 1 << 20;
const READ_MESSAGES: usize = 4096;

impl Store {
    /// Writes and opens the copy in `root`, which must have no log. It lacks FerroMQ's internal topics, and the messages
    /// that are only in the object store. The caller must be the only user of this store.
    pub fn copy_opened(&self, root: &Path) -> io::Result<Arc<Store>> {
        self.unwrap_adopted()?;
        let config = Config {
            root: root.to_owned(),
            commit_log: root.join("commitlog"),
            segment_bytes: self.last_file().bytes.min(FILE_BYTES_MAX),
            chooses_segment_bytes: false,
            maintenance: false,
            tier: None,
            owner: None,
            ..self.core.config.clone()
        };
        std::fs::create_dir_all(&config.commit_log)?;

        // No position of this log has a record in the copy, so an old offset id never finds a wrong message.
        let file_bytes = config.segment_bytes;
        let position = (self.appended_position() + 1).next_multiple_of(file_bytes);
        let mut log = NewLog::new(&config.commit_log, Layout { file_bytes, position });
        let mut cursors = self.cursors();
        merge(self, &mut cursors, &mut log)?;
        log.install()?;

        let copy = Store::open(config).map_err(io::Error::other)?;
        self.pass_offsets(&copy)?;
        cursors.iter().try_for_each(|cursor| cursor.check(&copy))?;
        Ok(copy)
    }

    /// The queues with records for the copy. The queues of its parent have the messages of a lite topic.
    fn cursors(&self) -> Vec<Cursor<'_>> {
        let cursor = |queue: QueueRef| {
            let (topic, queue_id) = self.queue_name(queue);
            let is_internal = topic.starts_with(OWN_PREFIX) && topic != SYSTEM_TOPIC;
            let on_disk = if self.is_tiered() { self.disk_min_offset(queue) } else { 0 };
            let next = self.oldest_offset(queue).max(on_disk);

            let is_wanted = !is_internal && light::lite_topic(topic).is_none();
            (is_wanted && next < self.max_offset(queue)).then(|| Cursor {
                queue,
                topic,
                queue_id,
                next,
                records: Bytes::new(),
                previous: None,
                messages: 0,
            })
        };
        self.core.queues.all().filter_map(|(queue, _)| cursor(queue)).collect()
    }

    /// Gives the copy the ends and the purges of the queues, which its log does not show.
    fn pass_offsets(&self, copy: &Store) -> io::Result<()> {
        let mut ends = Vec::new();
        for (queue, _) in self.core.queues.all() {
            let (topic, queue_id) = self.queue_name(queue);
            if topic.starts_with(OWN_PREFIX) {
                continue;
            }

            ends.push(QueueEnd { topic: topic.into(), queue_id, end: self.max_offset(queue) });
            if let Some(copied) = copy.find_queue(topic, queue_id) {
                copy.set_purged(copied, self.purged(queue));
            }
        }
        copy.continue_queues(&ends)
    }
}

/// Writes the records of all queues, the oldest first.
fn merge(store: &Store, cursors: &mut [Cursor<'_>], log: &mut NewLog) -> io::Result<()> {
    let bytes = (BUFFERED_BYTES / cursors.len().max(1)).clamp(READ_BYTES_MIN, READ_BYTES_MAX);
    let limits = Limits { messages: READ_MESSAGES, bytes, scan: READ_MESSAGES };

    let mut oldest = BinaryHeap::new();
    for (number, cursor) in cursors.iter_mut().enumerate() {
        oldest.extend(cursor.peek(store, limits)?.map(|age| Reverse((age, number))));
    }
    while let Some(Reverse((_, number))) = oldest.pop() {
        let cursor = &mut cursors[number];
        cursor.write_next(log)?;
        oldest.extend(cursor.peek(store, limits)?.map(|age| Reverse((age, number))));
    }
    Ok(())
}

/// The progress of the copy in one queue.
struct Cursor<'a> {
    queue: QueueRef,
    topic: &'a str,
    queue_id: i32,
    /// The offset of the next read.
    next: i64,
    /// The records that are read, but not yet written.
    records: Bytes,
    previous: Option<Written>,
    messages: i64,
}

/// A record in the new log.
#[derive(Clone, Copy)]
struct Written {
    position: u64,
    end_offset: i64,
}

impl Cursor<'_> {
    /// The store time and the position of the next record to write, if there is one.
    fn peek(&mut self, store: &Store, limits: Limits) -> io::Result<Option<(i64, i64)>> {
        loop {
            if !self.records.is_empty() {
                let (record, size) = Record::decode(&self.records).map_err(io::Error::other)?;
                if self.supplies(&record) {
                    return Ok(Some((record.store_timestamp, record.physical_offset)));
                }
                self.records = self.records.slice(size..);
                continue;
            }

            let read = store.read(self.queue, self.next, limits, Access::Blocking, ForStock)?;
            if read.next_offset <= self.next {
                return Ok(None);
            }
            self.next = read.next_offset;
            // A slice would keep a whole opened batch in memory.
            self.records = read.slices.concat().into();
        }
    }

    /// A light queue also has records of other topics, which their own queues supply. These records would bring a
    /// deleted light queue back, so its deletion is copied too.
    fn supplies(&self, record: &Record<'_>) -> bool {
        record.topic == self.topic && deleted_topic(record).is_none_or(light::is_light)
    }

    fn supplies_all(&self) -> bool {
        self.topic != SYSTEM_TOPIC && !light::is_light(self.topic)
    }

    fn write_next(&mut self, log: &mut NewLog) -> io::Result<()> {
        let (record, size) = Record::decode(&self.records).map_err(io::Error::other)?;
        let offset = record.queue_offset;
        let messages = i64::from(batches::messages(&record));
        let bytes = self.records.split_to(size);

        // A stock broker skips a gap in the offsets only between two log files.
        if let Some(previous) = self.previous.filter(|previous| previous.end_offset < offset)
            && self.supplies_all()
        {
            log.leave_file_of(previous.position);
        }

        self.previous =
            Some(Written { position: log.write(&bytes)?, end_offset: offset + messages });
        self.messages += messages;
        Ok(())
    }

    /// Fails unless the queue that was built from the new log has all written messages.
    fn check(&self, copy: &Store) -> io::Result<()> {
        let Self { topic, queue_id, messages, .. } = *self;
        if !self.supplies_all() {
            return Ok(());
        }

        // A backlog would also count the holes that fill a small gap.
        let mut found = 0;
        if let Some(queue) = copy.find_queue(topic, queue_id) {
            gaps::each_message(&copy.core, copy.core.queues.queue(queue), 0, |_, _| {
                found += 1;
                Ok(())
            })?;
        }
        if found != messages {
            return Err(io::Error::other(format!(
                "the copy of queue {queue_id} of `{topic}` has {found} messages instead of {messages}"
            )));
        }
        Ok(())
    }
}

/// Takes all messages, and the batches that a stock broker knows as they are stored.
struct ForStock;

impl Filter for ForStock {
    fn by_tags(&mut self, _tags_code: i64) -> bool {
        true
    }

    fn takes_whole(&self, kind: Kind) -> bool {
        kind == Kind::RocketMq
    }
}
