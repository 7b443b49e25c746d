//! A batch of messages. It is encoded without a lock and then appended to the log as a whole.

use std::net::SocketAddr;

use protocol::level::Feature;
use protocol::properties::{self, name};
use protocol::record::{self, BLANK_BYTES, Record, at, sys_flag};

use crate::error::PushError;
use crate::log::group::{self, Mark};
use crate::queue::QueueRef;
use crate::queue::index_fields::{IndexFields, Tags, number};
use crate::queue::light::Light;
use crate::shared::{Core, Store};

/// After a batch of large messages, the buffer shrinks back to this capacity.
const KEPT_BYTES: usize = 1 << 20;

/// The size limit for the body of a Kafka batch. The limit of a message applies to its records.
pub const KAFKA_BATCH_BYTES_MAX: usize = 8 << 20;

/// A message as a client sends it. The store adds the queue offset, log position, store time and
/// checksum.
#[derive(Clone, Copy, Debug)]
pub struct NewMessage<'a> {
    pub flag: i32,
    /// The IPv6 flags are derived from `born_host` and `store_host`.
    pub sys_flag: i32,
    pub born_timestamp: i64,
    pub born_host: SocketAddr,
    pub store_host: SocketAddr,
    pub reconsume_times: i32,
    pub prepared_transaction_offset: i64,
    pub body: &'a [u8],
    /// Pieces that are concatenated. Each but the last must be empty or end with the pair separator
    /// (`\x02`).
    pub properties: &'a [&'a [u8]],
}

impl<'a> NewMessage<'a> {
    /// A message without flags whose born host and store host are the same.
    pub fn plain(host: SocketAddr, born_timestamp: i64, body: &'a [u8]) -> Self {
        Self {
            flag: 0,
            sys_flag: 0,
            born_timestamp,
            born_host: host,
            store_host: host,
            reconsume_times: 0,
            prepared_transaction_offset: 0,
            body,
            properties: &[],
        }
    }
}

/// Encoded messages that are appended together. Each connection reuses one batch.
#[derive(Debug, Default)]
pub struct Batch {
    pub(crate) bytes: Vec<u8>,
    pub(crate) items: Vec<Item>,
    /// The key index hashes of all messages.
    pub(crate) keys: Vec<u32>,
    /// The references from the batch's messages to their light (LMQ) queues.
    pub(crate) lights: Vec<Light>,
    /// Log position of the first byte, once appended.
    pub(crate) base: u64,
    pub(crate) atomic: bool,
    /// Whether some of the messages form an atomic group.
    pub(crate) has_groups: bool,
    /// The size limit of this batch, if it differs from the store's.
    bytes_max: Option<usize>,
    /// See [`Self::allow_large_records`].
    allows_large_records: bool,
    pub(crate) joined: u64,
    /// See [`Store::begin`]. It outlasts [`Self::clear`], because a writer can append in the middle
    /// of a request.
    pub(crate) begun: Option<u64>,
    pub(crate) keeps_offsets: bool,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Item {
    pub(crate) queue: QueueRef,
    pub(crate) at: u32,
    pub(crate) size: u32,
    pub(crate) store_timestamp_at: u16,
    /// For a client batch stored as one record, the byte offset of its `INNER_BASE` value;
    /// otherwise 0.
    pub(crate) inner_base_at: u32,
    /// The number of queue offsets that the record takes: usually 1, more for a client batch, 0 if
    /// it is in no queue.
    pub(crate) offsets: u16,
    /// The record is in a group, and the append changes its properties, so its mark has to be
    /// written again.
    pub(crate) marks_again: bool,
    pub(crate) tags: Tags,
    pub(crate) keys_end: u32,
    pub(crate) lights_end: u32,
    pub(crate) queue_offset: i64,
}

/// The queue offset and log position of an appended message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stored {
    pub queue: QueueRef,
    pub queue_offset: i64,
    pub position: u64,
    pub size: u32,
}

impl Batch {
    pub fn new() -> Batch {
        Batch::default()
    }

    /// A batch that may grow to `bytes_max` bytes, or to the size of a log file if that is smaller.
    pub fn with_limit(bytes_max: usize) -> Batch {
        Batch { bytes_max: Some(bytes_max), ..Batch::default() }
    }

    /// Limits a record only by the size of the batch. This is for a record that wraps a Kafka batch, which can exceed
    /// the limit of a message.
    pub fn allow_large_records(&mut self) {
        self.allows_large_records = true;
    }

    /// Makes room for this many further messages with this total encoded size.
    pub fn reserve(&mut self, messages: usize, bytes: usize) {
        self.items.reserve(messages);
        self.bytes.reserve(bytes);
    }

    pub fn len(&self) -> usize {
        self.items.len()
    }

    pub fn is_empty(&self) -> bool {
        self.items.is_empty()
    }

    /// The encoded size of the batch in bytes.
    pub fn bytes(&self) -> usize {
        self.bytes.len()
    }

