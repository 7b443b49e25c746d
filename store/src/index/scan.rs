//! Answers a query by key from Kafka's batches, which have no entries in the key index.
//!
//! The scan reads all queues of the topic backwards, always the one that is least far back in time.
//! When it stops, all messages after some store time have therefore been searched, and a query that
//! ends at that time continues it.

use std::collections::BinaryHeap;
use std::io;
use std::ops::Range;

use bytes::Bytes;
use protocol::header::query::Unsearched;
use protocol::kafka::stored_batch::{may_have_key, may_have_tag};
use protocol::record::Record;
use protocol::whole_batch;

use crate::index::keys::{KeyKind, KeyQuery};
use crate::queue::QueueRef;
use crate::read::types::{Access, Boundary, KafkaBatches, Limits, Read};
use crate::shared::Store;

/// The stored size of the records that one step should read. It reads at most four times as much.
const STEP_BYTES: usize = 512 << 10;
const READ_BYTES: usize = 128 << 10;
/// The divisor for the offsets of a step that would read more.
const SHRINKING: i64 = 4;

/// The scan of one queue.
struct Lane {
    queue: QueueRef,
    unread: Range<i64>,
    /// The number of offsets for the next step.
    span: i64,
    /// No unread message has a later store time.
    until_ms: i64,
}

/// A message that answers the query.
struct Match {
    /// The store time and the position.
    rank: (i64, i64),
    /// The queue's id and the offset.
    place: (i32, i64),
    bytes: Bytes,
}

impl Store {
    /// The number of messages that [`Store::scan_batches`] may have to read.
    pub fn unindexed_messages(&self, query: &KeyQuery<'_>) -> io::Result<u64> {
        Ok(self.lanes(query)?.iter().map(Lane::messages).sum())
    }

    /// Adds the matches in Kafka's batches to `found`, which keeps the newest `query.max` messages,
    /// newest first. Returns `None` if no other message can be among these. Reads the disk.
    ///
    /// The scan ends early if `is_over` is true, but not before it has got past `query.end_ms`.
    pub fn scan_batches(
        &self,
        query: &KeyQuery<'_>,
        found: &mut Vec<Bytes>,
        is_over: &dyn Fn() -> bool,
    ) -> io::Result<Option<Unsearched>> {
        let mut lanes = self.lanes(query)?;
        if lanes.is_empty() {
            return Ok(None);
        }

        let mut matches = Vec::new();
        for bytes in found.iter() {
            keep(&mut matches, bytes, query.max);
        }
        let mut order = BinaryHeap::from_iter((0..lanes.len()).map(|index| (query.end_ms, index)));
        let mut unsearched = None;

        while let Some((until_ms, index)) = order.pop() {
            if matches.len() >= query.max && matches.last().is_none_or(|it| it.rank.0 > until_ms) {
                break;
            }
            if until_ms < query.end_ms && is_over() {
                let messages = lanes.iter().map(Lane::messages).sum();
                unsearched = Some(Unsearched { until_ms, messages });
                break;
            }

            let lane = &mut lanes[index];
            self.step(lane, query, &mut matches, is_over)?;
            if !lane.unread.is_empty() {
                order.push((lane.until_ms, index));
            }
        }

        *found = matches.into_iter().map(|it| it.bytes).collect();
        Ok(unsearched)
    }

    /// The queues that may have batches within the times of the query.
    fn lanes(&self, query: &KeyQuery<'_>) -> io::Result<Vec<Lane>> {
        // The unique key of such a message is its offset id, which needs no scan.
        if query.kind == KeyKind::Unique {
            return Ok(Vec::new());
        }

        let mut lanes = Vec::new();
        for (_, queue) in self.queues_of(query.topic) {
            let Range { mut start, mut end } = self.kafka_batches(queue);
            end = end.min(self.max_offset(queue));
            if start < end && query.begin_ms > 0 {
                start = start.max(self.offset_by_time(queue, query.begin_ms, Boundary::Lower)?);
            }
            if start < end && query.end_ms < i64::MAX {
                end = end.min(self.offset_by_time(queue, query.end_ms + 1, Boundary::Lower)?);
            }
            if start < end {
                lanes.push(Lane { queue, unread: start..end, span: 1, until_ms: query.end_ms });
            }
        }
        Ok(lanes)
    }

