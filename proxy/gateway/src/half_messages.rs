//! Remembers which broker holds the half message of a transaction.
//!
//! The Go client ends a transaction without naming a broker or a topic. The request cannot go to
//! all brokers, because another broker may hold a different half message at the same position.

use std::collections::HashMap;
use std::hash::{BuildHasher as _, RandomState};

use parking_lot::Mutex;
use protocol::frame::Command;
use protocol::header::send::SendMessageReply;
use protocol::header::transaction::{CheckTransactionState, EndTransaction};
use protocol::id;
use protocol::request::RequestCode;

/// The number of entries in one generation, and thus the minimum number of recent entries that are
/// kept. A transaction check adds a new entry for its transaction.
const REMEMBERED: usize = 50_000;

/// The brokers of the latest half messages that have passed through this proxy.
#[derive(Debug, Default)]
pub struct HalfMessages {
    hasher: RandomState,
    /// Broker names in two generations, the newer first. The key is the hash of a half message's
    /// log position and unique id.
    brokers: Mutex<[HashMap<u64, Box<str>>; 2]>,
}

impl HalfMessages {
    /// Records the broker that stored a half message, using the position in its send response.
    pub(crate) fn stored(&self, broker: &str, unique_id: &str, reply: &Command<'_>) {
        if let Ok(reply) = reply.fields.read::<SendMessageReply>()
            && let Ok((_, position)) = id::decode_offset_id(&reply.msg_id)
        {
            self.insert(position, unique_id, broker);
        }
    }

    /// Records the broker that sent a transaction check. Ignores other requests.
    pub(crate) fn checked(&self, broker: &str, request: &Command<'_>) {
        if request.code == RequestCode::CheckTransactionState.to_wire()
            && let Ok(check) = request.fields.read::<CheckTransactionState>()
            && let Some(unique_id) = &check.msg_id
        {
            self.insert(check.commit_log_offset, unique_id, broker);
        }
    }

    /// Returns the broker for a request that ends a transaction.
    pub(crate) fn broker(&self, request: &Command<'_>) -> Option<String> {
        let end = request.fields.read::<EndTransaction>().ok()?;
        self.get(end.commit_log_offset, &end.msg_id)
    }

    fn insert(&self, position: i64, unique_id: &str, broker: &str) {
        let key = self.hasher.hash_one((position, unique_id));
        let [newer, previous] = &mut *self.brokers.lock();
        if newer.len() >= REMEMBERED {
            *previous = std::mem::take(newer);
        }
        newer.insert(key, broker.into());
    }

    fn get(&self, position: i64, unique_id: &str) -> Option<String> {
        let key = self.hasher.hash_one((position, unique_id));
        self.brokers
            .lock()
            .iter()
            .find_map(|generation| generation.get(&key).map(ToString::to_string))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_latest_transactions_are_remembered_and_memory_is_bounded() {
        let halves = HalfMessages::default();
        let count = 2 * REMEMBERED as i64 + 1;
        (0..count).for_each(|position| halves.insert(position, "id", "a"));
        assert_eq!(halves.get(0, "id"), None);
        assert_eq!(halves.get(count - REMEMBERED as i64, "id").as_deref(), Some("a"));
        assert_eq!(halves.get(count - 1, "another id"), None);
    }
}
