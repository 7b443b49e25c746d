//! Finds the matches of a search in one queue, or in one broker's key index.

use std::collections::VecDeque;
use std::ops::{ControlFlow, Range};
use std::sync::Arc;

use protocol::archives::{self, Part};
use protocol::body::MessageQueue;
use protocol::record::Record;
use remoting::blocking::spawn_blocking;

use super::range::{QueueRange, Scope};
use super::reader::{Direction, Reader};
use super::source::StoredRecord;
use crate::cluster::{BrokerQueue, Cluster};
use crate::error::Error;
use crate::message::{each_message, stand_in};

/// One step examines this size of decompressed messages. The rest of its chunk is read again.
const STEP_BYTES_MAX: usize = 16 << 20;
/// The approximate size of a record without its properties and its body.
const HEADER_BYTES: usize = 100;
/// A stock broker returns this many messages for a key unless it is configured otherwise, and cannot continue.
const STOCK_FOUND_MAX: usize = 32;

/// Converts a message of the named broker to a result, or rejects it. The body is decompressed.
pub type Select<T> = dyn Fn(&str, &Record<'_>) -> Option<T> + Send + Sync;

/// The store time and the log position of a message, by which the results of all lanes are ordered. Both are
/// [`signed`], so that the highest rank always comes first.
pub(super) type Rank = (i64, i64);

/// Negates a number for a search that goes forwards.
pub(super) fn signed(direction: Direction, number: i64) -> i64 {
    if direction == Direction::Forward { number.saturating_neg() } else { number }
}

#[derive(Debug)]
pub(super) struct Match<T> {
    pub(super) rank: Rank,
    /// The queue offset, or the log position in a lane that reads an index.
    pub(super) place: i64,
    pub(super) value: T,
}

/// The inputs that all lanes of a search share.
pub(super) struct Shared<T> {
    pub(super) cluster: Cluster,
    pub(super) scope: Scope,
    pub(super) direction: Direction,
    /// Lanes read the index of this key instead of their queues.
    pub(super) key: Option<String>,
    pub(super) is_id: bool,
    pub(super) limit: usize,
    pub(super) select: Arc<Select<T>>,
}

#[derive(Debug)]
pub(super) struct Lane<T> {
    /// A lane that reads an index has the queue number 0.
    pub(super) queue: BrokerQueue,
    /// A lane that reads an index uses only its unread range, for log positions.
    pub(super) reader: Reader,
    direction: Direction,
    /// No unread message has a higher rank.
    pub(super) frontier: Rank,
    /// The matches that have not been returned, in their order.
    pub(super) matches: VecDeque<Match<T>>,
    /// The broker may have more messages with the key than its index can return.
    pub(super) is_incomplete: bool,
    pub(super) bytes: usize,
}

/// The result of examining the records of a chunk.
struct Sifted<T> {
    matches: Vec<Match<T>>,
    lowest: Option<Rank>,
    bytes: usize,
    /// The place at which the lane continues, if some records were left.
    stop: Option<i64>,
}

impl<T: Send + 'static> Lane<T> {
    pub(super) fn new(cluster: &Cluster, range: QueueRange, direction: Direction) -> Self {
        let source = range.source(cluster);
        let QueueRange { place: queue, offsets, last_ms, .. } = range;
        let reader = Reader::new(source, offsets, direction.into());
        let last_ms = last_ms.filter(|_| direction == Direction::Backward);
        let frontier = (last_ms.unwrap_or(i64::MAX), i64::MAX);
        let matches = VecDeque::new();
        Self { queue, reader, direction, frontier, matches, is_incomplete: false, bytes: 0 }
    }

    /// The boundary between the places that have been returned and the others.
    pub(super) fn place(&self) -> i64 {
        let first = self.matches.front();
        let unread = &self.reader.unread;
        match self.direction {
            Direction::Backward => first.map_or(unread.end, |it| it.place + 1),
            Direction::Forward => first.map_or(unread.start, |it| it.place),
        }
    }

    /// The number of offsets that are left for later pages.
    pub(super) fn remaining(&self) -> i64 {
        match self.direction {
            Direction::Backward => self.place() - self.reader.unread.start,
            Direction::Forward => self.reader.unread.end - self.place(),
        }
    }

    /// Reads the next chunk. If the future is dropped, the chunk stays unread.
    pub(super) async fn read(&mut self, shared: &Arc<Shared<T>>) -> Result<(), Error> {
        let mut reader = self.reader.clone();
        let end = self.reader.unread.end;
        let (records, places, pulled_bytes) = if let Some(key) = &shared.key {
            let times = shared.scope.stored_ms();
            let page = shared.cluster.key_page(&self.queue, key, shared.is_id, times, end).await?;
            // Batches that arrive after the first page are newer than the search.
            self.is_incomplete = page.has_unindexed && end == i64::MAX
                || page.next.is_none() && page.records.len() >= STOCK_FOUND_MAX;
            reader.unread.end = page.next.unwrap_or(0).min(end - 1);
            (page.records, 0..end, 0)
        } else {
            let chunk = reader.next_chunk().await?.unwrap_or_default();
            (chunk.records, chunk.offsets, chunk.pulled_bytes)
        };
        let shared = shared.clone();
        let queue = self.queue.queue.clone();
        let work = spawn_blocking(move || sift(&shared, &queue, &records, &places));
        let sifted = work.await.map_err(anyhow::Error::from).and_then(|sifted| sifted);
        let sifted = sifted.map_err(|error| Error::unreadable(&self.queue.address, error))?;
        match (sifted.stop, self.direction) {
            (Some(stop), Direction::Backward) => reader.unread.end = stop,
            (Some(stop), Direction::Forward) => reader.unread.start = stop,
            (None, _) => {}
        }
        self.reader = reader;
        self.frontier = sifted.lowest.unwrap_or(self.frontier);
        self.bytes += sifted.bytes.max(pulled_bytes);
        self.matches.extend(sifted.matches);
        Ok(())
    }
}

