//! The state of the kept files, and their manifest on the disk.

use std::collections::{BTreeMap, HashMap};
use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use machine::atomic_file::write_atomically;
use parking_lot::Mutex;
use rustix::io::Errno;

use crate::config::Config;
use crate::queue::QueueRef;
use crate::tier::copies::LocalCopies;
use crate::tier::manifest::{Entry, Manifest};
use crate::tier::remote::Directory;
use crate::tier::settings::{Settings, SingleBroker};
use crate::tier::state::Tier;

/// The folder of the kept files, in the store's root.
pub const FOLDER: &str = "kept";
pub(super) const MANIFEST: &str = "manifest";
/// The size of the read cache. It is smaller than that of an object store, because the page cache also has the files.
const CACHE_BYTES: u64 = 64 << 20;

#[derive(Debug)]
pub(crate) struct Kept {
    pub(crate) tier: Tier,
    pub(crate) folder: PathBuf,
    pub(super) writer: Mutex<Writer>,
    pub(super) expired: Mutex<Expired>,
    /// The bytes of cancelled records by the position of their log file. A count holds `expired` for a long time, and
    /// the delivery of delayed messages must not wait for it.
    pub(super) cancelled: Mutex<BTreeMap<u64, u64>>,
    /// The part of the log with messages of deleted topics that `expired` does not count yet.
    pub(super) deleted: Mutex<Option<Range<u64>>>,
    /// While this value has clones, no file is deleted from the disk.
    pub(crate) pin: Arc<()>,
    /// The end of the error for a full disk, which names the largest topics that must be kept.
    pub(crate) largest: Mutex<Option<Arc<str>>>,
    /// The same for a sender. It has no names unless the owner shows them to all clients.
    pub(crate) largest_for_senders: Mutex<Option<Arc<str>>>,
}

/// The state of the thread that changes the kept files.
#[derive(Debug, Default)]
pub(super) struct Writer {
    /// The wrapped messages before this log position are in kept files.
    pub(super) unwrapped: u64,
    /// Whether the catalog has the topic deletions that were in the log at the start.
    pub(super) knows_deletions: bool,
    /// Whether messages have been checked for expiry since the start.
    pub(super) has_swept: bool,
    /// The topic deletions of the manifest on the disk.
    pub(super) saved_deletions: BTreeMap<Box<str>, u64>,
    /// The files that the manifest no longer lists. A reader may still be using one.
    pub(super) garbage: Vec<String>,
    /// For each file, the number of its offset ranges when a rewrite was last considered, whether space was short,
    /// and whether the disk was full.
    pub(super) examined: HashMap<u64, (usize, bool, bool)>,
    /// The master's files that had nothing that this replica lacks. Each has its topics without a retention, whose old
    /// messages the replica needs if they get one.
    pub(super) compared: HashMap<String, Vec<Arc<str>>>,
    /// For each damaged file, the topic, queue and offset that no replica could supply in the last attempt.
    pub(super) unsupplied: HashMap<u64, (Arc<str>, i32, i64)>,
    /// When a merge has last failed.
    pub(super) merge_failed_ms: Option<i64>,
}

/// A kept file that may be damaged, truncated or missing.
#[derive(Debug)]
pub(crate) struct OpenFile(Option<File>);

impl OpenFile {
    /// Reads as much of a range as the disk has.
    pub(crate) fn read(&self, range: Range<u64>) -> io::Result<Vec<u8>> {
        let Some(file) = &self.0 else { return Ok(Vec::new()) };
        let mut bytes = vec![0; (range.end - range.start) as usize];
        let mut filled = 0;
        while filled < bytes.len() {
            match file.read_at(&mut bytes[filled..], range.start + filled as u64) {
                Ok(0) => break,
                Ok(count) => filled += count,
                Err(error) if error.raw_os_error() == Some(Errno::IO.raw_os_error()) => break,
                Err(error) => return Err(error),
            }
        }
        bytes.truncate(filled);
        Ok(bytes)
    }
}

/// The bytes of each log file that belong to expired messages.
#[derive(Debug, Default)]
pub(super) struct Expired {
    /// The value of `Core::expiries` at the last count.
    pub(super) seen: u64,
    /// Whether the topics that were deleted before the start are counted.
    pub(super) has_earlier_deletions: bool,
    pub(super) queues: HashMap<QueueRef, Counted>,
    /// The bytes by the position of their file.
    pub(super) files: BTreeMap<u64, u64>,
}

/// How far the expired messages of a queue are counted.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Counted {
    /// The queue's generation, which changes when its topic is deleted.
    pub(super) generation: u32,
    pub(super) end: i64,
    /// The log file that has both the last expired message and the next one, which will expire soon.
    pub(super) current_file: Option<u64>,
}

impl Kept {
    /// Counts more bytes of the log file that begins at `base` as cancelled.
    pub(crate) fn add_cancelled(&self, base: u64, bytes: u64) {
        *self.cancelled.lock().entry(base).or_default() += bytes;
    }

    /// The expired and the cancelled bytes of the log file that begins at `base`.
    pub(super) fn unneeded_bytes(&self, expired: &Expired, base: u64) -> u64 {
        let cancelled = self.cancelled.lock().get(&base).copied().unwrap_or(0);
        expired.files.get(&base).copied().unwrap_or(0) + cancelled
    }

    pub(crate) fn new(config: &Config) -> Kept {
        let folder = config.root.join(FOLDER);
        let settings = Settings::new(Arc::new(Directory::new(&folder)), Arc::new(SingleBroker));
        let settings = Settings { cache_bytes: CACHE_BYTES, ..settings };
        let copies = LocalCopies::at(config.root.join("ferromq").join(FOLDER));

        Kept {
            tier: Tier::local(settings, copies, config.clock.clone()),
            folder,
            writer: Mutex::default(),
            expired: Mutex::default(),
            cancelled: Mutex::default(),
            deleted: Mutex::default(),
            pin: Arc::default(),
            largest: Mutex::default(),
            largest_for_senders: Mutex::default(),
        }
    }

    /// Opens a file. One that is missing counts as empty, unless it has been replaced.
    pub(crate) fn open(&self, entry: &Entry) -> io::Result<OpenFile> {
        match File::open(self.folder.join(entry.name())) {
            Err(error) if error.kind() == io::ErrorKind::NotFound && self.lists(entry) => {
                Ok(OpenFile(None))
            }
            file => Ok(OpenFile(Some(file?))),
        }
    }

    pub(super) fn lists(&self, entry: &Entry) -> bool {
        self.tier.catalog.read().manifest.find(entry.position) == Some(entry)
    }

    pub(super) fn is_pinned(&self) -> bool {
        Arc::strong_count(&self.pin) > 1
    }
}

/// Reads the manifest of a folder, if it has one.
pub(super) fn read_manifest(folder: &Path) -> io::Result<Option<Manifest>> {
    match std::fs::read(folder.join(MANIFEST)) {
        Ok(bytes) => Ok(Some(Manifest::decode(&bytes)?)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

pub(super) fn write_manifest(folder: &Path, manifest: &Manifest) -> io::Result<()> {
    Directory::make(folder.to_owned())?;
    write_atomically(&folder.join(MANIFEST), &manifest.encode())
}