    /// Makes the messages from index `first` on an atomic group. After a kill, a power loss or a
    /// failover, the log has either all of them or none, and readers see them together.
    ///
    /// The group overwrites the `prepared_transaction_offset` of its messages. Do not truncate the
    /// batch inside it.
    pub fn make_group(&mut self, first: usize) {
        if self.items.len() < first + 2 {
            return;
        }

        self.has_groups = true;
        let end = self.bytes.len();
        let mut lights = first.checked_sub(1).map_or(0, |before| self.items[before].lights_end);
        for item in &mut self.items[first..] {
            let at = item.at as usize;
            let size = item.size as usize;
            Mark::write(&mut self.bytes[at..at + size], end - at - size);
            item.marks_again = item.inner_base_at > 0 || item.lights_end > lights;
            lights = item.lights_end;
        }
    }

    /// Guarantees that a kill stores either all messages of the batch or none. This may cost a
    /// second write. Unlike [`Batch::make_group`], it leaves the records unchanged and does not
    /// protect against a power loss.
    pub fn make_atomic(&mut self) {
        self.atomic = true;
    }

    /// Gives the messages the next offsets of their queues even after a restore, because they have these offsets elsewhere.
    pub fn keep_offsets(&mut self) {
        self.keeps_offsets = true;
    }

    /// Empties the batch for reuse.
    pub fn clear(&mut self) {
        self.bytes.clear();
        self.items.clear();
        self.keys.clear();
        self.lights.clear();
        self.atomic = false;
        self.has_groups = false;
        self.joined = 0;
        if self.bytes.capacity() > KEPT_BYTES {
            self.bytes.shrink_to(KEPT_BYTES);
        }
    }

    /// Keeps only the first `messages` messages.
    pub fn truncate(&mut self, messages: usize) {
        let Some(item) = self.items.get(messages) else { return };
        self.bytes.truncate(item.at as usize);

        let ends = |last: usize| (self.items[last].keys_end, self.items[last].lights_end);
        let (keys, lights) = messages.checked_sub(1).map_or((0, 0), ends);
        self.keys.truncate(keys as usize);
        self.lights.truncate(lights as usize);
        self.items.truncate(messages);
    }

