//! The writer's cleanup of the object store: removes expired messages, deleted topics, and objects that no manifest lists.

use std::collections::HashSet;
use std::io;
use std::sync::atomic::Ordering;

use protocol::light;
use tracing::debug;

use crate::kept::sweep::is_listed;
use crate::shared::Core;
use crate::tier::ends;
use crate::tier::manifest::{self, Entry, MANIFESTS, Manifest, SEGMENTS, Version};
use crate::tier::object::{Index, Run};
use crate::tier::state::Tier;
use crate::tier::uploader::{StepError, Uploader};

/// Deleting an object waits this long, because readers may still use an object that was just removed from the manifest.
const DELETE_AFTER_MS: i64 = 3_600_000;
pub(super) const DAY_MS: i64 = 24 * 3_600_000;
/// A deleted topic may have messages in every object, so topic deletions are collected this long and purged together.
const PURGE_EVERY_MS: i64 = DAY_MS / 2;
/// The number of old manifests that are kept for operators to inspect.
const MANIFESTS_KEPT: usize = 100;

impl Core {
    /// Returns the positions of the objects to delete, which have no live message, and of the objects to rewrite, because
    /// a third of their bytes has expired or they contain a deleted topic.
    pub(super) fn plan_cleanup(
        &self,
        tier: &Tier,
        uploader: &mut Uploader,
        manifest: &Manifest,
        now_ms: i64,
    ) -> io::Result<(Vec<u64>, Vec<u64>)> {
        let purge = &mut uploader.purge;
        let new = purge.before..self.confirmed_end(tier);
        let has_rested = now_ms.saturating_sub(purge.begun_ms) >= PURGE_EVERY_MS;
        if has_rested && manifest.deleted.values().any(|at| new.contains(at)) {
            (purge.before, purge.begun_ms) = (new.end, now_ms);
        }
        purge.needed_end = None;
        let mut gone = Vec::new();
        let mut to_rewrite = Vec::new();
        for entry in &manifest.entries {
            let index = tier.index(entry)?;
            let mut dead = 0;
            let mut living = 0;
            let mut is_purged = false;
            for run in index.runs.iter().filter(|run| !run.is_light()) {
                if self.is_dead(tier, manifest, &index, run, now_ms) {
                    dead += run.bytes();
                    is_purged |= is_deleted(manifest, &index, run)
                        && manifest.deleted[&*run.topic] < purge.before;
                } else {
                    living += run.bytes();
                }
            }
            // A restore needs some objects unchanged: those with the broker's state, and the last one.
            if entry.end() > manifest.needed_from || is_purged && entry.end() == manifest.end {
                if is_purged {
                    purge.needed_end = Some(entry.end());
                }
            } else if living == 0 {
                gone.push(entry.position);
            } else if is_purged || dead > living / 2 {
                to_rewrite.push(entry.position);
            }
        }
        Ok((gone, to_rewrite))
    }

    /// Allows a deleted topic to be purged from objects that a restore still needs. The broker writes a new state
    /// snapshot and that log file is closed. After its upload, a restore no longer needs the earlier objects.
    pub(super) fn release_for_purge(&self, uploader: &mut Uploader) {
        let Some(end) = uploader.purge.needed_end else { return };
        self.holds.wanted.fetch_max(end, Ordering::AcqRel);
        let Some(&(_, needed_from)) = uploader.needs.last() else { return };
        let base = self.log.lock().segment.base;
        if needed_from >= end && self.durable.appended() > base {
            uploader.purge.needed_end = None;
            self.roll(base);
        }
    }

