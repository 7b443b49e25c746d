//! Finds damaged kept files, and replaces them.

use std::io;

use protocol::record::Record;
use tracing::warn;

use crate::kept::rebuild::{FetchRecords, Part, Source};
use crate::kept::state::Writer;
use crate::log::repairs::Tolerance;
use crate::queue::Queue;
use crate::shared::{Core, Store};
use crate::tier::catalog::is_read_by_broker;
use crate::tier::manifest::Entry;
use crate::tier::state::Tier;

/// The size of one read for the checksum of a file.
const STEP_BYTES: u64 = 1 << 20;

/// One pass that compares all kept files with their checksums.
#[derive(Debug)]
pub struct KeptCheck {
    files: Vec<Checksum>,
}

/// The checksum of the start of a file.
#[derive(Debug)]
struct Checksum {
    entry: Entry,
    bytes: u64,
    crc: crc32fast::Hasher,
}

impl Checksum {
    fn new(entry: Entry) -> Checksum {
        Checksum { entry, bytes: 0, crc: crc32fast::Hasher::new() }
    }

    /// Reads the next part of the file. Returns whether the file is intact, once that is known.
    fn step(&mut self, core: &Core) -> io::Result<Option<bool>> {
        let end = self.entry.bytes.min(self.bytes + STEP_BYTES);
        self.crc.update(&core.kept.open(&self.entry)?.read(self.bytes..end)?);
        self.bytes = end;
        Ok((end == self.entry.bytes).then(|| self.crc.clone().finalize() == self.entry.crc))
    }
}

impl KeptCheck {
    pub fn new(store: &Store) -> KeptCheck {
        let catalog = store.core.kept.tier.catalog.read();
        KeptCheck { files: catalog.manifest.entries.iter().copied().map(Checksum::new).collect() }
    }

    /// Reads about 1 MiB, and lists damaged files in [`Store::repairs`]. Returns whether more remains.
    pub fn step(&mut self, store: &Store) -> bool {
        let mut bytes = 0;
        while bytes < STEP_BYTES
            && let Some(file) = self.files.last_mut()
        {
            bytes += STEP_BYTES.min(file.entry.bytes - file.bytes);
            match file.step(&store.core) {
                Ok(None) => continue,
                Ok(Some(false)) => store.core.suspect(&store.core.kept.tier, &file.entry),
                // The file may have been replaced. Otherwise the next pass tries again.
                Ok(Some(true)) | Err(_) => {}
            }
            self.files.pop();
        }
        !self.files.is_empty()
    }
}

impl Store {
    /// Replaces the damaged kept files that have this position of [`Repairs::wanted`](crate::Repairs::wanted). Returns
    /// whether there was one. Fails, and changes nothing, if a file has damaged messages that `fetch` does not supply and
    /// that the operator has not skipped.
    pub fn repair_kept(&self, position: u64, fetch: &mut FetchRecords<'_>) -> io::Result<bool> {
        let core = &self.core;
        let mut writer = core.kept.writer.lock();
        let mut entries = core.kept.tier.catalog.read().manifest.entries.clone();
        entries.retain(|entry| (entry.position..entry.end()).contains(&position));

        let mut has_repaired = false;
        for entry in entries {
            has_repaired |= core.repair_file(&mut writer, entry, position, fetch)?;
        }
        Ok(has_repaired)
    }
}

impl Core {
    pub(super) fn note_damaged_file(&self, entry: &Entry) {
        self.repairs.note(entry.position, &format_args!("the kept file {}", entry.name()));
    }

    /// Requests the repair of a kept file after a failed read, unless it was replaced during that read.
    pub(crate) fn suspect(&self, tier: &Tier, entry: &Entry) {
        if tier.is_local && self.kept.lists(entry) {
            self.note_damaged_file(entry);
        }
    }

    /// Fails if an offset before the log may have been in a kept file whose index is lost.
    pub(crate) fn check_indexed(&self, queue: &Queue, offset: i64) -> io::Result<()> {
        let unindexed = self.kept.tier.catalog.read().unindexed.clone();
        if unindexed.is_empty()
            || is_read_by_broker(&self.queues.topic(queue).name)
            || offset < queue.state.lock().purged_end()
            || self.span_from(queue, offset).is_some_and(|(_, span)| span.first <= offset)
        {
            return Ok(());
        }

        let subject = format!("a kept file that may have {}", self.describe_message(queue, offset));
        unindexed
            .into_iter()
            .try_for_each(|file| self.repairs.meet(file, &subject, Tolerance::Stops))
    }

    fn repair_file(
        &self,
        writer: &mut Writer,
        entry: Entry,
        position: u64,
        fetch: &mut FetchRecords<'_>,
    ) -> io::Result<bool> {
        // A large file is read again only if the attempt can get further than the last one.
        let is_skipped =
            self.repairs.is_skipped(position) || self.repairs.is_skipped(entry.position);
        if let Some((topic, queue_id, offset)) = writer.unsupplied.get(&entry.position)
            && !is_skipped
            && *offset >= self.purged_end(topic, *queue_id)
            && self.kept.tier.find(topic, *queue_id, *offset).is_some_and(|it| it.first <= *offset)
        {
            fetch(topic, *queue_id, *offset)?;
        }

        let source = if self.kept.tier.catalog.read().unindexed.contains(&entry.position) {
            self.unindexed_source(entry)?
        } else if self.is_damaged(entry, position)? {
            self.listed_source(entry)?
        } else {
            return Ok(false);
        };

        // The deletion of a topic hides its messages before it is final.
        if !self.may_expire_kept() {
            return Err(io::Error::other("the settings of the topics are not final yet"));
        }
        self.check_room(entry.bytes)?;
        let file = self.rebuild(writer, &[source], fetch, true)?;
        let name = file.0.name();
        self.commit(writer, file)?;
        self.kept.tier.chunks.lock().expire(i64::MAX);
        warn!(file = entry.name(), by = name, "replaced a damaged kept file; check this disk");
        Ok(true)
    }

    /// Whether the file has changed, or has got the record at this position with a body that was already damaged.
    fn is_damaged(&self, entry: Entry, position: u64) -> io::Result<bool> {
        let mut checksum = Checksum::new(entry);
        loop {
            match checksum.step(self)? {
                None => {}
                Some(false) => return Ok(true),
                Some(true) => break,
            }
        }

        let bytes = Self::message_in(&self.kept.tier, entry, position)?.unwrap_or_default();
        Ok(Record::decode(&bytes).is_ok_and(|(record, _)| record.check_body().is_err()))
    }

    /// A file without an index, with all the offsets that it may have had.
    fn unindexed_source(&self, entry: Entry) -> io::Result<Source> {
        let mut parts = Vec::new();
        for (_, queue) in self.queues.all() {
            let topic = &*self.queues.topic(queue).name;
            let queue_id = queue.queue_id;
            let log_start = queue.state.lock().min;
            let deleted = self.kept.tier.catalog.read().manifest.deleted.get(topic).copied();
            let position = entry.position.max(deleted.unwrap_or(0));

            let gaps = self.gaps(topic, queue_id, 0..log_start).into_iter();
            let gaps = gaps.filter(|_| !is_read_by_broker(topic));
            parts.extend(gaps.map(|offsets| Part {
                topic: topic.into(),
                queue_id,
                offsets,
                position,
                run: None,
            }));
        }
        Ok(Source { entry, end: entry.end(), file: self.kept.open(&entry)?, index: None, parts })
    }
}
