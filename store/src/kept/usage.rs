//! The disk space of the topics that name their retention.

use std::collections::HashMap;
use std::io;
use std::sync::atomic::Ordering;

use crate::queue::{Queue, units};
use crate::read::types::Access;
use crate::shared::{Core, Store};

/// The number of a queue's newest messages whose mean size stands for all its messages in the log.
const SAMPLE: usize = 128;
/// The number of topics that the error for a full disk names.
const NAMED_MAX: usize = 3;

/// The estimated size of a topic's messages on the local disk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopicBytes {
    pub topic: Box<str>,
    pub bytes: u64,
}

impl Store {
    /// The topics whose messages a full disk cannot delete, the largest first. Reads the disk.
    pub fn promised_bytes(&self) -> io::Result<Vec<TopicBytes>> {
        self.core.promised_bytes()
    }
}

impl Core {
    fn promised_bytes(&self) -> io::Result<Vec<TopicBytes>> {
        let mut by_topic = HashMap::<&str, u64>::new();
        for (_, queue) in self.queues.all() {
            let topic = &*self.queues.topic(queue).name;
            if protocol::light::is_light(topic) || self.promised_ms(topic).is_none() {
                continue;
            }

            let purged_end = queue.state.lock().purged_end();
            let kept: u64 = {
                let catalog = self.kept.tier.catalog.read();
                let spans = catalog.spans(topic, queue.queue_id).iter();
                spans.filter(|span| span.end > purged_end).map(|span| u64::from(span.bytes)).sum()
            };
            // A readable object store takes over the messages of the log.
            let in_log =
                if self.readable_remote().is_some() { 0 } else { self.bytes_in_log(queue)? };
            *by_topic.entry(topic).or_default() += kept + in_log;
        }

        let used = by_topic.into_iter().filter(|(_, bytes)| *bytes > 0);
        let mut topics: Vec<_> =
            used.map(|(topic, bytes)| TopicBytes { topic: topic.into(), bytes }).collect();
        topics.sort_by(|a, b| b.bytes.cmp(&a.bytes).then_with(|| a.topic.cmp(&b.topic)));
        Ok(topics)
    }

    fn bytes_in_log(&self, queue: &Queue) -> io::Result<u64> {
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
        let mut sample: Vec<_> = units(&bytes).filter(|unit| !unit.is_hole()).collect();
        let messages = sample.len().max(1) as u64;
        sample.dedup();

        let sample_bytes: u64 = sample.iter().map(|unit| u64::from(unit.size)).sum();
        Ok(sample_bytes.saturating_mul(backlog.messages.unsigned_abs()) / messages)
    }

    /// Prepares the part of the error for a full disk that names the largest topics. An append cannot measure them.
    pub(crate) fn note_largest(&self, is_short: bool) -> io::Result<()> {
        let mut topics = if is_short { self.promised_bytes()? } else { Vec::new() };
        topics.retain(|topic| topic.bytes >> 20 > 0);

        let Some(owner) = &self.config.owner else { return Ok(()) };
        let describe = |TopicBytes { topic, bytes }: &TopicBytes| {
            format!("{} ({} MiB)", owner.shown_name(topic), bytes >> 20)
        };
        let names: Vec<_> = topics.iter().take(NAMED_MAX).map(describe).collect();
        *self.kept.largest.lock() = (!names.is_empty()).then(|| {
            let names = names.join(", ");
            format!("; the largest topics with their own retention are {names}. Shorten their retention, purge them, or add disk space").into()
        });
        Ok(())
    }
}
