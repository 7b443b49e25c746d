//! Opens a batch that is stored as one record, for readers that need a record for each message.
//!
//! Such a batch is from a topic with `queue.type=BatchCQ`, or from a Kafka producer. Its message `i`
//! has the queue offset and the log position of the batch plus `i`.

use std::borrow::Cow;
use std::io::Write as _;
use std::ops::Range;

use bytes::Bytes;

use crate::compression::{DecompressError, decompress};
use crate::id;
use crate::kafka::batch;
use crate::kafka::stored_batch::{self, Head};
use crate::message::{BatchError, batch_entries};
use crate::mirrors::{MOVED, Moved};
use crate::properties::{self, name as property};
use crate::record::{self, EncodeError, Record, RecordError, at, body_crc, sys_flag};

/// A batch that `stored_batch::prepare` has accepted stays below this size.
const OPENED_BYTES_MAX: usize = 64 << 20;
/// The bits of a batch's system flag that its messages do not have.
const BATCH_FLAGS: i32 = sys_flag::INNER_BATCH
    | sys_flag::NEED_UNWRAP
    | sys_flag::KAFKA_BATCH
    | sys_flag::KAFKA_ORDERED
    | sys_flag::COMPRESSED
    | sys_flag::COMPRESSION_MASK;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    RocketMq,
    Kafka,
}

impl Kind {
    /// The kind of batch in a record with this system flag.
    #[inline]
    pub fn of(flags: i32) -> Option<Self> {
        if flags & sys_flag::INNER_BATCH == 0 {
            None
        } else if flags & sys_flag::NEED_UNWRAP != 0 {
            Some(Self::RocketMq)
        } else {
            (flags & sys_flag::KAFKA_BATCH != 0).then_some(Self::Kafka)
        }
    }
}

