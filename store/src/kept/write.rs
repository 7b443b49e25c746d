//! Writes a kept file, and changes the manifest and the catalog.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use protocol::record;
use tracing::{debug, warn};

use crate::kept::state::{MANIFEST, Writer, write_manifest};
use crate::log::segment::Segment;
use crate::shared::Core;
use crate::tier::catalog::Catalog;
use crate::tier::manifest::{Entry, Manifest};
use crate::tier::object::{self, Index, ObjectSummary, Places, Sink};
use crate::tier::takeover::random;

/// A kept file with its index.
pub(super) type File = (Entry, Arc<Index>);

impl Core {
    /// The end of the log that neither a crash nor a failover can change.
    pub(super) fn settled_end(&self) -> u64 {
        self.durable.position().min(self.visible_end())
    }

    /// Gives the catalog the topic deletions of the log. A store without kept files never needs them.
    pub(super) fn know_deletions(&self, writer: &mut Writer) -> io::Result<()> {
        if !writer.knows_deletions {
            self.find_deletions(&self.kept.tier)?;
            writer.knows_deletions = true;
        }
        Ok(())
    }

    /// Writes the records at some places of a log file as a kept file. There must be at least one.
    pub(super) fn pack(
        &self,
        writer: &mut Writer,
        segment: &Segment,
        mut places: Places,
    ) -> io::Result<File> {
        let first = places.starts[0];
        let position = segment.base + u64::from(first);
        places.starts.iter_mut().for_each(|start| *start -= first);

        self.write_file(writer, position, |out| {
            segment.with_whole(|log| {
                let log = &log[first as usize..];
                let last = places.starts[places.starts.len() - 1] as usize;
                let end = last + record::peek(&log[last..]).unwrap_or(0);
                object::pack_places(
                    &log[..end],
                    position,
                    &places,
                    &mut self.object_index_fields(),
                    out,
                )
            })
        })
    }

