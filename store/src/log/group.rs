//! Atomic groups: consecutive records of one log file that are stored, replicated and made visible together.
//!
//! Every record of a group carries a mark in its field for the prepared transaction offset. That field is otherwise
//! never negative, and RocketMQ does not act on it.

use bytes::{Bytes, BytesMut};
use protocol::record::{self, at};

const MARKED: u64 = 1 << 63;
/// The mark stands directly before the length of the body.
const MARK_BYTES: usize = 8;

/// The mark of a record that belongs to a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Mark {
    /// The number of bytes of the group that follow this record. It is 0 in the last record.
    pub(crate) rest: usize,
    /// The CRC32 of the bytes after the body, which no other checksum covers.
    checksum: u32,
}

impl Mark {
    /// Reads the mark of a record. Returns `None` if the record belongs to no group.
    pub(crate) fn of(record: &[u8]) -> Option<Self> {
        let field = record.get(body_length_at(record)? - MARK_BYTES..)?.first_chunk()?;
        let field = u64::from_be_bytes(*field);
        let rest = ((field & !MARKED) >> 32) as usize;
        (field & MARKED != 0).then_some(Self { rest, checksum: field as u32 })
    }

    /// Marks an encoded record that is followed by `rest` bytes of its group.
    pub(crate) fn write(record: &mut [u8], rest: usize) {
        let (Some(end), Some(checksum)) = (body_length_at(record), checksum(record)) else {
            unreachable!("the store has encoded this record");
        };
        let rest = i32::try_from(rest).expect("groups are smaller than 2 GiB").unsigned_abs();
        let field = MARKED | u64::from(rest) << 32 | u64::from(checksum);
        record[end - MARK_BYTES..end].copy_from_slice(&field.to_be_bytes());
    }

    /// Whether the topic and the properties of the record are intact.
    pub(crate) fn matches(self, record: &[u8]) -> bool {
        checksum(record) == Some(self.checksum)
    }
}

fn body_length_at(record: &[u8]) -> Option<usize> {
    Some(at::body_length(i32::from_be_bytes(*record.get(at::SYS_FLAG..)?.first_chunk()?)))
}

fn checksum(record: &[u8]) -> Option<u32> {
    let (length, rest) = record.get(body_length_at(record)?..)?.split_first_chunk()?;
    Some(crc32fast::hash(rest.get(u32::from_be_bytes(*length) as usize..)?))
}

/// The number of bytes of its group that follow a record. It is 0 for a record that belongs to no group.
pub(crate) fn rest_of(record: &[u8]) -> usize {
    Mark::of(record).map_or(0, |mark| mark.rest)
}

/// Collects replicated records until they end at the end of a group.
#[derive(Debug, Default)]
pub(crate) struct Collector {
    held: BytesMut,
    /// The size that the held records must reach to complete their group.
    needed: usize,
}

impl Collector {
    pub(crate) fn held_bytes(&self) -> usize {
        self.held.len()
    }

    /// Adds the next records. Returns those that can be appended, and holds back an unfinished group at their end.
    pub(crate) fn add(&mut self, mut records: Bytes) -> Bytes {
        if !self.held.is_empty() {
            self.held.extend_from_slice(&records);
            if self.held.len() < self.needed {
                return Bytes::new();
            }
            records = self.take();
        }
        let mut length = 0;
        let mut whole = 0;
        let mut end = 0;
        while let Ok(size) = record::peek(&records[length..]) {
            let rest = rest_of(&records[length..length + size]);
            length += size;
            end = length + rest;
            if rest == 0 {
                whole = length;
            }
        }
        // Invalid bytes are not held back, so that the append reports them.
        if length == records.len() && whole < length {
            self.held.extend_from_slice(&records.split_off(whole));
            self.needed = end - whole;
        }
        records
    }

    /// Returns the held records.
    pub(crate) fn take(&mut self) -> Bytes {
        std::mem::take(&mut self.held).freeze()
    }
}
