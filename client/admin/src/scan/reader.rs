//! Reads a range of one queue in chunks, forwards or backwards.
//!
//! Brokers read only forwards. A backward read therefore pulls the last offsets of the range and reverses their records.

use std::ops::{ControlFlow, Range};
use std::sync::Arc;

use super::source::{Response, Source, StoredRecord};
use crate::error::Error;
use crate::message::{Message, each_message};
use crate::pull::has_tag;

/// The offsets in the first chunk, and the factor by which chunks may grow. A caller that needs few messages thus reads few.
const FIRST_SPAN: i64 = 8;
const GROWTH: i64 = 4;
/// The most offsets in a chunk, except after a gap.
const SPAN_MAX: i64 = 1 << 16;
const PULL_MESSAGES_MAX: i64 = 1024;
/// A pull that covers more offsets has skipped a gap.
const PULL_OFFSETS_MAX: i64 = 4096;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Direction {
    Forward,
    Backward,
}

/// The settings of a [`Reader`].
#[derive(Debug, Clone)]
pub struct ReadOptions {
    pub direction: Direction,
    /// The tag expression. Brokers compare only hashes, so a [`Chunk`] can have other tags too.
    pub tags: Arc<str>,
    /// The size that a chunk should have. It exceeds twice this size by at most one pull.
    pub chunk_bytes: usize,
    /// Reading ends after the chunk that reaches this number of offsets. Long gaps do not count.
    pub offsets_max: i64,
}

impl From<Direction> for ReadOptions {
    fn from(direction: Direction) -> Self {
        Self { direction, tags: "*".into(), chunk_bytes: 1 << 20, offsets_max: i64::MAX }
    }
}

/// The records of adjacent offsets.
#[derive(Debug, Default)]
pub struct Chunk {
    /// The offsets that this chunk covers. A record with a batch can have messages outside them.
    pub offsets: Range<i64>,
    /// The records, in the direction of reading.
    pub records: Vec<StoredRecord>,
    /// The broker has deleted some of the requested offsets.
    pub has_deleted: bool,
    /// The number and the size of all pulled records, including discarded ones.
    pub pulled_records: usize,
    pub pulled_bytes: usize,
}

/// A position in a queue. A clone continues independently.
#[derive(Debug, Clone)]
pub struct Reader {
    source: Arc<dyn Source>,
    options: ReadOptions,
    /// The offsets that no chunk has covered. They must not pass the end of the queue.
    pub unread: Range<i64>,
    span: i64,
    /// The offset at which a backward chunk was last discarded. There are many messages just before it.
    dense_end: Option<i64>,
}

impl Reader {
    pub fn new(source: Arc<dyn Source>, unread: Range<i64>, options: ReadOptions) -> Self {
        Self { source, options, unread, span: FIRST_SPAN, dense_end: None }
    }

    pub fn is_finished(&self) -> bool {
        self.unread.is_empty() || self.options.offsets_max <= 0
    }

