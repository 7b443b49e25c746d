//! The messages of one topic in the copy of one broker group.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use protocol::attributes::is_compacted;
use protocol::body::TopicConfig;
use protocol::name;
use protocol::properties::{self, name as property};
use protocol::record::{Record, sys_flag};

use super::earlier::Earlier;
use crate::batches;
use crate::config_records::{ConfigRecords, KAFKA_TOPICS, REGISTRY};
use crate::error::Error;
use crate::image::{Image, Visitor};
use crate::manifest::{Piece, Tier};
use crate::migration;
use crate::observer::Meter;
use crate::state::{self, State, is_for_kept_file, offsets, position, preserved};

#[derive(Debug)]
pub(super) struct Source<'a> {
    pub(super) image: Image<'a>,
    pub(super) config: TopicConfig,
    pub(super) state: state::Topic,
    pub(super) open_transactions: u64,
    pub(super) damaged: u64,
    timers: timer::Progress,
    found: Found,
}

/// The records that one broker group of the backup stores for all. A part is absent if no group that was read has it.
#[derive(Debug, Default)]
pub(super) struct Configuration {
    pub(super) registry: Option<ConfigRecords>,
    pub(super) kafka_topics: Option<ConfigRecords>,
}

/// The result of the first reading of the log.
#[derive(Debug, Default)]
struct Found {
    /// The position of the last deletion of the topic.
    deleted_at: u64,
    queues: BTreeMap<i32, Queue>,
    earlier: Earlier,
    /// The positions of the pieces with messages, and of those with delayed messages.
    pieces: HashSet<u64>,
    timer_pieces: HashSet<u64>,
    /// The due time, the id and the number of each recalled send.
    recalls: HashSet<(i64, Vec<u8>, Option<u64>)>,
    /// The offsets of the half messages that have no end.
    halves: BTreeSet<i64>,
}

#[derive(Debug, Default)]
struct Queue {
    /// The position at which the offsets last began again. A RocketMQ broker leaves no other sign of a deletion.
    since: u64,
    next: i64,
    /// The first offset that is an ordinary record of the log.
    first_in_log: Option<i64>,
}

/// The newest message of a key.
struct Newest {
    offset: i64,
    position: u64,
    is_preserved: bool,
    is_tombstone: bool,
}

impl<'a> Source<'a> {
    /// Reads the whole log once. If the group does not have the topic, the time of its deletion goes to `deleted_ms`.
    /// A group that stores a part of the `configuration` sets that part.
    pub(super) fn find(
        image: Image<'a>,
        topic: &str,
        meter: &Meter<'_>,
        deleted_ms: &mut Vec<i64>,
        configuration: &mut Configuration,
    ) -> Result<Option<Self>, Error> {
        let mut state = State::default();
        let mut found = Found::default();
        let mut tables = [REGISTRY, KAFKA_TOPICS].map(ConfigRecords::new);
        let mut damaged = found.see_files(&image, topic)?;
        for file in &image.files {
            image.each_piece(file, |_| true, &mut |loaded| {
                for record in loaded.records() {
                    state.apply(&record);
                    for records in &mut tables {
                        records.see(&record);
                    }
                    found.see(topic, &record, loaded.piece.position);
                }
                damaged += u64::from(loaded.piece.damaged);
                meter.add(loaded.bytes.len() as u64);
                Ok(())
            })?;
        }

        let parts = [&mut configuration.registry, &mut configuration.kafka_topics];
        for (part, records) in parts.into_iter().zip(tables) {
            let held =
                state.tables.topics.get(records.table.topic).and_then(|it| it.config.as_ref());
            if held.is_some_and(|config| part.is_none() || protocol::perm::may_read(config.perm)) {
                *part = Some(records);
            }
        }

        let mut own = state.tables.topics.remove(topic).unwrap_or_default();
        let Some(config) = own.config.take() else {
            deleted_ms.extend(state.deletions.get(topic).map(|(_, time_ms)| *time_ms));
            return Ok(None);
        };
        found.choose_earlier(&config, &own);
        let timers = state.tables.timers;
        let open_transactions = found.halves.len() as u64;
        Ok(Some(Self { image, config, state: own, open_transactions, damaged, timers, found }))
    }

    pub(super) fn broker(&self) -> &str {
        &self.image.base.broker
    }

    pub(super) fn is_compacted(&self) -> bool {
        is_compacted(&self.config.attributes)
    }

