//! Finds the messages that have passed their time, and stay because a reader still awaits them.
//!
//! The owner names the first awaited offset of each queue. A light queue only refers to the records of other topics, so
//! its reader also holds these topics in each file that has one of its awaited messages.

use std::collections::{HashMap, HashSet};
use std::io;
use std::ops::ControlFlow;

use protocol::light;
use protocol::record::Record;

use crate::log::segment::Segment;
use crate::queue::Queue;
use crate::shared::Core;
use crate::tier::catalog::{Catalog, Span};
use crate::tier::settings::Owner;

/// The awaited offset ranges of one catalog.
#[derive(Debug)]
pub(crate) struct Awaited<'a> {
    owner: &'a dyn Owner,
    /// For each parent of lite topics, the files with awaited messages of these.
    files_of_parents: HashMap<Box<str>, HashSet<u64>>,
    /// The files with awaited messages of other light queues, which can belong to any topic.
    files: HashSet<u64>,
}

impl<'a> Awaited<'a> {
    pub(crate) fn new(owner: &'a dyn Owner, catalog: &Catalog) -> Self {
        let mut files_of_parents = HashMap::<Box<str>, HashSet<u64>>::new();
        let mut files = HashSet::new();
        for (topic, queue_id, spans) in catalog.queues().filter(|queue| light::is_light(queue.0)) {
            let from = owner.awaited_from(topic, queue_id);
            let awaited = spans.iter().filter(|span| span.end > from).map(Span::object);
            match light::lite_topic(topic) {
                Some((parent, _)) => {
                    files_of_parents.entry(parent.into()).or_default().extend(awaited);
                }
                None => files.extend(awaited),
            }
        }
        Self { owner, files_of_parents, files }
    }

    /// The number of ranges at the start of `spans` that no reader awaits.
    pub(crate) fn unawaited(&self, topic: &str, queue_id: i32, spans: &[Span]) -> usize {
        if spans.is_empty() {
            return 0;
        }

        let from = self.owner.awaited_from(topic, queue_id);
        let of_lite_topics = self.files_of_parents.get(topic);
        let is_free = |span: &&Span| {
            span.end <= from
                && !self.files.contains(&span.object())
                && of_lite_topics.is_none_or(|files| !files.contains(&span.object()))
        };
        spans.iter().take_while(is_free).count()
    }
}

impl Core {
    /// See [`Owner::awaited_from`].
    pub(super) fn awaited_from(&self, topic: &str, queue_id: i32) -> i64 {
        self.config.owner.as_ref().map_or(i64::MAX, |owner| owner.awaited_from(topic, queue_id))
    }

    /// The first awaited offset of a queue, if a log file has such a message.
    pub(super) fn awaited_in(&self, segment: &Segment, queue: &Queue) -> io::Result<Option<i64>> {
        let from = self.awaited_from(&self.queues.topic(queue).name, queue.queue_id);
        if from == i64::MAX {
            return Ok(None);
        }

        let from = from.max(queue.state.lock().purged_end());
        let first = self.unit_from(queue, from)?;
        Ok(first.filter(|(_, unit)| unit.position < segment.end()).map(|(offset, _)| offset))
    }

    /// The topics whose messages in a log file must stay for the readers of light queues.
    pub(super) fn topics_of_light_readers(
        &self,
        segment: &Segment,
        queues: &[&Queue],
    ) -> io::Result<HashSet<Box<str>>> {
        let mut topics = HashSet::new();
        for queue in queues {
            let name = &*self.queues.topic(queue).name;
            if !light::is_light(name) || self.awaited_in(segment, queue)?.is_none() {
                continue;
            }
            if let Some((parent, _)) = light::lite_topic(name) {
                topics.insert(parent.into());
                continue;
            }

            segment.with_whole(|log| {
                self.each_record(queue, 0, &mut |_, unit| {
                    if unit.position >= segment.end() {
                        return ControlFlow::Break(());
                    }
                    let start = unit.position.checked_sub(segment.base);
                    let record =
                        start.and_then(|start| Record::decode(&log[start as usize..]).ok());
                    topics.extend(record.map(|(record, _)| Box::<str>::from(record.topic)));
                    ControlFlow::Continue(())
                })
            })?;
        }
        Ok(topics)
    }
}
