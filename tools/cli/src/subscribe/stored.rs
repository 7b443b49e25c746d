//! Reads the stored messages of several queues in the order of time.

use std::collections::BTreeMap;
use std::sync::Arc;

use admin::Error;
use admin::cluster::{BrokerQueue, Cluster};
use admin::message::Message;
use admin::scan::{Direction, Messages, ReadOptions, Reader, Source};

use crate::failure::Failure;
use crate::terminal::notice;

/// The size of the chunks of all queues together, and the limits for the chunk of one queue.
const CHUNKS_BYTES: usize = 32 << 20;
const CHUNK_BYTES_MIN: usize = 16 << 10;
const CHUNK_BYTES_MAX: usize = 1 << 20;

/// The read state of one queue.
#[derive(Debug, Clone)]
pub(super) struct Reading {
    pub(super) broker_queue: BrokerQueue,
    pub(super) next: i64,
    /// The end of the queue when the command began.
    pub(super) end: i64,
    /// Whether a snapshot began at `end`, because the command reads no further.
    pub(super) is_snapshot: bool,
}

impl Reading {
    pub(super) fn source(&self, cluster: &Cluster) -> Arc<dyn Source> {
        cluster.snapshot_source(&self.broker_queue, self.is_snapshot.then_some(self.end))
    }

    /// Moves from the start of the queue to `offset`.
    pub(super) fn skip_to(&mut self, offset: i64) -> Result<(), Failure> {
        let Self { next, end, .. } = *self;
        if offset > end {
            let text = format!("--offset {offset} is beyond the end of the queue, which is {end}");
            return Err(Failure::NotFound(text));
        }
        if offset < next {
            notice(&format!("the messages before offset {next} are deleted; starting there"));
        }
        self.next = next.max(offset);
        Ok(())
    }
}

/// The store time of a message. The other numbers order the messages of one broker within a millisecond, and those of
/// a stored batch.
type Rank = (i64, i64, i64);

pub(super) fn rank(message: &Message) -> Rank {
    (message.store_timestamp, message.physical_offset, message.queue_offset)
}

/// Merges queues. It holds one chunk of each, and compares only their next messages, so a queue stays in its order even
/// if its times do not.
#[derive(Debug)]
pub(super) struct Merge<'r> {
    readings: &'r mut [Reading],
    readers: Vec<Messages>,
    /// The next message of each queue, by its rank and the index of the queue.
    heads: BTreeMap<(Rank, usize), Message>,
    /// The queues whose next message must be read before the oldest is known.
    unread: Vec<usize>,
}

impl<'r> Merge<'r> {
    /// Each reading advances with the messages that are returned, and reaches its end after the last.
    pub(super) fn new(cluster: &Cluster, readings: &'r mut [Reading], tags: &str) -> Self {
        let chunk_bytes =
            (CHUNKS_BYTES / readings.len().max(1)).clamp(CHUNK_BYTES_MIN, CHUNK_BYTES_MAX);
        let options = ReadOptions { tags: tags.into(), chunk_bytes, ..Direction::Forward.into() };
        let open = |reading: &Reading| {
            let source = reading.source(cluster);
            Reader::new(source, reading.next..reading.end, options.clone()).messages()
        };

        let readers = readings.iter().map(open).collect();
        let unread = (0..readings.len()).collect();
        Self { readings, readers, heads: BTreeMap::new(), unread }
    }

    /// The oldest message that is left. After an error, the merge continues without the queue that failed.
    pub(super) async fn next(&mut self) -> Result<Option<(Message, &Reading)>, Error> {
        while let Some(queue) = self.unread.pop() {
            match self.readers[queue].next().await? {
                Some(message) => drop(self.heads.insert((rank(&message), queue), message)),
                None => {
                    let reading = &mut self.readings[queue];
                    reading.next = reading.next.max(reading.end);
                }
            }
        }

        let Some(((_, queue), message)) = self.heads.pop_first() else { return Ok(None) };
        self.unread.push(queue);
        self.readings[queue].next = message.queue_offset + 1;
        Ok(Some((message, &self.readings[queue])))
    }
}
