//! Loads the list of the object store's contents from its newest manifest.

use std::io;
use std::sync::atomic::Ordering;

use protocol::record::Record;
use tracing::warn;

use crate::kept::awaited::Awaited;
use crate::queue::State;
use crate::queue::deletion::{SYSTEM_TOPIC, deleted_topic};
use crate::read::types::Access;
use crate::shared::Core;
use crate::tier::catalog::{Catalog, Span, is_internal_topic};
use crate::tier::copies::LocalManifest;
use crate::tier::manifest::{MANIFESTS, Manifest, Version};
use crate::tier::parallel::{PARALLEL_REQUESTS, run_parallel};
use crate::tier::remote::Remote;
use crate::tier::settings::Level;
use crate::tier::state::Tier;

/// The file with the id of the log. The file is in the store root, because the `ferromq` folder may be deleted.
pub(crate) const LOG_ID: &str = "tieredStore.id";

impl Core {
    /// Restores the catalog at startup, and protects from deletion the log files that may not have been uploaded.
    pub(crate) fn open_tier(&self) -> io::Result<()> {
        let Some(tier) = &self.tier else {
            if self.log_id().is_some() {
                warn!(
                    "this broker had tiered storage earlier, but it is now disabled; consumers skip messages that \
                     are only in the object store"
                );
            }
            return Ok(());
        };
        let safe_end = tier.copies.manifest().map_or(0, |known| known.safe_end);
        *tier.hold.lock() = Some(self.holds.add(safe_end));
        self.find_deletions(tier)?;
        self.find_remote(tier);
        let ends: Vec<_> = {
            let catalog = tier.catalog.read();
            let ends = catalog.queues().filter_map(|(topic, queue_id, spans)| {
                Some((topic.clone(), queue_id, spans.last()?.end))
            });
            ends.collect()
        };
        for (topic, queue_id, end) in ends {
            let queue = self.queues.intern(&topic, queue_id).map_err(io::Error::other)?;
            self.skip_to_at_least(queue, end)?;
        }
        self.update_remote_offsets(tier);
        Ok(())
    }

    /// Loads the catalog from the local copies, or else from the object store. This must happen before the first append,
    /// because each queue continues after its uploaded offsets.
    pub(crate) fn find_remote(&self, tier: &Tier) {
        let newest = match tier.copies.manifest() {
            Some(known) => Some((known.version, known.manifest)),
            None => newest_manifest(tier).unwrap_or_else(|error| {
                let location = tier.settings.remote.location();
                warn!(%location, %error, "cannot load the list of messages in the object store");
                // A log without an id was never uploaded, so its catalog is known to be empty.
                tier.known.store(!self.config.root.join(LOG_ID).exists(), Ordering::Release);
                None
            }),
        };
        if let Some((version, manifest)) = newest {
            if self.log_id().is_some_and(|id| id != manifest.log)
                || manifest.end > self.durable.position()
            {
                // The manifest does not match this log. The upload thread reports the error.
                return;
            }
            if let Err(error) = self.adopt(tier, version, manifest) {
                let location = tier.settings.remote.location();
                warn!(%location, %error, "cannot load the list of messages in the object store");
                tier.known.store(false, Ordering::Release);
            }
        }
    }

    pub(crate) fn log_id(&self) -> Option<u128> {
        let text = std::fs::read_to_string(self.config.root.join(LOG_ID)).ok()?;
        u128::from_str_radix(text.trim(), 16).ok()
    }

    /// Applies the topic deletions in the local log to the catalog.
    pub(crate) fn find_deletions(&self, tier: &Tier) -> io::Result<()> {
        let Some(queue_ref) = self.queues.find(SYSTEM_TOPIC, 0) else { return Ok(()) };
        let queue = self.queues.queue(queue_ref);
        let mut offset = queue.state.lock().min;
        while let Some((at, unit)) = self.unit_from(queue, offset)? {
            let bytes = self.message_at(unit.position, Access::Blocking)?;
            if let Some((record, _)) = bytes.as_ref().and_then(|bytes| Record::decode(bytes).ok())
                && let Some(topic) = deleted_topic(&record)
            {
                tier.delete_topic(topic, unit.position);
            }
            offset = at + 1;
        }
        Ok(())
    }

    /// Updates the catalog to a manifest, and saves a local copy of it.
    pub(crate) fn adopt(
        &self,
        tier: &Tier,
        version: Version,
        mut manifest: Manifest,
    ) -> io::Result<()> {
        manifest.limit_deletions();
        let catalog = {
            let known = tier.catalog.read();
            let grows = known.manifest.log == manifest.log
                && manifest.entries.starts_with(&known.manifest.entries);
            if grows { known.clone() } else { Catalog::default() }
        };
        self.load_catalog(tier, catalog, &manifest)?;
        tier.known.store(true, Ordering::Release);
        let safe_end = tier.safe_end();
        let kept = tier.copies.delete_others(&manifest.entries);
        warn_if_copy_failed(kept.and_then(|()| {
            tier.copies.save_manifest(&LocalManifest { version, safe_end, manifest })
        }));
        Ok(())
    }

