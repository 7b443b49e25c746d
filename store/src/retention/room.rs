//! Keeps the room that a cleanup needs on a full disk, and hands it out.
//!
//! Before a log file is deleted, the broker appends a purge and copies of its state, which may need a new log file. It
//! then copies the file's remaining messages to a kept file. The reserve has the size of both.
//!
//! **Invariant.** Messages of clients, and a replica's copy of them, never take the room for that kept file. The reserve
//! counts as free space in every measurement, so it makes no difference to a limit whether its blocks are allocated.

use std::io;

use tracing::warn;

use crate::error::AppendError;
use crate::retention::replaced;
use crate::shared::{Core, Store};

/// The space that a kept file with this many bytes of records takes. Its lookup tables add a few percent.
pub(crate) fn kept_file_bytes(records: u64) -> u64 {
    records + records / 8
}

impl Store {
    /// Prepares a record that lets the store free space, such as a purge. If a full disk has left the log without room,
    /// it gets a file from the reserve, for which the call waits.
    pub fn make_own_room(&self) {
        self.core.make_own_room();
    }

    /// Fails if one of many records for [`Store::append_own`], such as a holder's copy, would leave a full disk's log
    /// without room for a purge or a deletion.
    pub fn check_own_room(&self, bytes: usize) -> Result<(), AppendError> {
        let needed_bytes = bytes as u64 + self.core.file_bytes() / 32;
        let full = self.core.disk_monitor.full().filter(|_| self.own_room() < needed_bytes);
        full.map_or(Ok(()), |full| Err(self.core.explain_full(&self.core.log.lock(), full)))
    }
}

impl Core {
    /// The size that the reserve should have, if the disk is large enough. A single log file leaves nothing to delete.
    pub(crate) fn reserve_bytes(&self) -> u64 {
        let has_older_files = || {
            self.segments.count() > 1 || !self.kept.tier.catalog.read().manifest.entries.is_empty()
        };
        if self.config.owner.is_none() {
            return 0;
        }
        if !has_older_files() {
            // The log can still move into a file that is allocated, after which a deletion needs a checkpoint.
            let has_next =
                self.segments.all().pop().is_some_and(|it| self.allocator.has_space(it.end()));
            return if has_next { self.working_bytes() } else { 0 };
        }

        self.file_bytes() + kept_file_bytes(self.file_bytes()) + self.working_bytes()
    }

    /// Gives the reserve its size, as far as the disk allows, unless a cleanup is waiting to use it.
    pub(crate) fn keep_reserve(&self, is_cleanup_waiting: bool) {
        let monitor = &self.disk_monitor;
        let needed_bytes = monitor.margin_bytes() + 2 * self.file_bytes();
        if monitor.room().is_some_and(|room| room.available_bytes < needed_bytes)
            && replaced::delete_outdated(&self.config, &self.kept.folder)
        {
            self.observe();
        }

        if is_cleanup_waiting && monitor.full().is_some() {
            // The holders write their copies to the log, and the broker saves its tables before a snapshot.
            self.make_way(0);
            self.make_own_room();
        } else if let Err(error) = monitor.fill_reserve(self.working_bytes() / 4) {
            warn!(%error, "cannot reserve disk space for the cleanup of a full disk");
        }
    }

    /// The free space that checkpoints, manifests and the broker's tables need during a cleanup.
    fn working_bytes(&self) -> u64 {
        self.retention.lock().free_bytes_min.max(self.file_bytes()) / 16
    }

    /// Releases the part of the reserve that a write of this size needs.
    pub(crate) fn make_way(&self, bytes: u64) {
        if let Err(error) = self.disk_monitor.make_way(bytes + self.working_bytes()) {
            warn!(%error, "cannot release the reserved disk space");
        }
    }

    pub(crate) fn make_own_room(&self) {
        let monitor = &self.disk_monitor;
        let Some(free_bytes) = monitor.full().and_then(|_| monitor.cleanup_bytes_for_log()) else {
            return;
        };

        let log = self.log.lock();
        let end = log.segment.end();
        let is_writable = !log.closed && !log.is_replica;
        if !is_writable || log.segment.unallocated_bytes() > 0 || self.allocator.has_space(end) {
            return;
        }

        // The room for a kept file is taken only if the log could not even take the purge.
        let bytes = self.file_bytes();
        let left = end - log.position;
        let needed_bytes = if left < bytes / 16 { bytes } else { bytes + kept_file_bytes(bytes) };
        if left >= bytes / 2 || free_bytes < needed_bytes {
            return;
        }

        self.make_way(bytes);
        self.allocator.prepare(end, bytes);
        drop(log);
        self.allocator.wait();
        self.disk_monitor.await_file(0);
        self.observe();
    }

    /// Fails if a new kept file would take the space that a cleanup or the broker's own state needs.
    pub(crate) fn check_spare_room(&self, bytes: u64) -> io::Result<()> {
        let free_bytes_min = self.retention.lock().free_bytes_min;
        let needed = kept_file_bytes(bytes) + free_bytes_min.max(self.disk_monitor.reserve_bytes());
        check_free(needed, self.disk_monitor.free_bytes()?)
    }

    /// Makes room for a kept file that lets the store free more space, or fails. It may use the reserve.
    pub(crate) fn check_room(&self, bytes: u64) -> io::Result<()> {
        check_free(kept_file_bytes(bytes), self.disk_monitor.cleanup_bytes()?)?;
        // Small messages with many keys have much larger lookup tables.
        self.make_way(2 * bytes);
        Ok(())
    }
}

fn check_free(needed: u64, available: u64) -> io::Result<()> {
    if available < needed {
        let why =
            format!("keeping its messages needs {needed} free bytes, and the disk has {available}");
        return Err(io::Error::new(io::ErrorKind::StorageFull, why));
    }
    Ok(())
}
