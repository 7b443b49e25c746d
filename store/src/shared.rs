//! The components of an open store. Operations on them are in the files that import this one.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::JoinHandle;

use parking_lot::Mutex;

use crate::config::{Config, Retention};
use crate::error::TooManyQueues;
use crate::index::keys::Keys;
use crate::kept::state::Kept;
use crate::level::StoredLevel;
use crate::log::confirmed::Confirmed;
use crate::log::durable::Durable;
use crate::log::end::Log;
use crate::log::repairs::Repairs;
use crate::log::segment::allocator::Allocator;
use crate::log::segment::{Segments, mapped};
use crate::log::wakers::AppendWakers;
use crate::queue::files::Files;
use crate::queue::{self, Queue, QueueRef};
use crate::read::cache::OpenedBatches;
use crate::recovery::abort::Abort;
use crate::recovery::state::StateFile;
use crate::restored::Restored;
use crate::retention::disk_monitor::DiskMonitor;
use crate::retention::hold::Holds;
use crate::retention::sleep::Sleep;
use crate::stats::histogram::Histogram;
use crate::stock;
use crate::tier::settings::Level;
use crate::tier::state::Tier;

/// An open store. Dropping it without [`Store::close`] leaves the directory as a crash would.
#[derive(Debug)]
pub struct Store {
    pub(crate) core: Arc<Core>,
    pub(crate) threads: Mutex<Vec<JoinHandle<()>>>,
}

/// The state that the store and its threads share.
#[derive(Debug)]
pub(crate) struct Core {
    pub(crate) config: Config,
    pub(crate) level: StoredLevel,
    pub(crate) group_bytes_max: usize,
    pub(crate) queues: queue::Table,
    pub(crate) files: Files,
    pub(crate) keys: Keys,
    pub(crate) segments: Segments,
    pub(crate) allocator: Allocator,
    /// The size of a new log file.
    pub(crate) file_bytes: AtomicU64,
    pub(crate) log: Mutex<Log>,
    /// The queues with changes that are not yet in the state file.
    pub(crate) dirty: Mutex<Vec<QueueRef>>,
    pub(crate) durable: Durable,
    pub(crate) confirmed: Confirmed,
    pub(crate) append_wakers: AppendWakers,
    pub(crate) tails: queue::Tails,
    /// The state file covers the log up to this position.
    pub(crate) covered: AtomicU64,
    pub(crate) state: Mutex<StateFile>,
    /// Whether the next checkpoint must write a full snapshot.
    pub(crate) snapshot_due: AtomicBool,
    pub(crate) retention: Mutex<Retention>,
    pub(crate) holds: Holds,
    /// The lock that a thread holds while it deletes log files.
    pub(crate) cleaning: Mutex<()>,
    pub(crate) disk_monitor: DiskMonitor,
    pub(crate) repairs: Repairs,
    pub(crate) opened: OpenedBatches,
    pub(crate) sleep: Sleep,
    pub(crate) append_ns: Histogram,
    pub(crate) abort: Abort,
    pub(crate) tier: Option<Tier>,
    pub(crate) kept: Kept,
    /// Whether messages may be in kept files or in an object store. Reads look there only if they may.
    pub(crate) has_objects: AtomicBool,
    /// The number of times that messages have expired without the deletion of a log file.
    pub(crate) expiries: AtomicU64,
    /// The number of calls of [`Store::change_unused`] that have made their change.
    pub(crate) fences: AtomicU64,
    /// The end of the log when the store was opened. Earlier data may not be in the page cache.
    pub(crate) opened_at: u64,
    /// Whether this is the first opening of a store that was restored from a backup.
    pub(crate) was_restored: bool,
    pub(crate) restored: Restored,
    pub(crate) _lock: stock::Lock,
}

impl Store {
    /// The cluster level of this store.
    pub fn level(&self) -> protocol::level::Level {
        self.core.level.get()
    }

