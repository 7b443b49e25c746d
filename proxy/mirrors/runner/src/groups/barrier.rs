//! Holds offsets back until the retries of the messages that they have passed are at the target.
//!
//! A consumer that fails returns the message to the broker, and then commits an offset behind it.
//! The retry waits in a delay queue and later enters a retry topic. The barrier checks these two
//! places in that order, and reads the end of each only after the previous step, so a retry that
//! moves in the meantime is found in the second place. A message that has no attempts left enters
//! the dead-letter topic, which is checked like a retry topic.

use std::collections::BTreeSet;
use std::sync::Arc;

use backend::Failed;
use protocol::header::offset::{GetMaxOffset, GetMinOffset};
use protocol::header::pull::PullMessage;
use protocol::name::{DEAD_LETTER_PREFIX, dead_letter_topic, retry_topic};
use protocol::namespace::{self, POP_SEPARATORS};
use protocol::reply::ReplyCode;
use remoting::pool::successful;
use worker::Queue;

use super::round::{Round, concurrently};
use super::snapshot::Snapshot;
use crate::site::{Site, TIMEOUT, unless_denied};
use crate::{discovery, held};

/// The number of a group's retry queues that are checked on a broker before they are mapped.
const UNMAPPED_QUEUES_MAX: i32 = 64;

#[derive(Debug)]
pub(super) struct Barrier {
    /// The snapshot that may be translated once the barrier has passed.
    pub(super) snapshot: Snapshot,
    stage: Stage,
}

#[derive(Debug)]
enum Stage {
    Delayed(Arc<held::Ends>),
    /// The source's retry queues that are not copied far enough, with their ends.
    Retries(Vec<(Queue, i64)>),
}

impl Barrier {
    /// `ends` must have been read after `snapshot`.
    pub(super) fn new(snapshot: Snapshot, ends: Arc<held::Ends>) -> Self {
        Self { snapshot, stage: Stage::Delayed(ends) }
    }

    /// `popped` are the full names of the topics that the group pops from RocketMQ.
    pub(super) async fn has_passed(
        &mut self,
        round: &Round<'_>,
        group: &str,
        popped: &BTreeSet<String>,
    ) -> worker::Result<bool> {
        let context = round.context;
        if let Stage::Delayed(ends) = &self.stage {
            let reached = Box::pin(held::reached(context, ends)).await;
            if !reached.map_err(|failed| context.target.describe(&failed))? {
                return Ok(false);
            }

            let queues = self.retry_queues(round, group, popped);
            let reads: Vec<_> =
                queues.iter().map(|queue| self.open_end(&context.source, queue)).collect();
            let mut open = Vec::new();
            for (queue, end) in queues.iter().zip(concurrently(reads).await) {
                let end = end.map_err(|failed| context.source.describe(&failed))?;
                open.extend(end.map(|end| (queue.clone(), end)));
            }
            self.stage = Stage::Retries(open);
        }

        let Stage::Retries(open) = &mut self.stage else { return Ok(false) };
        while let Some((queue, end)) = open.last() {
            let name = context.source.short_name(&queue.topic).unwrap_or_default();
            let links = round.topics.get(&name).map_or(&[][..], |topic| &topic.links);
            let link = links.iter().find(|link| link.source == *queue);
            let is_copied = match link {
                Some(link) => round.progress(link, 0).await?.copied >= *end,
                None => false,
            };

            if !is_copied && !Box::pin(is_left_out(&context.source, queue, *end)).await? {
                if link.is_none() {
                    Box::pin(discovery::named(context, &[name])).await?;
                }
                return Ok(false);
            }
            open.pop();
        }
        Ok(true)
    }

    /// The queues that can contain retries or dead letters of the group, on the brokers from which
    /// it consumes.
    fn retry_queues(
        &self,
        round: &Round<'_>,
        group: &str,
        popped: &BTreeSet<String>,
    ) -> BTreeSet<Queue> {
        let source = &round.context.source;
        let count = round.catalog.config(group).map_or(1, |config| config.retry_queue_nums);
        let mut topics =
            vec![(source.full_name(&retry_topic(group)), count.clamp(1, UNMAPPED_QUEUES_MAX))];
        topics.push((source.full_name(&dead_letter_topic(group)), 1));
        for topic in popped.iter().filter_map(|topic| source.short_name(topic)) {
            let name = |separator| {
                namespace::pop_retry_topic(source.namespace(), group, separator, &topic)
            };
            topics.extend(POP_SEPARATORS.map(|separator| (name(separator), 1)));
        }

        let read = self.snapshot.offsets.keys();
        let brokers: BTreeSet<String> = read.map(|queue| source.current_broker(queue)).collect();
        let mut queues = BTreeSet::new();
        for (topic, count) in topics {
            let mapped = source.short_name(&topic).and_then(|name| round.topics.get(&name));
            let mapped = mapped.into_iter().flat_map(|topic| &topic.links).map(|link| &link.source);
            queues.extend(mapped.filter(|queue| brokers.contains(&queue.broker)).cloned());
            for broker in &brokers {
                queues.extend((0..count).map(|id| Queue {
                    topic: topic.clone(),
                    broker: broker.clone(),
                    id,
                }));
            }
        }
        queues
    }

    /// Returns the end of a retry queue, if the queue has messages that the group has not passed.
    async fn open_end(&self, site: &Site, queue: &Queue) -> Result<Option<i64>, Failed> {
        let topic = queue.topic.clone();
        let queue_id = queue.id;
        let request = GetMaxOffset { topic: topic.clone(), queue_id, committed: true };
        let end = match site.ask(&queue.broker, &request).await {
            Err(failed) if failed.has_code(ReplyCode::TopicNotExist) => 0,
            Err(failed) if is_dead_letter_denial(queue, &failed) => 0,
            outcome => outcome?.0.offset,
        };
        if end <= self.snapshot.committed(queue) {
            return Ok(None);
        }

        let first = site.ask(&queue.broker, &GetMinOffset { topic, queue_id }).await?.0.offset;
        Ok((first < end).then_some(end))
    }
}

/// Whether a queue has dead letters that the mirror may not read. Offsets would wait for them
/// without end.
async fn is_left_out(site: &Site, queue: &Queue, end: i64) -> worker::Result<bool> {
    if !queue.topic.starts_with(DEAD_LETTER_PREFIX) {
        return Ok(false);
    }

    let request = PullMessage::everything(&site.reader_group(), &queue.topic, queue.id, end, 1);
    match site.pull(&queue.broker, &request, TIMEOUT).await.and_then(successful) {
        Ok(_) => Ok(false),
        Err(failed @ Failed::Refused { .. }) => {
            Ok(is_dead_letter_denial(queue, &failed) || failed.has_code(ReplyCode::TopicNotExist))
        }
        Err(failed) => Err(site.describe(&failed)),
    }
}

fn is_dead_letter_denial(queue: &Queue, failed: &Failed) -> bool {
    // RocketMQ 4 reports a denial of its access control as a system error.
    let is_old =
        matches!(failed, Failed::Refused { remark, .. } if remark.contains("AclException"));
    queue.topic.starts_with(DEAD_LETTER_PREFIX)
        && (is_old || matches!(unless_denied::<()>(Err(failed.clone())), Ok(None)))
}
