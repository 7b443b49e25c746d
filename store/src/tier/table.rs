//! The sorted tables of an object, and the records they point at.

use std::io;
use std::ops::Range;

use bytes::Bytes;
use protocol::record;

use crate::index::keys::KeyItem;
use crate::tier::damaged::Damaged;
use crate::tier::manifest::Entry;
use crate::tier::object::{Block, Index};
use crate::tier::state::Tier;

/// The search first probes this many entries before and after the estimated place.
const AROUND: u64 = 512;

/// A sorted table of an object, read page by page.
pub(crate) struct Table<'a> {
    tier: &'a Tier,
    entry: &'a Entry,
    index: &'a Index,
    from: u64,
    pub(crate) items: u64,
    item_bytes: u64,
    page: Option<(usize, Bytes)>,
}

impl<'a> Table<'a> {
    pub(crate) fn new(
        tier: &'a Tier,
        entry: &'a Entry,
        index: &'a Index,
        range: Range<u64>,
        item_bytes: u64,
    ) -> Table<'a> {
        let items = (range.end - range.start) / item_bytes;
        Table { tier, entry, index, from: range.start, items, item_bytes, page: None }
    }

    pub(crate) fn keys(tier: &'a Tier, entry: &'a Entry, index: &'a Index) -> Table<'a> {
        Table::new(tier, entry, index, index.keys_at..index.rows_at, KeyItem::BYTES as u64)
    }

    pub(crate) fn key(&mut self, number: u64) -> io::Result<KeyItem> {
        self.item(number).map(|bytes| key(&bytes))
    }

    /// The index of the first key that is not less than `wanted`.
    pub(crate) fn first_key(&mut self, wanted: KeyItem) -> io::Result<u64> {
        self.first((u64::from(wanted.hash) * self.items) >> 32, |bytes| key(bytes) < wanted)
    }

    pub(crate) fn item(&mut self, number: u64) -> io::Result<Bytes> {
        let at = self.from + number * self.item_bytes;
        let (page, range) = self.index.page(at);
        let start = range.start;
        if self.page.as_ref().is_none_or(|(known, _)| *known != page) {
            let crc = self.index.pages.get(page).copied();
            let checked = |bytes: &Bytes| Some(crc32fast::hash(bytes)) == crc;
            self.page = Some((page, self.tier.fetch(self.entry, range, checked)?));
        }
        let (_, bytes) = self.page.as_ref().expect("just read");
        let from = (at - start) as usize;
        Ok(bytes.slice(from..from + self.item_bytes as usize))
    }

    /// The index of the first entry for which `before` is false. Starting near `guess` saves requests.
    pub(crate) fn first(&mut self, guess: u64, before: impl Fn(&[u8]) -> bool) -> io::Result<u64> {
        let mut low = 0;
        let mut high = self.items;
        for probe in [guess.saturating_sub(AROUND), guess + AROUND] {
            if (low..high).contains(&probe) {
                if before(&self.item(probe)?) {
                    low = probe + 1;
                } else {
                    high = probe;
                }
            }
        }
        while low < high {
            let middle = low + (high - low) / 2;
            if before(&self.item(middle)?) {
                low = middle + 1;
            } else {
                high = middle;
            }
        }
        Ok(low)
    }
}

fn key(bytes: &[u8]) -> KeyItem {
    KeyItem::decode(bytes.first_chunk().expect("an item is whole"))
}

impl Tier {
    /// The record at a byte offset of an object.
    pub(crate) fn record_at(&self, entry: &Entry, index: &Index, at: u64) -> io::Result<Bytes> {
        let (from, block) = index.block_at(at)?;
        let rest = self.block(entry, from, &block)?.slice((at - from) as usize..);
        let size = record::peek(&rest).map_err(|_| {
            Damaged("an entry of the object's lookup table does not point to a message")
        })?;
        Ok(rest.slice(..size))
    }

    pub(crate) fn block(&self, entry: &Entry, from: u64, block: &Block) -> io::Result<Bytes> {
        let checked = |bytes: &Bytes| crc32fast::hash(bytes) == block.crc;
        self.fetch(entry, from..from + u64::from(block.bytes), checked)
    }
}
