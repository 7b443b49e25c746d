//! The catalog, which maps the offsets of each queue to objects, and tracks which of them have expired.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use protocol::light;
use protocol::name::{
    REVIVE_TOPIC_PREFIX, SCHEDULE_TOPIC, TRANSACTION_HALF_TOPIC, TRANSACTION_OP_TOPIC,
};

use crate::tier::manifest::{Entry, Manifest};
use crate::tier::object::{Index, Run};

/// The offsets of one queue in one object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Span {
    pub(crate) first: i64,
    pub(crate) end: i64,
    /// The log position of the first message.
    pub(crate) position: u64,
    /// The distance of `position` from that of the object.
    at: u32,
    /// The size of the records.
    pub(crate) bytes: u32,
    pub(crate) first_ms: i64,
    pub(crate) newest_ms: i64,
}

impl Span {
    fn of(entry: &Entry, run: &Run) -> Span {
        let Run { first, end, position, first_ms, newest_ms, .. } = *run;
        let at = (position - entry.position) as u32;
        Span { first, end, position, at, bytes: run.bytes() as u32, first_ms, newest_ms }
    }

    /// The position of the object that has these messages, which identifies it.
    pub(crate) fn object(&self) -> u64 {
        self.position - u64::from(self.at)
    }
}

/// The offset ranges of a queue, in offset order. They do not overlap.
pub(crate) type Spans = Vec<Span>;

#[derive(Clone, Debug, Default)]
pub(crate) struct Catalog {
    pub(crate) manifest: Manifest,
    topics: HashMap<Arc<str>, HashMap<i32, Spans>>,
    /// For each topic, the retention time that applied when its messages last expired. Their objects may still exist.
    expired_by_ms: HashMap<Arc<str>, i64>,
    /// For each topic, the number of its ranges in kept files, including those that are deleted or have expired.
    stored_runs: HashMap<Arc<str>, usize>,
    /// The positions of the listed kept files whose index is lost. They may have any offset that no range has.
    pub(crate) unindexed: BTreeSet<u64>,
}

/// Whether the topic holds internal broker state. Clients never read such a topic, and the broker reads it only from the
/// local log.
pub(crate) fn is_internal_topic(topic: &str) -> bool {
    topic.starts_with("rmq_sys_ferromq_") || topic == "rmq_sys_wheel_timer"
}

/// Whether the broker itself consumes the topic.
pub(crate) fn is_read_by_broker(topic: &str) -> bool {
    is_internal_topic(topic)
        || [SCHEDULE_TOPIC, TRANSACTION_HALF_TOPIC, TRANSACTION_OP_TOPIC].contains(&topic)
        || topic.starts_with(REVIVE_TOPIC_PREFIX)
}

impl Catalog {
    pub(crate) fn spans(&self, topic: &str, queue_id: i32) -> &[Span] {
        self.topics.get(topic).and_then(|queues| queues.get(&queue_id)).map_or(&[], Vec::as_slice)
    }

    /// The queue's offset range in the object that contains `offset`, or else in the next object.
    pub(crate) fn find(&self, topic: &str, queue_id: i32, offset: i64) -> Option<Span> {
        let spans = self.spans(topic, queue_id);
        spans.get(spans.partition_point(|span| span.end <= offset)).copied()
    }

    /// Every queue that has messages in the object store.
    pub(crate) fn queues(&self) -> impl Iterator<Item = (&Arc<str>, i32, &Spans)> {
        let queues = self.topics.iter();
        queues.flat_map(|(topic, queues)| queues.iter().map(move |(id, spans)| (topic, *id, spans)))
    }

    /// Adds an object to the catalog. The object's log file must come after all others in the catalog.
    pub(crate) fn add(&mut self, entry: Entry, index: &Index) {
        for run in index.runs.iter().filter(|run| run.end > run.first) {
            if self.manifest.is_deleted(&run.topic, run.position) {
                continue;
            }
            let queues = self.topics.entry(run.topic.clone()).or_default();
            let spans = queues.entry(run.queue_id).or_default();
            if spans.last().is_some_and(|last| last.end > run.first) {
                // The offsets restarted: a stock broker deleted the topic, which leaves no deletion record.
                spans.clear();
            }
            spans.push(Span::of(&entry, run));
        }
        self.manifest.end = self.manifest.end.max(entry.end());
        self.manifest.entries.push(entry);
    }

    /// The object that has the messages of a range.
    pub(crate) fn entry_of(&self, span: &Span) -> Option<Entry> {
        self.manifest.find(span.object()).copied()
    }

    /// Adds the offsets of a kept file that no other file has. The files may come in any order.
    pub(crate) fn insert(&mut self, entry: Entry, index: &Index) {
        for run in &index.runs {
            *self.stored_runs.entry(run.topic.clone()).or_default() += 1;
        }
        for run in index.runs.iter().filter(|run| run.end > run.first) {
            if !self.manifest.is_deleted(&run.topic, run.position) {
                let queues = self.topics.entry(run.topic.clone()).or_default();
                fill_gaps(queues.entry(run.queue_id).or_default(), Span::of(&entry, run));
            }
        }
        self.manifest.put(entry);
    }

    /// Frees the spare capacity of the lists of ranges, which can be as large as their contents.
    pub(crate) fn shrink_to_fit(&mut self) {
        self.topics.values_mut().flat_map(HashMap::values_mut).for_each(Vec::shrink_to_fit);
    }