    /// The queues that may have messages.
    pub(super) fn queues(&self) -> impl Iterator<Item = i32> {
        self.found.queues.keys().copied()
    }

    /// Reads the messages that consumers could read. Those of each queue are in the order of their offsets.
    pub(super) fn each_message(&self, see: Visitor<'_>) -> Result<(), Error> {
        if self.is_compacted() {
            return self.each_value(see);
        }

        // A retirement can adopt messages that the group also has as ordinary records.
        let mut ends = HashMap::<i32, i64>::new();
        let mut see_once = |record: &Record<'_>| {
            if !self.is_readable(record) {
                return Ok(());
            }
            let end = ends.entry(record.queue_id).or_default();
            let from = self.state.first_offset(record.queue_id).max(*end);
            *end = offsets(record).end.max(*end);
            batches::each_from(record, from, see)
        };
        self.found.earlier.each_record(&self.image, &mut see_once)?;
        self.image.each_record(|piece| self.has_messages(piece), &mut see_once)
    }

    fn has_messages(&self, piece: &Piece) -> bool {
        self.found.pieces.contains(&piece.position)
    }

    fn is_readable(&self, record: &Record<'_>) -> bool {
        let queue = self.found.queues.get(&record.queue_id);
        record.topic == self.config.topic_name
            && sys_flag::enters_queue(record.sys_flag)
            && queue.is_some_and(|it| position(record) >= it.since.max(self.found.deleted_at))
            && offsets(record).end > self.state.first_offset(record.queue_id)
    }

    /// Reads the newest message of each key that is not deleted. Only the log has messages that count.
    fn each_value(&self, see: Visitor<'_>) -> Result<(), Error> {
        let mut keys = HashMap::<(i32, Vec<u8>), Newest>::new();
        self.image.each_record(|piece| self.has_messages(piece), &mut |stored| {
            let inner = preserved(stored);
            let record = inner.as_ref().unwrap_or(stored);
            if self.is_readable(record) {
                let key = properties::get(record.properties, property::KEYS).unwrap_or_default();
                let key = (record.queue_id, key.to_vec());
                if keys.get(&key).is_none_or(|known| known.offset < record.queue_offset) {
                    let newest = Newest {
                        offset: record.queue_offset,
                        position: position(stored),
                        is_preserved: inner.is_some(),
                        is_tombstone: record.is_tombstone(),
                    };
                    keys.insert(key, newest);
                }
            }
            Ok(())
        })?;
        let live = keys.into_iter().filter(|(_, it)| !it.is_tombstone);
        let mut live: Vec<_> = live.map(|((queue_id, _), it)| (queue_id, it)).collect();
        // Preserved messages precede all others, and compaction writes them queue by queue.
        live.sort_unstable_by_key(|(queue_id, it)| match it.is_preserved {
            true => (false, *queue_id, it.offset.cast_unsigned()),
            false => (true, 0, it.position),
        });
        self.each_at(live.into_iter().map(|(_, newest)| newest.position), see)
    }

    fn each_at(&self, positions: impl Iterator<Item = u64>, see: Visitor<'_>) -> Result<(), Error> {
        let mut reader = self.image.reader();
        for position in positions {
            let bytes = self.image.log_from(&mut reader, position)?;
            let (stored, _) = Record::decode(&bytes).map_err(std::io::Error::other)?;
            see(preserved(&stored).as_ref().unwrap_or(&stored))?;
        }
        Ok(())
    }

    /// The number of pending delayed messages that are due by a time.
    pub(super) fn due_by(&self, time_ms: i64) -> Result<i64, Error> {
        let mut count = 0;
        self.each_delayed(&mut |record| {
            count += i64::from(due_ms(&self.config.topic_name, record) <= Some(time_ms));
            Ok(())
        })?;
        Ok(count)
    }

    /// Reads the delayed messages that were not delivered, recalled, or cancelled by a deletion of the topic.
    pub(super) fn each_delayed(&self, see: Visitor<'_>) -> Result<(), Error> {
        let is_wanted = |piece: &Piece| self.found.timer_pieces.contains(&piece.position);
        self.image.each_record(is_wanted, &mut |record| {
            let Some(due_ms) = due_ms(&self.config.topic_name, record) else { return Ok(()) };
            let id = properties::get(record.properties, property::UNIQ_KEY).unwrap_or_default();
            let is_recalled = |number| self.found.recalls.contains(&(due_ms, id.to_vec(), number));
            let is_done = properties::contains(record.properties, property::TIMER_DEL_UNIQKEY)
                || position(record) < self.found.deleted_at
                || self.timers.is_done(&timer::Entry::message(due_ms, position(record), 0, 0))
                || is_recalled(None)
                || is_recalled(Some(send_number(record).unwrap_or(0)));
            if is_done { Ok(()) } else { see(record) }
        })
    }
}

