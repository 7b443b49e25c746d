//! The index entry of a pending message: its due time and its location.

use std::fmt;

/// Set in `order` of what is delivered, so that a recall comes before every message of its millisecond.
const MESSAGE: u64 = 1 << 63;

/// A pending message, or the recall of one. Entries are in the order in which they are due; those that are due
/// together in that of the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Entry {
    pub due_ms: i64,
    order: u64,
    pub size: u32,
    /// A hash of the topic it is for.
    pub topic: u32,
}

/// The topic of an entry, shortened.
pub fn topic_hash(topic: &str) -> u32 {
    crc32fast::hash(topic.as_bytes())
}

/// Where the entry stands among the others.
impl fmt::Display for Entry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{:x}", self.due_ms, self.order)
    }
}

impl Entry {
    pub const BYTES: usize = 24;

    pub fn message(due_ms: i64, position: u64, size: u32, topic: u32) -> Self {
        Self { due_ms, order: position | MESSAGE, size, topic }
    }

    pub fn recall(due_ms: i64, position: u64, size: u32, topic: u32) -> Self {
        Self { due_ms, order: position & !MESSAGE, size, topic }
    }

    /// Comes before everything that is due then.
    pub fn first_at(due_ms: i64) -> Self {
        Self { due_ms, order: 0, size: 0, topic: 0 }
    }

    pub fn is_recall(&self) -> bool {
        self.order & MESSAGE == 0
    }

    /// Where the record lies in the log.
    pub fn position(&self) -> u64 {
        self.order & !MESSAGE
    }

    /// What comes behind the entry that was shown as this text.
    pub fn behind(text: &str) -> Option<Self> {
        let (due_ms, order) = text.rsplit_once('-')?;
        let order = u64::from_str_radix(order, 16).ok()?;
        let entry = Self { due_ms: due_ms.parse().ok()?, order, size: 0, topic: 0 };
        (order < u64::MAX).then(|| entry.next())
    }

    /// Comes directly behind this one.
    pub(crate) fn next(&self) -> Self {
        Self { order: self.order + 1, size: 0, topic: 0, ..*self }
    }

    pub(crate) fn encode(&self) -> [u8; Self::BYTES] {
        let mut bytes = [0; Self::BYTES];
        bytes[..8].copy_from_slice(&self.due_ms.to_be_bytes());
        bytes[8..16].copy_from_slice(&self.order.to_be_bytes());
        bytes[16..20].copy_from_slice(&self.size.to_be_bytes());
        bytes[20..].copy_from_slice(&self.topic.to_be_bytes());
        bytes
    }

    pub(crate) fn decode(bytes: &[u8; Self::BYTES]) -> Self {
        let words = bytes.as_chunks::<4>().0;
        let word = |at: usize| u32::from_be_bytes(words[at]);
        let long = |at: usize| u64::from(word(at)) << 32 | u64::from(word(at + 1));
        Self { due_ms: long(0).cast_signed(), order: long(2), size: word(4), topic: word(5) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_recall_comes_before_what_is_due_with_it() {
        let mut all = [
            Entry::message(6, 1, 9, 9),
            Entry::message(5, 30, 1, 1),
            Entry::message(5, 20, 7, 7),
            Entry::recall(5, 40, 1, 1),
            Entry::first_at(5),
        ];
        all.sort();
        let order = all.map(|entry| (entry.due_ms, entry.is_recall(), entry.position()));
        assert_eq!(
            order,
            [(5, true, 0), (5, true, 40), (5, false, 20), (5, false, 30), (6, false, 1)]
        );
        for entry in all {
            assert_eq!(Entry::decode(&entry.encode()), entry);
            let behind = Entry::behind(&entry.to_string()).unwrap();
            assert!(behind > entry && behind.position() == entry.position() + 1);
        }
    }
}
