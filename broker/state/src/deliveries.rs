//! How a group moved through a queue: the ranges that it read, each with its filter, and those that a reset skipped.
//!
//! A committed offset does not show whether a message was delivered, so traces use this record. It is kept in memory.

use std::ops::Range;

use protocol::body::Passage;

/// A group that reads on with the same filter needs one range. Beyond the limit, the oldest range is forgotten.
const RANGES_MAX: usize = 16;
const FILTER_BYTES_MAX: usize = 1024;

/// The passage of a request with this filter.
#[inline]
pub fn read_with(kind: &str, expression: &str) -> Passage {
    match expression.trim() {
        "" | "*" => Passage::All,
        text if text.len() > FILTER_BYTES_MAX => Passage::LongFilter,
        text if kind == "SQL92" => Passage::Sql(text.into()),
        text => Passage::Tags(text.into()),
    }
}

/// The ranges of one group in one queue, oldest first.
#[derive(Debug, Default)]
pub struct Deliveries(Vec<(Range<i64>, Passage)>);

impl Deliveries {
    pub fn record(&mut self, range: Range<i64>, passage: &Passage) {
        if range.is_empty() {
            return;
        }
        if let Some((last, known)) = self.0.last_mut()
            && known == passage
            && range.start <= last.end
            && last.start <= range.end
        {
            *last = last.start.min(range.start)..last.end.max(range.end);
            return;
        }
        if self.0.len() == RANGES_MAX {
            self.0.remove(0);
        }
        self.0.reserve_exact(1);
        self.0.push((range, passage.clone()));
    }

    /// How the group last moved over an offset.
    pub fn at(&self, offset: i64) -> Option<Passage> {
        self.0.iter().rfind(|(range, _)| range.contains(&offset)).map(|(_, it)| it.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_range_counts_and_gaps_and_old_ranges_are_unknown() {
        let mut all = Deliveries::default();
        let tags = read_with("TAG", "a");
        (0..100).for_each(|at| all.record(at..at + 1, &Passage::All));
        all.record(90..110, &Passage::Reset);
        all.record(111..120, &tags);
        let expected = [Some(Passage::All), Some(Passage::Reset), None, Some(tags), None];
        assert_eq!([0, 90, 110, 111, 120].map(|at| all.at(at)), expected);
        (100..200).for_each(|at| all.record(2 * at..2 * at + 1, &Passage::All));
        assert_eq!((all.at(0), all.0.len()), (None, RANGES_MAX));
    }
}
