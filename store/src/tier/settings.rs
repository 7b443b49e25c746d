//! The settings of tiered storage, and the interface through which the store queries its owner.

use std::fmt::Debug;
use std::sync::Arc;

use crate::tier::remote::{PIECE_BYTES, Remote};

/// Which reads go to the object store (stock: `tieredStorageLevel`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Level {
    /// None: log files are only kept there.
    Disable,
    /// What is not on the local disk any more.
    #[default]
    NotInDisk,
    /// What is not taken to be in memory.
    NotInMemory,
    /// Everything that is there.
    Force,
}

/// What a store is told about its object store.
#[derive(Clone, Debug)]
pub struct Settings {
    /// Where the objects of this log lie, and of no other.
    pub remote: Arc<dyn Remote>,
    pub owner: Arc<dyn Owner>,
    pub level: Level,
    /// How long messages stay there, unless their topic says something else.
    pub reserved_ms: i64,
    /// Whether expired ones are deleted, and how often they are looked for.
    pub delete: bool,
    pub delete_interval_ms: i64,
    /// A log file this old is closed although it is not full, if it has so many bytes.
    pub roll_after_ms: i64,
    pub roll_bytes_min: u64,
    /// The largest piece that is read ahead for who reads on and on.
    pub read_ahead_bytes_max: u64,
    /// Whether the next piece is fetched while a reader still has the one before.
    pub reads_ahead: bool,
    /// Memory for what was read, and how long it stays there unused.
    pub cache_bytes: u64,
    pub cache_expiry_ms: i64,
    /// Uploads take no more of the line than this.
    pub upload_bytes_per_second: Option<u64>,
    /// Read an object back whole before the local file may go. Without, its size alone is compared.
    pub read_back: bool,
    /// When the disk fills while the object store is away, files go that were not uploaded.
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

    /// What one request for a consumer reads at most.
    pub(crate) fn request_bytes_max(&self) -> u64 {
        self.read_ahead_bytes_max.min(self.remote.fetch_bytes_max())
    }
}

/// Who moves the log files of this log, as far as a broker knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// Nothing is known yet, also not how long topics are kept.
    Starting,
    /// This one, in a term that is greater than that of all before it; 0 where nobody counts terms.
    Writer { term: u64 },
    /// Another one.
    Reader,
}

/// What the store asks its owner, again and again.
pub trait Owner: Debug + Send + Sync {
    fn role(&self) -> Role;

    /// Only what lies before this position is uploaded: the others have it, too.
    fn kept_position(&self) -> u64 {
        u64::MAX
    }

    /// How long messages of a topic are kept, if it says so itself.
    fn reserved_ms(&self, _topic: &str) -> Option<i64> {
        None
    }

    /// Is told how long something took for which the object store was asked.
    fn answered(&self, _search: Search, _topic: &str, _took_ms: u64) {}

    /// Is told how many messages of a queue were moved.
    fn moved(&self, _topic: &str, _queue_id: i32, _messages: u64) {}
}

/// What is looked for in the object store, besides the messages that consumers read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Search {
    EarliestTime,
    TimeByOffset,
    OffsetByTime,
    ByKey,
}

/// A broker that is alone.
#[derive(Clone, Copy, Debug, Default)]
pub struct Alone;

impl Owner for Alone {
    fn role(&self) -> Role {
        Role::Writer { term: 0 }
    }
}
