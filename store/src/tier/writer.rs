//! The writer thread of the object store: it acquires an epoch, and publishes a manifest for each change.

use std::io;
use std::sync::atomic::Ordering;
use std::time::Duration;

use protocol::light;
use tracing::{info, warn};

use crate::queue::{Queue, QueueRef};
use crate::shared::Core;
use crate::tier::catalog::is_internal_topic;
use crate::tier::cleanup::DAY_MS;
use crate::tier::copies::LocalManifest;
use crate::tier::ends;
use crate::tier::kept;
use crate::tier::load::{newest_manifest, warn_if_copy_failed};
use crate::tier::manifest::{self, Fence, Step, Version, epoch_name, epoch_of};
use crate::tier::object::Run;
use crate::tier::remote::RemoteError;
use crate::tier::settings::Role;
use crate::tier::state::{Outage, Tier};
use crate::tier::takeover::random;
use crate::tier::uploader::{
    NextManifest, RETRY, StepError, Uploader, confirm_epoch, create, has_epoch,
};

const TICK: Duration = Duration::from_secs(1);
const RETRY_MAX: Duration = Duration::from_secs(30);
/// The limit of `Uploader::needs` while uploads are stalled. Dropping later entries only makes a restore larger.
const NEEDS_MAX: usize = 4096;
/// The interval at which a replica checks for new manifests.
const FOLLOW_MS: i64 = 10_000;
/// The interval of the check for new queues. Each queue adds a millisecond, because the list of end offsets grows.
const NEW_QUEUES_MS: u64 = 10_000;

impl Core {
    /// The main loop of the upload thread.
    pub(crate) fn run_tier(&self) {
        let Some(tier) = &self.tier else { return };
        machine::run_in_background();
        let mut uploader = Uploader::new();
        loop {
            let wait = match self.tier_step(tier, &mut uploader) {
                Ok(more) => {
                    uploader.retry = RETRY;
                    self.report_recovery(tier);
                    if more { Duration::ZERO } else { TICK }
                }
                Err(error) => {
                    tier.counts.failures.fetch_add(1, Ordering::Relaxed);
                    self.report_failure(tier, &error);
                    uploader.retry = (uploader.retry * 2).min(RETRY_MAX);
                    uploader.retry
                }
            };
            tier.expire_caches(self.config.clock.now_ms());
            if !tier.sleep.wait(wait) {
                return;
            }
        }
    }

    fn report_recovery(&self, tier: &Tier) {
        if let Some(trouble) = tier.trouble.lock().take() {
            let for_ms = self.config.clock.now_ms().saturating_sub(trouble.since_ms);
            info!(
                for_ms,
                location = tier.settings.remote.location(),
                "the object store works again"
            );
        }
    }

    fn report_failure(&self, tier: &Tier, error: &StepError) {
        let why = error.to_string();
        if Outage::note(&tier.trouble, &why, self.config.clock.now_ms()) {
            let location = tier.settings.remote.location();
            warn!(%location, %why, "log files cannot be moved to the object store; they stay on the local disk until an upload succeeds");
        }
    }

    /// Runs one step of the upload thread. Returns false if there was nothing to do.
    fn tier_step(&self, tier: &Tier, uploader: &mut Uploader) -> Result<bool, StepError> {
        let now_ms = self.config.clock.now_ms();
        self.release_when_full(tier);
        let term = match tier.settings.owner.role() {
            Role::Starting => return Ok(false),
            Role::Writer { term } => term,
            Role::Reader => {
                uploader.fence = Fence::new();
                if now_ms.saturating_sub(uploader.followed_ms) >= FOLLOW_MS {
                    let known = uploader
                        .followed
                        .take()
                        .filter(|(_, listed_ms)| now_ms.saturating_sub(*listed_ms) < DAY_MS);
                    let version = self.follow(tier, known.map(|(version, _)| version))?;
                    let listed_ms = known.map_or(now_ms, |(_, listed_ms)| listed_ms);
                    uploader.followed = version.map(|version| (version, listed_ms));
                    uploader.followed_ms = now_ms;
                    self.expire(tier, now_ms)?;
                }
                return Ok(false);
            }
        };
        uploader.followed = None;
        self.note_needs(tier, uploader);
        match uploader.fence.step {
            Step::TakeEpoch => self.take_epoch(tier, uploader, term)?,
            Step::TakeOver => {
                if self.take_over(tier, term)? {
                    // Keep the dropped objects for a day, so that an operator can save them.
                    uploader.listed_ms = now_ms;
                }
                uploader.fence.took_over();
                self.expire(tier, now_ms)?;
            }
            Step::Publish => return self.publish(tier, uploader, now_ms),
            Step::CheckEpoch => {
                let is_newest = !has_epoch(tier, uploader.fence.version.epoch + 1)?;
                uploader.fence.checked(is_newest);
            }
            Step::Delete => {
                self.apply_manifest(tier, uploader, now_ms)?;
                uploader.fence.deleted();
            }
            Step::Stop if uploader.term < term => uploader.fence = Fence::new(),
            Step::Stop => {
                let why = "another broker has taken over this location in the object store; this broker stops uploading and \
                 deleting objects until it is restarted";
                return Err(StepError::Refused(why.into()));
            }
        }
        Ok(true)
    }

