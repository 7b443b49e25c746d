//! Counts each message that was deleted before a group consumed it, once for each group.

use std::collections::{BTreeMap, HashMap};

use store::QueueRef;

#[derive(Debug, Default)]
pub struct Counts {
    /// The first offset of each queue at the last scan, unless that is 0. Earlier deletions are settled for all groups.
    pub(super) floors: HashMap<QueueRef, i64>,
    /// For groups that were counted since that scan, the offset up to which they were.
    counted: HashMap<(String, QueueRef), i64>,
    /// By group and topic, since this broker became the master.
    pub totals: BTreeMap<(String, String), Total>,
    /// Whether `floors` is known, so that a deletion can be told from one before this broker became the master.
    pub(super) has_scanned: bool,
}

#[derive(Clone, Copy, Debug, Default)]
pub struct Total {
    pub messages: i64,
    /// When the number last grew.
    pub last_ms: i64,
}

impl Counts {
    /// Settles the deletions of a queue up to `min` for a group. Returns the offset from which they were not yet settled.
    pub(super) fn settle(&mut self, group: &str, queue: QueueRef, min: i64) -> i64 {
        let floor = self.floors.get(&queue).copied().unwrap_or(0);
        if min <= floor {
            return floor;
        }
        let counted = self.counted.entry((group.to_owned(), queue)).or_insert(floor);
        std::mem::replace(counted, min.max(*counted)).max(floor)
    }

    /// Ends a scan that has seen these first offsets.
    pub(super) fn scanned(&mut self, mins: HashMap<QueueRef, i64>) {
        self.has_scanned = true;
        self.counted
            .retain(|(_, queue), to| mins.get(queue).is_none_or(|min| *to > *min && *min > 0));
        for (queue, min) in mins {
            match min {
                0 => self.floors.remove(&queue),
                min => self.floors.insert(queue, min),
            };
        }
    }
}