    /// Removes a kept file with its offsets.
    pub(crate) fn remove(&mut self, entry: &Entry, index: &Index) {
        for run in &index.runs {
            self.retain(&run.topic, run.queue_id, |span| span.object() != entry.position);
        }
        self.manifest.entries.retain(|other| other != entry);
        self.uncount(index);
    }

    /// Notes that the ranges of a kept file are no longer stored.
    pub(crate) fn uncount(&mut self, index: &Index) {
        for run in &index.runs {
            self.stored_runs.entry(run.topic.clone()).and_modify(|runs| *runs -= 1);
        }
    }

    /// Forgets the deletions before the start of the log, unless a kept file has records of their topic.
    pub(crate) fn forget_deletions_before(&mut self, log_start: u64) {
        if !self.unindexed.is_empty() {
            return;
        }

        self.stored_runs.retain(|_, runs| *runs > 0);
        let stored_runs = &self.stored_runs;
        self.manifest
            .deleted
            .retain(|topic, position| *position > log_start || stored_runs.contains_key(&**topic));
    }

    /// Removes the offset ranges of a queue that are not wanted.
    pub(crate) fn retain(&mut self, topic: &str, queue_id: i32, is_wanted: impl Fn(&Span) -> bool) {
        let Some(queues) = self.topics.get_mut(topic) else { return };
        let Some(spans) = queues.get_mut(&queue_id) else { return };

        spans.retain(is_wanted);
        if spans.is_empty() {
            queues.remove(&queue_id);
        }
        if queues.is_empty() {
            self.topics.remove(topic);
        }
    }

    /// Removes the messages of a topic that were stored before the log position of its deletion.
    pub(crate) fn delete_topic(&mut self, topic: &str, position: u64) {
        self.manifest.delete_topic(topic, position);
        if let Some(queues) = self.topics.get_mut(topic) {
            queues.retain(|_, spans| {
                spans.retain(|span| span.position >= position);
                !spans.is_empty()
            });
            if queues.is_empty() {
                self.topics.remove(topic);
            }
        }
    }

    /// Removes the objects that `manifest` does not list, and their queue offset ranges.
    pub(crate) fn keep_named(&mut self, manifest: &Manifest) {
        self.manifest.entries.retain(|entry| manifest.names(entry));
        self.manifest.forget_deletions();
        self.topics.retain(|_, queues| {
            queues.retain(|_, spans| {
                spans.retain(|span| manifest.entry_at(span.position).is_some());
                !spans.is_empty()
            });
            !queues.is_empty()
        });
    }

    /// Removes all offset ranges of a queue from the catalog.
    pub(crate) fn forget(&mut self, topic: &str, queue_id: i32) {
        if let Some(queues) = self.topics.get_mut(topic) {
            queues.remove(&queue_id);
        }
    }

    /// Whether a topic's messages expired under a shorter retention time than it has now.
    pub(crate) fn has_expired_early(&self, reserved_ms: impl Fn(&str) -> i64) -> bool {
        self.expired_by_ms.iter().any(|(topic, by_ms)| reserved_ms(topic) > *by_ms)
    }

    /// Removes the offset ranges that have exceeded their topic's retention time, and returns their number.
    /// `unawaited` says how many of a queue's old ranges may go.
    pub(crate) fn expire(
        &mut self,
        now_ms: i64,
        reserved_ms: impl Fn(&str) -> i64,
        unawaited: impl Fn(&str, i32, &[Span]) -> usize,
    ) -> usize {
        let mut gone = 0;
        self.topics.retain(|topic, queues| {
            let by_ms = reserved_ms(topic);
            let gone_before = gone;
            let before_ms = now_ms.saturating_sub(by_ms);
            queues.retain(|queue_id, spans| {
                let old = spans.iter().take_while(|span| span.newest_ms < before_ms).count();
                let old = unawaited(topic, *queue_id, &spans[..old]);
                spans.drain(..old);
                gone += old;
                !spans.is_empty()
            });
            // Do not track light queues: they are numerous, and use the retention time of their parent topic.
            if gone > gone_before && !light::is_light(topic) {
                self.expired_by_ms.insert(topic.clone(), by_ms);
            }
            !queues.is_empty()
        });
        gone
    }
}

/// Inserts the parts of `new` that `spans` lack.
fn fill_gaps(spans: &mut Spans, new: Span) {
    let mut first = new.first;
    let mut at = spans.partition_point(|span| span.end <= first);
    while first < new.end {
        let next = spans.get(at).copied();
        let end = next.map_or(new.end, |next| next.first.min(new.end));
        if first < end {
            spans.insert(at, Span { first, end, ..new });
            at += 1;
        }
        first = next.map_or(new.end, |next| next.end);
        at += 1;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_offset_that_several_kept_files_have_is_listed_once() {
        let span = |first, end| Span {
            first,
            end,
            position: 0,
            at: 0,
            bytes: 0,
            first_ms: 0,
            newest_ms: 0,
        };
        for ((first, end), expected) in [
            ((40, 50), vec![(10, 20), (30, 40), (40, 50)]),
            ((0, 5), vec![(0, 5), (10, 20), (30, 40)]),
            ((12, 18), vec![(10, 20), (30, 40)]),
            ((15, 35), vec![(10, 20), (20, 30), (30, 40)]),
            ((0, 45), vec![(0, 10), (10, 20), (20, 30), (30, 40), (40, 45)]),
        ] {
            let mut spans = vec![span(10, 20), span(30, 40)];
            fill_gaps(&mut spans, span(first, end));
            assert_eq!(Vec::from_iter(spans.iter().map(|span| (span.first, span.end))), expected);
        }
    }
}
