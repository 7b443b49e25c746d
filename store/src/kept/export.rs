//! Writes the kept messages to log files before the start of the log, because RocketMQ reads nothing else.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{self, BufWriter, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use machine::atomic_file::write_atomically;
use protocol::light;
use protocol::record::{BLANK_BYTES, Record, at, blank};

use crate::kept::state::write_manifest;
use crate::log::segment::{file_name, sync_dir};
use crate::queue::QueueRef;
use crate::recovery::REBUILD;
use crate::shared::{Core, Store};
use crate::stock::queues::remove_dir;
use crate::tier::catalog::Span;
use crate::tier::manifest::Manifest;
use crate::tier::read::Purpose;

/// The kept files wait here until the queues that are rebuilt from the log prove to have their messages.
const RETURNED: &str = "kept.exported";

/// The number of messages by topic and queue id.
type Counts = BTreeMap<(Arc<str>, i32), i64>;

impl Store {
    /// Moves the kept messages into the log, and opens the store again. The store must have no other user.
    ///
    /// Also returns the topics whose kept messages are not in the log afterwards. A log has too few positions before its
    /// start if it is younger than the messages that it has adopted.
    pub fn return_kept(self: Arc<Self>) -> io::Result<(Arc<Store>, BTreeSet<String>)> {
        let core = &self.core;
        let counts = self.kept_counts();
        if counts.is_empty() {
            return Ok((self, BTreeSet::new()));
        }

        let file_bytes = self.last_file().bytes;
        let mut layout = Layout { file_bytes, position: 0 };
        core.each_kept_record(&mut |record| layout.place(record.len()).map(drop))?;
        let Some(start) =
            self.min_position().checked_sub(layout.position.next_multiple_of(file_bytes))
        else {
            return Ok((self, counts.keys().map(|(topic, _)| topic.to_string()).collect()));
        };

        let parts = core.write_parts(Layout { file_bytes, position: start })?;
        self.close()?;
        core.replace_kept_files(&parts)?;

        let config = core.config.clone();
        drop(self);
        let store = Store::open(config).map_err(io::Error::other)?;
        let lacking = counts
            .iter()
            .filter(|((topic, queue_id), count)| store.count(topic, *queue_id) < **count);
        let lacking: BTreeSet<_> = lacking.map(|((topic, _), _)| topic.to_string()).collect();
        if lacking.is_empty() {
            remove_dir(&store.root().join(RETURNED))?;
        }
        Ok((store, lacking))
    }

    /// Counts the messages of the queues that have kept ones.
    fn kept_counts(&self) -> Counts {
        let queues: Vec<_> = {
            let catalog = self.core.kept.tier.catalog.read();
            catalog.queues().map(|(topic, queue_id, _)| (topic.clone(), queue_id)).collect()
        };
        queues
            .into_iter()
            .map(|(topic, queue_id)| ((topic.clone(), queue_id), self.count(&topic, queue_id)))
            .collect()
    }

    fn count(&self, topic: &str, queue_id: i32) -> i64 {
        self.find_queue(topic, queue_id).map_or(0, |queue| self.backlog(queue, [0])[0].messages)
    }
}

/// The end of a log that is being laid out.
struct Layout {
    file_bytes: u64,
    position: u64,
}

impl Layout {
    /// Returns the position of the next record. Each file has room for the mark at its end.
    fn place(&mut self, size: usize) -> io::Result<u64> {
        let needed = (size + BLANK_BYTES) as u64;
        if needed > self.file_bytes {
            return Err(io::Error::other(format!(
                "a kept message of {size} bytes does not fit into a log file"
            )));
        }

        if needed > self.left() {
            self.position += self.left();
        }
        self.position += size as u64;
        Ok(self.position - size as u64)
    }

    fn left(&self) -> u64 {
        self.file_bytes - self.position % self.file_bytes
    }
}

/// A new log file, which has another name until all are written.
struct Part {
    out: BufWriter<File>,
    left: u64,
}

impl Part {
    fn finish(mut self, file_bytes: u64) -> io::Result<()> {
        self.out.write_all(&blank(self.left as u32))?;
        let file = self.out.into_inner().map_err(io::IntoInnerError::into_error)?;
        file.set_len(file_bytes)?;
        file.sync_all()
    }
}

