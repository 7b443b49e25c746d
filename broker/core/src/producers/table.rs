//! The states of producers in memory, and the rule for when they are saved. It does no I/O.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::{Mutex, MutexGuard};
use protocol::kafka::producer_state::{self, Sequence, State};
use store::{Hold, Store};

/// The producers of different shards append in parallel.
const SHARDS: usize = 16;
/// A full shard is saved and emptied.
const SHARD_STATES_MAX: usize = 16_384;
/// The states are saved when the log has grown by this much for each unsaved one. A stored state
/// has less than 500 bytes, so states take less than 0.2% of the log.
const LOG_BYTES_PER_STATE: u64 = 256 << 10;
/// The bounds of that growth. A new master reads at most the upper one.
const LOG_BYTES_MIN: u64 = 32 << 20;
const LOG_BYTES_MAX: u64 = 1 << 30;
/// The position of a hold that keeps nothing.
const NOT_HELD: u64 = u64::MAX;

/// A producer in a partition.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct Key {
    pub(crate) producer: i64,
    pub(crate) topic: Arc<str>,
    pub(crate) partition: i32,
}

impl Key {
    pub(super) fn parse(text: &str) -> Option<Self> {
        let (producer, topic, partition) = producer_state::parse_key(text)?;
        Some(Self { producer, topic: topic.into(), partition })
    }

    pub(super) fn text(&self) -> String {
        producer_state::key(self.producer, &self.topic, self.partition)
    }
}

/// The states of all producers. Locks are taken in the order of the fields.
#[derive(Debug)]
pub struct Producers {
    /// Held during the replay, and while all states are saved. Workers do not take it.
    turn: Mutex<()>,
    shards: [Mutex<Shard>; SHARDS],
    /// The stored position, behind which the saved states may lack batches.
    position: Mutex<Option<u64>>,
    hold: Hold,
    is_caught_up: AtomicBool,
}

impl Producers {
    /// A broker without the topic of producers has nothing to replay.
    pub(crate) fn new(store: &Store, has_topic: bool) -> Self {
        Self {
            turn: Mutex::default(),
            shards: Default::default(),
            position: Mutex::default(),
            hold: store.hold(if has_topic { store.min_position() } else { NOT_HELD }),
            is_caught_up: AtomicBool::new(!has_topic),
        }
    }

    /// Whether memory has the states that the previous master left unsaved.
    pub fn is_caught_up(&self) -> bool {
        self.is_caught_up.load(Ordering::Acquire)
    }

    pub(super) fn finish_catch_up(&self, position: Option<u64>) {
        *self.position.lock() = position;
        self.hold.move_to(position.unwrap_or(NOT_HELD));
        self.is_caught_up.store(true, Ordering::Release);
    }

    pub(super) fn turn(&self) -> MutexGuard<'_, ()> {
        self.turn.lock()
    }

    pub(super) fn shard(&self, producer: i64) -> MutexGuard<'_, Shard> {
        self.shards[producer.cast_unsigned() as usize % SHARDS].lock()
    }

    /// Locks each shard when the iterator reaches it.
    pub(super) fn shards(&self) -> impl Iterator<Item = MutexGuard<'_, Shard>> {
        self.shards.iter().map(|shard| shard.lock())
    }

    pub(super) fn position(&self) -> Option<u64> {
        *self.position.lock()
    }

    /// `store` gets the current position, and returns the one that it has stored.
    pub(super) fn change_position<E>(
        &self,
        store: impl FnOnce(Option<u64>) -> Result<Option<u64>, E>,
    ) -> Result<(), E> {
        let mut position = self.position.lock();
        let stored = store(*position)?;
        if stored != *position {
            *position = stored;
            self.hold.move_to(stored.unwrap_or(NOT_HELD));
        }
        Ok(())
    }

    /// Whether the replay or the saving of all states is due.
    pub(super) fn has_work(&self, store: &Store) -> bool {
        let Some(position) = self.position() else { return !self.is_caught_up() };
        let unsaved = self.shards().map(|shard| shard.unsaved_count()).sum();
        let grown = store.appended_position().saturating_sub(position);
        is_saving_due(unsaved, grown) || store.is_wanted(&self.hold)
    }

    /// Drops the saved states that have not changed since the last call.
    pub(super) fn forget_idle(&self) {
        for mut shard in self.shards() {
            shard.states.retain(|_, known| std::mem::take(&mut known.is_recent) || !known.is_saved);
            shard.states.shrink_to_fit();
        }
    }
}

/// A rule by time would let the states of a slow producer outweigh its batches.
fn is_saving_due(unsaved: usize, grown_bytes: u64) -> bool {
    grown_bytes >= (unsaved as u64 * LOG_BYTES_PER_STATE).clamp(LOG_BYTES_MIN, LOG_BYTES_MAX)
}

/// The states of some producers. A producer without a stored state has the default one.
#[derive(Debug, Default)]
pub(crate) struct Shard {
    states: HashMap<Key, Known>,
    unsaved: usize,
}

#[derive(Debug)]
struct Known {
    state: State,
    is_saved: bool,
    is_recent: bool,
}

impl Shard {
    pub(crate) fn get(&self, key: &Key) -> Option<&State> {
        self.states.get(key).map(|known| &known.state)
    }

    /// Sets a state that the topic has too.
    pub(crate) fn set_saved(&mut self, key: Key, state: State) {
        self.forget(&key);
        self.states.insert(key, Known { state, is_saved: true, is_recent: true });
    }

    /// Sets a state that the topic lacks.
    pub(super) fn set_unsaved(&mut self, key: Key, state: State) {
        self.forget(&key);
        self.states.insert(key, Known { state, is_saved: false, is_recent: true });
        self.unsaved += 1;
    }

    /// Adds a batch that was appended without its state.
    pub(crate) fn push(&mut self, key: &Key, topic_id: u64, batch: Sequence, offset: i64) {
        let known = self.states.get_mut(key).expect("the batch was judged under the same lock");
        known.state.push(topic_id, batch);
        known.state.set_last_offset(offset);
        known.is_recent = true;
        self.unsaved += usize::from(std::mem::take(&mut known.is_saved));
    }

    pub(super) fn is_full(&self) -> bool {
        self.states.len() >= SHARD_STATES_MAX
    }

    pub(super) fn unsaved_count(&self) -> usize {
        self.unsaved
    }

    pub(super) fn unsaved_state(&self, key: &Key) -> Option<&State> {
        self.states.get(key).filter(|known| !known.is_saved).map(|known| &known.state)
    }

    pub(super) fn unsaved(&self) -> impl Iterator<Item = (&Key, &State)> {
        let unsaved = self.states.iter().filter(|(_, known)| !known.is_saved);
        unsaved.map(|(key, known)| (key, &known.state))
    }

    pub(super) fn mark_saved(&mut self) {
        self.states.values_mut().for_each(|known| known.is_saved = true);
        self.unsaved = 0;
    }

    pub(super) fn forget(&mut self, key: &Key) {
        let known = self.states.remove(key);
        self.unsaved -= usize::from(known.is_some_and(|known| !known.is_saved));
    }

    pub(super) fn forget_saved(&mut self) {
        self.states.retain(|_, known| !known.is_saved);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn more_states_are_saved_less_often_but_the_replay_stays_bounded() {
        for (unsaved, grown_mib, is_due) in [
            (1, 31, false),
            (0, 32, true),
            (128, 32, true),
            (1000, 249, false),
            (1000, 250, true),
            (200_000, 1024, true),
        ] {
            assert_eq!(is_saving_due(unsaved, grown_mib << 20), is_due, "{unsaved} {grown_mib}");
        }
    }
}
