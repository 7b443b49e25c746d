//! Checks that the files in an object store belong to this log, and finds where a new writer continues.

use std::hash::{BuildHasher, RandomState};
use std::io;
use std::sync::atomic::Ordering;

use machine::atomic_file::write_atomically;
use tracing::warn;

use crate::shared::Core;
use crate::tier::load::{LOG_ID, newest_manifest, warn_if_copy_failed};
use crate::tier::manifest::{Entry, Manifest, Version};
use crate::tier::object::Run;
use crate::tier::remote::RemoteError;
use crate::tier::state::Tier;
use crate::tier::uploader::has_epoch;

/// A replica reads up to this many consecutive manifests. If there are more, a listing is cheaper.
const FOLLOWED_MAX: usize = 8;

impl Core {
    /// Continues from the newest manifest, which must belong to this log. Returns whether diverging objects were dropped.
    pub(crate) fn take_over(&self, tier: &Tier, term: u64) -> io::Result<bool> {
        let Some((version, mut manifest)) = newest_manifest(tier)? else {
            return self.start_empty(tier).map(|()| false);
        };
        let diverges_at = self.compare(tier, &manifest, term)?;
        self.set_log_id(manifest.log)?;
        if let Some(position) = diverges_at {
            warn!(
                position,
                end = manifest.end,
                "the newly elected master lacks the newest log files of the object store; the messages in those \
                 files are dropped"
            );
            manifest.cut(position);
            tier.catalog.write().manifest.deleted.retain(|_, at| *at < position);
            self.find_deletions(tier)?;
        }
        // Another master may have dropped objects that this broker considered uploaded, so keep their local files again.
        if let Some(hold) = &*tier.hold.lock() {
            hold.move_to(hold.position().min(manifest.end));
        }
        self.adopt(tier, version, manifest)?;
        if diverges_at.is_some() {
            tier.chunks.lock().expire(i64::MAX);
        }
        Ok(diverges_at.is_some())
    }

    /// Fails if the object store has no manifest although this broker has uploaded log files to it.
    pub(crate) fn check_nothing_was_moved(&self, tier: &Tier) -> io::Result<()> {
        let had = tier.catalog.read().manifest.entries.len();
        if had > 0 {
            return Err(io::Error::other(format!(
                "{} is empty, but {had} log files were uploaded to it; restore them, or delete {} to start over \
                 without them",
                tier.settings.remote.location(),
                self.config.root.join("ferromq/remote").display()
            )));
        }
        Ok(())
    }

    fn start_empty(&self, tier: &Tier) -> io::Result<()> {
        self.check_nothing_was_moved(tier)?;
        let log = self.log_id().unwrap_or_else(random);
        self.set_log_id(log)?;
        tier.catalog.write().manifest.log = log;
        tier.known.store(true, Ordering::Release);
        Ok(())
    }

    /// The position of the first log file in the manifest that this log lacks. Only a master elected by a controller may
    /// lack files. For any other broker this is an error, as is a manifest of another log.
    pub(crate) fn compare(
        &self,
        tier: &Tier,
        manifest: &Manifest,
        term: u64,
    ) -> io::Result<Option<u64>> {
        let end = self.durable.position();
        let refusal = || {
            io::Error::other(format!(
                "the log in {} (ending at {end}) differs from the log uploaded to {} (ending at {}); recreate the store \
                 with `ferromq server store restore`, or give this broker a separate location in the object store",
                self.config.root.display(),
                tier.settings.remote.location(),
                manifest.end
            ))
        };
        if !self.is_same_log(tier, manifest)? {
            return Err(refusal());
        }
        let known_end = tier.safe_end().max(self.segments.min_position()).min(end);
        let mut diverges_at = None;
        for entry in manifest.entries.iter().rev().take_while(|entry| entry.end() > known_end) {
            if self.has_file(entry)? {
                break;
            }
            if term == 0 || entry.position < tier.safe_end() {
                return Err(refusal());
            }
            diverges_at = Some(entry.position);
        }
        if diverges_at.unwrap_or(manifest.end) > end { Err(refusal()) } else { Ok(diverges_at) }
    }

