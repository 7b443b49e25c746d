//! The window of one topic: the chunk that has the receipt of each hash. It does no I/O.
//!
//! An entry takes 13 bytes of a table that is at least a third full. An entry of an expired chunk counts as absent,
//! and leaves when its table is rebuilt.

use std::collections::{HashMap, VecDeque};
use std::hash::{BuildHasher, Hasher, RandomState};

use bytes::Bytes;

use super::receipt::{self, Receipt};

/// A chunk is complete at this size. A repetition reads one chunk.
pub(super) const CHUNK_BYTES: usize = 8 << 10;
/// Small tables keep the pause for a rebuild short.
const TABLES: usize = 256;
/// The tables that one call of [`Window::expire`] may rebuild.
const SHRUNK_AT_ONCE: usize = 16;
/// The room that [`Window::recent`] keeps after a burst of claims.
const RECENT_KEPT: usize = 1024;
/// Stands for the chunk of a claimed hash.
const CLAIMED: u32 = u32::MAX;

/// A hash in two halves, so that an entry needs no padding.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Key([u32; 2]);

/// Mixes a key with a secret, so that a producer cannot choose keys with the same place.
#[derive(Clone, Copy, Debug)]
struct Mixer(u64);

#[derive(Debug)]
pub(crate) struct Window {
    /// The number of each hash's chunk, once that is complete.
    tables: Vec<HashMap<Key, u32, Mixer>>,
    /// The claims, and the hashes of the open chunk. A send writes only to this table, which stays in the processor's
    /// cache. The hashes enter the large tables together, so that their cache misses overlap.
    recent: HashMap<Key, u32, Mixer>,
    /// The oldest first. The last ones are not saved yet.
    chunks: VecDeque<Chunk>,
    /// The number of the oldest chunk.
    first: u32,
    /// The receipts of the last chunk while it can still grow.
    open: Vec<u8>,
    /// The number of receipts in all chunks.
    ids: usize,
    /// The table that [`Self::expire`] looks at next.
    turn: usize,
}

#[derive(Debug)]
struct Chunk {
    /// `None` while the chunk is open.
    place: Option<Place>,
    newest_ms: i64,
    ids: u32,
}

/// Where the receipts of a chunk are.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Place {
    Memory(Bytes),
    /// An offset in the queue of receipts.
    Log(i64),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Seen {
    Absent,
    Claimed,
    /// The number of a chunk, and its place.
    Noted(u32, Place),
}

impl Key {
    #[inline]
    fn of(hash: u64) -> Self {
        Self([(hash >> 32) as u32, hash as u32])
    }

    #[inline]
    fn table(self) -> usize {
        self.0[1] as usize % TABLES
    }
}

impl std::hash::Hash for Key {
    #[inline]
    fn hash<H: Hasher>(&self, state: &mut H) {
        state.write_u64(u64::from(self.0[0]) << 32 | u64::from(self.0[1]));
    }
}

impl BuildHasher for Mixer {
    type Hasher = Self;

    #[inline]
    fn build_hasher(&self) -> Self {
        *self
    }
}

impl Hasher for Mixer {
    fn write(&mut self, _: &[u8]) {
        unreachable!("a key is one number");
    }

    #[inline]
    fn write_u64(&mut self, key: u64) {
        let product = u128::from(key ^ self.0) * 0x9e37_79b9_7f4a_7c15;
        self.0 = (product >> 64) as u64 ^ product as u64;
    }

    #[inline]
    fn finish(&self) -> u64 {
        self.0
    }
}

impl Default for Window {
    fn default() -> Self {
        let mixer = Mixer(RandomState::new().hash_one(0));
        Self {
            tables: vec![HashMap::with_hasher(mixer); TABLES],
            recent: HashMap::with_hasher(mixer),
            chunks: VecDeque::new(),
            first: 0,
            open: Vec::new(),
            ids: 0,
            turn: 0,
        }
    }
}

impl Window {
    pub(super) fn ids(&self) -> usize {
        self.ids
    }

    #[inline]
    pub(super) fn look_up(&self, hash: u64) -> Seen {
        let key = Key::of(hash);
        let number = self.recent.get(&key).or_else(|| self.tables[key.table()].get(&key));
        number.map_or(Seen::Absent, |number| self.seen(*number))
    }

