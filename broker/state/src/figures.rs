//! The state that a broker keeps between requests for figures: the versions of rows, and the results of disk reads.

pub mod pull_filters;

use std::collections::{BTreeMap, HashMap};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::ops::Bound::{self, Excluded, Included, Unbounded};
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use remoting::clock;
use store::QueueRef;

use crate::figures::pull_filters::PullFilters;

/// After this time, a request reads the disk only for figures that have no usable previous value.
const REFRESH_TIME: Duration = Duration::from_millis(150);
/// After this time, a request does not read the disk. A later request supplies the missing figures.
const READ_TIME: Duration = Duration::from_millis(400);

#[derive(Debug, Default)]
pub struct Memory {
    pub pull_filters: PullFilters,
    pub topics: Mutex<Changes>,
    pub groups: Mutex<Changes>,
    /// For each topic, the sum of its queues' ends and the store time of its newest message.
    pub last_stored: Mutex<BTreeMap<Arc<str>, (i64, i64)>>,
    pub sizes: Mutex<BTreeMap<Arc<str>, SizeSample>>,
    pub progress: Mutex<BTreeMap<Arc<str>, GroupMemory>>,
}

/// The size of a topic when it was last measured.
#[derive(Debug, Clone)]
pub struct SizeSample {
    /// Distinguishes the topic from an earlier one with its name.
    pub life: Arc<()>,
    /// The sum of the ends of its queues.
    pub end: i64,
    pub messages: i64,
    pub bytes: i64,
    pub estimated: bool,
}

/// The digest of each row, and the value of the counter when the row last changed.
#[derive(Debug, Default)]
pub struct Changes {
    pub counter: i64,
    pub rows: BTreeMap<Arc<str>, (u64, i64)>,
}

impl Changes {
    /// Records the current value of a row, and returns when the row last changed.
    pub fn record(&mut self, name: &str, row: &impl Hash) -> i64 {
        let digest = digest(row);
        match self.rows.get_mut(name) {
            Some((known, changed)) if *known == digest => return *changed,
            Some(known) => *known = (digest, self.counter + 1),
            None => drop(self.rows.insert(name.into(), (digest, self.counter + 1))),
        }
        self.counter += 1;
        self.counter
    }
}

#[derive(Debug, Clone, Default)]
pub struct GroupMemory {
    /// When the group was last seen to be paused. It is not stuck until it has had time to resume.
    pub paused_ms: i64,
    /// The queues that had a lag.
    pub queues: HashMap<QueueRef, QueueMemory>,
}

#[derive(Debug, Clone, Copy, Default)]
pub struct QueueMemory {
    /// The offset of the oldest message in the lag, and its store time if that was read.
    pub head: Option<(i64, Option<i64>)>,
    pub sample: Option<TagSample>,
}

/// The result of applying a tag filter to the start of a range of queue entries.
#[derive(Debug, Clone, Copy, Default)]
pub struct TagSample {
    /// A digest of the range and the filter.
    pub key: u64,
    pub scanned: i64,
    pub matched: i64,
    /// The matches that were already delivered.
    pub delivered: i64,
    /// The offset of the first match, or the end of the sample if there was none.
    pub first: i64,
}

/// Limits the time that one request spends on disk reads.
#[derive(Debug)]
pub struct Budget(Instant);

impl Budget {
    pub fn start() -> Self {
        Self(clock::instant())
    }

    /// Reads for missing figures get more time, so that busy queues cannot keep other queues from being read.
    pub fn allows(&self, is_missing: bool) -> bool {
        clock::instant().duration_since(self.0) < if is_missing { READ_TIME } else { REFRESH_TIME }
    }
}

pub fn digest(value: &impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

type NameRange<'n> = (Bound<&'n str>, Bound<&'n str>);

pub fn in_page<'n>(from: &'n str, next: Option<&'n str>) -> NameRange<'n> {
    (Included(from), next.map_or(Unbounded, Excluded))
}

/// Removes the entries of deleted topics or groups in a range of names.
pub fn prune<T>(
    table: &mut BTreeMap<Arc<str>, T>,
    range: NameRange<'_>,
    is_gone: impl Fn(&Arc<str>) -> bool,
) {
    let names = table.range::<str, _>(range).map(|(name, _)| name);
    for name in names.filter(|name| is_gone(name)).cloned().collect::<Vec<_>>() {
        table.remove(&name);
    }
}
