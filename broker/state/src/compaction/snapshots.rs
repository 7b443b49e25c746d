//! The snapshots of one queue of a compacted topic, for readers that stop at a fixed end.
//!
//! A snapshot is named by its end offset, and has the last message of each key before that offset. Without it, a reader
//! would skip the old message of a key that is written during the read, and stop before the new one.
//!
//! Snapshots exist only in memory. A reader of a lost snapshot gets an error, and never an incomplete result.

use std::collections::BTreeMap;

/// Limit (Consuming): Time for which a broker keeps an unused snapshot of a compacted topic.
const IDLE_MS_MAX: i64 = 3_600_000;
/// Limit (Consuming): Snapshots of one queue of a compacted topic. Beyond it, the least recently used half is dropped.
const SNAPSHOTS_MAX: usize = 1024;
/// Limit (Consuming): Replaced messages in all snapshots of one queue, plus four for each key. Beyond it, the least
/// recently used half of the snapshots is dropped.
const REPLACED_MIN: usize = 65_536;
const REPLACED_PER_KEY: usize = 4;

/// A snapshot cannot be read completely.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "keys of the compacted topic have changed since this read began, and the broker no longer has their former values; \
     read the topic again"
)]
pub struct SnapshotLost;

/// Where a message lies that was kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Location {
    pub position: u64,
    pub size: u32,
}

/// A message that was the last one of its key when a snapshot began.
#[derive(Clone, Copy, Debug)]
pub(super) struct Replaced {
    /// The offset of the key's next message.
    pub(super) by: i64,
    pub(super) is_tombstone: bool,
    pub(super) copy: Option<Location>,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Snapshots {
    /// The time of the last use, by the end offset.
    used_ms: BTreeMap<i64, i64>,
    /// By offset.
    replaced: BTreeMap<i64, Replaced>,
}

impl Snapshots {
    /// Begins or continues a snapshot. `next` is the first offset whose key has not been read.
    pub(super) fn open(&mut self, end: i64, next: i64, now_ms: i64) -> Result<(), SnapshotLost> {
        if !self.used_ms.contains_key(&end) {
            if end < next {
                return Err(SnapshotLost);
            }
            if self.used_ms.len() >= SNAPSHOTS_MAX {
                self.drop_least_used();
            }
        }
        self.used_ms.insert(end, now_ms);
        Ok(())
    }

    /// Reports that the message at `offset` was replaced, in a queue with this number of keys.
    #[inline]
    pub(super) fn record(&mut self, offset: i64, replaced: Replaced, keys: usize) {
        if !is_in_any(&self.used_ms, offset, replaced) {
            return;
        }
        self.replaced.insert(offset, replaced);
        while self.replaced.len() > REPLACED_MIN + REPLACED_PER_KEY * keys {
            self.drop_least_used();
        }
    }

    /// Whether a snapshot has the message at `offset`, although it was replaced.
    pub(super) fn has(&self, end: i64, offset: i64) -> bool {
        self.replaced.get(&offset).is_some_and(|replaced| replaced.by >= end)
    }

    /// The replaced values that a snapshot has at the offsets from `from` to before `to`.
    pub(super) fn values(
        &self,
        end: i64,
        from: i64,
        to: i64,
    ) -> impl Iterator<Item = (i64, Option<Location>)> {
        let within = self.replaced.range(from..to.min(end).max(from));
        let values = within.filter(move |(_, it)| it.by >= end && !it.is_tombstone);
        values.map(|(offset, replaced)| (*offset, replaced.copy))
    }

    pub(super) fn drop_idle(&mut self, now_ms: i64) {
        let count = self.used_ms.len();
        self.used_ms.retain(|_, used_ms| now_ms - *used_ms < IDLE_MS_MAX);
        if self.used_ms.len() < count {
            self.drop_unneeded();
        }
    }

    /// Drops half of the snapshots at once, because each call examines all replaced messages.
    fn drop_least_used(&mut self) {
        let mut by_use = Vec::from_iter(self.used_ms.iter().map(|(end, used_ms)| (*used_ms, *end)));
        by_use.sort_unstable();
        for (_, end) in &by_use[..by_use.len().div_ceil(2)] {
            self.used_ms.remove(end);
        }
        self.drop_unneeded();
    }

    fn drop_unneeded(&mut self) {
        self.replaced.retain(|offset, replaced| is_in_any(&self.used_ms, *offset, *replaced));
    }
}

fn is_in_any(ends: &BTreeMap<i64, i64>, offset: i64, replaced: Replaced) -> bool {
    ends.range(offset + 1..).next().is_some_and(|(end, _)| *end <= replaced.by)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn by(offset: i64) -> Replaced {
        Replaced { by: offset, is_tombstone: false, copy: None }
    }

    #[test]
    fn a_snapshot_has_the_messages_that_were_replaced_after_its_end() {
        let mut snapshots = Snapshots::default();
        snapshots.open(10, 0, 0).unwrap();
        snapshots.open(20, 0, 0).unwrap();
        for (offset, next) in [(1, 5), (5, 10), (10, 15), (15, 25), (25, 30)] {
            snapshots.record(offset, by(next), 1);
        }

        let of = |end| Vec::from_iter(snapshots.values(end, 0, 99).map(|(offset, _)| offset));
        assert_eq!((of(10), of(20)), (vec![5], vec![15]));
        assert_eq!(snapshots.replaced.len(), 2);
    }

    #[test]
    fn a_dropped_snapshot_is_refused() {
        let mut snapshots = Snapshots::default();
        for end in 1..=SNAPSHOTS_MAX as i64 {
            snapshots.open(end, end, end).unwrap();
        }
        snapshots.open(1, 5000, 5000).unwrap();
        snapshots.open(5000, 5000, 5000).unwrap();
        assert_eq!(snapshots.open(1, 5000, 5000), Ok(()));
        assert_eq!(snapshots.open(2, 5000, 5000), Err(SnapshotLost));

        snapshots.record(0, by(5000), 1);
        snapshots.drop_idle(5000 + IDLE_MS_MAX);
        assert_eq!(snapshots.open(1, 5001, 5000), Err(SnapshotLost));
        assert!(snapshots.replaced.is_empty());
    }
}
