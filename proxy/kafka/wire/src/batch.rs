//! Record batches in the format of Kafka 0.11 and later. Keys and values are slices of the batch.

use bytes::{BufMut as _, Bytes};

use crate::codec::Codec;
use crate::error::{Error, Result};
use crate::wire::{Reader, malformed, put_field, put_varint};

/// The size limit of one batch after decompression.
const DECOMPRESSED_BYTES_MAX: usize = 64 << 20;
/// A batch with at most this size after decompression is not worth a change of thread.
const SMALL_BYTES_MAX: usize = 128 << 10;
/// The maximum number of headers of a record.
const HEADERS_MAX: i64 = 10_000;
/// The offset and the length precede the bytes that the length counts.
const PREFIX_BYTES: usize = 12;
/// The checksum covers the batch from this byte on.
const CHECKED_FROM: usize = 21;
const HEADER_BYTES: usize = 61;
const CODEC_BITS: i16 = 0x07;
const LOG_APPEND_TIME: i16 = 0x08;
const TRANSACTIONAL: i16 = 0x10;
const CONTROL: i16 = 0x20;

pub(crate) type Header = (Bytes, Option<Bytes>);

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Record {
    pub(crate) offset: i64,
    /// Negative if the record has no time.
    pub(crate) time_ms: i64,
    pub(crate) key: Option<Bytes>,
    pub(crate) value: Option<Bytes>,
    pub(crate) headers: Vec<Header>,
}

#[derive(Debug, Clone)]
pub(crate) struct Batch {
    pub(crate) base_offset: i64,
    /// The offset behind the batch. Compaction keeps it even if it removes the last record.
    pub(crate) next_offset: i64,
    pub(crate) leader_epoch: i32,
    pub(crate) producer: i64,
    attributes: i16,
    base_time_ms: i64,
    max_time_ms: i64,
    count: i32,
    records: Bytes,
}

/// The records of a batch that have not been decoded yet.
#[derive(Debug)]
pub(crate) struct Records {
    batch: Batch,
    reader: Reader,
}

impl Iterator for Records {
    type Item = Result<Record>;

    fn next(&mut self) -> Option<Self::Item> {
        (self.batch.count > 0).then(|| {
            self.batch.count -= 1;
            self.batch.record(&mut self.reader)
        })
    }
}

impl Record {
    /// An upper bound of the encoded size.
    pub(crate) fn bytes(&self) -> usize {
        let length = |field: &Option<Bytes>| field.as_ref().map_or(0, Bytes::len);
        let headers = self.headers.iter().map(|(name, value)| 10 + name.len() + length(value));
        36 + length(&self.key) + length(&self.value) + headers.sum::<usize>()
    }
}

impl Batch {
    /// The size of the first batch, if it is complete. A broker cuts the last batch of a response at the size limit.
    pub(crate) fn whole_length(bytes: &[u8]) -> Option<usize> {
        let length = u32::from_be_bytes(*bytes.get(8..)?.first_chunk()?) as usize + PREFIX_BYTES;
        (length <= bytes.len()).then_some(length)
    }

    /// Removes the first complete batch from `bytes`, and verifies its checksum.
    pub(crate) fn split(bytes: &mut Bytes) -> Result<Option<Self>> {
        let Some(length) = Self::whole_length(bytes) else { return Ok(None) };
        let whole = bytes.split_to(length);
        let mut reader = Reader::new(whole.clone(), false);
        let (base_offset, _length, leader_epoch) = (reader.i64()?, reader.i32()?, reader.i32()?);
        if reader.take(1)?[0] != 2 {
            return Err(Error::new(format!(
                "the record at offset {base_offset} has a format from before Kafka 0.11, which is not supported; \
                 set `start` to a later time"
            )));
        }
        if reader.i32()? as u32 != crc32c::crc32c(&whole[CHECKED_FROM..]) {
            return Err(Error::new(format!(
                "the record batch at offset {base_offset} has a wrong checksum"
            )));
        }
        let (attributes, last_delta) = (reader.i16()?, reader.i32()?);
        let (base_time_ms, max_time_ms, producer) = (reader.i64()?, reader.i64()?, reader.i64()?);
        reader.skip(6)?;
        Ok(Some(Self {
            base_offset,
            next_offset: base_offset
                .checked_add(i64::from(last_delta) + 1)
                .ok_or_else(malformed)?,
            leader_epoch,
            producer,
            attributes,
            base_time_ms,
            max_time_ms,
            count: reader.i32()?,
            records: whole.slice(HEADER_BYTES..),
        }))
    }

