//! The disk space of the topics that name their retention or have awaited messages, and the topics that fill a disk.

use std::cmp::Reverse;
use std::collections::{BTreeSet, HashMap};
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use protocol::light;

use crate::kept::select::is_held;
use crate::queue::sizes::stored_bytes;
use crate::queue::{Queue, units};
use crate::read::types::Access;
use crate::shared::{Core, Store};
use crate::tier::settings::Owner;

/// The number of a queue's newest messages whose mean size stands for all its messages in the log.
const SAMPLE: usize = 128;
/// The number of topics that the error for a full disk names, and the number of readers for each of them.
const NAMED_MAX: usize = 3;
/// For that error, the size in the log is estimated for this many of the longest queues.
const MEASURED_MAX: usize = 4096;

/// The estimated size of a topic's messages on the local disk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopicBytes {
    pub topic: Box<str>,
    pub bytes: u64,
}

impl Store {
    /// The messages that outlive their log files, by topic, the largest first: all of a topic that names its retention,
    /// and the kept ones that readers await. Reads the disk.
    pub fn promised_bytes(&self) -> io::Result<Vec<TopicBytes>> {
        self.core.promised_bytes()
    }

    /// While disk space is low, a clause that names the largest topics, their readers and the remedies.
    pub fn largest_topics(&self) -> Option<Arc<str>> {
        self.core.kept.largest.lock().clone()
    }
}

fn largest_first(by_topic: HashMap<&str, u64>) -> Vec<TopicBytes> {
    let used = by_topic.into_iter().filter(|(_, bytes)| *bytes > 0);
    let mut topics: Vec<_> =
        used.map(|(topic, bytes)| TopicBytes { topic: topic.into(), bytes }).collect();
    topics.sort_by(|a, b| b.bytes.cmp(&a.bytes).then_with(|| a.topic.cmp(&b.topic)));
    topics
}

impl Core {
    /// The queues that have records of their own, with their topics.
    fn measurable_queues(&self) -> impl Iterator<Item = (&str, &Queue)> {
        let queues = self.queues.all().map(|(_, queue)| (&*self.queues.topic(queue).name, queue));
        queues.filter(|(topic, _)| !light::is_light(topic) && !is_held(topic))
    }

    fn promised_bytes(&self) -> io::Result<Vec<TopicBytes>> {
        let mut by_topic = HashMap::<&str, u64>::new();
        for (topic, queue) in self.measurable_queues() {
            if self.promised_ms(topic).is_some() {
                *by_topic.entry(topic).or_default() +=
                    self.kept_bytes(topic, queue, 0) + self.bytes_in_log(queue)?;
            } else if self.kept_bytes(topic, queue, 0) > 0 {
                let from = self.awaited_from(topic, queue.queue_id);
                *by_topic.entry(topic).or_default() += self.kept_bytes(topic, queue, from);
            }
        }
        Ok(largest_first(by_topic))
    }

    /// The size of all topics, without the records that the broker holds for them.
    fn stored_bytes(&self) -> io::Result<HashMap<&str, u64>> {
        let mut by_topic = HashMap::<&str, u64>::new();
        let mut in_log = Vec::new();
        for (topic, queue) in self.measurable_queues() {
            let kept = self.kept_bytes(topic, queue, 0);
            if kept > 0 {
                *by_topic.entry(topic).or_default() += kept;
            }

            let state = queue.state.lock();
            let messages = state.end() - state.min.max(state.purged_end());
            in_log.extend((messages > 0).then_some((messages, topic, queue)));
        }

        in_log.sort_unstable_by_key(|(messages, ..)| Reverse(*messages));
        for (_, topic, queue) in in_log.into_iter().take(MEASURED_MAX) {
            *by_topic.entry(topic).or_default() += self.bytes_in_log(queue)?;
        }
        Ok(by_topic)
    }

    /// The size of a queue's kept ranges that end after an offset.
    fn kept_bytes(&self, topic: &str, queue: &Queue, from: i64) -> u64 {
        let from = from.max(queue.state.lock().purged_end());
        let catalog = self.kept.tier.catalog.read();
        let spans = catalog.spans(topic, queue.queue_id).iter();
        spans.filter(|span| span.end > from).map(|span| u64::from(span.bytes)).sum()
    }

