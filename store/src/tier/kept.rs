//! The copies of the writer's kept files in the object store. Only the restore of a lost disk reads them.
//!
//! They have their own objects and manifests below [`PREFIX`]. An object that the newest of these manifests does not list
//! joins the writer's garbage, which is deleted after an epoch check.

use std::collections::{HashMap, HashSet};
use std::io;
use std::path::Path;

use crate::shared::Core;
use crate::tier::archive::Archive;
use crate::tier::manifest::{Entry, MANIFESTS, Manifest, SEGMENTS, Version};
use crate::tier::object::{Index, ObjectSummary};
use crate::tier::remote::{PIECE_BYTES, Remote};
use crate::tier::state::Tier;
use crate::tier::uploader::{KeptCopies, StepError, Uploader, create, has_epoch};

pub(super) const PREFIX: &str = "kept/";

impl Core {
    /// Uploads one kept file that the object store lacks, or else a changed manifest. Returns whether it has done either.
    pub(super) fn upload_kept(
        &self,
        tier: &Tier,
        uploader: &mut Uploader,
        now_ms: i64,
    ) -> Result<bool, StepError> {
        let mut copies = match uploader.kept.take() {
            Some(copies) => copies,
            None => find_copies(&*tier.settings.remote, uploader, now_ms)?,
        };
        let result = self.update_copies(tier, uploader, &mut copies, now_ms);
        uploader.kept = Some(copies);
        result
    }

    fn update_copies(
        &self,
        tier: &Tier,
        uploader: &mut Uploader,
        copies: &mut KeptCopies,
        now_ms: i64,
    ) -> Result<bool, StepError> {
        let _pin = self.kept.pin.clone();
        let uploaded_end = tier.catalog.read().manifest.end;
        let Manifest { mut entries, mut deleted, .. } =
            self.kept.tier.catalog.read().manifest.clone();
        deleted.retain(|_, position| *position < uploaded_end && !entries.is_empty());

        for entry in &mut entries {
            let Some(copy) = copies.files.get(&contents(entry)) else {
                let copy = self.upload_kept_file(tier, uploader, entry)?;
                copies.files.insert(contents(entry), copy);
                return Ok(true);
            };
            *entry = *copy;
        }

        let manifest = Manifest { entries, deleted, ..Manifest::default() };
        if copies.published.as_ref() == Some(&manifest) {
            return Ok(false);
        }
        if !has_epoch(tier, uploader.fence.version.epoch)? {
            return Err(StepError::EpochMissing);
        }

        // A failed request may still have created the manifest, so each attempt has its own name.
        let version = Version { number: uploader.objects, ..uploader.fence.version };
        uploader.objects += 1;
        copies.published = None;
        create(tier, &format!("{PREFIX}{version}"), &manifest.encode())?;

        let unlisted =
            copies.files.extract_if(|_, copy| manifest.find(copy.position) != Some(&*copy));
        let earlier = copies.version.replace(version).map(|version| version.to_string());
        let garbage = unlisted.map(|(_, copy)| copy.name()).chain(earlier);
        uploader.garbage.extend(garbage.map(|name| (format!("{PREFIX}{name}"), now_ms)));
        copies.published = Some(manifest);
        Ok(true)
    }

    /// Copies a file as it is. Its blocks have their own checksums, so damage in it costs only their messages.
    fn upload_kept_file(
        &self,
        tier: &Tier,
        uploader: &mut Uploader,
        entry: &Entry,
    ) -> Result<Entry, StepError> {
        let index = Index::clone(&*self.kept.tier.index(entry)?);
        let (copy, _) = self.send(tier, uploader, PREFIX, entry.position, |out| {
            let mut crc = crc32fast::Hasher::new();
            for from in (0..entry.bytes).step_by(PIECE_BYTES as usize) {
                let range = from..entry.bytes.min(from + PIECE_BYTES);
                let bytes = self.kept.tier.settings.remote.read(&entry.name(), Some(range))?;
                crc.update(&bytes);
                out(&bytes)?;
            }
            Ok(ObjectSummary { index, bytes: entry.bytes, crc: crc.finalize() })
        })?;
        Ok(Entry { crc: entry.crc, ..copy })
    }
}

/// Identifies a kept file, which has another name on each replica and in the object store.
fn contents(entry: &Entry) -> (u64, u32) {
    (entry.position, entry.crc)
}

/// Reads the state that the previous writer has left, and adds the objects that it did not delete to the garbage.
fn find_copies(
    remote: &dyn Remote,
    uploader: &mut Uploader,
    now_ms: i64,
) -> io::Result<KeptCopies> {
    let (version, manifest) = newest(remote)?.unzip();
    let entries = manifest.unwrap_or_default().entries;

    let mut present = HashSet::new();
    for folder in [SEGMENTS, MANIFESTS] {
        let objects = remote.list(&format!("{PREFIX}{folder}"))?;
        present.extend(objects.into_iter().map(|object| object.name));
    }

    let mut files = HashMap::new();
    for entry in entries {
        if present.remove(&format!("{PREFIX}{}", entry.name())) {
            files.insert(contents(&entry), entry);
        }
    }
    if let Some(version) = version {
        present.remove(&format!("{PREFIX}{version}"));
    }
    uploader.garbage.extend(present.into_iter().map(|name| (name, now_ms)));

    // A new writer publishes even without changes, because the previous one may still add a manifest of its epoch.
    let published = version.is_none().then(Manifest::default);
    Ok(KeptCopies { files, version, published })
}

fn newest(remote: &dyn Remote) -> io::Result<Option<(Version, Manifest)>> {
    let listed = remote.list(&format!("{PREFIX}{MANIFESTS}"))?;
    let versions =
        listed.iter().filter_map(|object| Version::of(object.name.strip_prefix(PREFIX)?));
    let Some(version) = versions.max() else { return Ok(None) };

    let bytes = remote.read(&format!("{PREFIX}{version}"), None)?;
    Ok(Some((version, Manifest::decode(&bytes)?)))
}

/// Downloads the kept files that precede a restored log, which begins at `log_start`. `uploaded` lists the log files.
pub(super) fn restore(
    root: &Path,
    remote: &dyn Remote,
    uploaded: &Manifest,
    log_start: u64,
) -> io::Result<()> {
    let Some((_, mut manifest)) = newest(remote)? else { return Ok(()) };
    for (topic, position) in &uploaded.deleted {
        manifest.delete_topic(topic, *position);
    }
    manifest.cut(log_start);

    Archive(manifest).install_kept(root, |folder, object| -> io::Result<()> {
        let name = format!("{PREFIX}{}", object.name);
        // An interrupted restore may have left the file.
        folder.delete(&object.name)?;

        let mut file = folder.upload(&object.name)?;
        for from in (0..object.bytes).step_by(PIECE_BYTES as usize) {
            let bytes = remote.read(&name, Some(from..object.bytes.min(from + PIECE_BYTES)));
            let bytes =
                bytes.map_err(|error| io::Error::other(format!("cannot read {name}: {error}")))?;
            file.write(&bytes)?;
        }
        Ok(file.finish()?)
    })
}
