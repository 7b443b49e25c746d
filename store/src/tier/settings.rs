//! The settings of tiered storage, and the interface through which the store queries the broker.

use std::fmt;
use std::sync::Arc;

use crate::tier::remote::{PIECE_BYTES, Remote};

/// Which reads go to the object store (stock: `tieredStorageLevel`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Level {
    /// Nothing is read from the object store; it is only a backup.
    Disable,
    /// Messages that are no longer on the local disk are read from the object store.
    #[default]
    NotInDisk,
    /// Messages that are probably not in the page cache are read from the object store.
    NotInMemory,
    /// All uploaded messages are read from the object store.
    Force,
}

/// The settings of tiered storage.
#[derive(Clone, Debug)]
pub struct Settings {
    /// The location of this log's objects. No other log may use it.
    pub remote: Arc<dyn Remote>,
    pub owner: Arc<dyn Owner>,
    pub level: Level,
    /// The retention time in the object store for topics without their own retention time.
    pub reserved_ms: i64,
    /// Whether expired messages are deleted. `delete_interval_ms` is the time between two checks.
    pub delete: bool,
    pub delete_interval_ms: i64,
    /// A log file of this age is closed early for upload, if it has at least `roll_bytes_min` bytes.
    pub roll_after_ms: i64,
    pub roll_bytes_min: u64,
    /// The maximum size of a fetch for a sequential reader.
    pub read_ahead_bytes_max: u64,
    /// Whether the next chunk is prefetched while a consumer reads the current one.
    pub reads_ahead: bool,
    /// The size of the read cache. Unused entries are evicted after `cache_expiry_ms`.
    pub cache_bytes: u64,
    pub cache_expiry_ms: i64,
    /// The bandwidth limit for uploads.
    pub upload_bytes_per_second: Option<u64>,
    /// Whether an object is read back and checksummed before its local file is deleted. If not, only its size is checked.
    pub read_back: bool,
    /// Whether log files that were not uploaded may be deleted when the disk is full.
    pub drop_when_full: bool,
}

impl Settings {
    pub fn new(remote: Arc<dyn Remote>, owner: Arc<dyn Owner>) -> Settings {
        Settings {
            remote,
            owner,
            level: Level::default(),
            reserved_ms: 72 * 3_600_000,
            delete: true,
            delete_interval_ms: 3_600_000,
            roll_after_ms: 24 * 3_600_000,
            roll_bytes_min: 16 << 20,
            read_ahead_bytes_max: PIECE_BYTES,
            reads_ahead: true,
            cache_bytes: 256 << 20,
            cache_expiry_ms: 15_000,
            upload_bytes_per_second: None,
            read_back: true,
            drop_when_full: false,
        }
    }

    /// The maximum size of one fetch for a consumer.
    pub(crate) fn request_bytes_max(&self) -> u64 {
        self.read_ahead_bytes_max.min(self.remote.fetch_bytes_max())
    }
}

/// The role of this broker in uploading the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// The role and the retention times of topics are not yet known.
    Starting,
    /// This broker uploads. Its term is greater than that of every earlier master, or 0 without a controller.
    Writer { term: u64 },
    /// Another broker uploads the log; this broker only reads from the object store.
    Reader,
}

/// The interface through which tiered storage and the kept files query and notify the broker.
pub trait Owner: Send + Sync {
    fn role(&self) -> Role;

    /// The position up to which the other replicas have the log. Only data before it is uploaded.
    fn kept_position(&self) -> u64 {
        u64::MAX
    }

    /// The lowest position at which a known replica continues, whether or not it is connected or in sync.
    fn followed_position(&self) -> u64 {
        u64::MAX
    }

    /// Brings the settings of topics and the purged offsets up to date with the log. Returns false if they are not known.
    fn refresh(&self) -> bool {
        true
    }

    /// The time for which a topic's messages must be kept, if the topic names one. With `i64::MAX`, they are kept until
    /// they are purged.
    fn reserved_ms(&self, _topic: &str) -> Option<i64> {
        None
    }

    /// The first offset of a queue that a reader still awaits, or `i64::MAX`. The messages from there on stay when their
    /// time is over. Only a purge removes them, or the forced deletion if they are not dead letters.
    fn awaited_from(&self, _topic: &str, _queue_id: i32) -> i64 {
        i64::MAX
    }

    /// Describes the readers that await messages of a topic, such as `the group billing`. The slowest comes first.
    fn holders(&self, _topic: &str) -> Vec<String> {
        Vec::new()
    }

    /// Whether a sender may be told the names of all topics and readers.
    fn shows_names(&self) -> bool {
        true
    }

    /// The topics whose last values the owner copies to the end of the log before their file is deleted.
    fn compacted_topics(&self) -> Vec<String> {
        Vec::new()
    }

    /// The size of these copies for a compacted topic.
    fn preserved_bytes(&self, _topic: &str) -> u64 {
        0
    }

    /// The estimated size of the pending delayed messages, by the topic to which they were sent. Reads the disk.
    fn delayed_bytes(&self) -> Vec<(String, u64)> {
        Vec::new()
    }

    /// Whether a full replica may purge a topic's queues up to their first offsets here. That excludes a topic that has
    /// messages before these offsets, or may get some.
    fn shares_first_offsets(&self, _topic: &str) -> bool {
        false
    }

    /// The name under which users know a topic.
    fn shown_name(&self, topic: &str) -> String {
        topic.to_owned()
    }

    /// Reports the duration of a search in the object store.
    fn answered(&self, _search: Search, _topic: &str, _took_ms: u64) {}

    /// Reports the number of messages of a queue that were uploaded.
    fn moved(&self, _topic: &str, _queue_id: i32, _messages: u64) {}
}

impl fmt::Debug for dyn Owner + '_ {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("Owner")
    }
}

/// The kinds of search in the object store.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Search {
    EarliestTime,
    TimeByOffset,
    OffsetByTime,
    ByKey,
}

/// The owner of a store without replicas, which is always the writer.
#[derive(Clone, Copy, Debug, Default)]
pub struct SingleBroker;

impl Owner for SingleBroker {
    fn role(&self) -> Role {
        Role::Writer { term: 0 }
    }
}
