//! The tail of a queue: its newest entries, which are not yet in a queue file.

use super::{UNIT, Unit, extra_offsets};

/// The number of queue entries in a block, which takes 80 KiB.
const BLOCK_UNITS: usize = 4096;
/// An in-memory queue buffer of at most this capacity does not shrink after its entries are moved
/// to a file.
const KEPT_UNITS: usize = 200;

/// A list of fixed-size blocks, so that growing never copies much. Most queues are idle and have
/// one small block.
#[derive(Debug, Default)]
pub(crate) struct Tail {
    full: Vec<Block>,
    last: Block,
}

#[derive(Debug, Default)]
struct Block {
    entries: Vec<[u8; UNIT]>,
    /// The number of offsets that the Kafka batches among the entries have after their first.
    extra_offsets: usize,
}

/// The place of an entry, as the number of entries and of offsets before it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Place {
    pub(crate) entries: usize,
    pub(crate) offsets: usize,
}

impl Tail {
    /// The number of entries.
    pub(crate) fn len(&self) -> usize {
        self.full.iter().map(|block| block.entries.len()).sum::<usize>() + self.last.entries.len()
    }

    /// The number of offsets that the entries stand for.
    pub(crate) fn offsets(&self) -> usize {
        self.full.iter().map(Block::offsets).sum::<usize>() + self.last.offsets()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.full.is_empty() && self.last.entries.is_empty()
    }

    /// Appends the entry of one offset.
    pub(crate) fn push(&mut self, unit: Unit) {
        self.make_room();
        self.last.entries.push(unit.encode());
    }

    /// Appends the only entry of a Kafka batch.
    pub(crate) fn push_kafka_batch(&mut self, unit: Unit) {
        self.push(unit);
        self.last.extra_offsets += unit.offsets() as usize - 1;
    }

    /// Appends encoded queue entries.
    pub(crate) fn extend(&mut self, bytes: &[u8]) {
        let mut units = bytes.as_chunks::<UNIT>().0;
        while !units.is_empty() {
            self.make_room();
            let room = BLOCK_UNITS - self.last.entries.len();
            let (now, later) = units.split_at(units.len().min(room));
            self.last.entries.extend_from_slice(now);
            self.last.extra_offsets += extra_offsets(now.as_flattened());
            units = later;
        }
    }

    fn make_room(&mut self) {
        if self.last.entries.len() >= BLOCK_UNITS {
            let next = Block { entries: Vec::with_capacity(BLOCK_UNITS), extra_offsets: 0 };
            self.full.push(std::mem::replace(&mut self.last, next));
        }
    }

    fn blocks(&self) -> impl DoubleEndedIterator<Item = &Block> + Clone {
        self.full.iter().chain([&self.last])
    }

    pub(crate) fn iter(&self) -> impl DoubleEndedIterator<Item = Unit> {
        self.blocks().flat_map(|block| &block.entries).map(Unit::decode)
    }

    /// The entry that has the offset after the first `offsets`, or the end if there are no more.
    #[inline]
    pub(crate) fn find(&self, offsets: usize) -> Place {
        let mut before = Place::default();
        let mut block = &self.last;
        for full in &self.full {
            if offsets < before.offsets + full.offsets() {
                block = full;
                break;
            }
            before.entries += full.entries.len();
            before.offsets += full.offsets();
        }

        let inside = block.find(offsets - before.offsets);
        Place { entries: before.entries + inside.entries, offsets: before.offsets + inside.offsets }
    }

    /// The number of offsets that the first `count` entries stand for.
    pub(crate) fn offsets_of(&self, mut count: usize) -> usize {
        let mut offsets = 0;
        for block in self.blocks() {
            let taken = count.min(block.entries.len());
            offsets += taken + block.extra_offsets_of(taken);
            count -= taken;
        }
        offsets
    }

    /// The encoded bytes of up to `count` queue entries after the first `skip`, one slice for each
    /// block.
    pub(crate) fn bytes(
        &self,
        mut skip: usize,
        mut count: usize,
    ) -> impl Iterator<Item = &[u8]> + Clone {
        self.blocks().filter_map(move |Block { entries, .. }| {
            let from = skip.min(entries.len());
            let to = from.saturating_add(count).min(entries.len());
            skip -= from;
            count -= to - from;
            (to > from).then(|| entries[from..to].as_flattened())
        })
    }

    /// Removes the first `count` queue entries, or all if there are fewer.
    pub(crate) fn drop_front(&mut self, mut count: usize) {
        let mut whole_blocks = 0;
        for block in &self.full {
            if block.entries.len() > count {
                break;
            }
            count -= block.entries.len();
            whole_blocks += 1;
        }
        self.full.drain(..whole_blocks);

        let first = self.full.first_mut().unwrap_or(&mut self.last);
        let count = count.min(first.entries.len());
        first.extra_offsets -= first.extra_offsets_of(count);
        first.entries.drain(..count);

        let last = &mut self.last.entries;
        if last.capacity() > KEPT_UNITS && last.len() < last.capacity() / 4 {
            last.shrink_to(last.len() * 2);
        }
    }

    /// Keeps the first `count` queue entries.
    pub(crate) fn truncate(&mut self, count: usize) {
        let mut excess = self.len().saturating_sub(count);
        while excess > self.last.entries.len()
            && let Some(before) = self.full.pop()
        {
            excess -= self.last.entries.len();
            self.last = before;
        }

        let kept = self.last.entries.len() - excess;
        self.last.extra_offsets = self.last.extra_offsets_of(kept);
        self.last.entries.truncate(kept);
    }
}

