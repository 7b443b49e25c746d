//! The topics of a broker, which are rebuilt from the records of its log in their order (pure).
//!
//! This crate must not depend on the broker, so it reads the few lines of the stored format that it needs itself.

use std::collections::{BTreeMap, HashMap};
use std::ops::Range;

use protocol::body::{TopicConfig, TopicQueueMappingDetail};
use protocol::json;
use protocol::properties::{self, name as property};
use protocol::record::{Record, sys_flag};
use timer::Change;

const STATE_TOPIC: &str = "rmq_sys_ferromq_state";

/// The state after the records that were applied.
#[derive(Debug, Default)]
pub(crate) struct State {
    pub(crate) tables: Tables,
    /// The log position and the store time of the last deletion of each topic.
    pub(crate) deletions: HashMap<String, (u64, i64)>,
    /// A snapshot whose end has not been read, and the changes since its beginning, which are newer than all its parts.
    snapshot: Option<(Tables, Vec<String>)>,
}

#[derive(Debug, Default)]
pub(crate) struct Tables {
    pub(crate) topics: BTreeMap<String, Topic>,
    pub(crate) timers: timer::Progress,
}

#[derive(Debug, Default)]
pub(crate) struct Topic {
    /// `None` if only offsets name the topic.
    pub(crate) config: Option<TopicConfig>,
    pub(crate) mapping: Option<TopicQueueMappingDetail>,
    /// The offset before which each queue is purged.
    pub(crate) purged: BTreeMap<i32, i64>,
    /// The committed offsets by group and queue.
    pub(crate) offsets: BTreeMap<String, BTreeMap<i32, i64>>,
}

impl State {
    pub(crate) fn apply(&mut self, record: &Record<'_>) {
        if let Some(topic) = store::deleted_topic(record) {
            self.deletions.insert(topic.to_owned(), (position(record), record.store_timestamp));
        }
        if record.topic != STATE_TOPIC {
            return;
        }
        let lines = str::from_utf8(record.body).unwrap_or_default().lines();
        match properties::get_str(record.properties, property::TAGS).unwrap_or_default() {
            "snapshot-begin" => self.snapshot = Some(Default::default()),
            "snapshot-part" => {
                if let Some((tables, _)) = &mut self.snapshot {
                    tables.apply_all(lines);
                }
            }
            "snapshot-end" => {
                if let Some((tables, since)) = self.snapshot.take() {
                    self.tables = tables;
                    self.tables.apply_all(since.iter().map(String::as_str));
                }
            }
            _ => {
                if let Some((_, since)) = &mut self.snapshot {
                    since.extend(lines.clone().map(str::to_owned));
                }
                self.tables.apply_all(lines);
            }
        }
    }

    /// Whether the message of a topic at this position was deleted with the topic.
    pub(crate) fn is_deleted(&self, topic: &str, position: u64) -> bool {
        self.deletions.get(topic).is_some_and(|(at, _)| position < *at)
    }
}

impl Tables {
    fn apply_all<'l>(&mut self, lines: impl Iterator<Item = &'l str>) {
        for line in lines {
            // A broker also skips the lines that it cannot read.
            let _ = self.apply(line);
        }
    }

    fn apply(&mut self, line: &str) -> Option<()> {
        let (kind, rest) = line.split_once(' ')?;
        let words: Vec<&str> = rest.splitn(5, ' ').collect();
        match (kind, words.as_slice()) {
            ("topic", _) => {
                let config: TopicConfig = json::read(rest.as_bytes()).ok()?;
                let topic = self.topic(&config.topic_name);
                topic.config = Some(config);
            }
            ("static-topic" | "moved-topic", _) => {
                let mapping: TopicQueueMappingDetail = json::read(rest.as_bytes()).ok()?;
                let topic = self.topic(&mapping.topic);
                topic.mapping = Some(mapping);
            }
            ("topic-deleted", &[topic]) => drop(self.topics.remove(topic)),
            ("purged", &[topic, queue_id, offset]) => {
                self.topic(topic).purged.insert(queue_id.parse().ok()?, offset.parse().ok()?);
            }
            ("offset" | "popped", &[group, topic, queue_id, offset]) => {
                let offsets = self.topic(topic).offsets.entry(group.to_owned()).or_default();
                offsets.insert(queue_id.parse().ok()?, offset.parse().ok()?);
            }
            // A group that pops has offsets only in snapshots, and at the end of a backup.
            ("subscribed", &[group, topic, ..]) => {
                self.topic(topic).offsets.entry(group.to_owned()).or_default();
            }
            ("offsets-removed", &[group, topic]) => drop(self.topic(topic).offsets.remove(group)),
            ("offsets-removed", &[group]) => {
                self.topics.values_mut().for_each(|topic| drop(topic.offsets.remove(group)));
            }
            ("timers-delivered", &[due_ms, position, end]) => {
                self.timers.apply(Change::Delivered {
                    due_ms: due_ms.parse().ok()?,
                    position: position.parse().ok()?,
                    end: end.parse().ok()?,
                })
            }
            ("timers-rolled", &[from, to]) => {
                self.timers
                    .apply(Change::Rolled { from: from.parse().ok()?, to: to.parse().ok()? });
            }
            _ => {}
        }
        Some(())
    }

    fn topic(&mut self, name: &str) -> &mut Topic {
        self.topics.entry(name.to_owned()).or_default()
    }
}

impl Topic {
    /// The first offset of a queue that is not purged.
    pub(crate) fn first_offset(&self, queue_id: i32) -> i64 {
        self.purged.get(&queue_id).copied().unwrap_or(0)
    }
}

pub(crate) fn position(record: &Record<'_>) -> u64 {
    record.physical_offset.cast_unsigned()
}

/// The number of messages in a record, which can be a whole batch.
pub(crate) fn messages(record: &Record<'_>) -> i64 {
    let is_batch = record.sys_flag & sys_flag::INNER_BATCH != 0;
    let number = is_batch.then(|| properties::get_number(record.properties, property::INNER_NUM));
    number.flatten().unwrap_or(1_i64).max(1)
}

pub(crate) fn offsets(record: &Record<'_>) -> Range<i64> {
    record.queue_offset..record.queue_offset.saturating_add(messages(record))
}

/// Whether a broker moves the message in the body of this record of the preserved topic to a kept file.
pub(crate) fn is_for_kept_file(record: &Record<'_>) -> bool {
    store::is_for_kept_file(record)
}

/// The message in the body of this record, if it is a preserved or an adopted one.
pub(crate) fn preserved<'r>(record: &Record<'r>) -> Option<Record<'r>> {
    let body = (record.topic == store::PRESERVED_TOPIC).then_some(record.body)?;
    Some(Record::decode(body).ok()?.0)
}