    /// Acquires a new epoch to become the writer, unless the current writer has a later term.
    fn take_epoch(&self, tier: &Tier, uploader: &mut Uploader, term: u64) -> Result<(), StepError> {
        // Repeat a failed overwrite check on the same object, so that retries do not create more epochs.
        confirm_epoch(tier, uploader)?;
        let remote = &tier.settings.remote;
        let listed = remote.list(manifest::EPOCHS)?;
        let newest = listed.iter().filter_map(|object| epoch_of(&object.name)).max().unwrap_or(0);
        if newest > 0 {
            let text = remote.read(&epoch_name(newest), None)?;
            let text = String::from_utf8_lossy(&text);
            let known = text.split_whitespace().find_map(|word| word.strip_prefix("term="));
            let known: u64 = known.and_then(|term| term.parse().ok()).unwrap_or(0);
            if known > term {
                let why = format!(
                    "a broker with the newer term {known} (a more recently elected master) writes to this object \
                     store location; this broker has term {term}"
                );
                return Err(StepError::Refused(why));
            }
        }
        // Check the log first: a new epoch stops the current writer, which a broker with a different log must not do.
        if let Some((_, manifest)) = newest_manifest(tier)? {
            self.compare(tier, &manifest, term)?;
        } else {
            self.check_nothing_was_moved(tier)?;
        }
        let now_ms = self.config.clock.now_ms();
        let word = random();
        let text = format!("term={term} time={now_ms} word={word:032x}\n");
        match create(tier, &epoch_name(newest + 1), text.as_bytes()) {
            // Another writer created the epoch first. The next step lists the epochs again.
            Err(RemoteError::Exists) => Ok(()),
            Err(error) => Err(error.into()),
            Ok(()) => {
                uploader.unconfirmed = Some((epoch_name(newest + 1), text));
                confirm_epoch(tier, uploader)?;
                uploader.term = term;
                uploader.next = None;
                uploader.with_ends.clear();
                uploader.ends_name = None;
                // Another writer may have listed these objects again.
                uploader.garbage.retain(|(name, _)| !name.starts_with(kept::PREFIX));
                uploader.kept = None;
                uploader.fence.took_epoch(newest + 1);
                Ok(())
            }
        }
    }

    /// Uploads the next closed log file or removes expired objects, and publishes the resulting manifest. Kept files
    /// come last, because they free no space.
    fn publish(
        &self,
        tier: &Tier,
        uploader: &mut Uploader,
        now_ms: i64,
    ) -> Result<bool, StepError> {
        if uploader.next.is_none() {
            self.upload_new_ends(tier, uploader, now_ms)?;
            uploader.next = self.next_manifest(tier, uploader, now_ms)?;
        }
        let Some(NextManifest { manifest, .. }) = &uploader.next else {
            return self.upload_kept(tier, uploader, now_ms);
        };
        if !has_epoch(tier, uploader.fence.version.epoch)? {
            // Discard the manifest, because its new object may have been written to an unmounted directory.
            uploader.next = None;
            return Err(StepError::EpochMissing);
        }
        match create(tier, &uploader.fence.next().to_string(), &manifest.encode()) {
            Ok(()) => uploader.fence.published(),
            // Another writer owns this epoch: this broker acquired it while the location pointed to a different object
            // store.
            Err(RemoteError::Exists) => uploader.fence = Fence::new(),
            Err(error) => return Err(error.into()),
        }
        Ok(true)
    }

