//! The step `dedupe`: drops an event if another event of its key passed less than `ttl` before or after it.
//!
//! An entry of the store costs several times the size of an id, so ids are appended to blocks in the order of their
//! arrival. An index in memory finds the blocks that may contain an id.

use std::borrow::Cow;
use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hasher as _};

use ring::digest;

use crate::codec::{Reader, Writer, sortable};
use crate::context::Context;
use crate::error::Error;
use crate::layout::{self, Due};
use crate::stamp::Stamp;
use crate::store::Store;
use crate::{migration, payload, time};

/// The state that one id needs at most, in a full block.
pub const ID_BYTES_MAX: u64 = 75;
/// A longer key is stored as its first bytes, a zero byte and a hash, which have this length together.
const KEY_BYTES: usize = 48;
const HASH_BYTES: usize = 16;
const BLOCK_BYTES: usize = 2048;
/// A block covers at most this fraction of `ttl`, because its ids are removed together.
const BLOCKS_PER_TTL: i64 = 16;
/// The memory of an element of the index, with its share of a tree node.
const INDEX_BYTES: usize = 14;
/// The key of blocks and of their timers. No event has it, because it is not JSON.
const BLOCKS: &str = "";

#[derive(Debug, Clone, Copy)]
pub struct Dedupe {
    pub ttl_ms: i64,
    /// Whether events wait for the watermark, so that the copy with the earliest time passes.
    pub ordered: bool,
}

/// The index of the blocks. It is built from the store when it is first needed.
#[derive(Debug, Default)]
pub(crate) struct Seen(OnceCell<Index>);

#[derive(Debug, Default)]
struct Index {
    /// A hash of each id, and the number of its block.
    places: BTreeSet<(u32, u32)>,
    last_block: u32,
}

impl Dedupe {
    /// Whether the event is late at this watermark. Without order, that is when its original may have expired.
    pub fn is_late(&self, time_ms: i64, watermark_ms: i64) -> bool {
        time_ms.saturating_add(if self.ordered { 1 } else { self.ttl_ms }) <= watermark_ms
    }

    pub(crate) fn apply(
        &self,
        seen: &mut Seen,
        context: &mut Context<'_>,
        stamp: &Stamp,
        payload: &[u8],
    ) -> Result<(), Error> {
        let id = id_of(context.key);
        let time_ms = stamp.time_ms;
        let index = seen.index(context.store);
        let hash = hash_of(&id);
        let is_copy = |(at_ms, known): (i64, &[u8])| {
            known == &*id && at_ms.abs_diff(time_ms) < self.ttl_ms.unsigned_abs()
        };
        let mut blocks = index.places.range((hash, 0)..=(hash, u32::MAX));
        if blocks.any(|(_, number)| ids(block(context.store, *number)).any(is_copy))
            || migration::has_head(context, time_ms, self.ttl_ms)
        {
            return Ok(());
        }
        let event = payload::decode_event(payload)?;
        let mut bytes = block(context.store, index.last_block).to_vec();
        let first_ms = ids(&bytes).next().map(|(first_ms, _)| first_ms);
        let is_open = |first_ms: &i64| {
            bytes.len() < BLOCK_BYTES && time_ms - first_ms <= self.ttl_ms / BLOCKS_PER_TTL
        };
        if let Some(first_ms) = first_ms.filter(is_open) {
            bytes.signed(time_ms - first_ms);
        } else {
            index.last_block = index.last_block.wrapping_add(1);
            bytes.clear();
            bytes.signed(time_ms);
            context.store.put(&expiry(time_ms + self.ttl_ms, index.last_block), &[]);
        }
        bytes.bytes(&id);
        context.store.put(&block_entry(index.last_block), &bytes);
        index.places.insert((hash, index.last_block));
        context.emit(event, *stamp);
        Ok(())
    }

    pub(crate) fn expire(
        &self,
        seen: &mut Seen,
        context: &mut Context<'_>,
        name: &[u8],
    ) -> Result<(), Error> {
        let slot = Reader(name).sortable()?;
        if context.key != BLOCKS {
            migration::expire_head(context, slot);
            return Ok(());
        }
        let number = slot as u32;
        let index = seen.index(context.store);
        let newest_ms = ids(block(context.store, number)).map(|(time_ms, _)| time_ms).max();
        let expiry_ms = newest_ms.unwrap_or(time::MIN_MS).saturating_add(self.ttl_ms);
        if expiry_ms > context.due_ms {
            context.store.put(&expiry(expiry_ms, number), &[]);
            return Ok(());
        }
        let bytes = context.store.remove(&block_entry(number)).unwrap_or_default();
        for (_, id) in ids(&bytes) {
            index.places.remove(&(hash_of(id), number));
        }
        context.work += bytes.len();
        Ok(())
    }