    /// Like [`Self::look_up`], but claims an absent hash.
    #[inline]
    pub(super) fn claim(&mut self, hash: u64) -> Seen {
        let seen = self.look_up(hash);
        if matches!(seen, Seen::Absent) {
            self.recent.insert(Key::of(hash), CLAIMED);
        }
        seen
    }

    #[cold]
    fn seen(&self, number: u32) -> Seen {
        if number == CLAIMED {
            return Seen::Claimed;
        }
        let Some(at) = number.checked_sub(self.first) else { return Seen::Absent };
        let open = || Place::Memory(Bytes::copy_from_slice(&self.open));
        Seen::Noted(number, self.chunks[at as usize].place.clone().unwrap_or_else(open))
    }

    /// Ends a claim whose message was not stored.
    pub(crate) fn release(&mut self, hash: u64) {
        if self.recent.get(&Key::of(hash)) == Some(&CLAIMED) {
            self.recent.remove(&Key::of(hash));
        }
    }

    /// Removes a hash from a chunk, unless it has been noted again.
    pub(super) fn forget(&mut self, hash: u64, number: u32) {
        let key = Key::of(hash);
        // The next receipt must get another number, or a second caller would remove it too.
        if self.recent.get(&key) == Some(&number) {
            self.close();
        }
        let table = &mut self.tables[key.table()];
        if table.get(&key) == Some(&number) {
            table.remove(&key);
        }
    }

    /// Ends a claim whose message was stored.
    #[inline]
    pub(crate) fn note(&mut self, hash: u64, receipt: &Receipt) {
        if self.open.is_empty() {
            self.chunks.push_back(Chunk { place: None, newest_ms: 0, ids: 0 });
        }
        receipt.write(&mut self.open, hash);
        let number = self.count_in_last(receipt.stored_ms);
        self.recent.insert(Key::of(hash), number);
        if self.open.len() >= CHUNK_BYTES {
            self.close();
        }
    }

    /// Adds a saved chunk. It must follow no unsaved one.
    pub(super) fn restore(&mut self, offset: i64, chunk: &[u8]) {
        self.chunks.push_back(Chunk { place: Some(Place::Log(offset)), newest_ms: 0, ids: 0 });
        for (hash, bytes) in receipt::all(chunk) {
            let number = self.count_in_last(Receipt::stored_ms(bytes).unwrap_or(0));
            insert(&mut self.tables, (Key::of(hash), number), self.first);
        }
    }

    /// Returns the number of the last chunk.
    #[inline]
    fn count_in_last(&mut self, stored_ms: i64) -> u32 {
        self.ids += 1;
        if let Some(chunk) = self.chunks.back_mut() {
            chunk.newest_ms = chunk.newest_ms.max(stored_ms);
            chunk.ids += 1;
        }
        self.first + self.chunks.len() as u32 - 1
    }

    fn close(&mut self) {
        if let Some(chunk) = self.chunks.back_mut().filter(|chunk| chunk.place.is_none()) {
            chunk.place = Some(Place::Memory(Bytes::copy_from_slice(&self.open)));
            self.open.clear();
            for entry in self.recent.extract_if(|_, number| *number != CLAIMED) {
                insert(&mut self.tables, entry, self.first);
            }
            self.recent.shrink_to(RECENT_KEPT);
        }
    }

    /// Completes the open chunk, and returns the unsaved ones with their numbers, the oldest first.
    pub(super) fn unsaved(&mut self) -> Vec<(u32, Bytes)> {
        self.close();
        let newest_first = self.chunks.iter().enumerate().rev();
        let mut unsaved =
            Vec::from_iter(newest_first.map_while(|(at, chunk)| match &chunk.place {
                Some(Place::Memory(bytes)) => Some((self.first + at as u32, bytes.clone())),
                _ => None,
            }));
        unsaved.reverse();
        unsaved
    }

    pub(super) fn mark_saved(&mut self, number: u32, offset: i64) {
        if let Some(at) = number.checked_sub(self.first) {
            self.chunks[at as usize].place = Some(Place::Log(offset));
        }
    }

    /// The offset of the oldest saved chunk.
    pub(super) fn first_offset(&self) -> Option<i64> {
        match self.chunks.front()?.place {
            Some(Place::Log(offset)) => Some(offset),
            _ => None,
        }
    }