impl Found {
    /// Reads the indexes of the files that precede the log, and returns the number of damaged files.
    fn see_files(&mut self, image: &Image<'_>, topic: &str) -> Result<u64, Error> {
        let mut damaged = 0;
        for tier in Tier::ALL {
            damaged += image.each_run(tier, &mut |file, run| {
                if *run.topic != *topic {
                    return Ok(());
                }

                self.earlier.add_run(file, run);
                self.queues.entry(run.queue_id).or_default();
                // Kept files can repeat offsets, so they are no sign of a new beginning.
                if tier == Tier::Remote {
                    self.see_offsets(
                        run.queue_id,
                        run.offsets.start,
                        run.offsets.end,
                        run.position,
                    );
                }
                Ok(())
            })?;
        }
        Ok(damaged)
    }

    /// Drops the earlier messages that are purged, and the copies of messages that are still in the log.
    fn choose_earlier(&mut self, config: &TopicConfig, state: &state::Topic) {
        let has_copies = migration::uses_copies(config);
        let queues = &self.queues;
        self.earlier.finish(|queue_id, offsets, is_copy| {
            let first_in_log = queues.get(&queue_id).and_then(|queue| queue.first_in_log);
            let is_in_log = first_in_log.is_some_and(|first| offsets.start >= first);
            offsets.end > state.first_offset(queue_id) && (!is_copy || has_copies && !is_in_log)
        });
    }

    fn see(&mut self, topic: &str, record: &Record<'_>, piece: u64) {
        if record.topic == topic && sys_flag::enters_queue(record.sys_flag) {
            let offset = record.queue_offset;
            self.see_offsets(record.queue_id, offset, offset.saturating_add(1), position(record));
            self.queues.entry(record.queue_id).or_default().first_in_log.get_or_insert(offset);
            self.pieces.insert(piece);
        } else if let Some(inner) = preserved(record).filter(|it| it.topic == topic) {
            self.queues.entry(inner.queue_id).or_default();
            if is_for_kept_file(record) {
                self.earlier.add_wrapped(record, inner.queue_id, offsets(&inner));
            }
            self.pieces.insert(piece);
        } else if store::deleted_topic(record) == Some(topic) {
            self.deleted_at = position(record);
            self.queues.clear();
            self.earlier = Earlier::default();
            self.pieces.clear();
            self.halves.clear();
        } else if let Some(due_ms) = due_ms(topic, record) {
            self.timer_pieces.insert(piece);
            if let Some(key) = properties::get(record.properties, property::TIMER_DEL_UNIQKEY) {
                let id = key.strip_prefix(topic.as_bytes()).and_then(|it| it.strip_prefix(b"+"));
                self.recalls.insert((due_ms, id.unwrap_or(key).to_vec(), send_number(record)));
            }
        } else if record.topic == name::TRANSACTION_HALF_TOPIC && is_for(topic, record) {
            self.halves.insert(record.queue_offset);
        } else if record.topic == name::TRANSACTION_OP_TOPIC {
            let offsets = str::from_utf8(record.body).unwrap_or_default().split(',');
            for offset in offsets.filter_map(|it| it.parse::<i64>().ok()) {
                self.halves.remove(&offset);
            }
        }
    }

    fn see_offsets(&mut self, queue_id: i32, first: i64, end: i64, position: u64) {
        let queue = self.queues.entry(queue_id).or_default();
        if first == 0 && queue.next > 0 {
            queue.since = position;
            queue.first_in_log = None;
        }
        queue.next = end;
    }
}

fn is_for(topic: &str, record: &Record<'_>) -> bool {
    properties::get_str(record.properties, property::REAL_TOPIC) == Some(topic)
}

/// The due time of a delayed message for the topic, or of its recall.
fn due_ms(topic: &str, record: &Record<'_>) -> Option<i64> {
    let is_delayed = record.topic == name::TIMER_TOPIC && is_for(topic, record);
    is_delayed.then(|| properties::get_number(record.properties, property::TIMER_OUT_MS))?
}

fn send_number(record: &Record<'_>) -> Option<u64> {
    properties::get_number(record.properties, "TIMER_SEND_NUMBER")
}