    pub(super) fn bytes_in_log(&self, queue: &Queue) -> io::Result<u64> {
        // A readable object store takes over the messages of the log.
        if self.readable_remote().is_some() {
            return Ok(0);
        }

        let end = queue.max.load(Ordering::Acquire);
        let backlog = {
            let state = queue.state.lock();
            state.backlog(state.purged_end(), end)
        };

        let mut bytes = Vec::new();
        self.units(
            queue,
            backlog.first.max(end - SAMPLE as i64),
            SAMPLE,
            Access::Blocking,
            &mut bytes,
        )?;
        let sample: Vec<_> = units(&bytes).filter(|unit| !unit.is_hole()).collect();
        let messages = sample.len().max(1) as u64;
        Ok(stored_bytes(&sample).saturating_mul(backlog.messages.unsigned_abs()) / messages)
    }

    /// Prepares the part of the error for a full disk that names the largest topics. An append cannot measure them.
    pub(crate) fn note_largest(&self) -> io::Result<()> {
        let owner = self.config.owner.as_deref().filter(|_| self.is_filling());
        let clause = owner.map(|owner| self.describe_largest(owner)).transpose()?.flatten();
        let shows_names = owner.is_some_and(|owner| owner.shows_names());
        let for_senders = clause.as_deref().map(|clause| match shows_names {
            true => clause,
            false => "; `ferromq doctor` shows the largest topics to an administrator",
        });
        *self.kept.largest_for_senders.lock() = for_senders.map(Arc::from);
        *self.kept.largest.lock() = clause.map(Arc::from);
        Ok(())
    }

    /// Whether sends are refused for lack of space, or may be soon.
    pub(crate) fn is_filling(&self) -> bool {
        self.is_short_of_space() || self.disk_monitor.is_near_margin()
    }

    fn describe_largest(&self, owner: &dyn Owner) -> io::Result<Option<String>> {
        let compacted = owner.compacted_topics();
        let delayed = owner.delayed_bytes();
        let mut by_topic = self.stored_bytes()?;
        for topic in &compacted {
            *by_topic.entry(topic).or_default() += owner.preserved_bytes(topic);
        }
        for (topic, bytes) in &delayed {
            *by_topic.entry(topic).or_default() += bytes;
        }
        let mut topics = largest_first(by_topic);
        topics.retain(|topic| topic.bytes >> 20 > 0);

        let mut names = Vec::new();
        let mut remedies = BTreeSet::new();
        for TopicBytes { topic, bytes } in topics.iter().take(NAMED_MAX) {
            let is_mostly_delayed = |it: &(String, u64)| *it.0 == **topic && it.1 >= bytes / 2;
            let (kind, remedy) = if delayed.iter().any(is_mostly_delayed) {
                (", delayed", Remedy::Cancel)
            } else if compacted.iter().any(|it| **it == **topic) {
                (", compacted", Remedy::Delete)
            } else {
                ("", Remedy::Purge)
            };
            remedies.insert(remedy);

            let mut holders = owner.holders(topic);
            holders.truncate(NAMED_MAX);
            let waiting = if holders.is_empty() { "" } else { ", waiting for " };
            let holders = holders.join(" and ");
            let name = owner.shown_name(topic);
            names.push(format!("{name} ({} MiB{kind}{waiting}{holders})", bytes >> 20));
        }
        if names.is_empty() {
            return Ok(None);
        }

        let advice = remedies.iter().map(|remedy| match remedy {
            Remedy::Cancel => "cancel the delayed messages or delete their topic",
            Remedy::Delete => "delete a compacted topic",
            Remedy::Purge if remedies.len() == 1 => {
                "purge them, shorten their retention, run or delete the readers for which they wait"
            }
            Remedy::Purge => {
                "purge the other topics, shorten their retention, run or delete the readers for which they wait"
            }
        });
        let mut advice = Vec::from_iter(advice).join(", ");
        advice[..1].make_ascii_uppercase();
        Ok(Some(format!(
            "; the largest topics are {}. {advice}, or add disk space",
            names.join(", ")
        )))
    }
}

/// The action that frees the space of a topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Remedy {
    Cancel,
    Delete,
    Purge,
}
