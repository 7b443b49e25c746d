//! Copies kept files to a replica that lacks their messages, and to and from a backup.

use std::io;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use tracing::info;

use crate::kept::rebuild::{Source, without_replicas};
use crate::kept::state::{FOLDER, Writer, write_manifest};
use crate::kept::write::File;
use crate::shared::{Core, Store};
use crate::tier::archive::{Archive, ArchivedObject};
use crate::tier::damaged::Damaged;
use crate::tier::manifest::{Entry, Manifest, SEGMENTS};
use crate::tier::object::{Index, ObjectSummary, Run, Sink};
use crate::tier::remote::{Directory, Remote};

/// The maximum size of one read from the master.
const PIECE_BYTES: u64 = 1 << 20;

/// Reads a range of a kept file of another store, by the file's name.
pub type ReadKept<'a> = dyn FnMut(&str, Range<u64>) -> io::Result<Bytes> + 'a;

/// The kept files with messages from before the start of the log. They stay on the disk while this value exists.
#[derive(Clone, Debug, Default)]
pub struct KeptFiles {
    pub archive: Archive,
    _pin: Arc<()>,
}

impl Store {
    /// Lists the kept files that a copy of the log needs. The copy makes the later ones itself.
    pub fn kept_files(&self) -> KeptFiles {
        let pin = self.core.kept.pin.clone();
        // A log file is deleted after its messages are listed, so the position is read first.
        let end = self.min_position();
        let mut manifest = Manifest { end, ..self.core.kept.tier.catalog.read().manifest.clone() };
        manifest.entries.retain(|entry| entry.position < end);

        KeptFiles { archive: Archive(manifest), _pin: pin }
    }

    /// Reads a range of a file from [`Store::kept_files`].
    pub fn read_kept(&self, name: &str, range: Range<u64>) -> io::Result<Bytes> {
        let file = name.strip_prefix(SEGMENTS).and_then(|rest| rest.strip_prefix('/'));
        let is_number = |part: &str| part.parse::<u64>().is_ok();
        if !file.is_some_and(|file| file.split('.').all(is_number)) || range.end < range.start {
            return Err(io::Error::new(
                io::ErrorKind::InvalidInput,
                "this is not a range of a kept file",
            ));
        }
        Ok(self.core.kept.tier.settings.remote.read(name, Some(range))?)
    }

    /// Copies those of the master's kept files that have messages which this replica lacks and would keep. Returns their
    /// number. The replica must have caught up with the master's log, because it needs the settings of the topics.
    pub fn copy_kept(&self, master: &Archive, read: &mut ReadKept<'_>) -> io::Result<usize> {
        let core = &self.core;
        if !master.0.entries.is_empty()
            && !core.config.owner.as_ref().is_some_and(|owner| owner.refresh())
        {
            return Err(io::Error::other("the settings of the topics are not known yet"));
        }

        // This log has the later deletions, and the messages of the later files.
        let log_start = self.min_position();
        for (topic, position) in &master.0.deleted {
            core.forget_kept_topic(topic, log_start.min(*position))?;
        }
        core.kept.writer.lock().compared.retain(|name, _| {
            master.0.entries.binary_search_by(|entry| entry.name().cmp(name)).is_ok()
        });

        let mut copied = 0;
        for entry in master.0.entries.iter().filter(|entry| entry.position < log_start) {
            copied += usize::from(core.copy_file(&master.0, entry, read)?);
        }
        Ok(copied)
    }
}

impl Core {
    fn forget_kept_topic(&self, topic: &str, position: u64) -> io::Result<()> {
        let mut catalog = self.kept.tier.catalog.write();
        catalog.delete_topic(topic, position);
        self.queues
            .of_topic(topic)
            .into_iter()
            .try_for_each(|(queue_id, _)| self.fit_queue(&catalog, topic, queue_id))
    }

