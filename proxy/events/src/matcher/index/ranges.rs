//! The index of the numeric ranges at one path.

use json::decimal::Decimal;

use crate::pattern::predicate::Relation;

/// The number of ranges in a block.
const BLOCK: usize = 16;

/// A numeric range that includes both bounds. A `from` of `None` means no lower bound, and sorts
/// first.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(in crate::matcher) struct Range {
    from: Option<Decimal>,
    to: End,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum End {
    At(Decimal),
    Open,
}

impl Range {
    /// An inclusive range that contains all numbers that satisfy the bounds, or `None` if it would
    /// be unbounded at both ends.
    pub(super) fn of(bounds: &[(Relation, Decimal)]) -> Option<Self> {
        let mut range = Self { from: None, to: End::Open };
        for (relation, bound) in bounds {
            match relation {
                Relation::Unequal => {}
                Relation::Equal => range = Self { from: Some(*bound), to: End::At(*bound) },
                Relation::Less | Relation::LessOrEqual => range.to = range.to.min(End::At(*bound)),
                Relation::Greater | Relation::GreaterOrEqual => {
                    range.from = range.from.max(Some(*bound));
                }
            }
        }
        (range.from.is_some() || range.to != End::Open).then_some(range)
    }
}

/// Numeric ranges, sorted by lower bound. `highest` has the highest upper bound of each block of
/// ranges, so a search skips a block without a match in one step.
#[derive(Debug, Clone, Default)]
pub(super) struct Ranges {
    sorted: Vec<(Range, u32)>,
    highest: Vec<End>,
    /// The running maximum of `highest`. A search starts at the first block whose value reaches the
    /// number.
    reach: Vec<End>,
}

impl Ranges {
    pub(super) fn is_empty(&self) -> bool {
        self.sorted.is_empty()
    }

    pub(super) fn insert(&mut self, range: Range, id: u32) {
        let at = self.sorted.partition_point(|(other, _)| other.from < range.from);
        self.sorted.insert(at, (range, id));
        self.update_bounds(at);
    }

    pub(super) fn remove(&mut self, range: &Range, id: u32) {
        let start = self.sorted.partition_point(|(other, _)| other.from < range.from);
        let found = self.sorted[start..].iter().position(|(_, other)| *other == id);
        if let Some(at) = found {
            self.sorted.remove(start + at);
            self.update_bounds(start + at);
        }
    }

    /// Computes `highest` and `reach` again, from the block of the range at `from` on.
    fn update_bounds(&mut self, from: usize) {
        let block = from / BLOCK;
        self.highest.truncate(block);
        self.reach.truncate(block);
        for block in self.sorted[(block * BLOCK).min(self.sorted.len())..].chunks(BLOCK) {
            self.highest.extend(block.iter().map(|(range, _)| range.to).max());
            self.reach.extend(self.reach.last().max(self.highest.last()).copied());
        }
    }

    pub(super) fn find(&self, number: &Decimal, found: &mut impl Extend<u32>) {
        let end = self.sorted.partition_point(|(range, _)| range.from <= Some(*number));
        let number = End::At(*number);
        let first = self.reach.partition_point(|reach| *reach < number);
        let blocks = self.sorted[..end].chunks(BLOCK).skip(first);
        for (block, highest) in blocks.zip(&self.highest[first..]) {
            if *highest >= number {
                let within = block.iter().filter(|(range, _)| range.to >= number);
                found.extend(within.map(|(_, id)| *id));
            }
        }
    }
}