    /// Searches the last `span` unread offsets of a lane, or only lowers a span that is too long.
    fn step(
        &self,
        lane: &mut Lane,
        query: &KeyQuery<'_>,
        all: &mut Vec<Match>,
        is_over: &dyn Fn() -> bool,
    ) -> io::Result<()> {
        let end = lane.unread.end;
        let start = end.saturating_sub(lane.span).max(lane.unread.start);
        let Some(reads) = self.read_span(lane.queue, start..end)? else {
            lane.span = ((end - start) / SHRINKING).max(1);
            return Ok(());
        };
        let records = Vec::from_iter(reads.iter().flat_map(Read::records).filter(|it| it.0 < end));

        let mut bytes = 0;
        for (offset, stored) in records.into_iter().rev() {
            let (record, _) = Record::decode(stored).map_err(io::Error::other)?;
            self.examine(stored, &record, query, all)?;
            bytes += stored.len();
            // The first batch can begin before the span.
            lane.unread.end = offset.max(lane.unread.start);
            lane.until_ms = lane.until_ms.min(record.store_timestamp);

            // Few stored bytes can take long to decompress.
            if lane.until_ms < query.end_ms && is_over() {
                return Ok(());
            }
        }

        lane.unread.end = lane.unread.end.min(start);
        let covered = end - lane.unread.end;
        lane.span = if bytes < STEP_BYTES / 2 { covered.saturating_mul(2) } else { covered };
        Ok(())
    }

    /// Reads at least the records with these offsets. Returns `None` if they are too large.
    fn read_span(&self, queue: QueueRef, offsets: Range<i64>) -> io::Result<Option<Vec<Read>>> {
        let mut reads = Vec::new();
        let mut bytes = 0;
        let mut offset = offsets.start;
        while offset < offsets.end {
            if bytes > 4 * STEP_BYTES {
                return Ok(None);
            }

            let messages = usize::try_from(offsets.end - offset).unwrap_or(usize::MAX).min(4096);
            let limits = Limits { messages, bytes: READ_BYTES, scan: messages };
            let read = self.read(queue, offset, limits, Access::Blocking, KafkaBatches)?;
            // A failover has removed the end of the queue.
            if read.next_offset <= offset {
                break;
            }
            offset = read.next_offset;
            bytes += read.bytes;
            reads.push(read);
        }
        Ok(Some(reads))
    }

    /// Adds the matches of a stored record. The messages of a batch that a purge has cut arrive one by one.
    fn examine(
        &self,
        stored: &[u8],
        record: &Record<'_>,
        query: &KeyQuery<'_>,
        all: &mut Vec<Match>,
    ) -> io::Result<()> {
        let is_match = |it: &Record<'_>| query.is_answered_by(it) && !self.is_purged(it);
        if whole_batch::kind(stored).is_none() {
            if is_match(record) {
                keep(all, stored, query.max);
            }
            return Ok(());
        }

        let may_have = if query.kind == KeyKind::Tags { may_have_tag } else { may_have_key };
        if may_have(record.body, query.key) {
            let opened = whole_batch::open(stored).map_err(io::Error::other)?;
            for message in opened.messages.into_iter().rev() {
                let bytes = &opened.bytes[message.range];
                if Record::decode(bytes).is_ok_and(|(message, _)| is_match(&message)) {
                    keep(all, bytes, query.max);
                }
            }
        }
        Ok(())
    }
}

impl Lane {
    fn messages(&self) -> u64 {
        (self.unread.end - self.unread.start).unsigned_abs()
    }
}

/// Inserts a copy of a message into the newest `max` matches, unless it is older or already there.
fn keep(all: &mut Vec<Match>, bytes: &[u8], max: usize) {
    let Ok((record, _)) = Record::decode(bytes) else { return };
    let rank = (record.store_timestamp, record.physical_offset);
    let place = (record.queue_id, record.queue_offset);

    let index = all.partition_point(|it| it.rank > rank);
    if index < max && all.iter().all(|it| it.place != place) {
        all.insert(index, Match { rank, place, bytes: Bytes::copy_from_slice(bytes) });
        all.truncate(max);
    }
}
