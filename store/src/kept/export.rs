//! Writes the kept messages to log files before the start of the log, because RocketMQ reads nothing else.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::ControlFlow;
use std::sync::Arc;

use machine::atomic_file::write_atomically;
use protocol::level::Feature;
use protocol::light;
use protocol::record::Record;
use protocol::whole_batch::{self, Kind};

use crate::kept::state::write_manifest;
use crate::queue::QueueRef;
use crate::recovery::REBUILD;
use crate::shared::{Core, Store};
use crate::stock::new_log::{Layout, NewLog};
use crate::stock::queues::remove_dir;
use crate::tier::catalog::Span;
use crate::tier::manifest::Manifest;
use crate::tier::read::Purpose;

/// The kept files wait here until the queues that are rebuilt from the log prove to have their messages.
const RETURNED: &str = "kept.exported";

/// The number of messages by topic and queue id.
type Counts = BTreeMap<(Arc<str>, i32), i64>;

impl Store {
    /// The topics whose queues have a Kafka batch in the log or in a kept file, even a purged one. A stock broker would
    /// deliver such a batch as one binary message. Reads the disk.
    pub fn topics_with_kafka_batches(&self) -> io::Result<BTreeSet<String>> {
        let core = &self.core;
        let mut topics = BTreeSet::new();
        if !self.level().allows(Feature::WholeBatches) {
            return Ok(topics);
        }

        for (_, queue) in core.queues.all() {
            let topic = &*core.queues.topic(queue).name;
            core.each_record(queue, 0, &mut |_, unit| {
                if !unit.is_kafka_batch() {
                    return ControlFlow::Continue(());
                }
                topics.insert(topic.to_owned());
                ControlFlow::Break(())
            })?;
        }

        core.each_kept_record(&mut |bytes| {
            if whole_batch::kind(bytes) == Some(Kind::Kafka) {
                let (record, _) = Record::decode(bytes).map_err(io::Error::other)?;
                topics.insert(record.topic.to_owned());
            }
            Ok(())
        })?;
        Ok(topics)
    }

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

        let mut log = NewLog::new(&core.config.commit_log, Layout { file_bytes, position: start });
        core.each_kept_record(&mut |record| log.write(record).map(drop))?;
        log.close_file()?;
        self.close()?;
        core.replace_kept_files(log)?;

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

    /// Adds the new files to the log of the closed store. The kept files leave last, so an interruption loses nothing.
    fn replace_kept_files(&self, log: NewLog) -> io::Result<()> {
        let root = &self.config.root;
        log.install()?;
        write_atomically(&root.join(REBUILD), b"")?;

        remove_dir(&root.join(RETURNED))?;
        std::fs::rename(&self.kept.folder, root.join(RETURNED))?;
        // The wrapped messages that the log still has must not become kept messages again.
        let end = self.kept.writer.lock().unwrapped;
        write_manifest(&self.kept.folder, &Manifest { end, ..Manifest::default() })
    }
}