    /// Streams the output of `write` to a new, durable file. The manifest does not list it yet.
    pub(super) fn write_file(
        &self,
        writer: &mut Writer,
        position: u64,
        write: impl FnOnce(&mut Sink<'_>) -> io::Result<ObjectSummary>,
    ) -> io::Result<File> {
        let tier = &self.kept.tier;
        self.know_deletions(writer)?;
        // Files without a manifest then always mean that the manifest was lost.
        if !self.kept.folder.join(MANIFEST).exists() {
            write_manifest(&self.kept.folder, &Manifest::default())?;
        }

        // Replicas and backups identify a file by its name, so no two stores may choose the same one.
        let entry = Entry { position, number: random() as u64, ..Entry::default() };
        let mut file = tier.settings.remote.upload(&entry.name())?;
        let written = write(&mut |bytes| {
            if tier.sleep.is_over() {
                return Err(io::Error::other("the store is closing"));
            }
            Ok(file.write(bytes)?)
        })?;
        file.finish()?;

        Ok((entry.describing(&written), Arc::new(written.index)))
    }

    /// Lists a new file. It replaces the file that begins at the same position, if there is one.
    pub(super) fn commit(&self, writer: &mut Writer, new: File) -> io::Result<()> {
        let old = self.kept.tier.catalog.read().manifest.find(new.0.position).copied();
        self.replace(writer, old.as_slice(), &new)
    }

    /// Lists a new file in place of others, in one step.
    pub(super) fn replace(&self, writer: &mut Writer, old: &[Entry], new: &File) -> io::Result<()> {
        let tier = &self.kept.tier;
        let mut indexed = Vec::new();
        for entry in old {
            if !tier.catalog.read().unindexed.contains(&entry.position) {
                indexed.push((*entry, tier.index(entry)?));
            }
        }
        self.copy_index(&new.0, &new.1);

        // After a failure, the manifest on the disk may list the file, so only the next start may delete it.
        let mut manifest = tier.catalog.read().manifest.clone();
        manifest.entries.retain(|entry| !old.contains(entry));
        manifest.put(new.0);
        self.save_manifest(writer, manifest)?;

        // The log lock keeps appends and topic deletions away from the queues whose offsets change.
        let _log = self.log.lock();
        let mut catalog = tier.catalog.write();
        self.has_objects.store(true, Ordering::Release);
        indexed.iter().for_each(|(entry, index)| catalog.remove(entry, index));
        for entry in old {
            catalog.unindexed.remove(&entry.position);
            writer.examined.remove(&entry.position);
            writer.garbage.push(entry.name());
        }
        catalog.insert(new.0, &new.1);

        let mut runs = indexed.iter().chain([new]).flat_map(|(_, index)| &index.runs);
        runs.try_for_each(|run| self.fit_queue(&catalog, &run.topic, run.queue_id))
    }

    /// Saves a copy of a file's index. The file is complete without it.
    pub(super) fn copy_index(&self, entry: &Entry, index: &Index) {
        if let Err(error) = self.kept.tier.copies.add_index(entry, index) {
            warn!(file = entry.name(), %error, "cannot save a copy of the index of a kept file");
        }
    }

    /// Removes the files to which the catalog has no offset range from the manifest.
    pub(super) fn unlist(
        &self,
        writer: &mut Writer,
        is_used: impl Fn(&Entry) -> bool,
    ) -> io::Result<()> {
        let tier = &self.kept.tier;
        let unindexed = tier.catalog.read().unindexed.clone();
        let is_used = |entry: &Entry| is_used(entry) || unindexed.contains(&entry.position);
        let mut manifest = tier.catalog.read().manifest.clone();
        let unused: Vec<Entry> = manifest.entries.extract_if(.., |entry| !is_used(entry)).collect();
        if unused.is_empty() {
            return Ok(());
        }

        self.note_discarded();
        self.save_manifest(writer, manifest)?;
        tier.catalog.write().manifest.entries.retain(is_used);
        for entry in unused {
            // With a damaged index, the deletions of the file's topics are only remembered for longer.
            if let Ok(index) = tier.index(&entry) {
                tier.catalog.write().uncount(&index);
            }
            writer.examined.remove(&entry.position);
            writer.garbage.push(entry.name());
        }
        Ok(())
    }

    /// Saves the manifest, without the topic deletions that a crash or a failover could still undo.
    pub(super) fn save_manifest(
        &self,
        writer: &mut Writer,
        mut manifest: Manifest,
    ) -> io::Result<()> {
        let settled_end = self.settled_end();
        manifest.deleted.retain(|topic, position| {
            if *position >= settled_end {
                *position = writer.saved_deletions.get(topic).copied().unwrap_or(0);
            }
            *position > 0
        });
        manifest.end = writer.unwrapped;

        self.make_way(0);
        write_manifest(&self.kept.folder, &manifest)?;
        writer.saved_deletions = manifest.deleted;
        Ok(())
    }

    /// Makes a queue begin at its first kept message, and drops its log entries for the messages that are kept.
    pub(super) fn fit_queue(
        &self,
        catalog: &Catalog,
        topic: &str,
        queue_id: i32,
    ) -> io::Result<()> {
        let spans = catalog.spans(topic, queue_id);
        let Some((first, last)) = spans.first().zip(spans.last()) else {
            if let Some(queue) = self.queues.find(topic, queue_id) {
                self.queues.queue(queue).state.lock().kept_min = i64::MAX;
            }
            return Ok(());
        };

        let queue_ref = self.queues.intern(topic, queue_id).map_err(io::Error::other)?;
        let queue = self.queues.queue(queue_ref);
        queue.state.lock().kept_min = first.first;
        self.skip_to_at_least(queue_ref, last.end)?;

        let mut state = queue.state.lock();
        if state.min < last.end {
            self.trim(&mut state, last.end);
            drop(state);
            self.mark_dirty(queue_ref, queue);
        }
        Ok(())
    }

    /// Deletes the files that the manifest no longer lists, unless a backup is reading them.
    pub(super) fn delete_garbage_files(&self, writer: &mut Writer) {
        if writer.garbage.is_empty() || self.kept.is_pinned() {
            return;
        }

        let listed = self.kept.tier.catalog.read().manifest.entries.clone();
        if let Err(error) = self.kept.tier.copies.delete_others(&listed) {
            debug!(%error, "cannot delete the copies of the indexes of deleted kept files");
        }
        for name in writer.garbage.drain(..) {
            match self.kept.tier.settings.remote.delete(&name) {
                Ok(()) => debug!(file = name, "deleted a kept file"),
                Err(error) => {
                    warn!(file = name, %error, "cannot delete a kept file; the next start tries again")
                }
            }
        }
    }
}
