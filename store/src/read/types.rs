//! The request and result types of a read, for both the local log and the object store.

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use protocol::whole_batch::{self, Kind, Opened};
use smallvec::SmallVec;

/// The limits of one read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    pub messages: usize,
    /// The maximum total size. The first message is returned even if it is larger.
    pub bytes: usize,
    /// The maximum number of messages to examine, including those that the filter rejects.
    pub scan: usize,
}

/// Whether the caller can wait for the disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    /// Read only data in memory. If a disk read is needed, the result is [`Status::Cold`].
    Cached,
    /// Read from the disk if needed. The calling thread may block.
    Blocking,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Status {
    Found,
    /// None of the examined messages passed the filter. Continue at `next_offset`.
    NoMatch,
    /// The data is not in memory. Repeat the read with [`Access::Blocking`] on a thread that may block.
    Cold,
    /// The queue has never had a message.
    Empty,
    /// Retention has deleted the message at the requested offset. Continue at `next_offset`.
    BelowMin,
    /// The requested offset is the end of the queue: the next message will get this offset.
    AtEnd,
    /// The requested offset is beyond the end of the queue.
    BeyondEnd,
}

/// The location of a message that a read returned, or of a batch that the filter takes whole.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Entry {
    /// For a whole batch, its first offset, which may precede the requested one.
    pub queue_offset: i64,
    /// Message `i` of a batch has the position of the batch plus `i`.
    pub position: u64,
    pub size: u32,
    pub tags_code: i64,
}

#[derive(Clone, Debug)]
pub struct Read {
    pub status: Status,
    pub next_offset: i64,
    pub min_offset: i64,
    pub max_offset: i64,
    /// The records in order. Records that are adjacent in the log, or small, share one slice.
    pub slices: SmallVec<Bytes, 2>,
    pub entries: Vec<Entry>,
    pub bytes: usize,
    /// Whether the messages were read from the object store.
    pub is_remote: bool,
    /// An offset that a sequential reader will need next and that is not cached. The caller may pass it to
    /// [`Store::read_ahead`](crate::Store::read_ahead). Each uncached range is reported once.
    pub ahead: Option<i64>,
}

impl Read {
    /// The number of messages, including each one of a whole batch.
    pub fn messages(&self) -> usize {
        self.records().map(|(_, record)| whole_batch::count(record)).sum()
    }

    /// The records with their offsets.
    pub fn records(&self) -> impl Iterator<Item = (i64, &[u8])> {
        let mut slices = self.slices.iter();
        let mut rest: &[u8] = &[];
        self.entries.iter().map(move |entry| {
            if rest.is_empty() {
                rest = slices.next().map(AsRef::as_ref).unwrap_or_default();
            }
            let record;
            (record, rest) = rest.split_at(rest.len().min(entry.size as usize));
            (entry.queue_offset, record)
        })
    }
}

/// What a read of stored records tells the step that opens its batches.
#[derive(Debug, Default)]
pub(crate) struct Tally {
    pub(crate) has_batches: bool,
    /// How much of [`Limits::scan`] the read has used. It exceeds the limit if that falls inside a batch.
    pub(crate) scanned: usize,
    /// The offset inside the last batch at which the limit of the scan is reached.
    pub(crate) scan_end: Option<i64>,
    /// The opened batch that has the read's `next_offset`. The read has no records then.
    pub(crate) cached: Option<Arc<Opened>>,
}

impl Tally {
    /// Counts the offsets of a record that begin at `offset`.
    #[inline]
    pub(crate) fn scan(&mut self, offset: i64, count: usize, limits: Limits) {
        let left = limits.scan.saturating_sub(self.scanned);
        if count > left && self.scan_end.is_none() {
            self.scan_end = Some(offset + left as i64);
        }
        self.scanned += count;
    }
}

/// Selects the messages that a read returns.
pub trait Filter {
    fn by_tags(&mut self, tags_code: i64) -> bool;

    /// Whether messages that pass the tag filter must also pass [`Filter::by_record`].
    fn wants_records(&self) -> bool {
        false
    }

    fn by_record(&mut self, _record: &[u8]) -> bool {
        true
    }

    /// Whether a record with a damaged body is returned as it is, unless a replica is repairing it.
    fn takes_damaged(&self) -> bool {
        false
    }

    /// Whether a batch of this kind is returned as it is stored, instead of its messages. A whole batch of Kafka's
    /// passes the filter, and counts as one message for the limits. A batch whose first messages are purged is
    /// always opened.
    fn takes_whole(&self, _kind: Kind) -> bool {
        false
    }
}

/// [`Filter::by_record`] for a stored record. A batch that will be opened passes, and its messages are filtered.
pub(crate) fn passes_record(filter: &mut dyn Filter, record: &[u8]) -> bool {
    whole_batch::kind(record).is_some_and(|kind| !filter.takes_whole(kind))
        || filter.by_record(record)
}

impl<F: FnMut(i64) -> bool> Filter for F {
    fn by_tags(&mut self, tags_code: i64) -> bool {
        self(tags_code)
    }
}

/// The filter that accepts every message.
#[derive(Clone, Copy, Debug, Default)]
pub struct All;

impl Filter for All {
    fn by_tags(&mut self, _tags_code: i64) -> bool {
        true
    }
}

/// Like [`All`], and includes the records with a damaged body. The caller must not use such a body, except in a copy of
/// the whole record, which keeps the wrong checksum.
#[derive(Clone, Copy, Debug, Default)]
pub struct EvenDamaged;

impl Filter for EvenDamaged {
    fn by_tags(&mut self, _tags_code: i64) -> bool {
        true
    }

    fn takes_damaged(&self) -> bool {
        true
    }
}

/// Like [`All`], and returns Kafka's batches as they are stored.
#[derive(Clone, Copy, Debug, Default)]
pub struct KafkaBatches;

impl Filter for KafkaBatches {
    fn by_tags(&mut self, _tags_code: i64) -> bool {
        true
    }

    fn takes_whole(&self, kind: Kind) -> bool {
        kind == Kind::Kafka
    }
}

/// Like [`All`], and returns the batches of both kinds as they are stored, for a copy of the queue.
#[derive(Clone, Copy, Debug, Default)]
pub struct AsStored;

impl Filter for AsStored {
    fn by_tags(&mut self, _tags_code: i64) -> bool {
        true
    }

    fn takes_whole(&self, _kind: Kind) -> bool {
        true
    }
}

/// The error of a read by log position.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    #[error("the data is not in memory and needs a disk read")]
    Cold,
    #[error("the disk failed: {0}")]
    Io(#[from] io::Error),
}

impl From<ReadError> for io::Error {
    fn from(error: ReadError) -> Self {
        match error {
            ReadError::Cold => io::ErrorKind::WouldBlock.into(),
            ReadError::Io(error) => error,
        }
    }
}

/// Selects which offset a search by time returns.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Boundary {
    /// The first message stored at or after the time; the end of the queue if there is none.
    Lower,
    /// The last message stored at or before the time; the start of the queue if there is none.
    Upper,
}
