//! The messages of one topic in the copy of one broker group.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use protocol::attributes::{is_compacted, is_unlimited};
use protocol::body::TopicConfig;
use protocol::name;
use protocol::properties::{self, name as property};
use protocol::record::{Record, sys_flag};

use crate::error::Error;
use crate::image::Image;
use crate::manifest::Piece;
use crate::observer::Meter;
use crate::registry_records::RegistryRecords;
use crate::state::{self, ADOPTED, State, position, preserved};

type Visitor<'v> = &'v mut dyn FnMut(&Record<'_>) -> Result<(), Error>;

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

/// The result of the first reading of the log.
#[derive(Debug, Default)]
struct Found {
    /// The position of the last deletion of the topic.
    deleted_at: u64,
    queues: BTreeMap<i32, Queue>,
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
    /// The group that stores the configuration sets `registry`.
    pub(super) fn find(
        image: Image<'a>,
        topic: &str,
        meter: &Meter<'_>,
        deleted_ms: &mut Vec<i64>,
        registry: &mut Option<RegistryRecords>,
    ) -> Result<Option<Self>, Error> {
        let (mut state, mut found) = (State::default(), Found::default());
        let mut records = RegistryRecords::default();
        let mut damaged = image.each_run(&mut |_, run| {
            if *run.topic == *topic {
                found.see_offsets(run.queue_id, run.offsets.start, run.offsets.end, run.position);
            }
            Ok(())
        })?;
        for file in &image.files {
            image.each_piece(file, |_| true, &mut |loaded| {
                for record in loaded.records() {
                    state.apply(&record);
                    records.see(&record);
                    found.see(topic, &record, loaded.piece.position);
                }
                damaged += u64::from(loaded.piece.damaged);
                meter.add(loaded.bytes.len() as u64);
                Ok(())
            })?;
        }
        let rules =
            state.tables.topics.get(name::EVENT_RULES_TOPIC).and_then(|it| it.config.as_ref());
        if rules.is_some_and(|it| registry.is_none() || protocol::perm::may_read(it.perm)) {
            *registry = Some(records);
        }
        let mut own = state.tables.topics.remove(topic).unwrap_or_default();
        let Some(config) = own.config.take() else {
            deleted_ms.extend(state.deletions.get(topic).map(|(_, time_ms)| *time_ms));
            return Ok(None);
        };
        let (timers, open_transactions) = (state.tables.timers, found.halves.len() as u64);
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
        if !is_unlimited(&self.config.attributes) {
            return self.each_original(see);
        }
        // The messages that have outlived their log files come before the first original of their queue.
        let (mut firsts, mut kept) = (HashMap::new(), std::collections::BTreeMap::new());
        self.each_original(&mut |record| {
            firsts.entry(record.queue_id).or_insert(record.queue_offset);
            Ok(())
        })?;
        self.image.each_record(|piece| self.has_messages(piece), &mut |stored| {
            if let Some(it) = preserved(stored).filter(|it| self.is_readable(it)) {
                // Adopted messages replace all originals before them.
                let first = firsts.entry(it.queue_id).or_insert(i64::MAX);
                if stored.flag == ADOPTED {
                    *first = (it.queue_offset + 1).max(*first);
                }
                kept.insert((it.queue_id, it.queue_offset), position(stored));
            }
            Ok(())
        })?;
        kept.retain(|(queue_id, offset), _| *offset < firsts[queue_id]);
        self.each_at(kept.into_values(), see)?;
        self.each_original(&mut |it| {
            if it.queue_offset < firsts[&it.queue_id] { Ok(()) } else { see(it) }
        })
    }

    fn each_original(&self, see: Visitor<'_>) -> Result<(), Error> {
        let mut reader = self.image.reader();
        self.image.each_run(&mut |file, run| {
            let is_wanted = *run.topic == *self.config.topic_name
                && run.offsets.end > self.state.first_offset(run.queue_id);
            for block in run.blocks.iter().filter(|_| is_wanted) {
                let bytes = reader.range(file, block.clone())?;
                let mut rest = &bytes[..];
                while let Ok((record, size)) = Record::decode(rest) {
                    rest = &rest[size..];
                    if self.is_readable(&record) && record.check_body().is_ok() {
                        see(&record)?;
                    }
                }
            }
            Ok(())
        })?;
        self.image.each_record(|piece| self.has_messages(piece), &mut |record| {
            if self.is_readable(record) { see(record) } else { Ok(()) }
        })
    }

    fn has_messages(&self, piece: &Piece) -> bool {
        self.found.pieces.contains(&piece.position)
    }

    fn is_readable(&self, record: &Record<'_>) -> bool {
        let queue = self.found.queues.get(&record.queue_id);
        record.topic == self.config.topic_name
            && sys_flag::enters_queue(record.sys_flag)
            && queue.is_some_and(|it| position(record) >= it.since.max(self.found.deleted_at))
            && record.queue_offset.saturating_add(messages(record))
                > self.state.first_offset(record.queue_id)
    }

    /// Reads the newest message of each key that is not deleted. Tiered storage has no message that counts.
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
        // Preserved messages are older than all others, and compaction writes them queue by queue.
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

    /// Reads the delayed messages that were neither delivered nor recalled.
    pub(super) fn each_delayed(&self, see: Visitor<'_>) -> Result<(), Error> {
        let is_wanted = |piece: &Piece| self.found.timer_pieces.contains(&piece.position);
        self.image.each_record(is_wanted, &mut |record| {
            let Some(due_ms) = due_ms(&self.config.topic_name, record) else { return Ok(()) };
            let id = properties::get(record.properties, property::UNIQ_KEY).unwrap_or_default();
            let is_recalled = |number| self.found.recalls.contains(&(due_ms, id.to_vec(), number));
            let is_done = properties::contains(record.properties, property::TIMER_DEL_UNIQKEY)
                || self.timers.is_done(&timer::Entry::message(due_ms, position(record), 0, 0))
                || is_recalled(None)
                || is_recalled(Some(send_number(record).unwrap_or(0)));
            if is_done { Ok(()) } else { see(record) }
        })
    }
}

impl Found {
    fn see(&mut self, topic: &str, record: &Record<'_>, piece: u64) {
        if record.topic == topic && sys_flag::enters_queue(record.sys_flag) {
            let offset = record.queue_offset;
            self.see_offsets(record.queue_id, offset, offset.saturating_add(1), position(record));
            self.pieces.insert(piece);
        } else if let Some(inner) = preserved(record).filter(|it| it.topic == topic) {
            self.queues.entry(inner.queue_id).or_default();
            self.pieces.insert(piece);
        } else if store::deleted_topic(record) == Some(topic) {
            self.deleted_at = position(record);
            self.queues.clear();
            self.pieces.clear();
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
        }
        queue.next = end;
    }
}

/// The number of messages in a record, which is a whole batch in a topic with `queue.type=BatchCQ`.
pub(super) fn messages(record: &Record<'_>) -> i64 {
    let is_batch = record.sys_flag & sys_flag::INNER_BATCH != 0;
    let number = is_batch.then(|| properties::get_number(record.properties, property::INNER_NUM));
    number.flatten().unwrap_or(1_i64).max(1)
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