    /// Removes the messages that have exceeded their topic's retention time from the catalog, unless a reader awaits them.
    pub(crate) fn expire(&self, tier: &Tier, now_ms: i64) -> io::Result<()> {
        if !tier.settings.delete {
            return Ok(());
        }
        let reserved_ms = |topic: &str| tier.offsets_reserved_ms(topic);
        // Reload the catalog: the retention time was raised, or this replica did not have the topic's settings yet.
        if tier.catalog.read().has_expired_early(reserved_ms) {
            let manifest = tier.catalog.read().manifest.clone();
            self.load_catalog(tier, Catalog::default(), &manifest)?;
        }
        let awaited = Awaited::new(&*tier.settings.owner, &tier.catalog.read());
        let unawaited =
            |topic: &str, queue_id: i32, spans: &[Span]| awaited.unawaited(topic, queue_id, spans);
        let gone = tier.catalog.write().expire(now_ms, reserved_ms, unawaited);
        if gone > 0 {
            self.update_remote_offsets(tier);
        }
        Ok(())
    }

    /// Adds the objects of `manifest` that `catalog` lacks, and installs the result as the current catalog.
    fn load_catalog(
        &self,
        tier: &Tier,
        mut catalog: Catalog,
        manifest: &Manifest,
    ) -> io::Result<()> {
        let entries = std::mem::take(&mut catalog.manifest.entries);
        catalog.manifest = Manifest { entries, ..manifest.clone() };
        for (topic, position) in &manifest.deleted {
            catalog.delete_topic(topic, *position);
        }
        let known = catalog.manifest.entries.len();
        for entries in manifest.entries[known..].chunks(PARALLEL_REQUESTS) {
            let indexes = run_parallel(entries, |entry| tier.index(entry))?;
            entries.iter().zip(indexes).for_each(|(entry, index)| catalog.add(*entry, &index));
        }
        self.forget_recreated_queues(&mut catalog);
        {
            let mut known = tier.catalog.write();
            // Keep the deletions that no manifest lists yet, including those made while the indexes were being read.
            for (topic, position) in &known.manifest.deleted {
                catalog.delete_topic(topic, *position);
            }
            catalog.manifest.forget_deletions();
            *known = catalog;
        }
        self.update_remote_offsets(tier);
        Ok(())
    }

    /// Removes queues whose offsets restarted from the catalog. A stock broker that deletes and recreates a topic leaves
    /// no deletion record, so the overlapping offsets are the only sign.
    fn forget_recreated_queues(&self, catalog: &mut Catalog) {
        for (_, queue) in self.queues.all() {
            let topic = &self.queues.topic(queue).name;
            let (first, position) = {
                let state = queue.state.lock();
                (state.first(), first_position(&state).unwrap_or(0))
            };
            let spans = catalog.spans(topic, queue.queue_id);
            let entry = |span: &Span| catalog.manifest.entry_at(span.position);
            let is_before = |span: &&Span| entry(span).is_some_and(|entry| entry.end() <= position);
            if spans.iter().filter(is_before).any(|span| span.end > first) {
                catalog.forget(topic, queue.queue_id);
            }
        }
    }

    /// Sets each queue's `remote_min` to its oldest offset in the object store.
    pub(crate) fn update_remote_offsets(&self, tier: &Tier) {
        if tier.settings.level == Level::Disable {
            return;
        }
        let catalog = tier.catalog.read();
        for (_, queue) in self.queues.all() {
            let topic = &self.queues.topic(queue).name;
            let first =
                catalog.spans(topic, queue.queue_id).first().filter(|_| !is_internal_topic(topic));
            queue.state.lock().remote_min = first.map_or(i64::MAX, |span| span.first);
        }
    }
}

/// The log position of a queue's oldest local message.
pub(crate) fn first_position(state: &State) -> Option<u64> {
    let in_tail = || state.tail.iter().next().map(|unit| unit.position);
    state.extents.first().map(|extent| extent.first_position).or_else(in_tail)
}

/// Reads the newest manifest (the list of valid objects) from the object store.
pub(crate) fn newest_manifest(tier: &Tier) -> Result<Option<(Version, Manifest)>, io::Error> {
    newest_of(&*tier.settings.remote)
}

/// Reads the newest manifest in `remote`.
pub(crate) fn newest_of(remote: &dyn Remote) -> Result<Option<(Version, Manifest)>, io::Error> {
    let listed = remote.list(MANIFESTS)?;
    let Some(version) = listed.iter().filter_map(|object| Version::of(&object.name)).max() else {
        return Ok(None);
    };
    let bytes = remote.read(&version.to_string(), None)?;
    let manifest = Manifest::decode(&bytes).map_err(io::Error::from)?;
    manifest.level.admit(protocol::level::Level::NEWEST).map_err(io::Error::other)?;
    Ok(Some((version, manifest)))
}

/// Only logs a failure to save a local copy: the object store has the original, and a full disk must not stop uploads.
pub(super) fn warn_if_copy_failed(kept: io::Result<()>) {
    if let Err(error) = kept {
        warn!(%error, "cannot save a local copy of the object store's metadata");
    }
}