    /// Raises the cluster level durably. A store that has this level or a higher one is left as it is.
    pub fn raise_level(&self, level: protocol::level::Level) -> std::io::Result<()> {
        self.core.level.raise(&self.core.config.root, level)
    }

    /// Whether this is the first opening of a store that was restored from a backup.
    pub fn was_restored(&self) -> bool {
        self.core.was_restored
    }

    /// Returns the queue with this topic and queue id, and creates it if it does not exist.
    pub fn queue(&self, topic: &str, queue_id: i32) -> Result<QueueRef, TooManyQueues> {
        self.core.queues.intern(topic, queue_id)
    }

    /// Returns the queue with this topic and queue id, if it exists.
    pub fn find_queue(&self, topic: &str, queue_id: i32) -> Option<QueueRef> {
        self.core.queues.find(topic, queue_id)
    }

    /// The topic and queue id of a queue.
    pub fn queue_name(&self, queue: QueueRef) -> (&str, i32) {
        let queue = self.core.queues.queue(queue);
        (&self.core.queues.topic(queue).name, queue.queue_id)
    }

    /// The queues of a topic, sorted by queue id.
    pub fn queues_of(&self, topic: &str) -> Vec<(i32, QueueRef)> {
        self.core.queues.of_topic(topic)
    }

    /// Every topic that has, or had since the last start, a queue.
    pub fn topics(&self) -> Vec<Box<str>> {
        self.core.queues.topics()
    }

    pub fn repairs(&self) -> &Repairs {
        &self.core.repairs
    }

    /// Whether closed log files move to an object store.
    pub fn is_tiered(&self) -> bool {
        self.core.tier.is_some()
    }

    /// How long the messages of a topic without its own retention can be read, unless the disk fills.
    pub fn default_retention_ms(&self) -> i64 {
        let local_ms = self.core.retention.lock().reserved_ms;
        self.core.readable_remote().map_or(local_ms, |tier| tier.settings.reserved_ms.max(local_ms))
    }

    /// A number that changes when messages are purged, or expire in kept files.
    pub fn expiries(&self) -> u64 {
        self.core.expiries.load(Ordering::Acquire)
    }

    /// The maximum size of a record.
    pub fn record_bytes_max(&self) -> usize {
        self.core.config.message_bytes_max.min(self.core.group_bytes_max)
    }

    /// All bytes before this position are durable.
    pub fn durable_position(&self) -> u64 {
        self.core.durable.position()
    }

    /// The end of the log. All bytes before this position can be read.
    pub fn appended_position(&self) -> u64 {
        self.core.durable.appended()
    }

    /// Position of the oldest byte kept.
    pub fn min_position(&self) -> u64 {
        self.core.segments.min_position()
    }
}

impl Core {
    #[inline]
    pub(crate) fn has_objects(&self) -> bool {
        self.has_objects.load(Ordering::Acquire)
    }

    #[inline]
    pub(crate) fn file_bytes(&self) -> u64 {
        self.file_bytes.load(Ordering::Relaxed)
    }

    /// The object store, unless reading from it is disabled.
    pub(crate) fn readable_remote(&self) -> Option<&Tier> {
        self.tier.as_ref().filter(|tier| tier.settings.level != Level::Disable)
    }

    /// The places that have messages from deleted log files: the kept files, and then the object store.
    pub(crate) fn readable_tiers(&self) -> impl Iterator<Item = &Tier> {
        let kept = self.has_objects().then_some(&self.kept.tier);
        kept.into_iter().chain(self.readable_remote())
    }

    /// The position from which the log is assumed to be in the page cache.
    pub(crate) fn hot_from(&self) -> u64 {
        if mapped::has_failed() {
            return u64::MAX;
        }
        let window = self.durable.appended().saturating_sub(self.config.hot_bytes_max);
        window.max(self.opened_at)
    }

    pub(crate) fn mark_dirty(&self, queue_ref: QueueRef, queue: &Queue) {
        if !queue.dirty.swap(true, Ordering::Relaxed) {
            self.dirty.lock().push(queue_ref);
        }
    }
}
