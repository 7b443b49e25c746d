//! The offsets of one queue, as a set and by their age (pure). A backup can have one offset in several places.

use std::collections::BTreeMap;
use std::ops::{Range, RangeInclusive};

/// Messages count as equally old if their ages differ by at most this part, or by [`AGE_STEP_MIN_MS`]. A queue then needs
/// a few hundred entries, however many messages it has.
const AGE_STEP_DIVISOR: i64 = 32;
const AGE_STEP_MIN_MS: i64 = 1000;

/// A set of offsets: the end of each range, by its first offset. No two ranges touch.
#[derive(Debug, Default)]
pub(crate) struct Offsets(BTreeMap<i64, i64>);

impl Offsets {
    pub(crate) fn insert(&mut self, Range { mut start, mut end }: Range<i64>) {
        while let Some((&first, &after)) = self.0.range(..=end).next_back()
            && after >= start
        {
            self.0.remove(&first);
            start = start.min(first);
            end = end.max(after);
        }
        self.0.insert(start, end);
    }

    pub(crate) fn contains(&self, offset: i64) -> bool {
        self.0.range(..=offset).next_back().is_some_and(|(_, end)| offset < *end)
    }

    pub(crate) fn overlaps(&self, offsets: Range<i64>) -> bool {
        self.0.range(..offsets.end).next_back().is_some_and(|(_, end)| offsets.start < *end)
    }

    /// The number of offsets from `first` on.
    pub(crate) fn count_from(&self, first: i64) -> u64 {
        let lengths = self.0.iter().map(|(start, end)| end.saturating_sub(first.max(*start)));
        lengths.map(|length| length.max(0).cast_unsigned()).sum()
    }
}

/// Ranges of offsets, each with the store time of its oldest message.
#[derive(Debug, Default)]
pub(crate) struct Ages(Vec<(Range<i64>, i64)>);

impl Ages {
    pub(crate) fn add(&mut self, offsets: Range<i64>, stored_ms: RangeInclusive<i64>, now_ms: i64) {
        let (first_ms, last_ms) = stored_ms.into_inner();
        let step_ms = (now_ms.saturating_sub(last_ms) / AGE_STEP_DIVISOR).max(AGE_STEP_MIN_MS);
        match self.0.last_mut() {
            Some((last, oldest_ms))
                if last.end == offsets.start && last_ms.saturating_sub(*oldest_ms) <= step_ms =>
            {
                last.end = offsets.end;
                *oldest_ms = first_ms.min(*oldest_ms);
            }
            _ => self.0.push((offsets, first_ms)),
        }
    }

    /// The offsets that were stored by a time, and those of nearly the same age.
    pub(crate) fn stored_by(&self, time_ms: i64) -> Offsets {
        let mut offsets = Offsets::default();
        for (range, _) in self.0.iter().filter(|(_, oldest_ms)| *oldest_ms <= time_ms) {
            offsets.insert(range.clone());
        }
        offsets
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_offset_that_was_inserted_twice_counts_once() {
        let mut offsets = Offsets::default();
        for (range, count) in [(10..20, 10), (30..40, 20), (12..18, 20), (15..35, 30), (5..10, 35)]
        {
            offsets.insert(range);
            assert_eq!(offsets.count_from(0), count);
        }
        assert_eq!([38, 50].map(|first| offsets.count_from(first)), [2, 0]);
        assert_eq!([4, 5, 39, 40].map(|at| offsets.contains(at)), [false, true, true, false]);
        let ranges = [0..5, 0..6, 39..50, 40..50];
        assert_eq!(ranges.map(|range| offsets.overlaps(range)), [false, true, true, false]);
    }

    #[test]
    fn no_old_message_is_missed_and_few_entries_are_needed() {
        let now_ms = 100_000_000;
        let mut ages = Ages::default();
        for second in 0..100_000 {
            ages.add(second..second + 1, second * 1000..=second * 1000, now_ms);
        }
        assert!(ages.0.len() < 400, "{}", ages.0.len());

        for age in [60, 3_600, 86_400] {
            let least = 100_000 - age + 1;
            let count = ages.stored_by(now_ms - age * 1000).count_from(0).cast_signed();
            assert!((least..=least + age / AGE_STEP_DIVISOR).contains(&count), "{age}: {count}");
        }
    }
}
