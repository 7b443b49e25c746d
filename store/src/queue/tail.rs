//! The tail of a queue: its newest entries, which are not yet in a queue file.

use super::{UNIT, Unit};

/// The number of queue entries in a block, which takes 80 KiB.
const BLOCK_UNITS: usize = 4096;
/// An in-memory queue buffer of at most this capacity does not shrink after its entries are moved
/// to a file.
const KEPT_UNITS: usize = 200;

/// A list of fixed-size blocks, so that growing never copies much. Most queues are idle and have
/// one small block.
#[derive(Debug, Default)]
pub(crate) struct Tail {
    full: Vec<Vec<[u8; UNIT]>>,
    last: Vec<[u8; UNIT]>,
}

impl Tail {
    pub(crate) fn len(&self) -> usize {
        self.full.iter().map(Vec::len).sum::<usize>() + self.last.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.full.is_empty() && self.last.is_empty()
    }

    pub(crate) fn push(&mut self, unit: Unit) {
        self.make_room();
        self.last.push(unit.encode());
    }

    /// Appends encoded queue entries.
    pub(crate) fn extend(&mut self, bytes: &[u8]) {
        let mut units = bytes.as_chunks::<UNIT>().0;
        while !units.is_empty() {
            self.make_room();
            let (now, later) = units.split_at(units.len().min(BLOCK_UNITS - self.last.len()));
            self.last.extend_from_slice(now);
            units = later;
        }
    }

    fn make_room(&mut self) {
        if self.last.len() >= BLOCK_UNITS {
            let next = Vec::with_capacity(BLOCK_UNITS);
            self.full.push(std::mem::replace(&mut self.last, next));
        }
    }

    fn blocks(&self) -> impl DoubleEndedIterator<Item = &Vec<[u8; UNIT]>> {
        self.full.iter().chain([&self.last])
    }

    pub(crate) fn iter(&self) -> impl DoubleEndedIterator<Item = Unit> {
        self.blocks().flatten().map(Unit::decode)
    }

    /// The encoded bytes of up to `count` queue entries after the first `skip`, one slice for each
    /// block.
    pub(crate) fn bytes(
        &self,
        mut skip: usize,
        mut count: usize,
    ) -> impl Iterator<Item = &[u8]> + Clone {
        self.full.iter().chain([&self.last]).filter_map(move |block| {
            let from = skip.min(block.len());
            let to = from.saturating_add(count).min(block.len());
            skip -= from;
            count -= to - from;
            (to > from).then(|| block[from..to].as_flattened())
        })
    }

    /// Removes the first `count` queue entries, or all if there are fewer.
    pub(crate) fn drop_front(&mut self, mut count: usize) {
        let mut whole_blocks = 0;
        for block in &self.full {
            if block.len() > count {
                break;
            }
            count -= block.len();
            whole_blocks += 1;
        }
        self.full.drain(..whole_blocks);

        let first = self.full.first_mut().unwrap_or(&mut self.last);
        first.drain(..count.min(first.len()));

        if self.last.capacity() > KEPT_UNITS && self.last.len() < self.last.capacity() / 4 {
            self.last.shrink_to(self.last.len() * 2);
        }
    }

    /// Keeps the first `count` queue entries.
    pub(crate) fn truncate(&mut self, count: usize) {
        let mut excess = self.len().saturating_sub(count);
        while excess > self.last.len()
            && let Some(before) = self.full.pop()
        {
            excess -= self.last.len();
            self.last = before;
        }
        self.last.truncate(self.last.len() - excess);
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
    fn a_queue_that_has_become_quiet_keeps_little() {
        let mut tail = tail(10 * BLOCK_UNITS);
        tail.drop_front(10 * BLOCK_UNITS - 1);
        assert_eq!((tail.len(), tail.full.len()), (1, 0));
        assert!(tail.last.capacity() <= KEPT_UNITS);
    }
}