    /// Returns the next chunk, which may be empty, or `None` at the end. After an error or a cancellation, the position is
    /// unchanged.
    pub fn next_chunk(&mut self) -> Response<'_, Option<Chunk>> {
        Box::pin(async move {
            if self.is_finished() {
                return Ok(None);
            }
            let (mut chunk, pulls) = self.fetch().await?;
            self.advance(&mut chunk, pulls);
            Ok(Some(chunk))
        })
    }

    /// The records of the next chunk that has any. There are none at the end.
    pub async fn next_records(&mut self) -> Result<Vec<StoredRecord>, Error> {
        while let Some(chunk) = self.next_chunk().await? {
            if !chunk.records.is_empty() {
                return Ok(chunk.records);
            }
        }
        Ok(Vec::new())
    }

    pub fn messages(self) -> Messages {
        Messages { reader: self, offsets: 0..0, records: Vec::new(), decoded: Vec::new() }
    }

    /// Pulls the next `span` offsets, and counts the pulls. It stops early if the replies are much larger than expected.
    /// The chunk ends before a damaged message, so that only the chunk that begins with that message fails.
    async fn fetch(&self) -> Result<(Chunk, i64), Error> {
        let Range { start, end } = self.unread.clone();
        let options = &self.options;
        let mut wanted = match options.direction {
            Direction::Forward => start..end.min(start.saturating_add(self.span)),
            Direction::Backward => start.max(end.saturating_sub(self.span))..end,
        };
        let mut chunk = Chunk::default();
        let mut offset = wanted.start;
        let mut pulls = 0;
        // After a gap the span can be huge, and messages with other tags add no bytes.
        while offset < wanted.end
            && chunk.pulled_bytes <= 2 * options.chunk_bytes
            && (pulls < 2 || offset - wanted.start <= SPAN_MAX)
        {
            let messages = (wanted.end - offset).min(PULL_MESSAGES_MAX) as i32;
            let (batch, records) =
                match self.source.pull_past(offset, messages, &options.tags).await {
                    Ok(pulled) => pulled,
                    Err(error) if !error.may_be_damage() => return Err(error),
                    Err(error) => match options.direction {
                        Direction::Forward if offset > wanted.start => break,
                        // The newer messages come first. Halving limits the requests if every pull fails.
                        Direction::Backward if offset + 1 < end => {
                            wanted.start = offset + (end - offset) / 2;
                            offset = wanted.start;
                            pulls = 0;
                            chunk = Chunk::default();
                            continue;
                        }
                        _ => return Err(error),
                    },
                };
            chunk.has_deleted |= batch.is_deleted;
            chunk.pulled_records += records.len();
            chunk.pulled_bytes += batch.records.len();
            // A gap or a tag filter lets a pull pass `wanted`. The chunk then includes all unread offsets that it covered.
            chunk.records.extend(records.into_iter().filter(|it| it.offset < end));
            (offset, pulls) = (batch.next, pulls + 1);
        }
        chunk.offsets = wanted.start..offset.min(end);
        Ok((chunk, pulls))
    }

    /// Moves past a chunk, and chooses the span of the next one.
    fn advance(&mut self, chunk: &mut Chunk, pulls: i64) {
        let Range { start, end } = chunk.offsets;
        let is_gap = pulls == 1 && chunk.records.is_empty();
        let grown = self.span.saturating_mul(GROWTH);
        self.span = if is_gap {
            // A gap can have billions of offsets. The span grows until it passes the gap, and then bisects it.
            self.dense_end.filter(|it| *it < start).map_or(grown, |it| (start - it + 1) / 2)
        } else {
            let bytes: usize = chunk.records.iter().map(|it| it.bytes().len()).sum();
            let fitting = (end - start).saturating_mul(self.options.chunk_bytes as i64);
            (fitting / (bytes as i64 + 1)).clamp(1, grown.min(SPAN_MAX))
        };
        match self.options.direction {
            Direction::Forward => self.unread.start = end,
            Direction::Backward if end == self.unread.end => {
                chunk.records.reverse();
                self.unread.end = start;
            }
            // The chunk lacks its newest messages, so it is read again with the smaller span.
            Direction::Backward => {
                (chunk.offsets, chunk.records) = (end..end, Vec::new());
                self.dense_end = Some(end);
                return;
            }
        }
        if !is_gap {
            self.options.offsets_max -= (end - start).min(pulls * PULL_OFFSETS_MAX);
        }
    }
}

/// The decompressed messages of a [`Reader`] that have exactly the wanted tags. Deleted messages are skipped.
#[derive(Debug)]
pub struct Messages {
    reader: Reader,
    /// The offsets and the remaining records of the current chunk, and the messages of the current record. The last
    /// element is next.
    offsets: Range<i64>,
    records: Vec<StoredRecord>,
    decoded: Vec<Message>,
}

impl Messages {
    pub async fn next(&mut self) -> Result<Option<Message>, Error> {
        while self.decoded.is_empty() {
            if let Some(record) = self.records.pop() {
                self.decode(&record)?;
            } else {
                let Some(chunk) = self.reader.next_chunk().await? else { break };
                (self.offsets, self.records) = (chunk.offsets, chunk.records);
                self.records.reverse();
            }
        }
        Ok(self.decoded.pop())
    }

    /// Decodes only one record at a time, because a compressed record can expand a thousandfold.
    fn decode(&mut self, stored: &StoredRecord) -> Result<(), Error> {
        let Reader { source, options, .. } = &self.reader;
        let decoded = each_message(stored.bytes(), &mut |record, stored_bytes| {
            let message = Message::new(record, stored_bytes).with_stand_in(stored.bytes());
            if self.offsets.contains(&message.queue_offset) && has_tag(&message, &options.tags) {
                self.decoded.push(message);
            }
            ControlFlow::Continue(())
        });
        if options.direction == Direction::Forward {
            self.decoded.reverse();
        }
        decoded.map_err(|error| source.unreadable(error))
    }
}