    /// Removes the chunks whose receipts are all older than `oldest_ms`, and frees some of their memory.
    pub(super) fn expire(&mut self, oldest_ms: i64) {
        let has_expired = |chunk: &mut Chunk| chunk.place.is_some() && chunk.newest_ms < oldest_ms;
        while let Some(chunk) = self.chunks.pop_front_if(has_expired) {
            self.first += 1;
            self.ids -= chunk.ids as usize;
        }

        for _ in 0..SHRUNK_AT_ONCE {
            self.turn = (self.turn + 1) % TABLES;
            let table = &mut self.tables[self.turn];
            if table.capacity() > 3 * self.ids / TABLES + 16 {
                rebuild(table, self.first);
            }
        }
    }
}

#[inline]
fn insert(tables: &mut [HashMap<Key, u32, Mixer>], (key, number): (Key, u32), first: u32) {
    let table = &mut tables[key.table()];
    if table.len() == table.capacity() {
        rebuild(table, first);
    }
    table.insert(key, number);
}

/// Drops the entries of the chunks before `first`, and leaves room for a quarter more.
#[cold]
fn rebuild(table: &mut HashMap<Key, u32, Mixer>, first: u32) {
    let live = table.values().filter(|number| **number >= first).count();
    let mut new = HashMap::with_capacity_and_hasher(live + live / 4 + 1, *table.hasher());
    new.extend(table.drain().filter(|(_, number)| *number >= first));
    *table = new;
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use rand::rngs::StdRng;
    use rand::{RngExt as _, SeedableRng as _};

    use super::*;

    const WINDOW_MS: i64 = 400;

    /// Saves the chunks to `log`, as the broker does.
    fn save(window: &mut Window, log: &mut Vec<Bytes>) {
        for (number, bytes) in window.unsaved() {
            window.mark_saved(number, log.len() as i64);
            log.push(bytes);
        }
    }

    #[test]
    fn a_hash_has_its_last_receipt_for_the_whole_window_also_after_a_restart() {
        for seed in 0..20 {
            let mut random = StdRng::seed_from_u64(seed);
            let mut window = Window::default();
            let mut log = Vec::<Bytes>::new();
            let mut stored = BTreeMap::new();
            for now_ms in 0..5000 {
                match random.random_range(0..200) {
                    0 => {
                        save(&mut window, &mut log);
                        window = Window::default();
                        (0..).zip(&log).for_each(|(offset, chunk)| window.restore(offset, chunk));
                    }
                    1..5 => save(&mut window, &mut log),
                    5..10 => window.expire(now_ms - WINDOW_MS),
                    _ => {}
                }

                let hash = random.random_range(0..600_u64).wrapping_mul(0x9e37_79b9_7f4a_7c15);
                let expected = stored.get(&hash).copied().filter(|at| now_ms - at <= WINDOW_MS);
                if let Seen::Noted(number, place) = window.claim(hash) {
                    let chunk = match place {
                        Place::Memory(bytes) => bytes,
                        Place::Log(offset) => log[offset as usize].clone(),
                    };
                    let found = receipt::find(&chunk, hash).unwrap().stored_ms;
                    assert_eq!(Some(&found), stored.get(&hash), "seed {seed}");
                    if expected.is_some() {
                        continue;
                    }
                    window.forget(hash, number);
                    assert_eq!(window.claim(hash), Seen::Absent, "seed {seed}");
                }
                assert_eq!((expected, window.claim(hash)), (None, Seen::Claimed), "seed {seed}");

                if random.random_bool(0.1) {
                    window.release(hash);
                } else {
                    window.note(hash, &Receipt { stored_ms: now_ms, ..Receipt::default() });
                    stored.insert(hash, now_ms);
                }
            }
        }
    }

    #[test]
    fn the_memory_follows_the_ids_in_the_window() {
        let mut random = StdRng::seed_from_u64(1);
        let mut window = Window::default();
        let bytes = |window: &Window| {
            window.tables.iter().map(|table| table.capacity() * 8 / 7 * 13).sum::<usize>()
        };
        for now_ms in 0..400_000 {
            window.note(random.random(), &Receipt { stored_ms: now_ms, ..Receipt::default() });
            if now_ms % 1000 == 999 {
                window.expire(now_ms - 100_000);
                let limit = window.ids().max(10_000) * super::super::windows::ID_BYTES;
                assert!(bytes(&window) <= limit, "{} for {}", bytes(&window), window.ids());
            }
        }

        window.unsaved();
        (0..TABLES).for_each(|_| window.expire(i64::MAX));
        assert_eq!((window.ids(), bytes(&window) < 20_000), (0, true));
    }
}
