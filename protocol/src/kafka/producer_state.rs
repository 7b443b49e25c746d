//! The stored state of an idempotent producer in one partition, and the rules for its sequence
//! numbers.

mod packed;

use serde::{Deserialize, Serialize};

use super::PENDING_FLAG;
use super::stored_batch::Head;
use crate::level::{Feature, Level};
use crate::record::Record;

/// How long a broker keeps the state of an idle producer.
pub const EXPIRY_MS: i64 = 86_400_000;
/// The queues of the topic with the states. Appends to one queue of a compacted topic are
/// serialized.
pub const QUEUES: i32 = 8;
/// The key, in that topic, of the log position from which batches may be missing in the states.
/// A read of this key makes the broker save all states.
pub const POSITION_KEY: &str = "position";
/// A client has at most this many unanswered batches for a partition.
const BATCHES_KEPT: usize = 5;
const USUAL_JSON_BYTES: usize = 384;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct State {
    /// The low 64 bits of the topic's id.
    pub topic: u64,
    pub epoch: i16,
    /// Counts the appends, so that the newest of the states on several broker groups is known.
    pub serial: u64,
    /// The first sequence number, the count and the first offset of each batch. A state that is
    /// stored together with its last batch has -1 for that offset.
    pub batches: Vec<(i32, i32, i64)>,
    /// The broker group that has taken over this state.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub moved: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub transaction: Option<Staging>,
    /// The prepared batches that this broker group has.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub staged: Option<Staged>,
    /// This broker group may have pieces of unprepared batches below this index.
    #[serde(skip_serializing_if = "is_zero")]
    pub pieces: u32,
}

fn is_zero(number: &u32) -> bool {
    *number == 0
}

/// The [pieces](super::staging) of a transaction on one broker group.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Staged {
    /// The number of the transaction.
    pub number: u64,
    /// The index behind the last piece.
    pub end: u32,
    /// How many of the last pieces the stored state does not count.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub unsaved: u32,
    /// The piece 0 is a [`FirstPiece`] in the record of this state.
    #[serde(default, rename = "hasFirst", skip_serializing_if = "std::ops::Not::not")]
    pub has_first: bool,
}

/// The first batch of a transaction, stored behind the state that opens the transaction. The next
/// state replaces it, so it needs neither a record nor a tombstone of its own.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FirstPiece<'a> {
    /// The flag that a record of this piece would have.
    pub flag: i32,
    pub body: &'a [u8],
}

impl<'a> FirstPiece<'a> {
    /// The piece in a value of the topic of producers.
    #[inline]
    pub fn of(value: &'a [u8]) -> Option<Self> {
        packed::split(value).map(|(_, piece)| piece)
    }
}

/// The batches of the producer's last transaction. They are stored as numbered pieces, usually one
/// for each batch.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Staging {
    pub number: u64,
    /// The broker groups that have the pieces, each with its first index.
    pub sources: Vec<(String, u32)>,
    pub count: u32,
    /// The number of pieces that were copied or skipped.
    pub copied: u32,
    /// The batches are staged as their partition will store them. A transaction that began at level
    /// 1 has them as they were sent.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_prepared: bool,
    /// The size of the largest unprepared batch, before or after its conversion.
    pub largest: usize,
    /// The forecast for the offset of the next record.
    pub next_offset: i64,
    /// The transaction is decided, and accepts no further batch.
    pub is_closed: bool,
    pub is_lost: bool,
    /// The decision with which the partition has closed the transaction.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub commits: Option<bool>,
}

impl Staging {
    /// The broker group that has a piece, and the index at which its consecutive pieces end.
    pub fn source(&self, index: u32) -> Option<(&str, u32)> {
        let at = self.sources.iter().rposition(|(_, first)| *first <= index)?;
        let end = self.sources.get(at + 1).map_or(self.count, |(_, first)| *first);
        Some((&self.sources[at].0, end))
    }

    /// Skips the remaining batches, because the next one is missing.
    pub fn lose_rest(&mut self) {
        self.is_lost = true;
        self.copied = self.count;
    }
}

/// The numbers in the header of a batch.
#[derive(Debug, Clone, Copy)]
pub struct Sequence {
    pub producer: i64,
    pub epoch: i16,
    pub first: i32,
    pub count: i32,
}

