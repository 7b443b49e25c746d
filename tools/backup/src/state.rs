//! The topics of a broker, which are rebuilt from the records of its log in their order (pure).

use std::collections::{BTreeMap, HashMap};

use broker::state::events::Event;
use broker::state::journal;
use protocol::body::{TopicConfig, TopicQueueMappingDetail};
use protocol::properties::{self, name as property};
use protocol::record::Record;

/// The state after the records that were applied.
#[derive(Debug, Default)]
pub(crate) struct State {
    pub(crate) tables: Tables,
    /// The log position and the store time of the last deletion of each topic.
    pub(crate) deletions: HashMap<String, (u64, i64)>,
    /// A snapshot whose end has not been read, and the changes since its beginning, which are newer than all its parts.
    snapshot: Option<(Tables, Vec<Event>)>,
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
        if record.topic != journal::TOPIC {
            return;
        }
        let events =
            str::from_utf8(record.body).unwrap_or_default().lines().filter_map(Event::read);
        match properties::get_str(record.properties, property::TAGS).unwrap_or_default() {
            journal::BEGIN => self.snapshot = Some(Default::default()),
            journal::PART => {
                if let Some((tables, _)) = &mut self.snapshot {
                    events.for_each(|event| tables.apply(event));
                }
            }
            journal::END => {
                if let Some((tables, since)) = self.snapshot.take() {
                    self.tables = tables;
                    since.into_iter().for_each(|event| self.tables.apply(event));
                }
            }
            _ => {
                for event in events {
                    if let Some((_, since)) = &mut self.snapshot {
                        since.push(event.clone());
                    }
                    self.tables.apply(event);
                }
            }
        }
    }

    /// Whether the message of a topic at this position was deleted with the topic.
    pub(crate) fn is_deleted(&self, topic: &str, position: u64) -> bool {
        self.deletions.get(topic).is_some_and(|(at, _)| position < *at)
    }
}

impl Tables {
    fn apply(&mut self, event: Event) {
        match event {
            Event::Topic(config) => {
                let topic = self.topic(config.topic_name.clone());
                topic.config = Some(config);
            }
            Event::StaticTopic(mapping) => {
                let topic = self.topic(mapping.topic.clone());
                topic.mapping = Some(mapping);
            }
            Event::TopicDeleted(topic) => drop(self.topics.remove(&topic)),
            Event::Purged { topic, queue_id, offset } => {
                self.topic(topic).purged.insert(queue_id, offset);
            }
            Event::Offset { group, topic, queue_id, offset } => {
                self.topic(topic).offsets.entry(group).or_default().insert(queue_id, offset);
            }
            // Only snapshots have the offsets of a group that pops.
            Event::Subscribed { group, topic, .. } => {
                self.topic(topic).offsets.entry(group).or_default();
            }
            Event::OffsetsRemoved { group, topic: Some(topic) } => {
                self.topic(topic).offsets.remove(&group);
            }
            Event::OffsetsRemoved { group, topic: None } => {
                self.topics.values_mut().for_each(|topic| drop(topic.offsets.remove(&group)));
            }
            Event::Timers(change) => self.timers.apply(change),
            _ => {}
        }
    }

    fn topic(&mut self, name: String) -> &mut Topic {
        self.topics.entry(name).or_default()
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

/// The message that compaction has preserved in this record, if it is such a copy.
pub(crate) fn preserved<'r>(record: &Record<'r>) -> Option<Record<'r>> {
    let body = (record.topic == broker::state::compaction::TOPIC).then_some(record.body)?;
    Some(Record::decode(body).ok()?.0)
}