fn part_of(path: &Path) -> PathBuf {
    path.with_extension("part")
}

impl Core {
    /// Visits the kept records, each queue in the order of its offsets and all of them roughly in the order of time.
    fn each_kept_record(&self, visit: &mut dyn FnMut(&[u8]) -> io::Result<()>) -> io::Result<()> {
        let tier = &self.kept.tier;
        let mut all: Vec<(i64, QueueRef, Span)> = Vec::new();
        for (topic, queue_id, spans) in tier.catalog.read().queues() {
            let queue =
                self.queues.find(topic, queue_id).filter(|_| light::lite_topic(topic).is_none());
            let mut time_ms = i64::MIN;
            for span in spans {
                time_ms = time_ms.max(span.first_ms);
                all.extend(queue.map(|queue| (time_ms, queue, *span)));
            }
        }
        all.sort_by_key(|(time_ms, queue, span)| (*time_ms, *queue, span.first));

        for (_, queue, span) in all {
            let topic = &*self.queues.topic(self.queues.queue(queue)).name;
            let mut next = span.first;
            while next < span.end {
                let chunk = self.load_chunk(tier, queue, &span, next, Purpose::Search)?;
                for cached in chunk.from(next).iter().take_while(|cached| cached.offset < span.end)
                {
                    // A light queue also has records of other topics, which their own queues supply.
                    let bytes = chunk.record(cached);
                    if Record::decode(&bytes).is_ok_and(|(record, _)| record.topic == topic) {
                        visit(&bytes)?;
                    }
                }
                next = chunk.end;
            }
        }
        Ok(())
    }

    /// Writes the new log files, and returns their final paths. After a failure, none of them is left.
    fn write_parts(&self, mut layout: Layout) -> io::Result<Vec<PathBuf>> {
        let mut paths = Vec::new();
        let mut part: Option<Part> = None;
        let written = self.each_kept_record(&mut |bytes| {
            let position = layout.place(bytes.len())?;
            if position.is_multiple_of(layout.file_bytes) {
                part.take().map_or(Ok(()), |part| part.finish(layout.file_bytes))?;
                let path = self.config.commit_log.join(file_name(position));
                let file = File::create(part_of(&path))?;
                paths.push(path);
                part = Some(Part { out: BufWriter::with_capacity(1 << 20, file), left: 0 });
            }

            let part = part.as_mut().ok_or_else(|| {
                io::Error::other("the log does not begin at a multiple of its file size")
            })?;
            part.left = layout.left();
            part.out.write_all(&moved(bytes, position))
        });

        let finished =
            written.and_then(|()| part.map_or(Ok(()), |part| part.finish(layout.file_bytes)));
        if finished.is_err() {
            paths.iter().try_for_each(|path| std::fs::remove_file(part_of(path)))?;
        }
        finished.map(|()| paths)
    }

    /// Adds the new files to the log of the closed store. The kept files leave last, so an interruption loses nothing.
    fn replace_kept_files(&self, paths: &[PathBuf]) -> io::Result<()> {
        let root = &self.config.root;
        // The newest file comes first, so that the log never has a gap.
        for path in paths.iter().rev() {
            std::fs::rename(part_of(path), path)?;
            sync_dir(&self.config.commit_log)?;
        }
        write_atomically(&root.join(REBUILD), b"")?;

        remove_dir(&root.join(RETURNED))?;
        std::fs::rename(&self.kept.folder, root.join(RETURNED))?;
        // The wrapped messages that the log still has must not become kept messages again.
        let end = self.kept.writer.lock().unwrapped;
        write_manifest(&self.kept.folder, &Manifest { end, ..Manifest::default() })
    }
}

/// A record for a new position, without the mark of its atomic group, whose other records may be gone.
fn moved(record: &[u8], position: u64) -> Vec<u8> {
    let mut bytes = record.to_vec();
    bytes[at::PHYSICAL_OFFSET..][..8].copy_from_slice(&position.to_be_bytes());

    if let Ok((record, _)) = Record::decode(record)
        && record.prepared_transaction_offset < 0
    {
        let end = at::body_length(record.sys_flag);
        bytes[end - 8..end].fill(0);
    }
    bytes
}
