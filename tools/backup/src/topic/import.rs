//! Stores the messages of one source on a master. The master keeps a cursor for each queue in the same append, so that
//! no message is stored twice.

use std::collections::BTreeMap;
use std::time::Duration;

use admin::cluster::{Cluster, Master, body};
use protocol::attributes::QUEUE_TYPE;
use protocol::body::scaling::{ImportCursor, RELEASED_TIMERS_TOPIC};
use protocol::header::scaling::ImportRecords;
use protocol::level::Feature;
use protocol::light;
use protocol::properties::{self, name as property};
use protocol::record::{Record, sys_flag};
use tokio::runtime::Runtime;

use super::options::{TopicGroup, TopicOptions};
use super::source::Source;
use crate::batches::{each_opened, is_of_kafka};
use crate::error::Error;
use crate::state::{messages, offsets};

/// A master waits for its disk and its replicas before it answers.
const TIMEOUT: Duration = Duration::from_secs(30);
/// The size of a request with several messages. A request is one append, which must fit into the smallest log file.
const REQUEST_BYTES: usize = 256 << 10;
/// Limit (Backups): Messages that the restore of a topic buffers.
const BUFFERED_BYTES_MAX: usize = 16 << 20;
/// The queue id under which the master keeps the cursor of delayed messages.
const DELAYED: i32 = -1;
/// The properties that make a message a mirror's copy. A mirror would not copy a restored message that has them.
const MIRROR_MARKS: [&str; 6] = [
    "MIRROR_FROM",
    "MIRROR_PATH",
    "MIRROR_ORIGIN",
    "MIRROR_STORED",
    protocol::mirrors::MOVED,
    protocol::mirrors::SIZE,
];

/// Blocking requests to the cluster.
#[derive(Debug)]
pub(super) struct Connection {
    pub(super) cluster: Cluster,
    pub(super) runtime: Runtime,
}

#[derive(Debug)]
pub(super) struct Importer<'a> {
    pub(super) counts: TopicGroup,
    pub(super) master: Master,
    connection: &'a Connection,
    options: &'a TopicOptions,
    /// Identifies the restored state, so that the cursors of another one do not apply.
    time_ms: i64,
    queues: BTreeMap<i32, Queue>,
    buffered_bytes: usize,
    /// The messages of earlier runs that the cursors do not count, because they count a batch of RocketMQ as one.
    batched: i64,
    /// Whether the master stores Kafka's batches whole in the topic. It is asked at the first one.
    takes_kafka_batches: Option<bool>,
}

#[derive(Debug, Default)]
struct Queue {
    /// The source offset after the last stored message, and the number of stored messages.
    next: i64,
    stored: i64,
    records: Vec<u8>,
    waiting: i64,
}

impl Connection {
    pub(super) fn new(cluster: &Cluster) -> Result<Self, Error> {
        let runtime =
            tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
        Ok(Self { cluster: cluster.with_timeout(TIMEOUT.max(cluster.timeout)), runtime })
    }
}

impl<'a> Importer<'a> {
    /// An importer for a master that has no message of the source.
    pub(super) fn new(
        connection: &'a Connection,
        options: &'a TopicOptions,
        source: &Source<'_>,
        master: Master,
    ) -> Self {
        let name = source.broker().to_owned();
        let target = master.name.clone();
        let counts = TopicGroup { source: name, target, ..TopicGroup::default() };
        let time_ms = source.image.time_ms;
        Self {
            counts,
            master,
            connection,
            options,
            time_ms,
            queues: BTreeMap::new(),
            buffered_bytes: 0,
            batched: 0,
            takes_kafka_batches: None,
        }
    }

    /// Asks the master for the cursors of earlier runs. Without the topic, it can have only that of delayed messages.
    pub(super) fn resume(&mut self, source: &Source<'_>, has_topic: bool) -> Result<(), Error> {
        for queue_id in source.queues().filter(|_| has_topic).chain([DELAYED]) {
            let ImportCursor { offset: next, count: stored, .. } =
                self.send(queue_id, Vec::new())?;
            self.queues.insert(queue_id, Queue { next, stored, ..Queue::default() });
        }
        let has_batches =
            source.config.attributes.get(QUEUE_TYPE).is_some_and(|it| it == "BatchCQ");
        if !has_batches || self.stored().0 == 0 {
            return Ok(());
        }
        source.each_message(&mut |record| {
            let queue = self.queues.get(&record.queue_id);
            if queue.is_some_and(|it| record.queue_offset < it.next) && !is_of_kafka(record) {
                self.batched += messages(record) - 1;
            }
            Ok(())
        })
    }

    /// The numbers of messages and of delayed messages that the master has stored.
    pub(super) fn stored(&self) -> (i64, i64) {
        let delayed = self.queues.get(&DELAYED).map_or(0, |queue| queue.stored);
        (
            self.queues.values().map(|queue| queue.stored).sum::<i64>() - delayed + self.batched,
            delayed,
        )
    }

    pub(super) fn add_message(&mut self, record: &Record<'_>) -> Result<(), Error> {
        self.counts.messages += messages(record).cast_unsigned();
        self.counts.bytes += record.body.len() as u64;
        if is_of_kafka(record) && !self.stays_whole(record)? {
            return each_opened(record, &mut |message| self.add(message.queue_id, message));
        }
        self.add(record.queue_id, record)
    }

