//! Record batches in the format of Kafka 0.11 and later. Keys and values are slices of the batch.

use std::ops::Deref;

use bytes::{Buf as _, BufMut as _, Bytes};

use super::codec::Codec;
pub use super::error::{Error, Result};
use super::field::{put_field, take_field};
pub use super::records::{Header, Record, RecordOf};
use crate::varint;

/// The size limit of one batch after decompression.
const DECOMPRESSED_BYTES_MAX: usize = 64 << 20;
/// A batch with at most this size after decompression is not worth a change of thread.
const SMALL_BYTES_MAX: usize = 128 << 10;
/// Limit (Kafka): Headers of a record.
pub(super) const HEADERS_MAX: i64 = 10_000;
/// The size of the base offset, with which a batch begins.
pub(super) const OFFSET_BYTES: usize = 8;
/// The offset and the length precede the bytes that the length counts.
const PREFIX_BYTES: usize = 12;
/// The checksum covers the batch from this byte on.
const CHECKED_FROM: usize = 21;
/// The version of the format.
pub(super) const MAGIC: u8 = 2;
const HEADER_BYTES: usize = 61;
const RECORD_BYTES_MIN: usize = 7;
pub(super) const CODEC_BITS: i16 = 0x07;
pub(super) const LOG_APPEND_TIME: i16 = 0x08;
pub(super) const TRANSACTIONAL: i16 = 0x10;
const CONTROL: i16 = 0x20;

#[derive(Debug, Clone)]
pub struct Batch {
    pub base_offset: i64,
    /// The offset behind the batch. Compaction keeps it even if it removes the last record.
    pub next_offset: i64,
    pub leader_epoch: i32,
    pub producer: i64,
    pub producer_epoch: i16,
    pub base_sequence: i32,
    attributes: i16,
    base_time_ms: i64,
    max_time_ms: i64,
    pub count: i32,
    records: Bytes,
}

/// The records of a batch that have not been decoded yet.
#[derive(Debug)]
pub struct Records {
    batch: Batch,
    bytes: Bytes,
}

impl Records {
    /// The number of remaining records, limited to what the remaining bytes can hold.
    pub fn count_max(&self) -> usize {
        (self.batch.count.max(0) as usize).min(self.bytes.len() / RECORD_BYTES_MIN)
    }

    /// Whether all bytes of the batch have been decoded.
    pub fn is_exhausted(&self) -> bool {
        self.bytes.is_empty()
    }
}

impl Iterator for Records {
    type Item = Result<Record>;

    fn next(&mut self) -> Option<Self::Item> {
        (self.batch.count > 0).then(|| {
            self.batch.count -= 1;
            self.batch.record(&mut self.bytes)
        })
    }
}

impl Batch {
    /// The size of the first batch, if it is complete. A broker cuts the last batch of a response
    /// at the size limit.
    pub fn whole_length(bytes: &[u8]) -> Option<usize> {
        let length = u32::from_be_bytes(*bytes.get(8..)?.first_chunk()?) as usize + PREFIX_BYTES;
        (length <= bytes.len()).then_some(length)
    }

    /// Removes the first complete batch from `bytes`, and verifies its checksum.
    pub fn split(bytes: &mut Bytes) -> Result<Option<Self>> {
        let Some(length) = Self::whole_length(bytes) else { return Ok(None) };
        let whole = bytes.split_to(length);

        let base_offset = (&whole[..]).get_i64();
        if *whole.get(CHECKED_FROM - 5).ok_or(Error::Malformed)? != MAGIC {
            return Err(Error::OldFormat(base_offset));
        }
        let checksum = whole.get(CHECKED_FROM - 4..CHECKED_FROM).ok_or(Error::Malformed)?;
        if checksum != crc32c::crc32c(&whole[CHECKED_FROM..]).to_be_bytes() {
            return Err(Error::Checksum(base_offset));
        }
        Self::decode(whole.slice(OFFSET_BYTES..), base_offset).map(Some)
    }

    /// Decodes the header of a batch that begins at its length field. The checksum is not verified.
    pub(super) fn decode(mut bytes: Bytes, base_offset: i64) -> Result<Self> {
        let mut header = bytes.get(4..HEADER_BYTES - OFFSET_BYTES).ok_or(Error::Malformed)?;
        let leader_epoch = header.get_i32();
        header.advance(5);
        let attributes = header.get_i16();
        let last_delta = header.get_i32();
        let base_time_ms = header.get_i64();
        let max_time_ms = header.get_i64();
        let producer = header.get_i64();
        let producer_epoch = header.get_i16();
        let base_sequence = header.get_i32();
        let count = header.get_i32();

        bytes.advance(HEADER_BYTES - OFFSET_BYTES);
        Ok(Self {
            base_offset,
            next_offset: base_offset
                .checked_add(i64::from(last_delta) + 1)
                .ok_or(Error::Malformed)?,
            leader_epoch,
            producer,
            producer_epoch,
            base_sequence,
            attributes,
            base_time_ms,
            max_time_ms,
            count,
            records: bytes,
        })
    }

