//! Finds the matches of a search in one queue, or in one broker's key index, from the newest backwards.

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
use crate::message::each_message;

/// One step examines this size of decompressed messages. The rest of its chunk is read again.
const STEP_BYTES_MAX: usize = 16 << 20;
/// The approximate size of a record without its properties and its body.
const HEADER_BYTES: usize = 100;
/// A stock broker returns this many messages for a key unless it is configured otherwise, and cannot continue.
const STOCK_FOUND_MAX: usize = 32;

/// Converts a message of the named broker to a result, or rejects it. The body is decompressed.
pub type Select<T> = dyn Fn(&str, &Record<'_>) -> Option<T> + Send + Sync;

/// The store time and the log position of a message, by which the results of all lanes are ordered.
pub(super) type Age = (i64, i64);

#[derive(Debug)]
pub(super) struct Match<T> {
    pub(super) age: Age,
    /// The queue offset, or the log position in a lane that reads an index.
    pub(super) place: i64,
    pub(super) value: T,
}

/// The inputs that all lanes of a search share.
pub(super) struct Shared<T> {
    pub(super) cluster: Cluster,
    pub(super) scope: Scope,
    /// Lanes read the index of this key instead of their queues.
    pub(super) key: Option<String>,
    pub(super) limit: usize,
    pub(super) select: Arc<Select<T>>,
}

#[derive(Debug)]
pub(super) struct Lane<T> {
    /// A lane that reads an index has the queue number 0.
    pub(super) queue: BrokerQueue,
    /// A lane that reads an index uses only its unread range, for log positions.
    pub(super) reader: Reader,
    /// No unread message is newer than this.
    pub(super) frontier: Age,
    /// The matches that have not been returned, newest first.
    pub(super) matches: VecDeque<Match<T>>,
    /// The broker cannot continue a query by key, and it may have more messages.
    pub(super) is_incomplete: bool,
    pub(super) bytes: usize,
}

/// The result of examining the records of a chunk.
struct Sifted<T> {
    /// The matches, newest first.
    matches: Vec<Match<T>>,
    oldest: Option<Age>,
    bytes: usize,
    /// The place of the last examined record, if older ones were left.
    stop: Option<i64>,
}

impl<T: Send + 'static> Lane<T> {
    pub(super) fn new(cluster: &Cluster, range: QueueRange) -> Self {
        let QueueRange { place: queue, offsets, last_ms, .. } = range;
        let reader = Reader::new(cluster.source(&queue), offsets, Direction::Backward.into());
        let (frontier, matches) = ((last_ms.unwrap_or(i64::MAX), i64::MAX), VecDeque::new());
        Self { queue, reader, frontier, matches, is_incomplete: false, bytes: 0 }
    }

    /// The place below which no message has been returned.
    pub(super) fn place(&self) -> i64 {
        self.matches.front().map_or(self.reader.unread.end, |it| it.place + 1)
    }

    /// Reads the next chunk. If the future is dropped, the chunk stays unread.
    pub(super) async fn read(&mut self, shared: &Arc<Shared<T>>) -> Result<(), Error> {
        let (mut reader, end) = (self.reader.clone(), self.reader.unread.end);
        let (records, places, pulled_bytes) = if let Some(key) = &shared.key {
            let page =
                shared.cluster.key_page(&self.queue, key, shared.scope.stored_ms(), end).await?;
            self.is_incomplete = page.next.is_none() && page.records.len() >= STOCK_FOUND_MAX;
            reader.unread.end = page.next.unwrap_or(0).min(end - 1);
            (page.records, 0..end, 0)
        } else {
            let chunk = reader.next_chunk().await?.unwrap_or_default();
            (chunk.records, chunk.offsets, chunk.pulled_bytes)
        };
        let (shared, queue) = (shared.clone(), self.queue.queue.clone());
        let work = spawn_blocking(move || sift(&shared, &queue, &records, &places));
        let sifted = work.await.map_err(anyhow::Error::from).and_then(|sifted| sifted);
        let sifted = sifted.map_err(|error| Error::unreadable(&self.queue.address, error))?;
        reader.unread.end = sifted.stop.unwrap_or(reader.unread.end);
        self.reader = reader;
        self.frontier = sifted.oldest.unwrap_or(self.frontier);
        self.bytes += sifted.bytes.max(pulled_bytes);
        self.matches.extend(sifted.matches);
        Ok(())
    }
}

/// Decompresses and matches records, newest first, until it has a full page of matches or has reached its size limit.
fn sift<T>(
    shared: &Shared<T>,
    MessageQueue { topic, broker_name: broker, .. }: &MessageQueue,
    records: &[StoredRecord],
    places: &Range<i64>,
) -> anyhow::Result<Sifted<T>> {
    let mut sifted = Sifted { matches: Vec::new(), oldest: None, bytes: 0, stop: None };
    let (scope, is_index, mut lowest) = (&shared.scope, shared.key.is_some(), places.end);
    // An index also has the messages that a part replaces.
    let is_origin = |it: &&Part| Part::label_of_unmoved(&scope.moved, &it.origin) == *broker;
    let part = scope.moved.iter().rfind(is_origin);
    for stored in records {
        if sifted.matches.len() >= shared.limit || sifted.bytes > STEP_BYTES_MAX {
            return Ok(Sifted { stop: Some(lowest), ..sifted });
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
            let record = &Record { store_timestamp, queue_offset, ..record.clone() };
            let age = (store_timestamp, record.physical_offset);
            lowest = lowest.min(place);
            sifted.oldest = Some(sifted.oldest.map_or(age, |oldest| oldest.min(age)));
            sifted.bytes += HEADER_BYTES + record.properties.len() + record.body.len();
            if record.topic == topic.as_str()
                && !part.is_some_and(|it| it.replaces(record))
                && scope.stored_ms().contains(&store_timestamp)
                && scope.queue.is_none_or(|queue| !is_index || queue == record.queue_id)
                && let Some(value) = (shared.select)(broker, record)
            {
                sifted.matches.push(Match { age, place, value });
            }
            ControlFlow::Continue(())
        })?;
        // The messages of a batch are decoded from the oldest to the newest.
        sifted.matches[earlier_matches..].reverse();
    }
    Ok(sifted)
}
