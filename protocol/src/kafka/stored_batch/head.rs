//! Reads and changes the header of a stored batch.

use crate::kafka::batch::{CODEC_BITS, LOG_APPEND_TIME, MAGIC};
use crate::kafka::codec::Codec;

/// The highest number of records, which a queue entry must be able to count.
pub const COUNT_MAX: i32 = u16::MAX as i32;

/// The positions of the fields in a body. The length and the leader epoch precede them.
pub(super) mod at {
    pub(crate) const MAGIC: usize = 8;
    pub(crate) const CHECKSUM: usize = 9;
    pub(crate) const ATTRIBUTES: usize = 13;
    pub(crate) const LAST_DELTA: usize = 15;
    pub(crate) const BASE_TIME: usize = 19;
    pub(crate) const MAX_TIME: usize = 27;
    pub(crate) const PRODUCER: usize = 35;
    pub(crate) const EPOCH: usize = 43;
    pub(crate) const SEQUENCE: usize = 45;
    pub(crate) const COUNT: usize = 49;
    pub(crate) const RECORDS: usize = 53;
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Head {
    pub count: i32,
    pub producer: i64,
    pub epoch: i16,
    pub base_sequence: i32,
    pub max_time_ms: i64,
    pub codec: Codec,
    pub has_append_time: bool,
    /// The size of the body without its padding.
    pub length: usize,
}

impl Head {
    /// Returns `None` if the lengths, the version, the codec or the count are wrong. The checksum is
    /// not verified.
    #[inline]
    pub fn of(body: &[u8]) -> Option<Self> {
        Self::unpadded(body).filter(|head| body.len() == head.padded_length())
    }

    /// Like [`Self::of`], but the padding may be missing.
    #[inline]
    pub(super) fn unpadded(body: &[u8]) -> Option<Self> {
        let header: &[u8; at::RECORDS] = body.first_chunk()?;
        let length = u32::from_be_bytes(field(header, 0)) as usize + 4;
        let count = i32::from_be_bytes(field(header, at::COUNT));
        let is_valid = header[at::MAGIC] == MAGIC
            && (at::RECORDS..=body.len()).contains(&length)
            && (1..=COUNT_MAX).contains(&count)
            && i32::from_be_bytes(field(header, at::LAST_DELTA)) == count - 1;

        let attributes = attributes(header);
        is_valid.then_some(Self {
            count,
            producer: i64::from_be_bytes(field(header, at::PRODUCER)),
            epoch: i16::from_be_bytes(field(header, at::EPOCH)),
            base_sequence: i32::from_be_bytes(field(header, at::SEQUENCE)),
            max_time_ms: i64::from_be_bytes(field(header, at::MAX_TIME)),
            codec: *Codec::ALL.get((attributes & CODEC_BITS) as usize)?,
            has_append_time: attributes & LOG_APPEND_TIME != 0,
            length,
        })
    }

    #[inline]
    pub(super) fn padded_length(&self) -> usize {
        self.length.max(self.count as usize)
    }

    /// The records, which may be compressed.
    pub(super) fn records<'a>(&self, body: &'a [u8]) -> &'a [u8] {
        &body[at::RECORDS..self.length]
    }
}

/// Makes Kafka's consumers see this time in all records. A body that is no batch stays as it is.
pub fn set_append_time(body: &mut [u8], now_ms: i64) {
    let Some(head) = Head::of(body) else { return };
    put(body, at::ATTRIBUTES, &(attributes(body) | LOG_APPEND_TIME).to_be_bytes());
    put(body, at::MAX_TIME, &now_ms.to_be_bytes());
    renew_checksum(&mut body[..head.length]);
}

/// Removes the producer's id, epoch and sequence number. A body that is no batch stays as it is.
pub fn clear_producer(body: &mut [u8]) {
    let Some(head) = Head::of(body) else { return };
    body[at::PRODUCER..at::COUNT].fill(0xff);
    renew_checksum(&mut body[..head.length]);
}

#[inline]
pub(super) fn attributes(body: &[u8]) -> i16 {
    i16::from_be_bytes(field(body, at::ATTRIBUTES))
}

pub(super) fn base_time_ms(body: &[u8]) -> i64 {
    i64::from_be_bytes(field(body, at::BASE_TIME))
}

pub(super) fn put(body: &mut [u8], at: usize, bytes: &[u8]) {
    body[at..at + bytes.len()].copy_from_slice(bytes);
}

/// The body must not include its padding.
pub(super) fn renew_checksum(body: &mut [u8]) {
    let checksum = crc32c::crc32c(&body[at::ATTRIBUTES..]);
    put(body, at::CHECKSUM, &checksum.to_be_bytes());
}

#[inline]
fn field<const N: usize>(body: &[u8], at: usize) -> [u8; N] {
    *body[at..].first_chunk().expect("the header is complete")
}