    pub fn is_transactional(&self) -> bool {
        self.attributes & TRANSACTIONAL != 0
    }

    /// Whether the batch holds the marker that ends a transaction, instead of data.
    pub fn is_control(&self) -> bool {
        self.attributes & CONTROL != 0
    }

    pub fn is_compressed(&self) -> bool {
        self.attributes & CODEC_BITS != 0 && self.count > 0
    }

    /// Decompresses the batch. The records are decoded one by one.
    pub fn records(self) -> Result<Records> {
        self.records_within(DECOMPRESSED_BYTES_MAX)
    }

    /// Like [`Self::records`], but returns `None` instead of an error or of work that would block
    /// the thread.
    pub fn small_records(&self) -> Option<Records> {
        if self.is_compressed() && self.records.len() > SMALL_BYTES_MAX / 4 {
            return None;
        }
        self.clone().records_within(SMALL_BYTES_MAX).ok()
    }

    /// Like [`Self::records`], with another limit for the decompressed size.
    pub fn records_within(self, bytes_max: usize) -> Result<Records> {
        let mut bytes = self.records.clone();
        if self.is_compressed() {
            let codec = Codec::ALL.get((self.attributes & CODEC_BITS) as usize);
            let codec = codec.ok_or_else(|| Error::new("it has an unknown compression codec"))?;
            bytes = codec.decompress(bytes, bytes_max)?;
        }
        Ok(Records { batch: self, bytes })
    }

    /// Removes a record from the start of `bytes`.
    fn record(&self, bytes: &mut Bytes) -> Result<Record> {
        let mut rest = &bytes[..];
        let raw = RawRecord::take(&mut rest).ok_or(Error::Malformed)?;
        let created_ms = self.base_time_ms.saturating_add(raw.time_delta_ms);
        let time_ms =
            if self.attributes & LOG_APPEND_TIME == 0 { created_ms } else { self.max_time_ms };
        let offset = self.base_offset.saturating_add(raw.offset_delta);
        if !(self.base_offset..self.next_offset).contains(&offset) {
            return Err(Error::Malformed);
        }
        if raw.header_count > HEADERS_MAX {
            return Err(Error::new(format!("a record has more than {HEADERS_MAX} headers")));
        }

        let slice = |field: &[u8]| bytes.slice_ref(field);
        let mut fields = raw.headers;
        let mut headers = Vec::new();
        for _ in 0..raw.header_count {
            let name = take_field(&mut fields).ok_or(Error::Malformed)?;
            let value = take_field(&mut fields).ok_or(Error::Malformed)?;
            headers.push((slice(name.unwrap_or_default()), value.map(slice)));
        }
        let record = Record {
            offset,
            time_ms,
            key: raw.key.map(slice),
            value: raw.value.map(slice),
            headers,
        };

        let size = bytes.len() - rest.len();
        bytes.advance(size);
        Ok(record)
    }
}

/// A record whose headers have not been decoded yet.
#[derive(Debug, Clone, Copy)]
pub(super) struct RawRecord<'a> {
    pub time_delta_ms: i64,
    pub offset_delta: i64,
    pub key: Option<&'a [u8]>,
    pub value: Option<&'a [u8]>,
    pub header_count: i64,
    /// The rest of the record.
    pub headers: &'a [u8],
}

impl<'a> RawRecord<'a> {
    /// Removes a record from the start of `bytes`.
    #[inline]
    pub(super) fn take(bytes: &mut &'a [u8]) -> Option<Self> {
        // One byte of unused attributes precedes the fields.
        let mut fields = take_field(bytes)??.get(1..)?;
        Some(Self {
            time_delta_ms: varint::get_signed(&mut fields)?,
            offset_delta: varint::get_signed(&mut fields)?,
            key: take_field(&mut fields)?,
            value: take_field(&mut fields)?,
            header_count: varint::get_signed(&mut fields)?,
            headers: fields,
        })
    }
}

/// Encodes one or more records as a batch without a producer id. Their offsets are ignored.
pub fn encode(records: &[Record], codec: Codec) -> Result<Bytes> {
    let mut builder = Builder::new(0, records.iter().map(Record::bytes).sum());
    for (offset, record) in (0..).zip(records) {
        builder.push(offset, record);
    }
    builder.finish(records.len() as i64, codec).map(Bytes::from)
}

/// Encodes a batch without a producer id, record by record.
#[derive(Debug)]
pub struct Builder {
    /// Marks the time as that of the server. Readers then give the latest time to all records of
    /// the batch.
    pub has_append_time: bool,
    base_offset: i64,
    /// The first and the latest time.
    times_ms: Option<(i64, i64)>,
    count: i32,
    /// Room for the header, and the records.
    out: Vec<u8>,
}

impl Builder {
    pub fn new(base_offset: i64, capacity: usize) -> Self {
        let mut out = Vec::with_capacity(HEADER_BYTES + capacity);
        out.resize(HEADER_BYTES, 0);
        Self { has_append_time: false, base_offset, times_ms: None, count: 0, out }
    }

