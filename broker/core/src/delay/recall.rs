//! Identifies the send that a recall refers to.
//!
//! A message id does not identify a send, because clients keep the id when they send a message object again. The broker
//! therefore numbers each send that can be recalled. The number is in the handle and in a property of the pending
//! message, so it survives restarts, replication and the rewriting of the message.

use std::collections::{BTreeMap, HashSet};
use std::hash::{BuildHasher as _, RandomState};
use std::sync::atomic::{AtomicU64, Ordering};

use protocol::properties::{self, name as property};
use protocol::recall::RecallHandle;
use protocol::record::Record;

/// The property with the number of a send, in a pending message and in the record that recalls it.
pub const SEND_NUMBER: &str = "TIMER_SEND_NUMBER";
/// The send number of a message without one: a message with a delay level, or one stored by a stock
/// broker.
pub(super) const UNNUMBERED: u64 = 0;

/// The values by which a recall handle identifies a delayed message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Recall {
    pub due_ms: i64,
    pub send_number: u64,
}

/// Generates the numbers of sends.
#[derive(Debug)]
pub(crate) struct SendNumbers(AtomicU64);

impl SendNumbers {
    /// Starts at a random number, so that a restarted broker or a new master does not repeat earlier numbers.
    pub(super) fn new() -> Self {
        Self(AtomicU64::new((RandomState::new().hash_one(0) >> 2) + 1))
    }

    /// Writes the next number into the properties of a message, and returns it.
    pub(crate) fn assign(&self, properties: &mut Vec<u8>) -> u64 {
        let number = self.0.fetch_add(1, Ordering::Relaxed);
        properties::set(properties, SEND_NUMBER, itoa::Buffer::new().format(number).as_bytes());
        number
    }
}

/// One send of a delayed message.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Sent {
    pub due_ms: i64,
    pub id: String,
    /// `None` selects every send with this id and due time.
    pub number: Option<u64>,
}

impl Sent {
    pub fn of(record: &Record<'_>, due_ms: i64) -> Self {
        let id = properties::get_str(record.properties, property::UNIQ_KEY).unwrap_or_default();
        Self { due_ms, id: id.to_owned(), number: Some(number_of(record).unwrap_or(UNNUMBERED)) }
    }

    /// The sends that a recall record selects.
    pub fn recalled_by(record: &Record<'_>, due_ms: i64) -> Self {
        Self { number: number_of(record), ..Self::of(record, due_ms) }
    }

    /// Whether one of the recalls selects this send.
    pub fn is_among(&self, recalls: &HashSet<Self>) -> bool {
        recalls.contains(self) || recalls.contains(&Self { number: None, ..self.clone() })
    }

    /// Finds the send that a handle refers to. `pending` lists pending messages with the handle's
    /// id, and `is_complete` says whether it lists all of them.
    pub fn select(
        handle: &RecallHandle<'_>,
        pending: &[Self],
        is_complete: bool,
        now_ms: i64,
    ) -> Self {
        let as_given =
            Self { due_ms: handle.due_ms, id: handle.id.to_string(), number: handle.send };
        if handle.send.is_some() {
            // The due time differs from that of the handle after the clock was corrected.
            return pending.iter().find(|it| it.number == handle.send).cloned().unwrap_or(as_given);
        }
        let unnumbered: Vec<_> =
            pending.iter().filter(|it| it.number == Some(UNNUMBERED)).collect();
        // The handle of a stock broker has the due time plus one millisecond.
        let due_at = |due_ms| unnumbered.iter().find(|it| it.due_ms == due_ms);
        if let Some(found) =
            due_at(handle.due_ms).or_else(|| due_at(handle.due_ms.saturating_sub(1)))
        {
            return (*found).clone();
        }
        match pending {
            // The send cannot have been delivered yet, so a correction of the clock has moved it.
            [only] if is_complete && !unnumbered.is_empty() && handle.due_ms > now_ms => {
                only.clone()
            }
            _ => as_given,
        }
    }
}

fn number_of(record: &Record<'_>) -> Option<u64> {
    properties::get_number(record.properties, SEND_NUMBER)
}

/// The topic, the id and the number of a recalled send.
type Key = (Vec<u8>, Vec<u8>, Option<u64>);

/// The recalled sends, by due time.
#[derive(Debug, Default)]
pub struct Recalled(BTreeMap<i64, HashSet<Key>>);

impl Recalled {
    /// Whether the record is a message to deliver. It must be called for all records, in the order of their due times.
    pub fn lets_pass(&mut self, due_ms: i64, record: &Record<'_>) -> bool {
        // A message that arrives late is due before others that were already seen.
        if self.0.first_key_value().is_some_and(|(first_ms, _)| *first_ms < due_ms) {
            self.0 = self.0.split_off(&due_ms);
        }
        let topic = properties::get(record.properties, property::REAL_TOPIC).unwrap_or_default();
        if let Some(key) = properties::get(record.properties, property::TIMER_DEL_UNIQKEY) {
            // Newer stock brokers leave the topic out of the key.
            let of_topic = key.strip_prefix(topic).and_then(|rest| rest.strip_prefix(b"+"));
            let key = (topic.to_vec(), of_topic.unwrap_or(key).to_vec(), number_of(record));
            self.0.entry(due_ms).or_default().insert(key);
            return false;
        }
        let Some(recalled) = self.0.get(&due_ms) else { return true };
        let id = properties::get(record.properties, property::UNIQ_KEY).unwrap_or_default();
        let is_recalled = |number| recalled.contains(&(topic.to_vec(), id.to_vec(), number));
        !is_recalled(None) && !is_recalled(Some(number_of(record).unwrap_or(UNNUMBERED)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_handle_selects_its_own_send() {
        const NOW_MS: i64 = 100;
        let sent = |(due_ms, number)| Sent { due_ms, id: "id".to_owned(), number };
        let old = Some(UNNUMBERED);
        for (case, (due_ms, send), pending, expected) in [
            ("same due time", (200, Some(1)), vec![(200, Some(2)), (200, Some(1))], (200, Some(1))),
            ("delivered", (50, Some(1)), vec![(200, Some(2))], (50, Some(1))),
            ("clock corrected", (900, Some(1)), vec![(200, Some(1))], (200, Some(1))),
            ("unnumbered", (200, None), vec![(300, old), (200, old)], (200, old)),
            ("sent again since", (200, None), vec![(200, Some(1)), (200, old)], (200, old)),
            ("unnumbered, delivered", (50, None), vec![(300, old)], (50, None)),
            ("unnumbered, clock corrected", (900, None), vec![(200, old)], (200, old)),
            ("stock broker", (201, None), vec![(300, old), (200, old)], (200, old)),
            ("without its number", (200, None), vec![(300, Some(2)), (200, Some(1))], (200, None)),
        ] {
            let topic = "t".into();
            let broker = "b".into();
            let id = "id".into();
            let handle = RecallHandle { topic, broker, due_ms, id, send };
            let pending: Vec<_> = pending.into_iter().map(sent).collect();
            assert_eq!(Sent::select(&handle, &pending, true, NOW_MS), sent(expected), "{case}");
        }
    }
}