    fn next_manifest(
        &self,
        tier: &Tier,
        uploader: &mut Uploader,
        now_ms: i64,
    ) -> Result<Option<NextManifest>, StepError> {
        let mut manifest = tier.catalog.read().manifest.clone();
        if let Some(segment) = self.next_file(tier, manifest.end, now_ms) {
            let (entry, index) = self.upload(tier, uploader, &segment)?;
            manifest.level = manifest.level.max(self.level.get());
            // Topics may have been deleted during the upload.
            manifest.deleted = tier.catalog.read().manifest.deleted.clone();
            manifest.entries.push(entry);
            manifest.end = entry.end();
            let known = uploader.needs.partition_point(|(end, _)| *end <= manifest.end);
            if let Some((_, from)) = uploader.needs[..known].last() {
                manifest.needed_from = (*from).min(manifest.end);
            }
            uploader.needs.drain(..known.saturating_sub(1));
            return Ok(Some(NextManifest { manifest, new: Some((entry, index)) }));
        }
        let due = tier.settings.delete
            && now_ms.saturating_sub(uploader.expired_ms) >= tier.settings.delete_interval_ms;
        if due {
            self.expire(tier, now_ms)?;
            let (gone, to_rewrite) = self.plan_cleanup(tier, uploader, &manifest, now_ms)?;
            if !(gone.is_empty() && to_rewrite.is_empty()) {
                self.upload_ends(tier, uploader)?;
            }
            uploader.expired_ms = now_ms;
            uploader.to_rewrite = to_rewrite;
            manifest.entries.retain(|entry| gone.binary_search(&entry.position).is_err());
            manifest.forget_deletions();
            if !gone.is_empty() || uploader.has_garbage_due(now_ms) {
                return Ok(Some(NextManifest { manifest, new: None }));
            }
        }
        self.release_for_purge(uploader);
        if let Some(position) = uploader.to_rewrite.pop()
            && let Some(entry) =
                manifest.entries.iter_mut().find(|entry| entry.position == position)
        {
            let (smaller, index) = self.rewrite(tier, uploader, entry, now_ms)?;
            *entry = smaller;
            return Ok(Some(NextManifest { manifest, new: Some((smaller, index)) }));
        }
        // A new writer publishes a first manifest even without changes, to announce its epoch.
        Ok((uploader.fence.version.number == 0).then_some(NextManifest { manifest, new: None }))
    }

    /// Uploads the end offsets when new queues appear. A restore needs them for queues whose messages are all in lost
    /// files, including queues that an earlier restore advanced.
    fn upload_new_ends(
        &self,
        tier: &Tier,
        uploader: &mut Uploader,
        now_ms: i64,
    ) -> Result<(), StepError> {
        if now_ms.abs_diff(uploader.new_queues_ms) < NEW_QUEUES_MS + u64::from(self.queues.len()) {
            return Ok(());
        }
        let is_new = |(queue_ref, queue): (QueueRef, &Queue)| {
            let topic = &self.queues.topic(queue).name;
            // Ignore light queues, which are created and deleted constantly.
            let counts = !is_internal_topic(topic) && !light::is_light(topic);
            let is_used = counts && queue.max.load(Ordering::Acquire) > 0;
            is_used && !uploader.with_ends.contains(&queue_ref)
        };
        if self.queues.all().any(is_new) {
            if !has_epoch(tier, uploader.fence.version.epoch)? {
                return Err(StepError::EpochMissing);
            }
            self.upload_ends(tier, uploader)?;
        }
        uploader.new_queues_ms = now_ms;
        Ok(())
    }

