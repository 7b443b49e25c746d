//! Sets of queue offsets.

use std::collections::BTreeMap;
use std::ops::Range;

use serde::{Deserialize, Serialize};

/// A set of queue offsets, stored as ranges that neither overlap nor touch. Its JSON form is `[[START, END], …]`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "Vec<[i64; 2]>", into = "Vec<[i64; 2]>")]
pub struct Offsets(BTreeMap<i64, i64>);

impl Offsets {
    pub fn insert(&mut self, Range { mut start, mut end }: Range<i64>) {
        if start >= end {
            return;
        }
        while let Some((&first, &last)) = self.0.range(..=end).next_back()
            && last >= start
        {
            self.0.remove(&first);
            (start, end) = (start.min(first), end.max(last));
        }
        self.0.insert(start, end);
    }

    /// Removes the ranges that end at or before `offset`.
    pub fn remove_before(&mut self, offset: i64) {
        self.0.retain(|_, end| *end > offset);
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn contains(&self, offset: i64) -> bool {
        self.0.range(..=offset).next_back().is_some_and(|(_, end)| offset < *end)
    }

    /// The lowest offset in the set that is not below `offset`.
    pub fn first_from(&self, offset: i64) -> Option<i64> {
        let later = || self.0.range(offset..).next().map(|(start, _)| *start);
        self.contains(offset).then_some(offset).or_else(later)
    }

    pub fn ranges(&self) -> impl ExactSizeIterator<Item = Range<i64>> + '_ {
        self.0.iter().map(|(start, end)| *start..*end)
    }

    /// The parts of `range` that are not in the set.
    pub fn gaps(&self, Range { mut start, end }: Range<i64>) -> Vec<Range<i64>> {
        let first = self.0.range(..=start).next_back().map_or(start, |(first, _)| *first);
        let mut gaps = Vec::new();
        for (&first, &last) in self.0.range(first..).take_while(|(first, _)| **first < end) {
            gaps.extend((start < first).then_some(start..first));
            start = start.max(last);
        }
        gaps.extend((start < end).then_some(start..end));
        gaps
    }
}

impl FromIterator<Range<i64>> for Offsets {
    fn from_iter<I: IntoIterator<Item = Range<i64>>>(ranges: I) -> Self {
        let mut set = Self::default();
        ranges.into_iter().for_each(|range| set.insert(range));
        set
    }
}

impl From<Vec<[i64; 2]>> for Offsets {
    fn from(pairs: Vec<[i64; 2]>) -> Self {
        pairs.into_iter().map(|[start, end]| start..end).collect()
    }
}

impl From<Offsets> for Vec<[i64; 2]> {
    fn from(set: Offsets) -> Self {
        set.0.into_iter().map(Into::into).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_merge_and_their_gaps_are_the_other_offsets() {
        let mut set = Offsets::default();
        for range in [5..7, 1..2, 9..9, 12..14, 7..8, 20..30, 13..21] {
            set.insert(range);
        }
        assert_eq!(Vec::from_iter(set.ranges()), [1..2, 5..8, 12..30]);
        assert_eq!([7, 8, 30].map(|it| set.first_from(it)), [Some(7), Some(12), None]);
        assert_eq!(set.gaps(0..40), [0..1, 2..5, 8..12, 30..40]);
        assert_eq!(set.gaps(6..13).pop(), Some(8..12));
        assert!(set.gaps(12..30).is_empty() && set.gaps(3..3).is_empty());
    }
}
