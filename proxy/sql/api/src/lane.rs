//! Reads one queue forwards or backwards in chunks. The next chunk is fetched while the query uses the current one.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use admin::cluster::Cluster;
use admin::pull::{Pull, Status};
use bytes::Bytes;
use sql::{Error, ErrorKind, Reservation};

use crate::decode::{Stored, split};
use crate::requests::{Pending, Requests, unavailable};
use crate::snapshot::Queue;

/// The offsets in the first chunk, and the factor by which chunks may grow. A query with a LIMIT thus reads little.
const FIRST_SPAN: i64 = 8;
const GROWTH: i64 = 4;
const SPAN_MAX: i64 = 1 << 16;
const PULL_MESSAGES_MAX: i64 = 1024;
/// The end of a queue becomes readable only when the replicas have confirmed it.
const CONFIRMATION_PAUSE: Duration = Duration::from_millis(100);
const CONFIRMATION_TRIES: u32 = 50;

/// The settings that all lanes of a scan share.
#[derive(Debug)]
pub(crate) struct Reading {
    pub(crate) requests: Arc<Requests>,
    /// The tag expression for brokers.
    pub(crate) tags: Arc<str>,
    pub(crate) is_backwards: bool,
    /// The size that a chunk should have.
    pub(crate) chunk_bytes: usize,
}

#[derive(Debug)]
pub(crate) struct Lane {
    /// Its offsets are those that have not been received.
    queue: Queue,
    span: i64,
    pending: Option<Pending<Chunk>>,
    records: VecDeque<Stored>,
    memory: Reservation,
}

#[derive(Debug)]
struct Chunk {
    /// The offsets that the replies cover. They end early if the replies are much larger than expected.
    offsets: Range<i64>,
    replies: Vec<Bytes>,
}

impl Lane {
    pub(crate) fn new(queue: Queue) -> Self {
        let (records, memory) = (VecDeque::new(), Reservation::default());
        Self { queue, span: FIRST_SPAN, pending: None, records, memory }
    }

    /// Requests the next chunk, unless it has been requested or the queue has ended.
    pub(crate) fn prefetch(&mut self, reading: &Reading) {
        let Range { start, end } = self.queue.offsets;
        if self.pending.is_some() || start >= end {
            return;
        }
        let offsets = match reading.is_backwards {
            true => start.max(end - self.span)..end,
            false => start..end.min(start.saturating_add(self.span)),
        };
        let queue = self.queue.clone();
        let (tags, bytes_max) = (reading.tags.clone(), 2 * reading.chunk_bytes);
        self.pending =
            Some(reading.requests.start(|cluster| fetch(cluster, queue, offsets, tags, bytes_max)));
    }

    /// The store time of the next record, or `None` at the end.
    pub(crate) fn peek(&mut self, reading: &Reading) -> Result<Option<i64>, Error> {
        while self.records.is_empty() {
            self.memory = Reservation::default();
            self.prefetch(reading);
            let Some(pending) = self.pending.take() else { return Ok(None) };
            self.receive(reading, reading.requests.wait(&pending)?)?;
            // The first chunk often suffices.
            if self.span > FIRST_SPAN * GROWTH {
                self.prefetch(reading);
            }
        }
        Ok(self.records.front().map(|record| record.stored_ms))
    }

    pub(crate) fn pop(&mut self) -> Option<Stored> {
        self.records.pop_front()
    }

    fn receive(
        &mut self,
        reading: &Reading,
        Chunk { offsets, replies }: Chunk,
    ) -> Result<(), Error> {
        let bytes: usize = replies.iter().map(Bytes::len).sum();
        let covered = offsets.end - offsets.start;
        let fitting = covered.saturating_mul(reading.chunk_bytes as i64) / (bytes as i64 + 1);
        self.span = fitting.clamp(1, SPAN_MAX.min(self.span * GROWTH));
        let (broker, queue) = (&self.queue.broker, self.queue.place.queue.queue_id);
        let mut messages = 0;
        for reply in &replies {
            split(broker, reply, |record, bytes| {
                messages += 1;
                // A pull with a tag filter can pass the end of the chunk.
                if record.queue_offset < offsets.end {
                    let (broker, offsets) = (broker.clone(), offsets.clone());
                    let stored_ms = archive::copy::stored_ms(record);
                    self.records.push_back(Stored { broker, queue, offsets, stored_ms, bytes });
                }
            })?;
        }
        // Backwards, a chunk that ended early lacks its newest messages. It is read again with the smaller span.
        let is_usable = !reading.is_backwards || offsets.end == self.queue.offsets.end;
        reading.requests.meter.count(|totals| {
            totals.messages += messages;
            totals.bytes += bytes as u64;
            totals.scanned += if is_usable { covered.unsigned_abs() } else { 0 };
        });
        if !is_usable {
            self.records.clear();
        } else if reading.is_backwards {
            self.records.make_contiguous().reverse();
            self.queue.offsets.end = offsets.start;
        } else {
            self.queue.offsets.start = offsets.end;
        }
        // The next chunk is assumed to have the same size.
        self.memory = Reservation::new(2 * bytes)?;
        Ok(())
    }
}

/// With a tag filter, a pull can pass the end of `offsets`. The chunk then includes all unread offsets that it covered.
async fn fetch(
    cluster: Cluster,
    queue: Queue,
    offsets: Range<i64>,
    tags: Arc<str>,
    bytes_max: usize,
) -> Result<Chunk, Error> {
    let (Range { start, end }, id) = (offsets, &queue.place.queue);
    let (mut offset, mut replies, mut bytes, mut tries) = (start, Vec::new(), 0, 0);
    while offset < end && bytes <= bytes_max {
        let messages = (end - offset).min(PULL_MESSAGES_MAX) as i32;
        let options = Pull { messages, tags: &tags, ..Pull::default() };
        let pulled = cluster.pull_records(&queue.place, offset, options).await;
        let (pulled, reply) = pulled.map_err(|error| unavailable(&queue.broker, error))?;
        if pulled.status == Status::NoSuchOffset && pulled.min > offset {
            let message = format!(
                "messages of the topic `{}` were deleted while the query ran; repeat it, or leave out the oldest \
                 messages with a condition on stored_ms",
                id.topic
            );
            return Err(Error::new(ErrorKind::Unavailable, message));
        }
        if pulled.next > offset {
            (offset, bytes) = (pulled.next, bytes + reply.body.len());
            replies.push(Bytes::from(reply.body.into_owned()));
        } else if tries < CONFIRMATION_TRIES {
            tries += 1;
            tokio::time::sleep(CONFIRMATION_PAUSE).await;
        } else {
            let reason = format!(
                "queue {} of `{}` cannot be read from offset {offset}",
                id.queue_id, id.topic
            );
            return Err(unavailable(&queue.broker, reason));
        }
    }
    Ok(Chunk { offsets: start..offset.min(queue.offsets.end), replies })
}
