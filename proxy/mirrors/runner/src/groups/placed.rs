//! The offsets that the mirror itself has set at the target. Only these may be moved back after a reset at the source.

use std::collections::BTreeMap;

use mirror::checkpoint;
use serde::{Deserialize, Serialize};
use worker::Queue;

use super::round::{Mode, Round};
use crate::context::Context;

const KEY_PREFIX: &str = "placed/";
/// A large record is stored less often. An outdated record only prevents an offset from being moved back.
const BYTES_PER_MS: usize = 4;

/// The last change of a group in one queue.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Placed {
    /// The offset at the source, and its translation.
    pub(super) source: i64,
    pub(super) target: i64,
    /// The versions of the pop ledgers at the target, by the full name of the popped topic at the source.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) ledgers: BTreeMap<String, i64>,
}

/// The changes of one group, by source queue.
pub(super) type ByQueue = BTreeMap<Queue, Placed>;

#[derive(Debug, Default)]
pub(super) struct Placements {
    /// The stored record of each group, and the earliest time of its next write.
    stored: BTreeMap<String, (ByQueue, i64)>,
    is_loaded: bool,
}

impl Placements {
    pub(super) async fn load(&mut self, context: &Context) -> worker::Result<()> {
        if self.is_loaded {
            return Ok(());
        }
        for (key, row) in context.home.scan(KEY_PREFIX).await? {
            let entries: BTreeMap<String, Placed> =
                serde_json::from_slice(&row.value).unwrap_or_default();
            let queues = entries.into_iter().filter_map(|(key, placed)| {
                let (topic, broker, id) = checkpoint::parse_key(&key)?;
                Some((Queue { topic: topic.to_owned(), broker: broker.to_owned(), id }, placed))
            });
            self.stored.insert(key[KEY_PREFIX.len()..].to_owned(), (queues.collect(), 0));
        }
        self.is_loaded = true;
        Ok(())
    }

    pub(super) fn groups(&self) -> impl Iterator<Item = &String> {
        self.stored.iter().filter(|(_, (placed, _))| !placed.is_empty()).map(|(group, _)| group)
    }

    pub(super) fn of(&self, group: &str) -> ByQueue {
        self.stored.get(group).map(|(placed, _)| placed.clone()).unwrap_or_default()
    }

    pub(super) async fn store(
        &mut self,
        round: &Round<'_>,
        group: &str,
        placed: &ByQueue,
    ) -> worker::Result<()> {
        let is_due = self.stored.get(group).map_or(!placed.is_empty(), |(stored, free_ms)| {
            (round.now_ms >= *free_ms || round.mode != Mode::Running) && stored != placed
        });
        if !is_due {
            return Ok(());
        }
        let key = |queue: &Queue| checkpoint::key(&queue.topic, &queue.broker, queue.id);
        let entries: BTreeMap<_, _> = placed.iter().map(|(queue, it)| (key(queue), it)).collect();
        let value = serde_json::to_vec(&entries).map_err(|error| error.to_string())?;
        round.context.home.put(&format!("{KEY_PREFIX}{group}"), &value).await?;
        let free_ms = round.now_ms + (value.len() / BYTES_PER_MS) as i64;
        self.stored.insert(group.to_owned(), (placed.clone(), free_ms));
        Ok(())
    }
}
