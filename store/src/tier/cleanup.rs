//! What the writer removes from the object store: expired messages, deleted topics, and objects that no manifest names.

use std::collections::HashSet;
use std::io;

use tracing::debug;

use crate::shared::Core;
use crate::tier::ends;
use crate::tier::manifest::{self, Entry, MANIFESTS, Manifest, SEGMENTS, Version};
use crate::tier::object::Run;
use crate::tier::state::Tier;
use crate::tier::steps::{StepError, Uploader};

/// Others may still be reading an object that has just left the manifest.
pub(super) const DELETE_AFTER_MS: i64 = 3_600_000;
pub(super) const DAY_MS: i64 = 24 * 3_600_000;
/// Older manifests that are kept, for people.
const MANIFESTS_KEPT: usize = 100;

impl Core {
    /// Objects in which every message has expired or belongs to a deleted topic, and those in which many have.
    pub(super) fn over(
        &self,
        tier: &Tier,
        manifest: &Manifest,
        now_ms: i64,
    ) -> io::Result<(Vec<u64>, Vec<u64>)> {
        let (mut gone, mut half_gone) = (Vec::new(), Vec::new());
        // A start from the object store alone needs the others whole.
        for entry in manifest.entries.iter().filter(|entry| entry.end() <= manifest.needed_from) {
            let index = tier.index(entry)?;
            let bytes = |over: bool| -> u64 {
                let is_it = |run: &&Run| tier.is_over(manifest, run, now_ms) == over;
                index.runs.iter().filter(is_it).map(Run::bytes).sum()
            };
            let (dead, living) = (bytes(true), bytes(false));
            if living == 0 {
                gone.push(entry.position);
            } else if dead > living / 2 {
                half_gone.push(entry.position);
            }
        }
        Ok((gone, half_gone))
    }

    /// Deletes objects that nothing names any more.
    pub(super) fn delete_waste(
        &self,
        tier: &Tier,
        uploader: &mut Uploader,
        now_ms: i64,
    ) -> Result<(), StepError> {
        let remote = &tier.settings.remote;
        while let Some((name, since_ms)) = uploader.waste.first() {
            if now_ms.saturating_sub(*since_ms) < DELETE_AFTER_MS {
                break;
            }
            remote.delete(name)?;
            debug!(object = name, "deleted an object");
            uploader.waste.remove(0);
        }
        if now_ms.saturating_sub(uploader.listed_ms) < DAY_MS {
            return Ok(());
        }
        uploader.listed_ms = now_ms;
        let epoch = uploader.fence.version.epoch;
        let known: HashSet<String> =
            tier.catalog.read().manifest.entries.iter().map(Entry::name).collect();
        let is_old = |modified_ms: i64| now_ms.saturating_sub(modified_ms) > DAY_MS;
        for object in remote.list(SEGMENTS)? {
            let older = manifest::epoch_of_segment(&object.name).is_some_and(|other| other < epoch);
            if older && is_old(object.modified_ms) && !known.contains(&object.name) {
                remote.delete(&object.name)?;
            }
        }
        ends::delete_older(&**remote)?;
        let mut manifests = remote.list(MANIFESTS)?;
        manifests.sort_by_key(|object| std::cmp::Reverse(Version::of(&object.name)));
        for object in manifests.iter().skip(MANIFESTS_KEPT) {
            let older =
                Version::of(&object.name).is_some_and(|version| version < uploader.fence.version);
            if older && now_ms.saturating_sub(object.modified_ms) > 7 * DAY_MS {
                remote.delete(&object.name)?;
            }
        }
        Ok(())
    }
}

impl Tier {
    /// Whether nobody can want these records any more.
    pub(super) fn is_over(&self, manifest: &Manifest, run: &Run, now_ms: i64) -> bool {
        let reserved_ms = if run.is_light() {
            self.offsets_reserved_ms(&run.topic)
        } else {
            self.reserved_ms(&run.topic)
        };
        run.newest_ms < now_ms.saturating_sub(reserved_ms)
            || manifest.is_deleted(&run.topic, run.position)
    }
}