    /// Whether a Kafka batch is added as it is. An earlier run may have stored some of its messages.
    fn stays_whole(&mut self, batch: &Record<'_>) -> Result<bool, Error> {
        let next = self.queues.get(&batch.queue_id).map_or(0, |queue| queue.next);
        if next > batch.queue_offset {
            return Ok(next >= offsets(batch).end);
        }
        if self.options.dry_run {
            return Ok(true);
        }

        let takes_batches = self.takes_kafka_batches.map_or_else(|| self.ask_for_form(), Ok)?;
        self.takes_kafka_batches = Some(takes_batches);
        Ok(takes_batches)
    }

    fn ask_for_form(&self) -> Result<bool, Error> {
        let Connection { cluster, runtime } = self.connection;
        let address = &self.master.address;
        let level = runtime.block_on(cluster.level_report(address))?.and_then(|it| it.stored);
        let topic = runtime.block_on(cluster.topic_config(address, &self.options.target))?;

        Ok(level.is_some_and(|level| level.allows(Feature::WholeBatches))
            && topic.is_some_and(|topic| topic.stores_kafka_batches()))
    }

    pub(super) fn add_delayed(&mut self, record: &Record<'_>) -> Result<(), Error> {
        self.counts.delayed += 1;
        if self.options.with_delayed { self.add(DELAYED, record) } else { Ok(()) }
    }

    fn add(&mut self, queue_id: i32, record: &Record<'_>) -> Result<(), Error> {
        if record.queue_offset < self.queues.entry(queue_id).or_default().next {
            self.counts.stored_before += messages(record).cast_unsigned();
            return Ok(());
        }
        if self.options.dry_run {
            return Ok(());
        }
        let properties = self.properties(queue_id, record);
        let mut bytes = Vec::new();
        // The master compares positions. Offsets serve as such, because compaction changes the order in the log.
        let copy = Record {
            physical_offset: record.queue_offset,
            properties: &properties,
            ..record.clone()
        };
        copy.encode_into(&mut bytes).map_err(std::io::Error::other)?;
        if self.queues[&queue_id].records.len() + bytes.len() > REQUEST_BYTES {
            self.flush_queue(queue_id)?;
        }
        self.buffered_bytes += bytes.len();
        let queue = self.queues.entry(queue_id).or_default();
        queue.records.extend(bytes);
        queue.waiting += if is_of_kafka(record) { messages(record) } else { 1 };
        if self.buffered_bytes > BUFFERED_BYTES_MAX { self.flush() } else { Ok(()) }
    }

    /// The properties of a message, without those that refer to its former place.
    fn properties(&self, queue_id: i32, record: &Record<'_>) -> Vec<u8> {
        let mut text = record.properties.to_vec();
        let TopicOptions { topic, target, .. } = self.options;
        for mark in MIRROR_MARKS {
            properties::remove(&mut text, mark);
        }
        if queue_id == DELAYED {
            properties::set(&mut text, property::REAL_TOPIC, target.as_bytes());
        }
        if record.sys_flag & sys_flag::INNER_BATCH != 0 && !is_of_kafka(record) {
            properties::set(&mut text, property::INNER_BASE, store::INNER_BASE_BLANK.as_bytes());
        }
        if let Some(names) = properties::get_str(record.properties, property::INNER_MULTI_DISPATCH)
        {
            properties::remove(&mut text, property::INNER_MULTI_QUEUE_OFFSET);
            // A copy under another name has its own lite topics, and must not enter the light queues of the original.
            if let Some((_, lite)) = light::lite_topic(names).filter(|it| it.0 == topic) {
                let queue = light::lite_queue(target, lite);
                properties::set(&mut text, property::INNER_MULTI_DISPATCH, queue.as_bytes());
            } else if topic != target {
                properties::remove(&mut text, property::INNER_MULTI_DISPATCH);
            }
        }
        text
    }

    pub(super) fn flush(&mut self) -> Result<(), Error> {
        Vec::from_iter(self.queues.keys().copied())
            .into_iter()
            .try_for_each(|id| self.flush_queue(id))
    }

    fn flush_queue(&mut self, queue_id: i32) -> Result<(), Error> {
        let Queue { records, waiting, stored, .. } = self.queues.entry(queue_id).or_default();
        let records = std::mem::take(records);
        let expected = *stored + std::mem::take(waiting);
        *stored = expected;
        self.buffered_bytes -= records.len();
        if !records.is_empty() && self.send(queue_id, records)?.count < expected {
            let broker = &self.master.name;
            let topic = &self.options.target;
            return Err(Error::Invalid(format!(
                "{broker} has lost messages that it had acknowledged during the restore; delete the topic `{topic}` first"
            )));
        }
        Ok(())
    }

    /// Stores records. Without records, it only returns the cursor.
    fn send(&self, queue_id: i32, records: Vec<u8>) -> Result<ImportCursor, Error> {
        let TopicOptions { topic, target, .. } = self.options;
        let request = ImportRecords {
            source: format!("backup/{}/{topic}/{target}", self.counts.source),
            retirement: self.time_ms,
            topic: if queue_id == DELAYED { RELEASED_TIMERS_TOPIC } else { target }.to_owned(),
            queue_id,
        };
        let Connection { cluster, runtime } = self.connection;
        Ok(body(&runtime.block_on(cluster.ask_with(&self.master.address, &request, records))?.1)?)
    }
}