    /// The size before compression.
    pub fn bytes(&self) -> usize {
        self.out.len()
    }

    /// The highest offset at which this batch can end.
    pub fn end_max(&self) -> i64 {
        self.base_offset.saturating_add(i32::MAX.into())
    }

    /// Whether the batch can represent the offset and the time of this record.
    pub fn accepts<F>(&self, record: &RecordOf<F>) -> bool {
        record.offset < self.end_max()
            && (!self.has_append_time
                || self.times_ms.is_none_or(|(first_ms, _)| first_ms == record.time_ms))
    }

    pub fn push(&mut self, offset: i64, record: &RecordOf<impl Deref<Target = [u8]>>) {
        let (first_ms, latest_ms) = self.times_ms.get_or_insert((record.time_ms, record.time_ms));
        *latest_ms = record.time_ms.max(*latest_ms);
        let time = record.time_ms.saturating_sub(*first_ms);
        let delta = offset - self.base_offset;
        let key = record.key.as_deref();
        let value = record.value.as_deref();
        let headers =
            record.headers.iter().flat_map(|(name, value)| [Some(&name[..]), value.as_deref()]);

        let numbers = [time, delta, record.headers.len() as i64];
        let field_sizes = headers.clone().chain([key, value]).map(|field| {
            field.map_or(1, |bytes| varint::signed_size(bytes.len() as i64) + bytes.len())
        });
        let size: usize = field_sizes.chain(numbers.map(varint::signed_size)).sum();

        // The length also counts one byte of attributes, which are unused.
        let out = &mut self.out;
        varint::put_signed(out, 1 + size as i64);
        out.push(0);
        varint::put_signed(out, time);
        varint::put_signed(out, delta);
        put_field(out, key);
        put_field(out, value);
        varint::put_signed(out, record.headers.len() as i64);
        for field in headers {
            put_field(out, field);
        }
        self.count += 1;
    }

    /// Ends the batch before `next_offset`, where a reader continues even if the batch has no
    /// records.
    pub fn finish(self, next_offset: i64, codec: Codec) -> Result<Vec<u8>> {
        let last_delta = next_offset.min(self.end_max()) - self.base_offset - 1;
        let mut out = self.out;
        let codec = if self.count == 0 { Codec::None } else { codec };
        if codec != Codec::None {
            let body = codec.compress(out.split_off(HEADER_BYTES));
            out.extend(
                body.map_err(|error| Error::new(format!("cannot compress records: {error}")))?,
            );
        }

        let (first_ms, latest_ms) = self.times_ms.unwrap_or((-1, -1));
        let length = out.len();
        let mut header = &mut out[..HEADER_BYTES];
        header.put_i64(self.base_offset);
        header.put_i32((length - PREFIX_BYTES) as i32);
        header.put_i32(-1);
        header.put_u8(MAGIC);
        header.put_u32(0);
        header.put_i16(codec as i16 | if self.has_append_time { LOG_APPEND_TIME } else { 0 });
        header.put_i32(last_delta as i32);
        header.put_i64(first_ms);
        header.put_i64(latest_ms);
        // The producer's id, its epoch and the sequence number are all -1.
        header.put_bytes(0xff, 14);
        header.put_i32(self.count);

        let checksum = crc32c::crc32c(&out[CHECKED_FROM..]);
        out[CHECKED_FROM - 4..CHECKED_FROM].copy_from_slice(&checksum.to_be_bytes());
        Ok(out)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn records() -> Vec<Record> {
        let headers = vec![("a".into(), None), ("a".into(), Some(Bytes::from_static(b"\xff")))];
        vec![
            Record { offset: 0, time_ms: 1000, key: Some("k".into()), value: None, headers },
            Record { offset: 1, time_ms: 900, value: Some(Bytes::new()), ..Record::default() },
        ]
    }

    fn decode(mut bytes: Bytes) -> Result<Vec<Record>> {
        Batch::split(&mut bytes)?.map_or(Ok(Vec::new()), |batch| batch.records()?.collect())
    }

    #[test]
    fn records_survive_every_codec() {
        for codec in Codec::ALL {
            assert_eq!(decode(encode(&records(), codec).unwrap()), Ok(records()), "{codec:?}");
        }
    }

    #[test]
    fn a_cut_batch_is_incomplete_and_a_changed_one_never_panics() {
        for codec in Codec::ALL {
            let whole = encode(&records(), codec).unwrap();
            for at in 0..whole.len() {
                assert_eq!(decode(whole.slice(..at)), Ok(Vec::new()));
                for byte in [0, 0x7f, 0xff].into_iter().filter(|byte| *byte != whole[at]) {
                    let mut changed = whole.to_vec();
                    changed[at] = byte;
                    assert!(decode(changed.clone().into()).is_err() || at < 16, "byte {at}");
                    let checksum = crc32c::crc32c(&changed[CHECKED_FROM..]);
                    changed[17..CHECKED_FROM].copy_from_slice(&checksum.to_be_bytes());
                    assert!(decode(changed.into()).unwrap_or_default().len() <= 2);
                }
            }
        }
    }
}
