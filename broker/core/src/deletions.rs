//! Cancels the delayed messages and the open transactions of deleted topics.
//!
//! A waiting record is cancelled if a deletion of its topic follows it in the log. The deletion is
//! the only record of that, so it is atomic, needs no space, and holds on every replica.
//!
//! # Invariant
//!
//! A cancelled record is never copied, because the copy would follow the deletion. A deletion
//! therefore holds the locks under which the broker copies delayed and half messages. The log is
//! deleted from its start, so it has the deletion for as long as it has the record.

use std::collections::HashMap;
use std::io;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::RwLock;
use protocol::properties::{self, name as property};
use protocol::record::Record;
use protocol::{light, name};
use store::{Access, Limits, SYSTEM_TOPIC, Store};

const LIMITS: Limits = Limits { messages: 1024, bytes: 1 << 20, scan: 1024 };

/// The log position of the last deletion of each topic.
#[derive(Debug, Default)]
pub struct Deletions {
    positions: RwLock<HashMap<String, u64>>,
    last: AtomicU64,
}

impl Deletions {
    /// Reads the deletions that are in the log.
    pub fn load(store: &Store) -> io::Result<Self> {
        let deletions = Self::default();
        let Some(queue) = store.find_queue(SYSTEM_TOPIC, 0) else { return Ok(deletions) };
        let see = |bytes: &[u8]| {
            if let Ok((record, _)) = Record::decode(bytes)
                && let Some(topic) = store::deleted_topic(&record)
                && !light::is_light(topic)
            {
                deletions.add(store, topic, record.physical_offset.cast_unsigned());
            }
        };

        let mut next = store.local_min_offset(queue);
        loop {
            let read = store.read(queue, next, LIMITS, Access::Blocking, store::All)?;
            if read.next_offset <= next {
                break;
            }
            read.records().for_each(|(_, bytes)| see(bytes));
            next = read.next_offset;
        }
        // A read does not show the records that the replicas have not confirmed.
        for offset in next..store.next_offset(queue) {
            let bytes = store.appended_message(queue, offset, Access::Blocking)?;
            see(&bytes.unwrap_or_default());
        }
        Ok(deletions)
    }

    pub(crate) fn add(&self, store: &Store, topic: &str, position: u64) {
        let mut positions = self.positions.write();
        if positions.len().is_power_of_two() {
            let start = store.min_position();
            positions.retain(|_, position| *position >= start);
        }
        positions.insert(topic.to_owned(), position);
        self.last.fetch_max(position, Ordering::AcqRel);
    }

    /// The position of the newest deletion, or 0. No later record is cancelled.
    pub(crate) fn last(&self) -> u64 {
        self.last.load(Ordering::Acquire)
    }

    /// The topics that were deleted after a log position.
    pub(crate) fn after(&self, position: u64) -> Vec<String> {
        let positions = self.positions.read();
        positions.iter().filter(|(_, at)| **at > position).map(|(name, _)| name.clone()).collect()
    }

    /// Whether a delayed or half message is for a topic that was deleted since, or is the retry of
    /// a message of such a topic.
    pub fn cancels(&self, record: &Record<'_>) -> bool {
        let position = record.physical_offset.cast_unsigned();
        if position >= self.last() {
            return false;
        }

        let positions = self.positions.read();
        let topic = properties::get_str(record.properties, property::REAL_TOPIC);
        let mut topics = topic.into_iter().chain(retried_topic(record));
        topics.any(|topic| positions.get(topic).is_some_and(|at| position < *at))
    }
}

/// If a delayed message is a retry of a group, the topic of the original message.
pub fn retried_topic<'r>(record: &Record<'r>) -> Option<&'r str> {
    name::retry_group(properties::get_str(record.properties, property::REAL_TOPIC)?)?;
    properties::get_str(record.properties, property::RETRY_TOPIC)
}
