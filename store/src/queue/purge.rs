//! Hides the oldest messages of a queue before retention deletes their log files.
//!
//! The store keeps these offsets only in memory. The broker records them in its state, and sets them again at each start.

use std::io;
use std::sync::atomic::Ordering;

use protocol::light;
use protocol::record::{Record, sys_flag};

use crate::log::replication::QueueEnd;
use crate::queue::QueueRef;
use crate::queue::deletion::{SYSTEM_TOPIC, deleted_topic};
use crate::read::types::Access;
use crate::shared::{Core, Store};

/// The queue id that stands for all queues of a deleted topic.
const ALL_QUEUES: i32 = -1;

impl Store {
    /// Makes the messages before `offset` unreadable, as if they had expired. An offset of 0 shows them again.
    pub fn set_purged(&self, queue: QueueRef, offset: i64) {
        self.core.queues.queue(queue).state.lock().purged = offset;
        self.core.expiries.fetch_add(1, Ordering::AcqRel);
    }

    /// The offset before which the messages of a queue are purged.
    pub fn purged(&self, queue: QueueRef) -> i64 {
        self.core.queues.queue(queue).state.lock().purged_end()
    }

    /// Each queue that has purged messages, with the offset that was set for it.
    pub fn all_purged(&self) -> Vec<(QueueRef, i64)> {
        let offsets = self.core.queues.all().map(|(id, queue)| (id, queue.state.lock().purged));
        offsets.filter(|(_, offset)| *offset > 0).collect()
    }

    /// The purges, expiries and topic deletions that a replica may lack if its log ends at `position`. All are durable
    /// when the call returns. Reads the disk.
    pub fn purges_for_replica(&self, position: u64) -> io::Result<Vec<QueueEnd>> {
        let core = &self.core;
        let purged = self.all_purged().into_iter().chain(self.all_expired()).map(|(queue, end)| {
            let (topic, queue_id) = self.queue_name(queue);
            QueueEnd { topic: topic.into(), queue_id, end }
        });
        let mut purges: Vec<QueueEnd> = purged.collect();

        if let Some(queue) = core.queues.find(SYSTEM_TOPIC, 0).map(|id| core.queues.queue(id)) {
            let mut offset = core.first_at_or_after(queue, position)?.map_or(0, |(_, first)| first);
            while let Some((at, unit)) = core.unit_from(queue, offset)? {
                let bytes = core.message_at(unit.position, Access::Blocking)?.unwrap_or_default();
                let topic = Record::decode(&bytes).ok().and_then(|(it, _)| deleted_topic(&it));
                // An earlier deletion concerns a predecessor of the topic that the replica has.
                if let Some(topic) =
                    topic.filter(|it| unit.position >= position && !light::is_light(it))
                {
                    purges.push(QueueEnd {
                        topic: topic.into(),
                        queue_id: ALL_QUEUES,
                        end: i64::MAX,
                    });
                }
                offset = at + 1;
            }
        }

        self.flush().map_err(io::Error::other)?;
        Ok(purges)
    }

    /// Each queue whose oldest messages have expired without a purge, with their end. A replica that lags behind still
    /// keeps them for readers that have continued or were deleted.
    fn all_expired(&self) -> Vec<(QueueRef, i64)> {
        let core = &self.core;
        // An object store or a kept file without an index may have messages before the first known offset.
        let is_known = !self.is_tiered() && core.kept.tier.catalog.read().unindexed.is_empty();
        let Some(owner) = core.config.owner.as_ref().filter(|_| is_known) else {
            return Vec::new();
        };

        let expired = |queue: QueueRef| {
            let (topic, queue_id) = self.queue_name(queue);
            if !owner.shares_first_offsets(topic) || owner.reserved_ms(topic) == Some(i64::MAX) {
                return None;
            }

            // The replica may have awaited messages that this store never had.
            let end = self.first_offset(queue).min(owner.awaited_from(topic, queue_id));
            (end > self.purged(queue)).then_some((queue, end))
        };
        core.queues.all().filter_map(|(queue, _)| expired(queue)).collect()
    }

    /// Whether [`Store::purge_ahead`] would hide a message.
    pub fn is_affected_by(&self, purge: &QueueEnd) -> bool {
        self.queues_of(&purge.topic).into_iter().any(|(queue_id, queue)| {
            [queue_id, ALL_QUEUES].contains(&purge.queue_id)
                && self.oldest_offset(queue) < purge.end.min(self.next_offset(queue))
        })
    }

    /// Applies an entry of [`Store::purges_for_replica`] to the messages that this replica has now.
    pub fn purge_ahead(&self, purge: &QueueEnd) {
        for (queue_id, queue) in self.queues_of(&purge.topic) {
            let mut state = self.core.queues.queue(queue).state.lock();
            let end = purge.end.min(state.end());
            if [queue_id, ALL_QUEUES].contains(&purge.queue_id) && end > state.purged {
                state.purged = end;
                self.core.expiries.fetch_add(1, Ordering::AcqRel);
            }
        }
    }

    /// Whether a message that was found by its position or its key is purged.
    pub fn is_purged(&self, record: &Record<'_>) -> bool {
        let queue = self.find_queue(record.topic, record.queue_id);
        sys_flag::enters_queue(record.sys_flag)
            && queue.is_some_and(|queue| (0..self.purged(queue)).contains(&record.queue_offset))
    }
}

impl Core {
    /// The offset after the last purged message of a queue.
    pub(crate) fn purged_end(&self, topic: &str, queue_id: i32) -> i64 {
        let queue = self.queues.find(topic, queue_id);
        queue.map_or(0, |queue| self.queues.queue(queue).state.lock().purged_end())
    }
}