    pub(crate) fn is_transactional(&self) -> bool {
        self.attributes & TRANSACTIONAL != 0
    }

    /// Whether the batch holds the marker that ends a transaction, instead of data.
    pub(crate) fn is_control(&self) -> bool {
        self.attributes & CONTROL != 0
    }

    fn is_compressed(&self) -> bool {
        self.attributes & CODEC_BITS != 0 && self.count > 0
    }

    /// Decompresses the batch. The records are decoded one by one.
    pub(crate) fn records(self) -> Result<Records> {
        self.records_within(DECOMPRESSED_BYTES_MAX)
    }

    /// Like [`Self::records`], but returns `None` instead of an error or of work that would block the thread.
    pub(crate) fn small_records(&self) -> Option<Records> {
        if self.is_compressed() && self.records.len() > SMALL_BYTES_MAX / 4 {
            return None;
        }
        self.clone().records_within(SMALL_BYTES_MAX).ok()
    }

    fn records_within(self, bytes_max: usize) -> Result<Records> {
        let mut bytes = self.records.clone();
        if self.is_compressed() {
            let codec = Codec::ALL.get((self.attributes & CODEC_BITS) as usize);
            let codec = codec.ok_or_else(|| Error::new("it has an unknown compression codec"))?;
            bytes = codec.decompress(bytes, bytes_max).map_err(Error::new)?;
        }
        Ok(Records { batch: self, reader: Reader::new(bytes, false) })
    }

    fn record(&self, reader: &mut Reader) -> Result<Record> {
        let mut reader = Reader::new(reader.field()?.ok_or_else(malformed)?, false);
        reader.skip(1)?;
        let created_ms = self.base_time_ms.saturating_add(reader.varint()?);
        let time_ms =
            if self.attributes & LOG_APPEND_TIME == 0 { created_ms } else { self.max_time_ms };
        let offset = self.base_offset.saturating_add(reader.varint()?);
        let (key, value, count) = (reader.field()?, reader.field()?, reader.varint()?);
        if !(self.base_offset..self.next_offset).contains(&offset) {
            return Err(malformed());
        }
        if count > HEADERS_MAX {
            return Err(Error::new(format!("a record has more than {HEADERS_MAX} headers")));
        }
        let headers =
            (0..count).map(|_| Ok((reader.field()?.unwrap_or_default(), reader.field()?)));
        Ok(Record { offset, time_ms, key, value, headers: headers.collect::<Result<_>>()? })
    }
}

/// Encodes one or more records as a batch without a producer id. Their offsets are ignored.
pub(crate) fn encode(records: &[Record], codec: Codec) -> Result<Bytes> {
    let base_time_ms = records.first().map_or(-1, |record| record.time_ms);
    let (mut body, mut one) =
        (Vec::with_capacity(records.iter().map(Record::bytes).sum()), Vec::new());
    for (index, record) in records.iter().enumerate() {
        one.clear();
        one.put_u8(0);
        put_varint(&mut one, record.time_ms.saturating_sub(base_time_ms));
        put_varint(&mut one, index as i64);
        put_field(&mut one, record.key.as_deref());
        put_field(&mut one, record.value.as_deref());
        put_varint(&mut one, record.headers.len() as i64);
        for (name, value) in &record.headers {
            put_field(&mut one, Some(name));
            put_field(&mut one, value.as_deref());
        }
        put_field(&mut body, Some(&one));
    }
    let body = codec
        .compress(body)
        .map_err(|error| Error::new(format!("cannot compress records: {error}")))?;
    let mut out = Vec::with_capacity(HEADER_BYTES + body.len());
    out.put_i64(0);
    out.put_i32((HEADER_BYTES - PREFIX_BYTES + body.len()) as i32);
    out.put_i32(-1);
    out.put_u8(2);
    out.put_u32(0);
    out.put_i16(codec as i16);
    out.put_i32(records.len() as i32 - 1);
    out.put_i64(base_time_ms);
    out.put_i64(records.iter().map(|record| record.time_ms).max().unwrap_or(-1));
    // The producer's id, its epoch and the sequence number are all -1.
    out.put_bytes(0xff, 14);
    out.put_i32(records.len() as i32);
    out.extend_from_slice(&body);
    let checksum = crc32c::crc32c(&out[CHECKED_FROM..]);
    out[CHECKED_FROM - 4..CHECKED_FROM].copy_from_slice(&checksum.to_be_bytes());
    Ok(out.into())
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