impl Sequence {
    pub fn of(head: &Head) -> Self {
        let Head { producer, epoch, base_sequence: first, count, .. } = *head;
        Self { producer, epoch, first, count }
    }

    /// Whether this is the next batch after `previous`.
    pub fn follows(self, previous: Self) -> bool {
        (self.epoch, self.first) == (previous.epoch, after(previous.first, previous.count))
    }
}

/// Sequence numbers continue with 0 after `i32::MAX`.
fn after(first: i32, count: i32) -> i32 {
    first.wrapping_add(count) & i32::MAX
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Judgement {
    Append,
    /// The batch is stored at this offset, which is -1 if it is no longer known.
    Stored(i64),
    OldEpoch,
    OutOfOrder,
}

/// The key of a state in the topic of producers. `topic` is the stored name.
pub fn key(producer: i64, topic: &str, partition: i32) -> String {
    format!("{producer}/{topic}/{partition}")
}

/// The producer, the topic and the partition of a [`key`].
pub fn parse_key(key: &str) -> Option<(i64, &str, i32)> {
    let (producer, rest) = key.split_once('/')?;
    let (topic, partition) = rest.split_once('/')?;
    Some((producer.parse().ok()?, topic, partition.parse().ok()?))
}

/// The flag of the record of a whole batch that was appended without its producer's state. All
/// other batches have the flag 0. The result is positive for each valid partition.
pub fn flag_of_partition(partition: i32) -> i32 {
    partition.wrapping_add(1)
}

/// The reverse of [`flag_of_partition`].
pub fn partition_of_flag(flag: i32) -> Option<i32> {
    (flag > 0).then(|| flag - 1)
}

impl State {
    /// `is_complete` says that no newer state can have expired or been lost.
    pub fn judge(&self, topic: u64, batch: Sequence, is_complete: bool) -> Judgement {
        let expected = match self.batches.last() {
            Some(_) if self.topic != topic => return Judgement::Append,
            Some(_) if batch.epoch < self.epoch => return Judgement::OldEpoch,
            Some((first, count, _)) if batch.epoch == self.epoch => {
                let same = self
                    .batches
                    .iter()
                    .find(|(first, count, _)| (*first, *count) == (batch.first, batch.count));
                if let Some((_, _, offset)) = same {
                    return Judgement::Stored(*offset);
                }
                after(*first, *count)
            }
            // Otherwise a second batch could overtake a failed first one, which would then be
            // refused.
            _ => 0,
        };

        if batch.first == expected || !is_complete {
            Judgement::Append
        } else {
            Judgement::OutOfOrder
        }
    }

    pub fn push(&mut self, topic: u64, batch: Sequence) {
        if (self.topic, self.epoch) != (topic, batch.epoch) {
            self.batches.clear();
        }
        self.batches.push((batch.first, batch.count, -1));
        self.batches.drain(..self.batches.len().saturating_sub(BATCHES_KEPT));
        self.topic = topic;
        self.epoch = batch.epoch;
        self.moved = None;
        self.serial += 1;
    }

    pub fn set_last_offset(&mut self, offset: i64) {
        self.batches.last_mut().expect("a batch was pushed").2 = offset;
    }

    /// Adds the batches that were pushed to `recent`, which began as the default state.
    pub fn extend(&mut self, topic: u64, recent: &Self) {
        let serial = self.serial + recent.serial;
        if recent.serial > recent.batches.len() as u64 {
            self.batches.clear();
        }
        for &(first, count, offset) in &recent.batches {
            self.push(topic, Sequence { producer: 0, epoch: recent.epoch, first, count });
            self.set_last_offset(offset);
        }
        self.serial = serial;
    }

    /// Whether the offset of the last batch is in the record behind `record`, which has this state.
    /// The batch follows its state in the log, unless trimming has rewritten the state.
    pub fn is_followed_by_batch(&self, record: &Record<'_>) -> bool {
        self.moved.is_none()
            && matches!(self.batches.last(), Some((_, _, -1)))
            && record.reconsume_times == 0
    }

    /// Takes the offset from the message `next`, if that was stored in `topic` together with
    /// `record`; see [`Self::is_followed_by_batch`].
    pub fn take_last_offset(&mut self, record: &Record<'_>, next: &[u8], topic: &str) {
        if let Ok((first, _)) = Record::decode(next)
            && (first.topic, first.store_timestamp) == (topic, record.store_timestamp)
        {
            self.set_last_offset(first.queue_offset);
        }
    }

    /// Adds a batch to the open transaction, and returns the forecast for its offset.
    pub fn stage(&mut self, topic: u64, batch: Sequence, pieces: u32) -> i64 {
        let staging = self.transaction.as_mut().expect("the caller has begun a transaction");
        let offset = staging.next_offset;
        staging.count += pieces;
        staging.next_offset += i64::from(batch.count);

        self.push(topic, batch);
        self.set_last_offset(offset);
        offset
    }

    /// The pieces behind which this broker group can have batches that the state does not count.
    pub fn open_pieces(&self) -> Option<Staged> {
        let staging = self.transaction.as_ref().filter(|staging| !staging.is_closed)?;
        self.staged.filter(|staged| (staged.number, staged.end) == (staging.number, staging.count))
    }

    /// Counts the piece that follows [`Self::open_pieces`]. It has no records if it is unreadable.
    pub fn count_unsaved(&mut self, records: i32) {
        let first = self.batches.last().map_or(0, |(first, count, _)| first.wrapping_add(*count));
        let first = first & i32::MAX;
        self.stage(
            self.topic,
            Sequence { producer: -1, epoch: self.epoch, first, count: records },
            1,
        );

        if let (Some(staging), Some(staged)) = (&mut self.transaction, &mut self.staged) {
            staging.is_lost |= records == 0;
            staged.end += 1;
            staged.unsaved += 1;
        }
    }

    /// Continues from the state on another broker group.
    pub fn take_over(&mut self, other: Self) {
        *self = Self { pieces: self.pieces, staged: self.staged, ..other };
    }

    /// The number of the last transaction, or 0.
    pub fn number(&self) -> u64 {
        self.transaction.as_ref().map_or(0, |staging| staging.number)
    }

    pub fn is_in_transaction(&self) -> bool {
        self.transaction.as_ref().is_some_and(|staging| !staging.is_closed)
    }

    /// Whether the last transaction still needs an append here.
    pub fn is_pending(&self) -> bool {
        self.pieces > 0
            || self.staged.is_some()
            || self
                .transaction
                .as_ref()
                .is_some_and(|staging| !staging.is_closed || staging.copied < staging.count)
    }

    /// The flag of the message that stores this state.
    pub fn flag(&self) -> i32 {
        if self.is_pending() { PENDING_FLAG } else { 0 }
    }

    /// The value that a broker of `group` stores.
    pub fn stored_value(&self, level: Level, group: &str) -> Vec<u8> {
        let packed = level.allows(Feature::PackedStates).then(|| packed::pack(self, group));
        packed.flatten().unwrap_or_else(|| self.encode())
    }

    /// The value with the first piece, or `None` if the binary form cannot express the state.
    pub fn stored_with(&self, piece: FirstPiece<'_>, group: &str) -> Option<Vec<u8>> {
        packed::pack(self, group).map(|state| packed::join(&state, piece))
    }

    /// Reads a value from the topic of `group`.
    pub fn decode(value: &[u8], group: &str) -> serde_json::Result<Self> {
        let parts = packed::split(value);
        let Some(mut state) = packed::unpack(parts.map_or(value, |(state, _)| state), group) else {
            return serde_json::from_slice(value);
        };
        if let Some(staged) = &mut state.staged {
            staged.has_first = parts.is_some();
        }
        Ok(state)
    }

    /// The JSON, which is a valid value at every level and in every broker group.
    pub fn encode(&self) -> Vec<u8> {
        let mut json = Vec::with_capacity(USUAL_JSON_BYTES);
        serde_json::to_writer(&mut json, self).expect("a state has no map");
        json
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_next_batch_is_appended() {
        use Judgement::{Append, OldEpoch, OutOfOrder, Stored};
        let of = |batches| State { topic: 1, epoch: 3, batches, ..State::default() };
        let none = State::default();
        let two = of(vec![(0, 2, 70), (2, 2, 90)]);
        let wrapping = of(vec![(i32::MAX, 2, 0)]);
        for (state, topic, epoch, first, is_complete, verdict) in [
            (&none, 1, 0, 0, true, Append),
            (&none, 1, 0, 2, true, OutOfOrder),
            (&none, 1, 0, 2, false, Append),
            (&two, 1, 3, 4, true, Append),
            (&two, 1, 3, 0, true, Stored(70)),
            (&two, 1, 3, 2, false, Stored(90)),
            (&two, 1, 3, 1, true, OutOfOrder),
            (&two, 1, 3, 6, true, OutOfOrder),
            (&two, 1, 2, 4, true, OldEpoch),
            (&two, 1, 4, 0, true, Append),
            (&two, 1, 4, 4, true, OutOfOrder),
            (&two, 2, 3, 2, true, Append),
            (&wrapping, 1, 3, 1, true, Append),
        ] {
            let batch = Sequence { producer: 0, epoch, first, count: 2 };
            assert_eq!(state.judge(topic, batch, is_complete), verdict, "{state:?} {batch:?}");
        }
    }

    #[test]
    fn a_stored_state_and_the_pieces_behind_it_give_the_state_of_their_writer() {
        let batch = |first, count| Sequence { producer: 0, epoch: 3, first, count };
        let transaction = Some(Staging { number: 5, next_offset: 70, ..Staging::default() });
        let mut written = State { transaction, ..State::default() };
        assert_eq!(written.stage(1, batch(i32::MAX - 2, 2), 3), 70);
        written.staged = Some(Staged { number: 5, end: 3, ..Staged::default() });

        let mut read = written.clone();
        for (first, count) in [(i32::MAX, 4), (3, 1)] {
            written.stage(1, batch(first, count), 1);
            assert_eq!(read.open_pieces(), read.staged);
            read.count_unsaved(count);
        }
        written.staged = Some(Staged { number: 5, end: 5, unsaved: 2, has_first: false });
        assert_eq!(read, written);
        assert_eq!(read.judge(1, batch(3, 1), true), Judgement::Stored(76));

        read.count_unsaved(0);
        let staging = read.transaction.as_mut().unwrap();
        assert!(staging.is_lost);
        staging.is_closed = true;
        assert_eq!(read.open_pieces(), None);
    }

    #[test]
    fn each_piece_has_the_group_on_which_it_was_staged() {
        let sources = [("a", 0), ("b", 2), ("a", 3)].map(|(group, first)| (group.into(), first));
        let staging = Staging { sources: sources.into(), count: 5, ..Staging::default() };
        let found = [0, 1, 2, 3, 4].map(|index| staging.source(index).unwrap());
        assert_eq!(found, [("a", 2), ("a", 2), ("b", 3), ("a", 5), ("a", 5)]);
        assert_eq!(Staging::default().source(0), None);
    }

    #[test]
    fn only_the_last_five_batches_of_an_epoch_are_recognized_as_duplicates() {
        use Judgement::{Append, OldEpoch, OutOfOrder, Stored};
        let batch = |epoch, first, count| Sequence { producer: 0, epoch, first, count };
        let mut six = State::default();
        for first in [0, 2, 4, 6, 8, 10] {
            six.push(1, batch(0, first, 2));
            six.set_last_offset(100 + i64::from(first));
        }
        let mut bumped = six.clone();
        bumped.push(1, batch(1, 0, 2));

        for (state, batch, verdict) in [
            (&six, batch(0, 0, 2), OutOfOrder),
            (&six, batch(0, 2, 2), Stored(102)),
            (&six, batch(0, 10, 2), Stored(110)),
            (&six, batch(0, 10, 3), OutOfOrder),
            (&six, batch(0, 12, 3), Append),
            (&bumped, batch(0, 10, 2), OldEpoch),
            (&bumped, batch(1, 0, 2), Stored(-1)),
            (&bumped, batch(1, 2, 2), Append),
            (&bumped, batch(1, 10, 2), OutOfOrder),
        ] {
            assert_eq!(state.judge(1, batch, true), verdict, "{batch:?}");
        }
    }
}
