//! Interprets the properties of a message for the consume queues and the key index.

use protocol::properties::{self, KEY_SEPARATOR, name};
use protocol::record::{self, sys_flag};

use crate::index::keys::{mix, tag_key};
use crate::queue::kafka_batch_code;
use crate::queue::light::references::may_enter;
use crate::shared::Core;

/// The limit of a delivery time in a queue entry, so that a damaged store time cannot imitate a Kafka batch.
const DELIVERY_MS_MAX: i64 = 1 << 62;

/// The values that the consume queues and the key index take from the properties of a message.
#[derive(Debug)]
pub(crate) struct IndexFields<'p> {
    pub(crate) tags: Tags,
    pub(crate) offsets: u16,
    /// The raw lists of light queue names and offsets, if the message has either and may be added to light queues.
    pub(crate) lights: Option<(&'p [u8], &'p [u8])>,
}

/// The last field of a queue entry: the hash of the tags, a delivery time, or the offsets of a Kafka batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Tags {
    Code(i64),
    /// For a scheduled message, the queue entry holds the store time plus this delay.
    Delay(i64),
    /// A Kafka batch with this many messages.
    KafkaBatch(u16),
}

impl Tags {
    pub(crate) fn code(self, store_timestamp: i64, queue_offset: i64) -> i64 {
        match self {
            Tags::Code(code) => code,
            Tags::Delay(delay) => store_timestamp.saturating_add(delay).min(DELIVERY_MS_MAX),
            Tags::KafkaBatch(count) => kafka_batch_code(queue_offset, count),
        }
    }
}

impl Core {
    /// Extracts the index fields in one pass over the properties and adds the key hashes to `keys`. Appends and recovery
    /// both use it.
    pub(crate) fn index_fields<'p>(
        &self,
        topic: &crate::queue::Topic,
        flags: i32,
        stored_properties: &'p [u8],
        keys: &mut Vec<u32>,
    ) -> IndexFields<'p> {
        let mut tags = None;
        let mut key_words = None;
        let mut unique_key = None;
        let mut delay_level = None;
        let mut inner = None;
        let mut light_names = None;
        let mut light_offsets = None;
        for (key, value) in properties::pairs(stored_properties) {
            match key {
                _ if key == name::TAGS.as_bytes() => tags = Some(value),
                _ if key == name::KEYS.as_bytes() => key_words = Some(value),
                _ if key == name::UNIQ_KEY.as_bytes() => unique_key = Some(value),
                _ if key == name::DELAY_TIME_LEVEL.as_bytes() => delay_level = Some(value),
                _ if key == name::INNER_NUM.as_bytes() => inner = Some(value),
                _ if key == name::INNER_MULTI_DISPATCH.as_bytes() => light_names = Some(value),
                _ if key == name::INNER_MULTI_QUEUE_OFFSET.as_bytes() => {
                    light_offsets = Some(value);
                }
                _ => {}
            }
        }
        if topic.is_indexed && sys_flag::transaction(flags) != sys_flag::TRANSACTION_ROLLBACK {
            let words = key_words.unwrap_or_default().split(|byte| *byte == KEY_SEPARATOR);
            for key in unique_key.into_iter().chain(words.filter(|word| !word.is_empty())) {
                keys.push(mix(topic.key_prefix.with(key).for_index()));
            }
            if let Some(tags) = tags {
                keys.push(mix(tag_key(topic.key_prefix, tags).for_index()));
            }
        }
        let delay = delay_level.filter(|_| topic.is_schedule).and_then(|level| self.delay(level));
        let offsets = if !sys_flag::enters_queue(flags) {
            0
        } else if flags & sys_flag::INNER_BATCH != 0 {
            let count: u16 = inner.and_then(number).unwrap_or(1).max(1);
            if sys_flag::is_kafka_batch(flags) {
                return IndexFields { tags: Tags::KafkaBatch(count), offsets: count, lights: None };
            }
            count
        } else {
            1
        };
        let tags = delay.map_or_else(|| Tags::Code(tags.map_or(0, record::tags_code)), Tags::Delay);
        let names_lights = light_names.or(light_offsets).is_some();
        let lights = (names_lights && may_enter(&topic.name, flags))
            .then(|| (light_names.unwrap_or_default(), light_offsets.unwrap_or_default()));
        IndexFields { tags, offsets, lights }
    }

    fn delay(&self, level: &[u8]) -> Option<i64> {
        let level: usize = number(level)?;
        let levels = &self.config.delay_levels_ms;
        levels.get(level.min(levels.len()).checked_sub(1)?).copied()
    }
}

pub(crate) fn number<N: std::str::FromStr>(digits: &[u8]) -> Option<N> {
    std::str::from_utf8(digits).ok()?.parse().ok()
}
