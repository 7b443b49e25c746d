//! Sorts the keys of a log file for its object. If there are too many, they are sorted in several passes.

use std::io;

use protocol::record::Record;

use super::checksum::ChecksumWriter;
use super::light;
use crate::index::keys::KeyItem;

/// Returns the number of queue offsets that a record takes, and adds its key hashes to the list.
pub(crate) type IndexFieldsFn<'a> = dyn FnMut(&Record<'_>, &mut Vec<u32>) -> u16 + 'a;

/// Keys are sorted in partitions. Each costs a pass over the log file, so each holds at least an eighth of the keys.
const PARTITION_DIVISOR: usize = 8;

/// A smaller [`KeyItem`] with the same order. The position fits into 32 bits, because objects are below 4 GiB.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Item {
    hash: u32,
    store_seconds: u32,
    position: u32,
}

/// The keys that the first pass over the log file has found.
#[derive(Debug)]
pub(super) struct Keys {
    /// The keys; `position` holds the record's number until `write`. The list is dropped if it exceeds `items_max`.
    items: Vec<Item>,
    items_max: usize,
    total: usize,
}

impl Keys {
    pub(super) fn new(items_max: usize, file_bytes: usize) -> Keys {
        Keys { items: Vec::with_capacity(items_max.min(file_bytes / 64)), items_max, total: 0 }
    }

    pub(super) fn add(&mut self, record: &Record<'_>, hashes: &[u32], number: u32) {
        for item in items(record, hashes, number) {
            self.total += 1;
            if self.total <= self.items_max {
                self.items.push(item);
            } else {
                self.items = Vec::new();
            }
        }
    }

    /// Writes the keys in sorted order. `places` yields each record's offset in the log file and in the object.
    pub(super) fn write<P: Iterator<Item = (u32, u32)>>(
        self,
        log: &[u8],
        places: impl Fn() -> P,
        index_fields: &mut IndexFieldsFn<'_>,
        out: &mut ChecksumWriter<'_, '_>,
    ) -> io::Result<()> {
        let Keys { items: mut kept, items_max, total } = self;
        if total <= items_max {
            let mut waiting = kept.iter_mut().peekable();
            for (number, (_, to)) in (0..).zip(places()) {
                while let Some(item) = waiting.next_if(|item| item.position == number) {
                    item.position = to;
                }
            }
            return write_sorted(&mut kept, out);
        }
        let mut partition = Partition::new(items_max.max(total / PARTITION_DIVISOR));
        let mut hashes = Vec::new();
        loop {
            for (at, to) in places() {
                let Ok((record, _)) = Record::decode(&log[at as usize..]) else { continue };
                hashes.clear();
                index_fields(&record, &mut hashes);
                items(&record, &hashes, to).for_each(|item| partition.offer(item));
            }
            write_sorted(&mut partition.items, out)?;
            if !partition.advance() {
                return Ok(());
            }
        }
    }
}

/// The lowest keys that are not yet written. Partitions are not split by hash, as all messages may have the same key.
#[derive(Debug)]
struct Partition {
    items: Vec<Item>,
    items_max: usize,
    first: Item,
    /// The lowest key that did not fit into the partition.
    end: Option<Item>,
}

impl Partition {
    fn new(items_max: usize) -> Partition {
        Partition {
            items: Vec::with_capacity(items_max),
            items_max,
            first: Item::default(),
            end: None,
        }
    }

    fn offer(&mut self, item: Item) {
        if item < self.first || self.end.is_some_and(|end| item >= end) {
            return;
        }
        self.items.push(item);
        if self.items.len() == self.items_max {
            let end = *self.items.select_nth_unstable(self.items_max - self.items_max / 8 - 1).1;
            // A record may list one key many times. Equal entries stay in one partition, even if it exceeds the limit.
            if self.items.iter().any(|item| *item < end) {
                self.items.retain(|item| *item < end);
                self.end = Some(end);
            } else {
                self.items_max *= 2;
            }
        }
    }

    /// Starts the next partition. Returns false if there is none.
    fn advance(&mut self) -> bool {
        self.items.clear();
        self.end.take().inspect(|end| self.first = *end).is_some()
    }
}

fn items(record: &Record<'_>, hashes: &[u32], position: u32) -> impl Iterator<Item = Item> {
    let keys = hashes.iter().map(|hash| KeyItem::new(*hash, 0, record.store_timestamp));
    let lights = light::offsets(record).map(|(name, offset)| light::item(name, offset, 0));
    let item = move |KeyItem { hash, store_seconds, .. }| Item { hash, store_seconds, position };
    keys.chain(lights).map(item)
}

fn write_sorted(items: &mut [Item], out: &mut ChecksumWriter<'_, '_>) -> io::Result<()> {
    items.sort_unstable();
    out.write_items(items.iter().map(|&Item { hash, store_seconds, position }| {
        KeyItem { hash, store_seconds, position: position.into() }.encode()
    }))
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    use super::*;

    #[test]
    fn shares_are_few_and_small_and_have_every_key_in_order_even_if_all_are_alike() {
        let seed = rand::rng().random();
        println!("seed {seed}");
        let mut random = StdRng::seed_from_u64(seed);
        for (hashes, copies) in [(u32::MAX, 1), (1, 1), (3, 2), (1, 1500)] {
            let mut all = Vec::new();
            for position in 0..6000 / copies {
                let item =
                    Item { hash: random.random_range(0..hashes), store_seconds: 0, position };
                all.extend((0..copies).map(|_| item));
            }
            let mut partition = Partition::new(1000);
            let mut shares = Vec::new();
            while shares.is_empty() || partition.advance() {
                all.iter().for_each(|item| partition.offer(*item));
                partition.items.sort_unstable();
                assert!(partition.items.len() < 1000.max(2 * copies as usize));
                shares.push(partition.items.clone());
            }
            all.sort_unstable();
            assert!(shares.len() <= 7 && shares.concat() == all, "{hashes} {copies}");
        }
    }
}
