//! Loads the kept files at a start, and checks that they belong to the log.

use std::collections::HashSet;
use std::io;
use std::sync::atomic::Ordering;

use tracing::{error, warn};

use crate::kept::state::{Kept, MANIFEST, Writer, read_manifest, write_manifest};
use crate::shared::Core;
use crate::tier::catalog::Catalog;
use crate::tier::manifest::{Entry, Manifest, SEGMENTS};

/// Removes the files with messages from the part of the log that is about to be truncated.
pub(crate) fn drop_truncated(kept: &Kept, cut: u64) -> io::Result<()> {
    let Some(mut manifest) = read_manifest(&kept.folder)? else { return Ok(()) };

    let dropped = manifest.entries.extract_if(.., |entry| entry.end() > cut);
    let first = dropped.map(|entry| entry.position).fold(cut, u64::min);
    manifest.end = manifest.end.min(first);
    manifest.deleted.retain(|_, position| *position < cut);
    write_manifest(&kept.folder, &manifest)
}

impl Core {
    /// Loads the catalog. This must happen before the first append, because each queue continues after its kept messages.
    pub(crate) fn open_kept(&self) -> io::Result<()> {
        let mut writer = self.kept.writer.lock();
        let manifest = read_manifest(&self.kept.folder)?;
        self.delete_unlisted(manifest.as_ref())?;
        if let Some(manifest) = manifest {
            self.load_kept(&mut writer, manifest)?;
        }
        drop(writer);

        if let Err(error) = self.unwrap_messages() {
            warn!(%error, "cannot move preserved messages to kept files; reads of old messages fail until that succeeds");
            self.kept.tier.known.store(false, Ordering::Release);
            self.has_objects.store(true, Ordering::Release);
        }
        Ok(())
    }

    /// Deletes the files that a crash has left.
    fn delete_unlisted(&self, manifest: Option<&Manifest>) -> io::Result<()> {
        let folder = self.kept.folder.join(SEGMENTS);
        if !folder.exists() {
            return Ok(());
        }
        let Some(manifest) = manifest else {
            return Err(io::Error::other(format!(
                "the file `{MANIFEST}` is missing; restore it, or move the folder away to start without its messages"
            )));
        };

        let listed: HashSet<_> =
            manifest.entries.iter().map(|entry| self.kept.folder.join(entry.name())).collect();
        for file in std::fs::read_dir(folder)? {
            let path = file?.path();
            if !listed.contains(&path) {
                std::fs::remove_file(path)?;
            }
        }
        Ok(())
    }

    fn load_kept(&self, writer: &mut Writer, manifest: Manifest) -> io::Result<()> {
        let tier = &self.kept.tier;
        writer.unwrapped = manifest.end.min(self.durable.appended());
        for (topic, position) in &manifest.deleted {
            tier.delete_topic(topic, *position);
        }
        writer.saved_deletions = manifest.deleted;
        self.know_deletions(writer)?;

        let mut catalog = tier.catalog.write();
        for entry in manifest.entries {
            self.load_file(writer, &mut catalog, entry)?;
        }
        catalog.shrink_to_fit();

        self.forget_recreated_topics(&mut catalog);
        for (topic, queue_id, _) in catalog.queues() {
            self.has_objects.store(true, Ordering::Release);
            self.fit_queue(&catalog, topic, queue_id)?;
        }
        Ok(())
    }

    /// Lists a file also if it is damaged or missing, so that readers wait for its repair.
    fn load_file(
        &self,
        writer: &mut Writer,
        catalog: &mut Catalog,
        entry: Entry,
    ) -> io::Result<()> {
        let log_end = self.durable.appended();
        if entry.end() > log_end {
            if !self.kept.folder.join(entry.name()).exists() {
                error!(
                    file = entry.name(),
                    "continuing without a kept file that ended after the log"
                );
                writer.unwrapped = writer.unwrapped.min(entry.position);
                return Ok(());
            }
            return Err(io::Error::other(format!(
                "{}: its messages end at position {}, but the log ends at {log_end}; restore the missing log files, \
                 or delete this file to start without its messages",
                entry.name(),
                entry.end()
            )));
        }

        let tier = &self.kept.tier;
        let index = tier.read_index(&entry).inspect(|index| self.copy_index(&entry, index));
        let index = index.ok().or_else(|| {
            self.note_damaged_file(&entry);
            tier.copies.index(&entry)
        });
        if let Some(index) = index {
            catalog.insert(entry, &index);
        } else {
            catalog.manifest.put(entry);
            catalog.unindexed.insert(entry.position);
            self.has_objects.store(true, Ordering::Release);
        }
        Ok(())
    }

    /// Drops the topics whose offsets have restarted without a deletion that the log still has. RocketMQ writes no such
    /// record.
    fn forget_recreated_topics(&self, catalog: &mut Catalog) {
        let log_start = self.segments.min_position();
        let recreated = catalog.queues().filter(|(topic, queue_id, spans)| {
            let before_log = spans.iter().rfind(|span| span.position < log_start);
            let queue = self.queues.find(topic, *queue_id);
            before_log.zip(queue).is_some_and(|(span, queue)| {
                let state = self.queues.queue(queue).state.lock();
                state.min < state.end().min(span.end)
            })
        });

        let topics: HashSet<_> = recreated.map(|(topic, ..)| topic.clone()).collect();
        for topic in topics {
            warn!(%topic, "the topic was deleted and created again, so its kept messages are dropped");
            catalog.delete_topic(&topic, log_start);
        }
    }
}