    /// The queue of each message, followed by the light queues of that message.
    pub fn queues(&self) -> impl Iterator<Item = QueueRef> + '_ {
        let mut from = 0;
        self.items.iter().flat_map(move |item| {
            let lights = &self.lights[from..item.lights_end as usize];
            from = item.lights_end as usize;
            std::iter::once(item.queue).chain(lights.iter().map(|light| light.queue))
        })
    }

    /// The location of each message, in push order. Valid after a successful append.
    pub fn entries(&self) -> impl ExactSizeIterator<Item = Stored> + '_ {
        self.items.iter().map(|item| Stored {
            queue: item.queue,
            queue_offset: item.queue_offset,
            position: self.base + u64::from(item.at),
            size: item.size,
        })
    }

    /// The records as written to the log, in push order. Valid after a successful append.
    pub fn records(&self) -> impl ExactSizeIterator<Item = &[u8]> + '_ {
        self.items.iter().map(|item| &self.bytes[item.at as usize..][..item.size as usize])
    }

    /// Encodes a message. `lights` are its light queues; with `None`, they are taken from its
    /// properties.
    pub(crate) fn encode(
        &mut self,
        core: &Core,
        queue_ref: QueueRef,
        message: &NewMessage<'_>,
        lights: Option<&[QueueRef]>,
    ) -> Result<(), PushError> {
        let queue = core.queues.queue(queue_ref);
        let topic = core.queues.topic(queue);
        let at = self.bytes.len();
        let record = Record {
            body_crc: record::body_crc(message.body),
            queue_id: queue.queue_id,
            flag: message.flag,
            queue_offset: 0,
            physical_offset: 0,
            sys_flag: message.sys_flag,
            born_timestamp: message.born_timestamp,
            born_host: message.born_host,
            store_timestamp: 0,
            store_host: message.store_host,
            reconsume_times: message.reconsume_times,
            prepared_transaction_offset: message.prepared_transaction_offset,
            body: message.body,
            topic: &topic.name,
            properties: &[],
        };

        let mut size_max = core.config.message_bytes_max;
        let in_one_file = |max: usize| max.min(core.file_bytes() as usize - BLANK_BYTES);
        let mut bytes_max = self.bytes_max.map_or(core.group_bytes_max, in_one_file);
        if sys_flag::is_kafka_batch(message.sys_flag) {
            check_kafka_batch(core, message)?;
            size_max = in_one_file(usize::MAX);
            if at == 0 {
                bytes_max = size_max;
            }
        }

        // Reject a message that is obviously too large before copying it.
        let estimate = record::OVERHEAD + message.body.len() + topic.name.len();
        let size = if estimate > size_max && !self.allows_large_records {
            estimate
        } else {
            record.encode_with_properties(message.properties, &mut self.bytes)?
        };
        if size > size_max && !self.allows_large_records {
            self.bytes.truncate(at);
            return Err(PushError::MessageTooLarge { bytes: size, max: size_max });
        }
        if self.bytes.len() > bytes_max {
            let bytes = self.bytes.len();
            self.bytes.truncate(at);
            return Err(PushError::GroupTooLarge { bytes, max: bytes_max });
        }

        let properties_length: usize = message.properties.iter().map(|piece| piece.len()).sum();
        let stored_properties = &self.bytes[at + size - properties_length..];
        let is_born_on_ipv6 = message.born_host.is_ipv6();
        let inner_base = (message.sys_flag & sys_flag::INNER_BATCH != 0)
            .then(|| inner_base(stored_properties))
            .flatten()
            .map_or(0, |at| size - properties_length + at);

        let keys = self.keys.len();
        let index_fields =
            core.index_fields(topic, message.sys_flag, stored_properties, &mut self.keys);
        if index_fields.lights.is_some() && lights.is_none() {
            // The message names light queues, so encode it again. This is rare, and checking
            // earlier would scan the properties of every message twice.
            let properties = stored_properties.to_vec();
            self.bytes.truncate(at);
            self.keys.truncate(keys);
            return self.push_named(core, queue_ref, message, properties);
        }

        let IndexFields { tags, offsets, .. } = index_fields;
        self.add_lights(lights.unwrap_or_default(), size);
        self.items.push(Item {
            queue: queue_ref,
            at: u32::try_from(at).expect("groups are smaller than 4 GiB"),
            size: u32::try_from(size).expect("groups are smaller than 4 GiB"),
            store_timestamp_at: if is_born_on_ipv6 { 68 } else { 56 },
            inner_base_at: u32::try_from(inner_base).expect("groups are smaller than 4 GiB"),
            offsets,
            marks_again: false,
            tags,
            keys_end: u32::try_from(self.keys.len()).expect("fewer keys than bytes"),
            lights_end: u32::try_from(self.lights.len()).expect("fewer queues than bytes"),
            queue_offset: 0,
        });
        Ok(())
    }

    /// Fills in the queue offset, log position and store time, which are known only under the log
    /// lock.
    pub(crate) fn patch(&mut self, index: usize, position: u64, store_timestamp: i64) {
        let item = &self.items[index];
        let record = &mut self.bytes[item.at as usize..][..item.size as usize];
        record[at::QUEUE_OFFSET..][..8].copy_from_slice(&item.queue_offset.to_be_bytes());
        record[at::PHYSICAL_OFFSET..][..8].copy_from_slice(&position.to_be_bytes());
        record[usize::from(item.store_timestamp_at)..][..8]
            .copy_from_slice(&store_timestamp.to_be_bytes());

        if item.inner_base_at > 0 {
            let digits = format!("{:0width$}", item.queue_offset, width = INNER_BASE_BLANK.len());
            record[item.inner_base_at as usize..][..digits.len()]
                .copy_from_slice(digits.as_bytes());
        }
        if item.marks_again {
            let rest = group::rest_of(record);
            Mark::write(record, rest);
        }
    }
}

/// Refuses a Kafka batch that the store must not write. Message `i` has the position of its batch plus `i`, so the
/// record must have a byte for each message.
#[inline(never)]
fn check_kafka_batch(core: &Core, message: &NewMessage<'_>) -> Result<(), PushError> {
    core.level.get().require(Feature::WholeBatches)?;

    let bytes = message.body.len();
    if bytes > KAFKA_BATCH_BYTES_MAX {
        return Err(PushError::MessageTooLarge { bytes, max: KAFKA_BATCH_BYTES_MAX });
    }

    let mut pieces = message.properties.iter();
    let count = pieces.find_map(|piece| properties::get(piece, name::INNER_NUM));
    match count.and_then(number::<u16>) {
        Some(count) if (1..=bytes).contains(&usize::from(count)) => Ok(()),
        _ => Err(PushError::BatchCount),
    }
}

/// The placeholder value of `INNER_BASE` in an inner batch. The append replaces it with the first
/// offset of the batch. Without this property, a stock broker that rebuilds its queues would give
/// the whole batch a single offset.
pub const INNER_BASE_BLANK: &str = "0000000000000000000";

/// The byte offset of the `INNER_BASE` placeholder in the encoded properties.
fn inner_base(properties: &[u8]) -> Option<usize> {
    let (_, blank) = properties::pairs(properties)
        .find(|(key, _)| *key == name::INNER_BASE.as_bytes())
        .filter(|(_, value)| *value == INNER_BASE_BLANK.as_bytes())?;
    Some(blank.as_ptr().addr() - properties.as_ptr().addr())
}

impl Store {
    /// Encodes a message and adds it to the batch. Takes no lock.
    pub fn push(
        &self,
        batch: &mut Batch,
        queue: QueueRef,
        message: &NewMessage<'_>,
    ) -> Result<(), PushError> {
        batch.encode(&self.core, queue, message, None)
    }
}
