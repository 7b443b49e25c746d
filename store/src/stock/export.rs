//! Writes the consume queues and the checkpoint with which a stock broker opens the store.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{self, BufWriter, Write};
use std::ops::Range;
use std::path::Path;

use crate::log::segment::{file_name, sync_dir};
use crate::queue::{Queue, UNIT, Unit};
use crate::shared::{Core, Store};
use crate::stock::queues::{BATCH_QUEUES, QUEUES, StockFiles, remove_dir};
use crate::stock::{Checkpoint, batches, gaps};

/// The temporary directory for exported queues, until the export is complete.
const UNFINISHED: &str = "consumequeue.new";

/// The topics whose consumers see a difference at the stock broker.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Exported {
    /// The number of entries that repeat a message in place of missing ones, by topic.
    pub repeated: BTreeMap<String, i64>,
    /// Topics whose purged messages a stock broker can read.
    pub purged: BTreeSet<String>,
}

/// A stock queue has an entry of 20 bytes for each offset of a gap.
const GAP_MAX: i64 = 1 << 30;

impl Store {
    /// Writes all queues below `root` in the stock format.
    ///
    /// Topics for which `whole` returns true get batch consume queues. A stock broker does not start if a topic has the
    /// wrong queue type.
    pub fn export_queues(
        &self,
        root: &Path,
        files: StockFiles,
        whole: impl Fn(&str) -> bool,
    ) -> io::Result<Exported> {
        let core = &*self.core;
        let mut exported = Exported::default();
        for (queue_ref, queue) in core.queues.all() {
            let topic = &core.queues.topic(queue).name;
            let end = self.max_offset(queue_ref);
            if end == 0 {
                continue;
            }
            if !is_file_name(topic) {
                let why = format!("the topic {topic:?} cannot be the name of a directory");
                return Err(io::Error::new(io::ErrorKind::InvalidInput, why));
            }
            let [all] = self.backlog(queue_ref, [self.local_min_offset(queue_ref)]);
            if end - all.first - all.messages > GAP_MAX {
                return Err(io::Error::other(format!(
                    "queue {} of the topic {topic} has a gap of more than {GAP_MAX} offsets from a restore, which \
                     RocketMQ cannot hold; purge the messages before the gap, or move the topic with a mirror",
                    queue.queue_id
                )));
            }
            let kind = if whole(topic) { BATCH_QUEUES } else { QUEUES };
            let dir = root.join(kind).join(&**topic).join(queue.queue_id.to_string());
            std::fs::create_dir_all(&dir)?;
            let mut from = self.purged(queue_ref);
            // A stock broker cannot skip the start of a queue inside the very first log file.
            let kept = gaps::first_message(core, queue, from)?;
            if gaps::file_of(core, kept.map(|(_, unit)| unit)) == 0
                && gaps::first_message(core, queue, 0)?.is_some_and(|(offset, _)| offset < from)
            {
                exported.purged.insert(topic.to_string());
                from = 0;
            }
            let repeated = if whole(topic) {
                let mut files = Files::new(&dir, files.batch_units, 0);
                let write = |entry: &[u8; batches::UNIT]| files.write(entry);
                let repeated = batches::export(self, queue, from..end, write)?;
                files.finish().map(|()| repeated)?
            } else {
                export_queue(core, queue, from..end, &dir, files.queue_units)?
            };
            if repeated > 0 {
                *exported.repeated.entry(topic.to_string()).or_default() += repeated;
            }
        }
        Ok(exported)
    }

