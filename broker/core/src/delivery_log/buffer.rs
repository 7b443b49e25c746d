//! The entries that are not yet in the log.

use std::collections::VecDeque;

use broker_state::consumer::Consumer;
use parking_lot::Mutex;
use protocol::fnv;
use tokio::sync::Notify;

use super::entry::{self, Act, Head};

/// A record is complete with this many bytes, or with this many keys.
const PART_BYTES: usize = 16 << 10;
const PART_KEYS: usize = 64;
/// An entry has at most this many messages, so that a record has a bounded size.
const ENTRY_MESSAGES_MAX: usize = 256;
/// Limit (Consuming): Records of deliveries that wait while the log accepts no writes. Further
/// deliveries are not recorded.
const WAITING_BYTES_MAX: usize = 64 << 20;
/// One key stands for this many consecutive offsets.
const BLOCK_OFFSETS: i64 = 64;

#[derive(Debug, Default)]
pub struct DeliveryLog {
    parts: Mutex<Parts>,
    /// Held while records are appended, so that they keep their order.
    flushing: Mutex<()>,
    /// Notified when the buffer gets its first entry.
    pub(super) added: Notify,
}

#[derive(Debug, Default)]
struct Parts {
    /// Entries are added to the last one.
    waiting: VecDeque<Part>,
    dropped: u64,
}

/// The entries of one record.
#[derive(Debug, Default)]
pub(super) struct Part {
    pub(super) entries: Vec<u8>,
    blocks: Vec<Block>,
}

/// Consecutive offsets of a queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Block {
    topic_hash: u32,
    queue_id: i32,
    number: i64,
}

impl Block {
    pub(super) fn of(topic: &str, queue_id: i32, offset: i64) -> Self {
        Self { topic_hash: fnv::hash32(topic.bytes()), queue_id, number: offset / BLOCK_OFFSETS }
    }

    pub(super) fn key(self) -> String {
        format!("{:x}.{}.{}", self.topic_hash, self.queue_id, self.number)
    }
}

impl Part {
    pub(super) fn keys(&self) -> String {
        Vec::from_iter(self.blocks.iter().map(|block| block.key())).join(" ")
    }

    fn is_complete(&self) -> bool {
        self.entries.len() >= PART_BYTES || self.blocks.len() >= PART_KEYS
    }
}

impl DeliveryLog {
    pub(super) fn add(
        &self,
        head: &Head<'_>,
        act: Act<&Consumer>,
        messages: impl Iterator<Item = (i64, i32)>,
    ) {
        let first = Block::of(head.topic, head.queue_id, 0);
        let mut messages = messages.peekable();
        let Parts { waiting, dropped } = &mut *self.parts.lock();
        while messages.peek().is_some() {
            if waiting.back().is_none_or(Part::is_complete) {
                if waiting.len() >= WAITING_BYTES_MAX / PART_BYTES {
                    *dropped += 1;
                    return;
                }
                waiting.push_back(Part::default());
                self.added.notify_one();
            }

            let Some(Part { entries, blocks }) = waiting.back_mut() else { return };
            let some = messages.by_ref().take(ENTRY_MESSAGES_MAX).inspect(|(offset, _)| {
                let block = Block { number: offset / BLOCK_OFFSETS, ..first };
                if !blocks.iter().rev().any(|known| *known == block) {
                    blocks.push(block);
                }
            });
            entry::write(entries, head, act, some);
        }
    }

    /// Passes the present records to `append`, the oldest first. Returns the number of entries that were dropped since
    /// the last call.
    pub(super) fn drain<E>(
        &self,
        mut append: impl FnMut(&Part) -> Result<(), E>,
    ) -> Result<u64, E> {
        let _flushing = self.flushing.lock();
        let Parts { mut waiting, dropped } = std::mem::take(&mut *self.parts.lock());
        while let Some(part) = waiting.front() {
            if let Err(error) = append(part) {
                let mut parts = self.parts.lock();
                waiting.append(&mut parts.waiting);
                *parts = Parts { waiting, dropped: dropped + parts.dropped };
                return Err(error);
            }
            waiting.pop_front();
        }
        Ok(dropped)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_keep_their_order_through_a_failed_append_and_their_keys_never_change() {
        let log = DeliveryLog::default();
        let head = Head { at_ms: 0, topic: "foobar", queue_id: 3, group: "g", instance: 0 };
        let add =
            |offsets: std::ops::Range<i64>| log.add(&head, Act::Dead, offsets.map(|at| (at, 0)));
        add(0..10_000);
        assert_eq!(log.drain(|_| Err(())), Err(()));
        add(10_000..10_100);

        let mut offsets = Vec::new();
        let append = |part: &Part| {
            let keys = part.keys();
            for (offset, _) in entry::all(&part.entries).flat_map(|entry| entry.messages) {
                assert!(keys.split(' ').any(|key| key == format!("bf9cf968.3.{}", offset / 64)));
                offsets.push(offset);
            }
            Ok::<_, ()>(())
        };
        assert_eq!(log.drain(append), Ok(0));
        assert_eq!(offsets, Vec::from_iter(0..10_100));
    }
}
