//! The store's state of tiered storage, and verified reads of objects.

use std::collections::HashMap;
use std::io;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use parking_lot::{Condvar, Mutex, RwLock};
use protocol::light;
use protocol::record::Record;
use tracing::warn;

use crate::config::Clock;
use crate::queue::QueueRef;
use crate::retention::hold::Hold;
use crate::retention::sleep::Sleep;
use crate::tier::cache::{Chunks, Indexes};
use crate::tier::catalog::{Catalog, Span, is_internal_topic};
use crate::tier::copies::{LocalCopies, RestoreInfo};
use crate::tier::damaged::Damaged;
use crate::tier::manifest::Entry;
use crate::tier::object::Index;
use crate::tier::settings::Settings;

/// A continuing failure is logged once in this interval, even if its text differs between attempts.
const WARN_AGAIN_MS: i64 = 3_600_000;
/// A failed read is reported for this long. The read may never be retried, and other reads do not clear the report.
const FAILED_READ_MS: u64 = 60_000;

/// The objects of one place, with their catalog and caches: the object store, or the kept files.
#[derive(Debug)]
pub(crate) struct Tier {
    pub(crate) settings: Settings,
    /// Whether the objects are the kept files on the broker's own disk.
    pub(crate) is_local: bool,
    pub(crate) copies: LocalCopies,
    pub(crate) restored: Option<RestoreInfo>,
    pub(crate) catalog: RwLock<Catalog>,
    /// Whether the catalog is loaded. Until then, reads of old offsets fail instead of reporting them as expired.
    pub(crate) known: AtomicBool,
    pub(crate) indexes: Mutex<Indexes>,
    pub(crate) chunks: Mutex<Chunks>,
    /// The fetches in progress, by log file and first queue, so that concurrent readers share them.
    pub(crate) loading: Mutex<HashMap<(u64, QueueRef), Failure>>,
    pub(crate) loaded: Condvar,
    pub(crate) hold: Mutex<Option<Hold>>,
    /// The current failure of the upload thread.
    pub(crate) trouble: Mutex<Option<Outage>>,
    failed_read: Mutex<Option<Outage>>,
    clock: Clock,
    pub(crate) sleep: Sleep,
    pub(crate) counts: Counts,
}

/// A period in which requests to the object store fail.
#[derive(Clone, Debug)]
pub(crate) struct Outage {
    pub(crate) since_ms: i64,
    last_ms: i64,
    warned_ms: i64,
    pub(crate) why: Arc<str>,
}

impl Outage {
    /// Records a failure, and returns whether to log it.
    pub(crate) fn note(known: &Mutex<Option<Outage>>, why: &str, now_ms: i64) -> bool {
        let mut known = known.lock();
        let warned_ms = known.as_ref().map(|known| known.warned_ms);
        let warned_ms = warned_ms.filter(|warned_ms| now_ms - warned_ms < WARN_AGAIN_MS);
        *known = Some(Outage {
            since_ms: known.as_ref().map_or(now_ms, |known| known.since_ms),
            last_ms: now_ms,
            warned_ms: warned_ms.unwrap_or(now_ms),
            why: why.into(),
        });
        warned_ms.is_none()
    }
}

#[derive(Debug, Default)]
pub(crate) struct Counts {
    pub(crate) uploaded_files: AtomicU64,
    pub(crate) uploaded_bytes: AtomicU64,
    pub(crate) verified_bytes: AtomicU64,
    pub(crate) downloads: AtomicU64,
    pub(crate) downloaded_bytes: AtomicU64,
    pub(crate) cache_reads: AtomicU64,
    pub(crate) cache_hits: AtomicU64,
    pub(crate) failures: AtomicU64,
}

impl Tier {
    pub(crate) fn open(
        settings: Settings,
        ours: &std::path::Path,
        clock: Clock,
    ) -> io::Result<Tier> {
        let copies = LocalCopies::open(ours.join("remote"))?;
        let restored = copies.restored(clock.now_ms())?;
        Ok(Tier { is_local: false, restored, ..Tier::local(settings, copies, clock) })
    }

    /// The tier of the kept files. It has copies of their indexes, which show what a damaged file has contained.
    pub(crate) fn local(settings: Settings, copies: LocalCopies, clock: Clock) -> Tier {
        Tier {
            is_local: true,
            restored: None,
            copies,
            settings,
            catalog: RwLock::default(),
            known: AtomicBool::new(true),
            indexes: Mutex::default(),
            chunks: Mutex::default(),
            loading: Mutex::default(),
            loaded: Condvar::new(),
            hold: Mutex::default(),
            trouble: Mutex::default(),
            failed_read: Mutex::default(),
            clock,
            sleep: Sleep::default(),
            counts: Counts::default(),
        }
    }

    /// The queue's offset range in the object that contains `offset`, or else in the next object, if it may be read.
    pub(crate) fn find(&self, topic: &str, queue_id: i32, offset: i64) -> Option<Span> {
        self.catalog.read().find(topic, queue_id, offset).filter(|_| self.serves(topic))
    }

    pub(crate) fn serves(&self, topic: &str) -> bool {
        self.is_local || !is_internal_topic(topic)
    }

    /// Removes the messages of a topic before `position` from the catalog.
    pub(crate) fn delete_topic(&self, topic: &str, position: u64) {
        self.catalog.write().delete_topic(topic, position);
    }