    fn copy_file(
        &self,
        master: &Manifest,
        entry: &Entry,
        read: &mut ReadKept<'_>,
    ) -> io::Result<bool> {
        let name = entry.name();
        let has_retention = |topic: &Arc<str>| self.promised_ms(topic).is_some();
        let is_settled = |topics: &Vec<Arc<str>>| !topics.iter().any(has_retention);
        if self.kept.writer.lock().compared.get(&name).is_some_and(is_settled) {
            return Ok(false);
        }

        let mut tail = Vec::new();
        download(&name, entry.index_at..entry.bytes, read, &mut |bytes| {
            tail.extend_from_slice(bytes);
            Ok(())
        })?;
        let index = Index::decode(&tail)?;
        if index.position != entry.position {
            return Err(Damaged("its index belongs to another file").into());
        }

        let mut writer = self.kept.writer.lock();
        self.know_deletions(&mut writer)?;
        // A cleanup forgets the deletion of a topic that no file of this store has.
        for run in &index.runs {
            if let Some(position) = master.deleted.get(&*run.topic) {
                self.forget_kept_topic(&run.topic, self.segments.min_position().min(*position))?;
            }
        }

        // The settings are read first, because a topic may get its retention at any moment.
        let topics = index.runs.iter().map(|run| run.topic.clone());
        let mut without_retention: Vec<_> = topics.filter(|topic| !has_retention(topic)).collect();
        without_retention.dedup();

        // The repair of a damaged file fills its gap, and must not find the position taken.
        if !self.kept.tier.catalog.read().unindexed.is_empty() {
            return Err(io::Error::other(
                "a damaged kept file of this replica must be repaired first",
            ));
        }

        let is_needed = index.runs.iter().any(|run| !self.lacking(run).is_empty());
        if is_needed {
            self.check_spare_room(entry.bytes)?;
            let file = self.write_file(&mut writer, entry.position, |out| {
                if download(&name, 0..entry.bytes, read, out)? != entry.crc {
                    return Err(Damaged("checksum mismatch in the copy of a kept file").into());
                }
                Ok(ObjectSummary { index, bytes: entry.bytes, crc: entry.crc })
            })?;
            self.add_copy(&mut writer, file)?;
            info!(file = name, bytes = entry.bytes, "copied a kept file from the master");
        }
        writer.compared.insert(name, without_retention);
        Ok(is_needed)
    }

    /// Lists a copied file. Replicas merge their files differently, so it may begin at the position of a file with other
    /// messages, or reach into this log. It is then rebuilt with that file, and without the messages of the log.
    fn add_copy(&self, writer: &mut Writer, copy: File) -> io::Result<()> {
        let (entry, index) = copy.clone();
        let log_start = self.segments.min_position();
        let own = self.kept.tier.catalog.read().manifest.find(entry.position).copied();
        if own.is_none() && entry.end() <= log_start {
            return self.commit(writer, copy);
        }

        writer.garbage.push(entry.name());
        self.check_spare_room(entry.bytes + own.map_or(0, |own| own.bytes))?;
        let copied = Source::new(&self.kept, entry, index, &|run| self.lacking(run))?;
        let mut sources = vec![Source { end: entry.end().min(log_start), ..copied }];
        sources.extend(own.map(|own| self.listed_source(own)).transpose()?);
        let file = self.rebuild(writer, &sources, &mut without_replicas, false)?;
        self.commit(writer, file)
    }

    /// The offsets of a range that this store would keep, and has neither in kept files nor in its log.
    fn lacking(&self, run: &Run) -> Vec<Range<i64>> {
        let default_ms =
            if self.is_short_of_space() { 0 } else { self.retention.lock().reserved_ms };
        let time_ms = self.promised_ms(&run.topic).unwrap_or(0).max(default_ms);
        let has_expired = run.newest_ms < self.config.clock.now_ms().saturating_sub(time_ms)
            && run.end <= self.awaited_from(&run.topic, run.queue_id);
        let is_deleted =
            self.kept.tier.catalog.read().manifest.is_deleted(&run.topic, run.position);
        if has_expired || is_deleted || run.position >= self.segments.min_position() {
            return Vec::new();
        }

        let queue = self.queues.find(&run.topic, run.queue_id).map(|it| self.queues.queue(it));
        let log_start = queue.and_then(|queue| {
            let state = queue.state.lock();
            (state.min < state.end()).then_some(state.min)
        });
        let end = run.end.min(log_start.unwrap_or(i64::MAX));
        self.gaps(&run.topic, run.queue_id, run.first..end)
    }
}

/// Passes a range of a file to `out` in pieces, and returns its checksum.
fn download(
    name: &str,
    range: Range<u64>,
    read: &mut ReadKept<'_>,
    out: &mut Sink<'_>,
) -> io::Result<u32> {
    let mut crc = crc32fast::Hasher::new();
    for from in range.clone().step_by(PIECE_BYTES as usize) {
        let bytes = read(name, from..range.end.min(from + PIECE_BYTES))?;
        crc.update(&bytes);
        out(&bytes)?;
    }
    Ok(crc.finalize())
}

impl Archive {
    /// The log position of the first message in these files.
    pub fn first_position(&self) -> Option<u64> {
        self.0.entries.first().map(|entry| entry.position)
    }

    /// Makes these files the kept files of the closed store in `root`. `upload` creates each of them in the folder.
    pub fn install_kept<E: From<io::Error>>(
        &self,
        root: &Path,
        mut upload: impl FnMut(&dyn Remote, &ArchivedObject) -> Result<(), E>,
    ) -> Result<(), E> {
        if self.0.entries.is_empty() {
            return Ok(());
        }

        let folder = root.join(FOLDER);
        let directory = Directory::make(folder.clone())?;
        self.objects().try_for_each(|object| upload(&directory, &object))?;

        // The restored log has the later deletions, unless it ends before them.
        let mut manifest = self.0.clone();
        manifest.deleted.retain(|_, position| *position < manifest.end);
        Ok(write_manifest(&folder, &manifest)?)
    }
}
