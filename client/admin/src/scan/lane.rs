//! Reads one queue, or one broker's key index, backwards in chunks.

use std::collections::VecDeque;
use std::ops::{ControlFlow, Range};
use std::sync::Arc;

use protocol::fields::Fields;
use protocol::header::query::{BEFORE_POSITION, QueryMessage};
use protocol::record::Record;
use protocol::reply::ReplyCode;
use protocol::request::RequestCode;
use remoting::blocking::spawn_blocking;

use super::range::Scope;
use crate::cluster::{BrokerQueue, Cluster};
use crate::error::Error;
use crate::locate::FOUND_MAX;
use crate::message::each_message;
use crate::pull::Pull;

/// The size that a chunk should have, and the size at which it is abandoned and read again with fewer messages.
const CHUNK_BYTES: usize = 1 << 20;
const CHUNK_BYTES_MAX: usize = 16 << 20;
/// The number of offsets in the first chunk, and the factor by which it may grow with each chunk.
const GROWTH: i64 = 4;
/// The approximate size of a record without its properties and its body.
const HEADER_BYTES: usize = 100;
const PULL_MESSAGES_MAX: i64 = 1024;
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
    /// The places that have not been read.
    pub(super) unread: Range<i64>,
    /// No unread message is newer than this.
    pub(super) frontier: Age,
    /// The matches that have not been returned, newest first.
    pub(super) matches: VecDeque<Match<T>>,
    /// The broker cannot continue a query by key, and it may have more messages.
    pub(super) is_incomplete: bool,
    pub(super) bytes: usize,
    span: i64,
}

/// The result of examining the records of a chunk.
struct Sifted<T> {
    /// The newest matches, newest first.
    matches: Vec<Match<T>>,
    oldest: Option<Age>,
    messages: usize,
    bytes: usize,
}

impl<T: Send + 'static> Lane<T> {
    pub(super) fn new(queue: BrokerQueue, unread: Range<i64>, last_ms: Option<i64>) -> Self {
        let (frontier, matches) = ((last_ms.unwrap_or(i64::MAX), i64::MAX), VecDeque::new());
        Self { queue, unread, frontier, matches, is_incomplete: false, bytes: 0, span: GROWTH }
    }

    /// The place below which no message has been returned.
    pub(super) fn place(&self) -> i64 {
        self.matches.front().map_or(self.unread.end, |it| it.place + 1)
    }

    /// Reads the next chunk. If the future is dropped, the chunk stays unread.
    pub(super) async fn read(&mut self, shared: &Arc<Shared<T>>) -> Result<(), Error> {
        match &shared.key {
            Some(key) => self.read_index(shared, key).await,
            None => self.read_queue(shared).await,
        }
    }

    async fn read_queue(&mut self, shared: &Arc<Shared<T>>) -> Result<(), Error> {
        let end = self.unread.end;
        let start = end.saturating_sub(self.span).max(self.unread.start);
        let (mut offset, mut records) = (start, Vec::new());
        while offset < end {
            if records.len() > CHUNK_BYTES_MAX {
                self.bytes += records.len();
                self.span = ((offset - start) / GROWTH).max(1);
                return Ok(());
            }
            let messages = (end - offset).min(PULL_MESSAGES_MAX) as i32;
            let options = Pull { messages, ..Pull::default() };
            let (pulled, reply) = shared.cluster.pull_records(&self.queue, offset, options).await?;
            records.extend_from_slice(&reply.body);
            if pulled.next <= offset {
                break;
            }
            offset = pulled.next;
        }
        let sifted = self.sift(shared, records, start..end).await?;
        if sifted.bytes > CHUNK_BYTES_MAX && end - start > 1 {
            self.span = (sifted.messages as i64 / GROWTH).clamp(1, end - start - 1);
            return Ok(());
        }
        let fitting = (end - start).saturating_mul(CHUNK_BYTES as i64) / (sifted.bytes as i64 + 1);
        self.span = fitting.clamp(1, self.span.saturating_mul(GROWTH));
        self.advance(sifted, start, shared.limit);
        Ok(())
    }

    async fn read_index(&mut self, shared: &Arc<Shared<T>>, key: &str) -> Result<(), Error> {
        let (Scope { topic, from_ms, to_ms, .. }, address) = (&shared.scope, &self.queue.address);
        let request = QueryMessage {
            topic: topic.clone(),
            key: key.to_owned(),
            max_num: FOUND_MAX,
            begin_timestamp: from_ms.unwrap_or(0),
            // A copy can be much newer than its original.
            end_timestamp: to_ms.filter(|_| !shared.scope.is_archive).unwrap_or(i64::MAX),
            index_type: None,
            last_key: None,
        };
        let fields = Fields::of(&request).with(BEFORE_POSITION, self.unread.end.to_string());
        let code = RequestCode::QueryMessage;
        let (records, next) = match shared.cluster.with_fields(address, code, fields, vec![]).await
        {
            Ok(reply) => {
                let next = reply.fields.get(BEFORE_POSITION).and_then(|it| it.parse::<i64>().ok());
                (reply.body.to_vec(), next)
            }
            Err(error) if error.is(ReplyCode::QueryNotFound) => (Vec::new(), None),
            Err(error) => return Err(error),
        };
        let sifted = self.sift(shared, records, self.unread.clone()).await?;
        self.is_incomplete = next.is_none() && sifted.messages >= STOCK_FOUND_MAX;
        self.advance(sifted, next.unwrap_or(0).min(self.unread.end - 1), shared.limit);
        Ok(())
    }

    fn advance(&mut self, sifted: Sifted<T>, start: i64, limit: usize) {
        // A lane with a full page of matches has dropped older ones, so it continues after the last one that it kept.
        let last = sifted.matches.last().filter(|_| sifted.matches.len() >= limit);
        self.unread.end = last.map_or(start, |it| it.place);
        self.frontier = last.map(|it| it.age).or(sifted.oldest).unwrap_or(self.frontier);
        self.matches.extend(sifted.matches);
    }

    /// Decompresses and matches on a thread that may block.
    async fn sift(
        &mut self,
        shared: &Arc<Shared<T>>,
        records: Vec<u8>,
        places: Range<i64>,
    ) -> Result<Sifted<T>, Error> {
        let (shared, broker) = (shared.clone(), self.queue.queue.broker_name.clone());
        let work = spawn_blocking(move || sift(&shared, &broker, &records, &places));
        let sifted = work.await.map_err(anyhow::Error::from).and_then(|sifted| sifted);
        let sifted = sifted.map_err(|error| Error::unreadable(&self.queue.address, error))?;
        self.bytes += sifted.bytes;
        Ok(sifted)
    }
}