    /// Deletes the objects that the manifest no longer lists.
    pub(super) fn delete_garbage(
        &self,
        tier: &Tier,
        uploader: &mut Uploader,
        now_ms: i64,
    ) -> Result<(), StepError> {
        let remote = &tier.settings.remote;
        while let Some(at) = uploader.garbage.iter().position(|garbage| is_due(garbage, now_ms)) {
            let garbage = uploader.garbage.remove(at);
            if let Err(error) = remote.delete(&garbage.0) {
                // Move the object to the end of the list, so that one locked object does not block the others.
                uploader.garbage.push(garbage);
                // Postpone all deletions, so that uploads continue if the bucket forbids deleting.
                uploader
                    .garbage
                    .iter_mut()
                    .for_each(|(_, since_ms)| *since_ms = now_ms.max(*since_ms));
                return Err(error.into());
            }
            debug!(object = garbage.0, "deleted an object from the object store");
        }
        if now_ms.saturating_sub(uploader.listed_ms) < DAY_MS {
            return Ok(());
        }
        uploader.listed_ms = now_ms;
        let epoch = uploader.fence.version.epoch;
        let mut known: HashSet<String> =
            tier.catalog.read().manifest.entries.iter().map(Entry::name).collect();
        // Skip objects that are already scheduled for deletion. Some were removed from the manifest only just now.
        known.extend(uploader.garbage.iter().map(|(name, _)| name.clone()));
        for object in remote.list(SEGMENTS)? {
            let earlier =
                manifest::epoch_of_segment(&object.name).is_some_and(|other| other < epoch);
            if !earlier || known.contains(&object.name) {
                continue;
            }
            // A restart forgets which deletions were scheduled. Delete the object when it is a day old, without waiting
            // for the next listing.
            let garbage =
                (object.name, object.modified_ms.saturating_add(DAY_MS - DELETE_AFTER_MS));
            if is_due(&garbage, now_ms) {
                remote.delete(&garbage.0)?;
            } else {
                uploader.garbage.push(garbage);
            }
        }
        ends::delete_older(&**remote)?;
        let mut manifests = remote.list(MANIFESTS)?;
        manifests.sort_by_key(|object| std::cmp::Reverse(Version::of(&object.name)));
        for object in manifests.iter().skip(MANIFESTS_KEPT) {
            let earlier =
                Version::of(&object.name).is_some_and(|version| version < uploader.fence.version);
            if earlier && now_ms.saturating_sub(object.modified_ms) > 7 * DAY_MS {
                remote.delete(&object.name)?;
            }
        }
        Ok(())
    }
}

impl Uploader {
    /// Whether a deletion is due. The writer must publish a manifest before it may delete objects.
    pub(super) fn has_garbage_due(&self, now_ms: i64) -> bool {
        now_ms.saturating_sub(self.listed_ms) >= DAY_MS
            || self.garbage.iter().any(|garbage| is_due(garbage, now_ms))
    }
}

fn is_due((_, since_ms): &(String, i64), now_ms: i64) -> bool {
    now_ms.saturating_sub(*since_ms) >= DELETE_AFTER_MS
}

impl Core {
    /// Whether all records of a queue in an object have expired or were deleted with their topic.
    pub(super) fn is_dead(
        &self,
        tier: &Tier,
        manifest: &Manifest,
        index: &Index,
        run: &Run,
        now_ms: i64,
    ) -> bool {
        let is_older = |reserved_ms: i64| run.newest_ms < now_ms.saturating_sub(reserved_ms);
        let has_expired = match tier.reserved_ms(&run.topic) {
            _ if run.is_light() => is_older(tier.offsets_reserved_ms(&run.topic)),
            i64::MAX if run.end > run.first => run.end <= self.purged_end(&run.topic, run.queue_id),
            // No purge applies to records without offsets.
            i64::MAX if !light::is_light(&run.topic) => is_older(tier.settings.reserved_ms),
            reserved_ms => is_older(reserved_ms) && !is_awaited(tier, index, run),
        };
        has_expired || is_deleted(manifest, index, run)
    }
}

/// Whether a reader awaits records that have passed their time. The catalog lists only those of them, except in a light
/// queue that is not a lite topic.
fn is_awaited(tier: &Tier, index: &Index, run: &Run) -> bool {
    if !light::is_light(&run.topic) || light::lite_topic(&run.topic).is_some() {
        return is_listed(&tier.catalog.read(), index, run);
    }

    let from = tier.settings.owner.awaited_from(&run.topic, run.queue_id);
    let catalog = tier.catalog.read();
    let mut spans = catalog.spans(&run.topic, run.queue_id).iter();
    spans.any(|span| span.object() == index.position && span.end > from)
}

/// Whether all records of a queue in an object were deleted with their topic. Records without offsets, such as messages
/// sent directly to a light queue, stay in one group even if the topic is recreated within the log file.
fn is_deleted(manifest: &Manifest, index: &Index, run: &Run) -> bool {
    let is_old = |run: &Run| manifest.is_deleted(&run.topic, run.position);
    is_old(run)
        && (run.end > run.first || index.runs[index.of_topic(&run.topic)].iter().all(is_old))
}