#[derive(Debug, Clone, Default)]
pub struct Opened {
    /// All messages, as adjacent records.
    pub bytes: Bytes,
    pub messages: Vec<OpenedMessage>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OpenedMessage {
    pub queue_offset: i64,
    pub position: u64,
    /// The place of its record in [`Opened::bytes`].
    pub range: Range<usize>,
    pub tags_code: i64,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum OpenError {
    #[error(transparent)]
    Record(#[from] RecordError),
    #[error("the batch at offset {offset} is invalid: {defect}")]
    Invalid { offset: i64, defect: Defect },
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Defect {
    #[error("it is an ordinary message")]
    NoBatch,
    #[error(transparent)]
    Compression(#[from] DecompressError),
    #[error(transparent)]
    Entry(#[from] BatchError),
    #[error(transparent)]
    Encode(#[from] EncodeError),
    #[error(transparent)]
    Kafka(#[from] batch::Error),
}

/// The kind of batch that an encoded record contains.
#[inline]
pub fn kind(record: &[u8]) -> Option<Kind> {
    Kind::of(i32::from_be_bytes(*record.get(at::SYS_FLAG..)?.first_chunk()?))
}

/// The number of messages in an encoded record.
#[inline]
pub fn count(record: &[u8]) -> usize {
    if kind(record).is_some() { stated_count(record).unwrap_or(1).max(1) } else { 1 }
}

fn stated_count(record: &[u8]) -> Option<usize> {
    let (batch, _) = Record::decode(record).ok()?;
    properties::get_number::<u16>(batch.properties, property::INNER_NUM).map(usize::from)
}

/// Whether [`open`] may take too long for a worker thread.
pub fn is_costly(record: &[u8]) -> bool {
    const CHEAP_BYTES_MAX: usize = 512 << 10;

    let Some(kind) = kind(record) else { return false };
    Record::decode(record).is_ok_and(|(batch, size)| match kind {
        Kind::RocketMq => size > CHEAP_BYTES_MAX || batch.sys_flag & sys_flag::COMPRESSED != 0,
        Kind::Kafka => stored_batch::is_costly(batch.body),
    })
}

/// The messages of the batch at the start of `record`. The body's checksum is not verified.
pub fn open(record: &[u8]) -> Result<Opened, OpenError> {
    let (batch, _) = Record::decode(record)?;
    let mut writer = Writer { has_own_positions: true, from: i64::MIN, ..Writer::default() };
    writer.open(&batch)?;
    Ok(Opened { bytes: writer.bytes.into(), messages: writer.messages })
}

/// Opens the batches among the records of a response. RocketMQ's brokers, and those of release
/// 0.5.0, send a batch whole.
///
/// These brokers know only the position of the batch, so its messages keep that position.
pub fn open_all(records: Bytes) -> Result<Bytes, OpenError> {
    open_from(records, i64::MIN)
}

/// Like [`open_all`], for a pull, which can begin inside a batch. The batch's messages before the
/// offset `from` are left out.
pub fn open_from(records: Bytes, from: i64) -> Result<Bytes, OpenError> {
    let mut writer = Writer { from, ..Writer::default() };
    let mut start = 0;
    let mut copied = 0;
    while start < records.len() {
        let end = start + record::peek(&records[start..])?;
        if kind(&records[start..end]).is_some() {
            writer.bytes.extend_from_slice(&records[copied..start]);
            copied = end;

            let (mut batch, _) = Record::decode(&records[start..end])?;
            let first = properties::get_number(batch.properties, property::INNER_BASE);
            batch.queue_offset = first.unwrap_or(batch.queue_offset);
            writer.open(&batch)?;
        }
        start = end;
    }

    if copied == 0 {
        return Ok(records);
    }
    writer.bytes.extend_from_slice(&records[copied..]);
    Ok(writer.bytes.into())
}

#[derive(Default)]
struct Writer {
    has_own_positions: bool,
    /// Messages before this offset are left out.
    from: i64,
    bytes: Vec<u8>,
    messages: Vec<OpenedMessage>,
}

impl Writer {
    fn open(&mut self, batch: &Record<'_>) -> Result<(), OpenError> {
        let opened = match Kind::of(batch.sys_flag) {
            Some(Kind::RocketMq) => self.open_rocketmq(batch),
            Some(Kind::Kafka) => self.open_kafka(batch).map_err(Defect::Kafka),
            None => Err(Defect::NoBatch),
        };
        opened.map_err(|defect| OpenError::Invalid { offset: batch.queue_offset, defect })
    }

    fn open_rocketmq(&mut self, batch: &Record<'_>) -> Result<(), Defect> {
        let mut body = Cow::Borrowed(batch.body);
        if batch.sys_flag & sys_flag::COMPRESSED != 0 {
            body = Cow::Owned(decompress(batch.body)?);
        }

        let batch_id = id::encode_offset_id(batch.store_host, batch.physical_offset);
        // A compressed batch can have more messages than its record has positions.
        let step_max = (record::OVERHEAD + batch.body.len() - 1) as i64;
        let step_max = if self.has_own_positions { step_max } else { 0 };
        let mut added = Vec::new();
        let moved = Moved::of_batch(batch);
        self.bytes.reserve(body.len());

        for (index, entry) in (0..).zip(batch_entries(&body)) {
            let entry = entry?;
            let queue_offset = batch.queue_offset.saturating_add(index);

            added.clear();
            let lacks_id = !properties::contains(entry.properties, property::UNIQ_KEY);
            if (lacks_id || moved.is_some())
                && entry.properties.last().is_some_and(|last| *last != properties::VALUE_END)
            {
                added.push(properties::VALUE_END);
            }
            if lacks_id {
                write!(added, "{}\u{1}{batch_id}-{queue_offset}\u{2}", property::UNIQ_KEY)
                    .expect("a vector accepts all bytes");
            }

            let message = Record {
                body_crc: body_crc(entry.body),
                flag: entry.flag,
                queue_offset,
                physical_offset: batch.physical_offset.saturating_add(step_max.min(index)),
                sys_flag: batch.sys_flag & !BATCH_FLAGS,
                body: entry.body,
                properties: entry.properties,
                ..*batch
            };
            let tags = properties::get(entry.properties, property::TAGS);
            let marked = moved.and_then(|moved| with_mark(&added, &message, moved, index));
            let added = marked.as_deref().unwrap_or(&added);
            self.push(&message, added, tags.map_or(0, record::tags_code))?;
        }
        Ok(())
    }

    fn open_kafka(&mut self, batch: &Record<'_>) -> batch::Result<()> {
        /// The names of the properties, and the mark of a Kafka record.
        const USUAL_NAMES_BYTES: usize = 24;

        let head = Head::of(batch.body).ok_or(batch::Error::Malformed)?;
        let count = head.count as usize;
        let is_ordered = batch.sys_flag & sys_flag::KAFKA_ORDERED != 0;
        let bytes_max = self.bytes.len() + OPENED_BYTES_MAX;
        self.messages.reserve(count);

        // The unique key is the offset id, which ends with the position.
        let mut added = Vec::new();
        let batch_id = id::encode_offset_id(batch.store_host, batch.physical_offset);
        properties::append(&mut added, property::UNIQ_KEY, batch_id.as_bytes());
        let digits = added.len() - 17..added.len() - 1;
        let overhead = record::OVERHEAD + batch.topic.len() + added.len() + USUAL_NAMES_BYTES;

        let stored =
            record::OVERHEAD + batch.body.len() + batch.topic.len() + batch.properties.len();
        let bytes_before = |index: i64| stored as i64 * index / i64::from(head.count.max(1));

        let moved = Moved::of_batch(batch);
        let mut index = 0;
        stored_batch::each_message(batch.body, &head, is_ordered, |message| {
            if index == 0 {
                self.bytes.reserve(message.plain_bytes + count * overhead);
            }
            let position = batch.physical_offset.saturating_add(index);
            const_hex::encode_to_slice_upper(position.to_be_bytes(), &mut added[digits.clone()])
                .expect("a position has 16 digits");

            let has_time = message.born_ms != 0;
            let share = bytes_before(index + 1) - bytes_before(index);
            let record = Record {
                body_crc: body_crc(message.body),
                flag: 0,
                queue_offset: batch.queue_offset.saturating_add(index),
                physical_offset: position,
                sys_flag: (batch.sys_flag & !BATCH_FLAGS) | message.sys_flag,
                born_timestamp: if has_time { message.born_ms } else { batch.store_timestamp },
                prepared_transaction_offset: record::BATCH_SHARE | share,
                body: message.body,
                properties: message.properties,
                ..*batch
            };
            let marked = moved.and_then(|moved| with_mark(&added, &record, moved, index));
            let added = marked.as_deref().unwrap_or(&added);
            index += 1;
            self.push(&record, added, message.tags_code).map_err(batch::Error::new)?;
            if self.bytes.len() > bytes_max {
                return Err(batch::Error::TooLarge(OPENED_BYTES_MAX));
            }
            Ok(())
        })
    }

    /// `added` follows the properties of the message.
    #[inline]
    fn push(
        &mut self,
        message: &Record<'_>,
        added: &[u8],
        tags_code: i64,
    ) -> Result<(), EncodeError> {
        if message.queue_offset < self.from {
            return Ok(());
        }

        let start = self.bytes.len();
        message.encode_with_properties(&[message.properties, added], &mut self.bytes)?;
        self.messages.push(OpenedMessage {
            queue_offset: message.queue_offset,
            position: message.physical_offset.cast_unsigned(),
            range: start..self.bytes.len(),
            tags_code,
        });
        Ok(())
    }
}

/// Adds the mark of a retirement for message `index` of a batch, if the message has room for it.
#[cold]
fn with_mark(
    added: &[u8],
    message: &Record<'_>,
    (first, holder): (Moved<'_>, &str),
    index: i64,
) -> Option<Vec<u8>> {
    let moved = Moved { offset: first.offset.saturating_add(index), ..first };
    let mut marked = added.to_vec();
    properties::append(&mut marked, MOVED, moved.value(message, holder).as_bytes());
    (message.properties.len() + marked.len() <= record::PROPERTIES_BYTES_MAX).then_some(marked)
}