    /// Describes the first `count` keys in blocks that begin with one of the prefixes and have not expired. Of a long
    /// key, only the beginning is known.
    pub(crate) fn keys(
        &self,
        store: &Store,
        watermark_ms: i64,
        prefixes: &[&str],
        count: usize,
    ) -> Vec<String> {
        let mut found = BTreeMap::new();
        for (time_ms, id) in store.under(blocks()).flat_map(|(_, bytes)| ids(bytes)) {
            let is_cut = id.contains(&0);
            let known = id.split(|byte| *byte == 0).next().unwrap_or(id);
            let fits = |it: &[u8]| known.starts_with(it) || is_cut && it.starts_with(known);
            let is_expired = time_ms.saturating_add(self.ttl_ms) <= watermark_ms;
            if !is_expired && prefixes.iter().any(|prefix| fits(prefix.as_bytes())) {
                let (newest_ms, ..) = found.entry(id).or_insert((time_ms, known, is_cut));
                *newest_ms = time_ms.max(*newest_ms);
                if found.len() > count {
                    found.pop_last();
                }
            }
        }
        let describe = |(time_ms, known, is_cut): (i64, &[u8], bool)| {
            let known = String::from_utf8_lossy(known);
            let cut = || json::quoted(&format!("{}…", known.trim_start_matches('"')));
            let key = if is_cut { cut() } else { known.to_string() };
            format!(r#"{{"key":{key},"seen":"{}"}}"#, time::format(time_ms))
        };
        found.into_values().map(describe).collect()
    }
}

impl Seen {
    /// The memory of the index.
    pub(crate) fn bytes(&self, store: &Store) -> usize {
        self.0.get_or_init(|| Index::of(store)).places.len() * INDEX_BYTES
    }

    fn index(&mut self, store: &Store) -> &mut Index {
        self.0.get_or_init(|| Index::of(store));
        self.0.get_mut().expect("the index was just built")
    }
}

impl Index {
    fn of(store: &Store) -> Self {
        let mut index = Self::default();
        for (slot, bytes) in store.under(blocks()) {
            let number = layout::slot(slot).unwrap_or(0) as u32;
            index.places.extend(ids(bytes).map(|(_, id)| (hash_of(id), number)));
            index.last_block = number;
        }
        index
    }
}

/// The ids of a block with their times. The first time is stored whole, and the others as their distance from it.
fn ids(block: &[u8]) -> impl Iterator<Item = (i64, &[u8])> {
    let mut reader = Reader(block);
    let mut first_ms = None;
    std::iter::from_fn(move || {
        let time_ms = first_ms.unwrap_or(0_i64).saturating_add(reader.signed().ok()?);
        first_ms.get_or_insert(time_ms);
        Some((time_ms, reader.bytes().ok()?))
    })
}

fn id_of(key: &str) -> Cow<'_, [u8]> {
    if key.len() <= KEY_BYTES {
        return key.as_bytes().into();
    }
    let hash = digest::digest(&digest::SHA256, key.as_bytes());
    [&key.as_bytes()[..KEY_BYTES - HASH_BYTES - 1], &[0], &hash.as_ref()[..HASH_BYTES]]
        .concat()
        .into()
}

fn hash_of(id: &[u8]) -> u32 {
    let mut hasher = DefaultHasher::new();
    hasher.write(id);
    hasher.finish() as u32
}

fn block(store: &Store, number: u32) -> &[u8] {
    store.get(&block_entry(number)).unwrap_or_default()
}

fn block_entry(number: u32) -> Vec<u8> {
    layout::item(BLOCKS, number.into(), &[], &[])
}

fn blocks() -> Vec<u8> {
    layout::items(BLOCKS)
}

fn expiry(due_ms: i64, number: u32) -> Vec<u8> {
    layout::timer(due_ms, Due::Expiry, BLOCKS, &sortable(number.into()))
}
