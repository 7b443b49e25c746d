//! The request and result types of a read, wherever the messages are stored.

use std::io;

use bytes::Bytes;
use smallvec::SmallVec;

/// Where one read ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    pub messages: usize,
    /// A first message is returned even if it alone is larger.
    pub bytes: usize,
    /// Messages looked at, including those that are filtered away.
    pub scan: usize,
}

/// Whether the caller can wait for the disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    /// Only what is in memory; anything else is answered by [`Status::Cold`].
    Cached,
    /// Also from disk, on a thread that may block.
    Blocking,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Status {
    Found,
    /// There are messages, but none of those looked at passed the filter; go on at `next_offset`.
    NoMatch,
    /// The disk has to be waited for: read again with [`Access::Blocking`], elsewhere.
    Cold,
    /// The queue holds nothing, and did not since its creation.
    Empty,
    /// The offset was deleted by retention; go on at `next_offset`.
    BelowMin,
    /// The offset is the next one to be written.
    AtEnd,
    /// The offset is beyond the next one to be written.
    BeyondEnd,
}

/// Where a message found by a read stands.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Entry {
    pub queue_offset: i64,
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
    /// The records, one after another; neighbours in the log, and small ones, share a slice.
    pub slices: SmallVec<[Bytes; 2]>,
    pub entries: Vec<Entry>,
    pub bytes: usize,
    /// The messages lie in the object store.
    pub is_remote: bool,
    /// The reader goes through the queue, and what follows from this offset is not in memory: the owner may call
    /// [`Store::read_ahead`](crate::Store::read_ahead) meanwhile. Said once for each piece.
    pub ahead: Option<i64>,
}

impl Read {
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

/// Which messages a read is to return.
pub trait Filter {
    fn by_tags(&mut self, tags_code: i64) -> bool;

    /// Whether [`Filter::by_record`] has to be asked about those that passed by their tags.
    fn wants_records(&self) -> bool {
        false
    }

    fn by_record(&mut self, _record: &[u8]) -> bool {
        true
    }
}

impl<F: FnMut(i64) -> bool> Filter for F {
    fn by_tags(&mut self, tags_code: i64) -> bool {
        self(tags_code)
    }
}

/// Every message.
#[derive(Clone, Copy, Debug, Default)]
pub struct All;

impl Filter for All {
    fn by_tags(&mut self, _tags_code: i64) -> bool {
        true
    }
}

/// Why something could not be read.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    #[error("the disk would have to be waited for")]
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

/// Which of the offsets around a time is meant.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Boundary {
    /// The first message stored at or after the time; the end of the queue if there is none.
    Lower,
    /// The last message stored at or before the time; the start of the queue if there is none.
    Upper,
}