impl Block {
    fn offsets(&self) -> usize {
        self.entries.len() + self.extra_offsets
    }

    fn extra_offsets_of(&self, count: usize) -> usize {
        if self.extra_offsets == 0 || count == self.entries.len() {
            return self.extra_offsets;
        }
        extra_offsets(self.entries[..count].as_flattened())
    }

    #[inline]
    fn find(&self, offsets: usize) -> Place {
        if self.extra_offsets > 0 {
            return self.search(offsets);
        }
        let entries = offsets.min(self.entries.len());
        Place { entries, offsets: entries }
    }

    /// Walks from the nearer end of the block. Most readers are close to the end of their queue.
    fn search(&self, offsets: usize) -> Place {
        if offsets < self.offsets() / 2 {
            return Place::find(self.entries.as_flattened(), offsets);
        }

        let mut place = Place { entries: self.entries.len(), offsets: self.offsets() };
        while place.offsets > offsets {
            place.entries -= 1;
            place.offsets -= Unit::decode(&self.entries[place.entries]).offsets() as usize;
        }
        place
    }
}

impl Place {
    /// Like [`Tail::find`], for encoded entries.
    pub(crate) fn find(entries: &[u8], offsets: usize) -> Place {
        let mut place = Place::default();
        for unit in super::units(entries) {
            let next = place.offsets + unit.offsets() as usize;
            if next > offsets {
                break;
            }
            place = Place { entries: place.entries + 1, offsets: next };
        }
        place
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tail(units: usize) -> Tail {
        let mut tail = Tail::default();
        (0..units).for_each(|n| tail.push(unit(n)));
        tail
    }

    fn unit(n: usize) -> Unit {
        Unit { position: n as u64, size: 1, tags_code: -1 }
    }

    fn positions(tail: &Tail) -> Vec<usize> {
        tail.iter().map(|unit| unit.position as usize).collect()
    }

    #[test]
    fn what_goes_at_either_end_leaves_the_rest_in_order() {
        let all = 2 * BLOCK_UNITS + 7;
        for count in [0, 1, BLOCK_UNITS, BLOCK_UNITS + 1, 2 * BLOCK_UNITS, all - 1, all, all + 1] {
            let mut behind = tail(all);
            behind.drop_front(count);
            assert_eq!(positions(&behind), (count.min(all)..all).collect::<Vec<_>>());
            behind.push(unit(all));
            assert_eq!(positions(&behind), (count.min(all)..=all).collect::<Vec<_>>());
            behind.truncate(2);
            assert_eq!(behind.len(), 2.min(all + 1 - count.min(all)));
            let mut front = tail(all);
            front.truncate(count);
            assert_eq!(positions(&front), (0..count.min(all)).collect::<Vec<_>>());
            assert_eq!((front.len(), front.is_empty()), (count.min(all), count == 0));
        }
    }

    #[test]
    fn units_are_copied_piece_by_piece() {
        let all = 2 * BLOCK_UNITS + 7;
        let mut whole = tail(all);
        whole.drop_front(3);
        let mut copy = Tail::default();
        whole.bytes(0, usize::MAX).for_each(|piece| copy.extend(piece));
        assert_eq!(positions(&copy), positions(&whole));
        for (skip, count) in [(0, 0), (5, 2), (BLOCK_UNITS - 4, 3), (10, 2 * BLOCK_UNITS), (all, 1)]
        {
            let mut part = Tail::default();
            whole.bytes(skip, count).for_each(|piece| part.extend(piece));
            let to = (3 + skip + count).min(all);
            assert_eq!(positions(&part), (3 + skip..to).collect::<Vec<_>>(), "{skip} {count}");
        }
    }

    #[test]
    fn every_offset_is_found_among_batches_after_changes_at_either_end() {
        let mut tail = tail(BLOCK_UNITS + 3);
        for n in 0..BLOCK_UNITS + 100 {
            tail.push(unit(n));
            tail.push_kafka_batch(Unit::kafka_batch(0, 1, 0, 1 + (n % 5) as u16));
        }

        let check = |tail: &Tail| {
            let mut place = Place::default();
            for unit in tail.iter() {
                let end = place.offsets + unit.offsets() as usize;
                if place.entries.is_multiple_of(61) {
                    assert_eq!([tail.find(place.offsets), tail.find(end - 1)], [place; 2]);
                    assert_eq!(tail.offsets_of(place.entries), place.offsets);
                }
                place = Place { entries: place.entries + 1, offsets: end };
            }
            assert_eq!((tail.len(), tail.offsets()), (place.entries, place.offsets));
            assert_eq!([tail.find(place.offsets), tail.find(usize::MAX)], [place; 2]);
        };
        check(&tail);
        tail.drop_front(BLOCK_UNITS + 50);
        check(&tail);
        tail.truncate(BLOCK_UNITS + 9);
        check(&tail);

        let mut copy = Tail::default();
        tail.bytes(0, usize::MAX).for_each(|piece| copy.extend(piece));
        check(&copy);
    }

    #[test]
    fn a_queue_that_has_become_quiet_keeps_little() {
        let mut tail = tail(10 * BLOCK_UNITS);
        tail.drop_front(10 * BLOCK_UNITS - 1);
        assert_eq!((tail.len(), tail.full.len()), (1, 0));
        assert!(tail.last.entries.capacity() <= KEPT_UNITS);
    }
}