/// Decompresses and matches records in their order, until it has a full page of matches or has reached its size limit.
fn sift<T>(
    shared: &Shared<T>,
    MessageQueue { topic, broker_name: broker, .. }: &MessageQueue,
    records: &[StoredRecord],
    places: &Range<i64>,
) -> anyhow::Result<Sifted<T>> {
    let mut sifted = Sifted { matches: Vec::new(), lowest: None, bytes: 0, stop: None };
    let scope = &shared.scope;
    let is_index = shared.key.is_some();
    let is_forward = shared.direction == Direction::Forward;
    let mut stop = if is_forward { places.start } else { places.end };
    // An index also has the messages that a part replaces.
    let is_origin = |it: &&Part| Part::label_of_unmoved(&scope.moved, &it.origin) == *broker;
    let part = scope.moved.iter().rfind(is_origin);
    for stored in records {
        if sifted.matches.len() >= shared.limit || sifted.bytes > STEP_BYTES_MAX {
            return Ok(Sifted { stop: Some(stop), ..sifted });
        }
        let earlier_matches = sifted.matches.len();
        each_message(stored.bytes(), &mut |record, _| {
            let place = if is_index { record.physical_offset } else { record.queue_offset };
            if !places.contains(&place) {
                return ControlFlow::Continue(());
            }
            let store_timestamp =
                if scope.is_archive { stored.stored_ms } else { record.store_timestamp };
            let queue_offset =
                if scope.is_archive { archives::position(record) } else { record.queue_offset };
            let body = match record.body {
                [] => stand_in(stored.bytes()).unwrap_or_default(),
                body => body,
            };
            let record = &Record { store_timestamp, queue_offset, body, ..record.clone() };
            let rank = (
                signed(shared.direction, store_timestamp),
                signed(shared.direction, record.physical_offset),
            );
            stop = if is_forward { stop.max(place + 1) } else { stop.min(place) };
            sifted.lowest = Some(sifted.lowest.map_or(rank, |lowest| lowest.min(rank)));
            sifted.bytes += HEADER_BYTES + record.properties.len() + record.body.len();
            if record.topic == topic.as_str()
                && !part.is_some_and(|it| it.replaces(record))
                && scope.stored_ms().contains(&store_timestamp)
                && scope.queue.is_none_or(|queue| !is_index || queue == record.queue_id)
                && let Some(value) = (shared.select)(broker, record)
            {
                sifted.matches.push(Match { rank, place, value });
            }
            ControlFlow::Continue(())
        })?;
        // The messages of a batch are decoded from the oldest to the newest.
        if !is_forward {
            sifted.matches[earlier_matches..].reverse();
        }
    }
    Ok(sifted)
}