    /// Like [`Store::close`], but also exports the queues, so that a stock broker need not rebuild them from the log.
    pub fn close_for_stock(
        &self,
        files: StockFiles,
        whole: impl Fn(&str) -> bool,
    ) -> io::Result<Exported> {
        for (queue_ref, queue) in self.core.queues.all() {
            if gaps::needs_new_file(&self.core, queue, self.max_offset(queue_ref))? {
                self.core.roll(gaps::file_of(&self.core, None));
                break;
            }
        }
        self.end()?;
        let root = &self.core.config.root;
        let unfinished = root.join(UNFINISHED);
        remove_dir(&unfinished)?;
        let exported = self.export_queues(&unfinished, files, whole)?;
        for kind in [QUEUES, BATCH_QUEUES] {
            remove_dir(&root.join(kind))?;
            if unfinished.join(kind).exists() {
                std::fs::rename(unfinished.join(kind), root.join(kind))?;
            }
        }
        remove_dir(&unfinished)?;
        sync_dir(root)?;
        let time = self.core.log.lock().store_timestamp;
        let end = self.durable_position().cast_signed();
        let checkpoint = Checkpoint {
            log_timestamp: time,
            queues_timestamp: time,
            index_timestamp: 0,
            master_flushed: 0,
            confirmed: end,
        };
        checkpoint.write(root)?;
        // Remove `abort` last: without it, a stock broker trusts the exported queues.
        self.core.abort.remove()?;
        Ok(exported)
    }
}

/// Writes an entry for each offset up to `end`, beginning with the queue file that has the first message at or after
/// `from`. Returns the number of entries that repeat a message.
fn export_queue(
    core: &Core,
    queue: &Queue,
    Range { start: from, end }: Range<i64>,
    dir: &Path,
    units_per_file: u32,
) -> io::Result<i64> {
    let first = gaps::first_message(core, queue, from)?.map_or(end - 1, |(offset, _)| offset);
    let mut at = first - first % i64::from(units_per_file.max(1));
    let mut files = Files::<UNIT>::new(dir, units_per_file, at.unsigned_abs());
    let mut previous = None;
    let mut repeated = 0;
    let mut write = |offset: i64, message: Option<Unit>| {
        if at < offset {
            let filler = gaps::required_filler(core, previous, message)?;
            (at..offset).try_for_each(|_| files.write(&filler.encode()))?;
            repeated += if gaps::is_blank(&filler) { 0 } else { offset - at };
        }
        (at, previous) = (offset + 1, message);
        message.map_or(Ok(()), |message| files.write(&message.encode()))
    };
    gaps::each_message(core, queue, from, |offset, unit| write(offset, Some(unit)))?;
    write(end, None)?;
    files.finish()?;
    Ok(repeated)
}

/// Writes the files of a queue whose entries have `BYTES` bytes. Each file is padded with zeros to its full size.
struct Files<'a, const BYTES: usize> {
    dir: &'a Path,
    units_per_file: u64,
    /// The index of the next entry.
    next: u64,
    file: Option<BufWriter<File>>,
}

impl<'a, const BYTES: usize> Files<'a, BYTES> {
    /// `first` is the index of the first entry of a file.
    fn new(dir: &'a Path, units_per_file: u32, first: u64) -> Self {
        Files { dir, units_per_file: u64::from(units_per_file.max(1)), next: first, file: None }
    }

    fn write(&mut self, unit: &[u8; BYTES]) -> io::Result<()> {
        if self.next.is_multiple_of(self.units_per_file) {
            self.finish()?;
            let path = self.dir.join(file_name(self.next * BYTES as u64));
            self.file = Some(BufWriter::with_capacity(1 << 20, File::create(path)?));
        }
        self.next += 1;
        self.file.as_mut().expect("made with the first unit").write_all(unit)
    }

    fn finish(&mut self) -> io::Result<()> {
        let Some(file) = self.file.take() else { return Ok(()) };
        let file = file.into_inner().map_err(io::IntoInnerError::into_error)?;
        file.set_len(self.units_per_file * BYTES as u64)?;
        file.sync_all()
    }
}

/// Whether a topic name is safe as a directory name. Internal topics may contain characters that user topics cannot
/// (`%RETRY%GROUP+TOPIC`, `%LMQ%$…`, broker names), so only names that are invalid as a path component are refused.
fn is_file_name(topic: &str) -> bool {
    !topic.is_empty()
        && topic.len() <= 255
        && !matches!(topic, "." | "..")
        && !topic.contains(['/', '\0'])
}