    /// Local log files before this position may be deleted.
    pub(crate) fn safe_end(&self) -> u64 {
        self.hold.lock().as_ref().map_or(0, Hold::position)
    }

    pub(crate) fn reserved_ms(&self, topic: &str) -> i64 {
        self.settings.owner.reserved_ms(topic).unwrap_or(self.settings.reserved_ms)
    }

    /// The retention time for the offsets of a queue. A light queue that is not a lite topic can contain messages of any
    /// topic, so its offsets are kept as long as their object.
    pub(crate) fn offsets_reserved_ms(&self, topic: &str) -> i64 {
        match light::lite_topic(topic) {
            Some((parent, _)) => self.reserved_ms(parent),
            None if light::is_light(topic) => i64::MAX,
            None => self.reserved_ms(topic),
        }
    }

    /// Whether a record has neither expired nor been deleted with its topic.
    pub(crate) fn is_kept(&self, record: &Record<'_>) -> bool {
        let catalog = self.catalog.read();
        let span = catalog.find(record.topic, record.queue_id, record.queue_offset);
        let position = record.physical_offset.cast_unsigned();
        span.is_some_and(|span| span.first <= record.queue_offset && span.position <= position)
    }

    /// Like `index`, but also caches the result, because a reader will need it again soon.
    pub(crate) fn cached_index(&self, entry: &Entry) -> io::Result<Arc<Index>> {
        let index = self.index(entry)?;
        self.indexes.lock().put(entry, index.clone(), self.clock.now_ms());
        Ok(index)
    }

    /// The index of an object: from memory, from the local disk, or from the object itself.
    pub(crate) fn index(&self, entry: &Entry) -> io::Result<Arc<Index>> {
        if let Some(index) = self.indexes.lock().get(entry) {
            return Ok(index);
        }
        if self.is_local {
            let index =
                self.read_index(entry).or_else(|error| self.copies.index(entry).ok_or(error));
            return index.map(Arc::new);
        }

        let index = match self.copies.index(entry) {
            Some(index) => index,
            None => {
                let index = self.read_index(entry)?;
                if let Err(error) = self.copies.save_index(entry, &index) {
                    warn!(%error, "cannot save the index of an object on the local disk");
                }
                index
            }
        };
        Ok(Arc::new(index))
    }

    /// The index at the end of the object itself.
    pub(crate) fn read_index(&self, entry: &Entry) -> io::Result<Index> {
        Ok(Index::decode(&self.read(entry, entry.index_at..entry.bytes)?)?)
    }

    /// Reads a range of an object and verifies it with `checked`. Retries once after a mismatch.
    pub(crate) fn fetch(
        &self,
        entry: &Entry,
        range: Range<u64>,
        checked: impl Fn(&Bytes) -> bool,
    ) -> io::Result<Bytes> {
        for _ in 0..2 {
            let bytes = self.read(entry, range.clone())?;
            if checked(&bytes) {
                return Ok(bytes);
            }
            warn!(
                object = entry.name(),
                ?range,
                "checksum mismatch in a read from {}",
                self.noun()
            );
        }
        Err(self.note_failed_read(Damaged("checksum mismatch in two consecutive reads").into()))
    }

    pub(crate) fn read(&self, entry: &Entry, range: Range<u64>) -> io::Result<Bytes> {
        let bytes = self.settings.remote.read(&entry.name(), Some(range));
        self.counts.downloads.fetch_add(1, Ordering::Relaxed);
        let bytes = bytes.map_err(|error| {
            self.counts.failures.fetch_add(1, Ordering::Relaxed);
            let location = self.settings.remote.location();
            let why =
                format!("cannot read {} from {} {location}: {error}", entry.name(), self.noun());
            self.note_failed_read(io::Error::other(why))
        })?;
        self.counts.downloaded_bytes.fetch_add(bytes.len() as u64, Ordering::Relaxed);
        Ok(bytes)
    }

    /// Logs and records a failed read. Clients retry silently, and the next upload might reveal the outage only hours
    /// later.
    fn note_failed_read(&self, error: io::Error) -> io::Error {
        if Outage::note(&self.failed_read, &error.to_string(), self.clock.now_ms()) {
            warn!(%error, "old messages cannot be read from {}", self.noun());
        }
        error
    }

    /// Evicts the indexes and records that have not been used for a while.
    pub(crate) fn expire_caches(&self, now_ms: i64) {
        let unused_since_ms = now_ms.saturating_sub(self.settings.cache_expiry_ms);
        self.indexes.lock().expire(unused_since_ms);
        self.chunks.lock().expire(unused_since_ms);
        self.chunks.lock().cursors.expire(now_ms);
    }

    pub(crate) fn noun(&self) -> &'static str {
        if self.is_local { "the folder of kept files" } else { "the object store" }
    }

    /// The current failure of uploads, or else a recent failure of reads.
    pub(crate) fn current_outage(&self) -> Option<Outage> {
        let is_recent = |read: &Outage| self.clock.now_ms().abs_diff(read.last_ms) < FAILED_READ_MS;
        let of_uploads = self.trouble.lock().clone();
        of_uploads.or_else(|| self.failed_read.lock().clone().filter(is_recent))
    }
}

/// The error of a failed fetch, shared with the readers that wait for it.
pub(crate) type Failure = Arc<OnceLock<String>>;