fn sift<T>(
    shared: &Shared<T>,
    broker: &str,
    records: &[u8],
    places: &Range<i64>,
) -> anyhow::Result<Sifted<T>> {
    let mut sifted = Sifted { matches: Vec::new(), oldest: None, messages: 0, bytes: 0 };
    let keep_newest = |matches: &mut Vec<Match<T>>| {
        matches.sort_by_key(|it| std::cmp::Reverse(it.place));
        matches.truncate(shared.limit);
    };
    let (scope, is_index) = (&shared.scope, shared.key.is_some());
    each_message(records, &mut |record, _| {
        sifted.messages += 1;
        let place = if is_index { record.physical_offset } else { record.queue_offset };
        if !places.contains(&place) {
            return ControlFlow::Continue(());
        }
        let store_timestamp = if scope.is_archive {
            protocol::archives::stored_ms(record)
        } else {
            record.store_timestamp
        };
        let record = &Record { store_timestamp, ..record.clone() };
        let age = (record.store_timestamp, record.physical_offset);
        sifted.oldest = Some(sifted.oldest.map_or(age, |oldest| oldest.min(age)));
        sifted.bytes += HEADER_BYTES + record.properties.len() + record.body.len();
        if record.topic == scope.topic
            && scope.includes(record.store_timestamp)
            && scope.queue.is_none_or(|queue| !is_index || queue == record.queue_id)
            && let Some(value) = (shared.select)(broker, record)
        {
            sifted.matches.push(Match { age, place, value });
        }
        if sifted.matches.len() >= 2 * shared.limit {
            keep_newest(&mut sifted.matches);
        }
        match sifted.bytes > CHUNK_BYTES_MAX && !is_index {
            true => ControlFlow::Break(()),
            false => ControlFlow::Continue(()),
        }
    })?;
    keep_newest(&mut sifted.matches);
    Ok(sifted)
}