    /// Whether the manifest belongs to this log. Replicas do not receive the log id, so they compare a file that exists in
    /// both places, or check that the local log starts exactly where the uploaded one ends.
    fn is_same_log(&self, tier: &Tier, manifest: &Manifest) -> io::Result<bool> {
        let Some(last) = manifest.entries.last() else { return Ok(true) };
        if self.log_id() == Some(manifest.log) {
            return Ok(true);
        }
        let min = self.segments.min_position();
        if let Some(oldest) = manifest.entries.iter().find(|entry| entry.end() > min) {
            return Ok(self.has_file(last)? || self.has_file(oldest)?);
        }
        let goes_on = |run: &Run| {
            let queue = self.queues.find(&run.topic, run.queue_id).filter(|_| run.end > run.first);
            queue.is_some_and(|queue| self.queues.queue(queue).state.lock().min == run.end)
        };
        Ok(last.end() == min && tier.index(last)?.runs.iter().any(goes_on))
    }

    /// Whether the local log has the object's log file with the same checksum.
    fn has_file(&self, entry: &Entry) -> io::Result<bool> {
        let is_complete = entry.end() <= self.durable.appended();
        let Some(segment) = self.segments.find(entry.position).filter(|_| is_complete) else {
            return Ok(false);
        };
        let crc = segment.with_whole(|log| Ok(crc32fast::hash(log)))?;
        Ok(segment.base == entry.position && crc == entry.file_crc)
    }

    fn set_log_id(&self, log: u128) -> io::Result<()> {
        if self.log_id() == Some(log) {
            return Ok(());
        }
        write_atomically(&self.config.root.join(LOG_ID), format!("{log:032x}\n").as_bytes())
    }

    /// On a replica: loads the writer's newest manifest and releases the uploaded log files. Returns the manifest's version
    /// for the next call, or `None` if its epoch is no longer the newest.
    pub(crate) fn follow(
        &self,
        tier: &Tier,
        known: Option<Version>,
    ) -> io::Result<Option<Version>> {
        let newer = match known {
            Some(known) => manifest_after(tier, known)?,
            None => newest_manifest(tier)?,
        };
        let version = match (newer, known) {
            (Some((version, manifest)), _) => {
                if self.is_same_log(tier, &manifest)? {
                    warn_if_copy_failed(self.set_log_id(manifest.log));
                }
                self.adopt(tier, version, manifest)?;
                version
            }
            (None, Some(known)) => {
                // Replication may have created new queues since the last call.
                self.update_remote_offsets(tier);
                known
            }
            (None, None) => return Ok(None),
        };
        // Keep all local files if a newer writer may have missed this manifest, or if the directory is not mounted.
        if has_epoch(tier, version.epoch + 1)? || !has_epoch(tier, version.epoch)? {
            return Ok(None);
        }
        // Allow deletion only of fully replicated files: if this replica is elected, it may write different data after
        // them.
        let copied = self.log.lock().segment.base;
        let end = tier.catalog.read().manifest.end.min(copied);
        self.release(tier, end);
        Ok(Some(version))
    }

    pub(crate) fn release(&self, tier: &Tier, end: u64) {
        if let Some(hold) = &*tier.hold.lock() {
            hold.move_to(end.max(hold.position()));
        }
    }
}

/// The newest manifest after `version` in the same epoch. Numbers are consecutive, so no listing is needed.
fn manifest_after(tier: &Tier, mut version: Version) -> io::Result<Option<(Version, Manifest)>> {
    let mut newest = None;
    for _ in 0..FOLLOWED_MAX {
        version.number += 1;
        match tier.settings.remote.read(&version.to_string(), None) {
            Ok(bytes) => newest = Some((version, Manifest::decode(&bytes)?)),
            Err(RemoteError::Missing) => return Ok(newest),
            Err(error) => return Err(error.into()),
        }
    }
    newest_manifest(tier)
}

pub(crate) fn random() -> u128 {
    // The seeds of `RandomState` are random enough for a log id.
    let word = |salt: u8| u128::from(RandomState::new().hash_one(salt));
    word(0) << 64 | word(1)
}