    /// Uploads the end offsets of all queues. Also called before cleanup, which may delete the last object that has them.
    fn upload_ends(&self, tier: &Tier, uploader: &mut Uploader) -> io::Result<()> {
        let version = Version { number: uploader.objects, ..uploader.fence.version };
        uploader.objects += 1;
        let all = self.queues.all().map(|(queue_ref, queue)| {
            let end = queue.max.load(Ordering::Acquire);
            (queue_ref, (&*self.queues.topic(queue).name, queue.queue_id, end))
        });
        let used: Vec<_> =
            all.filter(|(_, (topic, _, end))| *end > 0 && !is_internal_topic(topic)).collect();
        let remote = &*tier.settings.remote;
        let name = ends::write(remote, version, used.iter().map(|(_, end)| *end))?;
        if let Some(earlier) = uploader.ends_name.replace(name) {
            // Ignore errors, so that uploads continue if the bucket forbids deleting. The daily listing tries again.
            let _ = remote.delete(&earlier);
        }
        uploader.with_ends = used.iter().map(|(queue_ref, _)| *queue_ref).collect();
        Ok(())
    }

    /// Applies a published manifest after the epoch check: releases the listed local files and deletes unlisted objects.
    fn apply_manifest(
        &self,
        tier: &Tier,
        uploader: &mut Uploader,
        now_ms: i64,
    ) -> Result<(), StepError> {
        if let Some(NextManifest { manifest, new }) = uploader.next.take() {
            if let Some((entry, index)) = &new {
                warn_if_copy_failed(tier.copies.save_index(entry, index));
                tier.indexes.lock().put(entry, index.clone(), now_ms);
            }
            let garbage = uploader.garbage.len();
            {
                let mut catalog = tier.catalog.write();
                let gone = catalog.manifest.entries.iter().filter(|entry| !manifest.names(entry));
                uploader.garbage.extend(gone.map(|entry| (entry.name(), now_ms)));
                if uploader.garbage.len() > garbage {
                    self.note_discarded();
                }
                if let Some((entry, index)) = &new {
                    let known = &mut catalog.manifest.entries;
                    match known.binary_search_by_key(&entry.position, |known| known.position) {
                        // The object was rewritten without its expired messages.
                        Ok(at) => known[at] = *entry,
                        Err(_) => {
                            catalog.add(*entry, index);
                            let counts = |run: &&Run| run.end > run.first && !run.is_light();
                            for run in index.runs.iter().filter(counts) {
                                let messages = (run.end - run.first).unsigned_abs();
                                tier.settings.owner.moved(&run.topic, run.queue_id, messages);
                            }
                        }
                    }
                }
                if new.is_none() {
                    catalog.keep_named(&manifest);
                }
                catalog.manifest.needed_from = manifest.needed_from;
            }
            self.update_remote_offsets(tier);
            if uploader.garbage.len() > garbage {
                warn_if_copy_failed(tier.copies.delete_others(&manifest.entries));
            }
            let version = uploader.fence.version;
            let safe_end = manifest.end;
            warn_if_copy_failed(tier.copies.save_manifest(&LocalManifest {
                version,
                safe_end,
                manifest,
            }));
            self.release(tier, safe_end);
        }
        if tier.settings.delete {
            self.delete_garbage(tier, uploader, now_ms)?;
        }
        Ok(())
    }

    /// Records the oldest log position that the broker now needs to rebuild its state, for use in a later manifest.
    fn note_needs(&self, tier: &Tier, uploader: &mut Uploader) {
        let first = self.holds.first_but(tier.hold.lock().as_ref());
        let end = self.durable.appended();
        let changed = uploader.needs.last().is_none_or(|(_, known)| *known != first);
        if changed && uploader.needs.len() < NEEDS_MAX {
            uploader.needs.push((end, first));
        }
    }

    /// With `drop_when_full` and a full disk, allows deletion of the oldest log file although it is not uploaded.
    fn release_when_full(&self, tier: &Tier) {
        if !tier.settings.drop_when_full || self.disk_monitor.full().is_none() {
            return;
        }
        let end = tier.safe_end();
        let segments = self.segments.all();
        let closed = &segments[..segments.len().saturating_sub(1)];
        if closed.first().is_some_and(|first| first.end() <= end) {
            // Retention can already free space by deleting an uploaded file.
            return;
        }
        if let Some(segment) = closed.iter().find(|segment| segment.end() > end) {
            warn!(
                path = %segment.path.display(),
                "the disk is full and tieredStoreDropWhenFull is set, so a log file may now be deleted although \
                 it is not in the object store"
            );
            self.release(tier, segment.end());
        }
    }
}
